//! Routes for queries with a filter: pages, lines, counts and query plans.

use axum::http::Method;
use blockdb::{Code, Document, Error, LogBound, Object, Result, Tally};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::warnings::Uncovered;
use crate::app::App;
use crate::http::answer::{NDJSON, json as json_text, page_of};
use crate::http::call::{Call, line_limit, page_limit, parse};
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{
    self, closed, count, fields, flag, named, named_or_null, object, or_null, sort,
};
use crate::http::stream;

/// The schemas of this module.
pub fn components() -> Value {
    let find = closed(json!({
        "filter?": named_or_null("Filter"),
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
    let find = named("FindRecordsRequest");
    let left_out = schema::list(named("LeftOut"));
    vec![
        on!(Method::POST, "/find", "findRecords", "Finds records by a filter.", find_records)
            .takes(find.clone())
            .gives(200, "A page.", named("RecordPage"))
            .or_lines("findRecordLines")
            .fails(&[Code::PreconditionFailed]),
        on!(
            Method::POST,
            "/explain",
            "explainQuery",
            "Runs a query, and returns its plan.",
            explain_query
        )
        .takes(find)
        .gives(200, "The plan, and how much the query has read.", named("Explain"))
        .fails(&[Code::PreconditionFailed]),
        on!(
            Method::POST,
            "/count",
            "countRecords",
            "Counts the records that match a filter.",
            count_records
        )
        .takes(closed(json!({
            "filter?": named_or_null("Filter"),
            "as_of?": or_null(schema::time()),
            "as_of_seq?": schema::optional_count(),
            "all_revisions?": flag(),
        })))
        .gives(
            200,
            "The number of records.",
            object(json!({ "count": count(), "left_out?": left_out })),
        )
        .fails(&[Code::PreconditionFailed]),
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
pub fn filter(raw: Option<&RawValue>) -> Result<Object> {
    let Some(raw) = raw else { return Ok(Object::new()) };
    let read = Document::from_json(raw.get()).and_then(|filter| filter.try_to_object());
    read.map_err(|error| error.within("filter"))
}

async fn find_records(call: Call) -> Answer {
    run_query(call, false).await
}

async fn explain_query(call: Call) -> Answer {
    run_query(call, true).await
}

async fn run_query(mut call: Call, wants_plan: bool) -> Answer {
    let body = call.text().await?;
    let length = body.len();
    let read = move || {
        let mut query: Query = parse(&body)?;
        let as_of = LogBound::moment(query.as_of.as_deref(), query.as_of_seq)?;
        Ok::<_, Error>((filter(query.filter.take().as_deref())?, as_of, query))
    };
    let (filter, as_of, query) = call.convert(length, read).await?;
    let Query { sort, fields, skip, limit, cursor, explain, all_revisions, .. } = query;
    let name = call.path("collection");
    let ask = move |app: &App| {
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
        let explained = move |app: &App| match limit {
            Some(limit) => ask(app)?.limit(limit).explain(),
            None => ask(app)?.explain(),
        };
        return call.answer(explained).await;
    }
    if call.accepts(NDJSON) {
        let limit = line_limit(limit, cursor.as_deref())?;
        let uncovered = Uncovered::at(&call, as_of).await?;
        let lines = stream::lines(&call, move |app| {
            let records = ask(app)?.limit(limit as u64).iter()?;
            Ok(records.map(|record| record.map(|record| record.to_json())))
        });
        return uncovered.add_to(lines.await);
    }
    let limit = page_limit(limit)?;
    let found = move |app: &App| {
        let tally = Tally::default();
        let page = page_of(&ask(app)?.tallying(&tally).page(limit, cursor.as_deref())?);
        Ok(with_left_out(page, &tally))
    };
    Ok(json_text(call.run(found).await?))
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

async fn count_records(mut call: Call) -> Answer {
    let body = call.text().await?;
    let name = call.path("collection");
    let count = move |app: &App| {
        let Count { filter: raw, as_of, as_of_seq, all_revisions } = parse(&body)?;
        let as_of = LogBound::moment(as_of.as_deref(), as_of_seq)?;
        let find = app.db.collection(&name).find(filter(raw)?)?;
        let tally = Tally::default();
        let count = find.as_of(as_of).all_revisions(all_revisions).tallying(&tally).count()?;
        Ok(with_left_out(json!({ "count": count }).to_string(), &tally))
    };
    Ok(json_text(call.run(count).await?))
}

/// Adds the field `left_out` to a JSON object, if the query has left something out.
pub(super) fn with_left_out(mut object: String, tally: &Tally) -> String {
    let left_out = tally.take();
    if !left_out.is_empty() {
        object.insert_str(object.len() - 1, &format!(",\"left_out\":{}", json!(left_out)));
    }
    object
}
