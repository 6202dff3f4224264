//! The replicas of one node, and calls from this node to the leaders of all groups.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::calls::Call;
use super::links::{Lead, Links, Message};
use super::wire::{decode, encode};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::host::backoff::Backoff;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::host::sync::{Mutex, RwLock};
use crate::host::{quick, supervision};
use crate::shard::state::directory::{Directory, ReplicaId, node_of};
use crate::sharding::recovery::loss::Survivors;
use crate::sharding::transactions::branches::Branches;
use crate::sharding::transactions::coordinator::OpenTransactions;
use crate::sharding::whole::usage::UsageCache;

/// How long a call waits for the election of a leader.
pub(in crate::sharding) const LEADER_WITHIN: Duration = Duration::from_secs(8);
/// Pause after all replicas of a group have refused a call.
const ASK_AGAIN: Duration = Duration::from_millis(20);

/// A running replica.
pub(in crate::sharding) struct Replica {
    /// The id of this replica in its Raft group.
    pub id: ReplicaId,
    /// The collections of the group on this node.
    pub database: Arc<Database>,
    /// The Raft group of the replica: its leader, its members, and changes of both.
    pub lead: Arc<dyn Lead>,
    /// The open transactions in this group while this replica leads. They are not replicated.
    pub branches: Branches,
}

/// One node of a cluster with all its groups.
#[derive(blockdb_derive::ThreadSafe)]
pub struct Hub {
    /// The number of this node.
    pub(in crate::sharding) node: u64,
    /// Its replica of group 0.
    pub(in crate::sharding) root: Arc<Database>,
    /// Sends requests to the other nodes.
    pub(in crate::sharding) links: Arc<dyn Links>,
    /// The running replicas by the number of their group. Callers clone a replica, so that the lock
    /// is not held during a request.
    replicas: RwLock<BTreeMap<u32, Arc<Replica>>>,
    /// The replicas from which a group could be recovered.
    pub survivors: Survivors,
    /// For each group, the node that is asked next if this one does not know the leader.
    guesses: Mutex<BTreeMap<u32, u64>>,
    /// The transactions that this node coordinates.
    pub(in crate::sharding) coordinated: OpenTransactions,
    /// The usage of the tenants as each group has last reported it, for their quotas.
    pub(in crate::sharding) counted: UsageCache,
    /// Set by `stop` at shutdown, and never cleared. Calls that wait for other nodes poll it.
    is_stopping: AtomicBool,
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Hub {
    /// Creates the router of the node `node`, whose replica of group 0 is `root`.
    pub fn new(
        node: u64,
        root: Arc<Database>,
        lead: Arc<dyn Lead>,
        links: Arc<dyn Links>,
    ) -> Arc<Hub> {
        let hub = Arc::new(Hub {
            node,
            root: root.clone(),
            links,
            replicas: RwLock::default(),
            survivors: Survivors::default(),
            guesses: Mutex::default(),
            coordinated: OpenTransactions::default(),
            counted: UsageCache::default(),
            is_stopping: AtomicBool::new(false),
        });
        root.set_other_groups(Arc::new(Arc::downgrade(&hub)));
        root.shard.env.archive.set_peers(Arc::new(Arc::downgrade(&hub)));
        hub.add_replica(0, node, root, lead);
        hub
    }

    /// Lets a replica answer calls. Its opening must be complete.
    pub fn add_replica(
        &self,
        group: u32,
        id: ReplicaId,
        database: Arc<Database>,
        lead: Arc<dyn Lead>,
    ) {
        let replica = Replica { id, database, lead, branches: Branches::default() };
        self.replicas.write().insert(group, Arc::new(replica));
    }

    /// Stops passing calls to a replica, and rolls back the transactions that are open on it.
    pub fn remove_replica(&self, group: u32) {
        let removed = self.replicas.write().remove(&group);
        if let Some(replica) = removed {
            replica.database.end_waits();
            replica.branches.end_all();
        }
    }

    pub(in crate::sharding) fn replica(&self, group: u32) -> Option<Arc<Replica>> {
        self.replicas.read().get(&group).cloned()
    }

    pub(in crate::sharding) fn replicas(&self) -> BTreeMap<u32, Arc<Replica>> {
        self.replicas.read().clone()
    }

    /// The groups that this node leads, in ascending order.
    pub fn led(&self) -> Vec<u32> {
        let replicas = self.replicas.read();
        let led = replicas.iter().filter(|(_, replica)| replica.database.shard.leads());
        led.map(|(group, _)| *group).collect()
    }

    /// The directory as this node knows it. It can be outdated.
    pub fn directory(&self) -> Arc<Directory> {
        self.root.shard.current().directory.clone().unwrap_or_default()
    }

    /// The time of this node's monotonic clock, in microseconds.
    pub(in crate::sharding) fn now_us(&self) -> u64 {
        self.root.shard.env.host.clock.monotonic_us()
    }

    /// The monotonic time after `duration` from now.
    pub(in crate::sharding) fn after(&self, time: Duration) -> u64 {
        self.now_us().saturating_add(time.as_micros() as u64)
    }

    /// Ends all waits of this node for locks and for other nodes, now and later.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.replicas().values().for_each(|replica| replica.database.end_waits());
    }

