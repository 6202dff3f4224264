//! The marks of damage in a backup folder. They are empty files, so any user's process can add one without the lock of
//! the folder.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::collection::CollectionId;
use crate::disk::Vfs;
use crate::disk::if_exists::{list_if_exists, remove_if_exists};
use crate::error::{IoResultExt, Result};

const MARK_PREFIX: &str = "damaged-";
const METADATA_SUFFIX: &str = "metadata";

/// A damaged part of a backup folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DamageMark {
    /// One of the files that `metadata.rs` reads.
    Metadata,
    /// A segment or the tiles of this collection.
    Ledger(CollectionId),
}

impl DamageMark {
    /// The marks in the folder `dir`.
    pub fn list(vfs: &dyn Vfs, dir: &Path) -> Result<Vec<DamageMark>> {
        let parse = |name: &str| match name.strip_prefix(MARK_PREFIX)? {
            METADATA_SUFFIX => Some(DamageMark::Metadata),
            id => CollectionId::parse(id).map(DamageMark::Ledger),
        };
        Ok(list_if_exists(vfs, dir)?.iter().filter_map(|entry| parse(&entry.name)).collect())
    }

    pub fn add(self, vfs: &dyn Vfs, dir: &Path) -> Result<()> {
        // The files with the keys may be the damaged ones.
        let raw_vfs = vfs.encryption().map_or(vfs, |encryption| &**encryption.inner());
        let path = self.path(dir);
        match raw_vfs.create(&path, false) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            result => result.and_then(|_| raw_vfs.sync_dir(dir)).during("create", &path),
        }
    }

    pub fn remove(self, vfs: &dyn Vfs, dir: &Path) -> Result<()> {
        remove_if_exists(vfs, &self.path(dir))
    }

    fn path(self, dir: &Path) -> PathBuf {
        dir.join(match self {
            DamageMark::Metadata => format!("{MARK_PREFIX}{METADATA_SUFFIX}"),
            DamageMark::Ledger(id) => format!("{MARK_PREFIX}{id}"),
        })
    }
}
