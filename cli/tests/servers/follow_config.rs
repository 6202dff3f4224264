//! The section `[follow]` of a server and of a cluster, with a real PostgreSQL.
#![cfg(unix)]
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests wait for real processes")]

use blockdb::Db;
use blockdb_test_support::postgres::PostgresServer as Postgres;
use blockdb_test_support::process::Signal;
use blockdb_test_support::server::ServerProcess;
use serde_json::Value;

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

const CREATE_TABLES_SQL: &str =
    "CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE payments (id int PRIMARY KEY);
    INSERT INTO orders VALUES (0); INSERT INTO payments VALUES (0)";

#[test]
fn an_address_with_a_password_and_a_wrong_section_are_refused() {
    let shell = Shell::new();
    let print_config = |section: &str| {
        shell.write("blockdb.toml", format!("[follow]\n{section}"));
        shell.run("blockdb serve --config blockdb.toml --print-config")
    };
    let address_without_password = "address = \"postgres://audit@db/shop?sslmode=require\"";
    assert!(
        print_config(&format!("{address_without_password}\ntables = ['orders']"))
            .stdout
            .contains(address_without_password)
    );
    for address in ["postgres://audit:s3cret@db/shop", "user=audit password=s3cret host=db"] {
        let output = print_config(&format!("address = '{address}'\ntables = ['orders']"));
        assert!(
            output.status == 2
                && output.stderr.contains("PGPASSWORD")
                && !output.stderr.contains("s3cret"),
            "{output:?}"
        );
    }
    for (section, expected_text) in
        [("tables = ['orders']", "follow.address"), (address_without_password, "no table")]
    {
        let output = print_config(section);
        assert!(output.status == 2 && output.stderr.contains(expected_text), "{output:?}");
    }
}

