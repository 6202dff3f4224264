//! Runs three Raft nodes, which are connected by function calls, while one after the other loses power. Each finds its
//! log again, and all nodes apply the same commands, also after purges and elections.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use blockdb_test_support::wait;
use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, Raft, SnapshotPolicy};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::network::InProcessNetwork;
use super::state_machine::TestStateMachine;
use super::*;
use crate::disk::simulated::CrashMode;
use crate::raft::{MemberAddresses, NodeId};

type Node = Raft<TypeConfig, TestStateMachine>;
type Nodes = Arc<InProcessNetwork<TestStateMachine>>;

fn config() -> Arc<Config> {
    let config = Config {
        heartbeat_interval: 50,
        election_timeout_min: 200,
        election_timeout_max: 400,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 5,
        ..Config::default()
    };
    Arc::new(config.validate().unwrap())
}

/// Starts node `node_id` on `disk`.
async fn start(
    nodes: &Nodes,
    node_id: NodeId,
    disk: &SimDisk,
    machine: &TestStateMachine,
) -> RaftLog {
    let log = open(&small_options(disk));
    let store = log.store().unwrap();
    let node = Node::new(node_id, config(), nodes.factory_for(node_id), store, machine.clone())
        .await
        .unwrap();
    nodes.nodes.lock().insert(node_id, node);
    log
}

/// Writes one command through the current leader. Retries until it is committed.
fn write(nodes: &Nodes, number: u64) {
    let command = command(format!("command {number}").as_bytes());
    let try_commit = |node: &Node| {
        // A former leader may never respond.
        let written =
            TypeConfig::timeout(Duration::from_secs(2), node.client_write(command.clone()));
        Handle::current().block_on(written).is_ok_and(|written| written.is_ok())
    };
    block_in_place(|| {
        wait::until(&format!("command {number} is committed"), || {
            let running: Vec<Node> = nodes.nodes.lock().values().cloned().collect();
            running.iter().any(try_commit)
        })
    });
}

/// Returns the commands of a machine without duplicates. A command may be written twice if the first attempt timed
/// out.
fn applied(machine: &TestStateMachine) -> Vec<Bytes> {
    let mut seen = BTreeSet::new();
    machine.commands().into_iter().filter(|command| seen.insert(command.clone())).collect()
}

/// Waits until every machine has applied the first `number` commands in order.
fn until_all_applied(machines: &BTreeMap<NodeId, TestStateMachine>, number: u64) {
    let content = |n: u64| command(format!("command {n}").as_bytes()).entry().clone();
    let expected: Vec<Bytes> = (0..number).map(content).collect();
    for (node, machine) in machines {
        wait::until_ok(&format!("node {node} has applied {number} commands in order"), || {
            let applied = applied(machine);
            if applied == expected { Ok(()) } else { Err(applied) }
        });
    }
}

async fn run() {
    let nodes: Nodes = InProcessNetwork::new();
    let mut disks: BTreeMap<NodeId, SimDisk> = (1..=3).map(|number| (number, disk())).collect();
    let machines: BTreeMap<NodeId, TestStateMachine> =
        (1..=3).map(|number| (number, TestStateMachine::default())).collect();
    let mut logs = BTreeMap::new();
    for (number, disk) in &disks {
        logs.insert(*number, start(&nodes, *number, disk, &machines[number]).await);
    }
    let members: BTreeMap<NodeId, MemberAddresses> = (1..=3)
        .map(|number| (number, MemberAddresses::new(format!("{number}"), "").unwrap()))
        .collect();
    let first = nodes.nodes.lock()[&1].clone();
    first.initialize(members).await.unwrap();
    let mut number = 0;
    for round in 0..6 {
        for _ in 0..15 {
            write(&nodes, number);
            number += 1;
        }
        let victim = 1 + round % 3;
        if round % 2 > 0 {
            // Snapshots contain no commands in this test, so a node that needs a purged entry could never apply it.
            // After its removal, the victim receives no more entries. So wait until all nodes have applied everything.
            until_all_applied(&machines, number);
        }
        let node = nodes.nodes.lock().remove(&victim).unwrap();
        if round % 2 > 0 {
            let upto = node.metrics().borrow_watched().last_applied.map_or(0, |last| last.index);
            node.trigger().snapshot().await.unwrap();
            let snapshot = || node.metrics().borrow_watched().snapshot.map(|last| last.index);
            wait::until("the snapshot is built", || snapshot() >= Some(upto));
            node.trigger().purge_log(upto).await.unwrap();
        }
        node.shutdown().await.unwrap();
        drop((node, logs.remove(&victim)));
        for _ in 0..3 {
            write(&nodes, number);
            number += 1;
        }
        let crash_image = disks[&victim].crash_image(CrashMode::HONEST[round as usize % 4], round);
        disks.insert(victim, crash_image);
        let log = start(&nodes, victim, &disks[&victim], &machines[&victim]).await;
        logs.insert(victim, log);
    }
    until_all_applied(&machines, number);
    let running: Vec<Node> = nodes.nodes.lock().values().cloned().collect();
    for node in running {
        node.shutdown().await.unwrap();
    }
}

#[test]
fn three_nodes_that_lose_power_in_turn_apply_the_same_commands() {
    TypeConfig::run(run());
}
