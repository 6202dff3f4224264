//! Minimal engines with different isolation levels. Each must show the anomalies that its level allows, and none that
//! it prevents.

use std::collections::{BTreeMap, BTreeSet};

// The anomalies have their names from Adya's thesis and from the Hermitage tests.
use blockdb_tests::history::AnomalyKind::{G0, G1a, G1b, G1c, G2, G2Item, GSingle, OTV, P4, PMP};
use blockdb_tests::history::{
    AnomalyKind, HistoryOp, ObservedVersion, ReadPredicate, RecordedTxn, TxnHistory, TxnOutcome,
};

use super::{KEYS, SplitMix64};

/// The isolation level of an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IsolationLevel {
    ReadUncommitted,
    ReadCommitted,
    Snapshot,
    Serializable,
}

#[derive(Clone, Debug)]
struct Version {
    writer: usize,
    value: i64,
    committed_at: Option<u64>,
}

/// All versions of registers and lists, including uncommitted ones.
#[derive(Default)]
struct Engine {
    registers: BTreeMap<&'static str, Vec<Version>>,
    lists: BTreeMap<&'static str, Vec<Version>>,
    now: u64,
    next_value: i64,
}

impl Engine {
    fn is_visible(
        level: IsolationLevel,
        version: &Version,
        txn: usize,
        snapshot_time: u64,
    ) -> bool {
        let committed = version.committed_at;
        version.writer == txn
            || match level {
                IsolationLevel::ReadUncommitted => true,
                IsolationLevel::ReadCommitted => committed.is_some(),
                IsolationLevel::Snapshot | IsolationLevel::Serializable => {
                    committed.is_some_and(|committed_at| committed_at <= snapshot_time)
                }
            }
    }

    fn random_op(
        &mut self,
        level: IsolationLevel,
        rng: &mut SplitMix64,
        txn: usize,
        snapshot_time: u64,
    ) -> HistoryOp {
        let key = KEYS[rng.below(KEYS.len())];
        self.next_value += 1;
        let value = self.next_value;
        let is_visible = |cell: &&Version| Engine::is_visible(level, cell, txn, snapshot_time);
        let visible_version = |versions: &Vec<Version>| -> Option<ObservedVersion> {
            let cell = versions.iter().rfind(is_visible)?;
            let version = versions.iter().position(|known| known.value == cell.value)? as u64 + 1;
            Some(ObservedVersion { value: cell.value, version })
        };
        match rng.below(5) {
            0 => {
                let versions = self.registers.entry(key).or_default();
                versions.push(Version { writer: txn, value, committed_at: None });
                HistoryOp::Write { key: key.to_owned(), value, version: None }
            }
            1 => {
                let versions = self.lists.entry(key).or_default();
                versions.push(Version { writer: txn, value, committed_at: None });
                HistoryOp::Append { key: key.to_owned(), element: value }
            }
            2 => {
                let visible_version = self.registers.get(key).and_then(visible_version);
                HistoryOp::Read { key: key.to_owned(), seen: visible_version }
            }
            3 => {
                let versions = self.lists.get(key).map_or(&[][..], Vec::as_slice);
                let elements = versions.iter().filter(is_visible).map(|cell| cell.value).collect();
                HistoryOp::ReadList { key: key.to_owned(), elements }
            }
            _ => {
                let predicate = ReadPredicate::from_value_range("a", "z", i64::MIN, i64::MAX);
                let all = self.registers.iter();
                let matched = all.filter_map(|(key, versions)| {
                    Some((key.to_string(), visible_version(versions)?))
                });
                HistoryOp::ReadWhere {
                    predicate,
                    matched: matched.collect(),
                    unmatched: Vec::new(),
                }
            }
        }
    }

    /// Ends a transaction. Returns false if it must be rolled back.
    fn try_commit(
        &mut self,
        level: IsolationLevel,
        txn: usize,
        snapshot_time: u64,
        should_roll_back: bool,
    ) -> bool {
        let all = || self.registers.values().chain(self.lists.values());
        // The first committer wins, for each key. A serializable engine runs one transaction at a time.
        let has_conflict = level == IsolationLevel::Snapshot
            && all().any(|versions| {
                versions.iter().any(|cell| cell.writer == txn)
                    && versions
                        .iter()
                        .any(|cell| cell.committed_at.is_some_and(|at| at > snapshot_time))
            });
        let is_committed = !should_roll_back && !has_conflict;
        self.now += 1;
        let lists = &mut self.lists;
        let registers = &mut self.registers;
        for versions in registers.values_mut().chain(lists.values_mut()) {
            if is_committed {
                let own = versions.iter_mut().filter(|cell| cell.writer == txn);
                own.for_each(|cell| cell.committed_at = Some(self.now));
            } else if level != IsolationLevel::ReadUncommitted {
                versions.retain(|cell| cell.writer != txn);
            }
        }
        is_committed
    }
}

