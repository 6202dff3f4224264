//! The network between the nodes. Messages take time and overtake each other. As in a server, none arrives twice.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use blockdb::internals::backup::direct::BackupBucket;
use blockdb::internals::multi_raft::{GroupMessage, GroupTransport, NodeSelfReport};
use blockdb::{Code, Error, Result};
use bytes::Bytes;

use crate::faults::{Fault, FaultPoint};
use crate::world::{NODES, SimCluster};

/// The shortest pause. Shorter ones would only cost processor time.
const PAUSE_US_MIN: u64 = 2_000;

/// A node from one start to its crash. Its tasks go on afterwards, but they reach neither other nodes nor the disk.
#[derive(Debug)]
pub struct NodeProcess {
    pub node: u64,
    cluster: Weak<SimCluster>,
    has_crashed: AtomicBool,
}

impl NodeProcess {
    pub fn new(cluster: &Arc<SimCluster>, node: u64) -> Arc<NodeProcess> {
        Arc::new(NodeProcess { node, cluster: Arc::downgrade(cluster), has_crashed: false.into() })
    }

    pub fn crash(&self) {
        self.has_crashed.store(true, Ordering::SeqCst);
    }

    /// Returns `None` after the crash.
    pub fn cluster_unless_crashed(&self) -> Option<Arc<SimCluster>> {
        self.cluster.upgrade().filter(|_| !self.has_crashed.load(Ordering::SeqCst))
    }
}

pub fn connection_error() -> Error {
    Error::new(Code::Unavailable, "the connection has failed")
}

impl SimCluster {
    /// Carries a message and its response. A fault can hit each of them.
    fn exchange(self: &Arc<Self>, from: u64, message: GroupMessage) -> Result<Bytes> {
        let point = FaultPoint {
            message_name: message.call_name,
            from_node: from,
            to_node: message.node,
            group: message.group,
        };
        match self.fault_at(point) {
            Some(Fault::DropMessage) => return Err(connection_error()),
            Some(Fault::DeliverLate) => {
                let delay_us = self.random_fault_duration_us(6_000_000);
                self.spawn("late", delay_us, move |cluster| {
                    drop(cluster.deliver(&message));
                    Ok(())
                });
                return Err(connection_error());
            }
            fault => self.inject_fault(fault, point),
        }
        let response = self.deliver(&message);
        match self.fault_at(FaultPoint { message_name: "answer", ..point }) {
            Some(Fault::DropMessage | Fault::DeliverLate) => return Err(connection_error()),
            fault => self.inject_fault(fault, point),
        }
        response
    }

    fn deliver(&self, message: &GroupMessage) -> Result<Bytes> {
        let node = self.node(message.node);
        let node = node.ok_or_else(|| Error::new(Code::NotLeader, "the node cannot be reached"))?;
        let response = node.router.dispatch(message.group, message.call_name, &message.body);
        if let Err(error) = &response {
            self.trace_event(format!("{} fails: {error}", message.call_name));
        }
        node.process.cluster_unless_crashed().map_or_else(|| Err(connection_error()), |_| response)
    }
}

impl GroupTransport for NodeProcess {
    fn send(&self, messages: Vec<GroupMessage>) -> Vec<Result<Bytes>> {
        let mut responses: Vec<Result<Bytes>> =
            messages.iter().map(|_| Err(connection_error())).collect();
        let Some(cluster) = self.cluster_unless_crashed() else {
            // A transaction runs again until its time is over, so the time must pass.
            self.sleep(Duration::from_millis(500));
            return responses;
        };
        let mut pending: Vec<_> = messages.into_iter().enumerate().collect();
        while !pending.is_empty() {
            let (index, message) =
                pending.swap_remove(cluster.random_below(pending.len() as u64) as usize);
            cluster.sleep_message_latency();
            if self.cluster_unless_crashed().is_some() {
                responses[index] = cluster.exchange(self.node, message);
            }
        }
        cluster.sleep_message_latency();
        responses
    }

    fn send_one_way(&self, message: GroupMessage) {
        let (Some(cluster), from) = (self.cluster_unless_crashed(), self.node) else { return };
        cluster.spawn(
            cluster.scheduler.running_task_name(),
            cluster.latency_us(),
            move |cluster| {
                drop(cluster.exchange(from, message));
                Ok(())
            },
        );
    }

    fn sleep(&self, time: Duration) {
        let Some(cluster) = self.cluster.upgrade() else { return };
        cluster.scheduler.sleep_us(PAUSE_US_MIN.max(time.as_micros() as u64));
        // The node may be waiting for the directory.
        if let Some(root_replica) = cluster.replica(self.node, 0) {
            root_replica.raft_group.apply_committed().expect("agreed entries can be applied");
        }
    }

    // Each node comes with whether it may have replicas of other groups than 0.
    fn nodes_with_hosting_flag(&self) -> Result<BTreeMap<u64, bool>> {
        Ok(NODES.into_iter().map(|node| (node, true)).collect())
    }

    fn nodes_with_clock_skew(&self) -> std::collections::BTreeSet<u64> {
        Default::default()
    }

    fn self_report(&self) -> NodeSelfReport {
        NodeSelfReport::default()
    }

    fn open_bucket(&self, _: &str) -> Result<Box<dyn BackupBucket>> {
        Ok(Box::new(self.cluster_unless_crashed().ok_or_else(connection_error)?.bucket.clone()))
    }
}
