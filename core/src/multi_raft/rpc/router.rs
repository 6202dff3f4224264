//! The replicas of one node, and calls from this node to the leaders of all groups.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::calls::GroupCall;
use super::transport::{GroupMessage, GroupTransport, RaftGroup};
use super::wire::{decode, encode};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::host::backoff::Backoff;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::host::sync::{Mutex, RwLock};
use crate::host::{non_blocking, supervision};
use crate::multi_raft::fan_out::tenant_usage::UsageCache;
use crate::multi_raft::recovery::loss_assessment::SurvivingReplicas;
use crate::multi_raft::transactions::branches::OpenBranches;
use crate::multi_raft::transactions::coordinator::OpenTransactions;
use crate::shard::state::directory::{ReplicaId, ShardDirectory, replica_node_id};

/// How long a call waits for the election of a leader.
pub(in crate::multi_raft) const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause after all replicas of a group have refused a call.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A running replica.
pub(in crate::multi_raft) struct HostedReplica {
    /// The id of this replica in its Raft group.
    pub id: ReplicaId,
    /// The collections of the group on this node.
    pub database: Arc<Database>,
    /// The Raft group of the replica: its leader, its members, and changes of both.
    pub raft: Arc<dyn RaftGroup>,
    /// The open transactions in this group while this replica leads. They are not replicated.
    pub open_txn_branches: OpenBranches,
}

/// One node of a cluster with all its groups.
#[derive(blockdb_derive::ThreadSafe)]
pub struct GroupRouter {
    /// The number of this node.
    pub(in crate::multi_raft) node_id: u64,
    /// Its replica of group 0.
    pub(in crate::multi_raft) group_zero_database: Arc<Database>,
    /// Sends requests to the other nodes.
    pub(in crate::multi_raft) transport: Arc<dyn GroupTransport>,
    /// The running replicas by the number of their group. Callers clone a replica, so that the lock
    /// is not held during a request.
    replicas: RwLock<BTreeMap<u32, Arc<HostedReplica>>>,
    /// The replicas from which a group could be recovered.
    pub recovery_candidates: SurvivingReplicas,
    /// For each group, the node that is asked next if this one does not know the leader.
    leader_hints: Mutex<BTreeMap<u32, u64>>,
    /// The transactions that this node coordinates.
    pub(in crate::multi_raft) open_transactions: OpenTransactions,
    /// The usage of the tenants as each group has last reported it, for their quotas.
    pub(in crate::multi_raft) usage_cache: UsageCache,
    /// Set by `stop` at shutdown, and never cleared. Calls that wait for other nodes poll it.
    is_stopping: AtomicBool,
}

impl fmt::Debug for GroupRouter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupRouter").field("node", &self.node_id).finish_non_exhaustive()
    }
}

impl GroupRouter {
    /// Creates the router of the node `node`, whose replica of group 0 is `group_zero_database`.
    pub fn new(
        node: u64,
        group_zero_database: Arc<Database>,
        raft: Arc<dyn RaftGroup>,
        transport: Arc<dyn GroupTransport>,
    ) -> Arc<GroupRouter> {
        let router = Arc::new(GroupRouter {
            node_id: node,
            group_zero_database: group_zero_database.clone(),
            transport,
            replicas: RwLock::default(),
            recovery_candidates: SurvivingReplicas::default(),
            leader_hints: Mutex::default(),
            open_transactions: OpenTransactions::default(),
            usage_cache: UsageCache::default(),
            is_stopping: AtomicBool::new(false),
        });
        group_zero_database.set_other_groups(Arc::new(Arc::downgrade(&router)));
        group_zero_database.shard.env.archive.set_peers(Arc::new(Arc::downgrade(&router)));
        router.add_replica(0, node, group_zero_database, raft);
        router
    }

    /// Lets a replica answer calls. Its opening must be complete.
    pub fn add_replica(
        &self,
        group: u32,
        id: ReplicaId,
        database: Arc<Database>,
        raft: Arc<dyn RaftGroup>,
    ) {
        let replica =
            HostedReplica { id, database, raft, open_txn_branches: OpenBranches::default() };
        self.replicas.write().insert(group, Arc::new(replica));
    }

    /// Stops passing calls to a replica, and rolls back the transactions that are open on it.
    pub fn remove_replica(&self, group: u32) {
        let removed = self.replicas.write().remove(&group);
        if let Some(replica) = removed {
            replica.database.cancel_waits();
            replica.open_txn_branches.end_all();
        }
    }

    pub(in crate::multi_raft) fn replica(&self, group: u32) -> Option<Arc<HostedReplica>> {
        self.replicas.read().get(&group).cloned()
    }

    pub(in crate::multi_raft) fn replicas(&self) -> BTreeMap<u32, Arc<HostedReplica>> {
        self.replicas.read().clone()
    }

