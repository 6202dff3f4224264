//! The signing keys of a database. [`Keyring`] creates, rotates and revokes them, and signs
//! checkpoints.
//!
//! A new database gets one key for checkpoints and one for COSE receipts, named
//! `<name>/<database id>`. The secrets are stored in the folder `global_metadata/keys`, readable
//! only by their owner, or elsewhere: in other files, in a program, or in a [`Signer`]. The public
//! keys are records `signing/<number>` of the system collection, one record per pair.
//!
//! A rotation is a record signed by the old key and the new one. Until its overlap ends, both sign
//! every checkpoint. A revocation is the next revision of the revoked pair's record, signed by the
//! newest key. It lists, for each log, the last size for which the revoked key is still trusted.

pub(crate) mod content_signature;
mod files;
pub(crate) mod manager;
mod pair;
mod revocation;
mod source;
mod transfer;

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::disk::Vfs;
use crate::document::Document;
use crate::error::{Code, Error, Result, check_limit};
use crate::host::Clock;
use crate::ledger::LedgerBodySlot;
use crate::limits::VERIFIER_KEYS_MAX;
use crate::proof::keys::sign_statement;
use crate::proof::{Checkpoint, Note, Signer, VerifiedCheckpoint, VerifierKey, VerifierKeys};
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::read::KeyRange;
use crate::shard::signing::CheckpointSigner;
use crate::sorting::SizeOptimizedSort;

pub(crate) use pair::KEY_PAIR_RECORD_PREFIX;
use revocation::sign_revocations;
use source::{
    SecretKeys, external_program_signers, load_or_create_secrets, provided_secrets,
    read_pair_secrets,
};

pub(crate) use files::{key_folder, key_paths, read_key};
pub use manager::KeyManager;
pub(in crate::database) use manager::SharedKeyring;
pub use pair::KeyPair;
pub(crate) use pair::key_pair_record_key;
pub(crate) use revocation::REVOCATION_HEADER;
pub use revocation::verifier_key_lines;
pub use source::KeySource;

/// Default prefix of the name of a database's keys.
pub const LOG_NAME_DEFAULT: &str = "blockdb.local";
/// Default time for which the old key continues to sign after a rotation.
pub const KEY_OVERLAP_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3600);

/// The keys of a database, with the secrets that are available.
#[derive(Debug)]
pub struct Keyring {
    /// `<name>/<database>`.
    name: String,
    /// Oldest first.
    pairs: Vec<KeyPair>,
    /// The available secrets, by the number of their pair.
    secrets: Vec<(u32, SecretKeys)>,
    clock: Arc<dyn Clock>,
    /// The result of [`Keyring::derive_secret`]. A signer can be slow.
    derived_secret: OnceLock<DerivedSecret>,
}

/// Bytes that must not appear in a log.
struct DerivedSecret(Vec<u8>);

impl std::fmt::Debug for DerivedSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

impl Keyring {
    fn new(
        name: String,
        pairs: Vec<KeyPair>,
        secrets: Vec<(u32, SecretKeys)>,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        Keyring { name, pairs, secrets, clock: clock.clone(), derived_secret: OnceLock::new() }
    }

    /// The keys recorded in the system collection; empty if the database has none yet.
    pub fn read_pairs(shard: &Shard) -> Result<Vec<KeyPair>> {
        let state = shard.snapshot();
        let view = &state.collections[&state.system_collection_id];
        let mut pairs = Vec::new();
        for leaf in view.scan(&KeyRange::prefix(KEY_PAIR_RECORD_PREFIX.as_bytes())) {
            if let LedgerBodySlot::Live { body, .. } = leaf?.body_slot {
                pairs.push(KeyPair::from_document(&Document::from_canonical(body)?)?);
            }
        }
        pairs.size_optimized_sort_by_key(|pair| pair.number);
        Ok(pairs)
    }

    /// The keys of an opened database. Creates and records them if the database has none.
    pub fn open(shard: &Shard, name: Option<&str>, source: &KeySource) -> Result<Keyring> {
        let host = &shard.env.host;
        let mut pairs = Keyring::read_pairs(shard)?;
        let name = match (pairs.first(), name) {
            (Some(pair), None) => pair.log.name().to_owned(),
            (Some(pair), Some(name)) if pair.log.name() == qualified_key_name(name, shard) => {
                qualified_key_name(name, shard)
            }
            (Some(pair), Some(name)) => {
                let stored_name = pair.log.name();
                return Err(Error::invalid(format!(
                    "the log name of this database is {stored_name:?}; it cannot be changed to {name:?}"
                )));
            }
            (None, name) => qualified_key_name(name.unwrap_or(LOG_NAME_DEFAULT), shard),
        };
        if pairs.is_empty() {
            let secrets = load_or_create_secrets(host, &shard.env.dir, &name, 1, source)?;
            let pair = KeyPair::from_secrets(1, &secrets, host.clock.wall_us());
            record_pair(&AdminOp::begin(shard)?, &pair)?;
            pairs.push(pair);
        }
        let mut keyring = Keyring::new(name, pairs, Vec::new(), &host.clock);
        keyring.load_secrets(&*host.vfs, &shard.env.dir, source)?;
        Ok(keyring)
    }

