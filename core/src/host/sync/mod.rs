//! Synchronisation for the engine: mutexes, condition variables, atomics, shared pointers, threads.
//! Modules whose threads depend on each other must use only these.
//!
//! In ordinary builds this module re-exports the types of [`super::locks`], arc-swap and the standard
//! library. In a build with `cfg(schedule_exploration)` (`cargo xtask test --only schedules`),
//! `schedule_exploration.rs` implements the same names with shuttle. Shuttle decides which thread runs. So tests try thousands of
//! schedules of the whole engine, and a seed repeats each of them.

#[cfg(all(test, schedule_exploration))]
mod schedule_exploration;
#[cfg(all(test, schedule_exploration))]
pub use schedule_exploration::*;

#[cfg(not(all(test, schedule_exploration)))]
pub use std::sync::{RwLockReadGuard, RwLockWriteGuard, atomic};
#[cfg(not(all(test, schedule_exploration)))]
pub use std::{thread, thread_local};

#[cfg(not(all(test, schedule_exploration)))]
pub use arc_swap::{ArcSwap, ArcSwapOption, Guard};

#[cfg(not(all(test, schedule_exploration)))]
pub use super::locks::{Condvar, Mutex, MutexGuard, RwLock};
