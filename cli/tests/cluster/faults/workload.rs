//! The clients of the cluster. They record every result that they get.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::proof::VerifierKeys;
use blockdb::{Code, ConnectOptions, Db, Document, Record, TransactionOptions, Value, doc};
use blockdb_test_support::wait;

use super::history::HistoryRecorder;

/// A register is a record that transactions read and overwrite. Each write stores a unique token in it.
const REGISTER_COUNT: u64 = 8;
/// The registers are spread over these collections, which can be in different groups.
pub const REGISTER_COLLECTIONS: [&str; 3] = ["registers-0", "registers-1", "registers-2"];
const BATCH_RECORDS: u64 = 50;
/// Pause between calls, which sets the rate of the workload. It leaves the processor to the nodes.
const PAUSE: Duration = Duration::from_millis(100);
/// Timeout of a call, so that no client blocks until the end of the test.
const TIMEOUT_MS: u64 = 5_000;

/// The state that all clients share.
pub struct Workload {
    pub urls: String,
    pub verifier_key: String,
    pub is_stopped: AtomicBool,
    pub recorder: HistoryRecorder,
    /// Number of the first record of each acknowledged batch, by writer.
    acknowledged_batches: Mutex<BTreeMap<u64, Vec<u64>>>,
    /// The receipts that clients have got. They are checked at the end of the test.
    receipts: Mutex<Vec<Vec<u8>>>,
    /// Number of writes that failed without a guarantee that nothing was written.
    pub unknown_outcome_count: AtomicU64,
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The collection and the key of a register.
fn register_location(number: u64) -> (&'static str, String) {
    (REGISTER_COLLECTIONS[number as usize % REGISTER_COLLECTIONS.len()], format!("r{number}"))
}

fn token_of(document: &Document) -> i64 {
    match document.get("token") {
        Ok(Some(Value::Int(token))) => token,
        other => panic!("no token: {other:?}"),
    }
}

fn revision_and_token(record: Option<&Record>) -> (u64, i64) {
    let record = record.expect("the registers exist from the beginning");
    (record.revision, token_of(&record.document))
}

/// Whether an error guarantees that nothing was written.
fn is_refusal(code: Code) -> bool {
    let refusals = [
        Code::Conflict,
        Code::Deadlock,
        Code::LockTimeout,
        Code::NotLeader,
        Code::TransactionExpired,
    ];
    refusals.contains(&code)
}

impl Workload {
    pub fn new(urls: String, key: String) -> Workload {
        Workload {
            urls,
            verifier_key: key,
            is_stopped: AtomicBool::new(false),
            recorder: HistoryRecorder::new(),
            acknowledged_batches: Mutex::default(),
            receipts: Mutex::default(),
            unknown_outcome_count: AtomicU64::new(0),
        }
    }

    /// Creates the registers. The initial value of each is a token of the recorder.
    pub fn prepare(&self, db: &Db) {
        db.create_collection("events", Default::default()).unwrap();
        let options = blockdb::CollectionOptions::new().revisions(true);
        for collection_name in REGISTER_COLLECTIONS {
            db.create_collection(collection_name, options.clone()).unwrap();
        }
        for number in 0..REGISTER_COUNT {
            let mut recorded_txn = self.recorder.begin(0);
            let token = self.recorder.new_token();
            let (collection_name, key) = register_location(number);
            recorded_txn.write(collection_name, &key, token, ());
            db.collection(collection_name).put(&key, doc! { "token": token }, None).unwrap();
            recorded_txn.committed(&[1]);
        }
    }

    fn connect(&self, read_mode: &str) -> Db {
        let options = ConnectOptions::new();
        let options =
            if read_mode.is_empty() { options } else { options.reads(read_mode.parse().unwrap()) };
        self.connect_with(options)
    }

    /// Connects as soon as a node responds.
    fn connect_with(&self, options: ConnectOptions) -> Db {
        let options = options.timeout_ms(TIMEOUT_MS).verifier_key(&self.verifier_key);
        wait::until_ok("a node responds", || {
            options.connect(&self.urls).inspect_err(|error| assert!(error.retryable(), "{error}"))
        })
    }

