//! Supervises the call on the current thread. The engine asks it regularly whether a long read may continue.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::unstable::supervision::{
    self, CallerCheck, HelperPermit, MemoryCharge, MemoryClaim, Supervisor,
};
use blockdb::{Code, Error, Result};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::memory::{Claim, MemoryAccount, MemoryGrant, RequestId, THREAD_BYTES, no_room_error};
use super::{AdmissionPermit, CallerPermits, CpuPermits};
use crate::requests::middleware::RequestClient;

/// A call that takes longer shares the processors with other long reads in time slices.
const SHORT_CALL_MAX: Duration = Duration::from_millis(5);
/// How long a call holds a CPU permit. Passing it on costs some 20 microseconds.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// A call for which the memory has no room is refused after this many checks, which are some thousand records.
const CHECKS_WITHOUT_ROOM_MAX: u32 = 64;

thread_local! {
    /// Whether the call on this thread belongs to a transaction that its client keeps open.
    static IS_IN_OPEN_TRANSACTION: Cell<bool> = const { Cell::new(false) };
}

/// Must be called when a call uses a transaction that its client keeps open. A refusal of memory ends this transaction.
/// So it is then a `conflict`, after which clients run their function again.
pub fn note_open_transaction() {
    IS_IN_OPEN_TRANSACTION.set(true);
}

/// A call on a thread for blocking work.
/// Only this thread uses it, so the cells need no lock.
#[derive(Debug)]
pub struct CallSupervisor {
    caller: CallerHandle,
    /// The permit of a short call.
    call_permit: RefCell<Option<AdmissionPermit>>,
    /// The CPU permits that a long call holds during its time slice.
    cpu_permit: RefCell<Option<CpuPermits>>,
    /// Whether the call has had a CPU permit. Its first time slice has priority over later ones.
    had_cpu_permit: Cell<bool>,
    /// When the call has to acquire a CPU permit again.
    slice_end: Cell<Instant>,
    /// The memory of the thread and its buffers, once the call has returned its permit.
    long_call_memory: OnceCell<MemoryGrant>,
    /// How often the call has found no room for this.
    checks_without_room: Cell<u32>,
    /// The memory of the newest large document or page, whose copies may still be in use.
    kept_memory: RefCell<Vec<MemoryCharge>>,
    /// Whether `kept_memory` has changed since the last check.
    is_kept_memory_recent: Cell<bool>,
}

/// What all threads of a call know about its caller.
#[derive(Clone, Debug)]
struct CallerHandle {
    /// The pools from which the call gets its permits.
    permits: CallerPermits,
    /// The account of its request.
    memory: MemoryAccount,
    /// Reports a disconnect or a revoked token. `None` if the call has no client on this node.
    client: Option<Arc<RequestClient>>,
    /// Whether the call ends when its client disconnects.
    cancel_on_disconnect: bool,
    /// Whether the call has begun with a permit. The others are limited in number, as streams are.
    began_as_short_call: bool,
}

impl CallerHandle {
    fn check_connected(&self) -> Result<()> {
        self.client.as_ref().map_or(Ok(()), |it| it.check_may_continue(self.cancel_on_disconnect))
    }

    /// Waits for a permit, unless the call has to end.
    async fn wait_for<T>(&self, permit: impl Future<Output = Result<T>>) -> Result<T> {
        let Some(client) = &self.client else { return permit.await };
        tokio::select! {
            biased;
            permit = permit => permit,
            error = client.wait_for_cancellation(self.cancel_on_disconnect) => Err(error),
        }
    }

    /// Charges memory for the engine. If it has to wait, `before_wait` returns the runtime for that.
    fn charge(
        &self,
        bytes: u64,
        claim: MemoryClaim,
        before_wait: impl FnOnce() -> Option<Handle>,
    ) -> Result<Option<MemoryCharge>> {
        self.memory.check_request_size(bytes)?;
        let can_wait = claim == MemoryClaim::Work;
        let claim = match claim {
            // An import continues without its client, and waits for no reader.
            MemoryClaim::Work if self.began_as_short_call || !self.cancel_on_disconnect => {
                Claim::Work
            }
            MemoryClaim::Work => Claim::StreamedWork,
            MemoryClaim::UnderLock => Claim::UnderLock,
            MemoryClaim::Transaction { held_bytes } => Claim::Transaction { held_bytes },
        };
        let grant = match self.memory.try_charge(claim, bytes) {
            Some(grant) => grant,
            None if !can_wait && IS_IN_OPEN_TRANSACTION.get() => {
                return Err(Error::new(Code::Conflict, no_room_error("this transaction").detail()));
            }
            None => {
                let runtime = can_wait.then(before_wait).flatten();
                let runtime = runtime.ok_or_else(|| no_room_error("this call"))?;
                runtime.block_on(self.wait_for(self.memory.charge(claim, bytes)))?
            }
        };
        Ok(Some(MemoryCharge { is_scarce: grant.is_scarce, grant: Arc::new(grant) }))
    }
}

