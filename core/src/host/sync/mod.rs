//! Synchronisation for the engine: mutexes, condition variables, atomics, shared pointers, threads.
//! Modules whose threads depend on each other must use only these.
//!
//! In ordinary builds this module re-exports the types of parking_lot, arc-swap and the standard
//! library, and has its own [`Condvar`]. In a build with `cfg(explored)` (`cargo xtask test --only schedules`),
//! `explored.rs` implements the same names with shuttle. Shuttle decides which thread runs. So tests try thousands of
//! schedules of the whole engine, and a seed repeats each of them.

#[cfg(not(all(test, explored)))]
mod condvar;
#[cfg(all(test, explored))]
mod explored;
#[cfg(all(test, explored))]
pub use explored::*;

#[cfg(not(all(test, explored)))]
pub use std::{sync::atomic, thread, thread_local};

#[cfg(not(all(test, explored)))]
pub use arc_swap::{ArcSwap, ArcSwapOption, Guard};
#[cfg(not(all(test, explored)))]
pub use condvar::Condvar;
#[cfg(not(all(test, explored)))]
pub use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
