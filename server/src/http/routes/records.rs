//! Routes for single records and scans by key: insert, put, get, history, receipt, scan.

use axum::http::Method;
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::response::Response;
use blockdb::api::group_insert::InsertWithRequestId;
use blockdb::api::version::{self, Version};
use blockdb::unstable::access::{AccessRequirement, Permission};
use blockdb::unstable::supervision;
use blockdb::{
    Code, Document, Error, KeyRange, KeyedDocument, LogBound, Object, Record, Result, Value,
};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::proofs::get_receipt;
use super::queries::add_skipped_field;
use super::warning_header::HeaderWarnings;
use super::{etags, get_many};
use crate::app::App;
use crate::http::call::{HttpCall, parse_json_body};
use crate::http::formats::ResponseFormat;
use crate::http::pagination::{ListItem, PageLimits};
use crate::http::response::{
    CBOR, NDJSON, created_response, json_response as json_text, record_path, records_page_json,
    with_header,
};
use crate::http::route::{HttpResult, Route, collection_route};
use crate::http::schema::{
    self, AS_OF_DESCRIPTION, AS_OF_SEQ_DESCRIPTION, array_of, bool_schema, count_schema,
    schema_ref, size_schema, text_schema, time_schema,
};
use crate::http::stream;
use crate::requests::problem::HttpProblem;

