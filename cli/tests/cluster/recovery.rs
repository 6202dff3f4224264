//! Tests that a cluster continues from one remaining node, or from a backup.

use blockdb::internals::access::{AccessRequest, AccessResult, NewToken};
use blockdb::internals::raft::MemberAddresses;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::{CollectionOptions, ConnectOptions, Db, Options, doc};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use crate::copying::interrupt_data_copy;
use crate::shell::Shell;
use crate::shell::cluster::Cluster;

#[test]
fn a_cluster_cannot_be_recovered_from_a_folder_with_incomplete_data() {
    let shell = Shell::new();
    let addresses = [ports::reserve_address(), ports::reserve_address()];
    let node = |number: usize| {
        let member = MemberAddresses::new(ports::reserve_address(), addresses[number - 1].clone());
        (shell.path(&format!("node-{number}")), member.unwrap())
    };
    bootstrap::bootstrap_cluster(&Options::new(), &[1, 2].map(node)).unwrap();
    interrupt_data_copy(&shell.path("node-1"));
    for line in ["cluster recover", "cluster recover --yes"] {
        let output = shell.run(&format!("blockdb --db node-1 {line}"));
        assert_eq!(output.status, 2, "{output:?}");
        // The message names the node that can be used instead.
        assert!(output.stderr.contains("node-1 has incomplete data"), "{output:?}");
        assert!(output.stderr.contains(&format!("node 2 ({})", addresses[1])), "{output:?}");
    }
    // A folder without a database does not mean the server at the default address.
    let output = shell.run("blockdb --db wrong cluster remove 2");
    assert!(
        output.status == 4 && output.stderr.contains("there is no database in wrong"),
        "{output:?}"
    );
    let output = shell.run("blockdb --db node-1 collections");
    assert!(output.status == 2 && output.stderr.contains("incomplete copy"), "{output:?}");
    assert!(shell.run_ok("blockdb --db node-2 cluster recover --yes").contains("continues alone"));
}

