//! Supervises the call on the current thread. The engine asks it regularly whether a long read may continue.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::Result;
use blockdb::unstable::supervision::{
    self, CallerCheck, DecodingTurn, HelperPermit, MemoryPermit, MemoryReservation, Supervisor,
};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::memory::{LONG_CALL_BYTES, MemoryGrant, MemoryUse, WorkMemory, no_room_error};
use super::{AdmissionPermit, CallerPermits, CpuPermits};
use crate::requests::middleware::RequestClient;

/// A call that takes longer shares the processors with other long reads in time slices.
const SHORT_CALL_MAX: Duration = Duration::from_millis(5);
/// How long a call holds a CPU permit. Passing it on costs some 20 microseconds.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// A call for which the memory has no room is refused after this many checks, which are some thousand records.
const CHECKS_WITHOUT_ROOM_MAX: u32 = 64;
/// A document is in memory as a compressed frame, as a frame, and as a part of a response.
const DOCUMENT_COPIES: u64 = 3;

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
    /// Whether the call has begun with a permit. The others are limited in number, as streams are.
    began_as_short_call: bool,
    /// The memory of the thread and its buffers, once the call has returned its permit.
    long_call_memory: OnceCell<MemoryGrant>,
    /// How often the call has found no room for this.
    checks_without_room: Cell<u32>,
    /// The memory for the largest document so far.
    document_memory: RefCell<Option<Arc<MemoryGrant>>>,
    /// The memory of the result, such as a page.
    result_memory: RefCell<Option<Box<dyn Any>>>,
    /// The size of the documents for which this memory is enough.
    counted_document_bytes: Cell<u64>,
    /// Whether the call has read a large document since the last check.
    has_recent_document: Cell<bool>,
    /// The documents that the call kept when it began to wait for a lock.
    kept_documents: RefCell<Vec<MemoryGrant>>,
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
    /// Lets the thread wait, although it is not one of the runtime.
    runtime: Option<Handle>,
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

    fn admit_decoding(&self, bytes: u64) -> Result<Option<DecodingTurn>> {
        let turn = self.permits.memory().decoding_turns().take(bytes);
        Ok(self.runtime.as_ref().map(|runtime| Box::new(runtime.block_on(turn)) as DecodingTurn))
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
            began_as_short_call: false,
            long_call_memory: OnceCell::new(),
            checks_without_room: Cell::default(),
            document_memory: RefCell::default(),
            result_memory: RefCell::default(),
            counted_document_bytes: Cell::default(),
            has_recent_document: Cell::default(),
            kept_documents: RefCell::default(),
            is_waiting_for_memory: OnceCell::new(),
        }
    }

    /// Runs `work` on the current thread. `permit` is for a short call, and streams need none.
    pub fn supervise<T>(mut self, permit: Option<AdmissionPermit>, work: impl FnOnce() -> T) -> T {
        self.began_as_short_call = permit.is_some();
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

    /// Reserves the memory with which the call may let other calls begin. Returns whether it has this memory.
    fn try_become_long_call(&self) -> bool {
        if !self.began_as_short_call || self.long_call_memory.get().is_some() {
            return true;
        }
        let grant = self.permits.memory().try_reserve(MemoryUse::LongCall, LONG_CALL_BYTES);
        grant.map(|grant| self.long_call_memory.get_or_init(|| grant)).is_some()
    }

    fn work_memory(&self) -> &WorkMemory {
        self.client.as_ref().map_or(&self.work_memory, |client| &client.work_memory)
    }

    /// Counts the thread of a call that is going to wait for memory, and the `held_bytes` that it has already.
    fn count_as_waiting(&self, held_bytes: u64) -> Result<MemoryGrant> {
        let bytes = held_bytes.max(LONG_CALL_BYTES);
        let grant = self.permits.memory().try_reserve(MemoryUse::Waiting, bytes);
        grant.ok_or_else(|| no_room_error("this call"))
    }

    /// Returns the memory for documents. The result is the size of the largest one.
    fn release_document_memory(&self) -> u64 {
        self.document_memory.take();
        self.counted_document_bytes.take()
    }

    /// Waits for `grant`, unless the call has to end.
    fn wait_for_memory<T>(&self, grant: impl Future<Output = Result<T>>) -> Result<T> {
        // An operation that has the memory may be waiting for a CPU permit.
        self.release_cpu_permit();
        // Further threads must not fill the memory meanwhile.
        self.set_waiting_for_memory(true);
        let grant = self.wait_for(grant);
        self.set_waiting_for_memory(false);
        grant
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
        // One large document must not occupy memory for the rest of a long stream.
        if !self.has_recent_document.take() && !self.began_as_short_call {
            self.release_document_memory();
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
        self.client.as_ref().map_or(Ok(()), |client| client.check_token_valid())
    }

    fn check_caller_connected(&self) -> Result<()> {
        self.client
            .as_ref()
            .map_or(Ok(()), |client| client.check_may_continue(self.cancel_on_disconnect))
    }

    fn caller_check(&self) -> Option<CallerCheck> {
        let (client, cancel_on_disconnect) = (self.client.clone()?, self.cancel_on_disconnect);
        Some(Box::new(move || client.check_may_continue(cancel_on_disconnect)))
    }

    fn release_cpu_permit(&self) {
        drop((self.call_permit.take(), self.cpu_permit.take()));
        self.slice_end.set(Instant::now());
    }

    fn begin_lock_wait(&self) {
        self.release_cpu_permit();
        // The holder of the lock may need the room, or the overdraft. Only one copy of the document is left by now.
        let bytes = self.release_document_memory();
        if bytes > 0 {
            self.kept_documents.borrow_mut().push(self.permits.memory().count_waiting(bytes));
        }
    }

    fn acquire_memory(&self, bytes: u64) -> Result<MemoryPermit> {
        let (work, account) = (self.work_memory(), self.permits.memory());
        let grant = match work.try_reserve(account, bytes) {
            Some(grant) => grant,
            None => {
                let _waiting = self.count_as_waiting(0)?;
                self.wait_for_memory(work.reserve(account, bytes))?
            }
        };
        Ok(match grant.is_overdraft() {
            true => MemoryPermit::Overdraft(grant),
            false => MemoryPermit::Bytes(grant),
        })
    }

    fn keep_memory(&self, memory: MemoryReservation) {
        if self.began_as_short_call {
            self.result_memory.replace(Some(Box::new(memory)));
        }
    }

    fn count_document(&self, bytes: u64) -> Result<()> {
        self.has_recent_document.set(true);
        if bytes <= self.counted_document_bytes.get() {
            return Ok(());
        }
        let (work, account) = (self.work_memory(), self.permits.memory());
        let copies_bytes = DOCUMENT_COPIES * bytes;
        self.release_document_memory();
        // A stream depends on its client, so it must not hold the overdraft.
        let is_stream = !self.began_as_short_call;
        let grant = match is_stream {
            true => account.try_reserve(MemoryUse::StreamedDocument, copies_bytes).map(Arc::new),
            false => work.try_reserve(account, copies_bytes),
        };
        let grant = match grant {
            Some(grant) => grant,
            None => {
                let _waiting = self.count_as_waiting(bytes)?;
                self.wait_for_memory(async {
                    match is_stream {
                        true => {
                            let purpose = MemoryUse::StreamedDocument;
                            account.reserve_in_time(purpose, copies_bytes).await.map(Arc::new)
                        }
                        false => work.reserve(account, copies_bytes).await,
                    }
                })?
            }
        };
        self.document_memory.replace(Some(grant));
        self.counted_document_bytes.set(bytes);
        Ok(())
    }

    fn admit_decoding(&self, bytes: u64) -> Result<Option<DecodingTurn>> {
        let turns = self.permits.memory().decoding_turns();
        let turn = match turns.try_take(bytes) {
            Some(turn) => turn,
            None => {
                // The holder of the turn may need a CPU permit.
                drop(self.cpu_permit.take());
                if self.try_become_long_call() {
                    self.release_cpu_permit();
                }
                self.wait_for(async { Ok(turns.take(bytes).await) })?
            }
        };
        Ok(Some(Box::new(turn)))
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
            runtime: Handle::try_current().ok(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Limits;
    use crate::requests::admission::PermitPools;

    const DOCUMENT_BYTES: u64 = 11 << 20;

    #[test]
    fn calls_that_wait_for_a_lock_leave_the_memory_for_documents_to_its_holder() {
        let permits = PermitPools::new(&Limits::default(), 0).for_tenant_name(Some("acme"));
        let waiters = [(); 2].map(|()| {
            let mut call = CallSupervisor::new(permits.clone(), None, false);
            call.began_as_short_call = true;
            call.count_document(DOCUMENT_BYTES).unwrap();
            call
        });
        let holder_grant = || permits.memory().try_reserve(MemoryUse::Work, 3 * DOCUMENT_BYTES);
        assert!(holder_grant().is_none());
        waiters.iter().for_each(Supervisor::begin_lock_wait);
        assert!(!holder_grant().unwrap().is_overdraft());
    }

    #[test]
    fn a_stream_returns_the_memory_for_a_large_document_that_it_has_passed() {
        let permits = PermitPools::new(&Limits::default(), 0).for_tenant_name(Some("acme"));
        let stream = CallSupervisor::new(permits.clone(), None, false);
        stream.slice_end.set(Instant::now() + Duration::from_secs(24 * 3600));
        stream.count_document(DOCUMENT_BYTES).unwrap();
        let has_room = || {
            permits.memory().try_reserve(MemoryUse::StreamedDocument, 3 * DOCUMENT_BYTES).is_some()
        };
        stream.check_cancelled().unwrap();
        assert!(!has_room());
        stream.check_cancelled().unwrap();
        assert!(has_room());
    }
}
