//! The writes of a transaction. Each one is checked at once, after locking its key and its values
//! in unique indexes, and is then kept in memory until the commit.
//!
//! A refused write has read the record that caused the refusal. This record stays locked for shared
//! use, so conclusions from the refusal stay true until the transaction ends.

use sha2::{Digest, Sha256};

use crate::error::{Code, Error, Result, check_limit};
use crate::host::non_blocking;
use crate::host::suspension::check_not_cancelled;
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX};
use crate::named_writes::written::{StagedPart, WrittenPart};
use crate::shard::state::CollectionView;
use crate::transaction::duplicates;
use crate::transaction::locks::LockMode;
use crate::transaction::precondition::KeyPrecondition;
use crate::transaction::session::{SessionInner, TransactionSession};
use crate::transaction::write_preparation::{PreparedRecord, WriteItem, prepare_record};
use crate::transaction::write_set::{CollectionWrites, StagedWrite};

/// Estimated size of a record in a log entry, without its key and document.
const RECORD_OVERHEAD_BYTES: usize = 64;

impl TransactionSession {
    /// Inserts a record or puts its next revision. The write is checked now and takes effect with
    /// the commit.
    pub fn write(
        &self,
        view: &CollectionView,
        item: WriteItem,
        precondition: KeyPrecondition,
    ) -> Result<()> {
        if self.snapshot.is_some() {
            return Err(Error::new(Code::ReadOnly, "the transaction was begun read-only"));
        }
        self.run_call(|inner| self.stage_write(inner, view, item, precondition))
    }

    /// Describes the writes so far, or those of the last guest, for the record of a name.
    pub(crate) fn staged_parts(&self) -> Result<Vec<StagedPart>> {
        self.run_call(|inner| {
            let ordinals = inner.current_ordinals();
            let state = self.shard.snapshot();
            let describe = |writes: &CollectionWrites| {
                let id = writes.collection.id;
                let staged_writes = &writes.writes[writes.positions_of(&ordinals)];
                let mut salts = Sha256::new();
                staged_writes.iter().for_each(|staged| salts.update(staged.prepared.salt));
                let part = WrittenPart {
                    collection: writes.name.clone(),
                    id: WrittenPart::short_id(id),
                    // The commit refuses a collection that is gone.
                    from: state.live_view(id).map_or(0, |view| view.end_seq),
                    count: staged_writes.len() as u64,
                };
                StagedPart { part, salts_hash: salts.finalize().into() }
            };
            Ok(inner.write_set.iter().map(describe).filter(|it| it.part.count > 0).collect())
        })
    }

    /// Checks a write and keeps it until the commit.
    fn stage_write(
        &self,
        inner: &mut SessionInner,
        view: &CollectionView,
        mut item: WriteItem,
        precondition: KeyPrecondition,
    ) -> Result<()> {
        let collection = &view.collection;
        let record_count = inner.record_count + 1;
        check_limit(
            "the number of records in a transaction",
            record_count,
            BATCH_RECORDS_MAX as u64,
        )?;
        precondition.check_settings(view)?;
        self.shard.env.check_healthy()?;
        let name = &view.descriptor.name;
        let collection_writes = inner.write_set.get_or_insert(collection, name);
        let salt: [u8; 16] = self.shard.env.host.random.random_bytes();
        let prepared = prepare_record(
            collection,
            &collection_writes.schema_snapshot,
            &mut item,
            self.actor.as_deref(),
            salt,
        )?;
        let size_bytes = inner.size_bytes
            + item.key.len()
            + item.document.as_bytes().len()
            + RECORD_OVERHEAD_BYTES;
        check_limit("the size of a transaction in bytes", size_bytes, BATCH_BYTES_MAX)?;
        inner.charge_memory(size_bytes, inner.owner.held_lock_count())?;
        // Lock the key, then find its newest revision: an own write or the committed record.
        self.lock(inner, view, item.key.as_bytes(), LockMode::Exclusive)?;
        let current_view = self.current_view(view)?;
        let collection_writes = inner.write_set.expect_collection(collection.id);
        let own_index_and_revision = collection_writes
            .newest_write(&item.key)
            .map(|(index, staged)| (index, staged.revision));
        let newest_committed = match own_index_and_revision {
            Some(_) => None,
            None => collection.newest_revision(item.key.as_bytes(), current_view.end_seq)?,
        };
        let current_revision = own_index_and_revision
            .map_or(newest_committed.as_ref().map_or(0, |hit| hit.revision()), |(_, revision)| {
                revision
            });
        if precondition == KeyPrecondition::MustNotExist && own_index_and_revision.is_some() {
            return Err(collection_writes.already_written_error(&item));
        }
        precondition.check(collection, &item, current_revision, newest_committed.as_ref())?;
        self.lock_unique_values(inner, view, &item, &prepared)?;
        // A cancelled write must not follow a later call. Its refusal leaves the transaction open.
        check_not_cancelled()
            .map_err(|error| Error::new(Code::PreconditionFailed, error.detail()))?;
        // An attempt that has failed runs again, also if its error was handled.
        if non_blocking::needs_blocking_retry() {
            non_blocking::check_may_block()?;
        }
        let prev_write = own_index_and_revision.map(|(index, _)| index);
        let prev_seq = newest_committed.map(|hit| hit.seq);
        let ordinal = inner.record_count;
        let collection_writes = inner.write_set.existing_writes_mut(collection.id);
        collection_writes.push(StagedWrite {
            item,
            prepared,
            revision: current_revision + 1,
            prev_seq,
            prev_write_index: prev_write,
            ordinal,
        });
        inner.record_count = record_count;
        inner.size_bytes = size_bytes;
        Ok(())
    }

