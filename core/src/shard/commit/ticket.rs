//! The committer's queue: callers that wait for their work to be committed.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::error::Result;
use crate::host::sync::{Condvar, Mutex};
use crate::shard::commit::committer::{Committed, Work};
use crate::shard::epoch::Permit;

/// A group of this size does not wait for more callers. Writing and syncing it takes much longer than the sync that
/// the others would share.
const SMALL_GROUP_BYTES: usize = 64 << 10;

/// Message to a waiting caller.
pub(in crate::shard) enum Outcome {
    /// The result of the caller's work.
    Done(Result<Committed>),
    /// The caller has to commit the group with this number, for itself and for the others in the queue, unless another
    /// caller does this first.
    Lead(u64),
    /// The caller is a collector, and has the role of the committer.
    Collect,
}

/// What a caller has to do after it was added to the queue.
pub(in crate::shard) enum Role {
    /// Wait. Another thread commits its work.
    Follow,
    /// Wait until the group with this number is complete or no more callers arrive. Then commit it, unless another
    /// caller does this first.
    Gather(u64),
    /// Commit the group.
    Lead,
}

/// A waiting caller. The default is a collector, which has no work yet.
#[derive(Default)]
pub(in crate::shard) struct Ticket {
    /// The permit of a write.
    pub permit: Option<Permit>,
    /// Approximate encoded size of the work.
    pub bytes: usize,
    /// The thread that commits the group takes it out, exactly once.
    work: Mutex<Option<Work>>,
    /// Another thread stores a message here, and the waiting caller takes it.
    outcome: Mutex<Option<Outcome>>,
    /// Wakes the caller after `outcome` was set.
    signal: Condvar,
}

impl Ticket {
    pub fn of(work: Work) -> Arc<Ticket> {
        let permit = work.permit();
        let bytes = work.bytes();
        let signal = Condvar::new();
        let work = Mutex::new(Some(work));
        let outcome = Mutex::new(None);
        Arc::new(Ticket { permit, bytes, work, outcome, signal })
    }

    /// Whether the work needs little memory.
    pub fn is_small(&self) -> bool {
        self.bytes < SMALL_GROUP_BYTES
    }

    /// Takes the work out of the ticket. May be called only once.
    pub fn take(&self) -> Work {
        self.work.lock().take().expect("taken once")
    }

    pub fn deliver(&self, outcome: Outcome) {
        *self.outcome.lock() = Some(outcome);
        self.signal.notify_one();
    }

    pub fn wait(&self) -> Outcome {
        let mut outcome = self.outcome.lock();
        loop {
            match outcome.take() {
                Some(outcome) => return outcome,
                None => self.signal.wait(&mut outcome),
            }
        }
    }
}

/// The waiting callers, and the state of the next group.
/// The mutex `Committer::queue` guards it.
#[derive(Default)]
pub(in crate::shard) struct Queue {
    /// The work that belongs to no group yet, in the order of arrival.
    pub waiting: VecDeque<Arc<Ticket>>,
    /// The collectors that wait for the role of the committer.
    pub collectors: VecDeque<Arc<Ticket>>,
    /// Whether a thread commits a group or is going to.
    pub led: bool,
    /// Number of the next group.
    group: u64,
    /// The number of callers with which the next group is complete. 0 while a group is committed, and without callers.
    awaited: usize,
    /// Number of work items in the last group.
    pub last_group: usize,
}

impl Queue {
    /// Adds callers. If they complete the group, they have to commit it at once: they are running, but the thread that
    /// waits for them may have no processor. With `waits_for_writers`, the first caller waits until as many as in the
    /// last group have arrived.
    pub fn add(&mut self, tickets: &[Arc<Ticket>], gathers: bool) -> Role {
        if tickets.is_empty() {
            return Role::Follow;
        }
        self.waiting.extend(tickets.iter().cloned());
        let first = (!self.led).then(|| self.open(gathers, self.last_group));
        if self.awaited > 0 && self.waiting.len() >= self.awaited {
            self.awaited = 0;
            return Role::Lead;
        }
        first.map_or(Role::Follow, Role::Gather)
    }

