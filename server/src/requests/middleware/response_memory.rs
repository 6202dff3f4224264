//! Counts the large parts of a response in the memory budget, until the connection has sent them. If there is no room,
//! the response to a read is refused before it begins.

use std::sync::atomic::Ordering;

use blockdb::Result;
use bytes::Bytes;

use super::RequestClient;
use crate::requests::admission::memory::{Claim, MemoryAccount, MemoryGrant, no_room_error};

/// Smaller parts are not counted, because the buffers of a connection hold as much.
const COUNTED_BYTES_MIN: u64 = 64 << 10;

/// The memory of one response.
pub struct ResponseMemory {
    account: MemoryAccount,
    /// Whether the request has had no effect, and nothing was sent yet.
    may_refuse: bool,
    /// The memory of a complete response for which the connection has not asked yet.
    complete: Option<MemoryGrant>,
}

/// A part of a response, and its memory.
struct CountedPart {
    bytes: Bytes,
    _memory: MemoryGrant,
}

impl AsRef<[u8]> for CountedPart {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ResponseMemory {
    /// Starts to count a response in the budget of `account`.
    pub fn new(account: MemoryAccount, is_read: bool) -> Self {
        ResponseMemory { account, may_refuse: is_read, complete: None }
    }

    /// Counts a response that is already in memory. Fails with `rate_limited` if it is refused.
    pub fn count_complete(&mut self, client: &RequestClient, bytes: u64) -> Result<()> {
        self.complete = self.reserve(client, bytes)?;
        Ok(())
    }

    /// Returns `bytes` in a form that releases its memory when it is dropped. Fails like
    /// [`ResponseMemory::count_complete`].
    pub fn count_part(&mut self, client: &RequestClient, bytes: Bytes) -> Result<Bytes> {
        let memory = match self.complete.take() {
            Some(memory) => Some(memory),
            None => self.reserve(client, bytes.len() as u64)?,
        };
        Ok(match memory {
            Some(memory) => Bytes::from_owner(CountedPart { bytes, _memory: memory }),
            None => bytes,
        })
    }

    fn reserve(&mut self, client: &RequestClient, bytes: u64) -> Result<Option<MemoryGrant>> {
        // The response takes the place of the charges for its result. These end after it is counted.
        let _result_memory = client.take_result_memory();
        let may_refuse = std::mem::take(&mut self.may_refuse)
            && !client.has_charged_result.load(Ordering::Relaxed);
        if bytes < COUNTED_BYTES_MIN {
            return Ok(None);
        }
        let account = self.account.of_tenant(client.tenant_name());
        if !may_refuse {
            return Ok(Some(account.count(bytes)));
        }
        let memory = account.try_charge(Claim::Input, bytes);
        memory.map(Some).ok_or_else(|| no_room_error("the response"))
    }
}
