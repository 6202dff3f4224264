//! How long leaves have stayed without a signature.

use crate::ledger::StoredLeaf;
use crate::proof::LeafKind;
use crate::shard::signing::SIGN_INTERVAL_US;

/// The time span of leaves that no checkpoint covers although a key existed, in microseconds since
/// 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnsignedSpan {
    /// When the first signing key was created. Earlier leaves are ignored.
    pub since_us: i64,
    /// The earliest and the latest time of the unsigned leaves.
    pub leaf_time_range_us: Option<(i64, i64)>,
    /// The current run of blocks that followed each other within the signing interval. After a
    /// longer gap the process may not have been running, or the clock was changed.
    active_period: Option<(i64, i64)>,
    /// The length of the longest run so far.
    pub longest_active_period_us: u64,
}

impl UnsignedSpan {
    pub fn starting_at(since_us: i64) -> Self {
        UnsignedSpan {
            since_us,
            leaf_time_range_us: None,
            active_period: None,
            longest_active_period_us: 0,
        }
    }

    pub fn add(&mut self, leaf: &StoredLeaf) {
        let time_us = leaf.time_us;
        if time_us < self.since_us {
            return;
        }
        let (first, last) = self.leaf_time_range_us.unwrap_or((time_us, time_us));
        self.leaf_time_range_us = Some((first.min(time_us), last.max(time_us)));
        if leaf.kind == LeafKind::BlockHeader {
            let active_period =
                self.active_period.filter(|(_, last)| last.abs_diff(time_us) <= SIGN_INTERVAL_US);
            self.active_period = Some((active_period.map_or(time_us, |(first, _)| first), time_us));
            self.longest_active_period_us =
                self.longest_active_period_us.max(span_duration_us(self.active_period));
        }
    }
}

pub(super) fn span_duration_us(span: Option<(i64, i64)>) -> u64 {
    span.map_or(0, |(first, last)| last.abs_diff(first))
}
