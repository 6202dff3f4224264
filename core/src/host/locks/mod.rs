//! Mutexes, readers-writer locks and condition variables that are safe in a program that forks. They have no poisoning,
//! and no thread starves.
//!
//! They are built on the standard library, whose locks keep all their state in themselves and in the kernel. The crate
//! parking_lot keeps all waiting threads in one table of the process, with pointers to their thread-local memory. A forked
//! child inherits this table without the threads, and the system reuses their memory. The child can then hang or crash
//! when one of its own threads waits, also for a lock of its own.

mod condvar;
mod mutex;
mod rw_lock;
mod turnstile;

pub use condvar::Condvar;
pub use mutex::{Mutex, MutexGuard};
pub use rw_lock::RwLock;
