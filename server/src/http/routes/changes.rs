//! Routes for changes in the order of their commits. Pages and lines end at the present. Server-sent events continue
//! with new commits.

use axum::http::Method;
use blockdb::hosting::collections::{Cursor, Filter, Sort, query_hash};
use blockdb::hosting::limits::PAGE_BYTES_MAX;
use blockdb::{Code, Error, Event, LogBound, Object, Place, Record, Records, Result};
use serde_json::json;

use super::feed::{self, Scope};
use crate::app::App;
use crate::http::answer::{EVENTS, NDJSON, array, json as json_text, page};
use crate::http::call::{Call, line_limit};
use crate::http::formats::Format;
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{self, flag, named, place, text};
use crate::http::stream;

/// Records that are read for one page, so that a filter with few matches does not hold a thread for long.
const LOOKED_AT_MAX: u64 = 100_000;

const NOT_OF_EVENTS: &str = "cannot be combined with text/event-stream";

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let followed = |route: Route| {
        route
            .query("receipt", flag(), "Adds a receipt in base64 to each server-sent event.")
            .header("Last-Event-ID", text(), "Events continue after this one.")
            .deprecates(&["receipt", "Last-Event-ID"])
            // The position belongs to another log.
            .fails(&[Code::PreconditionFailed])
    };
    vec![
        followed(
            on!(
                Method::GET,
                "/changes",
                "getChanges",
                "Lists all revisions in sequence order.",
                changes
            )
            .query("after", place(), "Only changes after this position.")
            .query("until", place(), "Only changes up to this position, inclusive.")
            .query("limit", schema::page_limit(), "Maximum number of records.")
            .query("cursor", text(), "The `next_cursor` of the previous page.")
            .query("filter", text(), "Only records that match this filter, in JSON.")
            .gives(
                200,
                "A page, which can be shorter than `limit`. Each record has a `cursor`.",
                named("RecordPage"),
            )
            .or_lines("getChangeLines")
            .or_as(Format::Events, "followChanges"),
        ),
        followed(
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
            .gives(
                200,
                "A page. The cursor of its last event stays valid for later requests.",
                schema::page("events", named("Event")),
            )
            .or_lines("getAllChangeLines")
            .or_as(Format::Events, "followAllChanges"),
        ),
    ]
}

/// A request for the changes of one collection.
struct Asked {
    name: String,
    after: LogBound,
    until: LogBound,
    filter: Object,
}

async fn changes(call: Call) -> Answer {
    let name = call.path("collection");
    let after = call.place("after")?;
    let given = call.filter("filter")?;
    if call.accepts(EVENTS) {
        call.refuse(&["until", "limit", "cursor"], NOT_OF_EVENTS)?;
        let scope = Scope::Collection(name.clone());
        let named = (after != LogBound::Open).then(|| after.to_string());
        return feed::follow(call, scope, named, move |app, begins| {
            let collection = app.db.collection(&name);
            let after = LogBound::parse(begins)?;
            match given {
                Some(filter) => collection.watch_matching(after, filter),
                None => collection.watch(after),
            }
        })
        .await;
    }
    feed::refuse_options(&call)?;
    let filter = given.unwrap_or_default();
    let asked = Asked { name, after, until: call.place("until")?, filter };
    if call.accepts(NDJSON) {
        let limit = call.line_limit()?;
        return stream::lines(&call, move |app| {
            let filter = Filter::parse(&asked.filter)?;
            let time = app.db.collection(&asked.name).describe()?.settings.event_time()?;
            let filter = filter.with_event_time(time.as_ref());
            let records = app.db.collection(&asked.name).changes(asked.after, asked.until)?;
            let wanted = records.filter_map(move |record| match record {
                Ok(record) => wants(&filter, &record).map(|is| is.then_some(record)).transpose(),
                Err(error) => Some(Err(error)),
            });
            Ok(wanted.take(limit).map(|record| record.map(|record| with_cursor(&record))))
        })
        .await;
    }
    let limit = call.page_limit()?;
    let cursor = call.query("cursor");
    let (records, next_cursor) =
        call.run(move |app| asked.page(app, limit, cursor.as_deref())).await?;
    Ok(json_text(page("records", array(records), next_cursor.as_deref())))
}

fn wants(filter: &Filter, record: &Record) -> Result<bool> {
    filter.check(&record.encoded())
}

