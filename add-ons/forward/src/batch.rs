//! The events of one request, which can come from several collections.

use blockdb::{Result, Timestamp};
use blockdb_otlp::export::{Attribute, logs_request};

use crate::erasures;
use crate::event::{Content, Event, Position};
use crate::reader::{self, Leaf};
use crate::settings::Format;
use crate::source::Source;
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
    /// Lines for the log, if the part is delivered.
    pub warnings: Vec<String>,
    /// No later event is older than this. `None` if the known part of the log has no later events.
    pub next_time: Option<Timestamp>,
}

/// A request that is being filled.
#[derive(Debug)]
pub struct Batch {
    format: Format,
    now: Timestamp,
    bytes_max: usize,
    events: Vec<u8>,
    is_full: bool,
    pub parts: Vec<Part>,
}

impl Batch {
    /// A batch whose events have at most `bytes_max` bytes. The first event is taken even if it is larger.
    pub fn new(format: Format, now: Timestamp, bytes_max: usize) -> Batch {
        Batch { format, now, bytes_max, events: Vec::new(), is_full: false, parts: Vec::new() }
    }

    pub fn is_full(&self) -> bool {
        self.is_full
    }

    pub fn len_bytes(&self) -> usize {
        self.events.len()
    }

    pub fn event_count(&self) -> u64 {
        self.parts.iter().map(|part| part.event_count).sum()
    }

    /// Adds the next events of the collection `id`, as far as they fit. Returns the time of its oldest event that is
    /// not delivered yet. After an error, the batch is unchanged.
    pub fn add(&mut self, source: &Source, id: &str, stream: &Stream) -> Result<Option<Timestamp>> {
        let collection = &stream.cursor.collection;
        let after = stream.cursor.after;
        let free_bytes = self.bytes_max.saturating_sub(self.events.len());
        let leaves = stream.read(source, id, free_bytes)?;
        let Some(&(first, _)) = leaves.list.first() else { return Ok(None) };

        // Encode the leaves until one does not fit.
        let mut encoded = Vec::new();
        let mut count = 0;
        let mut warnings = Vec::new();
        for (position, leaf) in &leaves.list {
            let content = match leaf {
                Leaf::Record(record) => Content::Record(record),
                Leaf::Erasure(erasure) => Content::Erasure {
                    actor: erasure.actor.as_deref(),
                    erased: erasures::describe(source, erasure, &mut warnings)?,
                },
            };
            let previous_len = encoded.len();
            let event = Event { collection, position: *position, content };
            event.encode(self.format, self.now, &mut encoded);
            let is_first_of_batch = count == 0 && self.parts.is_empty();
            if encoded.len() > free_bytes && !is_first_of_batch {
                encoded.truncate(previous_len);
                break;
            }
            count += 1;
        }

        let (added, rest) = leaves.list.split_at(count);
        if let Some(&(last, _)) = added.last() {
            let skipped_count = reader::count_skipped(&source.db, collection, after, added)?;
            let next_time = rest.first().map(|(position, _)| position.time);
            self.events.append(&mut encoded);
            self.parts.push(Part {
                id: id.to_owned(),
                collection: collection.clone(),
                first,
                last,
                event_count: count as u64,
                skipped_count,
                warnings,
                next_time: next_time.or((!leaves.is_complete).then_some(last.time)),
            });
        }
        self.is_full = !rest.is_empty() || self.events.len() >= self.bytes_max;
        Ok(Some(first.time))
    }

    /// The body of the request.
    pub fn body(&self, database_id: &str) -> Vec<u8> {
        self.wrap(&self.events, database_id)
    }

    /// The body of a request that only says that the first event of `part` was refused.
    pub fn refusal_notice(&self, part: &Part, status: u16, database_id: &str) -> Vec<u8> {
        let content = Content::Refusal { status, refused_at: self.now };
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
