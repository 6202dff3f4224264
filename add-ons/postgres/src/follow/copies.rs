//! Stores the ranges of copies between the transactions of the stream. A *copy* reads all rows of a PostgreSQL table,
//! in ranges of keys, and the *stream* has the changes from logical replication.
//!
//! A range is stored when the stream has passed its mark. If a key has a record from after the beginning of the copy, the
//! stream keeps that record current, and the row is ignored. Any other row has not changed since that beginning, so each
//! difference from its record is stored. At the end, a sweep soft-deletes the earlier records that were in no
//! range. The journal is the collection in which the follower stores its position and its tables.

use std::collections::{HashMap, HashSet};

use blockdb::{Code, Db, Document, Object, Record, Result, Timestamp, Value};

use super::copier::CopiedRange;
use super::{FollowerContext, migration};
use crate::history::SOFT_DELETE_FIELD;
use crate::history::followed_table::{FollowedTable, RowSyncState, TableCopy};
use crate::history::former_keys::is_erased_under_former_key;
use crate::history::journal::{CopyCursor, Journal, JournalEvent};
use crate::history::merge::RecordPager;
use crate::history::revision::{
    PendingRevision, column_names, differing_columns, encode_revision, key_fields, move_column,
    unsent_columns, with_change_field,
};
use crate::history::target_collection::{has_erased, is_deletion_of_erased_row};

/// The records that one step of a sweep examines.
const RECORDS_PER_SWEEP_STEP: usize = 8192;

/// The running copies, by collection. They outlast a stream and a session.
#[derive(Default)]
pub(super) struct ActiveCopies(HashMap<String, FolderCopyKind>);

pub(super) struct FolderCopyKind {
    pub cursor: CopyCursor,
    /// One bit for each record from before the copy: whether a range has had its row.
    seen_bitmap: Vec<u64>,
    /// Whether `seen_bitmap` covers all ranges. It does not if another process has stored some.
    is_bitmap_complete: bool,
    /// Whether the collection is known to have erased keys, so that each new key must be looked up.
    has_erased_keys: bool,
    /// The records that the sweep has not examined, and the `_change` that soft-deletes one.
    sweep: Option<(RecordPager, Object)>,
    /// Personal keys whose deletion has left no record. A range that was read earlier can still have them.
    pub deleted_personal_keys: HashSet<String>,
    /// After a truncation, the stream has all rows.
    pub is_truncated: bool,
    /// PostgreSQL's time of the last range, or of a later change of the table. Its next revisions get it, so that times never decrease.
    pub source_time: Option<Timestamp>,
    /// The rows that were skipped, because they were deleted and erased before.
    reappeared_row_count: u64,
    /// Whether a row was skipped, because an erased row has had its key before a new primary key.
    has_reassigned_key: bool,
}

/// The revisions that make the records equal to the rows of a range.
struct RangeRevisions {
    revisions: Vec<PendingRevision>,
    /// See [`CopyCursor::completions`].
    completion_count: u64,
}

impl ActiveCopies {
    /// Continues with the copies of the journal.
    pub fn resume(&mut self, journal: &Journal<'_>) -> Result<()> {
        let mut previous_states = std::mem::take(&mut self.0);
        for (followed, copy) in
            journal.source.active_tables().filter_map(|it| Some((it, it.running_copy?)))
        {
            // A copy is identified by the stream position at which it began.
            let state = match previous_states
                .remove(&followed.collection)
                .filter(|it| it.cursor.copy_start_lsn == copy.start_lsn)
            {
                Some(state) => FolderCopyKind { is_truncated: false, ..state },
                None => {
                    let cursor = journal.cursor(followed, copy.start_lsn)?;
                    FolderCopyKind {
                        is_bitmap_complete: cursor.last_key.is_none(),
                        cursor,
                        seen_bitmap: vec![0; copy.start_size.div_ceil(64) as usize],
                        has_erased_keys: false,
                        sweep: None,
                        deleted_personal_keys: HashSet::new(),
                        is_truncated: false,
                        source_time: None,
                        reappeared_row_count: 0,
                        has_reassigned_key: false,
                    }
                }
            };
            self.0.insert(followed.collection.clone(), state);
        }
        Ok(())
    }

    pub fn get_mut(&mut self, followed: &FollowedTable) -> Option<&mut FolderCopyKind> {
        followed.running_copy.and_then(|_| self.0.get_mut(&followed.collection))
    }

