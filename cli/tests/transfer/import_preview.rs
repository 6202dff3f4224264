//! Tests what protects against mistakes: `import --dry-run`, and the questions and notes on a terminal.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use serde_json::json;

use crate::shell::Shell;

const LINES: &str = "{\"id\":\"a\",\"n\":1,\"in\":{\"x\":1.5}}\n{\"id\":\"b\",\"n\":\"2\"}\nnonsense\n\
                     {\"id\":\"a\",\"n\":3}\n";

#[test]
fn a_dry_run_describes_the_documents_and_stores_nothing() {
    let shell = Shell::new();
    shell.write("lines", LINES);
    // The second argument of `run_json` is the expected exit status.
    let preview = shell.run_json("import c lines --key-field id --dry-run", 1).pop().unwrap();
    let expected = json!({
        "documents": 3, "rejected": 1, "formats": ["JSON"], "key_field": "id", "has_keys": true,
        "repeated_keys": 1, "has_more_fields": false,
        "fields": [
            { "name": "id", "documents": 3, "types": { "string": 3 } },
            { "name": "in.x", "documents": 1, "types": { "float": 1 } },
            { "name": "n", "documents": 3, "types": { "integer": 2, "string": 1 } },
        ],
        "first": [
            { "key": "a", "document": { "id": "a", "n": 1, "in": { "x": 1.5 } } },
            { "key": "b", "document": { "id": "b", "n": "2" } },
            { "key": "a", "document": { "id": "a", "n": 3 } },
        ],
    });
    assert_eq!(preview, expected);
    let output = shell.run("blockdb import c lines --key-field id --dry-run");
    assert!(output.stdout.starts_with("documents\t3\nrejected\t1\nformat\tJSON\n"), "{output:?}");
    assert!(output.stdout.contains("\nn\tinteger 2, string 1\t3\n"), "{output:?}");
    assert!(output.stderr.contains("nothing was stored"), "{output:?}");
    assert!(!shell.path("data").exists());

    // The key field of the collection is used, and a wrong one is named.
    shell.run_ok("blockdb create c --key-field id > /dev/null");
    let preview = shell.run_json("import c lines --dry-run", 1).pop().unwrap();
    assert_eq!(preview["key_field"], "id");
    let output = shell.run("blockdb import other lines --key-field Id --dry-run");
    assert!(output.status == 2 && output.stderr.contains("did you mean \"id\"?"), "{output:?}");
    assert_eq!(shell.run_ok("blockdb count c").trim(), "0");
    assert_eq!(shell.run_json("collections", 0).len(), 1);
}

#[test]
fn an_input_without_documents_is_noted() {
    let shell = Shell::new();
    for text in [
        "",
        "[]\n",
        "{\"type\":\"FeatureCollection\",\"features\":[]}",
        "{\"took\":1,\"timed_out\":false,\"hits\":{\"total\":0,\"hits\":[]}}\n",
        "{\n \"Items\": [],\n \"Count\": 0,\n \"ScannedCount\": 0\n}\n",
        "{\"resourceType\":\"Bundle\",\"type\":\"searchset\",\"total\":0}\n",
    ] {
        shell.write("failed-export", text);
        for option in ["--dry-run", ""] {
            let output = shell.run(&format!("blockdb import c failed-export {option}"));
            assert!(output.status == 0, "{output:?}");
            assert!(output.stderr.contains("the input has no documents"), "{text}: {output:?}");
        }
    }
}

#[test]
fn a_script_creates_a_collection_with_a_similar_name_with_a_note() {
    let shell = Shell::new();
    shell.write("lines", "{\"n\":1}\n");
    shell.run_ok("blockdb import events lines");
    let output = shell.run("blockdb import evnets lines");
    assert!(output.status == 0 && output.stderr.contains("there is also \"events\""), "{output:?}");
    let output = shell.run("blockdb import events2 lines");
    assert!(output.status == 0 && output.stderr.is_empty(), "{output:?}");
}

/// Runs a command on a terminal, where the user enters `answer`. Returns the status and what the terminal shows.
#[cfg(target_os = "linux")]
pub fn run_on_terminal(shell: &Shell, command: &str, answer: &str) -> (i32, String) {
    shell.write("command", command);
    shell.write("answer", format!("{answer}\n"));
    let output = shell.run("script -qec 'sh command' /dev/null < answer");
    (output.status, output.stdout)
}

