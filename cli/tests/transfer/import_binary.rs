//! Tests the import of workbooks and Parquet files. The Python tests import the files of openpyxl and pyarrow.

use crate::shell::Shell;

#[cfg(feature = "parquet")]
#[test]
fn an_export_in_parquet_is_copied_with_its_keys_but_revises_nothing() {
    let shell = Shell::new();
    shell.write("a", r#"{"id":"a","n":1,"home":{"tags":["t"]}}{"id":"b","at":{"$timestamp":"2026-03-04T09:30:00.000002Z"},"raw":{"$binary":"+/8="}}{"id":"a","n":2}"#);
    shell.run_ok(
        "blockdb import a a --key-field id --on-existing revise && blockdb export a a.parquet --all-revisions",
    );
    shell.run_ok("blockdb import b a.parquet");
    let records = |name: &str| {
        let found = shell.run_json(&format!("find {name}"), 0);
        Vec::from_iter(
            found.iter().map(|it| ["key", "revision", "document"].map(|field| it[field].clone())),
        )
    };
    assert_eq!(records("b").len(), 2);
    assert_eq!(records("b"), records("a"));
    let refusal = shell.run("blockdb import a a.parquet --on-existing revise");
    assert!(refusal.stderr.contains("cannot revise"), "{refusal:?}");
}

#[test]
fn a_damaged_workbook_is_refused() {
    let shell = Shell::new();
    shell.write("a.xls", b"\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1 and no more");
    let refusal = shell.run("blockdb import a a.xls");
    assert!(
        refusal.status == 2 && refusal.stderr.contains("not a readable workbook"),
        "{refusal:?}"
    );
}
