//! Tests import and export, mostly with a sample of real records.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use blockdb_test_support::process;
use serde_json::Value;

use crate::shell::{Shell, parse_json_lines};

const SAMPLE: &[u8] = include_bytes!("../../data/packages-sample.jsonl.gz");
const SAMPLE_RECORD_COUNT: u64 = 1525;

fn sample_documents() -> Vec<Value> {
    let mut text = String::new();
    std::io::Read::read_to_string(&mut flate2::read::GzDecoder::new(SAMPLE), &mut text).unwrap();
    parse_json_lines(&text)
}

fn shell_with_sample() -> Shell {
    let shell = Shell::new();
    shell.write("sample.gz", SAMPLE);
    let summary = shell.run_json("import packages sample.gz --key-field name", 0).pop().unwrap();
    assert_eq!(
        (&summary["inserted"], &summary["rejected"]),
        (&SAMPLE_RECORD_COUNT.into(), &0.into())
    );
    shell
}

#[test]
fn an_export_equals_what_was_imported() {
    let shell = shell_with_sample();
    let records = parse_json_lines(&shell.run_ok("blockdb export packages"));
    let found: Vec<&Value> = records.iter().map(|record| &record["document"]).collect();
    assert_eq!(found, sample_documents().iter().collect::<Vec<_>>());
    let seqs: Vec<u64> = records.iter().map(|record| record["seq"].as_u64().unwrap()).collect();
    assert!(seqs.is_sorted_by(|one, next| one < next));
    assert!(records.iter().all(|record| record["key"] == record["document"]["name"]));

    shell.run_ok("blockdb export packages all.jsonl");
    assert_eq!(parse_json_lines(&String::from_utf8(shell.read("all.jsonl")).unwrap()), records);
}

#[test]
fn a_second_import_rejects_every_line_and_changes_nothing() {
    let shell = shell_with_sample();
    let before = shell.run_ok("blockdb export packages");
    let output =
        shell.run("zcat sample.gz | blockdb --output json import packages - --key-field name");
    assert_eq!(output.status, 1);
    let repeat_summary = parse_json_lines(&output.stdout).pop().unwrap();
    assert_eq!(
        (&repeat_summary["inserted"], &repeat_summary["rejected"]),
        (&0.into(), &SAMPLE_RECORD_COUNT.into())
    );
    let mut messages = parse_json_lines(&output.stderr);
    let rejection_note = messages.pop().unwrap();
    assert!(
        rejection_note["note"].as_str().unwrap().contains("1525 lines were rejected"),
        "{rejection_note}"
    );
    assert_eq!(messages.len(), 100);
    for (line, rejection) in (1..).zip(&messages) {
        assert_eq!(
            (&rejection["line"], &rejection["code"]),
            (&line.into(), &"duplicate_key".into())
        );
    }
    assert_eq!(shell.run_ok("blockdb export packages"), before);
    assert_eq!(shell.run_ok("blockdb verify | tail -n 1").split(':').next(), Some("clean"));
}

#[test]
fn scans_are_in_byte_order_within_their_bounds_both_ways() {
    let shell = shell_with_sample();
    let mut keys: Vec<String> =
        sample_documents().iter().map(|each| each["name"].as_str().unwrap().to_owned()).collect();
    keys.sort_by(|one, other| one.as_bytes().cmp(other.as_bytes()));
    let scan = |options: &str| -> Vec<String> {
        let records = shell.run_json(&format!("scan packages {options}"), 0);
        records.iter().map(|record| record["key"].as_str().unwrap().to_owned()).collect()
    };
    let keys_where = |predicate: &dyn Fn(&str) -> bool| -> Vec<String> {
        keys.iter().filter(|key| predicate(key)).cloned().collect()
    };
    assert_eq!(scan(""), keys);
    assert_eq!(scan("--prefix lib"), keys_where(&|key| key.starts_with("lib")));
    assert_eq!(scan("--prefix lib --limit 5"), keys_where(&|key| key.starts_with("lib"))[..5]);
    assert_eq!(scan("--start g --end m"), keys_where(&|key| ("g".."m").contains(&key)));
    assert_eq!(scan("--start m --end g"), [""; 0]);
    assert_eq!(
        scan("--prefix lib --start libg --end libm"),
        keys_where(&|key| ("libg".."libm").contains(&key))
    );
    assert_eq!(scan("--prefix lib --start a --end z"), keys_where(&|key| key.starts_with("lib")));
    let mut backward = keys_where(&|key| key.starts_with("lib"));
    backward.reverse();
    assert_eq!(scan("--prefix lib --reverse"), backward);
    assert_eq!(scan("--reverse --limit 1"), keys[keys.len() - 1..]);
}

