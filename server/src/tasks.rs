//! Starts tasks of tokio without their types. The compiler generates tokio's code for a task again for each type of
//! future, closure and result. The server has several hundred, so it passes all of them in boxes, and needs this code
//! twice.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use blockdb::{Code, Error, Result};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};

/// A result without its type.
pub type TypeErasedResult = Box<dyn Any + Send>;

/// A running task with the result `T`, like a [`JoinHandle`]. Dropping it does not end the task.
#[derive(Debug)]
pub struct Task<T>(JoinHandle<TypeErasedResult>, PhantomData<fn() -> T>);

impl<T> Task<T> {
    /// Ends the task at its next `await`. A blocking one runs to its end if it has begun.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// Whether awaiting the task would return at once.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T: 'static> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map_ok(downcast_result)
    }
}

/// Hides the type of a result.
pub fn erase_type<T: Send + 'static>(result: T) -> TypeErasedResult {
    Box::new(result)
}

/// The opposite of [`erase_type`].
pub fn downcast_result<T: 'static>(result: TypeErasedResult) -> T {
    *result.downcast().expect("a result is restored to the type that it had")
}

/// Runs `future` on the current runtime.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
    spawn_on(&Handle::current(), future)
}

/// Runs `future` on `runtime`.
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    let future: BoxFuture<'static, TypeErasedResult> = Box::pin(future.map(erase_type));
    Task(runtime.spawn(future), PhantomData)
}

/// Runs `work` on a thread for blocking work of the current runtime.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    let work: Box<dyn FnOnce() -> TypeErasedResult + Send> = Box::new(|| erase_type(work()));
    Task(tokio::task::spawn_blocking(work), PhantomData)
}

/// Runs `work` on a thread that may wait for the disk. `description` names it in the error after a panic.
pub async fn run_blocking<T: Send + 'static>(
    description: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    spawn_blocking(work)
        .await
        .map_err(|_| Error::new(Code::Internal, format!("{description} panicked")))?
}

/// A flag that stops blocking work. It is set when its owner is dropped, because a blocking task cannot be aborted.
#[derive(Default)]
pub struct StopOnDrop(pub Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_returns_its_result_its_panic_or_its_abortion() {
        assert_eq!(spawn(async { 7 }).await.unwrap(), 7);
        assert_eq!(spawn_blocking(|| "seven").await.unwrap(), "seven");
        assert!(spawn_blocking::<()>(|| panic!("on purpose")).await.unwrap_err().is_panic());
        let endless = spawn(std::future::pending::<()>());
        endless.abort();
        assert!(endless.await.unwrap_err().is_cancelled());
    }
}
