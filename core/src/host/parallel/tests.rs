//! Tests of parallel jobs: the order of results and errors, and the permits of helpers.

use std::sync::Barrier;
use std::sync::atomic::AtomicBool;

use blockdb_test_support::wait;

use super::*;
use crate::host::simulated::LimitedThreads;

/// A supervisor that has one permit for a helper. Its clones share their flags.
#[derive(Clone, Default)]
struct SinglePermit {
    is_taken: Arc<AtomicBool>,
    is_wanted: Arc<AtomicBool>,
    has_caller_left: Arc<AtomicBool>,
}

impl HelperPermit for SinglePermit {
    fn is_contended(&self) -> bool {
        self.is_wanted.load(Ordering::SeqCst)
    }

    fn check_caller(&self) -> Result<()> {
        match self.has_caller_left.load(Ordering::SeqCst) {
            true => Err(Error::new(Code::Unavailable, "the caller has left")),
            false => Ok(()),
        }
    }
}

impl Supervisor for SinglePermit {
    fn check(&self) -> Result<()> {
        Ok(())
    }

    fn begin_long_work(&self) -> Result<()> {
        Ok(())
    }

    fn check_rights(&self) -> Result<()> {
        Ok(())
    }

    fn release_cpu(&self) {}

    fn acquire_memory(&self) -> Result<MemoryPermit> {
        Ok(Arc::new(()))
    }

    fn try_helper_permit(&self) -> Option<Box<dyn HelperPermit>> {
        let is_free = !self.is_taken.swap(true, Ordering::SeqCst);
        is_free.then(|| Box::new(self.clone()) as Box<dyn HelperPermit>)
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
    let result = Workers::exactly(3).map(3, |task| -> Result<()> {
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
    assert_eq!(result.unwrap_err().detail(), "task 0");
}

#[test]
fn a_helper_needs_a_permit_and_exits_when_another_operation_waits_for_it() {
    let permit = SinglePermit::default();
    let barrier = Barrier::new(2);
    let count = |done: &mut usize, task: usize| {
        if task < 2 {
            barrier.wait();
            permit.is_wanted.store(true, Ordering::SeqCst);
        }
        *done += 1;
        Ok(())
    };
    let job = || Workers::exactly(4).fold(100, || 0, count);
    assert_eq!(supervision::with_supervisor(Rc::new(permit.clone()), job).unwrap(), [99, 1]);
}

#[test]
fn a_helper_notices_that_the_caller_has_left() {
    let permit = SinglePermit::default();
    permit.has_caller_left.store(true, Ordering::SeqCst);
    let barrier = Barrier::new(2);
    let task = |_| {
        barrier.wait();
        supervision::check_now()
    };
    let result = supervision::with_supervisor(Rc::new(permit), || Workers::exactly(2).map(2, task));
    assert_eq!(result.unwrap_err().detail(), "the caller has left");
}
