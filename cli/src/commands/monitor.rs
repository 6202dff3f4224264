//! `monitor`: verifies the logs of a server from another machine, remembers them, and raises alarms.
//!
//! ```text
//!   server ──▶ round: checkpoints and new leaves, verified ──▶ state: failures and alarms ──▶ log, webhook, exit status
//!              (a thread that can be given up)                    │
//!                                                                 └──▶ FOLDER/monitor.json, checkpoints, evidence
//! ```

mod pace;
mod round;
mod state;

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use blockdb::disk::VfsLock;
use blockdb::disk::replace::replace_file;
use blockdb::host::Host;
use blockdb::proof::{Acceptance, LogName, VerifierKeys};
use blockdb::{Code, ConnectOptions, Error, Result, Timestamp};
use blockdb_server::webhook::Webhook;
use clap::Args;
use serde_json::json;

use self::pace::Pace;
use self::round::{Found, Task};
use self::state::{Alarm, Kind, Round, State, VERSION};
use crate::args::Cli;
use crate::commands::verifier_key::trust;
use crate::exit::{Failure, Outcome};
use crate::output::{Output, printable};
use crate::{files, interrupt};

/// Rounds that were given up and still wait for the server. No other one begins while there are more.
const ABANDONED_MAX: usize = 20;
/// How often an interrupt is noticed.
const LOOK: Duration = Duration::from_millis(200);
/// Time limit for each answer of the webhook.
const WEBHOOK_ANSWER: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb monitor https://db.example.com:7420 --verifier-key auditor.key --once
  blockdb monitor https://db.example.com:7420 --verifier-key auditor.key \\
    --webhook https://hooks.example.com/alarms --patience 3600

Run it on a machine that the administrator of the server does not control. Each round verifies that
all logs only grew since the last round, and that their new leaves hash to the signed roots. A log
that contradicts its earlier state is an alarm at once, and both signed notes are stored in the
folder. It is also an alarm if the server does not answer, refuses the token, shows an older state,
or does not show a known collection any more, for longer than --patience. If a collection was
dropped on purpose, add --ignore. After a restore, each log must continue the one before it. If the
restore has lost records, the alarm names the line that accepts the new log.

With --copy, the folder DIR receives all verified data. It is a backup like those of blockdb backup,
so blockdb restore makes a database of it, which can be read and verified. It is encrypted if
BLOCKDB_MASTER_KEY or BLOCKDB_MASTER_KEY_COMMAND names a master key.

Alarms are printed on stderr and sent to the webhook until it accepts them. The token needs the
permissions read and prove, and audit for --copy. Exit status: 0 everything is verified, 1 something could not be
verified yet, a webhook did not answer, or the monitor failed, 2 wrong usage, 3 alarm: a log
contradicts itself or its signatures, 4 alarm: a server or a log is missing for too long.")]
pub struct Monitor {
    /// URL of the server
    url: String,
    /// Trusted verifier key, or a file with one key per line; repeat it for several
    #[arg(long, value_name = "KEY|FILE", env = "BLOCKDB_VERIFIER_KEY", required = true)]
    verifier_key: Vec<OsString>,
    /// Minimum number of the witnesses in the verifier keys that must have cosigned each log
    #[arg(long, value_name = "N", default_value_t = 0)]
    witnesses: usize,
    /// Folder for the checkpoints, alarms and evidence of the monitor, created if it is missing
    #[arg(long, value_name = "DIR", default_value = "./blockdb-monitor")]
    folder: PathBuf,
    /// Folder for a backup of the verified data, which each round extends
    #[arg(long, value_name = "DIR")]
    copy: Option<PathBuf>,
    /// Verify once and exit, for cron jobs
    #[arg(long)]
    once: bool,
    /// Time between rounds, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    interval: u32,
    /// Time after which a missing server or log is an alarm, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    patience: u32,
    /// URL that receives each alarm as JSON, with the HTTP method POST
    #[arg(long, value_name = "URL", env = "BLOCKDB_WEBHOOK", hide_env_values = true)]
    webhook: Option<String>,
    /// Collection, or origin of a log, that was dropped on purpose; repeat it for several
    #[arg(long, value_name = "NAME")]
    ignore: Vec<String>,
    /// Close the alarms about contradictions that you have examined, before the first round
    #[arg(long)]
    acknowledge: bool,
}

