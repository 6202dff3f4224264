//! The events of one request. They can come from several collections, and are in the order of their commit times.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use blockdb::{FeedItem, Result, Timestamp};
use blockdb_otlp::export::{Attribute, logs_request};

use crate::erasures;
use crate::event::{Content, Event, Position};
use crate::settings::Format;
use crate::source::{LogItems, Source};
use crate::streams::Stream;

/// The events of one collection in a batch.
#[derive(Debug)]
pub struct Part {
    /// The id of the collection.
    pub id: String,
    pub collection: String,
    pub first: Position,
    pub last: Position,
    pub event_count: u64,
    /// The records up to `last` that were erased before they could be sent.
    pub skipped_count: u64,
    /// No later event is older than this. `None` if the known part of the log has no later events.
    pub next_time: Option<Timestamp>,
}

/// The events of a request.
#[derive(Debug)]
pub struct Batch {
    format: Format,
    now: Timestamp,
    events: Vec<u8>,
    pub parts: Vec<Part>,
}

/// The time of the oldest event of a collection that is not delivered, if it has one.
pub type OldestPending = Result<Option<Timestamp>>;

/// A collection while a batch is filled.
struct LogReader<'a> {
    id: &'a str,
    stream: &'a Stream,
    /// `None` until its events are the oldest ones.
    items: Option<LogItems>,
    /// The item that was read, and is not in the batch.
    next: Option<(Position, FeedItem)>,
    has_ended: bool,
    /// Its events in the batch, and whether each is an erasure.
    added: Vec<(Position, bool)>,
    failure: Option<blockdb::Error>,
}

impl LogReader<'_> {
    /// Reads the next item, and returns its time.
    fn read_next(&mut self, source: &Source) -> Result<Option<Timestamp>> {
        let items = match &mut self.items {
            Some(items) => items,
            unread => unread.insert(self.stream.read(source, self.id)?),
        };
        self.next = items.next().transpose()?;
        self.has_ended = self.next.is_none();
        Ok(self.next.as_ref().map(|(position, _)| position.time))
    }

    /// Returns its part of the batch, if it has one, and its state for the lag.
    fn finish(self, source: &Source) -> Result<(Option<Part>, OldestPending)> {
        let next_time = self.next.map(|(position, _)| position.time);
        let Some((&(first, _), &(last, _))) = self.added.first().zip(self.added.last()) else {
            return Ok((None, self.failure.map_or(Ok(next_time), Err)));
        };
        // The events before a damaged one can be sent. The read that follows them returns the error.
        let collection = self.stream.cursor.collection.clone();
        let after = self.stream.cursor.after;
        let part = Part {
            id: self.id.to_owned(),
            skipped_count: erasures::count_skipped(&source.db, &collection, after, &self.added)?,
            collection,
            first,
            last,
            event_count: self.added.len() as u64,
            next_time: next_time.or((!self.has_ended).then_some(last.time)),
        };
        Ok((Some(part), Ok(Some(first.time))))
    }
}

impl Batch {
    pub fn new(format: Format, now: Timestamp) -> Batch {
        Batch { format, now, events: Vec::new(), parts: Vec::new() }
    }

    /// Adds the oldest events of `streams`, until they have `bytes_max` bytes. The first event is taken even if it is larger.
    /// Returns the state of each stream that it has read, by its id.
    pub fn fill(
        &mut self,
        source: &Source,
        streams: &[(&str, &Stream)],
        bytes_max: usize,
    ) -> Vec<(String, OldestPending)> {
        let new_reader = |&(id, stream)| LogReader {
            id,
            stream,
            items: None,
            next: None,
            has_ended: false,
            added: Vec::new(),
            failure: None,
        };
        let mut readers: Vec<LogReader<'_>> = streams.iter().map(new_reader).collect();
        // No event of a reader is older than its time here.
        let mut queue: BinaryHeap<_> = (streams.iter().zip(0..))
            .map(|((_, it), index)| Reverse((it.oldest_pending, index)))
            .collect();
        while let Some(Reverse((time, index))) = queue.pop() {
            let reader: &mut LogReader<'_> = &mut readers[index];
            let next_time = match &reader.next {
                None => reader.read_next(source),
                Some((position, item)) => match self.add(source, *position, item, bytes_max) {
                    Ok(false) => break,
                    Ok(true) => {
                        reader.added.push((*position, matches!(item, FeedItem::Removal(_))));
                        reader.next = None;
                        Ok(time)
                    }
                    Err(error) => Err(error),
                },
            };
            match next_time {
                Ok(time) => queue.extend(time.map(|time| Reverse((Some(time), index)))),
                Err(error) => reader.failure = Some(error),
            }
        }

        let mut states = Vec::new();
        for reader in readers.into_iter().filter(|it| it.items.is_some() || it.failure.is_some()) {
            let id = reader.id.to_owned();
            match reader.finish(source) {
                Ok((part, state)) => {
                    self.parts.extend(part);
                    states.push((id, state));
                }
                // Its events are among the others, so nothing is sent.
                Err(error) => {
                    *self = Batch::new(self.format, self.now);
                    return vec![(id, Err(error))];
                }
            }
        }
        states
    }

    /// Returns false if the event does not fit.
    fn add(
        &mut self,
        source: &Source,
        position: Position,
        item: &FeedItem,
        bytes_max: usize,
    ) -> Result<bool> {
        let content = match item {
            FeedItem::Record(record) => Content::Record(record),
            FeedItem::Removal(erasure) => Content::Erasure {
                actor: erasure.actor.as_deref(),
                erased: erasures::describe(&source.db, erasure, position.seq)?,
            },
        };
        let previous_len = self.events.len();
        let event = Event { collection: item.collection(), position, content };
        event.encode(self.format, self.now, &mut self.events);
        let fits = self.events.len() <= bytes_max || previous_len == 0;
        if !fits {
            self.events.truncate(previous_len);
        }
        Ok(fits)
    }

    pub fn len_bytes(&self) -> usize {
        self.events.len()
    }

    pub fn event_count(&self) -> u64 {
        self.parts.iter().map(|part| part.event_count).sum()
    }

    /// The body of the request.
    pub fn body(&self, database_id: &str) -> Vec<u8> {
        self.wrap(&self.events, database_id)
    }

    /// The body of a request that only says that the first event of `part` was refused. The notice gets `time`.
    pub fn refusal_notice(
        &self,
        part: &Part,
        status: u16,
        time: Timestamp,
        database_id: &str,
    ) -> Vec<u8> {
        let content = Content::Refusal { status, time };
        let notice = Event { collection: &part.collection, position: part.first, content };
        let mut encoded = Vec::new();
        notice.encode(self.format, self.now, &mut encoded);
        self.wrap(&encoded, database_id)
    }

    fn wrap(&self, events: &[u8], database_id: &str) -> Vec<u8> {
        match self.format {
            Format::JsonLines => events.to_vec(),
            Format::Otlp => {
                let resource = vec![
                    Attribute::text("service.name", "blockdb"),
                    Attribute::text("blockdb.database", database_id),
                ];
                logs_request(resource, events)
            }
        }
    }
}
