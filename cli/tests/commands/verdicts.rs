//! Tests that `blockdb check` succeeds only for what it has proven, and that the auditor's file needs no
//! further options. Messages and file names call a completeness proof an *answer*.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;

use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::{BackgroundMode, Host};
use blockdb::proof::{Note, VerifierKeys, WitnessKey};
use blockdb::{Code, CollectionOptions, Db, Options, doc};
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

const CUSTOMER_17_FILTER: &str = r#"--filter '{"customer":17}'"#;
const DAY_US: i64 = 86_400_000_000;

/// An empty provable collection `pay`, its keys in `log.key`, and a copy of the folder in `older`.
fn provable_payments() -> Shell {
    let shell = Shell::new();
    shell.run_ok("blockdb create pay --revisions && blockdb verifier-key > log.key");
    shell.run_ok("blockdb index create pay by_customer customer --provable --sum amount");
    shell.run_ok("cp -R data older");
    shell
}

fn put_payment(shell: &Shell, db: &str, key: &str, customer: u32, amount: u32) {
    let document = format!(r#"'{{"customer":{customer},"amount":{amount}}}'"#);
    shell.run_ok(&format!("blockdb --db {db} put pay {key} {document}"));
}

/// Runs `blockdb check`, which must end with `status` and print `expected_text`. Returns its standard error.
#[track_caller]
fn assert_check(shell: &Shell, arguments: &str, status: i32, expected_text: &str) -> String {
    let output = shell.run(&format!("blockdb check {arguments}"));
    let has_expected_text =
        output.stdout.contains(expected_text) || output.stderr.contains(expected_text);
    assert!(output.status == status && has_expected_text, "{arguments}: {output:?}");
    output.stderr
}

fn restore_saved_backup(shell: &Shell) {
    shell.run_ok("blockdb --db restored restore saved");
    shell.run_ok("cp -R data/global_metadata/keys restored/global_metadata/");
}

/// Lets a witness sign the log of `pay` in the folder `data`.
fn cosign(shell: &Shell, key: &WitnessKey) {
    let db = Db::open(shell.path("data")).unwrap();
    let pay = db.collection("pay");
    let mut note = Note::parse(&pay.checkpoint().unwrap()).unwrap();
    let [line, _] = key.cosign(note.text(), 1_790_000_000).unwrap();
    note.add_or_replace_signature(line).unwrap();
    blockdb::api::witness::store_cosignatures(&pay, &note.to_string(), &key.verifiers()[..1], 1)
        .unwrap();
    db.close().unwrap();
}

#[test]
fn an_answer_with_another_record_in_the_place_of_a_receipt_is_refused() {
    let shell = provable_payments();
    shell.run_ok("blockdb backup saved");
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok("blockdb prove pay p-1 -o receipt");
    restore_saved_backup(&shell);
    for (db, cause) in [("older", "two histories"), ("restored", "was replaced by")] {
        put_payment(&shell, db, "p-1", 17, 10);
        // The logs then differ in their sizes.
        put_payment(&shell, db, "p-2", 18, 10);
        shell.run_ok(&format!("blockdb --db {db} prove pay p-1 --newest -o key.answer"));
        shell.run_ok(&format!("blockdb --db {db} prove pay {CUSTOMER_17_FILTER} -o index.answer"));
        shell.run_ok(&format!("blockdb --db {db} evidence pay {CUSTOMER_17_FILTER} -o case.html"));
        for file in ["key.answer", "index.answer", "case.html"] {
            assert_check(
                &shell,
                &format!("{file} --verifier-key log.key --expect receipt"),
                3,
                cause,
            );
        }
    }
    shell.run_ok(
        "blockdb drop pay --yes && blockdb create pay && blockdb configure pay provable=true",
    );
    shell.run_ok("blockdb prove pay p-1 --newest -o key.answer");
    assert_check(
        &shell,
        "key.answer --verifier-key log.key --expect receipt",
        3,
        "was replaced by",
    );
}

#[test]
fn the_revision_that_has_replaced_the_record_of_a_receipt_is_named() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok("blockdb prove pay p-1 -o receipt");
    put_payment(&shell, "data", "p-1", 18, 1000);
    let seq = shell.run_json("get pay p-1", 0)[0]["seq"].to_string();
    let replaced_text = format!("a later revision with seq {seq} has replaced it");
    for (query, expected_text) in [
        (CUSTOMER_17_FILTER, &replaced_text[..]),
        ("p-1 --newest", &replaced_text[..]),
        ("p-1 --history", "the result has its record"),
    ] {
        shell.run_ok(&format!("blockdb prove pay {query} -o answer"));
        assert_check(&shell, "answer --verifier-key log.key --expect receipt", 0, expected_text);
    }
}

