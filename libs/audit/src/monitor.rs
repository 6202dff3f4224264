//! A monitor verifies the logs of a server from another machine, remembers them, and raises alarms.
//!
//! ```text
//!   server ──▶ round: new leaves, verified and judged ───────▶ state: failures and alarms ──▶ log, webhook, result
//!              (a thread that can be abandoned)                   │
//!                                                                 └──▶ FOLDER/monitor.json, checkpoints, evidence
//! ```
//!
//! ```no_run
//! use std::sync::atomic::AtomicBool;
//! use std::time::Duration;
//!
//! use blockdb::proof::VerifierKeys;
//! use blockdb_audit::monitor::{Monitor, MonitorOptions};
//!
//! let keys = VerifierKeys::from_file("auditor.key")?;
//! let options = MonitorOptions::new("https://db.example.com:7420", keys, "./monitor");
//! let mut monitor = Monitor::open(options, |level, text| eprintln!("{level}: {text}"))?;
//! monitor.run(Duration::from_secs(60), &AtomicBool::new(false))?;
//! # Ok::<(), blockdb::Error>(())
//! ```

mod auditor_folder;
mod auditor_settings;
mod checked_files;
mod commitment_audits;
mod deadline;
mod export;
mod full_verify;
mod options;
mod root_history;
mod round;
mod state;
mod state_store;
mod verdict;
mod webhook;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use blockdb::hosting::system::read_if_exists;
use blockdb::proof::{Assessment, Standing, VerifierKeys};
use blockdb::{Code, Error, Result, Trust};
use serde_json::json;

pub use self::auditor_folder::AuditorFolder;
pub use self::auditor_settings::DatabaseAddress;
use self::auditor_settings::{AuditorSettings, HistoryIncidents};
use self::commitment_audits::AuditSigner;
use self::deadline::ProgressDeadline;
pub use self::export::AuditorExport;
use self::full_verify::FullVerification;
pub use self::options::MonitorOptions;
use self::round::{RoundEvent, RoundTask};
use self::state::{Alarm, AlarmKind, RoundResults};
use self::state_store::MonitorStateStore;
use self::webhook::Webhook;

/// The file in the monitor's folder in which its database client stores the newest verified checkpoints.
const CHECKPOINTS_FILE: &str = "checkpoints";
/// Limit of the rounds that have timed out, and whose threads still wait for the server. Above it, no new round
/// begins.
const ABANDONED_ROUNDS_MAX: usize = 20;
/// How often the request to stop is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for each response of the webhook.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// The importance of a line in the log of a monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MonitorLogLevel {
    /// Progress.
    Info,
    /// Something has failed, and is tried again in the next round.
    Warning,
    /// A log contradicts itself, a removal breaks a rule, or something is missing for too long. Each alarm is logged once.
    Alarm,
}

impl fmt::Display for MonitorLogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MonitorLogLevel::Info => "info",
            MonitorLogLevel::Warning => "warning",
            MonitorLogLevel::Alarm => "alarm",
        })
    }
}

/// The command for which rounds run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundPurpose {
    Monitor,
    Verify,
    /// The user does not see the verdict of such a round, and so cannot accept what it reports.
    Check,
}

/// Receives the lines of the log.
type LogSink = Box<dyn Fn(MonitorLogLevel, &str) + Send>;

/// A monitor of one server. It holds the lock of its folder until it is dropped. Its methods block, so an asynchronous program
/// gives it a thread.
pub struct Monitor {
    options: MonitorOptions,
    webhook: Option<Webhook>,
    /// The persistent state, and the lock of the folder.
    state_store: MonitorStateStore,
    /// `None` unless the folder is that of an auditor.
    settings: Option<AuditorSettings>,
    purpose: RoundPurpose,
    /// The time of the newest signature of a witness that this round has seen.
    witnessed_us: Option<i64>,
    audit_signer: AuditSigner,
    log: LogSink,
    /// The threads of rounds that have timed out. They can still be blocked on the server.
    abandoned_rounds: Vec<thread::JoinHandle<()>>,
    /// Whether the webhook has not accepted a message in this round.
    has_webhook_failed: bool,
    /// The findings of the running round, without the alarms and failures of the persistent state.
    findings: Assessment,
    /// The verdict of the last finished round, also without these alarms and failures.
    last_verdict: Assessment,
}

