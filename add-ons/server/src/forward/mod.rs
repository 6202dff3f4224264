//! Starts and stops the forwarder when the settings or the Raft leader change. In a cluster the leader of group 0 sends, and
//! the other nodes watch its stored cursors.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use blockdb::unstable::system::Clock;
use blockdb::{Code, Db, Error, Result, Timestamp};
use blockdb_forward::{
    Format, Forwarder, HttpDestination, HttpSettings, NoteLevel, Problem, Progress, Recipient,
    Selection, Settings, Source, oldest_overdue_event, recipients,
};
use blockdb_server::add_ons::{AddOn, AddOnKind, AllGroupsDb};
use blockdb_server::config::{Config, ForwardSettings};
use blockdb_server::context::{ServerContext, ServerPhase, duration_from_ms};
use blockdb_server::jobs::forward::ForwardStatus;
use blockdb_server::requests::forwarded_copies;
use blockdb_server::tasks::run_blocking;
use blockdb_server::timer_alignment::time_until_next_tick;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

/// How often the settings and the lead are checked during a pause.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a forwarder could not start.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often a node that does not forward reads the stored state. If that takes long, the pause is a multiple of it.
const STANDBY_INTERVAL: Duration = Duration::from_secs(10);
const STANDBY_PAUSE_FACTOR: u32 = 50;
/// The module that operators name in `log.level` to see the responses of the destination.
const DEBUG_LOG_TARGET: &str = "blockdb_server::jobs::forward";
/// The name of the start among the failures of [`Progress`].
const START_TASK: &str = "start";

/// The state of forwarding that requests, metrics and alerts read.
#[derive(Debug)]
pub struct ForwardJob {
    progress: Arc<Progress>,
    /// `None` if forwarding is turned off.
    activity: ArcSwapOption<Activity>,
    /// The destination in the settings, and all that the database has recorded.
    recipients: ArcSwap<Vec<Recipient>>,
}

/// The part of this node in forwarding.
#[derive(Debug)]
struct Activity {
    role: Role,
    clock: Arc<dyn Clock>,
}

#[derive(Clone, Copy, Debug)]
enum Role {
    /// This node should forward, and has not begun yet.
    Starting,
    Forwarding,
    /// Another node should forward. The stored cursors could not be read yet.
    Standby,
    /// Another node should forward. The time is that of the oldest event that is overdue.
    Watching(Option<Timestamp>),
}

impl Default for ForwardJob {
    fn default() -> Self {
        let progress = Progress::new(|level, message| match level {
            NoteLevel::Debug => tracing::debug!(target: DEBUG_LOG_TARGET, "{message}"),
            NoteLevel::Info => tracing::info!("{message}"),
            NoteLevel::Warning => tracing::warn!("{message}"),
        });
        ForwardJob {
            progress: Arc::new(progress),
            activity: ArcSwapOption::empty(),
            recipients: ArcSwap::default(),
        }
    }
}

impl AddOn for ForwardJob {
    fn kind(&self) -> AddOnKind {
        AddOnKind::Forwarding
    }

    fn check_settings(&self, config: &Config) -> Result<()> {
        let Some(plan) = parse_section(&config.forward)? else { return Ok(()) };
        plan.http.check_files().map_err(|error| setting_error("[forward]", &error))
    }

    fn recipients(&self) -> Option<Vec<forwarded_copies::Recipient>> {
        let convert = |Recipient { address, collections }| forwarded_copies::Recipient {
            address,
            collections,
        };
        Some(self.recipients.load().iter().cloned().map(convert).collect())
    }

    fn job(
        self: Arc<Self>,
        server: Arc<ServerContext>,
        all_groups_db: AllGroupsDb,
    ) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(run(self, server, move || all_groups_db())))
    }

    fn forward_status(&self) -> Option<ForwardStatus> {
        self.status()
    }
}

