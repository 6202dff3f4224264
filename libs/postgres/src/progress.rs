//! What a follower is doing. It writes a [`Progress`], and any other thread reads a [`Status`] from it.

use std::collections::{BTreeMap, VecDeque};

use blockdb::hosting::system::{Clock, Mutex, RealClock};
use serde::Serialize;

use crate::lsn::Lsn;

/// How long the delay of a commit counts as the current delay.
const RECENT_US: u64 = 1_000_000;
/// Positions of the server that wait for the follower. With more, the delay is too high rather than too low.
const SAMPLES_MAX: usize = 10_000;

/// The activity of a follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Another follower has the source. This one continues when the other one ends.
    Standby,
    /// It connects and checks the server, also after an outage.
    #[default]
    Connecting,
    /// It copies rows, and stores changes meanwhile.
    Copying,
    /// It stores changes as they are committed.
    Following,
    /// A new slot waits for open transactions of the application.
    Waiting,
    /// It has ended.
    Stopped,
}

/// The state of a follower at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Status {
    /// The activity.
    pub state: Phase,
    /// Time from a commit in PostgreSQL until it is stored. It grows during an outage. `None` before the first change
    /// could be read.
    pub delay_seconds: Option<f64>,
    /// WAL that PostgreSQL keeps for the slot, as last seen.
    pub retained_bytes: Option<u64>,
    /// Rows of the current copies that were read.
    pub rows_copied: u64,
    /// PostgreSQL's estimate of the rows in the current copies; 0 if it has none.
    pub rows_estimated: u64,
    /// Revisions that were stored since the start, without those of snapshots.
    pub changes: u64,
    /// Why the follower waits, connects again or has stopped, or why a table is not followed or not copied.
    pub error: Option<String>,
}

/// The shared state of a follower. It also receives the notes for the operator.
pub struct Progress {
    clock: RealClock,
    measures: Mutex<Measures>,
    note: Box<Notes>,
}

type Notes = dyn Fn(Weight, &str) + Send + Sync;

/// How much a note matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weight {
    /// A step of normal work.
    Routine,
    /// Something is not stored, for now or at all.
    Warning,
}

#[derive(Default)]
struct Measures {
    status: Status,
    /// By table.
    problems: BTreeMap<String, String>,
    /// Positions of the server that the follower has not reached, and when they were seen.
    ahead: VecDeque<(Lsn, u64)>,
    reached: Option<Lsn>,
    /// The delay of the last commit, and when it ended.
    commit_us: (u64, u64),
}

impl Progress {
    /// `note` receives sentences for a log, such as the cause of an outage or a column that is left out.
    pub fn new(note: impl Fn(Weight, &str) + Send + Sync + 'static) -> Self {
        Progress { clock: RealClock::new(), measures: Mutex::default(), note: Box::new(note) }
    }

    /// The current state. This call does no I/O.
    pub fn status(&self) -> Status {
        let measures = self.measures.lock();
        let now_us = self.now_us();
        let waiting_us = measures.ahead.front().map_or(0, |(_, seen_us)| now_us - seen_us);
        let (delay_us, end_us) = measures.commit_us;
        let recent_us = if now_us - end_us < RECENT_US { delay_us } else { 0 };
        let delay_seconds = measures.reached.map(|_| waiting_us.max(recent_us) as f64 / 1e6);
        let error = measures.status.error.as_ref().or(measures.problems.values().next()).cloned();
        Status { delay_seconds, error, ..measures.status.clone() }
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.clock.monotonic_us()
    }

    pub(crate) fn note(&self, sentence: &str) {
        (self.note)(Weight::Warning, sentence);
    }

    pub(crate) fn inform(&self, sentence: &str) {
        (self.note)(Weight::Routine, sentence);
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.measures.lock().status);
    }

    /// Replaces the problems of all tables.
    pub(crate) fn set_problems(&self, problems: &BTreeMap<String, String>) {
        self.measures.lock().problems.clone_from(problems);
    }

    /// Sets or ends the problem of one table. A new one is noted.
    pub(crate) fn set_problem(&self, table: String, problem: Option<String>) {
        let Some(problem) = problem else {
            return drop(self.measures.lock().problems.remove(&table));
        };
        let earlier = self.measures.lock().problems.insert(table, problem.clone());
        if earlier.as_ref() != Some(&problem) {
            self.note(&problem);
        }
    }

    /// Begins a phase of normal work.
    pub(crate) fn enter(&self, phase: Phase) {
        self.update(|status| (status.state, status.error) = (phase, None));
    }

    /// Begins a phase in which nothing is stored. The reason is noted once, however often it is repeated.
    pub(crate) fn hold(&self, phase: Phase, reason: &str) {
        let is_new = {
            let mut measures = self.measures.lock();
            if phase == Phase::Standby {
                measures.reached = None;
                measures.status.retained_bytes = None;
                measures.ahead.clear();
            } else if measures.ahead.is_empty() {
                measures.ahead.push_back((Lsn::default(), self.now_us()));
            }
            measures.status.state = phase;
            measures.status.error.replace(reason.to_owned()).as_deref() != Some(reason)
        };
        if is_new && phase != Phase::Stopped {
            self.note(reason);
        }
    }

    /// Notes the end of the server's WAL.
    pub(crate) fn server_is_at(&self, lsn: Lsn) {
        let mut measures = self.measures.lock();
        let newest = measures.ahead.back().map(|(lsn, _)| *lsn).max(measures.reached);
        if Some(lsn) > newest && measures.ahead.len() < SAMPLES_MAX {
            measures.ahead.push_back((lsn, self.now_us()));
        }
    }

    /// Notes that all changes before `lsn` are stored. `oldest_us` is the commit time of the oldest new one, on the
    /// clock of [`Progress::now_us`].
    pub(crate) fn reach(&self, lsn: Lsn, oldest_us: Option<i64>) {
        let mut measures = self.measures.lock();
        let now_us = self.now_us();
        measures.reached = Some(lsn);
        while measures.ahead.pop_front_if(|(ahead, _)| *ahead <= lsn).is_some() {}
        if let Some(oldest_us) = oldest_us {
            measures.commit_us = (now_us.saturating_add_signed(-oldest_us), now_us);
        }
    }
}

impl std::fmt::Debug for Progress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.status().fmt(f)
    }
}
