//! The route that returns records with their receipts as one HTML file.

use std::collections::BTreeMap;

use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION};
use axum::http::{HeaderName, Method};
use blockdb::api::witnessed::Recipient;
use blockdb::hosting::system::Host;
use blockdb::proof::VerifierKeys;
use blockdb::{Code, Error, Result, Timestamp};
use blockdb_evidence::{Selection, collect_for};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use serde_json::value::RawValue;

use super::queries::{Fields, Query, filter};
use crate::app::App;
use crate::http::answer::{typed, with};
use crate::http::call::{Call, parse};
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{self, closed, flag, named_or_null, or_null, sort};

/// The header with the number of records in the file.
const RECORDS: HeaderName = HeaderName::from_static("blockdb-records");
/// The header of a file that does not prove that no other record matches: the reason, in percent-encoding.
const INCOMPLETE: HeaderName = HeaderName::from_static("blockdb-incomplete");
/// The header of a file that is complete only up to the last leaf, because no leaf with the present time could be written.
const STALE: HeaderName = HeaderName::from_static("blockdb-stale");
/// The reason can quote the filter, and proxies limit the size of headers.
const REASON_CHARS_MAX: usize = 400;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    vec![
        on!(
            Method::POST,
            "/evidence",
            "makeEvidence",
            "Returns the matching records as an HTML file that checks itself.",
            make_evidence
        )
        .takes(closed(json!({
            "filter?": named_or_null("Filter"),
            "sort?": or_null(sort()),
            "limit?": schema::optional_count(),
            "as_of?": or_null(schema::time()),
            "as_of_seq?": schema::optional_count(),
            "all_revisions?": flag(),
            "verifier_key?": or_null(schema::text()),
        })))
        .gives_as(200, "The evidence file, as an attachment.", "text/html", schema::binary())
        .fails(&[
            Code::NotFound,
            Code::PreconditionFailed,
            Code::Conflict,
            Code::ReadOnly,
            Code::Unsupported,
            Code::IntegrityViolation,
        ]),
    ]
}

/// Reads the body of `find`. Its fields for parts of a result are refused, because the file would contain more.
fn selection(body: &str) -> Result<Selection> {
    let query: Query = parse(body)?;
    let has_fields = query.fields.is_some_and(|fields| !fields.is_empty());
    for (name, is_given) in [
        ("fields", has_fields),
        ("skip", query.skip.is_some_and(|skip| skip > 0)),
        ("cursor", query.cursor.is_some()),
        ("explain", query.explain),
    ] {
        if is_given {
            return Err(Error::invalid(format!(
                "`{name}` does not apply to evidence, which contains all matching records with all their fields; leave it out"
            )));
        }
    }
    Ok(Selection {
        filter: filter(query.filter.as_deref())?,
        sort: query.sort.map(Fields::into_list).unwrap_or_default(),
        limit: query.limit,
        as_of: query.as_of,
        as_of_seq: query.as_of_seq,
        all_revisions: query.all_revisions,
    })
}

/// Reads the selection, and the field `verifier_key` with the text of the reader's file.
fn request(body: &str) -> Result<(Selection, Option<VerifierKeys>)> {
    let mut fields: BTreeMap<String, &RawValue> = parse(body)?;
    let Some(file) = fields.remove("verifier_key") else { return Ok((selection(body)?, None)) };
    let text: Option<String> = parse(file.get())?;
    let keys = text
        .map(|text| VerifierKeys::of_file("verifier_key".as_ref(), Some(text.as_bytes())))
        .transpose()?;
    let query = serde_json::to_string(&fields).expect("the fields were read from JSON");
    Ok((selection(&query)?, keys))
}

async fn make_evidence(mut call: Call) -> Answer {
    let (body, name) = (call.text().await?, call.path("collection"));
    let (selection, keys) = call.convert(body.len(), move || request(&body)).await?;
    let now = Timestamp::from_micros(Host::real().clock.wall_us());
    let evidence = call
        .run(move |app: &App| {
            let is_served = app.attesting().is_some_and(|it| !it.witnesses.load().is_empty());
            collect_for(
                &app.db,
                &name,
                &selection,
                now,
                Recipient { keys: keys.as_ref(), is_served },
            )
            .map_err(with_http_status)
        })
        .await?;
    let response = typed("text/html; charset=utf-8", evidence.html);
    let mut response = with(response, RECORDS, &evidence.records.to_string());
    if let Some(why) = evidence.unanswered {
        let detail: String = why.detail.chars().take(REASON_CHARS_MAX).collect();
        let detail = utf8_percent_encode(&detail, NON_ALPHANUMERIC);
        response = with(response, INCOMPLETE, &detail.to_string());
    }
    if evidence.is_stale {
        response = with(response, STALE, "true");
    }
    let response = with(response, CONTENT_DISPOSITION, "attachment; filename=\"evidence.html\"");
    Ok(with(response, CACHE_CONTROL, "no-store"))
}

/// The code `unverified` has no HTTP status. Here it means that the keys in the request would not accept the file.
fn with_http_status(error: Error) -> Error {
    match error.code() {
        Code::Unverified => Error::new(Code::PreconditionFailed, error.detail()),
        _ => error,
    }
}
