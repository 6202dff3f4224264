//! Commits a transaction as one log entry with all its records, from any number of collections.
//!
//! The locks of all keys are already held. The commit then does three things:
//! - It acquires the *gates* of its collections (the lock `OpenCollection::gate`, shared), by ascending id. So no
//!   administrative operation can run in between.
//! - It checks that schema and indexes are still those that the documents were checked against.
//! - It checks that no other transaction has read a range or filter that the writes would change.
//!   If one has, the commit releases all gates before it waits for that transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::suspension;
use crate::host::sync::RwLockReadGuard;
use crate::ledger::Slot;
use crate::proof::answer::followed::POSITION_KEY;
use crate::shard::commit::committer::{Committed, Work};
use crate::shard::commit::throttle::throttle;
use crate::shard::entry::requests::Mark;
use crate::shard::entry::{BatchBuilder, Proposal};
use crate::shard::open_collection::OpenCollection;
use crate::shard::sessions::Ending;
use crate::shard::state::collection_not_found;
use crate::transaction::expect::no_revisions;
use crate::transaction::prepare::{Item, Model, Prepared, prepare};
use crate::transaction::session::{Inner, Session, TransactionState};
use crate::transaction::staged::{Part, Parts};

/// A record of a committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedRecord {
    /// The collection's name.
    pub collection: String,
    /// The key.
    pub key: String,
    /// Its sequence number in the collection.
    pub seq: u64,
    /// Revision of the key.
    pub revision: u64,
}

/// The result of a commit.
#[derive(Default)]
pub struct Commit {
    /// Commit time, microseconds since the epoch; `None` if nothing was written.
    pub time_us: Option<i64>,
    parts: Parts,
    first_seqs: Vec<u64>,
}

impl Commit {
    /// Takes the writes of a transaction that are `committed`.
    pub(super) fn of(inner: &mut Inner, committed: Committed) -> Self {
        let parts = std::mem::take(&mut inner.parts);
        Commit { time_us: Some(committed.time_us), parts, first_seqs: committed.first_seqs }
    }

    /// The names of the collections that were written to, in the order in which they are logged.
    pub fn collections(&self) -> Vec<String> {
        self.parts.iter().map(|part| part.name.clone()).collect()
    }

    /// The records, in the order in which they were written.
    pub fn records(self) -> Vec<CommittedRecord> {
        let mut records = Vec::new();
        for (part, first_seq) in self.parts.iter().zip(&self.first_seqs) {
            for (staged, seq) in part.writes.iter().zip(*first_seq..) {
                let record = CommittedRecord {
                    collection: part.name.clone(),
                    key: staged.item.key.clone(),
                    seq,
                    revision: staged.revision,
                };
                records.push((staged.number, record));
            }
        }
        records.sort_unstable_by_key(|(number, _)| *number);
        records.into_iter().map(|(_, record)| record).collect()
    }
}

/// Result of an attempt to acquire the gates.
enum Passed<'a> {
    /// All gates are held, and no check has failed.
    Yes(Vec<RwLockReadGuard<'a, ()>>),
    /// The schema or the indexes of a collection have changed since the writes were prepared.
    Outdated,
}

impl Session {
    /// Commits all writes atomically, with the durability that the database is configured for.
    /// Errors:
    /// - `conflict` or `deadlock`: run the whole transaction again.
    /// - `lock_timeout` and `transaction_expired`.
    /// - Errors of the log.
    ///
    /// The transaction has ended in every case.
    pub fn commit(&self, request: Option<Mark>) -> Result<Commit> {
        let mut inner = self.begin_call()?;
        self.check(&mut inner)?;
        match self.resume(&mut inner).and_then(|()| self.try_commit(&mut inner, request)) {
            Ok(commit) => {
                self.end(&mut inner, Ending::Committed);
                Ok(commit)
            }
            Err(error) => {
                let error = self.judge(&mut inner, error);
                if inner.state == TransactionState::Active && !suspension::is_suspended() {
                    self.end(&mut inner, Ending::Failed);
                    return Err(error.note("the transaction was rolled back"));
                }
                Err(error)
            }
        }
    }

