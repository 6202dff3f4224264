//! What reads, proofs and erasures know about the source.

use std::sync::Mutex;

use blockdb::proof::answer::check_answer;
use blockdb::proof::answer::followed::{GAPS_KEY, Gap, source_commit_time};
use blockdb::proof::{Assessment, VerifierKeys};
use blockdb::{
    Aggregate, AnswerOptions, Code, CollectionOptions, EraseOptions, ErasedRevisions,
    ProveFindOptions, QueryWarnings, Timestamp, check_answer_of, doc,
};
use blockdb_postgres::{FollowerProgress, Settings, compare};
use serde_json::json;

use super::{FollowFixture, SLOT_NAME, assert_contains_all};

const SCHEMA: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)";

/// Commits a statement, and returns PostgreSQL's time after it.
fn commit_and_get_time(fixture: &FollowFixture, statement: &str) -> Timestamp {
    fixture.run_sql(statement);
    fixture.postgres_now()
}

fn join_messages(warnings: Vec<blockdb::Warning>) -> String {
    Vec::from_iter(warnings.into_iter().map(|it| it.message)).join("\n")
}

/// Proves all revisions of the row 1 of `t`. Returns the proof, and the keys that check it.
fn prove_history(fixture: &FollowFixture) -> (Vec<u8>, VerifierKeys) {
    let t = fixture.db.collection("t");
    t.configure(&[("provable".into(), true.into())]).unwrap();
    let options = ProveFindOptions { history: true, ..Default::default() };
    let proof = t.prove_find(doc! { "$key": "1" }, &options).unwrap();
    (proof, VerifierKeys::parse(&fixture.db.verifier_key().unwrap()).unwrap())
}

