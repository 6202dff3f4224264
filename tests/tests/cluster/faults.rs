//! Random faults of power, network and clocks, and their repair.

use std::sync::PoisonError;
use std::time::Duration;

use blockdb::internals::disk::simulated::CrashMode;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;
use openraft::type_config::TypeConfigExt;

use super::{NODES, World};
use crate::network::Types;

/// Delays of slow links.
pub const DELAYS_MS: [u64; 4] = [60, 100, 200, 500];

/// The messages of a node that are delayed.
#[derive(Clone, Copy, Debug)]
pub enum Direction {
    From,
    To,
    Both,
}

/// A fault that affects one node, and from which the cluster recovers while it lasts.
#[derive(Clone, Copy, Debug)]
pub enum Trouble {
    /// Its messages are delayed by this number of milliseconds.
    Slow(Direction, u64),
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

impl World {
    /// Schedules a power loss of the leader, most likely during a write.
    pub(super) fn doom(&mut self) {
        let Some(node) = NODES.into_iter().find(|node| self.leads(*node)) else { return };
        let mode = CrashMode::HONEST[self.dice.below(4) as usize];
        let seed = self.dice.next_u64();
        let delay = Duration::from_micros(self.dice.below(20_000));
        let network = self.network.clone();
        let fallen = self.fallen.clone();
        let disk = self.seats[&node].disk.clone();
        self.runtime.handle().spawn_task(async move {
            Types::sleep(delay).await;
            if network.weather().nodes.remove(&node).is_some() {
                let left = disk.crash_image(mode, seed);
                fallen.lock().unwrap_or_else(PoisonError::into_inner).push((node, left));
                NODES.into_iter().for_each(|other| {
                    network.weather().blocked.extend([(node, other), (other, node)]);
                });
            }
        });
    }

    /// Causes a random fault, or repairs the network. Each line is a kind of fault.
    pub(super) fn fault(&mut self) -> Result<(), String> {
        let node = self.any_node();
        match self.dice.below(17) {
            0..3 if self.seats[&node].running.is_some() => self.crash(node, None),
            0..5 => self.restart_all()?,
            5 => {
                self.cut_off(node);
                self.count("node cut off");
            }
            6 => {
                self.network.weather().blocked.extend(links_from(node));
                self.count("node not heard");
            }
            7 => {
                self.network.weather().blocked.extend(links_to(node));
                self.count("node hears nothing");
            }
            8 => {
                let lost = self.dice.below(200);
                let delay_ms = self.dice.below(120);
                let mut weather = self.network.weather();
                weather.lost = lost;
                weather.delay_ms = delay_ms;
                drop(weather);
                self.count("bad weather");
            }
            9 => {
                let delay_ms = DELAYS_MS[self.dice.below(DELAYS_MS.len() as u64) as usize];
                let direction = match self.dice.below(3) {
                    0 => Direction::From,
                    1 => Direction::To,
                    _ => Direction::Both,
                };
                self.trouble(node, Trouble::Slow(direction, delay_ms));
            }
            10 => {
                let lost = self.dice.below(300);
                self.trouble(node, Trouble::Lossy(lost));
            }
            11 => self.trouble(node, Trouble::Paused),
            12 => {
                let hours = self.dice.below(48) as i64 - 24;
                self.seats[&node].clock.advance_wall_us(hours * 3_600_000_000);
                self.count("clock jumped");
            }
            13 if self.kept_bytes == [1; 2] => self.be_away(node)?,
            _ => self.heal(),
        }
        Ok(())
    }

    /// Causes trouble for one node.
    pub(super) fn trouble(&mut self, node: NodeId, trouble: Trouble) {
        let mut weather = self.network.weather();
        let both = links_from(node).chain(links_to(node));
        let kind = match trouble {
            Trouble::Slow(direction, delay_ms) => {
                let links: Vec<_> = match direction {
                    Direction::From => links_from(node).collect(),
                    Direction::To => links_to(node).collect(),
                    Direction::Both => both.collect(),
                };
                weather.slow_ms.extend(links.into_iter().map(|link| (link, delay_ms)));
                "slow links"
            }
            Trouble::Lossy(per_thousand) => {
                weather.lossy.extend(both.map(|link| (link, per_thousand)));
                "lossy links"
            }
            Trouble::Paused => {
                weather.paused.insert(node);
                "process paused"
            }
        };
        drop(weather);
        self.count(kind);
    }

    /// Blocks all links of a node.
    pub(super) fn cut_off(&mut self, node: NodeId) {
        self.network.weather().blocked.extend(links_from(node).chain(links_to(node)));
    }

    pub(super) fn heal(&mut self) {
        self.network.weather().clear();
    }

    pub(super) fn restart_all(&mut self) -> Result<(), String> {
        for node in NODES {
            if self.seats[&node].running.is_none() {
                self.network.weather().blocked.retain(|(from, to)| *from != node && *to != node);
                self.start(node).map_err(|error| format!("node {node} does not start: {error}"))?;
                self.count("started again");
            }
        }
        Ok(())
    }
}
