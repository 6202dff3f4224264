//! The whole database of a cluster with several groups, as an [`Engine`].
//!
//! A server uses it for the requests that do not concern exactly one collection. It sends the others to the engine of
//! their group, so most calls on one collection are not offered here. `get`, `get_many` and `scan` are, for jobs
//! inside of the server.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::feed::PrefixFeed;
use super::scatter_gather::{
    CollectionLister, GetRecordCall, PerformOperationCall, ScatterGather, add_group_stats,
};
use crate::access::AccessGuard;
use crate::api::Db;
use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::engine::{
    ChangeFeed, CollectionInfos, Engine, Events, OnBatchCommitted, Records, TransactionSession,
};
use crate::api::feed::{FeedQuery, FeedScope};
use crate::api::find::{Explain, FindQuery, Page};
use crate::api::operation::collections::CreateCollection;
use crate::api::operation::database::{GetDatabaseStats, VerifyDatabase};
use crate::api::operation::erasure::Erasures;
use crate::api::operation::expiry::ExpireRecords;
use crate::api::operation::subjects::{EraseSubject, ExportSubject};
use crate::api::operation::{Operation, OperationExecution};
use crate::api::operation_list::{OperationList, OperationResults};
use crate::api::position::{LogBound, LogSpan};
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::{RequestId, unknown_unless_refused};
use crate::api::results::BulkResult;
use crate::api::server_engine::ServerEngine;
use crate::api::transaction::{CommitInfo, Transaction};
use crate::api::trust::Trust;
use crate::backup::BackupReport;
use crate::database::Database;
use crate::document::Document;
use crate::erasure::expire::ExpiryReport;
use crate::error::{Code, Error, Result};
use crate::limits::REQUEST_RESULT_SECONDS_MAX;
use crate::multi_raft::rpc::router::GroupRouter;
use crate::multi_raft::transactions::coordinator::TxnCoordinator;
use crate::multi_raft::transactions::named_writes::FindNameCall;
use crate::multi_raft::transactions::request_outcome::{RequestOutcomeCall, RunOperationsCall};
use crate::named_writes::{self, NAMES_COLLECTION};
use crate::shard::entry::Actor;
use crate::shard::prepared::TxnId;
use crate::shard::read::KeyRange;
use crate::shard::state::CollectionView;
use crate::transaction::TransactionOptions;

/// The collections of all groups, as one caller uses them.
#[derive(Clone, Debug)]
struct ClusterEngine {
    router: Arc<GroupRouter>,
    actor: Actor,
}

impl GroupRouter {
    /// Returns a handle of the whole database.
    pub fn cluster_db(self: &Arc<Self>) -> Result<Db> {
        let engine = self.cluster_engine(None);
        Ok(Db { engine, ..Db::of_database(self.group_zero_database.clone())? })
    }

    /// Returns the engine of the whole database, which writes as `actor`.
    pub(super) fn cluster_engine(self: &Arc<Self>, actor: Actor) -> Arc<dyn Engine> {
        Arc::new(ClusterEngine { router: self.clone(), actor })
    }
}

impl ClusterEngine {
    /// Creates a collection in group 0, where names are unique. Then it moves to another group if collections are
    /// spread.
    fn create_collection(&self, name: &str, call: &PerformOperationCall) -> Result<String> {
        let router = &self.router;
        let is_new = router.locate_collection_group(name)? == 0
            && router.group_zero_database.shard.current_state().by_name(name).is_err();
        let response = router.with_group_of(name, |group| router.call(group, call))?;
        if is_new && router.directory().policy.spreads_collections {
            router
                .place_new_collection(name)
                .map_err(|error| error.note("the collection was created in group 0"))?;
        }
        Ok(response)
    }
}

