//! The network between the nodes. Messages take time and overtake each other. As in a server, none arrives twice.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use blockdb::internals::backup::direct::BackupBucket;
use blockdb::internals::sharding::{GroupMessage, GroupTransport, NodeSelfReport};
use blockdb::{Code, Error, Result};
use bytes::Bytes;

use crate::faults::{Fault, Point};
use crate::world::{NODES, World};

/// The shortest pause. Shorter ones would only cost processor time.
const PAUSE_US_MIN: u64 = 2_000;

/// A node from one start to its crash. Its tasks go on afterwards, but they reach neither other nodes nor the disk.
#[derive(Debug)]
pub struct Process {
    pub node: u64,
    world: Weak<World>,
    has_crashed: AtomicBool,
}

impl Process {
    pub fn new(world: &Arc<World>, node: u64) -> Arc<Process> {
        Arc::new(Process { node, world: Arc::downgrade(world), has_crashed: false.into() })
    }

    pub fn crash(&self) {
        self.has_crashed.store(true, Ordering::SeqCst);
    }

    /// Returns `None` after the crash.
    pub fn world(&self) -> Option<Arc<World>> {
        self.world.upgrade().filter(|_| !self.has_crashed.load(Ordering::SeqCst))
    }
}

pub fn broken() -> Error {
    Error::new(Code::Unavailable, "the connection has failed")
}

impl World {
    /// Carries a message and its answer. A fault can hit each of them.
    fn exchange(self: &Arc<Self>, from: u64, message: GroupMessage) -> Result<Bytes> {
        let point = Point { what: message.name, from, to: message.node, group: message.group };
        match self.fault_at(point) {
            Some(Fault::Lose) => return Err(broken()),
            Some(Fault::Late) => {
                let delay_us = self.disturb_for(6_000_000);
                self.spawn("late", delay_us, move |world| {
                    drop(world.deliver(&message));
                    Ok(())
                });
                return Err(broken());
            }
            fault => self.inflict(fault, point),
        }
        let answer = self.deliver(&message);
        match self.fault_at(Point { what: "answer", ..point }) {
            Some(Fault::Lose | Fault::Late) => return Err(broken()),
            fault => self.inflict(fault, point),
        }
        answer
    }

    fn deliver(&self, message: &GroupMessage) -> Result<Bytes> {
        let node = self.node(message.node);
        let node = node.ok_or_else(|| Error::new(Code::NotLeader, "the node cannot be reached"))?;
        let answer = node.hub.dispatch(message.group, message.name, &message.body);
        if let Err(error) = &answer {
            self.note(format!("{} fails: {error}", message.name));
        }
        node.process.world().map_or_else(|| Err(broken()), |_| answer)
    }
}

impl GroupTransport for Process {
    fn send(&self, messages: Vec<GroupMessage>) -> Vec<Result<Bytes>> {
        let mut answers: Vec<Result<Bytes>> = messages.iter().map(|_| Err(broken())).collect();
        let Some(world) = self.world() else { return answers };
        let mut left: Vec<_> = messages.into_iter().enumerate().collect();
        while !left.is_empty() {
            let (at, message) = left.swap_remove(world.below(left.len() as u64) as usize);
            world.travel();
            if self.world().is_some() {
                answers[at] = world.exchange(self.node, message);
            }
        }
        world.travel();
        answers
    }

    fn send_one_way(&self, message: GroupMessage) {
        let (Some(world), from) = (self.world(), self.node) else { return };
        world.spawn(world.tasks.running(), world.latency_us(), move |world| {
            drop(world.exchange(from, message));
            Ok(())
        });
    }

    fn sleep(&self, time: Duration) {
        let Some(world) = self.world.upgrade() else { return };
        world.tasks.sleep(PAUSE_US_MIN.max(time.as_micros() as u64));
        // The node may be waiting for the directory.
        if let Some(root) = world.replica(self.node, 0) {
            root.member.apply().expect("agreed entries can be applied");
        }
    }

    fn nodes(&self) -> Result<BTreeMap<u64, bool>> {
        Ok(NODES.into_iter().map(|node| (node, true)).collect())
    }

    fn nodes_with_clock_skew(&self) -> std::collections::BTreeSet<u64> {
        Default::default()
    }

    fn self_report(&self) -> NodeSelfReport {
        NodeSelfReport::default()
    }

    fn open_bucket(&self, _: &str) -> Result<Box<dyn BackupBucket>> {
        Ok(Box::new(self.world().ok_or_else(broken)?.bucket.clone()))
    }
}
