//! The committer's queue: callers that wait for their work to be committed.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::error::Result;
use crate::host::sync::{Condvar, Mutex};
use crate::host::{archive_bypass, non_blocking};
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::epoch::EpochWritePermit;

/// A group of this size does not wait for more callers. Writing and syncing it takes much longer than the sync that
/// the others would share.
const SMALL_GROUP_BYTES: usize = 64 << 10;

/// Message to a waiting caller.
pub(in crate::shard) enum TicketMessage {
    /// The result of the caller's work.
    Done(Result<CommitOutcome>),
    /// The caller has to commit the group with this number, for itself and for the others in the queue, unless another
    /// caller does this first.
    Lead(u64),
    /// The caller is a collector (a server's thread that gathers the writes of many clients), and now has the
    /// role of the committer.
    TakeCommitterRole,
}

/// What a caller has to do after it was added to the queue.
pub(in crate::shard) enum WriterRole {
    /// Wait. Another thread commits its work.
    AwaitResult,
    /// Wait until the group with this number is complete or no more callers arrive. Then commit it, unless another
    /// caller does this first.
    WaitForGroup(u64),
    /// Commit the group.
    Lead,
}

/// A waiting caller. The default is a collector, which has no work yet.
#[derive(Default)]
pub(in crate::shard) struct WriteTicket {
    /// The permit of a write.
    pub permit: Option<EpochWritePermit>,
    /// Approximate encoded size of the work.
    pub size_bytes: usize,
    /// The thread that commits the group takes it out, exactly once.
    work: Mutex<Option<CommitWork>>,
    /// Another thread stores a message here, and the waiting caller takes it.
    message: Mutex<Option<TicketMessage>>,
    /// Wakes the caller after `message` was set.
    signal: Condvar,
}

impl WriteTicket {
    pub fn new(work: CommitWork) -> Arc<WriteTicket> {
        debug_assert!(
            !non_blocking::is_attempt_active() && !archive_bypass::is_active(),
            "invariant 24: an attempt that can be abandoned commits nothing"
        );
        let permit = work.permit();
        let bytes = work.size_bytes();
        let signal = Condvar::new();
        let work = Mutex::new(Some(work));
        let message = Mutex::new(None);
        Arc::new(WriteTicket { permit, size_bytes: bytes, work, message, signal })
    }

    /// Whether the work needs little memory.
    pub fn is_small(&self) -> bool {
        self.size_bytes < SMALL_GROUP_BYTES
    }

    /// Takes the work out of the ticket. May be called only once.
    pub fn take_work(&self) -> CommitWork {
        self.work.lock().take().expect("taken once")
    }

    pub fn deliver(&self, message: TicketMessage) {
        *self.message.lock() = Some(message);
        self.signal.notify_one();
    }

    pub fn wait(&self) -> TicketMessage {
        let mut message = self.message.lock();
        loop {
            match message.take() {
                Some(message) => return message,
                None => self.signal.wait(&mut message),
            }
        }
    }
}

/// The waiting callers, and the state of the next group.
/// The mutex `Committer::queue` guards it.
#[derive(Default)]
pub(in crate::shard) struct WriteQueue {
    /// The work that belongs to no group yet, in the order of arrival.
    pub waiting: VecDeque<Arc<WriteTicket>>,
    /// The collectors that wait for the role of the committer.
    pub collectors: VecDeque<Arc<WriteTicket>>,
    /// Whether a thread commits a group or is going to.
    pub has_committer: bool,
    /// Number of the next group.
    group_number: u64,
    /// The number of callers with which the next group is complete. 0 while a group is committed, and without callers.
    expected_writers: usize,
    /// Number of work items in the last group.
    pub last_group_size: usize,
}

impl WriteQueue {
    /// Adds callers. If they complete the group, they have to commit it at once: they are running, but the thread that
    /// waits for them may have no processor. With `waits_for_writers`, the first caller waits until as many as in the
    /// last group have arrived.
    pub fn add(&mut self, tickets: &[Arc<WriteTicket>], waits_for_writers: bool) -> WriterRole {
        if tickets.is_empty() {
            return WriterRole::AwaitResult;
        }
        self.waiting.extend(tickets.iter().cloned());
        let opened_group =
            (!self.has_committer).then(|| self.open_group(waits_for_writers, self.last_group_size));
        if self.expected_writers > 0 && self.waiting.len() >= self.expected_writers {
            self.expected_writers = 0;
            return WriterRole::Lead;
        }
        opened_group.map_or(WriterRole::AwaitResult, WriterRole::WaitForGroup)
    }

