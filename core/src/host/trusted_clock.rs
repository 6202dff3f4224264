//! The time on which a database relies when it destroys records. A wrong clock must not end a minimum age, let records
//! expire or purge a dropped collection, because none of this can be undone.
//!
//! A single database has one clock. It compares the clock with the last time at which it ran, and *doubts* a long gap.
//! Doubted time does not count for the age of records. The doubt is stored ([`ClockDoubtRecord`]), because the next commit
//! would make the clock look right. It ends after a day, or when a user confirms the clock.
//!
//! ```text
//!   last run ──────── gap, doubted ────────▶ open ──── one day ────▶ the gap counts
//! ```
//!
//! A wrong clock can also show that the day has passed. If the uptime of the machine contradicts this, the
//! gap stays doubted for the minimum age for another day.
//!
//! In a cluster, the time is the latest one that more than half of the voters have reached.

use std::sync::Arc;

use super::Clock;
use crate::host::sync::Mutex;
use crate::limits::{
    CLOCK_DOUBT_DURATION_MS, CLOCK_GAP_MS_MAX, CLOCK_IDLE_MS_MAX, CLOCK_SKEW_MS_MAX,
    CLOCK_UNCONFIRMED_MS_MAX,
};
use crate::sorting::SizeOptimizedSort;

/// A gap since the last run of up to this length is believed. A longer one is doubted.
const TRUSTED_GAP_US_MAX: i64 = CLOCK_GAP_MS_MAX * 1_000;
/// A doubted time above this length stays doubted until a user confirms the clock.
const UNCONFIRMED_GAP_US_MAX: i64 = CLOCK_UNCONFIRMED_MS_MAX * 1_000;
/// A day of doubt lasts at least this long by the uptime. It is a little less than a day, because the two clocks drift
/// apart.
const DOUBT_UPTIME_US_MIN: u64 = CLOCK_DOUBT_DURATION_MS.unsigned_abs() * 1_000 / 24 * 23;

/// The stored state of the doubt about the clock. All times are in microseconds, points in time since the epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockDoubtRecord {
    /// The last time at which the database ran, by its clock.
    pub last_run_us: i64,
    /// How much of the time before is doubted.
    pub doubted_us: i64,
    /// When the day of doubt began, by the same clock.
    pub doubt_start_us: i64,
    /// How much further time is doubted only for the minimum age.
    pub min_age_doubted_us: i64,
    /// The uptime of the machine when the day of doubt began.
    pub doubt_start_uptime_us: u64,
}

impl ClockDoubtRecord {
    fn without_doubt(last_run_us: i64) -> Self {
        ClockDoubtRecord { last_run_us, ..ClockDoubtRecord::default() }
    }

    /// All time that does not count for the minimum age.
    fn total_doubted_us(self) -> i64 {
        self.doubted_us.saturating_add(self.min_age_doubted_us)
    }

    /// The record after the database has run until `now_us`.
    fn advanced_to(self, now_us: i64, uptime_us: Option<u64>) -> Self {
        let last_run_us = self.last_run_us.max(now_us);
        let has_day_passed =
            last_run_us.saturating_sub(self.doubt_start_us) >= CLOCK_DOUBT_DURATION_MS * 1_000;
        if !has_day_passed || self.doubted_us > UNCONFIRMED_GAP_US_MAX {
            return ClockDoubtRecord { last_run_us, ..self };
        }
        // A lower uptime shows only that the machine was started again.
        let premature_uptimes = self.doubt_start_uptime_us
            ..self.doubt_start_uptime_us.saturating_add(DOUBT_UPTIME_US_MIN);
        match (self.total_doubted_us(), uptime_us) {
            (min_age_doubted_us @ 1.., Some(uptime_us))
                if premature_uptimes.contains(&uptime_us) =>
            {
                ClockDoubtRecord {
                    last_run_us,
                    doubted_us: 0,
                    doubt_start_us: last_run_us,
                    min_age_doubted_us,
                    doubt_start_uptime_us: uptime_us,
                }
            }
            _ => ClockDoubtRecord::without_doubt(last_run_us),
        }
    }

