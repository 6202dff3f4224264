//! Decides when segments move to the archive and back. `ledger/archive` moves them. Like a compaction, this changes
//! the files of one replica and not the state of the database, so it needs no log entry.
//!
//! A segment moves only if nothing needs it to open the database or to write: its keys are in tables, a restart point
//! is after it, and its erasure leaves are complete. The leader creates the objects. Each other replica compares them
//! with its own blocks.

mod removal;
mod timer;

use std::collections::{BTreeMap, BTreeSet};

use crate::archive::{Archive, ArchiveSettings};
use crate::collection::name::NAMES_COLLECTION;
use crate::collection::{CollectionId, CollectionStatus};
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancellation;
use crate::host::sync::atomic::{AtomicUsize, Ordering};
use crate::host::sync::{Mutex, MutexGuard};
use crate::ledger::{ArchiveDestination, OldestLocalSegment, SegmentUploadOptions};
use crate::shard::Shard;
use crate::shard::environment::{EventCount, ShardEnv};
use crate::shard::state::{CollectionView, ShardState};
use crate::sorting::SizeOptimizedSort;

use removal::PendingArchiveRemoval;
use timer::RoundTimer;

/// After this time, a follower does the work of its leader, whose settings or segments may differ.
const LEADER_TIMEOUT_US: u64 = 120_000_000;

/// Moves the segments of a shard to the archive and back, and changes their objects.
#[derive(Debug, Default)]
pub struct Archiver {
    /// Wakes the thread when the workers stop.
    pub(crate) wake_signal: EventCount,
    /// When the next round is due.
    timer: Mutex<RoundTimer>,
    /// Locked during a round.
    round_lock: Mutex<()>,
    /// Since when rounds fail, in monotonic microseconds, and the last error.
    failure: Mutex<Option<(u64, String)>>,
    /// The number of [`ArchivePause`]s.
    pause_count: AtomicUsize,
    /// Since when a follower waits for objects of each collection, in monotonic microseconds.
    waiting_since_us: Mutex<BTreeMap<CollectionId, u64>>,
    /// The purged collections whose objects are known to have no documents.
    purged_collections: Mutex<BTreeSet<CollectionId>>,
    /// The collections whose stubs have been updated to name the configured object store, where it has their
    /// objects. A stub is the local file that replaces an archived segment and lists its objects.
    store_switched_collections: Mutex<BTreeSet<CollectionId>>,
    /// The removals that wait for the leader.
    pending_removals: Mutex<BTreeMap<CollectionId, PendingArchiveRemoval>>,
    /// When a follower next checks whether the leader has encrypted the objects of each collection, in monotonic
    /// microseconds.
    next_encryption_poll_us: Mutex<BTreeMap<CollectionId, u64>>,
}

/// The work of the archiver on one collection.
struct ArchiveStep<'a> {
    archiver: &'a Archiver,
    shard: &'a Shard,
    view: &'a CollectionView,
    /// Ends the step with an error.
    cancel: &'a dyn Cancellation,
}

/// The result of a round, for one collection or for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ArchiveProgress {
    /// No segment is due.
    Idle,
    /// A segment is due, and waits for other work.
    Waiting,
    /// A segment has moved. The next one may be due.
    SegmentMoved,
}

/// The system collection is never archived, because each opening reads all of it. Nor are the names, because named writes must
/// go on while the archive is away.
fn archivable_views(state: &ShardState) -> impl Iterator<Item = &CollectionView> {
    state.collections.values().filter(|view| {
        view.collection.id != state.system_collection_id && view.descriptor.name != NAMES_COLLECTION
    })
}

/// While this exists, no further segment begins to move.
#[derive(Debug)]
pub struct ArchivePause<'a>(&'a Archiver);

