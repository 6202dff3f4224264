//! Tests completeness proofs with the command: `prove`, `check`, `verify --expect`, and their settings.
//! Messages and file names call such a proof an *answer*, and its query a *question*.
#![allow(clippy::unwrap_used, reason = "a test")]

use serde_json::{Value, json};

use crate::shell::Shell;

const CHECK_COMMAND: &str = "check a.answer --verifier-key log.key";
const CREATE_PROVABLE_INDEX: &str =
    "blockdb index create payments by_customer customer --provable --sum amount";
const CUSTOMER_17_FILTER: &str = r#"--filter '{"customer":17}'"#;

/// Adds the collection `payments`, which is not provable yet. Customer 17 has p-1 with two revisions, and p-2.
fn with_payments(shell: Shell) -> Shell {
    shell.run_ok("blockdb create payments --revisions && blockdb verifier-key > log.key");
    for (key, customer, amount) in
        [("p-1", 17, "1"), ("p-2", 17, "0.1"), ("q-1", 18, "5"), ("p-1", 17, "\"12.50\"")]
    {
        put_payment(&shell, key, customer, amount);
    }
    shell
}

/// [`with_payments`] in a folder, with a provable index.
fn provable_payments() -> Shell {
    let shell = with_payments(Shell::new());
    shell.run_ok(CREATE_PROVABLE_INDEX);
    shell
}

fn put_payment(shell: &Shell, key: &str, customer: u32, amount: &str) {
    shell.run_ok(&format!(
        r#"blockdb put payments {key} '{{"customer":{customer},"amount":{amount}}}'"#
    ));
}

fn prove(shell: &Shell, query: &str) {
    shell.run_ok(&format!("blockdb prove payments {query} -o a.answer"));
}

/// Proves a query, checks the proof, and returns the report of the check.
fn prove_and_check(shell: &Shell, query: &str) -> Value {
    prove(shell, query);
    shell.run_json(CHECK_COMMAND, 0).remove(0)
}

/// The records in the report of a checked proof, as `KEY/REVISION`.
fn revision_labels(report: &Value) -> Vec<String> {
    let records = report["records"].as_array().unwrap().iter();
    records.map(|it| format!("{}/{}", it["key"].as_str().unwrap(), it["revision"])).collect()
}

#[track_caller]
fn assert_fails(shell: &Shell, arguments: &str, status: i32, cause: &str) {
    let output = shell.run(&format!("blockdb {arguments}"));
    assert!(output.status == status && output.stderr.contains(cause), "{arguments}: {output:?}");
}

/// [`with_payments`] in a folder and in a server.
fn payments_in_both_ways() -> [Shell; 2] {
    [Shell::new(), Shell::with_server()].map(with_payments)
}

#[test]
fn queries_by_key_are_proven_once_the_collection_is_provable() {
    for shell in payments_in_both_ways() {
        assert_fails(&shell, "prove payments p-1 --newest -o a.answer", 1, "provable=true");
        shell.run_ok("blockdb configure payments provable=true");
        let prefix = r#"--filter '{"$key":{"$prefix":"p-"}}'"#;
        let queries = ["p-1 --newest", "p-1 --history", prefix];
        let found = queries.map(|query| revision_labels(&prove_and_check(&shell, query)).join(" "));
        assert_eq!(found, ["p-1/2", "p-1/1 p-1/2", "p-1/2 p-2/1"]);
        assert_eq!(prove_and_check(&shell, "p-3 --newest")["count"], 0);
    }
}

#[test]
fn an_index_that_exists_becomes_provable() {
    for shell in payments_in_both_ways() {
        shell.run_ok("blockdb configure payments provable=true");
        shell.run_ok("blockdb index create payments by_customer customer");
        let prove_filter = format!("prove payments {CUSTOMER_17_FILTER} -o a.answer");
        assert_fails(&shell, &prove_filter, 1, "no provable index");
        shell.run_ok(CREATE_PROVABLE_INDEX);
        let report = prove_and_check(&shell, CUSTOMER_17_FILTER);
        assert_eq!(revision_labels(&report), ["p-2/1", "p-1/2"]);
    }
}

#[test]
fn the_count_and_the_sum_of_a_query_are_proven() {
    for shell in payments_in_both_ways() {
        shell.run_ok(CREATE_PROVABLE_INDEX);
        for option in ["--totals", "--sum amount"] {
            let totals = prove_and_check(&shell, &format!("{CUSTOMER_17_FILTER} {option}"));
            assert_eq!((&totals["count"], &totals["sum"]), (&json!(2), &json!("12.6")));
        }
    }
}

