//! Reads the records of one collection, which is looked up by name for each call.

mod writes;

use std::sync::Arc;

use crate::api::engine::{RecordVisitor, Records};
use crate::api::info::BlockInfo;
use crate::api::position::{LogBound, LogPosition, LogSpan};
use crate::api::record::{Record, RecordRef};
use crate::collection::added_defaults::filled_document;
use crate::database::Database;
use crate::embedded::log_positions::{seq_after, validated_first_seq_after};
use crate::embedded::replica_lag::AppliedHorizon;
use crate::embedded::soft_delete::SoftDeleteFilter;
use crate::error::{Code, Error, Result};
use crate::host::{non_blocking, supervision, suspension};
use crate::ledger::StoredLeaf;
use crate::shard::entry::Actor;
use crate::shard::metrics::CountedOp;
use crate::shard::read::{KeyRange, ViewLeaves};
use crate::shard::state::CollectionView;
use crate::shard::two_phase::ReadScope;

/// The name of a collection, with the database and the user of the call.
#[derive(Clone, Copy)]
pub struct CollectionRef<'a> {
    /// The database that is searched for the collection.
    pub database: &'a Arc<Database>,
    /// The name. The collection may not exist.
    pub name: &'a str,
    /// The user recorded as the writer of records.
    pub actor: &'a Actor,
}

