//! The step of an erasure, a purge or an encryption that reaches the archive.
//!
//! ```text
//!   leader:    replaces the objects, deletes the old ones ──▶ logs how far the archive is clean
//!   follower:  waits for this record ──▶ compares the new objects with its log ──▶ names them in its stubs
//! ```
//!
//! Each replica verifies by itself that no object has the documents. The record only triggers the check of a follower.
//! If the follower finds work that the leader did not know of, it does this work itself.

use super::{ArchiveStep, Archiver, LEADER_WITHIN_US, Round, destinations};
use crate::collection::{CollectionId, Status};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::ledger::Change;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::commit::acts::Act;
use crate::shard::environment::Environment;
use crate::shard::environment::level::Level;
use crate::shard::state::View;

/// How long a follower waits for a leader that cannot log its result, because earlier versions run.
const UNLOGGED_US: u64 = 15_000_000;
/// Interval at which a waiting follower polls the objects.
const LOOK_US: u64 = 1_000_000;
/// The field of the record: the documents of the erasure leaves before this position are in no object.
const CLEAN_BEFORE: &str = "clean_before";
/// The value of [`CLEAN_BEFORE`] after a purge.
const PURGED: u64 = i64::MAX as u64;

/// A removal of a follower that waits for the leader.
/// The mutex `Archiver::awaited` guards it.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct Awaited {
    /// The number of the waiting erasures that it covers. Their documents are in no local file.
    pub erasures: usize,
    /// When the follower began to wait, in monotonic microseconds.
    since_us: u64,
    /// When the follower last listed the objects. It waits at least `LOOK_US` before the next
    /// attempt.
    looked_us: u64,
}

fn record_key(id: CollectionId) -> String {
    format!("archive/{id}")
}

impl Archiver {
    /// The removal of a collection that waits for the leader.
    pub(in crate::shard) fn awaited_removal(&self, id: CollectionId) -> Option<Awaited> {
        self.awaited.lock().get(&id).copied()
    }

    /// Makes the next removal of a collection begin with its local files.
    pub(in crate::shard) fn forget_awaited_removal(&self, id: CollectionId) {
        self.awaited.lock().remove(&id);
    }

    /// Removes the documents of the `erasures` erasures from the archive. Returns false if this has to wait for the
    /// leader.
    pub(in crate::shard) fn erase(
        &self,
        shard: &Shard,
        view: &View,
        waiting: &[(u64, Positions)],
        due: &Positions,
    ) -> Result<bool> {
        let finished_end = view.collection.ledger.finished_end()?;
        let last = waiting.iter().rfind(|(_, positions)| positions.meets(0, finished_end));
        let Some((leaf_seq, _)) = last else { return Ok(true) };
        let cancel = &|| {
            shard.env.workers.advance();
            shard.env.check_not_stopping()
        };
        let step = ArchiveStep { archiver: self, shard, view, cancel };
        step.remove(due, leaf_seq + 1, waiting.len())
    }

    /// Removes the documents of the collection `id`, which was just purged, from the archive.
    pub(crate) fn finish_purge(&self, shard: &Shard, id: CollectionId) -> Result<()> {
        let state = shard.snapshot();
        let Some(view) = state.collections.get(&id) else { return Ok(()) };
        let explain = |error: Error| {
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
        let cancel = &shard.env.stopping;
        ArchiveStep { archiver: self, shard, view, cancel }.purge().map(drop).map_err(explain)
    }

    /// Completes the purges whose stubs still name objects with documents.
    pub(in crate::shard) fn finish_purges(&self, shard: &Shard) -> Result<()> {
        let state = shard.snapshot();
        let purged = state.collections.values().filter(|it| it.descriptor.status == Status::Purged);
        for view in purged {
            if view.collection.ledger.archived()?.is_some_and(|part| !part.is_purged) {
                ArchiveStep { archiver: self, shard, view, cancel: &|| Ok(()) }.purge()?;
            }
        }
        Ok(())
    }

    /// Asks for the objects of all groups to be encrypted with the master key of the folder, if the database has an
    /// archive.
    pub(crate) fn request_encryption(&self, shard: &Shard) -> Result<()> {
        match shard.env.archive.has_places() || shard.has_archived() {
            true => shard.env.archive.request_encryption(),
            false => Ok(()),
        }
    }

    /// The number and the length of the archived segments whose objects may lack the master key of the folder. A
    /// collection whose objects no stub names counts as one.
    pub(crate) fn unencrypted_segments(&self, shard: &Shard) -> Result<(u64, u64)> {
        let state = shard.snapshot();
        let mut left = (0, 0);
        for view in state.collections.values().filter(|view| view.collection.id != state.system) {
            if view.awaited_master(&shard.env)?.is_some() {
                let (segments, bytes) =
                    view.collection.ledger.archived()?.map_or((1, 0), |it| (it.segments, it.bytes));
                left = (left.0 + u64::from(segments), left.1 + bytes);
            }
        }
        Ok(left)
    }
}

impl View {
    /// See [`Archive::awaited_master`](crate::archive::Archive::awaited_master).
    fn awaited_master(&self, env: &Environment) -> Result<Option<(String, bool)>> {
        let id = self.collection.id;
        let ledger = &self.collection.ledger;
        if self.descriptor.status.is_emptied() || ledger.position().segment < 2 {
            return Ok(None);
        }
        let Some(awaited) = env.archive.awaited_master(&id.to_string())? else {
            return Ok(None);
        };
        Ok((!destinations(env, id)?.is_empty() || ledger.archived_end()? > 0).then_some(awaited))
    }
}

impl ArchiveStep<'_> {
    /// Removes all documents of a purged collection from the archive. Returns false if this has to wait for the
    /// leader.
    pub(super) fn purge(&self) -> Result<bool> {
        let &ArchiveStep { archiver, view, .. } = self;
        let id = view.collection.id;
        view.collection.ledger.note_purge();
        let is_done = archiver.purged.lock().contains(&id)
            || view.collection.ledger.position().segment < 2
            || self.remove(&Positions::all(), PURGED, 0)?;
        archiver.purged.lock().extend(is_done.then_some(id));
        Ok(is_done)
    }

