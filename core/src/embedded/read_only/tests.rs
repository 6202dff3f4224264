//! Random lives of a writer and a read-only handle, compared with a model: each read has all acknowledged writes, and no
//! record that is erased or has expired. `BLOCKDB_SEEDS` sets the number of lives.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::operation;
use crate::api::operation::answers::ProveFind;
use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::{SeededRng, SimClock};
use crate::{
    Aggregate, Code, Collection, CollectionOptions, Db, EraseOptions, ErasedRevisions,
    IndexOptions, LogBound, Options, Record, Result, TransactionOptions, doc,
};

const HOUR_US: u64 = 3_600_000_000;
const MAX_AGE_HOURS: u64 = 72;
/// No record is exactly at its maximum age after such steps.
const CLOCK_STEP_HOURS: u64 = 7;
const KEY_COUNT: u64 = 12;

struct Revision {
    key: String,
    number: i64,
    written_hour: u64,
    is_held: bool,
    is_erased: bool,
}

struct Life {
    options: Options,
    clock: SimClock,
    rng: SeededRng,
    hour: u64,
    writer: Db,
    reader: Db,
    revisions: Vec<Revision>,
}

fn simulated_options(clock: &SimClock, seed: u64) -> Options {
    Options::new().host(Host::simulated(Arc::new(SimDisk::new()), clock.clone(), seed))
}

fn erase_all_revisions(collection: &Collection, key: &str) -> Result<bool> {
    let reason = "asked".to_owned();
    let options = EraseOptions { reason, revisions: ErasedRevisions::All, ..Default::default() };
    collection.erase(&[key], &options).map(|erased| erased.is_removed)
}

fn numbers(records: impl IntoIterator<Item = Result<Record>>) -> Vec<i64> {
    let number = |record: Record| record.document.get("n").unwrap().unwrap().as_i64().unwrap();
    let mut numbers: Vec<i64> = records.into_iter().map(|record| number(record.unwrap())).collect();
    numbers.sort_unstable();
    numbers
}

impl Life {
    fn new(seed: u64) -> Life {
        let clock = SimClock::new(0);
        let options = simulated_options(&clock, seed);
        let writer = options.open("/db").unwrap();
        let reader = options.clone().read_only(true).open("/db").unwrap();
        let settings = CollectionOptions::new().revisions(true).set("retain_max_days", 3);
        let events = writer.create_collection("events", settings).unwrap();
        events.hold("case", &[], Some(&doc! { "held": true })).unwrap();
        let rng = SeededRng::new(seed);
        Life { options, clock, rng, hour: 0, writer, reader, revisions: Vec::new() }
    }

    fn step(&mut self) {
        let events = self.writer.collection("events");
        let key = format!("k-{}", self.rng.next_below(KEY_COUNT));
        match self.rng.next_below(16) {
            0..=2 => {
                self.clock.advance_us(CLOCK_STEP_HOURS * HOUR_US);
                self.hour += CLOCK_STEP_HOURS;
            }
            3 => self.erase(&key),
            4 => self.writer.run_background().unwrap(),
            5 => self.writer.make_restart_point().unwrap(),
            6 => self.writer.rotate_memtable("events").unwrap(),
            7 if events.indexes().unwrap().is_empty() => {
                events.create_index("by_n", &["n"], IndexOptions::default()).map(drop).unwrap();
            }
            7 => events.drop_index("by_n").unwrap(),
            8 => {
                self.writer.close().unwrap();
                self.check(&self.reader);
                self.writer = self.options.open("/db").unwrap();
            }
            9 => self.reader = self.options.clone().read_only(true).open("/db").unwrap(),
            _ => {
                let number = self.revisions.len() as i64;
                let is_held = self.rng.chance(1, 8);
                events.put(&key, doc! { "n": number, "held": is_held }, None).unwrap();
                let written_hour = self.hour;
                self.revisions.push(Revision {
                    key,
                    number,
                    written_hour,
                    is_held,
                    is_erased: false,
                });
            }
        }
    }

    fn erase(&mut self, key: &str) {
        let of_key = || self.revisions.iter().filter(|it| it.key == key);
        if of_key().next().is_none() || of_key().any(|it| it.is_held) {
            return;
        }
        assert!(erase_all_revisions(&self.writer.collection("events"), key).unwrap());
        self.revisions.iter_mut().filter(|it| it.key == key).for_each(|it| it.is_erased = true);
    }

    fn is_readable(&self, revision: &Revision) -> bool {
        !revision.is_erased
            && (revision.is_held || self.hour - revision.written_hour < MAX_AGE_HOURS)
    }

