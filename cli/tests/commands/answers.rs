//! Tests provable answers with the command: `prove`, `check`, `verify --expect`, and the settings that they need.
#![allow(clippy::unwrap_used, reason = "a test")]

use serde_json::{Value, json};

use crate::shell::Shell;

const CHECK: &str = "check a.answer --verifier-key log.key";
const OF_17: &str = r#"--filter '{"customer":17}'"#;

/// Adds the collection `payments`, which is not provable yet. Customer 17 has p-1 with two revisions, and p-2.
fn with_payments(shell: Shell) -> Shell {
    shell.ok("blockdb create payments --revisions && blockdb verifier-key > log.key");
    for (key, customer, amount) in
        [("p-1", 17, "1"), ("p-2", 17, "0.1"), ("q-1", 18, "5"), ("p-1", 17, "\"12.50\"")]
    {
        put(&shell, key, customer, amount);
    }
    shell
}

/// [`with_payments`] in a folder, with a provable index.
fn provable() -> Shell {
    let shell = with_payments(Shell::new());
    shell.ok("blockdb index create payments by_customer customer --provable --sum amount");
    shell
}

fn put(shell: &Shell, key: &str, customer: u32, amount: &str) {
    shell.ok(&format!(
        r#"blockdb put payments {key} '{{"customer":{customer},"amount":{amount}}}'"#
    ));
}

fn prove(shell: &Shell, question: &str) {
    shell.ok(&format!("blockdb prove payments {question} -o a.answer"));
}

/// The checked answer to a question.
fn ask(shell: &Shell, question: &str) -> Value {
    prove(shell, question);
    shell.json(CHECK, 0).remove(0)
}

/// The records of an answer, as `KEY/REVISION`.
fn revisions(answer: &Value) -> Vec<String> {
    let records = answer["records"].as_array().unwrap().iter();
    records.map(|it| format!("{}/{}", it["key"].as_str().unwrap(), it["revision"])).collect()
}

#[track_caller]
fn fails(shell: &Shell, arguments: &str, status: i32, cause: &str) {
    let ran = shell.run(&format!("blockdb {arguments}"));
    assert!(ran.status == status && ran.stderr.contains(cause), "{arguments}: {ran:?}");
}

#[test]
fn each_kind_of_question_is_answered_by_a_folder_and_by_a_server() {
    for shell in [Shell::new(), Shell::served()].map(with_payments) {
        fails(&shell, "prove payments p-1 --newest -o a.answer", 1, "provable=true");
        shell.ok("blockdb configure payments provable=true");
        assert_eq!(revisions(&ask(&shell, "p-1 --newest")), ["p-1/2"]);
        assert_eq!(ask(&shell, "p-3 --newest")["count"], 0);
        let history = ask(&shell, "p-1 --history");
        assert_eq!(revisions(&history), ["p-1/1", "p-1/2"]);
        let prefix = r#"--filter '{"$key":{"$prefix":"p-"}}'"#;
        assert_eq!(revisions(&ask(&shell, prefix)), ["p-1/2", "p-2/1"]);

        // An index that exists becomes provable.
        shell.ok("blockdb index create payments by_customer customer");
        fails(&shell, &format!("prove payments {OF_17} -o a.answer"), 1, "no provable index");
        shell.ok("blockdb index create payments by_customer customer --provable --sum amount");
        assert_eq!(revisions(&ask(&shell, OF_17)), ["p-2/1", "p-1/2"]);
        for option in ["--totals", "--sum amount"] {
            let totals = ask(&shell, &format!("{OF_17} {option}"));
            assert_eq!((&totals["count"], &totals["sum"]), (&json!(2), &json!("12.6")));
        }
        let first_seq = &history["records"][0]["seq"];
        assert_eq!(revisions(&ask(&shell, &format!("{OF_17} --as-of-seq {first_seq}"))), ["p-1/1"]);

        let maps = shell.json("describe payments", 0).remove(0)["maps"].take();
        assert_eq!(
            [&maps[0]["fields"], &maps[1]["fields"]],
            [&json!(["$key"]), &json!(["customer"])]
        );
        assert!(maps[1]["sum"] == "amount" && maps[1]["bytes"].as_u64() > Some(0), "{maps}");
        assert!(shell.ok("blockdb describe payments").contains("$key"));
        assert!(shell.ok("blockdb index list payments").contains("with the sum of amount"));
        shell.ok("blockdb verify --expect a.answer");

        shell.ok("blockdb configure payments provable=false");
        assert!(shell.json("describe payments", 0)[0]["maps"].is_null());
        fails(&shell, &format!("prove payments {OF_17} -o a.answer"), 1, "provable=true");
    }
}

