//! Runs `blockdb monitor` against servers that stop, forget, remove and rewrite. The copy of a monitor is
//! the backup that it keeps with `--copy`.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, which looks at files and sockets itself"
)]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::{JoinHandle, spawn};

use blockdb::{Code, ConnectOptions};
use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;
use serde_json::Value;

use crate::shell::{CommandOutput, Shell};

/// A database with three records, and its verifier key in `auditor.key`.
fn events_database() -> Shell {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    for number in 1..4 {
        shell.run_ok(&format!("blockdb insert events --key e-{number} '{{\"n\":{number}}}'"));
    }
    shell.run_ok("blockdb verifier-key > auditor.key");
    shell
}

fn serve(shell: &Shell) -> ServerProcess {
    ServerProcess::start(&shell.path(""), "127.0.0.1:0")
}

fn run_monitor(shell: &Shell, url: &str, options: &str) -> CommandOutput {
    let line = format!("blockdb monitor {url} --verifier-key auditor.key --once --folder seen");
    shell.run(&format!("{line} {options}"))
}

#[test]
fn a_second_history_is_an_alarm_with_both_signed_notes_for_the_monitor_and_for_a_client() {
    let shell = events_database();
    shell.run_ok("cp -r data other");
    shell.run_ok("blockdb insert events --key e-4 '{\"n\":4}'");
    let verified_read = |url: &str| {
        let options =
            ConnectOptions::new().verifier_key(shell.path("auditor.key").to_str().unwrap());
        let db = options.state(shell.path("client.state")).connect(url).unwrap();
        db.collection("events").get_verified("e-4")
    };

    let server = serve(&shell);
    let output = run_monitor(&shell, &server.url, "");
    assert!(output.status == 0 && output.stderr.contains("1 logs are verified"), "{output:?}");
    verified_read(&server.url).unwrap();
    server.terminate();

    shell.run_ok("mv data genuine && mv other data");
    for number in 4..7 {
        shell.run_ok(&format!("blockdb insert events --key e-{number} '{{\"n\":-{number}}}'"));
    }
    let server = serve(&shell);
    let output = run_monitor(&shell, &server.url, "");
    assert!(output.status == 3 && output.stderr.contains("checkpoints.evidence-1"), "{output:?}");
    let evidence = String::from_utf8(shell.read("seen/checkpoints.evidence-1")).unwrap();
    assert_eq!(evidence.lines().filter(|line| line.starts_with("checkpoint ")).count(), 2);
    let error = verified_read(&server.url).unwrap_err();
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
    assert!(shell.path("client.state.evidence-1").exists());
    server.terminate();

    // The genuine history again does not quiet the monitor.
    shell.run_ok("mv data other && mv genuine data");
    let server = serve(&shell);
    assert_eq!(run_monitor(&shell, &server.url, "").status, 3);
    assert_eq!(run_monitor(&shell, &server.url, "--acknowledge").status, 0);
}

#[test]
fn a_server_that_was_rolled_back_is_an_alarm() {
    let shell = events_database();
    shell.run_ok("cp -r data old");
    shell.run_ok("blockdb insert events --key e-4 '{\"n\":4}'");
    let server = serve(&shell);
    assert_eq!(run_monitor(&shell, &server.url, "").status, 0);
    server.terminate();
    shell.run_ok("mv data new && mv old data");
    let server = serve(&shell);
    let output = run_monitor(&shell, &server.url, "");
    assert!(output.status == 3 && output.stderr.contains("rollback"), "{output:?}");
    assert!(shell.path("seen/checkpoints.evidence-1").exists());
}

/// Answers one request for each status, and returns the messages.
pub fn start_webhook(statuses: &'static [&'static str]) -> (String, JoinHandle<Vec<Value>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/alarms", listener.local_addr().unwrap());
    let handle_request = |mut stream: TcpStream, status: &str| {
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let mut length = 0;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).unwrap();
            let line = line.trim().to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
            if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        let head = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        serde_json::from_slice(&body).unwrap()
    };
    let serve = move || {
        statuses.iter().map(|status| handle_request(listener.accept().unwrap().0, status)).collect()
    };
    (url, spawn(serve))
}

