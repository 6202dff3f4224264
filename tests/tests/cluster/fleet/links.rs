//! Carries the calls between the hubs, and keeps the clocks. The caller's thread answers each call, after simulated time has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use blockdb::internals::backup::direct::BackupBucket;
use blockdb::internals::database::Database;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::raft::consensus::RaftRuntime;
use blockdb::internals::raft::membership::node_records;
use blockdb::internals::shard::state::directory::node_of;
use blockdb::internals::sharding::{GroupMessage, GroupRouter, GroupTransport, NodeSelfReport};
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use openraft::type_config::TypeConfigExt;

use crate::network::{Network, Types};
use crate::runtime::Handle;

/// The shortest pause. Shorter ones would only cost processor time.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The connections between all nodes.
pub struct Switch {
    pub waiting: Handle,
    state: Mutex<Connected>,
}

#[derive(Default)]
pub struct Connected {
    pub now_us: u64,
    pub clocks: Vec<SimClock>,
    /// The nodes that answer calls.
    pub hubs: BTreeMap<u64, Weak<GroupRouter>>,
    /// The network of each Raft group.
    pub networks: BTreeMap<u32, Network>,
    /// A node that is disconnected after this number of further calls.
    pub doomed: Option<(u64, u64)>,
    posted: Vec<GroupMessage>,
}

impl Connected {
    /// Ends all connections of a node.
    pub fn disconnect(&mut self, node: u64) {
        self.hubs.remove(&node);
        for network in self.networks.values() {
            network.weather().nodes.retain(|id, _| node_of(*id) != node);
        }
    }
}

impl Switch {
    pub fn new(waiting: Handle) -> Arc<Switch> {
        Arc::new(Switch { waiting, state: Mutex::default() })
    }

    pub fn state(&self) -> MutexGuard<'_, Connected> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets Raft run for some time, and advances the clocks.
    pub fn pass(&self, time: Duration) {
        let now_us = self.waiting.wait(async move {
            Types::sleep(time).await;
            Types::now().elapsed_since_start().as_micros() as u64
        });
        let mut state = self.state();
        state.clocks.iter().for_each(|clock| clock.advance_us(now_us - state.now_us));
        state.now_us = now_us;
    }

    pub fn deliver_posted(&self) {
        let posted = std::mem::take(&mut self.state().posted);
        // No sender waits for these answers.
        posted.iter().for_each(|message| drop(self.deliver(message.node, message)));
    }

    fn deliver(&self, from: u64, message: &GroupMessage) -> Result<Bytes> {
        let mut state = self.state();
        match state.doomed {
            Some((node, 0)) => state.disconnect(node),
            Some((node, calls)) => state.doomed = Some((node, calls - 1)),
            None => {}
        }
        let hub = state.hubs.get(&message.node).filter(|_| state.hubs.contains_key(&from));
        let hub = hub.and_then(Weak::upgrade);
        drop(state);
        let hub = hub.ok_or_else(|| Error::new(Code::NotLeader, "the node cannot be reached"))?;
        hub.dispatch(message.group, message.name, &message.body)
    }
}

/// The links of one node.
pub struct Port {
    pub node: u64,
    pub root: Weak<Database>,
    pub switch: Arc<Switch>,
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port").field("node", &self.node).finish_non_exhaustive()
    }
}

impl GroupTransport for Port {
    fn send(&self, messages: Vec<GroupMessage>) -> Vec<Result<Bytes>> {
        self.switch.pass(Duration::from_millis(1));
        messages.iter().map(|message| self.switch.deliver(self.node, message)).collect()
    }

    fn send_one_way(&self, message: GroupMessage) {
        let mut state = self.switch.state();
        if state.hubs.contains_key(&self.node) {
            state.posted.push(message);
        }
    }

    fn sleep(&self, time: Duration) {
        self.switch.pass(time.max(PAUSE_MIN));
    }

    fn nodes(&self) -> Result<BTreeMap<u64, bool>> {
        let root =
            self.root.upgrade().ok_or_else(|| Error::new(Code::Closed, "the node has ended"))?;
        let records = node_records::for_applied_members(&root)?.into_iter();
        Ok(records.map(|(node, record)| (node, record.keeps_replicas())).collect())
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
