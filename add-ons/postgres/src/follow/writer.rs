//! Commits the stream. One commit has many complete transactions. Only a transaction that is too large for
//! one commit is split into parts, and then the position counts its stored changes. Steps of table copies
//! run between transactions. The journal is the collection in which the follower keeps its position, its
//! tables and events such as gaps.

mod erased_rows;
mod previous_revision;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use blockdb::{Document, Object, Result};

use super::FollowerContext;
use super::copier::CopiedRange;
use super::copies::ActiveCopies;
use super::erasures::RecentErasures;
use super::migration::PendingMigration;
use super::reader::ItemChunk;
use super::stream::SharedStreamState;
use super::transaction::StreamItem;
use super::watermark::CompletenessWatermark;
use crate::history::SOFT_DELETE_FIELD;
use crate::history::followed_table::{FollowedTable, RowSyncState};
use crate::history::journal::{
    Journal, JournalEvent, PartialTransaction, StreamPosition, string_array,
};
use crate::history::merge::RecordPager;
use crate::history::revision::{PendingRevision, encode_revision, key_fields};
use crate::lsn::Lsn;
use crate::progress::FollowerPhase;

/// Whole transactions are committed at this size, or after this time since the previous commit.
const BATCH_SIZE: BatchSize = BatchSize { rows: 10_000, bytes: 4 << 20 };
const COMMIT_INTERVAL_US: u64 = 50_000;
/// The same time while changes wait. With a slow server, the reads for the first transaction of a batch can take all of the shorter one.
const BACKLOG_COMMIT_INTERVAL_US: u64 = 1_000_000;
/// A transaction of this size is cut into parts of the size of a batch. A commit needs several times the memory of its rows.
const UNSPLIT_TRANSACTION_MAX: BatchSize = BatchSize { rows: 50_000, bytes: 16 << 20 };
/// While the tables are idle, the position is stored after this much WAL, so that the slot releases the WAL.
const IDLE_WAL_BYTES_MAX: u64 = 8 << 20;

#[derive(Clone, Copy, Default)]
struct BatchSize {
    rows: usize,
    bytes: usize,
}

impl BatchSize {
    fn reaches(self, limit: BatchSize) -> bool {
        self.rows >= limit.rows || self.bytes >= limit.bytes
    }
}

pub(super) struct StreamWriter<'a, 'j> {
    follower: FollowerContext<'a>,
    stream_state: &'a SharedStreamState,
    journal: &'a mut Journal<'j>,
    /// Whether the stream stops at a given position. Another check of the catalog follows then anyway.
    has_end_lsn: bool,
    /// Whether a copy has to begin, which needs a new stream.
    must_restart: bool,
    copies: &'a mut ActiveCopies,
    range_receiver: Receiver<CopiedRange>,
    /// Copied rows that wait until the stream has reached their `watermark_lsn`.
    pending_range: Option<CopiedRange>,
    /// While changes wait, a copy pauses until this time, so that it takes at most half of the time.
    next_copy_step_us: u64,
    /// The revisions of whole transactions, and then those of the open one.
    pending_revisions: Vec<PendingRevision>,
    complete_txns_size: BatchSize,
    open_txn_size: BatchSize,
    /// Where the open transaction can be cut: after how many of its pending revisions, and at which position.
    split_points: Vec<(BatchSize, PartialTransaction)>,
    /// The newest pending revision of each key among the first `indexed_revision_count`. Most batches never need it.
    newest_pending_index_by_key: HashMap<(usize, String), usize>,
    indexed_revision_count: usize,
    /// By table.
    erasures_by_table: HashMap<usize, RecentErasures>,
    migrations_by_table: HashMap<usize, PendingMigration>,
    watermark: CompletenessWatermark,
    /// When the last change was stored, or the last position that had to be committed promptly.
    last_activity_us: u64,
    /// The end of the whole transactions, and the position and PostgreSQL's time of the last commit.
    reached_lsn: Lsn,
    last_commit_lsn_and_time_us: (Option<Lsn>, Option<i64>),
    oldest_pending_commit_us: Option<i64>,
    /// Whether the position must be committed even if no rows are pending.
    must_commit_position: bool,
    last_batch_commit_us: u64,
}

