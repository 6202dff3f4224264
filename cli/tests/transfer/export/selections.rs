//! The options that choose the records of an export.

use serde_json::json;

use super::parse_export;
use crate::shell::Shell;

/// Ann has become Anna, and Bo is soft-deleted.
fn import_two_days(shell: &Shell) {
    shell.write("monday.csv", "id,name\n1,Ann\n2,Bo\n3,Cy\n");
    shell.write("tuesday.csv", "id,name\n1,Anna\n3,Cy\n");
    for day in ["monday", "tuesday"] {
        shell.run_ok(&format!(
            "blockdb import a {day}.csv --key-field id --on-existing revise --mark-missing"
        ));
    }
}

#[test]
fn an_export_has_the_newest_state_an_earlier_one_a_period_or_the_matches_of_a_filter() {
    for shell in [Shell::new(), Shell::with_server()] {
        import_two_days(&shell);
        let seq = shell.run_json("get a 3", 0)[0]["seq"].take();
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
            let table =
                shell.run_ok(&format!("blockdb export a --format csv --documents {options}"));
            let names: Vec<&str> =
                table.lines().skip(1).map(|row| row.split(',').nth(1).unwrap()).collect();
            assert_eq!(names.join(" "), expected, "{options}");
        }
        let output = shell.run("blockdb export a --filter '{\"nmae\":\"Cy\"}'");
        assert!(
            output.stderr.contains("no record matches") && output.stderr.contains("\"nmae\""),
            "{output:?}"
        );
    }
}

#[test]
fn the_newest_state_fills_a_new_collection_and_keeps_it_up_to_date() {
    let shell = Shell::new();
    import_two_days(&shell);
    let copy_newest_and_export = || {
        shell.run_ok("blockdb export a --newest | blockdb import b - --on-existing revise");
        parse_export(&shell.run_ok("blockdb export b"))
    };
    let record = |id: u64, revision: u64, name: &str| {
        [json!(id.to_string()), json!(revision), json!({ "id": id, "name": name })]
    };
    let mut expected = vec![record(3, 1, "Cy"), record(1, 1, "Anna")];
    assert_eq!(copy_newest_and_export(), expected);
    assert_eq!(copy_newest_and_export(), expected);
    shell.run_ok("blockdb put a 1 '{\"id\":1,\"name\":\"Anne\"}'");
    expected.push(record(1, 2, "Anne"));
    assert_eq!(copy_newest_and_export(), expected);
}

#[test]
fn a_table_has_the_revision_and_the_transaction_of_each_record() {
    let shell = Shell::new();
    import_two_days(&shell);
    let transaction = shell.run_json("get a 1", 0)[0]["transaction"].take();
    let table = shell
        .run_ok("blockdb export a --newest --format csv --fields '$revision,$transaction,$actor'");
    assert!(table.ends_with(&format!("\n2,{},\n", transaction.as_str().unwrap())), "{table}");
}

#[test]
fn a_copy_without_the_settings_gets_the_command_that_ends_its_records() {
    for options in ["--format csv", "--since 1h"] {
        let shell = Shell::new();
        import_two_days(&shell);
        for command in [&*format!("export a file {options}"), "import b file"] {
            let output = shell.run(&format!("blockdb {command}"));
            assert!(
                output.status == 0 && output.stderr.contains(" ended_field=_ended"),
                "{output:?}"
            );
        }
        shell.run_ok("blockdb configure b ended_field=_ended");
        assert_eq!(shell.run_ok("blockdb count b"), "2\n");
        let output = shell.run("blockdb export a | blockdb import c -");
        assert!(output.status == 0 && !output.stderr.contains("ended_field"), "{output:?}");
    }
}

#[test]
fn a_filter_gets_the_notes_about_types() {
    let shell = Shell::new();
    import_two_days(&shell);
    for options in ["", "--newest", "--newest --format csv"] {
        let output = shell.run(&format!("blockdb export a --filter '{{\"id\":\"3\"}}' {options}"));
        assert!(output.stderr.contains("write the operand as 3"), "{output:?}");
    }
}
