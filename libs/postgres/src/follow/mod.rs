//! Follows tables. A session has three steps, and repeats them whenever the catalog changes:
//!
//! 1. `prepare` checks both sides, finds gaps, and publishes the tables that `selection` has chosen.
//! 2. `refresh` adopts changed definitions, and begins a copy of each table that is new, altered or has a gap.
//! 3. `stream` stores changes. `reader` converts them on one thread while `writer` commits on another. A third one, the
//!    `copier`, reads ranges of rows, which the writer passes to `copies`.

mod copier;
mod copies;
mod erasures;
mod first_names;
mod migration;
mod prepare;
mod reach;
mod reader;
mod refresh;
mod rollback;
mod selection;
mod standby;
mod stream;
mod transaction;
mod twins;
mod upgrade;
mod writer;

use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{Code, Db, Error, Result};

use crate::client::{Connection, Mode, identifier};
use crate::history::journal::{Event, Journal};
use crate::progress::{Phase, Progress};
use crate::settings::Settings;
use crate::source::publication::Publication;
use crate::source::server::{self, Server};
use crate::source::supervisor::Supervisor;
use crate::source::{connect, passing, slot};
use crate::threads::pause_ms;
use copies::Copies;
use prepare::prepare;
use standby::Resync;

const PAUSE_MS_MIN: u64 = 100;
const PAUSE_MS_MAX: u64 = 3200;
/// How long the session of a follower that has just ended may keep its lock.
const RELEASE_MS_MAX: u64 = 2000;

/// What all steps of a follower share.
#[derive(Clone, Copy)]
struct Follower<'a> {
    db: &'a Db,
    settings: &'a Settings,
    progress: &'a Progress,
    stop: &'a AtomicBool,
}

/// Stores the rows and then the changes of the tables in `db`, until `stop` is set. It continues where an earlier call has
/// ended, and connects again after an outage of either side. While another follower has the source, it waits.
///
/// Reads of `db` must see all acknowledged writes, as they do by default.
///
/// An error needs a person, and names the remedy: a missing setting or right, or a gap without a known cause. A problem
/// of one table only appears in the notes and in the status.
pub fn follow(db: &Db, settings: &Settings, progress: &Progress, stop: &AtomicBool) -> Result<()> {
    progress.enter(Phase::Connecting);
    let result = settings.validate().and_then(|()| Follower { db, settings, progress, stop }.run());
    match &result {
        Ok(()) => progress.enter(Phase::Stopped),
        Err(error) => progress.hold(Phase::Stopped, error.detail()),
    }
    result
}

impl<'a> Follower<'a> {
    fn run(self) -> Result<()> {
        let mut resync = if self.settings.resync { Resync::Wanted } else { Resync::No };
        let mut delay_ms = PAUSE_MS_MIN;
        let mut copies = Copies::default();
        loop {
            let error = match self.session(&mut resync, &mut copies) {
                Err(error) if !self.is_stopped() => error,
                // A request to stop cancels statements, which then fail.
                _ => return Ok(()),
            };
            // The next session names the remedy for a dropped collection.
            let is_dropped = error.code() == Code::CollectionNotFound && self.was_following();
            if !error.retryable() && !is_dropped {
                return Err(error);
            }
            delay_ms =
                if self.was_following() { PAUSE_MS_MIN } else { PAUSE_MS_MAX.min(delay_ms * 2) };
            self.progress.hold(Phase::Connecting, &format!("{}; trying again", error.detail()));
            self.pause(delay_ms);
        }
    }

    /// Returns `Ok` only after a request to stop.
    fn session(self, resync: &mut Resync, copies: &mut Copies) -> Result<()> {
        let settings = &Journal::narrow(self.db, self.settings, *resync != Resync::No)?;
        let follower = Follower { settings, ..self };
        let mut sql = connect(&settings.address, Mode::Sql)?;
        self.check_obstacle(&mut sql)?;
        standby::wait(follower, &mut sql, resync)?;
        let mut notes = Vec::new();
        let mut is_first = true;
        while !self.is_stopped() {
            self.check_obstacle(&mut sql)?;
            let mut prepared = prepare(follower, &mut sql, *resync != Resync::No, is_first)?;
            *resync = Resync::No;
            is_first = false;
            prepared
                .notes
                .iter()
                .filter(|note| !notes.contains(*note))
                .for_each(|note| self.progress.note(note));
            notes = std::mem::take(&mut prepared.notes);
            if !refresh::refresh(follower, &mut sql, &mut prepared, copies)? {
                stream::stream(follower, &mut sql, &mut prepared, copies, None)?;
            }
        }
        Ok(())
    }

