//! The step of an erasure, a purge or an encryption that reaches the archive.
//!
//! ```text
//!   leader:    replaces the objects, deletes the old ones ──▶ logs how far the archive is clean
//!   follower:  waits for this record ──▶ compares the new objects with its log ──▶ names them in its stubs
//! ```
//!
//! Each replica verifies by itself that no object has the documents. The record only triggers the check of a
//! follower. If the follower finds work that the leader did not know of, it does this work itself. A stub is
//! the local file that replaces an archived segment and lists its objects.

use super::{ArchiveProgress, ArchiveStep, Archiver, LEADER_TIMEOUT_US, all_archive_destinations};
use crate::collection::{CollectionId, CollectionStatus};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::ledger::ObjectRewrite;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::ShardEnv;
use crate::shard::state::CollectionView;

/// Interval at which a waiting follower polls the objects.
const POLL_INTERVAL_US: u64 = 1_000_000;
/// The field of the record: the documents of the erasure leaves before this position are in no object.
const CLEAN_BEFORE_FIELD: &str = "clean_before";
/// The value of [`CLEAN_BEFORE_FIELD`] after a purge.
const PURGED_SEQ: u64 = i64::MAX as u64;

/// A removal of a follower that waits for the leader.
/// The mutex `Archiver::pending_removals` guards it.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct PendingArchiveRemoval {
    /// The number of the waiting erasures that it covers. Their documents are in no local file.
    pub erasure_count: usize,
    /// When the follower began to wait, in monotonic microseconds.
    since_us: u64,
}

fn clean_position_record_key(id: CollectionId) -> String {
    format!("archive/{id}")
}

impl Archiver {
    /// The removal of a collection that waits for the leader.
    pub(in crate::shard) fn pending_removal(
        &self,
        id: CollectionId,
    ) -> Option<PendingArchiveRemoval> {
        self.pending_removals.lock().get(&id).copied()
    }

    /// Makes the next removal of a collection begin with its local files.
    pub(in crate::shard) fn clear_pending_removal(&self, id: CollectionId) {
        self.pending_removals.lock().remove(&id);
    }

    /// Removes the documents `to_remove` of `erasures` from the archive. Returns false if this has to wait for
    /// the leader.
    pub(in crate::shard) fn erase(
        &self,
        shard: &Shard,
        view: &CollectionView,
        erasures: &[(u64, Positions)],
        to_remove: &Positions,
    ) -> Result<bool> {
        let finished_segments_end_seq = view.collection.ledger.finished_segments_end_seq()?;
        let last_archived_erasure = erasures
            .iter()
            .rfind(|(_, positions)| positions.overlaps(0, finished_segments_end_seq));
        let Some((leaf_seq, _)) = last_archived_erasure else { return Ok(true) };
        let cancel = &|| {
            shard.env.worker_health.record_progress();
            shard.env.check_not_stopping()
        };
        let step = ArchiveStep { archiver: self, shard, view, cancel };
        step.remove_documents(to_remove, leaf_seq + 1, erasures.len())
    }

    /// Removes the documents of the collection `id`, which was just purged, from the archive.
    pub(crate) fn finish_purge(&self, shard: &Shard, id: CollectionId) -> Result<()> {
        let state = shard.snapshot();
        let Some(view) = state.collections.get(&id) else { return Ok(()) };
        let add_context = |error: Error| {
            let text = match error.code() {
                Code::Corrupt => {
                    "the collection is purged, except for this object; the database keeps trying"
                }
                _ => {
                    "the collection is purged, but the archive still has documents of it; the database keeps trying"
                }
            };
            error.note(text)
        };
        let cancel = &shard.env.stop_flag;
        ArchiveStep { archiver: self, shard, view, cancel }.purge().map(drop).map_err(add_context)
    }

    /// Completes the purges whose stubs still name objects with documents.
    pub(in crate::shard) fn finish_purges(&self, shard: &Shard) -> Result<()> {
        let state = shard.snapshot();
        let purged = state
            .collections
            .values()
            .filter(|it| it.descriptor.status == CollectionStatus::Purged);
        for view in purged {
            if view.collection.ledger.archived_part()?.is_some_and(|part| !part.is_purged) {
                ArchiveStep { archiver: self, shard, view, cancel: &|| Ok(()) }.purge()?;
            }
        }
        Ok(())
    }

