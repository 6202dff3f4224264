//! Learns the usual activity of the server, for the alert `unusual`. Every five minutes it passes the counts of
//! collections and requests to a [`Watch`]. Every hour and at the end it saves what the watch has learned.
//!
//! Only complete steps are learned. So the time in which the server was stopped or suspended does not count as
//! silence.

#[cfg(test)]
mod tests;
mod tokens;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use blockdb::Result;
use blockdb::hosting::system::{Mutex, Readers, Replacement, read_found};
use blockdb::hosting::{CollectionId, Database};
use blockdb_unusual::{Activity, STEP_S, SUBJECTS_MAX, Subject, Watch};

use self::tokens::Tokens;
use crate::running::Running;
use crate::tasks::spawn_blocking;

const SAVE_EVERY_S: i64 = 3600;
/// A step is complete if its counts are taken within this time of its start and of its end.
const LATE_S_MAX: i64 = 30;

/// The learned activity of a server.
#[derive(Debug, Default)]
pub struct Unusual {
    /// Locked for a whole step, and while the file is saved.
    learner: Mutex<Learner>,
    /// The text of the alert. Each step replaces it, so that readers do not wait for `learner`.
    complaint: ArcSwapOption<String>,
}

/// The state between two steps, guarded by `Unusual::learner`.
#[derive(Debug, Default)]
struct Learner {
    /// `None` until the file has been read.
    watch: Option<Watch>,
    /// The counters at the start of the current step.
    start: Option<Reading>,
    /// Whether the watch has learned something since it was saved.
    is_changed: bool,
    /// Whether a subject was left out because of `SUBJECTS_MAX`. This is logged only once.
    has_logged_limit: bool,
}

/// The counters of the engine at one moment.
#[derive(Debug)]
struct Reading {
    /// The nearest border between two steps.
    at_s: i64,
    /// Whether the reading was on time, and this node had current data.
    is_valid: bool,
    /// Whether this node answers the requests of the whole database. Those of other nodes depend on who leads.
    is_in_charge: bool,
    collections: BTreeMap<String, Totals>,
}

#[derive(Clone, Copy, Debug)]
struct Totals {
    id: CollectionId,
    records: u64,
    reads: u64,
}

/// Ends a step every five minutes, until the future is dropped.
pub async fn run(running: Arc<Running>) {
    let now_s = || running.database().wall_us().div_euclid(1_000_000);
    loop {
        let server = running.clone();
        let at_s = now_s();
        // This fails only by a panic, which is logged.
        let _ = spawn_blocking(move || server.unusual.step(&server, at_s)).await;
        let rest_s = STEP_S - now_s().rem_euclid(STEP_S);
        tokio::time::sleep(Duration::from_secs(rest_s.unsigned_abs())).await;
    }
}

/// Saves what was learned since the last full hour. Call it before the database is closed.
pub async fn finish(running: Arc<Running>) {
    let save = move || running.unusual.learner.lock().save(running.database());
    // This fails only by a panic, which is logged.
    let _ = spawn_blocking(save).await;
}

impl Unusual {
    /// The text of the alert.
    pub fn complaint(&self) -> Option<String> {
        self.complaint.load().as_deref().cloned()
    }

    /// Ends the current step at `now_s`, and begins the next one.
    fn step(&self, running: &Running, now_s: i64) {
        let mut learner = self.learner.lock();
        let end = Reading::of(running, now_s);
        let Learner { watch, start, is_changed, has_logged_limit } = &mut *learner;
        let watch = watch.get_or_insert_with(|| load(running.database()));
        if start.as_ref().is_some_and(|start| start.is_valid && start.at_s == end.at_s) {
            // The timer was a little faster than the clock.
            return;
        }
        let requests = running.app.traffic.take();
        if let Some(start) = start.take().filter(|start| start.is_step_until(&end)) {
            let tokens = Tokens::of(running, end.at_s);
            for (subject, activity) in activities(&start, &end, requests) {
                // Beyond the limit, a token that is not watched may have been active.
                if tokens.is_old(&subject) && !*has_logged_limit {
                    watch.wake(&subject, &activity);
                }
                for incident in watch.observe(&subject, start.at_s, &activity) {
                    tracing::warn!("unusual activity of {incident}");
                }
                if !*has_logged_limit && !watch.has_room(&subject) {
                    *has_logged_limit = true;
                    tracing::warn!(
                        "{subject} is not watched for unusual activity, because {SUBJECTS_MAX} others are"
                    );
                }
            }
            if start.is_in_charge && end.is_in_charge {
                watch.observe_unused(start.at_s);
            }
            forget_removed(watch, &tokens, &end);
            *is_changed = true;
        }
        running.app.traffic.count_for(watch.subjects());
        self.complaint.store(watch.complaint(now_s).map(Arc::new));
        let is_due = end.at_s % SAVE_EVERY_S == 0;
        *start = Some(end);
        if is_due {
            learner.save(running.database());
        }
    }
}

