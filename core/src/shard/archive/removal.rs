//! The step of an erasure or a purge that reaches the archive.
//!
//! Replicas share objects, and each needs the erased documents to find their entries in its indexes. So a replica deletes an older
//! object only after a grace, in which the others clean their tables and take the new one. A replica that is later searches its
//! tables instead.

use super::destination;
use crate::collection::{CollectionId, Status};
use crate::error::{Code, Error, Result};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::state::View;

/// How long a replica keeps the older objects.
const GRACE_US: u64 = 15_000_000;

/// A removal that is complete except for older objects.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct Grace {
    /// When they are deleted, in monotonic microseconds.
    pub until_us: u64,
    /// The number of the waiting erasures that it covers.
    pub erasures: usize,
}

impl Shard {
    /// The grace of a collection, if its removal has one.
    pub(in crate::shard) fn grace_of(&self, id: CollectionId) -> Option<Grace> {
        self.archiving.graces.lock().get(&id).copied()
    }

    /// By how many milliseconds a grace can delay the end of a removal.
    pub fn removal_grace_ms(&self) -> u64 {
        let has_archive = self.env.archive.own_place().is_some() || self.has_archived();
        if self.is_replica() && has_archive { GRACE_US / 1000 } else { 0 }
    }

    /// Removes the documents `due` from the archive. They are those of the first `erasures` waiting erasures. `local` is the result
    /// for the local segments: their damage is returned, but does not keep the documents of others. Returns when to call this again if
    /// it has begun a grace.
    pub(in crate::shard) fn erase_archived(
        &self,
        view: &View,
        due: &Positions,
        erasures: usize,
        local: Result<()>,
    ) -> Result<Option<u64>> {
        if local.as_ref().is_err_and(|error| error.code() != Code::Corrupt) {
            return local.map(|()| None);
        }
        let (id, to) = (view.core.id, destination(&self.env, view.core.id));
        let deletes = !self.is_replica() || local.is_err() || self.grace_of(id).is_some();
        let finished = || {
            self.env.workers.advance();
            self.env.check_not_stopping()
        };
        let has_older = view.core.ledger.erase_archived(due, to.as_ref(), deletes, &finished);
        let until_us = self.env.host.clock.monotonic_us() + GRACE_US;
        let mut graces = self.archiving.graces.lock();
        match local.and(has_older)? {
            true => graces.insert(id, Grace { until_us, erasures }),
            false => graces.remove(&id),
        };
        Ok(graces.get(&id).map(|grace| grace.until_us))
    }

    /// Removes all documents of a purged collection from the archive.
    pub(super) fn purge_archived(
        &self,
        view: &View,
        proceed: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        let id = view.core.id;
        if !self.archiving.purged.lock().contains(&id) {
            let to = destination(&self.env, view.core.id);
            view.core.ledger.erase_archived(&Positions::all(), to.as_ref(), true, proceed)?;
            self.archiving.purged.lock().insert(id);
        }
        Ok(())
    }

    /// Does this for the collection `id`, which was just purged.
    pub(crate) fn finish_archived_purge(&self, id: CollectionId) -> Result<()> {
        let state = self.snapshot();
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
        self.purge_archived(view, &|| self.env.check_not_stopping()).map_err(explain)
    }

    /// Completes the purges whose stubs still name objects with documents.
    pub(in crate::shard) fn finish_archived_purges(&self) -> Result<()> {
        let state = self.snapshot();
        let purged = state.collections.values().filter(|it| it.descriptor.status == Status::Purged);
        for view in purged {
            if view.core.ledger.archived()?.is_some_and(|part| !part.is_purged) {
                self.purge_archived(view, &|| Ok(()))?;
            }
        }
        Ok(())
    }
}
