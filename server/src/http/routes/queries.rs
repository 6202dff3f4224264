//! Routes for queries with a filter: pages, lines, counts and query plans.

use axum::http::Method;
use blockdb::unstable::collections::Filter;
use blockdb::{Code, Document, Error, LogBound, Object, QueryWarnings, Result};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::field_list::{ShownFields, SortFields, shown_field_names, sort_field_names};
use super::period::{RequestedPeriod, body_schema_with_period};
use super::warning_header::HeaderWarnings;
use crate::app::App;
use crate::http::call::{HttpCall, line_limit, page_limit, parse_json_body};
use crate::http::response::{
    JSON, NDJSON, json_response as json_text, records_page_json, with_media_type,
};
use crate::http::route::{HttpResult, Route, collection_route};
use crate::http::schema::{
    self, bool_schema, count_schema, field_paths_schema, object_schema, or_null, schema_ref,
    schema_ref_or_null, sort_schema,
};
use crate::http::stream;

/// The schemas of this module.
pub fn components() -> Value {
    let find = body_schema_with_period(json!({
        "filter?": schema_ref_or_null("Filter"),
        "sort?": or_null(sort_schema()),
        "fields?": or_null(field_paths_schema()),
        "skip?": schema::nullable_count_schema(),
        "limit?": or_null(schema::page_limit_schema()),
        "cursor?": schema::nullable_text_schema(),
        "as_of?": or_null(schema::time_schema()),
        "as_of_seq?": schema::nullable_count_schema(),
        "all_revisions?": bool_schema(),
    }));
    json!({ "FindRecordsRequest": find })
}

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let find = schema_ref("FindRecordsRequest");
    let skipped_schema = schema::array_of(schema_ref("LeftOut"));
    vec![
        collection_route!(
            Method::POST,
            "/find",
            "findRecords",
            "Finds records by a filter.",
            find_records
        )
        .json_body(find.clone())
        .with_json_response(200, "A page.", schema_ref("RecordPage"))
        .with_ndjson_variant("findRecordLines")
        .with_error_codes(&[Code::PreconditionFailed]),
        collection_route!(
            Method::POST,
            "/explain",
            "explainQuery",
            "Runs a query, and returns its plan.",
            explain_query
        )
        .json_body(find)
        .with_json_response(
            200,
            "The plan, and how much the query has read.",
            schema_ref("Explain"),
        )
        .with_error_codes(&[Code::PreconditionFailed]),
        collection_route!(
            Method::POST,
            "/count",
            "countRecords",
            "Counts the records that match a filter.",
            count_records
        )
        .json_body(body_schema_with_period(json!({
            "filter?": schema_ref_or_null("Filter"),
            "as_of?": or_null(schema::time_schema()),
            "as_of_seq?": schema::nullable_count_schema(),
            "all_revisions?": bool_schema(),
        })))
        .with_json_response(
            200,
            "The number of records.",
            object_schema(json!({ "count": count_schema(), "left_out?": skipped_schema })),
        )
        .with_error_codes(&[Code::PreconditionFailed]),
    ]
}

/// The body of `find`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "the OpenAPI document describes the fields")]
pub struct FindRequestBody {
    pub filter: Option<Box<RawValue>>,
    pub sort: Option<SortFields>,
    pub fields: Option<ShownFields>,
    pub skip: Option<u64>,
    pub limit: Option<u64>,
    pub cursor: Option<String>,
    #[serde(default)]
    pub explain: bool,
    pub as_of: Option<String>,
    pub as_of_seq: Option<u64>,
    #[serde(default)]
    pub all_revisions: bool,
    since: Option<String>,
    until: Option<String>,
    time: Option<String>,
    time_zone: Option<String>,
}

impl FindRequestBody {
    /// The period of the request.
    pub fn period(&self) -> RequestedPeriod {
        RequestedPeriod {
            since: self.since.clone(),
            until: self.until.clone(),
            time: self.time.clone(),
            time_zone: self.time_zone.clone(),
            present: None,
        }
    }
}

/// Parses a filter. Without one, all records match.
pub fn parse_filter(raw: Option<&RawValue>) -> Result<Object> {
    let Some(raw) = raw else { return Ok(Object::new()) };
    let parsed =
        Document::from_json(raw.get()).and_then(|filter| Filter::decode_within_limits(&filter));
    parsed.map_err(|error| error.with_context("filter"))
}

async fn find_records(call: HttpCall) -> HttpResult {
    run_query(call, false).await
}

