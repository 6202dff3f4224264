//! What a replica needs after a restart to continue with the replicated log: term, epoch and members as of
//! the entry that the restart point names. This entry is older than the newest applied one. A write epoch is
//! a span of the log in which one node evaluates all writes, in numbered batches (`shard/epoch.rs`).
//!
//! Format in the restart point: `group 16, node u64, term u64, epoch u64, next batch u32, min_readable_index
//! u64`, then `term u64, index u64` of the entry that set the members, then `length u32` and the encoded
//! members, which only the module `raft` decodes.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::disk::fields::impl_binary_field;
use crate::host::bugs::seeded_bug;
use crate::shard::epoch::WriteEpoch;

/// Position of an entry in the replicated log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftPosition {
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// Index of the entry. The replicated log continues the numbering of the log that the database had before.
    pub index: u64,
}

/// The members of a group, and the entry that set them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncodedMembership {
    /// Position of the entry.
    pub position: RaftPosition,
    /// The encoded membership.
    pub bytes: Bytes,
}

/// Identifies a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaIdentity {
    /// Id of the cluster. Each new cluster gets a new random id. Its nodes recognise each other by it, so it is
    /// never shown: see [`ReplicaIdentity::display_id`].
    pub cluster_id: [u8; 16],
    /// Number of the node within the group.
    pub node_id: u64,
}

impl ReplicaIdentity {
    /// Returns the id that operators see for the group. Its parts are those of `raft::membership::quorum_loss::next_cluster_id`. The
    /// number of the recovery is not secret, and the other two parts are replaced by hashes. So
    /// `raft::membership::quorum_loss::is_successor_cluster` also compares shown ids.
    pub fn display_id(&self) -> [u8; 16] {
        let hash = |part: &[u8]| -> [u8; 32] {
            Sha256::new().chain_update("blockdb cluster\n").chain_update(part).finalize().into()
        };
        let lineage_hash = hash(&self.cluster_id[..4]);
        let full_hash = hash(&self.cluster_id[..]);
        let mut display_id = self.cluster_id;
        display_id[..4].copy_from_slice(&lineage_hash[..4]);
        display_id[6..].copy_from_slice(&full_hash[..10]);
        display_id
    }
}

/// The state of a replica as of the entry that its restart point names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// Identifies the replica.
    pub identity: ReplicaIdentity,
    /// Term of the entry.
    pub term: u64,
    /// Write epoch after the entry.
    pub epoch: WriteEpoch,
    /// Members of the group as of the entry.
    pub membership: EncodedMembership,
    /// The ledgers and the stored request results may contain effects of entries up to this index. The replica must
    /// apply all entries up to it before it serves reads. Otherwise a reader could see half of a transaction.
    pub min_readable_index: u64,
}

impl_binary_field!(
    RaftPosition { term, index }
    EncodedMembership { position, bytes }
    ReplicaIdentity { cluster_id, node_id }
    MemberState { identity, term, epoch, min_readable_index, membership }
);

/// Consecutive entries with the same term and members. Each entry after the first is the next batch of the same epoch.
#[derive(Debug)]
struct EntryRun {
    first_index: u64,
    term: u64,
    /// Epoch after the first entry.
    epoch: WriteEpoch,
    members: Arc<EncodedMembership>,
}

impl EntryRun {
    fn epoch_at(&self, index: u64) -> WriteEpoch {
        WriteEpoch {
            id: self.epoch.id,
            next_batch: self.epoch.next_batch.wrapping_add((index - self.first_index) as u32),
        }
    }
}

impl EntryRun {
    fn member_state_at(
        &self,
        identity: ReplicaIdentity,
        index: u64,
        min_readable_index: u64,
    ) -> MemberState {
        let term = self.term;
        let epoch = self.epoch_at(index);
        let min_readable_index =
            if seeded_bug!("read_before_seen") { index } else { min_readable_index };
        MemberState {
            identity,
            term,
            epoch,
            membership: EncodedMembership::clone(&self.members),
            min_readable_index,
        }
    }
}

/// Term, epoch and members of each entry since the last restart point.
#[derive(Debug)]
pub(in crate::shard) struct MemberHistory {
    pub identity: ReplicaIdentity,
    /// Oldest first; never empty.
    runs: VecDeque<EntryRun>,
}