impl Asked {
    /// Up to `limit` records, and the cursor of the next page. All pages end where the log ended for the first page.
    fn page(
        &self,
        app: &App,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<(Vec<String>, Option<String>)> {
        let filter = Filter::parse(&self.filter)?;
        let info = app.db.collection(&self.name).describe()?;
        let scope = self.scope(app, &info.id)?;
        let query = query_hash(scope.as_bytes(), &filter, &Sort::default());
        let filter = filter.with_event_time(info.settings.event_time()?.as_ref());
        // A cursor contains the end of the log for the first page.
        let mut end_seq = info.size;
        let mut after = self.after;
        if let Some(cursor) = cursor {
            let cursor = Cursor::decode(cursor).map_err(|error| match LogBound::parse(cursor) {
                Ok(_) => Error::invalid(
                    "this is the cursor of a record, not of a page; send it as `after`",
                ),
                Err(_) => error,
            })?;
            cursor.check(query)?;
            end_seq = cursor.end_seq;
            after = LogBound::Place(Place::Seq(cursor.last_seq));
        }
        let mut records = self.records(app, after, end_seq)?;
        let mut shown = Vec::new();
        let mut looked_at = 0;
        let mut bytes = 0;
        let mut last_seq = 0;
        while (shown.len() as u64) < limit && looked_at < LOOKED_AT_MAX && bytes < PAGE_BYTES_MAX {
            let Some(record) = records.next().transpose()? else { return Ok((shown, None)) };
            looked_at += 1;
            last_seq = record.seq;
            if wants(&filter, &record)? {
                bytes += record.document.len_bytes();
                shown.push(with_cursor(&record));
            }
        }
        if records.next().transpose()?.is_none() {
            return Ok((shown, None));
        }
        let cursor = Cursor { query, end_seq, after: Vec::new(), last_seq };
        Ok((shown, Some(cursor.encode()?)))
    }

    /// Identifies the query and the log for which a cursor is valid. After a restore the log is a different one.
    fn scope(&self, app: &App, id: &str) -> Result<String> {
        let log = match app.engine.collection(&self.name)?.descriptor.incarnation() {
            1 => id.to_owned(),
            incarnation => format!("{id}~{incarnation}"),
        };
        // The text of numbers and times must not change, so that older cursors stay valid.
        let word = |bound| match bound {
            LogBound::Open => "None".to_owned(),
            LogBound::Place(place) => format!("Some({place:?})"),
            record => record.to_string(),
        };
        Ok(format!("changes {log} {} {}", word(self.after), word(self.until)))
    }

    /// The records after `after` and up to the end of the request, in a log of `end_seq` leaves.
    fn records(&self, app: &App, after: LogBound, end_seq: u64) -> Result<Records> {
        let collection = app.db.collection(&self.name);
        let last_seq = end_seq.saturating_sub(1);
        let is_within = move |record: &Result<Record>| match record {
            Ok(record) => record.seq <= last_seq,
            Err(_) => true,
        };
        Ok(Box::new(collection.changes(after, self.until)?.take_while(is_within)))
    }
}

async fn all_changes(call: Call) -> Answer {
    let prefix = call.query("prefix").unwrap_or_default();
    let cursor = call.query("cursor").or_else(|| call.query("after"));
    if call.accepts(EVENTS) {
        call.refuse(&["limit"], NOT_OF_EVENTS)?;
        let scope = Scope::Prefix(prefix.clone());
        let open = move |app: &App, begins: &str| app.db.watch(&prefix, Some(begins));
        return feed::follow(call, scope, cursor, open).await;
    }
    feed::refuse_options(&call)?;
    if call.accepts(NDJSON) {
        let limit = line_limit(call.number("limit")?, None)?;
        return stream::lines(&call, move |app| {
            let events = app.db.changes(&prefix, cursor.as_deref())?;
            Ok(events.take(limit).map(|event| event.map(|event| shown(&event))))
        })
        .await;
    }
    let limit = call.page_limit()?;
    let (events, next_cursor) = call
        .run(move |app| {
            let mut events = app.db.changes(&prefix, cursor.as_deref())?;
            let mut found = Vec::new();
            let mut bytes = 0;
            let mut last = None;
            while (found.len() as u64) < limit && bytes < PAGE_BYTES_MAX {
                let Some(event) = events.next().transpose()? else { return Ok((found, None)) };
                bytes += event.record.document.len_bytes();
                found.push(shown(&event));
                last = Some(event.cursor);
            }
            let more = events.next().transpose()?.is_some();
            Ok((found, last.filter(|_| more)))
        })
        .await?;
    Ok(json_text(page("events", array(events), next_cursor.as_deref())))
}

/// A record as JSON, with the cursor after which the feed of its collection continues.
fn with_cursor(record: &Record) -> String {
    let mut object = record.to_json();
    object.pop();
    format!("{object},\"cursor\":{}}}", json!(record.cursor()))
}

fn shown(event: &Event) -> String {
    format!("{{\"cursor\":{},\"record\":{}}}", json!(event.cursor), event.record.to_json())
}
