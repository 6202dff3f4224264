//! Version numbers. The database numbers the revisions of each key from 1, without gaps, and returns the number with
//! each write and read. A missing number therefore belongs to a write whose response was lost.

use std::collections::{BTreeMap, HashMap};

use super::versions::Writers;
use super::{End, History, Kind, Op, Report, Seen};

/// A write without a known version, which may have taken effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spare {
    /// Index of its transaction.
    pub by: usize,
    /// The value.
    pub value: i64,
}

/// Writes that must have taken effect although they got no response. The version is given if only one is possible.
pub(super) type Concluded<'h> = HashMap<(&'h str, i64), Option<u64>>;

/// The mapping between values and version numbers of registers.
#[derive(Default)]
pub(super) struct Numbers<'h> {
    /// The values of each key, by version.
    pub values: BTreeMap<&'h str, BTreeMap<u64, i64>>,
    numbers: HashMap<(&'h str, i64), u64>,
}

impl<'h> Numbers<'h> {
    /// Collects the versions seen by committed transactions, and reports contradictions.
    pub fn of(
        history: &'h History,
        committed: &[bool],
        written: &Writers<'h>,
        concluded: &Concluded<'h>,
        report: &mut Report,
    ) -> Self {
        let mut numbers = Numbers::default();
        for (index, transaction) in history.transactions.iter().enumerate() {
            if !committed[index] {
                continue;
            }
            // The versions of a transaction's own writes are provisional until it has ended.
            let foreign = |key: &'h str, seen: &Seen| {
                written.get(&(key, seen.value)).is_none_or(|written| written.by != index)
            };
            for op in &transaction.ops {
                match op {
                    Op::Write { key, value, version } => {
                        let concluded = concluded.get(&(key.as_str(), *value)).copied().flatten();
                        if let Some(version) = version.or(concluded) {
                            numbers.note(key, Seen { value: *value, version }, report);
                        }
                    }
                    Op::Read { key, seen: Some(seen) } if foreign(key, seen) => {
                        numbers.note(key, *seen, report);
                    }
                    Op::ReadWhere { matched, unmatched, .. } => {
                        for (key, seen) in matched.iter().chain(unmatched) {
                            if foreign(key, seen) {
                                numbers.note(key, *seen, report);
                            }
                        }
                    }
                    _ => {}
                }
            }
        }
        numbers
    }

    fn note(&mut self, key: &'h str, seen: Seen, report: &mut Report) {
        let Seen { value, version } = seen;
        let number = *self.numbers.entry((key, value)).or_insert(version);
        if number != version {
            let reason = format!("{key}={value} is said to be version {version} and {number}");
            report.tell(Kind::Contradiction, Vec::new(), reason);
            return;
        }
        let known = *self.values.entry(key).or_default().entry(version).or_insert(value);
        if known != value {
            let reason = format!("version {version} of {key} is said to be {value} and {known}");
            report.tell(Kind::Contradiction, Vec::new(), reason);
        }
    }

    /// Returns the writes without a known version, by key.
    pub fn spare(&self, history: &'h History) -> HashMap<&'h str, Vec<Spare>> {
        let mut spare: HashMap<&str, Vec<Spare>> = HashMap::new();
        for (by, transaction) in history.transactions.iter().enumerate() {
            for op in transaction.ops.iter().filter(|_| transaction.end != End::Aborted) {
                if let Op::Write { key, value, .. } = op
                    && !self.numbers.contains_key(&(key.as_str(), *value))
                {
                    spare.entry(key).or_default().push(Spare { by, value: *value });
                }
            }
        }
        spare
    }

    /// Returns the number of versions missing before the newest known one.
    fn missing(values: &BTreeMap<u64, i64>) -> u64 {
        let newest = values.keys().next_back().copied().unwrap_or(0);
        newest - values.range(1..).count() as u64
    }

    /// Reports keys with more missing versions than unanswered writes, because versions have no gaps.
    pub fn tell_gaps(&self, spare: &HashMap<&str, Vec<Spare>>, report: &mut Report) {
        for (key, values) in &self.values {
            if Self::missing(values) > spare.get(key).map_or(0, Vec::len) as u64 {
                let newest = values.keys().next_back().copied().unwrap_or(0);
                let first = (1..).find(|number| !values.contains_key(number)).unwrap_or(0);
                let reason =
                    format!("{key} has a version {newest}, and nobody wrote version {first}");
                report.tell(Kind::Unwritten, Vec::new(), reason);
            }
        }
    }

    /// If a key has as many missing versions as unanswered writes, all these writes took effect. If they belong to one
    /// transaction, their order gives their versions too.
    pub fn conclude(&self, spare: &HashMap<&'h str, Vec<Spare>>) -> Concluded<'h> {
        let mut concluded = Concluded::new();
        for (&key, spare) in spare {
            let Some(values) = self.values.get(key) else { continue };
            if Self::missing(values) != spare.len() as u64 {
                continue;
            }
            let alone = spare.windows(2).all(|pair| pair[0].by == pair[1].by);
            let missing = (1..).filter(|number| !values.contains_key(number));
            for (spare, number) in spare.iter().zip(missing) {
                concluded.insert((key, spare.value), alone.then_some(number));
            }
        }
        concluded
    }
}
