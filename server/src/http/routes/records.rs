//! Routes for single records and scans by key: insert, put, get, history, receipt, scan.

use axum::http::Method;
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::response::Response;
use blockdb::api::group_insert::Insert;
use blockdb::api::version::{self, Version};
use blockdb::hosting::access::{Needs, Permission};
use blockdb::hosting::supervision;
use blockdb::{Code, Document, Error, KeyRange, Keyed, LogBound, Object, Record, Result, Value};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::proofs::receipt;
use super::queries::with_skipped;
use super::warnings::AsOfWarnings;
use super::{etags, get_many, import};
use crate::app::App;
use crate::http::call::{HttpCall, parse};
use crate::http::formats::ResponseFormat;
use crate::http::pagination::{ListItem, PageLimits};
use crate::http::response::{
    CBOR, NDJSON, created, json as json_text, record_path, records_page_json, with_header,
};
use crate::http::route::{HttpResult, Route, on};
use crate::http::schema::{
    self, AS_OF_DESCRIPTION, AS_OF_SEQ_DESCRIPTION, count, flag, list, reference, size, text, time,
};
use crate::http::stream;
use crate::requests::problem::Problem;

/// The form of a new record, for error messages.
const RECORD_SYNTAX: &str = r#"{"key": …, "document": {…}}"#;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    vec![
        on!(
            Method::GET,
            "/records",
            "scanRecords",
            "Lists records by key, or returns those with the given keys.",
            scan
        )
        .query(
            "key",
            list(text()),
            "Only the record with this key. Can be repeated. Without `limit` and `cursor`, all of these records are \
             returned.",
        )
        .query("prefix", text(), "Only keys that start with this.")
        .query("start", text(), "Only keys from this one on.")
        .query("end", text(), "Only keys before this one.")
        .query("reverse", flag(), "Sorts in descending order.")
        .query("limit", schema::page_limit(), "Maximum number of records.")
        .query("cursor", text(), "The `next_cursor` of the previous page.")
        .query("as_of", time(), AS_OF_DESCRIPTION)
        .query("as_of_seq", count(), AS_OF_SEQ_DESCRIPTION)
        .responds(200, "The newest revisions.", reference("RecordPage"))
        .ndjson_variant("scanRecordLines")
        .fails_with(&[Code::PreconditionFailed]),
        import::with_options(on!(Method::POST, "/records", "insertRecords", "Inserts a record. `importRecords` inserts many.", insert))
        .deprecates(&["on_error", "batch"])
        .accepts_idempotency_key()
        .json_body(reference("NewRecord"))
        .with_etag()
        .responds(201, "The new record.", reference("Record"))
        .with_write_errors()
        .fails_with(&[Code::DuplicateKey, Code::SchemaViolation]),
        on!(Method::GET, "/records/{key}", "getRecord", "Returns a record.", get)
            .query("revision", count(), "The revision. The default is the newest one.")
            .query("as_of", time(), AS_OF_DESCRIPTION)
            .query("as_of_seq", count(), AS_OF_SEQ_DESCRIPTION)
            .header("If-Match", etags::precondition_schema(), "The ETag that the record must have, or *.")
            .header("If-None-Match", text(), "The ETag of the copy that the client has.")
            .responds(200, "The record. Its strong ETag depends on collection, revision and encoding.", reference("Record"))
            .with_etag()
            .responds_empty(304, "The copy of the client is current.")
            .fails_with(&[Code::NotFound, Code::Erased, Code::PreconditionFailed]),
        on!(Method::PUT, "/records/{key}", "putRecord", "Appends the next revision of a key.", put)
            .header(
                "If-Match",
                etags::precondition_schema(),
                "The ETag or the number of the revision that must be the newest. * if the key must exist.",
            )
            .header(
                "If-None-Match",
                etags::precondition_schema(),
                "* if the key must not exist, or the ETag of a revision that must not be the newest.",
            )
            .query("as_is", flag(), "Stores the body even if its only field is `document`.")
            .accepts_idempotency_key()
            .json_body(reference("Document"))
            .with_etag()
            .responds(200, "The new revision.", reference("Record"))
            .responds(201, "The first revision of a new key.", reference("Record"))
            .with_write_errors()
            .fails_with(&[Code::PreconditionFailed, Code::SchemaViolation])
            .fails_with(&[Code::DuplicateKey]),
        on!(
            Method::GET,
            "/records/{key}/history",
            "getHistory",
            "Lists the revisions of a key.",
            history
        )
        .query("limit", schema::page_limit(), "Maximum number of revisions. Returns pages.")
        .query("cursor", text(), "The `next_cursor` of the previous page.")
        .responds(
            200,
            "The revisions, oldest first. All of them without `limit` and `cursor`.",
            schema::list_or_page("records", reference("Record")),
        )
        .ndjson_variant("getHistoryLines")
        .fails_with(&[Code::NotFound, Code::Erased, Code::PreconditionFailed]),
        on!(
            Method::GET,
            "/records/{key}/receipt",
            "proveRecord",
            "Returns a receipt, which proves a record offline. May seal a block.",
            receipt
        )
        .query("revision", count(), "The revision. The default is the newest one.")
        .query(
            "since_size",
            size(),
            "The size of an earlier checkpoint. Adds the proof that the log only grew since then.",
        )
        .query("block", flag(), "Adds the header of the record's block.")
        .query("cose", flag(), "Adds a COSE receipt.")
        .responds_as(200, "The receipt. `blockdb check` reads it.", CBOR, schema::binary())
        .variant(ResponseFormat::Json("Receipt"), "getReceipt")
        .with_write_errors()
        .fails_with(&[
            Code::NotFound,
            Code::Erased,
            Code::Unsupported,
            Code::IntegrityViolation,
        ]),
    ]
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRecord<'a> {
    key: Option<String>,
    #[serde(borrow)]
    document: &'a RawValue,
}

