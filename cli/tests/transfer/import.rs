//! Tests import and export, mostly with a sample of real records.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use blockdb_test_support::process;
use serde_json::Value;

use crate::shell::{Shell, objects};

const SAMPLE: &[u8] = include_bytes!("../../data/packages-sample.jsonl.gz");
const COUNT: u64 = 1525;

fn documents() -> Vec<Value> {
    let mut text = String::new();
    std::io::Read::read_to_string(&mut flate2::read::GzDecoder::new(SAMPLE), &mut text).unwrap();
    objects(&text)
}

fn imported() -> Shell {
    let shell = Shell::new();
    shell.write("sample.gz", SAMPLE);
    let last = shell.json("import packages sample.gz --key-field name", 0).pop().unwrap();
    assert_eq!((&last["inserted"], &last["rejected"]), (&COUNT.into(), &0.into()));
    shell
}

#[test]
fn an_export_equals_what_was_imported() {
    let shell = imported();
    let records = objects(&shell.ok("blockdb export packages"));
    let found: Vec<&Value> = records.iter().map(|record| &record["document"]).collect();
    assert_eq!(found, documents().iter().collect::<Vec<_>>());
    let seqs: Vec<u64> = records.iter().map(|record| record["seq"].as_u64().unwrap()).collect();
    assert!(seqs.is_sorted_by(|one, next| one < next));
    assert!(records.iter().all(|record| record["key"] == record["document"]["name"]));

    shell.ok("blockdb export packages all.jsonl");
    assert_eq!(objects(&String::from_utf8(shell.read("all.jsonl")).unwrap()), records);
}

#[test]
fn a_second_import_rejects_every_line_and_changes_nothing() {
    let shell = imported();
    let before = shell.ok("blockdb export packages");
    let ran =
        shell.run("zcat sample.gz | blockdb --output json import packages - --key-field name");
    assert_eq!(ran.status, 1);
    let last = objects(&ran.stdout).pop().unwrap();
    assert_eq!((&last["inserted"], &last["rejected"]), (&0.into(), &COUNT.into()));
    let mut told = objects(&ran.stderr);
    let summary = told.pop().unwrap();
    assert!(summary["note"].as_str().unwrap().contains("1525 lines were rejected"), "{summary}");
    assert_eq!(told.len(), 100);
    for (line, rejection) in (1..).zip(&told) {
        assert_eq!(
            (&rejection["line"], &rejection["code"]),
            (&line.into(), &"duplicate_key".into())
        );
    }
    assert_eq!(shell.ok("blockdb export packages"), before);
    assert_eq!(shell.ok("blockdb verify | tail -n 1").split(':').next(), Some("clean"));
}

#[test]
fn scans_are_in_byte_order_within_their_bounds_both_ways() {
    let shell = imported();
    let mut keys: Vec<String> =
        documents().iter().map(|each| each["name"].as_str().unwrap().to_owned()).collect();
    keys.sort_by(|one, other| one.as_bytes().cmp(other.as_bytes()));
    let scan = |options: &str| -> Vec<String> {
        let records = shell.json(&format!("scan packages {options}"), 0);
        records.iter().map(|record| record["key"].as_str().unwrap().to_owned()).collect()
    };
    let expect = |keep: &dyn Fn(&str) -> bool| -> Vec<String> {
        keys.iter().filter(|key| keep(key)).cloned().collect()
    };
    assert_eq!(scan(""), keys);
    assert_eq!(scan("--prefix lib"), expect(&|key| key.starts_with("lib")));
    assert_eq!(scan("--prefix lib --limit 5"), expect(&|key| key.starts_with("lib"))[..5]);
    assert_eq!(scan("--start g --end m"), expect(&|key| ("g".."m").contains(&key)));
    assert_eq!(scan("--start m --end g"), [""; 0]);
    assert_eq!(
        scan("--prefix lib --start libg --end libm"),
        expect(&|key| ("libg".."libm").contains(&key))
    );
    assert_eq!(scan("--prefix lib --start a --end z"), expect(&|key| key.starts_with("lib")));
    let mut backward = expect(&|key| key.starts_with("lib"));
    backward.reverse();
    assert_eq!(scan("--prefix lib --reverse"), backward);
    assert_eq!(scan("--reverse --limit 1"), keys[keys.len() - 1..]);
}

