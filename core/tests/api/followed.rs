//! Reads of a collection that follows a table, while its follower catches up.

use blockdb::{CollectionOptions, Db, LogBound, Result, Timestamp, doc};

#[test]
fn a_difference_leaves_out_earlier_changes_that_arrive_after_its_start() -> Result<()> {
    let db = Db::open(":memory:")?;
    let options = CollectionOptions::new().revisions(true).set("ended_field", "_change.ended");
    let rows = db.create_collection("rows", options)?;
    let at = |second: i64| Timestamp::from_micros(second * 1_000_000);
    let store = |key: &str, second: i64| {
        rows.put(key, doc! { "n": second, "_change": { "time": at(second), "op": "insert" } }, None)
    };
    store("first", 1)?;

    let closed_period = rows.diff(at(5), at(9))?;
    let open_period = rows.diff(at(5), LogBound::Open)?;
    store("before the period", 3)?;
    assert_eq!((closed_period.count(), open_period.count()), (0, 0));

    store("in the period", 7)?;
    let keys = rows.diff(at(5), at(9))?.map(|change| Ok(change?.key));
    assert_eq!(keys.collect::<Result<Vec<_>>>()?, [Some("in the period".to_owned())]);
    Ok(())
}
