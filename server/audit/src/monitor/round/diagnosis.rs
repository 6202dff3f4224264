//! Finds out what an auditor can do about a failure of a round: accept a restore or a drop, or confirm a new key.

use blockdb::proof::merkle::verify_consistency;
use blockdb::proof::{Checkpoint, KeyKind, LogName, VerifiedCheckpoint, VerifierKey, VerifierKeys};
use blockdb::unstable::collections::SYSTEM_COLLECTION_NAME;
use blockdb::{Code, Error, Reason, Result};

use super::{RoundEvent, RoundWorker};
use crate::monitor::auditor_folder::AuditorFolder;
use crate::monitor::state::{FORK_MESSAGE, ROLLBACK_MESSAGE};

const HIDDEN_LOG_MESSAGE: &str = "your token does not show this collection any more; ask for a token with the role auditor for the whole database, and give it to `blockdb auditor init --token-file FILE`";

impl RoundWorker<'_> {
    /// The logs that the auditor has verified, or has a checkpoint of.
    fn known_origins(&self) -> impl Iterator<Item = &String> {
        self.task.verified_sizes.keys().chain(&self.required_origins)
    }

    /// Reports the known logs whose collections the server has not listed. If the token cannot read `_system` any more,
    /// they can just be hidden, so there is nothing to accept.
    pub(super) fn report_missing_logs(&self) -> Result<()> {
        let expected = self.known_origins().filter(|it| !self.task.options.ignore.contains(it));
        let missing: Vec<_> = expected
            .filter(|it| !self.listed_ids.contains_key(LogName::of(it).collection()))
            .collect();
        let is_hidden = self.task.has_auditor_folder
            && missing.iter().any(|it| LogName::of(it).collection() == SYSTEM_COLLECTION_NAME);
        for origin in missing {
            self.emit(if is_hidden {
                RoundEvent::Failed {
                    collection: LogName::of(origin).collection().to_owned(),
                    error: Error::new(Code::PermissionDenied, HIDDEN_LOG_MESSAGE),
                }
            } else {
                RoundEvent::LogMissing { origin: origin.clone() }
            })?;
        }
        if is_hidden { Ok(()) } else { self.report_vanished_unwitnessed() }
    }

    /// The server's newest verifier key as text, if the auditor trusts only earlier ones of its list.
    pub(super) fn newer_key(&self) -> Result<Option<String>> {
        let server_keys = VerifierKeys::parse(&self.db.verifier_key()?)?;
        let is_trusted = |key: &VerifierKey| {
            self.task.options.keys.iter().any(|it| it.public_bytes() == key.public_bytes())
        };
        let newest = server_keys.iter().find(|key| key.kind() == KeyKind::Log);
        Ok(newest
            .filter(|key| !is_trusted(key) && server_keys.iter().any(is_trusted))
            .map(ToString::to_string))
    }

    /// Adds advice to the failure of the collection `name`. Returns `error` unchanged if the cause cannot be
    /// determined.
    pub(super) fn explain_failure(&self, name: &str, error: Error) -> Result<Error> {
        let is_inaccessible =
            matches!(error.code(), Code::PermissionDenied | Code::CollectionNotFound);
        if is_inaccessible && !self.task.has_auditor_folder && !self.is_monitored(name) {
            return Ok(error.note(
                "your file has a checkpoint of it; if your token is not for it, add --ignore",
            ));
        }
        if self.db.is_embedded() && error.code() == Code::NotFound {
            return Ok(
                error.note("the operator signs it with `blockdb verifier-key --checkpoints`")
            );
        }
        if !self.task.has_auditor_folder || error.code() != Code::IntegrityViolation {
            return Ok(error);
        }
        if error.reason() == Some(Reason::UnknownSigner)
            && let Ok(Some(verifier_key)) = self.newer_key()
        {
            let detail = format!(
                "it is signed with a new key; if the operator confirms it, run `blockdb auditor init --verifier-key {verifier_key}`"
            );
            return Ok(Error::new(Code::Unverified, detail));
        }
        let Ok(server_checkpoint) = self.latest_checkpoint(name) else { return Ok(error) };
        let log = LogName::of(&server_checkpoint.origin);
        let is_shorter = self
            .task
            .verified_sizes
            .get(&server_checkpoint.origin)
            .is_some_and(|size| server_checkpoint.size < *size);
        if is_shorter || self.task.options.ignore.contains(&server_checkpoint.origin) {
            return Ok(Error::new(Code::IntegrityViolation, ROLLBACK_MESSAGE));
        }
        if matches!(self.is_fork(name, &server_checkpoint), Ok(true)) {
            return Ok(Error::new(Code::IntegrityViolation, FORK_MESSAGE));
        }
        if error.reason() != Some(Reason::OtherHistory) {
            return Ok(error);
        }
        let same_name_logs =
            self.known_origins().map(|it| LogName::of(it)).filter(|it| it.name == log.name);
        if log.collection() != name
            || same_name_logs.map(|it| it.number).max().unwrap_or(1) >= log.number
        {
            return Ok(error);
        }
        // The next round tries again if the new log cannot be read.
        self.report_replacement(&server_checkpoint)
            .or_else(|cause| Ok(cause.with_context("its new log")))
    }

    /// Whether `server_checkpoint` does not continue the checkpoint of the same log in the auditor's folder, although it is not
    /// shorter.
    fn is_fork(&self, name: &str, server_checkpoint: &Checkpoint) -> Result<bool> {
        let Some(folder) = AuditorFolder::open(&self.task.options.folder)? else {
            return Ok(false);
        };
        let keys = folder.trusted_keys()?;
        let trusted_checkpoint =
            keys.kept_checkpoint_for(&server_checkpoint.origin).map(|it| &it.checkpoint);
        let Some(trusted_checkpoint) =
            trusted_checkpoint.filter(|it| it.origin == server_checkpoint.origin && it.size > 0)
        else {
            return Ok(false);
        };
        if trusted_checkpoint.size >= server_checkpoint.size {
            return Ok(trusted_checkpoint.size == server_checkpoint.size
                && trusted_checkpoint.root != server_checkpoint.root);
        }
        let consistency_path = self
            .db
            .collection(name)
            .consistency(trusted_checkpoint.size, server_checkpoint.size)?
            .path;
        Ok(verify_consistency(
            trusted_checkpoint.size,
            &trusted_checkpoint.root,
            server_checkpoint.size,
            &server_checkpoint.root,
            &consistency_path,
        )
        .is_err())
    }

    /// The newest checkpoint of a collection, with a valid signature. It is not compared with the verified history.
    fn latest_checkpoint(&self, name: &str) -> Result<Checkpoint> {
        let note = self.db.collection(name).checkpoint()?;
        Ok(VerifiedCheckpoint::verify(&note, &self.task.options.keys)?.checkpoint().clone())
    }
}
