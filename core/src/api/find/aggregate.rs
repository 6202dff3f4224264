//! Aggregation of records that were already read. Transactions use it, because their own writes are among the records.

use crate::api::engine::Records;
use crate::document::Document;
use crate::error::Result;
use crate::host::parallel::Workers;
use crate::host::supervision::MemoryReservation;
use crate::limits::AGGREGATE_BYTES_MIN;
use crate::query::{Aggregation, Aggregator};

/// Returns the groups of the records that match the filter of `aggregation`. `read` returns the same records for each pass.
pub fn group(
    aggregation: &Aggregation,
    read: impl Fn() -> Result<Records>,
) -> Result<Vec<Document>> {
    // The records can come from a server, so there may be no memory budget.
    let mut groups = Aggregator::new(aggregation, Workers::single(), AGGREGATE_BYTES_MIN);
    let mut memory = MemoryReservation::default();
    loop {
        let mut adder = groups.writer();
        for record in read()? {
            adder.add(&record?.encoded(), 1)?;
            memory.grow_to(adder.groups_bytes())?;
        }
        adder.flush()?;
        if !groups.next_pass()? {
            break;
        }
    }
    groups.finish()
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use crate::{
        Aggregate, Collection, CollectionOptions, Db, Document, EraseOptions, ErasedRevisions,
        IndexOptions, Period, Result, doc,
    };

    fn collection(db: &Db, revisions: bool) -> Result<Collection> {
        let options = CollectionOptions::new().revisions(revisions).set("ended_field", "ended");
        let parts = db.create_collection("parts", options)?;
        for (key, kind, size) in [("1", "bolt", 4), ("2", "bolt", 6), ("3", "nut", 4)] {
            parts.insert((key, doc! { "kind": kind, "size": size }))?;
        }
        parts.insert(("4", doc! { "kind": "nut", "size": 9, "ended": true }))?;
        Ok(parts)
    }

    fn per_kind() -> Aggregate {
        Aggregate::new().by("kind").max("size")
    }

    fn group(kind: &str, count: u32, max: u32) -> Document {
        doc! { "by": { "kind": kind }, "count": count, "max": { "size": max } }
    }

    #[test]
    fn groups_have_the_records_that_find_returns() -> Result<()> {
        for revisions in [false, true] {
            let db = Db::open(":memory:")?;
            let parts = collection(&db, revisions)?;
            let check = |expected: &[Document]| -> Result<()> {
                assert_eq!(parts.aggregate(&per_kind())?, expected, "revisions: {revisions}");
                let count = Aggregate::new().max("size");
                let all: i64 =
                    expected.iter().filter_map(|one| one.get("count").ok()??.as_i64()).sum();
                assert_eq!(parts.aggregate(&count)?[0].get("count")?, Some(all.into()));
                db.transaction(|tx| {
                    assert_eq!(tx.collection("parts").aggregate(&per_kind())?, expected);
                    Ok(())
                })
            };
            check(&[group("bolt", 2, 6), group("nut", 1, 4)])?;
            parts.create_index("all", &["kind", "size", "ended"], IndexOptions::default())?;
            check(&[group("bolt", 2, 6), group("nut", 1, 4)])?;
            if revisions {
                parts.put("2", doc! { "kind": "nut", "size": 5 }, None)?;
                check(&[group("bolt", 1, 4), group("nut", 2, 5)])?;
            }
            let revisions = ErasedRevisions::of(None, true);
            let reason = "test".to_owned();
            parts.erase(&["2"], &EraseOptions { revisions, reason, in_background: false })?;
            check(&[group("bolt", 1, 4), group("nut", 1, 4)])?;
        }
        Ok(())
    }

    #[test]
    fn a_transaction_groups_its_own_writes() -> Result<()> {
        let db = Db::open(":memory:")?;
        let parts = collection(&db, true)?;
        db.transaction(|tx| {
            let in_tx = tx.collection("parts");
            in_tx.put("1", doc! { "kind": "nut", "size": 8 }, None)?;
            in_tx.insert(doc! { "kind": "washer", "size": 1 })?;
            let expected = [group("bolt", 1, 6), group("nut", 2, 8), group("washer", 1, 1)];
            assert_eq!(in_tx.aggregate(&per_kind())?, expected);
            // Sequence numbers and commit times are not known yet.
            let per_year = in_tx.aggregate(&Aggregate::new().per(Period::Year).max("$seq"))?;
            assert_eq!(per_year[0], doc! { "time": null, "count": 2, "max": { "$seq": null } });
            assert!(per_year[1].get("time")?.is_some_and(|time| !time.is_null()));
            Ok(())
        })?;
        assert_eq!(parts.aggregate(&per_kind())?.len(), 3);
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
            per_kind().filter(doc! { "size": { "$lt": 2000 } }.to_object()),
        ];
        let results = |expected: Option<&[Vec<Document>]>| -> Result<Vec<Vec<Document>>> {
            let found: Vec<_> =
                queries.iter().map(|one| parts.aggregate(one)).collect::<Result<_>>()?;
            assert!(expected.is_none_or(|expected| found == expected));
            Ok(found)
        };
        let from_records = results(None)?;
        assert_eq!(from_records[0][0], doc! { "by": { "kind": "bolt" }, "count": 1500 });
        parts.create_index("kinds", &["kind", "-size"], Default::default())?;
        parts.create_index("sizes", &["-size"], Default::default())?;
        let uses =
            || -> Result<u64> { Ok(parts.stats()?.indexes.iter().map(|index| index.uses).sum()) };
        let before = uses()?;
        results(Some(&from_records))?;
        assert_eq!(uses()? - before, 6, "one per grouping; each extreme also looks for texts");
        Ok(())
    }
}
