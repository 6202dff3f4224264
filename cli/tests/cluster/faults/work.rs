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

const REGISTERS: u64 = 8;
/// The registers are spread over these collections, which can be in different groups.
pub const SHELVES: [&str; 3] = ["registers-0", "registers-1", "registers-2"];
const BATCH: u64 = 50;
/// Pause between calls, which sets the rate of the workload. It leaves the processor to the nodes.
const PAUSE: Duration = Duration::from_millis(100);
/// Timeout of a call, so that no client blocks until the end of the test.
const TIMEOUT_MS: u64 = 5_000;

/// The state that all clients share.
pub struct Work {
    pub urls: String,
    pub key: String,
    pub is_over: AtomicBool,
    pub recorder: HistoryRecorder,
    /// Number of the first record of each acknowledged batch, by writer.
    acknowledged: Mutex<BTreeMap<u64, Vec<u64>>>,
    receipts: Mutex<Vec<Vec<u8>>>,
    pub unanswered: AtomicU64,
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The collection and the key of a register.
fn register(number: u64) -> (&'static str, String) {
    (SHELVES[number as usize % SHELVES.len()], format!("r{number}"))
}

fn token_of(document: &Document) -> i64 {
    match document.get("token") {
        Ok(Some(Value::Int(token))) => token,
        other => panic!("no token: {other:?}"),
    }
}

fn found(record: Option<&Record>) -> (u64, i64) {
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

impl Work {
    pub fn new(urls: String, key: String) -> Work {
        Work {
            urls,
            key,
            is_over: AtomicBool::new(false),
            recorder: HistoryRecorder::new(),
            acknowledged: Mutex::default(),
            receipts: Mutex::default(),
            unanswered: AtomicU64::new(0),
        }
    }

    /// Creates the registers. The initial value of each is a token of the recorder.
    pub fn prepare(&self, db: &Db) {
        db.create_collection("events", Default::default()).unwrap();
        let options = blockdb::CollectionOptions::new().revisions(true);
        for shelf in SHELVES {
            db.create_collection(shelf, options.clone()).unwrap();
        }
        for number in 0..REGISTERS {
            let mut seen = self.recorder.begin(0);
            let token = self.recorder.token();
            let (shelf, key) = register(number);
            seen.write(shelf, &key, token, ());
            db.collection(shelf).put(&key, doc! { "token": token }, None).unwrap();
            seen.committed(&[1]);
        }
    }

    fn connect(&self, reads: &str) -> Db {
        let options = ConnectOptions::new();
        let options =
            if reads.is_empty() { options } else { options.reads(reads.parse().unwrap()) };
        self.connect_with(options)
    }

    /// Connects as soon as a node responds.
    fn connect_with(&self, options: ConnectOptions) -> Db {
        let options = options.timeout_ms(TIMEOUT_MS).verifier_key(&self.key);
        wait::until_ok("a node responds", || {
            options.connect(&self.urls).inspect_err(|error| assert!(error.retryable(), "{error}"))
        })
    }

    /// Whether a batch was acknowledged and a receipt was issued.
    pub fn has_results(&self) -> bool {
        !lock(&self.acknowledged).is_empty() && !lock(&self.receipts).is_empty()
    }

    pub fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    /// Inserts batches of new records.
    pub fn insert(&self, writer: u64) {
        let events = self.connect("").collection("events");
        let mut first = 0;
        while self.goes_on() {
            let batch = (first..first + BATCH)
                .map(|number| (format!("{writer}-{number:08}"), doc! { "n": number as i64 }));
            match events.insert_many(batch) {
                Ok(result) => {
                    assert_eq!(result.inserted, BATCH, "{writer} from {first}: {result:?}");
                    lock(&self.acknowledged).entry(writer).or_default().push(first);
                }
                Err(error) => {
                    assert!(error.retryable() || error.code() == Code::Timeout, "{error}");
                    self.unanswered.fetch_add(1, Ordering::Relaxed);
                }
            }
            first += BATCH;
            wait::let_time_pass(PAUSE);
        }
    }

    /// Runs transactions that read two registers and then change both.
    pub fn transact(&self, process: u64) {
        let db = self.connect("");
        let mut dice = SeededRng::new(process);
        while self.goes_on() {
            let first = dice.below(REGISTERS);
            let second = (first + 1 + dice.below(REGISTERS - 1)) % REGISTERS;
            let keys = [first, second].map(register);
            wait::let_time_pass(PAUSE / 10);
            let mut seen = self.recorder.begin(process);
            let Ok(transaction) = db.begin(TransactionOptions::default()) else {
                seen.aborted();
                continue;
            };
            let mut change = || {
                for (shelf, key) in &keys {
                    seen.read(shelf, key, found(transaction.collection(shelf).get(key)?.as_ref()));
                }
                for (shelf, key) in &keys {
                    let token = self.recorder.token();
                    seen.write(shelf, key, token, ());
                    transaction.collection(shelf).put(key, doc! { "token": token }, None)?;
                }
                Ok::<_, blockdb::Error>(())
            };
            if change().is_err() {
                transaction.rollback();
                seen.aborted();
                continue;
            }
            match transaction.commit() {
                Ok(done) => {
                    let revisions: Vec<u64> = done.records.iter().map(|one| one.revision).collect();
                    seen.committed(&revisions);
                }
                Err(error) if is_refusal(error.code()) => seen.aborted(),
                Err(_) => {
                    self.unanswered.fetch_add(1, Ordering::Relaxed);
                    seen.unknown();
                }
            }
        }
    }

    /// Reads registers with linearizable reads, which any node may answer.
    pub fn read(&self, process: u64) {
        let db = self.connect("linearizable");
        let mut dice = SeededRng::new(process);
        while self.goes_on() {
            let (shelf, key) = register(dice.below(REGISTERS));
            let registers = db.collection(shelf);
            let mut seen = self.recorder.begin(process);
            match registers.get(&key) {
                Ok(record) => {
                    seen.read(shelf, &key, found(record.as_ref()));
                    seen.committed(&[]);
                }
                Err(_) => seen.aborted(),
            }
            wait::let_time_pass(PAUSE / 20);
        }
    }

    /// Reads all registers in read-only transactions.
    pub fn survey(&self, process: u64) {
        let db = self.connect("");
        while self.goes_on() {
            let mut seen = self.recorder.begin(process);
            let read = db.begin(TransactionOptions::read_only()).and_then(|transaction| {
                (0..REGISTERS).map(register).try_for_each(|(shelf, key)| {
                    let record = transaction.collection(shelf).get(&key)?;
                    seen.read(shelf, &key, found(record.as_ref()));
                    Ok(())
                })
            });
            match read {
                Ok(()) => seen.committed(&[]),
                Err(_) => seen.aborted(),
            }
            wait::let_time_pass(PAUSE);
        }
    }

    /// Collects receipts. The client stores the state of the log, and would reject a different history.
    pub fn prove(&self, state: &std::path::Path) {
        let db = self.connect_with(ConnectOptions::new().state(state));
        let mut dice = SeededRng::new(99);
        while self.goes_on() {
            let (shelf, key) = register(dice.below(REGISTERS));
            let registers = db.collection(shelf);
            let proven = registers.get_verified(&key).and_then(|_| registers.prove(&key));
            match proven {
                Ok(receipt) => lock(&self.receipts).push(receipt),
                Err(error) => assert!(
                    error.retryable() || error.code() == Code::Timeout,
                    "a client was shown another history: {error}"
                ),
            }
            wait::let_time_pass(PAUSE);
        }
    }

    /// Scans the inserted records. A scan may fail, but it must not end early.
    pub fn scan(&self) {
        let db = self.connect("");
        while self.goes_on() {
            if let Err(error) = self.find_acknowledged(&db) {
                assert!(error.retryable(), "{error}");
            }
            wait::let_time_pass(PAUSE * 10);
        }
    }

    /// Asserts that a scan has all records that were acknowledged before it. Returns their number.
    fn find_acknowledged(&self, db: &Db) -> blockdb::Result<u64> {
        let acknowledged = lock(&self.acknowledged).clone();
        let records = db.collection("events").scan(..).iter()?;
        let keys: HashSet<String> =
            records.map(|record| Ok(record?.key)).collect::<blockdb::Result<_>>()?;
        let mut count = 0;
        for (writer, batches) in acknowledged {
            for number in batches.into_iter().flat_map(|first| first..first + BATCH) {
                let key = format!("{writer}-{number:08}");
                assert!(keys.contains(&key), "{key} was acknowledged and is lost");
                count += 1;
            }
        }
        Ok(count)
    }

    /// Compares the results that clients got with the database. Returns the number of acknowledged writes and of
    /// receipts.
    pub fn judge(&self, db: &Db) -> (u64, usize) {
        // The last move may still run, and a scan fails if its copy is deleted.
        let writes = wait::until_ok("a scan is complete", || self.find_acknowledged(db));
        let pinned = VerifierKeys::parse(&self.key).unwrap();
        let receipts = lock(&self.receipts);
        for receipt in receipts.iter() {
            blockdb::check(receipt, &pinned).unwrap();
        }
        let history = self.recorder.history();
        let report = history.check();
        assert!(report.is_clean(), "{report}");
        let committed =
            history.transactions.iter().filter(|one| one.end == super::history::TxnEnd::Committed);
        let written = committed.map(|one| {
            let writes =
                one.ops.iter().filter(|op| matches!(op, super::history::HistoryOp::Write { .. }));
            writes.count() as u64
        });
        (writes + written.sum::<u64>(), receipts.len())
    }
}
