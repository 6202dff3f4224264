//! A running bulk insert. JavaScript pushes chunks of items, and a thread passes them to the engine, which splits
//! them into batches. A chunk is accepted only when the previous one is being processed, so that the source is not
//! read far ahead.

use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::sync::{Mutex, PoisonError};

use blockdb::api::calls::Calls;
use blockdb::api::incoming::Incoming;
use blockdb::api::results::InsertMany;
use blockdb::{BulkResult, Code, Collection, Error, Result};

use crate::answer::{Answer, Items};
use crate::operations::unknown;
use crate::request::Request;

/// Capacity of the channel in chunks.
const PIECES_AHEAD: usize = 1;

/// The JavaScript side of an import. Dropping it ends the source; the items pushed so far are inserted.
pub struct Import {
    /// Sends chunks to the inserting thread. `None` after `finish`. It is locked for each whole
    /// operation, and before `outcome`.
    pieces: Mutex<Option<SyncSender<Vec<Incoming>>>>,
    /// Receives the one result of the inserting thread.
    outcome: Mutex<Receiver<Result<BulkResult>>>,
}

impl Import {
    /// Starts an insert into `events`.
    pub fn begin(events: Collection, options: InsertMany) -> Self {
        let (pieces, taken) = sync_channel::<Vec<Incoming>>(PIECES_AHEAD);
        let (told, outcome) = channel();
        let mut taken = Some(taken);
        let insert = move || {
            let items = taken.take().into_iter().flatten().flatten();
            events.insert_incoming(items, options, &mut |_, _| {})
        };
        // The caller may have dropped the import.
        Calls::shared().start(insert, move |done| drop(told.send(done)));
        Import { pieces: Mutex::new(Some(pieces)), outcome: Mutex::new(outcome) }
    }

    /// `push` adds the items in the request, and `pause` commits all items so far. `finish` returns the result of the whole import.
    pub fn carry_out(&self, operation: &str, mut ask: Request<'_>) -> Result<Answer> {
        let mut pieces = self.pieces.lock().unwrap_or_else(PoisonError::into_inner);
        match operation {
            "push" | "pause" => {
                let mut items = Vec::new();
                while ask.has_more() {
                    items.push(Incoming::Item(ask.item()?));
                }
                items.extend((operation == "pause").then_some(Incoming::Pause));
                let given = pieces.as_ref().map(|pieces| pieces.send(items));
                match given {
                    Some(Ok(())) => Ok(().into()),
                    // The insert ended before its source, because of an error.
                    _ => self.outcome().map(|result| Items::new().info(&result).into()),
                }
            }
            "finish" => {
                *pieces = None;
                Ok(Items::new().info(&self.outcome()?).into())
            }
            _ => Err(unknown(operation)),
        }
    }

    fn outcome(&self) -> Result<BulkResult> {
        let outcome = self.outcome.lock().unwrap_or_else(PoisonError::into_inner);
        outcome.recv().unwrap_or_else(|_| {
            Err(Error::new(
                Code::Internal,
                "the import has ended, and its result was already returned",
            ))
        })
    }
}