#[test]
fn packed_and_plain_input_give_the_same_records_from_files_and_pipes() {
    let shell = Shell::new();
    let plain: Vec<u8> = sample_documents()
        .iter()
        .take(40)
        .flat_map(|each| format!("{each}\n").into_bytes())
        .collect();
    shell.write("plain", &plain);
    shell.write("packed", zstd::encode_all(plain.as_slice(), 3).unwrap());
    shell.run_ok("cat plain | gzip > zipped");
    for (name, line) in [
        ("a", "blockdb import a plain --key-field name"),
        ("b", "blockdb import b packed --key-field name"),
        ("c", "blockdb import c zipped --key-field name"),
        ("d", "cat packed | blockdb import d - --key-field name"),
    ] {
        assert!(shell.run_ok(line).starts_with("inserted 40,"));
        let records = parse_json_lines(&shell.run_ok(&format!("blockdb export {name}")));
        let found: Vec<&Value> = records.iter().map(|record| &record["document"]).collect();
        assert_eq!(found, sample_documents().iter().take(40).collect::<Vec<_>>());
    }
}

#[test]
fn an_export_can_begin_and_end_at_a_sequence_number_or_a_time() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    let mut records = Vec::new();
    for n in 0..4 {
        let inserted = shell.run_json(&format!("insert events --key e-{n} '{{\"n\":{n}}}'"), 0);
        records.push(inserted.into_iter().next().unwrap());
    }
    let field_text = |index: usize, field: &str| {
        let value: &Value = &records[index][field];
        value.as_str().map_or_else(|| value.to_string(), str::to_owned)
    };
    for field in ["seq", "timestamp"] {
        let after = field_text(0, field);
        let until = field_text(2, field);
        let part = shell.run_ok(&format!("blockdb export events --after {after} --until {until}"));
        assert_eq!(parse_json_lines(&part), records[1..=2], "by {field}");
        let rest = shell.run_ok(&format!("blockdb export events --after {until}"));
        assert_eq!(parse_json_lines(&rest), records[3..], "by {field}");
    }
}

#[test]
fn an_export_reports_where_the_next_one_begins_and_refuses_that_position_after_a_restore() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    shell.run_ok("blockdb insert events --key old '{}'");
    shell.run_ok("blockdb backup copy");
    for n in 0..5 {
        shell.run_ok(&format!("blockdb insert events --key lost-{n} '{{}}'"));
    }
    let summary = shell.run_json("export events part.jsonl", 0).pop().unwrap();
    let next_position = summary["next"].as_str().unwrap().to_owned();
    assert!(
        shell
            .run_ok("blockdb export events part.jsonl")
            .contains(&format!("--after {next_position}"))
    );
    assert_eq!(shell.run_ok(&format!("blockdb export events --after {next_position}")), "");
    shell.run_ok("blockdb insert events --key later '{}'");
    let rest =
        parse_json_lines(&shell.run_ok(&format!("blockdb export events --after {next_position}")));
    assert_eq!((rest.len(), &rest[0]["key"]), (1, &"later".into()));

    shell.run_ok("blockdb --db restored restore copy");
    let bare_seq = next_position.split('@').next().unwrap();
    for n in 0..9 {
        shell.run_ok(&format!("blockdb --db restored insert events --key new-{n} '{{}}'"));
        let position = if n == 0 { bare_seq } else { &next_position };
        let refusal = shell.run(&format!("blockdb --db restored export events --after {position}"));
        assert_eq!((refusal.status, &*refusal.stdout), (1, ""), "{refusal:?}");
        assert!(refusal.stderr.contains("start again after"), "{refusal:?}");
    }
}

#[test]
fn watch_refuses_a_place_after_a_restore() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb backup copy");
    shell.run_ok("blockdb insert events --key lost '{}'");
    let lost_record = &parse_json_lines(&shell.run_ok("blockdb export events"))[0];
    let position = format!("{}@{}", lost_record["seq"], lost_record["timestamp"].as_str().unwrap());
    shell.run_ok("blockdb --db restored restore copy");
    for key in ["new-1", "new-2", "new-3"] {
        shell.run_ok(&format!("blockdb --db restored insert events --key {key} '{{}}'"));
    }
    for after in ["99", &position] {
        // Without the refusal, the command would wait for the next record, until the time limit of the test.
        let output = shell.run(&format!("blockdb --db restored watch events --after {after}"));
        assert_eq!((output.status, &*output.stdout), (1, ""), "{after}: {output:?}");
        assert!(output.stderr.contains("start again after"), "{after}: {output:?}");
    }
}

