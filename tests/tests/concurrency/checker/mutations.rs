//! Changes valid histories in one place. The serial histories with overlapping time spans must be accepted. After a
//! change that no order can explain they must be rejected.

use std::collections::{BTreeMap, BTreeSet};

use blockdb_tests::history::AnomalyKind::{G1a, Internal, P4, Unwritten};
use blockdb_tests::history::{
    AnomalyKind, AnomalyReport, HistoryOp, ObservedVersion, ReadPredicate, RecordedTxn, TxnEnd,
    TxnHistory,
};

use super::{Dice, KEYS, often};

const TRANSACTIONS: u64 = 40;
/// Time between the positions of two consecutive transactions.
const PACE: u64 = 100;

/// The content of a database that runs one transaction at a time.
#[derive(Default)]
struct Store {
    registers: BTreeMap<String, ObservedVersion>,
    lists: BTreeMap<String, Vec<i64>>,
    next_value: i64,
}

impl Store {
    fn op(&mut self, dice: &mut Dice) -> Vec<HistoryOp> {
        let key = KEYS[dice.below(KEYS.len())].to_owned();
        let read = HistoryOp::Read { key: key.clone(), seen: self.registers.get(&key).copied() };
        match dice.below(8) {
            0 => vec![self.write(key, dice)],
            1 | 2 => vec![read, self.write(key, dice)],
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
            5 => vec![self.select(ReadPredicate::values("a", "z", i64::MIN, i64::MAX))],
            6 => {
                let group = dice.below(4) as i64 * 1_000_000;
                vec![self.select(ReadPredicate::values("a", "z", group, group + 1_999_999))]
            }
            _ => vec![read],
        }
    }

    /// Values fall into four groups that predicates can distinguish.
    fn write(&mut self, key: String, dice: &mut Dice) -> HistoryOp {
        self.next_value += 1;
        let value = dice.below(4) as i64 * 1_000_000 + self.next_value;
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
fn serial(seed: u64) -> TxnHistory {
    let mut store = Store::default();
    let mut dice = Dice(seed);
    let mut history = TxnHistory::default();
    for id in 1..=TRANSACTIONS {
        let before = (store.registers.clone(), store.lists.clone());
        let mut ops: Vec<HistoryOp> = Vec::new();
        for _ in 0..1 + dice.below(4) {
            ops.extend(store.op(&mut dice));
        }
        let end = match dice.below(12) {
            0 => TxnEnd::Aborted,
            1 | 2 => TxnEnd::Unknown,
            _ => TxnEnd::Committed,
        };
        // An unanswered transaction may have taken effect or not. Its client received no version numbers.
        if end == TxnEnd::Aborted || end == TxnEnd::Unknown && dice.below(2) == 0 {
            (store.registers, store.lists) = before;
        }
        for op in &mut ops {
            if let (HistoryOp::Write { version, .. }, true) = (op, end != TxnEnd::Committed) {
                *version = None;
            }
        }
        let mut reach = || dice.below(2 * PACE as usize) as u64;
        let span = Some((id * PACE + 1000 - reach(), id * PACE + 1000 + reach()));
        history.transactions.push(RecordedTxn { id, process: id % 4, ops, end, span });
    }
    history
}

/// A read of a register by a committed transaction. The key was absent or written by another transaction.
#[derive(Clone, Copy)]
struct ReadOf {
    transaction: usize,
    op: usize,
    seen: Option<ObservedVersion>,
}

/// Facts about a history that the mutations need.
struct Facts {
    reads: Vec<ReadOf>,
    /// The writer and the value, by key and version.
    versions: BTreeMap<(String, u64), (usize, i64)>,
}

fn facts(history: &TxnHistory) -> Facts {
    let mut written: BTreeMap<(&str, i64), usize> = BTreeMap::new();
    let mut versions = BTreeMap::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        for op in &transaction.ops {
            if let HistoryOp::Write { key, value, version } = op {
                written.insert((key, *value), index);
                if let Some(version) = version {
                    versions.insert((key.clone(), *version), (index, *value));
                }
            }
        }
    }
    let mut reads = Vec::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        let mut own = BTreeSet::new();
        for (op, done) in transaction.ops.iter().enumerate() {
            match done {
                HistoryOp::Write { key, .. } => {
                    own.insert(key);
                }
                HistoryOp::Read { key, seen } if transaction.end == TxnEnd::Committed => {
                    if let Some(ObservedVersion { value, version }) = *seen {
                        let by = written[&(key.as_str(), value)];
                        versions.insert((key.clone(), version), (by, value));
                    }
                    if !own.contains(key) {
                        reads.push(ReadOf { transaction: index, op, seen: *seen });
                    }
                }
                _ => {}
            }
        }
    }
    Facts { reads, versions }
}

