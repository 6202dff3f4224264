//! Connects blocking code with asynchronous code.

use std::panic::resume_unwind;
use std::thread;

use blockdb::unstable::system::check_runtime_fds_not_closed;
use blockdb::{Code, Error, Result};
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;

/// Runs `work` on a thread that may wait for a disk. It is completed even if the future is dropped.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let to_error = |error| Error::new(Code::Internal, format!("a blocking task failed: {error}"));
    spawn_blocking(work).await.map_err(to_error)?
}

/// Runs the future that `make_future` returns, and waits for its result. It gets a runtime and a thread of its own, so
/// the caller may belong to another runtime.
pub fn block_on<T: Send, F: Future<Output = Result<T>>>(
    make_future: impl FnOnce() -> F + Send,
) -> Result<T> {
    on_own_thread(|| {
        let runtime = new_runtime()?;
        let result = runtime.block_on(make_future());
        // The lookup of a name can continue long after the time limit of its request.
        runtime.shutdown_background();
        result
    })
}

/// A runtime for a value whose callers block. It keeps connections between their calls.
#[derive(Debug)]
pub(crate) struct BlockingRuntime(Option<Runtime>);

impl BlockingRuntime {
    pub fn new() -> Result<BlockingRuntime> {
        new_runtime().map(|runtime| BlockingRuntime(Some(runtime)))
    }

    /// Runs the future that `make_future` returns, and waits for its result.
    pub fn block_on<T: Send, F: Future<Output = Result<T>>>(
        &self,
        make_future: impl FnOnce() -> F + Send,
    ) -> Result<T> {
        let runtime = self.0.as_ref().expect("only `drop` takes the runtime");
        on_own_thread(|| runtime.block_on(make_future()))
    }
}

impl Drop for BlockingRuntime {
    fn drop(&mut self) {
        // The caller's thread may belong to another runtime, and must not wait for this one.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// A runtime without threads of its own.
pub(crate) fn new_runtime() -> Result<Runtime> {
    let runtime = check_runtime_fds_not_closed()
        .and_then(|()| Builder::new_current_thread().enable_all().build());
    runtime.map_err(|error| start_error("runtime", &error))
}

/// Runs `work` on a new thread, and waits for its result.
///
/// The caller's thread may belong to a runtime, where no other one can run. Or it may belong to `blockdb::api::calls`,
/// which repeats a call after each wait, and so allows only one request to a server.
pub(crate) fn on_own_thread<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    thread::scope(|scope| {
        let spawned_thread = thread::Builder::new().spawn_scoped(scope, work);
        let spawned_thread = spawned_thread.map_err(|error| start_error("thread", &error))?;
        spawned_thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn start_error(resource: &str, error: &std::io::Error) -> Error {
    Error::new(Code::Unavailable, format!("cannot start a {resource}: {error}"))
}
