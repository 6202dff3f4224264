//! What a follower is doing. It writes a [`FollowerProgress`], and any other thread reads a [`FollowerStatus`] from it.

use std::collections::{BTreeMap, VecDeque};

use blockdb::unstable::system::{Clock, Mutex, RealClock};
use serde::Serialize;

use crate::lsn::Lsn;

/// How long the delay of a commit counts as the current delay.
const RECENT_DELAY_WINDOW_US: u64 = 1_000_000;
/// Positions of the server that wait for the follower. With more, the delay is too high rather than too low.
const SERVER_LSN_SAMPLES_MAX: usize = 10_000;

/// The activity of a follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FollowerPhase {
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
pub struct FollowerStatus {
    /// The activity.
    pub state: FollowerPhase,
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
pub struct FollowerProgress {
    clock: RealClock,
    state: Mutex<ProgressState>,
    on_note: Box<NoteCallback>,
}

type NoteCallback = dyn Fn(NoteLevel, &str) + Send + Sync;

/// How much a note matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteLevel {
    /// A step of normal work.
    Info,
    /// Something is not stored, for now or at all.
    Warning,
}

#[derive(Default)]
struct ProgressState {
    status: FollowerStatus,
    /// By table.
    problems_by_table: BTreeMap<String, String>,
    /// Positions of the server that the follower has not reached, and when they were seen.
    server_lsn_samples: VecDeque<(Lsn, u64)>,
    stored_lsn: Option<Lsn>,
    /// The delay of the last commit, and when it ended.
    last_commit_delay_and_end_us: (u64, u64),
}

impl FollowerProgress {
    /// `note` receives sentences for a log, such as the cause of an outage or a column that is left out.
    pub fn new(note: impl Fn(NoteLevel, &str) + Send + Sync + 'static) -> Self {
        FollowerProgress {
            clock: RealClock::new(),
            state: Mutex::default(),
            on_note: Box::new(note),
        }
    }

    /// The current state. This call does no I/O.
    pub fn status(&self) -> FollowerStatus {
        let state = self.state.lock();
        let now_us = self.now_us();
        let waiting_us =
            state.server_lsn_samples.front().map_or(0, |(_, seen_us)| now_us - seen_us);
        let (delay_us, end_us) = state.last_commit_delay_and_end_us;
        let recent_delay_us = if now_us - end_us < RECENT_DELAY_WINDOW_US { delay_us } else { 0 };
        let delay_seconds = state.stored_lsn.map(|_| waiting_us.max(recent_delay_us) as f64 / 1e6);
        let error =
            state.status.error.as_ref().or(state.problems_by_table.values().next()).cloned();
        FollowerStatus { delay_seconds, error, ..state.status.clone() }
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.clock.monotonic_us()
    }

    pub(crate) fn warn(&self, message: &str) {
        (self.on_note)(NoteLevel::Warning, message);
    }

    pub(crate) fn info(&self, message: &str) {
        (self.on_note)(NoteLevel::Info, message);
    }

    pub(crate) fn update_status(&self, change: impl FnOnce(&mut FollowerStatus)) {
        change(&mut self.state.lock().status);
    }

    /// Replaces the problems of all tables.
    pub(crate) fn set_problems(&self, problems: &BTreeMap<String, String>) {
        self.state.lock().problems_by_table.clone_from(problems);
    }

    /// Sets or ends the problem of one table. A new one is noted.
    pub(crate) fn set_problem(&self, table: String, problem: Option<String>) {
        let Some(problem) = problem else {
            return drop(self.state.lock().problems_by_table.remove(&table));
        };
        let earlier = self.state.lock().problems_by_table.insert(table, problem.clone());
        if earlier.as_ref() != Some(&problem) {
            self.warn(&problem);
        }
    }

    /// Begins a phase of normal work.
    pub(crate) fn enter_phase(&self, phase: FollowerPhase) {
        self.update_status(|status| (status.state, status.error) = (phase, None));
    }

    /// Begins a phase in which nothing is stored. The reason is noted once, however often it is repeated.
    pub(crate) fn enter_blocked_phase(&self, phase: FollowerPhase, reason: &str) {
        let is_new = {
            let mut state = self.state.lock();
            if phase == FollowerPhase::Standby {
                state.stored_lsn = None;
                state.status.retained_bytes = None;
                state.server_lsn_samples.clear();
            } else if state.server_lsn_samples.is_empty() {
                state.server_lsn_samples.push_back((Lsn::default(), self.now_us()));
            }
            state.status.state = phase;
            state.status.error.replace(reason.to_owned()).as_deref() != Some(reason)
        };
        if is_new && phase != FollowerPhase::Stopped {
            self.warn(reason);
        }
    }

    /// Notes the end of the server's WAL.
    pub(crate) fn record_server_lsn(&self, lsn: Lsn) {
        let mut state = self.state.lock();
        let newest = state.server_lsn_samples.back().map(|(lsn, _)| *lsn).max(state.stored_lsn);
        if Some(lsn) > newest && state.server_lsn_samples.len() < SERVER_LSN_SAMPLES_MAX {
            state.server_lsn_samples.push_back((lsn, self.now_us()));
        }
    }

    /// Notes that all changes before `lsn` are stored. `oldest_commit_us` is the commit time of the oldest new one, on the
    /// clock of [`FollowerProgress::now_us`].
    pub(crate) fn record_stored_lsn(&self, lsn: Lsn, oldest_commit_us: Option<i64>) {
        let mut state = self.state.lock();
        let now_us = self.now_us();
        state.stored_lsn = Some(lsn);
        while state.server_lsn_samples.pop_front_if(|(server_lsn, _)| *server_lsn <= lsn).is_some()
        {
        }
        if let Some(oldest_us) = oldest_commit_us {
            state.last_commit_delay_and_end_us = (now_us.saturating_add_signed(-oldest_us), now_us);
        }
    }
}

impl std::fmt::Debug for FollowerProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.status().fmt(f)
    }
}
