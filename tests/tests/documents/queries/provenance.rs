//! Queries by actor, revision and transaction, queries in all revisions, and differences between moments. The expected
//! results come from the list of all written records.

use blockdb::internals::limits::DIFF_BATCH_RECORDS;
use blockdb::internals::query::{Filter, Sort};
use blockdb::{
    Aggregate, Change, Code, EraseOptions, ErasedRevisions, LogBound, Record, Result, doc,
};

use super::*;

fn create_people(db: &Db, personal_keys: bool) -> Result<Collection> {
    let options = CollectionOptions::new().revisions(true).set("ended_field", "left");
    db.create_collection("people", options.set("personal_keys", personal_keys))
}

fn erase(people: &Collection, key: &str, revision: Option<u64>) -> Result<()> {
    // Without a revision number, all revisions are erased.
    let revisions = ErasedRevisions::of(revision, revision.is_none());
    let options = EraseOptions { revisions, reason: "test".to_owned(), in_background: false };
    people.erase(&[key], &options).map(drop)
}

/// Writes revisions as three actors: alone, in transactions and in bulk.
fn write_history(db: &Db, steps: std::ops::Range<i64>) -> Result<()> {
    for step in steps {
        let db = db.writing_as([Some("ada"), Some("bob"), None][step as usize % 3]);
        let key = format!("k{:02}", step * 7 % 11);
        let soft_delete_flag = (step % 13 == 5).then_some(true);
        let document =
            doc! { "size": step * 31 % 17, "name": key.clone(), "left": soft_delete_flag };
        match step % 5 {
            0 => db
                .transaction(|tx| tx.collection("people").put(&key, document.clone(), None))
                .map(drop)?,
            1 => drop(
                db.collection("people")
                    .insert_many([(format!("n{step}"), doc! { "size": step })])?,
            ),
            _ => drop(db.collection("people").put(&key, document, None)?),
        }
    }
    Ok(())
}

/// Compares queries with a plain filter and sort over all records up to `as_of`.
/// `LogBound::Open` means the present.
fn assert_queries_match_model(people: &Collection, as_of: LogBound) -> Result<()> {
    let all_records: Vec<Record> = people.revisions(None, as_of)?.collect::<Result<_>>()?;
    let transaction = all_records.iter().find_map(|record| record.transaction.clone());
    let filters = [
        doc! {},
        doc! { "$actor": "ada" },
        doc! { "$actor": null },
        doc! { "$actor": { "$in": ["bob", null] }, "size": { "$gte": 5 } },
        doc! { "$actor": { "$prefix": "b" }, "$revision": { "$gt": 1 } },
        doc! { "$transaction": transaction },
        doc! { "name": "k03" },
        doc! { "$key": "k07" },
        doc! { "$key": { "$in": ["k01", "k05", "k07"] } },
        doc! { "$key": { "$gte": "k02", "$lt": "k09" } },
    ];
    let sorts = "$seq -$seq $key -$key $key,-$revision $actor,-size -$transaction name,-size";
    for (filter, all_revisions) in filters.iter().flat_map(|it| [(it, true), (it, false)]) {
        let parsed_filter = Filter::parse(&filter.to_object())?;
        let mut expected = Vec::new();
        for record in &all_records {
            let is_newest =
                all_records.iter().all(|it| it.key != record.key || it.seq <= record.seq);
            let is_soft_deleted = record.document.get("left")?.is_some_and(|left| !left.is_null());
            if (all_revisions || (is_newest && !is_soft_deleted))
                && parsed_filter.accepts_record(&record.encoded())?
            {
                expected.push(record.clone());
            }
        }
        let find = people.find(filter.clone())?.all_revisions(all_revisions).as_of(as_of);
        let context = format!("{}, all revisions: {all_revisions}", filter.to_json());
        assert_eq!(find.count()?, expected.len() as u64, "{context}");
        assert_eq!(find.explain()?.records_found, expected.len() as u64, "{context}");
        for sort in sorts.split(' ') {
            let order = Sort::parse(&sort.split(',').map(str::to_owned).collect::<Vec<_>>())?;
            expected.sort_by_cached_key(|record| order.sort_key(&record.encoded()).expect("a key"));
            let find = find.clone().sort(sort)?;
            assert_eq!(find.all()?, expected, "{context}, {sort}");
            let mut page = find.page(7, None)?;
            let mut paged = page.records;
            while let Some(cursor) = page.next_cursor {
                page = find.page(7, Some(&cursor))?;
                paged.extend(page.records);
            }
            assert_eq!(paged, expected, "{context}, pages by {sort}");
        }
        let mut query = Aggregate::new().filter(filter.to_object()).all_revisions(all_revisions);
        query.as_of = (as_of != LogBound::Open).then(|| as_of.to_string());
        let mut counts: BTreeMap<Option<String>, u32> = BTreeMap::new();
        expected.iter().for_each(|record| *counts.entry(record.actor.clone()).or_default() += 1);
        let min_actor = counts.keys().flatten().next().cloned();
        let expected_min = doc! { "count": expected.len() as u32, "min": { "$actor": min_actor } };
        assert_eq!(people.aggregate(&query.clone().min("$actor"))?, [expected_min], "{context}");
        let group = |(actor, count): (Option<String>, u32)| doc! { "by": { "$actor": actor }, "count": count };
        let groups: Vec<Document> = counts.into_iter().map(group).collect();
        assert_eq!(people.aggregate(&query.by("$actor"))?, groups, "{context}");
    }
    Ok(())
}

