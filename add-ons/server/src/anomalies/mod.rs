//! Learns the usual activity of the server, for the alert `unusual`. Every five minutes it passes the counts of
//! collections and requests to an [`ActivityMonitor`]. Every hour and at shutdown it saves the learned model.
//!
//! A step is one such period of five minutes. A subject is a collection, a token or all anonymous clients.
//! Only complete steps are learned. So the time in which the server was stopped or suspended does not
//! count as silence.

mod routes;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use blockdb::Result;
use blockdb::unstable::system::{FileReadPermission, FileReplacement, Mutex, read_if_exists};
use blockdb::unstable::{CollectionId, Database};
use blockdb_server::add_ons::{AddOn, AddOnKind, AllGroupsDb};
use blockdb_server::context::{ServerContext, ServerPhase};
use blockdb_server::http::route::Route;
use blockdb_server::requests::traffic::{RequestCounts, TrafficCounters};
use blockdb_server::tasks::spawn_blocking;
use blockdb_unusual::{
    Activity, ActivityMonitor, ActivitySubject, OBSERVATION_STEP_S, SUBJECTS_MAX,
};
use futures_util::future::BoxFuture;

use self::tokens::TokenStates;

const SAVE_INTERVAL_S: i64 = 3600;
/// A step is complete if its counts are taken within this time of its start and of its end.
const SNAPSHOT_DELAY_S_MAX: i64 = 30;

/// The learned activity of a server.
#[derive(Debug, Default)]
pub struct AnomalyJob {
    /// Locked for a whole step, and while the file is saved.
    state: Mutex<DetectorState>,
    /// The text of the alert. Each step replaces it, so that readers do not wait for `state`.
    alert_message: ArcSwapOption<String>,
}

/// The state between two steps, guarded by `AnomalyJob::state`.
#[derive(Debug, Default)]
struct DetectorState {
    /// `None` until the file has been read.
    detector: Option<ActivityMonitor>,
    /// The counters at the start of the current step.
    step_start_counters: Option<CounterSnapshot>,
    /// Whether the detector has learned something since it was saved.
    is_dirty: bool,
    /// Whether a subject was skipped because of `SUBJECTS_MAX`. This is logged only once.
    has_logged_limit: bool,
}

/// The counters of the engine at one moment.
#[derive(Debug)]
struct CounterSnapshot {
    /// The nearest border between two steps.
    step_boundary_s: i64,
    /// Whether the reading was on time, and this node had current data.
    is_on_time_and_caught_up: bool,
    /// Whether this node answers the requests of the whole database. Those of other nodes depend on who leads.
    serves_all_requests: bool,
    collections: BTreeMap<String, CollectionTotals>,
}

#[derive(Clone, Copy, Debug)]
struct CollectionTotals {
    id: CollectionId,
    records: u64,
    reads: u64,
}

/// Ends a step every five minutes, until the future is dropped.
async fn run(job: Arc<AnomalyJob>, server: Arc<ServerContext>) {
    let now_s = || server.database().wall_us().div_euclid(1_000_000);
    loop {
        let task_job = job.clone();
        let task_server = server.clone();
        let at_s = now_s();
        // This fails only by a panic, which is logged.
        let _ = spawn_blocking(move || task_job.advance_step(&task_server, at_s)).await;
        let remaining_s = OBSERVATION_STEP_S - now_s().rem_euclid(OBSERVATION_STEP_S);
        tokio::time::sleep(Duration::from_secs(remaining_s.unsigned_abs())).await;
    }
}

impl AddOn for AnomalyJob {
    fn kind(&self) -> AddOnKind {
        AddOnKind::UnusualActivity
    }

    fn routes(&self) -> Vec<Route> {
        routes::routes()
    }

    fn job(
        self: Arc<Self>,
        server: Arc<ServerContext>,
        _: AllGroupsDb,
    ) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(async move {
            tokio::select! {
                () = server.wait_for_phase(ServerPhase::Draining) => {}
                () = run(self, server.clone()) => {}
            }
        }))
    }

    fn save(&self, database: &Database) {
        self.state.lock().save(database);
    }

    fn unusual_activity(&self) -> Option<String> {
        self.alert_message.load().as_deref().cloned()
    }
}