impl ForwardJob {
    /// The present state. `None` if forwarding is turned off.
    fn status(&self) -> Option<ForwardStatus> {
        let activity = self.activity.load_full()?;
        let now_us = activity.clock.wall_us();
        let age = |time: Timestamp| {
            Duration::from_micros(now_us.saturating_sub(time.micros()).max(0).unsigned_abs())
        };
        let with_age = |problem: Problem| (age(problem.since), problem.message);
        let status = self.progress.status();
        let lag = match activity.role {
            Role::Starting | Role::Standby => None,
            // A failure can hide events.
            Role::Forwarding if status.oldest_pending.is_none() && !status.failures.is_empty() => {
                None
            }
            Role::Forwarding => Some(status.oldest_pending.map_or(Duration::ZERO, age)),
            Role::Watching(oldest_overdue) => Some(oldest_overdue.map_or(Duration::ZERO, age)),
        };
        Some(ForwardStatus {
            is_active: matches!(activity.role, Role::Forwarding),
            lag,
            failure: status.failures.into_values().min_by_key(|it| it.since).map(with_age),
            loss: status.last_loss.map(with_age),
            delivered_count: status.counts.delivered,
            refused_count: status.counts.refused,
            erased_count: status.counts.erased,
            dropped_collection_count: status.counts.dropped_collections,
            skip_count: status.counts.skips,
            failure_count: status.counts.failures,
        })
    }

    /// Only the task of [`run`] calls this.
    fn add_recipients(&self, added: Vec<Recipient>) {
        let mut all = Vec::clone(&self.recipients.load());
        added.into_iter().for_each(|recipient| recipient.add_to(&mut all));
        self.recipients.store(Arc::new(all));
    }
}

/// The section `[forward]`, parsed.
#[derive(Clone)]
struct Plan {
    settings: Settings,
    http: HttpSettings,
}

fn setting_error(name: &str, error: &Error) -> Error {
    Error::invalid(format!("{name}: {}", error.detail()))
}

/// Returns `None` if forwarding is turned off.
fn parse_section(section: &ForwardSettings) -> Result<Option<Plan>> {
    if section.url.is_empty() {
        return Ok(None);
    }
    if section.collections.is_empty() {
        let detail = r#"forward.collections is missing; name them, as ["_audit", "acme.*"]"#;
        return Err(Error::invalid(detail));
    }
    let format =
        Format::parse(&section.format).map_err(|it| setting_error("forward.format", &it))?;
    let selection = Selection::parse(&section.collections)
        .map_err(|error| setting_error("forward.collections", &error))?;
    let since = (!section.since.is_empty()).then(|| Timestamp::parse(&section.since));
    let since = since.transpose().map_err(|error| setting_error("forward.since", &error))?;
    let mut http = HttpSettings::new(&section.url, format, duration_from_ms(section.timeout_ms))
        .map_err(|error| setting_error("forward.url", &error))?;
    let optional_path = |path: &String| (!path.is_empty()).then(|| PathBuf::from(path));
    http.headers_file = optional_path(&section.headers);
    http.authority_file = optional_path(&section.authority);
    Ok(Some(Plan { settings: Settings { selection, format, since }, http }))
}

/// Forwards until the server stops. `all_groups_db` returns the database of all groups, if there are several.
async fn run(
    job: Arc<ForwardJob>,
    server: Arc<ServerContext>,
    all_groups_db: impl Fn() -> Option<Db>,
) {
    while server.phase() == ServerPhase::Serving {
        let cluster_db = all_groups_db();
        let term = Term {
            job: &job,
            server: &server,
            all_groups_db: &all_groups_db,
            section: server.config.load().forward.clone(),
            is_leader: server.database().is_leader(),
            has_groups: cluster_db.is_some(),
            db: cluster_db.unwrap_or_else(|| server.app.db.clone()),
        };
        term.run().await;
        job.progress.reset();
    }
}

/// A period in which the settings, the lead and the existence of further groups stay the same.
struct Term<'a, F> {
    job: &'a ForwardJob,
    server: &'a Arc<ServerContext>,
    all_groups_db: &'a F,
    section: ForwardSettings,
    is_leader: bool,
    has_groups: bool,
    db: Db,
}

