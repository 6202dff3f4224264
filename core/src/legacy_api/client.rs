//! The names that methods of the client had in version 0.1.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::v1;

use crate::api::request::RequestId;
use crate::client::dialing::LocalConnector;
use crate::client::pool::{ConnectionPermit, ConnectionPool, TrafficClass};
use crate::client::request_slots::{InFlightWrite, WriteTracker};
use crate::client::{Credentials, RemoteEngine};
use crate::collection::CollectionId;
use crate::error::Result;
use crate::host::Random;

#[doc(hidden)]
impl RemoteEngine {
    pub fn dialing(
        server: Arc<dyn LocalConnector>,
        timeout: Duration,
        random: &dyn Random,
    ) -> Result<RemoteEngine> {
        Self::connect_local(server, timeout, random)
    }

    pub fn dialing_later(
        server: Arc<dyn LocalConnector>,
        timeout: Duration,
        random: &dyn Random,
    ) -> Result<RemoteEngine> {
        Self::connect_local_lazily(server, timeout, random)
    }
}

#[doc(hidden)]
impl TrafficClass {
    pub fn of(path: &str) -> TrafficClass {
        Self::from_path(path)
    }
}

#[doc(hidden)]
impl<C: Clone> ConnectionPool<C> {
    pub fn limit(&self, requests_max: u32) {
        self.limit_requests_per_connection(requests_max)
    }

    pub fn take(&self, class: TrafficClass) -> Result<(C, ConnectionPermit<C>)> {
        self.acquire(class)
    }
}

#[doc(hidden)]
impl WriteTracker {
    pub async fn request<T, F: Future<Output = Result<T>>>(
        self: &Arc<Self>,
        caller_id: Option<RequestId>,
        put_target: Option<(&str, &str)>,
        send: impl FnOnce(v1::RequestId) -> F,
    ) -> Result<T> {
        self.send_with_request_id(caller_id, put_target, send).await
    }

    pub fn draw_client(&self, random: &dyn Random) {
        self.assign_random_client_id(random)
    }

    pub fn header(&self) -> Option<String> {
        self.cancelled_writes_header()
    }
}

#[doc(hidden)]
impl InFlightWrite {
    pub fn end(self) {
        self.complete()
    }
}

#[doc(hidden)]
impl Credentials {
    pub fn meant_for(self, database: Option<CollectionId>) -> Self {
        self.for_database(database)
    }
}
