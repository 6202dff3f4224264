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

mod audits;
mod checked;
mod exporting;
mod folder;
mod memory;
mod options;
mod pace;
mod roots;
mod round;
mod settings;
mod state;
mod verdict;
mod verifying;
mod webhook;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use blockdb::hosting::system::read_found;
use blockdb::proof::{Assessment, Standing, VerifierKeys};
use blockdb::{Code, Error, Result, Trust};
use serde_json::json;

use self::audits::Audits;
pub use self::exporting::Exported;
pub use self::folder::AuditorFolder;
use self::memory::Memory;
pub use self::options::MonitorOptions;
use self::pace::Pace;
use self::round::{Found, Task};
pub use self::settings::Address;
use self::settings::{Events, Settings};
use self::state::{Alarm, Kind, Round};
use self::verifying::Whole;
use self::webhook::Webhook;

/// The file in the monitor's folder in which its database client stores the newest verified checkpoints.
const CHECKPOINTS: &str = "checkpoints";
/// Limit of the rounds that have timed out, and whose threads still wait for the server. Above it, no new round
/// begins.
const ABANDONED_MAX: usize = 20;
/// How often the request to stop is checked.
const LOOK: Duration = Duration::from_millis(200);
/// Time limit for each response of the webhook.
const WEBHOOK_ANSWER: Duration = Duration::from_secs(10);

/// The importance of a line in the log of a monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Progress.
    Info,
    /// Something has failed, and is tried again in the next round.
    Warning,
    /// A log contradicts itself, a removal breaks a rule, or something is missing for too long. Each alarm is logged once.
    Alarm,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Level::Info => "info",
            Level::Warning => "warning",
            Level::Alarm => "alarm",
        })
    }
}

/// The command for which rounds run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Monitor,
    Verify,
    /// The user does not see the verdict of such a round, and so cannot accept what it reports.
    Check,
}

/// Receives the lines of the log.
type Log = Box<dyn Fn(Level, &str) + Send>;

/// A monitor of one server. It holds the lock of its folder until it is dropped. Its methods block, so an asynchronous program
/// gives it a thread.
pub struct Monitor {
    options: MonitorOptions,
    webhook: Option<Webhook>,
    /// The persistent state, and the lock of the folder.
    memory: Memory,
    /// `None` unless the folder is that of an auditor.
    settings: Option<Settings>,
    purpose: Purpose,
    /// The time of the newest signature of a witness that this round has seen.
    witnessed_us: Option<i64>,
    audits: Audits,
    log: Log,
    /// The threads of rounds that have timed out. They can still be blocked on the server.
    abandoned: Vec<thread::JoinHandle<()>>,
    /// Whether the webhook has not accepted a message in this round.
    has_webhook_failed: bool,
    /// The findings of the running round, without the alarms and failures of the persistent state.
    found: Assessment,
    /// The verdict of the last finished round, also without these alarms and failures.
    concluded: Assessment,
}

impl Monitor {
    /// Checks the options and reads the folder. It does not connect to the server yet. `log` receives the lines of the log,
    /// which can contain text from the server.
    ///
    /// Errors: `invalid_argument` for wrong options; `locked` if another monitor uses the folder; `corrupt` if its state is
    /// damaged.
    pub fn open(
        mut options: MonitorOptions,
        log: impl Fn(Level, &str) + Send + 'static,
    ) -> Result<Monitor> {
        if options.is_of_server()
            || !options.folder.is_dir()
            || Settings::read(&options.folder)?.is_none()
        {
            options.check_url()?;
        }
        let webhook = options.webhook.as_deref().map(|url| Webhook::new(url, WEBHOOK_ANSWER));
        let webhook = webhook.transpose()?;
        options.accept_successors()?;
        let mut memory = Memory::open(&options.folder, options.clock.clone())?;
        let settings = Settings::read(&options.folder)?;
        if let Some(settings) = &settings {
            options.keys =
                VerifierKeys::parse(&format!("{}{}", options.keys, settings.trusted()?))?;
            options.ignore.extend(settings.accepted.dropped.iter().cloned());
        }
        options.keys.require_witnesses(options.witnesses_min)?;
        // Otherwise the failures of a collection's next log would be ignored too.
        options.ignored_logs().for_each(|origin| drop(memory.state.logs.remove(origin)));

        // Wrong files are errors of the user, and are reported before the first round.
        let keys = options.keys.to_string();
        let checkpoints = options.folder.join(CHECKPOINTS);
        options.connect = options.connect.impatient().verifier_key(&keys).state(&checkpoints);
        options.open = options.open.verifier_key(&keys).state(&checkpoints);
        options.connect.security()?;
        Trust::from_config(&memory.host.vfs, Some(&keys), Some(&checkpoints))?;
        let log = Box::new(log);
        let abandoned = Vec::new();
        let audits = Audits::open(&memory.host, &options)?;
        Ok(Monitor {
            options,
            webhook,
            settings,
            witnessed_us: None,
            purpose: Purpose::Monitor,
            memory,
            audits,
            log,
            abandoned,
            has_webhook_failed: false,
            found: Assessment::default(),
            concluded: Assessment::default(),
        })
    }

