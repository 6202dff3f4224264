//! The server's clock stands still in these tests, and they end the steps themselves.
#![allow(clippy::disallowed_methods, reason = "tests read and change real files")]

use std::io::{Read, Write};
use std::ops::Range;
use std::path::Path;

use blockdb::internals::access::{AccessRequest, AccessResult, NewToken};
use blockdb::internals::host::{Clock, Host};
use blockdb::{ConnectOptions, Db, Durability, MasterKey, Options, doc};
use blockdb_server::requests::middleware::{RequestKind, RequestOutcome};
use blockdb_server::requests::traffic::RequestSubjects;
use blockdb_server::{Config, Server};
use blockdb_test_support::{ports, wait};
use tokio::runtime::Runtime;

use super::*;

const STEPS_PER_HOUR: i64 = 3600 / OBSERVATION_STEP_S;
const STEPS_PER_DAY: i64 = 24 * STEPS_PER_HOUR;
/// 2026-01-05T00:00:00Z
const START_TIME_S: i64 = 1_767_571_200;

#[derive(Debug)]
struct StoppedClock(Arc<dyn Clock>);

impl Clock for StoppedClock {
    fn wall_us(&self) -> i64 {
        START_TIME_S * 1_000_000
    }

    fn monotonic_us(&self) -> u64 {
        self.0.monotonic_us()
    }
}

fn job_of(server: &ServerContext) -> &AnomalyJob {
    server.app.add_ons.get().unwrap()
}

struct TestServer {
    server: Server,
    db: Db,
    runtime: Runtime,
}

impl TestServer {
    fn start(folder: &Path, options: Options) -> Self {
        crate::register();
        let host = Host::real();
        let host = Host { clock: Arc::new(StoppedClock(host.clock.clone())), ..host };
        let options = options.host(host).durability(Durability::parse("interval:1000").unwrap());
        let db = options.open(folder).unwrap();
        let runtime = Runtime::new().unwrap();
        let mut config = Config::default();
        config.server.listen = ports::ANY_PORT_ADDRESS.to_owned();
        config.auth.required = true;
        config.health.interval_ms = 20;
        let server = runtime.block_on(Server::start(db.clone(), config)).unwrap();
        wait::until("the job has started", || {
            job_of(server.context()).state.lock().step_start_counters.is_some()
        });
        TestServer { server, db, runtime }
    }

    /// Creates the collection `events` and the token `shop`, and returns its secret.
    fn create_collection_and_token(&self) -> String {
        self.db.create_collection("events", Default::default()).unwrap();
        let name = "shop".to_owned();
        let roles = vec!["reader".to_owned()];
        let token = NewToken { name, roles, ..NewToken::default() };
        match self.db.manage_access(&AccessRequest::CreateToken(token)).unwrap() {
            AccessResult::Issued(issued) => issued.token,
            other => panic!("{other:?}"),
        }
    }

    /// Runs `steps`. In each, `events` gets `writes_per_step` records, and `shop` sends `reads_per_step` requests.
    fn simulate_steps(
        &self,
        steps: Range<i64>,
        writes_per_step: usize,
        reads_per_step: usize,
    ) -> Option<String> {
        let context = self.server.context();
        job_of(context).advance_step(context, START_TIME_S + steps.start * OBSERVATION_STEP_S);
        for step in steps {
            for _ in 0..writes_per_step {
                self.db.collection("events").insert(doc! {}).unwrap();
            }
            let account = RequestSubjects::default();
            account.set_caller(&context.app.traffic, Some("shop"));
            (0..reads_per_step).for_each(|_| {
                account.count_request(RequestKind::Read, RequestOutcome::Ok, Duration::ZERO)
            });
            job_of(context).advance_step(context, START_TIME_S + (step + 1) * OBSERVATION_STEP_S);
        }
        job_of(context).unusual_activity()
    }

    fn watched_subjects(&self) -> Vec<ActivitySubject> {
        let state = job_of(self.server.context()).state.lock();
        let subjects = state.detector.as_ref().unwrap().subjects();
        subjects.filter(|subject| **subject != ActivitySubject::Anonymous).cloned().collect()
    }

    fn stop(self) {
        self.runtime.block_on(self.server.stop()).unwrap();
    }
}

#[test]
fn what_was_learned_before_a_restart_raises_the_alert_after_it() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = TestServer::start(folder.path(), Options::new());
    fixture.create_collection_and_token();
    assert_eq!(fixture.simulate_steps(0..8 * STEPS_PER_DAY + 7, 3, 10), None);
    fixture.stop();

    // The five hours without a server are not silence.
    let fixture = TestServer::start(folder.path(), Options::new());
    let now_step = 8 * STEPS_PER_DAY + 6 * STEPS_PER_HOUR;
    assert_eq!(fixture.simulate_steps(now_step..now_step + STEPS_PER_HOUR, 3, 10), None);
    let alert = fixture
        .simulate_steps(now_step + STEPS_PER_HOUR..now_step + 2 * STEPS_PER_HOUR, 0, 1000)
        .unwrap();
    assert_eq!(
        alert,
        "collection \"events\": 0 writes in the hour until 2026-01-13T08:00:00Z, usually 36; \
         token \"shop\": 12000 reads in the hour until 2026-01-13T08:00:00Z, usually 120"
    );
    let health = &fixture.server.context().health;
    wait::until("the alert is raised", || {
        health.load().alerts.iter().any(|raised| raised.detail == alert)
    });

    // A dropped collection and a revoked token may be silent.
    fixture.db.drop_collection("events", false).unwrap();
    fixture.db.manage_access(&AccessRequest::RevokeToken { name: "shop".to_owned() }).unwrap();
    assert_eq!(
        fixture.simulate_steps(
            now_step + 2 * STEPS_PER_HOUR..now_step + 2 * STEPS_PER_HOUR + 1,
            0,
            0
        ),
        None
    );
    assert_eq!(fixture.watched_subjects(), []);
    fixture.stop();
}

