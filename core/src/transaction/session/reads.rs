//! The reads of a transaction. Each read first locks its key, or registers its range or filter, so
//! that the result stays valid until the commit. Then it merges committed records with the
//! transaction's own writes.
//!
//! A transaction over several shards can be committed, and its client informed, before its records
//! are visible here (`shard/two_phase`). Its locks keep reads of single keys waiting. A range or
//! filter has no lock on these keys, so it waits for the transactions that were prepared when it was
//! registered.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::ledger::{Slot, StoredLeaf};
use crate::limits::TRANSACTION_READINGS_MAX;
use crate::shard::read::KeyRange;
use crate::shard::read::find::{Query, encoded};
use crate::shard::state::View;
use crate::transaction::erasure_fence;
use crate::transaction::locks::{Mode, Predicate, Scanned};
use crate::transaction::merged::{Merged, Order};
use crate::transaction::session::{Inner, Session, view_in};
use crate::transaction::staged::{Part, Staged};

impl Session {
    /// Returns the newest revision of `key`, including the transaction's own writes. If the transaction will also write
    /// the key, `mode` should be exclusive. Two transactions with shared locks would wait for each other.
    pub fn get(&self, view: &View, key: &str, mode: Mode) -> Result<Option<StoredLeaf>> {
        if self.snapshot.is_some() && mode == Mode::Exclusive {
            let detail =
                "the transaction was begun read-only, so it cannot lock a key for an update";
            return Err(Error::new(Code::ReadOnly, detail));
        }
        self.run(|inner| {
            if let Some(part) = inner.parts.get(view.collection.id) {
                erasure_fence::check(view, part, key)?;
                if let Some((_, staged)) = part.newest(key) {
                    return Ok(Some(self.own_leaf(part, staged)));
                }
            }
            if self.snapshot.is_none() && !bug!("read_without_lock") {
                self.lock(inner, view, key.as_bytes(), mode)?;
            }
            self.now(view)?.get(key.as_bytes(), None)
        })
    }

    /// Returns the newest revisions in a range of keys, sorted by key.
    pub fn scan(&self, view: &View, range: &KeyRange, limit: Option<u64>) -> Result<Merged> {
        self.run(|inner| {
            let scanned = Scanned::range(range);
            let view = self.read(inner, view, range, || scanned.clone())?;
            let (own, written) = self.own_leaves(inner, &view, |staged| {
                scanned.covers(staged.item.key.as_bytes(), &staged.item.document)
            });
            let order = Order::Key { reverse: range.reverse };
            Merged::new(view.scan(range), own, written, order, limit)
        })
    }

    /// Returns the records that match a query.
    pub fn find(&self, view: &View, query: &Query) -> Result<Merged> {
        self.run(|inner| {
            let view = self.read_matching(inner, view, query)?;
            let (own, written) = self.matching(inner, &view, query)?;
            let mut committed = query.clone();
            // Own writes may replace up to that many committed records.
            committed.limit = query.limit.map(|limit| limit.saturating_add(written.len() as u64));
            let order = Order::Sort(query.sort.clone());
            Merged::new(view.find(&committed)?, own, written, order, query.limit)
        })
    }

    /// Returns the number of matching records.
    pub fn count(&self, view: &View, query: &Query) -> Result<u64> {
        self.run(|inner| {
            let view = self.read_matching(inner, view, query)?;
            let (own, written) = self.matching(inner, &view, query)?;
            let mut count = view.count(&query.filter)? + own.len() as u64;
            for key in &written {
                let Some(leaf) = view.get(key, None)? else { continue };
                count -= u64::from(matches(query, &leaf)?);
            }
            Ok(count)
        })
    }

    /// Registers a filter that is about to be read, and returns the state to read it from.
    fn read_matching(&self, inner: &mut Inner, view: &View, query: &Query) -> Result<View> {
        let matching = || Scanned::everything().matching(query.filter.clone());
        self.read(inner, view, &KeyRange::all(), matching)
    }

