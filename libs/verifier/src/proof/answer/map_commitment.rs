//! The *statement* is the commitment to a collection's maps: a leaf of its own log with their roots. It has the kind
//! of a change of settings, whose bodies earlier verifiers do not read. No user chooses the top-level names of such a
//! body.

use bytes::Bytes;

use super::{MapDefinition, ValueKinds};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::limits::INDEXES_MAX;
use crate::proof::{Hash, LeafKind, integrity_error};

/// The field that marks a statement. Its value is the version.
const MARKER_FIELD: &str = "blockdb/maps";
const VERSION: i64 = 1;
/// Limit of the runs of one map. A run has the entries of a range of leaves, in a Merkle tree of its own.
pub const RUNS_MAX: usize = 1024;

/// The maps of the leaves before `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapCommitment {
    /// The number of leaves that the maps cover. The last one is the header of a block.
    pub end: u64,
    /// The number of records that were erased by the erasure leaves before `end`.
    pub erased: u64,
    /// The maps.
    pub maps: Vec<CommittedMap>,
}

/// One map of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedMap {
    /// Its definition.
    pub definition: MapDefinition,
    /// The kinds of values in each field.
    pub kinds: Vec<ValueKinds>,
    /// The end of each run. They ascend, and the last one is that of the statement.
    pub ends: Vec<u64>,
    /// Its root.
    pub root: Hash,
}

impl MapCommitment {
    /// The body of the leaf.
    pub fn to_document(&self) -> Result<Document> {
        let maps: Vec<Object> = self.maps.iter().map(CommittedMap::to_object).collect();
        let mut object = Object::with_capacity(4);
        object.insert(MARKER_FIELD, VERSION);
        object.insert("end", self.end as i64);
        object.insert("erased", self.erased as i64);
        object.insert("maps", maps);
        Document::from_value(&object)
    }

    /// Whether a leaf with this kind and this body claims to be a statement.
    pub fn is_marked_in_leaf(kind: LeafKind, body: &Bytes) -> bool {
        let read_marker = || Document::from_canonical(body.clone())?.get(MARKER_FIELD);
        kind == LeafKind::Settings && read_marker().is_ok_and(|version| version.is_some())
    }

    /// Reads the leaf `seq`. Returns `None` if it does not claim to be a statement. Accepts only the exact form of
    /// [`MapCommitment::to_document`], and returns `unsupported` for a newer one.
    pub fn from_leaf(kind: LeafKind, seq: u64, body: &Bytes) -> Result<Option<MapCommitment>> {
        if !MapCommitment::is_marked_in_leaf(kind, body) {
            return Ok(None);
        }
        let document = Document::from_trusted(body.clone());
        let object = document.try_to_object()?;
        if let Some(version) =
            object.get(MARKER_FIELD).and_then(Value::as_i64).filter(|it| *it > VERSION)
        {
            let detail =
                format!("statement version {version} is newer than this software supports");
            return Err(Error::new(Code::Unsupported, detail));
        }
        let is_exact =
            |it: &MapCommitment| it.to_document().is_ok_and(|reencoded| reencoded == document);
        match MapCommitment::from_object(&object).filter(is_exact) {
            None => Err(integrity_error(format!("leaf {seq} is not a valid statement"))),
            Some(MapCommitment { end, .. }) if end > seq => Err(integrity_error(format!(
                "the statement in leaf {seq} covers {end} leaves, and so itself"
            ))),
            statement => Ok(statement),
        }
    }

    fn from_object(object: &Object) -> Option<MapCommitment> {
        let end = as_u64(object.get("end")?)?;
        let erased = as_u64(object.get("erased")?)?;
        let maps = object.get("maps")?.as_array().filter(|maps| maps.len() <= INDEXES_MAX + 1)?;
        let maps = maps.iter().map(|map| CommittedMap::from_object(map.as_object()?, end));
        (end > 0).then_some(MapCommitment { end, erased, maps: maps.collect::<Option<_>>()? })
    }
}

impl CommittedMap {
    fn to_object(&self) -> Object {
        let mut object = Object::with_capacity(5);
        object.insert("fields", self.definition.fields().collect::<Vec<_>>());
        object.insert("sum", self.definition.sum());
        object.insert("kinds", self.kinds.iter().map(|kinds| kinds.0).collect::<Vec<_>>());
        object.insert("ends", self.ends.iter().map(|end| *end as i64).collect::<Vec<_>>());
        object.insert("root", Value::Binary(self.root.to_vec()));
        object
    }

    fn from_object(object: &Object, end: u64) -> Option<CommittedMap> {
        let list = |name: &str| Some(object.get(name)?.as_array()?.iter());
        let fields: Vec<&str> = list("fields")?.map(Value::as_str).collect::<Option<_>>()?;
        let parse_kinds =
            |value: &Value| as_u64(value).filter(|it| *it < 16).map(|it| ValueKinds(it as u8));
        let map = CommittedMap {
            definition: MapDefinition::new(&fields, object.get("sum")?.as_str()).ok()?,
            kinds: list("kinds")?.map(parse_kinds).collect::<Option<_>>()?,
            ends: list("ends")?.map(as_u64).collect::<Option<_>>()?,
            root: object.get("root")?.as_bytes()?.try_into().ok()?,
        };
        let ends = &map.ends;
        let are_ascending =
            ends.last() == Some(&end) && ends[0] > 0 && ends.is_sorted_by(|a, b| a < b);
        (are_ascending && ends.len() <= RUNS_MAX && map.kinds.len() == fields.len()).then_some(map)
    }

    /// The leaves of each run.
    pub fn runs(&self) -> impl Iterator<Item = std::ops::Range<u64>> + '_ {
        std::iter::once(&0).chain(&self.ends).zip(&self.ends).map(|(first, end)| *first..*end)
    }
}

fn as_u64(value: &Value) -> Option<u64> {
    u64::try_from(value.as_i64()?).ok()
}
