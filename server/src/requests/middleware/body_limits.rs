//! Limits for request bodies that are held in memory. Each body has a limit, and so has the sum of all bodies, because
//! many permitted bodies need as much memory as one oversized body. The bytes of a body are released when its request
//! is answered.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use blockdb::Error;
use bytes::Bytes;
use http_body::{Frame, SizeHint};

use super::Protocol;
use crate::config::Limits;
use crate::requests::admission::memory::BodyMemory;

/// Counts the bytes of one request body.
#[derive(Debug)]
pub struct BodyMeter {
    /// The part of the memory budget that this body has. A body without room fails with `rate_limited`.
    memory: Arc<BodyMemory>,
    /// The bytes of this body so far.
    bytes: AtomicU64,
    /// The limit of `bytes`. A larger body fails with `too_large`.
    bytes_max: u64,
    /// The first limit that was exceeded. This error replaces the response of the route.
    refusal: OnceLock<Error>,
}

impl BodyMeter {
    /// Starts counting a body in `memory`. gRPC messages have no limit of their own here, because the gRPC decoder
    /// limits them.
    pub fn new(memory: Arc<BodyMemory>, limits: &Limits, protocol: Protocol) -> Self {
        let total_bytes_max = u64::from(limits.bodies_bytes_max);
        let bytes_max = match protocol {
            Protocol::Http => total_bytes_max.min(limits.effective_body_bytes_max()),
            Protocol::Grpc => total_bytes_max,
        };
        BodyMeter { memory, bytes: AtomicU64::new(0), bytes_max, refusal: OnceLock::new() }
    }

    /// The reason why the body was refused, if it was.
    pub fn refusal(&self) -> Option<&Error> {
        self.refusal.get()
    }

    fn add_bytes(&self, bytes: u64) -> Result<(), axum::Error> {
        let body_bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reserved = match body_bytes <= self.bytes_max {
            true => self.memory.grow_to(body_bytes),
            false => {
                Err(Error::too_large("the size of the body in bytes", body_bytes, self.bytes_max))
            }
        };
        let Err(refusal) = reserved else { return Ok(()) };
        let body_error = axum::Error::new(std::io::Error::other(refusal.to_string()));
        // Keep the first reason.
        let _ = self.refusal.set(refusal);
        Err(body_error)
    }
}

/// A body whose bytes are counted while they are read.
#[derive(Debug)]
pub struct MeteredBody {
    body: Body,
    meter: Arc<BodyMeter>,
}

impl MeteredBody {
    /// Counts `body` in `meter`.
    pub fn new(body: Body, meter: Arc<BodyMeter>) -> Self {
        MeteredBody { body, meter }
    }
}

impl HttpBody for MeteredBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let bytes = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        Poll::Ready(match self.meter.add_bytes(bytes as u64) {
            Ok(()) => frame,
            Err(error) => Some(Err(error)),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
