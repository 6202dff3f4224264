//! Tests that `check` succeeds only for what it has proven, and that the auditor's file needs no further options.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;

use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::{BackgroundMode, Host};
use blockdb::proof::{Note, VerifierKeys, WitnessKey};
use blockdb::{Code, CollectionOptions, Db, Options, doc};
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

const OF_17: &str = r#"--filter '{"customer":17}'"#;
const DAY_US: i64 = 86_400_000_000;

/// An empty provable collection `pay`, its keys in `log.key`, and a copy of the folder in `older`.
fn payments() -> Shell {
    let shell = Shell::new();
    shell.ok("blockdb create pay --revisions && blockdb verifier-key > log.key");
    shell.ok("blockdb index create pay by_customer customer --provable --sum amount");
    shell.ok("cp -R data older");
    shell
}

fn put(shell: &Shell, db: &str, key: &str, customer: u32, amount: u32) {
    let document = format!(r#"'{{"customer":{customer},"amount":{amount}}}'"#);
    shell.ok(&format!("blockdb --db {db} put pay {key} {document}"));
}

/// Runs `check`, which must end with `status` and print `words`. Returns its standard error.
#[track_caller]
fn check(shell: &Shell, arguments: &str, status: i32, words: &str) -> String {
    let ran = shell.run(&format!("blockdb check {arguments}"));
    let has_words = ran.stdout.contains(words) || ran.stderr.contains(words);
    assert!(ran.status == status && has_words, "{arguments}: {ran:?}");
    ran.stderr
}

fn restore(shell: &Shell) {
    shell.ok("blockdb --db restored restore saved");
    shell.ok("cp -R data/global_metadata/keys restored/global_metadata/");
}

/// Lets a witness sign the log of `pay` in the folder `data`.
fn cosign(shell: &Shell, key: &WitnessKey) {
    let db = Db::open(shell.path("data")).unwrap();
    let pay = db.collection("pay");
    let mut note = Note::parse(&pay.checkpoint().unwrap()).unwrap();
    let [line, _] = key.cosign(note.text(), 1_790_000_000).unwrap();
    note.put(line).unwrap();
    blockdb::api::witness::store(&pay, &note.to_string(), &key.verifiers()[..1], 1).unwrap();
    db.close().unwrap();
}

#[test]
fn an_answer_with_another_record_in_the_place_of_a_receipt_is_refused() {
    let shell = payments();
    shell.ok("blockdb backup saved");
    put(&shell, "data", "p-1", 17, 1000);
    shell.ok("blockdb prove pay p-1 -o receipt");
    restore(&shell);
    for (db, cause) in [("older", "two histories"), ("restored", "was replaced by")] {
        put(&shell, db, "p-1", 17, 10);
        // The logs then differ in their sizes.
        put(&shell, db, "p-2", 18, 10);
        shell.ok(&format!("blockdb --db {db} prove pay p-1 --newest -o key.answer"));
        shell.ok(&format!("blockdb --db {db} prove pay {OF_17} -o index.answer"));
        shell.ok(&format!("blockdb --db {db} evidence pay {OF_17} -o case.html"));
        for file in ["key.answer", "index.answer", "case.html"] {
            check(&shell, &format!("{file} --verifier-key log.key --expect receipt"), 3, cause);
        }
    }
    shell.ok("blockdb drop pay --yes && blockdb create pay && blockdb configure pay provable=true");
    shell.ok("blockdb prove pay p-1 --newest -o key.answer");
    check(&shell, "key.answer --verifier-key log.key --expect receipt", 3, "was replaced by");
}

#[test]
fn the_revision_that_has_replaced_the_record_of_a_receipt_is_named() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    shell.ok("blockdb prove pay p-1 -o receipt");
    put(&shell, "data", "p-1", 18, 1000);
    let seq = shell.json("get pay p-1", 0)[0]["seq"].to_string();
    let replaced = format!("a later revision with seq {seq} has replaced it");
    for (question, words) in [
        (OF_17, &replaced[..]),
        ("p-1 --newest", &replaced[..]),
        ("p-1 --history", "the result has its record"),
    ] {
        shell.ok(&format!("blockdb prove pay {question} -o answer"));
        check(&shell, "answer --verifier-key log.key --expect receipt", 0, words);
    }
}

