//! The records in the report of a page, with their documents as rows.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

use crate::call::{format_transaction_id, take_document};
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::Result;
use crate::proof::answer::followed::{
    ColumnAuthor, changed_columns, column_author, revision_author, source_commit_time,
    unknown_columns,
};
use crate::proof::timestamp::{EarlierStamp, is_timestamp};
use crate::proof::{self, Cosigner, Leaf, Note, Receipt, TlogProof};

/// A document with more values or bytes is shown as JSON text, because a browser is slow with many elements.
const TABLE_ROWS_MAX: usize = 200;
const TABLE_BYTES_MAX: usize = 64 << 10;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportRecord {
    key: String,
    seq: String,
    revision: String,
    time: String,
    actor: Option<String>,
    transaction: Option<String>,
    /// The name of each of the user's witnesses that has signed, and its time if it states one.
    witnesses: Vec<(String, Option<String>)>,
    /// Whether the receipt has a line that claims to be a time stamp. It is not verified.
    has_stamp: bool,
    content: Option<DocumentContent>,
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<Change>,
    // Set if change data capture has copied this revision from PostgreSQL.
    #[serde(skip)]
    revised: Option<CapturedRevision>,
    // The earlier log that this record's log replaces, in words.
    #[serde(skip)]
    pub replaces: Option<String>,
}

/// A revision of a row that change data capture has copied from another database.
struct CapturedRevision {
    seq: u64,
    prev_seq: Option<u64>,
    commit_time: Timestamp,
    row: Document,
}

/// What such a revision has changed.
#[derive(Serialize)]
struct Change {
    /// The time of PostgreSQL's commit.
    committed: String,
    /// The user whom the application has named for the change.
    author: Option<String>,
    /// `None` if the previous revision is erased.
    columns: Option<Vec<ColumnChange>>,
    /// The columns that cannot be compared, because one of the two revisions lacks the value.
    unknown: Vec<String>,
}

