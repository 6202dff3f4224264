//! Checks that the times of a log never decrease. A proof of a period relies on this.

use crate::database::verify::VerifyReport;
use crate::document::Timestamp;
use crate::proof::assessment::FUTURE_US_MAX;
use crate::proof::{LeafKind, Standing};

/// The times of a range of leaves.
#[derive(Default)]
pub(crate) struct TimeCheck {
    latest_us: Option<i64>,
    /// The time and the position of the record with the earliest time.
    earliest: Option<(i64, u64)>,
    /// A record that is dated before an earlier leaf.
    backdated_seq: Option<u64>,
}

impl TimeCheck {
    /// Adds the next leaf.
    pub fn add(&mut self, kind: LeafKind, seq: u64, time_us: i64) {
        let earliest = (kind == LeafKind::Record).then_some((time_us, seq));
        self.append(TimeCheck { latest_us: Some(time_us), earliest, backdated_seq: None });
    }

    /// Adds the next range.
    pub fn append(&mut self, next: TimeCheck) {
        let backdated = next.earliest.filter(|(time_us, _)| Some(*time_us) < self.latest_us);
        self.backdated_seq =
            self.backdated_seq.or(backdated.map(|(_, seq)| seq)).or(next.backdated_seq);
        self.earliest = self.earliest.into_iter().chain(next.earliest).min();
        self.latest_us = self.latest_us.max(next.latest_us);
    }

    /// Warns of a backdated record in the collection `name`, and of leaves that are dated after `now_us`.
    pub fn finish(&self, name: &str, now_us: Option<i64>, report: &mut VerifyReport) {
        if let Some((latest_us, now_us)) = self.latest_us.zip(now_us)
            && latest_us.saturating_sub(now_us) > FUTURE_US_MAX
        {
            let latest = Timestamp::from_micros(latest_us);
            let text = format!(
                "{name:?} has leaves that are dated in the future, up to {latest}, so records can have been erased too early"
            );
            report.assessment.mention("time", Standing::Open, text);
        }
        if let Some(seq) = self.backdated_seq {
            let text = format!(
                "the record in leaf {seq} of {name:?} is dated before an earlier leaf, so a proof of a period can leave it out"
            );
            report.assessment.mention("time", Standing::Open, text);
        }
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn a_backdated_record_is_found_wherever_the_log_is_divided() {
        for (times, backdated) in [([1, 2, 2, 5], None), ([1, 4, 3, 5], Some(2))] {
            for cut in 0..=4 {
                let [mut first, mut second] = [TimeCheck::default(), TimeCheck::default()];
                for (seq, time_us) in (0..).zip(times) {
                    let part = if seq < cut { &mut first } else { &mut second };
                    part.add(LeafKind::Record, seq, time_us);
                }
                first.append(second);
                assert_eq!(first.backdated_seq, backdated);
            }
        }
    }
}
