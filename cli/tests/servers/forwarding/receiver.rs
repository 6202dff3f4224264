//! A plain HTTP server that collects the events of forwarding.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use blockdb_test_support::{ports, wait};
use serde_json::{Value, json};

use crate::shell::parse_json_lines;

/// How the receiver treats a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Accept,
    /// It closes the connection without keeping the events, like a process that is killed.
    Crash,
    /// It never responds.
    Hang,
}

#[derive(Debug, Default)]
pub struct Inbox {
    pub mode: Mode,
    /// If it is set, a request without this header line gets the status 401.
    pub required_header: Option<String>,
    pub request_count: usize,
    /// The events in the form of JSON lines, in the order of their arrival.
    pub events: Vec<Value>,
}

pub struct Receiver {
    pub url: String,
    inbox: Arc<Mutex<Inbox>>,
}

impl Receiver {
    pub fn start() -> Receiver {
        let listener = TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let inbox = Arc::<Mutex<Inbox>>::default();
        let weak_inbox = Arc::downgrade(&inbox);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let inbox = weak_inbox.clone();
                std::thread::spawn(move || serve(&mut BufReader::new(stream), &inbox));
            }
        });
        Receiver { url, inbox }
    }

    pub fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().unwrap()
    }

    /// Waits for an event that `is_wanted` accepts.
    #[track_caller]
    pub fn await_event(&self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        wait::until_some("the event has arrived", || {
            self.inbox().events.iter().find(|event| is_wanted(event)).cloned()
        })
    }

    /// Waits until the records of `collection` have `count` different keys.
    #[track_caller]
    pub fn await_keys(&self, collection: &str, count: usize) {
        let mut keys = BTreeSet::new();
        let mut seen_count = 0;
        wait::until_ok(&format!("{count} records of {collection} have arrived"), || {
            let inbox = self.inbox();
            let new = inbox.events[seen_count..].iter().filter(|it| it["collection"] == collection);
            keys.extend(new.filter_map(|event| event["key"].as_str()).map(str::to_owned));
            seen_count = inbox.events.len();
            if keys.len() >= count { Ok(()) } else { Err(keys.len()) }
        });
    }

    /// Checks that the events of each collection have first arrived in the order of its log.
    pub fn check_order(&self) {
        let inbox = self.inbox();
        let mut ids = BTreeSet::new();
        let mut last_seqs = BTreeMap::new();
        for event in inbox.events.iter().filter(|event| ids.insert(event["id"].as_str().unwrap())) {
            let seq = event["seq"].as_u64().unwrap();
            let previous = last_seqs.insert(event["collection"].as_str().unwrap(), seq);
            assert!(previous < Some(seq), "{event} has arrived after {previous:?}");
        }
    }

    /// The number of events that have arrived again.
    pub fn repetition_count(&self) -> usize {
        let inbox = self.inbox();
        let ids: BTreeSet<_> = inbox.events.iter().map(|event| event["id"].as_str()).collect();
        inbox.events.len() - ids.len()
    }
}

/// Serves one connection. Returns `None` when it ends.
fn serve(stream: &mut BufReader<TcpStream>, inbox: &Weak<Mutex<Inbox>>) -> Option<()> {
    loop {
        let head: Vec<String> =
            stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let head = head.join("\n").to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "))?;
        let mut body = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut body).ok()?;
        let body = String::from_utf8(body).unwrap();
        let events = match head.contains("content-type: application/json") {
            true => parse_otlp_json(&body),
            false => parse_json_lines(&body),
        };

        let inbox = inbox.upgrade()?;
        let mut inbox = inbox.lock().unwrap();
        inbox.request_count += 1;
        let is_authorized = inbox.required_header.as_ref().is_none_or(|line| head.contains(line));
        let status = match inbox.mode {
            Mode::Crash => return None,
            Mode::Hang => continue,
            Mode::Accept if !is_authorized => "401 Unauthorized",
            Mode::Accept => {
                inbox.events.extend(events);
                "200 OK"
            }
        };
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
        stream.get_mut().write_all(response.as_bytes()).ok()?;
    }
}

/// Converts the log records that a Collector exports as JSON.
fn parse_otlp_json(body: &str) -> Vec<Value> {
    fn items<'a>(value: &'a Value, field: &str) -> &'a [Value] {
        value[field].as_array().unwrap()
    }
    let to_event = |record: &Value| {
        let attribute = |name: &str, kind: &str| {
            let found = items(record, "attributes").iter().find(|it| it["key"] == name);
            found.and_then(|it| it["value"][kind].as_str())
        };
        let body = record["body"]["stringValue"].as_str().unwrap();
        json!({
            "id": attribute("log.record.uid", "stringValue"),
            "collection": attribute("blockdb.collection", "stringValue"),
            "key": attribute("blockdb.key", "stringValue"),
            "seq": attribute("blockdb.seq", "intValue").unwrap().parse::<u64>().unwrap(),
            "document": serde_json::from_str::<Value>(body).unwrap(),
        })
    };
    let request: Value = serde_json::from_str(body).unwrap();
    let scopes = items(&request, "resourceLogs").iter().flat_map(|it| items(it, "scopeLogs"));
    scopes.flat_map(|scope| items(scope, "logRecords")).map(to_event).collect()
}
