//! Aggregation of records that were already read. Transactions use it, because their own writes are among the records.

use crate::api::engine::Records;
use crate::document::Document;
use crate::error::Result;
use crate::host::memory::MemoryReservation;
use crate::host::parallel::Workers;
use crate::limits::AGGREGATE_BYTES_MIN;
use crate::query::{Aggregation, Aggregator};

/// Returns the groups of the records that match the filter of `aggregation`. `read_records` returns the same records for each pass.
pub fn group_records(
    aggregation: &Aggregation,
    read_records: impl Fn() -> Result<Records>,
) -> Result<Vec<Document>> {
    // The records can come from a server, so there may be no memory budget.
    let mut aggregator = Aggregator::new(aggregation, Workers::single(), AGGREGATE_BYTES_MIN);
    let mut memory = MemoryReservation::default();
    loop {
        let mut writer = aggregator.writer();
        for record in read_records()? {
            // The second argument is the number of records that this row stands for.
            writer.add(&record?.encoded(), 1)?;
            memory.grow_to(writer.groups_bytes())?;
        }
        writer.flush()?;
        if !aggregator.next_pass()? {
            break;
        }
    }
    aggregator.finish()
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use crate::{
        Aggregate, Collection, CollectionOptions, Db, Document, EraseOptions, ErasedRevisions,
        IndexOptions, Period, Result, doc,
    };

    fn create_parts(db: &Db, has_revisions: bool) -> Result<Collection> {
        let options = CollectionOptions::new().revisions(has_revisions).set("ended_field", "ended");
        let parts = db.create_collection("parts", options)?;
        for (key, kind, size) in [("1", "bolt", 4), ("2", "bolt", 6), ("3", "nut", 4)] {
            parts.insert((key, doc! { "kind": kind, "size": size }))?;
        }
        parts.insert(("4", doc! { "kind": "nut", "size": 9, "ended": true }))?;
        Ok(parts)
    }

    fn max_size_by_kind() -> Aggregate {
        Aggregate::new().by("kind").max("size")
    }

    fn expected_group(kind: &str, count: u32, max: u32) -> Document {
        doc! { "by": { "kind": kind }, "count": count, "max": { "size": max } }
    }

    #[test]
    fn a_transaction_groups_by_the_event_time_in_its_zone() -> Result<()> {
        let db = Db::open(":memory:")?;
        let options =
            CollectionOptions::new().set("time_field", "at").set("time_zone", "Europe/Zurich");
        let bookings = db.create_collection("bookings", options)?;
        bookings.insert(doc! { "at": "2020-01-31T23:30:00Z" })?;
        bookings.insert(doc! { "at": "2020-03-05" })?;
        let per_month = Aggregate::new().per(Period::Month);
        for query in [per_month.clone(), per_month.time("at"), Aggregate::new().min("$time(at)")] {
            let inside = db.transaction(|tx| tx.collection("bookings").aggregate(&query))?;
            assert_eq!(inside, bookings.aggregate(&query)?, "{query:?}");
        }
        Ok(())
    }

    #[test]
    fn groups_have_the_records_that_find_returns() -> Result<()> {
        for revisions in [false, true] {
            let db = Db::open(":memory:")?;
            let parts = create_parts(&db, revisions)?;
            let check = |expected: &[Document]| -> Result<()> {
                assert_eq!(
                    parts.aggregate(&max_size_by_kind())?,
                    expected,
                    "revisions: {revisions}"
                );
                let total_query = Aggregate::new().max("size");
                let total_count: i64 = expected
                    .iter()
                    .filter_map(|document| document.get("count").ok()??.as_i64())
                    .sum();
                assert_eq!(
                    parts.aggregate(&total_query)?[0].get("count")?,
                    Some(total_count.into())
                );
                db.transaction(|tx| {
                    assert_eq!(tx.collection("parts").aggregate(&max_size_by_kind())?, expected);
                    Ok(())
                })
            };
            check(&[expected_group("bolt", 2, 6), expected_group("nut", 1, 4)])?;
            parts.create_index("all", &["kind", "size", "ended"], IndexOptions::default())?;
            check(&[expected_group("bolt", 2, 6), expected_group("nut", 1, 4)])?;
            if revisions {
                parts.put("2", doc! { "kind": "nut", "size": 5 }, None)?;
                check(&[expected_group("bolt", 1, 4), expected_group("nut", 2, 5)])?;
            }
            let revisions = ErasedRevisions::of(None, true);
            let reason = "test".to_owned();
            parts.erase(&["2"], &EraseOptions { revisions, reason, in_background: false })?;
            check(&[expected_group("bolt", 1, 4), expected_group("nut", 1, 4)])?;
        }
        Ok(())
    }

    #[test]
    fn a_transaction_groups_its_own_writes() -> Result<()> {
        let db = Db::open(":memory:")?;
        let parts = create_parts(&db, true)?;
        db.transaction(|tx| {
            let parts_in_tx = tx.collection("parts");
            parts_in_tx.put("1", doc! { "kind": "nut", "size": 8 }, None)?;
            parts_in_tx.insert(doc! { "kind": "washer", "size": 1 })?;
            let expected = [
                expected_group("bolt", 1, 6),
                expected_group("nut", 2, 8),
                expected_group("washer", 1, 1),
            ];
            assert_eq!(parts_in_tx.aggregate(&max_size_by_kind())?, expected);
            // Sequence numbers and commit times are not known yet.
            let per_year =
                parts_in_tx.aggregate(&Aggregate::new().per(Period::Year).max("$seq"))?;
            assert_eq!(per_year[0], doc! { "time": null, "count": 2, "max": { "$seq": null } });
            assert!(per_year[1].get("time")?.is_some_and(|time| !time.is_null()));
            Ok(())
        })?;
        assert_eq!(parts.aggregate(&max_size_by_kind())?.len(), 3);
        Ok(())
    }

    #[test]
    fn an_index_answers_counts_and_extremes_without_reading_documents() -> Result<()> {
        let db = Db::open(":memory:")?;
        let parts = db.create_collection("parts", Default::default())?;
        let kinds = ["bolt", "nut"];
        let documents = (0..3000).map(|n: u32| doc! { "kind": kinds[n as usize % 2], "size": n });
        parts.insert_many(documents)?;
        parts.seal()?;
        let queries = [
            Aggregate::new().by("kind"),
            Aggregate::new().min("size").max("size"),
            max_size_by_kind().filter(doc! { "size": { "$lt": 2000 } }.to_object()),
        ];
        let run_queries = |expected: Option<&[Vec<Document>]>| -> Result<Vec<Vec<Document>>> {
            let found: Vec<_> =
                queries.iter().map(|query| parts.aggregate(query)).collect::<Result<_>>()?;
            assert!(expected.is_none_or(|expected| found == expected));
            Ok(found)
        };
        let from_records = run_queries(None)?;
        assert_eq!(from_records[0][0], doc! { "by": { "kind": "bolt" }, "count": 1500 });
        parts.create_index("kinds", &["kind", "-size"], Default::default())?;
        parts.create_index("sizes", &["-size"], Default::default())?;
        let index_use_count =
            || -> Result<u64> { Ok(parts.stats()?.indexes.iter().map(|index| index.uses).sum()) };
        let uses_before = index_use_count()?;
        run_queries(Some(&from_records))?;
        assert_eq!(index_use_count()? - uses_before, 4, "one per grouping and per extreme");
        Ok(())
    }
}
