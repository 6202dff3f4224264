//! Records the operations of concurrent clients while they run, for the history checker.
//!
//! All threads share one recorder. Each attempt of a transaction has its own [`TxnRecording`]. Timestamps come from one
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

use super::{HistoryOp, ObservedVersion, ReadPredicate, RecordedTxn, TxnHistory, TxnOutcome};

/// The result of a read: the revision of a key, and the token in the document if the workload extracted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordedRead {
    /// The revision; 0 if the key was absent.
    pub revision: u64,
    /// The token in the document.
    pub token: Option<i64>,
}

impl RecordedRead {
    /// The key was absent.
    pub const ABSENT: RecordedRead = RecordedRead { revision: 0, token: None };
}

impl From<u64> for RecordedRead {
    fn from(revision: u64) -> Self {
        RecordedRead { revision, token: None }
    }
}

impl From<(u64, i64)> for RecordedRead {
    fn from((revision, token): (u64, i64)) -> Self {
        RecordedRead { revision, token: Some(token) }
    }
}

type DocumentMatchFn<D> = dyn Fn(&str, &D) -> bool + Send + Sync;

/// An operation whose tokens may still be unknown. Keys include their collection.
enum RawOp<D> {
    Write { key: String, token: i64 },
    Read { key: String, found: RecordedRead },
    Append { key: String, element: i64 },
    ReadList { key: String, elements: Vec<i64> },
    Select { selection: RecordedPredicate<D>, found: Vec<(String, RecordedRead)> },
}

struct RecordedPredicate<D> {
    description: String,
    /// The prefix of all keys of the collection.
    prefix: String,
    from: String,
    to: String,
    matches: Arc<DocumentMatchFn<D>>,
}

struct FinishedAttempt<D> {
    id: u64,
    client: u64,
    steps: Vec<RawOp<D>>,
    /// Revisions of the writes, in order; 0 if unknown.
    revisions: Vec<u64>,
    outcome: TxnOutcome,
    time_span: (u64, u64),
}

/// The state that all clones of a recorder share.
struct RecorderState<D> {
    /// A logical clock for the start and the end of attempts.
    clock: AtomicU64,
    /// The id of the next attempt.
    next_id: AtomicU64,
    /// The next token for a document or a list element.
    next_token: AtomicI64,
    /// The number of attempts that have begun and not ended.
    open_recordings: AtomicUsize,
    /// Each written document by its token. Predicates test these documents.
    documents: Mutex<HashMap<i64, D>>,
    /// The attempts that have ended. This lock and that of `documents` are never held together.
    finished: Mutex<Vec<FinishedAttempt<D>>>,
}

impl<D> RecorderState<D> {
    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }
}

/// A poisoned lock is safe to use: no client panics in the middle of a change to the data under it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records the transactions of any number of threads. `D` is the part of a document that predicates test. Clones record
/// into the same history.
pub struct HistoryRecorder<D = ()> {
    shared: Arc<RecorderState<D>>,
}

impl<D> Clone for HistoryRecorder<D> {
    fn clone(&self) -> Self {
        HistoryRecorder { shared: self.shared.clone() }
    }
}

impl<D: Clone + Send + Sync + 'static> Default for HistoryRecorder<D> {
    fn default() -> Self {
        HistoryRecorder::new()
    }
}

