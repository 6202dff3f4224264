//! A name has one history: every way to make a second one, against every defence.

use blockdb::proof::{Checkpoint, KeyKind, Note, SigningKey, VerifiedCheckpoint, VerifierKeys};
use blockdb::{Code, Db, Options, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use super::start;
use crate::shell::{Ran, Shell};

/// A database with two records, and all defences against its operator. `old` and `backup` have only the first record.
struct Watched {
    shell: Shell,
    witness: ServerProcess,
    ask: String,
    witness_key: String,
}

impl Watched {
    fn new() -> Self {
        let shell = Shell::new();
        shell.ok("blockdb create orders && blockdb insert orders --key o-1 '{\"cents\":1}'");
        shell.ok("blockdb backup backup && cp -r data old");
        shell.ok("blockdb insert orders --key o-2 '{\"cents\":100}'");
        let logs = shell.ok("blockdb verifier-key");
        let keys = shell.ok("blockdb witness serve witness --name w1.example --print-key");
        shell.write("logs.txt", &logs);
        shell.write("auditor.key", logs + &keys);
        let witness_key = keys.lines().next().unwrap().to_owned();
        let witness = start(&shell);
        let ask = format!("blockdb witness ask --witness '{} {witness_key}'", witness.url);
        let watched = Watched { shell, witness, ask, witness_key };
        assert_eq!(watched.statuses("o-2"), [0; 4]);
        watched.shell.ok("blockdb checkpoint orders > held.checkpoint");
        watched
    }

    /// Publishes the newest checkpoint, as a server does.
    fn publish(&self) {
        self.publish_log("orders");
    }

    fn publish_log(&self, name: &str) {
        let note = self.shell.ok(&format!("blockdb checkpoint {name}"));
        let checkpoint = Checkpoint::parse_text(Note::parse(&note).unwrap().text()).unwrap();
        let file = self.shell.path("audit").join(blockdb_storage::name_of(&checkpoint));
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        if !file.exists() {
            std::fs::write(file, note).unwrap();
        }
    }

    fn check(&self, key: &str, options: &str) -> Ran {
        self.shell.ok(&format!("blockdb prove orders {key} {options} -o receipt"));
        self.shell.run("blockdb check receipt --verifier-key auditor.key --state state")
    }

    fn monitor(&self, options: &str) -> Ran {
        let server = ServerProcess::start(&self.shell.path(""), "127.0.0.1:0");
        let url = &server.url;
        let monitor =
            format!("blockdb monitor {url} --verifier-key auditor.key --once --folder seen");
        let ran = self.shell.run(&format!("{monitor} {options}"));
        server.terminate();
        ran
    }

    fn verify(&self, options: &str) -> Ran {
        self.shell.run(&format!("blockdb verify --verifier-key auditor.key {options}"))
    }

    /// The exit statuses of the witness, `check --state`, the monitor and `verify --against PLACE`.
    fn statuses(&self, key: &str) -> [i32; 4] {
        self.publish();
        let all = [
            self.shell.run(&self.ask),
            self.check(key, ""),
            self.monitor(""),
            self.verify("orders --against audit"),
        ];
        eprintln!("{all:#?}");
        all.map(|ran| ran.status)
    }

    /// Replaces the database by a restored one with the same keys.
    fn restore(&self, backup: &str) {
        self.shell.ok(&format!("mv data original && blockdb restore {backup}"));
        self.shell.ok("cp -r original/global_metadata/keys data/global_metadata/keys");
    }

    fn insert_forged(&self, numbers: std::ops::Range<u32>) {
        for number in numbers {
            self.shell
                .ok(&format!("blockdb insert orders --key o-{number} '{{\"cents\":999999}}'"));
        }
    }

    fn origin(&self) -> String {
        self.shell.ok("blockdb checkpoint orders").lines().next().unwrap().to_owned()
    }

    /// Adds a line to the files of the auditor and the witness, and starts the witness again.
    fn add_line(self, line: &str) -> Self {
        let Watched { shell, witness, witness_key, .. } = self;
        drop(witness);
        for file in ["auditor.key", "logs.txt"] {
            shell.write(file, [shell.read(file), format!("{line}\n").into_bytes()].concat());
        }
        let witness = start(&shell);
        let ask = format!("blockdb witness ask --witness '{} {witness_key}'", witness.url);
        Watched { shell, witness, ask, witness_key }
    }
}

/// The line that an error asks to add.
fn advised_line(ran: &Ran) -> String {
    let (_, rest) = ran.stderr.rsplit_once("`accept ").unwrap_or_else(|| panic!("{ran:?}"));
    format!("accept {}", rest.split('`').next().unwrap())
}

#[test]
fn each_defence_notices_a_copy_of_the_folder_that_is_older_or_was_continued() {
    // Without a consistency proof, `check` can only say that nothing is proven.
    for (forged, statuses) in [(2..2, [3, 1, 3, 3]), (2..3, [3; 4]), (2..5, [3, 1, 3, 3])] {
        let watched = Watched::new();
        watched.shell.ok("mv data original && mv old data");
        watched.insert_forged(forged.clone());
        assert_eq!(watched.statuses("o-1"), statuses, "{forged:?}");
    }
}

#[test]
fn each_defence_refuses_a_restore_that_has_lost_records_until_its_owner_accepts_it() {
    let watched = Watched::new();
    watched.restore("backup");
    watched.insert_forged(2..4);
    // A restart does not make the witness forget the earlier log.
    let watched = watched.add_line("# restarted");
    assert_eq!(watched.statuses("o-2"), [3; 4]);
    let since = "blockdb check receipt --verifier-key auditor.key --since held.checkpoint";
    assert_eq!(watched.shell.run(since).status, 3);
    assert_eq!(
        watched.shell.run("blockdb prove orders o-2 --since held.checkpoint -o r").status,
        3
    );
    let told = watched.shell.ok("blockdb check receipt --verifier-key auditor.key");
    assert!(told.contains("by a restore at") && told.contains("the first 4 entries"), "{told}");

    let line = advised_line(&watched.check("o-2", ""));
    assert_eq!(line, format!("accept {}", watched.origin()));
    assert_eq!(advised_line(&watched.shell.run(&watched.ask)), line);
    let watched = watched.add_line(&line);
    assert_eq!(watched.monitor("--acknowledge").status, 0);
    assert_eq!(watched.statuses("o-2"), [0; 4]);

    // The line accepts one log. It opens no way back, and none to a further history.
    watched.shell.ok("mv data accepted && cp -r original data");
    watched.insert_forged(3..4);
    assert_eq!(watched.check("o-3", "--since state").status, 3);
    let statuses = watched.statuses("o-3");
    assert_eq!([statuses[0], statuses[2], statuses[3]], [3; 3]);
    watched.shell.ok("mv original first");
    watched.restore("backup");
    watched.insert_forged(2..7);
    assert_eq!(watched.statuses("o-2"), [3; 4]);
}

#[test]
fn each_defence_refuses_a_collection_that_was_dropped_and_created_again() {
    let watched = Watched::new();
    watched.shell.ok("blockdb drop orders --yes && blockdb create orders");
    watched.insert_forged(1..6);
    assert_eq!(watched.statuses("o-2"), [3; 4]);
    for name in ["", "orders"] {
        assert_eq!(watched.verify(&format!("{name} --against held.checkpoint")).status, 3);
    }
    let told = watched.shell.ok("blockdb check receipt --verifier-key auditor.key");
    assert!(told.contains("/orders, which was dropped"), "{told}");

    let held = String::from_utf8(watched.shell.read("held.checkpoint")).unwrap();
    let ignore = format!("--acknowledge --ignore {}", held.lines().next().unwrap());
    assert_eq!(watched.monitor(&ignore).status, 0);
    let line = advised_line(&watched.verify("--against audit"));
    let watched = watched.add_line(&line);
    assert_eq!(watched.statuses("o-2"), [0; 4]);
    assert_eq!(watched.verify("--against held.checkpoint").status, 0);
}

#[test]
fn a_restore_that_has_lost_nothing_raises_no_alarm() {
    let watched = Watched::new();
    assert_eq!(watched.monitor("--copy copy").status, 0);
    watched.shell.ok("blockdb backup backup");
    watched.restore("backup");
    watched.insert_forged(3..4);
    // As for every log that has grown, the auditor needs a receipt with a consistency proof.
    assert_eq!(watched.check("o-3", "").status, 1);
    let ran = watched.check("o-3", "--since held.checkpoint");
    assert!(ran.status == 0 && ran.stdout.contains("only grew"), "{ran:?}");
    watched.shell.ok("blockdb check receipt --verifier-key auditor.key --since held.checkpoint");
    assert_eq!(watched.statuses("o-3"), [0; 4]);
    assert_eq!(watched.monitor("--copy copy --patience 0").status, 0);

    // The restored copy of the monitor has no signing keys, and contains all published checkpoints.
    watched.shell.ok("blockdb --db again restore copy && blockdb --db again get orders o-3");
    let told =
        watched.shell.ok("blockdb --db again verify --verifier-key auditor.key --against audit");
    assert!(told.contains("published checkpoints: 2"), "{told}");
}

#[test]
fn the_original_continues_when_its_owners_give_up_a_trial_restore() {
    let watched = Watched::new();
    watched.shell.ok("blockdb backup backup");
    watched.restore("backup");
    assert_eq!(watched.check("o-1", "--since held.checkpoint").status, 0);
    assert_eq!(watched.statuses("o-1"), [0; 4]);
    watched.shell.ok("mv data trial && mv original data");
    watched.insert_forged(3..4);
    assert_eq!(watched.shell.run(&watched.ask).status, 3);
    let watched_line = advised_line(&watched.monitor(""));
    assert_eq!(advised_line(&watched.shell.run(&watched.ask)), watched_line);
    assert_eq!(advised_line(&watched.check("o-3", "--since state")), watched_line);
    assert!(watched_line.contains(" instead of "), "{watched_line}");

    let watched = watched.add_line(&watched_line);
    assert_eq!(watched.monitor("--acknowledge").status, 0);
    assert_eq!(watched.check("o-3", "--since held.checkpoint").status, 0);
    assert_eq!(watched.statuses("o-3"), [0; 4]);
    watched.shell.ok("mv data original && mv trial data");
    assert_eq!((watched.shell.run(&watched.ask).status, watched.monitor("").status), (3, 3));
}

#[test]
fn a_line_for_all_collections_allows_no_two_histories_of_a_later_collection() {
    let watched = Watched::new();
    watched.restore("backup");
    let line = format!("accept {}", watched.origin().replace("/orders~", "/*~"));
    let watched = watched.add_line(&line);
    for (folder, status) in [("original", 3), ("data", 0)] {
        let run = |command: &str| watched.shell.run(&format!("BLOCKDB_DB={folder} {command}"));
        for command in ["create pay", "insert pay --key p '{}'", "prove pay p -o receipt"] {
            assert_eq!(run(&format!("blockdb {command}")).status, 0);
        }
        assert_eq!(run(&format!("{} pay", watched.ask)).status, status);
        let check = "blockdb check receipt --verifier-key auditor.key --state state";
        assert_eq!(run(check).status, status);
    }
}

#[test]
fn receipts_from_before_restores_stay_valid_when_their_key_is_revoked() {
    let shell = Shell::new();
    shell.ok("blockdb create orders && blockdb insert orders --key o-1 '{}'");
    for round in 1..3 {
        shell
            .ok(&format!("blockdb prove orders o-1 -o {round}.receipt && blockdb backup b{round}"));
        shell.ok(&format!("mv data d{round} && blockdb restore b{round}"));
        shell.ok(&format!("cp -r d{round}/global_metadata/keys data/global_metadata/keys"));
    }
    shell.ok("blockdb key rotate --overlap-days 0");
    shell.ok("blockdb key revoke $(blockdb key list | head -n 1 | cut -f 2) > keys");
    shell.ok("blockdb check 1.receipt --verifier-key keys && blockdb check 2.receipt --verifier-key keys");
    // The thief of the key continues the first log.
    shell.ok("blockdb --db d1 insert orders --key o-2 '{}' && blockdb --db d1 prove orders o-2 -o forged");
    assert_eq!(shell.run("blockdb check forged --verifier-key keys").status, 3);
}

#[test]
fn published_checkpoints_cover_the_audit_log_and_raise_no_alarm_after_a_kill() {
    let shell = Shell::new();
    shell.ok("blockdb create orders && blockdb insert orders '{}' && mkdir audit");
    let token = shell.ok("blockdb token create all --role admin --role writer --role auditor");
    shell.write("token", token);
    for copy in ["cp -r data old", "true"] {
        let server = ServerProcess::start_with(&shell.path(""), &["--auth"]);
        let remote = format!("BLOCKDB_TOKEN=token blockdb --db {}", server.url);
        shell.ok(&format!("{remote} insert orders '{{}}' && {remote} create c{}", copy.len()));
        for name in ["orders", "_audit"] {
            let note = shell.ok(&format!("{remote} checkpoint {name}"));
            let checkpoint = Checkpoint::parse_text(Note::parse(&note).unwrap().text()).unwrap();
            let file = shell.path("audit").join(blockdb_storage::name_of(&checkpoint));
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, note).unwrap();
        }
        // Dropping it kills the process.
        drop(server);
        let told = shell.ok("blockdb verify --against audit");
        assert!(!told.contains("dropped"), "{told}");
        shell.ok(copy);
    }
    shell.ok("rm -r audit/*/*/orders");
    let ran = shell.run("blockdb --db old verify --against audit");
    assert!(ran.status == 3 && ran.stderr.contains("\"_audit\""), "{ran:?}");
    assert!(ran.stdout.contains("NOT CLEAN"), "{ran:?}");
}