impl Drop for ArchivePause<'_> {
    fn drop(&mut self) {
        self.0.pause_count.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Archiver {
    /// Keeps the segments after the next restart point local.
    pub fn pause(&self) -> ArchivePause<'_> {
        self.pause_count.fetch_add(1, Ordering::AcqRel);
        ArchivePause(self)
    }

    /// Waits until no segment is moving. None moves while the result exists.
    pub(crate) fn pause_segment_moves(&self) -> MutexGuard<'_, ()> {
        self.round_lock.lock()
    }

    /// Moves at most one segment of each collection, and completes purges and encryptions. The error of one collection
    /// does not stop the others. `cancel` ends the round with an error.
    pub fn run_round(&self, shard: &Shard, cancel: &dyn Cancellation) -> Result<ArchiveProgress> {
        let _round_guard = self.round_lock.lock();
        shard.env.check_healthy()?;
        let state = shard.snapshot();
        let has_closed_segment =
            |view: &&CollectionView| view.collection.ledger.position().segment_number > 1;
        let user_views = archivable_views(&state);
        let mut views: Vec<&CollectionView> = user_views.filter(has_closed_segment).collect();
        views.size_optimized_sort_by_key(|view| view.collection.id);
        let store_check = check_object_store(&shard.env.archive, &views);
        let mut progress = ArchiveProgress::Idle;
        let is_store_usable = store_check.is_ok();
        let mut outcome = store_check.and_then(|()| shard.env.archive.probe_failed_stores());
        for view in views {
            let id = view.collection.id;
            let cancel = || {
                cancel.check()?;
                let status =
                    shard.current_state().collections.get(&id).map(|it| it.descriptor.status);
                match status == Some(view.descriptor.status) {
                    true => Ok(()),
                    false => Err(Error::new(Code::Conflict, "the collection was dropped or moved")),
                }
            };
            let step = ArchiveStep { archiver: self, shard, view, cancel: &cancel };
            match step.run(is_store_usable) {
                Ok(step_progress) => progress = progress.max(step_progress),
                Err(error) if error.code() == Code::Closed => return Err(error),
                // The collection was dropped or moved, so its files may be gone.
                Err(_) if cancel.check().is_err() => {
                    progress = progress.max(ArchiveProgress::Waiting)
                }
                Err(error) => {
                    let name = &view.descriptor.name;
                    outcome = outcome.and(Err(error.note(format!("in collection {name:?}"))));
                }
            }
        }
        // Publish the result to waiting writers and to health checks.
        shard.env.free_space.set_archiving(
            progress == ArchiveProgress::SegmentMoved
                || progress == ArchiveProgress::Waiting && outcome.is_ok(),
        );
        if progress == ArchiveProgress::SegmentMoved {
            shard.env.progress_signal.notify();
        }
        let mut failure = self.failure.lock();
        let since_us =
            failure.take().map_or_else(|| shard.env.host.clock.monotonic_us(), |it| it.0);
        *failure = outcome.as_ref().err().map(|error| (since_us, error.to_string()));
        // The other collections must not wait for the pause after a failure.
        if progress == ArchiveProgress::SegmentMoved {
            Ok(progress)
        } else {
            outcome.map(|()| progress)
        }
    }
}

/// Returns where the segments of a collection move, if an object store is configured.
fn configured_destination(env: &ShardEnv, id: CollectionId) -> Option<ArchiveDestination> {
    env.archive.configured_store().map(|object_store| ArchiveDestination {
        object_store,
        folder: env.archive.collection_folder(id),
    })
}

/// Returns where a collection can have objects. This includes object stores that were configured earlier.
pub(in crate::shard) fn all_archive_destinations(
    env: &ShardEnv,
    id: CollectionId,
) -> Result<Vec<ArchiveDestination>> {
    let to_destination = |(object_store, folder): (_, String)| ArchiveDestination {
        object_store,
        folder: format!("{folder}/{id}"),
    };
    Ok(env.archive.claimed_folders()?.into_iter().map(to_destination).collect())
}

impl Shard {
    /// Whether a collection has archived segments. Damage can hide them.
    pub fn has_archived_segments(&self) -> bool {
        self.snapshot().collections.values().any(|view| view.collection.has_archived_segments())
    }

