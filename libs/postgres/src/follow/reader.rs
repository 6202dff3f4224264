//! Receives the stream, converts it, and confirms the position that the writer has stored.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::Duration;

use blockdb::{Error, Result, Timestamp};

use super::Follower;
use super::first_names::FirstNames;
use super::migration::Migration;
use super::prepare::Catalog;
use super::stream::Link;
use super::transaction::{AUTHOR, Item, Target, Transaction};
use crate::client::{Connection, Mode};
use crate::history::followed::{Followed, Verdict};
use crate::history::journal::{Position, Source};
use crate::history::layout::Layout;
use crate::lsn::Lsn;
use crate::pgoutput::{Cell, Frame, Message, Relation, SentColumn, malformed, status_update};
use crate::source::server::{LOOK, MARK};
use crate::source::table::Table;
use crate::source::{catalog, connect, passing};
use crate::threads::pause_ms;
use crate::values::Types;

/// Items are passed on in chunks, after this time or at this size.
const CHUNK_MS: u64 = 10;
const CHUNK_BYTES: usize = 256 << 10;
/// The memory that an item needs in addition to its message.
const ITEM_BYTES: usize = 400;
/// The reader waits while the writer has this much to do.
const QUEUE_BYTES_MAX: usize = 4 << 20;
const REPORT_INTERVAL_US: u64 = 250_000;
/// The server answers each report, unless it is busy with a large transaction.
const SILENCE_US_MAX: u64 = 120_000_000;
/// A transaction takes its time before its place in the WAL, so the next one can have a slightly earlier time. It then gets the same time,
/// so that each period is a range of the log. A larger step is one of the clock, and stays visible.
const OVERTAKEN_US_MAX: i64 = 1_000_000;
const UNTRANSLATABLE: &str = "PostgreSQL cannot send this change, nor skip it; correct the value, run follow once with \
    --remove, and start it again, which records a gap";

/// Items, and their size in bytes.
pub(super) type Chunk = (Vec<Item>, usize);

/// The part of the WAL that a reader passes on.
pub(super) struct Span {
    pub start: Position,
    /// `None` if it has no end.
    pub until: Option<Lsn>,
}

pub(super) struct Reader<'a> {
    follower: Follower<'a>,
    link: &'a Link,
    source: &'a Source,
    /// The catalog as each look of this stream has found it.
    catalog: &'a Catalog,
    start: Position,
    until: Option<Lsn>,
    connection: Connection,
    chunks: Sender<Chunk>,
    chunk: Chunk,
    /// A session for the catalog, and its types.
    lookup: Option<(Connection, Types)>,
    /// The definitions that it has read, by OID, each with a position that precedes the reading.
    definitions: HashMap<u32, (Lsn, Option<Table>)>,
    /// The entries of `source` to which this stream has added first names, by index.
    amended: HashMap<usize, Followed>,
    /// By OID. `None` for a table whose changes are not stored, and an error while they cannot be.
    targets: HashMap<u32, Option<(usize, Result<Target>)>>,
    /// A partitioned table that was just described. The description of the partition with the next change follows.
    root: Option<usize>,
    /// The OIDs of the tables whose changes can be those of an excluded partition.
    mixed: Vec<u32>,
    transaction: Option<Transaction>,
    /// The last boundary that was passed on.
    received: Lsn,
    reported_us: u64,
    /// The time that the last transaction has got.
    time_us: i64,
}

impl<'a> Reader<'a> {
    pub fn new(
        follower: Follower<'a>,
        link: &'a Link,
        source: &'a Source,
        catalog: &'a Catalog,
        Span { start, until }: Span,
        connection: Connection,
        chunks: Sender<Chunk>,
    ) -> Self {
        Reader {
            follower,
            link,
            source,
            catalog,
            start,
            until,
            connection,
            chunks,
            chunk: Chunk::default(),
            lookup: None,
            definitions: HashMap::new(),
            amended: HashMap::new(),
            targets: HashMap::new(),
            root: None,
            mixed: Vec::new(),
            transaction: None,
            received: start.lsn.unwrap_or_default(),
            reported_us: 0,
            time_us: start.time_us.unwrap_or_default(),
        }
    }

    pub fn run(mut self) -> Result<()> {
        let result = self.read();
        // The transactions before an error are still stored.
        self.pass_on();
        result.map_err(|error| match self.connection.last_sqlstate() {
            Some("22P05") => error.note(UNTRANSLATABLE),
            // The publication is gone, and the next session names the remedy.
            Some("42704") => passing(error.detail()),
            _ => error,
        })
    }

