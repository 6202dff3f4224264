//! The import that HTTP and gRPC share. A protocol only decodes items. This module decides when batches end, which
//! items are skipped, and how errors are reported.
//!
//! An item that cannot be decoded is passed to the engine as an item that the engine refuses. So the rule for refused
//! items also decides what happens to its batch. Afterwards, the real error replaces that of the engine.

use std::sync::Arc;
use std::time::Duration;

use blockdb::api::incoming::{BulkRules, Incoming, Pauses, Skipping};
use blockdb::hosting::system::RealClock;
use blockdb::{BulkError, BulkResult, BulkStop, Code, Error, InsertMany, Keyed, Result, doc};

use crate::app::App;

/// Undecodable items whose error is kept. The engine reports only the number of the others.
const FAULTS_MAX: usize = 100;

/// Decodes the items of a request.
pub trait Decoder {
    /// Returns the next element, or `None` at the end. An error ends the import. `patience` returns how long the
    /// decoder may wait for the client before it must return a pause.
    fn decode(&mut self, patience: impl Fn() -> Option<Duration>) -> Result<Option<Decoded>>;
}

/// An element of a request.
pub enum Decoded {
    /// An item, or the reason why it is invalid.
    Item(Result<Keyed>),
    /// The client has no item at the moment. Those before are committed, although their batch is not full.
    Pause,
}

/// The options of an import.
pub struct Import {
    /// The name of the collection that gets the items.
    pub collection: String,
    /// The batch size, if the client has chosen one.
    pub batch: Option<usize>,
    /// Which refused items are skipped instead of ending the import.
    pub skipping: Skipping,
}

impl Import {
    /// Inserts the items of `decoder`, and calls `committed` after each batch. It blocks until the import ends.
    pub fn run(
        &self,
        app: &App,
        decoder: impl Decoder,
        committed: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<BulkResult> {
        let mut items = Items {
            decoder,
            pauses: Pauses::new(Arc::new(RealClock::new()), self.batch),
            count: 0,
            faults: Vec::new(),
            too_large: 0,
            failure: None,
        };
        let batch = self.batch.unwrap_or(InsertMany::default().batch);
        let rules = BulkRules { batch, skipping: self.skipping };
        match app.db.collection(&self.collection).insert_by_rules(&mut items, rules, committed) {
            Ok(result) => items.correct_result(result),
            Err(error) => Err(items.correct_error(error)),
        }
    }
}

/// An item that could not be decoded.
struct Fault {
    index: u64,
    error: Error,
}

/// The input of the engine.
struct Items<D> {
    decoder: D,
    pauses: Pauses,
    /// Number of items so far.
    count: u64,
    /// The first items that could not be decoded.
    faults: Vec<Fault>,
    /// Number of items that could not be decoded because they exceed a limit.
    too_large: u64,
    /// Why the rest of the request was not read.
    failure: Option<Error>,
}

impl<D: Decoder> Items<D> {
    fn read(&mut self) -> Result<Option<Incoming>> {
        let item = match self.decoder.decode(|| self.pauses.patience())? {
            None => return Ok(None),
            Some(Decoded::Pause) => {
                self.pauses.note_pause();
                return Ok(Some(Incoming::Pause));
            }
            Some(Decoded::Item(item)) => item.unwrap_or_else(|error| self.placeholder(error)),
        };
        self.pauses.note_item();
        self.count += 1;
        Ok(Some(Incoming::Item(item)))
    }

    /// Keeps the error of the current item, and returns an item that the engine refuses.
    fn placeholder(&mut self, error: Error) -> Keyed {
        match error.code() {
            Code::InvalidArgument => {}
            Code::TooLarge => self.too_large += 1,
            // The item may be valid, so the import must not skip it. For example, the server is stopping.
            _ => self.failure = Some(error.again()),
        }
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(Fault { index: self.count, error });
        }
        Keyed { key: Some(String::new()), document: doc! {} }
    }

    fn fault_at(&self, index: u64) -> Option<&Error> {
        self.faults.iter().find(|fault| fault.index == index).map(|fault| &fault.error)
    }

    fn correct_result(self, mut result: BulkResult) -> Result<BulkResult> {
        if let Some(failure) = self.failure {
            return Err(failure.ending_bulk(BulkStop { item: None, inserted: result.inserted }));
        }
        for refused in &mut result.errors {
            if let Some(error) = self.fault_at(refused.index) {
                *refused = BulkError::new(refused.index, error);
            }
        }
        result.change_cause(
            Code::InvalidArgument.as_str(),
            Code::TooLarge.as_str(),
            self.too_large,
        );
        Ok(result)
    }

    fn correct_error(self, error: Error) -> Error {
        let real = |stop: BulkStop| Some(self.fault_at(stop.item?)?.again().ending_bulk(stop));
        error.bulk_stop().and_then(real).unwrap_or(error)
    }
}

impl<D: Decoder> Iterator for Items<D> {
    type Item = Incoming;

    fn next(&mut self) -> Option<Incoming> {
        if self.failure.is_some() {
            return None;
        }
        self.read().unwrap_or_else(|error| {
            self.failure = Some(error);
            None
        })
    }
}