    /// For how many milliseconds the work on the archive has failed, and its last error.
    pub fn archive_failure(&self) -> Option<(u64, String)> {
        let (since_us, error) = self.archiver.failure.lock().clone()?;
        Some((self.env.host.clock.monotonic_us().saturating_sub(since_us) / 1000, error))
    }
}

impl ArchiveStep<'_> {
    /// Runs the due purge, download, upload or encryption. `is_store_usable` is the result of [`check_object_store`].
    fn run(&self, is_store_usable: bool) -> Result<ArchiveProgress> {
        let &ArchiveStep { shard, view, cancel, .. } = self;
        let settings = shard.env.archive.settings();
        let status = view.descriptor.status;
        if status == CollectionStatus::Purged && !self.purge()? {
            return Ok(ArchiveProgress::Idle);
        }
        if settings.bring_back && status != CollectionStatus::Moved {
            return Ok(match view.collection.ledger.unarchive_last_segment(cancel)? {
                true => ArchiveProgress::SegmentMoved,
                false if view.collection.ledger.archived_end_seq()? > 0 => ArchiveProgress::Waiting,
                false => self.encrypt_objects()?,
            });
        }
        if !is_store_usable {
            return Ok(ArchiveProgress::Idle);
        }
        if let Some(object_store) =
            shard.env.archive.configured_store().filter(|_| status != CollectionStatus::Moved)
            && !self.archiver.store_switched_collections.lock().contains(&view.collection.id)
        {
            view.collection.ledger.switch_object_store(&object_store, cancel)?;
            self.archiver.store_switched_collections.lock().insert(view.collection.id);
        }
        let may_grow = matches!(
            status,
            CollectionStatus::Live | CollectionStatus::MovingIn | CollectionStatus::MovingOut
        );
        let upload_destination = configured_destination(&shard.env, view.collection.id)
            .filter(|_| may_grow && !settings.bring_back);
        let progress = upload_destination
            .map_or(Ok(ArchiveProgress::Idle), |upload_destination| {
                self.upload_due_segment(&upload_destination)
            })?;
        // Moves come first, because they free the disk.
        match progress {
            ArchiveProgress::SegmentMoved => Ok(progress),
            _ => Ok(progress.max(self.encrypt_objects()?)),
        }
    }

    fn upload_due_segment(&self, destination: &ArchiveDestination) -> Result<ArchiveProgress> {
        let &ArchiveStep { shard, view, cancel, .. } = self;
        let env = &shard.env;
        let collection = &view.collection;
        let oldest = match collection.ledger.oldest_local_segment()? {
            Some(oldest)
                if is_due_for_archive(
                    env.archive.settings(),
                    &oldest,
                    env.commit_clock.now_us(),
                )? =>
            {
                oldest
            }
            _ => {
                self.archiver.waiting_since_us.lock().remove(&collection.id);
                return Ok(ArchiveProgress::Idle);
            }
        };
        // This must precede the check for pauses. A copy that begins after that check then has a restart point after
        // this segment.
        if let Some(progress) = self.prepare_upload(&oldest)? {
            return Ok(progress);
        }
        // The ballast is a file that reserves disk space. It is deleted when the disk is full.
        env.archive.ensure_reserved_space()?;
        if self.archiver.pause_count.load(Ordering::Acquire) > 0 {
            return Ok(ArchiveProgress::Waiting);
        }
        let now_us = env.host.clock.monotonic_us();
        let since_us =
            *self.archiver.waiting_since_us.lock().entry(collection.id).or_insert(now_us);
        let leader_timed_out = now_us >= since_us + LEADER_TIMEOUT_US;
        let upload_options = SegmentUploadOptions {
            destination,
            may_create: shard.is_leader() || leader_timed_out,
            may_lack_erasures: view.descriptor.status == CollectionStatus::MovingIn,
            cancel,
        };
        if self.archiver.failure.lock().is_none() {
            env.free_space.set_archiving(true);
        }
        if !collection.ledger.archive_segment(oldest.number, &upload_options)? {
            return Ok(ArchiveProgress::Waiting);
        }
        if !leader_timed_out {
            self.archiver.waiting_since_us.lock().remove(&collection.id);
        }
        Ok(ArchiveProgress::SegmentMoved)
    }

    /// Makes sure that the next opening needs nothing of a segment. Returns the result of the round if this is not
    /// true yet.
    fn prepare_upload(&self, oldest: &OldestLocalSegment) -> Result<Option<ArchiveProgress>> {
        let shard = self.shard;
        let collection = &self.view.collection;
        let is_flushing = !collection.flush_queue.lock().frozen_memtables.is_empty();
        // All keys below the watermark are in tables. A restart point covers the watermark, so its last segment is a
        // later one.
        if collection.lsm_state.lock().manifest.watermark_seq <= oldest.end_seq {
            let now_us = shard.env.host.clock.monotonic_us();
            if let Some(error) =
                shard.env.worker_health.recent_disk_full_error(now_us).filter(|_| is_flushing)
            {
                // Another program has taken the space that writers leave.
                shard.env.archive.release_reserved_space()?;
                return Err(error.note("no segment can move until you free some space"));
            }
            let has_keys = collection.memtable_first_write_us.load(Ordering::Relaxed) > 0;
            if has_keys && !is_flushing {
                shard.rotate_memtable(collection.id)?;
            }
            // Without keys, the watermark stays until the next record.
            return Ok(Some(if has_keys || is_flushing {
                ArchiveProgress::Waiting
            } else {
                ArchiveProgress::Idle
            }));
        }
        if collection.pending_removals.lock().front().is_some_and(|(seq, _)| *seq < oldest.end_seq)
        {
            return Ok(Some(ArchiveProgress::Waiting));
        }
        let first_unremoved_seq = shard
            .sealer
            .lock()
            .first_unremoved_erasure_seqs
            .get(&collection.id)
            .copied()
            .unwrap_or(0);
        let erasures = collection.erasures.load_full();
        if erasures
            .leaves
            .iter()
            .any(|leaf| (first_unremoved_seq..oldest.end_seq).contains(&leaf.seq))
        {
            shard.make_restart_point()?;
        }
        Ok(None)
    }
}

