//! Failed logs, panics and closing. No thread may wait forever, and none may get a wrong result.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::explore;
use super::machine::{Machine, only, open, thread};
use crate::disk::simulated::DiskFault;
use crate::error::Code;

#[test]
fn all_writers_learn_of_a_log_failure_and_nothing_acknowledged_is_lost_in_any_schedule() {
    for fault in [
        DiskFault::Permanent(io::ErrorKind::Other),
        DiskFault::SyncErrorThenClean,
        DiskFault::ShortWrite,
        DiskFault::Once(io::ErrorKind::Other),
    ] {
        explore(120, move || {
            let machine = Machine::new(&["a"], 2);
            // The fault is at a random operation during the first commits, another one in each
            // schedule.
            let place = shuttle::rand::Rng::gen_range(&mut shuttle::rand::thread_rng(), 0..12);
            machine.disk.fail_at(machine.disk.ops() + place, fault);
            let threads = (0..4).map(|writer| {
                thread(move |machine| {
                    for number in 0..2 {
                        let inserted = machine.insert("a", &format!("{writer}{number}"));
                        if only(inserted, &[Code::StorageFailed]).is_none() {
                            return;
                        }
                    }
                })
            });
            machine.run(threads.collect());
            machine.disk.clear_faults();
            machine.check_after_power_loss(3);
            only(machine.db.close(), &[Code::StorageFailed]);
        });
    }
}

#[test]
fn a_full_disk_refuses_writes_until_there_is_space_in_any_schedule() {
    explore(150, || {
        let machine = Machine::new(&["a"], 2);
        let mut threads: Vec<_> = (0..3)
            .map(|writer| {
                thread(move |machine| {
                    for number in 0..2 {
                        let inserted = machine.insert("a", &format!("{writer}{number}"));
                        only(inserted, &[Code::StorageFull, Code::StorageFailed]);
                    }
                })
            })
            .collect();
        threads.push(thread(|machine| {
            machine.disk.set_free_bytes(Some(0));
            shuttle::thread::yield_now();
            machine.disk.set_free_bytes(None);
        }));
        machine.run(threads);
        machine.check_after_power_loss(4);
        only(machine.db.close(), &[Code::StorageFull, Code::StorageFailed]);
    });
}

#[test]
fn closing_lets_writers_finish_or_refuses_them_in_any_schedule() {
    explore(300, || {
        let machine = Machine::new(&["a"], 2);
        let mut threads: Vec<_> = (0..3)
            .map(|writer| {
                thread(move |machine: Machine| {
                    for number in 0..2 {
                        let key = format!("{writer}{number}");
                        let records = machine.db.collection("a");
                        let inserted = records.insert((&*key, super::machine::document(&key)));
                        match only(inserted, &[Code::Closed]) {
                            Some(_) => machine.note("a", &key),
                            None => return,
                        }
                    }
                })
            })
            .collect();
        threads.push(thread(|machine| machine.db.close().expect("nothing fails")));
        machine.run(threads);
        let db = open(&machine.disk);
        machine.check_acknowledged(&db);
        db.close().expect("nothing fails");
    });
}

/// The payload of a panic made by a test.
struct Defect;

fn panic_quietly() {
    resume_unwind(Box::new(Defect))
}

#[test]
fn a_panic_of_the_committer_refuses_all_writers_in_any_schedule() {
    explore(200, || {
        let machine = Machine::new(&["a"], 2);
        machine.insert("a", "before").expect("nothing fails");
        let committer = &machine.db.database().shard.committer;
        *committer.before_publish.lock() = Some(Box::new(panic_quietly));
        let threads = (0..4).map(|writer| {
            thread(move |machine| {
                for number in 0..2 {
                    let insert = || machine.insert("a", &format!("{writer}{number}"));
                    // The thread that commits the first group gets the panic, and all others an error.
                    match catch_unwind(AssertUnwindSafe(insert)) {
                        Ok(inserted) => assert!(only(inserted, &[Code::StorageFailed]).is_none()),
                        Err(panic) => assert!(panic.is::<Defect>()),
                    }
                }
            })
        });
        machine.run(threads.collect());
        machine.check_acknowledged(&machine.db);
        assert!(only(machine.db.close(), &[Code::StorageFailed]).is_none());
        let db = open(&machine.disk);
        machine.check_acknowledged(&db);
        db.close().expect("nothing fails");
    });
}
