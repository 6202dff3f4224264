//! Commits a transaction as one log entry with all its records, from any number of collections.
//!
//! The locks of all keys are already held. The commit then does three things:
//! - It acquires the *gates* of its collections (the lock `OpenCollection::collection_lock`, shared), by ascending id. So no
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
use crate::ledger::BodySlot;
use crate::proof::answer::followed::POSITION_KEY;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::throttle::throttle;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{BatchBuilder, Proposal};
use crate::shard::open_collection::OpenCollection;
use crate::shard::open_transactions::SessionOutcome;
use crate::shard::state::collection_not_found;
use crate::transaction::precondition::no_revisions_error;
use crate::transaction::prepare::{PreparedRecord, SchemaSnapshot, WriteItem, prepare};
use crate::transaction::session::{SessionInner, TransactionSession, TransactionState};
use crate::transaction::write_set::{CollectionWrites, WriteSet};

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
pub struct CommittedTransaction {
    /// Commit time, microseconds since the epoch; `None` if nothing was written.
    pub time_us: Option<i64>,
    write_set: WriteSet,
    first_seqs: Vec<u64>,
}

impl CommittedTransaction {
    /// Takes the writes of a transaction that are `committed`.
    pub(super) fn new(inner: &mut SessionInner, committed: CommitOutcome) -> Self {
        let write_set = std::mem::take(&mut inner.write_set);
        CommittedTransaction {
            time_us: Some(committed.time_us),
            write_set,
            first_seqs: committed.first_seqs,
        }
    }

    /// The names of the collections that were written to, in the order in which they are logged.
    pub fn collections(&self) -> Vec<String> {
        self.write_set.iter().map(|part| part.name.clone()).collect()
    }

    /// The records, in the order in which they were written.
    pub fn records(self) -> Vec<CommittedRecord> {
        let mut records = Vec::new();
        for (part, first_seq) in self.write_set.iter().zip(&self.first_seqs) {
            for (staged, seq) in part.writes.iter().zip(*first_seq..) {
                let record = CommittedRecord {
                    collection: part.name.clone(),
                    key: staged.item.key.clone(),
                    seq,
                    revision: staged.revision,
                };
                records.push((staged.ordinal, record));
            }
        }
        records.sort_unstable_by_key(|(number, _)| *number);
        records.into_iter().map(|(_, record)| record).collect()
    }
}

/// Result of an attempt to acquire the gates.
enum GateResult<'a> {
    /// All gates are held, and no check has failed.
    Acquired(Vec<RwLockReadGuard<'a, ()>>),
    /// The schema or the indexes of a collection have changed since the writes were prepared.
    Outdated,
}

impl TransactionSession {
    /// Commits all writes atomically, with the durability that the database is configured for.
    /// Errors:
    /// - `conflict` or `deadlock`: run the whole transaction again.
    /// - `lock_timeout` and `transaction_expired`.
    /// - Errors of the log.
    ///
    /// The transaction has ended in every case.
    pub fn commit(&self, request: Option<IdempotencyKey>) -> Result<CommittedTransaction> {
        let mut inner = self.begin_call()?;
        self.check_active(&mut inner)?;
        match self.resume(&mut inner).and_then(|()| self.try_commit(&mut inner, request)) {
            Ok(commit) => {
                self.end(&mut inner, SessionOutcome::Committed);
                Ok(commit)
            }
            Err(error) => {
                let error = self.handle_error(&mut inner, error);
                if inner.state == TransactionState::Active && !suspension::is_suspended() {
                    self.end(&mut inner, SessionOutcome::Failed);
                    return Err(error.note("the transaction was rolled back"));
                }
                Err(error)
            }
        }
    }

