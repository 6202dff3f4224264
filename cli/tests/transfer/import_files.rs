//! Tests imports of several files, and state files, with which a repeated import continues where the last one ended.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use std::ops::Range;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use blockdb::{IndexOptions, Options, TransactionOptions, doc};
use blockdb_test_support::wait;

use crate::shell::{Shell, parse_json_lines};

/// Lines with the field `n` for each number.
fn json_lines(numbers: impl IntoIterator<Item = u32>) -> String {
    numbers.into_iter().map(|n| format!("{{\"n\":{n}}}\n")).collect()
}

/// The field `n` of all documents, in the order of their keys.
fn stored_numbers(shell: &Shell, name: &str) -> Vec<u64> {
    let records = shell.run_json(&format!("scan {name}"), 0);
    records.iter().map(|record| record["document"]["n"].as_u64().unwrap()).collect()
}

/// The numbers of inserted and rejected documents that an import reports.
fn import_counts(shell: &Shell, arguments: &str, expected_status: i32) -> [u64; 2] {
    let summary = shell.run_json(&format!("import {arguments}"), expected_status).pop().unwrap();
    ["inserted", "rejected"].map(|name| summary[name].as_u64().unwrap())
}

#[test]
fn files_folders_and_patterns_are_read_once_and_in_order() {
    let shell = Shell::new();
    shell.run_ok("mkdir -p logs/b archive");
    shell.write("first.jsonl", json_lines([1, 2]));
    shell.write("logs/a.json", "[{\"n\":3},{\"n\":4}]");
    shell.write("logs/b/c.jsonl", json_lines([5]));
    shell.write("logs/d.jsonl", json_lines([6]));
    shell.write("logs/.hidden", "nonsense");
    shell.write("archive/e.jsonl", json_lines([7]));
    shell.write("archive/notes.txt", "nonsense");
    shell.run_ok("cat archive/e.jsonl | gzip > archive/e.jsonl.gz && rm archive/e.jsonl");
    // The database is in the folder, too.
    let arguments = "events first.jsonl logs/ 'archive/*.gz' logs/a.json first.jsonl";
    assert_eq!(import_counts(&shell, arguments, 0), [7, 0]);
    assert_eq!(stored_numbers(&shell, "events"), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(import_counts(&shell, "again archive first.jsonl", 1), [3, 1]);
    for (arguments, expected_text) in [
        ("'*.csv'", "no file matches"),
        ("missing first.jsonl", "missing cannot be read"),
        ("first.jsonl -", "cannot be combined"),
    ] {
        let output = shell.run(&format!("blockdb import other {arguments}"));
        assert!(
            output.status == 2 && output.stderr.contains(expected_text),
            "{arguments}: {output:?}"
        );
    }
    assert_eq!(shell.run_json("collections", 0).len(), 2);
}

#[test]
fn a_folder_with_the_database_can_be_imported() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events > /dev/null");
    shell.write("a.jsonl", json_lines([1]));
    assert_eq!(import_counts(&shell, "events . --state here.state", 0), [1, 0]);
    assert_eq!(import_counts(&shell, "events . --state here.state", 0), [0, 0]);
}

