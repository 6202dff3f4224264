//! Request ids, which make repeated writes idempotent. A caller that got no response sends the request again
//! with the same id, and the write takes effect once.
//!
//! A caller has several request slots, which the protocol calls *lanes*. In each slot it sends one write at a time,
//! with increasing numbers. The database therefore stores only one response per slot, however many writes there are
//! (the idea is from D. Ongaro, "Consensus: Bridging Theory and Practice", section 6.3). An id chosen by a user, such
//! as in the header `Idempotency-Key`, is a slot of its own with a single number.

use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::Xxh3Default;

use crate::error::{Code, Error, Reason, Result};
use crate::limits::{REQUEST_NAME_BYTES_MAX, REQUEST_NAME_RETENTION_SECONDS};

/// Identifies a request. Two requests with equal slot and number are the same request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId {
    /// The id of the request slot. The caller chooses it at random.
    pub lane: [u8; 16],
    /// The number on that slot. A number lower than the last one is refused as outdated.
    pub number: u64,
    /// How long the response is stored, in seconds.
    pub keep_seconds: u32,
    /// Hash of the request's content. It detects a different request with the same id.
    pub(crate) content_hash: u64,
    /// How long a repeated request waits for the first one, in milliseconds.
    pub(crate) wait_ms: u64,
}

/// True if `error` reports that a different request has used this id.
pub fn is_request_id_reused(error: &Error) -> bool {
    error.reason() == Some(Reason::RequestIdReused)
}

/// Whether a write that has reached another process may have been executed, although it has failed with `error`. The
/// code decides too, because an error of the connection or of a proxy does not report the outcome.
pub(crate) fn may_have_been_executed(error: &Error) -> bool {
    use Code::{Internal, StorageFailed, Timeout, Unavailable};
    let is_indefinite = matches!(error.code(), Unavailable | Timeout | StorageFailed | Internal);
    // The archive is read before the commit.
    error.outcome_unknown() || (is_indefinite && error.reason() != Some(Reason::ArchiveUnavailable))
}

/// Marks the outcome of a write that has reached another process as unknown, unless `error` is a refusal.
pub(crate) fn unknown_unless_refused(error: Error) -> Error {
    if may_have_been_executed(&error) { error.with_unknown_outcome() } else { error }
}

impl RequestId {
    /// Creates the id with number `number` on `lane`.
    pub fn new(lane: [u8; 16], number: u64, keep_seconds: u32) -> Self {
        RequestId { lane, number, keep_seconds, content_hash: 0, wait_ms: u64::MAX }
    }

    /// Limits how long a repeated request waits while the first one is still running. After that it fails with
    /// `conflict`. By default it waits until the first one has ended.
    pub fn waiting_at_most_ms(self, wait_ms: u64) -> Self {
        RequestId { wait_ms, ..self }
    }

    /// Adds the hash of the request's content.
    pub(crate) fn with_content_hash(self, parts: &[&[u8]]) -> Self {
        let mut hasher = Xxh3Default::new();
        for part in parts {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        RequestId { content_hash: hasher.digest(), ..self }
    }

    /// The id for a user-chosen `name`, valid for `caller` only.
    pub fn named(caller: &str, name: &str) -> Self {
        RequestId::new(derive_slot(caller, name.as_bytes()), 0, REQUEST_NAME_RETENTION_SECONDS)
    }

    /// The id for a name that the program has chosen, such as the id of a payment. A server keeps the names of its users
    /// apart. Errors: `invalid_argument` unless the name has 1 to 255 bytes.
    pub fn from_name(name: &str) -> Result<Self> {
        if name.is_empty() || name.len() > REQUEST_NAME_BYTES_MAX {
            let length = name.len();
            return Err(Error::invalid(format!(
                "the request id has {length} bytes; use 1 to {REQUEST_NAME_BYTES_MAX}"
            )));
        }
        Ok(RequestId::named("", name))
    }

    /// The id under which an update with this id commits. An update is a transaction, and the engine cannot compare
    /// transactions. With the same id, it would take another transaction for the first attempt of the update.
    #[doc(hidden)]
    pub fn of_update(self) -> Self {
        RequestId { lane: derive_slot("\0update", &self.lane), ..self }
    }

    /// Restricts the id to one caller. No other caller gets its response, even with the same slot and number.
    pub fn by(self, caller: &str) -> Self {
        RequestId { lane: derive_slot(caller, &self.lane), ..self }
    }
}

fn derive_slot(caller: &str, name: &[u8]) -> [u8; 16] {
    let mut hasher = Sha256::new();
    hasher.update((caller.len() as u64).to_le_bytes());
    hasher.update(caller);
    hasher.update(name);
    let hash: [u8; 32] = hasher.finalize().into();
    let mut slot_id = [0; 16];
    slot_id.copy_from_slice(&hash[..16]);
    slot_id
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn callers_do_not_share_names() {
        assert_eq!(RequestId::named("a", "1"), RequestId::named("a", "1"));
        assert_ne!(RequestId::named("a", "1"), RequestId::named("", "a1"));
        let id = RequestId::new([7; 16], 3, 60);
        assert_eq!(id.by("a"), id.by("a"));
        assert_ne!(id.by("a"), id.by("b"));
    }
}
