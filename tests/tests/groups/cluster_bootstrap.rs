//! The cluster with which each run begins. Each group has one collection of accounts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::{MemberAddresses, Membership};
use blockdb::internals::shard::commit::admin_op::AdminOp;
use blockdb::internals::shard::state::directory::{DirectoryRecord, GroupRecord};
use blockdb::{CollectionOptions, Result, doc};
use blockdb_tests::simulation::DB_DIR;

use crate::tasks::{CheckResult, lock_ignoring_poison};
use crate::transfers::{ACCOUNTS, COLLECTIONS, INITIAL_BALANCE};
use crate::world::{
    ClusterImage, GROUPS, NODES, SimCluster, error_text, options, replica_nodes_of_group,
};

const START_US: i64 = 1_767_225_600_000_000;

pub fn bootstrapped_image() -> &'static ClusterImage {
    static IMAGE: OnceLock<CheckResult<ClusterImage>> = OnceLock::new();
    IMAGE
        .get_or_init(bootstrap_cluster)
        .as_ref()
        .unwrap_or_else(|error| panic!("founding fails: {error}"))
}

fn bootstrap_cluster() -> CheckResult<ClusterImage> {
    let disk = initial_disk().map_err(error_text)?;
    let disks = NODES.map(|_| disk.clone());
    let initial_image =
        ClusterImage { disks, logs: Default::default(), wall_us: START_US + 1_000_000 };
    let mut image = None;
    SimCluster::run(&initial_image, 0, |world| {
        register_groups(world).map_err(error_text)?;
        world.start_background_tasks()?;
        world.start_mover_tasks();
        for (name, group) in COLLECTIONS.into_iter().zip(GROUPS).skip(1) {
            world.move_collection_to_group(name, group)?;
        }
        world.await_move_cleanup()?;
        image = Some(capture_image(world).map_err(error_text)?);
        Ok(())
    })?;
    Ok(image.expect("the run has succeeded"))
}

/// A disk with all collections in group 0, and with empty further groups. Only Raft needs the number of a node, so all nodes
/// begin with the same files.
fn initial_disk() -> Result<SimDisk> {
    let disk = SimDisk::new();
    let clock = SimClock::new(START_US);
    let db = options(&disk, &clock, 0).open(DB_DIR)?;
    for name in COLLECTIONS {
        let settings = CollectionOptions::new().revisions(true).block_records(5);
        let accounts = db.create_collection(name, settings)?;
        for key in ACCOUNTS {
            accounts.put(key, doc! { "balance": INITIAL_BALANCE, "by": 0 }, None)?;
        }
    }
    db.close()?;
    // `[7; 16]` is the id of the cluster.
    bootstrap::record_initial_feature_level(DB_DIR.as_ref(), &options(&disk, &clock, 3), [7; 16])?;
    let nodes = BTreeMap::from([(1, MemberAddresses::new("1", "")?)]);
    let members = Membership::new(vec![BTreeSet::from([1])], nodes).expect("one voter");
    bootstrap::bootstrap_node(DB_DIR.as_ref(), &options(&disk, &clock, 1), 1, [7; 16], &members)?;
    let group_zero_db = options(&disk, &clock, 2).share_resources().as_member().open(DB_DIR)?;
    group_zero_db.database().finish_opening()?;
    for &group in &GROUPS[1..] {
        let dir = group_zero_db.database().group_dir(group);
        let options = group_zero_db.database().group_options(group)?;
        bootstrap::bootstrap_node(&dir, &options.create(true), 1, [7; 16], &members)?;
    }
    Ok(disk.process_crash_image())
}

fn register_groups(world: &SimCluster) -> Result<()> {
    let group_zero_leader = world.leader(0).expect("group 0 has a leader");
    for &number in &GROUPS[1..] {
        let replicas = replica_nodes_of_group(number).to_vec();
        let group = GroupRecord {
            replication_factor: 2,
            replicas,
            is_bootstrapped: true,
            ..GroupRecord::default()
        };
        DirectoryRecord::Group(number, group)
            .commit(&AdminOp::begin(group_zero_leader.shard())?)?;
    }
    Ok(())
}

/// Stores everything, so that a start has little to replay.
fn capture_image(world: &Arc<SimCluster>) -> Result<ClusterImage> {
    for leader in GROUPS.into_iter().filter_map(|group| world.leader(group)) {
        leader.shard().seal_all()?;
        leader.shard().run_background()?;
    }
    for replica in world.replicas().values() {
        replica.raft_group.apply_committed()?;
        replica.shard().run_background()?;
        replica.shard().make_restart_point()?;
    }
    let disks = lock_ignoring_poison(&world.disks).each_ref().map(SimDisk::process_crash_image);
    let logs = GROUPS.map(|group| world.group_log(group).clone());
    Ok(ClusterImage { disks, logs, wall_us: START_US + 60_000_000 })
}