#[test]
fn errors_name_the_file_and_the_line_and_other_files_are_imported() {
    let shell = Shell::new();
    shell.write("a.jsonl", "{\"id\":1}\nnonsense\n{\"id\":2}\n");
    shell.write("b.xml", "<rows><row id=\"3\"/></rows>");
    shell.write("c.jsonl", "{\"id\":5}\n{\"id\":1}\n");
    let output = shell.run("blockdb import c b.xml --key-field id b.xml a.jsonl c.jsonl");
    assert!(
        output.status == 1 && output.stdout.starts_with("inserted 3, rejected 3,"),
        "{output:?}"
    );
    for expected_prefix in
        ["b.xml: invalid_argument: the input is XML", "a.jsonl, line 2: ", "c.jsonl, line 2: "]
    {
        assert!(
            output.stderr.lines().any(|line| line.starts_with(expected_prefix)),
            "{expected_prefix}: {output:?}"
        );
    }
    let output = shell.run("blockdb --output json import d a.jsonl c.jsonl --key-field id");
    let messages = parse_json_lines(&output.stderr);
    assert_eq!(
        (&messages[0]["file"], &messages[0]["line"]),
        (&"a.jsonl".into(), &2.into()),
        "{output:?}"
    );
    let output = shell.run("blockdb import e c.jsonl b.xml --on-error stop --key-field id");
    assert!(output.status == 2 && output.stderr.contains("b.xml: the input is XML"), "{output:?}");
    assert!(output.stderr.contains("2 records were stored"), "{output:?}");

    let output = shell.run("blockdb --db new import c b.xml b.xml 'b*'");
    assert!(output.status == 2 && !shell.path("new").exists(), "{output:?}");
    shell.write("f.xml", "<rows><row id=\"3\"/></rows>");
    let output = shell.run("blockdb --db new import c b.xml f.xml");
    assert!(output.status == 1 && !shell.path("new").exists(), "{output:?}");
    assert!(output.stderr.contains("nothing was stored"), "{output:?}");
}

#[test]
fn a_state_file_makes_a_repeated_import_continue() {
    for shell in [Shell::new(), Shell::with_server()] {
        let arguments = "events logs --state events.state";
        shell.run_ok("mkdir logs");
        shell.write("logs/a.jsonl", json_lines(0..5));
        shell.write("logs/b.json", "[{\"n\":5}");
        // The array of the second file is not complete yet.
        assert_eq!(import_counts(&shell, arguments, 1), [5, 1]);
        shell.write("logs/b.json", "[{\"n\":5},{\"n\":6}]");
        shell.write("logs/c.jsonl", format!("{}{{\"n\":", json_lines([7])));
        assert_eq!(import_counts(&shell, arguments, 1), [3, 1]);
        shell.write("logs/c.jsonl", json_lines([7, 8]));
        assert_eq!(import_counts(&shell, arguments, 0), [1, 0]);
        assert_eq!(import_counts(&shell, arguments, 0), [0, 0]);
        assert_eq!(stored_numbers(&shell, "events"), [0, 1, 2, 3, 4, 5, 6, 7, 8]);

        // Most documents at the beginning are the same, so the file was edited.
        shell.write("logs/a.jsonl", json_lines([0, 1, 2, 30, 4, 31]));
        shell.write("logs/d.jsonl", json_lines([9]));
        let output = shell.run(&format!("blockdb import {arguments}"));
        assert!(
            output.status == 1 && output.stdout.starts_with("inserted 1, rejected 1,"),
            "{output:?}"
        );
        let expected_text =
            "a.jsonl: precondition_failed: the file is not as it was when it was imported";
        assert!(output.stderr.contains(expected_text), "{output:?}");
        assert_eq!(stored_numbers(&shell, "events").len(), 10);
        let output = shell.run("blockdb import other logs --state events.state");
        assert!(
            output.status == 1 && output.stderr.contains("the state of another import"),
            "{output:?}"
        );
    }
}

/// Imports the folder `logs` with a state file. Returns the field `n` of all stored documents, sorted.
fn import_logs(shell: &Shell) -> Vec<u64> {
    import_counts(shell, "events logs --state s", 0);
    let mut found = stored_numbers(shell, "events");
    found.sort_unstable();
    found
}

