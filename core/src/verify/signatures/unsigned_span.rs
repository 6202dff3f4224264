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
    pub leaf_times: Option<(i64, i64)>,
    /// The current run of blocks that followed each other within the signing interval. After a
    /// longer gap the process may not have been running, or the clock was changed.
    active_period: Option<(i64, i64)>,
    /// The length of the longest run so far.
    pub active_us_max: u64,
}

impl UnsignedSpan {
    pub fn since(since_us: i64) -> Self {
        UnsignedSpan { since_us, leaf_times: None, active_period: None, active_us_max: 0 }
    }

    pub fn add(&mut self, leaf: &StoredLeaf) {
        let time_us = leaf.time_us;
        if time_us < self.since_us {
            return;
        }
        let (first, last) = self.leaf_times.unwrap_or((time_us, time_us));
        self.leaf_times = Some((first.min(time_us), last.max(time_us)));
        if leaf.kind == LeafKind::BlockHeader {
            let active_period =
                self.active_period.filter(|(_, last)| last.abs_diff(time_us) <= SIGN_INTERVAL_US);
            self.active_period = Some((active_period.map_or(time_us, |(first, _)| first), time_us));
            self.active_us_max = self.active_us_max.max(length_us(self.active_period));
        }
    }
}

pub(super) fn length_us(span: Option<(i64, i64)>) -> u64 {
    span.map_or(0, |(first, last)| last.abs_diff(first))
}
