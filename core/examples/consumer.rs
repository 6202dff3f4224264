//! Keeps the total of a log of orders up to date. The consumer stores its cursor together with the total, so
//! it can stop at any moment, and still counts each order exactly once.
//!
//! Run it with `cargo run -p blockdb --example consumer`.

use blockdb::{CollectionOptions, Commit, Db, LogBound, Model, Result, doc};
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
struct Order {
    cents: i64,
}

#[derive(Default, Serialize, Deserialize)]
struct Total {
    cents: i64,
    /// The cursor of the last order that `cents` includes. `None` before the first one.
    cursor: Option<String>,
}

impl Model for Total {}

/// Adds the orders that were committed since the last call. Returns the new total in cents.
fn catch_up(db: &Db) -> Result<i64> {
    let totals = db.collection("totals");
    let stored = totals.get_or_insert("orders", Total::default().to_document()?)?;
    let mut total: Total = stored.document.deserialize()?;

    // `changes` ends at the present, while `watch` would wait for further records. Without a cursor, the read begins at
    // the first record.
    let start_bound = LogBound::parse_optional(total.cursor.as_deref())?;
    for commit in blockdb::commits(db.collection("orders").changes(start_bound, None)?) {
        // Erased orders stay in this total. A copy of the orders would apply the removals of the commit first.
        let Commit { records, cursor, .. } = commit?;
        for record in records {
            total.cents += record.document.deserialize::<Order>()?.cents;
        }
        total.cursor = Some(cursor);
    }

    // This fails with `precondition_failed` if another consumer has stored a total meanwhile.
    totals.put("orders", total.to_document()?, Some(stored.revision))?;
    Ok(total.cents)
}

/// Runs the consumer twice, with a new order in between.
pub fn main() -> Result<()> {
    let db = Db::open(":memory:")?;
    let orders = db.create_collection("orders", Default::default())?;
    db.create_collection("totals", CollectionOptions::new().revisions(true))?;

    orders.insert_many([doc! { "cents": 1200 }, doc! { "cents": 800 }])?;
    let first = catch_up(&db)?;
    orders.insert(doc! { "cents": 500 })?;
    let second = catch_up(&db)?;

    println!("the total was {first} cents, and is now {second}");
    assert_eq!((first, second), (2000, 2500));
    db.close()
}
