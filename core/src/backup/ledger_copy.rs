//! The ledgers of a folder that is not an open database: a backup, or a database that a restore is
//! creating. They grow by whole blocks copied from other ledgers. Only blocks below the ends in the
//! restart point are valid.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::archive::{ARCHIVE_SETTINGS_FILE, Archive};
use crate::backup::ownership::MARKER_FOLDER;
use crate::collection::CollectionId;
use crate::database::recovery::{
    DATABASE_FOLDERS, SHARD_NUMBER, acquire_folder_lock, check_no_orphaned_data, make_folders,
};
use crate::disk::atomic_replace::replace_file;
use crate::disk::damage::none_if_corrupt;
use crate::disk::encryption::folder_keys::ENCRYPTION_KEY_FILES;
use crate::disk::if_exists::{list_if_exists, read_if_exists};
use crate::disk::pool::FilePool;
use crate::disk::{Vfs, VfsLock};
use crate::error::{Error, IoResultExt, Result};
use crate::host::Host;
use crate::ledger::{
    ArchiveDestination, Ledger, LedgerOptions, LedgerPosition, OldestLocalSegment,
    SegmentUploadOptions,
};
use crate::limits::NOTE_BYTES_MAX;
use crate::lsm::BlockCache;
use crate::maps;
use crate::proof::{self, Positions};
use crate::shard::open_collection::checkpoint_file::{EARLIER_NOTE_FILE, read_note};
use crate::shard::restart_point::{self, RestartPoint};

/// Limit of open files. They are closed when the copy is dropped.
const FILE_HANDLES_MAX: usize = 16;
const CACHE_BYTES: u64 = 4 << 20;

/// The ledgers of a folder.
#[derive(Debug)]
pub(crate) struct LedgerCopies {
    dir: PathBuf,
    pub(super) vfs: Arc<dyn Vfs>,
    pool: Arc<FilePool>,
    cache: Arc<BlockCache>,
    segment_bytes: u64,
}

/// How a copy treats the archived segments of its source.
#[derive(Clone, Copy)]
pub(crate) enum ArchiveCopyMode<'a> {
    /// It copies only their stubs.
    Reference,
    /// It copies their blocks, and moves each segment to an archive of its own as soon as the callback returns true.
    Rearchive(&'a ArchiveDestination, &'a dyn Fn(&OldestLocalSegment) -> Result<bool>),
    /// It copies their blocks, and keeps them on the local disk.
    CopyBlocks,
}

/// The result of copying one ledger.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LedgerCopyResult {
    /// The end of the copy; everything before it is durable.
    pub end: LedgerPosition,
    /// Blocks that this call added, and their bytes.
    pub block_count: u64,
    pub bytes: u64,
}

/// The beginning of a copied ledger whose segments are in an archive.
struct ArchivedPrefix {
    /// The length of the blocks that had to be copied for it.
    bytes: u64,
    /// The leaves before this one are not read back from the local disk.
    end_seq: u64,
}

impl LedgerCopies {
    /// Refers to the ledgers in `dir` without accessing any file.
    pub fn new(host: &Host, dir: &Path, segment_bytes: u64) -> Self {
        let vfs = host.vfs.clone();
        let dir = dir.to_owned();
        let pool = Arc::new(FilePool::new(vfs.clone(), FILE_HANDLES_MAX));
        LedgerCopies {
            dir,
            vfs,
            pool,
            cache: Arc::new(BlockCache::new(CACHE_BYTES)),
            segment_bytes,
        }
    }

    /// Lets its ledgers read archived segments.
    pub fn with_archive(self, archive: &Arc<Archive>) -> Self {
        self.pool.set_archive(archive);
        self
    }

    /// The free space of its disk, if the system reports it.
    pub fn free_bytes(&self) -> Result<Option<u64>> {
        self.vfs.free_bytes(&self.dir).during("check the space of", &self.dir)
    }

    /// The sorted runs of map entries that an audit of map commitments keeps in the folder of a collection.
    pub fn map_run_folder(&self, id: CollectionId) -> maps::RunFolder {
        maps::RunFolder::new(
            self.pool.clone(),
            self.collection_dir(id).join(maps::MAPS_FOLDER),
            id.0,
        )
    }

    /// The folder of a collection.
    pub(super) fn collection_dir(&self, id: CollectionId) -> PathBuf {
        self.dir.join("collections").join(id.folder_name())
    }

