//! Puts the temporary folders of tests into memory, on Linux.
//!
//! Tests of the command and the server create, sync and delete many small files, and each sync of a virtual disk takes
//! milliseconds. They lose nothing by it: a killed process keeps its cached writes on a disk too, and the suites simulate the
//! loss of power. `cargo xtask test`, which has the tests of the engine's real files, stays on the disk.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use crate::terminal;

/// The file system in memory that Linux systems have.
const TMPFS_PATH: &str = "/dev/shm";

/// The temporary folder of the steps, while [`with_tmpfs_folder`] runs.
static TMP_FOLDER: Mutex<Option<PathBuf>> = Mutex::new(None);

/// Runs `work`, whose steps get a temporary folder in memory if the machine has one. Deletes the folder afterwards.
/// A nested call uses the folder of the outer one.
pub fn with_tmpfs_folder<T>(work: impl FnOnce() -> T) -> anyhow::Result<T> {
    if TMP_FOLDER.lock().unwrap_or_else(PoisonError::into_inner).is_some() {
        return Ok(work());
    }
    if !is_usable(Path::new(TMPFS_PATH)) {
        terminal::print_text(&format!(
            "{TMPFS_PATH} is missing, small or noexec, so tests use the disk.\n"
        ));
        return Ok(work());
    }
    let folder = tempfile::Builder::new().prefix("tests-").tempdir_in(TMPFS_PATH)?;
    make_world_writable(folder.path())?;
    set_folder(Some(folder.path().to_owned()));
    let result = work();
    set_folder(None);
    folder.close()?;
    Ok(result)
}

/// Gives `command` the temporary folder of the run, if there is one.
pub fn set_tmpdir(command: &mut Command) {
    if let Some(folder) = &*TMP_FOLDER.lock().unwrap_or_else(PoisonError::into_inner) {
        command.env("TMPDIR", folder);
    }
}

fn set_folder(folder: Option<PathBuf>) {
    *TMP_FOLDER.lock().unwrap_or_else(PoisonError::into_inner) = folder;
}

/// Containers often have only 64 MB there, and forbid running programs from it.
#[cfg(target_os = "linux")]
fn is_usable(tmpfs_path: &Path) -> bool {
    /// Servers warn of a full disk well before it is full.
    const FREE_BYTES_MIN: u64 = 8 << 30;
    rustix::fs::statvfs(tmpfs_path).is_ok_and(|stats| {
        let can_run_programs = !stats.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC);
        can_run_programs && stats.f_bavail * stats.f_frsize >= FREE_BYTES_MIN
    })
}

#[cfg(not(target_os = "linux"))]
fn is_usable(_: &Path) -> bool {
    false
}

/// Gives the folder the permissions of `/tmp`, because tests run PostgreSQL as another user.
fn make_world_writable(folder: &Path) -> std::io::Result<()> {
    std::fs::set_permissions(folder, std::fs::metadata(TMPFS_PATH)?.permissions())
}