impl Monitor {
    /// Checks the options and reads the folder. It does not connect to the server yet. `log` receives the lines of the log,
    /// which can contain text from the server.
    ///
    /// Errors: `invalid_argument` for wrong options; `locked` if another monitor uses the folder; `corrupt` if its state is
    /// damaged.
    pub fn open(
        mut options: MonitorOptions,
        log: impl Fn(MonitorLogLevel, &str) + Send + 'static,
    ) -> Result<Monitor> {
        if options.is_remote()
            || !options.folder.is_dir()
            || AuditorSettings::read(&options.folder)?.is_none()
        {
            options.check_url()?;
        }
        let webhook = options.webhook.as_deref().map(|url| Webhook::new(url, WEBHOOK_TIMEOUT));
        let webhook = webhook.transpose()?;
        options.accept_successors()?;
        let mut state_store = MonitorStateStore::open(&options.folder, options.clock.clone())?;
        let settings = AuditorSettings::read(&options.folder)?;
        if let Some(settings) = &settings {
            options.keys =
                VerifierKeys::parse(&format!("{}{}", options.keys, settings.trusted_keys()?))?;
            options.ignore.extend(settings.accepted.dropped.iter().cloned());
        }
        options.keys.require_witnesses(options.witnesses_min)?;
        // Otherwise the failures of a collection's next log would be ignored too.
        options.ignored_logs().for_each(|origin| drop(state_store.state.logs.remove(origin)));

        // Wrong files are errors of the user, and are reported before the first round.
        let keys = options.keys.to_string();
        let checkpoints = options.folder.join(CHECKPOINTS_FILE);
        options.connect = options.connect.impatient().verifier_key(&keys).state(&checkpoints);
        options.open = options.open.verifier_key(&keys).state(&checkpoints);
        options.connect.security()?;
        Trust::from_config(&state_store.host.vfs, Some(&keys), Some(&checkpoints))?;
        let log = Box::new(log);
        let abandoned_rounds = Vec::new();
        let audit_signer = AuditSigner::open(&state_store.host, &options)?;
        Ok(Monitor {
            options,
            webhook,
            settings,
            witnessed_us: None,
            purpose: RoundPurpose::Monitor,
            state_store,
            audit_signer,
            log,
            abandoned_rounds,
            has_webhook_failed: false,
            findings: Assessment::default(),
            last_verdict: Assessment::default(),
        })
    }

    /// Closes the alarms about contradictions and broken rules, which the user has examined. Returns their number.
    pub fn acknowledge(&mut self) -> Result<usize> {
        let closed = self.state_store.state.acknowledge();
        self.state_store.save()?;
        self.log(
            MonitorLogLevel::Info,
            &format!("{closed} alarms about contradictions and broken rules are closed"),
        );
        Ok(closed)
    }

    /// Runs one round. It ends early when another thread sets `stop`.
    ///
    /// An error means that the monitor cannot store its state. [`Monitor::assessment`] returns what the round has found.
    pub fn run_once(&mut self, stop: &AtomicBool) -> Result<()> {
        self.run_single_round(None, stop)
    }

    fn run_single_round(
        &mut self,
        full_scan: Option<&mut FullVerification<'_>>,
        stop: &AtomicBool,
    ) -> Result<()> {
        self.last_verdict = Assessment::default();
        self.last_verdict.require(
            "history",
            Standing::Open,
            "the round was stopped before its end",
        );
        self.run_round(true, full_scan, stop)
    }

    /// Runs rounds with a pause of `interval`, until another thread sets `stop`. Errors are those of [`Monitor::run_once`].
    pub fn run(&mut self, interval: Duration, stop: &AtomicBool) -> Result<()> {
        loop {
            self.run_round(false, None, stop)?;
            if !wait(interval, stop) {
                return Ok(());
            }
        }
    }

