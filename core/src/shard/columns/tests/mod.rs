//! Tests of column files. `equivalence.rs` compares results with and without them, and `lifecycle.rs` follows the files
//! through erasures, damage and crashes. `workers.rs` compares results with one thread and with several.
//! `sampling.rs` and `lives.rs` check the columns that no query has asked for.
//! `scans.rs` tests the scans of the leaves that no column covers.

mod equivalence;
mod lifecycle;
mod lives;
mod sampling;
mod scans;
mod workers;

use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{Collection, Db, Document, EraseOptions, Fault, Options, Result, Tuning};

/// The leaves of a stripe.
const STRIPE_ROWS: u64 = 256;

fn test_options(disk: &SimDisk, clock: &SimClock) -> Options {
    let tuning = Tuning { ledger_segment_bytes: STRIPE_ROWS * 128, ..Tuning::for_memory(4 << 20) };
    Options::new().host(Host::simulated(Arc::new(disk.clone()), clock.clone(), 1)).tuning(tuning)
}

fn open_db(disk: &SimDisk) -> Db {
    test_options(disk, &SimClock::new(0)).open("/db").unwrap()
}

fn column_files(disk: &SimDisk) -> Vec<PathBuf> {
    let is_column =
        |file: &PathBuf| file.parent().is_some_and(|dir| dir.ends_with(super::COLUMNS_FOLDER));
    disk.files().into_iter().filter(is_column).collect()
}

fn column_bytes(disk: &SimDisk) -> u64 {
    column_files(disk).iter().map(|file| disk.read_file(file).len() as u64).sum()
}

/// The columns that a filter uses, and the number of records that it reads.
fn used_columns_and_read_count(collection: &Collection, filter: Document) -> (Vec<String>, u64) {
    let explain = collection.find(filter).unwrap().explain().unwrap();
    let names = explain.plan.get("columns").cloned().map(serde_json::from_value);
    (names.transpose().unwrap().unwrap_or_default(), explain.records_read)
}

fn erase(collection: &Collection, keys: &[&str]) -> Result<()> {
    collection
        .erase(keys, &EraseOptions { reason: "a test".into(), ..Default::default() })
        .map(drop)
}

fn faults_found_by_verify(db: &Db) -> Vec<Fault> {
    db.verify(&Default::default(), &|_, _| {}).unwrap().faults
}
