//! Tests that witnesses and monitors can distinguish the recovery of a group from an attack.

use blockdb::doc;
use blockdb_server::node::cluster::GroupsResponse;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use super::MultiGroupCluster;
use super::majority_loss::{run_cluster_recover, start_five_nodes};
use crate::shell::CommandOutput;

impl MultiGroupCluster {
    /// Starts the witness with the lines in `logs.txt`, and asks it to cosign the log of a collection.
    fn request_cosignature(&self, witness_key: &str, name: &str) -> CommandOutput {
        let serve = "witness serve witness --logs logs.txt --listen 127.0.0.1:0";
        let witness =
            ServerProcess::from_command_keeping_log_format(self.shell.blockdb_command(serve));
        self.run(&format!("witness ask {name} --witness '{} {witness_key}'", witness.url))
    }

    fn run_monitor(&self, options: &str) -> CommandOutput {
        self.run_monitor_on_node(4, options)
    }

    fn run_monitor_on_node(&self, node: u64, options: &str) -> CommandOutput {
        let url = self.cluster.url(node);
        let monitor = format!("monitor {url} --verifier-key logs.txt --once --folder seen");
        self.shell.run(&format!("blockdb {monitor} {options}"))
    }

    /// Checks a new receipt, and returns the line of the output that names the log which this log replaces.
    fn replaced_log_line(&self, name: &str, key: &str) -> String {
        self.run_ok(&format!("prove {name} {key} -o receipt"));
        let check_output = self.shell.run_ok("blockdb check receipt --verifier-key logs.txt");
        check_output.lines().find(|line| line.contains("replaces")).unwrap_or_default().to_owned()
    }
}

#[test]
fn recovered_logs_get_new_origins_and_only_one_that_lost_signed_records_must_be_accepted() {
    let mut fixture = start_five_nodes();
    let [a, b, c] = ["a", "b", "c"].map(|name| fixture.db.collection(name));
    fixture.shell.write("logs.txt", fixture.run_ok("verifier-key"));
    let keys = fixture.shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
    let witness_key = keys.lines().next().unwrap();
    c.insert(("kept", doc! {})).unwrap();
    fixture.shell.write("held.checkpoint", c.checkpoint().unwrap());
    assert_eq!(fixture.request_cosignature(witness_key, "c").status, 0);
    let old_origins = [&a, &b, &c].map(|collection| collection.origin().unwrap());
    let local_read_options = blockdb::ConnectOptions::new().reads(blockdb::Reads::Local);
    let replica_collection =
        local_read_options.connect(&fixture.cluster.url(3)).unwrap().collection("c");
    c.insert(("last", doc! {})).unwrap();
    wait::until("node 3 has the record", || {
        replica_collection.get("last").is_ok_and(|found| found.is_some())
    });

    // Node 3 misses a record of `b` that the witness and the monitor see.
    fixture.cluster.kill(3);
    fixture.await_leaders_other_than(3);
    b.insert(("lost", doc! {})).unwrap();
    assert_eq!(
        (
            fixture.request_cosignature(witness_key, "b").status,
            fixture.run_monitor("--ignore c").status
        ),
        (0, 0)
    );
    [1, 2].into_iter().for_each(|node| fixture.cluster.kill(node));
    fixture.cluster.start_node(3);
    for group in [1, 2] {
        let preview = format!("cluster recover --group {group}");
        fixture.await_output(&preview, |output| output.stdout.contains("of node 3"));
        run_cluster_recover(&fixture, &format!("--group {group} --yes"));
    }
    b.insert(("other", doc! {})).unwrap();
    let new_origins = [&a, &b, &c].map(|collection| collection.origin().unwrap());
    assert_eq!(new_origins[0], old_origins[0]);
    assert!(
        [1, 2]
            .iter()
            .all(|&index| new_origins[index].starts_with(&format!("{}~", old_origins[index])))
    );

    let output = fixture.request_cosignature(witness_key, "c");
    assert_eq!(output.status, 0, "{output:?}");
    let line = format!("accept {}", new_origins[1]);
    for output in [fixture.request_cosignature(witness_key, "b"), fixture.run_monitor("")] {
        assert!(output.status == 3 && output.stderr.contains(&line), "{output:?}");
    }
    let lines = [fixture.shell.read("logs.txt"), format!("{line}\n").into_bytes()].concat();
    fixture.shell.write("logs.txt", lines);
    for output in [
        fixture.request_cosignature(witness_key, "b"),
        fixture.run_monitor("--acknowledge"),
        fixture.run_monitor(""),
    ] {
        assert_eq!(output.status, 0, "{output:?}");
    }

    // The line about the replaced log and the earlier checkpoints stay valid in another group.
    let replacement_line = fixture.replaced_log_line("c", "kept");
    assert!(
        replacement_line.contains(&format!("{}, by a recovery", old_origins[2])),
        "{replacement_line}"
    );
    fixture.retry_until_success("cluster move c --to 1");
    assert_eq!(fixture.replaced_log_line("c", "kept"), replacement_line);
    fixture.run_ok("verify --against held.checkpoint");
    fixture.verify();

    // The next log of the name is a later one.
    fixture.db.drop_collection("b", false).unwrap();
    fixture.run_ok("create b");
    let log_number = |origin: &str| blockdb::proof::LogName::of(origin).number;
    assert!(log_number(&b.origin().unwrap()) > log_number(&new_origins[1]));
}

#[test]
fn a_witness_and_a_monitor_follow_a_log_through_several_recoveries_that_lose_nothing() {
    let mut fixture = MultiGroupCluster::start_with_short_elections(&["a"]);
    fixture.run_ok("cluster add-groups 1 --replicas 2");
    fixture.run_ok("create d --group 3");
    fixture.shell.write("logs.txt", fixture.run_ok("verifier-key"));
    let keys = fixture.shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
    let witness_key = keys.lines().next().unwrap();
    // Both see the first two logs. They miss the third one, and then see the fourth.
    for (is_seen, loses_replica) in [(true, true), (true, true), (false, true), (true, false)] {
        let is_settled = |status: &GroupsResponse| {
            status.groups.iter().all(|it| it.is_complete) && status.places.is_empty()
        };
        let voters = fixture.await_group_status(is_settled).groups.remove(3).voters;
        fixture.db.collection("d").insert(doc! {}).unwrap();
        if is_seen {
            for output in [
                fixture.request_cosignature(witness_key, "d"),
                fixture.run_monitor_on_node(voters[0], ""),
            ] {
                assert_eq!(output.status, 0, "{output:?}");
            }
        }
        if loses_replica {
            // Both replicas have all acknowledged writes, because each one is needed for a majority.
            fixture.cluster.kill(voters[1]);
            fixture.retry_until_success("cluster recover --group 3 --yes");
            fixture.cluster.start_node(voters[1]);
        }
    }
}
