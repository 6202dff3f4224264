//! Lets external parties attest the logs of one group: witnesses, a store for copies of checkpoints, and a
//! time-stamping authority. The leader of the group does this.

use std::sync::Arc;

use arc_swap::ArcSwap;
use blockdb::Db;
use tokio::time::Instant;

use super::cosigning::{CosigningJob, WitnessList, settings};
use super::driver::run_attestation_job;
use super::publishing::{self, PublishingJob};
use super::status::ExternalServiceStatus;
use super::timestamping::{self, TimestampingJob};
use crate::config::Config;

/// The attestation jobs of one group, with their status. Each status has its own lock.
#[derive(Debug)]
pub struct AttestationJobs {
    /// The group, without access checks.
    pub db: Db,
    /// The configuration in force.
    pub config: Arc<ArcSwap<Config>>,
    /// The configured witnesses, with the status of each.
    pub witnesses: Arc<WitnessList>,
    /// The store for copies of checkpoints, and when it was reached.
    pub publishing: Arc<ExternalServiceStatus<publishing::PublishProgress>>,
    /// Whether the time-stamping authority answers.
    pub timestamping: ExternalServiceStatus<timestamping::TimestampProgress>,
}

impl AttestationJobs {
    /// Creates the jobs with an empty status.
    pub fn new(db: Db, config: Arc<ArcSwap<Config>>) -> Arc<Self> {
        let witnesses = Arc::default();
        let publishing = Arc::default();
        Arc::new(AttestationJobs {
            db,
            config,
            witnesses,
            publishing,
            timestamping: ExternalServiceStatus::default(),
        })
    }

    /// Runs the three jobs until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(
            run_attestation_job::<CosigningJob>(&self),
            run_attestation_job::<PublishingJob>(&self),
            run_attestation_job::<TimestampingJob>(&self)
        );
    }

    /// Whether this node leads the group.
    pub fn is_leader(&self) -> bool {
        self.db.database().is_leader()
    }

    /// The witnesses that have cosigned another history of a log, with the reasons.
    pub fn fork_reports(&self) -> Vec<String> {
        self.witnesses.load().iter().filter_map(|witness| witness.fork_report()).collect()
    }

    /// What is wrong with the witnesses, if those that work are too few for `witness.policy`.
    pub fn witness_quorum_problem(&self, now: Instant) -> Option<String> {
        let witnesses = self.witnesses.load();
        let failure_messages = witnesses
            .iter()
            .filter_map(|witness| witness.fork_report().or_else(|| witness.alert_message(now)));
        let failure_messages: Vec<String> = failure_messages.collect();
        if failure_messages.is_empty() {
            return None;
        }
        let quorum = settings::parse_witness_settings(&self.config.load().witness)
            .map_or(witnesses.len(), |(_, quorum)| quorum);
        (witnesses.len() - failure_messages.len() < quorum).then(|| failure_messages.join("; "))
    }

    /// What is wrong with the witnesses and the time-stamping authority.
    pub fn alert_messages(&self) -> Vec<String> {
        let witnesses = self.witnesses.load();
        let now = Instant::now();
        let messages = witnesses.iter().filter_map(|witness| witness.alert_message(now));
        messages.chain(self.timestamping.alert_message(now)).collect()
    }
}