impl MemberHistory {
    /// Begins at a restart point, which names the entry at `applied_index`.
    pub fn new(member: &MemberState, applied_index: u64) -> Self {
        let members = Arc::new(member.membership.clone());
        let run = EntryRun {
            first_index: applied_index,
            term: member.term,
            epoch: member.epoch,
            members,
        };
        MemberHistory { identity: member.identity, runs: VecDeque::from([run]) }
    }

    fn newest_run(&self) -> &EntryRun {
        self.runs.back().expect("a trail has a beginning")
    }

    /// Records an entry, the epoch after it, and the new members if the entry changes them.
    pub fn record(&mut self, position: RaftPosition, epoch: WriteEpoch, members: Option<Bytes>) {
        let newest = self.newest_run();
        if members.is_none()
            && newest.term == position.term
            && newest.epoch_at(position.index) == epoch
        {
            return;
        }
        let members = match members {
            Some(bytes) => Arc::new(EncodedMembership { position, bytes }),
            None => newest.members.clone(),
        };
        self.runs.push_back(EntryRun {
            first_index: position.index,
            term: position.term,
            epoch,
            members,
        });
    }

    /// Returns the replica's state as of the newest entry, which is at `applied_index`.
    pub fn latest(&self, applied_index: u64) -> MemberState {
        self.newest_run().member_state_at(self.identity, applied_index, applied_index)
    }

    /// Returns the replica's state as of the entry at `index`, and forgets earlier entries. `index` must never
    /// decrease. The ledgers may contain effects of entries up to `min_readable_index`.
    pub fn advance_to(&mut self, index: u64, min_readable_index: u64) -> MemberState {
        while self.runs.get(1).is_some_and(|run| run.first_index <= index) {
            self.runs.pop_front();
        }
        self.runs[0].member_state_at(self.identity, index, min_readable_index)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::disk::fields::BinaryField;

    fn sample_member_state() -> MemberState {
        MemberState {
            identity: ReplicaIdentity { cluster_id: [7; 16], node_id: 3 },
            term: 2,
            epoch: WriteEpoch { id: 40, next_batch: 5 },
            membership: EncodedMembership {
                position: RaftPosition { term: 1, index: 9 },
                bytes: Bytes::from_static(b"abc"),
            },
            min_readable_index: 47,
        }
    }

    #[test]
    fn a_member_is_read_as_it_was_written() {
        let mut bytes = Vec::new();
        sample_member_state().encode_to(&mut bytes);
        let length = bytes.len();
        bytes.extend_from_slice(b"more");
        let mut rest = &bytes[..];
        assert_eq!(MemberState::decode_from(&mut rest), Some(sample_member_state()));
        assert_eq!(rest, b"more");
        for truncated_len in 0..length {
            assert_eq!(
                MemberState::decode_from(&mut &bytes[..truncated_len]),
                None,
                "{truncated_len}"
            );
        }
    }

    #[test]
    fn the_history_has_each_entry_since_the_restart_point() {
        // Index, term, epoch after the entry, and whether the entry changes the members.
        let entries = [
            (45, 2, (40, 6), false),
            (46, 2, (40, 7), false),
            (47, 2, (40, 7), false), // blank
            (48, 2, (40, 8), true),
            (49, 3, (40, 9), false),
            (50, 3, (50, 0), false), // opens an epoch
            (51, 3, (50, 1), false),
        ];
        for entry_index in 0..entries.len() {
            let mut history = MemberHistory::new(&sample_member_state(), 44);
            for (index, term, (id, next_batch), changes_members) in entries {
                let bytes = changes_members.then(|| Bytes::from(index.to_string()));
                history.record(RaftPosition { term, index }, WriteEpoch { id, next_batch }, bytes);
            }
            assert!(history.runs.len() < entries.len(), "entries of one kind are one run");
            let (index, term, (id, next_batch), _) = entries[entry_index];
            let state = history.advance_to(index, 60);
            assert_eq!(
                (state.term, state.epoch, state.min_readable_index),
                (term, WriteEpoch { id, next_batch }, 60)
            );
            let expected_members =
                if index < 48 { sample_member_state().membership.bytes } else { "48".into() };
            assert_eq!(state.membership.bytes, expected_members);
        }
    }
}
