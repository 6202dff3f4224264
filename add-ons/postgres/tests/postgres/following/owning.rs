//! Only the follower writes to its collections, and no name or value stops it.

use blockdb::{Code, IndexOptions, doc};
use blockdb_postgres::Settings;
use blockdb_postgres::client::Address;
use serde_json::json;

use super::reading::erase_all_revisions_options;
use super::{FollowFixture, JOURNAL_NAME};

#[test]
#[ignore = "needs PostgreSQL"]
fn only_the_follower_writes_and_no_index_stops_it() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b')",
    );
    let mut follower = fixture.start_following("t");
    let t = fixture.db.collection("t");
    let journal = fixture.db.collection(JOURNAL_NAME);
    for collection in [&t, &journal] {
        assert_eq!(collection.put("1", doc! {}, None).unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(collection.insert(("9", doc! {})).unwrap_err().code(), Code::PermissionDenied);
    }
    let refusals = [
        t.configure(&[("ended_field".into(), "v".into())]).map(drop),
        t.set_schema(&doc! { "required": ["v"] }).map(drop),
        t.create_index("by_v", &["v"], IndexOptions { unique: true, ..Default::default() })
            .map(drop),
        journal.erase(&["source"], &erase_all_revisions_options()).map(drop),
    ];
    assert_eq!(refusals.map(|it| it.unwrap_err().code()), [Code::PreconditionFailed; 4]);

    t.create_index("by_v", &["v"], Default::default()).unwrap();
    t.erase(&["2"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql_and_catch_up(&mut follower, "INSERT INTO t VALUES (3, repeat('x', 50000))");
    assert_eq!(t.find(doc! { "v": ("x".repeat(50_000)) }).unwrap().count().unwrap(), 1);
    fixture.assert_no_differences();

    drop(follower);
    let verify_assessment = || {
        t.checkpoint().unwrap();
        journal.checkpoint().unwrap();
        format!("{:?}", fixture.db.verify(&Default::default(), &|_, _| {}).unwrap().assessment)
    };
    assert!(!verify_assessment().contains("Failed"), "{}", verify_assessment());
    fixture.put_forged_revision("t", "1", json!({"id": 1}));
    super::assert_contains_all(
        &verify_assessment(),
        &["a record that the follower has not written"],
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_table_gets_a_history_and_patterns_hold_for_later_columns() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE t (id int PRIMARY KEY, email text); INSERT INTO t VALUES (1)",
    );
    let mut follower = fixture.follow_and_catch_up_with(Settings {
        exclude: vec!["*.*_secret".into()],
        ..fixture.settings("public.*")
    });
    fixture
        .db
        .collection("t")
        .set_schema(&doc! { "properties": { "email": { "x-subject": true } } })
        .unwrap();
    fixture.run_sql(r#"ALTER TABLE t ADD totp_secret text DEFAULT 'S', ADD n int; UPDATE t SET n = 1;
        CREATE TABLE "_RoleToUser" (id int PRIMARY KEY, api_secret text, email text); INSERT INTO "_RoleToUser" VALUES (1, 'S', 'e')"#);
    let join_table = "public._RoleToUser";
    follower.wait_until(|_| !fixture.newest_document_or_null(join_table, "1").is_null());
    fixture.wait_until_history_is_complete(&mut follower, "t");
    assert_eq!(fixture.newest_row("t", "1"), json!({"id": 1, "email": null, "n": 1}));
    assert_eq!(fixture.newest_row(join_table, "1"), json!({"id": 1, "email": "e"}));
    let schema = fixture.db.collection(join_table).describe().unwrap().schema.unwrap();
    assert_eq!(schema.source["properties"]["email"]["x-subject"], true);
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_byte_that_the_encoding_leaves_undefined_is_stored() {
    let fixture = FollowFixture::with_schema(
        "CREATE DATABASE old ENCODING 'WIN1252' LOCALE 'C' TEMPLATE template0",
    );
    let address =
        Address::parse(&fixture.postgres.url_for_user_and_database("postgres", "old")).unwrap();
    let mut session = super::Connection::connect(&address, super::ConnectionMode::Sql).unwrap();
    session.query("CREATE TABLE public.t (id int PRIMARY KEY, v text)").unwrap();
    let mut insert = |id| {
        session
            .query(&format!("INSERT INTO public.t VALUES ({id}, chr(128) || chr(129))"))
            .map(drop)
    };
    insert(1).unwrap();
    let mut follower = fixture.start_follower(Settings { address, ..fixture.settings("t") });
    follower.wait_until(|_| !fixture.newest_document_or_null("t", "1").is_null());
    insert(2).unwrap();
    follower.wait_until(|_| !fixture.newest_document_or_null("t", "2").is_null());
    assert_eq!(["1", "2"].map(|key| fixture.newest_row("t", key)["v"].clone()), ["€\u{81}"; 2]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_excluded_shadow_table_continues_the_history_after_its_swap() {
    let fixture =
        FollowFixture::with_schema("CREATE TABLE t (id int PRIMARY KEY, n int, password text)");
    let exclude = vec!["t.password".into(), "t_shadow.*".into()];
    let mut follower =
        fixture.follow_and_catch_up_with(Settings { exclude, ..fixture.settings("public.*") });
    fixture.run_sql("ALTER TABLE t RENAME password TO pw; CREATE TABLE t_shadow (LIKE t INCLUDING ALL); INSERT INTO t_shadow VALUES (1, 1, 'S')");
    fixture.wait_until_history_is_complete(&mut follower, "t");
    fixture.run_sql("BEGIN; ALTER TABLE t RENAME TO old; ALTER TABLE t_shadow RENAME TO t; COMMIT");
    follower.wait_until(|_| !fixture.newest_document_or_null("t", "1").is_null());
    assert_eq!(fixture.newest_row("t", "1"), json!({"id": 1, "n": 1}));
}
