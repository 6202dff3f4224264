//! A semaphore for the time slices of long operations. An operation that waits for its first permit comes before most
//! others, so that a quick query does not wait for all slow ones.

use std::collections::VecDeque;
use std::sync::Arc;

use blockdb::unstable::system::Mutex;
use tokio::sync::oneshot;

/// After this number of permits for new operations, one that has had a permit before continues.
const NEWCOMER_STREAK_MAX: u32 = 4;

/// A limited number of CPU permits.
#[derive(Clone, Debug)]
pub struct CpuSemaphore(Arc<Mutex<SemaphoreState>>);

/// The state of `CpuSemaphore`. Its mutex is released before a permit is sent to a waiting operation.
#[derive(Debug)]
struct SemaphoreState {
    /// The number of all permits. It never changes.
    total_permits: usize,
    /// The unused permits. While there are any, both queues are empty.
    free_permits: usize,
    /// The operations that wait for their first permit, in the order of arrival.
    newcomers: VecDeque<oneshot::Sender<CpuPermit>>,
    /// The operations that have had a permit before, in the order of arrival.
    returning_waiters: VecDeque<oneshot::Sender<CpuPermit>>,
    /// The number of consecutive permits that went to new operations.
    newcomer_streak: u32,
}

/// A permit to use a processor. Dropping it passes it on to the next operation that waits.
#[derive(Debug)]
pub struct CpuPermit(Option<CpuSemaphore>);

impl CpuSemaphore {
    /// Allows `count` operations to run at the same time.
    pub fn new(count: usize) -> Self {
        let newcomers = VecDeque::new();
        let returning_waiters = VecDeque::new();
        CpuSemaphore(Arc::new(Mutex::new(SemaphoreState {
            total_permits: count,
            free_permits: count,
            newcomers,
            returning_waiters,
            newcomer_streak: 0,
        })))
    }

    /// Waits for a permit. `is_first` means that the operation has had none yet.
    pub async fn acquire(&self, is_first: bool) -> CpuPermit {
        let receiver = {
            let mut state = self.0.lock();
            if state.free_permits > 0 {
                state.free_permits -= 1;
                return CpuPermit(Some(self.clone()));
            }
            let (sender, receiver) = oneshot::channel();
            let queue = if is_first { &mut state.newcomers } else { &mut state.returning_waiters };
            queue.push_back(sender);
            receiver
        };
        receiver.await.expect("a waiting operation stays in the list until it gets a turn")
    }

    /// Returns a permit if one is free, and fewer than `used_max` are in use. No operation waits while one is free.
    pub fn try_acquire(&self, used_max: usize) -> Option<CpuPermit> {
        let mut state = self.0.lock();
        if state.free_permits == 0 || state.total_permits - state.free_permits >= used_max {
            return None;
        }
        state.free_permits -= 1;
        Some(CpuPermit(Some(self.clone())))
    }

    /// Whether an operation waits for a permit, or more than `used_max` are in use.
    pub fn is_contended(&self, used_max: usize) -> bool {
        let state = self.0.lock();
        !state.newcomers.is_empty()
            || !state.returning_waiters.is_empty()
            || state.total_permits - state.free_permits > used_max
    }
}

impl SemaphoreState {
    fn next_waiter(&mut self) -> Option<oneshot::Sender<CpuPermit>> {
        let prefers_returning =
            self.newcomer_streak >= NEWCOMER_STREAK_MAX || self.newcomers.is_empty();
        if prefers_returning && let Some(next) = self.returning_waiters.pop_front() {
            self.newcomer_streak = 0;
            return Some(next);
        }
        self.newcomer_streak = self.newcomer_streak.saturating_add(1);
        self.newcomers.pop_front()
    }
}

impl Drop for CpuPermit {
    fn drop(&mut self) {
        let Some(semaphore) = self.0.take() else { return };
        loop {
            let next = {
                let mut state = semaphore.0.lock();
                let next = state.next_waiter();
                state.free_permits += usize::from(next.is_none());
                next
            };
            let Some(next) = next else { return };
            match next.send(CpuPermit(Some(semaphore.clone()))) {
                Ok(()) => return,
                // This operation has stopped waiting. Its permit must not be passed on twice.
                Err(mut unsent) => unsent.0 = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn first_turns_come_before_most_others_and_none_is_lost() {
        let semaphore = CpuSemaphore::new(1);
        let mut permit = semaphore.acquire(true).await;
        let returning_waiters: Vec<_> = (0..2).map(|_| semaphore.acquire(false).boxed()).collect();
        let newcomers: Vec<_> = (0..6).map(|_| semaphore.acquire(true).boxed()).collect();
        let mut waiting: Vec<_> =
            returning_waiters.into_iter().chain(newcomers).map(Some).collect();
        // Join the queues.
        for waiter in waiting.iter_mut().flatten() {
            assert!(waiter.now_or_never().is_none());
        }
        // One of them gives up.
        waiting[3] = None;
        let mut order = Vec::new();
        while waiting.iter().any(Option::is_some) {
            drop(permit);
            let ready = waiting
                .iter_mut()
                .enumerate()
                .find_map(|(number, waiter)| Some((number, waiter.as_mut()?.now_or_never()?)));
            let (number, next) = ready.unwrap();
            waiting[number] = None;
            order.push(number);
            permit = next;
        }
        assert_eq!(order, [2, 4, 5, 0, 6, 7, 1]);
        drop(permit);
        assert_eq!(semaphore.0.lock().free_permits, 1);
    }
}
