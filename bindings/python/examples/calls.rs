//! The calls measured by `python/benchmarks/calls.py`, without Python. The difference between both results is the
//! cost of the binding. Prints one JSON object with microseconds per call or record.

#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a measurement")]

use std::time::Instant;

use blockdb::{Db, Document, Durability, Options, doc};

const CALLS: usize = 100_000;
const FINDS: usize = 20_000;
const RECORDS: usize = 200_000;

/// A document whose encoding has about 256 bytes.
fn document(n: usize) -> Document {
    doc! {
        "user": format!("user-{n:08}"), "action": "transfer", "amount_cents": n as i64,
        "balance": n as f64 / 8.0, "ok": true, "tags": ["a", "b"],
        "note": "x".repeat(140), "from": { "country": "DE", "bank": "0123456789" },
    }
}

/// Returns the microseconds that `operation` takes for each of `count` calls or records.
fn measure_us(count: usize, operation: impl FnOnce()) -> f64 {
    let started = Instant::now();
    operation();
    started.elapsed().as_secs_f64() * 1e6 / count as f64
}

fn main() {
    let folder = std::env::args().nth(1).expect("the folder for a database");
    let db: Db = Options::new().durability(Durability::None).open(folder).unwrap();
    let bulk = db.create_collection("many", Default::default()).unwrap();
    let items = (0..RECORDS).map(|n| (format!("{n:08}"), document(n)));
    let insert_many = measure_us(RECORDS, || drop(bulk.insert_many(items).unwrap()));
    let scan = measure_us(RECORDS, || {
        assert_eq!(bulk.scan(..).into_iter().map(Result::unwrap).count(), RECORDS);
    });
    let read = measure_us(RECORDS, || {
        let values = bulk.scan(..).into_iter().map(|record| record.unwrap().document.to_object());
        assert_eq!(values.filter(|values| values.len() == 8).count(), RECORDS);
    });
    let keys: Vec<String> = (0..CALLS).map(|n| format!("{n:08}")).collect();
    let get =
        measure_us(CALLS, || keys.iter().for_each(|key| drop(bulk.get(key).unwrap().unwrap())));
    let single = db.create_collection("one", Default::default()).unwrap();
    let documents: Vec<Document> = (0..1000).map(document).collect();
    let insert = measure_us(CALLS, || {
        for (key, document) in keys.iter().zip(documents.iter().cycle()) {
            single.insert((key.as_str(), document.clone())).unwrap();
        }
    });
    bulk.create_index("by_user", &["user"], Default::default()).unwrap();
    let find = measure_us(FINDS, || {
        for n in 0..FINDS {
            let found = bulk.find(doc! { "user": format!("user-{n:08}") }).unwrap().first();
            assert!(found.unwrap().is_some());
        }
    });
    let timings = doc! {
        "insert_many, per record": insert_many, "scan, per record": scan,
        "scan and read, per record": read, "get": get, "insert": insert, "find one": find,
    };
    println!("{}", timings.to_json());
    db.close().unwrap();
}
