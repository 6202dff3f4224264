//! Inserts of independent callers, as a server receives them. One thread commits all of them together, across all
//! collections. It waits neither for locks, nor for background work, nor for the archive, so one collection cannot delay the
//! others. Each insert has the same effect and result as if it were executed alone.

use std::sync::Arc;

use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::collection::name::is_reserved;
use crate::database::Database;
use crate::embedded::collection::CollectionRef;
use crate::error::Result;
use crate::shard::commit::committer::{CommitOutcome, CommitWork, WriteCollector};
use crate::shard::entry::Actor;
use crate::shard::metrics::CountedOp;
use crate::shard::state::CollectionView;
use crate::transaction::{GroupedInsert, GroupedInsertResult, ValidatedInserts};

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
pub enum InsertOutcome {
    /// The insert was executed or rejected.
    Done(Result<Record>),
    /// Nothing was written. The caller must execute the insert alone. That call waits for locks, for background work, for
    /// the archive and for other inserts of the same key. Or it returns an error, or the stored result of a repeated request.
    Alone(Insert),
}

/// The validated inserts of one caller into one collection.
pub struct InsertGroup {
    name: String,
    actor: Actor,
    /// The result of each insert so far.
    results: Vec<InsertOutcome>,
    /// `None` if the collection is missing, reserved, or that of a follower.
    view: Option<CollectionView>,
    /// `None` if no insert can be executed together with others.
    candidates: Option<ValidatedInserts>,
}

impl InsertGroup {
    /// Validates inserts of the user `actor` into the collection `name`. This needs neither locks nor the disk. An insert that
    /// could not be decoded is passed as its error, which is its result.
    pub fn new(
        database: &Arc<Database>,
        name: String,
        actor: Actor,
        inserts: Vec<Result<Insert>>,
    ) -> InsertGroup {
        let target = CollectionRef { database, name: &name, actor: &actor };
        // An insert that is executed alone reports these errors, or creates the default collection.
        let view =
            target.view().ok().filter(|it| !is_reserved(&name) && it.descriptor.journal.is_none());
        let candidates = view.as_ref().and_then(|view| validate_inserts(target, view, &inserts));
        let result = |insert: Result<Insert>| match insert {
            Ok(insert) => InsertOutcome::Alone(insert),
            Err(error) => InsertOutcome::Done(Err(error)),
        };
        let results = inserts.into_iter().map(result).collect();
        InsertGroup { name, actor, results, view, candidates }
    }

    /// Sets the results of the inserts that were written or rejected, and counts them.
    fn record_results(
        &mut self,
        database: &Arc<Database>,
        decided: Vec<GroupedInsertResult>,
        started_us: u64,
    ) {
        let Some(view) = &self.view else { return };
        let target = CollectionRef { database, name: &self.name, actor: &self.actor };
        let operations = &view.collection.operations;
        let clock = &*database.shard.env.host.clock;
        for GroupedInsertResult { index, result } in decided {
            self.results[index] =
                InsertOutcome::Done(result.map(|written| target.written_record(written)));
            let timed = operations.begin(CountedOp::Insert, clock).map(|_| started_us);
            operations.end(CountedOp::Insert, timed, clock);
        }
    }
}

/// Validates the inserts that have a valid key. Returns `None` if there are none.
fn validate_inserts(
    target: CollectionRef<'_>,
    view: &CollectionView,
    inserts: &[Result<Insert>],
) -> Option<ValidatedInserts> {
    let mut candidates = Vec::with_capacity(inserts.len());
    let mut items = Vec::with_capacity(inserts.len());
    for (index, insert) in inserts.iter().enumerate() {
        let Ok(Insert { item, request }) = insert else { continue };
        let Ok(keyed) = target.keyed_item(view, item.clone()) else { continue };
        let request = request.as_ref().map(|id| target.insert_idempotency_key(item, id));
        candidates.push(GroupedInsert { index, request });
        items.push(keyed);
    }
    let shard = &target.database.shard;
    (!items.is_empty())
        .then(|| ValidatedInserts::new(shard, view, candidates, items, target.actor.clone()))
}