/// Parses `{"key"?, "document"}`. The engine parses the document from its original text, so that it sees numbers and
/// repeated fields as the client wrote them.
pub fn read_item(text: &str) -> Result<Keyed> {
    let new: NewRecord<'_> = parse(text).map_err(|error| match text.trim_start().starts_with('[') {
        true => Error::invalid(format!("found an array instead of a record; send many records to POST …/import as {NDJSON}, each line as {RECORD_SYNTAX}")),
        false => error.note(format!("send a record as {RECORD_SYNTAX}, without other fields")),
    })?;
    Ok(Keyed { key: new.key, document: Document::from_json(new.document.get())? })
}

async fn insert(mut call: HttpCall) -> HttpResult {
    if call.media_type() == NDJSON {
        return import::insert_lines(call).await;
    }
    call.refuse_params(&["on_error", "batch"], "needs the Content-Type application/x-ndjson")?;
    let text = call.body_text().await?;
    let request = call.request_id()?;
    let record = call
        .insert(&call.path("collection"), move || Ok(Insert { item: read_item(&text)?, request }))
        .await?;
    write_response(&call, record).await
}

async fn get(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    let key = call.path("key");
    let revision = call.number("revision")?;
    let collection = name.clone();
    let as_of = call.as_of()?;
    if as_of != LogBound::Open {
        call.refuse_params(&["revision"], "cannot be combined with a moment")?;
    }
    let get = move |app: &App| -> Result<Response> {
        app.check_permission("get", Needs::One(Permission::Read), &name, Some(&key))?;
        let found = match as_of {
            LogBound::Open => version::get(&app.engine, &name, &key, revision)?,
            as_of => version::get_as_of(&app.engine, &name, &key, as_of)?,
        };
        let (record, version) = found.ok_or_else(|| not_found(&key, revision))?;
        supervision::begin_conversion(record.document.len_bytes())?;
        Ok(record_response(&record, Some(version)))
    };
    let warnings = AsOfWarnings::fetch(&call, as_of).await?;
    warnings.add_to_response(Ok(call
        .point_read(&collection, get)
        .await
        .map_err(|error| warnings.add_to_error(error))?))
}

async fn put(mut call: HttpCall) -> HttpResult {
    let text = call.body_text().await?;
    let if_match = call.header_list(&IF_MATCH)?;
    let if_none_match = call.header_list(&IF_NONE_MATCH)?;
    let expected = etags::parse_precondition(if_match.as_deref(), if_none_match.as_deref())?;
    let name = call.path("collection");
    let key = call.path("key");
    let id = call.request_id()?;
    let as_is = call.flag("as_is")?;
    let record = call
        .run(move |app| {
            let document = Document::from_json(&text)?;
            if !as_is && text.contains("\"document\"") {
                refuse_wrapper(&document.try_to_object()?, &key)?;
            }
            let engine = app.engine_for_write("put", Needs::One(Permission::Write), &name)?;
            let actor = app.caller.as_ref().map(|caller| caller.guard.principal.name.clone());
            version::put(engine, &name, &key, document, &expected, id.as_ref(), &actor)
                .map_err(|error| app.redact_error(&name, error))
        })
        .await;
    write_response(&call, record.map_err(|error| Problem::from(error).for_write())?).await
}

