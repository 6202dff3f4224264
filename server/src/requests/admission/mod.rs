//! Admission control: shares the threads, processors and memory of the server between its clients.
//!
//! ```text
//!   queue ──▶ call, with a permit for 5 ms ──▶ time slices with other long reads ──▶ result
//! ```
//!
//! A read that takes longer returns its permit, and then needs a CPU permit for each time slice. So short calls never
//! wait for long ones. A tenant gets at most `limits.tenant_share_max` of all permits. Its queries need CPU permits
//! from the beginning, for this share of the processors. So one tenant cannot stop the others. Administration has
//! permits of its own.
//!
//! A long read can use further threads. Each needs a CPU permit too, and gets it only while a processor is idle.
//!
//! Memory is shared in bytes, see [`memory`].

mod cpu_semaphore;
pub mod memory;
mod supervisor;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use blockdb::unstable::access::Tenant;
use blockdb::{Code, Error, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::config::Limits;

use cpu_semaphore::{CpuPermit, CpuSemaphore};
use memory::{MemoryAccount, MemoryBudget, MemoryGrant, THREAD_BYTES};
pub use supervisor::{CallSupervisor, note_open_transaction};

/// Threads for blocking work, such as calls of the database and streams. They are started on demand.
pub const THREADS_MAX: usize = 4096;
/// Calls that run or wait in the database. Each occupies a thread. The other threads are for streams, for
/// administration, and for the ends of transactions and conversions, for which these calls may be waiting.
const QUEUE_MAX: usize = THREADS_MAX - 1024;
/// Requests that wait without a thread. Each needs some KiB besides its body.
const WAITERS_MAX: usize = 4096;
/// Blocked inserts may take the places in the queue divided by this number.
const BLOCKED_INSERTS_DIVISOR: usize = 4;
/// Each stream occupies a thread, so a large memory budget must not allow more of them.
const DOWNLOADS_MAX: usize = 256;
const IMPORTS_MAX: usize = 128;
/// Administrative calls that run at the same time.
const ADMIN_CALLS_MAX: usize = 16;

/// What a permit allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermitKind {
    /// To wait for a permit to run, and to run.
    Queue,
    /// To run a call.
    Call,
    /// To wait without a thread, and without a place in the queue.
    Wait,
    /// To take a place in the queue for an insert that has to wait for a lock or for background work.
    BlockedInsert,
    /// To stream a response.
    Download,
    /// To receive an import. So slow readers take no place of an import.
    Import,
}

/// The number of permits for each [`PermitKind`].
type PermitCounts = [usize; 6];

/// The permits of one kind in a pool.
#[derive(Debug)]
struct PermitSet {
    /// The free permits.
    semaphore: Arc<Semaphore>,
    /// The number of all permits, free or not.
    capacity: usize,
}

/// The permits of all clients, or those of one tenant.
#[derive(Debug)]
struct PermitPool {
    /// The name of the tenant. Empty for the permits of all clients.
    tenant_name: Arc<str>,
    /// The permits for each [`PermitKind`].
    permits: [PermitSet; 6],
    /// Limits how many long operations use the processors at the same time.
    cpu: CpuSemaphore,
    /// The access to the memory budget.
    memory: MemoryAccount,
}

impl PermitPool {
    fn new(
        name: &str,
        permit_counts: PermitCounts,
        cpu_permits: usize,
        memory: MemoryAccount,
    ) -> Arc<Self> {
        let permits = permit_counts
            .map(|capacity| PermitSet { semaphore: Arc::new(Semaphore::new(capacity)), capacity });
        let cpu = CpuSemaphore::new(cpu_permits);
        Arc::new(PermitPool { tenant_name: name.into(), permits, cpu, memory })
    }

    fn permits_for(&self, kind: PermitKind) -> &PermitSet {
        &self.permits[kind as usize]
    }
}

/// The right to occupy a thread. Dropping it returns what it holds.
#[derive(Debug)]
pub enum AdmissionPermit {
    /// A permit of the tenant, if the caller has one, and one of all clients.
    Call { _tenant: Option<OwnedSemaphorePermit>, _global: OwnedSemaphorePermit },
    /// A permit of an administrative call.
    Admin { _permit: OwnedSemaphorePermit },
    /// The place and the memory of a stream.
    Stream { _place: Box<AdmissionPermit>, _memory: MemoryGrant },
}

/// A CPU permit of the tenant, if the caller has one, and one of all clients.
#[derive(Debug)]
pub struct CpuPermits {
    _tenant: Option<CpuPermit>,
    _global: CpuPermit,
}

/// The permits that one caller can get.
#[derive(Clone, Debug)]
pub struct CallerPermits {
    /// The pool of the caller's tenant, if it has one.
    tenant: Option<Arc<PermitPool>>,
    /// The pool of all clients.
    global: Arc<PermitPool>,
    /// The number of processors of the machine.
    processors: usize,
}

