//! Checkpoints, C2SP tlog-checkpoint v1.0.0. A checkpoint states the origin of a log, its number of
//! leaves and its root. Logs sign checkpoints, witnesses cosign them, and clients remember them.
//!
//! Checkpoints of BlockDB have three lines and no extension lines. Extension lines of other logs
//! are parsed and kept, because the signature covers them. A checkpoint proves a minimum size of
//! the log; the log may have grown since.

use std::cmp::Ordering;
use std::fmt;

use super::keys::{Signer, VerifierKey, VerifierKeys, sign_as_log};
use super::merkle::verify_consistency;
use super::note::{Note, check_name};
use super::text_encoding::{hash_from_base64, parse_decimal, to_base64};
use super::{Hash, empty_root, integrity_error};
use crate::bugs::seeded_bug;
use crate::document::Timestamp;
use crate::error::{Code, Error, Reason, Result};

/// The state of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The origin of the log. In BlockDB, `<name>/<database>/<collection>`.
    pub origin: String,
    /// The number of its leaves.
    pub size: u64,
    /// The root of the tree of these leaves.
    pub root: Hash,
    /// Extension lines in checkpoints of other software.
    pub extensions: Vec<String>,
}

impl Checkpoint {
    /// A checkpoint to sign. Returns `invalid_argument` if the origin is not a valid key name, or
    /// if an empty log has another root than [`empty_root`].
    pub fn new(origin: &str, size: u64, root: Hash) -> Result<Self> {
        check_name(origin)?;
        let checkpoint =
            Checkpoint { origin: origin.to_owned(), size, root, extensions: Vec::new() };
        checkpoint.check_root().map_err(|error| Error::invalid(error.detail()))?;
        Ok(checkpoint)
    }

    /// Parses the text of a note.
    pub fn parse_text(text: &str) -> Result<Self> {
        let checkpoint = Checkpoint::parse_without_root_check(text)?;
        checkpoint.check_root()?;
        Ok(checkpoint)
    }

    /// [`Checkpoint::parse_text`], but an empty log can have any root.
    pub(super) fn parse_without_root_check(text: &str) -> Result<Self> {
        let lines = text
            .strip_suffix('\n')
            .ok_or_else(|| integrity_error("invalid checkpoint: it must end with a newline"))?;
        let mut lines = lines.split('\n');
        let mut next_line = |field_name: &str| match lines.next() {
            None | Some("") => {
                Err(integrity_error(format!("invalid checkpoint: the {field_name} is missing")))
            }
            Some(line) => Ok(line),
        };
        let origin = next_line("origin")?.to_owned();
        let size = parse_decimal(next_line("size")?, "the size of a checkpoint")?;
        let root = hash_from_base64(next_line("root")?, "the root of a checkpoint")?;
        let extensions: Vec<String> = lines.map(str::to_owned).collect();
        if extensions.iter().any(String::is_empty) {
            return Err(integrity_error("invalid checkpoint: it contains an empty line"));
        }
        Ok(Checkpoint { origin, size, root, extensions })
    }

    /// Fails if an empty log has another root than [`empty_root`].
    pub(super) fn check_root(&self) -> Result<()> {
        if self.size == 0 && self.root != empty_root() {
            return Err(integrity_error("an empty log must have the root SHA-256(\"\")"));
        }
        Ok(())
    }

    /// Signs with each of `keys`, which must cover the origin. During a rotation these are the new
    /// key and the old one. Before the note is published, the caller must ensure that it
    /// contradicts no earlier checkpoint, and must have stored the checkpoint.
    pub fn sign(&self, keys: &[&dyn Signer]) -> Result<Note> {
        if keys.is_empty() || !self.extensions.is_empty() {
            let detail = "a checkpoint needs at least one signing key and no extension lines";
            return Err(Error::invalid(detail));
        }
        check_name(&self.origin)?;
        let mut note = Note::unsigned(self.to_string())?;
        for key in keys {
            let signature = sign_as_log(*key, &self.origin, note.text())?;
            note.push(signature)?;
        }
        Ok(note)
    }
}

