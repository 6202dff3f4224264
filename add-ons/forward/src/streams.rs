//! The selected collections: how far each is delivered, and whether it has more. A *stream* is one collection from its
//! creation to its drop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use blockdb::{CollectionInfo, Db, LogBound, Result, Timestamp};

use crate::batch::Part;
use crate::settings::Settings;
use crate::source::{LogItems, LogRange, Source};
use crate::state::{self, Cursor};

/// A stored cursor stays in the database for ever. So one is stored for this time or for this number of events,
/// however many collections there are.
const TIME_PER_STORED_CURSOR: Duration = Duration::from_secs(5);
const EVENTS_PER_STORED_CURSOR: u64 = 5000;
/// Limits the events that are sent again after a crash.
const SAVE_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The time after which this number of changed cursors is stored.
pub fn save_interval(cursor_count: usize) -> Duration {
    let count = u32::try_from(cursor_count).unwrap_or(u32::MAX);
    TIME_PER_STORED_CURSOR.saturating_mul(count).min(SAVE_INTERVAL_MAX)
}

/// One collection.
#[derive(Debug)]
pub struct Stream {
    pub cursor: Cursor,
    /// The number of its leaves, when the collections were last listed.
    log_size: u64,
    /// The time of its last record or erasure then, if it is known.
    last_change: Option<Timestamp>,
    /// The `log_size` at which it last had nothing to send.
    drained_size: u64,
    /// The time of its oldest event that is not delivered, if it is known to have one.
    pub oldest_pending: Option<Timestamp>,
    /// The number of reads that have failed since the last good one.
    pub failed_read_count: u32,
    /// If the destination fails only for its next event: when this is tried again, by the monotonic clock.
    pub stuck_until: Option<Duration>,
}

impl Stream {
    fn new(cursor: Cursor) -> Stream {
        Stream {
            cursor,
            log_size: 0,
            last_change: None,
            drained_size: 0,
            oldest_pending: None,
            failed_read_count: 0,
            stuck_until: None,
        }
    }

    /// Whether it may have events to send.
    pub fn has_grown(&self) -> bool {
        self.log_size != self.drained_size
    }

    /// Reads the items after its cursor. `id` is the id of its collection.
    pub fn read(&self, source: &Source, id: &str) -> Result<LogItems> {
        let Cursor { collection, after, .. } = &self.cursor;
        let last_seq = self.log_size.saturating_sub(1);
        source.read(LogRange {
            collection,
            id,
            after: *after,
            last_seq,
            last_time: self.last_change,
        })
    }

    /// Reads the time of its next event.
    pub fn peek(&self, source: &Source, id: &str) -> Result<Option<Timestamp>> {
        Ok(self.read(source, id)?.next().transpose()?.map(|(position, _)| position.time))
    }

    /// Records the time of its next event, or that it has none.
    pub fn set_oldest_pending(&mut self, time: Option<Timestamp>) {
        self.oldest_pending = time;
        self.failed_read_count = 0;
        if time.is_none() {
            self.drained_size = self.log_size;
            self.stuck_until = None;
        }
    }

    /// Records a failed read. Nothing more is read until the collections are listed again.
    pub fn suspend(&mut self) {
        self.log_size = self.drained_size;
        self.failed_read_count = self.failed_read_count.saturating_add(1);
    }
}

/// A collection that has disappeared.
#[derive(Debug)]
pub struct DroppedStream {
    pub cursor: Cursor,
    /// Whether it is known that events were waiting.
    pub had_pending_events: bool,
}

/// All streams, by the ids of their collections.
#[derive(Debug)]
pub struct Streams {
    pub by_id: BTreeMap<String, Stream>,
    /// Whether a log has grown between the last two lists.
    pub are_growing: bool,
    since: Option<Timestamp>,
    /// The ids of the cursors that differ from the stored ones.
    unsaved_ids: BTreeSet<String>,
    unsaved_event_count: u64,
    /// The number of stored cursors that a new `since` has moved.
    pub moved_count: usize,
    /// The earlier values of those that it has moved forward.
    pub skipped_cursors: Vec<Cursor>,
}

