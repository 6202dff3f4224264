//! Replicated shards: a group of replicas agrees on each entry before any of them applies it.
//!
//! ```text
//!   writers ──► committer ──► batch ──► Consensus::propose ═══► log of the replicas
//!      ▲                                                              │ on every node, in order
//!      └──────── outcome ◄──────── Shard::apply_replicated ◄──────────┘
//! ```
//!
//! The committer turns a group of work items into one batch, and the batch into one entry, so the group is applied as
//! a whole or not at all. Only one batch is in progress at a time. Work items that arrive meanwhile form the next
//! batch. So each batch can be numbered from the applied state. Several batches at once would need a second, predicted
//! state, and were not faster on loopback.
//!
//! **Write epochs.** Only one node evaluates writes. After a node becomes leader, it proposes an entry that opens a
//! write epoch for it. It starts to evaluate writes when it has applied this entry, and so all earlier ones. Every
//! replica applies a batch only if the batch belongs to the newest epoch and has the next number in this epoch, and
//! skips any other batch. This decision depends on the log alone, so all replicas decide alike. It follows that:
//! - a rejected batch leaves no gap;
//! - a late batch of an earlier leader has no effect;
//! - no write is based on a state that another node has changed.
//!
//! **Outcomes** are taken from applying the entry, not from the result of the proposal. If the proposal fails and the
//! batch was not applied, the batch may still be applied later. The callers release their locks when they return, so
//! the node stops evaluating writes before it responds to them.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use bytes::Bytes;

use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::shard::Shard;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::entry_staging::StagedEntry;
use crate::shard::commit::state::{CommitState, LogBackend};
use crate::shard::epoch::{WriteEpoch, not_leader_error};
use crate::shard::member::{MemberState, RaftPosition};
use crate::shard::replica::raft_entry::{
    ReplicatedBatch, ReplicatedCommand, ReplicatedEntry, encode_batch, encode_open_epoch,
};
use crate::shard::state::ShardState;

/// Returns the state to which the entry at `position` is applied. Returns `None` if this entry was applied before.
fn next_state(commit_state: &CommitState, position: RaftPosition) -> Option<ShardState> {
    let is_new = position.index > commit_state.state.applied_index;
    is_new.then(|| ShardState {
        applied_index: position.index,
        ..ShardState::clone(&commit_state.state)
    })
}

/// The group of replicas that a shard belongs to.
pub trait Consensus: Send + Sync {
    /// Proposes an entry. Returns when this node has applied it, or when it is not expected to be applied any more.
    /// Fails with `not_leader` if the entry will never be applied. After any other error it may still be applied.
    fn propose(&self, entry: Bytes) -> Result<()>;

    /// Reports that this node has closed its write epoch after a failed proposal. If it still leads, it must open a
    /// new one.
    fn on_epoch_closed(&self) {}

    /// Reports that the ledgers of this node contain the effects of all entries up to `index`, so that this node does
    /// not need these entries any more.
    fn release_log_up_to(&self, _index: u64) {}

    /// Begins to remove all current entries from the files of the replicated log on this node. Each is removed when
    /// this node has [released](Consensus::release_log_up_to) it and no other node lacks it. Returns the index of the last
    /// one.
    fn begin_erasure(&self) -> Result<u64> {
        Ok(0)
    }

    /// Reports that the entries up to `index` must be removed even if other nodes lack them.
    fn force_purge(&self, _index: u64) {}

    /// Whether no file of the replicated log on this node contains the entries of the last
    /// [`Consensus::begin_erasure`] any more.
    fn is_erasure_complete(&self) -> Result<bool> {
        Ok(true)
    }

    /// Returns the size of the replicated log on this node, in bytes.
    fn log_bytes(&self) -> u64 {
        0
    }

    /// Returns the space that the replicated log on this node has allocated ahead, in bytes.
    fn log_preallocated_bytes(&self) -> u64 {
        0
    }

    /// Syncs the replicated log on this node, which reports data that the disk has lost since the last sync.
    fn sync_log(&self) -> Result<()> {
        Ok(())
    }
}

/// A proposed batch, kept in memory by the node that proposed it so that it need not be decoded again.
pub struct InFlightBatch {
    epoch: u64,
    batch_number: u32,
    entries: Vec<StagedEntry>,
}

impl CommitState {
    /// Returns the group that has to agree on entries, if the shard is replicated.
    pub(in crate::shard) fn consensus(&self) -> Option<Arc<dyn Consensus>> {
        if let LogBackend::Replicated(group) = &self.backend {
            Some(group.consensus.clone())
        } else {
            None
        }
    }
}

/// A group of replicas, and the random number that identifies this node in it. The number is new each time the node
/// joins.
pub struct ReplicaGroup {
    consensus: Arc<dyn Consensus>,
    join_nonce: u64,
}