impl AnomalyJob {
    /// Ends the current step at `now_s`, and begins the next one.
    fn advance_step(&self, server: &ServerContext, now_s: i64) {
        let mut state = self.state.lock();
        let step_end = CounterSnapshot::take(server, now_s);
        let DetectorState { detector, step_start_counters: step_start, is_dirty, has_logged_limit } =
            &mut *state;
        let detector = detector.get_or_insert_with(|| load_model(server.database()));
        if step_start.as_ref().is_some_and(|step_start| {
            step_start.is_on_time_and_caught_up
                && step_start.step_boundary_s == step_end.step_boundary_s
        }) {
            // The timer was a little faster than the clock.
            return;
        }
        let requests = take_activities(&server.app.traffic);
        if let Some(step_start) =
            step_start.take().filter(|step_start| step_start.is_one_step_before(&step_end))
        {
            let tokens = TokenStates::load(server, step_end.step_boundary_s);
            for (subject, activity) in activity_between(&step_start, &step_end, requests) {
                // Beyond the limit, a token that is not watched may have been active.
                // A token is established if it has existed for the days of learning.
                if tokens.is_established(&subject) && !*has_logged_limit {
                    detector.track_dormant_token(&subject, &activity);
                }
                for incident in detector.observe(&subject, step_start.step_boundary_s, &activity) {
                    tracing::warn!("unusual activity of {incident}");
                }
                if !*has_logged_limit && !detector.has_capacity(&subject) {
                    *has_logged_limit = true;
                    tracing::warn!(
                        "{subject} is not watched for unusual activity, because {SUBJECTS_MAX} others are"
                    );
                }
            }
            if step_start.serves_all_requests && step_end.serves_all_requests {
                detector.observe_unused_tokens(step_start.step_boundary_s);
            }
            forget_removed(detector, &tokens, &step_end);
            *is_dirty = true;
        }
        count_requests_of(detector.subjects(), &server.app.traffic);
        self.alert_message.store(detector.alert_text(now_s).map(Arc::new));
        let is_save_due = step_end.step_boundary_s % SAVE_INTERVAL_S == 0;
        *step_start = Some(step_end);
        if is_save_due {
            state.save(server.database());
        }
    }
}

impl DetectorState {
    /// After a failure, the next hour tries again.
    fn save(&mut self, database: &Database) {
        let should_save = self.is_dirty && !database.status().is_read_only;
        let Some(detector) = self.detector.as_ref().filter(|_| should_save) else {
            return;
        };
        let path = detector_model_path(database);
        let replacement = FileReplacement::new(&path).readable_by(FileReadPermission::Owner);
        match replacement.write(&*database.host().vfs, &detector.to_bytes()) {
            Ok(()) => self.is_dirty = false,
            Err(error) => tracing::warn!(%error, "the usual activity was not saved"),
        }
    }
}

/// Returns the requests since the last call.
fn take_activities(counters: &TrafficCounters) -> Vec<(ActivitySubject, Activity)> {
    let to_activity = |counts: RequestCounts| Activity {
        writes: Some(counts.writes),
        reads: Some(counts.reads),
        sent_bytes: Some(counts.sent_bytes),
        refusals: Some(counts.refusals),
        timed_requests: counts.writes + counts.reads,
        total_latency_us: counts.latency_total_us,
    };
    let traffic = counters.take();
    let mut activities = vec![(ActivitySubject::Anonymous, to_activity(traffic.anonymous))];
    for (name, counts) in traffic.tokens {
        activities.push((ActivitySubject::Token(name), to_activity(counts)));
    }
    for (name, counts) in traffic.collections {
        activities.push((ActivitySubject::Collection(name), to_activity(counts)));
    }
    activities
}

fn count_requests_of<'s>(
    subjects: impl Iterator<Item = &'s ActivitySubject>,
    counters: &TrafficCounters,
) {
    let mut tokens = HashSet::new();
    let mut collections = HashSet::new();
    for subject in subjects {
        match subject {
            ActivitySubject::Token(name) => _ = tokens.insert(name),
            ActivitySubject::Collection(name) => _ = collections.insert(name),
            ActivitySubject::Anonymous => {}
        }
    }
    counters.set_watched(tokens, collections);
}

