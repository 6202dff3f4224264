//! Carries the calls of `core/src/sharding` between nodes, on the port for nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::api::remote::status::{error_of, is_of_server, status_of};
use blockdb::hosting::backups::Bucket;
use blockdb::hosting::limits::MESSAGE_BYTES_MAX;
use blockdb::hosting::node::groups::{Hub, Links, Message, NodeFacts, may_wait};
use blockdb::hosting::node::members::{self, Identity};
use blockdb::hosting::node::peers::{NodeCertificate, Recipient, channel, identity_target};
use blockdb::hosting::system::Mutex;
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

use super::Groups;
use crate::node::cluster::Cluster;
use crate::requests::sharing::{Running, Shares};
use crate::tasks::spawn_on;

/// The most calls of other nodes that can wait for locks. The calls of clients leave more threads than this.
const WAITING_MAX: usize = 768;

/// The groups of this node, and the permits of its clients.
type Connected = (Weak<Hub>, Arc<ArcSwap<Shares>>);

/// Answers the calls of other nodes. Clones share their state.
#[derive(Clone, Debug)]
pub struct Answering {
    /// The cluster and the number of this node. Requests for another one are refused.
    identity: Identity,
    /// Set once by `connect`. Requests fail with `not_leader` before that, and after the router is
    /// dropped.
    node: Arc<OnceLock<Connected>>,
    /// The runtime of the server. Calls must not use the threads that sync the Raft logs, because they wait for them.
    runtime: Handle,
    /// Limits the calls that can wait for locks.
    waiting: Arc<Semaphore>,
}

impl Answering {
    /// Refuses all calls until it is connected. Must be called on the runtime of the server.
    pub fn new(identity: Identity) -> Self {
        Answering {
            identity,
            node: Arc::default(),
            runtime: Handle::current(),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
        }
    }

    /// Passes all further calls to `router`. Those that a tenant has caused get its part of `shares`.
    pub fn connect(&self, hub: &Arc<Hub>, shares: Arc<ArcSwap<Shares>>) {
        self.node.get_or_init(|| (Arc::downgrade(hub), shares));
    }

    async fn answer(&self, group: u32, name: String, body: Bytes, tenant: &str) -> Result<Bytes> {
        let node = self.node.get().and_then(|(hub, shares)| Some((hub.upgrade()?, shares)));
        let (hub, shares) =
            node.ok_or_else(|| Error::new(Code::NotLeader, "the node is starting or stopping"))?;
        let share = (!tenant.is_empty()).then(|| shares.load().of_name(Some(tenant)));
        let turn = may_wait(&name).then(|| self.waiting.clone().try_acquire_owned()).transpose();
        let turn = turn.map_err(|_| {
            Error::new(
                Code::RateLimited,
                "too many calls of other nodes wait at the leader of the group",
            )
        })?;
        let answer = move || {
            let _turn = turn;
            let answer = || hub.answer(group, &name, &body);
            match share {
                Some(share) => Running::new(share, None, false).supervise(None, answer),
                None => answer(),
            }
        };
        let answered = self.runtime.spawn_blocking(answer).await;
        answered.map_err(|_| {
            Error::new(Code::Unavailable, "the call ended early; see the log of the node")
        })?
    }
}

#[tonic::async_trait]
impl Calls for Answering {
    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallResponse>, Status> {
        let CallRequest { target, name, body, tenant } = request.into_inner();
        let group = target.as_ref().map_or(0, |target| target.group);
        // The id of the cluster is a secret of its nodes.
        let answer = match target == Some(identity_target(Recipient { node: self.identity, group }))
        {
            true => self.answer(group, name, body, &tenant).await,
            false => Err(Error::new(Code::NotLeader, "the address belongs to another node")),
        };
        answer.map(|body| Response::new(CallResponse { body })).map_err(|error| status_of(&error))
    }
}

/// A connection, and the certificate that it uses.
type Cached = (Option<Arc<NodeCertificate>>, CallsClient<Channel>);

/// The connections to the other nodes. Clones share them.
#[derive(Clone, Debug)]
pub struct Network {
    /// This node in group 0, which knows the addresses of all nodes.
    root: Arc<Cluster>,
    /// Set by `GroupManager::start`. The reference is weak, because the groups own this network through
    /// their router.
    groups: Arc<OnceLock<Weak<Groups>>>,
    /// One client for each node, replaced when the certificate changes. The lock is never held
    /// during a request.
    clients: Arc<Mutex<BTreeMap<u64, Cached>>>,
    /// The runtime of the server, which sends the requests while threads of the engine wait.
    runtime: Handle,
}

