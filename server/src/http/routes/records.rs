//! Routes for single records and scans by key: insert, put, get, history, receipt, scan.

use axum::http::Method;
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::response::Response;
use blockdb::api::each::Insert;
use blockdb::api::version::{self, Version};
use blockdb::hosting::access::{Needs, Permission};
use blockdb::hosting::supervision;
use blockdb::{Code, Document, Error, KeyRange, Keyed, LogBound, Object, Record, Result, Value};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::proofs::receipt;
use super::queries::with_left_out;
use super::warnings::Uncovered;
use super::{import, keys, tags};
use crate::app::App;
use crate::http::answer::{CBOR, NDJSON, created, json as json_text, page_of, place_of, with};
use crate::http::call::{Call, parse};
use crate::http::formats::Format;
use crate::http::lists::{Item, Part};
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{self, AS_OF, AS_OF_SEQ, count, flag, list, named, size, text, time};
use crate::http::stream;
use crate::requests::problem::Problem;

/// The form of a new record, for error messages.
const RECORD: &str = r#"{"key": …, "document": {…}}"#;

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
        .query("as_of", time(), AS_OF)
        .query("as_of_seq", count(), AS_OF_SEQ)
        .gives(200, "The newest revisions.", named("RecordPage"))
        .or_lines("scanRecordLines")
        .fails(&[Code::PreconditionFailed]),
        import::with_options(on!(Method::POST, "/records", "insertRecords", "Inserts a record. `importRecords` inserts many.", insert))
        .deprecates(&["on_error", "batch"])
        .once()
        .takes(named("NewRecord"))
        .tagged()
        .gives(201, "The new record.", named("Record"))
        .writes()
        .fails(&[Code::DuplicateKey, Code::SchemaViolation]),
        on!(Method::GET, "/records/{key}", "getRecord", "Returns a record.", get)
            .query("revision", count(), "The revision. The default is the newest one.")
            .query("as_of", time(), AS_OF)
            .query("as_of_seq", count(), AS_OF_SEQ)
            .header("If-Match", tags::condition(), "The ETag that the record must have, or *.")
            .header("If-None-Match", text(), "The ETag of the copy that the client has.")
            .gives(200, "The record. Its strong ETag depends on collection, revision and encoding.", named("Record"))
            .tagged()
            .gives_nothing(304, "The copy of the client is current.")
            .fails(&[Code::NotFound, Code::Erased, Code::PreconditionFailed]),
        on!(Method::PUT, "/records/{key}", "putRecord", "Appends the next revision of a key.", put)
            .header(
                "If-Match",
                tags::condition(),
                "The ETag or the number of the revision that must be the newest. * if the key must exist.",
            )
            .header(
                "If-None-Match",
                tags::condition(),
                "* if the key must not exist, or the ETag of a revision that must not be the newest.",
            )
            .query("as_is", flag(), "Stores the body even if its only field is `document`.")
            .once()
            .takes(named("Document"))
            .tagged()
            .gives(200, "The new revision.", named("Record"))
            .gives(201, "The first revision of a new key.", named("Record"))
            .writes()
            .fails(&[Code::PreconditionFailed, Code::SchemaViolation])
            .fails(&[Code::DuplicateKey]),
        on!(
            Method::GET,
            "/records/{key}/history",
            "getHistory",
            "Lists the revisions of a key.",
            history
        )
        .query("limit", schema::page_limit(), "Maximum number of revisions. Returns pages.")
        .query("cursor", text(), "The `next_cursor` of the previous page.")
        .gives(
            200,
            "The revisions, oldest first. All of them without `limit` and `cursor`.",
            schema::list_or_page("records", named("Record")),
        )
        .or_lines("getHistoryLines")
        .fails(&[Code::NotFound, Code::Erased, Code::PreconditionFailed]),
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
        .gives_as(200, "The receipt. `blockdb check` reads it.", CBOR, schema::binary())
        .or_as(Format::Json("Receipt"), "getReceipt")
        .writes()
        .fails(&[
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
        true => Error::invalid(format!("found an array instead of a record; send many records to POST …/import as {NDJSON}, each line as {RECORD}")),
        false => error.note(format!("send a record as {RECORD}, without other fields")),
    })?;
    Ok(Keyed { key: new.key, document: Document::from_json(new.document.get())? })
}

async fn insert(mut call: Call) -> Answer {
    if call.media() == NDJSON {
        return import::insert_lines(call).await;
    }
    call.refuse(&["on_error", "batch"], "needs the Content-Type application/x-ndjson")?;
    let text = call.text().await?;
    let request = call.request_id()?;
    let record = call
        .insert(&call.path("collection"), move || Ok(Insert { item: read_item(&text)?, request }))
        .await?;
    written(&call, record).await
}