pub(super) fn erase_all_revisions_options() -> EraseOptions {
    EraseOptions { revisions: ErasedRevisions::All, reason: "request".into(), ..Default::default() }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn earlier_states_and_proofs_have_the_times_and_gaps_of_postgres() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    let t = fixture.db.collection("t");
    let warnings = |time: Timestamp| join_messages(t.warnings_at(time).unwrap());
    assert_eq!(t.describe().unwrap().settings.time_field.as_deref(), Some("_change.time"));
    let set_retention_result = t.configure(&[("retain_max_days".into(), 30.into())]);
    assert_eq!(set_retention_result.unwrap_err().code(), Code::PreconditionFailed);

    // One commit of BlockDB stores all of these later.
    let emit_author_sql = r#"SELECT pg_logical_emit_message(true, 'blockdb', '{"user": "grace"}')"#;
    let times = [1, 2, 3].map(|n| {
        commit_and_get_time(
            &fixture,
            &format!("BEGIN; {emit_author_sql}; UPDATE t SET n = {n}; COMMIT"),
        )
    });
    assert_contains_all(&warnings(times[0]), &["stopped or behind"]);
    assert_contains_all(&warnings(Timestamp::from_micros(0)), &["only begins at"]);
    fixture.wait_for_slot_release();
    drop(fixture.start_following("t"));
    for (n, time) in (1..).zip(times) {
        assert_eq!(super::document_json(&t.get_as_of("2", time).unwrap().unwrap())["n"], n);
        let query = Aggregate::new().filter(doc! { "n": n }.to_object()).as_of(time);
        assert_eq!(t.aggregate(&query).unwrap()[0].get("count").unwrap(), Some(2.into()));
        assert_eq!(warnings(time), "");
    }
    let change = t.diff_key("1", times[0], times[1]).unwrap().next().unwrap().unwrap();
    assert_eq!((change.actor.as_deref(), change.fields.len()), (Some("grace"), 1));
    assert!(times[0] < change.timestamp && change.timestamp < times[1]);
    t.erase(&["1"], &erase_all_revisions_options()).unwrap();
    assert_eq!(super::document_json(&t.get_as_of("2", times[1]).unwrap().unwrap())["n"], 2);

    fixture.wait_for_slot_release();
    let time_in_gap = commit_and_get_time(
        &fixture,
        &format!("SELECT pg_drop_replication_slot('{SLOT_NAME}'); UPDATE t SET n = 999"),
    );
    fixture.run_sql("UPDATE t SET n = 3");
    let covered_time =
        fixture.wait_until_history_is_complete(&mut fixture.follow_with_resync("t"), "t");
    assert_contains_all(&warnings(time_in_gap), &["t has a gap"]);
    assert_contains_all(&warnings(times[1]), &["is erased"]);
    let early = Timestamp::from_micros(0);
    for (time, expected) in
        [(time_in_gap, "t has a gap"), (early, "only begins at"), (covered_time, "")]
    {
        let query_warnings: [QueryWarnings; 4] = Default::default();
        let find = |index: usize| {
            t.find(doc! {}).unwrap().as_of(time).with_warnings(&query_warnings[index])
        };
        find(0).all().unwrap();
        find(1).count().unwrap();
        find(2).page(1, None).unwrap();
        t.aggregate_with_warnings(&Aggregate::new().as_of(time), &query_warnings[3]).unwrap();
        for entries in query_warnings.iter().map(QueryWarnings::take) {
            assert_eq!(entries.len(), usize::from(!expected.is_empty()), "{entries:?}");
            entries.iter().for_each(|entry| assert_contains_all(&entry.message, &[expected]));
        }
    }
    let gaps = Gap::list_from_record(&t.get(GAPS_KEY).unwrap().unwrap().document).unwrap();
    assert!(
        matches!(gaps[..], [Gap { since: Some(_), until: Some(until) }] if until > time_in_gap)
    );
    assert_eq!(t.find(doc! {}).unwrap().count().unwrap(), 1);

    t.configure(&[("provable".into(), true.into())]).unwrap();
    let keys = VerifierKeys::parse(&fixture.db.verifier_key().unwrap()).unwrap();
    for history in [true, false] {
        let options = ProveFindOptions { history, ..Default::default() };
        let proof = t.prove_find(doc! { "$key": "2" }, &options).unwrap();
        let claim = check_answer(&proof, &keys, AnswerOptions::default()).unwrap().claim;
        let mut assessment = Assessment::default();
        claim.assess(&mut assessment);
        assert_eq!(claim.facts.gaps, gaps);
        assert!(claim.facts.followed_until > Some(times[1]));
        assert_eq!(assessment.warnings().count(), usize::from(history));
    }
    let erase_gaps_result = t.erase(&[GAPS_KEY], &erase_all_revisions_options());
    assert_eq!(erase_gaps_result.unwrap_err().code(), Code::PreconditionFailed);

    // The history gets the values of a migration only with its copy.
    let migrated_at = commit_and_get_time(&fixture, "ALTER TABLE t ALTER n TYPE int USING n * 100");
    fixture.run_sql("UPDATE t SET n = 5 WHERE id = 2");
    fixture.run_sql("UPDATE t SET n = 6 WHERE id = 2");
    fixture.wait_for_slot_release();
    drop(fixture.start_following("t"));
    let migrated_columns = [5, 6].map(|n| {
        fixture.revisions("t").into_iter().find(|it| it["n"] == n).unwrap()["_change"]["migrated"]
            .clone()
    });
    assert_eq!(migrated_columns, [json!(["n"]), json!(null)]);
    assert_contains_all(&warnings(migrated_at), &["a migration may have changed rows of t"]);
    assert!(!warnings(commit_and_get_time(&fixture, "SELECT")).contains("a migration"));

    // No check of the catalog sees this column.
    let column_added_at = commit_and_get_time(&fixture, "ALTER TABLE t ADD brief int DEFAULT 1");
    fixture.run_sql("ALTER TABLE t DROP brief");
    fixture.wait_until_history_is_complete(&mut fixture.start_following("t"), "t");
    assert_contains_all(&warnings(column_added_at), &["a migration may have changed rows of t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_migration_has_its_warning_however_far_the_stream_has_passed_it() {
    let fixture =
        FollowFixture::with_schema(&format!("{SCHEMA}; {}", SCHEMA.replace(" t ", " other ")));
    let mut follower = fixture.start_following("t,other");
    let before = commit_and_get_time(&fixture, "SELECT pg_replication_origin_create('later')");
    // A replication origin lets a commit have any time.
    let after = commit_and_get_time(
        &fixture,
        "ALTER TABLE t ALTER n TYPE int USING n + 1; SELECT pg_replication_origin_session_setup('later');
        BEGIN; SELECT pg_replication_origin_xact_setup('0/1', now() + interval '1 hour'); UPDATE other SET n = 1; COMMIT",
    );
    follower.wait_until(|_| fixture.follower_journal_events("snapshot").len() == 3);
    let warnings =
        join_messages(fixture.db.collection("t").warnings_between(before, after).unwrap());
    assert_contains_all(&warnings, &["a migration may have changed rows of t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_change_from_before_an_erasure_does_not_bring_the_row_back() {
    let fixture =
        FollowFixture::with_schema(&format!("{SCHEMA}; {}", SCHEMA.replace(" t ", " p ")));
    fixture
        .db
        .create_collection("p", CollectionOptions::new().revisions(true).personal_keys(true))
        .unwrap();
    drop(fixture.start_following("t,p"));
    fixture.wait_for_slot_release();
    for name in ["t", "p"] {
        fixture.run_sql(&format!("UPDATE {name} SET n = 7; DELETE FROM {name} WHERE id = 1; INSERT INTO {name} VALUES (3, 0)"));
        fixture.db.collection(name).erase(&["1"], &erase_all_revisions_options()).unwrap();
    }
    let mut follower = fixture.start_following("t,p");
    for name in ["t", "p"] {
        let rows = fixture.revisions(name).into_iter().filter(|it| it["n"] == 7);
        assert_eq!(rows.map(|it| it["id"].clone()).collect::<Vec<_>>(), [2], "{name}");
    }
    assert_eq!(fixture.follower_journal_events("changes_erased").len(), 2);
    fixture.assert_no_differences();
    fixture.db.collection("t").erase(&["2"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql_and_catch_up(&mut follower, "UPDATE t SET n = 8 WHERE id = 2");
    assert_eq!(fixture.newest_row("t", "2"), json!({"id": 2, "n": 8}));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_twin_of_a_table_gets_its_exclusions_and_compare_names_a_missing_right() {
    let fixture = FollowFixture::with_schema(&format!(
        "CREATE ROLE app LOGIN REPLICATION; GRANT CREATE ON DATABASE postgres TO app; GRANT CREATE ON SCHEMA public TO app;
        SET ROLE app; {SCHEMA}"
    ));
    let address = blockdb_postgres::client::Address::parse(
        &fixture.postgres.url_for_user_and_database("app", "postgres"),
    )
    .unwrap();
    let settings =
        Settings { address, exclude: vec!["t.n".into()], ..fixture.settings("public.*") };
    let mut follower = fixture.follow_and_catch_up_with(settings.clone());
    fixture.run_sql(
        "SET ROLE app; CREATE TABLE twin (LIKE t INCLUDING ALL); INSERT INTO twin VALUES (3, 7)",
    );
    follower.wait_until(|_| !fixture.newest_document_or_null("twin", "3").is_null());
    fixture.run_sql("BEGIN; DROP TABLE t; ALTER TABLE twin RENAME TO t; COMMIT");
    follower.wait_until(|_| !fixture.newest_document_or_null("t", "3").is_null());
    assert_eq!(
        (fixture.newest_row("t", "3"), fixture.revisions("twin")[0].get("n")),
        (json!({"id": 3}), None)
    );

    fixture.run_sql(
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY, ADD m int DEFAULT 1",
    );
    follower.wait_until(|status| {
        status.error.as_ref().is_some_and(|it| it.contains("the copy of t waits"))
    });
    let settings = Settings { tables: Vec::new(), exclude: Vec::new(), ..settings };
    let compare_result =
        compare(&fixture.db, &settings, &FollowerProgress::new(|_, _| {}), |_| Ok(()));
    assert_contains_all(compare_result.unwrap_err().detail(), &["BYPASSRLS"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_history_of_a_dropped_table_ends_until_a_table_continues_it() {
    let fixture =
        FollowFixture::with_schema(&format!("{SCHEMA}; CREATE TABLE other (id int PRIMARY KEY)"));
    let mut follower = fixture.start_following("public.*");
    let covered_time = fixture.wait_until_history_is_complete(&mut follower, "t");
    let dropped_at = commit_and_get_time(&fixture, "DROP TABLE t");
    fixture.wait_until_history_is_complete(&mut follower, "other");
    assert!(fixture.warning_codes("t", covered_time).is_empty());
    assert_eq!(fixture.warning_codes("t", dropped_at), ["after_history"]);
    fixture.run_sql(SCHEMA);
    fixture.wait_until_history_is_complete(&mut follower, "t");
    assert_eq!(fixture.warning_codes("t", dropped_at), ["gap"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_migration_after_a_look_at_the_catalog_does_not_get_an_edit_from_before_it() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.wait_for_slot_release();
    fixture.run_sql("UPDATE t SET n = 5 WHERE id = 1");

    // The follower logs this note after it has read the catalog, and before it starts the stream.
    let settings = Settings { exclude: vec!["*.*_secret".into()], ..fixture.settings("t") };
    let session = Mutex::new(fixture.connect());
    let mut follower = fixture.start_follower_with_note_callback(settings, move |note| {
        if note.contains("matches nothing yet") {
            session
                .lock()
                .unwrap()
                .query("ALTER TABLE public.t ALTER n TYPE int USING n * 100")
                .unwrap();
        }
    });
    follower.wait_until(|_| fixture.newest_row("t", "1")["n"] == 500);

    // If the next catalog check is faster than the stream, the order is unknown, and the migration's warning
    // must cover the edit.
    let edit = fixture.db.collection("t").get_revision("1", 2).unwrap().unwrap();
    let has_migration_warning = fixture
        .warning_codes("t", source_commit_time(&edit.document).unwrap().unwrap())
        == ["migration"];
    let edit = super::document_json(&edit);
    assert_eq!(edit["n"], 5);
    assert!(edit["_change"]["migrated"].is_null() || has_migration_warning, "{edit}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn no_user_is_named_for_a_conversion_that_a_later_type_hides() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.run_sql("ALTER TABLE t ALTER n TYPE int USING n + 1; UPDATE t SET id = id; ALTER TABLE t ALTER n TYPE bigint");
    drop(fixture.start_following("t"));
    assert_eq!(fixture.revision_operations("t", "1"), "snapshot update");
    assert_eq!(fixture.newest_document_or_null("t", "1")["_change"]["migrated"], json!(["n"]));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_partition_that_was_unlogged_for_a_while_is_a_gap_in_reads_and_proofs() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE t (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
        CREATE TABLE part PARTITION OF t DEFAULT; INSERT INTO t VALUES (1, 0)",
    );
    drop(fixture.start_following("t"));
    let time_in_gap =
        commit_and_get_time(&fixture, "ALTER TABLE part SET UNLOGGED; UPDATE t SET n = 999");
    fixture.run_sql("UPDATE t SET n = 0; ALTER TABLE part SET LOGGED");
    fixture.wait_until_history_is_complete(&mut fixture.start_following("t"), "t");
    assert_eq!(fixture.revision_operations("t", "1"), "snapshot");
    assert_contains_all(&fixture.warning_codes("t", time_in_gap).join(" "), &["gap"]);

    let (proof, keys) = prove_history(&fixture);
    let claim = check_answer(&proof, &keys, AnswerOptions::default()).unwrap().claim;
    assert!(claim.facts.gaps.iter().any(|gap| gap.overlaps(time_in_gap, time_in_gap)));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_proof_is_complete_only_up_to_the_time_that_the_follower_has_reached() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    let covered_time =
        fixture.wait_until_history_is_complete(&mut fixture.start_following("t"), "t");
    let uncovered_time = commit_and_get_time(&fixture, "UPDATE t SET n = 999");
    let check = |complete_until| {
        let (proof, keys) = prove_history(&fixture);
        check_answer_of(&proof, &keys, AnswerOptions::default(), None, Some(complete_until))
    };
    check(covered_time).unwrap();
    let error = check(uncovered_time).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
    assert_contains_all(error.detail(), &["you need a result that is complete up to"]);

    fixture.wait_until_history_is_complete(&mut fixture.start_following("t"), "t");
    check(uncovered_time).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_comparison_waits_for_a_read_only_handle_that_is_behind_the_slot() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    let mut follower = fixture.start_following("t");
    let db = fixture.db.clone();
    let seal_every = move |interval_ms: i64| {
        let changes = [("seal_interval_ms".into(), interval_ms.into())];
        db.collection(super::JOURNAL_NAME).configure(&changes).unwrap();
        db.database().seal_all_collections().unwrap();
    };
    // A read-only handle sees only sealed records.
    seal_every(0);
    fixture.run_sql_and_catch_up(&mut follower, "UPDATE t SET n = 1");
    let options = blockdb::Options::default().read_only(true);
    let reader = options.open(fixture.folder.path().join("db")).unwrap();
    let position = reader.collection(super::JOURNAL_NAME).get("position").unwrap().unwrap();
    let visible = super::document_json(&position)["lsn"].as_str().unwrap().to_owned();
    let has_passed_sql =
        format!("SELECT confirmed_flush_lsn > '{visible}' FROM pg_replication_slots");
    follower.wait_until(|_| fixture.run_sql(&has_passed_sql) == "t");

    // The first note reports that the comparison waits.
    let progress = FollowerProgress::new(move |_, _| seal_every(50));
    let totals = compare(&reader, &fixture.settings(""), &progress, |_| Ok(())).unwrap();
    assert_eq!((totals.rows, totals.differences, totals.pending_rows), (2, 0, 0));
}