#[test]
fn a_recovered_or_invited_node_gets_the_address() {
    let shell = Shell::new();
    shell.run_ok("blockdb init shop");
    let read = |name: &str| std::fs::read_to_string(shell.path(name)).unwrap();
    let section = "[follow]\naddress = 'postgres://audit@127.0.0.1:1/shop'\ntables = ['orders']";
    shell.write("shop/blockdb.toml", format!("{}\n{section}\n", read("shop/blockdb.toml")));
    shell.run_ok("blockdb --db shop backup copy");
    shell.run_ok("blockdb --db again restore copy --recovery shop/recovery --replace");
    shell.run_ok("blockdb --db shop cluster invite 127.0.0.1:7430");
    for name in ["again/blockdb.toml", "shop/127.0.0.1-7430.invitation"] {
        assert!(read(name).contains("postgres://audit@127.0.0.1:1/shop"), "{name}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_server_reports_its_source_and_raises_an_alert_until_the_cause_is_removed() {
    let postgres = Postgres::start();
    postgres.psql(CREATE_TABLES_SQL);
    let shell = Shell::new();
    let configure = |table: &str| {
        let source = format!("address = '{}'\ntables = ['{table}']", postgres.url());
        shell.write("blockdb.toml", format!("[health]\ninterval_ms = 200\n[follow]\n{source}"));
    };
    configure("ordres");
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "blockdb.toml"]);
    let wait_for_text =
        |path: &str, text: &str| shell.wait_for_response(&format!("{}{path}", server.url), text);
    assert!(
        wait_for_text("/health/ready", r#""alert":"source""#).contains("ordres does not exist")
    );
    wait_for_text("/metrics", "blockdb_source_following{source=\"blockdb_postgres\"} 0");

    configure("orders");
    server.signal(Signal::HUP);
    wait_for_text("/health/sources", r#""state":"following""#);
    postgres.psql("INSERT INTO orders VALUES (1)");
    let state: Value =
        serde_json::from_str(&wait_for_text("/health/sources", r#""changes":1"#)).unwrap();
    let source = &state["sources"][0];
    assert!(source["delay_seconds"].is_number() && source["retained_bytes"].is_u64(), "{source}");
    wait_for_text("/metrics", "blockdb_source_changes_total{source=\"blockdb_postgres\"} 1");
    wait_for_text("/metrics", "blockdb_alert{alert=\"source\",severity=\"warning\"} 0");
    assert!(server.terminate().success());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_monitor_accepts_the_follower_and_reports_a_record_of_another_writer() {
    let postgres = Postgres::start();
    postgres.psql(CREATE_TABLES_SQL);
    let shell = Shell::new();
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let url = &server.url;
    let follow = format!("--db {url} follow {} --tables orders", postgres.url());
    let follower = ServerProcess::spawn(shell.blockdb_command(&follow));
    shell.wait_for_response(&format!("{url}/v1/collections/orders/records/0"), "_change");
    postgres.psql("INSERT INTO orders VALUES (1)");
    shell.wait_for_response(&format!("{url}/v1/collections/orders/records/1"), "_change");
    assert!(follower.terminate().success());
    let db = Db::connect(url).unwrap();
    shell.write("log.key", db.verifier_key().unwrap());
    let monitor_command = format!("blockdb monitor {url} --verifier-key log.key --once --folder");
    shell.run_ok(&format!("{monitor_command} earlier"));

    // The engine accepts a transaction that revises the position.
    let follower_state_collection = "postgres.blockdb_postgres";
    let position = db.collection(follower_state_collection).get("position").unwrap().unwrap();
    let mut writes = blockdb::OperationList::default();
    writes.put("orders", "2", blockdb::doc! { "id": 2 }, None);
    writes.put(follower_state_collection, "position", position.document, None);
    db.run(&writes, Default::default()).unwrap();

    // The earlier monitor reads only the new leaves, so it must remember the owner.
    for folder in ["earlier", "new"] {
        let output = shell.run(&format!("{monitor_command} {folder}"));
        assert_eq!(output.status, 3, "{output:?}");
        assert!(
            format!("{output:?}").contains("a record that the follower has not written"),
            "{output:?}"
        );
    }
    assert!(server.terminate().success());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn another_node_continues_when_the_leader_is_killed_also_with_several_groups() {
    let postgres = Postgres::start();
    postgres.psql(CREATE_TABLES_SQL);
    let shell = Shell::new();
    let mut cluster = Cluster::create(&shell.path(""), |_| {});
    cluster.env_variables = vec![
        ("BLOCKDB_FOLLOW_ADDRESS", postgres.url()),
        ("BLOCKDB_FOLLOW_TABLES", "orders,payments".to_owned()),
    ];
    cluster.start_all();
    let blockdb_command = format!("blockdb --db {}", cluster.urls());
    let write = |id: u32| {
        let insert = |table| format!("INSERT INTO {table} VALUES ({id});");
        postgres.psql(&format!("BEGIN; {} {} COMMIT", insert("orders"), insert("payments")));
    };
    let wait_until_stored = |cluster: &Cluster, id: u32| {
        let url = cluster.url(cluster.leader());
        shell.wait_for_response(&format!("{url}/v1/collections/payments/records/{id}"), "_change");
    };
    wait_until_stored(&cluster, 0);

    let leader = cluster.leader();
    shell.wait_for_response(&format!("{}/health/sources", cluster.url(leader % 3 + 1)), "standby");
    write(1);
    cluster.kill(leader);
    write(2);
    wait_until_stored(&cluster, 2);
    cluster.start_node(leader);

    shell.run_ok(&format!("{blockdb_command} cluster add-groups 1"));
    write(3);
    shell.run_ok(&format!("{blockdb_command} cluster move payments --to 1"));
    write(4);
    wait_until_stored(&cluster, 4);

    // A new column with a default makes the follower read the collection of the other group.
    let leader = cluster.leader();
    cluster.kill(leader);
    write(5);
    postgres.psql("ALTER TABLE payments ADD currency text DEFAULT 'EUR'");
    let url = cluster.url(cluster.leader());
    shell.wait_for_response(&format!("{url}/v1/collections/payments/records/5"), "EUR");
    cluster.start_node(leader);

    let db = Db::connect(&cluster.urls()).unwrap();
    for (table, revision) in [("orders", 1), ("payments", 2)] {
        let records = db.collection(table).scan(..).all().unwrap();
        let revisions: Vec<_> = records.iter().map(|record| record.revision).collect();
        assert_eq!(revisions, [revision; 6], "{table}: {}", cluster.logs());
    }
    shell.run_ok(&format!("{blockdb_command} compare {}", postgres.url()));

    // The collection with the follower's state and the followed collection are in different groups.
    let payments = db.collection("payments");
    let refusal = payments.put("0", blockdb::doc! {}, None).unwrap_err();
    assert_eq!(refusal.code(), blockdb::Code::PermissionDenied);
    assert!(payments.warnings_between(None, None).unwrap().iter().any(|it| it.code == "migration"));
    let future_read_url =
        format!("{url}/v1/collections/payments/records/0?as_of=2100-01-01T00:00:00Z -i");
    shell.wait_for_response(&future_read_url, r#""code":"follower_behind""#);
    shell.run_ok(&format!(
        "{blockdb_command} evidence payments --since 2020-01-01 -o payments.html && {blockdb_command} verify"
    ));
}
