//! Tests `serve` as a process (configuration, reload, shutdown), and the commands `bench` and `top`.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests look at real time and files"
)]

use std::io::{Read, Write};
use std::net::TcpStream;

use blockdb_server::{Config, ConfigSources};
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

#[test]
fn the_printed_configuration_has_the_defaults_and_can_be_read_back() {
    let shell = Shell::new();
    let printed_config = shell.run_ok("blockdb serve --print-config | tee blockdb.toml");
    let sources =
        ConfigSources { file: Some(shell.path("blockdb.toml")), ..ConfigSources::default() };
    assert_eq!(sources.load().unwrap(), Config::default());
    assert_eq!(shell.run_ok("blockdb serve --config blockdb.toml --print-config"), printed_config);
    let override_command =
        "BLOCKDB_LIMITS_CALLS_MAX=7 blockdb serve --listen [::1]:1 --print-config";
    let overridden_config = shell.run_ok(override_command);
    assert!(
        overridden_config.contains("calls_max = 7\n")
            && overridden_config.contains("listen = \"[::1]:1\"\n")
    );
}

#[test]
fn an_invalid_configuration_is_refused_before_any_file_is_created() {
    let shell = Shell::new();
    shell.write("wrong.toml", "[limits]\ncalls_max = 1\nconections_max = 2\n");
    shell.write("silent.toml", "[log]\nlevel = \"warning\"\n");
    for (arguments, expected_text) in [
        ("--listen 0.0.0.0:7420", "`blockdb serve --certs ./certs --auth`"),
        ("--listen 0.0.0.0:7420 --auth", "TLS and authentication"),
        ("--config wrong.toml", "wrong.toml line 3: unknown field `conections_max`"),
        ("--config missing.toml", "missing.toml cannot be read"),
        ("--config silent.toml", "there is no level"),
    ] {
        let output = shell.run(&format!("blockdb serve {arguments}"));
        assert_eq!(output.status, 2, "{output:?}");
        assert!(output.stderr.contains(expected_text), "{output:?}");
    }
    assert!(!shell.path("data").exists());
}

#[test]
fn serve_creates_a_database_only_in_a_folder_that_is_named() {
    let shell = Shell::new();
    // A message advised `blockdb serve`, and the database is in another folder.
    let output = shell.run("unset BLOCKDB_DB; blockdb serve --listen 127.0.0.1:0");
    assert_eq!((output.status, shell.run_ok("ls").as_str()), (4, ""), "{output:?}");
    assert!(output.stderr.contains("`blockdb --db FOLDER serve`"), "{output:?}");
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
    shell.run_ok("blockdb create events && blockdb insert events '{\"n\":1}'");
    let mut server = ServerProcess::from_command_keeping_log_format(
        shell.blockdb_command("serve --config blockdb.toml"),
    );
    let line = server.startup_log.lines().next_back().unwrap();
    assert!(line.starts_with('{') && line.contains("the server is ready"), "{line}");
    let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    stream
        .write_all(b"GET /health/live HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");

    // Commands use the folder through the server.
    shell
        .run_ok("blockdb create others --wait 120 && blockdb insert others '{\"n\":2}' --wait 120");
    assert_eq!(shell.run_ok("blockdb count others").trim(), "1");
    assert_eq!(shell.run_ok("blockdb count events").trim(), "1");

    // The old log level stays in force, so both the rejection and the next reload are logged.
    let write_config_with_level = |level: &str| {
        let log = format!("[log]\nformat = \"json\"\nlevel = \"{level}\"\n");
        shell.write("blockdb.toml", format!("[server]\nlisten = \"127.0.0.1:0\"\n{log}"));
    };
    write_config_with_level("warning");
    reload(&server);
    let line = server.await_log_line("the configuration stays as it was");
    assert!(line.contains("there is no level") && line.contains("error, warn, info"), "{line}");
    write_config_with_level("info");
    reload(&server);
    server.await_log_line("the configuration was read again");

    shell.write("blockdb.toml", "[server]\nmemory_mb = 64\n[log]\nlevel = \"warn\"\n");
    reload(&server);
    let line = server.await_log_line("next start");
    assert!(line.contains("server.listen, server.memory_mb, log.format"), "{line}");

    assert_eq!(server.terminate().code(), Some(0));
    let output = shell.run("blockdb insert events '{\"n\":2}'");
    assert!(output.status == 0 && output.stderr.is_empty(), "it was not closed: {output:?}");
}

#[test]
fn a_server_can_have_its_database_in_memory() {
    let shell = Shell::new();
    shell.write("blockdb.toml", "[server]\nlisten = \"127.0.0.1:0\"\n[log]\nformat = \"json\"\n");
    let server = ServerProcess::from_command(
        shell.blockdb_command("--db data serve --db :memory: --config blockdb.toml"),
    );
    let blockdb = format!("blockdb --db {}", server.url);
    shell.run_ok(&format!("{blockdb} create events && {blockdb} insert events '{{\"n\":1}}'"));
    assert_eq!(shell.run_ok(&format!("{blockdb} count events")).trim(), "1");
    assert_eq!(server.terminate().code(), Some(0));
    assert_eq!(shell.run_ok("ls"), "blockdb.toml\n");

    for (command, expected_text) in [
        ("count events", "ends with its command"),
        ("repair", "needs the files of a database"),
        ("serve --auth", "a server with tokens needs a folder"),
    ] {
        let output = shell.run(&format!("blockdb --db :memory: {command}"));
        assert!(output.status != 0 && output.stderr.contains(expected_text), "{output:?}");
    }
}

#[test]
fn a_server_logs_by_how_much_commit_times_are_ahead_of_the_clock() {
    let shell = Shell::new();
    // The last record in this database was written with a clock that was 100 years ahead.
    let future_time_database = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/ahead/db");
    shell.run_ok(&format!("cp -r '{future_time_database}' data"));
    let server = ServerProcess::from_command_keeping_log_format(
        shell.blockdb_command("serve --listen 127.0.0.1:0"),
    );
    let log = &server.startup_log;
    assert!(log.contains("days ahead of this machine's clock"), "{log}");
}

#[test]
fn bench_leaves_no_data_and_top_needs_a_terminal() {
    let shell = Shell::new();
    let measurements = shell.run_json("bench --seconds 0.05", 0);
    assert_eq!(measurements.len(), 5);
    for measurement in &measurements {
        assert!(measurement["records"].as_u64().unwrap() > 0, "{measurement}");
        assert!(measurement["sha256"].as_str().unwrap().ends_with(" at once)"), "{measurement}");
    }
    let written_count: u64 =
        measurements[..3].iter().map(|measurement| measurement["records"].as_u64().unwrap()).sum();
    assert!(
        measurements[4]["records"].as_u64().unwrap() >= written_count,
        "not all of it was verified"
    );
    assert_eq!(shell.run_ok("ls"), "");
    let output = shell.run("blockdb top");
    assert!(output.status == 2 && output.stderr.contains("top is for terminals"), "{output:?}");
}
