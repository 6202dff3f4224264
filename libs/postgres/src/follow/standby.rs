//! Waits while another follower has the source. A request for a new snapshot reaches that follower through the journal, so
//! it cannot reach the follower of another history.

use blockdb::{Code, Result};

use super::{Follower, PAUSE_MS_MIN};
use crate::client::Connection;
use crate::exclusion::Exclusion;
use crate::history::followed::Followed;
use crate::history::gaps::check_owner;
use crate::history::journal::{Journal, Source};
use crate::progress::Phase;
use crate::settings::Settings;
use crate::source::slot::Slot;
use crate::source::{refuse, server};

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
        let slot = Slot::read(sql, &name)?;
        let mut journal = Journal::load(db, settings.journal())?;
        if *resync == Resync::Passed && !journal.source.needs_copy() {
            *resync = Resync::No;
            progress.inform("the running follower has stored the differences from a new snapshot");
        }
        if has_lock {
            return Ok(());
        }
        check_owner(&name, slot.as_ref(), &journal)?;
        let differs = !journal.is_new() && check_same_tables(settings, &journal.source).is_err();
        let until = if differs {
            ". Until then, its tables and exclusions apply, and not these"
        } else {
            ""
        };
        progress.hold(
            Phase::Standby,
            &format!("another follower has the slot {name}; waiting for its end{until}"),
        );
        if *resync == Resync::Wanted && !journal.is_new() {
            check_same_tables(settings, &journal.source)?;
            match request_snapshot(&mut journal) {
                // The other follower has committed first.
                Err(error) if error.code() == Code::Conflict => continue,
                recorded => recorded?,
            }
            *resync = Resync::Passed;
            progress.inform("asked the running follower for a new snapshot");
        }
        if *resync == Resync::Passed {
            server::mark(sql)?;
        }
        follower.pause(5 * PAUSE_MS_MIN);
    }
}

/// The running follower would take the snapshot with its own tables and exclusions.
fn check_same_tables(settings: &Settings, source: &Source) -> Result<()> {
    let listing = settings.listing()?;
    let is_known = |it: &Exclusion| source.exclusions.contains(it) || source.applies(it);
    if listing.tables() == source.listed() && listing.exclusions.iter().all(is_known) {
        return Ok(());
    }
    let problem = "a follower with other tables or exclusions is running; start it with the new ones, \
                   or run --resync without --tables and --exclude";
    refuse(&[problem.to_owned()])
}

/// Asks for a copy of each table. The next commit of the running follower then fails, and it reads the journal again.
fn request_snapshot(journal: &mut Journal<'_>) -> Result<()> {
    let mut source = journal.source.clone();
    source.tables.iter_mut().filter(|it| it.membership.is_some()).for_each(Followed::audit);
    journal.record(source, journal.position, Vec::new())
}