impl Facts {
    fn version(&self, key: &str, version: u64) -> Option<(usize, ObservedVersion)> {
        let (by, value) = *self.versions.get(&(key.to_owned(), version))?;
        Some((by, ObservedVersion { value, version }))
    }
}

fn began(transaction: &RecordedTxn) -> u64 {
    transaction.span.map_or(0, |span| span.0)
}

/// Returns the time by which it had certainly ended.
fn ended(transaction: &RecordedTxn) -> u64 {
    let known = transaction.span.filter(|_| transaction.end == TxnEnd::Committed);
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
fn any<T>(dice: &mut Dice, mut list: Vec<T>) -> Option<T> {
    if list.is_empty() { None } else { Some(list.swap_remove(dice.below(list.len()))) }
}

/// Makes a history invalid by one change. Returns `None` if it has no suitable place.
type Mutation = fn(&mut TxnHistory, &Facts, &mut Dice) -> Option<()>;

/// Replaces the version that a read returned with another version of the key.
fn reread(
    history: &mut TxnHistory,
    facts: &Facts,
    dice: &mut Dice,
    other: fn(&TxnHistory, &Facts, &ReadOf, &str) -> Option<Option<ObservedVersion>>,
) -> Option<()> {
    let places = facts.reads.iter().filter_map(|read| {
        let key = key_of(&history.transactions[read.transaction].ops[read.op]);
        Some((*read, other(history, facts, read, key)?))
    });
    let (read, new) = any(dice, places.collect())?;
    if let HistoryOp::Read { seen, .. } = &mut history.transactions[read.transaction].ops[read.op] {
        *seen = new;
    }
    Some(())
}

fn the_one_before(
    facts: &Facts,
    key: &str,
    seen: ObservedVersion,
) -> Option<Option<ObservedVersion>> {
    match seen.version {
        1 => Some(None),
        version => Some(Some(facts.version(key, version - 1)?.1)),
    }
}

/// A read returns the version before, although the newer one was acknowledged before its transaction began.
fn stale_read(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    reread(history, facts, dice, |history, facts, read, key| {
        let writer = &history.transactions[facts.version(key, read.seen?.version)?.0];
        let late = ended(writer) < began(&history.transactions[read.transaction]);
        late.then(|| the_one_before(facts, key, read.seen?)).flatten()
    })
}

/// A read returns the next version, although its writer began after the transaction had ended.
fn future_read(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    reread(history, facts, dice, |history, facts, read, key| {
        let next = read.seen.map_or(1, |seen| seen.version + 1);
        let (by, seen) = facts.version(key, next)?;
        let early = ended(&history.transactions[read.transaction]);
        (early < began(&history.transactions[by])).then_some(Some(seen))
    })
}

/// A transaction that read a version and wrote the next one now reads the version before it.
fn lost_update(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    reread(history, facts, dice, |_, facts, read, key| {
        let seen = read.seen?;
        let (next, _) = facts.version(key, seen.version + 1)?;
        let earlier = seen.version.checked_sub(1).and_then(|before| facts.version(key, before));
        let (by, _) = facts.version(key, seen.version)?;
        // If one transaction wrote both versions, no other transaction could read the earlier one.
        let is_whole = earlier.is_none_or(|(earlier, _)| earlier != by);
        (next == read.transaction && is_whole).then(|| the_one_before(facts, key, seen)).flatten()
    })
}

/// Removes a write that another transaction read.
fn dropped_write(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    let places = facts.reads.iter().filter_map(|read| {
        let key = key_of(&history.transactions[read.transaction].ops[read.op]);
        Some((facts.version(key, read.seen?.version)?, key.to_owned()))
    });
    let ((by, seen), key) = any(dice, places.collect())?;
    history.transactions[by].ops.retain(|op| match op {
        HistoryOp::Write { value, key: own, .. } => (*value, own) != (seen.value, &key),
        _ => true,
    });
    Some(())
}

/// Moves a reader before all other transactions.
fn reordered(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    let places = facts.reads.iter().filter(|read| read.seen.is_some());
    let read = any(dice, places.collect())?;
    history.transactions[read.transaction].span = Some((1, 2));
    Some(())
}

/// Changes the writer of a version that was read to rolled back.
fn aborted(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    let places = facts.reads.iter().filter_map(|read| {
        let key = key_of(&history.transactions[read.transaction].ops[read.op]);
        Some(facts.version(key, read.seen?.version)?.0)
    });
    let by = any(dice, places.collect())?;
    history.transactions[by].end = TxnEnd::Aborted;
    Some(())
}

/// Swaps two consecutive versions, although the writer of the second had read the first.
fn swapped(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    let places = facts.reads.iter().filter_map(|read| {
        let key = key_of(&history.transactions[read.transaction].ops[read.op]);
        let (by, left) = facts.version(key, read.seen?.version)?;
        let (next, right) = facts.version(key, left.version + 1)?;
        (next == read.transaction && by != next).then(|| (key.to_owned(), left, right))
    });
    let (key, left, right) = any(dice, places.collect())?;
    let renumber = |value: i64, version: &mut u64| match value {
        value if value == left.value => *version = right.version,
        value if value == right.value => *version = left.version,
        _ => {}
    };
    for op in history.transactions.iter_mut().flat_map(|transaction| &mut transaction.ops) {
        match op {
            HistoryOp::Write { key: own, value, version: Some(version) } if *own == key => {
                renumber(*value, version);
            }
            HistoryOp::Read { key: own, seen: Some(seen) } if *own == key => {
                renumber(seen.value, &mut seen.version);
            }
            HistoryOp::ReadWhere { matched, .. } => {
                let own = matched.iter_mut().filter(|(own, _)| *own == key);
                own.for_each(|(_, seen)| renumber(seen.value, &mut seen.version));
            }
            _ => {}
        }
    }
    Some(())
}

/// A transaction reads the version before its own write.
fn forgotten(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    let committed = (0..history.transactions.len())
        .filter(|index| history.transactions[*index].end == TxnEnd::Committed);
    let places = committed.flat_map(|index| {
        let ops = history.transactions[index].ops.iter().enumerate();
        ops.filter_map(move |(place, op)| match op {
            HistoryOp::Write { key, version: Some(version), .. } => {
                Some((index, place, key, *version))
            }
            _ => None,
        })
    });
    let places = places.map(|(index, place, key, version)| (index, place, key.clone(), version));
    let (index, place, key, version) = any(dice, places.collect())?;
    let seen = version.checked_sub(1).and_then(|before| facts.version(&key, before));
    let read = HistoryOp::Read { key, seen: seen.map(|(_, seen)| seen) };
    history.transactions[index].ops.insert(place + 1, read);
    Some(())
}

/// A read misses the last element of a list, although the append was acknowledged before.
fn short_list(history: &mut TxnHistory, _: &Facts, dice: &mut Dice) -> Option<()> {
    let mut appenders = BTreeMap::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        for op in &transaction.ops {
            if let HistoryOp::Append { element, .. } = op {
                appenders.insert(*element, index);
            }
        }
    }
    let mut places = Vec::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        for (op, done) in transaction.ops.iter().enumerate() {
            let HistoryOp::ReadList { elements, .. } = done else { continue };
            let last = elements.last().map(|element| &history.transactions[appenders[element]]);
            let late = last.is_some_and(|last| ended(last) < began(transaction));
            if late && transaction.end == TxnEnd::Committed {
                places.push((index, op));
            }
        }
    }
    let (index, op) = any(dice, places)?;
    if let HistoryOp::ReadList { elements, .. } = &mut history.transactions[index].ops[op] {
        elements.pop();
    }
    Some(())
}

