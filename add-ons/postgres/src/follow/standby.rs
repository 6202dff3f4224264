//! Waits while another follower reads the PostgreSQL database (the source). A request for a new snapshot
//! reaches that follower through the journal, the collection with its state. So the request cannot reach a
//! follower that stores the same source in another database or under another prefix.

use blockdb::{Code, Result};

use super::{FollowerContext, POLL_INTERVAL_MS};
use crate::client::Connection;
use crate::exclusion_patterns::Exclusion;
use crate::history::followed_table::FollowedTable;
use crate::history::gaps::check_slot_owner;
use crate::history::journal::{Journal, SourceState};
use crate::progress::FollowerPhase;
use crate::settings::Settings;
use crate::source::slot::Slot;
use crate::source::{fail_on_problems, server};

/// The state of `--resync`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ResyncState {
    /// It was not given, or its snapshot is stored.
    NotNeeded,
    Requested,
    /// The journal has the request for another follower.
    Delegated,
}

/// Returns when the session `conn` has the lock of the source.
pub(super) fn wait_for_lock(
    follower: FollowerContext<'_>,
    conn: &mut Connection,
    resync: &mut ResyncState,
) -> Result<()> {
    let FollowerContext { db, settings, progress, .. } = follower;
    let slot_name = settings.slot_name();
    loop {
        follower.check_not_stopped()?;
        let has_lock = server::try_acquire_follower_lock(conn, &slot_name)?;
        let slot = Slot::read(conn, &slot_name)?;
        let mut journal = Journal::load(db, settings.journal_name())?;
        if *resync == ResyncState::Delegated && !journal.source.needs_copy() {
            *resync = ResyncState::NotNeeded;
            progress.info("the running follower has stored the differences from a new snapshot");
        }
        if has_lock {
            return Ok(());
        }
        check_slot_owner(&slot_name, slot.as_ref(), &journal)?;
        let has_other_tables =
            !journal.is_new() && check_same_tables(settings, &journal.source).is_err();
        let suffix = if has_other_tables {
            ". Until then, its tables and exclusions apply, and not these"
        } else {
            ""
        };
        progress.enter_blocked_phase(
            FollowerPhase::Standby,
            &format!("another follower has the slot {slot_name}; waiting for its end{suffix}"),
        );
        if *resync == ResyncState::Requested && !journal.is_new() {
            check_same_tables(settings, &journal.source)?;
            match request_snapshot(&mut journal) {
                // The other follower has committed first.
                Err(error) if error.code() == Code::Conflict => continue,
                result => result?,
            }
            *resync = ResyncState::Delegated;
            progress.info("asked the running follower for a new snapshot");
        }
        if *resync == ResyncState::Delegated {
            server::emit_watermark(conn)?;
        }
        follower.sleep_unless_stopped(5 * POLL_INTERVAL_MS);
    }
}

/// The running follower would take the snapshot with its own tables and exclusions.
fn check_same_tables(settings: &Settings, source: &SourceState) -> Result<()> {
    let listing = settings.parse_table_list()?;
    let is_known =
        |it: &Exclusion| source.exclusions.contains(it) || source.is_exclusion_applied(it);
    if listing.listed_names() == source.listed_names() && listing.exclusions.iter().all(is_known) {
        return Ok(());
    }
    let problem = "a follower with other tables or exclusions is running; start it with the new ones, \
                   or run --resync without --tables and --exclude";
    fail_on_problems(&[problem.to_owned()])
}

/// Asks for a copy of each table. The next commit of the running follower then fails, and it reads the journal again.
fn request_snapshot(journal: &mut Journal<'_>) -> Result<()> {
    let mut source = journal.source.clone();
    source
        .tables
        .iter_mut()
        .filter(|it| it.publication_entry_oid.is_some())
        .for_each(FollowedTable::request_resync_copy);
    journal.commit_source(source, journal.position, Vec::new())
}
