//! Group commit. There is no committer thread. A writer that finds no other thread committing commits its own work.
//! Writers that arrive meanwhile wait in the queue; then one of them commits for all that wait. This is the one that
//! completes the next group, or the first one if no more arrive. A server's thread, which collects the writes of many
//! clients, goes before these writers (`committer/collector.rs`).
//!
//! ```text
//!   writer ──► queue ──► stage: number, time, seal ──► log: one write, one sync ──► apply ──► publish
//! ```
//!
//! The state in memory changes only after the log contains the group. So a failed write has no effect, and in mode
//! `sync` no reader sees a record before it is durable.
//!
//! If the committing thread panics, a group may be applied only in part. Its state is never published, and all writes
//! are disabled. The next opening replays the log.

mod collector;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::disk::reserve::ReserveUse;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::memory::Charging;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::sync::{Mutex, MutexGuard};
use crate::host::{batch_delay, supervision};
use crate::shard::Shard;
use crate::shard::commit::call_write_tracker;
use crate::shard::commit::entry_staging::StagedGroup;
use crate::shard::commit::state::{CommitState, LogBackend};
use crate::shard::commit::write_queue::{TicketMessage, WriteQueue, WriteTicket, WriterRole};
use crate::shard::entry::Proposal;
use crate::shard::entry::signed::TreeHead;
use crate::shard::environment::Durability;
use crate::shard::epoch::{EpochWritePermit, LocalEpoch};
use crate::shard::member::MemberHistory;
use crate::shard::placement::transfer::TransferBatch;
use crate::shard::state::ShardState;
use crate::shard::two_phase::TwoPhaseRequest;
use crate::wal::WalWriter;

pub use collector::CommitterRole;

/// Maximum size of a group, so that writing it to the log does not take long.
const GROUP_BYTES_MAX: usize = 4 << 20;

/// Work for the committer.
#[derive(Debug)]
pub enum CommitWork {
    /// Log and apply these records.
    Write(Proposal),
    /// Log and apply all of these transactions, or none. Each can revise the records of those before it, and its commit time is
    /// one microsecond later. The result has the first time, and the first sequence number of each collection in the order of ids.
    Series(Vec<Proposal>),
    /// End the current blocks of these collections with a single entry. Collections without pending records are
    /// skipped. All these blocks together are one consistent state of the database. Returns the first sequence number
    /// after each block.
    Seal(Vec<CollectionId>),
    /// End the current block of a collection and replace its memtable by an empty one.
    RotateMemtable(CollectionId),
    /// A step of two-phase commit.
    TwoPhase(TwoPhaseRequest),
    /// Log these checkpoints before they are signed.
    Sign(Vec<(CollectionId, TreeHead)>),
    /// Log these entries of a moving collection, with the times that they already have.
    Transfer(TransferBatch),
}

impl CommitWork {
    /// Returns the permit of a write.
    pub(in crate::shard) fn permit(&self) -> Option<EpochWritePermit> {
        match self {
            CommitWork::Write(proposal) => Some(proposal.permit()),
            CommitWork::Series(proposals) => proposals.first().map(Proposal::permit),
            _ => None,
        }
    }

    /// Returns the approximate encoded size.
    pub(in crate::shard) fn size_bytes(&self) -> usize {
        match self {
            CommitWork::Write(proposal) => proposal.size_bytes(),
            CommitWork::Series(proposals) => proposals.iter().map(Proposal::size_bytes).sum(),
            CommitWork::Seal(ids) => 128 * ids.len(),
            CommitWork::RotateMemtable(_) => 128,
            CommitWork::TwoPhase(request) => request.size_bytes(),
            CommitWork::Sign(checkpoints) => 64 * checkpoints.len(),
            CommitWork::Transfer(transfer_batch) => transfer_batch.size_bytes(),
        }
    }
}

/// Result of committed work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommitOutcome {
    /// Commit time, in microseconds since the epoch.
    pub time_us: i64,
    /// First sequence number per collection, in the order of the request. For a write, that of its first record. For a
    /// seal, the first one after the block.
    pub first_seqs: Vec<u64>,
}

/// A group that is committed or has failed. Its writers still wait.
struct FinishedGroup {
    tickets: Vec<Arc<WriteTicket>>,
    results: Vec<Result<CommitOutcome>>,
}

impl FinishedGroup {
    fn deliver_results(self) {
        for (ticket, result) in self.tickets.iter().zip(self.results) {
            ticket.deliver(TicketMessage::Done(result));
        }
    }
}