#[test]
fn an_old_token_that_was_never_used_raises_the_alert_which_lasts_over_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = TestServer::start(folder.path(), Options::new());
    fixture.create_collection_and_token();
    assert_eq!(fixture.simulate_steps(0..8 * STEPS_PER_DAY + 6, 0, 0), None);
    let alert =
        fixture.simulate_steps(8 * STEPS_PER_DAY + 6..8 * STEPS_PER_DAY + 7, 0, 3000).unwrap();
    assert!(alert.starts_with("token \"shop\": 3000 reads in the hour"), "{alert}");
    fixture.stop();

    let fixture = TestServer::start(folder.path(), Options::new());
    assert_eq!(
        fixture.simulate_steps(8 * STEPS_PER_DAY + 8..8 * STEPS_PER_DAY + 8, 0, 0),
        Some(alert)
    );
    fixture.stop();
}

#[test]
fn the_file_is_encrypted_with_the_database_and_replaced_if_it_is_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let key = MasterKey::new(&MasterKey::generate());
    for (name, options) in [("plain", Options::new()), ("secret", Options::new().master_key(key))] {
        let dir = folder.path().join(name);
        let restart = |fixture: TestServer| {
            fixture.stop();
            TestServer::start(&dir, options.clone())
        };
        let fixture = TestServer::start(&dir, options.clone());
        fixture.create_collection_and_token();
        fixture.simulate_steps(0..2, 1, 1);
        let fixture = restart(fixture);
        assert_eq!(fixture.watched_subjects().len(), 2);
        let report = fixture.db.verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.faults.is_empty(), "{report:?}");

        let file = detector_model_path(fixture.db.database());
        let mut bytes = std::fs::read(&file).unwrap();
        assert_eq!(bytes.windows(6).any(|text| text == b"events"), name == "plain");
        // Parts of an encrypted file are unused, so most of it is overwritten.
        let intact_prefix_len = bytes.len() / 8;
        bytes[intact_prefix_len..].fill(0x55);
        std::fs::write(&file, bytes).unwrap();
        let fixture = restart(fixture);
        assert_eq!(fixture.watched_subjects(), []);
        fixture.simulate_steps(2..4, 1, 0);
        let fixture = restart(fixture);
        assert_eq!(fixture.watched_subjects(), [ActivitySubject::Collection("events".to_owned())]);
        fixture.stop();
    }
}

#[test]
fn requests_of_both_protocols_count_for_their_token_and_their_collection() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = TestServer::start(folder.path(), Options::new());
    let token = fixture.create_collection_and_token();
    let address = fixture.server.address();
    fixture.simulate_steps(0..2, 1, 0);
    fixture.db.collection("events").insert(doc! { "text": "x".repeat(50_000) }).unwrap();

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

    let counts = BTreeMap::from_iter(take_activities(&fixture.server.context().app.traffic));
    let shop = counts[&ActivitySubject::Token("shop".to_owned())];
    let events = counts[&ActivitySubject::Collection("events".to_owned())];
    assert_eq!((shop.writes, shop.refusals), (Some(0), Some(2)), "{shop:?}");
    assert!((100_000..110_000).contains(&shop.sent_bytes.unwrap()), "{shop:?}");
    assert_eq!((events.timed_requests, events.refusals), (2, Some(1)), "{events:?}");
    assert!(events.total_latency_us > 0);
    assert_eq!(counts[&ActivitySubject::Anonymous].refusals, Some(1));
    assert_eq!(counts.len(), 3);
    fixture.stop();
}

#[test]
fn a_node_learns_requests_only_while_it_leads_but_always_learns_writes() {
    let id = CollectionId([1; 16]);
    let snapshot = |at_s, serves_all_requests, count| {
        let collections =
            [("events".to_owned(), CollectionTotals { id, records: count, reads: count })];
        CounterSnapshot {
            step_boundary_s: at_s,
            is_on_time_and_caught_up: true,
            serves_all_requests,
            collections: collections.into(),
        }
    };
    let requests =
        vec![(ActivitySubject::Anonymous, Activity { reads: Some(0), ..Activity::default() })];
    let by_subject =
        activity_between(&snapshot(0, true, 5), &snapshot(OBSERVATION_STEP_S, false, 9), requests);
    let writes = Activity { writes: Some(4), ..Activity::default() };
    assert_eq!(by_subject, [(ActivitySubject::Collection("events".to_owned()), writes)].into());
}
