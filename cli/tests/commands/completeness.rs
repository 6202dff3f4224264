//! Tests what proofs of completeness mean: periods, ended records, values of other types, and erasures.
#![allow(clippy::unwrap_used, reason = "a test")]

use serde_json::Value;

use crate::shell::Shell;

const KEY: &str = "--verifier-key log.key";
const SUM: &str = r#"--filter '{"customer":17}' --sum amount"#;

fn put(shell: &Shell, key: &str, fields: &str) {
    shell.ok(&format!("blockdb put pay {key} '{{{fields}}}'"));
}

/// Makes an evidence file. Returns its records as `KEY/REVISION`, and its field `complete`.
fn evidence(shell: &Shell, options: &str) -> (Vec<String>, Value) {
    shell.ok(&format!("blockdb evidence pay {options} -o e.html"));
    let lines = shell.json(&format!("check e.html {KEY}"), 0);
    let name = |it: &Value| {
        Some(format!("{}/{}", it["record"]["key"].as_str()?, it["record"]["revision"]))
    };
    let mut records: Vec<String> = lines.iter().filter_map(name).collect();
    records.sort();
    (records, lines[0]["complete"].clone())
}

fn with_index(fields: &str) -> Shell {
    let shell = Shell::new();
    shell.ok("blockdb create pay --revisions && blockdb verifier-key > log.key");
    shell.ok(&format!("blockdb index create pay proven {fields} --provable --sum amount"));
    shell
}

