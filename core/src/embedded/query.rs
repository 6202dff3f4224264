//! Queries on the embedded engine. Each call reads the newest snapshot or that of an earlier moment. All pages read the
//! snapshot of the first page.

use crate::api::engine::Records;
use crate::api::find::{Explain, FindQuery, Page, ParsedQuery};
use crate::api::place::{LogBound, Place};
use crate::api::record::Record;
use crate::archive::Traffic;
use crate::document::{Document, Object, Value};
use crate::embedded::ended::Ended;
use crate::embedded::target::Target;
use crate::error::{Error, Result};
use crate::host::quick::{self, QUICK_RECORDS_MAX};
use crate::limits::PAGE_BYTES_MAX;
use crate::query::left_out::Subject;
use crate::query::{Aggregate, Aggregation, Cursor, Projection, Sort, Tally, Warning, query_hash};
use crate::shard::operations::Counted;
use crate::shard::read::find::{Found, Query};
use crate::shard::state::View;
use crate::shard::two_phase::Reach;

/// The state that a query reads.
fn view_of(target: Target<'_>, as_of: LogBound, all_revisions: bool) -> Result<View> {
    Ok(target.settled_as_of(Reach::Collection, as_of)?.with_all_revisions(all_revisions))
}

/// Adds a warning if the history of a followed table does not cover `as_of`. It must precede the read.
fn check_coverage(target: Target<'_>, as_of: LogBound, tally: Option<&Tally>) -> Result<()> {
    if let (LogBound::Place(Place::Time(time)), Some(tally)) = (as_of, tally) {
        tally.add(target.database.coverage_warnings(target.name, Some(time), Some(time))?);
    }
    Ok(())
}

/// Finds the records that match. In a non-blocking attempt (`host/quick.rs`), it reads all of them at once, or fails
/// without an effect.
pub fn find(target: Target<'_>, query: &FindQuery) -> Result<Records> {
    find_with_view(target, query).map(|(_, records)| records)
}

/// Like [`find`], but also returns the state that the query reads.
pub fn find_with_view(target: Target<'_>, query: &FindQuery) -> Result<(View, Records)> {
    let is_short = query.search_limit().is_some_and(|limit| limit <= QUICK_RECORDS_MAX);
    if query.as_of != LogBound::Open || !is_short {
        quick::check()?;
    }
    let parsed = query.parse()?;
    check_coverage(target, query.as_of, query.tally.as_ref())?;
    let view = view_of(target, query.as_of, query.all_revisions)?;
    if quick::is_attempted() {
        let found: Result<Vec<Record>> =
            Answer::new(target, view.clone(), query, parsed).and_then(Iterator::collect);
        if found.is_err() || quick::has_failed() {
            query.tally.iter().for_each(|tally| drop(tally.take()));
            quick::check()?;
        }
        view.collection.operations.count(Counted::Find);
        return Ok((view, Box::new(found?.into_iter().map(Ok))));
    }
    view.collection.operations.count(Counted::Find);
    let records = Answer::new(target, view.clone(), query, parsed)?;
    Ok((view, Box::new(records)))
}

/// Counts the records that match, or all keys if there is no query.
pub fn count(target: Target<'_>, query: Option<&FindQuery>) -> Result<u64> {
    let all = FindQuery::default();
    let asked = query.unwrap_or(&all);
    let search = asked.parse()?.search;
    check_coverage(target, asked.as_of, asked.tally.as_ref())?;
    let view = view_of(target, asked.as_of, asked.all_revisions)?;

    if search.filter.is_all() && !(asked.all_revisions && view.gaps()?.is_some()) {
        return Ended::of_query(&view, asked.all_revisions)?.count(&view);
    }
    let view = view.with_doubts(asked.tally.is_some());
    let query = Ended::query_in(&view, &search)?;
    let count = view.count(&query.filter)?;
    let absent = Subject::of_result(&query.filter, count == 0);
    asked.report(view.left_out(&query.filter, &Sort::default(), absent)?);
    Ok(count)
}

