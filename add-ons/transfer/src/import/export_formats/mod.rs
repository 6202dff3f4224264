//! Recognises exports of known programs by their first document, and parses the format-specific parts.

pub mod dynamodb;
pub mod journald;
pub mod mongodb;

use std::collections::BTreeMap;

use blockdb::document::mistake::explain_json_error;
use blockdb::{Error, Object, Result, Value as DocumentValue};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::option_names::{
    AS_IS_OPTION, EXPORT_FORMAT_OPTION, KEY_FIELD_OPTION, ON_EXISTING_OPTION, RECORDS_OPTION,
    TIME_FIELD, cli_or_library_text,
};

/// The format of the documents in an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceFormat {
    /// Documents to be stored.
    Documents,
    /// Documents in MongoDB Extended JSON, whose key is `_id`.
    MongoDb,
    /// Records as `export` writes them.
    BlockDbRecords,
    /// A bulk request to Elasticsearch or OpenSearch: each document follows the action line that stores it.
    ElasticsearchBulk,
    /// Blocks of a QLDB journal.
    QldbJournal,
    /// Rows of a table that `export` has written, which another program has converted to JSON.
    ConvertedTable,
    /// Hits of a search in Elasticsearch, as elasticdump writes them. The document is in `_source`.
    ElasticsearchHits,
    /// Rows of a CouchDB view with `include_docs`. The document is in `doc`.
    CouchDbRows,
    /// Entries of a FHIR bundle. The document is in `resource`.
    FhirEntries,
    /// Items of DynamoDB, whose values are in objects with their type.
    DynamoDb,
    /// Entries of the systemd journal. Texts with special characters are lists of bytes.
    Systemd,
    /// Rows of a table, which the reader has converted.
    Table,
}

/// Fields allowed in a bulk action (Elasticsearch, bulk API).
const BULK_ACTION_FIELDS: [&str; 13] = [
    "_index",
    "_id",
    "_type",
    "_routing",
    "routing",
    "_version",
    "version",
    "version_type",
    "pipeline",
    "dynamic_templates",
    "list_executed_pipelines",
    "require_alias",
    "require_data_stream",
];

/// Fields of an entry in a FHIR bundle (HL7 FHIR R5, Bundle).
const FHIR_ENTRY_FIELDS: [&str; 6] =
    ["link", "fullUrl", "resource", "search", "request", "response"];

/// The fields of an object.
pub type RawFields<'a> = BTreeMap<String, &'a RawValue>;

