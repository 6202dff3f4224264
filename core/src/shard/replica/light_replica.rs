//! Light replicas of group 0. They have only its system collection: the directory, tokens, roles, tenants and signing
//! keys. So a large cluster does not store the other collections of group 0, such as the audit log, on every node.
//!
//! A light replica follows the same Raft log as the others, but each entry is [stripped](strip_entry) before it is
//! stored. The entry keeps its position and its number in the epoch, so the replica skips the same batches as all
//! others. Its log is of no use to a full replica. So a light replica never votes or leads, and sends its data only to
//! other light ones.

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::error::Result;
use crate::shard::entry;
use crate::shard::replica::raft_entry::{ReplicatedCommand, ReplicatedEntry, encode_batch};
use crate::shard::restart_point::RestartPoint;

/// Returns an entry of the replicated log without everything that concerns other collections than `system_id`.
pub fn strip_entry(raft_entry: &Bytes, system_id: CollectionId) -> Result<Bytes> {
    let ReplicatedCommand::Batch(batch) = ReplicatedCommand::decode(raft_entry)? else {
        return Ok(raft_entry.clone());
    };
    let mut retained_entries = Vec::new();
    for ReplicatedEntry { txn, payload, .. } in batch.entries()? {
        // Only a leader needs the results of requests.
        let part = entry::extract_collection_entry(&payload, system_id)?;
        retained_entries.extend(part.map(|payload| ReplicatedEntry {
            idempotency_key: None,
            txn,
            payload,
        }));
    }
    Ok(encode_batch(batch.epoch, batch.batch_number, &retained_entries))
}

impl RestartPoint {
    /// Returns the restart point from which a light replica starts.
    pub fn for_light_replica(self, system_id: CollectionId) -> RestartPoint {
        let RestartPoint {
            applied_index,
            last_time_us,
            clean_shutdown,
            log_synced_position,
            folder_copy_kind,
            member_state,
            other_groups,
            ..
        } = self;
        RestartPoint {
            applied_index,
            last_time_us,
            clean_shutdown,
            log_synced_position,
            ledger_positions: self
                .ledger_positions
                .into_iter()
                .filter(|(id, _)| *id == system_id)
                .collect(),
            signed_tree_heads: self
                .signed_tree_heads
                .into_iter()
                .filter(|(id, _)| *id == system_id)
                .collect(),
            folder_copy_kind,
            member_state,
            other_groups,
            is_light_replica: true,
            ..RestartPoint::default()
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