#[test]
fn every_event_is_stored_once_however_its_file_is_rotated() {
    let csv_rows: fn(Range<u32>) -> String =
        |numbers| numbers.fold("n,who\n".to_owned(), |text, n| text + &format!("{n},ada\n"));
    for format_rows in [csv_rows, json_lines] {
        let shell = Shell::new();
        shell.run_ok("mkdir logs");
        let assert_stored_count =
            |count: u64| assert_eq!(import_logs(&shell), Vec::from_iter(0..count));
        shell.write("logs/app.log", format_rows(0..2));
        assert_stored_count(2);
        // The file grows, is renamed, and a new one gets its name.
        shell.write("logs/app.log", format_rows(0..12));
        shell.run_ok("mv logs/app.log logs/app.log.1");
        shell.write("logs/app.log", format_rows(12..14));
        assert_stored_count(14);
        // The oldest one is compressed, and the newest is copied and truncated.
        shell.run_ok("cat logs/app.log.1 | gzip > logs/app.log.2.gz");
        shell.write("logs/app.log.1", format_rows(12..15));
        shell.write("logs/app.log", "");
        assert_stored_count(15);
        // A new file has copies of several lengths, before and after it.
        for (name, end) in [("a", 19), ("app.log", 40), ("b", 40), ("c", 20), ("d", 30)] {
            shell.write(&format!("logs/{name}"), format_rows(15..end));
        }
        assert_stored_count(40);
        shell.write("logs/app.log", format_rows(15..41));
        shell.write("logs/e", format_rows(15..35));
        assert_stored_count(41);
        // A file returns that was gone for one import.
        shell.run_ok("mv logs/app.log.2.gz away");
        assert_stored_count(41);
        shell.run_ok("mv away logs/old.gz");
        assert_stored_count(41);
    }
}

#[test]
fn logs_that_begin_with_the_same_lines_are_different_files() {
    let shell = Shell::new();
    shell.run_ok("mkdir logs");
    shell.write("logs/app.log", json_lines([0, 1]));
    import_logs(&shell);
    shell.write("logs/app.log", json_lines([0, 2, 3]));
    assert_eq!(import_logs(&shell), [0, 0, 1, 2, 3]);
    // These two differ only after their first ten lines.
    shell.write("logs/long", json_lines(10..30));
    shell.write("logs/short", json_lines((10..20).chain([30])));
    assert_eq!(import_counts(&shell, "events logs --state s", 0), [31, 0]);
    assert_eq!(import_counts(&shell, "events logs --state s", 0), [0, 0]);
}

#[test]
fn a_file_that_was_edited_or_cut_after_its_beginning_is_refused() {
    let shell = Shell::new();
    shell.write("a", json_lines(0..30));
    import_counts(&shell, "events a --state s", 0);
    for (text, expected_text) in [
        (json_lines((0..10).chain(11..40)), "its first 30 documents have changed"),
        (json_lines(0..20), "it has 20 instead of 30 documents"),
    ] {
        shell.write("a", text);
        let output = shell.run("blockdb import events a --state s");
        assert!(output.status == 1 && output.stderr.contains(expected_text), "{output:?}");
    }
    assert_eq!(stored_numbers(&shell, "events").len(), 30);
}

#[test]
fn a_state_file_of_an_earlier_build_recognises_a_rotated_file() {
    let shell = Shell::new();
    shell.run_ok("mkdir logs");
    shell.write("logs/app.log", json_lines(0..3));
    import_logs(&shell);
    // Version 1 has the path instead of an id, and lacks the field "head".
    let mut state = parse_json_lines(&String::from_utf8(shell.read("s")).unwrap());
    state[0]["import"]["version"] = 1.into();
    let file = state[1]["batch"][0].as_object_mut().unwrap();
    file["file"] = file.remove("path").unwrap();
    file.remove("head").unwrap();
    shell.write("s", state.iter().map(|line| line.to_string() + "\n").collect::<String>());
    shell.write("logs/app.log.1", json_lines(0..4));
    shell.write("logs/app.log", json_lines(4..9));
    for _ in 0..2 {
        assert_eq!(import_logs(&shell), Vec::from_iter(0..9));
    }
}

