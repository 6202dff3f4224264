//! Tests the completeness proofs (answers) of a server: who may request them, their witnesses, and their
//! audit by a monitor. A statement is a map commitment, and a run is a sorted file of one of its maps.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real files")]

use std::path::PathBuf;

use blockdb::internals::maps::{MapRunBuilder, committed_map_from_runs};
use blockdb::internals::shard::commit::admin_op::AdminOp;
use blockdb::proof::answer::MapCommitment;
use blockdb::proof::{LeafKind, Positions};
use blockdb::{CollectionOptions, Db, doc};
use blockdb_test_support::server::ServerProcess;
use serde_json::{Value, json};

use crate::monitor::start_webhook;
use crate::shell::{CommandOutput, Shell};

/// The customer of the record `secret`. A run stores this value whole, because no other one begins like it.
const MARKER_TEXT: &str = "7qXw-Zk3vBn9-hT5mRc1";
const ADA_FILTER: &str = r#"--filter '{"customer":"ada"}'"#;
const CHECK_COMMAND: &str = "check a.answer --verifier-key log.key";
const AUDIT_OPTIONS: &str = "--auditor seen/audits.key --audits seen/audits";
const SIGNING_OPTIONS: &str = "--copy copy --sign-as audit.example";

/// A database whose collection `payments` has a provable index, and two records of the customer `ada`.
fn payments_database() -> Shell {
    let shell = Shell::new();
    let db = Db::open(shell.path("data")).unwrap();
    let options = CollectionOptions::new().set("compression", "none");
    let payments = db.create_collection("payments", options).unwrap();
    payments.create_index("by_customer", &["customer"], Default::default()).unwrap();
    payments.make_provable("by_customer", Some("amount")).unwrap();
    for (key, customer) in [("p-1", "ada"), ("p-2", "ada"), ("secret", MARKER_TEXT)] {
        payments.insert((key, doc! { "customer": customer, "amount": 5 })).unwrap();
    }
    shell.write("log.key", db.verifier_key().unwrap());
    db.close().unwrap();
    shell
}

struct ServerFixture {
    server: ServerProcess,
    shell: Shell,
}

impl ServerFixture {
    fn start(shell: Shell) -> ServerFixture {
        ServerFixture { server: ServerProcess::start_with(&shell.path(""), &[]), shell }
    }

    fn run_ok(&self, arguments: &str) -> String {
        self.shell.run_ok(&format!("blockdb --db {} {arguments}", self.server.url))
    }

    /// Writes the proof of the payments of `ada` to the file a.answer, and returns the report of its check.
    fn prove_and_check(&self, options: &str) -> Value {
        self.run_ok(&format!("prove payments {ADA_FILTER} {options} -o a.answer"));
        self.shell.run_json(CHECK_COMMAND, 0).remove(0)
    }