#[test]
fn a_check_can_require_its_collection_and_survives_a_restore() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    shell.ok("blockdb checkpoint pay > held && blockdb backup saved");
    restore(&shell);
    shell.ok(&format!("blockdb --db restored prove pay {OF_17} --since held -o answer"));
    let answer = "answer --verifier-key log.key";
    check(&shell, &format!("{answer} --since held --collection pay"), 0, "only grew");
    check(&shell, &format!("{answer} --since held --origin $(head -n 1 held)"), 0, "only grew");
    check(&shell, &format!("{answer} --origin $(head -n 1 held)"), 1, "has replaced");
    check(&shell, &format!("{answer} --collection Pay"), 1, "expected the collection");
}

#[test]
fn an_answer_ends_at_its_position_and_can_be_required_up_to_a_time() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    put(&shell, "data", "p-2", 17, 1000);
    shell.ok("blockdb checkpoint pay > held");
    shell.ok(&format!("blockdb prove pay {OF_17} --since held --as-of-seq 1 -o early"));
    let early = "early --verifier-key log.key";
    check(&shell, early, 0, "(seq 1), so it lacks matching records");
    check(&shell, &format!("{early} --since held"), 1, "complete only for 2 entries");
    check(&shell, &format!("{early} --since held --as-of-seq 1"), 0, "Z (seq 1)");
    check(&shell, &format!("{early} --complete-until 1h"), 1, "you need a result");

    shell.ok(&format!("blockdb prove pay {OF_17} -o answer"));
    check(&shell, "answer --verifier-key log.key --complete-until 1h", 0, "verdict\tproven");
    check(&shell, "answer --verifier-key log.key --complete-until now", 1, "you need a result");
}

#[test]
fn a_result_that_is_complete_up_to_a_future_time_is_not_proven() {
    let shell = Shell::new();
    let real = Host::real();
    let clock = Arc::new(SimClock::new(real.clock.wall_us() + 20 * DAY_US));
    let db = Options::new()
        .host(Host { clock, background: BackgroundMode::Manual, ..real })
        .open(shell.path("data"))
        .unwrap();
    let pay = db.create_collection("pay", CollectionOptions::new().set("provable", true)).unwrap();
    let answer = pay.prove_find(doc! { "$key": "p-1" }, &Default::default()).unwrap();
    let keys = db.verifier_key().unwrap();
    let refused =
        blockdb::check_answer(&answer, &VerifierKeys::parse(&keys).unwrap(), Default::default());
    assert_eq!(refused.unwrap_err().code(), Code::Unverified);
    shell.write("answer", answer);
    shell.write("log.key", keys);
    check(&shell, "answer --verifier-key log.key", 1, "in the future");
}

#[test]
fn the_checkpoints_in_the_file_of_an_auditor_need_no_option() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    shell.ok("blockdb verifier-key --checkpoints > auditor.key");
    put(&shell, "older", "p-1", 17, 10);
    shell.ok("blockdb --db older prove pay p-1 -o fork");
    check(&shell, "fork --verifier-key auditor.key", 3, "a fork");

    for db in ["data", "older"] {
        put(&shell, db, "p-2", 17, 5);
    }
    for (make, option) in [
        ("prove pay p-2".to_owned(), "--since"),
        (format!("prove pay {OF_17}"), "--since"),
        (format!("evidence pay {OF_17}"), "--verifier-key"),
        (r#"evidence pay --filter '{"amount":5}'"#.to_owned(), "--verifier-key"),
    ] {
        shell.ok(&format!("blockdb {make} {option} auditor.key -o file"));
        assert_eq!(check(&shell, "file --verifier-key auditor.key", 0, "only grew"), "");
        check(&shell, "file --verifier-key log.key", 0, "verdict\tproven");
        let ran = shell.run(&format!("blockdb --db older {make} {option} auditor.key -o file"));
        assert_eq!(ran.status, 3, "{ran:?}");
        shell.ok(&format!("blockdb --db older {make} -o file"));
        check(&shell, "file --verifier-key auditor.key", 1, "not compared with your checkpoint");
    }

    let read = |folder: &str, state: &str| {
        let keys = shell.path("auditor.key");
        let options = Options::new().verifier_key(keys.to_str().unwrap()).state(shell.path(state));
        let db = options.open(shell.path(folder)).unwrap();
        db.collection("pay").get_verified("p-2").map(drop).map_err(|error| error.code())
    };
    assert_eq!(read("data", "honest.state"), Ok(()));
    assert_eq!(read("data", "honest.state"), Ok(()));
    assert_eq!(read("older", "new.state"), Err(Code::IntegrityViolation));
    // A state file that knows only the second history does not hide the checkpoint.
    shell.ok("blockdb --db older prove pay p-2 | blockdb check - --verifier-key log.key --state misled.state");
    assert_eq!(read("older", "misled.state"), Err(Code::IntegrityViolation));
}

