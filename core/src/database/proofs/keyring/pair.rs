//! The public keys of a database. Each pair is a record of the system collection.

use super::source::SecretKeys;
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::proof::{KeyKind, VerifierKey};

/// Prefix of the keys of system records about signing keys.
pub(crate) const KEY_PAIR_RECORD_PREFIX: &str = "signing/";
const ROTATION_HEADER: &str = "blockdb/rotation@1";

/// One pair of keys, as recorded in the system collection.
#[derive(Clone, Debug)]
pub struct KeyPair {
    /// Numbers start at 1.
    pub number: u32,
    /// The key for checkpoints.
    pub log: VerifierKey,
    /// The key for COSE receipts.
    pub cose: Option<VerifierKey>,
    /// When it was recorded, microseconds since the epoch.
    pub created_us: i64,
    /// Until this time the previous pair signs too, in microseconds since the epoch.
    pub overlap_until_us: i64,
    /// The statement signed by the previous pair and this one; absent for the first pair. If the previous pair was
    /// lost, an earlier one has signed instead.
    pub rotation: Option<String>,
    /// The statement by which a later key revoked this pair.
    pub revocation: Option<String>,
    /// Further statements, if a single one cannot name all logs.
    pub more_revocations: Vec<String>,
}

impl KeyPair {
    pub(super) fn from_secrets(number: u32, secrets: &SecretKeys, created_us: i64) -> Self {
        KeyPair {
            number,
            log: secrets.log_signer.verifier(),
            cose: secrets.cose_signer.as_ref().map(|cose| cose.verifier()),
            created_us,
            overlap_until_us: created_us,
            rotation: None,
            revocation: None,
            more_revocations: Vec::new(),
        }
    }

    /// All statements by which a later key revoked this pair.
    pub(crate) fn revocations(&self) -> impl Iterator<Item = &str> {
        self.revocation.iter().chain(&self.more_revocations).map(String::as_str)
    }

    /// The text that both keys sign when this pair replaces another.
    pub(crate) fn rotation_text(&self) -> String {
        let cose = self.cose.as_ref().map(|key| format!("{key}\n")).unwrap_or_default();
        let until = Timestamp::from_micros(self.overlap_until_us);
        let name = self.log.name();
        let log = &self.log;
        format!("{ROTATION_HEADER}\n{name}\n{}\n{until}\n{log}\n{cose}", self.number)
    }

    pub(super) fn to_document(&self) -> Result<Document> {
        let time_value = |us: i64| Value::Timestamp(Timestamp::from_micros(us));
        let mut object = Object::new();
        object.insert("number", Value::Int(i64::from(self.number)));
        object.insert("log", Value::String(self.log.to_string()));
        if let Some(cose) = &self.cose {
            object.insert("cose", Value::String(cose.to_string()));
        }
        object.insert("created_at", time_value(self.created_us));
        if let Some(rotation) = &self.rotation {
            object.insert("overlap_until", time_value(self.overlap_until_us));
            object.insert("rotation", Value::String(rotation.clone()));
        }
        if let Some(revocation) = &self.revocation {
            object.insert("revocation", Value::String(revocation.clone()));
        }
        if !self.more_revocations.is_empty() {
            let more = self.more_revocations.iter().cloned().map(Value::String);
            object.insert("more_revocations", Value::Array(more.collect()));
        }
        Document::from_value(&object)
    }

    pub(crate) fn from_document(document: &Document) -> Result<Self> {
        let malformed_error = |field: &str| {
            Error::new(
                Code::Corrupt,
                format!("system collection: invalid {field} of a signing key"),
            )
        };
        let object = document.try_to_object()?;
        let read_text = |field: &str| match object.get(field) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(_) => Err(malformed_error(field)),
        };
        let read_time_us = |field: &str| match object.get(field) {
            Some(Value::Timestamp(time)) => Ok(Some(time.micros())),
            None => Ok(None),
            Some(_) => Err(malformed_error(field)),
        };
        let read_verifier_key = |field: &str, kind: KeyKind| -> Result<Option<VerifierKey>> {
            let Some(text) = read_text(field)? else { return Ok(None) };
            let key = VerifierKey::parse(&text).map_err(|_| malformed_error(field))?;
            (key.kind() == kind).then_some(Some(key)).ok_or_else(|| malformed_error(field))
        };
        let number = match object.get("number") {
            Some(Value::Int(number)) => u32::try_from(*number).ok().filter(|number| *number > 0),
            _ => None,
        };
        let created_us =
            read_time_us("created_at")?.ok_or_else(|| malformed_error("created_at"))?;
        let more_revocations = match object.get("more_revocations") {
            None => Vec::new(),
            Some(Value::Array(more)) => {
                let more = more.iter().map(|value| value.as_str().map(str::to_owned));
                more.collect::<Option<_>>().ok_or_else(|| malformed_error("more_revocations"))?
            }
            Some(_) => return Err(malformed_error("more_revocations")),
        };
        Ok(KeyPair {
            number: number.ok_or_else(|| malformed_error("number"))?,
            log: read_verifier_key("log", KeyKind::Log)?.ok_or_else(|| malformed_error("log"))?,
            cose: read_verifier_key("cose", KeyKind::Cose)?,
            created_us,
            overlap_until_us: read_time_us("overlap_until")?.unwrap_or(created_us),
            rotation: read_text("rotation")?,
            revocation: read_text("revocation")?,
            more_revocations,
        })
    }
}

/// The new key for checkpoints in a [`KeyPair::rotation_text`]. `None` for any other text.
pub(super) fn key_of_rotation(text: &str) -> Option<VerifierKey> {
    match text.lines().collect::<Vec<_>>()[..] {
        [ROTATION_HEADER, _name, _number, _until, log, ..] => VerifierKey::parse(log).ok(),
        _ => None,
    }
}

/// The key of the system record of pair `number`.
pub(crate) fn key_pair_record_key(number: u32) -> String {
    format!("{KEY_PAIR_RECORD_PREFIX}{number}")
}
