//! Writes a condition on a time with explicit bounds, so that a reader without the settings of the collection selects the
//! same moments as a query. Completeness proofs need this. The bounds come from the conversion that queries use.

use std::sync::Arc;

use super::event_time::required_nodes;
use super::{CompareOp, Filter, FilterNode, ValueTest};
use crate::document::{Object, Timestamp, Value};
use crate::error::Result;
use crate::query::EventTime;
use crate::query::path::function_argument;

impl EventTime {
    /// The range of a condition on this time, with included bounds as texts that have the offset of the zone. `None`
    /// if the condition is not one range of times.
    pub fn resolve_condition(&self, condition: &Value) -> Option<Value> {
        let filter = Object::from_iter([(self.field().as_str(), condition.clone())]);
        let filter = Filter::parse(&filter).ok()?.with_event_time(Some(&Arc::new(self.clone())));
        let mut bounds = Object::new();
        for node in required_nodes(&filter.0) {
            let FilterNode::Condition(_, ValueTest::Moment(op, nanos, _)) = node else {
                return None;
            };
            // `from_nanos` rounds down to a microsecond, so a lower bound is raised first.
            let (operator, nanos) = match op {
                CompareOp::AtLeast => ("$gte", nanos + 999),
                CompareOp::GreaterThan => ("$gte", nanos + 1000),
                CompareOp::AtMost => ("$lte", *nanos),
                CompareOp::LessThan => ("$lte", nanos - 1),
            };
            if bounds.insert(operator, self.to_local_text(Timestamp::from_nanos(nanos)?)).is_some()
            {
                return None;
            }
        }
        (!bounds.is_empty()).then_some(Value::Object(bounds))
    }

    /// Applies [`EventTime::resolve_condition`] to each condition on `$time(…)` in `filter`. Days begin in `zone`.
    pub fn resolve_filter(mut filter: Object, zone: Option<&str>) -> Result<Object> {
        for (name, condition) in filter.iter_mut() {
            if let Some(field) = function_argument("$time", name)
                && let Some(range) = EventTime::new(field, None, zone)?.resolve_condition(condition)
            {
                *condition = range;
            }
        }
        Ok(filter)
    }
}
