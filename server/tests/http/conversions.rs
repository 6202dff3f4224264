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

use crate::client::HttpResponse;
use crate::serving::TestServer;

/// Numbers in the large record. An unoptimised build takes more than 100 ms to convert them. They have one digit,
/// because sending the text must take much less time than converting it.
const NUMBER_COUNT: usize = 1_990_000;

/// The processor time that the current thread has used.
fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// The processor time that `work` needs on the current thread.
fn cpu_time_of(work: impl FnOnce()) -> Duration {
    let before = thread_cpu_time();
    work();
    thread_cpu_time() - before
}

/// Starts a server that serves all connections on one thread.
fn single_threaded_server() -> TestServer {
    TestServer::start_on_runtime(
        Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap(),
    )
}

/// The processor time that the thread of the connections uses during `request`.
fn connection_thread_cpu_time(server: &TestServer, request: impl FnOnce()) -> Duration {
    let read_clock = || async { (std::thread::current().id(), thread_cpu_time()) };
    let read_server_clock = || server.block_on(async { tokio::spawn(read_clock()).await }).unwrap();
    let (first_thread, before) = read_server_clock();
    request();
    let (last_thread, after) = read_server_clock();
    assert_eq!(first_thread, last_thread);
    after - before
}

#[test]
fn a_large_json_text_delays_no_other_request() {
    let server = single_threaded_server();
    let options = CollectionOptions::new().revisions(true);
    let events = server.db.create_collection("events", options).unwrap();
    let document = format!("{{\"numbers\":[{}7]}}", "7,".repeat(NUMBER_COUNT));
    let record = events.put("large", Document::from_json(&document).unwrap(), None).unwrap();
    let conversion_time = cpu_time_of(|| assert!(record.to_json().len() > document.len()));

    let record_path = "/v1/collections/events/records/large";
    let put_prefix = r#"{"op":"put","collection":"events","key":"other","document":"#;
    let operations_body = format!("[{put_prefix}{document}}}]");
    for (method, path, body) in [
        ("GET", record_path, ""),
        ("GET", "/v1/collections/events/records?limit=1", ""),
        ("GET", "/v1/collections/events/records?key=large", ""),
        ("PUT", record_path, &*document),
        ("POST", "/v1/transactions", &*operations_body),
    ] {
        let length = body.len().to_string();
        let headers = [("content-type", "application/json"), ("content-length", &*length)];
        let send_request = || {
            let mut connection = server.send_request_head(method, path, &headers);
            connection.write_all(body.as_bytes()).unwrap();
            assert_eq!(HttpResponse::read(connection).status, 200, "{method} {path}");
        };
        let cpu_time = connection_thread_cpu_time(&server, send_request);
        println!("{method} {path}: {cpu_time:?}, a conversion takes {conversion_time:?}");
        assert!(
            cpu_time < conversion_time / 2,
            "{method} {path} converts on the thread of the connections"
        );
    }
}

#[test]
fn a_long_list_of_verifier_keys_delays_no_other_request() {
    let server = single_threaded_server();
    let key = server.db.verifier_key().unwrap().lines().next().unwrap().to_owned() + "\n";
    let keys = key.repeat(5000);
    let parsing_time = cpu_time_of(|| drop(VerifierKeys::parse(&keys).unwrap()));
    let body = json!({ "verifier_key": keys }).to_string();
    let verify = || assert_eq!(server.post("/v1/verify", &body).status, 200);
    let cpu_time = connection_thread_cpu_time(&server, verify);
    println!("{cpu_time:?}, parsing takes {parsing_time:?}");
    assert!(cpu_time < parsing_time / 2, "the keys are checked on the thread of the connections");
}
