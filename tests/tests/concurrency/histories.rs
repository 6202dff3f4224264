//! Random transactions of concurrent clients. The history checker (`history`) decides whether one serial order explains
//! all observations and respects real time. There are four workloads: registers, lists, a bank, and records that enter
//! and leave the results of filters. They include single calls and read-only transactions. `BLOCKDB_SEED` repeats the
//! choices of a run, but not its interleaving. `BLOCKDB_IMAGES` sets the number of transactions of each client.

#![allow(clippy::disallowed_methods)] // The time and threads of a test are outside the engine.

use std::sync::atomic::{AtomicU64, Ordering};

use blockdb::{
    Code, Collection, CollectionOptions, Db, Document, Durability, IndexOptions, Options, Record,
    Result, Transaction, TransactionOptions, Value, doc,
};
use blockdb_tests::history::{HistoryRecorder, RecordedRead, TxnHistory, TxnRecording};

const CLIENTS: u64 = 6;

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Deterministic random numbers (SplitMix64).
struct SplitMix64(u64);

impl SplitMix64 {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % bound
    }
}

fn int_field(document: &Document, field: &str) -> i64 {
    match document.get(field).expect("whole") {
        Some(Value::Int(value)) => value,
        other => panic!("{field} is {other:?} in {document:?}"),
    }
}

// A token is a unique number in each written document, which identifies the write that a read has seen.
fn write_token(record: &Record) -> i64 {
    int_field(&record.document, "token")
}

/// A client within a transaction, which records its observations.
struct RecordingClient<'a> {
    tx: &'a Transaction,
    recorder: &'a HistoryRecorder<Document>,
    recording: TxnRecording<Document>,
    /// The number of writes whose revisions the commit returns. Appends to lists do not count.
    register_write_count: usize,
}

impl RecordingClient<'_> {
    fn get(&mut self, key: &str) -> Result<Option<Record>> {
        let record = self.tx.collection("test").get(key)?;
        match &record {
            Some(record) => {
                self.recording.read("test", key, (record.revision, write_token(record)))
            }
            None => self.recording.read("test", key, RecordedRead::ABSENT),
        }
        Ok(record)
    }

    fn put(&mut self, key: &str, make_document: impl FnOnce(i64) -> Document) -> Result<()> {
        let token = self.recorder.new_token();
        let document = make_document(token);
        self.register_write_count += 1;
        self.recording.write("test", key, token, document.clone());
        self.tx.collection("test").put(key, document, None).map(drop)
    }

    fn find(&mut self, group: i64) -> Result<Vec<Record>> {
        let filter = doc! { "group": group };
        let records = self.tx.collection("test").find(filter)?.all()?;
        let found = recorded_reads(&records);
        let is_in_group = move |_: &str, document: &Document| int_field(document, "group") == group;
        self.recording.read_where("test", &format!("group = {group}"), found, is_in_group);
        Ok(records)
    }

    fn scan(&mut self, from: &str, to: &str) -> Result<Vec<Record>> {
        let records: Vec<Record> =
            self.tx.collection("test").scan(from..to)?.collect::<Result<_>>()?;
        self.recording.scan("test", from..to, recorded_reads(&records));
        Ok(records)
    }
}

fn recorded_reads(records: &[Record]) -> Vec<(String, RecordedRead)> {
    let found = |record: &Record| RecordedRead::from((record.revision, write_token(record)));
    records.iter().map(|record| (record.key.clone(), found(record))).collect()
}

