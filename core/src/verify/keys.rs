//! Verifies the signing keys. The records of the system collection must be signed by the keys, no
//! later revision may replace a key, and the files with the secrets must match the records. An
//! earlier key of the caller is enough after a rotation.

use std::path::{Path, PathBuf};

use crate::database::proofs::keyring::{self, KeyPair, REVOCATION_HEADER, record_key};
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::BodySlot;
use crate::proof::{KeyKind, LogName, Note, VerifierKey, VerifierKeys};
use crate::shard::state::CollectionView;
use crate::verify::evidence::ARG_VERIFIER_KEY;
use crate::verify::signatures::KnownKeys;
use crate::verify::{Fault, Verification, VerifyReport};

impl KnownKeys {
    /// The name of the database, with which its origins begin. `None` without recorded keys.
    pub(crate) fn database(&self) -> Option<&str> {
        // The lines of a revoked key have the longer names of single logs.
        let logs = self.recorded.as_ref()?.iter().filter(|key| key.kind() == KeyKind::Log);
        logs.map(VerifierKey::name).min_by_key(|name| name.len())
    }

    /// Whether the caller has only the keys of single logs of this database, and none for the collection `name`.
    pub(crate) fn excludes(&self, name: &str) -> bool {
        let Some((keys, database)) =
            self.trusted.as_ref().filter(|_| self.are_pinned).zip(self.database())
        else {
            return false;
        };
        let lines = || keys.iter().filter(|key| key.kind() == KeyKind::Log).map(VerifierKey::name);
        let is_of_log =
            |line: &str| line.strip_prefix(database).is_some_and(|it| it.starts_with('/'));
        lines().any(is_of_log)
            && lines().all(|line| line != database && LogName::of(line).collection() != name)
    }

    /// Adds a fault if the caller's keys are those of another database. Otherwise they would pass wherever nothing is
    /// signed, as after a restore without the signing keys.
    pub(crate) fn check_keys_match(&self, report: &mut VerifyReport) {
        let Some(keys) = self.trusted.as_ref().filter(|_| self.are_pinned && !self.are_unreadable)
        else {
            return;
        };
        let is_database_key = |key: &VerifierKey| {
            self.pairs.iter().any(|pair| pair.log.public_bytes() == key.public_bytes())
        };
        let is_decided = report.collections.iter().any(|it| it.signed_size.is_some())
            || report.faults.iter().any(|it| it.reason == Some(Reason::InvalidSignature));
        if !is_decided && !keys.iter().any(is_database_key) {
            let fault = Fault::new(
                ARG_VERIFIER_KEY,
                "invalid signature: none of the verifier keys is a signing key of this database",
            );
            report.faults.push(Fault { reason: Some(Reason::InvalidSignature), ..fault });
        }
    }

