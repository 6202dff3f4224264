//! Request ids, which make repeated writes idempotent. A caller that got no response sends the request again
//! with the same id, and the write takes effect once.
//!
//! A caller has several request slots, which the protocol calls *lanes*. In each slot it sends one write at a time,
//! with increasing numbers. The database therefore stores only one response per slot, however many writes there are
//! (the idea is from D. Ongaro, "Consensus: Bridging Theory and Practice", section 6.3).
//!
//! An id that a program chooses, such as the header `Idempotency-Key`, is a *name*. It is a slot of its own with the number 0.
//! Names are stored as records (`named_writes`), and never expire.

use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::Xxh3Default;

use crate::document::Document;
use crate::error::{Code, Error, Reason, Result};
use crate::limits::{REQUEST_NAME_BYTES_MAX, REQUEST_RESULT_SECONDS_MAX};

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
    /// `None` for the numbered requests of a slot.
    pub(crate) name: Option<RequestName>,
}

/// What the database compares of a named request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestName {
    /// The hash of the name. It is the same for each token.
    pub(crate) hash: [u8; 16],
    /// For an update, the hash that the name has in other calls.
    pub(crate) updated_hash: Option<[u8; 16]>,
    /// The hash of the caller's tenant, or zeros.
    pub(crate) tenant: [u8; 16],
    /// The hash of the request. A function has one only if its caller has bound the name.
    pub(crate) content: Option<u64>,
    /// Whether a function of the program makes the writes.
    pub(crate) is_function: bool,
    /// Whether the request must fail with `storage_full` unless it is a repetition.
    pub(crate) is_only_repetition: bool,
}

impl RequestName {
    pub(crate) fn new(hash: [u8; 16]) -> Self {
        RequestName {
            hash,
            updated_hash: None,
            tenant: [0; 16],
            content: None,
            is_function: true,
            is_only_repetition: false,
        }
    }

    /// The name as an update has it, or as the other calls have it if this is an update.
    pub(crate) fn for_other_kind_of_call(self) -> Self {
        let hash = self.updated_hash.unwrap_or_else(|| derive_slot(UPDATE_SCOPE, &self.hash));
        RequestName { hash, ..self }
    }
}

/// Separates the names of updates from those of other calls.
const UPDATE_SCOPE: &str = "\0update";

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
        RequestId { lane, number, keep_seconds, content_hash: 0, wait_ms: u64::MAX, name: None }
    }

    /// Limits how long a repeated request waits while the first one is still running. After that it fails with
    /// `conflict`. By default it waits until the first one has ended.
    pub fn waiting_at_most_ms(self, wait_ms: u64) -> Self {
        RequestId { wait_ms, ..self }
    }

    /// Adds the hash of the request's content.
    pub(crate) fn with_content_hash(self, parts: &[&[u8]]) -> Self {
        let content_hash = hash_parts(parts);
        let with_content =
            |name| RequestName { content: Some(content_hash), is_function: false, ..name };
        RequestId { content_hash, name: self.name.map(with_content), ..self }
    }

    /// Binds the name of a transaction or an update to the request that its function executes. If the name is used again with
    /// another request, the call fails with the reason `request_id_reused`. Other calls are compared by their own content.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # db.create_collection("payments", Default::default())?;
    /// use blockdb::{Reason, RequestId, doc};
    /// let pay = |cents: i64| {
    ///     let id = RequestId::from_name("payment-17")?.bound_to(&doc! { "cents": cents });
    ///     db.transaction_once(&id, |tx| tx.collection("payments").insert(doc! { "cents": cents }))
    /// };
    /// pay(500)?;
    /// assert_eq!(pay(500).unwrap_err().reason(), Some(Reason::AlreadyCommitted));
    /// assert_eq!(pay(900).unwrap_err().reason(), Some(Reason::RequestIdReused));
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn bound_to(self, request: &Document) -> Self {
        let content = Some(hash_parts(&[request.as_bytes()]));
        RequestId { name: self.name.map(|name| RequestName { content, ..name }), ..self }
    }

    /// The id for a user-chosen `name`, valid for `caller` only.
    pub fn named(caller: &str, name: &str) -> Self {
        let lane = derive_slot(caller, name.as_bytes());
        let id = RequestId::new(lane, 0, REQUEST_RESULT_SECONDS_MAX);
        RequestId { name: Some(RequestName::new(lane)), ..id }
    }

    /// An id whose result is stored for a day. `text` must be unique within `scope`.
    #[doc(hidden)]
    pub fn expiring(scope: &str, text: &str) -> Self {
        // The full time marks a name, in messages and in stored results.
        RequestId::new(derive_slot(scope, text.as_bytes()), 0, REQUEST_RESULT_SECONDS_MAX - 1)
    }

    /// The id for the header `Idempotency-Key` of `caller`. It has the same name as [`RequestId::from_name`] gives.
    #[doc(hidden)]
    pub fn of_header(caller: &str, name: &str) -> Self {
        RequestId { name: RequestId::named("", name).name, ..RequestId::named(caller, name) }
    }

    /// The id for a name that the program has chosen, such as the id of a payment. A server keeps the names of its tenants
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

    /// The id under which an update with this id commits. An update is a transaction, so with the same id, another
    /// transaction would count as its first attempt.
    #[doc(hidden)]
    pub fn of_update(self) -> Self {
        let of_update = |name: RequestName| RequestName {
            updated_hash: Some(name.hash),
            ..name.for_other_kind_of_call()
        };
        let lane = derive_slot(UPDATE_SCOPE, &self.lane);
        RequestId { lane, name: self.name.map(of_update), ..self }
    }

    /// Restricts the id to one caller. No other caller gets its response, even with the same slot and number.
    pub fn by(self, caller: &str) -> Self {
        let id = self.of_token(caller);
        RequestId { name: self.name.map(|name| RequestName { hash: id.lane, ..name }), ..id }
    }

    /// Restricts the slot to the token `token`. A name stays the same, because it must survive a change of the token.
    #[doc(hidden)]
    pub fn of_token(self, token: &str) -> Self {
        RequestId { lane: derive_slot(token, &self.lane), ..self }
    }

    /// Restricts a name to a tenant. `tenant` must differ for all tenants that a database ever has.
    #[doc(hidden)]
    pub fn of_tenant(self, tenant: &str) -> Self {
        let tenant = derive_slot(tenant, b"");
        RequestId { name: self.name.map(|name| RequestName { tenant, ..name }), ..self }
    }

    /// The id for a call that has no room to write, but can still return the result of its first attempt. `None` without a name.
    #[doc(hidden)]
    pub fn only_as_repetition(self) -> Option<Self> {
        let name = RequestName { is_only_repetition: true, ..self.name? };
        Some(RequestId { name: Some(name), ..self })
    }
}

fn hash_parts(parts: &[&[u8]]) -> u64 {
    let mut hasher = Xxh3Default::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.digest()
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
