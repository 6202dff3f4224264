//! Tests that `verify` checks the files of its reader in the reader's process, on a folder and through a server.

mod mock;

use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::proof::{Standing, VerifierKeys};
use blockdb::{Db, VerifyOptions, doc};
use blockdb_test_support::server::ServerProcess;

use self::mock::Mock;
use crate::operator::{expire_secretly, open_ahead};
use crate::shell::{Ran, Shell};

/// A database with `orders` and `pay`, an older copy of it, and the files of an auditor.
fn audited() -> Shell {
    let shell = Shell::new();
    shell.ok("blockdb create orders && blockdb insert orders --key o-1 '{}' && blockdb create pay --revisions");
    shell.ok(
        "blockdb configure pay compression=none && blockdb index create pay c customer --provable",
    );
    shell.ok(r#"blockdb put pay p-1 '{"customer":17,"text":"marked"}' && cp -R data older"#);
    shell.ok(r#"blockdb put pay p-2 '{"customer":17}' && blockdb prove pay p-2 -o p-2.receipt"#);
    shell.ok(
        r#"blockdb prove pay --filter '{"customer":17}' -o a.answer && blockdb verifier-key > key"#,
    );
    shell.ok(
        "blockdb checkpoint orders > orders.checkpoint && blockdb checkpoint pay > pay.checkpoint",
    );
    shell.ok("cat orders.checkpoint pay.checkpoint > all.checkpoints && cat key all.checkpoints > auditor.key");
    shell
}

fn verify(shell: &Shell, db: &str, arguments: &str) -> Ran {
    shell.run(&format!("blockdb --db {db} verify {arguments}"))
}

#[track_caller]
fn expect(ran: Ran, status: i32, words: &str) -> Ran {
    assert!(ran.status == status && ran.stdout.contains(words), "{ran:?}");
    ran
}

const BROUGHT: [&str; 4] = [
    "--against all.checkpoints",
    "--verifier-key auditor.key",
    "--verifier-key key --expect p-2.receipt",
    "--verifier-key key --expect a.answer",
];

#[test]
fn a_server_that_was_rolled_back_and_answers_clean_is_exposed() {
    let shell = audited();
    shell.ok("mv data newer && cp -R older data");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let mock = Mock::before(&server.url);
    for arguments in BROUGHT {
        for db in ["older", &mock.url] {
            let ran = expect(verify(&shell, db, arguments), 3, "rolled back");
            assert!(!ran.stderr.contains("repair"), "{ran:?}");
        }
    }
    assert_eq!(mock.answers.load(Ordering::Relaxed), 0, "the server was asked for its opinion");
    expect(verify(&shell, &mock.url, ""), 0, "clean: by the server's own word");

    // The other history grows past the checkpoints.
    Db::connect(&server.url).unwrap().collection("pay").insert_many(vec![doc! {}; 20]).unwrap();
    for arguments in BROUGHT {
        expect(verify(&shell, &mock.url, arguments), 3, "history was rewritten");
    }
}

#[test]
fn an_honest_server_is_proven_also_after_a_rotation_of_its_key() {
    let shell = audited();
    shell.ok("blockdb key rotate --overlap-days 0 > new.key");
    shell.ok(r#"blockdb put pay p-3 '{"customer":17}' && blockdb put pay p-2 '{"customer":18}'"#);
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        for arguments in BROUGHT {
            let ran = expect(verify(&shell, db, arguments), 0, "clean: 5 records");
            assert!(
                ran.stdout.contains("\tproven: ") && !ran.stdout.contains("own word"),
                "{ran:?}"
            );
        }
        expect(verify(&shell, db, BROUGHT[3]), 0, "2 later records match");
        expect(verify(&shell, db, "pay --from 1 --verifier-key auditor.key"), 0, "were not read");
        let ran = shell.json(&format!("--db {db} verify --verifier-key auditor.key"), 0);
        assert_eq!(ran[0]["assessment"]["standing"], "proven");
    }
}

#[test]
fn a_file_about_one_collection_does_not_hide_the_damage_of_another() {
    let shell = audited();
    for (path, mut bytes) in shell.files("data/collections") {
        if let Some(at) = memchr::memmem::find(&bytes, b"marked") {
            bytes[at..at + 6].copy_from_slice(b"FORGED");
            shell.write(path.to_str().unwrap(), bytes);
        }
    }
    let ran =
        expect(verify(&shell, "data", "--against orders.checkpoint"), 3, "collection \"pay\"");
    assert!(ran.stderr.contains("repair"), "{ran:?}");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    expect(verify(&shell, &server.url, "--against orders.checkpoint"), 3, "collection \"pay\"");
}

#[test]
fn a_wrong_byte_gets_the_advice_of_a_repair_which_reports_its_correction() {
    let shell = audited();
    for (path, mut bytes) in shell.files("data/collections") {
        if let Some(at) = memchr::memmem::find(&bytes, b"marked") {
            bytes[at] = b'p';
            shell.write(path.to_str().unwrap(), bytes);
        }
    }
    let ran = expect(verify(&shell, "data", ""), 3, "collection \"pay\"");
    assert!(ran.stderr.contains("corrects single wrong bytes"), "{ran:?}");
    let ran = shell.run("blockdb repair");
    assert!(ran.status == 0 && ran.stderr.contains("pay: corrected 1 wrong byte"), "{ran:?}");
    expect(verify(&shell, "data", ""), 0, "no fault");
}

#[test]
fn the_keys_of_one_log_do_not_make_the_other_logs_corrupt() {
    let shell = audited();
    shell.ok("blockdb verifier-key --collection orders > orders.key");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        expect(
            verify(&shell, db, "--verifier-key orders.key --against orders.checkpoint"),
            0,
            "warning: ",
        );
    }
}

#[test]
fn a_foreign_key_fails_for_its_reader_alone() {
    let shell = audited();
    shell.ok("blockdb --db other create orders && blockdb --db other verifier-key > other.key");
    shell.ok("blockdb backup backup && blockdb --db unsigned restore backup");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", "unsigned", &server.url] {
        let ran = expect(verify(&shell, db, "--verifier-key other.key"), 3, "invalid signature");
        assert!(ran.stderr.contains("first check") && !ran.stderr.contains("repair"), "{ran:?}");
    }
    expect(
        verify(&shell, "unsigned", "--verifier-key key"),
        0,
        "no signature of the verifier keys",
    );
    server.terminate();

    // Earlier clients and HTTP send their keys to the engine.
    let db = Db::open(shell.path("data")).unwrap();
    let verifier_keys = Some(VerifierKeys::from_file(shell.path("other.key")).unwrap());
    let report = db.verify(&VerifyOptions { verifier_keys, ..Default::default() }, &|_, _| {});
    assert_eq!(report.unwrap().assessment.standing(), Standing::Failed);
    assert!(db.database().shard.env.pool.damages().list().is_empty());
}

