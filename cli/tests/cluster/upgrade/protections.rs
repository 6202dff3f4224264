//! The record of the required protections, in a cluster with a node of an earlier build.
#![cfg(unix)]

use std::process::Command;

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports};

use crate::shell::Shell;
use crate::shell::guarded::Guarded;

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn an_earlier_build_leads_verifies_and_restores_a_database_with_required_protections() {
    clusters::run_alone();
    let older = std::env::var("BLOCKDB_OLDER").unwrap();
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    let port = ports::reserve_with_offsets(&[0, 1]);
    let peer = format!("127.0.0.1:{}", guarded.port + 1);
    let with_key = format!("BLOCKDB_MASTER_KEY=safe/master.key {older}");
    shell.ok(&format!(
        "{with_key} --db shop/data cluster init --listen 127.0.0.1:{} --peer-listen {peer}",
        guarded.port
    ));
    shell.ok(&format!("blockdb --db shop cluster invite 127.0.0.1:{port} --recovery safe"));

    // Only the new node can record the protections for the cluster, when it leads.
    let mut first = shell.prepare(Command::new(&older));
    first.args(["--db", "shop/data", "serve", "--certs", "shop/certs", "--auth"]);
    first.env("BLOCKDB_MASTER_KEY", "safe/master.key");
    let _first = ServerProcess::from_command(first);
    let _second = guarded.serve(&format!("two --join shop/127.0.0.1-{port}.invitation"));
    guarded.append("two", &format!("[backup]\nplace = {:?}\n", shell.path("share")));
    guarded.until_ok("blockdb --db shop cluster transfer-leader 2");
    guarded.until_ok(&guarded.client(port, "auditor", "get _system protections | grep /share"));
    guarded.until_ok("blockdb --db shop cluster transfer-leader 1");
    guarded.ok("app", "create orders");
    guarded.ok("app", "insert orders '{}'");

    let verify = guarded.client(port, "auditor", "verify --verifier-key safe/auditor/auditor.key");
    guarded.until_ok(&verify.replacen("blockdb", &older, 1));
    guarded.until_ok(&guarded.client(port, "operator", "backup --now"));
    shell.ok(&format!("{with_key} --db again restore share && {with_key} --db again verify"));
    assert_eq!(shell.ok(&format!("{with_key} --db again count orders")), "1\n");
}
