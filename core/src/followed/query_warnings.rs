//! Warns if a query asks for times that the history of a followed table does not cover.

use std::sync::Arc;

use crate::api::position::{LogBound, LogPosition};
use crate::embedded::collection::CollectionRef;
use crate::error::Result;
use crate::proof::answer::followed;
use crate::query::{EventTime, Filter, QueryWarnings};

/// Adds the warnings about the moment `as_of`, and about the period of PostgreSQL's commits that `filter`
/// selects. It must precede the read, because the follower records each possible gap in the history before it
/// stores the changes after it.
pub fn check_coverage(
    target: CollectionRef<'_>,
    as_of: LogBound,
    filter: &Filter,
    warnings: Option<&QueryWarnings>,
) -> Result<()> {
    let Some(warnings) = warnings else { return Ok(()) };
    let as_of_time = match as_of {
        LogBound::Place(LogPosition::Time(time)) => Some(time),
        _ => None,
    };
    if as_of_time.is_some() {
        warnings.add(target.database.coverage_warnings(target.name, as_of_time, as_of_time)?);
    }
    if !filter.constrains_time_field(followed::COMMIT_TIME_FIELD) {
        return Ok(());
    }
    let Some(period) = filter.time_bounds(&source_event_time(target)?) else { return Ok(()) };
    // A read of an earlier moment sees no later commit.
    let end_time = period.last.into_iter().chain(as_of_time).min();
    warnings.add(target.database.coverage_warnings(target.name, period.first, end_time)?);
    Ok(())
}

/// How the collection reads operands for the time of PostgreSQL's commit. Its time zone applies if this is its event time.
fn source_event_time(target: CollectionRef<'_>) -> Result<Arc<EventTime>> {
    match target.view()?.descriptor.settings.event_time()? {
        Some(time) if time.field().as_str() == followed::COMMIT_TIME_FIELD => Ok(time),
        _ => EventTime::new(followed::COMMIT_TIME_FIELD, None, None).map(Arc::new),
    }
}