#[test]
fn queries_by_actor_and_in_all_revisions_find_the_same_with_every_plan() -> Result<()> {
    for personal_keys in [false, true] {
        let dir = tempfile::tempdir().expect("a folder");
        let db = Db::open(dir.path())?;
        let people = create_people(&db, personal_keys)?;
        write_history(&db, 0..30)?;
        people.seal()?;
        if !personal_keys {
            assert_queries_match_model(&people, LogBound::Open)?;
        }
        // The indexes get some records from the builder, and the others from the writers.
        people.create_index("actor", &["$actor", "-size"], IndexOptions::default())?;
        let options = IndexOptions { sparse: true, unique: true, ..IndexOptions::default() };
        people.create_index("name", &["name"], options)?;
        write_history(&db, 30..60)?;
        erase(&people, "k05", None)?;
        erase(&people, "k07", Some(1))?;
        assert_queries_match_model(&people, 25_u64.into())?;
        let plan = people.find(doc! { "$actor": "ada", "size": 3 })?.explain()?;
        assert_eq!(plan.index.as_deref(), Some("actor"));
        write_history(&db, 60..66)?;
        db.close()?;
        let db = Db::open(dir.path())?;
        assert_queries_match_model(&db.collection("people"), LogBound::Open)?;
        assert_eq!(db.verify(&Default::default(), &|_, _| {})?.faults.len(), 0);
    }
    Ok(())
}

#[test]
fn a_unique_index_with_the_actor_compares_the_values_of_each_actor() -> Result<()> {
    let db = Db::open(":memory:")?;
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    create_people(&db, false)?.create_index("once", &["$actor", "vote"], unique)?;
    let vote = |actor| db.writing_as(Some(actor)).collection("people").insert(doc! { "vote": 1 });
    vote("ada")?;
    vote("bob")?;
    assert_eq!(vote("ada").map(drop).map_err(|error| error.code()), Err(Code::DuplicateKey));
    Ok(())
}

#[test]
fn transactions_feeds_and_holds_filter_by_actor() -> Result<()> {
    let db = Db::open(":memory:")?;
    let people = create_people(&db, false)?;
    let mut feed = people.watch_matching(None, doc! { "$actor": "ada", "$revision": 1 })?;
    db.writing_as(Some("bob")).collection("people").put("b", doc! {}, None)?;
    db.writing_as(Some("ada")).transaction(|tx| {
        let tx_people = tx.collection("people");
        tx_people.put("a", doc! {}, None)?;
        assert_eq!(
            tx_people.find(doc! { "$actor": "ada", "$transaction": { "$ne": null } })?.count()?,
            1
        );
        let by_actor =
            tx_people.aggregate(&Aggregate::new().by("$actor").sort("-by.$actor").limit(1))?;
        assert_eq!(by_actor, [doc! { "by": { "$actor": "bob" }, "count": 1 }]);
        assert!(tx_people.aggregate(&Aggregate::new().all_revisions(true)).is_err());
        Ok(())
    })?;
    assert_eq!(feed.next().expect("an event")?.into_record().unwrap().key, "a");
    people.hold("case", &[], Some(&doc! { "$actor": "ada" }))?;
    assert_eq!(erase(&people, "a", None).map_err(|error| error.code()), Err(Code::Retained));
    erase(&people, "b", None)
}

/// One line per change, with the actor of each field.
fn describe_changes(changes: impl Iterator<Item = Result<Change>>) -> Result<Vec<String>> {
    let line = |change: Change| {
        let kind = change.kind.as_str();
        let key = change.key.as_deref().unwrap_or("?");
        let mut line = format!("{kind} {key} by {}", change.actor.as_deref().unwrap_or("?"));
        for field in change.fields {
            let text = |value: Option<Value>| {
                value.map_or("-".to_owned(), |it| serde_json::json!(it).to_string())
            };
            let actor = field.actor.unwrap_or_default();
            line +=
                &format!("; {} {} {} {actor}", field.field, text(field.before), text(field.after));
        }
        if !change.erased_revisions.is_empty() {
            line += &format!("; erased {:?}", change.erased_revisions);
        }
        line
    };
    changes.map(|change| change.map(line)).collect()
}

