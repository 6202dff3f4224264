//! Repeats a read-only open that has found damage while another process writes. A writer replaces its files one after the
//! other, so a reader can see files that do not belong together. Only real damage is still there in the next attempt.

use std::path::Path;

use crate::database::folder_lock::is_locked;
use crate::database::recovery::{RecoveredShard, SHARD_NUMBER};
use crate::database::{Options, recovery};
use crate::disk::Vfs;
use crate::error::{Code, Result};
use crate::shard::restart_point::RestartPoint;

/// Limit of the further attempts. A busy writer can disturb each of them at another file.
pub(crate) const RECHECKS_MAX: usize = 3;

/// Opens the database in `dir`. A read-only open is repeated if it finds damage while another process writes.
pub(in crate::database) fn open(dir: &Path, options: &Options) -> Result<RecoveredShard> {
    if !options.read_only {
        return recovery::open(dir, options);
    }
    let vfs = &*options.host.vfs;
    let initial_restart_point = stored_restart_point(vfs, dir);
    let shows_damage = |open_result: &Result<RecoveredShard>| match open_result {
        Ok(opened) => !opened.shard.env.file_pool.damage_registry().list().is_empty(),
        Err(error) => matches!(error.code(), Code::Corrupt | Code::StorageFailed),
    };
    let mut open_result = recovery::open(dir, options);
    for _ in 0..RECHECKS_MAX {
        if !shows_damage(&open_result)
            || !has_writer_activity(vfs, dir, initial_restart_point.as_ref())?
        {
            break;
        }
        open_result =
            recovery::open(dir, &Options { assumes_external_writer: true, ..options.clone() });
    }
    open_result
}

/// Returns `None` if the restart point is missing or unreadable. Opening the database reports this.
fn stored_restart_point(vfs: &dyn Vfs, dir: &Path) -> Option<RestartPoint> {
    RestartPoint::load(vfs, dir, SHARD_NUMBER)
        .ok()
        .flatten()
        .map(|(_, restart_point)| restart_point)
}

/// Whether a writer has the folder open, or has replaced the restart point `previous`.
pub(crate) fn has_writer_activity(
    vfs: &dyn Vfs,
    dir: &Path,
    previous: Option<&RestartPoint>,
) -> Result<bool> {
    let is_replaced = |current: RestartPoint| previous.is_some_and(|previous| *previous != current);
    Ok(is_locked(vfs, dir)? || stored_restart_point(vfs, dir).is_some_and(is_replaced))
}