#[test]
fn a_witness_reads_its_file_of_logs_in_utf_16_and_names_a_mixed_one() {
    let Watched { shell, witness, .. } = Watched::new();
    let wide = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    drop(witness);
    let logs = String::from_utf8(shell.read("logs.txt")).unwrap();
    shell.write("mixed.txt", [logs.clone().into_bytes(), wide("accept a/b/c~2\r\n")].concat());
    let ran = shell.run("blockdb witness serve witness --logs mixed.txt --listen 127.0.0.1:0");
    assert!(ran.status == 2 && ran.stderr.contains("UTF-16"), "{ran:?}");
    shell.write("logs.txt", wide(&format!("\u{FEFF}{}", logs.replace('\n', "\r\n"))));
    start(&shell);
}

#[test]
fn a_monitor_keeps_a_copy_with_lost_records_and_asks_for_a_new_one() {
    let watched = Watched::new();
    assert_eq!(watched.monitor("--copy copy").status, 0);
    watched.restore("backup");
    let origin = watched.origin();
    let watched = watched.add_line(&format!("accept {}", origin.replace("/orders~", "/*~")));
    // The new log is as long as the copy, and then longer.
    for forged in [2..2, 2..5] {
        watched.insert_forged(forged);
        let ran = watched.monitor("--copy copy");
        assert!(ran.status == 1 && ran.stderr.contains("name another folder"), "{ran:?}");
        assert!(ran.stderr.contains("1 logs are verified"), "{ran:?}");
    }
    assert_eq!(watched.monitor("--copy second").status, 0);
    for (copy, cents) in [("copy", "100"), ("second", "999999")] {
        let get = format!(
            "blockdb --db {copy}-db restore {copy} && blockdb --db {copy}-db get orders o-2"
        );
        assert!(watched.shell.ok(&get).contains(cents), "{copy}");
    }
}