    fn insert(&self, key: &str) {
        self.run_ok(&format!(r#"insert payments --key {key} '{{"customer":"ada"}}'"#));
    }

    /// Runs one round of the monitor, which must end with `expected_status`. Returns its log.
    #[track_caller]
    fn run_monitor_round(&self, options: &str, expected_status: i32) -> String {
        let monitor = format!("blockdb monitor {} --verifier-key log.key --once", self.server.url);
        let output = self.shell.run(&format!("{monitor} --folder seen {options}"));
        assert_eq!(output.status, expected_status, "{output:?}");
        output.stderr
    }

    fn check(&self, options: &str) -> CommandOutput {
        self.shell.run(&format!("blockdb {CHECK_COMMAND} {options}"))
    }

    #[track_caller]
    fn assert_not_signed_by_auditor(&self) {
        let output = self.check(AUDIT_OPTIONS);
        assert!(
            output.status == 1 && output.stderr.contains("has not signed its statement"),
            "{output:?}"
        );
    }

    #[track_caller]
    fn assert_signed_by_auditor(&self) {
        assert_eq!(
            self.shell.run_json(&format!("{CHECK_COMMAND} {AUDIT_OPTIONS}"), 0)[0]["auditor"],
            "audit.example"
        );
    }

    /// The files of the monitor's copy that contain [`MARKER_TEXT`].
    fn copy_files_with_marker(&self) -> Vec<PathBuf> {
        let has_marker =
            |bytes: &[u8]| bytes.windows(MARKER_TEXT.len()).any(|it| it == MARKER_TEXT.as_bytes());
        let files = self.shell.files("copy").into_iter();
        files.filter(|(_, bytes)| has_marker(bytes)).map(|(path, _)| path).collect()
    }
}

#[test]
fn a_token_that_may_only_prove_gets_answers_about_one_key_but_lists_no_records() {
    let shell = payments_database();
    shell.run_ok("blockdb role set prover 'prove@*' && blockdb role set viewer 'read@*'");
    for (token, roles) in
        [("prove", "prover"), ("read", "viewer"), ("both", "prover --role viewer")]
    {
        shell.run_ok(&format!("blockdb token create {token} --role {roles} > {token}.token"));
    }
    let server = ServerProcess::start_with(&shell.path(""), &["--auth"]);
    let prove_as = |token: &str, query: &str| {
        let client = format!("blockdb --db {} --token-file {token}.token", server.url);
        shell.run(&format!("{client} --output json prove payments {query} -o a.answer"))
    };
    let is_denied =
        |output: &CommandOutput| output.status == 1 && output.stderr.contains("permission_denied");
    for query in ["p-1 --newest", "p-1 --history", r#"--filter '{"$key":"p-1"}'"#] {
        let allowed = prove_as("prove", query);
        let denied = prove_as("read", query);
        assert!(allowed.status == 0 && is_denied(&denied), "{allowed:?} {denied:?}");
        assert_eq!(shell.run_json(CHECK_COMMAND, 0)[0]["count"], 1);
    }
    let totals_query = format!("{ADA_FILTER} --totals");
    let prefix_query = r#"--filter '{"$key":{"$prefix":"p"}}'"#;
    for query in [ADA_FILTER, &totals_query, prefix_query] {
        let allowed = prove_as("both", query);
        let denied = prove_as("prove", query);
        assert!(allowed.status == 0 && is_denied(&denied), "{allowed:?} {denied:?}");
        assert_eq!(shell.run_json(CHECK_COMMAND, 0)[0]["count"], 2);
    }
    let read_text = |name: &str| String::from_utf8(shell.read(name)).unwrap();
    let scan = |token: &str| {
        let options = blockdb::ConnectOptions::new().verifier_key(&read_text("log.key"));
        let db = options.token(read_text(token).trim()).connect(&server.url).unwrap();
        db.collection("payments").scan_verified(None, None).map(Iterator::count)
    };
    assert_eq!(scan("prove.token").unwrap_err().code(), blockdb::Code::PermissionDenied);
    assert_eq!(scan("both.token").unwrap(), 3);
}

#[test]
fn a_monitor_with_a_copy_signs_each_statement_that_it_has_audited() {
    let fixture = ServerFixture::start(payments_database());
    fixture.run_monitor_round(SIGNING_OPTIONS, 0);
    for key in ["p-3", "p-4"] {
        fixture.prove_and_check("");
        fixture.assert_not_signed_by_auditor();
        assert!(
            fixture.run_monitor_round(SIGNING_OPTIONS, 0).contains("1 new statements are audited")
        );
        fixture.assert_signed_by_auditor();
        fixture.insert(key);
    }
    // The signature of the log is not that of an auditor.
    let key = String::from_utf8(fixture.shell.read("log.key")).unwrap();
    let output =
        fixture.check(&format!("--auditor '{}' --audits seen/audits", key.lines().next().unwrap()));
    assert_eq!(output.status, 1, "{output:?}");
    assert!(
        fixture
            .run_monitor_round("--copy copy --sign-as other.example", 2)
            .contains("audit.example")
    );

    // The runs of the audit are in the copy. They do not disturb a restore, and an erasure reaches them.
    assert!(
        fixture
            .copy_files_with_marker()
            .iter()
            .any(|path| path.extension() == Some("run".as_ref()))
    );
    fixture.run_ok("erase payments secret --reason 'request 17' --yes");
    fixture.run_monitor_round(SIGNING_OPTIONS, 0);
    assert_eq!(fixture.copy_files_with_marker(), [] as [PathBuf; 0]);
    assert_eq!(fixture.prove_and_check("")["count"], 4);
    fixture.run_monitor_round(SIGNING_OPTIONS, 0);
    fixture.assert_signed_by_auditor();
    fixture.shell.run_ok("blockdb --db again restore copy && blockdb --db again verify");
}

#[test]
fn a_monitor_that_gets_a_key_or_has_lost_its_notes_signs_the_newest_statement() {
    let fixture = ServerFixture::start(payments_database());
    fixture.prove_and_check("");
    fixture.run_monitor_round("--copy copy", 0);
    fixture.run_monitor_round(SIGNING_OPTIONS, 0);
    fixture.assert_signed_by_auditor();
    let notes = fixture.shell.read("seen/audits");
    fixture.run_monitor_round(SIGNING_OPTIONS, 0);
    assert_eq!(fixture.shell.read("seen/audits"), notes);
    fixture.shell.run_ok("rm seen/audits");
    fixture.run_monitor_round(SIGNING_OPTIONS, 0);
    fixture.assert_signed_by_auditor();
}

#[test]
fn a_monitor_without_a_copy_says_that_it_does_not_audit() {
    let fixture = ServerFixture::start(payments_database());
    assert!(!fixture.run_monitor_round("", 0).contains("not audited"));
    fixture.prove_and_check("");
    assert!(fixture.run_monitor_round("", 0).contains("an audit needs --copy"));
    assert!(fixture.run_monitor_round("--sign-as audit.example", 2).contains("--copy"));
    // A copy that begins later has the earlier statements too.
    fixture.run_monitor_round(SIGNING_OPTIONS, 0);
    fixture.assert_signed_by_auditor();
}

#[test]
fn a_statement_whose_record_is_erased_before_the_round_is_reported_and_not_signed() {
    let fixture = ServerFixture::start(payments_database());
    let statement_seq = fixture.prove_and_check("")["statement_seq"].take();
    fixture.run_ok("erase payments secret --reason 'request 17' --yes");
    let (webhook_url, webhook_thread) = start_webhook(&["204 No Content"]);
    let options = format!("{SIGNING_OPTIONS} --webhook {webhook_url}");
    let log = fixture.run_monitor_round(&options, 1);
    assert!(
        log.contains(&format!("the statement at seq {statement_seq} was not checked")),
        "{log}"
    );
    assert_eq!(webhook_thread.join().unwrap()[0]["kind"], "unchecked");
    fixture.assert_not_signed_by_auditor();
    assert_eq!(fixture.copy_files_with_marker(), [] as [PathBuf; 0]);

    // The webhook has ended, so a second message would give another status.
    fixture.prove_and_check("");
    assert!(!fixture.run_monitor_round(&options, 0).contains("not checked"));
    fixture.assert_signed_by_auditor();
    let state: Value = serde_json::from_slice(&fixture.shell.read("seen/monitor.json")).unwrap();
    let mut logs = state["logs"].as_object().unwrap().values();
    assert_eq!(
        logs.find(|log| log["collection"] == "payments").unwrap()["unchecked"],
        json!([statement_seq])
    );
    assert_eq!(state["alarms"], json!([]));
}

#[test]
fn a_record_that_the_copy_has_can_be_erased_right_after_a_statement() {
    let fixture = ServerFixture::start(payments_database());
    fixture.run_monitor_round(SIGNING_OPTIONS, 0);
    fixture.prove_and_check("");
    fixture.run_ok("erase payments secret --reason 'request 17' --yes");
    assert!(!fixture.run_monitor_round(SIGNING_OPTIONS, 0).contains("not checked"));
    fixture.assert_signed_by_auditor();
    assert_eq!(fixture.copy_files_with_marker(), [] as [PathBuf; 0]);
}

/// Writes a map commitment whose index map omits the record `key`, and keeps its runs for the next process.
pub fn commit_map_omitting(shell: &Shell, key: &str) {
    let db = Db::open(shell.path("data")).unwrap();
    let payments = db.collection("payments");
    let shard = &db.database().shard;
    let omitted = Positions::from_iter([payments.get(key).unwrap().unwrap().seq]);
    payments.checkpoint().unwrap();
    let view = shard.snapshot().by_name("payments").unwrap().clone();
    let collection = &view.collection;
    let end_seq = view.end_seq;
    // The folder of the maps must not be read while it has these runs.
    payments.describe().unwrap();
    let mut maps = Vec::new();
    let mut files = Vec::new();
    for definition in view.descriptor.map_definitions().unwrap() {
        let builder = MapRunBuilder::new(
            &collection.ledger,
            &collection.maps.folder,
            &definition,
            &omitted,
            &|| Ok(()),
        );
        let run = builder.build(0..end_seq, &[]).unwrap();
        files.push(run.path.clone());
        maps.push(committed_map_from_runs(&definition, &[run]));
    }
    let body = MapCommitment { end: end_seq, erased: 0, maps }.to_document().unwrap();
    AdminOp::begin(shard)
        .unwrap()
        .commit_descriptor(&view.descriptor, Some((LeafKind::Settings, &body)))
        .unwrap();
    let folder = collection.maps.folder.dir().to_owned();
    db.close().unwrap();
    // The name of a run counts the erased records that it leaves out.
    for (serial, file) in (100..).zip(files) {
        std::fs::rename(file, folder.join(format!("{:012}_{end_seq:012}_0_{serial}.run", 0)))
            .unwrap();
    }
    std::fs::write(folder.join(format!("{end_seq}.statement")), "").unwrap();
}

#[test]
fn an_answer_that_leaves_out_a_record_is_exposed_by_its_receipt_by_verify_and_by_a_monitor() {
    let shell = payments_database();
    commit_map_omitting(&shell, "p-2");
    let fixture = ServerFixture::start(shell);
    assert_eq!(fixture.prove_and_check("")["count"], 1);

    fixture.run_ok("prove payments p-2 -o p-2.receipt");
    let output = fixture.check("--expect p-2.receipt");
    assert!(output.status == 3 && output.stderr.contains("false statement"), "{output:?}");
    let verify = format!("blockdb --db {} verify --expect a.answer", fixture.server.url);
    let output = fixture.shell.run(&verify);
    let has_both =
        output.stdout.contains("leaves out") && output.stdout.contains("statement is false");
    assert!(output.status == 3 && has_both, "{output:?}");

    let (webhook_url, webhook_thread) = start_webhook(&["204 No Content"]);
    let log = fixture.run_monitor_round(&format!("{SIGNING_OPTIONS} --webhook {webhook_url}"), 3);
    assert!(log.contains("is false") && log.contains("customer"), "{log}");
    assert_eq!(webhook_thread.join().unwrap()[0]["kind"], "contradiction");
    fixture.assert_not_signed_by_auditor();
    fixture.run_monitor_round(SIGNING_OPTIONS, 3);
    fixture.run_monitor_round(&format!("{SIGNING_OPTIONS} --acknowledge"), 0);
    fixture.assert_not_signed_by_auditor();
}

#[test]
fn the_last_cosigned_statement_gives_an_answer_with_witnesses_while_the_log_grows() {
    let fixture = ServerFixture::start(payments_database());
    let shell = &fixture.shell;
    shell.run_ok("cp log.key logs.txt");
    let witness_keys = shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
    shell.write("log.key", [shell.read("log.key"), witness_keys.clone().into_bytes()].concat());
    let serve_command =
        shell.blockdb_command("witness serve witness --logs logs.txt --listen 127.0.0.1:0");
    let witness = ServerProcess::from_command_keeping_log_format(serve_command);

    fixture.prove_and_check("");
    assert_eq!(fixture.check("--witnesses 1").status, 1);
    let key = witness_keys.lines().next().unwrap();
    fixture.run_ok(&format!("witness ask payments --witness '{} {key}'", witness.url));
    fixture.insert("p-3");
    assert_eq!(fixture.prove_and_check("")["count"], 3);
    assert_eq!(fixture.check("--witnesses 1").status, 1);
    let last = fixture.prove_and_check("--last");
    assert!(last["count"] == 2 && last["covered"] == last["size"], "{last}");
    assert_eq!(shell.run_json(&format!("{CHECK_COMMAND} --witnesses 1"), 0)[0]["witnesses"], 1);
}

#[test]
fn evidence_waits_for_the_witnesses_while_the_collection_gets_writes() {
    let shell = payments_database();
    shell.run_ok("cp log.key logs.txt");
    let witness_keys = shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
    shell.write("log.key", [shell.read("log.key"), witness_keys.clone().into_bytes()].concat());
    let serve_command =
        shell.blockdb_command("witness serve witness --logs logs.txt --listen 127.0.0.1:0");
    let witness = ServerProcess::from_command_keeping_log_format(serve_command);
    let witness_spec = format!("{} {}", witness.url, witness_keys.lines().next().unwrap());
    shell.run_ok(&format!("blockdb witness ask payments --witness '{witness_spec}'"));
    shell.write("server.toml", format!("[witness]\nwitnesses = [{witness_spec:?}]\n"));
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "server.toml"]);
    let fixture = ServerFixture { server, shell };

