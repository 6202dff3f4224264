//! Clusters that lose nodes for good. Each group has real Raft, and each node has a real hub. So healing, the placement of replicas,
//! moves and recoveries run as in a server, on simulated disks, clocks and networks from one seed.
//!
//! Raft runs all the time. The tasks of the nodes and the requests of one client take turns on one thread.
#![allow(clippy::unwrap_used, reason = "several tests share their steps")]

mod counter;
mod healing;
mod links;
mod node;
mod recoveries;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::{MemberAddresses, Membership};
use blockdb::internals::sharding::{ClusterSurvey, GroupRouter, NewGroups};
use blockdb::{CollectionOptions, Db, Options, Result, doc};
use blockdb_tests::simulation::{mix_seeds, tiny_tuning};

use self::counter::{COLLECTIONS, Counter, KEY, is_passing};
use self::links::Switch;
use self::node::{Leaders, Node};
use crate::network::Network;
use crate::runtime::Runtime;

const START_US: i64 = 1_767_225_600_000_000;
const FOLDER: &str = "/db";
const GROUPS_MAX: u32 = 4;
/// The pause between two rounds of the tasks.
const ROUND: Duration = Duration::from_millis(200);
/// Each wait for the cluster fails after this simulated time.
const WITHIN_US: u64 = 90_000_000;

struct Machine {
    disk: SimDisk,
    clock: SimClock,
}

pub struct Fleet {
    seed: u64,
    dice: SeededRng,
    machines: BTreeMap<u64, Machine>,
    nodes: BTreeMap<u64, Node>,
    /// For how long a node may be silent. `None` if none is replaced.
    patience: Option<Duration>,
    counter: Counter,
    /// The errors of the last round.
    errors: Vec<String>,
    switch: Arc<Switch>,
    /// The last field, so that it is dropped after the databases.
    _runtime: Runtime,
}

impl Fleet {
    /// Starts `count` voters with the groups 0 to 2, each with one collection of the counter.
    fn start(seed: u64, count: u64) -> Fleet {
        let runtime = Runtime::new(seed);
        let mut fleet = Fleet {
            seed,
            dice: SeededRng::new(seed),
            machines: BTreeMap::new(),
            nodes: BTreeMap::new(),
            patience: None,
            counter: Counter::default(),
            errors: Vec::new(),
            switch: Switch::new(runtime.handle()),
            _runtime: runtime,
        };
        let networks =
            (0..GROUPS_MAX).map(|group| (group, Network::new(mix_seeds(seed, group.into()))));
        fleet.switch.state().networks = networks.collect();
        fleet.found(count).unwrap();
        (1..=count).for_each(|node| fleet.start_node(node));
        fleet.add_groups(2);
        fleet.move_to("b", 1);
        fleet.move_to("c", 2);
        fleet
    }

