//! Stores the lines of a log shipper. A shipper reads only the status, so 200 must mean that each line is stored in some form.
//!
//! The forms are those of the log handlers. A value that a document cannot contain becomes text. A line that is still refused
//! is replaced by a *substitute*, a document with the text of the line. If the collection refuses that too, the request fails.
//!
//! A shipper repeats a failed request without end. So a batch is committed only if all its lines have a form that the
//! collection accepts. Otherwise each attempt would store the lines without an id again.

use std::sync::Arc;

use blockdb::api::bulk_input::{BatchTimer, BulkInput, BulkInsertOptions, SkipPolicy};
use blockdb::unstable::system::{KeyGenerator, RealClock};
use blockdb::unstable::text::{hex, strip_bom};
use blockdb::unstable::{Database, supervision};
use blockdb::{
    BulkCause, BulkError, BulkResult, BulkStop, Code, Document, Error, InsertMany, KeyedDocument,
    OnError, Reason, Result, Value,
};
use blockdb_logs::{parse_line, substitute_fields};
use ring::hmac;

use super::lines::{LineReader, NextLine};
use crate::app::App;
use crate::requests::import::ImportRequest;

/// A batch ends with the line that reaches this size.
const BATCH_BYTES: usize = 4 << 20;
/// Each refusal repeats the checks of its batch. After this many, the rest is committed in parts of [`PART_LINES`].
const WHOLE_BATCH_REFUSALS_MAX: usize = 10;
const PART_LINES: usize = 100;
/// The result lists as many errors as that of the engine.
const LISTED_ERRORS_MAX: usize = 100;
/// The length of the hash in the key of a substitute.
const KEY_HASH_BYTES: usize = 16;
/// The errors that concern one line.
const REFUSAL_CODES: [Code; 4] =
    [Code::InvalidArgument, Code::DuplicateKey, Code::TooLarge, Code::SchemaViolation];

/// Stores all lines. The result counts a substitute in `inserted`, and its line in `rejected`.
pub fn store_lines(app: &App, request: &ImportRequest, reader: LineReader) -> Result<BulkResult> {
    let engine = app.authorized_engine("insert_many", &request.collection)?;
    let mut writer = ShipperWriter {
        app,
        engine,
        request,
        key_field: engine.collection(&request.collection)?.descriptor.settings.key_field.clone(),
        key_generator: KeyGenerator::default(),
        result: BulkResult::default(),
    };
    match writer.store_all(reader) {
        Ok(()) => Ok(writer.result),
        Err(error) => {
            let stop = BulkStop { item: None, inserted: writer.result.inserted };
            Err(error.with_bulk_stop_and_remark(stop))
        }
    }
}

/// A line that is not stored yet.
struct Line {
    /// Its position in the request, from 0.
    index: u64,
    text: Vec<u8>,
    /// Whether `text` is only the beginning of the line.
    is_truncated: bool,
    /// The value of its key field, or a generated key.
    key: String,
    /// Whether `key` is from the line.
    has_id: bool,
    /// The id of the nearest line that has one, and the distance to that line. It is the same in a repeated request.
    place: Option<String>,
    /// The document to store, or the reason why there is none.
    document: Result<Document>,
    is_substitute: bool,
}

struct ShipperWriter<'a> {
    app: &'a App,
    /// The database without checks of permissions.
    engine: &'a Database,
    request: &'a ImportRequest,
    key_field: Option<String>,
    key_generator: KeyGenerator,
    result: BulkResult,
}

