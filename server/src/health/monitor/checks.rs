//! The checks for `/health/ready`: a read, a write, the free disk space, and the contact of a node with its cluster.
//! The first three run on threads for blocking work. One that hangs counts as failed, and does not start again before
//! it has returned.

use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::{Code, Db, Error, Result};
use tokio::time::{Instant, timeout};

use super::report::{Check, Report};
use crate::node::cluster::Contact;
use crate::running::Running;
use crate::tasks::{Task, spawn_blocking};

/// Time limit for a check. A healthy database needs a few milliseconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The checks, including those that have not returned yet.
#[derive(Debug, Default)]
pub struct Checks {
    read: Checking,
    write: Checking,
    disk: Checking,
}

/// A check that may still be running, and when it started.
#[derive(Debug, Default)]
struct Checking(Option<(Instant, Task<Result<String>>)>);

impl Checks {
    /// Runs all checks at the same time.
    pub async fn run(&mut self, running: &Running) -> Report {
        let db = running.app.db.clone();
        let free_bytes_min = running.config.load().alerts.disk_free_bytes_min;
        let reader = db.clone();
        let writer = db.clone();
        let (read, write, disk) = tokio::join!(
            self.read.run(move || read(&reader)),
            self.write.run(move || write(writer.database())),
            self.disk.run(move || space(db.database(), free_bytes_min)),
        );
        let mut report = Report::default();
        report.add("read", read);
        report.add("write", write);
        report.add("disk_space", disk);
        if let Some(cluster) = &running.cluster {
            report.add("cluster", leader(cluster.contact()));
        }
        report
    }
}

impl Checking {
    async fn run(&mut self, act: impl FnOnce() -> Result<String> + Send + 'static) -> Check {
        let begin = || (Instant::now(), spawn_blocking(act));
        let (begun, under_way) = self.0.get_or_insert_with(begin);
        let answer = timeout(ANSWER_WITHIN, under_way).await;
        let took = begun.elapsed();
        let answer = match answer {
            Err(_) => Err(Error::new(Code::Timeout, format!("no response for {took:.0?}"))),
            Ok(ended) => {
                self.0 = None;
                ended.unwrap_or_else(|_| Err(Error::new(Code::Internal, "the check panicked")))
            }
        };
        let (ok, detail) = match answer {
            Ok(found) => (true, found),
            Err(error) => (false, error.to_string()),
        };
        Check { ok, detail, took_ms: took.as_secs_f64() * 1000.0 }
    }
}

/// Reads a record of `_system`, which every database has.
fn read(db: &Db) -> Result<String> {
    let found = db.collection("_system").scan(..).limit(1).all()?;
    Ok(format!("{} record of _system read", found.len()))
}

/// Runs an empty commit and syncs the log. This fails whenever a write would fail.
fn write(database: &Database) -> Result<String> {
    database.probe_write()?;
    Ok("the log accepts writes and syncs them".to_owned())
}

/// Reports whether this node has contact with a leader, and how long the last confirmation took.
fn leader(contact: &Contact) -> Check {
    let lost = contact.lost();
    let ended = contact.ended();
    let ok = lost.is_zero() && ended.is_none();
    let detail = match ended {
        Some(ended) => ended.detail().to_owned(),
        None if ok => "a majority of the nodes confirms the leader".to_owned(),
        None => format!("no contact with a leader for {} s", lost.as_secs()),
    };
    Check { ok, detail, took_ms: contact.took().as_secs_f64() * 1000.0 }
}

fn space(database: &Database, free_bytes_min: u64) -> Result<String> {
    match database.free_bytes()? {
        None => Ok("this system does not report the free space".to_owned()),
        Some(free) if free >= free_bytes_min => Ok(format!("{free} bytes free")),
        Some(free) => Err(Error::new(
            Code::StorageFull,
            format!("{free} bytes free, less than alerts.disk_free_bytes_min, {free_bytes_min}"),
        )),
    }
}
