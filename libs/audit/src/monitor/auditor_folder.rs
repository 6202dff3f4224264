//! The folder with all that an auditor trusts and has verified. Rounds of the monitor write it, and checks of received
//! files read it.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use blockdb::api::trust::notes_in_state_file;
use blockdb::api::witnessed::ProofRecipient;
use blockdb::hosting::system::{Host, read_if_exists};
use blockdb::proof::assessment::{self, HistoryMatch};
use blockdb::proof::{Checkpoint, KeyKind, LogName, VerifierKey, VerifierKeys};
use blockdb::{Code, Error, Result};

use super::auditor_settings::{AuditorSettings, DatabaseAddress};
use super::root_history::RootHistory;
use super::state::AlarmKind;
use super::state_store::{self, MonitorStateStore};
use super::{CHECKPOINTS_FILE, Monitor, MonitorOptions, RoundPurpose};

const EXPORT_ADVICE: &str =
    "send the output of `blockdb auditor export` with the request for a new file";

/// The folder with the keys, the required witnesses, the verified history, and the accepted restores and drops of one database.
#[derive(Clone, Debug)]
pub struct AuditorFolder {
    pub(super) path: PathBuf,
    pub(super) settings: AuditorSettings,
}

impl AuditorFolder {
    /// Reads the folder without locking it. Returns `None` if [`AuditorFolder::init`] has not made it.
    pub fn open(path: &Path) -> Result<Option<AuditorFolder>> {
        Ok(AuditorSettings::read(path)?
            .map(|settings| AuditorFolder { path: path.to_owned(), settings }))
    }