    /// Gives the role of the committer to a collector, also if a caller has it who still waits for others. If a group
    /// is in progress, returns the ticket with which the collector has to wait.
    pub fn add_collector(&mut self) -> Option<Arc<Ticket>> {
        if !self.led || self.awaited > 0 {
            self.led = true;
            self.awaited = 0;
            return None;
        }
        let ticket = Arc::new(Ticket::default());
        self.collectors.push_back(ticket.clone());
        Some(ticket)
    }

    /// Begins to collect the next group, with which `expected` callers are likely to wait. Returns its number.
    pub fn open(&mut self, gathers: bool, expected: usize) -> u64 {
        self.led = true;
        self.group += 1;
        let bytes = || self.waiting.iter().map(|ticket| ticket.bytes).sum::<usize>();
        let is_awaited = gathers && expected > 1 && bytes() < SMALL_GROUP_BYTES;
        self.awaited = if is_awaited { expected } else { 1 };
        self.group
    }

    /// Begins to collect the next group after the last one is committed, and before its callers get their results.
    /// These are likely to call again at once, and then wait together with those that have arrived meanwhile. Without
    /// them, two halves of the callers would take turns, and each sync would serve one half.
    pub fn open_next(&mut self, gathers: bool) -> u64 {
        self.open(gathers, self.waiting.len() + self.last_group)
    }

    /// Returns the number of callers that complete `group`, or `None` if another caller commits it.
    pub fn awaited(&self, group: u64) -> Option<usize> {
        (self.group == group && self.awaited > 0).then_some(self.awaited)
    }

    /// Ends the collection of `group`, so that the caller can commit it. Returns false if another caller does this.
    pub fn close(&mut self, group: u64) -> bool {
        let is_open = self.awaited(group).is_some();
        if is_open {
            self.awaited = 0;
        }
        is_open
    }
}

#[cfg(all(test, not(explored)))]
mod tests {
    use super::*;

    #[test]
    fn the_caller_that_completes_a_group_commits_it() {
        let tickets: Vec<Arc<Ticket>> =
            (0..4).map(|_| Ticket::of(Work::Seal(Vec::new()))).collect();
        let mut queue = Queue { last_group: 3, ..Queue::default() };
        let Role::Gather(group) = queue.add(&tickets[..1], true) else {
            panic!("the first caller waits for two others");
        };
        assert!(matches!(queue.add(&tickets[1..2], true), Role::Follow));
        assert_eq!(queue.awaited(group), Some(3));
        assert!(matches!(queue.add(&tickets[2..3], true), Role::Lead));
        assert!(!queue.close(group), "the group is already committed");
        assert!(matches!(queue.add(&tickets[3..], true), Role::Follow));
        let next = queue.open(true, 1);
        assert!(queue.close(next), "the first caller commits if no more arrive");
    }

    #[test]
    fn a_collector_takes_over_a_group_that_has_not_begun_and_waits_for_one_that_has() {
        let mut queue = Queue { last_group: 3, ..Queue::default() };
        let ticket = || [Ticket::of(Work::Seal(Vec::new()))];
        let Role::Gather(group) = queue.add(&ticket(), true) else {
            panic!("the first caller waits for two others");
        };
        assert!(queue.add_collector().is_none());
        assert!(!queue.close(group), "the collector commits the group");
        for _ in 0..3 {
            assert!(matches!(queue.add(&ticket(), true), Role::Follow));
        }
        assert!(queue.add_collector().is_some());
    }

    #[test]
    fn callers_that_arrived_during_a_commit_wait_for_those_of_the_committed_group() {
        let ticket = || Ticket::of(Work::Seal(Vec::new()));
        let mut queue = Queue { led: true, last_group: 2, ..Queue::default() };
        assert!(matches!(queue.add(&[ticket(), ticket()], true), Role::Follow));
        let next = queue.open_next(true);
        assert_eq!(queue.awaited(next), Some(4));
        assert!(matches!(queue.add(&[ticket()], true), Role::Follow));
        assert!(matches!(queue.add(&[ticket()], true), Role::Lead));
        queue.open_next(false);
        assert!(
            matches!(queue.add(&[ticket()], false), Role::Lead),
            "without a sync, no group waits"
        );
    }
}
