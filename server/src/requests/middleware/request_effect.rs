//! What it means for a request that the server gives it up while it may be running.

use axum::http::Request;
use blockdb::Error;

use super::{RequestClass, RequestKind};

/// Whether a request writes records, and whether a repetition could store them twice.
#[derive(Clone, Copy, Debug)]
pub enum RequestEffect {
    /// It writes no records.
    NoWrite,
    /// A write without an `Idempotency-Key`. A gRPC client knows itself whether it has sent a request id.
    Write,
    /// A write with an `Idempotency-Key`.
    NamedWrite,
}

impl RequestEffect {
    /// The effect of `request`.
    pub fn of<B>(request: &Request<B>) -> Self {
        let class =
            RequestClass::classify(request.method(), request.uri().path(), request.headers());
        RequestEffect::of_class(&class, request)
    }

    /// The effect of a `request` that is already classified.
    pub fn of_class<B>(class: &RequestClass, request: &Request<B>) -> Self {
        match class.kind {
            RequestKind::Write if request.headers().contains_key("idempotency-key") => {
                RequestEffect::NamedWrite
            }
            RequestKind::Write => RequestEffect::Write,
            _ => RequestEffect::NoWrite,
        }
    }

    /// Marks the outcome of a write as unknown, for a request that has failed with `error` after it may have run.
    pub fn in_doubt(self, error: Error) -> Error {
        match self {
            RequestEffect::NoWrite => error,
            RequestEffect::Write => error.with_unknown_outcome(),
            RequestEffect::NamedWrite => error.with_unknown_outcome().of_named_write(),
        }
    }
}
