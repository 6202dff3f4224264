//! Changes valid histories in one place. The serial histories with overlapping time spans must be accepted. After a
//! change that no order can explain they must be rejected.

use std::collections::{BTreeMap, BTreeSet};

use blockdb_tests::history::AnomalyKind::{G1a, MissedOwnWrite, P4, UnwrittenValue};
use blockdb_tests::history::{
    AnomalyKind, AnomalyReport, HistoryOp, ObservedVersion, ReadPredicate, RecordedTxn, TxnHistory,
    TxnOutcome,
};

use super::{KEYS, SplitMix64, scaled_run_count};

const TRANSACTIONS: u64 = 40;
/// Time between the positions of two consecutive transactions.
const TXN_INTERVAL: u64 = 100;

/// The content of a database that runs one transaction at a time.
#[derive(Default)]
struct Store {
    registers: BTreeMap<String, ObservedVersion>,
    lists: BTreeMap<String, Vec<i64>>,
    next_value: i64,
}

impl Store {
    fn random_ops(&mut self, rng: &mut SplitMix64) -> Vec<HistoryOp> {
        let key = KEYS[rng.below(KEYS.len())].to_owned();
        let read = HistoryOp::Read { key: key.clone(), seen: self.registers.get(&key).copied() };
        match rng.below(8) {
            0 => vec![self.write(key, rng)],
            1 | 2 => vec![read, self.write(key, rng)],
            3 => {
                self.next_value += 1;
                let element = self.next_value;
                self.lists.entry(key.clone()).or_default().push(element);
                vec![HistoryOp::Append { key, element }]
            }
            4 => {
                let elements = self.lists.get(&key).cloned().unwrap_or_default();
                vec![HistoryOp::ReadList { key, elements }]
            }
            5 => vec![self.select(ReadPredicate::from_value_range("a", "z", i64::MIN, i64::MAX))],
            6 => {
                let group = rng.below(4) as i64 * 1_000_000;
                vec![self.select(ReadPredicate::from_value_range(
                    "a",
                    "z",
                    group,
                    group + 1_999_999,
                ))]
            }
            _ => vec![read],
        }
    }

    /// Values fall into four groups that predicates can distinguish.
    fn write(&mut self, key: String, rng: &mut SplitMix64) -> HistoryOp {
        self.next_value += 1;
        let value = rng.below(4) as i64 * 1_000_000 + self.next_value;
        let version = self.registers.get(&key).map_or(1, |seen| seen.version + 1);
        self.registers.insert(key.clone(), ObservedVersion { value, version });
        HistoryOp::Write { key, value, version: Some(version) }
    }

    fn select(&self, predicate: ReadPredicate) -> HistoryOp {
        let all = self.registers.iter();
        let found = all.filter(|(key, seen)| predicate.selects(key, seen.value));
        let matched = found.map(|(key, seen)| (key.clone(), *seen)).collect();
        HistoryOp::ReadWhere { predicate, matched, unmatched: Vec::new() }
    }
}

/// Returns a serial history. The position of each transaction lies within its time span, and spans overlap.
fn serial_history(seed: u64) -> TxnHistory {
    let mut store = Store::default();
    let mut rng = SplitMix64(seed);
    let mut history = TxnHistory::default();
    for id in 1..=TRANSACTIONS {
        let state_before = (store.registers.clone(), store.lists.clone());
        let mut ops: Vec<HistoryOp> = Vec::new();
        for _ in 0..1 + rng.below(4) {
            ops.extend(store.random_ops(&mut rng));
        }
        let outcome = match rng.below(12) {
            0 => TxnOutcome::Aborted,
            1 | 2 => TxnOutcome::Unknown,
            _ => TxnOutcome::Committed,
        };
        // An unanswered transaction may have taken effect or not. Its client received no version numbers.
        if outcome == TxnOutcome::Aborted || outcome == TxnOutcome::Unknown && rng.below(2) == 0 {
            (store.registers, store.lists) = state_before;
        }
        for op in &mut ops {
            if let (HistoryOp::Write { version, .. }, true) = (op, outcome != TxnOutcome::Committed)
            {
                *version = None;
            }
        }
        let mut random_margin = || rng.below(2 * TXN_INTERVAL as usize) as u64;
        let span = Some((
            id * TXN_INTERVAL + 1000 - random_margin(),
            id * TXN_INTERVAL + 1000 + random_margin(),
        ));
        history.transactions.push(RecordedTxn {
            id,
            client: id % 4,
            ops,
            outcome,
            time_span: span,
        });
    }
    history
}