    /// Locks the record's values in unique indexes. Fails with `duplicate_key` if another record
    /// has one of them.
    pub(in crate::transaction) fn lock_unique_values(
        &self,
        inner: &mut SessionInner,
        view: &CollectionView,
        item: &WriteItem,
        prepared: &PreparedRecord,
    ) -> Result<()> {
        let collection = &view.collection;
        let collection_writes = inner.write_set.expect_collection(collection.id);
        let indexes = collection_writes.schema_snapshot.indexes.clone();
        for index in indexes.iter().filter(|index| index.is_unique) {
            let index_keys = prepared.keys_by_index.iter().filter(|(id, _)| *id == index.id);
            for value in index_keys.flat_map(|(_, keys)| &keys.keys) {
                let lock =
                    crate::shard::secondary_index::unique_lock_id(collection.id, index.id, value);
                self.lock_all(inner, vec![lock], LockMode::Exclusive).map_err(|error| {
                    let index = &index.name;
                    let name = &view.descriptor.name;
                    error.note(format!(
                        "while locking a value of unique index {index:?} of collection {name:?}"
                    ))
                })?;
                self.check_unique_value(inner, view, index, value, item)?;
            }
        }
        Ok(())
    }

    fn check_unique_value(
        &self,
        inner: &mut SessionInner,
        view: &CollectionView,
        index: &crate::shard::secondary_index::SecondaryIndex,
        value: &[u8],
        item: &WriteItem,
    ) -> Result<()> {
        let collection = &view.collection;
        let violation_error =
            |other_key: &str| Err(duplicates::unique_violation_error(index, item, other_key));
        let mut locked_key: Option<String> = None;
        loop {
            let collection_writes = inner.write_set.expect_collection(collection.id);
            if let Some(other_key) = collection_writes
                .key_with_unique_value(index.id, value)
                .filter(|other_key| *other_key != item.key)
            {
                return violation_error(other_key);
            }
            let current_view = self.current_view(view)?;
            let record_key = item.key.as_bytes();
            let has_revisions = current_view.descriptor.settings.revisions;
            let Some(seq) = index.find_duplicate(
                collection,
                value,
                record_key,
                has_revisions,
                current_view.end_seq,
            )?
            else {
                return Ok(());
            };
            let other_key = collection.key_at(seq)?;
            if collection_writes.has_key(&other_key) {
                // This transaction replaces that record, which frees the value. No other
                // transaction can take it, because its lock is held here.
                return Ok(());
            }
            if locked_key.as_deref() == Some(&other_key) {
                return violation_error(&other_key);
            }
            // The result depends on that record, so it must not change until the commit. Lock its
            // key shared and look again.
            self.lock(inner, view, other_key.as_bytes(), LockMode::Shared)?;
            locked_key = Some(other_key);
        }
    }
}

impl CollectionWrites {
    fn already_written_error(&self, item: &WriteItem) -> Error {
        let earlier_document =
            self.newest_write(&item.key).map(|(_, staged)| &staged.item.document);
        duplicates::key_exists_error(
            item,
            "is written in this transaction already,",
            earlier_document == Some(&item.document),
        )
    }
}