    /// Adds the successors of the caller's keys. The old key and the new one sign each rotation, so
    /// a caller who trusts the old key can verify signatures of the new one. The report names the
    /// new key, because only the operator can confirm the rotation.
    pub(crate) fn follow_rotations(&mut self, report: &mut VerifyReport) -> Result<()> {
        if !self.are_pinned {
            return Ok(());
        }
        let Some(trusted) = &mut self.trusted else { return Ok(()) };
        for (index, pair) in self.pairs.iter().enumerate() {
            // `verify_key_records` reports an invalid rotation.
            let Ok(Some(predecessor)) = check_rotation(pair, &self.pairs[..index]) else {
                continue;
            };
            let added = successor_keys(trusted, &predecessor.log, &pair.log)?;
            if added.is_empty() {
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
            let cose = match (&predecessor.cose, &pair.cose) {
                (Some(predecessor), Some(cose)) => successor_keys(trusted, predecessor, cose)?,
                _ => Vec::new(),
            };
            for key in added.into_iter().chain(cose) {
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
    let is_same = |line: &VerifierKey, key: &VerifierKey| {
        line.kind() == key.kind() && line.public_bytes() == key.public_bytes()
    };
    let needs_no_successor =
        |line: &VerifierKey| is_same(line, new) || (is_same(line, old) && line.until().is_some());
    if trusted.iter().any(needs_no_successor) {
        return Ok(Vec::new());
    }
    let lines = trusted.iter().filter(|line| is_same(line, old) && new.covers(line.name()));
    lines.map(|line| new.for_origin(line.name())).collect()
}

impl Verification<'_> {
    /// Verifies the records of the keys.
    pub(crate) fn verify_key_records(
        &self,
        keys: &KnownKeys,
        report: &mut VerifyReport,
    ) -> Result<()> {
        if self.database.parent.is_some() {
            // The verification of group 0 checks them.
            return Ok(());
        }
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system_id];
        let pairs = &keys.pairs;
        for (index, pair) in pairs.iter().enumerate() {
            let (earlier_pairs, later_pairs) = (&pairs[..index], &pairs[index + 1..]);
            let result = check_number(pair, index, &pairs[0])
                .and_then(|()| check_rotation(pair, earlier_pairs).map(drop))
                .and_then(|()| check_revocation(pair, later_pairs))
                .and_then(|()| check_revisions(system, pair));
            let Err(error) = result else { continue };
            if error.place().is_some() {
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
        if self.database.parent.is_some() {
            return Ok(());
        }
        let vfs = &*self.shard.env.host.vfs;
        let dir = &self.shard.env.dir;
        let folder = keyring::key_folder(dir);
        // No folder: the secrets are stored elsewhere.
        let Ok(entries) = vfs.list(&folder) else { return Ok(()) };
        let mut key_files: Vec<(PathBuf, u32, &VerifierKey)> = Vec::new();
        for pair in &keys.pairs {
            let [log, cose] = keyring::key_paths(dir, pair.number);
            key_files.push((log, pair.number, &pair.log));
            key_files.extend(pair.cose.iter().map(|key| (cose.clone(), pair.number, key)));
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
        let newest = keys.pairs.last().map(|pair| pair.number);
        for (path, ..) in key_files.iter().filter(|(_, number, _)| Some(*number) == newest) {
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
            let advice = match cfg!(windows) {
                true => "remove their permissions with `icacls`",
                false => "set its mode to 0600",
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
fn check_number(pair: &KeyPair, index: usize, first: &KeyPair) -> Result<()> {
    if pair.number as usize != index + 1 {
        return Err(integrity_error(format!("number {} is missing", index + 1)));
    }
    let mut names = std::iter::once(&pair.log).chain(&pair.cose).map(VerifierKey::name);
    match names.all(|name| name == first.log.name()) {
        true => Ok(()),
        false => Err(integrity_error("its name differs from that of the first key")),
    }
}

/// Checks that a key pair after the first is signed by itself and by one of the `earlier` ones, and returns that one.
/// It is the last one, unless that was lost.
fn check_rotation<'p>(pair: &KeyPair, earlier: &'p [KeyPair]) -> Result<Option<&'p KeyPair>> {
    let note = match (earlier.is_empty(), &pair.rotation) {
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
    for (index, signer) in earlier.iter().enumerate().rev() {
        // The newest key signs a revocation. So one by a key in between is from before this rotation.
        let was_revoked =
            signer.revocation.is_some() && check_revocation(signer, &earlier[index + 1..]).is_ok();
        if !was_revoked && note.signers(&[signer.log.clone(), pair.log.clone()])?.len() == 2 {
            return Ok(Some(signer));
        }
    }
    Err(integrity_error("its rotation is not signed by the key before and by itself"))
}

/// Checks that the revocations are signed by later keys.
fn check_revocation(pair: &KeyPair, later_pairs: &[KeyPair]) -> Result<()> {
    let header = format!("{REVOCATION_HEADER}\n{}\n{}\n", pair.log.name(), pair.log);
    let later: Vec<VerifierKey> = later_pairs.iter().map(|pair| pair.log.clone()).collect();
    for note in pair.revocations() {
        let note = Note::parse(note)?;
        if !note.text().starts_with(&header) {
            return Err(integrity_error("its revocation statement is about another key"));
        }
        if note.signers(&later)?.is_empty() {
            return Err(integrity_error("its revocation is not signed by a later key"));
        }
    }
    Ok(())
}

/// Checks that later revisions of the record only add a revocation.
fn check_revisions(system: &CollectionView, pair: &KeyPair) -> Result<()> {
    for leaf in system.history(record_key(pair.number).as_bytes())? {
        let BodySlot::Live { body, .. } = leaf.slot else { continue };
        let earlier = KeyPair::from_document(&Document::from_canonical(body)?)?;
        let is_same = earlier.log == pair.log
            && earlier.cose == pair.cose
            && earlier.rotation == pair.rotation
            && (earlier.revocation.is_none() || earlier.revocations().eq(pair.revocations()));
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
#[cfg(not(explored))]
mod tests {
    use super::*;
    use crate::proof::keys::sign_statement;
    use crate::proof::{KeyKind, SigningKey};

    fn key(seed: u8) -> VerifierKey {
        SigningKey::from_seed("n/d", KeyKind::Log, &[seed; 32]).unwrap().verifier()
    }

    #[test]
    fn an_earlier_key_signs_a_rotation_in_the_place_of_a_lost_one_unless_it_was_revoked() {
        let secret = |seed| SigningKey::from_seed("n/d", KeyKind::Log, &[seed; 32]).unwrap();
        let pair = |seed: u8| KeyPair {
            number: seed.into(),
            log: key(seed),
            cose: None,
            created_us: 0,
            overlap_until_us: 0,
            rotation: None,
            revocation: None,
            more_revocations: Vec::new(),
        };
        let signer_of = |signer: u8, revoker: Option<u8>| {
            let mut third = pair(3);
            let rotation = sign_statement(&third.rotation_text(), &[&secret(signer), &secret(3)]);
            third.rotation = Some(rotation.unwrap().to_string());
            let text = format!("{REVOCATION_HEADER}\nn/d\n{}\n", key(1));
            let revoke = |seed| sign_statement(&text, &[&secret(seed)]).unwrap().to_string();
            let earlier = [KeyPair { revocation: revoker.map(revoke), ..pair(1) }, pair(2)];
            check_rotation(&third, &earlier).ok().flatten().map(|signer| signer.number)
        };
        assert_eq!(signer_of(2, None), Some(2));
        assert_eq!(signer_of(1, None), Some(1));
        assert_eq!(signer_of(1, Some(3)), Some(1));
        assert_eq!(signer_of(1, Some(2)), None);
        assert_eq!(signer_of(9, None), None);
    }

    #[test]
    fn the_successor_of_a_trusted_key_is_trusted_unless_the_key_was_revoked() {
        let (old, new) = (key(1), key(2));
        let added =
            |lines: &str| successor_keys(&VerifierKeys::parse(lines).unwrap(), &old, &new).unwrap();
        assert_eq!(added(&old.to_string()), std::slice::from_ref(&new));
        let of_events = |key: &VerifierKey| key.for_origin("n/d/events").unwrap();
        assert_eq!(added(&of_events(&old).to_string()), [of_events(&new)]);
        for lines in [format!("{old} until 9"), format!("{old}\n{new}"), key(3).to_string()] {
            assert!(added(&lines).is_empty(), "{lines}");
        }
    }
}