impl<F: Fn() -> Option<Db>> Term<'_, F> {
    async fn run(&self) {
        let job = self.job;
        let plan = parse_section(&self.section).unwrap_or_else(|error| {
            tracing::error!(%error, "nothing is forwarded");
            None
        });
        let Some(plan) = plan else {
            job.activity.store(None);
            if !self.section.collections.is_empty() {
                tracing::warn!("nothing is forwarded, because forward.url is empty");
            }
            return self.watch(None).await;
        };
        let address = plan.http.address();
        if plan.http.is_exposed() {
            tracing::warn!(
                "forward.url has no TLS, so the network can read all that {address} gets"
            );
        }
        job.add_recipients(vec![Recipient {
            address,
            collections: plan.settings.selection.texts(),
        }]);
        if !self.is_leader {
            self.set_role(Role::Standby);
            return self.watch(Some(&plan.settings)).await;
        }
        while self.is_current() {
            self.set_role(Role::Starting);
            // A node that has lost the lead cannot write, which is not a failure of forwarding.
            if let Some(error) = self.forward(&plan).await.err().filter(|_| self.is_current()) {
                let message = format!("nothing is forwarded: {}", error.detail());
                job.progress.fail(START_TASK, message, self.now());
                self.pause(RETRY_DELAY).await;
            }
        }
    }

    /// Runs a forwarder until the term ends.
    async fn forward(&self, plan: &Plan) -> Result<()> {
        let progress = &self.job.progress;
        self.load_recipients().await?;
        let Plan { settings, http } = plan.clone();
        let source = self.source();
        let host = self.server.database().host().clone();
        let runtime = Handle::current();
        let own_progress = progress.clone();
        let mut forwarder = run_blocking("the forwarder", move || {
            let destination = HttpDestination::new(http, runtime, host)?;
            Forwarder::start(source, settings, Box::new(destination), own_progress)
        })
        .await?;
        progress.succeed(START_TASK);
        self.set_role(Role::Forwarding);
        while self.is_current() {
            let step = move || Ok((forwarder.step(), forwarder));
            let (pause, returned) = run_blocking("the forwarder", step).await?;
            forwarder = returned;
            self.pause(pause).await;
        }
        if !self.server.database().is_leader() {
            return Ok(());
        }
        run_blocking("the forwarder", move || {
            forwarder.stop();
            Ok(())
        })
        .await
    }

    /// Reads what other nodes have stored, until the term ends. With `settings`, this includes their lag.
    async fn watch(&self, settings: Option<&Settings>) {
        while self.is_current() {
            let started_at = Instant::now();
            let result = tokio::select! {
                result = self.read_stored_state(settings) => result,
                () = self.server.wait_for_phase(ServerPhase::Draining) => return,
            };
            if let Err(error) = &result {
                if settings.is_some() {
                    self.set_role(Role::Standby);
                }
                // Other alerts report a cluster that is not available.
                match error.code() {
                    Code::Unavailable | Code::NotLeader | Code::Timeout => {
                        tracing::debug!(%error, "the state of forwarding cannot be read");
                    }
                    _ => tracing::warn!(%error, "the state of forwarding cannot be read"),
                }
            }
            let interval = STANDBY_INTERVAL.max(started_at.elapsed() * STANDBY_PAUSE_FACTOR);
            // Only the leader changes the state.
            let is_final = self.is_leader && result.is_ok();
            self.pause(if is_final { Duration::MAX } else { interval }).await;
        }
    }

    async fn read_stored_state(&self, settings: Option<&Settings>) -> Result<()> {
        self.load_recipients().await?;
        let Some(settings) = settings.cloned() else { return Ok(()) };
        let source = self.source();
        let now = self.now();
        let measure = move || oldest_overdue_event(&source, &settings, now);
        self.set_role(Role::Watching(run_blocking("reading the cursors", measure).await?));
        Ok(())
    }

    async fn load_recipients(&self) -> Result<()> {
        let db = self.db.clone();
        let stored = run_blocking("reading the destinations", move || recipients(&db)).await?;
        self.job.add_recipients(stored);
        Ok(())
    }

    fn source(&self) -> Source {
        if self.has_groups {
            Source::with_groups(self.db.clone())
        } else {
            Source::new(self.db.clone())
        }
    }

    fn is_current(&self) -> bool {
        self.server.phase() == ServerPhase::Serving
            && self.server.config.load().forward == self.section
            && self.server.database().is_leader() == self.is_leader
            && (self.all_groups_db)().is_some() == self.has_groups
    }

    /// Waits for `duration`, or until the term ends.
    async fn pause(&self, duration: Duration) {
        let started_at = Instant::now();
        while self.is_current() && started_at.elapsed() < duration {
            let remaining = duration.saturating_sub(started_at.elapsed());
            let stopping = self.server.wait_for_phase(ServerPhase::Draining);
            if timeout(remaining.min(time_until_next_tick(POLL_INTERVAL)), stopping).await.is_ok() {
                return;
            }
        }
    }

    fn set_role(&self, role: Role) {
        let clock = self.server.database().host().clock.clone();
        self.job.activity.store(Some(Arc::new(Activity { role, clock })));
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.server.database().wall_us())
    }
}