impl Shard {
    /// Makes the shard a replica: from now on a group of replicas agrees on each entry. All of them must have the
    /// current state of this shard. Closes the shard's own log. Writes fail until [`Shard::open_write_epoch`] has succeeded.
    pub fn join_group(&self, consensus: Arc<dyn Consensus>) -> Result<()> {
        let join_nonce: [u8; 8] = self.env.host.random.random_bytes();
        let mut commit_state = self.committer.lock_state();
        self.committer.epoch.mark_replicated();
        if let Some(log) = commit_state.take_log() {
            log.close()?;
        }
        let join_nonce = u64::from_le_bytes(join_nonce);
        commit_state.backend = LogBackend::Replicated(ReplicaGroup { consensus, join_nonce });
        Ok(())
    }

    /// Opens a write epoch for this node if it leads the group. Returns when the entry is applied. Fails with
    /// `not_leader` or `timeout` if it is not.
    pub fn open_write_epoch(&self) -> Result<()> {
        let Some(consensus) = self.committer.lock_state().consensus() else { return Ok(()) };
        let propose_result = consensus.propose(self.open_epoch_entry()?);
        match self.write_permit() {
            Ok(_) => Ok(()),
            Err(rejection) => propose_result.and(Err(rejection)),
        }
    }

    /// Returns the entry that opens a write epoch for this node. Until it is applied, this node evaluates no writes.
    pub fn open_epoch_entry(&self) -> Result<Bytes> {
        self.end_leader_epoch();
        if seeded_bug!("open_not_awaited") {
            self.committer.epoch.begin(self.current_state().epoch.id, u64::MAX);
        }
        match &self.committer.lock_state().backend {
            LogBackend::Replicated(group) => Ok(encode_open_epoch(group.join_nonce)),
            LogBackend::Wal(_) | LogBackend::Closed => Err(not_leader_error()),
        }
    }

    /// Stops evaluating writes, because another node leads or may lead. Callers of writes in progress still get the
    /// outcome.
    pub fn end_leader_epoch(&self) {
        let commit_state = self.committer.lock_state();
        if commit_state.consensus().is_some() {
            self.committer.epoch.end();
        }
    }

    /// Applies the entry at `position` of the replicated log. Entries must arrive in order. An entry that was applied
    /// before is skipped.
    pub fn apply_replicated(&self, position: RaftPosition, entry: &Bytes) -> Result<()> {
        let command = ReplicatedCommand::decode(entry)?;
        let mut commit_state = self.committer.lock_state();
        let Some(mut state) = next_state(&commit_state, position) else { return Ok(()) };
        self.committer.add_replicated_bytes(entry.len() as u64);
        match command {
            ReplicatedCommand::OpenEpoch(join_nonce) => {
                state.epoch = WriteEpoch { id: position.index, next_batch: 0 };
                self.publish_without_writes(&mut commit_state, position, state, None);
                match &commit_state.backend {
                    LogBackend::Replicated(group) if group.join_nonce == join_nonce => {
                        self.committer.epoch.begin(position.index, position.term);
                        // Wake the workers, because some background work is done only by the leader.
                        self.env.work_signal.notify();
                    }
                    _ => self.committer.epoch.end(),
                }
                Ok(())
            }
            ReplicatedCommand::Batch(batch) => {
                let ReplicatedBatch { epoch, batch_number, .. } = batch;
                let is_next = (epoch, batch_number) == (state.epoch.id, state.epoch.next_batch);
                if !is_next && !seeded_bug!("batch_number_not_checked") {
                    self.publish_without_writes(&mut commit_state, position, state, None);
                    return Ok(());
                }
                state.epoch.next_batch += 1;
                let in_flight = commit_state.in_flight.take_if(|in_flight| {
                    (in_flight.epoch, in_flight.batch_number) == (epoch, batch_number)
                });
                let was_proposed_here = in_flight.is_some();
                let staged_entries = match in_flight {
                    Some(in_flight) => in_flight.entries,
                    None => {
                        let entries = batch.entries()?.into_iter();
                        entries.map(ReplicatedEntry::into_staged).collect::<Result<_>>()?
                    }
                };
                commit_state.record_applied(position, state.epoch, None);
                let apply = || self.apply_entries(&mut commit_state, state, staged_entries, false);
                let apply_result = catch_unwind(AssertUnwindSafe(apply)).unwrap_or_else(|panic| {
                    // The commit state is still locked, so no other thread has used the incomplete state.
                    self.env.poison_after_panic();
                    resume_unwind(panic)
                });
                apply_result.inspect_err(|error| self.env.poison(error))?;
                if was_proposed_here {
                    commit_state.last_applied_batch = Some((epoch, batch_number));
                }
                Ok(())
            }
        }
    }

