//! Carries the calls of `core/src/multi_raft` between nodes, on the port for nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::api::remote::status::{error_from_grpc_status, is_server_error, status_from_error};
use blockdb::unstable::backups::BackupBucket;
use blockdb::unstable::limits::MESSAGE_BYTES_MAX;
use blockdb::unstable::node::groups::{
    GroupMessage, GroupRouter, GroupTransport, NodeSelfReport, may_wait_for_lock,
};
use blockdb::unstable::node::members::{self, ReplicaIdentity};
use blockdb::unstable::node::peers::{NodeCertificate, Recipient, identity_target, new_channel};
use blockdb::unstable::system::Mutex;
use blockdb::{Code, Error, Result};
use blockdb_proto::cluster::calls_client::CallsClient;
use blockdb_proto::cluster::calls_server::Calls;
use blockdb_proto::cluster::{CallRequest, CallResponse};
use blockdb_storage::backup::BlockingBucket;
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::GroupManager;
use crate::node::cluster::ClusterNode;
use crate::requests::admission::{CallSupervisor, PermitPools};
use crate::tasks::spawn_on;

/// The most calls of other nodes that can wait for locks. The calls of clients leave more threads than this.
const LOCK_WAITERS_MAX: usize = 768;

/// The groups of this node, and the permits of its clients.
type CallTarget = (Weak<GroupRouter>, Arc<ArcSwap<PermitPools>>);

/// Answers the calls of other nodes. Clones share their state.
#[derive(Clone, Debug)]
pub struct GroupCallService {
    /// The cluster and the number of this node. Requests for another one are refused.
    identity: ReplicaIdentity,
    /// Set once by `connect`. Requests fail with `not_leader` before that, and after the router is
    /// dropped.
    target: Arc<OnceLock<CallTarget>>,
    /// The runtime of the server. Calls must not use the threads that sync the Raft logs, because they wait for them.
    runtime: Handle,
    /// Limits the calls that can wait for locks.
    lock_wait_permits: Arc<Semaphore>,
}

impl GroupCallService {
    /// Refuses all calls until it is connected. Must be called on the runtime of the server.
    pub fn new(identity: ReplicaIdentity) -> Self {
        GroupCallService {
            identity,
            target: Arc::default(),
            runtime: Handle::current(),
            lock_wait_permits: Arc::new(Semaphore::new(LOCK_WAITERS_MAX)),
        }
    }

    /// Passes all further calls to `router`. Calls on behalf of a tenant use its permits in `permit_pools`.
    pub fn connect(&self, router: &Arc<GroupRouter>, permit_pools: Arc<ArcSwap<PermitPools>>) {
        self.target.get_or_init(|| (Arc::downgrade(router), permit_pools));
    }

    async fn handle_call(
        &self,
        group: u32,
        name: String,
        body: Bytes,
        tenant: &str,
    ) -> Result<Bytes> {
        let connected_target = self
            .target
            .get()
            .and_then(|(router, permit_pools)| Some((router.upgrade()?, permit_pools)));
        let (router, permit_pools) = connected_target
            .ok_or_else(|| Error::new(Code::NotLeader, "the node is starting or stopping"))?;
        let tenant_permits =
            (!tenant.is_empty()).then(|| permit_pools.load().for_tenant_name(Some(tenant)));
        let permit = may_wait_for_lock(&name)
            .then(|| self.lock_wait_permits.clone().try_acquire_owned())
            .transpose();
        let permit = permit.map_err(|_| {
            Error::new(
                Code::RateLimited,
                "too many calls of other nodes wait at the leader of the group",
            )
        })?;
        let run_call = move || {
            let _permit = permit;
            let handle = || router.dispatch(group, &name, &body);
            match tenant_permits {
                Some(tenant_permits) => {
                    CallSupervisor::new(tenant_permits, None, false).supervise(None, handle)
                }
                None => handle(),
            }
        };
        let result = self.runtime.spawn_blocking(run_call).await;
        result.map_err(|_| {
            Error::new(Code::Unavailable, "the call ended early; see the log of the node")
        })?
    }
}

#[tonic::async_trait]
impl Calls for GroupCallService {
    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallResponse>, Status> {
        let CallRequest { target, name, body, tenant } = request.into_inner();
        let group = target.as_ref().map_or(0, |target| target.group);
        // The id of the cluster is a secret of its nodes.
        let response =
            match target == Some(identity_target(Recipient { node: self.identity, group })) {
                true => self.handle_call(group, name, body, &tenant).await,
                false => Err(Error::new(Code::NotLeader, "the address belongs to another node")),
            };
        response
            .map(|body| Response::new(CallResponse { body }))
            .map_err(|error| status_from_error(&error))
    }
}

/// A connection, and the certificate that it uses.
type CachedClient = (Option<Arc<NodeCertificate>>, CallsClient<Channel>);

/// The connections to the other nodes. Clones share them.
#[derive(Clone, Debug)]
pub struct GrpcGroupTransport {
    /// This node in group 0, which knows the addresses of all nodes.
    group_zero_node: Arc<ClusterNode>,
    /// Set by `GroupManager::start`. The reference is weak, because the groups own this transport through
    /// their router.
    groups: Arc<OnceLock<Weak<GroupManager>>>,
    /// One client for each node, replaced when the certificate changes. The lock is never held
    /// during a request.
    clients: Arc<Mutex<BTreeMap<u64, CachedClient>>>,
    /// The runtime of the server, which sends the requests while threads of the engine wait.
    runtime: Handle,
}

