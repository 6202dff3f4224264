//! The state of one group, as stored in the log: votes and purges, the positions of its entries, and the newest
//! entries. [`RaftLogState::replay`] rebuilds the state from the frames in the log. While the log is written, the same
//! operations update it. The rules for valid operations are checked here. This module does no I/O.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::encoding::{HardState, RaftDecodeError, decode_entry};
use super::entry_cache::RaftEntryCache;
use super::index::EntryIndex;
use crate::error::{Code, Error, Result};
use crate::raft::types::{LogId, RaftLogEntry, RaftPayload, Vote};
use crate::wal::{FrameHandle, WalFrame, WalFrameKind};

/// State of one group.
/// The mutex `RaftLogGroup::state` guards it, and is locked after the writer.
#[derive(Debug)]
pub(in crate::raft) struct RaftLogState {
    /// The vote, and the last committed and purged entries. They may not be synced yet.
    pub hard_state: HardState,
    /// The id and the position on disk of each entry.
    pub entry_index: EntryIndex,
    /// A cache of the newest entries.
    pub entry_cache: RaftEntryCache,
    /// Entries up to this one are to be deleted. They still exist while another node receives them.
    pub scheduled_purge_index: u64,
    /// The entries that change the members, of those that were added since the log was opened.
    pub membership_indexes: BTreeSet<u64>,
}

impl RaftLogState {
    /// The state of an empty log. The newest entries stay in memory, up to `cache_bytes`.
    pub fn new(cache_bytes: usize) -> Self {
        let hard_state = HardState::default();
        let index = EntryIndex::default();
        RaftLogState {
            hard_state,
            entry_index: index,
            entry_cache: RaftEntryCache::new(cache_bytes),
            scheduled_purge_index: 0,
            membership_indexes: BTreeSet::new(),
        }
    }