impl fmt::Display for Checkpoint {
    /// The text that is signed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n{}\n{}", self.origin, self.size, to_base64(&self.root))?;
        self.extensions.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// A witness with a valid cosignature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cosigner {
    /// The name in the caller's configuration.
    pub name: String,
    /// The time at which the witness claims to have seen the checkpoint, in seconds since 1970. It is
    /// 0 if an ML-DSA-44 witness states no time.
    pub time_s: u64,
}

impl Cosigner {
    /// When the last of these witnesses claims to have signed. `None` if none states a valid time.
    #[doc(hidden)]
    pub fn newest_time(cosigners: &[Cosigner]) -> Option<Timestamp> {
        let seconds = cosigners.iter().map(|it| it.time_s).filter(|seconds| *seconds > 0).max()?;
        Timestamp::from_nanos(i128::from(seconds) * 1_000_000_000)
    }
}

/// A checkpoint with verified signatures. Only [`VerifiedCheckpoint::verify`] creates it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedCheckpoint {
    checkpoint: Checkpoint,
    note: String,
    log_key_ids: Vec<u32>,
    witnesses: Vec<Cosigner>,
}

impl VerifiedCheckpoint {
    /// Parses a signed checkpoint and verifies it with the caller's keys. At least one trusted log
    /// key must have signed it, and no signature of a known key may be invalid.
    ///
    /// Errors: `unverified` if `keys` is empty, otherwise `integrity_violation`.
    pub fn verify(note: &str, keys: &VerifierKeys) -> Result<Self> {
        if keys.is_empty() {
            let detail = "no verifier key is configured, so nothing can be proven";
            return Err(Error::new(Code::Unverified, detail));
        }
        let parsed = Note::parse(note)?;
        let checkpoint = Checkpoint::parse_text(parsed.text())?;
        // These are the keys that may sign checkpoints of this origin.
        let log_keys = keys.log_keys_for(&checkpoint.origin);
        if log_keys.is_empty() {
            let detail = format!("no configured key covers the origin {:?}", checkpoint.origin);
            return Err(integrity_error(detail));
        }
        let candidate_keys: Vec<VerifierKey> =
            log_keys.iter().chain(keys.witnesses()).cloned().collect();
        let mut log_key_ids = Vec::new();
        let mut counted_witness_keys = Vec::<&VerifierKey>::new();
        let mut witnesses = Vec::new();
        let mut revoked_after = None;
        for signer in parsed.signers(&candidate_keys)? {
            // Only the signature of a witness has a time.
            let key = &candidate_keys[signer.key];
            match signer.time_s {
                // A log can sign with such a key itself, under its own name (C2SP tlog-checkpoint).
                Some(_) if key.name() == checkpoint.origin => {}
                Some(_) if is_revoked_witness(key, keys, checkpoint.size) => {}
                // Several lines in the caller's file may describe the same witness. It counts only
                // once.
                Some(_) if counted_witness_keys.contains(&key) => {}
                Some(time_s) => {
                    counted_witness_keys.extend(key_lines_of_witness(key, keys));
                    witnesses.push(Cosigner { name: key.name().to_owned(), time_s });
                }
                None if key.trusted_until_size().is_some_and(|until| checkpoint.size > until) => {
                    revoked_after = key.trusted_until_size();
                }
                None => log_key_ids.push(key.id()),
            }
        }
        if log_key_ids.is_empty() {
            let origin = &checkpoint.origin;
            return Err(match revoked_after {
                Some(until) => integrity_error(format!(
                    "the key that signed {} entries of {origin} was revoked after {until}",
                    checkpoint.size
                )),
                None => Error::because(
                    Reason::UnknownSigner,
                    format!(
                        "no configured key has signed the checkpoint of {origin}; if the operator has rotated the \
                         signing key, confirm the new verifier key with them and add it"
                    ),
                ),
            });
        }
        Ok(VerifiedCheckpoint { checkpoint, note: note.to_owned(), log_key_ids, witnesses })
    }

    /// The signed checkpoint.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// The original text of the note.
    pub fn note(&self) -> &str {
        &self.note
    }

    /// The ids of the log keys with valid signatures. The ids are computed with the log's origin as
    /// the name.
    pub fn log_key_ids(&self) -> &[u32] {
        &self.log_key_ids
    }