#[test]
fn packed_and_plain_input_give_the_same_records_from_files_and_pipes() {
    let shell = Shell::new();
    let plain: Vec<u8> =
        documents().iter().take(40).flat_map(|each| format!("{each}\n").into_bytes()).collect();
    shell.write("plain", &plain);
    shell.write("packed", zstd::encode_all(plain.as_slice(), 3).unwrap());
    shell.ok("cat plain | gzip > zipped");
    for (name, line) in [
        ("a", "blockdb import a plain --key-field name"),
        ("b", "blockdb import b packed --key-field name"),
        ("c", "blockdb import c zipped --key-field name"),
        ("d", "cat packed | blockdb import d - --key-field name"),
    ] {
        assert!(shell.ok(line).starts_with("inserted 40,"));
        let records = objects(&shell.ok(&format!("blockdb export {name}")));
        let found: Vec<&Value> = records.iter().map(|record| &record["document"]).collect();
        assert_eq!(found, documents().iter().take(40).collect::<Vec<_>>());
    }
}

#[test]
fn an_export_can_begin_and_end_at_a_sequence_number_or_a_time() {
    let shell = Shell::new();
    shell.ok("blockdb create events");
    let mut records = Vec::new();
    for n in 0..4 {
        let inserted = shell.json(&format!("insert events --key e-{n} '{{\"n\":{n}}}'"), 0);
        records.push(inserted.into_iter().next().unwrap());
    }
    let text = |index: usize, field: &str| {
        let value: &Value = &records[index][field];
        value.as_str().map_or_else(|| value.to_string(), str::to_owned)
    };
    for field in ["seq", "timestamp"] {
        let after = text(0, field);
        let until = text(2, field);
        let part = shell.ok(&format!("blockdb export events --after {after} --until {until}"));
        assert_eq!(objects(&part), records[1..=2], "by {field}");
        let rest = shell.ok(&format!("blockdb export events --after {until}"));
        assert_eq!(objects(&rest), records[3..], "by {field}");
    }
}

#[test]
fn an_export_reports_where_the_next_one_begins_and_refuses_that_position_after_a_restore() {
    let shell = Shell::new();
    shell.ok("blockdb create events");
    shell.ok("blockdb insert events --key old '{}'");
    shell.ok("blockdb backup copy");
    for n in 0..5 {
        shell.ok(&format!("blockdb insert events --key lost-{n} '{{}}'"));
    }
    let told = shell.json("export events part.jsonl", 0).pop().unwrap();
    let next = told["next"].as_str().unwrap().to_owned();
    assert!(shell.ok("blockdb export events part.jsonl").contains(&format!("--after {next}")));
    assert_eq!(shell.ok(&format!("blockdb export events --after {next}")), "");
    shell.ok("blockdb insert events --key later '{}'");
    let rest = objects(&shell.ok(&format!("blockdb export events --after {next}")));
    assert_eq!((rest.len(), &rest[0]["key"]), (1, &"later".into()));

    shell.ok("blockdb --db restored restore copy");
    let number = next.split('@').next().unwrap();
    for n in 0..9 {
        shell.ok(&format!("blockdb --db restored insert events --key new-{n} '{{}}'"));
        let place = if n == 0 { number } else { &next };
        let refused = shell.run(&format!("blockdb --db restored export events --after {place}"));
        assert_eq!((refused.status, &*refused.stdout), (1, ""), "{refused:?}");
        assert!(refused.stderr.contains("start again after"), "{refused:?}");
    }
}

#[test]
fn watch_refuses_a_place_after_a_restore() {
    let shell = Shell::new();
    shell.ok("blockdb create events && blockdb backup copy");
    shell.ok("blockdb insert events --key lost '{}'");
    let lost = &objects(&shell.ok("blockdb export events"))[0];
    let place = format!("{}@{}", lost["seq"], lost["timestamp"].as_str().unwrap());
    shell.ok("blockdb --db restored restore copy");
    for key in ["new-1", "new-2", "new-3"] {
        shell.ok(&format!("blockdb --db restored insert events --key {key} '{{}}'"));
    }
    for after in ["99", &place] {
        // Without the refusal, the command would wait for the next record, until the time limit of the test.
        let ran = shell.run(&format!("blockdb --db restored watch events --after {after}"));
        assert_eq!((ran.status, &*ran.stdout), (1, ""), "{after}: {ran:?}");
        assert!(ran.stderr.contains("start again after"), "{after}: {ran:?}");
    }
}

