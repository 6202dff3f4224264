//! Ends a statement when its time is over, or when the client cancels it.

use std::future::Future;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::failure::{Failure, Outcome, state};

/// The time limit of one request, and the signal to cancel it.
pub struct Watch {
    limit: Duration,
    deadline: Instant,
    pub cancel: CancellationToken,
    queries: Handle,
}

impl Watch {
    pub fn new(limit: Duration, queries: Handle) -> Watch {
        Watch { limit, deadline: Instant::now() + limit, cancel: CancellationToken::new(), queries }
    }

    /// Waits for `work`, unless the request ends before.
    pub async fn wait<T>(&self, work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => {
                Err(Failure::new(state::CANCELED, "the statement was canceled by the client"))
            }
            () = sleep_until(self.deadline) => {
                let message = format!(
                    "the statement has exceeded its time limit of {} ms; narrow it with WHERE or \
                     LIMIT, or raise --timeout or statement_timeout",
                    self.limit.as_millis()
                );
                Err(Failure::new(state::CANCELED, message))
            }
            outcome = work => outcome,
        }
    }

    /// Runs `work` on the threads for queries. It is dropped if the request ends before. A panic becomes an error.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Outcome<T>> + Send + 'static,
    ) -> Outcome<T> {
        let task = self.queries.spawn(work);
        let _abort = AbortOnDrop(task.abort_handle());
        self.wait(async { task.await? }).await
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
