//! Compares secondary indexes of BlockDB and SQLite: loading without indexes and with three, building one on existing
//! records, and two queries by index. Both use the same documents in one run.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --bin indexes [RECORDS]
//! ```

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use blockdb::{Collection, CollectionOptions, Db, Document, IndexOptions, doc};
use rusqlite::{Connection, params};

const USER_COUNT: u64 = 10_000;
const QUERY_COUNT: u64 = 2_000;
const PADDING_TEXT: &str = "some words that make the document as long as documents are in practice, about two \
                   hundred bytes and a few more, none of which is indexed";

fn scramble(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20
}

fn field_values(number: u64) -> (String, String, i64, i64) {
    let user = format!("u{:05}", scramble(number) % USER_COUNT);
    let state = ["new", "paid", "sent", "done"][(scramble(number) % 4) as usize];
    (user, state.to_owned(), (scramble(number) % 1_000_000) as i64, number as i64)
}

fn document(number: u64) -> Document {
    let (user, state, cents, order) = field_values(number);
    doc! { "user": user, "state": state, "cents": cents, "order": order, "pad": PADDING_TEXT }
}

const INDEXES: [(&str, &[&str]); 3] =
    [("by_user", &["user"]), ("by_state", &["state", "cents"]), ("by_order", &["order"])];

fn populate_database(
    db: &Db,
    name: &str,
    record_count: u64,
    has_indexes: bool,
) -> Result<(Collection, f64)> {
    let collection = db.create_collection(name, CollectionOptions::new())?;
    for (index, fields) in INDEXES.iter().filter(|_| has_indexes) {
        collection.create_index(index, fields, IndexOptions::default())?;
    }
    let started = Instant::now();
    let items = (0..record_count).map(|number| (format!("{number:016x}"), document(number)));
    collection.insert_many(items)?;
    db.wait_until_idle()?;
    Ok((collection, started.elapsed().as_secs_f64()))
}

fn load_sqlite(
    path: &std::path::Path,
    record_count: u64,
    has_indexes: bool,
) -> Result<(Connection, f64)> {
    let mut sqlite = Connection::open(path)?;
    sqlite.pragma_update(None, "journal_mode", "WAL")?;
    sqlite.pragma_update(None, "synchronous", "FULL")?;
    sqlite.pragma_update(None, "cache_size", -(256 << 10))?;
    sqlite.execute_batch(
        "CREATE TABLE t (key TEXT PRIMARY KEY, user TEXT, state TEXT, cents INTEGER, ord INTEGER, \
         pad TEXT)",
    )?;
    if has_indexes {
        sqlite.execute_batch(
            "CREATE INDEX by_user ON t(user); CREATE INDEX by_state ON t(state, cents); \
             CREATE INDEX by_order ON t(ord)",
        )?;
    }
    let started = Instant::now();
    let mut number = 0;
    while number < record_count {
        let transaction = sqlite.transaction()?;
        {
            let mut insert =
                transaction.prepare_cached("INSERT INTO t VALUES (?1, ?2, ?3, ?4, ?5, ?6)")?;
            for _ in 0..1000.min(record_count - number) {
                let (user, state, cents, order) = field_values(number);
                insert.execute(params![
                    format!("{number:016x}"),
                    user,
                    state,
                    cents,
                    order,
                    PADDING_TEXT
                ])?;
                number += 1;
            }
        }
        transaction.commit()?;
    }
    sqlite.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")?;
    Ok((sqlite, started.elapsed().as_secs_f64()))
}

/// Returns the mean time of a query in microseconds, over many different users.
fn mean_query_us(mut query: impl FnMut(&str) -> Result<usize>) -> Result<f64> {
    let user = |number: u64| format!("u{:05}", scramble(number) % USER_COUNT);
    for number in 0..QUERY_COUNT / 10 {
        query(&user(number))?;
    }
    let started = Instant::now();
    let mut found_count = 0;
    for number in 0..QUERY_COUNT {
        found_count += query(&user(number))?;
    }
    ensure!(found_count > 0, "nothing was found");
    Ok(started.elapsed().as_secs_f64() * 1e6 / QUERY_COUNT as f64)
}

fn main() -> Result<()> {
    let record_count = match std::env::args().nth(1) {
        Some(word) => word.parse().context("the number of records")?,
        None => 1_000_000,
    };
    let folder = tempfile::tempdir_in(std::env::current_exe()?.parent().context("a folder")?)?;
    let db = Db::open(folder.path().join("blockdb"))?;
    let (plain, plain_seconds) = populate_database(&db, "plain", record_count, false)?;
    let (indexed, indexed_seconds) = populate_database(&db, "indexed", record_count, true)?;
    let (_, sqlite_plain_seconds) =
        load_sqlite(&folder.path().join("plain.sqlite"), record_count, false)?;
    let (sqlite, sqlite_indexed_seconds) =
        load_sqlite(&folder.path().join("indexed.sqlite"), record_count, true)?;
    let started = Instant::now();
    plain.create_index("by_user", &["user"], IndexOptions::default())?;
    let build_seconds = started.elapsed().as_secs_f64();

    let all_records_us =
        mean_query_us(|user| Ok(indexed.find(doc! { "user": user })?.all()?.len()))?;
    let newest_50_us = mean_query_us(|user| {
        Ok(indexed.find(doc! { "user": user })?.sort("-$seq")?.limit(50).all()?.len())
    })?;
    let explain = indexed.find(doc! { "user": "u00042" })?.sort("-$seq")?.limit(50).explain()?;
    let mut statement =
        sqlite.prepare("SELECT key, state, cents, ord, pad FROM t WHERE user = ?1")?;
    let sqlite_all_records_us = mean_query_us(|user| {
        let rows = statement
            .query_map([user], |row| Ok((row.get::<_, String>(0)?, row.get::<_, String>(4)?)))?;
        Ok(rows.collect::<Result<Vec<_>, _>>()?.len())
    })?;

    let rate = |seconds: f64| format!("{:.0}", record_count as f64 / seconds);
    println!("| {record_count} records | BlockDB | SQLite |\n|---|---|---|");
    println!(
        "| loaded plain, records/s | {} | {} |",
        rate(plain_seconds),
        rate(sqlite_plain_seconds)
    );
    println!(
        "| loaded with three indexes, records/s | {} | {} |",
        rate(indexed_seconds),
        rate(sqlite_indexed_seconds)
    );
    println!(
        "| share of the plain rate | {:.2} | {:.2} |",
        plain_seconds / indexed_seconds,
        sqlite_plain_seconds / sqlite_indexed_seconds
    );
    println!("| one index built on all, s | {build_seconds:.2} | |");
    println!(
        "| all of one user (~{}), us | {all_records_us:.0} | {sqlite_all_records_us:.0} |",
        record_count / USER_COUNT
    );
    println!("| newest 50 of one user, us | {newest_50_us:.0} | |");
    println!(
        "\nThe newest 50 of one user read {} entries of {:?} and {} records.",
        explain.entries_read, explain.index, explain.records_read
    );
    let report = db.verify(&Default::default(), &|_, _| {})?;
    ensure!(report.is_clean(), "{:?}", report.faults);
    db.close()?;
    Ok(())
}
