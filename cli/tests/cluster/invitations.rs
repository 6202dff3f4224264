//! The server of `init` grows into a cluster, and keeps its protections whichever node leads.
#![cfg(unix)]

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports};

use crate::shell::guarded::Guarded;
use crate::shell::{Shell, golden};

/// Invites a machine, and starts its node in `folder`. Returns it with its port.
fn add_node(guarded: &Guarded, folder: &str) -> (ServerProcess, u16) {
    let port = ports::reserve_with_offsets(&[0, 1]);
    guarded.shell.ok(&format!("blockdb --db shop cluster invite 127.0.0.1:{port} --recovery safe"));
    (guarded.serve(&format!("{folder} --join shop/127.0.0.1-{port}.invitation")), port)
}

#[test]
fn each_leader_asks_the_witness_publishes_and_backs_up_and_no_disk_has_a_plain_document() {
    clusters::run_alone();
    let shell = Shell::new();
    let witness = ports::reserve_address();
    shell.ok("mkdir share published && blockdb witness serve witness --name w.example.com --print-key > witness.keys");
    let options = format!(
        "--backup share --publish published --witness \"http://{witness} $(head -n 1 witness.keys)\""
    );
    let guarded = Guarded::init(shell, &options);
    let shell = &guarded.shell;
    let _witness = ServerProcess::with_own_log_format(
        shell.blockdb(&format!("witness serve witness --logs shop/logs.txt --listen {witness}")),
    );
    let _first = guarded.serve("shop");
    guarded.ok("auditor", "verifier-key --witness-keys witness.keys > auditor.key");
    let (_second, second_port) = add_node(&guarded, "two");
    let (_third, third_port) = add_node(&guarded, "three");

    for (node, port) in [(2, second_port), (3, third_port), (1, guarded.port)] {
        guarded.until_ok(&format!("blockdb --db two cluster transfer-leader {node}"));
        let call = |token: &str, arguments: &str| {
            guarded.until_ok(&guarded.client(port, token, arguments))
        };
        for asked in [guarded.port, second_port] {
            guarded.until_ok(&guarded.client(
                asked,
                "app",
                "backup --now 2> refusal; grep permission_denied refusal",
            ));
        }
        call("app", &format!("create log{node} 2> failure || grep collection_exists failure"));
        call("app", &format!(r#"insert log{node} '{{"text": "a-plain-secret"}}'"#));
        guarded.until_ok(&format!("find published | grep 'log{node}/.*checkpoint'"));
        call("auditor", "verify --verifier-key auditor.key --against published");
        call("operator", "backup --now");
        let restored = shell.ok(&format!("blockdb --db trial{node} restore share --recovery safe"));
        assert!(restored.contains(&format!("log{node}")), "{restored}");
    }
    assert_eq!(shell.run("grep -rl a-plain-secret shop two three share").stdout, "");
    guarded.until_ok("blockdb --db shop cluster status > status && ! grep protection status");

    // An edit on a follower reaches the node without this table. The node with the old table is named.
    guarded.until_ok("blockdb --db two cluster transfer-leader 2");
    shell.ok("mkdir other");
    guarded.append("three", &format!("[backup]\nplace = {:?}\n", shell.path("other")));
    guarded
        .until_ok("blockdb --db two cluster status | grep 'node 1 lacks .* backup.place differs'");
    guarded.until_ok(&guarded.client(
        second_port,
        "operator",
        "backup --now 2>&1 | grep 'is in .*/other'",
    ));
    guarded.until_ok(&guarded.client(
        second_port,
        "auditor",
        "find _audit | grep change_protection",
    ));
}

#[test]
fn a_node_without_a_master_key_is_refused_and_one_with_another_key_is_named() {
    clusters::run_alone();
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    let port = ports::reserve_with_offsets(&[0, 1]);
    shell.ok(&format!("blockdb --db shop cluster invite localhost:{port} --recovery safe"));
    shell.ok("blockdb certs certs --authority safe && blockdb key master > own.key");
    let _first = guarded.serve("shop");
    let join = format!(
        "--db two serve --certs certs --learner --join localhost:{} --listen 127.0.0.1:{port} --peer-listen 127.0.0.1:{}",
        guarded.port + 1,
        port + 1
    );
    let ran = shell.run(&format!("blockdb {join}"));
    assert!(ran.status == 2 && ran.stderr.contains("would store plain text"), "{ran:?}");
    assert!(!shell.ok("blockdb --db shop cluster status").contains("learner"));

    let mut command = shell.blockdb(&join);
    command.env("BLOCKDB_MASTER_KEY", "own.key");
    let _second = ServerProcess::from_command(command);
    guarded.until_ok("blockdb --db shop cluster status | grep 'node 2 lacks .* the master key is'");
    let ran = shell.run(&format!(
        "blockdb --db https://127.0.0.1:{port} --ca safe/ca.crt --reads local collections"
    ));
    assert!(ran.stderr.contains("unauthenticated"), "the node has no --auth: {ran:?}");
}

#[test]
fn commands_reach_the_server_or_node_that_runs_in_their_folder() {
    clusters::run_alone();
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    let _first = guarded.serve("shop");
    shell.ok("blockdb --db shop create orders --revisions");
    shell.ok("blockdb --db shop put orders single '{}'");
    let (_second, _) = add_node(&guarded, "two");
    shell.write("more.jsonl", "{\"n\": 1}");
    for arguments in [
        "shop put orders first '{}'",
        "shop import more more.jsonl",
        "shop seal orders",
        "shop backup copy",
        "two configure orders block_records=50",
        "two --token-file safe/tokens/app.token put orders second '{}'",
        "two --token-file safe/admin.token token create other --role reader",
    ] {
        guarded.until_ok(&format!("blockdb --db {arguments}"));
    }
    shell.ok("blockdb --db shop create open --seal-interval-ms 0");
    shell.ok("blockdb --db shop insert open --key k '{}' && blockdb --db shop get open k");
    shell.ok(
        "blockdb --db shop prove open k -o receipt && blockdb --db shop get _system protections",
    );
    guarded.until_ok("blockdb --db two count orders | grep -x 3");
    shell.ok("blockdb --db shop backup --verify copy");

    // An invited node has only the token of the operator.
    let ran = shell.run("blockdb --db two put orders third '{}'");
    assert!(
        ran.stderr.contains("permission_denied") && ran.stderr.contains("--token-file"),
        "{ran:?}"
    );
}

#[test]
fn a_refused_invitation_changes_nothing() {
    let Guarded { shell, port } = &Guarded::init(Shell::new(), "");
    shell.ok("blockdb init other && echo 'seeds = [' > cut.invitation");
    let before = shell.files("");
    for (arguments, cause) in [
        ("--db shop cluster invite localhost", "--recovery"),
        (
            "--db shop cluster invite localhost --recovery other/recovery",
            "belongs to another server",
        ),
        ("--db shop cluster invite db2.example.com --recovery safe", "could not reach this server"),
        (
            &format!("--db shop cluster invite localhost:{port} --recovery safe"),
            "would share a port",
        ),
        ("serve two --join cut.invitation", "copy it again"),
        ("serve two --join deleted.invitation", "needs no --join"),
    ] {
        let ran = shell.run(&format!("blockdb {arguments}"));
        assert!(ran.status != 0 && ran.stderr.contains(cause), "{arguments}: {ran:?}");
    }
    assert!(shell.files("") == before);
}

#[test]
fn the_running_server_of_an_earlier_init_takes_a_node() {
    clusters::run_alone();
    for shell in golden::unpack_init() {
        let guarded = Guarded::of(shell);
        let _first = guarded.serve("shop");
        let (_second, port) = add_node(&guarded, "two");
        guarded.until_ok(&guarded.client(port, "operator", "backup --now"));
        guarded.shell.ok("blockdb --db trial restore two/backup --recovery safe");
        guarded.until_ok("blockdb --db two stats | grep next_at");
        guarded.until_ok("blockdb --db two encrypt");
        guarded.shell.ok("BLOCKDB_MASTER_KEY=safe/master.key blockdb --db trial export orders | cmp - orders.jsonl");
    }
}

#[test]
fn a_node_of_a_replaced_cluster_joins_the_new_one_only_without_its_data() {
    clusters::run_alone();
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    let first = guarded.serve("shop");
    let (second, port) = add_node(&guarded, "two");
    guarded.until_ok("blockdb --db two backup --now");
    drop((first, second));

    shell.ok("rm -r shop/data && blockdb --db shop restore two/backup --recovery safe --replace");
    shell.ok(&format!("blockdb --db shop cluster invite 127.0.0.1:{port} --recovery safe"));
    let _first = guarded.serve("shop");
    let join = format!("two --join shop/127.0.0.1-{port}.invitation");
    let ran = shell.run(&format!("blockdb serve {join}"));
    assert!(ran.status != 0 && ran.stderr.contains("a node of another cluster"), "{ran:?}");
    shell.ok("mv two abandoned");
    let _second = guarded.serve(&join);
    guarded.until_ok("blockdb --db two backup --now");
}
