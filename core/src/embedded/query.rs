//! Queries on the embedded engine. Each call reads the newest snapshot or that of an earlier moment. All pages read the
//! snapshot of the first page.

use crate::api::engine::Records;
use crate::api::find::{Explain, FindQuery, Page, ParsedQuery};
use crate::api::position::LogBound;
use crate::api::record::Record;
use crate::archive::ArchiveTraffic;
use crate::document::{Document, Object, Value};
use crate::embedded::collection::CollectionRef;
use crate::embedded::soft_delete::SoftDeleteFilter;
use crate::error::{Error, Result};
use crate::followed::query_warnings::check_coverage;
use crate::host::memory::{BODY_COPIES, FREE_BODY_BYTES, MemoryReservation};
use crate::host::non_blocking::{self, NON_BLOCKING_RECORDS_MAX};
use crate::limits::PAGE_BYTES_MAX;
use crate::query::skipped_values::WarningProbe;
use crate::query::{
    Aggregate, Aggregation, Projection, QueryCursor, QueryWarnings, Sort, Warning, query_hash,
};
use crate::shard::metrics::CountedOp;
use crate::shard::read::find::{QueryExecution, ShardQuery};
use crate::shard::state::CollectionView;
use crate::shard::two_phase::ReadScope;

/// The state that a query reads.
fn query_view(
    target: CollectionRef<'_>,
    as_of: LogBound,
    all_revisions: bool,
) -> Result<CollectionView> {
    Ok(target.resolved_view_as_of(ReadScope::Collection, as_of)?.with_all_revisions(all_revisions))
}

/// Finds the records that match. In a non-blocking attempt (`host/non_blocking.rs`), it reads all of them at once, or fails
/// without an effect.
pub fn find(target: CollectionRef<'_>, query: &FindQuery) -> Result<Records> {
    find_with_view(target, query).map(|(_, records)| records)
}

/// Like [`find`], but also returns the state that the query reads.
pub fn find_with_view(
    target: CollectionRef<'_>,
    query: &FindQuery,
) -> Result<(CollectionView, Records)> {
    if query.as_of != LogBound::Open {
        non_blocking::check_may_block()?;
    }
    let parsed = query.parse()?;
    check_coverage(target, query.as_of, &parsed.shard_query.filter, query.warnings.as_ref())?;
    let view = query_view(target, query.as_of, query.all_revisions)?;
    if non_blocking::is_attempt_active() {
        let count_max = NON_BLOCKING_RECORDS_MAX as usize;
        let matches: Result<Vec<Record>> = QueryResults::new(target, view.clone(), query, parsed)
            .and_then(|results| results.take(count_max + 1).collect());
        let is_short = matches.as_ref().is_ok_and(|records| records.len() <= count_max);
        if !is_short || non_blocking::needs_blocking_retry() {
            query.warnings.iter().for_each(|warnings| drop(warnings.take()));
            non_blocking::check_may_block()?;
        }
        view.collection.operation_counters.count_untimed(CountedOp::Find);
        return Ok((view, Box::new(matches?.into_iter().map(Ok))));
    }
    view.collection.operation_counters.count_untimed(CountedOp::Find);
    let records = QueryResults::new(target, view.clone(), query, parsed)?;
    Ok((view, Box::new(records)))
}

/// Counts the records that match, or all keys if there is no query.
pub fn count(target: CollectionRef<'_>, query: Option<&FindQuery>) -> Result<u64> {
    let match_all = FindQuery::default();
    let request = query.unwrap_or(&match_all);
    let shard_query = request.parse()?.shard_query;
    check_coverage(target, request.as_of, &shard_query.filter, request.warnings.as_ref())?;
    let view = query_view(target, request.as_of, request.all_revisions)?;

    // A followed collection can have a record that lists the gaps of its history.
    if shard_query.filter.matches_everything()
        && !(request.all_revisions && view.latest_gaps_record()?.is_some())
    {
        return SoftDeleteFilter::for_query(&view, request.all_revisions)?.count_live(&view);
    }
    let view = view.with_mismatch_tracking(request.warnings.is_some());
    let query = SoftDeleteFilter::rewrite_query(&view, &shard_query)?;
    let count = view.count(&query.filter)?;
    let probes = WarningProbe::for_empty_result(&query.filter, count == 0);
    request.report_warnings(view.query_warnings(&query.filter, &Sort::default(), probes)?);
    Ok(count)
}

