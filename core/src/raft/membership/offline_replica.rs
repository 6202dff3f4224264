//! Writes to a stopped replica that is about to become the only voter of its group (`quorum_loss.rs`).
//!
//! Everything in the log of an only voter is committed. So its entries are applied, and new ones are added, without
//! Raft. No client and no other node sees the replica meanwhile, and it signs nothing, because its opening is never
//! finished.

use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::bootstrap;
use crate::database::{Database, Options};
use crate::error::{Code, Error, Result};
use crate::raft::log::encoding::membership_to_bytes;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::state_machine::{to_log_id, to_position};
use crate::raft::types::{LogId, Membership, RaftCommand, RaftLogEntry, RaftPayload};
use crate::shard::Shard;
use crate::shard::replica::consensus::Consensus;

/// A stopped replica that has applied its whole log.
pub(super) struct OfflineReplica {
    pub database: Arc<Database>,
    sole_voter: Arc<SoleVoter>,
}

/// Stands in for Raft: commits each entry that the shard proposes at once.
struct SoleVoter {
    shard: Weak<Shard>,
    log: RaftLog,
}

impl OfflineReplica {
    /// Opens the replica in `dir`, and runs `change` on it. Afterwards its restart point covers all entries.
    pub fn open_and_modify<T>(
        dir: &Path,
        options: &Options,
        change: impl FnOnce(&OfflineReplica) -> Result<T>,
    ) -> Result<T> {
        OfflineReplica::open_and_read(dir, options, |replica| {
            let shard = &replica.database.shard;
            shard.open_write_epoch()?;
            let output = change(replica)?;
            shard.seal_all().map(|()| output)
        })
    }

    /// Opens the replica in `dir`, and runs `read` on it. This adds no entry, but applies also those that were never
    /// committed. So the replica must not take part in its old group afterwards.
    pub fn open_and_read<T>(
        dir: &Path,
        options: &Options,
        read: impl FnOnce(&OfflineReplica) -> Result<T>,
    ) -> Result<T> {
        let database = Database::open(dir, &options.clone().create(false).as_member())?;
        let shard = database.shard.clone();
        let log = bootstrap::open_log(&database)?;
        let sole_voter = Arc::new(SoleVoter { shard: Arc::downgrade(&shard), log: log.clone() });
        let replica = OfflineReplica { database, sole_voter };
        let output = replica.replay_log().and_then(|()| read(&replica));
        let restart_point_result =
            output.and_then(|output| shard.make_restart_point().map(|()| output));
        let close_result = log.close().map(drop).and(replica.database.close());
        restart_point_result.and_then(|output| close_result.map(|()| output))
    }

    fn replay_log(&self) -> Result<()> {
        let shard = &self.database.shard;
        let store = self.sole_voter.log.store()?;
        shard.join_group(self.sole_voter.clone())?;
        let applied = last_applied(shard)?;
        // A leader can apply entries before its own disk has them.
        if store.last_log_id().is_none_or(|last| last.index < applied.index) {
            store.reset_after(applied)?;
        }
        store.reader().for_each_from(applied.index + 1, |entry| apply(shard, entry)).map(drop)
    }

    /// Replaces the members of the group.
    pub fn set_members(&self, members: Membership) -> Result<()> {
        self.sole_voter.append(RaftPayload::Membership(members))
    }
}

impl SoleVoter {
    fn append(&self, payload: RaftPayload) -> Result<()> {
        let closed_error = || Error::new(Code::Closed, "the database was closed");
        let shard = self.shard.upgrade().ok_or_else(closed_error)?;
        let last = last_applied(&shard)?;
        let log_id = LogId::new_term_index(last.leader_id.term, last.index + 1);
        self.log
            .store()?
            .append_offline(vec![RaftLogEntry { log_id, payload: payload.clone() }])?;
        apply(&shard, RaftLogEntry { log_id, payload })
    }
}

impl Consensus for SoleVoter {
    fn propose(&self, entry: Bytes) -> Result<()> {
        self.append(RaftPayload::Normal(RaftCommand::new(entry)?))
    }
}

fn last_applied(shard: &Shard) -> Result<LogId> {
    let no_cluster_error = || Error::invalid("the database belongs to no cluster");
    shard
        .applied_member_state()
        .map(|(entry_position, _)| to_log_id(entry_position))
        .ok_or_else(no_cluster_error)
}

fn apply(shard: &Shard, entry: RaftLogEntry) -> Result<()> {
    let entry_position = to_position(entry.log_id);
    let expected = shard.current_state().applied_index + 1;
    if entry_position.index != expected {
        let detail =
            format!("gap in the log: expected entry {expected}, found {}", entry_position.index);
        return Err(Error::new(Code::Corrupt, detail));
    }
    let members = match entry.payload {
        RaftPayload::Normal(command) => {
            return shard.apply_replicated(entry_position, command.entry_bytes());
        }
        RaftPayload::Membership(members) => Some(membership_to_bytes(&members)?.into()),
        RaftPayload::Blank => None,
    };
    shard.apply_non_command_entry(entry_position, members);
    Ok(())
}
