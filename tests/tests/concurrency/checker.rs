//! Tests of the history checker. They use hand-written histories with the anomalies each must show, all serial orders
//! of small random histories, minimal engines with known weaknesses, and valid histories with one change that makes
//! them invalid.

use std::collections::BTreeSet;

use blockdb_tests::history::{AnomalyKind, AnomalyReport, HistoryOp, TxnHistory, TxnOutcome};
use blockdb_tests::is_debug_build;

mod cases;
mod engines;
mod mutations;
mod recorded;
mod serial_orders;
mod sizes;

use cases::{ANOMALOUS_HISTORIES, REAL_TIME_VIOLATIONS, VALID_HISTORIES};

/// Reduces the number of runs in debug builds.
fn scaled_run_count(count: u64) -> u64 {
    if is_debug_build() { count / 4 } else { count }
}

/// Keys of random histories.
const KEYS: [&str; 3] = ["a", "b", "c"];

/// Deterministic random numbers (SplitMix64).
struct SplitMix64(u64);

impl SplitMix64 {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound.max(1) as u64) as usize
    }
}

fn parse_and_check(text: &str) -> (TxnHistory, AnomalyReport) {
    let history = TxnHistory::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    let report = history.check();
    (history, report)
}

#[test]
fn each_bad_history_shows_its_phenomena_and_no_other() {
    let mut names = BTreeSet::new();
    for (name, text, kinds) in ANOMALOUS_HISTORIES {
        let (history, report) = parse_and_check(text);
        assert_eq!(
            report.anomaly_kinds_ignoring_real_time(),
            *kinds,
            "{name}: {}",
            history.explain(&report)
        );
        assert!(names.insert(name), "{name} stands twice");
    }
    assert!(ANOMALOUS_HISTORIES.len() >= 30, "{} bad histories", ANOMALOUS_HISTORIES.len());
    let found: BTreeSet<AnomalyKind> =
        ANOMALOUS_HISTORIES.iter().flat_map(|(_, _, kinds)| *kinds).copied().collect();
    assert_eq!(found.len(), AnomalyKind::ALL.len(), "every kind is tried: {found:?}");
}

#[test]
fn a_violation_of_real_time_order_is_reported_as_such() {
    for (name, text, kinds) in REAL_TIME_VIOLATIONS {
        let (history, report) = parse_and_check(text);
        let explained = history.explain(&report);
        assert_eq!(report.anomaly_kinds_ignoring_real_time(), [], "{name}: {explained}");
        assert_eq!(report.kinds_with_real_time(), *kinds, "{name}: {explained}");
        let mut without_real_time = history.clone();
        without_real_time
            .transactions
            .iter_mut()
            .for_each(|transaction| transaction.time_span = None);
        assert!(without_real_time.check().is_clean(), "{name}");
    }
}

#[test]
fn good_histories_are_clean() {
    for (name, text) in VALID_HISTORIES {
        let (history, report) = parse_and_check(text);
        assert!(report.is_clean(), "{name}: {}", history.explain(&report));
    }
}

#[test]
fn a_cycle_is_reported_edge_by_edge_with_its_reads_and_writes() {
    let (history, report) = parse_and_check("w9(x=0) c9 r1(x=0) r2(x=0) w1(x=1) c1 w2(x=2) c2");
    assert_eq!(
        history.explain(&report),
        "3 transactions, 5 dependencies, 0 undecided, 1 anomalies\n\
         P4 (lost update):\n  \
         T2 -rw-> T1: T2 read x=0@1, and T1 wrote x=1@2 next\n  \
         T1 -ww-> T2: T1 wrote x=1@2, and T2 x=2@3 after it\n    \
         r2(x=0@1) w2(x=2@3) c2    process 2, 4 to 8\n    \
         r1(x=0@1) w1(x=1@2) c1    process 1, 3 to 6"
    );
    let (_, report) = parse_and_check("w1(x=1) c1 r2(x) c2");
    let report_text = report.to_string();
    assert!(report_text.contains("G-single with real time"), "{report_text}");
    assert!(report_text.contains("T1 -rt-> T2: T1 had ended before T2 began"), "{report_text}");
}

#[test]
fn a_history_reads_back_as_it_was_written() {
    for text in ANOMALOUS_HISTORIES
        .iter()
        .map(|case| case.1)
        .chain(VALID_HISTORIES.iter().map(|case| case.1))
    {
        let history = TxnHistory::parse(text).expect("a history");
        let written: Vec<String> =
            history.transactions.iter().map(|transaction| transaction.to_string()).collect();
        let reparsed = TxnHistory::parse(&written.join(" ")).expect("a history");
        let ops = |history: &TxnHistory| -> Vec<(u64, Vec<HistoryOp>, TxnOutcome)> {
            let transactions = history.transactions.iter();
            transactions
                .map(|transaction| (transaction.id, transaction.ops.clone(), transaction.outcome))
                .collect()
        };
        assert_eq!(ops(&history), ops(&reparsed), "{text}");
    }
    for invalid_text in
        ["w1(x=1)", "x1(y)", "w1(x=one) c1", "r1(x=1) c1", "w(x=1)", "w1(x=1 c1", "q1(a) c1"]
    {
        assert!(TxnHistory::parse(invalid_text).is_err(), "{invalid_text}");
    }
}

#[test]
fn ambiguous_scans_are_counted_and_never_guessed() {
    // The scan may have run before x=5 or after x=50, so nothing is concluded.
    // `q3(a..z 0..9: )` is a scan by transaction 3 over these keys and values, which returns nothing.
    let (_, report) = parse_and_check("r3(z) w1(x=5) c1 w2(x=50) c2 q3(a..z 0..9: ) c3 w4(y=1) c4");
    assert!(
        report.is_clean() && (report.undecided_count, report.decided_by_time_count) == (1, 0),
        "{report}"
    );
    // If the scan begins after x=50, real time alone decides.
    let (_, report) = parse_and_check("w1(x=5) c1 w2(x=50) c2 q3(a..z 0..9: ) c3 w4(y=1) c4");
    assert!(
        report.is_clean() && (report.undecided_count, report.decided_by_time_count) == (0, 1),
        "{report}"
    );
}
