//! Everything that an earlier build has left behind opens whole, and continues to work. `golden/README.md` describes the
//! archives.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, which looks at files and processes itself"
)]

mod features;

use std::fs;
use std::net::UdpSocket;

use blockdb::internals::host::Host;
use blockdb_audit::witness::{Witness, WitnessOptions};
use blockdb_storage::runtime::block_on;
use blockdb_storage::{ObjectStorage, backup};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, wait};
use tokio::runtime::Runtime;

use crate::shell::cluster::Elections;
use crate::shell::{Shell, golden};

const SHOP: [&str; 4] = ["orders", "users", "notes", "events"];

/// An unpacked archive.
struct Golden(Shell);

/// Unpacks each archive into a new folder.
fn archives() -> Vec<Golden> {
    golden::unpack("", "").into_iter().map(Golden).collect()
}

impl Golden {
    /// Runs a command line with the master key, on the database `db`. Returns its status and all its output.
    fn run(&self, db: &str, line: &str) -> (i32, String) {
        let ran =
            self.0.run(&format!("export BLOCKDB_MASTER_KEY=master.key BLOCKDB_DB={db}; {line}"));
        (ran.status, ran.stdout + &ran.stderr)
    }

    fn ok(&self, db: &str, line: &str) -> String {
        let (status, output) = self.run(db, line);
        assert_eq!(status, 0, "{db}: {line}: {output}");
        output
    }

    /// The database has exactly the records that `source` had, and is clean.
    fn check_whole(&self, db: &str, source: &str, names: &[&str]) {
        for name in names {
            self.ok(db, &format!("blockdb export {name} --after 0 > found.jsonl"));
            self.ok(db, &format!("diff found.jsonl expected/{source}-{name}.jsonl"));
        }
        let keys = if source == "shop" { "auditor.key" } else { "cluster.key" };
        self.ok(db, &format!("blockdb verify --verifier-key {keys}"));
    }

    /// Serves the database `db`, whose folder moves.
    fn serve(&self, db: &str, arguments: &[&str]) -> ServerProcess {
        let folder = self.0.path(&format!("served-{db}"));
        fs::create_dir(&folder).unwrap();
        fs::rename(self.0.path(db), folder.join("data")).unwrap();
        let variables = [("BLOCKDB_MASTER_KEY", "../master.key"), Elections::Long.variable()];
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
        let key = &witness.verifiers()[0];
        let ask = format!("blockdb witness ask --witness 'http://{address} {key}'");
        (witness, ask)
    }

    /// The command lines of the other defences.
    fn audits(&self) -> [String; 3] {
        let state = String::from_utf8(self.0.read("monitor/monitor.json")).unwrap();
        let dropped = state.split('"').find(|word| word.ends_with("/notes")).unwrap();
        let monitor =
            "blockdb monitor $BLOCKDB_DB --verifier-key auditor.key --folder monitor --copy copy";
        // The auditor's state has the newest checkpoint of this log.
        let prove = "blockdb prove orders new --since published/*/*/orders/latest -o new.receipt";
        let check = "blockdb check new.receipt --verifier-key auditor.key --state auditor.state";
        [
            format!("{monitor} --once --patience 0 --ignore {dropped}"),
            format!("{prove} && {check}"),
            "blockdb verify orders --verifier-key auditor.key --against published".to_owned(),
        ]
    }
}

#[test]
fn an_encrypted_database_keeps_its_records_rules_and_erasures_also_after_a_restore() {
    for golden in archives() {
        for db in ["shop", "restored"] {
            golden.check_whole(db, "shop", &SHOP);
            golden.ok(db, "blockdb seal orders");
            golden.check_whole(db, "shop", &SHOP);
            for (line, wanted) in [
                ("get orders o-1", "erased"),
                ("get users u1@example.org", "not_found"),
                ("erase orders o-2 --reason r --yes", "legal hold"),
                ("erase events e-1 --reason r --yes", "must be kept"),
            ] {
                let (status, output) = golden.run(db, &format!("blockdb --output json {line}"));
                assert!(status != 0 && output.contains(wanted), "{db}: {line}: {output}");
            }
            golden.ok(db, "blockdb erase --subject u3@example.org --reason 'request 4' --yes");
            let left = golden.ok(db, "blockdb export orders && blockdb export users");
            assert!(left.contains("u0@") && !left.contains("u3@"), "{left}");
            golden.ok(db, "blockdb key master >> master.key && blockdb key rotate --master");
            golden.ok(db, "blockdb encrypt && blockdb insert users --key u5@example.org '{}'");
            golden.ok(db, "blockdb verify --verifier-key auditor.key");
        }
        let output = golden.ok("shop", "blockdb verify --expect erased.receipt");
        assert!(output.contains("request 1"), "{output}");
    }
}