/// Runs `count` transactions, a few at a time, on an engine of `level`.
fn simulate(level: IsolationLevel, seed: u64, count: usize) -> TxnHistory {
    let mut engine = Engine::default();
    let mut rng = SplitMix64(seed);
    let concurrency = if level == IsolationLevel::Serializable { 1 } else { 3 };
    let mut open_txns: Vec<(usize, u64, u64, Vec<HistoryOp>)> = Vec::new();
    let mut started_count = 0;
    let mut tick = 0;
    let mut history = TxnHistory::default();
    while history.transactions.len() < count {
        tick += 1;
        if open_txns.len() < concurrency && started_count < count {
            open_txns.push((started_count, engine.now, tick, Vec::new()));
            started_count += 1;
            continue;
        }
        let index = rng.below(open_txns.len());
        let (txn, snapshot_time, _, ops) = &mut open_txns[index];
        if ops.len() < 4 {
            let op = engine.random_op(level, &mut rng, *txn, *snapshot_time);
            ops.push(op);
            continue;
        }
        let (txn, snapshot_time, start_tick, ops) = open_txns.swap_remove(index);
        let is_committed = engine.try_commit(level, txn, snapshot_time, rng.below(10) == 0);
        let outcome = if is_committed { TxnOutcome::Committed } else { TxnOutcome::Aborted };
        let span = Some((start_tick, tick));
        history.transactions.push(RecordedTxn {
            id: txn as u64,
            client: txn as u64,
            ops,
            outcome,
            time_span: span,
        });
    }
    assign_version_numbers(&mut history, &engine);
    history
}

/// Sets the version number of each write and read.
fn assign_version_numbers(history: &mut TxnHistory, engine: &Engine) {
    let version_of = |key: &str, value: i64| {
        let versions = engine.registers.get(key)?;
        Some(versions.iter().position(|cell| cell.value == value)? as u64 + 1)
    };
    for op in history.transactions.iter_mut().flat_map(|transaction| &mut transaction.ops) {
        match op {
            HistoryOp::Write { key, value, version } => *version = version_of(key, *value),
            HistoryOp::Read { key, seen: Some(seen) } => {
                seen.version = version_of(key, seen.value).unwrap_or(u64::MAX - seen.value as u64);
            }
            HistoryOp::ReadWhere { matched, .. } => matched.iter_mut().for_each(|(key, seen)| {
                seen.version = version_of(key, seen.value).unwrap_or(u64::MAX - seen.value as u64);
            }),
            _ => {}
        }
    }
}

fn anomaly_kinds_at(level: IsolationLevel) -> BTreeSet<AnomalyKind> {
    let mut kinds = BTreeSet::new();
    for seed in 0..300 {
        let history = simulate(level, seed, 30);
        kinds.extend(history.check().anomaly_kinds_ignoring_real_time());
    }
    kinds
}

#[test]
fn an_engine_that_runs_one_at_a_time_is_clean() {
    for seed in 0..300 {
        let history = simulate(IsolationLevel::Serializable, seed, 40);
        let report = history.check();
        assert!(report.is_clean(), "seed {seed}: {}", history.explain(&report));
    }
}

#[test]
fn a_snapshot_engine_shows_write_skew_and_nothing_less() {
    assert_eq!(anomaly_kinds_at(IsolationLevel::Snapshot), BTreeSet::from([G2Item, G2]));
}

#[test]
fn a_read_committed_engine_loses_updates_and_shows_no_uncommitted_data() {
    let kinds = anomaly_kinds_at(IsolationLevel::ReadCommitted);
    let allowed_anomalies = [OTV, PMP, P4, GSingle];
    assert!(allowed_anomalies.iter().all(|kind| kinds.contains(kind)), "{kinds:?}");
    assert!([G1a, G1b].iter().all(|kind| !kinds.contains(kind)), "{kinds:?}");
}

#[test]
fn an_engine_without_isolation_shows_all_anomalies() {
    let kinds = anomaly_kinds_at(IsolationLevel::ReadUncommitted);
    for kind in [G0, G1a, G1b, G1c, OTV, P4, GSingle] {
        assert!(kinds.contains(&kind), "{kind}: {kinds:?}");
    }
}
