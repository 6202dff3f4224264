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

mod running;
mod turns;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use blockdb::hosting::access::Tenant;
use blockdb::{Code, Error, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::config::Limits;

pub use running::Running;
use turns::{Turn, Turns};

/// Threads for blocking work, such as calls of the database and streams. They are started on demand.
pub const THREADS_MAX: usize = 4096;
/// Calls that run or wait in the database. Each occupies a thread. The other threads are for streams, for
/// administration, and for the ends of transactions and conversions, for which these calls may be waiting.
const QUEUE_MAX: usize = THREADS_MAX - 1024;
/// Streams that occupy a thread: imports and responses of unlimited length together. The limit leaves threads for
/// other clients when peers are slow.
const STREAMS_MAX: usize = 256;
/// Operations that use more than a few MiB: sorts, and large batches of imports.
const LARGE_MAX: usize = 16;
/// Administrative calls that run at the same time.
const ADMINISTRATION_MAX: usize = 16;

/// What a permit allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// To wait for a permit to run, and to run.
    Queue,
    /// To run a call.
    Call,
    /// To occupy a thread for a stream.
    Stream,
    /// To use much memory.
    Memory,
}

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
struct Pool {
    /// The name of the tenant. Empty for the permits of all clients.
    name: Arc<str>,
    /// The permits for each [`Use`].
    permits: [PermitSet; 4],
    /// Limits how many long operations use the processors at the same time.
    turns: Turns,
    /// Bytes of request bodies, as they were received and after decompression.
    bodies: [AtomicU64; 2],
}

impl Pool {
    fn new(name: &str, counts: [usize; 4], turns: usize) -> Arc<Self> {
        let permits = counts
            .map(|capacity| PermitSet { semaphore: Arc::new(Semaphore::new(capacity)), capacity });
        let name = name.into();
        let turns = Turns::new(turns);
        Arc::new(Pool { name, permits, turns, bodies: Default::default() })
    }

    fn of(&self, what: Use) -> &PermitSet {
        &self.permits[what as usize]
    }
}

/// A permit of the tenant, if the caller has one, and one of all clients.
#[derive(Debug)]
pub struct Permit {
    _tenant: Option<OwnedSemaphorePermit>,
    _global: OwnedSemaphorePermit,
}

/// A CPU permit of the tenant, if the caller has one, and one of all clients.
#[derive(Debug)]
pub struct CpuPermits {
    _tenant: Option<Turn>,
    _global: Turn,
}

/// The permits that one caller can get.
#[derive(Clone, Debug)]
pub struct Share {
    /// The pool of the caller's tenant, if it has one.
    tenant: Option<Arc<Pool>>,
    /// The pool of all clients.
    all: Arc<Pool>,
    /// The number of processors of the machine.
    processors: usize,
}

impl Share {
    /// The name of the caller's tenant.
    pub fn tenant(&self) -> Option<Arc<str>> {
        self.tenant.as_ref().map(|tenant| tenant.name.clone())
    }

    /// Waits for a permit.
    pub async fn take(&self, what: Use) -> Result<Permit> {
        let take = async |pool: &Arc<Pool>| {
            let permit = pool.of(what).semaphore.clone().acquire_owned().await;
            permit.map_err(|_| Error::new(Code::Unavailable, "the server is stopping"))
        };
        // Callers that wait for a permit of all clients hold one of their tenant, so each tenant has only a few of
        // them.
        let own = if let Some(tenant) = &self.tenant { Some(take(tenant).await?) } else { None };
        Ok(Permit { _tenant: own, _global: take(&self.all).await? })
    }

    /// Waits for a CPU permit. `is_first` means that the operation has had none yet.
    pub async fn take_turn(&self, is_first: bool) -> CpuPermits {
        let own = match &self.tenant {
            Some(tenant) => Some(tenant.turns.take(is_first).await),
            None => None,
        };
        CpuPermits { _tenant: own, _global: self.all.turns.take(is_first).await }
    }

