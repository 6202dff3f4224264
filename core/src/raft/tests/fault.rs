//! Tests with failing disks. The call that hits the fault fails, and so do all later ones. After the log is opened
//! again, it contains everything that was acknowledged.

use super::crash::{CrashOracle, check_image};
use super::model::RaftLogModel;
use super::*;
use crate::cases::sample_of_cases;
use crate::disk::simulated::{CrashMode, DiskFault};
use crate::host::simulated::SeededRng;

/// Executes random steps until a fault occurs. Returns false if none did.
fn run_until_fault(seed: u64, ops_before_fault: u64, fault: DiskFault) -> bool {
    let disk = new_sim_disk();
    let label = format!("seed {seed}, {fault:?} at {ops_before_fault}");
    let mut oracle = CrashOracle::new(RaftLogModel::default());
    let mut rng = SeededRng::new(seed);
    let log = open_log(&small_log_options(&disk));
    disk.fail_at_op(disk.op_count() + ops_before_fault, fault);
    for _ in 0..40 {
        let op = oracle.acked.random_op(&mut rng);
        oracle.pending = Some(op.clone());
        let mut store = log.store().unwrap();
        let Err(error) = op.execute(&mut store) else {
            oracle.acknowledge();
            continue;
        };
        assert!(error.to_string().contains("storage_f"), "{label}: {error}");
        disk.clear_faults();
        check_poisoned(&mut store, &label);
        drop(store);
        assert!(log.store().is_err(), "{label}");
        for mode in CrashMode::WITH_RELIABLE_SYNC {
            // The last argument says whether the disk also crashes while the image is opened.
            check_image(
                &disk.crash_image(mode, seed),
                &oracle,
                &format!("{label}, {mode:?}"),
                false,
            );
        }
        check_image(&disk.process_crash_image(), &oracle, &label, false);
        return true;
    }
    false
}

/// Checks that all reads and writes fail after a failure.
fn check_poisoned(store: &mut LogStore, label: &str) {
    let failures = [
        append(store, vec![blank_entry(1 << 40, 1 << 40)]).err(),
        save_vote(store, Vote::new(1 << 40, 0)).err(),
        save_committed(store, None).err(),
        truncate(store, None).err(),
        purge(store, log_id(1 << 40, 1 << 40)).err(),
        read_range_prefix(store, 0, 10).err(),
        RaftLogModel::from_store(store).err(),
    ];
    for failure in failures {
        let failure = failure.unwrap_or_else(|| panic!("{label}: a call after a failure"));
        assert!(failure.to_string().contains("open it again"), "{label}: {failure}");
    }
}

#[test]
fn an_error_stops_the_group_and_loses_nothing_acknowledged() {
    let faults = [
        DiskFault::NoSpace,
        DiskFault::ShortWrite,
        DiskFault::SyncErrorThenDataLoss,
        DiskFault::Once(std::io::ErrorKind::Other),
        DiskFault::Once(std::io::ErrorKind::StorageFull),
        DiskFault::Permanent(std::io::ErrorKind::Other),
    ];
    let mut attempt_count = 0;
    let mut faults_hit = 0;
    for seed in 1..=u64::from(crate::cases::case_count(3)) {
        let fault_cases = faults
            .into_iter()
            .flat_map(|fault| (0..40).map(move |ops_before_fault| (fault, ops_before_fault)));
        // A normal run tries one in three cases, and a soak all of them.
        for (fault, ops_before_fault) in sample_of_cases(3, fault_cases) {
            attempt_count += 1;
            faults_hit += u64::from(run_until_fault(seed, ops_before_fault, fault));
        }
    }
    assert!(2 * faults_hit > attempt_count, "{faults_hit} of {attempt_count}");
}

#[test]
fn calls_that_violate_the_rules_of_raft_are_refused() {
    let assert_refused = |call: &dyn Fn(&mut LogStore) -> std::io::Result<()>| {
        let log = open_log(&small_log_options(&new_sim_disk()));
        let mut store = log.store().unwrap();
        append(&mut store, (0..5).map(|index| blank_entry(2, index)).collect()).unwrap();
        save_vote(&mut store, Vote::new_committed(2, 1)).unwrap();
        save_committed(&mut store, Some(log_id(2, 2))).unwrap();
        let error = call(&mut store).unwrap_err();
        assert!(error.to_string().contains("refuse"), "{error}");
        check_poisoned(&mut store, "refused");
    };
    assert_refused(&|store| append(store, vec![blank_entry(2, 6)]));
    assert_refused(&|store| append(store, vec![blank_entry(2, 4)]));
    assert_refused(&|store| append(store, vec![blank_entry(2, 5), blank_entry(2, 7)]));
    assert_refused(&|store| append(store, vec![blank_entry(1, 5)]));
    assert_refused(&|store| truncate(store, Some(log_id(2, 1))));
    assert_refused(&|store| truncate(store, None));
    assert_refused(&|store| save_vote(store, Vote::new(1, 4)));
    assert_refused(&|store| save_vote(store, Vote::new(2, 1)));
    assert_refused(&|store| save_vote(store, Vote::new_committed(2, 3)));
}

#[test]
fn a_node_votes_for_one_node_in_each_term() {
    let log = open_log(&small_log_options(&new_sim_disk()));
    let mut store = log.store().unwrap();
    save_vote(&mut store, Vote::new(1, 1)).unwrap();
    // The others have elected node 2.
    save_vote(&mut store, Vote::new_committed(1, 2)).unwrap();
    save_vote(&mut store, Vote::new(2, 1)).unwrap();
    let error = save_vote(&mut store, Vote::new(2, 2)).unwrap_err();
    assert!(error.to_string().contains("contradicts the earlier vote"), "{error}");
}

#[test]
fn a_log_has_one_writer_and_closes_only_without_it() {
    let disk = new_sim_disk();
    let options = small_log_options(&disk);
    let log = open_log(&options);
    let store = log.store().unwrap();
    assert_eq!(log.store().unwrap_err().code(), crate::error::Code::Locked);
    assert_eq!(log.clone().close().unwrap_err().code(), crate::error::Code::Locked);
    let mut reader = store.reader();
    drop(store);
    drop(log.store().unwrap());
    log.clone().close().unwrap();
    let read_after_close =
        poll_ready_now(RaftLogReader::<TypeConfig>::limited_get_log_entries(&mut reader, 0, 1));
    assert!(read_after_close.is_err());
    assert!(log.store().is_err());
    assert!(open_log(&options).store().is_ok());
}
