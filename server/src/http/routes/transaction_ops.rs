//! Operations in an open transaction. Each is read from a JSON object without unknown fields, and returns its result
//! as JSON.

use blockdb::unstable::limits::PAGE_BYTES_MAX;
use blockdb::{
    Aggregate, Document, Error, FieldChanges, KeyRange, KeyedDocument, Object, Records, Result,
    Transaction, Value,
};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use super::field_list::{ShownFields, SortFields, shown_field_names, sort_field_names};
use super::queries::parse_filter;
use crate::http::call::{page_limit, parse_arguments, parse_json_body};
use crate::http::response::json_array;

/// One operation in an open transaction.
pub enum TransactionOp {
    /// Inserts a record. The engine chooses the key if none is given.
    Insert { collection: String, key: Option<String>, document: Document },
    /// Appends a revision of a key. `expect` is the revision that must be the newest one.
    Put { collection: String, key: String, document: Document, expect: Option<u64> },
    /// Appends the newest revision of a key with changed fields.
    Update { collection: String, key: String, changes: FieldChanges, expect: Option<u64> },
    /// Reads a record. With `for_update`, its key is locked for writing.
    Get { collection: String, key: String, for_update: bool },
    /// Reads records in the order of their keys.
    Scan(ScanOpFields),
    /// Reads records that match a filter.
    Find(FindArgs),
    /// Counts the records of a collection that match a filter.
    Count(String, Object),
    /// Groups the records of a collection.
    Aggregate(String, Box<Aggregate>),
}

/// Only the name of an operation, which decides how its other fields are parsed.
#[derive(Deserialize)]
struct OpName {
    op: String,
}

/// The fields of `insert` and `put`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WriteOpFields<'a> {
    #[serde(rename = "op")]
    _op: IgnoredAny,
    collection: String,
    key: Option<String>,
    #[serde(borrow)]
    document: &'a RawValue,
    /// The revision that must be the newest one.
    expect: Option<u64>,
}

/// The fields of `update`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UpdateOpFields<'a> {
    #[serde(rename = "op")]
    _op: IgnoredAny,
    collection: String,
    key: String,
    #[serde(borrow)]
    add: Option<&'a RawValue>,
    #[serde(borrow)]
    set: Option<&'a RawValue>,
    expect: Option<u64>,
}

/// The fields of `get`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GetOpFields {
    #[serde(rename = "op")]
    _op: IgnoredAny,
    collection: String,
    key: String,
    #[serde(default)]
    for_update: bool,
}

/// The fields of `scan`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScanOpFields {
    #[serde(rename = "op")]
    _op: IgnoredAny,
    collection: String,
    #[serde(default)]
    prefix: String,
    start: Option<String>,
    end: Option<String>,
    #[serde(default)]
    reverse: bool,
    limit: Option<u64>,
}

/// The fields of `find`, as the client sends them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FindOpFields<'a> {
    #[serde(rename = "op")]
    _op: IgnoredAny,
    collection: String,
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
    sort: Option<SortFields>,
    fields: Option<ShownFields>,
    skip: Option<u64>,
    limit: Option<u64>,
}

/// The fields of `count`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CountOpFields<'a> {
    #[serde(rename = "op")]
    _op: IgnoredAny,
    collection: String,
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
}

/// The fields of `find`, with a parsed filter and with defaults.
pub struct FindArgs {
    collection: String,
    filter: Object,
    sort: Vec<String>,
    fields: Vec<String>,
    skip: u64,
    limit: Option<u64>,
}

