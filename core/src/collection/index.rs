//! The description of a secondary index in the system collection. An index is created by two log
//! entries. After the first (`building`), new records are indexed when they are written. The second
//! sets the state to `ready` or `failed`.

use crate::collection::added_defaults::{self, AddedDefault};
use crate::collection::descriptor::{malformed_field_error, time_field_us};
use crate::document::{Object, Timestamp, Value};
use crate::error::{Result, Violation};
use crate::proof::answer::MapDefinition;

/// Options of a new index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexOptions {
    /// No two records may have the same values (default no).
    pub unique: bool,
    /// Leave out records that have none of the fields (default no).
    pub sparse: bool,
    /// Return immediately and build the index in the background (default: block until it is ready).
    pub background: bool,
    /// Accept an existing index with the same name, fields and options.
    pub if_not_exists: bool,
}

/// The lifecycle state of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexState {
    /// Existing records are being indexed. Queries do not use the index yet.
    Building,
    /// Complete. Queries use the index.
    Ready,
    /// The index could not be built; the violations name the keys that caused this. New records are
    /// not indexed.
    Failed(Vec<Violation>),
}

impl IndexState {
    /// The value in the system record.
    pub fn as_str(&self) -> &'static str {
        match self {
            IndexState::Building => "building",
            IndexState::Ready => "ready",
            IndexState::Failed(_) => "failed",
        }
    }
}

/// One index of a collection.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexDescriptor {
    /// The number of the index within the collection. It is never reused.
    pub id: u32,
    /// The name, unique within the collection.
    pub name: String,
    /// Dotted paths; a leading `-` means descending.
    pub fields: Vec<String>,
    /// Whether the newest revisions of two records must not have the same values.
    pub unique: bool,
    /// Whether records without any of the fields are omitted.
    pub sparse: bool,
    /// The time of the request, in microseconds since the epoch.
    pub created_us: i64,
    /// Records from this sequence number on are indexed when they are written. Earlier ones are
    /// indexed by the build.
    pub backfill_end_seq: u64,
    /// The lifecycle state.
    pub state: IndexState,
    /// Whether it has a map, the sorted Merkle tree from which completeness proofs are made.
    pub provable: bool,
    /// The field that this map sums up.
    pub sum_field: Option<String>,
    /// The defaults that the entries of older records have. If they change, another index replaces this one.
    pub added_defaults: Vec<AddedDefault>,
}

impl IndexDescriptor {
    /// Whether new records must be indexed.
    pub fn accepts_new_entries(&self) -> bool {
        !matches!(self.state, IndexState::Failed(_))
    }

    /// Whether queries may use it.
    pub fn is_ready(&self) -> bool {
        self.state == IndexState::Ready
    }

    /// Its map, if it is provable. A map has no directions.
    pub fn map_definition(&self) -> Result<Option<MapDefinition>> {
        let fields: Vec<&str> =
            self.fields.iter().map(|it| it.strip_prefix('-').unwrap_or(it)).collect();
        self.provable.then(|| MapDefinition::new(&fields, self.sum_field.as_deref())).transpose()
    }

    /// The object in a collection's descriptor.
    pub fn to_object(&self) -> Object {
        let mut object = Object::new();
        let fields = self.fields.iter().map(|field| Value::String(field.clone())).collect();
        object.insert("id", Value::Int(i64::from(self.id)));
        object.insert("name", Value::String(self.name.clone()));
        object.insert("fields", Value::Array(fields));
        object.insert("unique", Value::Bool(self.unique));
        object.insert("sparse", Value::Bool(self.sparse));
        object.insert("created_at", Value::Timestamp(Timestamp::from_micros(self.created_us)));
        object.insert("since_seq", Value::Int(self.backfill_end_seq as i64));
        object.insert("state", Value::String(self.state.as_str().to_owned()));
        added_defaults::insert_list(&mut object, &self.added_defaults);
        if self.provable {
            object.insert("provable", true);
            object.insert("sum", self.sum_field.clone());
        }
        if let IndexState::Failed(violations) = &self.state {
            let errors = violations.iter().map(|violation| {
                let mut error = Object::new();
                error.insert("path", Value::String(violation.path.clone()));
                error.insert("rule", Value::String(violation.rule.clone()));
                error.insert("found", Value::String(violation.found.clone()));
                Value::Object(error)
            });
            object.insert("errors", Value::Array(errors.collect()));
        }
        object
    }

