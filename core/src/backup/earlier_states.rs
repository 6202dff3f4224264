//! The earlier states in a backup. Ledgers only grow, so an earlier state is the beginning of the same ledgers and
//! takes no space of its own. For each state, the folder has a copy of the restart point with which that backup ended.
//!
//! A later erasure or purge also removes the documents from the earlier states, because there is only one copy.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::backup::BackupManager;
use crate::backup::destination::check_has_no_pieces;
use crate::backup::restore::load_backup;
use crate::backup::retention::BackupRetention;
use crate::collection::CollectionId;
use crate::database::Options;
use crate::database::recovery::SHARD_NUMBER;
use crate::disk::Vfs;
use crate::disk::atomic_replace::replace_file;
use crate::disk::if_exists::{list_if_exists, remove_if_exists};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::shard::restart_point::RestartPoint;

/// The copies are stored next to the restart point. Their names end with the time.
pub(super) const COMPLETE_PREFIX: &str = "restart-";
/// The same for the states that lack some groups.
pub(super) const PARTIAL_PREFIX: &str = "partial-";

impl BackupManager<'_> {
    /// Returns the times of the states in the backup `dir`, oldest first. Empty if there is no backup.
    /// `invalid_argument` if the folder holds a database, or the backup of another one.
    pub fn backup_times(&self, dir: &Path) -> Result<Vec<Timestamp>> {
        let newest = self.newest_state(dir)?;
        match newest.ledger_positions.is_empty() {
            true => Ok(Vec::new()),
            false => list_times(&*self.shard.env.host.vfs, dir, &newest),
        }
    }
}

impl Options {
    /// Returns the times of the states in the backup `dir`, oldest first. [`Options::restore_at`] restores each of
    /// them.
    pub fn backup_times(&self, dir: impl AsRef<Path>) -> Result<Vec<Timestamp>> {
        let vfs = &*self.host.vfs;
        let dir = dir.as_ref();
        check_has_no_pieces(vfs, dir)?;
        let (_, newest) = load_backup(vfs, dir)?;
        list_times(vfs, dir, &newest)
    }
}

pub(super) fn list_times(
    vfs: &dyn Vfs,
    dir: &Path,
    newest: &RestartPoint,
) -> Result<Vec<Timestamp>> {
    let mut times_us =
        &stored_times(vfs, dir, COMPLETE_PREFIX)? | &stored_times(vfs, dir, PARTIAL_PREFIX)?;
    // A crash may have prevented the copy of the newest restart point.
    times_us.insert(newest.last_time_us);
    Ok(times_us.into_iter().map(Timestamp::from_micros).collect())
}

pub(super) fn state_path(dir: &Path, prefix: &str, time_us: i64) -> PathBuf {
    let name = format!("{prefix}{time_us}");
    RestartPoint::path(dir, SHARD_NUMBER).with_file_name(name)
}

/// The times of the stored states of one kind.
pub(super) fn stored_times(vfs: &dyn Vfs, dir: &Path, prefix: &str) -> Result<BTreeSet<i64>> {
    let restart_point_path = RestartPoint::path(dir, SHARD_NUMBER);
    let entries = list_if_exists(vfs, restart_point_path.parent().unwrap_or(dir))?;
    let parse_time_us = |name: &str| name.strip_prefix(prefix)?.parse().ok();
    Ok(entries.iter().filter_map(|entry| parse_time_us(&entry.name)).collect())
}

/// The time of the last complete state until `time_us`.
pub(super) fn last_complete_time_us(
    vfs: &dyn Vfs,
    dir: &Path,
    time_us: i64,
) -> Result<Option<i64>> {
    Ok(stored_times(vfs, dir, COMPLETE_PREFIX)?.range(..=time_us).next_back().copied())
}

/// Adds the state of a finished backup, and removes those that `retention` does not include.
pub(crate) fn add_state(
    vfs: &dyn Vfs,
    dir: &Path,
    database_id: CollectionId,
    state: &RestartPoint,
    retention: &BackupRetention,
) -> Result<()> {
    let bytes = state.encode(database_id, SHARD_NUMBER);
    let prefix = if state.partial_backup.is_some() { PARTIAL_PREFIX } else { COMPLETE_PREFIX };
    replace_file(vfs, &state_path(dir, prefix, state.last_time_us), &bytes)?;
    let complete_times_us = stored_times(vfs, dir, COMPLETE_PREFIX)?;
    let partial_times_us = stored_times(vfs, dir, PARTIAL_PREFIX)?;
    let retained_times_us =
        retention.retained_times_with_partial(&complete_times_us, &partial_times_us);
    for (prefix, times_us) in
        [(COMPLETE_PREFIX, complete_times_us), (PARTIAL_PREFIX, partial_times_us)]
    {
        for time_us in times_us.difference(&retained_times_us) {
            remove_if_exists(vfs, &state_path(dir, prefix, *time_us))?;
        }
    }
    Ok(())
}

/// Removes the complete states before `since_us`, except for the last of them. Without a time, it removes all.
pub(super) fn remove_states_before(vfs: &dyn Vfs, dir: &Path, since_us: Option<i64>) -> Result<()> {
    let times_us = stored_times(vfs, dir, COMPLETE_PREFIX)?;
    let earlier_times_us = times_us.range(..since_us.unwrap_or(i64::MAX)).rev();
    for time_us in earlier_times_us.skip(usize::from(since_us.is_some())) {
        remove_if_exists(vfs, &state_path(dir, COMPLETE_PREFIX, *time_us))?;
    }
    Ok(())
}

/// The error for a backup whose oldest state, that of `oldest_time_us`, is after `requested_time`.
pub(super) fn no_state_error(dir: &Path, requested_time: Timestamp, oldest_time_us: i64) -> Error {
    let detail = format!(
        "the backup in {} has no state of {requested_time} or before; its oldest one is of {}",
        dir.display(),
        Timestamp::from_micros(oldest_time_us)
    );
    Error::new(Code::NotFound, detail)
}

/// The newest state of a backup that is not after `requested_time`. `newest` is the restart point of the backup.
pub(crate) fn load_state_at(
    vfs: &dyn Vfs,
    dir: &Path,
    database_id: CollectionId,
    newest: &RestartPoint,
    requested_time: Timestamp,
) -> Result<RestartPoint> {
    if newest.last_time_us <= requested_time.micros() {
        return Ok(newest.clone());
    }
    let complete_times_us = stored_times(vfs, dir, COMPLETE_PREFIX)?;
    let times_us = &complete_times_us | &stored_times(vfs, dir, PARTIAL_PREFIX)?;
    let Some(time_us) = times_us.range(..=requested_time.micros()).next_back() else {
        return Err(no_state_error(
            dir,
            requested_time,
            times_us.first().copied().unwrap_or(newest.last_time_us),
        ));
    };
    let path = state_path(
        dir,
        if complete_times_us.contains(time_us) { COMPLETE_PREFIX } else { PARTIAL_PREFIX },
        *time_us,
    );
    match RestartPoint::read(vfs, &path, SHARD_NUMBER)? {
        Some((id, state)) if id == database_id => Ok(state),
        Some(_) => Err(Error::corrupt(&path, 0, "the file belongs to another database")),
        None => Err(Error::corrupt(&path, 0, "the file is missing")),
    }
}
