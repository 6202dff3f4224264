//! The state of one group, as stored in the log: votes and purges, the positions of its entries, and the newest
//! entries. [`RaftLogState::replay`] rebuilds the state from the frames in the log. While the log is written, the same
//! operations update it. The rules for valid operations are checked here. This module does no I/O.

use std::cmp::Ordering;

use super::encoding::{HardState, Malformed, decode_entry};
use super::index::EntryIndex;
use super::tail::Tail;
use crate::error::{Code, Error, Result};
use crate::raft::types::{Entry, LogId, Payload, Vote};
use crate::wal::{Frame, FrameKind, FramePlace};

/// State of one group.
/// The mutex `RaftLogGroup::state` guards it, and is locked after the writer.
#[derive(Debug)]
pub(in crate::raft) struct GroupState {
    /// The vote, and the last committed and purged entries. They may not be synced yet.
    pub hard: HardState,
    /// The id and the position on disk of each entry.
    pub index: EntryIndex,
    /// A cache of the newest entries.
    pub tail: Tail,
    /// Entries up to this one are to be deleted. They still exist while another node receives them.
    pub unneeded: u64,
    /// The last entry that changes the members, if it was added since the log was opened. Otherwise 0.
    pub last_members: u64,
}

impl GroupState {
    /// The state of an empty log. The newest entries stay in memory, up to `cache_bytes`.
    pub fn new(cache_bytes: usize) -> Self {
        let hard = HardState::default();
        let index = EntryIndex::default();
        GroupState { hard, index, tail: Tail::new(cache_bytes), unneeded: 0, last_members: 0 }
    }

    /// Returns the newest entry, or the last purged one if there are no entries.
    pub fn last(&self) -> Option<LogId> {
        self.index.last().or(self.hard.purged)
    }

    /// Returns the last entry that was deleted from the beginning of the log, or is to be deleted.
    pub fn last_unneeded(&self) -> Option<LogId> {
        let exists = (self.index.first_index()..self.index.end_index()).contains(&self.unneeded);
        if exists { Some(self.index.id(self.unneeded)) } else { self.hard.purged }
    }

    /// Whether the log contains the committed entry `id`, or contained it before it was purged.
    pub fn has(&self, id: LogId) -> bool {
        // Committed entries are the same in all logs, so their indexes are enough.
        let reaches = |last: Option<LogId>| last.is_some_and(|last| last.index >= id.index);
        reaches(self.hard.purged) || reaches(self.hard.committed) || self.index.contains(id)
    }

    /// Fails if the entries do not follow the last one, or each other.
    pub fn check_append(&self, entries: &[Entry]) -> Result<()> {
        let mut last = self.last();
        for entry in entries {
            let id = entry.log_id;
            let follows = last.is_none_or(|last| {
                last.index.checked_add(1) == Some(id.index) && id.leader_id >= last.leader_id
            });
            if !follows || id.index == u64::MAX {
                return Err(broken(format!("entry {id} does not follow {last:?}")));
            }
            last = Some(id);
        }
        Ok(())
    }

    /// Returns the first index to remove in a truncation after `last`, or `None` if there is nothing to remove. Fails
    /// if this would remove a committed entry.
    pub fn truncation(&self, last: Option<LogId>) -> Result<Option<u64>> {
        let first_void = last.map_or(0, |last| last.index.saturating_add(1));
        if self.hard.committed.is_some_and(|committed| committed.index >= first_void) {
            return Err(broken(format!("entry {first_void} is committed and cannot be truncated")));
        }
        let past = self.index.is_empty() || first_void >= self.index.end_index();
        Ok((!past).then_some(first_void.max(self.index.first_index())))
    }

    /// Fails if `vote` contradicts an earlier one. In each term, a node votes for one node. It may then accept the
    /// leader that the others have elected, but no second one.
    pub fn check_vote(&self, vote: &Vote) -> Result<()> {
        match self.hard.vote {
            // Two candidates or two leaders of one term cannot be compared.
            Some(promised) if vote.partial_cmp(&promised).is_none_or(Ordering::is_lt) => {
                Err(broken(format!("vote {vote} contradicts the earlier vote {promised}")))
            }
            _ => Ok(()),
        }
    }

