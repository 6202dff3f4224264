//! Keeps the user's output files away from the files of databases. A database is recognised by its folder, so it does not
//! matter which process has it open, or whether the caller is connected to a server.

use std::fs::File;
use std::io::Read;
use std::path::{Component, Path, PathBuf};

use blockdb::{Error, Result};

/// The files and folders in the folder of a database (`docs/internals/format.md`).
const DATABASE_ENTRY_NAMES: [&str; 14] = [
    "CLOCK",
    "LOCK",
    "LOCK.server",
    "SOCKET",
    "collections",
    "copying",
    "encryption",
    "ended",
    "global_metadata",
    "groups",
    "log",
    "raft",
    "reserved",
    "shard",
];
/// The ending of a file while the database replaces it.
const TEMP_FILE_SUFFIX: &str = ".tmp";
/// The beginning of the header of database files.
const MAGIC: [u8; 8] = *b"BLOCKDB\0";
/// Number of links that are followed in one path, as in Linux.
const LINKS_MAX: u32 = 40;

/// Returns `invalid_argument` if a file or folder at `path` would replace files of a database or of a backup, or would be in
/// one of its subfolders. Other names in the folder of a database are allowed. `path` may be missing.
pub fn check_output_path(path: &Path) -> Result<()> {
    // An empty path has no absolute form. The attempt to write it fails later.
    let absolute_path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut links_left = LINKS_MAX;
    let resolved = resolve_links(&absolute_path, &mut links_left);
    // A subfolder of a database can be a link to another disk. Then only the path as it was named shows the database.
    let has_no_parent_component =
        !absolute_path.components().any(|part| part == Component::ParentDir);
    let database = database_of(&resolved)
        .or_else(|| database_of(&absolute_path).filter(|_| has_no_parent_component));
    let display_path = path.display();
    Err(Error::invalid(match database {
        Some(folder) => format!(
            "{display_path} is among the files of the database in {}; choose a path outside of this folder",
            folder.display()
        ),
        None if has_database_file_header(&resolved) => {
            format!(
                "{display_path} is a file of a database, and is not overwritten; choose another path"
            )
        }
        None => return Ok(()),
    }))
}

/// Whether `folder` contains a database or a backup.
pub fn is_database(folder: &Path) -> bool {
    folder.join("global_metadata").is_dir() || folder.join("shard/0/restart").is_file()
}

/// The folder of the database to whose own files and subfolders `path` belongs.
fn database_of(path: &Path) -> Option<&Path> {
    let database_entries = path.ancestors().filter(|part| has_database_entry_name(part));
    database_entries.filter_map(Path::parent).find(|folder| is_database(folder))
}

fn has_database_entry_name(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let name = name.strip_suffix(TEMP_FILE_SUFFIX).unwrap_or(&name);
    let ignores_case = cfg!(any(windows, target_vendor = "apple"));
    DATABASE_ENTRY_NAMES.iter().any(|entry_name| {
        *entry_name == name || (ignores_case && entry_name.eq_ignore_ascii_case(name))
    })
}

/// Whether a file begins like those of a database. The path of a hard link does not show its database.
fn has_database_file_header(path: &Path) -> bool {
    let mut beginning = [0; MAGIC.len()];
    // Reading a pipe would take its data.
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut beginning)).is_ok()
        && beginning == MAGIC
}

/// Removes links and `..` from an absolute path. Unlike `canonicalize`, it accepts missing parts, and follows a link to a
/// missing file, because writing to such a link creates the file.
fn resolve_links(path: &Path, links_left: &mut u32) -> PathBuf {
    if let Ok(existing) = path.canonicalize() {
        return existing;
    }
    let (Some(parent), Some(last)) = (path.parent(), path.components().next_back()) else {
        return path.to_owned();
    };
    let mut folder = resolve_links(parent, links_left);
    if last == Component::ParentDir {
        folder.pop();
        return folder;
    }
    let path = folder.join(last);
    match path.read_link() {
        Ok(target) if *links_left > 0 => {
            *links_left -= 1;
            resolve_links(&folder.join(target), links_left)
        }
        _ => path,
    }
}