/// The queue of waiting writers, the state with which groups are numbered, and the write epoch of this node.
pub(crate) struct Committer {
    /// The waiting writers, and the role of the committer. It is not held while a group is logged,
    /// so that the next group can form.
    queue: Mutex<WriteQueue>,
    /// The log and the newest applied state. Entries are numbered, applied and published under this
    /// lock.
    commit_state: Mutex<CommitState>,
    /// The epoch in which this node evaluates writes.
    pub(in crate::shard) epoch: LocalEpoch,
    /// Size of the log after the last group or the last recycling, in bytes.
    log_bytes: AtomicU64,
    /// Called once, when the next group is applied but not published yet. Tests panic in it.
    #[cfg(test)]
    pub(crate) before_publish_hook: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Committer {
    /// Creates the committer of a shard in this state. It has no log yet.
    pub(in crate::shard) fn new(
        state: Arc<ShardState>,
        member_history: Option<MemberHistory>,
    ) -> Self {
        Committer {
            queue: Mutex::default(),
            commit_state: Mutex::new(CommitState::new(state, member_history)),
            epoch: LocalEpoch::default(),
            log_bytes: AtomicU64::new(0),
            #[cfg(test)]
            before_publish_hook: Mutex::default(),
        }
    }

    /// Locks the commit state.
    pub fn lock_state(&self) -> MutexGuard<'_, CommitState> {
        self.commit_state.lock()
    }

