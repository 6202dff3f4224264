//! PostgreSQL followers of both builds continue one history, before and after this build has reserved
//! their collections against other writers.
#![cfg(unix)]

use std::process::Command;

use blockdb_test_support::postgres::PostgresServer as Postgres;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use crate::shell::Shell;

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn followers_of_both_builds_continue_one_history() {
    let shell = Shell::new();
    let old_binary = std::env::var("BLOCKDB_OLDER").unwrap();
    if shell.run(&format!("'{old_binary}' compare --help")).status != 0 {
        return;
    }
    let postgres = Postgres::start();
    postgres.psql("CREATE TABLE t (id int PRIMARY KEY)");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let blockdb = format!("blockdb --db {}", server.url);
    let new_binary = env!("CARGO_BIN_EXE_blockdb");
    for (id, program) in
        [&*old_binary, new_binary, &*old_binary, new_binary].into_iter().enumerate()
    {
        postgres.psql(&format!("INSERT INTO t VALUES ({id})"));
        let mut command = Command::new(program);
        command.args(["--db", &server.url, "follow", &postgres.url(), "--tables", "t"]);
        let follower = ServerProcess::spawn(command);
        wait::until("the row is stored", || {
            shell.run(&format!("{blockdb} get t {id}")).status == 0
        });
        shell.run_ok(&format!("{blockdb} compare {}", postgres.url()));
        assert!(follower.terminate().success());
    }
    assert!(shell.run(&format!("{blockdb} put t 9 '{{}}'")).stderr.contains("permission_denied"));
    shell.run_ok(&format!("{blockdb} verify"));
}
