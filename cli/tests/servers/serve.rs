//! Tests `serve` as a process (configuration, reload, shutdown), and the commands `bench` and `top`.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests look at real time and files"
)]

use std::io::{Read, Write};
use std::net::TcpStream;

use blockdb_server::{Config, Sources};
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

#[test]
fn the_printed_configuration_has_the_defaults_and_can_be_read_back() {
    let shell = Shell::new();
    let printed = shell.ok("blockdb serve --print-config | tee blockdb.toml");
    let sources = Sources { file: Some(shell.path("blockdb.toml")), ..Sources::default() };
    assert_eq!(sources.load().unwrap(), Config::default());
    assert_eq!(shell.ok("blockdb serve --config blockdb.toml --print-config"), printed);
    let changed = "BLOCKDB_LIMITS_CALLS_MAX=7 blockdb serve --listen [::1]:1 --print-config";
    let changed = shell.ok(changed);
    assert!(changed.contains("calls_max = 7\n") && changed.contains("listen = \"[::1]:1\"\n"));
}

#[test]
fn an_invalid_configuration_is_refused_before_any_file_is_created() {
    let shell = Shell::new();
    shell.write("wrong.toml", "[limits]\ncalls_max = 1\nconections_max = 2\n");
    shell.write("silent.toml", "[log]\nlevel = \"warning\"\n");
    for (arguments, word) in [
        ("--listen 0.0.0.0:7420", "`blockdb serve --certs ./certs --auth`"),
        ("--listen 0.0.0.0:7420 --auth", "TLS and authentication"),
        ("--config wrong.toml", "wrong.toml line 3: unknown field `conections_max`"),
        ("--config missing.toml", "missing.toml cannot be read"),
        ("--config silent.toml", "there is no level"),
    ] {
        let ran = shell.run(&format!("blockdb serve {arguments}"));
        assert_eq!(ran.status, 2, "{ran:?}");
        assert!(ran.stderr.contains(word), "{ran:?}");
    }
    assert!(!shell.path("data").exists());
}

#[test]
fn serve_creates_a_database_only_in_a_folder_that_is_named() {
    let shell = Shell::new();
    // A message advised `blockdb serve`, and the database is in another folder.
    let ran = shell.run("unset BLOCKDB_DB; blockdb serve --listen 127.0.0.1:0");
    assert_eq!((ran.status, shell.ok("ls").as_str()), (4, ""), "{ran:?}");
    assert!(ran.stderr.contains("`blockdb --db FOLDER serve`"), "{ran:?}");
}

/// Makes the server read its configuration again.
#[cfg(unix)]
fn reload(server: &ServerProcess) {
    server.signal(blockdb_test_support::process::Signal::HUP);
}

/// On Windows, the server notices the changed file by itself.
#[cfg(windows)]
fn reload(_: &ServerProcess) {}

#[test]
fn a_server_answers_reloads_its_configuration_and_shuts_down_cleanly() {
    let shell = Shell::new();
    shell.write("blockdb.toml", "[server]\nlisten = \"127.0.0.1:0\"\n[log]\nformat = \"json\"\n");
    shell.ok("blockdb create events && blockdb insert events '{\"n\":1}'");
    let mut server =
        ServerProcess::with_own_log_format(shell.blockdb("serve --config blockdb.toml"));
    let line = server.startup_log.lines().next_back().unwrap();
    assert!(line.starts_with('{') && line.contains("the server is ready"), "{line}");
    let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    stream
        .write_all(b"GET /health/live HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    // Commands use the folder through the server.
    shell.ok("blockdb create others --wait 120 && blockdb insert others '{\"n\":2}' --wait 120");
    assert_eq!(shell.ok("blockdb count others").trim(), "1");
    assert_eq!(shell.ok("blockdb count events").trim(), "1");

    // The old log level stays in force, so both the rejection and the next reload are logged.
    let with_level = |level: &str| {
        let log = format!("[log]\nformat = \"json\"\nlevel = \"{level}\"\n");
        shell.write("blockdb.toml", format!("[server]\nlisten = \"127.0.0.1:0\"\n{log}"));
    };
    with_level("warning");
    reload(&server);
    let line = server.next_line_with("the configuration stays as it was");
    assert!(line.contains("there is no level") && line.contains("error, warn, info"), "{line}");
    with_level("info");
    reload(&server);
    server.next_line_with("the configuration was read again");

    shell.write("blockdb.toml", "[server]\nmemory_mb = 64\n[log]\nlevel = \"warn\"\n");
    reload(&server);
    let line = server.next_line_with("next start");
    assert!(line.contains("server.listen, server.memory_mb, log.format"), "{line}");

    assert_eq!(server.terminate().code(), Some(0));
    let ran = shell.run("blockdb insert events '{\"n\":2}'");
    assert!(ran.status == 0 && ran.stderr.is_empty(), "it was not closed: {ran:?}");
}

#[test]
fn a_server_can_have_its_database_in_memory() {
    let shell = Shell::new();
    shell.write("blockdb.toml", "[server]\nlisten = \"127.0.0.1:0\"\n[log]\nformat = \"json\"\n");
    let server = ServerProcess::from_command(
        shell.blockdb("--db data serve --db :memory: --config blockdb.toml"),
    );
    let blockdb = format!("blockdb --db {}", server.url);
    shell.ok(&format!("{blockdb} create events && {blockdb} insert events '{{\"n\":1}}'"));
    assert_eq!(shell.ok(&format!("{blockdb} count events")).trim(), "1");
    assert_eq!(server.terminate().code(), Some(0));
    assert_eq!(shell.ok("ls"), "blockdb.toml\n");

    for (command, word) in [
        ("count events", "ends with its command"),
        ("repair", "needs the files of a database"),
        ("serve --auth", "a server with tokens needs a folder"),
    ] {
        let ran = shell.run(&format!("blockdb --db :memory: {command}"));
        assert!(ran.status != 0 && ran.stderr.contains(word), "{ran:?}");
    }
}

#[test]
fn a_server_logs_by_how_much_commit_times_are_ahead_of_the_clock() {
    let shell = Shell::new();
    // The last record in this database was written with a clock that was 100 years ahead.
    let ahead = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/ahead/db");
    shell.ok(&format!("cp -r '{ahead}' data"));
    let server = ServerProcess::with_own_log_format(shell.blockdb("serve --listen 127.0.0.1:0"));
    let log = &server.startup_log;
    assert!(log.contains("days ahead of this machine's clock"), "{log}");
}

#[test]
fn bench_leaves_no_data_and_top_needs_a_terminal() {
    let shell = Shell::new();
    let measured = shell.json("bench --seconds 0.05", 0);
    assert_eq!(measured.len(), 5);
    for one in &measured {
        assert!(one["records"].as_u64().unwrap() > 0, "{one}");
        assert!(one["sha256"].as_str().unwrap().ends_with(" at once)"), "{one}");
    }
    let written: u64 = measured[..3].iter().map(|one| one["records"].as_u64().unwrap()).sum();
    assert!(measured[4]["records"].as_u64().unwrap() >= written, "not all of it was verified");
    assert_eq!(shell.ok("ls"), "");
    let ran = shell.run("blockdb top");
    assert!(ran.status == 2 && ran.stderr.contains("top is for terminals"), "{ran:?}");
}
