//! `monitor`: verifies the logs of a server from another machine, remembers them, and raises alarms. The work is done by
//! [`blockdb_audit::monitor`].

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use blockdb::proof::VerifierKeys;
use blockdb::unstable::system::Host;
use blockdb::{Result, Timestamp};
use blockdb_audit::monitor::{self, MonitorLogLevel, MonitorOptions};
use blockdb_transfer::files::check_output_path;
use clap::Args;
use serde_json::json;

use crate::args::Cli;
use crate::commands::proofs::auditor::{self, AuditorFolderArg};
use crate::commands::proofs::verdict;
use crate::commands::proofs::verifier_key::load_trust;
use crate::exit::{CommandFailure, CommandResult};
use crate::interrupt;
use crate::output::{Output, escape_control_chars};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb monitor
  blockdb monitor https://db.example.com:7420 --verifier-key auditor.key --once
  blockdb monitor https://db.example.com:7420 --verifier-key auditor.key \\
    --webhook https://hooks.example.com/alarms --patience 3600

Without a verifier key, it uses the folder of blockdb auditor init, in which
blockdb auditor accept settles restores, drops and alarms. After each round,
metrics.prom in the folder has the time of the last good round, for Prometheus.

Run it on a machine that the administrator of the server does not control. Each round verifies that
all logs only grew since the last round, and that their new leaves hash to the signed roots. A log
that contradicts its earlier state is an alarm at once, and both signed notes are stored in the
folder. It is also an alarm if the server does not respond, refuses the token, shows an older state,
or does not show a known collection any more, for longer than --patience. If a collection was
dropped on purpose, add --ignore. After a restore, each log must continue the one before it. If the
restore has lost records, the alarm names the line that accepts the new log.

With --copy, the folder DIR receives all verified data. It is a backup like those of blockdb backup,
so blockdb restore makes a database of it, which can be read and verified. It is encrypted if
BLOCKDB_MASTER_KEY or BLOCKDB_MASTER_KEY_COMMAND names a master key. With a copy, the monitor also
audits the statements of provable collections, which shows that their completeness proofs leave nothing out.

Each erasure is logged. If it breaks a minimum age or a legal hold, by the clock of this machine, it
is an alarm, and the copy keeps the documents. --erasure-delay keeps those of all erasures and drops.

Alarms are printed on stderr and sent to the webhook until it accepts them. The token needs the role
auditor. Exit status: 0 everything is verified, 1 something could not be verified, a webhook did not
respond, or the monitor failed, 2 wrong usage, 3 alarm: a log contradicts itself or its signatures,
or a rule was broken, 4 alarm: a server or a log is missing for too long.")]
pub struct MonitorCommand {
    /// URL of the server; by default the database of the auditor's folder
    url: Option<String>,
    /// Trusted verifier key, or a file with one key per line; repeat it for several
    #[arg(long, value_name = "KEY|FILE", env = "BLOCKDB_VERIFIER_KEY", requires = "url")]
    verifier_key: Vec<OsString>,
    /// Minimum number of the witnesses in the verifier keys that must have cosigned each log
    #[arg(long, value_name = "N", default_value_t = 0)]
    witnesses: usize,
    /// Folder for the checkpoints, alarms and evidence of the monitor, created if it is missing [default: ./blockdb-auditor, or
    /// ./blockdb-monitor with --verifier-key]
    #[arg(long, value_name = "DIR", env = "BLOCKDB_AUDITOR")]
    folder: Option<PathBuf>,
    /// Folder for a backup of the verified data, which each round extends
    #[arg(long, value_name = "DIR")]
    copy: Option<PathBuf>,
    /// Sign each audited statement with a key of this name, for check --auditor
    #[arg(long, value_name = "NAME", requires = "copy")]
    sign_as: Option<String>,
    /// Time for which the copy keeps the documents of each erasure and drop, in seconds; the folder remembers it
    #[arg(long, value_name = "SECONDS", requires = "copy")]
    erasure_delay: Option<u32>,
    /// Verify once and exit, for cron jobs
    #[arg(long)]
    once: bool,
    /// Time between rounds, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    interval: u32,
    /// Time after which a missing server or log is an alarm, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = MonitorOptions::DEFAULT_MISSING_TIMEOUT_SECONDS)]
    patience: u32,
    /// URL that receives each alarm as JSON, with the HTTP method POST
    #[arg(long, value_name = "URL", env = "BLOCKDB_WEBHOOK", hide_env_values = true)]
    webhook: Option<String>,
    /// Collection, or origin of a log, that was dropped on purpose; repeat it for several
    #[arg(long, value_name = "NAME")]
    ignore: Vec<String>,
    /// Accept the findings that you have examined, and close their alarms, before the first round
    #[arg(long)]
    acknowledge: bool,
}