#[test]
fn one_node_continues_after_the_others_are_lost_for_good() {
    let shell = Shell::new();
    let mut cluster = Cluster::start(&shell.path(""), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let events = Db::connect(&cluster.urls()).unwrap().collection("events");
    events.insert_many((0..1000).map(|n| (format!("{n:04}"), doc! { "n": n }))).unwrap();
    let origin = events.origin().unwrap();
    shell.write("held.checkpoint", events.checkpoint().unwrap());
    (1..=3).for_each(|node| cluster.kill(node));
    let log_position_of = |node: u64| {
        let line = format!("blockdb --db node-{node}/data --output json cluster recover");
        let report: serde_json::Value = serde_json::from_str(&shell.run_ok(&line)).unwrap();
        (report["term"].as_u64().unwrap(), report["entry"].as_u64().unwrap(), node)
    };
    let (_, _, best_node) = (1..=3).map(log_position_of).max().unwrap();
    let stdout = shell.run_ok(&format!("blockdb --db node-{best_node}/data cluster recover --yes"));
    assert!(stdout.contains("continues alone"), "{stdout}");
    cluster.start_node(best_node);
    let survivor_events = Db::connect(&cluster.url(best_node)).unwrap().collection("events");
    assert_eq!(survivor_events.count().unwrap(), 1000);
    survivor_events.insert(("after", doc! {})).unwrap();
    // The log has a new origin, and contains the checkpoint of the old one.
    assert!(survivor_events.checkpoint().unwrap().starts_with(&format!("{origin}~")));
    for options in ["", "--against held.checkpoint"] {
        shell.run_ok(&format!("blockdb --db {} verify {options}", cluster.url(best_node)));
    }
    let status = send_node_request(&cluster.url(best_node), NodeAdminRequest::Status).unwrap();
    assert_eq!(status.nodes.len(), 1);
    // The other old nodes do not form a second cluster with the same data.
    let other_node = best_node % 3 + 1;
    let expect_refusal = |line: &str| {
        let output = shell.run(&format!("blockdb --db node-{other_node}/data {line}"));
        assert_ne!(output.status, 0, "{line}: {output:?}");
        output.stderr
    };
    let server_log = expect_refusal("serve");
    assert!(server_log.contains("a newer cluster continues the database"), "{server_log}");
    let message = expect_refusal("cluster recover --yes");
    assert!(message.contains("does not belong to it any more"), "{message}");

    // `--db FOLDER` means the node that runs in this folder. `drain` needs exactly one node.
    assert!(
        shell
            .run_ok(&format!("blockdb --db node-{best_node}/data cluster status"))
            .contains("leader")
    );
    let output = shell.run(&format!("blockdb --db {} cluster drain", cluster.urls()));
    assert!(output.status == 2 && output.stderr.contains("the URL of one node"), "{output:?}");

    // To rejoin, another old node must delete its folder and join as a new node.
    shell.run_ok(&format!("rm -r node-{other_node}/data"));
    let client_address = ports::reserve_address();
    let peer_address = ports::reserve_address();
    let arguments = [
        "--join",
        &status.nodes[0].peer_address,
        "--listen",
        &client_address,
        "--peer-listen",
        &peer_address,
    ];
    let variables = [cluster.election_timeout.env_variable()];
    let rejoined_server = ServerProcess::start_with_env(
        &shell.path(&format!("node-{other_node}")),
        &arguments,
        &variables,
    );
    assert_eq!(
        Db::connect(&rejoined_server.url).unwrap().collection("events").count().unwrap(),
        1001
    );
    drop(rejoined_server);
}

#[test]
fn a_backup_of_any_node_becomes_a_cluster_again() {
    let shell = Shell::new();
    let cluster = Cluster::start(&shell.path(""), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let events = Db::connect(&cluster.urls()).unwrap().collection("events");
    events.insert_many((0..500).map(|n| (format!("{n:04}"), doc! { "n": n }))).unwrap();
    let follower = cluster.leader() % 3 + 1;
    let backup = shell.path("backup");
    shell.run_ok(&format!("blockdb --db {} backup {}", cluster.url(follower), backup.display()));
    events.insert(("later", doc! {})).unwrap();
    // All cluster metrics in the Prometheus alert rules must exist.
    let metrics = shell.run_ok(&format!("curl -s {}/metrics", cluster.url(cluster.leader())));
    let rules = include_str!("../../../docs/operate/alerts.yml");
    let names = rules.split(|c: char| !c.is_alphanumeric() && c != '_');
    for name in names.filter(|name| name.starts_with("blockdb_cluster_")) {
        assert!(metrics.contains(name), "there is no {name}: {metrics}");
    }
    // The log of a node is the one that the nodes agree on.
    for name in ["blockdb_log_bytes ", "blockdb_log_syncs_total "] {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        assert!(value.parse::<f64>().unwrap() > 0.0, "{name}: {metrics}");
    }
    drop(cluster);

    let client_address = ports::reserve_address();
    let peer_address = ports::reserve_address();
    shell.run_ok("blockdb --db again/data restore backup");
    shell.run_ok(&format!(
        "blockdb --db again/data cluster init --listen {client_address} --peer-listen {peer_address}"
    ));
    let server = ServerProcess::start_with(&shell.path("again"), &["--listen", &client_address]);
    let events = Db::connect(&server.url).unwrap().collection("events");
    assert_eq!(events.count().unwrap(), 500);
    events.insert(("new", doc! {})).unwrap();
    assert_eq!(send_node_request(&server.url, NodeAdminRequest::Status).unwrap().nodes.len(), 1);
}

#[test]
fn a_follower_creates_an_administrator_after_the_token_was_lost() {
    let shell = Shell::new();
    let mut cluster = Cluster::start_with(&shell.path(""), None, |db| {
        let roles = vec!["admin".to_owned(), "operator".to_owned()];
        let new_token = NewToken { name: "lost".to_owned(), roles, ..NewToken::default() };
        let Ok(AccessResult::Issued(issued)) =
            db.manage_access(&AccessRequest::CreateToken(new_token))
        else {
            panic!("no token")
        };
        ConnectOptions::new().token(&issued.token)
    });
    let node = cluster.leader() % 3 + 1;
    cluster.kill(node);
    let refusal = shell.run(&format!("blockdb --db node-{node}/data token create me --role admin"));
    assert!(refusal.stderr.contains("--new-admin"), "{refusal:?}");
    cluster.start_node_with(node, &["--new-admin"]);
    wait::until("the node creates an administrator", || {
        cluster.log(node).contains("created an administrator")
    });
    let urls = cluster.urls();
    let file = format!("node-{node}/data/global_metadata/admin.token");
    shell.run_ok(&format!("blockdb --db {urls} --token-file {file} token revoke lost"));
}

#[test]
fn the_loss_that_a_recovery_reports_begins_at_the_last_record_of_the_node() {
    let shell = Shell::new();
    let mut cluster = Cluster::start(&shell.path(""), |_| {});
    let blockdb = format!("blockdb --db {}", cluster.urls());
    shell.run_ok(&format!("{blockdb} create pay && {blockdb} configure pay seal_interval_ms=0"));
    let inserted = shell.run_ok(&format!("{blockdb} insert pay '{{}}'"));
    let time = inserted.trim().split('\t').nth(3).expect(&inserted);
    let leader = cluster.leader();
    (1..=3).for_each(|node| cluster.kill(node));

    // The other nodes can have had later records. The recovery ends the open block much later.
    shell.run_ok(&format!("blockdb --db node-{leader}/data cluster recover --yes"));
    cluster.start_node(leader);
    let blockdb = format!("blockdb --db {}", cluster.url(leader));
    shell.run_ok(&format!("{blockdb} checkpoint pay && {blockdb} verifier-key > log.key"));
    let report = shell.run(&format!("{blockdb} verify --verifier-key log.key"));
    let finding = report.stdout.lines().find(|line| line.contains(r#""pay" was restored"#));
    assert!(
        finding.is_some_and(|it| it.contains(&format!("to its state of {time}"))),
        "{time}: {report:?}"
    );
}
