//! The server's clock stands still in these tests, and they end the steps themselves.
#![allow(clippy::disallowed_methods, reason = "tests read and change real files")]

use std::io::{Read, Write};
use std::ops::Range;
use std::path::Path;

use blockdb::internals::access::{AccessRequest, Answer, NewToken};
use blockdb::internals::host::{Clock, Host};
use blockdb::{ConnectOptions, Db, Durability, MasterKey, Options, doc};
use blockdb_test_support::{ports, wait};
use tokio::runtime::Runtime;

use super::*;
use crate::requests::front::{Kind, Outcome};
use crate::requests::traffic::Account;
use crate::{Config, Server};

const HOUR: i64 = 3600 / STEP_S;
const DAY: i64 = 24 * HOUR;
/// 2026-01-05T00:00:00Z
const ORIGIN_S: i64 = 1_767_571_200;

#[derive(Debug)]
struct StoppedClock(Arc<dyn Clock>);

impl Clock for StoppedClock {
    fn wall_us(&self) -> i64 {
        ORIGIN_S * 1_000_000
    }

    fn monotonic_us(&self) -> u64 {
        self.0.monotonic_us()
    }
}

struct Served {
    server: Server,
    db: Db,
    runtime: Runtime,
}

impl Served {
    fn start(folder: &Path, options: Options) -> Self {
        let host = Host::real();
        let host = Host { clock: Arc::new(StoppedClock(host.clock.clone())), ..host };
        let options = options.host(host).durability(Durability::parse("interval:1000").unwrap());
        let db = options.open(folder).unwrap();
        let runtime = Runtime::new().unwrap();
        let mut config = Config::default();
        config.server.listen = ports::ANY.to_owned();
        config.auth.required = true;
        config.health.interval_ms = 20;
        let server = runtime.block_on(Server::start(db.clone(), config)).unwrap();
        wait::until("the job has started", || {
            server.running().unusual.learner.lock().start.is_some()
        });
        Served { server, db, runtime }
    }

    /// Creates the collection `events` and the token `shop`, and returns its secret.
    fn prepare(&self) -> String {
        self.db.create_collection("events", Default::default()).unwrap();
        let name = "shop".to_owned();
        let roles = vec!["reader".to_owned()];
        let token = NewToken { name, roles, ..NewToken::default() };
        match self.db.manage_access(&AccessRequest::CreateToken(token)).unwrap() {
            Answer::Issued(issued) => issued.token,
            other => panic!("{other:?}"),
        }
    }

    /// Runs `steps`. In each, `events` gets `writes` records, and `shop` sends `reads` requests.
    fn live(&self, steps: Range<i64>, writes: usize, reads: usize) -> Option<String> {
        let running = self.server.running();
        running.unusual.step(running, ORIGIN_S + steps.start * STEP_S);
        for step in steps {
            for _ in 0..writes {
                self.db.collection("events").insert(doc! {}).unwrap();
            }
            let account = Account::default();
            account.set_caller(&running.app.traffic, Some("shop"));
            (0..reads).for_each(|_| account.count_request(Kind::Read, Outcome::Ok, Duration::ZERO));
            running.unusual.step(running, ORIGIN_S + (step + 1) * STEP_S);
        }
        running.unusual.complaint()
    }

    fn watched(&self) -> Vec<Subject> {
        let learner = self.server.running().unusual.learner.lock();
        let subjects = learner.watch.as_ref().unwrap().subjects();
        subjects.filter(|subject| **subject != Subject::Anonymous).cloned().collect()
    }

    fn stop(self) {
        self.runtime.block_on(self.server.stop()).unwrap();
    }
}

#[test]
fn what_was_learned_before_a_restart_raises_the_alert_after_it() {
    let folder = tempfile::tempdir().unwrap();
    let served = Served::start(folder.path(), Options::new());
    served.prepare();
    assert_eq!(served.live(0..8 * DAY + 7, 3, 10), None);
    served.stop();

    // The five hours without a server are not silence.
    let served = Served::start(folder.path(), Options::new());
    let now = 8 * DAY + 6 * HOUR;
    assert_eq!(served.live(now..now + HOUR, 3, 10), None);
    let complaint = served.live(now + HOUR..now + 2 * HOUR, 0, 1000).unwrap();
    assert_eq!(
        complaint,
        "collection \"events\": 0 writes in the hour until 2026-01-13T08:00:00Z, usually 36; \
         token \"shop\": 12000 reads in the hour until 2026-01-13T08:00:00Z, usually 120"
    );
    let health = &served.server.running().health;
    wait::until("the alert is raised", || {
        health.load().alerts.iter().any(|raised| raised.detail == complaint)
    });

    // A dropped collection and a revoked token may be silent.
    served.db.drop_collection("events", false).unwrap();
    served.db.manage_access(&AccessRequest::RevokeToken { name: "shop".to_owned() }).unwrap();
    assert_eq!(served.live(now + 2 * HOUR..now + 2 * HOUR + 1, 0, 0), None);
    assert_eq!(served.watched(), []);
    served.stop();
}