    /// Returns the cached size of the log, in bytes, without locking the commit state.
    pub(in crate::shard) fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// Adds the size of an applied entry of the replicated log.
    pub(in crate::shard) fn add_replicated_bytes(&self, bytes: u64) {
        self.log_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Sets the size of the log, in bytes.
    pub(in crate::shard) fn set_log_bytes(&self, bytes: u64) {
        self.log_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl Shard {
    /// Commits `work`. Returns when it is logged, applied and visible to readers. In mode `sync` it is also durable.
    pub fn commit(&self, work: CommitWork) -> Result<CommitOutcome> {
        let ticket = WriteTicket::new(work);
        let role = self
            .committer
            .queue
            .lock()
            .add(std::slice::from_ref(&ticket), self.should_wait_for_writers());
        // A server runs a limited number of calls. Those that wait for their turn on a processor would miss the next
        // sync. Large writes keep their turn, because this limits the memory that they use together.
        if matches!(role, WriterRole::AwaitResult) && ticket.is_small() {
            supervision::release_cpu_permit();
        }
        self.wait_for_commit(&ticket, role)
    }

    /// Commits several independent work items. They become one group if they fit. Each has its own result, as from
    /// [`Shard::commit`]. The caller has collected the work of many clients, so this does not wait for more.
    pub fn commit_each(&self, work_items: Vec<CommitWork>) -> Vec<Result<CommitOutcome>> {
        let tickets: Vec<Arc<WriteTicket>> = work_items.into_iter().map(WriteTicket::new).collect();
        let role = self.committer.queue.lock().add(&tickets, false);
        if matches!(role, WriterRole::Lead) {
            self.lead_group_commit();
        }
        tickets.iter().map(|ticket| self.wait_for_commit(ticket, WriterRole::AwaitResult)).collect()
    }

    /// Waits for the result of a ticket. Commits groups meanwhile if the caller gets the role of the committer.
    fn wait_for_commit(&self, ticket: &WriteTicket, mut role: WriterRole) -> Result<CommitOutcome> {
        loop {
            let should_lead = match role {
                WriterRole::AwaitResult => false,
                WriterRole::WaitForGroup(group_number) => self.gather_writers(group_number),
                WriterRole::Lead => true,
            };
            if should_lead {
                self.lead_group_commit();
            }
            match ticket.wait() {
                TicketMessage::Done(result) => {
                    let committed_permit = ticket.permit.filter(|_| result.is_ok());
                    committed_permit.into_iter().for_each(call_write_tracker::record_commit);
                    return result.map_err(|error| self.with_outcome(ticket, error));
                }
                // This writer has become the committer of the group with this number.
                TicketMessage::Lead(group_number) => role = WriterRole::WaitForGroup(group_number),
                TicketMessage::TakeCommitterRole => {
                    unreachable!("the ticket of a collector has no work")
                }
            }
        }
    }

    /// Marks the outcome of a write as unknown if its entry may be in the log. This is so after a proposal without a
    /// result, and after any failure that has disabled writes.
    fn with_outcome(&self, ticket: &WriteTicket, error: Error) -> Error {
        let is_write = ticket.permit.is_some();
        if is_write && (error.code() == Code::Timeout || self.env.check_healthy().is_err()) {
            error.with_unknown_outcome()
        } else {
            error
        }
    }

    /// Commits one group, passes the role of the committer on, and delivers the results.
    fn lead_group_commit(&self) {
        let group = self.commit_next_group();
        self.pass_committer_role(&mut self.committer.queue.lock());
        group.deliver_results();
    }

    /// Commits the next group. The caller has the role of the committer, and loses it only by a panic.
    fn commit_next_group(&self) -> FinishedGroup {
        let _charging = Charging::Exempt.enter();
        let tickets = self.take_group();
        let work_items: Vec<CommitWork> = tickets.iter().map(|ticket| ticket.take_work()).collect();
        // A panic must not keep the role, because all later writers would wait forever.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.commit_group(work_items)));
        let results = outcome.unwrap_or_else(|panic| {
            self.fail_waiting_writers(&tickets);
            resume_unwind(panic)
        });
        FinishedGroup { tickets, results }
    }

    /// Passes the role of the committer to a waiting collector, or else to the first waiting writer.
    fn pass_committer_role(&self, queue: &mut WriteQueue) {
        if let Some(collector) = queue.collectors.pop_front() {
            return collector.deliver(TicketMessage::TakeCommitterRole);
        }
        match queue.waiting.front().cloned() {
            Some(next) if !seeded_bug!("keep_the_role") => {
                next.deliver(TicketMessage::Lead(
                    queue.open_next_group(self.should_wait_for_writers()),
                ));
            }
            _ => queue.has_committer = false,
        }
    }

    /// Disables all writes after a panic of the committer, and releases its role. The writers of `group` and all
    /// waiting writers get the error. None of them gets the role, because the next ticket may belong to the thread
    /// that panicked, which does not wait for it any more.
    fn fail_waiting_writers(&self, group: &[Arc<WriteTicket>]) {
        self.env.poison_after_panic();
        let error = self.env.check_healthy().expect_err("writes were just disabled");
        let waiting = {
            let mut queue = self.committer.queue.lock();
            let waiting = std::mem::take(&mut queue.waiting);
            self.pass_committer_role(&mut queue);
            waiting
        };
        for ticket in group.iter().chain(&waiting) {
            ticket.deliver(TicketMessage::Done(Err(error.duplicate())));
        }
    }

    fn take_group(&self) -> Vec<Arc<WriteTicket>> {
        let mut queue = self.committer.queue.lock();
        let mut bytes = 0;
        let mut count = 0;
        for ticket in &queue.waiting {
            bytes += ticket.size_bytes;
            if count > 0 && bytes > GROUP_BYTES_MAX {
                break;
            }
            count += 1;
        }
        queue.last_group_size = count;
        queue.waiting.drain(..count).collect()
    }

    /// Whether a group waits for more writers. Without a sync, this would take longer than it saves.
    fn should_wait_for_writers(&self) -> bool {
        self.env.durability == Durability::Sync && !self.env.is_in_memory
    }

    /// Lets other threads run until the expected writers wait, or until no more arrive. The writers of the last group
    /// have just been woken. Without this pause they would miss the next group, and on a busy processor all groups
    /// would stay half empty. Returns false if another writer has completed the group and commits it.
    fn gather_writers(&self, group_number: u64) -> bool {
        let queue = || self.committer.queue.lock();
        let Some(expected_count) = queue().expected_writers(group_number) else { return false };
        let waiting_count = || {
            let queue = queue();
            queue.expected_writers(group_number).map_or(expected_count, |_| queue.waiting.len())
        };
        batch_delay::wait_for_batch(
            expected_count,
            expected_count,
            || self.env.host.clock.monotonic_us(),
            waiting_count,
        );
        queue().close_group(group_number)
    }

    fn commit_group(&self, work_items: Vec<CommitWork>) -> Vec<Result<CommitOutcome>> {
        let count = work_items.len();
        let results = self.check_group_fits(&work_items).and_then(|()| {
            let mut commit_state = self.committer.lock_state();
            match commit_state.consensus() {
                None => self.commit_locally(&mut commit_state, work_items),
                Some(consensus) => {
                    drop(commit_state);
                    self.replicate(&*consensus, work_items)
                }
            }
        });
        match results {
            Ok(results) => results,
            Err(error) => (0..count).map(|_| Err(error.duplicate())).collect(),
        }
    }

    /// Refuses a group that would take the part of the disk reserve which Raft and the next start need.
    fn check_group_fits(&self, work_items: &[CommitWork]) -> Result<()> {
        let Some(reserve) = &self.env.disk_reserve else { return Ok(()) };
        let bytes: usize = work_items.iter().map(CommitWork::size_bytes).sum();
        reserve.check_entries_fit(ReserveUse::NewEntry, bytes as u64, || {
            let commit_state = self.committer.lock_state();
            let Some(consensus) = commit_state.consensus() else {
                return commit_state.wal().map_or(0, WalWriter::preallocated_bytes);
            };
            drop(commit_state);
            consensus.log_preallocated_bytes()
        })
    }

    /// Logs and applies a group. Returns one result per work item. An error applies to all of them.
    fn commit_locally(
        &self,
        commit_state: &mut CommitState,
        work_items: Vec<CommitWork>,
    ) -> Result<Vec<Result<CommitOutcome>>> {
        let (staged_group, results) = self.stage_group(commit_state, work_items)?;
        if !staged_group.entries.is_empty() {
            self.write_log(commit_state, &staged_group)?;
            commit_state.track_current_segment();
        }
        self.apply_group(commit_state, staged_group.entries)
            .and_then(|()| {
                self.rotate_memtables_if_at_block_end(commit_state, &staged_group.rotations)
            })
            .inspect_err(|error| self.env.poison(error))?;
        Ok(results)
    }

    /// Numbers the entries of a group and writes them to the buffer of the WAL. In a cluster, the stage keeps them for
    /// the Raft proposal.
    pub(in crate::shard) fn stage_group(
        &self,
        commit_state: &mut CommitState,
        work_items: Vec<CommitWork>,
    ) -> Result<(StagedGroup, Vec<Result<CommitOutcome>>)> {
        self.env.check_healthy()?;
        if matches!(commit_state.backend, LogBackend::Closed) {
            // The call arrived while the database was being closed.
            return Err(not_writable_error(self.env.read_only));
        }
        // The time must be later than that of every earlier group, because commit times order the entries of all
        // collections. It must not be earlier than a generated key, so that the next opening generates greater keys.
        let clock_us = self.env.commit_clock.now_us();
        let time_us = clock_us
            .max(commit_state.state.last_time_us + 1)
            .max(self.env.key_generator.newest_us());
        let mut staged_group = StagedGroup::new(commit_state, work_items.len(), time_us);
        let mut results = Vec::with_capacity(work_items.len());
        for work in work_items {
            // Staging fails only if the log is already unusable. The contents of its buffer must never be written
            // then.
            let staged = self.stage_work(commit_state, &mut staged_group, work);
            results.push(staged.inspect_err(|error| self.env.poison(error))?);
        }
        Ok((staged_group, results))
    }

    fn write_log(&self, commit_state: &mut CommitState, staged_group: &StagedGroup) -> Result<()> {
        let log = commit_state.log_mut().ok_or_else(|| not_writable_error(self.env.read_only))?;
        let bytes_before = log.total_bytes();
        let had_failed = log.is_poisoned();
        let sync = |log: &mut WalWriter| {
            let started_us = self.env.host.clock.monotonic_us();
            let sync_result = log.sync();
            self.env.metrics.log_syncs.record_since(started_us, &*self.env.host.clock);
            sync_result
        };
        let result = log.write().and_then(|()| match self.env.durability {
            Durability::Sync if seeded_bug!("ack_before_sync") => Ok(()),
            Durability::Sync => sync(log),
            _ if staged_group.has_erasure => sync(log),
            Durability::Interval(_) if staged_group.needs_sync => sync(log),
            Durability::Interval(_) => {
                if !self.env.has_unsynced_wal.swap(true, Ordering::AcqRel) {
                    self.env.work_signal.notify();
                }
                Ok(())
            }
            Durability::None => Ok(()),
        });
        debug_assert!(!had_failed || result.is_err(), "invariant 2: a failed log takes no entry");
        if result.is_ok() && (self.env.durability == Durability::Sync || staged_group.has_erasure) {
            assert!(
                log.synced_end() >= log.written_end() || seeded_bug!("ack_before_sync"),
                "invariant 1: an entry in mode `sync`, and any erasure, is durable before it is applied"
            );
        }
        self.committer.set_log_bytes(log.total_bytes());
        self.env.metrics.log_syncs.add_bytes(log.total_bytes().saturating_sub(bytes_before));
        // If the disk was full before anything was written, the log is unchanged. Any other failure disables all
        // writes.
        result.inspect_err(|error| {
            if error.code() != Code::StorageFull || log.is_poisoned() {
                self.env.poison(error);
            }
        })
    }
}

pub(in crate::shard) fn not_writable_error(read_only: bool) -> Error {
    if read_only {
        Error::new(Code::ReadOnly, "the database was opened read-only")
    } else {
        Error::new(Code::Closed, "the database was closed")
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
