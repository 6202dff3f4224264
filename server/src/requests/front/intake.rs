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
use crate::requests::sharing::TenantBody;

/// Counts the bytes of one request body.
#[derive(Debug)]
pub struct Intake {
    /// Bytes of the bodies of all requests.
    all: Arc<AtomicU64>,
    /// The bytes of this body so far. `drop` subtracts them from `all`.
    own: AtomicU64,
    /// The limit of `bytes`. A larger body fails with `too_large`.
    own_max: u64,
    /// The limit of `all`. A body that exceeds it fails with `rate_limited`.
    all_max: u64,
    /// The bytes of all bodies of the caller's tenant. It is set once, after the authentication.
    tenant: OnceLock<TenantBody>,
    /// The limit of all bodies of one tenant together.
    tenant_max: u64,
    /// The first limit that was exceeded. This error replaces the response of the route.
    refusal: OnceLock<Error>,
}

impl Intake {
    /// Starts counting a body whose bytes also count in `all`. gRPC messages have no limit of their own here, because
    /// the gRPC decoder limits them.
    pub fn new(all: &Arc<AtomicU64>, limits: &Limits, protocol: Protocol) -> Self {
        let all_max = u64::from(limits.bodies_bytes_max);
        let own_max = match protocol {
            Protocol::Http => all_max.min(limits.body_bytes()),
            Protocol::Grpc => all_max,
        };
        Intake {
            all: all.clone(),
            own: AtomicU64::new(0),
            own_max,
            all_max,
            tenant: OnceLock::new(),
            tenant_max: limits.tenant_bodies_bytes(),
            refusal: OnceLock::new(),
        }
    }

    /// Counts the bytes from now on for the caller's tenant too.
    pub fn admit(&self, tenant: TenantBody) {
        // A request that is answered twice, by this node and by the leader, has the same tenant.
        let _ = self.tenant.set(tenant);
    }

    /// The reason why the body was refused, if it was.
    pub fn refusal(&self) -> Option<&Error> {
        self.refusal.get()
    }

    fn take(&self, bytes: u64) -> Result<(), axum::Error> {
        let own = self.own.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let all = self.all.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let refusal = if own > self.own_max {
            Error::too_large("the size of the body in bytes", own, self.own_max)
        } else if all > self.all_max {
            let detail = "the bodies of other requests leave no room for this one; try again later";
            Error::new(Code::RateLimited, detail)
        } else {
            let tenant = self.tenant.get().map(|tenant| tenant.take(bytes, self.tenant_max));
            match tenant {
                Some(Err(refusal)) => refusal,
                _ => return Ok(()),
            }
        };
        let told = axum::Error::new(std::io::Error::other(refusal.to_string()));
        // Keep the first reason.
        let _ = self.refusal.set(refusal);
        Err(told)
    }
}

impl Drop for Intake {
    fn drop(&mut self) {
        self.all.fetch_sub(self.own.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

/// A body whose bytes are counted while they are read.
#[derive(Debug)]
pub struct Counted {
    body: Body,
    intake: Arc<Intake>,
}

impl Counted {
    /// Counts `body` in `intake`.
    pub fn new(body: Body, intake: Arc<Intake>) -> Self {
        Counted { body, intake }
    }
}

impl HttpBody for Counted {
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
        Poll::Ready(match self.intake.take(bytes as u64) {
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
