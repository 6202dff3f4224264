//! The steps of forwarding: list the collections, send one batch, and store the cursors.

use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::system::Host;
use blockdb::{Code, Error, LogBound, Result, Timestamp};

use crate::batch::{Batch, OldestPending};
use crate::catalog;
use crate::delivery::{Backlog, Delivery, Verdict, stuck_task};
use crate::destination::Destination;
use crate::progress::{NoteLevel, Progress};
use crate::settings::Settings;
use crate::source::Source;
use crate::state::{self, Cursor, ForwarderState, Recipient, STATE_COLLECTION};
use crate::streams::{DroppedStream, Streams, save_interval};

/// How often the collections are listed. It is the usual delay of an event, and lets events form batches.
const LIST_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// With many collections, the pause after a list is this multiple of the time that it took, up to the maximum.
const LIST_PAUSE_FACTOR: u32 = 20;
const LIST_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// An election, or a replica that is behind, makes some reads fail. So many cause no warning.
const QUIET_READ_FAILURES_MAX: u32 = 8;
/// The pause before an event is sent again for which the destination has failed, while it accepts others.
const STUCK_RETRY_DELAY: Duration = Duration::from_secs(10);
/// While clients write, a pause follows each batch, this many times as long as its reading. So they keep the processors.
const YIELD_FACTOR: u32 = 9;
/// Events that have waited for this long, in microseconds, are sent without such pauses.
const YIELD_LAG_US_MAX: i64 = 10_000_000;
/// The generation of a database that was never restored.
const ORIGINAL_GENERATION: u64 = 1;
/// The names of tasks among the failures of [`Progress`].
const LIST_TASK: &str = "list";
const SAVE_TASK: &str = "save";

/// Sends the events of a database to one destination. Only one should run for a database. A second one causes
/// duplicates, but no loss.
pub struct Forwarder {
    source: Source,
    host: Host,
    settings: Settings,
    progress: Arc<Progress>,
    delivery: Delivery,
    streams: Streams,
    state: ForwarderState,
    /// Whether `state` must be stored with the next cursors.
    is_state_unsaved: bool,
    has_listed: bool,
    /// Times of the monotonic clock.
    next_list_at: Duration,
    next_send_at: Duration,
    saved_at: Option<Duration>,
}

impl Forwarder {
    /// Reads the cursors, and records the destination in the database before it gets any record.
    ///
    /// Errors: `precondition_failed` for a trial restore, which is a restored database without its signing key, and
    /// while `since` is in the future.
    pub fn start(
        source: Source,
        settings: Settings,
        destination: Box<dyn Destination>,
        progress: Arc<Progress>,
    ) -> Result<Forwarder> {
        let db = &source.db;
        let host = db.database().host().clone();
        let generation = db.database().restore_generation();
        let stored = state::load_forwarder(db)?;
        let last_generation = stored.as_ref().map_or(ORIGINAL_GENERATION, |it| it.generation);
        let is_restored = generation != last_generation;
        if is_restored && !db.can_sign() {
            let detail = "this is a trial restore, because its signing key is missing; if it replaces the original, put the key back";
            return Err(Error::new(Code::PreconditionFailed, detail));
        }

        // A cursor in the future would hide new records, also after the setting is corrected.
        if let Some(since) = settings.since.filter(|it| it.micros() > host.clock.wall_us()) {
            let detail = format!("the time {since} in `since` is in the future; check its zone");
            return Err(Error::new(Code::PreconditionFailed, detail));
        }

        // Record this copy of the database, and the destination.
        let mut state = match &stored {
            Some(stored) => ForwarderState { generation, ..stored.clone() },
            None => ForwarderState {
                generation,
                system_collection_cursor: catalog::present(db)?,
                recipients: Vec::new(),
            },
        };
        let address = destination.address().to_owned();
        let recipient =
            Recipient { address: address.clone(), collections: settings.selection.texts() };
        recipient.add_to(&mut state.recipients);
        let streams = Streams::load(db, &settings)?;
        if is_restored {
            let message = format!(
                "the database was restored, and forwarding resumes at the time of its cursors; {address} may get events again, \
                 and may have events that the database has lost"
            );
            progress.note(NoteLevel::Warning, &message);
        }
        if let Some(since) = settings.since.filter(|_| streams.moved_count > 0) {
            let message = format!(
                "forwarding continues at the new time {since}; later events are sent again, and earlier ones are left out"
            );
            progress.note(NoteLevel::Warning, &message);
        }
        for Cursor { collection, after, .. } in &streams.skipped_cursors {
            progress.count(|counts| counts.skips += 1);
            let events = describe_rest("events", *after);
            let message = format!(
                "`since` has moved the cursor of {collection} forward; if it had {events} until then, they were not delivered"
            );
            progress.note(NoteLevel::Warning, &message);
        }
        if stored.is_none() {
            state::create_collection(db)?;
        }
        if stored.as_ref() != Some(&state) {
            state::save_forwarder(db, &state)?;
        }
        let names = settings.selection.texts().join(", ");
        progress.note(NoteLevel::Info, &format!("forwarding {names} to {address}"));

        let database_id = db.database().status().id.to_string();
        let now = Duration::from_micros(host.clock.monotonic_us());
        Ok(Forwarder {
            delivery: Delivery::new(destination, database_id, host.clone(), progress.clone()),
            source,
            host,
            settings,
            progress,
            streams,
            state,
            is_state_unsaved: false,
            has_listed: false,
            next_list_at: now,
            next_send_at: now,
            saved_at: None,
        })
    }

