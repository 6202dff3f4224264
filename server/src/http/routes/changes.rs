//! Routes for changes in the order of their commits. Pages and lines end at the present. Server-sent events continue
//! with new commits.

use axum::http::Method;
use blockdb::api::feed_position::FeedPosition;
use blockdb::unstable::collections::{Filter, QueryCursor, Sort, query_hash};
use blockdb::unstable::limits::PAGE_BYTES_MAX;
use blockdb::{
    Code, Error, Event, FeedItem, FeedQuery, FeedScope, LogBound, LogPosition, Object, Record,
    Result,
};
use serde_json::json;

use super::event_stream;
use crate::app::App;
use crate::http::call::{HttpCall, line_limit};
use crate::http::formats::ResponseFormat;
use crate::http::response::{
    EVENT_STREAM, NDJSON, json_array, json_response as json_text, page_json,
};
use crate::http::route::{HttpResult, Route, collection_route};
use crate::http::schema::{self, bool_schema, position_schema, schema_ref, text_schema};
use crate::http::stream;

/// Records that are read for one page, so that a filter with few matches does not hold a thread for long.
const SCANNED_RECORDS_MAX: u64 = 100_000;

const SSE_CONFLICT: &str = "cannot be combined with text/event-stream";

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let with_sse_params = |route: Route| {
        route
            .with_query_param(
                "receipt",
                bool_schema(),
                "Adds a receipt in base64 to each server-sent event.",
            )
            .with_header_param(
                "Last-Event-ID",
                text_schema(),
                "Server-sent events continue after this one.",
            )
            // The position belongs to another log.
            .with_error_codes(&[Code::PreconditionFailed])
    };
    vec![
        with_sse_params(
            collection_route!(
                Method::GET,
                "/changes",
                "getChanges",
                "Lists all revisions in sequence order.",
                list_changes
            )
            .with_query_param("after", position_schema(), "Only changes after this position.")
            .with_query_param(
                "until",
                position_schema(),
                "Only changes up to this position, inclusive.",
            )
            .with_query_param("limit", schema::page_limit_schema(), "Maximum number of records.")
            .with_query_param("cursor", text_schema(), "The `next_cursor` of the previous page.")
            .with_query_param(
                "filter",
                text_schema(),
                "Only records that match this filter, in JSON.",
            )
            .with_json_response(
                200,
                "A page, which can be shorter than `limit`. Apply its `removals` before its records. Each has a `cursor`.",
                schema_ref("ChangePage"),
            )
            .with_ndjson_variant("getChangeLines")
            .with_format_variant(ResponseFormat::EventStream, "followChanges"),
        ),
        with_sse_params(
            Route::new(
                Method::GET,
                "/v1/changes",
                "getAllChanges",
                "Lists changes of many collections in the order of their commits.",
                list_all_changes,
            )
            .with_query_param(
                "prefix",
                text_schema(),
                "Only collections whose names start with this.",
            )
            .with_query_param("limit", schema::page_limit_schema(), "Maximum number of events.")
            .with_query_param(
                "after",
                text_schema(),
                "Only changes after the event with this cursor, or after this time.",
            )
            .with_query_param(
                "cursor",
                text_schema(),
                "The `next_cursor` of the previous page. It replaces `after`.",
            )
            .with_query_param("until", text_schema(), "Only changes up to this cursor or time, inclusive.")
            .with_query_param("filter", text_schema(), "Only records that match this filter, in JSON.")
            .with_json_response(
                200,
                "A page. The cursor of its last event stays valid for later requests.",
                schema::page_schema("events", schema_ref("Event")),
            )
            .with_ndjson_variant("getAllChangeLines")
            .with_format_variant(ResponseFormat::EventStream, "followAllChanges"),
        ),
    ]
}

/// A request for the changes of one collection.
struct ChangesQuery {
    collection: String,
    after: LogBound,
    until: LogBound,
    filter: Object,
}

async fn list_changes(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    if call.accepts(EVENT_STREAM) {
        call.refuse_params(&["until", "limit", "cursor"], SSE_CONFLICT)?;
        let start_param = call.query_param("after");
        return event_stream::stream_events(call, FeedScope::Collection(name), start_param).await;
    }
    event_stream::refuse_sse_options(&call)?;
    let after = call.position_param("after")?;
    let filter = call.filter_param("filter")?.unwrap_or_default();
    let query =
        ChangesQuery { collection: name, after, until: call.position_param("until")?, filter };
    if call.accepts(NDJSON) {
        let limit = call.ndjson_line_limit()?;
        return stream::ndjson_response(&call, move |app| {
            let filter = Filter::parse(&query.filter)?;
            let event_time =
                app.db.collection(&query.collection).describe()?.settings.event_time()?;
            let filter = filter.for_collection(event_time.as_ref());
            let records =
                app.db.collection(&query.collection).revisions(query.after, query.until)?;
            let matches = records.filter_map(move |record| match record {
                Ok(record) => matches_filter(&filter, &record)
                    .map(|is_match| is_match.then_some(record))
                    .transpose(),
                Err(error) => Some(Err(error)),
            });
            Ok(matches
                .take(limit)
                .map(|record| record.map(|record| with_cursor(record.to_json(), &record.cursor()))))
        })
        .await;
    }
    let limit = call.page_limit()?;
    let cursor = call.query_param("cursor");
    let ChangePage { removals, records, next_cursor } =
        call.run(move |app| query.read_page(app, limit, cursor.as_deref())).await?;
    let page = page_json("records", json_array(records), next_cursor.as_deref());
    Ok(json_text(format!("{{\"removals\":{},{}", json_array(removals), &page[1..])))
}

