//! The tables `t` and `u`. Each field except `id` is sometimes null and sometimes missing.

use blockdb::Timestamp;
use postgres::Client;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Map, Value, json};

use crate::fixture::ServerFixture;

const COLUMNS: [(&str, &str); 12] = [
    ("id", "bigint"),
    ("n", "bigint"),
    ("m", "bigint"),
    ("x", "float8"),
    ("amount", "text"),
    ("s", "text"),
    ("b", "boolean"),
    ("at", "timestamptz"),
    ("closed", "timestamptz"),
    ("iso", "text"),
    ("tags", "jsonb"),
    ("ship", "jsonb"),
];

const TEXTS: [&str; 16] = [
    "",
    "a",
    "ab",
    "abc",
    "B",
    "a%",
    "o'b",
    "é",
    "Zoë Straße",
    " a b ",
    "a,b,,c",
    "login failed",
    "x\ny",
    "10",
    "a_b\\",
    "NULL",
];

/// In 2026: the changes of the clocks in Zurich, a day before each, the end of January, and the start of the year.
const EDGE_CASE_UNIX_SECONDS: [i64; 6] =
    [1_774_746_000, 1_792_890_000, 1_774_659_600, 1_792_803_600, 1_769_900_400, 1_767_225_600];

/// The documented difference: floats are added as the decimals that they print as.
const EXACT_SUM_AGGREGATES_SQL: &str = "
    create function push(numeric[], float8) returns numeric[] return $1 || $2::text::numeric;
    create function total(numeric[]) returns float8 return (select sum(it) from unnest($1) it);
    create function mean(numeric[]) returns float8 return (select avg(it) from unnest($1) it);
    create aggregate sum(float8) (sfunc = push, stype = numeric[], finalfunc = total);
    create aggregate avg(float8) (sfunc = push, stype = numeric[], finalfunc = mean);
    set search_path = public, pg_catalog";

fn random_timestamp(rng: &mut StdRng) -> String {
    let seconds = EDGE_CASE_UNIX_SECONDS.choose(rng).unwrap() + rng.random_range(-4..5) * 1800;
    let micros = [0, 0, 0, 250_000, 59_999_999, 1_234_567].choose(rng).unwrap();
    Timestamp::from_micros(seconds * 1_000_000 + micros).to_string()
}

fn random_value(rng: &mut StdRng, column: &str) -> Value {
    let cents = rng.random_range(-2000..100_000);
    match column {
        "n" | "m" => json!(rng.random_range(-3..12)),
        "x" if rng.random_bool(0.4) => json!(f64::from(rng.random_range(-6..7)) / 2.0),
        "x" => json!(f64::from(cents) / 100.0),
        "amount" => json!(format!("{:.2}", f64::from(cents) / 100.0)),
        "b" => json!(rng.random_bool(0.5)),
        "at" | "closed" => json!({ "$timestamp": random_timestamp(rng) }),
        "iso" => {
            json!(
                random_timestamp(rng)
                    .replace('Z', ["Z", "+02:00", "-05:30", ""].choose(rng).unwrap())
            )
        }
        "tags" => (0..rng.random_range(0..4)).map(|_| random_value(rng, "s")).collect(),
        "ship" => {
            let weights = [json!(9), json!(100), json!(2.5), json!(-1), json!(null)];
            json!({
                "kg": weights.choose(rng),
                "city": random_value(rng, "s"),
                "to": { "zip": random_value(rng, "n"), "a": [random_value(rng, "b"), { "n": 1 }] },
            })
        }
        _ => json!(TEXTS.choose(rng)),
    }
}

pub fn create_random_tables(
    rng: &mut StdRng,
    fixture: &ServerFixture,
    postgres_client: &mut Client,
) {
    postgres_client.batch_execute(EXACT_SUM_AGGREGATES_SQL).unwrap();
    for (table, count) in [("t", 60), ("u", 20)] {
        let mut documents = Vec::new();
        for id in 0..count {
            let mut fields = Map::from_iter([("id".to_owned(), json!(id))]);
            for (column, _) in &COLUMNS[1..] {
                match rng.random_range(0..14) {
                    0 => None,
                    1 => fields.insert((*column).to_owned(), Value::Null),
                    _ => fields.insert((*column).to_owned(), random_value(rng, column)),
                };
            }
            documents.push(Value::Object(fields).to_string());
        }
        let collection = fixture.create_collection_with_documents(table, &documents);
        for (name, fields) in [("n", &["n"][..]), ("s_x", &["s", "-x"]), ("at", &["at"])] {
            collection.create_index(name, fields, Default::default()).unwrap();
        }
        let columns = COLUMNS.map(|(name, sql_type)| {
            let path_suffix = if sql_type == "timestamptz" { ",$timestamp" } else { "" };
            format!("(d #>> '{{{name}{path_suffix}}}')::{sql_type} as {name}")
        });
        let (columns, documents) = (columns.join(", "), documents.join(","));
        let source = format!("jsonb_array_elements($json$[{documents}]$json$) d");
        postgres_client
            .batch_execute(&format!("create table {table} as select {columns} from {source}"))
            .unwrap();
    }
}