#[test]
fn all_records_of_a_period_are_proven_without_a_map() {
    for shell in [Shell::new(), Shell::served()] {
        shell.ok("blockdb create pay --revisions && blockdb verifier-key > log.key");
        shell.ok("blockdb configure pay ended_field=cancelled");
        let keys = ["before", "kept", "erased", "revised", "ended"];
        keys.iter().for_each(|key| put(&shell, key, ""));
        put(&shell, "ended", r#""cancelled":true"#);
        ["after", "revised"].iter().for_each(|key| put(&shell, key, ""));
        shell.ok("blockdb erase pay erased --reason 'request 17' --yes");
        let time = |key: &str| {
            let record = shell.json(&format!("get pay {key}"), 0).remove(0);
            record["timestamp"].as_str().unwrap().to_owned()
        };
        let period = format!("--since {} --until {}", time("kept"), time("ended"));

        let (records, complete) = evidence(&shell, &period);
        assert_eq!(records, ["ended/1", "ended/2", "kept/1", "revised/1"]);
        assert!(complete["erased"] == 1 && complete["replaced"] == 0, "{complete}");
        let printed = shell.ok(&format!("blockdb check e.html {KEY}"));
        assert!(
            printed.contains("every record and revision") && printed.contains("request 17"),
            "{printed}"
        );
        let check =
            |filter: &str| shell.run(&format!("blockdb check e.html {KEY} --filter '{filter}'"));
        assert_eq!(check(&complete["filter"].to_string()).status, 0);
        assert_eq!(check("{}").status, 1);

        // A file that lacks a receipt of the period is refused, also with a new checksum.
        shell.ok("sed -n '/^blockdb.evidence@1$/,/^sha256 /p' e.html | head -n -2 > block");
        let html = String::from_utf8(shell.read("e.html")).unwrap();
        let block = String::from_utf8(shell.read("block")).unwrap();
        let (before, rest) = html.split_once(&block).unwrap();
        let sum = &shell.ok("sha256sum block")[..64];
        let after = &rest[rest.find("</script>").unwrap()..];
        shell.write("e.html", format!("{before}{block}sha256 {sum}\n{after}"));
        let ran = shell.run(&format!("blockdb check e.html {KEY}"));
        assert!(ran.status == 3 && ran.stderr.contains("leaves out"), "{ran:?}");

        let (records, _) = evidence(&shell, &format!("{period} --all-revisions"));
        assert_eq!(records, ["ended/1", "ended/2", "kept/1", "revised/1"]);
        assert_eq!(
            evidence(&shell, &format!("--since {}", time("after"))).0,
            ["after/1", "revised/2"]
        );
        let (records, complete) = evidence(&shell, "--until 2001-01-01");
        assert!(records.is_empty() && complete["count"] == 0, "{complete}");
        let ran = shell.run(r#"blockdb evidence pay --since 1h --filter '{"n":null}' -o e.html"#);
        assert!(ran.status == 0 && ran.stderr.contains("no other condition"), "{ran:?}");
    }
}

#[test]
fn a_log_that_began_after_a_period_does_not_prove_that_it_has_no_records() {
    let shell = with_index("customer");
    put(&shell, "p-1", "");
    shell.ok("blockdb drop pay --yes && blockdb create pay");
    shell.ok("blockdb evidence pay --since 1h -o e.html");
    let ran = shell.run(&format!("blockdb check e.html {KEY}"));
    assert!(ran.status == 1 && ran.stdout.contains("in an earlier log"), "{ran:?}");

    shell.ok("blockdb configure pay provable=true && blockdb prove pay p-1 --newest -o a.answer");
    let ran = shell.run(&format!("blockdb check a.answer {KEY}"));
    assert!(ran.status == 0 && ran.stderr.contains("in an earlier log"), "{ran:?}");

    shell.ok("blockdb backup first");
    restore(&shell, "first");
    shell.ok("blockdb evidence pay --since 1h -o e.html");
    let ran = shell.run(&format!("blockdb check e.html {KEY}"));
    assert!(ran.status == 1 && ran.stdout.contains("may have replaced a dropped"), "{ran:?}");
}

/// Replaces the database by a restored one with the same keys.
fn restore(shell: &Shell, backup: &str) {
    shell.ok(&format!("mv data before-{backup} && blockdb restore {backup}"));
    shell.ok(&format!("cp -R before-{backup}/global_metadata/keys data/global_metadata/"));
}

#[test]
fn a_later_restore_does_not_hide_one_that_has_cut_a_period() {
    let shell = with_index("customer");
    put(&shell, "p-1", "");
    shell.ok("blockdb backup first");
    put(&shell, "p-2", "");
    restore(&shell, "first");
    ["p-3", "p-4"].iter().for_each(|key| put(&shell, key, ""));
    shell.ok("blockdb backup second");
    restore(&shell, "second");
    let time = |key: &str| shell.json(&format!("get pay {key}"), 0)[0]["timestamp"].to_string();
    evidence(&shell, &format!("--since {} --until {}", time("p-1"), time("p-3")));
    let ran = shell.run(&format!("blockdb check e.html {KEY}"));
    assert!(ran.stderr.contains("was restored or recovered at"), "{ran:?}");
}

#[test]
fn a_reader_can_require_a_period_by_its_days() {
    let shell = with_index("customer");
    evidence(&shell, "--since 2001-03-01 --until 2001-03-31");
    let check = |first: &str| {
        let filter = format!(r#"{{"$time":{{"$gte":"{first}","$lt":"2001-04-01"}}}}"#);
        shell.run(&format!("blockdb check e.html {KEY} --filter '{filter}'"))
    };
    let ran = check("2001-03-01");
    assert!(
        ran.status == 0 && ran.stdout.contains("from 2001-03-01 through 2001-03-31"),
        "{ran:?}"
    );
    assert_eq!([check("2001-03-01T01:00:00+01:00").status, check("2001-02-28").status], [0, 1]);
}

#[test]
fn clearing_the_ended_field_does_not_get_a_sum_of_ended_records_accepted() {
    let shell = with_index("customer");
    shell.ok("blockdb configure pay ended_field=cancelled");
    put(&shell, "p-1", r#""customer":17,"amount":5"#);
    put(&shell, "p-2", r#""customer":17,"amount":100,"cancelled":true"#);
    shell.ok("blockdb prove pay p-1 --newest -o a.answer && blockdb configure pay ended_field=");
    let ran = shell.run(&format!("blockdb prove pay {SUM} --last -o a.answer"));
    assert!(ran.status == 2 && ran.stderr.contains("soft-deleted records"), "{ran:?}");

    shell.ok(&format!("blockdb prove pay {SUM} -o a.answer"));
    let ran = shell.run(&format!("blockdb check a.answer {KEY} {SUM}"));
    assert!(ran.stderr.contains(r#""cancelled" has marked soft-deleted records"#), "{ran:?}");
    shell.ok("blockdb verify --expect a.answer && blockdb configure pay ended_field=cancelled");
    let ran = shell.run("blockdb verify --expect a.answer");
    assert!(
        ran.status == 1 && (ran.stdout.clone() + &ran.stderr).contains("marks as soft-deleted"),
        "{ran:?}"
    );
}

#[test]
fn check_names_the_types_that_a_filter_cannot_match() {
    let shell = with_index("customer,day");
    let sum = r#"--filter '{"customer":17,"day":{"$gte":"2026-01","$lt":"2026-04"}}' --sum amount"#;
    let warnings = || {
        shell.ok(&format!("blockdb prove pay {sum} -o a.answer"));
        shell.run(&format!("blockdb check a.answer {KEY} {sum}")).stderr
    };
    put(&shell, "p-1", r#""customer":17,"day":"2026-01-05","amount":5"#);
    put(&shell, "p-2", r#""customer":17"#);
    assert!(!warnings().contains("type"));
    put(&shell, "p-3", r#""customer":"17","day":"2026-01-06","amount":100"#);
    put(&shell, "p-4", r#""customer":17,"day":{"$timestamp":"2026-02-01T00:00:00Z"}"#);
    // These values are not next to the range.
    put(&shell, "p-5", r#""customer":17,"day":"2026-07-01","amount":1"#);
    put(&shell, "p-6", r#""customer":17,"day":"2025-07-01","amount":1"#);
    put(&shell, "p-7", r#""customer":17,"day":true,"amount":1"#);
    let printed = warnings();
    assert!(printed.contains(r#""customer" also has values of the type text"#), "{printed}");
    assert!(printed.contains(r#""day" also has values of the type boolean"#), "{printed}");
    assert!(printed.contains(r#""day" also has values of the type timestamp"#), "{printed}");
}

#[test]
#[cfg(unix)]
fn verify_fails_if_it_cannot_build_large_maps() {
    let shell = with_index("customer");
    let line = format!("{{\"pixels\":\"{}\"}}\n", "x".repeat(12 << 20));
    shell.write("large.jsonl", line.repeat(3));
    shell.ok("blockdb import pay large.jsonl && blockdb prove pay p-1 --newest -o a.answer");
    let ran = shell.run("TMPDIR=$PWD/missing blockdb verify");
    assert!(ran.status != 0 && ran.stderr.contains("TMPDIR can change"), "{ran:?}");
    shell.ok("TMPDIR=$PWD blockdb verify");
}

#[test]
fn an_erasure_does_not_end_the_audit_of_an_absent_key() {
    let shell = with_index("customer");
    put(&shell, "p-1", r#""customer":17"#);
    shell.ok("blockdb prove pay p-9 --newest -o a.answer");
    shell.ok("blockdb erase pay p-1 --reason 'request 17' --yes");
    shell.ok("blockdb verify --expect a.answer");
}
