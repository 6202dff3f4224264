//! Simulations run the same jobs as the threads do, with the same rule for errors.

use std::io::ErrorKind;
use std::sync::Arc;

use crate::archive::memory::MemoryStores;
use crate::disk::simulated::{DiskFault, SimDisk};
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{ArchiveSettings, Code, CollectionOptions, Durability, Options, Tuning, doc};

const DAY_US: u64 = 86_400_000_000;

fn simulated_setup() -> (SimDisk, SimClock, Options) {
    let disk = SimDisk::new();
    let clock = SimClock::new(1_700_000_000_000_000);
    let tuning = Tuning { ledger_segment_bytes: 4 << 10, ..Tuning::for_memory(4 << 20) };
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), 1);
    (disk, clock, Options::new().host(host).tuning(tuning))
}

#[test]
fn a_simulation_expires_records_and_writes_the_toml_files() {
    let (disk, clock, options) = simulated_setup();
    let db = options.open("/db").unwrap();
    let logs =
        db.create_collection("logs", CollectionOptions::new().set("retain_max_days", 1)).unwrap();
    logs.insert(("old", doc! {})).unwrap();
    clock.advance_us(2 * DAY_US);
    db.run_background().unwrap();
    assert_eq!(logs.count().unwrap(), 0);
    let registry = disk.read_file("/db/global_metadata/collections.toml");
    assert!(String::from_utf8(registry).unwrap().contains("logs"));
}

#[test]
fn a_simulation_moves_segments_and_an_outage_is_not_a_failure() {
    let (_, clock, options) = simulated_setup();
    let stores = MemoryStores::default();
    let settings =
        ArchiveSettings { place: "s3://old".into(), after: "0s".into(), ..Default::default() };
    let db =
        options.archive_stores(Arc::new(stores.clone())).archive(settings).open("/db").unwrap();
    let events = db.create_collection("events", CollectionOptions::new().block_records(5)).unwrap();
    (0..200).for_each(|n| drop(events.insert(doc! { "n": n }).unwrap()));
    let run_and_get_archive_status = || {
        for _ in 0..3 {
            clock.advance_us(4_000_000);
            db.run_background().unwrap();
        }
        (
            events.describe().unwrap().archive.is_some(),
            db.database().shard.archive_failure().is_some(),
        )
    };
    stores.state().first_failing_request = Some(0);
    assert_eq!(run_and_get_archive_status(), (false, true));
    stores.state().first_failing_request = None;
    assert_eq!(run_and_get_archive_status(), (true, false));
}

#[test]
fn a_simulation_syncs_the_log_after_its_interval() {
    let (disk, clock, options) = simulated_setup();
    let db = options.durability(Durability::Interval(5)).open("/db").unwrap();
    db.create_collection("events", Default::default()).unwrap().insert(doc! {}).unwrap();
    db.run_background().unwrap();
    let ops_before = disk.op_count();
    clock.advance_us(5_000);
    db.run_background().unwrap();
    assert_eq!(disk.op_count(), ops_before + 1);
}

#[test]
fn a_failed_flush_disables_writes_unless_the_disk_is_full() {
    for (fault, code) in
        [(DiskFault::NoSpace, None), (DiskFault::Once(ErrorKind::Other), Some(Code::StorageFailed))]
    {
        let (disk, _, options) = simulated_setup();
        let db = options.open("/db").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert(doc! {}).unwrap();
        db.rotate_memtable("events").unwrap();
        db.make_restart_point().unwrap();
        disk.fail_at_op(disk.op_count(), fault);
        db.run_background().unwrap_err();
        disk.clear_faults();
        assert_eq!(events.insert(doc! {}).err().map(|error| error.code()), code);
    }
}