async fn get(call: Call) -> Answer {
    let name = call.path("collection");
    let key = call.path("key");
    let revision = call.number("revision")?;
    let collection = name.clone();
    let as_of = call.moment()?;
    if as_of != LogBound::Open {
        call.refuse(&["revision"], "cannot be combined with a moment")?;
    }
    let get = move |app: &App| -> Result<Response> {
        app.check("get", Needs::One(Permission::Read), &name, Some(&key))?;
        let found = match as_of {
            LogBound::Open => version::get(&app.engine, &name, &key, revision)?,
            as_of => version::get_as_of(&app.engine, &name, &key, as_of)?,
        };
        let (record, version) = found.ok_or_else(|| not_found(&key, revision))?;
        supervision::begin_conversion(record.document.len_bytes())?;
        Ok(shown(&record, Some(version)))
    };
    let uncovered = Uncovered::at(&call, as_of).await?;
    uncovered
        .add_to(Ok(call.look(&collection, get).await.map_err(|error| uncovered.explain(error))?))
}

async fn put(mut call: Call) -> Answer {
    let text = call.text().await?;
    let matches = call.header_list(&IF_MATCH)?;
    let none_matches = call.header_list(&IF_NONE_MATCH)?;
    let expected = tags::expected(matches.as_deref(), none_matches.as_deref())?;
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
            let engine = app.reach_to_write("put", Needs::One(Permission::Write), &name)?;
            let actor = app.caller.as_ref().map(|caller| caller.guard.principal.name.clone());
            version::put(engine, &name, &key, document, &expected, id.as_ref(), &actor)
                .map_err(|error| app.without_data(&name, error))
        })
        .await;
    written(&call, record.map_err(|error| Problem::from(error).of_write())?).await
}

/// Rejects the body format of `POST /records`. Otherwise the wrapper would be stored permanently as part of the
/// document.
fn refuse_wrapper(body: &Object, key: &str) -> Result<()> {
    let is_of_post = |(name, value): (&str, &Value)| match name {
        "document" => value.as_object().is_some(),
        "key" => value.as_str() == Some(key),
        _ => false,
    };
    if body.get("document").is_some() && body.iter().all(is_of_post) {
        return Err(Error::invalid(
            "PUT takes the document itself, not {\"document\": …} as POST does; to store a document with this one field, \
             add ?as_is=true",
        ));
    }
    Ok(())
}

async fn history(call: Call) -> Answer {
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
    let part = Part::of(&call)?;
    let cursor = call.query("cursor");
    let history = move |app: &App| {
        let mut revisions = revisions(app, cursor.as_deref())?;
        Ok(std::iter::from_fn(move || {
            let record = revisions.next()?;
            Some(record.map(|record| Item {
                text: record.to_json(),
                cursor: revisions.cursor_of(record.seq, record.timestamp.micros()),
            }))
        }))
    };
    part.send(&call, "records", history).await
}

async fn scan(call: Call) -> Answer {
    let name = call.path("collection");
    let keys: Vec<String> = call.queries("key").collect();
    let as_of = call.moment()?;
    if !keys.is_empty() {
        return keys::get_many(call, name, keys).await;
    }
    let prefix = call.query("prefix").unwrap_or_default();
    let reverse = call.flag("reverse")?;
    let (start, end) = (call.query("start"), call.query("end"));
    if call.accepts(NDJSON) {
        let limit = call.line_limit()?;
        let range = KeyRange::between(&prefix, start, end, reverse);
        let uncovered = Uncovered::at(&call, as_of).await?;
        let lines = stream::lines(&call, move |app| {
            let scan = app.db.collection(&name).scan_range(range).as_of(as_of);
            let records = scan.iter()?.take(limit);
            Ok(records.map(|record| record.map(|record| record.to_json())))
        });
        return uncovered.add_to(lines.await);
    }
    let limit = call.page_limit()?;
    let cursor = call.query("cursor");
    let mut bounds = Object::new();
    let given = [("$prefix", Some(prefix).filter(|prefix| !prefix.is_empty()))];
    for (operator, bound) in given.into_iter().chain([("$gte", start), ("$lt", end)]) {
        if let Some(bound) = bound {
            bounds.insert(operator, bound);
        }
    }
    let mut filter = Object::new();
    if !bounds.is_empty() {
        filter.insert("$key", bounds);
    }
    let order = if reverse { "-$key" } else { "$key" };
    let found = call
        .run(move |app| {
            let find = app.db.collection(&name).find(filter)?.sort(order)?.as_of(as_of);
            let tally = blockdb::Tally::default();
            Ok(with_left_out(
                page_of(&find.tallying(&tally).page(limit, cursor.as_deref())?),
                &tally,
            ))
        })
        .await?;
    Ok(json_text(found))
}

/// The response to a write: 201 with a location for a new key, otherwise 200.
async fn written(call: &Call, record: Record) -> Answer {
    let engine = call.app.engine.clone();
    let length = record.document.len_bytes();
    let show = move || {
        let answer = shown(&record, version::of_written(&engine, &record));
        if record.revision == 1 { created(&place_of(&record), answer) } else { answer }
    };
    Ok(call.convert(length, show).await)
}

/// The response with a record and its entity tag.
fn shown(record: &Record, version: Option<Version>) -> Response {
    let answer = json_text(record.to_json());
    if let Some(version) = version { with(answer, ETAG, &tags::tag_of(&version)) } else { answer }
}

/// The error for a missing key or revision.
pub fn not_found(key: &str, revision: Option<u64>) -> Error {
    let what = revision.map_or(String::new(), |revision| format!("revision {revision} of "));
    Error::new(Code::NotFound, format!("there is no {what}key {key:?}"))
}
