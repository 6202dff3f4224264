//! The memory budget: one account in bytes for all requests in progress, and one for each tenant.
//!
//! | use | if there is no room |
//! |---|---|
//! | a body, or the output of a read | It is refused, because its memory is spent already. |
//! | a long call | It keeps its turn for a while, and is then refused. |
//! | a stream | It waits for some seconds before it begins, and is then refused. |
//! | a large document of a stream | It waits. |
//! | work | It waits, or gets the overdraft. |
//! | a call that is going to wait | It is refused. |
//!
//! Work grows while it holds memory, so all calls could wait for each other. The *overdraft* prevents this: one call at
//! a time continues without room, and never waits for memory again. So a call that needs more than the whole budget
//! runs too. Commits, background jobs and Raft do not use the budget.

mod ceilings;
mod decoding;
mod pressure;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use blockdb::{Code, Error, Result};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::config::Limits;

#[cfg(test)]
pub use ceilings::STREAMS_MAX;
use ceilings::{Ceilings, Usage};
pub use ceilings::{LONG_CALL_BYTES, MemoryUse, STREAM_BYTES};
pub use decoding::DecodingTurns;
use pressure::Pressure;
pub use pressure::on_memory_pressure;

/// The part of the budget that a node of a cluster leaves to the entries that it has stored but not applied.
pub const REPLICATION_BYTES: u64 = 32 << 20;

/// How long work waits for room. The holder of the overdraft may wait for a slow client, or for a lock of this caller.
const WORK_WAIT_MAX: Duration = Duration::from_secs(60);

/// The budget of a server. It outlasts changes of the settings, so it still counts the calls that began before.
#[derive(Debug)]
pub struct MemoryBudget {
    /// The part of the budget that a node of a cluster leaves to replication.
    replication_bytes: u64,
    decoding_turns: DecodingTurns,
    state: Mutex<BudgetState>,
}

/// The accounts. No [`MemoryGrant`] may be dropped while their mutex is held, because that locks it again.
#[derive(Debug)]
struct BudgetState {
    ceilings: Ceilings,
    tenant_ceilings: Ceilings,
    usage: Usage,
    pressure: Pressure,
    /// The usage by the name of the tenant. Each entry is created at its first use, and never removed.
    tenant_usage: HashMap<Arc<str>, Usage>,
    /// The reservations that wait, oldest first. Later ones pass those that do not fit.
    waiters: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    tenant: Option<Arc<str>>,
    purpose: MemoryUse,
    bytes: u64,
    sender: oneshot::Sender<MemoryGrant>,
}

impl BudgetState {
    /// Changes a reservation from `old` to `new` if there is room. Returns whether there was.
    fn try_change(
        &mut self,
        tenant: Option<&Arc<str>>,
        purpose: MemoryUse,
        old: Usage,
        new: Usage,
    ) -> bool {
        let usage = self.usage.replacing(old, new);
        let tenant_usage = tenant.map(|name| {
            self.tenant_usage.get(name).copied().unwrap_or_default().replacing(old, new)
        });
        // A tenant can open one stream, however small its share is, and also if others have taken all downloads.
        let is_first_stream =
            new.streams == STREAM_BYTES && tenant_usage.is_some_and(|it| it.streams == new.streams);
        let is_first_document = purpose == MemoryUse::StreamedDocument
            && tenant_usage.is_some_and(|it| it.output == new.output);
        let has_room = match is_first_stream {
            // The only stream must not wait for the memory that its own request holds.
            _ if new.streams == STREAM_BYTES && usage.streams == STREAM_BYTES => true,
            true => self.ceilings.allow(MemoryUse::Import, usage, new),
            // Slow readers of other tenants must not hold up its only large document.
            false if is_first_document => self.ceilings.allow(MemoryUse::Output, usage, new),
            false => {
                self.ceilings.allow(purpose, usage, new)
                    && tenant_usage.is_none_or(|it| self.tenant_ceilings.allow(purpose, it, new))
            }
        };
        if has_room {
            self.change(tenant, old, new);
        }
        has_room
    }

    fn change(&mut self, tenant: Option<&Arc<str>>, old: Usage, new: Usage) {
        self.usage = self.usage.replacing(old, new);
        // The overdraft has an unknown size.
        let used_bytes = if self.usage.overdrafts > 0 { u64::MAX } else { self.usage.total() };
        self.pressure.update(used_bytes, self.ceilings.low_total);
        if let Some(name) = tenant {
            let usage = self.tenant_usage.entry(name.clone()).or_default();
            *usage = usage.replacing(old, new);
        }
    }

