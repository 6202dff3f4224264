//! Supervises the call on the current thread. The engine asks it regularly whether a long read may continue.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::Result;
use blockdb::hosting::supervision::{self, HelperPermit, MemoryPermit, Supervisor};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::memory::WorkMemory;
use super::{AdmissionPermit, CallerPermits, CpuPermits};
use crate::requests::middleware::RequestClient;

/// A call that takes longer shares the processors with other long reads in time slices.
const SHORT_CALL_MAX: Duration = Duration::from_millis(5);
/// How long a call holds a CPU permit. Passing it on costs some 20 microseconds.
const TIME_SLICE: Duration = Duration::from_millis(10);

/// A call on a thread for blocking work.
/// Only this thread uses it, so the cells need no lock.
#[derive(Debug)]
pub struct CallSupervisor {
    /// The pools from which the call gets its permits.
    permits: CallerPermits,
    /// Reports a disconnect or a revoked token. `None` if the call has no client on this node.
    client: Option<Arc<RequestClient>>,
    /// Whether the call ends when its client disconnects.
    cancel_on_disconnect: bool,
    /// The permit of a short call.
    call_permit: RefCell<Option<AdmissionPermit>>,
    /// The CPU permits that a long call holds during its time slice.
    cpu_permit: RefCell<Option<CpuPermits>>,
    /// Whether the call has had a CPU permit. Its first time slice has priority over later ones.
    had_cpu_permit: Cell<bool>,
    /// When the call has to acquire a CPU permit again.
    slice_end: Cell<Instant>,
    /// Reserves the memory of a call without a client. A client has its own, for all calls of its request.
    work_memory: WorkMemory,
    /// Tells the further threads of the call that it waits for memory. Most calls have none.
    is_waiting_for_memory: OnceCell<Arc<AtomicBool>>,
}

/// The CPU permit of a further thread of a call.
struct HelperThreadPermit {
    /// Passed on to the next operation when this value is dropped.
    _cpu_permit: CpuPermits,
    /// Shows whether other operations wait for a CPU permit.
    permits: CallerPermits,
    /// The client of the call, as in `CallSupervisor`.
    client: Option<Arc<RequestClient>>,
    /// Whether the thread stops when this client disconnects.
    cancel_on_disconnect: bool,
    /// Set by the call's own thread while it waits for memory. This thread then returns its permit.
    is_call_waiting: Arc<AtomicBool>,
}

impl HelperPermit for HelperThreadPermit {
    fn is_contended(&self) -> bool {
        self.is_call_waiting.load(Ordering::Relaxed) || self.permits.is_cpu_contended()
    }

    fn check_caller(&self) -> Result<()> {
        self.client
            .as_ref()
            .map_or(Ok(()), |client| client.check_may_continue(self.cancel_on_disconnect))
    }
}

impl CallSupervisor {
    /// A call with the permits of `permits`. Without `cancel_on_disconnect`, only the loss of the caller's rights ends it.
    pub fn new(
        permits: CallerPermits,
        client: Option<Arc<RequestClient>>,
        cancel_on_disconnect: bool,
    ) -> Self {
        CallSupervisor {
            permits,
            client,
            cancel_on_disconnect,
            call_permit: RefCell::default(),
            cpu_permit: RefCell::default(),
            had_cpu_permit: Cell::default(),
            slice_end: Cell::new(Instant::now()),
            work_memory: WorkMemory::default(),
            is_waiting_for_memory: OnceCell::new(),
        }
    }

    /// Runs `work` on the current thread. `permit` is for a short call, and streams need none.
    pub fn supervise<T>(self, permit: Option<AdmissionPermit>, work: impl FnOnce() -> T) -> T {
        self.call_permit.replace(permit);
        if !self.permits.has_tenant() {
            self.slice_end.set(Instant::now() + SHORT_CALL_MAX);
        }
        supervision::with_supervisor(Rc::new(self), work)
    }

