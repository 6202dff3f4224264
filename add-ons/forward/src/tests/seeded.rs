//! The law of forwarding: each event arrives in the order of its collection, or a log line and a count say that it did
//! not. Writes, erasures, drops and crashes are random, and the destination fails in all ways.
//!
//! `BLOCKDB_SEED` is the first seed, and `BLOCKDB_SEEDS` their number.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Record, doc};

use super::*;

const ACTIONS: usize = 150;
const NAMES: [&str; 3] = ["acme.events", "acme.users", "other"];
const REQUEST_BYTES_MAX: usize = 1_000_000;

#[derive(Clone, Copy, Debug, Default)]
enum Mood {
    #[default]
    Healthy,
    Away,
    /// It responds to all requests with status 500.
    Broken,
    /// It keeps the events, but its response is lost.
    Mute,
    /// It refuses all requests.
    Misconfigured,
    /// It refuses requests with more than one record, unless they are small.
    Cramped,
    /// It discards the last event of each request, and reports a partial success.
    Forgetful,
}

const MOODS: [Mood; 7] = [
    Mood::Healthy,
    Mood::Away,
    Mood::Broken,
    Mood::Mute,
    Mood::Misconfigured,
    Mood::Cramped,
    Mood::Forgetful,
];

/// The destination. Keys are unique in all collections.
#[derive(Default)]
struct Receiver {
    mood: Mood,
    erased_keys: BTreeSet<String>,
    arrived_ids: BTreeSet<String>,
    /// The events that a partial success has discarded.
    discarded_ids: BTreeSet<String>,
    /// The time and the sequence number of the newest event of each collection.
    newest: BTreeMap<String, (String, u64)>,
}

impl Receiver {
    fn receive(&mut self, body: &[u8]) -> (Outcome, bool) {
        let mut lines = parse_lines(body);
        assert!(body.len() <= REQUEST_BYTES_MAX && !lines.is_empty());
        for key in lines.iter().filter_map(|line| line["key"].as_str()) {
            assert!(!self.erased_keys.contains(key), "{key} was sent after its erasure");
        }
        let mut result = accepted();
        match self.mood {
            Mood::Away => return failed(),
            Mood::Broken => return erred(),
            Mood::Misconfigured => {
                return (Outcome::Refused { status: 400, message: "no".to_owned() }, false);
            }
            Mood::Cramped if lines.len() > 1 && body.len() > 600 => return refused(413),
            _ if lines.iter().any(|line| line["document"]["poison"] == true) => {
                return refused(400);
            }
            Mood::Mute => result = failed(),
            Mood::Forgetful => {
                self.discarded_ids.insert(lines.pop().unwrap()["id"].as_str().unwrap().to_owned());
                result.0 = Outcome::Accepted { rejected: 1, message: QUOTE.to_owned() };
            }
            Mood::Healthy | Mood::Cramped => {}
        }
        lines.iter().filter(|line| line["kind"] != "refusal").for_each(|line| self.keep(line));
        (result.0, false)
    }

    fn keep(&mut self, line: &Value) {
        let text = |field: &str| line[field].as_str().unwrap().to_owned();
        let is_new = self.arrived_ids.insert(text("id"));
        if is_new && !self.discarded_ids.contains(&text("id")) {
            let position = (text("timestamp"), line["seq"].as_u64().unwrap());
            let previous = self.newest.insert(text("collection"), position.clone());
            assert!(previous < Some(position), "{line} has arrived after {previous:?}");
        }
    }
}

/// An event that the database has acknowledged.
#[derive(Debug)]
struct Expected {
    id: String,
    collection: String,
    seq: u64,
    /// `None` for an erasure.
    key: Option<String>,
    is_poison: bool,
    is_dropped: bool,
}

struct Life {
    fixture: Fixture,
    rng: SeededRng,
    receiver: Arc<Mutex<Receiver>>,
    events: Vec<Expected>,
}