impl SourceFormat {
    /// Detects the format of an input whose first document is `text`.
    pub fn detect(text: &[u8]) -> SourceFormat {
        let Ok(fields) = serde_json::from_slice::<RawFields<'_>>(text) else {
            return SourceFormat::Documents;
        };
        let has = |names: &[&str]| names.iter().all(|name| fields.contains_key(*name));
        if has(&["collection", "key", "seq", "revision", "timestamp", "document"]) {
            return SourceFormat::BlockDbRecords;
        }
        if has(&["blockAddress", "transactionId", "blockTimestamp"]) {
            return SourceFormat::QldbJournal;
        }
        if is_converted_row(&fields) {
            return SourceFormat::ConvertedTable;
        }
        if has(&["_index", "_id", "_source"]) {
            return SourceFormat::ElasticsearchHits;
        }
        let is_row = has(&["id", "key", "value"]) && fields.len() <= 4;
        if is_row && serde_json::from_str::<CouchDbRevision>(fields["value"].get()).is_ok() {
            return SourceFormat::CouchDbRows;
        }
        let is_entry = fields.get("resource").is_some_and(|value| resource_key(value).is_some())
            && fields.keys().all(|name| FHIR_ENTRY_FIELDS.contains(&name.as_str()));
        if is_entry || is_empty_bundle(&fields) {
            return SourceFormat::FhirEntries;
        }
        if has(&["__CURSOR", "__REALTIME_TIMESTAMP"]) {
            return SourceFormat::Systemd;
        }
        if dynamodb::is_item(&fields) {
            return SourceFormat::DynamoDb;
        }
        if fields.len() == 1 && parse_bulk_action(&fields).is_some() {
            return SourceFormat::ElasticsearchBulk;
        }
        let is_mongodb =
            fields.contains_key("_id") && matches!(mongodb::convert(text), Ok(Some(_)));
        if is_mongodb { SourceFormat::MongoDb } else { SourceFormat::Documents }
    }

    /// The name of the format.
    pub fn name(self) -> &'static str {
        match self {
            SourceFormat::Documents => "JSON",
            SourceFormat::MongoDb => "MongoDB Extended JSON",
            SourceFormat::BlockDbRecords => "an export of BlockDB",
            SourceFormat::ElasticsearchBulk => "a bulk request to Elasticsearch",
            SourceFormat::QldbJournal => "an Amazon QLDB journal",
            SourceFormat::ConvertedTable => "a table of BlockDB as JSON",
            SourceFormat::ElasticsearchHits => "an export of Elasticsearch",
            SourceFormat::CouchDbRows => "a view of CouchDB",
            SourceFormat::FhirEntries => "a FHIR bundle",
            SourceFormat::DynamoDb => "an export of DynamoDB",
            SourceFormat::Systemd => "the journal of systemd",
            SourceFormat::Table => "a table",
        }
    }

    /// A message that tells the user how the input is converted.
    pub fn conversion_note(self) -> Option<String> {
        match self {
            SourceFormat::Documents
            | SourceFormat::QldbJournal
            | SourceFormat::ConvertedTable
            | SourceFormat::Systemd
            | SourceFormat::Table => None,
            SourceFormat::MongoDb => Some(format!(
                "the input is MongoDB Extended JSON: its types are converted; {AS_IS_OPTION} stores it unchanged"
            )),
            SourceFormat::BlockDbRecords => Some(format!(
                "the input is an export of BlockDB: its records are read, as with {RECORDS_OPTION}; {AS_IS_OPTION} \
                 stores the lines unchanged"
            )),
            SourceFormat::ElasticsearchHits => Some(format!(
                "the input is an export of Elasticsearch: the documents in _source are stored, with their _id as \
                 key; {AS_IS_OPTION} stores the lines unchanged"
            )),
            SourceFormat::CouchDbRows => Some(format!(
                "the input is a view of CouchDB: the documents in doc are stored, with their id as key; {AS_IS_OPTION} \
                 stores the rows unchanged"
            )),
            SourceFormat::FhirEntries => Some(format!(
                "the input has entries of a FHIR bundle: their resources are stored, with keys such as \
                 Patient/123; {AS_IS_OPTION} stores the input unchanged"
            )),
            SourceFormat::DynamoDb => Some(format!(
                "the input is an export of DynamoDB: its types are converted; {AS_IS_OPTION} stores it unchanged"
            )),
            SourceFormat::ElasticsearchBulk => Some(format!(
                "the input is a bulk request to Elasticsearch: each document gets the _id of its action; \
                 {AS_IS_OPTION} stores the lines unchanged"
            )),
        }
    }
}

/// The error for a QLDB journal, which is not supported.
pub fn qldb_journal_error() -> Error {
    // A deleted document has a last revision without data. A redacted one keeps the hash of its data.
    let filter = ".transactionInfo.documents as $tables | .revisions[]? | select(.metadata) \
        | . + {table: $tables[.metadata.id].tableName} \
        + if .data or .dataHash then {} else {_ended: .metadata.txTime} end";
    let options = [
        KEY_FIELD_OPTION.with_value("metadata.id"),
        ON_EXISTING_OPTION.with_value("revise"),
        TIME_FIELD.with_value("metadata.txTime"),
    ];
    Error::invalid(format!(
        "the input is an Amazon QLDB journal, whose blocks contain many revisions; extract them with their ids, versions \
         and times: jq -c '{filter}' FILE > NEW_FILE (jq 1.7 or later); then import that file with {}",
        options.join(cli_or_library_text(" ", ", "))
    ))
}

/// Whether an object has two of the columns for a record's own values. Documents of other programs can have `$key` alone.
fn is_converted_row(fields: &RawFields<'_>) -> bool {
    let text = |name: &str| fields.get(name).map(|value| value.get());
    let texts = ["$key", "$time"].into_iter().filter_map(text).filter(|it| it.starts_with('"'));
    let numbers =
        ["$seq", "$revision"].into_iter().filter_map(text).filter(|it| it.parse::<u64>().is_ok());
    texts.count() + numbers.count() >= 2
}

/// The error for a table of `export` as JSON. Its rows would replace newer documents, and lose types.
pub fn converted_table_error() -> Error {
    Error::invalid(format!(
        "the input is a table of BlockDB that was converted to JSON, so columns such as $key would become fields, \
         and old rows could take back later changes; export the collection again without {EXPORT_FORMAT_OPTION}, or convert the \
         table to CSV, which has no lists and objects, with DuckDB: COPY 'FILE' TO 'out.csv'; {AS_IS_OPTION} stores the \
         lines unchanged"
    ))
}

/// The value of each row of CouchDB's `_all_docs`.
#[derive(Deserialize)]
struct CouchDbRevision {
    #[serde(rename = "rev")]
    _rev: String,
}

