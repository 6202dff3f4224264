//! The configured limits for the current request. A request keeps the limits that were in force when it began.

use crate::config::Limits;

tokio::task_local! {
    /// The limits for the request that the current task handles.
    static LIMITS: Limits;
}

/// Runs `answering` with `limits`.
pub async fn within<F: Future>(limits: Limits, answering: F) -> F::Output {
    LIMITS.scope(limits, answering).await
}

/// The limits for the current request. Routes that are served without [`super::Front`] use the default limits.
pub fn current() -> Limits {
    LIMITS.try_with(Limits::clone).unwrap_or_default()
}
