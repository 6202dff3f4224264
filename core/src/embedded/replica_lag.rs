//! Checks that a node of a cluster has all records up to a moment.
//!
//! A node that lags cannot see the difference between records that do not exist and records that it has not received.
//! Commit times never decrease in the log. So the node has everything up to a moment if it has applied something later.
//! Otherwise only the leader can answer, and the server forwards the request to it.

use crate::api::position::{LogBound, LogPosition};
use crate::error::{Code, Error, Result};
use crate::shard::Shard;
use crate::shard::state::CollectionView;

/// How far a node has applied the log. It must be taken before the view that it is used for.
pub struct AppliedHorizon<'a> {
    shard: &'a Shard,
    is_leader: bool,
    /// The time of the last applied entry, in microseconds since the epoch.
    last_applied_time_us: i64,
}

impl<'a> AppliedHorizon<'a> {
    /// The horizon for reading up to `bound`. `None` if nothing has to be checked.
    pub fn capture(shard: &'a Shard, bound: LogBound) -> Option<Self> {
        (bound != LogBound::Open && shard.is_replica()).then(|| {
            let is_leader = shard.is_leader();
            AppliedHorizon {
                shard,
                is_leader,
                last_applied_time_us: shard.current_state().last_time_us,
            }
        })
    }

    /// Fails with `unavailable` if records up to `bound` may be missing in `view`. `end_seq` is the first sequence number
    /// after `bound`.
    pub fn check(&self, view: &CollectionView, bound: LogBound, end_seq: u64) -> Result<()> {
        if end_seq < view.end_seq {
            return Ok(());
        }
        let moment_us = match bound {
            LogBound::Place(LogPosition::Time(time)) => time.micros(),
            _ if end_seq > view.end_seq => i64::MAX,
            // More records can have the commit time of the last one.
            _ => view.time_at(end_seq.saturating_sub(1))?,
        };
        if moment_us < self.last_applied_time_us {
            return Ok(());
        }
        if self.is_leader {
            self.shard.epoch().record_read_that_needs_leadership();
            return Ok(());
        }
        let detail = format!(
            "this node does not lead the cluster and may lack records of collection {:?} up to {bound}; repeat the \
             call when there is a leader",
            view.descriptor.name
        );
        Err(Error::new(Code::Unavailable, detail))
    }
}