impl CollectionRef<'_> {
    /// Returns the newest state of the collection.
    pub fn view(&self) -> Result<CollectionView> {
        self.database.check_open()?;
        self.database.shard.current_state().by_name(self.name).cloned()
    }

    /// Returns the view for reading the keys in `scope`. If a transaction over several shards has prepared writes to
    /// them, waits until it is resolved.
    pub fn resolved_view(&self, scope: ReadScope<'_>) -> Result<CollectionView> {
        self.database.check_open()?;
        let shard = &self.database.shard;
        shard.without_expired(
            shard.prepared_txn_barrier().view_after_prepared_resolved(self.name, scope)?,
        )
    }

    /// [`CollectionRef::resolved_view`] for a read that ends at `until`. The records of a prepared transaction get
    /// later times and positions than all applied entries. So a read that ends within these entries does not wait.
    fn resolved_view_until(&self, scope: ReadScope<'_>, until: LogBound) -> Result<CollectionView> {
        if until == LogBound::Open {
            return self.resolved_view(scope);
        }
        self.database.check_open()?;
        let state = self.database.shard.snapshot();
        let view = state.by_name(self.name)?;
        let is_applied = match until {
            LogBound::Open => false,
            LogBound::Place(LogPosition::Time(time)) => time.micros() <= state.last_time_us,
            LogBound::Place(LogPosition::Seq(seq)) | LogBound::Record { seq, .. } => {
                seq < view.end_seq
            }
            LogBound::Event(position) => position.seq < view.end_seq,
        };
        if is_applied {
            self.database.shard.without_expired(view.clone())
        } else {
            self.resolved_view(scope)
        }
    }

    /// Returns the view for reading `scope` in the newest state or at an earlier moment: after the commit of the
    /// record `as_of`, or after all records committed up to its time. Errors: `precondition_failed` if the log has no
    /// such record, and `unavailable` if this node may lack records of that moment.
    pub fn resolved_view_as_of(
        &self,
        scope: ReadScope<'_>,
        as_of: LogBound,
    ) -> Result<CollectionView> {
        // The horizon detects that this node may lack records of that moment.
        let horizon = AppliedHorizon::capture(&self.database.shard, as_of);
        let newest_view = self.resolved_view_until(scope, as_of)?;
        if as_of == LogBound::Open {
            return Ok(newest_view);
        }
        if let LogBound::Place(LogPosition::Time(time)) = as_of
            && newest_view.descriptor.settings.is_followed()
        {
            let end_seq = newest_view.end_seq_at_source_time(time)?;
            horizon.map_or(Ok(()), |horizon| horizon.check(&newest_view, as_of, end_seq))?;
            return Ok(newest_view.truncated_to(end_seq));
        }
        let name = &self.name;
        let end_seq =
            validated_first_seq_after(self.database, &newest_view, as_of, newest_view.end_seq);
        let end_seq = end_seq.map_err(|error| match error.code() {
            Code::PreconditionFailed => Error::new(
                Code::PreconditionFailed,
                format!("the log of collection {name:?} has no record {as_of}"),
            ),
            _ => error,
        })?;
        let end_seq = newest_view.end_of_commit(end_seq)?;
        horizon.map_or(Ok(()), |horizon| horizon.check(&newest_view, as_of, end_seq))?;
        Ok(newest_view.truncated_to(end_seq))
    }

    /// Runs `body` and counts it in the collection's statistics.
    pub fn with_stats<T>(
        &self,
        view: &CollectionView,
        operation: CountedOp,
        body: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        if suspension::is_resumed() {
            return body();
        }
        let clock = &*self.database.shard.env.host.clock;
        let started_us = view.collection.operation_counters.begin(operation, clock);
        let result = body();
        match non_blocking::needs_blocking_retry() {
            true => view.collection.operation_counters.undo_begin(operation),
            false => view.collection.operation_counters.end(operation, started_us, clock),
        }
        result
    }

    /// Returns revision `revision` of a key, or the newest one.
    pub fn get(&self, key: &str, revision: Option<u64>) -> Result<Option<Record>> {
        self.database.check_open()?;
        let scope = ReadScope::Key(key.as_bytes());
        let stored_leaf =
            self.database.shard.prepared_txn_barrier().read_resolved(self.name, scope, |view| {
                self.with_stats(view, CountedOp::Get, || {
                    match (view.descriptor.settings.retain_max_days, view.added_defaults()) {
                        (0, []) => view.get_stored(key.as_bytes(), revision),
                        _ => self.get_current(view, key, revision),
                    }
                })
            })?;
        stored_leaf.map_or(Ok(None), |leaf| Record::from_lookup(self.name, key, leaf))
    }

    /// This is not inlined, so that the copy of the view costs nothing in collections without a maximum age or
    /// added defaults.
    #[inline(never)]
    fn get_current(
        &self,
        view: &CollectionView,
        key: &str,
        revision: Option<u64>,
    ) -> Result<Option<StoredLeaf>> {
        get_revision(&self.database.shard.without_expired(view.clone())?, key, revision)
    }

    /// [`CollectionRef::get`] in the newest state or in an earlier one. Also returns the view that was read.
    pub fn get_with_view(
        &self,
        key: &str,
        revision: Option<u64>,
        as_of: LogBound,
    ) -> Result<(CollectionView, Option<Record>)> {
        let view = self.resolved_view_as_of(ReadScope::Key(key.as_bytes()), as_of)?;
        let stored_leaf =
            self.with_stats(&view, CountedOp::Get, || get_revision(&view, key, revision))?;
        let record = match stored_leaf {
            Some(leaf) => Record::from_leaf(self.name, leaf)?,
            None => None,
        };
        Ok((view, record))
    }

    /// Returns the newest revisions of several keys from one snapshot. Erased records are missing.
    pub fn get_many(&self, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        let view = self.resolved_view(ReadScope::Keys(keys))?;
        let get_one = |key: &&str| match view.get_with_defaults(key.as_bytes())? {
            Some(leaf) if leaf.is_erased() => Ok(None),
            Some(leaf) => {
                non_blocking::charge_examined_bytes(leaf.body_len as usize)?;
                Record::from_leaf(self.name, leaf)
            }
            None => Ok(None),
        };
        let get_next = |key| supervision::check_cancelled().and_then(|()| get_one(key));
        self.with_stats(&view, CountedOp::Get, || keys.iter().map(get_next).collect())
    }

    /// Returns all revisions of a key that are not erased.
    pub fn history(&self, key: &str) -> Result<Vec<Record>> {
        let view = self.resolved_view(ReadScope::Key(key.as_bytes()))?;
        let leaves = view.history(key.as_bytes())?;
        let leaves = leaves.into_iter().filter(|leaf| !leaf.is_erased());
        let records = leaves.map(|leaf| Record::from_leaf(self.name, leaf));
        records.filter_map(Result::transpose).collect()
    }

    /// Returns the records in a range of keys.
    pub fn scan(&self, range: &KeyRange, limit: Option<u64>, as_of: LogBound) -> Result<Records> {
        self.scan_in(&self.resolved_view_as_of(ReadScope::Range(range), as_of)?, range, limit)
    }

    /// Returns the records of `view` in a range of keys.
    pub fn scan_in(
        &self,
        view: &CollectionView,
        range: &KeyRange,
        limit: Option<u64>,
    ) -> Result<Records> {
        view.collection.operation_counters.count_untimed(CountedOp::Scan);
        let name = self.name.to_owned();
        let soft_deletes = SoftDeleteFilter::for_view(view)?;
        let mut leaves = view.scan(range).with_size_hint(limit);
        let records = std::iter::from_fn(move || {
            leaves.next_mapped(|leaf| Record::from_borrowed(&name, leaf))
        });
        if view.added_defaults().is_empty() {
            return Ok(soft_deletes.skip_deleted(records, limit));
        }
        Ok(soft_deletes.skip_deleted(with_defaults(view.clone(), records), limit))
    }

    /// Calls `visit` for the records in a range of keys.
    pub fn scan_each(
        &self,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
        visit: RecordVisitor<'_>,
    ) -> Result<()> {
        let view = self.resolved_view_as_of(ReadScope::Range(range), as_of)?;
        view.collection.operation_counters.count_untimed(CountedOp::Scan);
        let mut leaves = view.scan(range).with_size_hint(limit);
        let soft_deletes = SoftDeleteFilter::for_view(&view)?;
        let defaults = view.added_defaults();
        let mut remaining = limit.unwrap_or(u64::MAX);
        while remaining > 0 {
            let visited_count = leaves.next_mapped(|leaf| {
                let mut record = RecordRef::from_leaf(self.name, leaf)?;
                let filled = filled_document(defaults, leaf.seq, record.document)?;
                if let Some(filled) = &filled {
                    record.document = filled.borrowed();
                }
                match soft_deletes.is_deleted(record.document)? {
                    true => Ok(0),
                    false => visit(record).map(|()| 1),
                }
            });
            match visited_count {
                Some(visited_count) => remaining -= visited_count?,
                None => break,
            }
        }
        Ok(())
    }

    /// Returns records in sequence order.
    pub fn revisions(&self, span: LogSpan) -> Result<Records> {
        Ok(Box::new(self.changes_with_view(span)?.1))
    }

    /// Like [`CollectionRef::revisions`], but also returns the state at the end of the range.
    pub fn changes_with_view(&self, span: LogSpan) -> Result<(CollectionView, ChangeIter)> {
        let horizon = AppliedHorizon::capture(&self.database.shard, span.until);
        let view = self.resolved_view_until(ReadScope::Collection, span.until)?;
        let from_seq = validated_first_seq_after(self.database, &view, span.after, 0)?;
        let end_seq = seq_after(self.database, &view, span.until, u64::MAX)?;
        horizon.map_or(Ok(()), |horizon| horizon.check(&view, span.until, end_seq))?;
        let changes = ChangeIter { end_seq, ..ChangeIter::new(&view, from_seq) };
        Ok((view.truncated_to(end_seq), changes))
    }

    /// Seals pending records, and returns the newest block.
    pub fn seal(&self) -> Result<Option<BlockInfo>> {
        self.database.check_writable()?;
        let view = self.view()?;
        self.database.shard.seal(view.collection.id)?;
        self.database.shard.sealer.wait_for_ledger(&self.database.shard, view.collection.id)?;
        match view.collection.ledger.position().block_count.checked_sub(1) {
            Some(newest_block_number) => self.block(newest_block_number).map(Some),
            None => Ok(None),
        }
    }

    /// Returns the header of a block. If the block is sealed but not in the ledger yet, waits for it: after a
    /// crash, the caller may have seen it before.
    pub fn block(&self, block_number: u64) -> Result<BlockInfo> {
        let collection = self.view()?.collection;
        let shard = &self.database.shard;
        let mut header = collection.ledger.header(block_number)?;
        if header.is_none()
            && !shard.env.read_only
            && block_number < collection.sealed_block_count()
        {
            let read_header = || collection.ledger.header(block_number);
            let write = || shard.write_sealed_blocks().map(drop);
            header =
                Some(shard.env.wait_for_workers("a block to be written", read_header, write)?);
        }
        let (header, hash) = header.ok_or_else(|| {
            Error::new(
                Code::NotFound,
                format!("collection {:?} has no block {block_number}", self.name),
            )
        })?;
        Ok(BlockInfo::from_header(&header, &hash))
    }
}

