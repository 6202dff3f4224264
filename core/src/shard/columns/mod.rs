//! The column files of a collection. Like tables and indexes, they are derived from the ledger. Unlike these, they are
//! never needed: a query scans whatever they do not cover. So no manifest and no log entry names them, each node makes
//! its own, and deleting one is always safe.
//!
//! ```text
//!   new blocks, query scans ──▶ queue ──▶ table worker ──▶ columns/FIELD_FIRST_ROWS_ERASED_2.col ──▶ cache ──▶ query
//! ```
//!
//! The log is divided into stripes of equal length. A file has one field of one stripe. That of the last stripe may be
//! shorter, and is replaced from time to time. A file never changes:
//! - Later revisions are found in the column [`REPLACED_DISTANCE_COLUMN`] of later stripes.
//! - Readers leave out the records that were erased since. The removal of their documents deletes the file.
//!
//! A file has the name of its field. So it stays in memory while the field has no value and no setting names it.
//!
//! | file | purpose |
//! |---|---|
//! | `file.rs` | names and contents of the files |
//! | `sampling.rs` | which fields are common |
//! | `demand.rs` | which fields are used, and which fields fit into the budget |
//! | `plan.rs` | which missing files are made next |
//! | `pass.rs` | making the files of a stripe |
//! | `build.rs` | one step of the background work, which calls the four files above |
//! | `environment/column_context.rs` | what all collections share |
//! | `derived_files/columns/check.rs` | comparing them with the ledger |

mod build;
mod demand;
mod file;
mod pass;
mod plan;
mod sampling;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use imbl::OrdMap;

use self::demand::ColumnDemand;
use self::plan::StripeChanges;
use crate::collection::CollectionSettings;
use crate::collection::column_policy::ColumnPolicy;
use crate::disk::if_exists::{if_exists, list_if_exists, remove_if_exists};
use crate::error::{Code, IoResultExt, Result};
use crate::host::bugs::seeded_bug;
use crate::host::parallel::Workers;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::lsm::cache::CacheKind;
use crate::proof::Erasures;
use crate::query::Target;
use crate::query::column::Column;
use crate::shard::environment::ShardEnv;
use crate::shard::environment::column_context::ColumnContext;
use crate::shard::open_collection::OpenCollection;
use crate::sorting::SizeOptimizedSort;

pub use file::{ColumnContent, ColumnFile, field_id};
pub use pass::previous_revision_distance;

/// The folder of the files, in that of their collection.
pub const COLUMNS_FOLDER: &str = "columns";
/// The name of the column with the distance from each revision to the one that it replaces. No query can name it.
pub const REPLACED_DISTANCE_COLUMN: &str = "$replaces";

/// A scan is long, and a collection is large, from `1 / LONG_SCAN_DIVISOR` of a stripe on.
const LONG_SCAN_DIVISOR: u64 = 4;
/// No collection with fewer leaves is large, however short its stripes are.
const LARGE_LEAVES_MIN: u64 = 2048;

/// The files of a collection, by the id of their field and by their first leaf.
pub type ColumnFileMap = OrdMap<(u64, u64), Arc<ColumnFile>>;

/// The columns of one collection.
#[derive(Debug)]
pub struct CollectionColumns {
    /// The queue, the cache and the workers that all collections of the shard share.
    shared: Arc<ColumnContext>,
    /// Identifies their chunks in the cache.
    cache_id: u64,
    /// `None` until the folder was listed.
    files: Mutex<Option<ColumnFileMap>>,
    /// Held while files are made or deleted. So a file that was begun before an erasure cannot appear after its
    /// removal.
    build_lock: Mutex<()>,
    /// Queries and samples record their fields here, and the worker chooses columns from them. This mutex and the
    /// next two are locked after `build_lock`, and never together.
    demand: Mutex<ColumnDemand>,
    changes: Mutex<StripeChanges>,
    /// `None` if the common fields are not known.
    last_sample: Mutex<Option<SampleKey>>,
    /// Whether an import has begun since the database was opened. Its caller waits for the columns.
    has_import: AtomicBool,
    /// Whether the folder is known to exist.
    has_folder: AtomicBool,
    /// Whether the folder may have files that `files` does not name.
    may_have_orphan_files: AtomicBool,
}

