//! What reads, proofs and erasures know about the source.

use std::sync::Mutex;

use blockdb::proof::answer::check_answer;
use blockdb::proof::answer::followed::{GAPS_KEY, Gap, committed};
use blockdb::proof::{Assessment, VerifierKeys};
use blockdb::{
    Aggregate, AnswerOptions, Code, CollectionOptions, EraseOptions, ErasedRevisions,
    ProveFindOptions, QueryWarnings, Timestamp, check_answer_of, doc,
};
use blockdb_postgres::{Progress, Settings, compare};
use serde_json::json;

use super::{Pair, SLOT, assert_has};

const SCHEMA: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)";

/// Commits a statement, and returns PostgreSQL's time after it.
fn commit(pair: &Pair, statement: &str) -> Timestamp {
    pair.sql(statement);
    pair.now()
}

fn messages(warnings: Vec<blockdb::Warning>) -> String {
    Vec::from_iter(warnings.into_iter().map(|it| it.message)).join("\n")
}

/// Proves all revisions of the row 1 of `t`. Returns the proof, and the keys that check it.
fn prove_history(pair: &Pair) -> (Vec<u8>, VerifierKeys) {
    let t = pair.db.collection("t");
    t.configure(&[("provable".into(), true.into())]).unwrap();
    let options = ProveFindOptions { history: true, ..Default::default() };
    let answer = t.prove_find(doc! { "$key": "1" }, &options).unwrap();
    (answer, VerifierKeys::parse(&pair.db.verifier_key().unwrap()).unwrap())
}