#[test]
fn erasures_and_purges_are_shown_and_not_counted_as_hashed() {
    let shell = audited();
    shell.ok("blockdb erase pay p-2 --reason cleanup --yes");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        for arguments in ["", BROUGHT[1], BROUGHT[2]] {
            let ran = expect(verify(&shell, db, arguments), 0, "removed: pay: 1 record erased at ");
            assert!(
                ran.stdout.contains("\"cleanup\"") && ran.stdout.contains(" 2 records ("),
                "{ran:?}"
            );
        }
        expect(verify(&shell, db, BROUGHT[2]), 0, "erased: the record of the receipt");
    }

    Db::connect(&server.url).unwrap().drop_collection("pay", true).unwrap();
    for arguments in BROUGHT {
        expect(verify(&shell, &server.url, arguments), 1, "\"pay\" was purged at ");
    }
    server.terminate();
    expect(verify(&shell, "data", ""), 0, "pay (purged)\t");
    expect(verify(&shell, "data", BROUGHT[3]), 1, "the collection was purged");
    expect(verify(&shell, "data", BROUGHT[2]), 0, "its documents were purged");
    expect(verify(&shell, "data", ""), 0, "removed: pay: 2 records purged at ");
}

#[test]
fn a_kept_checkpoint_of_a_missing_collection_is_a_fault() {
    let shell = audited();
    shell.ok("cp -R data newer && blockdb --db newer create later");
    shell.ok("blockdb --db newer checkpoint later >> auditor.key");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        expect(verify(&shell, db, BROUGHT[1]), 3, "/later\", which is missing");
    }
}

#[test]
fn a_long_log_is_read_in_parts_and_an_interrupted_run_is_not_clean() {
    let shell = Shell::new();
    let folder = Db::open(shell.path("data")).unwrap();
    let events = folder.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..40_000).map(|n| (format!("e-{n}"), doc! {}))).unwrap();
    folder.close().unwrap();
    shell.ok("blockdb erase events e-7 --reason early --yes");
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

    let folder = blockdb::Options::new().read_only(true).open(shell.path("data")).unwrap();
    for db in [db, folder] {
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
    let shell = audited();
    shell.ok("mv data newer && blockdb --db older backup backup && blockdb restore backup");
    shell.ok("cp -R newer/global_metadata/keys data/global_metadata/ && blockdb put pay p-2 '{}'");
    let note = shell.ok("blockdb checkpoint pay");
    shell.ok(&format!("echo 'accept {}' >> key", note.lines().next().unwrap()));
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        let ran = verify(&shell, db, "pay --verifier-key key --against pay.checkpoint");
        assert!(!expect(ran, 0, "was not compared").stdout.contains("agree"));
    }
}

