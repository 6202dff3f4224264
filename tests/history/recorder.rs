//! Records the operations of concurrent clients while they run, for the history checker.
//!
//! All threads share one recorder. Each attempt of a transaction has its own [`Recording`]. Timestamps come from one
//! shared counter, so a transaction that begins after another has ended has a later timestamp. A recording must
//! therefore begin before the transaction's first call and end after its last response.
//!
//! A version is identified by the revision of its key, which the database assigns at commit, and by a token that the
//! workload takes from the recorder and stores in the document. The revision alone is sufficient if every writer got a
//! response. With the token, the checker also recognises reads of versions that were rolled back or never
//! acknowledged.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{End, History, Op, Predicate, Seen, Transaction};

/// The result of a read: the revision of a key, and the token in the document if the workload extracted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The revision; 0 if the key was absent.
    pub revision: u64,
    /// The token in the document.
    pub token: Option<i64>,
}

impl Found {
    /// The key was absent.
    pub const NOTHING: Found = Found { revision: 0, token: None };
}

impl From<u64> for Found {
    fn from(revision: u64) -> Self {
        Found { revision, token: None }
    }
}

impl From<(u64, i64)> for Found {
    fn from((revision, token): (u64, i64)) -> Self {
        Found { revision, token: Some(token) }
    }
}

type Matches<D> = dyn Fn(&str, &D) -> bool + Send + Sync;

/// An operation whose tokens may still be unknown. Keys include their collection.
enum Step<D> {
    Write { key: String, token: i64 },
    Read { key: String, found: Found },
    Append { key: String, element: i64 },
    ReadList { key: String, elements: Vec<i64> },
    Select { selection: Selection<D>, found: Vec<(String, Found)> },
}

struct Selection<D> {
    description: String,
    /// The prefix of all keys of the collection.
    prefix: String,
    from: String,
    to: String,
    matches: Arc<Matches<D>>,
}

struct Ended<D> {
    id: u64,
    process: u64,
    steps: Vec<Step<D>>,
    /// Revisions of the writes, in order; 0 if unknown.
    revisions: Vec<u64>,
    end: End,
    span: (u64, u64),
}

/// The state that all clones of a recorder share.
struct Shared<D> {
    /// A logical clock for the start and the end of attempts.
    moments: AtomicU64,
    /// The id of the next attempt.
    ids: AtomicU64,
    /// The next token for a document or a list element.
    tokens: AtomicI64,
    /// The number of attempts that have begun and not ended.
    open: AtomicUsize,
    /// Each written document by its token. Predicates test these documents.
    documents: Mutex<HashMap<i64, D>>,
    /// The attempts that have ended. This lock and that of `documents` are never held together.
    ended: Mutex<Vec<Ended<D>>>,
}

impl<D> Shared<D> {
    fn moment(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::SeqCst)
    }
}

/// A poisoned lock is safe to use: no client panics in the middle of a change to the data under it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records the transactions of any number of threads. `D` is the part of a document that predicates test. Clones record
/// into the same history.
pub struct Recorder<D = ()> {
    shared: Arc<Shared<D>>,
}

impl<D> Clone for Recorder<D> {
    fn clone(&self) -> Self {
        Recorder { shared: self.shared.clone() }
    }
}

impl<D: Clone + Send + Sync + 'static> Default for Recorder<D> {
    fn default() -> Self {
        Recorder::new()
    }
}

impl<D: Clone + Send + Sync + 'static> Recorder<D> {
    /// Creates an empty recorder.
    pub fn new() -> Self {
        let shared = Shared {
            moments: AtomicU64::new(1),
            ids: AtomicU64::new(1),
            tokens: AtomicI64::new(1),
            open: AtomicUsize::new(0),
            documents: Mutex::new(HashMap::new()),
            ended: Mutex::new(Vec::new()),
        };
        Recorder { shared: Arc::new(shared) }
    }

    /// Returns a unique number that identifies a document or a list element.
    pub fn token(&self) -> i64 {
        self.shared.tokens.fetch_add(1, Ordering::Relaxed)
    }

    /// Begins to record one attempt of a transaction. Call it before the first call of the transaction. A process is a
    /// client that runs one transaction at a time.
    pub fn begin(&self, process: u64) -> Recording<D> {
        self.shared.open.fetch_add(1, Ordering::SeqCst);
        Recording {
            id: self.shared.ids.fetch_add(1, Ordering::Relaxed),
            process,
            began: self.shared.moment(),
            steps: Vec::new(),
            shared: Some(self.shared.clone()),
        }
    }

    /// Returns the recorded history. Panics if a recording is still open, because the writes of an open recording would
    /// be missing and reads of them would look like reads of unwritten values.
    pub fn history(&self) -> History {
        let open = self.shared.open.load(Ordering::SeqCst);
        assert_eq!(open, 0, "recordings are still open");
        let documents = Arc::new(lock(&self.shared.documents).clone());
        let mut ended = lock(&self.shared.ended);
        ended.sort_by_key(|one| one.id);
        let tokens = Tokens::of(&ended);
        let mut history = History::default();
        for one in ended.iter() {
            let mut resolving =
                Resolving { tokens: &tokens, documents: &documents, own: HashMap::new() };
            let mut revisions = one.revisions.iter();
            let mut ops = Vec::with_capacity(one.steps.len());
            for step in &one.steps {
                match resolving.op(step, &mut revisions) {
                    Some(op) => ops.push(op),
                    None => history.unresolved += 1,
                }
            }
            history.transactions.push(Transaction {
                id: one.id,
                process: one.process,
                ops,
                end: one.end,
                span: Some(one.span),
            });
        }
        history
    }
}