#[test]
fn required_witnesses_expose_a_refused_history_to_readers_that_remember_nothing() {
    let watched = Watched::new();
    let keys = String::from_utf8(watched.shell.read("auditor.key")).unwrap() + "witnesses 1\n";
    let read = |key: &str| {
        let db = Options::new().verifier_key(&keys).open(watched.shell.path("data")).unwrap();
        let orders = db.collection("orders");
        let scanned = orders.scan_verified(None, None).map(Iterator::count);
        (orders.get_verified(key).map(drop).map_err(|error| error.code()), scanned.ok())
    };
    assert_eq!(read("o-2"), (Ok(()), Some(2)));
    assert_eq!(watched.verify("--witnesses 1").status, 0);
    let says_signed = |ran: &Ran| ran.stdout.contains("\tproven: the required witnesses");
    let ran = watched.monitor("--witnesses 1");
    assert!(ran.status == 0 && says_signed(&ran), "{ran:?}");
    watched.insert_forged(3..4);
    assert_eq!(read("o-3"), (Err(Code::Unverified), Some(2)));

    watched.shell.ok("mv data original && mv old data && mv seen forgotten");
    watched.insert_forged(2..3);
    assert_eq!(watched.shell.run(&watched.ask).status, 3);
    assert_eq!(read("o-2"), (Err(Code::Unverified), None));
    let ran = watched.verify("");
    assert!(ran.status == 0 && ran.stdout.contains("add --witnesses 1"), "{ran:?}");
    for ran in [watched.verify("--witnesses 1"), watched.monitor("--witnesses 1")] {
        assert!(ran.status == 1 && ran.stderr.contains("refuse this history"), "{ran:?}");
        assert!(!says_signed(&ran), "{ran:?}");
    }
    assert_eq!(watched.verify("--witnesses 2").status, 2);
}

