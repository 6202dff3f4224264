//! The version order of each key, as far as it is known, and the set of transactions that count as committed.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::numbers::{Concluded, Numbers, Spare};
use super::{End, History, Kind, Op, Report, reads};

/// One version of a key. For a list, the state after this element was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Version {
    /// Index of the transaction that wrote it.
    pub by: usize,
    /// The value or the list element.
    pub value: i64,
    /// The version number from the database; `None` for list elements.
    pub number: Option<u64>,
    /// Its position in the chain, starting at 1.
    pub place: usize,
    /// Whether unreported versions precede it.
    pub gap: Gap,
}

/// Unreported versions directly before another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gap {
    /// No version is missing.
    No,
    /// The transaction that wrote the later version may have written all of them.
    Own,
    /// Other transactions wrote some of them.
    Foreign,
}

/// The known versions of one key. A version that its own transaction overwrote has no entry; the later version takes
/// its place.
#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    /// Committed versions, oldest first. The key is absent before the first.
    pub versions: Vec<Version>,
    /// Committed versions that follow all of `versions`, in unknown order.
    pub loose: Vec<Version>,
    places: HashMap<i64, usize>,
}

impl Chain {
    /// Returns the position of the version with this value.
    pub fn place(&self, value: i64) -> Option<usize> {
        self.places.get(&value).copied()
    }

    /// Returns the version at a position. Position 0 means absence.
    pub fn at(&self, place: usize) -> Option<Version> {
        self.versions.get(place.checked_sub(1)?).copied()
    }

    fn push(&mut self, by: usize, value: i64, number: Option<u64>, gap: Gap) {
        let own = self.versions.pop_if(|last| last.by == by);
        let gap = own.map_or(gap, |own| own.gap);
        let place = self.versions.len() + 1;
        self.versions.push(Version { by, value, number, place, gap });
        self.places.insert(value, place);
    }
}

/// The writer of a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    /// Index of the transaction.
    pub by: usize,
    /// True if the transaction wrote the key again.
    pub overwritten: bool,
}

/// All writes, by key and value.
pub(super) type Writers<'h> = HashMap<(&'h str, i64), Written>;

/// The versions of all keys.
#[derive(Debug, Default)]
pub(super) struct Versions<'h> {
    /// Registers by key.
    pub registers: BTreeMap<&'h str, Chain>,
    /// Lists by key.
    pub lists: BTreeMap<&'h str, Chain>,
    /// Writes of registers without a known version, which may have taken effect.
    pub spare: HashMap<&'h str, Vec<Spare>>,
    /// For each transaction, whether it counts as committed.
    pub committed: Vec<bool>,
}

/// Returns the elements that other transactions had appended when a list was read.
pub(super) fn foreign<'e>(elements: &'e [i64], own: &[i64]) -> &'e [i64] {
    elements.strip_suffix(own).unwrap_or(elements)
}

impl<'h> Versions<'h> {
    pub fn of(history: &'h History, report: &mut Report) -> Self {
        let written = writers(history, report, false);
        let appended = writers(history, report, true);
        let told = told(history, &written, &appended, report);
        let Told { committed, numbers, spare } = told;
        report.transactions = committed.iter().filter(|committed| **committed).count();
        let mut versions = Versions { committed, spare, ..Versions::default() };
        versions.order_registers(numbers, &written);
        versions.order_lists(history, &appended, report);
        reads::judge(history, &versions.committed, [&written, &appended], report);
        versions
    }

    fn order_registers(&mut self, numbers: Numbers<'h>, written: &Writers<'h>) {
        for (key, numbers) in numbers.values {
            let chain = self.registers.entry(key).or_default();
            for (number, value) in numbers {
                let by = written.get(&(key, value)).map(|written| written.by);
                if let Some(by) = by.filter(|by| self.committed[*by]) {
                    let newest = chain.versions.last().and_then(|last| last.number).unwrap_or(0);
                    let missing = (number - newest).saturating_sub(1);
                    let spare = self.spare.get(key).into_iter().flatten();
                    let gap = match missing {
                        0 => Gap::No,
                        _ if spare.filter(|one| one.by == by).count() as u64 >= missing => Gap::Own,
                        _ => Gap::Foreign,
                    };
                    chain.push(by, value, Some(number), gap);
                }
            }
        }
    }

    /// Orders each list by the longest one that a committed transaction read. Every other list read must be a prefix.
    fn order_lists(&mut self, history: &'h History, appended: &Writers<'h>, report: &mut Report) {
        // Find the longest read of each list.
        let mut longest: BTreeMap<&str, (&[i64], u64)> = BTreeMap::new();
        for (index, transaction) in history.transactions.iter().enumerate() {
            for op in &transaction.ops {
                let Op::ReadList { key, elements } = op else { continue };
                if !self.committed[index] {
                    continue;
                }
                let known = longest.entry(key).or_insert((&elements[..], transaction.id));
                let (long, short) = match elements.len() > known.0.len() {
                    true => (&elements[..], known.0),
                    false => (known.0, &elements[..]),
                };
                if !long.starts_with(short) {
                    let reason = format!(
                        "T{} read {key}={:?} and T{} read {key}={elements:?}: neither begins the \
                         other",
                        known.1, known.0, transaction.id
                    );
                    report.tell(Kind::Contradiction, vec![known.1, transaction.id], reason);
                } else if elements.len() > known.0.len() {
                    *known = (&elements[..], transaction.id);
                }
            }
        }
        // This read gives the order of its elements.
        for (key, (elements, reader)) in longest {
            let distinct: BTreeSet<&i64> = elements.iter().collect();
            if distinct.len() < elements.len() {
                let reason = format!("T{reader} read {key}={elements:?}: an element stands twice");
                report.tell(Kind::Contradiction, vec![reader], reason);
            }
            let chain = self.lists.entry(key).or_default();
            for element in elements {
                let by = appended.get(&(key, *element)).map(|written| written.by);
                if let Some(by) = by.filter(|by| self.committed[*by]) {
                    chain.push(by, *element, None, Gap::No);
                }
            }
        }
        // Elements that no transaction has read follow in unknown order.
        for (index, transaction) in history.transactions.iter().enumerate() {
            for op in &transaction.ops {
                let Op::Append { key, element } = op else { continue };
                let chain = self.lists.entry(key).or_default();
                if self.committed[index] && chain.place(*element).is_none() {
                    let place = chain.versions.len() + 1;
                    let by = index;
                    let value = *element;
                    let number = None;
                    let gap = Gap::No;
                    chain.loose.push(Version { by, value, number, place, gap });
                }
            }
        }
    }
}

