//! One statement on the command line, for a server or a folder.

use blockdb::{Db, doc};

use crate::site::{Port, Site, given, printed, rows};

#[test]
fn results_are_printed_as_table_json_or_csv() {
    let site = Site::new();
    site.fill("odd", &[r#"{"t": "=1+1", "n": -1}"#, r#"{"t": "a,\"b\"\n\u001b"}"#, r#"{"t": ""}"#]);
    std::fs::write(site.path("reader.token"), &site.reader).unwrap();
    let sql =
        |words: &[&str]| printed(site.sql().args(["--token-file", "reader.token"]).args(words));
    let query = "select t, n from odd order by _key";
    assert_eq!(sql(&[query]), "=1+1\t-1\na,\"b\"\\n\\u{1b}\t\n\t\n");
    assert_eq!(sql(&["--csv", query]), "t,n\n'=1+1,-1\n\"a,\"\"b\"\"\n\u{1b}\",\n\"\",\n");
    assert_eq!(
        sql(&["--output", "json", "select sum(cents), sum(rate), min(at), null as n from events"]),
        "{\"sum\":2350,\"sum_2\":4.0,\"min\":\"2026-03-01T10:00:00Z\",\"n\":null}\n"
    );
}

#[test]
fn failures_have_the_codes_and_exit_statuses_of_the_command() {
    let site = Site::new();
    for (token, statement, code, status) in [
        (site.reader.as_str(), "select * from nothing", "collection_not_found", 4),
        (&site.reader, "selec", "invalid_argument", 2),
        (&site.reader, "drop table events", "read_only", 1),
        ("", "select * from events", "unauthenticated", 1),
    ] {
        let mut command = site.sql();
        let ran = command
            .env("BLOCKDB_TOKEN", token)
            .args(["--output=json", statement])
            .output()
            .unwrap();
        let error: serde_json::Value = serde_json::from_slice(&ran.stderr).unwrap();
        assert_eq!(
            (error["code"].as_str(), ran.status.code()),
            (Some(code), Some(status)),
            "{error}"
        );
    }
}

#[test]
fn a_folder_is_read_while_others_write_to_it() {
    let folder = tempfile::tempdir().unwrap();
    let program = |path: std::path::PathBuf| crate::site::command(path, folder.path());
    let blockdb =
        |line: &str| printed(program(given("BLOCKDB_TEST_COMMAND")).args(line.split(' ')));
    let sql = || program(env!("CARGO_BIN_EXE_blockdb-sql").into());
    assert_eq!(sql().arg("select 1").output().unwrap().status.code(), Some(4));
    blockdb("create notes");
    blockdb(r#"insert notes {"n":1}"#);
    assert_eq!(printed(sql().arg("select sum(n) from notes")), "1\n");

    let port = Port::start(&mut sql());
    let mut client = port.connect("").unwrap();
    assert_eq!(rows(&mut client, "select sum(n) from notes"), ["1"]);
    blockdb(r#"insert notes {"n":2}"#);
    assert_eq!(rows(&mut client, "select sum(n) from notes"), ["3"]);
}

#[test]
fn a_shared_folder_has_all_acknowledged_writes() {
    let site = Site::new();
    let sql = || {
        let mut command = site.command(env!("CARGO_BIN_EXE_blockdb-sql"));
        command.args(["--db", "data"]);
        command
    };
    let port = Port::start(&mut sql());
    let mut client = port.connect("").unwrap();
    let count = "select count(*), sum(cents) from events";
    assert_eq!(rows(&mut client, count), ["5|2350"]);
    site.db.collection("events").insert(doc! { "cents": 1 }).unwrap();
    assert_eq!(rows(&mut client, count), ["6|2351"]);
    let ran = sql().arg(count).output().unwrap();
    assert_eq!((&ran.stdout[..], &ran.stderr[..]), (&b"6\t2351\n"[..], &b""[..]));
}

#[test]
fn a_note_says_that_records_of_an_unshared_folder_can_be_missing() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    db.create_collection("notes", Default::default()).unwrap();
    let mut sql = crate::site::command(env!("CARGO_BIN_EXE_blockdb-sql"), folder.path());
    let ran = sql.args(["--db", "data", "select 1"]).output().unwrap();
    let note = String::from_utf8(ran.stderr).unwrap();
    assert!(ran.status.success() && note.contains("only records in closed blocks"), "{note}");
}