    /// The record after an open at `now_us`.
    fn after_open(self, now_us: i64, uptime_us: Option<u64>) -> Self {
        let gap_us = now_us.saturating_sub(self.last_run_us);
        // A clock that went back, or that jumped by years, does not show that a day has passed.
        let previous_record = match gap_us {
            0..=TRUSTED_GAP_US_MAX => return self.advanced_to(now_us, uptime_us),
            ..0 => ClockDoubtRecord {
                doubted_us: self.total_doubted_us(),
                min_age_doubted_us: 0,
                ..self
            },
            _ if gap_us <= UNCONFIRMED_GAP_US_MAX => self.advanced_to(now_us, uptime_us),
            _ => self,
        };
        let trusted_us = self.last_run_us.saturating_sub(previous_record.doubted_us);
        match now_us.saturating_sub(trusted_us) {
            doubted_us if doubted_us > TRUSTED_GAP_US_MAX => ClockDoubtRecord {
                last_run_us: now_us,
                doubted_us,
                doubt_start_us: now_us,
                min_age_doubted_us: previous_record.min_age_doubted_us,
                doubt_start_uptime_us: uptime_us.unwrap_or_default(),
            },
            _ => ClockDoubtRecord::without_doubt(now_us.max(trusted_us)),
        }
    }
}

/// The current time for each kind of rule, in microseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrustedTimes {
    /// For the minimum age of records. It contains no doubted time.
    pub for_min_age_us: i64,
    /// For the maximum age and for purges. They promise that documents are gone in time, so a gap of up to
    /// [`CLOCK_IDLE_MS_MAX`] counts at once.
    pub time_for_expiry_us: i64,
}

/// A time that continues with the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct TimeAnchor {
    time_us: i64,
    elapsed_us: u64,
}

impl TimeAnchor {
    fn new(time_us: i64, clock: &dyn Clock) -> Self {
        TimeAnchor { time_us, elapsed_us: clock.elapsed_with_sleep_us() }
    }

    fn now_us(self, clock: &dyn Clock) -> i64 {
        self.time_us
            .saturating_add_unsigned(clock.elapsed_with_sleep_us().saturating_sub(self.elapsed_us))
    }
}

/// The clocks from which the trusted time comes.
#[derive(Clone, Copy, Debug)]
enum TimeAuthority {
    /// That of this machine.
    LocalClock,
    /// Those of the voters of a cluster, which have not responded yet.
    AwaitingVoters,
    /// Those of most voters.
    Majority(TimeAnchor),
}

/// The basis of the trusted time, guarded by `TrustedClock::state`.
#[derive(Debug)]
struct TrustState {
    /// The last reading of the local clock that followed no jump.
    local_anchor: TimeAnchor,
    /// How much time is doubted. `advance` keeps it current.
    record: ClockDoubtRecord,
    /// Whether the clock of this machine or those of the voters decide.
    authority: TimeAuthority,
}

impl TrustState {
    /// Returns the local time without jumps since the open, and updates the record. Commit times (`slewed_us`) follow
    /// each jump slowly, which adds up to months if nobody corrects the clock.
    fn advance(&mut self, clock: &dyn Clock, slewed_us: i64) -> i64 {
        let wall_us = clock.wall_us();
        if wall_us.abs_diff(self.local_anchor.now_us(clock)) <= TRUSTED_GAP_US_MAX.unsigned_abs() {
            self.local_anchor = TimeAnchor::new(wall_us, clock);
        }
        let now_us = self.local_anchor.now_us(clock).min(slewed_us);
        self.record = self.record.advanced_to(now_us, clock.uptime_us());
        now_us
    }
}

/// The trusted time of one open shard. Arguments named `slewed_us` are the current time of its
/// [`SlewedClock`](super::slewed_clock::SlewedClock).
#[derive(Debug)]
pub struct TrustedClock {
    /// The clock of the machine, which may be wrong.
    clock: Arc<dyn Clock>,
    /// Readers of the time also write it, because they advance the record.
    state: Mutex<TrustState>,
}