#[test]
fn an_export_that_returns_to_earlier_values_is_imported_again() {
    let shell = Shell::new();
    shell.run_ok("mkdir logs");
    for (name, n) in [("a", 1), ("a", 22), ("a", 1), ("b", 333), ("c", 1)] {
        shell.write(&format!("logs/{name}"), format!("{{\"id\":1,\"n\":{n}}}\n"));
        import_counts(&shell, "people logs --key-field id --on-existing revise --state s", 0);
        assert_eq!(stored_numbers(&shell, "people"), [n], "{name}");
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it changes the time of a real file")]
fn a_last_row_without_a_line_end_waits_while_the_file_may_grow() {
    let shell = Shell::new();
    for partial_table in ["id,n\na,1\nb,56", "id,n\na,1\nb,\"560"] {
        shell.write("a.csv", partial_table);
        let output = shell.run("blockdb import sums a.csv --state s");
        assert!(
            output.status == 0 && output.stderr.contains("line 3 of a.csv has no line end"),
            "{output:?}"
        );
        assert_eq!(stored_numbers(&shell, "sums"), [1]);
    }
    shell.write("a.csv", "id,n\na,1\nb,5600\nc,7");
    assert_eq!(import_counts(&shell, "sums a.csv --state s", 0), [1, 0]);
    let file = std::fs::File::options().write(true).open(shell.path("a.csv")).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_secs(4000)).unwrap();
    assert_eq!(import_counts(&shell, "sums a.csv --state s", 0), [1, 0]);
    assert_eq!(stored_numbers(&shell, "sums"), [1, 5600, 7]);
    assert_eq!(import_counts(&shell, "sums a.csv --state s", 0), [0, 0]);
}

#[test]
fn a_renamed_table_keeps_its_types_and_is_not_stored_again_with_other_options() {
    let shell = Shell::new();
    shell.write("a.csv", "n,price\n1,1.5\n2,2.5\n");
    import_counts(&shell, "prices a.csv --state s", 0);
    shell.run_ok("mv a.csv b.csv");
    shell.write("b.csv", "n,price\n1,1.5\n2,2.5\n3,3.5\n");
    let output = shell.run("blockdb import prices b.csv --state s --type price=text");
    assert!(output.status == 1 && output.stderr.contains("options for tables"), "{output:?}");
    assert_eq!(import_counts(&shell, "prices b.csv --state s", 0), [1, 0]);
    assert_eq!(stored_numbers(&shell, "prices"), [1, 2, 3]);
}

#[test]
fn a_changed_file_with_keys_is_imported_again() {
    let shell = Shell::new();
    let arguments = "events a.jsonl --key-field n --on-existing revise --state events.state";
    shell.write("a.jsonl", "{\"n\":1,\"x\":1}\n{\"n\":2}\n");
    assert_eq!(import_counts(&shell, arguments, 0), [2, 0]);
    shell.write("a.jsonl", "{\"n\":1,\"x\":2}\n{\"n\":2}\n{\"n\":3}\n");
    let summary = shell.run_json(&format!("import {arguments}"), 0).pop().unwrap();
    let count = |name: &str| summary[name].as_u64().unwrap();
    assert_eq!(["inserted", "revised", "unchanged"].map(count), [1, 1, 1]);
    assert_eq!(import_counts(&shell, arguments, 0), [0, 0]);
}

#[test]
fn an_import_that_is_killed_again_and_again_stores_every_document_once() {
    let shell = Shell::new();
    shell.run_ok("mkdir logs");
    let expected: Vec<u64> = (0..12_000).collect();
    for (name, numbers) in [("a", 0..5000), ("b", 5000..5001), ("c", 5001..12_000)] {
        shell.write(&format!("logs/{name}.jsonl"), json_lines(numbers));
    }
    let start_import = || {
        let mut import =
            shell.blockdb_command("import events logs --state s --batch 300 --wait 120");
        import.stdout(Stdio::null()).spawn().unwrap()
    };

    // The first kill hits the sixth batch, which waits for the lock of a unique value.
    let db = blockdb_server::shared(Options::new()).unwrap().open(shell.path("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let unique = IndexOptions { unique: true, ..Default::default() };
    events.create_index("by_n", &["n"], unique).unwrap();
    let lock_holder = db.begin(TransactionOptions::default().timeout_ms(600_000)).unwrap();
    lock_holder.collection("events").insert(doc! { "n": 1500 }).unwrap();
    let mut import = start_import();
    wait::until("the import waits for the lock", || db.stats().unwrap().waiting_for_locks == 1);
    import.kill().unwrap();
    import.wait().unwrap();
    assert_eq!(events.count().unwrap(), 1500);
    drop(lock_holder);
    // The index would prevent the duplicates that this test looks for.
    events.drop_index("by_n").unwrap();
    db.close().unwrap();

    for attempt in 1.. {
        let mut import = start_import();
        // Each further kill comes at a later moment of the import.
        wait::let_time_pass(Duration::from_millis(30) * attempt);
        if let Some(status) = import.try_wait().unwrap() {
            assert!(status.success(), "{status}");
            break;
        }
        import.kill().unwrap();
        import.wait().unwrap();
        assert!(attempt < 200, "the import does not end");
    }
    assert_eq!(stored_numbers(&shell, "events"), expected);
    assert_eq!(shell.run("blockdb verify").status, 0);
}

#[test]
fn a_file_that_is_not_a_state_is_not_overwritten() {
    let shell = Shell::new();
    shell.write("a.jsonl", json_lines([1]));
    shell.write("b.jsonl", "{\"n\":2}");
    let output = shell.run("blockdb import events a.jsonl --state b.jsonl");
    assert!(output.status == 2 && output.stderr.contains("not the state file"), "{output:?}");
    assert_eq!(shell.read("b.jsonl"), b"{\"n\":2}");
    let output = shell.run("cat a.jsonl | blockdb import events - --state s");
    assert!(output.status == 2 && output.stderr.contains("--state needs files"), "{output:?}");
}

#[test]
fn a_few_equal_documents_do_not_make_a_copy_of_a_file_that_is_still_there() {
    let shell = Shell::new();
    shell.run_ok("mkdir logs");
    for (name, numbers, inserted) in [
        ("january", &[1][..], 1),
        ("february", &[1, 2, 3], 3),
        ("march", &[1, 2], 2),
        ("april", &[1], 1),
        ("january.1", &[1], 0),
        ("copy", &[1, 2, 3], 0),
        ("april", &[1, 4], 1),
    ] {
        shell.write(&format!("logs/{name}"), json_lines(numbers.iter().copied()));
        assert_eq!(import_counts(&shell, "events logs --state s", 0), [inserted, 0], "{name}");
    }
}

#[test]
fn a_short_log_with_the_same_first_lines_is_new_if_the_old_one_is_next_to_it() {
    for input in ["logs", "logs/app.log"] {
        let shell = Shell::new();
        shell.run_ok("mkdir logs");
        for numbers in [[0, 1, 2, 3, 4], [0, 1, 2, 55, 66]] {
            shell.write("logs/app.log", json_lines(numbers));
            assert_eq!(import_counts(&shell, &format!("events {input} --state s"), 0), [5, 0]);
            shell.run_ok("mv logs/app.log logs/app.log.1");
        }
    }
}

#[test]
fn cents_can_follow_whole_amounts() {
    let shell = Shell::new();
    shell.run_ok("mkdir logs");
    shell.write("logs/a.csv", "n,amount\n1,10\n2,20\n");
    import_logs(&shell);
    shell.write("logs/a.csv", "n,amount\n1,10\n2,20\n3,19.90\n");
    shell.write("logs/b.csv", "n,amount\n4,10.5\n5,20.25\n6,19.90\n");
    assert_eq!(import_logs(&shell), [1, 2, 3, 4, 5, 6]);
    assert_eq!(shell.run_ok("blockdb count events '{\"amount\":19.9}'"), "2\n");
    shell.write("logs/c.csv", "n,amount\n7,005\n8,6\n");
    let output = shell.run("blockdb import events logs --state s");
    assert!(output.status == 1 && output.stderr.contains("from a new file"), "{output:?}");
    shell.write("d.csv", "n,amount\n7,005\n");
    assert_eq!(import_counts(&shell, "events d.csv --type amount=float", 0), [1, 0]);
}