impl CallerPermits {
    /// The name of the caller's tenant.
    pub fn tenant(&self) -> Option<Arc<str>> {
        self.tenant.as_ref().map(|tenant| tenant.tenant_name.clone())
    }

    /// The caller's access to the memory budget.
    pub fn memory(&self) -> &MemoryAccount {
        &self.tenant.as_ref().unwrap_or(&self.global).memory
    }

    /// Waits for a permit.
    pub async fn acquire(&self, kind: PermitKind) -> Result<AdmissionPermit> {
        let acquire = async |pool: &Arc<PermitPool>| {
            let permit = pool.permits_for(kind).semaphore.clone().acquire_owned().await;
            permit.map_err(|_| Error::new(Code::Unavailable, "the server is stopping"))
        };
        // Callers that wait for a permit of all clients hold one of their tenant, so each tenant has only a few of
        // them.
        let tenant_permit =
            if let Some(tenant) = &self.tenant { Some(acquire(tenant).await?) } else { None };
        Ok(AdmissionPermit::Call { _tenant: tenant_permit, _global: acquire(&self.global).await? })
    }

    /// Waits for the turn of an insert that will block its thread. Fails with `rate_limited` if too many requests wait.
    pub async fn acquire_blocked_insert(&self) -> Result<OwnedSemaphorePermit> {
        let _waiting = self.try_acquire(PermitKind::Wait, 1).ok_or_else(|| {
            Error::new(Code::RateLimited, "too many inserts wait for locks; try again in a moment")
        })?;
        // A tenant needs no permit of all clients, so it never waits for the locks of other tenants.
        let pool = self.tenant.as_ref().unwrap_or(&self.global);
        let permit = pool.permits_for(PermitKind::BlockedInsert).semaphore.clone().acquire_owned();
        permit.await.map_err(|_| Error::new(Code::Unavailable, "the server is stopping"))
    }

    /// Waits for a CPU permit. `is_first_slice` means that the operation has had none yet.
    pub async fn acquire_cpu(&self, is_first_slice: bool) -> CpuPermits {
        let tenant_permit = match &self.tenant {
            Some(tenant) => Some(tenant.cpu.acquire(is_first_slice).await),
            None => None,
        };
        CpuPermits {
            _tenant: tenant_permit,
            _global: self.global.cpu.acquire(is_first_slice).await,
        }
    }

    /// Returns a CPU permit without waiting, if a processor is idle and the tenant has a permit left.
    fn try_acquire_idle_cpu(&self) -> Option<CpuPermits> {
        let tenant_permit = match &self.tenant {
            Some(tenant) => Some(tenant.cpu.try_acquire(usize::MAX)?),
            None => None,
        };
        Some(CpuPermits {
            _tenant: tenant_permit,
            _global: self.global.cpu.try_acquire(self.spare_processors())?,
        })
    }

    /// Whether an operation waits for a CPU permit that this caller could have, or the processors are too few for all
    /// calls.
    fn is_cpu_contended(&self) -> bool {
        self.tenant.as_ref().is_some_and(|tenant| tenant.cpu.is_contended(usize::MAX))
            || self.global.cpu.is_contended(self.spare_processors())
    }

    /// The processors that short calls do not need.
    fn spare_processors(&self) -> usize {
        let PermitSet { semaphore, capacity } = self.global.permits_for(PermitKind::Call);
        self.processors.saturating_sub(capacity - semaphore.available_permits())
    }

    /// Whether the caller belongs to a tenant.
    pub fn has_tenant(&self) -> bool {
        self.tenant.is_some()
    }

    /// Returns `count` permits, or `None` if they are not free. A caller that needs more than a tenant can have gets
    /// all of the tenant's permits.
    pub fn try_acquire(&self, kind: PermitKind, count: usize) -> Option<AdmissionPermit> {
        let count = self
            .tenant
            .as_ref()
            .map_or(count, |tenant| count.min(tenant.permits_for(kind).capacity));
        let acquire = |pool: &Arc<PermitPool>| {
            pool.permits_for(kind)
                .semaphore
                .clone()
                .try_acquire_many_owned(u32::try_from(count).ok()?)
                .ok()
        };
        let tenant_permit =
            if let Some(tenant) = &self.tenant { Some(acquire(tenant)?) } else { None };
        Some(AdmissionPermit::Call { _tenant: tenant_permit, _global: acquire(&self.global)? })
    }

    /// The number of permits that this caller can get.
    #[cfg(test)]
    pub fn capacity(&self, kind: PermitKind) -> usize {
        self.tenant.as_ref().unwrap_or(&self.global).permits_for(kind).capacity
    }
}

