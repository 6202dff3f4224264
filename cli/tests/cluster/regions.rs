//! Tests the two layouts of `docs/operate/regions.md`. The nodes are real processes, and all traffic between two regions
//! passes a relay that delays it.
#![cfg(unix)] // The relays belong to `pauses`, which needs signals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::{MemberAddresses, Membership};
use blockdb::{Collection, ConnectOptions, Options, Record, Timestamp, doc};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, wait};
use serde_json::Value;

use crate::pauses::relay::{self, LinkMatrix, SenderIdentity};
use crate::shell::Shell;

const ROUND_TRIP_MS: u64 = 80;
const REGION_COUNT: usize = 3;
const CLUSTER_ID: [u8; 16] = [7; 16];
/// The number of the learner. It is the first node that joins.
const LEARNER: u64 = 2;

/// A running cluster with the collection `events`.
struct RegionalCluster {
    nodes: BTreeMap<u64, ServerProcess>,
    client_addresses: BTreeMap<u64, String>,
    voters: BTreeSet<u64>,
    /// The links between the regions.
    links: Arc<LinkMatrix>,
    shell: Shell,
}

impl RegionalCluster {
    fn with_three_regions() -> RegionalCluster {
        clusters::lock_exclusive_cluster_run();
        let shell = Shell::new();
        shell.run_ok("blockdb --db seed create events");
        RegionalCluster::start(shell, &BTreeMap::from([(1, 0), (2, 1), (3, 2)]), [1, 2, 3])
    }

    /// A node that joins listens on the address that it announces, so no relay fits in front of it. Therefore the learner
    /// joins an earlier cluster, whose backup keeps its role.
    fn with_distant_learner() -> RegionalCluster {
        clusters::lock_exclusive_cluster_run();
        let shell = Shell::new();
        let [client, peer, learner_client, learner_peer] =
            std::array::from_fn(|_| ports::reserve_address());
        shell.run_ok("blockdb --db first create events");
        shell.run_ok(&format!(
            "blockdb --db first cluster init --listen {client} --peer-listen {peer}"
        ));
        let earlier_nodes = [
            "--db first serve".to_owned(),
            format!(
                "--db second serve --join {peer} --learner --listen {learner_client} --peer-listen {learner_peer}"
            ),
        ]
        .map(|arguments| ServerProcess::from_command(shell.blockdb_command(&arguments)));
        let backup = shell.path("backup");
        shell.run_ok(&format!("blockdb --db http://{client} backup {}", backup.display()));
        shell.run_ok("blockdb --db seed restore backup");
        drop(earlier_nodes);
        // A backup has no signing keys.
        shell.run_ok("cp -r first/global_metadata/keys seed/global_metadata/");
        let regions = BTreeMap::from([(1, 0), (3, 0), (4, 0), (LEARNER, 1)]);
        RegionalCluster::start(shell, &regions, [1, 3, 4])
    }

    /// Starts a copy of the database `seed` for each node. `regions` has the region of each node.
    fn start(shell: Shell, regions: &BTreeMap<u64, usize>, voters: [u64; 3]) -> RegionalCluster {
        let links = LinkMatrix::new();
        for from in 0..REGION_COUNT {
            for to in 0..REGION_COUNT {
                links.set_delay_and_loss((from, to), ROUND_TRIP_MS / 2, 0);
            }
        }
        let reserve_addresses = || -> BTreeMap<u64, String> {
            regions.keys().map(|node| (*node, ports::reserve_address())).collect()
        };
        let peer_addresses = reserve_addresses();
        let client_addresses = reserve_addresses();
        let voters = BTreeSet::from(voters);
        let options = Options::new();
        bootstrap::record_initial_feature_level(&shell.path("seed"), &options, CLUSTER_ID).unwrap();
        for (&node, &region) in regions {
            // Each node knows the nodes of other regions by the addresses of its own relays.
            let member = |(&other, &other_region): (&u64, &usize)| {
                let [peer, client] = [&peer_addresses, &client_addresses].map(|addresses| {
                    let sender = SenderIdentity::Node(region);
                    let address = match other_region == region {
                        true => addresses[&other].clone(),
                        false => relay::start(&links, &sender, other_region, &addresses[&other]),
                    };
                    announced_address(other, &address)
                });
                (other, MemberAddresses::new(peer, client).unwrap())
            };
            let members: BTreeMap<_, _> = regions.iter().map(member).collect();
            let members = Membership::new(vec![voters.clone()], members).unwrap();
            shell.run_ok(&format!("cp -r seed node-{node}"));
            let dir = shell.path(&format!("node-{node}"));
            bootstrap::bootstrap_node(&dir, &options, node, CLUSTER_ID, &members).unwrap();
        }
        let mut cluster =
            RegionalCluster { nodes: BTreeMap::new(), client_addresses, voters, links, shell };
        regions.keys().for_each(|node| cluster.start_node(*node));
        cluster
    }

