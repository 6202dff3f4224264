//! The checkpoints of the proof files that an auditor has checked, in the subfolder `checked`. Each has a file of its
//! own, so a check needs no lock.

#![allow(clippy::disallowed_methods, reason = "the folder of an auditor, not of a database")]

use std::path::{Path, PathBuf};

use blockdb::proof::{
    Checkpoint, KeptCheckpoint, LogName, VerifiedCheckpoint, VerifierKeys, hash_leaf,
};
use blockdb::unstable::system::{Host, RealVfs, if_exists, make_private_folder, replace_file};
use blockdb::unstable::text::hex;
use blockdb::{Error, Reason, Result};

use super::AuditorFolder;
use super::journal::{AuditCommand, DATABASE_SUBJECT, Finding, FindingKind, Journal, Severity};

use super::state::MonitorState;

const CHECKED_DIR: &str = "checked";
const EXTENSION: &str = "checkpoint";

impl AuditorFolder {
    /// Remembers the signed checkpoint `note` of a proven file.
    pub fn save_checkpoint(&self, note: &str) -> Result<()> {
        store_checkpoint(&self.path.join(CHECKED_DIR), note)
    }

    /// Adds the remembered checkpoints to `keys`, except for those that a revocation has made invalid.
    pub(super) fn add_saved_checkpoints(&self, keys: &mut VerifierKeys) -> Result<()> {
        for KeptCheckpoint { checkpoint, note } in self.saved_checkpoints()? {
            let is_new = keys.checkpoints().iter().all(|it| it.checkpoint != checkpoint);
            let is_known = self.database_address().is_none()
                || self.history_contains(&checkpoint)? == Some(true);
            if is_new && is_known && VerifiedCheckpoint::verify(&note, keys).is_ok() {
                keys.keep_checkpoint(&note)?;
            }
        }
        Ok(())
    }

    /// The findings about the checked `files` that are not a part of the verified history. `current_state` is that of a
    /// round which has begun after their check.
    pub(super) fn findings_of_checked_files(
        &self,
        files: Vec<KeptCheckpoint>,
        current_state: Option<&MonitorState>,
    ) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for KeptCheckpoint { checkpoint, note } in files {
            let is_lacking = || current_state.is_some_and(|it| it.lacks_entries_of(&checkpoint));
            if self
                .history_contains(&checkpoint)?
                .map_or_else(is_lacking, |is_contained| !is_contained)
            {
                findings
                    .push(Finding { evidence: Some(note), ..other_history_finding(&checkpoint) });
            }
        }
        Ok(findings)
    }

    /// Stores that a signed file has `checkpoint`, which the verified history has never had.
    pub(super) fn record_other_history(&self, checkpoint: &Checkpoint) -> Result<()> {
        self.record_finding_of_check(other_history_finding(checkpoint))
    }

    /// Stores that the signed file `file_name` was refused with `error`, if that shows a second history and nothing else
    /// can find it. With a database, a round finds a restore and the comparison with the verified history finds a fork.
    pub fn record_refused_file(&self, file_name: &str, error: &Error) -> Result<()> {
        if error.reason() != Some(Reason::OtherHistory) || self.database_address().is_some() {
            return Ok(());
        }
        let detail =
            format!("the file {file_name:?} is of another history than your earlier files");
        let id = format!("file {}", error.detail());
        let kind = FindingKind::OtherHistory;
        self.record_finding_of_check(Finding::new(
            kind,
            Severity::Failure,
            DATABASE_SUBJECT,
            id,
            &detail,
        ))
    }

    fn record_finding_of_check(&self, finding: Finding) -> Result<()> {
        let now_us = Host::real().clock.wall_us();
        Journal::read(&self.path)?.record(vec![finding], AuditCommand::Check, now_us)
    }

    pub(super) fn saved_checkpoints(&self) -> Result<Vec<KeptCheckpoint>> {
        let files = read_checkpoints(&self.path.join(CHECKED_DIR))?;
        Ok(files.into_iter().map(|(_, checkpoint)| checkpoint).collect())
    }
}

/// Stores the signed checkpoint `note` as a file of `folder`.
pub fn store_checkpoint(folder: &Path, note: &str) -> Result<()> {
    // These lines carry leaves, such as the reason of an erasure, which must not reach an exported file.
    let note: String = note.split_inclusive('\n').filter(|line| !is_extension_line(line)).collect();
    let path = folder.join(hex(&hash_leaf(note.as_bytes()))).with_extension(EXTENSION);
    if path.exists() {
        return Ok(());
    }
    make_private_folder(&RealVfs, folder)?;
    replace_file(&*Host::real().vfs, &path, note.as_bytes())
}

/// The checkpoints in `folder`, each with the path of its file.
pub fn read_checkpoints(folder: &Path) -> Result<Vec<(PathBuf, KeptCheckpoint)>> {
    let to_error = |error| Error::storage("read", folder, error);
    let mut checkpoints = Vec::new();
    for entry in if_exists(std::fs::read_dir(folder)).map_err(to_error)?.into_iter().flatten() {
        let path = entry.map_err(to_error)?.path();
        if path.extension().is_some_and(|it| it == EXTENSION) {
            let parsed =
                KeptCheckpoint::parse_all(&std::fs::read_to_string(&path).map_err(to_error)?)
                    .map_err(|error| error.with_context(path.display().to_string()))?;
            checkpoints.extend(parsed.into_iter().map(|it| (path.clone(), it)));
        }
    }
    checkpoints.sort_by(|(_, a), (_, b)| a.note.cmp(&b.note));
    Ok(checkpoints)
}

pub fn other_history_finding(checkpoint: &Checkpoint) -> Finding {
    let name = LogName::of(&checkpoint.origin).collection();
    let root = hex(&checkpoint.root);
    let text = format!(
        "a file or a state of {name:?} that you have checked is of another history than the database (its root is {root}); \
         keep your files and your folder, and ask the operator"
    );
    let id = format!("file {root}");
    Finding { text, ..Finding::new(FindingKind::OtherHistory, Severity::Failure, name, id, "") }
}

/// Whether a signature line of a note is an extension of BlockDB, named `blockdb/NAME`. The origin of a log has more
/// parts.
fn is_extension_line(line: &str) -> bool {
    let name = line.strip_prefix("\u{2014} blockdb/").and_then(|rest| rest.split(' ').next());
    name.is_some_and(|name| !name.contains('/'))
}
