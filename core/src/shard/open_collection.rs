//! The state of one collection at run time: ledger, tables, pending records, and how far each has come.
//!
//! Readers use `tables`, `pending` and `ledger`. `progress` is changed by the thread that applies entries, `sealing`
//! and the end of the ledger by the sealer, and `manifest` by the table workers.

pub mod cosigned;
mod gate;
mod leaves;
pub(crate) mod note_file;

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

pub use self::gate::Gate;
use crate::collection::settings::BLOCK_BYTES_MAX;
use crate::collection::{CollectionId, Settings};
use crate::error::{Code, Error, Result, Storage};
use crate::host::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use crate::host::sync::{ArcSwap, ArcSwapOption, Mutex};
use crate::ledger::{Ledger, LedgerOptions, LedgerPosition};
use crate::lsm::{Manifest, MemTable, TableFiles, TableSet};
use crate::proof::{Erasures, Hash, Positions};
use crate::schema::Schema;
use crate::shard::columns::Columns;
use crate::shard::entry::signed::SignedNote;
use crate::shard::environment::Environment;
use crate::shard::index::Index;
use crate::shard::maps::Maps;
use crate::shard::open_collection::cosigned::Cosigned;
use crate::shard::operations::Operations;
use crate::shard::pending::Pending;
use crate::wal::Position;

/// Position of a collection in the sequence of entries, with its totals.
/// The mutex `OpenCollection::progress` guards it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Sequence number of the next leaf.
    pub next_seq: u64,
    /// First leaf not yet in a block.
    pub unsealed_first: u64,
    /// Bytes of leaves not yet in a block.
    pub unsealed_bytes: u64,
    /// When the oldest leaf without a block was added, in monotonic microseconds.
    pub unsealed_since_us: u64,
    /// Number of keys.
    pub keys: u64,
    /// Number of records, including all revisions.
    pub records: u64,
    /// Bytes of all record bodies.
    pub body_bytes: u64,
}

/// A sealed block that is not in the ledger yet.
#[derive(Clone, Debug)]
pub struct SealJob {
    /// First leaf.
    pub first_seq: u64,
    /// Number of leaves, without the header.
    pub count: u64,
    /// Time of the seal, in microseconds since the epoch.
    pub timestamp_us: i64,
    /// Id and hash of an earlier block header, copied from the seal entry. The sealer compares it with its own header.
    pub head: Option<(u64, Hash)>,
    /// End of the seal's frame in the log. The log is synced up to here before the block is written.
    pub log_end: Position,
}