    /// Returns a CPU permit without waiting, if a processor is idle and the tenant has a permit left.
    fn try_take_idle_turn(&self) -> Option<CpuPermits> {
        let own = match &self.tenant {
            Some(tenant) => Some(tenant.turns.try_take(usize::MAX)?),
            None => None,
        };
        Some(CpuPermits {
            _tenant: own,
            _global: self.all.turns.try_take(self.processors_for_turns())?,
        })
    }

    /// Whether an operation waits for a CPU permit that this caller could have, or the processors are too few for all
    /// calls.
    fn are_turns_scarce(&self) -> bool {
        self.tenant.as_ref().is_some_and(|tenant| tenant.turns.are_scarce(usize::MAX))
            || self.all.turns.are_scarce(self.processors_for_turns())
    }

    /// The processors that short calls do not need.
    fn processors_for_turns(&self) -> usize {
        let PermitSet { semaphore, capacity } = self.all.of(Use::Call);
        self.processors.saturating_sub(capacity - semaphore.available_permits())
    }

    /// Whether the caller belongs to a tenant.
    pub fn is_of_tenant(&self) -> bool {
        self.tenant.is_some()
    }

    /// Returns `count` permits, or `None` if they are not free. A caller that needs more than a tenant can have gets
    /// all of the tenant's permits.
    pub fn try_take(&self, what: Use, count: usize) -> Option<Permit> {
        let count =
            self.tenant.as_ref().map_or(count, |tenant| count.min(tenant.of(what).capacity));
        let take = |pool: &Arc<Pool>| {
            pool.of(what).semaphore.clone().try_acquire_many_owned(u32::try_from(count).ok()?).ok()
        };
        let own = if let Some(tenant) = &self.tenant { Some(take(tenant)?) } else { None };
        Some(Permit { _tenant: own, _global: take(&self.all)? })
    }

    /// The number of permits that this caller can get.
    pub fn count(&self, what: Use) -> usize {
        self.tenant.as_ref().unwrap_or(&self.all).of(what).capacity
    }
}

/// The form in which the bytes of a body are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyForm {
    /// As received.
    Received,
    /// After decompression.
    Decompressed,
}

/// The bytes of one request body. They count for the caller's tenant until this is dropped.
#[derive(Debug)]
pub struct TenantBody {
    /// The pool whose `bodies` count these bytes. `None` if the caller has no tenant.
    tenant: Option<Arc<Pool>>,
    /// Selects the counter in `Pool::bodies`.
    form: BodyForm,
    /// The bytes that this body has added. `drop` subtracts them again.
    own: AtomicU64,
}

impl TenantBody {
    /// Starts to count another body of the same tenant.
    pub fn another(&self) -> TenantBody {
        TenantBody { tenant: self.tenant.clone(), form: self.form, own: AtomicU64::new(0) }
    }

    /// Adds `bytes`. `rate_limited` if the bodies of the tenant then have more than `bytes_max`.
    pub fn take(&self, bytes: u64, bytes_max: u64) -> Result<()> {
        let Some(tenant) = &self.tenant else { return Ok(()) };
        self.own.fetch_add(bytes, Ordering::Relaxed);
        let all = tenant.bodies[self.form as usize].fetch_add(bytes, Ordering::Relaxed) + bytes;
        match all <= bytes_max {
            true => Ok(()),
            false => {
                let detail = format!(
                    "the request bodies of a tenant are limited to {bytes_max} bytes together; try again later"
                );
                Err(Error::new(Code::RateLimited, detail))
            }
        }
    }
}

impl Drop for TenantBody {
    fn drop(&mut self) {
        if let Some(tenant) = &self.tenant {
            let own = self.own.load(Ordering::Relaxed);
            tenant.bodies[self.form as usize].fetch_sub(own, Ordering::Relaxed);
        }
    }
}

