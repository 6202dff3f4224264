//! Runs a server that keeps its backups and published checkpoints in a storage with faults, and kills the server in the middle
//! of backups. Afterwards the last reported backup must be restored with all its records, and the log must contain all
//! published checkpoints.
//!
//! `BLOCKDB_KILLS` sets the number of kills (default 5), and `BLOCKDB_SEED` their moments and the faults.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::proof::{Checkpoint, Note};
use blockdb::{Code, CollectionOptions, Db, Options, Result, VerifyOptions, doc};
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, checkpoint_object_name};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::threads::SetFlagOnDrop;
use blockdb_test_support::{ports, wait};

use crate::moto::{Moto, ProxyFault, start_proxy};
use crate::shell::Shell;

const BACKUP_URL: &str = "s3://plain/backup";
const CHECKPOINTS_URL: &str = "s3://plain/audit";
/// About as many requests as a backup of this test sends.
const REQUESTS_PER_BACKUP: u64 = 28;

fn env_u64(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Decides which requests to the storage fail.
struct FaultInjector {
    rng: SeededRng,
    /// Whether all requests fail.
    is_down: bool,
    /// The fault of one request of a backup, and how many others come before it.
    scheduled_fault: Option<(u64, ProxyFault)>,
    /// How often each request has failed since its last success.
    failure_counts: HashMap<String, u32>,
}

impl FaultInjector {
    fn fault_for(&mut self, request: String) -> Option<ProxyFault> {
        if request.contains("backup")
            && let Some((skip_count, fault)) = self.scheduled_fault.take()
        {
            if skip_count == 0 {
                return Some(fault);
            }
            self.scheduled_fault = Some((skip_count - 1, fault));
        }
        if self.is_down {
            return Some(ProxyFault::Status(503));
        }
        let failures = self.failure_counts.entry(request).or_default();
        // A request is sent up to five times.
        if *failures == 3 || self.rng.next_below(100) >= 15 {
            *failures = 0;
            return None;
        }
        *failures += 1;
        Some(match self.rng.next_below(6) {
            0 => ProxyFault::RequestLost,
            1 => ProxyFault::ResponseLost,
            2 => ProxyFault::PartialResponse,
            3 => ProxyFault::Status(500),
            4 => ProxyFault::Status(503),
            // Longer than `publish.timeout_ms`.
            _ => ProxyFault::Delayed(Duration::from_millis(1500)),
        })
    }
}

/// The environment of a command that uses the storage at `endpoint`.
pub fn aws_variables<'a>(
    options: &'a ObjectStoreOptions,
    endpoint: &'a str,
) -> [(&'static str, &'a str); 5] {
    [
        ("AWS_ENDPOINT_URL_S3", endpoint),
        ("AWS_REGION", options.region.as_deref().unwrap()),
        ("AWS_ACCESS_KEY_ID", options.access_key_id.as_deref().unwrap()),
        ("AWS_SECRET_ACCESS_KEY", options.secret_access_key.as_deref().unwrap()),
        ("AWS_SESSION_TOKEN", ""),
    ]
}

/// Checks a restored database. It has at least the first `min_records` records, in order.
fn check_restored(folder: &Path, min_records: u64) {
    let db = Options::new().create(false).open(folder).unwrap();
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    let mut count = 0;
    for record in db.collection("events").revisions(None, None).unwrap() {
        let n = record.unwrap().document.get("n").unwrap().unwrap().as_i64();
        assert_eq!(n, Some(count), "a record is missing or doubled");
        count += 1;
    }
    assert!(count as u64 >= min_records, "{count} of {min_records} reported records");
}