    /// Registers a range or filter that is about to be read, and returns the state to read it from.
    /// `range` contains all keys that it can cover.
    fn read(
        &self,
        inner: &mut Inner,
        view: &View,
        range: &KeyRange,
        reading: impl FnOnce() -> Scanned,
    ) -> Result<View> {
        if self.snapshot.is_some() || bug!("scan_without_predicate") {
            return self.now(view);
        }
        self.note_read(inner, view);
        let collection = &view.collection;
        let reading = Arc::new(reading());
        let known = |(id, known): &(CollectionId, Arc<Scanned>)| {
            *id == collection.id && (known.is_everything() || *known == reading)
        };
        if inner.readings.iter().any(known) {
            return self.now(view);
        }
        if inner.readings.len() >= TRANSACTION_READINGS_MAX {
            let limit = "the number of ranges and filters read by a transaction";
            let found = inner.readings.len() as u64 + 1;
            let error = Error::too_large(limit, found, TRANSACTION_READINGS_MAX as u64);
            return Err(error.note("look up many values with one filter and $in, or by their keys"));
        }
        let deadline = self.wait_until();
        let note = |error: Error| {
            error.note(format!("while reading collection {:?}", view.descriptor.name))
        };
        loop {
            let gate = collection.gate.write();
            match inner.owner.add_predicate(collection.id, reading.clone()) {
                Ok(()) => {
                    let mut state = self.shard.snapshot();
                    drop(gate);
                    if !bug!("scan_past_prepared") {
                        let readers = self.shard.readers();
                        let settled =
                            readers.after_prepared(state, collection.id, range, deadline.us());
                        state = settled.map_err(note)?;
                    }
                    // Only now, because the next call does not wait again for a known range.
                    inner.readings.push((collection.id, reading));
                    return view_in(&state, view);
                }
                Err(blocked) => {
                    drop(gate);
                    inner.owner.wait_for(blocked, deadline).map_err(note)?;
                }
            }
        }
    }

    fn own_leaf(&self, part: &Part, staged: &Staged) -> StoredLeaf {
        let leaf = part.leaf(staged, self.begun_us, &Bytes::copy_from_slice(&self.id));
        StoredLeaf { actor: self.actor.as_deref().map(str::to_owned), ..leaf }
    }

    /// Returns the transaction's own newest records that `wanted` accepts, and all keys it has
    /// written.
    fn own_leaves(
        &self,
        inner: &Inner,
        view: &View,
        wanted: impl Fn(&Staged) -> bool,
    ) -> (Vec<StoredLeaf>, HashSet<Vec<u8>>) {
        let Some(part) = inner.parts.get(view.collection.id) else { return Default::default() };
        let own = part.all_newest().filter(|staged| wanted(staged));
        let own = own.map(|staged| self.own_leaf(part, staged)).collect();
        let key = |staged: &Staged| staged.item.key.as_bytes().to_vec();
        (own, part.all_newest().map(key).collect())
    }

    /// Like [`Session::own_leaves`], for the records that match a query.
    fn matching(
        &self,
        inner: &Inner,
        view: &View,
        query: &Query,
    ) -> Result<(Vec<StoredLeaf>, HashSet<Vec<u8>>)> {
        let (own, written) = self.own_leaves(inner, view, |_| true);
        let mut matching = Vec::with_capacity(own.len());
        for leaf in own {
            if matches(query, &leaf)? {
                matching.push(leaf);
            }
        }
        Ok((matching, written))
    }
}

/// Whether a record matches a query.
fn matches(query: &Query, leaf: &StoredLeaf) -> Result<bool> {
    let Slot::Live { body, .. } = &leaf.slot else { return Ok(false) };
    let document = Document::from_trusted(body.clone());
    query.filter.check(&encoded(leaf, &document)?)
}