impl<D: Clone + Send + Sync + 'static> HistoryRecorder<D> {
    /// Creates an empty recorder.
    pub fn new() -> Self {
        let shared = RecorderState {
            clock: AtomicU64::new(1),
            next_id: AtomicU64::new(1),
            next_token: AtomicI64::new(1),
            open_recordings: AtomicUsize::new(0),
            documents: Mutex::new(HashMap::new()),
            finished: Mutex::new(Vec::new()),
        };
        HistoryRecorder { shared: Arc::new(shared) }
    }

    /// Returns a unique number that identifies a document or a list element.
    pub fn new_token(&self) -> i64 {
        self.shared.next_token.fetch_add(1, Ordering::Relaxed)
    }

    /// Begins to record one attempt of a transaction. Call it before the first call of the transaction. A process is a
    /// client that runs one transaction at a time.
    pub fn begin(&self, process: u64) -> TxnRecording<D> {
        self.shared.open_recordings.fetch_add(1, Ordering::SeqCst);
        TxnRecording {
            id: self.shared.next_id.fetch_add(1, Ordering::Relaxed),
            client: process,
            began_tick: self.shared.tick(),
            steps: Vec::new(),
            shared: Some(self.shared.clone()),
        }
    }

    /// Returns the recorded history. Panics if a recording is still open, because the writes of an open recording would
    /// be missing and reads of them would look like reads of unwritten values.
    pub fn history(&self) -> TxnHistory {
        let open = self.shared.open_recordings.load(Ordering::SeqCst);
        assert_eq!(open, 0, "recordings are still open");
        let documents = Arc::new(lock(&self.shared.documents).clone());
        let mut finished = lock(&self.shared.finished);
        finished.sort_by_key(|attempt| attempt.id);
        let tokens = TokenIndex::build(&finished);
        let mut history = TxnHistory::default();
        for attempt in finished.iter() {
            let mut resolver =
                OpResolver { tokens: &tokens, documents: &documents, own_writes: HashMap::new() };
            let mut revisions = attempt.revisions.iter();
            let mut ops = Vec::with_capacity(attempt.steps.len());
            for step in &attempt.steps {
                match resolver.resolve(step, &mut revisions) {
                    Some(op) => ops.push(op),
                    None => history.unresolved_op_count += 1,
                }
            }
            history.transactions.push(RecordedTxn {
                id: attempt.id,
                client: attempt.client,
                ops,
                outcome: attempt.outcome,
                time_span: Some(attempt.time_span),
            });
        }
        history
    }
}

/// One running attempt of a transaction. If it is dropped without an end, it counts as unanswered.
pub struct TxnRecording<D: Clone + Send + Sync + 'static = ()> {
    id: u64,
    client: u64,
    began_tick: u64,
    steps: Vec<RawOp<D>>,
    /// `None` after the end.
    shared: Option<Arc<RecorderState<D>>>,
}

/// The slash is an unambiguous separator, because collection names contain none.
fn qualified_key(collection: &str, key: &str) -> String {
    format!("{collection}/{key}")
}

