//! Ends a statement when its time is over, or when the client cancels it.

use std::future::Future;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::failure::{SqlError, SqlResult, sqlstate};

/// The time limit of one request, and the signal to cancel it.
pub struct RequestControl {
    timeout: Duration,
    deadline: Instant,
    pub cancel_token: CancellationToken,
    query_runtime: Handle,
}

impl RequestControl {
    pub fn new(timeout: Duration, query_runtime: Handle) -> RequestControl {
        RequestControl {
            timeout,
            deadline: Instant::now() + timeout,
            cancel_token: CancellationToken::new(),
            query_runtime,
        }
    }

    /// Waits for `work`, unless the request ends before.
    pub async fn wait_unless_cancelled<T>(
        &self,
        work: impl Future<Output = SqlResult<T>>,
    ) -> SqlResult<T> {
        tokio::select! {
            biased;
            () = self.cancel_token.cancelled() => {
                Err(SqlError::new(sqlstate::CANCELED, "the statement was canceled by the client"))
            }
            () = sleep_until(self.deadline) => {
                let message = format!(
                    "the statement has exceeded its time limit of {} ms; narrow it with WHERE or \
                     LIMIT, or raise --timeout or statement_timeout",
                    self.timeout.as_millis()
                );
                Err(SqlError::new(sqlstate::CANCELED, message))
            }
            outcome = work => outcome,
        }
    }

    /// Runs `work` on the threads for queries. It is dropped if the request ends before. A panic becomes an error.
    pub async fn run_on_query_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = SqlResult<T>> + Send + 'static,
    ) -> SqlResult<T> {
        let task = self.query_runtime.spawn(work);
        let _abort = AbortOnDrop(task.abort_handle());
        self.wait_unless_cancelled(async { task.await? }).await
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
