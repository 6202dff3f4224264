//! The server of `init` grows into a cluster, and keeps its protections whichever node leads.
#![cfg(unix)]

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, wait};

use crate::shell::protected_server::ProtectedServer;
use crate::shell::{Shell, golden};

/// Invites a machine, and starts its node in `folder`. Returns it with its port.
fn add_node(server: &ProtectedServer, folder: &str) -> (ServerProcess, u16) {
    // A node listens for its peers on the port after that for clients.
    let port = ports::reserve_with_offsets(&[0, 1]);
    server
        .shell
        .run_ok(&format!("blockdb --db shop cluster invite 127.0.0.1:{port} --recovery safe"));
    (server.serve(&format!("{folder} --join shop/127.0.0.1-{port}.invitation")), port)
}

#[test]
fn each_leader_asks_the_witness_publishes_and_backs_up_and_no_disk_has_a_plain_document() {
    clusters::lock_exclusive_cluster_run();
    let shell = Shell::new();
    let witness_address = ports::reserve_address();
    shell.run_ok("mkdir share published && blockdb witness serve witness --name w.example.com --print-key > witness.keys");
    let options = format!(
        "--backup share --publish published --witness \"http://{witness_address} $(head -n 1 witness.keys)\""
    );
    let server = ProtectedServer::run_init(shell, &options);
    let shell = &server.shell;
    let _witness = ServerProcess::from_command_keeping_log_format(shell.blockdb_command(&format!(
        "witness serve witness --logs shop/logs.txt --listen {witness_address}"
    )));
    let _first = server.serve("shop");
    server.run_ok_as("auditor", "verifier-key --witness-keys witness.keys > auditor.key");
    let (_second, second_port) = add_node(&server, "two");
    // A join that another one disturbs is repeated, and then gets the next number.
    server.retry_until_ok("blockdb --db shop cluster transfer-leader 2");
    server.retry_until_ok("blockdb --db shop cluster transfer-leader 1");
    let (_third, third_port) = add_node(&server, "three");

    for (node, port) in [(2, second_port), (3, third_port), (1, server.port)] {
        server.retry_until_ok(&format!("blockdb --db two cluster transfer-leader {node}"));
        let run_as = |token: &str, arguments: &str| {
            server.retry_until_ok(&server.client_command(port, token, arguments))
        };
        for target_port in [server.port, second_port] {
            server.retry_until_ok(&server.client_command(
                target_port,
                "app",
                "backup --now 2> refusal; grep permission_denied refusal",
            ));
        }
        run_as("app", &format!("create log{node} 2> failure || grep collection_exists failure"));
        run_as("app", &format!(r#"insert log{node} '{{"text": "a-plain-secret"}}'"#));
        server.retry_until_ok(&format!("find published | grep 'log{node}/.*checkpoint'"));
        run_as("auditor", "verify --verifier-key auditor.key --against published");
        run_as("operator", "backup --now");
        let restore_output =
            shell.run_ok(&format!("blockdb --db trial{node} restore share --recovery safe"));
        assert!(restore_output.contains(&format!("log{node}")), "{restore_output}");
    }
    assert_eq!(shell.run("grep -rl a-plain-secret shop two three share").stdout, "");
    server.retry_until_ok("blockdb --db shop cluster status > status && ! grep protection status");

    // An edit on a follower reaches the node without this table. The node with the old table is named.
    server.retry_until_ok("blockdb --db two cluster transfer-leader 2");
    shell.run_ok("mkdir other");
    server.append_settings("three", &format!("[backup]\nplace = {:?}\n", shell.path("other")));
    server.retry_until_ok(
        "blockdb --db two cluster status | grep 'node 1 lacks .* backup.place differs'",
    );
    server.retry_until_ok(&server.client_command(
        second_port,
        "operator",
        "backup --now 2>&1 | grep 'is in .*/other'",
    ));
    server.retry_until_ok(&server.client_command(
        second_port,
        "auditor",
        "find _audit | grep change_protection",
    ));
}

#[test]
fn a_node_without_a_master_key_is_refused_and_one_with_another_key_is_named() {
    clusters::lock_exclusive_cluster_run();
    let server = ProtectedServer::run_init(Shell::new(), "");
    let shell = &server.shell;
    let port = ports::reserve_with_offsets(&[0, 1]);
    shell.run_ok(&format!("blockdb --db shop cluster invite localhost:{port} --recovery safe"));
    shell.run_ok("blockdb certs certs --authority safe && blockdb key master > own.key");
    let _first = server.serve("shop");
    let join = format!(
        "--db two serve --certs certs --learner --join localhost:{} --listen 127.0.0.1:{port} --peer-listen 127.0.0.1:{}",
        server.port + 1,
        port + 1
    );
    let output = shell.run(&format!("blockdb {join}"));
    assert!(output.status == 2 && output.stderr.contains("would store plain text"), "{output:?}");
    assert!(!shell.run_ok("blockdb --db shop cluster status").contains("learner"));

    let mut command = shell.blockdb_command(&join);
    // Different keys are only a warning until this time is over.
    command.env("BLOCKDB_MASTER_KEY", "own.key").env("BLOCKDB_ALERTS_OUTAGE_SECONDS_MAX", "1");
    let _second = ServerProcess::from_command(command);
    server.retry_until_ok(
        "blockdb --db shop cluster status | grep 'node 2 lacks .* the master key is'",
    );
    let output = shell.run(&format!(
        "blockdb --db https://127.0.0.1:{port} --ca safe/ca.crt --reads local collections"
    ));
    assert!(output.stderr.contains("unauthenticated"), "the node has no --auth: {output:?}");
}

#[test]
fn commands_reach_the_server_or_node_that_runs_in_their_folder() {
    clusters::lock_exclusive_cluster_run();
    let server = ProtectedServer::run_init(Shell::new(), "");
    let shell = &server.shell;
    let _first = server.serve("shop");
    shell.run_ok("blockdb --db shop create orders --revisions");
    shell.run_ok("blockdb --db shop put orders single '{}'");
    let (_second, _) = add_node(&server, "two");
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
        server.retry_until_ok(&format!("blockdb --db {arguments}"));
    }
    shell.run_ok("blockdb --db shop create open --seal-interval-ms 0");
    shell.run_ok("blockdb --db shop insert open --key k '{}' && blockdb --db shop get open k");
    shell.run_ok(
        "blockdb --db shop prove open k -o receipt && blockdb --db shop --token-file safe/auditor/auditor.token get _system protections",
    );
    server.retry_until_ok(
        "blockdb --db two --token-file safe/tokens/app.token count orders | grep -x 3",
    );
    shell.run_ok("blockdb --db shop backup --verify copy");
    let now =
        blockdb::Timestamp::from_micros(blockdb::unstable::system::Host::real().clock.wall_us());
    shell.run_ok(&format!(
        "blockdb --db shop watch open --since 2020-01-01 --until {now} | grep -w k"
    ));
    server.retry_until_ok("blockdb --db shop export-tlog open tiles");
    let report = shell.run_ok("blockdb --db two --output json verify");
    assert!(report.contains("the files of a running node lack them"), "{report}");

    // An invited node has only the token of the operator.
    let output = shell.run("blockdb --db two put orders third '{}'");
    assert!(
        output.stderr.contains("permission_denied") && output.stderr.contains("--token-file"),
        "{output:?}"
    );
}

#[test]
fn the_audit_log_has_the_end_of_every_transfer_of_the_leadership() {
    const TRANSFERS: usize = 8;
    clusters::lock_exclusive_cluster_run();
    let server = ProtectedServer::run_init(Shell::new(), "");
    let _first = server.serve("shop");
    let (_second, _) = add_node(&server, "two");

    for node in [2, 1].into_iter().cycle().take(TRANSFERS) {
        server.retry_until_ok(&format!("blockdb --db shop cluster transfer-leader {node}"));
    }

    let filter = r#"'{"operation": "transfer_lead", "outcome": "done"}'"#;
    let count = server.run_ok_as("auditor", &format!("count _audit {filter}"));
    // A command that was repeated can add an event.
    assert!(count.trim().parse::<usize>().unwrap() >= TRANSFERS, "{count}");
}

#[test]
fn a_refused_invitation_changes_nothing() {
    let ProtectedServer { shell, port } = &ProtectedServer::run_init(Shell::new(), "");
    shell.run_ok("blockdb init other && echo 'seeds = [' > cut.invitation");
    let before = shell.files("");
    for (arguments, cause) in [
        ("--db shop cluster invite localhost", "--recovery"),
        (
            "--db shop cluster invite localhost --recovery other/recovery",
            "name the recovery folder of this server",
        ),
        ("--db shop cluster invite db2.example.com --recovery safe", "could not reach this server"),
        (
            &format!("--db shop cluster invite localhost:{port} --recovery safe"),
            "would share a port",
        ),
        ("serve two --join cut.invitation", "copy it again"),
        ("serve two --join deleted.invitation", "needs no --join"),
    ] {
        let output = shell.run(&format!("blockdb {arguments}"));
        assert!(output.status != 0 && output.stderr.contains(cause), "{arguments}: {output:?}");
    }
    assert!(shell.files("") == before);
}

#[test]
fn the_running_server_of_an_earlier_init_takes_a_node() {
    clusters::lock_exclusive_cluster_run();
    // These are stored folders that `init` of earlier versions has created.
    for shell in golden::unpack_server_folders() {
        let server = ProtectedServer::from_existing(shell);
        let _first = server.serve("shop");
        let (_second, port) = add_node(&server, "two");
        server.retry_until_ok(&server.client_command(port, "operator", "backup --now"));
        server.shell.run_ok("blockdb --db trial restore two/backup --recovery safe");
        server.retry_until_ok("blockdb --db two stats | grep next_at");
        server.retry_until_ok("blockdb --db two encrypt");
        server.shell.run_ok("BLOCKDB_MASTER_KEY=safe/master.key blockdb --db trial export orders | cmp - orders.jsonl");
    }
}

#[test]
fn an_invitation_of_an_earlier_build_admits_a_node() {
    clusters::lock_exclusive_cluster_run();
    let _reserved = golden::reserve_node_ports();
    for shell in golden::unpack_invitations() {
        let server = ProtectedServer { shell, port: 20701 };
        let _first = server.serve("shop");
        let _second = server.serve(&format!("two --join {}", golden::INVITATION));
        server.retry_until_ok("blockdb --db two backup --now");
        let restore = "blockdb --db trial restore two/backup --recovery safe";
        let get = "BLOCKDB_MASTER_KEY=safe/master.key blockdb --db trial get default first";
        assert!(server.shell.run_ok(&format!("{restore} && {get}")).contains(r#"{"n":1}"#));
    }
}

#[test]
fn a_node_of_a_replaced_cluster_joins_the_new_one_only_without_its_data() {
    clusters::lock_exclusive_cluster_run();
    let server = ProtectedServer::run_init(Shell::new(), "");
    let shell = &server.shell;
    let first = server.serve("shop");
    let (second, port) = add_node(&server, "two");
    server.retry_until_ok("blockdb --db two backup --now");
    drop((first, second));

    shell.run_ok(
        "rm -r shop/data && blockdb --db shop restore two/backup --recovery safe --replace",
    );
    shell.run_ok(&format!("blockdb --db shop cluster invite 127.0.0.1:{port} --recovery safe"));
    let _first = server.serve("shop");
    let join = format!("two --join shop/127.0.0.1-{port}.invitation");
    let output = shell.run(&format!("blockdb serve {join}"));
    assert!(
        output.status != 0 && output.stderr.contains("a node of another cluster"),
        "{output:?}"
    );
    shell.run_ok("mv two abandoned");
    let _second = server.serve(&join);
    server.retry_until_ok("blockdb --db two backup --now");
}

#[test]
fn commands_on_the_folder_of_a_node_use_its_host_name_and_name_the_limit_of_key_rotation() {
    clusters::lock_exclusive_cluster_run();
    let server = ProtectedServer::run_init(Shell::new(), "");
    let shell = &server.shell;
    let port = ports::reserve_with_offsets(&[0, 1]);
    shell.run_ok(&format!("blockdb --db shop cluster invite localhost:{port} --recovery safe"));
    let _first = server.serve("shop");
    let second = server.serve(&format!("two --join shop/localhost-{port}.invitation"));
    for command in ["health", "stats", "backup --now"] {
        server.retry_until_ok(&format!("blockdb --db two {command}"));
    }
    let assert_rotation_is_refused = || {
        let output = shell.run("blockdb --db two key rotate");
        let advice = ["of a cluster cannot be rotated", "restore --replace"];
        assert!(advice.iter().all(|text| output.stderr.contains(text)), "{output:?}");
    };
    assert_rotation_is_refused();

    second.kill();
    assert_rotation_is_refused();
    // The certificate also has the loopback address, so only an error shows which URL the command uses.
    let output = shell.run("blockdb --db two health");
    assert!(output.stderr.contains(&format!("https://localhost:{port}")), "{output:?}");
}

#[test]
fn all_nodes_report_the_same_backup_and_a_new_destination_keeps_the_other_settings() {
    clusters::lock_exclusive_cluster_run();
    let server = ProtectedServer::run_init(Shell::new(), "--backup share");
    let shell = &server.shell;
    server.append_settings("shop", "[backup]\nschedule = \"15m\"\nkeep_monthly = 120\n");
    let _first = server.serve("shop");
    let (_second, port) = add_node(&server, "two");
    let last_backup_on = |port: u16| {
        // `stats` would ask the leader, whichever node gets the call.
        let health = server.retry_until_ok(&format!(
            "curl -s --noproxy '*' --cacert safe/ca.crt -H \"Authorization: Bearer $(cat safe/tokens/operator.token)\" \
             https://127.0.0.1:{port}/health/ready"
        ));
        let health: serde_json::Value = serde_json::from_str(&health).expect(&health);
        health["backup"]["last"].as_str().map(str::to_owned)
    };
    for (maker, other) in [(port, server.port), (server.port, port)] {
        server.retry_until_ok(&server.client_command(maker, "operator", "backup --now"));
        wait::until("both nodes report the same backup", || {
            last_backup_on(other).is_some_and(|time| Some(time) == last_backup_on(maker))
        });
    }

    server.append_settings("two", &format!("[backup]\nplace = {:?}\n", shell.path("other")));
    let record = server
        .retry_until_ok("blockdb --db shop --token-file safe/auditor/auditor.token --output json get _system protections | grep /other");
    let record: serde_json::Value = serde_json::from_str(&record).expect(&record);
    let settings = &record["document"]["protections"]["backups"]["settings"];
    assert!(settings["schedule"] == "15m" && settings["keep_monthly"] == 120, "{record}");
}

#[test]
fn a_new_recovery_key_reaches_all_nodes_and_a_replacement_has_the_names_of_all() {
    clusters::lock_exclusive_cluster_run();
    let server = ProtectedServer::run_init(Shell::new(), "--backup share");
    let shell = &server.shell;
    let first = server.serve("shop");
    let port = ports::reserve_with_offsets(&[0, 1]);
    shell.run_ok(&format!("blockdb --db shop cluster invite 127.0.0.2:{port} --recovery safe"));
    let second = server.serve(&format!("two --join shop/127.0.0.2-{port}.invitation"));
    let drill = "blockdb backup --verify share --recovery safe";
    server.retry_until_ok(&format!("blockdb --db two backup --now && {drill}"));

    shell.run_ok("blockdb --db two key recovery safe");
    server.retry_until_ok(&format!("blockdb --db shop backup --now && {drill}"));
    // Each certificate of the cluster has only the name of its own node.
    shell.run_ok("cp -r share from-first");
    server.retry_until_ok("blockdb --db two backup --now");
    drop((first, second));
    for (folder, backup) in [("new-1", "from-first"), ("new-2", "share")] {
        shell.run_ok(&format!("blockdb --db {folder} restore {backup} --recovery safe --replace"));
        let settings = shell.run_ok(&format!("blockdb serve {folder} --print-config"));
        assert!(
            settings.contains(&format!("listen = \"127.0.0.1:{}\"", server.port)),
            "{settings}"
        );
    }
    let _server = server.serve(&format!("new-1 --listen 127.0.0.2:{port}"));
    server.retry_until_ok(
        &server.client_command(port, "app", "collections").replace("127.0.0.1", "127.0.0.2"),
    );
}

#[test]
fn an_invitation_carries_the_certificate_of_the_time_stamp_authority() {
    clusters::lock_exclusive_cluster_run();
    let server = ProtectedServer::run_init(Shell::new(), "");
    let shell = &server.shell;
    shell.run_ok("blockdb certs tsa");
    let (address, certificate) = (ports::reserve_address(), shell.path("tsa/ca.crt"));
    server.append_settings(
        "shop",
        &format!("[timestamp]\nurl = \"http://{address}\"\ncertificate = {certificate:?}\n"),
    );
    let _first = server.serve("shop");
    let (_second, _) = add_node(&server, "two");
    shell.run_ok("cmp tsa/ca.crt two/*/timestamp.certificate");
    shell.run_ok("grep 'two/.*/timestamp.certificate' two/blockdb.toml");
}