/// The manifest and the tables that are being compacted. The lock of this value is held while a manifest is written to
/// disk, so no code in the write path may take it.
#[derive(Debug, Default)]
pub struct TableWork {
    /// The stored manifest. Only `next_number` may be ahead of the file.
    pub manifest: Manifest,
    /// Numbers of the tables that a running compaction reads.
    pub busy: BTreeSet<u32>,
    /// Whether tables are damaged. They are rebuilt, and not compacted before.
    pub are_damaged: bool,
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
pub struct FlushUnit {
    /// Maps keys to sequence numbers.
    pub primary: Arc<MemTable>,
    /// Maps indexed values to sequence numbers, one memtable per index.
    pub indexes: Vec<(Arc<Index>, Arc<MemTable>)>,
    /// The first sequence number after the contents of these memtables.
    pub end_seq: u64,
    /// The erasures in the leaves before `end_seq`.
    pub erasures: Arc<Erasures>,
    /// Their share of the memory budget. The thread that returns the share sets this to 0.
    pub counted_bytes: Arc<AtomicU64>,
}

/// Memtables that wait to be flushed.
/// The mutex `OpenCollection::flushing` guards them.
#[derive(Debug, Default)]
pub struct Flushing {
    /// The memtables, oldest first.
    pub units: VecDeque<FlushUnit>,
    /// Whether a worker is flushing one of them. Memtables of one collection are flushed in order.
    pub running: bool,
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
    pub pending: Pending,
    /// Memtables and tables of the primary map.
    pub tables: ArcSwap<TableSet>,
    /// Back-pressure value: [`OpenCollection::level0_tables`] plus the memtables that will become such tables.
    pub unmerged_tables: AtomicUsize,
    /// The table files of the primary map.
    pub files: Arc<TableFiles>,
    /// The maintained indexes: those being built and those that are ready.
    pub indexes: ArcSwap<Vec<Arc<Index>>>,
    /// The column files, and the fields that queries use.
    pub columns: Columns,
    /// The sorted Merkle trees for completeness proofs.
    pub maps: Maps,
    /// The compiled schema that new records are checked against.
    pub schema: ArcSwapOption<CompiledSchema>,
    /// The erasures in the leaves that were applied.
    pub erasures: ArcSwap<Erasures>,
    /// The erasures whose documents may still be in files of this node.
    pub removals: Mutex<Waiting>,
    /// Held by the thread that removes such documents.
    pub removal_turn: Mutex<()>,
    /// Counters of operations and of rejected documents.
    pub operations: Operations,
    /// The manifest, and the compactions that will change it.
    pub table_work: Mutex<TableWork>,
    /// Memtables to flush. This lock also protects every replacement of `tables`.
    pub flushing: Mutex<Flushing>,
    /// Position up to which entries are applied.
    pub progress: Mutex<Progress>,
    /// Sealed blocks not yet in the ledger, oldest first.
    pub sealing: Mutex<VecDeque<SealJob>>,
    /// Id and hash of the newest header in the ledger.
    pub head: Mutex<Option<(u64, Hash)>>,
    /// Collection lock. Writers hold it shared from evaluation to acknowledgement; administrative operations hold it
    /// exclusively.
    pub gate: Gate,
    /// Whether the memtable is to be replaced by an empty one at the next block boundary.
    pub rotate_wanted: AtomicBool,
    /// Bytes of the newest memtable that are already counted in the memory budget.
    pub memtable_counted: AtomicU64,
    /// When the newest memtable got its first entry, in monotonic microseconds. 0 if it is empty.
    pub memtable_since_us: AtomicU64,
    /// Whether the collection was dropped. Readers check this and stop.
    pub dropped: AtomicBool,
    /// Whether `dropped` is set because the collection has moved to another group.
    pub(super) moved: AtomicBool,
    /// Whether the tables were purged. Changed only under the lock of `table_work`.
    pub purged: AtomicBool,
    /// The damage that has made some keys unknown. The collection then accepts no writes, and serves only reads for
    /// which the known keys are enough.
    pub lost_keys: OnceLock<Error>,
    /// Whether the tiles were rebuilt since the last signature. If they still do not match a signed checkpoint, the
    /// ledger has been changed.
    pub are_tiles_rebuilt: AtomicBool,
    /// Whether the end of the ledger was read without an error since the database was opened.
    has_sound_end: AtomicBool,
    /// Whether the collection's folder is known to exist.
    pub folder_made: AtomicBool,
    /// The last signed checkpoint, if one was made or read since the database was opened.
    pub note: ArcSwapOption<SignedNote>,
    /// Whether a power loss can remove or damage the file of the last signed checkpoint. The next restart point syncs
    /// it.
    pub has_unsynced_note: AtomicBool,
    /// The last checkpoint that witnesses have cosigned.
    pub cosigned: Cosigned,
    /// When a block was last sealed for a proof, in monotonic microseconds. The lock is held while a proof waits for
    /// its checkpoint, so that several proofs share one.
    pub proof_turn: Mutex<u64>,
    /// How the log with this generation began, once a receipt has needed it.
    pub beginning: Mutex<Option<(u64, Beginning)>>,
    /// Whether the folder of the indexes is known to exist.
    pub index_folder_made: AtomicBool,
}

impl OpenCollection {
    /// Creates a collection whose ledger ends at `position`. Its tables are still empty.
    pub fn new(
        env: &Environment,
        id: CollectionId,
        settings: &Settings,
        position: LedgerPosition,
    ) -> Self {
        let dir = env.collection_dir(id);
        let options = LedgerOptions {
            segment_bytes: env.tuning.ledger_segment_bytes,
            frame_bytes: env.tuning.frame_bytes,
            compression: settings.compression,
        };
        let progress = Progress {
            next_seq: position.end_seq,
            unsealed_first: position.end_seq,
            keys: position.keys,
            records: position.records,
            body_bytes: position.body_bytes,
            ..Progress::default()
        };
        let head = position.blocks.checked_sub(1).map(|id| (id, position.head));
        let pool = env.pool.clone();
        let cache = env.cache.clone();
        OpenCollection {
            id,
            files: Arc::new(TableFiles::primary(pool.clone(), &dir, id.0)),
            ledger: Ledger::open(pool, cache, dir.clone(), id.0, options, position),
            dir,
            has_personal_keys: settings.personal_keys,
            pending: Pending::new(position.end_seq),
            tables: ArcSwap::from_pointee(TableSet::default()),
            unmerged_tables: AtomicUsize::new(0),
            indexes: ArcSwap::default(),
            columns: Columns::new(&env.columns),
            maps: Maps::new(env, id),
            schema: ArcSwapOption::empty(),
            erasures: ArcSwap::default(),
            removals: Mutex::default(),
            removal_turn: Mutex::default(),
            operations: Operations::default(),
            table_work: Mutex::default(),
            flushing: Mutex::default(),
            progress: Mutex::new(progress),
            sealing: Mutex::default(),
            head: Mutex::new(head),
            gate: Gate::default(),
            rotate_wanted: AtomicBool::new(false),
            memtable_counted: AtomicU64::new(0),
            memtable_since_us: AtomicU64::new(0),
            dropped: AtomicBool::new(false),
            moved: AtomicBool::new(false),
            purged: AtomicBool::new(false),
            lost_keys: OnceLock::new(),
            are_tiles_rebuilt: AtomicBool::new(false),
            has_sound_end: AtomicBool::new(false),
            folder_made: AtomicBool::new(false),
            note: ArcSwapOption::empty(),
            has_unsynced_note: AtomicBool::new(false),
            cosigned: Cosigned::default(),
            proof_turn: Mutex::default(),
            beginning: Mutex::default(),
            index_folder_made: AtomicBool::new(false),
        }
    }

