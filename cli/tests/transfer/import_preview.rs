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
    let told = shell.json("import c lines --key-field id --dry-run", 1).pop().unwrap();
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
    assert_eq!(told, expected);
    let ran = shell.run("blockdb import c lines --key-field id --dry-run");
    assert!(ran.stdout.starts_with("documents\t3\nrejected\t1\nformat\tJSON\n"), "{ran:?}");
    assert!(ran.stdout.contains("\nn\tinteger 2, string 1\t3\n"), "{ran:?}");
    assert!(ran.stderr.contains("nothing was stored"), "{ran:?}");
    assert!(!shell.path("data").exists());

    // The key field of the collection is used, and a wrong one is named.
    shell.ok("blockdb create c --key-field id > /dev/null");
    let told = shell.json("import c lines --dry-run", 1).pop().unwrap();
    assert_eq!(told["key_field"], "id");
    let ran = shell.run("blockdb import other lines --key-field Id --dry-run");
    assert!(ran.status == 2 && ran.stderr.contains("did you mean \"id\"?"), "{ran:?}");
    assert_eq!(shell.ok("blockdb count c").trim(), "0");
    assert_eq!(shell.json("collections", 0).len(), 1);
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
            let ran = shell.run(&format!("blockdb import c failed-export {option}"));
            assert!(ran.status == 0, "{ran:?}");
            assert!(ran.stderr.contains("the input has no documents"), "{text}: {ran:?}");
        }
    }
}

#[test]
fn a_script_creates_a_collection_with_a_similar_name_with_a_note() {
    let shell = Shell::new();
    shell.write("lines", "{\"n\":1}\n");
    shell.ok("blockdb import events lines");
    let ran = shell.run("blockdb import evnets lines");
    assert!(ran.status == 0 && ran.stderr.contains("there is also \"events\""), "{ran:?}");
    let ran = shell.run("blockdb import events2 lines");
    assert!(ran.status == 0 && ran.stderr.is_empty(), "{ran:?}");
}

/// Runs a command on a terminal, where the user enters `answer`. Returns the status and what the terminal shows.
#[cfg(target_os = "linux")]
pub fn on_terminal(shell: &Shell, command: &str, answer: &str) -> (i32, String) {
    shell.write("command", command);
    shell.write("answer", format!("{answer}\n"));
    let ran = shell.run("script -qec 'sh command' /dev/null < answer");
    (ran.status, ran.stdout)
}

#[cfg(target_os = "linux")]
#[test]
fn a_terminal_shows_the_named_fields_and_the_text_that_was_found() {
    let shell = Shell::new();
    let message = format!("{} invalid password {}", "x".repeat(300), "y".repeat(300));
    let event =
        format!(r#"{{"at":"2026-03-04T09:30:00Z","account":"mallory","message":"{message}"}}"#);
    shell.write("lines", &event);
    shell.ok("blockdb import events lines");
    for (arguments, expected) in [
        ("find events --fields account,at", "mallory  2026-03-04 09:30:00+00:00"),
        ("search events password", "xxx invalid password yyy"),
    ] {
        let (_, shown) = on_terminal(&shell, &format!("stty cols 120; blockdb {arguments}"), "");
        assert!(shown.contains(expected), "{shown}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_misspelt_collection_or_field_is_noticed_on_a_terminal() {
    let shell = Shell::new();
    shell.write("lines", "{\"user\":1}\n{\"user\":2}\n");
    shell.ok("blockdb import events lines");
    let import = "blockdb import evnets lines";
    let (status, shown) = on_terminal(&shell, import, "n");
    assert!(status == 4 && shown.contains("no collection \"evnets\", but \"events\""), "{shown}");
    let names = || -> Vec<serde_json::Value> {
        shell.json("collections", 0).iter().map(|each| each["name"].clone()).collect()
    };
    let (status, shown) = on_terminal(&shell, "blockdb import log lines", "");
    assert!(status == 4 && shown.contains("no collection \"log\", but \"events\""), "{shown}");
    assert_eq!(names(), ["events"]);
    let (status, shown) = on_terminal(&shell, "blockdb import events lines", "");
    assert!(status == 0 && !shown.contains("[y/N]"), "{shown}");
    let (status, shown) = on_terminal(&shell, import, "y");
    assert_eq!((status, names().len()), (0, 2), "{shown}");

    let (_, shown) = on_terminal(&shell, "blockdb count events '{\"usr\":{\"$ne\":1}}'", "");
    assert!(shown.starts_with('4') || shown.contains("\n4"), "{shown}");
    assert!(shown.contains("no record has a field \"usr\"; did you mean \"user\"?"), "{shown}");
    let (_, shown) = on_terminal(&shell, "blockdb find events '{\"usr\":1}'", "");
    assert!(shown.contains("no record matches") && shown.contains("mean \"user\"?"), "{shown}");
    let (_, shown) = on_terminal(&shell, "blockdb find events '{\"usr\":{\"$ne\":1}}'", "");
    assert!(shown.contains("did you mean \"user\"?"), "{shown}");
    let (_, shown) = on_terminal(&shell, "blockdb aggregate events --per day --time usr", "");
    assert!(shown.contains("no record has a field \"usr\""), "{shown}");
    let (_, shown) = on_terminal(&shell, "blockdb count events '{\"user\":7}'", "");
    assert!(!shown.contains("no record has"), "{shown}");
    let (status, shown) = on_terminal(&shell, "blockdb index create events by_user user,-usr", "");
    assert!(status == 0 && shown.contains("no record has a field \"usr\""), "{shown}");
    assert_eq!(shown.matches("no record has").count(), 1, "{shown}");
    let ran = shell.run("blockdb count events '{\"usr\":1}'");
    assert!(ran.status == 0 && ran.stderr.contains("no record has a field \"usr\""), "{ran:?}");
}

#[cfg(target_os = "linux")]
#[test]
fn records_are_readable_on_a_terminal_without_a_size() {
    let shell = Shell::new();
    shell.ok(r#"echo '{"id": "ada-lovelace"}' | blockdb import people - --key-field id"#);
    let (status, shown) = on_terminal(&shell, "stty cols 0 rows 0; blockdb find people", "");
    assert!(status == 0 && shown.contains("ada-lovelace"), "{shown}");
}