impl Learner {
    /// After a failure, the next hour tries again.
    fn save(&mut self, database: &Database) {
        let is_due = self.is_changed && !database.status().is_read_only;
        let Some(watch) = self.watch.as_ref().filter(|_| is_due) else {
            return;
        };
        let path = path(database);
        let replacement = Replacement::of(&path).readers(Readers::Owner);
        match replacement.write(&*database.host().vfs, &watch.to_bytes()) {
            Ok(()) => self.is_changed = false,
            Err(error) => tracing::warn!(%error, "the usual activity was not saved"),
        }
    }
}

/// An encrypted database encrypts the files of this folder. Backups and new nodes do not get this one.
fn path(database: &Database) -> PathBuf {
    database.dir().join("global_metadata").join("activity")
}

fn load(database: &Database) -> Watch {
    let path = path(database);
    let read = || -> Result<Watch> {
        let bytes = read_found(&*database.host().vfs, &path, Watch::BYTES_MAX)?;
        bytes.map_or_else(|| Ok(Watch::default()), |bytes| Watch::from_bytes(&bytes))
    };
    read().unwrap_or_else(|error| {
        let path = path.display();
        tracing::warn!(%path, %error, "the usual activity cannot be read; learning begins again");
        Watch::default()
    })
}

impl Reading {
    fn of(running: &Running, now_s: i64) -> Self {
        let at_s = (now_s + STEP_S / 2).div_euclid(STEP_S) * STEP_S;
        let databases = running.databases();
        let mut collections = BTreeMap::new();
        for db in &databases {
            for view in db.database().collections() {
                let name = &view.descriptor.name;
                // The database's own collections begin with `_`. They only reflect the activity of tokens.
                if !name.starts_with('_') && view.descriptor.status.is_own() {
                    let totals = Totals { id: view.id, records: view.records, reads: view.reads() };
                    collections.insert(name.clone(), totals);
                }
            }
        }
        let cluster = running.cluster.as_ref();
        let is_current = cluster.is_none_or(|cluster| cluster.contact().lost().is_zero());
        let database = running.database();
        let leads_all = || database.leads() && !database.status().has_groups;
        Reading {
            at_s,
            is_valid: is_current && (now_s - at_s).abs() <= LATE_S_MAX,
            is_in_charge: cluster.is_none() || leads_all(),
            collections,
        }
    }

    fn is_step_until(&self, end: &Reading) -> bool {
        self.is_valid && end.is_valid && self.at_s + STEP_S == end.at_s
    }
}

/// The activity between two readings. The writes and reads of collections come from the engine, which also counts
/// those of transactions and imports. Every replica has the same writes.
fn activities(
    start: &Reading,
    end: &Reading,
    requests: Vec<(Subject, Activity)>,
) -> BTreeMap<Subject, Activity> {
    let is_in_charge = start.is_in_charge && end.is_in_charge;
    let mut requests: BTreeMap<_, _> = requests.into_iter().filter(|_| is_in_charge).collect();
    let mut all = BTreeMap::new();
    for (name, now) in &end.collections {
        let before = start.collections.get(name).filter(|before| before.id == now.id);
        let Some(before) = before else { continue };
        let subject = Subject::Collection(name.clone());
        let activity = Activity {
            writes: Some(now.records.saturating_sub(before.records)),
            reads: is_in_charge.then(|| now.reads.saturating_sub(before.reads)),
            ..requests.remove(&subject).unwrap_or_default()
        };
        all.insert(subject, activity);
    }
    all.extend(requests.into_iter().filter(|(it, _)| !matches!(it, Subject::Collection(_))));
    all
}

/// Forgets dropped collections, and tokens that were revoked or have expired, because their silence is intended.
fn forget_removed(watch: &mut Watch, tokens: &Tokens, now: &Reading) {
    watch.forget(now.at_s, |subject| match subject {
        Subject::Collection(name) => now.collections.contains_key(name),
        Subject::Token(name) => !tokens.has_ended(name),
        Subject::Anonymous => true,
    });
}