#[test]
fn the_backup_of_a_bucket_and_the_copy_of_a_monitor_are_restored() {
    for golden in archives() {
        let bucket = golden.0.path("bucket").display().to_string();
        let place = ObjectStorage::open(&bucket, &Default::default()).unwrap();
        let to = golden.0.path("fetched");
        block_on(|| backup::fetch(&place, &to)).unwrap();
        for backup in ["fetched", "copy"] {
            let db = format!("from-{backup}");
            golden.ok(&db, &format!("blockdb restore {backup}"));
            golden.check_whole(&db, "shop", &SHOP);
        }
        // The database also continues its backup.
        golden.ok("shop", "blockdb insert notes --key third '{}' && blockdb backup fetched");
        golden.ok("again", "blockdb restore fetched && blockdb get notes third");
    }
}

#[test]
fn an_import_continues_with_the_new_lines_of_its_file() {
    for golden in archives() {
        let folder = golden.0.path("").canonicalize().unwrap();
        let state = String::from_utf8(golden.0.read("import.state")).unwrap();
        golden.0.write("import.state", state.replace("FOLDER", folder.to_str().unwrap()));
        golden.ok("shop", r#"echo '{"id": "e-31"}' >> events.jsonl"#);
        golden.ok("shop", "blockdb import events events.jsonl --state import.state");
        golden.ok("shop", "test $(blockdb export events --after 0 | wc -l) = 31");
    }
}

#[test]
fn witness_monitor_and_auditors_follow_the_database_and_its_restore_without_an_alarm() {
    let runtime = Runtime::new().unwrap();
    for db in ["shop", "restored"] {
        for golden in archives() {
            let server = golden.serve(db, &[]);
            let (_witness, ask) = golden.start_witness(&runtime);
            golden.ok(&server.url, "blockdb insert orders --key new '{}'");
            for line in [ask].into_iter().chain(golden.audits()) {
                golden.ok(&server.url, &line);
            }
            golden.ok("again", "blockdb restore copy && blockdb get orders new && blockdb verify");
        }
    }
}

#[test]
fn witness_monitor_and_auditors_refuse_a_history_that_lacks_what_they_have_seen() {
    let runtime = Runtime::new().unwrap();
    for golden in archives() {
        golden.ok("shop", "blockdb backup backup");
        golden.ok("forged", "blockdb restore backup --block orders=8");
        golden.ok("forged", "cp -r shop/global_metadata/keys forged/global_metadata/");
        golden.ok("forged", r#"for n in $(seq 40); do echo '{}'; done | blockdb import orders -"#);
        golden.ok("forged", "blockdb insert orders --key new '{}'");
        let server = golden.serve("forged", &[]);
        let (_witness, ask) = golden.start_witness(&runtime);
        for line in [ask].into_iter().chain(golden.audits()) {
            let (status, output) = golden.run(&server.url, &line);
            assert_eq!(status, 3, "{line}: {output}");
        }
    }
}

#[test]
fn a_cluster_with_groups_starts_and_takes_writes() {
    clusters::run_alone();
    // The nodes keep their addresses. As in `ports::reserve`, a UDP socket keeps the tests of other checkouts away.
    let _reserved = wait::until_ok("the ports are free", || UdpSocket::bind("127.0.0.1:20701"));
    for golden in archives() {
        let serve = |node| {
            golden.serve(&format!("node-{node}"), &["--listen", &format!("127.0.0.1:2070{node}")])
        };
        let nodes: Vec<ServerProcess> = std::thread::scope(|scope| {
            let starting = [1, 2, 3].map(|node| scope.spawn(move || serve(node)));
            starting.into_iter().map(|started| started.join().unwrap()).collect()
        });
        let urls = nodes.iter().map(|node| &*node.url).collect::<Vec<_>>().join(",");
        golden.check_whole(&urls, "cluster", &["default", "orders", "users"]);
        let write = |name| {
            format!(r#"{{"op": "insert", "collection": "{name}", "key": "new", "document": {{}}}}"#)
        };
        golden.ok(
            &urls,
            &format!("echo '[{}, {}]' | blockdb txn -", write("orders"), write("users")),
        );
        golden.ok(&urls, "blockdb erase users k-3 --reason 'request 5' --yes");
        golden.ok(&urls, "blockdb cluster move orders --to 2 && blockdb get orders new");
        golden.ok(&urls, "blockdb verify --verifier-key cluster.key");
        for node in &nodes {
            assert!(!node.log().contains("integrity_failure"), "{}", node.log());
        }
    }
}
