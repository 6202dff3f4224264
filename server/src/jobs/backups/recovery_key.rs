//! The recovery key, which opens the keys and settings in a backup. The server has only its public half.

use std::fmt;
use std::path::Path;

use age::pq::{Identity, Recipient};
use age::secrecy::ExposeSecret;
use blockdb::proof::VerifierKey;
use blockdb::unstable::Database;
use blockdb::unstable::backups::{ContentSignature, sha256_hex};
use blockdb::unstable::text::decode_text;
use blockdb::{Code, Error, Result};
use serde::{Deserialize, Serialize};

use crate::config::read_file;
use crate::jobs::protections::read_required_protections;

/// The file with the public half, in the folder of a server.
pub const PUBLIC_KEY_FILE: &str = "recovery.pub";
/// Begins a line with a signing key. For the program `age`, it is a comment.
const SIGNER_PREFIX: &str = "# signed by ";
const FILE_HEADER: &str = "# The recovery key of a BlockDB server. Keep all lines, and keep them secret on another machine.\n";

/// The secret half.
#[derive(Clone)]
pub struct RecoveryKey {
    identity: Identity,
    /// The signing keys that were not revoked when this key was made. They vouch for their successors.
    signers: Vec<VerifierKey>,
}

/// The public half. Of two of them, the greater one holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublicRecoveryKey {
    /// When it was made, in microseconds since 1970. This is later than the time of the key that it replaces.
    created_us: i64,
    /// The recipient of `age`.
    recipient: String,
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecoveryKey({})", self.id())
    }
}

impl RecoveryKey {
    /// Makes a key for `database`, which replaces `earlier`.
    pub fn generate(
        database: &Database,
        earlier: Option<&PublicRecoveryKey>,
    ) -> Result<(RecoveryKey, PublicRecoveryKey)> {
        let pairs = database.keys().recorded_key_pairs()?.into_iter();
        let signers = pairs.filter(|pair| pair.revocation.is_none()).map(|pair| pair.log).collect();
        let key = RecoveryKey { identity: Identity::generate(), signers };
        let now_us = database.host().clock.wall_us();
        let created_us = earlier.map_or(now_us, |it| now_us.max(it.created_us.saturating_add(1)));
        let public = PublicRecoveryKey { created_us, recipient: key.recipient() };
        Ok((key, public))
    }

    /// Reads the file at `path`. Errors never contain its text.
    pub fn read(path: &Path) -> Result<RecoveryKey> {
        let bytes = read_file("--recovery", &path.to_string_lossy())?;
        decode_text(&bytes).ok().and_then(|text| RecoveryKey::parse(&text)).ok_or_else(|| {
            Error::invalid(format!(
                "{} is not a whole recovery key; it needs the line AGE-SECRET-KEY-…, and each line `{SIGNER_PREFIX}…`",
                path.display()
            ))
        })
    }

    fn parse(text: &str) -> Option<RecoveryKey> {
        let lines = || text.lines().map(str::trim);
        let signers = lines().filter_map(|line| line.strip_prefix(SIGNER_PREFIX));
        let signers: Vec<_> =
            signers.map(|key| VerifierKey::parse(key).ok()).collect::<Option<_>>()?;
        let identity = lines().find_map(|line| line.parse().ok())?;
        (!signers.is_empty()).then_some(RecoveryKey { identity, signers })
    }

    /// The content of its file.
    pub fn to_text(&self) -> String {
        let signers: Vec<_> =
            self.signers.iter().map(|key| format!("{SIGNER_PREFIX}{key}\n")).collect();
        format!("{FILE_HEADER}{}{}\n", signers.concat(), self.identity.to_string().expose_secret())
    }

    /// A short name, which is no secret.
    pub fn id(&self) -> String {
        id_of(&self.recipient())
    }

    fn recipient(&self) -> String {
        self.identity.to_public().to_string()
    }

    /// Whether both keys were made for one database.
    pub fn has_same_database(&self, other: &RecoveryKey) -> bool {
        self.signers.first().map(VerifierKey::name) == other.signers.first().map(VerifierKey::name)
    }

