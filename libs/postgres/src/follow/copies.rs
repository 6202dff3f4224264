//! Stores the ranges of copies between the transactions of the stream.
//!
//! A range is stored when the stream has passed its mark. If a key has a record from after the beginning of the copy, the
//! stream keeps that record current, and the row is ignored. Any other row has not changed since that beginning, so each
//! difference from its record is stored. At the end, a sweep ends the earlier records that no range has met.

use std::collections::{HashMap, HashSet};

use blockdb::{Code, Db, Document, Object, Record, Result, Timestamp, Value};

use super::copier::Range;
use super::{Follower, migration};
use crate::history::ENDED;
use crate::history::followed::{Followed, Rows, TableCopy};
use crate::history::journal::{Cursor, Event, Journal};
use crate::history::merge::Pages;
use crate::history::revision::{
    Revision, carry, columns, differing, document, key_fields, missing, with_change,
};
use crate::history::target::{ends_erased_row, has_erased};

/// The records that one step of a sweep examines.
const SWEEP_RECORDS: usize = 8192;

/// The running copies, by collection. They outlast a stream and a session.
#[derive(Default)]
pub(super) struct Copies(HashMap<String, Run>);

pub(super) struct Run {
    pub cursor: Cursor,
    /// One bit for each record from before the copy: whether a range has had its row.
    seen: Vec<u64>,
    /// Whether `seen` covers all ranges. It does not if another process has stored some.
    is_whole: bool,
    /// Whether the collection is known to have erased keys, so that each new key must be looked up.
    has_erased: bool,
    /// The records that the sweep has not examined, and the `_change` that ends one.
    sweep: Option<(Pages, Object)>,
    /// Personal keys whose deletion has left no record. A range that was read earlier can still have them.
    pub forgotten: HashSet<String>,
    /// After a truncation, the stream has all rows.
    pub is_truncated: bool,
    /// PostgreSQL's time of the last range, or of a later change of the table. Its next revisions get it, so that times never decrease.
    pub time: Option<Timestamp>,
    /// The rows that were left out, because they were deleted and erased.
    returned: u64,
}

impl Copies {
    /// Continues with the copies of the journal.
    pub fn resume(&mut self, journal: &Journal<'_>) -> Result<()> {
        let mut earlier = std::mem::take(&mut self.0);
        for (followed, copy) in journal.source.active().filter_map(|it| Some((it, it.copy?))) {
            let run = match earlier
                .remove(&followed.collection)
                .filter(|it| it.cursor.copy == copy.lsn)
            {
                Some(run) => Run { is_truncated: false, ..run },
                None => {
                    let cursor = journal.cursor(followed, copy.lsn)?;
                    Run {
                        is_whole: cursor.after.is_none(),
                        cursor,
                        seen: vec![0; copy.size.div_ceil(64) as usize],
                        has_erased: false,
                        sweep: None,
                        forgotten: HashSet::new(),
                        is_truncated: false,
                        time: None,
                        returned: 0,
                    }
                }
            };
            self.0.insert(followed.collection.clone(), run);
        }
        Ok(())
    }

    pub fn of(&mut self, followed: &Followed) -> Option<&mut Run> {
        followed.copy.and_then(|_| self.0.get_mut(&followed.collection))
    }

    /// Whether the large value of `column` in the record `seq` is still that of the row.
    pub fn trusts(&self, followed: &Followed, seq: u64, column: &str) -> bool {
        let is_stale = followed.rows == Rows::AfterGap || followed.stale_columns.contains(column);
        !is_stale || self.has_reached(followed, seq)
    }

    /// Whether the record `seq` is newer than the running copy, or was compared by it.
    pub fn has_reached(&self, followed: &Followed, seq: u64) -> bool {
        let running = followed.copy.zip(self.0.get(&followed.collection));
        running.is_some_and(|(copy, run)| seq >= copy.size || run.has_seen(seq))
    }

    /// A table whose sweep is not complete.
    pub fn sweeping(&self, journal: &Journal<'_>) -> Option<usize> {
        let is_sweeping = |it: &Followed| self.0.get(&it.collection).is_some_and(Run::is_sweeping);
        journal.source.tables.iter().position(|it| it.copy.is_some() && is_sweeping(it))
    }

