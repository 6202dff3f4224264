//! Bulk inserts. The items are sent in messages of limited size, and the server reports each committed batch.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::v1;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::api::engine::Committed;
use crate::api::incoming::{BulkRules, Incoming};
use crate::api::results::BulkResult;
use crate::client::client::Remote;
use crate::client::status::error_of;
use crate::client::transport::{Client, Repeat, broken};
use crate::client::{inside, wire};
use crate::error::{Error, Result};
use crate::transaction::OnError;

/// Limits of one message: the maximum number of items, and the size in bytes at which it is sent.
const MESSAGE_ITEMS_MAX: usize = 1000;
const MESSAGE_ITEM_BYTES: usize = 1 << 20;
/// Number of messages in the queue, so that the next one is encoded while one is sent.
const MESSAGES_AHEAD: usize = 4;
/// How often the client shows that it is alive. By default, a server disconnects it after a minute without a message.
const ALIVE_EVERY: Duration = Duration::from_secs(10);

/// Sends empty messages until the import ends, because the caller can take any time for its next item.
async fn keep_alive(messages: mpsc::WeakSender<v1::InsertManyRequest>) {
    loop {
        tokio::time::sleep(ALIVE_EVERY).await;
        let Some(messages) = messages.upgrade() else { return };
        // If the queue is full, other messages are waiting. If it is closed, the caller gets the server's error.
        let _ = messages.try_send(v1::InsertManyRequest::default());
    }
}

/// Inserts `items` into the collection `name`. Calls `on_commit` after each batch.
pub fn insert_many(
    remote: &Remote,
    name: &str,
    items: &mut dyn Iterator<Item = Incoming>,
    options: BulkRules,
    committed: Committed<'_>,
) -> Result<BulkResult> {
    // Open the stream with a message that has only the options.
    let first = v1::InsertManyRequest {
        options: Some(v1::InsertManyOptions {
            collection: name.to_owned(),
            batch: options.batch as u64,
            skip: options.skipping.on_error == OnError::Skip,
            skip_identical: options.skipping.identical,
        }),
        items: Vec::new(),
        pause: false,
    };
    let _need = remote.transport.driver.need();
    // The server responds before it has any item. Until then, the call can be repeated at another address.
    let opened = Arc::new(Mutex::new(None));
    let opening = opened.clone();
    let begin = move |mut client: Client| {
        let (give, take) = mpsc::channel::<v1::InsertManyRequest>(MESSAGES_AHEAD);
        // The channel is empty, so this cannot fail.
        let _ = give.try_send(first.clone());
        *opening.lock() = Some(give);
        let request = inside::request(ReceiverStream::new(take));
        async move { client.insert_many(request).await }
    };
    let to = remote.transport.leader_of(name);
    let mut answers = remote.transport.ask(remote.transport.deadline(), Repeat::Safe, to, begin)?;
    let give = opened.lock().take().expect("the call has begun");
    remote.transport.leave(keep_alive(give.downgrade()));
    // A task passes the responses to this thread, which reports each committed batch.
    let (told, tell) = std::sync::mpsc::channel();
    remote.transport.leave(async move {
        while let Some(answer) = answers.message().await.transpose() {
            let ends = answer.is_err();
            if told.send(answer).is_err() || ends {
                return;
            }
        }
    });
    let mut result = BulkResult::default();
    let mut heard = |answer: Result<v1::InsertManyResponse, tonic::Status>| {
        let answer = answer.map_err(|status| error_of(&status))?;
        result = wire::read_bulk(wire::needed(answer.result, "result")?);
        if answer.items > 0 {
            committed(answer.items, &result);
        }
        Ok::<bool, Error>(answer.done)
    };
    // Send the items, and handle the responses that have arrived between two messages.
    let mut messages = Messages { items };
    while let Some(message) = messages.next() {
        for answer in tell.try_iter() {
            heard(answer)?;
        }
        let give = give.clone();
        // A closed channel means that the server has sent its final response, which is read below.
        if !remote.transport.wait(async move { give.send(message).await.is_ok() }) {
            break;
        }
    }
    // End the request stream, and wait for the final response.
    drop(give);
    for answer in tell {
        if heard(answer)? {
            remote.note_written();
            return Ok(result);
        }
    }
    Err(broken("the import"))
}

/// Groups items into messages of limited size.
struct Messages<'a> {
    items: &'a mut dyn Iterator<Item = Incoming>,
}

impl Messages<'_> {
    fn next(&mut self) -> Option<v1::InsertManyRequest> {
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut pause = false;
        while !pause && items.len() < MESSAGE_ITEMS_MAX && bytes < MESSAGE_ITEM_BYTES {
            match self.items.next() {
                Some(Incoming::Item(item)) => {
                    bytes += item.document.len_bytes();
                    items.push(wire::item(&item));
                }
                Some(Incoming::Pause) => pause = true,
                None => break,
            }
        }
        (pause || !items.is_empty()).then_some(v1::InsertManyRequest {
            options: None,
            items,
            pause,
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
            let (give, mut take) = mpsc::channel(MESSAGES_AHEAD);
            let task = tokio::spawn(keep_alive(give.downgrade()));
            for _ in 0..2 {
                assert_eq!(take.recv().await, Some(v1::InsertManyRequest::default()));
            }
            drop(give);
            assert_eq!(take.recv().await, None);
            task.await.unwrap();
        });
    }
}