#[test]
fn the_result_at_an_earlier_position_is_proven_and_agrees_with_the_database() {
    for shell in payments_in_both_ways() {
        shell.run_ok(CREATE_PROVABLE_INDEX);
        let first_seq = prove_and_check(&shell, "p-1 --history")["records"][0]["seq"].take();
        let query = format!("{CUSTOMER_17_FILTER} --as-of-seq {first_seq}");
        assert_eq!(revision_labels(&prove_and_check(&shell, &query)), ["p-1/1"]);
        shell.run_ok("blockdb verify --expect a.answer");
    }
}

#[test]
fn the_description_of_a_collection_names_its_maps() {
    for shell in payments_in_both_ways() {
        shell.run_ok(CREATE_PROVABLE_INDEX);
        prove(&shell, CUSTOMER_17_FILTER);
        let maps = shell.run_json("describe payments", 0).remove(0)["maps"].take();
        assert_eq!(
            [&maps[0]["fields"], &maps[1]["fields"]],
            [&json!(["$key"]), &json!(["customer"])]
        );
        assert!(maps[1]["sum"] == "amount" && maps[1]["bytes"].as_u64() > Some(0), "{maps}");
        assert!(shell.run_ok("blockdb describe payments").contains("$key"));
        assert!(shell.run_ok("blockdb index list payments").contains("with the sum of amount"));
    }
}

#[test]
fn a_collection_that_is_no_longer_provable_loses_its_maps() {
    for shell in payments_in_both_ways() {
        shell.run_ok(CREATE_PROVABLE_INDEX);
        prove(&shell, CUSTOMER_17_FILTER);
        shell.run_ok("blockdb configure payments provable=false");
        assert!(shell.run_json("describe payments", 0)[0]["maps"].is_null());
        let prove_filter = format!("prove payments {CUSTOMER_17_FILTER} -o a.answer");
        assert_fails(&shell, &prove_filter, 1, "provable=true");
    }
}

#[test]
fn only_new_records_cause_a_statement_and_last_never_does() {
    let shell = provable_payments();
    assert_fails(
        &shell,
        &format!("prove payments {CUSTOMER_17_FILTER} --last -o a.answer"),
        1,
        "without `last`",
    );
    let first = prove_and_check(&shell, CUSTOMER_17_FILTER);
    assert_eq!(first["covered"], first["size"]);
    let files = shell.database_files();
    assert_eq!(prove_and_check(&shell, CUSTOMER_17_FILTER), first);
    assert_eq!(prove_and_check(&shell, "p-1 --newest")["statement_seq"], first["statement_seq"]);
    assert!(shell.database_files() == files, "a question without new records has changed a file");

    put_payment(&shell, "p-3", 17, "2");
    let last = prove_and_check(&shell, &format!("{CUSTOMER_17_FILTER} --last"));
    assert_eq!((&last["count"], &last["statement_seq"]), (&json!(2), &first["statement_seq"]));
    assert!(last["covered"].as_u64() < last["size"].as_u64(), "{last}");
    assert_eq!(prove_and_check(&shell, CUSTOMER_17_FILTER)["count"], 3);
}

