//! The state of one collection at run time: ledger, tables, pending records, and how far each has come.
//!
//! Readers use `tables`, `pending` and `ledger`. `progress` is changed by the thread that applies entries, `seal_queue`
//! and the end of the ledger by the sealer, and `manifest` by the table workers.

pub(crate) mod checkpoint_file;
pub mod cosigned_file;
mod leaves;
mod lock;

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

pub use self::lock::CollectionLock;
use crate::collection::settings::BLOCK_BYTES_MAX;
use crate::collection::{CollectionId, CollectionSettings};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use crate::host::sync::{ArcSwap, ArcSwapOption, Mutex};
use crate::ledger::{Ledger, LedgerOptions, LedgerPosition};
use crate::lsm::{MemTable, TableFiles, TableManifest, TableSet};
use crate::proof::{Erasures, Hash, Positions};
use crate::schema::Schema;
use crate::shard::columns::CollectionColumns;
use crate::shard::entry::signed::SignedNote;
use crate::shard::environment::ShardEnv;
use crate::shard::maps::CollectionMaps;
use crate::shard::metrics::OperationCounters;
use crate::shard::open_collection::cosigned_file::CosignedFile;
use crate::shard::pending_records::PendingRecords;
use crate::shard::secondary_index::SecondaryIndex;
use crate::wal::WalPosition;

/// Position of a collection in the sequence of entries, with its totals.
/// The mutex `OpenCollection::progress` guards it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ApplyProgress {
    /// Sequence number of the next leaf.
    pub next_seq: u64,
    /// First leaf not yet in a block.
    pub first_unsealed_seq: u64,
    /// Bytes of leaves not yet in a block.
    pub unsealed_bytes: u64,
    /// When the oldest leaf without a block was added, in monotonic microseconds.
    pub unsealed_since_us: u64,
    /// Number of keys.
    pub key_count: u64,
    /// Number of records, including all revisions.
    pub record_count: u64,
    /// Bytes of all record bodies.
    pub body_bytes: u64,
}

/// A sealed block that is not in the ledger yet.
#[derive(Clone, Debug)]
pub struct SealJob {
    /// First leaf.
    pub first_seq: u64,
    /// Number of leaves, without the header.
    pub leaf_count: u64,
    /// Time of the seal, in microseconds since the epoch.
    pub timestamp_us: i64,
    /// Id and hash of an earlier block header, copied from the seal entry. The sealer compares it with its own header.
    pub expected_earlier_header: Option<(u64, Hash)>,
    /// End of the seal's frame in the log. The log is synced up to here before the block is written.
    pub log_end: WalPosition,
}

/// The manifest and the tables that are being compacted. The lock of this value is held while a manifest is written to
/// disk, so no code in the write path may take it.
#[derive(Debug, Default)]
pub struct LsmState {
    /// The stored manifest. Only `next_file_number` may be ahead of the file.
    pub manifest: TableManifest,
    /// Numbers of the tables that a running compaction reads.
    pub compacting_tables: BTreeSet<u32>,
    /// Whether tables are damaged. They are rebuilt, and not compacted before.
    pub has_damaged_tables: bool,
}

/// A compiled schema and its version.
#[derive(Debug)]
pub struct CompiledSchema {
    /// Schema version, starting at 1.
    pub version: u32,
    /// The compiled form.
    pub schema: Schema,
}

/// Memtables frozen at the same sequence number: the primary one and one per index. They are flushed together.
#[derive(Clone, Debug)]
pub struct FrozenMemtables {
    /// Maps keys to sequence numbers.
    pub primary: Arc<MemTable>,
    /// Maps indexed values to sequence numbers, one memtable per index.
    pub indexes: Vec<(Arc<SecondaryIndex>, Arc<MemTable>)>,
    /// The first sequence number after the contents of these memtables.
    pub end_seq: u64,
    /// The erasures in the leaves before `end_seq`.
    pub erasures: Arc<Erasures>,
    /// Their share of the memory budget. The thread that returns the share sets this to 0.
    pub charged_bytes: Arc<AtomicU64>,
}

