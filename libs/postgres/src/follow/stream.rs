//! Runs the stream with four threads: the reader, the copier, the writer, and a watcher of the slot and the catalog.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{channel, sync_channel};

use blockdb::Result;
use blockdb::hosting::system::Mutex;

use super::Follower;
use super::copier::{Copier, Task};
use super::copies::Copies;
use super::prepare::{Catalog, Prepared};
use super::reach::Look;
use super::reader::{Reader, Span};
use super::writer::Writer;
use crate::client::{Connection, Mode};
use crate::history::journal::Source;
use crate::history::marks;
use crate::lsn::Lsn;
use crate::progress::{Phase, Progress};
use crate::source::server::{self, Server};
use crate::source::slot::{self, Slot};
use crate::source::{NOW_US, evaluate, passing};
use crate::threads::{self, pause_ms};

const TICK_MS: u64 = 20;
const MEASURE_INTERVAL_US: u64 = 250_000;
/// The catalog is read at most this often, and for at most a fiftieth of the time.
const CATALOG_INTERVAL_US: u64 = 1_000_000;
const CATALOG_SHARE: u64 = 50;
/// A table that was locked is published again after this time.
const REPUBLISH_US: u64 = 5_000_000;
/// PostgreSQL needs a moment to release the slot of a connection that has ended.
const START_ATTEMPTS: u32 = 100;

/// What the threads share.
#[derive(Default)]
pub(super) struct Link {
    /// Set by the first thread that ends.
    has_ended: AtomicBool,
    /// The position that BlockDB has acknowledged. Only this one is confirmed to PostgreSQL.
    pub stored: AtomicU64,
    /// No later position is confirmed, because PostgreSQL may have begun to count the follower as a synchronous standby.
    pub confirmable: AtomicU64,
    /// The last look that found the catalog unchanged.
    pub look: Mutex<Look>,
    /// Held from the beginning of a look until its result is known.
    looking: Mutex<()>,
    /// Whether `compare` waits for the next one.
    pub wants_look: AtomicBool,
    /// The size of the items between reader and writer.
    pub queued_bytes: AtomicUsize,
}

impl Link {
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    pub fn end(&self) -> &AtomicBool {
        &self.has_ended
    }

    /// The last look, after the end of a running one. No later look can miss a migration that the caller has seen.
    pub fn completed_look(&self) -> Look {
        let _looking = self.looking.lock();
        *self.look.lock()
    }

    fn ending<T>(&self, work: impl FnOnce() -> T) -> T {
        struct End<'l>(&'l Link);
        impl Drop for End<'_> {
            fn drop(&mut self) {
                self.0.has_ended.store(true, Ordering::Relaxed);
            }
        }
        let _end = End(self);
        work()
    }
}

/// Stores exactly the transactions before `until`. Without it, also runs the copies, and returns when the tables or
/// the publication have changed.
pub(super) fn stream(
    follower: Follower<'_>,
    sql: &mut Connection,
    Prepared { journal, catalog, .. }: &mut Prepared<'_>,
    copies: &mut Copies,
    until: Option<Lsn>,
) -> Result<()> {
    let name = follower.settings.slot();
    let position = journal.position;
    let source = journal.source.clone();
    let start = position.lsn.expect("a slot was created before the stream");
    let connection = start_replication(follower, &catalog.server, sql, start)?;
    // PostgreSQL silently starts at the slot's position if that is later. From now on, no other session can move it.
    if measure(follower.progress, sql, &name)?.is_none_or(|slot| slot.confirmed > Some(start)) {
        return Err(passing(format!("the slot {name} has moved")));
    }
    copies.resume(journal)?;
    let mut tasks = VecDeque::new();
    let mut rows = (0, 0);
    let catalog = &*catalog;
    for (index, followed) in source.tables.iter().enumerate().filter(|_| until.is_none()) {
        if let Some(run) = copies.of(followed).filter(|run| !run.is_sweeping()) {
            rows = (rows.0 + run.cursor.rows, rows.1 + catalog.of(followed).rows_estimated);
            tasks.push_back(Task::new(
                index,
                followed,
                run.cursor.after.clone(),
                follower.progress.now_us(),
            ));
        }
    }
    follower.progress.update(|status| (status.rows_copied, status.rows_estimated) = rows);
    follower.progress.enter(if source.needs_copy() { Phase::Copying } else { Phase::Following });
    follower.progress.reach(start, None);

    let look = Mutex::new(Look { time_us: catalog.server.now_us, wal_end: None });
    let link = &Link { stored: start.0.into(), look, ..Link::default() };
    let (items, received) = channel();
    let span = Span { start: position, until };
    let reader = Reader::new(follower, link, &source, catalog, span, connection, items);
    let (ranges, copied) = sync_channel(1);
    let copier = Copier { follower, link, catalog, tasks, ranges };
    std::thread::scope(|scope| {
        let (threads, written) = link.ending(|| -> Result<_> {
            let reader = threads::spawn(scope, "postgres-read", || link.ending(|| reader.run()))?;
            let known = until.is_none().then_some(&source);
            let watch = move || link.ending(|| watch(follower, link, sql, catalog, known));
            let watcher = threads::spawn(scope, "postgres-watch", watch)?;
            threads::spawn(scope, "postgres-copy", || copier.run())?;
            Ok((
                [reader, watcher],
                Writer::new(follower, link, journal, copies, copied, until.is_some()).run(received),
            ))
        })?;
        threads.into_iter().map(threads::join).fold(written, Result::and)
    })?;
    follower.check_stop()?;
    assert!(
        until.is_none() || until == journal.position.lsn,
        "only an error or a stop ends the stream early"
    );
    Ok(())
}

