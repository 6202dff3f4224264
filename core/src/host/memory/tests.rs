//! Tests that the engine charges its memory, with a supervisor that has a fixed budget.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Weak;

use super::*;
use crate::host::supervision::{Supervisor, with_supervisor};
use crate::limits::DOCUMENT_VALUES_MAX;
use crate::{Code, Collection, Db, Error, InsertMany, LogBound, doc};

const MIB: u64 = 1 << 20;

/// Grants charges up to `bytes_max` at the same time.
#[derive(Default)]
struct FixedBudget {
    bytes_max: u64,
    is_scarce: bool,
    /// All claims so far, each with its bytes while it is held.
    claims: RefCell<Vec<(MemoryClaim, Weak<u64>)>>,
}

impl FixedBudget {
    fn new(bytes_max: u64) -> Rc<FixedBudget> {
        Rc::new(FixedBudget { bytes_max, ..FixedBudget::default() })
    }

    fn held_bytes(&self) -> u64 {
        self.claims.borrow().iter().filter_map(|(_, bytes)| bytes.upgrade()).map(|it| *it).sum()
    }

    fn has_waited(&self) -> bool {
        self.claims.borrow().iter().any(|(claim, _)| *claim == MemoryClaim::Work)
    }
}

impl Supervisor for FixedBudget {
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

    fn charge_memory(&self, bytes: u64, claim: MemoryClaim) -> Result<Option<MemoryCharge>> {
        if self.held_bytes() + bytes > self.bytes_max {
            return Err(Error::new(Code::RateLimited, "no room"));
        }
        let grant = Arc::new(bytes);
        self.claims.borrow_mut().push((claim, Arc::downgrade(&grant)));
        Ok(Some(MemoryCharge { grant, is_scarce: self.is_scarce }))
    }
}

/// A collection with three documents of 1 MiB.
fn with_files() -> (Db, Collection) {
    let db = Db::open(":memory:").unwrap();
    let files = db.create_collection("files", Default::default()).unwrap();
    for key in ["a", "b", "c"] {
        files.insert((key, doc! { "n": 1, "text": "x".repeat(1 << 20) })).unwrap();
    }
    (db, files)
}

#[test]
fn each_way_to_read_a_large_document_is_charged_for_one_at_a_time() {
    let (_db, files) = with_files();
    let get = || files.get("a").map(drop);
    let scan = || files.scan(..).iter()?.try_for_each(|record| record.map(drop));
    let count = || files.find(doc! { "n": 1 })?.count().map(drop);
    let changes = || files.changes(LogBound::START, None)?.try_for_each(|event| event.map(drop));
    let receipt = || files.prove("b").map(drop);
    let reads: [&dyn Fn() -> Result<()>; 5] = [&get, &scan, &count, &changes, &receipt];
    // The records are pending at first. The receipt moves them to the ledger, and the last round finds them in the cache.
    for round in 0..3 {
        for (number, read) in reads.iter().enumerate() {
            let error = with_supervisor(FixedBudget::new(MIB), read).unwrap_err();
            assert_eq!(error.code(), Code::RateLimited, "read {number} of round {round}");
            let budget = FixedBudget::new(10 * MIB);
            with_supervisor(budget.clone(), read).unwrap();
            assert_eq!(budget.held_bytes(), 0, "read {number} of round {round}");
        }
    }
}

#[test]
fn the_charge_of_a_document_ends_when_it_is_dropped() {
    let (_db, files) = with_files();
    let budget = FixedBudget::new(10 * MIB);
    let record = with_supervisor(budget.clone(), || files.get("a")).unwrap();
    assert!(budget.held_bytes() >= BODY_COPIES * MIB);
    drop(record);
    assert_eq!(budget.held_bytes(), 0);
}

#[test]
fn a_transaction_keeps_its_charge_until_it_ends_and_never_waits() {
    let (db, _files) = with_files();
    let budget = FixedBudget::new(8 * MIB);
    let transaction = db.begin(Default::default()).unwrap();
    let files = transaction.collection("files");
    let insert = || files.insert(doc! { "text": "x".repeat(3 << 20) }).map(drop);
    with_supervisor(budget.clone(), || files.get("a").map(drop)).unwrap();
    with_supervisor(budget.clone(), insert).unwrap();
    assert!(budget.held_bytes() >= 3 * MIB);
    with_supervisor(budget.clone(), insert).unwrap();
    assert_eq!(with_supervisor(budget.clone(), insert).unwrap_err().code(), Code::RateLimited);
    assert_eq!(budget.held_bytes(), 0, "the refusal has rolled the transaction back");
    assert!(!budget.has_waited());
}

#[test]
fn decoded_values_are_charged_and_a_new_document_has_a_limit_of_them() {
    let db = Db::open(":memory:").unwrap();
    let arrays = db.create_collection("arrays", Default::default()).unwrap();
    // The document, the name and the array count too.
    let with_values = |count: usize| doc! { "zeros": vec![0; count - 3] };
    let error = arrays.insert(with_values(DOCUMENT_VALUES_MAX + 1)).unwrap_err();
    assert_eq!(error.code(), Code::TooLarge, "{error}");
    arrays.insert(with_values(DOCUMENT_VALUES_MAX)).unwrap();
    let count = || arrays.find(doc! { "zeros": 1 })?.count();
    let error = with_supervisor(FixedBudget::new(32 * MIB), count).unwrap_err();
    assert_eq!(error.code(), Code::RateLimited);
    assert_eq!(with_supervisor(FixedBudget::new(160 * MIB), count).unwrap(), 0);
}

#[test]
fn a_reservation_grows_in_steps() {
    let budget = FixedBudget::new(4 * MIB);
    with_supervisor(budget.clone(), || {
        let mut memory = MemoryReservation::default();
        for (bytes, held_mib) in [(MIB, 0), (MIB + 1, 2), (2 * MIB, 2), (4 * MIB, 4)] {
            memory.grow_to(bytes).unwrap();
            assert_eq!(budget.held_bytes(), held_mib * MIB, "{bytes}");
        }
        assert_eq!(memory.grow_to(4 * MIB + 1).unwrap_err().code(), Code::RateLimited);
    });
}

#[test]
fn an_import_with_scarce_memory_commits_each_batch_before_it_reads_the_next() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let budget = FixedBudget { bytes_max: 4 * MIB, is_scarce: true, ..FixedBudget::default() };
    let items = (0..4).map(|number| {
        assert_eq!(events.count().unwrap(), number);
        doc! { "text": "x".repeat(2 << 20) }
    });
    let options = InsertMany { batch: 1, ..InsertMany::default() };
    let insert = || events.insert_many_with(items, options, &mut |_, _| {});
    assert_eq!(with_supervisor(Rc::new(budget), insert).unwrap().inserted, 4);
}
