//! A name has one history: every way to make a second one, against every defence. The defences are a witness,
//! checks of receipts with a state file, a monitor, and published checkpoints.

use blockdb::proof::{Checkpoint, KeyKind, Note, SigningKey, VerifiedCheckpoint, VerifierKeys};
use blockdb::{Code, Db, Options, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use super::start_witness;
use crate::shell::{CommandOutput, Shell};

/// A database with two records, and all defences against its operator. `old` and `backup` have only the first record.
struct AuditedDatabase {
    shell: Shell,
    witness: ServerProcess,
    witness_ask_command: String,
    witness_key: String,
}

impl AuditedDatabase {
    fn new() -> Self {
        let shell = Shell::new();
        shell.run_ok("blockdb create orders && blockdb insert orders --key o-1 '{\"cents\":1}'");
        shell.run_ok("blockdb backup backup && cp -r data old");
        shell.run_ok("blockdb insert orders --key o-2 '{\"cents\":100}'");
        let log_keys = shell.run_ok("blockdb verifier-key");
        let witness_keys =
            shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
        shell.write("logs.txt", &log_keys);
        shell.write("auditor.key", log_keys + &witness_keys);
        let witness_key = witness_keys.lines().next().unwrap().to_owned();
        let witness = start_witness(&shell);
        let ask_command = format!("blockdb witness ask --witness '{} {witness_key}'", witness.url);
        let audited =
            AuditedDatabase { shell, witness, witness_ask_command: ask_command, witness_key };
        assert_eq!(audited.defence_statuses("o-2"), [0; 4]);
        audited.shell.run_ok("blockdb checkpoint orders > held.checkpoint");
        audited
    }

    /// Publishes the newest checkpoint, as a server does.
    fn publish_orders_checkpoint(&self) {
        self.publish_checkpoint("orders");
    }

    fn publish_checkpoint(&self, name: &str) {
        let note = self.shell.run_ok(&format!("blockdb checkpoint {name}"));
        let checkpoint = Checkpoint::parse_text(Note::parse(&note).unwrap().text()).unwrap();
        let file =
            self.shell.path("audit").join(blockdb_storage::checkpoint_object_name(&checkpoint));
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        if !file.exists() {
            std::fs::write(file, note).unwrap();
        }
    }

    fn prove_and_check(&self, key: &str, options: &str) -> CommandOutput {
        self.shell.run_ok(&format!("blockdb prove orders {key} {options} -o receipt"));
        self.shell.run("blockdb check receipt --verifier-key auditor.key --state state")
    }

    fn run_monitor(&self, options: &str) -> CommandOutput {
        let server = ServerProcess::start(&self.shell.path(""), "127.0.0.1:0");
        let url = &server.url;
        let monitor =
            format!("blockdb monitor {url} --verifier-key auditor.key --once --folder seen");
        let output = self.shell.run(&format!("{monitor} {options}"));
        server.terminate();
        output
    }

    fn verify(&self, options: &str) -> CommandOutput {
        self.shell.run(&format!("blockdb verify --verifier-key auditor.key {options}"))
    }

    /// The exit statuses of the witness, `check --state`, the monitor and `verify --against`. 0 means success, 1
    /// that nothing is proven, and 3 an integrity violation.
    fn defence_statuses(&self, key: &str) -> [i32; 4] {
        self.publish_orders_checkpoint();
        let outputs = [
            self.shell.run(&self.witness_ask_command),
            self.prove_and_check(key, ""),
            self.run_monitor(""),
            self.verify("orders --against audit"),
        ];
        eprintln!("{outputs:#?}");
        outputs.map(|output| output.status)
    }

    /// Replaces the database by a restored one with the same keys.
    fn restore(&self, backup: &str) {
        self.shell.run_ok(&format!("mv data original && blockdb restore {backup}"));
        self.shell.run_ok("cp -r original/global_metadata/keys data/global_metadata/keys");
    }

    fn insert_forged(&self, numbers: std::ops::Range<u32>) {
        for number in numbers {
            self.shell
                .run_ok(&format!("blockdb insert orders --key o-{number} '{{\"cents\":999999}}'"));
        }
    }

    fn origin(&self) -> String {
        self.shell.run_ok("blockdb checkpoint orders").lines().next().unwrap().to_owned()
    }

    /// Adds a line to the files of the auditor and the witness, and starts the witness again.
    fn append_to_trust_files(self, line: &str) -> Self {
        let AuditedDatabase { shell, witness, witness_key, .. } = self;
        drop(witness);
        for file in ["auditor.key", "logs.txt"] {
            shell.write(file, [shell.read(file), format!("{line}\n").into_bytes()].concat());
        }
        let witness = start_witness(&shell);
        let ask_command = format!("blockdb witness ask --witness '{} {witness_key}'", witness.url);
        AuditedDatabase { shell, witness, witness_ask_command: ask_command, witness_key }
    }
}

/// The line that an error asks to add.
fn advised_accept_line(output: &CommandOutput) -> String {
    let (_, rest) = output.stderr.rsplit_once("`accept ").unwrap_or_else(|| panic!("{output:?}"));
    format!("accept {}", rest.split('`').next().unwrap())
}

#[test]
fn each_defence_notices_a_copy_of_the_folder_that_is_older_or_was_continued() {
    // Without a consistency proof, `check` can only say that nothing is proven.
    for (forged_numbers, expected_statuses) in
        [(2..2, [3, 1, 3, 3]), (2..3, [3; 4]), (2..5, [3, 1, 3, 3])]
    {
        let audited = AuditedDatabase::new();
        audited.shell.run_ok("mv data original && mv old data");
        audited.insert_forged(forged_numbers.clone());
        assert_eq!(audited.defence_statuses("o-1"), expected_statuses, "{forged_numbers:?}");
    }
}

#[test]
fn each_defence_refuses_a_restore_that_has_lost_records_until_its_owner_accepts_it() {
    let audited = AuditedDatabase::new();
    audited.restore("backup");
    audited.insert_forged(2..4);
    // A restart does not make the witness forget the earlier log.
    let audited = audited.append_to_trust_files("# restarted");
    assert_eq!(audited.defence_statuses("o-2"), [3; 4]);
    let check_since_command =
        "blockdb check receipt --verifier-key auditor.key --since held.checkpoint";
    assert_eq!(audited.shell.run(check_since_command).status, 3);
    assert_eq!(
        audited.shell.run("blockdb prove orders o-2 --since held.checkpoint -o r").status,
        3
    );
    let stdout = audited.shell.run_ok("blockdb check receipt --verifier-key auditor.key");
    assert!(
        stdout.contains("by a restore at") && stdout.contains("the first 4 entries"),
        "{stdout}"
    );

    let line = advised_accept_line(&audited.prove_and_check("o-2", ""));
    assert_eq!(line, format!("accept {}", audited.origin()));
    assert_eq!(advised_accept_line(&audited.shell.run(&audited.witness_ask_command)), line);
    let audited = audited.append_to_trust_files(&line);
    assert_eq!(audited.run_monitor("--acknowledge").status, 0);
    assert_eq!(audited.defence_statuses("o-2"), [0; 4]);

    // The line accepts one log. It opens no way back, and none to a further history.
    audited.shell.run_ok("mv data accepted && cp -r original data");
    audited.insert_forged(3..4);
    assert_eq!(audited.prove_and_check("o-3", "--since state").status, 3);
    let statuses = audited.defence_statuses("o-3");
    assert_eq!([statuses[0], statuses[2], statuses[3]], [3; 3]);
    audited.shell.run_ok("mv original first");
    audited.restore("backup");
    audited.insert_forged(2..7);
    assert_eq!(audited.defence_statuses("o-2"), [3; 4]);
}

#[test]
fn each_defence_refuses_a_collection_that_was_dropped_and_created_again() {
    let audited = AuditedDatabase::new();
    audited.shell.run_ok("blockdb drop orders --yes && blockdb create orders");
    audited.insert_forged(1..6);
    assert_eq!(audited.defence_statuses("o-2"), [3; 4]);
    for name in ["", "orders"] {
        assert_eq!(audited.verify(&format!("{name} --against held.checkpoint")).status, 3);
    }
    let stdout = audited.shell.run_ok("blockdb check receipt --verifier-key auditor.key");
    assert!(stdout.contains("/orders, which was dropped"), "{stdout}");

    let held_checkpoint = String::from_utf8(audited.shell.read("held.checkpoint")).unwrap();
    let ignore = format!("--acknowledge --ignore {}", held_checkpoint.lines().next().unwrap());
    assert_eq!(audited.run_monitor(&ignore).status, 0);
    let line = advised_accept_line(&audited.verify("--against audit"));
    let audited = audited.append_to_trust_files(&line);
    assert_eq!(audited.defence_statuses("o-2"), [0; 4]);
    assert_eq!(audited.verify("--against held.checkpoint").status, 0);
}

#[test]
fn a_restore_that_has_lost_nothing_raises_no_alarm() {
    let audited = AuditedDatabase::new();
    assert_eq!(audited.run_monitor("--copy copy").status, 0);
    audited.shell.run_ok("blockdb backup backup");
    audited.restore("backup");
    audited.insert_forged(3..4);
    // As for every log that has grown, the auditor needs a receipt with a consistency proof.
    assert_eq!(audited.prove_and_check("o-3", "").status, 1);
    let output = audited.prove_and_check("o-3", "--since held.checkpoint");
    assert!(output.status == 0 && output.stdout.contains("only grew"), "{output:?}");
    audited
        .shell
        .run_ok("blockdb check receipt --verifier-key auditor.key --since held.checkpoint");
    assert_eq!(audited.defence_statuses("o-3"), [0; 4]);
    assert_eq!(audited.run_monitor("--copy copy --patience 0").status, 0);

    // The restored copy of the monitor has no signing keys, and contains all published checkpoints.
    audited.shell.run_ok("blockdb --db again restore copy && blockdb --db again get orders o-3");
    let stdout = audited
        .shell
        .verify_unsigned("blockdb --db again verify --verifier-key auditor.key --against audit");
    assert!(stdout.contains("published checkpoints: 2"), "{stdout}");
}

#[test]
fn the_original_continues_when_its_owners_give_up_a_trial_restore() {
    let audited = AuditedDatabase::new();
    audited.shell.run_ok("blockdb backup backup");
    audited.restore("backup");
    assert_eq!(audited.prove_and_check("o-1", "--since held.checkpoint").status, 0);
    assert_eq!(audited.defence_statuses("o-1"), [0; 4]);
    audited.shell.run_ok("mv data trial && mv original data");
    audited.insert_forged(3..4);
    assert_eq!(audited.shell.run(&audited.witness_ask_command).status, 3);
    let accept_line = advised_accept_line(&audited.run_monitor(""));
    assert_eq!(advised_accept_line(&audited.shell.run(&audited.witness_ask_command)), accept_line);
    assert_eq!(advised_accept_line(&audited.prove_and_check("o-3", "--since state")), accept_line);
    assert!(accept_line.contains(" instead of "), "{accept_line}");

    let audited = audited.append_to_trust_files(&accept_line);
    assert_eq!(audited.run_monitor("--acknowledge").status, 0);
    assert_eq!(audited.prove_and_check("o-3", "--since held.checkpoint").status, 0);
    assert_eq!(audited.defence_statuses("o-3"), [0; 4]);
    audited.shell.run_ok("mv data original && mv trial data");
    assert_eq!(
        (audited.shell.run(&audited.witness_ask_command).status, audited.run_monitor("").status),
        (3, 3)
    );
}

#[test]
fn a_line_for_all_collections_allows_no_two_histories_of_a_later_collection() {
    let audited = AuditedDatabase::new();
    audited.restore("backup");
    let line = format!("accept {}", audited.origin().replace("/orders~", "/*~"));
    let audited = audited.append_to_trust_files(&line);
    for (folder, status) in [("original", 3), ("data", 0)] {
        let run = |command: &str| audited.shell.run(&format!("BLOCKDB_DB={folder} {command}"));
        for command in ["create pay", "insert pay --key p '{}'", "prove pay p -o receipt"] {
            assert_eq!(run(&format!("blockdb {command}")).status, 0);
        }
        assert_eq!(run(&format!("{} pay", audited.witness_ask_command)).status, status);
        let check = "blockdb check receipt --verifier-key auditor.key --state state";
        assert_eq!(run(check).status, status);
    }
}

#[test]
fn receipts_from_before_restores_stay_valid_when_their_key_is_revoked() {
    let shell = Shell::new();
    shell.run_ok("blockdb create orders && blockdb insert orders --key o-1 '{}'");
    for round in 1..3 {
        shell.run_ok(&format!(
            "blockdb prove orders o-1 -o {round}.receipt && blockdb backup b{round}"
        ));
        shell.run_ok(&format!("mv data d{round} && blockdb restore b{round}"));
        shell.run_ok(&format!("cp -r d{round}/global_metadata/keys data/global_metadata/keys"));
    }
    shell.run_ok("blockdb key rotate --overlap-days 0");
    shell.run_ok("blockdb key revoke $(blockdb key list | head -n 1 | cut -f 2) > keys");
    shell.run_ok("blockdb check 1.receipt --verifier-key keys && blockdb check 2.receipt --verifier-key keys");
    // The thief of the key continues the first log.
    shell.run_ok("blockdb --db d1 insert orders --key o-2 '{}' && blockdb --db d1 prove orders o-2 -o forged");
    assert_eq!(shell.run("blockdb check forged --verifier-key keys").status, 3);
}

#[test]
fn published_checkpoints_cover_the_audit_log_and_raise_no_alarm_after_a_kill() {
    let shell = Shell::new();
    shell.run_ok("blockdb create orders && blockdb insert orders '{}' && mkdir audit");
    let token = shell.run_ok("blockdb token create all --role admin --role writer --role auditor");
    shell.write("token", token);
    for copy_command in ["cp -r data old", "true"] {
        let server = ServerProcess::start_with(&shell.path(""), &["--auth"]);
        let remote = format!("BLOCKDB_TOKEN=token blockdb --db {}", server.url);
        shell.run_ok(&format!(
            "{remote} insert orders '{{}}' && {remote} create c{}",
            copy_command.len()
        ));
        for name in ["orders", "_audit"] {
            let note = shell.run_ok(&format!("{remote} checkpoint {name}"));
            let checkpoint = Checkpoint::parse_text(Note::parse(&note).unwrap().text()).unwrap();
            let file =
                shell.path("audit").join(blockdb_storage::checkpoint_object_name(&checkpoint));
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, note).unwrap();
        }
        // Dropping it kills the process.
        drop(server);
        let stdout = shell.run_ok("blockdb verify --against audit");
        assert!(!stdout.contains("dropped"), "{stdout}");
        shell.run_ok(copy_command);
    }
    shell.run_ok("rm -r audit/*/*/orders");
    let output = shell.run("blockdb --db old verify --against audit");
    assert!(output.status == 3 && output.stderr.contains("\"_audit\""), "{output:?}");
    assert!(output.stdout.contains("NOT CLEAN"), "{output:?}");
}