    /// The id of a key that has signed before all configured ones. During a rotation the new key signs first, so the
    /// caller needs that key before the old one stops signing.
    pub fn newer_key_id(&self) -> Option<u32> {
        let note = Note::parse(&self.note).ok()?;
        let first = note.signatures().iter().find(|line| line.name == self.checkpoint.origin)?;
        Some(first.key_id).filter(|id| !self.log_key_ids.contains(id))
    }

    /// The configured witnesses with valid cosignatures.
    pub fn witnesses(&self) -> &[Cosigner] {
        &self.witnesses
    }
}

/// The lines of the witness with `key` in the caller's file. Lines with the same name or the same key
/// describe one witness. So a line can also belong to it through other lines: a witness that was
/// renamed has a line with its old key under both names, and may have a new key under the new name.
fn key_lines_of_witness<'k>(key: &'k VerifierKey, keys: &'k VerifierKeys) -> Vec<&'k VerifierKey> {
    let mut lines = vec![key];
    let mut next_index = 0;
    while let Some(known) = lines.get(next_index).copied() {
        for line in keys.witnesses() {
            let is_same = line.name() == known.name() || line.as_bytes() == known.as_bytes();
            if is_same && !lines.contains(&line) {
                lines.push(line);
            }
        }
        next_index += 1;
    }
    lines
}

/// Whether any line of this key in the caller's file revokes it for a checkpoint of `size` leaves.
fn is_revoked_witness(key: &VerifierKey, keys: &VerifierKeys, size: u64) -> bool {
    let revokes = |line: &VerifierKey| line.trusted_until_size().is_some_and(|until| size > until);
    keys.witnesses().any(|line| line.as_bytes() == key.as_bytes() && revokes(line))
}

/// The relation of a checkpoint to the one that the client held before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointRelation {
    /// Both have the same leaves.
    Same,
    /// The new checkpoint contains all leaves of the held one.
    Ahead,
    /// The held checkpoint contains all leaves of the new one. The response came from a replica
    /// that lags behind, or the receipt is older.
    Behind,
}

/// A consistency proof between two checkpoints of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsistencyProof {
    /// The size of the checkpoint that the client holds.
    pub held_size: u64,
    /// The path of RFC 9162 section 2.1.4 between the smaller and the larger of the two sizes.
    pub path: Vec<Hash>,
}

/// Compares the checkpoint `presented` with the one `held`. Two roots for one size are a fork. An invalid
/// proof between two sizes is a fork or a rollback. A missing proof, or one for another checkpoint, is
/// also refused, but is not evidence against the log.
pub fn compare(
    held: &Checkpoint,
    presented: &Checkpoint,
    proof: Option<&ConsistencyProof>,
) -> Result<CheckpointRelation> {
    if held.origin != presented.origin {
        let detail = format!(
            "{:?} is another log than {:?}, whose checkpoint you hold",
            presented.origin, held.origin
        );
        return Err(integrity_error(detail));
    }
    if let Some(proof) = proof.filter(|proof| proof.held_size != held.size) {
        return Err(integrity_error(format!(
            "the consistency proof is for a checkpoint of {} entries, but you hold one of {}",
            proof.held_size, held.size
        )));
    }
    let (old, new, relation) = match presented.size.cmp(&held.size) {
        Ordering::Equal
            if presented.root != held.root && !seeded_bug!("fork_of_one_size_passes") =>
        {
            let detail = format!("two roots for {} entries of {}: a fork", held.size, held.origin);
            return Err(integrity_error(detail));
        }
        Ordering::Equal if proof.is_none() => return Ok(CheckpointRelation::Same),
        Ordering::Equal => (held, presented, CheckpointRelation::Same),
        Ordering::Greater => (held, presented, CheckpointRelation::Ahead),
        Ordering::Less => (presented, held, CheckpointRelation::Behind),
    };
    let Some(proof) = proof else {
        return Err(integrity_error(format!(
            "no consistency proof connects the {} entries shown with the {} entries of the checkpoint \
             that you hold; request one for this checkpoint",
            presented.size, held.size
        )));
    };
    verify_consistency(old.size, &old.root, new.size, &new.root, &proof.path)?;
    Ok(relation)
}