/// The state in which a sample was taken. The next one is due when it changes.
#[derive(Debug, PartialEq, Eq)]
struct SampleKey {
    /// The end of the ledger, in units of [`CollectionColumns::min_leaves_for_columns`].
    tail_number: u64,
    policy: ColumnPolicy,
}

impl CollectionColumns {
    /// Accesses no files.
    pub(super) fn new(shared: &Arc<ColumnContext>) -> Self {
        CollectionColumns {
            shared: shared.clone(),
            cache_id: shared.cache.new_file_id(CacheKind::Columns),
            files: Mutex::default(),
            build_lock: Mutex::default(),
            demand: Mutex::default(),
            changes: Mutex::default(),
            last_sample: Mutex::default(),
            has_import: AtomicBool::new(false),
            has_folder: AtomicBool::new(false),
            may_have_orphan_files: AtomicBool::new(true),
        }
    }

    /// The number of leaves in a stripe.
    pub fn stripe_rows(&self) -> u64 {
        self.shared.stripe_rows
    }

    /// The number of leaves below which a scan is so fast that columns are not worth a file. So this many of the
    /// newest leaves may lack columns.
    pub fn min_leaves_for_columns(&self) -> u64 {
        self.shared.stripe_rows / 16
    }

    /// The threads that can share a query.
    pub fn workers(&self) -> &Workers {
        &self.shared.workers
    }

    /// The memory for the groups of an aggregation in one pass.
    pub fn aggregation_bytes_max(&self) -> u64 {
        self.shared.aggregation_bytes_max
    }

    /// Whether an import has begun since the database was opened.
    pub(super) fn has_import_begun(&self) -> bool {
        self.has_import.load(Ordering::Relaxed)
    }

    /// Records that an import begins. Its columns are made without pauses, because the process often ends with it.
    pub(crate) fn on_import(&self) {
        self.has_import.store(true, Ordering::Relaxed);
    }

    /// Records that the leaves from `first_seq` on get columns in any kind of process.
    pub(super) fn mark_new_from(&self, first_seq: u64) {
        let mut changes = self.changes.lock();
        changes.first_new_seq = Some(first_seq.min(changes.first_new_seq.unwrap_or(u64::MAX)));
    }

    /// Records that the stripe of a file gets its columns again in any kind of process.
    fn mark_lost(&self, file: &ColumnFile) {
        self.changes.lock().lost_stripes.insert(file.seqs.start);
    }

    /// Whether the folder is known to exist.
    pub(super) fn has_folder(&self) -> bool {
        self.has_folder.load(Ordering::Relaxed)
    }

    /// Records that the collection has a folder of columns.
    pub(super) fn mark_folder_exists(&self) {
        self.has_folder.store(true, Ordering::Relaxed);
    }

    /// Stops using a file. A worker deletes it.
    fn unregister_file(&self, file: &Arc<ColumnFile>) {
        if let Some(files) = &mut *self.files.lock()
            && files
                .get(&file.field_id_and_first_seq())
                .is_some_and(|cached| Arc::ptr_eq(cached, file))
        {
            files.remove(&file.field_id_and_first_seq());
        }
        self.may_have_orphan_files.store(true, Ordering::Release);
    }
}

/// The number of erased records among some leaves.
fn erased_count_in(erasures: &Erasures, seqs: &Range<u64>) -> u64 {
    erasures.positions.restricted_to(seqs.start, seqs.end).count()
}

impl OpenCollection {
    /// Whether the common fields of the collection get columns. No query reads the system collection.
    pub(in crate::shard) fn is_large(&self, env: &ShardEnv) -> bool {
        let leaves_min = LARGE_LEAVES_MIN.max(self.columns.stripe_rows() / LONG_SCAN_DIVISOR);
        self.ledger.position().end_seq >= leaves_min && self.id != env.system_collection_id
    }

    /// Whether this process has written enough leaves for new column files, or has removed files that it must replace.
    pub(in crate::shard) fn has_due_stripes(&self) -> bool {
        let end_seq = self.ledger.position().end_seq;
        self.columns.changes.lock().has_due_stripes(end_seq, self.columns.min_leaves_for_columns())
    }

