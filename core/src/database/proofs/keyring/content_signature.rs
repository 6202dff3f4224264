//! Signs content that is stored outside the database, for a reader that knows only an earlier signing key.

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::KeyManager;
use super::pair::key_of_rotation;
use crate::error::{Code, Error, Result};
use crate::proof::keys::sign_statement;
use crate::proof::{Note, VerifierKey};
use crate::text::hex;

const CONTENT_HEADER: &str = "blockdb/content@1";

/// A signature of the newest key, with the rotations that lead to this key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContentSignature {
    note: String,
    /// Oldest first.
    rotations: Vec<String>,
}

impl KeyManager<'_> {
    /// Signs `content`. Errors: `not_found` if the newest key is missing.
    pub fn sign_content(&self, content: &[u8]) -> Result<ContentSignature> {
        let keyring = self.require_keyring()?;
        let secrets = keyring.newest_secrets().ok_or_else(|| {
            let id = keyring.newest().log.id();
            Error::new(Code::NotFound, format!("the signing key {id:08x} is missing"))
        })?;
        Ok(ContentSignature {
            note: sign_statement(&statement(content), &[&*secrets.log_signer])?.to_string(),
            rotations: keyring.pairs().iter().filter_map(|pair| pair.rotation.clone()).collect(),
        })
    }
}

impl ContentSignature {
    /// Returns `integrity_violation` unless one of `known_keys`, or a successor of one, has signed `content`.
    pub fn verify(&self, content: &[u8], known_keys: &[VerifierKey]) -> Result<()> {
        let mut trusted_keys = known_keys.to_vec();
        for rotation in &self.rotations {
            let rotation = Note::parse(rotation)?;
            if !rotation.signers(&trusted_keys)?.is_empty() {
                trusted_keys.extend(key_of_rotation(rotation.text()));
            }
        }
        let note = Note::parse(&self.note)?;
        if note.text() == statement(content) && !note.signers(&trusted_keys)?.is_empty() {
            return Ok(());
        }
        Err(Error::new(Code::IntegrityViolation, "no trusted key has signed this content"))
    }
}

fn statement(content: &[u8]) -> String {
    format!("{CONTENT_HEADER}\n{}\n", hex(digest(&SHA256, content).as_ref()))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Db, KeySource};

    #[test]
    fn a_known_key_vouches_for_its_successors_and_for_no_other_key() {
        let dir = tempfile::tempdir().unwrap();
        let [db, other] = ["own", "other"].map(|name| Db::open(dir.path().join(name)).unwrap());
        for db in [&db, &other, &db, &other] {
            db.rotate_key_with(&KeySource::Folder, Duration::ZERO).unwrap();
        }
        let [signature, foreign] =
            [&db, &other].map(|db| db.database().keys().sign_content(b"settings").unwrap());
        for pair in db.key_pairs().unwrap() {
            signature.verify(b"settings", &[pair.log]).unwrap();
        }

        let first_key = [db.key_pairs().unwrap().remove(0).log];
        let mut with_gap = signature.clone();
        with_gap.rotations.remove(0);
        let rotations = [signature.rotations.clone(), foreign.rotations.clone()].concat();
        let grafted = ContentSignature { rotations, ..foreign.clone() };
        for (signature, content) in [
            (signature, "other settings"),
            (foreign, "settings"),
            (with_gap, "settings"),
            (grafted, "settings"),
        ] {
            let error = signature.verify(content.as_bytes(), &first_key).unwrap_err();
            assert_eq!(error.code(), Code::IntegrityViolation, "{signature:?}");
        }
    }
}
