//! The memory budget of all requests in progress. Each charge counts for all callers, and for the caller's tenant.
//!
//! Bytes enter at two doors. The middleware charges the body of a request, and the engine charges what
//! it reads or keeps for a call (`host/memory.rs` there). `room.rs` says which charges fit. Commits, background jobs and
//! Raft do not use the budget.

mod accounts;
mod pressure;
mod room;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use blockdb::{Code, Error, Result};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::config::Limits;

use accounts::{Accounts, Demand, Waiter};
pub use pressure::on_memory_pressure;
pub use room::Claim;

/// The part of the budget that a node of a cluster leaves to the entries that it has stored but not applied.
pub const REPLICATION_BYTES: u64 = 32 << 20;
/// The memory of a stream or a long call: its thread and its buffers.
pub const THREAD_BYTES: u64 = 1 << 20;
/// The part of each body that has the claim [`Claim::SmallBody`].
const SMALL_BODY_BYTES: u64 = 32 << 10;
/// One request may be charged this much, or twice the budget. The largest call within the limits is charged less, and
/// charges are higher than the real use.
const REQUEST_BYTES_MAX: u64 = 512 << 20;
/// How long work waits for room. A client that reads nothing is dropped after about the same time.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Identifies the charges of one request. The default is a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId(u64);

impl Default for RequestId {
    fn default() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        RequestId(NEXT_ID.fetch_add(1, Ordering::Relaxed))
    }
}

/// The budget of a server. It outlasts changes of the settings, so it still counts the calls that began before.
#[derive(Debug)]
pub struct MemoryBudget {
    /// The part of the budget that a node of a cluster leaves to replication.
    replication_bytes: u64,
    accounts: Mutex<Accounts>,
}

impl MemoryBudget {
    /// The budget in `limits`, of which requests cannot take `replication_bytes`.
    pub fn new(limits: &Limits, replication_bytes: u64) -> Arc<MemoryBudget> {
        let accounts = Mutex::new(Accounts::new(limits, replication_bytes));
        Arc::new(MemoryBudget { replication_bytes, accounts })
    }

    /// Applies changed settings to all further charges.
    pub fn set_limits(self: &Arc<Self>, limits: &Limits) {
        let mut accounts = self.lock();
        accounts.set_limits(limits, self.replication_bytes);
        self.serve_waiters(accounts);
    }

    /// The size of the budget, in bytes.
    pub fn bytes(&self) -> u64 {
        self.lock().room.eighths(8)
    }

    /// The access of this tenant to the budget, or that of callers without a tenant.
    pub fn account(self: &Arc<Self>, tenant: Option<Arc<str>>) -> MemoryAccount {
        MemoryAccount { budget: self.clone(), tenant, request: None }
    }

    fn lock(&self) -> MutexGuard<'_, Accounts> {
        self.accounts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Grants the charges that fit now.
    fn serve_waiters(self: &Arc<Self>, mut accounts: MutexGuard<'_, Accounts>) {
        let mut served = Vec::new();
        for waiter in std::mem::take(&mut accounts.waiters) {
            if waiter.sender.is_closed() {
                continue;
            }
            match accounts.try_add(&waiter.demand) {
                Some(_) => served.push(waiter),
                None => accounts.waiters.push_back(waiter),
            }
        }
        drop(accounts);
        for Waiter { demand, sender } in served {
            // If the caller has just stopped waiting, dropping its grant passes the memory on.
            drop(sender.send(MemoryGrant { budget: self.clone(), demand, is_scarce: true }));
        }
    }
}

/// The access of a caller to the budget.
#[derive(Clone, Debug)]
pub struct MemoryAccount {
    budget: Arc<MemoryBudget>,
    tenant: Option<Arc<str>>,
    request: Option<RequestId>,
}

impl MemoryAccount {
    /// The access of this tenant to the same budget.
    pub fn of_tenant(&self, tenant: Option<&str>) -> MemoryAccount {
        self.budget.account(tenant.map(Arc::from))
    }

    /// The same access, for the work of one request.
    pub fn of_request(&self, request: RequestId) -> MemoryAccount {
        MemoryAccount { request: Some(request), ..self.clone() }
    }

    /// Charges `bytes`, if there is room.
    pub fn try_charge(&self, claim: Claim, bytes: u64) -> Option<MemoryGrant> {
        let demand = self.demand(claim, bytes);
        let is_scarce = self.budget.lock().try_add(&demand)?;
        Some(MemoryGrant { budget: self.budget.clone(), demand, is_scarce })
    }

