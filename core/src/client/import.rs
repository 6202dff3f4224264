//! Bulk inserts. The items are sent in messages of limited size, and the server reports each committed batch.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::engine::OnBatchCommitted;
use crate::api::request::may_have_been_executed;
use crate::api::results::BulkResult;
use crate::client::client::RemoteEngine;
use crate::client::status::error_from_grpc_status;
use crate::client::transport::{GrpcClient, RetryPolicy, truncated_response_error};
use crate::client::{enclosing_transactions, wire};
use crate::error::{BulkStop, Code, Error, Result};
use crate::host::locks::Mutex;
use crate::transaction::OnError;

/// Limits of one message: the maximum number of items, and the size in bytes at which it is sent.
const MESSAGE_ITEMS_MAX: usize = 1000;
const MESSAGE_TARGET_BYTES: usize = 1 << 20;
/// Number of messages in the queue, so that the next one is encoded while one is sent.
const MESSAGES_AHEAD: usize = 4;
/// How often the client shows that it is alive. By default, a server disconnects it after a minute without a message.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Sends empty messages until the import ends, because the caller can take any time for its next item.
async fn keep_alive(request_sender: mpsc::WeakSender<v1::InsertManyRequest>) {
    loop {
        tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
        let Some(request_sender) = request_sender.upgrade() else { return };
        // If the queue is full, other messages are waiting. If it is closed, the caller gets the server's error.
        let _ = request_sender.try_send(v1::InsertManyRequest::default());
    }
}

/// Inserts `items` into the collection `name`. Calls `on_commit` after each batch.
pub fn insert_many(
    remote: &RemoteEngine,
    name: &str,
    items: &mut dyn Iterator<Item = BulkInput>,
    options: BulkInsertOptions,
    on_commit: OnBatchCommitted<'_>,
) -> Result<BulkResult> {
    let mut progress = ImportProgress::default();
    match send_items(remote, name, items, options, on_commit, &mut progress) {
        Ok(()) => Ok(progress.result),
        Err(error) => Err(progress.describe_end(error, options)),
    }
}

/// How far a bulk insert has come, as far as the client knows.
#[derive(Default)]
struct ImportProgress {
    /// The number of items that the server may have received.
    sent_count: u64,
    /// The number of items of the batches that the server has reported.
    reported_count: u64,
    /// The result of these batches.
    result: BulkResult,
}

impl ImportProgress {
    /// Adds to the error that has ended the call which items are stored, and which may be.
    fn describe_end(&self, error: Error, options: BulkInsertOptions) -> Error {
        let reported_inserted = self.result.inserted;
        let can_skip = options.skip_policy.on_error == OnError::Skip
            || options.skip_policy.should_skip_identical;
        // The server counts the records itself, unless it has refused the whole call, or the call was cut off.
        let final_count = match error.bulk_stop() {
            _ if self.sent_count == 0 => Some(0),
            _ if may_have_been_executed(&error) => None,
            Some(stop) => Some(stop.inserted),
            None => {
                (self.reported_count == 0 && error.code() != Code::Unauthenticated).then_some(0)
            }
        };
        let unknown_items = match final_count {
            Some(count) if count == reported_inserted => self.reported_count..self.reported_count,
            Some(count) if !can_skip => count..count,
            _ => self.reported_count..self.sent_count,
        };
        let error = match error.bulk_stop() {
            None if self.reported_count > 0 || !unknown_items.is_empty() => error
                .with_bulk_stop_and_remark(BulkStop { item: None, inserted: reported_inserted }),
            _ => error,
        };
        error.with_definite_outcome().with_unknown_items(unknown_items)
    }
}