/// Starts an import from standard input. Returns the process, its input and the lines that it acknowledges.
fn spawn_import_with_acks(
    shell: &Shell,
    options: &str,
) -> (Child, ChildStdin, Lines<BufReader<ChildStdout>>) {
    let mut import = shell
        .blockdb_command(&format!("import events - --acks {options}"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let stdin = import.stdin.take().unwrap();
    let acks = BufReader::new(import.stdout.take().unwrap()).lines();
    (import, stdin, acks)
}

#[test]
fn each_batch_is_acknowledged_as_soon_as_it_is_committed_and_outlives_a_kill() {
    let shell = Shell::new();
    let (mut import, mut stdin, mut acks) = spawn_import_with_acks(&shell, "--batch 3");
    for batch in 1..=4 {
        // The input stays open, so the acknowledgement must not wait for more of it.
        stdin.write_all(b"{\"a\":1}\n{\"a\":2}\n{\"a\":3}\n").unwrap();
        stdin.flush().unwrap();
        assert_eq!(acks.next().unwrap().unwrap(), (batch * 3).to_string());
    }
    import.kill().unwrap();
    import.wait().unwrap();
    assert_eq!(shell.run_ok("blockdb count events").trim(), "12");
    assert_eq!(shell.run("blockdb verify").status, 0);
}

#[test]
fn documents_that_arrive_slowly_are_stored_before_their_batch_is_full() {
    for shell in [Shell::new(), Shell::with_server()] {
        shell.run_ok("blockdb create events --seal-interval-ms 100");
        let (mut import, mut stdin, mut acks) = spawn_import_with_acks(&shell, "");
        for line in 1..=3 {
            stdin.write_all(b"{\"a\":1}\n").unwrap();
            assert_eq!(acks.next().unwrap().unwrap(), line.to_string());
        }
        import.kill().unwrap();
        import.wait().unwrap();
        assert_eq!(shell.run_ok("blockdb count events").trim(), "3");
    }
}

#[test]
fn an_import_can_revise_or_skip_existing_documents() {
    for shell in [Shell::new(), Shell::with_server()] {
        let import = |file: &str, options: &str| {
            let summaries =
                shell.run_json(&format!("import people {file} --key-field id {options}"), 0);
            let count = |field: &str| summaries[0][field].as_u64().unwrap();
            [count("inserted"), count("revised"), count("unchanged"), count("rejected")]
        };
        shell.write("schema", r#"{"properties":{"active":{"type":"boolean","default":true}}}"#);
        shell.run_ok("blockdb create people --key-field id --revisions --schema schema");
        shell
            .write("monday", "{\"id\":\"p1\",\"name\":\"Ann\"}\n{\"id\":\"p2\",\"name\":\"Bo\"}\n");
        shell.write(
            "tuesday",
            "{\"id\":\"p1\",\"name\":\"Ann\"}\n{\"id\":\"p2\",\"name\":\"Bob\"}\n\
             {\"id\":\"p3\",\"name\":\"Cy\"}\n{\"id\":\"p3\",\"name\":\"Cyd\"}\n",
        );
        assert_eq!(import("monday", "--on-existing revise"), [2, 0, 0, 0]);
        assert_eq!(import("monday", "--on-existing revise"), [0, 0, 2, 0]);
        assert_eq!(import("tuesday", "--on-existing skip"), [1, 0, 3, 0]);
        assert_eq!(import("tuesday", "--on-existing revise --on-error stop"), [0, 2, 2, 0]);
        let names_in_history = |key: &str| -> Vec<Value> {
            let history = shell.run_json(&format!("history people {key}"), 0);
            history.iter().map(|record| record["document"]["name"].clone()).collect()
        };
        assert_eq!(names_in_history("p1"), ["Ann"]);
        assert_eq!(names_in_history("p2"), ["Bo", "Bob"]);
        // An export has all revisions, and finds each of them.
        shell.run_ok("blockdb export people all");
        assert_eq!(import("all", "--records --on-existing revise"), [0, 0, 5, 0]);
        assert_eq!(import("all", "--records --on-existing skip"), [0, 0, 5, 0]);
        shell.run_ok("blockdb import copy all --records --on-existing skip --on-error stop");
        assert_eq!(shell.run_json("history copy p2", 0).len(), 2);
        // One invalid document does not prevent the others.
        shell
            .write("wednesday", "{\"id\":\"p1\",\"active\":1}\n{\"id\":\"p2\",\"name\":\"Bea\"}\n");
        let output = shell.run("blockdb import people wednesday --on-existing revise");
        assert!(
            output.status == 1 && output.stdout.contains("revised 1, unchanged 0, rejected 1"),
            "{output:?}"
        );
        assert!(output.stderr.starts_with("line 1: schema_violation"), "{output:?}");
        assert_eq!(names_in_history("p2"), ["Bo", "Bob", "Bea"]);
        // Revisions that were stored before the end of a broken import are counted, too.
        shell.write("thursday", "{\"id\":\"p2\",\"name\":\"Bo\"}\n{\"id\":\"p1\",\"active\":1}\n");
        let options = "--on-existing revise --on-error stop --batch 1";
        let output = shell.run(&format!("blockdb import people thursday {options}"));
        assert!(
            output.status == 1 && output.stderr.contains("; 1 record was stored"),
            "{output:?}"
        );
        assert_eq!(names_in_history("p2").len(), 4);
    }
}

#[test]
fn an_interrupted_import_reports_how_many_records_were_stored() {
    let shell = Shell::new();
    let (import, mut stdin, mut acks) = spawn_import_with_acks(&shell, "--batch 3");
    // The input stays open, so that only the signal ends the import.
    stdin.write_all(b"{\"a\":1}\n{\"a\":2}\n{\"a\":3}\n{\"a\":4}\n").unwrap();
    assert_eq!(acks.next().unwrap().unwrap(), "3");
    process::interrupt(&import);
    // The import stores the fourth line too, if its input pauses for long enough before the signal.
    let stored_count = acks.last().map_or("3".to_owned(), Result::unwrap);
    let exit_output = import.wait_with_output().unwrap();
    let message = String::from_utf8(exit_output.stderr).unwrap();
    let expected = format!("the import was interrupted; {stored_count} records were stored");
    assert!(message.contains(&expected), "{message}");
    assert_eq!(exit_output.status.code(), Some(1));
    drop(stdin);
    assert_eq!(shell.run_ok("blockdb count events").trim(), stored_count);
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs private mounts"]
fn an_import_that_fills_the_disk_reports_how_many_records_were_stored() {
    let shell = Shell::new();
    // Only these commands see the new file system. It has 8 MB in memory.
    shell.write("full.sh", "mkdir -p full && mount -t tmpfs -o size=8m blockdb full && \"$@\"");
    let on_full_disk = "unshare --user --map-root-user --mount sh full.sh";
    shell.run_ok(&format!("{on_full_disk} true"));
    let line = format!("{{\"text\":\"{}\"}}\n", "x".repeat(1000));
    shell.write("lines", line.repeat(12_000));
    shell.write("import.sh", "blockdb --db full/db import c lines; blockdb --db full/db count c");
    let output = shell.run(&format!("{on_full_disk} sh import.sh"));
    let stored_count: u64 = output.stdout.trim().parse().unwrap();
    assert!((1..12_000).contains(&stored_count), "{output:?}");
    assert!(output.stderr.contains("error: storage_full"), "{output:?}");
    assert!(output.stderr.contains(&format!("; {stored_count} records were stored")), "{output:?}");
}

#[test]
fn a_document_too_large_is_rejected_and_its_neighbours_are_kept() {
    let shell = Shell::new();
    let mut lines = b"{\"id\":1}\n{\"id\":2,\"blob\":\"".to_vec();
    lines.resize(lines.len() + (17 << 20), b'x');
    lines.extend_from_slice(b"\"}\n{\"id\":3}\n");
    shell.write("lines", lines);
    let output = shell.run("blockdb --output json import big lines --key-field id");
    assert_eq!(output.status, 1, "{output:?}");
    let messages = parse_json_lines(&output.stderr);
    assert_eq!((&messages[0]["line"], &messages[0]["code"]), (&2.into(), &"too_large".into()));
    assert_eq!(shell.run_ok("blockdb count big").trim(), "2");
}

#[test]
fn every_kind_of_value_comes_back_as_it_went_in() {
    let shell = Shell::new();
    let line = r#"{"i":9223372036854775807,"f":12.0,"g":1e300,"b":{"$binary":"AAEC"},"t":{"$timestamp":"2024-05-01T00:00:00.000001Z"},"n":null,"a":[[],{},true],"s":"Zürich \u0000 \"東京\""}"#;
    shell.write("lines", line);
    shell.run_ok("blockdb import kinds lines");
    let record = shell.run_json("export kinds", 0).pop().unwrap();
    let sorted = |value: &Value| -> BTreeMap<String, Value> {
        value
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    };
    assert_eq!(sorted(&record["document"]), sorted(&serde_json::from_str(line).unwrap()));
    shell.write("records", record.to_string());
    shell.run_ok("blockdb import again records --records");
    assert_eq!(shell.run_json("export again", 0)[0]["document"], record["document"]);
}
