//! Charges the large messages of a gRPC request before they are decoded. The request waits until there is room.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::body::Body;
use blockdb::api::remote::status::status_from_error;
use blockdb::unstable::limits::MESSAGE_BYTES_MAX;
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};

use super::RequestClient;
use crate::requests::admission::memory::{Claim, MemoryAccount, MemoryGrant};

/// A message begins with a flag and its length (gRPC over HTTP/2, "Length-Prefixed-Message").
const PREFIX_BYTES: usize = 5;
/// Smaller messages are not charged. The clients of BlockDB end a message of an import after 1 MiB.
const FREE_MESSAGE_BYTES: u64 = 2 << 20;
/// A message is in memory as it was received, as its fields, as documents and as a log entry.
const MESSAGE_COPIES: u64 = 4;

/// The memory of the large messages of a request.
pub struct MessageMemory {
    account: MemoryAccount,
    client: Arc<RequestClient>,
    /// A message of a stream is charged before it is received. Others are charged when they are complete, because
    /// their connection would hold up further calls meanwhile. `BodyMeter` charges their received bytes.
    is_stream: bool,
    grant: Mutex<Option<MemoryGrant>>,
}

impl MessageMemory {
    /// The memory of the request of `client`, in the budget of `account`.
    pub fn new(account: MemoryAccount, client: Arc<RequestClient>, is_stream: bool) -> Arc<Self> {
        Arc::new(MessageMemory { account, client, is_stream, grant: Mutex::default() })
    }

    /// Returns `body` in a form that charges its messages.
    pub fn charge_messages_of(self: Arc<Self>, body: Body) -> Body {
        let state = (body.into_data_stream(), MessageCursor::default(), self);
        Body::from_stream(stream::try_unfold(state, async |(mut chunks, mut cursor, memory)| {
            if memory.is_stream && cursor.remaining_bytes == 0 {
                // The import has taken all messages so far. Only the buffer of the decoder stays.
                memory.grant().iter_mut().for_each(|it| it.shrink_to(cursor.longest_bytes));
            }
            let Some(chunk): Option<Bytes> = chunks.try_next().await? else { return Ok(None) };
            memory.charge(cursor.advance(&chunk)).await?;
            Ok::<_, axum::Error>(Some((chunk, (chunks, cursor, memory))))
        }))
    }

    async fn charge(&self, sizes: MessageSizes) -> Result<(), axum::Error> {
        let (message_bytes, copies) = match self.is_stream {
            true => (sizes.begun_bytes, MESSAGE_COPIES),
            false => (sizes.ended_bytes, MESSAGE_COPIES - 1),
        };
        // The decoder refuses a message that is too large.
        if message_bytes <= FREE_MESSAGE_BYTES || message_bytes > MESSAGE_BYTES_MAX as u64 {
            return Ok(());
        }
        let account =
            self.account.of_tenant(self.client.tenant_name()).of_request(self.client.memory_id);
        let grant = account.charge(Claim::Work, copies * message_bytes).await;
        if self.is_stream {
            // The rest of the message can take long.
            account.pause();
        }
        *self.grant() = Some(grant.map_err(|error| axum::Error::new(status_from_error(&error)))?);
        Ok(())
    }

    fn grant(&self) -> MutexGuard<'_, Option<MemoryGrant>> {
        self.grant.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Finds the boundaries of the messages in a body.
#[derive(Debug, Default)]
struct MessageCursor {
    /// The received part of the next prefix.
    prefix: Vec<u8>,
    /// The length of the current message, and how much of it is still to come.
    message_bytes: u64,
    remaining_bytes: u64,
    /// The length of the longest message so far.
    longest_bytes: u64,
}

/// The lengths of the longest message that has begun in a chunk, and of the longest that has ended in it.
#[derive(Debug, Default, PartialEq, Eq)]
struct MessageSizes {
    begun_bytes: u64,
    ended_bytes: u64,
}

impl MessageCursor {
    fn advance(&mut self, mut chunk: &[u8]) -> MessageSizes {
        let mut sizes = MessageSizes::default();
        while !chunk.is_empty() {
            if self.remaining_bytes > 0 {
                let count = self.remaining_bytes.min(chunk.len() as u64);
                self.remaining_bytes -= count;
                chunk = &chunk[count as usize..];
                if self.remaining_bytes == 0 {
                    sizes.ended_bytes = sizes.ended_bytes.max(self.message_bytes);
                }
                continue;
            }
            let (part, rest) = chunk.split_at(chunk.len().min(PREFIX_BYTES - self.prefix.len()));
            self.prefix.extend_from_slice(part);
            chunk = rest;
            if let [_, a, b, c, d] = self.prefix[..] {
                self.prefix.clear();
                self.message_bytes = u32::from_be_bytes([a, b, c, d]).into();
                self.remaining_bytes = self.message_bytes;
                self.longest_bytes = self.longest_bytes.max(self.message_bytes);
                sizes.begun_bytes = sizes.begun_bytes.max(self.message_bytes);
            }
        }
        sizes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_found_wherever_the_chunks_end() {
        let body =
            [&[0, 0, 0, 0, 0][..], &[0, 0, 0, 0, 2, 7, 7], &[0, 0, 0, 1, 0], &[9; 256]].concat();
        for split in 0..body.len() {
            let mut cursor = MessageCursor::default();
            let [first, second] = [&body[..split], &body[split..]].map(|it| cursor.advance(it));
            assert_eq!(first.begun_bytes == 256, split >= 17, "{split}");
            assert_eq!(second.begun_bytes == 256, split < 17, "{split}");
            assert!(first.ended_bytes <= 2 && second.ended_bytes == 256, "{split}");
        }
    }
}
