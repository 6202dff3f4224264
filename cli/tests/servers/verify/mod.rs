//! Tests that `verify` checks the files of its reader in the reader's process, on a folder and through a server.

mod mock;

use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::proof::{CheckStatus, VerifierKeys};
use blockdb::{Db, VerifyOptions, doc};
use blockdb_test_support::server::ServerProcess;

use self::mock::AlwaysCleanProxy;
use crate::operator::{expire_without_settings_leaf, open_with_clock_ahead};
use crate::shell::{CommandOutput, Shell};

/// A database with `orders` and `pay`, an older copy of it, and the files of an auditor.
fn database_with_auditor_files() -> Shell {
    let shell = Shell::new();
    shell.run_ok("blockdb create orders && blockdb insert orders --key o-1 '{}' && blockdb create pay --revisions");
    shell.run_ok(
        "blockdb configure pay compression=none && blockdb index create pay c customer --provable",
    );
    shell.run_ok(r#"blockdb put pay p-1 '{"customer":17,"text":"marked"}' && cp -R data older"#);
    shell
        .run_ok(r#"blockdb put pay p-2 '{"customer":17}' && blockdb prove pay p-2 -o p-2.receipt"#);
    shell.run_ok(
        r#"blockdb prove pay --filter '{"customer":17}' -o a.answer && blockdb verifier-key > key"#,
    );
    shell.run_ok(
        "blockdb checkpoint orders > orders.checkpoint && blockdb checkpoint pay > pay.checkpoint",
    );
    shell.run_ok("cat orders.checkpoint pay.checkpoint > all.checkpoints && cat key all.checkpoints > auditor.key");
    shell
}

fn verify(shell: &Shell, db: &str, arguments: &str) -> CommandOutput {
    shell.run(&format!("blockdb --db {db} verify {arguments}"))
}

#[track_caller]
fn assert_output(output: CommandOutput, status: i32, expected_text: &str) -> CommandOutput {
    assert!(output.status == status && output.stdout.contains(expected_text), "{output:?}");
    output
}

const AUDITOR_FILE_OPTIONS: [&str; 4] = [
    "--against all.checkpoints",
    "--verifier-key auditor.key",
    "--verifier-key key --expect p-2.receipt",
    "--verifier-key key --expect a.answer",
];

#[test]
fn a_server_that_was_rolled_back_and_answers_clean_is_exposed() {
    let shell = database_with_auditor_files();
    shell.run_ok("mv data newer && cp -R older data");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let lying_proxy = AlwaysCleanProxy::in_front_of(&server.url);
    for arguments in AUDITOR_FILE_OPTIONS {
        for db in ["older", &lying_proxy.url] {
            let output = assert_output(verify(&shell, db, arguments), 3, "rolled back");
            assert!(!output.stderr.contains("repair"), "{output:?}");
        }
    }
    assert_eq!(
        lying_proxy.clean_response_count.load(Ordering::Relaxed),
        0,
        "the server was asked for its opinion"
    );
    assert_output(verify(&shell, &lying_proxy.url, ""), 0, "clean: by the server's own word");

    // The other history grows past the checkpoints.
    Db::connect(&server.url).unwrap().collection("pay").insert_many(vec![doc! {}; 20]).unwrap();
    for arguments in AUDITOR_FILE_OPTIONS {
        assert_output(verify(&shell, &lying_proxy.url, arguments), 3, "history was rewritten");
    }
}

#[test]
fn an_honest_server_is_proven_also_after_a_rotation_of_its_key() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb key rotate --overlap-days 0 > new.key");
    shell.run_ok(
        r#"blockdb put pay p-3 '{"customer":17}' && blockdb put pay p-2 '{"customer":18}'"#,
    );
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        for arguments in AUDITOR_FILE_OPTIONS {
            let output = assert_output(verify(&shell, db, arguments), 0, "clean: 5 records");
            assert!(
                output.stdout.contains("\tproven: ") && !output.stdout.contains("own word"),
                "{output:?}"
            );
        }
        assert_output(verify(&shell, db, AUDITOR_FILE_OPTIONS[3]), 0, "2 later records match");
        assert_output(
            verify(&shell, db, "pay --from 1 --verifier-key auditor.key"),
            0,
            "were not read",
        );
        let output = shell.run_json(&format!("--db {db} verify --verifier-key auditor.key"), 0);
        assert_eq!(output[0]["assessment"]["standing"], "proven");
    }
}

