//! Repairs the marked parts of a backup folder from the database. Each file is replaced in one step, by one
//! with the same blocks. So the earlier states stay valid, and a repair that fails or is interrupted loses
//! nothing. A *state* is a point in time to which the backup can be restored.

use std::path::{Path, PathBuf};

use super::damage_marks::DamageMark;
use super::folder::LedgerSlice;
use super::metadata::{BackupMetadata, NewestState};
use crate::backup::earlier_states::{self, COMPLETE_PREFIX, PARTIAL_PREFIX};
use crate::backup::ledger_copy::LedgerCopies;
use crate::backup::mirror::to_stored_leaf;
use crate::backup::{BackupManager, history_mismatch_error, validate_existing_backup};
use crate::collection::{CollectionId, CollectionStatus};
use crate::database::recovery::{
    DATABASE_FOLDERS, SHARD_NUMBER, acquire_folder_lock, make_folders,
};
use crate::disk::atomic_replace::replace_file;
use crate::disk::encryption::key_file_repair::KeyFileStatus;
use crate::disk::if_exists::{if_exists, remove_if_exists};
use crate::error::{Error, IoResultExt, Result};
use crate::ledger::{LedgerPosition, ReceivedBlock};
use crate::proof::{LeafKind, hash_leaf};
use crate::shard::placement::transfer::TransferLeaf;
use crate::shard::restart_point::RestartPoint;

/// One damaged file can hide the damage of others, so a ledger is read again after its repair, up to this many times.
const ROUNDS_MAX: usize = 4;

