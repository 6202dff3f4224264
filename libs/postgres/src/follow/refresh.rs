//! Brings collections to the state of a snapshot: at the start, after a gap, and after a table was altered.
//!
//! The stream first runs exactly to the snapshot's position. Then each difference is one that the stream does not have. Only
//! differences are stored, so an interrupted copy begins again without doubling rows.

use std::sync::mpsc::{SyncSender, sync_channel};

use blockdb::{Code, Collection, Document, Object, OperationList, Result};

use super::Follower;
use super::prepare::Prepared;
use super::stream::stream;
use crate::client::Connection;
use crate::history::followed::{Followed, Rows};
use crate::history::journal::{Event, Journal, Position, texts};
use crate::history::layout::document;
use crate::history::merge::{Pair, differing, key_fields, merge};
use crate::progress::Phase;
use crate::source::server::{self, Server};
use crate::source::snapshot::Snapshot;
use crate::source::table::{Drift, Table};
use crate::source::{passing, refuse, slot};
use crate::threads;

/// The size of one commit of a copy.
const BATCH_ROWS: usize = 10_000;
const BATCH_BYTES: usize = 4 << 20;

/// Returns false if there was nothing to do.
pub(super) fn refresh(
    follower: Follower<'_>,
    sql: &mut Connection,
    prepared: &mut Prepared<'_>,
) -> Result<bool> {
    let Prepared { server, journal, tables, .. } = prepared;
    let drifts =
        journal.source.active().zip(tables.iter()).map(|(followed, table)| followed.drift(table));
    let drift = drifts.max().unwrap_or(Drift::None);
    let has_slot = journal.position.lsn.is_some();
    if has_slot && drift != Drift::Rows && !journal.source.needs_snapshot() {
        if drift == Drift::Definition {
            let until = server::mark(sql)?;
            stream(follower, sql, server, journal, Some(until))?;
            adopt(journal, tables.iter(), journal.position)?;
        }
        return Ok(drift == Drift::Definition);
    }

    let (name, names) = (follower.settings.slot(), journal.source.names());
    if has_slot {
        refuse(&Server::read(sql)?.problems(1))?;
    } else {
        slot::remove(sql, &name)?;
    }
    let lasting = (!has_slot).then_some(name.as_str());
    let mut snapshot = Snapshot::take(follower.supervisor(), server, &names, lasting)?;
    if journal
        .source
        .active()
        .zip(&snapshot.tables)
        .any(|(known, found)| known.table.oid != found.table.oid)
    {
        return Err(passing("a table was replaced while the snapshot began"));
    }
    if has_slot {
        server::mark(sql)?;
        stream(follower, sql, server, journal, Some(snapshot.lsn))?;
    }
    let position = Position { lsn: Some(snapshot.lsn), partial: None };
    adopt(journal, snapshot.tables.iter().map(|described| &described.table), position)?;

    let indexes = (0..journal.source.tables.len())
        .filter(|at| journal.source.tables[*at].membership.is_some());
    let pending = indexes
        .zip(&snapshot.tables)
        .filter(|(at, _)| journal.source.tables[*at].rows != Rows::Current);
    let (pending, estimates): (Vec<usize>, Vec<u64>) =
        pending.map(|(at, d)| (at, d.rows_estimated)).unzip();
    follower
        .progress
        .update(|status| (status.rows_copied, status.rows_estimated) = (0, estimates.iter().sum()));
    for index in pending {
        follower.progress.enter(Phase::Copying);
        copy(follower, sql, journal, &mut snapshot, index)?;
    }
    Ok(true)
}

/// Records the definitions that hold at `position`.
fn adopt<'t>(
    journal: &mut Journal<'_>,
    tables: impl Iterator<Item = &'t Table>,
    position: Position,
) -> Result<()> {
    let columns =
        |table: &Table| texts(table.columns.iter().map(|c| format!("{} {}", c.name, c.type_name)));
    let (mut source, mut events) = (journal.source.clone(), Vec::new());
    for (followed, table) in source.tables.iter_mut().filter(|f| f.membership.is_some()).zip(tables)
    {
        if followed.drift(table) != Drift::None {
            let event = Event::about("table_altered", followed)
                .with("columns_before", columns(&followed.table));
            let event = event.with("columns", columns(table)).with("key", texts(table.key.clone()));
            events.push(event.with("partitions", table.partitions.len() as i64));
        }
        followed.adopt(table);
    }
    journal.record(source, position, events)
}