#[test]
fn a_check_can_require_its_collection_and_survives_a_restore() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok("blockdb checkpoint pay > held && blockdb backup saved");
    restore_saved_backup(&shell);
    shell.run_ok(&format!(
        "blockdb --db restored prove pay {CUSTOMER_17_FILTER} --since held -o answer"
    ));
    let proof_arguments = "answer --verifier-key log.key";
    assert_check(
        &shell,
        &format!("{proof_arguments} --since held --collection pay"),
        0,
        "only grew",
    );
    assert_check(
        &shell,
        &format!("{proof_arguments} --since held --origin $(head -n 1 held)"),
        0,
        "only grew",
    );
    assert_check(
        &shell,
        &format!("{proof_arguments} --origin $(head -n 1 held)"),
        1,
        "has replaced",
    );
    assert_check(
        &shell,
        &format!("{proof_arguments} --collection Pay"),
        1,
        "expected the collection",
    );
}

#[test]
fn an_answer_ends_at_its_position_and_can_be_required_up_to_a_time() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    put_payment(&shell, "data", "p-2", 17, 1000);
    shell.run_ok("blockdb checkpoint pay > held");
    shell.run_ok(&format!(
        "blockdb prove pay {CUSTOMER_17_FILTER} --since held --as-of-seq 1 -o early"
    ));
    let early_proof_arguments = "early --verifier-key log.key";
    assert_check(&shell, early_proof_arguments, 0, "(seq 1), so it lacks matching records");
    assert_check(
        &shell,
        &format!("{early_proof_arguments} --since held"),
        1,
        "complete only for 2 entries",
    );
    assert_check(
        &shell,
        &format!("{early_proof_arguments} --since held --as-of-seq 1"),
        0,
        "Z (seq 1)",
    );
    assert_check(
        &shell,
        &format!("{early_proof_arguments} --complete-until 1h"),
        1,
        "you need a result",
    );

    shell.run_ok(&format!("blockdb prove pay {CUSTOMER_17_FILTER} -o answer"));
    assert_check(&shell, "answer --verifier-key log.key --complete-until 1h", 0, "verdict\tproven");
    assert_check(
        &shell,
        "answer --verifier-key log.key --complete-until now",
        1,
        "you need a result",
    );
}

#[test]
fn a_result_that_is_complete_up_to_a_future_time_is_not_proven() {
    let shell = Shell::new();
    let real_host = Host::real();
    let clock = Arc::new(SimClock::new(real_host.clock.wall_us() + 20 * DAY_US));
    let db = Options::new()
        .host(Host { clock, background_mode: BackgroundMode::Manual, ..real_host })
        .open(shell.path("data"))
        .unwrap();
    let pay = db.create_collection("pay", CollectionOptions::new().set("provable", true)).unwrap();
    let proof = pay.prove_find(doc! { "$key": "p-1" }, &Default::default()).unwrap();
    let keys = db.verifier_key().unwrap();
    let check_result =
        blockdb::check_answer(&proof, &VerifierKeys::parse(&keys).unwrap(), Default::default());
    assert_eq!(check_result.unwrap_err().code(), Code::Unverified);
    shell.write("answer", proof);
    shell.write("log.key", keys);
    assert_check(&shell, "answer --verifier-key log.key", 1, "in the future");
}

