//! The commit state: the log that entries are written to, and the state after the last applied entry.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::Result;
use crate::shard::epoch::Epoch;
use crate::shard::member::{LogPosition, Member, Trail};
use crate::shard::replica::agreement::{Flight, ReplicaGroup};
use crate::shard::state::ShardState;
use crate::wal::LogWriter;

/// Destination of a shard's entries before they are applied.
#[derive(Default)]
pub enum Journal {
    /// None: the database is read-only or closed.
    #[default]
    Closed,
    /// The shard's own log.
    Own(Box<LogWriter>),
    /// A group of replicas, which may reject entries.
    Agreed(ReplicaGroup),
}

/// State that only one thread uses at a time: the committer, or the thread that applies replicated entries.
/// The mutex `Committer::commit_state` guards it.
pub struct CommitState {
    /// Destination of new entries.
    pub journal: Journal,
    /// The last applied state.
    pub(in crate::shard) state: Arc<ShardState>,
    /// The batch that was proposed to the replicas and is not applied yet.
    pub(in crate::shard) flight: Option<Flight>,
    /// Epoch and number of this node's last applied batch.
    pub(in crate::shard) landed: Option<(u64, u32)>,
    /// The replica's term, epoch and members for the next restart point. `None` if the database is not replicated.
    pub(in crate::shard) trail: Option<Trail>,
    /// Generation and first entry of each log segment that is not recycled yet, oldest first.
    generations: VecDeque<(u64, u64)>,
}

impl CommitState {
    /// Creates the commit state of a shard whose published state is `state`. It has no log yet.
    pub(in crate::shard) fn new(state: Arc<ShardState>, trail: Option<Trail>) -> Self {
        CommitState {
            journal: Journal::Closed,
            state,
            flight: None,
            landed: None,
            trail,
            generations: VecDeque::new(),
        }
    }

    /// Returns the shard's own log, if it has one.
    pub fn log(&self) -> Option<&LogWriter> {
        if let Journal::Own(log) = &self.journal { Some(log) } else { None }
    }

    /// Returns the shard's own log for writing, if it has one.
    pub fn log_mut(&mut self) -> Option<&mut LogWriter> {
        if let Journal::Own(log) = &mut self.journal { Some(log) } else { None }
    }

    /// Closes the backend, so that nothing can be logged any more. Returns the shard's WAL, if it has one.
    pub fn take_log(&mut self) -> Option<LogWriter> {
        match std::mem::take(&mut self.journal) {
            Journal::Own(log) => Some(*log),
            Journal::Closed | Journal::Agreed(_) => None,
        }
    }

    /// Records an applied entry of the replicated log, the epoch after it, and the new members if the entry changes
    /// them.
    pub(in crate::shard) fn note(
        &mut self,
        position: LogPosition,
        epoch: Epoch,
        members: Option<Bytes>,
    ) {
        if let Some(trail) = &mut self.trail {
            trail.note(position, epoch, members);
        }
    }

    /// Returns the replica's state as of the entry at `applied`. The ledgers may contain effects of entries up to
    /// `last_applied`. Returns `None` if the database is not replicated.
    pub(in crate::shard) fn member_at(&mut self, applied: u64, seen: u64) -> Option<Member> {
        self.trail.as_mut().map(|trail| trail.advance(applied, seen))
    }

    /// Records that the entry at `index` is in log segment `generation`.
    pub(in crate::shard) fn note_generation(&mut self, generation: u64, index: u64) {
        if self.generations.back().is_none_or(|(newest, _)| *newest < generation) {
            self.generations.push_back((generation, index));
        }
    }

    /// Records that the entries after the last applied one are in the current segment of the shard's own log. Call
    /// this only when they are written: if the disk has no space for a new segment, smaller entries can follow in the
    /// old one.
    pub(in crate::shard) fn note_segment(&mut self) {
        if let Some(generation) = self.log().map(LogWriter::current_generation) {
            self.note_generation(generation, self.state.applied + 1);
        }
    }

    /// Begins a new segment of the shard's own log unless the current one is short. The next restart point can then
    /// recycle all segments with entries.
    pub(in crate::shard) fn begin_log_segment(&mut self) -> Result<()> {
        let Journal::Own(log) = &mut self.journal else { return Ok(()) };
        log.begin_segment()?;
        self.note_segment();
        Ok(())
    }

    /// Begins a new segment of the shard's own log in a new file (see [`LogWriter::begin_new_file`]).
    pub(in crate::shard) fn begin_log_file(&mut self) -> Result<()> {
        let Journal::Own(log) = &mut self.journal else { return Ok(()) };
        log.begin_new_file()?;
        self.note_segment();
        Ok(())
    }

    /// Whether [`CommitState::retire_log`] would recycle a segment.
    pub(in crate::shard) fn can_retire_log(&self, index: u64) -> bool {
        self.generations.get(1).is_some_and(|(_, first)| *first <= index)
    }

    /// Recycles the log segments that contain no entry from `index` on.
    pub(in crate::shard) fn retire_log(&mut self, index: u64) -> Result<()> {
        let needed = self.needed_generation(index);
        let Journal::Own(log) = &mut self.journal else { return Ok(()) };
        log.retire(needed)
    }

    /// Returns the generation of the oldest log segment with an entry from `index` on. `u64::MAX` if there is none.
    pub(in crate::shard) fn needed_generation(&mut self, index: u64) -> u64 {
        while self.generations.get(1).is_some_and(|(_, first)| *first <= index) {
            self.generations.pop_front();
        }
        self.generations.front().map_or(u64::MAX, |(generation, _)| *generation)
    }
}