/// Memtables that wait to be flushed.
/// The mutex `OpenCollection::flush_queue` guards them.
#[derive(Debug, Default)]
pub struct FlushQueue {
    /// The memtables, oldest first.
    pub frozen_memtables: VecDeque<FrozenMemtables>,
    /// Whether a worker is flushing one of them. Memtables of one collection are flushed in order.
    pub is_running: bool,
}

/// The state of one collection at run time.
#[derive(Debug, blockdb_derive::ThreadSafe)]
pub struct OpenCollection {
    /// Id of the collection.
    pub id: CollectionId,
    /// Folder of the collection.
    pub dir: PathBuf,
    /// Whether keys are erased with their documents (`read/keys.rs`). This never changes.
    pub has_personal_keys: bool,
    /// Blocks on disk.
    pub ledger: Ledger,
    /// Applied records that are not in the ledger yet.
    pub pending: PendingRecords,
    /// Memtables and tables of the primary map.
    pub tables: ArcSwap<TableSet>,
    /// Back-pressure value: [`OpenCollection::level0_table_count`] plus the memtables that will become such tables.
    pub unmerged_table_count: AtomicUsize,
    /// The table files of the primary map.
    pub table_files: Arc<TableFiles>,
    /// The maintained indexes: those being built and those that are ready.
    pub indexes: ArcSwap<Vec<Arc<SecondaryIndex>>>,
    /// The column files, and the fields that queries use.
    pub columns: CollectionColumns,
    /// The sorted Merkle trees for completeness proofs.
    pub maps: CollectionMaps,
    /// The compiled schema that new records are checked against.
    pub schema: ArcSwapOption<CompiledSchema>,
    /// The erasures in the leaves that were applied.
    pub erasures: ArcSwap<Erasures>,
    /// The erasures whose documents may still be in files of this node.
    pub pending_removals: Mutex<PendingRemovals>,
    /// Held by the thread that removes such documents.
    pub removal_lock: Mutex<()>,
    /// Counters of operations and of rejected documents.
    pub operation_counters: OperationCounters,
    /// The manifest, and the compactions that will change it.
    pub lsm_state: Mutex<LsmState>,
    /// Memtables to flush. This lock also protects every replacement of `tables`.
    pub flush_queue: Mutex<FlushQueue>,
    /// Position up to which entries are applied.
    pub progress: Mutex<ApplyProgress>,
    /// Sealed blocks not yet in the ledger, oldest first.
    pub seal_queue: Mutex<VecDeque<SealJob>>,
    /// Id and hash of the newest header in the ledger.
    pub last_header_id_and_hash: Mutex<Option<(u64, Hash)>>,
    /// Collection lock. Writers hold it shared from evaluation to acknowledgement; administrative operations hold it
    /// exclusively.
    pub collection_lock: CollectionLock,
    /// Whether the memtable is to be replaced by an empty one at the next block boundary.
    pub is_rotation_requested: AtomicBool,
    /// Bytes of the newest memtable that are already counted in the memory budget.
    pub memtable_charged_bytes: AtomicU64,
    /// When the newest memtable got its first entry, in monotonic microseconds. 0 if it is empty.
    pub memtable_first_write_us: AtomicU64,
    /// Whether the collection was dropped. Readers check this and stop.
    pub is_dropped: AtomicBool,
    /// Whether `is_dropped` is set because the collection has moved to another group.
    pub(super) is_moved: AtomicBool,
    /// Whether the tables were purged. Changed only under the lock of `lsm_state`.
    pub is_purged: AtomicBool,
    /// The damage that has made some keys unknown. The collection then accepts no writes, and serves only reads for
    /// which the known keys are enough.
    pub lost_keys_error: OnceLock<Error>,
    /// Whether the tiles were rebuilt since the last signature. If they still do not match a signed checkpoint, the
    /// ledger has been changed.
    pub are_tiles_rebuilt_since_signing: AtomicBool,
    /// Whether the end of the ledger was read without an error since the database was opened.
    is_ledger_end_checked: AtomicBool,
    /// Whether the collection's folder is known to exist.
    pub has_folder: AtomicBool,
    /// The expired records, as the last reader has found them.
    pub expiry_cutoff: ArcSwapOption<crate::shard::read::expired::ExpiryCutoff>,
    /// The last signed checkpoint, if one was made or read since the database was opened.
    pub signed_note: ArcSwapOption<SignedNote>,
    /// Whether a power loss can remove or damage the file of the last signed checkpoint. The next restart point syncs
    /// it.
    pub has_unsynced_checkpoint_file: AtomicBool,
    /// The last checkpoint that witnesses have cosigned.
    pub cosigned_file: CosignedFile,
    /// When a block was last sealed for a proof, in monotonic microseconds. The lock is held while a proof waits for
    /// its checkpoint, so that several proofs share one.
    pub last_proof_seal_us: Mutex<u64>,
    /// How the log with this generation began, once a receipt has needed it.
    pub generation_start: Mutex<Option<(u64, GenerationStart)>>,
    /// Whether the folder of the indexes is known to exist.
    pub has_index_folder: AtomicBool,
}