/// The operations of a client in one transaction. The flag allows writes.
type TransactionBody = fn(&mut RecordingClient<'_>, &mut SplitMix64, bool) -> Result<()>;

struct Fixture {
    _folder: tempfile::TempDir,
    db: Db,
    collection: Collection,
    recorder: HistoryRecorder<Document>,
    aborted_count: AtomicU64,
}

fn new_fixture() -> Fixture {
    let folder = tempfile::tempdir().expect("a folder");
    let options = Options::new().durability(Durability::None);
    let db = options.open(folder.path().join("db")).expect("it opens");
    let options = CollectionOptions::new().revisions(true);
    let collection = db.create_collection("test", options).expect("it is made");
    Fixture {
        _folder: folder,
        db,
        collection,
        recorder: HistoryRecorder::new(),
        aborted_count: AtomicU64::new(0),
    }
}

impl Fixture {
    /// Runs one attempt of a transaction, which can end in several ways.
    fn attempt_transaction(
        &self,
        client_id: u64,
        rng: &mut SplitMix64,
        body: TransactionBody,
    ) -> Result<()> {
        let read_only = rng.below(6) == 0;
        let options = match (read_only, rng.below(40)) {
            (true, _) => TransactionOptions::read_only(),
            (false, 0) => TransactionOptions::default().timeout_ms(3),
            _ => TransactionOptions::default(),
        };
        // The recording begins first, so that its time span covers the whole transaction.
        let recording = self.recorder.begin(client_id);
        let tx = self.db.begin(options)?;
        let mut client = RecordingClient {
            tx: &tx,
            recorder: &self.recorder,
            recording,
            register_write_count: 0,
        };
        if let Err(error) = body(&mut client, rng, !read_only) {
            client.recording.aborted();
            return Err(error);
        }
        if rng.below(20) == 0 {
            tx.rollback();
            client.recording.aborted();
            return Ok(());
        }
        match tx.commit_by_ref() {
            Ok(commit) => {
                let revisions = commit.records.iter().map(|record| record.revision);
                let revisions: Vec<u64> = revisions.take(client.register_write_count).collect();
                client.recording.committed(&revisions);
                Ok(())
            }
            Err(error) => {
                client.recording.aborted();
                Err(error)
            }
        }
    }

    /// Makes a single call without a transaction.
    fn run_single_call(&self, client_id: u64, rng: &mut SplitMix64, key_count: u64) {
        let key = format!("k{:02}", rng.below(key_count));
        let mut recording = self.recorder.begin(client_id);
        if rng.below(2) == 0 {
            match self.collection.get(&key).expect("a read") {
                Some(record) => {
                    recording.read("test", &key, (record.revision, write_token(&record)))
                }
                None => recording.read("test", &key, RecordedRead::ABSENT),
            }
            return recording.committed(&[]);
        }
        let token = self.recorder.new_token();
        let document = doc! { "token": token, "group": rng.below(3) as i64, "cents": 0 };
        recording.write("test", &key, token, document.clone());
        match self.collection.put(&key, document, None) {
            Ok(record) => recording.committed(&[record.revision]),
            Err(error) => {
                assert_eq!(error.code(), Code::Deadlock, "{error}");
                recording.aborted();
            }
        }
    }

    fn run(&self, name: &str, single_call_key_count: u64, body: TransactionBody) {
        let default = if blockdb_tests::is_debug_build() { 30 } else { 400 };
        let seed = env_number("BLOCKDB_SEED", 1);
        let rounds = env_number("BLOCKDB_IMAGES", default);
        std::thread::scope(|scope| {
            for client_id in 0..CLIENTS {
                scope.spawn(move || {
                    let mut rng = SplitMix64(seed.wrapping_mul(1000) + client_id);
                    for _ in 0..rounds {
                        if single_call_key_count > 0 && rng.below(8) == 0 {
                            self.run_single_call(client_id, &mut rng, single_call_key_count);
                            continue;
                        }
                        match self.attempt_transaction(client_id, &mut rng, body) {
                            Ok(()) => {}
                            Err(error) => {
                                let expected = [
                                    Code::Deadlock,
                                    Code::Conflict,
                                    Code::LockTimeout,
                                    Code::TransactionExpired,
                                ];
                                assert!(expected.contains(&error.code()), "{error}");
                                self.aborted_count.fetch_add(1, Ordering::Relaxed);
                            }
                        }
                    }
                });
            }
        });
        assert_eq!(self.db.database().locks.stats(), Default::default(), "all was freed");
        let history: TxnHistory = self.recorder.history();
        let report = history.check();
        let stats = self.db.stats().expect("figures").transactions;
        println!("{name}, seed {seed}: {report}; {stats:?}");
        let repeat_command = format!(
            "BLOCKDB_SEED={seed} BLOCKDB_IMAGES={rounds} cargo test -p blockdb-tests --profile \
             suites --test concurrency histories::{name}"
        );
        assert!(report.is_clean(), "{}\n{repeat_command}", history.explain(&report));
        // Edges are dependencies between transactions. An undecided observation has several possible explanations.
        assert!(
            report.undecided_count * 10 <= report.edge_count,
            "too little is decided: {report}"
        );
        assert!(stats.committed * 2 > CLIENTS * rounds, "too little was committed: {stats:?}");
    }
}

#[test]
fn registers() {
    let fixture = new_fixture();
    fixture.run("registers", 8, |client, rng, may_write| {
        for _ in 0..1 + rng.below(4) {
            let key = format!("k{:02}", rng.below(8));
            if may_write && rng.below(2) == 0 {
                client.put(&key, |token| doc! { "token": token, "group": 0, "cents": 0 })?
            } else {
                drop(client.get(&key)?)
            }
        }
        Ok(())
    });
}

#[test]
fn lists() {
    let fixture = new_fixture();
    fixture.run("lists", 0, |client, rng, may_write| {
        for _ in 0..1 + rng.below(3) {
            let key = format!("k{:02}", rng.below(5));
            let mut elements = match client.tx.collection("test").get(&key)? {
                None => Vec::new(),
                Some(record) => match record.document.get("list").expect("whole") {
                    Some(Value::Array(list)) => list,
                    other => panic!("{other:?}"),
                },
            };
            let numbers: Vec<i64> = elements
                .iter()
                .map(|element| if let Value::Int(number) = element { *number } else { panic!() })
                .collect();
            client.recording.read_list("test", &key, &numbers);
            if may_write && rng.below(2) == 0 {
                let element = client.recorder.new_token();
                client.recording.append("test", &key, element);
                elements.push(element.into());
                client.tx.collection("test").put(&key, doc! { "list": elements }, None)?;
            }
        }
        Ok(())
    });
}

#[test]
fn bank() {
    const ACCOUNTS: u64 = 6;
    let fixture = new_fixture();
    for account in 0..ACCOUNTS {
        let mut recording = fixture.recorder.begin(99);
        let key = format!("k{account:02}");
        let token = fixture.recorder.new_token();
        let document = doc! { "token": token, "cents": 100, "group": 0 };
        recording.write("test", &key, token, document.clone());
        let record = fixture.collection.put(&key, document, None).expect("put");
        recording.committed(&[record.revision]);
    }
    fixture.run("bank", 0, |client, rng, may_write| {
        let cents =
            |record: Option<Record>| int_field(&record.expect("an account").document, "cents");
        if !may_write || rng.below(4) == 0 {
            let all = match rng.below(2) {
                0 => client.scan("k", "l")?,
                _ => client.find(0)?,
            };
            let sum: i64 = all.iter().map(|record| int_field(&record.document, "cents")).sum();
            assert_eq!((all.len() as u64, sum), (ACCOUNTS, 100 * ACCOUNTS as i64));
            return Ok(());
        }
        let (from, to) = (rng.below(ACCOUNTS), rng.below(ACCOUNTS));
        if from == to {
            return Ok(());
        }
        let (from, to) = (format!("k{from:02}"), format!("k{to:02}"));
        let amount = 1 + rng.below(20) as i64;
        let (from_cents, to_cents) = (cents(client.get(&from)?), cents(client.get(&to)?));
        client.put(
            &from,
            |token| doc! { "token": token, "cents": from_cents - amount, "group": 0 },
        )?;
        client.put(&to, |token| doc! { "token": token, "cents": to_cents + amount, "group": 0 })
    });
}

#[test]
fn predicates() {
    let fixture = new_fixture();
    fixture
        .collection
        .create_index("by_group", &["group"], IndexOptions::default())
        .expect("an index");
    fixture.run("predicates", 20, |client, rng, may_write| {
        for _ in 0..1 + rng.below(3) {
            let group = rng.below(3) as i64;
            match rng.below(4) {
                0 => drop(client.find(group)?),
                1 => {
                    let from = rng.below(20);
                    let (from, to) = (format!("k{from:02}"), format!("k{:02}", from + 4));
                    client.scan(&from, &to)?;
                }
                2 => drop(client.get(&format!("k{:02}", rng.below(20)))?),
                _ if may_write => {
                    let key = format!("k{:02}", rng.below(20));
                    client
                        .put(&key, |token| doc! { "token": token, "group": group, "cents": 0 })?;
                }
                _ => {}
            }
        }
        Ok(())
    });
}
