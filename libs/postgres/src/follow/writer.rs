//! Commits the stream. One commit has many whole transactions. Only a transaction that is too large for one commit is cut
//! into parts, and then the position counts its stored changes. Between transactions, it gives the copies their turns.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use blockdb::{Code, Document, Object, Result, Timestamp, Value};

use super::Follower;
use super::copier::Range;
use super::copies::Copies;
use super::erasures::Erasures;
use super::migration::{self, Migration};
use super::reach::Reach;
use super::reader::Chunk;
use super::stream::Link;
use super::transaction::{Item, Row};
use crate::history::followed::{Followed, Rows};
use crate::history::journal::{Event, Journal, Partial, Position, texts};
use crate::history::merge::Pages;
use crate::history::revision::{Revision, carry, document, key_fields};
use crate::history::{ENDED, MISSING};
use crate::lsn::Lsn;
use crate::progress::Phase;

/// Whole transactions are committed at this size, or after this time since the previous commit.
const BATCH: Size = Size { rows: 10_000, bytes: 4 << 20 };
const BATCH_US: u64 = 50_000;
/// The same time while changes wait. With a slow server, the reads for the first transaction of a batch can take all of the shorter one.
const BACKLOG_US: u64 = 1_000_000;
/// A transaction of this size is cut into parts of the size of a batch. A commit needs several times the memory of its rows.
const WHOLE_MAX: Size = Size { rows: 50_000, bytes: 16 << 20 };
/// While the tables are idle, the position is stored after this much WAL, so that the slot releases the WAL.
const IDLE_BYTES: u64 = 8 << 20;
const MOVED_BEFORE_ERASURE: &str = "a row got another key before its old key was erased; if PostgreSQL still has the row, erase its new key after the copy";

#[derive(Clone, Copy, Default)]
struct Size {
    rows: usize,
    bytes: usize,
}

impl Size {
    fn reaches(self, limit: Size) -> bool {
        self.rows >= limit.rows || self.bytes >= limit.bytes
    }
}

pub(super) struct Writer<'a, 'j> {
    follower: Follower<'a>,
    link: &'a Link,
    journal: &'a mut Journal<'j>,
    /// Whether another look at the catalog follows anyway.
    is_bounded: bool,
    /// Whether a copy has to begin, which needs a new stream.
    must_restart: bool,
    copies: &'a mut Copies,
    ranges: Receiver<Range>,
    /// The range that waits for its mark.
    range: Option<Range>,
    /// While changes wait, a copy pauses until this time, so that it takes at most half of the time.
    copy_due_us: u64,
    /// The revisions of whole transactions, and then those of the open one.
    pending: Vec<Revision>,
    whole: Size,
    open: Size,
    /// Where the open transaction can be cut: after how many of its pending revisions, and at which position.
    cuts: Vec<(Size, Partial)>,
    /// The newest pending revision of each key among the first `indexed`. Most batches never need it.
    newest: HashMap<(usize, String), usize>,
    indexed: usize,
    /// By table.
    erasures: HashMap<usize, Erasures>,
    migrations: HashMap<usize, Migration>,
    reach: Reach,
    /// When the last change or mark was stored.
    active_us: u64,
    /// The end of the whole transactions, and the position and PostgreSQL's time of the last commit.
    reached: Lsn,
    last: (Option<Lsn>, Option<i64>),
    oldest_us: Option<i64>,
    is_urgent: bool,
    committed_us: u64,
}

impl<'a, 'j> Writer<'a, 'j> {
    pub fn new(
        follower: Follower<'a>,
        link: &'a Link,
        journal: &'a mut Journal<'j>,
        copies: &'a mut Copies,
        ranges: Receiver<Range>,
        is_bounded: bool,
    ) -> Self {
        Writer {
            follower,
            link,
            reached: journal.position.lsn.unwrap_or_default(),
            last: (journal.position.commit, journal.position.time_us),
            erasures: HashMap::new(),
            migrations: HashMap::new(),
            reach: Reach::default(),
            active_us: follower.progress.now_us(),
            journal,
            is_bounded,
            must_restart: false,
            copies,
            ranges,
            range: None,
            copy_due_us: 0,
            pending: Vec::new(),
            whole: Size::default(),
            open: Size::default(),
            cuts: Vec::new(),
            newest: HashMap::new(),
            indexed: 0,
            oldest_us: None,
            is_urgent: false,
            committed_us: follower.progress.now_us(),
        }
    }

