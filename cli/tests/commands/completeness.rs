//! Tests what completeness proofs mean: periods, soft-deleted records, values of other types, and erasures.
#![allow(clippy::unwrap_used, reason = "a test")]

use serde_json::Value;

use crate::shell::Shell;

const VERIFIER_KEY_OPTION: &str = "--verifier-key log.key";
const SUM_QUERY: &str = r#"--filter '{"customer":17}' --sum amount"#;

fn put_payment(shell: &Shell, key: &str, fields: &str) {
    shell.run_ok(&format!("blockdb put pay {key} '{{{fields}}}'"));
}

/// Makes an evidence file. Returns its records as `KEY/REVISION`, and its field `complete`.
fn make_evidence(shell: &Shell, options: &str) -> (Vec<String>, Value) {
    shell.run_ok(&format!("blockdb evidence pay {options} -o e.html"));
    let lines = shell.run_json(&format!("check e.html {VERIFIER_KEY_OPTION}"), 0);
    let name = |it: &Value| {
        Some(format!("{}/{}", it["record"]["key"].as_str()?, it["record"]["revision"]))
    };
    let mut records: Vec<String> = lines.iter().filter_map(name).collect();
    records.sort();
    (records, lines[0]["complete"].clone())
}

fn shell_with_provable_index(fields: &str) -> Shell {
    let shell = Shell::new();
    shell.run_ok("blockdb create pay --revisions && blockdb verifier-key > log.key");
    shell.run_ok(&format!("blockdb index create pay proven {fields} --provable --sum amount"));
    shell
}