/// An encrypted database encrypts the files of this folder. Backups and new nodes do not get this one.
fn detector_model_path(database: &Database) -> PathBuf {
    database.dir().join("global_metadata").join("activity")
}

fn load_model(database: &Database) -> ActivityMonitor {
    let path = detector_model_path(database);
    let read = || -> Result<ActivityMonitor> {
        let bytes = read_if_exists(&*database.host().vfs, &path, ActivityMonitor::BYTES_MAX)?;
        bytes.map_or_else(
            || Ok(ActivityMonitor::default()),
            |bytes| ActivityMonitor::from_bytes(&bytes),
        )
    };
    read().unwrap_or_else(|error| {
        let path = path.display();
        tracing::warn!(%path, %error, "the usual activity cannot be read; learning begins again");
        ActivityMonitor::default()
    })
}

impl CounterSnapshot {
    fn take(server: &ServerContext, now_s: i64) -> Self {
        let step_boundary_s =
            (now_s + OBSERVATION_STEP_S / 2).div_euclid(OBSERVATION_STEP_S) * OBSERVATION_STEP_S;
        let databases = server.databases();
        let mut collections = BTreeMap::new();
        for db in &databases {
            for view in db.database().collections() {
                let name = &view.descriptor.name;
                // The database's own collections begin with `_`. They only reflect the activity of tokens.
                if !name.starts_with('_') && view.descriptor.status.is_owned_by_this_group() {
                    let totals = CollectionTotals {
                        id: view.id,
                        records: view.record_count,
                        reads: view.read_count(),
                    };
                    collections.insert(name.clone(), totals);
                }
            }
        }
        let cluster = server.cluster.as_ref();
        let is_current =
            cluster.is_none_or(|cluster| cluster.leader_contact().time_without_leader().is_zero());
        let database = server.database();
        let leads_only_group = || database.is_leader() && !database.status().has_groups;
        CounterSnapshot {
            step_boundary_s,
            is_on_time_and_caught_up: is_current
                && (now_s - step_boundary_s).abs() <= SNAPSHOT_DELAY_S_MAX,
            serves_all_requests: cluster.is_none() || leads_only_group(),
            collections,
        }
    }

    fn is_one_step_before(&self, end: &CounterSnapshot) -> bool {
        self.is_on_time_and_caught_up
            && end.is_on_time_and_caught_up
            && self.step_boundary_s + OBSERVATION_STEP_S == end.step_boundary_s
    }
}

/// The activity between two readings. The writes and reads of collections come from the engine, which also counts
/// those of transactions and imports. Every replica has the same writes.
fn activity_between(
    start: &CounterSnapshot,
    end: &CounterSnapshot,
    requests: Vec<(ActivitySubject, Activity)>,
) -> BTreeMap<ActivitySubject, Activity> {
    let serves_all_requests = start.serves_all_requests && end.serves_all_requests;
    let mut requests: BTreeMap<_, _> =
        requests.into_iter().filter(|_| serves_all_requests).collect();
    let mut by_subject = BTreeMap::new();
    for (name, end_totals) in &end.collections {
        let start_totals =
            start.collections.get(name).filter(|start_totals| start_totals.id == end_totals.id);
        let Some(start_totals) = start_totals else { continue };
        let subject = ActivitySubject::Collection(name.clone());
        let activity = Activity {
            writes: Some(end_totals.records.saturating_sub(start_totals.records)),
            reads: serves_all_requests.then(|| end_totals.reads.saturating_sub(start_totals.reads)),
            ..requests.remove(&subject).unwrap_or_default()
        };
        by_subject.insert(subject, activity);
    }
    by_subject.extend(
        requests.into_iter().filter(|(it, _)| !matches!(it, ActivitySubject::Collection(_))),
    );
    by_subject
}

/// Forgets dropped collections, and tokens that were revoked or have expired, because their silence is intended.
fn forget_removed(
    detector: &mut ActivityMonitor,
    tokens: &TokenStates,
    snapshot: &CounterSnapshot,
) {
    detector.prune(snapshot.step_boundary_s, |subject| match subject {
        ActivitySubject::Collection(name) => snapshot.collections.contains_key(name),
        ActivitySubject::Token(name) => !tokens.is_invalid(name),
        ActivitySubject::Anonymous => true,
    });
}
