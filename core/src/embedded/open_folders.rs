//! The folders that this process has open. Another `open` of such a folder returns a second handle of the same database,
//! because one process can write at a time. So a notebook cell can run twice, and a server can reload its code.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwapOption;

use crate::database::in_memory::is_in_memory;
use crate::database::local_clients::ProcessKind;
use crate::database::{Database, Options};
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::host::sync;
use crate::named_writes::inherited;

/// The handles of one folder, and the options of the first one.
/// Its mutex is held while the folder is being opened.
#[derive(Default)]
struct OpenFolder {
    /// The options against which each further `open` is checked. `None` before the first one.
    options: Option<Options>,
    /// These references are weak, so that dropping the last handle still closes the database.
    handles: Vec<Weak<Database>>,
    /// [`Database::close_lock`] of these handles.
    close_lock: Arc<sync::Mutex<()>>,
}

type SharedOpenFolder = Arc<Mutex<OpenFolder>>;

/// The open folders of one process.
struct FolderRegistry {
    /// The id of the process that has made this map. A forked child has another id.
    pid: u32,
    /// The folders by their identity in the file system. A thread releases this lock before it
    /// waits for the lock of a folder.
    by_path: Mutex<HashMap<PathBuf, SharedOpenFolder>>,
}

impl FolderRegistry {
    /// Returns the registry of this process. A forked process gets its own, because it cannot use the databases of its
    /// parent, and a thread of the parent may have held the mutex during the fork.
    fn current() -> Arc<FolderRegistry> {
        static FOLDERS: ArcSwapOption<FolderRegistry> = ArcSwapOption::const_empty();
        let pid = std::process::id();
        loop {
            let existing = FOLDERS.load_full();
            if let Some(registry) = existing.as_ref().filter(|existing| existing.pid == pid) {
                return registry.clone();
            }
            let registry = Arc::new(FolderRegistry { pid, by_path: Mutex::default() });
            drop(FOLDERS.compare_and_swap(&existing, Some(registry)));
            // The map of the parent may be in the middle of a change, so it must not be dropped.
            std::mem::forget(existing);
        }
    }
}

/// Opens the database in `path`, or returns another handle if this process has it open for writing.
pub fn open(options: &Options, path: &Path) -> Result<Arc<Database>> {
    let database = open_handle(options, path)?;
    database.start_own_backups(options).map(|()| database)
}

fn open_handle(options: &Options, path: &Path) -> Result<Arc<Database>> {
    // A read-only handle opens its folder again and again, and a program can change its working directory meanwhile.
    if options.read_only
        && options.process_kind == ProcessKind::LibraryUser
        && path.is_relative()
        && !is_in_memory(path)
        && let Some(folder) = options.host.vfs.canonical_path(path)
    {
        return options.open_database(&folder);
    }
    // Each opening of `:memory:` makes a new database.
    let is_shareable = !options.read_only
        && !options.is_cluster_member
        && options.repair_scope.is_none()
        && !is_in_memory(path);
    let folder = options.host.vfs.canonical_path(path).filter(|_| is_shareable);
    let Some(folder) = folder else { return options.open_database(path) };
    let folder = {
        let registry = FolderRegistry::current();
        let mut folders = registry.by_path.lock();
        let is_open = |folder: &SharedOpenFolder| folder.try_lock().is_none_or(|it| it.is_open());
        folders.retain(|_, folder| Arc::strong_count(folder) > 1 || is_open(folder));
        folders.entry(folder).or_default().clone()
    };
    // Another thread may be opening the folder.
    let mut open_folder = folder.lock();
    let handle = open_folder
        .handles
        .iter()
        .filter_map(Weak::upgrade)
        .find_map(|open| open.try_clone_handle());
    let database = match (handle, &open_folder.options) {
        (Some(database), Some(first_options)) => {
            check_not_deleted(options, path)?;
            check_same_options(first_options, options, path)?;
            database
        }
        _ => {
            // Another thread may be closing the last handle.
            drop(open_folder.close_lock.lock());
            let database = options.open_database(path)?;
            if database.shard.env.read_only {
                // The disk is full. The next call tries to write again.
                return Ok(database);
            }
            inherited::store_at_opening(&database)?;
            open_folder.close_lock = database.close_lock.clone();
            // The options stay here when the database is closed. They must not keep its memory and threads.
            open_folder.options = Some(Options { worker_pool: None, ..options.clone() });
            database
        }
    };
    open_folder.handles.retain(|handle| handle.strong_count() > 0);
    open_folder.handles.push(Arc::downgrade(&database));
    Ok(database)
}