/// The form of a new record, for error messages.
const RECORD_SYNTAX: &str = r#"{"key": …, "document": {…}}"#;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    vec![
        collection_route!(
            Method::GET,
            "/records",
            "scanRecords",
            "Lists records by key, or returns those with the given keys.",
            scan_records
        )
        .with_query_param(
            "key",
            array_of(text_schema()),
            "Only the record with this key. Can be repeated. Without `limit` and `cursor`, all of these records are \
             returned.",
        )
        .with_query_param("prefix", text_schema(), "Only keys that start with this.")
        .with_query_param("start", text_schema(), "Only keys from this one on.")
        .with_query_param("end", text_schema(), "Only keys before this one.")
        .with_query_param("reverse", bool_schema(), "Sorts in descending order.")
        .with_query_param("limit", schema::page_limit_schema(), "Maximum number of records.")
        .with_query_param("cursor", text_schema(), "The `next_cursor` of the previous page.")
        .with_query_param("as_of", time_schema(), AS_OF_DESCRIPTION)
        .with_query_param("as_of_seq", count_schema(), AS_OF_SEQ_DESCRIPTION)
        .with_json_response(200, "The newest revisions.", schema_ref("RecordPage"))
        .with_ndjson_variant("scanRecordLines")
        .with_error_codes(&[Code::PreconditionFailed]),
        collection_route!(Method::POST, "/records", "insertRecords", "Inserts a record. `importRecords` inserts many.", insert_record)
        .with_idempotency_key_header()
        .json_body(schema_ref("NewRecord"))
        .with_etag()
        .with_json_response(201, "The new record.", schema_ref("Record"))
        .with_write_errors()
        .with_error_codes(&[Code::DuplicateKey, Code::SchemaViolation]),
        collection_route!(Method::GET, "/records/{key}", "getRecord", "Returns a record.", get_record)
            .with_query_param("revision", count_schema(), "The revision. The default is the newest one.")
            .with_query_param("as_of", time_schema(), AS_OF_DESCRIPTION)
            .with_query_param("as_of_seq", count_schema(), AS_OF_SEQ_DESCRIPTION)
            .with_header_param("If-Match", etags::precondition_schema(), "The ETag that the record must have, or *.")
            .with_header_param("If-None-Match", text_schema(), "The ETag of the copy that the client has.")
            .with_json_response(200, "The record. Its strong ETag depends on collection, revision and encoding.", schema_ref("Record"))
            .with_etag()
            .responds_empty(304, "The copy of the client is current.")
            .with_error_codes(&[Code::NotFound, Code::Erased, Code::PreconditionFailed]),
        collection_route!(Method::PUT, "/records/{key}", "putRecord", "Appends the next revision of a key.", put_record)
            .with_header_param(
                "If-Match",
                etags::precondition_schema(),
                "The ETag or the number of the revision that must be the newest. * if the key must exist.",
            )
            .with_header_param(
                "If-None-Match",
                etags::precondition_schema(),
                "* if the key must not exist, or the ETag of a revision that must not be the newest.",
            )
            .with_query_param("as_is", bool_schema(), "Stores the body even if its only field is `document`.")
            .with_idempotency_key_header()
            .json_body(schema_ref("Document"))
            .with_etag()
            .with_json_response(200, "The new revision.", schema_ref("Record"))
            .with_json_response(201, "The first revision of a new key.", schema_ref("Record"))
            .with_write_errors()
            .with_error_codes(&[Code::PreconditionFailed, Code::SchemaViolation])
            .with_error_codes(&[Code::DuplicateKey]),
        collection_route!(
            Method::GET,
            "/records/{key}/history",
            "getHistory",
            "Lists the revisions of a key.",
            get_history
        )
        .with_query_param("limit", schema::page_limit_schema(), "Maximum number of revisions. Returns pages.")
        .with_query_param("cursor", text_schema(), "The `next_cursor` of the previous page.")
        .with_json_response(
            200,
            "The revisions, oldest first. All of them without `limit` and `cursor`.",
            schema::list_or_page_schema("records", schema_ref("Record")),
        )
        .with_ndjson_variant("getHistoryLines")
        .with_error_codes(&[Code::NotFound, Code::Erased, Code::PreconditionFailed]),
        collection_route!(
            Method::GET,
            "/records/{key}/receipt",
            "proveRecord",
            "Returns a receipt, which proves a record offline. May seal a block.",
            get_receipt
        )
        .with_query_param("revision", count_schema(), "The revision. The default is the newest one.")
        .with_query_param(
            "since_size",
            size_schema(),
            "The size of an earlier checkpoint. Adds the proof that the log only grew since then.",
        )
        .with_query_param("block", bool_schema(), "Adds the header of the record's block.")
        .with_query_param("cose", bool_schema(), "Adds a COSE receipt.")
        .responds_as(200, "The receipt. `blockdb check` reads it.", CBOR, schema::binary_schema())
        .with_format_variant(ResponseFormat::Json("Receipt"), "getReceipt")
        .with_write_errors()
        .with_error_codes(&[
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
pub fn parse_new_record(text: &str) -> Result<KeyedDocument> {
    let new_record: NewRecord<'_> = parse_json_body(text).map_err(|error| match text.trim_start().starts_with('[') {
        true => Error::invalid(format!("found an array instead of a record; send many records to POST …/import as {NDJSON}, each line as {RECORD_SYNTAX}")),
        false => error.note(format!("send a record as {RECORD_SYNTAX}, without other fields")),
    })?;
    Ok(KeyedDocument {
        key: new_record.key,
        document: Document::from_json(new_record.document.get())?,
    })
}

async fn insert_record(mut call: HttpCall) -> HttpResult {
    let text = call.body_text().await?;
    let request_id = call.request_id()?;
    let record = call
        .insert(&call.path_param("collection"), move || {
            Ok(InsertWithRequestId { item: parse_new_record(&text)?, request: request_id })
        })
        .await?;
    write_response(&call, record).await
}

async fn get_record(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    let key = call.path_param("key");
    let revision = call.number_param("revision")?;
    let collection = name.clone();
    let as_of = call.as_of()?;
    if as_of != LogBound::Open {
        call.refuse_params(&["revision"], "cannot be combined with a moment")?;
    }
    let get = move |app: &App| -> Result<Response> {
        app.check_permission(
            "get",
            AccessRequirement::Single(Permission::Read),
            &name,
            Some(&key),
        )?;
        let found = match as_of {
            LogBound::Open => version::get(&app.unrestricted_engine, &name, &key, revision)?,
            as_of => version::get_as_of(&app.unrestricted_engine, &name, &key, as_of)?,
        };
        let (record, version) = found.ok_or_else(|| key_not_found_error(&key, revision))?;
        supervision::begin_json_conversion(record.document.len_bytes())?;
        Ok(record_response(&record, Some(version)))
    };
    let warnings = HeaderWarnings::for_as_of(&call, as_of).await?;
    warnings.add_to_response(Ok(call
        .point_read(&collection, get)
        .await
        .map_err(|error| warnings.add_to_error(error))?))
}

async fn put_record(mut call: HttpCall) -> HttpResult {
    let text = call.body_text().await?;
    let if_match = call.header_list(&IF_MATCH)?;
    let if_none_match = call.header_list(&IF_NONE_MATCH)?;
    let precondition = etags::parse_precondition(if_match.as_deref(), if_none_match.as_deref())?;
    let name = call.path_param("collection");
    let key = call.path_param("key");
    let request_id = call.request_id()?;
    let as_is = call.bool_param("as_is")?;
    let record = call
        .run(move |app| {
            let document = Document::from_json(&text)?;
            if !as_is && text.contains("\"document\"") {
                refuse_post_body_format(&document.try_to_object()?, &key)?;
            }
            let permission = AccessRequirement::Single(Permission::Write);
            // The repetition of a named write needs no room.
            let repetition = request_id.and_then(|id| id.only_as_repetition());
            let (request_id, full) = match app.engine_for_write("put", permission, &name) {
                Err(full) if full.code() == Code::StorageFull && repetition.is_some() => {
                    (repetition, Some(full))
                }
                allowed => (allowed.map(|_| request_id)?, None),
            };
            let actor =
                app.caller.as_ref().map(|caller| caller.access_guard.principal.name.clone());
            version::put_if(
                &app.unrestricted_engine,
                &name,
                &key,
                document,
                &precondition,
                request_id.as_ref(),
                &actor,
            )
            .map_err(|error| full.filter(|_| error.code() == Code::StorageFull).unwrap_or(error))
            .map_err(|error| app.redact_error(&name, error))
        })
        .await;
    write_response(&call, record.map_err(|error| HttpProblem::from(error).with_status_for_write())?)
        .await
}

/// Rejects the body format of `POST /records`. Otherwise the wrapper would be stored permanently as part of the
/// document.
fn refuse_post_body_format(body: &Object, key: &str) -> Result<()> {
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

async fn get_history(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    let key = call.path_param("key");
    let open_revisions = move |app: &App, cursor: Option<&str>| {
        let revisions = app.revisions(&name, &key, cursor)?;
        match cursor.is_none() && revisions.is_empty() {
            true => Err(key_not_found_error(&key, None)),
            false => Ok(revisions),
        }
    };
    if call.accepts(NDJSON) {
        let limit = call.ndjson_line_limit()?;
        return stream::ndjson_response(&call, move |app| {
            let revisions = open_revisions(app, None)?.take(limit);
            Ok(revisions.map(|record| record.map(|record| record.to_json())))
        })
        .await;
    }
    let limits = PageLimits::from_call(&call)?;
    let cursor = call.query_param("cursor");
    let open_history = move |app: &App| {
        let mut revisions = open_revisions(app, cursor.as_deref())?;
        Ok(std::iter::from_fn(move || {
            let record = revisions.next()?;
            Some(record.map(|record| ListItem {
                text: record.to_json(),
                cursor: revisions.cursor_of(record.seq, record.timestamp.micros()),
            }))
        }))
    };
    limits.send_list(&call, "records", open_history).await
}

async fn scan_records(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    let keys: Vec<String> = call.query_values("key").collect();
    let as_of = call.as_of()?;
    if !keys.is_empty() {
        return get_many::get_many(call, name, keys).await;
    }
    let prefix = call.query_param("prefix").unwrap_or_default();
    let reverse = call.bool_param("reverse")?;
    let (start, end) = (call.query_param("start"), call.query_param("end"));
    if call.accepts(NDJSON) {
        let limit = call.ndjson_line_limit()?;
        let range = KeyRange::between(&prefix, start, end, reverse);
        let warnings = HeaderWarnings::for_as_of(&call, as_of).await?;
        let lines = stream::ndjson_response(&call, move |app| {
            let scan = app.db.collection(&name).scan_range(range).as_of(as_of);
            let records = scan.iter()?.take(limit);
            Ok(records.map(|record| record.map(|record| record.to_json())))
        });
        return warnings.add_to_response(lines.await);
    }
    let limit = call.page_limit()?;
    let cursor = call.query_param("cursor");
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
            let query_warnings = blockdb::QueryWarnings::default();
            Ok(add_skipped_field(
                records_page_json(
                    &find.with_warnings(&query_warnings).page(limit, cursor.as_deref())?,
                ),
                &query_warnings,
            ))
        })
        .await?;
    Ok(json_text(page))
}

/// The response to a write: 201 with a location for a new key, otherwise 200.
async fn write_response(call: &HttpCall, record: Record) -> HttpResult {
    let engine = call.app.unrestricted_engine.clone();
    let document_bytes = record.document.len_bytes();
    let encode = move || {
        let response =
            record_response(&record, version::version_of_written_record(&engine, &record));
        if record.revision == 1 {
            created_response(&record_path(&record), response)
        } else {
            response
        }
    };
    Ok(call.run_json_conversion(document_bytes, encode).await)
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
pub fn key_not_found_error(key: &str, revision: Option<u64>) -> Error {
    let revision_text =
        revision.map_or(String::new(), |revision| format!("revision {revision} of "));
    Error::new(Code::NotFound, format!("there is no {revision_text}key {key:?}"))
}
