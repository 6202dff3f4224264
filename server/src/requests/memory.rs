//! Reserves the memory that a request needs outside of the engine: for its body, its parsed form, its stream and its
//! response. `admission/memory` has the budget.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Extensions;
use blockdb::Result;
use blockdb::hosting::supervision::MEMORY_STEP_BYTES;
use bytes::Bytes;
use tokio::time::timeout;

use crate::app::App;
use crate::requests::admission::memory::{
    BodyMemory, MemoryGrant, MemoryUse, STREAM_BYTES, no_room_error,
};
use crate::requests::admission::{AdmissionPermit, PermitKind};

/// How long a new stream waits for room. Most streams are queries that end within milliseconds.
const STREAM_WAIT_MAX: Duration = Duration::from_secs(3);

/// A response, and its memory until the connection has sent it.
struct ReservedResponse {
    bytes: Vec<u8>,
    _memory: MemoryGrant,
}

impl AsRef<[u8]> for ReservedResponse {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl App {
    /// The memory of the body of the request with these extensions.
    pub(crate) fn body_memory(&self, extensions: &Extensions) -> Arc<BodyMemory> {
        let received = extensions.get::<Arc<BodyMemory>>().cloned();
        received.unwrap_or_else(|| Arc::new(self.caller_permits().memory().begin_body()))
    }

    /// Waits until there is room for a parsed request of about `bytes`. Fails with `rate_limited` after a long wait.
    pub(crate) async fn reserve_for_parsing(&mut self, bytes: u64) -> Result<()> {
        if bytes > MEMORY_STEP_BYTES {
            let permits = self.caller_permits();
            // The calls of the request share the overdraft through its client.
            let client = self.client.get_or_insert_default().clone();
            self.parsing_memory = Some(client.work_memory.reserve(permits.memory(), bytes).await?);
        }
        Ok(())
    }

    /// Counts a large response until its client has read it. Fails with `rate_limited` if there is no room, so the
    /// request must have had no effect.
    pub(crate) fn reserve_response(&self, response: impl Into<Vec<u8>>) -> Result<Bytes> {
        let bytes = response.into();
        if bytes.len() as u64 <= MEMORY_STEP_BYTES {
            return Ok(bytes.into());
        }
        let memory = self.caller_permits().memory().try_reserve_response(bytes.len() as u64);
        let memory = memory.ok_or_else(|| no_room_error("the response"))?;
        Ok(Bytes::from_owner(ReservedResponse { bytes, _memory: memory }))
    }

    /// Takes a permit for a streamed response. Fails with `rate_limited` if there is no room.
    pub fn try_stream_permit(&self) -> Result<AdmissionPermit> {
        let memory = self.caller_permits().memory().try_reserve(MemoryUse::Download, STREAM_BYTES);
        Ok(AdmissionPermit::Stream { _memory: memory.ok_or_else(|| no_room_error("a stream"))? })
    }

    /// Takes a permit for a download or an import. Fails with `rate_limited` if there is no room for some seconds.
    pub(crate) async fn admit_stream(&self, purpose: MemoryUse) -> Result<AdmissionPermit> {
        let permits = self.caller_permits();
        if let Some(memory) = permits.memory().try_reserve(purpose, STREAM_BYTES) {
            return Ok(AdmissionPermit::Stream { _memory: memory });
        }
        let refusal = || no_room_error("a stream");
        let _waiting = permits.try_acquire(PermitKind::Wait, 1).ok_or_else(refusal)?;
        let memory =
            timeout(STREAM_WAIT_MAX, permits.memory().reserve(purpose, STREAM_BYTES)).await;
        Ok(AdmissionPermit::Stream { _memory: memory.map_err(|_| refusal())? })
    }

    /// Like [`App::try_stream_permit`], but waits until there is room. For results of operations that were carried
    /// out: after an error, the client could send the operations again.
    pub async fn acquire_stream_permit(&self) -> Result<AdmissionPermit> {
        let permits = self.caller_permits();
        let memory = permits.memory().reserve(MemoryUse::Download, STREAM_BYTES).await;
        Ok(AdmissionPermit::Stream { _memory: memory })
    }
}