    /// The groups that this node leads, in ascending order.
    pub fn led_groups(&self) -> Vec<u32> {
        let replicas = self.replicas.read();
        let led_replicas =
            replicas.iter().filter(|(_, replica)| replica.database.shard.is_leader());
        led_replicas.map(|(group, _)| *group).collect()
    }

    /// The directory as this node knows it. It can be outdated.
    pub fn directory(&self) -> Arc<ShardDirectory> {
        self.group_zero_database.shard.current_state().group_directory.clone().unwrap_or_default()
    }

    /// The time of this node's monotonic clock, in microseconds.
    pub(in crate::multi_raft) fn now_us(&self) -> u64 {
        self.group_zero_database.shard.env.host.clock.monotonic_us()
    }

    /// The monotonic time after `duration` from now.
    pub(in crate::multi_raft) fn deadline_after(&self, duration: Duration) -> u64 {
        self.now_us().saturating_add(duration.as_micros() as u64)
    }

    /// Ends all waits of this node for locks and for other nodes, now and later.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.replicas().values().for_each(|replica| replica.database.cancel_waits());
    }

    /// Whether a wait until `deadline_us` has to end.
    pub(in crate::multi_raft) fn should_stop_waiting(&self, deadline_us: u64) -> bool {
        self.now_us() >= deadline_us || self.is_stopping.load(Ordering::Acquire)
    }

    /// Waits until `poll` returns a value. Returns `None` after `timeout`.
    pub(in crate::multi_raft) fn poll_until<T>(
        &self,
        timeout: Duration,
        mut poll: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        const POLL_BACKOFF: Backoff =
            Backoff::new(Duration::from_micros(200), Duration::from_millis(5));
        let deadline_us = self.deadline_after(timeout);
        let mut delay = POLL_BACKOFF.next_delay(None);
        loop {
            let value = poll();
            if value.is_some() || self.should_stop_waiting(deadline_us) {
                return value;
            }
            supervision::release_cpu_permit();
            self.transport.sleep(delay);
            delay = POLL_BACKOFF.next_delay(Some(delay));
        }
    }

    /// The node that probably leads a group. `None` if this node knows no replica of it.
    pub fn probable_leader_of(&self, group: u32) -> Option<u64> {
        let known_leader = self.replica(group).and_then(|replica| replica.raft.leader());
        known_leader.map(replica_node_id).or_else(|| {
            let nodes = self.nodes_with_replica(group);
            let hint = self.leader_hints.lock().get(&group).copied();
            hint.filter(|hint| nodes.contains(hint)).or(nodes.first().copied())
        })
    }

    /// Records that `node` does not lead a group, or cannot be reached. The next call goes to another replica.
    pub fn advance_leader_hint(&self, group: u32, node: u64) {
        let nodes = self.nodes_with_replica(group);
        let next = nodes.iter().find(|other| **other > node).or(nodes.first());
        self.leader_hints.lock().extend(next.map(|next| (group, *next)));
    }

    /// The nodes with replicas of a group other than 0, in ascending order.
    pub fn nodes_with_replica(&self, group: u32) -> Vec<u64> {
        let directory = self.directory();
        let replicas =
            directory.groups.get(&group).into_iter().flat_map(|group| group.all_replicas());
        let mut nodes: Vec<u64> = replicas.map(replica_node_id).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Sends a call to the leader of a group.
    pub(in crate::multi_raft) fn call<C: GroupCall>(
        self: &Arc<Self>,
        group: u32,
        call: &C,
    ) -> Result<C::Reply> {
        self.call_leader(group, call, LEADER_WAIT_TIMEOUT).1
    }

    /// [`GroupRouter::call`] that does not wait for an election. For work that is repeated anyway.
    pub(in crate::multi_raft) fn call_without_election_wait<C: GroupCall>(
        self: &Arc<Self>,
        group: u32,
        call: &C,
    ) -> Result<C::Reply> {
        self.call_leader(group, call, Duration::ZERO).1
    }

    /// Asks each replica at least once, and continues for `timeout`. Also returns the node that has answered, or may
    /// have.
    pub(in crate::multi_raft) fn call_leader<C: GroupCall>(
        self: &Arc<Self>,
        group: u32,
        call: &C,
        timeout: Duration,
    ) -> (Option<u64>, Result<C::Reply>) {
        if let Err(pending_restore_error) = self.check_no_pending_restore(group) {
            return (None, Err(pending_restore_error));
        }
        let deadline_us = self.deadline_after(timeout);
        let mut last_refusal = String::from("there is no leader");
        loop {
            for _ in 0..self.nodes_with_replica(group).len().max(1) {
                let Some(node) = self.probable_leader_of(group) else { break };
                match self.call_node(node, group, call) {
                    Err(error) if is_retryable(call, &error) => {
                        last_refusal = error.detail().to_owned()
                    }
                    response => return (Some(node), response),
                }
                self.advance_leader_hint(group, node);
            }
            if self.should_stop_waiting(deadline_us) {
                let advice = if group == 0 {
                    String::new()
                } else {
                    format!(". {}", lost_group_advice(group))
                };
                let detail = format!(
                    "group {group} of the cluster does not respond: more than half of its replicas must run ({last_refusal}){advice}"
                );
                return (None, Err(Error::new(Code::Unavailable, detail)));
            }
            self.transport.sleep(RETRY_DELAY);
        }
    }

    /// Sends a call to the replica on one node.
    pub(in crate::multi_raft) fn call_node<C: GroupCall>(
        self: &Arc<Self>,
        node: u64,
        group: u32,
        call: &C,
    ) -> Result<C::Reply> {
        non_blocking::check_may_block()?;
        if node == self.node_id {
            return self.handle_locally(group, call);
        }
        self.send(std::iter::once((node, group, call))).pop().expect("one message has one response")
    }

    /// Sends calls at the same time, each to the replica of a group on a node.
    pub(in crate::multi_raft) fn call_nodes<C: GroupCall>(
        self: &Arc<Self>,
        calls: &[(u64, u32, C)],
    ) -> Vec<Result<C::Reply>> {
        match calls {
            [(node, group, call)] => vec![self.call_node(*node, *group, call)],
            _ => self.send(calls.iter().map(|(node, group, call)| (*node, *group, call))),
        }
    }

    /// Sends calls to the leaders of their groups. Usually this happens at the same time.
    pub(in crate::multi_raft) fn call_leaders<C: GroupCall>(
        self: &Arc<Self>,
        calls: Vec<(u32, C)>,
        timeout: Duration,
    ) -> Vec<Result<C::Reply>> {
        let to_leader =
            |(group, call)| (self.probable_leader_of(group).unwrap_or(self.node_id), group, call);
        let calls: Vec<(u64, u32, C)> = calls.into_iter().map(to_leader).collect();
        let responses = self.call_nodes(&calls).into_iter().zip(&calls);
        let deadline_us = self.deadline_after(timeout);
        let responses = responses.map(|(response, (node, group, call))| match response {
            Err(error) if is_retryable(call, &error) => {
                self.advance_leader_hint(*group, *node);
                let remaining = Duration::from_micros(deadline_us.saturating_sub(self.now_us()));
                self.call_leader(*group, call, remaining).1
            }
            response => response,
        });
        responses.collect()
    }

    /// Sends the same call to the leaders of `groups`. Fails if one of them does.
    pub(in crate::multi_raft) fn broadcast_to_leaders<C: GroupCall + Clone>(
        self: &Arc<Self>,
        groups: &[u32],
        call: &C,
    ) -> Result<Vec<C::Reply>> {
        let calls = groups.iter().map(|group| (*group, call.clone())).collect();
        self.call_leaders(calls, LEADER_WAIT_TIMEOUT).into_iter().collect()
    }

    /// Sends a call without waiting for anything. It can get lost.
    pub(in crate::multi_raft) fn send_one_way<C: GroupCall>(
        &self,
        node: u64,
        group: u32,
        call: &C,
    ) {
        self.transport.send_one_way(build_message(node, group, call));
    }

    fn send<'c, C: GroupCall + 'c>(
        &self,
        calls: impl Iterator<Item = (u64, u32, &'c C)>,
    ) -> Vec<Result<C::Reply>> {
        supervision::release_cpu_permit();
        let responses = self
            .transport
            .send(calls.map(|(node, group, call)| build_message(node, group, call)).collect());
        responses.into_iter().map(|response| decode(C::NAME, &response?)).collect()
    }
}

/// Returns the router, unless its node has stopped.
pub(in crate::multi_raft) fn upgrade_router(
    router: &Weak<GroupRouter>,
) -> Result<Arc<GroupRouter>> {
    router.upgrade().ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))
}

/// The advice for a group other than 0 that has no majority.
pub(in crate::multi_raft) fn lost_group_advice(group: u32) -> String {
    format!("If its nodes are lost for good, see `blockdb cluster recover --group {group}`")
}

fn build_message<C: GroupCall>(node: u64, group: u32, call: &C) -> GroupMessage {
    let tenant = supervision::tenant();
    GroupMessage {
        node,
        group,
        call_name: C::NAME,
        body: encode(call),
        timeout: C::TIMEOUT,
        tenant,
    }
}

fn is_retryable(call: &impl GroupCall, error: &Error) -> bool {
    error.code() == Code::NotLeader || (call.is_idempotent() && is_outcome_unknown(error))
}

/// Whether a call that has failed with this error may have had its effect.
pub(in crate::multi_raft) fn is_outcome_unknown(error: &Error) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Timeout)
}
