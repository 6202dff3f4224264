//! Compares the checker with an exhaustive search through all serial orders of small random histories.

use std::collections::BTreeMap;

use blockdb_tests::history::{
    HistoryOp, ObservedVersion, ReadPredicate, RecordedTxn, TxnEnd, TxnHistory,
};

use super::{Dice, KEYS, often};

fn known(key: &str) -> &'static str {
    KEYS.into_iter().find(|known| *known == key).expect("a known key")
}

/// The registers at one point of a serial order: the number of versions of each key.
type State = BTreeMap<&'static str, usize>;

/// All versions of each key, in order.
type Orders = BTreeMap<&'static str, Vec<i64>>;

fn versions_of(history: &TxnHistory) -> Orders {
    let mut orders: BTreeMap<&str, BTreeMap<u64, i64>> = BTreeMap::new();
    for op in history.transactions.iter().flat_map(|transaction| &transaction.ops) {
        if let HistoryOp::Write { key, value, version: Some(version) } = op {
            orders.entry(known(key)).or_default().insert(*version, *value);
        }
    }
    orders.into_iter().map(|(key, numbers)| (key, numbers.into_values().collect())).collect()
}

/// Returns the state after `transaction`, or `None` if it cannot run at `state`.
fn runs(transaction: &RecordedTxn, state: &State, orders: &Orders) -> Option<State> {
    let mut after = state.clone();
    let none = Vec::new();
    for op in &transaction.ops {
        match op {
            HistoryOp::Read { key, seen } => {
                let place = after.get(key.as_str()).copied().unwrap_or(0);
                let newest = place.checked_sub(1).map(|place| orders[key.as_str()][place]);
                if newest != seen.map(|seen| seen.value) {
                    return None;
                }
            }
            HistoryOp::Write { key, value, .. } => {
                let key = known(key);
                let place = after.entry(key).or_insert(0);
                if orders[key].get(*place) != Some(value) {
                    return None;
                }
                *place += 1;
            }
            HistoryOp::ReadWhere { predicate, matched, unmatched } => {
                for key in KEYS.into_iter().filter(|key| predicate.is_in_range(key)) {
                    let order = orders.get(key).unwrap_or(&none);
                    let place = after.get(key).copied().unwrap_or(0);
                    let found = matched.iter().find(|(found, _)| found == key);
                    let at = |place: usize| place.checked_sub(1).map(|place| order[place]);
                    let selects =
                        |place: usize| at(place).is_some_and(|v| predicate.selects(key, v));
                    if let Some((_, seen)) = found {
                        if at(place) != Some(seen.value) {
                            return None;
                        }
                        continue;
                    }
                    // All versions within a run of non-matching versions are equivalent.
                    let told = unmatched.iter().find(|(found, _)| found == key);
                    let told = match told {
                        Some((_, seen)) => 1 + order.iter().position(|v| *v == seen.value)?,
                        None => place,
                    };
                    if (place.min(told)..=place.max(told)).any(selects) {
                        return None;
                    }
                }
            }
            HistoryOp::Append { .. } | HistoryOp::ReadList { .. } => return None,
        }
    }
    Some(after)
}

/// Returns true if a serial order explains the history.
fn has_serial_order(history: &TxnHistory, orders: &Orders, in_time: bool) -> bool {
    fn go(left: &[&RecordedTxn], state: &State, orders: &Orders, in_time: bool) -> bool {
        left.is_empty()
            || left.iter().enumerate().any(|(place, next)| {
                let mut rest = left.to_vec();
                rest.remove(place);
                let began = |one: &RecordedTxn| one.span.map_or(0, |span| span.0);
                let ended = |one: &RecordedTxn| one.span.map_or(0, |span| span.1);
                let too_early = in_time && rest.iter().any(|other| ended(other) < began(next));
                !too_early
                    && runs(next, state, orders)
                        .is_some_and(|after| go(&rest, &after, orders, in_time))
            })
    }
    let all: Vec<&RecordedTxn> = history.transactions.iter().collect();
    go(&all, &State::new(), orders, in_time)
}