    /// Closes the alarms about contradictions and broken rules, which the user has examined. Returns their number.
    pub fn acknowledge(&mut self) -> Result<usize> {
        let closed = self.memory.state.acknowledge();
        self.memory.store()?;
        self.log(
            Level::Info,
            &format!("{closed} alarms about contradictions and broken rules are closed"),
        );
        Ok(closed)
    }

    /// Runs one round. It ends early when another thread sets `stop`.
    ///
    /// An error means that the monitor cannot store its state. [`Monitor::assessment`] returns what the round has found.
    pub fn run_once(&mut self, stop: &AtomicBool) -> Result<()> {
        self.only_round(None, stop)
    }

    fn only_round(&mut self, whole: Option<&mut Whole<'_>>, stop: &AtomicBool) -> Result<()> {
        self.concluded = Assessment::default();
        self.concluded.require("history", Standing::Open, "the round was stopped before its end");
        self.round(true, whole, stop)
    }

    /// Runs rounds with a pause of `interval`, until another thread sets `stop`. Errors are those of [`Monitor::run_once`].
    pub fn run(&mut self, interval: Duration, stop: &AtomicBool) -> Result<()> {
        loop {
            self.round(false, None, stop)?;
            if !wait(interval, stop) {
                return Ok(());
            }
        }
    }

    /// Runs one round, and stores, logs and sends its result. Unless `is_single`, a round without new leaves is not
    /// logged.
    fn round(
        &mut self,
        is_only: bool,
        whole: Option<&mut Whole<'_>>,
        stop: &AtomicBool,
    ) -> Result<()> {
        let mut round = Round::default();
        let mut leaves = 0;
        self.has_webhook_failed = false;
        self.found = Assessment::default();
        self.witnessed_us = None;
        self.settings.iter_mut().for_each(|it| it.reported = Events::default());
        let is_first =
            self.memory.state.logs.is_empty() || !self.options.folder.join(CHECKPOINTS).exists();
        let Some(answered) = self.verify(&mut round, &mut leaves, whole, stop)? else {
            return Ok(());
        };
        if let Err(error) = &answered {
            self.log(Level::Warning, &format!("{}: {}", self.options.url, error.detail()));
        }
        let logs = round.logs();
        let now_us = self.memory.now_us();
        let patience_us = micros(self.options.patience);
        let state = &mut self.memory.state;
        let raised = state.conclude(round, answered, &self.options.ignore, patience_us, now_us);
        self.announce(&raised)?;
        self.conclude_verdict(logs, is_first)?;
        if is_only || leaves > 0 {
            self.log(Level::Info, &format!("{logs} logs are verified, with {leaves} new entries"));
        }
        Ok(())
    }

    /// Stores the state, logs the new alarms, and sends those that are due.
    fn announce(&mut self, raised: &[Alarm]) -> Result<()> {
        let state = &mut self.memory.state;
        if let Some(settings) = self.settings.as_mut().filter(|_| self.purpose == Purpose::Monitor)
        {
            settings.has_webhook = self.webhook.is_some();
        }
        // An alarm that another command has raised waits for the webhook of the folder's monitor.
        if self.webhook.is_none() && !self.settings.as_ref().is_some_and(|it| it.has_webhook) {
            state.alarms.iter_mut().for_each(|alarm| alarm.is_due = false);
        }
        state.forget_settled();
        // Stored before it is sent, so that a crash loses no alarm.
        self.memory.store()?;
        for Alarm { subject, detail, since, .. } in raised {
            self.log(Level::Alarm, &format!("{subject}, since {since}: {detail}"));
        }
        self.deliver()
    }