    /// Loads the available secrets from the source and from the key folder. Refuses a source whose
    /// key does not belong to the database, because an attacker may have replaced it.
    fn load_secrets(&mut self, vfs: &dyn Vfs, dir: &Path, source: &KeySource) -> Result<()> {
        let provided_keys = provided_secrets(vfs, source, &self.name)?;
        for pair in self.pairs.iter().filter(|pair| pair.revocation.is_none()) {
            let pair_secrets = match &provided_keys {
                Some(secrets) if secrets.log_signer.verifier() == pair.log => Some(secrets.clone()),
                _ => read_pair_secrets(vfs, dir, pair)?,
            };
            let is_newest = pair.number == self.newest().number;
            let pair_secrets = pair_secrets
                .or_else(|| external_program_signers(source, pair).filter(|_| is_newest));
            let Some(pair_secrets) = pair_secrets else { continue };
            check_key_matches(&pair_secrets, &pair.log)?;
            self.secrets.push((pair.number, pair_secrets));
        }
        // The source may hold an older key as long as the newest one is in the folder.
        let Some(provided_keys) = provided_keys else { return Ok(()) };
        let log_key = provided_keys.log_signer.verifier();
        match self.can_sign() && self.pairs.iter().any(|pair| pair.log == log_key) {
            true => Ok(()),
            false => check_key_matches(&provided_keys, &self.newest().log),
        }
    }

    fn newest(&self) -> &KeyPair {
        self.pairs.last().expect("`open` records a pair if there is none")
    }

    /// The secrets of the newest pair, if they are available.
    fn newest_secrets(&self) -> Option<&SecretKeys> {
        self.secrets.iter().find(|(number, _)| *number == self.newest().number).map(|it| &it.1)
    }

    /// All pairs, oldest first.
    pub fn pairs(&self) -> &[KeyPair] {
        &self.pairs
    }

    /// `<name>/<database>`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether checkpoints can be signed.
    pub fn can_sign(&self) -> bool {
        self.newest_secrets().is_some()
    }

    /// See [`KeyManager::derived_secret`]. It is a signature that is never published. Ed25519 is deterministic (RFC
    /// 8032 section 8.2).
    fn derive_secret(&self) -> Result<Option<Vec<u8>>> {
        if let Some(cached) = self.derived_secret.get() {
            return Ok(Some(cached.0.clone()));
        }
        let Some(secrets) = self.newest_secrets() else { return Ok(None) };
        let note = sign_statement("blockdb/secret/v1\n", &[&*secrets.log_signer])?;
        let bytes = note.signatures().iter().flat_map(|it| it.signature.clone()).collect();
        Ok(Some(self.derived_secret.get_or_init(|| DerivedSecret(bytes)).0.clone()))
    }

    /// The signer of COSE receipts.
    pub fn cose_signer(&self) -> Option<Arc<dyn Signer>> {
        self.newest_secrets()?.cose_signer.clone()
    }

    /// Creates a new pair. The previous pair continues to sign for `overlap`. Returns the new
    /// keyring.
    pub fn rotate(
        &self,
        shard: &Shard,
        admin_op: &AdminOp<'_>,
        source: &KeySource,
        overlap: Duration,
    ) -> Result<Keyring> {
        let current_secrets = self.newest_secrets().ok_or_else(|| {
            Error::invalid("rotation needs the current signing key, which is not available").note(
                "if it is lost, `blockdb key rotate --lost` lets an earlier key sign the new one",
            )
        })?;
        self.add_pair(shard, admin_op, source, overlap, current_secrets)
    }

    /// Creates a new pair after the secret of the newest one was lost. The newest available key signs the rotation
    /// instead.
    pub fn replace_lost(
        &self,
        shard: &Shard,
        admin_op: &AdminOp<'_>,
        source: &KeySource,
    ) -> Result<Keyring> {
        if self.can_sign() {
            return Err(Error::invalid("the current signing key is not lost; leave out --lost"));
        }
        let (_, earlier_secrets) = self.secrets.last().ok_or_else(|| {
            Error::invalid(
                "no earlier signing key is available, or all are revoked; put one back into global_metadata/keys. Without \
                 any, export the records into a new database",
            )
        })?;
        self.add_pair(shard, admin_op, source, Duration::ZERO, earlier_secrets)
    }

