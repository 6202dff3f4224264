//! Charges the memory that a request needs outside of the engine: for its body, its parsed form and its stream.
//! `admission/memory` has the budget.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Extensions;
use blockdb::Result;
use blockdb::unstable::supervision::MEMORY_STEP_BYTES;
use tokio::time::timeout;

use crate::app::App;
use crate::requests::admission::memory::{
    BodyMemory, Claim, MemoryAccount, RequestId, THREAD_BYTES, no_room_error,
};
use crate::requests::admission::{AdmissionPermit, PermitKind};
use crate::requests::middleware::RequestClient;

/// How long a new stream waits for room. Most streams are queries that end within milliseconds.
const STREAM_WAIT_MAX: Duration = Duration::from_secs(3);
/// The limits of a request bound its parsed form to about this size, also if its estimate is higher.
const PARSED_BYTES_MAX: u64 = 256 << 20;

impl App {
    /// The memory of the body of the request with these extensions.
    pub fn body_memory(&self, extensions: &Extensions) -> Arc<BodyMemory> {
        let received = extensions.get::<Arc<BodyMemory>>().cloned();
        received.unwrap_or_else(|| Arc::new(self.memory_of(extensions.get()).begin_body()))
    }

    /// The account for the work of the request of `client`.
    pub(crate) fn memory_of(&self, client: Option<&Arc<RequestClient>>) -> MemoryAccount {
        let request = client.map_or_else(RequestId::default, |client| client.memory_id);
        self.caller_permits().memory().of_request(request)
    }

    /// Waits until there is room for a parsed request of about `bytes`. Fails with `rate_limited` after a long wait.
    pub(crate) async fn reserve_for_parsing(&mut self, bytes: u64) -> Result<()> {
        if bytes > MEMORY_STEP_BYTES {
            // The calls of the request find its id in its client.
            let client = self.client.get_or_insert_default().clone();
            let account = self.memory_of(Some(&client));
            let memory = account.charge(Claim::Work, bytes.min(PARSED_BYTES_MAX)).await?;
            self.parsing_memory = Some(Arc::new(memory));
        }
        Ok(())
    }

    /// Takes a permit for a streamed response. Fails with `rate_limited` if there is no room.
    pub fn try_stream_permit(&self) -> Result<AdmissionPermit> {
        self.try_admit_stream(PermitKind::Download).ok_or_else(|| no_room_error("a stream"))
    }

    /// Like [`App::try_stream_permit`], for an import.
    pub fn try_import_permit(&self) -> Result<AdmissionPermit> {
        self.try_admit_stream(PermitKind::Import).ok_or_else(|| no_room_error("a stream"))
    }

    fn try_admit_stream(&self, kind: PermitKind) -> Option<AdmissionPermit> {
        let permits = self.caller_permits();
        let place = Box::new(permits.try_acquire(kind, 1)?);
        let memory = permits.memory().try_charge(Claim::Input, THREAD_BYTES)?;
        Some(AdmissionPermit::Stream { _place: place, _memory: memory })
    }

    /// Takes a permit for a download or an import. Fails with `rate_limited` if there is no room for some seconds.
    pub(crate) async fn admit_stream(&self, kind: PermitKind) -> Result<AdmissionPermit> {
        if let Some(permit) = self.try_admit_stream(kind) {
            return Ok(permit);
        }
        let permits = self.caller_permits();
        let refusal = || no_room_error("a stream");
        let _waiting = permits.try_acquire(PermitKind::Wait, 1).ok_or_else(refusal)?;
        let admit = async {
            let place = Box::new(permits.acquire(kind).await?);
            let memory = permits.memory().charge(Claim::Input, THREAD_BYTES).await?;
            Ok(AdmissionPermit::Stream { _place: place, _memory: memory })
        };
        timeout(STREAM_WAIT_MAX, admit).await.map_err(|_| refusal())?
    }

    /// Like [`App::try_stream_permit`], but waits until there is a place. For results of operations that were carried
    /// out: after an error, the client could send the operations again.
    pub async fn acquire_stream_permit(&self) -> Result<AdmissionPermit> {
        let permits = self.caller_permits();
        let place = Box::new(permits.acquire(PermitKind::Download).await?);
        Ok(AdmissionPermit::Stream { _place: place, _memory: permits.memory().count(THREAD_BYTES) })
    }
}
