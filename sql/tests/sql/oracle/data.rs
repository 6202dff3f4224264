//! The tables `t` and `u`. Each field except `id` is sometimes null and sometimes missing.

use blockdb::Timestamp;
use postgres::Client;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Map, Value, json};

use crate::site::Site;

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
const MOMENTS_S: [i64; 6] =
    [1_774_746_000, 1_792_890_000, 1_774_659_600, 1_792_803_600, 1_769_900_400, 1_767_225_600];

/// The documented difference: floats are added as the decimals that they print as.
const EXACT_SUMS: &str = "
    create function push(numeric[], float8) returns numeric[] return $1 || $2::text::numeric;
    create function total(numeric[]) returns float8 return (select sum(it) from unnest($1) it);
    create function mean(numeric[]) returns float8 return (select avg(it) from unnest($1) it);
    create aggregate sum(float8) (sfunc = push, stype = numeric[], finalfunc = total);
    create aggregate avg(float8) (sfunc = push, stype = numeric[], finalfunc = mean);
    set search_path = public, pg_catalog";

fn time(random: &mut StdRng) -> String {
    let seconds = MOMENTS_S.choose(random).unwrap() + random.random_range(-4..5) * 1800;
    let micros = [0, 0, 0, 250_000, 59_999_999, 1_234_567].choose(random).unwrap();
    Timestamp::from_micros(seconds * 1_000_000 + micros).to_string()
}

fn value(random: &mut StdRng, column: &str) -> Value {
    let cents = random.random_range(-2000..100_000);
    match column {
        "n" | "m" => json!(random.random_range(-3..12)),
        "x" if random.random_bool(0.4) => json!(f64::from(random.random_range(-6..7)) / 2.0),
        "x" => json!(f64::from(cents) / 100.0),
        "amount" => json!(format!("{:.2}", f64::from(cents) / 100.0)),
        "b" => json!(random.random_bool(0.5)),
        "at" | "closed" => json!({ "$timestamp": time(random) }),
        "iso" => {
            json!(time(random).replace('Z', ["Z", "+02:00", "-05:30", ""].choose(random).unwrap()))
        }
        "tags" => (0..random.random_range(0..4)).map(|_| value(random, "s")).collect(),
        "ship" => {
            let weights = [json!(9), json!(100), json!(2.5), json!(-1), json!(null)];
            json!({
                "kg": weights.choose(random),
                "city": value(random, "s"),
                "to": { "zip": value(random, "n"), "a": [value(random, "b"), { "n": 1 }] },
            })
        }
        _ => json!(TEXTS.choose(random)),
    }
}

pub fn fill(random: &mut StdRng, site: &Site, oracle: &mut Client) {
    oracle.batch_execute(EXACT_SUMS).unwrap();
    for (table, count) in [("t", 60), ("u", 20)] {
        let mut documents = Vec::new();
        for id in 0..count {
            let mut fields = Map::from_iter([("id".to_owned(), json!(id))]);
            for (column, _) in &COLUMNS[1..] {
                match random.random_range(0..14) {
                    0 => None,
                    1 => fields.insert((*column).to_owned(), Value::Null),
                    _ => fields.insert((*column).to_owned(), value(random, column)),
                };
            }
            documents.push(Value::Object(fields).to_string());
        }
        let collection = site.fill(table, &documents);
        for (name, fields) in [("n", &["n"][..]), ("s_x", &["s", "-x"]), ("at", &["at"])] {
            collection.create_index(name, fields, Default::default()).unwrap();
        }
        let columns = COLUMNS.map(|(name, of)| {
            let inner = if of == "timestamptz" { ",$timestamp" } else { "" };
            format!("(d #>> '{{{name}{inner}}}')::{of} as {name}")
        });
        let (columns, documents) = (columns.join(", "), documents.join(","));
        let source = format!("jsonb_array_elements($json$[{documents}]$json$) d");
        oracle
            .batch_execute(&format!("create table {table} as select {columns} from {source}"))
            .unwrap();
    }
}