    /// Adds a written entry.
    pub fn push(&mut self, entry: Entry, place: FramePlace) {
        if matches!(entry.payload, Payload::Membership(_)) {
            self.last_members = entry.log_id.index;
        }
        self.index.push(entry.log_id, place);
        self.tail.push(entry);
    }

    /// Applies a truncation.
    pub fn truncate(&mut self, first_void: u64) {
        if self.last_members >= first_void {
            self.last_members = 0;
        }
        self.index.truncate(first_void);
        self.tail.truncate(first_void);
    }

    /// Applies a purge.
    pub fn purge(&mut self, id: LogId) {
        self.hard.purged = Some(id);
        self.index.purge(id.index);
        self.tail.purge(id.index);
    }

    /// Applies a frame read from the log. If the frame names the oldest segment that was needed when it was written,
    /// returns this segment.
    pub fn replay(&mut self, frame: &Frame) -> Result<Option<u64>, Malformed> {
        let corrupt = |what: String| Err((Code::Corrupt, what));
        match frame.kind {
            FrameKind::Entry => {
                let id = decode_entry(frame)?.log_id;
                let expected = (!self.index.is_empty()).then(|| self.index.end_index());
                if expected.is_some_and(|expected| expected != id.index) || id.index == u64::MAX {
                    return corrupt(format!("entry {id} does not follow {:?}", self.index.last()));
                }
                let place = FramePlace { start: frame.start(), bytes: frame.bytes };
                self.index.push(id, place);
            }
            FrameKind::Truncate => {
                let Ok(payload) = frame.payload[..].try_into() else {
                    return corrupt("a truncation without an index".into());
                };
                self.index.truncate(u64::from_le_bytes(payload));
            }
            FrameKind::State => {
                let (hard, oldest) = HardState::decode(&frame.payload)?;
                if let Some(purged) = hard.purged {
                    self.index.purge(purged.index);
                }
                self.hard = hard;
                return Ok(Some(oldest));
            }
            FrameKind::End | FrameKind::Close => {}
        }
        Ok(None)
    }

    /// Called after all frames were applied. Describes missing entries, if the first entry does not directly follow
    /// the last purged one.
    pub fn missing(&self) -> Option<String> {
        let purged = self.hard.purged?;
        let first_due = purged.index.checked_add(1);
        let gap = !self.index.is_empty() && Some(self.index.first_index()) != first_due;
        gap.then(|| {
            let first = self.index.first_index();
            format!("the entries between {} and {first} are missing", purged.index)
        })
    }
}

/// The entries of a read, and where they are.
#[derive(Debug, Default)]
pub(in crate::raft) struct Plan {
    /// Ids of the entries on disk. They are older than those in memory.
    pub ids: Vec<LogId>,
    /// Positions of the entries on disk.
    pub places: Vec<FramePlace>,
    /// Entries in memory.
    pub newest: Vec<Entry>,
}

impl GroupState {
    /// Plans a read of the existing entries from `start` to before `end`. If they have more than `bytes_max` bytes,
    /// the plan contains only the first part of them, but at least one entry.
    pub fn plan(&self, (start, end): (u64, u64), bytes_max: usize) -> Plan {
        let mut plan = Plan::default();
        if self.index.is_empty() {
            return plan;
        }
        let mut bytes = 0;
        for index in start.max(self.index.first_index())..end.min(self.index.end_index()) {
            let place = self.index.place(index);
            bytes += place.bytes as usize;
            if bytes > bytes_max && !(plan.ids.is_empty() && plan.newest.is_empty()) {
                break;
            }
            match self.tail.get(index) {
                Some(entry) => plan.newest.push(entry.clone()),
                None => {
                    plan.ids.push(self.index.id(index));
                    plan.places.push(place);
                }
            }
        }
        plan
    }
}

/// Error for a call that violates the rules of the log. It indicates a bug in the caller.
fn broken(what: String) -> Error {
    Error::new(Code::Internal, format!("{what}; the Raft log refuses it"))
}
