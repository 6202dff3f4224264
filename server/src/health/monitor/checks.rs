//! The checks for `/health/ready`: a read, a write, the free disk space, and the contact of a node with its cluster.
//! The first three run on threads for blocking work. One that hangs counts as failed, and does not start again before
//! it has returned.

use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::{Code, Db, Error, Result};
use tokio::time::{Instant, timeout};

use super::report::{CheckResult, HealthReport};
use crate::context::ServerContext;
use crate::node::cluster::LeaderContact;
use crate::tasks::{Task, spawn_blocking};

/// Time limit for a check. A healthy database needs a few milliseconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The checks, including those that have not returned yet.
#[derive(Debug, Default)]
pub struct ReadinessChecks {
    read: CheckSlot,
    write: CheckSlot,
    disk: CheckSlot,
}

/// A check that may still be running, and when it started.
#[derive(Debug, Default)]
struct CheckSlot(Option<(Instant, Task<Result<String>>)>);

impl ReadinessChecks {
    /// Runs all checks at the same time.
    pub async fn run(&mut self, server: &ServerContext) -> HealthReport {
        let db = server.app.db.clone();
        let free_bytes_min = server.config.load().alerts.disk_free_bytes_min;
        let read_db = db.clone();
        let write_db = db.clone();
        let (read, write, disk) = tokio::join!(
            self.read.run(move || check_read(&read_db)),
            self.write.run(move || check_write(write_db.database())),
            self.disk.run(move || check_disk_space(db.database(), free_bytes_min)),
        );
        let mut report = HealthReport::default();
        report.add("read", read);
        report.add("write", write);
        report.add("disk_space", disk);
        if let Some(cluster) = &server.cluster {
            report.add("cluster", check_leader(cluster.leader_contact(), cluster.applied_index()));
        }
        report
    }
}

impl CheckSlot {
    async fn run(
        &mut self,
        check: impl FnOnce() -> Result<String> + Send + 'static,
    ) -> CheckResult {
        let begin = || (Instant::now(), spawn_blocking(check));
        let (started_at, task) = self.0.get_or_insert_with(begin);
        let result = timeout(CHECK_TIMEOUT, task).await;
        let elapsed = started_at.elapsed();
        let result = match result {
            Err(_) => Err(Error::new(Code::Timeout, format!("no response for {elapsed:.0?}"))),
            Ok(joined) => {
                self.0 = None;
                joined.unwrap_or_else(|_| Err(Error::new(Code::Internal, "the check panicked")))
            }
        };
        let (ok, detail) = match result {
            Ok(message) => (true, message),
            Err(error) => (false, error.to_string()),
        };
        CheckResult { ok, detail, took_ms: elapsed.as_secs_f64() * 1000.0 }
    }
}

/// Reads a record of `_system`, which every database has.
fn check_read(db: &Db) -> Result<String> {
    let records = db.collection("_system").scan(..).limit(1).all()?;
    Ok(format!("{} record of _system read", records.len()))
}

/// Runs an empty commit and syncs the log. This fails whenever a write would fail.
fn check_write(database: &Database) -> Result<String> {
    database.probe_write()?;
    Ok("the log accepts writes and syncs them".to_owned())
}

/// Reports whether this node has contact with a leader, how long the last confirmation took, and how far this node has
/// applied the log. A node that is behind stays ready, because it passes calls to the leader.
fn check_leader(contact: &LeaderContact, applied_index: u64) -> CheckResult {
    let leaderless_for = contact.time_without_leader();
    // A node is retired when its membership in the cluster has ended.
    let retirement_error = contact.retirement_error();
    let ok = leaderless_for.is_zero() && retirement_error.is_none();
    let detail = match retirement_error {
        Some(retirement_error) => retirement_error.detail().to_owned(),
        None if ok => format!(
            "a majority of the nodes confirms the leader; this node has applied the log up to entry {applied_index} of {}",
            contact.leader_index().max(applied_index)
        ),
        None => format!("no contact with a leader for {} s", leaderless_for.as_secs()),
    };
    CheckResult { ok, detail, took_ms: contact.round_trip().as_secs_f64() * 1000.0 }
}

fn check_disk_space(database: &Database, free_bytes_min: u64) -> Result<String> {
    let detail = match database.free_bytes()? {
        None => "this system does not report the free space".to_owned(),
        Some(free) if free >= free_bytes_min => format!("{free} bytes free"),
        Some(free) => {
            let detail = format!(
                "{free} bytes free, less than alerts.disk_free_bytes_min, {free_bytes_min}"
            );
            return Err(Error::new(Code::StorageFull, detail));
        }
    };
    database.check_disk_reserve().map(|()| detail)
}
