//! Inserts of independent callers, as a server receives them. One thread commits all of them together, across all
//! collections. It waits neither for locks, nor for background work, nor for the archive, so one collection cannot delay the
//! others. Each insert has the same effect and result as if it were executed alone.

use std::sync::Arc;

use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::collection::name::is_reserved;
use crate::database::Database;
use crate::embedded::target::Target;
use crate::error::Result;
use crate::shard::commit::committer::{Collector, Committed, Work};
use crate::shard::entry::Actor;
use crate::shard::operations::Counted;
use crate::shard::state::View;
use crate::transaction::{Candidate, Candidates, Decided};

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
    /// Nothing was written. The caller must execute the insert alone. That call waits for locks, for background work, for
    /// the archive and for other inserts of the same key. Or it returns an error, or the stored result of a repeated request.
    Alone(Insert),
}

/// The validated inserts of one caller into one collection.
pub struct Part {
    name: String,
    actor: Actor,
    /// The result of each insert so far.
    results: Vec<Each>,
    /// `None` if the collection is missing, reserved, or that of a follower.
    view: Option<View>,
    /// `None` if no insert can be executed together with others.
    candidates: Option<Candidates>,
}

impl Part {
    /// Validates inserts of the user `actor` into the collection `name`. This needs neither locks nor the disk. An insert that
    /// could not be decoded is passed as its error, which is its result.
    pub fn new(
        database: &Arc<Database>,
        name: String,
        actor: Actor,
        inserts: Vec<Result<Insert>>,
    ) -> Part {
        let target = Target { database, name: &name, actor: &actor };
        // An insert that is executed alone reports these errors, or creates the default collection.
        let view =
            target.view().ok().filter(|it| !is_reserved(&name) && it.descriptor.journal.is_none());
        let candidates = view.as_ref().and_then(|view| candidates_of(target, view, &inserts));
        let result = |insert: Result<Insert>| match insert {
            Ok(insert) => Each::Alone(insert),
            Err(error) => Each::Done(Err(error)),
        };
        let results = inserts.into_iter().map(result).collect();
        Part { name, actor, results, view, candidates }
    }

    /// Sets the results of the inserts that were written or rejected, and counts them.
    fn note(&mut self, database: &Arc<Database>, decided: Vec<Decided>, begun_us: u64) {
        let Some(view) = &self.view else { return };
        let target = Target { database, name: &self.name, actor: &self.actor };
        let operations = &view.collection.operations;
        let clock = &*database.shard.env.host.clock;
        for Decided { place, result } in decided {
            self.results[place] = Each::Done(result.map(|written| target.record(written)));
            let timed = operations.begin(Counted::Insert, clock).map(|_| begun_us);
            operations.end(Counted::Insert, timed, clock);
        }
    }
}

/// Validates the inserts that have a valid key. Returns `None` if there are none.
fn candidates_of(
    target: Target<'_>,
    view: &View,
    inserts: &[Result<Insert>],
) -> Option<Candidates> {
    let mut candidates = Vec::with_capacity(inserts.len());
    let mut items = Vec::with_capacity(inserts.len());
    for (place, insert) in inserts.iter().enumerate() {
        let Ok(Insert { item, request }) = insert else { continue };
        let Ok(keyed) = target.item(view, item.clone()) else { continue };
        let request = request.as_ref().map(|id| target.insert_mark(item, id));
        candidates.push(Candidate { place, request });
        items.push(keyed);
    }
    let shard = &target.database.shard;
    (!items.is_empty())
        .then(|| Candidates::new(shard, view, candidates, items, target.actor.clone()))
}

/// Called with the index of a part when its locks are held. If it fails, the caller must execute these inserts alone.
pub type Proceed<'a> = &'a dyn Fn(usize) -> Result<()>;

/// Executes the inserts of all `parts` with one commit. Returns the results of each part, in the order of its inserts.
pub fn insert_parts(
    database: &Arc<Database>,
    parts: Vec<Part>,
    proceed: Proceed<'_>,
) -> Vec<Vec<Each>> {
    execute(database, parts, proceed, &mut |works| database.shard.commit_each(works))
}

/// Like [`insert_parts`], for inserts into the collection `name`, each for the user next to it.
pub fn insert_each(
    database: &Arc<Database>,
    name: &str,
    inserts: Vec<(Result<Insert>, Actor)>,
    proceed: &dyn Fn() -> Result<()>,
) -> Vec<Each> {
    let mut inserts = inserts.into_iter().peekable();
    let mut parts = Vec::new();
    while let Some((first, actor)) = inserts.next() {
        let mut own = vec![first];
        while let Some((insert, _)) = inserts.next_if(|(_, other)| *other == actor) {
            own.push(insert);
        }
        parts.push(Part::new(database, name.to_owned(), actor, own));
    }
    insert_parts(database, parts, &|_| proceed()).into_iter().flatten().collect()
}

/// The thread that commits all writes of a database, until this is dropped. Other writers wait for its next
/// [`Inserter::insert`]. So the thread must not wait for anything else, and must not write in another way.
pub struct Inserter<'a> {
    database: &'a Arc<Database>,
    collector: Collector<'a>,
}

impl<'a> Inserter<'a> {
    /// Waits until the commit in progress has ended.
    pub fn new(database: &'a Arc<Database>) -> Self {
        Inserter { database, collector: Collector::new(&database.shard) }
    }

    /// Like [`insert_parts`]. The commit begins at once, and includes all other writes that wait.
    pub fn insert(&mut self, parts: Vec<Part>, proceed: Proceed<'_>) -> Vec<Vec<Each>> {
        execute(self.database, parts, proceed, &mut |works| self.collector.commit_each(works))
    }

    /// Whether another inserter waits until this one is dropped.
    pub fn is_awaited(&self) -> bool {
        self.collector.is_awaited()
    }
}

fn execute(
    database: &Arc<Database>,
    mut parts: Vec<Part>,
    proceed: Proceed<'_>,
    commit: &mut dyn FnMut(Vec<Work>) -> Vec<Result<Committed>>,
) -> Vec<Vec<Each>> {
    let shard = &database.shard;
    let begun_us = shard.env.host.clock.monotonic_us();
    let is_writable = database.check_writable().is_ok();
    let mut works = Vec::new();
    let mut locked = Vec::with_capacity(parts.len());
    for (index, Part { view, candidates, .. }) in parts.iter_mut().enumerate() {
        let inserts = view.as_ref().zip(candidates.take()).filter(|_| is_writable);
        // After an error, the part has written nothing. Its inserts wait or get the error when they are executed alone.
        locked.push(inserts.and_then(|(view, candidates)| {
            candidates.lock(shard, &database.locks, view, &|| proceed(index), &mut works).ok()
        }));
    }

    let mut committed = commit(works).into_iter();
    let decided = locked.into_iter().map(|part| part.map(|part| part.finish(&mut committed)));
    let decided: Vec<Vec<Decided>> = decided.map(Option::unwrap_or_default).collect();
    let results = parts.into_iter().zip(decided).map(|(mut part, decided)| {
        part.note(database, decided, begun_us);
        part.results
    });
    results.collect()
}