    fn acquire_cpu(&self) -> Result<()> {
        let is_first = !self.had_cpu_permit.replace(true);
        let cpu_permit = self.wait_for(async { Ok(self.permits.acquire_cpu(is_first).await) })?;
        self.cpu_permit.replace(Some(cpu_permit));
        self.slice_end.set(Instant::now() + TIME_SLICE);
        Ok(())
    }

    fn set_waiting_for_memory(&self, is_waiting: bool) {
        if let Some(flag) = self.is_waiting_for_memory.get() {
            flag.store(is_waiting, Ordering::Relaxed);
        }
    }

    /// Waits for a permit, unless the call has to end.
    fn wait_for<T>(&self, permit: impl Future<Output = Result<T>>) -> Result<T> {
        Handle::current().block_on(async {
            let Some(client) = &self.client else { return permit.await };
            tokio::select! {
                biased;
                permit = permit => permit,
                error = client.wait_for_cancellation(self.cancel_on_disconnect) => Err(error),
            }
        })
    }
}

impl Supervisor for CallSupervisor {
    fn check_cancelled(&self) -> Result<()> {
        self.check_caller_connected()?;
        if Instant::now() >= self.slice_end.get() {
            // Waiting operations get their time slice before this call gets its next one.
            drop((self.call_permit.take(), self.cpu_permit.take()));
            self.acquire_cpu()?;
        }
        Ok(())
    }

    fn admit_long_work(&self) -> Result<()> {
        if self.cpu_permit.borrow().is_none() {
            // The call keeps its permit until it has the CPU permit, so that only a few calls hold large documents.
            self.acquire_cpu()?;
            drop(self.call_permit.take());
        }
        Ok(())
    }

    fn check_still_authorized(&self) -> Result<()> {
        self.client.as_ref().map_or(Ok(()), |client| client.check_token_valid())
    }

    fn check_caller_connected(&self) -> Result<()> {
        self.client
            .as_ref()
            .map_or(Ok(()), |client| client.check_may_continue(self.cancel_on_disconnect))
    }

    fn release_cpu_permit(&self) {
        drop((self.call_permit.take(), self.cpu_permit.take()));
        self.slice_end.set(Instant::now());
    }

    fn acquire_memory(&self, bytes: u64) -> Result<MemoryPermit> {
        let account = self.permits.memory();
        let work = self.client.as_ref().map_or(&self.work_memory, |client| &client.work_memory);
        let grant = match work.try_reserve(account, bytes) {
            Some(grant) => grant,
            None => {
                // An operation that has the memory may be waiting for a CPU permit.
                self.release_cpu_permit();
                // Further threads must not fill the memory meanwhile.
                self.set_waiting_for_memory(true);
                let grant = self.wait_for(work.reserve(account, bytes));
                self.set_waiting_for_memory(false);
                grant?
            }
        };
        Ok(match grant.is_overdraft() {
            true => MemoryPermit::Overdraft(grant),
            false => MemoryPermit::Bytes(grant),
        })
    }

    fn tenant(&self) -> Option<Arc<str>> {
        self.permits.tenant()
    }

    fn try_helper_permit(&self) -> Option<Box<dyn HelperPermit>> {
        // The call gets a CPU permit before its further threads do. So these never hold all permits.
        if self.cpu_permit.borrow().is_none() {
            self.cpu_permit.replace(Some(self.permits.try_acquire_idle_cpu()?));
            self.had_cpu_permit.set(true);
            self.slice_end.set(Instant::now() + TIME_SLICE);
            drop(self.call_permit.take());
        }
        Some(Box::new(HelperThreadPermit {
            _cpu_permit: self.permits.try_acquire_idle_cpu()?,
            permits: self.permits.clone(),
            client: self.client.clone(),
            cancel_on_disconnect: self.cancel_on_disconnect,
            is_call_waiting: self.is_waiting_for_memory.get_or_init(Arc::default).clone(),
        }))
    }
}