/// Checks that the segments of `views` can move to the configured object store.
fn check_object_store(archive: &Archive, views: &[&CollectionView]) -> Result<()> {
    let Some(object_store) =
        archive.configured_store().filter(|_| archive.settings().moves_segments())
    else {
        return Ok(());
    };
    // Earlier versions have written no marker, so only their objects show that this is the right object store.
    let is_claimed = archive.has_ownership_marker(&object_store)?;
    for view in
        views.iter().filter(|view| !is_claimed && view.descriptor.status != CollectionStatus::Moved)
    {
        let expects_objects = view
            .collection
            .ledger
            .archived_part()?
            .is_some_and(|it| it.address == object_store.address() && !it.is_purged);
        if expects_objects
            && object_store.list_folders(&archive.collection_folder(view.collection.id))?.is_empty()
        {
            let detail = format!(
                "{} lacks the objects of collection {:?}; check that the destination is mounted, and that its endpoint is right. If they \
                     are lost, run `blockdb archive --take-over`",
                object_store.address(),
                view.descriptor.name
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
    }
    archive.check_configured_store()
}

/// Whether one of the rules moves a segment.
pub(crate) fn is_due_for_archive(
    settings: &ArchiveSettings,
    oldest: &OldestLocalSegment,
    now_us: i64,
) -> Result<bool> {
    let age_us = u128::try_from(now_us.saturating_sub(oldest.last_time_us)).unwrap_or(0);
    let is_old = settings.age()?.is_some_and(|age| age_us >= age.as_micros());
    Ok(is_old || settings.local_mb > 0 && oldest.local_bytes > u64::from(settings.local_mb) << 20)
}
