//! Event loops first try a call on their own thread. A short one ends there, and any other has no effect.

use blockdb::unstable::supervision::try_non_blocking;
use blockdb::{Aggregate, Collection, CollectionOptions, Db, Result, TransactionState, doc};

fn create_events(db: &Db) -> Result<Collection> {
    let events = db.create_collection("events", CollectionOptions::new().revisions(true))?;
    events.create_index("by_user", &["user"], Default::default())?;
    events.insert_many((0..5000).map(|n: i64| (n.to_string(), doc! { "user": n / 50, "n": n })))?;
    Ok(events)
}

#[test]
fn a_read_ends_on_its_thread_only_if_it_is_short() -> Result<()> {
    let db = Db::open(":memory:")?;
    let events = create_events(&db)?;
    for (last_user, is_short) in [(0, true), (99, false)] {
        let filter = doc! { "user": { "$lte": last_user } };
        let query = events.find(filter.clone())?;
        let sums = Aggregate::new().filter(filter.to_object()).sum("n");
        let keys: Vec<String> = (0..50 * (last_user + 1)).map(|n| n.to_string()).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let expected =
            (query.all()?, query.count()?, events.aggregate(&sums)?, events.get_many(&keys)?);

        assert_eq!(try_non_blocking(|| query.all()).transpose()?, is_short.then_some(expected.0));
        assert_eq!(try_non_blocking(|| query.count()).transpose()?, is_short.then_some(expected.1));
        let groups = try_non_blocking(|| events.aggregate(&sums)).transpose()?;
        assert_eq!(groups, is_short.then_some(expected.2));
        let records = try_non_blocking(|| events.get_many(&keys)).transpose()?;
        assert_eq!(records, is_short.then_some(expected.3));
    }
    Ok(())
}

#[test]
fn a_step_that_has_to_wait_leaves_its_transaction_open_and_unchanged() -> Result<()> {
    let db = Db::open(":memory:")?;
    let events = create_events(&db)?;
    let (holder, waiter) = (db.begin(Default::default())?, db.begin(Default::default())?);
    let put = |tx: &blockdb::Transaction, name: &str| {
        tx.collection(name).put("7", doc! { "user": -1 }, None)
    };
    assert!(matches!(try_non_blocking(|| put(&holder, "events")), Some(Ok(_))));

    assert!(try_non_blocking(|| put(&waiter, "events")).is_none(), "the key is locked");
    assert!(try_non_blocking(|| waiter.collection("events").get("7")).is_none());
    assert!(try_non_blocking(|| put(&waiter, "default")).is_none(), "it creates a collection");
    assert_eq!(waiter.state(), TransactionState::Active);

    holder.commit()?;
    assert!(matches!(try_non_blocking(|| put(&waiter, "events")), Some(Ok(_))));
    assert_eq!(waiter.commit()?.records.len(), 1);
    assert_eq!(events.history("7")?.len(), 3);
    Ok(())
}
