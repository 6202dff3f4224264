//! Tests that witnesses and monitors can distinguish the recovery of a group from an attack.

use blockdb::doc;
use blockdb_server::node::cluster::GroupsResponse;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use super::Stage;
use super::losing::{five_nodes, recover};
use crate::shell::Ran;

impl Stage {
    /// Starts the witness with the lines in `logs.txt`, and asks it to cosign the log of a collection.
    fn ask_witness(&self, key: &str, name: &str) -> Ran {
        let serve = "witness serve witness --logs logs.txt --listen 127.0.0.1:0";
        let witness = ServerProcess::with_own_log_format(self.shell.blockdb(serve));
        self.run(&format!("witness ask {name} --witness '{} {key}'", witness.url))
    }

    fn monitor(&self, options: &str) -> Ran {
        self.monitor_at(4, options)
    }

    fn monitor_at(&self, node: u64, options: &str) -> Ran {
        let url = self.cluster.url(node);
        let monitor = format!("monitor {url} --verifier-key logs.txt --once --folder seen");
        self.shell.run(&format!("blockdb {monitor} {options}"))
    }

    /// Returns the statement of a new receipt about the log that it replaces.
    fn replaced_by(&self, name: &str, key: &str) -> String {
        self.ok(&format!("prove {name} {key} -o receipt"));
        let checked = self.shell.ok("blockdb check receipt --verifier-key logs.txt");
        checked.lines().find(|line| line.contains("replaces")).unwrap_or_default().to_owned()
    }
}

#[test]
fn recovered_logs_get_new_origins_and_only_one_that_lost_signed_records_must_be_accepted() {
    let mut stage = five_nodes();
    let [a, b, c] = ["a", "b", "c"].map(|name| stage.db.collection(name));
    stage.shell.write("logs.txt", stage.ok("verifier-key"));
    let keys = stage.shell.ok("blockdb witness serve witness --name w1.example --print-key");
    let key = keys.lines().next().unwrap();
    c.insert(("kept", doc! {})).unwrap();
    stage.shell.write("held.checkpoint", c.checkpoint().unwrap());
    assert_eq!(stage.ask_witness(key, "c").status, 0);
    let before = [&a, &b, &c].map(|collection| collection.origin().unwrap());
    let local = blockdb::ConnectOptions::new().reads(blockdb::Reads::Local);
    let copy = local.connect(&stage.cluster.url(3)).unwrap().collection("c");
    c.insert(("last", doc! {})).unwrap();
    wait::until("node 3 has the record", || copy.get("last").is_ok_and(|found| found.is_some()));

    // Node 3 misses a record of `b` that the witness and the monitor see.
    stage.cluster.kill(3);
    stage.await_leaders_other_than(3);
    b.insert(("lost", doc! {})).unwrap();
    assert_eq!((stage.ask_witness(key, "b").status, stage.monitor("--ignore c").status), (0, 0));
    [1, 2].into_iter().for_each(|node| stage.cluster.kill(node));
    stage.cluster.start_node(3);
    for group in [1, 2] {
        let preview = format!("cluster recover --group {group}");
        stage.await_result(&preview, |ran| ran.stdout.contains("of node 3"));
        recover(&stage, &format!("--group {group} --yes"));
    }
    b.insert(("other", doc! {})).unwrap();
    let after = [&a, &b, &c].map(|collection| collection.origin().unwrap());
    assert_eq!(after[0], before[0]);
    assert!([1, 2].iter().all(|&at| after[at].starts_with(&format!("{}~", before[at]))));

    let ran = stage.ask_witness(key, "c");
    assert_eq!(ran.status, 0, "{ran:?}");
    let line = format!("accept {}", after[1]);
    for ran in [stage.ask_witness(key, "b"), stage.monitor("")] {
        assert!(ran.status == 3 && ran.stderr.contains(&line), "{ran:?}");
    }
    let lines = [stage.shell.read("logs.txt"), format!("{line}\n").into_bytes()].concat();
    stage.shell.write("logs.txt", lines);
    for ran in [stage.ask_witness(key, "b"), stage.monitor("--acknowledge"), stage.monitor("")] {
        assert_eq!(ran.status, 0, "{ran:?}");
    }

    // The statement and the earlier checkpoints stay valid in another group.
    let statement = stage.replaced_by("c", "kept");
    assert!(statement.contains(&format!("{}, by a recovery", before[2])), "{statement}");
    stage.await_success("cluster move c --to 1");
    assert_eq!(stage.replaced_by("c", "kept"), statement);
    stage.ok("verify --against held.checkpoint");
    stage.verify();

    // The next log of the name is a later one.
    stage.db.drop_collection("b", false).unwrap();
    stage.ok("create b");
    let number = |origin: &str| blockdb::proof::LogName::of(origin).number;
    assert!(number(&b.origin().unwrap()) > number(&after[1]));
}

#[test]
fn a_witness_and_a_monitor_follow_a_log_through_several_recoveries_that_lose_nothing() {
    let mut stage = Stage::start_with_short_elections(&["a"]);
    stage.ok("cluster add-groups 1 --replicas 2");
    stage.ok("create d --group 3");
    stage.shell.write("logs.txt", stage.ok("verifier-key"));
    let keys = stage.shell.ok("blockdb witness serve witness --name w1.example --print-key");
    let key = keys.lines().next().unwrap();
    // Both see the first two logs. They miss the third one, and then see the fourth.
    for (is_seen, is_lost) in [(true, true), (true, true), (false, true), (true, false)] {
        let is_whole = |status: &GroupsResponse| {
            status.groups.iter().all(|it| it.is_complete) && status.places.is_empty()
        };
        let voters = stage.await_groups(is_whole).groups.remove(3).voters;
        stage.db.collection("d").insert(doc! {}).unwrap();
        if is_seen {
            for ran in [stage.ask_witness(key, "d"), stage.monitor_at(voters[0], "")] {
                assert_eq!(ran.status, 0, "{ran:?}");
            }
        }
        if is_lost {
            // Both replicas have all acknowledged writes, because each one is needed for a majority.
            stage.cluster.kill(voters[1]);
            stage.await_success("cluster recover --group 3 --yes");
            stage.cluster.start_node(voters[1]);
        }
    }
}
