//! The engine in this process, as an implementation of [`Engine`]. Each call runs on the caller's thread.

pub(crate) mod authorized;
mod bulk;
pub(crate) mod change_feed;
pub mod collection;
pub mod group_insert;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod hung_archive_tests;
pub(crate) mod idempotency;
mod listing;
pub(crate) mod log_positions;
mod open;
mod open_folders;
pub mod pagination;
mod query;
mod read_only;
mod replica_lag;
#[cfg(feature = "client")]
mod shared_folder;
mod soft_delete;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
pub(crate) mod transaction;
mod verified_reads;
pub mod version;

use std::path::Path;
use std::sync::Arc;

use crate::access::{AccessGuard, AccessRequirement, Permission};
use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::engine::{
    ChangeFeed, CollectionInfos, Engine, Events, OnBatchCommitted, RecordVisitor, Records,
    TransactionSession,
};
use crate::api::feed::{Event, FeedQuery};
use crate::api::find::{Explain, FindQuery, Page};
use crate::api::leaves::{VerifiedLeafRef, VerifiedLeaves};
use crate::api::operation::OperationExecution;
use crate::api::operation_list::{OperationList, OperationResults};
use crate::api::position::{LogBound, LogSpan};
use crate::api::range::KeyedDocument;
use crate::api::record::{Record, RecordRef};
use crate::api::request::RequestId;
use crate::api::results::BulkResult;
use crate::api::server_engine::ServerEngine;
use crate::api::transaction::{CommitInfo, Transaction};
use crate::api::trust::Trust;
use crate::backup::BackupReport;
use crate::database::Database;
use crate::document::Document;
use crate::error::Result;
use crate::host::supervision;
use crate::host::suspension::{run_blocking, run_suspendable};
use crate::named_writes::{self, NAMES_COLLECTION, Names};
use crate::shard::entry::Actor;
use crate::shard::entry::idempotency::RequestResult;
use crate::shard::read::KeyRange;
use crate::transaction::TransactionOptions;

use collection::CollectionRef;
use listing::CollectionInfoIter;
pub use query::aggregate;

/// A database whose folder this process has opened.
#[derive(Clone, Debug)]
pub struct EmbeddedEngine {
    database: Arc<Database>,
    /// The user recorded in everything that is written through this handle.
    actor: Actor,
}

impl EmbeddedEngine {
    /// Wraps `database`, without a user.
    pub fn new(database: Arc<Database>) -> Self {
        EmbeddedEngine::with_actor(database, None)
    }

    /// Wraps `database` for one user.
    pub fn with_actor(database: Arc<Database>, actor: Actor) -> Self {
        EmbeddedEngine { database, actor }
    }

    fn collection<'a>(&'a self, name: &'a str) -> CollectionRef<'a> {
        CollectionRef { database: &self.database, name, actor: &self.actor }
    }