/// The key and the document in a hit of Elasticsearch or a row of CouchDB.
#[derive(Deserialize)]
struct WrappedDocument<'a> {
    #[serde(alias = "_id")]
    id: String,
    #[serde(alias = "_source", borrow)]
    doc: Option<&'a RawValue>,
}

/// Takes key and document out of a hit of Elasticsearch or a row of CouchDB.
pub fn unwrap_document(
    source_format: SourceFormat,
    text: &[u8],
) -> Result<(Option<String>, &RawValue)> {
    let wrapped: WrappedDocument<'_> = serde_json::from_slice(text).map_err(|error| {
        Error::invalid(format!(
            "expected a document like the first one: {}",
            explain_json_error(text, &error)
        ))
    })?;
    match wrapped.doc.filter(|doc| doc.get() != "null") {
        Some(document) => Ok((Some(wrapped.id), document)),
        None if source_format == SourceFormat::CouchDbRows => Err(Error::invalid(
            "the row contains no document; ask CouchDB for the view with include_docs=true",
        )),
        None => Err(Error::invalid("the line has no field \"_source\"")),
    }
}

/// Whether this is a FHIR bundle without entries, as a search returns that finds nothing. Arrays are never empty in
/// FHIR (HL7 FHIR R5, JSON representation), so the field is missing.
fn is_empty_bundle(fields: &RawFields<'_>) -> bool {
    let has_type = |kind: &&RawValue| kind.get() == "\"Bundle\"";
    fields.get("resourceType").is_some_and(has_type) && !fields.contains_key("entry")
}

/// Takes the resource out of an entry of a FHIR bundle, with the key by which other resources refer to it. Returns
/// `None` for a bundle without entries.
pub fn unwrap_fhir_resource(text: &[u8]) -> Result<Option<(Option<String>, &RawValue)>> {
    let fields: RawFields<'_> = serde_json::from_slice(text).map_err(|error| {
        Error::invalid(format!(
            "expected a document like the first one: {}",
            explain_json_error(text, &error)
        ))
    })?;
    match fields.get("resource") {
        Some(resource) => Ok(Some((resource_key(resource).flatten(), *resource))),
        None if is_empty_bundle(&fields) => Ok(None),
        None => Err(Error::invalid("the entry has no field \"resource\"")),
    }
}

/// The key of a FHIR resource, such as `Patient/123`. Returns `None` for any other value, and `Some(None)` for a resource
/// without an id.
fn resource_key(value: &RawValue) -> Option<Option<String>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Resource {
        resource_type: String,
        id: Option<String>,
    }
    let Resource { resource_type, id } = serde_json::from_str(value.get()).ok()?;
    Some(id.map(|id| format!("{resource_type}/{id}")))
}

/// The field of an object that probably contains the actual documents: its only array, with several objects.
pub fn likely_records_field(object: &Object) -> Option<String> {
    let mut nested = object
        .iter()
        .filter(|(_, value)| matches!(value, DocumentValue::Array(_) | DocumentValue::Object(_)));
    let (Some((name, DocumentValue::Array(items))), None) = (nested.next(), nested.next()) else {
        return None;
    };
    let has_objects =
        items.len() > 1 && items.iter().all(|item| matches!(item, DocumentValue::Object(_)));
    has_objects.then(|| name.to_owned())
}

#[derive(Deserialize)]
struct BulkAction {
    #[serde(rename = "_id")]
    id: Option<Value>,
}

/// Returns the operation of a bulk action and the key that it contains.
fn parse_bulk_action(fields: &RawFields<'_>) -> Option<(String, Option<String>)> {
    let (name, value) = fields.first_key_value()?;
    if !["index", "create", "update", "delete"].contains(&name.as_str()) {
        return None;
    }
    let inner: RawFields<'_> = serde_json::from_str(value.get()).ok()?;
    if !inner.keys().all(|name| BULK_ACTION_FIELDS.contains(&name.as_str())) {
        return None;
    }
    let action: BulkAction = serde_json::from_str(value.get()).ok()?;
    let key = match action.id {
        Some(Value::String(key)) => Some(key),
        Some(Value::Number(key)) => Some(key.to_string()),
        Some(_) => return None,
        None => None,
    };
    Some((name.clone(), key))
}

/// The key that a bulk action assigns to the document after it.
pub fn bulk_key(text: &[u8]) -> Result<Option<String>> {
    let fields = serde_json::from_slice::<RawFields<'_>>(text);
    let action = fields.ok().as_ref().and_then(parse_bulk_action);
    match action {
        Some((name, key)) if name == "index" || name == "create" => Ok(key),
        Some((name, _)) => Err(Error::invalid(format!(
            "the bulk action {name:?} is not supported: records are never changed or deleted"
        ))),
        None => Err(Error::invalid("expected a bulk action such as {\"index\":{\"_id\":\"1\"}}")),
    }
}

