//! Failed logs, panics and closing. No thread may wait forever, and none may get a wrong result.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::explore_schedules;
use super::harness::{ScheduleHarness, allow_errors, open_db, thread_body};
use crate::disk::simulated::DiskFault;
use crate::error::Code;

#[test]
fn all_writers_learn_of_a_log_failure_and_nothing_acknowledged_is_lost_in_any_schedule() {
    for fault in [
        DiskFault::Permanent(io::ErrorKind::Other),
        DiskFault::SyncErrorThenDataLoss,
        DiskFault::ShortWrite,
        DiskFault::Once(io::ErrorKind::Other),
    ] {
        explore_schedules(120, move || {
            let harness = ScheduleHarness::new(&["a"], 2);
            // The fault is at a random operation during the first commits, another one in each
            // schedule.
            let fault_op = shuttle::rand::Rng::gen_range(&mut shuttle::rand::thread_rng(), 0..12);
            harness.disk.fail_at_op(harness.disk.op_count() + fault_op, fault);
            let threads = (0..4).map(|writer| {
                thread_body(move |harness| {
                    for number in 0..2 {
                        let insert_result = harness.insert("a", &format!("{writer}{number}"));
                        if allow_errors(insert_result, &[Code::StorageFailed]).is_none() {
                            return;
                        }
                    }
                })
            });
            harness.run_threads(threads.collect());
            harness.disk.clear_faults();
            // The argument is the seed of the crash image.
            harness.check_after_power_loss(3);
            allow_errors(harness.db.close(), &[Code::StorageFailed]);
        });
    }
}

#[test]
fn a_full_disk_refuses_writes_until_there_is_space_in_any_schedule() {
    explore_schedules(150, || {
        let harness = ScheduleHarness::new(&["a"], 2);
        let mut threads: Vec<_> = (0..3)
            .map(|writer| {
                thread_body(move |harness| {
                    for number in 0..2 {
                        let insert_result = harness.insert("a", &format!("{writer}{number}"));
                        allow_errors(insert_result, &[Code::StorageFull, Code::StorageFailed]);
                    }
                })
            })
            .collect();
        threads.push(thread_body(|harness| {
            harness.disk.set_free_bytes(Some(0));
            shuttle::thread::yield_now();
            harness.disk.set_free_bytes(None);
        }));
        harness.run_threads(threads);
        harness.check_after_power_loss(4);
        allow_errors(harness.db.close(), &[Code::StorageFull, Code::StorageFailed]);
    });
}

#[test]
fn closing_lets_writers_finish_or_refuses_them_in_any_schedule() {
    explore_schedules(300, || {
        let harness = ScheduleHarness::new(&["a"], 2);
        let mut threads: Vec<_> = (0..3)
            .map(|writer| {
                thread_body(move |harness: ScheduleHarness| {
                    for number in 0..2 {
                        let key = format!("{writer}{number}");
                        let records = harness.db.collection("a");
                        let insert_result =
                            records.insert((&*key, super::harness::document_for_key(&key)));
                        match allow_errors(insert_result, &[Code::Closed]) {
                            Some(_) => harness.record_acknowledged("a", &key),
                            None => return,
                        }
                    }
                })
            })
            .collect();
        threads.push(thread_body(|harness| harness.db.close().expect("nothing fails")));
        harness.run_threads(threads);
        let db = open_db(&harness.disk);
        harness.check_acknowledged(&db);
        db.close().expect("nothing fails");
    });
}

/// The payload of a panic made by a test.
struct InjectedPanic;

fn panic_quietly() {
    resume_unwind(Box::new(InjectedPanic))
}

#[test]
fn a_panic_of_the_committer_refuses_all_writers_in_any_schedule() {
    explore_schedules(200, || {
        let harness = ScheduleHarness::new(&["a"], 2);
        harness.insert("a", "before").expect("nothing fails");
        let committer = &harness.db.database().shard.committer;
        *committer.before_publish_hook.lock() = Some(Box::new(panic_quietly));
        let threads = (0..4).map(|writer| {
            thread_body(move |harness| {
                for number in 0..2 {
                    let insert = || harness.insert("a", &format!("{writer}{number}"));
                    // The thread that commits the first group gets the panic, and all others an error.
                    match catch_unwind(AssertUnwindSafe(insert)) {
                        Ok(insert_result) => {
                            assert!(allow_errors(insert_result, &[Code::StorageFailed]).is_none())
                        }
                        Err(panic) => assert!(panic.is::<InjectedPanic>()),
                    }
                }
            })
        });
        harness.run_threads(threads.collect());
        harness.check_acknowledged(&harness.db);
        assert!(allow_errors(harness.db.close(), &[Code::StorageFailed]).is_none());
        let db = open_db(&harness.disk);
        harness.check_acknowledged(&db);
        db.close().expect("nothing fails");
    });
}
