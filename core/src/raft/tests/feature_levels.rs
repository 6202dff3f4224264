//! The feature level of a cluster, which says which formats its nodes may write, and the features that wait
//! for it.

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
const CLUSTER_ID: [u8; 16] = [7; 16];
const OLDEST_LEVEL: Option<u64> = Some(FeatureLevel::Records.number());
const ARCHIVES_LEVEL: Option<u64> = Some(FeatureLevel::Archives.number());
const CURRENT_LEVEL: Option<u64> = Some(FeatureLevel::CURRENT.number());

/// A group that agrees to everything.
struct InstantConsensus(Arc<Shard>);

impl Consensus for InstantConsensus {
    fn propose(&self, entry: Bytes) -> Result<()> {
        self.0.apply_replicated(
            RaftPosition { term: 1, index: self.0.snapshot().applied_index + 1 },
            &entry,
        )
    }
}

fn options(disk: &SimDisk, seed: u64) -> Options {
    Options::new().host(Host::simulated(Arc::new(disk.clone()), SimClock::new(1_000_000), seed))
}

/// Makes the database on `disk` the leader of [`CLUSTER_ID`].
fn bootstrap_leader(disk: &SimDisk) -> Db {
    let nodes = BTreeMap::from([(1, MemberAddresses::default())]);
    let members = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
    bootstrap::bootstrap_node(Path::new(DIR), &options(disk, 2), 1, CLUSTER_ID, &members).unwrap();
    let db = options(disk, 3).as_member().open(DIR).unwrap();
    let shard = &db.database().shard;
    shard.join_group(Arc::new(InstantConsensus(shard.clone()))).unwrap();
    db.database().finish_opening().unwrap();
    shard.open_write_epoch().unwrap();
    db
}

/// Nodes 2 and 3 answer with these levels.
fn report_levels(db: &Db, node_2_level: Option<u64>, node_3_level: Option<u64>) {
    let responses = BTreeMap::from([(1, CURRENT_LEVEL), (2, node_2_level), (3, node_3_level)]);
    db.database().shard.env.feature_levels.record_responses(&responses);
    db.database()
        .shard
        .env
        .feature_levels
        .raise_cluster_level(&db.database().shard, &responses)
        .unwrap();
}

fn upgrade_problems(db: &Db) -> String {
    db.database().shard.env.feature_levels.upgrade_problems(&[1, 2, 3].into()).join("\n")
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
    assert!(!levels.all_nodes_support(FeatureLevel::Archives));
    report_levels(&db, ARCHIVES_LEVEL, None);
    assert!(!levels.all_nodes_support(FeatureLevel::Archives));
    assert!(
        upgrade_problems(&db).contains("node 3 has not reported its version"),
        "{}",
        upgrade_problems(&db)
    );
    report_levels(&db, None, CURRENT_LEVEL);
    assert!(levels.all_nodes_support(FeatureLevel::Archives) && levels.cluster_level() == 0);
    // Node 3 is stopped, and may return with an earlier program.
    report_levels(&db, CURRENT_LEVEL, None);
    assert!(!levels.all_nodes_support(FeatureLevel::CURRENT));
    levels.check_node_level(Some(3), 0).unwrap();
    assert!(
        upgrade_problems(&db).contains("node 3 runs an earlier version"),
        "{}",
        upgrade_problems(&db)
    );

    // A later program does not raise the level above that of this one.
    report_levels(&db, Some(99), CURRENT_LEVEL);
    report_levels(&db, ARCHIVES_LEVEL, ARCHIVES_LEVEL);
    report_levels(&db, CURRENT_LEVEL, CURRENT_LEVEL);
    assert_eq!(
        (levels.cluster_level(), &*upgrade_problems(&db)),
        (FeatureLevel::CURRENT.number(), "")
    );
    assert!(
        restart(&db, &disk)
            .unwrap()
            .database()
            .shard
            .env
            .feature_levels
            .all_nodes_support(FeatureLevel::CURRENT)
    );

    assert!(
        levels.check_node_level(Some(2), 0).is_err() && levels.check_node_level(None, 0).is_err()
    );
    assert!(upgrade_problems(&db).starts_with("node 2 is refused"), "{}", upgrade_problems(&db));
    levels.check_node_level(Some(2), FeatureLevel::CURRENT.number()).unwrap();
    assert_eq!(upgrade_problems(&db), "");
}