    /// Parses an object created by [`IndexDescriptor::to_object`].
    pub fn from_object(object: &Object) -> Result<Self> {
        let number = |field| match object.get(field) {
            Some(Value::Int(number)) if *number >= 0 => Ok(*number as u64),
            _ => Err(malformed_field_error(field)),
        };
        let boolean = |field| match object.get(field) {
            Some(Value::Bool(boolean)) => Ok(*boolean),
            _ => Err(malformed_field_error(field)),
        };
        let fields = match object.get("fields") {
            Some(Value::Array(fields)) => fields.iter().map(|field| field.as_str()).collect(),
            _ => None,
        };
        let fields: Option<Vec<&str>> = fields;
        let state = match object.get("state").and_then(Value::as_str) {
            Some("building") => IndexState::Building,
            Some("ready") => IndexState::Ready,
            Some("failed") => IndexState::Failed(parse_violations(object)?),
            _ => return Err(malformed_field_error("state")),
        };
        Ok(IndexDescriptor {
            id: u32::try_from(number("id")?).map_err(|_| malformed_field_error("id"))?,
            name: text_field(object, "name")?,
            fields: fields
                .filter(|fields| !fields.is_empty())
                .ok_or_else(|| malformed_field_error("fields"))?
                .into_iter()
                .map(str::to_owned)
                .collect(),
            unique: boolean("unique")?,
            sparse: boolean("sparse")?,
            created_us: time_field_us(object, "created_at")?,
            backfill_end_seq: number("since_seq")?,
            state,
            provable: object.contains("provable") && boolean("provable")?,
            sum_field: object.get("sum").and_then(Value::as_str).map(str::to_owned),
            added_defaults: added_defaults::parse_list(object)?,
        })
    }
}

fn parse_violations(object: &Object) -> Result<Vec<Violation>> {
    let Some(Value::Array(errors)) = object.get("errors") else {
        return Err(malformed_field_error("errors"));
    };
    let parse_violation = |error: &Value| {
        let error = error.as_object().ok_or_else(|| malformed_field_error("errors"))?;
        Ok(Violation {
            path: text_field(error, "path")?,
            rule: text_field(error, "rule")?,
            found: text_field(error, "found")?,
        })
    };
    errors.iter().map(parse_violation).collect()
}

fn text_field(object: &Object, field: &str) -> Result<String> {
    object
        .get(field)
        .and_then(Value::as_str)
        .map(str::to_owned)
        .ok_or_else(|| malformed_field_error(field))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::schema::PathStep;

    #[test]
    fn an_index_survives_its_written_form() {
        let index = IndexDescriptor {
            id: 3,
            name: "by_user".to_owned(),
            fields: vec!["user.id".to_owned(), "-size".to_owned()],
            unique: true,
            sparse: false,
            created_us: 1_700_000_000_000_000,
            backfill_end_seq: 42,
            state: IndexState::Ready,
            provable: true,
            sum_field: Some("amount".to_owned()),
            added_defaults: vec![AddedDefault {
                since_seq: 7,
                path: vec![
                    PathStep::Field("lines".into()),
                    PathStep::Items,
                    PathStep::Field("unit".into()),
                ],
                value: "kg".into(),
            }],
        };
        for state in [
            IndexState::Building,
            IndexState::Ready,
            IndexState::Failed(vec![Violation {
                path: "user.id".into(),
                rule: "unique".into(),
                found: "keys \"a\" and \"b\"".into(),
            }]),
        ] {
            let index = IndexDescriptor { state, ..index.clone() };
            assert_eq!(IndexDescriptor::from_object(&index.to_object()).unwrap(), index);
        }
    }
}
