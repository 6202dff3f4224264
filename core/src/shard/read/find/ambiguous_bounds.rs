//! Refuses a query whose result depends on whether a bound means characters or a value (`query/filter/ambiguity.rs`).

use super::{ShardQuery, to_encoded_record};
use crate::error::Result;
use crate::ledger::StoredLeaf;
use crate::query::filter::Ambiguity;
use crate::query::{Filter, Sort};
use crate::shard::state::CollectionView;

impl CollectionView {
    /// Fails with `invalid_argument` if a record matches with only one meaning of a bound. So the refusal depends neither on
    /// the plan nor on a limit.
    pub fn check_bounds(&self, query: &ShardQuery) -> Result<()> {
        for ambiguity in query.filter.ambiguities(&query.sort) {
            if self.is_excluded_by_index(&ambiguity)? {
                continue;
            }
            if let Some(required) = ambiguity.required_records()
                && self.first_match(required)?.is_none()
            {
                continue;
            }
            if let Some(leaf) = self.first_match(ambiguity.disputed_records(&query.filter))?
                && let Some(document) = leaf.record_document()
            {
                return Err(ambiguity.to_error(&to_encoded_record(&leaf, &document)?)?);
            }
        }
        Ok(())
    }

    /// Any record that matches. This search gives no warnings.
    pub fn first_match(&self, filter: Filter) -> Result<Option<StoredLeaf>> {
        let query = ShardQuery { filter, sort: Sort::default(), limit: Some(1), after_seq: None };
        self.clone().with_mismatch_tracking(false).find(&query)?.next().transpose()
    }

    fn is_excluded_by_index(&self, ambiguity: &Ambiguity) -> Result<bool> {
        let Some(path) = ambiguity.field.field() else { return Ok(false) };
        for index in self.ready_indexes() {
            if let Some(field_index) = index.fields.position(path) {
                return Ok(ambiguity.is_excluded_by(index.notations(field_index)?));
            }
        }
        Ok(false)
    }
}