/// The permits of all callers.
#[derive(Debug)]
pub struct PermitPools {
    /// The settings from which the permits were computed, to detect a change.
    limits: Limits,
    /// The permits of all clients. A tenant takes one of its own first, and then one of these.
    global: Arc<PermitPool>,
    /// The memory of all clients. The pools for changed settings take it over.
    memory: Arc<MemoryBudget>,
    /// The number of processors. Further threads of a query run only while one is idle.
    processors: usize,
    /// Separate permits, so that administrative calls can run on an overloaded server.
    administration: Arc<Semaphore>,
    /// The number of permits that a tenant gets for each [`PermitKind`].
    tenant_permit_counts: PermitCounts,
    /// The number of CPU permits that a tenant gets.
    tenant_cpu_permit_count: usize,
    /// The pools by the name of their tenant. Each is created at its first use, and never removed.
    tenants: Mutex<HashMap<String, Arc<PermitPool>>>,
}

impl PermitPools {
    /// Creates the permits that `limits` allow. Requests cannot take `replication_bytes` of the memory budget.
    pub fn new(limits: &Limits, replication_bytes: u64) -> Self {
        PermitPools::for_processors(
            limits,
            MemoryBudget::new(limits, replication_bytes),
            std::thread::available_parallelism().map_or(1, usize::from),
        )
    }

    /// Changes the memory budget to `limits`, and returns new permits with this budget.
    pub fn apply_limits(&self, limits: &Limits) -> Self {
        self.memory.set_limits(limits);
        PermitPools::for_processors(limits, self.memory.clone(), self.processors)
    }

    fn for_processors(limits: &Limits, memory: Arc<MemoryBudget>, processors: usize) -> Self {
        let call_permit_count = (limits.calls_max as usize).min(QUEUE_MAX);
        let queue_permit_count = (call_permit_count + limits.queue_max as usize).min(QUEUE_MAX);
        // Streams alone leave room for a call that reads the largest document.
        let stream_count = (memory.bytes() / 5 * 2 / THREAD_BYTES) as usize;
        let permit_counts = [
            queue_permit_count,
            call_permit_count,
            WAITERS_MAX,
            queue_permit_count.div_ceil(BLOCKED_INSERTS_DIVISOR),
            stream_count.min(DOWNLOADS_MAX),
            stream_count.min(IMPORTS_MAX),
        ];
        let tenant_share =
            |count: usize| ((count as f64 * limits.tenant_share_max.min(1.0)) as usize).max(1);
        let mut tenant_permit_counts = permit_counts.map(tenant_share);
        // The slow readers of two tenants leave some downloads to a third.
        let downloads = &mut tenant_permit_counts[PermitKind::Download as usize];
        *downloads -= *downloads / 8;
        PermitPools {
            limits: limits.clone(),
            global: PermitPool::new("", permit_counts, call_permit_count, memory.account(None)),
            memory,
            processors,
            administration: Arc::new(Semaphore::new(ADMIN_CALLS_MAX)),
            tenant_permit_counts,
            tenant_cpu_permit_count: tenant_share(processors),
            tenants: Mutex::default(),
        }
    }

    /// Whether these are the permits that `limits` allow.
    pub fn matches_limits(&self, limits: &Limits) -> bool {
        self.limits == *limits
    }

    /// The permits that callers of `tenant` can get, or callers without a tenant.
    pub fn for_tenant(&self, tenant: Option<&Tenant>) -> CallerPermits {
        self.for_tenant_name(tenant.map(|tenant| tenant.name.as_str()))
    }

    /// [`PermitPools::for_tenant`] for the name of a tenant.
    pub fn for_tenant_name(&self, tenant: Option<&str>) -> CallerPermits {
        let tenant = tenant.map(|tenant| self.pool_of(tenant));
        CallerPermits { tenant, global: self.global.clone(), processors: self.processors }
    }

    /// The access to the memory budget for callers without a tenant.
    pub fn memory(&self) -> &MemoryAccount {
        &self.global.memory
    }

    fn pool_of(&self, tenant: &str) -> Arc<PermitPool> {
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        match tenants.get(tenant) {
            Some(pool) => pool.clone(),
            None => {
                let pool = PermitPool::new(
                    tenant,
                    self.tenant_permit_counts,
                    self.tenant_cpu_permit_count,
                    self.memory.account(Some(tenant.into())),
                );
                tenants.insert(tenant.to_owned(), pool.clone());
                pool
            }
        }
    }

    /// A permit to run a short call of a caller without a tenant, if one is free.
    pub fn try_acquire_call(&self) -> Option<SemaphorePermit<'_>> {
        self.global.permits_for(PermitKind::Call).semaphore.try_acquire().ok()
    }

    /// Waits for a permit to run an administrative call.
    pub async fn acquire_admin(&self) -> Result<AdmissionPermit> {
        let permit = self.administration.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Error::new(Code::Unavailable, "the server is stopping"))?;
        Ok(AdmissionPermit::Admin { _permit: permit })
    }
}

