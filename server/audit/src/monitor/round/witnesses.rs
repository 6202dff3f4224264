//! The required witnesses in a round: waits for their signatures, and reports their age and their refusals. In the folder
//! of an auditor, a checkpoint becomes the trusted state only after they have signed it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use blockdb::api::trust::notes_in_state_file;
use blockdb::api::witnessed::WitnessWait;
use blockdb::proof::{
    Checkpoint, CheckpointRelation, KeyKind, LogName, VerifiedCheckpoint, hash_leaf,
};
use blockdb::unstable::checker::SignedLog;
use blockdb::unstable::collections::SYSTEM_COLLECTION_NAME;
use blockdb::unstable::system::{Host, read_if_exists};
use blockdb::unstable::text::hex;
use blockdb::{Code, Db, Error, Result, Trust, doc};
use serde::Deserialize;

use super::{RoundEvent, RoundWorker};
use crate::monitor::CHECKPOINTS_FILE;
use crate::monitor::journal::{Finding, FindingKind, Severity};

/// What a round knows about the witnesses.
#[derive(Default)]
pub struct WitnessProgress {
    /// The wait that all logs share. It begins when all checkpoints are signed.
    wait: Option<WitnessWait>,
    /// The checkpoints that were requested, and are not compared with the trusted state yet.
    requested_notes: BTreeMap<String, Result<String>>,
    /// The notes of the trusted state, once they are needed.
    trusted_notes: Option<Vec<String>>,
    /// The collections whose newest checkpoint is signed by the witnesses.
    witnessed: BTreeSet<String>,
    /// The collections whose newest checkpoint agrees with the trusted state, but is not signed by the witnesses.
    pub unwitnessed: BTreeSet<String>,
    /// The reserved logs that the witnesses should sign.
    reserved_logs: Vec<SignedLog>,
}

/// The age of the witnesses' signatures on one log.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WitnessSignature {
    /// The required number of witnesses have signed at this time or later.
    pub time_us: i64,
    pub collection: String,
    /// Whether a server has each log signed again daily.
    pub is_renewed: bool,
}

/// The response of `collection.last_cosigned`.
#[derive(Deserialize)]
struct LastCosigned {
    note: Option<String>,
    refusals: Vec<Refusal>,
}

#[derive(Deserialize)]
struct Refusal {
    witness: String,
    is_other_history: bool,
    detail: String,
}

