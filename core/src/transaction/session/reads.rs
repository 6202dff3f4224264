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
use crate::followed::erasure_fence::{FirstWrite, check_erasure_fence};
use crate::host::bugs::seeded_bug;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::limits::TRANSACTION_PREDICATES_MAX;
use crate::shard::read::KeyRange;
use crate::shard::read::find::{ShardQuery, to_encoded_record};
use crate::shard::state::CollectionView;
use crate::transaction::locks::{LockMode, Predicate, ScanPredicate};
use crate::transaction::merged_reads::{MergeOrder, MergedRecords};
use crate::transaction::session::{SessionInner, TransactionSession, view_in_state};
use crate::transaction::write_set::{CollectionWrites, StagedWrite};

impl TransactionSession {
    /// Returns the newest revision of `key`, including the transaction's own writes. If the transaction will also
    /// write the key, `mode` should be exclusive. Two transactions with shared locks would wait for each other.
    pub fn get(
        &self,
        view: &CollectionView,
        key: &str,
        mode: LockMode,
    ) -> Result<Option<StoredLeaf>> {
        // Only a read-only transaction has a snapshot.
        if self.snapshot.is_some() && mode == LockMode::Exclusive {
            let detail =
                "the transaction was begun read-only, so it cannot lock a key for an update";
            return Err(Error::new(Code::ReadOnly, detail));
        }
        self.run_call(|inner| {
            if let Some(collection_writes) = inner.write_set.get(view.collection.id) {
                let first_writes =
                    collection_writes.writes.iter().filter(|it| it.prev_write_index.is_none()).map(
                        |it| FirstWrite { prev_seq: it.prev_seq, document: &it.item.document },
                    );
                check_erasure_fence(view, first_writes, key)?;
                if let Some((_, staged)) = collection_writes.newest_write(key) {
                    return Ok(Some(self.uncommitted_leaf(collection_writes, staged)));
                }
            }
            if self.snapshot.is_none() && !seeded_bug!("read_without_lock") {
                self.lock(inner, view, key.as_bytes(), mode)?;
            }
            self.shard.without_expired(self.current_view(view)?)?.get_with_defaults(key.as_bytes())
        })
    }

    /// Returns the newest revisions in a range of keys, sorted by key.
    pub fn scan(
        &self,
        view: &CollectionView,
        range: &KeyRange,
        limit: Option<u64>,
    ) -> Result<MergedRecords> {
        self.run_call(|inner| {
            let predicate = ScanPredicate::from_range(range);
            let view = self.lock_range(inner, view, range, || predicate.clone())?;
            let (uncommitted, written_keys) = self.uncommitted_leaves(inner, &view, |staged| {
                predicate.covers(staged.item.key.as_bytes(), &staged.item.document)
            });
            let order = MergeOrder::Key { is_reverse: range.reverse };
            MergedRecords::new(view.scan(range), uncommitted, written_keys, order, limit)
        })
    }

    /// Returns the records that match a query.
    pub fn find(&self, view: &CollectionView, query: &ShardQuery) -> Result<MergedRecords> {
        self.run_call(|inner| {
            let view = self.lock_filter(inner, view, query)?;
            let (uncommitted, written_keys) = self.uncommitted_matches(inner, &view, query)?;
            let mut committed_query = query.clone();
            // Own writes may replace up to that many committed records.
            committed_query.limit =
                query.limit.map(|limit| limit.saturating_add(written_keys.len() as u64));
            let order = MergeOrder::Sort(query.sort.clone());
            MergedRecords::new(
                view.find(&committed_query)?,
                uncommitted,
                written_keys,
                order,
                query.limit,
            )
        })
    }

    /// Returns the number of matching records.
    pub fn count(&self, view: &CollectionView, query: &ShardQuery) -> Result<u64> {
        self.run_call(|inner| {
            let view = self.lock_filter(inner, view, query)?;
            let (uncommitted, written_keys) = self.uncommitted_matches(inner, &view, query)?;
            let mut count = view.count(&query.filter)? + uncommitted.len() as u64;
            for key in &written_keys {
                let Some(leaf) = view.get_with_defaults(key)? else { continue };
                count -= u64::from(matches_query(query, &leaf)?);
            }
            Ok(count)
        })
    }

    /// Registers a filter that is about to be read, and returns the state to read it from.
    fn lock_filter(
        &self,
        inner: &mut SessionInner,
        view: &CollectionView,
        query: &ShardQuery,
    ) -> Result<CollectionView> {
        let build_predicate =
            || ScanPredicate::whole_collection().with_filter(query.filter.clone());
        self.lock_range(inner, view, &KeyRange::all(), build_predicate)
    }

