//! An object storage in the file system. An object is a file. It is written under another name, synced, and then
//! renamed.
#![allow(
    clippy::disallowed_methods,
    reason = "the engine's file-system trait is only for database files"
)]

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use blockdb::unstable::system::{RealVfs, Vfs, make_private_folder};
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use tempfile::NamedTempFile;

use crate::ObjectInfo;
use crate::address::TEMP_FILE_PREFIX;
use crate::runtime::run_blocking;

/// A temporary file that has not changed for this time is from an interrupted write.
const WRITE_TIME_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub struct FolderStorage {
    root: PathBuf,
    /// Whether a new folder gets the usual permissions, and not only those of its owner.
    is_public: bool,
}

/// The content of folders, with names within the storage.
#[derive(Debug, Default)]
pub struct FolderEntries {
    pub objects: Vec<ObjectInfo>,
    pub folders: Vec<String>,
    /// Files that are being written, or whose writer was interrupted.
    pub unfinished_files: Vec<String>,
}

impl fmt::Display for FolderStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.display().fmt(f)
    }
}

impl FolderStorage {
    pub fn new(root: PathBuf, is_public: bool) -> Self {
        FolderStorage { root, is_public }
    }

    pub fn path(&self) -> &Path {
        &self.root
    }

    /// Creates the folder of the storage, if it is missing.
    pub fn create(&self) -> Result<()> {
        match self.is_public || self.root.is_dir() {
            true => create_folder(&self.root),
            false => make_private_folder(&RealVfs, &self.root),
        }
    }

    /// Runs `write` for the file of the object `name`, on a thread that may block.
    async fn write_object<T: Send + 'static>(
        &self,
        name: &str,
        write: impl FnOnce(PathBuf) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (storage, path) = (self.clone(), self.root.join(name));
        run_blocking(move || storage.create().and_then(|()| write(path))).await
    }

    /// Returns `unavailable` if the folder of the storage is missing.
    pub fn check_exists(&self) -> Result<()> {
        let missing_folder_error =
            || Error::new(Code::Unavailable, "the folder does not exist, or cannot be entered");
        self.root.is_dir().then_some(()).ok_or_else(missing_folder_error)
    }

    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.write_object(name, move |path| {
            persist_temp_file(write_temp_file(&path, &mut &bytes[..])?, &path)
        })
        .await
    }

    pub async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<bool> {
        self.write_object(name, move |path| {
            if path.try_exists().map_err(|error| Error::storage("reading", &path, error))? {
                return Ok(false);
            }
            match write_temp_file(&path, &mut &bytes[..])?.persist_noclobber(&path) {
                Ok(_) => sync_folder(parent_folder(&path)).map(|()| true),
                Err(error) if error.error.kind() == ErrorKind::AlreadyExists => Ok(false),
                Err(error) => Err(Error::storage("renaming", &path, error.error)),
            }
        })
        .await
    }

    pub async fn put_file(&self, name: &str, from: &Path) -> Result<()> {
        let from = from.to_owned();
        self.write_object(name, move |path| {
            let mut file =
                File::open(&from).map_err(|error| Error::storage("opening", &from, error))?;
            persist_temp_file(write_temp_file(&path, &mut file)?, &path)
        })
        .await
    }

    pub async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let path = self.root.join(name);
        run_blocking(move || match fs::read(&path) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(Error::storage("reading", &path, error)),
        })
        .await
    }

    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<(Bytes, u64)>> {
        let path = self.root.join(name);
        let read = move |mut file: File| {
            let length = file.metadata()?.len();
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(range.start))?;
            file.take(range.end - range.start).read_to_end(&mut bytes)?;
            Ok((Bytes::from(bytes), length))
        };
        run_blocking(move || match File::open(&path).and_then(read) {
            Ok(found) => Ok(Some(found)),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(Error::storage("reading", &path, error)),
        })
        .await
    }

    pub async fn get_file(&self, name: &str, to: &Path) -> Result<bool> {
        let path = self.root.join(name);
        let to = to.to_owned();
        run_blocking(move || {
            let mut file = match File::open(&path) {
                Ok(file) => file,
                Err(error) if is_absent(&error) => return Ok(false),
                Err(error) => return Err(Error::storage("opening", &path, error)),
            };
            persist_temp_file(write_temp_file(&to, &mut file)?, &to).map(|()| true)
        })
        .await
    }

    /// The entries of the folder `prefix`. With `is_recursive`, they have the files of all folders below it, and no
    /// folders.
    pub async fn entries(&self, prefix: &str, is_recursive: bool) -> Result<FolderEntries> {
        let root = self.root.clone();
        let prefix = prefix.to_owned();
        run_blocking(move || {
            let mut entries = FolderEntries::default();
            let mut next_folder = Some(prefix);
            while let Some(folder) = next_folder {
                let path = root.join(&folder);
                list_folder(&path, &folder, &mut entries)
                    .map_err(|error| Error::storage("listing", &path, error))?;
                next_folder = entries.folders.pop_if(|_| is_recursive);
            }
            Ok(entries)
        })
        .await
    }

    /// Removes the empty folders in `prefix`, and the files that interrupted writes have left in its folders. Recent ones stay,
    /// because another process may still use them.
    pub async fn remove_leftovers(&self, prefix: &str) -> Result<()> {
        let files = self.entries(prefix, true).await?.unfinished_files;
        let folders = self.entries(prefix, false).await?.folders;
        let root = self.root.clone();
        run_blocking(move || {
            for path in files.iter().chain(&folders).map(|name| root.join(name)) {
                match remove_if_old(&path) {
                    Err(error)
                        if !is_absent(&error) && error.kind() != ErrorKind::DirectoryNotEmpty =>
                    {
                        return Err(Error::storage("deleting", &path, error));
                    }
                    _ => {}
                }
            }
            Ok(())
        })
        .await
    }

    /// Empty folders stay, because another process may be about to create a file in them.
    pub async fn delete(&self, name: &str) -> Result<()> {
        let path = self.root.join(name);
        run_blocking(move || match fs::remove_file(&path) {
            Ok(()) => sync_folder(parent_folder(&path)),
            Err(error) if is_absent(&error) => Ok(()),
            Err(error) => Err(Error::storage("deleting", &path, error)),
        })
        .await
    }
}

