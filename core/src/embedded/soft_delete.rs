//! Soft deletes. A collection can name a field that marks soft-deleted records (`ended_field`). Scans, queries and
//! counts skip a record whose newest revision has a value other than null and `false` in this field. Everything else
//! returns it: `get`, `history`, feeds, proofs and full exports.
//!
//! So a soft delete is an ordinary revision, and a revision without the field restores the record.

use std::borrow::Cow;

use crate::api::engine::Records;
use crate::api::record::Record;
use crate::document::DocumentRef;
use crate::error::Result;
use crate::proof::answer::followed::{GAPS_FIELD, SOFT_DELETE_FIELD};
use crate::query::{FieldPath, Filter, PathValues, Sort};
use crate::shard::read::find::ShardQuery;
use crate::shard::state::CollectionView;

/// The field that marks soft-deleted records; `None` if the collection has none.
#[derive(Clone, Debug)]
pub struct SoftDeleteFilter(Option<FieldPath>);

impl SoftDeleteFilter {
    /// The field in the settings of a collection.
    pub fn for_view(view: &CollectionView) -> Result<Self> {
        let field = view.descriptor.settings.ended_field.as_deref();
        field.map(FieldPath::parse).transpose().map(SoftDeleteFilter)
    }

    /// The field for a query. A search in all revisions also finds those that soft-delete a record.
    pub fn for_query(view: &CollectionView, all_revisions: bool) -> Result<Self> {
        if all_revisions { Ok(SoftDeleteFilter(None)) } else { SoftDeleteFilter::for_view(view) }
    }

    /// Whether a record with this document is soft-deleted.
    #[inline(always)]
    pub fn is_deleted(&self, document: DocumentRef<'_>) -> Result<bool> {
        let Some(field) = &self.0 else { return Ok(false) };
        Ok(PathValues::in_document(document, field)?.marks_soft_delete())
    }

    /// Returns the limit for the underlying scan. It has none if records can be skipped afterwards.
    pub fn scan_limit(&self, limit: Option<u64>) -> Option<u64> {
        limit.filter(|_| self.0.is_none())
    }

    /// Returns the first `limit` records that are not soft-deleted.
    pub fn skip_deleted(
        self,
        records: impl Iterator<Item = Result<Record>> + Send + 'static,
        limit: Option<u64>,
    ) -> Records {
        let limit = limit.map_or(usize::MAX, |limit| limit as usize);
        if self.0.is_none() {
            // Each adapter moves every record once more, which costs a tenth of a scan.
            return Box::new(records.take(limit));
        }
        let with_deleted_flag = move |record: Result<Record>| -> Result<(bool, Record)> {
            let record = record?;
            Ok((self.is_deleted(record.document.borrowed())?, record))
        };
        let live = records.map(with_deleted_flag).filter_map(|result| match result {
            Ok((true, _)) => None,
            Ok((false, record)) => Some(Ok(record)),
            Err(error) => Some(Err(error)),
        });
        Box::new(live.take(limit))
    }

    /// Returns the query as the collection of `view` understands it: with its event time, and without soft-deleted
    /// records. Fails with `invalid_argument` if a bound is ambiguous.
    pub fn rewrite_query<'q>(
        view: &CollectionView,
        query: &'q ShardQuery,
    ) -> Result<Cow<'q, ShardQuery>> {
        let query = SoftDeleteFilter::with_meaning_of_collection(view, query)?;
        // A followed collection can have a record that lists the gaps of its history.
        // Only that record has the field `GAPS_FIELD`, so it can be hidden like a soft-deleted one.
        let should_hide_gap_list =
            view.descriptor.settings.is_followed() && matches_gap_list(view, &query.filter)?;
        let soft_deletes = if should_hide_gap_list {
            SoftDeleteFilter(Some(FieldPath::parse(GAPS_FIELD)?))
        } else {
            SoftDeleteFilter::for_query(view, view.shows_all_revisions)?
        };
        let query = soft_deletes.exclude_deleted(query);
        view.check_bounds(&query)?;
        Ok(query)
    }

    fn with_meaning_of_collection<'q>(
        view: &CollectionView,
        query: &'q ShardQuery,
    ) -> Result<Cow<'q, ShardQuery>> {
        let event_time = view.descriptor.settings.event_time()?;
        if event_time.is_none() && !query.filter.depends_on_collection() {
            return Ok(Cow::Borrowed(query));
        }
        let ShardQuery { filter, sort, limit, after_seq } = query.clone();
        let filter = filter.for_collection(event_time.as_ref());
        let sort = event_time.iter().fold(sort, Sort::with_event_time);
        Ok(Cow::Owned(ShardQuery { filter, sort, limit, after_seq }))
    }

    /// Returns the query without soft-deleted records. A filter that names the field finds them, too.
    fn exclude_deleted<'q>(&self, mut query: Cow<'q, ShardQuery>) -> Cow<'q, ShardQuery> {
        if let Some(field) = self.0.as_ref().filter(|it| !query.filter.references_field(it)) {
            query.to_mut().filter = query.filter.clone().and(Filter::not_soft_deleted(field));
        }
        query
    }

    /// Returns the number of keys whose records are not soft-deleted. An index on the field makes this fast.
    pub fn count_live(&self, view: &CollectionView) -> Result<u64> {
        let all = view.count(&Filter::all())?;
        let Some(field) = &self.0 else { return Ok(all) };
        // An index has each of these two counts, without a read of the records.
        let deleted = match view.count(&Filter::exists(field, true))? {
            0 => 0,
            with_value => with_value.saturating_sub(view.count(&Filter::is_false(field))?),
        };
        Ok(all.saturating_sub(deleted))
    }
}