/// A read of a register by a committed transaction. The key was absent or written by another transaction.
#[derive(Clone, Copy)]
struct RegisterRead {
    txn_index: usize,
    op_index: usize,
    seen: Option<ObservedVersion>,
}

/// Facts about a history that the mutations need.
struct HistoryIndex {
    reads: Vec<RegisterRead>,
    /// The writer and the value, by key and version.
    versions: BTreeMap<(String, u64), (usize, i64)>,
}

fn index_history(history: &TxnHistory) -> HistoryIndex {
    let mut writer_by_key_and_value: BTreeMap<(&str, i64), usize> = BTreeMap::new();
    let mut versions = BTreeMap::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        for op in &transaction.ops {
            if let HistoryOp::Write { key, value, version } = op {
                writer_by_key_and_value.insert((key, *value), index);
                if let Some(version) = version {
                    versions.insert((key.clone(), *version), (index, *value));
                }
            }
        }
    }
    let mut reads = Vec::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        let mut written_keys = BTreeSet::new();
        for (op_index, operation) in transaction.ops.iter().enumerate() {
            match operation {
                HistoryOp::Write { key, .. } => {
                    written_keys.insert(key);
                }
                HistoryOp::Read { key, seen } if transaction.outcome == TxnOutcome::Committed => {
                    if let Some(ObservedVersion { value, version }) = *seen {
                        let writer = writer_by_key_and_value[&(key.as_str(), value)];
                        versions.insert((key.clone(), version), (writer, value));
                    }
                    if !written_keys.contains(key) {
                        reads.push(RegisterRead { txn_index: index, op_index, seen: *seen });
                    }
                }
                _ => {}
            }
        }
    }
    HistoryIndex { reads, versions }
}

impl HistoryIndex {
    fn version(&self, key: &str, version: u64) -> Option<(usize, ObservedVersion)> {
        let (writer, value) = *self.versions.get(&(key.to_owned(), version))?;
        Some((writer, ObservedVersion { value, version }))
    }
}

fn start_time(transaction: &RecordedTxn) -> u64 {
    transaction.time_span.map_or(0, |span| span.0)
}

/// Returns the time by which it had certainly ended.
fn end_time(transaction: &RecordedTxn) -> u64 {
    let known = transaction.time_span.filter(|_| transaction.outcome == TxnOutcome::Committed);
    known.map_or(u64::MAX, |span| span.1)
}

fn key_of(op: &HistoryOp) -> &str {
    match op {
        HistoryOp::Write { key, .. }
        | HistoryOp::Read { key, .. }
        | HistoryOp::Append { key, .. }
        | HistoryOp::ReadList { key, .. } => key,
        HistoryOp::ReadWhere { .. } => "",
    }
}

/// Returns a random element, or `None` if the list is empty.
fn pick_random<T>(rng: &mut SplitMix64, mut list: Vec<T>) -> Option<T> {
    if list.is_empty() { None } else { Some(list.swap_remove(rng.below(list.len()))) }
}

/// Makes a history invalid by one change. Returns `None` if it has no suitable place.
type Mutation = fn(&mut TxnHistory, &HistoryIndex, &mut SplitMix64) -> Option<()>;

/// Replaces the version that a read returned with another version of the key.
fn replace_read_version(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
    replacement: fn(
        &TxnHistory,
        &HistoryIndex,
        &RegisterRead,
        &str,
    ) -> Option<Option<ObservedVersion>>,
) -> Option<()> {
    let candidates = history_index.reads.iter().filter_map(|read| {
        let key = key_of(&history.transactions[read.txn_index].ops[read.op_index]);
        Some((*read, replacement(history, history_index, read, key)?))
    });
    let (read, new) = pick_random(rng, candidates.collect())?;
    if let HistoryOp::Read { seen, .. } =
        &mut history.transactions[read.txn_index].ops[read.op_index]
    {
        *seen = new;
    }
    Some(())
}

fn previous_version(
    history_index: &HistoryIndex,
    key: &str,
    seen: ObservedVersion,
) -> Option<Option<ObservedVersion>> {
    match seen.version {
        1 => Some(None),
        version => Some(Some(history_index.version(key, version - 1)?.1)),
    }
}

/// A read returns the version before, although the newer one was acknowledged before its transaction began.
fn stale_read(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    replace_read_version(history, history_index, rng, |history, history_index, read, key| {
        let writer = &history.transactions[history_index.version(key, read.seen?.version)?.0];
        let is_stale = end_time(writer) < start_time(&history.transactions[read.txn_index]);
        is_stale.then(|| previous_version(history_index, key, read.seen?)).flatten()
    })
}