/// Iterates over the records among a view's leaves, in sequence order.
pub struct ChangeIter {
    name: String,
    view: CollectionView,
    leaves: ViewLeaves,
    /// Where the next run of removed records can begin.
    next_jump_seq: u64,
    end_seq: u64,
    has_failed: bool,
}

impl ChangeIter {
    /// Starts at `from_seq`.
    pub fn new(view: &CollectionView, from_seq: u64) -> Self {
        let name = view.descriptor.name.clone();
        let leaves = view.leaves_from(from_seq);
        let view = view.clone();
        ChangeIter {
            name,
            view,
            leaves,
            next_jump_seq: from_seq,
            end_seq: u64::MAX,
            has_failed: false,
        }
    }

    /// The view that it reads.
    pub fn view(&self) -> &CollectionView {
        &self.view
    }

    /// Passes the removed records that follow, but no leaf of an erasure among them.
    fn jump_over_removed(&mut self) {
        let from_seq = self.leaves.next_seq();
        let erasures = self.view.collection.erasures.load();
        let next_erasure =
            erasures.leaves.get(erasures.leaves.partition_point(|it| it.seq < from_seq));
        let end_seq = next_erasure.map_or(u64::MAX, |it| it.seq).min(self.view.end_seq);
        let mut seqs = from_seq..end_seq.max(from_seq);
        let count = self.view.jump_over_removed(&mut seqs, false);
        self.next_jump_seq = seqs.start + count;
        if seqs.start > from_seq {
            self.leaves = self.view.leaves_from(seqs.start);
        }
    }

