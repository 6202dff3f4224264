//! No event is missing after kills of the leader and of the destination. `BLOCKDB_EVENTS` sets the number of events.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use blockdb::{CollectionOptions, ConnectOptions, Db, EraseOptions, InsertMany, OnError, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use super::receiver::{Mode, Receiver};
use crate::shell::Shell;
use crate::shell::cluster::{Cluster, ElectionTimeout};

const COLLECTIONS: [&str; 2] = ["acme.events", "zenith.events"];
const ROUNDS: usize = 5;

/// Creates a cluster that forwards all collections to `url`.
fn create_cluster(shell: &Shell, url: &str, format: &str) -> Cluster {
    let mut cluster = Cluster::create(&shell.path(""), |db| {
        for name in COLLECTIONS {
            db.create_collection(name, CollectionOptions::new()).unwrap();
        }
    });
    cluster.election_timeout = ElectionTimeout::Short;
    cluster.env_variables = vec![
        ("BLOCKDB_FORWARD_URL", url.to_owned()),
        ("BLOCKDB_FORWARD_FORMAT", format.to_owned()),
        ("BLOCKDB_FORWARD_COLLECTIONS", "*".to_owned()),
    ];
    cluster
}

fn connect(cluster: &Cluster) -> Db {
    let options = ConnectOptions::new().timeout_ms(wait::TIMEOUT.as_millis() as u64);
    options.connect(&cluster.urls()).unwrap()
}

/// Writes `count` records to each collection. Their keys begin with `round`.
fn write_events(db: &Db, round: usize, count: usize) {
    let options = InsertMany { batch: 1000, on_error: OnError::Skip };
    for name in COLLECTIONS {
        let event =
            |number| (format!("{round}-{number}"), doc! { "action": "login", "user": "ada" });
        wait::until_ok("the events are stored", || {
            db.collection(name).insert_many_with((0..count).map(event), options, &mut |_, _| {})
        });
    }
}

/// Writes events in rounds. After each, it kills the leader or calls `interrupt_destination`, while events are being
/// sent. Then all events must arrive.
fn check_kills(
    cluster: &mut Cluster,
    receiver: &Receiver,
    default_event_count: usize,
    mut interrupt_destination: impl FnMut(&dyn Fn()),
) {
    let event_count =
        std::env::var("BLOCKDB_EVENTS").map_or(default_event_count, |text| text.parse().unwrap());
    let round_size = event_count / ROUNDS / COLLECTIONS.len();
    let db = connect(cluster);
    for round in 0..ROUNDS {
        let write = || write_events(&db, round, round_size);
        if round % 2 == 1 {
            interrupt_destination(&write);
        } else {
            write();
            let leader = cluster.leader();
            cluster.kill(leader);
            cluster.leader();
            cluster.start_node(leader);
        }
    }
    COLLECTIONS.iter().for_each(|name| receiver.await_keys(name, round_size * ROUNDS));
    receiver.check_order();
    println!("{event_count} events have arrived, with {} repetitions", receiver.repetition_count());
}

#[test]
fn all_events_arrive_in_order_through_failovers_and_crashes_of_the_receiver() {
    let shell = Shell::new();
    let receiver = Receiver::start();
    let mut cluster = create_cluster(&shell, &receiver.url, "jsonl");
    cluster.start_all();
    check_kills(&mut cluster, &receiver, 5000, |write| {
        let request_count = receiver.inbox().request_count;
        receiver.inbox().mode = Mode::Crash;
        write();
        wait::until("a request has failed", || receiver.inbox().request_count > request_count);
        receiver.inbox().mode = Mode::Accept;
    });
    wait::until("exactly one node forwards", || {
        let metrics = |node| shell.run(&format!("curl -s {}/metrics", cluster.url(node))).stdout;
        (1..=3).filter(|node| metrics(*node).contains("\nblockdb_forward_active 1")).count() == 1
    });
}