    /// Runs one round, and stores, logs and sends its result. Unless `is_single`, a round without new leaves is not
    /// logged.
    fn run_round(
        &mut self,
        is_single: bool,
        full_scan: Option<&mut FullVerification<'_>>,
        stop: &AtomicBool,
    ) -> Result<()> {
        let mut round = RoundResults::default();
        let mut leaves = 0;
        self.has_webhook_failed = false;
        self.findings = Assessment::default();
        self.witnessed_us = None;
        self.settings.iter_mut().for_each(|it| it.reported = HistoryIncidents::default());
        let is_first = self.state_store.state.logs.is_empty()
            || !self.options.folder.join(CHECKPOINTS_FILE).exists();
        let Some(server_result) = self.drive_round(&mut round, &mut leaves, full_scan, stop)?
        else {
            return Ok(());
        };
        if let Err(error) = &server_result {
            self.log(
                MonitorLogLevel::Warning,
                &format!("{}: {}", self.options.url, error.detail()),
            );
        }
        let logs = round.verified_count();
        let now_us = self.state_store.now_us();
        let absence_timeout_us = micros(self.options.patience);
        let state = &mut self.state_store.state;
        let new_alarms = state.finish_round(
            round,
            server_result,
            &self.options.ignore,
            absence_timeout_us,
            now_us,
        );
        self.publish_alarms(&new_alarms)?;
        self.finish_verdict(logs, is_first)?;
        if is_single || leaves > 0 {
            self.log(
                MonitorLogLevel::Info,
                &format!("{logs} logs are verified, with {leaves} new entries"),
            );
        }
        Ok(())
    }

    /// Stores the state, logs the new alarms, and sends those that are due.
    fn publish_alarms(&mut self, new_alarms: &[Alarm]) -> Result<()> {
        let state = &mut self.state_store.state;
        if let Some(settings) =
            self.settings.as_mut().filter(|_| self.purpose == RoundPurpose::Monitor)
        {
            settings.has_webhook = self.webhook.is_some();
        }
        // An alarm that another command has raised waits for the webhook of the folder's monitor.
        if self.webhook.is_none() && !self.settings.as_ref().is_some_and(|it| it.has_webhook) {
            state.alarms.iter_mut().for_each(|alarm| alarm.is_due = false);
        }
        state.prune_resolved_alarms();
        // Stored before it is sent, so that a crash loses no alarm.
        self.state_store.save()?;
        for Alarm { subject, detail, since, .. } in new_alarms {
            self.log(MonitorLogLevel::Alarm, &format!("{subject}, since {since}: {detail}"));
        }
        self.deliver_alarms()
    }