    /// Makes the folder, or changes it. `keys` are added to the trusted ones. `witnesses`, if there are any, replace the earlier ones
    /// and are all required. The verified history stays.
    pub fn init(
        path: &Path,
        keys: Option<&VerifierKeys>,
        witnesses: &[VerifierKey],
        address: Option<DatabaseAddress>,
    ) -> Result<AuditorFolder> {
        let _folder_lock = MonitorStateStore::open(path, Host::real().clock)?;
        let mut settings = AuditorSettings::read(path)?.unwrap_or_default();
        let mut merged = VerifierKeys::parse(
            &(keys.map(ToString::to_string).unwrap_or_default() + &settings.keys),
        )?;
        let checkpoints = merged.checkpoints().to_vec();
        merged.retain_checkpoints(|_| false);

        if !witnesses.is_empty() {
            merged.remove_witnesses();
        }

        // Each line is kept once.
        let text = merged.to_string();
        let mut lines: Vec<&str> = Vec::new();
        for line in text.lines() {
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
        let mut trusted = VerifierKeys::parse(&lines.join("\n"))?;
        if trusted.iter().all(|key| key.kind() != KeyKind::Log) {
            return Err(Error::invalid(
                "the keys lack that of the database; give all lines that `blockdb verifier-key` prints",
            ));
        }
        if !witnesses.is_empty() {
            trusted.add_witnesses(witnesses)?;
        }
        for checkpoint in checkpoints {
            // `keep` verifies the signature of the checkpoint, and adds it to those that the log must continue.
            if !trusted.checkpoints().contains(&checkpoint) {
                trusted.keep(&checkpoint.note)?;
            }
        }
        settings.keys = trusted.to_string();
        settings.address = address.or(settings.address);
        settings.store(path)?;
        Ok(AuditorFolder { path: path.to_owned(), settings })
    }

    /// Its location.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// How the database is reached. `None` for an auditor who only receives files.
    pub fn database_address(&self) -> Option<&DatabaseAddress> {
        self.settings.address.as_ref()
    }

    /// The auditor's file: the keys, the witnesses, the accepted logs and the newest verified checkpoints. It has no secret.
    pub fn trusted_keys(&self) -> Result<VerifierKeys> {
        let mut keys = self.settings.trusted_keys()?;
        let path = self.path.join(CHECKPOINTS_FILE);
        if let Some(bytes) = read_if_exists(&*Host::real().vfs, &path, usize::MAX)? {
            for note in notes_in_state_file(&bytes, &path)? {
                if keys.checkpoints().iter().all(|it| it.note != note) {
                    keys.keep(&note).map_err(|error| error.within(path.display().to_string()))?;
                }
            }
        }
        // Without a database, the checked files are all that the auditor knows.
        if self.database_address().is_none() {
            self.add_saved_checkpoints(&mut keys)?;
        }
        Ok(keys)
    }

    /// The options of a monitor that remembers the database at `address` in this folder.
    pub fn monitor_options(&self, address: &DatabaseAddress) -> Result<MonitorOptions> {
        let mut options = MonitorOptions::new(&address.database, VerifierKeys::new(), &self.path);
        options.connect = address.connect_options()?;
        Ok(options)
    }

    /// Accepts the restores, drops and broken rules that the last verdict has reported, and closes its alarms. Returns a sentence about
    /// each. A log that still contradicts itself raises its alarm again.
    ///
    /// `new_origin` names a further replacing log, which a refused file has shown. Fails with `precondition_failed` if
    /// the database was rolled back to an older copy, also if that copy has taken writes since.
    pub fn accept(&mut self, new_origin: Option<&str>) -> Result<Vec<String>> {
        let mut store = MonitorStateStore::open(&self.path, Host::real().clock)?;
        if let Some(current) = AuditorSettings::read(&self.path)? {
            self.settings = current;
        }
        if store.state.has_rollback() {
            let detail = "the last verdict has found an older copy of the database or a rewritten history, which cannot be accepted; when the operator has brought the newer data back, run `blockdb verify` first";
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let mut reported = std::mem::take(&mut self.settings.reported);
        if let Some(origin) = new_origin {
            let mut keys = self.settings.trusted_keys()?;
            keys.add_rule(&format!("accept {origin}"))?;
            if keys.logs(origin).is_empty() {
                return Err(Error::invalid(format!(
                    "{origin:?} is not a log of your database; copy it from the message of `blockdb check`"
                )));
            }
            // `replacing` has the origins of new logs that do not continue the verified ones of their names.
            reported.replacing.insert(origin.to_owned());
        }
        let quoted_collection_name =
            |origin: &str| format!("{:?}", LogName::of(origin).collection());
        let mut sentences = Vec::new();
        sentences.extend(reported.replacing.iter().map(|it| {
            format!(
                "{} continues without all that you have verified, as {it}",
                quoted_collection_name(it)
            )
        }));
        sentences.extend(
            reported
                .dropped
                .iter()
                .map(|it| format!("the collection {} is gone", quoted_collection_name(it))),
        );
        sentences.extend(reported.warnings.iter().cloned());
        // An `Absence` alarm only says that something could not be verified for too long.
        for alarm in
            store.state.alarms.iter().filter(|it| it.is_open && it.kind != AlarmKind::Absence)
        {
            let log = LogName::of(&alarm.subject);
            if reported.replacing.iter().all(|it| LogName::of(it).collection() != log.collection())
            {
                sentences.push(format!(
                    "the alarm of {} about {} is closed, and returns if its cause stays",
                    alarm.raised_at,
                    quoted_collection_name(&alarm.subject)
                ));
            }
        }
        self.settings.accepted.replacing.extend(reported.replacing);
        self.settings.accepted.dropped.extend(reported.dropped);
        self.settings.accepted.warnings.extend(reported.warnings);
        self.settings.trusted_keys()?;
        self.settings.store(&self.path)?;
        store.state.acknowledge_alarms();
        store.save()?;
        Ok(sentences)
    }

    /// Whether the verified history contains `checkpoint`, in its own log or in the log that has replaced it. `None`
    /// if this is unknown.
    pub(super) fn history_contains(&self, checkpoint: &Checkpoint) -> Result<Option<bool>> {
        if let Some(is_in_history) =
            RootHistory::open(&self.path, &checkpoint.origin)?.contains(checkpoint)?
        {
            return Ok(Some(is_in_history));
        }
        let log = LogName::of(&checkpoint.origin);
        for origin in state_store::read_state(&self.path)?.logs.keys() {
            let later_log = LogName::of(origin);
            // `number` is the log generation.
            if later_log.name == log.name
                && later_log.number > log.number
                && RootHistory::open(&self.path, origin)?.contains(checkpoint)? == Some(true)
            {
                return Ok(Some(true));
            }
        }
        Ok(None)
    }

    /// Whether the database proves that `checkpoint` continues the newest one of its log in this folder. Nothing is written.
    fn is_proven_continuation(
        &self,
        checkpoint: &Checkpoint,
        address: &DatabaseAddress,
    ) -> Result<bool> {
        let keys = self.trusted_keys()?;
        let trusted = keys.checkpoint_for(&checkpoint.origin).map(|it| &it.checkpoint);
        if !trusted.is_some_and(|it| it.origin == checkpoint.origin && it.size <= checkpoint.size) {
            return Ok(false);
        }
        let db = self.monitor_options(address)?.open_database()?;
        let collection = db.collection(LogName::of(&checkpoint.origin).collection());
        // `has_server` says whether a server asks the witnesses, so that waiting for them could help.
        ProofRecipient { keys: Some(&keys), has_server: false }
            .consistency_proof_to(&collection, checkpoint)
            .map(|_| true)
    }

    /// Runs one round. Returns its worst problem.
    fn catch_up(&self, address: &DatabaseAddress) -> Result<()> {
        let mut monitor = Monitor::open(self.monitor_options(address)?, |_, _| {})?;
        monitor.purpose = RoundPurpose::InternalCheck;
        monitor.run_once(&AtomicBool::new(false))?;
        // `outcome_error` is the worst open problem, if there is one.
        monitor.outcome_error().map_or(Ok(()), Err)
    }
}

impl assessment::VerifiedHistory for AuditorFolder {
    /// Compares `checkpoint` with the verified history. `is_needed` means that nothing else connects the two, so
    /// that newer leaves are verified first.
    fn recall(&self, checkpoint: &Checkpoint, is_needed: bool) -> Result<HistoryMatch> {
        let Some(address) = self.database_address() else {
            return Ok(match self.trusted_keys()?.checkpoint_for(&checkpoint.origin) {
                Some(_) => HistoryMatch::Unknown(EXPORT_ADVICE.to_owned()),
                None => HistoryMatch::First,
            });
        };
        let mut is_in_history = self.history_contains(checkpoint)?;
        let mut reason = "the database does not show this state".to_owned();
        if is_in_history.is_none() && is_needed {
            match self.catch_up(address) {
                Ok(()) => {}
                Err(error) if error.code() == Code::Locked => {
                    match self.is_proven_continuation(checkpoint, address) {
                        Ok(true) => return Ok(HistoryMatch::Continues),
                        Ok(false) => {
                            reason = "your monitor has not reached this state yet".to_owned()
                        }
                        Err(error) => reason = error.detail().to_owned(),
                    }
                }
                Err(error) => {
                    reason = format!("the database could not be verified now ({})", error.detail())
                }
            }
            is_in_history = self.history_contains(checkpoint)?;
        }
        // `Same` means that the verified log has had this state, and `Other` that it never had it.
        Ok(match is_in_history {
            Some(true) => HistoryMatch::Same,
            Some(false) => HistoryMatch::Other,
            None => {
                HistoryMatch::Unknown(format!("{reason}; run `blockdb verify`, or {EXPORT_ADVICE}"))
            }
        })
    }

    fn warnings(&self, origin: &str) -> Result<Vec<String>> {
        let log = LogName::of(origin);
        let state = state_store::read_state(&self.path)?;
        let open_alarms =
            state.alarms.iter().filter(|it| it.is_open && it.kind != AlarmKind::Absence);
        let open_alarms =
            open_alarms.filter(|it| LogName::of(&it.subject).collection() == log.collection());
        Ok(open_alarms
            .map(|it| format!("your folder has an open alarm about this collection: {}", it.detail))
            .collect())
    }
}
