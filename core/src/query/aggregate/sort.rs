//! The order of the groups in a result.

use super::Measure;
use crate::error::{Error, Result, check_limit};
use crate::limits::SORT_FIELDS_MAX;
use crate::query::index_key::split_direction;

/// A value in the result of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResultColumn {
    /// The value of a field that forms the groups, by its position in `by`.
    GroupField(usize),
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
    pub column: ResultColumn,
    pub descending: bool,
}

/// The values to sort by.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupOrder {
    pub fields: Vec<GroupSortField>,
}

impl GroupOrder {
    /// Parses names of values. Returns `invalid_argument` for a value that the result does not have.
    pub fn parse(
        sort_fields: &[String],
        group_by_fields: &[String],
        has_time_grouping: bool,
        measures: &[Measure],
    ) -> Result<Self> {
        check_limit("the number of fields of a sort", sort_fields.len(), SORT_FIELDS_MAX)?;
        let mut columns: Vec<(String, ResultColumn)> = Vec::new();
        let group_by_fields = group_by_fields.iter().enumerate();
        columns.extend(
            group_by_fields
                .map(|(index, field)| (format!("by.{field}"), ResultColumn::GroupField(index))),
        );
        columns.extend(has_time_grouping.then(|| ("time".to_owned(), ResultColumn::Time)));
        columns.push(("count".to_owned(), ResultColumn::Count));
        columns.extend(measures.iter().enumerate().map(|(index, measure)| {
            let name =
                format!("{}.{}", measure.function.as_str(), measure.requested_target.as_str());
            (name, ResultColumn::Measure(index))
        }));
        let mut order: Vec<GroupSortField> = Vec::with_capacity(sort_fields.len());
        for text in sort_fields {
            let (name, descending) = split_direction(text);
            let Some((_, column)) = columns.iter().find(|(column_name, _)| column_name == name)
            else {
                let available_names: Vec<&str> =
                    columns.iter().map(|(name, _)| name.as_str()).collect();
                let available_names = available_names.join(", ");
                let detail =
                    format!("the groups have no value {name:?} to sort by; use {available_names}");
                return Err(Error::invalid(detail));
            };
            if order.iter().any(|other| other.column == *column) {
                return Err(Error::invalid(format!("the sort field {name} is given twice")));
            }
            order.push(GroupSortField { column: *column, descending });
        }
        // The group keys break ties. So trailing sort fields that only repeat the order of the keys are dropped.
        let repeats_keys = |fields: &[GroupSortField]| {
            fields.iter().enumerate().all(|(index, field)| {
                field.column == ResultColumn::GroupField(index) && !field.descending
            })
        };
        let kept_count = (0..order.len()).find(|start| repeats_keys(&order[*start..]));
        order.truncate(kept_count.unwrap_or(order.len()));
        Ok(GroupOrder { fields: order })
    }
}
