//! The engine in this process, as an implementation of [`Engine`]. Each call runs on the caller's thread.

mod bulk;
pub mod each;
mod ended;
pub(crate) mod follow;
pub(crate) mod guarded;
#[cfg(test)]
#[cfg(not(explored))]
mod hanging;
mod horizon;
mod listing;
pub(crate) mod named;
mod open;
mod opened;
pub mod parts;
pub(crate) mod places;
mod query;
#[cfg(feature = "client")]
mod shared_folder;
pub mod target;
#[cfg(test)]
#[cfg(not(explored))]
mod tests;
pub(crate) mod transaction;
mod verified;
pub mod version;

use std::path::Path;
use std::sync::Arc;

use crate::access::Guard;
use crate::api::engine::{
    CollectionInfos, Committed, Engine, Events, Follow, Records, Session, Visit,
};
use crate::api::find::{Explain, FindQuery, Page};
use crate::api::guardable::Guardable;
use crate::api::incoming::{BulkRules, Incoming};
use crate::api::leaves::{Opened, VerifiedLeaves};
use crate::api::operation::Execution;
use crate::api::operation_list::{OperationList, OperationResults};
use crate::api::place::{LogBound, Span};
use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::results::BulkResult;
use crate::api::transaction::{CommitInfo, Transaction};
use crate::api::trust::Trust;
use crate::backup::BackupReport;
use crate::database::Database;
use crate::document::{Document, Object};
use crate::error::Result;
use crate::host::supervision;
use crate::host::suspension::{blocking, repeatable};
use crate::shard::entry::Actor;
use crate::shard::entry::requests::Answer;
use crate::shard::read::KeyRange;
use crate::transaction::TransactionOptions;

use listing::Listing;
pub use query::aggregate;
use target::Target;

/// A database whose folder this process has opened.
#[derive(Debug)]
pub struct Embedded {
    database: Arc<Database>,
    /// The user recorded in everything that is written through this handle.
    actor: Actor,
}

impl Embedded {
    /// Wraps `database`, without a user.
    pub fn new(database: Arc<Database>) -> Self {
        Embedded::by(database, None)
    }

    /// Wraps `database` for one user.
    pub fn by(database: Arc<Database>, actor: Actor) -> Self {
        Embedded { database, actor }
    }

    fn on<'a>(&'a self, name: &'a str) -> Target<'a> {
        Target { database: &self.database, name, actor: &self.actor }
    }
}

impl Guardable for Embedded {
    fn execute(&self, execution: &dyn Execution, guard: Option<&Guard>) -> Result<()> {
        // After a stall, a server can receive a client's cancelled request together with its next one.
        if execution.facts().writes {
            supervision::check_caller()?;
        }
        execution.run(&self.database, &self.actor, guard)
    }
}

impl Engine for Embedded {
    fn perform(&self, execution: &dyn Execution) -> Result<()> {
        self.execute(execution, None)
    }

    fn collections(&self, prefix: &str, last: Option<&str>) -> Result<CollectionInfos> {
        self.database.check_open()?;
        Ok(Box::new(Listing::new(self.database.shard.snapshot(), prefix, last)))
    }

    fn begin(&self, options: TransactionOptions) -> Result<Box<dyn Session>> {
        transaction::begin(&self.database, options, &self.actor, None)
    }

    fn run(
        &self,
        list: &OperationList,
        options: TransactionOptions,
        request: Option<&RequestId>,
    ) -> Result<OperationResults> {
        let begin = || self.begin(options).map(|session| Transaction::of(session, options));
        let Some(id) = request else { return repeatable(|| list.run(begin, None)) };
        let shard = &self.database.shard;
        let asked = list.to_json();
        let id = id.of_content(&[b"run", asked.as_bytes()]);
        let again = |answer: &Answer| {
            let commit = named::commit_of(&self.database, answer)?;
            list.again(commit, |name, key| self.get(name, key, None))
        };
        let mark = named::mark(&id, &[]);
        mark.once(shard, id.wait_ms, again, || blocking(|| list.run(begin, Some(&id))))
    }

    fn outcome(&self, request: &RequestId) -> Result<Option<CommitInfo>> {
        self.database.check_open()?;
        let answer = named::mark(request, &[]).answer(&self.database.shard)?;
        answer.map(|answer| named::commit_of(&self.database, &answer)).transpose()
    }

