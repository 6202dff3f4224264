//! Tests of parallel jobs: the order of results and errors, and the permits of helpers.

use std::sync::Barrier;
use std::sync::atomic::AtomicBool;

use blockdb_test_support::wait;

use super::*;
use crate::host::simulated::LimitedThreads;

/// A supervisor that has one permit for a helper. Its clones share their flags.
#[derive(Clone, Default)]
struct SinglePermitSupervisor {
    is_permit_taken: Arc<AtomicBool>,
    is_contended: Arc<AtomicBool>,
    is_caller_disconnected: Arc<AtomicBool>,
}

impl HelperPermit for SinglePermitSupervisor {
    fn is_contended(&self) -> bool {
        self.is_contended.load(Ordering::SeqCst)
    }

    fn check_caller(&self) -> Result<()> {
        match self.is_caller_disconnected.load(Ordering::SeqCst) {
            true => Err(Error::new(Code::Unavailable, "the caller has left")),
            false => Ok(()),
        }
    }
}

impl Supervisor for SinglePermitSupervisor {
    fn check_cancelled(&self) -> Result<()> {
        Ok(())
    }

    fn admit_long_work(&self) -> Result<()> {
        Ok(())
    }

    fn check_still_authorized(&self) -> Result<()> {
        Ok(())
    }

    fn release_cpu_permit(&self) {}

    fn try_helper_permit(&self) -> Option<Box<dyn HelperPermit>> {
        let is_free = !self.is_permit_taken.swap(true, Ordering::SeqCst);
        is_free.then(|| Box::new(self.clone()) as Box<dyn HelperPermit>)
    }
}

#[test]
fn results_have_the_order_of_their_tasks_also_if_the_system_refuses_threads() {
    for thread_limit in [0, 1, 100] {
        let workers = Workers { threads: Arc::new(LimitedThreads::new(thread_limit)), count: 5 };
        assert_eq!(workers.map(500, Ok).unwrap(), Vec::from_iter(0..500));
    }
}

#[test]
fn the_error_is_that_of_the_lowest_task_although_a_higher_one_fails_first() {
    let start_barrier = Barrier::new(3);
    let has_third_ended = AtomicBool::new(false);
    let result = Workers::with_count(3).map(3, |task| -> Result<()> {
        start_barrier.wait();
        match task {
            0 => wait::until("the third task ends", || has_third_ended.load(Ordering::SeqCst)),
            1 => {}
            _ => {
                wait::until("the second task fails", || {
                    supervision::check_cancelled_now().is_err()
                });
                has_third_ended.store(true, Ordering::SeqCst);
            }
        }
        Err(Error::invalid(format!("task {task}")))
    });
    assert_eq!(result.unwrap_err().detail(), "task 0");
}

#[test]
fn a_helper_needs_a_permit_and_exits_when_another_operation_waits_for_it() {
    let supervisor = SinglePermitSupervisor::default();
    let barrier = Barrier::new(2);
    let count_task = |task_count: &mut usize, task: usize| {
        if task < 2 {
            barrier.wait();
            supervisor.is_contended.store(true, Ordering::SeqCst);
        }
        *task_count += 1;
        Ok(())
    };
    let job = || Workers::with_count(4).fold(100, || 0, count_task);
    assert_eq!(supervision::with_supervisor(Rc::new(supervisor.clone()), job).unwrap(), [99, 1]);
}

#[test]
fn a_helper_notices_that_the_caller_has_left() {
    let supervisor = SinglePermitSupervisor::default();
    supervisor.is_caller_disconnected.store(true, Ordering::SeqCst);
    let barrier = Barrier::new(2);
    let task = |_| {
        barrier.wait();
        supervision::check_cancelled_now()
    };
    let result =
        supervision::with_supervisor(Rc::new(supervisor), || Workers::with_count(2).map(2, task));
    assert_eq!(result.unwrap_err().detail(), "the caller has left");
}