#[cfg(test)]
mod tests {
    use blockdb::Db;
    use blockdb::internals::access::{AccessRegistry, AccessRequest, NewTenant};
    use blockdb::internals::host::supervision::{self, Supervisor};
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_longest_queue_leaves_threads_to_work_for_which_it_waits() {
        for (calls_max, queue_max) in [(64, u32::MAX), (u32::MAX, 1)] {
            let limits = Limits { calls_max, queue_max, ..Limits::default() };
            let permits = PermitPools::new(&limits, 0).for_tenant(None);
            let blocked_threads_max =
                permits.capacity(PermitKind::Queue) + DOWNLOADS_MAX + IMPORTS_MAX + ADMIN_CALLS_MAX;
            assert!(blocked_threads_max + 512 < THREADS_MAX, "{blocked_threads_max}");
            assert!(permits.capacity(PermitKind::Call) <= permits.capacity(PermitKind::Queue));
        }
    }

    #[test]
    fn further_threads_get_only_idle_processors_and_give_way_to_other_calls() {
        let limits = Limits { tenant_share_max: 0.5, ..Limits::default() };
        let pools = PermitPools::for_processors(&limits, MemoryBudget::new(&limits, 0), 4);
        let take_helper_permits = |supervisor: &CallSupervisor| -> Vec<_> {
            std::iter::from_fn(|| supervisor.try_helper_permit()).collect()
        };

        // The call itself needs one of the processors.
        // The arguments after the permits are the client, and whether its disconnect cancels the call.
        let supervisor = CallSupervisor::new(pools.for_tenant(None), None, false);
        let mut cpu_permits = take_helper_permits(&supervisor);
        assert_eq!(cpu_permits.len(), 3);
        assert!(!cpu_permits[0].is_contended());
        let short_call = pools.try_acquire_call().unwrap();
        assert!(cpu_permits[0].is_contended());
        cpu_permits.pop();
        assert!(!cpu_permits[0].is_contended() && supervisor.try_helper_permit().is_none());
        drop((short_call, cpu_permits, supervisor));

        // A tenant has half of them, and its next query ends the further thread.
        let acme = pools.for_tenant_name(Some("acme"));
        let supervisor = CallSupervisor::new(acme.clone(), None, false);
        let cpu_permits = take_helper_permits(&supervisor);
        assert_eq!(cpu_permits.len(), 1);
        assert!(!cpu_permits[0].is_contended());
        let mut next_query = acme.acquire_cpu(true).boxed();
        assert!((&mut next_query).now_or_never().is_none());
        assert!(cpu_permits[0].is_contended());
        drop(cpu_permits);
        assert!(next_query.now_or_never().is_some());
    }

    #[test]
    fn one_tenant_leaves_permits_to_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        for name in ["acme", "other"] {
            let name = name.to_owned();
            db.manage_access(&AccessRequest::SetTenant(NewTenant { name, ..NewTenant::default() }))
                .unwrap();
        }
        let table = AccessRegistry::new(db.database()).table().unwrap();
        let tenants: Vec<_> = table.tenants().collect();
        let limits = Limits { calls_max: 6, queue_max: 4, ..Limits::default() };
        let pools = PermitPools::new(&limits, 0);
        let [acme, other] = [0, 1].map(|index| pools.for_tenant(Some(tenants[index])));
        let without_tenant = pools.for_tenant(None);
        // Calls to other nodes name the tenant, and get its permits there.
        let tenant_name =
            CallSupervisor::new(acme.clone(), None, false).supervise(None, supervision::tenant);
        let acme = pools.for_tenant_name(tenant_name.as_deref());
        let take_all = |permits: &CallerPermits, kind| -> Vec<AdmissionPermit> {
            std::iter::from_fn(|| permits.try_acquire(kind, 1)).collect()
        };
        let held_permits = take_all(&acme, PermitKind::Call);
        assert_eq!(held_permits.len(), 3);
        assert_eq!(take_all(&other, PermitKind::Call).len(), 3);
        assert_eq!(take_all(&without_tenant, PermitKind::Call).len(), 3);
        drop(held_permits);
        assert_eq!(take_all(&without_tenant, PermitKind::Call).len(), 6);
        // A call with more operations than a tenant has permits gets all of them.
        let all_permits = acme.try_acquire(PermitKind::Queue, 100).unwrap();
        assert!(acme.try_acquire(PermitKind::Queue, 1).is_none());
        assert_eq!(take_all(&without_tenant, PermitKind::Queue).len(), 5);
        drop(all_permits);
    }
}