/// Stores the differences of one table. One thread reads and compares, and this one commits.
fn copy(
    follower: Follower<'_>,
    sql: &mut Connection,
    journal: &mut Journal<'_>,
    snapshot: &mut Snapshot,
    index: usize,
) -> Result<()> {
    let mut source = journal.source.clone();
    let followed = &source.tables[index];
    let mut change = Object::new();
    change.insert("op", "snapshot");
    change.insert("lsn", snapshot.lsn.to_string());
    change.insert("time", snapshot.time);
    let (batches, received) = sync_channel(0);
    let collection = follower.db.collection(&followed.collection);
    let mut copier = Copier {
        follower,
        followed,
        collection: &collection,
        change,
        batches,
        batch: OperationList::default(),
        bytes: 0,
        rows: 0,
        unreported: 0,
    };
    let (name, mut revisions) = (follower.settings.slot(), 0);
    let rows = std::thread::scope(|scope| {
        let collection = &collection;
        let reader = threads::spawn(scope, "postgres-copy", move || {
            let Snapshot { sql, types, .. } = snapshot;
            let read = |sql: &mut Connection| {
                merge(sql, types, &followed.table, followed, collection, |pair| copier.take(pair))
            };
            follower.supervisor().run(sql, read)?;
            copier.send().map(|()| copier.rows)
        })?;
        let written = received.into_iter().try_for_each(|batch: OperationList| {
            revisions += batch.len();
            journal.commit(batch, journal.position)?;
            super::stream::measure(follower.progress, sql, &name).map(drop)
        });
        written.and(threads::join(reader))
    })?;
    let event = Event::about("snapshot", followed)
        .with("rows", rows as i64)
        .with("revisions", revisions as i64);
    let note = format!(
        "read {rows} rows of {}, and stored {revisions} in {}",
        followed.table.name, followed.collection
    );
    source.tables[index].rows = Rows::Current;
    journal.record(source, journal.position, vec![event])?;
    follower.progress.inform(&note);
    Ok(())
}

struct Copier<'a> {
    follower: Follower<'a>,
    followed: &'a Followed,
    collection: &'a Collection,
    change: Object,
    batches: SyncSender<OperationList>,
    batch: OperationList,
    bytes: usize,
    rows: u64,
    unreported: u64,
}

impl Copier<'_> {
    fn take(&mut self, pair: Pair) -> Result<()> {
        self.follower.check_stop()?;
        self.rows += u64::from(pair.row.is_some());
        self.unreported += u64::from(pair.row.is_some());
        let key = pair.key.clone();
        if let Some(document) = self.revision(pair)? {
            self.bytes += key.len() + document.len_bytes();
            self.batch.put(&self.followed.collection, &key, document, None);
        }
        let is_full = self.batch.len().max(self.unreported as usize) >= BATCH_ROWS
            || self.bytes >= BATCH_BYTES;
        if is_full { self.send() } else { Ok(()) }
    }

    /// The revision that makes the record equal to the row.
    fn revision(&self, Pair { key, row, record }: Pair) -> Result<Option<Document>> {
        let stored = record.map(|record| record.document.try_to_object()).transpose()?;
        let (table, mut change) = (&self.followed.table, self.change.clone());
        let fields = match (row, stored) {
            (Some(row), Some(stored)) if differing(&row, &stored).next().is_some() => row,
            (Some(row), None) if !self.is_erased(&key)? => row,
            (None, Some(stored)) => {
                change.insert("ended", true);
                key_fields(&stored, &table.key)
            }
            _ => return Ok(None),
        };
        document(&table.name, &key, fields, change).map(Some)
    }

    /// A later snapshot must not bring an erased row back.
    fn is_erased(&self, key: &str) -> Result<bool> {
        if self.followed.rows == Rows::Absent {
            return Ok(false);
        }
        // Such a collection does not know its erased keys. But if it has received all keys, only an erasure explains one
        // that it lacks.
        if self.followed.has_personal_keys && self.followed.rows == Rows::OtherColumns {
            return Ok(true);
        }
        match self.collection.get(key) {
            Err(error) if error.code() == Code::Erased => Ok(true),
            found => found.map(|_| false),
        }
    }

    fn send(&mut self) -> Result<()> {
        let rows = std::mem::take(&mut self.unreported);
        self.follower.progress.update(|status| status.rows_copied += rows);
        self.bytes = 0;
        let batch = std::mem::take(&mut self.batch);
        if !batch.is_empty() && self.batches.send(batch).is_err() {
            return Err(passing("the copy was ended, because a commit has failed"));
        }
        Ok(())
    }
}
