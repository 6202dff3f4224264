//! A monitor verifies the logs of a server from another machine, remembers them, and raises alarms. It can
//! keep a backup of the verified data, called the copy.
//!
//! ```text
//!   server ──▶ round: new leaves, verified and judged ──┬─▶ journal: findings ─────────┬─▶ verdict, report
//!              (a thread that can be abandoned)         └─▶ state: sizes and failures ─┴─▶ alarms: log, webhook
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

mod acceptance;
mod alarm_delivery;
mod audit_report;
mod auditor_folder;
mod auditor_settings;
mod checked_files;
mod commitment_audits;
mod deadline;
mod export;
mod full_verify;
mod journal;
mod losses;
mod metrics;
mod options;
mod recording;
mod root_history;
mod round;
mod round_driver;
mod scratch_state;
mod state;
mod state_store;
mod unplaced;
mod unwitnessed;
mod verdict;
mod webhook;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use blockdb::proof::{Assessment, CheckStatus, VerifierKeys};
use blockdb::{Result, Timestamp, Trust};

pub use self::acceptance::AcceptOptions;
pub use self::auditor_folder::AuditorFolder;
use self::auditor_settings::AuditorSettings;
pub use self::auditor_settings::DatabaseAddress;
use self::commitment_audits::AuditSigner;
pub use self::export::AuditorExport;
pub use self::full_verify::Audit;
use self::full_verify::FullVerification;
use self::journal::Journal;
pub use self::journal::{
    AuditCommand, CheckRecord, Finding, FindingAcceptance, FindingKind, Severity,
};
pub use self::options::MonitorOptions;
use self::round::WitnessSignature;
use self::state::{RoundResults, SERVER_SUBJECT};
use self::state_store::MonitorStateStore;
use self::unwitnessed::UnwitnessedNotes;
use self::webhook::Webhook;

/// The file in the monitor's folder in which its database client stores the newest verified checkpoints.
const CHECKPOINTS_FILE: &str = "checkpoints";
/// Limit of the passes of one round: the first, one for replaced logs, and one for missing logs.
const PASSES_MAX: usize = 3;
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

/// Receives the lines of the log.
type LogSink = Box<dyn Fn(MonitorLogLevel, &str) + Send>;

