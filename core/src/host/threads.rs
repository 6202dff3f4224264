//! Starting threads, as a trait: a process can be at its limit of threads, and a test decides when it is.

use std::fmt::Debug;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Scope, ScopedJoinHandle};

use super::sync::thread::{self, JoinHandle};
use crate::error::{Code, Error};

/// Starts threads.
pub trait ThreadSpawner: Send + Sync + Debug {
    /// Runs `body` on a new thread of that name. The error is the system's.
    fn start(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>>;

    /// Like [`ThreadSpawner::start`], for a thread that ends with `scope`.
    fn start_scoped<'scope>(
        &self,
        scope: &'scope Scope<'scope, '_>,
        name: &str,
        body: Box<dyn FnOnce() + Send + 'scope>,
    ) -> io::Result<ScopedJoinHandle<'scope, ()>> {
        std::thread::Builder::new().name(name.to_owned()).spawn_scoped(scope, body)
    }

    /// The number of threads of this process that can run at the same time.
    fn cpu_count(&self) -> usize {
        // Finding the number takes several reads of files. A lock around it could stay held in the child of a `fork`.
        static CACHED_COUNT: AtomicUsize = AtomicUsize::new(0);
        if CACHED_COUNT.load(Ordering::Relaxed) == 0 {
            let count = std::thread::available_parallelism().map_or(1, usize::from);
            CACHED_COUNT.store(count, Ordering::Relaxed);
        }
        CACHED_COUNT.load(Ordering::Relaxed)
    }
}

/// Threads of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealThreads;

impl ThreadSpawner for RealThreads {
    fn start(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        thread::Builder::new().name(name.to_owned()).spawn(body)
    }
}

/// The error of a call that needs the thread `name`, which the system refused to start.
pub fn spawn_error(name: &str, cause: &io::Error) -> Error {
    Error::new(
        Code::Unavailable,
        format!(
            "cannot start the thread {name}: {cause}; raise the limit of threads (ulimit -u, or the limit \
             of tasks of the service or container), or end other threads"
        ),
    )
}
