//! Routes for changes in the order of their commits. Pages and lines end at the present. Server-sent events continue
//! with new commits.

use axum::http::Method;
use blockdb::unstable::collections::{Filter, QueryCursor, Sort, query_hash};
use blockdb::unstable::limits::PAGE_BYTES_MAX;
use blockdb::{Code, Error, Event, LogBound, LogPosition, Object, Record, Records, Result};
use serde_json::json;

use super::event_stream::{self, FeedScope};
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
                "A page, which can be shorter than `limit`. Each record has a `cursor`.",
                schema_ref("RecordPage"),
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
    let after = call.position_param("after")?;
    let filter_param = call.filter_param("filter")?;
    if call.accepts(EVENT_STREAM) {
        call.refuse_params(&["until", "limit", "cursor"], SSE_CONFLICT)?;
        let scope = FeedScope::Collection(name.clone());
        let start_param = (after != LogBound::Open).then(|| after.to_string());
        return event_stream::stream_events(call, scope, start_param, move |app, start| {
            let collection = app.db.collection(&name);
            let after = LogBound::parse(start)?;
            match filter_param {
                Some(filter) => collection.watch_matching(after, filter),
                None => collection.watch(after),
            }
        })
        .await;
    }
    event_stream::refuse_sse_options(&call)?;
    let filter = filter_param.unwrap_or_default();
    let query =
        ChangesQuery { collection: name, after, until: call.position_param("until")?, filter };
    if call.accepts(NDJSON) {
        let limit = call.ndjson_line_limit()?;
        return stream::ndjson_response(&call, move |app| {
            let filter = Filter::parse(&query.filter)?;
            let event_time =
                app.db.collection(&query.collection).describe()?.settings.event_time()?;
            let filter = filter.for_collection(event_time.as_ref());
            let records = app.db.collection(&query.collection).changes(query.after, query.until)?;
            let matches = records.filter_map(move |record| match record {
                Ok(record) => matches_filter(&filter, &record)
                    .map(|is_match| is_match.then_some(record))
                    .transpose(),
                Err(error) => Some(Err(error)),
            });
            Ok(matches.take(limit).map(|record| record.map(|record| record_json(&record))))
        })
        .await;
    }
    let limit = call.page_limit()?;
    let cursor = call.query_param("cursor");
    let (records, next_cursor) =
        call.run(move |app| query.read_page(app, limit, cursor.as_deref())).await?;
    Ok(json_text(page_json("records", json_array(records), next_cursor.as_deref())))
}

fn matches_filter(filter: &Filter, record: &Record) -> Result<bool> {
    filter.accepts_unambiguously(&record.encoded())
}

impl ChangesQuery {
    /// Up to `limit` records, and the cursor of the next page. All pages end where the log ended for the first page.
    fn read_page(
        &self,
        app: &App,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<(Vec<String>, Option<String>)> {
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
        let mut records = self.read_records(app, after, end_seq)?;
        let mut items = Vec::new();
        let mut scanned = 0;
        let mut bytes = 0;
        let mut last_seq = 0;
        while (items.len() as u64) < limit
            && scanned < SCANNED_RECORDS_MAX
            && bytes < PAGE_BYTES_MAX
        {
            let Some(record) = records.next().transpose()? else { return Ok((items, None)) };
            scanned += 1;
            last_seq = record.seq;
            if matches_filter(&filter, &record)? {
                bytes += record.document.len_bytes();
                items.push(record_json(&record));
            }
        }
        if records.next().transpose()?.is_none() {
            return Ok((items, None));
        }
        let cursor = QueryCursor {
            query_hash: expected_query_hash,
            end_seq,
            last_position: Vec::new(),
            last_seq,
        };
        Ok((items, Some(cursor.encode()?)))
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

    /// The records after `after` and up to the end of the request, in a log of `end_seq` leaves.
    fn read_records(&self, app: &App, after: LogBound, end_seq: u64) -> Result<Records> {
        let collection = app.db.collection(&self.collection);
        let last_seq = end_seq.saturating_sub(1);
        let is_before_end = move |record: &Result<Record>| match record {
            Ok(record) => record.seq <= last_seq,
            Err(_) => true,
        };
        Ok(Box::new(collection.changes(after, self.until)?.take_while(is_before_end)))
    }
}

async fn list_all_changes(call: HttpCall) -> HttpResult {
    let prefix = call.query_param("prefix").unwrap_or_default();
    let cursor = call.query_param("cursor").or_else(|| call.query_param("after"));
    if call.accepts(EVENT_STREAM) {
        call.refuse_params(&["limit"], SSE_CONFLICT)?;
        let scope = FeedScope::Prefix(prefix.clone());
        let open = move |app: &App, start: &str| app.db.watch(&prefix, Some(start));
        return event_stream::stream_events(call, scope, cursor, open).await;
    }
    event_stream::refuse_sse_options(&call)?;
    if call.accepts(NDJSON) {
        let limit = line_limit(call.number_param("limit")?, None)?;
        return stream::ndjson_response(&call, move |app| {
            let events = app.db.changes(&prefix, cursor.as_deref())?;
            Ok(events.take(limit).map(|event| event.map(|event| event_json(&event))))
        })
        .await;
    }
    let limit = call.page_limit()?;
    let (events, next_cursor) = call
        .run(move |app| {
            let mut events = app.db.changes(&prefix, cursor.as_deref())?;
            let mut items = Vec::new();
            let mut bytes = 0;
            let mut last_cursor = None;
            while (items.len() as u64) < limit && bytes < PAGE_BYTES_MAX {
                let Some(event) = events.next().transpose()? else { return Ok((items, None)) };
                bytes += event.record.document.len_bytes();
                items.push(event_json(&event));
                last_cursor = Some(event.cursor);
            }
            let has_more = events.next().transpose()?.is_some();
            Ok((items, last_cursor.filter(|_| has_more)))
        })
        .await?;
    Ok(json_text(page_json("events", json_array(events), next_cursor.as_deref())))
}

/// A record as JSON, with the cursor after which the feed of its collection continues.
fn record_json(record: &Record) -> String {
    let mut object = record.to_json();
    object.pop();
    format!("{object},\"cursor\":{}}}", json!(record.cursor()))
}

fn event_json(event: &Event) -> String {
    format!("{{\"cursor\":{},\"record\":{}}}", json!(event.cursor), event.record.to_json())
}
