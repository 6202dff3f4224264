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
use crate::shell::protected_server::ProtectedServer;

/// The small server is named `blockdb` in its image, so the name of the command would be no advice.
const ADVICE: &str = "the full one, from the archive or image `blockdb`";

/// Serves `data` in the folder of `shell`.
fn start_small(shell: &Shell) -> ServerProcess {
    let variables = [("BLOCKDB_HEALTH_INTERVAL_MS", "50")];
    ServerProcess::start_program(process::small_server_command(), &shell.path(""), &[], &variables)
}

/// A URL on this machine at which nothing listens.
fn unused_url() -> String {
    format!("http://{}", ports::reserve_address())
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
    for (variable, setting) in
        [("BLOCKDB_FOLLOW_TABLES", "[follow]"), ("BLOCKDB_FORWARD_COLLECTIONS", "[forward]")]
    {
        let mut command = shell.with_folder_and_env(process::small_server_command());
        let output =
            command.args(["serve", "--print-config"]).env(variable, "orders").output().unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{message}");
        assert!(message.contains(setting) && message.contains(ADVICE), "{message}");
    }
    let server = start_small(&shell);
    for kind in AddOnKind::ALL {
        for path in kind.paths() {
            let path = path.replace("{collection}", "default").replace("{*page}", "app.js");
            let response = request(&server.url, "POST", &path, "");
            let is_clear = response.contains(kind.name()) && response.contains(ADVICE);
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
fn the_small_server_names_forwarded_copies_and_raises_an_alert_until_the_cursors_are_dropped() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events --key-field id");
    let destination = unused_url();
    let variables =
        [("BLOCKDB_FORWARD_URL", &*destination), ("BLOCKDB_FORWARD_COLLECTIONS", "ev*")];
    let full = ServerProcess::start_with_env(&shell.path(""), &[], &variables);
    let db = ConnectOptions::new().connect(&full.url).unwrap();
    wait::until("the destination is stored", || {
        !blockdb_forward::recipients(&db).unwrap().is_empty()
    });
    drop(db);
    assert!(full.terminate().success());

    let mut server = start_small(&shell);
    let mut key = 0;
    wait::until("the erasure names the destination", || {
        key += 1;
        shell.run_ok(&format!(r#"blockdb insert events '{{"id": "k{key}"}}'"#));
        let erase =
            format!("blockdb --db {} erase events k{key} --reason test --yes 2>&1", server.url);
        shell.run_ok(&erase).contains(&format!("events was forwarded to {destination}"))
    });
    let health = request(&server.url, "GET", "/health/ready", "");
    assert!(health.contains("drop the collection blockdb-forward"), "{health}");
    let db = ConnectOptions::new().connect(&server.url).unwrap();
    db.drop_collection(blockdb_forward::STATE_COLLECTION, false).unwrap();
    assert!(server.await_log_line("the alert is cleared").contains(r#""alert":"forward""#));
}

#[test]
#[ignore = "needs blockdb-server"]
fn a_refused_join_writes_nothing_and_the_full_program_then_gets_the_true_settings() {
    let server = ProtectedServer::run_init(Shell::new(), "");
    let shell = &server.shell;
    let address = format!("postgres://audit@{}/shop", ports::reserve_address());
    server.append_settings(
        "shop",
        &format!("[follow]\naddress = {address:?}\ntables = [\"orders\"]\n"),
    );
    let _first = server.serve("shop");
    let port = ports::reserve_with_offsets(&[0, 1]);
    shell.run_ok(&format!("blockdb --db shop cluster invite 127.0.0.1:{port} --recovery safe"));
    let arguments = format!("two --join shop/127.0.0.1-{port}.invitation");
    let mut small = shell.with_folder_and_env(process::small_server_command());
    let output = small.arg("serve").args(arguments.split(' ')).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("[follow]"), "{output:?}");
    assert!(!shell.path("two").exists());
    let _second = server.serve(&arguments);
    assert!(shell.run_ok("cat two/blockdb.toml").contains(&address));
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
