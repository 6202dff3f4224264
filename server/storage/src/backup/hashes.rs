//! The hashes of the files of the local copy, which keep damage in the copy out of the bucket.
//!
//! ```text
//!   check: the copy is as it was left ─▶ the engine extends it ─▶ update: hashes of changed files ─▶ parts are sent
//! ```
//!
//! The engine verifies only the blocks that it adds. All other bytes must have the hashes of the last backup before a
//! new hash is computed over them. Large files that do not change are not read, and their parts in the bucket remain.
#![allow(clippy::disallowed_methods, reason = "a backup folder, whose files are sent as they are")]

use std::collections::BTreeMap;
use std::fs::{File, read_dir};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use blockdb::{Error, Result};
use bytes::Bytes;

use super::{BucketManifest, FilePart, PART_BYTES, sha256_hex};

/// Length and time of the last change of a file. If both are the same, a large file is taken for unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    bytes: u64,
    modified: SystemTime,
}

/// The expected content of a backup folder.
#[derive(Clone, Debug, Default)]
pub struct FolderHashes {
    /// By the path in the folder, with `/`.
    files: BTreeMap<String, FileHashes>,
}

#[derive(Clone, Debug)]
struct FileHashes {
    parts: Vec<PartHash>,
    /// `None` if this process has not read the file.
    stamp: Option<FileStamp>,
    /// Whether the file is large, and the last backup has not changed it. [`FolderHashes::verify_folder`] does not read such files.
    is_stable: bool,
}

/// Length and hash of a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PartHash {
    pub bytes: u64,
    pub sha256: String,
}

/// A file of a backup folder.
#[derive(Debug)]
pub(super) struct LocalFile {
    /// Its path in the backup folder, with `/`.
    pub name: String,
    pub path: PathBuf,
    stamp: FileStamp,
}

impl From<&FilePart> for PartHash {
    fn from(part: &FilePart) -> PartHash {
        PartHash { bytes: part.bytes, sha256: part.sha256.clone() }
    }
}

impl FolderHashes {
    /// The content of the backup with this manifest.
    pub fn from_manifest(manifest: &BucketManifest) -> FolderHashes {
        let files = manifest.files.iter().map(|file| {
            let parts = file.parts.iter().map(PartHash::from).collect();
            (file.path.clone(), FileHashes { parts, stamp: None, is_stable: false })
        });
        FolderHashes { files: files.collect() }
    }

    /// The paths and parts of all files, in order.
    pub(super) fn files(&self) -> impl Iterator<Item = (&String, &[PartHash])> {
        self.files.iter().map(|(name, file)| (name, file.parts.as_slice()))
    }

    /// Compares `folder` with these hashes. `None` if a file differs, is missing or is not expected.
    pub fn verify_folder(mut self, folder: &Path) -> Result<Option<FolderHashes>> {
        let local_files = list_files(folder)?;
        if local_files.len() != self.files.len() {
            return Ok(None);
        }
        for file in local_files {
            let Some(expected) = self.files.get_mut(&file.name) else { return Ok(None) };
            if expected.is_stable && expected.stamp == Some(file.stamp) {
                continue;
            }
            let length: u64 = expected.parts.iter().map(|part| part.bytes).sum();
            if length != file.stamp.bytes
                || file.count_matching_parts(&expected.parts)? < expected.parts.len()
            {
                return Ok(None);
            }
            expected.stamp = Some(file.stamp);
            expected.is_stable = false;
        }
        Ok(Some(self))
    }

    /// Returns the hashes of `folder` after the engine has extended it. `None` if a file that [`FolderHashes::verify_folder`] has not
    /// read no longer begins with its earlier content. The cause can be an erasure, or damage.
    pub fn rehash_after_backup(mut self, folder: &Path) -> Result<Option<FolderHashes>> {
        let mut next = FolderHashes::default();
        for file in list_files(folder)? {
            let stamp = Some(file.stamp);
            let is_large = file.stamp.bytes >= PART_BYTES;
            let hashes = match self.files.remove(&file.name) {
                Some(expected) if is_large && expected.stamp == stamp => {
                    FileHashes { is_stable: true, ..expected }
                }
                Some(expected)
                    if expected.is_stable
                        && file.count_matching_parts(&expected.parts)? < expected.parts.len() =>
                {
                    return Ok(None);
                }
                _ => FileHashes { parts: file.hash_parts()?, stamp, is_stable: false },
            };
            next.files.insert(file.name, hashes);
        }
        Ok(Some(next))
    }
}

impl LocalFile {
    /// The number of `parts` with which the file begins.
    pub fn count_matching_parts(&self, parts: &[PartHash]) -> Result<usize> {
        let mut offset = 0;
        for (index, part) in parts.iter().enumerate() {
            let is_within = part.bytes <= (self.stamp.bytes - offset).min(PART_BYTES);
            if !is_within || sha256_hex(&read_range(&self.path, offset, part.bytes)?) != part.sha256
            {
                return Ok(index);
            }
            offset += part.bytes;
        }
        Ok(parts.len())
    }

    /// Cuts the file into parts.
    fn hash_parts(&self) -> Result<Vec<PartHash>> {
        let length = self.stamp.bytes;
        let parts = (0..length).step_by(PART_BYTES as usize).map(|offset| {
            let bytes = PART_BYTES.min(length - offset);
            Ok(PartHash { bytes, sha256: sha256_hex(&read_range(&self.path, offset, bytes)?) })
        });
        parts.collect()
    }
}

/// The files of a backup folder. A missing folder has none.
pub(super) fn list_files(folder: &Path) -> Result<Vec<LocalFile>> {
    let mut local_files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(dir) = folders.pop() {
        let list_error = |error| Error::storage("list", &dir, error);
        let entries = match read_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound && dir == folder => break,
            entries => entries.map_err(list_error)?,
        };
        for entry in entries {
            let entry = entry.map_err(list_error)?;
            let metadata = entry.metadata().map_err(list_error)?;
            let path = entry.path();
            let file_name = entry.file_name();
            if metadata.is_dir() {
                folders.push(path);
            } else if file_name != "LOCK" && !file_name.to_string_lossy().ends_with(".tmp") {
                let components = path.strip_prefix(folder).unwrap_or(&path).components();
                let components: Vec<_> =
                    components.map(|it| it.as_os_str().to_string_lossy()).collect();
                let modified = metadata.modified().map_err(list_error)?;
                let stamp = FileStamp { bytes: metadata.len(), modified };
                local_files.push(LocalFile { name: components.join("/"), path, stamp });
            }
        }
    }
    Ok(local_files)
}

/// Returns the content of a part. `corrupt` if the file has changed since its hashes were computed.
pub(super) fn read_part(path: &Path, offset: u64, hash: &PartHash) -> Result<Bytes> {
    let bytes = read_range(path, offset, hash.bytes)?;
    match sha256_hex(&bytes) == hash.sha256 {
        true => Ok(Bytes::from(bytes)),
        false => Err(Error::corrupt(path, offset, "the local copy differs from its hash")),
    }
}

fn read_range(path: &Path, offset: u64, length: u64) -> Result<Vec<u8>> {
    let read = || {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(offset))?;
        let mut bytes = vec![0; length as usize];
        file.read_exact(&mut bytes).map(|()| bytes)
    };
    read().map_err(|error| Error::storage("read", path, error))
}