/// One running attempt of a transaction. If it is dropped without an end, it counts as unanswered.
pub struct Recording<D: Clone + Send + Sync + 'static = ()> {
    id: u64,
    process: u64,
    began: u64,
    steps: Vec<Step<D>>,
    /// `None` after the end.
    shared: Option<Arc<Shared<D>>>,
}

/// The slash is an unambiguous separator, because collection names contain none.
fn full(collection: &str, key: &str) -> String {
    format!("{collection}/{key}")
}

impl<D: Clone + Send + Sync + 'static> Recording<D> {
    /// Its number in reports.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Records a write of a document with a unique token. [`committed`](Self::committed) supplies the revision.
    pub fn write(&mut self, collection: &str, key: &str, token: i64, document: D) {
        assert!(token > 0, "tokens are positive");
        if let Some(shared) = &self.shared {
            lock(&shared.documents).insert(token, document);
        }
        self.steps.push(Step::Write { key: full(collection, key), token });
    }

    /// Records a read and its result: a revision, or a revision and the token in the document. An insert that was
    /// refused because the key exists is also a read.
    pub fn read(&mut self, collection: &str, key: &str, found: impl Into<Found>) {
        self.steps.push(Step::Read { key: full(collection, key), found: found.into() });
    }

    /// Records an append to a list. Each element must be unique within its list.
    pub fn append(&mut self, collection: &str, key: &str, element: i64) {
        self.steps.push(Step::Append { key: full(collection, key), element });
    }

    /// Records a read of a list; an absent list is empty.
    pub fn read_list(&mut self, collection: &str, key: &str, elements: &[i64]) {
        let elements = elements.to_vec();
        self.steps.push(Step::ReadList { key: full(collection, key), elements });
    }

    /// Records a read of all records of a collection that match a predicate, with its result. The description
    /// identifies the predicate, so it must include all values that are compared.
    pub fn predicate(
        &mut self,
        collection: &str,
        description: &str,
        found: Vec<(String, Found)>,
        matches: impl Fn(&str, &D) -> bool + Send + Sync + 'static,
    ) {
        // The end of the range is the prefix with the character after the slash, "0".
        let (from, to) = (full(collection, ""), format!("{collection}0"));
        self.select(collection, format!("{collection}: {description}"), from..to, found, matches);
    }

    /// Records a read of all records in a range of keys, with its result.
    pub fn scan(&mut self, collection: &str, keys: Range<&str>, found: Vec<(String, Found)>) {
        let description = format!("{collection}/{}..{}", keys.start, keys.end);
        let keys = full(collection, keys.start)..full(collection, keys.end);
        self.select(collection, description, keys, found, |_, _| true);
    }

    fn select(
        &mut self,
        collection: &str,
        description: String,
        keys: Range<String>,
        found: Vec<(String, Found)>,
        matches: impl Fn(&str, &D) -> bool + Send + Sync + 'static,
    ) {
        let prefix = full(collection, "");
        let Range { start: from, end: to } = keys;
        let matches = Arc::new(matches);
        let selection = Selection { description, prefix, from, to, matches };
        let found = found.into_iter().map(|(key, found)| (full(collection, &key), found));
        self.steps.push(Step::Select { selection, found: found.collect() });
    }

    /// Records an acknowledged commit. `revisions` are those of its writes, in order; unknown ones are 0 or omitted at
    /// the end.
    pub fn committed(mut self, revisions: &[u64]) {
        let writes = self.steps.iter().filter(|step| matches!(step, Step::Write { .. })).count();
        assert!(revisions.len() <= writes, "{} revisions of {writes} writes", revisions.len());
        self.end(End::Committed, revisions);
    }

    /// Records that the transaction was refused or rolled back. No read may ever return its writes.
    pub fn aborted(mut self) {
        self.end(End::Aborted, &[]);
    }

    /// Records that the outcome is unknown: all of the transaction took effect or none of it, now or later.
    pub fn unknown(mut self) {
        self.end(End::Unknown, &[]);
    }

    fn end(&mut self, end: End, revisions: &[u64]) {
        let Some(shared) = self.shared.take() else { return };
        let revisions = revisions.to_vec();
        let steps = std::mem::take(&mut self.steps);
        let id = self.id;
        let process = self.process;
        let span = (self.began, shared.moment());
        lock(&shared.ended).push(Ended { id, process, steps, revisions, end, span });
        shared.open.fetch_sub(1, Ordering::SeqCst);
    }
}

impl<D: Clone + Send + Sync + 'static> Drop for Recording<D> {
    fn drop(&mut self) {
        self.end(End::Unknown, &[]);
    }
}

