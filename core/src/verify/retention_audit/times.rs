//! Checks that the times of a log never decrease. A proof of a period relies on this.

use super::{
    CollectionAuditState, DAY_US, MIN_AGE_TOLERANCE_US, RetentionEvent, RetentionEventKind,
    is_future, to_timestamp,
};
use crate::proof::LeafKind;

/// The time and the position of a record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RecordTime {
    time_us: i64,
    seq: u64,
}

/// The times of a range of leaves.
#[derive(Default)]
pub(super) struct TimeCheck {
    latest_us: Option<i64>,
    /// The record with the earliest time.
    earliest_record: Option<RecordTime>,
    last_record: Option<RecordTime>,
    /// A record that is dated before an earlier leaf.
    backdated_seq: Option<u64>,
}

impl TimeCheck {
    /// Adds the next leaf.
    pub fn add(&mut self, kind: LeafKind, seq: u64, time_us: i64) {
        let earliest = (kind == LeafKind::Record).then_some(RecordTime { time_us, seq });
        self.append(TimeCheck {
            latest_us: Some(time_us),
            earliest_record: earliest,
            last_record: earliest,
            backdated_seq: None,
        });
    }

    /// Adds the next range.
    pub fn append(&mut self, next: TimeCheck) {
        self.backdated_seq = self.backdated_seq.or(next.backdated_after(self.latest_us));
        self.earliest_record = self.earliest_record.into_iter().chain(next.earliest_record).min();
        self.latest_us = self.latest_us.max(next.latest_us);
        self.last_record = next.last_record.or(self.last_record);
    }

    /// A backdated record, if the leaves before this range have reached the time `before_us`.
    fn backdated_after(&self, before_us: Option<i64>) -> Option<u64> {
        let earlier = self.earliest_record.filter(|it| Some(it.time_us) < before_us);
        earlier.map(|it| it.seq).or(self.backdated_seq)
    }

    /// Compares the times with the clock, and with the earlier leaves that the state remembers. No new record can
    /// be older than the moment at which the log was last read to its end.
    pub fn audit(
        &self,
        audit_state: &mut CollectionAuditState,
        now_us: Option<i64>,
    ) -> Vec<RetentionEvent> {
        let mut events = Vec::new();
        if let Some(RecordTime { time_us, seq }) = self.earliest_record
            && time_us < audit_state.last_full_read_us - MIN_AGE_TOLERANCE_US
            && audit_state
                .write_time_bounds
                .last()
                .is_none_or(|(_, it)| *it < audit_state.last_full_read_us - DAY_US)
        {
            // The records from this position on were written after this time, whatever their commit times say.
            audit_state
                .write_time_bounds
                .push((audit_state.next_seq, audit_state.last_full_read_us));
            let text = format!(
                "the record with seq {seq} is new, but has the time {}",
                to_timestamp(time_us)
            );
            let id = format!("late {seq} {time_us}");
            events.push(RetentionEvent::new(RetentionEventKind::Suspicious("time"), id, text));
        }
        if let Some((latest_us, now_us)) = self.latest_us.zip(now_us)
            && is_future(latest_us, now_us)
        {
            let text = format!(
                "it has entries that are dated in the future by this clock, up to {}, so records can have been erased too early",
                to_timestamp(latest_us)
            );
            // A clock that stays ahead is one event a day, and not one for each write.
            let id = format!("future {}", latest_us / DAY_US);
            events.push(RetentionEvent::new(RetentionEventKind::Suspicious("time"), id, text));
        }
        if let Some(seq) = self.backdated_after(Some(audit_state.newest_us)) {
            let text = format!(
                "the record with seq {seq} is dated before an earlier entry, so a proof of a period can leave it out"
            );
            let id = format!("backdated {seq}");
            events.push(RetentionEvent::new(RetentionEventKind::Unchecked("time"), id, text));
        }
        if let Some(RecordTime { time_us, seq }) = self.last_record {
            audit_state.newest_us = time_us;
            audit_state.newest_seq = Some(seq);
            audit_state.is_newest_erased = false;
        }
        events
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_backdated_record_is_found_wherever_the_log_is_divided() {
        for (times, expected_backdated_seq) in [([1, 2, 2, 5], None), ([1, 4, 3, 5], Some(2))] {
            for split_at in 0..=4 {
                let [mut first, mut second] = [TimeCheck::default(), TimeCheck::default()];
                for (seq, time_us) in (0..).zip(times) {
                    let part = if seq < split_at { &mut first } else { &mut second };
                    part.add(LeafKind::Record, seq, time_us);
                }
                first.append(second);
                assert_eq!(first.backdated_seq, expected_backdated_seq);
            }
        }
    }
}
