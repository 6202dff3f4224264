//! Everything that an earlier build has left behind opens whole, and continues to work. `golden/README.md` describes the
//! archives.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, which looks at files and processes itself"
)]

mod audits;
mod features;

use std::fs;

use blockdb::internals::host::Host;
use blockdb_audit::witness::{Witness, WitnessOptions};
use blockdb_test_support::clusters;
use blockdb_test_support::server::ServerProcess;
use tokio::runtime::Runtime;

use crate::shell::cluster::ElectionTimeout;
use crate::shell::{Shell, golden};

const SHOP_COLLECTIONS: [&str; 4] = ["orders", "users", "notes", "events"];

/// An unpacked tar archive with the folders that an earlier build has written.
struct GoldenArchive(Shell);

/// Unpacks each archive into a new folder.
fn unpack_archives() -> Vec<GoldenArchive> {
    golden::unpack("", "").into_iter().map(GoldenArchive).collect()
}

impl GoldenArchive {
    /// Runs a command line with the master key, on the database `db`. Returns its status and all its output.
    fn run(&self, db: &str, line: &str) -> (i32, String) {
        let output =
            self.0.run(&format!("export BLOCKDB_MASTER_KEY=master.key BLOCKDB_DB={db}; {line}"));
        (output.status, output.stdout + &output.stderr)
    }

    fn run_ok(&self, db: &str, line: &str) -> String {
        let (status, output) = self.run(db, line);
        assert_eq!(status, 0, "{db}: {line}: {output}");
        output
    }

    /// The database has exactly the records that `source` had, and is clean.
    fn assert_intact(&self, db: &str, source: &str, names: &[&str]) {
        for name in names {
            self.run_ok(db, &format!("blockdb export {name} --after 0 > found.jsonl"));
            self.run_ok(db, &format!("diff found.jsonl expected/{source}-{name}.jsonl"));
        }
        let verifier_key_file = if source == "shop" { "auditor.key" } else { "cluster.key" };
        self.run_ok(db, &format!("blockdb verify --verifier-key {verifier_key_file}"));
    }

    /// Serves the database `db`, whose folder moves.
    fn serve(&self, db: &str, arguments: &[&str]) -> ServerProcess {
        let folder = self.0.path(&format!("served-{db}"));
        fs::create_dir(&folder).unwrap();
        fs::rename(self.0.path(db), folder.join("data")).unwrap();
        let variables =
            [("BLOCKDB_MASTER_KEY", "../master.key"), ElectionTimeout::Long.env_variable()];
        ServerProcess::start_with_env(&folder, arguments, &variables)
    }

    /// Starts the witness. Returns the command that asks it.
    fn start_witness(&self, runtime: &Runtime) -> (Witness, String) {
        let options = WitnessOptions {
            dir: self.0.path("witness"),
            name: None,
            logs: self.0.path("logs.txt").display().to_string(),
            listen: "127.0.0.1:0".to_owned(),
        };
        let witness = runtime.block_on(Witness::start(&options, &Host::real())).unwrap();
        let address = witness.address();
        let witness_key = &witness.verifier_keys()[0];
        let cosign_command =
            format!("blockdb witness ask --witness 'http://{address} {witness_key}'");
        (witness, cosign_command)
    }

    /// The command lines that audit the database: a monitor, a receipt check and a verification.
    fn audit_commands(&self) -> [String; 3] {
        let state = String::from_utf8(self.0.read("monitor/monitor.json")).unwrap();
        let dropped_origin = state.split('"').find(|word| word.ends_with("/notes")).unwrap();
        let monitor =
            "blockdb monitor $BLOCKDB_DB --verifier-key auditor.key --folder monitor --copy copy";
        // The auditor's state has the newest checkpoint of this log.
        let prove = "blockdb prove orders new --since published/*/*/orders/latest -o new.receipt";
        let check = "blockdb check new.receipt --verifier-key auditor.key --state auditor.state";
        [
            format!("{monitor} --once --patience 0 --ignore {dropped_origin}"),
            format!("{prove} && {check}"),
            "blockdb verify orders --verifier-key auditor.key --against published".to_owned(),
        ]
    }
}

#[test]
fn an_encrypted_database_keeps_its_records_rules_and_erasures_also_after_a_restore() {
    for golden in unpack_archives() {
        for db in ["shop", "restored"] {
            golden.assert_intact(db, "shop", &SHOP_COLLECTIONS);
            golden.run_ok(db, "blockdb seal orders");
            golden.assert_intact(db, "shop", &SHOP_COLLECTIONS);
            for (line, expected_error) in [
                ("get orders o-1", "erased"),
                ("get users u1@example.org", "not_found"),
                ("erase orders o-2 --reason r --yes", "legal hold"),
                ("erase events e-1 --reason r --yes", "must be kept"),
            ] {
                let (status, output) = golden.run(db, &format!("blockdb --output json {line}"));
                assert!(status != 0 && output.contains(expected_error), "{db}: {line}: {output}");
            }
            golden.run_ok(db, "blockdb erase --subject u3@example.org --reason 'request 4' --yes");
            let remaining_records =
                golden.run_ok(db, "blockdb export orders && blockdb export users");
            assert!(
                remaining_records.contains("u0@") && !remaining_records.contains("u3@"),
                "{remaining_records}"
            );
            golden.run_ok(db, "blockdb key master >> master.key && blockdb key rotate --master");
            golden.run_ok(db, "blockdb encrypt && blockdb insert users --key u5@example.org '{}'");
            golden.run_ok(db, "blockdb verify --verifier-key auditor.key");
        }
        let output = golden.run_ok("shop", "blockdb verify --expect erased.receipt");
        assert!(output.contains("request 1"), "{output}");
    }
}

