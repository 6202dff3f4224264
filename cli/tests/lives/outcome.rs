//! The failure of a life.

use std::panic::Location;

/// The result of a step or a check.
pub type Outcome<T = ()> = Result<T, Failure>;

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
macro_rules! require {
    ($condition:expr, $($message:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err($crate::outcome::Failure(format!($($message)+)));
        }
    }};
}
pub(crate) use require;
