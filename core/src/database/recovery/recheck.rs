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
    let before = stored_restart_point(vfs, dir);
    let is_doubtful = |opened: &Result<RecoveredShard>| match opened {
        Ok(opened) => !opened.shard.env.pool.damages().list().is_empty(),
        Err(error) => matches!(error.code(), Code::Corrupt | Code::StorageFailed),
    };
    let mut opened = recovery::open(dir, options);
    for _ in 0..RECHECKS_MAX {
        if !is_doubtful(&opened) || !was_written(vfs, dir, before.as_ref())? {
            break;
        }
        opened = recovery::open(dir, &Options { assumes_writer: true, ..options.clone() });
    }
    opened
}

/// Returns `None` if the restart point is missing or unreadable. Opening the database reports this.
fn stored_restart_point(vfs: &dyn Vfs, dir: &Path) -> Option<RestartPoint> {
    RestartPoint::load(vfs, dir, SHARD_NUMBER).ok().flatten().map(|(_, restart)| restart)
}

/// Whether a writer has the folder open, or has replaced the restart point `previous`.
pub(crate) fn was_written(
    vfs: &dyn Vfs,
    dir: &Path,
    before: Option<&RestartPoint>,
) -> Result<bool> {
    let is_replaced = |now: RestartPoint| before.is_some_and(|before| *before != now);
    Ok(is_locked(vfs, dir)? || stored_restart_point(vfs, dir).is_some_and(is_replaced))
}