#[test]
fn the_backup_of_a_bucket_and_the_copy_of_a_monitor_are_restored() {
    for golden in unpack_archives() {
        for backup in ["bucket", "copy"] {
            let db = format!("from-{backup}");
            golden.run_ok(&db, &format!("blockdb restore {backup}"));
            // The signing keys are not in a backup.
            golden.run_ok(
                &db,
                &format!(
                    "cp -r shop/global_metadata/keys {db}/global_metadata/ && blockdb seal orders"
                ),
            );
            golden.assert_intact(&db, "shop", &SHOP_COLLECTIONS);
        }
        // The database also continues its backup.
        golden.run_ok("shop", "blockdb insert notes --key third '{}' && blockdb backup fetched");
        golden.run_ok("again", "blockdb restore fetched && blockdb get notes third");
    }
}

#[test]
fn an_import_continues_with_the_new_lines_of_its_file() {
    for golden in unpack_archives() {
        golden::fill_in_folder(&golden.0, "import.state");
        golden.run_ok("shop", r#"echo '{"id": "e-31"}' >> events.jsonl"#);
        golden.run_ok("shop", "blockdb import events events.jsonl --state import.state");
        golden.run_ok("shop", "test $(blockdb export events --after 0 | wc -l) = 31");
    }
}

#[test]
fn witness_monitor_and_auditors_follow_the_database_and_its_restore_without_an_alarm() {
    let runtime = Runtime::new().unwrap();
    for db in ["shop", "restored"] {
        for golden in unpack_archives() {
            let server = golden.serve(db, &[]);
            let (_witness, cosign_command) = golden.start_witness(&runtime);
            golden.run_ok(&server.url, "blockdb insert orders --key new '{}'");
            for line in [cosign_command].into_iter().chain(golden.audit_commands()) {
                golden.run_ok(&server.url, &line);
            }
            golden.run_ok(
                "again",
                "blockdb restore copy && blockdb get orders new && blockdb verify",
            );
        }
    }
}

#[test]
fn witness_monitor_and_auditors_refuse_a_history_that_lacks_what_they_have_seen() {
    let runtime = Runtime::new().unwrap();
    for golden in unpack_archives() {
        golden.run_ok("shop", "blockdb backup backup");
        golden.run_ok("forged", "blockdb restore backup --block orders=8");
        golden.run_ok("forged", "cp -r shop/global_metadata/keys forged/global_metadata/");
        golden.run_ok(
            "forged",
            r#"for n in $(seq 40); do echo '{}'; done | blockdb import orders -"#,
        );
        golden.run_ok("forged", "blockdb insert orders --key new '{}'");
        let server = golden.serve("forged", &[]);
        let (_witness, cosign_command) = golden.start_witness(&runtime);
        for line in [cosign_command].into_iter().chain(golden.audit_commands()) {
            let (status, output) = golden.run(&server.url, &line);
            assert_eq!(status, 3, "{line}: {output}");
        }
    }
}

#[test]
fn a_cluster_with_groups_starts_and_takes_writes() {
    clusters::lock_exclusive_cluster_run();
    let _reserved = golden::reserve_node_ports();
    for golden in unpack_archives() {
        let serve = |node| {
            golden.serve(&format!("node-{node}"), &["--listen", &format!("127.0.0.1:2070{node}")])
        };
        let nodes: Vec<ServerProcess> = std::thread::scope(|scope| {
            let threads = [1, 2, 3].map(|node| scope.spawn(move || serve(node)));
            threads.into_iter().map(|handle| handle.join().unwrap()).collect()
        });
        let urls = nodes.iter().map(|node| &*node.url).collect::<Vec<_>>().join(",");
        golden.assert_intact(&urls, "cluster", &["default", "orders", "users"]);
        let write = |name| {
            format!(r#"{{"op": "insert", "collection": "{name}", "key": "new", "document": {{}}}}"#)
        };
        golden.run_ok(
            &urls,
            &format!("echo '[{}, {}]' | blockdb txn -", write("orders"), write("users")),
        );
        golden.run_ok(&urls, "blockdb erase users k-3 --reason 'request 5' --yes");
        golden.run_ok(&urls, "blockdb cluster move orders --to 2 && blockdb get orders new");
        golden.run_ok(&urls, "blockdb verify --verifier-key cluster.key");
        for node in &nodes {
            assert!(!node.log().contains("integrity_failure"), "{}", node.log());
        }
    }
}
