//! The kinds of files that are derived from the ledger of a collection. Each kind implements [`DerivedFiles`] and is
//! listed in [`KINDS`]. Background work, erasures, purges, repairs and verification go through this list, and so does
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
#[cfg(all(test, not(explored)))]
mod tests;
mod tiles;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::collection::{CollectionId, Descriptor};
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancel;
use crate::host::parallel::Workers;
use crate::ledger::StoredLeaf;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::background::scope::Scope;
use crate::shard::environment::Environment;
use crate::shard::environment::paced::PacedQueue;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::View;

pub(in crate::shard) use tables::Tables;
pub(in crate::shard) use tiles::Tiles;

/// All kinds, in the order in which they are rebuilt and erased. They are deleted in the opposite order, because the
/// manifest of the tables shows that a purge is complete.
pub(crate) const KINDS: &[&dyn DerivedFiles] = &[&Tiles, &Tables, &columns::Columns, &maps::Maps];

/// Checking this many leaves takes longer than the start of a thread.
const PIECE_LEAVES: usize = 200;

/// One kind of derived files.
pub(crate) trait DerivedFiles {
    /// The name of their folder, in that of the collection.
    fn folder(&self) -> &'static str;

    /// Whether `file` is of this kind.
    fn owns(&self, collection: &OpenCollection, file: &Path) -> bool {
        file.starts_with(collection.dir.join(self.folder()))
    }

    /// The collections that wait for [`DerivedFiles::make`]. `None` if the files are not optional.
    fn queue<'e>(&self, _env: &'e Environment) -> Option<&'e PacedQueue> {
        None
    }

    /// Records a new block with the leaves `seqs`.
    fn note_block(&self, _env: &Environment, _view: &View, _seqs: Range<u64>) {}

    /// Records a descriptor that is about to be published.
    fn note_descriptor(
        &self,
        _env: &Environment,
        _collection: &OpenCollection,
        _old: Option<&Descriptor>,
        _new: &Descriptor,
    ) {
    }

    /// Does one step of making optional files. Returns whether another one is needed.
    fn make(&self, _shard: &Shard, _view: &View, _cancel: &dyn Cancel) -> Result<bool> {
        Ok(false)
    }

    /// [`DerivedFiles::make`] during shutdown. `None` if the files can wait for the next opening.
    fn make_at_close(&self, _env: &Environment, _view: &View) -> Option<Result<bool>> {
        None
    }

    /// Removes all data of the erased records `erased`, durably. Returns false if this has to wait for other work.
    fn erase(
        &self,
        shard: &Shard,
        view: &View,
        due: &Positions,
        cancel: &dyn Cancel,
    ) -> Result<bool>;

    /// Deletes all files with data of records, durably.
    fn clear(&self, shard: &Shard, collection: &OpenCollection) -> Result<()>;

    /// Rebuilds the `damaged` files, or deletes them if they are optional. Returns false if this has to wait for other
    /// work.
    fn discard(
        &self,
        shard: &Shard,
        view: &View,
        damaged: &BTreeSet<PathBuf>,
        cancel: &dyn Cancel,
    ) -> Result<bool>;

    /// Begins to compare the files with the ledger. `None` if `verify` has its own check, which adds stats to
    /// the report.
    fn check<'v>(&self, view: &'v View) -> Result<Option<Box<dyn Check + 'v>>>;
}

/// Compares the files of one kind with the leaves of a collection.
pub(crate) trait Check {
    /// Adds the next leaves, which are in ascending order.
    fn add_leaves(&mut self, leaves: &[StoredLeaf], workers: &Workers) -> Result<()>;

    /// Returns the files that differ or cannot be read.
    fn finish(self: Box<Self>) -> Vec<Flaw>;
}

/// Runs `check` on consecutive pieces of `leaves`, and returns the results in their order.
pub(crate) fn check_in_pieces<T: Send>(
    leaves: &[StoredLeaf],
    workers: &Workers,
    check: impl Fn(&[StoredLeaf]) -> T + Sync,
) -> Result<Vec<T>> {
    let workers = workers.at_most(leaves.len() / (2 * PIECE_LEAVES));
    workers.map_each(leaves.chunks(PIECE_LEAVES), |piece| Ok(check(piece)))
}

/// A file that has failed its [`Check`].
pub(crate) struct Flaw {
    pub file: PathBuf,
    /// The leaf from which it differs.
    pub seq: Option<u64>,
    pub error: Error,
}