/// A full scan misses a record that existed before.
fn short_scan(history: &mut TxnHistory, facts: &Facts, dice: &mut Dice) -> Option<()> {
    let mut places = Vec::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        for (op, done) in transaction.ops.iter().enumerate() {
            let HistoryOp::ReadWhere { predicate, matched, .. } = done else { continue };
            if transaction.end != TxnEnd::Committed || !predicate.selects("a", i64::MIN) {
                continue;
            }
            for (place, (key, _)) in matched.iter().enumerate() {
                let first = facts.version(key, 1).map(|(by, _)| &history.transactions[by]);
                if first.is_some_and(|first| ended(first) < began(transaction)) {
                    places.push((index, op, place));
                }
            }
        }
    }
    let (index, op, place) = any(dice, places)?;
    if let HistoryOp::ReadWhere { matched, .. } = &mut history.transactions[index].ops[op] {
        matched.remove(place);
    }
    Some(())
}

/// Name, function, whether the result is invalid even without real time, and a kind that must be found.
const MUTATIONS: [(&str, Mutation, bool, Option<AnomalyKind>); 10] = [
    ("stale read", stale_read, false, None),
    ("future read", future_read, false, None),
    ("lost update", lost_update, true, Some(P4)),
    ("dropped write", dropped_write, true, Some(Unwritten)),
    ("reordered", reordered, false, None),
    ("aborted", aborted, true, Some(G1a)),
    ("swapped", swapped, true, None),
    ("forgotten", forgotten, true, Some(Internal)),
    ("short list", short_list, false, None),
    ("short scan", short_scan, false, None),
];