/// Whether a search for rows of a followed table would find the record that lists the gaps of its history. A filter
/// only on keys, positions or commit times reads the raw log, as evidence does.
fn matches_gap_list(view: &CollectionView, filter: &Filter) -> Result<bool> {
    let includes_deleted =
        view.shows_all_revisions || filter.references_field(&FieldPath::parse(SOFT_DELETE_FIELD)?);
    Ok(includes_deleted
        && (filter.matches_everything() || filter.needs_document())
        && view.latest_gaps_record()?.is_some())
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use crate::shard::read::KeyRange;
    use crate::{CollectionOptions, Db, IndexOptions, Object, Result, doc};

    #[test]
    fn soft_deleted_records_are_skipped_until_they_are_restored() -> Result<()> {
        let db = Db::open(":memory:")?;
        let options = CollectionOptions::new().revisions(true).set("ended_field", "ended");
        let people = db.create_collection("people", options)?;
        people.insert(("a", doc! { "name": "a", "team": 1, "ended": false }))?;
        for key in ["b", "c", "d"] {
            people.insert((key, doc! { "name": key, "team": 1 }))?;
        }
        people.put("b", doc! { "name": "b", "team": 1, "ended": true }, None)?;
        let check = |expected: &[&str]| -> Result<()> {
            let keys = |records: Vec<crate::Record>| -> Vec<String> {
                records.into_iter().map(|record| record.key).collect()
            };
            assert_eq!(keys(people.scan(..).all()?), expected);
            assert_eq!(keys(people.scan(..).limit(2).all()?), expected[..2]);
            assert_eq!(keys(people.find(doc! { "team": 1 })?.sort("$key")?.all()?), expected);
            let mut visited = Vec::new();
            people.scan(..).limit(2).for_each(|record| {
                visited.push(record.key.to_owned());
                Ok(())
            })?;
            assert_eq!(visited, expected[..2]);
            let count = expected.len() as u64;
            assert_eq!(people.count()?, count);
            assert_eq!(people.find(Object::new())?.count()?, count);
            assert_eq!(people.find(doc! { "team": 1 })?.count()?, count);
            db.transaction(|tx| {
                let people = tx.collection("people");
                let scanned = people.scan_range(KeyRange::all(), Some(2))?;
                assert_eq!(keys(scanned.collect::<Result<_>>()?), expected[..2]);
                assert_eq!(people.find(doc! { "team": 1 })?.count()?, count);
                Ok(())
            })
        };
        check(&["a", "c", "d"])?;
        let options = IndexOptions { sparse: true, ..IndexOptions::default() };
        people.create_index("ended", &["ended"], options)?;
        check(&["a", "c", "d"])?;
        let deleted = people.find(doc! { "ended": true })?.all()?;
        assert_eq!((deleted.len(), &*deleted[0].key), (1, "b"));
        assert_eq!(people.get("b")?.map(|record| record.revision), Some(2));
        people.put("b", doc! { "name": "b", "team": 1, "ended": false }, Some(2))?;
        check(&["a", "b", "c", "d"])?;
        assert_eq!(people.history("b")?.len(), 3);
        Ok(())
    }
}
