//! One sealer and two table workers that several databases share. Each thread does one round of work for a database,
//! and then looks for the next one with work. A database whose writes are disabled, or that is being closed, does not
//! stop the others.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use super::Worker;
use crate::error::Result;
use crate::host::cancel::CancelFlag;
use crate::host::sync::thread::JoinHandle;
use crate::host::sync::{Condvar, Mutex};
use crate::host::threads::not_started;
use crate::shard::Shard;
use crate::shard::background::jobs::{Next, Thread};
use crate::shard::environment::resources::Resources;
use crate::shard::environment::{Environment, Tuning};

const THREADS: [Thread; 3] = [Thread::Sealer, Thread::Tables, Thread::Tables];

/// Worker threads, and the resources of the databases that use them. The threads start with the first database, and
/// end when this is dropped.
#[derive(Debug)]
pub(crate) struct Crew {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// The memory and the open files of all databases, and the signal that wakes the threads.
    resources: Arc<Resources>,
    /// Lock order: this mutex, then a slot of a member. It is not held during a round.
    state: Mutex<CrewRoster>,
    /// Notified when a thread has ended a round.
    ended: Condvar,
}

/// The databases and the threads of a pool, guarded by `PoolShared::state`.
#[derive(Debug, Default)]
struct CrewRoster {
    /// The databases, in the order of their numbers.
    members: Vec<Arc<Member>>,
    /// The number of the newest member. Numbers are never reused.
    last_number: u64,
    /// The threads that were started, in the order of `THREADS`.
    threads: Vec<JoinHandle<()>>,
    /// The number of the database for which each thread works.
    busy: [Option<u64>; THREADS.len()],
    /// Set when the `WorkerPool` is dropped, so that the threads exit.
    is_ending: bool,
}

/// A database that uses the pool.
struct Member {
    /// Identifies the database in the pool, and gives its position in the round-robin order.
    number: u64,
    /// Its signal `work` shows whether the database has new work.
    env: Arc<Environment>,
    /// One slot for each thread. Only this thread locks it, and holds the lock for a whole round.
    posts: [Mutex<Post>; THREADS.len()],
}

impl std::fmt::Debug for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Member({})", self.number)
    }
}

/// The scheduling state of one thread for one database.
struct Post {
    /// Runs the rounds, and reports their state to the health checks of the database.
    worker: Worker,
    /// Notifications, and shortages of memory, that were known before the last round. `None` before the first one.
    seen: Option<(u64, u64)>,
    /// When the next round is due without a notification.
    next: Next,
    /// Whether a round has ended by a panic. Then there are no further ones.
    has_panicked: bool,
}

/// The right of a database to use the threads. Dropping it waits until none of them works for this database.
#[derive(Debug)]
pub(super) struct Membership {
    crew: Arc<Crew>,
    number: u64,
}

impl Crew {
    /// Creates resources for databases with these sizes and limits.
    pub fn new(tuning: &Tuning) -> Self {
        let resources = Arc::new(Resources::new(tuning));
        let state = Mutex::default();
        let ended = Condvar::new();
        Crew { shared: Arc::new(Shared { resources, state, ended }) }
    }

    /// Returns the resources that the databases share.
    pub fn resources(&self) -> &Arc<Resources> {
        &self.shared.resources
    }

    /// Adds a database, and starts the threads if necessary. `stop` interrupts long work.
    pub(super) fn join(
        self: &Arc<Self>,
        shard: &Arc<Shard>,
        stop: &Arc<CancelFlag>,
    ) -> Result<Membership> {
        let mut state = self.shared.state.lock();
        while let Some(name) = THREADS.get(state.threads.len()).map(|thread| thread.name()) {
            let shared = self.shared.clone();
            let thread = state.threads.len();
            let started = shard.env.host.threads.start(name, Box::new(move || shared.run(thread)));
            state.threads.push(started.map_err(|cause| not_started(name, &cause))?);
        }
        let posts = THREADS.map(Thread::name).map(|name| {
            let number = shard.env.workers.add(name);
            let worker = Worker { name, number, shard: shard.clone(), stop: stop.clone() };
            Mutex::new(Post { worker, seen: None, next: Next::Idle, has_panicked: false })
        });
        state.last_number += 1;
        let number = state.last_number;
        state.members.push(Arc::new(Member { number, env: shard.env.clone(), posts }));
        drop(state);
        self.resources().work.notify();
        Ok(Membership { crew: self.clone(), number })
    }
}

impl Drop for Crew {
    fn drop(&mut self) {
        let threads = {
            let mut state = self.shared.state.lock();
            state.is_ending = true;
            std::mem::take(&mut state.threads)
        };
        self.shared.resources.work.notify();
        for thread in threads {
            // A round that panicked has already disabled the writes of its database.
            let _ = thread.join();
        }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        let shared = &self.crew.shared;
        let mut state = shared.state.lock();
        let at = state.members.iter().position(|member| member.number == self.number);
        let member = at.map(|at| state.members.remove(at));
        while state.busy.contains(&Some(self.number)) {
            shared.ended.wait(&mut state);
        }
        drop(state);
        drop(member);
    }
}

/// What a thread does next.
enum Task {
    Round(Arc<Member>),
    Wait(Option<Duration>),
    End,
}

impl Shared {
    fn run(&self, thread: usize) {
        let round = |worker: &Worker| worker.round(THREADS[thread]);
        let mut last = 0;
        loop {
            let seen = self.resources.work.seen();
            match self.next(thread, last) {
                Task::Round(member) => {
                    last = member.number;
                    member.posts[thread].lock().work(round, self.resources.shortages());
                    // A database that leaves must have the last reference to its shard.
                    drop(member);
                    self.state.lock().busy[thread] = None;
                    self.ended.notify_all();
                }
                Task::Wait(length) => self.resources.work.wait(seen, length),
                Task::End => return,
            }
        }
    }

    /// Chooses the next database with work after `last_member`, in round-robin order.
    fn next(&self, thread: usize, last: u64) -> Task {
        let mut state = self.state.lock();
        if state.is_ending {
            return Task::End;
        }
        let shortages = self.resources.shortages();
        let first = state.members.partition_point(|member| member.number <= last);
        let mut wait: Option<Duration> = None;
        for at in (first..state.members.len()).chain(0..first) {
            let member = state.members[at].clone();
            let due = member.posts[thread].lock().due_in(&member.env, shortages);
            if due == Some(Duration::ZERO) {
                state.busy[thread] = Some(member.number);
                return Task::Round(member);
            }
            wait = wait.into_iter().chain(due).min();
        }
        Task::Wait(wait)
    }
}

impl Post {
    /// Returns how long the next round has to wait, unless there is a notification.
    fn due_in(&self, env: &Environment, shortages: u64) -> Option<Duration> {
        if self.has_panicked || self.worker.is_stopped() {
            return None;
        }
        if self.seen != Some((env.work.seen(), shortages)) {
            return Some(Duration::ZERO);
        }
        self.next.wait(&self.worker.shard)
    }

    fn work(&mut self, round: impl FnOnce(&Worker) -> Next, shortages: u64) {
        self.seen = Some((self.worker.shard.env.work.seen(), shortages));
        match catch_unwind(AssertUnwindSafe(|| round(&self.worker))) {
            Ok(next) => self.next = next,
            Err(_) => {
                self.has_panicked = true;
                self.worker.shard.env.workers.ended(self.worker.number);
                self.worker.note_panic();
            }
        }
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
