//! Tests provable answers of a server: who may ask for them, their witnesses, and their audit by a monitor.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real files")]

use std::path::PathBuf;

use blockdb::internals::maps::{MapRunBuilder, map_commitment};
use blockdb::internals::shard::commit::admin_op::AdminOp;
use blockdb::proof::answer::Statement;
use blockdb::proof::{LeafKind, Positions};
use blockdb::{CollectionOptions, Db, doc};
use blockdb_test_support::server::ServerProcess;
use serde_json::{Value, json};

use crate::monitor::receive;
use crate::shell::{Ran, Shell};

/// The customer of the record `secret`. A run stores this value whole, because no other one begins like it.
const MARK: &str = "7qXw-Zk3vBn9-hT5mRc1";
const OF_ADA: &str = r#"--filter '{"customer":"ada"}'"#;
const CHECK: &str = "check a.answer --verifier-key log.key";
const AUDITED: &str = "--auditor seen/auditor.key --audits seen/audits";
const SIGNING: &str = "--copy copy --sign-as audit.example";

/// A database whose collection `payments` has a provable index, and two records of the customer `ada`.
fn database() -> Shell {
    let shell = Shell::new();
    let db = Db::open(shell.path("data")).unwrap();
    let options = CollectionOptions::new().set("compression", "none");
    let payments = db.create_collection("payments", options).unwrap();
    payments.create_index("by_customer", &["customer"], Default::default()).unwrap();
    payments.make_provable("by_customer", Some("amount")).unwrap();
    for (key, customer) in [("p-1", "ada"), ("p-2", "ada"), ("secret", MARK)] {
        payments.insert((key, doc! { "customer": customer, "amount": 5 })).unwrap();
    }
    shell.write("log.key", db.verifier_key().unwrap());
    db.close().unwrap();
    shell
}

struct Served {
    server: ServerProcess,
    shell: Shell,
}

impl Served {
    fn start(shell: Shell) -> Served {
        Served { server: ServerProcess::start_with(&shell.path(""), &[]), shell }
    }

    fn ok(&self, arguments: &str) -> String {
        self.shell.ok(&format!("blockdb --db {} {arguments}", self.server.url))
    }

    /// Writes the payments of `ada` to `a.answer`, and returns the checked answer.
    fn ask(&self, options: &str) -> Value {
        self.ok(&format!("prove payments {OF_ADA} {options} -o a.answer"));
        self.shell.json(CHECK, 0).remove(0)
    }

