//! Queries of all revisions, of earlier points in time and of soft-deleted records.

use blockdb::{CollectionOptions, EraseOptions, ErasedRevisions, Record, doc};

use crate::fixture::{ServerFixture, assert_query_fails, query_rows};

/// Ada moves and Bob leaves. Returns the four revisions.
fn create_people_history(fixture: &ServerFixture) -> [Record; 4] {
    let options = CollectionOptions::new().revisions(true).set("ended_field", "left_at");
    let people = fixture.db.create_collection("people", options).unwrap();
    [
        ("ada", doc! { "city": "London", "desk": 7, "left_at": null }),
        ("bob", doc! { "city": "Bern" }),
        ("ada", doc! { "city": "Paris", "left_at": null }),
        ("bob", doc! { "city": "Bern", "left_at": "2026-03-01" }),
    ]
    .map(|(key, document)| people.put(key, document, None).unwrap())
}

#[test]
fn no_condition_or_order_reveals_soft_deleted_records() {
    let fixture = ServerFixture::new();
    create_people_history(&fixture);
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for clause in
        ["", "order by left_at", "order by left_at desc", "where left_at is null or city = 'Bern'"]
    {
        assert_eq!(
            query_rows(&mut client, &format!("select _key from people {clause}")),
            ["ada"],
            "{clause}"
        );
    }
    for condition in ["left_at > '2026'", "left_at is not null", "left_at <> ''", "_key = 'bob'"] {
        let query = format!("select count(*) from people where {condition}");
        assert_eq!(query_rows(&mut client, &query), ["0"], "{condition}");
    }
}

#[test]
fn the_history_has_all_revisions_with_their_fields_and_actors() {
    let fixture = ServerFixture::new();
    create_people_history(&fixture);
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let query =
        "select _key, _revision, _actor, city, desk, left_at from people$history order by _seq";
    assert_eq!(
        query_rows(&mut client, query),
        [
            "ada|1|writer|London|7|NULL",
            "bob|1|writer|Bern|NULL|NULL",
            "ada|2|writer|Paris|NULL|NULL",
            "bob|2|writer|Bern|NULL|2026-03-01"
        ]
    );
    let moved_query = "select h.city, p.city from people$history h join people p using (_key) where h.city <> p.city";
    assert_eq!(query_rows(&mut client, moved_query), ["London|Paris"]);
    assert_eq!(query_rows(&mut client, "select count(*) from people$history"), ["4"]);
    assert_query_fails(&mut client, "select desk from people", "42703");
    assert_query_fails(&mut client, "select * from others$history", "42P01");
}

#[test]
fn conditions_on_actor_revision_and_transaction_are_pushed_down() {
    let fixture = ServerFixture::new();
    create_people_history(&fixture);
    let transaction = fixture.db.begin(Default::default()).unwrap();
    for key in ["cy", "dee"] {
        transaction.collection("people").insert((key, doc! {})).unwrap();
    }
    transaction.commit().unwrap();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let id = query_rows(&mut client, "select _transaction from people where _key = 'cy'").remove(0);
    for (condition, count) in [
        ("_actor = 'writer' and _revision > 1".to_owned(), "2"),
        ("_actor <> 'writer'".to_owned(), "0"),
        ("_transaction is null".to_owned(), "4"),
        (format!("_transaction = '{id}'"), "2"),
        (format!("_transaction <> '{id}'"), "0"),
        (format!("_transaction >= '{}'", &id[..3]), "2"),
    ] {
        let query = format!("select count(*) from people$history where {condition}");
        assert_eq!(query_rows(&mut client, &query), [count], "{condition}");
        let plan = query_rows(&mut client, &format!("explain {query}")).join("\n");
        assert!(plan.contains("revisions=all") && !plan.contains("FilterExec"), "{plan}");
    }
}

#[test]
fn a_time_or_a_sequence_number_in_the_name_selects_an_earlier_state() {
    let fixture = ServerFixture::new();
    let [first, second, ..] = create_people_history(&fixture);
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    query_rows(&mut client, "set time zone 'Asia/Kolkata'");
    let local_time_query =
        format!("select _time::timestamp from people$history where _seq = {}", second.seq);
    for (as_of, expected) in [
        (first.seq.to_string(), "ada London"),
        (second.timestamp.to_string(), "ada London,bob Bern"),
        (query_rows(&mut client, &local_time_query).remove(0), "ada London,bob Bern"),
        ("9999-01-01 12:00".to_owned(), "ada Paris"),
    ] {
        let query = format!("select _key || ' ' || city from \"people@{as_of}\" order by 1");
        assert_eq!(query_rows(&mut client, &query).join(","), expected, "{as_of}");
    }
    assert_eq!(query_rows(&mut client, r#"select count(*) from "people@2001-01-01""#), ["0"]);
    let message = assert_query_fails(&mut client, r#"select * from "people@soon""#, "22023");
    assert!(message.contains("\"soon\""), "{message}");
    assert!(client.simple_query(r#"select * from "people@4711""#).is_err());
}

#[test]
fn history_and_earlier_states_need_the_rights_of_the_collection_and_omit_erased_documents() {
    let fixture = ServerFixture::new();
    let [_, second, ..] = create_people_history(&fixture);
    let (listener, mut client) = fixture.start_listener_and_connect(&[]);
    let tables = ["people$history".to_owned(), format!("\"people@{}\"", second.seq)];
    for token in ["events --role reader --on events", "operator --role operator"] {
        let mut unauthorized_client = listener.connect(&fixture.create_token(token)).unwrap();
        for table in &tables {
            assert_query_fails(
                &mut unauthorized_client,
                &format!("select * from {table}"),
                "42501",
            );
            assert_query_fails(
                &mut unauthorized_client,
                &format!("copy {table} to stdout"),
                "42501",
            );
        }
    }
    let options = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "her request".into(),
        ..Default::default()
    };
    fixture.db.collection("people").erase(&["ada"], &options).unwrap();
    for table in &tables {
        assert_eq!(
            query_rows(&mut client, &format!("select distinct city from {table}")),
            ["Bern"]
        );
    }
}

#[test]
fn a_time_that_the_history_of_a_followed_table_lacks_has_a_warning() {
    let fixture = ServerFixture::new();
    // This `ended_field` marks a collection that mirrors (follows) a table of PostgreSQL.
    let options = CollectionOptions::new().revisions(true).set("ended_field", "_change.ended");
    fixture.db.create_collection("people", options).unwrap();
    std::fs::write(fixture.path("reader.token"), &fixture.reader_token).unwrap();
    let query = r#"select count(*) from "people@2001-01-01""#;
    let output =
        fixture.sql_command().args(["--token-file", "reader.token", query]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("only begins at"), "{output:?}");
}
