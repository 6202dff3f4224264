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

use crate::access::AccessGuard;
use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::engine::{
    ChangeFeed, CollectionInfos, Engine, Events, OnBatchCommitted, RecordVisitor, Records,
    TransactionSession,
};
use crate::api::find::{Explain, FindQuery, Page};
use crate::api::leaves::{VerifiedLeafRef, VerifiedLeaves};
use crate::api::operation::OperationExecution;
use crate::api::operation_list::{OperationList, OperationResults};
use crate::api::position::{LogBound, LogSpan};
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::results::BulkResult;
use crate::api::server_engine::ServerEngine;
use crate::api::transaction::{CommitInfo, Transaction};
use crate::api::trust::Trust;
use crate::backup::BackupReport;
use crate::database::Database;
use crate::document::{Document, Object};
use crate::error::Result;
use crate::host::supervision;
use crate::host::suspension::{run_blocking, run_suspendable};
use crate::shard::entry::Actor;
use crate::shard::entry::idempotency::RequestResult;
use crate::shard::read::KeyRange;
use crate::transaction::TransactionOptions;

use collection::CollectionRef;
use listing::CollectionInfoIter;
pub use query::aggregate;

/// A database whose folder this process has opened.
#[derive(Debug)]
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
}

impl ServerEngine for EmbeddedEngine {
    fn execute(
        &self,
        execution: &dyn OperationExecution,
        guard: Option<&AccessGuard>,
    ) -> Result<()> {
        // After a stall, a server can receive a client's cancelled request together with its next one.
        if execution.facts().writes {
            supervision::check_caller_connected()?;
        }
        execution.run(&self.database, &self.actor, guard)
    }
}

impl Engine for EmbeddedEngine {
    fn perform(&self, execution: &dyn OperationExecution) -> Result<()> {
        self.execute(execution, None)
    }

    fn collections(&self, prefix: &str, after_name: Option<&str>) -> Result<CollectionInfos> {
        self.database.check_open()?;
        Ok(Box::new(CollectionInfoIter::new(self.database.shard.snapshot(), prefix, after_name)))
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
        let begin =
            || self.begin(options).map(|session| Transaction::from_session(session, options));
        let Some(id) = request else { return run_suspendable(|| list.run(begin, None)) };
        let shard = &self.database.shard;
        let content = list.to_json();
        let id = id.with_content_hash(&[b"run", content.as_bytes()]);
        let replay = |stored: &RequestResult| {
            let commit = idempotency::commit_info_from_stored_result(&self.database, stored)?;
            list.replay(commit, |name, key| self.get(name, key, None))
        };
        let idempotency_key = idempotency::idempotency_key(&id, &[]);
        idempotency_key
            .execute_once(shard, id.wait_ms, replay, || run_blocking(|| list.run(begin, Some(&id))))
    }

    // Returns the stored result of the transaction that was committed under the id `request`.
    fn outcome(&self, request: &RequestId) -> Result<Option<CommitInfo>> {
        self.database.check_open()?;
        let stored =
            idempotency::idempotency_key(request, &[]).stored_result(&self.database.shard)?;
        stored
            .map(|stored| idempotency::commit_info_from_stored_result(&self.database, &stored))
            .transpose()
    }

    // This engine has no other node on which an abandoned transaction could still commit.
    fn find_commit(&self, request: &RequestId, _: Option<&str>) -> Result<Option<CommitInfo>> {
        let commit = self.outcome(request)?;
        if commit.is_none() {
            idempotency::idempotency_key(request, &[])
                .warn_if_forgotten_early(&self.database.shard);
        }
        Ok(commit)
    }

    fn changes_of(&self, prefix: &str, cursor: Option<&str>) -> Result<Events> {
        change_feed::changes_by_prefix(&self.database, prefix, cursor)
    }

    fn watch_of(&self, prefix: &str, cursor: Option<&str>) -> Result<Box<dyn ChangeFeed>> {
        change_feed::watch_prefix(&self.database, prefix, cursor)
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
        self.collection(name).get(key, revision)
    }

    fn get_as_of(&self, name: &str, key: &str, as_of: LogBound) -> Result<Option<Record>> {
        self.collection(name).get_with_view(key, None, as_of).map(|(_, record)| record)
    }

    fn get_many(&self, name: &str, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        self.collection(name).get_many(keys)
    }

    fn history(&self, name: &str, key: &str) -> Result<Vec<Record>> {
        self.collection(name).history(key)
    }

    fn scan(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
    ) -> Result<Records> {
        self.collection(name).scan(range, limit, as_of)
    }

    fn scan_each(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
        visit: RecordVisitor<'_>,
    ) -> Result<()> {
        self.collection(name).scan_each(range, limit, as_of, visit)
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        query::find(self.collection(name), query)
    }

    fn page(
        &self,
        name: &str,
        query: &FindQuery,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<Page> {
        query::page(self.collection(name), query, limit, cursor)
    }

    fn explain(&self, name: &str, query: &FindQuery) -> Result<Explain> {
        query::explain(self.collection(name), query)
    }

    fn count(&self, name: &str, query: Option<&FindQuery>) -> Result<u64> {
        query::count(self.collection(name), query)
    }

    fn changes(&self, name: &str, span: LogSpan) -> Result<Records> {
        self.collection(name).changes(span)
    }

    fn watch(
        &self,
        name: &str,
        after: LogBound,
        filter: Option<&Object>,
    ) -> Result<Box<dyn ChangeFeed>> {
        change_feed::watch(self.collection(name), after, filter)
    }

    fn get_verified(&self, name: &str, key: &str, trust: &Trust) -> Result<Record> {
        verified_reads::get(self.collection(name), key, trust)
    }

    fn scan_verified(
        &self,
        name: &str,
        after: Option<u64>,
        until: Option<u64>,
        trust: &Arc<Trust>,
    ) -> Result<Records> {
        verified_reads::scan(self.collection(name), after, until, trust)
    }

    fn leaves_verified(
        &self,
        name: &str,
        first_seq: u64,
        end_seq: u64,
        trust: &Arc<Trust>,
    ) -> Result<VerifiedLeaves> {
        verified_reads::leaves(self.collection(name), first_seq..end_seq, trust)
    }

    fn visit_leaves(
        &self,
        (name, origin): (&str, &str),
        seqs: std::ops::Range<u64>,
        trust: &Arc<Trust>,
        visit: &mut dyn FnMut(&[VerifiedLeafRef<'_>]) -> Result<()>,
    ) -> Result<()> {
        let mut batches = verified_reads::leaves(self.collection(name), seqs, trust)?;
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
