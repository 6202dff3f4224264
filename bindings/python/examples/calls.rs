//! The calls measured by `python/benchmarks/calls.py`, without Python. The difference between both results is the
//! cost of the binding. Prints one JSON object with microseconds per call or record.

#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a measurement")]

use std::time::Instant;

use blockdb::{Db, Document, Durability, Options, doc};

const CALL_COUNT: usize = 100_000;
const FIND_COUNT: usize = 20_000;
const RECORD_COUNT: usize = 200_000;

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
    let bulk_inserts = db.create_collection("many", Default::default()).unwrap();
    let items = (0..RECORD_COUNT).map(|n| (format!("{n:08}"), document(n)));
    let insert_many_us =
        measure_us(RECORD_COUNT, || drop(bulk_inserts.insert_many(items).unwrap()));
    let scan_us = measure_us(RECORD_COUNT, || {
        assert_eq!(bulk_inserts.scan(..).into_iter().map(Result::unwrap).count(), RECORD_COUNT);
    });
    let scan_and_decode_us = measure_us(RECORD_COUNT, || {
        let values =
            bulk_inserts.scan(..).into_iter().map(|record| record.unwrap().document.to_object());
        assert_eq!(values.filter(|values| values.len() == 8).count(), RECORD_COUNT);
    });
    let keys: Vec<String> = (0..CALL_COUNT).map(|n| format!("{n:08}")).collect();
    let get_us = measure_us(CALL_COUNT, || {
        keys.iter().for_each(|key| drop(bulk_inserts.get(key).unwrap().unwrap()))
    });
    let single_inserts = db.create_collection("one", Default::default()).unwrap();
    let documents: Vec<Document> = (0..1000).map(document).collect();
    let insert_us = measure_us(CALL_COUNT, || {
        for (key, document) in keys.iter().zip(documents.iter().cycle()) {
            single_inserts.insert((key.as_str(), document.clone())).unwrap();
        }
    });
    bulk_inserts.create_index("by_user", &["user"], Default::default()).unwrap();
    let find_us = measure_us(FIND_COUNT, || {
        for n in 0..FIND_COUNT {
            let found = bulk_inserts.find(doc! { "user": format!("user-{n:08}") }).unwrap().first();
            assert!(found.unwrap().is_some());
        }
    });
    let timings = doc! {
        "insert_many, per record": insert_many_us, "scan, per record": scan_us,
        "scan and read, per record": scan_and_decode_us, "get": get_us, "insert": insert_us, "find one": find_us,
    };
    println!("{}", timings.to_json());
    db.close().unwrap();
}
