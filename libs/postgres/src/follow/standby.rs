//! Waits while another follower has the source. A request for a new snapshot reaches that follower through the journal, so
//! it cannot reach the follower of another history.

use blockdb::{Code, Error, Result};

use super::{Follower, PAUSE_MS_MIN};
use crate::client::Connection;
use crate::history::followed::Rows;
use crate::history::journal::{Event, Journal};
use crate::progress::Phase;
use crate::source::server;
use crate::source::slot::Slot;

/// The reason of a gap that only `--resync` has caused.
pub(super) const REQUESTED: &str = "a new snapshot was requested";

/// The state of `--resync`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resync {
    /// It was not given, or its snapshot is stored.
    No,
    Wanted,
    /// The journal has the request for another follower.
    Passed,
}

/// Returns when the session `sql` has the lock of the source.
pub(super) fn wait(
    follower: Follower<'_>,
    sql: &mut Connection,
    resync: &mut Resync,
) -> Result<()> {
    let Follower { db, settings, progress, .. } = follower;
    let name = settings.slot();
    loop {
        follower.check_stop()?;
        let has_lock = server::try_lock(sql, &name)?;
        // Only stored positions are confirmed. So a journal that is read after the slot cannot be behind it.
        let slot = Slot::read(sql, &name)?.filter(|slot| slot.is_active && slot.is_suitable);
        let mut journal = Journal::load(db, settings.journal())?;
        if *resync == Resync::Passed && !journal.source.needs_snapshot() {
            *resync = Resync::No;
            progress.inform("the running follower has stored the differences from a new snapshot");
        }
        if has_lock {
            return Ok(());
        }
        let stored = journal.position.lsn;
        if slot.is_some_and(|it| journal.is_new() || (stored.is_some() && it.confirmed > stored)) {
            return Err(Error::new(
                Code::PreconditionFailed,
                format!(
                    "a running follower uses the slot {name} for another history, and this database is a copy or \
                     lacks it; use the --db and --prefix of that follower, or begin a new history with another --name"
                ),
            ));
        }
        progress.hold(
            Phase::Standby,
            &format!("another follower has the slot {name}; waiting for its end"),
        );
        if *resync == Resync::Wanted && !journal.is_new() {
            match request_snapshot(&mut journal) {
                // The other follower has committed first.
                Err(error) if error.code() == Code::Conflict => continue,
                recorded => recorded?,
            }
            *resync = Resync::Passed;
            progress.inform("recorded a gap, and asked the running follower for a new snapshot");
        }
        if *resync == Resync::Passed {
            server::mark(sql)?;
        }
        follower.pause(5 * PAUSE_MS_MIN);
    }
}

/// Records a gap in each table. The next commit of the running follower then fails, and it reads the journal again.
fn request_snapshot(journal: &mut Journal<'_>) -> Result<()> {
    let (mut source, mut events) = (journal.source.clone(), Vec::new());
    for followed in &mut source.tables {
        if followed.membership.is_some() && followed.rows != Rows::Absent {
            events.push(Event::about("gap", followed).with("reason", REQUESTED));
            followed.rows = Rows::AfterGap;
        }
    }
    journal.record(source, journal.position, events)
}