impl MonitorCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        self.copy.as_deref().map(check_output_path).transpose()?;
        let mut options = self.base_options(cli)?;
        check_output_path(&options.folder)?;
        options.witnesses_min = self.witnesses;
        options.backup_folder = self.copy.clone();
        options.sign_as = self.sign_as.clone();
        options.missing_timeout = Duration::from_secs(self.patience.into());
        options.erasure_delay = self.erasure_delay.map(|it| Duration::from_secs(it.into()));
        options.webhook = self.webhook.clone();
        options.ignore = self.ignore.clone();
        let is_json = output.is_json();
        let mut monitor =
            monitor::Monitor::open(options, move |level, text| log(is_json, level, text))?;
        let stop = interrupt::install_handler()?;
        if self.acknowledge {
            monitor.acknowledge_alarms()?;
        }
        match self.once {
            true => monitor.run_once(&stop)?,
            false => monitor.run(Duration::from_secs(self.interval.into()), &stop)?,
        }
        if self.once {
            let assessment = monitor.assessment();
            let findings = monitor.findings();
            if is_json {
                output.write_object(&json!({ "assessment": assessment, "findings": findings }))?;
            }
            verdict::print_with_findings(output, &assessment, None, &findings)?;
        }
        // There is an error for an open alarm, and for something that could not be verified.
        monitor.outcome_error().map_or(Ok(()), |error| Err(CommandFailure::AlarmWithAdvice(error)))
    }

    /// The database, the keys and the folder.
    fn base_options(&self, cli: &Cli) -> Result<MonitorOptions> {
        let Some(url) = self.url.as_ref().filter(|_| !self.verifier_key.is_empty()) else {
            let folder = AuditorFolderArg { folder: self.folder.clone() }
                .open()
                .map_err(|error| error.note("or give a URL and --verifier-key"))?;
            return auditor::monitor_options(cli, &folder, self.url.clone());
        };
        let folder = self.folder.clone().unwrap_or_else(|| "./blockdb-monitor".into());
        let mut options = MonitorOptions::new(url, self.trusted_keys()?, folder);
        options.connect = cli.connect_options()?;
        Ok(options)
    }

    /// All trusted keys, with the rules of their files and of `--witnesses`.
    fn trusted_keys(&self) -> Result<VerifierKeys> {
        let mut lines = String::new();
        for key_or_file in &self.verifier_key {
            lines += &load_trust(Some(key_or_file), None)?.keys().to_string();
        }
        let mut keys = VerifierKeys::parse(&lines)?;
        keys.require_witnesses(self.witnesses)?;
        Ok(keys)
    }
}

/// Writes a line to the log, which is stderr.
fn log(is_json: bool, level: MonitorLogLevel, text: &str) {
    let time = Timestamp::from_micros(Host::real().clock.wall_us());
    // A closed stderr must not end the monitor. The webhook and the exit status still report alarms.
    let _ = match is_json {
        true => {
            let time = time.to_string();
            let level = level.to_string();
            writeln!(
                std::io::stderr(),
                "{}",
                json!({ "time": time, "level": level, "message": text })
            )
        }
        false => writeln!(std::io::stderr(), "{time} {level}: {}", escape_control_chars(text)),
    };
}