/// A read returns the next version, although its writer began after the transaction had ended.
fn future_read(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    replace_read_version(history, history_index, rng, |history, history_index, read, key| {
        let next = read.seen.map_or(1, |seen| seen.version + 1);
        let (writer, seen) = history_index.version(key, next)?;
        let reader_end = end_time(&history.transactions[read.txn_index]);
        (reader_end < start_time(&history.transactions[writer])).then_some(Some(seen))
    })
}

/// A transaction that read a version and wrote the next one now reads the version before it.
fn lost_update(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    replace_read_version(history, history_index, rng, |_, history_index, read, key| {
        let seen = read.seen?;
        let (next, _) = history_index.version(key, seen.version + 1)?;
        let earlier =
            seen.version.checked_sub(1).and_then(|before| history_index.version(key, before));
        let (writer, _) = history_index.version(key, seen.version)?;
        // If one transaction wrote both versions, no other transaction could read the earlier one.
        let is_earlier_version_visible = earlier.is_none_or(|(earlier, _)| earlier != writer);
        (next == read.txn_index && is_earlier_version_visible)
            .then(|| previous_version(history_index, key, seen))
            .flatten()
    })
}

/// Removes a write that another transaction read.
fn dropped_write(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    let candidates = history_index.reads.iter().filter_map(|read| {
        let key = key_of(&history.transactions[read.txn_index].ops[read.op_index]);
        Some((history_index.version(key, read.seen?.version)?, key.to_owned()))
    });
    let ((writer, seen), key) = pick_random(rng, candidates.collect())?;
    history.transactions[writer].ops.retain(|op| match op {
        HistoryOp::Write { value, key: op_key, .. } => (*value, op_key) != (seen.value, &key),
        _ => true,
    });
    Some(())
}

/// Moves a reader before all other transactions.
fn reordered_reader(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    let candidates = history_index.reads.iter().filter(|read| read.seen.is_some());
    let read = pick_random(rng, candidates.collect())?;
    history.transactions[read.txn_index].time_span = Some((1, 2));
    Some(())
}

/// Changes the writer of a version that was read to rolled back.
fn aborted_writer(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    let candidates = history_index.reads.iter().filter_map(|read| {
        let key = key_of(&history.transactions[read.txn_index].ops[read.op_index]);
        Some(history_index.version(key, read.seen?.version)?.0)
    });
    let writer = pick_random(rng, candidates.collect())?;
    history.transactions[writer].outcome = TxnOutcome::Aborted;
    Some(())
}

/// Swaps two consecutive versions, although the writer of the second had read the first.
fn swapped_versions(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    let candidates = history_index.reads.iter().filter_map(|read| {
        let key = key_of(&history.transactions[read.txn_index].ops[read.op_index]);
        let (writer, left) = history_index.version(key, read.seen?.version)?;
        let (next, right) = history_index.version(key, left.version + 1)?;
        (next == read.txn_index && writer != next).then(|| (key.to_owned(), left, right))
    });
    let (key, left, right) = pick_random(rng, candidates.collect())?;
    let renumber = |value: i64, version: &mut u64| match value {
        value if value == left.value => *version = right.version,
        value if value == right.value => *version = left.version,
        _ => {}
    };
    for op in history.transactions.iter_mut().flat_map(|transaction| &mut transaction.ops) {
        match op {
            HistoryOp::Write { key: op_key, value, version: Some(version) } if *op_key == key => {
                renumber(*value, version);
            }
            HistoryOp::Read { key: op_key, seen: Some(seen) } if *op_key == key => {
                renumber(seen.value, &mut seen.version);
            }
            HistoryOp::ReadWhere { matched, .. } => {
                let matches_of_key = matched.iter_mut().filter(|(op_key, _)| *op_key == key);
                matches_of_key.for_each(|(_, seen)| renumber(seen.value, &mut seen.version));
            }
            _ => {}
        }
    }
    Some(())
}

/// A transaction reads the version before its own write.
fn missed_own_write(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    let committed = (0..history.transactions.len())
        .filter(|index| history.transactions[*index].outcome == TxnOutcome::Committed);
    let candidates = committed.flat_map(|index| {
        let ops = history.transactions[index].ops.iter().enumerate();
        ops.filter_map(move |(position, op)| match op {
            HistoryOp::Write { key, version: Some(version), .. } => {
                Some((index, position, key, *version))
            }
            _ => None,
        })
    });
    let candidates =
        candidates.map(|(index, position, key, version)| (index, position, key.clone(), version));
    let (index, position, key, version) = pick_random(rng, candidates.collect())?;
    let seen = version.checked_sub(1).and_then(|before| history_index.version(&key, before));
    let read = HistoryOp::Read { key, seen: seen.map(|(_, seen)| seen) };
    history.transactions[index].ops.insert(position + 1, read);
    Some(())
}

