//! The folders that this process has open. Another `open` of such a folder returns a second handle of the same database,
//! because one process can write at a time. So a notebook cell can run twice, and a server can reload its code.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

use crate::database::memory::is_in_memory;
use crate::database::{Database, Options};
use crate::disk::found::list_found;
use crate::error::{Code, Error, Result};
use crate::host::sync;

/// The handles of one folder, and the options of the first one.
/// Its mutex is held while the folder is being opened.
#[derive(Default)]
struct Opened {
    /// The options against which each further `open` is checked. `None` before the first one.
    options: Option<Options>,
    /// These references are weak, so that dropping the last handle still closes the database.
    handles: Vec<Weak<Database>>,
    /// [`Database::closing`] of these handles.
    closing: Arc<sync::Mutex<()>>,
}

type Folder = Arc<Mutex<Opened>>;

/// The open folders of one process.
struct Folders {
    /// The id of the process that has made this map. A forked child has another id.
    process: u32,
    /// The folders by their identity in the file system. A thread releases this lock before it
    /// waits for the lock of a folder.
    by_path: Mutex<HashMap<PathBuf, Folder>>,
}

impl Folders {
    /// Returns the registry of this process. A forked process gets its own, because it cannot use the databases of its
    /// parent, and a thread of the parent may have held the mutex during the fork.
    fn here() -> Arc<Folders> {
        static FOLDERS: ArcSwapOption<Folders> = ArcSwapOption::const_empty();
        let process = std::process::id();
        loop {
            let known = FOLDERS.load_full();
            if let Some(own) = known.as_ref().filter(|known| known.process == process) {
                return own.clone();
            }
            let own = Arc::new(Folders { process, by_path: Mutex::default() });
            drop(FOLDERS.compare_and_swap(&known, Some(own)));
            // The map of the parent may be in the middle of a change, so it must not be dropped.
            std::mem::forget(known);
        }
    }
}

/// Opens the database in `path`, or returns another handle if this process has it open for writing.
pub fn open(options: &Options, path: &Path) -> Result<Arc<Database>> {
    // Each opening of `:memory:` makes a new database.
    let is_shared =
        !options.read_only && !options.member && options.repair.is_none() && !is_in_memory(path);
    let folder = options.host.vfs.identity(path).filter(|_| is_shared);
    let Some(folder) = folder else { return options.open_database(path) };
    let folder = {
        let here = Folders::here();
        let mut folders = here.by_path.lock();
        let is_open = |folder: &Folder| folder.try_lock().is_none_or(|it| it.is_open());
        folders.retain(|_, folder| Arc::strong_count(folder) > 1 || is_open(folder));
        folders.entry(folder).or_default().clone()
    };
    // Another thread may be opening the folder.
    let mut opened = folder.lock();
    let handle = opened.handles.iter().filter_map(Weak::upgrade).find_map(|open| open.share());
    let database = match (handle, &opened.options) {
        (Some(database), Some(first)) => {
            check_present(options, path)?;
            check_same(first, options, path)?;
            database
        }
        _ => {
            // Another thread may be closing the last handle.
            drop(opened.closing.lock());
            let database = options.open_database(path)?;
            if database.shard.env.read_only {
                // The disk is full. The next call tries to write again.
                return Ok(database);
            }
            opened.closing = database.closing.clone();
            // The options stay here when the database is closed. They must not keep its memory and threads.
            opened.options = Some(Options { crew: None, ..options.clone() });
            database
        }
    };
    opened.handles.retain(|handle| handle.strong_count() > 0);
    opened.handles.push(Arc::downgrade(&database));
    Ok(database)
}

/// Whether this process has the database in `path` open for writing. Waits while another thread opens it.
#[cfg(feature = "client")]
pub fn is_open(options: &Options, path: &Path) -> bool {
    let Some(folder) = options.host.vfs.identity(path) else { return false };
    let folder = Folders::here().by_path.lock().get(&folder).cloned();
    folder.is_some_and(|folder| {
        let handles = &folder.lock().handles;
        handles.iter().filter_map(Weak::upgrade).any(|handle| handle.has_handles())
    })
}

impl Opened {
    fn is_open(&self) -> bool {
        // A handle that is being dropped still has the mutex.
        Arc::strong_count(&self.closing) > 1
    }
}

/// Refuses a folder that was deleted while it is open. All that another handle wrote would be lost.
fn check_present(options: &Options, path: &Path) -> Result<()> {
    if list_found(&*options.host.vfs, path)?.iter().any(|entry| entry.name == "LOCK") {
        return Ok(());
    }
    let detail = format!(
        "the database in {} was deleted or moved while it is open in this process; close all its handles first",
        path.display()
    );
    Err(Error::new(Code::Locked, detail))
}

/// Refuses options that the open database does not have.
fn check_same(first: &Options, options: &Options, path: &Path) -> Result<()> {
    let mb = |options: &Options| (options.tuning.memory_bytes >> 20).to_string();
    let compared = [
        ("durability", first.durability.to_string(), options.durability.to_string()),
        ("memory_mb", mb(first), mb(options)),
        ("tuning", format!("{:?}", first.tuning), format!("{:?}", options.tuning)),
        ("log_name", format!("{:?}", first.log_name), format!("{:?}", options.log_name)),
        ("archive", format!("{:?}", first.archive), format!("{:?}", options.archive)),
        ("keys", format!("{:?}", first.keys), format!("{:?}", options.keys)),
    ];
    match compared.into_iter().find(|(_, first, wanted)| first != wanted) {
        None => Ok(()),
        Some((name, first, wanted)) => Err(Error::new(
            Code::Locked,
            format!(
                "the database in {} is open in this process with {name} {first}, not {wanted}: use the same \
                 options, or close it first",
                path.display()
            ),
        )),
    }
}

#[cfg(all(test, not(explored)))]
mod tests {
    use super::*;
    use crate::{Db, Durability, doc};

    #[test]
    fn a_folder_that_is_open_is_shared_until_its_last_handle_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let first = Db::open(&path).unwrap();
        let second = Db::open(dir.path().join("./data")).unwrap();
        let mut news = first.watch("", None).unwrap();
        second.collection("default").insert(("a", doc! {})).unwrap();
        assert_eq!(first.collection("default").count().unwrap(), 1);
        assert_eq!(news.next().unwrap().unwrap().record.key, "a");

        let other = Options::new().durability(Durability::None);
        let refused = other.open(&path).unwrap_err();
        assert_eq!(refused.code(), Code::Locked);
        assert!(refused.detail().contains("with durability sync, not none"), "{refused}");

        first.close().unwrap();
        assert_eq!(first.collection("default").count().unwrap_err().code(), Code::Closed);
        assert!(news.next().is_none(), "the feeds of a closed handle end");
        second.collection("default").insert(("b", doc! {})).unwrap();
        drop(second);
        let again = other.open(&path).unwrap();
        assert_eq!(again.collection("default").count().unwrap(), 2);
    }

    #[cfg(unix)]
    #[test]
    fn a_folder_that_was_moved_away_while_it_is_open_gets_no_further_handle() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let first = Db::open(&path).unwrap();
        let vfs = Options::new().host.vfs;
        vfs.rename(&path, &dir.path().join("trash")).unwrap();
        let refused = Db::open(&path).unwrap_err();
        assert!(
            refused.code() == Code::Locked && refused.detail().contains("deleted"),
            "{refused}"
        );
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
