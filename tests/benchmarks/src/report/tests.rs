//! Checks the properties that readers of the tables rely on.

use super::*;
use std::collections::BTreeMap;

fn run_measurement(records: u64, seconds: f64) -> RunMeasurement {
    RunMeasurement {
        records,
        seconds,
        background_seconds: 0.5,
        latency_us: None,
        disk_bytes: 3_000_000,
        written_bytes: 6_000_000,
        memory_peak_bytes: 9_000_000,
    }
}

fn rocksdb_results(workload: Workload, rates: &[u64]) -> WorkloadResults {
    let runs = rates.iter().map(|rate| run_measurement(*rate, 1.0)).collect();
    WorkloadResults {
        workload,
        runs: BTreeMap::from([(EngineKind::Rocksdb, runs)]),
        hardware_limits: Vec::new(),
    }
}

#[test]
fn the_median_round_counts_and_the_largest_deviation_is_reported() {
    let outcome = rocksdb_results(Workload::IngestTime, &[100, 4_000_000, 2_000_000]);
    let text = speed_table(&[EngineKind::Rocksdb], &[outcome]);
    assert!(text.contains("2,000,000 ±100 %"), "{text}");
}

#[test]
fn limits_are_shown_for_the_workloads_that_have_them() {
    let limits = [100.0, 7_000.0, 9_000.0]
        .map(|writing| crate::hardware_limits::HardwareLimits { writing, hashing: None });
    let write = WorkloadResults {
        hardware_limits: limits.to_vec(),
        ..rocksdb_results(Workload::Write1, &[1])
    };
    let text =
        limits_table(&[EngineKind::Rocksdb], &[write, rocksdb_results(Workload::Get1, &[1])]);
    assert!(text.contains("7,000") && !text.contains("get-1"), "{text}");
}

#[test]
fn more_than_one_is_better_for_rates_and_for_times() {
    assert_eq!(format_ratio(Workload::Get1, Some(30.0), Some(20.0)), "1.50");
    assert_eq!(format_ratio(Workload::Reopen, Some(20.0), Some(30.0)), "1.50");
    assert_eq!(format_ratio(Workload::Reopen, None, Some(30.0)), "");
}

#[test]
fn numbers_are_grouped_and_small_ones_keep_a_digit() {
    assert_eq!(format_with_separators(1_234_567.0), "1,234,567");
    assert_eq!(format_with_separators(999.6), "1,000");
    assert_eq!(format_with_separators(12.34), "12.3");
}

#[test]
fn engines_are_reported_with_their_linked_version() {
    assert!(engine_version(EngineKind::Fjall).starts_with("3."));
    assert!(engine_version(EngineKind::Sqlite).starts_with("3."));
    assert_eq!(engine_version(EngineKind::Rocksdb).split('.').count(), 3);
}