/// The permits of all callers.
#[derive(Debug)]
pub struct Shares {
    /// The settings from which the permits were computed, to detect a change.
    limits: Limits,
    /// The permits of all clients. A tenant takes one of its own first, and then one of these.
    all: Arc<Pool>,
    /// The number of processors. Further threads of a query run only while one is idle.
    processors: usize,
    /// Separate permits, so that administrative calls can run on an overloaded server.
    administration: Arc<Semaphore>,
    /// The number of permits that a tenant gets for each [`Use`].
    tenant_counts: [usize; 4],
    /// The number of CPU permits that a tenant gets.
    tenant_cpu_count: usize,
    /// The pools by the name of their tenant. Each is created at its first use, and never removed.
    tenants: Mutex<HashMap<String, Arc<Pool>>>,
}

impl Shares {
    /// Creates the permits that `limits` allow.
    pub fn new(limits: &Limits) -> Self {
        Shares::for_processors(limits, std::thread::available_parallelism().map_or(1, usize::from))
    }

    fn for_processors(limits: &Limits, processors: usize) -> Self {
        let calls = (limits.calls_max as usize).min(QUEUE_MAX);
        let queue = (calls + limits.queue_max as usize).min(QUEUE_MAX);
        let counts = [queue, calls, STREAMS_MAX, LARGE_MAX];
        let part =
            |count: usize| ((count as f64 * limits.tenant_share_max.min(1.0)) as usize).max(1);
        Shares {
            limits: limits.clone(),
            all: Pool::new("", counts, calls),
            processors,
            administration: Arc::new(Semaphore::new(ADMINISTRATION_MAX)),
            tenant_counts: counts.map(part),
            tenant_cpu_count: part(processors),
            tenants: Mutex::default(),
        }
    }

    /// Whether these are the permits that `limits` allow.
    pub fn follow(&self, limits: &Limits) -> bool {
        self.limits == *limits
    }

    /// The permits that callers of `tenant` can get, or callers without a tenant.
    pub fn of(&self, tenant: Option<&Tenant>) -> Share {
        self.of_name(tenant.map(|tenant| tenant.name.as_str()))
    }

    /// [`Shares::of`] for the name of a tenant.
    pub fn of_name(&self, tenant: Option<&str>) -> Share {
        let tenant = tenant.map(|tenant| self.pool_of(tenant));
        Share { tenant, all: self.all.clone(), processors: self.processors }
    }

    /// Starts to count the bytes of a request body for its tenant, if the caller has one.
    pub fn body(&self, tenant: Option<&Tenant>, form: BodyForm) -> TenantBody {
        let tenant = tenant.map(|tenant| self.pool_of(&tenant.name));
        TenantBody { tenant, form, own: AtomicU64::new(0) }
    }

    fn pool_of(&self, tenant: &str) -> Arc<Pool> {
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        match tenants.get(tenant) {
            Some(pool) => pool.clone(),
            None => {
                let pool = Pool::new(tenant, self.tenant_counts, self.tenant_cpu_count);
                tenants.insert(tenant.to_owned(), pool.clone());
                pool
            }
        }
    }

    /// A permit to run a short call of a caller without a tenant, if one is free.
    pub fn try_run(&self) -> Option<SemaphorePermit<'_>> {
        self.all.of(Use::Call).semaphore.try_acquire().ok()
    }

    /// Waits for a permit to run an administrative call.
    pub async fn administer(&self) -> Result<Permit> {
        let permit = self.administration.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Error::new(Code::Unavailable, "the server is stopping"))?;
        Ok(Permit { _tenant: None, _global: permit })
    }
}

