//! `follow` and `compare` as processes, with a real PostgreSQL. `BLOCKDB_KILLS=50` kills each side fifty times.
#![cfg(unix)]
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests wait for real processes")]

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::process::Stdio;
use std::time::Duration;

use blockdb_test_support::postgres::PostgresServer as Postgres;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};
use serde_json::Value;

use crate::shell::{Shell, golden};

const GUIDE: &str = include_str!("../../../docs/guides/postgres.md");
const GUIDE_URL: &str = "postgres://audit@localhost/shop";
const PASSWORD: &str = "correct-horse";

/// The transaction of `pgbench` with few accounts, so that the snapshot is short.
const TRANSFER_SCRIPT: &str = "\\set aid random(1, 300)\n\\set tid random(1, 10)\n\\set delta random(1, 5000)\n\
    BEGIN;\n\
    UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid;\n\
    UPDATE pgbench_tellers SET tbalance = tbalance + :delta WHERE tid = :tid;\n\
    UPDATE pgbench_branches SET bbalance = bbalance + :delta WHERE bid = 1;\n\
    INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES (:tid, 1, :aid, :delta, now());\n\
    END;\n";
const TABLES: [&str; 4] =
    ["pgbench_accounts", "pgbench_tellers", "pgbench_branches", "pgbench_history"];

/// Starts the command. Its messages are added to the file `log`.
fn spawn_logged(shell: &Shell, arguments: &str) -> ServerProcess {
    let log = OpenOptions::new().create(true).append(true).open(shell.path("log")).unwrap();
    let mut command = shell.blockdb_command(arguments);
    command.stderr(log);
    ServerProcess::spawn(command)
}

fn read_log(shell: &Shell) -> String {
    fs::read_to_string(shell.path("log")).unwrap()
}

