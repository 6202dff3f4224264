//! Inserts of independent callers, as a server receives them. One thread commits all of them together,
//! without waiting for locks or for the archive. Each insert has the same effect and result as if it were executed alone.

use std::sync::Arc;

use crate::api::embedded::target::Target;
use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::database::Database;
use crate::error::Result;
use crate::shard::commit::entry::Actor;
use crate::shard::operations::Counted;
use crate::transaction::{self, Caller};

/// The insert of one caller.
#[derive(Clone, Debug)]
pub struct Insert {
    /// The document and, if given, its key.
    pub item: Keyed,
    /// The request id, if given.
    pub request: Option<RequestId>,
}

/// The result of one of several inserts.
#[derive(Debug)]
pub enum Each {
    /// The insert was executed or rejected.
    Done(Result<Record>),
    /// Nothing was written. The caller must execute the insert alone. That call waits for locks, for the archive and
    /// for other inserts of the same key, or returns the stored result of a repeated request.
    Alone(Insert),
}

/// Executes inserts into the collection `name`, each for the user next to it. Returns their results in the same order. An
/// insert that could not be decoded is passed as its error, which is its result. If `proceed` fails when the locks are
/// held, each caller must execute its insert alone.
pub fn insert_each(
    database: &Arc<Database>,
    name: &str,
    inserts: Vec<(Result<Insert>, Actor)>,
    proceed: &dyn Fn() -> Result<()>,
) -> Vec<Each> {
    let mut results: Vec<Option<Result<Record>>> = inserts.iter().map(|_| None).collect();
    if inserts.iter().any(|(insert, _)| insert.is_ok()) {
        // If this fails, nothing was written, and each caller gets the error when it executes its insert alone.
        let _ = try_each(&Target { database, name, actor: &None }, &inserts, proceed, &mut results);
    }
    let each =
        inserts.into_iter().zip(results).map(|((insert, _), result)| match (insert, result) {
            (Err(error), _) => Each::Done(Err(error)),
            (Ok(_), Some(result)) => Each::Done(result),
            (Ok(insert), None) => Each::Alone(insert),
        });
    each.collect()
}

/// Sets the results of the executed and rejected inserts. If this returns an error, none was executed.
fn try_each(
    target: &Target<'_>,
    inserts: &[(Result<Insert>, Actor)],
    proceed: &dyn Fn() -> Result<()>,
    results: &mut [Option<Result<Record>>],
) -> Result<()> {
    let view = target.writable()?;
    let shard = &target.database.shard;
    let clock = &*shard.env.host.clock;
    let begun_us = clock.monotonic_us();
    let (mut places, mut items, mut callers) = (Vec::new(), Vec::new(), Vec::new());
    let mut turns = Vec::new();
    for (place, (insert, actor)) in inserts.iter().enumerate() {
        let Ok(Insert { item, request }) = insert else { continue };
        let mark = request.as_ref().map(|id| target.insert_mark(item, id));
        if let Some(mark) = &mark {
            let Some(turn) = mark.first_time(shard) else { continue };
            turns.push(turn);
        }
        let Ok(item) = target.item(&view, item.clone()) else { continue };
        places.push(place);
        items.push(item);
        callers.push(Caller { actor: actor.clone(), request: mark });
    }
    let locks = &target.database.locks;
    let outcomes = transaction::insert_each(shard, locks, &view, items, callers, proceed)?;
    for (place, outcome) in places.into_iter().zip(outcomes) {
        let Some(written) = outcome else { continue };
        let target = Target { actor: &inserts[place].1, ..*target };
        results[place] = Some(written.map(|written| target.record(written)));
        let operations = &view.collection.operations;
        let timed = operations.begin(Counted::Insert, clock).map(|_| begun_us);
        operations.end(Counted::Insert, timed, clock);
    }
    Ok(())
}