#[test]
fn the_checkpoints_in_the_file_of_an_auditor_need_no_option() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok("blockdb verifier-key --checkpoints > auditor.key");
    put_payment(&shell, "older", "p-1", 17, 10);
    shell.run_ok("blockdb --db older prove pay p-1 -o fork");
    assert_check(&shell, "fork --verifier-key auditor.key", 3, "a fork");

    for db in ["data", "older"] {
        put_payment(&shell, db, "p-2", 17, 5);
    }
    for (proof_command, option) in [
        ("prove pay p-2".to_owned(), "--since"),
        (format!("prove pay {CUSTOMER_17_FILTER}"), "--since"),
        (format!("evidence pay {CUSTOMER_17_FILTER}"), "--verifier-key"),
        (r#"evidence pay --filter '{"amount":5}'"#.to_owned(), "--verifier-key"),
    ] {
        shell.run_ok(&format!("blockdb {proof_command} {option} auditor.key -o file"));
        assert_eq!(assert_check(&shell, "file --verifier-key auditor.key", 0, "only grew"), "");
        assert_check(&shell, "file --verifier-key log.key", 0, "verdict\tproven");
        let output =
            shell.run(&format!("blockdb --db older {proof_command} {option} auditor.key -o file"));
        assert_eq!(output.status, 3, "{output:?}");
        shell.run_ok(&format!("blockdb --db older {proof_command} -o file"));
        assert_check(
            &shell,
            "file --verifier-key auditor.key",
            1,
            "not compared with your checkpoint",
        );
    }

    let read_verified = |folder: &str, state: &str| {
        let keys = shell.path("auditor.key");
        let options = Options::new().verifier_key(keys.to_str().unwrap()).state(shell.path(state));
        let db = options.open(shell.path(folder)).unwrap();
        db.collection("pay").get_verified("p-2").map(drop).map_err(|error| error.code())
    };
    assert_eq!(read_verified("data", "honest.state"), Ok(()));
    assert_eq!(read_verified("data", "honest.state"), Ok(()));
    assert_eq!(read_verified("older", "new.state"), Err(Code::IntegrityViolation));
    // A state file that knows only the second history does not hide the checkpoint.
    shell.run_ok("blockdb --db older prove pay p-2 | blockdb check - --verifier-key log.key --state misled.state");
    assert_eq!(read_verified("older", "misled.state"), Err(Code::IntegrityViolation));
}

#[test]
fn a_witness_that_has_not_signed_is_a_warning_or_prevents_success() {
    let shell = provable_payments();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    shell.write("witness.keys", key.verifiers().map(|key| format!("{key}\n")).concat());
    put_payment(&shell, "data", "p-1", 17, 1000);
    put_payment(&shell, "older", "p-1", 17, 10);
    cosign(&shell, &key);
    shell.run_ok("cat log.key witness.keys > named.key");
    shell.run_ok("blockdb verifier-key --checkpoints --witness-keys witness.keys > auditor.key");
    put_payment(&shell, "data", "p-2", 17, 5);
    put_payment(&shell, "older", "p-2", 17, 5);
    cosign(&shell, &key);

    shell.run_ok("blockdb prove pay p-2 -o receipt");
    assert_eq!(assert_check(&shell, "receipt --verifier-key named.key", 0, "verdict\tproven"), "");
    let signed_text = "signed by w1.example at 2026-09-21T14:13:20";
    assert_check(&shell, "receipt --verifier-key auditor.key", 0, signed_text);
    let verify_output = shell.run_ok("blockdb verify pay --verifier-key auditor.key");
    assert!(verify_output.contains("the newest records at 2026-09-21T14:13:20"), "{verify_output}");
    assert_eq!(
        assert_check(&shell, "receipt --verifier-key auditor.key", 0, "has signed both"),
        ""
    );
    for proof_command in ["prove pay p-2", "prove pay p-2 --newest", "evidence pay"] {
        shell.run_ok(&format!("blockdb --db older {proof_command} -o forged"));
        let unsigned = "warning below\nwitnesses\twarning: the witness w1.example has not signed";
        let warning = assert_check(&shell, "forged --verifier-key named.key", 0, unsigned);
        assert!(warning.contains("has not signed"), "{warning}");
        assert_check(&shell, "forged --verifier-key auditor.key", 1, "but 1 is required");
    }
}