impl Network {
    /// Must be called on the runtime of the server.
    pub fn new(root: Arc<Cluster>, groups: Arc<OnceLock<Weak<Groups>>>) -> Self {
        Network { root, groups, clients: Arc::default(), runtime: Handle::current() }
    }

    fn client(&self, node: u64) -> Result<CallsClient<Channel>> {
        let mut clients = self.clients.lock();
        let newest = self.root.certificate();
        let Some(member) = members::member(self.root.node(), node) else {
            clients.remove(&node);
            return Err(Error::new(Code::NotLeader, format!("the cluster has no node {node}")));
        };
        let is_current = |(used, _): &&Cached| {
            used.as_ref().map(Arc::as_ptr) == newest.as_ref().map(Arc::as_ptr)
        };
        if let Some((_, client)) = clients.get(&node).filter(is_current) {
            return Ok(client.clone());
        }
        let client = CallsClient::new(channel(member.peer_address(), newest.as_deref())?)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        clients.insert(node, (newest, client.clone()));
        Ok(client)
    }

    async fn deliver(&self, message: Message) -> Result<Bytes> {
        let Message { node, group, name, body, within, tenant } = message;
        let tenant = tenant.as_deref().unwrap_or_default();
        let own = self.root.identity();
        let answer = async {
            if node == own.node {
                return self.root.answering().answer(group, name.to_owned(), body, tenant).await;
            }
            if body.len() > MESSAGE_BYTES_MAX - 1024 {
                return Err(Error::too_large(
                    "the size of a call to another node in bytes",
                    body.len() as u64,
                    MESSAGE_BYTES_MAX as u64,
                ));
            }
            let target = Some(identity_target(Recipient { node: Identity { node, ..own }, group }));
            let name = name.to_owned();
            let tenant = tenant.to_owned();
            let answer = self.client(node)?.call(CallRequest { target, name, body, tenant }).await;
            answer.map(|answer| answer.into_inner().body).map_err(|status| failure(node, &status))
        };
        let late = |_| {
            Error::new(
                Code::Unavailable,
                format!("node {node} has not responded within {} s", within.as_secs()),
            )
        };
        timeout(within, answer).await.map_err(late)?
    }
}

/// Returns the error of the other node, or says whether the call may have reached it.
fn failure(node: u64, status: &Status) -> Error {
    if is_of_server(status) {
        return error_of(status);
    }
    let mut causes =
        std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    match status.code() {
        tonic::Code::Unimplemented => {
            Error::new(Code::NotLeader, format!("node {node} runs an earlier version"))
        }
        _ if causes.any(|cause| cause.is::<tonic::ConnectError>()) => {
            Error::new(Code::NotLeader, format!("node {node} cannot be reached"))
        }
        _ => Error::new(
            Code::Unavailable,
            format!("the connection to node {node} failed: {}", status.message()),
        ),
    }
}

impl Links for Network {
    fn send(&self, messages: Vec<Message>) -> Vec<Result<Bytes>> {
        let network = self.clone();
        let count = messages.len();
        let (give, take) = mpsc::sync_channel(1);
        spawn_on(&self.runtime, async move {
            // Sending fails only if the waiting thread has ended.
            drop(give.send(
                join_all(messages.into_iter().map(|message| network.deliver(message))).await,
            ));
        });
        let stopped = |_| Err(Error::new(Code::Unavailable, "the server is stopping"));
        take.recv().unwrap_or_else(|_| (0..count).map(stopped).collect())
    }

    fn post(&self, message: Message) {
        let network = self.clone();
        spawn_on(&self.runtime, async move {
            let name = message.name;
            if let Err(error) = network.deliver(message).await {
                tracing::debug!(call = name, %error, "a call to a group has failed");
            }
        });
    }

    #[allow(clippy::disallowed_methods)] // This is the real clock of the groups.
    fn pause(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn nodes(&self) -> Result<BTreeMap<u64, bool>> {
        let records = self.root.records()?.into_iter();
        Ok(records.map(|(node, record)| (node, record.keeps_replicas())).collect())
    }

    fn wrong_clocks(&self) -> BTreeSet<u64> {
        self.root.wrong_clocks()
    }

    fn facts(&self) -> NodeFacts {
        let Some(groups) = self.groups.get().and_then(Weak::upgrade) else {
            return NodeFacts::default();
        };
        let region = groups.config.load().cluster.region.clone();
        NodeFacts { region, is_drained: self.root.is_drained(), problems: groups.own_problems() }
    }

    fn open_bucket(&self, address: &str) -> Result<Box<dyn Bucket>> {
        let starting = || Error::new(Code::Unavailable, "the node is starting or stopping");
        let groups = self.groups.get().and_then(Weak::upgrade).ok_or_else(starting)?;
        Ok(Box::new(BlockingBucket::open(address, &groups.config.load().backup.place_options())?))
    }
}
