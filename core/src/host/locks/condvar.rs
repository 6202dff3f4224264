//! The condition variable. That of the standard library would lock the mutex again without joining its line, and can wake
//! threads in any order. So each condition variable here has its own queue.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use super::MutexGuard;

/// A condition variable. Waiting threads are woken in their order, and only by a notification or their timeout.
#[derive(Debug, Default)]
pub struct Condvar {
    /// The waiting threads, oldest first. It is locked after the mutex of the condition, and
    /// released before a thread is woken.
    queue: std::sync::Mutex<VecDeque<Arc<Waiter>>>,
    /// Lets a notification skip the lock of an empty queue. A thread sets it while it holds the mutex of the
    /// condition.
    has_waiters: AtomicBool,
}

#[derive(Debug)]
struct Waiter {
    /// The thread that a notification unparks.
    thread: Thread,
    /// Set before the thread is unparked, so that it can recognise a spurious wakeup.
    is_woken: AtomicBool,
}

impl Waiter {
    fn wake(&self) {
        self.is_woken.store(true, Ordering::Release);
        self.thread.unpark();
    }

    fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::Acquire)
    }
}

impl Condvar {
    /// A condition variable without waiting threads.
    pub fn new() -> Self {
        Condvar::default()
    }

    /// Releases the mutex, waits for a notification, and locks the mutex again.
    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        let waiter = self.enqueue();
        MutexGuard::unlocked(guard, || {
            while !waiter.is_woken() {
                thread::park();
            }
        });
    }

    /// Like [`Condvar::wait`], for at most `timeout`.
    #[allow(clippy::disallowed_methods, reason = "real threads wait for real time")]
    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, timeout: Duration) {
        let waiter = self.enqueue();
        let start = Instant::now();
        MutexGuard::unlocked(guard, || {
            while !waiter.is_woken() {
                let remaining = timeout.saturating_sub(start.elapsed());
                if remaining.is_zero() {
                    return self.update_queue(|queue| queue.retain(|it| !Arc::ptr_eq(it, &waiter)));
                }
                thread::park_timeout(remaining);
            }
        });
    }

    /// Wakes the thread that has waited longest.
    pub fn notify_one(&self) {
        if self.has_waiters.load(Ordering::Relaxed)
            && let Some(waiter) = self.update_queue(VecDeque::pop_front)
        {
            waiter.wake();
        }
    }

    /// Wakes all waiting threads.
    pub fn notify_all(&self) {
        if self.has_waiters.load(Ordering::Relaxed) {
            self.update_queue(std::mem::take).iter().for_each(|waiter| waiter.wake());
        }
    }

    fn enqueue(&self) -> Arc<Waiter> {
        let waiter = Arc::new(Waiter { thread: thread::current(), is_woken: false.into() });
        self.update_queue(|queue| queue.push_back(waiter.clone()));
        waiter
    }

    fn update_queue<R>(&self, update: impl FnOnce(&mut VecDeque<Arc<Waiter>>) -> R) -> R {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let result = update(&mut queue);
        self.has_waiters.store(!queue.is_empty(), Ordering::Relaxed);
        result
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::host::locks::Mutex;

    #[test]
    fn a_thread_whose_time_is_over_does_not_take_the_notification_of_another() {
        let turn = Mutex::new(0);
        let changed = Condvar::new();
        changed.wait_for(&mut turn.lock(), Duration::from_millis(1));
        thread::scope(|scope| {
            for player in 0..2 {
                let turn = &turn;
                let changed = &changed;
                scope.spawn(move || {
                    for round in 0..500 {
                        let mut turn = turn.lock();
                        while *turn != 2 * round + player {
                            changed.wait(&mut turn);
                        }
                        *turn += 1;
                        changed.notify_one();
                    }
                });
            }
        });
        assert_eq!(*turn.lock(), 1000);
    }
}