/// Starts an import from standard input. Returns the process, its input and the lines that it acknowledges.
fn import_with_acks(
    shell: &Shell,
    options: &str,
) -> (Child, ChildStdin, Lines<BufReader<ChildStdout>>) {
    let mut import = shell
        .blockdb(&format!("import events - --acks {options}"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let stdin = import.stdin.take().unwrap();
    let acknowledged = BufReader::new(import.stdout.take().unwrap()).lines();
    (import, stdin, acknowledged)
}

#[test]
fn each_batch_is_acknowledged_as_soon_as_it_is_committed_and_outlives_a_kill() {
    let shell = Shell::new();
    let (mut import, mut stdin, mut acknowledged) = import_with_acks(&shell, "--batch 3");
    for batch in 1..=4 {
        // The input stays open, so the acknowledgement must not wait for more of it.
        stdin.write_all(b"{\"a\":1}\n{\"a\":2}\n{\"a\":3}\n").unwrap();
        stdin.flush().unwrap();
        assert_eq!(acknowledged.next().unwrap().unwrap(), (batch * 3).to_string());
    }
    import.kill().unwrap();
    import.wait().unwrap();
    assert_eq!(shell.ok("blockdb count events").trim(), "12");
    assert_eq!(shell.run("blockdb verify").status, 0);
}

#[test]
fn documents_that_arrive_slowly_are_stored_before_their_batch_is_full() {
    for shell in [Shell::new(), Shell::served()] {
        shell.ok("blockdb create events --seal-interval-ms 100");
        let (mut import, mut stdin, mut acknowledged) = import_with_acks(&shell, "");
        for line in 1..=3 {
            stdin.write_all(b"{\"a\":1}\n").unwrap();
            assert_eq!(acknowledged.next().unwrap().unwrap(), line.to_string());
        }
        import.kill().unwrap();
        import.wait().unwrap();
        assert_eq!(shell.ok("blockdb count events").trim(), "3");
    }
}

#[test]
fn an_import_can_revise_or_skip_existing_documents() {
    for shell in [Shell::new(), Shell::served()] {
        let import = |file: &str, options: &str| {
            let told = shell.json(&format!("import people {file} --key-field id {options}"), 0);
            let count = |field: &str| told[0][field].as_u64().unwrap();
            [count("inserted"), count("revised"), count("unchanged"), count("rejected")]
        };
        shell.write("schema", r#"{"properties":{"active":{"type":"boolean","default":true}}}"#);
        shell.ok("blockdb create people --key-field id --revisions --schema schema");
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
        let names = |key: &str| -> Vec<Value> {
            let history = shell.json(&format!("history people {key}"), 0);
            history.iter().map(|record| record["document"]["name"].clone()).collect()
        };
        assert_eq!(names("p1"), ["Ann"]);
        assert_eq!(names("p2"), ["Bo", "Bob"]);
        // An export has all revisions, and finds each of them.
        shell.ok("blockdb export people all");
        assert_eq!(import("all", "--records --on-existing revise"), [0, 0, 5, 0]);
        assert_eq!(import("all", "--records --on-existing skip"), [0, 0, 5, 0]);
        shell.ok("blockdb import copy all --records --on-existing skip --on-error stop");
        assert_eq!(shell.json("history copy p2", 0).len(), 2);
        // One invalid document does not prevent the others.
        shell
            .write("wednesday", "{\"id\":\"p1\",\"active\":1}\n{\"id\":\"p2\",\"name\":\"Bea\"}\n");
        let ran = shell.run("blockdb import people wednesday --on-existing revise");
        assert!(
            ran.status == 1 && ran.stdout.contains("revised 1, unchanged 0, rejected 1"),
            "{ran:?}"
        );
        assert!(ran.stderr.starts_with("line 1: schema_violation"), "{ran:?}");
        assert_eq!(names("p2"), ["Bo", "Bob", "Bea"]);
        // Revisions that were stored before the end of a broken import are counted, too.
        shell.write("thursday", "{\"id\":\"p2\",\"name\":\"Bo\"}\n{\"id\":\"p1\",\"active\":1}\n");
        let options = "--on-existing revise --on-error stop --batch 1";
        let ran = shell.run(&format!("blockdb import people thursday {options}"));
        assert!(ran.status == 1 && ran.stderr.contains("; 1 record was stored"), "{ran:?}");
        assert_eq!(names("p2").len(), 4);
    }
}

#[test]
fn an_interrupted_import_reports_how_many_records_were_stored() {
    let shell = Shell::new();
    let (import, mut stdin, mut acknowledged) = import_with_acks(&shell, "--batch 3");
    // The input stays open, so that only the signal ends the import.
    stdin.write_all(b"{\"a\":1}\n{\"a\":2}\n{\"a\":3}\n{\"a\":4}\n").unwrap();
    assert_eq!(acknowledged.next().unwrap().unwrap(), "3");
    process::interrupt(&import);
    // The import stores the fourth line too, if its input pauses for long enough before the signal.
    let stored = acknowledged.last().map_or("3".to_owned(), Result::unwrap);
    let ended = import.wait_with_output().unwrap();
    let message = String::from_utf8(ended.stderr).unwrap();
    let expected = format!("the import was interrupted; {stored} records were stored");
    assert!(message.contains(&expected), "{message}");
    assert_eq!(ended.status.code(), Some(1));
    drop(stdin);
    assert_eq!(shell.ok("blockdb count events").trim(), stored);
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs private mounts"]
fn an_import_that_fills_the_disk_reports_how_many_records_were_stored() {
    let shell = Shell::new();
    // Only these commands see the new file system. It has 8 MB in memory.
    shell.write("full.sh", "mkdir -p full && mount -t tmpfs -o size=8m blockdb full && \"$@\"");
    let on_full_disk = "unshare --user --map-root-user --mount sh full.sh";
    shell.ok(&format!("{on_full_disk} true"));
    let line = format!("{{\"text\":\"{}\"}}\n", "x".repeat(1000));
    shell.write("lines", line.repeat(12_000));
    shell.write("import.sh", "blockdb --db full/db import c lines; blockdb --db full/db count c");
    let ran = shell.run(&format!("{on_full_disk} sh import.sh"));
    let stored: u64 = ran.stdout.trim().parse().unwrap();
    assert!((1..12_000).contains(&stored), "{ran:?}");
    assert!(ran.stderr.contains("error: storage_full"), "{ran:?}");
    assert!(ran.stderr.contains(&format!("; {stored} records were stored")), "{ran:?}");
}

#[test]
fn a_document_too_large_is_rejected_and_its_neighbours_are_kept() {
    let shell = Shell::new();
    let mut lines = b"{\"id\":1}\n{\"id\":2,\"blob\":\"".to_vec();
    lines.resize(lines.len() + (17 << 20), b'x');
    lines.extend_from_slice(b"\"}\n{\"id\":3}\n");
    shell.write("lines", lines);
    let ran = shell.run("blockdb --output json import big lines --key-field id");
    assert_eq!(ran.status, 1, "{ran:?}");
    let told = objects(&ran.stderr);
    assert_eq!((&told[0]["line"], &told[0]["code"]), (&2.into(), &"too_large".into()));
    assert_eq!(shell.ok("blockdb count big").trim(), "2");
}

#[test]
fn every_kind_of_value_comes_back_as_it_went_in() {
    let shell = Shell::new();
    let line = r#"{"i":9223372036854775807,"f":12.0,"g":1e300,"b":{"$binary":"AAEC"},"t":{"$timestamp":"2024-05-01T00:00:00.000001Z"},"n":null,"a":[[],{},true],"s":"Zürich \u0000 \"東京\""}"#;
    shell.write("lines", line);
    shell.ok("blockdb import kinds lines");
    let record = shell.json("export kinds", 0).pop().unwrap();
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
    shell.ok("blockdb import again records --records");
    assert_eq!(shell.json("export again", 0)[0]["document"], record["document"]);
}
