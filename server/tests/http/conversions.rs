//! Converting a large JSON text and checking many keys must not delay other requests, so this must not run on the
//! threads that serve connections. The tests compare processor time, which does not depend on other processes.

#![cfg(target_os = "linux")]

use std::io::Write;
use std::time::Duration;

use blockdb::proof::VerifierKeys;
use blockdb::{CollectionOptions, Document};
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;
use tokio::runtime::Builder;

use crate::client::Answer;
use crate::serving::Served;

/// Numbers in the large record. An unoptimised build takes more than 100 ms to convert them. They have one digit,
/// because sending the text must take much less time than converting it.
const NUMBERS: usize = 2_000_000;

/// The processor time that the current thread has used.
fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// The processor time that `act` needs on the current thread.
fn cost(act: impl FnOnce()) -> Duration {
    let before = thread_time();
    act();
    thread_time() - before
}

/// Starts a server that serves all connections on one thread.
fn with_one_thread() -> Served {
    Served::start_on(Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap())
}

/// The processor time that the thread of the connections uses during `request`.
fn cost_for_connections(server: &Served, request: impl FnOnce()) -> Duration {
    let read_clock = || async { (std::thread::current().id(), thread_time()) };
    let on_server = || server.block_on(async { tokio::spawn(read_clock()).await }).unwrap();
    let (first_thread, before) = on_server();
    request();
    let (last_thread, after) = on_server();
    assert_eq!(first_thread, last_thread);
    after - before
}

#[test]
fn a_large_json_text_delays_no_other_request() {
    let server = with_one_thread();
    let options = CollectionOptions::new().revisions(true);
    let events = server.db.create_collection("events", options).unwrap();
    let document = format!("{{\"numbers\":[{}7]}}", "7,".repeat(NUMBERS));
    let record = events.put("large", Document::from_json(&document).unwrap(), None).unwrap();
    let conversion = cost(|| assert!(record.to_json().len() > document.len()));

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
        let used = cost_for_connections(&server, ask);
        println!("{method} {path}: {used:?}, a conversion takes {conversion:?}");
        assert!(used < conversion / 2, "{method} {path} converts on the thread of the connections");
    }
}

#[test]
fn a_long_list_of_verifier_keys_delays_no_other_request() {
    let server = with_one_thread();
    let key = server.db.verifier_key().unwrap().lines().next().unwrap().to_owned() + "\n";
    let keys = key.repeat(5000);
    let parsing = cost(|| drop(VerifierKeys::parse(&keys).unwrap()));
    let body = json!({ "verifier_key": keys }).to_string();
    let verify = || assert_eq!(server.post("/v1/verify", &body).status, 200);
    let used = cost_for_connections(&server, verify);
    println!("{used:?}, parsing takes {parsing:?}");
    assert!(used < parsing / 2, "the keys are checked on the thread of the connections");
}