    /// Runs `read` on the collection `name`, with all writes that were acknowledged before.
    #[inline]
    fn read<T>(&self, name: &str, read: impl Fn(CollectionRef<'_>) -> Result<T>) -> Result<T> {
        self.database.read_current(false, &|database| {
            read(CollectionRef { database, ..self.collection(name) })
        })
    }

    /// Like [`EmbeddedEngine::read`], for a read that returns records on demand.
    fn iterate(
        &self,
        name: &str,
        needs_proofs: bool,
        begin: impl Fn(CollectionRef<'_>) -> Result<Records>,
    ) -> Result<Records> {
        read_only::iterate_current(
            &self.database,
            needs_proofs,
            |record| Some(record),
            &|database| begin(CollectionRef { database, ..self.collection(name) }),
        )
    }
}

impl ServerEngine for EmbeddedEngine {
    fn execute(
        &self,
        execution: &dyn OperationExecution,
        guard: Option<&AccessGuard>,
    ) -> Result<()> {
        // After a stall, a server can receive a client's cancelled request together with its next one.
        let facts = execution.facts();
        if facts.writes {
            supervision::check_caller_connected()?;
        }
        let run = |database: &Arc<Database>| execution.run(database, &self.actor, guard);
        let reads_records = execution.collection().is_some()
            || matches!(facts.needs, AccessRequirement::InAnyCollection(_));
        match facts.needs {
            AccessRequirement::Single(Permission::Verify) => {
                run(&self.database.with_current_files()?)
            }
            // The keys and figures of a node are those in its files.
            _ if !reads_records && self.database.is_running_node() => run(&self.database),
            needs => {
                let needs_proofs = needs != AccessRequirement::Single(Permission::Read)
                    && needs != AccessRequirement::AnyPermission;
                self.database.read_current(needs_proofs, &run)
            }
        }
    }
}

impl Engine for EmbeddedEngine {
    fn perform(&self, execution: &dyn OperationExecution) -> Result<()> {
        self.execute(execution, None)
    }

    fn collections(&self, prefix: &str, after_name: Option<&str>) -> Result<CollectionInfos> {
        self.database.check_open()?;
        let state = self.database.current()?.shard.snapshot();
        Ok(Box::new(CollectionInfoIter::new(state, prefix, after_name)))
    }

    fn begin(&self, options: TransactionOptions) -> Result<Box<dyn TransactionSession>> {
        transaction::begin(&self.database, options, &self.actor, None)
    }

    fn run(
        &self,
        list: &OperationList,
        options: TransactionOptions,
        request: Option<&RequestId>,
    ) -> Result<OperationResults> {
        let begin = || Transaction::begin_on(Arc::new(self.clone()), options);
        let Some(id) = request else { return run_suspendable(|| list.run(begin, None)) };
        let shard = &self.database.shard;
        let content = list.to_json();
        let id = id.with_content_hash(&[b"run", content.as_bytes()]);
        let replay = |commit| list.replay(commit, |name, key| self.get(name, key, None));
        let execute = || match self.database.lasting_name(&id) {
            Some(_) => {
                let engine: Arc<dyn Engine> = Arc::new(self.clone());
                let run = |begin: &dyn Fn() -> Result<Transaction>| list.run(begin, Some(&id));
                named_writes::execute_once(&engine, &id, options, run, replay)
            }
            None => run_blocking(|| list.run(begin, Some(&id))),
        };
        let replay_stored = |stored: &RequestResult| {
            replay(idempotency::commit_info_from_stored_result(&self.database, stored)?)
        };
        idempotency::idempotency_key(&id, &[]).execute_once(
            shard,
            id.wait_ms,
            replay_stored,
            execute,
        )
    }

    // Returns the stored result of the transaction that was committed under the id `request`.
    fn outcome(&self, request: &RequestId) -> Result<Option<CommitInfo>> {
        self.database.check_open()?;
        let database = self.database.current()?;
        let stored = idempotency::idempotency_key(request, &[]).stored_result(&database.shard)?;
        match (stored, request.name) {
            (Some(stored), _) => {
                idempotency::commit_info_from_stored_result(&database, &stored).map(Some)
            }
            (None, Some(name)) => {
                let names =
                    CollectionRef { database: &database, ..self.collection(NAMES_COLLECTION) };
                Names { database: &database, actor: self.actor.as_deref() }.find(
                    &name,
                    request.lane,
                    &|key| names.get(key, None),
                )
            }
            (None, None) => Ok(None),
        }
    }

    fn changes(&self, query: &FeedQuery) -> Result<Events> {
        read_only::iterate_current(&self.database, false, Event::record, &|database| {
            change_feed::changes(database, query)
        })
    }

    fn watch(&self, query: &FeedQuery) -> Result<Box<dyn ChangeFeed>> {
        Ok(Box::new(change_feed::LiveFeed::begin(&self.database, query)?))
    }

    fn backup(&self, dir: &Path) -> Result<BackupReport> {
        self.database.backups().write_backup(dir, &Default::default(), &[])
    }

    fn close(&self) -> Result<()> {
        self.database.close()
    }

    fn insert(
        &self,
        name: &str,
        item: KeyedDocument,
        request: Option<&RequestId>,
    ) -> Result<Record> {
        self.collection(name).insert(item, request)
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
        request: Option<&RequestId>,
    ) -> Result<Record> {
        self.collection(name).put(key, document, expected_revision, request)
    }

    // A bulk insert whose options include the rules for skipping items, which only servers set.
    fn insert_by_rules(
        &self,
        name: &str,
        items: &mut dyn Iterator<Item = BulkInput>,
        options: BulkInsertOptions,
        on_commit: OnBatchCommitted<'_>,
    ) -> Result<BulkResult> {
        bulk::insert_many(self.collection(name), items, options, on_commit)
    }

    fn get(&self, name: &str, key: &str, revision: Option<u64>) -> Result<Option<Record>> {
        self.read(name, |target| target.get(key, revision))
    }

    fn get_as_of(&self, name: &str, key: &str, as_of: LogBound) -> Result<Option<Record>> {
        self.read(name, |target| Ok(target.get_with_view(key, None, as_of)?.1))
    }

    fn get_many(&self, name: &str, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        self.read(name, |target| target.get_many(keys))
    }

    fn history(&self, name: &str, key: &str) -> Result<Vec<Record>> {
        self.read(name, |target| target.history(key))
    }

    fn scan(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
    ) -> Result<Records> {
        self.iterate(name, false, |target| target.scan(range, limit, as_of))
    }

    fn scan_each(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
        visit: RecordVisitor<'_>,
    ) -> Result<()> {
        if self.database.shard.env.read_only {
            let mut records = self.scan(name, range, limit, as_of)?;
            return records.try_for_each(|record| visit(RecordRef::from(&record?)));
        }
        self.collection(name).scan_each(range, limit, as_of, visit)
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        self.iterate(name, false, |target| query::find(target, query))
    }

    fn page(
        &self,
        name: &str,
        query: &FindQuery,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<Page> {
        self.read(name, |target| query::page(target, query, limit, cursor))
    }

    fn explain(&self, name: &str, query: &FindQuery) -> Result<Explain> {
        self.read(name, |target| query::explain(target, query))
    }

    fn count(&self, name: &str, query: Option<&FindQuery>) -> Result<u64> {
        self.read(name, |target| query::count(target, query))
    }

    fn revisions(&self, name: &str, span: LogSpan) -> Result<Records> {
        self.iterate(name, false, |target| target.revisions(span))
    }

    fn get_verified(&self, name: &str, key: &str, trust: &Trust) -> Result<Record> {
        self.database.read_current(true, &|database| {
            verified_reads::get(CollectionRef { database, ..self.collection(name) }, key, trust)
        })
    }

    fn scan_verified(
        &self,
        name: &str,
        after: Option<u64>,
        until: Option<u64>,
        trust: &Arc<Trust>,
    ) -> Result<Records> {
        self.iterate(name, true, |target| verified_reads::scan(target, after, until, trust))
    }

    fn leaves_verified(
        &self,
        name: &str,
        first_seq: u64,
        end_seq: u64,
        trust: &Arc<Trust>,
    ) -> Result<VerifiedLeaves> {
        self.database.read_current(true, &|database| {
            let target = CollectionRef { database, ..self.collection(name) };
            verified_reads::leaves(target, first_seq..end_seq, trust)
        })
    }

    fn visit_leaves(
        &self,
        (name, origin): (&str, &str),
        seqs: std::ops::Range<u64>,
        trust: &Arc<Trust>,
        visit: &mut dyn FnMut(&[VerifiedLeafRef<'_>]) -> Result<()>,
    ) -> Result<()> {
        let mut batches = self.leaves_verified(name, seqs.start, seqs.end, trust)?;
        trust.require_log(origin, name)?;
        batches.try_for_each(|batch| {
            let batch = batch?;
            // The opening of a leaf is its salt and its document. An erased record has none.
            let leaf_refs = batch
                .iter()
                .map(|it| (it.leaf.as_ref(), it.opening.as_ref().map(|(salt, body)| (salt, body))));
            visit(&leaf_refs.collect::<Vec<_>>())
        })
    }

    fn embedded(&self) -> Option<&Arc<Database>> {
        Some(&self.database)
    }

    fn acting_for(&self, actor: Actor) -> Option<Box<dyn ServerEngine>> {
        Some(Box::new(EmbeddedEngine::with_actor(self.database.clone(), actor)))
    }
}