impl TrustedClock {
    /// Starts without doubt at the time that `clock` shows now.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let local = TimeAnchor::new(clock.wall_us(), &*clock);
        let state = TrustState {
            local_anchor: local,
            record: ClockDoubtRecord::without_doubt(local.time_us),
            authority: TimeAuthority::LocalClock,
        };
        TrustedClock { clock, state: Mutex::new(state) }
    }

    /// Compares the clock with the `stored` record, or else with the last commit, which is 0 in a new database.
    pub fn check_gap_at_open(
        &self,
        stored: Option<ClockDoubtRecord>,
        last_commit_us: i64,
        slewed_us: i64,
    ) {
        let last_record = stored
            .or((last_commit_us > 0).then(|| ClockDoubtRecord::without_doubt(last_commit_us)));
        if let Some(last_record) = last_record {
            self.state.lock().record = last_record.after_open(slewed_us, self.clock.uptime_us());
        }
    }

    /// Trusts no time until [`TrustedClock::update_voter_times`] was called.
    pub fn distrust_until_cluster_time(&self) {
        self.state.lock().authority = TimeAuthority::AwaitingVoters;
    }

    /// Takes the current times of the voters that have responded. If most of all `voter_count` voters agree with
    /// each other, returns their time.
    pub fn update_voter_times(&self, times_us: &[i64], voter_count: usize) -> Option<i64> {
        if voter_count == 1 && times_us.len() == 1 {
            self.state.lock().authority = TimeAuthority::LocalClock;
            return None;
        }
        let mut sorted = times_us.to_vec();
        sorted.size_optimized_sort_by(|a, b| b.cmp(a));
        let time_us = *sorted.get(voter_count / 2)?;
        self.state.lock().authority =
            TimeAuthority::Majority(TimeAnchor::new(time_us, &*self.clock));
        let skew_us_max = CLOCK_SKEW_MS_MAX.unsigned_abs() * 1_000;
        let agreeing = sorted.iter().filter(|other| other.abs_diff(time_us) <= skew_us_max);
        (agreeing.count() > voter_count / 2).then_some(time_us)
    }

    /// The trusted times. `None` if the voters of the cluster have not responded yet.
    pub fn times(&self, slewed_us: i64) -> Option<TrustedTimes> {
        let mut state = self.state.lock();
        let (now_us, record) = match state.authority {
            TimeAuthority::AwaitingVoters => return None,
            TimeAuthority::Majority(majority) => {
                (majority.now_us(&*self.clock).min(slewed_us), ClockDoubtRecord::default())
            }
            TimeAuthority::LocalClock => (state.advance(&*self.clock, slewed_us), state.record),
        };
        let for_min_age_us = now_us.saturating_sub(record.total_doubted_us());
        let is_long_gap = record.doubted_us > CLOCK_IDLE_MS_MAX * 1_000;
        let for_max_age_us =
            if is_long_gap { now_us.saturating_sub(record.doubted_us) } else { now_us };
        Some(TrustedTimes { for_min_age_us, time_for_expiry_us: for_max_age_us })
    }

    /// Whether the clocks of a cluster decide, so that no user can confirm the local one.
    pub fn uses_cluster_time(&self) -> bool {
        !matches!(self.state.lock().authority, TimeAuthority::LocalClock)
    }

    /// Ends all doubt about the local clock.
    pub fn trust_local_clock(&self) {
        let local = TimeAnchor::new(self.clock.wall_us(), &*self.clock);
        let mut state = self.state.lock();
        (state.local_anchor, state.record) =
            (local, ClockDoubtRecord::without_doubt(local.time_us));
    }

    /// The record to store. `None` if the time of the last commit serves as well.
    pub fn record_to_store(&self, last_commit_us: i64, slewed_us: i64) -> Option<ClockDoubtRecord> {
        let mut state = self.state.lock();
        if matches!(state.authority, TimeAuthority::Majority(_)) || last_commit_us <= 0 {
            return None;
        }
        state.advance(&*self.clock, slewed_us);
        let is_far_from_commit =
            state.record.last_run_us.abs_diff(last_commit_us) > TRUSTED_GAP_US_MAX.unsigned_abs();
        (state.record.total_doubted_us() > 0 || is_far_from_commit).then_some(state.record)
    }
}
