//! One statement on the command line, for a server or a folder.

use blockdb::{Db, doc};

use crate::fixture::{ServerFixture, SqlListener, path_from_env, query_rows, run_for_stdout};

#[test]
fn results_are_printed_as_table_json_or_csv() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents(
        "odd",
        &[r#"{"t": "=1+1", "n": -1}"#, r#"{"t": "a,\"b\"\n\u001b"}"#, r#"{"t": ""}"#],
    );
    std::fs::write(fixture.path("reader.token"), &fixture.reader_token).unwrap();
    let run_sql = |arguments: &[&str]| {
        run_for_stdout(fixture.sql_command().args(["--token-file", "reader.token"]).args(arguments))
    };
    let query = "select t, n from odd order by _key";
    assert_eq!(run_sql(&[query]), "=1+1\t-1\na,\"b\"\\n\\u{1b}\t\n\t\n");
    assert_eq!(run_sql(&["--csv", query]), "t,n\n'=1+1,-1\n\"a,\"\"b\"\"\n\u{1b}\",\n\"\",\n");
    assert_eq!(
        run_sql(&[
            "--output",
            "json",
            "select sum(cents), sum(rate), min(at), null as n from events"
        ]),
        "{\"sum\":2350,\"sum_2\":4.0,\"min\":\"2026-03-01T10:00:00Z\",\"n\":null}\n"
    );
}

#[test]
fn failures_have_the_codes_and_exit_statuses_of_the_command() {
    let fixture = ServerFixture::new();
    for (token, statement, code, status) in [
        (fixture.reader_token.as_str(), "select * from nothing", "collection_not_found", 4),
        (&fixture.reader_token, "selec", "invalid_argument", 2),
        (&fixture.reader_token, "drop table events", "read_only", 1),
        ("", "select * from events", "unauthenticated", 1),
    ] {
        let mut command = fixture.sql_command();
        let output = command
            .env("BLOCKDB_TOKEN", token)
            .args(["--output=json", statement])
            .output()
            .unwrap();
        let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
        assert_eq!(
            (error["code"].as_str(), output.status.code()),
            (Some(code), Some(status)),
            "{error}"
        );
    }
}

#[test]
fn a_folder_is_read_while_others_write_to_it() {
    let folder = tempfile::tempdir().unwrap();
    let program = |path: std::path::PathBuf| crate::fixture::isolated_command(path, folder.path());
    let blockdb = |line: &str| {
        run_for_stdout(program(path_from_env("BLOCKDB_TEST_COMMAND")).args(line.split(' ')))
    };
    let sql = || program(env!("CARGO_BIN_EXE_blockdb-sql").into());
    assert_eq!(sql().arg("select 1").output().unwrap().status.code(), Some(4));
    blockdb("create notes");
    blockdb(r#"insert notes {"n":1}"#);
    assert_eq!(run_for_stdout(sql().arg("select sum(n) from notes")), "1\n");

    let listener = SqlListener::start(&mut sql());
    let mut client = listener.connect("").unwrap();
    assert_eq!(query_rows(&mut client, "select sum(n) from notes"), ["1"]);
    blockdb(r#"insert notes {"n":2}"#);
    assert_eq!(query_rows(&mut client, "select sum(n) from notes"), ["3"]);
}

#[test]
fn a_shared_folder_has_all_acknowledged_writes() {
    let fixture = ServerFixture::new();
    let sql = || {
        let mut command = fixture.command(env!("CARGO_BIN_EXE_blockdb-sql"));
        command.args(["--db", "data"]);
        command
    };
    let listener = SqlListener::start(&mut sql());
    let mut client = listener.connect("").unwrap();
    let count = "select count(*), sum(cents) from events";
    assert_eq!(query_rows(&mut client, count), ["5|2350"]);
    fixture.db.collection("events").insert(doc! { "cents": 1 }).unwrap();
    assert_eq!(query_rows(&mut client, count), ["6|2351"]);
    let output = sql().arg(count).output().unwrap();
    assert_eq!((&output.stdout[..], &output.stderr[..]), (&b"6\t2351\n"[..], &b""[..]));
}

#[test]
fn a_query_has_the_acknowledged_records_of_an_unshared_folder() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    db.create_collection("notes", Default::default()).unwrap().insert(doc! { "n": 1 }).unwrap();
    let mut sql =
        crate::fixture::isolated_command(env!("CARGO_BIN_EXE_blockdb-sql"), folder.path());
    let output = sql.args(["--db", "data", "select count(*) from notes"]).output().unwrap();
    assert_eq!((&output.stdout[..], &output.stderr[..]), (&b"1\n"[..], &b""[..]));
}
