//! A simple model of a group's log, and random steps that a correct Raft may take.

use std::collections::BTreeMap;
use std::io;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

use super::{
    TypeConfig, all, append, blank, entry, expect_ready, id, purge, save_committed, save_vote,
    truncate,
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
    Vote(Vote),
    Committed(LogId),
    Append(Vec<RaftLogEntry>),
    Truncate(Option<LogId>),
    Purge(LogId),
}

impl RaftLogOp {
    /// Executes the call.
    pub fn execute(self, store: &mut LogStore) -> io::Result<()> {
        match self {
            RaftLogOp::Vote(vote) => save_vote(store, vote),
            RaftLogOp::Committed(committed) => save_committed(store, Some(committed)),
            RaftLogOp::Append(entries) => append(store, entries),
            RaftLogOp::Truncate(last) => truncate(store, last),
            RaftLogOp::Purge(upto) => purge(store, upto),
        }
    }

    /// Whether the effect of the call is durable when it returns.
    pub fn is_durable(&self) -> bool {
        !matches!(self, RaftLogOp::Committed(_))
    }

    /// Returns every partial effect that the call may have if a crash interrupts it.
    pub fn partial_effects(&self) -> Vec<RaftLogOp> {
        match self {
            RaftLogOp::Append(entries) => (1..=entries.len())
                .map(|count| RaftLogOp::Append(entries[..count].to_vec()))
                .collect(),
            step => vec![step.clone()],
        }
    }
}

impl RaftLogModel {
    /// Reads the contents of a store.
    pub fn from_store(store: &mut LogStore) -> io::Result<Self> {
        let mut reader = store.reader();
        let vote = expect_ready(RaftLogReader::<TypeConfig>::read_vote(&mut reader))?;
        let committed = expect_ready(RaftLogStorage::<TypeConfig>::read_committed(store))?;
        let state = expect_ready(RaftLogStorage::<TypeConfig>::get_log_state(store))?;
        let entries = all(store)?.into_iter().map(|entry| (entry.log_id.index, entry)).collect();
        let model = RaftLogModel { vote, committed, purged: state.last_purged_log_id, entries };
        assert_eq!(state.last_log_id, model.last());
        Ok(model)
    }

    pub fn last(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|entry| entry.log_id).or(self.purged)
    }

    pub fn apply(&mut self, step: &RaftLogOp) {
        match step {
            RaftLogOp::Vote(vote) => self.vote = Some(*vote),
            RaftLogOp::Committed(committed) => self.committed = Some(*committed),
            RaftLogOp::Append(entries) => {
                self.entries
                    .extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
            }
            RaftLogOp::Truncate(last) => {
                self.entries.retain(|index, _| last.is_some_and(|last| *index <= last.index));
            }
            RaftLogOp::Purge(upto) => {
                self.entries.retain(|index, _| *index > upto.index);
                self.purged = Some(*upto);
            }
        }
    }

    /// Returns a random step that a correct Raft may take in this state.
    pub fn random_step(&self, rng: &mut SeededRng) -> RaftLogOp {
        let last = self.last();
        let term = last.map_or(0, |last| last.leader_id.term);
        let committed = self.committed.map_or(0, |id| id.index + 1);
        let index_min = self.purged.map_or(0, |id| id.index + 1).max(committed);
        match rng.below(16) {
            0 | 1 => {
                let vote = self.vote.map_or((0, 0), |vote| (vote.leader_id.term, 1));
                let term = vote.0.max(term) + rng.below(2) * (1 + rng.below(3));
                match self.vote {
                    Some(vote) if vote.leader_id.term == term => {
                        RaftLogOp::Vote(Vote::new_committed(term, vote.leader_id.voted_for))
                    }
                    _ => RaftLogOp::Vote(Vote::new(term, rng.below(5))),
                }
            }
            2..=4 => match self.random_entry(rng, index_min) {
                Some(id) => RaftLogOp::Committed(id),
                None => self.random_step(rng),
            },
            5 => match (self.random_entry(rng, index_min), index_min) {
                (Some(id), _) => RaftLogOp::Truncate(Some(id)),
                (None, 0) => RaftLogOp::Truncate(None),
                (None, _) => self.random_step(rng),
            },
            6 | 7 => match self.random_entry(rng, 0) {
                Some(id) if Some(id) <= self.committed => RaftLogOp::Purge(id),
                // A snapshot from another node replaces the whole log.
                _ if rng.chance(1, 4) => {
                    let index = last.map_or(0, |last| last.index + 1) + rng.below(30);
                    RaftLogOp::Purge(id(term + 1, index))
                }
                _ => self.random_step(rng),
            },
            _ => RaftLogOp::Append(self.entries_to_append(rng, term)),
        }
    }

    fn random_entry(&self, rng: &mut SeededRng, index_min: u64) -> Option<LogId> {
        let count = self.entries.range(index_min..).count() as u64;
        let offset = rng.below(count.max(1)) as usize;
        self.entries.range(index_min..).nth(offset).map(|(_, entry)| entry.log_id)
    }

    fn entries_to_append(&self, rng: &mut SeededRng, mut term: u64) -> Vec<RaftLogEntry> {
        let first = self.last().map_or(0, |last| last.index + 1);
        let count_max = if rng.chance(1, 6) { 20 } else { 4 };
        let count = 1 + rng.below(count_max);
        let entries = (first..first + count).map(|index| {
            term += u64::from(rng.chance(1, 12));
            match rng.below(8) {
                0 => blank(term, index),
                1 => RaftLogEntry {
                    log_id: id(term, index),
                    payload: RaftPayload::Membership(members(index)),
                },
                2 => entry(term, index, rng.below(6000) as usize),
                _ => entry(term, index, rng.below(200) as usize),
            }
        });
        entries.collect()
    }
}

/// Creates one of three memberships, depending on `seed`. One of them is joint.
fn members(seed: u64) -> Membership {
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
