//! Runs the stream with three threads: the reader, the writer, and a watcher of the slot and the catalog.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::channel;

use blockdb::Result;

use super::Follower;
use super::reader::Reader;
use super::writer::Writer;
use crate::client::{Connection, Mode};
use crate::history::journal::{Journal, Source};
use crate::lsn::Lsn;
use crate::progress::{Phase, Progress};
use crate::source::publication::Publication;
use crate::source::server::{self, Server};
use crate::source::slot::{self, Slot};
use crate::source::table::Drift;
use crate::source::{catalog, connect, passing};
use crate::threads::{self, pause_ms};

const TICK_MS: u64 = 20;
const MEASURE_INTERVAL_US: u64 = 250_000;
/// The catalog is read at most this often, and for at most a fiftieth of the time.
const CATALOG_INTERVAL_US: u64 = 1_000_000;
const CATALOG_SHARE: u64 = 50;
/// PostgreSQL needs a moment to release the slot of a connection that has ended.
const START_ATTEMPTS: u32 = 100;

/// What the threads share.
#[derive(Default)]
pub(super) struct Link {
    /// Set by the first thread that ends.
    has_ended: AtomicBool,
    /// The position that BlockDB has acknowledged. Only this one is confirmed to PostgreSQL.
    pub stored: AtomicU64,
    /// The size of the items between reader and writer.
    pub queued_bytes: AtomicUsize,
}

impl Link {
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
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

/// Stores exactly the transactions before `until`. Without it, returns when the tables or the publication have changed.
pub(super) fn stream(
    follower: Follower<'_>,
    sql: &mut Connection,
    server: &Server,
    journal: &mut Journal<'_>,
    until: Option<Lsn>,
) -> Result<()> {
    let (name, position, source) =
        (follower.settings.slot(), journal.position, journal.source.clone());
    let start = position.lsn.expect("a slot was created before the stream");
    let connection = start_replication(follower, &name, start)?;
    // PostgreSQL silently starts at the slot's position if that is later. From now on, no other session can move it.
    if measure(follower.progress, sql, &name)?.is_none_or(|slot| slot.confirmed > Some(start)) {
        return Err(passing(format!("the slot {name} has moved")));
    }
    follower.progress.enter(Phase::Following);
    follower.progress.reach(start, None);

    let link = &Link { stored: AtomicU64::new(start.0), ..Link::default() };
    let (items, received) = channel();
    let reader = Reader::new(follower, link, &source, position, until, connection, items);
    std::thread::scope(|scope| {
        let (threads, written) = link.ending(|| -> Result<_> {
            let reader = threads::spawn(scope, "postgres-read", || link.ending(|| reader.run()))?;
            let known = until.is_none().then_some(&source);
            let watch = move || link.ending(|| watch(follower, link, sql, server, known));
            let watcher = threads::spawn(scope, "postgres-watch", watch)?;
            Ok((
                [reader, watcher],
                Writer::new(follower, link, journal, until.is_some()).run(received),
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

fn start_replication(follower: Follower<'_>, name: &str, start: Lsn) -> Result<Connection> {
    let mut connection = connect(&follower.settings.address, Mode::Replication)?;
    let mut attempts = 1;
    while let Err(error) = connection.start_copy_both(&slot::start_command(name, start)) {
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

/// Returns when the catalog differs from `known`. The stream shows neither changes of the publication, nor those of a
/// table without writes.
fn watch(
    follower: Follower<'_>,
    link: &Link,
    sql: &mut Connection,
    server: &Server,
    known: Option<&Source>,
) -> Result<()> {
    let (progress, name) = (follower.progress, follower.settings.slot());
    let (mut measure_us, mut catalog_us) = (0, progress.now_us() + CATALOG_INTERVAL_US);
    while !link.has_ended() && !follower.is_stopped() {
        let now_us = progress.now_us();
        if now_us >= measure_us {
            measure(progress, sql, &name)?;
            measure_us = now_us + MEASURE_INTERVAL_US;
        }
        if let Some(known) = known.filter(|_| now_us >= catalog_us) {
            if has_changed(sql, server, &name, known)? {
                break;
            }
            catalog_us =
                now_us + CATALOG_INTERVAL_US.max((progress.now_us() - now_us) * CATALOG_SHARE);
        }
        pause_ms(TICK_MS);
    }
    Ok(())
}

fn has_changed(sql: &mut Connection, server: &Server, name: &str, known: &Source) -> Result<bool> {
    let Some(publication) = Publication::read(sql, name)? else { return Ok(true) };
    let mut tables = known.active().zip(catalog::by_names(sql, server, &known.names())?);
    let has_same_tables = tables.all(|(followed, found)| {
        found.is_some_and(|found| {
            found.problems.is_empty()
                && publication.membership(found.table.oid) == followed.membership
                && followed.drift(&found.table) == Drift::None
        })
    });
    Ok(!has_same_tables || known.publication != Some((publication.oid, publication.changed_by)))
}
