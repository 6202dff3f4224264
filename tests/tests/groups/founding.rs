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
use blockdb_tests::simulation::FOLDER;

use crate::tasks::{Checked, locked};
use crate::transfers::{ACCOUNTS, BALANCE, COLLECTIONS};
use crate::world::{GROUPS, Image, NODES, World, nodes_of, options, text};

const START_US: i64 = 1_767_225_600_000_000;

pub fn founded() -> &'static Image {
    static FOUNDED: OnceLock<Checked<Image>> = OnceLock::new();
    FOUNDED.get_or_init(found).as_ref().unwrap_or_else(|what| panic!("founding fails: {what}"))
}

fn found() -> Checked<Image> {
    let disk = first_disk().map_err(text)?;
    let disks = NODES.map(|_| disk.clone());
    let empty = Image { disks, logs: Default::default(), wall_us: START_US + 1_000_000 };
    let mut image = None;
    World::run(&empty, 0, |world| {
        list_groups(world).map_err(text)?;
        world.begin_chores()?;
        world.begin_moving();
        for (name, group) in COLLECTIONS.into_iter().zip(GROUPS).skip(1) {
            world.move_to(name, group)?;
        }
        world.await_cleaning()?;
        image = Some(stored(world).map_err(text)?);
        Ok(())
    })?;
    Ok(image.expect("the run has succeeded"))
}

/// A disk with all collections in group 0, and with empty further groups. Only Raft needs the number of a node, so all nodes
/// begin with the same files.
fn first_disk() -> Result<SimDisk> {
    let disk = SimDisk::new();
    let clock = SimClock::new(START_US);
    let db = options(&disk, &clock, 0).open(FOLDER)?;
    for name in COLLECTIONS {
        let settings = CollectionOptions::new().revisions(true).block_records(5);
        let accounts = db.create_collection(name, settings)?;
        for key in ACCOUNTS {
            accounts.put(key, doc! { "balance": BALANCE, "by": 0 }, None)?;
        }
    }
    db.close()?;
    bootstrap::record_initial_level(FOLDER.as_ref(), &options(&disk, &clock, 3), [7; 16])?;
    let nodes = BTreeMap::from([(1, MemberAddresses::new("1", "")?)]);
    let members = Membership::new(vec![BTreeSet::from([1])], nodes).expect("one voter");
    bootstrap::bootstrap_node(FOLDER.as_ref(), &options(&disk, &clock, 1), 1, [7; 16], &members)?;
    let root = options(&disk, &clock, 2).share_resources().as_member().open(FOLDER)?;
    root.database().finish_opening()?;
    for &group in &GROUPS[1..] {
        let dir = root.database().group_dir(group);
        let options = root.database().group_options(group)?;
        bootstrap::bootstrap_node(&dir, &options.create(true), 1, [7; 16], &members)?;
    }
    Ok(disk.process_crash_image())
}

fn list_groups(world: &World) -> Result<()> {
    let root = world.leader(0).expect("group 0 has a leader");
    for &number in &GROUPS[1..] {
        let replicas = nodes_of(number).to_vec();
        let group = GroupRecord { wanted: 2, replicas, is_founded: true, ..GroupRecord::default() };
        DirectoryRecord::Group(number, group).commit(&AdminOp::begin(root.shard())?)?;
    }
    Ok(())
}

/// Stores everything, so that a start has little to replay.
fn stored(world: &Arc<World>) -> Result<Image> {
    for leader in GROUPS.into_iter().filter_map(|group| world.leader(group)) {
        leader.shard().seal_all()?;
        leader.shard().run_background()?;
    }
    for replica in world.replicas().values() {
        replica.member.apply()?;
        replica.shard().run_background()?;
        replica.shard().make_restart_point()?;
    }
    let disks = locked(&world.disks).each_ref().map(SimDisk::process_crash_image);
    let logs = GROUPS.map(|group| world.log(group).clone());
    Ok(Image { disks, logs, wall_us: START_US + 60_000_000 })
}