/// The CPU permit of a further thread of a call.
struct HelperThreadPermit {
    /// Passed on to the next operation when this value is dropped.
    _cpu_permit: CpuPermits,
    caller: CallerHandle,
    /// Set when the thread has got scarce memory. It then leaves the other tasks to the call's own thread.
    is_memory_scarce: AtomicBool,
    /// Lets the thread wait, although it is not one of the runtime.
    runtime: Option<Handle>,
}

impl HelperPermit for HelperThreadPermit {
    fn is_contended(&self) -> bool {
        self.is_memory_scarce.load(Ordering::Relaxed) || self.caller.permits.is_cpu_contended()
    }

    fn check_caller(&self) -> Result<()> {
        self.caller.check_connected()
    }

    fn charge_memory(&self, bytes: u64, claim: MemoryClaim) -> Result<Option<MemoryCharge>> {
        let charge = self.caller.charge(bytes, claim, || self.runtime.clone())?;
        let is_scarce = charge.as_ref().is_some_and(|charge| charge.is_scarce);
        self.is_memory_scarce.fetch_or(is_scarce, Ordering::Relaxed);
        Ok(charge)
    }
}

impl CallSupervisor {
    /// A call with the permits of `permits`. Without `cancel_on_disconnect`, only the loss of the caller's rights ends it.
    pub fn new(
        permits: CallerPermits,
        client: Option<Arc<RequestClient>>,
        cancel_on_disconnect: bool,
    ) -> Self {
        let request = client.as_ref().map_or_else(RequestId::default, |client| client.memory_id);
        let memory = permits.memory().of_request(request);
        CallSupervisor {
            caller: CallerHandle {
                permits,
                memory,
                client,
                cancel_on_disconnect,
                began_as_short_call: false,
            },
            call_permit: RefCell::default(),
            cpu_permit: RefCell::default(),
            had_cpu_permit: Cell::default(),
            slice_end: Cell::new(Instant::now()),
            long_call_memory: OnceCell::new(),
            checks_without_room: Cell::default(),
            kept_memory: RefCell::default(),
            is_kept_memory_recent: Cell::default(),
        }
    }

    /// Runs `work` on the current thread. `permit` is for a short call, and streams need none.
    pub fn supervise<T>(mut self, permit: Option<AdmissionPermit>, work: impl FnOnce() -> T) -> T {
        self.caller.began_as_short_call = permit.is_some();
        self.call_permit.replace(permit);
        IS_IN_OPEN_TRANSACTION.set(false);
        if !self.caller.permits.has_tenant() {
            self.slice_end.set(Instant::now() + SHORT_CALL_MAX);
        }
        supervision::with_supervisor(Rc::new(self), work)
    }

    fn acquire_cpu(&self) -> Result<()> {
        let is_first = !self.had_cpu_permit.replace(true);
        let acquire = async { Ok(self.caller.permits.acquire_cpu(is_first).await) };
        let cpu_permit = Handle::current().block_on(self.caller.wait_for(acquire))?;
        self.cpu_permit.replace(Some(cpu_permit));
        self.slice_end.set(Instant::now() + TIME_SLICE);
        Ok(())
    }

    /// Reserves the memory with which the call may let other calls begin. Returns whether it has this memory.
    fn try_become_long_call(&self) -> bool {
        if !self.caller.began_as_short_call || self.long_call_memory.get().is_some() {
            return true;
        }
        let grant = self.caller.permits.memory().try_charge(Claim::Input, THREAD_BYTES);
        grant.map(|grant| self.long_call_memory.get_or_init(|| grant)).is_some()
    }

