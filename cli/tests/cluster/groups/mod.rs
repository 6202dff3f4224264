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

use blockdb::{CollectionOptions, Db};
use blockdb_server::node::cluster::{GroupAdminRequest, GroupsResponse, send_group_request};
use blockdb_test_support::wait;

use crate::shell::cluster::{Cluster, Elections};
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
        Stage::start_with(names, |_, _| {})
    }

    /// [`Stage::start`] with [`Elections::Short`].
    fn start_with_short_elections(names: &[&str]) -> Stage {
        Stage::start_with(names, |cluster, _| cluster.elections = Elections::Short)
    }

    /// [`Stage::start`] with nodes whose settings `configure` has changed.
    fn start_with(names: &[&str], configure: impl FnOnce(&mut Cluster, &Shell)) -> Stage {
        let shell = Shell::new();
        let mut cluster = Cluster::create(&shell.path(""), |db| {
            for name in names {
                db.create_collection(name, CollectionOptions::new().revisions(true)).unwrap();
            }
        });
        configure(&mut cluster, &shell);
        cluster.start_all();
        let stage = Stage { db: Db::connect(&cluster.urls()).unwrap(), cluster, shell };
        stage.ok("cluster add-groups 2");
        for (at, name) in names.iter().enumerate() {
            stage.ok(&format!("cluster move {name} --to {}", at % 3));
        }
        // A later step of the plan could transfer a lead, which would end the open transactions of a test.
        stage.await_groups(|status| status.plan.is_empty());
        stage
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
        wait::until_ok("the groups have the wanted state", || {
            match send_group_request(
                &self.cluster.urls(),
                &GroupAdminRequest::Show(None),
                &self.cluster.options,
            ) {
                Ok(status) if is_wanted(&status) => Ok(status),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Repeats a command of `blockdb` until its result is as wanted.
    #[track_caller]
    fn await_result(&self, arguments: &str, is_wanted: impl Fn(&Ran) -> bool) {
        wait::until_ok(&format!("`{arguments}` has the wanted result"), || {
            let ran = self.run(arguments);
            if is_wanted(&ran) { Ok(()) } else { Err(ran) }
        });
    }

    /// Repeats a command that the cluster refuses until it has reached some state.
    #[track_caller]
    fn await_success(&self, arguments: &str) {
        self.await_result(arguments, |ran| ran.status == 0);
    }

    /// Waits until all groups have leaders, and `node` leads no group.
    #[track_caller]
    fn await_leaders_other_than(&self, node: u64) {
        self.await_groups(|status| status.groups.iter().all(|it| ![0, node].contains(&it.leader)));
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

/// Sets the time after which a silent node is replaced. With 0, only commands change the nodes.
fn replace_after(cluster: &mut Cluster, seconds: u32) {
    cluster.variables.push(("BLOCKDB_CLUSTER_REPLACE_AFTER_S", seconds.to_string()));
}
