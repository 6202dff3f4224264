//! State that all HTTP requests share: the database, and the number of bytes that their decompressed bodies take.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use blockdb::{Code, Error, Result};

use crate::app::App;
use crate::config::Limits;
use crate::requests::admission::{BodyStage, TenantBodyQuota};

/// The shared state.
pub struct HttpState {
    /// The database, without the rights of a caller.
    pub app: App,
    /// The total size of all decompressed bodies. Each `BodyQuota` adds its bytes, and subtracts them
    /// when it is dropped.
    total_body_bytes: Arc<AtomicU64>,
}

impl HttpState {
    /// Starts without bodies.
    pub fn new(app: App) -> Self {
        HttpState { app, total_body_bytes: Arc::default() }
    }

    /// Starts to count the body of one request, which `app` answers.
    pub fn body_quota(&self, app: &App) -> BodyQuota {
        let tenant_quota =
            app.permit_pools.load().body_quota(app.tenant(), BodyStage::Decompressed);
        BodyQuota::new(self.total_body_bytes.clone(), tenant_quota)
    }
}

/// The bytes of one decompressed body. They count until this is dropped.
#[derive(Debug)]
pub struct BodyQuota {
    /// Bytes of the bodies of all requests.
    total_bytes: Arc<AtomicU64>,
    /// The bytes that this body has added to `total_bytes`.
    reserved_bytes: u64,
    /// Counts the same bytes against the limit of the caller's tenant.
    tenant_quota: TenantBodyQuota,
}

impl BodyQuota {
    /// Starts to count a body in `total_bytes` and for its tenant.
    pub fn new(total_bytes: Arc<AtomicU64>, tenant_quota: TenantBodyQuota) -> BodyQuota {
        BodyQuota { total_bytes, reserved_bytes: 0, tenant_quota }
    }

    /// Starts to count another body of the same caller.
    pub fn for_next_body(&self) -> BodyQuota {
        BodyQuota::new(self.total_bytes.clone(), self.tenant_quota.for_next_body())
    }

    /// The bytes so far.
    pub fn bytes(&self) -> usize {
        self.reserved_bytes as usize
    }

    /// Adds `bytes`. `rate_limited` if the bodies of all callers, or those of the tenant, exceed their limit then.
    pub fn reserve(&mut self, bytes: u64, limits: &Limits) -> Result<()> {
        self.tenant_quota.reserve(bytes, limits.tenant_bodies_bytes_max())?;
        self.reserved_bytes += bytes;
        let total_bytes = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        match total_bytes <= u64::from(limits.bodies_bytes_max) {
            true => Ok(()),
            false => Err(Error::new(
                Code::RateLimited,
                "the bodies of other requests leave no room for this one; try again later",
            )),
        }
    }
}

impl Drop for BodyQuota {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.reserved_bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::admission::PermitPools;

    #[test]
    fn bodies_share_one_limit_and_free_their_part_of_it() {
        let limits = Limits { bodies_bytes_max: 100, ..Limits::default() };
        let tenant_quota = PermitPools::new(&limits).body_quota(None, BodyStage::Decompressed);
        let mut first = BodyQuota::new(Arc::default(), tenant_quota);
        let mut second = first.for_next_body();
        first.reserve(30, &limits).unwrap();
        first.reserve(30, &limits).unwrap();
        assert_eq!(second.reserve(41, &limits).unwrap_err().code(), Code::RateLimited);
        drop(second);
        first.for_next_body().reserve(40, &limits).unwrap();
        let mut later = first.for_next_body();
        drop(first);
        later.reserve(100, &limits).unwrap();
    }
}