/// Returns the groups that `request` describes, and warnings about skipped values.
pub fn aggregate(
    target: CollectionRef<'_>,
    request: &Aggregate,
) -> Result<(Vec<Document>, Vec<Warning>)> {
    let mut aggregation = Aggregation::parse(request)?;
    let as_of = LogBound::moment(request.as_of.as_deref(), request.as_of_seq)?;
    let coverage_warnings = QueryWarnings::default();
    check_coverage(target, as_of, &aggregation.filter, Some(&coverage_warnings))?;
    let view = query_view(target, as_of, request.all_revisions)?.with_mismatch_tracking(true);
    if let Some(time) = view.descriptor.settings.event_time()? {
        aggregation = Aggregation::with_event_time(request, Some(&time))?;
    }
    let query = ShardQuery {
        filter: aggregation.filter.clone(),
        sort: Sort::default(),
        limit: None,
        after_seq: None,
    };
    let (groups, mut warnings) =
        view.aggregate(&aggregation, &SoftDeleteFilter::rewrite_query(&view, &query)?.filter)?;
    warnings.extend(coverage_warnings.take());
    Ok((groups, warnings))
}

/// Returns one page, from the snapshot of the first page.
pub fn page(
    target: CollectionRef<'_>,
    query: &FindQuery,
    limit: u64,
    cursor: Option<&str>,
) -> Result<Page> {
    let mut parsed = query.parse()?;
    check_coverage(target, query.as_of, &parsed.shard_query.filter, query.warnings.as_ref())?;
    // A cursor contains its moment.
    let as_of = if cursor.is_some() { LogBound::Open } else { query.as_of };
    let view = query_view(target, as_of, query.all_revisions)?;
    view.collection.operation_counters.count_untimed(CountedOp::Find);
    if parsed.shard_query.sort.is_empty() {
        parsed.shard_query.sort = Sort::parse(&["$seq".to_owned()])?;
    }
    // Bind the cursor to this query and this generation of the log. A restore keeps the id of the collection.
    let mut hash_input = view.collection.id.0.to_vec();
    hash_input.extend_from_slice(&view.descriptor.log_generation().to_le_bytes());
    hash_input.extend_from_slice(query.as_of.to_string().as_bytes());
    if query.all_revisions {
        hash_input.extend_from_slice(b" all revisions");
    }
    let hash = query_hash(&hash_input, &parsed.shard_query.filter, &parsed.shard_query.sort);
    let view = match cursor {
        None => view,
        Some(cursor) => {
            let cursor = QueryCursor::decode(cursor)?;
            cursor.check_query_hash(hash)?;
            if cursor.end_seq > view.end_seq || cursor.last_seq >= cursor.end_seq {
                return Err(Error::invalid("the cursor points beyond the collection's end"));
            }
            parsed.shard_query.after_seq = Some(cursor.last_seq);
            parsed.skip = 0;
            view.truncated_to(cursor.end_seq)
        }
    };
    // One additional record shows whether there is a next page.
    parsed.shard_query.limit = Some(parsed.skip.saturating_add(limit + 1));
    let mut results = QueryResults::new(target, view.clone(), query, parsed)?;
    let bytes_max = query.page_bytes_max.unwrap_or(usize::MAX);
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut uncharged_bytes = 0;
    let mut memory = MemoryReservation::default();
    let mut has_more = false;
    for record in results.by_ref() {
        let record: Record = record?;
        let length = record.document.len_bytes();
        let is_full = records.len() as u64 == limit || bytes >= PAGE_BYTES_MAX;
        has_more = is_full || (!records.is_empty() && bytes + length > bytes_max);
        if has_more {
            break;
        }
        bytes += length;
        // A large document has its own charge.
        if length <= FREE_BODY_BYTES {
            uncharged_bytes += length as u64;
            memory.grow_to(BODY_COPIES * uncharged_bytes)?;
        }
        records.push(record);
    }
    memory.keep_for_result();
    results.report_warnings()?;
    let next_cursor = match records.last().filter(|_| has_more) {
        None => None,
        Some(last) => {
            let end_seq = view.end_seq;
            let last_seq = last.seq;
            let last_position = Vec::new();
            // If the sort key of the last record is empty, it is computed from that record.
            Some(QueryCursor { query_hash: hash, end_seq, last_position, last_seq }.encode()?)
        }
    };
    Ok(Page { records, next_cursor })
}

