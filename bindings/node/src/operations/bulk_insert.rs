//! A running bulk insert. JavaScript pushes chunks of items, and a thread passes them to the engine, which splits
//! them into batches. A chunk is accepted only when the previous one is being processed, so that the source is not
//! read far ahead.

use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use blockdb::api::bulk_input::BulkInput;
use blockdb::api::calls::CallExecutor;
use blockdb::api::results::InsertMany;
use blockdb::{BulkResult, Code, Collection, Error, Result};

use crate::operations::unknown_operation_error;
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

/// Capacity of the channel in chunks.
const QUEUED_CHUNKS_MAX: usize = 1;

/// The JavaScript side of an import. Dropping it ends the source; the items pushed so far are inserted.
pub struct BulkInsertStream {
    /// Sends chunks to the inserting thread. `None` after `finish`. It is locked for each whole
    /// operation, and before `result_receiver`.
    chunk_sender: Mutex<Option<SyncSender<Vec<BulkInput>>>>,
    /// Receives the one result of the inserting thread.
    result_receiver: Mutex<Receiver<Result<BulkResult>>>,
    /// The inserting thread sets it after each batch. No other lock is taken under it.
    progress: Arc<Mutex<Progress>>,
}

/// The part of an insert that is known to be committed.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// The number of items that were stored or skipped.
    item_count: u64,
    /// The number of items that were stored.
    inserted: u64,
}

impl BulkInsertStream {
    /// Starts an insert into `collection`.
    pub fn begin(collection: Collection, options: InsertMany) -> Self {
        let (chunk_sender, chunk_receiver) = sync_channel::<Vec<BulkInput>>(QUEUED_CHUNKS_MAX);
        let (result_sender, result_receiver) = channel();
        let mut chunk_receiver = Some(chunk_receiver);
        let progress = Arc::<Mutex<Progress>>::default();
        let shared_progress = progress.clone();
        let insert = move || {
            let mut on_commit = |item_count: u64, result: &BulkResult| {
                *shared_progress.lock().unwrap_or_else(PoisonError::into_inner) =
                    Progress { item_count, inserted: result.inserted };
            };
            let items = chunk_receiver.take().into_iter().flatten().flatten();
            // A pause commits the items so far, even if their batch is not full.
            collection.insert_bulk_input(items, options, &mut on_commit)
        };
        // The caller may have dropped the import.
        CallExecutor::shared().start(insert, move |result| drop(result_sender.send(result)));
        BulkInsertStream {
            chunk_sender: Mutex::new(Some(chunk_sender)),
            result_receiver: Mutex::new(result_receiver),
            progress,
        }
    }

    /// `push` adds the items in the request, and `pause` commits all items so far. `finish` returns the result of the whole import.
    /// `progress` never waits, also while another operation does.
    pub fn execute(
        &self,
        operation: &str,
        mut request: RequestDecoder<'_>,
    ) -> Result<NativeResponse> {
        if operation == "progress" {
            let progress = *self.progress.lock().unwrap_or_else(PoisonError::into_inner);
            let writer = ResponseWriter::new().number(progress.item_count);
            return Ok(writer.number(progress.inserted).into());
        }
        let mut chunk_sender = self.chunk_sender.lock().unwrap_or_else(PoisonError::into_inner);
        match operation {
            "push" | "pause" => {
                let mut items = Vec::new();
                while request.has_more() {
                    items.push(BulkInput::Item(request.read_keyed_document()?));
                }
                items.extend((operation == "pause").then_some(BulkInput::Pause));
                let send_result =
                    chunk_sender.as_ref().map(|chunk_sender| chunk_sender.send(items));
                match send_result {
                    Some(Ok(())) => Ok(().into()),
                    // The insert ended before its source, because of an error.
                    _ => self
                        .wait_for_result()
                        .map(|result| ResponseWriter::new().json(&result).into()),
                }
            }
            "finish" => {
                *chunk_sender = None;
                Ok(ResponseWriter::new().json(&self.wait_for_result()?).into())
            }
            _ => Err(unknown_operation_error(operation)),
        }
    }

    fn wait_for_result(&self) -> Result<BulkResult> {
        let result_receiver = self.result_receiver.lock().unwrap_or_else(PoisonError::into_inner);
        result_receiver.recv().unwrap_or_else(|_| {
            Err(Error::new(
                Code::Internal,
                "the import has ended, and its result was already returned",
            ))
        })
    }
}
