//! Verifies the signing keys. The records of the system collection must be signed by the keys, no
//! later revision may replace a key, and the files with the secrets must match the records. An
//! earlier key of the caller is enough after a rotation.

use std::path::{Path, PathBuf};

use crate::database::proofs::keyring::{self, KeyPair, REVOCATION_HEADER, key_pair_record_key};
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::LedgerBodySlot;
use crate::proof::{KeyKind, LogName, Note, VerifierKey, VerifierKeys};
use crate::shard::state::CollectionView;
use crate::verify::evidence::VERIFIER_KEY_ARGUMENT_NAME;
use crate::verify::signatures::KnownKeys;
use crate::verify::{Fault, Verification, VerifyReport};

impl KnownKeys {
    /// The name of the database, with which its origins begin. `None` without recorded keys.
    pub(crate) fn database_name(&self) -> Option<&str> {
        // The lines of a revoked key have the longer names of single logs.
        let logs = self.recorded_keys.as_ref()?.iter().filter(|key| key.kind() == KeyKind::Log);
        logs.map(VerifierKey::name).min_by_key(|name| name.len())
    }

    /// Whether the caller has only the keys of single logs of this database, and none for the collection `name`.
    pub(crate) fn caller_lacks_key_for(&self, name: &str) -> bool {
        let Some((keys, database_name)) =
            self.trusted.as_ref().filter(|_| self.are_from_caller).zip(self.database_name())
        else {
            return false;
        };
        let log_key_names =
            || keys.iter().filter(|key| key.kind() == KeyKind::Log).map(VerifierKey::name);
        let is_single_log_key = |key_name: &str| {
            key_name.strip_prefix(database_name).is_some_and(|it| it.starts_with('/'))
        };
        log_key_names().any(is_single_log_key)
            && log_key_names().all(|key_name| {
                key_name != database_name && LogName::of(key_name).collection() != name
            })
    }

    /// Adds a fault if the caller's keys are those of another database. Otherwise they would pass wherever nothing is
    /// signed, as after a restore without the signing keys.
    pub(crate) fn check_keys_match(&self, report: &mut VerifyReport) {
        let Some(keys) = self
            .trusted
            .as_ref()
            .filter(|_| self.are_from_caller && !self.are_recorded_keys_unreadable)
        else {
            return;
        };
        let is_database_key = |key: &VerifierKey| {
            self.recorded_key_pairs.iter().any(|pair| pair.log.public_bytes() == key.public_bytes())
        };
        let has_signature_result = report.collections.iter().any(|it| it.signed_size.is_some())
            || report.faults.iter().any(|it| it.reason == Some(Reason::InvalidSignature));
        if !has_signature_result && !keys.iter().any(is_database_key) {
            let fault = Fault::new(
                VERIFIER_KEY_ARGUMENT_NAME,
                "invalid signature: none of the verifier keys is a signing key of this database",
            );
            report.faults.push(Fault { reason: Some(Reason::InvalidSignature), ..fault });
        }
    }

    /// Adds the successors of the caller's keys. The old key and the new one sign each rotation, so
    /// a caller who trusts the old key can verify signatures of the new one. The report names the
    /// new key, because only the operator can confirm the rotation.
    pub(crate) fn follow_rotations(&mut self, report: &mut VerifyReport) -> Result<()> {
        if !self.are_from_caller {
            return Ok(());
        }
        let Some(trusted) = &mut self.trusted else { return Ok(()) };
        for (index, pair) in self.recorded_key_pairs.iter().enumerate() {
            // `verify_key_records` reports an invalid rotation.
            let Ok(Some(predecessor)) = check_rotation(pair, &self.recorded_key_pairs[..index])
            else {
                continue;
            };
            let new_log_keys = successor_keys(trusted, &predecessor.log, &pair.log)?;
            if new_log_keys.is_empty() {
                continue;
            }
            report.not_checked.push(format!(
                "whether the operator replaced signing key {:08x} by {:08x} at {}: both keys signed \
                 the rotation, so signatures of the new key were accepted. If the operator confirms \
                 it, add the new key to your verifier keys: {}",
                predecessor.log.id(),
                pair.log.id(),
                Timestamp::from_micros(pair.created_us),
                pair.log
            ));
            let new_cose_keys = match (&predecessor.cose, &pair.cose) {
                (Some(old_cose_key), Some(new_cose_key)) => {
                    successor_keys(trusted, old_cose_key, new_cose_key)?
                }
                _ => Vec::new(),
            };
            for key in new_log_keys.into_iter().chain(new_cose_keys) {
                trusted.push(key)?;
            }
        }
        Ok(())
    }
}