#[test]
fn a_file_about_one_collection_does_not_hide_the_damage_of_another() {
    let shell = database_with_auditor_files();
    for (path, mut bytes) in shell.files("data/collections") {
        if let Some(offset) = memchr::memmem::find(&bytes, b"marked") {
            bytes[offset..offset + 6].copy_from_slice(b"FORGED");
            shell.write(path.to_str().unwrap(), bytes);
        }
    }
    let output = assert_output(
        verify(&shell, "data", "--against orders.checkpoint"),
        3,
        "collection \"pay\"",
    );
    assert!(output.stderr.contains("repair"), "{output:?}");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    assert_output(
        verify(&shell, &server.url, "--against orders.checkpoint"),
        3,
        "collection \"pay\"",
    );
}

#[test]
fn a_wrong_byte_gets_the_advice_of_a_repair_which_reports_its_correction() {
    let shell = database_with_auditor_files();
    for (path, mut bytes) in shell.files("data/collections") {
        if let Some(offset) = memchr::memmem::find(&bytes, b"marked") {
            bytes[offset] = b'p';
            shell.write(path.to_str().unwrap(), bytes);
        }
    }
    let output = assert_output(verify(&shell, "data", ""), 3, "collection \"pay\"");
    assert!(output.stderr.contains("corrects single wrong bytes"), "{output:?}");
    let output = shell.run("blockdb repair");
    assert!(
        output.status == 0 && output.stderr.contains("pay: corrected 1 wrong byte"),
        "{output:?}"
    );
    assert_output(verify(&shell, "data", ""), 0, "no fault");
}

#[test]
fn the_keys_of_one_log_do_not_make_the_other_logs_corrupt() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb verifier-key --collection orders > orders.key");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        assert_output(
            verify(&shell, db, "--verifier-key orders.key --against orders.checkpoint"),
            0,
            "warning: ",
        );
    }
}

#[test]
fn a_foreign_key_fails_for_its_reader_alone() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb --db other create orders && blockdb --db other verifier-key > other.key");
    shell.run_ok("blockdb backup backup && blockdb --db unsigned restore backup");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", "unsigned", &server.url] {
        let output =
            assert_output(verify(&shell, db, "--verifier-key other.key"), 3, "invalid signature");
        assert!(
            output.stderr.contains("first check") && !output.stderr.contains("repair"),
            "{output:?}"
        );
    }
    assert_output(verify(&shell, "unsigned", "--verifier-key key"), 1, "no signature covers");
    server.terminate();

    // Earlier clients and HTTP send their keys to the engine.
    let db = Db::open(shell.path("data")).unwrap();
    let verifier_keys = Some(VerifierKeys::from_file(shell.path("other.key")).unwrap());
    let report = db.verify(&VerifyOptions { verifier_keys, ..Default::default() }, &|_, _| {});
    assert_eq!(report.unwrap().assessment.standing(), CheckStatus::Failed);
    assert!(db.database().shard.env.file_pool.damage_registry().list().is_empty());
}