#[test]
fn a_witness_reads_its_file_of_logs_in_utf_16_and_names_a_mixed_one() {
    let AuditedDatabase { shell, witness, .. } = AuditedDatabase::new();
    let to_utf16 =
        |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    drop(witness);
    let log_keys = String::from_utf8(shell.read("logs.txt")).unwrap();
    shell.write(
        "mixed.txt",
        [log_keys.clone().into_bytes(), to_utf16("accept a/b/c~2\r\n")].concat(),
    );
    let output = shell.run("blockdb witness serve witness --logs mixed.txt --listen 127.0.0.1:0");
    assert!(output.status == 2 && output.stderr.contains("UTF-16"), "{output:?}");
    shell.write("logs.txt", to_utf16(&format!("\u{FEFF}{}", log_keys.replace('\n', "\r\n"))));
    start_witness(&shell);
}

#[test]
fn a_monitor_keeps_a_copy_with_lost_records_and_asks_for_a_new_one() {
    let audited = AuditedDatabase::new();
    assert_eq!(audited.run_monitor("--copy copy").status, 0);
    audited.restore("backup");
    let origin = audited.origin();
    let audited =
        audited.append_to_trust_files(&format!("accept {}", origin.replace("/orders~", "/*~")));
    // The new log is as long as the copy, and then longer.
    for forged_numbers in [2..2, 2..5] {
        audited.insert_forged(forged_numbers);
        let output = audited.run_monitor("--copy copy");
        assert!(output.status == 1 && output.stderr.contains("name another folder"), "{output:?}");
        assert!(output.stderr.contains("1 logs are verified"), "{output:?}");
    }
    assert_eq!(audited.run_monitor("--copy second").status, 0);
    for (copy, cents) in [("copy", "100"), ("second", "999999")] {
        let get = format!(
            "blockdb --db {copy}-db restore {copy} && blockdb --db {copy}-db get orders o-2"
        );
        assert!(audited.shell.run_ok(&get).contains(cents), "{copy}");
    }
}