#[test]
fn only_an_erasure_under_a_setting_of_its_log_counts_as_an_expiry() {
    let shell = audited();
    shell.ok("blockdb configure orders retain_max_days=7 --yes");
    let db = open_ahead(&shell.path("data"), 10);
    expire_secretly(&db, "pay", 7);
    db.close().unwrap();
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        for words in ["orders: 1 record expired", "pay: 2 records erased", "dated in the future"] {
            expect(verify(&shell, db, "--verifier-key key"), 0, words);
        }
    }
    let ran = shell.run(&format!("blockdb monitor {} --verifier-key key --once", server.url));
    assert!(ran.stderr.contains("pay: 2 records erased"), "{ran:?}");
}

#[test]
fn one_file_can_have_the_checkpoints_of_two_databases() {
    let shell = audited();
    shell.ok("blockdb --db other create pay && blockdb --db other create own");
    shell.ok("blockdb --db other verifier-key --checkpoints > other.key");
    shell.ok("cat auditor.key other.key > both.key && cat key other.key > replaced.key");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        expect(verify(&shell, db, "--verifier-key both.key"), 0, "checkpoints of other databases");
        expect(verify(&shell, db, "--verifier-key replaced.key"), 3, "which is missing");
    }
    expect(verify(&shell, "older", "--verifier-key both.key"), 3, "rolled back");
    for (file, is_proven) in [("both", true), ("replaced", false)] {
        let options = format!("--verifier-key {file}.key --folder {file} --once");
        let ran = shell.run(&format!("blockdb monitor {} {options}", server.url));
        assert_eq!(ran.status == 0, is_proven, "{ran:?}");
    }
}

#[test]
fn a_handle_whose_keys_require_a_witness_does_not_take_the_word_of_the_server() {
    let shell = audited();
    shell.ok("blockdb witness serve witness --name w1.example --print-key > witness.keys");
    let keys = shell.ok("blockdb verifier-key --witness-keys witness.keys");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let db = blockdb::ConnectOptions::default().verifier_key(&keys).connect(&server.url).unwrap();
    let options = VerifyOptions { collection: Some("orders".to_owned()), ..Default::default() };
    assert_eq!(db.verify(&options, &|_, _| {}).unwrap().assessment.standing(), Standing::Open);
}

#[test]
fn a_handle_verifies_with_its_own_keys_and_without_them_gets_only_a_claim() {
    let shell = audited();
    shell.ok("blockdb --db other create pay && blockdb --db other verifier-key > other.key");
    let outcome = |db: Db| {
        let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        db.close().unwrap();
        (report.is_clean(), report.assessment.standing())
    };
    let cases = [("key", (true, Standing::Proven)), ("other.key", (false, Standing::Failed))]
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
    assert_eq!(outcome(Db::connect(&server.url).unwrap()), (true, Standing::Claimed));
}

#[test]
fn a_collection_that_has_replaced_a_purged_one_says_so() {
    let shell = audited();
    shell.ok("blockdb drop pay --purge --yes && blockdb create pay");
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    for db in ["data", &server.url] {
        expect(verify(&shell, db, "pay --verifier-key key"), 0, "after a drop or a restore");
    }
}

#[test]
fn the_signature_of_a_revoked_key_alone_is_a_warning() {
    const WARNING: &str = "only a revoked key has signed";
    let shell = audited();
    shell.ok("blockdb key rotate --overlap-days 0 > new.key");
    shell.ok("blockdb key revoke $(blockdb key list | head -n 1 | cut -f 2) > revoked.key");
    shell.ok(r#"blockdb --db older put pay p-1 '{"customer":1}'"#);
    shell.ok("blockdb insert orders '{}' && blockdb put pay p-3 '{}'");
    for (db, is_stolen) in [("older", true), ("data", false)] {
        for file in ["prove pay p-1", "evidence pay --limit 1"] {
            shell.ok(&format!("rm -f file && blockdb --db {db} {file} -o file"));
            let ran = shell.run("blockdb check file --verifier-key revoked.key");
            assert!(ran.status == 0 && ran.stdout.contains(WARNING) == is_stolen, "{ran:?}");
        }
        let ran = verify(&shell, db, "--verifier-key revoked.key");
        assert!(ran.status == 0 && ran.stdout.contains(WARNING) == is_stolen, "{ran:?}");
    }
}
