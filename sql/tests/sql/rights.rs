//! Rights, tenants and the audit log hold, and nothing can be changed.

use crate::site::{Site, reason, refusal, rows};

/// The names in all catalogues, which must agree.
fn listed(client: &mut postgres::Client) -> Vec<String> {
    let names = rows(client, "select table_name from information_schema.tables order by 1");
    assert_eq!(rows(client, "select relname from pg_class order by 1"), names);
    assert_eq!(rows(client, "select tablename from pg_catalog.pg_tables order by 1"), names);
    names
}

/// The fields in all catalogues, which must agree.
fn fields(client: &mut postgres::Client) -> Vec<String> {
    let query =
        "select column_name from information_schema.columns where column_name !~ '^_' order by 1";
    let names = rows(client, query);
    assert_eq!(
        rows(client, "select attname from pg_attribute where attname !~ '^_' order by 1"),
        names
    );
    names
}

#[test]
fn a_token_sees_only_its_tenant_or_its_collections() {
    let site = Site::new();
    site.admin("tenant set acme");
    site.admin("tenant set zeta");
    site.fill("acme.orders", &[r#"{"acme_field": 1}"#]);
    site.fill("zeta.orders", &[r#"{"zeta_field": 2}"#]);
    site.fill("notes", &[r#"{"note": 3}"#]);
    let (port, mut all) = site.client(&[]);
    // What one connection has seen must not reach another one.
    assert_eq!(listed(&mut all), ["acme.orders", "events", "notes", "zeta.orders"]);
    assert!(fields(&mut all).contains(&"zeta_field".to_owned()));

    for (token, table, field) in [
        ("acme --tenant acme --role reader", "acme.orders", "acme_field"),
        ("notes --role reader --on notes", "notes", "note"),
    ] {
        let mut client = port.connect(&site.token(token)).unwrap();
        assert_eq!(listed(&mut client), [table]);
        assert_eq!(fields(&mut client), [field]);
        assert_eq!(rows(&mut client, &format!("select count({field}) from {table}")), ["1"]);
        // A collection of others looks like one that does not exist.
        let (hidden, missing) = ("select * from \"zeta.orders\"", "select * from \"zeta.others\"");
        let (state, message) = reason(client.simple_query(hidden));
        assert!(state == "42501" || state == "42P01", "{state}");
        assert_eq!(refusal(&mut client, missing, &state), message.replace("orders", "others"));
        refusal(&mut client, "explain select * from events", &state);
        refusal(&mut client, "select * from _audit", &state);
    }

    let mut operator = port.connect(&site.token("operator --role operator")).unwrap();
    assert_eq!(fields(&mut operator), [""; 0]);
    refusal(&mut operator, "select count(*) from events", "42501");
}

#[test]
fn only_a_valid_token_is_a_password() {
    let site = Site::new();
    let (port, mut client) = site.client(&[]);
    let prepared = client.prepare("select count(*) from events").unwrap();
    assert_eq!(client.query_one(&prepared, &[]).unwrap().get::<_, i64>(0), 5);
    for password in ["", "secret", "eyJhbGciOiJub25lIn0.e30.", "data/global_metadata/admin.token"] {
        assert_eq!(reason(port.connect(password)).0, "28P01", "{password}");
    }

    site.admin("token revoke reader");
    assert_eq!(reason(client.query(&prepared, &[])).0, "28000");
    for table in ["events", "pg_class", "pg_attribute", "information_schema.columns"] {
        refusal(&mut client, &format!("select * from {table}"), "28000");
    }
    assert_eq!(reason(port.connect(&site.reader)).0, "28P01");
}

#[test]
fn an_open_result_has_no_further_rows_after_its_token_is_revoked() {
    let site = Site::new();
    let (port, mut client) = site.client(&[]);
    let query = "select _key from events order by upper(_key)";
    rows(&mut client, &format!("declare keys cursor with hold for {query}"));
    assert_eq!(rows(&mut client, "fetch 1 from keys"), ["k0"]);
    let mut other = port.connect(&site.reader).unwrap();
    let mut transaction = other.transaction().unwrap();
    let portal = transaction.bind(query, &[]).unwrap();
    for _ in 0..2 {
        assert_eq!(transaction.query_portal(&portal, 1).unwrap().len(), 1);
    }

    site.admin("token revoke reader");
    refusal(&mut client, "fetch 1 from keys", "28000");
    assert_eq!(reason(transaction.query_portal(&portal, 1)).0, "28000");
}

#[test]
fn the_port_has_no_token_of_its_own_and_insists_on_tls() {
    let site = Site::new();
    let mut with_token = site.sql();
    with_token.env("BLOCKDB_TOKEN", &site.reader).args(["--listen", "127.0.0.1:0"]);
    assert_eq!(with_token.output().unwrap().status.code(), Some(2));

    let (state, message) = reason(site.port(&["--certs", "certs"]).connect(&site.reader));
    assert!(state == "28000" && message.contains("requires TLS"), "{state} {message}");
}

#[test]
fn the_audit_log_names_the_token_and_can_be_queried() {
    let site = Site::new();
    site.fill("payroll", &[r#"{"salary": 1}"#]);
    let (port, mut client) = site.client(&[]);
    let mut auditor = port.connect(&site.token("auditor --role auditor")).unwrap();
    let reads =
        "select count(*) > 0 from _audit where user = 'reader' and _document like '%payroll%'";
    listed(&mut client);
    assert_eq!(rows(&mut auditor, reads), ["f"], "listing the tables reads no records");
    rows(&mut client, "select salary from payroll");
    assert_eq!(rows(&mut auditor, reads), ["t"]);
    assert!(listed(&mut auditor).contains(&"_audit".to_owned()));
}

#[test]
fn nothing_can_be_changed_and_no_file_can_be_read() {
    let site = Site::new();
    std::fs::write(site.path("own.csv"), "a\n1\n").unwrap();
    let port = site.port(&[]);
    let mut client = port.connect(&site.token("all --role writer --role eraser")).unwrap();
    for statement in [
        "insert into events (cents) values (1)",
        "update events set cents = 0",
        "delete from events",
        "truncate events",
        "drop table events",
        "create table copy as select * from events",
        "create view copy as select 1",
        "select * into copy from events",
        "select * into copy from events union select * from events",
        "select * from events for update",
        "with gone as (delete from events returning *) select * from gone",
        "explain analyze insert into events (cents) values (1)",
        "copy events to 'out.csv'",
        "copy events from 'own.csv'",
        "create external table own (a int) stored as textfile location 'own.csv'",
        "select 1; drop table events",
    ] {
        refusal(&mut client, statement, "25006");
        assert!(client.prepare(statement).is_err(), "{statement}");
    }
    let path = site.path("own.csv").display().to_string();
    for table in
        ["'own.csv'", "\"own.csv\"", "own.csv", &format!("'{path}'"), &format!("'file://{path}'")]
    {
        refusal(&mut client, &format!("select * from {table}"), "42P01");
    }
    assert!(client.simple_query("select * from read_csv('own.csv')").is_err());
    refusal(&mut client, "set datafusion.catalog.information_schema = true", "42704");
    assert!(!site.path("out.csv").exists());
    assert_eq!(rows(&mut client, "select count(*), sum(cents) from events"), ["5|2350"]);
}
