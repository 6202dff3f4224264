//! A simple model of a group's log, and random steps that a correct Raft may take.

use std::collections::BTreeMap;
use std::io;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

use super::{
    TypeConfig, append, blank_entry, data_entry, log_id, poll_ready_now, purge, read_all_entries,
    save_committed, save_vote, truncate,
};
use crate::host::simulated::SeededRng;
use crate::raft::{LogId, LogStore, MemberAddresses, Membership, RaftLogEntry, RaftPayload, Vote};

/// The contents of a group's log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RaftLogModel {
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    pub entries: BTreeMap<u64, RaftLogEntry>,
}

/// A call of the store.
#[derive(Clone, Debug)]
pub enum RaftLogOp {
    SaveVote(Vote),
    SaveCommitted(LogId),
    Append(Vec<RaftLogEntry>),
    Truncate(Option<LogId>),
    Purge(LogId),
}

impl RaftLogOp {
    /// Executes the call.
    pub fn execute(self, store: &mut LogStore) -> io::Result<()> {
        match self {
            RaftLogOp::SaveVote(vote) => save_vote(store, vote),
            RaftLogOp::SaveCommitted(committed) => save_committed(store, Some(committed)),
            RaftLogOp::Append(entries) => append(store, entries),
            RaftLogOp::Truncate(last) => truncate(store, last),
            RaftLogOp::Purge(last_purged) => purge(store, last_purged),
        }
    }

    /// Whether the effect of the call is durable when it returns.
    pub fn is_durable(&self) -> bool {
        !matches!(self, RaftLogOp::SaveCommitted(_))
    }

    /// Returns every partial effect that the call may have if a crash interrupts it.
    pub fn partial_effects(&self) -> Vec<RaftLogOp> {
        match self {
            RaftLogOp::Append(entries) => (1..=entries.len())
                .map(|count| RaftLogOp::Append(entries[..count].to_vec()))
                .collect(),
            op => vec![op.clone()],
        }
    }
}

impl RaftLogModel {
    /// Reads the contents of a store.
    pub fn from_store(store: &mut LogStore) -> io::Result<Self> {
        let mut reader = store.reader();
        let vote = poll_ready_now(RaftLogReader::<TypeConfig>::read_vote(&mut reader))?;
        let committed = poll_ready_now(RaftLogStorage::<TypeConfig>::read_committed(store))?;
        let state = poll_ready_now(RaftLogStorage::<TypeConfig>::get_log_state(store))?;
        let entries =
            read_all_entries(store)?.into_iter().map(|entry| (entry.log_id.index, entry)).collect();
        let model = RaftLogModel { vote, committed, purged: state.last_purged_log_id, entries };
        assert_eq!(state.last_log_id, model.last_log_id());
        Ok(model)
    }

    pub fn last_log_id(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|entry| entry.log_id).or(self.purged)
    }

    pub fn apply(&mut self, op: &RaftLogOp) {
        match op {
            RaftLogOp::SaveVote(vote) => self.vote = Some(*vote),
            RaftLogOp::SaveCommitted(committed) => self.committed = Some(*committed),
            RaftLogOp::Append(entries) => {
                self.entries
                    .extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
            }
            RaftLogOp::Truncate(last) => {
                self.entries.retain(|index, _| last.is_some_and(|last| *index <= last.index));
            }
            RaftLogOp::Purge(last_purged) => {
                self.entries.retain(|index, _| *index > last_purged.index);
                self.purged = Some(*last_purged);
            }
        }
    }

    /// Returns a random step that a correct Raft may take in this state.
    pub fn random_op(&self, rng: &mut SeededRng) -> RaftLogOp {
        let last = self.last_log_id();
        let term = last.map_or(0, |last| last.leader_id.term);
        let first_uncommitted_index = self.committed.map_or(0, |id| id.index + 1);
        let first_changeable_index =
            self.purged.map_or(0, |id| id.index + 1).max(first_uncommitted_index);
        match rng.next_below(16) {
            0 | 1 => {
                let term_and_node = self.vote.map_or((0, 0), |vote| (vote.leader_id.term, 1));
                let term = term_and_node.0.max(term) + rng.next_below(2) * (1 + rng.next_below(3));
                match self.vote {
                    Some(vote) if vote.leader_id.term == term => {
                        RaftLogOp::SaveVote(Vote::new_committed(term, vote.leader_id.voted_for))
                    }
                    _ => RaftLogOp::SaveVote(Vote::new(term, rng.next_below(5))),
                }
            }
            2..=4 => match self.random_log_id(rng, first_changeable_index) {
                Some(id) => RaftLogOp::SaveCommitted(id),
                None => self.random_op(rng),
            },
            5 => match (self.random_log_id(rng, first_changeable_index), first_changeable_index) {
                (Some(id), _) => RaftLogOp::Truncate(Some(id)),
                (None, 0) => RaftLogOp::Truncate(None),
                (None, _) => self.random_op(rng),
            },
            6 | 7 => match self.random_log_id(rng, 0) {
                Some(id) if Some(id) <= self.committed => RaftLogOp::Purge(id),
                // A snapshot from another node replaces the whole log.
                _ if rng.chance(1, 4) => {
                    let index = last.map_or(0, |last| last.index + 1) + rng.next_below(30);
                    RaftLogOp::Purge(log_id(term + 1, index))
                }
                _ => self.random_op(rng),
            },
            _ => RaftLogOp::Append(self.entries_to_append(rng, term)),
        }
    }

    fn random_log_id(&self, rng: &mut SeededRng, index_min: u64) -> Option<LogId> {
        let count = self.entries.range(index_min..).count() as u64;
        let offset = rng.next_below(count.max(1)) as usize;
        self.entries.range(index_min..).nth(offset).map(|(_, entry)| entry.log_id)
    }

    fn entries_to_append(&self, rng: &mut SeededRng, mut term: u64) -> Vec<RaftLogEntry> {
        let first_index = self.last_log_id().map_or(0, |last| last.index + 1);
        let count_max = if rng.chance(1, 6) { 20 } else { 4 };
        let count = 1 + rng.next_below(count_max);
        let entries = (first_index..first_index + count).map(|index| {
            term += u64::from(rng.chance(1, 12));
            match rng.next_below(8) {
                0 => blank_entry(term, index),
                1 => RaftLogEntry {
                    log_id: log_id(term, index),
                    payload: RaftPayload::Membership(sample_membership(index)),
                },
                2 => data_entry(term, index, rng.next_below(6000) as usize),
                _ => data_entry(term, index, rng.next_below(200) as usize),
            }
        });
        entries.collect()
    }
}

/// Creates one of three memberships, depending on `seed`. One of them is joint.
fn sample_membership(seed: u64) -> Membership {
    let member = |node: u64| {
        (
            node,
            MemberAddresses::new(format!("node-{node}:{seed}"), format!("{node}.example:80"))
                .unwrap(),
        )
    };
    let nodes: BTreeMap<u64, MemberAddresses> = (1..=4).map(member).collect();
    let configs = match seed % 3 {
        0 => vec![[1, 2, 3].into(), [2, 3, 4].into()],
        1 => vec![[1, 2, 3].into()],
        _ => vec![[u64::MAX].into()],
    };
    let nodes = match seed % 3 {
        2 => [(u64::MAX, MemberAddresses::default())].into(),
        _ => nodes,
    };
    Membership::new(configs, nodes).unwrap()
}