fn send_items(
    remote: &RemoteEngine,
    name: &str,
    items: &mut dyn Iterator<Item = BulkInput>,
    options: BulkInsertOptions,
    on_commit: OnBatchCommitted<'_>,
    progress: &mut ImportProgress,
) -> Result<()> {
    // Open the stream with a message that has only the options.
    let first_message = v1::InsertManyRequest {
        options: Some(v1::InsertManyOptions {
            collection: name.to_owned(),
            batch: options.batch as u64,
            skip: options.skip_policy.on_error == OnError::Skip,
            skip_identical: options.skip_policy.should_skip_identical,
        }),
        items: Vec::new(),
        pause: false,
    };
    let _runtime_guard = remote.transport.runtime_driver.keep_runtime_running();
    // The server responds before it has any item. Until then, the call can be repeated at another address.
    let sender_slot = Arc::new(Mutex::new(None));
    // Each attempt opens a channel of its own. The slot keeps the sender of the last one.
    let attempt_slot = sender_slot.clone();
    let open_stream = move |mut client: GrpcClient| {
        let (request_sender, request_receiver) =
            mpsc::channel::<v1::InsertManyRequest>(MESSAGES_AHEAD);
        // The channel is empty, so this cannot fail.
        let _ = request_sender.try_send(first_message.clone());
        *attempt_slot.lock() = Some(request_sender);
        let request = enclosing_transactions::new_request(ReceiverStream::new(request_receiver));
        async move { client.insert_many(request).await }
    };
    let destination = remote.transport.leader_destination(name);
    let mut responses = remote.transport.call_blocking(
        remote.transport.deadline(),
        RetryPolicy::Idempotent,
        destination,
        open_stream,
    )?;
    let request_sender = sender_slot.lock().take().expect("the call has begun");
    remote.transport.spawn_detached(keep_alive(request_sender.downgrade()));
    // A task passes the responses to this thread, which reports each committed batch.
    let (response_sender, response_receiver) = std::sync::mpsc::channel();
    remote.transport.spawn_detached(async move {
        while let Some(response) = responses.message().await.transpose() {
            let is_last = response.is_err();
            if response_sender.send(response).is_err() || is_last {
                return;
            }
        }
    });
    let ImportProgress { sent_count, reported_count, result } = progress;
    let mut handle_response = |response: Result<v1::InsertManyResponse, tonic::Status>| {
        let response = response.map_err(|status| error_from_grpc_status(&status))?;
        *result = wire::decode_bulk_result(wire::required_field(response.result, "result")?);
        if response.items > 0 {
            *reported_count = response.items;
            on_commit(response.items, result);
        }
        Ok::<bool, Error>(response.done)
    };
    // Send the items, and handle the responses that have arrived between two messages.
    let mut messages = ImportMessages { items };
    while let Some(message) = messages.next() {
        for response in response_receiver.try_iter() {
            handle_response(response)?;
        }
        let request_sender = request_sender.clone();
        let item_count = message.items.len() as u64;
        // A closed channel means that the server has sent its final response, which is read below.
        if !remote.transport.block_on(async move { request_sender.send(message).await.is_ok() }) {
            break;
        }
        *sent_count += item_count;
    }
    // End the request stream, and wait for the final response.
    drop(request_sender);
    for response in response_receiver {
        if handle_response(response)? {
            remote.refresh_cluster_log_position();
            return Ok(());
        }
    }
    Err(truncated_response_error("the import"))
}

/// Groups items into messages of limited size.
struct ImportMessages<'a> {
    items: &'a mut dyn Iterator<Item = BulkInput>,
}

impl ImportMessages<'_> {
    fn next(&mut self) -> Option<v1::InsertManyRequest> {
        let mut items = Vec::new();
        let mut bytes = 0;
        // A pause means that the input has no further item for now, so the message is sent at once.
        let mut is_paused = false;
        while !is_paused && items.len() < MESSAGE_ITEMS_MAX && bytes < MESSAGE_TARGET_BYTES {
            match self.items.next() {
                Some(BulkInput::Item(item)) => {
                    bytes += item.document.len_bytes();
                    items.push(wire::encode_item(&item));
                }
                Some(BulkInput::Pause) => is_paused = true,
                None => break,
            }
        }
        (is_paused || !items.is_empty()).then_some(v1::InsertManyRequest {
            options: None,
            items,
            pause: is_paused,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_import_sends_empty_messages_and_can_still_end() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let (request_sender, mut request_receiver) = mpsc::channel(MESSAGES_AHEAD);
            let task = tokio::spawn(keep_alive(request_sender.downgrade()));
            for _ in 0..2 {
                assert_eq!(request_receiver.recv().await, Some(v1::InsertManyRequest::default()));
            }
            drop(request_sender);
            assert_eq!(request_receiver.recv().await, None);
            task.await.unwrap();
        });
    }
}
