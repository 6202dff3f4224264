//! A set of positions in a log, stored as runs of neighbours. A run needs sixteen bytes, so the set of all records
//! that are older than a year is as small as a single position.

/// Positions from the first to the last one, both included.
pub type Run = (u64, u64);

/// A set of sequence numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Positions {
    /// Ascending, with a gap between each two runs.
    runs: Vec<Run>,
}

impl Positions {
    /// The set of these runs, which may be in any order and may overlap.
    pub fn from_runs(runs: impl IntoIterator<Item = Run>) -> Self {
        let mut runs: Vec<Run> = runs.into_iter().filter(|(first, last)| first <= last).collect();
        runs.sort_unstable();
        let mut positions = Positions { runs: Vec::with_capacity(runs.len()) };
        runs.into_iter().for_each(|run| positions.push(run));
        positions
    }

    /// The set of all positions.
    pub fn all() -> Self {
        Positions { runs: vec![(0, u64::MAX)] }
    }

    /// Whether this is the set of all positions.
    pub fn is_all(&self) -> bool {
        self.runs == [(0, u64::MAX)]
    }

    /// Adds a position that is not before the last one.
    pub fn push_last(&mut self, seq: u64) {
        self.push((seq, seq));
    }

    /// Adds a run that does not begin before the last one.
    fn push(&mut self, (first, last): Run) {
        match self.runs.last_mut() {
            Some(previous_run) if first <= previous_run.1.saturating_add(1) => {
                previous_run.1 = previous_run.1.max(last)
            }
            _ => self.runs.push((first, last)),
        }
    }

    /// The runs in ascending order. Between two runs there is at least one other position.
    pub fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// All positions in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        self.runs.iter().flat_map(|(first, last)| *first..=*last)
    }

    /// Whether the set has no position.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The number of positions.
    pub fn count(&self) -> u64 {
        self.runs
            .iter()
            .fold(0, |count, (first, last)| count.saturating_add((last - first).saturating_add(1)))
    }

    /// The smallest position.
    pub fn first(&self) -> Option<u64> {
        self.runs.first().map(|run| run.0)
    }

    /// The greatest position.
    pub fn last(&self) -> Option<u64> {
        self.runs.last().map(|run| run.1)
    }

    /// Whether `seq` is in the set.
    pub fn contains(&self, seq: u64) -> bool {
        self.first_from(seq) == Some(seq)
    }

    /// The smallest position that is not below `seq`.
    pub fn first_from(&self, seq: u64) -> Option<u64> {
        let next = self.runs.partition_point(|(_, last)| *last < seq);
        self.runs.get(next).map(|(first, _)| (*first).max(seq))
    }

    /// Whether a position from `first` up to, but not including, `end` is in the set.
    pub fn overlaps(&self, first: u64, end: u64) -> bool {
        self.first_from(first).is_some_and(|seq| seq < end)
    }

    /// The positions from `first` up to, but not including, `end`.
    pub fn restricted_to(&self, first: u64, end: u64) -> Positions {
        let Some(last) = end.checked_sub(1) else { return Positions::default() };
        let start = self.runs.partition_point(|run| run.1 < first);
        let stop = self.runs.partition_point(|run| run.0 <= last);
        let clamp = |run: &Run| (run.0.max(first), run.1.min(last));
        let runs = self.runs.get(start..stop).unwrap_or_default().iter().map(clamp);
        Positions { runs: runs.filter(|(first, last)| first <= last).collect() }
    }

    /// Adds all positions of `other`.
    pub fn add(&mut self, other: &Positions) {
        match (self.last(), other.first()) {
            (_, None) => {}
            (Some(last), Some(first)) if first <= last => self.merge(other),
            // Most records are erased in the order in which they were written.
            _ => other.runs.iter().for_each(|run| self.push(*run)),
        }
    }

    /// Merges the runs of `other` with the existing ones, in one pass. Each erasure of a log is merged with all
    /// earlier ones.
    fn merge(&mut self, other: &Positions) {
        let existing = std::mem::take(&mut self.runs);
        self.runs.reserve(existing.len() + other.runs.len());
        let mut others = other.runs.iter().copied().peekable();
        for run in existing {
            while let Some(earlier_run) = others.next_if(|earlier_run| *earlier_run < run) {
                self.push(earlier_run);
            }
            self.push(run);
        }
        others.for_each(|run| self.push(run));
    }

    /// Removes all positions of `other`.
    pub fn remove(&mut self, other: &Positions) {
        let mut remaining = Vec::with_capacity(self.runs.len());
        for &(mut first, last) in &self.runs {
            let start = other.runs.partition_point(|run| run.1 < first);
            let mut has_remainder = true;
            for removed in other.runs[start..].iter().take_while(|run| run.0 <= last) {
                if removed.0 > first {
                    remaining.push((first, removed.0 - 1));
                }
                if removed.1 < last { first = removed.1 + 1 } else { has_remainder = false }
            }
            if has_remainder {
                remaining.push((first, last));
            }
        }
        self.runs = remaining;
    }
}

impl FromIterator<u64> for Positions {
    fn from_iter<I: IntoIterator<Item = u64>>(positions: I) -> Self {
        Positions::from_runs(positions.into_iter().map(|seq| (seq, seq)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A few positions that follow from `seed`, so that they have runs and gaps.
    fn sample_set(seed: u64) -> BTreeSet<u64> {
        (0..40)
            .filter(|position| (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> position) & 3 > 1)
            .collect()
    }

    #[test]
    fn a_set_of_runs_is_a_set_of_positions() {
        for seed in 0..200 {
            let (a, b) = (sample_set(seed), sample_set(seed + 1000));
            let set: Positions = a.iter().copied().collect();
            assert!(set.iter().eq(a.iter().copied()));
            assert!(set.runs().windows(2).all(|pair| pair[0].1 + 1 < pair[1].0));
            assert_eq!((set.count(), set.first()), (a.len() as u64, a.first().copied()));
            assert_eq!(set.last(), a.last().copied());
            for seq in 0..42 {
                assert_eq!(set.contains(seq), a.contains(&seq), "{seq}");
                assert_eq!(set.first_from(seq), a.range(seq..).next().copied());
                for end in seq..42 {
                    assert_eq!(set.overlaps(seq, end), a.range(seq..end).next().is_some());
                    assert!(set.restricted_to(seq, end).iter().eq(a.range(seq..end).copied()));
                }
            }
            let mut union_set = set.clone();
            let mut difference_set = set;
            let other: Positions = b.iter().copied().collect();
            union_set.add(&other);
            assert_eq!(union_set, a.union(&b).copied().collect());
            difference_set.remove(&other);
            assert_eq!(difference_set, a.difference(&b).copied().collect());
        }
    }

    #[test]
    fn the_greatest_positions_do_not_overflow() {
        let mut set = Positions::from_runs([(u64::MAX, u64::MAX), (0, u64::MAX - 1)]);
        assert_eq!(set.runs(), [(0, u64::MAX)]);
        assert_eq!(set.count(), u64::MAX);
        set.remove(&[u64::MAX].into_iter().collect());
        assert_eq!(set.runs(), [(0, u64::MAX - 1)]);
        assert!(set.restricted_to(3, 0).is_empty());
    }
}
