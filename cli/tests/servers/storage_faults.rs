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
use blockdb_storage::{ObjectStorage, PlaceOptions, name_of};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use crate::moto::{Moto, ProxyFault, proxy};
use crate::shell::Shell;

const BACKUPS: &str = "s3://plain/backup";
const CHECKPOINTS: &str = "s3://plain/audit";
/// About as many requests as a backup of this test sends.
const REQUESTS: u64 = 28;

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Decides which requests to the storage fail.
struct Faults {
    dice: SeededRng,
    /// Whether all requests fail.
    is_down: bool,
    /// The fault of one request of a backup, and how many others come before it.
    held: Option<(u64, ProxyFault)>,
    /// How often each request has failed since its last success.
    failures: HashMap<String, u32>,
}

impl Faults {
    fn next(&mut self, request: String) -> Option<ProxyFault> {
        if request.contains("backup")
            && let Some((before, fault)) = self.held.take()
        {
            if before == 0 {
                return Some(fault);
            }
            self.held = Some((before - 1, fault));
        }
        if self.is_down {
            return Some(ProxyFault::Status(503));
        }
        let failures = self.failures.entry(request).or_default();
        // A request is sent up to five times.
        if *failures == 3 || self.dice.below(100) >= 15 {
            *failures = 0;
            return None;
        }
        *failures += 1;
        Some(match self.dice.below(6) {
            0 => ProxyFault::RequestLost,
            1 => ProxyFault::ResponseLost,
            2 => ProxyFault::Partial,
            3 => ProxyFault::Status(500),
            4 => ProxyFault::Status(503),
            // Longer than `publish.timeout_ms`.
            _ => ProxyFault::Late(Duration::from_millis(1500)),
        })
    }
}

/// The environment of a command that uses the storage at `endpoint`.
pub fn environment<'a>(
    options: &'a PlaceOptions,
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

/// Checks a restored database. It has at least the first `least` records, in order.
fn check(folder: &Path, least: u64) {
    let db = Options::new().create(false).open(folder).unwrap();
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    let mut count = 0;
    for record in db.collection("events").changes(None, None).unwrap() {
        let n = record.unwrap().document.get("n").unwrap().unwrap().as_i64();
        assert_eq!(n, Some(count), "a record is missing or doubled");
        count += 1;
    }
    assert!(count as u64 >= least, "{count} of {least} reported records");
}

/// Ends the writer, also if the test fails.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Inserts numbered records and signs the log, until `is_over`. `written` is the number of acknowledged records so far.
fn write(db: &Db, written: &AtomicU64, is_over: &AtomicBool) {
    let events = db.collection("events");
    for n in written.load(Ordering::Relaxed).. {
        if is_over.load(Ordering::Relaxed) {
            return;
        }
        events.insert(doc! { "n": n as i64 }).expect("repeated until it is done");
        written.store(n + 1, Ordering::Relaxed);
        if n.is_multiple_of(100) {
            events.checkpoint().expect("repeated, too");
        }
    }
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn reported_backups_and_published_checkpoints_survive_faults_and_kills() {
    let kills = variable("BLOCKDB_KILLS", 5);
    let seed = variable("BLOCKDB_SEED", 1);
    println!("repeat: BLOCKDB_SEED={seed} BLOCKDB_KILLS={kills} cargo xtask test --only storage");
    let mut dice = SeededRng::new(seed);
    let moto = Moto::start();
    let shell = Shell::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let faults = Arc::new(Mutex::new(Faults {
        dice: SeededRng::new(seed + 1),
        is_down: false,
        held: None,
        failures: HashMap::new(),
    }));
    let next = faults.clone();
    let direct = moto.options.endpoint.as_deref().unwrap();
    let address = runtime.block_on(proxy(direct, move |request| {
        next.lock().unwrap().next(format!("{} {}", request.method(), request.uri()))
    }));
    let endpoint = format!("http://{address}");
    let with_faults = environment(&moto.options, &endpoint);
    let without = environment(&moto.options, direct);
    let copy = shell.path("copy");
    let settings = format!(
        "[backup]\nplace = {BACKUPS:?}\nschedule = \"1m\"\ncopy = {copy:?}\n\
         [publish]\nplace = {CHECKPOINTS:?}\ninterval_ms = 1000\ntimeout_ms = 1000\n"
    );
    shell.write("blockdb.toml", settings);
    let listen = ports::reserve_address();
    let start = || {
        let arguments = ["--config", "blockdb.toml", "--listen", &listen];
        ServerProcess::start_with_env(&shell.path("."), &arguments, &with_faults)
    };
    let mut server = start();
    let url = server.url.clone();
    let db = Db::connect(&url).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    let others = db.collection("_system").count().unwrap();

    let written = AtomicU64::new(1);
    let is_over = AtomicBool::new(false);
    // Makes a backup, and returns how many records of `events` it has.
    let back_up = || -> Result<u64> {
        let before = written.load(Ordering::Relaxed);
        // Like a command, with a connection of its own.
        let records = Db::connect(&url)?.backup("")?.records - others;
        assert!(records >= before, "{records} of {before} acknowledged records");
        Ok(records)
    };
    let restore = |name: &str, least: u64| {
        let mut command = shell.blockdb(&format!("--db {name} restore {BACKUPS}"));
        let output = command.envs(with_faults).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        check(&shell.path(name), least);
    };
    let compare = |db: &str| {
        let mut command = shell.blockdb(&format!("--db {db} verify --against {CHECKPOINTS}"));
        let output = command.envs(without).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let published = ObjectStorage::open(CHECKPOINTS, &moto.options).unwrap();
    // Waits until the newest checkpoint is published. No writer runs.
    let await_newest = || {
        let note = events.checkpoint().unwrap();
        let checkpoint = Checkpoint::parse_text(Note::parse(&note).unwrap().text()).unwrap();
        let name = name_of(&checkpoint);
        wait::until(&format!("{name} is published"), || {
            runtime.block_on(published.get(&name)).unwrap().is_some()
        });
    };
    events.insert(doc! { "n": 0 }).unwrap();
    await_newest();

    let mut reported = back_up().unwrap();
    let server = std::thread::scope(|scope| {
        let _ending = Ending(&is_over);
        scope.spawn(|| write(&db, &written, &is_over));
        for kill in 0..kills {
            let (held, ended) = channel();
            let fault = ProxyFault::Held { is_carried_out: dice.below(2) == 0, held: held.clone() };
            faults.lock().unwrap().held = Some((dice.below(REQUESTS), fault));
            let back_up = &back_up;
            let interrupted = scope.spawn(move || {
                let done = back_up();
                held.send(()).unwrap();
                done
            });
            ended.recv_timeout(wait::TIMEOUT).expect("the backup ends or waits for the storage");
            faults.lock().unwrap().held = None;
            server.kill();
            server = start();
            match interrupted.join().unwrap() {
                Ok(records) => reported = records,
                Err(error) => assert_eq!(error.code(), Code::Unavailable, "{error}"),
            }
            restore(&format!("restored-{kill}"), reported);

            if kill % 2 == 1 {
                faults.lock().unwrap().is_down = true;
                assert_eq!(back_up().unwrap_err().code(), Code::Unavailable);
                faults.lock().unwrap().is_down = false;
            }
            reported = back_up().unwrap();
            compare(&url);
        }
        server
    });
    restore("restored", reported);
    await_newest();
    assert!(server.terminate().success());
    compare("data");
}
