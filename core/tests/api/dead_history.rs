//! A call does not read the records that it omits: skipped ones, earlier revisions and erased ranges.

use blockdb::{
    Collection, CollectionOptions, Db, EraseOptions, ErasedRevisions, FeedItem, Find, IndexOptions,
    LogBound, Record, Result, doc,
};

fn key_of(number: i64) -> String {
    format!("k{number:05}")
}

fn keys_of(records: &[Record]) -> Vec<&str> {
    records.iter().map(|record| record.key.as_str()).collect()
}

fn erase(collection: &Collection, numbers: impl Iterator<Item = i64>) -> Result<()> {
    let keys: Vec<String> = numbers.map(key_of).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let revisions = ErasedRevisions::of(None, true);
    let options = EraseOptions { revisions, reason: "old".to_owned(), in_background: false };
    collection.erase(&keys, &options).map(drop)
}

fn create_numbers(db: &Db, options: CollectionOptions, count: i64) -> Result<Collection> {
    let numbers = db.create_collection("numbers", options)?;
    numbers.insert_many((0..count).map(|n| (key_of(n), doc! { "n": n, "group": n % 2 })))?;
    Ok(numbers)
}

fn unique() -> IndexOptions {
    IndexOptions { unique: true, ..IndexOptions::default() }
}

/// Compares `skip` and `count` with all results of the query.
fn assert_pages_and_count(query: &Find) -> Result<()> {
    let all = query.all()?;
    assert_eq!(query.count()?, all.len() as u64);
    for skip in [1, 7, all.len() - 3, all.len(), all.len() + 1] {
        let page = query.clone().skip(skip as u64).limit(5).all()?;
        let expected: Vec<_> = all.iter().skip(skip).take(5).cloned().collect();
        assert_eq!(page, expected, "skip {skip}");
    }
    Ok(())
}

#[test]
fn an_index_skips_and_counts_the_records_that_find_returns() -> Result<()> {
    for has_soft_deletes in [false, true] {
        let db = Db::open(":memory:")?;
        let options = CollectionOptions::new().revisions(true);
        let options = if has_soft_deletes { options.set("ended_field", "ended") } else { options };
        let numbers = create_numbers(&db, options, 200)?;
        numbers.create_index("by_group", &["group", "n"], IndexOptions::default())?;
        let moment = numbers.put(&key_of(0), doc! { "n": 300, "group": 0 }, None)?;
        numbers.put(&key_of(2), doc! { "n": 2, "group": 1 }, None)?;
        numbers.put(&key_of(4), doc! { "n": 4, "group": 0 }, None)?;
        numbers.put(&key_of(6), doc! { "n": 6, "group": 0, "ended": true }, None)?;
        erase(&numbers, [8, 196].into_iter())?;
        for sort in ["n", "-n"] {
            let query = numbers.find(doc! { "group": 0 })?.sort(sort)?;
            assert_eq!(query.explain()?.index.as_deref(), Some("by_group"));
            assert_eq!(query.count()?, 97 - u64::from(has_soft_deletes));
            assert_pages_and_count(&query)?;
            assert_pages_and_count(&query.clone().as_of(&moment))?;
            assert_pages_and_count(&query.all_revisions(true))?;
        }
    }
    Ok(())
}

#[test]
fn the_tenth_page_of_an_index_reads_only_its_own_records() -> Result<()> {
    let db = Db::open(":memory:")?;
    let numbers = create_numbers(&db, CollectionOptions::new(), 2000)?;
    numbers.create_index("by_n", &["n"], IndexOptions::default())?;
    let page = numbers.find(doc! { "n": { "$lt": 1000 } })?.sort("-n")?.skip(450).limit(50);
    let explained = page.explain()?;
    assert_eq!((explained.records_read, explained.records_found), (50, 50));
    assert_eq!(page.first()?.map(|record| record.key), Some(key_of(549)));
    Ok(())
}

#[test]
fn a_put_that_keeps_its_unique_value_reads_no_earlier_revision() -> Result<()> {
    let db = Db::open(":memory:")?;
    let accounts = db.create_collection("accounts", CollectionOptions::new().revisions(true))?;
    accounts.create_index("by_email", &["email"], unique())?;
    let put = |cents: i64| accounts.put("ada", doc! { "email": "a", "cents": cents }, None);
    (0..500).try_for_each(|cents| put(cents).map(drop))?;
    accounts.seal()?;
    let cache_lookups = || db.stats().map(|stats| stats.cache_hits + stats.cache_misses);
    let lookups_before = cache_lookups()?;
    put(0)?;
    let lookups = cache_lookups()? - lookups_before;
    assert!(lookups < 100, "{lookups}");
    Ok(())
}

#[test]
fn a_value_stays_taken_if_its_newest_entry_is_an_old_revision_of_the_writer() -> Result<()> {
    let db = Db::open(":memory:")?;
    let accounts = db.create_collection("accounts", CollectionOptions::new().revisions(true))?;
    for (key, email) in [("ada", "a"), ("bob", "a"), ("bob", "b")] {
        accounts.put(key, doc! { "email": email }, None)?;
    }
    accounts.create_index("by_email", &["email"], unique())?;
    let refused = accounts.put("bob", doc! { "email": "a" }, None).unwrap_err();
    assert_eq!(refused.code(), blockdb::Code::DuplicateKey);
    accounts.put("ada", doc! { "email": "a" }, None).map(drop)
}

#[test]
fn queries_and_feeds_jump_over_erased_ranges() -> Result<()> {
    let db = Db::open(":memory:")?;
    let numbers = create_numbers(&db, CollectionOptions::new(), 3000)?;
    erase(&numbers, (0..1400).chain(1403..2998))?;
    numbers.insert_many((3000..3200).map(|n| (key_of(n), doc! { "n": n })))?;
    erase(&numbers, 2998..3199)?;
    let kept: Vec<String> = [1400, 1401, 1402, 3199].map(key_of).into();

    for (sort, expected) in
        [("$seq", kept.clone()), ("-$seq", kept.iter().rev().cloned().collect())]
    {
        let query = numbers.find(doc! { "n": { "$gte": 0 } })?.sort(sort)?;
        assert_eq!(keys_of(&query.all()?), expected);
        assert_eq!(query.count()?, 4);
        let read_count = query.explain()?.records_read;
        assert!(read_count < 200, "{sort} has read {read_count} records");
    }
    let describe = |item: FeedItem| match item {
        FeedItem::Record(record) => record.key,
        _ => "erasure".to_owned(),
    };
    let items = numbers.changes(LogBound::Open, LogBound::Open)?.map(|it| Ok(describe(it?.item)));
    let items = items.collect::<Result<Vec<_>>>()?;
    assert_eq!(items, ["k01400", "k01401", "k01402", "erasure", "k03199", "erasure"]);
    Ok(())
}
