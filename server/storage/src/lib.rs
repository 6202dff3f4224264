//! Object storage outside of a database, for its checkpoints, backups and archived segments: a folder, or a bucket of
//! an S3-compatible service. Settings call such a destination a *place*.
//!
//! [`verify_published`] compares a database with the checkpoints in a storage, and [`restore()`] creates one from a
//! backup there. [`verify_backup`] reads a backup without restoring it. [`https`] is the client with which all crates
//! of BlockDB reach outsiders.
//!
//! A storage holds objects: named sequences of bytes. An object is complete or absent, also after a crash.
//!
//! ```
//! # use blockdb_storage::{ObjectStorage, ObjectStoreOptions};
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! # let folder = tempfile::tempdir()?;
//! # let address = folder.path().to_str().expect("the path is Unicode");
//! let storage = ObjectStorage::open(address, &ObjectStoreOptions::default())?;
//! assert!(storage.put_if_absent("orders/12", "a checkpoint".into()).await?);
//! assert!(!storage.put_if_absent("orders/12", "another one".into()).await?);
//! assert_eq!(storage.get("orders/12").await?, Some("a checkpoint".into()));
//! # Ok::<_, Box<dyn std::error::Error>>(())
//! # }).map_err(|error| error.to_string())?;
//! # Ok::<_, Box<dyn std::error::Error>>(())
//! ```

mod address;
mod archive;
pub mod backup;
pub mod backup_successor;
mod crashed_folder_check;
mod credentials;
mod folder;
mod http_checkpoints;
pub mod https;
mod options;
mod published;
mod publishing;
mod region;
mod restore;
pub mod runtime;
mod s3;
mod s3_transport;
mod signed_client;
#[cfg(test)]
mod tests;
mod verify_published;
mod versions;

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::time::SystemTime;

use blockdb::{Error, Result};
use bytes::Bytes;

pub use address::folder_from_file_url;
use address::{StorageAddress, check_name, check_name_allowing_temp, normalize_folder_name};
pub use archive::{check_archive, check_archive_with, options, probe_archive, with_archives};
pub use backup::verify_backup;
use folder::FolderStorage;
pub use options::ObjectStoreOptions;
pub use published::{PublishedCheckpoints, PublishedReport, checkpoint_object_name};
pub use publishing::{
    publish_signed_checkpoint, publish_without_updating_latest, read_latest_checkpoint,
};
pub use restore::{RestoreOptions, rehearse_restore, restore};
use s3::S3Storage;
pub use verify_published::{PublishedOptions, verify_published};

/// A folder or a part of a bucket. Clones share their connections.
#[derive(Clone, Debug)]
pub struct ObjectStorage(StorageBackend);

#[derive(Clone, Debug)]
enum StorageBackend {
    Folder(FolderStorage),
    Bucket(S3Storage),
}

/// An object of a storage, as [`ObjectStorage::list`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Its name within the storage.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// The time of its last change, by the clock of the storage.
    pub modified: SystemTime,
}

impl ObjectStorage {
    /// Opens the storage at `address`: the path of a folder, `file:///path` or `s3://bucket/prefix`. This only checks
    /// the address and the options. The first call of another method connects to the storage, or creates the folder.
    pub fn open(address: &str, options: &ObjectStoreOptions) -> Result<ObjectStorage> {
        ObjectStorage::open_with_retries(address, options, s3::RETRIES)
    }

    /// [`ObjectStorage::open`] with this limit for the retries of a request.
    fn open_with_retries(
        address: &str,
        options: &ObjectStoreOptions,
        retries: usize,
    ) -> Result<ObjectStorage> {
        let backend = match StorageAddress::parse(address)? {
            StorageAddress::Folder(_) if options.retain_days.is_some() => {
                let reason = "a folder cannot retain objects; use an S3 bucket with object lock, or omit the retention";
                return Err(Error::invalid(format!("{address}: {reason}")));
            }
            StorageAddress::Folder(root) => {
                StorageBackend::Folder(FolderStorage::new(root, options.is_public))
            }
            StorageAddress::Bucket { bucket, prefix } => {
                StorageBackend::Bucket(S3Storage::open(&bucket, &prefix, options, retries)?)
            }
        };
        Ok(ObjectStorage(backend))
    }