    /// Registers a range or filter that is about to be read, and returns the state to read it from.
    /// `range` contains all keys that it can cover.
    fn lock_range(
        &self,
        inner: &mut SessionInner,
        view: &CollectionView,
        range: &KeyRange,
        predicate: impl FnOnce() -> ScanPredicate,
    ) -> Result<CollectionView> {
        if self.snapshot.is_some() || seeded_bug!("scan_without_predicate") {
            return self.shard.without_expired(self.current_view(view)?);
        }
        self.track_movable_collection_read(inner, view);
        let collection = &view.collection;
        let predicate = Arc::new(predicate());
        let is_registered = |(id, registered_predicate): &(CollectionId, Arc<ScanPredicate>)| {
            *id == collection.id
                && (registered_predicate.is_whole_collection()
                    || *registered_predicate == predicate)
        };
        if inner.predicates.iter().any(is_registered) {
            return self.shard.without_expired(self.current_view(view)?);
        }
        if inner.predicates.len() >= TRANSACTION_PREDICATES_MAX {
            let limit_name = "the number of ranges and filters read by a transaction";
            let count = inner.predicates.len() as u64 + 1;
            let error = Error::too_large(limit_name, count, TRANSACTION_PREDICATES_MAX as u64);
            return Err(error.note("look up many values with one filter and $in, or by their keys"));
        }
        let deadline = self.lock_deadline();
        let with_context = |error: Error| {
            error.note(format!("while reading collection {:?}", view.descriptor.name))
        };
        loop {
            let collection_guard = collection.collection_lock.write();
            match inner.owner.add_predicate(collection.id, predicate.clone()) {
                Ok(()) => {
                    let mut state = self.shard.snapshot();
                    drop(collection_guard);
                    if !seeded_bug!("scan_past_prepared") {
                        let prepared_barrier = self.shard.prepared_txn_barrier();
                        let resolved = prepared_barrier.wait_for_range(
                            state,
                            collection.id,
                            range,
                            deadline.as_us(),
                        );
                        state = resolved.map_err(with_context)?;
                    }
                    // Only now, because the next call does not wait again for a known range.
                    inner.predicates.push((collection.id, predicate));
                    return self.shard.without_expired(view_in_state(&state, view)?);
                }
                Err(conflict) => {
                    drop(collection_guard);
                    inner.owner.wait_for(conflict, deadline).map_err(with_context)?;
                }
            }
        }
    }

    fn uncommitted_leaf(
        &self,
        collection_writes: &CollectionWrites,
        staged: &StagedWrite,
    ) -> StoredLeaf {
        let leaf = collection_writes.to_provisional_leaf(
            staged,
            self.start_time_us,
            &Bytes::copy_from_slice(&self.id),
        );
        StoredLeaf { actor: self.actor.as_deref().map(str::to_owned), ..leaf }
    }

    /// Returns the transaction's own newest records that `filter` accepts, and all keys it has written.
    fn uncommitted_leaves(
        &self,
        inner: &SessionInner,
        view: &CollectionView,
        filter: impl Fn(&StagedWrite) -> bool,
    ) -> (Vec<StoredLeaf>, HashSet<Vec<u8>>) {
        let Some(collection_writes) = inner.write_set.get(view.collection.id) else {
            return Default::default();
        };
        let uncommitted = collection_writes.newest_writes().filter(|staged| filter(staged));
        let uncommitted =
            uncommitted.map(|staged| self.uncommitted_leaf(collection_writes, staged)).collect();
        let key_bytes = |staged: &StagedWrite| staged.item.key.as_bytes().to_vec();
        (uncommitted, collection_writes.newest_writes().map(key_bytes).collect())
    }

    /// Like [`TransactionSession::uncommitted_leaves`], for the records that match a query.
    fn uncommitted_matches(
        &self,
        inner: &SessionInner,
        view: &CollectionView,
        query: &ShardQuery,
    ) -> Result<(Vec<StoredLeaf>, HashSet<Vec<u8>>)> {
        let (uncommitted, written_keys) = self.uncommitted_leaves(inner, view, |_| true);
        let mut matching = Vec::with_capacity(uncommitted.len());
        for leaf in uncommitted {
            if matches_query(query, &leaf)? {
                matching.push(leaf);
            }
        }
        Ok((matching, written_keys))
    }
}

/// Whether a record matches a query.
fn matches_query(query: &ShardQuery, leaf: &StoredLeaf) -> Result<bool> {
    let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else { return Ok(false) };
    let document = Document::from_trusted(body.clone());
    query.filter.accepts_record(&to_encoded_record(leaf, &document)?)
}
