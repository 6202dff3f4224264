//! The archives, derived files and proofs of an earlier build. A backup *with references* names the objects
//! of the archive instead of copying them.

use blockdb::proof::answer::hashes::hash;
use blockdb::unstable::text::hex;

use crate::shell::{Shell, golden};

/// Runs a command line on the database `db`, with the master key if there is one.
fn run_ok(shell: &Shell, db: &str, line: &str) -> String {
    shell.run_ok(&on_database(shell, db, line))
}

/// Verifies `db` with the auditor's key. Only the original has signing keys.
fn verify(shell: &Shell, db: &str, options: &str) {
    let line =
        on_database(shell, db, &format!("blockdb verify --verifier-key auditor.key {options}"));
    drop(if db == "data" { shell.run_ok(&line) } else { shell.verify_unsigned(&line) });
}

fn on_database(shell: &Shell, db: &str, line: &str) -> String {
    let has_key = shell.path("master.key").exists();
    let key = if has_key { "BLOCKDB_MASTER_KEY=master.key" } else { "" };
    format!("export BLOCKDB_DB={db} {key}; {line}")
}

/// The export of a collection has the hash in the file `hash_file`.
fn assert_export_hash(shell: &Shell, db: &str, name: &str, hash_file: &str) {
    let export = run_ok(shell, db, &format!("blockdb export {name} --after 0"));
    let export_hash = hex(&hash(export.as_bytes()));
    assert_eq!(export_hash.as_bytes(), shell.read(hash_file).trim_ascii(), "{db}: {name}");
}

#[test]
fn a_database_with_an_archive_opens_whole_and_its_backups_with_references_are_restored() {
    for shell in ["plain", "encrypted"].into_iter().flat_map(golden::unpack_databases_with_archive)
    {
        // Backups, and the local stubs of archived segments, name the archive in which they were made.
        for db in ["from-folder", "from-bucket"] {
            run_ok(&shell, db, "blockdb archive --to archive --after 36500d");
        }
        run_ok(&shell, "from-folder", "blockdb restore backup");
        run_ok(&shell, "from-bucket", "blockdb restore bucket");
        run_ok(&shell, "data", "blockdb backup later");
        run_ok(&shell, "from-later", "blockdb restore later");
        for db in ["data", "from-folder", "from-bucket", "from-later"] {
            assert_export_hash(&shell, db, "events", "export.sha256");
            verify(&shell, db, "--expect e4.receipt");
            run_ok(&shell, db, "blockdb get events e3 2>&1 | grep erased");
            run_ok(&shell, db, "blockdb hold list events | grep case-7");
            let count = run_ok(&shell, db, r#"blockdb count events '{"text": "5-secret-5."}'"#);
            assert_eq!(count, "1\n", "{db}");
        }
    }
}

#[test]
fn a_backup_with_references_gets_copies_and_a_copied_database_erases_after_a_take_over() {
    for shell in ["plain", "encrypted"].into_iter().flat_map(golden::unpack_databases_with_archive)
    {
        let erase = "blockdb erase events e6 --reason asked --yes";
        run_ok(&shell, "data", &format!("{erase} 2>&1 | grep take-over"));
        run_ok(
            &shell,
            "data",
            &format!("blockdb archive --take-over && {erase} | grep 'is_removed.*true'"),
        );
        // From 0.2 on, a database knows its folder, and a copy must not continue the backup of the original.
        if shell.read("commit") != b"85918c81" {
            run_ok(&shell, "data", "blockdb backup backup 2>&1 | grep 'is a copy' && rm -r backup");
        }
        run_ok(
            &shell,
            "data",
            "blockdb backup backup | grep 'referred.*0' && blockdb export events --after 0 > now.jsonl",
        );
        run_ok(&shell, "again", "rm -r archive data && blockdb restore backup && blockdb verify");
        run_ok(&shell, "again", "blockdb export events --after 0 | cmp - now.jsonl");
    }
}

#[test]
fn columns_words_maps_answers_and_evidence_stay_valid() {
    for shell in golden::unpack("features", "derived/") {
        let check = "blockdb check --verifier-key auditor.key";
        let customer = r#"--filter '{"customer": 1}'"#;
        shell.run_ok(&format!("{check} filter.answer {customer}"));
        shell.run_ok(&format!("{check} sum.answer {customer} --sum amount"));
        shell.run_ok(&format!("{check} absent.answer --key p-99 --newest"));
        shell.run_ok(&format!("{check} evidence.html"));

        // These commands only read, so they use the files of the earlier build. One build has columns of version 1, and a
        // word index without numbers. Neither is used before a writer rebuilds it.
        let is_outdated = shell.read("commit") == b"85918c81";
        let plan = &shell.run_json(r#"find visits '{"page": 3}' --explain"#, 0)[0];
        assert_eq!(plan["plan"]["column_rows"].as_u64() > Some(4000), !is_outdated, "{plan}");
        let search = r#"blockdb find payments '{"note": {"$words": "Brücke1"}}' --explain"#;
        assert_eq!(shell.run_ok(search).contains("by_words"), !is_outdated);

        run_ok(&shell, "again", "blockdb restore backup");
        for db in ["data", "again"] {
            for name in ["visits", "payments"] {
                assert_export_hash(&shell, db, name, &format!("{name}.sha256"));
            }
            let count = |arguments: &str| run_ok(&shell, db, &format!("blockdb count {arguments}"));
            assert_eq!(count(r#"visits '{"page": 3}'"#), "600\n");
            assert_eq!(count(r#"payments '{"note": {"$words": "Brücke1"}}'"#), "4\n");
            verify(&shell, db, "");
            verify(&shell, db, "--expect filter.answer");
        }

        shell.run_ok("blockdb seal payments");
        assert!(shell.run_ok(search).contains("by_words"));

        // The maps continue.
        shell.run_ok(r#"blockdb put payments p-10 '{"customer": 1, "amount": 100}'"#);
        shell.run_ok("blockdb erase payments p-1 --reason 'request 3' --yes");
        shell.run_ok(&format!("blockdb prove payments {customer} -o new.answer"));
        let records = shell.run_ok(&format!("{check} new.answer {customer}"));
        assert!(records.contains("p-10") && records.contains("p-7"), "{records}");
        shell.run_ok("blockdb verify --verifier-key auditor.key --expect new.answer");
    }
}

#[test]
fn imports_continue_with_the_remembered_options_and_the_state_of_a_folder() {
    for shell in golden::unpack("features", "imported/") {
        // Only the collection knows that stored rows are left out, and that `1.300` has no decimals.
        shell.write(
            "april.csv",
            "Booked;Amount;Text\n31.03.2026;-8,00;fee\n01.04.2026;1.300;rent\n",
        );
        shell.run_ok("blockdb import bank april.csv");
        let values = |arguments: &str, field: &str| -> Vec<Option<f64>> {
            let records = shell.run_json(&format!("export {arguments}"), 0);
            records.iter().map(|record| record["document"][field].as_f64()).collect()
        };
        assert_eq!(values("bank", "Amount"), [1200.5, -8.0, 1300.0].map(Some));
        assert_eq!(shell.run_ok("blockdb count bank --since 2026-04-01"), "1\n");

        golden::fill_in_folder(&shell, "events.state");
        shell.run_ok(
            "echo cy,3 >> logs/first.csv && blockdb import events logs --state events.state",
        );
        assert_eq!(values("events", "n"), [1.0, 2.0, 3.0].map(Some));
    }
}
