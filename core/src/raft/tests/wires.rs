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
use parking_lot::Mutex;

use crate::raft::{Member, NodeId, TypeConfig, Vote};

/// The running nodes by number, and the numbers of disconnected nodes.
pub struct Network<M: RaftStateMachine<TypeConfig>> {
    pub nodes: Mutex<BTreeMap<NodeId, Raft<TypeConfig, M>>>,
    pub cut: Mutex<BTreeSet<NodeId>>,
}

impl<M: RaftStateMachine<TypeConfig>> Network<M> {
    pub fn new() -> Arc<Self> {
        Arc::new(Network { nodes: Mutex::default(), cut: Mutex::default() })
    }

    /// Returns the connections of the node `from`.
    pub fn of(self: &Arc<Self>, from: NodeId) -> Wires<M> {
        Wires { network: self.clone(), from }
    }
}

/// The connections of one node to the others.
pub struct Wires<M: RaftStateMachine<TypeConfig>> {
    network: Arc<Network<M>>,
    from: NodeId,
}

impl<M: RaftStateMachine<TypeConfig>> RaftNetworkFactory<TypeConfig> for Wires<M> {
    type Network = Wire<M>;

    async fn new_client(&mut self, target: NodeId, _: &Member) -> Wire<M> {
        Wire { network: self.network.clone(), ends: [self.from, target] }
    }
}

/// A connection between two nodes.
pub struct Wire<M: RaftStateMachine<TypeConfig>> {
    network: Arc<Network<M>>,
    ends: [NodeId; 2],
}

impl<M: RaftStateMachine<TypeConfig>> Wire<M> {
    fn target(&self) -> Result<Raft<TypeConfig, M>, Unreachable<TypeConfig>> {
        let cut = self.network.cut.lock();
        let node = self.network.nodes.lock().get(&self.ends[1]).cloned();
        let node = node.filter(|_| !self.ends.iter().any(|end| cut.contains(end)));
        node.ok_or_else(|| Unreachable::new(&std::io::Error::other("the node cannot be reached")))
    }
}

fn remote(error: impl std::error::Error + 'static) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl<M: RaftStateMachine<TypeConfig>> RaftNetworkV2<TypeConfig> for Wire<M> {
    type SnapshotData = M::SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let answer = self.target()?.append_entries(request).await.map_err(remote)?;
        // The nodes may have been disconnected before the response arrives.
        self.target().map(|_| answer).map_err(RPCError::Unreachable)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.target()?.vote(request).await.map_err(remote)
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