#[test]
fn required_witnesses_expose_a_refused_history_to_readers_that_remember_nothing() {
    let audited = AuditedDatabase::new();
    let keys = String::from_utf8(audited.shell.read("auditor.key")).unwrap() + "witnesses 1\n";
    let read = |key: &str| {
        let db = Options::new().verifier_key(&keys).open(audited.shell.path("data")).unwrap();
        let orders = db.collection("orders");
        let scanned = orders.scan_verified(None, None).map(Iterator::count);
        (orders.get_verified(key).map(drop).map_err(|error| error.code()), scanned.ok())
    };
    assert_eq!(read("o-2"), (Ok(()), Some(2)));
    assert_eq!(audited.verify("--witnesses 1").status, 0);
    let reports_witnessed =
        |output: &CommandOutput| output.stdout.contains("\tproven: the required witnesses");
    let output = audited.run_monitor("--witnesses 1");
    assert!(output.status == 0 && reports_witnessed(&output), "{output:?}");
    audited.insert_forged(3..4);
    assert_eq!(read("o-3"), (Err(Code::Unverified), Some(2)));

    audited.shell.run_ok("mv data original && mv old data && mv seen forgotten");
    audited.insert_forged(2..3);
    assert_eq!(audited.shell.run(&audited.witness_ask_command).status, 3);
    assert_eq!(read("o-2"), (Err(Code::Unverified), None));
    let output = audited.verify("");
    assert!(output.status == 0 && output.stdout.contains("add --witnesses 1"), "{output:?}");
    for output in [audited.verify("--witnesses 1"), audited.run_monitor("--witnesses 1")] {
        assert!(output.status == 1 && output.stderr.contains("refuse this history"), "{output:?}");
        assert!(!reports_witnessed(&output), "{output:?}");
    }
    assert_eq!(audited.verify("--witnesses 2").status, 2);
}