#[test]
fn a_witness_logs_the_signed_checkpoint_of_a_log_that_was_rolled_back() {
    let watched = Watched::new();
    watched.shell.ok("mv data original && mv old data");
    let older = watched.shell.ok("blockdb checkpoint orders");
    assert_eq!(watched.shell.run(&watched.ask).status, 3);
    let log = watched.witness.log_after_kill();
    let root = older.lines().nth(2).unwrap();
    assert!(log.contains("smaller than the cosigned one") && log.contains(root), "{log}");
}

#[test]
fn a_server_whose_witness_has_signed_another_history_raises_a_critical_alert() {
    let watched = Watched::new();
    watched.shell.ok("mv data original && mv old data");
    let witness = watched.ask.split('\'').nth(1).unwrap();
    let config = format!("[health]\ninterval_ms = 1000\n[witness]\nwitnesses = [{witness:?}]\n");
    watched.shell.write("config.toml", config);
    let server = ServerProcess::start_with(&watched.shell.path(""), &["--config", "config.toml"]);
    let alert = wait::until_ok("the server logs the alert", || {
        let log = server.startup_log.clone() + &server.log();
        log.lines().find(|line| line.contains("other_history")).map(str::to_owned).ok_or(log)
    });
    assert!(alert.contains("critical") && alert.contains("serve the newest one"), "{alert}");
}

