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

/// Returns an entry of the replicated log without everything that concerns other collections than `system`.
pub fn strip_entry(raft_entry: &Bytes, system: CollectionId) -> Result<Bytes> {
    let ReplicatedCommand::Batch(batch) = ReplicatedCommand::decode(raft_entry)? else {
        return Ok(raft_entry.clone());
    };
    let mut kept = Vec::new();
    for ReplicatedEntry { txn, payload, .. } in batch.entries()? {
        // Only a leader needs the results of requests.
        let part = entry::filter_collection(&payload, system)?;
        kept.extend(part.map(|payload| ReplicatedEntry { request: None, txn, payload }));
    }
    Ok(encode_batch(batch.epoch, batch.number, &kept))
}

impl RestartPoint {
    /// Returns the restart point from which a light replica starts.
    pub fn for_light_replica(self, system: CollectionId) -> RestartPoint {
        let RestartPoint {
            applied,
            last_time_us,
            clean_shutdown,
            log_synced,
            copy_state,
            member,
            groups,
            ..
        } = self;
        RestartPoint {
            applied,
            last_time_us,
            clean_shutdown,
            log_synced,
            collections: self.collections.into_iter().filter(|(id, _)| *id == system).collect(),
            signed: self.signed.into_iter().filter(|(id, _)| *id == system).collect(),
            copy_state,
            member,
            groups,
            is_light: true,
            ..RestartPoint::default()
        }
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