impl OpenCollection {
    /// Creates a collection whose ledger ends at `position`. Its tables are still empty.
    pub fn new(
        env: &ShardEnv,
        id: CollectionId,
        settings: &CollectionSettings,
        position: LedgerPosition,
    ) -> Self {
        let dir = env.collection_dir(id);
        let options = LedgerOptions {
            is_read_only: env.read_only,
            segment_bytes: env.tuning.ledger_segment_bytes,
            frame_bytes: env.tuning.frame_bytes,
            compression: settings.compression,
        };
        let progress = ApplyProgress {
            next_seq: position.end_seq,
            first_unsealed_seq: position.end_seq,
            key_count: position.key_count,
            record_count: position.record_count,
            body_bytes: position.body_bytes,
            ..ApplyProgress::default()
        };
        let last_header = position.block_count.checked_sub(1).map(|id| (id, position.head_hash));
        let pool = env.file_pool.clone();
        let cache = env.cache.clone();
        OpenCollection {
            id,
            table_files: Arc::new(TableFiles::primary(pool.clone(), &dir, id.0)),
            ledger: Ledger::open(pool, cache, dir.clone(), id.0, options, position),
            dir,
            has_personal_keys: settings.personal_keys,
            pending: PendingRecords::new(position.end_seq),
            tables: ArcSwap::from_pointee(TableSet::default()),
            unmerged_table_count: AtomicUsize::new(0),
            indexes: ArcSwap::default(),
            columns: CollectionColumns::new(&env.column_context),
            maps: CollectionMaps::new(env, id),
            schema: ArcSwapOption::empty(),
            erasures: ArcSwap::default(),
            pending_removals: Mutex::default(),
            removal_lock: Mutex::default(),
            operation_counters: OperationCounters::default(),
            lsm_state: Mutex::default(),
            flush_queue: Mutex::default(),
            progress: Mutex::new(progress),
            seal_queue: Mutex::default(),
            last_header_id_and_hash: Mutex::new(last_header),
            collection_lock: CollectionLock::default(),
            is_rotation_requested: AtomicBool::new(false),
            memtable_charged_bytes: AtomicU64::new(0),
            memtable_first_write_us: AtomicU64::new(0),
            is_dropped: AtomicBool::new(false),
            is_moved: AtomicBool::new(false),
            is_purged: AtomicBool::new(false),
            lost_keys_error: OnceLock::new(),
            are_tiles_rebuilt_since_signing: AtomicBool::new(false),
            is_ledger_end_checked: AtomicBool::new(false),
            has_folder: AtomicBool::new(false),
            expiry_cutoff: ArcSwapOption::empty(),
            signed_note: ArcSwapOption::empty(),
            has_unsynced_checkpoint_file: AtomicBool::new(false),
            cosigned_file: CosignedFile::default(),
            last_proof_seal_us: Mutex::default(),
            generation_start: Mutex::default(),
            has_index_folder: AtomicBool::new(false),
        }
    }