    /// Charges `bytes` as soon as there is room. Fails with `rate_limited` after [`WAIT_MAX`], or at once if the wait
    /// might never end.
    pub async fn charge(&self, claim: Claim, bytes: u64) -> Result<MemoryGrant> {
        let refusal = || no_room_error("this call");
        let demand = self.demand(claim, bytes);
        let (sender, receiver) = oneshot::channel();
        {
            let mut accounts = self.budget.lock();
            if let Some(is_scarce) = accounts.try_add(&demand) {
                return Ok(MemoryGrant { budget: self.budget.clone(), demand, is_scarce });
            }
            accounts.waiters.retain(|waiter| !waiter.sender.is_closed());
            if !accounts.may_wait(&demand) {
                return Err(refusal());
            }
            accounts.waiters.push_back(Waiter { demand, sender });
        }
        self.pause();
        timeout(WAIT_MAX, receiver).await.ok().and_then(Result::ok).ok_or_else(refusal)
    }

    /// Counts memory that is in use already, and cannot be refused any more. Other charges then get less.
    pub fn count(&self, bytes: u64) -> MemoryGrant {
        let demand = self.demand(Claim::Input, bytes);
        self.budget.lock().add(&demand);
        MemoryGrant { budget: self.budget.clone(), demand, is_scarce: false }
    }

    /// Fails with `too_large` if `bytes` more would be too much for one request, also on an idle server.
    pub fn check_request_size(&self, bytes: u64) -> Result<()> {
        let accounts = self.budget.lock();
        let request_bytes = accounts.held_bytes(self.request).saturating_add(bytes);
        let bytes_max = REQUEST_BYTES_MAX.max(accounts.room.eighths(16));
        if request_bytes <= bytes_max {
            return Ok(());
        }
        let error = Error::too_large("the memory of one call in bytes", request_bytes, bytes_max);
        Err(error.note("ask for fewer records, or raise limits.bodies_bytes_max of the server"))
    }

    /// Must be called when the request ends a call, or waits for something. Another one can finish its work meanwhile.
    pub fn pause(&self) {
        let mut accounts = self.budget.lock();
        if accounts.dismiss_finisher(self.tenant.as_ref(), self.request) {
            self.budget.serve_waiters(accounts);
        }
    }

    /// Starts to count a body.
    pub fn begin_body(&self) -> BodyMemory {
        let empty_grant = |claim| MemoryGrant {
            budget: self.budget.clone(),
            demand: self.demand(claim, 0),
            is_scarce: false,
        };
        BodyMemory(Mutex::new([Claim::SmallBody, Claim::Input].map(empty_grant)))
    }

    fn demand(&self, claim: Claim, bytes: u64) -> Demand {
        Demand { tenant: self.tenant.clone(), request: self.request, claim, bytes }
    }
}

/// Charged memory. Dropping this releases it.
#[derive(Debug)]
pub struct MemoryGrant {
    budget: Arc<MemoryBudget>,
    demand: Demand,
    /// Whether the budget was nearly full.
    pub is_scarce: bool,
}

impl MemoryGrant {
    /// Releases all but `bytes`.
    pub fn shrink_to(&mut self, bytes: u64) {
        if bytes >= self.demand.bytes {
            return;
        }
        let released = Demand { bytes: self.demand.bytes - bytes, ..self.demand.clone() };
        self.demand.bytes = bytes;
        let mut accounts = self.budget.lock();
        accounts.remove(&released);
        if released.claim != Claim::SmallBody {
            self.budget.serve_waiters(accounts);
        }
    }
}

impl Drop for MemoryGrant {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// The memory of one body: of its beginning, and of its rest. The code that receives it and the code that decompresses
/// it share this, so the larger of both sizes counts.
#[derive(Debug)]
pub struct BodyMemory(Mutex<[MemoryGrant; 2]>);

impl BodyMemory {
    /// Charges a body of `bytes` in total. Fails with `rate_limited` if there is no room.
    pub fn grow_to(&self, bytes: u64) -> Result<()> {
        let mut grants = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sizes = [bytes.min(SMALL_BODY_BYTES), bytes.saturating_sub(SMALL_BODY_BYTES)];
        for (grant, bytes) in grants.iter_mut().zip(sizes) {
            if bytes > grant.demand.bytes {
                let growth = Demand { bytes: bytes - grant.demand.bytes, ..grant.demand.clone() };
                grant.budget.lock().try_add(&growth).ok_or_else(|| no_room_error("this body"))?;
                grant.demand.bytes = bytes;
            }
        }
        Ok(())
    }

    /// Counts the body for `tenant` too. Only the first call has an effect.
    pub fn set_tenant(&self, tenant: &str) {
        let mut grants = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for grant in grants.iter_mut().filter(|grant| grant.demand.tenant.is_none()) {
            let mut accounts = grant.budget.lock();
            accounts.remove(&grant.demand);
            grant.demand.tenant = Some(tenant.into());
            accounts.add(&grant.demand);
        }
    }
}

/// The refusal of `what`, for which the budget or the tenant's share of it has no room.
pub fn no_room_error(what: &str) -> Error {
    let detail = format!("other requests leave no room in memory for {what}; try again later");
    Error::new(Code::RateLimited, detail)
}
