//! The subfolder `unplaced`: the signed checkpoints that a command has seen, and has not found in the verified history.
//! They are evidence against the operator, but are not trusted. Each waits until a round finds it in the database, or
//! makes a finding of it.

#![allow(clippy::disallowed_methods, reason = "the folder of an auditor, not of a database")]

use std::path::{Path, PathBuf};

use blockdb::api::trust::notes_in_state_file;
use blockdb::proof::{Checkpoint, KeptCheckpoint, LogName, VerifiedCheckpoint};
use blockdb::unstable::collections::SYSTEM_COLLECTION_NAME;
use blockdb::unstable::system::{Host, if_exists, read_if_exists};
use blockdb::{Error, Result};

use super::checked_files::{other_history_finding, read_checkpoints, store_checkpoint};
use super::journal::{Finding, FindingKind, Severity};
use super::root_history::RootHistory;
use super::{AuditorFolder, CHECKPOINTS_FILE, Monitor, unwitnessed};

pub const UNPLACED_DIR: &str = "unplaced";

/// Each checkpoint with the path of its file.
pub type UnplacedCheckpoints = Vec<(PathBuf, KeptCheckpoint)>;

/// What a round shows about a checkpoint.
enum Placement {
    /// The verified history has it, or its loss needs no finding.
    Settled,
    Lacking(Severity),
    /// A later round must decide.
    Unknown,
}

pub fn read(folder: &Path) -> Result<UnplacedCheckpoints> {
    read_checkpoints(&folder.join(UNPLACED_DIR))
}

impl AuditorFolder {
    /// Stores the checkpoint `note` for the next round, unless the verified history has it or no trusted key has signed it.
    pub fn save_if_unplaced(&self, note: &str) -> Result<()> {
        let keys = self.settings.trusted_keys()?;
        match VerifiedCheckpoint::verify(note, &keys.without_requirements()) {
            Ok(signed) => self.save_signed_if_unplaced(signed.checkpoint(), note),
            // It says nothing about the database.
            Err(_) => Ok(()),
        }
    }

    /// Stores the checkpoints that a round has seen in a temporary copy of this folder.
    pub(super) fn save_checkpoints_of_copy(&self, monitor: &Monitor) -> Result<()> {
        let vfs = &*Host::real().vfs;
        let path = monitor.options.folder.join(CHECKPOINTS_FILE);
        let mut notes = Vec::new();
        if let Some(bytes) = read_if_exists(vfs, &path, usize::MAX)? {
            for note in notes_in_state_file(&bytes, &path)? {
                notes.extend(KeptCheckpoint::parse_all(&note)?);
            }
        }
        notes.retain(|it| monitor.state_store.state.logs.contains_key(&it.checkpoint.origin));
        let known_notes = unwitnessed::read(vfs, &self.path)?;
        for (collection, note) in &monitor.unwitnessed_notes {
            if known_notes.get(collection) != Some(note) {
                notes.extend(KeptCheckpoint::parse_all(note)?);
            }
        }
        notes.iter().try_for_each(|it| self.save_signed_if_unplaced(&it.checkpoint, &it.note))
    }

    fn save_signed_if_unplaced(&self, checkpoint: &Checkpoint, note: &str) -> Result<()> {
        let roots = RootHistory::open(&self.path, &checkpoint.origin)?;
        if checkpoint.size == 0 || roots.contains(checkpoint)? == Some(true) {
            return Ok(());
        }
        store_checkpoint(&self.path.join(UNPLACED_DIR), note)
    }
}

impl Monitor {
    /// Compares the history of the finished round with `checkpoints`, which were stored before it began.
    pub(super) fn place_checkpoints(&mut self, checkpoints: UnplacedCheckpoints) -> Result<()> {
        let Some(settings) = self.settings.clone() else { return Ok(()) };
        let folder = AuditorFolder { path: self.options.folder.clone(), settings };
        for (path, KeptCheckpoint { checkpoint, note }) in checkpoints {
            match self.placement(&folder, &checkpoint)? {
                Placement::Unknown => continue,
                Placement::Settled => {}
                Placement::Lacking(severity) => {
                    let finding = other_history_finding(&checkpoint);
                    self.record(vec![Finding { severity, evidence: Some(note), ..finding }])?;
                }
            }
            if_exists(std::fs::remove_file(&path))
                .map_err(|error| Error::storage("remove", &path, error))?;
        }
        Ok(())
    }

    fn placement(&self, folder: &AuditorFolder, checkpoint: &Checkpoint) -> Result<Placement> {
        let state = &self.state_store.state;
        match folder.history_contains(checkpoint)? {
            Some(true) => return Ok(Placement::Settled),
            None if !state.lacks_entries_of(checkpoint) => {}
            _ => return Ok(Placement::Lacking(Severity::Failure)),
        }

        // What remains is a log that the round has not read to its end, or that the database does not have.
        let log = LogName::of(&checkpoint.origin);
        let name = log.collection();
        let verified_logs = || {
            state.logs.keys().map(|it| LogName::of(it)).filter(|it| it.database() == log.database())
        };
        let is_ignored =
            self.given_options.ignore.iter().any(|it| LogName::of(it).collection() == name);
        if state.has_failures()
            || state.logs.contains_key(&checkpoint.origin)
            || is_ignored
            || verified_logs().next().is_none()
        {
            return Ok(Placement::Unknown);
        }
        // Most restores lose the newest entries of the reserved logs.
        if name.starts_with('_') {
            return Ok(Placement::Settled);
        }
        // A restore or a drop can have lost no record, and a token that cannot read `_system` hides collections.
        let is_replaced = verified_logs().any(|it| {
            [name, SYSTEM_COLLECTION_NAME].contains(&it.collection()) && it.number > log.number
        });
        let is_drop = |it: &Finding| it.kind == FindingKind::Drop && it.collection() == name;
        let is_explained = is_replaced
            || self.journal.findings().iter().any(is_drop)
            || !state.has_verified_collection(SYSTEM_COLLECTION_NAME);
        Ok(Placement::Lacking(if is_explained { Severity::Warning } else { Severity::Failure }))
    }
}
