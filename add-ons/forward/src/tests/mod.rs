//! A database with a simulated disk and clock, and a destination whose behaviour a test chooses.

mod cursors;
mod events;
mod failures;
mod responses;
mod seeded;

use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::SimClock;
use blockdb::unstable::system::{Host, Mutex};
use blockdb::{Collection, CollectionOptions, Db, EraseOptions, ErasedRevisions, Options, Result};
use serde_json::Value;

use crate::{
    Counts, Destination, Format, Forwarder, Outcome, Progress, Selection, Settings, Source,
};

const START_US: i64 = 1_800_000_000_000_000;
const ADDRESS: &str = "https://siem.example.com";
/// A part of a document in the response of a destination.
const QUOTE: &str = "ada@example.org";

/// Decides about a request. The second result says whether the destination keeps the events.
type Behaviour = Box<dyn FnMut(&[u8]) -> (Outcome, bool) + Send>;

fn accepted() -> (Outcome, bool) {
    (Outcome::Accepted { rejected: 0, message: String::new() }, true)
}

fn refused(status: u16) -> (Outcome, bool) {
    (Outcome::Refused { status, message: QUOTE.to_owned() }, false)
}

fn erred() -> (Outcome, bool) {
    (Outcome::Erred { status: 500, message: QUOTE.to_owned() }, false)
}

fn failed() -> (Outcome, bool) {
    let reason = "status 503".to_owned();
    (Outcome::Failed { reason, message: QUOTE.to_owned(), retry_after: None }, false)
}

fn contains(body: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(body).contains(text)
}

fn parse_lines(body: &[u8]) -> Vec<Value> {
    str::from_utf8(body).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

struct Inbox {
    behaviour: Behaviour,
    kept_bodies: Vec<Vec<u8>>,
    request_count: usize,
}

struct MockDestination(Arc<Mutex<Inbox>>);

impl Destination for MockDestination {
    fn address(&self) -> &str {
        ADDRESS
    }

    fn send(&mut self, body: Vec<u8>) -> Outcome {
        let mut inbox = self.0.lock();
        inbox.request_count += 1;
        let (outcome, is_kept) = (inbox.behaviour)(&body);
        inbox.kept_bodies.extend(is_kept.then_some(body));
        outcome
    }
}

struct Fixture {
    db: Db,
    options: Options,
    disk: SimDisk,
    clock: SimClock,
    settings: Settings,
    inbox: Arc<Mutex<Inbox>>,
    progress: Arc<Progress>,
    notes: Arc<Mutex<Vec<String>>>,
}

impl Fixture {
    /// Forwards all collections as JSON lines to a destination that accepts everything.
    fn new() -> Fixture {
        let clock = SimClock::new(START_US);
        let disk = SimDisk::new();
        let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), 1);
        let options = Options::new().host(host);
        let notes = Arc::new(Mutex::new(Vec::new()));
        let shared_notes = notes.clone();
        let progress = Progress::new(move |level, note| {
            if level != crate::NoteLevel::Debug {
                shared_notes.lock().push(note.to_owned());
            }
        });
        let inbox = Inbox {
            behaviour: Box::new(|_| accepted()),
            kept_bodies: Vec::new(),
            request_count: 0,
        };
        let selection = Selection::parse(&["*".to_owned()]).unwrap();
        Fixture {
            db: options.clone().open("/db").unwrap(),
            options,
            disk,
            clock,
            settings: Settings { selection, format: Format::JsonLines, since: None },
            inbox: Arc::new(Mutex::new(inbox)),
            progress: Arc::new(progress),
            notes,
        }
    }

    fn create(&self, name: &str) -> Collection {
        self.db.create_collection(name, CollectionOptions::new().revisions(true)).unwrap()
    }

    fn behave(&self, behaviour: impl FnMut(&[u8]) -> (Outcome, bool) + Send + 'static) {
        self.inbox.lock().behaviour = Box::new(behaviour);
    }

    fn try_start(&self) -> Result<Forwarder> {
        self.progress.reset();
        let destination = Box::new(MockDestination(self.inbox.clone()));
        Forwarder::start(
            Source::new(self.db.clone()),
            self.settings.clone(),
            destination,
            self.progress.clone(),
        )
    }

    fn start(&self) -> Forwarder {
        self.try_start().unwrap()
    }

    /// Runs one step, and lets its pause pass. Returns the pause.
    fn step(&self, forwarder: &mut Forwarder) -> Duration {
        let pause = forwarder.step();
        self.clock.advance_us(pause.as_nanos().div_ceil(1000) as u64);
        pause
    }

    /// Runs `forwarder` for this simulated time.
    fn run(&self, forwarder: &mut Forwarder, seconds: u64) {
        let mut elapsed = Duration::ZERO;
        for _ in 0..100_000 {
            elapsed += self.step(forwarder);
            if elapsed >= Duration::from_secs(seconds) {
                return;
            }
        }
        panic!("the forwarder never pauses");
    }

    /// The JSON lines that the destination has kept.
    fn lines(&self) -> Vec<Value> {
        self.inbox.lock().kept_bodies.iter().flat_map(|body| parse_lines(body)).collect()
    }

    /// The key of each kept record, and the kind of each kept notice.
    fn keys(&self) -> Vec<String> {
        let key_or_kind = |line: &Value| line.get("key").unwrap_or(&line["kind"]).clone();
        self.lines().iter().map(|line| key_or_kind(line).as_str().unwrap().to_owned()).collect()
    }

    fn counts(&self) -> Counts {
        self.progress.status().counts
    }

    #[track_caller]
    fn assert_note(&self, text: &str) {
        let notes = self.notes.lock();
        assert!(notes.iter().any(|note| note.contains(text)), "{text:?} is not in {:#?}", *notes);
    }
}

fn insert_keys(collection: &Collection, keys: &[&str]) {
    for key in keys {
        collection.insert((*key, blockdb::doc! { "about": *key })).unwrap();
    }
}

fn erase(collection: &Collection, keys: &[&str]) -> u64 {
    let options = EraseOptions {
        reason: "request 17".to_owned(),
        revisions: ErasedRevisions::All,
        ..EraseOptions::default()
    };
    collection.erase(keys, &options).unwrap().seq.unwrap()
}
