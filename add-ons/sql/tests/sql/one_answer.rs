//! Conditions, orders and totals equal a plain evaluation of generated payments, with and without indexes and columns.
//! `cli/tests/commands/one_answer.rs` checks the other interfaces. `BLOCKDB_SEED` selects other data and queries.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use blockdb::{
    Collection, CollectionOptions, ConnectOptions, Db, Document, EraseOptions, ErasedRevisions, doc,
};
use postgres::Client;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::fixture::{ServerFixture, assert_query_fails, query_rows};
use crate::wait;

const FIELDS: [&str; 5] = ["amount", "paid", "due", "id", "fee"];
const FIRST_DEFAULT_FEE: i64 = 500;
const SECOND_DEFAULT_FEE: i64 = 9;
const LIMIT: usize = 7;

/// An expression of SQL, and its value for a payment.
type Expression = (&'static str, fn(&Payment) -> Cell);
/// An operator of SQL, and the results of a comparison for which it is true.
type Operator = (&'static str, fn(Ordering) -> bool);

/// SQL orders a text by its characters, also if it is an amount or a time.
const EXPRESSIONS: [Expression; 6] = [
    ("amount::numeric", |it| Cell::Number(it.cents, amount_text(it.cents))),
    ("amount::text", |it| Cell::Text(amount_text(it.cents))),
    ("paid", |it| Cell::Text(format!("2026-03-{:02} {:02}:00:00+00", it.day, it.hour))),
    ("due", |it| Cell::Text(it.due.clone())),
    ("id", |it| Cell::Text(it.id.clone())),
    ("fee", |it| Cell::Number(it.fee, it.fee.to_string())),
];
const OPERATORS: [Operator; 6] = [
    ("<", Ordering::is_lt),
    ("<=", Ordering::is_le),
    ("=", Ordering::is_eq),
    ("<>", Ordering::is_ne),
    (">=", Ordering::is_ge),
    (">", Ordering::is_gt),
];

/// What the collection has besides its records.
#[derive(Clone, Copy, PartialEq)]
enum Access {
    Scans,
    Indexes,
    Columns,
}

/// A value with the text that SQL prints for it. The texts of timestamps in UTC have the order of their moments.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cell {
    Number(i64, String),
    Text(String),
}

impl Cell {
    fn text(&self) -> &str {
        match self {
            Cell::Number(_, text) | Cell::Text(text) => text,
        }
    }

    fn literal(&self) -> String {
        match self {
            Cell::Number(_, text) => text.clone(),
            Cell::Text(text) => format!("'{text}'"),
        }
    }
}

struct Payment {
    cents: i64,
    /// The day in March and the hour of the timestamp `paid`, in UTC.
    day: i64,
    hour: i64,
    /// A time as text. Its offset varies, so characters and moments have different orders.
    due: String,
    /// Hex digits. Some ids have only decimal digits, and look like amounts.
    id: String,
    fee: i64,
}

/// The current payments by their keys.
type Payments = BTreeMap<String, Payment>;

impl Payment {
    fn random(rng: &mut StdRng, fee: i64) -> Payment {
        let cents_max = *[1_000_i64, 200_000].choose(rng).unwrap();
        let offset = *["Z", "+02:00", "-05:30"].choose(rng).unwrap();
        Payment {
            cents: rng.random_range(-cents_max / 4..cents_max),
            day: rng.random_range(1..4),
            hour: rng.random_range(0..22),
            due: format!("2026-03-01T{:02}:00:00{offset}", rng.random_range(0..24_u32)),
            id: format!("{:03x}", rng.random_range(0..0x1000_u32)),
            fee,
        }
    }

    fn to_document(&self, is_deleted: bool) -> Document {
        let paid = format!("2026-03-{:02}T{:02}:00:00+02:00", self.day, self.hour + 2);
        let mut object = json!({
            "amount": amount_text(self.cents),
            "paid": { "$timestamp": paid },
            "due": self.due,
            "id": self.id,
            "deleted": is_deleted,
        });
        if ![FIRST_DEFAULT_FEE, SECOND_DEFAULT_FEE].contains(&self.fee) {
            object["fee"] = json!(self.fee);
        }
        Document::from_json(&object.to_string()).unwrap()
    }
}

fn amount_text(cents: i64) -> String {
    let sign = if cents < 0 { "-" } else { "" };
    format!("{sign}{}.{:02}", cents.abs() / 100, cents.abs() % 100)
}

/// Writes new keys, revisions and soft deletes. Each has one of `fees`, which is not sent if it is a default.
fn write_payments(
    db: &Db,
    rng: &mut StdRng,
    payments: &mut Payments,
    keys: &[String],
    fees: &[i64],
) {
    for batch in keys.chunks(500) {
        let transaction = db.begin(Default::default()).unwrap();
        let collection = transaction.collection("payments");
        for key in batch {
            if rng.random_bool(0.3) {
                continue;
            }
            let fee = *fees.choose(rng).unwrap();
            let payment = Payment::random(rng, fee);
            let is_deleted = rng.random_bool(0.1);
            collection.put(key, payment.to_document(is_deleted), None).unwrap();
            if is_deleted {
                payments.remove(key);
            } else {
                payments.insert(key.clone(), payment);
            }
        }
        transaction.commit().unwrap();
    }
}

fn create_payments(fixture: &ServerFixture, rng: &mut StdRng, access: Access) -> Payments {
    let mut options = CollectionOptions::new().revisions(true).set("ended_field", "deleted");
    if access == Access::Columns {
        options = options.set("columns", "amount,paid,due,id,fee");
    }
    let collection = fixture.db.create_collection("payments", options).unwrap();
    if access == Access::Indexes {
        for field in FIELDS {
            collection.create_index(field, &[field], Default::default()).unwrap();
        }
    }
    // A small collection gets no columns.
    let key_count = if access == Access::Columns { 4_000 } else { 400 };
    let keys: Vec<_> = (0..key_count).map(|number| format!("k{number:04}")).collect();
    let mut payments = Payments::new();
    write_payments(&fixture.db, rng, &mut payments, &keys, &[FIRST_DEFAULT_FEE]);
    let connection = ConnectOptions::new().ca(fixture.path("certs/ca.crt").to_str().unwrap());
    let token = fixture.create_token("operator --role operator --role reader");
    let operator = connection.token(&token).connect(&fixture.url).unwrap();
    // Stored records keep the first default, and new ones are stored with the second.
    for fee in [FIRST_DEFAULT_FEE, SECOND_DEFAULT_FEE] {
        let schema = doc! { "properties": { "fee": { "default": fee } } };
        operator.collection("payments").set_schema(&schema).unwrap();
    }
    write_payments(&fixture.db, rng, &mut payments, &keys, &[4, 5, 10, SECOND_DEFAULT_FEE]);

    let (erased_key, _) = payments.pop_first().unwrap();
    let options = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "a request".into(),
        ..Default::default()
    };
    collection.erase(&[erased_key.as_str()], &options).unwrap();
    wait::until("the plan reads what the test is about", || planned_access(&collection) == access);
    payments
}