    /// Asks for the objects of all groups to be encrypted with the master key of the folder, if the database has an
    /// archive.
    pub(crate) fn request_encryption(&self, shard: &Shard) -> Result<()> {
        if shard.env.archive.has_ever_had_object_store() || shard.has_archived_segments() {
            shard.env.archive.request_encryption()
        } else {
            Ok(())
        }
    }

    /// The number and the length of the archived segments whose objects may lack the master key of the folder. A
    /// collection whose objects no stub names counts as one.
    pub(crate) fn unencrypted_segment_count_and_bytes(&self, shard: &Shard) -> Result<(u64, u64)> {
        let state = shard.snapshot();
        let mut totals = (0, 0);
        for view in super::archivable_views(&state) {
            if view.pending_master_key_id(&shard.env)?.is_some() {
                let (segments, bytes) = view
                    .collection
                    .ledger
                    .archived_part()?
                    .map_or((1, 0), |it| (it.segments, it.bytes));
                totals = (totals.0 + u64::from(segments), totals.1 + bytes);
            }
        }
        Ok(totals)
    }
}

impl CollectionView {
    /// The id of the folder's master key if objects may lack it, and whether their encryption was requested.
    fn pending_master_key_id(&self, env: &ShardEnv) -> Result<Option<(String, bool)>> {
        let id = self.collection.id;
        let ledger = &self.collection.ledger;
        if self.descriptor.status.is_data_deleted() || ledger.position().segment_number < 2 {
            return Ok(None);
        }
        let Some(pending) = env.archive.pending_master_key(&id.to_string())? else {
            return Ok(None);
        };
        Ok((!all_archive_destinations(env, id)?.is_empty() || ledger.archived_end_seq()? > 0)
            .then_some(pending))
    }
}

