//! Pinned checkpoints, which are those in the file of verifier keys. They are trusted like those in the state file.

use std::sync::Arc;

use super::{Remembered, Trust, size};
use crate::error::Result;
use crate::proof::{Hash, Progress, VerifiedCheckpoint};

impl Trust {
    /// Holds the largest pinned checkpoint of each log. The others stay pending until a checkpoint of their log is
    /// received, because only then can a consistency proof be requested.
    pub(super) fn hold_kept(&self) -> Result<()> {
        let mut memory = self.memory.write();
        let mut waiting = Vec::new();
        for kept in self.keys.checkpoints() {
            let origin = &kept.checkpoint.origin;
            let verified = VerifiedCheckpoint::verify(&kept.note, &self.keys);
            let mut verified = Arc::new(verified.map_err(|error| {
                error.within(format!("the checkpoint of {origin} in the verifier keys"))
            })?);
            self.names.note(origin);
            let first = || Remembered { held: Arc::clone(&verified), recent: None };
            let held = &mut memory.entry(origin.clone()).or_insert_with(first).held;
            if size(held) < size(&verified) {
                std::mem::swap(held, &mut verified);
            }
            if held.checkpoint() != verified.checkpoint() {
                waiting.push(verified);
            }
        }
        drop(memory);
        *self.waiting.write() = waiting;
        Ok(())
    }

    /// Compares `note` with the pending checkpoints of its log. Removes those that the held checkpoint is then known
    /// to contain.
    pub(super) fn compare_waiting(
        &self,
        origin: &str,
        note: &str,
        proof: &mut impl FnMut(u64, u64) -> Result<Vec<Hash>>,
    ) -> Result<()> {
        let is_of_log = |it: &&Arc<VerifiedCheckpoint>| it.checkpoint().origin == origin;
        let waiting: Vec<_> = self.waiting.read().iter().filter(is_of_log).cloned().collect();
        for kept in waiting {
            let shown = VerifiedCheckpoint::verify(note, &self.keys)?;
            let progress = self.compare(&kept, &shown, proof)?;
            if let Some(held) = self.held(origin).filter(|_| progress != Progress::Behind) {
                self.compare(&held, &shown, proof)?;
                self.waiting.write().retain(|other| !Arc::ptr_eq(other, &kept));
            }
        }
        Ok(())
    }
}