    /// A ledger that ends at `position`.
    pub fn ledger(&self, id: CollectionId, position: LedgerPosition) -> Ledger {
        let options = LedgerOptions { segment_bytes: self.segment_bytes, ..Default::default() };
        let pool = self.pool.clone();
        let cache = self.cache.clone();
        Ledger::open(pool, cache, self.collection_dir(id), id.0, options, position)
    }

    /// Opens the ledger of `id`, which ends at `start`, to add blocks from elsewhere.
    pub fn open_for_append(&self, id: CollectionId, start: LedgerPosition) -> Result<Ledger> {
        let ledger = self.ledger(id, start);
        let folder = self.collection_dir(id);
        self.vfs.create_dir(&folder).during("create folder", &folder)?;
        ledger.truncate_to_position()?;
        Ok(ledger)
    }

    /// Appends the blocks of `source` up to `end_seq` to the ledger of `id`, which ends at `start`.
    /// Then it reads the written blocks back and compares the root and the last header with those
    /// of `source`.
    pub fn append_from(
        &self,
        id: CollectionId,
        start: LedgerPosition,
        source: &Ledger,
        end_seq: u64,
        archive_mode: ArchiveCopyMode<'_>,
    ) -> Result<LedgerCopyResult> {
        let ledger = self.ledger(id, start);
        if start.end_seq >= end_seq {
            let bytes = ledger.copy_blocks(source, end_seq)?;
            return Ok(LedgerCopyResult { end: start, block_count: 0, bytes });
        }
        let folder = self.collection_dir(id);
        self.vfs.create_dir(&folder).during("create folder", &folder)?;
        // Remove blocks that an interrupted copy left after the end in the restart point.
        ledger.truncate_to_position()?;
        let ArchivedPrefix { bytes: prefix_bytes, end_seq: archived_prefix_end_seq } =
            match archive_mode {
                ArchiveCopyMode::Reference => append_references(&ledger, source, end_seq)?,
                ArchiveCopyMode::Rearchive(destination, should_archive) => {
                    copy_and_archive(&ledger, source, end_seq, destination, should_archive)?
                }
                ArchiveCopyMode::CopyBlocks => ArchivedPrefix { bytes: 0, end_seq: 0 },
            };
        let bytes = prefix_bytes + ledger.copy_blocks(source, end_seq)?;
        let end = ledger.sync()?;
        // The last header contains the root of all leaves before it, so equal headers and equal
        // roots mean equal ledgers.
        let is_same = end.head_hash == source.verified_head_hash(end_seq)?
            && ledger.recompute_root(start.end_seq.max(archived_prefix_end_seq))?
                == ledger.root()?;
        if !is_same {
            return Err(Error::corrupt(
                &folder,
                0,
                "the copied blocks differ when they are read back",
            ));
        }
        Ok(LedgerCopyResult { end, block_count: end.block_count - start.block_count, bytes })
    }

    /// Replaces the ledger of `id` by a copy of the files of `source`, of which parts are lost. See
    /// [`Ledger::salvage`].
    pub fn copy_with_holes(
        &self,
        id: CollectionId,
        source: &Ledger,
        is_loss_error: &dyn Fn(&Error) -> bool,
    ) -> Result<Positions> {
        self.open_for_append(id, LedgerPosition::default())?.salvage(source, is_loss_error)
    }

    /// Reads and hashes the local segments of a ledger that ends at `end`, and compares its head and root with the
    /// stored ones.
    #[cfg(feature = "cluster")]
    pub fn verify_local_segments(&self, id: CollectionId, end: LedgerPosition) -> Result<()> {
        let ledger = self.ledger(id, end);
        ledger.truncate_to_position()?;
        let is_same = ledger.verified_head_hash(end.end_seq)? == end.head_hash
            && ledger.recompute_root(ledger.archived_end_seq()?)? == ledger.root()?;
        match is_same {
            true => Ok(()),
            false => {
                Err(Error::corrupt(&self.collection_dir(id), 0, "the copy differs from its source"))
            }
        }
    }

    /// Erases all documents of a purged collection, including those copied before the purge.
    /// Returns the new end of the ledger.
    pub fn purge(&self, id: CollectionId, end: LedgerPosition) -> Result<LedgerPosition> {
        self.map_run_folder(id).clear()?;
        let ledger = self.ledger(id, end);
        ledger.purge_bodies()?;
        Ok(ledger.position())
    }