    /// Also measures the WAL, which grows while the follower cannot continue.
    fn check_obstacle(self, sql: &mut Connection) -> Result<()> {
        let server = Server::read(sql)?;
        if server.timeline > 0 {
            stream::measure(self.progress, sql, &self.settings.slot())?;
        }
        server.obstacle().map_or(Ok(()), |obstacle| Err(passing(obstacle)))
    }

    fn was_following(self) -> bool {
        matches!(self.progress.status().state, Phase::Following | Phase::Copying)
    }

    fn is_stopped(self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn check_stop(self) -> Result<()> {
        if self.is_stopped() {
            Err(Error::new(Code::Closed, "the follower was stopped"))
        } else {
            Ok(())
        }
    }

    fn pause(self, duration_ms: u64) {
        (0..duration_ms / PAUSE_MS_MIN)
            .take_while(|_| !self.is_stopped())
            .for_each(|_| pause_ms(PAUSE_MS_MIN));
    }

    fn supervisor(self, server: &'a Server) -> Supervisor<'a> {
        Supervisor {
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
    prepare::check(settings, &mut connect(&settings.address, Mode::Sql)?)
}

/// The tables that the history in `db` follows, as [`Settings::tables`] names them. Empty if it has none.
pub fn followed_tables(db: &Db, settings: &Settings) -> Result<Vec<String>> {
    settings.validate_names()?;
    Ok(Journal::load(db, settings.journal())?.source.listed().into_iter().collect())
}

/// What [`remove`] has found and removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Removed {
    /// The replication slot.
    pub slot: bool,
    /// The publication.
    pub publication: bool,
    /// Whether the database has the history of this slot, and has recorded its end.
    pub recorded: bool,
}

/// Removes the slot and the publication, so that PostgreSQL keeps no more WAL for them. The history stays, and its journal
/// in `db` records the end. A later [`follow`] records a gap. Errors: `unavailable` while a follower runs.
pub fn remove(db: Option<&Db>, settings: &Settings) -> Result<Removed> {
    settings.validate_names()?;
    let name = settings.slot();
    let narrowed = db.map_or(Ok(settings.clone()), |db| Journal::narrow(db, settings, false));
    let sql = narrowed.and_then(|settings| connect(&settings.address, Mode::Sql));
    let advice = format!("in psql, `SELECT pg_drop_replication_slot('{name}');` drops the slot");
    let mut sql = sql.map_err(|error| error.note(advice))?;
    let mut waited_ms = 0;
    while !server::try_lock(&mut sql, &name)? {
        if waited_ms >= RELEASE_MS_MAX {
            return Err(passing(format!("a follower uses the slot {name}; stop it first")));
        }
        pause_ms(PAUSE_MS_MIN);
        waited_ms += PAUSE_MS_MIN;
    }
    let identity = Server::read(&mut sql)?.identity;
    let slot = slot::remove(&mut sql, &name)?;
    let journal = db.map(|db| Journal::load(db, settings.journal())).transpose()?;
    let is_open = |j: &Journal<'_>| j.source.identity == identity && j.source.publication.is_some();
    let recorded = journal.as_ref().is_some_and(|journal| journal.source.identity == identity);
    if let Some(mut journal) = journal.filter(is_open) {
        let mut source = journal.source.clone();
        source.publication = None;
        journal.record(source, journal.position.without_slot(), vec![Event::new("removed")])?;
    }
    let publication = Publication::read(&mut sql, &name)?.is_some();
    if publication {
        let statement = format!("DROP PUBLICATION {};", identifier(&name));
        let advice = format!("the slot is removed; the publication's owner can run `{statement}`");
        sql.query(&statement).map_err(|error| error.note(advice))?;
    }
    Ok(Removed { slot, publication, recorded })
}
