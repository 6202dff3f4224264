//! All revisions, earlier moments and ended records.

use blockdb::{CollectionOptions, EraseOptions, ErasedRevisions, Record, doc};

use crate::site::{Site, refusal, rows};

/// Ada moves and Bob leaves. Returns the four revisions.
fn people(site: &Site) -> [Record; 4] {
    let options = CollectionOptions::new().revisions(true).set("ended_field", "left_at");
    let people = site.db.create_collection("people", options).unwrap();
    [
        ("ada", doc! { "city": "London", "desk": 7, "left_at": null }),
        ("bob", doc! { "city": "Bern" }),
        ("ada", doc! { "city": "Paris", "left_at": null }),
        ("bob", doc! { "city": "Bern", "left_at": "2026-03-01" }),
    ]
    .map(|(key, document)| people.put(key, document, None).unwrap())
}

#[test]
fn no_condition_or_order_reveals_ended_records() {
    let site = Site::new();
    people(&site);
    let (_port, mut client) = site.client(&[]);
    for rest in
        ["", "order by left_at", "order by left_at desc", "where left_at is null or city = 'Bern'"]
    {
        assert_eq!(
            rows(&mut client, &format!("select _key from people {rest}")),
            ["ada"],
            "{rest}"
        );
    }
    for condition in ["left_at > '2026'", "left_at is not null", "left_at <> ''", "_key = 'bob'"] {
        let query = format!("select count(*) from people where {condition}");
        assert_eq!(rows(&mut client, &query), ["0"], "{condition}");
    }
}

#[test]
fn the_history_has_all_revisions_with_their_fields_and_actors() {
    let site = Site::new();
    people(&site);
    let (_port, mut client) = site.client(&[]);
    let query =
        "select _key, _revision, _actor, city, desk, left_at from people$history order by _seq";
    assert_eq!(
        rows(&mut client, query),
        [
            "ada|1|writer|London|7|NULL",
            "bob|1|writer|Bern|NULL|NULL",
            "ada|2|writer|Paris|NULL|NULL",
            "bob|2|writer|Bern|NULL|2026-03-01"
        ]
    );
    let moved = "select h.city, p.city from people$history h join people p using (_key) where h.city <> p.city";
    assert_eq!(rows(&mut client, moved), ["London|Paris"]);
    assert_eq!(rows(&mut client, "select count(*) from people$history"), ["4"]);
    refusal(&mut client, "select desk from people", "42703");
    refusal(&mut client, "select * from others$history", "42P01");
}

#[test]
fn conditions_on_actor_revision_and_transaction_are_pushed_down() {
    let site = Site::new();
    people(&site);
    let transaction = site.db.begin(Default::default()).unwrap();
    for key in ["cy", "dee"] {
        transaction.collection("people").insert((key, doc! {})).unwrap();
    }
    transaction.commit().unwrap();
    let (_port, mut client) = site.client(&[]);
    let id = rows(&mut client, "select _transaction from people where _key = 'cy'").remove(0);
    for (condition, count) in [
        ("_actor = 'writer' and _revision > 1".to_owned(), "2"),
        ("_actor <> 'writer'".to_owned(), "0"),
        ("_transaction is null".to_owned(), "4"),
        (format!("_transaction = '{id}'"), "2"),
        (format!("_transaction <> '{id}'"), "0"),
        (format!("_transaction >= '{}'", &id[..3]), "2"),
    ] {
        let query = format!("select count(*) from people$history where {condition}");
        assert_eq!(rows(&mut client, &query), [count], "{condition}");
        let plan = rows(&mut client, &format!("explain {query}")).join("\n");
        assert!(plan.contains("revisions=all") && !plan.contains("FilterExec"), "{plan}");
    }
}

#[test]
fn a_time_or_a_sequence_number_in_the_name_selects_an_earlier_state() {
    let site = Site::new();
    let [first, second, ..] = people(&site);
    let (_port, mut client) = site.client(&[]);
    rows(&mut client, "set time zone 'Asia/Kolkata'");
    let local = format!("select _time::timestamp from people$history where _seq = {}", second.seq);
    for (moment, expected) in [
        (first.seq.to_string(), "ada London"),
        (second.timestamp.to_string(), "ada London,bob Bern"),
        (rows(&mut client, &local).remove(0), "ada London,bob Bern"),
        ("9999-01-01 12:00".to_owned(), "ada Paris"),
    ] {
        let query = format!("select _key || ' ' || city from \"people@{moment}\" order by 1");
        assert_eq!(rows(&mut client, &query).join(","), expected, "{moment}");
    }
    assert_eq!(rows(&mut client, r#"select count(*) from "people@2001-01-01""#), ["0"]);
    let message = refusal(&mut client, r#"select * from "people@soon""#, "22023");
    assert!(message.contains("\"soon\""), "{message}");
    assert!(client.simple_query(r#"select * from "people@4711""#).is_err());
}

#[test]
fn history_and_earlier_states_need_the_rights_of_the_collection_and_omit_erased_documents() {
    let site = Site::new();
    let [_, second, ..] = people(&site);
    let (port, mut client) = site.client(&[]);
    let tables = ["people$history".to_owned(), format!("\"people@{}\"", second.seq)];
    for token in ["events --role reader --on events", "operator --role operator"] {
        let mut other = port.connect(&site.token(token)).unwrap();
        for table in &tables {
            refusal(&mut other, &format!("select * from {table}"), "42501");
            refusal(&mut other, &format!("copy {table} to stdout"), "42501");
        }
    }
    let options = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "her request".into(),
        ..Default::default()
    };
    site.db.collection("people").erase(&["ada"], &options).unwrap();
    for table in &tables {
        assert_eq!(rows(&mut client, &format!("select distinct city from {table}")), ["Bern"]);
    }
}

#[test]
fn a_time_that_the_history_of_a_followed_table_lacks_has_a_warning() {
    let site = Site::new();
    let options = CollectionOptions::new().revisions(true).set("ended_field", "_change.ended");
    site.db.create_collection("people", options).unwrap();
    std::fs::write(site.path("reader.token"), &site.reader).unwrap();
    let query = r#"select count(*) from "people@2001-01-01""#;
    let ran = site.sql().args(["--token-file", "reader.token", query]).output().unwrap();
    assert!(String::from_utf8_lossy(&ran.stderr).contains("only begins at"), "{ran:?}");
}
