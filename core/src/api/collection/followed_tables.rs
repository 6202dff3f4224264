//! The calls for collections that follow a table of another database. The *journal* of a follower is a separate
//! collection in which it records its progress. Its name identifies the follower.

use super::Collection;
use crate::api::operation::followed_tables::{CheckCoverage, ClaimForFollower, GetJournal};
use crate::api::position::{LogBound, LogPosition};
use crate::document::Object;
use crate::error::Result;
use crate::host::suspension::run_blocking;
use crate::query::Warning;

fn time_us(bound: LogBound) -> Option<i64> {
    if let LogBound::Place(LogPosition::Time(time)) = bound { Some(time.micros()) } else { None }
}

impl Collection {
    /// Returns the reasons why the state at an earlier time can differ from the table that the collection follows.
    /// Call it before [`Collection::get_as_of`] or a scan; queries put the same into their
    /// [`QueryWarnings`](crate::QueryWarnings). Other collections, and other moments than times, have no warnings.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # let orders = db.create_collection("orders", Default::default())?;
    /// for warning in orders.warnings_at(blockdb::Timestamp::parse("2026-03-03T12:00:00Z")?)? {
    ///     eprintln!("{}: {}", warning.code, warning.message);
    /// }
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn warnings_at(&self, moment: impl Into<LogBound>) -> Result<Vec<Warning>> {
        let moment = moment.into();
        if time_us(moment).is_some() {
            self.warnings_between(moment, moment)
        } else {
            Ok(Vec::new())
        }
    }

    /// [`Collection::warnings_at`] for the period of a [`Collection::diff`]. A bound that is not a time counts as open.
    pub fn warnings_between(
        &self,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Result<Vec<Warning>> {
        let coverage_request = CheckCoverage {
            collection: self.name.clone(),
            first_us: time_us(after.into()),
            last_us: time_us(until.into()),
        };
        // The caller's read follows, and only one operation of a call can wait without a thread.
        run_blocking(|| self.perform(&coverage_request))
    }

    /// The journal of the follower that owns the collection.
    #[doc(hidden)]
    pub fn follower_journal_name(&self) -> Result<Option<String>> {
        Ok(self.perform(&GetJournal { collection: self.name.clone() })?.journal)
    }

    /// Lets only the follower with this `journal` write to the collection. This cannot be taken back.
    #[doc(hidden)]
    pub fn claim_for_follower(&self, journal: &str) -> Result<()> {
        self.perform(&ClaimForFollower {
            collection: self.name.clone(),
            journal: journal.to_owned(),
        })
    }

    /// Replaces the times of a period by the positions of the last revisions that reads of these times see. These can
    /// have been stored much later.
    #[doc(hidden)]
    pub fn resolve_source_times(&self, after: LogBound, until: LogBound) -> Result<[LogBound; 2]> {
        let last_seq_at = |bound| -> Result<u64> {
            let revisions = self.find(Object::new())?.all_revisions(true).as_of(bound);
            Ok(revisions.sort("-$seq")?.first()?.map_or(0, |last| last.seq))
        };
        let resolve = |bound| match time_us(bound) {
            Some(_) => last_seq_at(bound).map(LogBound::from),
            None => Ok(bound),
        };
        // The end is fixed first, because a follower that is behind can still store revisions from before the period.
        let until = match until {
            LogBound::Open if time_us(after).is_some() => last_seq_at(until)?.into(),
            _ => resolve(until)?,
        };
        Ok([resolve(after)?, until])
    }
}
