//! The level of a cluster, and the features that wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::descriptor::LegalHold;
use crate::disk::simulated::SimDisk;
use crate::document::Document;
use crate::error::{Code, Result};
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::raft::membership::bootstrap;
use crate::raft::{MemberAddresses, Membership};
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::feature_level::{FeatureLevel, level_record_key};
use crate::shard::member::RaftPosition;
use crate::shard::replica::consensus::Consensus;
use crate::{CollectionOptions, Db, EraseOptions, IndexOptions, Options, doc};

const DIR: &str = "/db";
const CLUSTER: [u8; 16] = [7; 16];
const OLDEST_LEVEL: Option<u64> = Some(FeatureLevel::Records.number());
const RELEASED_LEVEL: Option<u64> = Some(FeatureLevel::Archives.number());
const CURRENT_LEVEL: Option<u64> = Some(FeatureLevel::CURRENT.number());

/// A group that agrees to everything.
struct InstantConsensus(Arc<Shard>);

impl Consensus for InstantConsensus {
    fn propose(&self, entry: Bytes) -> Result<()> {
        self.0.apply_replicated(
            RaftPosition { term: 1, index: self.0.snapshot().applied + 1 },
            &entry,
        )
    }
}

fn options(disk: &SimDisk, seed: u64) -> Options {
    Options::new().host(Host::simulated(Arc::new(disk.clone()), SimClock::new(1_000_000), seed))
}

/// Makes the database on `disk` the leader of [`CLUSTER`].
fn bootstrap_leader(disk: &SimDisk) -> Db {
    let nodes = BTreeMap::from([(1, MemberAddresses::default())]);
    let members = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
    bootstrap::bootstrap_node(Path::new(DIR), &options(disk, 2), 1, CLUSTER, &members).unwrap();
    let db = options(disk, 3).as_member().open(DIR).unwrap();
    let shard = &db.database().shard;
    shard.join_group(Arc::new(InstantConsensus(shard.clone()))).unwrap();
    db.database().finish_opening().unwrap();
    shard.open_epoch().unwrap();
    db
}

/// Nodes 2 and 3 answer with these levels.
fn report_levels(db: &Db, second: Option<u64>, third: Option<u64>) {
    let responses = BTreeMap::from([(1, CURRENT_LEVEL), (2, second), (3, third)]);
    db.database().shard.env.feature_levels.record_responses(&responses);
    db.database().shard.env.feature_levels.raise(&db.database().shard, &responses).unwrap();
}

fn problems(db: &Db) -> String {
    db.database().shard.env.feature_levels.problems(&[1, 2, 3].into()).join("\n")
}

/// Opens what a crash leaves of the node `db`.
fn restart(db: &Db, disk: &SimDisk) -> Result<Db> {
    db.database().shard.seal_all()?;
    db.database().shard.make_restart_point()?;
    options(&disk.process_crash_image(), 4).as_member().open(DIR)
}

#[test]
fn the_level_rises_when_all_nodes_answer_with_it_and_never_falls() {
    let disk = SimDisk::new();
    let db = bootstrap_leader(&disk);
    let levels = &db.database().shard.env.feature_levels;
    assert!(!levels.all_support(FeatureLevel::Archives));
    report_levels(&db, RELEASED_LEVEL, None);
    assert!(!levels.all_support(FeatureLevel::Archives));
    assert!(problems(&db).contains("node 3 has not reported its version"), "{}", problems(&db));
    report_levels(&db, None, CURRENT_LEVEL);
    assert!(levels.all_support(FeatureLevel::Archives) && levels.cluster_level() == 0);
    // Node 3 is stopped, and may return with an earlier program.
    report_levels(&db, CURRENT_LEVEL, None);
    assert!(!levels.all_support(FeatureLevel::CURRENT));
    levels.admit(Some(3), 0).unwrap();
    assert!(problems(&db).contains("node 3 runs an earlier version"), "{}", problems(&db));

    // A later program does not raise the level above that of this one.
    report_levels(&db, Some(99), CURRENT_LEVEL);
    report_levels(&db, RELEASED_LEVEL, RELEASED_LEVEL);
    report_levels(&db, CURRENT_LEVEL, CURRENT_LEVEL);
    assert_eq!((levels.cluster_level(), &*problems(&db)), (FeatureLevel::CURRENT.number(), ""));
    assert!(
        restart(&db, &disk)
            .unwrap()
            .database()
            .shard
            .env
            .feature_levels
            .all_support(FeatureLevel::CURRENT)
    );

    assert!(levels.admit(Some(2), 0).is_err() && levels.admit(None, 0).is_err());
    assert!(problems(&db).starts_with("node 2 is refused"), "{}", problems(&db));
    levels.admit(Some(2), FeatureLevel::CURRENT.number()).unwrap();
    assert_eq!(problems(&db), "");
}