#[test]
fn a_wrapped_key_is_read_and_the_command_writes_the_checker() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok("blockdb prove pay p-1 -o receipt");
    let key = shell.read("log.key");
    let lines = key.split(|byte| *byte == b'\n').flat_map(|line| line.chunks(72));
    shell.write("mailed.key", lines.collect::<Vec<_>>().join(&b'\n'));
    assert_check(&shell, "receipt --verifier-key mailed.key", 0, "verdict\tproven");
    assert_check(&shell, "--write-checker checker.html", 0, "open it in a browser");
    shell.run_ok("grep -c 'BlockDB checker' checker.html");
}

#[test]
fn an_erasure_that_only_states_an_age_is_not_an_expiry() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    put_payment(&shell, "data", "p-2", 17, 1000);
    shell.run_ok("blockdb erase pay p-2 --reason 'older than 3650 days' --yes");
    shell.run_ok("blockdb evidence pay --since 1h -o period.html");
    assert_check(&shell, "period.html --verifier-key log.key", 0, "1 record erased");
    let stdout = shell.run_ok("blockdb verify --verifier-key log.key");
    assert!(stdout.contains("1 record erased"), "{stdout}");
    assert!(stdout.contains("older than 3650 days (on request)"), "{stdout}");
}

#[test]
fn a_period_that_leaves_out_the_record_of_a_receipt_is_not_proven() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    put_payment(&shell, "data", "p-2", 17, 5);
    shell.run_ok("blockdb prove pay p-1 -o first && blockdb prove pay p-2 -o second");
    shell.run_ok("blockdb erase pay p-1 --reason asked --yes");
    shell.run_ok("blockdb evidence pay --since 1h -o period.html");
    assert_check(&shell, "period.html --verifier-key log.key --expect second", 0, "proven");
    assert_check(
        &shell,
        "period.html --verifier-key log.key --expect first",
        1,
        "because it is erased",
    );
}

#[test]
fn verify_does_not_succeed_for_records_that_were_added_without_the_signing_key() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    let verify = || shell.run("blockdb verify --verifier-key log.key");
    assert!(!verify().stdout.contains("no signature covers"));
    shell.run_ok("rm -r data/global_metadata/keys");
    put_payment(&shell, "data", "p-1", 17, 1);
    let output = verify();
    assert!(output.status == 1 && output.stdout.contains("no signature covers"), "{output:?}");
    assert!(!output.stdout.contains("have signed the data"), "{output:?}");
}

#[test]
fn a_restored_log_without_any_signature_is_not_proven() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok("blockdb checkpoint pay > pay.checkpoint && blockdb backup saved");
    shell.run_ok("blockdb --db restored restore saved");
    put_payment(&shell, "restored", "p-1", 17, 1);
    for against in ["", "--against pay.checkpoint"] {
        let output =
            shell.run(&format!("blockdb --db restored verify --verifier-key log.key {against}"));
        assert!(output.status == 1 && output.stdout.contains("no signature covers"), "{output:?}");
    }
}

#[test]
fn a_record_that_a_killed_process_has_added_is_not_called_signed_or_witnessed() {
    let shell = provable_payments();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    shell.write("witness.keys", key.verifiers().map(|key| format!("{key}\n")).concat());
    put_payment(&shell, "data", "p-1", 17, 1000);
    cosign(&shell, &key);
    shell.run_ok("blockdb verifier-key --witness-keys witness.keys > auditor.key");
    shell
        .run_ok("blockdb verify pay --verifier-key auditor.key && rm -r data/global_metadata/keys");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    put_payment(&shell, &server.url, "p-1", 17, 1);
    server.kill();
    let output = shell.run("blockdb verify pay --verifier-key auditor.key");
    assert!(output.status == 1 && output.stdout.contains("no signature covers"), "{output:?}");
}

#[test]
fn an_answer_that_is_older_than_the_checkpoint_is_never_a_plain_success() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok(&format!("blockdb evidence pay {CUSTOMER_17_FILTER} -o old.html"));
    put_payment(&shell, "data", "p-2", 17, 5);
    shell.run_ok("blockdb verifier-key --checkpoints > auditor.key");
    assert_check(&shell, "old.html --verifier-key auditor.key", 1, "later records can be missing");
}

