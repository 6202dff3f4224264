//! What a replica needs after a restart to continue with the replicated log: term, epoch and members as of the entry
//! that the restart point names. This entry is older than the newest applied one.
//!
//! Format in the restart point: `group 16, node u64, term u64, epoch u64, next batch u32, seen u64`, then `term u64,
//! index u64` of the entry that set the members, then `length u32` and the encoded members, which only the module
//! `raft` decodes.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::disk::fields::fields;
use crate::host::bugs::bug;
use crate::shard::epoch::Epoch;

/// Position of an entry in the replicated log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// Index of the entry. The replicated log continues the numbering of the log that the database had before.
    pub index: u64,
}

/// The members of a group, and the entry that set them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Position of the entry.
    pub position: LogPosition,
    /// The encoded membership.
    pub bytes: Bytes,
}

/// Identifies a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Id of the group. Each new group gets a new random id. The nodes of a group recognise each other by it, so it is
    /// never shown: see [`Identity::shown`].
    pub group: [u8; 16],
    /// Number of the node within the group.
    pub node: u64,
}

impl Identity {
    /// Returns the id that operators see for the group. Its parts are those of `raft::membership::recovering::next_group`. The
    /// number of the recovery is not secret, and the other two parts are replaced by hashes. So
    /// `raft::membership::recovering::continues` also compares shown ids.
    pub fn shown(&self) -> [u8; 16] {
        let hash = |part: &[u8]| -> [u8; 32] {
            Sha256::new().chain_update("blockdb cluster\n").chain_update(part).finalize().into()
        };
        let origin = hash(&self.group[..4]);
        let whole = hash(&self.group[..]);
        let mut shown = self.group;
        shown[..4].copy_from_slice(&origin[..4]);
        shown[6..].copy_from_slice(&whole[..10]);
        shown
    }
}

/// The state of a replica as of the entry that its restart point names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Identifies the replica.
    pub identity: Identity,
    /// Term of the entry.
    pub term: u64,
    /// Write epoch after the entry.
    pub epoch: Epoch,
    /// Members of the group as of the entry.
    pub members: Members,
    /// The ledgers and the stored request results may contain effects of entries up to this index. The replica must
    /// apply all entries up to it before it serves reads. Otherwise a reader could see half of a transaction.
    pub seen: u64,
}

fields!(
    LogPosition { term, index }
    Members { position, bytes }
    Identity { group, node }
    Member { identity, term, epoch, seen, members }
);

/// Consecutive entries with the same term and members. Each entry after the first is the next batch of the same epoch.
#[derive(Debug)]
struct Run {
    first: u64,
    term: u64,
    /// Epoch after the first entry.
    epoch: Epoch,
    members: Arc<Members>,
}

impl Run {
    fn epoch_at(&self, index: u64) -> Epoch {
        Epoch { id: self.epoch.id, next: self.epoch.next.wrapping_add((index - self.first) as u32) }
    }
}

impl Run {
    fn member(&self, identity: Identity, index: u64, seen: u64) -> Member {
        let term = self.term;
        let epoch = self.epoch_at(index);
        let seen = if bug!("read_before_seen") { index } else { seen };
        Member { identity, term, epoch, members: Members::clone(&self.members), seen }
    }
}

/// Term, epoch and members of each entry since the last restart point.
#[derive(Debug)]
pub(in crate::shard) struct Trail {
    pub identity: Identity,
    /// Oldest first; never empty.
    runs: VecDeque<Run>,
}

impl Trail {
    /// Begins at a restart point, which names the entry at `applied`.
    pub fn new(member: &Member, applied: u64) -> Self {
        let members = Arc::new(member.members.clone());
        let run = Run { first: applied, term: member.term, epoch: member.epoch, members };
        Trail { identity: member.identity, runs: VecDeque::from([run]) }
    }

    fn newest(&self) -> &Run {
        self.runs.back().expect("a trail has a beginning")
    }

    /// Records an entry, the epoch after it, and the new members if the entry changes them.
    pub fn note(&mut self, position: LogPosition, epoch: Epoch, members: Option<Bytes>) {
        let newest = self.newest();
        if members.is_none()
            && newest.term == position.term
            && newest.epoch_at(position.index) == epoch
        {
            return;
        }
        let members = match members {
            Some(bytes) => Arc::new(Members { position, bytes }),
            None => newest.members.clone(),
        };
        self.runs.push_back(Run { first: position.index, term: position.term, epoch, members });
    }

    /// Returns the replica's state as of the newest entry, which is at `applied`.
    pub fn at_end(&self, applied: u64) -> Member {
        self.newest().member(self.identity, applied, applied)
    }

    /// Returns the replica's state as of the entry at `index`, and forgets earlier entries. `index` must never
    /// decrease. The ledgers may contain effects of entries up to `min_readable_index`.
    pub fn advance(&mut self, index: u64, seen: u64) -> Member {
        while self.runs.get(1).is_some_and(|run| run.first <= index) {
            self.runs.pop_front();
        }
        self.runs[0].member(self.identity, index, seen)
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;
    use crate::disk::fields::Field;

    fn member() -> Member {
        Member {
            identity: Identity { group: [7; 16], node: 3 },
            term: 2,
            epoch: Epoch { id: 40, next: 5 },
            members: Members {
                position: LogPosition { term: 1, index: 9 },
                bytes: Bytes::from_static(b"abc"),
            },
            seen: 47,
        }
    }

    #[test]
    fn a_member_is_read_as_it_was_written() {
        let mut bytes = Vec::new();
        member().put(&mut bytes);
        let length = bytes.len();
        bytes.extend_from_slice(b"more");
        let mut rest = &bytes[..];
        assert_eq!(Member::take(&mut rest), Some(member()));
        assert_eq!(rest, b"more");
        for cut in 0..length {
            assert_eq!(Member::take(&mut &bytes[..cut]), None, "{cut}");
        }
    }

    #[test]
    fn a_trail_knows_each_entry_since_the_restart_point() {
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
        for upto in 0..entries.len() {
            let mut trail = Trail::new(&member(), 44);
            for (index, term, (id, next), names) in entries {
                let bytes = names.then(|| Bytes::from(index.to_string()));
                trail.note(LogPosition { term, index }, Epoch { id, next }, bytes);
            }
            assert!(trail.runs.len() < entries.len(), "entries of one kind are one run");
            let (index, term, (id, next), _) = entries[upto];
            let found = trail.advance(index, 60);
            assert_eq!((found.term, found.epoch, found.seen), (term, Epoch { id, next }, 60));
            let named = if index < 48 { member().members.bytes } else { "48".into() };
            assert_eq!(found.members.bytes, named);
        }
    }
}
