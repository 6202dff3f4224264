//! A semaphore for the time slices of long operations. An operation that waits for its first permit comes before most
//! others, so that a quick query does not wait for all slow ones.

use std::collections::VecDeque;
use std::sync::Arc;

use blockdb::hosting::system::Mutex;
use tokio::sync::oneshot;

/// After this number of permits for new operations, one that has had a permit before continues.
const FIRST_IN_A_ROW: u32 = 4;

/// A limited number of CPU permits.
#[derive(Clone, Debug)]
pub struct Turns(Arc<Mutex<State>>);

/// The state of `Turns`. Its mutex is released before a permit is sent to a waiting operation.
#[derive(Debug)]
struct State {
    /// The number of all permits. It never changes.
    count: usize,
    /// The unused permits. While there are any, both queues are empty.
    free: usize,
    /// The operations that wait for their first permit, in the order of arrival.
    first: VecDeque<oneshot::Sender<Turn>>,
    /// The operations that have had a permit before, in the order of arrival.
    later: VecDeque<oneshot::Sender<Turn>>,
    /// The number of consecutive permits that went to new operations.
    firsts: u32,
}

/// A permit to use a processor. Dropping it passes it on to the next operation that waits.
#[derive(Debug)]
pub struct Turn(Option<Turns>);

impl Turns {
    /// Allows `count` operations to run at the same time.
    pub fn new(count: usize) -> Self {
        let first = VecDeque::new();
        let later = VecDeque::new();
        Turns(Arc::new(Mutex::new(State { count, free: count, first, later, firsts: 0 })))
    }

    /// Waits for a permit. `is_first` means that the operation has had none yet.
    pub async fn take(&self, is_first: bool) -> Turn {
        let passed_on = {
            let mut state = self.0.lock();
            if state.free > 0 {
                state.free -= 1;
                return Turn(Some(self.clone()));
            }
            let (sender, passed_on) = oneshot::channel();
            let waiting = if is_first { &mut state.first } else { &mut state.later };
            waiting.push_back(sender);
            passed_on
        };
        passed_on.await.expect("a waiting operation stays in the list until it gets a turn")
    }

    /// Returns a permit if one is free, and fewer than `used_max` are in use. No operation waits while one is free.
    pub fn try_take(&self, used_max: usize) -> Option<Turn> {
        let mut state = self.0.lock();
        if state.free == 0 || state.count - state.free >= used_max {
            return None;
        }
        state.free -= 1;
        Some(Turn(Some(self.clone())))
    }

    /// Whether an operation waits for a permit, or more than `used_max` are in use.
    pub fn are_scarce(&self, used_max: usize) -> bool {
        let state = self.0.lock();
        !state.first.is_empty() || !state.later.is_empty() || state.count - state.free > used_max
    }
}

impl State {
    fn next(&mut self) -> Option<oneshot::Sender<Turn>> {
        let is_later = self.firsts >= FIRST_IN_A_ROW || self.first.is_empty();
        if is_later && let Some(next) = self.later.pop_front() {
            self.firsts = 0;
            return Some(next);
        }
        self.firsts = self.firsts.saturating_add(1);
        self.first.pop_front()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(turns) = self.0.take() else { return };
        loop {
            let next = {
                let mut state = turns.0.lock();
                let next = state.next();
                state.free += usize::from(next.is_none());
                next
            };
            let Some(next) = next else { return };
            match next.send(Turn(Some(turns.clone()))) {
                Ok(()) => return,
                // This operation has stopped waiting. Its permit must not be passed on twice.
                Err(mut refused) => refused.0 = None,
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
        let turns = Turns::new(1);
        let mut turn = turns.take(true).await;
        let later: Vec<_> = (0..2).map(|_| turns.take(false).boxed()).collect();
        let first: Vec<_> = (0..6).map(|_| turns.take(true).boxed()).collect();
        let mut waiting: Vec<_> = later.into_iter().chain(first).map(Some).collect();
        // Join the queues.
        for one in waiting.iter_mut().flatten() {
            assert!(one.now_or_never().is_none());
        }
        // One of them gives up.
        waiting[3] = None;
        let mut order = Vec::new();
        while waiting.iter().any(Option::is_some) {
            drop(turn);
            let ready = waiting
                .iter_mut()
                .enumerate()
                .find_map(|(number, one)| Some((number, one.as_mut()?.now_or_never()?)));
            let (number, next) = ready.unwrap();
            waiting[number] = None;
            order.push(number);
            turn = next;
        }
        assert_eq!(order, [2, 4, 5, 0, 6, 7, 1]);
        drop(turn);
        assert_eq!(turns.0.lock().free, 1);
    }
}
