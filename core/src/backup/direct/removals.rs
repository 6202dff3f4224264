//! The erased and purged documents that a direct backup still has. They stay for a day, so that a restore can undo the
//! removals of an intruder.

use std::collections::BTreeMap;

use crate::collection::CollectionId;
use crate::disk::fields::BinaryField;
use crate::proof::Positions;

const DELAY_US: i64 = 24 * 3600 * 1_000_000;
/// Removals are due at multiples of this time, so that one run carries out many of them.
const ROUNDING_US: i64 = 600 * 1_000_000;

/// When the documents leave a backup whose erasure or purge has reached it at `sent_us`.
pub fn removal_time_us(sent_us: i64) -> i64 {
    sent_us.saturating_add(DELAY_US + ROUNDING_US) / ROUNDING_US * ROUNDING_US
}

/// The positions of such documents, by the time of their removal and their collection.
#[derive(Clone, Debug, Default)]
pub struct WaitingRemovals(BTreeMap<(i64, CollectionId), Positions>);

impl WaitingRemovals {
    pub fn add(&mut self, due_us: i64, id: CollectionId, positions: &Positions) {
        if !positions.is_empty() {
            self.0.entry((due_us, id)).or_default().add(positions);
        }
    }

    /// When the first of them is due.
    pub fn next_us(&self) -> Option<i64> {
        self.0.keys().next().map(|(due_us, _)| *due_us)
    }

    /// All positions of each collection.
    pub fn by_collection(&self) -> BTreeMap<CollectionId, Positions> {
        let mut collections = BTreeMap::<CollectionId, Positions>::new();
        for ((_, id), positions) in &self.0 {
            collections.entry(*id).or_default().add(positions);
        }
        collections
    }

    /// Removes and returns those that are due. A time far ahead is from a wrong clock, and must not keep the documents.
    pub fn take_due(&mut self, now_us: i64) -> BTreeMap<CollectionId, Positions> {
        let waiting_times = now_us + 1..=removal_time_us(now_us).saturating_add(DELAY_US);
        let due = self.0.extract_if(.., |(due_us, _), _| !waiting_times.contains(due_us));
        WaitingRemovals(due.collect()).by_collection()
    }
}

impl BinaryField for WaitingRemovals {
    fn encode_to(&self, out: &mut Vec<u8>) {
        let rows = self.0.iter().map(|(key, positions)| (*key, positions.runs().to_vec()));
        Vec::from_iter(rows).encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        let rows = Vec::<(_, Vec<(u64, u64)>)>::decode_from(from)?.into_iter();
        Some(WaitingRemovals(rows.map(|(key, runs)| (key, Positions::from_runs(runs))).collect()))
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_removal_waits_for_a_day_unless_a_wrong_clock_has_dated_it() {
        let id = CollectionId([1; 16]);
        let now_us = 20_000 * DELAY_US + 5;
        let mut removals = WaitingRemovals::default();
        removals.add(removal_time_us(now_us), id, &Positions::from_runs([(1, 1)]));
        removals.add(removal_time_us(2 * now_us), id, &Positions::from_runs([(7, 7)]));

        assert_eq!(removals.take_due(now_us)[&id].runs(), [(7, 7)]);
        assert!(removals.take_due(now_us + DELAY_US).is_empty());
        assert_eq!(removals.take_due(now_us + DELAY_US + ROUNDING_US)[&id].runs(), [(1, 1)]);
        assert_eq!(removals.next_us(), None);
    }
}
