//! The commit state: the log that entries are written to, and the state after the last applied entry.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::Result;
use crate::shard::epoch::WriteEpoch;
use crate::shard::member::{MemberHistory, MemberState, RaftPosition};
use crate::shard::replica::consensus::{InFlightBatch, ReplicaGroup};
use crate::shard::state::ShardState;
use crate::wal::WalWriter;

/// Destination of a shard's entries before they are applied.
#[derive(Default)]
pub enum LogBackend {
    /// None: the database is read-only or closed.
    #[default]
    Closed,
    /// The shard's own log.
    Wal(Box<WalWriter>),
    /// A group of replicas, which may reject entries.
    Replicated(ReplicaGroup),
}

/// State that only one thread uses at a time: the committer, or the thread that applies replicated entries.
/// The mutex `Committer::commit_state` guards it.
pub struct CommitState {
    /// Destination of new entries.
    pub backend: LogBackend,
    /// The last applied state.
    pub(in crate::shard) state: Arc<ShardState>,
    /// The batch that was proposed to the replicas and is not applied yet.
    pub(in crate::shard) in_flight: Option<InFlightBatch>,
    /// Epoch and number of this node's last applied batch.
    pub(in crate::shard) last_applied_batch: Option<(u64, u32)>,
    /// The replica's term, epoch and members for the next restart point. `None` if the database is not replicated.
    pub(in crate::shard) member_history: Option<MemberHistory>,
    /// Generation and first entry of each log segment that is not recycled yet, oldest first.
    wal_segments: VecDeque<(u64, u64)>,
}

impl CommitState {
    /// Creates the commit state of a shard whose published state is `state`. It has no log yet.
    pub(in crate::shard) fn new(
        state: Arc<ShardState>,
        member_history: Option<MemberHistory>,
    ) -> Self {
        CommitState {
            backend: LogBackend::Closed,
            state,
            in_flight: None,
            last_applied_batch: None,
            member_history,
            wal_segments: VecDeque::new(),
        }
    }

    /// Returns the shard's own log, if it has one.
    pub fn wal(&self) -> Option<&WalWriter> {
        if let LogBackend::Wal(log) = &self.backend { Some(log) } else { None }
    }

    /// Returns the shard's own log for writing, if it has one.
    pub fn log_mut(&mut self) -> Option<&mut WalWriter> {
        if let LogBackend::Wal(log) = &mut self.backend { Some(log) } else { None }
    }

    /// Closes the backend, so that nothing can be logged any more. Returns the shard's WAL, if it has one.
    pub fn take_log(&mut self) -> Option<WalWriter> {
        match std::mem::take(&mut self.backend) {
            LogBackend::Wal(log) => Some(*log),
            LogBackend::Closed | LogBackend::Replicated(_) => None,
        }
    }

    /// Records an applied entry of the replicated log, the epoch after it, and the new members if the entry changes
    /// them.
    pub(in crate::shard) fn record_applied(
        &mut self,
        position: RaftPosition,
        epoch: WriteEpoch,
        members: Option<Bytes>,
    ) {
        if let Some(member_history) = &mut self.member_history {
            member_history.record(position, epoch, members);
        }
    }

    /// Returns the replica's state as of the entry at `applied_index`. The ledgers may contain effects of entries
    /// up to `last_applied_index`. Returns `None` if the database is not replicated.
    pub(in crate::shard) fn member_state_at(
        &mut self,
        applied_index: u64,
        last_applied_index: u64,
    ) -> Option<MemberState> {
        self.member_history
            .as_mut()
            .map(|member_history| member_history.advance_to(applied_index, last_applied_index))
    }

    /// Records that the entry at `index` is in log segment `generation`.
    pub(in crate::shard) fn track_segment(&mut self, generation: u64, index: u64) {
        if self.wal_segments.back().is_none_or(|(newest, _)| *newest < generation) {
            self.wal_segments.push_back((generation, index));
        }
    }

    /// Records that the entries after the last applied one are in the current segment of the shard's own log. Call
    /// this only when they are written: if the disk has no space for a new segment, smaller entries can follow in the
    /// old one.
    pub(in crate::shard) fn track_current_segment(&mut self) {
        if let Some(generation) = self.wal().map(WalWriter::current_generation) {
            self.track_segment(generation, self.state.applied_index + 1);
        }
    }

    /// Begins a new segment of the shard's own log unless the current one is short. The next restart point can then
    /// recycle all segments with entries.
    pub(in crate::shard) fn begin_log_segment(&mut self) -> Result<()> {
        let LogBackend::Wal(log) = &mut self.backend else { return Ok(()) };
        log.rotate_unless_short()?;
        self.track_current_segment();
        Ok(())
    }

    /// Begins a new segment of the shard's own log in a new file (see [`WalWriter::rotate_without_reuse`]).
    pub(in crate::shard) fn begin_log_segment_in_new_file(&mut self) -> Result<()> {
        let LogBackend::Wal(log) = &mut self.backend else { return Ok(()) };
        log.rotate_without_reuse()?;
        self.track_current_segment();
        Ok(())
    }

    /// Whether [`CommitState::recycle_log_segments`] would recycle a segment.
    pub(in crate::shard) fn can_recycle_log_segment(&self, index: u64) -> bool {
        self.wal_segments.get(1).is_some_and(|(_, first)| *first <= index)
    }

    /// Recycles the log segments that contain no entry from `index` on.
    pub(in crate::shard) fn recycle_log_segments(&mut self, index: u64) -> Result<()> {
        let oldest_generation = self.oldest_needed_wal_generation(index);
        let LogBackend::Wal(log) = &mut self.backend else { return Ok(()) };
        log.retire(oldest_generation)
    }

    /// Returns the generation of the oldest log segment with an entry from `index` on. `u64::MAX` if there is none.
    pub(in crate::shard) fn oldest_needed_wal_generation(&mut self, index: u64) -> u64 {
        while self.wal_segments.get(1).is_some_and(|(_, first)| *first <= index) {
            self.wal_segments.pop_front();
        }
        self.wal_segments.front().map_or(u64::MAX, |(generation, _)| *generation)
    }
}