fn judge(history: &TxnHistory, what: &str) -> AnomalyReport {
    let report = history.check();
    assert_eq!(report.omitted, 0, "{what}");
    report
}

#[test]
fn serial_histories_that_overlap_in_time_are_accepted_and_refused_when_spoilt_in_one_place() {
    let mut tried = [0; MUTATIONS.len()];
    let seeds = often(300);
    for seed in 0..seeds {
        let good = serial(seed);
        let report = judge(&good, "good");
        assert!(report.is_clean(), "seed {seed}: {}", good.explain(&report));
        let facts = facts(&good);
        for (place, (name, mutate, untimed, kind)) in MUTATIONS.iter().enumerate() {
            let mut spoilt = good.clone();
            let mut dice = Dice(seed ^ 0xfeed);
            if mutate(&mut spoilt, &facts, &mut dice).is_none() {
                continue;
            }
            tried[place] += 1;
            let report = judge(&spoilt, name);
            let told = || format!("{name}, seed {seed}: {}", spoilt.explain(&report));
            assert!(!report.is_clean(), "{}", told());
            assert!(!untimed || !report.is_serializable(), "{}", told());
            assert!(kind.is_none_or(|kind| report.kinds().contains(&kind)), "{}", told());
        }
    }
    for (count, (name, ..)) in tried.iter().zip(MUTATIONS) {
        assert!(*count > seeds / 4, "{name} was tried {count} times");
    }
}
