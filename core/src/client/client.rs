//! The client of a server's database: its connections, and the ids of its writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::api::find::FindQuery;
use crate::api::operation::aggregation::AggregateRecords;
use crate::api::operation::{OperationControl, perform};
use crate::api::position::LogBound;
use crate::client::batching::CallBatcher;
use crate::client::dialing::LocalConnector;
use crate::client::handshake::{probe_request, wait_for_server};
use crate::client::identity::split_database_id;
use crate::client::reads::Reads;
use crate::client::security::ClientSecurity;
use crate::client::transport::{ClientTransport, RetryPolicy, call_rpc};
use crate::client::verified::SearchedErasureRange;
use crate::document::{Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::host::{Random, suspension};
use crate::query::Aggregate;

/// The client of a server's database.
#[derive(Debug)]
pub struct RemoteEngine {
    /// The connections, which transactions, feeds and iterators share with this client.
    pub(super) transport: Arc<ClientTransport>,
    /// The queues that batch single requests of concurrent callers.
    pub(super) batcher: Arc<CallBatcher>,
    /// Whether the server is known to read earlier states ([`RemoteEngine::check_as_of_supported`]).
    supports_as_of: AtomicBool,
    /// Whether the server is known to search all revisions.
    supports_all_revisions: AtomicBool,
    /// The erasures that the last verified scan has found. The next one often continues it.
    pub(super) erasure_cache: Arc<Mutex<Option<SearchedErasureRange>>>,
}

impl RemoteEngine {
    /// Connects, and checks that a server responds. Waits up to `startup_timeout` for a server that is starting.
    pub fn connect(
        urls: &str,
        timeout: Duration,
        reads: Option<Reads>,
        security: &ClientSecurity,
        random: &dyn Random,
        startup_timeout: Duration,
    ) -> Result<RemoteEngine> {
        let transport = Arc::new(ClientTransport::new(urls, timeout, reads, security)?);
        // Any node can serve `Local` and `Session` reads.
        let needs_leader = !matches!(reads, Some(Reads::Local | Reads::Session));
        let connect_result = wait_for_server(&transport, needs_leader, startup_timeout)
            .and_then(|()| transport.check_same_database());
        let addresses =
            split_database_id(urls)?.0.split(',').map(|url| url.trim().trim_end_matches('/'));
        connect_result.map_err(|error| {
            match addresses.clone().any(|url| error.detail_contains(url)) {
                true => error,
                false => error.note(format!("address: {urls}")),
            }
        })?;
        Ok(RemoteEngine::from_transport(transport, random))
    }

    /// Connects to the process that owns a shared folder. It has no network address.
    pub fn connect_local(
        connector: Arc<dyn LocalConnector>,
        timeout: Duration,
        random: &dyn Random,
    ) -> Result<RemoteEngine> {
        let transport = Arc::new(ClientTransport::local(connector, timeout)?);
        wait_for_server(&transport, true, Duration::MAX)?;
        Ok(RemoteEngine::from_transport(transport, random))
    }

    /// Like [`RemoteEngine::connect_local`], but the first call connects.
    pub fn connect_local_lazily(
        connector: Arc<dyn LocalConnector>,
        timeout: Duration,
        random: &dyn Random,
    ) -> Result<RemoteEngine> {
        Ok(RemoteEngine::from_transport(
            Arc::new(ClientTransport::local(connector, timeout)?),
            random,
        ))
    }

    pub(super) fn from_transport(
        transport: Arc<ClientTransport>,
        random: &dyn Random,
    ) -> RemoteEngine {
        transport.write_tracker.assign_random_client_id(random);
        let batcher = Arc::default();
        let erasure_cache = Arc::default();
        let supports_as_of = AtomicBool::new(false);
        let supports_all_revisions = AtomicBool::new(false);
        RemoteEngine { transport, batcher, supports_as_of, supports_all_revisions, erasure_cache }
    }

    /// The same client, for an iterator that makes further calls.
    pub(super) fn clone_handle(&self) -> RemoteEngine {
        RemoteEngine {
            transport: self.transport.clone(),
            batcher: self.batcher.clone(),
            supports_as_of: AtomicBool::new(false),
            supports_all_revisions: AtomicBool::new(false),
            erasure_cache: self.erasure_cache.clone(),
        }
    }

    /// Fails if the server is older than queries for an earlier moment.
    pub(super) fn check_as_of_supported(&self, name: &str, as_of: LogBound) -> Result<()> {
        if as_of == LogBound::Open {
            return Ok(());
        }
        let query = Aggregate::new().as_of(Timestamp::from_micros(0));
        self.probe_feature(name, &self.supports_as_of, query, "read an earlier point in time")
    }

    /// Fails if the server is older than an option of `query`.
    pub(super) fn check_query_supported(&self, name: &str, query: &FindQuery) -> Result<()> {
        if query.all_revisions {
            let query = Aggregate::new().all_revisions(true);
            self.probe_feature(name, &self.supports_all_revisions, query, "search all revisions")?;
        }
        self.check_as_of_supported(name, query.as_of)
    }

    /// Fails if the server does not know the option that `query` has. It would ignore the option in a request for records,
    /// and return the newest state. In an aggregation it refuses the unknown field, so the client asks for one that reads
    /// no records.
    fn probe_feature(
        &self,
        name: &str,
        is_supported: &AtomicBool,
        query: Aggregate,
        feature: &str,
    ) -> Result<()> {
        if is_supported.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut empty_filter = Object::new();
        empty_filter.insert("$key", Object::from_iter([("$in", Vec::<Value>::new())]));
        let request =
            AggregateRecords { collection: name.to_owned(), query: query.filter(empty_filter) };
        // The response is remembered, so this must not run again because of a wait.
        suspension::run_blocking(|| perform(self, &request, &OperationControl::default())).map_err(|error| {
            match error.code() {
                Code::InvalidArgument => Error::new(
                    Code::Unsupported,
                    format!("the server is older than this client and cannot {feature}; upgrade the server first"),
                ),
                _ => error,
            }
        })?;
        is_supported.store(true, Ordering::Release);
        Ok(())
    }

    /// Gets the current position in the log of a cluster, because the responses in a stream do not include it.
    pub(super) fn refresh_cluster_log_position(&self) {
        if self.transport.is_balancing_reads() {
            // If no node responds within the timeout, reads fail as well.
            let _ = call_rpc!(
                self.transport,
                RetryPolicy::Idempotent,
                list_collections,
                probe_request()
            );
        }
    }
}
