//! The client of a server's database: its connections, and the ids of its writes.

use std::sync::Arc;
use std::time::Duration;

use crate::client::batching::CallBatcher;
use crate::client::dialing::LocalConnector;
use crate::client::handshake::{probe_request, wait_for_server};
use crate::client::identity::split_database_id;
use crate::client::reads::Reads;
use crate::client::security::ClientSecurity;
use crate::client::transport::{ClientTransport, RetryPolicy, call_rpc};
use crate::client::verified::SearchedErasureRange;
use crate::error::Result;
use crate::host::Random;
use crate::host::sync::Mutex;

/// The client of a server's database.
#[derive(Debug)]
pub struct RemoteEngine {
    /// The connections, which transactions, feeds and iterators share with this client.
    pub(super) transport: Arc<ClientTransport>,
    /// The queues that batch single requests of concurrent callers.
    pub(super) batcher: Arc<CallBatcher>,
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
        RemoteEngine { transport, batcher, erasure_cache }
    }

    /// The same client, for an iterator that makes further calls.
    pub(super) fn clone_handle(&self) -> RemoteEngine {
        RemoteEngine {
            transport: self.transport.clone(),
            batcher: self.batcher.clone(),
            erasure_cache: self.erasure_cache.clone(),
        }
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
