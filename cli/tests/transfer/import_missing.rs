//! Tests `import --mark-missing`: records end when their rows disappear at the source, and continue when they return.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use serde_json::Value;

use crate::shell::Shell;

/// Imports rows with these ids. Returns the numbers of inserted, revised, unchanged and ended records.
fn import(shell: &Shell, ids: &[&str]) -> [u64; 4] {
    let rows: String = ids.iter().map(|id| format!("{{\"id\":\"{id}\",\"team\":1}}\n")).collect();
    shell.write("rows", rows);
    let line = "import people rows --key-field id --on-existing revise --mark-missing";
    let told = shell.json(line, 0).pop().unwrap();
    ["inserted", "revised", "unchanged", "ended"].map(|name| told[name].as_u64().unwrap())
}

fn keys(records: &[Value]) -> Vec<&str> {
    records.iter().map(|record| record["key"].as_str().unwrap()).collect()
}

#[test]
fn a_record_ends_when_its_row_disappears_and_continues_when_it_returns() {
    for shell in [Shell::new(), Shell::served()] {
        let check = |expected: &[&str]| {
            assert_eq!(keys(&shell.json("scan people", 0)), expected);
            assert_eq!(keys(&shell.json("find people '{\"team\":1}' --sort '$key'", 0)), expected);
            let count = expected.len().to_string();
            assert_eq!(shell.ok("blockdb count people").trim(), count);
            assert_eq!(shell.ok("blockdb count people '{\"team\":1}'").trim(), count);
        };
        assert_eq!(import(&shell, &["a", "b", "c"]), [3, 0, 0, 0]);
        assert_eq!(import(&shell, &["a", "d"]), [1, 0, 1, 2]);
        check(&["a", "d"]);
        assert_eq!(import(&shell, &["a", "d"]), [0, 0, 2, 0]);
        assert_eq!(import(&shell, &["a", "b", "d"]), [0, 1, 2, 0]);
        check(&["a", "b", "d"]);
        let history = shell.json("history people b", 0);
        let ended: Vec<bool> =
            history.iter().map(|record| !record["document"]["_ended"].is_null()).collect();
        assert_eq!(ended, [false, true, false]);
        let found = shell.json("find people '{\"_ended\":{\"$exists\":true}}'", 0);
        assert_eq!(keys(&found), ["c"]);

        // An export contains the ended records with all revisions.
        shell.ok("blockdb export people > all && blockdb import copy all --on-existing revise");
        shell.ok("blockdb configure copy ended_field=_ended > /dev/null");
        assert_eq!(keys(&shell.json("scan copy", 0)), ["a", "b", "d"]);
        assert_eq!(shell.json("history copy c", 0).len(), 2);
    }
}

#[test]
fn nothing_is_marked_if_the_input_may_be_incomplete() {
    let shell = Shell::new();
    import(&shell, &["a", "b"]);
    let options = "--on-existing revise --mark-missing";
    for (rows, cause) in [
        ("", "the input has no documents"),
        ("{\"id\":\"a\",\"team\":1}\nnonsense\n", "the keys of 1 rejected documents are unknown"),
    ] {
        shell.write("rows", rows);
        let ran = shell.run(&format!("blockdb import people rows {options}"));
        assert!(ran.stderr.contains(cause) && ran.stdout.contains("ended 0"), "{ran:?}");
        assert_eq!(shell.ok("blockdb count people").trim(), "2");
    }
    let ran = shell.run("blockdb import people rows --mark-missing");
    assert!(ran.status == 2 && ran.stderr.contains("needs --on-existing revise"), "{ran:?}");
    // A field of the source is not taken for a mark.
    shell.write("rows", "{\"id\":\"a\",\"_ended\":1}\n");
    shell.ok("blockdb import other rows --key-field id --on-existing revise");
    let ran = shell.run(&format!("blockdb import other rows {options}"));
    assert!(ran.status == 2 && ran.stderr.contains("\"a\" has it already"), "{ran:?}");
}

#[test]
fn a_cut_input_or_an_empty_file_ends_no_record_unless_the_number_is_allowed() {
    let shell = Shell::new();
    let rows = |count: u64| (0..count).map(|id| format!("{{\"id\":{id}}}\n")).collect::<String>();
    for (name, count) in [("all", 100), ("most", 98), ("cut", 3), ("empty", 0)] {
        shell.write(name, rows(count));
    }
    let options = "--key-field id --on-existing revise --mark-missing";
    shell.ok("blockdb import people all --key-field id --on-existing revise");
    assert_eq!(shell.json(&format!("import people cut {options} --dry-run"), 0)[0]["ended"], 97);
    for (inputs, cause) in [
        ("cut", "more than half; if the input is complete, import it with --missing-max 97"),
        ("most empty", "empty has no documents"),
        ("most --missing-max 1", "2 of 100 records are missing"),
    ] {
        let ran = shell.run(&format!("blockdb import people {inputs} {options}"));
        assert!(ran.status == 1 && ran.stderr.contains(cause), "{ran:?}");
        assert_eq!(shell.ok("blockdb count people").trim(), "100");
    }
    assert_eq!(
        shell.json(&format!("import people cut {options} --missing-max 97"), 0)[0]["ended"],
        97
    );
}
