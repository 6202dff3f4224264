//! Which copy of a database continues a backup. A restored database has the id of its original, so the id does not
//! distinguish them. The generation of the system collection does: each restore raises it, and nothing else changes
//! it.

use std::path::Path;

use crate::backup::direct::BackupBucket;
use crate::backup::direct::catalog::BackupCatalog;
use crate::backup::direct::objects::ObjectUnpacker;
use crate::backup::direct::tail::Tail;
use crate::backup::ledger_copy::LedgerCopies;
use crate::backup::{BackupManager, restore};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::disk::Vfs;
use crate::disk::encryption::EncryptedVfs;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::proof;
use crate::shard::Shard;

impl Database {
    /// The number of this copy of the database: 1 for the original, and a larger one after each restore.
    pub fn restore_generation(&self) -> u64 {
        database_generation(&self.shard)
    }
}

impl BackupManager<'_> {
    /// The [generation](Database::restore_generation) of the database that has made the backup in `dir`. `None` if there is no
    /// backup.
    pub fn backup_generation(&self, dir: &Path) -> Result<Option<u64>> {
        let env = &self.shard.env;
        let newest_state = self.newest_state(dir)?;
        let Some(end) = newest_state.ledger_positions.get(&env.system_collection_id) else {
            return Ok(None);
        };
        let backup_ledgers = LedgerCopies::new(&env.host, dir, env.tuning.ledger_segment_bytes);
        let backup_ledger = backup_ledgers.ledger(env.system_collection_id, *end);

        // Usually the backup has the beginning of the own system collection, with its last restore. Then nothing is
        // scanned.
        let state = self.shard.snapshot();
        let system_view = &state.collections[&state.system_collection_id];
        let last_restore = system_view
            .collection
            .newest_revision(system_view.descriptor.key().as_bytes(), system_view.end_seq)?;
        let tiles = system_view.collection.ledger.tiles();
        if last_restore.is_none_or(|revision| revision.seq < end.end_seq)
            && end.end_seq <= tiles.size()
            && proof::root_at(&tiles, end.end_seq)? == backup_ledger.root()?
        {
            return Ok(Some(database_generation(self.shard)));
        }
        let descriptors = restore::read_descriptors(&backup_ledger, u64::MAX)?;
        Ok(Some(
            descriptors
                .get(&env.system_collection_id)
                .map_or(1, |system_descriptor| system_descriptor.log_generation()),
        ))
    }

    /// Whether the backup in `dir` has blocks that this database lacks, so that it cannot continue this backup.
    pub fn is_behind_folder_backup(&self, dir: &Path) -> Result<bool> {
        let (_, newest_restart_point) =
            with_temporary_keys(&self.shard.env.host, |vfs| restore::load_backup(vfs, dir))?;
        for (id, end) in newest_restart_point.ledger_positions {
            if self.lacks_block(id, end.end_seq, &end.head_hash)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// [`BackupManager::is_behind_folder_backup`] for a direct backup.
    pub fn is_behind_bucket_backup(&self, bucket: &dyn BackupBucket) -> Result<bool> {
        let head = bucket.head()?;
        // With `true`, the head is the newest one of the backup.
        let unpacker = ObjectUnpacker::new(&self.shard.env.host, bucket, &head, true)?;
        let mut catalog: BackupCatalog = unpacker.read(&head.catalog)?;
        Tail::read(&unpacker, &head, &mut catalog)?;
        for (id, log) in catalog.logs {
            if self.lacks_block(id, log.source.end_seq, &log.source.head_hash)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// False for the collections of other groups, which this node may not have.
    fn lacks_block(&self, id: CollectionId, end_seq: u64, head_hash: &proof::Hash) -> Result<bool> {
        let state = self.shard.snapshot();
        match state
            .collections
            .get(&id)
            .filter(|view| view.descriptor.status.is_owned_by_this_group())
        {
            Some(view) => Ok(!view.collection.ledger.has_block(end_seq, head_hash)?),
            None => Ok(state.multi_group_directory().is_none()),
        }
    }

    /// Names the cause if a backup into `dir` has failed because another copy of the database has continued it.
    pub(super) fn explain_history_mismatch(&self, dir: &Path, error: Error) -> Error {
        if error.code() != Code::IntegrityViolation {
            return error;
        }
        match self.backup_generation(dir) {
            Ok(Some(generation)) if generation > database_generation(self.shard) => {
                backups_continued_by_copy_error(&dir.display().to_string(), generation)
            }
            Ok(Some(generation)) if generation < database_generation(self.shard) => {
                behind_original_error(&dir.display().to_string())
            }
            Ok(_) => error,
            Err(read_error) => {
                error.note(format!("its system collection cannot be read: {}", read_error.detail()))
            }
        }
    }
}

/// Runs `read` on a backup folder that can be temporary. The file system of the database would keep its keys for ever.
pub(super) fn with_temporary_keys<T>(host: &Host, read: impl FnOnce(&dyn Vfs) -> T) -> T {
    match host.vfs.encryption() {
        Some(encryption) => read(&EncryptedVfs::new(
            encryption.inner().clone(),
            host.random.clone(),
            encryption.master_key_source(),
        )),
        None => read(&*host.vfs),
    }
}

pub(super) fn database_generation(shard: &Shard) -> u64 {
    let state = shard.snapshot();
    state.collections[&state.system_collection_id].descriptor.log_generation()
}

/// The error of a database whose backups in `location` were continued by its restored copy with this generation.
fn backups_continued_by_copy_error(location: &str, generation: u64) -> Error {
    let detail = format!(
        "a restored copy of this database (restore-{generation}) has continued the backups in {location}, so a restore from there \
         returns the records of this copy; use a new destination for the backups of this database"
    );
    Error::new(Code::PreconditionFailed, detail)
}

/// The error of a restored database that lacks records of the backup in `location`.
pub fn behind_original_error(location: &str) -> Error {
    let detail = format!(
        "this database was restored, and the backup in {location} has later records of its original; use a new destination"
    );
    Error::new(Code::PreconditionFailed, detail)
}