    /// Makes a new reservation if there is room. Work without room gets the overdraft, if that is free.
    fn try_add(
        &mut self,
        tenant: Option<&Arc<str>>,
        purpose: MemoryUse,
        bytes: u64,
    ) -> Option<Usage> {
        let fallback = (purpose == MemoryUse::Work).then_some(MemoryUse::Overdraft);
        std::iter::once(purpose).chain(fallback).find_map(|purpose| {
            let usage = Usage::of(purpose, bytes);
            self.try_change(tenant, purpose, Usage::default(), usage).then_some(usage)
        })
    }
}

impl MemoryBudget {
    /// The budget in `limits`, of which requests cannot take `replication_bytes`.
    pub fn new(limits: &Limits, replication_bytes: u64) -> Arc<MemoryBudget> {
        let state = BudgetState {
            ceilings: Ceilings::new(limits, replication_bytes, 1.0),
            tenant_ceilings: Ceilings::new(limits, replication_bytes, limits.tenant_share_max),
            usage: Usage::default(),
            pressure: Pressure::default(),
            tenant_usage: HashMap::new(),
            waiters: VecDeque::new(),
        };
        let decoding_turns = DecodingTurns::default();
        Arc::new(MemoryBudget { replication_bytes, decoding_turns, state: Mutex::new(state) })
    }

    /// Applies changed settings to all further reservations.
    pub fn set_limits(self: &Arc<Self>, limits: &Limits) {
        let mut state = self.lock();
        state.ceilings = Ceilings::new(limits, self.replication_bytes, 1.0);
        state.tenant_ceilings =
            Ceilings::new(limits, self.replication_bytes, limits.tenant_share_max);
        self.serve_waiters(state);
    }

    /// The access of this tenant to the budget, or that of callers without a tenant.
    pub fn account(self: &Arc<Self>, tenant: Option<Arc<str>>) -> MemoryAccount {
        MemoryAccount { budget: self.clone(), tenant }
    }

    fn lock(&self) -> MutexGuard<'_, BudgetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Grants the reservations that fit now.
    fn serve_waiters(self: &Arc<Self>, mut state: MutexGuard<'_, BudgetState>) {
        let mut served = Vec::new();
        for waiter in std::mem::take(&mut state.waiters) {
            if waiter.sender.is_closed() {
                continue;
            }
            match state.try_add(waiter.tenant.as_ref(), waiter.purpose, waiter.bytes) {
                Some(usage) => served.push((waiter, usage)),
                None => state.waiters.push_back(waiter),
            }
        }
        drop(state);
        for (Waiter { tenant, sender, .. }, usage) in served {
            // If the caller has just stopped waiting, dropping its grant passes the memory on.
            drop(sender.send(MemoryGrant { account: self.account(tenant), usage }));
        }
    }
}

/// The access of a caller to the budget.
#[derive(Clone, Debug)]
pub struct MemoryAccount {
    budget: Arc<MemoryBudget>,
    tenant: Option<Arc<str>>,
}

impl MemoryAccount {
    /// Reserves `bytes`, if there is room.
    pub fn try_reserve(&self, purpose: MemoryUse, bytes: u64) -> Option<MemoryGrant> {
        let usage = self.budget.lock().try_add(self.tenant.as_ref(), purpose, bytes)?;
        Some(MemoryGrant { account: self.clone(), usage })
    }

    /// Waits until there is room for `bytes`, and reserves them.
    pub async fn reserve(&self, purpose: MemoryUse, bytes: u64) -> MemoryGrant {
        let receiver = {
            let mut state = self.budget.lock();
            if let Some(usage) = state.try_add(self.tenant.as_ref(), purpose, bytes) {
                return MemoryGrant { account: self.clone(), usage };
            }
            // Callers that give up must not add up while no memory is released.
            state.waiters.retain(|waiter| !waiter.sender.is_closed());
            let (sender, receiver) = oneshot::channel();
            state.waiters.push_back(Waiter { tenant: self.tenant.clone(), purpose, bytes, sender });
            receiver
        };
        receiver.await.expect("a waiter stays in the list until it gets its memory")
    }

    /// Like [`MemoryAccount::reserve`], but fails with `rate_limited` after [`WORK_WAIT_MAX`].
    pub async fn reserve_in_time(&self, purpose: MemoryUse, bytes: u64) -> Result<MemoryGrant> {
        let grant = timeout(WORK_WAIT_MAX, self.reserve(purpose, bytes)).await;
        grant.map_err(|_| no_room_error("this call"))
    }

    /// Counts output that cannot be refused any more. Other uses then get less.
    pub fn count_output(&self, bytes: u64) -> MemoryGrant {
        self.count(Usage::of(MemoryUse::Output, bytes))
    }