/// A read misses the last element of a list, although the append was acknowledged before.
fn short_list(history: &mut TxnHistory, _: &HistoryIndex, rng: &mut SplitMix64) -> Option<()> {
    let mut appenders = BTreeMap::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        for op in &transaction.ops {
            if let HistoryOp::Append { element, .. } = op {
                appenders.insert(*element, index);
            }
        }
    }
    let mut candidates = Vec::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        for (op_index, operation) in transaction.ops.iter().enumerate() {
            let HistoryOp::ReadList { elements, .. } = operation else { continue };
            let last = elements.last().map(|element| &history.transactions[appenders[element]]);
            let is_stale = last.is_some_and(|last| end_time(last) < start_time(transaction));
            if is_stale && transaction.outcome == TxnOutcome::Committed {
                candidates.push((index, op_index));
            }
        }
    }
    let (index, op_index) = pick_random(rng, candidates)?;
    if let HistoryOp::ReadList { elements, .. } = &mut history.transactions[index].ops[op_index] {
        elements.pop();
    }
    Some(())
}

/// A full scan misses a record that existed before.
fn short_scan(
    history: &mut TxnHistory,
    history_index: &HistoryIndex,
    rng: &mut SplitMix64,
) -> Option<()> {
    let mut candidates = Vec::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        for (op_index, operation) in transaction.ops.iter().enumerate() {
            let HistoryOp::ReadWhere { predicate, matched, .. } = operation else { continue };
            if transaction.outcome != TxnOutcome::Committed || !predicate.selects("a", i64::MIN) {
                continue;
            }
            for (position, (key, _)) in matched.iter().enumerate() {
                let first =
                    history_index.version(key, 1).map(|(writer, _)| &history.transactions[writer]);
                if first.is_some_and(|first| end_time(first) < start_time(transaction)) {
                    candidates.push((index, op_index, position));
                }
            }
        }
    }
    let (index, op_index, position) = pick_random(rng, candidates)?;
    if let HistoryOp::ReadWhere { matched, .. } = &mut history.transactions[index].ops[op_index] {
        matched.remove(position);
    }
    Some(())
}

/// Name, function, whether the result is invalid even without real time, and a kind that must be found. `P4`
/// is a lost update, `G1a` an aborted read, `UnwrittenValue` the read of a version that nobody wrote, and
/// `MissedOwnWrite` a transaction that misses its own write.
const MUTATIONS: [(&str, Mutation, bool, Option<AnomalyKind>); 10] = [
    ("stale read", stale_read, false, None),
    ("future read", future_read, false, None),
    ("lost update", lost_update, true, Some(P4)),
    ("dropped write", dropped_write, true, Some(UnwrittenValue)),
    ("reordered", reordered_reader, false, None),
    ("aborted", aborted_writer, true, Some(G1a)),
    ("swapped", swapped_versions, true, None),
    ("forgotten", missed_own_write, true, Some(MissedOwnWrite)),
    ("short list", short_list, false, None),
    ("short scan", short_scan, false, None),
];

fn check_history(history: &TxnHistory, label: &str) -> AnomalyReport {
    let report = history.check();
    assert_eq!(report.omitted_count, 0, "{label}");
    report
}

#[test]
fn serial_histories_that_overlap_in_time_are_accepted_and_refused_when_spoilt_in_one_place() {
    let mut try_counts = [0; MUTATIONS.len()];
    let seed_count = scaled_run_count(300);
    for seed in 0..seed_count {
        let good = serial_history(seed);
        let report = check_history(&good, "good");
        assert!(report.is_clean(), "seed {seed}: {}", good.explain(&report));
        let history_index = index_history(&good);
        for (position, (name, mutate, is_invalid_without_real_time, kind)) in
            MUTATIONS.iter().enumerate()
        {
            let mut mutated = good.clone();
            let mut rng = SplitMix64(seed ^ 0xfeed);
            if mutate(&mut mutated, &history_index, &mut rng).is_none() {
                continue;
            }
            try_counts[position] += 1;
            let report = check_history(&mutated, name);
            let describe = || format!("{name}, seed {seed}: {}", mutated.explain(&report));
            assert!(!report.is_clean(), "{}", describe());
            assert!(!is_invalid_without_real_time || !report.is_serializable(), "{}", describe());
            assert!(
                kind.is_none_or(|kind| report.anomaly_kinds_ignoring_real_time().contains(&kind)),
                "{}",
                describe()
            );
        }
    }
    for (count, (name, ..)) in try_counts.iter().zip(MUTATIONS) {
        assert!(*count > seed_count / 4, "{name} was tried {count} times");
    }
}
