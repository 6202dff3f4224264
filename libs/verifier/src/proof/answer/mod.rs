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
//! | statement | a leaf of the log with the root of each map |
//! | facts | a leaf before the statement that names the soft-delete field, and counts the expired records |
//! | window | the entries between the two bounds that follow from a query |
//! | audit | building the runs again from the log, and comparing their roots |
//!
//! The signature of the log proves that the operator has stated these maps. Only an audit proves that they are right.
//! `docs/internals/format/answer.md` describes every byte.

mod amount;
mod audited;
mod check;
mod dated;
mod definition;
mod erased;
mod expected;
mod facts;
mod file;
pub mod followed;
pub mod hashes;
mod meaning;
mod page;
pub mod period;
mod question;
mod statement;
mod types;

pub use amount::{Amount, Sum, Totals};
pub use audited::{Audited, Auditor};
pub use check::{AnswerOptions, AnswerVerdict, Checker, Claim, OTHER_QUESTION, check_answer};
pub use dated::date_line;
pub use definition::{Definition, Kinds};
pub use erased::erasure_line;
pub(crate) use erased::proven_erasure;
pub use expected::Fate;
pub use facts::LogFacts;
pub use file::{
    ANSWER_MARK, Answer, Content, Head, Page, Pieces, Running, ShownEntry, ShownLeaf, ShownRun,
    is_answer,
};
pub use page::{Entry, FoundRecord, results};
pub use question::{Bound, Form, Question, after, key_bound};
pub use statement::{RUNS_MAX, StatedMap, Statement};
