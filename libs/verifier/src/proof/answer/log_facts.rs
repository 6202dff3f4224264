//! Facts about a log that a reader needs to interpret its answers (completeness proofs): the field that marks
//! soft-deleted records, the event time, which erasures were expiry, and how much the collection has of a table
//! that it follows.
//!
//! A map commitment (statement) has no field for them, and earlier verifiers accept no further leaf in the
//! head of a proof. So they are a leaf of their own, of the kind for settings, and an answer carries this
//! leaf as a signature line of its checkpoint, which such verifiers ignore.

use bytes::Bytes;
use minicbor::Decoder;
use sha2::{Digest, Sha256};

use super::encoding::{encode_cbor, read_hashes, read_leaf, read_list, write_leaves};
use super::followed::{Coverage, Gap};
use super::page::SignedTree;
use super::{DisclosedLeaf, ProvenQuery};
use crate::document::{Document, Timestamp, Value};
use crate::error::Result;
use crate::proof::assessment::removals::days_in_expiry_reason;
use crate::proof::{Erasure, Hash, LeafKind, Note, NoteSignature, integrity_error};

/// The field that marks the leaf, and the name in its line.
const FACTS_MARKER: &str = "blockdb/facts";
const TIME_SETTING_NAMES: [&str; 3] = ["time_field", "time_format", "time_zone"];

/// The body of such a leaf. Without any fact, the leaf only proves that the log had no further record up to its time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFacts {
    /// The field that marks soft-deleted records.
    pub ended_field: Option<String>,
    /// Other fields that have marked them earlier.
    pub ended_before: Vec<String>,
    /// At least so many erased records have expired, and none of them was committed after this time.
    pub expired: Option<(u64, Timestamp)>,
    /// If the collection follows a table, it has at least the commits up to this time, except for those in `gaps`.
    pub followed_until: Option<Timestamp>,
    /// The periods whose changes can be missing.
    pub gaps: Vec<Gap>,
    /// What the history of a followed table covers. Leaves of earlier versions have only the two fields above.
    pub coverage: Option<Coverage>,
    /// From this leaf on, only the follower that stores its state in the collection of this name writes records.
    pub journal: Option<String>,
    /// The settings `time_field`, `time_format` and `time_zone`, with which the days in a filter are read.
    pub time_settings: [Option<String>; 3],
}

impl LogFacts {
    /// The facts about a collection with this coverage, or about one that follows no table.
    pub fn from_coverage(coverage: Option<Coverage>) -> LogFacts {
        let Coverage { until, gaps, .. } = coverage.clone().unwrap_or_default();
        LogFacts { followed_until: until, gaps, coverage, ..LogFacts::default() }
    }

    /// The body of the leaf.
    pub fn to_document(&self) -> Result<Document> {
        let mut object = self.coverage.as_ref().map(Coverage::to_object).unwrap_or_default();
        object.insert(FACTS_MARKER, 1_i64);
        if let Some(field) = &self.ended_field {
            object.insert("ended", field.as_str());
        }
        if !self.ended_before.is_empty() {
            let fields: Vec<&str> = self.ended_before.iter().map(String::as_str).collect();
            object.insert("ended_before", fields);
        }
        if let Some((expired_count, until)) = self.expired {
            object.insert("expired", expired_count as i64);
            object.insert("expired_until", until);
        }
        object.extend(self.followed_until.map(|time| ("followed_until", Value::from(time))));
        object.extend((!self.gaps.is_empty()).then(|| ("gaps", Gap::to_list(&self.gaps))));
        object.extend(self.journal.as_deref().map(|name| ("journal", name)));
        let time_settings = TIME_SETTING_NAMES.into_iter().zip(&self.time_settings);
        object.extend(time_settings.filter_map(|(name, text)| Some((name, text.as_deref()?))));
        Document::from_value(&object)
    }

    /// Whether a leaf with this kind and this body claims to have such facts.
    pub fn is_marked_in_leaf(kind: LeafKind, body: &Bytes) -> bool {
        let read_marker = || Document::from_canonical(body.clone())?.get(FACTS_MARKER);
        kind == LeafKind::Settings && read_marker().is_ok_and(|version| version.is_some())
    }