/// The token of each revision of each key, as reported by writers and by readers that extracted tokens.
#[derive(Default)]
struct Tokens {
    known: HashMap<(String, u64), i64>,
    /// Writes whose revision is unknown.
    spare: HashMap<String, Vec<i64>>,
}

impl Tokens {
    fn of<D>(ended: &[Ended<D>]) -> Self {
        let mut known: HashMap<(String, u64), i64> = HashMap::new();
        let mut note = |key: &String, revision: u64, token: i64| {
            if revision > 0 {
                known.entry((key.clone(), revision)).or_insert(token);
            }
        };
        // Inside a transaction, the revisions of its own writes are provisional, so reads of own writes are ignored.
        let mut seen = Vec::new();
        for one in ended {
            let mut revisions = one.revisions.iter();
            for step in &one.steps {
                match step {
                    Step::Write { key, token } => {
                        note(key, revisions.next().copied().unwrap_or(0), *token);
                    }
                    Step::Read { key, found } => seen.push((one, key, found)),
                    Step::Select { found, .. } => {
                        seen.extend(found.iter().map(|(key, found)| (one, key, found)));
                    }
                    _ => {}
                }
            }
        }
        for (one, key, found) in seen {
            let own = |token: i64| one.steps.iter().any(|step| step.writes(key, token));
            if let Some(token) = found.token.filter(|token| !own(*token)) {
                note(key, found.revision, token);
            }
        }
        let placed: HashSet<(&str, i64)> =
            known.iter().map(|((key, _), token)| (key.as_str(), *token)).collect();
        let mut spare: HashMap<String, Vec<i64>> = HashMap::new();
        for step in ended.iter().filter(|one| one.end != End::Aborted).flat_map(|one| &one.steps) {
            if let Step::Write { key, token } = step
                && !placed.contains(&(key.as_str(), *token))
            {
                spare.entry(key.clone()).or_default().push(*token);
            }
        }
        Tokens { known, spare }
    }
}

impl<D> Step<D> {
    fn writes(&self, wanted: &str, token: i64) -> bool {
        matches!(self, Step::Write { key, token: own } if key == wanted && *own == token)
    }
}

/// Converts the recorded steps of one transaction to operations for the checker.
struct Resolving<'a, D> {
    tokens: &'a Tokens,
    documents: &'a Arc<HashMap<i64, D>>,
    /// Its last write of each key so far.
    own: HashMap<&'a str, i64>,
}

impl<'a, D: Send + Sync + 'static> Resolving<'a, D> {
    /// Converts a step. Returns `None` if several writes could be the version that was read.
    fn op<'r>(
        &mut self,
        step: &'a Step<D>,
        revisions: &mut impl Iterator<Item = &'r u64>,
    ) -> Option<Op> {
        Some(match step {
            Step::Write { key, token } => {
                self.own.insert(key, *token);
                let version = revisions.next().copied().filter(|revision| *revision > 0);
                Op::Write { key: key.clone(), value: *token, version }
            }
            Step::Read { key, found } => {
                Op::Read { key: key.clone(), seen: self.seen(key, found)? }
            }
            Step::Append { key, element } => Op::Append { key: key.clone(), element: *element },
            Step::ReadList { key, elements } => {
                Op::ReadList { key: key.clone(), elements: elements.clone() }
            }
            Step::Select { selection, found } => {
                let mut matched = Vec::with_capacity(found.len());
                for (key, found) in found {
                    matched.extend(self.seen(key, found)?.map(|seen| (key.clone(), seen)));
                }
                let predicate = selection.predicate(self.documents);
                Op::ReadWhere { predicate, matched, unmatched: Vec::new() }
            }
        })
    }

    /// Returns the version read, or an inner `None` if the key was absent. Returns an outer `None` if the version is
    /// ambiguous.
    fn seen(&self, key: &str, found: &Found) -> Option<Option<Seen>> {
        let version = found.revision;
        if let (0, None) = (version, found.token) {
            return Some(None);
        }
        let known = || self.tokens.known.get(&(key.to_owned(), version)).copied();
        let own = || self.own.get(key).copied();
        let value = match found.token.or_else(known).or_else(own) {
            Some(value) => value,
            None => match self.tokens.spare.get(key).map_or(&[][..], Vec::as_slice) {
                // No write matches. A negative value cannot be a token, so the checker reports it as unwritten.
                [] => 0_i64.saturating_sub_unsigned(version),
                [only] => *only,
                _ => return None,
            },
        };
        Some(Some(Seen { value, version }))
    }
}

impl<D: Send + Sync + 'static> Selection<D> {
    fn predicate(&self, documents: &Arc<HashMap<i64, D>>) -> Predicate {
        let documents = documents.clone();
        let matches = self.matches.clone();
        let prefix = self.prefix.len();
        let test = move |key: &str, token: i64| {
            let document = documents.get(&token);
            document.is_some_and(|document| matches(key.get(prefix..).unwrap_or(key), document))
        };
        Predicate::new(self.description.clone(), self.from.clone(), Some(self.to.clone()), test)
    }
}