fn planned_access(collection: &Collection) -> Access {
    let plan = collection.find(doc! { "id": "abc" }).unwrap().explain().unwrap().plan;
    if plan["access"] == "index" {
        Access::Indexes
    } else if plan["columns"].is_array() {
        Access::Columns
    } else {
        Access::Scans
    }
}

/// Checks the keys, an order and the totals of the payments for which `condition` is true.
fn check_selection(
    client: &mut Client,
    condition: &str,
    matches: &BTreeMap<&str, &Payment>,
    (expression, cell): Expression,
) {
    let from = format!("from payments where {condition}");
    let mut keys = query_rows(client, &format!("select _key {from}"));
    keys.sort();
    assert_eq!(keys, matches.keys().copied().collect::<Vec<_>>(), "{from}");
    let count = query_rows(client, &format!("select count(*) {from}"));
    assert_eq!(count, [matches.len().to_string()], "{from}");

    let mut cells: Vec<Cell> = matches.values().copied().map(cell).collect();
    cells.sort();
    let totals = [
        cells.first().map(|it| it.text().to_owned()),
        cells.last().map(|it| it.text().to_owned()),
        cells.first().map(|_| amount_text(matches.values().map(|it| it.cents).sum())),
        cells.first().map(|_| matches.values().map(|it| it.fee).sum::<i64>().to_string()),
    ];
    let totals = totals.map(|it| it.unwrap_or_else(|| "NULL".to_owned())).join("|");
    let query = format!(
        "select min({expression}), max({expression}), sum(amount::numeric), sum(fee) {from}"
    );
    assert_eq!(query_rows(client, &query), [totals], "{query}");

    // Payments with equal values may come in any order, so the values are compared.
    for direction in ["asc", "desc"] {
        let query = format!("select _key {from} order by {expression} {direction} limit {LIMIT}");
        let keys = query_rows(client, &query);
        let found: Vec<Cell> = keys.iter().map(|key| cell(matches[key.as_str()])).collect();
        assert_eq!(found, cells[..cells.len().min(LIMIT)], "{query}");
        cells.reverse();
    }
}

fn check_queries(access: Access) {
    let seed = std::env::var("BLOCKDB_SEED").map_or(1, |text| text.parse::<u64>().unwrap());
    println!("repeat: BLOCKDB_SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed ^ ((access as u64) << 8));
    let fixture = ServerFixture::new();
    let payments = create_payments(&fixture, &mut rng, access);
    let all: Vec<(&str, &Payment)> = payments.iter().map(|(key, it)| (key.as_str(), it)).collect();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);

    // An amount needs a cast, and the ranges and sorts of texts reach `find`.
    assert_query_fails(&mut client, "select max(amount) from payments", "42804");
    for (clause, expected) in [
        ("where id > '100'", r#"{"$text(id)":{"$gt":"100"}}"#),
        ("order by due desc nulls last limit 2", "sort=-$text(due)"),
    ] {
        let query = format!("explain select _key from payments {clause}");
        let plan = query_rows(&mut client, &query).join("\n");
        assert!(plan.contains(expected), "{plan}");
    }

    for (expression, cell) in EXPRESSIONS {
        check_selection(&mut client, "true", &all.iter().copied().collect(), (expression, cell));
        for (operator, accepts) in OPERATORS {
            let bound = cell(all.choose(&mut rng).unwrap().1);
            let condition = format!("{expression} {operator} {}", bound.literal());
            let matches =
                all.iter().copied().filter(|it| accepts(cell(it.1).cmp(&bound))).collect();
            let order = *EXPRESSIONS.choose(&mut rng).unwrap();
            check_selection(&mut client, &condition, &matches, order);
        }
    }
}

#[test]
fn sql_has_the_plain_result_without_indexes() {
    check_queries(Access::Scans);
}

#[test]
fn sql_has_the_plain_result_with_indexes() {
    check_queries(Access::Indexes);
}

#[test]
fn sql_has_the_plain_result_with_columns() {
    check_queries(Access::Columns);
}
