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
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::sync::{Mutex, MutexGuard};
use crate::host::{arrivals, supervision};
use crate::shard::Shard;
use crate::shard::commit::logged;
use crate::shard::commit::stage::Stage;
use crate::shard::commit::state::{CommitState, Journal};
use crate::shard::commit::ticket::{Outcome, Queue, Role, Ticket};
use crate::shard::entry::Proposal;
use crate::shard::entry::signed::Signed;
use crate::shard::environment::Durability;
use crate::shard::epoch::{OwnEpoch, Permit};
use crate::shard::member::Trail;
use crate::shard::placement::carried::Carried;
use crate::shard::state::ShardState;
use crate::shard::two_phase::Request;
use crate::wal::LogWriter;

pub use collector::Collector;

/// Maximum size of a group, so that writing it to the log does not take long.
const GROUP_BYTES_MAX: usize = 4 << 20;

/// Work for the committer.
#[derive(Debug)]
pub enum Work {
    /// Log and apply these records.
    Write(Proposal),
    /// End the current blocks of these collections with a single entry. Collections without pending records are
    /// skipped. All these blocks together are one consistent state of the database. Returns the first sequence number
    /// after each block.
    Seal(Vec<CollectionId>),
    /// End the current block of a collection and replace its memtable by an empty one.
    Rotate(CollectionId),
    /// A step of two-phase commit.
    TwoPhase(Request),
    /// Log these checkpoints before they are signed.
    Sign(Vec<(CollectionId, Signed)>),
    /// Log these entries of a moving collection, with the times that they already have.
    Carry(Carried),
}

impl Work {
    /// Returns the permit of a write.
    pub(in crate::shard) fn permit(&self) -> Option<Permit> {
        if let Work::Write(proposal) = self { Some(proposal.permit()) } else { None }
    }

    /// Returns the approximate encoded size.
    pub(in crate::shard) fn bytes(&self) -> usize {
        match self {
            Work::Write(proposal) => proposal.bytes(),
            Work::Seal(ids) => 128 * ids.len(),
            Work::Rotate(_) => 128,
            Work::TwoPhase(request) => request.bytes(),
            Work::Sign(all) => 64 * all.len(),
            Work::Carry(carried) => carried.bytes(),
        }
    }
}

/// Result of committed work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    /// Commit time, in microseconds since the epoch.
    pub time_us: i64,
    /// First sequence number per collection, in the order of the request. For a write, that of its first record. For a
    /// seal, the first one after the block.
    pub first_seqs: Vec<u64>,
}

/// A group that is committed or has failed. Its writers still wait.
struct EndedGroup {
    tickets: Vec<Arc<Ticket>>,
    results: Vec<Result<Committed>>,
}

impl EndedGroup {
    fn deliver(self) {
        for (ticket, result) in self.tickets.iter().zip(self.results) {
            ticket.deliver(Outcome::Done(result));
        }
    }
}