impl Life {
    fn new(seed: u64) -> Life {
        let fixture = Fixture::new();
        let receiver = Arc::new(Mutex::new(Receiver::default()));
        let shared = receiver.clone();
        fixture.behave(move |body| shared.lock().receive(body));
        let mut life = Life { fixture, rng: SeededRng::new(seed), receiver, events: Vec::new() };
        NAMES.iter().for_each(|name| life.create(name));
        life
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.next_below(choices.len() as u64) as usize]
    }

    fn create(&mut self, name: &str) {
        let options = CollectionOptions::new()
            .personal_keys(self.rng.chance(1, 2))
            .block_records(self.pick(&[3, 1024]));
        self.fixture.db.create_collection(name, options).unwrap();
    }

    fn write(&mut self, name: &str) {
        let keys: Vec<String> = (0..self.pick(&[1, 1, 2, 9]))
            .map(|number| format!("k{}", self.events.len() + number))
            .collect();
        let mut items = Vec::new();
        for key in &keys {
            let padding = "x".repeat(if self.rng.chance(1, 200) { 600_000 } else { 10 });
            items.push((key.as_str(), doc! { "poison": self.rng.chance(1, 25), "text": padding }));
        }
        let collection = self.fixture.db.collection(name);
        collection.insert_many(items).unwrap();
        let expected = |record: Record| Expected {
            id: format!("{name}/{}", record.cursor()),
            seq: record.seq,
            is_poison: record.document.get("poison").unwrap() == Some(true.into()),
            key: Some(record.key),
            collection: record.collection,
            is_dropped: false,
        };
        self.events.extend(keys.iter().map(|key| expected(collection.get(key).unwrap().unwrap())));
    }

    fn erase(&mut self, name: &str) {
        let mut receiver = self.receiver.lock();
        let live = self.events.iter().filter(|it| it.collection == name && !it.is_dropped);
        let keys: Vec<&str> = live
            .filter_map(|event| event.key.as_deref())
            .filter(|key| !receiver.erased_keys.contains(*key) && self.rng.chance(1, 5))
            .collect();
        if keys.is_empty() {
            return;
        }
        let collection = self.fixture.db.collection(name);
        let seq = erase(&collection, &keys);
        receiver.erased_keys.extend(keys.iter().map(|key| (*key).to_owned()));
        let time = &collection.erasures(seq - 1, seq).unwrap()[0].timestamp;
        self.events.push(Expected {
            id: format!("{name}/{seq}@{time}"),
            collection: name.to_owned(),
            seq,
            key: None,
            is_poison: false,
            is_dropped: false,
        });
    }

    fn drop_and_create(&mut self, name: &str) {
        self.fixture.db.drop_collection(name, self.rng.chance(1, 2)).unwrap();
        let events = self.events.iter_mut().filter(|event| event.collection == name);
        events.for_each(|event| event.is_dropped = true);
        self.create(name);
    }

    fn live(&mut self) {
        let mut forwarder = self.fixture.start();
        self.fixture.step(&mut forwarder);
        for _ in 0..ACTIONS {
            let name = self.pick(&NAMES);
            match self.rng.next_below(100) {
                0..30 => self.write(name),
                30..37 => self.erase(name),
                37 => self.drop_and_create(name),
                38..42 => forwarder = self.fixture.start(),
                42..44 => std::mem::replace(&mut forwarder, self.fixture.start()).stop(),
                44..58 => {
                    let mood = self.pick(&MOODS);
                    self.receiver.lock().mood = mood;
                }
                58..64 => self.fixture.clock.advance_us(30_000_000),
                _ => {
                    for _ in 0..self.pick(&[1, 4]) {
                        self.fixture.step(&mut forwarder);
                    }
                }
            }
        }
        self.receiver.lock().mood = Mood::Healthy;
        self.fixture.run(&mut forwarder, 32);
    }

    /// Whether the log has a line with `text` that names the position of `event`, alone or in a range.
    fn is_logged(&self, text: &str, event: &Expected) -> bool {
        let names_event = |part: &str| match part.split([' ', ',']).collect::<Vec<_>>()[..] {
            [seq, "of", name, ..] => name == event.collection && seq.parse() == Ok(event.seq),
            [first, "to", last, "of", name, ..] => {
                let range = first.parse().unwrap()..=last.parse().unwrap();
                name == event.collection && range.contains(&event.seq)
            }
            _ => false,
        };
        let notes = self.fixture.notes.lock();
        notes.iter().any(|note| note.contains(text) && note.split("seq ").any(names_event))
    }

    fn check(&self) {
        let receiver = self.receiver.lock();
        let mut missing = Counts::default();
        for event in self.events.iter().filter(|event| !receiver.arrived_ids.contains(&event.id)) {
            let is_erased = event.key.as_ref().is_some_and(|it| receiver.erased_keys.contains(it));
            let is_refused = event.is_poison && self.is_logged("has refused", event);
            let is_rejected =
                receiver.discarded_ids.contains(&event.id) && self.is_logged("has rejected", event);
            if event.is_dropped {
                self.fixture.assert_note(&format!("{} was dropped", event.collection));
                missing.dropped_collections = 1;
            } else if is_refused || is_rejected {
                missing.refused += 1;
            } else {
                assert!(is_erased, "{event:?} is missing without a report");
                self.fixture.assert_note(&format!("of {} before seq", event.collection));
                missing.erased += 1;
            }
        }
        assert!(!self.fixture.notes.lock().iter().any(|note| note.contains(QUOTE)));
        // After a crash, an event can be counted again.
        let status = self.fixture.progress.status();
        assert!(status.counts.refused >= missing.refused, "{status:?} {missing:?}");
        assert!(status.counts.erased >= missing.erased, "{status:?} {missing:?}");
        assert!(status.counts.dropped_collections >= missing.dropped_collections);
        assert!(status.oldest_pending.is_none() && status.failures.is_empty(), "{status:?}");
    }
}

#[test]
fn each_event_arrives_in_order_or_is_logged_and_counted() {
    let env_number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first_seed: u64 = env_number("BLOCKDB_SEED", 1);
    for seed in (0..env_number("BLOCKDB_SEEDS", 6)).map(|offset| first_seed.wrapping_add(offset)) {
        println!("BLOCKDB_SEED={seed}");
        let mut life = Life::new(seed);
        life.live();
        life.check();
    }
}
