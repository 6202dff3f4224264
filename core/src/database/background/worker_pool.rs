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
use crate::host::threads::spawn_error;
use crate::shard::Shard;
use crate::shard::background::jobs::{NextRun, WorkerKind};
use crate::shard::environment::shared_resources::SharedResources;
use crate::shard::environment::{ShardEnv, Tuning};

const THREAD_KINDS: [WorkerKind; 3] =
    [WorkerKind::Sealer, WorkerKind::TableWorker, WorkerKind::TableWorker];

/// Worker threads, and the resources of the databases that use them. The threads start with the first database, and
/// end when this is dropped.
#[derive(Debug)]
pub(crate) struct WorkerPool {
    shared: Arc<PoolShared>,
}

#[derive(Debug)]
struct PoolShared {
    /// The memory and the open files of all databases, and the signal that wakes the threads.
    resources: Arc<SharedResources>,
    /// Lock order: this mutex, then a slot of a member. It is not held during a round.
    state: Mutex<WorkerPoolState>,
    /// Notified when a thread has ended a round.
    round_ended: Condvar,
}

/// The databases and the threads of a pool, guarded by `PoolShared::state`.
#[derive(Debug, Default)]
struct WorkerPoolState {
    /// The databases, in the order of their numbers.
    members: Vec<Arc<PoolMember>>,
    /// The number of the newest member. Numbers are never reused.
    last_member_id: u64,
    /// The threads that were started, in the order of `THREAD_KINDS`.
    threads: Vec<JoinHandle<()>>,
    /// The number of the database for which each thread works.
    current_members: [Option<u64>; THREAD_KINDS.len()],
    /// Set when the `WorkerPool` is dropped, so that the threads exit.
    is_stopping: bool,
}

/// A database that uses the pool.
struct PoolMember {
    /// Identifies the database in the pool, and gives its position in the round-robin order.
    id: u64,
    /// Its `work_signal` shows whether the database has new work.
    env: Arc<ShardEnv>,
    /// One slot for each thread. Only this thread locks it, and holds the lock for a whole round.
    slots: [Mutex<WorkerSlot>; THREAD_KINDS.len()],
}

impl std::fmt::Debug for PoolMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Member({})", self.id)
    }
}

/// The scheduling state of one thread for one database.
struct WorkerSlot {
    /// Runs the rounds, and reports their state to the health checks of the database.
    worker: Worker,
    /// Notifications, and shortages of memory, that were known before the last round. `None` before the first one.
    seen_wakeup_counts: Option<(u64, u64)>,
    /// When the next round is due without a notification.
    next_round: NextRun,
    /// Whether a round has ended by a panic. Then there are no further ones.
    has_panicked: bool,
}

/// The right of a database to use the threads. Dropping it waits until none of them works for this database.
#[derive(Debug)]
pub(super) struct PoolMembership {
    pool: Arc<WorkerPool>,
    member_id: u64,
}

impl WorkerPool {
    /// Creates resources for databases with these sizes and limits.
    pub fn new(tuning: &Tuning) -> Self {
        let resources = Arc::new(SharedResources::new(tuning));
        let state = Mutex::default();
        let round_ended = Condvar::new();
        WorkerPool { shared: Arc::new(PoolShared { resources, state, round_ended }) }
    }

    /// Returns the resources that the databases share.
    pub fn resources(&self) -> &Arc<SharedResources> {
        &self.shared.resources
    }

