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
            ("", "Cy Anna"),
            ("--all-revisions", "Ann Bo Cy Anna Bo"),
            ("--newest", "Cy Anna"),
            (&*format!("--as-of-seq {seq}"), "Ann Bo Cy"),
            (&*format!("--newest --until {seq}"), "Ann Bo Cy"),
            ("--as-of 2999-01-01T00:00:00Z", "Cy Anna"),
            ("--filter '{\"id\":1}'", "Anna"),
            ("--filter '{\"id\":1}' --all-revisions", "Ann Anna"),
            ("--filter '{\"id\":1}' --newest --since 1h", "Anna"),
            ("--filter '{\"$revision\":2}' --since yesterday --all-revisions", "Anna Bo"),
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
    for options in ["--format csv --all-revisions", "--since 1h"] {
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

#[test]
fn a_table_documents_and_a_filter_have_the_records_of_find() {
    let shell = Shell::new();
    shell.run_ok(
        "blockdb create pay --key-field id --revisions && blockdb configure pay ended_field=gone",
    );
    for (key, fields) in [
        ("p-1", r#""state": "open""#),
        ("p-2", r#""state": "open", "amount": "-20.50""#),
        ("p-3", r#""state": "open""#),
        ("p-1", r#""state": "paid""#),
        ("p-3", r#""state": "open", "gone": true"#),
    ] {
        shell.run_ok(&format!(r#"blockdb put pay {key} '{{"id": "{key}", {fields}}}'"#));
    }
    let count =
        |options: &str| shell.run_ok(&format!("blockdb export pay {options}")).lines().count();
    let open = r#"--filter '{"state": "open"}'"#;
    assert_eq!(
        [count(""), count("--after 0 --documents"), count("--documents --all-revisions")],
        [5; 3]
    );
    assert_eq!([count("--documents"), count("--extended-json")], [2; 2]);
    assert_eq!([count(open), count(&format!("{open} --all-revisions"))], [1, 4]);
    let table = shell.run_ok("blockdb export pay --format csv --fields id,amount");
    assert_eq!(Vec::from_iter(table.lines().skip(1)), ["p-2,-20.50", "p-1,"]);

    // A nightly job continues after its first table.
    let next = shell.run_json("export pay first.csv", 0)[0]["next"].as_str().unwrap().to_owned();
    shell.run_ok(r#"blockdb insert pay '{"id": "p-4"}'"#);
    assert!(shell.run_ok(&format!("blockdb export pay --after {next}")).contains("p-4"));
    assert!(
        shell.run(r#"blockdb insert pay '{"ID": "p-5"}'"#).stderr.contains("lacks the key field")
    );
}

#[test]
fn a_period_must_name_its_time_if_the_records_have_two() {
    let shell = Shell::new();
    shell.run_ok("blockdb create bank && blockdb configure bank time_field=booked");
    shell.run_ok(r#"blockdb insert bank '{"booked": "2020-03-10T10:00:00Z"}'"#);
    let march = "--since 2020-03 --until 2020-03";
    for command in ["export bank", "scan bank", "evidence bank -o march.period"] {
        let output = shell.run(&format!("blockdb {command} {march}"));
        let has_both_ways =
            output.stderr.contains("--time booked") && output.stderr.contains("--time '$time'");
        assert!(output.status == 2 && has_both_ways, "{output:?}");
        shell.run_ok(&format!("blockdb {command} {march} --time '$time'"));
    }
    for command in ["export", "scan"] {
        assert!(
            shell
                .run_ok(&format!("blockdb {command} bank {march} --time booked"))
                .contains("2020-03-10")
        );
    }
}