#[test]
fn a_witness_logs_the_signed_checkpoint_of_a_log_that_was_rolled_back() {
    let audited = AuditedDatabase::new();
    audited.shell.run_ok("mv data original && mv old data");
    let older_checkpoint = audited.shell.run_ok("blockdb checkpoint orders");
    assert_eq!(audited.shell.run(&audited.witness_ask_command).status, 3);
    let log = audited.witness.log_after_kill();
    let root = older_checkpoint.lines().nth(2).unwrap();
    assert!(log.contains("smaller than the cosigned one") && log.contains(root), "{log}");
}

#[test]
fn a_server_whose_witness_has_signed_another_history_raises_a_critical_alert() {
    let audited = AuditedDatabase::new();
    audited.shell.run_ok("mv data original && mv old data");
    let witness_spec = audited.witness_ask_command.split('\'').nth(1).unwrap();
    let config =
        format!("[health]\ninterval_ms = 1000\n[witness]\nwitnesses = [{witness_spec:?}]\n");
    audited.shell.write("config.toml", config);
    let server = ServerProcess::start_with(&audited.shell.path(""), &["--config", "config.toml"]);
    let alert = wait::until_ok("the server logs the alert", || {
        let log = server.startup_log.clone() + &server.log();
        log.lines().find(|line| line.contains("other_history")).map(str::to_owned).ok_or(log)
    });
    assert!(alert.contains("critical") && alert.contains("serve the newest one"), "{alert}");
}