impl ServerEngine for ClusterEngine {
    fn execute(
        &self,
        execution: &dyn OperationExecution,
        guard: Option<&AccessGuard>,
    ) -> Result<()> {
        let router = &self.router;
        let spec = execution.facts();
        let path = execution.path();
        // An operation that `is_of_node` concerns the files or the machine of the node that receives it.
        if spec.is_of_node {
            return execution.run(&router.group_zero_database, &self.actor, guard);
        }
        let actor = self.actor.as_deref().map(str::to_owned);
        let call = PerformOperationCall {
            path: path.clone(),
            arguments: execution.arguments()?,
            actor,
            is_idempotent: spec.can_repeat,
        };
        let scatter = ScatterGather { router, call: &call, guard };
        let response = match execution.collection() {
            Some(name) if path == CreateCollection::FACTS.path() => {
                self.create_collection(name, &call)?
            }
            Some(name) => router.with_group_of(name, |group| router.call(group, &call))?,
            None if path == ExpireRecords::FACTS.path() => {
                scatter.sum_responses(ExpiryReport::add)?
            }
            None if path == VerifyDatabase::FACTS.path() => scatter.verify(execution.control())?,
            None if path == Erasures::FACTS.path() => scatter.collect_erasures()?,
            None if path == GetDatabaseStats::FACTS.path() => {
                scatter.sum_responses(add_group_stats)?
            }
            None if path == EraseSubject::FACTS.path() => scatter.erase_subject()?,
            None if path == ExportSubject::FACTS.path() => scatter.export_subject()?,
            // Keys, tokens, roles and tenants belong to group 0. The server sends these requests to its leader.
            None => {
                execution.run(&router.group_zero_database, &self.actor, guard)?;
                // Each node checks tokens itself.
                return if spec.writes { router.await_all_nodes() } else { Ok(()) };
            }
        };
        // Store the response in `execution`, and remove from it what the caller may not see.
        execution.answered(&response)?;
        guard.into_iter().for_each(|guard| execution.hide(guard));
        Ok(())
    }
}

/// Whether the groups can still have results of names from before the upgrade that made names last.
fn may_have_expiring_names(database: &Database) -> bool {
    let state = database.shard.snapshot();
    let expiry_us = 2 * i64::from(REQUEST_RESULT_SECONDS_MAX) * 1_000_000;
    let has_expired =
        |view: &CollectionView| view.descriptor.created_us + expiry_us < state.last_time_us;
    !state.by_name(NAMES_COLLECTION).is_ok_and(has_expired)
}

fn misdirected_error<T>(name: &str) -> Result<T> {
    Err(Error::new(
        Code::Internal,
        format!("a request for collection {name:?} was not sent to its group"),
    ))
}

/// Implements calls on one collection that only the engine of its group answers.
macro_rules! misdirected_methods {
    ($(fn $call:ident($($argument:ty),*) -> $answer:ty;)*) => {$(
        fn $call(&self, name: &str, $(_: $argument),*) -> Result<$answer> {
            misdirected_error(name)
        }
    )*};
}

impl Engine for ClusterEngine {
    fn perform(&self, execution: &dyn OperationExecution) -> Result<()> {
        self.execute(execution, None)
    }

    fn collections(&self, prefix: &str, after_name: Option<&str>) -> Result<CollectionInfos> {
        CollectionLister::begin(&self.router, prefix, after_name)
    }

    fn begin(&self, options: TransactionOptions) -> Result<Box<dyn TransactionSession>> {
        Ok(Box::new(TxnCoordinator::begin(&self.router, options, &self.actor)?))
    }

    fn run(
        &self,
        list: &OperationList,
        options: TransactionOptions,
        request: Option<&RequestId>,
    ) -> Result<OperationResults> {
        let router = &self.router;
        let actor = &self.actor;
        let with_name =
            |error: Error| if request.is_some() { error.of_named_write() } else { error };
        if let Some(id) = request.filter(|id| router.group_zero_database.lasting_name(id).is_some())
        {
            let id = id.with_content_hash(&[b"run", list.to_json().as_bytes()]);
            return named_writes::execute_once(
                &router.cluster_engine(actor.clone()),
                &id,
                options,
                |begin| list.run(begin, Some(&id)),
                |commit| list.replay(commit, |name, key| self.get(name, key, None)),
            );
        }
        let directory = router.directory();
        let groups: BTreeSet<u32> =
            list.operations().map(|(_, name, _)| directory.group_of(name)).collect();
        if groups.len() <= 1 {
            let operations = list.to_json();
            let has_result_size_limit = list.is_limited();
            let actor = actor.as_deref().map(str::to_owned);
            let run = RunOperationsCall {
                operations,
                has_result_size_limit,
                options,
                request: request.copied(),
                actor,
            };
            match router.call(groups.first().copied().unwrap_or(0), &run) {
                // Nothing was written. A coordinator finds out where the collection is.
                Err(error) if error.code() == Code::CollectionNotFound => {}
                Err(error) => return Err(with_name(unknown_unless_refused(error))),
                result => return result,
            }
        }
        let begin = || Transaction::begin_on(Arc::new(self.clone()), options);
        let Some(request) = request else { return list.run(begin, None) };
        let request = request.with_content_hash(&[b"run", list.to_json().as_bytes()]);
        let stored_result = || -> Result<Option<OperationResults>> {
            let directory = router.directory();
            let writes = list.operations().filter(|(.., document)| document.is_some());
            let groups = Vec::from_iter(
                writes.map(|(_, name, _)| directory.group_of(name)).collect::<BTreeSet<_>>(),
            );
            let commit = RequestOutcomeCall { request, should_fence: false, branch_to_end: None }
                .gather_from_groups(router, Some(&groups))?;
            commit
                .map(|commit| list.replay(commit, |name, key| self.get(name, key, None)))
                .transpose()
        };
        // Most requests are new, and groups refuse a second commit. So the result is only looked up after a failure.
        list.run_or_recover(begin, Some(&request), |error| match error.code() {
            Code::Unavailable => Ok(None),
            _ if error.outcome_unknown() => Ok(None),
            _ => stored_result(),
        })
        .map_err(with_name)
    }