    fn try_commit(
        &self,
        inner: &mut SessionInner,
        request: Option<IdempotencyKey>,
    ) -> Result<CommittedTransaction> {
        inner.write_set.retain_written();
        if inner.write_set.is_empty() {
            // A transaction without writes never reaches the committer, so its permit is checked here.
            self.check_permit()?;
            self.check_not_moved(inner, &self.shard.current())?;
            return Ok(CommittedTransaction::default());
        }
        let collections = inner.write_set.collections();
        let gates = self.acquire_gates(inner, &collections).map_err(not_leader_to_conflict)?;
        suspension::check_not_cancelled()?;
        let proposal = self.encode(inner).with_idempotency_key(request);
        let committed =
            self.shard.commit(CommitWork::Write(proposal)).map_err(not_leader_to_conflict)?;
        drop(gates);
        assert_eq!(
            committed.first_seqs.len(),
            collections.len(),
            "one log entry has the records of all collections of a transaction"
        );
        Ok(CommittedTransaction::new(inner, committed))
    }

    /// Acquires the gates of `collections`. Returns when the writes fit the current schemas, and no predicate lock
    /// blocks them.
    pub(super) fn acquire_gates<'c>(
        &self,
        inner: &mut SessionInner,
        collections: &'c [Arc<OpenCollection>],
    ) -> Result<Vec<RwLockReadGuard<'c, ()>>> {
        let bytes = || {
            let writes = inner.write_set.iter().flat_map(|part| &part.writes);
            writes.map(|staged| staged.item.document.as_bytes().len() as u64).sum()
        };
        throttle(&self.shard, collections.iter().map(|collection| &**collection), bytes)?;
        loop {
            match self.try_acquire_gates(inner, collections)? {
                GateResult::Acquired(gates) => return Ok(gates),
                // Revalidation cannot be repeated after a suspension, so its waits block the thread.
                GateResult::Outdated => suspension::blocking(|| self.revalidate(inner))?,
            }
        }
    }

    /// Whether the writes were prepared for the current schemas and indexes. Fails if a collection does not accept
    /// them any more. The caller holds the gates.
    pub(super) fn has_current_models(&self, inner: &SessionInner) -> Result<bool> {
        let state = self.shard.snapshot();
        self.check_not_moved(inner, &state)?;
        for part in inner.write_set.iter() {
            let view = state.view_of(&part.collection, &part.name)?;
            view.descriptor.check_writer(|journal| {
                let revises =
                    |it: &CollectionWrites| it.name == journal && it.newest(POSITION_KEY).is_some();
                inner.write_set.iter().any(revises) || inner.journals.iter().any(|it| it == journal)
            })?;
            if !view.descriptor.settings.revisions && part.has_further_revisions() {
                return Err(no_revisions_error(&part.name));
            }
            if !part.model.is_current(&part.collection) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn encode(&self, inner: &mut SessionInner) -> Proposal {
        let permit = match bug!("permit_after_read") {
            true => self.shard.write_permit().unwrap_or(self.permit),
            false => self.permit,
        };
        let mut batch = BatchBuilder::new(permit, Some(self.id)).with_actor(self.actor.clone());
        inner.write_set.iter_mut().for_each(|part| part.encode(&mut batch));
        batch.finish()
    }

    /// Acquires all gates. Waits for transactions that have read a range or filter the writes would
    /// change.
    fn try_acquire_gates<'c>(
        &self,
        inner: &mut SessionInner,
        collections: &'c [Arc<OpenCollection>],
    ) -> Result<GateResult<'c>> {
        let deadline = self.lock_deadline();
        let mut replaced = BTreeMap::new();
        loop {
            let gates: Vec<_> =
                collections.iter().map(|collection| collection.collection_lock.read()).collect();
            if !self.has_current_models(inner)? {
                return Ok(GateResult::Outdated);
            }
            let covered = inner
                .write_set
                .iter()
                .filter(|part| inner.owner.may_hit_predicates(part.collection.id));
            let covered: Vec<&CollectionWrites> = covered.collect();
            if let Some(part) =
                covered.iter().find(|part| !replaced.contains_key(&part.collection.id))
            {
                // The replaced documents can be in the archive, so they are read without the gates. The locks of their
                // keys keep them the newest revisions.
                drop(gates);
                replaced.insert(part.collection.id, self.read_replaced(part)?);
                continue;
            }
            let blocked = covered.iter().find_map(|part| {
                let writes = part.changed_documents(&replaced[&part.collection.id]);
                let checked = inner.owner.check_writes(part.collection.id, writes.iter().copied());
                checked.err().map(|blocked| (&part.name, blocked))
            });
            let Some((name, blocked)) = blocked else { return Ok(GateResult::Acquired(gates)) };
            drop(gates);
            inner
                .owner
                .wait_for(blocked, deadline)
                .map_err(|error| error.note(format!("while writing to collection {name:?}")))?;
        }
    }

    /// Reads the committed documents that the writes replace, with their keys.
    pub(super) fn read_replaced<'p>(
        &self,
        part: &'p CollectionWrites,
    ) -> Result<Vec<(&'p [u8], Document)>> {
        let mut replaced = Vec::new();
        for staged in &part.writes {
            let Some(seq) = staged.prev_seq else { continue };
            if let BodySlot::Live { body, .. } = part.collection.read(seq)?.slot {
                replaced.push((staged.item.key.as_bytes(), Document::from_trusted(body)));
            }
        }
        Ok(replaced)
    }

    /// Checks the writes again after the schema or the indexes of a collection were changed. A
    /// write that fails now is reported as a conflict with that change.
    fn revalidate(&self, inner: &mut SessionInner) -> Result<()> {
        let ids: Vec<_> = inner.write_set.iter().map(|part| part.collection.id).collect();
        for id in ids {
            let part = inner.write_set.existing_mut(id);
            if part.model.is_current(&part.collection) {
                continue;
            }
            // Prepare all writes for the current schema and indexes.
            let model = SchemaSnapshot::load(&part.collection);
            let prepare_again = |(item, salt): (&WriteItem, [u8; 16])| {
                let mut item = item.clone();
                prepare(&part.collection, &model, &mut item, self.actor.as_deref(), salt)
                    .map(|prepared| (item, prepared))
            };
            let writes = part.writes.iter().map(|staged| (&staged.item, staged.prepared.salt));
            let revalidated: Vec<(WriteItem, PreparedRecord)> = writes
                .map(prepare_again)
                .collect::<Result<_>>()
                .map_err(|error| schema_conflict(&part.name, error))?;
            let collection = part.collection.clone();
            let name = part.name.clone();
            part.replace_prepared(model, revalidated);
            let view = self.view(&name)?;
            if view.collection.id != collection.id {
                return Err(collection_not_found(&name));
            }
            // Lock and check the unique values of the newest writes, which may have changed.
            let count = part.writes.len();
            for index in 0..count {
                let part = inner.write_set.existing_mut(id);
                if part
                    .newest(&part.writes[index].item.key)
                    .is_none_or(|(newest, _)| newest != index)
                {
                    continue;
                }
                // `lock_unique_values` needs the write and a mutable `inner` at the same time, so the write is taken
                // out.
                let (item, prepared) = part.take(index);
                let locked = self.lock_unique_values(inner, &view, &item, &prepared);
                let part = inner.write_set.existing_mut(id);
                part.put_back(index, prepared);
                locked.map_err(|error| match error.code() {
                    Code::DuplicateKey => schema_conflict(&name, error),
                    _ => error,
                })?;
            }
        }
        Ok(())
    }
}

/// Turns `not_leader` into `conflict`: the new leader may have changed what the transaction has
/// read, so the transaction has to run again.
pub(super) fn not_leader_to_conflict(error: Error) -> Error {
    match error.code() {
        Code::NotLeader => Error::new(Code::Conflict, error.detail()),
        _ => error,
    }
}

fn schema_conflict(name: &str, error: Error) -> Error {
    let detail = format!(
        "the schema or indexes of collection {name:?} changed during the transaction, and a \
         write no longer satisfies them: {}",
        error.detail()
    );
    Error::new(Code::Conflict, detail).with_errors(error.errors().to_vec())
}