impl TransactionOp {
    /// Reads an operation. `invalid_argument` names the field that is wrong.
    pub fn parse(text: &str) -> Result<TransactionOp> {
        let missing_field_error =
            |field| Error::invalid(format!("\"put\" needs the field {field:?}"));
        Ok(match &parse_json_body::<OpName>(text)?.op[..] {
            "insert" => {
                let write: WriteOpFields<'_> = parse_json_body(text)?;
                if write.expect.is_some() {
                    return Err(Error::invalid("\"insert\" takes no field \"expect\""));
                }
                let document = Document::from_json(write.document.get())?;
                TransactionOp::Insert { collection: write.collection, key: write.key, document }
            }
            "put" => {
                let write: WriteOpFields<'_> = parse_json_body(text)?;
                let document = Document::from_json(write.document.get())?;
                let key = write.key.ok_or_else(|| missing_field_error("key"))?;
                TransactionOp::Put {
                    collection: write.collection,
                    key,
                    document,
                    expect: write.expect,
                }
            }
            "update" => {
                let UpdateOpFields { collection, key, add, set, expect, .. } =
                    parse_json_body(text)?;
                let changes = FieldChanges::from_json(add, set)?;
                TransactionOp::Update { collection, key, changes, expect }
            }
            "get" => {
                let get: GetOpFields = parse_json_body(text)?;
                TransactionOp::Get {
                    collection: get.collection,
                    key: get.key,
                    for_update: get.for_update,
                }
            }
            "scan" => TransactionOp::Scan(parse_json_body(text)?),
            "find" => {
                let find_fields: FindOpFields<'_> = parse_json_body(text)?;
                TransactionOp::Find(FindArgs {
                    collection: find_fields.collection,
                    filter: parse_filter(find_fields.filter)?,
                    sort: sort_field_names(find_fields.sort)?,
                    fields: shown_field_names(find_fields.fields)?,
                    skip: find_fields.skip.unwrap_or(0),
                    limit: find_fields.limit,
                })
            }
            "count" => {
                let count: CountOpFields<'_> = parse_json_body(text)?;
                TransactionOp::Count(count.collection, parse_filter(count.filter)?)
            }
            "aggregate" => {
                let mut fields = parse_arguments(text)?;
                fields.remove("op");
                let Some(Value::String(collection)) = fields.remove("collection") else {
                    return Err(Error::invalid("\"aggregate\" needs the field \"collection\""));
                };
                TransactionOp::Aggregate(
                    collection,
                    Box::new(Document::from_value(&fields)?.deserialize()?),
                )
            }
            other => {
                let known_ops = "insert, put, update, get, scan, find, count and aggregate";
                return Err(Error::invalid(format!("unknown op {other:?}; there are {known_ops}")));
            }
        })
    }

    /// Executes the operation. Returns its result as JSON.
    pub fn execute(self, transaction: &Transaction) -> Result<String> {
        let write_result = |collection: String, key: String| {
            json!({ "collection": collection, "key": key }).to_string()
        };
        match self {
            TransactionOp::Insert { collection: name, key, document } => {
                let item = KeyedDocument { key, document };
                let key = transaction.collection(&name).insert(item)?;
                Ok(write_result(name, key))
            }
            TransactionOp::Put { collection: name, key, document, expect } => {
                let key = transaction.collection(&name).put(&key, document, expect)?;
                Ok(write_result(name, key))
            }
            TransactionOp::Update { collection: name, key, changes, expect } => {
                let collection = transaction.collection(&name);
                let document =
                    changes.next_document(&name, &key, collection.get_for_update(&key)?)?;
                let key = collection.put(&key, document, expect)?;
                Ok(write_result(name, key))
            }
            TransactionOp::Get { collection: name, key, for_update } => {
                let collection = transaction.collection(&name);
                let record = match for_update {
                    true => collection.get_for_update(&key),
                    false => collection.get(&key),
                }?;
                Ok(record.map_or("null".to_owned(), |record| record.to_json()))
            }
            TransactionOp::Scan(scan) => {
                let limit = page_limit(scan.limit)?;
                let range = KeyRange::between(&scan.prefix, scan.start, scan.end, scan.reverse);
                let collection = transaction.collection(&scan.collection);
                first_records_json(collection.scan_range(range, Some(limit + 1))?, limit)
            }
            TransactionOp::Find(find) => {
                let limit = page_limit(find.limit)?;
                let find_query = transaction.collection(&find.collection).find(find.filter)?;
                let find_query = find_query.sort_by(&find.sort)?.fields(&find.fields)?;
                first_records_json(find_query.skip(find.skip).limit(limit + 1).iter()?, limit)
            }
            TransactionOp::Count(name, filter) => {
                let count = transaction.collection(&name).find(filter)?.count()?;
                Ok(json!({ "count": count }).to_string())
            }
            TransactionOp::Aggregate(name, query) => {
                let groups = transaction.collection(&name).aggregate(&query)?;
                Ok(json!({ "groups": groups }).to_string())
            }
        }
    }
}

/// The first `limit` records, or fewer if they are large, and whether there are more.
fn first_records_json(mut records: Records, limit: u64) -> Result<String> {
    let mut items = Vec::new();
    let mut bytes = 0;
    while (items.len() as u64) < limit && bytes < PAGE_BYTES_MAX {
        let Some(record) = records.next().transpose()? else { break };
        bytes += record.document.len_bytes();
        items.push(record.to_json());
    }
    let has_more = records.next().transpose()?.is_some();
    let items = json_array(items);
    Ok(format!("{{\"records\":{items},\"has_more\":{has_more}}}"))
}