    /// Whether a batch was acknowledged and a receipt was issued.
    pub fn has_results(&self) -> bool {
        !lock(&self.acknowledged_batches).is_empty() && !lock(&self.receipts).is_empty()
    }

    pub fn is_running(&self) -> bool {
        !self.is_stopped.load(Ordering::Relaxed)
    }

    /// Inserts batches of new records.
    pub fn run_inserts(&self, writer_id: u64) {
        let events = self.connect("").collection("events");
        let mut first_record_number = 0;
        while self.is_running() {
            let batch = (first_record_number..first_record_number + BATCH_RECORDS)
                .map(|number| (format!("{writer_id}-{number:08}"), doc! { "n": number as i64 }));
            match events.insert_many(batch) {
                Ok(result) => {
                    assert_eq!(
                        result.inserted, BATCH_RECORDS,
                        "{writer_id} from {first_record_number}: {result:?}"
                    );
                    lock(&self.acknowledged_batches)
                        .entry(writer_id)
                        .or_default()
                        .push(first_record_number);
                }
                Err(error) => {
                    assert!(error.code().retryable() || error.code() == Code::Timeout, "{error}");
                    self.unknown_outcome_count.fetch_add(1, Ordering::Relaxed);
                }
            }
            first_record_number += BATCH_RECORDS;
            wait::let_time_pass(PAUSE);
        }
    }

    /// Runs transactions that read two registers and then change both.
    pub fn run_transactions(&self, client_id: u64) {
        let db = self.connect("");
        let mut rng = SeededRng::new(client_id);
        while self.is_running() {
            let first = rng.next_below(REGISTER_COUNT);
            let second = (first + 1 + rng.next_below(REGISTER_COUNT - 1)) % REGISTER_COUNT;
            let keys = [first, second].map(register_location);
            wait::let_time_pass(PAUSE / 10);
            let mut recorded_txn = self.recorder.begin(client_id);
            let Ok(transaction) = db.begin(TransactionOptions::default()) else {
                recorded_txn.aborted();
                continue;
            };
            let mut read_and_write = || {
                for (collection_name, key) in &keys {
                    recorded_txn.read(
                        collection_name,
                        key,
                        revision_and_token(
                            transaction.collection(collection_name).get(key)?.as_ref(),
                        ),
                    );
                }
                for (collection_name, key) in &keys {
                    let token = self.recorder.new_token();
                    recorded_txn.write(collection_name, key, token, ());
                    transaction.collection(collection_name).put(
                        key,
                        doc! { "token": token },
                        None,
                    )?;
                }
                Ok::<_, blockdb::Error>(())
            };
            if read_and_write().is_err() {
                transaction.rollback();
                recorded_txn.aborted();
                continue;
            }
            match transaction.commit() {
                Ok(commit_result) => {
                    let revisions: Vec<u64> =
                        commit_result.records.iter().map(|record| record.revision).collect();
                    recorded_txn.committed(&revisions);
                }
                Err(error) if is_refusal(error.code()) => recorded_txn.aborted(),
                Err(_) => {
                    self.unknown_outcome_count.fetch_add(1, Ordering::Relaxed);
                    recorded_txn.end_with_unknown_outcome();
                }
            }
        }
    }

    /// Reads registers with linearizable reads, which any node may answer.
    pub fn run_reads(&self, client_id: u64) {
        let db = self.connect("linearizable");
        let mut rng = SeededRng::new(client_id);
        while self.is_running() {
            let (collection_name, key) = register_location(rng.next_below(REGISTER_COUNT));
            let registers = db.collection(collection_name);
            let mut recorded_txn = self.recorder.begin(client_id);
            match registers.get(&key) {
                Ok(record) => {
                    recorded_txn.read(collection_name, &key, revision_and_token(record.as_ref()));
                    recorded_txn.committed(&[]);
                }
                Err(_) => recorded_txn.aborted(),
            }
            wait::let_time_pass(PAUSE / 20);
        }
    }

