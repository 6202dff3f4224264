//! Tests of parallel jobs: the order of results and errors, and the permits of helpers.

use std::sync::Barrier;
use std::sync::atomic::AtomicBool;

use blockdb_test_support::wait;

use super::*;
use crate::host::simulated::LimitedThreads;

/// A supervisor that has one permit for a helper. Its clones share their flags.
#[derive(Clone, Default)]
struct OneTurn {
    is_taken: Arc<AtomicBool>,
    is_wanted: Arc<AtomicBool>,
    has_caller_left: Arc<AtomicBool>,
}

impl SpareTurn for OneTurn {
    fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::SeqCst)
    }

    fn check_caller(&self) -> Result<()> {
        match self.has_caller_left.load(Ordering::SeqCst) {
            true => Err(Error::new(Code::Unavailable, "the caller has left")),
            false => Ok(()),
        }
    }
}

impl Supervisor for OneTurn {
    fn check(&self) -> Result<()> {
        Ok(())
    }

    fn begin_long_work(&self) -> Result<()> {
        Ok(())
    }

    fn check_rights(&self) -> Result<()> {
        Ok(())
    }

    fn rest(&self) {}

    fn take_memory(&self) -> Result<MemoryPermit> {
        Ok(Arc::new(()))
    }

    fn spare_turn(&self) -> Option<Box<dyn SpareTurn>> {
        let is_free = !self.is_taken.swap(true, Ordering::SeqCst);
        is_free.then(|| Box::new(self.clone()) as Box<dyn SpareTurn>)
    }
}

#[test]
fn results_have_the_order_of_their_tasks_also_if_the_system_refuses_threads() {
    for allowed in [0, 1, 100] {
        let workers = Workers { threads: Arc::new(LimitedThreads::new(allowed)), count: 5 };
        assert_eq!(workers.map(500, Ok).unwrap(), Vec::from_iter(0..500));
    }
}

#[test]
fn the_error_is_that_of_the_lowest_task_although_a_higher_one_fails_first() {
    let all_begun = Barrier::new(3);
    let has_third_ended = AtomicBool::new(false);
    let ended = Workers::exactly(3).map(3, |task| -> Result<()> {
        all_begun.wait();
        match task {
            0 => wait::until("the third task ends", || has_third_ended.load(Ordering::SeqCst)),
            1 => {}
            _ => {
                wait::until("the second task fails", || supervision::check_now().is_err());
                has_third_ended.store(true, Ordering::SeqCst);
            }
        }
        Err(Error::invalid(format!("task {task}")))
    });
    assert_eq!(ended.unwrap_err().detail(), "task 0");
}

#[test]
fn a_helper_needs_a_turn_and_leaves_when_another_operation_wants_it() {
    let turn = OneTurn::default();
    let both = Barrier::new(2);
    let count = |done: &mut usize, task: usize| {
        if task < 2 {
            both.wait();
            turn.is_wanted.store(true, Ordering::SeqCst);
        }
        *done += 1;
        Ok(())
    };
    let job = || Workers::exactly(4).fold(100, || 0, count);
    assert_eq!(supervision::under(Rc::new(turn.clone()), job).unwrap(), [99, 1]);
}

#[test]
fn a_helper_notices_that_the_caller_has_left() {
    let turn = OneTurn::default();
    turn.has_caller_left.store(true, Ordering::SeqCst);
    let both = Barrier::new(2);
    let task = |_| {
        both.wait();
        supervision::check_now()
    };
    let ended = supervision::under(Rc::new(turn), || Workers::exactly(2).map(2, task));
    assert_eq!(ended.unwrap_err().detail(), "the caller has left");
}