    fn changes_of(&self, prefix: &str, cursor: Option<&str>) -> Result<Events> {
        follow::changes_of(&self.database, prefix, cursor)
    }

    fn watch_of(&self, prefix: &str, cursor: Option<&str>) -> Result<Box<dyn Follow>> {
        follow::watch_of(&self.database, prefix, cursor)
    }

    fn backup(&self, dir: &Path) -> Result<BackupReport> {
        self.database.backups().write(dir, &Default::default(), &[])
    }

    fn close(&self) -> Result<()> {
        self.database.close()
    }

    fn insert(&self, name: &str, item: Keyed, request: Option<&RequestId>) -> Result<Record> {
        self.on(name).insert(item, request)
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expect: Option<u64>,
        request: Option<&RequestId>,
    ) -> Result<Record> {
        self.on(name).put(key, document, expect, request)
    }

    fn insert_by_rules(
        &self,
        name: &str,
        items: &mut dyn Iterator<Item = Incoming>,
        options: BulkRules,
        committed: Committed<'_>,
    ) -> Result<BulkResult> {
        bulk::insert_many(self.on(name), items, options, committed)
    }

    fn get(&self, name: &str, key: &str, revision: Option<u64>) -> Result<Option<Record>> {
        self.on(name).get(key, revision)
    }

    fn get_as_of(&self, name: &str, key: &str, as_of: LogBound) -> Result<Option<Record>> {
        self.on(name).get_with_view(key, None, as_of).map(|(_, record)| record)
    }

    fn get_many(&self, name: &str, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        self.on(name).get_many(keys)
    }

    fn history(&self, name: &str, key: &str) -> Result<Vec<Record>> {
        self.on(name).history(key)
    }

    fn scan(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
    ) -> Result<Records> {
        self.on(name).scan(range, limit, as_of)
    }

    fn scan_each(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
        visit: Visit<'_>,
    ) -> Result<()> {
        self.on(name).scan_each(range, limit, as_of, visit)
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        query::find(self.on(name), query)
    }

    fn page(
        &self,
        name: &str,
        query: &FindQuery,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<Page> {
        query::page(self.on(name), query, limit, cursor)
    }

    fn explain(&self, name: &str, query: &FindQuery) -> Result<Explain> {
        query::explain(self.on(name), query)
    }

    fn count(&self, name: &str, query: Option<&FindQuery>) -> Result<u64> {
        query::count(self.on(name), query)
    }

    fn changes(&self, name: &str, span: Span) -> Result<Records> {
        self.on(name).changes(span)
    }

    fn watch(
        &self,
        name: &str,
        after: LogBound,
        filter: Option<&Object>,
    ) -> Result<Box<dyn Follow>> {
        follow::watch(self.on(name), after, filter)
    }

    fn get_verified(&self, name: &str, key: &str, trust: &Trust) -> Result<Record> {
        verified::get(self.on(name), key, trust)
    }

    fn scan_verified(
        &self,
        name: &str,
        after: Option<u64>,
        until: Option<u64>,
        trust: &Arc<Trust>,
    ) -> Result<Records> {
        verified::scan(self.on(name), after, until, trust)
    }

    fn leaves_verified(
        &self,
        name: &str,
        first_seq: u64,
        end_seq: u64,
        trust: &Arc<Trust>,
    ) -> Result<VerifiedLeaves> {
        verified::leaves(self.on(name), first_seq..end_seq, trust)
    }

    fn visit_leaves(
        &self,
        (name, origin): (&str, &str),
        seqs: std::ops::Range<u64>,
        trust: &Arc<Trust>,
        visit: &mut dyn FnMut(&[Opened<'_>]) -> Result<()>,
    ) -> Result<()> {
        let mut batches = verified::leaves(self.on(name), seqs, trust)?;
        trust.require_log(origin, name)?;
        batches.try_for_each(|batch| {
            let batch = batch?;
            let opened = batch
                .iter()
                .map(|it| (it.leaf.as_ref(), it.opening.as_ref().map(|(salt, body)| (salt, body))));
            visit(&opened.collect::<Vec<_>>())
        })
    }

    fn embedded(&self) -> Option<&Arc<Database>> {
        Some(&self.database)
    }

    fn acting_for(&self, actor: Actor) -> Option<Box<dyn Guardable>> {
        Some(Box::new(Embedded::by(self.database.clone(), actor)))
    }
}
