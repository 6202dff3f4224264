//! The time up to which the history is complete. The stream shows it while there are commits. In a quiet database, a look shows it:
//! all commits before its time precede its end of the WAL.

use crate::lsn::Lsn;

/// The time is stored after a quarter of the time for which the tables have been quiet, and at least this often.
const INTERVAL_US_MAX: u64 = 60_000_000;

/// A look at the catalog that has found no migration.
#[derive(Clone, Copy, Default)]
pub(super) struct Look {
    /// PostgreSQL's time before it.
    pub time_us: i64,
    /// The end of the WAL after it.
    pub wal_end: Option<Lsn>,
}

#[derive(Default)]
pub(super) struct Reach {
    /// The oldest look that the stream has not passed.
    awaited: Option<Look>,
    /// PostgreSQL's time, in microseconds since 1970.
    pub time_us: Option<i64>,
}

impl Reach {
    /// Notes the newest look, and that the stream is at `lsn`, after a commit at `commit_us`.
    pub fn advance(&mut self, newest: Look, lsn: Lsn, commit_us: Option<i64>) {
        let is_passed = |look: &Look| look.wal_end.is_some_and(|end| end <= lsn);
        let looks = [self.awaited, Some(newest)].into_iter().flatten();
        let quiet_us = looks.clone().filter(is_passed).map(|it| it.time_us).max();
        self.awaited = looks.into_iter().find(|it| it.wal_end > Some(lsn));
        self.time_us = self.time_us.max(quiet_us).max(commit_us.min(Some(newest.time_us)));
    }

    /// How long a position waits that has only a later time, if the last change was `quiet_us` ago.
    pub fn interval_us(quiet_us: u64) -> u64 {
        INTERVAL_US_MAX.min(quiet_us / 4)
    }
}