    /// Reads a leaf. Returns `None` unless it claims to have facts. Unknown fields are ignored, so that later versions
    /// can add some, and a field of another type states nothing.
    pub fn from_leaf(kind: LeafKind, body: &Bytes) -> Option<LogFacts> {
        let body = Some(body).filter(|body| LogFacts::is_marked_in_leaf(kind, body))?;
        let object = Document::from_trusted(body.clone()).try_to_object().ok()?;
        let to_text = |value: &Value| value.as_str().map(str::to_owned);
        let earlier_fields =
            object.get("ended_before").and_then(Value::as_array).unwrap_or_default();
        let expired = match (object.get("expired"), object.get("expired_until")) {
            (Some(Value::Int(records @ 1..)), Some(Value::Timestamp(until))) => {
                Some((records.unsigned_abs(), *until))
            }
            _ => None,
        };
        Some(LogFacts {
            ended_field: object.get("ended").and_then(to_text),
            ended_before: earlier_fields.iter().filter_map(to_text).collect(),
            expired,
            followed_until: object.get("followed_until").and_then(Value::as_timestamp),
            gaps: Gap::list_from_value(object.get("gaps")),
            coverage: Coverage::from_object(&object),
            journal: object.get("journal").and_then(to_text),
            time_settings: TIME_SETTING_NAMES.map(|name| object.get(name).and_then(to_text)),
        })
    }

    /// Whether an erasure whose leaf has this `actor` counts as expiry.
    pub fn is_expiry(erasure: &Erasure, actor: Option<&str>) -> bool {
        actor.is_none() && days_in_expiry_reason(&erasure.reason).is_some()
    }

    /// The signature line with the leaf, which is the only one in `leaves`, and with its proof.
    pub fn line(leaves: &[DisclosedLeaf], path: &[Hash]) -> NoteSignature {
        let signature = encode_cbor(Vec::new(), |out| write_leaves(leaves, path, out));
        NoteSignature {
            name: FACTS_MARKER.to_owned(),
            key_id: signature_line_key_id(FACTS_MARKER),
            signature,
        }
    }

    /// Reads and proves the line in `note`. Its leaf must be before `statement_end`. A note without the line states nothing.
    pub(super) fn from_note(note: &str, log: &SignedTree, statement_end: u64) -> Result<LogFacts> {
        // A server checks its own later pages without a note.
        if !note.contains(FACTS_MARKER) {
            return Ok(LogFacts::default());
        }
        let note = Note::parse(note)?;
        let id = signature_line_key_id(FACTS_MARKER);
        let line =
            note.signatures().iter().find(|line| line.name == FACTS_MARKER && line.key_id == id);
        let Some(line) = line else { return Ok(LogFacts::default()) };
        let malformed_error = || integrity_error(format!("the line {FACTS_MARKER} is malformed"));
        let mut decoder = Decoder::new(&line.signature);
        let disclosed_leaves = read_list(&mut decoder, read_leaf).map_err(|_| malformed_error())?;
        let path = read_hashes(&mut decoder).map_err(|_| malformed_error())?;
        if LogFacts::line(&disclosed_leaves, &path) != *line {
            return Err(malformed_error());
        }
        match (&log.verify_leaves(&disclosed_leaves, &path)?.0[..], &disclosed_leaves[0].opening) {
            ([leaf], Some(opening)) if leaf.seq < statement_end => {
                LogFacts::from_leaf(leaf.kind, &opening.body.clone().into())
                    .ok_or_else(malformed_error)
            }
            _ => Err(malformed_error()),
        }
    }
}

impl ProvenQuery {
    /// Whether the result can count records that `field` marks as soft-deleted, although a query would leave them out.
    /// The answer about one key shows its revision, as `get` does.
    pub fn counts_soft_deleted(&self, field: &str) -> bool {
        !self.filter.to_object().contains(field) && self.key().is_none()
    }
}

/// The key id of C2SP signed-note, with an empty public key. The signature type is 0xff, which is reserved for types
/// without a number, and a name.
pub(super) fn signature_line_key_id(name: &str) -> u32 {
    let hash = Sha256::digest([name.as_bytes(), b"\n\xff", name.as_bytes(), b"@1"].concat());
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}
