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
type SharedNetwork = Arc<InProcessNetwork<TestStateMachine>>;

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
async fn start_node(
    network: &SharedNetwork,
    node_id: NodeId,
    disk: &SimDisk,
    machine: &TestStateMachine,
) -> RaftLog {
    let log = open_log(&small_log_options(disk));
    let store = log.store().unwrap();
    let node = Node::new(node_id, config(), network.factory_for(node_id), store, machine.clone())
        .await
        .unwrap();
    network.nodes.lock().insert(node_id, node);
    log
}

/// Writes one command through the current leader. Retries until it is committed.
fn write_command(network: &SharedNetwork, number: u64) {
    let command = raft_command(format!("command {number}").as_bytes());
    let try_commit = |node: &Node| {
        // A former leader may never respond.
        let written =
            TypeConfig::timeout(Duration::from_secs(2), node.client_write(command.clone()));
        Handle::current().block_on(written).is_ok_and(|written| written.is_ok())
    };
    block_in_place(|| {
        wait::until(&format!("command {number} is committed"), || {
            let running: Vec<Node> = network.nodes.lock().values().cloned().collect();
            running.iter().any(try_commit)
        })
    });
}

/// Returns the commands of a machine without duplicates. A command may be written twice if the first attempt timed
/// out.
fn applied_commands(machine: &TestStateMachine) -> Vec<Bytes> {
    let mut seen = BTreeSet::new();
    machine.commands().into_iter().filter(|command| seen.insert(command.clone())).collect()
}

/// Waits until every machine has applied the first `command_count` commands in order.
fn wait_until_all_applied(machines: &BTreeMap<NodeId, TestStateMachine>, command_count: u64) {
    let command_bytes =
        |n: u64| raft_command(format!("command {n}").as_bytes()).entry_bytes().clone();
    let expected: Vec<Bytes> = (0..command_count).map(command_bytes).collect();
    for (node, machine) in machines {
        wait::until_ok(
            &format!("node {node} has applied {command_count} commands in order"),
            || {
                let applied = applied_commands(machine);
                if applied == expected { Ok(()) } else { Err(applied) }
            },
        );
    }
}

async fn run_power_loss_rounds() {
    let network: SharedNetwork = InProcessNetwork::new();
    let mut disks: BTreeMap<NodeId, SimDisk> =
        (1..=3).map(|node_id| (node_id, new_sim_disk())).collect();
    let machines: BTreeMap<NodeId, TestStateMachine> =
        (1..=3).map(|node_id| (node_id, TestStateMachine::default())).collect();
    let mut logs = BTreeMap::new();
    for (node_id, disk) in &disks {
        logs.insert(*node_id, start_node(&network, *node_id, disk, &machines[node_id]).await);
    }
    let members: BTreeMap<NodeId, MemberAddresses> = (1..=3)
        .map(|node_id| (node_id, MemberAddresses::new(format!("{node_id}"), "").unwrap()))
        .collect();
    let first = network.nodes.lock()[&1].clone();
    first.initialize(members).await.unwrap();
    let mut command_count = 0;
    for round in 0..6 {
        for _ in 0..15 {
            write_command(&network, command_count);
            command_count += 1;
        }
        let victim = 1 + round % 3;
        if round % 2 > 0 {
            // Snapshots contain no commands in this test, so a node that needs a purged entry could never apply it.
            // After its removal, the victim receives no more entries. So wait until all nodes have applied everything.
            wait_until_all_applied(&machines, command_count);
        }
        let node = network.nodes.lock().remove(&victim).unwrap();
        if round % 2 > 0 {
            let applied_index =
                node.metrics().borrow_watched().last_applied.map_or(0, |last| last.index);
            node.trigger().snapshot().await.unwrap();
            let snapshot = || node.metrics().borrow_watched().snapshot.map(|last| last.index);
            wait::until("the snapshot is built", || snapshot() >= Some(applied_index));
            node.trigger().purge_log(applied_index).await.unwrap();
        }
        node.shutdown().await.unwrap();
        drop((node, logs.remove(&victim)));
        for _ in 0..3 {
            write_command(&network, command_count);
            command_count += 1;
        }
        let crash_image =
            disks[&victim].crash_image(CrashMode::WITH_RELIABLE_SYNC[round as usize % 4], round);
        disks.insert(victim, crash_image);
        let log = start_node(&network, victim, &disks[&victim], &machines[&victim]).await;
        logs.insert(victim, log);
    }
    wait_until_all_applied(&machines, command_count);
    let running: Vec<Node> = network.nodes.lock().values().cloned().collect();
    for node in running {
        node.shutdown().await.unwrap();
    }
}

#[test]
fn three_nodes_that_lose_power_in_turn_apply_the_same_commands() {
    TypeConfig::run(run_power_loss_rounds());
}