#[test]
fn a_monitor_announces_a_key_rotation_and_names_it_in_the_alarm() {
    let watched = Watched::new();
    assert!(!watched.monitor("").stderr.contains("rotation"));
    watched.shell.ok("blockdb key rotate --overlap-days 30");
    watched.insert_forged(3..4);
    let ran = watched.monitor("");
    assert!(ran.status == 0 && ran.stderr.contains("key rotation"), "{ran:?}");
    watched.shell.ok("blockdb key rotate --overlap-days 0");
    watched.insert_forged(4..5);
    let ran = watched.monitor("");
    assert!(ran.status == 3 && ran.stderr.contains("rotated the signing key"), "{ran:?}");
}

#[test]
fn one_command_prints_the_keys_of_all_logs() {
    let shell = Shell::new();
    shell.ok("blockdb create orders && blockdb create refunds");
    let lines = shell.ok("blockdb verifier-key --collection '*'");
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
    let logs = blockdb_audit::witness::AcceptedLogs::parse(&lines.join("\n")).unwrap();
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
            (verified.is_ok(), !logs.keys(&origin).is_empty()),
            (is_covered, is_covered),
            "{log}"
        );
    }
}

#[test]
fn a_program_accepts_the_next_log_only_of_a_collection_that_it_has_dropped_itself() {
    let shell = Shell::new();
    shell.ok("blockdb create orders && blockdb verifier-key > auditor.key");
    let keys = shell.path("auditor.key");
    let open = || {
        let options = Options::new().verifier_key(keys.to_str().unwrap());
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

    shell.ok("blockdb drop orders --yes && blockdb create orders");
    assert_eq!(read(&open()), Err(Code::IntegrityViolation));
}

#[test]
fn an_auditor_who_saw_the_second_history_first_does_not_accept_the_original() {
    let watched = Watched::new();
    watched.shell.ok("mv receipt genuine && mv state forgotten");
    watched.restore("backup");
    watched.insert_forged(2..3);
    assert_eq!(watched.check("o-2", "").status, 0);
    let ran = watched.shell.run("blockdb check genuine --verifier-key auditor.key --state state");
    assert!(ran.status == 1 && ran.stderr.contains("no consistency proof"), "{ran:?}");
}

#[test]
fn a_second_history_of_a_reserved_log_is_not_called_witnessed() {
    let watched = Watched::new();
    let shell = &watched.shell;
    let ask = &watched.ask;
    shell.ok(&format!("{ask} && cp -r data snapshot"));
    let ran = watched.verify("--witnesses 1");
    assert!(ran.status == 0 && !ran.stdout.contains("second history"), "{ran:?}");

    shell.ok(&format!("blockdb create refunds && {ask}"));
    shell.ok("rm -r data && mv snapshot data && blockdb create decoy");
    let asked = shell.ok(ask);
    assert!(asked.lines().any(|it| it.starts_with("_system") && !it.ends_with("\tsigned")));
    let ran = watched.verify("--witnesses 1");
    assert!(ran.stdout.contains("reserved log \"_system\""), "{ran:?}");
    assert_eq!(watched.verify("_system --witnesses 1").status, 1);
    let ran = watched.monitor("--witnesses 1");
    assert!(ran.stdout.contains("can hide collections"), "{ran:?}");
}

#[test]
fn published_checkpoints_that_were_not_compared_are_in_the_verdict() {
    let watched = Watched::new();
    watched.shell.ok("blockdb drop orders --purge --yes && blockdb create other");
    watched.publish_log("other");
    let ran = watched.verify("--against audit");
    assert!(ran.stdout.contains("warning: not compared: "), "{ran:?}");
}