/// Returns a few transactions whose reads return arbitrary versions.
fn any_history(dice: &mut Dice) -> TxnHistory {
    let count = 2 + dice.below(4);
    let mut writes: Vec<(usize, &str)> = Vec::new();
    for index in 0..count {
        for key in KEYS {
            if dice.below(5) < 2 {
                writes.push((index, key));
            }
        }
    }
    // Versions get numbers in random order, so two transactions may overwrite each other's keys in opposite orders.
    for place in (1..writes.len()).rev() {
        writes.swap(place, dice.below(place + 1));
    }
    let mut known: BTreeMap<&str, Vec<(usize, ObservedVersion)>> = BTreeMap::new();
    for (index, key) in &writes {
        let versions = known.entry(key).or_default();
        let version = versions.len() as u64 + 1;
        let value = (dice.below(4) * 100 + writes.len() * 4 + version as usize) as i64;
        versions.push((*index, ObservedVersion { value, version }));
    }
    let mut history = TxnHistory::default();
    for index in 0..count {
        let mut ops = Vec::new();
        let mut last = Vec::new();
        for key in KEYS {
            let versions = known.get(key).map_or(&[][..], Vec::as_slice);
            let foreign: Vec<ObservedVersion> =
                versions.iter().filter(|(by, _)| *by != index).map(|(_, seen)| *seen).collect();
            if dice.below(3) == 0 {
                let seen = foreign.get(dice.below(foreign.len() + 1)).copied();
                ops.push(HistoryOp::Read { key: key.to_owned(), seen });
            }
            for (_, seen) in versions.iter().filter(|(by, _)| *by == index) {
                let value = seen.value;
                let version = Some(seen.version);
                last.push(HistoryOp::Write { key: key.to_owned(), value, version });
            }
        }
        if dice.below(3) == 0 {
            ops.push(any_scan(dice, index, &known));
        }
        ops.append(&mut last);
        let began = dice.below(20) as u64;
        let span = Some((began, began + dice.below(12) as u64));
        history.transactions.push(RecordedTxn {
            id: index as u64,
            process: index as u64,
            ops,
            end: TxnEnd::Committed,
            span,
        });
    }
    history
}

fn any_scan(
    dice: &mut Dice,
    index: usize,
    known: &BTreeMap<&str, Vec<(usize, ObservedVersion)>>,
) -> HistoryOp {
    let from = dice.below(KEYS.len());
    let least = dice.below(3) as i64 * 100;
    let (from, to) = (KEYS[from].to_owned(), "x".to_owned());
    let predicate = ReadPredicate::values(&from, &to, least, least + 199);
    let mut matched = Vec::new();
    let mut unmatched = Vec::new();
    for (key, versions) in known.iter().filter(|(key, _)| predicate.is_in_range(key)) {
        let foreign: Vec<ObservedVersion> =
            versions.iter().filter(|(by, _)| *by != index).map(|(_, seen)| *seen).collect();
        match foreign.get(dice.below(foreign.len() + 1)) {
            Some(seen) if predicate.selects(key, seen.value) => {
                matched.push((key.to_string(), *seen))
            }
            Some(seen) if dice.below(2) == 0 => unmatched.push((key.to_string(), *seen)),
            _ => {}
        }
    }
    HistoryOp::ReadWhere { predicate, matched, unmatched }
}

#[test]
fn a_small_history_is_clean_exactly_if_some_serial_order_explains_it() {
    let mut dice = Dice(1);
    let [mut serializable, mut strictly, mut neither, mut undecided] = [0; 4];
    for _ in 0..often(60_000) {
        let history = any_history(&mut dice);
        let orders = versions_of(&history);
        let report = history.check();
        let told = || format!("{}\n{history:?}", history.explain(&report));
        let any = has_serial_order(&history, &orders, false);
        let in_time = has_serial_order(&history, &orders, true);
        if report.undecided > 0 {
            // The checker may then miss an anomaly, but it must not report a false one.
            undecided += 1;
            assert!(!any || report.kinds().is_empty(), "{}", told());
            assert!(!in_time || report.is_clean(), "{}", told());
            continue;
        }
        match report.decided_by_time {
            0 => assert_eq!(report.is_serializable(), any, "{}", told()),
            _ => assert!(report.is_serializable() || !any, "{}", told()),
        }
        assert_eq!(report.is_clean(), in_time, "{}", told());
        match (any, in_time) {
            (_, true) => strictly += 1,
            (true, _) => serializable += 1,
            _ => neither += 1,
        }
    }
    println!("{strictly} strictly serializable, {serializable} not in time, {neither} neither");
    assert!([strictly, serializable, neither, undecided].iter().all(|count| *count > 200));
}

