//! Writes a condition on a time with explicit bounds, so that a reader without the settings of the collection selects the
//! same moments as a query. Completeness proofs need this. The bounds come from the conversion that queries use.

use std::sync::Arc;

use super::{CompareOp, Filter, FilterNode, ValueTest};
use crate::document::{Object, Timestamp, Value};
use crate::error::Result;
use crate::query::event_time::find_zone;
use crate::query::path::function_argument;
use crate::query::{EventTime, ZONE_OPERATOR};

impl EventTime {
    /// The range of a condition on this time, with included bounds as texts that have the offset of the zone. `None`
    /// if the condition is not one range of times.
    pub fn resolve_condition(&self, condition: &Value) -> Option<Value> {
        let filter = Object::from_iter([(self.field().as_str(), condition.clone())]);
        let filter = Filter::parse(&filter).ok()?.with_event_time(Some(&Arc::new(self.clone())));
        let mut bounds = Object::new();
        for node in filter.0.conjuncts() {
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

    /// Applies [`EventTime::resolve_condition`] to each condition that surely selects times in a collection with this
    /// `event_time`: those on this field, on `$time(…)`, and those with timestamps. `$zone` stays only if the
    /// other conditions depend on it.
    pub fn resolve_filter(
        mut filter: Object,
        event_time: Option<&Arc<EventTime>>,
    ) -> Result<Object> {
        let zone_name = filter.remove(ZONE_OPERATOR);
        let zone = zone_name
            .as_ref()
            .map(|name| find_zone(name.as_str().unwrap_or_default()))
            .transpose()?;
        let (mut resolved, mut others) = (Object::new(), Object::new());
        for (name, condition) in filter.iter() {
            let field = function_argument("$time", name).unwrap_or(name);
            let has_timestamp =
                |operands: &Object| operands.iter().any(|it| it.1.as_timestamp().is_some());
            let (times, new_name) = match event_time {
                // Either spelling of the event time is the same condition, unless the filter has both.
                Some(time) if time.field().as_str() == field => {
                    (Some((**time).clone()), if filter.contains(field) { name } else { field })
                }
                _ if field != name || condition.as_object().is_some_and(has_timestamp) => {
                    (EventTime::new(field, None, event_time.and_then(|it| it.zone())).ok(), name)
                }
                _ => (None, name),
            };
            let times =
                times.map(|it| zone.clone().map_or(it.clone(), |zone| it.in_query_zone(zone)));
            match times.and_then(|times| times.resolve_condition(condition)) {
                Some(range) => resolved.insert(new_name, range),
                None => {
                    others.insert(name, condition.clone());
                    resolved.insert(name, condition.clone())
                }
            };
        }
        if let Some(zone_name) = zone_name {
            let without_zone = Filter::parse(&others)?.for_collection(event_time);
            others.insert(ZONE_OPERATOR, zone_name.clone());
            if Filter::parse(&others)?.for_collection(event_time) != without_zone {
                resolved.insert(ZONE_OPERATOR, zone_name);
            }
        }
        Ok(resolved)
    }
}