impl<D: Clone + Send + Sync + 'static> TxnRecording<D> {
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
        self.steps.push(RawOp::Write { key: qualified_key(collection, key), token });
    }

    /// Records a read and its result: a revision, or a revision and the token in the document. An insert that was
    /// refused because the key exists is also a read.
    pub fn read(&mut self, collection: &str, key: &str, found: impl Into<RecordedRead>) {
        self.steps.push(RawOp::Read { key: qualified_key(collection, key), found: found.into() });
    }

    /// Records an append to a list. Each element must be unique within its list.
    pub fn append(&mut self, collection: &str, key: &str, element: i64) {
        self.steps.push(RawOp::Append { key: qualified_key(collection, key), element });
    }

    /// Records a read of a list; an absent list is empty.
    pub fn read_list(&mut self, collection: &str, key: &str, elements: &[i64]) {
        let elements = elements.to_vec();
        self.steps.push(RawOp::ReadList { key: qualified_key(collection, key), elements });
    }

    /// Records a read of all records of a collection that match a predicate, with its result. The description
    /// identifies the predicate, so it must include all values that are compared.
    pub fn read_where(
        &mut self,
        collection: &str,
        description: &str,
        found: Vec<(String, RecordedRead)>,
        matches: impl Fn(&str, &D) -> bool + Send + Sync + 'static,
    ) {
        // The end of the range is the prefix with the character after the slash, "0".
        let (from, to) = (qualified_key(collection, ""), format!("{collection}0"));
        self.record_predicate_read(
            collection,
            format!("{collection}: {description}"),
            from..to,
            found,
            matches,
        );
    }

    /// Records a read of all records in a range of keys, with its result.
    pub fn scan(
        &mut self,
        collection: &str,
        keys: Range<&str>,
        found: Vec<(String, RecordedRead)>,
    ) {
        let description = format!("{collection}/{}..{}", keys.start, keys.end);
        let keys = qualified_key(collection, keys.start)..qualified_key(collection, keys.end);
        self.record_predicate_read(collection, description, keys, found, |_, _| true);
    }

    fn record_predicate_read(
        &mut self,
        collection: &str,
        description: String,
        keys: Range<String>,
        found: Vec<(String, RecordedRead)>,
        matches: impl Fn(&str, &D) -> bool + Send + Sync + 'static,
    ) {
        let prefix = qualified_key(collection, "");
        let Range { start: from, end: to } = keys;
        let matches = Arc::new(matches);
        let selection = RecordedPredicate { description, prefix, from, to, matches };
        let found = found.into_iter().map(|(key, found)| (qualified_key(collection, &key), found));
        self.steps.push(RawOp::Select { selection, found: found.collect() });
    }

    /// Records an acknowledged commit. `revisions` are those of its writes, in order; unknown ones are 0 or omitted at
    /// the end.
    pub fn committed(mut self, revisions: &[u64]) {
        let writes = self.steps.iter().filter(|step| matches!(step, RawOp::Write { .. })).count();
        assert!(revisions.len() <= writes, "{} revisions of {writes} writes", revisions.len());
        self.end(TxnOutcome::Committed, revisions);
    }

    /// Records that the transaction was refused or rolled back. No read may ever return its writes.
    pub fn aborted(mut self) {
        self.end(TxnOutcome::Aborted, &[]);
    }

    /// Records that the outcome is unknown: all of the transaction took effect or none of it, now or later.
    pub fn end_with_unknown_outcome(mut self) {
        self.end(TxnOutcome::Unknown, &[]);
    }

    fn end(&mut self, end: TxnOutcome, revisions: &[u64]) {
        let Some(shared) = self.shared.take() else { return };
        let revisions = revisions.to_vec();
        let steps = std::mem::take(&mut self.steps);
        let id = self.id;
        let process = self.client;
        let time_span = (self.began_tick, shared.tick());
        lock(&shared.finished).push(FinishedAttempt {
            id,
            client: process,
            steps,
            revisions,
            outcome: end,
            time_span,
        });
        shared.open_recordings.fetch_sub(1, Ordering::SeqCst);
    }
}

impl<D: Clone + Send + Sync + 'static> Drop for TxnRecording<D> {
    fn drop(&mut self) {
        self.end(TxnOutcome::Unknown, &[]);
    }
}

/// The token of each revision of each key, as reported by writers and by readers that extracted tokens.
#[derive(Default)]
struct TokenIndex {
    by_revision: HashMap<(String, u64), i64>,
    /// Writes whose revision is unknown.
    writes_without_revision: HashMap<String, Vec<i64>>,
}

impl TokenIndex {
    fn build<D>(finished: &[FinishedAttempt<D>]) -> Self {
        let mut by_revision: HashMap<(String, u64), i64> = HashMap::new();
        let mut record = |key: &String, revision: u64, token: i64| {
            if revision > 0 {
                by_revision.entry((key.clone(), revision)).or_insert(token);
            }
        };
        // Inside a transaction, the revisions of its own writes are provisional, so reads of own writes are ignored.
        let mut reads = Vec::new();
        for attempt in finished {
            let mut revisions = attempt.revisions.iter();
            for step in &attempt.steps {
                match step {
                    RawOp::Write { key, token } => {
                        record(key, revisions.next().copied().unwrap_or(0), *token);
                    }
                    RawOp::Read { key, found } => reads.push((attempt, key, found)),
                    RawOp::Select { found, .. } => {
                        reads.extend(found.iter().map(|(key, found)| (attempt, key, found)));
                    }
                    _ => {}
                }
            }
        }
        for (attempt, key, found) in reads {
            let is_own_write =
                |token: i64| attempt.steps.iter().any(|step| step.is_write_of(key, token));
            if let Some(token) = found.token.filter(|token| !is_own_write(*token)) {
                record(key, found.revision, token);
            }
        }
        let numbered: HashSet<(&str, i64)> =
            by_revision.iter().map(|((key, _), token)| (key.as_str(), *token)).collect();
        let mut unnumbered: HashMap<String, Vec<i64>> = HashMap::new();
        for step in finished
            .iter()
            .filter(|attempt| attempt.outcome != TxnOutcome::Aborted)
            .flat_map(|attempt| &attempt.steps)
        {
            if let RawOp::Write { key, token } = step
                && !numbered.contains(&(key.as_str(), *token))
            {
                unnumbered.entry(key.clone()).or_default().push(*token);
            }
        }
        TokenIndex { by_revision, writes_without_revision: unnumbered }
    }
}

