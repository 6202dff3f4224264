//! Commands take the folder of `init`, and find the settings and the master key there.
#![cfg(unix)]

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, wait};

use crate::shell::Shell;

/// Runs `init` for the folder `shop`. Returns the address of its server.
fn init_server_folder(shell: &Shell) -> String {
    let address = ports::reserve_address();
    shell.write(
        "more",
        format!("[server]\nlisten = \"{address}\"\n[alerts]\ndisk_free_bytes_min = 1\n"),
    );
    shell.run_ok("blockdb init shop && cat more >> shop/blockdb.toml && mv shop/recovery safe");
    address
}

#[test]
fn commands_need_no_option_for_the_key_or_the_certificates() {
    let shell = Shell::new();
    init_server_folder(&shell);
    for command in [
        "create orders",
        "insert orders --key o-1 '{}'",
        "prove orders o-1 -o receipt",
        "repair",
        "verify",
        "backup copy",
    ] {
        shell.run_ok(&format!("blockdb --db shop {command}"));
    }
    shell.run_ok(
        "mv shop/data old && mkdir -p shop/data/lost+found && blockdb --db shop restore copy",
    );
    for command_prefix in
        ["blockdb --db shop", "blockdb --db shop/data/", "cd shop && blockdb --db data"]
    {
        assert_eq!(shell.run_ok(&format!("{command_prefix} count orders")), "1\n");
    }
    assert!(shell.run("blockdb --db old count orders").stderr.contains("is encrypted"));
    let before = shell.read("shop/certs/node.crt");
    shell.run_ok("blockdb certs shop --renew --authority safe");
    assert_ne!(shell.read("shop/certs/node.crt"), before);
}

#[test]
fn each_way_to_name_the_folder_starts_the_server_with_its_settings() {
    let shell = Shell::new();
    let address = init_server_folder(&shell);
    for start_arguments in ["serve shop", "--db shop serve", "--db shop/data serve"] {
        let server = ServerProcess::from_command(shell.blockdb_command(start_arguments));
        assert_eq!(shell.run_ok("blockdb --db shop health"), "ready\n");
        let output =
            shell.run(&format!("blockdb --db https://{address} --ca safe/ca.crt collections"));
        assert!(output.stderr.contains("unauthenticated"), "{start_arguments}: {output:?}");
        assert!(server.terminate().success());
    }
}

#[test]
fn a_start_with_its_own_key_keeps_its_meaning_and_warns() {
    let shell = Shell::new();
    init_server_folder(&shell);
    let output =
        shell.run("BLOCKDB_MASTER_KEY=safe/master.key blockdb --db shop/data serve --print-config");
    assert!(output.stdout.contains("required = false"), "{output:?}");
    assert!(output.stderr.contains("use `blockdb serve shop`"), "{output:?}");
}

#[test]
fn a_folder_is_served_only_with_its_own_settings() {
    let shell = Shell::new();
    init_server_folder(&shell);
    for (line, cause) in [
        ("blockdb serve shop --config more", "would replace all settings"),
        ("blockdb --db shop/data serve --config more", "is encrypted"),
        ("cp -a shop copy && blockdb serve copy", "has the paths of the folder"),
        ("mv shop moved && blockdb --db moved collections", "has the paths of the folder"),
        (
            "rm moved/blockdb.toml && blockdb --db moved create orders",
            "blockdb.toml cannot be read",
        ),
    ] {
        let output = shell.run(line);
        assert!(output.status != 0 && output.stderr.contains(cause), "{line}: {output:?}");
    }
    shell.run_ok("sed s,/shop/,/moved/, copy/blockdb.toml > moved/blockdb.toml && blockdb --db moved create orders");
}

#[test]
fn a_missing_volume_gets_no_new_database() {
    let shell = Shell::new();
    init_server_folder(&shell);
    shell.run_ok("mv shop/data unmounted && mkdir shop/data empty");
    let files_before = shell.files("");
    for command in [
        "serve shop",
        "serve empty",
        "--db shop/data serve --config shop/blockdb.toml",
        "--db shop create orders",
        "--db shop cluster init",
    ] {
        let output = shell.run(&format!("blockdb {command}"));
        assert!(
            output.status != 0 && output.stderr.contains("mount its volume"),
            "{command}: {output:?}"
        );
    }
    assert!(shell.files("") == files_before);
}

#[test]
#[ignore = "needs root"]
fn root_reads_the_folder_of_another_user_but_leaves_no_file_in_it() {
    let shell = Shell::new();
    init_server_folder(&shell);
    shell.run_ok(
        "blockdb --db shop create orders && blockdb --db shop backup copy && chown -R 4711 shop",
    );
    let assert_refused = |command: &str| {
        let output = shell.run(&format!("blockdb {command}"));
        assert!(output.stderr.contains("sudo -u '#4711'"), "{command}: {output:?}");
    };
    assert_refused("serve shop");
    assert_refused("--db shop repair");
    assert_refused("--db shop/data key rotate");
    assert_refused("certs shop/certs --renew --authority safe");
    assert_eq!(shell.run_ok("blockdb --db shop count orders"), "0\n");
    shell.run_ok("blockdb --db shop verify && mv shop/data shop/old");
    assert_refused("--db shop restore copy");
    assert_eq!(shell.run_ok("find shop -user 0"), "");
}

#[test]
fn the_server_becomes_a_node_that_another_one_joins() {
    clusters::lock_exclusive_cluster_run();
    let shell = Shell::new();
    let address = init_server_folder(&shell);
    let [peer_address, second_address, second_peer_address] =
        [(); 3].map(|()| ports::reserve_address());
    shell.run_ok(&format!(
        "blockdb --db shop cluster init --listen {address} --peer-listen {peer_address}"
    ));
    // On another machine, the folder would have the same path.
    shell.run_ok("blockdb certs two/certs --authority safe && cp shop/master.key two && sed s,/shop/,/two/, shop/blockdb.toml > two/blockdb.toml");
    let _first = ServerProcess::from_command(shell.blockdb_command("serve shop"));
    let join = format!(
        "serve two --join {peer_address} --listen {second_address} --peer-listen {second_peer_address} --learner"
    );
    let _second = ServerProcess::from_command(shell.blockdb_command(&join));
    wait::until("the second node is a member", || {
        let status = "blockdb --db shop --token-file shop/tokens/operator.token cluster status";
        shell.run(status).stdout.contains("learner")
    });
}

#[test]
fn reading_a_folder_runs_no_program_that_its_settings_name() {
    let shell = Shell::new();
    init_server_folder(&shell);
    shell.write("shop/blockdb.toml", "[encryption]\nmaster_key_command = \"touch ran\"\n");
    let output = shell.run("blockdb --db shop verify");
    assert!(output.status == 2 && output.stderr.contains("only `serve` runs"), "{output:?}");
    assert!(!shell.path("ran").exists());
}
