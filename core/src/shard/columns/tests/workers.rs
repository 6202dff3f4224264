//! One folder is opened with one processor and with five. All queries must have the same results, and the same error
//! messages.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{JoinHandle, Scope, ScopedJoinHandle};

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::equivalence::{DataAndQueryGenerator, FIELDS, query_results};
use super::{STRIPE_ROWS, erase, faults_found_by_verify, open_db, test_options};
use crate::cases::reduced_case_count;
use crate::disk::simulated::SimDisk;
use crate::host::simulated::SimClock;
use crate::host::threads::RealThreads;
use crate::host::{BackgroundMode, Host, ThreadSpawner};
use crate::{CollectionOptions, Db};

/// Queries get helpers only after some stripes.
const RECORD_COUNT: i64 = 10 * STRIPE_ROWS as i64;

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

    fn cpu_count(&self) -> usize {
        self.processors
    }
}

/// A disk with records, among them replaced and erased ones.
fn filled_disk(columns: &str) -> SimDisk {
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let options = CollectionOptions::new().revisions(true).set("columns", columns);
    let records = db.create_collection("records", options).unwrap();
    let mut generator = DataAndQueryGenerator(StdRng::seed_from_u64(1));
    for first in (0..RECORD_COUNT).step_by(128) {
        let items = (first..first + 128)
            .map(|position| (format!("k{position}"), generator.document(position / 2)));
        records.insert_many(items).unwrap();
        records.put(&format!("k{}", first / 2), generator.document(first), None).unwrap();
    }
    erase(&records, &["k7", "k1500"]).unwrap();
    // Waits until all records are in blocks and no background work is left.
    db.wait_until_idle().unwrap();
    db.close().unwrap();
    disk
}

fn open_read_only(disk: &SimDisk, threads: Arc<CountingThreads>) -> Db {
    let clock = SimClock::new(0);
    let simulated = Host::simulated(Arc::new(disk.clone()), clock.clone(), 1);
    let host = Host { background_mode: BackgroundMode::Threads, threads, ..simulated };
    test_options(disk, &clock).host(host).read_only(true).open("/db").unwrap()
}

fn compare_sequential_and_parallel(columns: &str, seed_count: u64) {
    let disk = filled_disk(columns);
    let spawners = [1, 5]
        .map(|processors| Arc::new(CountingThreads { processors, started_threads: 0.into() }));
    let [sequential, parallel] = spawners.clone().map(|threads| open_read_only(&disk, threads));
    for seed in 0..seed_count {
        let expected = query_results(&sequential.collection("records"), seed);
        let actual = query_results(&parallel.collection("records"), seed);
        for ((query, actual), (_, expected)) in actual.into_iter().zip(expected) {
            let [actual, expected] = [actual, expected].map(|it| it.map_err(|it| it.to_string()));
            assert_eq!(actual, expected, "seed {seed}: {query}");
        }
    }
    let [sequential_helpers, parallel_helpers] =
        spawners.map(|threads| threads.started_threads.load(Ordering::Relaxed));
    assert!(
        sequential_helpers == 0 && parallel_helpers > seed_count,
        "{sequential_helpers} and {parallel_helpers} helpers"
    );
    assert_eq!(faults_found_by_verify(&parallel), []);
}

#[test]
fn workers_change_no_result_and_no_error_with_columns() {
    compare_sequential_and_parallel(&FIELDS.join(","), reduced_case_count(30, 800).into());
}

#[test]
fn workers_change_no_result_and_no_error_without_columns() {
    compare_sequential_and_parallel("-*", reduced_case_count(40, 400).into());
}