/// A monitor of one server. It holds the lock of its folder until it is dropped. Its methods block, so an asynchronous program
/// gives it a thread.
pub struct Monitor {
    /// The options of the caller, with the keys of the auditor's folder.
    given_options: MonitorOptions,
    /// These options with the logs that the journal follows or does not expect.
    options: MonitorOptions,
    webhook: Option<Webhook>,
    /// The persistent state, and the lock of the folder.
    state_store: MonitorStateStore,
    /// `None` unless the folder is that of an auditor.
    settings: Option<AuditorSettings>,
    journal: Journal,
    /// The number of the last finding that the monitor had reported before its last round.
    shown_before_round: u64,
    /// The number of the last finding that the log has got.
    logged_up_to: u64,
    /// The origins of the logs that are missing by the journal.
    missing_origins: BTreeSet<String>,
    unwitnessed_notes: UnwitnessedNotes,
    /// The command for which the round runs.
    command: AuditCommand,
    /// The log of this round that the witnesses have not signed for the longest time.
    oldest_signature: Option<WitnessSignature>,
    audit_signer: AuditSigner,
    log: LogSink,
    /// The threads of rounds that have timed out. They can still be blocked on the server.
    abandoned_rounds: Vec<thread::JoinHandle<()>>,
    /// Whether the webhook has not accepted a message in this round.
    has_webhook_failed: bool,
    /// The lines of the running round's verdict that are neither in the journal nor in the state.
    round_verdict: Assessment,
    /// These lines for the last finished round.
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
        options.accept_logs_after_drops()?;
        let state_store = MonitorStateStore::open(&options.folder, options.clock.clone())?;
        let settings = AuditorSettings::read(&options.folder)?;
        if let Some(settings) = &settings {
            options.keys =
                VerifierKeys::parse(&format!("{}{}", options.keys, settings.trusted_keys()?))?;
        }
        options.keys.require_witnesses(options.witnesses_min)?;
        let journal = Journal::read(&options.folder)?;
        let mut monitor = Monitor {
            audit_signer: AuditSigner::open(&state_store.host, &options)?,
            unwitnessed_notes: unwitnessed::read(&*state_store.host.vfs, &options.folder)?,
            given_options: options.clone(),
            options,
            webhook,
            settings,
            shown_before_round: journal.last_number(),
            logged_up_to: journal.monitored_up_to(),
            journal,
            missing_origins: BTreeSet::new(),
            oldest_signature: None,
            command: AuditCommand::Monitor,
            state_store,
            log: Box::new(log),
            abandoned_rounds: Vec::new(),
            has_webhook_failed: false,
            round_verdict: Assessment::default(),
            last_verdict: Assessment::default(),
        };
        // Wrong files are errors of the user, and are reported before the first round.
        monitor.apply_journal()?;
        monitor.options.connect.security()?;
        let MonitorOptions { keys, folder, .. } = &monitor.options;
        let checkpoints = folder.join(CHECKPOINTS_FILE);
        Trust::from_config(
            &monitor.state_store.host.vfs,
            Some(&keys.to_string()),
            Some(&checkpoints),
        )?;
        Ok(monitor)
    }

    /// Creates the journal of an auditor's folder, and stores that it exists, so that its loss is noticed.
    fn require_journal(&mut self) -> Result<()> {
        let Some(settings) = self.settings.as_mut().filter(|it| !it.has_journal) else {
            return Ok(());
        };
        self.journal.create()?;
        settings.has_journal = true;
        settings.store(&self.options.folder)
    }

    /// Sets `options` for the next round. An auditor can have accepted findings since the last one.
    fn apply_journal(&mut self) -> Result<()> {
        self.journal.refresh()?;
        let mut options = self.given_options.clone();
        self.journal.add_followed_logs(&mut options.keys)?;
        options.ignore.extend(self.journal.ended_logs().map(str::to_owned));
        self.missing_origins = self.journal.missing_logs().into_keys().map(str::to_owned).collect();
        // Otherwise the failures of a collection's next log would be ignored too.
        options.ignored_logs().for_each(|origin| drop(self.state_store.state.logs.remove(origin)));

        let keys = options.keys.to_string();
        let checkpoints = options.folder.join(CHECKPOINTS_FILE);
        options.connect = options.connect.impatient().verifier_key(&keys).state(&checkpoints);
        options.open = options.open.verifier_key(&keys).state(&checkpoints);
        self.options = options;
        Ok(())
    }

    /// Accepts the open findings, which the user has examined, and so closes their alarms. A replaced or missing log
    /// still needs [`AuditorFolder::accept`]. Returns the number of accepted findings.
    pub fn acknowledge_alarms(&mut self) -> Result<usize> {
        self.journal.refresh()?;
        let is_of_log =
            |it: &Finding| matches!(it.kind, FindingKind::ReplacedLog | FindingKind::MissingLog);
        let numbers: Vec<u64> =
            self.journal.open().filter(|it| !is_of_log(it)).map(|it| it.number).collect();
        let count = numbers.len();
        let now_us = self.state_store.now_us();
        let time = Some(Timestamp::from_micros(now_us).to_string());
        self.journal.accept(numbers, FindingAcceptance { time, ..FindingAcceptance::default() })?;
        self.publish_alarms(Vec::new())?;
        self.log(
            MonitorLogLevel::Info,
            &format!("{count} findings are accepted, and their alarms are closed"),
        );
        Ok(count)
    }

    /// Runs one round. It ends early when another thread sets `stop`.
    ///
    /// An error means that the monitor cannot store its state. [`Monitor::assessment`] returns what the round has found.
    pub fn run_once(&mut self, stop: &AtomicBool) -> Result<()> {
        self.run_single_round(AuditCommand::MonitorOnce, None, stop)
    }

    fn run_single_round(
        &mut self,
        command: AuditCommand,
        full_scan: Option<&mut FullVerification<'_>>,
        stop: &AtomicBool,
    ) -> Result<()> {
        self.command = command;
        self.last_verdict = Assessment::default();
        // A required finding must be proven for success.
        self.last_verdict.add_requirement(
            "history",
            CheckStatus::Open,
            "the round was stopped before its end",
        );
        self.run_round(full_scan, stop)
    }

    /// Runs rounds with a pause of `interval`, until another thread sets `stop`. Errors are those of [`Monitor::run_once`].
    pub fn run(&mut self, interval: Duration, stop: &AtomicBool) -> Result<()> {
        self.command = AuditCommand::Monitor;
        loop {
            self.run_round(None, stop)?;
            if !sleep_unless_stopped(interval, stop) {
                return Ok(());
            }
        }
    }

    /// Runs one round, and stores, logs and sends its result. A monitor that keeps running does not log a round without
    /// new leaves.
    fn run_round(
        &mut self,
        mut full_scan: Option<&mut FullVerification<'_>>,
        stop: &AtomicBool,
    ) -> Result<()> {
        let mut round = RoundResults::default();
        let mut new_leaf_count = 0;
        self.has_webhook_failed = false;
        self.round_verdict = Assessment::default();
        self.shown_before_round =
            self.journal.monitored_up_to().max(self.journal.shown_up_to(AuditCommand::Verify));
        self.store_whether_webhook_exists()?;
        self.require_journal()?;
        // A checkpoint that is stored during the round can be newer than those of the round.
        let unplaced_checkpoints = unplaced::read(&self.options.folder)?;
        let is_first_round = self.state_store.state.logs.is_empty()
            || !self.options.folder.join(CHECKPOINTS_FILE).exists();
        // A further pass follows if the journal has settled a replaced or a missing log without the auditor.
        let mut server_result = Ok(());
        for _ in 0..PASSES_MAX {
            self.apply_journal()?;
            self.publish_alarms(Vec::new())?;
            self.oldest_signature = None;
            round = RoundResults::default();
            let settled_count = self.journal.settled_log_count();
            let notes_before = self.unwitnessed_notes.clone();
            let outcome =
                self.drive_round(&mut round, &mut new_leaf_count, full_scan.as_deref_mut(), stop);
            if self.unwitnessed_notes != notes_before {
                let vfs = &*self.state_store.host.vfs;
                unwitnessed::store(vfs, &self.options.folder, &self.unwitnessed_notes)?;
            }
            let Some(result) = outcome? else { return Ok(()) };
            server_result = result;
            if self.journal.settled_log_count() == settled_count {
                // The system collections, which show the drops, are verified as far as they can be.
                self.record_missing_logs(&round.missing_origins, round.has_read_system_logs())?;
            }
            if self.journal.settled_log_count() == settled_count {
                break;
            }
        }
        if let Err(error) = &server_result {
            self.log(
                MonitorLogLevel::Warning,
                &format!("{}: {}", self.options.url, error.detail()),
            );
            self.record_error(SERVER_SUBJECT, error)?;
        }
        let verified_log_count = round.verified_count();
        let now_us = self.state_store.now_us();
        let absence_timeout_us = duration_to_us(self.options.missing_timeout);
        let state = &mut self.state_store.state;
        let new_alarms = state.finish_round(
            round,
            server_result,
            &self.options.ignore,
            absence_timeout_us,
            now_us,
        );
        self.publish_alarms(new_alarms)?;
        self.place_checkpoints(unplaced_checkpoints)?;
        self.finish_verdict(verified_log_count, is_first_round)?;
        if self.command != AuditCommand::Monitor || new_leaf_count > 0 {
            self.log(
                MonitorLogLevel::Info,
                &format!(
                    "{verified_log_count} logs are verified, with {new_leaf_count} new entries"
                ),
            );
        }
        Ok(())
    }

    fn log(&self, level: MonitorLogLevel, text: &str) {
        (self.log)(level, text);
    }
}

fn duration_to_us(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

/// Waits for the next round. Returns false if `stop` is set.
#[allow(clippy::disallowed_methods, reason = "this delay is never replayed")]
fn sleep_unless_stopped(time: Duration, stop: &AtomicBool) -> bool {
    let mut remaining = time;
    while !remaining.is_zero() && !stop.load(Ordering::Relaxed) {
        let pause = remaining.min(POLL_INTERVAL);
        thread::sleep(pause);
        remaining -= pause;
    }
    !stop.load(Ordering::Relaxed)
}