    /// Whether the large value of `column` in the record `seq` is still that of the row.
    pub fn is_stored_value_current(
        &self,
        followed: &FollowedTable,
        seq: u64,
        column: &str,
    ) -> bool {
        let is_stale = followed.sync_state == RowSyncState::AfterGap
            || followed.stale_columns.contains(column);
        !is_stale || self.has_copy_reached(followed, seq)
    }

    /// Whether the record `seq` is newer than the running copy, or was compared by it.
    pub fn has_copy_reached(&self, followed: &FollowedTable, seq: u64) -> bool {
        let running = followed.running_copy.zip(self.0.get(&followed.collection));
        running.is_some_and(|(copy, state)| seq >= copy.start_size || state.has_seen(seq))
    }

    /// A table whose sweep is not complete.
    pub fn find_table_with_stale_records(&self, journal: &Journal<'_>) -> Option<usize> {
        let is_sweeping = |it: &FollowedTable| {
            self.0.get(&it.collection).is_some_and(FolderCopyKind::is_deleting_stale_records)
        };
        journal.source.tables.iter().position(|it| it.running_copy.is_some() && is_sweeping(it))
    }

    /// Stores a range. Returns true if the table must be read again from its beginning.
    pub fn store_range(
        &mut self,
        follower: FollowerContext<'_>,
        journal: &mut Journal<'_>,
        range: CopiedRange,
    ) -> Result<bool> {
        let followed = journal.source.tables[range.table_index].clone();
        let Some((copy, state)) = followed.running_copy.zip(self.get_mut(&followed)) else {
            return Ok(false);
        };
        let read_at = range.change_metadata.get("time").and_then(Value::as_timestamp);
        state.source_time = state.source_time.max(read_at);
        if state.is_truncated {
            return state.finish(follower, journal, range.table_index).map(|()| false);
        }
        let cursor = loop {
            let RangeRevisions { mut revisions, completion_count } =
                state.build_revisions(journal.db, &followed, copy, &range)?;
            for revision in revisions.iter_mut().filter(|_| state.source_time > read_at) {
                revision.document = with_change_field(
                    revision.document.try_to_object()?,
                    "time",
                    state.source_time,
                )?;
            }
            let cursor = CopyCursor {
                copy_start_lsn: copy.start_lsn,
                last_key: range.last_key.clone(),
                rows: state.cursor.rows + range.rows.len() as u64,
                revisions: state.cursor.revisions + revisions.len() as u64,
                completions: state.cursor.completions + completion_count,
            };
            // The last range leaves the stored cursor as it is, so that an interruption repeats only that range.
            let cursor_update = cursor.last_key.is_some().then_some((range.table_index, &cursor));
            match journal.store_revisions(revisions, journal.position, cursor_update) {
                // A key that seemed new can be an erased one.
                Err(error) if error.code() == Code::Conflict && !state.has_erased_keys => {
                    state.has_erased_keys = true
                }
                store_result => break store_result.map(|()| cursor)?,
            }
        };
        follower.progress.update_status(|status| status.rows_copied += range.rows.len() as u64);
        state.cursor = cursor;
        if range.last_key.is_some() {
            return Ok(false);
        }
        let needs_bitmap = copy.may_have_orphans || !followed.stale_columns.is_empty();
        if copy.needs_another_pass || (needs_bitmap && !state.is_bitmap_complete) {
            state.is_bitmap_complete = true;
            state.cursor.rows = 0;
            journal.store_revisions(
                Vec::new(),
                journal.position,
                Some((range.table_index, &state.cursor)),
            )?;
            journal.amend_table(range.table_index, |it| {
                it.running_copy = Some(TableCopy { needs_another_pass: false, ..copy });
                Vec::new()
            })?;
            return Ok(true);
        }
        if copy.may_have_orphans {
            let mut change = range.change_metadata;
            change.insert("ended", true);
            state.sweep =
                Some((RecordPager::new(journal.db.collection(&followed.collection)), change));
            return Ok(false);
        }
        state.finish(follower, journal, range.table_index).map(|()| false)
    }

