//! Tests imports of several files, and state files, with which a repeated import continues where the last one ended.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

mod shell;

use std::process::Stdio;
use std::time::Duration;

use shell::{Shell, objects};

/// Lines with the field `n` for each number.
fn lines(numbers: impl IntoIterator<Item = u32>) -> String {
    numbers.into_iter().map(|n| format!("{{\"n\":{n}}}\n")).collect()
}

/// The field `n` of all documents, in the order of their keys.
fn stored(shell: &Shell, name: &str) -> Vec<u64> {
    let records = shell.json(&format!("scan {name}"), 0);
    records.iter().map(|record| record["document"]["n"].as_u64().unwrap()).collect()
}

/// The numbers of inserted and rejected documents that an import reports.
fn import(shell: &Shell, arguments: &str, status: i32) -> [u64; 2] {
    let last = shell.json(&format!("import {arguments}"), status).pop().unwrap();
    ["inserted", "rejected"].map(|name| last[name].as_u64().unwrap())
}

#[test]
fn files_folders_and_patterns_are_read_once_and_in_order() {
    let shell = Shell::new();
    shell.ok("mkdir -p logs/b archive");
    shell.write("first.jsonl", lines([1, 2]));
    shell.write("logs/a.json", "[{\"n\":3},{\"n\":4}]");
    shell.write("logs/b/c.jsonl", lines([5]));
    shell.write("logs/d.jsonl", lines([6]));
    shell.write("logs/.hidden", "nonsense");
    shell.write("archive/e.jsonl", lines([7]));
    shell.write("archive/notes.txt", "nonsense");
    shell.ok("cat archive/e.jsonl | gzip > archive/e.jsonl.gz && rm archive/e.jsonl");
    // The database is in the folder, too.
    let line = "events first.jsonl logs/ 'archive/*.gz' logs/a.json first.jsonl";
    assert_eq!(import(&shell, line, 0), [7, 0]);
    assert_eq!(stored(&shell, "events"), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(import(&shell, "again archive first.jsonl", 1), [3, 1]);
    for (arguments, word) in [
        ("'*.csv'", "no file matches"),
        ("missing first.jsonl", "missing cannot be read"),
        ("first.jsonl -", "cannot be combined"),
    ] {
        let ran = shell.run(&format!("blockdb import other {arguments}"));
        assert!(ran.status == 2 && ran.stderr.contains(word), "{arguments}: {ran:?}");
    }
    assert_eq!(shell.json("collections", 0).len(), 2);
}

#[test]
fn a_folder_with_the_database_can_be_imported() {
    let shell = Shell::new();
    shell.ok("blockdb create events > /dev/null");
    shell.write("a.jsonl", lines([1]));
    assert_eq!(import(&shell, "events . --state here.state", 0), [1, 0]);
    assert_eq!(import(&shell, "events . --state here.state", 0), [0, 0]);
}

#[test]
fn errors_name_the_file_and_the_line_and_other_files_are_imported() {
    let shell = Shell::new();
    shell.write("a.jsonl", "{\"id\":1}\nnonsense\n{\"id\":2}\n");
    shell.write("b.xml", "<rows><row id=\"3\"/></rows>");
    shell.write("c.jsonl", "{\"id\":5}\n{\"id\":1}\n");
    let ran = shell.run("blockdb import c b.xml --key-field id b.xml a.jsonl c.jsonl");
    assert!(ran.status == 1 && ran.stdout.starts_with("inserted 3, rejected 3,"), "{ran:?}");
    for start in
        ["b.xml: invalid_argument: the input is XML", "a.jsonl, line 2: ", "c.jsonl, line 2: "]
    {
        assert!(ran.stderr.lines().any(|line| line.starts_with(start)), "{start}: {ran:?}");
    }
    let ran = shell.run("blockdb --output json import d a.jsonl c.jsonl --key-field id");
    let told = objects(&ran.stderr);
    assert_eq!((&told[0]["file"], &told[0]["line"]), (&"a.jsonl".into(), &2.into()), "{ran:?}");
    let ran = shell.run("blockdb import e c.jsonl b.xml --on-error stop --key-field id");
    assert!(ran.status == 2 && ran.stderr.contains("b.xml: the input is XML"), "{ran:?}");
    assert!(ran.stderr.contains("2 records were stored"), "{ran:?}");

    let ran = shell.run("blockdb --db new import c b.xml b.xml 'b*'");
    assert!(ran.status == 2 && !shell.path("new").exists(), "{ran:?}");
    shell.write("f.xml", "<rows><row id=\"3\"/></rows>");
    let ran = shell.run("blockdb --db new import c b.xml f.xml");
    assert!(ran.status == 1 && !shell.path("new").exists(), "{ran:?}");
    assert!(ran.stderr.contains("nothing was stored"), "{ran:?}");
}

#[test]
fn a_state_file_makes_a_repeated_import_continue() {
    for shell in [Shell::new(), Shell::served()] {
        let line = "events logs --state events.state";
        shell.ok("mkdir logs");
        shell.write("logs/a.jsonl", lines(0..5));
        shell.write("logs/b.json", "[{\"n\":5}");
        // The array of the second file is not complete yet.
        assert_eq!(import(&shell, line, 1), [5, 1]);
        shell.write("logs/b.json", "[{\"n\":5},{\"n\":6}]");
        shell.write("logs/c.jsonl", format!("{}{{\"n\":", lines([7])));
        assert_eq!(import(&shell, line, 1), [3, 1]);
        shell.write("logs/c.jsonl", lines([7, 8]));
        assert_eq!(import(&shell, line, 0), [1, 0]);
        assert_eq!(import(&shell, line, 0), [0, 0]);
        assert_eq!(stored(&shell, "events"), [0, 1, 2, 3, 4, 5, 6, 7, 8]);

        // Other documents at the beginning, and fewer of them.
        shell.write("logs/a.jsonl", lines(1..9));
        shell.write("logs/b.json", "[{\"n\":5}]");
        shell.write("logs/d.jsonl", lines([9]));
        let ran = shell.run(&format!("blockdb import {line}"));
        assert!(ran.status == 1 && ran.stdout.starts_with("inserted 1, rejected 2,"), "{ran:?}");
        for words in [
            "a.jsonl: precondition_failed: the file is not as it was when it was imported",
            "it has 1 instead of 2 documents",
        ] {
            assert!(ran.stderr.contains(words), "{words}: {ran:?}");
        }
        assert_eq!(stored(&shell, "events").len(), 10);
        let ran = shell.run("blockdb import other logs --state events.state");
        assert!(ran.status == 1 && ran.stderr.contains("the state of another import"), "{ran:?}");
    }
}

#[test]
fn a_changed_file_with_keys_is_imported_again() {
    let shell = Shell::new();
    let line = "events a.jsonl --key-field n --on-existing revise --state events.state";
    shell.write("a.jsonl", "{\"n\":1,\"x\":1}\n{\"n\":2}\n");
    assert_eq!(import(&shell, line, 0), [2, 0]);
    shell.write("a.jsonl", "{\"n\":1,\"x\":2}\n{\"n\":2}\n{\"n\":3}\n");
    let last = shell.json(&format!("import {line}"), 0).pop().unwrap();
    let count = |name: &str| last[name].as_u64().unwrap();
    assert_eq!(["inserted", "revised", "unchanged"].map(count), [1, 1, 1]);
    assert_eq!(import(&shell, line, 0), [0, 0]);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it kills a real process after a real time")]
fn an_import_that_is_killed_again_and_again_stores_every_document_once() {
    let shell = Shell::new();
    shell.ok("mkdir logs");
    let expected: Vec<u64> = (0..12_000).collect();
    for (name, numbers) in [("a", 0..5000), ("b", 5000..5001), ("c", 5001..12_000)] {
        shell.write(&format!("logs/{name}.jsonl"), lines(numbers));
    }
    let mut was_killed = false;
    for attempt in 1.. {
        let mut import = shell.blockdb("import events logs --state s --batch 300");
        let mut import = import.stdout(Stdio::null()).spawn().unwrap();
        std::thread::sleep(Duration::from_millis(30) * attempt);
        if let Some(status) = import.try_wait().unwrap() {
            assert!(status.success(), "{status}");
            break;
        }
        import.kill().unwrap();
        import.wait().unwrap();
        assert!(attempt < 200, "the import does not end");
        was_killed = true;
    }
    assert!(was_killed);
    assert_eq!(stored(&shell, "events"), expected);
    assert_eq!(shell.run("blockdb verify").status, 0);
}

#[test]
fn a_file_that_is_not_a_state_is_not_overwritten() {
    let shell = Shell::new();
    shell.write("a.jsonl", lines([1]));
    shell.write("b.jsonl", "{\"n\":2}");
    let ran = shell.run("blockdb import events a.jsonl --state b.jsonl");
    assert!(ran.status == 2 && ran.stderr.contains("not the state file"), "{ran:?}");
    assert_eq!(shell.read("b.jsonl"), b"{\"n\":2}");
    let ran = shell.run("cat a.jsonl | blockdb import events - --state s");
    assert!(ran.status == 2 && ran.stderr.contains("--state needs files"), "{ran:?}");
}