    /// Fails with `corrupt` if keys are unknown, or if the end of the ledger is damaged, so that no block can be
    /// added. Call this before a leaf of the collection is logged. Otherwise the sealer would fail, and that disables
    /// the writes of all collections.
    pub fn check_appendable(&self) -> Result<()> {
        self.check_no_lost_keys()?;
        if !self.is_ledger_end_checked.load(Ordering::Relaxed) {
            self.check_and_repair_ledger_end()?;
            self.is_ledger_end_checked.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Reads the end of the ledger. If it is damaged, corrects it, or fails with `corrupt`.
    pub fn check_and_repair_ledger_end(&self) -> Result<()> {
        match self.ledger.check_appendable() {
            Err(error)
                if error.code() == Code::Corrupt && self.ledger.try_repair_damage(&error)? =>
            {
                self.ledger.check_appendable()
            }
            result => result,
        }
    }

    /// Whether the collection has moved to another group. If it comes back, it gets a new [`OpenCollection`].
    pub fn has_moved(&self) -> bool {
        self.is_moved.load(Ordering::Acquire)
    }

    /// Records that damage hides some keys.
    pub fn mark_keys_lost(&self, error: Error) {
        let note = "some keys of this collection are unknown, so it accepts no writes; see \
                      \"Damaged files\" in docs/operate/troubleshooting.md";
        self.lost_keys_error.get_or_init(|| error.note(note));
    }

    /// Fails with `corrupt` if some keys are unknown.
    pub fn check_no_lost_keys(&self) -> Result<()> {
        self.lost_keys_error.get().map_or(Ok(()), |error| Err(error.duplicate()))
    }

    /// Creates the folder of the collection if it is missing. The next restart point makes it durable. Until then, no
    /// restart point refers to its files.
    pub fn ensure_folder(&self, env: &ShardEnv) -> Result<()> {
        if !self.has_folder.load(Ordering::Relaxed) {
            env.host.vfs.create_dir(&self.dir).during("create folder", &self.dir)?;
            env.has_unsynced_collection_folders.store(true, Ordering::Release);
            self.has_folder.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Fails with `storage_full` if `work_description` needs more bytes than are free.
    pub(super) fn check_space(
        &self,
        env: &ShardEnv,
        work_description: &str,
        needed_bytes: u64,
    ) -> Result<()> {
        match env.host.vfs.free_bytes(&self.dir) {
            Ok(Some(free_bytes)) if (1..needed_bytes).contains(&free_bytes) => {
                let detail = format!(
                    "{work_description} needs {needed_bytes} bytes, and {free_bytes} are free; free some space"
                );
                Err(Error::new(Code::StorageFull, detail))
            }
            // Some file systems always report 0, or nothing. If the disk is really full, the work fails at its first
            // write.
            _ => Ok(()),
        }
    }

    /// Returns the number of sealed blocks, including those that are not in the ledger yet.
    pub fn sealed_block_count(&self) -> u64 {
        let seal_queue = self.seal_queue.lock();
        // A block leaves `seal_queue` only after it was added to the ledger, so it can be in both.
        let ledger_position = self.ledger.position();
        let unwritten_blocks =
            seal_queue.iter().filter(|job| job.first_seq >= ledger_position.end_seq);
        ledger_position.block_count + unwritten_blocks.count() as u64
    }

    /// Freezes the current memtables, queues them to be flushed, and creates empty ones. Must be called between two
    /// entries. Returns false if there was nothing to flush, or if keys are unknown: a manifest must not cover them.
    pub fn rotate_memtables(&self, next_seq: u64) -> bool {
        self.is_rotation_requested.store(false, Ordering::Relaxed);
        if self.lost_keys_error.get().is_some() {
            return false;
        }
        let mut flush_queue = self.flush_queue.lock();
        let tables = self.tables.load();
        let Some(active_memtable) =
            tables.memtables().first().filter(|memtable| !memtable.is_empty())
        else {
            // Leaves without a key, such as erasures, have started its timer. No caller may wait for their flush.
            self.memtable_first_write_us.store(0, Ordering::Relaxed);
            return false;
        };
        debug_assert!(
            flush_queue.frozen_memtables.back().is_none_or(|last| last.end_seq <= next_seq)
        );
        let primary = active_memtable.clone();
        self.tables.store(Arc::new(tables.with_memtable(Arc::new(MemTable::new()))));
        let mut indexes = Vec::new();
        for index in self.indexes.load().iter() {
            let tables = index.tables.load();
            let Some(active_memtable) =
                tables.memtables().first().filter(|memtable| !memtable.is_empty())
            else {
                continue;
            };
            indexes.push((index.clone(), active_memtable.clone()));
            index.tables.store(Arc::new(tables.with_memtable(Arc::new(MemTable::new()))));
        }
        let charged_bytes =
            AtomicU64::new(self.memtable_charged_bytes.swap(0, Ordering::Relaxed)).into();
        let end_seq = next_seq;
        let erasures = self.erasures.load_full();
        flush_queue.frozen_memtables.push_back(FrozenMemtables {
            primary,
            indexes,
            end_seq,
            erasures,
            charged_bytes,
        });
        self.update_level0_backlog(&flush_queue);
        self.memtable_first_write_us.store(0, Ordering::Relaxed);
        true
    }

    /// Whether the current block has to end. `progress` includes the record that was added last.
    pub(super) fn is_block_full(
        &self,
        env: &ShardEnv,
        settings: &CollectionSettings,
        progress: &ApplyProgress,
    ) -> bool {
        env.should_seal_each_write
            || progress.next_seq - progress.first_unsealed_seq >= settings.block_records
            || progress.unsealed_bytes >= BLOCK_BYTES_MAX
            || self.is_memtable_full(env, settings)
    }

    /// Whether the memtable has to be flushed.
    pub(super) fn is_memtable_full(&self, env: &ShardEnv, settings: &CollectionSettings) -> bool {
        let memtable_bytes = self.memtable_charged_bytes.load(Ordering::Relaxed);
        // The erasure of a personal key rewrites all tables of its flush, until a compaction has divided them.
        let bytes_max = env.tuning.flush_bytes_max / if self.has_personal_keys { 2 } else { 1 };
        memtable_bytes >= settings.flush_bytes.min(bytes_max)
    }

    /// Replaces the size of the memtables in the total that is compared with the memory budget.
    pub(super) fn charge_memtable(&self, env: &ShardEnv, bytes: u64) {
        let previous_bytes = self.memtable_charged_bytes.swap(bytes, Ordering::Relaxed);
        env.memtable_memory.add(bytes.wrapping_sub(previous_bytes));
        env.lend_unused_memtable_memory_to_cache();
    }

    /// Replaces a set of tables, of the collection or of one of its indexes, with the result of `change`.
    pub fn replace_tables(
        &self,
        tables: &ArcSwap<TableSet>,
        change: impl FnOnce(&TableSet) -> Result<TableSet>,
    ) -> Result<()> {
        let flush_queue = self.flush_queue.lock();
        let changed = change(&tables.load())?;
        tables.store(Arc::new(changed));
        self.update_level0_backlog(&flush_queue);
        Ok(())
    }

    /// Returns the number of level-0 tables of the collection or of one of its indexes, whichever is larger.
    pub fn level0_table_count(&self) -> usize {
        let indexes = self.indexes.load();
        let counts_per_index = indexes.iter().map(|index| index.tables.load().level(0).len());
        counts_per_index.fold(self.tables.load().level(0).len(), usize::max)
    }

    /// Updates `unmerged_table_count` after a change of the tables or of `flush_queue`.
    pub fn update_level0_backlog(&self, flush_queue: &FlushQueue) {
        let count = self.level0_table_count() + flush_queue.frozen_memtables.len();
        self.unmerged_table_count.store(count, Ordering::Relaxed);
    }

    /// Returns the maintained index with this number.
    pub fn index(&self, id: u32) -> Option<Arc<SecondaryIndex>> {
        self.indexes.load().iter().find(|index| index.id == id).cloned()
    }
}

/// Erasures of one collection whose documents may still be in files: the leaves that order them, and the records.
pub type PendingRemovals = VecDeque<(u64, Positions)>;

/// How a log began that is not the first one of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GenerationStart {
    /// By a restore, or by the recovery of its group.
    Restored {
        /// The position of the leaf that has begun it.
        seq: u64,
    },
    /// As a new collection.
    Created {
        /// The generation of the dropped collection with this name, if the database knows one.
        previous_generation: Option<u64>,
    },
}