/// The removals and the records of a page, in JSON. The removals are earlier than the records.
#[derive(Default)]
struct ChangePage {
    removals: Vec<String>,
    records: Vec<String>,
    next_cursor: Option<String>,
}

fn matches_filter(filter: &Filter, record: &Record) -> Result<bool> {
    filter.accepts_unambiguously(&record.encoded())
}

impl ChangesQuery {
    /// Up to `limit` records. All pages end where the log ended for the first page.
    fn read_page(&self, app: &App, limit: u64, cursor: Option<&str>) -> Result<ChangePage> {
        let filter = Filter::parse(&self.filter)?;
        let info = app.db.collection(&self.collection).describe()?;
        let cursor_scope = self.cursor_scope(app, &info.id)?;
        let expected_query_hash = query_hash(cursor_scope.as_bytes(), &filter, &Sort::default());
        let filter = filter.for_collection(info.settings.event_time()?.as_ref());
        // A cursor contains the end of the log for the first page.
        let mut end_seq = info.size;
        let mut after = self.after;
        if let Some(cursor) = cursor {
            let cursor =
                QueryCursor::decode(cursor).map_err(|error| match LogBound::parse(cursor) {
                    Ok(_) => Error::invalid(
                        "this is the cursor of a record, not of a page; send it as `after`",
                    ),
                    Err(_) => error,
                })?;
            cursor.check_query_hash(expected_query_hash)?;
            end_seq = cursor.end_seq;
            after = LogBound::Place(LogPosition::Seq(cursor.last_seq));
        }
        let mut page = ChangePage::default();
        let (mut scanned, mut bytes, mut last_seq) = (0, 0, 0);
        let mut events = app.db.collection(&self.collection).changes(after, self.until)?;
        loop {
            let Some(Event { item, cursor, .. }) = events.next().transpose()? else {
                return Ok(page);
            };
            let seq = FeedPosition::decode(&cursor).map_or(u64::MAX, |position| position.seq);
            if seq >= end_seq {
                return Ok(page);
            }
            if page.records.len() as u64 >= limit
                || scanned >= SCANNED_RECORDS_MAX
                || bytes >= PAGE_BYTES_MAX
            {
                break;
            }
            let (list, text) = match item {
                FeedItem::Removal(_) if !page.records.is_empty() => break,
                FeedItem::Removal(removal) => (&mut page.removals, Some(removal.to_json())),
                FeedItem::Record(record) => {
                    (&mut page.records, matches_filter(&filter, &record)?.then(|| record.to_json()))
                }
            };
            bytes += text.as_ref().map_or(0, String::len);
            list.extend(text.map(|text| with_cursor(text, &cursor)));
            (scanned, last_seq) = (scanned + 1, seq);
        }
        let cursor = QueryCursor {
            query_hash: expected_query_hash,
            end_seq,
            last_position: Vec::new(),
            last_seq,
        };
        Ok(ChangePage { next_cursor: Some(cursor.encode()?), ..page })
    }

    /// Identifies the query and the log for which a cursor is valid. After a restore the log is a different one.
    fn cursor_scope(&self, app: &App, collection_id: &str) -> Result<String> {
        let log =
            match app.unrestricted_engine.collection(&self.collection)?.descriptor.log_generation()
            {
                1 => collection_id.to_owned(),
                generation => format!("{collection_id}~{generation}"),
            };
        // The text of numbers and times must not change, so that older cursors stay valid.
        let bound_text = |bound| match bound {
            LogBound::Open => "None".to_owned(),
            LogBound::Place(position) => format!("Some({position:?})"),
            record => record.to_string(),
        };
        Ok(format!("changes {log} {} {}", bound_text(self.after), bound_text(self.until)))
    }
}

async fn list_all_changes(call: HttpCall) -> HttpResult {
    let prefix = call.query_param("prefix").unwrap_or_default();
    let cursor = call.query_param("cursor").or_else(|| call.query_param("after"));
    if call.accepts(EVENT_STREAM) {
        call.refuse_params(&["limit", "until"], SSE_CONFLICT)?;
        return event_stream::stream_events(call, FeedScope::Prefix(prefix), cursor).await;
    }
    event_stream::refuse_sse_options(&call)?;
    let query = FeedQuery {
        scope: FeedScope::Prefix(prefix),
        after: LogBound::parse_optional(cursor.as_deref())?,
        until: call.position_param("until")?,
        filter: call.filter_param("filter")?,
    };
    if call.accepts(NDJSON) {
        let limit = line_limit(call.number_param("limit")?, None)?;
        return stream::ndjson_response(&call, move |app| {
            let events = app.db.changes_with(&query)?;
            Ok(events.take(limit).map(|event| event.map(|event| event.to_json())))
        })
        .await;
    }
    let limit = call.page_limit()?;
    let (events, next_cursor) = call
        .run(move |app| {
            let mut events = app.db.changes_with(&query)?;
            let mut items = Vec::new();
            let mut bytes = 0;
            let mut last_cursor = None;
            while (items.len() as u64) < limit && bytes < PAGE_BYTES_MAX {
                let Some(event) = events.next().transpose()? else { return Ok((items, None)) };
                bytes += event.item.size_bytes();
                items.push(event.to_json());
                last_cursor = Some(event.cursor);
            }
            let has_more = events.next().transpose()?.is_some();
            Ok((items, last_cursor.filter(|_| has_more)))
        })
        .await?;
    Ok(json_text(page_json("events", json_array(events), next_cursor.as_deref())))
}

/// Adds the field `cursor` to an object in JSON.
fn with_cursor(mut object: String, cursor: &str) -> String {
    object.pop();
    format!("{object},\"cursor\":{}}}", json!(cursor))
}