    /// Starts the thread of a round, and handles its events until it ends or times out. Returns `None` if `stop` is
    /// set. The inner error is a failure of the server, and the outer one a failure of the monitor.
    fn verify(
        &mut self,
        round: &mut Round,
        leaves: &mut u64,
        mut whole: Option<&mut Whole<'_>>,
        stop: &AtomicBool,
    ) -> Result<Option<Result<()>>> {
        self.abandoned.retain(|thread| !thread.is_finished());
        if self.abandoned.len() > ABANDONED_MAX {
            let detail = "the server keeps too many requests open without a response";
            return Ok(Some(Err(Error::new(Code::Unavailable, detail))));
        }
        // Let the copy apply the erasures and drops whose delay is over.
        let delay_us = self.options.erasure_delay.map_or(self.memory.state.delay_us, micros);
        let now_us = self.memory.now_us();
        self.memory.state.delay_us = delay_us;
        let watches = self.memory.state.watches.values_mut();
        let released: usize = watches.map(|watch| watch.release(delay_us, now_us)).sum();
        if released > 0 && self.options.copy.is_some() {
            self.log(
                Level::Info,
                &format!("the copy now follows {released} erasures or drops that have waited"),
            );
        }
        // Start the round with a copy of the state. Only this thread changes the state itself.
        let stored = read_found(&*self.memory.host.vfs, &self.options.folder.join(CHECKPOINTS), 1)?;
        let sizes = self.memory.state.logs.iter().map(|(origin, log)| (origin.clone(), log.size));
        let task = Task {
            options: self.options.clone(),
            is_of_auditor: self.settings.is_some(),
            whole: whole.as_ref().map(|it| it.options.clone()),
            sizes: sizes.collect(),
            has_checkpoints: stored.is_some(),

            watches: self.memory.state.watches.clone(),
            delay_us,
            listed_us: self.memory.state.listed_us,
            begun_us: now_us,
        };
        let (send, found) = channel();
        let thread = thread::spawn(move || task.run(&send));
        let clock = self.memory.host.clock.clone();
        let mut pace = Pace::new(clock.monotonic_us());
        // Apply the events of the round. Progress extends its deadline.
        loop {
            if stop.load(Ordering::Relaxed) {
                return Ok(None);
            }
            let message = found.recv_timeout(LOOK);
            let now_us = clock.monotonic_us();
            match message {
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let detail = "the responses of the server have caused a panic";
                    return Ok(Some(Err(Error::new(Code::Internal, detail))));
                }
                Ok(Found::Progress { bytes }) => pace.note_leaves(bytes, now_us),
                Ok(Found::Verified { collection, origin, size, is_newest }) => {
                    pace.note_log(now_us);
                    let state = &mut self.memory.state;
                    let before = state.logs.get(&origin).map_or(0, |log| log.size);
                    state.note_verified(&origin, &collection, size);
                    *leaves += size.saturating_sub(before);
                    match is_newest {
                        true => round.note_verified(origin, collection),
                        false => self.memory.store()?,
                    }
                }
                Ok(Found::Failed { collection, error }) => {
                    self.log(Level::Warning, &format!("{collection}: {}", error.detail()));
                    let wall_us = self.memory.now_us();
                    let ignored = &self.options.ignore;
                    let state = &mut self.memory.state;
                    let raised = state.note_contradiction(&collection, &error, ignored, wall_us);
                    if let Some(alarm) = raised {
                        self.announce(&[alarm])?;
                    }
                    round.note_failure(&self.memory.state, &collection, error);
                }
                Ok(Found::NewerKey { line }) => self.note_newer_key(&line),
                Ok(Found::Ignored { collection }) => {
                    let text = format!(
                        "the collection {collection:?} exists, and is not verified because of --ignore"
                    );
                    self.note_open("ignored", text, false);
                }
                Ok(Found::Replacing { origin }) => {
                    if let Some(settings) = &mut self.settings {
                        settings.reported.replacing.insert(origin);
                    }
                }
                Ok(Found::Missing { origin }) => {
                    if let Some(settings) = &mut self.settings {
                        settings.reported.dropped.insert(origin);
                    }
                }
                Ok(Found::Witnessed { time_us }) => {
                    self.witnessed_us = self.witnessed_us.max(Some(time_us));
                }
                Ok(Found::Limited(why)) => self.found.mention(
                    "history",
                    Standing::Open,
                    format!("{why}, so the server can hide collections"),
                ),
                Ok(Found::Listed { watches, time_us }) => {
                    self.memory.state.watches.extend(watches);
                    self.memory.state.listed_us = time_us;
                }
                Ok(Found::Judged(judged)) => self.note_judged(judged)?,
                Ok(Found::Kept { copy, state }) => self.log(
                    Level::Warning,
                    &format!(
                        "the copy keeps removed documents; `blockdb --db NEW restore {} --at {state}` brings them back",
                        copy.display()
                    ),
                ),
                Ok(Found::KeptAuditLog) => self.note_kept_audit_log(),
                Ok(Found::Auditing) => pace = Pace::new(now_us),
                Ok(Found::Audited { collection, findings }) => self.note_audit(&collection, &findings)?,
                Ok(Found::Unaudited { collection }) => self.note_unaudited(collection),
                Ok(Found::Signed) => pace.note_log(now_us),
                Ok(Found::Copied(report)) if report.blocks > 0 => {
                    let blocks = report.blocks;
                    let records = report.records;
                    self.log(
                        Level::Info,
                        &format!("{blocks} blocks were copied; the copy has {records} records"),
                    );
                }
                Ok(Found::Copied(_)) => {}
                Ok(Found::Read { done, total }) => whole.iter().for_each(|it| (it.progress)(done, total)),
                Ok(Found::Reported(report)) => {
                    if let Some(whole) = &mut whole {
                        whole.report = Ok(*report);
                    }
                }
                Ok(Found::Ended(mut answered)) => {
                    if let Some(whole) = whole
                        && let Err(error) = answered
                    {
                        answered = Err(whole.note_failure(error)?);
                    }
                    return Ok(Some(answered));
                }
            }
            // The user of `verify` sees its progress, and can interrupt it.
            if whole.is_none() && pace.is_over(now_us) {
                self.abandoned.push(thread);
                let detail = "the server does not respond, or sends its responses too slowly";
                return Ok(Some(Err(Error::new(Code::Unavailable, detail))));
            }
        }
    }

    /// Sends the alarms that the webhook has not received. The first failure ends this until the next round.
    fn deliver(&mut self) -> Result<()> {
        let Some(webhook) = self.webhook.as_ref().filter(|_| !self.has_webhook_failed) else {
            return Ok(());
        };
        while let Some(place) = self.memory.state.alarms.iter().position(|alarm| alarm.is_due) {
            let alarm = &mut self.memory.state.alarms[place];
            if let Err(error) = webhook.post(message(&self.options.url, alarm)) {
                self.has_webhook_failed = true;
                self.log(Level::Warning, &format!("{}; it gets the alarms later", error.detail()));
                break;
            }
            alarm.is_due = false;
            // A crash repeats at most one message.
            self.memory.store()?;
        }
        self.memory.state.forget_settled();
        self.memory.store()
    }

    fn log(&self, level: Level, text: &str) {
        (self.log)(level, text);
    }
}

fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

/// Waits for the next round. Returns false if `stop` is set.
#[allow(clippy::disallowed_methods, reason = "this delay is never replayed")]
fn wait(time: Duration, stop: &AtomicBool) -> bool {
    let mut left = time;
    while !left.is_zero() && !stop.load(Ordering::Relaxed) {
        let pause = left.min(LOOK);
        thread::sleep(pause);
        left -= pause;
    }
    !stop.load(Ordering::Relaxed)
}

/// The JSON message about an alarm. Chat services show the field `text`.
fn message(server: &str, alarm: &Alarm) -> String {
    let Alarm { id, kind, subject, detail, since, raised_at, .. } = alarm;
    let word = match kind {
        Kind::Contradiction => "CONTRADICTION",
        Kind::Retention => "BROKEN RULE",
        Kind::Absence => "MISSING",
        Kind::Unchecked => "NOT CHECKED",
        Kind::Erasure => "REMOVAL",
    };
    json!({
        "text": format!("BlockDB monitor, {word}: {subject} at {server}, since {since}: {detail}"),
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