    /// Starts the thread of a round, and handles its events until it ends or times out. Returns `None` if `stop` is
    /// set. The inner error is a failure of the server, and the outer one a failure of the monitor.
    fn drive_round(
        &mut self,
        round: &mut RoundResults,
        leaves: &mut u64,
        mut full_scan: Option<&mut FullVerification<'_>>,
        stop: &AtomicBool,
    ) -> Result<Option<Result<()>>> {
        self.abandoned_rounds.retain(|thread| !thread.is_finished());
        if self.abandoned_rounds.len() > ABANDONED_ROUNDS_MAX {
            let detail = "the server keeps too many requests open without a response";
            return Ok(Some(Err(Error::new(Code::Unavailable, detail))));
        }
        // Let the copy apply the erasures and drops whose delay is over.
        let erasure_delay_us =
            self.options.erasure_delay.map_or(self.state_store.state.delay_us, micros);
        let now_us = self.state_store.now_us();
        self.state_store.state.delay_us = erasure_delay_us;
        let watches = self.state_store.state.watches.values_mut();
        let released: usize =
            watches.map(|watch| watch.release_due_removals(erasure_delay_us, now_us)).sum();
        if released > 0 && self.options.copy.is_some() {
            self.log(
                MonitorLogLevel::Info,
                &format!("the copy now follows {released} erasures or drops that have waited"),
            );
        }
        // Start the round with a copy of the state. Only this thread changes the state itself.
        let stored = read_if_exists(
            &*self.state_store.host.vfs,
            &self.options.folder.join(CHECKPOINTS_FILE),
            1,
        )?;
        let sizes =
            self.state_store.state.logs.iter().map(|(origin, log)| (origin.clone(), log.size));
        let task = RoundTask {
            options: self.options.clone(),
            has_auditor_folder: self.settings.is_some(),
            full_scan: full_scan.as_ref().map(|it| it.options.clone()),
            verified_sizes: sizes.collect(),
            has_checkpoints: stored.is_some(),

            watches: self.state_store.state.watches.clone(),
            erasure_delay_us,
            listed_us: self.state_store.state.listed_us,
            started_us: now_us,
        };
        let (sender, receiver) = channel();
        let thread = thread::spawn(move || task.run(&sender));
        let clock = self.state_store.host.clock.clone();
        let mut deadline = ProgressDeadline::new(clock.monotonic_us());
        // Apply the events of the round. Progress extends its deadline.
        loop {
            if stop.load(Ordering::Relaxed) {
                return Ok(None);
            }
            let message = receiver.recv_timeout(POLL_INTERVAL);
            let now_us = clock.monotonic_us();
            match message {
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let detail = "the responses of the server have caused a panic";
                    return Ok(Some(Err(Error::new(Code::Internal, detail))));
                }
                Ok(RoundEvent::Progress { bytes }) => deadline.extend_for_leaves(bytes, now_us),
                Ok(RoundEvent::Verified { collection, origin, size, is_newest }) => {
                    deadline.extend_for_log(now_us);
                    let state = &mut self.state_store.state;
                    let old_size = state.logs.get(&origin).map_or(0, |log| log.size);
                    state.record_verified(&origin, &collection, size);
                    *leaves += size.saturating_sub(old_size);
                    match is_newest {
                        true => round.record_verified(origin, collection),
                        false => self.state_store.save()?,
                    }
                }
                Ok(RoundEvent::Failed { collection, error }) => {
                    self.log(MonitorLogLevel::Warning, &format!("{collection}: {}", error.detail()));
                    let wall_us = self.state_store.now_us();
                    let ignored = &self.options.ignore;
                    let state = &mut self.state_store.state;
                    let new_alarms = state.raise_contradiction(&collection, &error, ignored, wall_us);
                    if let Some(alarm) = new_alarms {
                        self.publish_alarms(&[alarm])?;
                    }
                    round.record_failure(&self.state_store.state, &collection, error);
                }
                Ok(RoundEvent::NewerKey { line }) => self.warn_newer_key(&line),
                Ok(RoundEvent::Ignored { collection }) => {
                    let text = format!(
                        "the collection {collection:?} exists, and is not verified because of --ignore"
                    );
                    self.report_unproven("ignored", text, false);
                }
                Ok(RoundEvent::LogReplaced { origin }) => {
                    if let Some(settings) = &mut self.settings {
                        settings.reported.replacing.insert(origin);
                    }
                }
                Ok(RoundEvent::LogMissing { origin }) => {
                    if let Some(settings) = &mut self.settings {
                        settings.reported.dropped.insert(origin);
                    }
                }
                Ok(RoundEvent::Witnessed { time_us }) => {
                    self.witnessed_us = self.witnessed_us.max(Some(time_us));
                }
                Ok(RoundEvent::ListingUnverified(why)) => self.findings.mention(
                    "history",
                    Standing::Open,
                    format!("{why}, so the server can hide collections"),
                ),
                Ok(RoundEvent::CollectionsListed { watches, time_us }) => {
                    self.state_store.state.watches.extend(watches);
                    self.state_store.state.listed_us = time_us;
                }
                Ok(RoundEvent::RemovalsChecked(judgement)) => self.handle_removals(judgement)?,
                Ok(RoundEvent::CopyRetainsRemoved { copy, state }) => self.log(
                    MonitorLogLevel::Warning,
                    &format!(
                        "the copy keeps removed documents; `blockdb --db NEW restore {} --at {state}` brings them back",
                        copy.display()
                    ),
                ),
                Ok(RoundEvent::CopyRetainsAuditLog) => self.warn_retained_audit_log(),
                Ok(RoundEvent::AuditProgress) => deadline = ProgressDeadline::new(now_us),
                Ok(RoundEvent::Audited { collection, findings }) => self.handle_audit_findings(&collection, &findings)?,
                Ok(RoundEvent::Unaudited { collection }) => self.warn_unaudited(collection),
                Ok(RoundEvent::CheckpointReceived) => deadline.extend_for_log(now_us),
                Ok(RoundEvent::Copied(report)) if report.blocks > 0 => {
                    let blocks = report.blocks;
                    let records = report.records;
                    self.log(
                        MonitorLogLevel::Info,
                        &format!("{blocks} blocks were copied; the copy has {records} records"),
                    );
                }
                Ok(RoundEvent::Copied(_)) => {}
                Ok(RoundEvent::ScanProgress { done, total }) => full_scan.iter().for_each(|it| (it.progress)(done, total)),
                Ok(RoundEvent::ScanReport(report)) => {
                    if let Some(full_scan) = &mut full_scan {
                        full_scan.report = Ok(*report);
                    }
                }
                Ok(RoundEvent::Ended(mut server_result)) => {
                    if let Some(full_scan) = full_scan
                        && let Err(error) = server_result
                    {
                        server_result = Err(full_scan.record_failure(error)?);
                    }
                    return Ok(Some(server_result));
                }
            }
            // The user of `drive_round` sees its progress, and can interrupt it.
            if full_scan.is_none() && deadline.is_expired(now_us) {
                self.abandoned_rounds.push(thread);
                let detail = "the server does not respond, or sends its responses too slowly";
                return Ok(Some(Err(Error::new(Code::Unavailable, detail))));
            }
        }
    }

    /// Sends the alarms that the webhook has not received. The first failure ends this until the next round.
    fn deliver_alarms(&mut self) -> Result<()> {
        let Some(webhook) = self.webhook.as_ref().filter(|_| !self.has_webhook_failed) else {
            return Ok(());
        };
        while let Some(index) = self.state_store.state.alarms.iter().position(|alarm| alarm.is_due)
        {
            let alarm = &mut self.state_store.state.alarms[index];
            if let Err(error) = webhook.post(alarm_json(&self.options.url, alarm)) {
                self.has_webhook_failed = true;
                self.log(
                    MonitorLogLevel::Warning,
                    &format!("{}; it gets the alarms later", error.detail()),
                );
                break;
            }
            alarm.is_due = false;
            // A crash repeats at most one message.
            self.state_store.save()?;
        }
        self.state_store.state.prune_resolved_alarms();
        self.state_store.save()
    }

    fn log(&self, level: MonitorLogLevel, text: &str) {
        (self.log)(level, text);
    }
}

fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

/// Waits for the next round. Returns false if `stop` is set.
#[allow(clippy::disallowed_methods, reason = "this delay is never replayed")]
fn wait(time: Duration, stop: &AtomicBool) -> bool {
    let mut remaining = time;
    while !remaining.is_zero() && !stop.load(Ordering::Relaxed) {
        let pause = remaining.min(POLL_INTERVAL);
        thread::sleep(pause);
        remaining -= pause;
    }
    !stop.load(Ordering::Relaxed)
}

/// The JSON message about an alarm. Chat services show the field `text`.
fn alarm_json(server: &str, alarm: &Alarm) -> String {
    let Alarm { id, kind, subject, detail, since, raised_at, .. } = alarm;
    let label = match kind {
        AlarmKind::Contradiction => "CONTRADICTION",
        AlarmKind::Retention => "BROKEN RULE",
        AlarmKind::Absence => "MISSING",
        AlarmKind::Unchecked => "NOT CHECKED",
        AlarmKind::Erasure => "REMOVAL",
    };
    json!({
        "text": format!("BlockDB monitor, {label}: {subject} at {server}, since {since}: {detail}"),
        "id": id,
        "kind": kind,
        "server": server,
        "subject": subject,
        "detail": detail,
        "since": since,
        "raised_at": raised_at,
    })
    .to_string()
}