#[test]
fn a_server_on_an_older_copy_with_valid_cosignatures_reports_that_the_witness_refuses_it() {
    let audited = AuditedDatabase::new();
    let (shell, ask_command) = (&audited.shell, &audited.witness_ask_command);
    shell.run_ok("blockdb create events && blockdb insert events '{}'");
    shell.run_ok(&format!("{ask_command} && cp -r data older"));
    shell.run_ok(&format!("blockdb insert orders --key o-3 '{{}}' && {ask_command}"));
    shell.run_ok("mv data original && mv older data");
    let witness_spec = ask_command.split('\'').nth(1).unwrap();
    shell.write("config.toml", format!("[witness]\nwitnesses = [{witness_spec:?}]\n"));
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "config.toml"]);

    let db = Db::connect(&server.url).unwrap();
    let refusals = |name: &str| {
        let json = db.perform_named("collection.last_cosigned", &doc! { "collection": name });
        serde_json::from_str::<serde_json::Value>(&json.unwrap()).unwrap()["refusals"].clone()
    };
    let refusal = wait::until_some("the witness refuses", || refusals("orders").get(0).cloned());
    assert!(refusal["witness"] == "w1.example" && refusal["is_other_history"] == true, "{refusal}");
    assert_eq!(refusals("events"), serde_json::json!([]));
}