impl BackupManager<'_> {
    /// Repairs the marked damage of the backup in `dir`, if it has any. A backup must follow, because the new files
    /// lack the documents that were erased since the last one. After an error, the parts that are still damaged keep
    /// their marks.
    pub fn repair_marked_damage(&self, dir: &Path) -> Result<()> {
        if !self.scrubber().has_damage_marks(dir)? {
            return Ok(());
        }
        let folder_lock = self.folder_mutex(dir);
        let _folder_guard = folder_lock.lock();
        self.repair_marked(dir).map_err(|error| {
            error.note(format!("the damaged backup in {} is not repaired", dir.display()))
        })
    }

    fn repair_marked(&self, dir: &Path) -> Result<()> {
        let env = &self.shard.env;
        let vfs = &*env.host.vfs;
        let restart_path = RestartPoint::path(dir, SHARD_NUMBER);
        env.archive.check_may_continue_backup(&dir.to_string_lossy(), false)?;
        if let Some(encryption) = vfs.encryption() {
            // No process can lock a folder whose keys are lost.
            encryption.replace_lost_keys(&env.dir, dir, &restart_path)?;
            // The backup's files can still have an earlier master key, so they are read with the keys of the database.
            encryption.allow_reading_with_keys_of(&env.dir, dir)?;
        }
        let _lock = acquire_folder_lock(vfs, dir, false)?;
        KeyFileStatus::read(vfs, dir, &restart_path)?.repair(vfs)?;
        let mut restart_point = self.repair_metadata(dir)?;

        // The checkpoints cannot be verified while the system collection is damaged. This mark stays until they are.
        DamageMark::Metadata.add(vfs, dir)?;
        // The damage of one ledger must not keep the others from being repaired.
        let mut outcome = Ok(());
        for mark in DamageMark::list(vfs, dir)? {
            let DamageMark::Ledger(id) = mark else { continue };
            let repair_result = self.repair_ledger(dir, id, &mut restart_point);
            outcome = outcome.and(repair_result.and_then(|()| mark.remove(vfs, dir)));
        }
        outcome?;
        self.repair_metadata(dir)?;
        DamageMark::Metadata.remove(vfs, dir)
    }

    fn ledger_copies(&self, dir: &Path) -> LedgerCopies {
        let env = &self.shard.env;
        LedgerCopies::new(&env.host, dir, env.tuning.ledger_segment_bytes)
            .with_archive(&env.archive)
    }

    /// Returns the restart point of the backup.
    fn repair_metadata(&self, dir: &Path) -> Result<RestartPoint> {
        let env = &self.shard.env;
        let vfs = &*env.host.vfs;
        let ledgers = self.ledger_copies(dir);
        let metadata = BackupMetadata::read(vfs, dir)?.verify_checkpoints(&ledgers)?;
        let Some(NewestState { database_id, restart_point }) = metadata.newest else {
            return Err(Error::corrupt(dir, 0, "no state of the backup can be read"));
        };
        let mut restart_point = validate_existing_backup(
            Some((database_id, restart_point)),
            env.system_collection_id,
            dir,
        )?;
        let system_end =
            restart_point.ledger_positions.get(&database_id).copied().unwrap_or_default();
        self.check_same_log(dir, database_id, &system_end)?;
        vfs.encryption().iter().try_for_each(|it| it.inherit_keys(&env.dir, dir))?;
        make_folders(vfs, dir, &DATABASE_FOLDERS)?;

        // The restart point and the file of the newest state are copies of each other. Earlier states have no copy.
        if metadata.is_restart_point_damaged || !metadata.damaged_checkpoints.is_empty() {
            // The next backup copies the checkpoints that the restart point does not name.
            restart_point
                .signed_tree_heads
                .retain(|id, _| !metadata.damaged_checkpoints.contains(id));
            ledgers.store_restart_point(&restart_point, database_id)?;
        }
        metadata
            .damaged_checkpoints
            .iter()
            .try_for_each(|id| remove_if_exists(vfs, &ledgers.checkpoint_path(*id)))?;
        let prefix =
            if restart_point.partial_backup.is_some() { PARTIAL_PREFIX } else { COMPLETE_PREFIX };
        for path in &metadata.damaged_states {
            if *path == earlier_states::state_path(dir, prefix, restart_point.last_time_us) {
                replace_file(vfs, path, &restart_point.encode(database_id, SHARD_NUMBER))?
            } else {
                remove_if_exists(vfs, path)?
            }
        }
        if metadata.is_restart_point_damaged {
            // The scrub may not have known the ledgers.
            restart_point
                .ledger_positions
                .keys()
                .try_for_each(|id| DamageMark::Ledger(*id).add(vfs, dir))?;
        }
        Ok(restart_point)
    }

    fn repair_ledger(
        &self,
        dir: &Path,
        id: CollectionId,
        restart_point: &mut RestartPoint,
    ) -> Result<()> {
        let env = &self.shard.env;
        let Some(end) = restart_point.ledger_positions.get(&id).copied() else { return Ok(()) };
        let whole_ledger = LedgerSlice { id, end, from_block: 0, bytes_max: u64::MAX };
        let mut faults = self.scrubber().scrub_ledger(dir, whole_ledger)?.faults;
        for _ in 0..ROUNDS_MAX {
            if faults.is_empty() {
                break;
            }
            self.check_same_log(dir, id, &end)?;
            let ledgers = self.ledger_copies(dir);
            let folder = ledgers.collection_dir(id);
            ledgers.vfs.create_dir(&folder).during("create folder", &folder)?;
            // The source may still have erased documents, so the next backup repeats all removals.
            restart_point.first_unremoved_erasure_seqs.entry(id).and_modify(|seq| *seq = 0);
            ledgers.store_restart_point(restart_point, env.system_collection_id)?;

            let files: Vec<PathBuf> = faults.iter().map(|fault| fault.file.clone()).collect();
            ledgers.ledger(id, end).replace_files(&files, &|seq| self.blocks_from(dir, id, seq))?;
            let remaining_faults = self.scrubber().scrub_ledger(dir, whole_ledger)?.faults;
            if remaining_faults == faults {
                break;
            }
            faults = remaining_faults;
        }
        if let Some(fault) = faults.first() {
            return Err(Error::corrupt(&fault.file, fault.offset.unwrap_or(0), &*fault.what));
        }
        // A killed repair can have replaced a file without making this durable.
        let folder = self.ledger_copies(dir).collection_dir(id);
        if_exists(env.host.vfs.sync_dir(&folder)).during("sync folder", &folder).map(drop)
    }

    /// Fails unless the database has the last block of the backup's log `id`. Its hash covers all earlier leaves.
    fn check_same_log(&self, dir: &Path, id: CollectionId, end: &LedgerPosition) -> Result<()> {
        let leaves = self.leaves_from(id, end.end_seq.saturating_sub(1))?;
        if leaves.first().is_some_and(|last| hash_leaf(&last.encoded_leaf) == end.head_hash) {
            Ok(())
        } else {
            Err(history_mismatch_error(dir, format!("it has other blocks of collection {id}")))
        }
    }

    /// At least one block of the log `id`. The first one begins with `first_seq`.
    fn blocks_from(
        &self,
        dir: &Path,
        id: CollectionId,
        first_seq: u64,
    ) -> Result<Vec<ReceivedBlock>> {
        let mut blocks = Vec::new();
        let mut leaves = Vec::new();
        while blocks.is_empty() {
            self.shard.env.check_not_stopping()?;
            let seq = first_seq + leaves.len() as u64;
            let next_leaves = self.leaves_from(id, seq)?;
            if next_leaves.is_empty() {
                return Err(history_mismatch_error(
                    dir,
                    format!("leaf {seq} of collection {id} is missing"),
                ));
            }
            for encoded in next_leaves {
                let leaf = encoded.decode()?;
                if leaf.kind == LeafKind::BlockHeader {
                    blocks.push(ReceivedBlock {
                        leaves: std::mem::take(&mut leaves),
                        header_leaf: leaf,
                    });
                } else {
                    leaves.push(to_stored_leaf(&leaf, encoded.salted_body));
                }
            }
        }
        Ok(blocks)
    }

    /// Some leaves of the log `id` in the database. Empty if it has none from `first_seq` on.
    fn leaves_from(&self, id: CollectionId, first_seq: u64) -> Result<Vec<TransferLeaf>> {
        let state = self.shard.snapshot();
        let Some(view) =
            state.collections.get(&id).filter(|it| it.descriptor.status.is_owned_by_this_group())
        else {
            let other_groups = self.group_handle.other_groups();
            return other_groups
                .map_or(Ok(Vec::new()), |other_groups| other_groups.read_leaves(id, first_seq));
        };
        let ledger = &view.collection.ledger;
        if ledger.position().end_seq <= first_seq {
            self.shard.write_sealed_blocks()?;
        }
        let is_purged = view.descriptor.status == CollectionStatus::Purged;
        if is_purged {
            ledger.mark_purged();
        }
        let mut leaves = Vec::new();
        for leaf in ledger.iter(first_seq) {
            let leaf = leaf?;
            let mut encoded = TransferLeaf::from_stored(id, &leaf)?;
            // This replica may not have deleted the documents yet.
            encoded.salted_body.take_if(|_| is_purged);
            leaves.push(encoded);
            if leaf.kind == LeafKind::BlockHeader {
                break;
            }
        }
        Ok(leaves)
    }
}
