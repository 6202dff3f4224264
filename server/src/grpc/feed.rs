//! The feed of commits in the messages of gRPC. `requests/feed.rs` runs the live ones.

use blockdb::api::remote::status::status_from_error;
use blockdb::api::remote::wire;
use blockdb::{Error, Event, FeedItem, FeedQuery, FeedScope, LogBound, LogPosition, Result};
use blockdb_proto::v1;
use tokio_stream::StreamExt;
use tonic::{Response, Status};

use crate::app::App;
use crate::grpc::message_limits::split_list;
use crate::grpc::responses::{
    DocumentEncoding, MESSAGE_BYTES_TARGET, ResponseStream, run_streaming,
};
use crate::requests::feed::{FeedChunk, FeedRequest, SentEvent, attach_receipt, follow};

/// Events in one message. Large documents end a message earlier, at [`MESSAGE_BYTES_TARGET`].
const EVENTS_PER_MESSAGE_MAX: usize = 256;

/// Streams changes: those up to now, or without an end if `request` follows. A client that `accepts_stale` data may stay
/// on a node that is cut off from its cluster.
pub async fn stream_feed(
    app: &App,
    encoding: DocumentEncoding,
    accepts_stale: bool,
    request: v1::FeedRequest,
) -> Result<Response<ResponseStream<v1::Events>>, Status> {
    let to_status = |error: Error| status_from_error(&error);
    let (is_live, with_receipts) = (request.follow, request.receipts);
    let query = decode_query(request).map_err(to_status)?;
    if !is_live {
        return stream_past_changes(app, encoding, query, with_receipts).await;
    }
    let begins_now = query.after == LogBound::Open;
    let encode = move |chunk| match chunk {
        FeedChunk::Events(events) => encode_events(encoding, events),
        FeedChunk::Heartbeat(cursor) => Ok(vec![v1::Events { cursor, ..empty_message() }]),
    };
    let request = FeedRequest { query, with_receipts, accepts_stale };
    let (start, messages) = follow(app, request, encode).await.map_err(to_status)?;
    let begins_us = match start {
        LogBound::Place(LogPosition::Time(time)) if begins_now => Some(time.micros()),
        _ => None,
    };
    // The first message confirms that no later change will be missed.
    let first = tokio_stream::once(Ok(v1::Events { begins_us, ..empty_message() }));
    Ok(Response::new(Box::pin(first.chain(messages.map(move |it| it.map_err(to_status))))))
}

fn decode_query(request: v1::FeedRequest) -> Result<FeedQuery> {
    let cursor = request.cursor.as_deref();
    let filter = request.filter.map(|it| wire::decode_document(Some(it))?.try_to_object());
    Ok(FeedQuery {
        scope: match wire::required_field(request.scope, "scope")? {
            v1::feed_request::Scope::Collection(name) => FeedScope::Collection(name),
            v1::feed_request::Scope::Prefix(prefix) => FeedScope::Prefix(prefix),
        },
        after: match wire::decode_log_bound(request.after)? {
            LogBound::Open if request.follow => LogBound::parse_watch_start(cursor)?,
            LogBound::Open => LogBound::parse_optional(cursor)?,
            after => after,
        },
        until: wire::decode_log_bound(request.until)?,
        filter: filter.transpose()?,
    })
}

fn empty_message() -> v1::Events {
    v1::Events { has_removals: true, ..Default::default() }
}

/// Each removal gets a message of its own, which a client of 0.3 takes for a heartbeat.
fn encode_events(encoding: DocumentEncoding, events: Vec<SentEvent>) -> Result<Vec<v1::Events>> {
    let mut messages = Vec::new();
    let mut records = Vec::new();
    let add_records = |messages: &mut Vec<v1::Events>, records: Vec<v1::Event>| {
        let lists = split_list(records)?.into_iter().filter(|events| !events.is_empty());
        messages.extend(lists.map(|events| v1::Events { events, ..empty_message() }));
        Ok::<_, Error>(())
    };
    for (Event { item, cursor, ends_commit }, receipt) in events {
        match item {
            FeedItem::Record(record) => {
                let record = Some(encoding.encode_record(record));
                records.push(v1::Event {
                    record,
                    cursor,
                    receipt: receipt.map(Into::into),
                    ends_commit,
                });
            }
            FeedItem::Removal(removal) => {
                add_records(&mut messages, std::mem::take(&mut records))?;
                let removal = Some(wire::encode_removal(removal, cursor, ends_commit));
                messages.push(v1::Events { removal, ..empty_message() });
            }
        }
    }
    add_records(&mut messages, records).map(|()| messages)
}