/// Called with the index of a part when its locks are held. If it fails, the caller must execute these inserts alone.
pub type PreCommitCheck<'a> = &'a dyn Fn(usize) -> Result<()>;

/// Executes the inserts of all `parts` with one commit. Returns the results of each part, in the order of its inserts.
pub fn insert_parts(
    database: &Arc<Database>,
    parts: Vec<InsertGroup>,
    pre_commit: PreCommitCheck<'_>,
) -> Vec<Vec<InsertOutcome>> {
    execute(database, parts, pre_commit, &mut |works| database.shard.commit_each(works))
}

/// Like [`insert_parts`], for inserts into the collection `name`, each for the user next to it.
pub fn insert_each(
    database: &Arc<Database>,
    name: &str,
    inserts: Vec<(Result<Insert>, Actor)>,
    pre_commit: &dyn Fn() -> Result<()>,
) -> Vec<InsertOutcome> {
    let mut inserts = inserts.into_iter().peekable();
    let mut parts = Vec::new();
    while let Some((first, actor)) = inserts.next() {
        let mut same_actor = vec![first];
        while let Some((insert, _)) = inserts.next_if(|(_, other)| *other == actor) {
            same_actor.push(insert);
        }
        parts.push(InsertGroup::new(database, name.to_owned(), actor, same_actor));
    }
    insert_parts(database, parts, &|_| pre_commit()).into_iter().flatten().collect()
}

/// The thread that commits all writes of a database, until this is dropped. Other writers wait for its next
/// [`Inserter::insert`]. So the thread must not wait for anything else, and must not write in another way.
pub struct Inserter<'a> {
    database: &'a Arc<Database>,
    collector: WriteCollector<'a>,
}

impl<'a> Inserter<'a> {
    /// Waits until the commit in progress has ended.
    pub fn new(database: &'a Arc<Database>) -> Self {
        Inserter { database, collector: WriteCollector::new(&database.shard) }
    }

    /// Like [`insert_parts`]. The commit begins at once, and includes all other writes that wait.
    pub fn insert(
        &mut self,
        parts: Vec<InsertGroup>,
        pre_commit: PreCommitCheck<'_>,
    ) -> Vec<Vec<InsertOutcome>> {
        execute(self.database, parts, pre_commit, &mut |works| self.collector.commit_each(works))
    }

    /// Whether another inserter waits until this one is dropped.
    pub fn is_awaited(&self) -> bool {
        self.collector.has_waiters()
    }
}

fn execute(
    database: &Arc<Database>,
    mut parts: Vec<InsertGroup>,
    pre_commit: PreCommitCheck<'_>,
    commit: &mut dyn FnMut(Vec<CommitWork>) -> Vec<Result<CommitOutcome>>,
) -> Vec<Vec<InsertOutcome>> {
    let shard = &database.shard;
    let started_us = shard.env.host.clock.monotonic_us();
    let is_writable = database.check_writable().is_ok();
    let mut works = Vec::new();
    let mut locked = Vec::with_capacity(parts.len());
    for (index, InsertGroup { view, candidates, .. }) in parts.iter_mut().enumerate() {
        let inserts = view.as_ref().zip(candidates.take()).filter(|_| is_writable);
        // After an error, the part has written nothing. Its inserts wait or get the error when they are executed alone.
        locked.push(inserts.and_then(|(view, candidates)| {
            candidates.lock(shard, &database.locks, view, &|| pre_commit(index), &mut works).ok()
        }));
    }

    let mut committed = commit(works).into_iter();
    let decided = locked.into_iter().map(|part| part.map(|part| part.finish(&mut committed)));
    let decided: Vec<Vec<GroupedInsertResult>> = decided.map(Option::unwrap_or_default).collect();
    let results = parts.into_iter().zip(decided).map(|(mut part, decided)| {
        part.record_results(database, decided, started_us);
        part.results
    });
    results.collect()
}

// Programs for version 0.1 use this name.
#[doc(hidden)]
pub use self::InsertOutcome as Each;