    /// Returns the size of the log on this node, in bytes.
    pub fn log_bytes(&self) -> u64 {
        let commit_state = self.committer.lock_state();
        let Some(consensus) = commit_state.consensus() else {
            return commit_state.wal().map_or(0, |log| log.total_bytes());
        };
        drop(commit_state);
        consensus.log_bytes()
    }

    /// Returns the last applied entry and the replica's state as of it. Returns `None` if the database is not
    /// replicated.
    pub fn applied_member_state(&self) -> Option<(RaftPosition, MemberState)> {
        let commit_state = self.committer.lock_state();
        let index = commit_state.state.applied_index;
        let member = commit_state.member_history.as_ref()?.latest(index);
        Some((RaftPosition { term: member.term, index }, member))
    }

    /// Returns the entry named by the last restart point and the replica's state as of it.
    pub fn restart_point_member_state(&self) -> Option<(RaftPosition, MemberState)> {
        let (index, member) = self.sealer.restart_point_member_state()?;
        Some((RaftPosition { term: member.term, index }, member))
    }

    /// Skips an entry of the replicated log that does not change the shard. `members` is the new membership if the
    /// entry changes it.
    pub fn apply_non_command_entry(&self, position: RaftPosition, members: Option<Bytes>) {
        let mut commit_state = self.committer.lock_state();
        if let Some(state) = next_state(&commit_state, position) {
            self.publish_without_writes(&mut commit_state, position, state, members);
        }
    }

    fn publish_without_writes(
        &self,
        commit_state: &mut CommitState,
        position: RaftPosition,
        state: ShardState,
        members: Option<Bytes>,
    ) {
        commit_state.record_applied(position, state.epoch, members);
        self.publish(commit_state, state);
    }

    /// Proposes a group of work items as one batch, and returns when this node has applied it. The commit state is not
    /// locked meanwhile. Only the committer proposes batches, so the state does not change before this batch is
    /// applied.
    pub(in crate::shard) fn replicate(
        &self,
        consensus: &dyn Consensus,
        work_items: Vec<CommitWork>,
    ) -> Result<Vec<Result<CommitOutcome>>> {
        let mut commit_state = self.committer.lock_state();
        let permit = self.write_permit()?;
        debug_assert!(
            permit.is_of_epoch(commit_state.state.epoch),
            "invariant 21: a batch carries the epoch in which its writes were evaluated"
        );
        let (staged_group, outcomes) = self.stage_group(&mut commit_state, work_items)?;
        if staged_group.entries.is_empty() {
            self.rotate_memtables_if_at_block_end(&mut commit_state, &staged_group.rotations)?;
            return Ok(outcomes);
        }
        assert_eq!(
            staged_group.entries.len(),
            staged_group.replicated_entries.len(),
            "invariant 22: the leader applies the same entries as its followers"
        );
        debug_assert!(
            commit_state.in_flight.is_none() || seeded_bug!("answer_before_commit"),
            "only one batch is in flight at a time"
        );
        let WriteEpoch { id: epoch, next_batch: batch_number } = commit_state.state.epoch;
        commit_state.in_flight =
            Some(InFlightBatch { epoch, batch_number, entries: staged_group.entries });
        drop(commit_state);
        let started_us = self.env.host.clock.monotonic_us();
        let propose_result =
            consensus.propose(encode_batch(epoch, batch_number, &staged_group.replicated_entries));
        self.env.metrics.raft_commits.record_since(started_us, &*self.env.host.clock);
        // The batch has succeeded if this node has applied it, regardless of the result of the proposal.
        let mut commit_state = self.committer.lock_state();
        let responds_early = seeded_bug!("answer_before_commit") && propose_result.is_err();
        if commit_state.last_applied_batch == Some((epoch, batch_number)) || responds_early {
            self.rotate_memtables_if_at_block_end(&mut commit_state, &staged_group.rotations)
                .inspect_err(|error| self.env.poison(error))?;
            return Ok(outcomes);
        }
        commit_state.in_flight = None;
        // If a newer epoch was opened meanwhile, this batch can never be applied, and the newer epoch must stay open.
        if commit_state.state.epoch.id != epoch {
            return Err(not_leader_error());
        }
        if !seeded_bug!("timeout_without_suspending") {
            self.committer.epoch.end();
            consensus.on_epoch_closed();
        }
        Err(match propose_result {
            Ok(()) => not_leader_error(),
            Err(error) if error.code() == Code::NotLeader => error,
            Err(error) => Error::new(
                Code::Timeout,
                format!("the cluster has not confirmed the write, and may still apply it: {error}"),
            ),
        })
    }
}
