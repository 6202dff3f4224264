//! The live feed of commits as server-sent events. `requests/feed.rs` runs it.
//!
//! If a feed fails, or drops a client that reads nothing, its last event is an error event with the reason. The response
//! then ends normally, because breaking off the connection could lose this event. The client can continue after its last
//! event, without gaps or duplicates.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::HeaderName;
use axum::http::header::CACHE_CONTROL;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::api::remote::reads::{LOCAL_READS_VALUE, READS_HEADER};
use blockdb::{Event, FeedItem, FeedQuery, FeedScope, LogBound, Result};
use bytes::Bytes;
use tokio_stream::StreamExt;

use crate::http::call::HttpCall;
use crate::http::response::{EVENT_STREAM, with_header, with_media_type};
use crate::http::route::HttpResult;
use crate::http::validation::{LAST_EVENT_ID_ADVICE, unsupported_header_error};
use crate::requests::feed::{FeedChunk, FeedRequest, SentEvent, follow};
use crate::requests::problem::error_event;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The id of the last event that the client has received.
fn last_event_id(call: &HttpCall) -> Result<Option<String>> {
    Ok(call.header(LAST_EVENT_ID)?.filter(|id| !id.is_empty()).map(str::to_owned))
}

/// Refuses the options of events in a request for pages or lines.
pub fn refuse_sse_options(call: &HttpCall) -> Result<()> {
    if last_event_id(call)?.is_some() {
        return Err(unsupported_header_error("last-event-id", LAST_EVENT_ID_ADVICE));
    }
    call.refuse_params(&["receipt"], "needs …/changes.sse, or the header Accept: text/event-stream")
}

/// Streams the events of `scope` without an end. They begin after the last event that the client has received, after the
/// position in `start_param`, or with the next commit.
pub async fn stream_events(
    call: HttpCall,
    scope: FeedScope,
    start_param: Option<String>,
) -> HttpResult {
    let after = LogBound::parse_watch_start(last_event_id(&call)?.or(start_param).as_deref())?;
    let request = FeedRequest {
        query: FeedQuery { after, filter: call.filter_param("filter")?, ..FeedQuery::new(scope) },
        // A receipt can seal a block, and HEAD must not write.
        with_receipts: call.bool_param("receipt")? && !call.is_head,
        accepts_stale: call.header(HeaderName::from_static(READS_HEADER))?
            == Some(LOCAL_READS_VALUE),
    };
    let (start, chunks) = follow(&call.app, request, |chunk| Ok(vec![encode_chunk(chunk)])).await?;
    let first = encode_chunk(FeedChunk::Heartbeat(Some(start.to_string())));
    let chunks = tokio_stream::once(first).chain(chunks.map(|it| it.unwrap_or_else(error_event)));
    let response = with_header(
        with_media_type(EVENT_STREAM, Body::from_stream(chunks.map(Ok::<_, Infallible>))),
        CACHE_CONTROL,
        "no-store",
    );
    // Otherwise nginx keeps events back until its buffer is full.
    Ok(with_header(response, HeaderName::from_static("x-accel-buffering"), "no"))
}

fn encode_chunk(chunk: FeedChunk) -> Bytes {
    match chunk {
        FeedChunk::Events(events) => {
            events.into_iter().map(encode_event).collect::<String>().into()
        }
        // An id without data is not an event. But a client sends the last id when it reconnects.
        FeedChunk::Heartbeat(Some(cursor)) => format!("id: {cursor}\n\n").into(),
        FeedChunk::Heartbeat(None) => Bytes::from_static(b":\n\n"),
    }
}

/// A removal is an event with a name, so that a listener for records does not get it.
fn encode_event((Event { item, cursor, ends_commit }, receipt): SentEvent) -> String {
    let (name_line, mut fields) = match item {
        FeedItem::Record(record) => ("", record.to_json()),
        FeedItem::Removal(removal) => ("event: removal\n", removal.to_json()),
    };
    fields.pop();
    let receipt = receipt.map_or_default(|it| format!(",\"receipt\":\"{}\"", STANDARD.encode(it)));
    format!("{name_line}id: {cursor}\ndata: {fields},\"ends_commit\":{ends_commit}{receipt}}}\n\n")
}
