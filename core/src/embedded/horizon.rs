//! Checks that a node of a cluster has all records up to a moment.
//!
//! A node that lags cannot see the difference between records that do not exist and records that it has not received.
//! Commit times never decrease in the log. So the node has everything up to a moment if it has applied something later.
//! Otherwise only the leader can answer, and the server forwards the request to it.

use crate::api::place::{LogBound, Place};
use crate::error::{Code, Error, Result};
use crate::shard::Shard;
use crate::shard::state::View;

/// How far a node has applied the log. It must be taken before the view that it is used for.
pub struct Horizon<'a> {
    shard: &'a Shard,
    leads: bool,
    /// The time of the last applied entry, in microseconds since the epoch.
    applied_us: i64,
}

impl<'a> Horizon<'a> {
    /// The horizon for reading up to `bound`. `None` if nothing has to be checked.
    pub fn of(shard: &'a Shard, bound: LogBound) -> Option<Self> {
        (bound != LogBound::Open && shard.is_replica()).then(|| {
            let leads = shard.leads();
            Horizon { shard, leads, applied_us: shard.current().last_time_us }
        })
    }

    /// Fails with `unavailable` if records up to `bound` may be missing in `view`. `end_seq` is the first sequence number
    /// after `bound`.
    pub fn check(&self, view: &View, bound: LogBound, end_seq: u64) -> Result<()> {
        if end_seq < view.end_seq {
            return Ok(());
        }
        let moment_us = match bound {
            LogBound::Place(Place::Time(time)) => time.micros(),
            _ if end_seq > view.end_seq => i64::MAX,
            // More records can have the commit time of the last one.
            _ => view.time_at(end_seq.saturating_sub(1))?,
        };
        if moment_us < self.applied_us {
            return Ok(());
        }
        if self.leads {
            self.shard.epoch().note_read_as_leader();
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