#[cfg(test)]
mod tests {
    use blockdb::doc;

    use super::*;

    #[test]
    fn an_export_is_recognised_by_its_first_document() {
        let cases = [
            (r#"{"index":{"_index":"a","_id":"1"}}"#, SourceFormat::ElasticsearchBulk),
            (r#"{"index":{"price":1}}"#, SourceFormat::Documents),
            (r#"{"index":3}"#, SourceFormat::Documents),
            (r#"{"_id":{"$oid":"65e5a1b2c3d4e5f60718293a"},"n":1}"#, SourceFormat::MongoDb),
            (r#"{"_id":1,"n":1}"#, SourceFormat::Documents),
            (
                r#"{"blockAddress":{},"transactionId":"x","blockTimestamp":"y"}"#,
                SourceFormat::QldbJournal,
            ),
            (
                r#"{"collection":"c","key":"k","seq":1,"revision":1,"timestamp":"t","document":{}}"#,
                SourceFormat::BlockDbRecords,
            ),
            (r#"{"key":"k","document":{}}"#, SourceFormat::Documents),
            (
                r#"{"_index":"a","_type":"_doc","_id":"1","_score":1,"_source":{"n":1}}"#,
                SourceFormat::ElasticsearchHits,
            ),
            (
                r#"{"id":"a","key":"a","value":{"rev":"1-x"},"doc":{"_id":"a"}}"#,
                SourceFormat::CouchDbRows,
            ),
            (r#"{"id":"a","key":"a","value":3}"#, SourceFormat::Documents),
            (r#"{"fullUrl":"x","resource":{"resourceType":"Patient"}}"#, SourceFormat::FhirEntries),
            (r#"{"resource":{"name":"x"}}"#, SourceFormat::Documents),
            (
                r#"{"resourceType":"Bundle","type":"searchset","total":0}"#,
                SourceFormat::FhirEntries,
            ),
            (r#"{"resourceType":"Patient","id":"1"}"#, SourceFormat::Documents),
            (
                r#"{"__CURSOR":"s=1","__REALTIME_TIMESTAMP":"1","MESSAGE":"a"}"#,
                SourceFormat::Systemd,
            ),
            (r#"{"Item":{"id":{"S":"a"},"n":{"N":"1"}}}"#, SourceFormat::DynamoDb),
            (r#"{"id":{"S":"a"},"tags":{"SS":["x"]}}"#, SourceFormat::DynamoDb),
            (r#"{"id":{"S":"a"},"n":1}"#, SourceFormat::Documents),
            (r#"{"stock":{"M":3}}"#, SourceFormat::Documents),
            ("nonsense", SourceFormat::Documents),
        ];
        for (text, kind) in cases {
            assert_eq!(SourceFormat::detect(text.as_bytes()), kind, "{text}");
        }
    }

    #[test]
    fn a_document_is_extracted_from_its_wrapper() {
        let hit = br#"{"_index":"a","_id":"7","_source":{"n":1}}"#;
        let (key, document) = unwrap_document(SourceFormat::ElasticsearchHits, hit).unwrap();
        assert_eq!((key.as_deref(), document.get()), (Some("7"), r#"{"n":1}"#));
        let row = br#"{"id":"7","key":"7","value":{"rev":"1-x"}}"#;
        let entry = br#"{"fullUrl":"x","resource":{"resourceType":"Patient","id":"7"}}"#;
        let (key, document) = unwrap_fhir_resource(entry).unwrap().unwrap();
        assert_eq!(key.as_deref(), Some("Patient/7"));
        assert_eq!(document.get(), r#"{"resourceType":"Patient","id":"7"}"#);
        let refused = unwrap_document(SourceFormat::CouchDbRows, row).unwrap_err();
        assert!(refused.detail().contains("include_docs=true"), "{refused}");
    }

    #[test]
    fn a_wrapper_is_suspected_only_if_its_list_is_the_only_nested_value() {
        let likely = |document: blockdb::Document| likely_records_field(&document.to_object());
        assert_eq!(
            likely(doc! { "next": 2, "data": [{ "n": 1 }, { "n": 2 }] }).as_deref(),
            Some("data")
        );
        assert_eq!(likely(doc! { "data": [{ "n": 1 }] }), None);
        assert_eq!(likely(doc! { "data": [{ "n": 1 }, { "n": 2 }], "payer": { "id": 1 } }), None);
        assert_eq!(likely(doc! { "data": [1, 2] }), None);
    }
}
