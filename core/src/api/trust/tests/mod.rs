//! Tests of [`Trust`]. They use logs whose leaves are one byte string each, and which can be forked at any
//! leaf.

mod config;
mod file;
mod handles;
mod observe;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::*;
use crate::disk::simulated::SimDisk;
use crate::limits::{TRUST_BYTES_MAX, TRUST_ORIGINS_MAX};
use crate::proof::{
    Checkpoint, HashSource, KeyKind, SigningKey, VerifierKey, consistency_path, hash_leaf,
    hash_node, root_at,
};

pub const DATABASE_KEY_NAME: &str = "blockdb.example/shop";
pub const ORDERS_ORIGIN: &str = "blockdb.example/shop/orders";
pub const EVENTS_ORIGIN: &str = "blockdb.example/shop/events";
pub const STATE_PATH: &str = "/home/state";

pub fn log_key(name: &str, seed: u8) -> SigningKey {
    SigningKey::from_seed(name, KeyKind::Log, &[seed; 32]).unwrap()
}

/// The database's key.
pub fn database_key() -> SigningKey {
    log_key(DATABASE_KEY_NAME, 1)
}

pub fn witness_key(seed: u8) -> SigningKey {
    let name = format!("witness.example/w{seed}");
    SigningKey::from_seed(&name, KeyKind::Witness, &[seed; 32]).unwrap()
}

pub fn verifier_keys(keys: impl IntoIterator<Item = VerifierKey>) -> VerifierKeys {
    let mut all = VerifierKeys::new();
    keys.into_iter().for_each(|key| all.push(key).unwrap());
    all
}

/// A log. From leaf `fork_index` on, its leaves depend on `branch_id`.
#[derive(Clone, Copy)]
pub struct FakeLog {
    pub origin: &'static str,
    pub fork_index: u64,
    pub branch_id: u8,
}

pub const ORDERS_LOG: FakeLog = FakeLog { origin: ORDERS_ORIGIN, fork_index: 0, branch_id: 0 };

impl HashSource for FakeLog {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        if level == 0 {
            let branch_id = if index >= self.fork_index { self.branch_id } else { 0 };
            return Ok(hash_leaf(format!("{branch_id} {index}").as_bytes()));
        }
        let (left, right) =
            (self.node(level - 1, 2 * index)?, self.node(level - 1, 2 * index + 1)?);
        Ok(hash_node(&left, &right))
    }
}

impl FakeLog {
    pub fn with_origin(origin: &'static str) -> FakeLog {
        FakeLog { origin, ..ORDERS_LOG }
    }

    /// Returns a log with the same leaves before the given index, and different ones from there on.
    pub fn forked_at(self, fork_index: u64) -> FakeLog {
        FakeLog { fork_index, branch_id: 1, ..self }
    }

    pub fn checkpoint(&self, size: u64) -> Checkpoint {
        Checkpoint::new(self.origin, size, root_at(self, size).unwrap()).unwrap()
    }

    pub fn signed_checkpoint_note(&self, size: u64) -> String {
        self.note_signed_by(size, &[&database_key()])
    }

    pub fn note_signed_by(&self, size: u64, keys: &[&dyn crate::proof::Signer]) -> String {
        self.checkpoint(size).sign(keys).unwrap().to_string()
    }

    pub fn cosigned_note(&self, size: u64, witnesses: &[SigningKey]) -> String {
        let mut note = self.checkpoint(size).sign(&[&database_key()]).unwrap();
        for witness in witnesses {
            let line = witness.cosign(note.text(), 1_795_496_400).unwrap();
            note.push(line).unwrap();
        }
        note.to_string()
    }

    /// Returns the consistency proof between two sizes, from a log that has `size` leaves.
    pub fn consistency_proof(&self, size: u64, from: u64, to: u64) -> Result<Vec<Hash>> {
        let (old_size, new_size) = (from.min(to), from.max(to));
        if new_size > size {
            return Err(Error::new(Code::NotFound, format!("the log has {size} leaves")));
        }
        consistency_path(self, old_size, new_size)
    }

    /// Shows the checkpoint of `size` leaves, from a log that has no more leaves.
    pub fn present_checkpoint(&self, trust: &Trust, size: u64) -> Result<ObservedCheckpoint> {
        trust.verify_and_remember(self.origin, &self.signed_checkpoint_note(size), |from, to| {
            self.consistency_proof(size, from, to)
        })
    }

    /// Shows the checkpoint of `size` leaves, from a log that has many more leaves.
    pub fn present_checkpoint_of_longer_log(
        &self,
        trust: &Trust,
        size: u64,
    ) -> Result<ObservedCheckpoint> {
        trust.verify_and_remember(self.origin, &self.signed_checkpoint_note(size), |from, to| {
            self.consistency_proof(1 << 40, from, to)
        })
    }
}

/// Creates a trust in the database's key, without a file.
pub fn trust_in_memory() -> Trust {
    Trust::new(verifier_keys([database_key().verifier()]), None).unwrap()
}

/// Creates a trust in the database's key, with a file on `disk`.
pub fn trust_on_disk(disk: &SimDisk) -> Result<Trust> {
    trust_with_keys(disk, verifier_keys([database_key().verifier()]))
}

pub fn trust_with_keys(disk: &SimDisk, keys: VerifierKeys) -> Result<Trust> {
    Trust::new(keys, Some((Arc::new(disk.clone()), PathBuf::from(STATE_PATH))))
}

pub fn new_disk() -> SimDisk {
    let disk = SimDisk::new();
    disk.write_file("/home/.keep", "");
    disk
}

pub fn trusted_tree_size(trust: &Trust, origin: &str) -> Option<u64> {
    trust.remembered_checkpoint(origin).map(|held| held.checkpoint().size)
}

pub fn state_text(disk: &SimDisk) -> String {
    String::from_utf8(disk.read_file(STATE_PATH)).unwrap()
}

pub fn assert_refused<T>(outcome: Result<T>, code: Code) -> String {
    let Err(error) = outcome else { panic!("accepted, expected {code:?}") };
    assert_eq!(error.code(), code, "{error}");
    error.to_string()
}

pub fn no_proof_expected<T>(_: u64, _: u64) -> Result<T> {
    panic!("a proof was requested, but none is needed")
}

pub fn evidence_files(disk: &SimDisk) -> Vec<PathBuf> {
    let is_evidence = |path: &PathBuf| path.to_string_lossy().contains(".evidence-");
    disk.files().into_iter().filter(is_evidence).collect()
}
