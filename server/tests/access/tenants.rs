//! Measures whether one tenant can disturb the others: `cargo xtask soak tenants`
#![allow(clippy::disallowed_methods, reason = "clients pause in real time")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use blockdb::internals::access::{AccessRequest, NewTenant, NewToken};
use blockdb::{Db, doc};
use blockdb_test_support::wait;

use crate::serving::TestServer;

/// Records of the tenant that disturbs. A filter over all of them takes seconds.
const NOISY_TENANT_RECORDS: i64 = 100_000;
/// Requests that this tenant may send per second.
const NOISY_REQUESTS_PER_SECOND: u32 = 50;
/// Duration of each measurement.
const MEASUREMENT_DURATION: Duration = Duration::from_secs(10);
const READ_INTERVAL: Duration = Duration::from_millis(2);

fn create_tenant_token(
    server: &TestServer,
    name: &str,
    requests_per_second: Option<u32>,
) -> String {
    let tenant = NewTenant {
        name: name.to_owned(),
        requests_per_second: Some(requests_per_second),
        ..NewTenant::default()
    };
    server.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let roles = vec!["writer".to_owned()];
    let tenant = Some(name.to_owned());
    server.issue_token(NewToken {
        name: format!("{name}-app"),
        roles,
        tenant,
        ..NewToken::default()
    })
}

/// Sends a request and reads the beginning of the answer, for at most `read_timeout`. Then disconnects.
fn send_and_disconnect(
    address: SocketAddr,
    token: &str,
    method_and_path: &str,
    body: &[u8],
    read_timeout: Duration,
) {
    let Ok(mut stream) = TcpStream::connect(address) else { return };
    let head = format!(
        "{method_and_path} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let write_result = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body));
    stream.set_read_timeout(Some(read_timeout)).unwrap();
    if write_result.is_ok() {
        let _ = stream.read(&mut [0; 64]);
    }
}

/// Reads single records, with pauses, and returns the latencies at 50 and 99 percent in microseconds.
fn measure_read_latency(db: &Db) -> [u128; 2] {
    let events = db.collection("other.events");
    let started_at = Instant::now();
    let mut latencies_us = Vec::new();
    for n in 0.. {
        let key = format!("{:03}", n * 37 % 1000);
        let sent_at = Instant::now();
        assert!(events.get(&key).unwrap().is_some());
        latencies_us.push(sent_at.elapsed().as_micros());
        if started_at.elapsed() > MEASUREMENT_DURATION {
            break;
        }
        // The pauses set the rate of requests.
        wait::let_time_pass(READ_INTERVAL);
    }
    latencies_us.sort_unstable();
    [50, 99].map(|percent| latencies_us[latencies_us.len() * percent / 100])
}

/// Manages tokens until `should_stop`, and returns the longest time that a call took.
fn measure_admin_latency(db: &Db, should_stop: &AtomicBool) -> Duration {
    let mut longest = Duration::ZERO;
    for n in 0.. {
        let name = format!("token-{n}");
        let roles = vec!["reader".to_owned()];
        let new_token = NewToken { name: name.clone(), roles, ..NewToken::default() };
        for request in [
            AccessRequest::CreateToken(new_token),
            AccessRequest::RevokeToken { name },
            AccessRequest::Tenants {},
        ] {
            let sent_at = Instant::now();
            db.manage_access(&request).unwrap();
            longest = longest.max(sent_at.elapsed());
        }
        if should_stop.load(Ordering::Relaxed) {
            break;
        }
        // The pauses set the rate of requests.
        wait::let_time_pass(Duration::from_millis(200));
    }
    longest
}

#[test]
#[ignore = "a measurement, which needs an idle machine"]
fn one_tenant_at_its_limits_hardly_delays_the_others() {
    let server = TestServer::with_auth(|_| {});
    let [noisy_token, quiet_token] = [("acme", Some(NOISY_REQUESTS_PER_SECOND)), ("other", None)]
        .map(|(name, requests_per_second)| create_tenant_token(&server, name, requests_per_second));
    let db = &server.db;
    let noisy_collection = db.create_collection("acme.events", Default::default()).unwrap();
    noisy_collection
        .insert_many((0..NOISY_TENANT_RECORDS).map(|n| doc! { "n": n, "text": "x".repeat(200) }))
        .unwrap();
    noisy_collection.insert(("document", doc! { "text": "\n".repeat(8 << 20) })).unwrap();
    let quiet_collection = db.create_collection("other.events", Default::default()).unwrap();
    quiet_collection.insert_many((0..1000).map(|n| (format!("{n:03}"), doc! { "n": n }))).unwrap();
    let quiet_client = server.connect_with_token(&quiet_token).unwrap();
    let administrator =
        server.connect_with_token(&server.issue_role_token("root", "admin", "*")).unwrap();
    let filter_started_at = Instant::now();
    noisy_collection.find(doc! { "none": 1 }).unwrap().count().unwrap();
    let filter_ms = filter_started_at.elapsed().as_millis();
    let baseline_us = measure_read_latency(&quiet_client);

    let address = server.address;
    let collection_path = "/v1/collections/acme.events";
    let filter = (format!("POST {collection_path}/find"), br#"{"filter":{"none":1}}"#.to_vec());
    let sort = (format!("POST {collection_path}/find"), br#"{"sort":["-text","n"]}"#.to_vec());
    let document = (format!("GET {collection_path}/records/document"), Vec::new());
    let body = [b"{\"document\":{\"text\":\"", &vec![b'x'; 4 << 20][..], b"\"}}"].concat();
    let insert = (format!("POST {collection_path}/records"), body);
    let requests = [&filter, &filter, &sort, &document, &insert, &filter, &filter, &filter];
    let should_stop = AtomicBool::new(false);
    let (contended_us, longest_admin_call) = std::thread::scope(|scope| {
        for number in 0..64 {
            let (request, body) = requests[number % requests.len()];
            let should_stop = &should_stop;
            let noisy_token = &noisy_token;
            scope.spawn(move || {
                while !should_stop.load(Ordering::Relaxed) {
                    // Some clients leave before the answer.
                    let read_timeout_ms = if number % 4 == 0 { 500 } else { 5_000 };
                    send_and_disconnect(
                        address,
                        noisy_token,
                        request,
                        body,
                        Duration::from_millis(read_timeout_ms),
                    );
                    // Together, the clients stay at the limit of the tenant.
                    wait::let_time_pass(Duration::from_millis(
                        1000 * 64 / u64::from(NOISY_REQUESTS_PER_SECOND),
                    ));
                }
            });
        }
        let admin_thread = scope.spawn(|| measure_admin_latency(&administrator, &should_stop));
        // The measurement leaves out the warm-up.
        wait::let_time_pass(Duration::from_secs(2));
        let contended_us = measure_read_latency(&quiet_client);
        should_stop.store(true, Ordering::Relaxed);
        (contended_us, admin_thread.join().unwrap())
    });
    let p99_max_us = 10 * baseline_us[1];
    let longest_ms = longest_admin_call.as_millis();
    println!("                                 alone   next to the other tenant      limit");
    println!("read of one record, p50, us {:>10} {:>26}", baseline_us[0], contended_us[0]);
    println!(
        "read of one record, p99, us {:>10} {:>26} {p99_max_us:>10}",
        baseline_us[1], contended_us[1]
    );
    println!("administration, longest, ms {:>10} {longest_ms:>26} {:>10}", "", 1000);
    println!("a filter of the other tenant takes {filter_ms} ms");
    assert!(contended_us[1] < p99_max_us, "reads of one record are delayed too much");
    assert!(longest_ms < 1000, "administration is delayed too much");
}