#[test]
fn a_stopped_server_is_an_alarm_that_the_webhook_gets_as_soon_as_it_works() {
    let shell = events_database();
    let server = ServerProcess::start(&shell.path(""), &ports::reserve_address());
    let url = server.url.clone();
    assert_eq!(run_monitor(&shell, &url, "").status, 0);
    server.terminate();
    let output = run_monitor(&shell, &url, "");
    assert!(
        output.status == 1 && !output.stderr.contains(" alarm: "),
        "it is not patient: {output:?}"
    );

    let (webhook_url, webhook_thread) =
        start_webhook(&["500 Internal Server Error", "204 No Content"]);
    let options = format!("--patience 0 --webhook {webhook_url}");
    for _ in 0..3 {
        let output = run_monitor(&shell, &url, &options);
        assert!(output.status == 4 && output.stderr.contains("the server, since 20"), "{output:?}");
    }
    let messages = webhook_thread.join().unwrap();
    assert_eq!((messages.len(), &messages[0]), (2, &messages[1]));
    assert!(messages[0]["kind"] == "absence" && messages[0]["server"] == url.as_str());

    let server = serve(&shell);
    assert_eq!(run_monitor(&shell, &server.url, "").status, 0);
}

#[test]
fn a_removed_collection_is_an_alarm_unless_it_is_ignored() {
    let shell = events_database();
    shell.run_ok("blockdb create orders && blockdb insert orders '{}'");
    let server = serve(&shell);
    assert_eq!(run_monitor(&shell, &server.url, "").status, 0);
    shell.run_ok(&format!("blockdb --db {} drop orders --yes", server.url));
    let output = run_monitor(&shell, &server.url, "--patience 0");
    assert!(
        output.status == 4 && output.stderr.contains("does not show the collection"),
        "{output:?}"
    );
    assert_eq!(run_monitor(&shell, &server.url, "--ignore orders").status, 0);
}

#[test]
fn the_copy_of_a_monitor_is_a_backup_with_the_same_logs() {
    let shell = events_database();
    shell.run_ok("blockdb create gone && blockdb insert gone '{}' && blockdb drop gone --yes");
    shell
        .run_ok("blockdb create people --revisions && blockdb put people p-1 '{\"name\":\"Ada\"}'");
    let server = serve(&shell);
    let output = run_monitor(&shell, &server.url, "--copy copy");
    assert_eq!(output.status, 0, "{output:?}");
    let on_server = |command: &str| shell.run_ok(&format!("blockdb --db {} {command}", server.url));
    on_server("put people p-1 '{\"name\":\"Ada Lovelace\"}'");
    on_server("put people p-2 '{\"name\":\"Alan\"}'");
    on_server("erase people p-2 --reason 'test of erasures' --yes");
    on_server("create orders");
    on_server("insert orders --key o-1 '{\"n\":1}'");
    let output = run_monitor(&shell, &server.url, "--copy copy");
    assert_eq!(output.status, 0, "{output:?}");
    on_server("checkpoint people > people.checkpoint");

    shell.run_ok("blockdb --db again restore copy");
    for name in ["events", "people", "orders"] {
        let export = format!("export {name}");
        assert_eq!(shell.run_ok(&format!("blockdb --db again {export}")), on_server(&export));
    }
    let verify = "verify --verifier-key auditor.key --against people.checkpoint";
    shell.verify_unsigned(&format!("blockdb --db again {verify}"));
}

/// Stores a marked text in each of these collections, without compression.
fn insert_marker_texts(shell: &Shell, names: &[&str]) {
    for name in names {
        shell
            .run_ok(&format!("blockdb create {name} && blockdb configure {name} compression=none"));
        shell.run_ok(&format!("blockdb insert {name} --key k '{{\"text\":\"marked-{name}\"}}'"));
    }
}

/// The marked texts in the files of the copy.
fn marker_texts_in_copy(shell: &Shell) -> String {
    let files = shell.files("copy");
    let is_found = |text: &&str| {
        files.iter().any(|(_, bytes)| bytes.windows(text.len()).any(|it| it == text.as_bytes()))
    };
    let texts = ["marked-erased", "marked-kept", "marked-purged"];
    texts.into_iter().filter(is_found).collect::<Vec<_>>().join(" ") + "\n"
}