/// The lines that `trusted` needs for `new`: one for each line of `old`, with the same name. Empty if
/// `trusted` already contains the new key, or if it lists the old one as revoked.
fn successor_keys(
    trusted: &VerifierKeys,
    old: &VerifierKey,
    new: &VerifierKey,
) -> Result<Vec<VerifierKey>> {
    let is_same = |trusted_key: &VerifierKey, key: &VerifierKey| {
        trusted_key.kind() == key.kind() && trusted_key.public_bytes() == key.public_bytes()
    };
    let needs_no_successor = |trusted_key: &VerifierKey| {
        is_same(trusted_key, new)
            || (is_same(trusted_key, old) && trusted_key.trusted_until_size().is_some())
    };
    if trusted.iter().any(needs_no_successor) {
        return Ok(Vec::new());
    }
    let matching_keys = trusted
        .iter()
        .filter(|trusted_key| is_same(trusted_key, old) && new.covers(trusted_key.name()));
    matching_keys.map(|trusted_key| new.for_origin(trusted_key.name())).collect()
}

impl Verification<'_> {
    /// Verifies the records of the keys.
    pub(crate) fn verify_key_records(
        &self,
        keys: &KnownKeys,
        report: &mut VerifyReport,
    ) -> Result<()> {
        if self.database.group_zero.is_some() {
            // The verification of group 0 checks them.
            return Ok(());
        }
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system_collection_id];
        let pairs = &keys.recorded_key_pairs;
        for (index, pair) in pairs.iter().enumerate() {
            let (earlier_pairs, later_pairs) = (&pairs[..index], &pairs[index + 1..]);
            let result = check_key_number(pair, index, &pairs[0])
                .and_then(|()| check_rotation(pair, earlier_pairs).map(drop))
                .and_then(|()| check_revocation(pair, later_pairs))
                .and_then(|()| check_revisions(system, pair));
            let Err(error) = result else { continue };
            if error.file_and_offset().is_some() {
                // The ledger or a table is damaged. The verification of that file reports it.
                continue;
            }
            let detail = format!("the record of signing key {}: {}", pair.number, error.detail());
            report.faults.push(Fault::in_file(system, system.collection.dir.clone(), None, detail));
        }
        Ok(())
    }

    /// Verifies the files in the key folder.
    pub(crate) fn verify_key_files(
        &self,
        keys: &KnownKeys,
        report: &mut VerifyReport,
    ) -> Result<()> {
        if self.database.group_zero.is_some() {
            return Ok(());
        }
        let vfs = &*self.shard.env.host.vfs;
        let dir = &self.shard.env.dir;
        let folder = keyring::key_folder(dir);
        // No folder: the secrets are stored elsewhere.
        let Ok(entries) = vfs.list(&folder) else { return Ok(()) };
        let mut key_files: Vec<(PathBuf, u32, &VerifierKey)> = Vec::new();
        for pair in &keys.recorded_key_pairs {
            let [checkpoint_key_path, cose_key_path] = keyring::key_paths(dir, pair.number);
            key_files.push((checkpoint_key_path, pair.number, &pair.log));
            key_files.extend(pair.cose.iter().map(|key| (cose_key_path.clone(), pair.number, key)));
        }
        for entry in &entries {
            let path = folder.join(&entry.name);
            match key_files.iter().find(|(file, ..)| *file == path) {
                Some((_, number, key)) => self.verify_key_file(&path, *number, key, report),
                // The file belongs to a key that is being created, or a crash came before the key
                // was recorded.
                None if is_key_file(&entry.name) => {}
                None => {
                    report.not_checked.push(format!("{}: not a file of BlockDB", path.display()));
                }
            }
        }
        let newest_number = keys.recorded_key_pairs.last().map(|pair| pair.number);
        for (path, ..) in key_files.iter().filter(|(_, number, _)| Some(*number) == newest_number) {
            if entries.iter().all(|entry| folder.join(&entry.name) != *path) {
                report.not_checked.push(format!("{}: the signing key is missing", path.display()));
            }
        }
        Ok(())
    }

    fn verify_key_file(
        &self,
        path: &Path,
        number: u32,
        key: &VerifierKey,
        report: &mut VerifyReport,
    ) {
        let vfs = &*self.shard.env.host.vfs;
        if matches!(vfs.is_private(path), Ok(Some(false))) {
            let advice = if cfg!(windows) {
                "remove their permissions with `icacls`"
            } else {
                "set its mode to 0600"
            };
            report.not_checked.push(format!(
                "{}: other users can read the signing key; {advice}",
                path.display()
            ));
        }
        let detail = match keyring::read_key(vfs, path, key.name(), key.kind()) {
            Ok(Some(secret)) if secret.verifier() == *key => return,
            Ok(Some(_)) => format!("it is not signing key {number} of the system collection"),
            Ok(None) => return,
            Err(error) if error.code() == Code::InvalidArgument => error.detail().to_owned(),
            // An auditor does not need read access to the secrets.
            Err(error) => {
                report.not_checked.push(format!("{}: {}", path.display(), error.detail()));
                return;
            }
        };
        report.faults.push(Fault::new(path, detail));
    }
}

