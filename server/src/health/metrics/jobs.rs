//! Metrics of the server's jobs: witnesses, copies of checkpoints, scheduled backups, and the followed PostgreSQL
//! database. A job that is not configured has none.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use tokio::time::Instant;

use super::engine::Page;
use crate::jobs::attesting::Attesting;
use crate::jobs::backups::Backups;
use crate::jobs::cosigning::{Asked, Roster};
use crate::jobs::following::Followed;
use crate::jobs::publishing::Findings;
use crate::jobs::standing::Standing;

/// Reads the metrics at each scrape.
#[derive(Debug)]
pub struct Figures {
    /// The status of cosigning and publishing.
    pub attesting: Arc<Attesting>,
    /// The status of scheduled backups.
    pub backups: Arc<Backups>,
    /// The status of the followed PostgreSQL database.
    pub followed: Arc<Followed>,
}

impl Collector for Figures {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page(encoder);
        witnesses(&mut page, &self.attesting.witnesses)?;
        published(&mut page, &self.attesting.published)?;
        backups(&mut page, &self.backups)?;
        source(&mut page, &self.followed)
    }
}

fn witnesses(page: &mut Page<'_>, roster: &Roster) -> fmt::Result {
    let all = roster.load();
    let now = Instant::now();
    if all.is_empty() {
        return Ok(());
    }
    let each = |value: fn(&Asked, Instant) -> u64| {
        all.iter().map(move |one| ([("witness", one.name())], value(one, now) as f64))
    };
    let cosigned = each(|one, _| one.standing.successes());
    let about = "Checkpoints that a witness has cosigned";
    page.family("witness_cosignatures", about, Counter, cosigned)?;
    let failed = each(|one, _| one.standing.failures());
    let about = "Refusals and missing responses of a witness";
    page.family("witness_failures", about, Counter, failed)?;
    let failing = each(|one, now| one.complaint(now).is_some().into());
    let about = "1 while a witness refuses a log or does not respond";
    page.family("witness_failing", about, Gauge, failing)
}

fn published(page: &mut Page<'_>, standing: &Standing<Findings>) -> fmt::Result {
    if !standing.is_used() {
        return Ok(());
    }
    page.count("published_checkpoints", "Checkpoints copied", standing.successes())?;
    page.count("publish_failures", "Failures to copy a checkpoint", standing.failures())?;
    let about = "When the last checkpoint was copied, in seconds since 1970; 0 since the start";
    page.gauge("last_published_seconds", about, standing.last_us().unsigned_abs() / 1_000_000)
}

fn backups(page: &mut Page<'_>, backups: &Backups) -> fmt::Result {
    let Some(state) = backups.state() else { return Ok(()) };
    let seconds = |time_us: i64| time_us.max(0).unsigned_abs() / 1_000_000;
    let about = "Time of the last good backup in seconds since 1970; 0 if there is none";
    page.gauge("backup_last_seconds", about, seconds(state.last_us.unwrap_or(0)))?;
    let about = "Time at which the next backup is due, in seconds since 1970";
    page.gauge("backup_due_seconds", about, seconds(state.due_us))?;
    page.count("backups", "Backups that this server has made", state.made)?;
    page.count("backup_failures", "Failed attempts to make or find a backup", state.failed)
}

fn source(page: &mut Page<'_>, followed: &Followed) -> fmt::Result {
    let Some(source) = followed.load_full() else { return Ok(()) };
    // An unknown value is omitted, because 0 would mean that all is well.
    let of = |value: Option<f64>| value.map(|it| ([("source", &*source.name)], it)).into_iter();
    let follows = f64::from(matches!(source.state, "copying" | "following"));
    page.family("source_following", "1 while rows are stored", Gauge, of(Some(follows)))?;
    let about = "Time from a commit in PostgreSQL until it is stored";
    page.family("source_delay_seconds", about, Gauge, of(source.delay_seconds))?;
    let retained = of(source.retained_bytes.map(|bytes| bytes as f64));
    page.family("source_retained_bytes", "WAL that the slot retains", Gauge, retained)?;
    page.family("source_changes", "Changes stored", Counter, of(Some(source.changes as f64)))
}