#[test]
fn erased_and_purged_documents_leave_the_files_of_the_copy() {
    let shell = events_database();
    insert_marker_texts(&shell, &["kept", "erased", "purged"]);
    let server = serve(&shell);
    let on_server = |command: &str| shell.run_ok(&format!("blockdb --db {} {command}", server.url));
    assert_eq!(run_monitor(&shell, &server.url, "--copy copy").status, 0);
    assert_eq!(marker_texts_in_copy(&shell), "marked-erased marked-kept marked-purged\n");
    on_server("erase erased k --reason 'request 17' --yes");
    // The copy never gets the last block of this log.
    on_server("insert purged '{}'");
    on_server("drop purged --purge --yes");
    for _ in 0..2 {
        let output = run_monitor(&shell, &server.url, "--copy copy --ignore purged");
        assert_eq!(output.status, 0, "{output:?}");
        assert_eq!(marker_texts_in_copy(&shell), "marked-kept\n");
    }
    shell.run_ok("blockdb --db again restore copy && blockdb --db again verify kept");
    assert_eq!(shell.run_ok("blockdb --db again export kept"), on_server("export kept"));
}

#[test]
fn a_monitor_with_a_master_key_encrypts_its_copy() {
    let shell = events_database();
    insert_marker_texts(&shell, &["kept", "erased"]);
    shell.run_ok("blockdb key master > master.key");
    let server = serve(&shell);
    let on_server = |command: &str| shell.run_ok(&format!("blockdb --db {} {command}", server.url));
    let blockdb_with_key = "BLOCKDB_MASTER_KEY=master.key blockdb";
    let options = "--verifier-key auditor.key --once --folder seen --copy copy";
    let run_round_with_key =
        || shell.run_ok(&format!("{blockdb_with_key} monitor {} {options}", server.url));
    // The copy is begun without a key.
    assert_eq!(run_monitor(&shell, &server.url, "--copy copy").status, 0);
    assert_eq!(marker_texts_in_copy(&shell), "marked-erased marked-kept\n");
    run_round_with_key();
    assert_eq!(marker_texts_in_copy(&shell), "\n");
    on_server("insert kept '{\"text\":\"marked-kept\"}'");
    on_server("erase erased k --reason 'request 17' --yes");
    run_round_with_key();
    assert_eq!(marker_texts_in_copy(&shell), "\n");
    let output = run_monitor(&shell, &server.url, "--copy copy");
    assert!(output.status != 0 && output.stderr.contains("BLOCKDB_MASTER_KEY"), "{output:?}");

    shell.run_ok(&format!(
        "{blockdb_with_key} --db again restore copy && {blockdb_with_key} --db again verify"
    ));
    for export in ["export kept", "export erased"] {
        assert_eq!(
            shell.run_ok(&format!("{blockdb_with_key} --db again {export}")),
            on_server(export)
        );
    }
}

#[test]
fn wrong_usage_and_a_damaged_memory_are_refused_at_once() {
    let shell = events_database();
    let address = ports::reserve_address();
    let url = format!("http://{address}");
    let output = run_monitor(&shell, &address, "");
    assert!(output.status == 2 && output.stderr.contains("http://"), "{output:?}");
    let output = shell.run(&format!("blockdb monitor {url} --verifier-key missing.key --once"));
    assert!(output.status == 2 && output.stderr.contains("missing.key"), "{output:?}");
    shell.run_ok("mkdir seen");
    shell.write("seen/monitor.json", "{\"version\":1");
    let output = run_monitor(&shell, &url, "");
    assert!(output.status == 3 && output.stderr.contains("monitor.json"), "{output:?}");
    shell.write("seen/monitor.json", "{\"version\":2}");
    let output = run_monitor(&shell, &url, "");
    assert!(output.status == 1 && output.stderr.contains("newer version"), "{output:?}");
}

#[cfg(unix)]
#[test]
fn a_monitor_that_cannot_read_its_state_does_not_start_with_an_empty_one() {
    let shell = events_database();
    let server = serve(&shell);
    // The link points to itself, so even root cannot read it.
    shell.run_ok("mkdir seen && ln -s monitor.json seen/monitor.json");
    let output = run_monitor(&shell, &server.url, "");
    assert!(
        output.status != 0 && output.stderr.contains("monitor.json cannot be read"),
        "{output:?}"
    );
}