    fn read(&mut self) -> Result<()> {
        let progress = self.follower.progress;
        let mut heard_us = progress.now_us();
        let mut passed_us = 0;
        while !self.link.has_ended() && Some(self.received) != self.until {
            let now_us = progress.now_us();
            if now_us - self.reported_us >= REPORT_INTERVAL_US {
                self.report()?;
            }
            if self.link.queued_bytes.load(Ordering::Relaxed) >= QUEUE_BYTES_MAX {
                heard_us = now_us;
                pause_ms(2);
                continue;
            }
            if let Some(bytes) = self.connection.receive(Duration::from_millis(CHUNK_MS))? {
                heard_us = now_us;
                self.chunk.1 += bytes.len() + ITEM_BYTES;
                let bytes = Frame::in_utf8(&bytes, self.connection.charset())?;
                self.take(Frame::decode(&bytes)?)?;
            } else if now_us - heard_us > SILENCE_US_MAX {
                return Err(passing("PostgreSQL has sent nothing for two minutes"));
            }
            if self.chunk.1 >= CHUNK_BYTES || now_us - passed_us >= CHUNK_MS * 1000 {
                self.pass_on();
                passed_us = now_us;
            }
        }
        Ok(())
    }

    fn pass_on(&mut self) {
        let chunk = std::mem::take(&mut self.chunk);
        if !chunk.0.is_empty() {
            self.link.queued_bytes.fetch_add(chunk.1, Ordering::Relaxed);
            // If the writer has ended, it reports its own error.
            drop(self.chunks.send(chunk));
        }
    }

    fn report(&mut self) -> Result<()> {
        self.reported_us = self.follower.progress.now_us();
        let [stored, allowed] =
            [&self.link.stored, &self.link.confirmable].map(|it| Lsn(it.load(Ordering::Acquire)));
        self.connection.send(&status_update(self.received.min(allowed), stored.min(allowed)))
    }

    fn take(&mut self, frame: Frame<'_>) -> Result<()> {
        let (sent_us, message) = match frame {
            Frame::Data { sent_us, message } => (sent_us, message),
            // A server that shuts down asks for replies until its last position is confirmed.
            Frame::KeepAlive { end, wants_reply } => {
                if self.transaction.is_none() {
                    self.boundary(end, None, wants_reply);
                }
                return Ok(());
            }
        };
        match message {
            Message::Begin { commit, .. } if self.until.is_some_and(|until| commit >= until) => {
                self.boundary(commit, None, true);
            }
            Message::Begin { commit, time_us, transaction } => {
                if !(time_us..=time_us.saturating_add(OVERTAKEN_US_MAX)).contains(&self.time_us) {
                    self.time_us = time_us;
                }
                self.transaction =
                    Some(Transaction::begin(transaction, commit, self.time_us, self.start.partial));
            }
            Message::Commit { end, time_us } => {
                let transaction = self.transaction.take().ok_or_else(outside)?;
                // Both times are the server's, so a difference between the clocks has no effect.
                let committed_us =
                    self.follower.progress.now_us() as i64 - (sent_us - time_us).max(0);
                self.boundary(
                    end,
                    Some(((transaction.commit(), time_us), committed_us)),
                    transaction.is_urgent,
                );
            }
            Message::Relation(relation) => {
                let receiver = self.source.receiver(relation.oid);
                if let Some(table) = self.root.filter(|_| receiver.is_none())
                    && !self.source.tables[table].table.has_partition(relation.oid)
                {
                    self.new_partition(table, relation.oid);
                }
                self.root = receiver.filter(|at| self.source.tables[*at].table.is_partitioned);
                if !self.mixed.contains(&relation.oid) {
                    let target = receiver.map(|at| self.target(at, &relation).map(|it| (at, it)));
                    self.targets.insert(relation.oid, target.transpose()?);
                }
            }
            Message::Insert { table, new } => self.change(table, "insert", None, Some(&new))?,
            Message::Update { table, old, new } => {
                self.change(table, "update", old.as_deref(), Some(&new))?
            }
            Message::Delete { table, old } => self.change(table, "delete", Some(&old), None)?,
            Message::Truncate { tables } => {
                self.root = None;
                let transaction = self.transaction.as_mut().ok_or_else(outside)?;
                if let Some(before) = transaction.count() {
                    let tables =
                        tables.into_iter().filter_map(|oid| self.source.receiver(oid)).collect();
                    self.chunk.0.push(Item::Truncate {
                        before,
                        tables,
                        change: transaction.change("truncate"),
                        time: Timestamp::from_micros(self.time_us),
                    });
                }
            }
            Message::Emitted { prefix, content } => {
                let transaction = self.transaction.as_mut().ok_or_else(outside)?;
                transaction.is_urgent |= prefix == MARK.as_bytes();
                if prefix == MARK.as_bytes() && content == LOOK.as_bytes() {
                    self.link.wants_look.store(true, Ordering::Relaxed);
                }
                if prefix == AUTHOR {
                    transaction.set_author(content);
                }
            }
            Message::Other => {}
        }
        Ok(())
    }

    /// Only the first change of a partition names it. So after that of an excluded one, all changes of the table are lost.
    fn new_partition(&mut self, table: usize, oid: u32) {
        self.chunk.0.push(Item::Partition { table, oid });
        let root = self.source.tables[table].table.oid;
        let has = |part| self.definitions[&root].1.iter().any(|now| now.has_partition(part));
        if let Some((name, _)) = self.source.skipped.iter().find(|it| it.1 == oid || has(it.1)) {
            let error = Error::invalid(format!("the excluded table {name} was attached to it"));
            self.targets.insert(root, Some((table, Err(error))));
            self.mixed.push(root);
        }
    }

