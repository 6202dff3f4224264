//! The column files of a collection. Like tables and indexes, they are derived from the ledger. Unlike these, they are
//! never needed: a query scans whatever they do not cover. So no manifest and no log entry names them, each node makes
//! its own, and deleting one is always safe.
//!
//! ```text
//!   query scans ──▶ demand ──▶ queue ──▶ table worker ──▶ columns/FIELD_FIRST_ROWS_ERASED_2.col ──▶ cache ──▶ query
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
//! | `demand.rs` | which fields are used, and which of them fit into the budget |
//! | `sampling.rs` | which fields get columns after an import |
//! | `environment/column_context.rs` | what all collections share |
//! | `build.rs` | making the files |
//! | `derived_files/columns/check.rs` | comparing them with the ledger |

mod build;
mod demand;
mod file;
mod sampling;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use imbl::OrdMap;

use self::demand::ColumnDemand;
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
use crate::shard::environment::column_context::ColumnContext;
use crate::shard::open_collection::OpenCollection;
use crate::sorting::SizeOptimizedSort;

pub use build::previous_revision_distance;
pub use file::{ColumnContent, ColumnFile, field_id};

/// The folder of the files, in that of their collection.
pub const COLUMNS_FOLDER: &str = "columns";
/// The name of the column with the distance from each revision to the one that it replaces. No query can name it.
pub const REPLACED_DISTANCE_COLUMN: &str = "$replaces";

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
    /// Queries and imports record their fields here, and the worker chooses columns from them. It
    /// is locked after `build_lock`.
    demand: Mutex<ColumnDemand>,
    /// Whether the folder is known to exist. Otherwise an erasure does not queue the collection for
    /// new columns.
    has_folder: AtomicBool,
    /// Whether the folder may have files that `files` does not name.
    may_have_orphan_files: AtomicBool,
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
            has_folder: AtomicBool::new(false),
            may_have_orphan_files: AtomicBool::new(true),
        }
    }

    /// The number of leaves in a stripe.
    pub fn stripe_rows(&self) -> u64 {
        self.shared.stripe_rows
    }

    /// The number of leaves below which a scan is so fast that columns are not worth a file.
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
        self.demand.lock().has_import
    }

    /// Whether closing completes all columns, and not only the named ones.
    pub(super) fn should_build_all_at_close(&self) -> bool {
        let demand = self.demand.lock();
        demand.has_import || demand.has_lost_files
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
        self.columns.demand.lock().has_lost_files = true;
        // `true` marks the work as urgent, so that it ignores the pause of the queue.
        self.columns.shared.queue.add(self.id, true);
    }

    /// Records that a query had to read `read_count` records or index entries, because columns for `targets` were
    /// missing.
    pub(in crate::shard) fn request_columns(&self, targets: &[Target], read_count: u64) {
        let shared = &self.columns.shared;
        let ledger_end_seq = self.ledger.position().end_seq;
        let now_us = shared.clock.monotonic_us();
        if self.columns.demand.lock().record_query(
            targets,
            read_count,
            shared.stripe_rows,
            ledger_end_seq,
            now_us,
        ) {
            shared.queue.add(self.id, true);
        }
    }

    /// Records that an import begins. If it writes most of the collection, its usual fields get columns.
    pub(crate) fn on_import(&self) {
        let end_seq = self.ledger.position().end_seq;
        self.columns.demand.lock().on_import(end_seq);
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
        self.columns.demand.lock().on_erasure();
        let storable = self.storable_field_ids(settings)?;
        self.retain_columns(|file| storable.contains(&file.field_id))?;
        if self.columns.has_folder.load(Ordering::Relaxed) {
            // `false` means that the work is not urgent.
            self.columns.shared.queue.add(self.id, false);
        }
        Ok(())
    }

    /// Deletes all column files. The deletion is durable when this returns.
    pub(in crate::shard) fn remove_columns(&self) -> Result<()> {
        let _build_guard = self.columns.build_lock.lock();
        self.columns.may_have_orphan_files.store(true, Ordering::Release);
        // After a repair, the columns of an import are made again.
        let files = self.column_files()?;
        let mut demand = self.columns.demand.lock();
        demand.lost_field_ids.extend(files.keys().map(|(field, _)| *field));
        demand.has_lost_files |= !files.is_empty();
        drop(demand);
        self.retain_columns(|_| false)
    }

    /// Deletes everything in the folder, except for the files that `should_keep` accepts and that reflect all
    /// erasures. The caller holds `build_lock`.
    fn retain_columns(&self, should_keep: impl Fn(&ColumnFile) -> bool) -> Result<()> {
        let columns = &self.columns;
        let erasures = self.erasures_including_pending();
        let mut lost_fields = BTreeSet::new();
        for file in self.column_files()?.values() {
            let is_outdated = file.erased_count != erased_count_in(&erasures, &file.seqs);
            lost_fields.extend(is_outdated.then_some(file.field_id));
            if !should_keep(file) || (is_outdated && !seeded_bug!("column_keeps_erased")) {
                columns.unregister_file(file);
            }
        }
        if !lost_fields.is_empty() {
            let remaining = self.column_files()?;
            let mut demand = columns.demand.lock();
            lost_fields.retain(|lost_id| remaining.keys().all(|(field, _)| field != lost_id));
            demand.has_lost_files = true;
            demand.lost_field_ids.append(&mut lost_fields);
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
