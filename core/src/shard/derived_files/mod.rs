//! The kinds of files that are derived from the ledger of a collection. Each kind implements [`DerivedFiles`] and is
//! listed in [`DERIVED_KINDS`]. Background work, erasures, purges, repairs and verification go through this list, and so does
//! `tests.rs`.
//!
//! | kind | made by | an erasure | damage |
//! |---|---|---|---|
//! | tiles | the sealer | keeps them, because they have only hashes | rebuilt |
//! | tables | flushes, compactions and index builds | writes them again | rebuilt |
//! | columns | their queue | deletes them | deleted, and made again |
//! | maps | their queue | writes them again | deleted, and made again |
//!
//! A kind with a queue is *optional*: no write needs its files. So its faults never disable writes. They are recorded
//! as damage of its folder, which health checks report.

mod columns;
pub(crate) mod maps;
mod tables;
#[cfg(all(test, not(schedule_exploration)))]
mod tests;
mod tiles;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::collection::{CollectionDescriptor, CollectionId};
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancellation;
use crate::host::parallel::Workers;
use crate::ledger::StoredLeaf;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::background::job_scope::JobScope;
use crate::shard::environment::ShardEnv;
use crate::shard::environment::paced_queue::{NextStep, PacedQueue};
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

pub(in crate::shard) use tables::DerivedTables;
pub(in crate::shard) use tiles::DerivedTiles;

/// All kinds, in the order in which they are rebuilt and erased. They are deleted in the opposite order, because the
/// manifest of the tables shows that a purge is complete.
pub(crate) const DERIVED_KINDS: &[&dyn DerivedFiles] =
    &[&DerivedTiles, &DerivedTables, &columns::DerivedColumns, &maps::DerivedMaps];

/// Checking this many leaves takes longer than the start of a thread.
const CHUNK_LEAVES: usize = 200;

/// One kind of derived files.
pub(crate) trait DerivedFiles {
    /// The name of their folder, in that of the collection.
    fn folder_name(&self) -> &'static str;

    /// Whether `file` is of this kind.
    fn owns_file(&self, collection: &OpenCollection, file: &Path) -> bool {
        file.starts_with(collection.dir.join(self.folder_name()))
    }

    /// The collections that wait for [`DerivedFiles::build`]. `None` if the files are not optional.
    fn build_queue<'e>(&self, _env: &'e ShardEnv) -> Option<&'e PacedQueue> {
        None
    }

    /// Records a new block with the leaves `seqs`.
    fn on_block_written(&self, _env: &ShardEnv, _view: &CollectionView, _seqs: Range<u64>) {}

    /// Records a descriptor that is about to be published.
    fn on_descriptor(
        &self,
        _env: &ShardEnv,
        _collection: &OpenCollection,
        _old: Option<&CollectionDescriptor>,
        _new: &CollectionDescriptor,
    ) {
    }

    /// Does one step of making optional files.
    fn build(
        &self,
        _shard: &Shard,
        _view: &CollectionView,
        _cancel: &dyn Cancellation,
    ) -> Result<NextStep> {
        Ok(NextStep::None)
    }

    /// [`DerivedFiles::build`] during shutdown, which has a deadline in monotonic microseconds. `None` if
    /// the files can wait for the next opening.
    fn build_at_close(
        &self,
        _env: &ShardEnv,
        _view: &CollectionView,
        _deadline_us: u64,
    ) -> Option<Result<NextStep>> {
        None
    }

    /// Removes all data of the erased records `erased`, durably. Returns false if this has to wait for other work.
    fn erase(
        &self,
        shard: &Shard,
        view: &CollectionView,
        erased: &Positions,
        cancel: &dyn Cancellation,
    ) -> Result<bool>;

    /// Deletes all files with data of records, durably.
    fn delete_all(&self, shard: &Shard, collection: &OpenCollection) -> Result<()>;

    /// Rebuilds the `damaged` files, or deletes them if they are optional. Returns false if this has to wait for other
    /// work.
    fn repair(
        &self,
        shard: &Shard,
        view: &CollectionView,
        damaged: &BTreeSet<PathBuf>,
        cancel: &dyn Cancellation,
    ) -> Result<bool>;

    /// Begins to compare the files with the ledger. `None` if `verify` has its own check, which adds stats to
    /// the report.
    fn begin_check<'v>(
        &self,
        view: &'v CollectionView,
    ) -> Result<Option<Box<dyn DerivedCheck + 'v>>>;
}

/// Compares the files of one kind with the leaves of a collection.
pub(crate) trait DerivedCheck {
    /// Adds the next leaves, which are in ascending order.
    fn add_leaves(&mut self, leaves: &[StoredLeaf], workers: &Workers) -> Result<()>;

    /// Returns the files that differ or cannot be read.
    fn finish(self: Box<Self>) -> Vec<DerivedFileError>;
}

/// Runs `check` on consecutive chunks of `leaves`, and returns the results in their order.
pub(crate) fn check_in_chunks<T: Send>(
    leaves: &[StoredLeaf],
    workers: &Workers,
    check: impl Fn(&[StoredLeaf]) -> T + Sync,
) -> Result<Vec<T>> {
    let workers = workers.at_most(leaves.len() / (2 * CHUNK_LEAVES));
    workers.map_owned(leaves.chunks(CHUNK_LEAVES), |chunk| Ok(check(chunk)))
}