impl ArchiveStep<'_> {
    /// Removes all documents of a purged collection from the archive. Returns false if this has to wait for the
    /// leader.
    pub(super) fn purge(&self) -> Result<bool> {
        let &ArchiveStep { archiver, view, .. } = self;
        let id = view.collection.id;
        view.collection.ledger.mark_purged();
        let is_done = archiver.purged_collections.lock().contains(&id)
            || view.collection.ledger.position().segment_number < 2
            || self.remove_documents(&Positions::all(), PURGED_SEQ, 0)?;
        archiver.purged_collections.lock().extend(is_done.then_some(id));
        Ok(is_done)
    }

    /// Removes the documents `to_remove`, which `erasure_count` leaves before `end_seq` have erased.
    fn remove_documents(
        &self,
        to_remove: &Positions,
        end_seq: u64,
        erasure_count: usize,
    ) -> Result<bool> {
        let &ArchiveStep { archiver, shard, view, cancel } = self;
        let id = view.collection.id;
        let ledger = &view.collection.ledger;
        let all_destinations = &all_archive_destinations(&shard.env, id)?;
        if all_destinations.is_empty() && ledger.archived_end_seq()? == 0 {
            return Ok(true);
        }
        let now_us = shard.env.host.clock.monotonic_us();
        let pending = archiver.pending_removal(id);
        let since_us = pending.map_or(now_us, |it| it.since_us);
        let leader_timed_out = now_us >= since_us + LEADER_TIMEOUT_US;
        let may_write =
            shard.is_leader() || leader_timed_out || self.logged_clean_seq(id)? >= end_seq;
        if !may_write && pending.is_some() {
            return Ok(false);
        }

        archiver.clear_pending_removal(id);
        let rewrite = ObjectRewrite {
            to_erase: to_remove,
            should_renew_keys: false,
            destinations: all_destinations,
            may_write,
            cancel,
        };
        if !ledger.rewrite_objects(&rewrite)? {
            archiver
                .pending_removals
                .lock()
                .insert(id, PendingArchiveRemoval { erasure_count, since_us });
            return Ok(false);
        }
        if shard.is_replica() && shard.is_leader() && self.logged_clean_seq(id)? < end_seq {
            let mut body = Object::new();
            body.insert(CLEAN_BEFORE_FIELD, Value::Int(end_seq as i64));
            // This kind of operation does not wait for long operations on collections, such as a purge.
            let commit_result = AdminOp::begin_access_change(shard).and_then(|admin_op| {
                admin_op.commit_system_record(
                    &clean_position_record_key(id),
                    &Document::from_value(&body)?,
                )
            });
            match commit_result {
                // The next leader logs it, or the followers end their wait.
                Err(error)
                    if matches!(
                        error.code(),
                        Code::NotLeader | Code::Timeout | Code::Unavailable
                    ) => {}
                commit_result => commit_result?,
            }
        }
        Ok(true)
    }

    /// The position in the newest record of a collection, or 0.
    fn logged_clean_seq(&self, id: CollectionId) -> Result<u64> {
        let state = self.shard.snapshot();
        let leaf = state.collections[&state.system_collection_id]
            .get(clean_position_record_key(id).as_bytes(), None)?;
        let body = leaf.and_then(|leaf| leaf.body()).map(Document::from_canonical).transpose()?;
        Ok(match body.map(|body| body.get(CLEAN_BEFORE_FIELD)).transpose()?.flatten() {
            Some(Value::Int(end_seq)) => end_seq as u64,
            _ => 0,
        })
    }

    /// Gives the objects of a collection the master key of the folder, if `encrypt` has asked for it.
    pub(super) fn encrypt_objects(&self) -> Result<ArchiveProgress> {
        let &ArchiveStep { archiver, shard, view, cancel } = self;
        let Some((master_key_id, true)) = view.pending_master_key_id(&shard.env)? else {
            return Ok(ArchiveProgress::Idle);
        };
        let archive = &shard.env.archive;
        let id = view.collection.id;
        let may_write = shard.is_leader();
        let clock = &shard.env.host.clock;
        let started_us = clock.monotonic_us();
        if may_write {
            archive.check_master_keys()?;
        } else if archiver
            .next_encryption_poll_us
            .lock()
            .get(&id)
            .is_some_and(|at_us| started_us < *at_us)
        {
            return Ok(ArchiveProgress::Idle);
        }
        let to_remove = &Positions::default();
        let all_destinations = &all_archive_destinations(&shard.env, id)?;
        let rewrite = ObjectRewrite {
            to_erase: to_remove,
            should_renew_keys: true,
            destinations: all_destinations,
            may_write,
            cancel,
        };
        if !view.collection.ledger.rewrite_objects(&rewrite)? {
            // A poll reads the header of each object, so the pause grows with their number.
            let now_us = clock.monotonic_us();
            archiver
                .next_encryption_poll_us
                .lock()
                .insert(id, now_us + POLL_INTERVAL_US + 10 * (now_us - started_us));
            return Ok(ArchiveProgress::Idle);
        }
        archive
            .record_master_key_id(&id.to_string(), master_key_id)
            .map(|()| ArchiveProgress::SegmentMoved)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::sync::Arc;

    use super::PendingArchiveRemoval;
    use crate::disk::simulated::SimDisk;
    use crate::host::Host;
    use crate::host::simulated::SimClock;
    use crate::{EraseOptions, Options, doc};

    #[test]
    fn a_wait_for_the_leader_ends_with_its_removal_if_no_object_is_left() {
        let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(0), 1);
        let db = Options::new().host(host).open("/db").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert(("a", doc! {})).unwrap();
        events.seal().unwrap();
        let shard = &db.database().shard;
        let id = shard.snapshot().by_name("events").unwrap().collection.id;
        shard
            .archiver
            .pending_removals
            .lock()
            .insert(id, PendingArchiveRemoval { erasure_count: 1, since_us: 0 });
        let options = EraseOptions { reason: "asked".into(), ..Default::default() };
        events.erase(&["a"], &options).unwrap();
        // Otherwise all later removals would skip the local files.
        assert!(shard.archiver.pending_removal(id).is_none());
    }
}