    /// Returns when the reader has ended, or when a table needs a new copy.
    pub fn run(mut self, chunks: Receiver<Chunk>) -> Result<()> {
        let mut has_copied = false;
        while self.is_bounded || !self.must_restart {
            match chunks.recv_timeout(Duration::from_micros(if has_copied {
                0
            } else {
                BATCH_US / 2
            })) {
                Ok((items, bytes)) => {
                    items.into_iter().try_for_each(|item| self.take(item))?;
                    self.link.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            has_copied = self.copy(self.link.queued_bytes.load(Ordering::Relaxed) == 0)?;
            let waited_us = self.follower.progress.now_us() - self.committed_us;
            let unstored_bytes = self.reached.0 - self.link.stored.load(Ordering::Relaxed);
            let is_due = self.whole.rows > 0 || self.is_urgent || unstored_bytes >= IDLE_BYTES;
            let idle_us = if is_due {
                0
            } else {
                Reach::interval_us(self.committed_us.saturating_sub(self.active_us))
            };
            let has_backlog = self.link.queued_bytes.load(Ordering::Relaxed) > 0;
            if waited_us >= idle_us.max(if has_backlog { BACKLOG_US } else { BATCH_US }) {
                self.commit_whole()?;
            }
            if self.whole.rows == 0 {
                self.follower.progress.reach(self.reached, None);
            }
        }
        self.commit_whole()
    }

    /// Stores one step of a copy if it is due, and no transaction is open. Returns whether it has.
    fn copy(&mut self, is_idle: bool) -> Result<bool> {
        let progress = self.follower.progress;
        if self.range.is_none() {
            self.range = self.ranges.try_recv().ok();
        }
        let sweeping = self.copies.sweeping(self.journal);
        let has_range = self.range.as_ref().is_some_and(|range| range.mark <= self.reached);
        let is_possible =
            (has_range || sweeping.is_some()) && self.open.rows == 0 && !self.is_bounded;
        if !is_possible || !(is_idle || progress.now_us() >= self.copy_due_us) {
            return Ok(false);
        }
        self.commit_whole()?;
        let begun_us = progress.now_us();
        if let Some(range) = self.range.take_if(|_| has_range) {
            self.must_restart |= self.copies.store(self.follower, self.journal, range)?;
        } else if let Some(table) = sweeping {
            self.copies.sweep(self.follower, self.journal, table)?;
        }
        self.copy_due_us = 2 * progress.now_us() - begun_us;
        if !self.journal.source.needs_copy() {
            progress.enter(Phase::Following);
        }
        Ok(true)
    }

    /// Whether the table was still followed when the transaction committed.
    fn receives(&self, table: usize, transaction: Partial) -> bool {
        self.journal.source.tables[table].retired_at.is_none_or(|end| transaction.lsn < end)
    }

    /// Changes the entry of a table, after which it can need a new copy.
    fn amend(
        &mut self,
        table: usize,
        change: impl FnOnce(&mut Followed) -> Vec<Event>,
    ) -> Result<()> {
        self.journal.amend(table, change)?;
        self.must_restart |= self.journal.source.active().any(Followed::awaits_copy);
        Ok(())
    }

    fn take(&mut self, item: Item) -> Result<()> {
        match item {
            Item::Change { before, table, .. } | Item::Lost { before, table, .. }
                if !self.receives(table, before) => {}
            Item::Change { before, table, ended, mut row, time, is_insert } => {
                self.cut_if_full(before)?;
                self.refresh_erasures(table, time)?;
                if let Some((key, _)) = &row {
                    let old_key = ended.as_ref().map(|(old, _)| old.as_str());
                    if self.leaves_out(table, key, old_key, time, is_insert)? {
                        row = None;
                    }
                }
                // The old key must not end before its values are read.
                let row = row.map(|(key, row)| -> Result<_> {
                    let mut document = self.complete(table, &key, row)?;
                    if !is_insert {
                        document = self.mark_migrated(
                            table,
                            ended.as_ref().map_or(&key, |(old, _)| old),
                            document,
                        )?;
                    }
                    Ok((key, document))
                });
                if let Some(run) = self.copies.of(&self.journal.source.tables[table]) {
                    run.time = run.time.max(Some(time));
                }
                let ended = match ended {
                    Some((key, _)) if self.is_forgotten(table, &key)? => None,
                    // An erased row keeps only its first deletion, by which a copy recognises it.
                    Some((key, _))
                        if self.is_erased_after(table, &key, time)?
                            && self.newest(table, key.clone())?.is_some() =>
                    {
                        None
                    }
                    ended => ended,
                };
                for (key, document) in ended.into_iter().chain(row.transpose()?) {
                    self.push(table, key, document);
                }
            }
            Item::Truncate { before, mut tables, change, time } => {
                tables.retain(|table| self.receives(*table, before));
                for table in tables {
                    self.refresh_erasures(table, time)?;
                    self.truncate(before, table, &change)?;
                }
            }
            Item::Boundary { end, last, committed_us, is_urgent } => {
                let open = std::mem::take(&mut self.open);
                self.cuts.clear();
                self.whole =
                    Size { rows: self.pending.len(), bytes: self.whole.bytes + open.bytes };
                self.oldest_us = self.oldest_us.or(committed_us.filter(|_| open.rows > 0));
                let ends_parts =
                    self.journal.position.partial.is_some_and(|partial| partial.lsn < end);
                self.is_urgent |= is_urgent || ends_parts;
                (self.reached, self.last) =
                    (end, if last.is_some() { last.unzip() } else { self.last });
                if self.whole.reaches(BATCH) {
                    self.commit_whole()?;
                }
                if self.range.is_some() {
                    self.copy(false)?;
                }
            }
            Item::Described { table, migration: Some(mut migration) } => {
                let mut open = self.pending.iter().rev().take(self.open.rows);
                migration.follows_rows =
                    self.journal.position.partial.is_some() || open.any(|it| it.table == table);
                self.migrations.insert(table, migration);
            }
            Item::Described { table, migration: None } => drop(self.migrations.remove(&table)),
            Item::Renamed { table, names } => self.amend(table, |followed| {
                let count = followed.excluded_names.len();
                names.apply(followed);
                let event = Event::about("columns_excluded", followed)
                    .with("excluded", texts(followed.excluded_names.clone()));
                Vec::from_iter((followed.excluded_names.len() > count).then_some(event))
            })?,
            Item::Irregular { table, columns } => {
                let since = self.journal.reached(None)?;
                self.amend(table, |followed| {
                    followed.pass(columns.clone());
                    vec![
                        Event::about("table_altered", followed)
                            .with("columns", texts(columns))
                            .with("since", since),
                    ]
                })?;
            }
            Item::Partition { table, oid } => {
                self.amend(table, |followed| {
                    followed.new_partitions.insert(oid);
                    Vec::new()
                })?;
                // The catalog looks unchanged if the partition is gone already.
                self.must_restart |= self.journal.source.tables[table].membership.is_some();
            }
            Item::Lost { table, reason, .. } => self.record_gap(table, &reason)?,
        }
        Ok(())
    }

    /// Records that a change is not stored, and asks for a copy.
    fn record_gap(&mut self, table: usize, reason: &str) -> Result<()> {
        let followed = &self.journal.source.tables[table];
        if followed.rows != Rows::AfterGap || followed.copy.is_some() {
            let since = self.journal.reached(None)?;
            let note = format!("recorded a gap in {}, because {reason}", followed.collection);
            self.amend(table, |followed| {
                followed.read_again(Rows::AfterGap);
                vec![Event::gap(followed, reason, since)]
            })?;
            self.follower.progress.note(&note);
        }
        Ok(())
    }

    fn push(&mut self, table: usize, key: String, document: Document) {
        self.open.rows += 1;
        self.open.bytes += key.len() + document.len_bytes();
        let seen_size = self.erasures[&table].seen_size;
        self.pending.push(Revision { table, key, document, expect: None, seen_size });
    }

    /// Adds the large values that an update has not sent. If they are erased or unknown, the revision names their columns.
    fn complete(&mut self, table: usize, key: &str, row: Row) -> Result<Document> {
        let (mut fields, mut change, unsent, mut missing, previous) = match row {
            Row::Complete(document) => return Ok(document),
            Row::Incomplete { fields, change, unsent, missing, previous } => {
                (fields, change, unsent, missing, previous)
            }
        };
        let has_moved = previous != key;
        let (seq, mut stored) = match self.newest(table, previous)? {
            Some((seq, found)) => (seq, found.try_to_object()?),
            None => (None, Object::new()),
        };
        let followed = &self.journal.source.tables[table];
        for name in unsent {
            let is_known = seq.is_none_or(|seq| self.copies.trusts(followed, seq, &name))
                && !stored.get(&name).is_some_and(Value::is_null);
            if !is_known || !carry(&mut stored, &name, &mut fields, &mut change) {
                missing.push(name);
            }
        }
        if !missing.is_empty() {
            change.insert(MISSING, texts(missing));
            // The copy may have passed the new key.
            if has_moved && followed.copy.is_some_and(|copy| !copy.repeats) {
                self.amend(table, |followed| {
                    followed.copy.iter_mut().for_each(|copy| copy.repeats = true);
                    Vec::new()
                })?;
            }
        }
        document(fields, change)
    }

    /// Lets an update say which columns a migration has changed since the newest revision of `key`. It reads that revision only between
    /// a migration and the end of its copy.
    fn mark_migrated(&mut self, table: usize, key: &str, row: Document) -> Result<Document> {
        let followed = &self.journal.source.tables[table];
        if followed.stale_columns.is_empty()
            && followed.filled_columns.is_empty()
            && !self.migrations.contains_key(&table)
        {
            return Ok(row);
        }
        let Some((seq, previous)) = self.newest(table, key.to_owned())? else { return Ok(row) };
        let previous = previous.try_to_object()?;
        let followed = &self.journal.source.tables[table];
        let is_outdated = seq.is_some_and(|seq| !self.copies.has_reached(followed, seq));
        migration::marked(row, &previous, followed, |column| {
            is_outdated && migration::awaits_copy(followed, &previous, column)
                || self.migrations.get(&table).is_some_and(|it| it.has_changed(&previous, column))
        })
    }

    /// Reads the new erasures of a table before its first change in a batch, which PostgreSQL committed at `time`.
    fn refresh_erasures(&mut self, table: usize, time: Timestamp) -> Result<()> {
        let erasures = self.erasures.entry(table).or_default();
        if erasures.is_fresh {
            return Ok(());
        }
        erasures.refresh(
            &self.follower.db.collection(&self.journal.source.tables[table].collection),
            time,
        )
    }

    /// Whether the row with `key` was erased after `time`. This is unknown for a personal key.
    fn is_erased_after(&self, table: usize, key: &str, time: Timestamp) -> Result<bool> {
        let erasures = &self.erasures[&table];
        let name = &self.journal.source.tables[table].collection;
        Ok(!erasures.is_empty()
            && erasures.has_row(&self.follower.db.collection(name), key, time)?)
    }

    /// Whether the row was erased after PostgreSQL had committed this change of it. The journal records that it is left out.
    fn leaves_out(
        &mut self,
        table: usize,
        key: &str,
        old_key: Option<&str>,
        time: Timestamp,
        is_insert: bool,
    ) -> Result<bool> {
        let followed = &self.journal.source.tables[table];
        let is_erased = if followed.has_personal_keys {
            // An erasure does not name personal keys. But only an erasure explains the update of a row without a record.
            !is_insert
                && followed.rows == Rows::Current
                && self.erasures[&table].has_personal_key(time)
                && self.newest(table, old_key.unwrap_or(key).to_owned())?.is_none()
        } else if self.is_erased_after(table, key, time)? {
            true
        } else if let Some(old_key) = old_key
            && self.is_erased_after(table, old_key, time)?
        {
            // No erasure explains to a reader why the new key lacks this change.
            self.record_gap(table, MOVED_BEFORE_ERASURE)?;
            true
        } else {
            false
        };
        if !is_erased {
            return Ok(false);
        }
        if !std::mem::replace(&mut self.erasures.entry(table).or_default().is_recorded, true) {
            let source = self.journal.source.clone();
            let event = Event::about("changes_erased", &source.tables[table]);
            self.journal.record(source, self.journal.position, vec![event])?;
        }
        Ok(true)
    }

    /// Whether the key is personal and has no record. Its end would bring an erased key back.
    fn is_forgotten(&mut self, table: usize, key: &str) -> Result<bool> {
        let is_personal = self.journal.source.tables[table].has_personal_keys;
        let is_forgotten = is_personal && self.newest(table, key.to_owned())?.is_none();
        if let Some(run) =
            self.copies.of(&self.journal.source.tables[table]).filter(|_| is_forgotten)
        {
            run.forgotten.insert(key.to_owned());
        }
        Ok(is_forgotten)
    }

    fn index_pending(&mut self) {
        for (at, revision) in self.pending.iter().enumerate().skip(self.indexed) {
            self.newest.insert((revision.table, revision.key.clone()), at);
        }
        self.indexed = self.pending.len();
    }

    /// The newest revision of a key, with its sequence number if it is committed.
    fn newest(&mut self, table: usize, key: String) -> Result<Option<(Option<u64>, Document)>> {
        self.index_pending();
        let entry = (table, key);
        if let Some(at) = self.newest.get(&entry) {
            return Ok(Some((None, self.pending[*at].document.clone())));
        }
        match self
            .follower
            .db
            .collection(&self.journal.source.tables[table].collection)
            .get(&entry.1)
        {
            Err(error) if error.code() == Code::Erased => Ok(None),
            record => Ok(record?.map(|record| (Some(record.seq), record.document))),
        }
    }

    /// Ends all records of a table. After an interruption, the next session ends those that are left.
    fn truncate(&mut self, before: Partial, table: usize, change: &Object) -> Result<()> {
        let followed = self.journal.source.tables[table].clone();
        let mut change = change.clone();
        change.insert("ended", true);
        let end = |writer: &mut Self, key: String, last: &Document| -> Result<()> {
            writer.cut_if_full(before)?;
            let fields = key_fields(&last.try_to_object()?, &followed.table.key);
            let document = document(fields, change.clone())?;
            writer.push(table, key, document);
            Ok(())
        };
        self.index_pending();
        let pending = self.newest.iter().filter(|((of, _), _)| *of == table);
        let pending: BTreeMap<String, Document> = pending
            .map(|((_, key), at)| (key.clone(), self.pending[*at].document.clone()))
            .collect();
        for (key, last) in &pending {
            if last.get(ENDED)?.is_none() {
                end(self, key.clone(), last)?;
            }
        }
        if let Some(run) = self.copies.of(&followed) {
            run.is_truncated = true;
        }
        let mut records = Pages::new(self.follower.db.collection(&followed.collection));
        while let Some(record) = records.next_if(|_| true)? {
            self.follower.check_stop()?;
            if !pending.contains_key(&record.key) {
                end(self, record.key, &record.document)?;
            }
        }
        Ok(())
    }

    /// Commits the open transaction up to `before` in parts, once it is known to be too large for one commit.
    fn cut_if_full(&mut self, before: Partial) -> Result<()> {
        let is_cut = self.journal.position.partial.is_some_and(|it| it.lsn == before.lsn);
        let must_cut = self.open.reaches(if is_cut { BATCH } else { WHOLE_MAX });
        let last = self.cuts.last().map(|(size, _)| *size).unwrap_or_default();
        let part = Size { rows: self.open.rows - last.rows, bytes: self.open.bytes - last.bytes };
        if must_cut || part.reaches(BATCH) {
            self.cuts.push((self.open, before));
        }
        if must_cut {
            if self.whole.rows > 0 {
                self.commit_whole()?;
            }
            let mut stored = 0;
            for (end, position) in std::mem::take(&mut self.cuts) {
                self.commit(end.rows - stored, Some(position))?;
                stored = end.rows;
            }
            self.open = Size::default();
        }
        Ok(())
    }

    fn commit_whole(&mut self) -> Result<()> {
        let partial = self.journal.position.partial.filter(|partial| partial.lsn >= self.reached);
        self.commit(self.whole.rows, partial)?;
        self.whole = Size::default();
        self.is_urgent = false;
        self.follower.progress.reach(self.reached, self.oldest_us.take());
        Ok(())
    }

    fn commit(&mut self, count: usize, partial: Option<Partial>) -> Result<()> {
        let (commit, time_us) = self.last;
        // Both the catalog and the stream can show a migration.
        if !self.is_bounded && !self.must_restart {
            self.reach.advance(*self.link.look.lock(), self.reached, time_us);
        }
        let checked_us = self.journal.position.checked_us.max(self.reach.time_us);
        let position = Position {
            lsn: Some(self.reached),
            partial,
            time_us,
            commit,
            checked_us,
            has_coverage: true,
        };
        self.erasures.values_mut().for_each(|erasures| erasures.is_fresh = false);
        if count == 0 && position == self.journal.position {
            return Ok(());
        }
        if count > 0 || self.is_urgent {
            self.active_us = self.follower.progress.now_us();
        }
        self.newest = HashMap::new();
        self.indexed = 0;
        self.journal.store(self.pending.drain(..count).collect(), position, None)?;
        self.link.stored.store(self.reached.0, Ordering::Release);
        self.committed_us = self.follower.progress.now_us();
        self.follower.progress.update(|status| status.changes += count as u64);
        Ok(())
    }
}