    /// Whether a wait until `deadline_us` has to end.
    pub(in crate::sharding) fn is_over(&self, end_us: u64) -> bool {
        self.now_us() >= end_us || self.is_stopping.load(Ordering::Acquire)
    }

    /// Waits until `poll` returns a value. Returns `None` after `timeout`.
    pub(in crate::sharding) fn wait<T>(
        &self,
        within: Duration,
        mut look: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        const PAUSES: Backoff = Backoff::new(Duration::from_micros(200), Duration::from_millis(5));
        let end_us = self.after(within);
        let mut pause = PAUSES.after(None);
        loop {
            let found = look();
            if found.is_some() || self.is_over(end_us) {
                return found;
            }
            supervision::rest();
            self.links.pause(pause);
            pause = PAUSES.after(Some(pause));
        }
    }

    /// The node that probably leads a group. `None` if this node knows no replica of it.
    pub fn leader_of(&self, group: u32) -> Option<u64> {
        let known = self.replica(group).and_then(|replica| replica.lead.leader());
        known.map(node_of).or_else(|| {
            let nodes = self.nodes_of(group);
            let guess = self.guesses.lock().get(&group).copied();
            guess.filter(|guess| nodes.contains(guess)).or(nodes.first().copied())
        })
    }

    /// Records that `node` does not lead a group, or cannot be reached. The next call goes to another replica.
    pub fn note_refusal(&self, group: u32, node: u64) {
        let nodes = self.nodes_of(group);
        let next = nodes.iter().find(|other| **other > node).or(nodes.first());
        self.guesses.lock().extend(next.map(|next| (group, *next)));
    }

