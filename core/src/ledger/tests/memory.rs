//! Tests the memory that a verification needs on a machine with many processors.

use std::cell::Cell;
use std::rc::Rc;

use super::*;
use crate::host::supervision::{self, HelperPermit, Supervisor};

/// Refuses all helpers. A pipeline asks for one with each task after its first, so this counts the tasks.
#[derive(Default)]
struct HelperCounter(Cell<usize>);

impl Supervisor for HelperCounter {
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
        self.0.set(self.0.get() + 1);
        None
    }
}

#[test]
fn a_verification_reads_ahead_by_bytes_and_not_by_processors() {
    let fixture = LedgerFixture::new(1 << 30, 4096);
    let ledger = fixture.create(false);
    for _ in 0..6 {
        append_block(&ledger, 1, |seq| SampleLeaf {
            body: vec![0; 8 << 20],
            ..SampleLeaf::record_with_body_bytes(seq, 0)
        });
    }
    let counter = Rc::new(HelperCounter::default());
    let mut first_read_ahead = None;
    let on_block = &mut |_: &[StoredLeaf]| {
        first_read_ahead.get_or_insert(counter.0.get() + 1);
        Ok(())
    };
    let workers = crate::host::parallel::Workers::with_count(64);
    let scope = VerifyScope::all_blocks(&workers);
    let run = || verify(&ledger, &scope, on_block, &mut |fault| panic!("{fault:?}"), &|_| ());
    assert_eq!(supervision::with_supervisor(counter.clone(), run).unwrap().block_count, 6);
    assert_eq!(first_read_ahead, Some(4));
}