    /// Stores a range. Returns true if the table must be read again from its beginning.
    pub fn store(
        &mut self,
        follower: Follower<'_>,
        journal: &mut Journal<'_>,
        range: Range,
    ) -> Result<bool> {
        let followed = journal.source.tables[range.table].clone();
        let Some((copy, run)) = followed.copy.zip(self.of(&followed)) else { return Ok(false) };
        let read_at = range.change.get("time").and_then(Value::as_timestamp);
        run.time = run.time.max(read_at);
        if run.is_truncated {
            return run.finish(follower, journal, range.table).map(|()| false);
        }
        let cursor = loop {
            let mut revisions = run.revisions(journal.db, &followed, copy, &range)?;
            for revision in revisions.iter_mut().filter(|_| run.time > read_at) {
                revision.document =
                    with_change(revision.document.try_to_object()?, "time", run.time)?;
            }
            let cursor = Cursor {
                copy: copy.lsn,
                after: range.after.clone(),
                rows: run.cursor.rows + range.rows.len() as u64,
                revisions: run.cursor.revisions + revisions.len() as u64,
            };
            // The last range leaves the stored cursor as it is, so that an interruption repeats only that range.
            let progress = cursor.after.is_some().then_some((range.table, &cursor));
            match journal.store(revisions, journal.position, progress) {
                // A key that seemed new can be an erased one.
                Err(error) if error.code() == Code::Conflict && !run.has_erased => {
                    run.has_erased = true
                }
                stored => break stored.map(|()| cursor)?,
            }
        };
        follower.progress.update(|status| status.rows_copied += range.rows.len() as u64);
        run.cursor = cursor;
        if range.after.is_some() {
            return Ok(false);
        }
        let needs_seen = copy.sweeps || !followed.stale_columns.is_empty();
        if copy.repeats || (needs_seen && !run.is_whole) {
            run.is_whole = true;
            run.cursor.rows = 0;
            journal.store(Vec::new(), journal.position, Some((range.table, &run.cursor)))?;
            journal.amend(range.table, |it| {
                it.copy = Some(TableCopy { repeats: false, ..copy });
                Vec::new()
            })?;
            return Ok(true);
        }
        if copy.sweeps {
            let mut change = range.change;
            change.insert("ended", true);
            run.sweep = Some((Pages::new(journal.db.collection(&followed.collection)), change));
            return Ok(false);
        }
        run.finish(follower, journal, range.table).map(|()| false)
    }

    /// Ends some records whose rows are gone.
    pub fn sweep(
        &mut self,
        follower: Follower<'_>,
        journal: &mut Journal<'_>,
        table: usize,
    ) -> Result<()> {
        let followed = journal.source.tables[table].clone();
        let Some((copy, run)) = followed.copy.zip(self.of(&followed)) else { return Ok(()) };
        // After a failure the sweep is gone, and the table is read again.
        let Some((mut records, mut change)) = run.sweep.take() else { return Ok(()) };
        change.insert("time", run.time);
        let mut revisions = Vec::new();
        let mut examined = 0;
        // The stream can change records between two steps, so a step does not use what an earlier one has read.
        records.forget();
        let seen_size = journal.db.collection(&followed.collection).describe()?.size;
        while examined < SWEEP_RECORDS
            && let Some(Record { key, seq, document: last, .. }) = records.next_if(|_| true)?
        {
            examined += 1;
            if seq < copy.size && !run.has_seen(seq) {
                let fields = key_fields(&last.try_to_object()?, &followed.table.key);
                revisions.push(Revision {
                    table,
                    key,
                    document: document(fields, change.clone())?,
                    expect: None,
                    seen_size,
                });
            }
        }
        if !revisions.is_empty() {
            run.cursor.revisions += revisions.len() as u64;
            journal.store(revisions, journal.position, None)?;
        }
        if examined < SWEEP_RECORDS {
            return run.finish(follower, journal, table);
        }
        run.sweep = Some((records, change));
        Ok(())
    }
}

impl Run {
    pub fn is_sweeping(&self) -> bool {
        self.sweep.is_some()
    }

    fn has_seen(&self, seq: u64) -> bool {
        self.seen[(seq / 64) as usize] >> (seq % 64) & 1 == 1
    }

