//! Queries as pure functions: the meaning of filters, the order of values, the index keys of a
//! document, and the selection of the cheapest plan.
//!
//! ```text
//!   JSON object ── Filter::parse ──▶ Filter ─┐
//!   ["-size"] ──── Sort::parse ────▶ Sort  ──┼─ plan ──▶ QueryPlan { access, residual, sorted, … }
//!   indexes, statistics ─────────────────────┘             │
//!                                                          ▼ the caller reads records and calls:
//!   document ── IndexFields::keys ──▶ index entries     Filter::accepts_record  whether a record matches
//!                 (order::encode)                       Sort::sort_key          its position in the order
//!                                                       Projection              the fields to return
//!                                                       QueryCursor             the start of the next page
//!                                                       Aggregator              the values of each group
//! ```
//!
//! This module reads no files, clocks or tables. Statistics are provided through a trait, and the
//! plan is a value that the caller executes. So everything can be tested by comparing values,
//! especially these invariants:
//!
//! - **A plan returns exactly the matching records.** Executing it gives the same records as
//!   evaluating the filter for each one, whatever the statistics are. Conditions that an access
//!   does not guarantee remain in `residual`, also in case of doubt.
//! - **One order.** [`ValueOrder`] orders all values. An index or a column provides this order only
//!   if [`Notations`] shows that its stored order agrees.
//! - **Null means missing.** Operators, sorts and indexes do not distinguish a null field from a
//!   missing one. The only exception is equality of whole objects and arrays.
//! - **Limits.** Nesting, conditions, lists, ranges and positions have limits in `limits.rs`.
//!
//! An index entry consists of the encoded field values and the sequence number. Tables order sequence
//! numbers descending, so among equal values a forward scan returns the newest record first.
//! `docs/guides/queries.md` describes filters, `docs/internals/format/index.md` the bytes of index keys.

pub mod aggregate;
mod byte_set;
pub(crate) mod cidr;
pub mod column;
pub mod cursor;
pub(crate) mod decoding;
mod event_time;
pub mod filter;
pub mod index_key;
mod interval;
pub mod plan;
pub mod projection;
pub(crate) mod skipped_values;
pub mod sort;
pub mod source;
mod value_order;
mod warning;
pub mod words;

use crate::document::fields::decimal;
pub use crate::document::fields::{order, path, reached, reading};
pub use aggregate::{Aggregate, Aggregation, Aggregator, GroupWriter, Period};
pub use cursor::{QueryCursor, query_hash};
pub(crate) use event_time::starts_with_year_last_date;
pub use event_time::{EventTime, find_zone};
pub use filter::Filter;
pub use index_key::{IndexFields, IndexKeys};
pub use path::{FieldPath, Target};
pub use plan::{
    PartialSort, PlannerIndex, PlannerStatistics, QueryAccessPath, QueryPlan, RunGrouping, plan,
    plan_count, plan_value_read,
};
pub use projection::Projection;
pub use reached::PathValues;
pub use reading::Coercion;
pub use sort::{Sort, SortField};
pub use source::{EncodedRecord, IndexEntry, Provenance, RecordSource, TransactionId};
pub use value_order::{Notations, ValueOrder};
pub use warning::{LeftOut, QueryWarnings, Warning};

/// The name in a filter whose value is the time zone of its days.
pub const ZONE_OPERATOR: &str = "$zone";

/// Parses a name of a filter or a sort. Also returns whether it is written as `$text(…)`, which compares characters.
fn split_text_function(name: &str) -> crate::Result<(Target, bool)> {
    let argument = path::function_argument("$text", name);
    Ok((Target::parse(argument.unwrap_or(name))?, argument.is_some()))
}