impl GrpcGroupTransport {
    /// Must be called on the runtime of the server.
    pub fn new(
        group_zero_node: Arc<ClusterNode>,
        groups: Arc<OnceLock<Weak<GroupManager>>>,
    ) -> Self {
        GrpcGroupTransport {
            group_zero_node,
            groups,
            clients: Arc::default(),
            runtime: Handle::current(),
        }
    }

    fn client(&self, node: u64) -> Result<CallsClient<Channel>> {
        let mut clients = self.clients.lock();
        let certificate = self.group_zero_node.certificate();
        let Some(member) = members::find_member_addresses(self.group_zero_node.raft_node(), node)
        else {
            clients.remove(&node);
            return Err(Error::new(Code::NotLeader, format!("the cluster has no node {node}")));
        };
        let is_current = |(cached_certificate, _): &&CachedClient| {
            cached_certificate.as_ref().map(Arc::as_ptr) == certificate.as_ref().map(Arc::as_ptr)
        };
        if let Some((_, client)) = clients.get(&node).filter(is_current) {
            return Ok(client.clone());
        }
        let client = CallsClient::new(new_channel(member.peer_address(), certificate.as_deref())?)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        clients.insert(node, (certificate, client.clone()));
        Ok(client)
    }

    async fn deliver(&self, message: GroupMessage) -> Result<Bytes> {
        let GroupMessage { node, group, call_name: name, body, timeout: time_limit, tenant } =
            message;
        let tenant = tenant.as_deref().unwrap_or_default();
        let identity = self.group_zero_node.identity();
        let response = async {
            if node == identity.node_id {
                return self
                    .group_zero_node
                    .group_call_service()
                    .handle_call(group, name.to_owned(), body, tenant)
                    .await;
            }
            if body.len() > MESSAGE_BYTES_MAX - 1024 {
                return Err(Error::too_large(
                    "the size of a call to another node in bytes",
                    body.len() as u64,
                    MESSAGE_BYTES_MAX as u64,
                ));
            }
            // The target names the cluster, the node and the group, so that another recipient refuses the call.
            let target = Some(identity_target(Recipient {
                node: ReplicaIdentity { node_id: node, ..identity },
                group,
            }));
            let name = name.to_owned();
            let tenant = tenant.to_owned();
            let response =
                self.client(node)?.call(CallRequest { target, name, body, tenant }).await;
            response
                .map(|response| response.into_inner().body)
                .map_err(|status| call_error(node, &status))
        };
        let timeout_error = |_| {
            Error::new(
                Code::Unavailable,
                format!("node {node} has not responded within {} s", time_limit.as_secs()),
            )
        };
        timeout(time_limit, response).await.map_err(timeout_error)?
    }
}

/// Returns the error of the other node, or says whether the call may have reached it.
fn call_error(node: u64, status: &Status) -> Error {
    if is_server_error(status) {
        return error_from_grpc_status(status);
    }
    let mut causes =
        std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    if causes.any(|cause| cause.is::<tonic::ConnectError>()) {
        return Error::new(Code::NotLeader, format!("node {node} cannot be reached"));
    }
    let detail = format!("the connection to node {node} failed: {}", status.message());
    Error::new(Code::Unavailable, detail)
}

impl GroupTransport for GrpcGroupTransport {
    fn send(&self, messages: Vec<GroupMessage>) -> Vec<Result<Bytes>> {
        let transport = self.clone();
        let count = messages.len();
        let (sender, receiver) = mpsc::sync_channel(1);
        spawn_on(&self.runtime, async move {
            // Sending fails only if the waiting thread has ended.
            drop(sender.send(
                join_all(messages.into_iter().map(|message| transport.deliver(message))).await,
            ));
        });
        let stopping_error = |_| Err(Error::new(Code::Unavailable, "the server is stopping"));
        receiver.recv().unwrap_or_else(|_| (0..count).map(stopping_error).collect())
    }

    fn send_one_way(&self, message: GroupMessage) {
        let transport = self.clone();
        spawn_on(&self.runtime, async move {
            let name = message.call_name;
            if let Err(error) = transport.deliver(message).await {
                tracing::debug!(call = name, %error, "a call to a group has failed");
            }
        });
    }

    #[allow(clippy::disallowed_methods)] // This is the real clock of the groups.
    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn nodes_with_hosting_flag(&self) -> Result<BTreeMap<u64, bool>> {
        let records = self.group_zero_node.node_records()?.into_iter();
        Ok(records.map(|(node, record)| (node, record.should_host_replicas())).collect())
    }

    fn nodes_with_clock_skew(&self) -> BTreeSet<u64> {
        self.group_zero_node.nodes_with_clock_skew()
    }

    fn self_report(&self) -> NodeSelfReport {
        let Some(groups) = self.groups.get().and_then(Weak::upgrade) else {
            return NodeSelfReport::default();
        };
        let region = groups.config.load().cluster.region.clone();
        NodeSelfReport {
            region,
            is_drained: self.group_zero_node.is_drained(),
            problems: groups.local_problems(),
        }
    }

    fn open_bucket(&self, address: &str) -> Result<Box<dyn BackupBucket>> {
        let not_ready_error = || Error::new(Code::Unavailable, "the node is starting or stopping");
        let groups = self.groups.get().and_then(Weak::upgrade).ok_or_else(not_ready_error)?;
        Ok(Box::new(BlockingBucket::open(address, &groups.config.load().backup.place_options())?))
    }
}