    /// Sends at most one batch, and returns the pause before the next step. [`Progress`] gets all failures.
    pub fn step(&mut self) -> Duration {
        if self.monotonic_time() >= self.next_list_at {
            self.list_collections();
        }
        let started_at = self.monotonic_time();
        let may_send = started_at >= self.next_send_at;
        let batch = self.read_batch(may_send);
        let read_time = self.monotonic_time().saturating_sub(started_at);
        self.progress.set_oldest_pending(self.streams.oldest_pending());
        if !batch.parts.is_empty() {
            self.send(&batch);
            if self.may_yield() {
                self.next_send_at =
                    self.next_send_at.max(started_at + read_time * (1 + YIELD_FACTOR));
            }
            self.progress.set_oldest_pending(self.streams.oldest_pending());
        } else if self.streams.oldest_pending().is_none() {
            self.delivery.forget_failure();
        }
        let since_save = self.saved_at.map(|time| self.monotonic_time().saturating_sub(time));
        if self.streams.is_save_due(since_save.unwrap_or(Duration::MAX)) {
            self.save();
        }
        let next_step_at = match may_send && batch.parts.is_empty() {
            true => self.next_list_at,
            false => self.next_list_at.min(self.next_send_at),
        };
        next_step_at.saturating_sub(self.monotonic_time())
    }

    /// Whether clients are writing, and the waiting events are still new.
    fn may_yield(&self) -> bool {
        let is_new = |time: Timestamp| self.now().micros() - time.micros() < YIELD_LAG_US_MAX;
        self.streams.are_growing && self.streams.oldest_pending().is_some_and(is_new)
    }

    /// Stores the cursors, so that the next forwarder repeats no event.
    pub fn stop(mut self) {
        self.save();
    }

    fn list_collections(&mut self) {
        let started_at = self.monotonic_time();
        match self.try_list_collections() {
            Ok(dropped_streams) => {
                self.progress.succeed(LIST_TASK);
                dropped_streams.iter().for_each(|stream| self.report_drop(stream));
            }
            Err(error) => {
                let message = format!("new events wait, because they cannot be listed: {error}");
                self.progress.fail(LIST_TASK, message, self.now());
            }
        }
        let ended_at = self.monotonic_time();
        let pause = ended_at.saturating_sub(started_at) * LIST_PAUSE_FACTOR;
        self.next_list_at = ended_at + pause.clamp(LIST_INTERVAL_MIN, LIST_INTERVAL_MAX);
    }

    fn try_list_collections(&mut self) -> Result<Vec<DroppedStream>> {
        // The list comes second. So a collection that it lacks was dropped, and is not just too new.
        catalog::visit_created(
            &self.source.db,
            &mut self.state.system_collection_cursor,
            |created| {
                if self.settings.selection.contains(&created.name) {
                    self.streams.register(created.id.to_string(), created.name);
                    self.is_state_unsaved = true;
                }
            },
        )?;
        let infos = self.settings.selection.list(&self.source.db)?;
        if !std::mem::replace(&mut self.has_listed, true) {
            for text in self.settings.selection.unmatched(&infos) {
                let message = format!("{text} is to be forwarded, but matches no collection yet");
                self.progress.note(NoteLevel::Warning, &message);
            }
        }
        Ok(self.streams.apply_list(infos))
    }

    fn report_drop(&self, DroppedStream { cursor, had_pending_events }: &DroppedStream) {
        let collection = &cursor.collection;
        self.progress.succeed(&read_task(collection));
        self.progress.succeed(&stuck_task(collection));
        self.progress.count(|counts| counts.dropped_collections += 1);
        let records = describe_rest("records", cursor.after);
        if *had_pending_events {
            let message = format!("{collection} was dropped, and its {records} were not delivered");
            self.progress.report_loss(message, self.now());
        } else {
            let message =
                format!("{collection} was dropped; if it had {records}, they were not delivered");
            self.progress.note(NoteLevel::Warning, &message);
        }
    }

    /// Finds the oldest event of each collection that has grown. Then fills a batch, if `may_send`.
    fn read_batch(&mut self, may_send: bool) -> Batch {
        let unread = self.streams.grown().filter(|(_, stream)| stream.oldest_pending.is_none());
        let states = unread.map(|(id, stream)| (id.to_owned(), stream.peek(&self.source, id)));
        self.record_states(states.collect());

        let mut batch = Batch::new(self.settings.format, self.now());
        if !may_send {
            return batch;
        }
        let now = self.monotonic_time();
        let due =
            self.streams.grown().find(|(_, it)| it.stuck_until.is_some_and(|time| time <= now));
        let states = match due {
            // A stuck event is sent alone, so that it cannot hold up others.
            Some(stuck) => batch.fill(&self.source, &[stuck], 0),
            None => {
                let flowing = self.streams.grown().filter(|(_, it)| it.stuck_until.is_none());
                batch.fill(&self.source, &Vec::from_iter(flowing), self.delivery.batch_bytes_max())
            }
        };
        self.record_states(states);
        batch
    }

