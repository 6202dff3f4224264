//! The record of the required protections, in a cluster with a node of an earlier build. Protections are
//! settings such as the backup destination, which the database records so that their loss is noticed.
#![cfg(unix)]

use std::process::Command;

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports};

use crate::shell::Shell;
use crate::shell::protected_server::ProtectedServer;

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn an_earlier_build_leads_verifies_and_restores_a_database_with_required_protections() {
    clusters::lock_exclusive_cluster_run();
    let old_binary = std::env::var("BLOCKDB_OLDER").unwrap();
    let server = ProtectedServer::run_init(Shell::new(), "");
    let shell = &server.shell;
    let port = ports::reserve_with_offsets(&[0, 1]);
    let peer_address = format!("127.0.0.1:{}", server.port + 1);
    let old_binary_with_key = format!("BLOCKDB_MASTER_KEY=safe/master.key {old_binary}");
    shell.run_ok(&format!(
        "{old_binary_with_key} --db shop/data cluster init --listen 127.0.0.1:{} --peer-listen {peer_address}",
        server.port
    ));
    shell.run_ok(&format!("blockdb --db shop cluster invite 127.0.0.1:{port} --recovery safe"));

    // Only the new node can record the protections for the cluster, when it leads.
    let mut old_node_command = shell.with_folder_and_env(Command::new(&old_binary));
    old_node_command.args(["--db", "shop/data", "serve", "--certs", "shop/certs", "--auth"]);
    old_node_command.env("BLOCKDB_MASTER_KEY", "safe/master.key");
    let _old_node = ServerProcess::from_command(old_node_command);
    let _new_node = server.serve(&format!("two --join shop/127.0.0.1-{port}.invitation"));
    server.append_settings("two", &format!("[backup]\nplace = {:?}\n", shell.path("share")));
    server.retry_until_ok("blockdb --db shop cluster transfer-leader 2");
    server.retry_until_ok(&server.client_command(
        port,
        "auditor",
        "get _system protections | grep /share",
    ));
    server.retry_until_ok("blockdb --db shop cluster transfer-leader 1");
    server.run_ok_as("app", "create orders");
    server.run_ok_as("app", "insert orders '{}'");

    let verify =
        server.client_command(port, "auditor", "verify --verifier-key safe/auditor/auditor.key");
    server.retry_until_ok(&verify.replacen("blockdb", &old_binary, 1));
    server.retry_until_ok(&server.client_command(port, "operator", "backup --now"));
    shell.run_ok(&format!(
        "{old_binary_with_key} --db again restore share && {old_binary_with_key} --db again verify"
    ));
    assert_eq!(shell.run_ok(&format!("{old_binary_with_key} --db again count orders")), "1\n");
}
