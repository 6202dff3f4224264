//! Routes for queries with a filter: pages, lines, counts and query plans.

use axum::http::Method;
use blockdb::{Code, Document, Error, LogBound, Object, QueryWarnings, Result};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::warnings::AsOfWarnings;
use crate::app::App;
use crate::http::call::{HttpCall, line_limit, page_limit, parse};
use crate::http::response::{NDJSON, json as json_text, records_page_json};
use crate::http::route::{HttpResult, Route, on};
use crate::http::schema::{
    self, count, fields, flag, object, or_null, reference, reference_or_null, sort, strict_object,
};
use crate::http::stream;

/// The schemas of this module.
pub fn components() -> Value {
    let find = strict_object(json!({
        "filter?": reference_or_null("Filter"),
        "sort?": or_null(sort()),
        "fields?": or_null(fields()),
        "skip?": schema::optional_count(),
        "limit?": or_null(schema::page_limit()),
        "cursor?": schema::optional_text(),
        "as_of?": or_null(schema::time()),
        "as_of_seq?": schema::optional_count(),
        "all_revisions?": flag(),
    }));
    json!({ "FindRecordsRequest": find })
}

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let find = reference("FindRecordsRequest");
    let skipped = schema::list(reference("LeftOut"));
    vec![
        on!(Method::POST, "/find", "findRecords", "Finds records by a filter.", find_records)
            .json_body(find.clone())
            .responds(200, "A page.", reference("RecordPage"))
            .ndjson_variant("findRecordLines")
            .fails_with(&[Code::PreconditionFailed]),
        on!(
            Method::POST,
            "/explain",
            "explainQuery",
            "Runs a query, and returns its plan.",
            explain_query
        )
        .json_body(find)
        .responds(200, "The plan, and how much the query has read.", reference("Explain"))
        .fails_with(&[Code::PreconditionFailed]),
        on!(
            Method::POST,
            "/count",
            "countRecords",
            "Counts the records that match a filter.",
            count_records
        )
        .json_body(strict_object(json!({
            "filter?": reference_or_null("Filter"),
            "as_of?": or_null(schema::time()),
            "as_of_seq?": schema::optional_count(),
            "all_revisions?": flag(),
        })))
        .responds(
            200,
            "The number of records.",
            object(json!({ "count": count(), "left_out?": skipped })),
        )
        .fails_with(&[Code::PreconditionFailed]),
    ]
}

/// The body of `find`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    pub filter: Option<Box<RawValue>>,
    pub sort: Option<Fields>,
    pub fields: Option<Vec<String>>,
    pub skip: Option<u64>,
    pub limit: Option<u64>,
    pub cursor: Option<String>,
    #[serde(default)]
    pub explain: bool,
    pub as_of: Option<String>,
    pub as_of_seq: Option<u64>,
    #[serde(default)]
    pub all_revisions: bool,
}

/// Fields as a list, or in one string separated by commas.
#[derive(Deserialize)]
#[serde(untagged)]
pub enum Fields {
    /// `["user", "-$seq"]`
    List(Vec<String>),
    /// `"user,-$seq"`
    Text(String),
}

impl Fields {
    /// The list.
    pub fn into_list(self) -> Vec<String> {
        match self {
            Fields::List(fields) => fields,
            Fields::Text(text) => blockdb::hosting::collections::FieldPath::split_list(&text),
        }
    }
}

/// Parses a filter. Without one, all records match.
pub fn parse_filter(raw: Option<&RawValue>) -> Result<Object> {
    let Some(raw) = raw else { return Ok(Object::new()) };
    let parsed = Document::from_json(raw.get()).and_then(|filter| filter.try_to_object());
    parsed.map_err(|error| error.within("filter"))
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
    let read = move || {
        let mut query: Query = parse(&body)?;
        let as_of = LogBound::moment(query.as_of.as_deref(), query.as_of_seq)?;
        Ok::<_, Error>((parse_filter(query.filter.take().as_deref())?, as_of, query))
    };
    let (filter, as_of, query) = call.convert(length, read).await?;
    let Query { sort, fields, skip, limit, cursor, explain, all_revisions, .. } = query;
    let name = call.path("collection");
    let build_query = move |app: &App| {
        let sort = sort.map(Fields::into_list).unwrap_or_default();
        let fields = fields.unwrap_or_default();
        let find = app.db.collection(&name).find(filter)?.sort_by(&sort)?.fields(&fields)?;
        Ok::<_, Error>(find.skip(skip.unwrap_or(0)).as_of(as_of).all_revisions(all_revisions))
    };
    if explain || wants_plan {
        if cursor.is_some() || call.format.is_some() {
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
        return call.run_to_json(explain_plan).await;
    }
    if call.accepts(NDJSON) {
        let limit = line_limit(limit, cursor.as_deref())?;
        let uncovered = AsOfWarnings::fetch(&call, as_of).await?;
        let lines = stream::lines(&call, move |app| {
            let records = build_query(app)?.limit(limit as u64).iter()?;
            Ok(records.map(|record| record.map(|record| record.to_json())))
        });
        return uncovered.add_to_response(lines.await);
    }
    let limit = page_limit(limit)?;
    let read_page = move |app: &App| {
        let warnings = QueryWarnings::default();
        let page = records_page_json(
            &build_query(app)?.tallying(&warnings).page(limit, cursor.as_deref())?,
        );
        Ok(with_skipped(page, &warnings))
    };
    Ok(json_text(call.run(read_page).await?))
}

/// The body of `count`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Count<'a> {
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
    as_of: Option<String>,
    as_of_seq: Option<u64>,
    #[serde(default)]
    all_revisions: bool,
}

async fn count_records(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path("collection");
    let count = move |app: &App| {
        let Count { filter: raw, as_of, as_of_seq, all_revisions } = parse(&body)?;
        let as_of = LogBound::moment(as_of.as_deref(), as_of_seq)?;
        let find = app.db.collection(&name).find(parse_filter(raw)?)?;
        let warnings = QueryWarnings::default();
        let count = find.as_of(as_of).all_revisions(all_revisions).tallying(&warnings).count()?;
        Ok(with_skipped(json!({ "count": count }).to_string(), &warnings))
    };
    Ok(json_text(call.run(count).await?))
}

/// Adds the field `left_out` to a JSON object, if the query has left something out.
pub(super) fn with_skipped(mut object: String, warnings: &QueryWarnings) -> String {
    let skipped = warnings.take();
    if !skipped.is_empty() {
        object.insert_str(object.len() - 1, &format!(",\"left_out\":{}", json!(skipped)));
    }
    object
}
