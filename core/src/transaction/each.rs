//! Independent inserts of one caller into one collection, as a server receives them. Each is a log entry of its own.
//!
//! They pass three steps, so that one thread can commit those of many callers and collections together:
//! 1. [`ValidatedInserts::new`] validates them, on any thread and without locks.
//! 2. [`ValidatedInserts::lock`] locks their keys and checks them against the stored records. It never waits for
//!    another thread, because its own thread holds the locks of other callers.
//! 3. [`LockedInserts::finish`] takes the results of the commit, and releases the locks.

use crate::error::Result;
use crate::shard::Shard;
use crate::shard::commit::committer::{Committed, Work};
use crate::shard::commit::deduplication::Turn;
use crate::shard::entry::Actor;
use crate::shard::entry::requests::Mark;
use crate::shard::state::View;
use crate::transaction::batches::OnError;
use crate::transaction::expect::Expect;
use crate::transaction::locks::LockManager;
use crate::transaction::prepare::{Item, Ready};
use crate::transaction::write::{Caller, Evaluated, Rule, Verdict, Written};

const RULE: Rule = Rule {
    expect: Expect::New,
    on_error: OnError::Skip,
    wait_ms: 0,
    throttles: true,
    is_shared: true,
};

/// Identifies one insert.
pub struct Candidate {
    /// Its index among the inserts of its caller.
    pub place: usize,
    /// Its request id, if it has one.
    pub request: Option<Mark>,
}

/// Validated inserts. The lists have the same order.
pub struct Candidates {
    candidates: Vec<Candidate>,
    items: Vec<Item>,
    ready: Ready,
}

/// Inserts whose accepted ones are ready for the log.
pub struct Locked<'a> {
    evaluated: Evaluated<'a>,
    candidates: Vec<Candidate>,
    /// For each item, whether it is accepted. `None` if that is uncertain.
    verdicts: Vec<Option<Result<()>>>,
    /// No other call executes the same requests until these are dropped.
    _lanes: Vec<Turn<'a>>,
}

/// An insert that was written or rejected.
pub struct Decided {
    /// Its index among the inserts of its caller.
    pub place: usize,
    /// The record, or the reason why it was not inserted.
    pub result: Result<Written>,
}

impl Candidates {
    /// Validates `items` for the collection of `view`. `requests` has an element for each of them.
    pub fn new(
        shard: &Shard,
        view: &View,
        candidates: Vec<Candidate>,
        mut items: Vec<Item>,
        actor: Actor,
    ) -> Self {
        assert_eq!(candidates.len(), items.len(), "each item has a candidate");
        let ready = Ready::of(shard, &view.collection, &mut items, actor);
        Candidates { candidates, items, ready }
    }

    /// Locks and checks the inserts, and adds the accepted ones to `works`. `before_commit` can refuse all of them
    /// when their locks are held. Fails if they would have to wait, and adds nothing then.
    pub fn lock<'a>(
        self,
        shard: &'a Shard,
        locks: &LockManager,
        view: &'a View,
        proceed: &dyn Fn() -> Result<()>,
        works: &mut Vec<Work>,
    ) -> Result<Locked<'a>> {
        let mut lanes = Vec::new();
        let Candidates { candidates, items, ready } = self.without_repeated(shard, &mut lanes);
        let actor = ready.actor.clone();
        let mut evaluated = RULE.evaluate(shard, locks, view, items, ready)?;
        proceed()?;
        let verdicts = std::mem::take(&mut evaluated.verdicts);
        let judged = verdicts.into_iter().zip(&evaluated.items).zip(&candidates);
        let verdicts = judged.map(|((verdict, item), candidate)| match verdict {
            Verdict::Accepted(valid) => {
                let caller = Caller { actor: actor.clone(), request: candidate.request };
                works.push(evaluated.work(valid, item, caller));
                Some(Ok(()))
            }
            Verdict::Rejected { is_uncertain: true, .. } => None,
            Verdict::Rejected { error, .. } => Some(Err(error)),
        });
        let verdicts = verdicts.collect();
        Ok(Locked { evaluated, candidates, verdicts, _lanes: lanes })
    }

    /// Leaves out the requests that were executed before, or whose request slot is in use. Adds the slots of the
    /// others to `request_slots`.
    fn without_repeated<'a>(mut self, shard: &'a Shard, lanes: &mut Vec<Turn<'a>>) -> Self {
        let mut at = 0;
        while let Some(candidate) = self.candidates.get(at) {
            match candidate.request.map(|mark| mark.first_time(shard)) {
                Some(None) => {
                    self.candidates.remove(at);
                    self.items.remove(at);
                    drop(self.ready.items.remove(at));
                }
                lane => {
                    lanes.extend(lane.flatten());
                    at += 1;
                }
            }
        }
        self
    }
}

impl Locked<'_> {
    /// Takes the results of the works that [`ValidatedInserts::lock`] has added from `committed`. Inserts that are
    /// missing in the returned list were not written. Their caller has to execute each of them alone.
    pub fn finish(self, committed: &mut impl Iterator<Item = Result<Committed>>) -> Vec<Decided> {
        let Locked { evaluated, candidates, verdicts, _lanes } = self;
        let inserts = verdicts.into_iter().zip(evaluated.items).zip(candidates);
        let decided = inserts.filter_map(|((verdict, item), Candidate { place, .. })| {
            let result = verdict?.and_then(|()| committed.next().expect("each work has a result"));
            let result = result.map(|committed| Written::of(item, 1, &evaluated.model, &committed));
            Some(Decided { place, result })
        });
        decided.collect()
    }
}