/// The queues of the optional kinds.
pub(in crate::shard) fn queues(env: &Environment) -> impl Iterator<Item = &PacedQueue> {
    KINDS.iter().filter_map(|kind| kind.queue(env))
}

/// Runs one step of making optional files. Returns false if none is due. Only one table worker does this at a time, so
/// the other one is free for flushes.
pub(in crate::shard) fn make_one(shard: &Shard, scope: Scope, cancel: &dyn Cancel) -> bool {
    let Some(_turn) = shard.optional_turn.try_take(scope) else { return false };
    let env = &*shard.env;
    let has_worked = KINDS.iter().any(|kind| {
        let step = |id: CollectionId| {
            let state = shard.snapshot();
            let Some(view) = state.collections.get(&id) else { return false };
            note_made(env, *kind, &view.collection, kind.make(shard, view, cancel))
        };
        kind.queue(env).is_some_and(|queue| queue.run(|id| scope.takes_id(shard, id), step))
    });
    if has_worked {
        // Wake the sealer, which sets the timer for the end of the pause.
        env.work.notify();
        env.progress.notify();
    }
    has_worked
}

/// Completes the optional files that settings name, until the deadline in monotonic microseconds. No worker may run.
pub(crate) fn make_at_close(shard: &Shard, deadline_us: u64) {
    let env = &*shard.env;
    let state = shard.snapshot();
    for view in state.names.values().filter_map(|id| state.live(*id)) {
        for kind in KINDS {
            while env.host.clock.monotonic_us() < deadline_us
                && let Some(made) = kind.make_at_close(env, view)
                && note_made(env, *kind, &view.collection, made)
            {}
        }
    }
}

/// Records the result of a step, and returns whether another one is needed. After an error, the next block or query
/// queues the collection again.
fn note_made(
    env: &Environment,
    kind: &dyn DerivedFiles,
    collection: &OpenCollection,
    made: Result<bool>,
) -> bool {
    match made {
        Ok(has_more) => {
            let folder = collection.dir.join(kind.folder());
            env.pool.damages().repaired(|file| file == folder);
            return has_more;
        }
        // Health checks already report a full disk and an unreachable archive.
        Err(error)
            if matches!(error.code(), Code::StorageFull | Code::Closed | Code::Unavailable) => {}
        Err(error) => drop(note_fault(env, kind, collection, &error)),
    }
    false
}

/// Records a fault of optional files as damage of their folder, and returns this damage.
fn note_fault(
    env: &Environment,
    kind: &dyn DerivedFiles,
    collection: &OpenCollection,
    error: &Error,
) -> Error {
    let damage = Error::corrupt(&collection.dir.join(kind.folder()), 0, error.to_string());
    env.pool.damages().note(&damage);
    damage
}

/// Converts an error of the disk into `corrupt` if it concerns optional files. Callers continue after damage.
pub(in crate::shard) fn contained<T>(
    env: &Environment,
    kind: &dyn DerivedFiles,
    collection: &OpenCollection,
    result: Result<T>,
) -> Result<T> {
    result.map_err(|error| match error.code() == Code::StorageFailed && kind.queue(env).is_some() {
        true => note_fault(env, kind, collection, &error),
        false => error,
    })
}

/// Removes the data of the erased records `erased` from all derived files. Returns false if this has to wait for other
/// work.
pub(in crate::shard) fn erase(
    shard: &Shard,
    view: &View,
    due: &Positions,
    cancel: &dyn Cancel,
) -> Result<bool> {
    for kind in KINDS {
        if !contained(&shard.env, *kind, &view.collection, kind.erase(shard, view, due, cancel))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Deletes the derived files of a collection that is purged or has moved.
pub(in crate::shard) fn clear(shard: &Shard, collection: &OpenCollection) -> Result<()> {
    collection.make_folder(&shard.env)?;
    KINDS.iter().rev().try_for_each(|kind| {
        contained(&shard.env, *kind, collection, kind.clear(shard, collection))
    })
}

impl Environment {
    /// Records that a state of the shard was published, for work on optional files that waits for a new descriptor.
    pub(in crate::shard) fn note_published(&self) {
        queues(self).for_each(PacedQueue::note_published);
    }

    /// Resumes the work on optional files whose pause is over. Returns when to call this again, in monotonic
    /// microseconds.
    pub fn end_rests(&self) -> Option<u64> {
        queues(self).filter_map(PacedQueue::end_rest).min()
    }
}