/// Its name, its values before and after as JSON, and what has changed it: `transaction`, `migration` or `unknown`.
#[derive(Serialize)]
struct ColumnChange(String, Option<String>, Option<String>, &'static str);

/// Adds the changes to the `records` of a period. `earlier_revisions` has the revisions before it
/// that they replace.
pub fn add_changes(records: &mut [ReportRecord], earlier_revisions: &BTreeMap<u64, Document>) {
    let mut rows = earlier_revisions.clone();
    rows.extend(
        records.iter().filter_map(|it| it.revised.as_ref()).map(|it| (it.seq, it.row.clone())),
    );
    let json = |value: Option<&Value>| serde_json::to_string(value?).ok();
    for record in records {
        let Some(revised) = &record.revised else { continue };
        let Ok(after) = revised.row.try_to_object() else { continue };
        let before = revised
            .prev_seq
            .map_or(Some(Object::new()), |seq| rows.get(&seq)?.try_to_object().ok());
        let unknown = before.iter().flat_map(|before| unknown_columns(before, &after));
        let unknown = unknown.map(str::to_owned).collect();
        let columns = before.map(|before| {
            let changed = changed_columns(&before, &after).into_iter();
            changed
                .map(|it| {
                    ColumnChange(
                        it.name.to_owned(),
                        json(it.before),
                        json(it.after),
                        match column_author(&before, &after, it.name) {
                            ColumnAuthor::Transaction => "transaction",
                            ColumnAuthor::Migration => "migration",
                            ColumnAuthor::Unknown => "unknown",
                        },
                    )
                })
                .collect()
        });
        record.change = Some(Change {
            committed: revised.commit_time.to_string(),
            author: revision_author(&after),
            columns,
            unknown,
        });
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum DocumentContent {
    Table(Vec<Row>),
    Json(String),
}

/// A value that contains no others: the names that lead to it, its type, and its text.
#[derive(Serialize)]
struct Row(Vec<PathSegment>, &'static str, String);

#[derive(Clone, Serialize)]
#[serde(untagged)]
enum PathSegment {
    Field(String),
    Item(usize),
}

/// The record of a valid `receipt`.
pub fn record_from_receipt(mut verdict: proof::Verdict, receipt: &[u8]) -> Result<ReportRecord> {
    let document = take_document(&mut verdict)?;
    let note = Note::parse(&TlogProof::parse(&Receipt::read(receipt)?.proof)?.checkpoint)?;
    let is_stamp =
        |line| is_timestamp(line) || matches!(EarlierStamp::from_signature_line(line), Ok(Some(_)));
    Ok(ReportRecord {
        has_stamp: note.signatures().iter().any(is_stamp),
        replaces: verdict.replaces.as_ref().map(ToString::to_string),
        ..ReportRecord::from_leaf(
            &verdict.key,
            &verdict.leaf,
            document.as_ref(),
            &verdict.witnesses,
        )?
    })
}

impl ReportRecord {
    pub fn from_leaf(
        key: &str,
        leaf: &Leaf,
        document: Option<&Document>,
        witnesses: &[Cosigner],
    ) -> Result<ReportRecord> {
        let format_time = |seconds: u64| {
            let micros = i64::try_from(seconds).ok()?.checked_mul(1_000_000)?;
            (micros > 0).then(|| Timestamp::from_micros(micros).to_string())
        };
        Ok(ReportRecord {
            key: key.to_owned(),
            seq: leaf.seq.to_string(),
            revision: leaf.revision.unwrap_or(1).to_string(),
            time: Timestamp::from_micros(leaf.time_us).to_string(),
            actor: leaf.actor.clone(),
            transaction: leaf.txn.as_deref().map(format_transaction_id),
            witnesses: witnesses
                .iter()
                .map(|it| (it.name.clone(), format_time(it.time_s)))
                .collect(),
            has_stamp: false,
            content: document.map(document_content).transpose()?,
            change: None,
            revised: document.and_then(|row| {
                Some(CapturedRevision {
                    seq: leaf.seq,
                    prev_seq: leaf.prev_seq,
                    commit_time: source_commit_time(row).ok()??,
                    row: row.clone(),
                })
            }),
            replaces: None,
        })
    }
}

fn document_content(document: &Document) -> Result<DocumentContent> {
    if document.len_bytes() <= TABLE_BYTES_MAX {
        let mut rows = Vec::new();
        for (name, value) in fields_sorted_by_name(&document.try_to_object()?) {
            add_rows(&mut vec![PathSegment::Field(name.to_owned())], value, &mut rows);
        }
        if rows.len() <= TABLE_ROWS_MAX {
            return Ok(DocumentContent::Table(rows));
        }
    }
    Ok(DocumentContent::Json(document.to_json()))
}

/// The fields in alphabetical order. Documents store short names first, which would look random to a reader.
fn fields_sorted_by_name(object: &Object) -> Vec<(&str, &Value)> {
    let mut fields: Vec<_> = object.iter().collect();
    fields.sort_unstable_by_key(|(name, _)| *name);
    fields
}

/// Adds the rows of `value`. It stops after one more than [`TABLE_ROWS_MAX`].
fn add_rows(path: &mut Vec<PathSegment>, value: &Value, rows: &mut Vec<Row>) {
    if rows.len() > TABLE_ROWS_MAX {
        return;
    }
    let mut descend = |step: PathSegment, inner: &Value| {
        path.push(step);
        add_rows(path, inner, rows);
        path.pop();
    };
    let (kind, text) = match value {
        Value::Object(fields) if !fields.is_empty() => {
            return fields_sorted_by_name(fields)
                .into_iter()
                .for_each(|(name, it)| descend(PathSegment::Field(name.to_owned()), it));
        }
        Value::Array(items) if !items.is_empty() => {
            return items
                .iter()
                .zip(1..)
                .for_each(|(it, number)| descend(PathSegment::Item(number), it));
        }
        Value::Object(_) => ("literal", "{}".to_owned()),
        Value::Array(_) => ("literal", "[]".to_owned()),
        Value::Null => ("literal", "null".to_owned()),
        Value::Bool(value) => ("literal", value.to_string()),
        Value::Int(value) => ("literal", value.to_string()),
        Value::Float(value) => ("literal", serde_json::Value::from(*value).to_string()),
        Value::String(text) => ("text", text.clone()),
        Value::Binary(bytes) => ("bytes", STANDARD.encode(bytes)),
        Value::Timestamp(time) => ("time", time.to_string()),
    };
    rows.push(Row(path.clone(), kind, text));
}
