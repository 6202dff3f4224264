//! Receipts, which third parties verify without a database, and the administration of the signing keys.

use std::sync::Arc;

use serde::Serialize;

use crate::access::{AUDIT_COLLECTION_NAME, AuditEvent, AuditLog, AuditOutcome};
use crate::api::Db;
use crate::api::record::Record;
use crate::database::Database;
use crate::database::proofs::keyring::{KEY_OVERLAP_DEFAULT, KeyPair, KeySource};
use crate::document::{Document, Object};
use crate::error::{Code, Error, Result};
use crate::proof::{
    Assessment, CheckOptions, CheckpointRelation, CoseStatus, Reader, Receipt, Replacement,
    Verdict, VerifierKey, VerifierKeys,
};

/// The facts that a receipt has proven. A receipt cannot prove that a record is the newest revision of its
/// key.
#[derive(Clone, Debug, PartialEq)]
pub struct Checked {
    /// The origin of the log: `<name>/<database>/<collection>`.
    pub origin: String,
    /// The collection, which is the last part of the origin. Compare it with the expected one.
    pub collection: String,
    /// The record. Compare its key with the expected one. If the receipt does not disclose the document,
    /// `document` is empty and `body_matches` is false.
    pub record: Record,
    /// Number of leaves of the signed checkpoint.
    pub size: u64,
    /// Number of configured witnesses that have cosigned the checkpoint.
    pub witnesses: usize,
    /// True if the receipt discloses the document, which then matches the commitment in the leaf.
    pub body_matches: bool,
    /// Result for the COSE receipt: `absent`, `path_holds` (the proof is valid, but no key was given to
    /// verify its signature) or `signed`.
    pub cose: &'static str,
    /// Number of the record's block, if the receipt proves it.
    pub block: Option<u64>,
    /// Relation of the receipt's checkpoint to the one that the caller already had: `same`, `ahead` or
    /// `behind`.
    pub since: Option<&'static str>,
    /// Which log this one replaces, and whether it continues it. `None` for the first log of a name.
    pub replaces: Option<Replacement>,
    /// What is proven and what is not. Show its warnings to the user.
    pub assessment: Assessment,
}

impl Checked {
    /// The result of a check that a [`Reader`] has made.
    pub fn of(verdict: Verdict, assessment: Assessment) -> Result<Checked> {
        let leaf = &verdict.leaf;
        let document = match &verdict.body {
            Some(body) => Document::from_canonical(body.clone().into())
                .map_err(|error| integrity_error(format!("body: {}", error.detail())))?,
            None => Document::from_value(&Object::new())?,
        };
        Ok(Checked {
            collection: verdict.collection.clone(),
            record: Record::from_proven_leaf(&verdict.collection, verdict.key, leaf, document),
            origin: verdict.origin,
            size: verdict.size,
            witnesses: verdict.witnesses.len(),
            body_matches: verdict.body_matches,
            cose: match verdict.cose {
                CoseStatus::Absent => "absent",
                CoseStatus::PathHolds => "path_holds",
                CoseStatus::Signed => "signed",
            },
            block: verdict.block.map(|header| header.id),
            since: verdict.since.map(checkpoint_relation_name),
            replaces: verdict.replaces,
            assessment,
        })
    }

    /// Formats the result as one JSON object on one line.
    pub fn to_json(&self) -> String {
        #[derive(Serialize)]
        struct CheckedJson<'a> {
            collection: &'a str,
            origin: &'a str,
            in_the_log: bool,
            size: u64,
            witnesses: usize,
            body_matches: bool,
            cose: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            block: Option<u64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            since: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            replaces: Option<String>,
            record: serde_json::Value,
            assessment: &'a Assessment,
        }
        let record = serde_json::from_str(&self.record.to_json());
        let mut record: serde_json::Value = record.expect("a record is written as JSON");
        if let Some(fields) = record.as_object_mut().filter(|_| !self.body_matches) {
            fields.remove("document");
        }
        let output = CheckedJson {
            collection: &self.collection,
            origin: &self.origin,
            in_the_log: true,
            size: self.size,
            witnesses: self.witnesses,
            body_matches: self.body_matches,
            cose: self.cose,
            block: self.block,
            since: self.since,
            replaces: self.replaces.as_ref().map(ToString::to_string),
            record,
            assessment: &self.assessment,
        };
        serde_json::to_string(&output).expect("strings and numbers always serialize")
    }
}

/// The name of a relation between two checkpoints in reports.
pub fn checkpoint_relation_name(relation: CheckpointRelation) -> &'static str {
    match relation {
        CheckpointRelation::Same => "same",
        CheckpointRelation::Ahead => "ahead",
        CheckpointRelation::Behind => "behind",
    }
}

fn integrity_error(detail: String) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}

