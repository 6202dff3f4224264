//! Writes to a stopped replica that is about to become the only voter of its group (`quorum_loss.rs`).
//!
//! Everything in the log of an only voter is committed. So its entries are applied, and new ones are added, without
//! Raft. No client and no other node sees the replica meanwhile, and it signs nothing, because its opening is never
//! finished.

use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::founding;
use crate::database::{Database, Options};
use crate::error::{Code, Error, Result};
use crate::raft::log::encoding::membership_bytes;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::replica::{log_id, position};
use crate::raft::types::{Command, Entry, LogId, Membership, Payload};
use crate::shard::Shard;
use crate::shard::replica::agreement::Agreement;

/// A stopped replica that has applied its whole log.
pub(super) struct OfflineReplica {
    pub database: Arc<Database>,
    writer: Arc<SoleVoter>,
}

/// Stands in for Raft: commits each entry that the shard proposes at once.
struct SoleVoter {
    shard: Weak<Shard>,
    log: RaftLog,
}

impl OfflineReplica {
    /// Opens the replica in `dir`, and runs `change` on it. Afterwards its restart point covers all entries.
    pub fn change<T>(
        dir: &Path,
        options: &Options,
        change: impl FnOnce(&OfflineReplica) -> Result<T>,
    ) -> Result<T> {
        OfflineReplica::read(dir, options, |alone| {
            let shard = &alone.database.shard;
            shard.open_epoch()?;
            let changed = change(alone)?;
            shard.seal_all().map(|()| changed)
        })
    }

    /// Opens the replica in `dir`, and runs `read` on it. This adds no entry, but applies also those that were never
    /// committed. So the replica must not take part in its old group afterwards.
    pub fn read<T>(
        dir: &Path,
        options: &Options,
        read: impl FnOnce(&OfflineReplica) -> Result<T>,
    ) -> Result<T> {
        let database = Database::open(dir, &options.clone().create(false).as_member())?;
        let shard = database.shard.clone();
        let log = founding::open_log(&database)?;
        let writer = Arc::new(SoleVoter { shard: Arc::downgrade(&shard), log: log.clone() });
        let alone = OfflineReplica { database, writer };
        let found = alone.begin().and_then(|()| read(&alone));
        let stored = found.and_then(|found| shard.make_restart_point().map(|()| found));
        let closed = log.close().map(drop).and(alone.database.close());
        stored.and_then(|found| closed.map(|()| found))
    }

    fn begin(&self) -> Result<()> {
        let shard = &self.database.shard;
        let store = self.writer.log.store()?;
        shard.join(self.writer.clone())?;
        let applied = last_applied(shard)?;
        // A leader can apply entries before its own disk has them.
        if store.last().is_none_or(|last| last.index < applied.index) {
            store.begin_behind(applied)?;
        }
        store.reader().each_from(applied.index + 1, |entry| apply(shard, entry)).map(drop)
    }

    /// Replaces the members of the group.
    pub fn set_members(&self, members: Membership) -> Result<()> {
        self.writer.append(Payload::Membership(members))
    }
}

impl SoleVoter {
    fn append(&self, payload: Payload) -> Result<()> {
        let closed = || Error::new(Code::Closed, "the database was closed");
        let shard = self.shard.upgrade().ok_or_else(closed)?;
        let last = last_applied(&shard)?;
        let log_id = LogId::new_term_index(last.leader_id.term, last.index + 1);
        self.log.store()?.add(vec![Entry { log_id, payload: payload.clone() }])?;
        apply(&shard, Entry { log_id, payload })
    }
}

impl Agreement for SoleVoter {
    fn propose(&self, entry: Bytes) -> Result<()> {
        self.append(Payload::Normal(Command::new(entry)?))
    }
}

fn last_applied(shard: &Shard) -> Result<LogId> {
    let single = || Error::invalid("the database belongs to no cluster");
    shard.applied_member().map(|(at, _)| log_id(at)).ok_or_else(single)
}

fn apply(shard: &Shard, entry: Entry) -> Result<()> {
    let at = position(entry.log_id);
    let expected = shard.current().applied + 1;
    if at.index != expected {
        let detail = format!("gap in the log: expected entry {expected}, found {}", at.index);
        return Err(Error::new(Code::Corrupt, detail));
    }
    let members = match entry.payload {
        Payload::Normal(command) => return shard.apply_agreed(at, command.entry()),
        Payload::Membership(members) => Some(membership_bytes(&members)?.into()),
        Payload::Blank => None,
    };
    shard.pass_agreed(at, members);
    Ok(())
}
