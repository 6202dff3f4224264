//! Decides whether a destination of backups or checkpoints is lost together with the database.

use std::path::Path;

/// The warning for backups that are next to their database.
pub const LOCAL_BACKUPS: &str = "backups: they are on the disk of the database, and are lost with it. Set backup.place to a bucket or to another machine";

/// Whether `place` is a folder on the file system of the database in `dir`. The folder need not exist yet.
pub fn is_next_to(place: &str, dir: &Path) -> bool {
    !place.is_empty() && !place.contains("://") && device_of(Path::new(place)) == device_of(dir)
}

/// The device of the innermost existing folder of `path`.
#[cfg(unix)]
#[allow(clippy::disallowed_methods, reason = "a folder of the operator's, not the database's")]
fn device_of(path: &Path) -> Option<u64> {
    use std::os::unix::fs::MetadataExt;
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|folder| std::fs::metadata(folder).ok()).map(|found| found.dev())
}

/// The drive or the share of `path`.
#[cfg(not(unix))]
fn device_of(path: &Path) -> Option<std::ffi::OsString> {
    let path = std::path::absolute(path).ok()?;
    path.components().next().map(|prefix| prefix.as_os_str().to_ascii_lowercase())
}