    fn found(&mut self, count: u64) -> Result<()> {
        self.machines.insert(1, Machine { disk: SimDisk::new(), clock: SimClock::new(START_US) });
        let db = self.options(1).open(FOLDER)?;
        for name in COLLECTIONS {
            let settings = CollectionOptions::new().revisions(true).block_records(5);
            db.create_collection(name, settings)?.put(KEY, doc! { "n": 0 }, None)?;
        }
        db.close()?;
        bootstrap::record_initial_level(FOLDER.as_ref(), &self.options(1), [7; 16])?;
        let first = self.machines[&1].disk.clone();
        let members: BTreeMap<u64, MemberAddresses> =
            (1..=count).map(|node| (node, member(node))).collect();
        let members = Membership::new(vec![(1..=count).collect()], members).unwrap();
        for node in 1..=count {
            let clock = SimClock::new(START_US + self.dice.below(300_000) as i64);
            self.switch.state().clocks.push(clock.clone());
            self.machines.insert(node, Machine { disk: first.process_crash_image(), clock });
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
        let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), self.dice.next_u64());
        Options::new().tuning(tiny_tuning()).host(host)
    }

    fn start_node(&mut self, node: u64) {
        let root = self.options(node).share_resources().as_member().open(FOLDER).unwrap();
        self.nodes.insert(node, Node::start(&self.switch, node, root).unwrap());
    }

    /// Cuts the power of a node.
    fn crash(&mut self, node: u64) {
        self.switch.state().disconnect(node);
        let mode = CrashMode::HONEST[self.dice.below(4) as usize];
        let seed = self.dice.next_u64();
        let disk = &mut self.machines.get_mut(&node).unwrap().disk;
        let left = disk.crash_image(mode, seed);
        disk.crash_at(disk.ops());
        *disk = left;
        let gone = self.nodes.remove(&node).unwrap();
        gone.replicas.values().for_each(|replica| replica.end_raft(&self.switch));
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.dice.below(from.len() as u64) as usize]
    }

    fn leaders(&self) -> Leaders {
        let replicas = self.nodes.values().flat_map(|node| &node.replicas);
        let leading = replicas.filter(|(_, it)| it.is_ready && it.db.database().shard.is_leader());
        leading.map(|(group, replica)| (*group, replica.db.clone())).collect()
    }

    /// The hub of the node that leads group 0.
    fn root(&self) -> Option<Arc<GroupRouter>> {
        self.nodes
            .values()
            .filter_map(|node| node.hub.clone())
            .find(|hub| hub.led_groups().contains(&0))
    }

    /// Runs the tasks of all nodes once.
    fn round(&mut self) {
        self.switch.pass(ROUND);
        let leaders = self.leaders();
        self.errors.clear();
        for (number, node) in &mut self.nodes {
            for error in node.round(&leaders, self.patience).into_iter().filter_map(Result::err) {
                assert!(is_passing(&error), "seed {}, node {number}: {error}", self.seed);
                self.errors.push(format!("node {number}: {error}"));
            }
        }
        self.switch.deliver_posted();
    }

    /// Runs rounds until `look` returns a value.
    #[track_caller]
    fn until<T>(&mut self, mut look: impl FnMut(&mut Fleet) -> Option<T>) -> T {
        let end_us = self.switch.state().now_us + WITHIN_US;
        loop {
            if let Some(found) = look(self) {
                return found;
            }
            if self.switch.state().now_us > end_us {
                let survey = self.root().map(|root| root.survey());
                panic!("seed {}: no progress; {:#?}\n{survey:?}", self.seed, self.errors);
            }
            self.round();
        }
    }

    /// Gives an order to the leader of group 0, until it succeeds.
    #[track_caller]
    fn order<T>(&mut self, order: impl Fn(&Arc<GroupRouter>) -> Result<T>) -> T {
        self.until(|fleet| {
            order(&fleet.root()?).map_err(|error| fleet.errors.push(format!("order: {error}"))).ok()
        })
    }

    /// The whole database, through the leader of group 0.
    fn whole(&mut self) -> Db {
        self.order(GroupRouter::cluster_db)
    }

    fn survey(&self) -> Option<ClusterSurvey> {
        self.root().map(|root| root.survey().unwrap())
    }

    /// Waits until all further groups have their replicas, and no move or recovery runs.
    #[track_caller]
    fn await_whole(&mut self) {
        self.until(|fleet| fleet.survey().filter(is_whole));
    }

    fn add_groups(&mut self, count: u32) {
        let new = NewGroups { count, replicas: None, leader_region: None, election_ms: None };
        self.order(|root| root.add_groups(&new));
        let have_replicas = |survey: &ClusterSurvey| {
            survey.directory.groups.keys().all(|group| survey.has_desired_members(*group))
                && survey.plan(false).all(|(_, step)| step.target().is_none())
        };
        self.until(|fleet| fleet.survey().filter(have_replicas));
    }

    /// Returns when the group `to` has the collection. The source may still have its files.
    fn move_to(&mut self, name: &str, to: u32) {
        self.order(|root| root.begin_move(name, to));
        self.until(|fleet| (fleet.root()?.directory().group_of(name) == to).then_some(()));
    }

    /// Lets the client increment the counter, and read it.
    fn request(&mut self) {
        let hubs: Vec<Arc<GroupRouter>> =
            self.nodes.values().filter_map(|it| it.hub.clone()).collect();
        let [writer, reader] =
            [(); 2].map(|()| self.pick(&Vec::from_iter(&hubs)).cluster_db().unwrap());
        let name = self.pick(&COLLECTIONS);
        let written = self.counter.increment(&writer);
        let read = self.counter.read(&reader, name);
        for error in [written, read].into_iter().filter_map(Result::err) {
            assert!(is_passing(&error), "seed {}: {error}", self.seed);
            self.errors.push(format!("client: {error}"));
        }
        self.switch.deliver_posted();
    }

    /// Makes requests until `count` further increments are acknowledged. Then all running replicas get them.
    #[track_caller]
    fn increment(&mut self, count: u64) {
        let wanted = self.counter.increments + count;
        self.until(|fleet| {
            fleet.request();
            (fleet.counter.increments >= wanted).then_some(())
        });
        self.round();
    }

    /// Checks that the counter works, and verifies all groups.
    #[track_caller]
    fn finish(&mut self) {
        self.await_whole();
        self.increment(2);
        let report = self.whole().verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "seed {}: {:?}", self.seed, report.faults);
    }
}

fn member(node: u64) -> MemberAddresses {
    MemberAddresses::new(node.to_string(), "").unwrap()
}

fn is_whole(survey: &ClusterSurvey) -> bool {
    let directory = &survey.directory;
    survey.are_groups_healthy()
        && directory.moving.is_empty()
        && directory.groups.values().all(|group| !group.is_recovering())
}
