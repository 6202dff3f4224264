//! Reads the small files of a backup folder: its keys, its restart point, its states, and its checkpoints.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{BackupState, VerifiedBackup, damage_to_fault};
use crate::backup::earlier_states::{self, COMPLETE_PREFIX, PARTIAL_PREFIX};
use crate::backup::ledger_copy::LedgerCopies;
use crate::backup::restore::{explain_encrypted_backup_error, load_backup};
use crate::collection::CollectionId;
use crate::database::proofs::keyring::{KEY_PAIR_RECORD_PREFIX, KeyPair};
use crate::database::recovery::SHARD_NUMBER;
use crate::database::verification_fault::Fault;
use crate::disk::Vfs;
use crate::disk::damage::none_if_corrupt;
use crate::disk::encryption::key_file_repair::KeyFileStatus;
use crate::disk::if_exists::read_if_exists;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{Ledger, LedgerBodySlot};
use crate::limits::NOTE_BYTES_MAX;
use crate::proof::{Checkpoint, Note, VerifierKey};
use crate::shard::restart_point::RestartPoint;

/// The newest readable state of a backup folder.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NewestState {
    pub database_id: CollectionId,
    pub restart_point: RestartPoint,
}

/// The findings in the small files.
#[derive(Debug, Default, PartialEq)]
pub(super) struct BackupMetadata {
    pub report: VerifiedBackup,
    /// `None` if the restart point and all states are damaged.
    pub newest: Option<NewestState>,
    pub is_restart_point_damaged: bool,
    pub damaged_states: Vec<PathBuf>,
    /// The collections whose last checkpoints are damaged.
    pub damaged_checkpoints: Vec<CollectionId>,
}

impl BackupMetadata {
    /// Reads the keys, the restart point and the states of the backup in `dir`.
    pub fn read(vfs: &dyn Vfs, dir: &Path) -> Result<BackupMetadata> {
        let mut metadata = BackupMetadata::default();
        let key_file_status =
            KeyFileStatus::read(vfs, dir, &RestartPoint::path(dir, SHARD_NUMBER))?;
        let detail = "the file with the keys of the backup is damaged or missing";
        metadata
            .report
            .faults
            .extend(key_file_status.damaged_paths.iter().map(|path| Fault::new(path, detail)));
        metadata.report.master_key = key_file_status.master_key_id();
        if !key_file_status.are_both_damaged() {
            metadata
                .read_states(vfs, dir)
                .map_err(|error| explain_encrypted_backup_error(vfs, dir, error))?;
        }
        Ok(metadata)
    }

    fn read_states(&mut self, vfs: &dyn Vfs, dir: &Path) -> Result<()> {
        let mut paths = BTreeMap::new();
        for prefix in [COMPLETE_PREFIX, PARTIAL_PREFIX] {
            let times = earlier_states::stored_times(vfs, dir, prefix)?.into_iter();
            paths.extend(
                times.map(|time_us| (time_us, earlier_states::state_path(dir, prefix, time_us))),
            );
        }
        let mut readable_states = BTreeMap::new();
        let mut add_state = |(database_id, restart_point): (CollectionId, RestartPoint)| {
            let state = BackupState::new(
                restart_point.last_time_us,
                restart_point.partial_backup.is_some(),
            );
            readable_states.insert(restart_point.last_time_us, state);
            self.newest = Some(NewestState { database_id, restart_point });
        };
        for path in paths.values() {
            match RestartPoint::read(vfs, path, SHARD_NUMBER) {
                Ok(Some(state)) => add_state(state),
                // A running backup has removed it.
                Ok(None) => {}
                Err(error) => {
                    self.report.faults.push(damage_to_fault(path, error)?);
                    self.damaged_states.push(path.clone());
                }
            }
        }

        let path = RestartPoint::path(dir, SHARD_NUMBER);
        match load_backup(vfs, dir) {
            Ok(state) => add_state(state),
            Err(error) => {
                self.is_restart_point_damaged = true;
                self.report.faults.push(match error.code() {
                    Code::NotFound if !paths.is_empty() => Fault::new(path, "the file is missing"),
                    _ => damage_to_fault(&path, error)?,
                });
            }
        }
        self.report.states = readable_states.into_values().collect();
        Ok(())
    }

    /// Also verifies the checkpoints. Their files have no checksums, so their signatures decide.
    pub fn verify_checkpoints(mut self, ledgers: &LedgerCopies) -> Result<BackupMetadata> {
        let Some(NewestState { database_id, restart_point }) = &self.newest else {
            return Ok(self);
        };
        let end = restart_point.ledger_positions.get(database_id).copied().unwrap_or_default();
        // The scrub of this ledger reports its damage.
        let keys = none_if_corrupt(verifier_keys(&ledgers.ledger(*database_id, end)))?;
        let Some(keys) = keys else { return Ok(self) };
        for id in restart_point.ledger_positions.keys() {
            let path = ledgers.checkpoint_path(*id);
            if let Err(error) = verify_checkpoint(&*ledgers.vfs, &path, &keys) {
                self.report.faults.push(damage_to_fault(&path, error)?);
                self.damaged_checkpoints.push(*id);
            }
        }
        Ok(self)
    }
}

/// All keys for checkpoints that the system collection names, including revoked ones.
fn verifier_keys(system_ledger: &Ledger) -> Result<Vec<VerifierKey>> {
    let mut keys = BTreeMap::new();
    // Reads all leaves from the first one on, with their bodies.
    for leaf in system_ledger.iter(0) {
        let leaf = leaf?;
        if let (Some(key), LedgerBodySlot::Live { body, .. }) = (&leaf.key, leaf.body_slot)
            && key.starts_with(KEY_PAIR_RECORD_PREFIX.as_bytes())
        {
            let pair = KeyPair::from_document(&Document::from_canonical(body)?)?;
            keys.insert(pair.number, pair.log);
        }
    }
    Ok(keys.into_values().collect())
}

fn verify_checkpoint(vfs: &dyn Vfs, path: &Path, keys: &[VerifierKey]) -> Result<()> {
    // A node without the signing key has no such file to copy, and a restore does not need it.
    let Some(bytes) = read_if_exists(vfs, path, NOTE_BYTES_MAX)? else { return Ok(()) };
    let corruption_error =
        |reason: &str| Error::corrupt(path, 0, format!("the checkpoint is damaged: {reason}"));
    let signers = Note::parse(&String::from_utf8_lossy(&bytes)).and_then(|note| {
        let origin = Checkpoint::parse_text(note.text())?.origin;
        note.signers(&keys.iter().map(|key| key.for_origin(&origin)).collect::<Result<Vec<_>>>()?)
    });
    match signers {
        Ok(signers) if signers.is_empty() => {
            Err(corruption_error("no key of the database has signed it"))
        }
        Ok(_) => Ok(()),
        Err(error) => Err(corruption_error(error.detail())),
    }
}
