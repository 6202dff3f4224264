//! Whether the client of a request is connected, and whether its token is still valid. Long operations end otherwise.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use blockdb::unstable::access::AccessGuard;
use blockdb::unstable::supervision::MemoryCharge;
use blockdb::{Code, Error, Result};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::requests::admission::memory::RequestId;
use crate::requests::cancelled_writes::NumberedWrite;
use crate::requests::traffic::{RequestSubjects, TrafficCounters};
use crate::transport::connections::ConnectionActivity;

/// How often the token of a request in progress is checked. The request ends within a second after a revocation.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The client of one request.
#[derive(Debug, Default)]
pub struct RequestClient {
    /// The authenticated caller.
    caller: OnceLock<Arc<AccessGuard>>,
    /// Set when the client has disconnected, its deadline has passed or the response is complete.
    /// It is never cleared.
    is_gone: AtomicBool,
    /// The writes of this request that have a number in a request slot. The thread that executes them checks
    /// whether the client has cancelled one.
    numbered_writes: Mutex<Vec<NumberedWrite>>,
    /// Why the caller has lost its rights.
    revocation: OnceLock<Error>,
    /// Wakes the callers of `wait_for_cancellation` after `is_gone` or `revocation` was set.
    changed: Notify,
    /// The connection on which the request has arrived.
    pub(crate) connection: OnceLock<Weak<ConnectionActivity>>,
    /// The token and the collection for which the request counts.
    pub(crate) traffic_account: RequestSubjects,
    /// The id of the request in the memory budget.
    pub(crate) memory_id: RequestId,
    /// The charges for the result of its last call, until the response is counted in their place.
    result_memory: Mutex<Vec<MemoryCharge>>,
    /// Set when the engine has charged a result. Its response has been admitted then, and is not refused.
    pub(crate) has_charged_result: AtomicBool,
}

fn client_gone_error() -> Error {
    Error::new(Code::Unavailable, "the client has disconnected, or its deadline has passed")
}

impl RequestClient {
    /// Sets the authenticated caller.
    pub fn set_caller(&self, caller: &Arc<AccessGuard>) {
        // A request that is answered twice, by this node and by the leader, has the same caller.
        let _ = self.caller.set(caller.clone());
    }

    /// Keeps `charges` until the response is counted.
    pub(crate) fn keep_result_memory(&self, charges: Vec<MemoryCharge>) {
        self.result_memory.lock().unwrap_or_else(PoisonError::into_inner).extend(charges);
    }

    /// Takes the charges of [`RequestClient::keep_result_memory`].
    pub(crate) fn take_result_memory(&self) -> Vec<MemoryCharge> {
        std::mem::take(&mut self.result_memory.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The account of the request with its caller. Call this when the request has been admitted or refused.
    pub(crate) fn resolve_traffic_account(&self, traffic: &TrafficCounters) -> &RequestSubjects {
        self.traffic_account
            .set_caller(traffic, self.caller.get().map(|caller| &*caller.principal.name));
        &self.traffic_account
    }

    /// Whether the request has an authenticated caller.
    pub fn has_caller(&self) -> bool {
        self.caller.get().is_some()
    }

    /// The name of the caller's tenant, if it has one.
    pub fn tenant_name(&self) -> Option<&str> {
        self.caller.get()?.principal.tenant.as_deref().map(|tenant| &*tenant.name)
    }

    /// Records that the client needs no response any more.
    pub fn mark_client_gone(&self) {
        self.is_gone.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Fails if an operation has to end. Some operations only end if the caller has lost its rights.
    pub fn check_may_continue(&self, cancel_on_disconnect: bool) -> Result<()> {
        if let Some(refusal) = self.revocation.get() {
            return Err(refusal.duplicate());
        }
        let is_gone = cancel_on_disconnect && self.is_gone.load(Ordering::Acquire);
        if is_gone { Err(client_gone_error()) } else { self.check_writes_not_cancelled() }
    }

    /// The numbered writes of the request.
    pub(crate) fn numbered_writes(&self) -> MutexGuard<'_, Vec<NumberedWrite>> {
        self.numbered_writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the client has cancelled a write of the request. It may still seem to be connected.
    pub fn check_writes_not_cancelled(&self) -> Result<()> {
        self.numbered_writes().iter().try_for_each(NumberedWrite::check_not_cancelled)
    }

    /// Fails if the token of the caller has expired or was revoked.
    pub fn check_token_valid(&self) -> Result<()> {
        self.caller.get().map_or(Ok(()), |caller| caller.current_principal().map(drop))
    }

    /// Waits until [`RequestClient::check_may_continue`] fails, and returns its error.
    pub async fn wait_for_cancellation(&self, cancel_on_disconnect: bool) -> Error {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // From here on, no change is missed.
            changed.as_mut().enable();
            if let Err(error) = self.check_may_continue(cancel_on_disconnect) {
                return error;
            }
            changed.await;
        }
    }

    /// Checks the token until the caller has lost its rights, and returns the reason. The operations of the request
    /// end then.
    pub async fn wait_for_revocation(&self) -> Error {
        loop {
            sleep(TOKEN_CHECK_INTERVAL).await;
            let refusal = self.check_token_valid().err();
            if let Some(error) = refusal.filter(|error| error.code() == Code::Unauthenticated) {
                // Only one task checks the token at a time, so this is the first reason.
                let _ = self.revocation.set(error.duplicate());
                self.changed.notify_waiters();
                return error;
            }
        }
    }
}

/// Holds the client of a request until its response is complete. Dropping this marks the client as gone.
#[derive(Debug, Default)]
pub struct ClientGuard(pub Arc<RequestClient>);

impl Drop for ClientGuard {
    fn drop(&mut self) {
        self.0.mark_client_gone();
    }
}