    /// Removes the documents `to_remove`, which `erasures` leaves before `end_seq` have erased.
    fn remove(&self, due: &Positions, end_seq: u64, erasures: usize) -> Result<bool> {
        let &ArchiveStep { archiver, shard, view, cancel } = self;
        let id = view.collection.id;
        let ledger = &view.collection.ledger;
        let places = &destinations(&shard.env, id)?;
        if places.is_empty() && ledger.archived_end()? == 0 {
            return Ok(true);
        }
        let now_us = shard.env.host.clock.monotonic_us();
        let awaited = archiver.awaited_removal(id);
        let since_us = awaited.map_or(now_us, |it| it.since_us);
        let can_log = shard.is_replica() && shard.env.levels.all_read(Level::OwnedArchives);
        let is_late = now_us >= since_us + if can_log { LEADER_WITHIN_US } else { UNLOGGED_US };
        let may_write = shard.leads() || is_late || self.logged_clean(id)? >= end_seq;
        if !may_write && awaited.is_some_and(|it| can_log || now_us < it.looked_us + LOOK_US) {
            return Ok(false);
        }

        archiver.forget_awaited_removal(id);
        let change = Change { due, renews_keys: false, places, may_write, cancel };
        if !ledger.change_objects(&change)? {
            archiver.awaited.lock().insert(id, Awaited { erasures, since_us, looked_us: now_us });
            return Ok(false);
        }
        if can_log && shard.leads() && self.logged_clean(id)? < end_seq {
            let mut body = Object::new();
            body.insert(CLEAN_BEFORE, Value::Int(end_seq as i64));
            let logged = Act::begin_access(shard)
                .and_then(|act| act.record_system(&record_key(id), &Document::from_value(&body)?));
            match logged {
                // The next leader logs it, or the followers end their wait.
                Err(error)
                    if matches!(
                        error.code(),
                        Code::NotLeader | Code::Timeout | Code::Unavailable
                    ) => {}
                logged => logged?,
            }
        }
        Ok(true)
    }

    /// The position in the newest record of a collection, or 0.
    fn logged_clean(&self, id: CollectionId) -> Result<u64> {
        let state = self.shard.snapshot();
        let leaf = state.collections[&state.system].get(record_key(id).as_bytes(), None)?;
        let body = leaf.and_then(|leaf| leaf.body()).map(Document::from_canonical).transpose()?;
        Ok(match body.map(|body| body.get(CLEAN_BEFORE)).transpose()?.flatten() {
            Some(Value::Int(end_seq)) => end_seq as u64,
            _ => 0,
        })
    }

    /// Gives the objects of a collection the master key of the folder, if `encrypt` has asked for it.
    pub(super) fn encrypt(&self) -> Result<Round> {
        let &ArchiveStep { archiver, shard, view, cancel } = self;
        let Some((master, true)) = view.awaited_master(&shard.env)? else { return Ok(Round::Idle) };
        let archive = &shard.env.archive;
        let id = view.collection.id;
        let may_write = shard.leads() && shard.env.levels.all_read(Level::OwnedArchives);
        let clock = &shard.env.host.clock;
        let begun_us = clock.monotonic_us();
        if may_write {
            archive.check_masters()?;
        } else if archiver.key_looks_us.lock().get(&id).is_some_and(|at_us| begun_us < *at_us) {
            return Ok(Round::Idle);
        }
        let due = &Positions::default();
        let places = &destinations(&shard.env, id)?;
        let change = Change { due, renews_keys: true, places, may_write, cancel };
        if !view.collection.ledger.change_objects(&change)? {
            // A poll reads the header of each object, so the pause grows with their number.
            let now_us = clock.monotonic_us();
            archiver.key_looks_us.lock().insert(id, now_us + LOOK_US + 10 * (now_us - begun_us));
            return Ok(Round::Idle);
        }
        archive.note_master(&id.to_string(), master).map(|()| Round::Moved)
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use std::sync::Arc;

    use super::Awaited;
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
            .awaited
            .lock()
            .insert(id, Awaited { erasures: 1, since_us: 0, looked_us: 0 });
        let options = EraseOptions { reason: "asked".into(), ..Default::default() };
        events.erase(&["a"], &options).unwrap();
        // Otherwise all later removals would skip the local files.
        assert!(shard.archiver.awaited_removal(id).is_none());
    }
}
