//! One folder is opened with one processor and with five. All queries must have the same results, and the same error
//! messages.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{JoinHandle, Scope, ScopedJoinHandle};

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::equivalence::{FIELDS, QueryGenerator, query_results};
use super::{ROWS, erase, open, options, verify};
use crate::cases::cases;
use crate::disk::simulated::SimDisk;
use crate::host::simulated::SimClock;
use crate::host::threads::RealThreads;
use crate::host::{BackgroundMode, Host, ThreadSpawner};
use crate::{CollectionOptions, Db};

/// Queries get helpers only after some stripes.
const RECORDS: i64 = 10 * ROWS as i64;

/// A host with a fixed number of processors, which counts the helper threads that queries start.
#[derive(Debug)]
struct CountingThreads {
    processors: usize,
    started_threads: AtomicU64,
}

impl ThreadSpawner for CountingThreads {
    fn start(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        RealThreads.start(name, body)
    }

    fn start_scoped<'scope>(
        &self,
        scope: &'scope Scope<'scope, '_>,
        name: &str,
        body: Box<dyn FnOnce() + Send + 'scope>,
    ) -> io::Result<ScopedJoinHandle<'scope, ()>> {
        self.started_threads.fetch_add(1, Ordering::Relaxed);
        RealThreads.start_scoped(scope, name, body)
    }

    fn processors(&self) -> usize {
        self.processors
    }
}

/// A disk with records, among them replaced and erased ones.
fn filled_disk(columns: &str) -> SimDisk {
    let disk = SimDisk::new();
    let db = open(&disk);
    let options = CollectionOptions::new().revisions(true).set("columns", columns);
    let records = db.create_collection("records", options).unwrap();
    let mut generator = QueryGenerator(StdRng::seed_from_u64(1));
    for first in (0..RECORDS).step_by(128) {
        let items = (first..first + 128).map(|at| (format!("k{at}"), generator.document(at / 2)));
        records.insert_many(items).unwrap();
        records.put(&format!("k{}", first / 2), generator.document(first), None).unwrap();
    }
    erase(&records, &["k7", "k1500"]).unwrap();
    db.settle().unwrap();
    db.close().unwrap();
    disk
}

fn reader(disk: &SimDisk, machine: Arc<CountingThreads>) -> Db {
    let clock = SimClock::new(0);
    let simulated = Host::simulated(Arc::new(disk.clone()), clock.clone(), 1);
    let host = Host { background: BackgroundMode::Threads, threads: machine, ..simulated };
    options(disk, &clock).host(host).read_only(true).open("/db").unwrap()
}

fn compare(columns: &str, seeds: u64) {
    let disk = filled_disk(columns);
    let machines = [1, 5]
        .map(|processors| Arc::new(CountingThreads { processors, started_threads: 0.into() }));
    let [sequential, parallel] = machines.clone().map(|machine| reader(&disk, machine));
    for seed in 0..seeds {
        let expected = query_results(&sequential.collection("records"), seed);
        let found = query_results(&parallel.collection("records"), seed);
        for ((query, found), (_, expected)) in found.into_iter().zip(expected) {
            let [found, expected] = [found, expected].map(|it| it.map_err(|it| it.to_string()));
            assert_eq!(found, expected, "seed {seed}: {query}");
        }
    }
    let [none, many] = machines.map(|machine| machine.started_threads.load(Ordering::Relaxed));
    assert!(none == 0 && many > seeds, "{none} and {many} helpers");
    assert_eq!(verify(&parallel), []);
}

#[test]
fn workers_change_no_result_and_no_error_with_columns() {
    compare(&FIELDS.join(","), cases(800).into());
}

#[test]
fn workers_change_no_result_and_no_error_without_columns() {
    compare("-*", cases(400).into());
}
