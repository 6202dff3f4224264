//! Supervises the call on the current thread. The engine asks it regularly whether a long read may continue.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use blockdb::Result;
use blockdb::hosting::supervision::{self, MemoryPermit, SpareTurn, Supervisor};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::{CpuPermits, Permit, Share, Use};
use crate::requests::front::Presence;

/// A call that takes longer shares the processors with other long reads in time slices.
const SHORT: Duration = Duration::from_millis(5);
/// How long a call holds a CPU permit. Passing it on costs some 20 microseconds.
const TURN: Duration = Duration::from_millis(10);

/// A call on a thread for blocking work.
/// Only this thread uses it, so the cells need no lock.
#[derive(Debug)]
pub struct Running {
    /// The pools from which the call gets its permits.
    share: Share,
    /// Reports a disconnect or a revoked token. `None` if the call has no client on this node.
    presence: Option<Arc<Presence>>,
    /// Whether the call ends when its client disconnects.
    ends_with_client: bool,
    /// The permit of a short call.
    permit: RefCell<Option<Permit>>,
    /// The CPU permits that a long call holds during its time slice.
    turn: RefCell<Option<CpuPermits>>,
    /// Whether the call has had a CPU permit. Its first time slice has priority over later ones.
    had_turn: Cell<bool>,
    /// When the call has to acquire a CPU permit again.
    until: Cell<Instant>,
    /// The permit for large memory, while a part of the call holds it. Further parts share it.
    memory: RefCell<Weak<Permit>>,
    /// Tells the further threads of the call that it waits for memory. Most calls have none.
    is_waiting: OnceCell<Arc<AtomicBool>>,
}

/// The CPU permit of a further thread of a call.
struct Spare {
    /// Passed on to the next operation when this value is dropped.
    _turn: CpuPermits,
    /// Shows whether other operations wait for a CPU permit.
    share: Share,
    /// The client of the call, as in `Running`.
    presence: Option<Arc<Presence>>,
    /// Whether the thread stops when this client disconnects.
    ends_with_client: bool,
    /// Set by the call's own thread while it waits for memory. This thread then returns its permit.
    is_call_waiting: Arc<AtomicBool>,
}

impl SpareTurn for Spare {
    fn is_wanted(&self) -> bool {
        self.is_call_waiting.load(Ordering::Relaxed) || self.share.are_turns_scarce()
    }

    fn check_caller(&self) -> Result<()> {
        self.presence.as_ref().map_or(Ok(()), |presence| presence.check(self.ends_with_client))
    }
}

impl Running {
    /// A call with the permits of `share`. Without `ends_with_client`, only the loss of the caller's rights ends it.
    pub fn new(share: Share, presence: Option<Arc<Presence>>, ends_with_client: bool) -> Self {
        Running {
            share,
            presence,
            ends_with_client,
            permit: RefCell::default(),
            turn: RefCell::default(),
            had_turn: Cell::default(),
            until: Cell::new(Instant::now()),
            memory: RefCell::default(),
            is_waiting: OnceCell::new(),
        }
    }

    /// Runs `work` on the current thread. `permit` is for a short call, and streams need none.
    pub fn supervise<T>(self, permit: Option<Permit>, act: impl FnOnce() -> T) -> T {
        self.permit.replace(permit);
        if !self.share.is_of_tenant() {
            self.until.set(Instant::now() + SHORT);
        }
        supervision::under(Rc::new(self), act)
    }

    fn take_turn(&self) -> Result<()> {
        let is_first = !self.had_turn.replace(true);
        let turn = self.wait_for(async { Ok(self.share.take_turn(is_first).await) })?;
        self.turn.replace(Some(turn));
        self.until.set(Instant::now() + TURN);
        Ok(())
    }

    fn note_waiting(&self, is_waiting: bool) {
        if let Some(shared) = self.is_waiting.get() {
            shared.store(is_waiting, Ordering::Relaxed);
        }
    }

    /// Waits for a permit, unless the call has to end.
    fn wait_for<T>(&self, permit: impl Future<Output = Result<T>>) -> Result<T> {
        Handle::current().block_on(async {
            let Some(presence) = &self.presence else { return permit.await };
            tokio::select! {
                biased;
                permit = permit => permit,
                error = presence.ended(self.ends_with_client) => Err(error),
            }
        })
    }
}

impl Supervisor for Running {
    fn check(&self) -> Result<()> {
        self.check_caller()?;
        if Instant::now() >= self.until.get() {
            // Waiting operations get their time slice before this call gets its next one.
            drop((self.permit.take(), self.turn.take()));
            self.take_turn()?;
        }
        Ok(())
    }

    fn begin_long_work(&self) -> Result<()> {
        if self.turn.borrow().is_none() {
            // The call keeps its permit until it has the CPU permit, so that only a few calls hold large documents.
            self.take_turn()?;
            drop(self.permit.take());
        }
        Ok(())
    }

    fn check_rights(&self) -> Result<()> {
        self.presence.as_ref().map_or(Ok(()), |presence| presence.check_rights())
    }

    fn check_caller(&self) -> Result<()> {
        self.presence.as_ref().map_or(Ok(()), |presence| presence.check(self.ends_with_client))
    }

    fn rest(&self) {
        drop((self.permit.take(), self.turn.take()));
        self.until.set(Instant::now());
    }

    fn take_memory(&self) -> Result<MemoryPermit> {
        let held = self.memory.borrow().upgrade();
        if let Some(permit) = held {
            return Ok(permit);
        }
        // An operation that has the memory may be waiting for a CPU permit.
        self.rest();
        // Further threads must not fill the memory meanwhile.
        self.note_waiting(true);
        let permit = self.wait_for(self.share.take(Use::Memory));
        self.note_waiting(false);
        let permit = Arc::new(permit?);
        self.memory.replace(Arc::downgrade(&permit));
        Ok(permit)
    }

    fn tenant(&self) -> Option<Arc<str>> {
        self.share.tenant()
    }

    fn spare_turn(&self) -> Option<Box<dyn SpareTurn>> {
        // The call gets a CPU permit before its further threads do. So these never hold all permits.
        if self.turn.borrow().is_none() {
            self.turn.replace(Some(self.share.try_take_idle_turn()?));
            self.had_turn.set(true);
            self.until.set(Instant::now() + TURN);
            drop(self.permit.take());
        }
        Some(Box::new(Spare {
            _turn: self.share.try_take_idle_turn()?,
            share: self.share.clone(),
            presence: self.presence.clone(),
            ends_with_client: self.ends_with_client,
            is_call_waiting: self.is_waiting.get_or_init(Arc::default).clone(),
        }))
    }
}
