//! Lets external parties attest the logs of one group: witnesses, a store for copies of checkpoints, and a
//! time-stamping authority. The leader of the group does this.

use std::sync::Arc;

use arc_swap::ArcSwap;
use blockdb::Db;
use tokio::time::Instant;

use super::cosigning::{Cosigning, Roster, settings};
use super::driver::drive;
use super::publishing::{self, Publishing};
use super::standing::Standing;
use super::timestamping::{self, Timestamping};
use crate::config::Config;

/// The attestation jobs of one group, with their status. Each status has its own lock.
#[derive(Debug)]
pub struct Attesting {
    /// The group, without access checks.
    pub db: Db,
    /// The configuration in force.
    pub config: Arc<ArcSwap<Config>>,
    /// The configured witnesses, with the status of each.
    pub witnesses: Arc<Roster>,
    /// The store for copies of checkpoints, and when it was reached.
    pub published: Arc<Standing<publishing::Findings>>,
    /// Whether the time-stamping authority answers.
    pub timestamping: Standing<timestamping::Findings>,
}

impl Attesting {
    /// Creates the jobs with an empty status.
    pub fn new(db: Db, config: Arc<ArcSwap<Config>>) -> Arc<Self> {
        let witnesses = Arc::default();
        let published = Arc::default();
        Arc::new(Attesting { db, config, witnesses, published, timestamping: Standing::default() })
    }

    /// Runs the three jobs until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(
            drive::<Cosigning>(&self),
            drive::<Publishing>(&self),
            drive::<Timestamping>(&self)
        );
    }

    /// Whether this node leads the group.
    pub fn leads(&self) -> bool {
        self.db.database().leads()
    }

    /// The witnesses that have cosigned another history of a log, with the reasons.
    pub fn other_histories(&self) -> Vec<String> {
        self.witnesses.load().iter().filter_map(|witness| witness.other_history()).collect()
    }

    /// What is wrong with the witnesses, if those that work are too few for `witness.policy`.
    pub fn too_few_witnesses(&self, now: Instant) -> Option<String> {
        let witnesses = self.witnesses.load();
        let failing = witnesses
            .iter()
            .filter_map(|witness| witness.other_history().or_else(|| witness.complaint(now)));
        let failing: Vec<String> = failing.collect();
        if failing.is_empty() {
            return None;
        }
        let needed = settings::read(&self.config.load().witness)
            .map_or(witnesses.len(), |(_, needed)| needed);
        (witnesses.len() - failing.len() < needed).then(|| failing.join("; "))
    }

    /// What is wrong with the witnesses and the time-stamping authority.
    pub fn complaints(&self) -> Vec<String> {
        let witnesses = self.witnesses.load();
        let now = Instant::now();
        let complaints = witnesses.iter().filter_map(|witness| witness.complaint(now));
        complaints.chain(self.timestamping.complaint(now)).collect()
    }
}
