//! Compares the ledgers of this node with those of the others while it runs. A node that differs from a majority has
//! damaged or wrong data, so it stops. The responses also contain the health of the other nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::members::{self, Identity};
use blockdb::hosting::node::peers::{Peer, Peers, ends};
use blockdb::hosting::node::raft::{Node, TypeConfig};
use blockdb::{Code, Error};

use super::conditions::{Condition, Conditions};
use crate::beat;

/// Time between two comparisons.
const EVERY: Duration = Duration::from_secs(5);
/// The same until the clocks of most voters are known. Before that, no record expires and no minimum age ends.
const EVERY_AT_START: Duration = Duration::from_millis(500);

/// Nodes whose ledgers differ from those of this one.
#[derive(Clone, Debug, Default)]
pub struct Differing(Arc<Mutex<Vec<u64>>>);

impl Differing {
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
pub async fn compare(
    database: Arc<Database>,
    identity: Identity,
    node: Node<TypeConfig>,
    peers: Peers,
    differing: Differing,
    conditions: Conditions,
) {
    let clock = database.host().clock.clone();
    // For each node, the connection to it, and the ends of ledgers that it has confirmed.
    let mut known: BTreeMap<u64, (Peer, BTreeMap<_, u64>)> = BTreeMap::new();
    loop {
        let knows_time = database.knows_time();
        beat::next(if knows_time { EVERY } else { EVERY_AT_START }).await;
        // The time of each voter, and when it arrived by the monotonic clock.
        let mut clocks = Vec::new();
        // Send each other node the ends of the ledgers that it has not confirmed yet.
        let own = ends(&database);
        let mut different = Vec::new();
        let mut reported = BTreeMap::new();
        let others = members::others_of(&node, identity.node);
        known.retain(|number, _| others.contains_key(number));
        let voters = members::voters(&node);
        for (number, member) in &others {
            let (peer, compared) = known
                .entry(*number)
                .or_insert_with(|| (peers.peer(*number, member), BTreeMap::new()));
            let is_new = |end: &&_| {
                let end: &blockdb_proto::cluster::LedgerEnd = end;
                compared.get(&end.collection) != Some(&end.end)
            };
            let due: Vec<_> = own.iter().filter(is_new).cloned().collect();
            // Without new blocks, the request only asks for the health of the node.
            let sent_us = clock.wall_us();
            // Nodes that do not answer are reported elsewhere.
            let Ok(answer) = peer.compare(due.clone()).await else { continue };
            if let Some(report) = answer.report {
                // An old node sends no time.
                if voters.contains(number) && report.time_us != 0 {
                    clocks.push((report.time_us, clock.monotonic_us()));
                }
                let condition = Condition::reported(report, sent_us, clock.wall_us());
                reported.insert(*number, condition);
            }
            if answer.differing.is_empty() {
                compared.extend(due.into_iter().map(|end| (end.collection, end.end)));
            } else {
                tracing::error!(
                    node = number,
                    collections = answer.differing.len(),
                    "another node has different data"
                );
                different.push(*number);
            }
        }
        // Advance the reported times to the present, and pass them to the trusted clock.
        let now_us = clock.monotonic_us();
        let current =
            |(time_us, at_us): (i64, u64)| time_us.saturating_add_unsigned(now_us - at_us);
        let mut times_us: Vec<i64> = clocks.into_iter().map(current).collect();
        times_us.extend(voters.contains(&identity.node).then(|| clock.wall_us()));
        database.note_clocks(&times_us, voters.len());
        // Publish the results. If most voters have other data, this node must stop writing.
        let against = different.iter().filter(|number| voters.contains(number)).count();
        *differing.0.lock().unwrap_or_else(PoisonError::into_inner) = different;
        conditions.store(Arc::new(reported));
        if against > voters.len() / 2 {
            let detail = format!(
                "the data of this node differs from that of {against} others. \
                 Keep a copy of its folder, remove it with `blockdb cluster remove {}`, and join with an empty folder",
                identity.node
            );
            database.poison(&Error::new(Code::IntegrityViolation, detail));
            return;
        }
    }
}