/// Rejects the body format of `POST /records`. Otherwise the wrapper would be stored permanently as part of the
/// document.
fn refuse_wrapper(body: &Object, key: &str) -> Result<()> {
    let is_post_field = |(name, value): (&str, &Value)| match name {
        "document" => value.as_object().is_some(),
        "key" => value.as_str() == Some(key),
        _ => false,
    };
    if body.get("document").is_some() && body.iter().all(is_post_field) {
        return Err(Error::invalid(
            "PUT takes the document itself, not {\"document\": …} as POST does; to store a document with this one field, \
             add ?as_is=true",
        ));
    }
    Ok(())
}

async fn history(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    let key = call.path("key");
    let revisions = move |app: &App, cursor: Option<&str>| {
        let revisions = app.revisions(&name, &key, cursor)?;
        match cursor.is_none() && revisions.is_empty() {
            true => Err(not_found(&key, None)),
            false => Ok(revisions),
        }
    };
    if call.accepts(NDJSON) {
        let limit = call.line_limit()?;
        return stream::lines(&call, move |app| {
            let revisions = revisions(app, None)?.take(limit);
            Ok(revisions.map(|record| record.map(|record| record.to_json())))
        })
        .await;
    }
    let limits = PageLimits::from_call(&call)?;
    let cursor = call.query("cursor");
    let history = move |app: &App| {
        let mut revisions = revisions(app, cursor.as_deref())?;
        Ok(std::iter::from_fn(move || {
            let record = revisions.next()?;
            Some(record.map(|record| ListItem {
                text: record.to_json(),
                cursor: revisions.cursor_of(record.seq, record.timestamp.micros()),
            }))
        }))
    };
    limits.send(&call, "records", history).await
}

async fn scan(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    let keys: Vec<String> = call.query_values("key").collect();
    let as_of = call.as_of()?;
    if !keys.is_empty() {
        return get_many::get_many(call, name, keys).await;
    }
    let prefix = call.query("prefix").unwrap_or_default();
    let reverse = call.flag("reverse")?;
    let (start, end) = (call.query("start"), call.query("end"));
    if call.accepts(NDJSON) {
        let limit = call.line_limit()?;
        let range = KeyRange::between(&prefix, start, end, reverse);
        let warnings = AsOfWarnings::fetch(&call, as_of).await?;
        let lines = stream::lines(&call, move |app| {
            let scan = app.db.collection(&name).scan_range(range).as_of(as_of);
            let records = scan.iter()?.take(limit);
            Ok(records.map(|record| record.map(|record| record.to_json())))
        });
        return warnings.add_to_response(lines.await);
    }
    let limit = call.page_limit()?;
    let cursor = call.query("cursor");
    let mut bounds = Object::new();
    let prefix_bound = [("$prefix", Some(prefix).filter(|prefix| !prefix.is_empty()))];
    for (operator, bound) in prefix_bound.into_iter().chain([("$gte", start), ("$lt", end)]) {
        if let Some(bound) = bound {
            bounds.insert(operator, bound);
        }
    }
    let mut filter = Object::new();
    if !bounds.is_empty() {
        filter.insert("$key", bounds);
    }
    let order = if reverse { "-$key" } else { "$key" };
    let page = call
        .run(move |app| {
            let find = app.db.collection(&name).find(filter)?.sort(order)?.as_of(as_of);
            let skipped = blockdb::QueryWarnings::default();
            Ok(with_skipped(
                records_page_json(&find.tallying(&skipped).page(limit, cursor.as_deref())?),
                &skipped,
            ))
        })
        .await?;
    Ok(json_text(page))
}

/// The response to a write: 201 with a location for a new key, otherwise 200.
async fn write_response(call: &HttpCall, record: Record) -> HttpResult {
    let engine = call.app.engine.clone();
    let length = record.document.len_bytes();
    let encode = move || {
        let response = record_response(&record, version::of_written(&engine, &record));
        if record.revision == 1 { created(&record_path(&record), response) } else { response }
    };
    Ok(call.convert(length, encode).await)
}

/// The response with a record and its entity tag.
fn record_response(record: &Record, version: Option<Version>) -> Response {
    let response = json_text(record.to_json());
    if let Some(version) = version {
        with_header(response, ETAG, &etags::etag_of(&version))
    } else {
        response
    }
}

/// The error for a missing key or revision.
pub fn not_found(key: &str, revision: Option<u64>) -> Error {
    let revision_text =
        revision.map_or(String::new(), |revision| format!("revision {revision} of "));
    Error::new(Code::NotFound, format!("there is no {revision_text}key {key:?}"))
}
