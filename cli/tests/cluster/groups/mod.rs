//! Tests clusters with several groups.

mod access;
mod archive;
#[cfg(target_os = "linux")]
mod clocks;
mod cross_group;
mod erasing;
mod healing;
mod isolation;
mod light;
mod majority_loss;
mod metrics;
mod moves;
mod nodes;
mod origins;
mod retention;
mod scenarios;
mod subjects;
#[cfg(unix)] // Windows has no `openssl`.
mod timestamps;

use blockdb::{CollectionOptions, Db};
use blockdb_server::node::cluster::{GroupAdminRequest, GroupsResponse, send_group_request};
use blockdb_test_support::wait;

use crate::shell::cluster::{Cluster, ElectionTimeout};
use crate::shell::{CommandOutput, Shell};

/// A cluster of three nodes with the groups 0, 1 and 2.
struct MultiGroupCluster {
    cluster: Cluster,
    db: Db,
    shell: Shell,
}

impl MultiGroupCluster {
    /// Starts the cluster. It has a collection with revisions for each of `names`: the first in group 0, the second in group 1,
    /// and so on.
    fn start(names: &[&str]) -> MultiGroupCluster {
        MultiGroupCluster::start_with(names, |_, _| {})
    }

    /// [`MultiGroupCluster::start`] with [`ElectionTimeout::Short`].
    fn start_with_short_elections(names: &[&str]) -> MultiGroupCluster {
        MultiGroupCluster::start_with(names, |cluster, _| {
            cluster.election_timeout = ElectionTimeout::Short
        })
    }

    /// [`MultiGroupCluster::start`] with nodes whose settings `configure` has changed.
    fn start_with(
        names: &[&str],
        configure: impl FnOnce(&mut Cluster, &Shell),
    ) -> MultiGroupCluster {
        let shell = Shell::new();
        let mut cluster = Cluster::create(&shell.path(""), |db| {
            for name in names {
                db.create_collection(name, CollectionOptions::new().revisions(true)).unwrap();
            }
        });
        configure(&mut cluster, &shell);
        cluster.start_all();
        let fixture =
            MultiGroupCluster { db: Db::connect(&cluster.urls()).unwrap(), cluster, shell };
        fixture.run_ok("cluster add-groups 2");
        for (index, name) in names.iter().enumerate() {
            fixture.run_ok(&format!("cluster move {name} --to {}", index % 3));
        }
        // A later step of the plan could transfer a lead, which would end the open transactions of a test.
        fixture.await_group_status(|status| status.plan.is_empty());
        fixture
    }

    /// Runs a command of `blockdb` on the cluster.
    fn run(&self, arguments: &str) -> CommandOutput {
        self.shell.run(&format!("blockdb --db {} {arguments}", self.cluster.urls()))
    }

    /// [`MultiGroupCluster::run`] for a command that must succeed. Returns its output.
    #[track_caller]
    fn run_ok(&self, arguments: &str) -> String {
        let output = self.run(arguments);
        assert_eq!(output.status, 0, "{arguments}: {output:?}");
        output.stdout
    }

    /// Waits until the status of the groups satisfies the predicate, and returns it.
    #[track_caller]
    fn await_group_status(&self, predicate: impl Fn(&GroupsResponse) -> bool) -> GroupsResponse {
        wait::until_ok("the groups have the wanted state", || {
            match send_group_request(
                &self.cluster.urls(),
                &GroupAdminRequest::ListGroups(None),
                &self.cluster.connect_options,
            ) {
                Ok(status) if predicate(&status) => Ok(status),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Repeats a command of `blockdb` until its output satisfies the predicate.
    #[track_caller]
    fn await_output(&self, arguments: &str, predicate: impl Fn(&CommandOutput) -> bool) {
        wait::until_ok(&format!("`{arguments}` has the wanted result"), || {
            let output = self.run(arguments);
            if predicate(&output) { Ok(()) } else { Err(output) }
        });
    }

    /// Repeats a command that the cluster refuses until it has reached some state.
    #[track_caller]
    fn retry_until_success(&self, arguments: &str) {
        self.await_output(arguments, |output| output.status == 0);
    }

    /// Waits until all groups have leaders, and `node` leads no group.
    #[track_caller]
    fn await_leaders_other_than(&self, node: u64) {
        self.await_group_status(|status| {
            status.groups.iter().all(|it| ![0, node].contains(&it.leader))
        });
    }

    /// Waits until a group has a leader, and returns its node.
    fn leader_of(&self, group: usize) -> u64 {
        self.await_group_status(|status| status.groups[group].leader > 0).groups[group].leader
    }

    /// Kills the leader of a group, and starts it again.
    fn restart_leader_of(&mut self, group: usize) {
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

/// Sets the time after which a silent node is replaced. With 0, only commands change the nodes.
fn set_replace_after_secs(cluster: &mut Cluster, seconds: u32) {
    cluster.env_variables.push(("BLOCKDB_CLUSTER_REPLACE_AFTER_S", seconds.to_string()));
}
