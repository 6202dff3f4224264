//! Only the follower writes to its collections, and no name or value stops it.

use blockdb::{Code, IndexOptions, doc};
use blockdb_postgres::Settings;
use blockdb_postgres::client::Address;
use serde_json::json;

use super::reading::all_revisions;
use super::{JOURNAL, Pair};

#[test]
#[ignore = "needs PostgreSQL"]
fn only_the_follower_writes_and_no_index_stops_it() {
    let pair = Pair::with(
        "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b')",
    );
    let mut running = pair.follow("t");
    let t = pair.db.collection("t");
    let journal = pair.db.collection(JOURNAL);
    for collection in [&t, &journal] {
        assert_eq!(collection.put("1", doc! {}, None).unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(collection.insert(("9", doc! {})).unwrap_err().code(), Code::PermissionDenied);
    }
    let refusals = [
        t.configure(&[("ended_field".into(), "v".into())]).map(drop),
        t.set_schema(&doc! { "required": ["v"] }).map(drop),
        t.create_index("by_v", &["v"], IndexOptions { unique: true, ..Default::default() })
            .map(drop),
        journal.erase(&["source"], &all_revisions()).map(drop),
    ];
    assert_eq!(refusals.map(|it| it.unwrap_err().code()), [Code::PreconditionFailed; 4]);

    t.create_index("by_v", &["v"], Default::default()).unwrap();
    t.erase(&["2"], &all_revisions()).unwrap();
    pair.change(&mut running, "INSERT INTO t VALUES (3, repeat('x', 50000))");
    assert_eq!(t.find(doc! { "v": ("x".repeat(50_000)) }).unwrap().count().unwrap(), 1);
    pair.assert_equal();

    drop(running);
    let verdict = || {
        t.checkpoint().unwrap();
        journal.checkpoint().unwrap();
        format!("{:?}", pair.db.verify(&Default::default(), &|_, _| {}).unwrap().assessment)
    };
    assert!(!verdict().contains("Failed"), "{}", verdict());
    pair.falsify("t", "1", json!({"id": 1}));
    super::assert_has(&verdict(), &["a record that the follower has not written"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_table_gets_a_history_and_patterns_hold_for_later_columns() {
    let pair =
        Pair::with("CREATE TABLE t (id int PRIMARY KEY, email text); INSERT INTO t VALUES (1)");
    let mut running = pair
        .follow_with(Settings { exclude: vec!["*.*_secret".into()], ..pair.settings("public.*") });
    pair.db
        .collection("t")
        .set_schema(&doc! { "properties": { "email": { "x-subject": true } } })
        .unwrap();
    pair.sql(r#"ALTER TABLE t ADD totp_secret text DEFAULT 'S', ADD n int; UPDATE t SET n = 1;
        CREATE TABLE "_RoleToUser" (id int PRIMARY KEY, api_secret text, email text); INSERT INTO "_RoleToUser" VALUES (1, 'S', 'e')"#);
    let joined = "public._RoleToUser";
    running.until(|_| !pair.document(joined, "1").is_null());
    pair.cover(&mut running, "t");
    assert_eq!(pair.row("t", "1"), json!({"id": 1, "email": null, "n": 1}));
    assert_eq!(pair.row(joined, "1"), json!({"id": 1, "email": "e"}));
    let schema = pair.db.collection(joined).describe().unwrap().schema.unwrap();
    assert_eq!(schema.source["properties"]["email"]["x-subject"], true);
    pair.assert_equal();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_byte_that_the_encoding_leaves_undefined_is_stored() {
    let pair = Pair::with("CREATE DATABASE old ENCODING 'WIN1252' LOCALE 'C' TEMPLATE template0");
    let address = Address::parse(&pair.postgres.url_of("postgres", "old")).unwrap();
    let mut session = super::Connection::connect(&address, super::Mode::Sql).unwrap();
    session.query("CREATE TABLE public.t (id int PRIMARY KEY, v text)").unwrap();
    let mut insert = |id| {
        session
            .query(&format!("INSERT INTO public.t VALUES ({id}, chr(128) || chr(129))"))
            .map(drop)
    };
    insert(1).unwrap();
    let mut running = pair.start(Settings { address, ..pair.settings("t") });
    running.until(|_| !pair.document("t", "1").is_null());
    insert(2).unwrap();
    running.until(|_| !pair.document("t", "2").is_null());
    assert_eq!(["1", "2"].map(|key| pair.row("t", key)["v"].clone()), ["€\u{81}"; 2]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_excluded_shadow_table_continues_the_history_after_its_swap() {
    let pair = Pair::with("CREATE TABLE t (id int PRIMARY KEY, n int, password text)");
    let exclude = vec!["t.password".into(), "t_shadow.*".into()];
    let mut running = pair.follow_with(Settings { exclude, ..pair.settings("public.*") });
    pair.sql("ALTER TABLE t RENAME password TO pw; CREATE TABLE t_shadow (LIKE t INCLUDING ALL); INSERT INTO t_shadow VALUES (1, 1, 'S')");
    pair.cover(&mut running, "t");
    pair.sql("BEGIN; ALTER TABLE t RENAME TO old; ALTER TABLE t_shadow RENAME TO t; COMMIT");
    running.until(|_| !pair.document("t", "1").is_null());
    assert_eq!(pair.row("t", "1"), json!({"id": 1, "n": 1}));
}