    fn start_node(&mut self, node: u64) {
        let command = self.shell.blockdb_command(&format!("--db node-{node} serve"));
        self.nodes.insert(node, ServerProcess::from_command(command));
    }

    fn url(&self, node: u64) -> String {
        format!("http://{}", announced_address(node, &self.client_addresses[&node]))
    }

    fn voter_urls(&self) -> String {
        self.voters.iter().map(|node| self.url(*node)).collect::<Vec<_>>().join(",")
    }

    /// Waits until a running node leads, and returns its number.
    fn leader(&self) -> u64 {
        let is_leader = |node: &u64| {
            let status = send_node_request(&self.url(*node), NodeAdminRequest::Status);
            status.is_ok_and(|status| status.leader == status.node)
        };
        wait::until_some("a node leads", || self.nodes.keys().copied().find(is_leader))
    }

    /// Waits until the learner's entry in the JSON of `cluster status` meets a condition.
    fn await_learner(&self, condition: &str, is_met: impl Fn(&Value) -> bool) {
        let line = format!("blockdb --db {} --output json cluster status", self.voter_urls());
        wait::until_ok(condition, || {
            let output = self.shell.run(&line);
            let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
            let mut nodes = status["nodes"].as_array().into_iter().flatten();
            let is_expected = nodes.any(|node| node["role"] == "learner" && is_met(node));
            if is_expected { Ok(()) } else { Err(output) }
        });
    }

    /// Waits until the learner has applied all writes that were acknowledged before this call.
    fn await_learner_caught_up(&self) {
        let status = send_node_request(&self.url(self.leader()), NodeAdminRequest::Status).unwrap();
        self.await_learner("the learner has caught up", |learner| {
            learner["applied"].as_u64() >= Some(status.applied) && learner["behind_ms"] == 0
        });
    }
}

/// Nodes with an even number use a host name, and the others an IP address.
fn announced_address(node: u64, address: &str) -> String {
    match node % 2 {
        0 => address.replace("127.0.0.1", "localhost"),
        _ => address.to_owned(),
    }
}

fn connect_to_events(urls: &str) -> Collection {
    let options = ConnectOptions::new().timeout_ms(wait::TIMEOUT.as_millis() as u64);
    options.connect(urls).unwrap().collection("events")
}

/// Writes five records one by one, and returns them as they were acknowledged.
fn write_records(events: &Collection, key_prefix: &str) -> Vec<Record> {
    (0..5).map(|n| events.insert((format!("{key_prefix}-{n}"), doc! { "n": n })).unwrap()).collect()
}

#[test]
fn three_voters_in_three_regions_lose_no_write_with_the_region_of_the_leader() {
    let mut cluster = RegionalCluster::with_three_regions();
    let events = connect_to_events(&cluster.voter_urls());
    let mut acknowledged = write_records(&events, "early");
    let leader = cluster.leader();
    acknowledged.extend(write_records(&events, "before"));

    cluster.nodes.remove(&leader).unwrap().kill();
    acknowledged.extend(write_records(&events, "after"));

    for node in cluster.nodes.keys() {
        let events = connect_to_events(&cluster.url(*node));
        assert_eq!(events.count().unwrap(), acknowledged.len() as u64);
    }
    for record in &acknowledged {
        let stored = events.get(&record.key).unwrap().unwrap();
        assert_eq!((stored.seq, stored.timestamp), (record.seq, record.timestamp));
    }
    cluster.shell.run_ok(&format!("blockdb --db {} verify", cluster.url(cluster.leader())));
}

