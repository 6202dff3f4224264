//! Tests that a cluster continues from one remaining node, or from a backup.

use blockdb::internals::access::{AccessRequest, AccessResponse, NewToken};
use blockdb::internals::raft::MemberAddresses;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::{CollectionOptions, ConnectOptions, Db, Options, doc};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use crate::copying::interrupt_copy;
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
    interrupt_copy(&shell.path("node-1"));
    for line in ["cluster recover", "cluster recover --yes"] {
        let ran = shell.run(&format!("blockdb --db node-1 {line}"));
        assert_eq!(ran.status, 2, "{ran:?}");
        // The message names the node that can be used instead.
        assert!(ran.stderr.contains("node-1 has incomplete data"), "{ran:?}");
        assert!(ran.stderr.contains(&format!("node 2 ({})", addresses[1])), "{ran:?}");
    }
    // A folder without a database does not mean the server at the default address.
    let ran = shell.run("blockdb --db wrong cluster remove 2");
    assert!(ran.status == 4 && ran.stderr.contains("there is no database in wrong"), "{ran:?}");
    let ran = shell.run("blockdb --db node-1 collections");
    assert!(ran.status == 2 && ran.stderr.contains("incomplete copy"), "{ran:?}");
    assert!(shell.ok("blockdb --db node-2 cluster recover --yes").contains("continues alone"));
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
    let look = |node: u64| {
        let line = format!("blockdb --db node-{node}/data --output json cluster recover");
        let found: serde_json::Value = serde_json::from_str(&shell.ok(&line)).unwrap();
        (found["term"].as_u64().unwrap(), found["entry"].as_u64().unwrap(), node)
    };
    let (_, _, best) = (1..=3).map(look).max().unwrap();
    let said = shell.ok(&format!("blockdb --db node-{best}/data cluster recover --yes"));
    assert!(said.contains("continues alone"), "{said}");
    cluster.start_node(best);
    let alone = Db::connect(&cluster.url(best)).unwrap().collection("events");
    assert_eq!(alone.count().unwrap(), 1000);
    alone.insert(("after", doc! {})).unwrap();
    // The log has a new origin, and contains the checkpoint of the old one.
    assert!(alone.checkpoint().unwrap().starts_with(&format!("{origin}~")));
    for options in ["", "--against held.checkpoint"] {
        shell.ok(&format!("blockdb --db {} verify {options}", cluster.url(best)));
    }
    let status = send_node_request(&cluster.url(best), NodeAdminRequest::Status).unwrap();
    assert_eq!(status.nodes.len(), 1);
    // The other old nodes do not form a second cluster with the same data.
    let other = best % 3 + 1;
    let refused = |line: &str| {
        let ran = shell.run(&format!("blockdb --db node-{other}/data {line}"));
        assert_ne!(ran.status, 0, "{line}: {ran:?}");
        ran.stderr
    };
    let log = refused("serve");
    assert!(log.contains("a newer cluster continues the database"), "{log}");
    let message = refused("cluster recover --yes");
    assert!(message.contains("does not belong to it any more"), "{message}");

    // `--db FOLDER` means the node that runs in this folder. `drain` needs exactly one node.
    assert!(shell.ok(&format!("blockdb --db node-{best}/data cluster status")).contains("leader"));
    let ran = shell.run(&format!("blockdb --db {} cluster drain", cluster.urls()));
    assert!(ran.status == 2 && ran.stderr.contains("the URL of one node"), "{ran:?}");

    // To rejoin, another old node must delete its folder and join as a new node.
    shell.ok(&format!("rm -r node-{other}/data"));
    let own = ports::reserve_address();
    let peer = ports::reserve_address();
    let arguments =
        ["--join", &status.nodes[0].peer_address, "--listen", &own, "--peer-listen", &peer];
    let variables = [cluster.elections.variable()];
    let joined = ServerProcess::start_with_env(
        &shell.path(&format!("node-{other}")),
        &arguments,
        &variables,
    );
    assert_eq!(Db::connect(&joined.url).unwrap().collection("events").count().unwrap(), 1001);
    drop(joined);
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
    shell.ok(&format!("blockdb --db {} backup {}", cluster.url(follower), backup.display()));
    events.insert(("later", doc! {})).unwrap();
    // All cluster metrics in the Prometheus alert rules must exist.
    let figures = shell.ok(&format!("curl -s {}/metrics", cluster.url(cluster.leader())));
    let rules = include_str!("../../../docs/operate/alerts.yml");
    let names = rules.split(|c: char| !c.is_alphanumeric() && c != '_');
    for name in names.filter(|name| name.starts_with("blockdb_cluster_")) {
        assert!(figures.contains(name), "there is no {name}: {figures}");
    }
    // The log of a node is the one that the nodes agree on.
    for name in ["blockdb_log_bytes ", "blockdb_log_syncs_total "] {
        let value = figures.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        assert!(value.parse::<f64>().unwrap() > 0.0, "{name}: {figures}");
    }
    drop(cluster);

    let own = ports::reserve_address();
    let peer = ports::reserve_address();
    shell.ok("blockdb --db again/data restore backup");
    shell.ok(&format!("blockdb --db again/data cluster init --listen {own} --peer-listen {peer}"));
    let server = ServerProcess::start_with(&shell.path("again"), &["--listen", &own]);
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
        let new = NewToken { name: "lost".to_owned(), roles, ..NewToken::default() };
        let Ok(AccessResponse::Issued(issued)) = db.manage_access(&AccessRequest::CreateToken(new))
        else {
            panic!("no token")
        };
        ConnectOptions::new().token(&issued.token)
    });
    let node = cluster.leader() % 3 + 1;
    cluster.kill(node);
    let refused = shell.run(&format!("blockdb --db node-{node}/data token create me --role admin"));
    assert!(refused.stderr.contains("--new-admin"), "{refused:?}");
    cluster.start_node_with(node, &["--new-admin"]);
    wait::until("the node creates an administrator", || {
        cluster.log(node).contains("created an administrator")
    });
    let urls = cluster.urls();
    let file = format!("node-{node}/data/global_metadata/admin.token");
    shell.ok(&format!("blockdb --db {urls} --token-file {file} token revoke lost"));
}
