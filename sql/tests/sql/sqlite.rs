//! Generated queries over generated documents give the results of SQLite. `BLOCKDB_SEED` selects other ones.

use blockdb::Timestamp;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rusqlite::types::ValueRef;
use serde_json::{Map, Value, json};

use crate::site::{Site, rows};

const RECORDS: usize = 300;
const QUERIES: usize = 300;
const TEXTS: [&str; 9] = ["", "a", "ab", "abc", "B", "a%", "o'b", "é", "zz"];
/// `{…}` is only for SQLite, in which null is the lowest value by default.
const DIRECTIONS: [&str; 4] =
    ["{NULLS LAST}", "DESC {NULLS FIRST}", "NULLS FIRST", "DESC NULLS LAST"];
/// The 1st of March 2026.
const START_US: i64 = 1_772_323_200_000_000;
const HOUR_US: i64 = 3_600_000_000;

struct Generator(StdRng);

impl Generator {
    fn pick(&mut self, words: &[&'static str]) -> &'static str {
        words.choose(&mut self.0).unwrap()
    }

    /// A value of a column. Floats are quarters, so their sums are exact in any order.
    fn value(&mut self, column: &str) -> Value {
        match column {
            "n" | "m" | "_seq" => json!(self.0.random_range(-3..12)),
            "x" if self.0.random_bool(0.2) => json!(self.0.random_range(-2..3)),
            "x" => json!(f64::from(self.0.random_range(-8..9)) / 4.0),
            "b" => json!(self.0.random_bool(0.5)),
            "_key" => json!(format!("k{}", self.0.random_range(0..RECORDS))),
            "at" => {
                let micros = START_US + self.0.random_range(0..300) * 5 * HOUR_US;
                json!({ "$timestamp": Timestamp::from_micros(micros).to_string() })
            }
            _ => json!(self.pick(&TEXTS)),
        }
    }

    fn document(&mut self, is_complete: bool) -> Value {
        let mut fields = Map::new();
        for column in ["n", "m", "x", "s", "b", "at"] {
            match self.0.random_range(0..10) {
                0 if !is_complete => None,
                1 if !is_complete => fields.insert(column.to_owned(), Value::Null),
                _ => fields.insert(column.to_owned(), self.value(column)),
            };
        }
        Value::Object(fields)
    }

    fn literal(&mut self, column: &str) -> String {
        match self.value(column) {
            _ if self.0.random_bool(0.04) => "NULL".to_owned(),
            _ if column == "n" && self.0.random_bool(0.1) => "2.5".to_owned(),
            Value::String(text) => format!("'{}'", text.replace('\'', "''")),
            Value::Object(time) => format!("'{}'", time["$timestamp"].as_str().unwrap()),
            other => other.to_string(),
        }
    }

    fn condition(&mut self, depth: usize) -> String {
        let column = self.pick(&["n", "n", "m", "x", "s", "s", "b", "at", "_key"]);
        let not = self.pick(&["", "NOT "]);
        match self.0.random_range(0..if depth == 0 { 9 } else { 16 }) {
            0..4 => {
                let operator = self.pick(&["=", "<>", "<", "<=", ">", ">="]);
                match self.0.random_bool(0.8) {
                    true => format!("{column} {operator} {}", self.literal(column)),
                    false => format!("{} {operator} {column}", self.literal(column)),
                }
            }
            4 => format!("{column} IS {not}NULL"),
            5 => {
                let list: Vec<_> =
                    (0..self.0.random_range(1..7)).map(|_| self.literal(column)).collect();
                format!("{column} {not}IN ({})", list.join(", "))
            }
            6 => format!(
                "{column} {not}BETWEEN {} AND {}",
                self.literal(column),
                self.literal(column)
            ),
            7 => {
                format!("s {not}LIKE '{}'", self.pick(&["a%", "%b%", "a_", "%", "%c", "é%", "b%"]))
            }
            8 => self
                .pick(&["b", "NOT b", "n < m", "n + m > 9", "n * 2 = m", "b IS NOT TRUE"])
                .to_owned(),
            9 => format!("NOT ({})", self.condition(depth - 1)),
            _ => {
                let operator = self.pick(&["AND", "OR"]);
                format!("({} {operator} {})", self.condition(depth - 1), self.condition(depth - 1))
            }
        }
    }

    /// An order and a limit.
    fn order(&mut self) -> String {
        let mut keys = Vec::new();
        let mut columns = vec!["n", "m", "x", "s", "b", "at"];
        for _ in 0..self.0.random_range(0..3) {
            let column = columns.remove(self.0.random_range(0..columns.len()));
            keys.push(format!("{column} {}", self.pick(&DIRECTIONS)));
        }
        keys.push(self.pick(&["_key", "_key DESC"]).to_owned());
        let limit = self.pick(&["", "LIMIT 1", "LIMIT 7", "LIMIT 70", "LIMIT 9 OFFSET 30"]);
        format!("ORDER BY {} {limit}", keys.join(", "))
    }

    /// A query for BlockDB, and the same one for SQLite.
    fn query(&mut self) -> (String, String) {
        let filter = self.condition(2);
        let values =
            "count(*), count(n), count(DISTINCT s), sum(n), sum(x), min(s), max(x), avg(m)";
        let text = match self.0.random_range(0..12) {
            10 => {
                let (column, order) = (self.pick(&["n", "s"]), self.pick(&DIRECTIONS));
                format!("SELECT DISTINCT {column} FROM t WHERE {filter} ORDER BY 1 {order} LIMIT 3")
            }
            11 => {
                let (value, order) = (self.pick(&["max(x)", "min(m)"]), self.pick(&DIRECTIONS));
                format!(
                    "SELECT {value} FROM t WHERE {filter} GROUP BY n, s ORDER BY 1 {order} LIMIT 3"
                )
            }
            0..4 => format!("SELECT _key, n, x, s FROM t WHERE {filter} {}", self.order()),
            4 => format!("SELECT _key, n - m FROM t {}", self.order()),
            5 => format!("SELECT count(*) FROM t WHERE {filter}"),
            6 => {
                let by = self.pick(&["n", "s", "x"]);
                format!(
                    "SELECT {by}, {values} FROM t WHERE {filter} GROUP BY 1 ORDER BY 1 NULLS FIRST"
                )
            }
            7 => {
                let (unit, format) =
                    *[("hour", "%Y-%m-%d %H"), ("day", "%Y-%m-%d 00"), ("month", "%Y-%m-01 00")]
                        .choose(&mut self.0)
                        .unwrap();
                let rest =
                    format!("{values} FROM t WHERE {filter} GROUP BY 1 ORDER BY 1 NULLS LAST");
                return (
                    format!("SELECT to_char(date_trunc('{unit}', at), '%Y-%m-%d %H'), {rest}"),
                    format!("SELECT strftime('{format}', at), {rest}"),
                );
            }
            8 => format!(
                "SELECT l._key, count(r.m), sum(r.m) FROM (SELECT _key, n FROM t WHERE {filter}) l \
                 LEFT JOIN (SELECT m FROM t WHERE {}) r ON l.n = r.m GROUP BY 1 ORDER BY 1",
                self.condition(1)
            ),
            _ => format!(
                "SELECT _key, (SELECT max(i.x) FROM t i WHERE i.n = o.m) \
                 FROM (SELECT _key, m FROM t {}) o ORDER BY 1",
                self.order()
            ),
        };
        (
            text.replace("{NULLS LAST}", "").replace("{NULLS FIRST}", ""),
            text.replace(['{', '}'], ""),
        )
    }
}

/// Writes numbers in one way.
fn normalized(row: &str) -> String {
    let value = |text: &str| text.parse::<f64>().map_or(text.to_owned(), |it| format!("{it:.9}"));
    row.split('|').map(value).collect::<Vec<_>>().join("|")
}

fn rows_of_sqlite(sqlite: &rusqlite::Connection, text: &str) -> Vec<String> {
    let mut statement = sqlite.prepare(text).unwrap();
    let columns = statement.column_count();
    let row = |row: &rusqlite::Row<'_>| {
        let values = (0..columns).map(|place| match row.get_ref_unwrap(place) {
            ValueRef::Null => "NULL".to_owned(),
            ValueRef::Integer(number) => number.to_string(),
            ValueRef::Real(number) => number.to_string(),
            other => other.as_str().unwrap().to_owned(),
        });
        Ok(normalized(&values.collect::<Vec<_>>().join("|")))
    };
    statement.query_map([], row).unwrap().map(Result::unwrap).collect()
}

#[test]
fn generated_queries_give_the_results_of_sqlite() {
    let seed = std::env::var("BLOCKDB_SEED").map_or(40, |seed| seed.parse().unwrap());
    let mut generator = Generator(StdRng::seed_from_u64(seed));
    // The first document has all fields, so that a small sample finds them.
    let mut documents: Vec<_> =
        (0..RECORDS).map(|number| generator.document(number == 0)).collect();
    documents[0]["x"] = json!(0.25);
    let documents: Vec<_> = documents.iter().map(Value::to_string).collect();

    let sqlite = rusqlite::Connection::open_in_memory().unwrap();
    let table = "PRAGMA case_sensitive_like = on; CREATE TABLE t (_key, n, m, x, s, b, at)";
    sqlite.execute_batch(table).unwrap();
    let insert = "INSERT INTO t VALUES (?1, ?2->>'n', ?2->>'m', ?2->>'x', ?2->>'s', ?2->>'b', \
                  ?2->>'$.at.\"$timestamp\"')";
    for (number, document) in documents.iter().enumerate() {
        sqlite.execute(insert, (format!("k{number}"), document)).unwrap();
    }

    let site = Site::new();
    let collection = site.fill("t", &documents);
    for (name, fields) in [("n", &["n"][..]), ("s_x", &["s", "-x"]), ("at", &["at"])] {
        collection.create_index(name, fields, Default::default()).unwrap();
    }
    let mut clients = [site.client(&[]), site.client(&["--sample-records", "4"])];
    let (mut with_rows, mut differences) = (0, Vec::new());
    for number in 0..QUERIES {
        let (own, other) = generator.query();
        let found = rows(&mut clients[number % 2].1, &own);
        let found: Vec<_> = found.iter().map(|row| normalized(row)).collect();
        let expected = rows_of_sqlite(&sqlite, &other);
        with_rows += usize::from(!expected.is_empty());
        if found != expected {
            differences.push(format!("{own}: {} rows instead of {}", found.len(), expected.len()));
        }
    }
    assert!(differences.is_empty(), "seed {seed}:\n{}", differences.join("\n"));
    assert!(with_rows > QUERIES / 2, "only {with_rows} queries have rows");
}