    /// Adds a database, and starts the threads if necessary. `stop` interrupts long work.
    pub(super) fn register(
        self: &Arc<Self>,
        shard: &Arc<Shard>,
        stop: &Arc<CancelFlag>,
    ) -> Result<PoolMembership> {
        let mut state = self.shared.state.lock();
        while let Some(name) = THREAD_KINDS.get(state.threads.len()).map(|kind| kind.name()) {
            let shared = self.shared.clone();
            let thread_index = state.threads.len();
            let spawn_result =
                shard.env.host.threads.start(name, Box::new(move || shared.run(thread_index)));
            state.threads.push(spawn_result.map_err(|cause| spawn_error(name, &cause))?);
        }
        let slots = THREAD_KINDS.map(WorkerKind::name).map(|name| {
            let health_index = shard.env.worker_health.register(name);
            let worker =
                Worker { name, health_index, shard: shard.clone(), stop_flag: stop.clone() };
            Mutex::new(WorkerSlot {
                worker,
                seen_wakeup_counts: None,
                next_round: NextRun::Idle,
                has_panicked: false,
            })
        });
        state.last_member_id += 1;
        let member_id = state.last_member_id;
        state.members.push(Arc::new(PoolMember { id: member_id, env: shard.env.clone(), slots }));
        drop(state);
        self.resources().work_signal.notify();
        Ok(PoolMembership { pool: self.clone(), member_id })
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        let threads = {
            let mut state = self.shared.state.lock();
            state.is_stopping = true;
            std::mem::take(&mut state.threads)
        };
        self.shared.resources.work_signal.notify();
        for thread in threads {
            // A round that panicked has already disabled the writes of its database.
            let _ = thread.join();
        }
    }
}

impl Drop for PoolMembership {
    fn drop(&mut self) {
        let shared = &self.pool.shared;
        let mut state = shared.state.lock();
        let index = state.members.iter().position(|member| member.id == self.member_id);
        let member = index.map(|index| state.members.remove(index));
        while state.current_members.contains(&Some(self.member_id)) {
            shared.round_ended.wait(&mut state);
        }
        drop(state);
        drop(member);
    }
}

/// What a thread does next.
enum PoolTask {
    Round(Arc<PoolMember>),
    Wait(Option<Duration>),
    Exit,
}

impl PoolShared {
    fn run(&self, thread_index: usize) {
        let run_round = |worker: &Worker| worker.run_round(THREAD_KINDS[thread_index]);
        let mut last_member_id = 0;
        loop {
            let seen_notifications = self.resources.work_signal.count();
            match self.next_task(thread_index, last_member_id) {
                PoolTask::Round(member) => {
                    last_member_id = member.id;
                    member.slots[thread_index]
                        .lock()
                        .run_round(run_round, self.resources.memory_shortage_count());
                    // A database that leaves must have the last reference to its shard.
                    drop(member);
                    self.state.lock().current_members[thread_index] = None;
                    self.round_ended.notify_all();
                }
                PoolTask::Wait(timeout) => {
                    self.resources.work_signal.wait(seen_notifications, timeout)
                }
                PoolTask::Exit => return,
            }
        }
    }

    /// Chooses the next database with work after `last_member_id`, in round-robin order.
    fn next_task(&self, thread_index: usize, last_member_id: u64) -> PoolTask {
        let mut state = self.state.lock();
        if state.is_stopping {
            return PoolTask::Exit;
        }
        let memory_shortages = self.resources.memory_shortage_count();
        let first_index = state.members.partition_point(|member| member.id <= last_member_id);
        let mut min_wait: Option<Duration> = None;
        for index in (first_index..state.members.len()).chain(0..first_index) {
            let member = state.members[index].clone();
            let time_until_due =
                member.slots[thread_index].lock().time_until_due(&member.env, memory_shortages);
            if time_until_due == Some(Duration::ZERO) {
                state.current_members[thread_index] = Some(member.id);
                return PoolTask::Round(member);
            }
            min_wait = min_wait.into_iter().chain(time_until_due).min();
        }
        PoolTask::Wait(min_wait)
    }
}

impl WorkerSlot {
    /// Returns how long the next round has to wait, unless there is a notification.
    fn time_until_due(&self, env: &ShardEnv, memory_shortages: u64) -> Option<Duration> {
        if self.has_panicked || self.worker.is_stopped() {
            return None;
        }
        if self.seen_wakeup_counts != Some((env.work_signal.count(), memory_shortages)) {
            return Some(Duration::ZERO);
        }
        self.next_round.wait_time(&self.worker.shard)
    }

    fn run_round(&mut self, round: impl FnOnce(&Worker) -> NextRun, memory_shortages: u64) {
        self.seen_wakeup_counts =
            Some((self.worker.shard.env.work_signal.count(), memory_shortages));
        match catch_unwind(AssertUnwindSafe(|| round(&self.worker))) {
            Ok(next) => self.next_round = next,
            Err(_) => {
                self.has_panicked = true;
                self.worker.shard.env.worker_health.mark_stopped(self.worker.health_index);
                self.worker.poison_after_panic();
            }
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