    for (n, options) in [ADA_FILTER, "--since 1h", "--limit 1 --sort '-$seq'"].iter().enumerate() {
        fixture.insert(&format!("new-{n}"));
        fixture.run_ok(&format!("evidence payments {options} -o e.html"));
        let lines = fixture.shell.run_json("check e.html --verifier-key log.key --witnesses 1", 0);
        assert!(lines.iter().any(|line| line["record"]["key"] == format!("new-{n}")), "{lines:?}");
        assert_eq!(lines[0]["complete"].is_object(), n < 2, "{lines:?}");
    }
}

#[test]
fn evidence_names_only_the_witnesses_that_its_reader_finds() {
    let shell = payments_database();
    shell.run_ok("cp log.key logs.txt");
    let witness_keys = shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
    let serve_command =
        shell.blockdb_command("witness serve witness --logs logs.txt --listen 127.0.0.1:0");
    let witness = ServerProcess::from_command_keeping_log_format(serve_command);
    let witness_spec = format!("{} {}", witness.url, witness_keys.lines().next().unwrap());
    let assert_witnesses = |names: &[&str]| {
        let evidence_report = shell.run_json("evidence payments --limit 1 -o e.html", 0);
        assert_eq!(evidence_report[0]["witnesses"], serde_json::json!(names));
        shell.write("reader.key", shell.run_ok("blockdb verifier-key") + &witness_keys);
        let check_output =
            shell.run("blockdb check e.html --verifier-key reader.key --witnesses 1");
        assert_eq!(check_output.status != 0, names.is_empty(), "{check_output:?}");
    };
    assert_witnesses(&[]);
    shell.run_ok(&format!("blockdb witness ask payments --witness '{witness_spec}'"));
    assert_witnesses(&["w1.example"]);
    shell.run_ok("blockdb key rotate --overlap-days 0");
    shell.run_ok("blockdb insert payments --key later '{}' && blockdb checkpoint payments");
    assert_witnesses(&[]);
}
