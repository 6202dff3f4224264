//! Clusters that lose nodes for good. Each group has real Raft, and each node has a real router. So healing,
//! the placement of replicas, moves and recoveries run as in a server, on simulated disks, clocks and
//! networks from one seed.
//!
//! Raft runs all the time. The tasks of the nodes and the requests of one client take turns on one thread.
#![allow(clippy::unwrap_used, reason = "several tests share their steps")]

mod counter;
mod healing;
mod node;
mod recoveries;
mod transport;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::internals::multi_raft::{ClusterSurvey, GroupRouter, NewGroups};
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::{MemberAddresses, Membership};
use blockdb::{CollectionOptions, Db, Options, Result, doc};
use blockdb_tests::simulation::{mix_seeds, tiny_tuning};

use self::counter::{COLLECTIONS, COUNTER_KEY, CounterClient, is_transient};
use self::node::{LeadersByGroup, SimNode};
use self::transport::SimNetworkSwitch;
use crate::network::SimNetwork;
use crate::runtime::ClusterRuntime;

const START_US: i64 = 1_767_225_600_000_000;
const FOLDER: &str = "/db";
const GROUPS_MAX: u32 = 4;
/// The pause between two rounds of the tasks.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// Each wait for the cluster fails after this simulated time.
const WAIT_TIMEOUT_US: u64 = 90_000_000;

struct Machine {
    disk: SimDisk,
    clock: SimClock,
}

pub struct MultiGroupCluster {
    seed: u64,
    rng: SeededRng,
    machines: BTreeMap<u64, Machine>,
    nodes: BTreeMap<u64, SimNode>,
    /// For how long a node may be silent. `None` if none is replaced.
    replace_silent_node_after: Option<Duration>,
    counter: CounterClient,
    /// The errors of the last round.
    errors: Vec<String>,
    network: Arc<SimNetworkSwitch>,
    /// The last field, so that it is dropped after the databases.
    _runtime: ClusterRuntime,
}

impl MultiGroupCluster {
    /// Starts `count` voters with the groups 0 to 2, each with one collection of the counter.
    fn start(seed: u64, count: u64) -> MultiGroupCluster {
        let runtime = ClusterRuntime::new(seed);
        let mut cluster = MultiGroupCluster {
            seed,
            rng: SeededRng::new(seed),
            machines: BTreeMap::new(),
            nodes: BTreeMap::new(),
            replace_silent_node_after: None,
            counter: CounterClient::default(),
            errors: Vec::new(),
            network: SimNetworkSwitch::new(runtime.handle()),
            _runtime: runtime,
        };
        let networks =
            (0..GROUPS_MAX).map(|group| (group, SimNetwork::new(mix_seeds(seed, group.into()))));
        cluster.network.state().networks = networks.collect();
        cluster.bootstrap_cluster(count).unwrap();
        (1..=count).for_each(|node| cluster.start_node(node));
        cluster.add_groups(2);
        cluster.move_collection_to("b", 1);
        cluster.move_collection_to("c", 2);
        cluster
    }

    fn bootstrap_cluster(&mut self, count: u64) -> Result<()> {
        self.machines.insert(1, Machine { disk: SimDisk::new(), clock: SimClock::new(START_US) });
        let db = self.options(1).open(FOLDER)?;
        for name in COLLECTIONS {
            let settings = CollectionOptions::new().revisions(true).block_records(5);
            db.create_collection(name, settings)?.put(COUNTER_KEY, doc! { "n": 0 }, None)?;
        }
        db.close()?;
        bootstrap::record_initial_feature_level(FOLDER.as_ref(), &self.options(1), [7; 16])?;
        let template_disk = self.machines[&1].disk.clone();
        let members: BTreeMap<u64, MemberAddresses> =
            (1..=count).map(|node| (node, member_addresses(node))).collect();
        let members = Membership::new(vec![(1..=count).collect()], members).unwrap();
        for node in 1..=count {
            let clock = SimClock::new(START_US + self.rng.next_below(300_000) as i64);
            self.network.state().clocks.push(clock.clone());
            self.machines
                .insert(node, Machine { disk: template_disk.process_crash_image(), clock });
            bootstrap::bootstrap_node(
                FOLDER.as_ref(),
                &self.options(node),
                node,
                [7; 16],
                &members,
            )?;
        }
        Ok(())
    }