    /// Whether an erasure or a purge has passed over damage in the ledger of `id`.
    pub fn has_unrepaired_damage(&self, id: CollectionId) -> bool {
        self.pool
            .damage_registry()
            .list()
            .iter()
            .any(|it| !it.is_repaired && it.file.starts_with(self.collection_dir(id)))
    }

    /// Erases the documents of the records `erased_seqs`, which were copied before their erasure. Returns the new end
    /// of the ledger, or `corrupt` if one of their segments is damaged.
    pub fn erase(
        &self,
        id: CollectionId,
        end: LedgerPosition,
        erased_seqs: &Positions,
    ) -> Result<LedgerPosition> {
        let ledger = self.ledger(id, end);
        ledger.hide_records(erased_seqs);
        ledger
            .erase(erased_seqs, &|| {})
            .and_then(|()| ledger.check_frame_checksums(erased_seqs))?;
        Ok(ledger.position())
    }

    /// Copies the last signed checkpoint of a collection from the folder `source_dir`, if there is one.
    pub fn copy_checkpoint(&self, id: CollectionId, source_dir: &Path) -> Result<()> {
        let path = source_dir.join("checkpoint");
        let checkpoint = read_if_exists(&*self.vfs, &path, NOTE_BYTES_MAX)?;
        checkpoint.map_or(Ok(()), |checkpoint| self.store_checkpoint(id, &checkpoint))
    }

    /// Whether the file with the last signed checkpoint of a collection exists.
    pub(super) fn has_checkpoint(&self, id: CollectionId) -> Result<bool> {
        let entries = list_if_exists(&*self.vfs, &self.collection_dir(id))?;
        Ok(entries.iter().any(|entry| entry.name == "checkpoint"))
    }

    /// Stores the last signed checkpoint of a collection, unless the folder has it.
    pub fn store_checkpoint(&self, id: CollectionId, checkpoint: &[u8]) -> Result<()> {
        let path = self.checkpoint_path(id);
        let stored = none_if_corrupt(read_if_exists(&*self.vfs, &path, NOTE_BYTES_MAX))?.flatten();
        match stored.as_deref() == Some(checkpoint) {
            true => Ok(()),
            false => replace_file(&*self.vfs, &path, checkpoint),
        }
    }

    /// Keeps the checkpoint that `source` has of the log `id`, if the restored ledger has its tree. A damaged one is left out,
    /// because the signing key can make a new one.
    pub(super) fn keep_earlier_checkpoint(
        &self,
        id: CollectionId,
        end: LedgerPosition,
        source: &LedgerCopies,
    ) -> Result<()> {
        let matching_note = read_note(&*self.vfs, &source.checkpoint_path(id)).and_then(|note| {
            let Some(note) = note.filter(|it| it.tree_head.size <= end.end_seq) else {
                return Ok(None);
            };
            let root = proof::root_at(&self.ledger(id, end).tiles(), note.tree_head.size)?;
            Ok((root == note.tree_head.root).then_some(note))
        });
        let Some(note) = none_if_corrupt(matching_note)?.flatten() else { return Ok(()) };
        let path = self.collection_dir(id).join(EARLIER_NOTE_FILE);
        replace_file(&*self.vfs, &path, note.text.as_bytes())
    }

    /// The file with the last signed checkpoint of a collection.
    pub(super) fn checkpoint_path(&self, id: CollectionId) -> PathBuf {
        self.collection_dir(id).join("checkpoint")
    }

    /// Stores the restart point, which makes all copied blocks valid at once.
    pub fn store_restart_point(
        &self,
        restart_point: &RestartPoint,
        database_id: CollectionId,
    ) -> Result<()> {
        let folder = self.dir.join("collections");
        self.vfs.sync_dir(&folder).during("sync folder", &folder)?;
        restart_point.store(&*self.vfs, &self.dir, database_id, SHARD_NUMBER)
    }

    /// Gives a new backup folder a restart point without collections. Without one, the ledgers of an interrupted first
    /// backup would look like a damaged database, and no backup could use the folder again.
    pub fn begin_backup(&self, existing: &RestartPoint, database_id: CollectionId) -> Result<()> {
        if existing.folder_copy_kind.is_some() {
            return Ok(());
        }
        let empty = RestartPoint {
            folder_copy_kind: Some(restart_point::FolderCopyKind::Backup),
            ..RestartPoint::default()
        };
        self.store_restart_point(&empty, database_id)
    }
}

