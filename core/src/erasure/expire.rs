//! Expiry on request: a user confirms the clock, and everything that is due by it is erased or purged at once.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::collection::CollectionStatus;
use crate::document::Timestamp;
use crate::erasure::Eraser;
use crate::error::{Code, Error, Result};
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::erasure::postponed;
use crate::shard::erasure::purge::{DROPPED_COLLECTION_RETENTION, is_purge_due};
use crate::shard::erasure::removal::finish_erasures;
use crate::shard::erasure::retention::RetentionChecker;

/// What has expired by the clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ExpiryReport {
    /// The number of records that are older than the setting `retain_max_days`, or whose erasure a rule has postponed.
    /// Those that a rule still protects are not counted.
    pub records: u64,
    /// The number of dropped collections whose retention time is over.
    pub dropped_collections: u64,
    /// The time that the clock shows. In a cluster, it is the time of most nodes.
    pub clock_at: String,
    /// Whether the records were erased and the collections purged. Otherwise they were only counted.
    pub is_done: bool,
}

impl ExpiryReport {
    /// Adds the report of another group.
    pub(crate) fn add(&mut self, other: &ExpiryReport) {
        self.records += other.records;
        self.dropped_collections += other.dropped_collections;
    }
}

impl Eraser<'_> {
    /// Counts what has expired if the clock is right. With `confirm`, ends the doubt about the clock, erases these
    /// records and purges these collections. Returns `corrupt` or `unavailable` if expired records cannot be read, and
    /// so are not erased.
    pub fn expire(&self, confirm: bool, actor: &Actor) -> Result<ExpiryReport> {
        self.group_handle.check_open()?;
        let mut report = match confirm {
            true => self.expire_now(actor)?,
            false => self.count_expired_at(self.confirmed_time_us()?)?,
        };
        // In a cluster, the leader of each group gets the call.
        if !self.shard.is_replica() {
            for group in self.group_handle.groups.open_groups() {
                report.add(&group.eraser().expire(confirm, actor)?);
            }
        }
        Ok(report)
    }

    /// The time that counts after a confirmation.
    fn confirmed_time_us(&self) -> Result<i64> {
        let env = &self.shard.env;
        if !env.trusted_clock.uses_cluster_time() || env.read_only {
            return Ok(env.host.clock.wall_us());
        }
        self.shard.clock_guard().trusted_times().map(|times| times.time_for_expiry_us).ok_or_else(
            || {
                let detail =
                    "the clocks of most nodes are not known yet; try again in some seconds";
                Error::new(Code::Unavailable, detail)
            },
        )
    }

    fn count_expired_at(&self, now_us: i64) -> Result<ExpiryReport> {
        let clock_at = Timestamp::from_micros(now_us).to_string();
        let mut report = ExpiryReport { clock_at, ..ExpiryReport::default() };
        for view in self.shard.snapshot().collections.values() {
            report.dropped_collections +=
                u64::from(is_purge_due(&view.descriptor, DROPPED_COLLECTION_RETENTION, now_us));
            if view.descriptor.status == CollectionStatus::Live {
                report.records +=
                    RetentionChecker::at_time(view, now_us)?.expiry_forecast(0)?.record_count;
                report.records += postponed::count_unprotected_postponed_records(view, now_us)?;
            }
        }
        Ok(report)
    }

    fn expire_now(&self, actor: &Actor) -> Result<ExpiryReport> {
        self.group_handle.check_writable()?;
        let shard = &**self.shard;
        let admin_op = AdminOp::begin(shard)?.with_actor(actor);
        let now_us = self.confirmed_time_us()?;
        let clock_at = Timestamp::from_micros(now_us).to_string();
        shard.clock_guard().trust_local_clock()?;
        let state = shard.snapshot();
        let totals_before = shard.retention_stats.total();
        shard.purger.run_round(&admin_op)?;
        let totals_after = shard.retention_stats.total();
        drop(admin_op);
        for view in state.ids_by_name.values().filter_map(|id| state.live_view(*id)) {
            if view.descriptor.needs_expiry() {
                finish_erasures(shard, view.collection.id)?;
            }
        }
        // A round passes over what it cannot read, because it also runs in the background.
        self.count_expired_at(now_us).map_err(|error| {
            error.note("expired records that cannot be read are not erased; all others are")
        })?;
        Ok(ExpiryReport {
            records: totals_after.records - totals_before.records,
            dropped_collections: totals_after.collections - totals_before.collections,
            clock_at,
            is_done: true,
        })
    }
}
