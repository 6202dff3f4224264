//! Compares the ledgers of this node with those of the others while it runs. A node that differs from a majority has
//! damaged or wrong data, so it stops. The responses also contain the health of the other nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::node::members::{self, ReplicaIdentity};
use blockdb::unstable::node::peers::{PeerConnection, PeerNetwork, ledger_ends};
use blockdb::unstable::node::raft::{RaftNode, TypeConfig};
use blockdb::{Code, Error};

use super::node_health::{NodeHealth, PeerHealthMap};
use crate::timer_alignment;

/// Time between two comparisons.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The same until the clocks of most voters are known. Before that, no record expires and no minimum age ends.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Nodes whose ledgers differ from those of this one.
#[derive(Clone, Debug, Default)]
pub struct DivergedNodes(Arc<Mutex<Vec<u64>>>);

impl DivergedNodes {
    /// A message for operators about each of them.
    pub fn problems(&self) -> Vec<String> {
        let nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let problem = |node: &u64| {
            format!(
                "the data of node {node} differs from that of this node: \
                 run `blockdb verify` on both, and replace the damaged one"
            )
        };
        nodes.iter().map(problem).collect()
    }
}

/// Compares until the node ends, and keeps `peer_health` up to date. If this node differs from a
/// majority, its database is stopped.
pub async fn compare_ledgers_loop(
    database: Arc<Database>,
    identity: ReplicaIdentity,
    node: RaftNode<TypeConfig>,
    peers: PeerNetwork,
    diverged_nodes: DivergedNodes,
    peer_health: PeerHealthMap,
) {
    let clock = database.host().clock.clone();
    // For each node, the connection to it, and the ends of ledgers that it has confirmed.
    let mut peer_states: BTreeMap<u64, (PeerConnection, BTreeMap<_, u64>)> = BTreeMap::new();
    loop {
        let has_trusted_time = database.has_trusted_time();
        timer_alignment::wait_for_next_tick(if has_trusted_time {
            CHECK_INTERVAL
        } else {
            STARTUP_CHECK_INTERVAL
        })
        .await;
        // The time of each voter, and when it arrived by the monotonic clock.
        let mut voter_times = Vec::new();
        // Send each other node the ends of the ledgers that it has not confirmed yet.
        let local_ends = ledger_ends(&database);
        let mut diverged_now = Vec::new();
        let mut reports = BTreeMap::new();
        let mut full_voter_count = 0;
        let others = members::other_members(&node, identity.node_id);
        peer_states.retain(|node_id, _| others.contains_key(node_id));
        let voters = members::voters(&node);
        for (node_id, member) in &others {
            let (peer, confirmed_ends) = peer_states
                .entry(*node_id)
                .or_insert_with(|| (peers.connection_to(*node_id, member), BTreeMap::new()));
            let is_new = |end: &&_| {
                let end: &blockdb_proto::cluster::LedgerEnd = end;
                confirmed_ends.get(&end.collection) != Some(&end.end)
            };
            let unconfirmed_ends: Vec<_> = local_ends.iter().filter(is_new).cloned().collect();
            // Without new blocks, the request only asks for the health of the node.
            let sent_us = clock.wall_us();
            // Nodes that do not answer or are refused are reported elsewhere.
            let Ok(response) = peer.compare_ledgers(unconfirmed_ends.clone()).await else {
                continue;
            };
            if let Some(report) = response.report {
                if voters.contains(node_id) {
                    voter_times.push((report.time_us, clock.monotonic_us()));
                }
                full_voter_count += usize::from(report.disk_full && voters.contains(node_id));
                let health = NodeHealth::from_report(report, sent_us, clock.wall_us());
                reports.insert(*node_id, health);
            }
            if response.differing.is_empty() {
                confirmed_ends
                    .extend(unconfirmed_ends.into_iter().map(|end| (end.collection, end.end)));
            } else {
                tracing::error!(
                    node = node_id,
                    collections = response.differing.len(),
                    "another node has different data"
                );
                diverged_now.push(*node_id);
            }
        }
        // Advance the reported times to the present, and pass them to the trusted clock.
        let now_us = clock.monotonic_us();
        let advance_to_now = |(time_us, received_us): (i64, u64)| {
            time_us.saturating_add_unsigned(now_us - received_us)
        };
        let mut times_us: Vec<i64> = voter_times.into_iter().map(advance_to_now).collect();
        // The trusted time, by which records expire, is derived from the clocks of the voters.
        times_us.extend(voters.contains(&identity.node_id).then(|| clock.wall_us()));
        database.update_voter_times(&times_us, voters.len());
        database.set_majority_full(full_voter_count > 0 && 2 * full_voter_count >= voters.len());
        // Publish the results. If most voters have other data, this node must stop writing.
        let diverged_voters =
            diverged_now.iter().filter(|node_id| voters.contains(node_id)).count();
        *diverged_nodes.0.lock().unwrap_or_else(PoisonError::into_inner) = diverged_now;
        peer_health.store(Arc::new(reports));
        if diverged_voters > voters.len() / 2 {
            let detail = format!(
                "the data of this node differs from that of {diverged_voters} others. \
                 Keep a copy of its folder, remove it with `blockdb cluster remove {}`, and join with an empty folder",
                identity.node_id
            );
            database.poison(&Error::new(Code::IntegrityViolation, detail));
            return;
        }
    }
}