#[test]
fn a_monitor_announces_a_key_rotation_and_names_it_in_the_alarm() {
    let audited = AuditedDatabase::new();
    assert!(!audited.run_monitor("").stderr.contains("rotation"));
    audited.shell.run_ok("blockdb key rotate --overlap-days 30");
    audited.insert_forged(3..4);
    let output = audited.run_monitor("");
    assert!(output.status == 0 && output.stderr.contains("key rotation"), "{output:?}");
    audited.shell.run_ok("blockdb key rotate --overlap-days 0");
    audited.insert_forged(4..5);
    let output = audited.run_monitor("");
    assert!(output.status == 3 && output.stderr.contains("rotated the signing key"), "{output:?}");
}

#[test]
fn one_command_prints_the_keys_of_all_logs() {
    let shell = Shell::new();
    shell.run_ok("blockdb create orders && blockdb create refunds");
    let lines = shell.run_ok("blockdb verifier-key --collection '*'");
    let logs =
        lines.lines().map(|line| line.split('+').next().unwrap().rsplit('/').next().unwrap());
    assert_eq!(logs.collect::<Vec<_>>(), ["orders", "refunds", "_system"]);
}

#[test]
fn another_spelling_of_an_origin_is_not_covered_by_the_key_of_its_database() {
    let database = "blockdb.example/01980000-0000-7000-8000-000000000000";
    let key = |name: &str| SigningKey::from_seed(name, KeyKind::Log, &[7; 32]).unwrap();
    let lines =
        [database, &format!("{database}/orders")].map(|name| key(name).verifier().to_string());
    let keys = VerifierKeys::parse(&lines.join("\n")).unwrap();
    let accepted_logs = blockdb_audit::witness::AcceptedLogs::parse(&lines.join("\n")).unwrap();
    let spellings =
        ["eu/orders", "orders/orders", "orders~1", "orders~02", "orders~x", "orders~2~3"];
    for (log, is_covered) in
        spellings.map(|log| (log, false)).into_iter().chain([("orders~2", true)])
    {
        // The owner of the secret can sign under any name.
        let origin = format!("{database}/{log}");
        let note = Checkpoint::new(&origin, 1, [1; 32]).unwrap().sign(&[&key(&origin)]).unwrap();
        let verified = VerifiedCheckpoint::verify(&note.to_string(), &keys);
        assert_eq!(
            (verified.is_ok(), !accepted_logs.keys_for_origin(&origin).is_empty()),
            (is_covered, is_covered),
            "{log}"
        );
    }
}

