//! Follows tables. A session has three steps, and repeats them whenever the catalog changes:
//!
//! 1. `prepare` checks both sides, finds gaps, and publishes the tables that `selection` has chosen.
//! 2. `refresh` adopts changed definitions, and begins a copy of each table that is new, altered or has a gap.
//! 3. `stream` stores changes. `reader` converts them on one thread while `writer` commits on another. A third one, the
//!    `copier`, reads ranges of rows, which the writer passes to `copies`.
//!
//! The journal is the collection in which the follower stores its position and its tables. A gap is a time
//! for which changes may be missing.

mod change_report;
mod column_notes;
mod copier;
mod copies;
mod erasures;
mod migration;
mod original_names;
mod permission_script;
mod prepare;
mod reader;
mod refresh;
mod replacements;
mod rollback;
mod row_evidence;
mod selection;
mod shadow_tables;
mod standby;
mod stream;
mod transaction;
mod upgrade;
mod watermark;
mod writer;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::unstable::system::Backoff;
use blockdb::{Code, Db, Error, Result};

use crate::client::{Connection, ConnectionMode, quote_identifier};
use crate::history::journal::{Journal, JournalEvent};
use crate::progress::{FollowerPhase, FollowerProgress};
use crate::scoped_threads::sleep_ms;
use crate::settings::Settings;
use crate::source::publication::Publication;
use crate::source::server::{self, ServerInfo};
use crate::source::statement_supervisor::StatementSupervisor;
use crate::source::{connect, slot, transient_error};
use copies::ActiveCopies;
use prepare::prepare;
use standby::ResyncState;

/// How often a waiting follower checks for a request to stop, or for its lock.
const POLL_INTERVAL_MS: u64 = 100;
const RECONNECT_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(100), Duration::from_millis(3200));
/// How long the session of a follower that has just ended may keep its lock.
const LOCK_RELEASE_WAIT_MS_MAX: u64 = 2000;
/// The journal records the new file of a rewritten table, so that a later `SET NOT NULL` does not look like a conversion.
/// This needs a new stream, and each `TRUNCATE` makes a new file too. So after this many streams, it is done only once per
/// interval.
const NEW_FILE_BURST: u64 = 20;
const NEW_FILE_INTERVAL_US: u64 = 600_000_000;

/// What all steps of a follower share.
#[derive(Clone, Copy)]
struct FollowerContext<'a> {
    db: &'a Db,
    settings: &'a Settings,
    progress: &'a FollowerProgress,
    stop: &'a AtomicBool,
}

/// Stores the rows and then the changes of the tables in `db`, until `stop` is set. It continues where an earlier call has
/// ended, and connects again after an outage of either side. While another follower has the source, it waits.
///
/// Reads of `db` must see all acknowledged writes, as they do by default.
///
/// An error needs a person, and names the remedy: a missing setting or right, or a gap without a known cause. A problem
/// of one table only appears in the notes and in the status.
pub fn follow(
    db: &Db,
    settings: &Settings,
    progress: &FollowerProgress,
    stop: &AtomicBool,
) -> Result<()> {
    progress.enter_phase(FollowerPhase::Connecting);
    let result =
        settings.validate().and_then(|()| FollowerContext { db, settings, progress, stop }.run());
    match &result {
        Ok(()) => progress.enter_phase(FollowerPhase::Stopped),
        Err(error) => progress.enter_blocked_phase(FollowerPhase::Stopped, error.detail()),
    }
    result
}

impl<'a> FollowerContext<'a> {
    fn run(self) -> Result<()> {
        let mut resync =
            if self.settings.resync { ResyncState::Requested } else { ResyncState::NotNeeded };
        let mut delay = RECONNECT_BACKOFF.next_delay(None);
        let mut copies = ActiveCopies::default();
        loop {
            let error = match self.run_session(&mut resync, &mut copies) {
                Err(error) if !self.is_stopped() => error,
                // A request to stop cancels statements, which then fail.
                _ => return Ok(()),
            };
            // The next session names the remedy for a dropped collection.
            let is_dropped = error.code() == Code::CollectionNotFound && self.was_following();
            if !error.code().retryable() && !is_dropped {
                return Err(error);
            }
            delay = RECONNECT_BACKOFF.next_delay((!self.was_following()).then_some(delay));
            self.progress.enter_blocked_phase(
                FollowerPhase::Connecting,
                &format!("{}; trying again", error.detail()),
            );
            self.sleep_unless_stopped(delay.as_millis() as u64);
        }
    }

    /// Returns `Ok` only after a request to stop.
    fn run_session(self, resync: &mut ResyncState, copies: &mut ActiveCopies) -> Result<()> {
        let settings = &Journal::settings_with_min_timeline(
            self.db,
            self.settings,
            *resync != ResyncState::NotNeeded,
        )?;
        let follower = FollowerContext { settings, ..self };
        let mut conn = connect(&settings.address, ConnectionMode::Sql)?;
        self.check_server_ready(&mut conn)?;
        standby::wait_for_lock(follower, &mut conn, resync)?;
        let mut notes = Vec::new();
        let mut is_first_pass = true;
        let start_us = self.progress.now_us();
        let mut stream_count = 0_u64;
        while !self.is_stopped() {
            self.check_server_ready(&mut conn)?;
            let mut prepared =
                prepare(follower, &mut conn, *resync != ResyncState::NotNeeded, is_first_pass)?;
            *resync = ResyncState::NotNeeded;
            is_first_pass = false;
            prepared
                .notes
                .iter()
                .filter(|note| !notes.contains(*note))
                .for_each(|note| self.progress.warn(note));
            notes = std::mem::take(&mut prepared.notes);
            if !refresh::refresh_definitions(follower, &mut conn, &mut prepared, copies)? {
                prepared.catalog.files_compared_from_us =
                    start_us + stream_count.saturating_sub(NEW_FILE_BURST) * NEW_FILE_INTERVAL_US;
                stream_count += 1;
                stream::run_stream(follower, &mut conn, &mut prepared, copies, None)?;
            }
        }
        Ok(())
    }