    fn outcome(&self, request: &RequestId) -> Result<Option<CommitInfo>> {
        if request.name.is_some() {
            return self.find_commit(request, None);
        }
        RequestOutcomeCall { request: *request, should_fence: true, branch_to_end: None }
            .gather_from_groups(&self.router, None)
    }

    fn find_commit(
        &self,
        request: &RequestId,
        abandoned_id: Option<&str>,
    ) -> Result<Option<CommitInfo>> {
        let database = &self.router.group_zero_database;
        if let Some(name) = database.lasting_name(request) {
            let actor = self.actor.as_deref().map(str::to_owned);
            let commit = self.router.call(0, &FindNameCall { name, slot: request.lane, actor })?;
            if commit.is_some() || !may_have_expiring_names(database) {
                return Ok(commit);
            }
        }
        // A fence would also refuse the next transaction with this name.
        let branch_to_end = abandoned_id.and_then(TxnId::parse);
        RequestOutcomeCall { request: *request, should_fence: false, branch_to_end }
            .gather_from_groups(&self.router, None)
    }

    fn changes(&self, query: &FeedQuery) -> Result<Events> {
        match &query.scope {
            FeedScope::Collection(name) => misdirected_error(name),
            FeedScope::Prefix(prefix) => {
                PrefixFeed::new(&self.router, prefix, query)?.changes(query)
            }
        }
    }

    fn watch(&self, query: &FeedQuery) -> Result<Box<dyn ChangeFeed>> {
        match &query.scope {
            FeedScope::Collection(name) => misdirected_error(name),
            FeedScope::Prefix(prefix) => {
                PrefixFeed::new(&self.router, prefix, query)?.watch(query.after)
            }
        }
    }

    fn backup(&self, dir: &Path) -> Result<BackupReport> {
        self.router.group_zero_database.backups().write_backup(dir, &Default::default(), &[])
    }

    fn close(&self) -> Result<()> {
        Ok(())
    }

    fn get(&self, name: &str, key: &str, revision: Option<u64>) -> Result<Option<Record>> {
        let call = GetRecordCall { collection: name.to_owned(), key: key.to_owned(), revision };
        self.router.with_group_of(name, |group| self.router.call(group, &call))
    }

    /// Reads one key after the other, so the records can be from different moments.
    fn get_many(&self, name: &str, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        let get = |key: &&str| match self.get(name, key, None) {
            Err(error) if error.code() == Code::Erased => Ok(None),
            result => result,
        };
        keys.iter().map(get).collect()
    }

    /// Reads in a transaction of its own, which ends with the iterator.
    fn scan(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
    ) -> Result<Records> {
        if as_of != LogBound::Open {
            return misdirected_error(name);
        }
        let session = self.begin(TransactionOptions { read_only: true, ..Default::default() })?;
        let records = session.scan(name, range, limit)?;
        Ok(Box::new(records.chain(std::iter::from_fn(move || {
            session.rollback();
            None
        }))))
    }

    misdirected_methods! {
        fn insert(KeyedDocument, Option<&RequestId>) -> Record;
        fn put(&str, Document, Option<u64>, Option<&RequestId>) -> Record;
        fn insert_by_rules(&mut dyn Iterator<Item = BulkInput>, BulkInsertOptions, OnBatchCommitted<'_>) -> BulkResult;
        fn get_as_of(&str, LogBound) -> Option<Record>;
        fn history(&str) -> Vec<Record>;
        fn find(&FindQuery) -> Records;
        fn page(&FindQuery, u64, Option<&str>) -> Page;
        fn explain(&FindQuery) -> Explain;
        fn count(Option<&FindQuery>) -> u64;
        fn revisions(LogSpan) -> Records;
        fn get_verified(&str, &Trust) -> Record;
        fn scan_verified(Option<u64>, Option<u64>, &Arc<Trust>) -> Records;
    }

    fn embedded(&self) -> Option<&Arc<Database>> {
        Some(&self.router.group_zero_database)
    }

    fn acting_for(&self, actor: Actor) -> Option<Box<dyn ServerEngine>> {
        Some(Box::new(ClusterEngine { router: self.router.clone(), actor }))
    }
}