fn is_key_file(name: &str) -> bool {
    let stem = name.strip_suffix(".key").or_else(|| name.strip_suffix(".tmp"));
    let number = stem.and_then(|stem| stem.strip_prefix("log-").or(stem.strip_prefix("cose-")));
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

fn integrity_error(detail: impl Into<String>) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}

/// Numbers start at 1 without gaps, and all keys have one name.
fn check_key_number(pair: &KeyPair, index: usize, first: &KeyPair) -> Result<()> {
    if pair.number as usize != index + 1 {
        return Err(integrity_error(format!("number {} is missing", index + 1)));
    }
    let mut names = std::iter::once(&pair.log).chain(&pair.cose).map(VerifierKey::name);
    if names.all(|name| name == first.log.name()) {
        Ok(())
    } else {
        Err(integrity_error("its name differs from that of the first key"))
    }
}

/// Checks that a key pair after the first is signed by itself and by one of `earlier_pairs`, and returns
/// that one. It is the last one, unless that was lost.
fn check_rotation<'p>(pair: &KeyPair, earlier_pairs: &'p [KeyPair]) -> Result<Option<&'p KeyPair>> {
    let note = match (earlier_pairs.is_empty(), &pair.rotation) {
        (true, None) => return Ok(None),
        (false, Some(note)) => Note::parse(note)?,
        (true, Some(_)) => {
            return Err(integrity_error("the first key must not have a rotation statement"));
        }
        (false, None) => return Err(integrity_error("its rotation statement is missing")),
    };
    if note.text() != pair.rotation_text() {
        return Err(integrity_error("its rotation statement does not match the record"));
    }
    for (index, signer) in earlier_pairs.iter().enumerate().rev() {
        // The newest key signs a revocation. So one by a key in between is from before this rotation.
        let was_revoked = signer.revocation.is_some()
            && check_revocation(signer, &earlier_pairs[index + 1..]).is_ok();
        if !was_revoked && note.signers(&[signer.log.clone(), pair.log.clone()])?.len() == 2 {
            return Ok(Some(signer));
        }
    }
    Err(integrity_error("its rotation is not signed by the key before and by itself"))
}

