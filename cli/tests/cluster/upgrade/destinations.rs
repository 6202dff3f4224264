//! An earlier build uses a folder with a disk reserve, and follows the links of this one to the newest backup.
#![cfg(unix)]

use crate::shell::Shell;
use crate::shell::protected_server::ProtectedServer;

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn an_earlier_build_restores_the_successor_of_a_destination_and_opens_a_folder_with_a_reserve() {
    let old_binary = std::env::var("BLOCKDB_OLDER").unwrap();
    let old_binary = format!("BLOCKDB_MASTER_KEY=safe/master.key '{old_binary}'");
    let protected = ProtectedServer::run_init(Shell::new(), "");
    let shell = &protected.shell;
    let serve_and_back_up = || {
        let server = protected.serve("shop");
        protected.run_ok_as("operator", "backup --now");
        assert!(server.terminate().success());
    };
    shell.run_ok("blockdb --db shop create orders");
    let good = shell.run_json("--db shop insert orders --key good '{}'", 0);
    shell.run_ok("blockdb --db shop insert orders --key bad '{}'");
    serve_and_back_up();
    shell.run_ok(&format!("test -f shop/data/reserve && {old_binary} --db shop/data verify"));

    let time = good[0]["timestamp"].as_str().unwrap();
    shell.run_ok("rm -r shop/data");
    shell.run_ok(&format!(
        "blockdb --db shop restore shop/backup --recovery safe --replace --at {time}"
    ));
    shell.run_ok(&format!("{old_binary} --db shop/data insert orders --key after '{{}}'"));
    serve_and_back_up();

    // Builds without `--replace` know no links.
    let knows_links = shell.run_ok(&format!("{old_binary} restore --help")).contains("--replace");
    let address = if knows_links { "shop/backup" } else { "shop/backup/restore-*" };
    shell.run_ok(&format!("{old_binary} --db again restore {address}"));
    let records = shell.run_ok(&format!("{old_binary} --db again export orders"));
    assert!(records.contains("\"after\"") && !records.contains("\"bad\""), "{records}");
}
