//! The import that HTTP and gRPC share. A protocol only decodes items. This module decides when batches end, which
//! items are skipped, and how errors are reported.
//!
//! An item that cannot be decoded is passed to the engine as an item that the engine refuses. So the rule for refused
//! items also decides what happens to its batch. Afterwards, the real error replaces that of the engine.

use std::sync::Arc;
use std::time::Duration;

use blockdb::api::bulk_input::{BatchTimer, BulkInput, BulkRules, Skipping};
use blockdb::hosting::system::RealClock;
use blockdb::{BulkError, BulkResult, BulkStop, Code, Error, InsertMany, Keyed, Result, doc};

use crate::app::App;

/// Undecodable items whose error is kept. The engine reports only the number of the others.
const DECODE_ERRORS_MAX: usize = 100;

/// Decodes the items of a request.
pub trait ImportDecoder {
    /// Returns the next element, or `None` at the end. An error ends the import. `wait_max` returns how long the
    /// decoder may wait for the client before it must return a pause.
    fn decode(&mut self, wait_max: impl Fn() -> Option<Duration>) -> Result<Option<ImportElement>>;
}

/// An element of a request.
pub enum ImportElement {
    /// An item, or the reason why it is invalid.
    Item(Result<Keyed>),
    /// The client has no item at the moment. Those before are committed, although their batch is not full.
    Pause,
}

/// The options of an import.
pub struct ImportRequest {
    /// The name of the collection that gets the items.
    pub collection: String,
    /// The batch size, if the client has chosen one.
    pub batch: Option<usize>,
    /// Which refused items are skipped instead of ending the import.
    pub skipping: Skipping,
}

impl ImportRequest {
    /// Inserts the items of `decoder`, and calls `on_commit` after each batch. It blocks until the import ends.
    pub fn run(
        &self,
        app: &App,
        decoder: impl ImportDecoder,
        on_commit: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<BulkResult> {
        let mut items = ImportItems {
            decoder,
            pauses: BatchTimer::new(Arc::new(RealClock::new()), self.batch),
            count: 0,
            decode_errors: Vec::new(),
            too_large_count: 0,
            fatal_error: None,
        };
        let batch = self.batch.unwrap_or(InsertMany::default().batch);
        let rules = BulkRules { batch, skipping: self.skipping };
        match app.db.collection(&self.collection).insert_by_rules(&mut items, rules, on_commit) {
            Ok(result) => items.correct_result(result),
            Err(error) => Err(items.correct_error(error)),
        }
    }
}

/// An item that could not be decoded.
struct DecodeError {
    index: u64,
    error: Error,
}

/// The input of the engine.
struct ImportItems<D> {
    decoder: D,
    pauses: BatchTimer,
    /// Number of items so far.
    count: u64,
    /// The first items that could not be decoded.
    decode_errors: Vec<DecodeError>,
    /// Number of items that could not be decoded because they exceed a limit.
    too_large_count: u64,
    /// Why the rest of the request was not read.
    fatal_error: Option<Error>,
}

impl<D: ImportDecoder> ImportItems<D> {
    fn read(&mut self) -> Result<Option<BulkInput>> {
        let item = match self.decoder.decode(|| self.pauses.patience())? {
            None => return Ok(None),
            Some(ImportElement::Pause) => {
                self.pauses.note_pause();
                return Ok(Some(BulkInput::Pause));
            }
            Some(ImportElement::Item(item)) => item.unwrap_or_else(|error| self.placeholder(error)),
        };
        self.pauses.note_item();
        self.count += 1;
        Ok(Some(BulkInput::Item(item)))
    }

    /// Keeps the error of the current item, and returns an item that the engine refuses.
    fn placeholder(&mut self, error: Error) -> Keyed {
        match error.code() {
            Code::InvalidArgument => {}
            Code::TooLarge => self.too_large_count += 1,
            // The item may be valid, so the import must not skip it. For example, the server is stopping.
            _ => self.fatal_error = Some(error.again()),
        }
        if self.decode_errors.len() < DECODE_ERRORS_MAX {
            self.decode_errors.push(DecodeError { index: self.count, error });
        }
        Keyed { key: Some(String::new()), document: doc! {} }
    }

    fn decode_error_at(&self, index: u64) -> Option<&Error> {
        self.decode_errors.iter().find(|fault| fault.index == index).map(|fault| &fault.error)
    }

    fn correct_result(self, mut result: BulkResult) -> Result<BulkResult> {
        if let Some(failure) = self.fatal_error {
            return Err(failure.ending_bulk(BulkStop { item: None, inserted: result.inserted }));
        }
        for rejected in &mut result.errors {
            if let Some(error) = self.decode_error_at(rejected.index) {
                *rejected = BulkError::new(rejected.index, error);
            }
        }
        result.change_cause(
            Code::InvalidArgument.as_str(),
            Code::TooLarge.as_str(),
            self.too_large_count,
        );
        Ok(result)
    }

    fn correct_error(self, error: Error) -> Error {
        let original_error =
            |stop: BulkStop| Some(self.decode_error_at(stop.item?)?.again().ending_bulk(stop));
        error.bulk_stop().and_then(original_error).unwrap_or(error)
    }
}

impl<D: ImportDecoder> Iterator for ImportItems<D> {
    type Item = BulkInput;

    fn next(&mut self) -> Option<BulkInput> {
        if self.fatal_error.is_some() {
            return None;
        }
        self.read().unwrap_or_else(|error| {
            self.fatal_error = Some(error);
            None
        })
    }
}
