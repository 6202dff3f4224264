//! Carries the calls between the routers of the nodes, and keeps the clocks. The caller's thread answers each
//! call, after simulated time has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use blockdb::internals::backup::direct::BackupBucket;
use blockdb::internals::database::Database;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::multi_raft::{GroupMessage, GroupRouter, GroupTransport, NodeSelfReport};
use blockdb::internals::raft::consensus::RaftRuntime;
use blockdb::internals::raft::membership::node_records;
use blockdb::internals::shard::state::directory::replica_node_id;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use openraft::type_config::TypeConfigExt;

use crate::network::{SimNetwork, Types};
use crate::runtime::RuntimeHandle;

/// The shortest pause. Shorter ones would only cost processor time.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The connections between all nodes.
pub struct SimNetworkSwitch {
    pub runtime: RuntimeHandle,
    state: Mutex<SwitchState>,
}

#[derive(Default)]
pub struct SwitchState {
    /// The simulated time to which `clocks` have been advanced.
    pub now_us: u64,
    /// The clock of each machine.
    pub clocks: Vec<SimClock>,
    /// The nodes that answer calls.
    pub routers: BTreeMap<u64, Weak<GroupRouter>>,
    /// The network of each Raft group.
    pub networks: BTreeMap<u32, SimNetwork>,
    /// A node that is disconnected after this number of further calls.
    pub scheduled_disconnect: Option<(u64, u64)>,
    /// Messages that were sent without waiting for a response, and are not delivered yet.
    one_way_messages: Vec<GroupMessage>,
}

impl SwitchState {
    /// Ends all connections of a node.
    pub fn disconnect(&mut self, node: u64) {
        self.routers.remove(&node);
        for network in self.networks.values() {
            network.state().running_nodes.retain(|id, _| replica_node_id(*id) != node);
        }
    }
}

impl SimNetworkSwitch {
    pub fn new(runtime: RuntimeHandle) -> Arc<SimNetworkSwitch> {
        Arc::new(SimNetworkSwitch { runtime, state: Mutex::default() })
    }

    pub fn state(&self) -> MutexGuard<'_, SwitchState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets Raft run for some time, and advances the clocks.
    pub fn advance_time(&self, time: Duration) {
        let now_us = self.runtime.block_on_future(async move {
            Types::sleep(time).await;
            Types::now().elapsed_since_start().as_micros() as u64
        });
        let mut state = self.state();
        state.clocks.iter().for_each(|clock| clock.advance_us(now_us - state.now_us));
        state.now_us = now_us;
    }

    pub fn deliver_one_way_messages(&self) {
        let messages = std::mem::take(&mut self.state().one_way_messages);
        // No sender waits for these answers.
        messages.iter().for_each(|message| drop(self.deliver(message.node, message)));
    }

    fn deliver(&self, from: u64, message: &GroupMessage) -> Result<Bytes> {
        let mut state = self.state();
        match state.scheduled_disconnect {
            Some((node, 0)) => state.disconnect(node),
            Some((node, calls)) => state.scheduled_disconnect = Some((node, calls - 1)),
            None => {}
        }
        let router = state.routers.get(&message.node).filter(|_| state.routers.contains_key(&from));
        let router = router.and_then(Weak::upgrade);
        drop(state);
        let router =
            router.ok_or_else(|| Error::new(Code::NotLeader, "the node cannot be reached"))?;
        router.dispatch(message.group, message.call_name, &message.body)
    }
}

/// The links of one node.
pub struct NodeTransport {
    pub node: u64,
    pub root_database: Weak<Database>,
    pub network: Arc<SimNetworkSwitch>,
}

impl fmt::Debug for NodeTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTransport").field("node", &self.node).finish_non_exhaustive()
    }
}

impl GroupTransport for NodeTransport {
    fn send(&self, messages: Vec<GroupMessage>) -> Vec<Result<Bytes>> {
        self.network.advance_time(Duration::from_millis(1));
        messages.iter().map(|message| self.network.deliver(self.node, message)).collect()
    }

    fn send_one_way(&self, message: GroupMessage) {
        let mut state = self.network.state();
        if state.routers.contains_key(&self.node) {
            state.one_way_messages.push(message);
        }
    }

    fn sleep(&self, time: Duration) {
        self.network.advance_time(time.max(PAUSE_MIN));
    }

    /// The members, each with whether it should host replicas.
    fn nodes_with_hosting_flag(&self) -> Result<BTreeMap<u64, bool>> {
        let root = self
            .root_database
            .upgrade()
            .ok_or_else(|| Error::new(Code::Closed, "the node has ended"))?;
        let records = node_records::load_for_applied_members(&root)?.into_iter();
        Ok(records.map(|(node, record)| (node, record.should_host_replicas())).collect())
    }

    fn nodes_with_clock_skew(&self) -> BTreeSet<u64> {
        BTreeSet::new()
    }

    fn self_report(&self) -> NodeSelfReport {
        NodeSelfReport::default()
    }

    fn open_bucket(&self, _: &str) -> Result<Box<dyn BackupBucket>> {
        Err(Error::new(Code::Unsupported, "these nodes have no bucket"))
    }
}
