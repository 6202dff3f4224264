//! The checker must handle long histories, valid and invalid, in almost linear time.

#![allow(clippy::disallowed_methods)] // The processor time is read from a file of the system.

use std::time::Duration;

use blockdb_tests::history::AnomalyKind::GSingle;
use blockdb_tests::history::{
    AnomalyReport, HistoryOp, ObservedVersion, ReadPredicate, RecordedTxn, TxnHistory, TxnOutcome,
};
use blockdb_tests::is_debug_build;

const TRANSACTIONS: u64 = 10_000;
/// Limit of the processor time for each check in an optimised build.
const CPU_TIME_LIMIT: Duration = Duration::from_secs(2);

/// The processor time that the current thread has used. Other processes do not add to it. Zero except on Linux.
fn thread_cpu_time() -> Duration {
    if !cfg!(target_os = "linux") {
        return Duration::ZERO;
    }
    let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("Linux has this file");
    let (_, after_name) = stat.rsplit_once(") ").expect("the name is in parentheses");
    // The fields `utime` and `stime` of proc_pid_stat(5) count hundredths of a second.
    let times = after_name.split(' ').skip(11).take(2);
    let ticks: u64 = times.map(|ticks| ticks.parse::<u64>().expect("a number")).sum();
    Duration::from_millis(10 * ticks)
}

fn check_within_time_limit(label: &str, history: &TxnHistory) -> AnomalyReport {
    let before = thread_cpu_time();
    let report = history.check();
    let elapsed = thread_cpu_time() - before;
    let first_line = report.to_string().lines().next().unwrap_or_default().to_owned();
    println!("{label}: {first_line}, {} ms", elapsed.as_millis());
    assert!(elapsed < CPU_TIME_LIMIT || is_debug_build(), "{label} took {elapsed:?}");
    report
}

/// Appends one transaction. `concurrency` consecutive transactions overlap in time.
fn push_transaction(history: &mut TxnHistory, concurrency: u64, ops: Vec<HistoryOp>) {
    let id = history.transactions.len() as u64;
    let span = Some((2 * id, 2 * (id + concurrency) - 1));
    let process = id % concurrency;
    history.transactions.push(RecordedTxn {
        id,
        client: process,
        ops,
        outcome: TxnOutcome::Committed,
        time_span: span,
    });
}

fn read(key: String, version: u64) -> HistoryOp {
    let seen = (version > 0).then_some(ObservedVersion { value: version as i64, version });
    HistoryOp::Read { key, seen }
}

fn write(key: String, version: u64) -> HistoryOp {
    HistoryOp::Write { key, value: version as i64, version: Some(version) }
}

/// Each transaction increments one of a hundred counters and reads another one, `versions_behind` versions too old.
fn counter_history(concurrency: u64, versions_behind: u64) -> TxnHistory {
    let mut history = TxnHistory::default();
    let key = |counter: u64| format!("{counter:02}");
    for id in 0..TRANSACTIONS {
        let own = id % 100;
        let other = (id * 7 + 3) % 100;
        let increment_count = |counter: u64| (id + 99 - counter) / 100;
        let stale_version = increment_count(other).saturating_sub(versions_behind);
        let ops = vec![
            read(key(other), stale_version),
            read(key(own), increment_count(own)),
            write(key(own), increment_count(own) + 1),
        ];
        push_transaction(&mut history, concurrency, ops);
    }
    history
}

#[test]
fn ten_thousand_increments_are_judged_within_two_seconds() {
    let mut history = counter_history(8, 0);
    let report = check_within_time_limit("increments", &history);
    assert!(report.is_clean(), "{}", history.explain(&report));
    // One stale read at the end is found and explained with two edges.
    for _ in 0..8 {
        push_transaction(&mut history, 8, Vec::new());
    }
    push_transaction(&mut history, 8, vec![read("00".to_owned(), 0)]);
    let report = check_within_time_limit("one stale read", &history);
    assert_eq!(report.kinds_with_real_time(), [GSingle], "{report}");
    assert!(report.anomalies[0].transactions.contains(&(TRANSACTIONS + 8)), "{report}");
    assert_eq!(report.anomalies[0].reasons.len(), 2, "{report}");
}

#[test]
fn ten_thousand_transactions_in_one_tangle_are_judged_within_two_seconds() {
    for versions_behind in [1, 2, 50] {
        let history = counter_history(8, versions_behind);
        let report =
            check_within_time_limit(&format!("reads {versions_behind} versions old"), &history);
        assert!(!report.is_clean(), "{report}");
        let mut without_real_time = history;
        without_real_time
            .transactions
            .iter_mut()
            .for_each(|transaction| transaction.time_span = None);
        check_within_time_limit("the same without real time", &without_real_time);
    }
    // All transactions overwrite each other.
    let mut history = TxnHistory::default();
    for id in 0..TRANSACTIONS {
        let ops = (0..4u64).map(|key| {
            let mixed = (id.wrapping_mul(0x9e37_79b9).wrapping_add(key * 7919)) % TRANSACTIONS;
            let version = if key % 2 == 0 { id + 1 } else { mixed + 1 };
            write(key.to_string(), version)
        });
        let ops = ops.collect();
        push_transaction(&mut history, 8, ops);
    }
    assert!(!check_within_time_limit("write cycles", &history).is_clean());
}

