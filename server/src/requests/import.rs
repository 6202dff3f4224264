//! The import that HTTP and gRPC share. A protocol only decodes items. This module decides when batches end, which
//! items are skipped, and how errors are reported.
//!
//! An item that cannot be decoded is passed to the engine as an item that the engine refuses. So the rule for refused
//! items also decides what happens to its batch. Afterwards, the real error replaces that of the engine.

use std::sync::Arc;
use std::time::Duration;

use blockdb::api::bulk_input::{BatchTimer, BulkInput, BulkInsertOptions, SkipPolicy};
use blockdb::unstable::system::RealClock;
use blockdb::{
    BulkError, BulkResult, BulkStop, Code, Error, InsertMany, KeyedDocument, Result, doc,
};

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
    Item(Result<KeyedDocument>),
    /// The client has no item at the moment. Those before are committed, although their batch is not full.
    InputIdle,
}

/// The options of an import.
pub struct ImportRequest {
    /// The name of the collection that gets the items.
    pub collection: String,
    /// The batch size, if the client has chosen one.
    pub batch_size: Option<usize>,
    /// Which refused items are skipped instead of ending the import.
    pub skip_policy: SkipPolicy,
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
            batch_timer: BatchTimer::new(Arc::new(RealClock::new()), self.batch_size),
            item_count: 0,
            decode_errors: Vec::new(),
            too_large_count: 0,
            fatal_error: None,
        };
        let batch_size = self.batch_size.unwrap_or(InsertMany::default().batch);
        let options = BulkInsertOptions { batch: batch_size, skip_policy: self.skip_policy };
        match app.db.collection(&self.collection).insert_by_rules(&mut items, options, on_commit) {
            Ok(result) => items.substitute_errors_in_result(result),
            Err(error) => Err(items.substitute_decode_error(error)),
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
    batch_timer: BatchTimer,
    /// Number of items so far.
    item_count: u64,
    /// The first items that could not be decoded.
    decode_errors: Vec<DecodeError>,
    /// Number of items that could not be decoded because they exceed a limit.
    too_large_count: u64,
    /// Why the rest of the request was not read.
    fatal_error: Option<Error>,
}

impl<D: ImportDecoder> ImportItems<D> {
    fn read(&mut self) -> Result<Option<BulkInput>> {
        let item = match self.decoder.decode(|| self.batch_timer.time_until_pause())? {
            None => return Ok(None),
            Some(ImportElement::InputIdle) => {
                self.batch_timer.record_pause();
                return Ok(Some(BulkInput::Pause));
            }
            Some(ImportElement::Item(item)) => {
                item.unwrap_or_else(|error| self.placeholder_item(error))
            }
        };
        self.batch_timer.record_item();
        self.item_count += 1;
        Ok(Some(BulkInput::Item(item)))
    }

    /// Keeps the error of the current item, and returns an item that the engine refuses.
    fn placeholder_item(&mut self, error: Error) -> KeyedDocument {
        match error.code() {
            Code::InvalidArgument => {}
            Code::TooLarge => self.too_large_count += 1,
            // The item may be valid, so the import must not skip it. For example, the server is stopping.
            _ => self.fatal_error = Some(error.duplicate()),
        }
        if self.decode_errors.len() < DECODE_ERRORS_MAX {
            self.decode_errors.push(DecodeError { index: self.item_count, error });
        }
        KeyedDocument { key: Some(String::new()), document: doc! {} }
    }

    fn decode_error_at(&self, index: u64) -> Option<&Error> {
        self.decode_errors
            .iter()
            .find(|decode_error| decode_error.index == index)
            .map(|decode_error| &decode_error.error)
    }

    fn substitute_errors_in_result(self, mut result: BulkResult) -> Result<BulkResult> {
        if let Some(failure) = self.fatal_error {
            return Err(failure
                .with_bulk_stop_and_remark(BulkStop { item: None, inserted: result.inserted }));
        }
        for rejected in &mut result.errors {
            if let Some(error) = self.decode_error_at(rejected.index) {
                *rejected = BulkError::new(rejected.index, error);
            }
        }
        // The engine has counted the placeholders of oversized items as invalid, so correct their cause.
        result.change_cause(
            Code::InvalidArgument.as_str(),
            Code::TooLarge.as_str(),
            self.too_large_count,
        );
        Ok(result)
    }

    fn substitute_decode_error(self, error: Error) -> Error {
        let original_error_at = |stop: BulkStop| {
            Some(self.decode_error_at(stop.item?)?.duplicate().with_bulk_stop_and_remark(stop))
        };
        error.bulk_stop().and_then(original_error_at).unwrap_or(error)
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
