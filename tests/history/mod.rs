//! History checker. It takes the reads and writes of concurrent transactions and decides whether a serial order
//! explains them. If none does, it reports the cycle of dependencies that rules one out.
//!
//! ```text
//!   recorder ──► history ──► versions: order of changes per key; reads that no order explains
//!   notation ──►    │            │
//!                   │            ▼
//!                   └──────► graph: which transaction must precede which, and why
//!                                │
//!                                ▼
//!                            cycles: the shortest of each kind ──► AnomalyReport
//! ```
//!
//! The theory is Adya's ("Weak Consistency: A Generalized Theory and Optimistic Implementations for Distributed
//! Transactions", 1999). Each committed transaction is a node. An edge connects two transactions if the second
//! overwrote a version of the first (ww), read one (wr), or overwrote a version that the first had read (rw). A
//! phenomenon is a cycle of certain edges.
//!
//! Versions are derived from observations as in Kingsbury and Alvaro ("Elle: Inferring Isolation Anomalies from
//! Experimental Observations", VLDB 2020). The derivation is simpler here, because this database numbers the revisions
//! of a key and each read returns the number. `classify.rs` describes how the kinds are distinguished, and `predicate_reads.rs`
//! how predicates are handled.
//!
//! - **Registers** are written as a whole. Each value is written to a key at most once. Versions are revisions: the
//!   first is 1, there are no gaps, and each write and read returns the number.
//! - **Lists** are appended to. The longest list that was read gives the order, and every other list that was read must
//!   be a prefix of it. Elements that no transaction read come after all elements that were read. In a document
//!   database a list is a document, and an append reads it and writes it back with one more element.
//! - **Predicates** select registers by key and value. Nothing is deleted. The selected versions are recorded; the
//!   versions that were not selected are derived. If several versions remain possible, the checker concludes nothing
//!   and counts the observation as undecided.
//! - **Real time**: a transaction that ended before another began comes before it. Cycles that need such an edge are
//!   reported as real-time violations: they break strict serializability, not serializability. A process runs one
//!   operation at a time, so real time includes the order within a process.
//! - A transaction **without a response** counts as committed if a committed transaction read one of its writes, or if
//!   a version is missing that no other transaction can have written. Otherwise it counts as not executed.
//! - The reads of a transaction that was **rolled back** are not checked.
//!
//! Every reported anomaly is real, because the checker guesses no edge. It can miss anomalies if there are too few
//! observations. For each strongly connected component it reports the shortest cycle of each kind, and a single kind if
//! the cycles need real time. The cost is almost linear in the length of the history, but each distinct predicate costs
//! a pass over all versions of its keys. The module does not use the database. Its own tests are in `tests/concurrency/checker.rs`.
//!
//! # A workload
//!
//! All threads share one [`HistoryRecorder`]. Each attempt of a transaction has its own [`TxnRecording`], which begins before the
//! first call and ends after the last response. Each document carries a token from the recorder. The token identifies
//! the writer even if it was rolled back or never got a response.
//!
//! ```ignore
//! let recorder: HistoryRecorder<Document> = HistoryRecorder::new();
//! // On each thread, with its own process number, for each attempt:
//! let mut seen = recorder.begin(process);
//! let mut txn = db.begin()?;
//! match txn.get("accounts", "alice")? {
//!     Some(record) => seen.read("accounts", "alice", (record.revision, token_of(&record))),
//!     None => seen.read("accounts", "alice", RecordedRead::ABSENT),
//! }
//! let found = txn.find("accounts", group_is_3)?;          // (key, RecordedRead) of each record
//! seen.read_where("accounts", "group = 3", found, |_, document| group_of(document) == 3);
//! let token = recorder.token();
//! let document = doc! { "token": token, "group": 3 };
//! seen.write("accounts", "alice", token, document.clone());   // before the call, which may never get a response
//! txn.put("accounts", "alice", document)?;
//! match txn.commit() {
//!     Ok(records) => seen.committed(&revisions_of(&records)),  // of the writes, in order
//!     Err(error) if error.is_refusal() => seen.aborted(),
//!     Err(_) => seen.end_with_unknown_outcome(),                                // also if `seen` is dropped
//! }
//! // After all threads have ended:
//! let history = recorder.history();
//! let report = history.check();
//! assert!(report.is_clean(), "{}", history.explain(&report));
//! assert!(report.undecided_count < report.edge_count / 10, "{report}");
//! ```
//!
//! An insert that is refused because its key exists counts as a read of the revision in the error. Reads that return
//! only revisions are sufficient (`seen.read("accounts", "alice", record.revision)`), and `D` may be `()` if no filter
//! uses the document. A workload finds most anomalies if transactions read before they write, if all transactions share
//! a few keys, and if records seldom enter and leave the result of a filter. When a record has left and returned, the
//! checker often cannot decide which of its versions a read missed.

