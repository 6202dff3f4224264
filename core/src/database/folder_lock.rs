//! The lock of a database's folder. One process at a time can write.

use std::io::ErrorKind;
use std::path::Path;

use crate::database::Options;
use crate::database::in_memory::IN_MEMORY_PATH;
use crate::database::local_clients::ProcessKind;
use crate::disk::{LockHolder, Vfs, VfsLock};
use crate::error::{Code, Error, IoResultExt, Reason, Result};
use crate::host::BackgroundMode;
use crate::shard::environment::Durability;

/// Ends the text in the lock file of a process that serves other processes.
pub(super) const SHARED_SUFFIX: &str = " (shared)";
/// Follows the id of a process that shares the folder and is a command or a server.
pub(super) const CLI_PROCESS_MARKER: &str = " of blockdb";
/// Precedes the durability of a process, unless it is `sync`.
pub(super) const DURABILITY_MARKER: &str = " with durability ";
/// A server locks this file while it waits for the lock of a shared folder.
pub(crate) const SERVER_LOCK_FILE: &str = "LOCK.server";

/// The error for a folder without a database.
pub(super) fn no_database_error(dir: &Path) -> Error {
    Error::new(Code::NotFound, format!("there is no database in {}", dir.display()))
}

/// Whether a process has the database open for writing.
pub(crate) fn is_locked(vfs: &dyn Vfs, dir: &Path) -> Result<bool> {
    let path = dir.join("LOCK");
    vfs.is_locked(&path).during("look at the lock", &path)
}

/// Takes the lock of the folder. Creates the folder if it is missing and `should_create` is set.
pub(crate) fn acquire_folder_lock(
    vfs: &dyn Vfs,
    dir: &Path,
    should_create: bool,
) -> Result<Box<dyn VfsLock>> {
    acquire_lock_with_suffix(vfs, dir, should_create, "", ProcessKind::Command)
}

/// [`acquire_folder_lock`], with `suffix` in the text for processes that find the folder locked.
fn acquire_lock_with_suffix(
    vfs: &dyn Vfs,
    dir: &Path,
    should_create: bool,
    suffix: &str,
    process_kind: ProcessKind,
) -> Result<Box<dyn VfsLock>> {
    if vfs.list(dir).is_err() {
        if !should_create {
            return Err(no_database_error(dir));
        }
        create_private_folder(vfs, dir)?;
    }
    let path = dir.join("LOCK");
    let this_process = format!("process {}", std::process::id());
    vfs.lock(&path, &format!("{this_process}{suffix}")).map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => {
            let holder = LockHolder::text_from_error(&error);
            let is_this_process = format!("{holder} ").starts_with(&format!("{this_process} "));
            let advice = match (holder.ends_with(SHARED_SUFFIX), process_kind) {
                _ if is_this_process => "which is this process: use the handle that is open, or close it first",
                (true, ProcessKind::LibraryUser) => {
                    "and one process can write at a time: open it with the option `shared` in this process too, or \
                     read-only"
                }
                (false, ProcessKind::LibraryUser) => {
                    "and one process can write at a time: open it with the option `shared` in all processes, or \
                     read-only"
                }
                (false, ProcessKind::Command) if suffix.ends_with(SHARED_SUFFIX) => {
                    "which does not share it: end that process, or let it open the folder with the option `shared`"
                }
                _ => "and this needs the folder alone: end that process first",
            };
            // A process that has just taken the lock, or is about to release it, may not be known. It counts as one
            // that shares, so that the caller looks again.
            let reason = if holder.is_empty() || holder.ends_with(SHARED_SUFFIX) {
Reason::FolderShared
} else {
Reason::FolderNotShared
};
            Error::because(reason, format!("the database in {} is {error}, {advice}", dir.display()))
        }
        _ => Error::storage("lock", &path, error),
    })
}

