//! Random faults of power, network and clocks, and their repair.

use std::sync::PoisonError;
use std::time::Duration;

use blockdb::internals::disk::simulated::CrashMode;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;
use openraft::type_config::TypeConfigExt;

use super::{NODES, SimCluster};
use crate::network::Types;

/// Delays of slow links.
pub const DELAYS_MS: [u64; 4] = [60, 100, 200, 500];

/// The messages of a node that are delayed.
#[derive(Clone, Copy, Debug)]
pub enum LinkDirection {
    From,
    To,
    Both,
}

/// A fault that affects one node, and from which the cluster recovers while it lasts.
#[derive(Clone, Copy, Debug)]
pub enum NodeFault {
    /// Its messages are delayed by this number of milliseconds.
    Slow(LinkDirection, u64),
    /// Its links lose this number of packets per thousand.
    Lossy(u64),
    /// Its process is paused.
    Paused,
}

fn links_from(node: NodeId) -> impl Iterator<Item = (NodeId, NodeId)> {
    NODES.into_iter().filter(move |other| *other != node).map(move |other| (node, other))
}

fn links_to(node: NodeId) -> impl Iterator<Item = (NodeId, NodeId)> {
    links_from(node).map(|(node, other)| (other, node))
}

impl SimCluster {
    /// Schedules a power loss of the leader, most likely during a write.
    pub(super) fn schedule_leader_power_loss(&mut self) {
        let Some(node) = NODES.into_iter().find(|node| self.is_leader(*node)) else { return };
        let mode = CrashMode::WITH_RELIABLE_SYNC[self.rng.next_below(4) as usize];
        let seed = self.rng.next_u64();
        let delay = Duration::from_micros(self.rng.next_below(20_000));
        let network = self.network.clone();
        let pending_crashes = self.pending_crashes.clone();
        let disk = self.machines[&node].disk.clone();
        self.runtime.handle().spawn_task(async move {
            Types::sleep(delay).await;
            if network.state().running_nodes.remove(&node).is_some() {
                let crash_image = disk.crash_image(mode, seed);
                pending_crashes
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push((node, crash_image));
                NODES.into_iter().for_each(|other| {
                    network.state().blocked_links.extend([(node, other), (other, node)]);
                });
            }
        });
    }

    /// Causes a random fault, or repairs the network. Each line is a kind of fault.
    pub(super) fn inject_random_fault(&mut self) -> Result<(), String> {
        let node = self.random_node();
        match self.rng.next_below(17) {
            0..3 if self.machines[&node].running.is_some() => self.crash(node, None),
            0..5 => self.restart_all()?,
            5 => {
                self.isolate_node(node);
                self.count_event("node cut off");
            }
            6 => {
                self.network.state().blocked_links.extend(links_from(node));
                self.count_event("node not heard");
            }
            7 => {
                self.network.state().blocked_links.extend(links_to(node));
                self.count_event("node hears nothing");
            }
            8 => {
                let breaks_per_thousand = self.rng.next_below(200);
                let delay_ms = self.rng.next_below(120);
                let mut network_state = self.network.state();
                network_state.connection_breaks_per_thousand = breaks_per_thousand;
                network_state.delay_ms_max = delay_ms;
                drop(network_state);
                self.count_event("bad weather");
            }
            9 => {
                let delay_ms = DELAYS_MS[self.rng.next_below(DELAYS_MS.len() as u64) as usize];
                let direction = match self.rng.next_below(3) {
                    0 => LinkDirection::From,
                    1 => LinkDirection::To,
                    _ => LinkDirection::Both,
                };
                self.inject_node_fault(node, NodeFault::Slow(direction, delay_ms));
            }
            10 => {
                let loss_per_thousand = self.rng.next_below(300);
                self.inject_node_fault(node, NodeFault::Lossy(loss_per_thousand));
            }
            11 => self.inject_node_fault(node, NodeFault::Paused),
            12 => {
                let hours = self.rng.next_below(48) as i64 - 24;
                self.machines[&node].clock.advance_wall_us(hours * 3_600_000_000);
                self.count_event("clock jumped");
            }
            // Only where nodes keep almost no log can a stopped node miss entries that the others have deleted.
            13 if self.retained_log_bytes == [1; 2] => self.stop_until_log_is_purged(node)?,
            _ => self.heal_network(),
        }
        Ok(())
    }

    /// Applies a fault to one node.
    pub(super) fn inject_node_fault(&mut self, node: NodeId, fault: NodeFault) {
        let mut network_state = self.network.state();
        let both = links_from(node).chain(links_to(node));
        let kind = match fault {
            NodeFault::Slow(direction, delay_ms) => {
                let links: Vec<_> = match direction {
                    LinkDirection::From => links_from(node).collect(),
                    LinkDirection::To => links_to(node).collect(),
                    LinkDirection::Both => both.collect(),
                };
                network_state.link_delays_ms.extend(links.into_iter().map(|link| (link, delay_ms)));
                "slow links"
            }
            NodeFault::Lossy(per_thousand) => {
                network_state.link_loss_per_thousand.extend(both.map(|link| (link, per_thousand)));
                "lossy links"
            }
            NodeFault::Paused => {
                network_state.paused_nodes.insert(node);
                "process paused"
            }
        };
        drop(network_state);
        self.count_event(kind);
    }

    /// Blocks all links of a node.
    pub(super) fn isolate_node(&mut self, node: NodeId) {
        self.network.state().blocked_links.extend(links_from(node).chain(links_to(node)));
    }

    pub(super) fn heal_network(&mut self) {
        self.network.state().clear_faults();
    }

    pub(super) fn restart_all(&mut self) -> Result<(), String> {
        for node in NODES {
            if self.machines[&node].running.is_none() {
                self.network
                    .state()
                    .blocked_links
                    .retain(|(from, to)| *from != node && *to != node);
                self.start_node(node)
                    .map_err(|error| format!("node {node} does not start: {error}"))?;
                self.count_event("started again");
            }
        }
        Ok(())
    }
}
