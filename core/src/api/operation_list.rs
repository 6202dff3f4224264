//! A transaction as a list of operations, which is executed atomically. `blockdb txn` reads such lists, and a
//! server accepts one per request.

mod execution;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::api::bounded_list::BoundedList;
use crate::api::changes::FieldChanges;
use crate::api::db::Db;
use crate::api::engine::Engine;
use crate::api::range::IntoItem;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::transaction::{WrittenInfo, check_outside_of_function};
use crate::document::Document;
use crate::document::mistake::explain_json_error;
use crate::error::{Error, Result};
use crate::limits::BATCH_RECORDS_MAX;
use crate::text::strip_bom;
use crate::transaction::TransactionOptions;

const SHORT_LIST_OPERATIONS_MAX: usize = 64;

/// A list of operations to execute as one transaction.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let db = blockdb::Db::open(dir.path())?;
/// # db.create_collection("events", Default::default())?;
/// use blockdb::OperationList;
/// let list = OperationList::from_json(r#"[
///     {"op": "insert", "collection": "events", "key": "e-1", "document": {"user": "u1"}},
///     {"op": "get", "collection": "events", "key": "e-1"}
/// ]"#)?;
/// let done = db.run(&list, Default::default())?;
/// assert_eq!(done.results.len(), 2);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OperationList {
    operations: Vec<ListEntry>,
    /// Maximum size of the documents in the results.
    result_bytes_max: Option<usize>,
}

#[derive(Clone, Debug, PartialEq)]
struct ListEntry {
    collection: String,
    op: RecordOp,
}

#[derive(Clone, Debug, PartialEq)]
enum RecordOp {
    Insert(Option<String>, Document),
    Put(String, Document, Option<u64>),
    Update(String, FieldChanges, Option<u64>),
    Get(String),
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq)]
pub enum OperationResult {
    /// The position of the inserted or put record.
    Written(WrittenInfo),
    /// The record read; `None` if the key does not exist.
    Read(Option<Record>),
}

/// The results of a list.
#[derive(Clone, Debug, PartialEq)]
pub struct OperationResults {
    /// The transaction's id. Its records contain it.
    pub transaction: String,
    /// Commit time, RFC 3339; `None` if nothing was written.
    pub timestamp: Option<String>,
    /// One result for each operation, in order.
    pub results: Vec<OperationResult>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonListEntry<'a> {
    op: String,
    collection: String,
    key: Option<String>,
    #[serde(borrow)]
    document: Option<&'a RawValue>,
    #[serde(borrow)]
    add: Option<&'a RawValue>,
    #[serde(borrow)]
    set: Option<&'a RawValue>,
    expect: Option<u64>,
}

impl OperationList {
    /// Parses a JSON array of `{"op": "insert|put|update|get", "collection", "key", "document", "add", "set", "expect"}`. An
    /// `invalid_argument` error names the operation, counted from 0, and the field.
    pub fn from_json(text: &str) -> Result<Self> {
        let text = strip_bom(text.as_bytes());
        let raw: BoundedList<&RawValue, BATCH_RECORDS_MAX> =
            serde_json::from_slice(text).map_err(|error| {
                Error::invalid(format!(
                    "not a list of operations: {}",
                    explain_json_error(text, &error)
                ))
            })?;
        let raw = raw.into_items("the number of operations in a transaction")?;
        let operations = raw.iter().enumerate().map(|(index, raw)| {
            ListEntry::parse(raw.get())
                .map_err(|error| error.with_context(format!("operation {index}")))
        });
        Ok(OperationList { operations: operations.collect::<Result<_>>()?, result_bytes_max: None })
    }

    /// Adds an insert. Panics for a [`Model`](crate::Model) that no document can hold; pass `value.to_document()?` to get an
    /// error instead.
    pub fn insert(&mut self, collection: &str, item: impl IntoItem) {
        let (key, document) = item.into_item();
        self.add(collection, RecordOp::Insert(key, document));
    }

    /// Adds a put.
    pub fn put(&mut self, collection: &str, key: &str, document: Document, expect: Option<u64>) {
        self.add(collection, RecordOp::Put(key.to_owned(), document, expect));
    }

    /// Adds an update, which appends the newest revision of `key` with `changes`. It fails with `not_found` if the key does not
    /// exist.
    pub fn update(
        &mut self,
        collection: &str,
        key: &str,
        changes: FieldChanges,
        expect: Option<u64>,
    ) {
        self.add(collection, RecordOp::Update(key.to_owned(), changes, expect));
    }

    /// Adds a get.
    pub fn get(&mut self, collection: &str, key: &str) {
        self.add(collection, RecordOp::Get(key.to_owned()));
    }

    fn add(&mut self, collection: &str, op: RecordOp) {
        self.operations.push(ListEntry { collection: collection.to_owned(), op });
    }