    fn insert(&self, key: &str) {
        self.ok(&format!(r#"insert payments --key {key} '{{"customer":"ada"}}'"#));
    }

    /// Runs one round of the monitor, which must end with `status`. Returns its log.
    #[track_caller]
    fn round(&self, options: &str, status: i32) -> String {
        let monitor = format!("blockdb monitor {} --verifier-key log.key --once", self.server.url);
        let ran = self.shell.run(&format!("{monitor} --folder seen {options}"));
        assert_eq!(ran.status, status, "{ran:?}");
        ran.stderr
    }

    fn check(&self, options: &str) -> Ran {
        self.shell.run(&format!("blockdb {CHECK} {options}"))
    }

    #[track_caller]
    fn require_unsigned(&self) {
        let ran = self.check(AUDITED);
        assert!(ran.status == 1 && ran.stderr.contains("has not signed its statement"), "{ran:?}");
    }

    #[track_caller]
    fn require_signed(&self) {
        assert_eq!(
            self.shell.json(&format!("{CHECK} {AUDITED}"), 0)[0]["auditor"],
            "audit.example"
        );
    }

    /// The files of the monitor's copy that contain [`MARK`].
    fn marked_files(&self) -> Vec<PathBuf> {
        let has_mark = |bytes: &[u8]| bytes.windows(MARK.len()).any(|it| it == MARK.as_bytes());
        let files = self.shell.files("copy").into_iter();
        files.filter(|(_, bytes)| has_mark(bytes)).map(|(path, _)| path).collect()
    }
}

#[test]
fn a_token_that_may_only_prove_gets_answers_about_one_key_but_lists_no_records() {
    let shell = database();
    shell.ok("blockdb role set prover 'prove@*' && blockdb role set viewer 'read@*'");
    for (token, roles) in
        [("prove", "prover"), ("read", "viewer"), ("both", "prover --role viewer")]
    {
        shell.ok(&format!("blockdb token create {token} --role {roles} > {token}.token"));
    }
    let server = ServerProcess::start_with(&shell.path(""), &["--auth"]);
    let ask = |token: &str, question: &str| {
        let client = format!("blockdb --db {} --token-file {token}.token", server.url);
        shell.run(&format!("{client} --output json prove payments {question} -o a.answer"))
    };
    let is_denied = |ran: &Ran| ran.status == 1 && ran.stderr.contains("permission_denied");
    for question in ["p-1 --newest", "p-1 --history", r#"--filter '{"$key":"p-1"}'"#] {
        let allowed = ask("prove", question);
        let denied = ask("read", question);
        assert!(allowed.status == 0 && is_denied(&denied), "{allowed:?} {denied:?}");
        assert_eq!(shell.json(CHECK, 0)[0]["count"], 1);
    }
    let totals = format!("{OF_ADA} --totals");
    let prefix = r#"--filter '{"$key":{"$prefix":"p"}}'"#;
    for question in [OF_ADA, &totals, prefix] {
        let allowed = ask("both", question);
        let denied = ask("prove", question);
        assert!(allowed.status == 0 && is_denied(&denied), "{allowed:?} {denied:?}");
        assert_eq!(shell.json(CHECK, 0)[0]["count"], 2);
    }
    let text = |name: &str| String::from_utf8(shell.read(name)).unwrap();
    let scan = |token: &str| {
        let options = blockdb::ConnectOptions::new().verifier_key(&text("log.key"));
        let db = options.token(text(token).trim()).connect(&server.url).unwrap();
        db.collection("payments").scan_verified(None, None).map(Iterator::count)
    };
    assert_eq!(scan("prove.token").unwrap_err().code(), blockdb::Code::PermissionDenied);
    assert_eq!(scan("both.token").unwrap(), 3);
}

#[test]
fn a_monitor_with_a_copy_signs_each_statement_that_it_has_audited() {
    let served = Served::start(database());
    served.round(SIGNING, 0);
    for key in ["p-3", "p-4"] {
        served.ask("");
        served.require_unsigned();
        assert!(served.round(SIGNING, 0).contains("1 new statements are audited"));
        served.require_signed();
        served.insert(key);
    }
    // The signature of the log is not that of an auditor.
    let key = String::from_utf8(served.shell.read("log.key")).unwrap();
    let ran =
        served.check(&format!("--auditor '{}' --audits seen/audits", key.lines().next().unwrap()));
    assert_eq!(ran.status, 1, "{ran:?}");
    assert!(served.round("--copy copy --sign-as other.example", 2).contains("audit.example"));

    // The runs of the audit are in the copy. They do not disturb a restore, and an erasure reaches them.
    assert!(served.marked_files().iter().any(|path| path.extension() == Some("run".as_ref())));
    served.ok("erase payments secret --reason 'request 17' --yes");
    served.round(SIGNING, 0);
    assert_eq!(served.marked_files(), [] as [PathBuf; 0]);
    assert_eq!(served.ask("")["count"], 4);
    served.round(SIGNING, 0);
    served.require_signed();
    served.shell.ok("blockdb --db again restore copy && blockdb --db again verify");
}

#[test]
fn a_monitor_that_gets_a_key_or_has_lost_its_notes_signs_the_newest_statement() {
    let served = Served::start(database());
    served.ask("");
    served.round("--copy copy", 0);
    served.round(SIGNING, 0);
    served.require_signed();
    let notes = served.shell.read("seen/audits");
    served.round(SIGNING, 0);
    assert_eq!(served.shell.read("seen/audits"), notes);
    served.shell.ok("rm seen/audits");
    served.round(SIGNING, 0);
    served.require_signed();
}

#[test]
fn a_monitor_without_a_copy_says_that_it_does_not_audit() {
    let served = Served::start(database());
    assert!(!served.round("", 0).contains("not audited"));
    served.ask("");
    assert!(served.round("", 0).contains("an audit needs --copy"));
    assert!(served.round("--sign-as audit.example", 2).contains("--copy"));
    // A copy that begins later has the earlier statements too.
    served.round(SIGNING, 0);
    served.require_signed();
}

#[test]
fn a_statement_whose_record_is_erased_before_the_round_is_reported_and_not_signed() {
    let served = Served::start(database());
    let seq = served.ask("")["statement_seq"].take();
    served.ok("erase payments secret --reason 'request 17' --yes");
    let (hook, messages) = receive(&["204 No Content"]);
    let options = format!("{SIGNING} --webhook {hook}");
    let log = served.round(&options, 1);
    assert!(log.contains(&format!("the statement at seq {seq} was not checked")), "{log}");
    assert_eq!(messages.join().unwrap()[0]["kind"], "unchecked");
    served.require_unsigned();
    assert_eq!(served.marked_files(), [] as [PathBuf; 0]);

    // The webhook has ended, so a second message would give another status.
    served.ask("");
    assert!(!served.round(&options, 0).contains("not checked"));
    served.require_signed();
    let state: Value = serde_json::from_slice(&served.shell.read("seen/monitor.json")).unwrap();
    let mut logs = state["logs"].as_object().unwrap().values();
    assert_eq!(
        logs.find(|log| log["collection"] == "payments").unwrap()["unchecked"],
        json!([seq])
    );
    assert_eq!(state["alarms"], json!([]));
}

#[test]
fn a_record_that_the_copy_has_can_be_erased_right_after_a_statement() {
    let served = Served::start(database());
    served.round(SIGNING, 0);
    served.ask("");
    served.ok("erase payments secret --reason 'request 17' --yes");
    assert!(!served.round(SIGNING, 0).contains("not checked"));
    served.require_signed();
    assert_eq!(served.marked_files(), [] as [PathBuf; 0]);
}

/// Commits a statement whose index map leaves out the record `key`, and leaves its runs for the next process to answer from.
pub fn state_without(shell: &Shell, key: &str) {
    let db = Db::open(shell.path("data")).unwrap();
    let payments = db.collection("payments");
    let shard = &db.database().shard;
    let omitted = Positions::from_iter([payments.get(key).unwrap().unwrap().seq]);
    payments.checkpoint().unwrap();
    let view = shard.snapshot().by_name("payments").unwrap().clone();
    let collection = &view.collection;
    let end = view.end_seq;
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
        let run = builder.build(0..end, &[]).unwrap();
        files.push(run.path.clone());
        maps.push(map_commitment(&definition, &[run]));
    }
    let body = Statement { end, erased: 0, maps }.to_document().unwrap();
    AdminOp::begin(shard)
        .unwrap()
        .commit_descriptor(&view.descriptor, Some((LeafKind::Settings, &body)))
        .unwrap();
    let folder = collection.maps.folder.dir().to_owned();
    db.close().unwrap();
    // The name of a run counts the erased records that it leaves out.
    for (serial, file) in (100..).zip(files) {
        std::fs::rename(file, folder.join(format!("{:012}_{end:012}_0_{serial}.run", 0))).unwrap();
    }
    std::fs::write(folder.join(format!("{end}.statement")), "").unwrap();
}

#[test]
fn an_answer_that_leaves_out_a_record_is_exposed_by_its_receipt_by_verify_and_by_a_monitor() {
    let shell = database();
    state_without(&shell, "p-2");
    let served = Served::start(shell);
    assert_eq!(served.ask("")["count"], 1);

    served.ok("prove payments p-2 -o p-2.receipt");
    let ran = served.check("--expect p-2.receipt");
    assert!(ran.status == 3 && ran.stderr.contains("false statement"), "{ran:?}");
    let verify = format!("blockdb --db {} verify --expect a.answer", served.server.url);
    let ran = served.shell.run(&verify);
    let has_both = ran.stdout.contains("leaves out") && ran.stdout.contains("statement is false");
    assert!(ran.status == 3 && has_both, "{ran:?}");

    let (hook, messages) = receive(&["204 No Content"]);
    let log = served.round(&format!("{SIGNING} --webhook {hook}"), 3);
    assert!(log.contains("is false") && log.contains("customer"), "{log}");
    assert_eq!(messages.join().unwrap()[0]["kind"], "contradiction");
    served.require_unsigned();
    served.round(SIGNING, 3);
    served.round(&format!("{SIGNING} --acknowledge"), 0);
    served.require_unsigned();
}

#[test]
fn the_last_cosigned_statement_gives_an_answer_with_witnesses_while_the_log_grows() {
    let served = Served::start(database());
    let shell = &served.shell;
    shell.ok("cp log.key logs.txt");
    let keys = shell.ok("blockdb witness serve witness --name w1.example --print-key");
    shell.write("log.key", [shell.read("log.key"), keys.clone().into_bytes()].concat());
    let serve = shell.blockdb("witness serve witness --logs logs.txt --listen 127.0.0.1:0");
    let witness = ServerProcess::with_own_log_format(serve);

    served.ask("");
    assert_eq!(served.check("--witnesses 1").status, 1);
    let key = keys.lines().next().unwrap();
    served.ok(&format!("witness ask payments --witness '{} {key}'", witness.url));
    served.insert("p-3");
    assert_eq!(served.ask("")["count"], 3);
    assert_eq!(served.check("--witnesses 1").status, 1);
    let last = served.ask("--last");
    assert!(last["count"] == 2 && last["covered"] == last["size"], "{last}");
    assert_eq!(shell.json(&format!("{CHECK} --witnesses 1"), 0)[0]["witnesses"], 1);
}

#[test]
fn evidence_waits_for_the_witnesses_while_the_collection_gets_writes() {
    let shell = database();
    shell.ok("cp log.key logs.txt");
    let keys = shell.ok("blockdb witness serve witness --name w1.example --print-key");
    shell.write("log.key", [shell.read("log.key"), keys.clone().into_bytes()].concat());
    let serve = shell.blockdb("witness serve witness --logs logs.txt --listen 127.0.0.1:0");
    let witness = ServerProcess::with_own_log_format(serve);
    let asked = format!("{} {}", witness.url, keys.lines().next().unwrap());
    shell.ok(&format!("blockdb witness ask payments --witness '{asked}'"));
    shell.write("server.toml", format!("[witness]\nwitnesses = [{asked:?}]\n"));
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "server.toml"]);
    let served = Served { server, shell };

    for (n, options) in [OF_ADA, "--since 1h", "--limit 1 --sort '-$seq'"].iter().enumerate() {
        served.insert(&format!("new-{n}"));
        served.ok(&format!("evidence payments {options} -o e.html"));
        let lines = served.shell.json("check e.html --verifier-key log.key --witnesses 1", 0);
        assert!(lines.iter().any(|line| line["record"]["key"] == format!("new-{n}")), "{lines:?}");
        assert_eq!(lines[0]["complete"].is_object(), n < 2, "{lines:?}");
    }
}

#[test]
fn evidence_names_only_the_witnesses_that_its_reader_finds() {
    let shell = database();
    shell.ok("cp log.key logs.txt");
    let keys = shell.ok("blockdb witness serve witness --name w1.example --print-key");
    let serve = shell.blockdb("witness serve witness --logs logs.txt --listen 127.0.0.1:0");
    let witness = ServerProcess::with_own_log_format(serve);
    let asked = format!("{} {}", witness.url, keys.lines().next().unwrap());
    let expect = |names: &[&str]| {
        let made = shell.json("evidence payments --limit 1 -o e.html", 0);
        assert_eq!(made[0]["witnesses"], serde_json::json!(names));
        shell.write("reader.key", shell.ok("blockdb verifier-key") + &keys);
        let checked = shell.run("blockdb check e.html --verifier-key reader.key --witnesses 1");
        assert_eq!(checked.status != 0, names.is_empty(), "{checked:?}");
    };
    expect(&[]);
    shell.ok(&format!("blockdb witness ask payments --witness '{asked}'"));
    expect(&["w1.example"]);
    shell.ok("blockdb key rotate --overlap-days 0");
    shell.ok("blockdb insert payments --key later '{}' && blockdb checkpoint payments");
    expect(&[]);
}
