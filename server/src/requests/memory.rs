//! Reserves the memory that a request needs outside of the engine: for its body, its parsed form and its stream.
//! `admission/memory` has the budget.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Extensions;
use blockdb::Result;
use blockdb::unstable::supervision::MEMORY_STEP_BYTES;
use tokio::time::timeout;

use crate::app::App;
use crate::requests::admission::memory::{BodyMemory, MemoryUse, STREAM_BYTES, no_room_error};
use crate::requests::admission::{AdmissionPermit, PermitKind};

/// How long a new stream waits for room. Most streams are queries that end within milliseconds.
const STREAM_WAIT_MAX: Duration = Duration::from_secs(3);

impl App {
    /// The memory of the body of the request with these extensions.
    pub fn body_memory(&self, extensions: &Extensions) -> Arc<BodyMemory> {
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