#[test]
fn a_program_accepts_the_next_log_only_of_a_collection_that_it_has_dropped_itself() {
    let shell = Shell::new();
    shell.run_ok("blockdb create orders && blockdb verifier-key > auditor.key");
    let key_path = shell.path("auditor.key");
    let open = || {
        let options = Options::new().verifier_key(key_path.to_str().unwrap());
        options.state(shell.path("state")).open(shell.path("data")).unwrap()
    };
    let read = |db: &Db| {
        let orders = db.collection("orders");
        orders.insert(("o-1", doc! {})).unwrap();
        orders.get_verified("o-1").map(drop).map_err(|error| error.code())
    };
    let db = open();
    assert_eq!(read(&db), Ok(()));
    db.drop_collection("orders", false).unwrap();
    db.create_collection("orders", Default::default()).unwrap();
    assert_eq!(read(&db), Ok(()));
    db.perform_named("database.drop_collection", &doc! { "collection": "orders" }).unwrap();
    db.create_collection("orders", Default::default()).unwrap();
    assert_eq!(read(&db), Ok(()));
    db.close().unwrap();

    shell.run_ok("blockdb drop orders --yes && blockdb create orders");
    assert_eq!(read(&open()), Err(Code::IntegrityViolation));
}

#[test]
fn an_auditor_who_saw_the_second_history_first_does_not_accept_the_original() {
    let audited = AuditedDatabase::new();
    audited.shell.run_ok("mv receipt genuine && mv state forgotten");
    audited.restore("backup");
    audited.insert_forged(2..3);
    assert_eq!(audited.prove_and_check("o-2", "").status, 0);
    let output =
        audited.shell.run("blockdb check genuine --verifier-key auditor.key --state state");
    assert!(output.status == 1 && output.stderr.contains("no consistency proof"), "{output:?}");
}

#[test]
fn a_second_history_of_a_reserved_log_is_not_called_witnessed() {
    let audited = AuditedDatabase::new();
    let shell = &audited.shell;
    let ask_command = &audited.witness_ask_command;
    shell.run_ok(&format!("{ask_command} && cp -r data snapshot"));
    let output = audited.verify("--witnesses 1");
    assert!(output.status == 0 && !output.stdout.contains("second history"), "{output:?}");

    shell.run_ok(&format!("blockdb create refunds && {ask_command}"));
    shell.run_ok("rm -r data && mv snapshot data && blockdb create decoy");
    let ask_output = shell.run_ok(ask_command);
    assert!(ask_output.lines().any(|it| it.starts_with("_system") && !it.ends_with("\tsigned")));
    let output = audited.verify("--witnesses 1");
    assert!(output.stdout.contains("reserved log \"_system\""), "{output:?}");
    assert_eq!(audited.verify("_system --witnesses 1").status, 1);
    let output = audited.run_monitor("--witnesses 1");
    assert!(output.stdout.contains("can hide collections"), "{output:?}");
}

#[test]
fn published_checkpoints_that_were_not_compared_are_in_the_verdict() {
    let audited = AuditedDatabase::new();
    audited.shell.run_ok("blockdb drop orders --purge --yes && blockdb create other");
    audited.publish_checkpoint("other");
    let output = audited.verify("--against audit");
    assert!(output.stdout.contains("warning: not compared: "), "{output:?}");
}