impl Monitor {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        if !["http://", "https://"].iter().any(|scheme| self.url.starts_with(scheme)) {
            let url = &self.url;
            let detail =
                format!("invalid URL of a server: {url:?}; it begins with http:// or https://");
            return Err(Error::invalid(detail).into());
        }
        let webhook = self.webhook.as_deref().map(|url| Webhook::new(url, WEBHOOK_ANSWER));
        let mut running = Running {
            args: self,
            webhook: webhook.transpose()?,
            keys: self.keys()?,
            memory: Memory::open(&self.folder)?,
            is_json: output.is_json(),
            abandoned: Vec::new(),
            has_webhook_failed: false,
            stop: interrupt::watch()?,
        };
        // Otherwise the failures of a collection's next log would be ignored too.
        self.ignored_logs().for_each(|origin| drop(running.memory.state.logs.remove(origin)));
        if self.acknowledge {
            let closed = running.memory.state.acknowledge();
            running.memory.store()?;
            running.log("info", &format!("{closed} alarms about contradictions are closed"));
        }
        // Wrong files are errors of the user, and are reported before the first round.
        let options = cli.connect_options()?.impatient();
        let checkpoints = self.folder.join("checkpoints");
        let keys = running.keys.to_string();
        let options = options.verifier_key(&keys).state(&checkpoints);
        options.security()?;
        trust(Some(keys.as_ref()), Some(&checkpoints))?;
        loop {
            running.round(&options)?;
            if self.once || !running.wait(Duration::from_secs(u64::from(self.interval))) {
                break;
            }
        }
        match running.memory.state.complaint() {
            Some(error) => Err(Failure::Alarm(error)),
            None => Ok(()),
        }
    }

    /// All trusted keys, with the rules of their files and of the options.
    fn keys(&self) -> Result<VerifierKeys> {
        let mut lines = String::new();
        for given in &self.verifier_key {
            lines += &trust(Some(given), None)?.keys().to_string();
        }
        let mut keys = VerifierKeys::parse(&lines)?;
        keys.require_witnesses(self.witnesses)?;
        // The log after one that was dropped on purpose need not continue it.
        for log in self.ignored_logs().map(|origin| LogName::of(origin)) {
            let next = LogName { number: log.number.saturating_add(1), ..log };
            keys.accept(Acceptance::of(&next.to_string()))?;
        }
        Ok(keys)
    }

    /// The origins among the values of `--ignore`. Names of collections have no slashes.
    fn ignored_logs(&self) -> impl Iterator<Item = &String> {
        self.ignore.iter().filter(|ignored| ignored.contains('/'))
    }
}

/// The folder of the monitor.
struct Memory {
    host: Host,
    path: PathBuf,
    state: State,
    _lock: Box<dyn VfsLock>,
}

impl Memory {
    fn open(folder: &Path) -> Result<Self> {
        files::create_folder(folder)?;
        let (host, path, lock) = (Host::real(), folder.join("monitor.json"), folder.join("lock"));
        let lock =
            host.vfs.lock(&lock, "blockdb monitor\n").map_err(|error| match error.kind() {
                std::io::ErrorKind::WouldBlock => Error::new(
                    Code::Locked,
                    format!(
                        "another monitor uses the folder {}; name another one",
                        folder.display()
                    ),
                ),
                _ => Error::storage("lock", &lock, error),
            })?;
        let state = match path.exists() {
            true => read(&path)?,
            false => State::default(),
        };
        Ok(Memory { host, path, state, _lock: lock })
    }

    /// Stores the state durably.
    fn store(&self) -> Result<()> {
        let mut text = serde_json::to_vec_pretty(&self.state).map_err(|error| {
            Error::new(Code::Internal, format!("the state of the monitor is not JSON: {error}"))
        })?;
        text.push(b'\n');
        replace_file(&*self.host.vfs, &self.path, &text)
    }

    fn now_us(&self) -> i64 {
        self.host.clock.wall_us()
    }
}

fn read(path: &Path) -> Result<State> {
    let bytes = files::read_all(path)?;
    let version = serde_json::from_slice::<serde_json::Value>(&bytes);
    let version = version.ok().and_then(|state| state["version"].as_u64());
    if version.is_some_and(|version| version > u64::from(VERSION)) {
        let detail = format!("{} was written by a newer version of BlockDB", path.display());
        return Err(Error::new(Code::Unsupported, detail));
    }
    serde_json::from_slice(&bytes).map_err(|error| {
        let what = format!("{error}; if you remove the file, all leaves are verified again");
        Error::corrupt(path, 0, what)
    })
}

/// A running monitor.
struct Running<'a> {
    args: &'a Monitor,
    webhook: Option<Webhook>,
    keys: VerifierKeys,
    memory: Memory,
    is_json: bool,
    /// Rounds that were given up.
    abandoned: Vec<thread::JoinHandle<()>>,
    /// Whether the webhook has not accepted a message in this round.
    has_webhook_failed: bool,
    stop: Arc<AtomicBool>,
}