    /// Counts what a call keeps while it waits for a lock. Fewer calls can then wait for memory.
    pub fn count_waiting(&self, bytes: u64) -> MemoryGrant {
        self.count(Usage::of(MemoryUse::Waiting, bytes))
    }

    fn count(&self, usage: Usage) -> MemoryGrant {
        self.budget.lock().change(self.tenant.as_ref(), Usage::default(), usage);
        MemoryGrant { account: self.clone(), usage }
    }

    /// The turns for decoding large documents. All callers share them.
    pub fn decoding_turns(&self) -> &DecodingTurns {
        &self.budget.decoding_turns
    }

    /// The access of this tenant to the same budget.
    pub fn of_tenant(&self, tenant: Option<&str>) -> MemoryAccount {
        self.budget.account(tenant.map(Arc::from))
    }

    /// Starts to count a body.
    pub fn begin_body(&self) -> BodyMemory {
        BodyMemory(Mutex::new(MemoryGrant { account: self.clone(), usage: Usage::default() }))
    }
}

/// Reserved memory. Dropping this releases it.
#[derive(Debug)]
pub struct MemoryGrant {
    account: MemoryAccount,
    usage: Usage,
}

impl MemoryGrant {
    /// Whether this is the overdraft, instead of the bytes that the call has asked for.
    pub fn is_overdraft(&self) -> bool {
        self.usage.overdrafts > 0
    }
}

impl Drop for MemoryGrant {
    fn drop(&mut self) {
        if self.usage == Usage::default() {
            return;
        }
        let MemoryAccount { budget, tenant } = &self.account;
        let mut state = budget.lock();
        state.change(tenant.as_ref(), self.usage, Usage::default());
        // No waiter needs the room of a small body.
        if self.usage.total() > 0 || self.is_overdraft() {
            budget.serve_waiters(state);
        }
    }
}

/// The memory of one body. The code that receives it and the code that decompresses it share this, so the larger of
/// both sizes counts.
#[derive(Debug)]
pub struct BodyMemory(Mutex<MemoryGrant>);

impl BodyMemory {
    /// Reserves memory for a body of `bytes` in total. Fails with `rate_limited` if there is no room.
    pub fn grow_to(&self, bytes: u64) -> Result<()> {
        let mut grant = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if bytes <= grant.usage.bodies {
            return Ok(());
        }
        let MemoryGrant { account, usage } = &mut *grant;
        let new = Usage::of(MemoryUse::Body, bytes);
        if !account.budget.lock().try_change(account.tenant.as_ref(), MemoryUse::Body, *usage, new)
        {
            return Err(no_room_error("this body"));
        }
        *usage = new;
        Ok(())
    }

    /// Counts the body for `tenant` too. Only the first call has an effect.
    pub fn set_tenant(&self, tenant: &str) {
        let mut grant = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let MemoryGrant { account, usage } = &mut *grant;
        if account.tenant.is_none() {
            account.tenant = Some(tenant.into());
            let mut state = account.budget.lock();
            state.change(None, *usage, Usage::default());
            state.change(account.tenant.as_ref(), Usage::default(), *usage);
        }
    }
}

/// Reserves the work of one request. All its parts share the overdraft, so that the request never waits for itself.
#[derive(Debug, Default)]
pub struct WorkMemory {
    /// The overdraft, while a part of the request holds it.
    overdraft: Mutex<Weak<MemoryGrant>>,
}

impl WorkMemory {
    /// Reserves `bytes` more, if that needs no wait.
    pub fn try_reserve(&self, account: &MemoryAccount, bytes: u64) -> Option<Arc<MemoryGrant>> {
        let overdraft = self.overdraft.lock().unwrap_or_else(PoisonError::into_inner).upgrade();
        overdraft.or_else(|| Some(self.share(account.try_reserve(MemoryUse::Work, bytes)?)))
    }

    /// Reserves `bytes` more. Fails with `rate_limited` after [`WORK_WAIT_MAX`].
    pub async fn reserve(&self, account: &MemoryAccount, bytes: u64) -> Result<Arc<MemoryGrant>> {
        if let Some(grant) = self.try_reserve(account, bytes) {
            return Ok(grant);
        }
        account.reserve_in_time(MemoryUse::Work, bytes).await.map(|grant| self.share(grant))
    }

    fn share(&self, grant: MemoryGrant) -> Arc<MemoryGrant> {
        let grant = Arc::new(grant);
        if grant.is_overdraft() {
            *self.overdraft.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&grant);
        }
        grant
    }
}

/// The refusal of `what`, for which the budget or the tenant's share of it has no room.
pub fn no_room_error(what: &str) -> Error {
    let detail = format!("other requests leave no room in memory for {what}; try again later");
    Error::new(Code::RateLimited, detail)
}
