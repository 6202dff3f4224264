//! Tests `import --mark-missing`: records are soft-deleted when their rows disappear at the source, and
//! continue when they return.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use serde_json::Value;

use crate::shell::Shell;

/// Imports rows with these ids. Returns the numbers of inserted, revised, unchanged and soft-deleted records.
fn import_ids(shell: &Shell, ids: &[&str]) -> [u64; 4] {
    let rows: String = ids.iter().map(|id| format!("{{\"id\":\"{id}\",\"team\":1}}\n")).collect();
    shell.write("rows", rows);
    let command = "import people rows --key-field id --on-existing revise --mark-missing";
    let summary = shell.run_json(command, 0).pop().unwrap();
    ["inserted", "revised", "unchanged", "ended"].map(|name| summary[name].as_u64().unwrap())
}

fn keys(records: &[Value]) -> Vec<&str> {
    records.iter().map(|record| record["key"].as_str().unwrap()).collect()
}

#[test]
fn a_record_ends_when_its_row_disappears_and_continues_when_it_returns() {
    for shell in [Shell::new(), Shell::with_server()] {
        let assert_live_keys = |expected: &[&str]| {
            assert_eq!(keys(&shell.run_json("scan people", 0)), expected);
            assert_eq!(
                keys(&shell.run_json("find people '{\"team\":1}' --sort '$key'", 0)),
                expected
            );
            let count = expected.len().to_string();
            assert_eq!(shell.run_ok("blockdb count people").trim(), count);
            assert_eq!(shell.run_ok("blockdb count people '{\"team\":1}'").trim(), count);
        };
        assert_eq!(import_ids(&shell, &["a", "b", "c"]), [3, 0, 0, 0]);
        assert_eq!(import_ids(&shell, &["a", "d"]), [1, 0, 1, 2]);
        assert_live_keys(&["a", "d"]);
        assert_eq!(import_ids(&shell, &["a", "d"]), [0, 0, 2, 0]);
        assert_eq!(import_ids(&shell, &["a", "b", "d"]), [0, 1, 2, 0]);
        assert_live_keys(&["a", "b", "d"]);
        let history = shell.run_json("history people b", 0);
        let deleted_flags: Vec<bool> =
            history.iter().map(|record| !record["document"]["_ended"].is_null()).collect();
        assert_eq!(deleted_flags, [false, true, false]);
        let found = shell.run_json("find people '{\"_ended\":{\"$exists\":true}}'", 0);
        assert_eq!(keys(&found), ["c"]);

        // An export contains the ended records with all revisions.
        shell.run_ok("blockdb export people > all && blockdb import copy all --on-existing revise");
        shell.run_ok("blockdb configure copy ended_field=_ended > /dev/null");
        assert_eq!(keys(&shell.run_json("scan copy", 0)), ["a", "b", "d"]);
        assert_eq!(shell.run_json("history copy c", 0).len(), 2);
    }
}

#[test]
fn nothing_is_marked_if_the_input_may_be_incomplete() {
    let shell = Shell::new();
    import_ids(&shell, &["a", "b"]);
    let options = "--on-existing revise --mark-missing";
    for (rows, cause) in [
        ("", "the input has no documents"),
        ("{\"id\":\"a\",\"team\":1}\nnonsense\n", "the keys of 1 rejected documents are unknown"),
    ] {
        shell.write("rows", rows);
        let output = shell.run(&format!("blockdb import people rows {options}"));
        assert!(output.stderr.contains(cause) && output.stdout.contains("ended 0"), "{output:?}");
        assert_eq!(shell.run_ok("blockdb count people").trim(), "2");
    }
    let output = shell.run("blockdb import people rows --mark-missing");
    assert!(
        output.status == 2 && output.stderr.contains("needs --on-existing revise"),
        "{output:?}"
    );
    // A field of the source is not taken for a mark.
    shell.write("rows", "{\"id\":\"a\",\"_ended\":1}\n");
    shell.run_ok("blockdb import other rows --key-field id --on-existing revise");
    let output = shell.run(&format!("blockdb import other rows {options}"));
    assert!(output.status == 2 && output.stderr.contains("\"a\" has it already"), "{output:?}");
}

#[test]
fn a_cut_input_or_an_empty_file_ends_no_record_unless_the_number_is_allowed() {
    let shell = Shell::new();
    let rows = |count: u64| (0..count).map(|id| format!("{{\"id\":{id}}}\n")).collect::<String>();
    for (name, count) in [("all", 100), ("most", 98), ("cut", 3), ("empty", 0)] {
        shell.write(name, rows(count));
    }
    let options = "--key-field id --on-existing revise --mark-missing";
    shell.run_ok("blockdb import people all --key-field id --on-existing revise");
    assert_eq!(
        shell.run_json(&format!("import people cut {options} --dry-run"), 0)[0]["ended"],
        97
    );
    for (inputs, cause) in [
        ("cut", "more than half; if the input is complete, import it with --missing-max 97"),
        ("most empty", "empty has no documents"),
        ("most --missing-max 1", "2 of 100 records are missing"),
    ] {
        let output = shell.run(&format!("blockdb import people {inputs} {options}"));
        assert!(output.status == 1 && output.stderr.contains(cause), "{output:?}");
        assert_eq!(shell.run_ok("blockdb count people").trim(), "100");
    }
    assert_eq!(
        shell.run_json(&format!("import people cut {options} --missing-max 97"), 0)[0]["ended"],
        97
    );
}