impl Streams {
    /// Reads the cursors of the selected collections.
    pub fn load(db: &Db, settings: &Settings) -> Result<Streams> {
        let mut streams = Streams {
            by_id: BTreeMap::new(),
            are_growing: false,
            since: settings.since,
            unsaved_ids: BTreeSet::new(),
            unsaved_event_count: 0,
            moved_count: 0,
            skipped_cursors: Vec::new(),
        };
        let since_text = settings.since.map(|time| time.to_string());
        for (id, cursor) in state::load_cursors(db)? {
            if !settings.selection.contains(&cursor.collection) {
                continue;
            }
            if since_text.is_some() && cursor.since != since_text && !cursor.is_dropped {
                streams.register(id, cursor.collection.clone());
                streams.moved_count += 1;
                if cursor.time() < settings.since {
                    streams.skipped_cursors.push(cursor);
                }
            } else {
                streams.by_id.insert(id, Stream::new(cursor));
            }
        }
        Ok(streams)
    }

    /// Adds a collection, unless it is known. Returns whether it is new.
    pub fn register(&mut self, id: String, collection: String) -> bool {
        if self.by_id.contains_key(&id) {
            return false;
        }
        let cursor = Cursor {
            collection,
            after: self.since.map_or(LogBound::Open, state::before),
            since: self.since.map(|time| time.to_string()),
            is_dropped: false,
        };
        self.by_id.insert(id.clone(), Stream::new(cursor));
        self.mark_unsaved(id);
        true
    }

    /// Applies a list of the selected collections. Returns the streams that it lacks for the first time.
    pub fn apply_list(&mut self, infos: Vec<CollectionInfo>) -> Vec<DroppedStream> {
        let mut listed = BTreeMap::new();
        for info in infos {
            self.register(info.id.clone(), info.name.clone());
            listed.insert(info.id.clone(), info);
        }
        let mut dropped = Vec::new();
        self.are_growing = false;
        for (id, stream) in &mut self.by_id {
            let info = listed.get(id);
            let is_dropped = info.is_none();
            if is_dropped != stream.cursor.is_dropped {
                // The cursor is kept, so a collection that is listed again continues there.
                stream.cursor.is_dropped = is_dropped;
                self.unsaved_ids.insert(id.clone());
                let had_pending_events = stream.oldest_pending.take().is_some();
                let cursor = stream.cursor.clone();
                dropped.extend(is_dropped.then_some(DroppedStream { cursor, had_pending_events }));
                stream.drained_size = 0;
            }
            self.are_growing |= info.is_some_and(|info| info.size > stream.log_size);
            stream.log_size = info.map_or(0, |info| info.size);
            let last_change = info.and_then(|info| info.last_changed_at.as_deref());
            stream.last_change = last_change.and_then(|text| Timestamp::parse(text).ok());
        }
        dropped
    }

    /// The streams that may have events, with their ids.
    pub fn grown(&self) -> impl Iterator<Item = (&str, &Stream)> {
        self.by_id.iter().filter(|(_, it)| it.has_grown()).map(|(id, stream)| (id.as_str(), stream))
    }

    /// The time of the newest event that is delivered.
    pub fn newest_delivered(&self) -> Option<Timestamp> {
        self.by_id.values().filter_map(|stream| stream.cursor.time()).max()
    }

    /// Moves the cursor past the events of `part`.
    pub fn advance(&mut self, part: &Part) {
        if let Some(stream) = self.by_id.get_mut(&part.id) {
            stream.cursor.after = part.last.into();
            stream.stuck_until = None;
            stream.set_oldest_pending(part.next_time);
            self.unsaved_event_count += part.event_count;
            self.mark_unsaved(part.id.clone());
        }
    }

    /// The time of the oldest event that is not delivered.
    pub fn oldest_pending(&self) -> Option<Timestamp> {
        self.by_id.values().filter_map(|stream| stream.oldest_pending).min()
    }

    pub fn mark_unsaved(&mut self, id: String) {
        self.unsaved_ids.insert(id);
    }

    pub fn mark_all_unsaved(&mut self) {
        self.unsaved_ids = self.by_id.keys().cloned().collect();
    }

    /// Whether the cursors should be stored, if that was last done `elapsed` ago.
    pub fn is_save_due(&self, elapsed: Duration) -> bool {
        let count = self.unsaved_ids.len();
        let has_many_events = self.unsaved_event_count >= EVENTS_PER_STORED_CURSOR * count as u64;
        count > 0 && (has_many_events || elapsed >= save_interval(count))
    }

    /// Stores the cursors that have changed.
    pub fn save(&mut self, db: &Db) -> Result<()> {
        self.unsaved_event_count = 0;
        let cursor_of = |id| self.by_id.get_key_value(id).map(|(id, it)| (id.as_str(), &it.cursor));
        let cursors: Vec<_> = self.unsaved_ids.iter().filter_map(cursor_of).collect();
        state::save_cursors(db, &cursors)?;
        self.unsaved_ids.clear();
        Ok(())
    }
}