/// Verifies a receipt offline with the keys that the caller trusts. `integrity_violation` names the part that
/// is invalid. `unverified` means that no key was given, or that signatures of witnesses or the consistency proof
/// from a checkpoint of the caller are missing.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// use blockdb::{Db, doc, proof::VerifierKeys};
///
/// let db = Db::open(dir.path())?;
/// let events = db.create_collection("events", Default::default())?;
/// events.insert(("e-1", doc! { "user": "u1" }))?;
/// let receipt = events.prove("e-1")?;
///
/// // Later, on another machine, an auditor needs only the verifier key and the receipt.
/// let keys = VerifierKeys::parse(&db.verifier_key()?)?;
/// let checked = blockdb::check(&receipt, &keys)?;
/// assert_eq!((&*checked.collection, &*checked.record.key), ("events", "e-1"));
/// assert!(checked.body_matches);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn check(receipt: &[u8], keys: &VerifierKeys) -> Result<Checked> {
    check_with(receipt, keys, CheckOptions::default())
}

/// [`check`] with further expectations: a checkpoint that the caller already has, an origin, a key, or
/// witnesses.
pub fn check_with(
    receipt: &[u8],
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
) -> Result<Checked> {
    let (verdict, assessment) = Reader::new(keys).check_receipt(receipt, options)?;
    let checked = Checked::of(verdict, assessment)?;
    checked.assessment.to_result().map(|()| checked)
}

/// Splits a receipt into files that third-party tools can read. Returns their names and contents.
pub fn unpack(receipt: &[u8]) -> Result<Vec<(&'static str, Vec<u8>)>> {
    let receipt = Receipt::read(receipt)?;
    Ok(receipt.files().into_iter().map(|(name, bytes)| (name, bytes.to_vec())).collect())
}

/// Records an operation on the database's files in the audit log, if there is one. The event names no user,
/// because anyone who can write the files can run the operation.
fn with_audit_log(
    database: &Arc<Database>,
    operation: &str,
    object: Option<&str>,
    run_operation: impl FnOnce() -> Result<()>,
) -> Result<()> {
    if database.shard.snapshot().by_name(AUDIT_COLLECTION_NAME).is_err() {
        return run_operation();
    }
    let event = AuditEvent::new(None, operation, AuditOutcome::Begun);
    AuditLog::new(database).run_audited(&AuditEvent { object, ..event }, run_operation)
}

impl Db {
    /// Returns the file that an auditor keeps: the verifier keys, the keys of `witnesses`, which must all sign, and a checkpoint of
    /// each collection. Pending records are signed first, if the database can be written. `to_string` gives the text.
    pub fn auditor_file(&self, witnesses: &[VerifierKey]) -> Result<VerifierKeys> {
        let mut file = VerifierKeys::parse(&self.verifier_key()?)?;
        file.add_witnesses(witnesses)?;
        for info in [self.collections("")?, self.collections("_")?].concat() {
            let collection = self.collection(&info.name);
            let note = match collection.checkpoint() {
                Err(error) if error.code() == Code::ReadOnly => collection.last_checkpoint()?,
                note => Some(note?),
            };
            note.iter().try_for_each(|note| file.keep_checkpoint(note))?;
        }
        Ok(file)
    }

    /// True if the newest signing key is available. Without it, new records stay unsigned until the database
    /// is opened with [`Options::keys`](crate::Options::keys). Always true for a server, which manages its
    /// keys itself.
    pub fn can_sign(&self) -> bool {
        self.engine.embedded().is_none_or(|database| database.shard.signer.signer().is_some())
    }

    /// Returns the public keys recorded in the system collection, the oldest first.
    pub fn key_pairs(&self) -> Result<Vec<KeyPair>> {
        self.embedded()?.keys().recorded_key_pairs()
    }

    /// Creates new signing keys. The old keys also sign for thirty more days. Distribute the new
    /// [`Db::verifier_key`].
    pub fn rotate_key(&self) -> Result<()> {
        self.rotate_key_with(&KeySource::Folder, KEY_OVERLAP_DEFAULT)
    }

    /// [`Db::rotate_key`] with a given location for the new keys, and a given time for which the old ones
    /// also sign.
    pub fn rotate_key_with(&self, source: &KeySource, overlap: std::time::Duration) -> Result<()> {
        let database = self.embedded()?;
        with_audit_log(database, "rotate_key", None, || {
            database.keys().rotate(source, overlap).map(drop)
        })
    }

    /// Revokes an old key by its id (eight hexadecimal digits). For each log, the key's signatures remain
    /// valid up to the size that was signed so far. Later ones must not be trusted.
    pub fn revoke_key(&self, id: &str) -> Result<()> {
        let invalid_id =
            || Error::invalid(format!("invalid key id {id:?}; use eight hexadecimal digits"));
        let id = u32::from_str_radix(id, 16).map_err(|_| invalid_id())?;
        let database = self.embedded()?;
        with_audit_log(database, "revoke_key", Some(&format!("{id:08x}")), || {
            database.keys().revoke(id)
        })
    }
}