/// Executes the query, and returns its plan and how much it read.
pub fn explain(target: CollectionRef<'_>, query: &FindQuery) -> Result<Explain> {
    let ParsedQuery { shard_query, skip, .. } = query.parse()?;
    let warnings = QueryWarnings::default();
    check_coverage(target, query.as_of, &shard_query.filter, Some(&warnings))?;
    let view = query_view(target, query.as_of, query.all_revisions)?.with_mismatch_tracking(true);
    let query = SoftDeleteFilter::rewrite_query(&view, &shard_query)?;
    let traffic_before = ArchiveTraffic::current_thread();
    let (plan, index) = view.plan(&query)?;
    let mut matches = view.execute_plan(&query, &plan, index.clone())?;
    let mut records_found = matches.skip_entries(skip)?;
    for leaf in matches.by_ref() {
        leaf?;
        records_found += 1;
    }
    let reads = matches.read_counts();
    let mut plan = plan.explain();
    let column_reads = matches.column_reads();
    if column_reads.row_count > 0 {
        plan.insert("columns", column_reads.fields);
        plan.insert("column_rows", Value::try_from(column_reads.row_count)?);
    }
    if let Some(archived) = view.collection.ledger.archived_part()? {
        let ArchiveTraffic { request_count: requests, bytes } = traffic_before.traffic_since();
        let mut archive = Object::new();
        archive.insert("place", archived.address);
        archive.insert("size", Value::try_from(archived.end_seq)?);
        archive.insert("requests", Value::try_from(requests)?);
        archive.insert("bytes_read", Value::try_from(bytes)?);
        plan.insert("archive", Value::Object(archive));
    }
    warnings.add(view.query_warnings(&query.filter, &query.sort, Vec::new())?);
    let notes: Vec<String> = warnings.take().into_iter().map(|entry| entry.message).collect();
    if !notes.is_empty() {
        plan.insert("notes", notes);
    }
    let access = plan.get("access").and_then(|access| access.as_str()).unwrap_or_default();
    Ok(Explain {
        access: access.to_owned(),
        index: index.map(|index| index.name.clone()),
        entries_read: reads.entry_count,
        records_read: reads.record_count,
        records_found: records_found.saturating_sub(skip),
        plan: serde_json::to_value(Document::from_value(&plan)?)
            .map_err(|error| Error::invalid(error.to_string()))?,
    })
}

/// Reads the records of a result on demand.
struct QueryResults {
    matches: QueryExecution,
    collection_name: String,
    projection: Projection,
    /// The number of results that are still to be omitted.
    skip_count: u64,
    /// `None` if the caller wants no warnings, or after they were reported.
    pending_warnings: Option<PendingWarnings>,
    has_no_matches: bool,
}

/// The inputs from which the warnings of a query are computed at its end.
struct PendingWarnings {
    /// Receives the warnings.
    sink: QueryWarnings,
    view: CollectionView,
    query: ShardQuery,
}

impl QueryResults {
    fn new(
        target: CollectionRef<'_>,
        view: CollectionView,
        request: &FindQuery,
        parsed: ParsedQuery,
    ) -> Result<Self> {
        let view = view.with_mismatch_tracking(request.warnings.is_some());
        let query = SoftDeleteFilter::rewrite_query(&view, &parsed.shard_query)?;
        let mut matches = view.find(&query)?;
        let skipped_count = matches.skip_entries(parsed.skip)?;

        let warnings = request.warnings.clone();
        let warnings =
            warnings.map(|sink| PendingWarnings { sink, view, query: query.into_owned() });
        Ok(QueryResults {
            matches,
            collection_name: target.name.to_owned(),
            projection: parsed.projection,
            skip_count: parsed.skip - skipped_count,
            pending_warnings: warnings,
            has_no_matches: skipped_count == 0,
        })
    }

    /// Reports the values that the query has skipped. Later calls do nothing.
    fn report_warnings(&mut self) -> Result<()> {
        if let Some(PendingWarnings { sink, view, query }) = self.pending_warnings.take() {
            let probes = WarningProbe::for_empty_result(&query.filter, self.has_no_matches);
            sink.add(view.query_warnings(&query.filter, &query.sort, probes)?);
        }
        Ok(())
    }

    fn project(&self, leaf: crate::ledger::StoredLeaf) -> Result<Option<Record>> {
        let record = Record::from_leaf(&self.collection_name, leaf)?;
        record.map(|record| record.project(&self.projection)).transpose()
    }
}

impl Iterator for QueryResults {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let leaf = self.matches.next();
            self.has_no_matches &= leaf.is_none();
            // A caller that has set a limit may stop at the last record, so report before returning it.
            if self.pending_warnings.is_some()
                && leaf.as_ref().is_none_or(|leaf| leaf.is_ok() && self.matches.is_at_limit())
                && let Err(error) = self.report_warnings()
            {
                return Some(Err(error));
            }
            if self.skip_count > 0 && matches!(leaf, Some(Ok(_))) {
                self.skip_count -= 1;
                continue;
            }
            let record = leaf?.and_then(|leaf| self.project(leaf)).transpose();
            if record.is_some() {
                return record;
            }
        }
    }
}
