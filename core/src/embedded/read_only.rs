//! Iterators of a read-only handle. They can pause for long, and must not return what another process erases meanwhile.

use std::sync::Arc;

use crate::api::record::Record;
use crate::database::Database;
use crate::error::Result;

/// How long an iterator relies on its last look at the folder, in microseconds. A removal takes longer, because it
/// syncs several files one after the other.
const RECHECK_INTERVAL_US: u64 = 200;

/// The items of a read, which end after an error.
type Items<T> = Box<dyn Iterator<Item = Result<T>> + Send>;

/// Begins the read `begin` on the current state of `handle`. The result leaves out records that are erased later.
pub(super) fn iterate_current<T: 'static>(
    handle: &Arc<Database>,
    needs_proofs: bool,
    record_of: fn(&T) -> Option<&Record>,
    begin: &dyn Fn(&Arc<Database>) -> Result<Items<T>>,
) -> Result<Items<T>> {
    if !handle.shard.env.read_only {
        return begin(handle);
    }
    let pin = handle.pin_files();
    let (items, state) = handle.read_current(needs_proofs, &|database| {
        Ok((begin(database)?, database.shard.snapshot()))
    })?;
    let handle = handle.clone();
    let items = items.map({
        let handle = handle.clone();
        move |item| {
            let _pin = &pin;
            item.map_err(|error| handle.explain_missing_file(error))
        }
    });
    // The collection that was checked last, and when.
    let mut last_check = None;
    let mut is_erased = move |record: &Record| -> Result<bool> {
        let view = state.by_name(&record.collection)?;
        let clock = &handle.shard.env.host.clock;
        let is_fresh = |(id, checked_us): (_, u64)| {
            id == view.collection.id && clock.monotonic_us() < checked_us + RECHECK_INTERVAL_US
        };
        if !last_check.is_some_and(is_fresh) {
            handle.apply_later_erasures(view)?;
            last_check = Some((view.collection.id, clock.monotonic_us()));
        }
        Ok(view.collection.is_erased(record.seq))
    };
    let remaining = items.filter_map(move |item| {
        item.and_then(|item| {
            Ok((!record_of(&item).map_or(Ok(false), &mut is_erased)?).then_some(item))
        })
        .transpose()
    });
    let mut has_failed = false;
    Ok(Box::new(
        remaining.take_while(move |item| !std::mem::replace(&mut has_failed, item.is_err())),
    ))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