/// Inserts numbered records and signs the log, until `should_stop`. `written_count` is the number of acknowledged records so far.
fn insert_until_stopped(db: &Db, written_count: &AtomicU64, should_stop: &AtomicBool) {
    let events = db.collection("events");
    for n in written_count.load(Ordering::Relaxed).. {
        if should_stop.load(Ordering::Relaxed) {
            return;
        }
        events.insert(doc! { "n": n as i64 }).expect("repeated until it is done");
        written_count.store(n + 1, Ordering::Relaxed);
        if n.is_multiple_of(100) {
            events.checkpoint().expect("repeated, too");
        }
    }
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn reported_backups_and_published_checkpoints_survive_faults_and_kills() {
    let kill_count = env_u64("BLOCKDB_KILLS", 5);
    let seed = env_u64("BLOCKDB_SEED", 1);
    println!(
        "repeat: BLOCKDB_SEED={seed} BLOCKDB_KILLS={kill_count} cargo xtask test --only storage"
    );
    let mut rng = SeededRng::new(seed);
    let moto = Moto::start();
    let shell = Shell::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let faults = Arc::new(Mutex::new(FaultInjector {
        rng: SeededRng::new(seed + 1),
        is_down: false,
        scheduled_fault: None,
        failure_counts: HashMap::new(),
    }));
    let proxy_faults = faults.clone();
    let direct_endpoint = moto.options.endpoint.as_deref().unwrap();
    let address = runtime.block_on(start_proxy(direct_endpoint, move |request| {
        proxy_faults.lock().unwrap().fault_for(format!("{} {}", request.method(), request.uri()))
    }));
    let endpoint = format!("http://{address}");
    let faulty_variables = aws_variables(&moto.options, &endpoint);
    let direct_variables = aws_variables(&moto.options, direct_endpoint);
    let settings = format!(
        "[backup]\nplace = {BACKUP_URL:?}\nschedule = \"1m\"\n\
         [publish]\nplace = {CHECKPOINTS_URL:?}\ninterval_ms = 1000\ntimeout_ms = 1000\n"
    );
    shell.write("blockdb.toml", settings);
    let listen_address = ports::reserve_address();
    let start = || {
        let arguments = ["--config", "blockdb.toml", "--listen", &listen_address];
        ServerProcess::start_with_env(&shell.path("."), &arguments, &faulty_variables)
    };
    let mut server = start();
    let url = server.url.clone();
    let db = Db::connect(&url).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    let system_record_count = db.collection("_system").count().unwrap();

    let written_count = AtomicU64::new(1);
    let should_stop = AtomicBool::new(false);
    // Makes a backup, and returns how many records of `events` it has.
    let back_up = || -> Result<u64> {
        let acknowledged_count = written_count.load(Ordering::Relaxed);
        // Like a command, with a connection of its own.
        let records = Db::connect(&url)?.backup("")?.records - system_record_count;
        assert!(
            records >= acknowledged_count,
            "{records} of {acknowledged_count} acknowledged records"
        );
        Ok(records)
    };
    let restore = |name: &str, min_records: u64| {
        let mut command = shell.blockdb_command(&format!("--db {name} restore {BACKUP_URL}"));
        let output = command.envs(faulty_variables).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        check_restored(&shell.path(name), min_records);
    };
    let verify_against_published = |db: &str| {
        let mut command =
            shell.blockdb_command(&format!("--db {db} verify --against {CHECKPOINTS_URL}"));
        let output = command.envs(direct_variables).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let checkpoint_store = ObjectStorage::open(CHECKPOINTS_URL, &moto.options).unwrap();
    // Waits until the newest checkpoint is published. No writer runs.
    let await_newest_published = || {
        let note = events.checkpoint().unwrap();
        let checkpoint = Checkpoint::parse_text(Note::parse(&note).unwrap().text()).unwrap();
        let name = checkpoint_object_name(&checkpoint);
        wait::until(&format!("{name} is published"), || {
            runtime.block_on(checkpoint_store.get(&name)).unwrap().is_some()
        });
    };
    events.insert(doc! { "n": 0 }).unwrap();
    await_newest_published();

    let mut reported_records = back_up().unwrap();
    let server = std::thread::scope(|scope| {
        let _stop_guard = SetFlagOnDrop(&should_stop);
        scope.spawn(|| insert_until_stopped(&db, &written_count, &should_stop));
        for kill_index in 0..kill_count {
            let (notify_tx, notified) = channel();
            let fault = ProxyFault::NeverAnswered {
                is_forwarded: rng.next_below(2) == 0,
                notify_tx: notify_tx.clone(),
            };
            faults.lock().unwrap().scheduled_fault =
                Some((rng.next_below(REQUESTS_PER_BACKUP), fault));
            let back_up = &back_up;
            let backup_thread = scope.spawn(move || {
                let result = back_up();
                notify_tx.send(()).unwrap();
                result
            });
            notified.recv_timeout(wait::TIMEOUT).expect("the backup ends or waits for the storage");
            faults.lock().unwrap().scheduled_fault = None;
            server.kill();
            server = start();
            match backup_thread.join().unwrap() {
                Ok(records) => reported_records = records,
                Err(error) => assert_eq!(error.code(), Code::Unavailable, "{error}"),
            }
            restore(&format!("restored-{kill_index}"), reported_records);

            if kill_index % 2 == 1 {
                faults.lock().unwrap().is_down = true;
                assert_eq!(back_up().unwrap_err().code(), Code::Unavailable);
                faults.lock().unwrap().is_down = false;
            }
            reported_records = back_up().unwrap();
            verify_against_published(&url);
        }
        server
    });
    restore("restored", reported_records);
    await_newest_published();
    assert!(server.terminate().success());
    verify_against_published("data");
}
