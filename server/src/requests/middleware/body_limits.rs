//! Limits for request bodies that are held in memory. Each body has a limit, and so has the sum of all bodies, because
//! many permitted bodies need as much memory as one oversized body. The bytes of a body are released when its request
//! is answered.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use blockdb::{Code, Error};
use bytes::Bytes;
use http_body::{Frame, SizeHint};

use super::Protocol;
use crate::config::Limits;
use crate::requests::admission::TenantBodyQuota;

/// Counts the bytes of one request body.
#[derive(Debug)]
pub struct BodyMeter {
    /// Bytes of the bodies of all requests.
    total_bytes: Arc<AtomicU64>,
    /// The bytes of this body so far. `drop` subtracts them from `total_bytes`.
    bytes: AtomicU64,
    /// The limit of `bytes`. A larger body fails with `too_large`.
    bytes_max: u64,
    /// The limit of `total_bytes`. A body that exceeds it fails with `rate_limited`.
    total_bytes_max: u64,
    /// The bytes of all bodies of the caller's tenant. It is set once, after the authentication.
    tenant_quota: OnceLock<TenantBodyQuota>,
    /// The limit of all bodies of one tenant together.
    tenant_bytes_max: u64,
    /// The first limit that was exceeded. This error replaces the response of the route.
    refusal: OnceLock<Error>,
}

impl BodyMeter {
    /// Starts counting a body whose bytes also count in `total_bytes`. gRPC messages have no limit of their own here, because
    /// the gRPC decoder limits them.
    pub fn new(total_bytes: &Arc<AtomicU64>, limits: &Limits, protocol: Protocol) -> Self {
        let total_bytes_max = u64::from(limits.bodies_bytes_max);
        let bytes_max = match protocol {
            Protocol::Http => total_bytes_max.min(limits.effective_body_bytes_max()),
            Protocol::Grpc => total_bytes_max,
        };
        BodyMeter {
            total_bytes: total_bytes.clone(),
            bytes: AtomicU64::new(0),
            bytes_max,
            total_bytes_max,
            tenant_quota: OnceLock::new(),
            tenant_bytes_max: limits.tenant_bodies_bytes_max(),
            refusal: OnceLock::new(),
        }
    }

    /// Counts the bytes from now on for the caller's tenant too.
    pub fn set_tenant_quota(&self, quota: TenantBodyQuota) {
        // A request that is answered twice, by this node and by the leader, has the same tenant.
        let _ = self.tenant_quota.set(quota);
    }

    /// The reason why the body was refused, if it was.
    pub fn refusal(&self) -> Option<&Error> {
        self.refusal.get()
    }

    fn add_bytes(&self, bytes: u64) -> Result<(), axum::Error> {
        let body_bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let total_bytes = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let refusal = if body_bytes > self.bytes_max {
            Error::too_large("the size of the body in bytes", body_bytes, self.bytes_max)
        } else if total_bytes > self.total_bytes_max {
            let detail = "the bodies of other requests leave no room for this one; try again later";
            Error::new(Code::RateLimited, detail)
        } else {
            let tenant_reservation =
                self.tenant_quota.get().map(|quota| quota.reserve(bytes, self.tenant_bytes_max));
            match tenant_reservation {
                Some(Err(refusal)) => refusal,
                _ => return Ok(()),
            }
        };
        let body_error = axum::Error::new(std::io::Error::other(refusal.to_string()));
        // Keep the first reason.
        let _ = self.refusal.set(refusal);
        Err(body_error)
    }
}

impl Drop for BodyMeter {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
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
