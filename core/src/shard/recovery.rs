//! The state that a shard needs only during recovery, while the database is opened.

use std::collections::BTreeMap;

use crate::collection::CollectionId;
use crate::host::bugs::seeded_bug;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::ledger::LedgerPosition;
use crate::shard::entry::signed::TreeHead;
use crate::shard::repair::rebuild::RepairedCollection;
use crate::shard::restart_point::RestartPoint;

/// The progress of recovery, and the parts of the restart point that no collection has taken yet.
pub(crate) struct ShardRecovery {
    /// Whether the log is still being replayed.
    is_running: AtomicBool,
    /// Whether files can show effects of entries of a replicated log that this replica has not applied again.
    is_behind_files: AtomicBool,
    /// Ledger positions from the restart point. Each is removed when its collection is registered.
    ledger_positions: Mutex<BTreeMap<CollectionId, LedgerPosition>>,
    /// Last signed checkpoints from the restart point. Each is removed when its collection is registered.
    signed_heads: Mutex<BTreeMap<CollectionId, TreeHead>>,
    /// The first erasure leaf of each collection whose documents may still be in files.
    first_unremoved_seqs: BTreeMap<CollectionId, u64>,
    /// The collections that were repaired.
    repaired: Mutex<Vec<RepairedCollection>>,
}

impl ShardRecovery {
    /// Begins at a restart point.
    pub fn new(restart_point: &RestartPoint) -> Self {
        ShardRecovery {
            is_running: AtomicBool::new(true),
            is_behind_files: AtomicBool::new(restart_point.member_state.is_some()),
            ledger_positions: Mutex::new(restart_point.ledger_positions.clone()),
            signed_heads: Mutex::new(restart_point.signed_tree_heads.clone()),
            first_unremoved_seqs: restart_point.first_unremoved_erasure_seqs.clone(),
            repaired: Mutex::default(),
        }
    }

    /// Whether the log is still being replayed.
    pub fn is_replaying(&self) -> bool {
        self.is_running.load(Ordering::Acquire)
    }

    /// Ends the opening: the log has been replayed, and all later entries are new.
    pub fn finish(&self) {
        assert!(self.is_replaying(), "an opening ends once");
        self.is_running.store(false, Ordering::Release);
    }

    /// Whether files, such as signed checkpoints, can be newer than the state. A replica that was killed does not know
    /// up to which entry its log is committed, until a leader responds.
    pub fn is_behind_files(&self) -> bool {
        self.is_behind_files.load(Ordering::Acquire) && !seeded_bug!("verify_before_replay")
    }

    /// Records that the state contains all entries that this replica had applied before it was opened.
    pub fn mark_caught_up(&self) {
        self.is_behind_files.store(false, Ordering::Release);
    }

    /// Takes the end of a collection's ledger, and its last signed checkpoint.
    pub fn take_durable_state(&self, id: CollectionId) -> (LedgerPosition, Option<TreeHead>) {
        let position = self.ledger_positions.lock().remove(&id).unwrap_or_default();
        (position, self.signed_heads.lock().remove(&id))
    }

    /// Whether the restart point names a collection that is not registered yet.
    pub fn is_awaiting_registration(&self, id: CollectionId) -> bool {
        self.ledger_positions.lock().contains_key(&id)
    }

    /// Returns the first erasure leaf of a collection whose documents may still be in files, as far as leaves of the
    /// ledger are concerned. The log has all later ones.
    pub fn first_unremoved_erasure_seq(&self, id: CollectionId) -> u64 {
        self.first_unremoved_seqs.get(&id).copied().unwrap_or(0)
    }

    /// Returns a collection that the restart point names but no descriptor describes.
    pub fn unregistered_collection(&self) -> Option<CollectionId> {
        self.ledger_positions.lock().keys().next().copied()
    }

    /// Records a repaired collection.
    pub fn record_repaired(&self, repaired: RepairedCollection) {
        self.repaired.lock().push(repaired);
    }

    /// Takes the list of repaired collections.
    pub fn take_repaired_collections(&self) -> Vec<RepairedCollection> {
        std::mem::take(&mut self.repaired.lock())
    }
}