    fn options(&mut self, node: u64) -> Options {
        let Machine { disk, clock } = &self.machines[&node];
        let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), self.rng.next_u64());
        Options::new().tuning(tiny_tuning()).host(host)
    }

    fn start_node(&mut self, node: u64) {
        let group_zero_db = self.options(node).share_resources().as_member().open(FOLDER).unwrap();
        self.nodes.insert(node, SimNode::start(&self.network, node, group_zero_db).unwrap());
    }

    /// Cuts the power of a node.
    fn crash(&mut self, node: u64) {
        self.network.state().disconnect(node);
        let mode = CrashMode::WITH_RELIABLE_SYNC[self.rng.next_below(4) as usize];
        let seed = self.rng.next_u64();
        let disk = &mut self.machines.get_mut(&node).unwrap().disk;
        let crash_image = disk.crash_image(mode, seed);
        disk.crash_at_op(disk.op_count());
        *disk = crash_image;
        let crashed_node = self.nodes.remove(&node).unwrap();
        crashed_node.replicas.values().for_each(|replica| replica.shutdown_raft(&self.network));
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.next_below(choices.len() as u64) as usize]
    }

    fn leaders(&self) -> LeadersByGroup {
        let replicas = self.nodes.values().flat_map(|node| &node.replicas);
        let leading = replicas.filter(|(_, it)| it.is_ready && it.db.database().shard.is_leader());
        leading.map(|(group, replica)| (*group, replica.db.clone())).collect()
    }

    /// The router of the node that leads group 0.
    fn group_zero_leader_router(&self) -> Option<Arc<GroupRouter>> {
        self.nodes
            .values()
            .filter_map(|node| node.router.clone())
            .find(|router| router.led_groups().contains(&0))
    }

    /// Runs the tasks of all nodes once.
    fn run_round(&mut self) {
        self.network.advance_time(ROUND_INTERVAL);
        let leaders = self.leaders();
        self.errors.clear();
        for (number, node) in &mut self.nodes {
            for error in node
                .run_tasks_once(&leaders, self.replace_silent_node_after)
                .into_iter()
                .filter_map(Result::err)
            {
                assert!(is_transient(&error), "seed {}, node {number}: {error}", self.seed);
                self.errors.push(format!("node {number}: {error}"));
            }
        }
        self.network.deliver_one_way_messages();
    }

    /// Runs rounds until `poll` returns a value.
    #[track_caller]
    fn run_until<T>(&mut self, mut poll: impl FnMut(&mut MultiGroupCluster) -> Option<T>) -> T {
        let end_us = self.network.state().now_us + WAIT_TIMEOUT_US;
        loop {
            if let Some(found) = poll(self) {
                return found;
            }
            if self.network.state().now_us > end_us {
                let survey = self.group_zero_leader_router().map(|router| router.survey());
                panic!("seed {}: no progress; {:#?}\n{survey:?}", self.seed, self.errors);
            }
            self.run_round();
        }
    }

    /// Runs a command on the leader of group 0, until it succeeds.
    #[track_caller]
    fn retry_on_group_zero_leader<T>(
        &mut self,
        command: impl Fn(&Arc<GroupRouter>) -> Result<T>,
    ) -> T {
        self.run_until(|cluster| {
            command(&cluster.group_zero_leader_router()?)
                .map_err(|error| cluster.errors.push(format!("order: {error}")))
                .ok()
        })
    }

    /// The whole database, through the leader of group 0.
    fn cluster_db(&mut self) -> Db {
        self.retry_on_group_zero_leader(GroupRouter::cluster_db)
    }

    fn survey(&self) -> Option<ClusterSurvey> {
        self.group_zero_leader_router().map(|router| router.survey().unwrap())
    }

    /// Waits until all further groups have their replicas, and no move or recovery runs.
    #[track_caller]
    fn wait_until_healthy(&mut self) {
        self.run_until(|cluster| cluster.survey().filter(is_healthy));
    }

    fn add_groups(&mut self, count: u32) {
        let new_groups =
            NewGroups { count, replica_count: None, leader_region: None, election_ms: None };
        self.retry_on_group_zero_leader(|router| router.add_groups(&new_groups));
        let have_replicas = |survey: &ClusterSurvey| {
            survey.directory.groups.keys().all(|group| survey.has_desired_members(*group))
                && survey.plan(false).all(|(_, step)| step.receiving_node().is_none())
        };
        self.run_until(|cluster| cluster.survey().filter(have_replicas));
    }

    /// Returns when the group `to` has the collection. The source may still have its files.
    fn move_collection_to(&mut self, name: &str, to: u32) {
        self.retry_on_group_zero_leader(|router| router.begin_move(name, to));
        self.run_until(|cluster| {
            (cluster.group_zero_leader_router()?.directory().group_of(name) == to).then_some(())
        });
    }

    /// Lets the client increment the counter, and read it.
    fn run_client_request(&mut self) {
        let routers: Vec<Arc<GroupRouter>> =
            self.nodes.values().filter_map(|it| it.router.clone()).collect();
        let [writer, reader] =
            [(); 2].map(|()| self.pick(&Vec::from_iter(&routers)).cluster_db().unwrap());
        let name = self.pick(&COLLECTIONS);
        let write_result = self.counter.increment(&writer);
        let read_result = self.counter.read(&reader, name);
        for error in [write_result, read_result].into_iter().filter_map(Result::err) {
            assert!(is_transient(&error), "seed {}: {error}", self.seed);
            self.errors.push(format!("client: {error}"));
        }
        self.network.deliver_one_way_messages();
    }

    /// Makes requests until `count` further increments are acknowledged. Then all running replicas get them.
    #[track_caller]
    fn run_counter_increments(&mut self, count: u64) {
        let target_count = self.counter.acknowledged_increments + count;
        self.run_until(|cluster| {
            cluster.run_client_request();
            (cluster.counter.acknowledged_increments >= target_count).then_some(())
        });
        self.run_round();
    }

    /// Checks that the counter works, and verifies all groups.
    #[track_caller]
    fn check_and_verify(&mut self) {
        self.wait_until_healthy();
        self.run_counter_increments(2);
        let report = self.cluster_db().verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "seed {}: {:?}", self.seed, report.faults);
    }
}

fn member_addresses(node: u64) -> MemberAddresses {
    MemberAddresses::new(node.to_string(), "").unwrap()
}

fn is_healthy(survey: &ClusterSurvey) -> bool {
    let directory = &survey.directory;
    survey.are_groups_healthy()
        && directory.moving_collections.is_empty()
        && directory.groups.values().all(|group| !group.is_recovering())
}
