//! The routes that return proven records as one file: a page with their receipts, or a period file of any
//! size. A period file has every revision and erasure of a time range.

use std::collections::BTreeMap;

use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION};
use axum::http::{HeaderName, Method};
use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::VerifierKeys;
use blockdb::proof::period::period_time_range;
use blockdb::unstable::system::Host;
use blockdb::{Code, Document, Error, LogBound, Object, Result, Timestamp};
use blockdb_evidence::{PeriodWriter, Selection, collect_for_recipient, to_source_time_filter};
use blockdb_server::app::App;
use blockdb_server::http::call::{HttpCall, parse_json_body};
use blockdb_server::http::response::{with_header, with_media_type};
use blockdb_server::http::route::{HttpResult, Route, collection_route};
use blockdb_server::http::routes::field_list::{shown_field_names, sort_field_names};
use blockdb_server::http::routes::file_download;
use blockdb_server::http::routes::period::{RequestedPeriod, body_schema_with_period};
use blockdb_server::http::routes::queries::{FindRequestBody, parse_filter};
use blockdb_server::http::routes::warning_header::HeaderWarnings;
use blockdb_server::http::schema::{self, bool_schema, or_null, schema_ref_or_null, sort_schema};
use blockdb_transfer::period::COMMIT_TIME_FIELD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

/// The header with the number of records in the file.
const RECORDS_HEADER: HeaderName = HeaderName::from_static("blockdb-records");
/// The header of a file that does not prove that no other record matches: the reason, in percent-encoding.
const INCOMPLETE_HEADER: HeaderName = HeaderName::from_static("blockdb-incomplete");
/// The header of a file that is complete only up to the last leaf, because no leaf with the present time could be
/// written.
const STALE_HEADER: HeaderName = HeaderName::from_static("blockdb-stale");
/// The reason can quote the filter, and proxies limit the size of headers.
const REASON_CHARS_MAX: usize = 400;
const PERIOD_MEDIA_TYPE: &str = "application/octet-stream";
const ERROR_CODES: &[Code] = &[
    Code::NotFound,
    Code::PreconditionFailed,
    Code::Conflict,
    Code::ReadOnly,
    Code::Unsupported,
    Code::IntegrityViolation,
];

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    vec![
        collection_route!(
            Method::POST,
            "/evidence",
            "makeEvidence",
            "Returns the matching records as an HTML file that checks itself.",
            make_evidence
        )
        .json_body(body_schema_with_period(json!({
            "filter?": schema_ref_or_null("Filter"),
            "sort?": or_null(sort_schema()),
            "limit?": schema::nullable_count_schema(),
            "as_of?": or_null(schema::time_schema()),
            "as_of_seq?": schema::nullable_count_schema(),
            "all_revisions?": bool_schema(),
            "verifier_key?": or_null(schema::text_schema()),
        })))
        .responds_as(200, "The evidence file, as an attachment.", "text/html", schema::binary_schema())
        .with_error_codes(ERROR_CODES),
collection_route!(Method::POST, "/period", "provePeriod", "Returns every revision and erasure of a period as a file, with the proof that none is missing.", prove_period)
        .json_body(body_schema_with_period(json!({
            "filter?": schema_ref_or_null("Filter"),
            "verifier_key?": or_null(schema::text_schema()),
        })))
.responds_as(200, "The period file, as an attachment.", PERIOD_MEDIA_TYPE, schema::binary_schema())
.with_error_codes(ERROR_CODES),
    ]
}

/// Reads the body of `find`. Its fields for parts of a result are refused, because the file would contain more.
fn parse_selection(body: &str) -> Result<Selection> {
    let query: FindRequestBody = parse_json_body(body)?;
    let has_fields = !shown_field_names(query.fields)?.is_empty();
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
        filter: parse_filter(query.filter.as_deref())?,
        sort: sort_field_names(query.sort)?,
        limit: query.limit,
        as_of: query.as_of,
        as_of_seq: query.as_of_seq,
        all_revisions: query.all_revisions,
    })
}

/// The body of both routes.
struct EvidenceRequest {
    period: RequestedPeriod,
    /// The field `verifier_key`, with the text of the reader's file.
    keys: Option<VerifierKeys>,
    other_fields_json: String,
}

impl EvidenceRequest {
    fn parse(body: &str) -> Result<EvidenceRequest> {
        let mut fields: BTreeMap<String, &RawValue> = parse_json_body(body)?;
        let mut take_field = |name: &str| -> Result<Option<String>> {
            let text = fields.remove(name).map_or(Ok(None), |it| serde_json::from_str(it.get()));
            text.map_err(|_| Error::invalid(format!("`{name}` must be a text")))
        };
        let period = RequestedPeriod {
            since: take_field("since")?,
            until: take_field("until")?,
            time: take_field("time")?,
            time_zone: take_field("time_zone")?,
            present: None,
        };
        let keys = take_field("verifier_key")?
            .map(|text| VerifierKeys::of_file("verifier_key".as_ref(), Some(text.as_bytes())));
        let other_fields_json =
            serde_json::to_string(&fields).expect("the fields were read from JSON");
        Ok(EvidenceRequest { period, keys: keys.transpose()?, other_fields_json })
    }
}

