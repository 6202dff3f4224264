//! Tenants that one build has removed and created again, as the other build sees them.

use std::process::Command;

use blockdb::{Code, ConnectOptions};
use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

/// Lets `program` create the tenant `name` twice. Returns the tokens of the first and of the second one.
fn replace_tenant(shell: &Shell, program: &str, name: &str) -> [String; 2] {
    let run = |arguments: &str| shell.run_ok(&format!("'{program}' --db data {arguments}"));
    let create_with_token = |token: &str| {
        run(&format!("tenant set {name} --records 10"));
        let create =
            format!("--output table token create {name}-{token} --tenant {name} --role reader");
        run(&create).trim().to_owned()
    };
    run(&format!("create {name}.events"));
    let former = create_with_token("former");
    run(&format!("tenant remove {name}"));
    [former, create_with_token("present")]
}

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn an_earlier_server_refuses_the_tokens_of_a_removed_tenant() {
    let old_binary = std::env::var("BLOCKDB_OLDER").unwrap();
    let shell = Shell::new();
    replace_tenant(&shell, &old_binary, "old");
    let [former, present] = replace_tenant(&shell, "blockdb", "new");
    let notes = shell.run("blockdb --db data tenant list").stderr;
    assert!(notes.contains("old-former") && !notes.contains("new-former"), "{notes}");

    let address = ports::reserve_address();
    let mut command = shell.with_folder_and_env(Command::new(&old_binary));
    command.args(["--db", "data", "serve", "--auth", "--listen", &address]);
    let _server = ServerProcess::from_command(command);
    let count_with = |token: &str| {
        let db = ConnectOptions::new().token(token).connect(&format!("http://{address}"))?;
        db.collection("new.events").count()
    };
    assert_eq!(count_with(&present).unwrap(), 0);
    assert_eq!(count_with(&former).unwrap_err().code(), Code::Unauthenticated);
}
