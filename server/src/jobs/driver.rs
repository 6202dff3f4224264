//! The loop of each attestation job. It applies changed settings, and lets the job work while this node leads.

use std::time::Duration;

use tokio::time::sleep;

use super::attesting::Attesting;
use crate::beat;
use crate::config::Config;

/// How often the settings are read, and new checkpoints are looked for.
pub const LOOK: Duration = Duration::from_secs(1);

/// A job with one version of its settings. When they change, the driver drops it and starts another one.
pub trait Job: Sized + Send {
    /// Its section of the configuration. The default turns the job off.
    type Settings: Clone + Default + PartialEq + Send;

    /// Selects its section.
    fn settings(config: &Config) -> &Self::Settings;

    /// Starts the job, and clears the status of earlier settings. Returns `None` if the job is turned off or cannot
    /// run.
    fn start(group: &Attesting, settings: &Self::Settings) -> Option<Self>;

    /// The time until its next tick.
    fn until_next_turn(&self) -> Duration {
        beat::until_next(LOOK)
    }

    /// Begins a tick, on every node. Returns false to skip the rest of it.
    fn prepare(&mut self, _group: &Attesting) -> bool {
        true
    }

    /// Runs on the leader, and sends the checkpoints that are due to the external service.
    fn ask(&mut self, group: &Attesting) -> impl Future<Output = ()> + Send;

    /// Runs on a follower. Only the leader sends requests and reports failures, so this node must clear its old ones.
    fn stand_by(&mut self, group: &Attesting);
}

/// Runs a job for `group` until the future is dropped.
pub async fn drive<J: Job>(group: &Attesting) {
    let mut settings = J::Settings::default();
    let mut job = None::<J>;
    loop {
        let wait = job.as_ref().map_or_else(|| beat::until_next(LOOK), J::until_next_turn);
        sleep(wait).await;
        let newest = J::settings(&group.config.load()).clone();
        if newest != settings {
            job = J::start(group, &newest);
            settings = newest;
        }
        let Some(job) = &mut job else { continue };
        if !job.prepare(group) {
            continue;
        }
        match group.leads() {
            true => job.ask(group).await,
            false => job.stand_by(group),
        }
    }
}