    /// Fails with `corrupt` if keys are unknown, or if the end of the ledger is damaged, so that no block can be
    /// added. Call this before a leaf of the collection is logged. Otherwise the sealer would fail, and that disables
    /// the writes of all collections.
    pub fn check_end(&self) -> Result<()> {
        self.check_keys()?;
        if !self.has_sound_end.load(Ordering::Relaxed) {
            self.mend_end()?;
            self.has_sound_end.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Reads the end of the ledger. If it is damaged, corrects it, or fails with `corrupt`.
    pub fn mend_end(&self) -> Result<()> {
        match self.ledger.check_end() {
            Err(error) if error.code() == Code::Corrupt && self.ledger.mend(&error)? => {
                self.ledger.check_end()
            }
            checked => checked,
        }
    }

    /// Whether the collection has moved to another group. If it comes back, it gets a new [`OpenCollection`].
    pub fn has_moved(&self) -> bool {
        self.moved.load(Ordering::Acquire)
    }

    /// Records that damage hides some keys.
    pub fn lose_keys(&self, error: Error) {
        let remark = "some keys of this collection are unknown, so it accepts no writes; see \
                      \"Damaged files\" in docs/operate/troubleshooting.md";
        self.lost_keys.get_or_init(|| error.note(remark));
    }

    /// Fails with `corrupt` if some keys are unknown.
    pub fn check_keys(&self) -> Result<()> {
        self.lost_keys.get().map_or(Ok(()), |error| Err(error.again()))
    }

    /// Creates the folder of the collection if it is missing. The next restart point makes it durable. Until then, no
    /// restart point refers to its files.
    pub fn make_folder(&self, env: &Environment) -> Result<()> {
        if !self.folder_made.load(Ordering::Relaxed) {
            env.host.vfs.create_dir(&self.dir).during("create folder", &self.dir)?;
            env.has_new_folders.store(true, Ordering::Release);
            self.folder_made.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Fails with `storage_full` if `work` needs more bytes than are free.
    pub(super) fn check_space(&self, env: &Environment, work: &str, needed: u64) -> Result<()> {
        match env.host.vfs.free_bytes(&self.dir) {
            Ok(Some(free)) if (1..needed).contains(&free) => {
                let detail =
                    format!("{work} needs {needed} bytes, and {free} are free; free some space");
                Err(Error::new(Code::StorageFull, detail))
            }
            // Some file systems always report 0, or nothing. If the disk is really full, the work fails at its first
            // write.
            _ => Ok(()),
        }
    }

    /// Returns the number of sealed blocks, including those that are not in the ledger yet.
    pub fn sealed_blocks(&self) -> u64 {
        let sealing = self.sealing.lock();
        // A block leaves `sealing` only after it was added to the ledger, so it can be in both.
        let end = self.ledger.position();
        let waiting = sealing.iter().filter(|job| job.first_seq >= end.end_seq);
        end.blocks + waiting.count() as u64
    }

    /// Freezes the current memtables, queues them to be flushed, and creates empty ones. Must be called between two
    /// entries. Returns false if there was nothing to flush, or if keys are unknown: a manifest must not cover them.
    pub fn rotate(&self, next_seq: u64) -> bool {
        self.rotate_wanted.store(false, Ordering::Relaxed);
        if self.lost_keys.get().is_some() {
            return false;
        }
        let mut flushing = self.flushing.lock();
        let tables = self.tables.load();
        let Some(full) = tables.memtables().first().filter(|memtable| !memtable.is_empty()) else {
            // Leaves without a key, such as erasures, have started its timer. No caller may wait for their flush.
            self.memtable_since_us.store(0, Ordering::Relaxed);
            return false;
        };
        debug_assert!(flushing.units.back().is_none_or(|last| last.end_seq <= next_seq));
        let primary = full.clone();
        self.tables.store(Arc::new(tables.with_memtable(Arc::new(MemTable::new()))));
        let mut indexes = Vec::new();
        for index in self.indexes.load().iter() {
            let tables = index.tables.load();
            let Some(full) = tables.memtables().first().filter(|memtable| !memtable.is_empty())
            else {
                continue;
            };
            indexes.push((index.clone(), full.clone()));
            index.tables.store(Arc::new(tables.with_memtable(Arc::new(MemTable::new()))));
        }
        let counted_bytes = AtomicU64::new(self.memtable_counted.swap(0, Ordering::Relaxed)).into();
        let end_seq = next_seq;
        let erasures = self.erasures.load_full();
        flushing.units.push_back(FlushUnit { primary, indexes, end_seq, erasures, counted_bytes });
        self.count_unmerged(&flushing);
        self.memtable_since_us.store(0, Ordering::Relaxed);
        true
    }

    /// Whether the current block has to end. `progress` includes the record that was added last.
    pub(super) fn block_is_full(
        &self,
        env: &Environment,
        settings: &Settings,
        progress: &Progress,
    ) -> bool {
        env.seals_each_write
            || progress.next_seq - progress.unsealed_first >= settings.block_records
            || progress.unsealed_bytes >= BLOCK_BYTES_MAX
            || self.memtable_is_full(env, settings)
    }

    /// Whether the memtable has to be flushed.
    pub(super) fn memtable_is_full(&self, env: &Environment, settings: &Settings) -> bool {
        let own = self.memtable_counted.load(Ordering::Relaxed);
        // The erasure of a personal key rewrites all tables of its flush, until a compaction has divided them.
        let bytes_max = env.tuning.flush_bytes_max / if self.has_personal_keys { 2 } else { 1 };
        own >= settings.flush_bytes.min(bytes_max)
    }

    /// Replaces the size of the memtables in the total that is compared with the memory budget.
    pub(super) fn count_memtable(&self, env: &Environment, bytes: u64) {
        let before = self.memtable_counted.swap(bytes, Ordering::Relaxed);
        env.memtables.add(bytes.wrapping_sub(before));
        env.lend_memory();
    }

    /// Replaces a set of tables, of the collection or of one of its indexes, with the result of `change`.
    pub fn replace_tables(
        &self,
        tables: &ArcSwap<TableSet>,
        change: impl FnOnce(&TableSet) -> Result<TableSet>,
    ) -> Result<()> {
        let right = self.flushing.lock();
        let changed = change(&tables.load())?;
        tables.store(Arc::new(changed));
        self.count_unmerged(&right);
        Ok(())
    }

    /// Returns the number of level-0 tables of the collection or of one of its indexes, whichever is larger.
    pub fn level0_tables(&self) -> usize {
        let of_indexes = self.indexes.load();
        let of_indexes = of_indexes.iter().map(|index| index.tables.load().level(0).len());
        of_indexes.fold(self.tables.load().level(0).len(), usize::max)
    }

    /// Updates `unmerged_tables` after a change of the tables or of `flush_queue`.
    pub fn count_unmerged(&self, flushing: &Flushing) {
        let count = self.level0_tables() + flushing.units.len();
        self.unmerged_tables.store(count, Ordering::Relaxed);
    }

    /// Returns the maintained index with this number.
    pub fn index(&self, id: u32) -> Option<Arc<Index>> {
        self.indexes.load().iter().find(|index| index.id == id).cloned()
    }
}

/// Erasures of one collection whose documents may still be in files: the leaves that order them, and the records.
pub type Waiting = VecDeque<(u64, Positions)>;

/// How a log began that is not the first one of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// By a restore, or by the recovery of its group.
    Restored {
        /// The position of the leaf that has begun it.
        seq: u64,
    },
    /// As a new collection.
    Created {
        /// The generation of the dropped collection with this name, if the database knows one.
        earlier: Option<u64>,
    },
}