async fn explain_query(call: HttpCall) -> HttpResult {
    run_query(call, true).await
}

async fn run_query(mut call: HttpCall, wants_plan: bool) -> HttpResult {
    let body = call.body_text().await?;
    let length = body.len();
    let parse_request = move || {
        let mut query: FindRequestBody = parse_json_body(&body)?;
        let as_of = LogBound::moment(query.as_of.as_deref(), query.as_of_seq)?;
        Ok::<_, Error>((parse_filter(query.filter.take().as_deref())?, as_of, query))
    };
    let (filter, as_of, query) = call.run_json_conversion(length, parse_request).await?;
    let mut period = query.period();
    let FindRequestBody { sort, fields, skip, limit, cursor, explain, all_revisions, .. } = query;
    let cursor = period.resume_at(cursor)?;
    let (filter, period_warnings) = if call.accepts(NDJSON) {
        period.clone().add_to_download_filter(&call, filter).await?
    } else {
        (period.clone().add_to_filter(&call, filter).await?, HeaderWarnings::default())
    };
    let name = call.path_param("collection");
    let build_query = move |app: &App| {
        let sort = sort_field_names(sort)?;
        let fields = shown_field_names(fields)?;
        let find = app.db.collection(&name).find(filter)?.sort_by(&sort)?.fields(&fields)?;
        Ok::<_, Error>(find.skip(skip.unwrap_or(0)).as_of(as_of).all_revisions(all_revisions))
    };
    if explain || wants_plan {
        if cursor.is_some() || call.forced_media_type.is_some() {
            return Err(Error::invalid(
                "a plan has no pages or lines; send the query without `cursor` to …/explain",
            )
            .into());
        }
        let limit = limit.map(|limit| page_limit(Some(limit))).transpose()?;
        let explain_plan = move |app: &App| match limit {
            Some(limit) => build_query(app)?.limit(limit).explain(),
            None => build_query(app)?.explain(),
        };
        return period_warnings.add_to_response(call.run_to_json(explain_plan).await);
    }
    if call.accepts(NDJSON) {
        let limit = line_limit(limit, cursor.as_deref())?;
        let as_of_warnings = HeaderWarnings::for_as_of(&call, as_of).await?;
        let lines = stream::ndjson_response(&call, move |app| {
            let records = build_query(app)?.limit(limit as u64).iter()?;
            Ok(records.map(|record| record.map(|record| record.to_json())))
        });
        return as_of_warnings.and(period_warnings).add_to_response(lines.await);
    }
    let limit = page_limit(limit)?;
    let read_page = move |app: &App| {
        let warnings = QueryWarnings::default();
        let mut page = build_query(app)?.with_warnings(&warnings).page(limit, cursor.as_deref())?;
        page.next_cursor = page.next_cursor.map(|cursor| period.client_cursor(cursor));
        Ok(add_skipped_field(records_page_json(&page), &warnings))
    };
    Ok(with_media_type(JSON, call.run(read_page).await?))
}

/// The body of `count`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CountRequestBody<'a> {
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
    as_of: Option<String>,
    as_of_seq: Option<u64>,
    #[serde(default)]
    all_revisions: bool,
    since: Option<String>,
    until: Option<String>,
    time: Option<String>,
    time_zone: Option<String>,
}

async fn count_records(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path_param("collection");
    let count = move |app: &App| {
        let CountRequestBody {
            filter,
            as_of,
            as_of_seq,
            all_revisions,
            since,
            until,
            time,
            time_zone,
        } = parse_json_body(&body)?;
        let as_of = LogBound::moment(as_of.as_deref(), as_of_seq)?;
        let collection = app.db.collection(&name);
        let period = RequestedPeriod { since, until, time, time_zone, present: None };
        let filter = period.restrict(&collection, parse_filter(filter)?)?;
        let find = collection.find(filter)?;
        let warnings = QueryWarnings::default();
        let count =
            find.as_of(as_of).all_revisions(all_revisions).with_warnings(&warnings).count()?;
        Ok(add_skipped_field(json!({ "count": count }).to_string(), &warnings))
    };
    Ok(json_text(call.run(count).await?))
}

/// Adds the field `left_out` to a JSON object, if the query has left something out.
pub(super) fn add_skipped_field(mut object: String, warnings: &QueryWarnings) -> String {
    let skipped = warnings.take();
    if !skipped.is_empty() {
        object.insert_str(object.len() - 1, &format!(",\"left_out\":{}", json!(skipped)));
    }
    object
}
