//! The log of a node as one of its groups uses it.

use std::ops::Deref;

use super::data::missing::MissingEntries;
use super::log_store::LogStore;
use super::raft_log::RaftLog;
use super::types::{LogId, Vote};
use crate::error::Result;
use crate::log::Position;

/// The log of a node, and the number of a group whose entries it contains. Clones refer to the same log.
#[derive(Clone, Debug)]
pub struct GroupLog {
    log: RaftLog,
    group: u32,
}

impl GroupLog {
    /// Uses `log` for the group with this number.
    pub fn new(log: RaftLog, group: u32) -> Self {
        GroupLog { log, group }
    }

    /// Returns the number of the group.
    pub fn group(&self) -> u32 {
        self.group
    }

    /// Returns the store of the group, as [`RaftLog::store`] does.
    pub fn store(&self) -> Result<LogStore> {
        self.log.store(self.group)
    }

    /// Returns the reason why the group does not lack `missing` on this node, as [`RaftLog::refusal`] does.
    pub fn refusal(&self, missing: &MissingEntries) -> Option<String> {
        self.log.refusal(self.group, missing)
    }

    /// Returns the newest vote of the group, its last entry, and the newest entry known to be committed.
    pub(super) fn newest(&self) -> (Option<Vote>, Option<LogId>, Option<LogId>) {
        self.log.newest(self.group)
    }

    /// Notes that the entries of the group up to `index` are to be deleted.
    pub(super) fn note_unneeded(&self, index: u64) {
        self.log.note_unneeded(self.group, index);
    }

    /// Returns the first entry of the group to keep, as [`RaftLog::first_to_keep`] does.
    pub fn first_to_keep(&self, bytes_max: u64) -> u64 {
        self.log.first_to_keep(self.group, bytes_max)
    }

    /// Begins a new segment in a new file, as [`RaftLog::begin_new_file`] does.
    pub fn begin_new_file(&self) -> Result<(u64, u64)> {
        self.log.begin_new_file(self.group)
    }

    /// Whether no file contains entries of segments before `generation`, as [`RaftLog::is_gone_before`] reports.
    pub fn is_gone_before(&self, generation: u64) -> Result<bool> {
        self.log.is_gone_before(self.group, generation)
    }

    /// Closes the log of all groups. Returns its end. Fails while a store exists.
    pub fn close(self) -> Result<Position> {
        self.log.close()
    }
}

impl Deref for GroupLog {
    type Target = RaftLog;

    fn deref(&self) -> &RaftLog {
        &self.log
    }
}
