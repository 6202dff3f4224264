//! The feature level of a cluster, which says which formats its nodes may write.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::simulated::SimDisk;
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
use crate::{CollectionOptions, Db, Options, doc};

const DIR: &str = "/db";
const CLUSTER_ID: [u8; 16] = [7; 16];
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
    // A stopped node may return with another program, so its last response does not count.
    report_levels(&db, CURRENT_LEVEL, None);
    report_levels(&db, None, CURRENT_LEVEL);
    assert_eq!(levels.cluster_level(), 0);

    // A later program does not raise the level above that of this one.
    report_levels(&db, Some(99), Some(99));
    assert!(levels.upgrade_problems(&[1, 2, 3].into()).is_empty());
    report_levels(&db, Some(1), Some(1));
    assert_eq!(levels.cluster_level(), FeatureLevel::CURRENT.number());
    assert_eq!(levels.upgrade_problems(&[1, 2, 3].into()).len(), 2);
    assert!(restart(&db, &disk).unwrap().database().has_current_feature_level());
}

#[test]
fn a_cluster_with_a_lower_record_or_none_has_all_features_before_its_level_rises() {
    for recorded_level in [None, Some(2)] {
        let db = bootstrap_leader(&SimDisk::new());
        report_levels(&db, recorded_level, recorded_level);
        assert!(!db.database().has_current_feature_level());
        let options = CollectionOptions::new().personal_keys(true).set("columns", "n");
        let people = db.create_collection("people", options).unwrap();
        people.create_index("by_words", &["$words"], Default::default()).unwrap();
        report_levels(&db, CURRENT_LEVEL, CURRENT_LEVEL);
        assert!(db.database().has_current_feature_level());
    }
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
        assert_eq!(bootstrap_leader(&disk).database().has_current_feature_level(), has_level);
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