    /// Returns the newest entry, or the last purged one if there are no entries.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.entry_index.last().or(self.hard_state.purged)
    }

    /// Returns the last entry that was deleted from the beginning of the log, or is to be deleted.
    pub fn last_purged_or_scheduled(&self) -> Option<LogId> {
        let exists = (self.entry_index.first_index()..self.entry_index.end_index())
            .contains(&self.scheduled_purge_index);
        if exists {
            Some(self.entry_index.log_id_at(self.scheduled_purge_index))
        } else {
            self.hard_state.purged
        }
    }

    /// Whether the log contains the committed entry `id`, or contained it before it was purged.
    pub fn contains_committed_entry(&self, id: LogId) -> bool {
        // Committed entries are the same in all logs, so their indexes are enough.
        let covers_id = |last: Option<LogId>| last.is_some_and(|last| last.index >= id.index);
        covers_id(self.hard_state.purged)
            || covers_id(self.hard_state.committed)
            || self.entry_index.contains(id)
    }

    /// Fails if the entries do not follow the last one, or each other.
    pub fn check_append(&self, entries: &[RaftLogEntry]) -> Result<()> {
        let mut last = self.last_log_id();
        for entry in entries {
            let id = entry.log_id;
            let follows = last.is_none_or(|last| {
                last.index.checked_add(1) == Some(id.index) && id.leader_id >= last.leader_id
            });
            if !follows || id.index == u64::MAX {
                return Err(rule_violation_error(format!("entry {id} does not follow {last:?}")));
            }
            last = Some(id);
        }
        Ok(())
    }

    /// Returns the first index to remove in a truncation after `last`, or `None` if there is nothing to remove. Fails
    /// if this would remove a committed entry.
    pub fn check_truncation(&self, last: Option<LogId>) -> Result<Option<u64>> {
        let truncate_from = last.map_or(0, |last| last.index.saturating_add(1));
        if self.hard_state.committed.is_some_and(|committed| committed.index >= truncate_from) {
            return Err(rule_violation_error(format!(
                "entry {truncate_from} is committed and cannot be truncated"
            )));
        }
        let is_past_end =
            self.entry_index.is_empty() || truncate_from >= self.entry_index.end_index();
        Ok((!is_past_end).then_some(truncate_from.max(self.entry_index.first_index())))
    }

    /// Fails if `vote` contradicts an earlier one. In each term, a node votes for one node. It may then accept the
    /// leader that the others have elected, but no second one.
    pub fn check_vote(&self, vote: &Vote) -> Result<()> {
        match self.hard_state.vote {
            // Two candidates or two leaders of one term cannot be compared.
            Some(earlier_vote) if vote.partial_cmp(&earlier_vote).is_none_or(Ordering::is_lt) => {
                Err(rule_violation_error(format!(
                    "vote {vote} contradicts the earlier vote {earlier_vote}"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Adds a written entry.
    pub fn push(&mut self, entry: RaftLogEntry, position: FrameHandle) {
        if matches!(entry.payload, RaftPayload::Membership(_)) {
            self.membership_indexes.insert(entry.log_id.index);
        }
        self.entry_index.push(entry.log_id, position);
        self.entry_cache.push(entry);
    }

    /// Applies a truncation.
    pub fn truncate(&mut self, truncate_from: u64) {
        self.membership_indexes.retain(|index| *index < truncate_from);
        self.entry_index.truncate(truncate_from);
        self.entry_cache.truncate(truncate_from);
    }

    /// Applies a purge.
    pub fn purge(&mut self, id: LogId) {
        self.hard_state.purged = Some(id);
        self.entry_index.purge(id.index);
        self.entry_cache.purge(id.index);
    }

    /// Applies a frame read from the log. If the frame names the oldest segment that was needed when it was written,
    /// returns this segment.
    pub fn replay(&mut self, frame: &WalFrame) -> Result<Option<u64>, RaftDecodeError> {
        let corrupt = |detail: String| Err((Code::Corrupt, detail));
        match frame.kind {
            WalFrameKind::Entry => {
                let id = decode_entry(frame)?.log_id;
                let expected = (!self.entry_index.is_empty()).then(|| self.entry_index.end_index());
                if expected.is_some_and(|expected| expected != id.index) || id.index == u64::MAX {
                    return corrupt(format!(
                        "entry {id} does not follow {:?}",
                        self.entry_index.last()
                    ));
                }
                let position =
                    FrameHandle { start: frame.start_position(), size_bytes: frame.size_bytes };
                self.entry_index.push(id, position);
            }
            WalFrameKind::Truncate => {
                let Ok(payload) = frame.payload[..].try_into() else {
                    return corrupt("a truncation without an index".into());
                };
                self.entry_index.truncate(u64::from_le_bytes(payload));
            }
            WalFrameKind::State => {
                let (hard_state, oldest_generation) = HardState::decode(&frame.payload)?;
                if let Some(purged) = hard_state.purged {
                    self.entry_index.purge(purged.index);
                }
                self.hard_state = hard_state;
                return Ok(Some(oldest_generation));
            }
            WalFrameKind::End | WalFrameKind::Close => {}
        }
        Ok(None)
    }

    /// Called after all frames were applied. Describes missing entries, if the first entry does not directly follow
    /// the last purged one.
    pub fn describe_gap(&self) -> Option<String> {
        let purged = self.hard_state.purged?;
        let expected_first = purged.index.checked_add(1);
        let has_gap =
            !self.entry_index.is_empty() && Some(self.entry_index.first_index()) != expected_first;
        has_gap.then(|| {
            let first = self.entry_index.first_index();
            format!("the entries between {} and {first} are missing", purged.index)
        })
    }
}

/// The entries of a read, and where they are.
#[derive(Debug, Default)]
pub(in crate::raft) struct RaftReadPlan {
    /// Ids of the entries on disk. They are older than those in memory.
    pub disk_log_ids: Vec<LogId>,
    /// Positions of the entries on disk.
    pub disk_frames: Vec<FrameHandle>,
    /// Entries in memory.
    pub cached_entries: Vec<RaftLogEntry>,
}

impl RaftLogState {
    /// Plans a read of the existing entries from `start` to before `end`. If they have more than `bytes_max` bytes,
    /// the plan contains only the first part of them, but at least one entry.
    pub fn plan_read(&self, (start, end): (u64, u64), bytes_max: usize) -> RaftReadPlan {
        let mut plan = RaftReadPlan::default();
        if self.entry_index.is_empty() {
            return plan;
        }
        let mut bytes = 0;
        for index in
            start.max(self.entry_index.first_index())..end.min(self.entry_index.end_index())
        {
            let position = self.entry_index.frame_handle_at(index);
            bytes += position.size_bytes as usize;
            if bytes > bytes_max
                && !(plan.disk_log_ids.is_empty() && plan.cached_entries.is_empty())
            {
                break;
            }
            match self.entry_cache.get(index) {
                Some(entry) => plan.cached_entries.push(entry.clone()),
                None => {
                    plan.disk_log_ids.push(self.entry_index.log_id_at(index));
                    plan.disk_frames.push(position);
                }
            }
        }
        plan
    }
}

/// Error for a call that violates the rules of the log. It indicates a bug in the caller.
fn rule_violation_error(detail: String) -> Error {
    Error::new(Code::Internal, format!("{detail}; the Raft log refuses it"))
}