impl<'a, 'j> StreamWriter<'a, 'j> {
    pub fn new(
        follower: FollowerContext<'a>,
        shared: &'a SharedStreamState,
        journal: &'a mut Journal<'j>,
        copies: &'a mut ActiveCopies,
        range_receiver: Receiver<CopiedRange>,
        has_end_lsn: bool,
    ) -> Self {
        StreamWriter {
            follower,
            stream_state: shared,
            reached_lsn: journal.position.lsn.unwrap_or_default(),
            last_commit_lsn_and_time_us: (journal.position.commit_lsn, journal.position.time_us),
            erasures_by_table: HashMap::new(),
            migrations_by_table: HashMap::new(),
            watermark: CompletenessWatermark::default(),
            last_activity_us: follower.progress.now_us(),
            journal,
            has_end_lsn,
            must_restart: false,
            copies,
            range_receiver,
            pending_range: None,
            next_copy_step_us: 0,
            pending_revisions: Vec::new(),
            complete_txns_size: BatchSize::default(),
            open_txn_size: BatchSize::default(),
            split_points: Vec::new(),
            newest_pending_index_by_key: HashMap::new(),
            indexed_revision_count: 0,
            oldest_pending_commit_us: None,
            must_commit_position: false,
            last_batch_commit_us: follower.progress.now_us(),
        }
    }