mod classify;
mod components;
mod cycles;
mod graph;
mod lost_updates;
pub mod notation;
mod predicate;
mod predicate_reads;
mod reads;
pub mod recorder;
mod report;
mod version_numbers;
mod versions;

pub use predicate::ReadPredicate;
pub use recorder::{HistoryRecorder, RecordedRead, TxnRecording};
pub use report::{Anomaly, AnomalyKind, AnomalyReport};

/// A version of a register, as read by a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObservedVersion {
    /// The value, written to its key once.
    pub value: i64,
    /// Its number in the order of the key's versions, starting at 1.
    pub version: u64,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryOp {
    /// Wrote a register.
    Write {
        /// The key.
        key: String,
        /// The value written.
        value: i64,
        /// The version number; `None` if the write got no response.
        version: Option<u64>,
    },
    /// Read a register. `seen` is `None` if the key was absent.
    Read {
        /// The key.
        key: String,
        /// The version read.
        seen: Option<ObservedVersion>,
    },
    /// Appended to a list.
    Append {
        /// The key.
        key: String,
        /// The element. Each element is appended to a key at most once.
        element: i64,
    },
    /// Read a list.
    ReadList {
        /// The key.
        key: String,
        /// The whole list.
        elements: Vec<i64>,
    },
    /// Read all registers that a predicate selects.
    ReadWhere {
        /// The predicate.
        predicate: ReadPredicate,
        /// The selected versions.
        matched: Vec<(String, ObservedVersion)>,
        /// Versions known to have been examined and not selected; usually empty.
        unmatched: Vec<(String, ObservedVersion)>,
    },
}

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnOutcome {
    /// It was acknowledged.
    Committed,
    /// It was refused or rolled back, and had no effect.
    Aborted,
    /// No response arrived.
    Unknown,
}

/// One transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedTxn {
    /// Its number in reports.
    pub id: u64,
    /// The client that ran it. A client runs one transaction at a time.
    pub client: u64,
    /// Its operations, in order.
    pub ops: Vec<HistoryOp>,
    /// How it ended.
    pub outcome: TxnOutcome,
    /// Start and end on a clock shared by all transactions; `None` excludes it from real-time order.
    pub time_span: Option<(u64, u64)>,
}

impl RecordedTxn {
    /// Start and end, if they are known and in order.
    fn valid_time_span(&self) -> Option<(u64, u64)> {
        self.time_span.filter(|(began, ended)| began <= ended)
    }
}

/// A recorded history: transactions in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnHistory {
    /// The transactions.
    pub transactions: Vec<RecordedTxn>,
    /// Operations left out because the versions they read could not be determined.
    pub unresolved_op_count: usize,
}

impl TxnHistory {
    /// Checks the history for anomalies.
    pub fn check(&self) -> AnomalyReport {
        let mut report =
            AnomalyReport { undecided_count: self.unresolved_op_count, ..AnomalyReport::default() };
        let versions = versions::VersionOrder::build(self, &mut report);
        lost_updates::report_unobserved_overwrites(self, &versions, &mut report);
        let graph = graph::SerializationGraph::build(self, &versions, &mut report);
        cycles::search(self, &graph, &mut report);
        report.anomalies.sort_by_key(|anomaly| (anomaly.needs_real_time, anomaly.kind));
        report
    }
}