    /// The revisions that make the records equal to the rows.
    fn revisions(
        &mut self,
        db: &Db,
        followed: &Followed,
        copy: TableCopy,
        range: &Range,
    ) -> Result<Vec<Revision>> {
        let keys: Vec<&str> = range.rows.iter().map(|(key, _)| key.as_str()).collect();
        let seen_size = db.collection(&followed.collection).describe()?.size;
        let records = db.collection(&followed.collection).get_many(&keys)?;
        let mut revisions = Vec::new();
        for ((key, row), record) in range.rows.iter().zip(records) {
            let expect = Some(record.as_ref().map_or(0, |record| record.revision));
            let was_erased = || has_erased(db, &followed.predecessors, key);
            let document = match record {
                None => (!self.is_erased(db, followed, key)?).then(|| row.clone()),
                Some(record) if record.seq >= copy.size && copy.repeats => None,
                Some(record) if record.seq >= copy.size => {
                    completed(&record.document, row, &range.change)?
                }
                Some(_) if followed.has_other_rows && was_erased()? => None,
                Some(record) if record.document.get(ENDED)?.is_some() => {
                    let has_returned =
                        ends_erased_row(&db.collection(&followed.collection), &record)?;
                    self.returned += u64::from(has_returned);
                    (!has_returned && !was_erased()?).then(|| row.clone())
                }
                Some(record) => {
                    let new = row.try_to_object()?;
                    let stored = record.document.try_to_object()?;
                    let differs = differing(&new, &stored).next().is_some()
                        || columns(&stored)
                            .any(|name| !new.contains(name) && columns(&new).all(|it| it != name));
                    if !differs {
                        self.seen[(record.seq / 64) as usize] |= 1 << (record.seq % 64);
                    }
                    let is_migrated =
                        |column: &str| migration::awaits_copy(followed, &stored, column);
                    differs
                        .then(|| migration::marked(row.clone(), &stored, followed, is_migrated))
                        .transpose()?
                }
            };
            let revision = |document| Revision {
                table: range.table,
                key: key.clone(),
                document,
                expect,
                seen_size,
            };
            revisions.extend(document.map(revision));
        }
        Ok(revisions)
    }

    /// A copy must not bring an erased row back.
    fn is_erased(&self, db: &Db, followed: &Followed, key: &str) -> Result<bool> {
        // Such a collection does not know its erased keys. But if it has received all keys, only an erasure explains one
        // that it lacks.
        if followed.has_personal_keys
            && (followed.rows == Rows::OtherColumns || self.forgotten.contains(key))
        {
            return Ok(true);
        }
        let own = self.has_erased.then_some(&followed.collection);
        has_erased(db, own.into_iter().chain(&followed.predecessors), key)
    }

    fn finish(
        &self,
        follower: Follower<'_>,
        journal: &mut Journal<'_>,
        table: usize,
    ) -> Result<()> {
        let Cursor { rows, revisions, .. } = self.cursor;
        journal.amend(table, |followed| {
            let reason = format!("a requested copy has found rows that differ: {revisions}");
            // The changes that it has found can be of any earlier time.
            let gap = Event::gap(followed, &reason, None);
            let gap = (followed.is_audited && revisions > 0).then_some(gap);
            followed.rows = Rows::Current;
            followed.copy = None;
            followed.is_audited = false;
            followed.stale_columns.clear();
            followed.filled_columns.clear();
            followed.has_other_rows = false;
            let event = Event::about("snapshot", followed).with("rows", rows as i64);
            let event = event.with("time", self.time);
            gap.into_iter().chain([event.with("revisions", revisions as i64)]).collect()
        })?;
        let Followed { table, collection, .. } = &journal.source.tables[table];
        if self.returned > 0 {
            follower.progress.note(&format!("{} has {} rows again that were deleted and erased; they are left out until they change, so delete them in PostgreSQL", table.name, self.returned));
        }
        follower.progress.inform(&format!(
            "read {rows} rows of {}, and stored {revisions} in {collection}",
            table.name
        ));
        Ok(())
    }
}

/// The newest revision with the large values that the stream has not sent. They have not changed since the copy began.
fn completed(newest: &Document, row: &Document, change: &Object) -> Result<Option<Document>> {
    let mut stored = newest.try_to_object()?;
    let lacking: Vec<String> = missing(&stored).into_iter().map(str::to_owned).collect();
    if lacking.is_empty() {
        return Ok(None);
    }
    let mut row = row.try_to_object()?;
    let mut fields = Object::new();
    let mut change = change.clone();
    for name in columns(&row).map(str::to_owned).collect::<Vec<_>>() {
        if lacking.contains(&name) || !carry(&mut stored, &name, &mut fields, &mut change) {
            carry(&mut row, &name, &mut fields, &mut change);
        }
    }
    document(fields, change).map(Some)
}
