//! A simulated network between nodes. Calls are plain function calls, and nodes can be disconnected.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, Raft, RaftNetworkFactory, RaftNetworkV2};

use crate::host::locks::Mutex;
use crate::raft::{MemberAddresses, NodeId, TypeConfig, Vote};

/// The running nodes by number, and the numbers of disconnected nodes.
pub struct InProcessNetwork<M: RaftStateMachine<TypeConfig>> {
    pub nodes: Mutex<BTreeMap<NodeId, Raft<TypeConfig, M>>>,
    pub disconnected: Mutex<BTreeSet<NodeId>>,
}

impl<M: RaftStateMachine<TypeConfig>> InProcessNetwork<M> {
    pub fn new() -> Arc<Self> {
        Arc::new(InProcessNetwork { nodes: Mutex::default(), disconnected: Mutex::default() })
    }

    /// Returns the connections of the node `from`.
    pub fn factory_for(self: &Arc<Self>, from: NodeId) -> ConnectionFactory<M> {
        ConnectionFactory { network: self.clone(), from }
    }
}

/// The connections of one node to the others.
pub struct ConnectionFactory<M: RaftStateMachine<TypeConfig>> {
    network: Arc<InProcessNetwork<M>>,
    from: NodeId,
}

impl<M: RaftStateMachine<TypeConfig>> RaftNetworkFactory<TypeConfig> for ConnectionFactory<M> {
    type Network = InProcessConnection<M>;

    async fn new_client(&mut self, target: NodeId, _: &MemberAddresses) -> InProcessConnection<M> {
        InProcessConnection { network: self.network.clone(), endpoints: [self.from, target] }
    }
}

/// A connection between two nodes.
pub struct InProcessConnection<M: RaftStateMachine<TypeConfig>> {
    network: Arc<InProcessNetwork<M>>,
    endpoints: [NodeId; 2],
}

impl<M: RaftStateMachine<TypeConfig>> InProcessConnection<M> {
    fn target(&self) -> Result<Raft<TypeConfig, M>, Unreachable<TypeConfig>> {
        let disconnected = self.network.disconnected.lock();
        let node = self.network.nodes.lock().get(&self.endpoints[1]).cloned();
        let node = node.filter(|_| !self.endpoints.iter().any(|end| disconnected.contains(end)));
        node.ok_or_else(|| Unreachable::new(&std::io::Error::other("the node cannot be reached")))
    }
}

fn to_rpc_error(error: impl std::error::Error + 'static) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl<M: RaftStateMachine<TypeConfig>> RaftNetworkV2<TypeConfig> for InProcessConnection<M> {
    type SnapshotData = M::SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let response = self.target()?.append_entries(request).await.map_err(to_rpc_error)?;
        // The nodes may have been disconnected before the response arrives.
        self.target().map(|_| response).map_err(RPCError::Unreachable)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.target()?.vote(request).await.map_err(to_rpc_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, M::SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let installed = self.target()?.install_full_snapshot(vote, snapshot).await;
        installed.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
    }
}
