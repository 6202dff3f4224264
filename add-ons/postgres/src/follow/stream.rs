//! Runs the stream with four threads: the reader, the copier, the writer, and a watcher of the slot and the
//! catalog. The journal is the collection in which the follower keeps its position and its tables.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{channel, sync_channel};

use blockdb::Result;
use blockdb::unstable::system::Mutex;

use super::FollowerContext;
use super::copier::{Copier, CopyTask};
use super::copies::ActiveCopies;
use super::prepare::{CatalogSnapshot, PreparedSession};
use super::reader::{StreamReader, WalRange};
use super::watermark::CatalogCheck;
use super::writer::StreamWriter;
use crate::client::{Connection, ConnectionMode};
use crate::history::journal::SourceState;
use crate::history::personal_data_marks;
use crate::lsn::Lsn;
use crate::progress::{FollowerPhase, FollowerProgress};
use crate::scoped_threads::{self, sleep_ms};
use crate::source::server::{self, ServerInfo};
use crate::source::slot::{self, Slot};
use crate::source::{NOW_US_SQL, query_scalar, transient_error};

const TICK_MS: u64 = 20;
const LAG_MEASURE_INTERVAL_US: u64 = 250_000;
/// The catalog is read at most this often, and for at most a fiftieth of the time.
const CATALOG_INTERVAL_US: u64 = 1_000_000;
const CATALOG_INTERVAL_FACTOR: u64 = 50;
/// A table that was locked is published again after this time.
const REPUBLISH_DELAY_US: u64 = 5_000_000;
/// PostgreSQL needs a moment to release the slot of a connection that has ended.
const START_ATTEMPTS_MAX: u32 = 100;

/// What the threads share.
#[derive(Default)]
pub(super) struct SharedStreamState {
    /// Set by the first thread that ends.
    has_ended: AtomicBool,
    /// The position that BlockDB has acknowledged. Only this one is confirmed to PostgreSQL.
    pub stored_lsn: AtomicU64,
    /// No later position is confirmed, because PostgreSQL may have begun to count the follower as a synchronous standby.
    pub confirmable_lsn: AtomicU64,
    /// The last check that found the catalog unchanged.
    pub last_catalog_check: Mutex<CatalogCheck>,
    /// Held from the beginning of a catalog check until its result is known.
    catalog_check_lock: Mutex<()>,
    /// Whether a comparison of the tables with their histories waits for the next catalog check.
    pub is_catalog_check_requested: AtomicBool,
    /// The size of the items between reader and writer.
    pub queued_bytes: AtomicUsize,
}

impl SharedStreamState {
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    pub fn stop_flag(&self) -> &AtomicBool {
        &self.has_ended
    }

    /// Waits for a running catalog check, and returns the last one. No later check can miss a migration that the
    /// caller has seen.
    pub fn completed_catalog_check(&self) -> CatalogCheck {
        let _check_guard = self.catalog_check_lock.lock();
        *self.last_catalog_check.lock()
    }

    fn run_then_stop<T>(&self, work: impl FnOnce() -> T) -> T {
        struct StopOnDrop<'l>(&'l SharedStreamState);
        impl Drop for StopOnDrop<'_> {
            fn drop(&mut self) {
                self.0.has_ended.store(true, Ordering::Relaxed);
            }
        }
        let _stop_guard = StopOnDrop(self);
        work()
    }
}

/// Stores exactly the transactions before `until`. Without it, also runs the copies, and returns when the tables or
/// the publication have changed.
pub(super) fn run_stream(
    follower: FollowerContext<'_>,
    conn: &mut Connection,
    PreparedSession { journal, catalog, .. }: &mut PreparedSession<'_>,
    copies: &mut ActiveCopies,
    until: Option<Lsn>,
) -> Result<()> {
    let slot_name = follower.settings.slot_name();
    let position = journal.position;
    let source = journal.source.clone();
    let start = position.lsn.expect("a slot was created before the stream");
    let connection = start_replication(follower, &catalog.server, conn, start)?;
    // PostgreSQL silently starts at the slot's position if that is later. From now on, no other session can move it.
    if measure_slot_lag(follower.progress, conn, &slot_name)?
        .is_none_or(|slot| slot.confirmed > Some(start))
    {
        return Err(transient_error(format!("the slot {slot_name} has moved")));
    }
    copies.resume(journal)?;
    let mut tasks = VecDeque::new();
    let mut rows_copied_and_estimated = (0, 0);
    let catalog = &*catalog;
    for (index, followed_table) in source.tables.iter().enumerate().filter(|_| until.is_none()) {
        if let Some(copy_state) = copies
            .get_mut(followed_table)
            .filter(|copy_state| !copy_state.is_deleting_stale_records())
        {
            rows_copied_and_estimated = (
                rows_copied_and_estimated.0 + copy_state.cursor.rows,
                rows_copied_and_estimated.1 + catalog.description_of(followed_table).rows_estimated,
            );
            tasks.push_back(CopyTask::new(
                index,
                followed_table,
                copy_state.cursor.last_key.clone(),
                follower.progress.now_us(),
            ));
        }
    }
    follower.progress.update_status(|status| {
        (status.rows_copied, status.rows_estimated) = rows_copied_and_estimated
    });
    follower.progress.enter_phase(if source.needs_copy() {
        FollowerPhase::Copying
    } else {
        FollowerPhase::Following
    });
    follower.progress.record_stored_lsn(start, None);

    let last_catalog_check =
        Mutex::new(CatalogCheck { time_us: catalog.server.now_us, wal_end: None });
    let shared = &SharedStreamState {
        stored_lsn: start.0.into(),
        last_catalog_check,
        ..SharedStreamState::default()
    };
    let (item_sender, item_receiver) = channel();
    let wal_range = WalRange { start: position, until };
    let reader =
        StreamReader::new(follower, shared, &source, catalog, wal_range, connection, item_sender);
    let (range_sender, range_receiver) = sync_channel(1);
    let copier = Copier { follower, shared, catalog, tasks, range_sender };
    std::thread::scope(|scope| {
        let (threads, writer_result) = shared.run_then_stop(|| -> Result<_> {
            let reader = scoped_threads::spawn(scope, "postgres-read", || {
                shared.run_then_stop(|| reader.run())
            })?;
            let watched_source = until.is_none().then_some(&source);
            let watch = move || {
                shared.run_then_stop(|| {
                    watch_slot_and_catalog(follower, shared, conn, catalog, watched_source)
                })
            };
            let watcher = scoped_threads::spawn(scope, "postgres-watch", watch)?;
            scoped_threads::spawn(scope, "postgres-copy", || copier.run())?;
            Ok((
                [reader, watcher],
                StreamWriter::new(
                    follower,
                    shared,
                    journal,
                    copies,
                    range_receiver,
                    until.is_some(),
                )
                .run(item_receiver),
            ))
        })?;
        threads.into_iter().map(scoped_threads::join).fold(writer_result, Result::and)
    })?;
    follower.check_not_stopped()?;
    assert!(
        until.is_none() || until == journal.position.lsn,
        "only an error or a stop ends the stream early"
    );
    Ok(())
}

