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
use crate::host::bugs::seeded_bug;
use crate::host::suspension;
use crate::host::sync::RwLockReadGuard;
use crate::ledger::LedgerBodySlot;
use crate::proof::answer::followed::JOURNAL_POSITION_KEY;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::throttle::throttle;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{BatchBuilder, Proposal};
use crate::shard::open_collection::OpenCollection;
use crate::shard::open_transactions::SessionOutcome;
use crate::shard::state::collection_not_found_error;
use crate::transaction::precondition::no_revisions_error;
use crate::transaction::session::{SessionInner, TransactionSession, TransactionState};
use crate::transaction::write_preparation::{
    PreparedRecord, SchemaSnapshot, WriteItem, prepare_record,
};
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
    /// Takes the writes of a transaction that was committed with `outcome`.
    pub(super) fn new(inner: &mut SessionInner, outcome: CommitOutcome) -> Self {
        let write_set = std::mem::take(&mut inner.write_set);
        CommittedTransaction {
            time_us: Some(outcome.time_us),
            write_set,
            first_seqs: outcome.first_seqs,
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
        records.sort_unstable_by_key(|(ordinal, _)| *ordinal);
        records.into_iter().map(|(_, record)| record).collect()
    }
}

/// Result of an attempt to acquire the gates.
enum GateResult<'a> {
    /// All gates are held, and no check has failed.
    Acquired(Vec<RwLockReadGuard<'a, ()>>),
    /// The schema or the indexes of a collection have changed since the writes were prepared.
    SchemaChanged,
}

impl TransactionSession {
    /// Commits all writes atomically, with the durability that the database is configured for.
    /// Errors:
    /// - `conflict` or `deadlock`: run the whole transaction again.
    /// - `lock_timeout` and `transaction_expired`.
    /// - Errors of the log.
    ///
    /// The transaction has ended in every case.
    pub fn commit(&self, idempotency_key: Option<IdempotencyKey>) -> Result<CommittedTransaction> {
        let mut inner = self.begin_call()?;
        self.check_active(&mut inner)?;
        match self
            .resume_suspended_call(&mut inner)
            .and_then(|()| self.try_commit(&mut inner, idempotency_key))
        {
            Ok(commit) => {
                self.end(&mut inner, SessionOutcome::Committed);
                Ok(commit)
            }
            Err(error) => {
                let error = self.handle_error(&mut inner, error);
                if inner.state == TransactionState::Active && !suspension::is_suspended() {
                    self.end(&mut inner, SessionOutcome::Failed);
                    if !error.outcome_unknown() {
                        return Err(error.note("the transaction was rolled back"));
                    }
                }
                Err(error)
            }
        }
    }