/// Adds the archived segments of `source` before `end_seq` to `ledger` as references. Returns the length of the blocks
/// that it had to copy, and the end of the last reference.
fn append_references(ledger: &Ledger, source: &Ledger, end_seq: u64) -> Result<ArchivedPrefix> {
    let mut bytes = 0;
    let mut referenced_end_seq = 0;
    let next_seq = || ledger.position().end_seq;
    while let Some(reference) = source.reference_at(next_seq())?
        && reference.end_seq() < end_seq
        && ledger.accepts_references()?
    {
        if reference.first_seq() < next_seq() {
            // The last backup has ended within this segment.
            bytes += ledger.copy_blocks(source, reference.end_seq())?;
        } else {
            ledger.append_reference(&reference)?;
            referenced_end_seq = reference.end_seq();
        }
    }
    Ok(ArchivedPrefix { bytes, end_seq: referenced_end_seq })
}

/// Copies the blocks of `source` before `end_seq`, and moves each full segment to `destination` if it `should_archive`. So the
/// disk needs no more space than that of the original. Returns the length of the blocks, and the end of those that
/// were moved.
fn copy_and_archive(
    ledger: &Ledger,
    source: &Ledger,
    end_seq: u64,
    destination: &ArchiveDestination,
    should_archive: &dyn Fn(&OldestLocalSegment) -> Result<bool>,
) -> Result<ArchivedPrefix> {
    let upload_options = SegmentUploadOptions {
        destination,
        may_create: true,
        may_lack_erasures: false,
        cancel: &|| Ok(()),
    };
    let mut bytes = 0;
    while ledger.position().end_seq < end_seq {
        // This ends after one block.
        bytes += ledger.copy_blocks(source, ledger.position().end_seq + 1)?;
        if let Some(oldest) = ledger.oldest_local_segment()?
            && should_archive(&oldest)?
        {
            ledger.sync()?;
            ledger.archive_segment(oldest.number, &upload_options)?;
        }
    }
    Ok(ArchivedPrefix { bytes, end_seq: ledger.archived_end_seq()? })
}

/// Prepares a folder for a copy. `check` accepts or refuses it by its restart point. It runs twice:
/// first without changing the folder, then under the folder's lock. A folder without a restart
/// point must contain no foreign files.
pub(crate) fn prepare_folder<T>(
    vfs: &dyn Vfs,
    dir: &Path,
    check: impl Fn(Option<(CollectionId, RestartPoint)>) -> Result<T>,
) -> Result<(Box<dyn VfsLock>, T)> {
    check_folder(vfs, dir, &check)?;
    let lock = acquire_folder_lock(vfs, dir, true)?;
    let check_result = check_folder(vfs, dir, &check)?;
    make_folders(vfs, dir, &DATABASE_FOLDERS)?;
    Ok((lock, check_result))
}

/// The check of [`prepare_folder`]. It changes nothing.
pub(crate) fn check_folder<T>(
    vfs: &dyn Vfs,
    dir: &Path,
    check: impl Fn(Option<(CollectionId, RestartPoint)>) -> Result<T>,
) -> Result<T> {
    let existing = RestartPoint::load(vfs, dir, SHARD_NUMBER)?;
    if existing.is_none() {
        reject_foreign_files(vfs, dir)?;
    }
    check(existing)
}

/// Refuses a folder that contains anything except what an interrupted creation leaves, or what a new file system has.
fn reject_foreign_files(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let entries = list_if_exists(vfs, dir)?;
    let is_expected = |name: &str| {
        // Servers claim a new destination of backups with a marker, and those of 0.3 with the file `owner`.
        ["LOCK", ARCHIVE_SETTINGS_FILE, "lost+found", MARKER_FOLDER, "owner"].contains(&name)
            || DATABASE_FOLDERS.contains(&name)
            || name.starts_with(ENCRYPTION_KEY_FILES[0])
    };
    match entries.iter().find(|entry| !is_expected(&entry.name)) {
        Some(foreign_entry) => Err(Error::invalid(format!(
            "{} is not empty: it contains {}; name a new folder",
            dir.display(),
            foreign_entry.name
        ))),
        None => check_no_orphaned_data(vfs, dir),
    }
}