pub(super) fn start_replication(
    follower: FollowerContext<'_>,
    server: &ServerInfo,
    conn: &mut Connection,
    start: Lsn,
) -> Result<Connection> {
    let slot_name = &follower.settings.slot_name();
    let mut connection =
        follower.statement_supervisor(server).connect(ConnectionMode::Replication)?;
    let needs_failover_enabled =
        Slot::read(conn, slot_name)?.is_some_and(|slot| slot.lacks_failover);
    let start_streaming = |connection: &mut Connection| {
        if needs_failover_enabled {
            connection.query(&slot::enable_failover_command(slot_name))?;
        }
        connection.start_copy_both(&slot::start_command(slot_name, start))
    };
    let mut attempts = 1;
    while let Err(error) = start_streaming(&mut connection) {
        if !slot::last_error_is_slot_in_use(&connection) {
            return Err(error);
        }
        if attempts == START_ATTEMPTS_MAX || follower.is_stopped() {
            return Err(transient_error(error.detail()));
        }
        attempts += 1;
        sleep_ms(TICK_MS);
    }
    Ok(connection)
}

/// Reports the delay and the retained WAL.
pub(super) fn measure_slot_lag(
    progress: &FollowerProgress,
    conn: &mut Connection,
    name: &str,
) -> Result<Option<Slot>> {
    progress.record_server_lsn(server::wal_end(conn)?);
    let slot = Slot::read(conn, name)?;
    progress.update_status(|status| {
        status.retained_bytes = slot.as_ref().and_then(|slot| slot.retained_bytes)
    });
    Ok(slot)
}

/// With `watched_source`, returns when the catalog has changed. The stream shows neither changes of the
/// publication, nor those of a table without writes.
fn watch_slot_and_catalog(
    follower: FollowerContext<'_>,
    shared: &SharedStreamState,
    conn: &mut Connection,
    catalog: &CatalogSnapshot,
    watched_source: Option<&SourceState>,
) -> Result<()> {
    let progress = follower.progress;
    let name = follower.settings.slot_name();
    let mut next_measure_us = 0;
    let mut next_catalog_check_us = progress.now_us() + CATALOG_INTERVAL_US;
    let republish_due_us =
        catalog.is_publication_incomplete.then(|| progress.now_us() + REPUBLISH_DELAY_US);
    let mut is_last_iteration = false;
    let mut mark_notes = Vec::new();
    while !shared.has_ended() && !is_last_iteration {
        // A last catalog check lets the history cover the time up to the stop.
        is_last_iteration = follower.is_stopped();
        let now_us = progress.now_us();
        if now_us >= next_measure_us {
            shared.confirmable_lsn.store(server::confirmable_lsn(conn)?.0, Ordering::Release);
            measure_slot_lag(progress, conn, &name)?;
            next_measure_us = now_us + LAG_MEASURE_INTERVAL_US;
        }
        let is_due = shared.is_catalog_check_requested.swap(false, Ordering::Relaxed)
            || is_last_iteration
            || now_us >= next_catalog_check_us;
        if let Some(watched_source) = watched_source.filter(|_| is_due) {
            let check_guard = shared.catalog_check_lock.lock();
            let time_us = query_scalar(conn, NOW_US_SQL)?;
            let compares_files = !is_last_iteration && now_us >= catalog.files_compared_from_us;
            if catalog.has_changed(conn, &name, compares_files)?
                || republish_due_us.is_some_and(|due_us| now_us >= due_us)
            {
                break;
            }
            let wal_end = query_scalar(conn, "pg_current_wal_insert_lsn()")?;
            *shared.last_catalog_check.lock() = CatalogCheck { time_us, wal_end };
            drop(check_guard);
            // Passes the marks of personal data (`x-subject`) on to the other names of renamed columns.
            let notes = personal_data_marks::propagate_all(follower.db, watched_source)?;
            notes.iter().filter(|it| !mark_notes.contains(*it)).for_each(|it| progress.warn(it));
            mark_notes = notes;
            next_catalog_check_us = now_us
                + CATALOG_INTERVAL_US.max((progress.now_us() - now_us) * CATALOG_INTERVAL_FACTOR);
        }
        sleep_ms(TICK_MS);
    }
    Ok(())
}