#[test]
fn a_distant_learner_delays_no_write_shows_its_lag_and_continues_after_the_voters_are_lost() {
    let mut cluster = RegionalCluster::with_distant_learner();
    let events = connect_to_events(&cluster.voter_urls());
    let mut replicated = write_records(&events, "first");
    cluster.await_learner_caught_up();

    // Writes succeed although nothing passes between the regions. The status shows how long the learner has lacked them.
    cluster.links.set_held(true);
    let held_at = Instant::now();
    replicated.extend(write_records(&events, "held"));
    // This is longer than the time after which a node counts as unresponsive.
    cluster.await_learner("the learner is 4 seconds behind", |learner| {
        learner["behind_ms"].as_u64() >= Some(4000)
    });
    assert!(held_at.elapsed().as_secs() >= 2, "the lag is overstated");
    let line = format!("blockdb --db {} cluster status", cluster.voter_urls());
    wait::until_ok("the last column shows the lag in seconds", || {
        let table = cluster.shell.run(&line).stdout;
        let row = table.lines().find(|row| row.contains("learner"));
        let seconds = row.and_then(|row| row.split_whitespace().last()?.parse::<f64>().ok());
        if seconds >= Some(4.0) { Ok(()) } else { Err(table) }
    });
    cluster.links.set_held(false);
    cluster.await_learner_caught_up();

    // The first region is cut off, acknowledges more writes, and is then lost.
    cluster.links.set_held(true);
    let lost = write_records(&events, "lost");
    cluster.nodes.retain(|node, _| *node == LEARNER);
    assert!(cluster.nodes.remove(&LEARNER).unwrap().terminate().success());
    let output = cluster.shell.run(&format!("blockdb --db node-{LEARNER} cluster recover --yes"));
    assert!(output.status == 0 && output.stdout.contains("continues alone"), "{output:?}");
    let (_, rest) = output.stderr.split_once("has all writes up to ").expect(&output.stderr);
    let (time, _) = rest.split_once(". Later ones may be lost").expect(&output.stderr);
    let complete_until = Timestamp::parse(time).unwrap();

    // The stated time separates the records that the learner has from the lost ones.
    cluster.start_node(LEARNER);
    let events = connect_to_events(&cluster.url(LEARNER));
    for record in &replicated {
        assert!(record.timestamp <= complete_until, "{record:?} is after {complete_until}");
        assert_eq!(events.get(&record.key).unwrap().unwrap().timestamp, record.timestamp);
    }
    for record in &lost {
        assert!(record.timestamp > complete_until, "{record:?} is not after {complete_until}");
        assert!(events.get(&record.key).unwrap().is_none());
    }
    let new = write_records(&events, "recovered");
    assert_eq!(events.count().unwrap(), (replicated.len() + new.len()) as u64);
    cluster.shell.run_ok(&format!("blockdb --db {} verify", cluster.url(LEARNER)));
}

#[test]
#[ignore = "measures the figures of docs/operate/regions.md"]
fn median_write_latency() {
    const WRITE_COUNT: usize = 201;
    let report = |layout: &str, cluster: RegionalCluster| {
        let events = connect_to_events(&cluster.url(cluster.leader()));
        let timed_write = |n: usize| {
            let started_at = Instant::now();
            events.insert((n.to_string(), doc! {})).unwrap();
            started_at.elapsed()
        };
        let mut latencies: Vec<_> = (0..WRITE_COUNT).map(timed_write).collect();
        latencies.sort();
        println!("{layout}: {:?}", latencies[WRITE_COUNT / 2]);
    };
    report("three regions", RegionalCluster::with_three_regions());
    report("a distant learner", RegionalCluster::with_distant_learner());
}