/// The filter for all records of a period. Unless the request chooses the time, a captured PostgreSQL table is filtered by
/// the commit times of its source.
async fn period_filter_with_source_times(
    call: &HttpCall,
    period: RequestedPeriod,
    filter: Object,
) -> Result<Object> {
    let name = call.path_param("collection");
    call.run(move |app: &App| {
        let collection = app.db.collection(&name);
        if period.time.is_some() || !collection.describe()?.settings.is_followed() {
            return period.restrict(&collection, filter);
        }
        let time = (!period.is_unbounded()).then(|| COMMIT_TIME_FIELD.to_owned());
        let filter = RequestedPeriod { time, ..period }.restrict(&collection, filter)?;
        let range = Document::from_value(&filter)?;
        match period_time_range(&range) {
            Some(_) => Ok(to_source_time_filter(&collection, range)?.to_object()),
            None => Ok(filter),
        }
    })
    .await
}

async fn make_evidence(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path_param("collection");
    let (mut selection, period, keys) = call
        .run_json_conversion(body.len(), move || {
            let EvidenceRequest { period, keys, other_fields_json } =
                EvidenceRequest::parse(&body)?;
            Ok::<_, Error>((parse_selection(&other_fields_json)?, period, keys))
        })
        .await?;
    call.app = call.app.begin_download("evidence", &name).await?;
    let period_warnings;
    (selection.filter, period_warnings) =
        if selection.filter.is_empty() && !period.is_unbounded() && !period.is_by_field() {
            (
                period_filter_with_source_times(&call, period, Object::new()).await?,
                HeaderWarnings::default(),
            )
        } else {
            period.add_to_download_filter(&call, selection.filter).await?
        };
    let as_of = LogBound::moment(selection.as_of.as_deref(), selection.as_of_seq)?;
    let warnings = HeaderWarnings::for_as_of(&call, as_of).await?.and(period_warnings);
    let now = Timestamp::from_micros(Host::real().clock.wall_us());
    let evidence = call
        .run(move |app: &App| {
            collect_for_recipient(&app.db, &name, &selection, now, recipient(app, keys.as_ref()))
                .map_err(unverified_to_precondition_failed)
        })
        .await
        .map_err(|error| warnings.add_to_error(error))?;
    let response = with_media_type("text/html; charset=utf-8", evidence.html);
    let mut response = with_header(response, RECORDS_HEADER, &evidence.records.to_string());
    if let Some(reason) = evidence.unproven_reason {
        let detail: String = reason.detail.chars().take(REASON_CHARS_MAX).collect();
        let detail = utf8_percent_encode(&detail, NON_ALPHANUMERIC);
        response = with_header(response, INCOMPLETE_HEADER, &detail.to_string());
    }
    if evidence.is_stale {
        response = with_header(response, STALE_HEADER, "true");
    }
    let response =
        with_header(response, CONTENT_DISPOSITION, "attachment; filename=\"evidence.html\"");
    warnings.add_to_response(Ok(with_header(response, CACHE_CONTROL, "no-store")))
}

/// The other fields of a request for a period file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PeriodRequestFields<'a> {
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
}

async fn prove_period(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path_param("collection");
    let parsed = call.run_json_conversion(body.len(), move || {
        let EvidenceRequest { period, keys, other_fields_json } = EvidenceRequest::parse(&body)?;
        let fields: PeriodRequestFields<'_> = parse_json_body(&other_fields_json)?;
        Ok::<_, Error>((parse_filter(fields.filter)?, period, keys))
    });
    let (filter, period, keys) = parsed.await?;
    call.app = call.app.begin_download("period", &name).await?;
    let is_by_field = period.is_by_field();
    let range = period_filter_with_source_times(&call, period, filter).await?;
    let range = Document::from_value(&range)?;
    if !is_by_field && period_time_range(&range).is_none() {
        let detail = "a period file has all that was stored in a period; give `since` and `until`, or a filter with only a range of $time";
        return Err(Error::invalid(detail).into());
    }
    // The header is sent only if the collection exists, and such a name needs no escaping.
    let disposition = format!("attachment; filename=\"{name}.period\"");
    let writer_future = call.run(move |app: &App| {
        PeriodWriter::begin(&app.db, &name, &range, recipient(app, keys.as_ref()))
            .map_err(unverified_to_precondition_failed)
    });
    let writer = writer_future.await?.on_one_thread();
    let file = file_download::stream_body(&call, move |_, out| {
        writer.write(out, "the response".as_ref(), &|_, _| {}).map(drop)
    });
    let response = with_header(
        with_media_type(PERIOD_MEDIA_TYPE, file.await?),
        CONTENT_DISPOSITION,
        &disposition,
    );
    Ok(with_header(response, CACHE_CONTROL, "no-store"))
}

fn recipient<'a>(app: &App, keys: Option<&'a VerifierKeys>) -> ProofRecipient<'a> {
    // Waiting for cosignatures can only help if this server asks witnesses.
    ProofRecipient {
        keys,
        has_server: app.attestation_jobs().is_some_and(|it| !it.witnesses.load().is_empty()),
    }
}

/// The code `unverified` has no HTTP status. Here it means that the keys in the request would not accept the file.
fn unverified_to_precondition_failed(error: Error) -> Error {
    match error.code() {
        Code::Unverified => Error::new(Code::PreconditionFailed, error.detail()),
        _ => error,
    }
}