#[test]
fn erasures_and_purges_are_shown_and_not_counted_as_hashed() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb erase pay p-2 --reason cleanup --yes");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        for arguments in ["", AUDITOR_FILE_OPTIONS[1], AUDITOR_FILE_OPTIONS[2]] {
            let output = assert_output(
                verify(&shell, db, arguments),
                0,
                "removed: pay: 1 record erased at ",
            );
            assert!(
                output.stdout.contains("\"cleanup\"") && output.stdout.contains(" 2 records ("),
                "{output:?}"
            );
        }
        assert_output(
            verify(&shell, db, AUDITOR_FILE_OPTIONS[2]),
            0,
            "erased: the record of the receipt",
        );
    }

    Db::connect(&server.url).unwrap().drop_collection("pay", true).unwrap();
    for arguments in AUDITOR_FILE_OPTIONS {
        assert_output(verify(&shell, &server.url, arguments), 1, "\"pay\" was purged at ");
    }
    server.terminate();
    assert_output(verify(&shell, "data", ""), 0, "pay (purged)\t");
    assert_output(verify(&shell, "data", AUDITOR_FILE_OPTIONS[3]), 1, "the collection was purged");
    assert_output(verify(&shell, "data", AUDITOR_FILE_OPTIONS[2]), 0, "its documents were purged");
    assert_output(verify(&shell, "data", ""), 0, "removed: pay: 2 records purged at ");
}

#[test]
fn a_kept_checkpoint_of_a_missing_collection_is_a_fault() {
    let shell = database_with_auditor_files();
    shell.run_ok("cp -R data newer && blockdb --db newer create later");
    shell.run_ok("blockdb --db newer checkpoint later >> auditor.key");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        assert_output(verify(&shell, db, AUDITOR_FILE_OPTIONS[1]), 3, "/later\", which is missing");
    }
}

#[test]
fn a_long_log_is_read_in_parts_and_an_interrupted_run_is_not_clean() {
    let shell = Shell::new();
    let embedded_db = Db::open(shell.path("data")).unwrap();
    let events = embedded_db.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..40_000).map(|n| (format!("e-{n}"), doc! {}))).unwrap();
    embedded_db.close().unwrap();
    shell.run_ok("blockdb erase events e-7 --reason early --yes");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let db = Db::connect(&server.url).unwrap();
    let verifier_keys = Some(VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap());
    let options = VerifyOptions { verifier_keys, threads: 2, ..Default::default() };
    let report = db.verify(&options, &|done, total| assert!(done <= total)).unwrap();
    let events = report.collections.iter().find(|it| it.name == "events").unwrap();
    assert!(
        report.is_clean() && (events.records, events.removals.records()) == (39_999, 1),
        "{report:?}"
    );

    let embedded_db = blockdb::Options::new().read_only(true).open(shell.path("data")).unwrap();
    for db in [db, embedded_db] {
        let stop = Some(AtomicBool::new(true).into());
        let report = db.verify(&VerifyOptions { stop, ..options.clone() }, &|_, _| {}).unwrap();
        assert!(
            report.faults.is_empty() && report.interrupted.is_some() && !report.is_clean(),
            "{report:?}"
        );
    }
}

#[test]
fn a_checkpoint_that_an_accepted_log_has_put_aside_is_not_called_proven() {
    let shell = database_with_auditor_files();
    shell.run_ok("mv data newer && blockdb --db older backup backup && blockdb restore backup");
    shell.run_ok(
        "cp -R newer/global_metadata/keys data/global_metadata/ && blockdb put pay p-2 '{}'",
    );
    let note = shell.run_ok("blockdb checkpoint pay");
    shell.run_ok(&format!("echo 'accept {}' >> key", note.lines().next().unwrap()));
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        let output = verify(&shell, db, "pay --verifier-key key --against pay.checkpoint");
        assert!(!assert_output(output, 0, "was not compared").stdout.contains("agree"));
    }
}

#[test]
fn only_an_erasure_under_a_setting_of_its_log_counts_as_an_expiry() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb configure orders retain_max_days=7 --yes");
    let db = open_with_clock_ahead(&shell.path("data"), 10);
    expire_without_settings_leaf(&db, "pay", 7);
    db.close().unwrap();
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        for expected_text in
            ["orders: 1 record expired", "pay: 2 records erased", "dated in the future"]
        {
            assert_output(verify(&shell, db, "--verifier-key key"), 0, expected_text);
        }
    }
    let output = shell.run(&format!("blockdb monitor {} --verifier-key key --once", server.url));
    assert!(output.stderr.contains("pay: 2 records erased"), "{output:?}");
}

