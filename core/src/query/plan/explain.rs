//! Describes a plan as an object for users: the data it reads, the reason, and the remaining work.

use super::{LedgerRange, QueryAccessPath, QueryPlan, RunGrouping};
use crate::document::{Object, Timestamp, Value};

impl QueryPlan {
    /// The plan with these fields: `access` (`nothing`, `ledger`, `keys`, `key range` or `index`),
    /// `index`, `ranges` (the conditions that the access guarantees, in the filter's syntax),
    /// `range_count`, `reverse`, `residual`, `sorted`, `covered`, `estimate`, `why`, and others
    /// that are specific to one access. Fields that do not apply are omitted.
    pub fn explain(&self) -> Object {
        let mut out = Object::new();
        out.insert("access", self.access.name());
        if let Some(name) = &self.index_name {
            out.insert("index", name.as_str());
        }
        if !self.conditions.is_empty() {
            let conditions = self.conditions.iter().cloned().map(Value::Object);
            out.insert("ranges", Value::Array(conditions.collect()));
        }
        match &self.access {
            QueryAccessPath::NoPossibleMatch => {}
            QueryAccessPath::Ledger { range, reverse } => {
                out.insert("reverse", *reverse);
                explain_ledger(range, &mut out);
            }
            QueryAccessPath::Keys { keys } => {
                drop(out.insert("range_count", int_value(keys.len())))
            }
            QueryAccessPath::KeyRange { reverse, .. } => drop(out.insert("reverse", *reverse)),
            QueryAccessPath::Index { ranges, reverse, needs_deduplication, .. } => {
                out.insert("reverse", *reverse);
                out.insert("distinct", *needs_deduplication);
                out.insert("range_count", int_value(ranges.len()));
            }
            QueryAccessPath::Words { lookup, range, reverse, .. } => {
                out.insert("reverse", *reverse);
                out.insert("range_count", int_value(lookup.range_count()));
                explain_ledger(range, &mut out);
            }
        }
        if !self.residual_filter.matches_everything() {
            out.insert("residual", self.residual_filter.to_object());
        }
        out.insert("sorted", self.is_sorted);
        if let Some(runs) = &self.partial_sort {
            out.insert(
                "runs",
                match runs.grouping {
                    RunGrouping::SingleRun => "all",
                    RunGrouping::Fields(_) => "equal fields",
                    RunGrouping::Time => "equal times",
                },
            );
        }
        out.insert("covered", self.is_covered);
        out.insert("estimate", int_value(self.estimated_read_count));
        out.insert("why", self.reason.as_str());
        out
    }
}

impl QueryAccessPath {
    /// The name of the access in `explain`.
    pub fn name(&self) -> &'static str {
        match self {
            QueryAccessPath::NoPossibleMatch => "nothing",
            QueryAccessPath::Ledger { .. } => "ledger",
            QueryAccessPath::Keys { .. } => "keys",
            QueryAccessPath::KeyRange { .. } => "key range",
            QueryAccessPath::Index { .. } | QueryAccessPath::Words { .. } => "index",
        }
    }
}

fn explain_ledger(range: &LedgerRange, out: &mut Object) {
    let times = [("after_time", range.after_us), ("until_time", range.until_us)];
    for (name, time) in times {
        if let Some(us) = time {
            out.insert(name, Value::String(Timestamp::from_micros(us).to_string()));
        }
    }
    for (name, seq) in [("after_seq", range.after_seq), ("until_seq", range.until_seq)] {
        if let Some(seq) = seq {
            out.insert(name, int_value(seq));
        }
    }
}

fn int_value(number: impl TryInto<i64>) -> Value {
    Value::Int(number.try_into().unwrap_or(i64::MAX))
}
