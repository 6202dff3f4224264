//! Simple and extended queries, settings, transactions and error codes, as drivers use them.

use std::error::Error;
use std::time::{Duration, SystemTime};

use postgres::types::{FromSql, IsNull, ToSql, Type};

use crate::fixture::{ServerFixture, assert_query_fails, query_rows, sqlstate_and_message};
use crate::oracle::PostgresServer;

/// 2026-03-01T23:30:00Z, the time of the record `k1`.
fn k1_timestamp() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_772_407_800)
}

#[test]
fn parameters_and_results_have_their_types() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    query_rows(&mut client, "set time zone 'America/New_York'");
    let query = "select _key, cents, rate, rush, at, tags from events \
                 where cents > $1 and rate < $2 and rush = $3 and at = $4 and state = $5 limit $6";
    let row =
        client.query_one(query, &[&5_i64, &2.5, &false, &k1_timestamp(), &"paid", &1_i64]).unwrap();
    let values = (row.get(0), row.get(1), row.get(2), row.get(3), row.get(4), row.get(5));
    assert_eq!(values, ("k1", 800_i64, 1.5, false, k1_timestamp(), None::<&str>));

    let mut count = |query: &str, value: &(dyn ToSql + Sync), sql_type: Type| {
        let query = format!("select count(*) from events where {query}");
        client.query_typed(&query, &[(value, sql_type)]).unwrap()[0].get::<_, i64>(0)
    };
    assert_eq!(count("cents < $1", &300.5, Type::FLOAT8), 2, "the value is not rounded");
    assert_eq!(count("cents < $1", &301_i16, Type::INT2), 2);
    assert_eq!(count("cents = $1", &None::<i64>, Type::INT8), 0);
    assert_eq!(count("cents = any($1)", &vec![50_i32, 800], Type::INT4_ARRAY), 2);
    assert_eq!(count("user = $1", &"o'neil", Type::VARCHAR), 1);
    assert_eq!(count("user = $1", &"x' or '1' = '1", Type::TEXT), 0);
    assert_eq!(count("at < $1", &"2026-03-02T00:00:00Z", Type::TEXT), 2);

    let row =
        client.query_one("select $1, $2::int + 1, upper($3), null", &[&"a", &1, &"b"]).unwrap();
    let values = (row.get(0), row.get(1), row.get(2), row.get(3));
    assert_eq!(values, ("a", 2_i32, "B", None::<&str>));
}

/// A value of any type in the binary format.
#[derive(Debug, PartialEq)]
struct RawValue(Vec<u8>);