    fn columns_dir(&self) -> PathBuf {
        self.dir.join(COLUMNS_FOLDER)
    }

    /// The path of a column file.
    pub fn column_path(&self, file: &ColumnFile) -> PathBuf {
        self.columns_dir().join(file.name())
    }

    /// Returns the column files. The first call lists their folder.
    pub fn column_files(&self) -> Result<ColumnFileMap> {
        let mut cached = self.columns.files.lock();
        if let Some(files) = &*cached {
            return Ok(files.clone());
        }
        let entries = list_if_exists(&**self.columns.shared.file_pool.vfs(), &self.columns_dir())?;
        let stripe_rows = self.columns.stripe_rows();
        let mut listed_files: Vec<_> =
            entries.iter().filter_map(|it| ColumnFile::from_name(&it.name)).collect();
        listed_files
            .retain(|file| file.seqs.start % stripe_rows == 0 && file.row_count() <= stripe_rows);
        // A crash can leave a file and the one that has replaced it.
        listed_files.size_optimized_sort_by_key(|file| (file.erased_count, file.row_count()));
        let mut files = ColumnFileMap::new();
        for file in listed_files {
            files.insert(file.field_id_and_first_seq(), Arc::new(file));
        }
        Ok(cached.insert(files).clone())
    }

    /// Returns the column of a file, from the cache if possible. Returns `None` if the file has been deleted, is
    /// damaged, or does not belong to this state of the ledger. Damage is recorded for health reports, and a worker
    /// makes the file again.
    pub fn column(&self, file: &Arc<ColumnFile>) -> Result<Option<Column>> {
        if !self.has_applied_erasures_of(file) {
            return Ok(None);
        }
        let shared = &self.columns.shared;
        let cache_key = (self.columns.cache_id, file.cache_key());
        if let Some(column) = shared.cache.get(cache_key).and_then(|bytes| Column::parse(&bytes)) {
            return Ok(Some(column));
        }
        match file.read(self) {
            Ok(Some(content)) => {
                shared.cache.insert(cache_key, content.bytes);
                return Ok(Some(content.column));
            }
            Ok(None) => {}
            Err(error) if error.code() == Code::Corrupt => {
                shared.file_pool.damage_registry().report(&error)
            }
            Err(error) if error.code() == Code::Unsupported => {}
            Err(error) => return Err(error),
        }
        self.discard_column(file);
        Ok(None)
    }

    /// Whether this node or this reader has applied the erasures that a file leaves out.
    pub fn has_applied_erasures_of(&self, file: &ColumnFile) -> bool {
        file.erased_count <= erased_count_in(&self.erasures.load(), &file.seqs)
    }

    /// Stops using a file, and lets a worker replace it.
    pub fn discard_column(&self, file: &Arc<ColumnFile>) {
        self.columns.unregister_file(file);
        self.columns.mark_lost(file);
        // `true` marks the work as urgent, so that it ignores the pause of the queue.
        self.columns.shared.queue.add(self.id, true);
    }

    /// Records that a query had to read `read_count` records or index entries, because columns for `targets` were
    /// missing.
    pub(in crate::shard) fn request_columns(&self, targets: &[Target], read_count: u64) {
        let shared = &self.columns.shared;
        let ledger_end_seq = self.ledger.position().end_seq;
        let now_us = shared.clock.monotonic_us();
        shared.load.record_query(now_us);
        let is_long_scan = read_count >= shared.stripe_rows / LONG_SCAN_DIVISOR;
        let mut demand = self.columns.demand.lock();
        let is_due = demand.record_query(targets, read_count, is_long_scan, now_us)
            && read_count > 0
            && (is_long_scan || demand.is_worth_building(ledger_end_seq % shared.stripe_rows));
        drop(demand);
        if is_due {
            shared.queue.add(self.id, true);
        }
    }