impl<D> RawOp<D> {
    fn is_write_of(&self, target_key: &str, token: i64) -> bool {
        matches!(self, RawOp::Write { key, token: written_token } if key == target_key && *written_token == token)
    }
}

/// Converts the recorded steps of one transaction to operations for the checker.
struct OpResolver<'a, D> {
    tokens: &'a TokenIndex,
    documents: &'a Arc<HashMap<i64, D>>,
    /// Its last write of each key so far.
    own_writes: HashMap<&'a str, i64>,
}

impl<'a, D: Send + Sync + 'static> OpResolver<'a, D> {
    /// Converts a step. Returns `None` if several writes could be the version that was read.
    fn resolve<'r>(
        &mut self,
        step: &'a RawOp<D>,
        revisions: &mut impl Iterator<Item = &'r u64>,
    ) -> Option<HistoryOp> {
        Some(match step {
            RawOp::Write { key, token } => {
                self.own_writes.insert(key, *token);
                let version = revisions.next().copied().filter(|revision| *revision > 0);
                HistoryOp::Write { key: key.clone(), value: *token, version }
            }
            RawOp::Read { key, found } => {
                HistoryOp::Read { key: key.clone(), seen: self.resolve_version(key, found)? }
            }
            RawOp::Append { key, element } => {
                HistoryOp::Append { key: key.clone(), element: *element }
            }
            RawOp::ReadList { key, elements } => {
                HistoryOp::ReadList { key: key.clone(), elements: elements.clone() }
            }
            RawOp::Select { selection, found } => {
                let mut matched = Vec::with_capacity(found.len());
                for (key, found) in found {
                    matched
                        .extend(self.resolve_version(key, found)?.map(|seen| (key.clone(), seen)));
                }
                let predicate = selection.to_read_predicate(self.documents);
                HistoryOp::ReadWhere { predicate, matched, unmatched: Vec::new() }
            }
        })
    }

    /// Returns the version read, or an inner `None` if the key was absent. Returns an outer `None` if the version is
    /// ambiguous.
    fn resolve_version(&self, key: &str, found: &RecordedRead) -> Option<Option<ObservedVersion>> {
        let version = found.revision;
        if let (0, None) = (version, found.token) {
            return Some(None);
        }
        let known = || self.tokens.by_revision.get(&(key.to_owned(), version)).copied();
        let own_write = || self.own_writes.get(key).copied();
        let value = match found.token.or_else(known).or_else(own_write) {
            Some(value) => value,
            None => {
                match self.tokens.writes_without_revision.get(key).map_or(&[][..], Vec::as_slice) {
                    // No write matches. A negative value cannot be a token, so the checker reports it as unwritten.
                    [] => 0_i64.saturating_sub_unsigned(version),
                    [only] => *only,
                    _ => return None,
                }
            }
        };
        Some(Some(ObservedVersion { value, version }))
    }
}

impl<D: Send + Sync + 'static> RecordedPredicate<D> {
    fn to_read_predicate(&self, documents: &Arc<HashMap<i64, D>>) -> ReadPredicate {
        let documents = documents.clone();
        let matches = self.matches.clone();
        let prefix_len = self.prefix.len();
        let test = move |key: &str, token: i64| {
            let document = documents.get(&token);
            document.is_some_and(|document| matches(key.get(prefix_len..).unwrap_or(key), document))
        };
        ReadPredicate::new(self.description.clone(), self.from.clone(), Some(self.to.clone()), test)
    }
}
