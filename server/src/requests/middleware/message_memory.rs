//! Charges the large messages of a gRPC request before they are decoded. The request waits until there is room.

use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use blockdb::api::remote::status::status_from_error;
use blockdb::unstable::limits::MESSAGE_BYTES_MAX;
use blockdb::unstable::supervision::MEMORY_STEP_BYTES;
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};

use super::RequestClient;
use crate::requests::admission::memory::{Claim, MemoryAccount, MemoryGrant};

/// A message begins with a flag and its length (gRPC over HTTP/2, "Length-Prefixed-Message").
const PREFIX_BYTES: usize = 5;
/// A message is in memory as its decoded form and as a log entry. In a stream, its batch is charged for the latter, and
/// this charge covers the received bytes instead.
const MESSAGE_COPIES: u64 = 2;

/// The memory of the newest large message of a request.
pub struct MessageMemory {
    account: MemoryAccount,
    client: Arc<RequestClient>,
    /// A message of a stream is charged before it is received. Others are charged when they are complete, because
    /// their connection would hold up further calls meanwhile, and `BodyMeter` charges them until then.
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
            let Some(chunk): Option<Bytes> = chunks.try_next().await? else { return Ok(None) };
            let sizes = cursor.advance(&chunk);
            memory
                .charge(if memory.is_stream { sizes.begun_bytes } else { sizes.ended_bytes })
                .await?;
            Ok::<_, axum::Error>(Some((chunk, (chunks, cursor, memory))))
        }))
    }

    async fn charge(&self, message_bytes: u64) -> Result<(), axum::Error> {
        // The decoder refuses a message that is too large.
        if message_bytes <= MEMORY_STEP_BYTES || message_bytes > MESSAGE_BYTES_MAX as u64 {
            return Ok(());
        }
        let slot = || self.grant.lock().unwrap_or_else(PoisonError::into_inner);
        drop(slot().take());
        let account =
            self.account.of_tenant(self.client.tenant_name()).of_request(self.client.memory_id);
        let grant = account.charge(Claim::Work, MESSAGE_COPIES * message_bytes).await;
        *slot() = Some(grant.map_err(|error| axum::Error::new(status_from_error(&error)))?);
        Ok(())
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