#[test]
fn all_records_of_a_period_are_proven_without_a_map() {
    for shell in [Shell::new(), Shell::with_server()] {
        shell.run_ok("blockdb create pay --revisions && blockdb verifier-key > log.key");
        shell.run_ok("blockdb configure pay ended_field=cancelled");
        let keys = ["before", "kept", "erased", "revised", "ended"];
        keys.iter().for_each(|key| put_payment(&shell, key, ""));
        put_payment(&shell, "ended", r#""cancelled":true"#);
        ["after", "revised"].iter().for_each(|key| put_payment(&shell, key, ""));
        shell.run_ok("blockdb erase pay erased --reason 'request 17' --yes");
        let time = |key: &str| {
            let record = shell.run_json(&format!("get pay {key}"), 0).remove(0);
            record["timestamp"].as_str().unwrap().to_owned()
        };
        let period = format!("--since {} --until {}", time("kept"), time("ended"));

        let (records, completeness_report) = make_evidence(&shell, &period);
        assert_eq!(records, ["ended/1", "ended/2", "kept/1", "revised/1"]);
        assert!(
            completeness_report["erased"] == 1 && completeness_report["replaced"] == 0,
            "{completeness_report}"
        );
        let output_text = shell.run_ok(&format!("blockdb check e.html {VERIFIER_KEY_OPTION}"));
        assert!(
            output_text.contains("every record and revision") && output_text.contains("request 17"),
            "{output_text}"
        );
        let check = |filter: &str| {
            shell.run(&format!("blockdb check e.html {VERIFIER_KEY_OPTION} --filter '{filter}'"))
        };
        assert_eq!(check(&completeness_report["filter"].to_string()).status, 0);
        assert_eq!(check("{}").status, 1);

        // A file that lacks a receipt of the period is refused, also with a new checksum.
        shell.run_ok("sed -n '/^blockdb.evidence@1$/,/^sha256 /p' e.html | head -n -2 > block");
        let html = String::from_utf8(shell.read("e.html")).unwrap();
        let block = String::from_utf8(shell.read("block")).unwrap();
        let (before, rest) = html.split_once(&block).unwrap();
        let checksum = &shell.run_ok("sha256sum block")[..64];
        let after = &rest[rest.find("</script>").unwrap()..];
        shell.write("e.html", format!("{before}{block}sha256 {checksum}\n{after}"));
        let output = shell.run(&format!("blockdb check e.html {VERIFIER_KEY_OPTION}"));
        assert!(output.status == 3 && output.stderr.contains("leaves out"), "{output:?}");

        let (records, _) = make_evidence(&shell, &format!("{period} --all-revisions"));
        assert_eq!(records, ["ended/1", "ended/2", "kept/1", "revised/1"]);
        assert_eq!(
            make_evidence(&shell, &format!("--since {}", time("after"))).0,
            ["after/1", "revised/2"]
        );
        let (records, completeness_report) = make_evidence(&shell, "--until 2001-01-01");
        assert!(records.is_empty() && completeness_report["count"] == 0, "{completeness_report}");
        let output =
            shell.run(r#"blockdb evidence pay --since 1h --filter '{"n":null}' -o e.html"#);
        assert!(output.status == 0 && output.stderr.contains("no other condition"), "{output:?}");
    }
}

#[test]
fn a_log_that_began_after_a_period_does_not_prove_that_it_has_no_records() {
    let shell = shell_with_provable_index("customer");
    put_payment(&shell, "p-1", "");
    shell.run_ok("blockdb drop pay --yes && blockdb create pay");
    shell.run_ok("blockdb evidence pay --since 1h -o e.html");
    let output = shell.run(&format!("blockdb check e.html {VERIFIER_KEY_OPTION}"));
    assert!(output.status == 1 && output.stdout.contains("in an earlier log"), "{output:?}");

    shell.run_ok(
        "blockdb configure pay provable=true && blockdb prove pay p-1 --newest -o a.answer",
    );
    let output = shell.run(&format!("blockdb check a.answer {VERIFIER_KEY_OPTION}"));
    assert!(output.status == 0 && output.stderr.contains("in an earlier log"), "{output:?}");

    shell.run_ok("blockdb backup first");
    restore(&shell, "first");
    shell.run_ok("blockdb evidence pay --since 1h -o e.html");
    let output = shell.run(&format!("blockdb check e.html {VERIFIER_KEY_OPTION}"));
    assert!(
        output.status == 1 && output.stdout.contains("may have replaced a dropped"),
        "{output:?}"
    );
}

/// Replaces the database by a restored one with the same keys.
fn restore(shell: &Shell, backup: &str) {
    shell.run_ok(&format!("mv data before-{backup} && blockdb restore {backup}"));
    shell.run_ok(&format!("cp -R before-{backup}/global_metadata/keys data/global_metadata/"));
}

#[test]
fn a_later_restore_does_not_hide_one_that_has_cut_a_period() {
    let shell = shell_with_provable_index("customer");
    put_payment(&shell, "p-1", "");
    shell.run_ok("blockdb backup first");
    put_payment(&shell, "p-2", "");
    restore(&shell, "first");
    ["p-3", "p-4"].iter().for_each(|key| put_payment(&shell, key, ""));
    shell.run_ok("blockdb backup second");
    restore(&shell, "second");
    let time = |key: &str| shell.run_json(&format!("get pay {key}"), 0)[0]["timestamp"].to_string();
    make_evidence(&shell, &format!("--since {} --until {}", time("p-1"), time("p-3")));
    let output = shell.run(&format!("blockdb check e.html {VERIFIER_KEY_OPTION}"));
    assert!(output.stderr.contains("was restored or recovered at"), "{output:?}");
}

#[test]
fn a_reader_can_require_a_period_by_its_days() {
    let shell = shell_with_provable_index("customer");
    make_evidence(&shell, "--since 2001-03-01 --until 2001-03-31");
    let check = |first_day: &str| {
        let filter = format!(r#"{{"$time":{{"$gte":"{first_day}","$lt":"2001-04-01"}}}}"#);
        shell.run(&format!("blockdb check e.html {VERIFIER_KEY_OPTION} --filter '{filter}'"))
    };
    let output = check("2001-03-01");
    assert!(
        output.status == 0 && output.stdout.contains("from 2001-03-01 through 2001-03-31"),
        "{output:?}"
    );
    assert_eq!([check("2001-03-01T01:00:00+01:00").status, check("2001-02-28").status], [0, 1]);
}

#[test]
fn clearing_the_ended_field_does_not_get_a_sum_of_ended_records_accepted() {
    let shell = shell_with_provable_index("customer");
    shell.run_ok("blockdb configure pay ended_field=cancelled");
    put_payment(&shell, "p-1", r#""customer":17,"amount":5"#);
    put_payment(&shell, "p-2", r#""customer":17,"amount":100,"cancelled":true"#);
    shell
        .run_ok("blockdb prove pay p-1 --newest -o a.answer && blockdb configure pay ended_field=");
    let output = shell.run(&format!("blockdb prove pay {SUM_QUERY} --last -o a.answer"));
    assert!(output.status == 2 && output.stderr.contains("soft-deleted records"), "{output:?}");

    shell.run_ok(&format!("blockdb prove pay {SUM_QUERY} -o a.answer"));
    let output = shell.run(&format!("blockdb check a.answer {VERIFIER_KEY_OPTION} {SUM_QUERY}"));
    assert!(output.stderr.contains(r#""cancelled" has marked soft-deleted records"#), "{output:?}");
    shell.run_ok("blockdb verify --expect a.answer && blockdb configure pay ended_field=cancelled");
    let output = shell.run("blockdb verify --expect a.answer");
    assert!(
        output.status == 1
            && (output.stdout.clone() + &output.stderr).contains("marks as soft-deleted"),
        "{output:?}"
    );
}

#[test]
fn check_names_the_types_that_a_filter_cannot_match() {
    let shell = shell_with_provable_index("customer,day");
    let sum_query =
        r#"--filter '{"customer":17,"day":{"$gte":"2026-01","$lt":"2026-04"}}' --sum amount"#;
    let warnings = || {
        shell.run_ok(&format!("blockdb prove pay {sum_query} -o a.answer"));
        shell.run(&format!("blockdb check a.answer {VERIFIER_KEY_OPTION} {sum_query}")).stderr
    };
    put_payment(&shell, "p-1", r#""customer":17,"day":"2026-01-05","amount":5"#);
    put_payment(&shell, "p-2", r#""customer":17"#);
    assert!(!warnings().contains("type"));
    put_payment(&shell, "p-3", r#""customer":"17","day":"2026-01-06","amount":100"#);
    put_payment(&shell, "p-4", r#""customer":17,"day":{"$timestamp":"2026-05-01T00:00:00Z"}"#);
    // These values are not next to the range.
    put_payment(&shell, "p-5", r#""customer":17,"day":"2026-07-01","amount":1"#);
    put_payment(&shell, "p-6", r#""customer":17,"day":"2025-07-01","amount":1"#);
    put_payment(&shell, "p-7", r#""customer":17,"day":true,"amount":1"#);
    let output_text = warnings();
    assert!(
        output_text.contains(r#""customer" also has values of the type text"#),
        "{output_text}"
    );
    assert!(output_text.contains(r#""day" also has values of the type boolean"#), "{output_text}");
    assert!(
        output_text.contains(r#""day" also has values of the type timestamp"#),
        "{output_text}"
    );
    // A query finds this time, but the map has it outside the range of texts.
    put_payment(&shell, "p-8", r#""customer":17,"day":{"$timestamp":"2026-02-01T00:00:00Z"}"#);
    let refusal = shell.run(&format!("blockdb prove pay {sum_query} -o a.answer"));
    assert!(refusal.status == 1 && refusal.stderr.contains("would differ"), "{refusal:?}");
}

#[test]
#[cfg(unix)]
fn verify_fails_if_it_cannot_build_large_maps() {
    let shell = shell_with_provable_index("customer");
    let line = format!("{{\"pixels\":\"{}\"}}\n", "x".repeat(12 << 20));
    shell.write("large.jsonl", line.repeat(3));
    shell.run_ok("blockdb import pay large.jsonl && blockdb prove pay p-1 --newest -o a.answer");
    let output = shell.run("TMPDIR=$PWD/missing blockdb verify");
    assert!(output.status != 0 && output.stderr.contains("TMPDIR can change"), "{output:?}");
    shell.run_ok("TMPDIR=$PWD blockdb verify");
}

#[test]
fn an_erasure_does_not_end_the_audit_of_an_absent_key() {
    let shell = shell_with_provable_index("customer");
    put_payment(&shell, "p-1", r#""customer":17"#);
    shell.run_ok("blockdb prove pay p-9 --newest -o a.answer");
    shell.run_ok("blockdb erase pay p-1 --reason 'request 17' --yes");
    shell.run_ok("blockdb verify --expect a.answer");
}
