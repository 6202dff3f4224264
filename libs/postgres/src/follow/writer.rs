//! Commits the stream. One commit has many whole transactions. Only a transaction that is too large for one commit is cut
//! into parts, and then the position counts its stored changes.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use blockdb::{Code, Document, Object, OperationList, Result};

use super::Follower;
use super::reader::Chunk;
use super::stream::Link;
use super::transaction::{Item, Row};
use crate::history::followed::Rows;
use crate::history::journal::{Event, Journal, Partial, Position, texts};
use crate::history::layout::document;
use crate::history::merge::{Pages, key_fields};
use crate::history::{ENDED, MISSING};
use crate::lsn::Lsn;

/// Whole transactions are committed at this size, or after this time since the previous commit.
const BATCH: Size = Size { rows: 10_000, bytes: 4 << 20 };
const BATCH_US: u64 = 50_000;
/// A transaction of this size is cut into parts of the size of a batch. A commit needs several times the memory of its rows.
const WHOLE_MAX: Size = Size { rows: 50_000, bytes: 16 << 20 };
/// While the tables are idle, the position is stored after this much WAL or time, so that the slot releases the WAL.
const IDLE_BYTES: u64 = 8 << 20;
const IDLE_US: u64 = 60_000_000;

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

struct Revision {
    table: usize,
    key: String,
    document: Document,
}

pub(super) struct Writer<'a, 'j> {
    follower: Follower<'a>,
    link: &'a Link,
    journal: &'a mut Journal<'j>,
    /// Whether a snapshot or another look at the catalog follows anyway.
    is_bounded: bool,
    /// The revisions of whole transactions, and then those of the open one.
    pending: Vec<Revision>,
    whole: Size,
    open: Size,
    /// Where the open transaction can be cut: after how many of its pending revisions, and at which position.
    cuts: Vec<(Size, Partial)>,
    /// The newest pending revision of each key among the first `indexed`. Most batches never need it.
    newest: HashMap<(usize, String), usize>,
    indexed: usize,
    /// The end of the whole transactions.
    reached: Lsn,
    oldest_us: Option<i64>,
    is_urgent: bool,
    committed_us: u64,
}