/// Waits for a condition, and fails at once if a command of [`spawn_logged`] logs an error.
#[track_caller]
fn wait_without_error(shell: &Shell, description: &str, mut condition: impl FnMut() -> bool) {
    wait::until_ok(description, || {
        if condition() {
            return Ok(());
        }
        let log = read_log(shell);
        assert!(!log.contains("error:"), "{log}");
        Err(log)
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_example_of_the_guide_works_and_shows_no_password() {
    let mut postgres = Postgres::start();
    postgres.psql(&format!(
        "CREATE ROLE audit LOGIN REPLICATION PASSWORD '{PASSWORD}'; CREATE DATABASE shop OWNER audit;\n\\c shop audit\n\
         CREATE TABLE orders (id int PRIMARY KEY, total numeric); CREATE TABLE payments (id int PRIMARY KEY);
         INSERT INTO orders VALUES (42, 10.50)"
    ));
    postgres.set_auth_rules(&["host all all 127.0.0.1/32 scram-sha-256"]);
    postgres.restart();
    let shell = Shell::new();
    let url = postgres.url_for_user_and_database(&format!("audit:{PASSWORD}"), "shop");
    let commands = GUIDE.lines().filter_map(|line| line.strip_prefix("$ blockdb "));
    let commands: Vec<String> = commands.map(|line| line.replace(GUIDE_URL, &url)).collect();
    let [follow_command, history_command, compare_command, ..] = commands.as_slice() else {
        panic!("{commands:?}")
    };

    let refusal = shell.run(&format!("blockdb follow {url} --tables order,payment"));
    assert_eq!(
        (refusal.status, refusal.stderr.matches("problem: ").count()),
        (1, 2),
        "{refusal:?}"
    );
    let denied = shell
        .run(&format!("blockdb follow {} --tables orders", url.replace(PASSWORD, "wrong-horse")));
    assert!(denied.status == 1 && !shell.path("data").exists(), "{denied:?}");

    let extra_argument_output = shell.run(&format!("blockdb follow {url} {url} --tables orders"));
    assert!(
        extra_argument_output.stderr.contains("unexpected argument"),
        "{extra_argument_output:?}"
    );

    let follower = spawn_logged(&shell, follow_command);
    wait_without_error(&shell, "the follower has started", || {
        read_log(&shell).contains("following")
    });
    postgres.psql("\\c shop\nUPDATE orders SET total = 12.50");
    wait_without_error(&shell, "the history has the update", || {
        shell.run_ok(&format!("blockdb {history_command}")).contains("12.50")
    });
    assert_eq!(
        shell.run_ok(&format!("blockdb {compare_command}")),
        "tables: 2, rows: 1, differences: 0\n"
    );
    assert!(shell.run("blockdb put orders 42 '{}'").stderr.contains("only follow writes to it"));

    // A program that imitates the follower makes a difference.
    assert!(follower.terminate().success());
    let position = shell.run_json("get postgres.blockdb_shop position", 0).remove(0);
    let writes = serde_json::json!([
        {"op": "put", "collection": "orders", "key": "42", "document": {"id": 42, "total": "25"}},
        {"op": "put", "collection": "postgres.blockdb_shop", "key": "position", "document": position["document"]},
    ]);
    shell.write("writes.json", writes.to_string());
    shell.run_ok("blockdb txn writes.json");
    let log_offset = read_log(&shell).len();
    let follower = spawn_logged(&shell, follow_command);
    wait_without_error(&shell, "it has started again", || {
        read_log(&shell)[log_offset..].contains("following")
    });
    let comparison = shell.run(&format!("blockdb {compare_command}"));
    assert_eq!(
        (comparison.status, comparison.stdout.lines().next()),
        (3, Some("changed orders 42: total")),
        "{comparison:?}"
    );
    let resync_follower = spawn_logged(&shell, &format!("follow {url} --resync"));
    // The asking one can get the slot while the other one connects again. Then it stores the differences itself.
    let has_taken_over = || {
        read_log(&shell).matches("another follower has the slot").count() > 1
            && shell.run(&format!("blockdb {compare_command}")).status == 0
    };
    wait_without_error(&shell, "the differences are stored", || {
        read_log(&shell).contains("has stored the differences") || has_taken_over()
    });
    shell.run_ok(&format!("blockdb {compare_command}"));
    assert!(resync_follower.terminate().success() && follower.terminate().success());

    let remove_output = shell.run_ok(&format!("blockdb follow {url} --remove"));
    assert_eq!(remove_output, "removed the slot and the publication blockdb_shop\n");
    let history_output = shell.run_ok("blockdb --output json history");
    for text in [
        refusal.stderr,
        denied.stderr,
        extra_argument_output.stderr,
        comparison.stderr,
        read_log(&shell),
        history_output,
    ] {
        assert!(!text.contains("horse"), "{text}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_history_of_an_earlier_build_continues_with_its_tables_and_excluded_columns() {
    for shell in golden::unpack("features", "followed/") {
        // The server of that history is gone, so the follower must notice a gap.
        let postgres = Postgres::start();
        postgres.psql(
            "CREATE TABLE users (id int PRIMARY KEY, name text, password text);
             INSERT INTO users VALUES (1, 'Ada', 'horse'), (2, 'Bea', 'horse'), (4, 'Dan', 'horse')",
        );
        let url = postgres.url();
        shell.run_ok("blockdb verify");
        let output = shell.run(&format!("blockdb follow {url} --tables users"));
        assert!(output.status == 1 && output.stderr.contains("another server"), "{output:?}");

        let follower = spawn_logged(&shell, &format!("follow {url} --resync"));
        wait_without_error(&shell, "the follower has started", || {
            read_log(&shell).contains("following")
        });
        postgres.psql("UPDATE users SET name = 'Ann' WHERE id = 1");
        wait_without_error(&shell, "the update is stored", || {
            shell.run_ok("blockdb get users 1").contains("Ann")
        });
        shell.run_ok(&format!("blockdb compare {url}"));
        assert!(follower.terminate().success());
        // The earlier build has stored five revisions. Only the new row, the update and both ends of the gap are added.
        let revisions = shell.run_ok("blockdb export users --after 0");
        assert!(revisions.lines().count() == 9 && !revisions.contains("horse"), "{revisions}");
        shell.run_ok("blockdb verify");

        // The coverage still begins with the first copy of the earlier build, and not with the new one.
        let note = shell.run("blockdb --output json count users --as-of 2020-01-01T00:00:00Z");
        let warning = &crate::shell::parse_json_lines(&note.stderr)[0]["warning"];
        let earlier_update = &shell.run_json("get users 2 --revision 2", 0)[0];
        assert_eq!(warning["code"], "before_history");
        assert!(warning["until"].as_str().unwrap() < earlier_update["timestamp"].as_str().unwrap());
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_transaction_of_pgbench_is_stored_once_and_whole_although_each_side_is_killed() {
    let mut postgres = Postgres::start();
    let kill_count: u64 = std::env::var("BLOCKDB_KILLS").map_or(2, |count| count.parse().unwrap());
    postgres.pgbench(&["-i", "-I", "dtp"]);
    postgres.psql(
        "ALTER TABLE pgbench_history ADD id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY;
         INSERT INTO pgbench_branches VALUES (1, 0); INSERT INTO pgbench_tellers SELECT generate_series(1, 10), 1, 0;
         INSERT INTO pgbench_accounts SELECT generate_series(1, 300), 1, 0",
    );
    let shell = Shell::new();
    let url = postgres.url();
    shell.write("transfer.sql", TRANSFER_SCRIPT);
    let start_pgbench = |postgres: &Postgres| {
        let mut command = postgres.command("pgbench");
        command
            .args(["-n", "-c", "2", "-R", "200", "-T", "600", "-f"])
            .arg(shell.path("transfer.sql"));
        command.stdout(Stdio::null()).stderr(Stdio::null());
        ServerProcess::spawn(command)
    };
    let follow_command = format!("follow {url} --tables {}", TABLES.join(","));
    // Waits for a commit of the follower, and then for a time that moves the kill in each round.
    let await_progress = |postgres: &Postgres, round: u64| {
        let current_lsn = postgres.psql("SELECT pg_current_wal_lsn()");
        let query = format!(
            "SELECT bool_or(confirmed_flush_lsn > '{current_lsn}') FROM pg_replication_slots WHERE active"
        );
        wait_without_error(&shell, "the follower confirms a commit", || {
            postgres.psql(&query) == "t"
        });
        wait::let_time_pass(Duration::from_millis(round * 37 % 100));
    };

    // The follower has the folder, so its kill is also one of the database.
    let mut pgbench = start_pgbench(&postgres);
    let mut follower = spawn_logged(&shell, &follow_command);
    for round in 0..kill_count {
        await_progress(&postgres, round);
        follower.kill();
        follower = spawn_logged(&shell, &follow_command);
        await_progress(&postgres, round + 1);
        postgres.kill();
        pgbench.kill();
        postgres.restart();
        pgbench = start_pgbench(&postgres);
    }
    follower.kill();

    // Two followers write to a server.
    let address = ports::reserve_address();
    let mut server = ServerProcess::start(&shell.path(""), &address);
    let db_option = format!("--db {}", server.url);
    let followers =
        [(); 2].map(|()| spawn_logged(&shell, &format!("{db_option} {follow_command}")));
    wait_without_error(&shell, "one follower is the standby", || {
        read_log(&shell).contains("another follower")
    });
    for round in 0..kill_count {
        await_progress(&postgres, round);
        server.kill();
        server = ServerProcess::start(&shell.path(""), &address);
    }
    assert_eq!(shell.run_json(&format!("{db_option} compare {url}"), 0)[0]["pending"], 0);
    pgbench.kill();
    wait_without_error(&shell, "the sessions of pgbench have ended", || {
        postgres.psql("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'")
            == "0"
    });
    assert_eq!(shell.run_json(&format!("{db_option} compare {url}"), 0)[0]["pending"], 0);
    followers.into_iter().for_each(|follower| assert!(follower.terminate().success()));

    // Each transaction has one revision in each table, and all of them are in one commit.
    let mut transactions = BTreeMap::<String, Vec<(&str, Value)>>::new();
    let mut snapshot_rows = 0;
    for table in TABLES {
        for record in shell.run_json(&format!("{db_option} history {table}"), 0) {
            match &record["document"]["_change"]["transaction"] {
                Value::Null => snapshot_rows += usize::from(table == "pgbench_history"),
                id => transactions
                    .entry(id.to_string())
                    .or_default()
                    .push((table, record["transaction"].clone())),
            }
        }
    }
    for (id, revisions) in &transactions {
        assert_eq!(
            *revisions,
            TABLES.map(|table| (table, revisions[0].1.clone())),
            "transaction {id}"
        );
    }
    assert!(!transactions.is_empty());
    assert_eq!(
        (snapshot_rows + transactions.len()).to_string(),
        postgres.psql("SELECT count(*) FROM pgbench_history")
    );
    assert!(!read_log(&shell).contains("gap"), "{}", read_log(&shell));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn reads_use_the_times_and_users_of_postgresql_and_notes_name_what_can_be_missing() {
    let postgres = Postgres::start();
    let shell = Shell::new();
    postgres.psql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)");
    let url = postgres.url();
    let follow_until_caught_up = |options: &str| {
        shell.write("log", "");
        let follower = spawn_logged(&shell, &format!("follow {url} {options}"));
        wait_without_error(&shell, "the follower has started", || {
            read_log(&shell).contains("following")
        });
        shell.run_ok(&format!("blockdb compare {url}"));
        assert!(follower.terminate().success());
        wait_without_error(&shell, "the slot is free", || {
            postgres.psql("SELECT count(*) FROM pg_replication_slots WHERE active") == "0"
        });
    };
    let postgres_now = || {
        postgres
            .psql(r#"SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#)
    };
    let update_and_get_time = |n: u32| {
        let author_message_sql = r#"pg_logical_emit_message(true, 'blockdb', '{"user": "grace"}')"#;
        postgres.psql(&format!("BEGIN; SELECT {author_message_sql}; UPDATE t SET n = {n}; COMMIT"));
        postgres_now()
    };
    let read_as_of =
        |time: &str| shell.run(&format!("blockdb --output json get t 1 --as-of {time}"));
    follow_until_caught_up("--tables t");
    let first_update_time = update_and_get_time(1);
    let second_update_time = update_and_get_time(2);
    assert!(read_as_of(&first_update_time).stderr.contains("stopped or behind"));
    let output = shell
        .run(&format!("blockdb history --since {first_update_time} --until {second_update_time}"));
    assert!(output.status == 0 && output.stderr.contains("stopped or behind"), "{output:?}");
    follow_until_caught_up("--tables t");
    let output = read_as_of(&first_update_time);
    assert!(output.stdout.contains(r#""n":1"#) && output.stderr.is_empty(), "{output:?}");
    let change = &shell
        .run_json(&format!("diff t --after {first_update_time} --until {second_update_time}"), 0)
        [0];
    assert_eq!(
        (&change["actor"], &change["fields"][0]["actor"]),
        (&"grace".into(), &"grace".into())
    );
    assert_eq!(change["fields"].as_array().unwrap().len(), 1, "{change}");

    for command in ["history", "history t", "history t 1", "find t --all-revisions"] {
        let found = shell.run_json(
            &format!("{command} --since {first_update_time} --until {second_update_time}"),
            0,
        );
        assert!(found.len() == 1 && found[0]["document"]["n"] == 2, "{command}: {found:?}");
    }
    assert_eq!(shell.run_ok(&format!("blockdb history --since {second_update_time}")), "");
    assert!(
        shell.run_ok(&format!("blockdb export t --as-of {first_update_time}")).contains(r#""n":1"#)
    );
    let evidence_result = shell.run_json(
        &format!(
            "evidence t --since {first_update_time} --until {second_update_time} -o late.html"
        ),
        0,
    );
    assert_eq!(evidence_result[0]["records"], 1);

    postgres.psql("SELECT pg_drop_replication_slot('blockdb_postgres')");
    let (time_in_gap, _) = (update_and_get_time(999), update_and_get_time(2));
    follow_until_caught_up("--resync");
    assert!(
        read_as_of(&time_in_gap).stderr.contains("t has a gap")
            && read_as_of(&first_update_time).stderr.is_empty()
    );
    let evidence_result = shell.run("blockdb evidence t --all-revisions --filter '{}' -o t.html");
    assert!(
        evidence_result.status == 0 && evidence_result.stderr.contains("t has a gap"),
        "{evidence_result:?}"
    );
    shell.write("key", shell.run_ok("blockdb verifier-key"));
    shell.run_ok(&format!(
        "blockdb evidence t --time '$time' --since {second_update_time} --until {time_in_gap} -o p.html"
    ));
    let check_output = shell.run("blockdb check p.html --verifier-key key");
    assert!(format!("{check_output:?}").contains("the collection has a gap"), "{check_output:?}");
    let export_output = shell.run("blockdb export --subject grace");
    assert!(
        export_output.stderr.contains("in t that name the person as their author: "),
        "{export_output:?}"
    );
    let erase_output = shell.run("blockdb erase t 1 --all-revisions --reason request --yes");
    assert!(
        erase_output.status == 0 && erase_output.stderr.contains("can bring the data back"),
        "{erase_output:?}"
    );
    let output = shell.run("blockdb history t 1");
    assert!(output.status == 4 && output.stderr.contains("are erased"), "{output:?}");
}

#[test]
fn each_read_of_a_time_before_the_history_warns_once() {
    for shell in [Shell::new(), Shell::with_server()] {
        shell.run_ok("blockdb create t --revisions");
        shell.run_ok("blockdb configure t ended_field=_change.ended time_field=_change.time");
        let change = r#"{"time":{"$timestamp":"2021-01-01T00:00:00Z"}}"#;
        shell.run_ok(&format!(r#"blockdb put t 1 '{{"n":1,"_change":{change}}}'"#));
        let period = "--since 2020-01-01 --until 2020-01-31";
        for read_command in [
            format!("find t {period}"),
            format!("count t {period}"),
            format!("search t word {period}"),
            format!("aggregate t --per day {period}"),
            format!("export t --time _change.time {period}"),
            "count t --query _change.time:2020-01".to_owned(),
            "export t --as-of 2020-01-01T00:00:00Z".to_owned(),
            r#"export t --as-of 2020-01-01T00:00:00Z --filter '{"n":1}'"#.to_owned(),
        ] {
            let output = shell.run(&format!("blockdb {read_command}"));
            let warnings = output.stderr.matches("only begins at").count();
            assert_eq!((output.status, warnings), (0, 1), "{read_command}: {output:?}");
        }
        let output = shell.run(r#"blockdb count t '{"n":1}'"#);
        assert_eq!(output.stderr, "");
    }
}

#[test]
fn an_earlier_state_warns_if_an_erased_revision_may_have_replaced_it() {
    let shell = Shell::new();
    shell.run_ok("blockdb create t --revisions && blockdb configure t ended_field=_change.ended");
    for day in 1..=3 {
        let change = format!(r#"{{"time":{{"$timestamp":"2020-01-0{day}T00:00:00Z"}}}}"#);
        shell.run_ok(&format!(r#"blockdb put t 1 '{{"_change":{change}}}'"#));
    }
    let warns = |day: u8| {
        let output = shell.run(&format!("blockdb get t 1 --as-of 2020-01-0{day}T12:00:00Z"));
        assert_eq!(output.status, 0, "{output:?}");
        output.stderr.contains("of t is erased")
    };
    assert!(!warns(2));
    shell.run_ok("blockdb erase t 1 --revision 2 --reason asked --yes");
    assert!(warns(2) && !warns(3));
}