#[test]
fn a_witness_that_has_not_signed_is_a_warning_or_prevents_success() {
    let shell = payments();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    shell.write("witness.keys", key.verifiers().map(|key| format!("{key}\n")).concat());
    put(&shell, "data", "p-1", 17, 1000);
    put(&shell, "older", "p-1", 17, 10);
    cosign(&shell, &key);
    shell.ok("cat log.key witness.keys > named.key");
    shell.ok("blockdb verifier-key --checkpoints --witness-keys witness.keys > auditor.key");
    put(&shell, "data", "p-2", 17, 5);
    put(&shell, "older", "p-2", 17, 5);
    cosign(&shell, &key);

    shell.ok("blockdb prove pay p-2 -o receipt");
    assert_eq!(check(&shell, "receipt --verifier-key named.key", 0, "verdict\tproven"), "");
    let signed = "signed by w1.example at 2026-09-21T14:13:20";
    check(&shell, "receipt --verifier-key auditor.key", 0, signed);
    let verified = shell.ok("blockdb verify pay --verifier-key auditor.key");
    assert!(verified.contains("the newest records at 2026-09-21T14:13:20"), "{verified}");
    assert_eq!(check(&shell, "receipt --verifier-key auditor.key", 0, "has signed both"), "");
    for make in ["prove pay p-2", "prove pay p-2 --newest", "evidence pay"] {
        shell.ok(&format!("blockdb --db older {make} -o forged"));
        let unsigned = "warning below\nwitnesses\twarning: the witness w1.example has not signed";
        let warning = check(&shell, "forged --verifier-key named.key", 0, unsigned);
        assert!(warning.contains("has not signed"), "{warning}");
        check(&shell, "forged --verifier-key auditor.key", 1, "but 1 is required");
    }
}

#[test]
fn a_wrapped_key_is_read_and_the_command_writes_the_checker() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    shell.ok("blockdb prove pay p-1 -o receipt");
    let key = shell.read("log.key");
    let lines = key.split(|byte| *byte == b'\n').flat_map(|line| line.chunks(72));
    shell.write("mailed.key", lines.collect::<Vec<_>>().join(&b'\n'));
    check(&shell, "receipt --verifier-key mailed.key", 0, "verdict\tproven");
    check(&shell, "--write-checker checker.html", 0, "open it in a browser");
    shell.ok("grep -c 'BlockDB checker' checker.html");
}

#[test]
fn an_erasure_that_only_states_an_age_is_not_an_expiry() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    put(&shell, "data", "p-2", 17, 1000);
    shell.ok("blockdb erase pay p-2 --reason 'older than 3650 days' --yes");
    shell.ok("blockdb evidence pay --since 1h -o period.html");
    check(&shell, "period.html --verifier-key log.key", 0, "1 record erased");
    let printed = shell.ok("blockdb verify --verifier-key log.key");
    assert!(printed.contains("1 record erased"), "{printed}");
    assert!(printed.contains("older than 3650 days (on request)"), "{printed}");
}

#[test]
fn a_period_that_leaves_out_the_record_of_a_receipt_is_not_proven() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    put(&shell, "data", "p-2", 17, 5);
    shell.ok("blockdb prove pay p-1 -o first && blockdb prove pay p-2 -o second");
    shell.ok("blockdb erase pay p-1 --reason asked --yes");
    shell.ok("blockdb evidence pay --since 1h -o period.html");
    check(&shell, "period.html --verifier-key log.key --expect second", 0, "proven");
    check(&shell, "period.html --verifier-key log.key --expect first", 1, "because it is erased");
}

#[test]
fn verify_does_not_succeed_for_records_that_were_added_without_the_signing_key() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    let verify = || shell.run("blockdb verify --verifier-key log.key");
    assert!(!verify().stdout.contains("no signature covers"));
    shell.ok("rm -r data/global_metadata/keys");
    put(&shell, "data", "p-1", 17, 1);
    let ran = verify();
    assert!(ran.status == 1 && ran.stdout.contains("no signature covers"), "{ran:?}");
    assert!(!ran.stdout.contains("have signed the data"), "{ran:?}");
}