    fn return_permits(&self) {
        drop((self.call_permit.take(), self.cpu_permit.take()));
        self.slice_end.set(Instant::now());
    }
}

impl Drop for CallSupervisor {
    fn drop(&mut self) {
        self.caller.memory.pause();
        // A stream has sent its result by now.
        if let Some(client) =
            self.caller.client.as_ref().filter(|_| self.caller.began_as_short_call)
        {
            client.keep_result_memory(self.kept_memory.take());
        }
    }
}

impl Supervisor for CallSupervisor {
    fn check_cancelled(&self) -> Result<()> {
        self.check_caller_connected()?;
        // One large document must not occupy memory for the rest of a long stream.
        if !self.is_kept_memory_recent.take() && !self.caller.began_as_short_call {
            self.kept_memory.take();
        }
        if Instant::now() < self.slice_end.get() {
            return Ok(());
        }
        if self.try_become_long_call() {
            // Waiting operations get their time slice before this call gets its next one.
            drop((self.call_permit.take(), self.cpu_permit.take()));
            return self.acquire_cpu();
        }
        // The call keeps its permit, so that no further one begins. It may be nearly done.
        self.checks_without_room.update(|count| count + 1);
        match self.checks_without_room.get() {
            ..=CHECKS_WITHOUT_ROOM_MAX => Ok(()),
            _ => Err(no_room_error("a long call")),
        }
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
        self.caller.client.as_ref().map_or(Ok(()), |client| client.check_token_valid())
    }

    fn check_caller_connected(&self) -> Result<()> {
        self.caller.check_connected()
    }

    fn caller_check(&self) -> Option<CallerCheck> {
        let client = self.caller.client.clone()?;
        let cancel_on_disconnect = self.caller.cancel_on_disconnect;
        Some(Box::new(move || client.check_may_continue(cancel_on_disconnect)))
    }

    fn release_cpu_permit(&self) {
        self.return_permits();
        self.caller.memory.pause();
    }

    fn charge_memory(&self, bytes: u64, claim: MemoryClaim) -> Result<Option<MemoryCharge>> {
        self.caller.charge(bytes, claim, || {
            // An operation that has the memory may be waiting for a CPU permit.
            self.return_permits();
            Some(Handle::current())
        })
    }

    fn keep_memory(&self, charges: Vec<MemoryCharge>) {
        if let Some(client) = &self.caller.client {
            drop(client.take_result_memory());
            client.has_charged_result.fetch_or(!charges.is_empty(), Ordering::Relaxed);
        }
        self.is_kept_memory_recent.set(true);
        self.kept_memory.replace(charges);
    }

    fn keeps_memory(&self) -> bool {
        !self.kept_memory.borrow().is_empty()
    }

    fn tenant(&self) -> Option<Arc<str>> {
        self.caller.permits.tenant()
    }

    fn try_helper_permit(&self) -> Option<Box<dyn HelperPermit>> {
        // The call gets a CPU permit before its further threads do. So these never hold all permits.
        if self.cpu_permit.borrow().is_none() {
            self.cpu_permit.replace(Some(self.caller.permits.try_acquire_idle_cpu()?));
            self.had_cpu_permit.set(true);
            self.slice_end.set(Instant::now() + TIME_SLICE);
            drop(self.call_permit.take());
        }
        Some(Box::new(HelperThreadPermit {
            _cpu_permit: self.caller.permits.try_acquire_idle_cpu()?,
            caller: self.caller.clone(),
            is_memory_scarce: AtomicBool::new(false),
            runtime: Handle::try_current().ok(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Limits;
    use crate::requests::admission::PermitPools;

    #[test]
    fn a_stream_returns_the_memory_for_a_large_document_that_it_has_passed() {
        let permits = PermitPools::new(&Limits::default(), 0).for_tenant(None);
        let stream = CallSupervisor::new(permits, None, false);
        stream.slice_end.set(Instant::now() + Duration::from_secs(24 * 3600));
        stream
            .keep_memory(Vec::from_iter(stream.charge_memory(1 << 20, MemoryClaim::Work).unwrap()));
        stream.check_cancelled().unwrap();
        assert!(stream.keeps_memory());
        stream.check_cancelled().unwrap();
        assert!(!stream.keeps_memory());
    }
}