#[test]
fn the_keys_that_a_database_lists_cannot_add_a_witness_or_a_rule() {
    let shell = provable_payments();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    shell.run_ok("blockdb key rotate --overlap-days 0");
    let log_keys = shell.run_ok("blockdb verifier-key");
    let note = shell.run_ok("blockdb checkpoint pay");
    VerifierKeys::require_only_logs(&log_keys).unwrap();
    let [ed25519, ml_dsa] = key.verifiers().map(|key| key.to_string());
    let accept = format!("accept {}~2", note.lines().next().unwrap());
    for extra_line in [&ed25519, &ml_dsa, "witnesses 0", &accept, &note] {
        let check_result = VerifierKeys::require_only_logs(&format!("{log_keys}{extra_line}\n"));
        assert_eq!(check_result.unwrap_err().code(), Code::IntegrityViolation, "{extra_line}");
    }
}

#[test]
fn totals_say_what_they_cannot_count() {
    let shell = Shell::new();
    shell.run_ok(
        r#"blockdb create pay && blockdb insert pay '{"customer":17,"amount":"1,000.00"}'"#,
    );
    shell.run_ok("blockdb index create pay c customer --provable --sum '$number(amount)'");
    shell.run_ok(&format!(
        "blockdb prove pay {CUSTOMER_17_FILTER} --totals -o answer && blockdb verifier-key > key"
    ));
    let warnings = assert_check(&shell, "answer --verifier-key key", 0, "a value of another type");
    assert!(warnings.contains("counts a value that it cannot read"), "{warnings}");
}

#[test]
fn a_proof_for_a_reader_has_the_required_witness_or_is_not_written() {
    let shell = provable_payments();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    shell.write("witness.keys", key.verifiers().map(|key| format!("{key}\n")).concat());
    shell.run_ok("blockdb verifier-key --checkpoints --witness-keys witness.keys > auditor.key");
    for (proof_command, file) in [
        ("prove pay p-1", "a.receipt"),
        ("prove pay p-1 --newest", "a.answer"),
        ("evidence pay --since 1h", "a.html"),
        ("evidence pay --since 1h", "a.period"),
    ] {
        put_payment(&shell, "data", "p-1", 17, 1000);
        let proof_command = format!("blockdb {proof_command} --verifier-key auditor.key -o {file}");
        let output = shell.run(&proof_command);
        assert!(
            output.status == 1
                && output.stderr.contains("witness ask")
                && !shell.path(file).exists(),
            "{output:?}"
        );
        cosign(&shell, &key);
        shell.run_ok(&proof_command);
        assert_check(&shell, &format!("{file} --verifier-key auditor.key"), 0, "verdict\tproven\n");
    }
}

#[test]
fn a_file_that_agrees_with_a_kept_checkpoint_stays_proven_after_a_later_one() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok(
        "blockdb prove pay p-1 -o receipt && blockdb verifier-key --checkpoints > auditor.key",
    );
    put_payment(&shell, "data", "p-2", 17, 5);
    shell.run_ok("blockdb checkpoint pay >> auditor.key");
    assert_check(&shell, "receipt --verifier-key auditor.key", 0, "verdict\tproven\n");
    shell.run_ok("blockdb --db other create pay && blockdb --db other verifier-key >> auditor.key");
    assert_check(&shell, "receipt --verifier-key auditor.key", 0, "several databases");
}

/// Replaces the database in `data` by its backup `saved`.
fn restore_in_place(shell: &Shell) {
    restore_saved_backup(shell);
    shell.run_ok("mv data lost && mv restored data && blockdb verifier-key --checkpoints");
}

/// Checks a period that begins before the collection `name`, in both formats, with and without requiring it.
#[track_caller]
fn check_period_of(shell: &Shell, name: &str, status: i32, expected_text: &str) {
    for file in ["a.period", "a.html"] {
        shell.run_ok(&format!("blockdb evidence {name} --since 2020-01-01 -o {file}"));
        for required in ["", "--since 2020-01-01"] {
            assert_check(
                shell,
                &format!("{file} --verifier-key log.key {required}"),
                status,
                expected_text,
            );
        }
    }
}

