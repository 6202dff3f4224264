//! Tests clusters with several groups.

mod access;
mod archive;
#[cfg(target_os = "linux")]
mod clocks;
mod erasing;
mod healing;
mod isolation;
mod light;
mod losing;
mod moving;
mod nodes;
mod origins;
mod retention;
mod scenarios;
mod subjects;
#[cfg(unix)] // Windows has no `openssl`.
mod timestamps;
mod watching;
mod whole;

use std::time::{Duration, Instant};

use blockdb::{CollectionOptions, Db};
use blockdb_server::node::cluster::{GroupsResponse, Order, order};

use crate::shell::cluster::Cluster;
use crate::shell::{Ran, Shell};

/// A cluster of three nodes with the groups 0, 1 and 2.
struct Stage {
    cluster: Cluster,
    db: Db,
    shell: Shell,
}

impl Stage {
    /// Starts the cluster. It has a collection with revisions for each of `names`: the first in group 0, the second in group 1,
    /// and so on.
    fn start(names: &[&str]) -> Stage {
        let shell = Shell::new();
        let cluster = Cluster::start(&shell.path(""), |db| {
            for name in names {
                db.create_collection(name, CollectionOptions::new().revisions(true)).unwrap();
            }
        });
        cluster.leader();
        let stage = Stage { db: Db::connect(&cluster.urls()).unwrap(), cluster, shell };
        stage.ok("cluster add-groups 2");
        for (at, name) in names.iter().enumerate() {
            stage.ok(&format!("cluster move {name} --to {}", at % 3));
        }
        stage
    }

    /// Starts the nodes again, with another time after which a silent node is replaced. With 0, only commands change the nodes.
    fn replacing_after(mut self, seconds: u32) -> Stage {
        self.cluster.terminate();
        self.cluster.variables.push(("BLOCKDB_CLUSTER_REPLACE_AFTER_S", seconds.to_string()));
        (1..=3).for_each(|node| self.cluster.start_node(node));
        self.cluster.leader();
        self
    }

    /// Runs a command of `blockdb` on the cluster.
    fn run(&self, arguments: &str) -> Ran {
        self.shell.run(&format!("blockdb --db {} {arguments}", self.cluster.urls()))
    }

    /// [`Stage::run`] for a command that must succeed. Returns its output.
    #[track_caller]
    fn ok(&self, arguments: &str) -> String {
        let ran = self.run(arguments);
        assert_eq!(ran.status, 0, "{arguments}: {ran:?}");
        ran.stdout
    }

    /// Waits until the state of the groups is as wanted.
    #[track_caller]
    fn await_groups(&self, is_wanted: impl Fn(&GroupsResponse) -> bool) -> GroupsResponse {
        let begun = Instant::now();
        loop {
            match order(&self.cluster.urls(), &Order::Show(None), &self.cluster.options) {
                Ok(status) if is_wanted(&status) => return status,
                other => assert!(begun.elapsed() < Duration::from_secs(90), "{other:?}"),
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until a group has a leader, and returns its node.
    fn leader_of(&self, group: usize) -> u64 {
        self.await_groups(|status| status.groups[group].leader > 0).groups[group].leader
    }

    /// Kills the leader of a group, and starts it again.
    fn kill_leader_of(&mut self, group: usize) {
        let leader = self.leader_of(group);
        self.cluster.kill(leader);
        self.cluster.start_node(leader);
    }

    /// Checks all logs and indexes.
    fn verify(&self) {
        let report = self.db.verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "{:?}", report.faults);
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.cluster.logs());
        }
    }
}
