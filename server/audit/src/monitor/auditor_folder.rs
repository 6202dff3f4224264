//! The folder with all that an auditor trusts and has verified. Rounds of the monitor write it, and checks of received
//! files read it.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use blockdb::api::trust::notes_in_state_file;
use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::assessment::{self, HistoryMatch, count_with_noun};
use blockdb::proof::{Acceptance, Checkpoint, KeyKind, LogName, VerifierKey, VerifierKeys};
use blockdb::unstable::system::{Host, read_if_exists};
use blockdb::{Code, Error, Result, Timestamp};

use super::auditor_settings::{AuditorSettings, DatabaseAddress};
use super::journal::{AuditCommand, CheckRecord, DATABASE_SUBJECT, Finding, Journal};
use super::options::successor_origin;
use super::root_history::RootHistory;
use super::state::MonitorState;
use super::state_store::{self, MonitorStateStore};
use super::{CHECKPOINTS_FILE, Monitor, MonitorOptions};

const EXPORT_ADVICE: &str =
    "send the output of `blockdb auditor export` with the request for a new file";

/// The folder with the keys, the required witnesses, the verified history, and the journal of findings of one database.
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
            if !trusted.checkpoints().contains(&checkpoint) {
                trusted.keep_checkpoint(&checkpoint.note)?;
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
        let journal = Journal::read(&self.path)?;
        let mut keys = self.keys_with_checkpoints(&journal)?;
        // A line `accept` is how a file of keys says that a log has ended. It is gone when the log returns.
        for origin in journal.ended_logs() {
            keys.accept(Acceptance::of(&successor_origin(origin)))?;
        }
        Ok(keys)
    }

    /// The keys, the logs that rounds follow, and the newest verified checkpoints.
    pub(super) fn keys_with_checkpoints(&self, journal: &Journal) -> Result<VerifierKeys> {
        let mut keys = self.settings.trusted_keys()?;
        journal.add_followed_logs(&mut keys)?;
        let path = self.path.join(CHECKPOINTS_FILE);
        if let Some(bytes) = read_if_exists(&*Host::real().vfs, &path, usize::MAX)? {
            for note in notes_in_state_file(&bytes, &path)? {
                if keys.checkpoints().iter().all(|it| it.note != note) {
                    keys.keep_checkpoint(&note)
                        .map_err(|error| error.with_context(path.display().to_string()))?;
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

    /// Stores in the journal that `command` has checked `scope`, such as a file, with this `verdict`.
    pub fn record_check(&self, command: AuditCommand, scope: &str, verdict: &str) -> Result<()> {
        let time = Timestamp::from_micros(Host::real().clock.wall_us()).to_string();
        let check =
            CheckRecord { time, command, scope: scope.to_owned(), verdict: verdict.to_owned() };
        Journal::read(&self.path)?.record_check(check)
    }

    /// Stores the finding about `error`, if it shows that the database contradicts a checkpoint from another place.
    pub fn record_contradiction(&self, error: &Error) -> Result<()> {
        let finding = Finding::of_error(DATABASE_SUBJECT, error)
            .filter(|_| error.code() == Code::IntegrityViolation);
        let now_us = Host::real().clock.wall_us();
        Journal::read(&self.path)?.record(Vec::from_iter(finding), AuditCommand::Verify, now_us)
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
        let trusted = keys.kept_checkpoint_for(&checkpoint.origin).map(|it| &it.checkpoint);
        if !trusted.is_some_and(|it| it.origin == checkpoint.origin && it.size <= checkpoint.size) {
            return Ok(false);
        }
        let db = self.monitor_options(address)?.open_database()?;
        let collection = db.collection(LogName::of(&checkpoint.origin).collection());
        // Waiting for cosignatures can only help if a server asks the witnesses.
        ProofRecipient { keys: Some(&keys), has_server: false }
            .consistency_proof_to(&collection, checkpoint)
            .map(|_| true)
    }

    /// Verifies the new entries of the database, and stores their findings. It does nothing without a database, or if a
    /// monitor runs in the folder.
    pub fn verify_new_entries(&self) -> Result<()> {
        match self.database_address().map(|address| self.catch_up(address)) {
            Some(Err(error)) if error.code() != Code::Locked => Err(error),
            _ => Ok(()),
        }
    }

    /// Runs one round. Returns its state, and its worst open problem.
    fn catch_up(&self, address: &DatabaseAddress) -> Result<(MonitorState, Option<Error>)> {
        let mut monitor = Monitor::open(self.monitor_options(address)?, |_, _| {})?;
        monitor.run_single_round(AuditCommand::Check, None, &AtomicBool::new(false))?;
        Ok((monitor.state_store.state.clone(), monitor.outcome_error()))
    }
}

impl assessment::VerifiedHistory for AuditorFolder {
    /// Compares `checkpoint` with the verified history. `is_needed` means that nothing else connects the two, so
    /// that newer leaves are verified first.
    fn recall(&self, checkpoint: &Checkpoint, is_needed: bool) -> Result<HistoryMatch> {
        let Some(address) = self.database_address() else {
            return Ok(match self.trusted_keys()?.kept_checkpoint_for(&checkpoint.origin) {
                Some(_) => HistoryMatch::Unknown(EXPORT_ADVICE.to_owned()),
                None => HistoryMatch::First,
            });
        };
        let mut is_in_history = self.history_contains(checkpoint)?;
        let mut reason = "the database does not show this state".to_owned();
        if is_in_history.is_none() && is_needed {
            match self.catch_up(address) {
                // The file was signed before the round, so the database is an older copy.
                Ok((state, _)) if state.lacks_entries_of(checkpoint) => {
                    self.record_other_history(checkpoint)?;
                    return Ok(HistoryMatch::Other);
                }
                Ok((_, None)) => {}
                Err(error) if error.code() == Code::Locked => {
                    match self.is_proven_continuation(checkpoint, address) {
                        Ok(true) => return Ok(HistoryMatch::Continues),
                        Ok(false) => {
                            reason = "your monitor has not reached this state yet".to_owned()
                        }
                        Err(error) => reason = error.detail().to_owned(),
                    }
                }
                Ok((_, Some(error))) | Err(error) => {
                    reason = format!("the database could not be verified now ({})", error.detail())
                }
            }
            is_in_history = self.history_contains(checkpoint)?;
        }
        Ok(match is_in_history {
            Some(true) => HistoryMatch::Same,
            Some(false) => {
                self.record_other_history(checkpoint)?;
                HistoryMatch::Other
            }
            None => {
                HistoryMatch::Unknown(format!("{reason}; run `blockdb verify`, or {EXPORT_ADVICE}"))
            }
        })
    }

    fn warnings(&self, origin: &str) -> Result<Vec<String>> {
        let collection = LogName::of(origin).collection();
        let journal = Journal::read(&self.path)?;
        let state = state_store::read_state(&self.path)?;
        let (own, others): (Vec<Finding>, Vec<Finding>) =
            super::verdict::open_findings(&journal, &state, 0)
                .into_iter()
                .partition(|it| it.collection() == collection || self.database_address().is_none());
        let describe = |it: &Finding| format!("finding {} is not accepted: {}", it.number, it.text);
        let mut warnings: Vec<String> = own.iter().map(describe).collect();
        if !others.is_empty() {
            warnings.push(format!(
                "your folder has {} about other parts of the database, which `blockdb verify` lists",
                count_with_noun(others.len() as u64, "open finding")
            ));
        }
        Ok(warnings)
    }
}
