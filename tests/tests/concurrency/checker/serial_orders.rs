//! Compares the checker with an exhaustive search through all serial orders of small random histories.

use std::collections::BTreeMap;

use blockdb_tests::history::{
    HistoryOp, ObservedVersion, ReadPredicate, RecordedTxn, TxnHistory, TxnOutcome,
};

use super::{KEYS, SplitMix64, scaled_run_count};

fn static_key(key: &str) -> &'static str {
    KEYS.into_iter().find(|known| *known == key).expect("a known key")
}

/// The registers at one point of a serial order: the number of versions of each key.
type VersionCounts = BTreeMap<&'static str, usize>;

/// All versions of each key, in order.
type VersionOrders = BTreeMap<&'static str, Vec<i64>>;

fn versions_of(history: &TxnHistory) -> VersionOrders {
    let mut orders: BTreeMap<&str, BTreeMap<u64, i64>> = BTreeMap::new();
    for op in history.transactions.iter().flat_map(|transaction| &transaction.ops) {
        if let HistoryOp::Write { key, value, version: Some(version) } = op {
            orders.entry(static_key(key)).or_default().insert(*version, *value);
        }
    }
    orders.into_iter().map(|(key, numbers)| (key, numbers.into_values().collect())).collect()
}

/// Returns the state after `transaction`, or `None` if it cannot run at `state`.
fn try_apply(
    transaction: &RecordedTxn,
    state: &VersionCounts,
    orders: &VersionOrders,
) -> Option<VersionCounts> {
    let mut after = state.clone();
    let no_versions = Vec::new();
    for op in &transaction.ops {
        match op {
            HistoryOp::Read { key, seen } => {
                let position = after.get(key.as_str()).copied().unwrap_or(0);
                let newest = position.checked_sub(1).map(|position| orders[key.as_str()][position]);
                if newest != seen.map(|seen| seen.value) {
                    return None;
                }
            }
            HistoryOp::Write { key, value, .. } => {
                let key = static_key(key);
                let position = after.entry(key).or_insert(0);
                if orders[key].get(*position) != Some(value) {
                    return None;
                }
                *position += 1;
            }
            HistoryOp::ReadWhere { predicate, matched, unmatched } => {
                for key in KEYS.into_iter().filter(|key| predicate.is_in_range(key)) {
                    let order = orders.get(key).unwrap_or(&no_versions);
                    let position = after.get(key).copied().unwrap_or(0);
                    let found = matched.iter().find(|(found, _)| found == key);
                    let value_at =
                        |position: usize| position.checked_sub(1).map(|position| order[position]);
                    let is_selected_at = |position: usize| {
                        value_at(position).is_some_and(|v| predicate.selects(key, v))
                    };
                    if let Some((_, seen)) = found {
                        if value_at(position) != Some(seen.value) {
                            return None;
                        }
                        continue;
                    }
                    // All versions within a run of non-matching versions are equivalent.
                    let reported_version = unmatched.iter().find(|(found, _)| found == key);
                    let reported_position = match reported_version {
                        Some((_, seen)) => 1 + order.iter().position(|v| *v == seen.value)?,
                        None => position,
                    };
                    if (position.min(reported_position)..=position.max(reported_position))
                        .any(is_selected_at)
                    {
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
fn has_serial_order(
    history: &TxnHistory,
    orders: &VersionOrders,
    respects_real_time: bool,
) -> bool {
    fn search(
        remaining: &[&RecordedTxn],
        state: &VersionCounts,
        orders: &VersionOrders,
        respects_real_time: bool,
    ) -> bool {
        remaining.is_empty()
            || remaining.iter().enumerate().any(|(position, next)| {
                let mut rest = remaining.to_vec();
                rest.remove(position);
                let began =
                    |transaction: &RecordedTxn| transaction.time_span.map_or(0, |span| span.0);
                let ended =
                    |transaction: &RecordedTxn| transaction.time_span.map_or(0, |span| span.1);
                let too_early =
                    respects_real_time && rest.iter().any(|other| ended(other) < began(next));
                !too_early
                    && try_apply(next, state, orders)
                        .is_some_and(|after| search(&rest, &after, orders, respects_real_time))
            })
    }
    let all: Vec<&RecordedTxn> = history.transactions.iter().collect();
    search(&all, &VersionCounts::new(), orders, respects_real_time)
}

/// Returns a few transactions whose reads return arbitrary versions.
fn random_history(rng: &mut SplitMix64) -> TxnHistory {
    let count = 2 + rng.below(4);
    let mut writes: Vec<(usize, &str)> = Vec::new();
    for index in 0..count {
        for key in KEYS {
            if rng.below(5) < 2 {
                writes.push((index, key));
            }
        }
    }
    // Versions get numbers in random order, so two transactions may overwrite each other's keys in opposite orders.
    for position in (1..writes.len()).rev() {
        writes.swap(position, rng.below(position + 1));
    }
    let mut versions_by_key: BTreeMap<&str, Vec<(usize, ObservedVersion)>> = BTreeMap::new();
    for (index, key) in &writes {
        let versions = versions_by_key.entry(key).or_default();
        let version = versions.len() as u64 + 1;
        let value = (rng.below(4) * 100 + writes.len() * 4 + version as usize) as i64;
        versions.push((*index, ObservedVersion { value, version }));
    }
    let mut history = TxnHistory::default();
    for index in 0..count {
        let mut ops = Vec::new();
        let mut write_ops = Vec::new();
        for key in KEYS {
            let versions = versions_by_key.get(key).map_or(&[][..], Vec::as_slice);
            let other_writers_versions: Vec<ObservedVersion> = versions
                .iter()
                .filter(|(writer, _)| *writer != index)
                .map(|(_, seen)| *seen)
                .collect();
            if rng.below(3) == 0 {
                let seen = other_writers_versions
                    .get(rng.below(other_writers_versions.len() + 1))
                    .copied();
                ops.push(HistoryOp::Read { key: key.to_owned(), seen });
            }
            for (_, seen) in versions.iter().filter(|(writer, _)| *writer == index) {
                let value = seen.value;
                let version = Some(seen.version);
                write_ops.push(HistoryOp::Write { key: key.to_owned(), value, version });
            }
        }
        if rng.below(3) == 0 {
            ops.push(random_scan(rng, index, &versions_by_key));
        }
        ops.append(&mut write_ops);
        let began = rng.below(20) as u64;
        let span = Some((began, began + rng.below(12) as u64));
        history.transactions.push(RecordedTxn {
            id: index as u64,
            client: index as u64,
            ops,
            outcome: TxnOutcome::Committed,
            time_span: span,
        });
    }
    history
}

fn random_scan(
    rng: &mut SplitMix64,
    index: usize,
    versions_by_key: &BTreeMap<&str, Vec<(usize, ObservedVersion)>>,
) -> HistoryOp {
    let from = rng.below(KEYS.len());
    let min_value = rng.below(3) as i64 * 100;
    let (from, to) = (KEYS[from].to_owned(), "x".to_owned());
    let predicate = ReadPredicate::from_value_range(&from, &to, min_value, min_value + 199);
    let mut matched = Vec::new();
    let mut unmatched = Vec::new();
    for (key, versions) in versions_by_key.iter().filter(|(key, _)| predicate.is_in_range(key)) {
        let other_writers_versions: Vec<ObservedVersion> =
            versions.iter().filter(|(writer, _)| *writer != index).map(|(_, seen)| *seen).collect();
        match other_writers_versions.get(rng.below(other_writers_versions.len() + 1)) {
            Some(seen) if predicate.selects(key, seen.value) => {
                matched.push((key.to_string(), *seen))
            }
            Some(seen) if rng.below(2) == 0 => unmatched.push((key.to_string(), *seen)),
            _ => {}
        }
    }
    HistoryOp::ReadWhere { predicate, matched, unmatched }
}

#[test]
fn a_small_history_is_clean_exactly_if_some_serial_order_explains_it() {
    let mut rng = SplitMix64(1);
    let [mut only_serializable, mut strictly_serializable, mut neither, mut undecided_count] =
        [0; 4];
    for _ in 0..scaled_run_count(60_000) {
        let history = random_history(&mut rng);
        let orders = versions_of(&history);
        let report = history.check();
        let describe = || format!("{}\n{history:?}", history.explain(&report));
        let is_serializable = has_serial_order(&history, &orders, false);
        let is_strictly_serializable = has_serial_order(&history, &orders, true);
        if report.undecided_count > 0 {
            // The checker may then miss an anomaly, but it must not report a false one.
            undecided_count += 1;
            assert!(
                !is_serializable || report.anomaly_kinds_ignoring_real_time().is_empty(),
                "{}",
                describe()
            );
            assert!(!is_strictly_serializable || report.is_clean(), "{}", describe());
            continue;
        }
        match report.decided_by_time_count {
            0 => assert_eq!(report.is_serializable(), is_serializable, "{}", describe()),
            _ => assert!(report.is_serializable() || !is_serializable, "{}", describe()),
        }
        assert_eq!(report.is_clean(), is_strictly_serializable, "{}", describe());
        match (is_serializable, is_strictly_serializable) {
            (_, true) => strictly_serializable += 1,
            (true, _) => only_serializable += 1,
            _ => neither += 1,
        }
    }
    println!(
        "{strictly_serializable} strictly serializable, {only_serializable} not in time, {neither} neither"
    );
    assert!(
        [strictly_serializable, only_serializable, neither, undecided_count]
            .iter()
            .all(|count| *count > 200)
    );
}

/// The values of all keys at one point of a serial order.
type RegisterValues = BTreeMap<String, ObservedVersion>;

/// Returns the values after `transaction`, or `None` if it cannot run at this point. Unknown versions get the next
/// number.
fn try_apply_to_values(
    transaction: &RecordedTxn,
    values: &RegisterValues,
) -> Option<RegisterValues> {
    let mut values = values.clone();
    for op in &transaction.ops {
        match op {
            HistoryOp::Write { key, value, version } => {
                let next = values.get(key).map_or(1, |seen| seen.version + 1);
                if version.is_some_and(|version| version != next) {
                    return None;
                }
                values.insert(key.clone(), ObservedVersion { value: *value, version: next });
            }
            HistoryOp::Read { key, seen } if values.get(key) != seen.as_ref() => return None,
            HistoryOp::ReadWhere { predicate, matched, .. } => {
                let selected =
                    values.iter().filter(|(key, seen)| predicate.selects(key, seen.value));
                if !selected.eq(matched.iter().map(|(key, seen)| (key, seen))) {
                    return None;
                }
            }
            _ => {}
        }
    }
    Some(values)
}

/// Returns true if a serial order explains the history. The order contains all committed transactions and any of the
/// unanswered ones.
fn has_order_with_unanswered(
    remaining: &[&RecordedTxn],
    values: &RegisterValues,
    respects_real_time: bool,
) -> bool {
    let committed = |transaction: &&&RecordedTxn| transaction.outcome == TxnOutcome::Committed;
    remaining.iter().filter(committed).count() == 0
        || remaining.iter().enumerate().any(|(position, next)| {
            let mut rest = remaining.to_vec();
            rest.remove(position);
            let ended_before_next = |other: &&RecordedTxn| {
                other.outcome == TxnOutcome::Committed
                    && other.time_span.zip(next.time_span).is_some_and(|(o, n)| o.1 < n.0)
            };
            !(respects_real_time && rest.iter().any(ended_before_next))
                && try_apply_to_values(next, values).is_some_and(|values| {
                    has_order_with_unanswered(&rest, &values, respects_real_time)
                })
        })
}

#[test]
fn unanswered_transactions_cause_no_false_anomalies() {
    let mut rng = SplitMix64(2);
    let [mut strictly_serializable, mut only_serializable, mut not_serializable, mut missed] =
        [0; 4];
    for _ in 0..scaled_run_count(40_000) {
        let mut history = random_history(&mut rng);
        for transaction in &mut history.transactions {
            if rng.below(3) == 0 {
                transaction.outcome = TxnOutcome::Unknown;
            }
            for op in &mut transaction.ops {
                match op {
                    HistoryOp::Write { version, .. }
                        if transaction.outcome == TxnOutcome::Unknown =>
                    {
                        *version = None
                    }
                    HistoryOp::ReadWhere { unmatched, .. } => unmatched.clear(),
                    _ => {}
                }
            }
        }
        let report = history.check();
        let describe = || format!("{}\n{history:?}", history.explain(&report));
        let all: Vec<&RecordedTxn> = history.transactions.iter().collect();
        let [is_serializable, is_strict] = [false, true].map(|respects_real_time| {
            has_order_with_unanswered(&all, &RegisterValues::new(), respects_real_time)
        });
        assert!(report.is_serializable() || !is_serializable, "{}", describe());
        assert!(report.is_clean() || !is_strict, "{}", describe());
        match (is_serializable, is_strict) {
            (_, true) => strictly_serializable += 1,
            (true, _) => only_serializable += 1,
            _ => not_serializable += 1,
        }
        missed += usize::from(report.is_clean() && !is_strict);
    }
    println!(
        "{strictly_serializable} good, {only_serializable} not in time, {not_serializable} neither, {missed} of those not told"
    );
    assert!(
        [strictly_serializable, only_serializable, not_serializable]
            .iter()
            .all(|count| *count > 200)
    );
    // Unanswered transactions provide fewer observations, so the checker misses some anomalies.
    assert!(missed * 20 < only_serializable + not_serializable, "{missed} not told");
}
