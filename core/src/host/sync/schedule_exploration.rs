//! The types of `sync`, implemented with shuttle. Shuttle runs one thread at a time in the order of a
//! schedule, and reports a schedule in which no thread can continue. These types only work inside
//! [`explore_schedules`](crate::schedules::explore_schedules).

#![allow(missing_docs)] // Names and behaviour are those of the replaced types.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, PoisonError, TryLockError};
use std::time::Duration;

pub use arc_swap::Guard;
pub use shuttle::sync::{RwLockReadGuard, RwLockWriteGuard, atomic};
pub use shuttle::{thread, thread_local};

/// A mutex without poisoning.
#[derive(Debug, Default)]
pub struct Mutex<T>(shuttle::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub fn new(value: T) -> Self {
        Mutex(shuttle::sync::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.guard(self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(self.guard(guard)),
            Err(TryLockError::Poisoned(poisoned)) => Some(self.guard(poisoned.into_inner())),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn into_inner(self) -> T {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    fn guard<'a>(&'a self, guard: shuttle::sync::MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        MutexGuard { mutex: &self.0, guard: Some(guard) }
    }
}

/// The guard of a [`Mutex`]. The inner guard is missing while a condition variable waits.
#[derive(Debug)]
pub struct MutexGuard<'a, T> {
    /// Lets `Condvar::wait_for` take the lock again.
    mutex: &'a shuttle::sync::Mutex<T>,
    /// `None` only during a wait on a condition variable.
    guard: Option<shuttle::sync::MutexGuard<'a, T>>,
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.guard.as_ref().expect("held outside a wait")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.guard.as_mut().expect("held outside a wait")
    }
}

/// A condition variable.
#[derive(Debug, Default)]
pub struct Condvar(shuttle::sync::Condvar);

impl Condvar {
    pub fn new() -> Self {
        Condvar::default()
    }

    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        let inner_guard = guard.guard.take().expect("held outside a wait");
        let reacquired_guard = self.0.wait(inner_guard).unwrap_or_else(PoisonError::into_inner);
        guard.guard = Some(reacquired_guard);
    }

    /// Shuttle does not simulate time. So a wait with a timeout returns as soon as the other threads
    /// have run, which condition variables may do. The simulated clock advances when it is read.
    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, _: Duration) {
        drop(guard.guard.take());
        thread::yield_now();
        guard.guard = Some(guard.mutex.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub fn notify_one(&self) {
        self.0.notify_one();
    }

    pub fn notify_all(&self) {
        self.0.notify_all();
    }
}

/// A readers-writer lock without poisoning.
#[derive(Debug, Default)]
pub struct RwLock<T>(shuttle::sync::RwLock<T>);

impl<T> RwLock<T> {
    pub fn new(value: T) -> Self {
        RwLock(shuttle::sync::RwLock::new(value))
    }

    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn try_read(&self) -> Option<RwLockReadGuard<'_, T>> {
        match self.0.try_read() {
            Ok(guard) => Some(guard),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A shared pointer. Each use is one step, and other threads can run before it.
#[derive(Debug, Default)]
pub struct ArcSwap<T>(SchedulePoint, arc_swap::ArcSwap<T>);

impl<T> ArcSwap<T> {
    pub fn new(value: Arc<T>) -> Self {
        ArcSwap(SchedulePoint::default(), arc_swap::ArcSwap::new(value))
    }

    pub fn from_pointee(value: T) -> Self {
        ArcSwap::new(Arc::new(value))
    }

    pub fn load(&self) -> Guard<Arc<T>> {
        self.0.allow_switch();
        self.1.load()
    }

    pub fn load_full(&self) -> Arc<T> {
        self.0.allow_switch();
        self.1.load_full()
    }

    pub fn store(&self, value: Arc<T>) {
        self.0.allow_switch();
        self.1.store(value);
    }
}

/// A shared pointer that can be empty.
#[derive(Debug, Default)]
pub struct ArcSwapOption<T>(SchedulePoint, arc_swap::ArcSwapOption<T>);

impl<T> ArcSwapOption<T> {
    pub fn empty() -> Self {
        ArcSwapOption(SchedulePoint::default(), arc_swap::ArcSwapOption::empty())
    }

    pub fn load(&self) -> Guard<Option<Arc<T>>> {
        self.0.allow_switch();
        self.1.load()
    }

    pub fn load_full(&self) -> Option<Arc<T>> {
        self.0.allow_switch();
        self.1.load_full()
    }

    pub fn store(&self, value: Option<Arc<T>>) {
        self.0.allow_switch();
        self.1.store(value);
    }
}

/// A point at which the schedule can switch to another thread.
#[derive(Debug, Default)]
struct SchedulePoint(atomic::AtomicUsize);

impl SchedulePoint {
    fn allow_switch(&self) {
        self.0.load(atomic::Ordering::SeqCst);
    }
}
