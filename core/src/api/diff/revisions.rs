//! Reads the revisions that match a filter, sorted by key and then by age.

use crate::api::collection::Collection;
use crate::api::engine::Records;
use crate::api::position::LogBound;
use crate::api::record::Record;
use crate::document::{Object, Value};
use crate::error::Result;
use crate::limits::DIFF_BATCH_RECORDS;

/// Iterates over revisions, and ends after an error. It reads them with several queries, because the memory of one sort is
/// limited.
pub(super) struct SortedRevisions {
    collection: Collection,
    filter: Object,
    as_of: LogBound,
    /// The rest of the current query.
    records: Records,
    /// How many more records the current query can return. If it ends earlier, there are no others.
    remaining_count: u64,
    /// Key and sequence number of the last record of a query that reached its limit.
    resume_after: Option<(String, u64)>,
}

impl SortedRevisions {
    /// The revisions that match `filter` and were committed up to `as_of`.
    pub fn new(collection: &Collection, filter: Object, as_of: LogBound) -> Self {
        let collection = collection.clone();
        let records = Box::new(std::iter::empty());
        SortedRevisions {
            collection,
            filter,
            as_of,
            records,
            remaining_count: 0,
            resume_after: None,
        }
    }

    fn query_next_batch(&self) -> Result<Records> {
        let mut filters = vec![self.filter.clone()];
        if let Some((key, seq)) = &self.resume_after {
            let condition = |name: &str, operator: &str, value: Value| {
                Object::from_iter([(name, Object::from_iter([(operator, value)]))])
            };
            let later_conditions = vec![
                condition("$key", "$gt", key.into()),
                condition("$seq", "$gt", Value::Int(*seq as i64)),
            ];
            filters.extend([
                condition("$key", "$gte", key.into()),
                Object::from_iter([("$or", later_conditions)]),
            ]);
        }
        let find = self.collection.find(Object::from_iter([("$and", filters)]))?;
        find.all_revisions(true).as_of(self.as_of).sort("$key")?.limit(DIFF_BATCH_RECORDS).iter()
    }

    fn try_next(&mut self) -> Result<Option<Record>> {
        if self.remaining_count == 0 {
            self.records = self.query_next_batch()?;
            self.remaining_count = DIFF_BATCH_RECORDS;
        }
        let Some(record) = self.records.next().transpose()? else { return Ok(None) };
        self.remaining_count -= 1;
        if self.remaining_count == 0 {
            self.resume_after = Some((record.key.clone(), record.seq));
        }
        Ok(Some(record))
    }
}

impl Iterator for SortedRevisions {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        let result = self.try_next();
        if !matches!(result, Ok(Some(_))) {
            self.records = Box::new(std::iter::empty()) as Records;
            // A count above 0 keeps `try_next` from starting another query.
            self.remaining_count = 1;
        }
        result.transpose()
    }
}
