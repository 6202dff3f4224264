//! Feeds on a disk whose reads fail.

use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::disk::simulated::{DiskFault, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{CollectionOptions, Options, doc};

#[test]
fn a_watch_skips_no_event_after_a_failed_read() {
    let disk = SimDisk::new();
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(1_700_000_000_000_000), 1);
    let open = || Options::new().host(host.clone()).open("/data").unwrap();
    let keys: Vec<String> = (0..40).map(|number| format!("key{number}")).collect();
    let db = open();
    let options = CollectionOptions::default().block_records(5);
    let events = db.create_collection("events", options).unwrap();
    for key in &keys {
        events.insert((key.as_str(), doc! {})).unwrap();
    }
    db.close().unwrap();

    // Each run starts with an empty cache, and a later read fails.
    disk.set_reads_can_fail(true);
    for reads_before_failure in 0.. {
        let db = open();
        let mut watch = db.collection("events").watch(0u64).unwrap();
        let failing_read = disk.op_count() + reads_before_failure;
        disk.fail_at_op(failing_read, DiskFault::Once(std::io::ErrorKind::Other));
        let pages = (0..3).flat_map(|_| watch.next_batch(Duration::ZERO).unwrap_or_default());
        let received: Vec<String> = pages.map(|event| event.record.key.to_string()).collect();
        assert_eq!(received, keys, "after {reads_before_failure} reads");

        let has_failed = disk.op_count() > failing_read;
        disk.clear_faults();
        db.close().unwrap();
        if !has_failed {
            assert!(reads_before_failure > 0, "the watch reads from the disk");
            break;
        }
    }
}
