//! Reads the small files of a backup folder: its keys, its restart point, its states, and the checkpoints of dropped
//! collections.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{BackupState, VerifiedBackup, fault_of};
use crate::backup::copy::Copy;
use crate::backup::restore::{explain_encrypted, load_backup};
use crate::backup::states::{self, COMPLETE, PARTIAL};
use crate::collection::CollectionId;
use crate::database::fault::Fault;
use crate::database::proofs::keyring::{KeyPair, RECORD_PREFIX};
use crate::database::recovery::SHARD;
use crate::disk::Vfs;
use crate::disk::damage::unless_corrupt;
use crate::disk::encryption::key_files::KeyFiles;
use crate::disk::found::read_found;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{Ledger, Slot};
use crate::limits::NOTE_BYTES_MAX;
use crate::proof::{Checkpoint, Note, VerifierKey};
use crate::shard::restart_point::RestartPoint;

/// The newest readable state of a backup folder.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NewestState {
    pub database_id: CollectionId,
    pub point: RestartPoint,
}

/// The findings in the small files.
#[derive(Debug, Default, PartialEq)]
pub(super) struct BackupMetadata {
    pub report: VerifiedBackup,
    /// `None` if the restart point and all states are damaged.
    pub newest: Option<NewestState>,
    pub is_restart_damaged: bool,
    pub damaged_states: Vec<PathBuf>,
    /// The collections whose last checkpoints are damaged.
    pub damaged_notes: Vec<CollectionId>,
}

impl BackupMetadata {
    /// Reads the keys, the restart point and the states of the backup in `dir`.
    pub fn read(vfs: &dyn Vfs, dir: &Path) -> Result<BackupMetadata> {
        let mut found = BackupMetadata::default();
        let keys = KeyFiles::read(vfs, dir, &RestartPoint::path(dir, SHARD))?;
        let what = "the file with the keys of the backup is damaged or missing";
        found.report.faults.extend(keys.damaged.iter().map(|path| Fault::new(path, what)));
        found.report.master_key = keys.master();
        if !keys.are_lost() {
            found.read_states(vfs, dir).map_err(|error| explain_encrypted(vfs, dir, error))?;
        }
        Ok(found)
    }

    fn read_states(&mut self, vfs: &dyn Vfs, dir: &Path) -> Result<()> {
        let mut paths = BTreeMap::new();
        for prefix in [COMPLETE, PARTIAL] {
            let times = states::stored(vfs, dir, prefix)?.into_iter();
            paths.extend(times.map(|time_us| (time_us, states::path(dir, prefix, time_us))));
        }
        let mut readable = BTreeMap::new();
        let mut take = |(database_id, point): (CollectionId, RestartPoint)| {
            let state = BackupState::new(point.last_time_us, point.partial.is_some());
            readable.insert(point.last_time_us, state);
            self.newest = Some(NewestState { database_id, point });
        };
        for path in paths.values() {
            match RestartPoint::read(vfs, path, SHARD) {
                Ok(Some(state)) => take(state),
                // A running backup has removed it.
                Ok(None) => {}
                Err(error) => {
                    self.report.faults.push(fault_of(path, error)?);
                    self.damaged_states.push(path.clone());
                }
            }
        }

        let path = RestartPoint::path(dir, SHARD);
        match load_backup(vfs, dir) {
            Ok(state) => take(state),
            Err(error) => {
                self.is_restart_damaged = true;
                self.report.faults.push(match error.code() {
                    Code::NotFound if !paths.is_empty() => Fault::new(path, "the file is missing"),
                    _ => fault_of(&path, error)?,
                });
            }
        }
        self.report.states = readable.into_values().collect();
        Ok(())
    }

    /// Also verifies the checkpoints of dropped collections. Their files have no checksums, so their signatures
    /// decide.
    pub fn with_notes(mut self, copy: &Copy) -> Result<BackupMetadata> {
        let newest = self.newest.as_ref().filter(|newest| !newest.point.signed.is_empty());
        let Some(NewestState { database_id, point }) = newest else { return Ok(self) };
        let end = point.collections.get(database_id).copied().unwrap_or_default();
        // The scrub of this ledger reports its damage.
        let keys = unless_corrupt(verifier_keys(&copy.ledger(*database_id, end)))?;
        let Some(keys) = keys else { return Ok(self) };
        for id in point.signed.keys() {
            let path = copy.note_path(*id);
            if let Err(error) = check_note(&*copy.vfs, &path, &keys) {
                self.report.faults.push(fault_of(&path, error)?);
                self.damaged_notes.push(*id);
            }
        }
        Ok(self)
    }
}

/// All keys for checkpoints that the system collection names, including revoked ones.
fn verifier_keys(system: &Ledger) -> Result<Vec<VerifierKey>> {
    let mut keys = BTreeMap::new();
    for leaf in system.iter(0, true) {
        let leaf = leaf?;
        if let (Some(key), Slot::Live { body, .. }) = (&leaf.key, leaf.slot)
            && key.starts_with(RECORD_PREFIX.as_bytes())
        {
            let pair = KeyPair::from_document(&Document::from_canonical(body)?)?;
            keys.insert(pair.number, pair.log);
        }
    }
    Ok(keys.into_values().collect())
}

fn check_note(vfs: &dyn Vfs, path: &Path, keys: &[VerifierKey]) -> Result<()> {
    // A node without the signing key has no such file to copy, and a restore does not need it.
    let Some(bytes) = read_found(vfs, path, NOTE_BYTES_MAX)? else { return Ok(()) };
    let damaged = |why: &str| Error::corrupt(path, 0, format!("the checkpoint is damaged: {why}"));
    let signers = Note::parse(&String::from_utf8_lossy(&bytes)).and_then(|note| {
        let origin = Checkpoint::parse_text(note.text())?.origin;
        note.signers(&keys.iter().map(|key| key.for_origin(&origin)).collect::<Result<Vec<_>>>()?)
    });
    match signers {
        Ok(signers) if signers.is_empty() => Err(damaged("no key of the database has signed it")),
        Ok(_) => Ok(()),
        Err(error) => Err(damaged(error.detail())),
    }
}