impl Running<'_> {
    /// Runs one round, and stores, logs and sends its result.
    fn round(&mut self, options: &ConnectOptions) -> Result<()> {
        let (mut round, mut leaves) = (Round::default(), 0);
        self.has_webhook_failed = false;
        let answered = self.verify(options, &mut round, &mut leaves)?;
        let Some(answered) = answered else { return Ok(()) };
        if let Err(error) = &answered {
            self.log("warning", &format!("{}: {}", self.args.url, error.detail()));
        }
        let logs = round.logs();
        let (patience_us, now_us) =
            (i64::from(self.args.patience) * 1_000_000, self.memory.now_us());
        let state = &mut self.memory.state;
        let raised = state.conclude(round, answered, &self.args.ignore, patience_us, now_us);
        self.announce(&raised)?;
        if self.args.once || leaves > 0 {
            self.log("info", &format!("{logs} logs are verified, with {leaves} new leaves"));
        }
        Ok(())
    }

    /// Stores the state, logs the new alarms, and sends those that are due.
    fn announce(&mut self, raised: &[Alarm]) -> Result<()> {
        let state = &mut self.memory.state;
        if self.webhook.is_none() {
            state.alarms.iter_mut().for_each(|alarm| alarm.is_due = false);
        }
        state.forget_settled();
        // Stored before it is sent, so that a crash loses no alarm.
        self.memory.store()?;
        for Alarm { subject, detail, since, .. } in raised {
            self.log("alarm", &format!("{subject}, since {since}: {detail}"));
        }
        self.deliver()
    }

    /// Asks the server. Returns `None` after an interrupt.
    fn verify(
        &mut self,
        options: &ConnectOptions,
        round: &mut Round,
        leaves: &mut u64,
    ) -> Result<Option<Result<()>>> {
        self.abandoned.retain(|thread| !thread.is_finished());
        if self.abandoned.len() > ABANDONED_MAX {
            let detail = "the server keeps too many requests open without an answer";
            return Ok(Some(Err(Error::new(Code::Unavailable, detail))));
        }
        let sizes = self.memory.state.logs.iter().map(|(origin, log)| (origin.clone(), log.size));
        let task = Task {
            url: self.args.url.clone(),
            options: options.clone(),
            keys: self.keys.clone(),
            sizes: sizes.collect(),
            ignored: self.args.ignore.clone(),
            copy: self.args.copy.clone(),
        };
        let (send, found) = channel();
        let thread = thread::spawn(move || task.run(&send));
        let clock = self.memory.host.clock.clone();
        let mut pace = Pace::new(clock.monotonic_us());
        loop {
            if self.stop.load(Ordering::Relaxed) {
                return Ok(None);
            }
            let message = found.recv_timeout(LOOK);
            let now_us = clock.monotonic_us();
            match message {
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let detail = "the answers of the server have caused a panic";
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
                    self.log("warning", &format!("{collection}: {}", error.detail()));
                    let (wall_us, ignored) = (self.memory.now_us(), &self.args.ignore);
                    let state = &mut self.memory.state;
                    let raised = state.note_contradiction(&collection, &error, ignored, wall_us);
                    if let Some(alarm) = raised {
                        self.announce(&[alarm])?;
                    }
                    round.note_failure(&self.memory.state, &collection, error);
                }
                Ok(Found::NewerKey { id }) => self.log(
                    "warning",
                    &format!(
                        "the server also signs with the key {id:08x}, which is not in your verifier keys: it has begun a \
                         key rotation; confirm the new key with its operator, and add it before the old one stops signing"
                    ),
                ),
                Ok(Found::Signed) => pace.note_log(now_us),
                Ok(Found::Copied(report)) if report.blocks > 0 => {
                    let (blocks, records) = (report.blocks, report.records);
                    self.log(
                        "info",
                        &format!("{blocks} blocks were copied; the copy has {records} records"),
                    );
                }
                Ok(Found::Copied(_)) => {}
                Ok(Found::Ended(answered)) => return Ok(Some(answered)),
            }
            if pace.is_over(now_us) {
                self.abandoned.push(thread);
                let detail = "the server does not answer, or sends its answers too slowly";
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
            if let Err(error) = webhook.post(message(&self.args.url, alarm)) {
                self.has_webhook_failed = true;
                self.log("warning", &format!("{}; it gets the alarms later", error.detail()));
                break;
            }
            alarm.is_due = false;
            // A crash repeats at most one message.
            self.memory.store()?;
        }
        self.memory.state.forget_settled();
        self.memory.store()
    }

    /// Waits for the next round. Returns false after an interrupt.
    fn wait(&self, time: Duration) -> bool {
        let mut left = time;
        while !left.is_zero() && !self.stop.load(Ordering::Relaxed) {
            let pause = left.min(LOOK);
            sleep(pause);
            left -= pause;
        }
        !self.stop.load(Ordering::Relaxed)
    }

    /// Writes a line to the log, which is stderr.
    fn log(&self, level: &str, text: &str) {
        let time = Timestamp::from_micros(self.memory.now_us());
        // A closed stderr must not end the monitor. The webhook and the exit status still report alarms.
        let _ = match self.is_json {
            true => {
                let line = json!({ "time": time.to_string(), "level": level, "message": text });
                writeln!(std::io::stderr(), "{line}")
            }
            false => writeln!(std::io::stderr(), "{time} {level}: {}", printable(text)),
        };
    }
}

#[allow(clippy::disallowed_methods, reason = "this delay is never replayed")]
fn sleep(time: Duration) {
    thread::sleep(time);
}

/// The JSON message about an alarm. Chat services show the field `text`.
fn message(server: &str, alarm: &Alarm) -> String {
    let Alarm { id, kind, subject, detail, since, raised_at, .. } = alarm;
    let word = match kind {
        Kind::Contradiction => "CONTRADICTION",
        Kind::Absence => "MISSING",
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
