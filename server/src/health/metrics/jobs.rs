//! Metrics of the server's jobs: witnesses, copies of checkpoints, scheduled backups, forwarding, and the followed
//! PostgreSQL database. A job that is not configured has none.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use tokio::time::Instant;

use super::engine::MetricWriter;
use crate::add_ons::AddOns;
use crate::jobs::attestation::AttestationJobs;
use crate::jobs::backups::BackupScheduler;
use crate::jobs::cdc::CdcStatusCell;
use crate::jobs::cosigning::{WitnessList, WitnessStatus};
use crate::jobs::publishing::PublishProgress;
use crate::jobs::status::ExternalServiceStatus;

/// Reads the metrics at each scrape.
#[derive(Debug)]
pub struct JobsCollector {
    /// The status of cosigning and publishing.
    pub attestation_jobs: Arc<AttestationJobs>,
    /// The status of scheduled backups.
    pub backups: Arc<BackupScheduler>,
    /// The status of the followed PostgreSQL database.
    pub cdc_status: Arc<CdcStatusCell>,
    /// The add-ons, which have the status of forwarding.
    pub add_ons: AddOns,
}

impl Collector for JobsCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut writer = MetricWriter(encoder);
        write_witnesses(&mut writer, &self.attestation_jobs.witnesses)?;
        write_publishing(&mut writer, &self.attestation_jobs.publishing)?;
        write_backups(&mut writer, &self.backups)?;
        write_forwarding(&mut writer, &self.add_ons)?;
        write_cdc_source(&mut writer, &self.cdc_status)
    }
}

fn write_witnesses(writer: &mut MetricWriter<'_>, witness_list: &WitnessList) -> fmt::Result {
    let witnesses = witness_list.load();
    let now = Instant::now();
    if witnesses.is_empty() {
        return Ok(());
    }
    let per_witness = |read_value: fn(&WitnessStatus, Instant) -> u64| {
        witnesses
            .iter()
            .map(move |witness| ([("witness", witness.name())], read_value(witness, now) as f64))
    };
    let cosignature_counts = per_witness(|witness, _| witness.status.success_count());
    let help = "Checkpoints that a witness has cosigned";
    writer.write_family("witness_cosignatures", help, Counter, cosignature_counts)?;
    let failure_counts = per_witness(|witness, _| witness.status.failure_count());
    let help = "Refusals and missing responses of a witness";
    writer.write_family("witness_failures", help, Counter, failure_counts)?;
    let failing_flags = per_witness(|witness, now| witness.alert_message(now).is_some().into());
    let help = "1 while a witness refuses a log or does not respond";
    writer.write_family("witness_failing", help, Gauge, failing_flags)
}

fn write_publishing(
    writer: &mut MetricWriter<'_>,
    status: &ExternalServiceStatus<PublishProgress>,
) -> fmt::Result {
    if !status.is_enabled() {
        return Ok(());
    }
    writer.write_counter("published_checkpoints", "Checkpoints copied", status.success_count())?;
    writer.write_counter(
        "publish_failures",
        "Failures to copy a checkpoint",
        status.failure_count(),
    )?;
    let help = "When the last checkpoint was copied, in seconds since 1970; 0 since the start";
    writer.write_gauge(
        "last_published_seconds",
        help,
        status.last_published_us().unsigned_abs() / 1_000_000,
    )
}

fn write_backups(writer: &mut MetricWriter<'_>, backups: &BackupScheduler) -> fmt::Result {
    let Some(state) = backups.state() else { return Ok(()) };
    let seconds = |time_us: i64| time_us.max(0).unsigned_abs() / 1_000_000;
    let help = "Time of the last good backup in seconds since 1970; 0 if there is none";
    writer.write_gauge("backup_last_seconds", help, seconds(state.last_backup_us.unwrap_or(0)))?;
    let help = "Time at which the next backup is due, in seconds since 1970";
    writer.write_gauge("backup_due_seconds", help, seconds(state.due_us))?;
    if let Some(lag) = state.following.lag() {
        let help = "The backup has all writes that are older than this; only on the leader";
        writer.write_gauge("backup_lag_seconds", help, lag.as_secs())?;
    }
    writer.write_counter("backups", "Backups that this server has made", state.success_count)?;
    writer.write_counter(
        "backup_failures",
        "Failed attempts to make or find a backup",
        state.failure_count,
    )
}

fn write_forwarding(writer: &mut MetricWriter<'_>, add_ons: &AddOns) -> fmt::Result {
    let Some(status) = add_ons.forward_status() else { return Ok(()) };
    let help = "1 on the node that forwards, 0 on those that stand by";
    writer.write_gauge("forward_active", help, status.is_active.into())?;
    if let Some(lag) = status.lag {
        let help = "Age of the oldest event that waits to be forwarded";
        writer.write_gauge("forward_lag_seconds", help, lag.as_secs())?;
    }
    let help = "Events that the destination has accepted";
    writer.write_counter("forward_delivered", help, status.delivered_count)?;
    let undelivered = [("refused", status.refused_count), ("erased", status.erased_count)];
    let undelivered = undelivered.map(|(reason, count)| ([("reason", reason)], count as f64));
    let help = "Events that were given up";
    writer.write_family("forward_undelivered", help, Counter, undelivered.into_iter())?;
    let help =
        "Forwarded collections that were dropped, perhaps before their last records were sent";
    writer.write_counter("forward_dropped_collections", help, status.dropped_collection_count)?;
    let help = "Cursors that forward.since has moved forward, perhaps past events";
    writer.write_counter("forward_skips", help, status.skip_count)?;
    writer.write_counter("forward_failures", "Attempts that are repeated", status.failure_count)
}

fn write_cdc_source(writer: &mut MetricWriter<'_>, cdc_status: &CdcStatusCell) -> fmt::Result {
    let Some(source) = cdc_status.load_full() else { return Ok(()) };
    // An unknown value is omitted, because 0 would mean that all is well.
    let labelled =
        |value: Option<f64>| value.map(|it| ([("source", &*source.name)], it)).into_iter();
    let following_flag = f64::from(matches!(source.state, "copying" | "following"));
    writer.write_family(
        "source_following",
        "1 while rows are stored",
        Gauge,
        labelled(Some(following_flag)),
    )?;
    let help = "Time from a commit in PostgreSQL until it is stored";
    writer.write_family("source_delay_seconds", help, Gauge, labelled(source.delay_seconds))?;
    let retained = labelled(source.retained_bytes.map(|bytes| bytes as f64));
    writer.write_family("source_retained_bytes", "WAL that the slot retains", Gauge, retained)?;
    writer.write_family(
        "source_changes",
        "Changes stored",
        Counter,
        labelled(Some(source.changes as f64)),
    )
}