    fn check(&self, db: &Db) {
        let readable = |it: &&Revision| self.is_readable(it);
        let all: Vec<i64> = self.revisions.iter().filter(readable).map(|it| it.number).collect();
        let by_key: BTreeMap<&str, &Revision> =
            self.revisions.iter().map(|it| (&*it.key, it)).collect();
        let mut newest: Vec<i64> =
            by_key.values().copied().filter(readable).map(|it| it.number).collect();
        newest.sort_unstable();

        let events = db.collection("events");
        let keys: Vec<&str> = by_key.keys().copied().collect();
        let found = || events.find(doc! { "n": { "$gte": 0 } }).unwrap();
        let gotten = keys.iter().filter_map(|key| match events.get(key) {
            Err(error) if error.code() == Code::Erased => None,
            result => result.transpose(),
        });
        assert_eq!(numbers(gotten), newest, "get");
        assert_eq!(numbers(events.get_many(&keys).unwrap().into_iter().flatten().map(Ok)), newest);
        assert_eq!(numbers(events.scan(..).iter().unwrap()), newest, "scan");
        assert_eq!(numbers(found().sort("-n").unwrap().iter().unwrap()), newest, "find");
        assert_eq!(events.count().unwrap(), newest.len() as u64, "count");
        assert_eq!(found().count().unwrap(), newest.len() as u64, "count with a filter");
        let sum = Aggregate { sum: vec!["n".to_owned()], ..Aggregate::default() };
        let count = events.aggregate(&sum).unwrap().first().map(|it| it.get("count").unwrap());
        assert_eq!(count.flatten().and_then(|it| it.as_i64()).unwrap_or(0), newest.len() as i64);

        let histories = keys.iter().flat_map(|key| events.history(key).unwrap());
        assert_eq!(numbers(histories.map(Ok)), all, "history");
        assert_eq!(numbers(found().all_revisions(true).iter().unwrap()), all, "all revisions");
        assert_eq!(found().all_revisions(true).count().unwrap(), all.len() as u64);
        assert_eq!(numbers(events.revisions(LogBound::Open, LogBound::Open).unwrap()), all);
        let feed = db.changes("events", None).unwrap();
        assert_eq!(
            numbers(feed.filter_map(|event| event.map(crate::Event::into_record).transpose())),
            all,
            "feed"
        );

        let transaction =
            db.begin(TransactionOptions { read_only: true, ..Default::default() }).unwrap();
        assert_eq!(numbers(transaction.collection("events").scan(..).unwrap()), newest);
    }
}

#[test]
fn each_read_has_all_acknowledged_writes_and_nothing_erased_or_expired() {
    let seed_count = std::env::var("BLOCKDB_SEEDS").map_or(6, |text| text.parse().unwrap());
    for seed in 0..seed_count {
        println!("seed {seed}");
        let mut life = Life::new(seed);
        for _ in 0..120 {
            life.step();
            life.check(&life.writer);
            // A reader must also catch up with several changes at once.
            if life.rng.chance(1, 2) {
                life.check(&life.reader);
            }
        }
    }
}

#[test]
fn an_iterator_and_a_transaction_lose_what_another_process_erases() {
    let clock = SimClock::new(0);
    let options = simulated_options(&clock, 1);
    let writer = options.open("/db").unwrap();
    let events = writer.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..3).map(|n| (format!("k-{n}"), doc! { "n": n }))).unwrap();
    let reader = options.read_only(true).open("/db").unwrap();
    let mut scan = reader.collection("events").scan(..).iter().unwrap();
    assert_eq!(numbers(scan.next()), [0]);
    let transaction =
        reader.begin(TransactionOptions { read_only: true, ..Default::default() }).unwrap();

    assert!(erase_all_revisions(&events, "k-1").unwrap());
    clock.advance_us(1000);
    assert_eq!(numbers(scan), [2]);
    assert_eq!(transaction.collection("events").get("k-1").unwrap_err().code(), Code::Erased);
}

#[test]
fn a_read_only_handle_proves_what_the_writer_has_signed_since_it_was_opened() {
    let options = simulated_options(&SimClock::new(0), 1);
    let writer = options.open("/db").unwrap();
    let events = writer.create_collection("events", Default::default()).unwrap();
    let read_only_events = options.read_only(true).open("/db").unwrap().collection("events");
    for key in ["a", "b"] {
        events.insert((key, doc! {})).unwrap();
        assert_eq!(read_only_events.prove(key).unwrap_err().code(), Code::ReadOnly);
        let checkpoint = events.checkpoint().unwrap();
        assert_eq!(read_only_events.last_checkpoint().unwrap(), Some(checkpoint));
        assert_eq!(read_only_events.prove(key).unwrap(), events.prove(key).unwrap());
    }
}

#[test]
fn no_proof_has_the_document_of_an_expired_record() {
    let secret = "QzXwVuTs";
    let has_secret = |bytes: &[u8]| bytes.windows(secret.len()).any(|it| it == secret.as_bytes());
    type Prove = fn(&Collection) -> Result<Vec<u8>>;
    let ways: [Prove; 4] = [
        |events| events.prove("old"),
        |events| events.prove_find(doc! { "n": 1 }, &Default::default()),
        |events| {
            let filter = r#"{"$time": {"$gte": {"$timestamp": "1970-01-01T00:00:00Z"}}}"#;
            let json = format!(r#"{{"collection": "events", "filter": {filter}, "period": true}}"#);
            let request: ProveFind = serde_json::from_str(&json).unwrap();
            Ok(operation::perform(&*events.db().engine, &request, &Default::default())?.answer.0)
        },
        |events| {
            let records = events.scan_verified(None, None)?.collect::<Result<Vec<_>>>()?;
            Ok(records.iter().flat_map(|record| record.document.as_bytes().to_vec()).collect())
        },
    ];
    for (way, prove) in ways.into_iter().enumerate() {
        let clock = SimClock::new(0);
        let options = simulated_options(&clock, 1);
        let options =
            options.clone().verifier_key(&options.open("/db").unwrap().verifier_key().unwrap());
        let writer = options.open("/db").unwrap();
        let settings = CollectionOptions::new().set("retain_max_days", 1);
        let events = writer.create_collection("events", settings).unwrap();
        events.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
        events.make_provable("by_n", None).unwrap();
        events.insert(("old", doc! { "n": 1, "text": secret })).unwrap();
        prove(&events).unwrap();

        clock.advance_us(25 * HOUR_US);
        let reader = options.read_only(true).open("/db").unwrap();
        assert_eq!(
            prove(&reader.collection("events")).unwrap_err().code(),
            Code::ReadOnly,
            "{way}"
        );
        assert!(!has_secret(&prove(&events).unwrap()), "{way}");
        assert_eq!(events.due(0).unwrap().records, 0, "the proof has erased it: {way}");
    }
}
