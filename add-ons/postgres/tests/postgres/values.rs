//! Values of a real server become values of documents without loss.

use blockdb::{Document, Object, Value};
use blockdb_postgres::client::{Address, Connection, ConnectionMode, quote_literal};
use blockdb_postgres::values::{TypeCatalog, ValueKind};
use blockdb_test_support::postgres::PostgresServer;

/// The type, the input for PostgreSQL, and the value in the JSON of a document.
const CASES: &[(&str, &str, &str)] = &[
    ("bool", "yes", "true"),
    ("int2", "-32768", "-32768"),
    ("int8", "-9223372036854775808", "-9223372036854775808"),
    ("oid", "4294967295", "4294967295"),
    ("float4", "0.1", "0.1"),
    ("float8", "0.30000000000000004", "0.30000000000000004"),
    ("float8", "5e-324", "5e-324"),
    ("float8", "nan", r#""NaN""#),
    ("float4", "-inf", r#""-Infinity""#),
    ("numeric", "12.50", r#""12.50""#),
    ("numeric", "123456789012345678901234567890.1", r#""123456789012345678901234567890.1""#),
    ("numeric", "nan", r#""NaN""#),
    ("money", "-92233720368547758.08", r#""-92233720368547758.08""#),
    ("money", "0.05", r#""0.05""#),
    ("text", "Zoë \"\\ 😀", r#""Zoë \"\\ 😀""#),
    ("bytea", r"\000\377a", r#"{"$binary": "AP9h"}"#),
    ("bytea", "", r#"{"$binary": ""}"#),
    (
        "timestamptz",
        "2026-03-04 23:00:00.000001-05",
        r#"{"$timestamp": "2026-03-05T04:00:00.000001Z"}"#,
    ),
    ("timestamptz", "0001-01-01 00:00Z", r#"{"$timestamp": "0001-01-01T00:00:00Z"}"#),
    (
        "timestamptz",
        "9999-12-31 23:59:59.999999Z",
        r#"{"$timestamp": "9999-12-31T23:59:59.999999Z"}"#,
    ),
    ("timestamptz", "0044-03-15 12:00Z BC", r#""0044-03-15 12:00:00+00 BC""#),
    ("timestamptz", "12026-01-01 00:00Z", r#""12026-01-01 00:00:00+00""#),
    ("timestamptz", "-infinity", r#""-infinity""#),
    ("timestamp", "2026-03-04T23:00", r#""2026-03-04 23:00:00""#),
    ("date", "2026-03-04", r#""2026-03-04""#),
    ("interval", "1 month 2 days 3 seconds", r#""P1M2DT3S""#),
    (
        "jsonb",
        r#"{"a": [1, 2.50, null, true], "$b": {}}"#,
        r#"{"a": [1, 2.5, null, true], "$b": {}}"#,
    ),
    (
        "jsonb",
        "[1e20, 0.1234567890123456789]",
        r#"["100000000000000000000", "0.1234567890123456789"]"#,
    ),
    ("json", "[1e400 , 1e-400,0.0, 1E2, -100.001]", r#"["1e400", "1e-400", 0.0, 100.0, -100.001]"#),
    ("json", r#" { "a" : "\u0000\ud83d\ude00]" } "#, r#"{"a": "\u0000😀]"}"#),
    ("json", r#"{"a":1,"a":2}"#, r#""{\"a\":1,\"a\":2}""#),
    ("json", r#"["\ud83d"]"#, r#""[\"\\ud83d\"]""#),
    ("jsonb", r#"[{"$binary": "AA=="}]"#, r#""[{\"$binary\": \"AA==\"}]""#),
    ("jsonb", "null", r#""null""#),
    ("jsonb", "7", "7"),
    ("int4[]", "{}", "[]"),
    ("int4[]", "{{1,NULL},{3,4}}", "[[1, null], [3, 4]]"),
    ("int4[]", "[0:1]={1,2}", r#""[0:1]={1,2}""#),
    (
        "text[]",
        r#"{"NULL",NULL,"","a,\"b\\","{é}",é}"#,
        r#"["NULL", null, "", "a,\"b\\", "{é}", "é"]"#,
    ),
    ("bytea[]", r#"{"\\x00"}"#, r#"[{"$binary": "AA=="}]"#),
    ("jsonb[]", r#"{"{\"a\": 1}"}"#, r#"[{"a": 1}]"#),
    ("box[]", "{(1,1),(0,0);(2,2),(0,0)}", r#"["(1,1),(0,0)", "(2,2),(0,0)"]"#),
    ("int2vector", "1 2", r#""1 2""#),
    ("point", "(1,2)", r#""(1,2)""#),
    ("public.mood[]", "{calm}", r#"["calm"]"#),
    ("public.small[]", "{1,2}", "[1, 2]"),
    ("public.counts[]", r#"{"{1,2}","{3}"}"#, "[[1, 2], [3]]"),
    ("public.pair", "(1,a)", r#""(1,a)""#),
];

const SCHEMA: &str = "CREATE TYPE mood AS ENUM ('calm'); CREATE TYPE pair AS (a int, b text);
    CREATE DOMAIN positive AS int CHECK (VALUE > 0); CREATE DOMAIN small AS positive;
    CREATE DOMAIN counts AS int[];
    ALTER ROLE postgres SET DateStyle = 'German'; ALTER ROLE postgres SET TimeZone = 'Asia/Kabul';
    ALTER ROLE postgres SET bytea_output = 'escape'; ALTER ROLE postgres SET extra_float_digits = -5;
    ALTER ROLE postgres SET IntervalStyle = 'postgres_verbose';
    ALTER ROLE postgres SET standard_conforming_strings = off;
    ALTER ROLE postgres SET client_encoding = 'LATIN1';";

fn document(value: Value) -> Document {
    Document::from_value(&Object::from_iter([("value", value)])).expect("a document holds it")
}

#[test]
#[ignore = "needs PostgreSQL"]
fn every_value_is_exact_whatever_the_settings_of_the_role() {
    let server = PostgresServer::start();
    server.psql(SCHEMA);
    let address = Address::parse_with_env(&server.url(), |_| None).unwrap();
    for mode in [ConnectionMode::Sql, ConnectionMode::Replication] {
        let mut connection = Connection::connect(&address, mode).unwrap();
        let types = TypeCatalog::load(&mut connection).unwrap();
        assert_eq!(types.value_kind(u32::MAX), None);
        for (type_name, input, expected) in CASES {
            let sql = format!(
                "SELECT '{type_name}'::regtype::oid, {}::{type_name}",
                quote_literal(input)
            );
            let rows = connection.query(&sql).unwrap();
            let [Some(oid), Some(text)] = &rows[0][..] else { panic!("{rows:?}") };
            let value = types
                .value_kind(oid.parse().unwrap())
                .unwrap()
                .parse_value(text.as_bytes())
                .unwrap();
            let expected = Document::from_json(&format!(r#"{{"value": {expected}}}"#)).unwrap();
            assert_eq!(document(value).to_object(), expected.to_object(), "{type_name} {input}");
        }
    }
}

#[test]
fn json_of_any_depth_fits_into_a_document() {
    for depth in [1, 64, 65, 100, 100_000] {
        let text = "[".repeat(depth) + &"]".repeat(depth);
        let value = ValueKind::Json.parse_value(text.as_bytes()).unwrap();
        assert_eq!(value.as_str(), (depth > 64).then_some(&*text));
        document(value);
    }
}

#[test]
fn money_has_the_decimals_of_its_currency() {
    for (decimals, expected) in [(0, "-123456"), (3, "-123.456"), (7, "-0.0123456")] {
        assert_eq!(
            ValueKind::Money { decimals }.parse_value(b"-$1,234.56").unwrap().as_str(),
            Some(expected)
        );
    }
}

#[test]
fn a_text_of_another_type_is_an_error() {
    let array = ValueKind::Array { element: Box::new(ValueKind::Integer), delimiter: b',' };
    for kind in [ValueKind::Bool, ValueKind::Integer, ValueKind::Float, ValueKind::Binary, array] {
        for text in [&b""[..], b"{1,", b"{1}x", b"\\x0", b"{\"1"] {
            assert!(kind.parse_value(text).is_err(), "{kind:?} {text:?}");
        }
    }
}