#[test]
fn a_record_that_a_killed_process_has_added_is_not_called_signed_or_witnessed() {
    let shell = payments();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    shell.write("witness.keys", key.verifiers().map(|key| format!("{key}\n")).concat());
    put(&shell, "data", "p-1", 17, 1000);
    cosign(&shell, &key);
    shell.ok("blockdb verifier-key --witness-keys witness.keys > auditor.key");
    shell.ok("blockdb verify pay --verifier-key auditor.key && rm -r data/global_metadata/keys");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    put(&shell, &server.url, "p-1", 17, 1);
    server.kill();
    let ran = shell.run("blockdb verify pay --verifier-key auditor.key");
    assert!(ran.status == 1 && ran.stdout.contains("no signature covers"), "{ran:?}");
}

#[test]
fn an_answer_that_is_older_than_the_checkpoint_is_never_a_plain_success() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    shell.ok(&format!("blockdb evidence pay {OF_17} -o old.html"));
    put(&shell, "data", "p-2", 17, 5);
    shell.ok("blockdb verifier-key --checkpoints > auditor.key");
    check(&shell, "old.html --verifier-key auditor.key", 1, "later records can be missing");
}

#[test]
fn the_keys_that_a_database_lists_cannot_add_a_witness_or_a_rule() {
    let shell = payments();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    shell.ok("blockdb key rotate --overlap-days 0");
    let own = shell.ok("blockdb verifier-key");
    let note = shell.ok("blockdb checkpoint pay");
    VerifierKeys::require_only_logs(&own).unwrap();
    let [ed25519, ml_dsa] = key.verifiers().map(|key| key.to_string());
    let accept = format!("accept {}~2", note.lines().next().unwrap());
    for added in [&ed25519, &ml_dsa, "witnesses 0", &accept, &note] {
        let refused = VerifierKeys::require_only_logs(&format!("{own}{added}\n"));
        assert_eq!(refused.unwrap_err().code(), Code::IntegrityViolation, "{added}");
    }
}

#[test]
fn totals_say_what_they_cannot_count() {
    let shell = Shell::new();
    shell.ok(r#"blockdb create pay && blockdb insert pay '{"customer":17,"amount":"1,000.00"}'"#);
    shell.ok("blockdb index create pay c customer --provable --sum '$number(amount)'");
    shell
        .ok(&format!("blockdb prove pay {OF_17} --totals -o answer && blockdb verifier-key > key"));
    let warnings = check(&shell, "answer --verifier-key key", 0, "a value of another type");
    assert!(warnings.contains("counts a value that it cannot read"), "{warnings}");
}

#[test]
fn a_proof_for_a_reader_has_the_required_witness_or_is_not_written() {
    let shell = payments();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    shell.write("witness.keys", key.verifiers().map(|key| format!("{key}\n")).concat());
    shell.ok("blockdb verifier-key --checkpoints --witness-keys witness.keys > auditor.key");
    for (make, file) in [
        ("prove pay p-1", "a.receipt"),
        ("prove pay p-1 --newest", "a.answer"),
        ("evidence pay --since 1h", "a.html"),
        ("evidence pay --since 1h", "a.period"),
    ] {
        put(&shell, "data", "p-1", 17, 1000);
        let make = format!("blockdb {make} --verifier-key auditor.key -o {file}");
        let ran = shell.run(&make);
        assert!(
            ran.status == 1 && ran.stderr.contains("witness ask") && !shell.path(file).exists(),
            "{ran:?}"
        );
        cosign(&shell, &key);
        shell.ok(&make);
        check(&shell, &format!("{file} --verifier-key auditor.key"), 0, "verdict\tproven\n");
    }
}

#[test]
fn a_file_that_agrees_with_a_kept_checkpoint_stays_proven_after_a_later_one() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    shell
        .ok("blockdb prove pay p-1 -o receipt && blockdb verifier-key --checkpoints > auditor.key");
    put(&shell, "data", "p-2", 17, 5);
    shell.ok("blockdb checkpoint pay >> auditor.key");
    check(&shell, "receipt --verifier-key auditor.key", 0, "verdict\tproven\n");
    shell.ok("blockdb --db other create pay && blockdb --db other verifier-key >> auditor.key");
    check(&shell, "receipt --verifier-key auditor.key", 0, "several databases");
}

