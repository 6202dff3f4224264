//! Which copy of a database continues a backup. A restored database has the id of its original, so the id does not
//! distinguish them. The generation of the system collection does: each restore raises it, and nothing else changes
//! it.

use std::path::Path;

use crate::backup::copy::Copy;
use crate::backup::direct::Bucket;
use crate::backup::direct::catalog::Catalog;
use crate::backup::direct::objects::Unpacker;
use crate::backup::{BackupManager, restore};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::disk::Vfs;
use crate::disk::encryption::EncryptedVfs;
use crate::error::{Code, Error, Result};
use crate::proof;
use crate::shard::Shard;

impl Database {
    /// The number of this copy of the database: 1 for the original, and a larger one after each restore.
    pub fn incarnation(&self) -> u64 {
        own_incarnation(&self.shard)
    }
}

impl BackupManager<'_> {
    /// The [generation](Database::generation) of the database that has made the backup in `dir`. `None` if there is no
    /// backup.
    pub fn incarnation_in(&self, dir: &Path) -> Result<Option<u64>> {
        let env = &self.shard.env;
        let found = self.newest(dir)?;
        let Some(end) = found.collections.get(&env.database_id) else { return Ok(None) };
        let copy = Copy::new(&env.host, dir, env.tuning.ledger_segment_bytes);
        let copied = copy.ledger(env.database_id, *end);

        // Usually the backup has the beginning of the own system collection, with its last restore. Then nothing is
        // scanned.
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system];
        let restored =
            system.collection.newest(system.descriptor.key().as_bytes(), system.end_seq)?;
        let tiles = system.collection.ledger.tiles();
        if restored.is_none_or(|hit| hit.seq < end.end_seq)
            && end.end_seq <= tiles.size()
            && proof::root_at(&tiles, end.end_seq)? == copied.root()?
        {
            return Ok(Some(own_incarnation(self.shard)));
        }
        let descriptors = restore::descriptors(&copied, u64::MAX)?;
        Ok(Some(descriptors.get(&env.database_id).map_or(1, |system| system.incarnation())))
    }

    /// Whether the backup in `dir` has blocks that this database lacks, so that it cannot continue this backup.
    pub fn is_behind_folder(&self, dir: &Path) -> Result<bool> {
        // `dir` can be temporary, and the file system of the database would keep its keys for ever.
        let host = &self.shard.env.host;
        let own = host.vfs.encryption();
        let own =
            own.map(|it| EncryptedVfs::new(it.files().clone(), host.random.clone(), it.master()));
        let vfs: &dyn Vfs = own.as_ref().map_or(&*host.vfs, |own| own);
        let (_, newest) = restore::load_backup(vfs, dir)?;
        for (id, end) in newest.collections {
            if self.lacks_block(id, end.end_seq, &end.head)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// [`BackupManager::is_behind_folder`] for a direct backup.
    pub fn is_behind_bucket(&self, bucket: &dyn Bucket) -> Result<bool> {
        let head = bucket.head()?;
        let unpacker = Unpacker::new(&self.shard.env.host, bucket, &head, true)?;
        for (id, log) in unpacker.read::<Catalog>(&head.catalog)?.logs {
            if self.lacks_block(id, log.original.end_seq, &log.original.head)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// False for the collections of other groups, which this node may not have.
    fn lacks_block(&self, id: CollectionId, end_seq: u64, head: &proof::Hash) -> Result<bool> {
        let state = self.shard.snapshot();
        match state.collections.get(&id).filter(|view| view.descriptor.status.is_own()) {
            Some(view) => Ok(!view.collection.ledger.has_block(end_seq, head)?),
            None => Ok(state.groups().is_none()),
        }
    }

    /// Names the cause if a backup into `dir` has failed because another copy of the database has continued it.
    pub(super) fn explain_mismatch(&self, dir: &Path, error: Error) -> Error {
        if error.code() != Code::IntegrityViolation {
            return error;
        }
        match self.incarnation_in(dir) {
            Ok(Some(found)) if found > own_incarnation(self.shard) => {
                taken_over(&dir.display().to_string(), found)
            }
            Ok(Some(found)) if found < own_incarnation(self.shard) => {
                behind_original(&dir.display().to_string())
            }
            Ok(_) => error,
            Err(unread) => {
                error.note(format!("its system collection cannot be read: {}", unread.detail()))
            }
        }
    }
}

fn own_incarnation(shard: &Shard) -> u64 {
    let state = shard.snapshot();
    state.collections[&state.system].descriptor.incarnation()
}

/// The error of a database whose backups in `location` were continued by its restored copy with this generation.
pub fn taken_over(place: &str, incarnation: u64) -> Error {
    let detail = format!(
        "a restored copy of this database (restore-{incarnation}) has continued the backups in {place}, so a restore from there \
         returns the records of this copy; use a new destination for the backups of this database"
    );
    Error::new(Code::PreconditionFailed, detail)
}

/// The error of a restored database that lacks records of the backup in `location`.
pub fn behind_original(place: &str) -> Error {
    let detail = format!(
        "this database was restored, and the backup in {place} has later records of its original; use a new destination"
    );
    Error::new(Code::PreconditionFailed, detail)
}