#[test]
fn records_and_erasures_arrive_after_a_collection_has_moved_to_another_group() {
    let shell = Shell::new();
    let receiver = Receiver::start();
    let mut cluster = create_cluster(&shell, &receiver.url, "jsonl");
    cluster.election_timeout = ElectionTimeout::Long;
    cluster.start_all();
    let db = connect(&cluster);
    write_events(&db, 0, 10);
    COLLECTIONS.iter().for_each(|name| receiver.await_keys(name, 10));
    for command in ["add-groups 1", "move acme.events --to 1", "move blockdb-forward --to 1"] {
        shell.run_ok(&format!("blockdb --db {} cluster {command}", cluster.urls()));
    }
    // The feed of a prefix has the records of this collection too.
    let longer_name = db.create_collection("acme.events2", CollectionOptions::new()).unwrap();
    longer_name.insert(("other", doc! {})).unwrap();
    write_events(&db, 1, 10);
    receiver.await_keys("acme.events2", 1);
    COLLECTIONS.iter().for_each(|name| receiver.await_keys(name, 20));

    let options = EraseOptions { reason: "r".to_owned(), ..EraseOptions::default() };
    db.collection("acme.events").erase(&["0-3"], &options).unwrap();
    let notice = receiver.await_event(|event| event["kind"] == "erasure");
    assert_eq!(notice["erasure"]["keys"][0]["key"], "0-3");
    let seq =
        &receiver.await_event(|it| it["collection"] == "acme.events" && it["key"] == "0-3")["seq"];
    assert_eq!(notice["erasure"]["positions"], serde_json::json!([[seq, seq]]));
    receiver.check_order();
    assert!(!cluster.logs().contains("not delivered"), "{}", cluster.logs());
}

/// The program in `BLOCKDB_COLLECTOR`, or a build of the Collector with the components of the guide.
fn collector_program() -> PathBuf {
    std::env::var_os("BLOCKDB_COLLECTOR").map(PathBuf::from).unwrap_or_else(|| {
        let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("otelcol");
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/otlp/collector");
        let mut build = Command::new("go");
        build.args(["build", "-gcflags=all=-N -l", "-o"]).arg(&program).current_dir(sources);
        assert!(build.status().unwrap().success());
        program
    })
}

/// The configuration in the guide, with the addresses of this test.
fn collector_config(address: &str, receiver: &Receiver) -> String {
    let guide = include_str!("../../../../docs/operate/forwarding.md");
    let config = guide.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
    let exporter = format!("{}\n    encoding: json\n    compression: none", receiver.url);
    let config = config
        .replace("127.0.0.1:4318", address)
        .replace("https://siem.example.com:4318", &exporter);
    // Its own metrics would need a fixed port.
    config + "  telemetry: { metrics: { level: none } }\n"
}

#[test]
#[ignore = "builds the OpenTelemetry Collector with Go"]
fn all_events_arrive_through_failovers_and_kills_of_a_real_collector() {
    let program = collector_program();
    let shell = Shell::new();
    let receiver = Receiver::start();
    let address = ports::reserve_address();
    shell.write("collector.yaml", collector_config(&address, &receiver));
    let start_collector = || {
        let mut command = shell.with_folder_and_env(Command::new(&program));
        command.args(["--config", "file:collector.yaml"]).stdout(Stdio::null());
        ServerProcess::spawn(command)
    };
    let mut collector = Some(start_collector());
    let mut cluster = create_cluster(&shell, &format!("http://{address}"), "otlp");
    cluster.start_all();
    check_kills(&mut cluster, &receiver, 100_000, |write| {
        // The token of the Collector expires, and then the Collector is killed.
        let request_count = receiver.inbox().request_count;
        receiver.inbox().required_header = Some("authorization: new".to_owned());
        write();
        wait::until("exports have failed", || receiver.inbox().request_count > request_count + 1);
        collector.take().unwrap().kill();
        receiver.inbox().required_header = None;
        collector = Some(start_collector());
    });
}