#[cfg(target_os = "linux")]
#[test]
fn a_terminal_shows_the_named_fields_and_the_text_that_was_found() {
    let shell = Shell::new();
    let message = format!("{} invalid password {}", "x".repeat(300), "y".repeat(300));
    let event =
        format!(r#"{{"at":"2026-03-04T09:30:00Z","account":"mallory","message":"{message}"}}"#);
    shell.write("lines", &event);
    shell.run_ok("blockdb import events lines");
    for (arguments, expected) in [
        ("find events --fields account,at", "mallory  2026-03-04 09:30:00+00:00"),
        ("search events password", "xxx invalid password yyy"),
    ] {
        let (_, screen) =
            run_on_terminal(&shell, &format!("stty cols 120; blockdb {arguments}"), "");
        assert!(screen.contains(expected), "{screen}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_misspelt_collection_or_field_is_noticed_on_a_terminal() {
    let shell = Shell::new();
    shell.write("lines", "{\"user\":1}\n{\"user\":2}\n");
    shell.run_ok("blockdb import events lines");
    let import = "blockdb import evnets lines";
    let (status, screen) = run_on_terminal(&shell, import, "n");
    assert!(status == 4 && screen.contains("no collection \"evnets\", but \"events\""), "{screen}");
    let names = || -> Vec<serde_json::Value> {
        shell.run_json("collections", 0).iter().map(|each| each["name"].clone()).collect()
    };
    let (status, screen) = run_on_terminal(&shell, "blockdb import log lines", "");
    assert!(status == 4 && screen.contains("no collection \"log\", but \"events\""), "{screen}");
    assert_eq!(names(), ["events"]);
    let (status, screen) = run_on_terminal(&shell, "blockdb import events lines", "2");
    assert!(status == 0 && !screen.contains("[y/N]"), "{screen}");
    let (status, screen) = run_on_terminal(&shell, import, "y");
    assert_eq!((status, names().len()), (0, 2), "{screen}");

    let (_, screen) = run_on_terminal(&shell, "blockdb count events '{\"usr\":{\"$ne\":1}}'", "");
    assert!(screen.starts_with('4') || screen.contains("\n4"), "{screen}");
    assert!(screen.contains("no record has a field \"usr\"; did you mean \"user\"?"), "{screen}");
    let (_, screen) = run_on_terminal(&shell, "blockdb find events '{\"usr\":1}'", "");
    assert!(screen.contains("no record matches") && screen.contains("mean \"user\"?"), "{screen}");
    let (_, screen) = run_on_terminal(&shell, "blockdb find events '{\"usr\":{\"$ne\":1}}'", "");
    assert!(screen.contains("did you mean \"user\"?"), "{screen}");
    let (_, screen) = run_on_terminal(&shell, "blockdb aggregate events --per day --time usr", "");
    assert!(screen.contains("no record has a field \"usr\""), "{screen}");
    let (_, screen) = run_on_terminal(&shell, "blockdb count events '{\"user\":7}'", "");
    assert!(!screen.contains("no record has"), "{screen}");
    let (status, screen) =
        run_on_terminal(&shell, "blockdb index create events by_user user,-usr", "");
    assert!(status == 0 && screen.contains("no record has a field \"usr\""), "{screen}");
    assert_eq!(screen.matches("no record has").count(), 1, "{screen}");
    let output = shell.run("blockdb count events '{\"usr\":1}'");
    assert!(
        output.status == 0 && output.stderr.contains("no record has a field \"usr\""),
        "{output:?}"
    );
}

#[cfg(target_os = "linux")]
#[test]
fn records_are_readable_on_a_terminal_without_a_size() {
    let shell = Shell::new();
    shell.run_ok(r#"echo '{"id": "ada-lovelace"}' | blockdb import people - --key-field id"#);
    let (status, screen) = run_on_terminal(&shell, "stty cols 0 rows 0; blockdb find people", "");
    assert!(status == 0 && screen.contains("ada-lovelace"), "{screen}");
}
