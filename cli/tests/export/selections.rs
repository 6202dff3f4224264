//! The options that choose the records of an export.

use serde_json::json;

use super::records;
use super::shell::Shell;

/// Ann has become Anna, and Bo has ended.
fn fill(shell: &Shell) {
    shell.write("monday.csv", "id,name\n1,Ann\n2,Bo\n3,Cy\n");
    shell.write("tuesday.csv", "id,name\n1,Anna\n3,Cy\n");
    for day in ["monday", "tuesday"] {
        shell.ok(&format!(
            "blockdb import a {day}.csv --key-field id --on-existing revise --mark-missing"
        ));
    }
}

#[test]
fn an_export_has_the_newest_state_an_earlier_one_a_period_or_the_matches_of_a_filter() {
    for shell in [Shell::new(), Shell::served()] {
        fill(&shell);
        let seq = shell.json("get a 3", 0)[0]["seq"].take();
        for (options, expected) in [
            ("", "Ann Bo Cy Anna Bo"),
            ("--newest", "Cy Anna"),
            (&*format!("--as-of-seq {seq}"), "Ann Bo Cy"),
            (&*format!("--newest --until {seq}"), "Ann Bo Cy"),
            ("--as-of 2999-01-01T00:00:00Z", "Cy Anna"),
            ("--filter '{\"id\":1}'", "Ann Anna"),
            ("--filter '{\"id\":1}' --newest --since 1h", "Anna"),
            ("--filter '{\"$revision\":2}' --since yesterday", "Anna Bo"),
            ("--until yesterday", ""),
            ("--since 2999-01-01 --newest", ""),
        ] {
            let table = shell.ok(&format!("blockdb export a --format csv --documents {options}"));
            let names: Vec<&str> =
                table.lines().skip(1).map(|row| row.split(',').nth(1).unwrap()).collect();
            assert_eq!(names.join(" "), expected, "{options}");
        }
        let ran = shell.run("blockdb export a --filter '{\"nmae\":\"Cy\"}'");
        assert!(
            ran.stderr.contains("no record matches") && ran.stderr.contains("\"nmae\""),
            "{ran:?}"
        );
    }
}

#[test]
fn the_newest_state_fills_a_new_collection_and_keeps_it_up_to_date() {
    let shell = Shell::new();
    fill(&shell);
    let copy = || {
        shell.ok("blockdb export a --newest | blockdb import b - --on-existing revise");
        records(&shell.ok("blockdb export b"))
    };
    let record = |id: u64, revision: u64, name: &str| {
        [json!(id.to_string()), json!(revision), json!({ "id": id, "name": name })]
    };
    let mut expected = vec![record(3, 1, "Cy"), record(1, 1, "Anna")];
    assert_eq!(copy(), expected);
    assert_eq!(copy(), expected);
    shell.ok("blockdb put a 1 '{\"id\":1,\"name\":\"Anne\"}'");
    expected.push(record(1, 2, "Anne"));
    assert_eq!(copy(), expected);
}

#[test]
fn a_table_has_the_revision_and_the_transaction_of_each_record() {
    let shell = Shell::new();
    fill(&shell);
    let transaction = shell.json("get a 1", 0)[0]["transaction"].take();
    let table =
        shell.ok("blockdb export a --newest --format csv --fields '$revision,$transaction,$actor'");
    assert!(table.ends_with(&format!("\n2,{},\n", transaction.as_str().unwrap())), "{table}");
}