#[test]
fn a_diff_names_the_actor_of_each_field_and_shows_ended_and_erased_keys() -> Result<()> {
    let db = Db::open(":memory:")?;
    create_people(&db, false)?;
    let [ada, bob] = ["ada", "bob"].map(|actor| db.writing_as(Some(actor)).collection("people"));
    ada.put("changed", doc! { "role": "guest", "home": { "city": "Ulm", "zip": 1 } }, None)?;
    ada.put("ended", doc! {}, None)?;
    ada.put("gone", doc! { "secret": 1 }, None)?;
    let start = ada.put("undone", doc! { "n": 1 }, None)?;
    bob.put("changed", doc! { "role": "admin", "home": { "city": "Ulm", "zip": 1 } }, None)?;
    ada.put("changed", doc! { "role": "admin", "home": { "city": "Rom" }, "a.b": null }, None)?;
    bob.put("ended", doc! { "left": true }, None)?;
    bob.put("undone", doc! { "n": 2 }, None)?;
    bob.put("undone", doc! { "n": 1 }, None)?;
    let end = bob.put("added", doc! { "tags": [1] }, None)?;
    erase(&bob, "gone", None)?;
    let expected = [
        "added added by bob; tags - [1] bob",
        r#"changed changed by ada; a\.b - null ada; home.city "Ulm" "Rom" ada; home.zip 1 - ada; role "guest" "admin" bob"#,
        "ended ended by bob; left - true bob",
        "erased gone by bob; erased [1]",
    ];
    assert_eq!(describe_changes(ada.diff(&start, None)?)?, expected);
    assert_eq!(describe_changes(ada.diff(&start, &end)?)?, expected[..3]);
    assert_eq!(describe_changes(ada.diff_key("gone", &end, None)?)?, expected[3..]);
    // The record was written before this moment, so its later erasure explains why it is missing.
    assert_eq!(describe_changes(ada.diff_key("gone", None, &start)?)?, expected[3..]);
    let describe_revision_diff =
        |from, to| describe_changes(std::iter::once(ada.diff_revisions("changed", from, to)));
    assert_eq!(describe_revision_diff(Some(1), None)?, expected[1..2]);
    assert_eq!(
        describe_revision_diff(None, Some(2))?,
        [r#"changed changed by bob; role "guest" "admin" bob"#]
    );
    assert!(
        describe_revision_diff(Some(2), Some(2)).is_err()
            && describe_revision_diff(None, Some(4)).is_err()
    );
    // The values of an erased revision never appear.
    erase(&bob, "undone", Some(2))?;
    let expected = ["changed undone by bob; erased [2]", "erased undone by bob; erased [2]"];
    assert_eq!(describe_changes(ada.diff_key("undone", &start, None)?)?, expected);
    assert_eq!(ada.erasures(&end, None)?.len(), 2);
    Ok(())
}

#[test]
fn a_diff_does_not_name_erased_personal_keys() -> Result<()> {
    let db = Db::open(":memory:")?;
    let people = create_people(&db, true)?;
    let first = people.put("ada@example.org", doc! {}, None)?;
    erase(&people, "ada@example.org", None)?;
    assert_eq!(describe_changes(people.diff(&first, None)?)?, ["erased ? by ?; erased [1]"]);
    assert_eq!(people.diff_key("ada@example.org", &first, None)?.count(), 0);
    Ok(())
}

#[test]
fn a_large_diff_has_each_key_once() -> Result<()> {
    let db = Db::open(":memory:")?;
    let people = create_people(&db, false)?;
    let keys: Vec<String> = (0..DIFF_BATCH_RECORDS + 1501).map(|n| format!("k{n:06}")).collect();
    people.insert_many(keys.iter().map(|key| (key.clone(), doc! {})))?;
    // The first query ends between the revisions of this key.
    people.put(&keys[DIFF_BATCH_RECORDS as usize - 1], doc! { "n": 1 }, None)?;
    let erased: Vec<&str> = keys[keys.len() - 1500..].iter().map(String::as_str).collect();
    let revisions = ErasedRevisions::of(None, true);
    people.erase(
        &erased,
        &EraseOptions { revisions, reason: "test".to_owned(), in_background: true },
    )?;
    let changes: Vec<Change> = people.diff(None, None)?.collect::<Result<_>>()?;
    assert!(changes.iter().map(|change| change.key.as_ref()).eq(keys.iter().map(Some)));
    assert_eq!(changes[DIFF_BATCH_RECORDS as usize - 1].revision, Some(2));
    Ok(())
}