#[test]
fn one_file_can_have_the_checkpoints_of_two_databases() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb --db other create pay && blockdb --db other create own");
    shell.run_ok("blockdb --db other verifier-key --checkpoints > other.key");
    shell.run_ok("cat auditor.key other.key > both.key && cat key other.key > replaced.key");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        assert_output(
            verify(&shell, db, "--verifier-key both.key"),
            0,
            "checkpoints of other databases",
        );
        assert_output(verify(&shell, db, "--verifier-key replaced.key"), 3, "which is missing");
    }
    assert_output(verify(&shell, "older", "--verifier-key both.key"), 3, "rolled back");
    for (file, is_proven) in [("both", true), ("replaced", false)] {
        let options = format!("--verifier-key {file}.key --folder {file} --once");
        let output = shell.run(&format!("blockdb monitor {} {options}", server.url));
        assert_eq!(output.status == 0, is_proven, "{output:?}");
    }
}

#[test]
fn a_handle_whose_keys_require_a_witness_does_not_take_the_word_of_the_server() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb witness serve witness --name w1.example --print-key > witness.keys");
    let keys = shell.run_ok("blockdb verifier-key --witness-keys witness.keys");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let db = blockdb::ConnectOptions::default().verifier_key(&keys).connect(&server.url).unwrap();
    let options = VerifyOptions { collection: Some("orders".to_owned()), ..Default::default() };
    assert_eq!(db.verify(&options, &|_, _| {}).unwrap().assessment.standing(), CheckStatus::Open);
}

#[test]
fn a_handle_verifies_with_its_own_keys_and_without_them_gets_only_a_claim() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb --db other create pay && blockdb --db other verifier-key > other.key");
    let outcome = |db: Db| {
        let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        db.close().unwrap();
        (report.is_clean(), report.assessment.standing())
    };
    let cases = [("key", (true, CheckStatus::Proven)), ("other.key", (false, CheckStatus::Failed))]
        .map(|(file, expected)| (shell.path(file).to_str().unwrap().to_owned(), expected));
    for (key, expected) in &cases {
        let db = blockdb::Options::new().verifier_key(key).open(shell.path("data")).unwrap();
        assert_eq!(outcome(db), *expected, "{key}");
    }
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for (key, expected) in &cases {
        let db = blockdb::ConnectOptions::new().verifier_key(key).connect(&server.url).unwrap();
        assert_eq!(outcome(db), *expected, "{key}");
    }
    assert_eq!(outcome(Db::connect(&server.url).unwrap()), (true, CheckStatus::Claimed));
}

#[test]
fn a_collection_that_has_replaced_a_purged_one_says_so() {
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb drop pay --purge --yes && blockdb create pay");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        assert_output(verify(&shell, db, "pay --verifier-key key"), 0, "after a drop or a restore");
    }
}

#[test]
fn the_signature_of_a_revoked_key_alone_is_a_warning() {
    const WARNING: &str = "only a revoked key has signed";
    let shell = database_with_auditor_files();
    shell.run_ok("blockdb key rotate --overlap-days 0 > new.key");
    shell.run_ok("blockdb key revoke $(blockdb key list | head -n 1 | cut -f 2) > revoked.key");
    shell.run_ok(r#"blockdb --db older put pay p-1 '{"customer":1}'"#);
    shell.run_ok("blockdb insert orders '{}' && blockdb put pay p-3 '{}'");
    for (db, is_stolen) in [("older", true), ("data", false)] {
        for proof_command in ["prove pay p-1", "evidence pay --limit 1"] {
            shell.run_ok(&format!("rm -f file && blockdb --db {db} {proof_command} -o file"));
            let output = shell.run("blockdb check file --verifier-key revoked.key");
            assert!(
                output.status == 0 && output.stdout.contains(WARNING) == is_stolen,
                "{output:?}"
            );
        }
        let output = verify(&shell, db, "--verifier-key revoked.key");
        assert!(output.status == 0 && output.stdout.contains(WARNING) == is_stolen, "{output:?}");
    }
}