/// Returns the groups that `request` describes, and warnings about skipped values.
pub fn aggregate(target: Target<'_>, given: &Aggregate) -> Result<(Vec<Document>, Vec<Warning>)> {
    let mut aggregation = Aggregation::parse(given)?;
    let as_of = LogBound::moment(given.as_of.as_deref(), given.as_of_seq)?;
    let uncovered = Tally::default();
    check_coverage(target, as_of, Some(&uncovered))?;
    let view = view_of(target, as_of, given.all_revisions)?.with_doubts(true);
    if let Some(time) = view.descriptor.settings.event_time()? {
        aggregation = Aggregation::with_event_time(given, Some(&time))?;
    }
    let query = Query {
        filter: aggregation.filter.clone(),
        sort: Sort::default(),
        limit: None,
        after_seq: None,
    };
    let (groups, mut left_out) =
        view.aggregate(&aggregation, &Ended::query_in(&view, &query)?.filter)?;
    left_out.extend(uncovered.take());
    Ok((groups, left_out))
}

/// Returns one page, from the snapshot of the first page.
pub fn page(
    target: Target<'_>,
    query: &FindQuery,
    limit: u64,
    cursor: Option<&str>,
) -> Result<Page> {
    let mut parsed = query.parse()?;
    check_coverage(target, query.as_of, query.tally.as_ref())?;
    // A cursor contains its moment.
    let as_of = if cursor.is_some() { LogBound::Open } else { query.as_of };
    let view = view_of(target, as_of, query.all_revisions)?;
    view.collection.operations.count(Counted::Find);
    if parsed.search.sort.is_empty() {
        parsed.search.sort = Sort::parse(&["$seq".to_owned()])?;
    }
    // Bind the cursor to this query and this generation of the log. A restore keeps the id of the collection.
    let mut scope = view.collection.id.0.to_vec();
    scope.extend_from_slice(&view.descriptor.incarnation().to_le_bytes());
    scope.extend_from_slice(query.as_of.to_string().as_bytes());
    if query.all_revisions {
        scope.extend_from_slice(b" all revisions");
    }
    let hash = query_hash(&scope, &parsed.search.filter, &parsed.search.sort);
    let view = match cursor {
        None => view,
        Some(cursor) => {
            let cursor = Cursor::decode(cursor)?;
            cursor.check(hash)?;
            if cursor.end_seq > view.end_seq || cursor.last_seq >= cursor.end_seq {
                return Err(Error::invalid("the cursor points beyond the collection's end"));
            }
            parsed.search.after_seq = Some(cursor.last_seq);
            parsed.skip = 0;
            view.before(cursor.end_seq)
        }
    };
    // One additional record shows whether there is a next page.
    parsed.search.limit = Some(parsed.skip.saturating_add(limit + 1));
    let mut answer = Answer::new(target, view.clone(), query, parsed)?;
    let bytes_max = query.page_bytes_max.unwrap_or(usize::MAX);
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut more = false;
    for record in answer.by_ref() {
        let record: Record = record?;
        let length = record.document.len_bytes();
        let is_full = records.len() as u64 == limit || bytes >= PAGE_BYTES_MAX;
        more = is_full || (!records.is_empty() && bytes + length > bytes_max);
        if more {
            break;
        }
        bytes += length;
        records.push(record);
    }
    answer.report()?;
    let next_cursor = match records.last().filter(|_| more) {
        None => None,
        Some(last) => {
            let end_seq = view.end_seq;
            let last_seq = last.seq;
            let after = Vec::new();
            Some(Cursor { query: hash, end_seq, after, last_seq }.encode()?)
        }
    };
    Ok(Page { records, next_cursor })
}