/// The values of all keys at one point of a serial order.
type Held = BTreeMap<String, ObservedVersion>;

/// Returns the values after `transaction`, or `None` if it cannot run at this point. Unknown versions get the next
/// number.
fn runs_on(transaction: &RecordedTxn, held: &Held) -> Option<Held> {
    let mut held = held.clone();
    for op in &transaction.ops {
        match op {
            HistoryOp::Write { key, value, version } => {
                let next = held.get(key).map_or(1, |seen| seen.version + 1);
                if version.is_some_and(|version| version != next) {
                    return None;
                }
                held.insert(key.clone(), ObservedVersion { value: *value, version: next });
            }
            HistoryOp::Read { key, seen } if held.get(key) != seen.as_ref() => return None,
            HistoryOp::ReadWhere { predicate, matched, .. } => {
                let selected = held.iter().filter(|(key, seen)| predicate.selects(key, seen.value));
                if !selected.eq(matched.iter().map(|(key, seen)| (key, seen))) {
                    return None;
                }
            }
            _ => {}
        }
    }
    Some(held)
}

/// Returns true if a serial order explains the history. The order contains all committed transactions and any of the
/// unanswered ones.
fn has_order_with_unanswered(left: &[&RecordedTxn], held: &Held, in_time: bool) -> bool {
    let committed = |one: &&&RecordedTxn| one.end == TxnEnd::Committed;
    left.iter().filter(committed).count() == 0
        || left.iter().enumerate().any(|(place, next)| {
            let mut rest = left.to_vec();
            rest.remove(place);
            let late = |other: &&RecordedTxn| {
                other.end == TxnEnd::Committed
                    && other.span.zip(next.span).is_some_and(|(o, n)| o.1 < n.0)
            };
            !(in_time && rest.iter().any(late))
                && runs_on(next, held)
                    .is_some_and(|held| has_order_with_unanswered(&rest, &held, in_time))
        })
}

#[test]
fn unanswered_transactions_cause_no_false_anomalies() {
    let mut dice = Dice(2);
    let [mut good, mut late, mut bad, mut missed] = [0; 4];
    for _ in 0..often(40_000) {
        let mut history = any_history(&mut dice);
        for transaction in &mut history.transactions {
            if dice.below(3) == 0 {
                transaction.end = TxnEnd::Unknown;
            }
            for op in &mut transaction.ops {
                match op {
                    HistoryOp::Write { version, .. } if transaction.end == TxnEnd::Unknown => {
                        *version = None
                    }
                    HistoryOp::ReadWhere { unmatched, .. } => unmatched.clear(),
                    _ => {}
                }
            }
        }
        let report = history.check();
        let told = || format!("{}\n{history:?}", history.explain(&report));
        let all: Vec<&RecordedTxn> = history.transactions.iter().collect();
        let [any, in_time] =
            [false, true].map(|in_time| has_order_with_unanswered(&all, &Held::new(), in_time));
        assert!(report.is_serializable() || !any, "{}", told());
        assert!(report.is_clean() || !in_time, "{}", told());
        match (any, in_time) {
            (_, true) => good += 1,
            (true, _) => late += 1,
            _ => bad += 1,
        }
        missed += usize::from(report.is_clean() && !in_time);
    }
    println!("{good} good, {late} not in time, {bad} neither, {missed} of those not told");
    assert!([good, late, bad].iter().all(|count| *count > 200));
    // Unanswered transactions provide fewer observations, so the checker misses some anomalies.
    assert!(missed * 20 < late + bad, "{missed} not told");
}
