//! The program `blockdb-server`, alone and in a cluster with `blockdb`. Cargo does not build it for this package, so these
//! tests are ignored unless they are asked for.

use std::io::{Read, Write};
use std::net::TcpStream;

use blockdb::{ConnectOptions, Db, doc};
use blockdb_server::add_ons::AddOnKind;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, process, wait};

use crate::conformance::scenarios;
use crate::play::ScenarioRunner;
use crate::shell::Shell;
use crate::shell::cluster::Cluster;

/// Serves `data` in the folder of `shell`.
fn start_small(shell: &Shell) -> ServerProcess {
    let variables = [("BLOCKDB_HEALTH_INTERVAL_MS", "50")];
    ServerProcess::start_program(process::small_server_command(), &shell.path(""), &[], &variables)
}

/// Returns the response with its head.
fn request(url: &str, method: &str, path: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    let length = body.len();
    let headers = "host: localhost\r\nconnection: close\r\ncontent-type: application/json";
    let text =
        format!("{method} {path} HTTP/1.1\r\n{headers}\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
#[ignore = "needs blockdb-server"]
fn all_scenarios_hold_with_the_small_server() {
    for scenario in scenarios() {
        let shell = Shell::new();
        let db = Db::open(shell.path("data")).unwrap();
        let options = ConnectOptions::new().verifier_key(&db.verifier_key().unwrap());
        db.close().unwrap();
        let server = start_small(&shell);
        let db = options.state(shell.path("state")).connect(&server.url).unwrap();
        let folder = shell.path("");
        let mut runner = ScenarioRunner::new(&db, &folder);
        for command in scenario.commands() {
            let location = format!("{}.scenario:{}", scenario.name, command.line_number);
            assert_eq!(runner.execute(command), command.expected, "{location}: {}", command.text);
        }
    }
}

#[test]
#[ignore = "needs blockdb-server"]
fn both_programs_lead_and_follow_in_one_cluster_and_take_over_the_folders_of_each_other() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::create(folder.path(), |_| {});
    cluster.small_nodes = vec![2, 3];
    cluster.start_all();
    let db = ConnectOptions::new().verifier_key(&cluster.verifier_key).connect(&cluster.urls());
    let events = db.unwrap().collection("default");
    // Both other nodes run the other program, so one of them must take the lead.
    for is_next_leader_small in [true, false] {
        let leader = cluster.leader();
        let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
        cluster.small_nodes = if is_next_leader_small { others.clone() } else { vec![leader] };
        for &node in &others {
            cluster.kill(node);
            cluster.start_node(node);
            cluster.await_followers_caught_up();
        }
        cluster.kill(leader);
        let log = cluster.log(cluster.leader());
        assert_eq!(log.contains("lacks these add-ons"), is_next_leader_small, "{log}");
        cluster.start_node(leader);
        events.insert(doc! { "small": is_next_leader_small }).unwrap();
        cluster.await_followers_caught_up();
    }
    assert_eq!(events.find(doc! {}).unwrap().count().unwrap(), 2);
    cluster.terminate_all();
    for node in 1..=3 {
        let data = folder.path().join(format!("node-{node}/data"));
        Shell::new().run_ok(&format!("blockdb --db '{}' verify", data.display()));
    }
}

#[test]
#[ignore = "needs blockdb-server"]
fn the_small_server_refuses_the_settings_and_routes_of_add_ons_and_names_the_full_program() {
    let shell = Shell::new();
    for (variable, value, setting) in [
        ("BLOCKDB_FOLLOW_TABLES", "orders", "[follow]"),
        ("BLOCKDB_FORWARD_COLLECTIONS", "orders", "[forward]"),
    ] {
        let mut command = shell.with_folder_and_env(process::small_server_command());
        let output =
            command.args(["serve", "--print-config"]).env(variable, value).output().unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{message}");
        assert!(message.contains(setting) && message.contains("`blockdb serve`"), "{message}");
    }
    let server = start_small(&shell);
    for kind in AddOnKind::ALL {
        for path in kind.paths() {
            let path = path.replace("{collection}", "default").replace("{*page}", "app.js");
            let response = request(&server.url, "POST", &path, "");
            let is_clear = response.contains(kind.name()) && response.contains("`blockdb serve`");
            assert!(is_clear && response.contains("unsupported"), "{response}");
        }
    }
    // Periods belong to queries, and to no add-on.
    shell.run_ok("blockdb create events && blockdb insert events '{}'");
    let response =
        request(&server.url, "POST", "/v1/collections/events/count", r#"{"since": "1d"}"#);
    assert!(response.contains(r#""count":1"#), "{response}");
}

#[test]
#[ignore = "needs blockdb-server"]
fn the_small_server_raises_alerts_for_a_database_that_follows_and_forwards() {
    let shell = Shell::new();
    let mut server = start_small(&shell);
    assert!(!server.startup_log.contains("cannot follow"), "{}", server.startup_log);
    shell.run_ok(&format!("blockdb create {}", blockdb_forward::STATE_COLLECTION));
    assert!(server.await_log_line("neither forwards").contains(r#""alert":"forward""#));
    let db = ConnectOptions::new().connect(&server.url).unwrap();
    shell
        .run_ok("blockdb create postgres.shop && blockdb insert postgres.shop --key position '{}'");
    db.collection("postgres.shop").claim_for_follower("postgres.shop").unwrap();
    assert!(server.await_log_line("cannot follow").contains(r#""alert":"source""#));
}

#[test]
#[ignore = "needs blockdb-server"]
fn the_small_program_makes_serves_and_checks_a_folder_that_the_full_one_administers() {
    let shell = Shell::new();
    let address = ports::reserve_address();
    let small = |arguments: &[&str]| {
        let mut command = shell.with_folder_and_env(process::small_server_command());
        command.args(arguments).env("BLOCKDB_SERVER_LISTEN", &address);
        command
    };
    let output = small(&["init", "shop"]).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("blockdb-server serve shop"),
        "{output:?}"
    );
    let mut health = small(&["--db", "shop", "health"]);
    assert_eq!(health.output().unwrap().status.code(), Some(1));
    let server = ServerProcess::from_command(small(&["serve", "shop"]));
    wait::until("the server is ready", || health.output().unwrap().stdout == b"ready\n");
    shell.run_ok("blockdb --db shop create orders");
    assert!(server.terminate().success());
    shell.run_ok("blockdb --db shop verify");
}