#[test]
fn a_new_cluster_has_its_own_level_and_not_that_of_a_restored_one() {
    for (recorded_cluster_id, has_level) in [(CLUSTER_ID, true), ([8; 16], false)] {
        let disk = SimDisk::new();
        bootstrap::record_initial_feature_level(
            Path::new(DIR),
            &options(&disk, 1),
            recorded_cluster_id,
        )
        .unwrap();
        assert_eq!(
            bootstrap_leader(&disk)
                .database()
                .shard
                .env
                .feature_levels
                .all_nodes_support(FeatureLevel::CURRENT),
            has_level
        );
    }
    let mut recovered = [9; 16];
    recovered[..4].copy_from_slice(&CLUSTER_ID[..4]);
    assert_eq!(level_record_key(recovered), level_record_key(CLUSTER_ID));
}

#[test]
fn a_program_below_the_level_of_its_cluster_does_not_open_its_folder() {
    let disk = SimDisk::new();
    let db = options(&disk, 1).open(DIR).unwrap();
    let newer_level = doc! { "level": FeatureLevel::CURRENT.number() as i64 + 1 };
    AdminOp::begin(&db.database().shard)
        .unwrap()
        .commit_system_record(&level_record_key(CLUSTER_ID), &newer_level)
        .unwrap();
    db.close().unwrap();
    let nodes = BTreeMap::from([(1, MemberAddresses::default())]);
    let members = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
    bootstrap::bootstrap_node(Path::new(DIR), &options(&disk, 2), 1, CLUSTER_ID, &members).unwrap();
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
    let configure =
        |name: &str, value| database.configure("events", &[(name.to_owned(), value)], &None);
    let set_hold = |name: &str, filter: Document| {
        let name = name.to_owned();
        let filter = Some(filter.to_object());
        let hold = LegalHold { name, keys: Vec::new(), seqs: Vec::new(), filter, set_at_us: 0 };
        database.eraser().set_hold("events", hold, &None)
    };
    set_hold("plain", doc! { "n": 2 }).unwrap();
    let personal_key_options = CollectionOptions::new().personal_keys(true);
    let erase_options =
        EraseOptions { reason: "asked".to_owned(), in_background: true, ..Default::default() };
    let features: [&dyn Fn() -> Result<()>; 7] = [
        &|| database.create_collection("people", &personal_key_options, &None).map(drop),
        &|| configure("columns", "n".into()).map(drop),
        &|| database.make_provable("events", "by_n", None, &None).map(drop),
        &|| events.create_index("by_actor", &["$actor"], default_index()).map(drop),
        &|| events.create_index("by_words", &["$words"], default_index()).map(drop),
        &|| set_hold("words", doc! { "$words": "bridge" }),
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
            .check_responding_nodes_support(FeatureLevel::Archives, "a recovery")
            .is_err()
    );
    report_levels(&db, CURRENT_LEVEL, ARCHIVES_LEVEL);
    features.iter().for_each(|feature| feature().unwrap());

    // Until all nodes match words in the new way, a hold covers the same records on all of them.
    let set_pattern_hold = || set_hold("pattern", doc! { "n": { "$regex": "a" } });
    assert_eq!(set_pattern_hold().unwrap_err().code(), Code::PreconditionFailed);
    events.insert(("e-2", doc! { "order": 4711 })).unwrap();
    set_hold("number", doc! { "$words": "4711" }).unwrap();
    let protected_count = || database.eraser().held_record_counts("events").unwrap()["number"];
    assert_eq!(protected_count(), 0);
    report_levels(&db, CURRENT_LEVEL, CURRENT_LEVEL);
    assert_eq!(protected_count(), 1);
    set_pattern_hold().unwrap();
}

#[test]
fn expiry_follows_the_hold_rules_of_the_oldest_node_version() {
    let db = bootstrap_leader(&SimDisk::new());
    report_levels(&db, CURRENT_LEVEL, ARCHIVES_LEVEL);
    let options = CollectionOptions::new().set("retain_max_days", 30);
    db.create_collection("events", options).unwrap().insert(doc! { "ok": "True" }).unwrap();
    let name = "case".to_owned();
    let filter = Some(doc! { "ok": true }.to_object());
    let hold = LegalHold { name, keys: Vec::new(), seqs: Vec::new(), filter, set_at_us: 0 };
    db.database().eraser().set_hold("events", hold, &None).unwrap();
    let expiring_and_held = || {
        db.database()
            .eraser()
            .upcoming_expiry("events", 60)
            .map(|it| (it.record_count, it.held_count))
            .unwrap()
    };
    assert_eq!(expiring_and_held(), (1, 0));
    report_levels(&db, CURRENT_LEVEL, CURRENT_LEVEL);
    assert_eq!(expiring_and_held(), (0, 1));
}