fn remove_if_old(path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    match metadata.modified()?.elapsed().is_ok_and(|age| age > WRITE_TIME_MAX) {
        false => Ok(()),
        true if metadata.is_dir() => fs::remove_dir(path),
        true => fs::remove_file(path),
    }
}

/// Whether there is no file, because its name or a folder of its path does not exist.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Adds the entries of one folder to `found`. `name` is its name within the storage.
fn list_folder(path: &Path, name: &str, found: &mut FolderEntries) -> io::Result<()> {
    let entries = match fs::read_dir(path) {
        Err(error) if is_absent(&error) => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        // `put` never creates a name that is not Unicode.
        let Ok(file_name) = entry.file_name().into_string() else { continue };
        let name = if name.is_empty() { file_name.clone() } else { format!("{name}/{file_name}") };
        let metadata = match fs::metadata(entry.path()) {
            // Deleted or renamed since the folder was read.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if metadata.is_dir() {
            found.folders.push(name);
        } else if file_name.starts_with(TEMP_FILE_PREFIX) {
            found.unfinished_files.push(name);
        } else {
            found.objects.push(ObjectInfo {
                name,
                bytes: metadata.len(),
                modified: metadata.modified()?,
            });
        }
    }
    Ok(())
}

/// The folder of `path`.
pub fn parent_folder(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Creates an empty file with another name in the folder of `path`. It is deleted unless it is passed to [`persist_temp_file`].
pub fn create_temp_file(path: &Path) -> Result<NamedTempFile> {
    let folder = parent_folder(path);
    create_folder(folder)?;
    let mut builder = tempfile::Builder::new();
    // The umask decides who can read the file, as for other files.
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
    let file = builder.prefix(TEMP_FILE_PREFIX).tempfile_in(folder);
    file.map_err(|error| Error::storage("creating a file", folder, error))
}

/// Writes and syncs the content of a file for `path`, without its final name.
fn write_temp_file(path: &Path, content: &mut impl Read) -> Result<NamedTempFile> {
    let mut file = create_temp_file(path)?;
    let result = io::copy(content, file.as_file_mut()).and_then(|_| file.as_file().sync_all());
    result.map_err(|error| Error::storage("writing", path, error))?;
    Ok(file)
}

/// Gives a synced file its final name.
pub fn persist_temp_file(file: NamedTempFile, path: &Path) -> Result<()> {
    file.persist(path).map_err(|error| Error::storage("renaming", path, error.error))?;
    sync_folder(parent_folder(path))
}

/// Creates a folder and those above it, durably.
pub fn create_folder(folder: &Path) -> Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    let parent_folder = parent_folder(folder);
    // `.` is its own parent, and `is_dir` fails for it if this user may not enter it.
    if parent_folder != folder {
        create_folder(parent_folder)?;
    }
    match fs::create_dir(folder) {
        // Another call has created it.
        Err(error) if error.kind() == ErrorKind::AlreadyExists && folder.is_dir() => {}
        result => result.map_err(|error| Error::storage("creating a folder", folder, error))?,
    }
    sync_folder(parent_folder)
}

/// Makes new names in a folder durable, as for a database. Some file systems cannot sync folders, such as network
/// drives.
fn sync_folder(folder: &Path) -> Result<()> {
    RealVfs.sync_dir(folder).map_err(|error| Error::storage("syncing", folder, error))
}