    fn try_commit(
        &self,
        inner: &mut SessionInner,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<CommittedTransaction> {
        inner.write_set.remove_empty_collections();
        if inner.write_set.is_empty() {
            // A transaction without writes never reaches the committer, so its permit is checked here.
            self.check_write_permit_unchanged()?;
            self.check_not_moved(inner, &self.shard.current_state())?;
            return Ok(CommittedTransaction::default());
        }
        let collections = inner.write_set.collections();
        let gates = self.acquire_gates(inner, &collections).map_err(not_leader_to_conflict)?;
        suspension::check_not_cancelled()?;
        let proposal = self.encode_proposal(inner).with_idempotency_key(idempotency_key);
        let outcome =
            self.shard.commit(CommitWork::Write(proposal)).map_err(not_leader_to_conflict)?;
        drop(gates);
        suspension::note_committed_write();
        assert_eq!(
            outcome.first_seqs.len(),
            collections.len(),
            "invariant 5: one log entry has the records of all collections of a transaction"
        );
        Ok(CommittedTransaction::new(inner, outcome))
    }

    /// Acquires the gates of `collections`. Returns when the writes fit the current schemas, and no predicate lock
    /// blocks them.
    pub(super) fn acquire_gates<'c>(
        &self,
        inner: &mut SessionInner,
        collections: &'c [Arc<OpenCollection>],
    ) -> Result<Vec<RwLockReadGuard<'c, ()>>> {
        let document_bytes = || {
            let writes = inner.write_set.iter().flat_map(|part| &part.writes);
            writes.map(|staged| staged.item.document.as_bytes().len() as u64).sum()
        };
        throttle(&self.shard, collections.iter().map(|collection| &**collection), document_bytes)?;
        loop {
            match self.try_acquire_gates(inner, collections)? {
                GateResult::Acquired(gates) => return Ok(gates),
                // Revalidation cannot be repeated after a suspension, so its waits block the thread.
                GateResult::SchemaChanged => suspension::run_blocking(|| self.revalidate(inner))?,
            }
        }
    }

    /// Whether the writes were prepared for the current schemas and indexes. Fails if a collection does not accept
    /// them any more. The caller holds the gates.
    pub(super) fn has_current_schemas(&self, inner: &SessionInner) -> Result<bool> {
        let state = self.shard.snapshot();
        self.check_not_moved(inner, &state)?;
        for part in inner.write_set.iter() {
            let view = state.live_view_of(&part.collection, &part.name)?;
            // A followed collection accepts only transactions that also revise its follower's position.
            view.descriptor.check_follower_write(|journal| {
                let revises_position = |it: &CollectionWrites| {
                    it.name == journal && it.newest_write(JOURNAL_POSITION_KEY).is_some()
                };
                inner.write_set.iter().any(revises_position)
                    || inner.revised_journals.iter().any(|it| it == journal)
            })?;
            if !view.descriptor.settings.revisions && part.has_later_revisions() {
                return Err(no_revisions_error(&part.name));
            }
            if !part.schema_snapshot.is_current(&part.collection) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn encode_proposal(&self, inner: &mut SessionInner) -> Proposal {
        let permit = match seeded_bug!("permit_after_read") {
            true => self.shard.write_permit().unwrap_or(self.permit),
            false => self.permit,
        };
        let mut batch = BatchBuilder::new(permit, Some(self.id)).with_actor(self.actor.clone());
        inner.write_set.iter_mut().for_each(|part| part.encode(&(0..u64::MAX), &mut batch));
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
        let mut replaced_documents = BTreeMap::new();
        loop {
            let gates: Vec<_> =
                collections.iter().map(|collection| collection.collection_lock.read()).collect();
            if !self.has_current_schemas(inner)? {
                return Ok(GateResult::SchemaChanged);
            }
            let parts_to_check = inner
                .write_set
                .iter()
                .filter(|part| inner.owner.may_conflict_with_predicates(part.collection.id));
            let parts_to_check: Vec<&CollectionWrites> = parts_to_check.collect();
            if let Some(part) = parts_to_check
                .iter()
                .find(|part| !replaced_documents.contains_key(&part.collection.id))
            {
                // The replaced documents can be in the archive, so they are read without the gates. The locks of their
                // keys keep them the newest revisions.
                drop(gates);
                replaced_documents.insert(part.collection.id, self.read_replaced_documents(part)?);
                continue;
            }
            let conflict = parts_to_check.iter().find_map(|part| {
                let writes = part.changed_documents(&replaced_documents[&part.collection.id]);
                let check_result = inner
                    .owner
                    .check_writes_against_predicates(part.collection.id, writes.iter().copied());
                check_result.err().map(|conflict| (&part.name, conflict))
            });
            let Some((name, conflict)) = conflict else { return Ok(GateResult::Acquired(gates)) };
            drop(gates);
            inner
                .owner
                .wait_for(conflict, deadline)
                .map_err(|error| error.note(format!("while writing to collection {name:?}")))?;
        }
    }

    /// Reads the committed documents that the writes replace, with their keys.
    pub(super) fn read_replaced_documents<'p>(
        &self,
        part: &'p CollectionWrites,
    ) -> Result<Vec<(&'p [u8], Document)>> {
        let mut replaced_documents = Vec::new();
        let state = self.shard.snapshot();
        let view = state.live_view(part.collection.id);
        for staged in &part.writes {
            let Some(seq) = staged.prev_seq else { continue };
            let mut leaf = part.collection.read(seq)?;
            view.map_or(Ok(()), |view| view.fill_defaults(&mut leaf))?;
            if let LedgerBodySlot::Live { body, .. } = leaf.body_slot {
                replaced_documents.push((staged.item.key.as_bytes(), Document::from_trusted(body)));
            }
        }
        Ok(replaced_documents)
    }

    /// Checks the writes again after the schema or the indexes of a collection were changed. A
    /// write that fails now is reported as a conflict with that change.
    fn revalidate(&self, inner: &mut SessionInner) -> Result<()> {
        let ids: Vec<_> = inner.write_set.iter().map(|part| part.collection.id).collect();
        for id in ids {
            let part = inner.write_set.existing_writes_mut(id);
            if part.schema_snapshot.is_current(&part.collection) {
                continue;
            }
            // Prepare all writes for the current schema and indexes.
            let schema_snapshot = SchemaSnapshot::load(&part.collection);
            let prepare_again = |(item, salt): (&WriteItem, [u8; 16])| {
                let mut item = item.clone();
                prepare_record(
                    &part.collection,
                    &schema_snapshot,
                    &mut item,
                    self.actor.as_deref(),
                    salt,
                )
                .map(|prepared| (item, prepared))
            };
            let writes = part.writes.iter().map(|staged| (&staged.item, staged.prepared.salt));
            let revalidated: Vec<(WriteItem, PreparedRecord)> = writes
                .map(prepare_again)
                .collect::<Result<_>>()
                .map_err(|error| schema_conflict_error(&part.name, error))?;
            let collection = part.collection.clone();
            let name = part.name.clone();
            part.replace_prepared(schema_snapshot, revalidated);
            let view = self.view(&name)?;
            if view.collection.id != collection.id {
                return Err(collection_not_found_error(&name));
            }
            // Lock and check the unique values of the newest writes, which may have changed.
            let write_count = part.writes.len();
            for index in 0..write_count {
                let part = inner.write_set.existing_writes_mut(id);
                if part
                    .newest_write(&part.writes[index].item.key)
                    .is_none_or(|(newest, _)| newest != index)
                {
                    continue;
                }
                // `lock_unique_values` needs the write and a mutable `inner` at the same time, so the write is taken
                // out.
                let (item, prepared) = part.take_prepared(index);
                let lock_result = self.lock_unique_values(inner, &view, &item, &prepared);
                let part = inner.write_set.existing_writes_mut(id);
                part.restore_prepared(index, prepared);
                lock_result.map_err(|error| match error.code() {
                    Code::DuplicateKey => schema_conflict_error(&name, error),
                    _ => error,
                })?;
            }
        }
        Ok(())
    }
}

/// Turns `not_leader` into `conflict`: the new leader may have changed what the transaction has read, so
/// the transaction has to run again.
pub(super) fn not_leader_to_conflict(error: Error) -> Error {
    match error.code() {
        Code::NotLeader => Error::new(Code::Conflict, error.detail()),
        _ => error,
    }
}

fn schema_conflict_error(name: &str, error: Error) -> Error {
    let detail = format!(
        "the schema or indexes of collection {name:?} changed during the transaction, and a \
         write no longer satisfies them: {}",
        error.detail()
    );
    Error::new(Code::Conflict, detail).with_errors(error.errors().to_vec())
}