/// Each transaction inserts a record. Two of three also read a group by a filter, or scan a range.
#[test]
fn ten_thousand_inserts_and_filters_are_judged_within_two_seconds() {
    const GROUPS: i64 = 500;
    let mut history = TxnHistory::default();
    let group_of = |value: i64| value % GROUPS;
    let filter = |group: i64| {
        let test = move |_: &str, value: i64| group_of(value) == group;
        ReadPredicate::new(format!("group = {group}"), "", None, test)
    };
    for id in 0..TRANSACTIONS as i64 {
        let key = |value: i64| format!("{value:05}");
        let observed_versions = |values: Vec<i64>| -> Vec<(String, ObservedVersion)> {
            values
                .into_iter()
                .map(|value| (key(value), ObservedVersion { value, version: 1 }))
                .collect()
        };
        let mut ops = match id % 3 {
            0 => Vec::new(),
            1 => {
                let group = group_of(id * 7);
                let values = (0..id).filter(|value| group_of(*value) == group).collect();
                let predicate = filter(group);
                let matched = observed_versions(values);
                vec![HistoryOp::ReadWhere { predicate, matched, unmatched: Vec::new() }]
            }
            _ => {
                let from = id * 31 % TRANSACTIONS as i64;
                let to = from + 20;
                let test = |_: &str, _: i64| true;
                let name = format!("{from}..{to}");
                let predicate = ReadPredicate::new(name, key(from), Some(key(to)), test);
                let matched = observed_versions((from..to.min(id)).collect());
                vec![HistoryOp::ReadWhere { predicate, matched, unmatched: Vec::new() }]
            }
        };
        ops.push(HistoryOp::Write { key: key(id), value: id, version: Some(1) });
        push_transaction(&mut history, 8, ops);
    }
    let report = check_within_time_limit("inserts and filters", &history);
    // An observation is undecided if it has several explanations. The checker does not use it.
    assert!(report.is_clean() && report.undecided_count == 0, "{report}");
    // A filter at the end misses the first matching record.
    let selected = (1..TRANSACTIONS as i64).filter(|value| group_of(*value) == 0);
    let seen = |value: i64| (format!("{value:05}"), ObservedVersion { value, version: 1 });
    let matched = selected.map(seen).collect();
    let incomplete_read =
        HistoryOp::ReadWhere { predicate: filter(0), matched, unmatched: Vec::new() };
    push_transaction(&mut history, 8, vec![incomplete_read]);
    let report = check_within_time_limit("one record missed", &history);
    assert!(report.anomaly_kinds_ignoring_real_time().contains(&GSingle), "{report}");
    assert!(
        report.anomalies.iter().all(|anomaly| anomaly.transactions.contains(&TRANSACTIONS)),
        "{report}"
    );
}

/// Records enter and leave groups while transactions query the groups.
#[test]
fn ten_thousand_moves_between_groups_are_judged_within_two_seconds() {
    let mut history = TxnHistory::default();
    let mut newest: Vec<ObservedVersion> = Vec::new();
    let filter = |group: i64| {
        let test = move |_: &str, value: i64| value % 8 == group;
        ReadPredicate::new(format!("group = {group}"), "", None, test)
    };
    for id in 0..TRANSACTIONS {
        let slot = (id * 17 % 100) as usize;
        let value = (id * 8 + id * id % 8) as i64;
        let group = (id % 8) as i64;
        let selected = newest.iter().enumerate().filter(|(_, seen)| seen.value % 8 == group);
        let matched = selected.map(|(key, seen)| (key.to_string(), *seen)).collect();
        let read_op =
            HistoryOp::ReadWhere { predicate: filter(group), matched, unmatched: Vec::new() };
        let version = newest.get(slot).map_or(1, |seen| seen.version + 1);
        let key = if version == 1 { newest.len().min(slot) } else { slot };
        let version = newest.get(key).map_or(1, |seen| seen.version + 1);
        match newest.get_mut(key) {
            Some(seen) => *seen = ObservedVersion { value, version },
            None => newest.push(ObservedVersion { value, version }),
        }
        let write_op = HistoryOp::Write { key: key.to_string(), value, version: Some(version) };
        push_transaction(&mut history, 8, vec![read_op, write_op]);
    }
    let report = check_within_time_limit("moves between groups", &history);
    assert!(report.is_clean(), "{}", history.explain(&report));
    assert!(
        report.undecided_count * 10 < report.decided_by_time_count,
        "{} decided: {report}",
        report.decided_by_time_count
    );
}
