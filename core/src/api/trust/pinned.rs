//! Pinned checkpoints, which are those in the file of verifier keys. They are trusted like those in the state file.

use std::sync::Arc;

use super::{Trust, TrustedLog, tree_size};
use crate::error::Result;
use crate::proof::{CheckpointRelation, Hash, VerifiedCheckpoint};

impl Trust {
    /// Holds the largest pinned checkpoint of each log. The others stay pending until a checkpoint of their log is
    /// received, because only then can a consistency proof be requested.
    pub(super) fn load_pinned(&self) -> Result<()> {
        let mut logs = self.logs.write();
        let mut pending = Vec::new();
        for pinned in self.keys.checkpoints() {
            let origin = &pinned.checkpoint.origin;
            let verified = VerifiedCheckpoint::verify(&pinned.note, &self.keys);
            let mut verified = Arc::new(verified.map_err(|error| {
                error.with_context(format!("the checkpoint of {origin} in the verifier keys"))
            })?);
            self.seen_logs.record(origin);
            let new_log =
                || TrustedLog { largest_verified: Arc::clone(&verified), last_verified: None };
            let held = &mut logs.entry(origin.clone()).or_insert_with(new_log).largest_verified;
            if tree_size(held) < tree_size(&verified) {
                std::mem::swap(held, &mut verified);
            }
            if held.checkpoint() != verified.checkpoint() {
                pending.push(verified);
            }
        }
        drop(logs);
        *self.pending_pinned.write() = pending;
        Ok(())
    }

    /// Compares `note` with the pending checkpoints of its log. Removes those that the held checkpoint is then known
    /// to contain.
    pub(super) fn compare_with_pending_pinned(
        &self,
        origin: &str,
        note: &str,
        fetch_proof: &mut impl FnMut(u64, u64) -> Result<Vec<Hash>>,
    ) -> Result<()> {
        let has_origin = |it: &&Arc<VerifiedCheckpoint>| it.checkpoint().origin == origin;
        let pending: Vec<_> =
            self.pending_pinned.read().iter().filter(has_origin).cloned().collect();
        for pinned in pending {
            let received = VerifiedCheckpoint::verify(note, &self.keys)?;
            let relation = self.compare(&pinned, &received, fetch_proof)?;
            if let Some(held_checkpoint) = self
                .remembered_checkpoint(origin)
                .filter(|_| relation != CheckpointRelation::Behind)
            {
                self.compare(&held_checkpoint, &received, fetch_proof)?;
                self.pending_pinned.write().retain(|other| !Arc::ptr_eq(other, &pinned));
            }
        }
        Ok(())
    }
}
