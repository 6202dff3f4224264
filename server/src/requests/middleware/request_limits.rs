//! The configured limits for the current request. A request keeps the limits that were in force when it began.

use crate::config::Limits;

tokio::task_local! {
    /// The limits for the request that the current task handles.
    static LIMITS: Limits;
}

/// Runs `handler` with `limits`.
pub fn run_with_limits<F: Future>(limits: Limits, handler: F) -> impl Future<Output = F::Output> {
    LIMITS.scope(limits, handler)
}

/// The limits for the current request. Routes that are served without [`super::Middleware`] use the default limits.
pub fn current() -> Limits {
    LIMITS.try_with(Limits::clone).unwrap_or_default()
}