impl ShipperWriter<'_> {
    fn store_all(&mut self, mut reader: LineReader) -> Result<()> {
        let mut timer = BatchTimer::new(Arc::new(RealClock::new()), self.request.batch_size);
        let batch_size = self.request.batch_size.unwrap_or(InsertMany::default().batch);
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        let mut line_count = 0;
        while let Some(next) = reader.next_line(|| timer.time_until_pause()) {
            if let Some(error) = reader.fatal_error.take() {
                return Err(error);
            }
            if let NextLine::Line(text) = next {
                let (text, length_error) = match text {
                    Ok(text) if strip_bom(&text).trim_ascii().is_empty() => continue,
                    Ok(text) => (text, None),
                    Err(error) => (std::mem::take(&mut reader.long_line_beginning), Some(error)),
                };
                batch_bytes += text.len();
                batch.push(self.read_line(line_count, text, length_error)?);
                line_count += 1;
                timer.record_item();
                if batch.len() < batch_size && batch_bytes < BATCH_BYTES {
                    continue;
                }
            }
            self.store_batch(std::mem::take(&mut batch))?;
            batch_bytes = 0;
            timer.record_pause();
        }
        self.store_batch(batch)
    }

    fn read_line(&self, index: u64, text: Vec<u8>, length_error: Option<Error>) -> Result<Line> {
        supervision::check_cancelled()?;
        supervision::begin_json_conversion(text.len())?;
        let is_truncated = length_error.is_some();
        let document = length_error.map_or_else(|| parse_line(strip_bom(&text)), Err);
        let id = match (&document, &self.key_field) {
            (Ok(document), Some(field)) => match document.get(field)? {
                Some(Value::String(id)) if !id.is_empty() => Some(id),
                Some(Value::Int(id)) => Some(id.to_string()),
                _ => None,
            },
            _ => None,
        };
        let has_id = id.is_some();
        let key = id.unwrap_or_else(|| self.generate_key());
        Ok(Line {
            index,
            text,
            is_truncated,
            key,
            has_id,
            place: None,
            document,
            is_substitute: false,
        })
    }

    fn store_batch(&mut self, mut lines: Vec<Line>) -> Result<()> {
        set_places(&mut lines);
        for position in (0..lines.len()).rev() {
            if let Err(error) = &lines[position].document {
                let error = error.duplicate();
                self.resolve_refusal(&mut lines, position, &error)?;
            }
        }

        // The engine stores nothing of a batch with a refused line. So replace that line, and try again.
        let mut refusal_count = 0;
        while !lines.is_empty() {
            let is_whole = refusal_count < WHOLE_BATCH_REFUSALS_MAX;
            let count = if is_whole { lines.len() } else { lines.len().min(PART_LINES) };
            match self.insert(&lines[..count])? {
                None => drop(lines.drain(..count)),
                Some((position, error)) => {
                    refusal_count += 1;
                    self.resolve_refusal(&mut lines, position, &error)?;
                }
            }
        }
        self.result.errors.sort_by_key(|error| error.index);
        self.result.errors.truncate(LISTED_ERRORS_MAX);
        Ok(())
    }

    /// Inserts all lines, or returns the position and the error of a refused one.
    fn insert(&mut self, lines: &[Line]) -> Result<Option<(usize, Error)>> {
        let items = lines.iter().map(|line| {
            let document = line.document.as_ref().expect("unreadable lines were replaced").clone();
            BulkInput::Item(KeyedDocument { key: Some(line.key.clone()), document })
        });
        let skip_policy = SkipPolicy { on_error: OnError::Stop, should_skip_identical: true };
        let options = BulkInsertOptions { batch: lines.len(), skip_policy };
        let collection = self.app.db.collection(&self.request.collection);
        match collection.insert_by_rules(items, options, &mut |_, _| {}) {
            Ok(stored) => {
                let total = &mut self.result;
                total.inserted += stored.inserted;
                total.first_seq = total.first_seq.or(stored.first_seq);
                total.last_seq = stored.last_seq.or(total.last_seq);
                stored.causes.iter().for_each(|it| total.add_rejected(&it.cause, it.count));
                Ok(None)
            }
            Err(error) => {
                let stop = error.bulk_stop();
                self.result.inserted += stop.map_or(0, |stop| stop.inserted);
                let error = error.without_bulk_stop();
                match stop.and_then(|stop| stop.item) {
                    Some(position) if REFUSAL_CODES.contains(&error.code()) => {
                        Ok(Some((position as usize, error)))
                    }
                    _ => Err(error),
                }
            }
        }
    }

    /// Replaces a refused line by its substitute, or removes it if an earlier request has stored it.
    fn resolve_refusal(
        &mut self,
        lines: &mut Vec<Line>,
        position: usize,
        error: &Error,
    ) -> Result<()> {
        let line = &lines[position];
        let is_repeated = error.code() == Code::DuplicateKey
            && match error.reason() {
                // A substitute would bring the erased document back.
                Some(Reason::KeyErased) => true,
                Some(Reason::KeyExists) => line.is_substitute,
                Some(_) => false,
                // A caller who may not read gets no reason, and must not learn whether the documents are equal.
                None => {
                    lines[..position].iter().any(|it| it.key == line.key)
                        || self.has_key(&line.key)?
                }
            };
        if line.is_substitute && !is_repeated {
            return Err(Error::invalid(format!(
                "the collection refuses item {}, and also the document that keeps it as text: {}; \
                 let the schema and the unique indexes accept documents that have only the field \"refused\"",
                line.index,
                error.detail()
            )));
        }
        if is_repeated {
            if !line.is_substitute {
                self.count_refusal(line, error);
            }
            lines.remove(position);
            return Ok(());
        }
        let key = self.substitute_key(line)?;
        if self.has_key(&key)? {
            self.result.add_rejected(BulkCause::IDENTICAL, 1);
            lines.remove(position);
            return Ok(());
        }
        self.count_refusal(line, error);
        lines[position].become_substitute(key, error.detail())
    }

    fn count_refusal(&mut self, line: &Line, error: &Error) {
        self.result.add_rejected(error.code().as_str(), 1);
        self.result.errors.push(BulkError::new(line.index, error));
    }

    /// A repeated line gets the same key, if it has a place. Without one, equal lines can be different events.
    fn substitute_key(&self, line: &Line) -> Result<String> {
        // The secret is needed because a key outlasts the erasure of its document.
        let secret = if line.place.is_some() { self.engine.keys().derived_secret()? } else { None };
        let (Some(place), Some(secret)) = (&line.place, secret) else {
            return Ok(format!("{}-refused", self.generate_key()));
        };
        let mut hash = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &secret));
        // With the caller's name, no caller can test whether another one has sent a line.
        for part in [self.app.caller_name().as_bytes(), place.as_bytes(), line.text.trim_ascii()] {
            hash.update(&(part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        Ok(format!("{}-refused", hex(&hash.sign().as_ref()[..KEY_HASH_BYTES])))
    }

    fn generate_key(&self) -> String {
        let host = self.engine.host();
        self.key_generator.next(host.clock.wall_us(), &*host.random).to_string()
    }

    fn has_key(&self, key: &str) -> Result<bool> {
        self.engine.collection(&self.request.collection)?.has_key(key)
    }
}

impl Line {
    fn become_substitute(&mut self, key: String, reason: &str) -> Result<()> {
        let mut fields = substitute_fields(&self.text, reason);
        fields.extend(self.is_truncated.then_some(("truncated", true)));
        self.document = Ok(Document::from_value(&fields)?);
        self.key = key;
        self.is_substitute = true;
        Ok(())
    }
}

/// Sets the places of all lines. A line refers to the last id up to it, or else to the first id of the batch.
fn set_places(lines: &mut [Line]) {
    let Some(mut anchor) = lines.iter().position(|line| line.has_id) else { return };
    for position in 0..lines.len() {
        if lines[position].has_id {
            anchor = position;
        }
        let distance = position as i64 - anchor as i64;
        lines[position].place = Some(format!("{distance} {}", lines[anchor].key));
    }
}