impl RoundWorker<'_> {
    /// Requests the checkpoints of `names` and of the reserved logs, so that the witnesses sign them at the same time.
    pub(super) fn request_cosignatures(&mut self, names: &[String]) -> Result<()> {
        if self.task.options.keys.witnesses_min() == 0 {
            return Ok(());
        }
        if self.task.has_auditor_folder {
            for name in names {
                let note = self.db.collection(name).checkpoint();
                self.witnesses.requested_notes.insert(name.clone(), note);
                self.emit(RoundEvent::CheckpointReceived)?;
            }
            return Ok(());
        }
        for name in self.listed_ids.keys() {
            if self.should_be_cosigned(name) {
                // The copy reports a checkpoint that it cannot verify.
                self.witnesses.reserved_logs.extend(SignedLog::fetch(&self.db, name).ok());
            }
        }
        Ok(())
    }

    /// `_system` shows which collections exist, so a second history of it can hide one.
    fn should_be_cosigned(&self, reserved_name: &str) -> bool {
        reserved_name.starts_with('_')
            && (self.mirror.is_some() || reserved_name.starts_with(SYSTEM_COLLECTION_NAME))
    }

    /// Verifies the newest checkpoint of `name` with `db`, which stores it, unless required signatures are missing.
    pub(super) fn fetch_witnessed_log(&mut self, db: &Db, name: &str) -> Result<SignedLog> {
        let Some(note) = self.witnesses.requested_notes.remove(name).transpose()? else {
            return SignedLog::fetch(db, name);
        };
        let Ok(verified) = VerifiedCheckpoint::verify(&note, &self.task.options.keys) else {
            return SignedLog::from_note(db, name, &note);
        };
        let is_behind_evidence = self.compare_with_unwitnessed(name, &note)?;

        // A witness can accept only some logs of a database, and without a server it gets only those that the operator names.
        if name.starts_with('_') && (db.is_embedded() || self.last_cosigned(name)?.note.is_none()) {
            let log = SignedLog::from_note(db, name, &note)?;
            if self.should_be_cosigned(name) {
                self.witnesses.reserved_logs.push(log.clone());
            }
            return Ok(log);
        }
        let Err(error) = self.await_witnesses(name, verified.checkpoint()) else {
            self.witnesses.witnessed.insert(name.to_owned());
            return SignedLog::from_note(db, name, &note);
        };
        let trusted_notes = self.trusted_notes_of(&verified.checkpoint().origin)?;
        if self.compare_in_memory(name, &note, &trusted_notes).is_err() {
            // This fails too, and keeps both checkpoints as evidence.
            return SignedLog::from_note(db, name, &note);
        }
        if !is_behind_evidence {
            self.emit(RoundEvent::Unwitnessed { collection: name.to_owned(), note: Some(note) })?;
        }
        self.witnesses.unwitnessed.insert(name.to_owned());
        Err(error)
    }

    /// Waits until the witnesses have signed the log of a user's collection.
    pub(super) fn require_witnessed(&mut self, log: &SignedLog) -> Result<()> {
        if self.task.options.keys.witnesses_min() == 0
            || self.witnesses.witnessed.contains(&log.name)
        {
            Ok(())
        } else {
            self.await_witnesses(&log.name, log.checkpoint())
        }
    }

    /// Reports if `note` lacks the unwitnessed checkpoint of an earlier round. Returns whether that one is newer.
    fn compare_with_unwitnessed(&self, name: &str, note: &str) -> Result<bool> {
        let Some(earlier_note) = self.task.unwitnessed_notes.get(name) else { return Ok(false) };
        match self.compare_in_memory(name, note, std::slice::from_ref(earlier_note)) {
            Ok(Some(CheckpointRelation::Behind)) => return Ok(true),
            Ok(_) => {}
            Err(error) if error.code() == Code::IntegrityViolation => {
                let severity =
                    if name.starts_with('_') { Severity::Warning } else { Severity::Failure };
                self.emit(RoundEvent::Found(vec![lost_checkpoint(name, earlier_note, severity)]))?;
            }
            Err(error) => return Err(error),
        }
        self.emit(RoundEvent::Unwitnessed { collection: name.to_owned(), note: None })?;
        Ok(false)
    }

    /// Reports the unwitnessed checkpoints whose collections are gone.
    pub(super) fn report_vanished_unwitnessed(&self) -> Result<()> {
        let notes = self.task.unwitnessed_notes.iter();
        for (name, note) in notes.filter(|(name, _)| !self.listed_ids.contains_key(*name)) {
            self.emit(RoundEvent::Found(vec![lost_checkpoint(name, note, Severity::Warning)]))?;
            self.emit(RoundEvent::Unwitnessed { collection: name.clone(), note: None })?;
        }
        Ok(())
    }

    /// Compares `note` with `earlier_notes` of the same collection, and stores nothing.
    fn compare_in_memory(
        &self,
        name: &str,
        note: &str,
        earlier_notes: &[String],
    ) -> Result<Option<CheckpointRelation>> {
        let mut keys = self.task.options.keys.without_requirements().into_owned();
        earlier_notes.iter().try_for_each(|it| keys.keep_checkpoint(it))?;
        let db = self.db.trusting(Arc::new(Trust::new(keys, None)?));
        Ok(SignedLog::from_note(&db, name, note)?.observed.progress)
    }

    /// The trusted checkpoints of all logs with the name of `origin`.
    fn trusted_notes_of(&mut self, origin: &str) -> Result<Vec<String>> {
        if self.witnesses.trusted_notes.is_none() {
            let path = self.task.options.folder.join(CHECKPOINTS_FILE);
            let bytes = read_if_exists(&*Host::real().vfs, &path, usize::MAX)?;
            let mut notes: Vec<String> =
                self.task.options.keys.checkpoints().iter().map(|it| it.note.clone()).collect();
            if let Some(bytes) = bytes {
                notes.extend(notes_in_state_file(&bytes, &path)?.iter().map(ToString::to_string));
            }
            self.witnesses.trusted_notes = Some(notes);
        }
        let name = LogName::of(origin).name;
        let has_name =
            |note: &&String| note.lines().next().is_some_and(|it| LogName::of(it).name == name);
        Ok(self.witnesses.trusted_notes.iter().flatten().filter(has_name).cloned().collect())
    }

    /// Waits for the signatures of `checkpoint`, and reports their age and the refusals.
    fn await_witnesses(&mut self, name: &str, checkpoint: &Checkpoint) -> Result<()> {
        let has_server = !self.db.is_embedded();
        let wait = self.witnesses.wait.get_or_insert_with(|| WitnessWait::begin(has_server));
        let result = wait.wait_until_cosigned(
            &self.db.collection(name),
            &self.task.options.keys,
            checkpoint,
        );
        let report_result = self.report_witnesses(name);
        result.and(report_result).map_err(|error| match error.code() {
            Code::Unverified if !has_server => Error::new(
                Code::Unverified,
                "the required witnesses have not signed its newest entries; without a server, the operator must run `blockdb witness ask` after the last write",
            ),
            Code::Unverified if LogName::of(&checkpoint.origin).number > 1 => {
                error.note("after a restore or a drop, their owners may have to accept it too")
            }
            _ => error,
        })
    }

    /// Reports the reserved logs that the witnesses have not signed.
    pub(super) fn await_reserved_cosignatures(&mut self) -> Result<()> {
        for log in std::mem::take(&mut self.witnesses.reserved_logs) {
            match self.await_witnesses(&log.name, log.checkpoint()) {
                Ok(()) => {}
                Err(error) if self.mirror.is_none() && error.code() == Code::Unverified => self
                    .emit(RoundEvent::ListingUnverified(
                        "the witnesses have not signed all of _system",
                    ))?,
                Err(error) => self.emit(RoundEvent::Failed { collection: log.name, error })?,
            }
        }
        Ok(())
    }

    /// An older copy of a database has old signatures, and the witnesses refuse to sign it again.
    fn report_witnesses(&self, name: &str) -> Result<()> {
        let keys = &self.task.options.keys;
        let LastCosigned { note, refusals } = self.last_cosigned(name)?;
        let is_renewed = !self.db.is_embedded();
        let is_trusted = |refusal: &Refusal| {
            keys.iter().any(|key| key.kind() == KeyKind::Witness && key.name() == refusal.witness)
        };
        for Refusal { witness, is_other_history, detail } in refusals.into_iter().filter(is_trusted)
        {
            if is_other_history {
                let detail = format!(
                    "the witness {witness} refuses to sign it, because it has signed entries that the database lacks; the \
                     database is an older copy, or was restored (the server reports: {detail})"
                );
                let id = format!("refusal {witness}");
                let finding =
                    Finding::new(FindingKind::WitnessRefusal, Severity::Warning, name, id, &detail);
                self.emit(RoundEvent::Found(vec![finding]))?;
            } else if !name.starts_with('_') {
                let text = format!(
                    "{name}: the witness {witness} refuses to sign it (the server reports: {detail})"
                );
                self.emit(RoundEvent::WitnessWarning(text))?;
            }
        }

        // Reserved logs grow with each check, so their times say nothing about the records.
        let Some(note) = note.filter(|_| !name.starts_with('_')) else { return Ok(()) };
        let verified = VerifiedCheckpoint::verify(&note, keys)?;
        let mut times_s: Vec<u64> = verified.witnesses().iter().map(|it| it.time_s).collect();
        times_s.sort_unstable();
        let time_s = times_s.iter().rev().nth(keys.witnesses_min().saturating_sub(1));
        // A witness can state no time, which is 0.
        match time_s.and_then(|it| i64::try_from(*it).ok()?.checked_mul(1_000_000)) {
            Some(time_us @ 1..) => {
                let collection = name.to_owned();
                self.emit(RoundEvent::Witnessed(WitnessSignature {
                    time_us,
                    collection,
                    is_renewed,
                }))
            }
            _ => Ok(()),
        }
    }

    fn last_cosigned(&self, name: &str) -> Result<LastCosigned> {
        let json =
            self.db.perform_named("collection.last_cosigned", &doc! { "collection": name })?;
        serde_json::from_str(&json).map_err(|error| {
            Error::new(
                Code::Unavailable,
                format!("the server's report on its witnesses is invalid: {error}"),
            )
        })
    }
}

/// The finding about the unwitnessed checkpoint `note`, which the database does not contain any more.
fn lost_checkpoint(name: &str, note: &str, severity: Severity) -> Finding {
    let id = format!("unwitnessed {}", hex(&hash_leaf(note.as_bytes())));
    let detail = "it lacks entries that the database showed to an earlier check, and that no required witness had signed";
    let finding = Finding::new(FindingKind::OtherHistory, severity, name, id, detail);
    Finding { evidence: Some(note.to_owned()), ..finding }
}
