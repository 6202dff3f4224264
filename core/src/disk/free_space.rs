//! The free space of a volume. Some file systems report an error, or always the same number. There, only a failed write
//! shows that the disk is full.

use std::path::Path;
use std::sync::OnceLock;

use super::Vfs;
use crate::host::sync::atomic::{AtomicBool, Ordering};

/// Believes the free space that a file system reports once this number has changed.
#[derive(Debug, Default)]
pub struct FreeSpaceProbe {
    first_free_bytes: OnceLock<u64>,
    has_changed: AtomicBool,
}

impl FreeSpaceProbe {
    /// Returns the free space at `dir`, if the file system seems to know it.
    pub fn free_bytes(&self, vfs: &dyn Vfs, dir: &Path) -> Option<u64> {
        let free_bytes = vfs.free_bytes(dir).ok().flatten()?;
        if *self.first_free_bytes.get_or_init(|| free_bytes) != free_bytes {
            self.has_changed.store(true, Ordering::Relaxed);
        }
        self.has_changed.load(Ordering::Relaxed).then_some(free_bytes)
    }
}
