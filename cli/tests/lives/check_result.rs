//! The failure of a life, which is one simulated history of a database over years.

use std::panic::Location;

/// The result of a step or a check.
pub type CheckResult<T = ()> = Result<T, Failure>;

/// A broken promise, or an error that the model does not expect.
#[derive(Debug)]
pub struct Failure(pub String);

impl<E: std::error::Error> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Self {
        Failure(format!("unexpected error at {}: {error}", Location::caller()))
    }
}

/// Ends the life with a message, unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {{
        let is_satisfied: bool = $condition;
        if !is_satisfied {
            return Err($crate::check_result::Failure(format!($($message)+)));
        }
    }};
}
pub(crate) use ensure;
