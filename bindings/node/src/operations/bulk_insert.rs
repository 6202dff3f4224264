//! A running bulk insert. JavaScript pushes chunks of items, and a thread passes them to the engine, which splits
//! them into batches. A chunk is accepted only when the previous one is being processed, so that the source is not
//! read far ahead.

use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::sync::{Mutex, PoisonError};

use blockdb::api::bulk_input::BulkInput;
use blockdb::api::calls::Calls;
use blockdb::api::results::InsertMany;
use blockdb::{BulkResult, Code, Collection, Error, Result};

use crate::operations::unknown_operation;
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

/// Capacity of the channel in chunks.
const QUEUED_CHUNKS_MAX: usize = 1;

/// The JavaScript side of an import. Dropping it ends the source; the items pushed so far are inserted.
pub struct BulkInsertStream {
    /// Sends chunks to the inserting thread. `None` after `finish`. It is locked for each whole
    /// operation, and before `outcome`.
    chunks: Mutex<Option<SyncSender<Vec<BulkInput>>>>,
    /// Receives the one result of the inserting thread.
    outcome: Mutex<Receiver<Result<BulkResult>>>,
}

impl BulkInsertStream {
    /// Starts an insert into `collection`.
    pub fn begin(collection: Collection, options: InsertMany) -> Self {
        let (chunks, chunk_receiver) = sync_channel::<Vec<BulkInput>>(QUEUED_CHUNKS_MAX);
        let (outcome_sender, outcome) = channel();
        let mut chunk_receiver = Some(chunk_receiver);
        let insert = move || {
            let items = chunk_receiver.take().into_iter().flatten().flatten();
            collection.insert_incoming(items, options, &mut |_, _| {})
        };
        // The caller may have dropped the import.
        Calls::shared().start(insert, move |result| drop(outcome_sender.send(result)));
        BulkInsertStream { chunks: Mutex::new(Some(chunks)), outcome: Mutex::new(outcome) }
    }

    /// `push` adds the items in the request, and `pause` commits all items so far. `finish` returns the result of the whole import.
    pub fn execute(
        &self,
        operation: &str,
        mut request: RequestDecoder<'_>,
    ) -> Result<NativeResponse> {
        let mut chunks = self.chunks.lock().unwrap_or_else(PoisonError::into_inner);
        match operation {
            "push" | "pause" => {
                let mut items = Vec::new();
                while request.has_more() {
                    items.push(BulkInput::Item(request.item()?));
                }
                items.extend((operation == "pause").then_some(BulkInput::Pause));
                let send_result = chunks.as_ref().map(|chunks| chunks.send(items));
                match send_result {
                    Some(Ok(())) => Ok(().into()),
                    // The insert ended before its source, because of an error.
                    _ => self.outcome().map(|result| ResponseWriter::new().json(&result).into()),
                }
            }
            "finish" => {
                *chunks = None;
                Ok(ResponseWriter::new().json(&self.outcome()?).into())
            }
            _ => Err(unknown_operation(operation)),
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
