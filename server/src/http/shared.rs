//! State that all HTTP requests share: the database, and the number of bytes that their decompressed bodies take.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use blockdb::{Code, Error, Result};

use crate::app::App;
use crate::config::Limits;
use crate::requests::sharing::{BodyForm, TenantBody};

/// The shared state.
pub struct Shared {
    /// The database, without the rights of a caller.
    pub app: App,
    /// The total size of all decompressed bodies. Each `Room` adds its bytes, and subtracts them
    /// when it is dropped.
    bodies: Arc<AtomicU64>,
}

impl Shared {
    /// Starts without bodies.
    pub fn new(app: App) -> Self {
        Shared { app, bodies: Arc::default() }
    }

    /// Starts to count the body of one request, which `app` answers.
    pub fn room(&self, app: &App) -> Room {
        let tenant = app.shares.load().body(app.tenant(), BodyForm::Decompressed);
        Room::new(self.bodies.clone(), tenant)
    }
}

/// The bytes of one decompressed body. They count until this is dropped.
#[derive(Debug)]
pub struct Room {
    /// Bytes of the bodies of all requests.
    all: Arc<AtomicU64>,
    /// The bytes that this body has added to `all`.
    own: u64,
    /// Counts the same bytes against the limit of the caller's tenant.
    tenant: TenantBody,
}

impl Room {
    /// Starts to count a body in `all` and for its tenant.
    pub fn new(all: Arc<AtomicU64>, tenant: TenantBody) -> Room {
        Room { all, own: 0, tenant }
    }

    /// Starts to count another body of the same caller.
    pub fn another(&self) -> Room {
        Room::new(self.all.clone(), self.tenant.another())
    }

    /// The bytes so far.
    pub fn bytes(&self) -> usize {
        self.own as usize
    }

    /// Adds `bytes`. `rate_limited` if the bodies of all callers, or those of the tenant, exceed their limit then.
    pub fn take(&mut self, bytes: u64, limits: &Limits) -> Result<()> {
        self.tenant.take(bytes, limits.tenant_bodies_bytes())?;
        self.own += bytes;
        let all = self.all.fetch_add(bytes, Ordering::Relaxed) + bytes;
        match all <= u64::from(limits.bodies_bytes_max) {
            true => Ok(()),
            false => Err(Error::new(
                Code::RateLimited,
                "the bodies of other requests leave no room for this one; try again later",
            )),
        }
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.all.fetch_sub(self.own, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::sharing::Shares;

    #[test]
    fn bodies_share_one_limit_and_free_their_part_of_it() {
        let limits = Limits { bodies_bytes_max: 100, ..Limits::default() };
        let tenant = Shares::new(&limits).body(None, BodyForm::Decompressed);
        let mut mine = Room::new(Arc::default(), tenant);
        let mut yours = mine.another();
        mine.take(30, &limits).unwrap();
        mine.take(30, &limits).unwrap();
        assert_eq!(yours.take(41, &limits).unwrap_err().code(), Code::RateLimited);
        drop(yours);
        mine.another().take(40, &limits).unwrap();
        let mut later = mine.another();
        drop(mine);
        later.take(100, &limits).unwrap();
    }
}
