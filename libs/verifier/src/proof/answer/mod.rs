//! Answers: proofs that a result is complete. They show the newest revision of a key, an absent key, a history, all
//! records of a range, or their count and sum.
//!
//! ```text
//!   checkpoint ─▶ statement (a leaf) ─▶ root of a map ─▶ trees of its runs ─▶ entries in the window, and two neighbours
//!        └──────▶ records of these entries
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | map | a sorted list of entries that follows from the log: that of the keys, or that of the values of some fields |
//! | run | the entries of the leaves `first..end`, with a tree of their own. A map consists of runs |
//! | tombstone | also called an *ending*: the entry that says that a later revision has replaced a record |
//! | map commitment, statement | a leaf of the log with the root of each map |
//! | facts | a leaf before the statement that names the soft-delete field, and counts the expired records |
//! | opening | the salt and the body of a leaf, from which its commitment is computed |
//! | window | the entries between the two bounds that follow from a query |
//! | audit | building the runs again from the log, and comparing their roots |
//!
//! The signature of the log proves that the operator has stated these maps. Only an audit proves that they are right.
//! `docs/internals/format/answer.md` describes every byte.

mod amount;
mod as_of_time;
mod attestation;
mod caveats;
mod check;
mod definition;
mod encoding;
mod erasure_proof;
mod expected_receipt;
pub mod followed;
pub mod hashes;
mod log_facts;
mod map_commitment;
mod page;
pub mod period;
mod query;
mod time_range;
mod type_mismatch;

pub use amount::{Amount, Sum, Totals};
pub use as_of_time::as_of_time_line;
pub use attestation::{AuditedCommitment, Auditor};
pub use check::{
    AnswerOptions, AnswerVerdict, Checker, CompletenessClaim, OTHER_QUESTION, check_answer,
};
pub use definition::{MapDefinition, ValueKinds};
pub use encoding::{
    ANSWER_MARK, Answer, AnswerDecoder, AnswerHeader, DisclosedEntry, DisclosedLeaf, DisclosedRun,
    EntryContent, Page, RunningTotals, is_answer,
};
pub use erasure_proof::erasure_signature_line;
pub(crate) use erasure_proof::verify_erasure_line;
pub use expected_receipt::ReceiptOutcome;
pub use log_facts::LogFacts;
pub use map_commitment::{CommittedMap, MapCommitment, RUNS_MAX};
pub use page::{Entry, FoundRecord, select_result_entries};
pub use query::{Bound, ProvenQuery, ResultForm, bound_after_prefix, key_bound};