    /// Limits the size of the documents in the results. Records beyond `bytes_max` have a document of zero bytes, which
    /// [`reload_released_document`](crate::api::pagination::reload_released_document) reads again. A server cannot hold 100,000 large documents in memory.
    #[doc(hidden)]
    pub fn holding_at_most(self, bytes_max: usize) -> Self {
        OperationList { result_bytes_max: Some(bytes_max), ..self }
    }

    /// Whether [`OperationList::holding_at_most`] was called.
    #[doc(hidden)]
    pub fn is_limited(&self) -> bool {
        self.result_bytes_max.is_some()
    }

    /// Formats the list as JSON, which [`OperationList::from_json`] can parse.
    pub fn to_json(&self) -> String {
        let operations: Vec<String> = self.operations.iter().map(ListEntry::to_json).collect();
        format!("[{}]", operations.join(","))
    }

    /// The number of operations.
    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// True if the list is empty.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Whether the list has a few operations, and no read. Its results are then small.
    pub(crate) fn is_short_write(&self) -> bool {
        self.len() <= SHORT_LIST_OPERATIONS_MAX && self.operations().all(|(.., it)| it.is_some())
    }

    /// The collection and the key of each put and update, in order.
    pub(crate) fn revised_keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.operations.iter().filter_map(|operation| match &operation.op {
            RecordOp::Put(key, ..) | RecordOp::Update(key, ..) => {
                Some((operation.collection.as_str(), key.as_str()))
            }
            RecordOp::Insert(..) | RecordOp::Get(_) => None,
        })
    }

    /// The name and the collection of each operation, and the document that it writes. For an update, these are the fields
    /// that it sets.
    pub(crate) fn operations(
        &self,
    ) -> impl Iterator<Item = (&'static str, &str, Option<&Document>)> {
        self.operations.iter().map(|operation| {
            let (name, document) = match &operation.op {
                RecordOp::Insert(_, document) => ("insert", Some(document)),
                RecordOp::Put(_, document, _) => ("put", Some(document)),
                RecordOp::Update(_, changes, _) => ("update", Some(&changes.set)),
                RecordOp::Get(_) => ("get", None),
            };
            (name, operation.collection.as_str(), document)
        })
    }
}

impl ListEntry {
    fn parse(text: &str) -> Result<ListEntry> {
        let json_entry: JsonListEntry<'_> =
            serde_json::from_str(text).map_err(|error| Error::invalid(error.to_string()))?;
        let missing_field_error =
            |field: &str| Error::invalid(format!("{:?} needs the field {field:?}", json_entry.op));
        let unexpected_field_error =
            |field: &str| Error::invalid(format!("{:?} takes no field {field:?}", json_entry.op));
        let document = json_entry.document.map(|raw| Document::from_json(raw.get())).transpose()?;
        let optional_fields = [
            ("document", document.is_some(), &["insert", "put"][..]),
            ("expect", json_entry.expect.is_some(), &["put", "update"]),
            ("add", json_entry.add.is_some(), &["update"]),
            ("set", json_entry.set.is_some(), &["update"]),
        ];
        let is_known_op = matches!(&json_entry.op[..], "insert" | "put" | "update" | "get");
        for (field, is_given, ops) in optional_fields {
            if is_known_op && is_given && !ops.contains(&&json_entry.op[..]) {
                return Err(unexpected_field_error(field));
            }
        }
        let required_document = || document.clone().ok_or_else(|| missing_field_error("document"));
        let key = || json_entry.key.clone().ok_or_else(|| missing_field_error("key"));
        let op = match &json_entry.op[..] {
            "insert" => RecordOp::Insert(json_entry.key.clone(), required_document()?),
            "put" => RecordOp::Put(key()?, required_document()?, json_entry.expect),
            "update" => {
                let changes = FieldChanges::from_json(json_entry.add, json_entry.set)?;
                RecordOp::Update(key()?, changes, json_entry.expect)
            }
            "get" => RecordOp::Get(key()?),
            other => {
                let detail =
                    format!("op is {other:?}, expected \"insert\", \"put\", \"update\" or \"get\"");
                return Err(Error::invalid(detail));
            }
        };
        Ok(ListEntry { collection: json_entry.collection, op })
    }
}

impl Db {
    /// Executes a list of operations atomically. If an operation fails, nothing is written, and the error
    /// names the operation. After a conflict or a deadlock the list runs again, as in [`Db::transaction`].
    pub fn run(
        &self,
        list: &OperationList,
        options: TransactionOptions,
    ) -> Result<OperationResults> {
        self.engine_for(list)?.run(list, options, None)
    }

    /// [`Db::run`] with the request id `id`. If the request is repeated, nothing is written again. Writes
    /// return their first result, and reads run again.
    pub fn run_once(
        &self,
        list: &OperationList,
        options: TransactionOptions,
        id: &RequestId,
    ) -> Result<OperationResults> {
        self.engine_for(list)?.run(list, options, Some(id))
    }