    /// Records what reads have found in the collections with these ids.
    fn record_states(&mut self, states: Vec<(String, OldestPending)>) {
        let now = self.now();
        for (id, result) in states {
            let Some(stream) = self.streams.by_id.get_mut(&id) else { continue };
            let collection = stream.cursor.collection.clone();
            let error = match result {
                Ok(oldest_pending) => {
                    stream.set_oldest_pending(oldest_pending);
                    self.progress.succeed(&read_task(&collection));
                    if stream.stuck_until.is_none() {
                        self.progress.succeed(&stuck_task(&collection));
                    }
                    continue;
                }
                Err(error) => error,
            };

            // Only this collection waits, until the next list.
            stream.suspend();
            let is_brief = stream.failed_read_count <= QUIET_READ_FAILURES_MAX
                && matches!(error.code(), Code::Unavailable | Code::NotLeader);
            if error.code() == Code::PreconditionFailed
                && let Some(time) = state::rewind_to_time(&mut stream.cursor.after)
            {
                let message = format!(
                    "the log of {collection} lacks its last forwarded event, as after a restore; forwarding resumes at {time}"
                );
                self.progress.note(NoteLevel::Warning, &message);
                self.streams.mark_unsaved(id);
            } else if error.code() != Code::CollectionNotFound && !is_brief {
                let message = format!(
                    "the events of {collection} wait, because they cannot be read: {error}"
                );
                self.progress.fail(&read_task(&collection), message, now);
            }
        }
    }

    fn send(&mut self, batch: &Batch) {
        let first_id = &batch.parts[0].id;
        let backlog = Backlog {
            is_stuck: self.streams.by_id[first_id].stuck_until.is_some(),
            has_other_collections: self
                .streams
                .grown()
                .any(|(id, it)| id != first_id && it.stuck_until.is_none()),
            newest_delivered: self.streams.newest_delivered(),
        };
        let now = self.monotonic_time();
        match self.delivery.deliver(batch, backlog) {
            Verdict::Settled => {
                for part in &batch.parts {
                    self.streams.advance(part);
                    self.progress.succeed(&stuck_task(&part.collection));
                }
            }
            Verdict::Split => {}
            Verdict::RetryAfter(pause) => self.next_send_at = self.monotonic_time() + pause,
            Verdict::Stuck => {
                let stream = self.streams.by_id.get_mut(first_id);
                stream.into_iter().for_each(|it| it.stuck_until = Some(now + STUCK_RETRY_DELAY));
            }
        }
    }

    fn save(&mut self) {
        let result = match self.try_save() {
            Err(error) if error.code() == Code::CollectionNotFound => {
                self.streams.mark_all_unsaved();
                self.is_state_unsaved = true;
                state::create_collection(&self.source.db).and_then(|()| self.try_save())
            }
            result => result,
        };
        self.saved_at = Some(self.monotonic_time());
        if let Err(error) = result {
            let message = format!(
                "events may be sent again, because the cursors cannot be stored in {STATE_COLLECTION}: {error}"
            );
            self.progress.fail(SAVE_TASK, message, self.now());
        } else {
            self.progress.succeed(SAVE_TASK);
        }
    }

    fn try_save(&mut self) -> Result<()> {
        // The cursor in `_system` may pass a collection only after that collection has its own.
        self.streams.save(&self.source.db)?;
        if self.is_state_unsaved {
            state::save_forwarder(&self.source.db, &self.state)?;
            self.is_state_unsaved = false;
        }
        Ok(())
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.host.clock.wall_us())
    }

    fn monotonic_time(&self) -> Duration {
        Duration::from_micros(self.host.clock.monotonic_us())
    }
}

fn describe_rest(noun: &str, cursor: LogBound) -> String {
    match cursor {
        LogBound::Open => noun.to_owned(),
        cursor => format!("{noun} after {cursor}"),
    }
}

fn read_task(collection: &str) -> String {
    format!("read {collection}")
}

/// Returns the time of the oldest event after the stored cursors, if a working forwarder would have stored a later cursor
/// by `now`. With it, a node that does not forward can notice that no other node does.
pub fn oldest_overdue_event(
    source: &Source,
    settings: &Settings,
    now: Timestamp,
) -> Result<Option<Timestamp>> {
    let db = &source.db;
    let mut streams = Streams::load(db, settings)?;
    streams.apply_list(settings.selection.list(db)?);
    let mut times = Vec::new();
    for (id, stream) in streams.grown() {
        times.extend(stream.peek(source, id)?);
    }
    let allowance = save_interval(times.len()) + LIST_INTERVAL_MAX;
    let is_overdue = |time: &Timestamp| {
        i128::from(now.micros().saturating_sub(time.micros())) > allowance.as_micros() as i128
    };
    Ok(times.into_iter().min().filter(is_overdue))
}