    /// Soft-deletes the next batch of records whose rows are gone.
    pub fn delete_stale_records_batch(
        &mut self,
        follower: FollowerContext<'_>,
        journal: &mut Journal<'_>,
        table_index: usize,
    ) -> Result<()> {
        let followed = journal.source.tables[table_index].clone();
        let Some((copy, state)) = followed.running_copy.zip(self.get_mut(&followed)) else {
            return Ok(());
        };
        // After a failure the sweep is gone, and the table is read again.
        let Some((mut pager, mut change)) = state.sweep.take() else { return Ok(()) };
        change.insert("time", state.source_time);
        let mut revisions = Vec::new();
        let mut examined_count = 0;
        // The stream can change records between two steps, so a step does not use what an earlier one has read.
        pager.discard_read_ahead();
        // If a key is erased after the collection had this size, the commit of its revision fails.
        let erasure_fence_size = journal.db.collection(&followed.collection).describe()?.size;
        while examined_count < RECORDS_PER_SWEEP_STEP
            && let Some(Record { key, seq, document: last_document, .. }) =
                pager.next_if(|_| true)?
        {
            examined_count += 1;
            if seq < copy.start_size && !state.has_seen(seq) {
                let fields = key_fields(&last_document.try_to_object()?, &followed.table.key);
                revisions.push(PendingRevision {
                    table_index,
                    key,
                    document: encode_revision(fields, change.clone())?,
                    expected_revision: None,
                    erasure_fence_size,
                });
            }
        }
        if !revisions.is_empty() {
            state.cursor.revisions += revisions.len() as u64;
            journal.store_revisions(revisions, journal.position, None)?;
        }
        if examined_count < RECORDS_PER_SWEEP_STEP {
            return state.finish(follower, journal, table_index);
        }
        state.sweep = Some((pager, change));
        Ok(())
    }
}

impl FolderCopyKind {
    pub fn is_deleting_stale_records(&self) -> bool {
        self.sweep.is_some()
    }

    fn has_seen(&self, seq: u64) -> bool {
        self.seen_bitmap[(seq / 64) as usize] >> (seq % 64) & 1 == 1
    }

    fn build_revisions(
        &mut self,
        db: &Db,
        followed: &FollowedTable,
        copy: TableCopy,
        range: &CopiedRange,
    ) -> Result<RangeRevisions> {
        let keys: Vec<&str> = range.rows.iter().map(|(key, _)| key.as_str()).collect();
        let erasure_fence_size = db.collection(&followed.collection).describe()?.size;
        let records = db.collection(&followed.collection).get_many(&keys)?;
        let collection = db.collection(&followed.collection);
        let mut revisions = Vec::new();
        let mut completion_count = 0;
        for ((key, row), record) in range.rows.iter().zip(records) {
            let expected_revision = Some(record.as_ref().map_or(0, |record| record.revision));
            let was_erased = || has_erased(db, &followed.previous_collections, key);
            let has_former_erased_key = || match followed.former_keys.is_empty() {
                true => Ok(false),
                false => is_erased_under_former_key(db, followed, &row.try_to_object()?),
            };
            // An update after the erasure stores the row again. The sweep after a new key only deletes.
            let is_stored_under_new_key = match record.as_ref().zip(followed.former_keys.last()) {
                Some((record, former_key)) => {
                    record.seq >= former_key.size
                        && record.document.get(SOFT_DELETE_FIELD)?.is_none()
                }
                None => false,
            };
            let document = match record {
                _ if !is_stored_under_new_key && has_former_erased_key()? => None,
                None if self.is_erased(db, followed, key)? => {
                    if let Some(former_key) = followed.former_keys.last() {
                        self.has_reassigned_key |=
                            former_key.was_erased(db, followed, key)? || was_erased()?;
                    }
                    None
                }
                None => Some(row.clone()),
                Some(record) if record.seq >= copy.start_size && copy.needs_another_pass => None,
                Some(record) if record.seq >= copy.start_size => {
                    let completed =
                        fill_missing_columns(&record.document, row, &range.change_metadata)?;
                    completion_count += u64::from(completed.is_some());
                    completed
                }
                Some(_) if followed.has_rows_of_previous_table && was_erased()? => None,
                Some(record) if record.document.get(SOFT_DELETE_FIELD)?.is_some() => {
                    let has_reappeared = is_deletion_of_erased_row(&collection, &record)?;
                    self.reappeared_row_count += u64::from(has_reappeared);
                    (!has_reappeared && !was_erased()?).then(|| row.clone())
                }
                Some(record) => {
                    let row_fields = row.try_to_object()?;
                    let stored = record.document.try_to_object()?;
                    let differs = differing_columns(&row_fields, &stored).next().is_some()
                        || column_names(&stored).any(|name| {
                            !row_fields.contains(name)
                                && column_names(&row_fields).all(|it| it != name)
                        });
                    let is_completed = !differs && !unsent_columns(&stored).is_empty();
                    completion_count += u64::from(is_completed);
                    if !differs && !is_completed {
                        self.seen_bitmap[(record.seq / 64) as usize] |= 1 << (record.seq % 64);
                    }
                    // After a gap, a user can have made the difference.
                    let is_migrated = |column: &str| {
                        followed.sync_state != RowSyncState::AfterGap
                            && migration::is_column_awaiting_copy(followed, &stored, column)
                    };
                    (differs || is_completed)
                        .then(|| {
                            migration::mark_migrated_columns(
                                row.clone(),
                                &stored,
                                followed,
                                is_migrated,
                            )
                        })
                        .transpose()?
                }
            };
            let revision = |document| PendingRevision {
                table_index: range.table_index,
                key: key.clone(),
                document,
                expected_revision,
                erasure_fence_size,
            };
            revisions.extend(document.map(revision));
        }
        Ok(RangeRevisions { revisions, completion_count })
    }

