//! Measures whether one tenant can disturb the others: `cargo xtask soak tenants`
#![allow(clippy::disallowed_methods, reason = "clients pause in real time")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use blockdb::internals::access::{AccessRequest, NewTenant, NewToken};
use blockdb::{Db, doc};
use blockdb_test_support::wait;

use crate::serving::Served;

/// Records of the tenant that disturbs. A filter over all of them takes seconds.
const RECORDS: i64 = 100_000;
/// Requests that this tenant may send per second.
const REQUESTS: u32 = 50;
/// Duration of each measurement.
const MEASURED: Duration = Duration::from_secs(10);
const BETWEEN_READS: Duration = Duration::from_millis(2);

fn tenant(served: &Served, name: &str, requests_per_second: Option<u32>) -> String {
    let tenant = NewTenant { name: name.to_owned(), requests_per_second, ..NewTenant::default() };
    served.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let roles = vec!["writer".to_owned()];
    let tenant = Some(name.to_owned());
    served.issue(NewToken { name: format!("{name}-app"), roles, tenant, ..NewToken::default() })
}

/// Sends a request and reads the beginning of the answer, for at most `patience`. Then disconnects.
fn send(address: SocketAddr, token: &str, request: &str, body: &[u8], patience: Duration) {
    let Ok(mut stream) = TcpStream::connect(address) else { return };
    let head = format!(
        "{request} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let sent = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body));
    stream.set_read_timeout(Some(patience)).unwrap();
    if sent.is_ok() {
        let _ = stream.read(&mut [0; 64]);
    }
}

/// Reads single records, with pauses, and returns the latencies at 50 and 99 percent in microseconds.
fn read(db: &Db) -> [u128; 2] {
    let events = db.collection("other.events");
    let begun = Instant::now();
    let mut took = Vec::new();
    for n in 0.. {
        let key = format!("{:03}", n * 37 % 1000);
        let sent = Instant::now();
        assert!(events.get(&key).unwrap().is_some());
        took.push(sent.elapsed().as_micros());
        if begun.elapsed() > MEASURED {
            break;
        }
        // The pauses set the rate of requests.
        wait::let_time_pass(BETWEEN_READS);
    }
    took.sort_unstable();
    [50, 99].map(|percent| took[took.len() * percent / 100])
}

/// Manages tokens until `ends`, and returns the longest time that a call took.
fn administer(db: &Db, ends: &AtomicBool) -> Duration {
    let mut longest = Duration::ZERO;
    for n in 0.. {
        let name = format!("token-{n}");
        let roles = vec!["reader".to_owned()];
        let new = NewToken { name: name.clone(), roles, ..NewToken::default() };
        for act in [
            AccessRequest::CreateToken(new),
            AccessRequest::RevokeToken { name },
            AccessRequest::Tenants {},
        ] {
            let sent = Instant::now();
            db.manage_access(&act).unwrap();
            longest = longest.max(sent.elapsed());
        }
        if ends.load(Ordering::Relaxed) {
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
    let served = Served::new(|_| {});
    let [bad, good] =
        [("acme", Some(REQUESTS)), ("other", None)].map(|(name, max)| tenant(&served, name, max));
    let db = &served.db;
    let large = db.create_collection("acme.events", Default::default()).unwrap();
    large.insert_many((0..RECORDS).map(|n| doc! { "n": n, "text": "x".repeat(200) })).unwrap();
    large.insert(("document", doc! { "text": "\n".repeat(8 << 20) })).unwrap();
    let small = db.create_collection("other.events", Default::default()).unwrap();
    small.insert_many((0..1000).map(|n| (format!("{n:03}"), doc! { "n": n }))).unwrap();
    let other = served.connect(&good).unwrap();
    let administrator = served.connect(&served.token("root", "admin", "*")).unwrap();
    let sent = Instant::now();
    large.find(doc! { "none": 1 }).unwrap().count().unwrap();
    let filter_ms = sent.elapsed().as_millis();
    let usual = read(&other);

    let address = served.address;
    let collection = "/v1/collections/acme.events";
    let filter = (format!("POST {collection}/find"), br#"{"filter":{"none":1}}"#.to_vec());
    let sort = (format!("POST {collection}/find"), br#"{"sort":["-text","n"]}"#.to_vec());
    let document = (format!("GET {collection}/records/document"), Vec::new());
    let body = [b"{\"document\":{\"text\":\"", &vec![b'x'; 4 << 20][..], b"\"}}"].concat();
    let insert = (format!("POST {collection}/records"), body);
    let kinds = [&filter, &filter, &sort, &document, &insert, &filter, &filter, &filter];
    let ends = AtomicBool::new(false);
    let (disturbed, longest) = std::thread::scope(|scope| {
        for number in 0..64 {
            let (request, body) = kinds[number % kinds.len()];
            let ends = &ends;
            let bad = &bad;
            scope.spawn(move || {
                while !ends.load(Ordering::Relaxed) {
                    // Some clients leave before the answer.
                    let patience = if number % 4 == 0 { 500 } else { 5_000 };
                    send(address, bad, request, body, Duration::from_millis(patience));
                    // Together, the clients stay at the limit of the tenant.
                    wait::let_time_pass(Duration::from_millis(1000 * 64 / u64::from(REQUESTS)));
                }
            });
        }
        let managing = scope.spawn(|| administer(&administrator, &ends));
        // The measurement leaves out the warm-up.
        wait::let_time_pass(Duration::from_secs(2));
        let disturbed = read(&other);
        ends.store(true, Ordering::Relaxed);
        (disturbed, managing.join().unwrap())
    });
    let p99_max = 10 * usual[1];
    let longest_ms = longest.as_millis();
    println!("                                 alone   next to the other tenant      limit");
    println!("read of one record, p50, us {:>10} {:>26}", usual[0], disturbed[0]);
    println!("read of one record, p99, us {:>10} {:>26} {p99_max:>10}", usual[1], disturbed[1]);
    println!("administration, longest, ms {:>10} {longest_ms:>26} {:>10}", "", 1000);
    println!("a filter of the other tenant takes {filter_ms} ms");
    assert!(disturbed[1] < p99_max, "reads of one record are delayed too much");
    assert!(longest_ms < 1000, "administration is delayed too much");
}