/// Checks that the revocations are signed by later keys.
fn check_revocation(pair: &KeyPair, later_pairs: &[KeyPair]) -> Result<()> {
    let header = format!("{REVOCATION_HEADER}\n{}\n{}\n", pair.log.name(), pair.log);
    let later_keys: Vec<VerifierKey> = later_pairs.iter().map(|pair| pair.log.clone()).collect();
    for note in pair.revocations() {
        let note = Note::parse(note)?;
        if !note.text().starts_with(&header) {
            return Err(integrity_error("its revocation statement is about another key"));
        }
        if note.signers(&later_keys)?.is_empty() {
            return Err(integrity_error("its revocation is not signed by a later key"));
        }
    }
    Ok(())
}

/// Checks that later revisions of the record only add a revocation.
fn check_revisions(system: &CollectionView, pair: &KeyPair) -> Result<()> {
    for leaf in system.history(key_pair_record_key(pair.number).as_bytes())? {
        let LedgerBodySlot::Live { body, .. } = leaf.body_slot else { continue };
        let earlier_revision = KeyPair::from_document(&Document::from_canonical(body)?)?;
        let is_same = earlier_revision.log == pair.log
            && earlier_revision.cose == pair.cose
            && earlier_revision.rotation == pair.rotation
            && (earlier_revision.revocation.is_none()
                || earlier_revision.revocations().eq(pair.revocations()));
        if !is_same {
            let revision = leaf.revision.unwrap_or(1);
            return Err(integrity_error(format!(
                "its revision {revision} has another key or statement"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::proof::keys::sign_statement;
    use crate::proof::{KeyKind, SigningKey};

    fn verifier_key(seed: u8) -> VerifierKey {
        SigningKey::from_seed("n/d", KeyKind::Log, &[seed; 32]).unwrap().verifier()
    }

    #[test]
    fn an_earlier_key_signs_a_rotation_in_the_place_of_a_lost_one_unless_it_was_revoked() {
        let signing_key = |seed| SigningKey::from_seed("n/d", KeyKind::Log, &[seed; 32]).unwrap();
        let pair = |seed: u8| KeyPair {
            number: seed.into(),
            log: verifier_key(seed),
            cose: None,
            created_us: 0,
            overlap_until_us: 0,
            rotation: None,
            revocation: None,
            more_revocations: Vec::new(),
        };
        let rotation_signer = |signer: u8, revoker: Option<u8>| {
            let mut third = pair(3);
            let rotation =
                sign_statement(&third.rotation_text(), &[&signing_key(signer), &signing_key(3)]);
            third.rotation = Some(rotation.unwrap().to_string());
            let text = format!("{REVOCATION_HEADER}\nn/d\n{}\n", verifier_key(1));
            let revoke = |seed| sign_statement(&text, &[&signing_key(seed)]).unwrap().to_string();
            let earlier = [KeyPair { revocation: revoker.map(revoke), ..pair(1) }, pair(2)];
            check_rotation(&third, &earlier).ok().flatten().map(|signer| signer.number)
        };
        assert_eq!(rotation_signer(2, None), Some(2));
        assert_eq!(rotation_signer(1, None), Some(1));
        assert_eq!(rotation_signer(1, Some(3)), Some(1));
        assert_eq!(rotation_signer(1, Some(2)), None);
        assert_eq!(rotation_signer(9, None), None);
    }

    #[test]
    fn the_successor_of_a_trusted_key_is_trusted_unless_the_key_was_revoked() {
        let (old, new) = (verifier_key(1), verifier_key(2));
        let added_keys =
            |lines: &str| successor_keys(&VerifierKeys::parse(lines).unwrap(), &old, &new).unwrap();
        assert_eq!(added_keys(&old.to_string()), std::slice::from_ref(&new));
        let for_events_log = |key: &VerifierKey| key.for_origin("n/d/events").unwrap();
        assert_eq!(added_keys(&for_events_log(&old).to_string()), [for_events_log(&new)]);
        for lines in
            [format!("{old} until 9"), format!("{old}\n{new}"), verifier_key(3).to_string()]
        {
            assert!(added_keys(&lines).is_empty(), "{lines}");
        }
    }
}
