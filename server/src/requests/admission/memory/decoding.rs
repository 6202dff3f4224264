//! Lets large documents take turns at being decoded. A decoded document can need 32 times its size, but few do, and only
//! for a moment. So this memory is not reserved for a whole call.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory that decoded documents share. One further document can be larger.
const SHARED_BYTES: u32 = 32 << 20;

/// The turns of one server. Its holders only compute, so each waiter gets its turn.
#[derive(Debug)]
pub struct DecodingTurns {
    shared_bytes: Arc<Semaphore>,
    /// The turn of the documents that exceed the shared memory. So they never hold up smaller ones.
    oversized: Arc<Semaphore>,
}

impl Default for DecodingTurns {
    fn default() -> Self {
        DecodingTurns {
            shared_bytes: Arc::new(Semaphore::new(SHARED_BYTES as usize)),
            oversized: Arc::new(Semaphore::new(1)),
        }
    }
}

impl DecodingTurns {
    /// Takes the turn of a document that may need `bytes`, if that needs no wait.
    pub fn try_take(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let (semaphore, count) = self.permits_for(bytes);
        semaphore.try_acquire_many_owned(count).ok()
    }

    /// Waits for the turn of a document that may need `bytes`.
    pub async fn take(&self, bytes: u64) -> OwnedSemaphorePermit {
        let (semaphore, count) = self.permits_for(bytes);
        semaphore.acquire_many_owned(count).await.expect("the semaphore is never closed")
    }

    fn permits_for(&self, bytes: u64) -> (Arc<Semaphore>, u32) {
        match u32::try_from(bytes) {
            Ok(bytes @ ..=SHARED_BYTES) => (self.shared_bytes.clone(), bytes),
            _ => (self.oversized.clone(), 1),
        }
    }
}