    /// The nodes with replicas of a group other than 0, in ascending order.
    pub fn nodes_of(&self, group: u32) -> Vec<u64> {
        let directory = self.directory();
        let replicas = directory.groups.get(&group).into_iter().flat_map(|group| group.all());
        let mut nodes: Vec<u64> = replicas.map(node_of).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Sends a call to the leader of a group.
    pub(in crate::sharding) fn call<C: Call>(
        self: &Arc<Self>,
        group: u32,
        call: &C,
    ) -> Result<C::Reply> {
        self.call_leader(group, call, LEADER_WITHIN).1
    }

    /// [`GroupRouter::call`] that does not wait for an election. For work that is repeated anyway.
    pub(in crate::sharding) fn try_call<C: Call>(
        self: &Arc<Self>,
        group: u32,
        call: &C,
    ) -> Result<C::Reply> {
        self.call_leader(group, call, Duration::ZERO).1
    }

    /// Asks each replica at least once, and continues for `timeout`. Also returns the node that has answered, or may
    /// have.
    pub(in crate::sharding) fn call_leader<C: Call>(
        self: &Arc<Self>,
        group: u32,
        call: &C,
        patience: Duration,
    ) -> (Option<u64>, Result<C::Reply>) {
        if let Err(awaited) = self.check_restored(group) {
            return (None, Err(awaited));
        }
        let end_us = self.after(patience);
        let mut refusal = String::from("there is no leader");
        loop {
            for _ in 0..self.nodes_of(group).len().max(1) {
                let Some(node) = self.leader_of(group) else { break };
                match self.call_at(node, group, call) {
                    Err(error) if can_try_again(call, &error) => {
                        refusal = error.detail().to_owned()
                    }
                    answer => return (Some(node), answer),
                }
                self.note_refusal(group, node);
            }
            if self.is_over(end_us) {
                let advice =
                    if group == 0 { String::new() } else { format!(". {}", if_lost(group)) };
                let detail = format!(
                    "group {group} of the cluster does not respond: more than half of its replicas must run ({refusal}){advice}"
                );
                return (None, Err(Error::new(Code::Unavailable, detail)));
            }
            self.links.pause(ASK_AGAIN);
        }
    }

    /// Sends a call to the replica on one node.
    pub(in crate::sharding) fn call_at<C: Call>(
        self: &Arc<Self>,
        node: u64,
        group: u32,
        call: &C,
    ) -> Result<C::Reply> {
        quick::check()?;
        if node == self.node {
            return self.answer_here(group, call);
        }
        self.send(std::iter::once((node, group, call))).pop().expect("one message has one response")
    }

    /// Sends calls at the same time, each to the replica of a group on a node.
    pub(in crate::sharding) fn call_each_at<C: Call>(
        self: &Arc<Self>,
        calls: &[(u64, u32, C)],
    ) -> Vec<Result<C::Reply>> {
        match calls {
            [(node, group, call)] => vec![self.call_at(*node, *group, call)],
            _ => self.send(calls.iter().map(|(node, group, call)| (*node, *group, call))),
        }
    }

    /// Sends calls to the leaders of their groups. Usually this happens at the same time.
    pub(in crate::sharding) fn call_each<C: Call>(
        self: &Arc<Self>,
        calls: Vec<(u32, C)>,
        patience: Duration,
    ) -> Vec<Result<C::Reply>> {
        let to_leader = |(group, call)| (self.leader_of(group).unwrap_or(self.node), group, call);
        let calls: Vec<(u64, u32, C)> = calls.into_iter().map(to_leader).collect();
        let answers = self.call_each_at(&calls).into_iter().zip(&calls);
        let end_us = self.after(patience);
        let answers = answers.map(|(answer, (node, group, call))| match answer {
            Err(error) if can_try_again(call, &error) => {
                self.note_refusal(*group, *node);
                let left = Duration::from_micros(end_us.saturating_sub(self.now_us()));
                self.call_leader(*group, call, left).1
            }
            answer => answer,
        });
        answers.collect()
    }

    /// Sends the same call to the leaders of `groups`. Fails if one of them does.
    pub(in crate::sharding) fn call_all<C: Call + Clone>(
        self: &Arc<Self>,
        groups: &[u32],
        call: &C,
    ) -> Result<Vec<C::Reply>> {
        let calls = groups.iter().map(|group| (*group, call.clone())).collect();
        self.call_each(calls, LEADER_WITHIN).into_iter().collect()
    }

    /// Sends a call without waiting for anything. It can get lost.
    pub(in crate::sharding) fn post<C: Call>(&self, node: u64, group: u32, call: &C) {
        self.links.post(message(node, group, call));
    }

    fn send<'c, C: Call + 'c>(
        &self,
        calls: impl Iterator<Item = (u64, u32, &'c C)>,
    ) -> Vec<Result<C::Reply>> {
        supervision::rest();
        let answers =
            self.links.send(calls.map(|(node, group, call)| message(node, group, call)).collect());
        answers.into_iter().map(|answer| decode(C::NAME, &answer?)).collect()
    }
}

/// Returns the router, unless its node has stopped.
pub(in crate::sharding) fn running(hub: &Weak<Hub>) -> Result<Arc<Hub>> {
    hub.upgrade().ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))
}

/// The advice for a further group without a majority.
pub(in crate::sharding) fn if_lost(group: u32) -> String {
    format!("If its nodes are lost for good, see `blockdb cluster recover --group {group}`")
}

fn message<C: Call>(node: u64, group: u32, call: &C) -> Message {
    let tenant = supervision::tenant();
    Message { node, group, name: C::NAME, body: encode(call), within: C::WITHIN, tenant }
}

fn can_try_again(call: &impl Call, error: &Error) -> bool {
    error.code() == Code::NotLeader || (call.can_repeat() && is_unknown(error))
}

/// Whether a call that has failed with this error may have had its effect.
pub(in crate::sharding) fn is_unknown(error: &Error) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Timeout)
}