#[cfg(test)]
mod tests {
    use blockdb::Db;
    use blockdb::internals::access::{AccessRequest, NewTenant, Registry};
    use blockdb::internals::host::supervision::{self, Supervisor};
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_longest_queue_leaves_threads_to_work_for_which_it_waits() {
        for (calls_max, queue_max) in [(64, u32::MAX), (u32::MAX, 1)] {
            let limits = Limits { calls_max, queue_max, ..Limits::default() };
            let share = Shares::new(&limits).of(None);
            let waiting = share.count(Use::Queue) + share.count(Use::Stream) + ADMINISTRATION_MAX;
            assert!(waiting + 512 < THREADS_MAX, "{waiting}");
            assert!(share.count(Use::Call) <= share.count(Use::Queue));
        }
    }

    #[test]
    fn further_threads_get_only_idle_processors_and_give_way_to_other_calls() {
        let limits = Limits { tenant_share_max: 0.5, ..Limits::default() };
        let shares = Shares::for_processors(&limits, 4);
        let spare_turns =
            |running: &Running| -> Vec<_> { std::iter::from_fn(|| running.spare_turn()).collect() };

        // The call itself needs one of the processors.
        let running = Running::new(shares.of(None), None, false);
        let mut turns = spare_turns(&running);
        assert_eq!(turns.len(), 3);
        assert!(!turns[0].is_wanted());
        let short_call = shares.try_run().unwrap();
        assert!(turns[0].is_wanted());
        turns.pop();
        assert!(!turns[0].is_wanted() && running.spare_turn().is_none());
        drop((short_call, turns, running));

        // A tenant has half of them, and its next query ends the further thread.
        let acme = shares.of_name(Some("acme"));
        let running = Running::new(acme.clone(), None, false);
        let turns = spare_turns(&running);
        assert_eq!(turns.len(), 1);
        assert!(!turns[0].is_wanted());
        let mut next_query = acme.take_turn(true).boxed();
        assert!((&mut next_query).now_or_never().is_none());
        assert!(turns[0].is_wanted());
        drop(turns);
        assert!(next_query.now_or_never().is_some());
    }

    #[test]
    fn one_tenant_leaves_permits_and_memory_to_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        for name in ["acme", "other"] {
            let name = name.to_owned();
            db.manage_access(&AccessRequest::SetTenant(NewTenant { name, ..NewTenant::default() }))
                .unwrap();
        }
        let table = Registry::new(db.database()).table().unwrap();
        let tenants: Vec<_> = table.tenants().collect();
        let limits = Limits { calls_max: 6, queue_max: 4, ..Limits::default() };
        let shares = Shares::new(&limits);
        let [acme, other] = [0, 1].map(|index| shares.of(Some(tenants[index])));
        let none = shares.of(None);
        // Calls to other nodes name the tenant, and get its permits there.
        let named = Running::new(acme.clone(), None, false).supervise(None, supervision::tenant);
        let acme = shares.of_name(named.as_deref());
        let take_all = |share: &Share, what| -> Vec<Permit> {
            std::iter::from_fn(|| share.try_take(what, 1)).collect()
        };
        let held = take_all(&acme, Use::Call);
        assert_eq!(held.len(), 3);
        assert_eq!(take_all(&other, Use::Call).len(), 3);
        assert_eq!(take_all(&none, Use::Call).len(), 3);
        drop(held);
        assert_eq!(take_all(&none, Use::Call).len(), 6);
        // A call with more operations than a tenant has permits gets all of them.
        let whole = acme.try_take(Use::Queue, 100).unwrap();
        assert!(acme.try_take(Use::Queue, 1).is_none());
        assert_eq!(take_all(&none, Use::Queue).len(), 5);
        drop(whole);
        // The tenant's bodies are counted together, and those of others are not.
        let body = |index: usize| shares.body(Some(tenants[index]), BodyForm::Received);
        let first = body(0);
        first.take(60, 100).unwrap();
        assert_eq!(first.another().take(41, 100).unwrap_err().code(), Code::RateLimited);
        body(1).take(100, 100).unwrap();
        shares.body(None, BodyForm::Received).take(1000, 100).unwrap();
        drop(first);
        body(0).take(100, 100).unwrap();
    }
}
