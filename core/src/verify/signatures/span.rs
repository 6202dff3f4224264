//! How long leaves have stayed without a signature.

use crate::ledger::StoredLeaf;
use crate::proof::LeafKind;
use crate::shard::signing::SIGN_INTERVAL_US;

/// The time span of leaves that no checkpoint covers although a key existed, in microseconds since
/// 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    /// When the first signing key was created. Earlier leaves are ignored.
    pub since_us: i64,
    /// The earliest and the latest time of the unsigned leaves.
    pub leaves: Option<(i64, i64)>,
    /// The current run of blocks that followed each other within the signing interval. After a
    /// longer gap the process may not have been running, or the clock was changed.
    busy: Option<(i64, i64)>,
    /// The length of the longest run so far.
    pub busy_us_max: u64,
}

impl Span {
    pub fn since(since_us: i64) -> Self {
        Span { since_us, leaves: None, busy: None, busy_us_max: 0 }
    }

    pub fn add(&mut self, leaf: &StoredLeaf) {
        let at_us = leaf.time_us;
        if at_us < self.since_us {
            return;
        }
        let (first, last) = self.leaves.unwrap_or((at_us, at_us));
        self.leaves = Some((first.min(at_us), last.max(at_us)));
        if leaf.kind == LeafKind::BlockHeader {
            let busy = self.busy.filter(|(_, last)| last.abs_diff(at_us) <= SIGN_INTERVAL_US);
            self.busy = Some((busy.map_or(at_us, |(first, _)| first), at_us));
            self.busy_us_max = self.busy_us_max.max(length_us(self.busy));
        }
    }
}

pub(super) fn length_us(span: Option<(i64, i64)>) -> u64 {
    span.map_or(0, |(first, last)| last.abs_diff(first))
}
