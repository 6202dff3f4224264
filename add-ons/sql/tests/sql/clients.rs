//! Clients that others made, with TLS and a token. They need the programs that `cargo xtask sql` installs. The sources are in
//! `tests/clients`.

use std::process::Command;

use crate::fixture::{ServerFixture, path_from_env, run_for_stdout};

/// Runs a client, and returns its output. `add_arguments` gets the number of the port.
fn run_client(
    program: impl Into<std::path::PathBuf>,
    add_arguments: impl FnOnce(&mut Command, u16),
) -> String {
    let fixture = ServerFixture::new();
    // The listener is `blockdb-sql` serving the PostgreSQL protocol in front of the fixture's server.
    let listener = fixture.start_listener(&["--certs", "certs"]);
    let mut command = fixture.command(program);
    add_arguments(command.env("PGPASSWORD", &fixture.reader_token), listener.tcp_port);
    run_for_stdout(&mut command)
}

fn connection_string(port: u16) -> String {
    format!(
        "host=127.0.0.1 port={port} user=ada dbname=blockdb sslmode=verify-full sslrootcert=certs/ca.crt"
    )
}

fn client_source_path(name: &str) -> String {
    format!("{}/tests/clients/{name}", env!("CARGO_MANIFEST_DIR"))
}

#[test]
#[ignore = "needs psql"]
fn psql_lists_describes_and_queries() {
    let output = run_client("psql", |command, port| {
        command
            .args([&connection_string(port), "-X", "-At", "-v", "ON_ERROR_STOP=1"])
            .env("LC_ALL", "C");
        for line in
            [r"\dt", r"\d events", "select state, sum(cents) from events group by 1 order by 1"]
        {
            command.args(["-c", line]);
        }
    });
    let expected = "\
public|events|table|postgres
_key|text||not null|
_seq|bigint||not null|
_time|timestamp with time zone||not null|
_revision|bigint||not null|
_actor|text|||
_transaction|text|||
at|timestamp with time zone|||
cents|bigint|||
rate|double precision|||
rush|boolean|||
ship|text|||
state|text|||
tags|text|||
user|text|||
_document|text||not null|
open|350
paid|2000
";
    assert_eq!(output, expected);
}

#[test]
#[ignore = "needs psql"]
fn psql_shows_details_and_copies() {
    let output = run_client("psql", |command, port| {
        command
            .args([&connection_string(port), "-X", "-At", "-v", "ON_ERROR_STOP=1"])
            .env("LC_ALL", "C");
        let copy = r"\copy (select _key, tags from events where rush) to pstdout csv header";
        command.args([r"\dt+", r"\d+ events", copy].into_iter().flat_map(|line| ["-c", line]));
    });
    assert!(output.starts_with("public|events|table|postgres|permanent|||\n"), "{output}");
    assert!(output.contains("\ncents|bigint||||plain|||\n"), "{output}");
    assert!(output.ends_with("_key,tags\nk0,\"[\"\"a\"\",\"\"b\"\"]\"\n"), "{output}");
}

/// Runs a function of `drivers.py`.
fn check_driver(function: &str) {
    let output = run_client(path_from_env("BLOCKDB_TEST_PYTHON"), |command, port| {
        command.args([&client_source_path("drivers.py"), &connection_string(port), function]);
    });
    assert_eq!(output, "done\n");
}

#[test]
#[ignore = "needs the packages of Python"]
fn a_pool_of_asyncpg_passes_lists_and_copies() {
    check_driver("with_asyncpg");
}

#[test]
#[ignore = "needs the packages of Python"]
fn psycopg_passes_lists_and_uses_cursors() {
    check_driver("with_psycopg");
}

#[test]
#[ignore = "needs the packages of Python"]
fn sqlalchemy_reflects_tables() {
    check_driver("with_sqlalchemy");
    check_driver("with_sqlalchemy_and_asyncpg");
}

#[test]
#[ignore = "needs the packages of Python"]
fn polars_reads_with_connectorx() {
    check_driver("with_connectorx");
}

#[test]
#[ignore = "needs the packages of Python"]
fn adbc_reads_tables_and_the_catalogue() {
    check_driver("with_adbc");
}

#[test]
#[ignore = "needs Java and the driver"]
fn jdbc_reads_metadata_and_prepared_statements() {
    let output = run_client("java", |command, port| {
        command
            .args(["-Duser.timezone=Asia/Kolkata", "-cp"])
            .arg(path_from_env("BLOCKDB_TEST_JDBC"));
        let options = "sslmode=verify-full&sslrootcert=certs/ca.crt";
        command.args([
            client_source_path("Jdbc.java"),
            format!("jdbc:postgresql://127.0.0.1:{port}/blockdb?{options}"),
        ]);
    });
    assert_eq!(output, "done\n");
}

#[test]
#[ignore = "needs pandas"]
fn pandas_reads_frames() {
    let output = run_client(path_from_env("BLOCKDB_TEST_PYTHON"), |command, port| {
        command.args([client_source_path("frames.py"), connection_string(port)]);
    });
    assert_eq!(output, "done\n");
}

#[test]
#[ignore = "needs the program in Go"]
fn the_statements_of_grafana_are_answered() {
    let output = run_client(path_from_env("BLOCKDB_TEST_GRAFANA"), |command, port| {
        command.arg(connection_string(port));
    });
    let driver_output = "\
version:INT4 | 1600
extversion:TEXT
table:TEXT | events
column:TEXT type:TEXT | _key text | _seq bigint | _time timestamp with time zone | _revision bigint \
| _actor text | _transaction text | at timestamp with time zone | cents bigint | rate double precision \
| rush boolean | ship text | state text | tags text | \"user\" text | _document text
time:NUMERIC metric:TEXT sum:NUMERIC | 1772323200 paid 2000 | 1772409600 open 300
time:TIMESTAMPTZ cents:INT8 | 2026-03-02T08:00:00.25Z 300
";
    let panel_output = "SELECT 2 [[1772323200 paid 2000] [1772409600 open 300]]\n";
    assert_eq!(output, format!("{driver_output}{driver_output}{panel_output}"));
}