    /// Also measures the WAL, which grows while the follower cannot continue.
    fn check_server_ready(self, conn: &mut Connection) -> Result<()> {
        let server = ServerInfo::read(conn)?;
        if server.timeline > 0 {
            stream::measure_slot_lag(self.progress, conn, &self.settings.slot_name())?;
        }
        server
            .blocking_reason()
            .map_or(Ok(()), |blocking_reason| Err(transient_error(blocking_reason)))
    }

    fn was_following(self) -> bool {
        matches!(self.progress.status().state, FollowerPhase::Following | FollowerPhase::Copying)
    }

    fn is_stopped(self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn check_not_stopped(self) -> Result<()> {
        if self.is_stopped() {
            Err(Error::new(Code::Closed, "the follower was stopped"))
        } else {
            Ok(())
        }
    }

    fn sleep_unless_stopped(self, duration_ms: u64) {
        (0..duration_ms / POLL_INTERVAL_MS)
            .take_while(|_| !self.is_stopped())
            .for_each(|_| sleep_ms(POLL_INTERVAL_MS));
    }

    fn statement_supervisor(self, server: &'a ServerInfo) -> StatementSupervisor<'a> {
        StatementSupervisor {
            address: &self.settings.address,
            server,
            progress: self.progress,
            stop: self.stop,
        }
    }
}

/// Checks the server and the tables as the first run of [`follow`] does, and changes nothing.
pub fn check(settings: &Settings) -> Result<()> {
    settings.validate()?;
    prepare::check_source(settings, &mut connect(&settings.address, ConnectionMode::Sql)?)
}

/// The tables that the history in `db` follows, as [`Settings::tables`] names them. Empty if it has none.
pub fn followed_tables(db: &Db, settings: &Settings) -> Result<Vec<String>> {
    settings.validate_names()?;
    Ok(Journal::load(db, settings.journal_name())?.source.listed_names().into_iter().collect())
}

/// What [`remove`] has found and removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct RemovalReport {
    /// The replication slot.
    pub slot: bool,
    /// The publication.
    pub publication: bool,
    /// Whether the database has the history of this slot, and has recorded its end.
    #[serde(rename = "recorded")]
    pub is_end_recorded: bool,
}

/// Removes the slot and the publication, so that PostgreSQL keeps no more WAL for them. The history stays, and its journal
/// in `db` records the end. A later [`follow`] records a gap. Errors: `unavailable` while a follower runs.
pub fn remove(db: Option<&Db>, settings: &Settings) -> Result<RemovalReport> {
    settings.validate_names()?;
    let name = settings.slot_name();
    let settings_with_timeline = db.map_or(Ok(settings.clone()), |db| {
        Journal::settings_with_min_timeline(db, settings, false)
    });
    let conn =
        settings_with_timeline.and_then(|settings| connect(&settings.address, ConnectionMode::Sql));
    let advice = format!("in psql, `SELECT pg_drop_replication_slot('{name}');` drops the slot");
    let mut conn = conn.map_err(|error| error.note(advice))?;
    let mut waited_ms = 0;
    while !server::try_acquire_follower_lock(&mut conn, &name)? {
        if waited_ms >= LOCK_RELEASE_WAIT_MS_MAX {
            return Err(transient_error(format!("a follower uses the slot {name}; stop it first")));
        }
        sleep_ms(POLL_INTERVAL_MS);
        waited_ms += POLL_INTERVAL_MS;
    }
    let identity = ServerInfo::read(&mut conn)?.identity;
    let was_slot_removed = slot::remove(&mut conn, &name)?;
    let journal = db.map(|db| Journal::load(db, settings.journal_name())).transpose()?;
    let is_still_following =
        |j: &Journal<'_>| j.source.identity == identity && j.source.publication.is_some();
    let is_end_recorded =
        journal.as_ref().is_some_and(|journal| journal.source.identity == identity);
    if let Some(mut journal) = journal.filter(is_still_following) {
        let mut source = journal.source.clone();
        source.publication = None;
        journal.commit_source(
            source,
            journal.position.without_slot(),
            vec![JournalEvent::new("removed")],
        )?;
    }
    let has_publication = Publication::read(&mut conn, &name)?.is_some();
    if has_publication {
        let statement = format!("DROP PUBLICATION {};", quote_identifier(&name));
        let advice = format!("the slot is removed; the publication's owner can run `{statement}`");
        conn.query(&statement).map_err(|error| error.note(advice))?;
    }
    Ok(RemovalReport { slot: was_slot_removed, publication: has_publication, is_end_recorded })
}