    fn try_commit(&self, inner: &mut Inner, request: Option<Mark>) -> Result<Commit> {
        inner.parts.retain_written();
        if inner.parts.is_empty() {
            // A transaction without writes never reaches the committer, so its permit is checked here.
            self.check_permit()?;
            self.check_places(inner, &self.shard.current())?;
            return Ok(Commit::default());
        }
        let collections = inner.parts.collections();
        let gates = self.pass_all(inner, &collections).map_err(moved)?;
        suspension::check_wanted()?;
        let proposal = self.encode(inner).named(request);
        let committed = self.shard.commit(Work::Write(proposal)).map_err(moved)?;
        drop(gates);
        assert_eq!(
            committed.first_seqs.len(),
            collections.len(),
            "one log entry has the records of all collections of a transaction"
        );
        Ok(Commit::of(inner, committed))
    }

    /// Acquires the gates of `collections`. Returns when the writes fit the current schemas, and no predicate lock
    /// blocks them.
    pub(super) fn pass_all<'c>(
        &self,
        inner: &mut Inner,
        collections: &'c [Arc<OpenCollection>],
    ) -> Result<Vec<RwLockReadGuard<'c, ()>>> {
        let bytes = || {
            let writes = inner.parts.iter().flat_map(|part| &part.writes);
            writes.map(|staged| staged.item.document.as_bytes().len() as u64).sum()
        };
        throttle(&self.shard, collections.iter().map(|collection| &**collection), bytes)?;
        loop {
            match self.pass(inner, collections)? {
                Passed::Yes(gates) => return Ok(gates),
                // Revalidation cannot be repeated after a suspension, so its waits block the thread.
                Passed::Outdated => suspension::blocking(|| self.renew(inner))?,
            }
        }
    }

    /// Whether the writes were prepared for the current schemas and indexes. Fails if a collection does not accept
    /// them any more. The caller holds the gates.
    pub(super) fn is_current(&self, inner: &Inner) -> Result<bool> {
        let state = self.shard.snapshot();
        self.check_places(inner, &state)?;
        for part in inner.parts.iter() {
            let view = state.view_of(&part.collection, &part.name)?;
            view.descriptor.check_writer(|journal| {
                let revises = |it: &Part| it.name == journal && it.newest(POSITION_KEY).is_some();
                inner.parts.iter().any(revises) || inner.journals.iter().any(|it| it == journal)
            })?;
            if !view.descriptor.settings.revisions && part.has_further_revisions() {
                return Err(no_revisions(&part.name));
            }
            if !part.model.is_current(&part.collection) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn encode(&self, inner: &mut Inner) -> Proposal {
        let permit = match bug!("permit_after_read") {
            true => self.shard.permit().unwrap_or(self.permit),
            false => self.permit,
        };
        let mut batch = BatchBuilder::new(permit, Some(self.id)).by(self.actor.clone());
        inner.parts.iter_mut().for_each(|part| part.encode(&mut batch));
        batch.finish()
    }

    /// Acquires all gates. Waits for transactions that have read a range or filter the writes would
    /// change.
    fn pass<'c>(
        &self,
        inner: &mut Inner,
        collections: &'c [Arc<OpenCollection>],
    ) -> Result<Passed<'c>> {
        let deadline = self.wait_until();
        let mut replaced = BTreeMap::new();
        loop {
            let gates: Vec<_> =
                collections.iter().map(|collection| collection.gate.read()).collect();
            if !self.is_current(inner)? {
                return Ok(Passed::Outdated);
            }
            let covered =
                inner.parts.iter().filter(|part| inner.owner.may_be_covered(part.collection.id));
            let covered: Vec<&Part> = covered.collect();
            if let Some(part) =
                covered.iter().find(|part| !replaced.contains_key(&part.collection.id))
            {
                // The replaced documents can be in the archive, so they are read without the gates. The locks of their
                // keys keep them the newest revisions.
                drop(gates);
                replaced.insert(part.collection.id, self.replaced(part)?);
                continue;
            }
            let blocked = covered.iter().find_map(|part| {
                let writes = part.writes_and(&replaced[&part.collection.id]);
                let checked = inner.owner.check_writes(part.collection.id, writes.iter().copied());
                checked.err().map(|blocked| (&part.name, blocked))
            });
            let Some((name, blocked)) = blocked else { return Ok(Passed::Yes(gates)) };
            drop(gates);
            inner
                .owner
                .wait_for(blocked, deadline)
                .map_err(|error| error.note(format!("while writing to collection {name:?}")))?;
        }
    }

    /// Reads the committed documents that the writes replace, with their keys.
    pub(super) fn replaced<'p>(&self, part: &'p Part) -> Result<Vec<(&'p [u8], Document)>> {
        let mut replaced = Vec::new();
        for staged in &part.writes {
            let Some(seq) = staged.prev_seq else { continue };
            if let Slot::Live { body, .. } = part.collection.read(seq)?.slot {
                replaced.push((staged.item.key.as_bytes(), Document::from_trusted(body)));
            }
        }
        Ok(replaced)
    }

    /// Checks the writes again after the schema or the indexes of a collection were changed. A
    /// write that fails now is reported as a conflict with that change.
    fn renew(&self, inner: &mut Inner) -> Result<()> {
        let ids: Vec<_> = inner.parts.iter().map(|part| part.collection.id).collect();
        for id in ids {
            let part = inner.parts.entered_mut(id);
            if part.model.is_current(&part.collection) {
                continue;
            }
            // Prepare all writes for the current schema and indexes.
            let model = Model::of(&part.collection);
            let anew = |(item, salt): (&Item, [u8; 16])| {
                let mut item = item.clone();
                prepare(&part.collection, &model, &mut item, self.actor.as_deref(), salt)
                    .map(|prepared| (item, prepared))
            };
            let writes = part.writes.iter().map(|one| (&one.item, one.prepared.salt));
            let renewed: Vec<(Item, Prepared)> = writes
                .map(anew)
                .collect::<Result<_>>()
                .map_err(|error| changed(&part.name, error))?;
            let collection = part.collection.clone();
            let name = part.name.clone();
            part.adopt(model, renewed);
            let view = self.view(&name)?;
            if view.collection.id != collection.id {
                return Err(collection_not_found(&name));
            }
            // Lock and check the unique values of the newest writes, which may have changed.
            let count = part.writes.len();
            for at in 0..count {
                let part = inner.parts.entered_mut(id);
                if part.newest(&part.writes[at].item.key).is_none_or(|(newest, _)| newest != at) {
                    continue;
                }
                // `lock_unique_values` needs the write and a mutable `inner` at the same time, so the write is taken
                // out.
                let (item, prepared) = part.take(at);
                let taken = self.take_values(inner, &view, &item, &prepared);
                let part = inner.parts.entered_mut(id);
                part.put_back(at, prepared);
                taken.map_err(|error| match error.code() {
                    Code::DuplicateKey => changed(&name, error),
                    _ => error,
                })?;
            }
        }
        Ok(())
    }
}

/// Turns `not_leader` into `conflict`: the new leader may have changed what the transaction has
/// read, so the transaction has to run again.
pub(super) fn moved(error: Error) -> Error {
    match error.code() {
        Code::NotLeader => Error::new(Code::Conflict, error.detail()),
        _ => error,
    }
}

fn changed(name: &str, error: Error) -> Error {
    let detail = format!(
        "the schema or indexes of collection {name:?} changed during the transaction, and a \
         write no longer satisfies them: {}",
        error.detail()
    );
    Error::new(Code::Conflict, detail).with_errors(error.errors().to_vec())
}