pub(super) fn start_replication(
    follower: Follower<'_>,
    server: &Server,
    sql: &mut Connection,
    start: Lsn,
) -> Result<Connection> {
    let name = &follower.settings.slot();
    let mut connection = follower.supervisor(server).connect(Mode::Replication)?;
    let lacks_failover = Slot::read(sql, name)?.is_some_and(|slot| slot.lacks_failover);
    let begin = |connection: &mut Connection| {
        if lacks_failover {
            connection.query(&slot::failover_command(name))?;
        }
        connection.start_copy_both(&slot::start_command(name, start))
    };
    let mut attempts = 1;
    while let Err(error) = begin(&mut connection) {
        if !slot::is_in_use(&connection) {
            return Err(error);
        }
        if attempts == START_ATTEMPTS || follower.is_stopped() {
            return Err(passing(error.detail()));
        }
        attempts += 1;
        pause_ms(TICK_MS);
    }
    Ok(connection)
}

/// Reports the delay and the retained WAL.
pub(super) fn measure(
    progress: &Progress,
    sql: &mut Connection,
    name: &str,
) -> Result<Option<Slot>> {
    progress.server_is_at(server::wal_end(sql)?);
    let slot = Slot::read(sql, name)?;
    progress.update(|status| {
        status.retained_bytes = slot.as_ref().and_then(|slot| slot.retained_bytes)
    });
    Ok(slot)
}

/// With `known`, returns when the catalog has changed. The stream shows neither changes of the publication, nor those of a
/// table without writes.
fn watch(
    follower: Follower<'_>,
    link: &Link,
    sql: &mut Connection,
    catalog: &Catalog,
    known: Option<&Source>,
) -> Result<()> {
    let progress = follower.progress;
    let name = follower.settings.slot();
    let mut measure_us = 0;
    let mut catalog_us = progress.now_us() + CATALOG_INTERVAL_US;
    let republish_us = catalog.is_unfinished.then(|| progress.now_us() + REPUBLISH_US);
    let mut is_last = false;
    while !link.has_ended() && !is_last {
        // A last look lets the history cover the time up to the stop.
        is_last = follower.is_stopped();
        let now_us = progress.now_us();
        if now_us >= measure_us {
            link.confirmable.store(server::confirmable(sql)?.0, Ordering::Release);
            measure(progress, sql, &name)?;
            measure_us = now_us + MEASURE_INTERVAL_US;
        }
        let is_due =
            link.wants_look.swap(false, Ordering::Relaxed) || is_last || now_us >= catalog_us;
        if let Some(known) = known.filter(|_| is_due) {
            let looking = link.looking.lock();
            let time_us = evaluate(sql, NOW_US)?;
            if catalog.has_changed(sql, &name)?
                || republish_us.is_some_and(|due_us| now_us >= due_us)
            {
                break;
            }
            let wal_end = evaluate(sql, "pg_current_wal_insert_lsn()")?;
            *link.look.lock() = Look { time_us, wal_end };
            drop(looking);
            marks::carry_all(follower.db, known)?;
            catalog_us =
                now_us + CATALOG_INTERVAL_US.max((progress.now_us() - now_us) * CATALOG_SHARE);
        }
        pause_ms(TICK_MS);
    }
    Ok(())
}