    /// Gives the role of the committer to a collector, also if a caller has it who still waits for others. If a group
    /// is in progress, returns the ticket with which the collector has to wait.
    pub fn add_collector(&mut self) -> Option<Arc<WriteTicket>> {
        if !self.has_committer || self.expected_writers > 0 {
            self.has_committer = true;
            self.expected_writers = 0;
            return None;
        }
        let ticket = Arc::new(WriteTicket::default());
        self.collectors.push_back(ticket.clone());
        Some(ticket)
    }

    /// Begins to collect the next group, with which `expected_count` callers are likely to wait. Returns its number.
    pub fn open_group(&mut self, waits_for_writers: bool, expected_count: usize) -> u64 {
        self.has_committer = true;
        self.group_number += 1;
        let bytes = || self.waiting.iter().map(|ticket| ticket.size_bytes).sum::<usize>();
        let should_wait = waits_for_writers && expected_count > 1 && bytes() < SMALL_GROUP_BYTES;
        self.expected_writers = if should_wait { expected_count } else { 1 };
        self.group_number
    }

    /// Begins to collect the next group after the last one is committed, and before its callers get their results.
    /// These are likely to call again at once, and then wait together with those that have arrived meanwhile. Without
    /// them, two halves of the callers would take turns, and each sync would serve one half.
    pub fn open_next_group(&mut self, waits_for_writers: bool) -> u64 {
        self.open_group(waits_for_writers, self.waiting.len() + self.last_group_size)
    }

    /// Returns the number of callers that complete `group_number`, or `None` if another caller commits it.
    pub fn expected_writers(&self, group_number: u64) -> Option<usize> {
        (self.group_number == group_number && self.expected_writers > 0)
            .then_some(self.expected_writers)
    }

    /// Ends the collection of `group_number`, so that the caller can commit it. Returns false if another caller does this.
    pub fn close_group(&mut self, group_number: u64) -> bool {
        let is_open = self.expected_writers(group_number).is_some();
        if is_open {
            self.expected_writers = 0;
        }
        is_open
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;

    #[test]
    fn the_caller_that_completes_a_group_commits_it() {
        let tickets: Vec<Arc<WriteTicket>> =
            (0..4).map(|_| WriteTicket::new(CommitWork::Seal(Vec::new()))).collect();
        let mut queue = WriteQueue { last_group_size: 3, ..WriteQueue::default() };
        let WriterRole::WaitForGroup(group_number) = queue.add(&tickets[..1], true) else {
            panic!("the first caller waits for two others");
        };
        assert!(matches!(queue.add(&tickets[1..2], true), WriterRole::AwaitResult));
        assert_eq!(queue.expected_writers(group_number), Some(3));
        assert!(matches!(queue.add(&tickets[2..3], true), WriterRole::Lead));
        assert!(!queue.close_group(group_number), "the group is already committed");
        assert!(matches!(queue.add(&tickets[3..], true), WriterRole::AwaitResult));
        let next_group_number = queue.open_group(true, 1);
        assert!(queue.close_group(next_group_number), "the first caller commits if no more arrive");
    }

    #[test]
    fn a_collector_takes_over_a_group_that_has_not_begun_and_waits_for_one_that_has() {
        let mut queue = WriteQueue { last_group_size: 3, ..WriteQueue::default() };
        let ticket = || [WriteTicket::new(CommitWork::Seal(Vec::new()))];
        let WriterRole::WaitForGroup(group_number) = queue.add(&ticket(), true) else {
            panic!("the first caller waits for two others");
        };
        assert!(queue.add_collector().is_none());
        assert!(!queue.close_group(group_number), "the collector commits the group");
        for _ in 0..3 {
            assert!(matches!(queue.add(&ticket(), true), WriterRole::AwaitResult));
        }
        assert!(queue.add_collector().is_some());
    }

    #[test]
    fn callers_that_arrived_during_a_commit_wait_for_those_of_the_committed_group() {
        let ticket = || WriteTicket::new(CommitWork::Seal(Vec::new()));
        let mut queue =
            WriteQueue { has_committer: true, last_group_size: 2, ..WriteQueue::default() };
        assert!(matches!(queue.add(&[ticket(), ticket()], true), WriterRole::AwaitResult));
        let next_group_number = queue.open_next_group(true);
        assert_eq!(queue.expected_writers(next_group_number), Some(4));
        assert!(matches!(queue.add(&[ticket()], true), WriterRole::AwaitResult));
        assert!(matches!(queue.add(&[ticket()], true), WriterRole::Lead));
        queue.open_next_group(false);
        assert!(
            matches!(queue.add(&[ticket()], false), WriterRole::Lead),
            "without a sync, no group waits"
        );
    }
}