#[test]
fn a_new_cluster_has_its_own_level_and_not_that_of_a_restored_one() {
    for (recorded_for, has_level) in [(CLUSTER, true), ([8; 16], false)] {
        let disk = SimDisk::new();
        bootstrap::record_initial_level(Path::new(DIR), &options(&disk, 1), recorded_for).unwrap();
        assert_eq!(
            bootstrap_leader(&disk)
                .database()
                .shard
                .env
                .feature_levels
                .all_support(FeatureLevel::CURRENT),
            has_level
        );
    }
    let mut recovered = [9; 16];
    recovered[..4].copy_from_slice(&CLUSTER[..4]);
    assert_eq!(level_record_key(recovered), level_record_key(CLUSTER));
}

#[test]
fn a_program_below_the_level_of_its_cluster_does_not_open_its_folder() {
    let disk = SimDisk::new();
    let db = options(&disk, 1).open(DIR).unwrap();
    let newer_level = doc! { "level": FeatureLevel::CURRENT.number() as i64 + 1 };
    AdminOp::begin(&db.database().shard)
        .unwrap()
        .commit_system_record(&level_record_key(CLUSTER), &newer_level)
        .unwrap();
    db.close().unwrap();
    let nodes = BTreeMap::from([(1, MemberAddresses::default())]);
    let members = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
    bootstrap::bootstrap_node(Path::new(DIR), &options(&disk, 2), 1, CLUSTER, &members).unwrap();
    let error = options(&disk, 3).as_member().open(DIR).unwrap_err();
    assert!(error.code() == Code::Unsupported && error.detail().contains("upgraded"), "{error}");
}

#[test]
fn features_are_refused_with_the_number_of_the_node_that_cannot_read_them() {
    let db = bootstrap_leader(&SimDisk::new());
    report_levels(&db, CURRENT_LEVEL, OLDEST_LEVEL);
    let database = db.database();
    let default_index = IndexOptions::default;
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    events.create_index("by_n", &["n"], default_index()).unwrap();
    let set = |name: &str, value| database.configure("events", &[(name.to_owned(), value)], &None);
    let hold = |name: &str, filter: Document| {
        let name = name.to_owned();
        let filter = Some(filter.to_object());
        let hold = LegalHold { name, keys: Vec::new(), seqs: Vec::new(), filter, set_us: 0 };
        database.eraser().set_hold("events", hold, &None)
    };
    hold("plain", doc! { "n": 2 }).unwrap();
    let personal = CollectionOptions::new().personal_keys(true);
    let erase_options =
        EraseOptions { reason: "asked".to_owned(), in_background: true, ..Default::default() };
    let features: [&dyn Fn() -> Result<()>; 7] = [
        &|| database.create_collection("people", &personal, &None).map(drop),
        &|| set("columns", "n".into()).map(drop),
        &|| database.make_provable("events", "by_n", None, &None).map(drop),
        &|| events.create_index("by_actor", &["$actor"], default_index()).map(drop),
        &|| events.create_index("by_words", &["$words"], default_index()).map(drop),
        &|| hold("words", doc! { "$words": "bridge" }),
        &|| {
            database
                .eraser()
                .erase("events", &["e-1"], &erase_options, Default::default())
                .map(drop)
        },
    ];
    for feature in features {
        let error = feature().unwrap_err();
        assert_eq!(error.code(), Code::PreconditionFailed, "{error}");
        assert!(error.detail().contains("but node 3 runs an earlier version. "), "{error}");
    }
    assert!(
        database
            .shard
            .env
            .feature_levels
            .check_survivors_support(FeatureLevel::Archives, "a recovery")
            .is_err()
    );
    report_levels(&db, CURRENT_LEVEL, RELEASED_LEVEL);
    features.iter().for_each(|feature| feature().unwrap());

    // Until all nodes match words in the new way, a hold covers the same records on all of them.
    let pattern = || hold("pattern", doc! { "n": { "$regex": "a" } });
    assert_eq!(pattern().unwrap_err().code(), Code::PreconditionFailed);
    events.insert(("e-2", doc! { "order": 4711 })).unwrap();
    hold("number", doc! { "$words": "4711" }).unwrap();
    let protected = || database.eraser().protected_records("events").unwrap()["number"];
    assert_eq!(protected(), 0);
    report_levels(&db, CURRENT_LEVEL, CURRENT_LEVEL);
    assert_eq!(protected(), 1);
    pattern().unwrap();
}

#[test]
fn what_is_due_follows_the_holds_of_the_earliest_node() {
    let db = bootstrap_leader(&SimDisk::new());
    report_levels(&db, CURRENT_LEVEL, RELEASED_LEVEL);
    let options = CollectionOptions::new().set("retain_max_days", 30);
    db.create_collection("events", options).unwrap().insert(doc! { "ok": "True" }).unwrap();
    let name = "case".to_owned();
    let filter = Some(doc! { "ok": true }.to_object());
    let hold = LegalHold { name, keys: Vec::new(), seqs: Vec::new(), filter, set_us: 0 };
    db.database().eraser().set_hold("events", hold, &None).unwrap();
    let due = || {
        db.database()
            .eraser()
            .upcoming_expiry("events", 60)
            .map(|it| (it.records, it.held))
            .unwrap()
    };
    assert_eq!(due(), (1, 0));
    report_levels(&db, CURRENT_LEVEL, CURRENT_LEVEL);
    assert_eq!(due(), (0, 1));
}