#[test]
fn an_old_token_that_was_never_used_raises_the_alert_which_lasts_over_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let served = Served::start(folder.path(), Options::new());
    served.prepare();
    assert_eq!(served.live(0..8 * DAY + 6, 0, 0), None);
    let complaint = served.live(8 * DAY + 6..8 * DAY + 7, 0, 3000).unwrap();
    assert!(complaint.starts_with("token \"shop\": 3000 reads in the hour"), "{complaint}");
    served.stop();

    let served = Served::start(folder.path(), Options::new());
    assert_eq!(served.live(8 * DAY + 8..8 * DAY + 8, 0, 0), Some(complaint));
    served.stop();
}

#[test]
fn the_file_is_encrypted_with_the_database_and_replaced_if_it_is_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let key = MasterKey::new(&MasterKey::generate());
    for (name, options) in [("plain", Options::new()), ("secret", Options::new().master_key(key))] {
        let dir = folder.path().join(name);
        let restart = |served: Served| {
            served.stop();
            Served::start(&dir, options.clone())
        };
        let served = Served::start(&dir, options.clone());
        served.prepare();
        served.live(0..2, 1, 1);
        let served = restart(served);
        assert_eq!(served.watched().len(), 2);
        let report = served.db.verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.faults.is_empty(), "{report:?}");

        let file = path(served.db.database());
        let mut bytes = std::fs::read(&file).unwrap();
        assert_eq!(bytes.windows(6).any(|text| text == b"events"), name == "plain");
        // Parts of an encrypted file are unused, so most of it is overwritten.
        let kept = bytes.len() / 8;
        bytes[kept..].fill(0x55);
        std::fs::write(&file, bytes).unwrap();
        let served = restart(served);
        assert_eq!(served.watched(), []);
        served.live(2..4, 1, 0);
        let served = restart(served);
        assert_eq!(served.watched(), [Subject::Collection("events".to_owned())]);
        served.stop();
    }
}

#[test]
fn requests_of_both_protocols_count_for_their_token_and_their_collection() {
    let folder = tempfile::tempdir().unwrap();
    let served = Served::start(folder.path(), Options::new());
    let token = served.prepare();
    let address = served.server.address();
    served.live(0..2, 1, 0);
    served.db.collection("events").insert(doc! { "text": "x".repeat(50_000) }).unwrap();

    let client = ConnectOptions::new().token(&token).connect(&format!("http://{address}")).unwrap();
    assert_eq!(client.collection("events").scan(..).all().unwrap().len(), 3);
    client.collection("events").insert(doc! {}).unwrap_err();
    client.collection("_system").scan(..).all().unwrap_err();
    client.close().unwrap();
    for token in [token.as_str(), "wrong"] {
        let mut socket = std::net::TcpStream::connect(address).unwrap();
        let request = format!(
            "GET /v1/collections/events/records HTTP/1.1\r\nhost: localhost\r\n\
             connection: close\r\nauthorization: Bearer {token}\r\n\r\n"
        );
        socket.write_all(request.as_bytes()).unwrap();
        socket.read_to_end(&mut Vec::new()).unwrap();
    }

    let counts = BTreeMap::from_iter(served.server.running().app.traffic.take());
    let shop = counts[&Subject::Token("shop".to_owned())];
    let events = counts[&Subject::Collection("events".to_owned())];
    assert_eq!((shop.writes, shop.refusals), (Some(0), Some(2)), "{shop:?}");
    assert!((100_000..110_000).contains(&shop.sent_bytes.unwrap()), "{shop:?}");
    assert_eq!((events.timed, events.refusals), (2, Some(1)), "{events:?}");
    assert!(events.timed_us > 0);
    assert_eq!(counts[&Subject::Anonymous].refusals, Some(1));
    assert_eq!(counts.len(), 3);
    served.stop();
}

#[test]
fn a_node_learns_requests_only_while_it_leads_but_always_learns_writes() {
    let id = CollectionId([1; 16]);
    let reading = |at_s, is_in_charge, count| {
        let collections = [("events".to_owned(), Totals { id, records: count, reads: count })];
        Reading { at_s, is_valid: true, is_in_charge, collections: collections.into() }
    };
    let requests = vec![(Subject::Anonymous, Activity { reads: Some(0), ..Activity::default() })];
    let found = activities(&reading(0, true, 5), &reading(STEP_S, false, 9), requests);
    let writes = Activity { writes: Some(4), ..Activity::default() };
    assert_eq!(found, [(Subject::Collection("events".to_owned()), writes)].into());
}
