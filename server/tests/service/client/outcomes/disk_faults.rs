//! Each kind of write in an embedded database, with a failure of each of its disk operations.

use std::io::ErrorKind;

use blockdb::internals::disk::simulated::DiskFault;

use super::claims::{Tally, check_claims, check_repeat, stored_marks};
use super::machine::{Crash, Machine};
use super::writes::Write;

const FAULTS: [DiskFault; 4] = [
    DiskFault::Once(ErrorKind::Other),
    DiskFault::SyncErrorThenDataLoss,
    DiskFault::ShortWrite,
    DiskFault::NoSpace,
];

/// Lets `fault` begin with the disk operation `step` of the write. Returns whether the write has this many operations.
fn run_case(write: Write, fault: DiskFault, step: u64, tally: &mut Tally) -> bool {
    println!("{write:?}, {fault:?} at operation {step}");
    let mut machine = Machine::start();
    let op_index = machine.disk.op_count() + step;
    machine.disk.fail_at_op(op_index, fault);
    let calls = write.run(&machine.db);
    let has_reached_step = machine.disk.op_count() > op_index;

    // The bytes of a failed sync are still in the page cache, so the next process finds them.
    machine.disk.clear_faults();
    machine.restart(Crash::Kill);
    check_claims(write, &calls, &stored_marks(&machine.db), tally);
    if write.is_named {
        check_repeat(write, &calls, &machine.db, &machine.db);
    }
    has_reached_step
}

#[test]
fn a_failed_write_that_is_there_after_reopening_had_an_unknown_outcome() {
    for write in Write::all() {
        let mut tally = Tally::default();
        for fault in FAULTS {
            let mut step = 0;
            while run_case(write, fault, step, &mut tally) {
                step += 1;
            }
        }
        assert!(tally.unknown_and_stored > 0, "{write:?}: {tally:?}");
    }
}
