//! The time up to which the history is complete. The stream shows it while there are commits. In an idle
//! database, a catalog check shows it: all commits before the time of the check precede its end of the WAL.

use crate::lsn::Lsn;

/// The time is stored after a quarter of the time for which the tables have been quiet, and at least this often.
const PERSIST_INTERVAL_US_MAX: u64 = 60_000_000;

/// A check of the catalog that has found no migration.
#[derive(Clone, Copy, Default)]
pub(super) struct CatalogCheck {
    /// PostgreSQL's time before it.
    pub time_us: i64,
    /// The end of the WAL after it.
    pub wal_end: Option<Lsn>,
}

#[derive(Default)]
pub(super) struct CompletenessWatermark {
    /// The oldest catalog check that the stream has not passed.
    pending_check: Option<CatalogCheck>,
    /// PostgreSQL's time, in microseconds since 1970.
    pub time_us: Option<i64>,
}

impl CompletenessWatermark {
    /// Records the newest catalog check, and that the stream is at `lsn`, after a commit at `commit_us`.
    pub fn advance(&mut self, newest_check: CatalogCheck, lsn: Lsn, commit_us: Option<i64>) {
        let is_passed = |check: &CatalogCheck| check.wal_end.is_some_and(|end| end <= lsn);
        let checks = [self.pending_check, Some(newest_check)].into_iter().flatten();
        let passed_check_time_us = checks.clone().filter(is_passed).map(|it| it.time_us).max();
        self.pending_check = checks.into_iter().find(|it| it.wal_end > Some(lsn));
        self.time_us =
            self.time_us.max(passed_check_time_us).max(commit_us.min(Some(newest_check.time_us)));
    }

    /// How long to wait before storing a position in which only the time has advanced, if the last change was
    /// `quiet_us` ago.
    pub fn persist_interval_us(quiet_us: u64) -> u64 {
        PERSIST_INTERVAL_US_MAX.min(quiet_us / 4)
    }
}
