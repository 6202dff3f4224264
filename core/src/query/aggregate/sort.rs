//! The order of the groups in a result.

use super::Measure;
use crate::error::{Error, Result, check_limit};
use crate::limits::SORT_FIELDS_MAX;
use crate::query::index_key::direction;

/// A value in the result of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    /// The value of a field that forms the groups, by its position in `by`.
    By(usize),
    /// The period.
    Time,
    /// The number of records.
    Count,
    /// The result of a function, by its position among all of them.
    Measure(usize),
}

/// One value by which the groups are sorted.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupSortField {
    pub column: Column,
    pub descending: bool,
}

/// The values to sort by.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    pub fields: Vec<GroupSortField>,
}

impl Order {
    /// Parses names of values. Returns `invalid_argument` for a value that the result does not have.
    pub fn parse(
        given: &[String],
        by: &[String],
        has_times: bool,
        measures: &[Measure],
    ) -> Result<Self> {
        check_limit("the number of fields of a sort", given.len(), SORT_FIELDS_MAX)?;
        let mut columns: Vec<(String, Column)> = Vec::new();
        let by = by.iter().enumerate();
        columns.extend(by.map(|(at, field)| (format!("by.{field}"), Column::By(at))));
        columns.extend(has_times.then(|| ("time".to_owned(), Column::Time)));
        columns.push(("count".to_owned(), Column::Count));
        columns.extend(measures.iter().enumerate().map(|(at, measure)| {
            let name = format!("{}.{}", measure.function.as_str(), measure.name.as_str());
            (name, Column::Measure(at))
        }));
        let mut order: Vec<GroupSortField> = Vec::with_capacity(given.len());
        for text in given {
            let (name, descending) = direction(text);
            let Some((_, column)) = columns.iter().find(|(known, _)| known == name) else {
                let known: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).collect();
                let known = known.join(", ");
                let detail = format!("the groups have no value {name:?} to sort by; use {known}");
                return Err(Error::invalid(detail));
            };
            if order.iter().any(|other| other.column == *column) {
                return Err(Error::invalid(format!("the sort field {name} is given twice")));
            }
            order.push(GroupSortField { column: *column, descending });
        }
        // The group keys break ties. So trailing sort fields that only repeat the order of the keys are dropped.
        let repeats_keys = |fields: &[GroupSortField]| {
            fields
                .iter()
                .enumerate()
                .all(|(at, field)| field.column == Column::By(at) && !field.descending)
        };
        let length = (0..order.len()).find(|start| repeats_keys(&order[*start..]));
        order.truncate(length.unwrap_or(order.len()));
        Ok(Order { fields: order })
    }
}
