//! A single server that starts with fewer settings than its database requires. A protection is a safeguard,
//! such as tokens or backups, that a server must not turn off by accident.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test")]

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use crate::shell::Shell;
use crate::shell::protected_server::ProtectedServer;

/// The text of an alert of the server without TLS on `port`. Empty if it is not raised.
fn alert_detail(shell: &Shell, port: u16, name: &str) -> String {
    let health =
        shell.run_ok(&format!("curl -s --noproxy '*' http://127.0.0.1:{port}/health/ready"));
    let health: serde_json::Value = serde_json::from_str(&health).unwrap();
    let found = health["alerts"].as_array().unwrap().iter().find(|alert| alert["alert"] == name);
    found.map_or(String::new(), |alert| alert["detail"].as_str().unwrap().to_owned())
}

fn serve(shell: &Shell, port: u16, settings: &str) -> ServerProcess {
    configure(shell, settings);
    ServerProcess::from_command(
        shell.blockdb_command(&format!(
            "--db data serve --config own.toml --listen 127.0.0.1:{port}"
        )),
    )
}

fn configure(shell: &Shell, settings: &str) {
    shell.write("next.toml", format!("[health]\ninterval_ms = 100\n{settings}"));
    shell.run_ok("mv next.toml own.toml");
}

#[test]
fn the_database_of_init_keeps_its_tokens_and_jobs_without_its_settings() {
    let ProtectedServer { shell, port } = &ProtectedServer::run_init(Shell::new(), "");
    let mut command =
        shell.blockdb_command(&format!("--db shop/data serve --listen 127.0.0.1:{port}"));
    command.env("BLOCKDB_MASTER_KEY", "safe/master.key");
    let _server = ServerProcess::from_command(command);
    let client = format!("blockdb --db http://127.0.0.1:{port}");
    assert!(shell.run(&format!("{client} create orders")).stderr.contains("unauthenticated"));
    let output =
        shell.run(&format!("{client} --token-file safe/tokens/operator.token backup --now"));
    assert!(output.status == 0 && output.stderr.contains("shop/backup"), "{output:?}");
    wait::until("a checkpoint is published", || !shell.run_ok("ls shop/checkpoints").is_empty());
}

#[test]
fn another_database_adopts_its_settings_and_raises_the_alert_until_they_are_given_up() {
    let shell = Shell::new();
    let port = ports::reserve();
    let full_settings =
        format!("[auth]\nrequired = true\n[backup]\nplace = {:?}\n", shell.path("backup"));
    assert!(serve(&shell, port, &full_settings).terminate().success());

    let server = serve(&shell, port, "[server]\ngive_up = [\"tokens\"]\n");
    shell.run_ok(&format!("blockdb --db {} create orders", server.url));
    let text = alert_detail(&shell, port, "protection");
    assert!(text.contains("backups: backup.place is missing"), "{text}");

    configure(&shell, "[server]\ngive_up = [\"tokens\", \"backup\"]\n");
    wait::until("the mistake is reported", || {
        alert_detail(&shell, port, "settings").contains("backups")
    });
    configure(&shell, "[server]\ngive_up = [\"tokens\", \"backups\"]\n");
    wait::until("both alerts end", || {
        ["protection", "settings"].iter().all(|name| alert_detail(&shell, port, name).is_empty())
    });
    assert!(server.terminate().success());
    let count_events_command = r#"blockdb --db data count _audit '{"operation": "give_up_protection", "outcome": "done"}'"#;
    assert_eq!(shell.run_ok(count_events_command), "2\n");

    let _server = serve(&shell, port, "");
    assert_eq!(alert_detail(&shell, port, "protection"), "");
}

#[test]
fn a_missing_signing_key_raises_the_alert_and_is_used_when_it_returns() {
    let shell = Shell::new();
    let port = ports::reserve();
    shell.run_ok("blockdb --db data create orders && mv data/global_metadata/keys .");
    let server = serve(&shell, port, "");
    assert!(alert_detail(&shell, port, "protection").contains("nothing is signed"));
    shell.run_ok(&format!(
        "blockdb --db {} insert orders '{{}}' && mv keys data/global_metadata",
        server.url
    ));
    wait::until("the alert ends", || alert_detail(&shell, port, "protection").is_empty());
    shell.run_ok(&format!("blockdb --db {} checkpoint orders", server.url));
}

#[test]
fn a_check_that_hangs_raises_the_alert_until_it_ends() {
    let shell = Shell::new();
    let port = ports::reserve();
    let keys = "data/global_metadata/keys";
    shell.run_ok(&format!("blockdb create orders && mv {keys} ."));
    let _server = serve(&shell, port, "");

    // Opening a pipe without a writer hangs, like opening a file on a lost mount.
    shell.run_ok(&format!(
        "mkdir -p {keys} && mkfifo pipe && for name in $(ls keys); do ln pipe {keys}/$name; done"
    ));
    wait::until("the alert has the new and the earlier cause", || {
        let text = alert_detail(&shell, port, "protection");
        text.contains("does not respond") && text.contains("nothing is signed")
    });
    shell.run_ok(&format!("mv keys/* {keys} && : <> pipe"));
    wait::until("the alert ends", || alert_detail(&shell, port, "protection").is_empty());
}

#[test]
fn an_earlier_key_replaces_a_lost_one_only_on_request() {
    let shell = Shell::new();
    shell.run_ok("blockdb create orders && blockdb verifier-key > first.key && blockdb key rotate");
    assert!(shell.run("blockdb key rotate --lost").stderr.contains("is not lost"));
    shell.run_ok("blockdb insert orders '{}' && rm data/global_metadata/keys/*-2.key");
    assert!(shell.run("blockdb key rotate").stderr.contains("key rotate --lost"));
    shell.run_ok("blockdb key rotate --lost > third.key && blockdb insert orders --key o-2 '{}'");
    shell.run_ok(
        "blockdb prove orders o-2 -o receipt && blockdb check receipt --verifier-key third.key",
    );
    shell.run_ok("blockdb verify --verifier-key first.key");
}
