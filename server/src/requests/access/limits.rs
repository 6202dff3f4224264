//! Limits of tenants that the server enforces: requests per second, and open feeds. The engine enforces the others.

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::hosting::access::Tenant;
use blockdb::hosting::system::Mutex;
use blockdb::{Code, Error, Result};
use tokio::time::Instant;

/// The state of each tenant, by name.
#[derive(Debug, Default)]
pub struct Limits(Mutex<HashMap<String, State>>);

/// The rate limit and the counts of one tenant. One mutex in `Limits` guards those of all tenants.
#[derive(Debug)]
struct State {
    /// Requests that the tenant may send now (token bucket). Refills over time, up to the requests of one second.
    credit: f64,
    /// When `credit` was last refilled.
    counted: Instant,
    /// The metrics. Their number of open feeds is also checked against the limit.
    counts: Counts,
}

/// Metrics of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Admitted requests.
    pub requests: u64,
    /// Requests and feeds that were refused because of a limit.
    pub refused: u64,
    /// Open feeds.
    pub feeds: u32,
}

/// An open feed of a tenant.
#[derive(Debug)]
pub struct FeedPlace {
    limits: Arc<Limits>,
    tenant: String,
}

impl Limits {
    fn with<T>(&self, tenant: &Tenant, act: impl FnOnce(&mut State) -> T) -> T {
        let mut states = self.0.lock();
        let full = f64::from(tenant.requests_per_second.unwrap_or_default());
        let new = || State { credit: full, counted: Instant::now(), counts: Counts::default() };
        act(states.entry(tenant.name.clone()).or_insert_with(new))
    }

    /// Counts `count` requests, or none of them. `rate_limited` if the tenant sends too many.
    pub fn take_requests(&self, tenant: &Tenant, count: u32) -> Result<()> {
        self.with(tenant, |state| {
            let Some(max) = tenant.requests_per_second.map(f64::from) else {
                state.counts.requests += u64::from(count);
                return Ok(());
            };
            let passed = state.counted.elapsed().as_secs_f64();
            state.counted = Instant::now();
            state.credit = (state.credit + passed * max).min(max.max(1.0));
            if state.credit < f64::from(count) {
                state.counts.refused += 1;
                let detail = format!("tenant {:?} may send {max} requests per second", tenant.name);
                return Err(Error::new(Code::RateLimited, detail));
            }
            state.credit -= f64::from(count);
            state.counts.requests += u64::from(count);
            Ok(())
        })
    }

    /// Counts an open feed until the returned value is dropped. `rate_limited` if the tenant has too many.
    pub fn take_feed(self: &Arc<Self>, tenant: &Tenant) -> Result<FeedPlace> {
        self.with(tenant, |state| {
            if let Some(max) = tenant.feeds_max.filter(|max| state.counts.feeds >= *max) {
                state.counts.refused += 1;
                let detail = format!("tenant {:?} may have {max} open feeds", tenant.name);
                return Err(Error::new(Code::RateLimited, detail));
            }
            state.counts.feeds += 1;
            Ok(FeedPlace { limits: self.clone(), tenant: tenant.name.clone() })
        })
    }

    /// The metrics of a tenant.
    pub fn counts(&self, tenant: &str) -> Counts {
        self.0.lock().get(tenant).map(|state| state.counts).unwrap_or_default()
    }
}

impl Drop for FeedPlace {
    fn drop(&mut self) {
        if let Some(state) = self.limits.0.lock().get_mut(&self.tenant) {
            state.counts.feeds -= 1;
        }
    }
}
