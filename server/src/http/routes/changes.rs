//! Routes for changes in the order of their commits. Pages and lines end at the present. Server-sent events continue
//! with new commits.

use axum::http::Method;
use blockdb::hosting::collections::{Filter, QueryCursor, Sort, query_hash};
use blockdb::hosting::limits::PAGE_BYTES_MAX;
use blockdb::{Code, Error, Event, LogBound, LogPosition, Object, Record, Records, Result};
use serde_json::json;

use super::feed::{self, FeedScope};
use crate::app::App;
use crate::http::call::{HttpCall, line_limit};
use crate::http::formats::ResponseFormat;
use crate::http::response::{EVENT_STREAM, NDJSON, json as json_text, json_array, page_json};
use crate::http::route::{HttpResult, Route, on};
use crate::http::schema::{self, flag, position, reference, text};
use crate::http::stream;

/// Records that are read for one page, so that a filter with few matches does not hold a thread for long.
const SCANNED_RECORDS_MAX: u64 = 100_000;

const SSE_CONFLICT: &str = "cannot be combined with text/event-stream";

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let with_sse_params = |route: Route| {
        route
            .query("receipt", flag(), "Adds a receipt in base64 to each server-sent event.")
            .header("Last-Event-ID", text(), "Events continue after this one.")
            .deprecates(&["receipt", "Last-Event-ID"])
            // The position belongs to another log.
            .fails_with(&[Code::PreconditionFailed])
    };
    vec![
        with_sse_params(
            on!(
                Method::GET,
                "/changes",
                "getChanges",
                "Lists all revisions in sequence order.",
                changes
            )
            .query("after", position(), "Only changes after this position.")
            .query("until", position(), "Only changes up to this position, inclusive.")
            .query("limit", schema::page_limit(), "Maximum number of records.")
            .query("cursor", text(), "The `next_cursor` of the previous page.")
            .query("filter", text(), "Only records that match this filter, in JSON.")
            .responds(
                200,
                "A page, which can be shorter than `limit`. Each record has a `cursor`.",
                reference("RecordPage"),
            )
            .ndjson_variant("getChangeLines")
            .variant(ResponseFormat::Events, "followChanges"),
        ),
        with_sse_params(
            Route::new(
                Method::GET,
                "/v1/changes",
                "getAllChanges",
                "Lists changes of many collections in the order of their commits.",
                all_changes,
            )
            .query("prefix", text(), "Only collections whose names start with this.")
            .query("limit", schema::page_limit(), "Maximum number of events.")
            .query(
                "after",
                text(),
                "Only changes after the event with this cursor, or after this time.",
            )
            .query("cursor", text(), "The `next_cursor` of the previous page. It replaces `after`.")
            .responds(
                200,
                "A page. The cursor of its last event stays valid for later requests.",
                schema::page("events", reference("Event")),
            )
            .ndjson_variant("getAllChangeLines")
            .variant(ResponseFormat::Events, "followAllChanges"),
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

async fn changes(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    let after = call.position("after")?;
    let filter_param = call.filter("filter")?;
    if call.accepts(EVENT_STREAM) {
        call.refuse_params(&["until", "limit", "cursor"], SSE_CONFLICT)?;
        let scope = FeedScope::Collection(name.clone());
        let start_param = (after != LogBound::Open).then(|| after.to_string());
        return feed::follow(call, scope, start_param, move |app, start| {
            let collection = app.db.collection(&name);
            let after = LogBound::parse(start)?;
            match filter_param {
                Some(filter) => collection.watch_matching(after, filter),
                None => collection.watch(after),
            }
        })
        .await;
    }
    feed::refuse_options(&call)?;
    let filter = filter_param.unwrap_or_default();
    let query = ChangesQuery { collection: name, after, until: call.position("until")?, filter };
    if call.accepts(NDJSON) {
        let limit = call.line_limit()?;
        return stream::lines(&call, move |app| {
            let filter = Filter::parse(&query.filter)?;
            let time = app.db.collection(&query.collection).describe()?.settings.event_time()?;
            let filter = filter.with_event_time(time.as_ref());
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
    let cursor = call.query("cursor");
    let (records, next_cursor) =
        call.run(move |app| query.page(app, limit, cursor.as_deref())).await?;
    Ok(json_text(page_json("records", json_array(records), next_cursor.as_deref())))
}

fn matches_filter(filter: &Filter, record: &Record) -> Result<bool> {
    filter.check(&record.encoded())
}

impl ChangesQuery {
    /// Up to `limit` records, and the cursor of the next page. All pages end where the log ended for the first page.
    fn page(
        &self,
        app: &App,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<(Vec<String>, Option<String>)> {
        let filter = Filter::parse(&self.filter)?;
        let info = app.db.collection(&self.collection).describe()?;
        let scope = self.cursor_scope(app, &info.id)?;
        let query = query_hash(scope.as_bytes(), &filter, &Sort::default());
        let filter = filter.with_event_time(info.settings.event_time()?.as_ref());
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
            cursor.check(query)?;
            end_seq = cursor.end_seq;
            after = LogBound::Place(LogPosition::Seq(cursor.last_seq));
        }
        let mut records = self.records(app, after, end_seq)?;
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
        let cursor = QueryCursor { query, end_seq, after: Vec::new(), last_seq };
        Ok((items, Some(cursor.encode()?)))
    }

    /// Identifies the query and the log for which a cursor is valid. After a restore the log is a different one.
    fn cursor_scope(&self, app: &App, id: &str) -> Result<String> {
        let log = match app.engine.collection(&self.collection)?.descriptor.log_generation() {
            1 => id.to_owned(),
            generation => format!("{id}~{generation}"),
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
    fn records(&self, app: &App, after: LogBound, end_seq: u64) -> Result<Records> {
        let collection = app.db.collection(&self.collection);
        let last_seq = end_seq.saturating_sub(1);
        let is_within = move |record: &Result<Record>| match record {
            Ok(record) => record.seq <= last_seq,
            Err(_) => true,
        };
        Ok(Box::new(collection.changes(after, self.until)?.take_while(is_within)))
    }
}

async fn all_changes(call: HttpCall) -> HttpResult {
    let prefix = call.query("prefix").unwrap_or_default();
    let cursor = call.query("cursor").or_else(|| call.query("after"));
    if call.accepts(EVENT_STREAM) {
        call.refuse_params(&["limit"], SSE_CONFLICT)?;
        let scope = FeedScope::Prefix(prefix.clone());
        let open = move |app: &App, start: &str| app.db.watch(&prefix, Some(start));
        return feed::follow(call, scope, cursor, open).await;
    }
    feed::refuse_options(&call)?;
    if call.accepts(NDJSON) {
        let limit = line_limit(call.number("limit")?, None)?;
        return stream::lines(&call, move |app| {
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
            let mut last = None;
            while (items.len() as u64) < limit && bytes < PAGE_BYTES_MAX {
                let Some(event) = events.next().transpose()? else { return Ok((items, None)) };
                bytes += event.record.document.len_bytes();
                items.push(event_json(&event));
                last = Some(event.cursor);
            }
            let has_more = events.next().transpose()?.is_some();
            Ok((items, last.filter(|_| has_more)))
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