    /// Returns when the reader has ended, or when a table needs a new copy.
    pub fn run(mut self, chunks: Receiver<ItemChunk>) -> Result<()> {
        let mut has_run_copy_step = false;
        while self.has_end_lsn || !self.must_restart {
            match chunks.recv_timeout(Duration::from_micros(if has_run_copy_step {
                0
            } else {
                COMMIT_INTERVAL_US / 2
            })) {
                Ok((items, bytes)) => {
                    items.into_iter().try_for_each(|item| self.handle_item(item))?;
                    self.stream_state.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            has_run_copy_step =
                self.run_copy_step(self.stream_state.queued_bytes.load(Ordering::Relaxed) == 0)?;
            self.report_journal_notes();
            let waited_us = self.follower.progress.now_us() - self.last_batch_commit_us;
            let unstored_bytes =
                self.reached_lsn.0 - self.stream_state.stored_lsn.load(Ordering::Relaxed);
            let is_due = self.complete_txns_size.rows > 0
                || self.must_commit_position
                || unstored_bytes >= IDLE_WAL_BYTES_MAX;
            let idle_interval_us = if is_due {
                0
            } else {
                CompletenessWatermark::persist_interval_us(
                    self.last_batch_commit_us.saturating_sub(self.last_activity_us),
                )
            };
            let has_backlog = self.stream_state.queued_bytes.load(Ordering::Relaxed) > 0;
            if waited_us
                >= idle_interval_us.max(if has_backlog {
                    BACKLOG_COMMIT_INTERVAL_US
                } else {
                    COMMIT_INTERVAL_US
                })
            {
                self.commit_complete_txns()?;
            }
            if self.complete_txns_size.rows == 0 {
                self.follower.progress.record_stored_lsn(self.reached_lsn, None);
            }
        }
        self.commit_complete_txns()?;
        self.report_journal_notes();
        Ok(())
    }

    fn report_journal_notes(&mut self) {
        self.journal.take_new_notes().for_each(|note| self.follower.progress.warn(note));
    }

    /// Stores one step of a copy if it is due, and no transaction is open. Returns whether it has.
    fn run_copy_step(&mut self, is_idle: bool) -> Result<bool> {
        let progress = self.follower.progress;
        if self.pending_range.is_none() {
            self.pending_range = self.range_receiver.try_recv().ok();
        }
        let table_with_stale_records = self.copies.find_table_with_stale_records(self.journal);
        let has_range = self
            .pending_range
            .as_ref()
            .is_some_and(|range| range.watermark_lsn <= self.reached_lsn);
        let can_run_step = (has_range || table_with_stale_records.is_some())
            && self.open_txn_size.rows == 0
            && !self.has_end_lsn;
        if !can_run_step || !(is_idle || progress.now_us() >= self.next_copy_step_us) {
            return Ok(false);
        }
        self.commit_complete_txns()?;
        let start_us = progress.now_us();
        if let Some(range) = self.pending_range.take_if(|_| has_range) {
            self.must_restart |= self.copies.store_range(self.follower, self.journal, range)?;
        } else if let Some(table) = table_with_stale_records {
            self.copies.delete_stale_records_batch(self.follower, self.journal, table)?;
        }
        self.next_copy_step_us = 2 * progress.now_us() - start_us;
        if !self.journal.source.needs_copy() {
            progress.enter_phase(FollowerPhase::Following);
        }
        Ok(true)
    }

    /// Whether the table was still followed when the transaction committed.
    fn was_followed_at(&self, table: usize, transaction: PartialTransaction) -> bool {
        self.journal.source.tables[table].retired_at.is_none_or(|end| transaction.lsn < end)
    }

    /// Changes the entry of a table, after which it can need a new copy.
    fn amend_table(
        &mut self,
        table: usize,
        change: impl FnOnce(&mut FollowedTable) -> Vec<JournalEvent>,
    ) -> Result<()> {
        self.journal.amend_table(table, change)?;
        self.must_restart |= self.journal.source.active_tables().any(FollowedTable::awaits_copy);
        Ok(())
    }

    fn handle_item(&mut self, item: StreamItem) -> Result<()> {
        match item {
            StreamItem::Change { progress_before, table, .. }
            | StreamItem::Unstorable { progress_before, table, .. }
                if !self.was_followed_at(table, progress_before) => {}
            StreamItem::Change { progress_before, table, deletion, mut row, time, is_insert } => {
                self.split_if_too_large(progress_before)?;
                self.refresh_erasures(table, time)?;
                if let Some((key, _)) = &row {
                    let old_key = deletion.as_ref().map(|(old, _)| old.as_str());
                    if self.should_skip_erased_change(table, key, old_key, time, is_insert)? {
                        row = None;
                    }
                }
                // The old key must not be soft-deleted before its values are read.
                let row = row.map(|(key, row)| -> Result<_> {
                    let mut document = self.fill_unsent_values(table, &key, row)?;
                    if !is_insert {
                        let previous_key = deletion.as_ref().map_or(&key, |(old, _)| old);
                        document = self.mark_migrated(table, previous_key, document)?;
                        document = self.mark_after_gap(table, previous_key, document)?;
                    }
                    Ok((key, document))
                });
                if let Some(copy_state) = self.copies.get_mut(&self.journal.source.tables[table]) {
                    copy_state.source_time = copy_state.source_time.max(Some(time));
                }
                let deletion = match deletion {
                    Some((key, _)) if self.is_erased_personal_key(table, &key)? => {
                        // While a copy runs, the row can also lack a record because the copy has not reached it.
                        if self.journal.source.tables[table].sync_state == RowSyncState::Current {
                            self.record_skipped_change(table, time)?;
                        }
                        None
                    }
                    // An erased row keeps only its first deletion, by which a copy recognises it.
                    Some((key, _))
                        if self.is_erased_after(table, &key, time)?
                            && self.newest_revision(table, key.clone())?.is_some() =>
                    {
                        self.record_skipped_change(table, time)?;
                        None
                    }
                    deletion => deletion,
                };
                for (key, document) in deletion.into_iter().chain(row.transpose()?) {
                    self.push(table, key, document);
                }
            }
            StreamItem::Truncate { progress_before, mut tables, change_metadata: change, time } => {
                tables.retain(|table| self.was_followed_at(*table, progress_before));
                for table in tables {
                    self.refresh_erasures(table, time)?;
                    self.truncate(progress_before, table, &change)?;
                }
            }
            StreamItem::Boundary {
                end,
                last_commit: new_last_commit,
                committed_us,
                needs_prompt_commit: is_urgent,
            } => {
                let open_txn_size = std::mem::take(&mut self.open_txn_size);
                self.split_points.clear();
                self.complete_txns_size = BatchSize {
                    rows: self.pending_revisions.len(),
                    bytes: self.complete_txns_size.bytes + open_txn_size.bytes,
                };
                self.oldest_pending_commit_us = self
                    .oldest_pending_commit_us
                    .or(committed_us.filter(|_| open_txn_size.rows > 0));
                let ends_split_transaction =
                    self.journal.position.partial.is_some_and(|partial| partial.lsn < end);
                self.must_commit_position |= is_urgent || ends_split_transaction;
                self.reached_lsn = end;
                if new_last_commit.is_some() {
                    self.last_commit_lsn_and_time_us = new_last_commit.unzip();
                }
                if self.complete_txns_size.reaches(BATCH_SIZE) {
                    self.commit_complete_txns()?;
                }
                if self.pending_range.is_some() {
                    self.run_copy_step(false)?;
                }
            }
            StreamItem::RelationDescribed { table, migration: Some(mut migration) } => {
                let mut open_txn_revisions =
                    self.pending_revisions.iter().rev().take(self.open_txn_size.rows);
                migration.may_follow_row_changes = self.journal.position.partial.is_some()
                    || open_txn_revisions.any(|it| it.table_index == table);
                self.migrations_by_table.insert(table, migration);
            }
            StreamItem::RelationDescribed { table, migration: None } => {
                drop(self.migrations_by_table.remove(&table))
            }
            StreamItem::ColumnsRenamed { table, names } => self.amend_table(table, |followed| {
                let excluded_count_before = followed.excluded_names.len();
                names.apply(followed);
                let event = JournalEvent::for_table("columns_excluded", followed)
                    .with_field("excluded", string_array(followed.excluded_names.clone()));
                Vec::from_iter(
                    (followed.excluded_names.len() > excluded_count_before).then_some(event),
                )
            })?,
            StreamItem::UnexplainedColumns { table, columns } => {
                let complete_until = self.journal.complete_until(None)?;
                self.amend_table(table, |followed| {
                    followed.record_stream_only_columns(columns.clone());
                    vec![
                        JournalEvent::for_table("table_altered", followed)
                            .with_field("columns", string_array(columns))
                            .with_field("since", complete_until),
                    ]
                })?;
            }
            StreamItem::UnknownPartition { table, oid } => {
                self.amend_table(table, |followed| {
                    followed.new_partitions.insert(oid);
                    Vec::new()
                })?;
                // The catalog looks unchanged if the partition is gone already.
                // Only a table with a `membership` in the publication is still followed.
                self.must_restart |=
                    self.journal.source.tables[table].publication_entry_oid.is_some();
            }
            StreamItem::Unstorable { table, reason, .. } => self.record_gap(table, &reason)?,
        }
        Ok(())
    }

    /// Records that a change is not stored, and asks for a copy.
    fn record_gap(&mut self, table: usize, reason: &str) -> Result<()> {
        let followed = &self.journal.source.tables[table];
        if followed.sync_state != RowSyncState::AfterGap || followed.running_copy.is_some() {
            let complete_until = self.journal.complete_until(None)?;
            let note = format!("recorded a gap in {}, because {reason}", followed.collection);
            self.amend_table(table, |followed| {
                followed.request_copy(RowSyncState::AfterGap);
                vec![JournalEvent::gap(followed, reason, complete_until)]
            })?;
            self.follower.progress.warn(&note);
        }
        Ok(())
    }

    fn push(&mut self, table: usize, key: String, document: Document) {
        self.open_txn_size.rows += 1;
        self.open_txn_size.bytes += key.len() + document.len_bytes();
        let erasure_fence_size = self.erasures_by_table[&table].scanned_log_size;
        self.pending_revisions.push(PendingRevision {
            table_index: table,
            key,
            document,
            expected_revision: None,
            erasure_fence_size,
        });
    }

    /// Soft-deletes all records of a table. After an interruption, the next session deletes the remaining ones.
    fn truncate(
        &mut self,
        progress_before: PartialTransaction,
        table: usize,
        change_metadata: &Object,
    ) -> Result<()> {
        let followed = self.journal.source.tables[table].clone();
        let mut change_metadata = change_metadata.clone();
        change_metadata.insert("ended", true);
        let soft_delete =
            |writer: &mut Self, key: String, last_revision: &Document| -> Result<()> {
                writer.split_if_too_large(progress_before)?;
                let fields = key_fields(&last_revision.try_to_object()?, &followed.table.key);
                let document = encode_revision(fields, change_metadata.clone())?;
                writer.push(table, key, document);
                Ok(())
            };
        self.index_pending();
        let pending = self
            .newest_pending_index_by_key
            .iter()
            .filter(|((table_index, _), _)| *table_index == table);
        let pending: BTreeMap<String, Document> = pending
            .map(|((_, key), index)| (key.clone(), self.pending_revisions[*index].document.clone()))
            .collect();
        for (key, last_revision) in &pending {
            if last_revision.get(SOFT_DELETE_FIELD)?.is_none() {
                soft_delete(self, key.clone(), last_revision)?;
            }
        }
        if let Some(copy_state) = self.copies.get_mut(&followed) {
            copy_state.is_truncated = true;
        }
        let mut records = RecordPager::new(self.follower.db.collection(&followed.collection));
        while let Some(record) = records.next_if(|_| true)? {
            self.follower.check_not_stopped()?;
            if !pending.contains_key(&record.key) {
                soft_delete(self, record.key, &record.document)?;
            }
        }
        Ok(())
    }

    /// Commits the open transaction up to `progress_before` in parts, once it is known to be too large for one commit.
    fn split_if_too_large(&mut self, progress_before: PartialTransaction) -> Result<()> {
        let is_split =
            self.journal.position.partial.is_some_and(|it| it.lsn == progress_before.lsn);
        let must_split =
            self.open_txn_size.reaches(if is_split { BATCH_SIZE } else { UNSPLIT_TRANSACTION_MAX });
        let last_split_size = self.split_points.last().map(|(size, _)| *size).unwrap_or_default();
        let part = BatchSize {
            rows: self.open_txn_size.rows - last_split_size.rows,
            bytes: self.open_txn_size.bytes - last_split_size.bytes,
        };
        if must_split || part.reaches(BATCH_SIZE) {
            self.split_points.push((self.open_txn_size, progress_before));
        }
        if must_split {
            if self.complete_txns_size.rows > 0 {
                self.commit_complete_txns()?;
            }
            let mut stored_rows = 0;
            for (end, position) in std::mem::take(&mut self.split_points) {
                self.commit(end.rows - stored_rows, Some(position))?;
                stored_rows = end.rows;
            }
            self.open_txn_size = BatchSize::default();
        }
        Ok(())
    }

    fn commit_complete_txns(&mut self) -> Result<()> {
        let partial =
            self.journal.position.partial.filter(|partial| partial.lsn >= self.reached_lsn);
        self.commit(self.complete_txns_size.rows, partial)?;
        self.complete_txns_size = BatchSize::default();
        self.must_commit_position = false;
        self.follower
            .progress
            .record_stored_lsn(self.reached_lsn, self.oldest_pending_commit_us.take());
        Ok(())
    }

    fn commit(&mut self, revision_count: usize, partial: Option<PartialTransaction>) -> Result<()> {
        let (commit_lsn, time_us) = self.last_commit_lsn_and_time_us;
        // Both the catalog and the stream can show a migration.
        if !self.has_end_lsn && !self.must_restart {
            self.watermark.advance(
                *self.stream_state.last_catalog_check.lock(),
                self.reached_lsn,
                time_us,
            );
        }
        // PostgreSQL's time up to which all commits are stored, and no migration has been missed.
        let checked_us = self.journal.position.caught_up_us.max(self.watermark.time_us);
        let position = StreamPosition {
            lsn: Some(self.reached_lsn),
            partial,
            time_us,
            commit_lsn,
            caught_up_us: checked_us,
            has_coverage: true,
        };
        self.erasures_by_table
            .values_mut()
            .for_each(|erasures| erasures.is_read_since_last_commit = false);
        if revision_count == 0 && position == self.journal.position {
            return Ok(());
        }
        if revision_count > 0 || self.must_commit_position {
            self.last_activity_us = self.follower.progress.now_us();
        }
        self.newest_pending_index_by_key = HashMap::new();
        self.indexed_revision_count = 0;
        self.journal.store_revisions(
            self.pending_revisions.drain(..revision_count).collect(),
            position,
            None,
        )?;
        self.stream_state.stored_lsn.store(self.reached_lsn.0, Ordering::Release);
        self.last_batch_commit_us = self.follower.progress.now_us();
        self.follower.progress.update_status(|status| status.changes += revision_count as u64);
        Ok(())
    }
}
