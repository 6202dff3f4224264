//! Starts and stops the follower, which captures the changes of a PostgreSQL database, when the settings or
//! the Raft leader change. In a cluster the leader of group 0 follows, and the other nodes stand by.

use std::sync::Arc;
use std::time::Duration;

use blockdb::{Code, Db, Error, Result};
use blockdb_postgres::client::Address;
use blockdb_postgres::{
    FollowerPhase, FollowerProgress, FollowerStatus, NoteLevel, Settings, follow,
};
use blockdb_server::add_ons::{AddOn, AddOnKind, AllGroupsDb};
use blockdb_server::config::{Config, FollowSettings};
use blockdb_server::context::{self, ServerContext};
use blockdb_server::jobs::cdc::CdcStatus;
use blockdb_server::tasks::{StopOnDrop, spawn_blocking};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

/// How often the settings and the lead are checked, and the state is renewed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Pause after an error that needs an operator. The server then tries again, so that a remedy needs no restart.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The add-on.
#[derive(Debug)]
pub struct PostgresSource;

impl AddOn for PostgresSource {
    fn kind(&self) -> AddOnKind {
        AddOnKind::Postgres
    }

    fn check_settings(&self, config: &Config) -> Result<()> {
        let without_secret = |name: &str| std::env::var(name).ok().filter(|_| name != "PGPASSWORD");
        let address = Address::parse_with_env(&config.follow.address, without_secret);
        if address.is_ok_and(|address| address.has_password()) {
            return Err(Error::invalid(
                "follow.address contains a password, but settings are printed and copied; put it into PGPASSWORD or ~/.pgpass",
            ));
        }
        parse_settings(&config.follow).map(drop)
    }

    fn job(
        self: Arc<Self>,
        server: Arc<ServerContext>,
        all_groups_db: AllGroupsDb,
    ) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(async move {
            tokio::select! {
                () = server.wait_for_phase(context::ServerPhase::Draining) => {}
                () = run(server.clone(), || all_groups_db()) => {}
            }
        }))
    }
}

fn parse_settings(section: &FollowSettings) -> Result<Option<Settings>> {
    if *section == FollowSettings::default() {
        return Ok(None);
    }
    if section.address.is_empty() {
        return Err(Error::invalid("follow.address is missing; name the PostgreSQL database"));
    }
    let invalid_section_error =
        |error: Error| Error::invalid(format!("[follow]: {}", error.detail()));
    let address = Address::parse(&section.address).map_err(invalid_section_error)?;
    let settings = Settings {
        exclude: section.exclude.clone(),
        name: Some(section.name.clone()).filter(|name| !name.is_empty()),
        prefix: section.prefix.clone(),
        ..Settings::new(address, section.tables.clone())
    };
    settings.validate().map_err(invalid_section_error)?;
    Ok(Some(settings))
}

/// Follows the configured source until the server stops. `all_groups_db` returns the database of all groups, if there are
/// several.
async fn run(server: Arc<ServerContext>, all_groups_db: impl Fn() -> Option<Db>) {
    while server.phase() == context::ServerPhase::Serving {
        let section = server.config.load().follow.clone();
        let is_current = || {
            server.phase() == context::ServerPhase::Serving
                && server.config.load().follow == section
        };
        match parse_settings(&section) {
            Ok(Some(settings)) => {
                CdcJob::new(&server, settings).run(&all_groups_db, &is_current).await
            }
            none_or_error => {
                if let Err(error) = none_or_error {
                    tracing::error!(%error, "no tables are followed");
                }
                server.cdc_status.store(None);
                while is_current() {
                    sleep(4 * POLL_INTERVAL).await;
                }
            }
        }
    }
}

/// The follower with one version of its settings.
struct CdcJob<'a> {
    server: &'a ServerContext,
    settings: Arc<Settings>,
    progress: Arc<FollowerProgress>,
    /// The error that has stopped the follower. It stays until a later attempt stores again.
    failure: Option<String>,
    stalled_since: Option<Instant>,
}

impl<'a> CdcJob<'a> {
    fn new(server: &'a ServerContext, settings: Settings) -> Self {
        let source = settings.slot_name();
        let progress = Arc::new(FollowerProgress::new(move |severity, message| match severity {
            NoteLevel::Info => tracing::info!(source, "{message}"),
            NoteLevel::Warning => tracing::warn!(source, "{message}"),
        }));
        CdcJob {
            server,
            settings: Arc::new(settings),
            progress,
            failure: None,
            stalled_since: None,
        }
    }

    async fn run(
        mut self,
        all_groups_db: &impl Fn() -> Option<Db>,
        is_current: &impl Fn() -> bool,
    ) {
        let server = self.server;
        let is_leader = || server.database().is_leader();
        while is_current() {
            if !is_leader() {
                self.failure = None;
                let change_count = self.progress.status().changes;
                self.publish_status(FollowerStatus {
                    state: FollowerPhase::Standby,
                    changes: change_count,
                    ..FollowerStatus::default()
                });
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let sharded_db = all_groups_db();
            let is_sharded = sharded_db.is_some();
            let should_run =
                || is_current() && is_leader() && all_groups_db().is_some() == is_sharded;
            let db = sharded_db.unwrap_or_else(|| server.app.db.clone());
            let result = self.run_follower(db, should_run).await;
            // A node that has lost the lead cannot write, which is not a failure of the source.
            let Some(error) = result.err().filter(|_| should_run()) else { continue };
            if self.failure.replace(error.detail().to_owned()).as_deref() != Some(error.detail()) {
                tracing::error!(source = self.settings.slot_name(), %error, "the follower has stopped");
            }
            let retry_at = Instant::now() + RETRY_DELAY;
            while should_run() && Instant::now() < retry_at {
                self.publish_status(self.progress.status());
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Runs the follower until it fails or is not wanted any more.
    async fn run_follower(&mut self, db: Db, should_run: impl Fn() -> bool) -> Result<()> {
        let stop = StopOnDrop::default();
        let settings = self.settings.clone();
        let progress = self.progress.clone();
        let stop_flag = stop.0.clone();
        let follower = spawn_blocking(move || follow(&db, &settings, &progress, &stop_flag));
        loop {
            sleep(POLL_INTERVAL).await;
            if follower.is_finished() || !should_run() {
                break;
            }
            self.publish_status(self.progress.status());
        }
        drop(stop);
        follower.await.map_err(|_| Error::new(Code::Internal, "the follower panicked"))?
    }

    fn publish_status(&mut self, status: FollowerStatus) {
        if matches!(status.state, FollowerPhase::Copying | FollowerPhase::Following) {
            self.failure = None;
        }
        // While changes are stored, an error is that of one table.
        let is_stalled = match status.state {
            FollowerPhase::Copying | FollowerPhase::Following => status.error.is_some(),
            state => matches!(state, FollowerPhase::Connecting | FollowerPhase::Waiting),
        };
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or_else(Instant::now));
        let state = match status.state {
            // Another follower has the source, so the failure of this one has no effect.
            FollowerPhase::Standby => "standby",
            _ if self.failure.is_some() => "stopped",
            FollowerPhase::Connecting => "connecting",
            FollowerPhase::Waiting => "waiting",
            FollowerPhase::Copying => "copying",
            FollowerPhase::Following => "following",
            FollowerPhase::Stopped => "stopped",
        };
        self.server.cdc_status.store(Some(Arc::new(CdcStatus {
            name: self.settings.slot_name(),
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