    /// A copy must not bring an erased row back.
    fn is_erased(&self, db: &Db, followed: &FollowedTable, key: &str) -> Result<bool> {
        // Such a collection does not know its erased keys. But if it has received all keys, only an erasure explains one
        // that it lacks.
        if followed.has_personal_keys
            && (followed.sync_state == RowSyncState::NonKeyColumnsChanged
                || self.deleted_personal_keys.contains(key))
        {
            return Ok(true);
        }
        let own_collection = self.has_erased_keys.then_some(&followed.collection);
        has_erased(db, own_collection.into_iter().chain(&followed.previous_collections), key)
    }

    fn finish(
        &self,
        follower: FollowerContext<'_>,
        journal: &mut Journal<'_>,
        table_index: usize,
    ) -> Result<()> {
        let CopyCursor { rows, revisions, completions, .. } = self.cursor;
        let differences = revisions - completions;
        journal.amend_table(table_index, |followed| {
            let reason = format!("a requested copy has found rows that differ: {differences}");
            // The changes that it has found can be of any earlier time.
            let gap = JournalEvent::gap(followed, &reason, None);
            let gap = (followed.is_resync_only && differences > 0).then_some(gap);
            followed.sync_state = RowSyncState::Current;
            followed.running_copy = None;
            followed.is_resync_only = false;
            followed.stale_columns.clear();
            followed.columns_to_backfill.clear();
            followed.has_rows_of_previous_table = false;
            let event =
                JournalEvent::for_table("snapshot", followed).with_field("rows", rows as i64);
            let event = event.with_field("time", self.source_time);
            gap.into_iter().chain([event.with_field("revisions", revisions as i64)]).collect()
        })?;
        let FollowedTable { table, collection, .. } = &journal.source.tables[table_index];
        if self.reappeared_row_count > 0 {
            follower.progress.warn(&format!("{} has {} rows again that were deleted and erased; they are left out until they change, so delete them in PostgreSQL", table.name, self.reappeared_row_count));
        }
        if self.has_reassigned_key {
            follower.progress.warn(&format!(
                "rows of {} are left out because their new primary key equals an erased key; update them to store them",
                table.name
            ));
        }
        follower.progress.info(&format!(
            "read {rows} rows of {}, and stored {revisions} in {collection}",
            table.name
        ));
        Ok(())
    }
}

/// The newest revision with the large values that the stream has not sent. They have not changed since the copy began.
fn fill_missing_columns(
    newest: &Document,
    row: &Document,
    change: &Object,
) -> Result<Option<Document>> {
    let mut stored = newest.try_to_object()?;
    let missing_columns: Vec<String> =
        unsent_columns(&stored).into_iter().map(str::to_owned).collect();
    if missing_columns.is_empty() {
        return Ok(None);
    }
    let mut row = row.try_to_object()?;
    let mut fields = Object::new();
    let mut change = change.clone();
    for name in column_names(&row).map(str::to_owned).collect::<Vec<_>>() {
        if missing_columns.contains(&name)
            || !move_column(&mut stored, &name, &mut fields, &mut change)
        {
            move_column(&mut row, &name, &mut fields, &mut change);
        }
    }
    encode_revision(fields, change).map(Some)
}
