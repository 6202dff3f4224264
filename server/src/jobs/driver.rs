//! The loop of each attestation job. It applies changed settings, and lets the job work while this node
//! leads. Such a job sends the checkpoints of one Raft group to an external service, such as a witness.

use std::time::Duration;

use tokio::time::sleep;

use super::attestation::AttestationJobs;
use crate::config::Config;
use crate::timer_alignment;

/// How often the settings are read, and new checkpoints are looked for.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A job with one version of its settings. When they change, the driver drops it and starts another one.
pub trait AttestationJob: Sized + Send {
    /// Its section of the configuration. The default turns the job off.
    type Settings: Clone + Default + PartialEq + Send;

    /// Selects its section.
    fn settings(config: &Config) -> &Self::Settings;

    /// Starts the job, and clears the status of earlier settings. Returns `None` if the job is turned off or cannot
    /// run.
    fn start(group_jobs: &AttestationJobs, settings: &Self::Settings) -> Option<Self>;

    /// The time until its next tick.
    fn until_next_tick(&self) -> Duration {
        timer_alignment::time_until_next_tick(POLL_INTERVAL)
    }

    /// Begins a tick, on every node. Returns false to skip the rest of it.
    fn begin_tick(&mut self, _group: &AttestationJobs) -> bool {
        true
    }

    /// Runs on the leader, and sends the checkpoints that are due to the external service.
    fn tick_as_leader(&mut self, group_jobs: &AttestationJobs) -> impl Future<Output = ()> + Send;

    /// Runs on a follower. Only the leader sends requests and reports failures, so this node must clear its old ones.
    fn tick_as_follower(&mut self, group_jobs: &AttestationJobs);
}

/// Runs a job for `group_jobs` until the future is dropped.
pub async fn run_attestation_job<J: AttestationJob>(group_jobs: &AttestationJobs) {
    let mut settings = J::Settings::default();
    let mut job = None::<J>;
    loop {
        let wait = job.as_ref().map_or_else(
            || timer_alignment::time_until_next_tick(POLL_INTERVAL),
            J::until_next_tick,
        );
        sleep(wait).await;
        let new_settings = J::settings(&group_jobs.config.load()).clone();
        if new_settings != settings {
            job = J::start(group_jobs, &new_settings);
            settings = new_settings;
        }
        let Some(job) = &mut job else { continue };
        if !job.begin_tick(group_jobs) {
            continue;
        }
        match group_jobs.is_leader() {
            true => job.tick_as_leader(group_jobs).await,
            false => job.tick_as_follower(group_jobs),
        }
    }
}