#[test]
fn a_period_before_a_collection_is_a_warning_after_a_restore_and_not_proven_after_a_drop() {
    let shell = provable_payments();
    let create = |name: &str| {
        shell.run_ok(&format!("blockdb create {name} && blockdb insert {name} '{{}}'"));
    };
    let dropped_text = "is not the first of its name";
    shell.run_ok("blockdb create gone && blockdb drop gone --yes && blockdb drop pay --yes");
    create("pay");
    check_period_of(&shell, "pay", 1, dropped_text);

    shell.run_ok("blockdb backup saved");
    restore_in_place(&shell);
    create("fees");
    check_period_of(
        &shell,
        "fees",
        0,
        "warning: the collection was created after a restore, which may",
    );
    check_period_of(&shell, "pay", 1, "may have replaced a dropped collection");
    create("gone");
    check_period_of(&shell, "gone", 1, dropped_text);
    shell.run_ok("blockdb drop fees --yes");
    create("fees");
    check_period_of(&shell, "fees", 1, dropped_text);
}

#[test]
fn the_folder_and_its_key_file_both_warn_of_a_file_from_before_an_accepted_restore() {
    let shell = provable_payments();
    shell.run_ok("blockdb backup saved");
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok("blockdb evidence pay --since 1h -o before.html");
    shell.run_ok("blockdb --db data auditor init --verifier-key log.key");
    restore_in_place(&shell);
    assert_eq!(shell.run("blockdb verify").status, 3);
    shell.run_ok("blockdb auditor accept && blockdb auditor export > auditor.key");
    for options in ["", "--verifier-key auditor.key"] {
        let expected_text = "warning: this file is from before a restore";
        let warnings = assert_check(&shell, &format!("before.html {options}"), 0, expected_text);
        assert_eq!(warnings.matches("from before a restore").count(), 1, "{warnings}");
    }
}

#[test]
fn a_restore_is_a_warning_for_the_result_of_a_query_and_a_note_for_a_receipt() {
    let shell = provable_payments();
    put_payment(&shell, "data", "p-1", 17, 1000);
    shell.run_ok("blockdb backup saved");
    put_payment(&shell, "data", "p-2", 17, 5);
    restore_in_place(&shell);
    for proof_command in ["prove", "evidence"] {
        shell.run_ok(&format!("blockdb {proof_command} pay {CUSTOMER_17_FILTER} -o file"));
        let expected_text = "warning below\ncompleteness\twarning: the collection was restored";
        assert_check(&shell, "file --verifier-key log.key", 0, expected_text);
    }
    shell.run_ok("blockdb prove pay p-1 -o receipt");
    assert_check(&shell, "receipt --verifier-key log.key", 0, "verdict\tproven\nrestores\tnote");
}

#[test]
fn an_older_copy_that_has_taken_writes_is_explained_and_cannot_be_accepted() {
    let shell = provable_payments();
    shell.run_ok("blockdb create notes && rm -r older && cp -R data older");
    shell.run_ok(
        "blockdb insert notes '{}' && blockdb --db data auditor init --verifier-key log.key",
    );
    shell.run_ok("mv data newer && mv older data");
    // The copy first has as many entries as the auditor has verified, and then more.
    for _ in 0..2 {
        shell.run_ok("blockdb insert notes '{}'");
        let output = shell.run("blockdb verify");
        let explanations = output.stdout.matches("an older copy that has taken new writes").count();
        assert!(
            output.status == 3 && explanations == 1 && output.stdout.contains("a fork"),
            "{output:?}"
        );
        let output = shell.run("blockdb auditor accept");
        assert!(output.status != 0 && output.stderr.contains("cannot be accepted"), "{output:?}");
    }
    shell.run_ok("mv data older && mv newer data");
    let output = shell.run("blockdb verify");
    assert!(output.status == 3 && output.stdout.contains("had another history then"), "{output:?}");
    shell.run_ok("blockdb auditor accept && blockdb verify");
}

#[test]
fn verify_without_a_database_names_the_option_for_the_folder_of_an_auditor() {
    let output = Shell::new().run("blockdb verify");
    assert!(output.status == 4 && output.stderr.contains("folder with --folder"), "{output:?}");
}
