//! Repairs the marked parts of a backup folder from the database. Each file is replaced in one step, by one with the
//! same blocks. So the earlier states stay valid, and a repair that fails or is interrupted loses nothing.

use std::path::{Path, PathBuf};

use super::folder::LedgerSlice;
use super::marks::DamageMark;
use super::metadata::{BackupMetadata, NewestState};
use crate::backup::copy::Copy;
use crate::backup::mirror::stored;
use crate::backup::states::{self, COMPLETE, PARTIAL};
use crate::backup::{BackupManager, check_own, newer};
use crate::collection::{CollectionId, Status};
use crate::database::recovery::{FOLDERS, SHARD, make_folders, take_lock};
use crate::disk::encryption::key_files::KeyFiles;
use crate::disk::found::remove_found;
use crate::disk::replace::replace_file;
use crate::error::{Error, Result, Storage};
use crate::ledger::{LedgerPosition, ReceivedBlock};
use crate::proof::{LeafKind, hash_leaf};
use crate::shard::placement::carried::CarriedLeaf;
use crate::shard::restart_point::RestartPoint;

/// One damaged file can hide the damage of others, so a ledger is read again after its repair, up to this many times.
const ROUNDS_MAX: usize = 4;

impl BackupManager<'_> {
    /// Repairs the marked damage of the backup in `dir`, if it has any. A backup must follow, because the new files
    /// lack the documents that were erased since the last one. After an error, the parts that are still damaged keep
    /// their marks.
    pub fn repair(&self, dir: &Path) -> Result<()> {
        if !self.scrubber().has_marks(dir)? {
            return Ok(());
        }
        let folder = self.folder_mutex(dir);
        let _turn = folder.lock();
        self.repair_marked(dir).map_err(|error| {
            error.note(format!("the damaged backup in {} is not repaired", dir.display()))
        })
    }

    fn repair_marked(&self, dir: &Path) -> Result<()> {
        let env = &self.shard.env;
        let vfs = &*env.host.vfs;
        let restart = RestartPoint::path(dir, SHARD);
        env.archive.check_backup(&dir.to_string_lossy(), false)?;
        if let Some(encryption) = vfs.encryption() {
            // No process can lock a folder whose keys are lost.
            encryption.replace_lost_keys(&env.dir, dir, &restart)?;
            encryption.share_keys(&env.dir, dir)?;
        }
        let _lock = take_lock(vfs, dir, false)?;
        KeyFiles::read(vfs, dir, &restart)?.mend(vfs)?;
        let mut point = self.repair_metadata(dir)?;

        // The damage of one ledger must not keep the others from being repaired.
        let mut outcome = Ok(());
        for mark in DamageMark::list(vfs, dir)? {
            let repaired = match mark {
                DamageMark::Ledger(id) => self.repair_ledger(dir, id, &mut point),
                DamageMark::Metadata => Ok(()),
            };
            outcome = outcome.and(repaired.and_then(|()| mark.remove(vfs, dir)));
        }
        // The checkpoints cannot be verified while the system collection is damaged.
        outcome.and_then(|()| self.repair_metadata(dir).map(drop))
    }

    fn ledgers(&self, dir: &Path) -> Copy {
        let env = &self.shard.env;
        Copy::new(&env.host, dir, env.tuning.ledger_segment_bytes).with_archive(&env.archive)
    }

    /// Returns the restart point of the backup.
    fn repair_metadata(&self, dir: &Path) -> Result<RestartPoint> {
        let env = &self.shard.env;
        let vfs = &*env.host.vfs;
        let copy = self.ledgers(dir);
        let found = BackupMetadata::read(vfs, dir)?.with_notes(&copy)?;
        let Some(NewestState { database_id, point }) = found.newest else {
            return Err(Error::corrupt(dir, 0, "no state of the backup can be read"));
        };
        let mut point = check_own(Some((database_id, point)), env.database_id, dir)?;
        let system_end = point.collections.get(&database_id).copied().unwrap_or_default();
        self.check_same_log(dir, database_id, &system_end)?;
        vfs.encryption().iter().try_for_each(|it| it.inherit_keys(&env.dir, dir))?;
        make_folders(vfs, dir, &FOLDERS)?;

        // The restart point and the file of the newest state are copies of each other. Earlier states have no copy.
        if found.is_restart_damaged || !found.damaged_notes.is_empty() {
            // The next backup copies the checkpoints that the restart point does not name.
            point.signed.retain(|id, _| !found.damaged_notes.contains(id));
            copy.store(&point, database_id)?;
        }
        found.damaged_notes.iter().try_for_each(|id| remove_found(vfs, &copy.note_path(*id)))?;
        let prefix = if point.partial.is_some() { PARTIAL } else { COMPLETE };
        for path in &found.damaged_states {
            match *path == states::path(dir, prefix, point.last_time_us) {
                true => replace_file(vfs, path, &point.encode(database_id, SHARD))?,
                false => remove_found(vfs, path)?,
            }
        }
        if found.is_restart_damaged {
            // The scrub may not have known the ledgers.
            point.collections.keys().try_for_each(|id| DamageMark::Ledger(*id).add(vfs, dir))?;
        }
        Ok(point)
    }

    fn repair_ledger(&self, dir: &Path, id: CollectionId, point: &mut RestartPoint) -> Result<()> {
        let env = &self.shard.env;
        let Some(end) = point.collections.get(&id).copied() else { return Ok(()) };
        let whole = LedgerSlice { id, end, from_block: 0, bytes_max: u64::MAX };
        let mut faults = self.scrubber().ledger(dir, whole)?.faults;
        for _ in 0..ROUNDS_MAX {
            if faults.is_empty() {
                break;
            }
            self.check_same_log(dir, id, &end)?;
            let copy = self.ledgers(dir);
            let folder = copy.folder(id);
            copy.vfs.create_dir(&folder).during("create folder", &folder)?;
            // The source may still have erased documents, so the next backup repeats all removals.
            point.removed.entry(id).and_modify(|seq| *seq = 0);
            copy.store(point, env.database_id)?;

            let files: Vec<PathBuf> = faults.iter().map(|fault| fault.file.clone()).collect();
            copy.ledger(id, end).replace_files(&files, &|seq| self.blocks_from(dir, id, seq))?;
            let left = self.scrubber().ledger(dir, whole)?.faults;
            if left == faults {
                break;
            }
            faults = left;
        }
        faults.first().map_or(Ok(()), |fault| {
            Err(Error::corrupt(&fault.file, fault.offset.unwrap_or(0), &*fault.what))
        })
    }

    /// Fails unless the database has the last block of the backup's log `id`. Its hash covers all earlier leaves.
    fn check_same_log(&self, dir: &Path, id: CollectionId, end: &LedgerPosition) -> Result<()> {
        let leaves = self.leaves_from(id, end.end_seq.saturating_sub(1))?;
        match leaves.first().is_some_and(|last| hash_leaf(&last.leaf) == end.head) {
            true => Ok(()),
            false => Err(newer(dir, format!("it has other blocks of collection {id}"))),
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
            let more = self.leaves_from(id, seq)?;
            if more.is_empty() {
                return Err(newer(dir, format!("leaf {seq} of collection {id} is missing")));
            }
            for carried in more {
                let leaf = carried.decode()?;
                if leaf.kind == LeafKind::BlockHeader {
                    blocks
                        .push(ReceivedBlock { leaves: std::mem::take(&mut leaves), closing: leaf });
                } else {
                    leaves.push(stored(&leaf, carried.opening));
                }
            }
        }
        Ok(blocks)
    }

    /// Some leaves of the log `id` in the database. Empty if it has none from `first_seq` on.
    fn leaves_from(&self, id: CollectionId, first_seq: u64) -> Result<Vec<CarriedLeaf>> {
        let state = self.shard.snapshot();
        let Some(view) = state.collections.get(&id).filter(|it| it.descriptor.status.is_own())
        else {
            let others = self.scope.other_groups();
            return others.map_or(Ok(Vec::new()), |others| others.leaves(id, first_seq));
        };
        let ledger = &view.collection.ledger;
        if ledger.position().end_seq <= first_seq {
            self.shard.write_blocks()?;
        }
        let is_purged = view.descriptor.status == Status::Purged;
        if is_purged {
            ledger.note_purge();
        }
        let mut leaves = Vec::new();
        for leaf in ledger.iter(first_seq, true) {
            let leaf = leaf?;
            let mut carried = CarriedLeaf::of(id, &leaf)?;
            // This replica may not have deleted the documents yet.
            carried.opening.take_if(|_| is_purged);
            leaves.push(carried);
            if leaf.kind == LeafKind::BlockHeader {
                break;
            }
        }
        Ok(leaves)
    }
}