/// Returns the writer of each value (or list element) of each key.
fn writers<'h>(history: &'h History, report: &mut Report, lists: bool) -> Writers<'h> {
    let mut writers = Writers::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        let mut last: HashMap<&str, i64> = HashMap::new();
        for op in &transaction.ops {
            let (key, value) = match op {
                Op::Write { key, value, .. } if !lists => (key, value),
                Op::Append { key, element } if lists => (key, element),
                _ => continue,
            };
            if let Some(before) = last.insert(key, *value)
                && let Some(written) = writers.get_mut(&(key.as_str(), before))
            {
                written.overwritten = true;
            }
            let new = Written { by: index, overwritten: false };
            if let Some(other) = writers.insert((key.as_str(), *value), new) {
                let ids = vec![history.transactions[other.by].id, transaction.id];
                let reason = format!(
                    "T{} and T{} both wrote {value} to {key}: histories to be judged write no \
                     value twice",
                    ids[0], ids[1]
                );
                report.tell(Kind::Contradiction, ids, reason);
            }
        }
    }
    writers
}

/// The versions of all registers, as reported and as inferred.
struct Told<'h> {
    committed: Vec<bool>,
    numbers: Numbers<'h>,
    spare: HashMap<&'h str, Vec<Spare>>,
}

/// Maximum number of rounds that assign missing versions to unanswered writes.
const ROUNDS_MAX: usize = 10;

/// Collects the version numbers. If the count and order of unanswered writes fit the missing versions exactly, these
/// writes took effect. Their transactions then count as committed, and their reads provide more versions for the next
/// round.
fn told<'h>(
    history: &'h History,
    written: &Writers<'h>,
    appended: &Writers<'h>,
    report: &mut Report,
) -> Told<'h> {
    let mut concluded = HashMap::new();
    let mut round = 0;
    loop {
        round += 1;
        let committed = committed(history, written, appended, &concluded);
        let mut contradictions = Report::default();
        let numbers = Numbers::of(history, &committed, written, &concluded, &mut contradictions);
        let spare = numbers.spare(history);
        let mut more = numbers.conclude(&spare);
        more.retain(|place, _| !concluded.contains_key(place));
        if more.is_empty() || round == ROUNDS_MAX || !contradictions.is_clean() {
            report.anomalies.append(&mut contradictions.anomalies);
            report.untold += contradictions.untold;
            // Contradicting observations explain missing versions, so the gaps are not reported as well.
            if report.is_clean() {
                numbers.tell_gaps(&spare, report);
            }
            return Told { committed, numbers, spare };
        }
        concluded.extend(more);
    }
}

/// Returns which transactions count as committed: the acknowledged ones, and those with unknown outcome if a committed
/// transaction read one of their writes or if one of their writes must be a missing version.
fn committed(
    history: &History,
    written: &Writers<'_>,
    appended: &Writers<'_>,
    concluded: &Concluded<'_>,
) -> Vec<bool> {
    let ends = history.transactions.iter().map(|transaction| transaction.end);
    let mut committed: Vec<bool> = ends.map(|end| end == End::Committed).collect();
    for by in concluded.keys().filter_map(|place| written.get(place)).map(|written| written.by) {
        committed[by] |= history.transactions[by].end == End::Unknown;
    }
    let mut open: Vec<usize> = (0..committed.len()).filter(|index| committed[*index]).collect();
    while let Some(reader) = open.pop() {
        let mut observe = |found: Option<&Written>| {
            let unknown = |by: &usize| history.transactions[*by].end == End::Unknown;
            if let Some(by) = found.map(|found| found.by).filter(unknown)
                && !std::mem::replace(&mut committed[by], true)
            {
                open.push(by);
            }
        };
        for op in &history.transactions[reader].ops {
            match op {
                Op::Read { key, seen: Some(seen) } => {
                    observe(written.get(&(key.as_str(), seen.value)));
                }
                Op::ReadList { key, elements } => {
                    elements.iter().for_each(|element| {
                        observe(appended.get(&(key.as_str(), *element)));
                    });
                }
                Op::ReadWhere { matched, unmatched, .. } => {
                    for (key, seen) in matched.iter().chain(unmatched) {
                        observe(written.get(&(key.as_str(), seen.value)));
                    }
                }
                _ => {}
            }
        }
    }
    committed
}