impl<'a, 'j> Writer<'a, 'j> {
    pub fn new(
        follower: Follower<'a>,
        link: &'a Link,
        journal: &'a mut Journal<'j>,
        is_bounded: bool,
    ) -> Self {
        Writer {
            follower,
            link,
            reached: journal.position.lsn.unwrap_or_default(),
            journal,
            is_bounded,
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

    /// Returns when the reader has ended, or when a table needs a snapshot.
    pub fn run(mut self, chunks: Receiver<Chunk>) -> Result<()> {
        while self.is_bounded || !self.journal.source.needs_snapshot() {
            match chunks.recv_timeout(Duration::from_micros(BATCH_US / 2)) {
                Ok((items, bytes)) => {
                    items.into_iter().try_for_each(|item| self.take(item))?;
                    self.link.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            let waited_us = self.follower.progress.now_us() - self.committed_us;
            let unstored_bytes = self.reached.0 - self.link.stored.load(Ordering::Relaxed);
            let is_due = self.whole.rows > 0 || self.is_urgent || unstored_bytes >= IDLE_BYTES;
            if waited_us >= if is_due { BATCH_US } else { IDLE_US } {
                self.commit_whole()?;
            }
            if self.whole.rows == 0 {
                self.follower.progress.reach(self.reached, None);
            }
        }
        if self.whole.rows > 0 || self.is_urgent { self.commit_whole() } else { Ok(()) }
    }

    fn take(&mut self, item: Item) -> Result<()> {
        match item {
            Item::Change { before, table, ended, row } => {
                self.cut_if_full(before)?;
                // The old key must not end before its values are read.
                let row = row.map(|(key, row)| {
                    self.complete(table, &key, row).map(|document| (key, document))
                });
                let ended = match ended {
                    Some((key, _)) if self.is_forgotten(table, &key)? => None,
                    ended => ended,
                };
                for (key, document) in ended.into_iter().chain(row.transpose()?) {
                    self.push(table, key, document);
                }
            }
            Item::Truncate { before, tables, change } => {
                tables.into_iter().try_for_each(|table| self.truncate(before, table, &change))?;
            }
            Item::Boundary { end, committed_us, is_urgent } => {
                let open = std::mem::take(&mut self.open);
                self.cuts.clear();
                self.whole =
                    Size { rows: self.pending.len(), bytes: self.whole.bytes + open.bytes };
                self.oldest_us = self.oldest_us.or(committed_us.filter(|_| open.rows > 0));
                let ends_parts =
                    self.journal.position.partial.is_some_and(|partial| partial.lsn < end);
                self.is_urgent |= is_urgent || ends_parts;
                self.reached = end;
                if self.whole.reaches(BATCH) {
                    self.commit_whole()?;
                }
            }
            Item::Irregular { table, columns } => {
                let mut source = self.journal.source.clone();
                let followed = &mut source.tables[table];
                let event =
                    Event::about("table_altered", followed).with("columns", texts(columns.clone()));
                followed.former_names.extend(columns);
                if followed.rows == Rows::Current {
                    followed.rows = Rows::OtherColumns;
                }
                if source != self.journal.source {
                    self.journal.record(source, self.journal.position, vec![event])?;
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, table: usize, key: String, document: Document) {
        self.open.rows += 1;
        self.open.bytes += key.len() + document.len_bytes();
        self.pending.push(Revision { table, key, document });
    }

    /// Adds the large values that an update has not sent. If they are erased or unknown, the revision names their columns.
    fn complete(&mut self, table: usize, key: &str, row: Row) -> Result<Document> {
        let (mut fields, mut change, unsent, mut missing, previous) = match row {
            Row::Complete(document) => return Ok(document),
            Row::Incomplete { fields, change, unsent, missing, previous } => {
                (fields, change, unsent, missing, previous)
            }
        };
        let mut stored = match self.journal.source.tables[table].rows {
            Rows::AfterGap => Object::new(),
            _ => self
                .newest(table, previous)?
                .map(|found| found.try_to_object())
                .transpose()?
                .unwrap_or_default(),
        };
        for name in unsent {
            match stored.remove(&name).filter(|value| !value.is_null()) {
                Some(value) => drop(fields.insert(name, value)),
                None => missing.push(name),
            }
        }
        if !missing.is_empty() {
            change.insert(MISSING, texts(missing));
        }
        document(&self.journal.source.tables[table].table.name, key, fields, change)
    }

    /// Whether the key is personal and has no record. Its end would bring an erased key back.
    fn is_forgotten(&mut self, table: usize, key: &str) -> Result<bool> {
        let is_personal = self.journal.source.tables[table].has_personal_keys;
        Ok(is_personal && self.newest(table, key.to_owned())?.is_none())
    }

    fn index_pending(&mut self) {
        for (at, revision) in self.pending.iter().enumerate().skip(self.indexed) {
            self.newest.insert((revision.table, revision.key.clone()), at);
        }
        self.indexed = self.pending.len();
    }

    fn newest(&mut self, table: usize, key: String) -> Result<Option<Document>> {
        self.index_pending();
        let entry = (table, key);
        if let Some(at) = self.newest.get(&entry) {
            return Ok(Some(self.pending[*at].document.clone()));
        }
        match self
            .follower
            .db
            .collection(&self.journal.source.tables[table].collection)
            .get(&entry.1)
        {
            Err(error) if error.code() == Code::Erased => Ok(None),
            record => Ok(record?.map(|record| record.document)),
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
            let document = document(&followed.table.name, &key, fields, change.clone())?;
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
        let collection = self.follower.db.collection(&followed.collection);
        let mut records = Pages::new(&collection);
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
        (self.whole, self.is_urgent) = (Size::default(), false);
        self.follower.progress.reach(self.reached, self.oldest_us.take());
        Ok(())
    }

    fn commit(&mut self, count: usize, partial: Option<Partial>) -> Result<()> {
        let position = Position { lsn: Some(self.reached), partial };
        if count == 0 && position == self.journal.position {
            return Ok(());
        }
        let mut writes = OperationList::default();
        for Revision { table, key, document } in self.pending.drain(..count) {
            writes.put(&self.journal.source.tables[table].collection, &key, document, None);
        }
        (self.newest, self.indexed) = (HashMap::new(), 0);
        self.journal.commit(writes, position).map_err(|error| match error.retryable() {
            true => error,
            false => {
                error.note("the changes stay in the slot; correct this, and start follow again")
            }
        })?;
        self.link.stored.store(self.reached.0, Ordering::Release);
        self.committed_us = self.follower.progress.now_us();
        self.follower.progress.update(|status| status.changes += count as u64);
        Ok(())
    }
}