/// The queue of waiting writers, the state with which groups are numbered, and the write epoch of this node.
pub(crate) struct Committer {
    /// The waiting writers, and the role of the committer. It is not held while a group is logged,
    /// so that the next group can form.
    queue: Mutex<Queue>,
    /// The log and the newest applied state. Entries are numbered, applied and published under this
    /// lock.
    commit_state: Mutex<CommitState>,
    /// The epoch in which this node evaluates writes.
    pub(in crate::shard) epoch: OwnEpoch,
    /// Size of the log after the last group or the last recycling, in bytes.
    log_bytes: AtomicU64,
    /// Called once, when the next group is applied but not published yet. Tests panic in it.
    #[cfg(test)]
    pub(crate) before_publish: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Committer {
    /// Creates the committer of a shard in this state. It has no log yet.
    pub(in crate::shard) fn new(state: Arc<ShardState>, trail: Option<Trail>) -> Self {
        Committer {
            queue: Mutex::default(),
            commit_state: Mutex::new(CommitState::new(state, trail)),
            epoch: OwnEpoch::default(),
            log_bytes: AtomicU64::new(0),
            #[cfg(test)]
            before_publish: Mutex::default(),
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
    pub(in crate::shard) fn note_agreed_bytes(&self, bytes: u64) {
        self.log_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Sets the size of the log, in bytes.
    pub(in crate::shard) fn note_log_bytes(&self, bytes: u64) {
        self.log_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl Shard {
    /// Commits `work`. Returns when it is logged, applied and visible to readers. In mode `sync` it is also durable.
    pub fn commit(&self, work: Work) -> Result<Committed> {
        let ticket = Ticket::of(work);
        let role = self.committer.queue.lock().add(std::slice::from_ref(&ticket), self.gathers());
        // A server runs a limited number of calls. Those that wait for a permit would miss the next sync. Large writes
        // keep their permits, which limit their memory.
        if matches!(role, Role::Follow) && ticket.is_small() {
            supervision::rest();
        }
        self.outcome(&ticket, role)
    }

    /// Commits several independent work items. They become one group if they fit. Each has its own result, as from
    /// [`Shard::commit`]. The caller has collected the work of many clients, so this does not wait for more.
    pub fn commit_each(&self, works: Vec<Work>) -> Vec<Result<Committed>> {
        let tickets: Vec<Arc<Ticket>> = works.into_iter().map(Ticket::of).collect();
        let role = self.committer.queue.lock().add(&tickets, false);
        if matches!(role, Role::Lead) {
            self.lead();
        }
        tickets.iter().map(|ticket| self.outcome(ticket, Role::Follow)).collect()
    }

    /// Waits for the result of a ticket. Commits groups meanwhile if the caller gets the role of the committer.
    fn outcome(&self, ticket: &Ticket, mut role: Role) -> Result<Committed> {
        loop {
            let leads = match role {
                Role::Follow => false,
                Role::Gather(group) => self.gather(group),
                Role::Lead => true,
            };
            if leads {
                self.lead();
            }
            match ticket.wait() {
                Outcome::Done(result) => {
                    let written = ticket.permit.filter(|_| result.is_ok());
                    written.into_iter().for_each(logged::note);
                    return result;
                }
                Outcome::Lead(group) => role = Role::Gather(group),
                Outcome::Collect => unreachable!("the ticket of a collector has no work"),
            }
        }
    }

    /// Commits one group, passes the role of the committer on, and delivers the results.
    fn lead(&self) {
        let group = self.commit_next();
        self.pass_role(&mut self.committer.queue.lock());
        group.deliver();
    }

    /// Commits the next group. The caller has the role of the committer, and loses it only by a panic.
    fn commit_next(&self) -> EndedGroup {
        let tickets = self.take_group();
        let works: Vec<Work> = tickets.iter().map(|ticket| ticket.take()).collect();
        // A panic must not keep the role, because all later writers would wait forever.
        let committed = catch_unwind(AssertUnwindSafe(|| self.commit_group(works)));
        let results = committed.unwrap_or_else(|panic| {
            self.refuse_waiting(&tickets);
            resume_unwind(panic)
        });
        EndedGroup { tickets, results }
    }

    /// Passes the role of the committer to a waiting collector, or else to the first waiting writer.
    fn pass_role(&self, queue: &mut Queue) {
        if let Some(collector) = queue.collectors.pop_front() {
            return collector.deliver(Outcome::Collect);
        }
        match queue.waiting.front().cloned() {
            Some(next) if !bug!("keep_the_role") => {
                next.deliver(Outcome::Lead(queue.open_next(self.gathers())));
            }
            _ => queue.led = false,
        }
    }

    /// Disables all writes after a panic of the committer, and releases its role. The writers of `group` and all
    /// waiting writers get the error. None of them gets the role, because the next ticket may belong to the thread
    /// that panicked, which does not wait for it any more.
    fn refuse_waiting(&self, group: &[Arc<Ticket>]) {
        self.env.poison_after_panic();
        let refusal = self.env.check_healthy().expect_err("writes were just disabled");
        let waiting = {
            let mut queue = self.committer.queue.lock();
            let waiting = std::mem::take(&mut queue.waiting);
            self.pass_role(&mut queue);
            waiting
        };
        for ticket in group.iter().chain(&waiting) {
            ticket.deliver(Outcome::Done(Err(refusal.again())));
        }
    }

    fn take_group(&self) -> Vec<Arc<Ticket>> {
        let mut queue = self.committer.queue.lock();
        let mut bytes = 0;
        let mut count = 0;
        for ticket in &queue.waiting {
            bytes += ticket.bytes;
            if count > 0 && bytes > GROUP_BYTES_MAX {
                break;
            }
            count += 1;
        }
        queue.last_group = count;
        queue.waiting.drain(..count).collect()
    }

    /// Whether a group waits for more writers. Without a sync, this would take longer than it saves.
    fn gathers(&self) -> bool {
        self.env.durability == Durability::Sync && !self.env.is_in_memory
    }

    /// Lets other threads run until the expected writers wait, or until no more arrive. The writers of the last group
    /// have just been woken. Without this pause they would miss the next group, and on a busy processor all groups
    /// would stay half empty. Returns false if another writer has completed the group and commits it.
    fn gather(&self, group: u64) -> bool {
        let queue = || self.committer.queue.lock();
        let Some(expected) = queue().awaited(group) else { return false };
        let waiting = || {
            let queue = queue();
            queue.awaited(group).map_or(expected, |_| queue.waiting.len())
        };
        arrivals::gather(expected, expected, || self.env.host.clock.monotonic_us(), waiting);
        queue().close(group)
    }

    fn commit_group(&self, works: Vec<Work>) -> Vec<Result<Committed>> {
        let count = works.len();
        let mut commit_state = self.committer.lock_state();
        let committed = match commit_state.agreement() {
            None => self.try_group(&mut commit_state, works),
            Some(agreement) => {
                drop(commit_state);
                self.agree(&*agreement, works)
            }
        };
        match committed {
            Ok(committed) => committed,
            Err(error) => (0..count).map(|_| Err(error.again())).collect(),
        }
    }

    /// Logs and applies a group. Returns one result per work item. An error applies to all of them.
    fn try_group(
        &self,
        commit_state: &mut CommitState,
        works: Vec<Work>,
    ) -> Result<Vec<Result<Committed>>> {
        let (stage, committed) = self.stage_group(commit_state, works)?;
        if !stage.entries.is_empty() {
            self.write_log(commit_state, &stage)?;
            commit_state.note_segment();
        }
        self.apply_group(commit_state, stage.entries)
            .and_then(|()| self.rotate_group(commit_state, &stage.rotations))
            .inspect_err(|error| self.env.poison(error))?;
        Ok(committed)
    }

    /// Numbers the entries of a group and writes them to the buffer of the WAL. In a cluster, the stage keeps them for
    /// the Raft proposal.
    pub(in crate::shard) fn stage_group(
        &self,
        commit_state: &mut CommitState,
        works: Vec<Work>,
    ) -> Result<(Stage, Vec<Result<Committed>>)> {
        self.env.check_healthy()?;
        if matches!(commit_state.journal, Journal::Closed) {
            // The call arrived while the database was being closed.
            return Err(no_log(self.env.read_only));
        }
        // The time must be later than that of every earlier group, because commit times order the entries of all
        // collections. It must not be earlier than a generated key, so that the next opening generates greater keys.
        let clock_us = self.env.times.now_us();
        let time_us =
            clock_us.max(commit_state.state.last_time_us + 1).max(self.env.keys.newest_us());
        let mut stage = Stage::new(commit_state, works.len(), time_us);
        let mut committed = Vec::with_capacity(works.len());
        for work in works {
            // Staging fails only if the log is already unusable. The contents of its buffer must never be written
            // then.
            let staged = self.stage(commit_state, &mut stage, work);
            committed.push(staged.inspect_err(|error| self.env.poison(error))?);
        }
        Ok((stage, committed))
    }

    fn write_log(&self, commit_state: &mut CommitState, stage: &Stage) -> Result<()> {
        let log = commit_state.log_mut().ok_or_else(|| no_log(self.env.read_only))?;
        let bytes_before = log.total_bytes();
        let sync = |log: &mut LogWriter| {
            let begun_us = self.env.host.clock.monotonic_us();
            let synced = log.sync();
            self.env.efforts.log_syncs.end(begun_us, &*self.env.host.clock);
            synced
        };
        let result = log.write().and_then(|()| match self.env.durability {
            Durability::Sync if bug!("ack_before_sync") => Ok(()),
            Durability::Sync => sync(log),
            _ if stage.erases => sync(log),
            Durability::Interval(_) if stage.built_on => sync(log),
            Durability::Interval(_) => {
                if !self.env.unsynced.swap(true, Ordering::AcqRel) {
                    self.env.work.notify();
                }
                Ok(())
            }
            Durability::None => Ok(()),
        });
        if result.is_ok() && (self.env.durability == Durability::Sync || stage.erases) {
            assert!(
                log.synced_end() >= log.written_end() || bug!("ack_before_sync"),
                "an erasure, and any entry in mode `sync`, is durable before it is applied"
            );
        }
        self.committer.note_log_bytes(log.total_bytes());
        self.env.efforts.log_syncs.wrote(log.total_bytes().saturating_sub(bytes_before));
        // If the disk was full before anything was written, the log is unchanged. Any other failure disables all
        // writes.
        result.inspect_err(|error| {
            if error.code() != Code::StorageFull || log.poisoned() {
                self.env.poison(error);
            }
        })
    }
}

pub(in crate::shard) fn no_log(read_only: bool) -> Error {
    match read_only {
        true => Error::new(Code::ReadOnly, "the database was opened read-only"),
        false => Error::new(Code::Closed, "the database was closed"),
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