    /// Returns the next record that is neither erased nor expired, or the next erasure. Leaves of other kinds can come
    /// too.
    pub fn next_leaf(&mut self) -> Option<Result<StoredLeaf>> {
        if self.has_failed {
            return None;
        }
        loop {
            if let Err(error) =
                self.view.check_not_dropped().and_then(|()| supervision::check_cancelled())
            {
                self.has_failed = true;
                return Some(Err(error));
            }
            if self.leaves.next_seq() >= self.next_jump_seq {
                self.jump_over_removed();
            }
            match self.leaves.next()?.and_then(|leaf| self.view.hide_if_expired(leaf)) {
                Ok(leaf) if leaf.seq >= self.end_seq => return None,
                Ok(leaf) if leaf.is_erased() => {}
                result => return Some(result),
            }
        }
    }
}

impl Iterator for ChangeIter {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let record = self.next_leaf()?.and_then(|leaf| Record::from_leaf(&self.name, leaf));
            if let Some(record) = record.transpose() {
                return Some(record);
            }
        }
    }
}

/// A revision as it is stored, or the newest one with its defaults.
fn get_revision(
    view: &CollectionView,
    key: &str,
    revision: Option<u64>,
) -> Result<Option<StoredLeaf>> {
    match revision {
        Some(_) => view.get(key.as_bytes(), revision),
        None => view.get_with_defaults(key.as_bytes()),
    }
}

/// Adds the defaults of `view` to committed records.
pub(super) fn with_defaults(
    view: CollectionView,
    records: impl Iterator<Item = Result<Record>>,
) -> impl Iterator<Item = Result<Record>> {
    records.map(move |record| {
        let record = record?;
        // The own writes of a transaction have no sequence number yet.
        let seq = if record.seq == 0 { u64::MAX } else { record.seq };
        Ok(Record { document: view.document_with_defaults(seq, record.document)?, ..record })
    })
}