#[test]
fn check_refuses_the_answer_to_another_question_and_a_changed_one() {
    let shell = provable_payments();
    prove(&shell, CUSTOMER_17_FILTER);
    let stdout = shell.run_ok(&format!("blockdb {CHECK_COMMAND} {CUSTOMER_17_FILTER}"));
    assert!(stdout.contains("operator's signed word") && stdout.contains("p-2"), "{stdout}");
    for other in [r#"--filter '{"customer":18}'"#, "--key p-1", "--as-of-seq 2"] {
        assert_fails(&shell, &format!("{CHECK_COMMAND} {other}"), 1, "another query");
    }
    assert_fails(
        &shell,
        "verify payments --expect a.answer --from 1",
        1,
        "comparison was not made",
    );
    for same in [r#"{"$eq":17}"#, "17.0"] {
        shell.run_ok(&format!(r#"blockdb {CHECK_COMMAND} --filter '{{"customer":{same}}}'"#));
    }
    assert_fails(&shell, "check a.answer", 1, "verifier key");
    shell.run_ok(
        "blockdb --db other create payments && blockdb --db other verifier-key > other.key",
    );
    assert_fails(&shell, "check a.answer --verifier-key other.key", 3, "checkpoint");

    let mut bytes = shell.read("a.answer");
    let offset = bytes.windows(5).position(|it| it == b"12.50").unwrap();
    bytes[offset] = b'9';
    shell.write("a.answer", &bytes);
    assert_fails(&shell, CHECK_COMMAND, 3, "page");
    assert_fails(&shell, CHECK_COMMAND, 3, "this file proves nothing");
    assert_fails(&shell, "verify --expect a.answer", 3, "page");
    shell.write("a.answer", &bytes[..40]);
    assert_fails(&shell, CHECK_COMMAND, 2, "damaged completeness proof");

    // Totals have no records, and must not pass for an empty result.
    prove(&shell, &format!("{CUSTOMER_17_FILTER} --totals"));
    assert_fails(
        &shell,
        &format!("{CHECK_COMMAND} {CUSTOMER_17_FILTER}"),
        1,
        "the form totals, and not records",
    );
    assert_fails(
        &shell,
        &format!("{CHECK_COMMAND} {CUSTOMER_17_FILTER} --sum fee"),
        1,
        "the sum of amount",
    );
    shell.run_ok(&format!("blockdb {CHECK_COMMAND} {CUSTOMER_17_FILTER} --sum amount"));

    // An earlier state must not pass for the newest one.
    prove(&shell, "p-1 --newest --as-of-seq 2");
    assert_fails(&shell, &format!("{CHECK_COMMAND} --key p-1"), 1, "as_of_seq 2");
    shell.run_ok(&format!("blockdb {CHECK_COMMAND} --key p-1 --as-of-seq 2"));
    shell.run_ok("blockdb prove payments p-1 -o p-1.receipt");
    assert_fails(
        &shell,
        "check p-1.receipt --verifier-key log.key --key p-1 --newest",
        2,
        "need a completeness proof",
    );
    assert_fails(
        &shell,
        &format!("check p-1.receipt --verifier-key log.key {CUSTOMER_17_FILTER}"),
        2,
        "need a completeness proof",
    );
}

#[test]
fn verify_blames_a_changed_file_and_not_the_database() {
    let shell = provable_payments();
    shell.run_ok(&format!("blockdb evidence payments {CUSTOMER_17_FILTER} -o case.html"));
    shell.run_ok("blockdb evidence payments --since 2020-01 -o all.period");
    shell.run_ok("perl -pi -e 's/^receipt ./receipt X/' case.html");
    shell.run_ok(r"perl -pi -e 's/12\.50/92.50/' all.period");
    for file in ["case.html", "all.period"] {
        let output = shell.run(&format!("blockdb verify --expect {file}"));
        assert!(output.status == 3 && output.stderr.contains("ask its sender"), "{output:?}");
        assert!(!output.stderr.contains("repair"), "{output:?}");
    }
}

#[test]
fn the_options_for_answers_apply_to_an_evidence_file() {
    let shell = provable_payments();
    let check = "check case.html --verifier-key log.key";
    shell.run_ok(&format!("blockdb evidence payments {CUSTOMER_17_FILTER} -o case.html"));
    let stdout = shell.run_ok(&format!("blockdb {check} {CUSTOMER_17_FILTER}"));
    assert!(stdout.contains("the result is complete up to"), "{stdout}");
    assert_fails(&shell, &format!(r#"{check} --filter '{{"customer":18}}'"#), 1, "another query");
    shell.run_ok("blockdb verify --expect case.html");
    shell.run_ok("head -n 1 log.key > monitor.key && touch audits");
    assert_fails(
        &shell,
        &format!("{check} --auditor monitor.key --audits audits"),
        1,
        "has not signed",
    );
    shell.run_ok(&format!("blockdb evidence payments {CUSTOMER_17_FILTER} --limit 1 -o case.html"));
    assert_fails(&shell, &format!("{check} {CUSTOMER_17_FILTER}"), 1, "has no completeness proof");
}

#[test]
fn an_answer_must_continue_and_cover_the_checkpoint_that_the_auditor_has() {
    let shell = provable_payments();
    prove(&shell, CUSTOMER_17_FILTER);
    shell.run_ok(&format!(
        "blockdb {CHECK_COMMAND} --state state && blockdb checkpoint payments > early"
    ));
    shell.run_ok("cp -r data forked");
    put_payment(&shell, "p-3", 17, "2");
    shell.run_ok("blockdb checkpoint payments > late");
    prove(&shell, &format!("{CUSTOMER_17_FILTER} --last --since late"));
    assert_fails(&shell, &format!("{CHECK_COMMAND} --since late"), 1, "complete only for");

    prove(&shell, CUSTOMER_17_FILTER);
    for checkpoint_option in ["--since early", "--state state"] {
        assert_fails(
            &shell,
            &format!("{CHECK_COMMAND} {checkpoint_option}"),
            1,
            "is not compared with",
        );
    }
    for (option, file) in [("--since", "early"), ("--state", "state")] {
        prove(&shell, &format!("{CUSTOMER_17_FILTER} --since {file}"));
        assert_eq!(
            shell.run_json(&format!("{CHECK_COMMAND} {option} {file}"), 0)[0]["since"],
            "ahead"
        );
    }
    assert_eq!(shell.run_json(&format!("{CHECK_COMMAND} --state state"), 0)[0]["since"], "same");

    // The second history has as many leaves as the first one.
    shell.run_ok(r#"blockdb --db forked put payments p-3 '{"customer":18}'"#);
    shell.run_ok(&format!("blockdb --db forked prove payments {CUSTOMER_17_FILTER} -o a.answer"));
    assert_fails(&shell, &format!("{CHECK_COMMAND} --state state"), 3, "");
    assert_fails(&shell, "verify --expect a.answer", 3, "the checkpoint of the answer given");
}

#[test]
fn a_later_receipt_refuses_an_answer_that_would_have_its_record() {
    let shell = provable_payments();
    prove(&shell, CUSTOMER_17_FILTER);
    for (key, customer) in [("p-3", 17), ("q-2", 18)] {
        put_payment(&shell, key, customer, "2");
        shell.run_ok(&format!("blockdb prove payments {key} -o {key}.receipt"));
    }
    assert_fails(
        &shell,
        &format!("{CHECK_COMMAND} --expect p-3.receipt"),
        1,
        "older than the record",
    );
    shell.run_ok(&format!("blockdb {CHECK_COMMAND} --expect q-2.receipt"));
}

#[test]
fn a_zero_that_comes_from_a_type_or_a_name_has_a_note() {
    let shell = provable_payments();
    let output = shell.run(r#"blockdb prove payments --filter '{"customer":"17"}' -o a.answer"#);
    assert!(output.status == 0 && output.stderr.contains("write the operand as 17"), "{output:?}");
    let output =
        shell.run("blockdb index create payments by_customer customer --provable --sum amout");
    assert!(output.status == 0 && output.stderr.contains("amout"), "{output:?}");
}

#[test]
fn an_erasure_shows_in_answers_and_does_not_make_earlier_ones_false() {
    let shell = provable_payments();
    shell.run_ok("blockdb prove payments p-2 -o p-2.receipt");
    let with_receipt = format!("{CHECK_COMMAND} --expect p-2.receipt");
    prove(&shell, &format!("{CUSTOMER_17_FILTER} --totals"));
    assert_fails(&shell, &with_receipt, 2, "totals show no records");
    prove(&shell, CUSTOMER_17_FILTER);
    assert!(shell.run_ok(&format!("blockdb {with_receipt}")).contains("the result has its record"));

    shell.run_ok("blockdb erase payments p-2 --reason 'request 17' --yes");
    let output = shell.run("blockdb verify --expect a.answer");
    assert!(output.stdout.contains("which were erased since"), "{output:?}");
    assert!(output.status == 1 && output.stderr.contains("so request a new one"), "{output:?}");
    let newest = prove_and_check(&shell, "p-2 --newest");
    assert!(newest["count"] == 0 && newest["erased_revisions"][0]["reason"] == "request 17");
    let remaining = prove_and_check(&shell, CUSTOMER_17_FILTER);
    assert!(revision_labels(&remaining) == ["p-1/2"] && remaining["erased"] == 1, "{remaining}");
    assert_fails(&shell, &with_receipt, 1, "among the 1 erased");
}

#[test]
fn records_and_questions_that_no_map_can_have_are_refused() {
    let shell = provable_payments();
    assert_fails(&shell, r#"put payments p-4 '{"customer":[17]}'"#, 2, "by_customer");
    assert_fails(&shell, r#"put payments p-4 '{"customer":17,"amount":"much"}'"#, 2, "by_customer");
    shell.run_ok(r#"blockdb put payments p-4 '{"tags":["a"]}'"#);
    assert_fails(&shell, "index create payments by_tag tags --provable", 2, "p-4");
    // It must not prove the fields of the index that has this name.
    assert_fails(&shell, "index create payments by_customer amount --provable", 2, "drop it first");
    for (query, status, cause) in [
        (r#"--filter '{"$or":[{"customer":1}]}'"#, 2, "$or"),
        (r#"--filter '{"customer":{"$ne":1}}'"#, 2, "cannot be proven"),
        (r#"--filter '{"customer":17}' --sum fee"#, 1, "the sum of fee"),
        (r#"--filter '{"customer":17}' --totals --as-of-seq 1"#, 2, "as_of_seq"),
        ("p-1 --newest --as-of-seq 1000", 2, "the log ends"),
        ("p-1 --newest --revision 1", 2, "--revision"),
        ("p-1 --last", 2, "--newest"),
        ("p-1 --totals", 2, "--totals"),
        ("p-1 --newest --sum amount", 2, "--sum"),
    ] {
        assert_fails(&shell, &format!("prove payments {query} -o a.answer"), status, cause);
    }
    assert!(!shell.path("a.answer").exists());
}