    /// Decrypts `ciphertext`. Errors: `invalid_argument` if it is for another key, and `integrity_violation` if the
    /// database has not signed it.
    pub fn open(&self, ciphertext: &[u8], signature: &ContentSignature) -> Result<Vec<u8>> {
        let plaintext = age::decrypt(&self.identity, ciphertext);
        if let Err(age::DecryptError::NoMatchingKeys) = plaintext {
            return Err(Error::invalid("they are encrypted to another recovery key"));
        }
        let violation = |detail: String| Error::new(Code::IntegrityViolation, detail);
        signature.verify(ciphertext, &self.signers).map_err(|_| {
            violation("the database of this recovery key has not signed them".to_owned())
        })?;
        plaintext.map_err(|error| violation(format!("they cannot be decrypted: {error}")))
    }
}

impl PublicRecoveryKey {
    /// The key that holds for `database` in the server's folder `root`. The nodes of a cluster get it from the database.
    pub fn in_force(database: &Database, root: &Path) -> Result<Option<PublicRecoveryKey>> {
        Ok(PublicRecoveryKey::in_folder(root)?
            .max(read_required_protections(database)?.recovery_key))
    }

    /// The key in the server's folder `root`.
    pub fn in_folder(root: &Path) -> Result<Option<PublicRecoveryKey>> {
        let path = root.join(PUBLIC_KEY_FILE);
        if !path.try_exists().map_err(|error| Error::storage("read", &path, error))? {
            return Ok(None);
        }
        let key = serde_json::from_slice::<PublicRecoveryKey>(&read_file(
            "the recovery key",
            &path.to_string_lossy(),
        )?);
        let key = key.ok().filter(|key| key.recipient.parse::<Recipient>().is_ok());
        key.map(Some).ok_or_else(|| {
            Error::invalid(format!(
                "{} is damaged; delete it, because the database has a copy",
                path.display()
            ))
        })
    }

    /// The content of its file.
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).expect("a text and a number have a form in JSON") + "\n"
    }

    /// See [`RecoveryKey::id`].
    pub fn id(&self) -> String {
        id_of(&self.recipient)
    }

    /// Encrypts `plaintext`, so that only the secret half opens it.
    pub fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>> {
        let recipient: Recipient = self.recipient.parse().map_err(|error| {
            Error::invalid(format!("the recorded recovery key is invalid: {error}"))
        })?;
        age::encrypt(&recipient, plaintext)
            .map_err(|error| Error::new(Code::Internal, error.to_string()))
    }
}

fn id_of(recipient: &str) -> String {
    sha256_hex(recipient.as_bytes())[..16].to_owned()
}

#[cfg(test)]
mod tests {
    use blockdb::Db;
    use blockdb::unstable::system::{RealVfs, replace_file};

    use super::*;

    #[test]
    fn a_key_survives_an_editor_but_not_the_loss_of_a_line() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let (key, _) = RecoveryKey::generate(db.database(), None).unwrap();
        let path = dir.path().join("recovery.key");
        let read = |text: &str| {
            replace_file(&RealVfs, &path, text.as_bytes()).unwrap();
            RecoveryKey::read(&path)
        };
        let text = key.to_text();
        for saved in
            [format!("\u{feff}{text}"), text.replace('\n', " \r\n\r\n  "), text.trim().to_owned()]
        {
            assert_eq!(read(&saved).unwrap().to_text(), text);
        }
        for line in text.lines().skip(1) {
            let error = read(&text.replace(line, "")).unwrap_err();
            assert!(error.detail().contains("not a whole recovery key"), "{error}");
        }
    }

    #[test]
    fn a_new_key_holds_even_if_the_clock_has_gone_back() {
        let db = Db::open(":memory:").unwrap();
        let earlier = PublicRecoveryKey { created_us: i64::MAX - 1, recipient: "z".to_owned() };
        assert!(RecoveryKey::generate(db.database(), Some(&earlier)).unwrap().1 > earlier);
    }
}
