//! Whether the client of a request is connected, and whether its token is still valid. Long operations end otherwise.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use blockdb::hosting::access::Guard;
use blockdb::{Code, Error, Result};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::requests::given_up::Write;
use crate::requests::traffic::{Account, Traffic};

/// How often the token of a request in progress is checked. The request ends within a second after a revocation.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The client of one request.
#[derive(Debug, Default)]
pub struct Presence {
    /// The authenticated caller.
    caller: OnceLock<Arc<Guard>>,
    /// Set when the client has disconnected, its deadline has passed or the response is complete.
    /// It is never cleared.
    has_left: AtomicBool,
    /// The numbered writes of this request. The thread that executes them checks whether the client
    /// has cancelled one.
    writes: Mutex<Vec<Write>>,
    /// Why the caller has lost its rights.
    refusal: OnceLock<Error>,
    /// Wakes the callers of `ended` after `has_left` or `refusal` was set.
    changed: Notify,
    /// The token and the collection for which the request counts.
    pub(crate) account: Account,
}

fn left() -> Error {
    Error::new(Code::Unavailable, "the client has disconnected, or its deadline has passed")
}

impl Presence {
    /// Sets the authenticated caller.
    pub fn admit(&self, caller: &Arc<Guard>) {
        // A request that is answered twice, by this node and by the leader, has the same caller.
        let _ = self.caller.set(caller.clone());
    }

    /// The account of the request with its caller. Call this when the request has been admitted or refused.
    pub(crate) fn account_in(&self, traffic: &Traffic) -> &Account {
        self.account.set_caller(traffic, self.caller.get().map(|caller| &*caller.principal.name));
        &self.account
    }

    /// Whether the request has an authenticated caller.
    pub fn has_caller(&self) -> bool {
        self.caller.get().is_some()
    }

    /// Records that the client needs no response any more.
    pub fn leave(&self) {
        self.has_left.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Fails if an operation has to end. Some operations only end if the caller has lost its rights.
    pub fn check(&self, ends_with_client: bool) -> Result<()> {
        if let Some(refusal) = self.refusal.get() {
            return Err(refusal.again());
        }
        let has_left = ends_with_client && self.has_left.load(Ordering::Acquire);
        if has_left { Err(left()) } else { self.check_writes() }
    }

    /// The numbered writes of the request.
    pub(crate) fn writes(&self) -> MutexGuard<'_, Vec<Write>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the client has cancelled a write of the request. It may still seem to be connected.
    pub fn check_writes(&self) -> Result<()> {
        self.writes().iter().try_for_each(Write::check)
    }

    /// Fails if the token of the caller has expired or was revoked.
    pub fn check_rights(&self) -> Result<()> {
        self.caller.get().map_or(Ok(()), |caller| caller.now().map(drop))
    }

    /// Waits until [`Presence::check`] fails, and returns its error.
    pub async fn ended(&self, ends_with_client: bool) -> Error {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // From here on, no change is missed.
            changed.as_mut().enable();
            if let Err(error) = self.check(ends_with_client) {
                return error;
            }
            changed.await;
        }
    }

    /// Checks the token until the caller has lost its rights, and returns the reason. The operations of the request
    /// end then.
    pub async fn refused(&self) -> Error {
        loop {
            sleep(CHECK_EVERY).await;
            let refusal = self.check_rights().err();
            if let Some(error) = refusal.filter(|error| error.code() == Code::Unauthenticated) {
                // Only one task checks the token at a time, so this is the first reason.
                let _ = self.refusal.set(error.again());
                self.changed.notify_waiters();
                return error;
            }
        }
    }
}

/// Holds the client of a request until its response is complete. Dropping this marks the client as gone.
#[derive(Debug, Default)]
pub struct Attended(pub Arc<Presence>);

impl Drop for Attended {
    fn drop(&mut self) {
        self.0.leave();
    }
}