impl FromSql<'_> for RawValue {
    fn from_sql(_: &Type, bytes: &[u8]) -> Result<RawValue, Box<dyn Error + Sync + Send>> {
        Ok(RawValue(bytes.to_vec()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

impl ToSql for RawValue {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut bytes::BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.extend(&self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    postgres::types::to_sql_checked!();
}

#[test]
#[ignore = "needs PostgreSQL 15"]
fn binary_values_are_those_of_postgresql() {
    let (fixture, server) = (ServerFixture::new(), PostgresServer::start());
    let ((_listener, mut client), mut postgres_client) =
        (fixture.start_listener_and_connect(&[]), server.connect());
    for (text, sql_type) in [
        ("-12345.678900", "numeric"),
        ("0.00001", "numeric"),
        ("0.00", "numeric"),
        ("1e40", "numeric"),
        ("1 mon -2 days 3 us", "interval"),
        ("2026-03-01 10:00:00.5+01", "timestamptz"),
        ("2026-03-01", "date"),
        ("10:00", "time"),
        ("{1.50,NULL}", "numeric[]"),
    ] {
        let query = format!("select '{text}'::{sql_type}");
        let expected: RawValue = postgres_client.query_one(&query, &[]).unwrap().get(0);
        assert_eq!(
            client.query_one(&query, &[]).unwrap().get::<_, RawValue>(0),
            expected,
            "{query}"
        );
        let echoed_row = client.query_one(&format!("select $1::{sql_type}"), &[&expected]).unwrap();
        assert_eq!(echoed_row.get::<_, RawValue>(0), expected, "{query}");
    }
    let json = r#"select '{"b":1,"a":[]}'::jsonb, array['1'::jsonb]"#;
    let [actual, expected] =
        [&mut client, &mut postgres_client].map(|it| it.query_one(json, &[]).unwrap());
    assert!(
        (0..2)
            .all(|column_index| actual.get::<_, RawValue>(column_index)
                == expected.get(column_index))
    );
}

#[test]
fn columns_have_the_names_of_postgresql() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let query = "select state, state, count(*), sum(cents), sum(cents), 1, max(cents)::text, 2 as Two \
                 from events group by state order by count(*), two";
    let statement = client.prepare(query).unwrap();
    let names: Vec<_> = statement.columns().iter().map(|column| column.name()).collect();
    assert_eq!(names, ["state", "state", "count", "sum", "sum", "?column?", "max", "two"]);
    assert_eq!(query_rows(&mut client, query)[0], "open|open|2|350|350|1|300|2");
    let by_name = "select state, count(*) from events group by 1 order by count desc";
    assert_eq!(query_rows(&mut client, by_name), ["paid|3", "open|2"]);
    let distinct = "select distinct upper(state) from events order by upper(state)";
    assert_eq!(query_rows(&mut client, distinct), ["OPEN", "PAID"]);
    let wildcard_query = "select state, * from events order by state, _seq limit 1";
    assert!(query_rows(&mut client, wildcard_query)[0].starts_with("open|k2|"));
}

#[test]
fn portals_return_their_rows_in_parts() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents("numbers", &vec![r#"{"n": 1}"#; 5000]);
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let mut transaction = client.transaction().unwrap();
    let numbers = transaction.bind("select n from numbers", &[]).unwrap();
    let endless = transaction.bind("select * from generate_series(1, 9000000000000)", &[]).unwrap();
    fixture.db.collection("numbers").insert(blockdb::doc! { "n": 1 }).unwrap();
    for (round, expected) in (0..).zip([2000, 2000, 1000, 0]) {
        assert_eq!(transaction.query_portal(&numbers, 2000).unwrap().len(), expected);
        assert_eq!(
            transaction.query_portal(&endless, 3).unwrap()[0].get::<_, i64>(0),
            1 + 3 * round
        );
    }
    let extra_portals: Result<Vec<_>, _> =
        (0..7).map(|_| transaction.bind("select 1", &[])).collect();
    assert_eq!(sqlstate_and_message(extra_portals).0, "54000");
}

#[test]
fn a_prepared_statement_refuses_changed_columns() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let statement = client.prepare("select cents from events").unwrap();
    fixture.db.collection("events").insert(blockdb::doc! { "cents": 0.5 }).unwrap();
    assert_eq!(sqlstate_and_message(client.query(&statement, &[])).0, "0A000");
    assert_eq!(client.query("select cents from events", &[]).unwrap().len(), 6);
}

#[test]
fn transactions_group_settings_and_errors() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let zone_after = |client: &mut postgres::Client, statements: &str| {
        query_rows(client, &format!("{statements}; show time zone")).concat()
    };
    assert_eq!(
        zone_after(&mut client, "begin read only; set local timezone = 'Asia/Tokyo'"),
        "Asia/Tokyo"
    );
    assert_eq!(zone_after(&mut client, "commit"), "UTC");
    assert_eq!(zone_after(&mut client, "begin; set timezone to 'Asia/Tokyo'; rollback"), "UTC");
    assert_eq!(
        zone_after(&mut client, "begin; set timezone to 'Asia/Tokyo'; savepoint a"),
        "Asia/Tokyo"
    );
    assert_query_fails(&mut client, "select nothing", "42703");
    assert_query_fails(&mut client, "select 1", "25P02");
    assert_eq!(zone_after(&mut client, "rollback to savepoint a; release a; commit"), "Asia/Tokyo");
    assert_eq!(zone_after(&mut client, "discard all"), "UTC");
    assert_query_fails(&mut client, "begin isolation level serializable", "0A000");
    assert_eq!(query_rows(&mut client, "show transaction isolation level"), ["read committed"]);
    assert_eq!(query_rows(&mut client, "select current_user, current_database()"), ["ada|blockdb"]);
    assert_eq!(query_rows(&mut client, "-- nothing"), [""; 0]);
    assert_eq!(client.execute("", &[]).unwrap(), 0);
}

#[test]
fn errors_have_the_codes_of_postgresql() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents("zero", &[r#"{"text": "a\u0000b"}"#]);
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for (statement, sqlstate) in [
        ("selec 1", "42601"),
        ("select 1 end; select 2", "42601"),
        ("select * from nothing", "42P01"),
        ("select nothing from events", "42703"),
        ("select cents from events a, events b", "42702"),
        ("select nothing(1)", "42883"),
        ("select 'x'::int", "22P02"),
        ("select $1", "42P02"),
        ("select text from zero", "22021"),
        ("select * from events tablesample system (1)", "0A000"),
        ("listen news", "0A000"),
        ("show nothing", "42704"),
        ("set client_encoding = 'LATIN1'", "22023"),
    ] {
        assert_query_fails(&mut client, statement, sqlstate);
        assert!(client.query_typed(statement, &[]).is_err(), "{statement}");
    }
    assert_eq!(query_rows(&mut client, "select _document from zero"), [r#"{"text":"a\u0000b"}"#]);
}