    /// Stores an object, and replaces one of this name.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        check_name(name)?;
        match &self.0 {
            StorageBackend::Folder(folder) => folder.put(name, bytes).await,
            StorageBackend::Bucket(bucket) => bucket.put(name, bytes).await,
        }
    }

    /// Stores an object if there is none of this name. Otherwise it returns false and changes nothing.
    pub async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<bool> {
        check_name(name)?;
        match &self.0 {
            StorageBackend::Folder(folder) => folder.put_if_absent(name, bytes).await,
            StorageBackend::Bucket(bucket) => bucket.put_if_absent(name, bytes).await,
        }
    }

    /// Stores the content of the file `path`, and replaces an object of this name. A large file is sent in parts, of
    /// which a few are in memory at a time.
    pub async fn put_file(&self, name: &str, path: &Path) -> Result<()> {
        check_name(name)?;
        match &self.0 {
            StorageBackend::Folder(folder) => folder.put_file(name, path).await,
            StorageBackend::Bucket(bucket) => bucket.put_file(name, path).await,
        }
    }

    /// The content of an object; `None` if it does not exist.
    pub async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        check_name(name)?;
        match &self.0 {
            StorageBackend::Folder(folder) => folder.get(name).await,
            StorageBackend::Bucket(bucket) => bucket.get(name).await,
        }
    }

    /// The part `range` of an object, and the length of all of it; `None` if it does not exist. The part is shorter if
    /// the object ends before it. If it is empty, the length can be too small.
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<(Bytes, u64)>> {
        check_name(name)?;
        match &self.0 {
            StorageBackend::Folder(folder) => folder.get_range(name, range).await,
            StorageBackend::Bucket(bucket) => bucket.get_range(name, range).await,
        }
    }

    /// Writes the content of an object to the file `to`, and replaces this file once the content is complete. Returns
    /// false if the object does not exist.
    pub async fn get_file(&self, name: &str, to: &Path) -> Result<bool> {
        check_name(name)?;
        match &self.0 {
            StorageBackend::Folder(folder) => folder.get_file(name, to).await,
            StorageBackend::Bucket(bucket) => bucket.get_file(name, to).await,
        }
    }

    /// All objects whose names begin with `prefix/`, sorted by name. An empty `prefix` lists the whole storage.
    pub async fn list(&self, prefix: &str) -> Result<Vec<ObjectInfo>> {
        let prefix = normalize_folder_name(prefix)?;
        let mut items = match &self.0 {
            StorageBackend::Folder(folder) => folder.entries(prefix, true).await?.objects,
            StorageBackend::Bucket(bucket) => bucket.list(prefix).await?,
        };
        items.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(items)
    }

    /// The folders directly in `prefix`, with their full names and sorted. An empty `prefix` means the whole storage.
    /// The objects in these folders are not listed, so their number does not matter. In a file system, a folder can be
    /// empty.
    pub async fn list_folders(&self, prefix: &str) -> Result<Vec<String>> {
        let prefix = normalize_folder_name(prefix)?;
        let mut names = match &self.0 {
            StorageBackend::Folder(folder) => folder.entries(prefix, false).await?.folders,
            StorageBackend::Bucket(bucket) => bucket.list_folders(prefix).await?,
        };
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// The names below `prefix/` that [`ObjectStorage::list`] omits although the storage stores something under them, sorted.
    /// [`ObjectStorage::delete_versions`] removes them.
    ///
    /// In a bucket, these are deleted objects that have left versions or a delete marker. In a folder, they are the
    /// temporary files of writes. A write that is still running fails if its file is deleted.
    pub async fn list_unlisted_remnants(&self, prefix: &str) -> Result<Vec<String>> {
        let prefix = normalize_folder_name(prefix)?;
        let mut names = match &self.0 {
            StorageBackend::Folder(folder) => folder.entries(prefix, true).await?.unfinished_files,
            StorageBackend::Bucket(bucket) => bucket.list_leftovers(prefix).await?,
        };
        names.sort_unstable();
        Ok(names)
    }

    /// Lets the service copy the object `from` of `source`, so that its content does not pass through this machine.
    /// The copy replaces an object with the name `to`. It must take less than the timeout of one request.
    ///
    /// Returns false if the storages are not buckets of one service, or if the service refuses the copy or does not
    /// implement it. The caller then has to send the content. The error is `not_found` if the service reports that
    /// `from` does not exist.
    pub async fn copy_from(&self, source: &ObjectStorage, from: &str, to: &str) -> Result<bool> {
        check_name(from)?;
        check_name(to)?;
        match (self.bucket(), source.bucket()) {
            (Some(bucket), Some(source)) => bucket.copy_from(source, from, to).await,
            _ => Ok(false),
        }
    }

    /// The path of the folder, unless this is a bucket.
    pub fn folder(&self) -> Option<&Path> {
        self.as_folder().map(FolderStorage::path)
    }

    fn as_folder(&self) -> Option<&FolderStorage> {
        match &self.0 {
            StorageBackend::Folder(folder) => Some(folder),
            StorageBackend::Bucket(_) => None,
        }
    }

    /// The bucket, unless this is a folder.
    fn bucket(&self) -> Option<&S3Storage> {
        match &self.0 {
            StorageBackend::Folder(_) => None,
            StorageBackend::Bucket(bucket) => Some(bucket),
        }
    }

    /// Deletes an object. This succeeds if there is none.
    pub async fn delete(&self, name: &str) -> Result<()> {
        check_name(name)?;
        match &self.0 {
            StorageBackend::Folder(folder) => folder.delete(name).await,
            StorageBackend::Bucket(bucket) => bucket.delete(name).await,
        }
    }

    /// Like [`ObjectStorage::delete`], but a bucket with versions does not keep the content either. This fails if a version is
    /// left, for example because of object lock. It also accepts the names that [`ObjectStorage::list_unlisted_remnants`] returns.
    pub async fn delete_versions(&self, name: &str) -> Result<()> {
        check_name_allowing_temp(name)?;
        match &self.0 {
            StorageBackend::Folder(folder) => folder.delete(name).await,
            StorageBackend::Bucket(bucket) => bucket.delete_versions(name).await,
        }
    }
}

/// The address, without credentials.
impl fmt::Display for ObjectStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            StorageBackend::Folder(folder) => folder.fmt(f),
            StorageBackend::Bucket(bucket) => bucket.fmt(f),
        }
    }
}
