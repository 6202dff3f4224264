//! Converting a large JSON text and checking many keys must not delay other requests, so this must not run on the
//! threads that serve connections.

#![allow(clippy::disallowed_methods, reason = "measures real time")]

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use blockdb::proof::VerifierKeys;
use blockdb::{CollectionOptions, Document};
use serde_json::json;
use tokio::runtime::{Builder, Runtime};

use crate::client::Answer;
use crate::serving::Served;

/// Numbers in the large record. An unoptimised build takes more than 100 ms to convert them. They have one digit,
/// because sending the text must take much less time than converting it.
const NUMBERS: usize = 2_000_000;

/// A task that runs every millisecond if no other task occupies the thread.
#[derive(Default)]
struct Pulse {
    beats: AtomicU64,
    longest_us: AtomicU64,
}

impl Pulse {
    fn start(runtime: &Runtime) -> Arc<Pulse> {
        let pulse = Arc::new(Pulse::default());
        let beating = pulse.clone();
        runtime.spawn(async move {
            loop {
                let begun = Instant::now();
                tokio::time::sleep(Duration::from_millis(1)).await;
                let pause_us = begun.elapsed().as_micros() as u64;
                beating.longest_us.fetch_max(pause_us, Ordering::SeqCst);
                beating.beats.fetch_add(1, Ordering::SeqCst);
            }
        });
        pulse
    }

    /// The longest pause between two beats while `act` runs.
    fn longest_pause(&self, act: impl FnOnce()) -> Duration {
        self.longest_us.store(0, Ordering::SeqCst);
        act();
        // A beat that was delayed until now is counted, too.
        let beats = self.beats.load(Ordering::SeqCst);
        while self.beats.load(Ordering::SeqCst) < beats + 2 {
            std::thread::sleep(Duration::from_millis(1));
        }
        Duration::from_micros(self.longest_us.load(Ordering::SeqCst))
    }
}

#[test]
fn a_large_json_text_delays_no_other_request() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let pulse = Pulse::start(&runtime);
    let server = Served::start_on(runtime);
    let options = CollectionOptions::new().revisions(true);
    let events = server.db.create_collection("events", options).unwrap();
    let document = format!("{{\"numbers\":[{}7]}}", "7,".repeat(NUMBERS));
    let record = events.put("large", Document::from_json(&document).unwrap(), None).unwrap();
    let conversion = || {
        let begun = Instant::now();
        assert!(record.to_json().len() > document.len());
        begun.elapsed()
    };
    let conversion = (0..3).map(|_| conversion()).min().unwrap();

    let place = "/v1/collections/events/records/large";
    let put = r#"{"op":"put","collection":"events","key":"other","document":"#;
    let list = format!("[{put}{document}}}]");
    for (method, path, body) in [
        ("GET", place, ""),
        ("GET", "/v1/collections/events/records?limit=1", ""),
        ("GET", "/v1/collections/events/records?key=large", ""),
        ("PUT", place, &*document),
        ("POST", "/v1/transactions", &*list),
    ] {
        let length = body.len().to_string();
        let headers = [("content-type", "application/json"), ("content-length", &*length)];
        let ask = || {
            let mut connection = server.begin(method, path, &headers);
            connection.write_all(body.as_bytes()).unwrap();
            assert_eq!(Answer::read(connection).status, 200, "{method} {path}");
        };
        // Other processes can delay a beat as well, so one good attempt is enough.
        let delays_nothing = (0..5).any(|_| pulse.longest_pause(ask) < conversion / 2);
        assert!(delays_nothing, "{method} {path} converts on the thread of the connections");
    }
}

#[test]
fn a_long_list_of_verifier_keys_delays_no_other_request() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let pulse = Pulse::start(&runtime);
    let server = Served::start_on(runtime);
    let key = server.db.verifier_key().unwrap().lines().next().unwrap().to_owned() + "\n";
    let keys = key.repeat(5000);
    let begun = Instant::now();
    VerifierKeys::parse(&keys).unwrap();
    let parsing = begun.elapsed();
    let body = json!({ "verifier_key": keys }).to_string();
    let verify = || assert_eq!(server.post("/v1/verify", &body).status, 200);
    let delays_nothing = (0..5).any(|_| pulse.longest_pause(verify) < parsing / 2);
    assert!(delays_nothing, "the keys are checked on the thread of the connections");
}