/// Takes the lock of the folder. Waits for another process as long as the options allow.
pub(crate) fn wait_for_lock(dir: &Path, options: &Options) -> Result<Box<dyn VfsLock>> {
    let host = &options.host;
    let wait_ms = options.lock_wait_ms;
    let deadline_us = host.clock.monotonic_us().saturating_add(wait_ms.saturating_mul(1000));
    let suffix = lock_text_suffix(options);
    // A repair and a node of a cluster cannot share a folder, so they get the advice of a command that cannot.
    let is_exclusive = options.repair_scope.is_some() || options.is_cluster_member;
    let process_kind = if is_exclusive { ProcessKind::Command } else { options.process_kind };
    loop {
        match acquire_lock_with_suffix(
            &*host.vfs,
            dir,
            options.create_if_missing,
            &suffix,
            process_kind,
        ) {
            // The file system tries for some milliseconds before it reports the lock. A simulated one does not wait.
            Err(error)
                if error.code() == Code::Locked
                    && host.background_mode == BackgroundMode::Threads
                    && host.clock.monotonic_us() < deadline_us => {}
            Err(error) if error.code() == Code::Locked && wait_ms > 0 => {
                return Err(error.note(format!("waited for {wait_ms} ms")));
            }
            result => return result,
        }
    }
}

/// The text in the lock file after the id of the process. `local_clients/owner_checks.rs` reads it.
fn lock_text_suffix(options: &Options) -> String {
    let is_shared = options.local_client_server.is_some();
    let mut text = String::new();
    if is_shared && options.process_kind != ProcessKind::LibraryUser {
        text += CLI_PROCESS_MARKER;
    }
    if options.durability != Durability::Sync {
        text += &format!("{DURABILITY_MARKER}{}", options.durability);
    }
    if is_shared {
        text += SHARED_SUFFIX;
    }
    text
}

/// Whether `path` is a URL. Libraries for paths, such as Python's, reduce its two slashes to one.
pub(crate) fn is_url(path: &Path) -> bool {
    let has_single_slash_scheme =
        ["s3:", "http:", "https:"].iter().any(|scheme| path.starts_with(scheme));
    has_single_slash_scheme || path.to_string_lossy().contains("://")
}

/// Refuses to create a folder whose name other databases interpret differently.
pub(crate) fn check_folder_name(dir: &Path) -> Result<()> {
    let name = dir.to_string_lossy();
    let advice = if name == IN_MEMORY_PATH || name.starts_with("file::memory:") {
        "only `open` with the path `:memory:` makes a database in memory"
    } else if is_url(dir) {
        "to reach a server, use `connect`"
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("{name:?} is not a folder; {advice}")))
}

/// Creates the top folder of a database, a backup or anything else with records, so that only its owner can enter it. A
/// folder that exists keeps its permissions. Missing parents get the usual ones.
pub fn make_private_folder(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    if vfs.list(dir).is_ok() {
        return Ok(());
    }
    create_private_folder(vfs, dir)?;
    sync_parent(vfs, dir)
}

/// [`make_private_folder`] for a caller that makes the name durable later.
fn create_private_folder(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    check_folder_name(dir)?;
    create_with_parents(vfs, dir, &|| match vfs.create_private_dir(dir) {
        // Another process has created it.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result,
    })
}

/// Makes the name of a folder durable. The parent of a relative name is the working directory, whose path is empty.
pub(super) fn sync_parent(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let Some(parent) = dir.parent() else { return Ok(()) };
    vfs.sync_dir(parent).during("sync folder", parent)
}

/// Calls `create` for the folder `dir`, after creating its missing parents. Their names are durable then.
fn create_with_parents(
    vfs: &dyn Vfs,
    dir: &Path,
    create: &dyn Fn() -> std::io::Result<()>,
) -> Result<()> {
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    let result = match (create(), parent) {
        (Err(error), Some(parent)) if error.kind() == ErrorKind::NotFound => {
            create_with_parents(vfs, parent, &|| vfs.create_dir(parent))?;
            sync_parent(vfs, parent)?;
            create()
        }
        (result, _) => result,
    };
    result.during("create folder", dir)
}