    /// Reads all registers in read-only transactions.
    pub fn run_read_only_transactions(&self, client_id: u64) {
        let db = self.connect("");
        while self.is_running() {
            let mut recorded_txn = self.recorder.begin(client_id);
            let read_result = db.begin(TransactionOptions::read_only()).and_then(|transaction| {
                (0..REGISTER_COUNT).map(register_location).try_for_each(|(collection_name, key)| {
                    let record = transaction.collection(collection_name).get(&key)?;
                    recorded_txn.read(collection_name, &key, revision_and_token(record.as_ref()));
                    Ok(())
                })
            });
            match read_result {
                Ok(()) => recorded_txn.committed(&[]),
                Err(_) => recorded_txn.aborted(),
            }
            wait::let_time_pass(PAUSE);
        }
    }

    /// Collects receipts. The client stores the state of the log, and would reject a different history.
    pub fn run_proofs(&self, state_file: &std::path::Path) {
        let db = self.connect_with(ConnectOptions::new().state(state_file));
        let mut rng = SeededRng::new(99);
        while self.is_running() {
            let (collection_name, key) = register_location(rng.next_below(REGISTER_COUNT));
            let registers = db.collection(collection_name);
            let proof_result = registers.get_verified(&key).and_then(|_| registers.prove(&key));
            match proof_result {
                Ok(receipt) => lock(&self.receipts).push(receipt),
                Err(error) => assert!(
                    error.code().retryable() || error.code() == Code::Timeout,
                    "a client was shown another history: {error}"
                ),
            }
            wait::let_time_pass(PAUSE);
        }
    }

    /// Scans the inserted records. A scan may fail, but it must not end early.
    pub fn run_scans(&self) {
        let db = self.connect("");
        while self.is_running() {
            if let Err(error) = self.check_acknowledged_writes(&db) {
                assert!(error.retryable(), "{error}");
            }
            wait::let_time_pass(PAUSE * 10);
        }
    }

    /// Asserts that a scan has all records that were acknowledged before it. Returns their number.
    fn check_acknowledged_writes(&self, db: &Db) -> blockdb::Result<u64> {
        let acknowledged = lock(&self.acknowledged_batches).clone();
        let records = db.collection("events").scan(..).iter()?;
        let keys: HashSet<String> =
            records.map(|record| Ok(record?.key)).collect::<blockdb::Result<_>>()?;
        let mut count = 0;
        for (writer, batches) in acknowledged {
            for number in batches.into_iter().flat_map(|first| first..first + BATCH_RECORDS) {
                let key = format!("{writer}-{number:08}");
                assert!(keys.contains(&key), "{key} was acknowledged and is lost");
                count += 1;
            }
        }
        Ok(count)
    }

    /// Compares the results that clients got with the database. Returns the number of acknowledged writes and of
    /// receipts.
    pub fn check_results(&self, db: &Db) -> (u64, usize) {
        // The last move may still run, and a scan fails if its copy is deleted.
        let insert_count =
            wait::until_ok("a scan is complete", || self.check_acknowledged_writes(db));
        let verifier_keys = VerifierKeys::parse(&self.verifier_key).unwrap();
        let receipts = lock(&self.receipts);
        for receipt in receipts.iter() {
            blockdb::check(receipt, &verifier_keys).unwrap();
        }
        let history = self.recorder.history();
        let report = history.check();
        assert!(report.is_clean(), "{report}");
        let committed = history
            .transactions
            .iter()
            .filter(|txn| txn.outcome == super::history::TxnOutcome::Committed);
        let write_counts = committed.map(|txn| {
            let writes =
                txn.ops.iter().filter(|op| matches!(op, super::history::HistoryOp::Write { .. }));
            writes.count() as u64
        });
        (insert_count + write_counts.sum::<u64>(), receipts.len())
    }
}
