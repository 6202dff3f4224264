//! The writes of a transaction. Each one is checked at once, after locking its key and its values
//! in unique indexes, and is then kept in memory until the commit.
//!
//! A refused write has read the record that caused the refusal. This record stays locked for shared
//! use, so conclusions from the refusal stay true until the transaction ends.

use crate::error::{Code, Error, Result, check_limit};
use crate::host::suspension::check_wanted;
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX};
use crate::shard::state::View;
use crate::transaction::duplicates;
use crate::transaction::expect::Expect;
use crate::transaction::locks::Mode;
use crate::transaction::prepare::{Item, Prepared, prepare};
use crate::transaction::session::{Inner, Session};
use crate::transaction::staged::{Part, Staged};

/// Estimated size of a record in a log entry, without its key and document.
const RECORD_HEAD_BYTES: usize = 64;

impl Session {
    /// Inserts a record or puts its next revision. The write is checked now and takes effect with
    /// the commit.
    pub fn write(&self, view: &View, item: Item, expect: Expect) -> Result<()> {
        if self.snapshot.is_some() {
            return Err(Error::new(Code::ReadOnly, "the transaction was begun read-only"));
        }
        self.run(|inner| self.stage(inner, view, item, expect))
    }

    /// Checks a write and keeps it until the commit.
    fn stage(&self, inner: &mut Inner, view: &View, mut item: Item, expect: Expect) -> Result<()> {
        let collection = &view.collection;
        let records = inner.records + 1;
        check_limit("the number of records in a transaction", records, BATCH_RECORDS_MAX as u64)?;
        expect.check_settings(view)?;
        self.shard.env.check_healthy()?;
        let name = &view.descriptor.name;
        let part = inner.parts.enter(collection, name);
        let salt: [u8; 16] = self.shard.env.host.random.array();
        let prepared = prepare(collection, &part.model, &mut item, self.actor.as_deref(), salt)?;
        let bytes =
            inner.bytes + item.key.len() + item.document.as_bytes().len() + RECORD_HEAD_BYTES;
        check_limit("the size of a transaction in bytes", bytes, BATCH_BYTES_MAX)?;
        // Lock the key, then find its newest revision: an own write or the committed record.
        self.lock(inner, view, item.key.as_bytes(), Mode::Exclusive)?;
        let state = self.now(view)?;
        let part = inner.parts.entered(collection.id);
        let own = part.newest(&item.key).map(|(at, staged)| (at, staged.revision));
        let newest = match own {
            Some(_) => None,
            None => collection.newest(item.key.as_bytes(), state.end_seq)?,
        };
        let found = own.map_or(newest.as_ref().map_or(0, |hit| hit.rank), |(_, revision)| revision);
        if expect == Expect::New && own.is_some() {
            return Err(part.written_before(&item));
        }
        expect.check(collection, &item, found, newest.as_ref())?;
        self.take_values(inner, view, &item, &prepared)?;
        // A cancelled write must not follow a later call. Its refusal leaves the transaction open.
        check_wanted().map_err(|error| Error::new(Code::PreconditionFailed, error.detail()))?;
        let prev_own = own.map(|(at, _)| at);
        let prev_seq = newest.map(|hit| hit.seq);
        let number = inner.records;
        let part = inner.parts.entered_mut(collection.id);
        part.push(Staged { item, prepared, revision: found + 1, prev_seq, prev_own, number });
        inner.records = records;
        inner.bytes = bytes;
        Ok(())
    }

    /// Locks the record's values in unique indexes. Fails with `duplicate_key` if another record
    /// has one of them.
    pub(in crate::transaction) fn take_values(
        &self,
        inner: &mut Inner,
        view: &View,
        item: &Item,
        prepared: &Prepared,
    ) -> Result<()> {
        let collection = &view.collection;
        let part = inner.parts.entered(collection.id);
        let indexes = part.model.indexes.clone();
        for index in indexes.iter().filter(|index| index.unique) {
            let own = prepared.keys.iter().filter(|(id, _)| *id == index.id);
            for value in own.flat_map(|(_, keys)| &keys.keys) {
                let lock = crate::shard::index::lock_of(collection.id, index.id, value);
                self.lock_all(inner, vec![lock], Mode::Exclusive).map_err(|error| {
                    let index = &index.name;
                    let name = &view.descriptor.name;
                    error.note(format!(
                        "while locking a value of unique index {index:?} of collection {name:?}"
                    ))
                })?;
                self.check_value(inner, view, index, value, item)?;
            }
        }
        Ok(())
    }

    fn check_value(
        &self,
        inner: &mut Inner,
        view: &View,
        index: &crate::shard::index::Index,
        value: &[u8],
        item: &Item,
    ) -> Result<()> {
        let collection = &view.collection;
        let refused = |other: &str| Err(duplicates::not_unique(index, item, other));
        let mut locked: Option<String> = None;
        loop {
            let part = inner.parts.entered(collection.id);
            if let Some(other) = part.holder(index.id, value).filter(|other| *other != item.key) {
                return refused(other);
            }
            let now = self.now(view)?;
            let own = item.key.as_bytes();
            let revisions = now.descriptor.settings.revisions;
            let Some(seq) = index.conflict(collection, value, own, revisions, now.end_seq)? else {
                return Ok(());
            };
            let other = collection.key_at(seq)?;
            if part.holds(&other) {
                // This transaction replaces that record, which frees the value. No other
                // transaction can take it, because its lock is held here.
                return Ok(());
            }
            if locked.as_deref() == Some(&other) {
                return refused(&other);
            }
            // The result depends on that record, so it must not change until the commit. Lock its
            // key shared and look again.
            self.lock(inner, view, other.as_bytes(), Mode::Shared)?;
            locked = Some(other);
        }
    }
}

impl Part {
    fn written_before(&self, item: &Item) -> Error {
        let first = self.newest(&item.key).map(|(_, staged)| &staged.item.document);
        duplicates::existing_key(
            item,
            "is written in this transaction already,",
            first == Some(&item.document),
        )
    }
}