/// Whether this process has the database in `path` open for writing. Waits while another thread opens it.
#[cfg(feature = "client")]
pub fn is_open_in_this_process(options: &Options, path: &Path) -> bool {
    let Some(canonical_path) = options.host.vfs.canonical_path(path) else { return false };
    let folder = FolderRegistry::current().by_path.lock().get(&canonical_path).cloned();
    folder.is_some_and(|folder| {
        let handles = &folder.lock().handles;
        handles.iter().filter_map(Weak::upgrade).any(|handle| handle.has_open_handles())
    })
}

impl OpenFolder {
    fn is_open(&self) -> bool {
        // A handle that is being dropped still has the mutex.
        Arc::strong_count(&self.close_lock) > 1
    }
}

/// Refuses a folder that was deleted while it is open. All that another handle wrote would be lost.
fn check_not_deleted(options: &Options, path: &Path) -> Result<()> {
    if list_if_exists(&*options.host.vfs, path)?.iter().any(|entry| entry.name == "LOCK") {
        return Ok(());
    }
    let detail = format!(
        "the database in {} was deleted or moved while it is open in this process; close all its handles first",
        path.display()
    );
    Err(Error::new(Code::Locked, detail))
}

/// Refuses options that the open database does not have.
fn check_same_options(first_options: &Options, options: &Options, path: &Path) -> Result<()> {
    let memory_mb = |options: &Options| (options.tuning.memory_bytes >> 20).to_string();
    let comparisons = [
        ("durability", first_options.durability.to_string(), options.durability.to_string()),
        ("memory_mb", memory_mb(first_options), memory_mb(options)),
        ("tuning", format!("{:?}", first_options.tuning), format!("{:?}", options.tuning)),
        ("log_name", format!("{:?}", first_options.log_name), format!("{:?}", options.log_name)),
        ("archive", format!("{:?}", first_options.archive), format!("{:?}", options.archive)),
        ("keys", format!("{:?}", first_options.key_source), format!("{:?}", options.key_source)),
    ];
    match comparisons.into_iter().find(|(_, current_value, requested)| current_value != requested) {
        None => Ok(()),
        Some((name, current_value, requested)) => Err(Error::new(
            Code::Locked,
            format!(
                "the database in {} is open in this process with {name} {current_value}, not {requested}: use the same \
                 options, or close it first",
                path.display()
            ),
        )),
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;
    use crate::{Db, Durability, doc};

    #[test]
    fn a_folder_that_is_open_is_shared_until_its_last_handle_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let first = Db::open(&path).unwrap();
        let second = Db::open(dir.path().join("./data")).unwrap();
        // The empty prefix selects all collections.
        let mut feed = first.watch("", None).unwrap();
        second.collection("default").insert(("a", doc! {})).unwrap();
        assert_eq!(first.collection("default").count().unwrap(), 1);
        assert_eq!(feed.next().unwrap().unwrap().into_record().unwrap().key, "a");

        let other_options = Options::new().durability(Durability::None);
        let error = other_options.open(&path).unwrap_err();
        assert_eq!(error.code(), Code::Locked);
        assert!(error.detail().contains("with durability sync, not none"), "{error}");

        first.close().unwrap();
        assert_eq!(first.collection("default").count().unwrap_err().code(), Code::Closed);
        assert!(feed.next().is_none(), "the feeds of a closed handle end");
        second.collection("default").insert(("b", doc! {})).unwrap();
        drop(second);
        let reopened = other_options.open(&path).unwrap();
        assert_eq!(reopened.collection("default").count().unwrap(), 2);
    }

    #[cfg(unix)]
    #[test]
    fn a_folder_that_was_moved_away_while_it_is_open_gets_no_further_handle() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let first = Db::open(&path).unwrap();
        let vfs = Options::new().host.vfs;
        vfs.rename(&path, &dir.path().join("trash")).unwrap();
        let error = Db::open(&path).unwrap_err();
        assert!(error.code() == Code::Locked && error.detail().contains("deleted"), "{error}");
        vfs.rename(&dir.path().join("trash"), &path).unwrap();
        Db::open(&path).unwrap().close().unwrap();
        first.close().unwrap();
    }

    #[test]
    fn backups_of_one_process_into_one_folder_take_turns() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        db.collection("default").insert(("a", doc! {})).unwrap();
        let path = dir.path().join("backup");
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| db.backup(&path).unwrap());
            }
        });
    }
}
