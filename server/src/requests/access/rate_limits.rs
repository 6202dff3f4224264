//! Limits of tenants that the server enforces: requests per second, and open feeds. The engine enforces the others.

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::unstable::access::Tenant;
use blockdb::unstable::system::Mutex;
use blockdb::{Code, Error, Result};
use tokio::time::Instant;

/// The state of each tenant, by name.
#[derive(Debug, Default)]
pub struct TenantLimiter(Mutex<HashMap<String, TenantBucket>>);

/// The rate limit and the counts of one tenant. One mutex in `TenantLimiter` guards those of all tenants.
#[derive(Debug)]
struct TenantBucket {
    /// Requests that the tenant may send now (token bucket). Refills over time, up to the requests of one second.
    tokens: f64,
    /// When `tokens` was last refilled.
    refilled_at: Instant,
    /// The metrics. Their number of open feeds is also checked against the limit.
    counts: TenantMetrics,
}

/// Metrics of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantMetrics {
    /// Admitted requests.
    pub requests: u64,
    /// Requests and feeds that were refused because of a limit.
    pub refused_requests: u64,
    /// Open feeds.
    pub open_feeds: u32,
}

/// An open feed of a tenant.
#[derive(Debug)]
pub struct FeedPermit {
    limiter: Arc<TenantLimiter>,
    tenant: String,
}

impl TenantLimiter {
    fn with_bucket<T>(&self, tenant: &Tenant, update: impl FnOnce(&mut TenantBucket) -> T) -> T {
        let mut buckets = self.0.lock();
        let capacity = f64::from(tenant.requests_per_second.unwrap_or_default());
        let new_bucket = || TenantBucket {
            tokens: capacity,
            refilled_at: Instant::now(),
            counts: TenantMetrics::default(),
        };
        update(buckets.entry(tenant.name.clone()).or_insert_with(new_bucket))
    }

    /// Counts `count` requests, or none of them. `rate_limited` if the tenant sends too many.
    pub fn admit_requests(&self, tenant: &Tenant, count: u32) -> Result<()> {
        self.with_bucket(tenant, |bucket| {
            let Some(rate_per_second) = tenant.requests_per_second.map(f64::from) else {
                bucket.counts.requests += u64::from(count);
                return Ok(());
            };
            let elapsed_s = bucket.refilled_at.elapsed().as_secs_f64();
            bucket.refilled_at = Instant::now();
            bucket.tokens =
                (bucket.tokens + elapsed_s * rate_per_second).min(rate_per_second.max(1.0));
            if bucket.tokens < f64::from(count) {
                bucket.counts.refused_requests += 1;
                let detail = format!(
                    "tenant {:?} may send {rate_per_second} requests per second",
                    tenant.name
                );
                return Err(Error::new(Code::RateLimited, detail));
            }
            bucket.tokens -= f64::from(count);
            bucket.counts.requests += u64::from(count);
            Ok(())
        })
    }

    /// Counts an open feed until the returned value is dropped. `rate_limited` if the tenant has too many.
    pub fn acquire_feed(self: &Arc<Self>, tenant: &Tenant) -> Result<FeedPermit> {
        self.with_bucket(tenant, |bucket| {
            if let Some(max) = tenant.feeds_max.filter(|max| bucket.counts.open_feeds >= *max) {
                bucket.counts.refused_requests += 1;
                let detail = format!("tenant {:?} may have {max} open feeds", tenant.name);
                return Err(Error::new(Code::RateLimited, detail));
            }
            bucket.counts.open_feeds += 1;
            Ok(FeedPermit { limiter: self.clone(), tenant: tenant.name.clone() })
        })
    }

    /// The metrics of a tenant.
    pub fn counts(&self, tenant: &str) -> TenantMetrics {
        self.0.lock().get(tenant).map(|bucket| bucket.counts).unwrap_or_default()
    }
}

impl Drop for FeedPermit {
    fn drop(&mut self) {
        if let Some(bucket) = self.limiter.0.lock().get_mut(&self.tenant) {
            bucket.counts.open_feeds -= 1;
        }
    }
}
