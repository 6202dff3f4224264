//! Starts and stops the follower when the settings or the leader change.

use std::sync::Arc;
use std::time::Duration;

use blockdb::{Code, Db, Error, Result};
use blockdb_postgres::client::Address;
use blockdb_postgres::{Phase, Progress, Settings, Status, Weight, follow};
use tokio::time::{Instant, sleep};

use super::SourceState;
use crate::config::FollowSettings;
use crate::running::{self, Running};
use crate::tasks::{StopWhenDropped, spawn_blocking};

/// How often the settings and the lead are checked, and the state is renewed.
const LOOK: Duration = Duration::from_millis(250);
/// Pause after an error that needs an operator. The server then tries again, so that a remedy needs no restart.
const PAUSE: Duration = Duration::from_secs(10);

/// Refuses settings with which nothing can be followed.
pub fn check(section: &FollowSettings) -> Result<()> {
    read(section).map(drop)
}

/// Whether `address` may contain a password.
pub fn has_password(address: &str) -> bool {
    let without_secret = |name: &str| std::env::var(name).ok().filter(|_| name != "PGPASSWORD");
    !address.is_empty()
        && Address::parse_with(address, without_secret).map_or(true, |it| it.has_password())
}

fn read(section: &FollowSettings) -> Result<Option<Settings>> {
    if *section == FollowSettings::default() {
        return Ok(None);
    }
    if section.address.is_empty() {
        return Err(Error::invalid("follow.address is missing; name the PostgreSQL database"));
    }
    let refuse = |error: Error| Error::invalid(format!("[follow]: {}", error.detail()));
    let address = Address::parse(&section.address).map_err(refuse)?;
    let settings = Settings {
        exclude: section.exclude.clone(),
        name: Some(section.name.clone()).filter(|name| !name.is_empty()),
        prefix: section.prefix.clone(),
        ..Settings::new(address, section.tables.clone())
    };
    settings.validate().map_err(refuse)?;
    Ok(Some(settings))
}

/// Follows the configured source until the server stops. `whole` returns the database of all groups, if there are
/// several.
pub async fn run(running: Arc<Running>, whole: impl Fn() -> Option<Db>) {
    while running.phase() == running::Phase::Serving {
        let section = running.config.load().follow.clone();
        let is_current = || {
            running.phase() == running::Phase::Serving && running.config.load().follow == section
        };
        match read(&section) {
            Ok(Some(settings)) => Job::new(&running, settings).run(&whole, &is_current).await,
            off => {
                if let Err(error) = off {
                    tracing::error!(%error, "no tables are followed");
                }
                running.followed.store(None);
                while is_current() {
                    sleep(4 * LOOK).await;
                }
            }
        }
    }
}

/// The follower with one version of its settings.
struct Job<'a> {
    running: &'a Running,
    settings: Arc<Settings>,
    progress: Arc<Progress>,
    /// The error that has stopped the follower. It stays until a later attempt stores again.
    failure: Option<String>,
    stalled_since: Option<Instant>,
}

impl<'a> Job<'a> {
    fn new(running: &'a Running, settings: Settings) -> Self {
        let source = settings.slot();
        let progress = Arc::new(Progress::new(move |weight, note| match weight {
            Weight::Routine => tracing::info!(source, "{note}"),
            Weight::Warning => tracing::warn!(source, "{note}"),
        }));
        Job { running, settings: Arc::new(settings), progress, failure: None, stalled_since: None }
    }

    async fn run(mut self, whole: &impl Fn() -> Option<Db>, is_current: &impl Fn() -> bool) {
        let running = self.running;
        let leads = || running.database().leads();
        while is_current() {
            if !leads() {
                self.failure = None;
                let changes = self.progress.status().changes;
                self.publish(Status { state: Phase::Standby, changes, ..Status::default() });
                sleep(LOOK).await;
                continue;
            }
            let divided = whole();
            let is_divided = divided.is_some();
            let is_wanted = || is_current() && leads() && whole().is_some() == is_divided;
            let db = divided.unwrap_or_else(|| running.app.db.clone());
            let ended = self.attempt(db, is_wanted).await;
            // A node that has lost the lead cannot write, which is not a failure of the source.
            let Some(error) = ended.err().filter(|_| is_wanted()) else { continue };
            if self.failure.replace(error.detail().to_owned()).as_deref() != Some(error.detail()) {
                tracing::error!(source = self.settings.slot(), %error, "the follower has stopped");
            }
            let again = Instant::now() + PAUSE;
            while is_wanted() && Instant::now() < again {
                self.publish(self.progress.status());
                sleep(LOOK).await;
            }
        }
    }

    /// Runs the follower until it fails or is not wanted any more.
    async fn attempt(&mut self, db: Db, is_wanted: impl Fn() -> bool) -> Result<()> {
        let stop = StopWhenDropped::default();
        let settings = self.settings.clone();
        let progress = self.progress.clone();
        let flag = stop.0.clone();
        let follower = spawn_blocking(move || follow(&db, &settings, &progress, &flag));
        loop {
            sleep(LOOK).await;
            if follower.is_finished() || !is_wanted() {
                break;
            }
            self.publish(self.progress.status());
        }
        drop(stop);
        follower.await.map_err(|_| Error::new(Code::Internal, "the follower panicked"))?
    }

    fn publish(&mut self, status: Status) {
        if matches!(status.state, Phase::Copying | Phase::Following) {
            self.failure = None;
        }
        // While changes are stored, an error is that of one table.
        let is_stalled = match status.state {
            Phase::Copying | Phase::Following => status.error.is_some(),
            state => matches!(state, Phase::Connecting | Phase::Waiting),
        };
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or_else(Instant::now));
        let state = match status.state {
            // Another follower has the source, so the failure of this one has no effect.
            Phase::Standby => "standby",
            _ if self.failure.is_some() => "stopped",
            Phase::Connecting => "connecting",
            Phase::Waiting => "waiting",
            Phase::Copying => "copying",
            Phase::Following => "following",
            Phase::Stopped => "stopped",
        };
        self.running.followed.store(Some(Arc::new(SourceState {
            name: self.settings.slot(),
            kind: "postgres",
            address: self.settings.address.to_string(),
            tables: self.settings.tables.clone(),
            state,
            delay_seconds: status.delay_seconds,
            retained_bytes: status.retained_bytes,
            changes: status.changes,
            error: status.error.or_else(|| self.failure.clone()),
            stalled: self.stalled_since.map_or(Duration::ZERO, |since| since.elapsed()),
        })));
    }
}
