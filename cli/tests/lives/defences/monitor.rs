//! Single rounds of a monitor, with real folders and the true time of the life. Half of the monitors keep a copy of the data.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::channel;
use std::time::Duration;

use blockdb::internals::disk::real::RealVfs;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::proof::{LogName, VerifierKeys};
use blockdb::{Code, Options};
use blockdb_audit::monitor::MonitorOptions;
use serde_json::Value;
use tempfile::TempDir;

use super::{Defence, RESERVED, Refusals, Shown};
use crate::checks;
use crate::life::NAMES;
use crate::model::{Fate, Model};
use crate::outcome::{Outcome, require};

pub struct Monitor {
    folder: TempDir,
    has_copy: bool,
    /// Whether the last round has raised alarms, which the owner has examined since.
    has_alarms: bool,
    keeps_documents: bool,
}

impl Monitor {
    pub fn new(has_copy: bool) -> Outcome<Self> {
        Ok(Monitor {
            folder: tempfile::tempdir()?,
            has_copy,
            has_alarms: false,
            keeps_documents: false,
        })
    }

    /// A monitor with the same memory and no copy. It sees all logs of a cheater's server, and can accept the other ones.
    fn twin(&self) -> Outcome<Monitor> {
        let twin = Monitor::new(false)?;
        fs::create_dir(twin.folder.path().join("memory"))?;
        for entry in fs::read_dir(self.folder.path().join("memory"))? {
            let entry = entry?;
            fs::copy(entry.path(), twin.folder.path().join("memory").join(entry.file_name()))?;
        }
        Ok(twin)
    }

    fn round(&mut self, shown: &Shown<'_>) -> Outcome<Refusals> {
        let folder = self.folder.path();
        let url = shown.site.url().expect("it is a server");
        let mut options =
            MonitorOptions::new(url, VerifierKeys::parse(shown.keys)?, folder.join("memory"));
        options.patience = Duration::ZERO;
        options.clock = Arc::new(SimClock::new(shown.now_us));
        options.copy = self.has_copy.then(|| folder.join("copy"));
        // The operator has announced which collections are gone.
        let gone = NAMES.iter().filter(|name| !shown.names.iter().any(|live| live == *name));
        options.ignore = gone.map(|name| name.to_string()).collect();
        let (send, lines) = channel();
        let mut monitor = blockdb_audit::monitor::Monitor::open(options, move |level, text| {
            send.send(format!("{level}: {text}\n")).expect("the receiver lives longer");
        })?;
        if self.has_alarms {
            monitor.acknowledge()?;
        }
        monitor.run_once(&AtomicBool::new(false))?;
        let code = monitor.complaint().map(|it| it.code());
        let log = lines.try_iter().collect::<String>();
        // An erasure between two rounds can prevent the audit of a statement, or the comparison with a hold.
        let is_quiet = matches!(code, None | Some(Code::Unverified));
        require!(
            is_quiet || matches!(code, Some(Code::IntegrityViolation | Code::NotFound)),
            "the monitor fails: {log}"
        );
        require!(code.is_none() == monitor.assessment().is_proven(), "two verdicts: {log}");
        require!(
            !log.contains("breaks a rule") && !log.contains("is dated before an earlier"),
            "a false alarm of the monitor: {log}"
        );
        // The copy waits for records that a wrong clock has let expire early.
        self.keeps_documents = monitor
            .assessment()
            .requirements
            .iter()
            .any(|it| it.text.contains("have not reached the copy"));

        let state: Value = serde_json::from_slice(&fs::read(folder.join("memory/monitor.json"))?)?;
        let mut refusals = Refusals::new();
        let alarms = || state["alarms"].as_array().into_iter().flatten();
        for alarm in alarms() {
            let subject = alarm["subject"].as_str().unwrap_or_default();
            // A refused log also stops the copy. The alarm about the log is judged.
            let is_cause = |other: &Value| other != alarm && other["detail"] == alarm["detail"];
            if subject == "the copy" && alarms().any(is_cause) {
                continue;
            }
            if subject == "the copy" {
                refusals.insert(RESERVED.to_owned(), alarm["detail"].to_string());
                continue;
            }
            let name = LogName::of(subject).name.rsplit('/').next().unwrap_or_default();
            require!(
                shown.names.iter().any(|live| live == name),
                "a false alarm of the monitor: {log}"
            );
            *refusals.entry(name.to_owned()).or_default() += &format!("{} ", alarm["detail"]);
        }
        self.has_alarms = !refusals.is_empty();
        require!(self.has_alarms != is_quiet, "a wrong status of the monitor: {log}");
        Ok(refusals)
    }

    /// The copy has no erased document, and a database that is restored from it is clean and has all other records.
    fn check_copy(&self, shown: &Shown<'_>, model: &Model) -> Outcome {
        let copy = self.folder.path().join("copy");
        let machine = &shown.site.machines()[0];
        let disk = SimDisk::load_from(&RealVfs::new(), &copy)?;
        let found = checks::documents_in(&disk, "/");
        // The monitor cannot read a dropped collection, so it only learns of its purge.
        let is_live = |number: u64| {
            model.logs.values().flat_map(|log| &log.entries).any(|it| it.number == number)
        };
        let is_gone = |number: &u64| {
            model.purged.contains(number) || model.erased.contains(number) && is_live(*number)
        };
        let left: BTreeSet<_> = found.iter().filter(|(number, _)| is_gone(number)).collect();
        require!(
            left.is_empty() || self.keeps_documents,
            "the monitor's copy contains erased documents: {left:?}"
        );

        let options =
            Options::new().host(Host::simulated(Arc::new(disk), machine.clock.clone(), 1));
        options.restore(&copy, "/again", &[])?;
        let db = options.read_only(true).open(Path::new("/again"))?;
        checks::no_alarm(&db)?;
        for (name, log) in &model.logs {
            let found = checks::by_number(db.collection(name).changes(None, None)?)?;
            // The restore runs a round of expiry.
            let mut kept = log.live().filter(|entry| log.max_days == 0 && entry.fate == Fate::Kept);
            let lost = kept.find(|entry| !found.contains_key(&entry.number));
            require!(lost.is_none(), "the monitor's copy of {name} lacks {lost:?}");
        }
        Ok(())
    }
}

impl Defence for Monitor {
    fn name(&self) -> &'static str {
        "the monitor"
    }

    fn look(&mut self, shown: &Shown<'_>) -> Outcome<Refusals> {
        let Some(model) = shown.model else { return self.twin()?.round(shown) };
        let copy = self.folder.path().join("copy");
        // A copy cannot continue after a loss. The manual says to begin a new one.
        if shown.follows_loss && copy.exists() {
            fs::remove_dir_all(copy)?;
        }
        let refusals = self.round(shown)?;
        if self.has_copy && refusals.is_empty() {
            self.check_copy(shown, model)?;
        }
        Ok(refusals)
    }
}
