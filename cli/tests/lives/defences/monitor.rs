//! Single rounds of a monitor, with real folders and the true time of the life (one simulated history of a
//! database). Half of the monitors keep a *copy*: a backup of the watched database.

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

use super::{DatabaseView, Defence, Refusals, SYSTEM_LOGS};
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::life::COLLECTION_NAMES;
use crate::model::{Model, RecordState};

pub struct Monitor {
    folder: TempDir,
    has_backup_copy: bool,
    /// Whether the last round has raised alarms, which the owner has examined since.
    has_alarms: bool,
    copy_may_keep_erased_documents: bool,
}

impl Monitor {
    pub fn new(has_backup_copy: bool) -> CheckResult<Self> {
        Ok(Monitor {
            folder: tempfile::tempdir()?,
            has_backup_copy,
            has_alarms: false,
            copy_may_keep_erased_documents: false,
        })
    }

    /// A monitor with the same memory and no copy. It sees all logs of a cheater's server, and can accept the other ones.
    fn clone_without_copy(&self) -> CheckResult<Monitor> {
        let monitor = Monitor::new(false)?;
        fs::create_dir(monitor.folder.path().join("memory"))?;
        for entry in fs::read_dir(self.folder.path().join("memory"))? {
            let entry = entry?;
            fs::copy(entry.path(), monitor.folder.path().join("memory").join(entry.file_name()))?;
        }
        Ok(monitor)
    }

    fn run_round(&mut self, view: &DatabaseView<'_>) -> CheckResult<Refusals> {
        let folder = self.folder.path();
        let url = view.running_db.url().expect("it is a server");
        let mut options = MonitorOptions::new(
            url,
            VerifierKeys::parse(view.verifier_keys)?,
            folder.join("memory"),
        );
        options.missing_timeout = Duration::ZERO;
        options.clock = Arc::new(SimClock::new(view.now_us));
        options.backup_folder = self.has_backup_copy.then(|| folder.join("copy"));
        // The operator has announced which collections are gone.
        let dropped_names = COLLECTION_NAMES
            .iter()
            .filter(|name| !view.collection_names.iter().any(|live| live == *name));
        options.ignore = dropped_names.map(|name| name.to_string()).collect();
        let (sender, lines) = channel();
        let mut monitor = blockdb_audit::monitor::Monitor::open(options, move |level, text| {
            sender.send(format!("{level}: {text}\n")).expect("the receiver lives longer");
        })?;
        if self.has_alarms {
            monitor.acknowledge_alarms()?;
        }
        monitor.run_once(&AtomicBool::new(false))?;
        let code = monitor.outcome_error().map(|it| it.code());
        let monitor_output = lines.try_iter().collect::<String>();
        // An erasure between two rounds can prevent the audit of a map commitment, or the comparison with a hold.
        let is_quiet = matches!(code, None | Some(Code::Unverified));
        ensure!(
            is_quiet || matches!(code, Some(Code::IntegrityViolation | Code::NotFound)),
            "the monitor fails: {monitor_output}"
        );
        ensure!(
            code.is_none() == monitor.assessment().is_proven(),
            "two verdicts: {monitor_output}"
        );
        ensure!(
            !monitor_output.contains("breaks a rule")
                && !monitor_output.contains("is dated before an earlier"),
            "a false alarm of the monitor: {monitor_output}"
        );
        // The copy waits for records that a wrong clock has let expire early.
        self.copy_may_keep_erased_documents = monitor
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
                refusals.insert(SYSTEM_LOGS.to_owned(), alarm["detail"].to_string());
                continue;
            }
            let name = LogName::of(subject).name.rsplit('/').next().unwrap_or_default();
            ensure!(
                view.collection_names.iter().any(|live| live == name),
                "a false alarm of the monitor: {monitor_output}"
            );
            *refusals.entry(name.to_owned()).or_default() += &format!("{} ", alarm["detail"]);
        }
        self.has_alarms = !refusals.is_empty();
        ensure!(self.has_alarms != is_quiet, "a wrong status of the monitor: {monitor_output}");
        Ok(refusals)
    }

    /// The copy has no erased document, and a database that is restored from it is clean and has all other records.
    fn check_copy(&self, view: &DatabaseView<'_>, model: &Model) -> CheckResult {
        let copy = self.folder.path().join("copy");
        let machine = &view.running_db.machines()[0];
        let disk = SimDisk::load_from(&RealVfs::new(), &copy)?;
        let documents_in_files = checks::document_numbers_in_files(&disk, "/");
        // The monitor cannot read a dropped collection, so it only learns of its purge.
        let is_live = |serial_number: u64| {
            model
                .collections
                .values()
                .flat_map(|model_collection| &model_collection.records)
                .any(|it| it.serial_number == serial_number)
        };
        let is_removed = |serial_number: &u64| {
            model.purged_serial_numbers.contains(serial_number)
                || model.erased_serial_numbers.contains(serial_number) && is_live(*serial_number)
        };
        let leftover_documents: BTreeSet<_> =
            documents_in_files.iter().filter(|(number, _)| is_removed(number)).collect();
        ensure!(
            leftover_documents.is_empty() || self.copy_may_keep_erased_documents,
            "the monitor's copy contains erased documents: {leftover_documents:?}"
        );

        let options =
            Options::new().host(Host::simulated(Arc::new(disk), machine.clock.clone(), 1));
        options.restore(&copy, "/again", &[])?;
        let db = options.read_only(true).open(Path::new("/again"))?;
        checks::check_verify_clean(&db)?;
        for (name, model_collection) in &model.collections {
            let found =
                checks::records_by_serial_number(db.collection(name).revisions(None, None)?)?;
            // The restore runs a round of expiry.
            let mut retained = model_collection.live_records().filter(|entry| {
                model_collection.retain_max_days == 0 && entry.state == RecordState::Live
            });
            let missing_entry = retained.find(|entry| !found.contains_key(&entry.serial_number));
            ensure!(
                missing_entry.is_none(),
                "the monitor's copy of {name} lacks {missing_entry:?}"
            );
        }
        Ok(())
    }
}

impl Defence for Monitor {
    fn name(&self) -> &'static str {
        "the monitor"
    }

    fn inspect(&mut self, view: &DatabaseView<'_>) -> CheckResult<Refusals> {
        let Some(model) = view.model else { return self.clone_without_copy()?.run_round(view) };
        let copy = self.folder.path().join("copy");
        // A copy cannot continue after a loss. The manual says to begin a new one.
        if view.may_follow_data_loss && copy.exists() {
            fs::remove_dir_all(copy)?;
        }
        let refusals = self.run_round(view)?;
        if self.has_backup_copy && refusals.is_empty() {
            self.check_copy(view, model)?;
        }
        Ok(refusals)
    }
}