    fn add_pair(
        &self,
        shard: &Shard,
        admin_op: &AdminOp<'_>,
        source: &KeySource,
        overlap: Duration,
        old_secrets: &SecretKeys,
    ) -> Result<Keyring> {
        let host = &shard.env.host;
        let old_pair = self.newest();
        let number = old_pair.number + 1;
        let secrets = load_or_create_secrets(host, &shard.env.dir, &self.name, number, source)?;
        if [&old_pair.log, &old_secrets.log_signer.verifier()]
            .contains(&&secrets.log_signer.verifier())
        {
            return Err(Error::invalid("the new signing key is the old one"));
        }
        let now_us = host.clock.wall_us();
        let mut pair = KeyPair::from_secrets(number, &secrets, now_us);
        pair.overlap_until_us = now_us.saturating_add(overlap.as_micros() as i64);
        let statement = pair.rotation_text();
        pair.rotation = Some(
            sign_statement(&statement, &[&*old_secrets.log_signer, &*secrets.log_signer])?
                .to_string(),
        );
        record_pair(admin_op, &pair)?;
        let mut pairs = self.pairs.clone();
        pairs.push(pair);
        let mut all_secrets = self.secrets.clone();
        all_secrets.push((number, secrets));
        Ok(Keyring::new(self.name.clone(), pairs, all_secrets, &self.clock))
    }

    /// Revokes an older pair. `trusted_sizes` lists, by origin, the last size of each log for which its
    /// signatures stay valid. The newest pair cannot be revoked; it must be rotated first.
    pub fn revoke(
        &self,
        admin_op: &AdminOp<'_>,
        key_id: u32,
        trusted_sizes: &[(String, u64)],
    ) -> Result<Keyring> {
        let index = self.pairs.iter().position(|pair| pair.log.id() == key_id);
        let Some(index) = index else {
            return Err(Error::new(
                Code::NotFound,
                format!("no signing key has the id {key_id:08x}"),
            ));
        };
        if index + 1 == self.pairs.len() {
            return Err(Error::invalid("the newest key is rotated first, then revoked"));
        }
        let secrets = self.newest_secrets().ok_or_else(|| {
            Error::invalid("revocation needs the newest signing key, which is not available")
        })?;
        let mut pairs = self.pairs.clone();
        // A second revocation would contradict the first one.
        if pairs[index].revocation.is_none() {
            let notes = sign_revocations(&pairs[index].log, trusted_sizes, &*secrets.log_signer)?;
            let pair = &mut pairs[index];
            let mut notes = notes.into_iter();
            pair.revocation = notes.next();
            pair.more_revocations = notes.collect();
            // `VerifierKeys` would refuse more lines.
            let line_count = verifier_key_lines(&pairs, &|_| true)?.len();
            check_limit(
                "the number of verifier keys after this revocation",
                line_count,
                VERIFIER_KEYS_MAX,
            )?;
            record_pair(admin_op, &pairs[index])?;
        }
        let secrets = self.secrets.iter().filter(|(number, _)| *number != pairs[index].number);
        let secrets = secrets.cloned().collect();
        Ok(Keyring::new(self.name.clone(), pairs, secrets, &self.clock))
    }
}

impl CheckpointSigner for Keyring {
    fn origin(&self, log_name: &str) -> String {
        format!("{}/{log_name}", self.name)
    }

    fn sign(&self, checkpoint: &Checkpoint) -> Result<Note> {
        let newest = self.newest();
        let previous_number = newest.number.checked_sub(1);
        let is_in_overlap = self.clock.wall_us() < newest.overlap_until_us;
        let is_active = |number: u32| {
            number == newest.number || (is_in_overlap && Some(number) == previous_number)
        };
        let active_secrets = self.secrets.iter().rev().filter(|(number, _)| is_active(*number));
        let signers: Vec<&dyn Signer> =
            active_secrets.map(|(_, secrets)| &*secrets.log_signer).collect();
        checkpoint.sign(&signers)
    }

    fn has_valid_signature(&self, note: &str) -> bool {
        let lines = verifier_key_lines(&self.pairs, &|_| true);
        let keys = lines.and_then(|lines| VerifierKeys::parse(&lines.join("\n")));
        keys.is_ok_and(|keys| VerifiedCheckpoint::verify(note, &keys).is_ok())
    }
}

fn check_key_matches(secrets: &SecretKeys, expected: &VerifierKey) -> Result<()> {
    let actual = secrets.log_signer.verifier();
    match actual == *expected {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "the signing key given is {actual}, the database signs with {expected}"
        ))),
    }
}

fn qualified_key_name(name: &str, shard: &Shard) -> String {
    format!("{name}/{}", shard.env.system_collection_id)
}

/// Records a new pair, or the revocation of an existing one.
fn record_pair(admin_op: &AdminOp<'_>, pair: &KeyPair) -> Result<()> {
    admin_op.commit_system_record(&key_pair_record_key(pair.number), &pair.to_document()?)
}