/// A file that has failed its [`DerivedCheck`].
pub(crate) struct DerivedFileError {
    pub file: PathBuf,
    /// The leaf from which it differs.
    pub seq: Option<u64>,
    pub error: Error,
}

/// The queues of the optional kinds.
pub(in crate::shard) fn optional_build_queues(env: &ShardEnv) -> impl Iterator<Item = &PacedQueue> {
    DERIVED_KINDS.iter().filter_map(|kind| kind.build_queue(env))
}

/// Runs one step of making optional files. Returns false if none is due. Only one table worker does this at a time, so
/// the other one is free for flushes.
pub(in crate::shard) fn run_optional_build_step(
    shard: &Shard,
    scope: JobScope,
    cancel: &dyn Cancellation,
) -> bool {
    let Some(_permit) = shard.optional_build_permits.try_acquire(scope) else { return false };
    let env = &*shard.env;
    let has_worked = DERIVED_KINDS.iter().any(|kind| {
        let step = |id: CollectionId| {
            let state = shard.snapshot();
            let Some(view) = state.collections.get(&id) else { return NextStep::None };
            handle_build_result(env, *kind, &view.collection, kind.build(shard, view, cancel))
        };
        kind.build_queue(env).is_some_and(|queue| {
            queue.run_next_step(|id| scope.includes_collection_id(shard, id), step)
        })
    });
    if has_worked {
        // Wake the sealer, which sets the timer for the end of the pause.
        env.work_signal.notify();
        env.progress_signal.notify();
    }
    has_worked
}

/// Completes the optional files that settings name, and those of new records, until the deadline in monotonic
/// microseconds. No worker may run.
pub(crate) fn build_at_close(shard: &Shard, deadline_us: u64) {
    let env = &*shard.env;
    let state = shard.snapshot();
    for view in state.ids_by_name.values().filter_map(|id| state.live_view(*id)) {
        for kind in DERIVED_KINDS {
            while env.host.clock.monotonic_us() < deadline_us
                && let Some(result) = kind.build_at_close(env, view, deadline_us)
                && handle_build_result(env, *kind, &view.collection, result) != NextStep::None
            {
            }
        }
    }
}

/// Records the result of a step, and returns when the next one is needed. After an error, the next block or query
/// queues the collection again.
fn handle_build_result(
    env: &ShardEnv,
    kind: &dyn DerivedFiles,
    collection: &OpenCollection,
    result: Result<NextStep>,
) -> NextStep {
    match result {
        Ok(next_step) => {
            let folder = collection.dir.join(kind.folder_name());
            env.file_pool.damage_registry().mark_repaired(|file| file == folder);
            return next_step;
        }
        // Health checks already report a full disk and an unreachable archive.
        Err(error)
            if matches!(error.code(), Code::StorageFull | Code::Closed | Code::Unavailable) => {}
        Err(error) => drop(record_fault_as_damage(env, kind, collection, &error)),
    }
    NextStep::None
}

/// Records a fault of optional files as damage of their folder, and returns this damage.
fn record_fault_as_damage(
    env: &ShardEnv,
    kind: &dyn DerivedFiles,
    collection: &OpenCollection,
    error: &Error,
) -> Error {
    let damage = Error::corrupt(&collection.dir.join(kind.folder_name()), 0, error.to_string());
    env.file_pool.damage_registry().report(&damage);
    damage
}

/// Converts an error of the disk into `corrupt` if it concerns optional files. Callers continue after damage.
pub(in crate::shard) fn optional_file_error_as_corruption<T>(
    env: &ShardEnv,
    kind: &dyn DerivedFiles,
    collection: &OpenCollection,
    result: Result<T>,
) -> Result<T> {
    result.map_err(|error| {
        match error.code() == Code::StorageFailed && kind.build_queue(env).is_some() {
            true => record_fault_as_damage(env, kind, collection, &error),
            false => error,
        }
    })
}

/// Removes the data of the erased records `erased` from all derived files. Returns false if this has to wait for other
/// work.
pub(in crate::shard) fn erase(
    shard: &Shard,
    view: &CollectionView,
    erased: &Positions,
    cancel: &dyn Cancellation,
) -> Result<bool> {
    for kind in DERIVED_KINDS {
        if !optional_file_error_as_corruption(
            &shard.env,
            *kind,
            &view.collection,
            kind.erase(shard, view, erased, cancel),
        )? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Deletes the derived files of a collection that is purged or has moved.
pub(in crate::shard) fn delete_derived_files(
    shard: &Shard,
    collection: &OpenCollection,
) -> Result<()> {
    collection.ensure_folder(&shard.env)?;
    DERIVED_KINDS.iter().rev().try_for_each(|kind| {
        optional_file_error_as_corruption(
            &shard.env,
            *kind,
            collection,
            kind.delete_all(shard, collection),
        )
    })
}

impl ShardEnv {
    /// Records that a state of the shard was published, for work on optional files that waits for a new descriptor.
    pub(in crate::shard) fn on_state_published(&self) {
        optional_build_queues(self).for_each(PacedQueue::on_published);
    }

    /// Resumes the work on optional files whose pause is over. Returns when to call this again, in monotonic
    /// microseconds.
    pub fn resume_paced_queues(&self) -> Option<u64> {
        optional_build_queues(self).filter_map(PacedQueue::resume_if_due).min()
    }
}
