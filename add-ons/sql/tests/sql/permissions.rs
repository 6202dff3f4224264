//! Rights, tenants and the audit log hold, and nothing can be changed.

use crate::fixture::{ServerFixture, assert_query_fails, query_rows, sqlstate_and_message};

/// The names in all catalogues, which must agree.
fn list_tables(client: &mut postgres::Client) -> Vec<String> {
    let names = query_rows(client, "select table_name from information_schema.tables order by 1");
    assert_eq!(query_rows(client, "select relname from pg_class order by 1"), names);
    assert_eq!(query_rows(client, "select tablename from pg_catalog.pg_tables order by 1"), names);
    names
}

/// The fields in all catalogues, which must agree.
fn list_fields(client: &mut postgres::Client) -> Vec<String> {
    let query =
        "select column_name from information_schema.columns where column_name !~ '^_' order by 1";
    let names = query_rows(client, query);
    assert_eq!(
        query_rows(client, "select attname from pg_attribute where attname !~ '^_' order by 1"),
        names
    );
    names
}

#[test]
fn a_token_sees_only_its_tenant_or_its_collections() {
    let fixture = ServerFixture::new();
    fixture.run_as_admin("tenant set acme");
    fixture.run_as_admin("tenant set zeta");
    fixture.create_collection_with_documents("acme.orders", &[r#"{"acme_field": 1}"#]);
    fixture.create_collection_with_documents("zeta.orders", &[r#"{"zeta_field": 2}"#]);
    fixture.create_collection_with_documents("notes", &[r#"{"note": 3}"#]);
    let (listener, mut unrestricted_client) = fixture.start_listener_and_connect(&[]);
    // What one connection has seen must not reach another one.
    assert_eq!(
        list_tables(&mut unrestricted_client),
        ["acme.orders", "events", "notes", "zeta.orders"]
    );
    assert!(list_fields(&mut unrestricted_client).contains(&"zeta_field".to_owned()));

    for (token, table, field) in [
        ("acme --tenant acme --role reader", "acme.orders", "acme_field"),
        ("notes --role reader --on notes", "notes", "note"),
    ] {
        let mut client = listener.connect(&fixture.create_token(token)).unwrap();
        assert_eq!(list_tables(&mut client), [table]);
        assert_eq!(list_fields(&mut client), [field]);
        assert_eq!(query_rows(&mut client, &format!("select count({field}) from {table}")), ["1"]);
        // A collection of others looks like one that does not exist.
        let (hidden, missing) = ("select * from \"zeta.orders\"", "select * from \"zeta.others\"");
        let (sqlstate, message) = sqlstate_and_message(client.simple_query(hidden));
        assert!(sqlstate == "42501" || sqlstate == "42P01", "{sqlstate}");
        assert_eq!(
            assert_query_fails(&mut client, missing, &sqlstate),
            message.replace("orders", "others")
        );
        assert_query_fails(&mut client, "explain select * from events", &sqlstate);
        assert_query_fails(&mut client, "select * from _audit", &sqlstate);
    }

    let mut operator = listener.connect(&fixture.create_token("operator --role operator")).unwrap();
    assert_eq!(list_fields(&mut operator), [""; 0]);
    assert_query_fails(&mut operator, "select count(*) from events", "42501");
}

#[test]
fn only_a_valid_token_is_a_password() {
    let fixture = ServerFixture::new();
    let (listener, mut client) = fixture.start_listener_and_connect(&[]);
    let prepared = client.prepare("select count(*) from events").unwrap();
    assert_eq!(client.query_one(&prepared, &[]).unwrap().get::<_, i64>(0), 5);
    for password in ["", "secret", "eyJhbGciOiJub25lIn0.e30.", "data/global_metadata/admin.token"] {
        assert_eq!(sqlstate_and_message(listener.connect(password)).0, "28P01", "{password}");
    }

    fixture.run_as_admin("token revoke reader");
    assert_eq!(sqlstate_and_message(client.query(&prepared, &[])).0, "28000");
    for table in ["events", "pg_class", "pg_attribute", "information_schema.columns"] {
        assert_query_fails(&mut client, &format!("select * from {table}"), "28000");
    }
    assert_eq!(sqlstate_and_message(listener.connect(&fixture.reader_token)).0, "28P01");
}

#[test]
fn an_open_result_has_no_further_rows_after_its_token_is_revoked() {
    let fixture = ServerFixture::new();
    let (listener, mut client) = fixture.start_listener_and_connect(&[]);
    let query = "select _key from events order by upper(_key)";
    query_rows(&mut client, &format!("declare keys cursor with hold for {query}"));
    assert_eq!(query_rows(&mut client, "fetch 1 from keys"), ["k0"]);
    let mut other = listener.connect(&fixture.reader_token).unwrap();
    let mut transaction = other.transaction().unwrap();
    let portal = transaction.bind(query, &[]).unwrap();
    for _ in 0..2 {
        assert_eq!(transaction.query_portal(&portal, 1).unwrap().len(), 1);
    }

    fixture.run_as_admin("token revoke reader");
    assert_query_fails(&mut client, "fetch 1 from keys", "28000");
    assert_eq!(sqlstate_and_message(transaction.query_portal(&portal, 1)).0, "28000");
}

#[test]
fn the_listener_has_no_token_of_its_own_and_insists_on_tls() {
    let fixture = ServerFixture::new();
    let mut with_token = fixture.sql_command();
    with_token.env("BLOCKDB_TOKEN", &fixture.reader_token).args(["--listen", "127.0.0.1:0"]);
    assert_eq!(with_token.output().unwrap().status.code(), Some(2));

    let (sqlstate, message) = sqlstate_and_message(
        fixture.start_listener(&["--certs", "certs"]).connect(&fixture.reader_token),
    );
    assert!(sqlstate == "28000" && message.contains("requires TLS"), "{sqlstate} {message}");
}

#[test]
fn the_audit_log_names_the_token_and_can_be_queried() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents("payroll", &[r#"{"salary": 1}"#]);
    let (listener, mut client) = fixture.start_listener_and_connect(&[]);
    let mut auditor = listener.connect(&fixture.create_token("auditor --role auditor")).unwrap();
    let audited_reads_query =
        "select count(*) > 0 from _audit where user = 'reader' and _document like '%payroll%'";
    list_tables(&mut client);
    assert_eq!(
        query_rows(&mut auditor, audited_reads_query),
        ["f"],
        "listing the tables reads no records"
    );
    query_rows(&mut client, "select salary from payroll");
    assert_eq!(query_rows(&mut auditor, audited_reads_query), ["t"]);
    assert!(list_tables(&mut auditor).contains(&"_audit".to_owned()));
}

#[test]
fn nothing_can_be_changed_and_no_file_can_be_read() {
    let fixture = ServerFixture::new();
    std::fs::write(fixture.path("own.csv"), "a\n1\n").unwrap();
    let listener = fixture.start_listener(&[]);
    let mut client =
        listener.connect(&fixture.create_token("all --role writer --role eraser")).unwrap();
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
        assert_query_fails(&mut client, statement, "25006");
        assert!(client.prepare(statement).is_err(), "{statement}");
    }
    let path = fixture.path("own.csv").display().to_string();
    for table in
        ["'own.csv'", "\"own.csv\"", "own.csv", &format!("'{path}'"), &format!("'file://{path}'")]
    {
        assert_query_fails(&mut client, &format!("select * from {table}"), "42P01");
    }
    assert!(client.simple_query("select * from read_csv('own.csv')").is_err());
    assert_query_fails(&mut client, "set datafusion.catalog.information_schema = true", "42704");
    assert!(!fixture.path("out.csv").exists());
    assert_eq!(query_rows(&mut client, "select count(*), sum(cents) from events"), ["5|2350"]);
}