    fn boundary(&mut self, end: Lsn, times: Option<((Lsn, i64), i64)>, is_urgent: bool) {
        let (last, committed_us) = times.unzip();
        // The server reports earlier positions while it reads the WAL before the start.
        self.received = self.until.map_or(end, |until| end.min(until)).max(self.received);
        let is_urgent = is_urgent || Some(self.received) == self.until;
        self.chunk.0.push(Item::Boundary { end: self.received, last, committed_us, is_urgent });
    }

    fn change(
        &mut self,
        oid: u32,
        op: &str,
        old: Option<&[Cell<'_>]>,
        new: Option<&[Cell<'_>]>,
    ) -> Result<()> {
        self.root = None;
        let transaction = self.transaction.as_mut().ok_or_else(outside)?;
        let target =
            self.targets.get(&oid).ok_or_else(|| malformed("a change precedes its table"))?;
        if let (Some(before), Some((table, target))) = (transaction.count(), target) {
            let lost = |error: &Error| Item::Lost {
                before,
                table: *table,
                reason: error.detail().to_owned(),
            };
            self.chunk.0.push(match target {
                Ok(target) => transaction
                    .item(before, *table, target, op, old, new)
                    .unwrap_or_else(|it| lost(&it)),
                Err(error) => lost(error),
            });
        }
        Ok(())
    }

    /// PostgreSQL describes a table again after each change of it, also after one that only rewrites its rows.
    fn target(&mut self, index: usize, relation: &Relation) -> Result<Result<Target>> {
        let followed = &self.source.tables[index];
        let address = &self.follower.settings.address;
        let is_known = followed.matches(relation);
        let (sql, types) = match self.lookup.take().filter(|_| is_known) {
            Some(lookup) => self.lookup.insert(lookup),
            None => {
                let mut sql = connect(address, Mode::Sql)?;
                let types = Types::load(&mut sql)?;
                self.lookup.insert((sql, types))
            }
        };
        // The description is repeated for each partition, so one reading serves all transactions before it.
        let commit = self.transaction.as_ref().ok_or_else(outside)?.commit();
        if self.definitions.get(&relation.oid).is_none_or(|(read, _)| *read <= commit) {
            let read = Lsn(self.link.confirmable.load(Ordering::Acquire));
            self.definitions.insert(relation.oid, (read, catalog::by_oid(sql, relation.oid)?));
        }
        let current = self.definitions[&relation.oid].1.clone();
        let replaced = followed.replaced(relation, current.as_ref());
        // A migration after the last look cannot have changed a commit before it. Its warning would not cover that commit either.
        let precedes_look = self.time_us < self.link.completed_look().time_us;
        let latest_possible = if precedes_look && followed.membership.is_some() {
            Some(&self.catalog.of(followed).table)
        } else {
            current.as_ref()
        };
        let migration = Migration::of(followed, latest_possible, relation, commit);
        self.chunk.0.push(Item::Described { table: index, migration });
        // The journal gets the exclusions of an attached table only with the next look at the catalog.
        let is_attached =
            |it: &&Followed| current.iter().any(|now| now.has_partition(it.table.oid));
        let attached: Vec<&Followed> = self.source.tables.iter().filter(is_attached).collect();
        let current = if is_known { Some(followed.table.clone()) } else { current };
        let latest = self.amended.get(&index).unwrap_or(followed);
        if !is_known && let Some(names) = FirstNames::of(latest, current.as_ref(), relation, commit)
        {
            names.apply(self.amended.entry(index).or_insert_with(|| followed.clone()));
            self.chunk.0.push(Item::Renamed { table: index, names });
        }
        let followed = self.amended.get(&index).unwrap_or(followed);
        let mut verdicts = followed.verdicts(relation, current.as_ref());
        for (verdict, sent) in verdicts.iter_mut().zip(&relation.columns) {
            if attached.iter().any(|it| it.excludes(&sent.name)) {
                *verdict = Verdict::Excluded;
            }
        }
        let is_explained = |sent: &SentColumn| {
            let has_it = |table: &Table| {
                table.sent().any(|c| c.name == sent.name && c.type_oid == sent.type_oid)
            };
            has_it(&followed.table) || current.as_ref().is_some_and(has_it)
        };
        if verdicts.contains(&Verdict::Doubtful) || !relation.columns.iter().all(is_explained) {
            let columns = relation.columns.iter().map(|column| column.name.clone()).collect();
            self.chunk.0.push(Item::Irregular { table: index, columns });
        }
        let layout = Layout::of_relation(followed, current.as_ref(), relation, &verdicts, types);
        Ok(layout.map(|layout| Target {
            layout,
            links_keys: !followed.has_personal_keys,
            replaced,
        }))
    }
}

fn outside() -> Error {
    malformed("a message is outside of a transaction")
}