#[test]
fn only_new_records_cause_a_statement_and_last_never_does() {
    let shell = provable();
    fails(&shell, &format!("prove payments {OF_17} --last -o a.answer"), 1, "without `last`");
    let first = ask(&shell, OF_17);
    assert_eq!(first["covered"], first["size"]);
    let files = shell.database();
    assert_eq!(ask(&shell, OF_17), first);
    assert_eq!(ask(&shell, "p-1 --newest")["statement_seq"], first["statement_seq"]);
    assert!(shell.database() == files, "a question without new records has changed a file");

    put(&shell, "p-3", 17, "2");
    let last = ask(&shell, &format!("{OF_17} --last"));
    assert_eq!((&last["count"], &last["statement_seq"]), (&json!(2), &first["statement_seq"]));
    assert!(last["covered"].as_u64() < last["size"].as_u64(), "{last}");
    assert_eq!(ask(&shell, OF_17)["count"], 3);
}

#[test]
fn check_refuses_the_answer_to_another_question_and_a_changed_one() {
    let shell = provable();
    prove(&shell, OF_17);
    let printed = shell.ok(&format!("blockdb {CHECK} {OF_17}"));
    assert!(printed.contains("operator's signed word") && printed.contains("p-2"), "{printed}");
    for other in [r#"--filter '{"customer":18}'"#, "--key p-1", "--as-of-seq 2"] {
        fails(&shell, &format!("{CHECK} {other}"), 1, "another query");
    }
    fails(&shell, "verify payments --expect a.answer --from 1", 1, "comparison was not made");
    for same in [r#"{"$eq":17}"#, "17.0"] {
        shell.ok(&format!(r#"blockdb {CHECK} --filter '{{"customer":{same}}}'"#));
    }
    fails(&shell, "check a.answer", 1, "verifier key");
    shell.ok("blockdb --db other create payments && blockdb --db other verifier-key > other.key");
    fails(&shell, "check a.answer --verifier-key other.key", 3, "checkpoint");

    let mut bytes = shell.read("a.answer");
    let at = bytes.windows(5).position(|it| it == b"12.50").unwrap();
    bytes[at] = b'9';
    shell.write("a.answer", &bytes);
    fails(&shell, CHECK, 3, "page");
    fails(&shell, "verify --expect a.answer", 3, "page");
    shell.write("a.answer", &bytes[..40]);
    fails(&shell, CHECK, 2, "damaged completeness proof");

    // Totals have no records, and must not pass for an empty result.
    prove(&shell, &format!("{OF_17} --totals"));
    fails(&shell, &format!("{CHECK} {OF_17}"), 1, "the form totals, and not records");
    fails(&shell, &format!("{CHECK} {OF_17} --sum fee"), 1, "the sum of amount");
    shell.ok(&format!("blockdb {CHECK} {OF_17} --sum amount"));

    // An earlier state must not pass for the newest one.
    prove(&shell, "p-1 --newest --as-of-seq 2");
    fails(&shell, &format!("{CHECK} --key p-1"), 1, "as_of_seq 2");
    shell.ok(&format!("blockdb {CHECK} --key p-1 --as-of-seq 2"));
    shell.ok("blockdb prove payments p-1 -o p-1.receipt");
    fails(
        &shell,
        "check p-1.receipt --verifier-key log.key --key p-1 --newest",
        2,
        "need a completeness proof",
    );
    fails(
        &shell,
        &format!("check p-1.receipt --verifier-key log.key {OF_17}"),
        2,
        "need a completeness proof",
    );
}

#[test]
fn the_options_for_answers_apply_to_an_evidence_file() {
    let shell = provable();
    let check = "check case.html --verifier-key log.key";
    shell.ok(&format!("blockdb evidence payments {OF_17} -o case.html"));
    let printed = shell.ok(&format!("blockdb {check} {OF_17}"));
    assert!(printed.contains("the result is complete up to"), "{printed}");
    fails(&shell, &format!(r#"{check} --filter '{{"customer":18}}'"#), 1, "another query");
    shell.ok("blockdb verify --expect case.html");
    shell.ok("head -n 1 log.key > monitor.key && touch audits");
    fails(&shell, &format!("{check} --auditor monitor.key --audits audits"), 1, "has not signed");
    shell.ok(&format!("blockdb evidence payments {OF_17} --limit 1 -o case.html"));
    fails(&shell, &format!("{check} {OF_17}"), 1, "has no completeness proof");
}

#[test]
fn an_answer_must_continue_and_cover_the_checkpoint_that_the_auditor_has() {
    let shell = provable();
    prove(&shell, OF_17);
    shell.ok(&format!("blockdb {CHECK} --state state && blockdb checkpoint payments > early"));
    shell.ok("cp -r data forked");
    put(&shell, "p-3", 17, "2");
    shell.ok("blockdb checkpoint payments > late");
    prove(&shell, &format!("{OF_17} --last --since late"));
    fails(&shell, &format!("{CHECK} --since late"), 1, "complete only for");

    prove(&shell, OF_17);
    for held in ["--since early", "--state state"] {
        fails(&shell, &format!("{CHECK} {held}"), 1, "is not compared with");
    }
    for (option, file) in [("--since", "early"), ("--state", "state")] {
        prove(&shell, &format!("{OF_17} --since {file}"));
        assert_eq!(shell.json(&format!("{CHECK} {option} {file}"), 0)[0]["since"], "ahead");
    }
    assert_eq!(shell.json(&format!("{CHECK} --state state"), 0)[0]["since"], "same");

    // The second history has as many leaves as the first one.
    shell.ok(r#"blockdb --db forked put payments p-3 '{"customer":18}'"#);
    shell.ok(&format!("blockdb --db forked prove payments {OF_17} -o a.answer"));
    fails(&shell, &format!("{CHECK} --state state"), 3, "");
    fails(&shell, "verify --expect a.answer", 3, "the checkpoint of the answer given");
}

#[test]
fn a_later_receipt_refuses_an_answer_that_would_have_its_record() {
    let shell = provable();
    prove(&shell, OF_17);
    for (key, customer) in [("p-3", 17), ("q-2", 18)] {
        put(&shell, key, customer, "2");
        shell.ok(&format!("blockdb prove payments {key} -o {key}.receipt"));
    }
    fails(&shell, &format!("{CHECK} --expect p-3.receipt"), 1, "older than the record");
    shell.ok(&format!("blockdb {CHECK} --expect q-2.receipt"));
}

#[test]
fn a_zero_that_comes_from_a_type_or_a_name_has_a_note() {
    let shell = provable();
    let ran = shell.run(r#"blockdb prove payments --filter '{"customer":"17"}' -o a.answer"#);
    assert!(ran.status == 0 && ran.stderr.contains("write the operand as 17"), "{ran:?}");
    let ran =
        shell.run("blockdb index create payments by_customer customer --provable --sum amout");
    assert!(ran.status == 0 && ran.stderr.contains("amout"), "{ran:?}");
}

#[test]
fn an_erasure_shows_in_answers_and_does_not_make_earlier_ones_false() {
    let shell = provable();
    shell.ok("blockdb prove payments p-2 -o p-2.receipt");
    let with_receipt = format!("{CHECK} --expect p-2.receipt");
    prove(&shell, &format!("{OF_17} --totals"));
    fails(&shell, &with_receipt, 2, "totals show no records");
    prove(&shell, OF_17);
    assert!(shell.ok(&format!("blockdb {with_receipt}")).contains("the result has its record"));

    shell.ok("blockdb erase payments p-2 --reason 'request 17' --yes");
    let ran = shell.run("blockdb verify --expect a.answer");
    assert!(ran.stdout.contains("which were erased since"), "{ran:?}");
    assert!(ran.status == 1 && ran.stderr.contains("so request a new one"), "{ran:?}");
    let newest = ask(&shell, "p-2 --newest");
    assert!(newest["count"] == 0 && newest["erased_revisions"][0]["reason"] == "request 17");
    let left = ask(&shell, OF_17);
    assert!(revisions(&left) == ["p-1/2"] && left["erased"] == 1, "{left}");
    fails(&shell, &with_receipt, 1, "among the 1 erased");
}

#[test]
fn records_and_questions_that_no_map_can_have_are_refused() {
    let shell = provable();
    fails(&shell, r#"put payments p-4 '{"customer":[17]}'"#, 2, "by_customer");
    fails(&shell, r#"put payments p-4 '{"customer":17,"amount":"much"}'"#, 2, "by_customer");
    shell.ok(r#"blockdb put payments p-4 '{"tags":["a"]}'"#);
    fails(&shell, "index create payments by_tag tags --provable", 2, "p-4");
    // It must not prove the fields of the index that has this name.
    fails(&shell, "index create payments by_customer amount --provable", 2, "drop it first");
    for (question, status, cause) in [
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
        fails(&shell, &format!("prove payments {question} -o a.answer"), status, cause);
    }
    assert!(!shell.path("a.answer").exists());
}