/// Replaces the database in `data` by its backup `saved`.
fn restore_in_place(shell: &Shell) {
    restore(shell);
    shell.ok("mv data lost && mv restored data && blockdb verifier-key --checkpoints");
}

/// Checks a period that begins before the collection `name`, in both formats, with and without requiring it.
#[track_caller]
fn check_period_of(shell: &Shell, name: &str, status: i32, words: &str) {
    for file in ["a.period", "a.html"] {
        shell.ok(&format!("blockdb evidence {name} --since 2020-01-01 -o {file}"));
        for required in ["", "--since 2020-01-01"] {
            check(shell, &format!("{file} --verifier-key log.key {required}"), status, words);
        }
    }
}

#[test]
fn a_period_before_a_collection_is_a_warning_after_a_restore_and_not_proven_after_a_drop() {
    let shell = payments();
    let create = |name: &str| {
        shell.ok(&format!("blockdb create {name} && blockdb insert {name} '{{}}'"));
    };
    let dropped = "is not the first of its name";
    shell.ok("blockdb create gone && blockdb drop gone --yes && blockdb drop pay --yes");
    create("pay");
    check_period_of(&shell, "pay", 1, dropped);

    shell.ok("blockdb backup saved");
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
    check_period_of(&shell, "gone", 1, dropped);
    shell.ok("blockdb drop fees --yes");
    create("fees");
    check_period_of(&shell, "fees", 1, dropped);
}

#[test]
fn the_folder_and_its_key_file_both_warn_of_a_file_from_before_an_accepted_restore() {
    let shell = payments();
    shell.ok("blockdb backup saved");
    put(&shell, "data", "p-1", 17, 1000);
    shell.ok("blockdb evidence pay --since 1h -o before.html");
    shell.ok("blockdb --db data auditor init --verifier-key log.key");
    restore_in_place(&shell);
    assert_eq!(shell.run("blockdb verify").status, 3);
    shell.ok("blockdb auditor accept && blockdb auditor export > auditor.key");
    for options in ["", "--verifier-key auditor.key"] {
        let words = "warning: this file is from before a restore";
        let warnings = check(&shell, &format!("before.html {options}"), 0, words);
        assert_eq!(warnings.matches("from before a restore").count(), 1, "{warnings}");
    }
}

#[test]
fn a_restore_is_a_warning_for_the_result_of_a_query_and_a_note_for_a_receipt() {
    let shell = payments();
    put(&shell, "data", "p-1", 17, 1000);
    shell.ok("blockdb backup saved");
    put(&shell, "data", "p-2", 17, 5);
    restore_in_place(&shell);
    for make in ["prove", "evidence"] {
        shell.ok(&format!("blockdb {make} pay {OF_17} -o file"));
        let words = "warning below\ncompleteness\twarning: the collection was restored";
        check(&shell, "file --verifier-key log.key", 0, words);
    }
    shell.ok("blockdb prove pay p-1 -o receipt");
    check(&shell, "receipt --verifier-key log.key", 0, "verdict\tproven\nrestores\tnote");
}

#[test]
fn an_older_copy_that_has_taken_writes_is_explained_and_cannot_be_accepted() {
    let shell = payments();
    shell.ok("blockdb create notes && rm -r older && cp -R data older");
    shell.ok("blockdb insert notes '{}' && blockdb --db data auditor init --verifier-key log.key");
    shell.ok("mv data newer && mv older data");
    // The copy first has as many entries as the auditor has verified, and then more.
    for _ in 0..2 {
        shell.ok("blockdb insert notes '{}'");
        let ran = shell.run("blockdb verify");
        let explanations = ran.stdout.matches("an older copy that has taken new writes").count();
        assert!(ran.status == 3 && explanations == 1 && ran.stdout.contains("a fork"), "{ran:?}");
        let ran = shell.run("blockdb auditor accept");
        assert!(ran.status != 0 && ran.stderr.contains("cannot be accepted"), "{ran:?}");
    }
    shell.ok("mv data older && mv newer data");
    let ran = shell.run("blockdb verify");
    assert!(ran.status == 3 && ran.stdout.contains("had another history then"), "{ran:?}");
    shell.ok("blockdb auditor accept && blockdb verify");
}

#[test]
fn verify_without_a_database_names_the_option_for_the_folder_of_an_auditor() {
    let ran = Shell::new().run("blockdb verify");
    assert!(ran.status == 4 && ran.stderr.contains("folder with --folder"), "{ran:?}");
}
