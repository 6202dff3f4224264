//! The accounts of the memory budget, and the requests that wait for room in them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use blockdb::unstable::supervision::MEMORY_STEP_BYTES;
use tokio::sync::oneshot;

use super::pressure::Pressure;
use super::room::{Claim, Room, Usage};
use super::{MemoryGrant, RequestId};
use crate::config::Limits;

/// Charges that wait at the same time. Most of them occupy a thread.
const WAITERS_MAX: f64 = 128.0;

/// Who is charged, and for what.
#[derive(Clone, Debug)]
pub(super) struct Demand {
    pub tenant: Option<Arc<str>>,
    /// `None` for memory that no work of its request can release, such as an unread response.
    pub request: Option<RequestId>,
    pub claim: Claim,
    pub bytes: u64,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub demand: Demand,
    pub sender: oneshot::Sender<MemoryGrant>,
}

/// The account of one tenant, or of all callers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Account {
    pub usage: Usage,
    /// The request whose work may grow although new work has to wait.
    finisher: Option<RequestId>,
}

impl Account {
    /// The account with its finisher for `demand`, or `None` if it has no room.
    fn admit(self, room: Room, demand: &Demand, held_bytes: u64) -> Option<Account> {
        let admits = |room: Room, claim| room.admits(self.usage, claim, demand.bytes, held_bytes);
        if admits(room, demand.claim) {
            return Some(self);
        }
        let may_finish = room.admits_finisher(self.usage, demand.claim, held_bytes)
            && (self.finisher.is_none() || self.finisher == demand.request);
        (may_finish && admits(room.of_finisher(), Claim::UnderLock))
            .then_some(Account { finisher: demand.request, ..self })
    }
}

/// The state of a budget. No [`MemoryGrant`] may be dropped while its mutex is held, because that locks it again.
#[derive(Debug)]
pub(super) struct Accounts {
    pub room: Room,
    tenant_room: Room,
    tenant_share: f64,
    pub all: Account,
    /// Each entry is created at its first use, and never removed.
    pub tenants: HashMap<Arc<str>, Account>,
    /// The bytes of each request that holds some, without small bodies and transactions.
    pub requests: HashMap<RequestId, u64>,
    /// Oldest first. Later ones pass those that do not fit.
    pub waiters: VecDeque<Waiter>,
    pressure: Pressure,
}

impl Accounts {
    pub fn new(limits: &Limits, replication_bytes: u64) -> Accounts {
        Accounts {
            room: Room::new(limits, replication_bytes, 1.0),
            tenant_room: Room::new(limits, replication_bytes, limits.tenant_share_max),
            tenant_share: limits.tenant_share_max,
            all: Account::default(),
            tenants: HashMap::new(),
            requests: HashMap::new(),
            waiters: VecDeque::new(),
            pressure: Pressure::default(),
        }
    }

    /// Applies changed settings to all further charges.
    pub fn set_limits(&mut self, limits: &Limits, replication_bytes: u64) {
        let Accounts { room, tenant_room, tenant_share, .. } =
            Accounts::new(limits, replication_bytes);
        (self.room, self.tenant_room, self.tenant_share) = (room, tenant_room, tenant_share);
    }

    pub fn held_bytes(&self, request: Option<RequestId>) -> u64 {
        request.and_then(|request| self.requests.get(&request)).copied().unwrap_or(0)
    }

    /// Adds `demand` if there is room. Returns whether other requests may be waiting for that room.
    pub fn try_add(&mut self, demand: &Demand) -> Option<bool> {
        let held_bytes = self.held_bytes(demand.request);
        let all = self.all.admit(self.room, demand, held_bytes)?;
        let mut is_scarce = all.finisher.is_some();
        if let Some(name) = &demand.tenant {
            let tenant = self.tenants.entry(name.clone()).or_default();
            *tenant = tenant.admit(self.tenant_room, demand, held_bytes)?;
            is_scarce |= tenant.finisher.is_some();
        }
        self.all = all;
        self.add(demand);
        Some(is_scarce)
    }

    pub fn add(&mut self, demand: &Demand) {
        self.update(demand, |bytes| bytes + demand.bytes);
    }

    pub fn remove(&mut self, demand: &Demand) {
        self.update(demand, |bytes| bytes - demand.bytes);
        if self.held_bytes(demand.request) <= MEMORY_STEP_BYTES {
            self.dismiss_finisher(demand.tenant.as_ref(), demand.request);
        }
    }

    fn update(&mut self, demand: &Demand, change: impl Fn(u64) -> u64) {
        self.all.usage.update(demand.claim, &change);
        self.pressure.update(self.all.usage.bytes, self.room.eighths(5));
        if let Some(name) = &demand.tenant {
            self.tenants.entry(name.clone()).or_default().usage.update(demand.claim, &change);
        }
        if let Some(request) = demand.request
            && !matches!(demand.claim, Claim::SmallBody | Claim::Transaction { .. })
        {
            match change(self.held_bytes(demand.request)) {
                0 => self.requests.remove(&request),
                bytes => self.requests.insert(request, bytes),
            };
        }
    }

    /// Lets another request become the finisher. Returns whether `request` was one.
    pub fn dismiss_finisher(
        &mut self,
        tenant: Option<&Arc<str>>,
        request: Option<RequestId>,
    ) -> bool {
        let dismiss =
            |account: &mut Account| account.finisher.take_if(|it| Some(*it) == request).is_some();
        let was_in_tenant = tenant.and_then(|name| self.tenants.get_mut(name)).is_some_and(dismiss);
        dismiss(&mut self.all) || was_in_tenant
    }

    /// Whether `demand` may wait. It must fit once all requests that do not wait have ended. So the newest waiter can
    /// always continue, and the waits form no cycle.
    pub fn may_wait(&self, demand: &Demand) -> bool {
        let held_bytes = self.held_bytes(demand.request);
        let can_continue = |room: Room, share: f64, others: Vec<&Waiter>| {
            let held_by = |it: &&Waiter| (it.demand.request, self.held_bytes(it.demand.request));
            let mut holders: HashMap<_, _> = others.iter().map(held_by).collect();
            holders.insert(demand.request, held_bytes);
            let usage = Usage { bytes: holders.values().sum(), ..Usage::default() };
            // No other request waits for one that holds nothing.
            let fits = held_bytes <= MEMORY_STEP_BYTES
                || room.of_finisher().admits(usage, Claim::UnderLock, demand.bytes, held_bytes);
            fits && (others.len() as f64) < WAITERS_MAX * share.min(1.0)
        };
        let of_tenant = || self.waiters.iter().filter(|it| it.demand.tenant == demand.tenant);
        can_continue(self.room, 1.0, self.waiters.iter().collect())
            && (demand.tenant.is_none()
                || can_continue(self.tenant_room, self.tenant_share, of_tenant().collect()))
    }
}
