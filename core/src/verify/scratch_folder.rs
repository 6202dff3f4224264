//! A temporary folder for an audit.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::Vfs;
use crate::disk::encryption::{EncryptedVfs, MasterKey};
use crate::disk::if_exists::{list_if_exists, remove_if_exists};
use crate::disk::memory::MemoryVfs;
use crate::disk::pool::FilePool;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::Host;
use crate::host::real::temporary_folder;
use crate::text::hex;

const FILE_HANDLES_MAX: usize = 32;

/// Passes an empty folder to `action`. On a disk, it is encrypted with a key that is never stored, because no erasure
/// would reach what a crash leaves there.
pub(crate) fn with_scratch_dir<T>(
    host: &Host,
    is_in_memory: bool,
    action: impl FnOnce(Arc<FilePool>, PathBuf) -> Result<T>,
) -> Result<T> {
    let new_file_pool = |vfs: Arc<dyn Vfs>| Arc::new(FilePool::new(vfs, FILE_HANDLES_MAX));
    let plain_vfs = host.vfs.encryption().map_or(&host.vfs, EncryptedVfs::inner).clone();
    if is_in_memory {
        let root = PathBuf::from("audit");
        return action(
            new_file_pool(Arc::new(MemoryVfs::new(&root, plain_vfs))),
            root.join("runs"),
        );
    }
    let dir =
        temporary_folder().join(format!("blockdb-audit-{}", hex(&host.random.random_bytes::<8>())));
    let add_advice = |error: Error| {
        error.note("the audit builds the maps in the temporary folder of the system, which TMPDIR can change")
    };
    plain_vfs.create_private_dir(&dir).during("create folder", &dir).map_err(add_advice)?;
    let encrypted = EncryptedVfs::new(
        plain_vfs.clone(),
        host.random.clone(),
        MasterKey::new(&MasterKey::generate()),
    );
    let result = encrypted
        .enable_encryption(&dir, false)
        .and_then(|()| action(new_file_pool(Arc::new(encrypted)), dir.clone()));
    remove_folder(&*plain_vfs, &dir)?;
    result
        .map_err(|error| if error.code() == Code::StorageFull { add_advice(error) } else { error })
}

fn remove_folder(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    for entry in list_if_exists(vfs, dir)? {
        match entry.is_dir {
            true => remove_folder(vfs, &dir.join(entry.name))?,
            false => remove_if_exists(vfs, &dir.join(entry.name))?,
        }
    }
    vfs.remove_dir(dir).during("remove", dir)
}