/// Executes the query, and returns its plan and how much it read.
pub fn explain(target: Target<'_>, query: &FindQuery) -> Result<Explain> {
    let ParsedQuery { search, skip, .. } = query.parse()?;
    let view = view_of(target, query.as_of, query.all_revisions)?.with_doubts(true);
    let query = Ended::query_in(&view, &search)?;
    let before = Traffic::of_thread();
    let (plan, index) = view.plan(&query)?;
    let mut found = view.find_by(&query, &plan, index.clone())?;
    let mut records_found: u64 = 0;
    for leaf in found.by_ref() {
        leaf?;
        records_found += 1;
    }
    let reads = found.reads();
    let mut plan = plan.explain();
    let columns = found.column_reads();
    if columns.rows > 0 {
        plan.insert("columns", columns.fields);
        plan.insert("column_rows", Value::try_from(columns.rows)?);
    }
    if let Some(archived) = view.collection.ledger.archived()? {
        let Traffic { requests, bytes } = before.since();
        let mut archive = Object::new();
        archive.insert("place", archived.place);
        archive.insert("size", Value::try_from(archived.end_seq)?);
        archive.insert("requests", Value::try_from(requests)?);
        archive.insert("bytes_read", Value::try_from(bytes)?);
        plan.insert("archive", Value::Object(archive));
    }
    let left_out = view.left_out(&query.filter, &query.sort, Vec::new())?;
    let notes: Vec<String> = left_out.into_iter().map(|entry| entry.message).collect();
    if !notes.is_empty() {
        plan.insert("notes", notes);
    }
    let access = plan.get("access").and_then(|access| access.as_str()).unwrap_or_default();
    Ok(Explain {
        access: access.to_owned(),
        index: index.map(|index| index.name.clone()),
        entries_read: reads.entries,
        records_read: reads.records,
        records_found: records_found.saturating_sub(skip),
        plan: serde_json::to_value(Document::from_value(&plan)?)
            .map_err(|error| Error::invalid(error.to_string()))?,
    })
}

/// Reads the records of a result on demand.
struct Answer {
    found: Found,
    name: String,
    projection: Projection,
    /// The number of results that are still to be omitted.
    skip: u64,
    /// `None` if the caller wants no warnings, or after they were reported.
    tally: Option<PendingWarnings>,
    is_empty: bool,
}

/// The inputs from which the warnings of a query are computed at its end.
struct PendingWarnings {
    /// Receives the warnings.
    sink: Tally,
    view: View,
    query: Query,
}

impl Answer {
    fn new(target: Target<'_>, view: View, asked: &FindQuery, parsed: ParsedQuery) -> Result<Self> {
        let view = view.with_doubts(asked.tally.is_some());
        let query = Ended::query_in(&view, &parsed.search)?;
        let found = view.find(&query)?;

        let tally = asked.tally.clone();
        let tally = tally.map(|sink| PendingWarnings { sink, view, query: query.into_owned() });
        Ok(Answer {
            found,
            name: target.name.to_owned(),
            projection: parsed.projection,
            skip: parsed.skip,
            tally,
            is_empty: true,
        })
    }

    /// Reports the values that the query has skipped. Later calls do nothing.
    fn report(&mut self) -> Result<()> {
        if let Some(PendingWarnings { sink, view, query }) = self.tally.take() {
            let absent = Subject::of_result(&query.filter, self.is_empty);
            sink.add(view.left_out(&query.filter, &query.sort, absent)?);
        }
        Ok(())
    }

    fn record(&self, leaf: crate::ledger::StoredLeaf) -> Result<Option<Record>> {
        let record = Record::from_leaf(&self.name, leaf)?;
        record.map(|record| record.showing(&self.projection)).transpose()
    }
}

impl Iterator for Answer {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let leaf = self.found.next();
            self.is_empty &= leaf.is_none();
            // A caller that has set a limit may stop at the last record, so report before returning it.
            if self.tally.is_some()
                && leaf.as_ref().is_none_or(|leaf| leaf.is_ok() && self.found.is_full())
                && let Err(error) = self.report()
            {
                return Some(Err(error));
            }
            if self.skip > 0 && matches!(leaf, Some(Ok(_))) {
                self.skip -= 1;
                continue;
            }
            let record = leaf?.and_then(|leaf| self.record(leaf)).transpose();
            if record.is_some() {
                return record;
            }
        }
    }
}