async fn stream_past_changes(
    app: &App,
    encoding: DocumentEncoding,
    query: FeedQuery,
    with_receipts: bool,
) -> Result<Response<ResponseStream<v1::Events>>, Status> {
    run_streaming(app, move |app, sender| {
        let send = |events| {
            encode_events(encoding, events)?.into_iter().try_for_each(|it| sender.blocking_send(it))
        };
        let (mut events, mut bytes) = (Vec::new(), 0);
        for event in app.db.changes_with(&query)? {
            match event.and_then(|event| attach_receipt(app, event, with_receipts)) {
                Ok(None) => continue,
                Ok(Some(sent)) => {
                    bytes += sent.0.item.size_bytes();
                    events.push(sent);
                }
                Err(error) => return send(events).and(Err(error)),
            }
            if events.len() >= EVENTS_PER_MESSAGE_MAX || bytes >= MESSAGE_BYTES_TARGET {
                send(std::mem::take(&mut events))?;
                bytes = 0;
            }
        }
        send(events)
    })
    .await
}

#[cfg(test)]
mod tests {
    use blockdb::proof::VerifierKeys;
    use blockdb::{CollectionOptions, Db, EraseOptions, doc};

    use super::*;

    #[tokio::test]
    async fn large_documents_come_in_several_messages() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert_many((0..10).map(|_| doc! { "text": "x".repeat(40_000) })).unwrap();
        let app = App::new(db, 2, 2);
        for follow in [false, true] {
            let scope = Some(v1::feed_request::Scope::Prefix(String::new()));
            let cursor = follow.then(|| blockdb::Timestamp::from_micros(0).to_string());
            let request = v1::FeedRequest { scope, cursor, follow, ..Default::default() };
            let mut messages = stream_feed(&app, DocumentEncoding::Cbor, false, request)
                .await
                .unwrap()
                .into_inner();
            let mut event_count = 0;
            let mut largest_batch = 0;
            while event_count < 10 {
                let count = messages.next().await.unwrap().unwrap().events.len();
                (event_count, largest_batch) = (event_count + count, largest_batch.max(count));
            }
            assert_eq!((event_count, largest_batch), (10, 4), "{follow}");
        }
    }

    #[tokio::test]
    async fn each_event_can_carry_its_receipt() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert(("e-1", doc! { "n": 1 })).unwrap();
        let app = App::new(db, 2, 2);
        for (follow, receipts) in [(false, false), (false, true), (true, true)] {
            let scope = Some(v1::feed_request::Scope::Prefix(String::new()));
            let cursor = follow.then(|| blockdb::Timestamp::from_micros(0).to_string());
            let request = v1::FeedRequest { scope, cursor, follow, receipts, ..Default::default() };
            let messages = stream_feed(&app, DocumentEncoding::Cbor, false, request)
                .await
                .unwrap()
                .into_inner();
            let mut messages =
                messages.filter(|message| !message.as_ref().unwrap().events.is_empty());
            let event = messages.next().await.unwrap().unwrap().events.remove(0);
            assert_eq!(event.receipt.is_some(), receipts);
            if let Some(receipt) = event.receipt {
                let verdict = blockdb::check(&receipt, &keys).unwrap();
                assert_eq!((&*verdict.record.key, verdict.body_matches), ("e-1", true));
            }
        }
    }

    #[tokio::test]
    async fn an_event_of_an_erased_personal_key_gets_no_receipt_of_another_record() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let options = CollectionOptions::new().personal_keys(true);
        let people = db.create_collection("people", options).unwrap();
        people.insert(("ada", doc! { "n": 1 })).unwrap();
        let event = db.changes("", None).unwrap().next().unwrap().unwrap();
        let app = App::new(db.clone(), 2, 2);
        let is_sent = || attach_receipt(&app, event.clone(), true).unwrap().is_some();
        assert!(is_sent());
        let request = EraseOptions { reason: "request 17".to_owned(), ..Default::default() };
        people.erase(&["ada"], &request).unwrap();
        assert!(!is_sent());
        people.insert(("ada", doc! { "n": 2 })).unwrap();
        assert!(!is_sent());
    }
}