pub(super) fn all_revisions() -> EraseOptions {
    EraseOptions { revisions: ErasedRevisions::All, reason: "request".into(), ..Default::default() }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn earlier_states_and_proofs_have_the_times_and_gaps_of_postgres() {
    let pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    let t = pair.db.collection("t");
    let warnings = |time: Timestamp| messages(t.warnings_at(time).unwrap());
    assert_eq!(t.describe().unwrap().settings.time_field.as_deref(), Some("_change.time"));
    let expiry = t.configure(&[("retain_max_days".into(), 30.into())]);
    assert_eq!(expiry.unwrap_err().code(), Code::PreconditionFailed);

    // One commit of BlockDB stores all of these later.
    let author = r#"SELECT pg_logical_emit_message(true, 'blockdb', '{"user": "grace"}')"#;
    let times =
        [1, 2, 3].map(|n| commit(&pair, &format!("BEGIN; {author}; UPDATE t SET n = {n}; COMMIT")));
    assert_has(&warnings(times[0]), &["stopped or behind"]);
    assert_has(&warnings(Timestamp::from_micros(0)), &["only begins at"]);
    pair.released();
    drop(pair.follow("t"));
    for (n, time) in (1..).zip(times) {
        assert_eq!(super::json(&t.get_as_of("2", time).unwrap().unwrap())["n"], n);
        let query = Aggregate::new().filter(doc! { "n": n }.to_object()).as_of(time);
        assert_eq!(t.aggregate(&query).unwrap()[0].get("count").unwrap(), Some(2.into()));
        assert_eq!(warnings(time), "");
    }
    let change = t.diff_key("1", times[0], times[1]).unwrap().next().unwrap().unwrap();
    assert_eq!((change.actor.as_deref(), change.fields.len()), (Some("grace"), 1));
    assert!(times[0] < change.timestamp && change.timestamp < times[1]);
    t.erase(&["1"], &all_revisions()).unwrap();
    assert_eq!(super::json(&t.get_as_of("2", times[1]).unwrap().unwrap())["n"], 2);

    pair.released();
    let within =
        commit(&pair, &format!("SELECT pg_drop_replication_slot('{SLOT}'); UPDATE t SET n = 999"));
    pair.sql("UPDATE t SET n = 3");
    let covered = pair.cover(&mut pair.resync("t"), "t");
    assert_has(&warnings(within), &["t has a gap"]);
    assert_has(&warnings(times[1]), &["is erased"]);
    let early = Timestamp::from_micros(0);
    for (time, expected) in [(within, "t has a gap"), (early, "only begins at"), (covered, "")] {
        let tallies: [QueryWarnings; 4] = Default::default();
        let find = |at: usize| t.find(doc! {}).unwrap().as_of(time).tallying(&tallies[at]);
        find(0).all().unwrap();
        find(1).count().unwrap();
        find(2).page(1, None).unwrap();
        t.aggregate_tallying(&Aggregate::new().as_of(time), &tallies[3]).unwrap();
        for entries in tallies.iter().map(QueryWarnings::take) {
            assert_eq!(entries.len(), usize::from(!expected.is_empty()), "{entries:?}");
            entries.iter().for_each(|entry| assert_has(&entry.message, &[expected]));
        }
    }
    let gaps = Gap::of_record(&t.get(GAPS_KEY).unwrap().unwrap().document).unwrap();
    assert!(matches!(gaps[..], [Gap { since: Some(_), until: Some(until) }] if until > within));
    assert_eq!(t.find(doc! {}).unwrap().count().unwrap(), 1);

    t.configure(&[("provable".into(), true.into())]).unwrap();
    let keys = VerifierKeys::parse(&pair.db.verifier_key().unwrap()).unwrap();
    for history in [true, false] {
        let options = ProveFindOptions { history, ..Default::default() };
        let answer = t.prove_find(doc! { "$key": "2" }, &options).unwrap();
        let claim = check_answer(&answer, &keys, AnswerOptions::default()).unwrap().claim;
        let mut assessment = Assessment::default();
        claim.assess(&mut assessment);
        assert_eq!(claim.facts.gaps, gaps);
        assert!(claim.facts.followed_until > Some(times[1]));
        assert_eq!(assessment.warnings().count(), usize::from(history));
    }
    let hidden = t.erase(&[GAPS_KEY], &all_revisions());
    assert_eq!(hidden.unwrap_err().code(), Code::PreconditionFailed);

    // The history gets the values of a migration only with its copy.
    let migrated = commit(&pair, "ALTER TABLE t ALTER n TYPE int USING n * 100");
    pair.sql("UPDATE t SET n = 5 WHERE id = 2");
    pair.sql("UPDATE t SET n = 6 WHERE id = 2");
    pair.released();
    drop(pair.follow("t"));
    let lists = [5, 6].map(|n| {
        pair.revisions("t").into_iter().find(|it| it["n"] == n).unwrap()["_change"]["migrated"]
            .clone()
    });
    assert_eq!(lists, [json!(["n"]), json!(null)]);
    assert_has(&warnings(migrated), &["a migration may have changed rows of t"]);
    assert!(!warnings(commit(&pair, "SELECT")).contains("a migration"));

    // No look at the catalog sees this column.
    let filled = commit(&pair, "ALTER TABLE t ADD brief int DEFAULT 1");
    pair.sql("ALTER TABLE t DROP brief");
    pair.cover(&mut pair.follow("t"), "t");
    assert_has(&warnings(filled), &["a migration may have changed rows of t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_migration_has_its_warning_however_far_the_stream_has_passed_it() {
    let pair = Pair::with(&format!("{SCHEMA}; {}", SCHEMA.replace(" t ", " other ")));
    let mut running = pair.follow("t,other");
    let before = commit(&pair, "SELECT pg_replication_origin_create('later')");
    // A replication origin lets a commit have any time.
    let after = commit(
        &pair,
        "ALTER TABLE t ALTER n TYPE int USING n + 1; SELECT pg_replication_origin_session_setup('later');
        BEGIN; SELECT pg_replication_origin_xact_setup('0/1', now() + interval '1 hour'); UPDATE other SET n = 1; COMMIT",
    );
    running.until(|_| pair.events("snapshot").len() == 3);
    let warnings = messages(pair.db.collection("t").warnings_between(before, after).unwrap());
    assert_has(&warnings, &["a migration may have changed rows of t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_change_from_before_an_erasure_does_not_bring_the_row_back() {
    let pair = Pair::with(&format!("{SCHEMA}; {}", SCHEMA.replace(" t ", " p ")));
    pair.db
        .create_collection("p", CollectionOptions::new().revisions(true).personal_keys(true))
        .unwrap();
    drop(pair.follow("t,p"));
    pair.released();
    for name in ["t", "p"] {
        pair.sql(&format!("UPDATE {name} SET n = 7; DELETE FROM {name} WHERE id = 1; INSERT INTO {name} VALUES (3, 0)"));
        pair.db.collection(name).erase(&["1"], &all_revisions()).unwrap();
    }
    let mut running = pair.follow("t,p");
    for name in ["t", "p"] {
        let rows = pair.revisions(name).into_iter().filter(|it| it["n"] == 7);
        assert_eq!(rows.map(|it| it["id"].clone()).collect::<Vec<_>>(), [2], "{name}");
    }
    assert_eq!(pair.events("changes_erased").len(), 2);
    pair.assert_equal();
    pair.db.collection("t").erase(&["2"], &all_revisions()).unwrap();
    pair.change(&mut running, "UPDATE t SET n = 8 WHERE id = 2");
    assert_eq!(pair.row("t", "2"), json!({"id": 2, "n": 8}));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_twin_of_a_table_gets_its_exclusions_and_compare_names_a_missing_right() {
    let pair = Pair::with(&format!(
        "CREATE ROLE app LOGIN REPLICATION; GRANT CREATE ON DATABASE postgres TO app; GRANT CREATE ON SCHEMA public TO app;
        SET ROLE app; {SCHEMA}"
    ));
    let address =
        blockdb_postgres::client::Address::parse(&pair.postgres.url_of("app", "postgres")).unwrap();
    let settings = Settings { address, exclude: vec!["t.n".into()], ..pair.settings("public.*") };
    let mut running = pair.follow_with(settings.clone());
    pair.sql(
        "SET ROLE app; CREATE TABLE twin (LIKE t INCLUDING ALL); INSERT INTO twin VALUES (3, 7)",
    );
    running.until(|_| !pair.document("twin", "3").is_null());
    pair.sql("BEGIN; DROP TABLE t; ALTER TABLE twin RENAME TO t; COMMIT");
    running.until(|_| !pair.document("t", "3").is_null());
    assert_eq!((pair.row("t", "3"), pair.revisions("twin")[0].get("n")), (json!({"id": 3}), None));

    pair.sql(
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY, ADD m int DEFAULT 1",
    );
    running
        .until(|status| status.error.as_ref().is_some_and(|it| it.contains("the copy of t waits")));
    let settings = Settings { tables: Vec::new(), exclude: Vec::new(), ..settings };
    let compared = compare(&pair.db, &settings, &Progress::new(|_, _| {}), |_| Ok(()));
    assert_has(compared.unwrap_err().detail(), &["BYPASSRLS"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_history_of_a_dropped_table_ends_until_a_table_continues_it() {
    let pair = Pair::with(&format!("{SCHEMA}; CREATE TABLE other (id int PRIMARY KEY)"));
    let mut running = pair.follow("public.*");
    let covered = pair.cover(&mut running, "t");
    let dropped = commit(&pair, "DROP TABLE t");
    pair.cover(&mut running, "other");
    assert!(pair.warning_codes("t", covered).is_empty());
    assert_eq!(pair.warning_codes("t", dropped), ["after_history"]);
    pair.sql(SCHEMA);
    pair.cover(&mut running, "t");
    assert_eq!(pair.warning_codes("t", dropped), ["gap"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_migration_after_a_look_at_the_catalog_does_not_get_an_edit_from_before_it() {
    let pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.released();
    pair.sql("UPDATE t SET n = 5 WHERE id = 1");

    // The follower logs this note after it has read the catalog, and before it starts the stream.
    let settings = Settings { exclude: vec!["*.*_secret".into()], ..pair.settings("t") };
    let session = Mutex::new(pair.session());
    let mut running = pair.start_observed(settings, move |note| {
        if note.contains("matches nothing yet") {
            session
                .lock()
                .unwrap()
                .query("ALTER TABLE public.t ALTER n TYPE int USING n * 100")
                .unwrap();
        }
    });
    running.until(|_| pair.row("t", "1")["n"] == 500);

    // If the next look is faster than the stream, the order is unknown, and the migration's warning must cover the edit.
    let edit = pair.db.collection("t").get_revision("1", 2).unwrap().unwrap();
    let is_doubtful =
        pair.warning_codes("t", committed(&edit.document).unwrap().unwrap()) == ["migration"];
    let edit = super::json(&edit);
    assert_eq!(edit["n"], 5);
    assert!(edit["_change"]["migrated"].is_null() || is_doubtful, "{edit}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn no_user_is_named_for_a_conversion_that_a_later_type_hides() {
    let pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.sql("ALTER TABLE t ALTER n TYPE int USING n + 1; UPDATE t SET id = id; ALTER TABLE t ALTER n TYPE bigint");
    drop(pair.follow("t"));
    assert_eq!(pair.ops("t", "1"), "snapshot update");
    assert_eq!(pair.document("t", "1")["_change"]["migrated"], json!(["n"]));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_partition_that_was_unlogged_for_a_while_is_a_gap_in_reads_and_proofs() {
    let pair = Pair::with(
        "CREATE TABLE t (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
        CREATE TABLE part PARTITION OF t DEFAULT; INSERT INTO t VALUES (1, 0)",
    );
    drop(pair.follow("t"));
    let within = commit(&pair, "ALTER TABLE part SET UNLOGGED; UPDATE t SET n = 999");
    pair.sql("UPDATE t SET n = 0; ALTER TABLE part SET LOGGED");
    pair.cover(&mut pair.follow("t"), "t");
    assert_eq!(pair.ops("t", "1"), "snapshot");
    assert_has(&pair.warning_codes("t", within).join(" "), &["gap"]);

    let (answer, keys) = prove_history(&pair);
    let claim = check_answer(&answer, &keys, AnswerOptions::default()).unwrap().claim;
    assert!(claim.facts.gaps.iter().any(|gap| gap.overlaps(within, within)));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_proof_is_complete_only_up_to_the_time_that_the_follower_has_reached() {
    let pair = Pair::with(SCHEMA);
    let reached = pair.cover(&mut pair.follow("t"), "t");
    let missed = commit(&pair, "UPDATE t SET n = 999");
    let check = |complete_until| {
        let (answer, keys) = prove_history(&pair);
        check_answer_of(&answer, &keys, AnswerOptions::default(), None, Some(complete_until))
    };
    check(reached).unwrap();
    let error = check(missed).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
    assert_has(error.detail(), &["you need a result that is complete up to"]);

    pair.cover(&mut pair.follow("t"), "t");
    check(missed).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_comparison_waits_for_a_read_only_handle_that_is_behind_the_slot() {
    let pair = Pair::with(SCHEMA);
    let mut running = pair.follow("t");
    let db = pair.db.clone();
    let seal_every = move |interval_ms: i64| {
        let changes = [("seal_interval_ms".into(), interval_ms.into())];
        db.collection(super::JOURNAL).configure(&changes).unwrap();
        db.database().seal_all_collections().unwrap();
    };
    // A read-only handle sees only sealed records.
    seal_every(0);
    pair.change(&mut running, "UPDATE t SET n = 1");
    let options = blockdb::Options::default().read_only(true);
    let reader = options.open(pair.folder.path().join("db")).unwrap();
    let position = reader.collection(super::JOURNAL).get("position").unwrap().unwrap();
    let visible = super::json(&position)["lsn"].as_str().unwrap().to_owned();
    let has_passed = format!("SELECT confirmed_flush_lsn > '{visible}' FROM pg_replication_slots");
    running.until(|_| pair.sql(&has_passed) == "t");

    // The first note reports that the comparison waits.
    let progress = Progress::new(move |_, _| seal_every(50));
    let totals = compare(&reader, &pair.settings(""), &progress, |_| Ok(())).unwrap();
    assert_eq!((totals.rows, totals.differences, totals.pending), (2, 0, 0));
}