    /// The ids of the fields whose names may be on the disk: those that the `settings` name, and those for which a
    /// record has a value. Any other name may be erased data, such as an address that is a key in an object.
    fn storable_field_ids(&self, settings: &CollectionSettings) -> Result<Vec<u64>> {
        let policy = ColumnPolicy::parse(settings.columns.as_deref())?;
        let named = policy.named_fields().iter().map(Target::as_str);
        let named = named.chain(settings.ended_field.as_deref()).chain([REPLACED_DISTANCE_COLUMN]);
        let mut storable: Vec<u64> = named.map(field_id).collect();
        let files = self.column_files()?;
        let erasures = self.erasures_including_pending();
        for file in
            files.values().filter(|it| it.erased_count == erased_count_in(&erasures, &it.seqs))
        {
            if !storable.contains(&file.field_id) && file.has_values(self) {
                storable.push(file.field_id);
            }
        }
        Ok(storable)
    }

    /// Deletes the column files that may contain values or names of erased records. The deletion is durable when this
    /// returns.
    pub(in crate::shard) fn remove_erased_columns(
        &self,
        settings: &CollectionSettings,
    ) -> Result<()> {
        let _build_guard = self.columns.build_lock.lock();
        self.columns.may_have_orphan_files.store(true, Ordering::Release);
        // The names of the common fields may be erased data.
        self.columns.demand.lock().set_common_fields(&[]);
        *self.columns.last_sample.lock() = None;
        let storable = self.storable_field_ids(settings)?;
        for file in self.column_files()?.values().filter(|it| !storable.contains(&it.field_id)) {
            self.columns.mark_lost(file);
        }
        self.retain_columns(|file| storable.contains(&file.field_id))?;
        if self.columns.has_folder() {
            // `false` means that the work is not urgent.
            self.columns.shared.queue.add(self.id, false);
        }
        Ok(())
    }

    /// Deletes all column files. The deletion is durable when this returns.
    pub(in crate::shard) fn remove_columns(&self) -> Result<()> {
        let _build_guard = self.columns.build_lock.lock();
        self.columns.may_have_orphan_files.store(true, Ordering::Release);
        // After a repair, the columns are made again.
        self.column_files()?.values().for_each(|file| self.columns.mark_lost(file));
        self.retain_columns(|_| false)
    }

    /// Deletes everything in the folder, except for the files that `should_keep` accepts and that reflect all
    /// erasures. The caller holds `build_lock`.
    fn retain_columns(&self, should_keep: impl Fn(&ColumnFile) -> bool) -> Result<()> {
        let columns = &self.columns;
        let erasures = self.erasures_including_pending();
        for file in self.column_files()?.values() {
            let is_outdated = file.erased_count != erased_count_in(&erasures, &file.seqs);
            if is_outdated {
                columns.mark_lost(file);
            }
            if !should_keep(file) || (is_outdated && !seeded_bug!("column_keeps_erased")) {
                columns.unregister_file(file);
            }
        }
        if !columns.may_have_orphan_files.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        self.remove_orphan_columns()
            .inspect_err(|_| columns.may_have_orphan_files.store(true, Ordering::Release))
    }

    fn remove_orphan_columns(&self) -> Result<()> {
        let shared = &self.columns.shared;
        let dir = self.columns_dir();
        let files = self.column_files()?;
        let vfs = &**shared.file_pool.vfs();
        let Some(entries) = if_exists(vfs.list(&dir)).during("list", &dir)? else {
            return Ok(());
        };
        self.columns.mark_folder_exists();
        let is_kept = |name: &str| {
            let file = ColumnFile::from_name(name);
            let live_file = file.and_then(|file| files.get(&file.field_id_and_first_seq()));
            live_file.is_some_and(|live_file| {
                live_file.in_memory_content.is_none() && live_file.name() == name
            })
        };
        let orphans = entries.iter().filter(|entry| !entry.is_dir && !is_kept(&entry.name));
        let orphans: Vec<PathBuf> = orphans.map(|entry| dir.join(&entry.name)).collect();
        orphans.iter().try_for_each(|path| remove_if_exists(vfs, path))?;
        shared
            .file_pool
            .damage_registry()
            .mark_repaired(|file| orphans.iter().any(|path| path == file));
        if !orphans.is_empty() {
            shared.cache.evict_files(&[self.columns.cache_id]);
        }
        // Sync even without orphans, because a power loss could bring back a file that was deleted earlier.
        vfs.sync_dir(&dir).during("sync folder", &dir)
    }
}