    fn engine_for(&self, list: &OperationList) -> Result<&dyn Engine> {
        if list.operations().any(|(.., document)| document.is_some()) {
            check_outside_of_function(&self.engine, || "its calls through `tx`".to_owned())?;
        }
        Ok(&*self.engine)
    }
}

impl ListEntry {
    fn to_json(&self) -> String {
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let key_member = |key: &str| format!(",\"key\":{}", quoted(key));
        let expect_member =
            |expect: &Option<u64>| expect.map_or_default(|n| format!(",\"expect\":{n}"));
        let (op, other_members) = match &self.op {
            RecordOp::Insert(explicit_key, document) => {
                let explicit_key = explicit_key.as_deref().map(key_member).unwrap_or_default();
                ("insert", format!("{explicit_key},\"document\":{}", document.to_json()))
            }
            RecordOp::Put(record_key, document, expect) => {
                let (key, expect) = (key_member(record_key), expect_member(expect));
                ("put", format!("{key},\"document\":{}{expect}", document.to_json()))
            }
            RecordOp::Update(record_key, changes, expect) => {
                let (key, expect) = (key_member(record_key), expect_member(expect));
                let (add, set) = (changes.add.to_json(), changes.set.to_json());
                ("update", format!("{key},\"add\":{add},\"set\":{set}{expect}"))
            }
            RecordOp::Get(record_key) => ("get", key_member(record_key)),
        };
        format!("{{\"op\":\"{op}\",\"collection\":{}{other_members}}}", quoted(&self.collection))
    }
}

impl OperationResults {
    /// The results as one JSON object on one line.
    pub fn to_json(&self) -> String {
        let quoted = |text: &String| serde_json::Value::from(text.as_str()).to_string();
        let results: Vec<String> = self.results.iter().map(OperationResult::to_json).collect();
        format!(
            "{{\"transaction\":{},\"timestamp\":{},\"results\":[{}]}}",
            quoted(&self.transaction),
            self.timestamp.as_ref().map_or("null".to_owned(), quoted),
            results.join(",")
        )
    }
}

impl OperationResult {
    /// The result as one JSON object on one line, `null` for a key that does not exist.
    pub fn to_json(&self) -> String {
        match self {
            OperationResult::Written(written) => serde_json::json!(written).to_string(),
            OperationResult::Read(Some(record)) => record.to_json(),
            OperationResult::Read(None) => "null".to_owned(),
        }
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;
    use crate::api::pagination;
    use crate::{CollectionOptions, doc};

    #[test]
    fn a_list_from_the_builder_equals_the_parsed_list() {
        let mut list = OperationList::default();
        list.insert("events", ("e-1", doc! { "n": 1 }));
        list.insert("events", doc! {});
        list.put("notes", "n-1", doc! {}, Some(2));
        list.get("events", "e-1");
        assert_eq!(OperationList::from_json(&list.to_json()).unwrap(), list);
        assert_eq!(list.len(), 4);
    }

    #[test]
    fn documents_that_are_not_held_are_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let options = CollectionOptions::new().revisions(true);
        let events = db.create_collection("events", options).unwrap();
        events.insert(("e-1", doc! { "text": "x".repeat(1000) })).unwrap();
        let mut list = OperationList::default();
        list.insert("events", ("e-2", doc! { "own": true }));
        ["e-1", "e-1", "e-2", "none"].iter().for_each(|key| list.get("events", key));
        let id = RequestId::named("test", "list");
        let run = |list: &OperationList| db.run_once(list, Default::default(), &id).unwrap();

        let limited = list.clone().holding_at_most(1500);
        for attempt in ["first", "repeated"] {
            let response = run(&limited);
            let OperationResult::Read(Some(emptied_record)) = &response.results[2] else {
                panic!("{response:?}")
            };
            assert_eq!(emptied_record.document.len_bytes(), 0, "{attempt}");
            // The results show the revision that the list has read.
            events.put("e-1", doc! { "text": "y".repeat(1000) }, None).unwrap();
            let reload_document =
                |result| pagination::reload_released_document(db.database(), result).unwrap();
            let results: Vec<OperationResult> =
                response.results.into_iter().map(reload_document).collect();
            assert_eq!(results[1], results[2], "{attempt}");
            let own = matches!(&results[3], OperationResult::Read(Some(own)) if own.key == "e-2");
            assert!(own, "{attempt}: {results:?}");
            assert_eq!(results[4], OperationResult::Read(None));
        }
        // A name can be used again by another log.
        let emptied_result = run(&limited).results.remove(2);
        db.drop_collection("events", false).unwrap();
        assert!(
            pagination::reload_released_document(db.database(), emptied_result.clone()).is_err()
        );
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert_many((0..9).map(|n| doc! { "n": n })).unwrap();
        assert!(pagination::reload_released_document(db.database(), emptied_result).is_err());
    }
}
