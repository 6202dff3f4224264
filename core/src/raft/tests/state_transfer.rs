//! Copies of the ledgers of another node: when a node deletes its data, the log afterwards, and data that must not be
//! lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::*;
use crate::collection::CollectionId;
use crate::database::Options;
use crate::database::recovery::SHARD_NUMBER;
use crate::disk::FileAccess;
use crate::disk::simulated::CrashMode;
use crate::host::Host;
use crate::host::locks::Mutex;
use crate::host::simulated::SimClock;
use crate::raft::log::encoding::membership_to_bytes;
use crate::raft::membership::{bootstrap, quorum_loss};
use crate::raft::state_transfer::copy_receiver::{ReceivingFolder, reset_log_after};
use crate::raft::{MemberAddresses, Membership, MissingEntries};
use crate::shard::epoch::WriteEpoch;
use crate::shard::member::{self, EncodedMembership, ReplicaIdentity};
use crate::shard::restart_point::RestartPoint;

/// Returns options for a database on `disk`.
fn options_on(disk: &SimDisk) -> Options {
    Options::new().host(Host::simulated(Arc::new(disk.clone()), SimClock::new(0), 1))
}

/// Writes the restart point of node 1 in a cluster of two.
fn write_node_restart_point(disk: &SimDisk, dir: &Path) {
    let member_entry = |node_id: u64| {
        (
            node_id,
            MemberAddresses::new(format!("peer-{node_id}"), format!("client-{node_id}")).unwrap(),
        )
    };
    let nodes = BTreeMap::from([1, 2].map(member_entry));
    let members = Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap();
    let bytes = membership_to_bytes(&members).unwrap().into();
    let member = member::MemberState {
        identity: ReplicaIdentity { cluster_id: [7; 16], node_id: 1 },
        term: 1,
        epoch: WriteEpoch::default(),
        membership: EncodedMembership { bytes, ..EncodedMembership::default() },
        min_readable_index: 5,
    };
    let restart_point = RestartPoint { member_state: Some(member), ..RestartPoint::default() };
    disk.write_file(
        RestartPoint::path(dir, SHARD_NUMBER),
        restart_point.encode(CollectionId(DATABASE_ID), SHARD_NUMBER),
    );
}

/// Entries that a node with an empty log lacks.
fn missing_entries() -> MissingEntries {
    MissingEntries { leader_vote: Vote::new_committed(4, 2), last_purged: log_id(3, 50) }
}

#[test]
fn a_database_is_kept_after_an_earlier_attempt_to_join_a_cluster() {
    let disk = new_sim_disk();
    let dir = Path::new("db");
    let options = options_on(&disk);
    // No node answered, so nothing was copied.
    drop(ReceivingFolder::for_empty_node(dir, &options).unwrap().begin_copy().unwrap());
    options.open_database(dir).unwrap().close().unwrap();
    assert!(ReceivingFolder::for_empty_node(dir, &options).is_err());
    options.create(false).open_database(dir).unwrap().close().unwrap();
}

#[test]
fn existing_data_is_never_deleted_to_make_a_node() {
    let disk = new_sim_disk();
    let options = options_on(&disk);
    let [first, second, third] = ["1", "2", "3"].map(Path::new);
    options.open_database(second).unwrap().close().unwrap();
    let nodes = [first, second].map(|dir| (dir.to_owned(), MemberAddresses::default()));
    assert!(bootstrap::bootstrap_cluster(&options, &nodes).is_err());
    options.open_database(second).unwrap().close().unwrap();
    // Without its restart point the database is damaged, not empty.
    disk.unlink(&RestartPoint::path(second, SHARD_NUMBER)).unwrap();
    assert!(ReceivingFolder::for_empty_node(second, &options).is_err());
    assert!(!disk.list(&second.join("log")).unwrap().is_empty());
    // A copy would empty this folder, which belongs to another program.
    disk.write_file(third.join("log/other.txt"), b"a line");
    let error = ReceivingFolder::for_empty_node(third, &options).unwrap_err();
    assert!(error.detail().contains("other.txt"), "{error}");
}

#[test]
fn a_copy_keeps_the_token_of_the_administrator() {
    let disk = new_sim_disk();
    let dir = Path::new("db");
    let files = ["admin.token", "keys/old.key"].map(|name| dir.join("global_metadata").join(name));
    write_node_restart_point(&disk, dir);
    files.iter().for_each(|file| disk.write_file(file, b"a secret"));
    let folder =
        ReceivingFolder::for_stopped_node(dir, &options_on(&disk), Some(&missing_entries()))
            .unwrap()
            .unwrap();
    drop(folder.begin_copy().unwrap());
    assert_eq!(files.map(|file| disk.open(&file, FileAccess::Read).is_ok()), [true, false]);
}

#[test]
fn a_power_loss_while_data_is_deleted_never_leaves_a_restart_point_without_ledgers() {
    let disk = new_sim_disk();
    let dir = Path::new("db");
    let restart_path = RestartPoint::path(dir, SHARD_NUMBER);
    let ledger = dir.join("collections/col_1/blockchain_000001.dat");
    write_node_restart_point(&disk, dir);
    disk.write_file(&ledger, b"a block");
    let folder =
        ReceivingFolder::for_stopped_node(dir, &options_on(&disk), Some(&missing_entries()))
            .unwrap()
            .unwrap();
    let images = Arc::new(Mutex::new(Vec::<SimDisk>::new()));
    let observed_images = images.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        let seeds = op.index * 50..(op.index + 1) * 50;
        observed_images
            .lock()
            .extend(seeds.map(|seed| disk.crash_image(CrashMode::LostDirEntries, seed)));
    })));
    drop(folder.begin_copy().unwrap());
    disk.set_observer(None);
    for image in images.lock().iter() {
        let exists = |path: &Path| image.open(path, FileAccess::Read).is_ok();
        assert!(exists(&ledger) || !exists(&restart_path));
    }
}

#[test]
fn the_folder_of_a_node_that_copies_data_does_not_become_another_database() {
    let disk = new_sim_disk();
    let dir = Path::new("db");
    write_node_restart_point(&disk, dir);
    let path = RestartPoint::path(dir, SHARD_NUMBER);
    let options = options_on(&disk);
    let folder = ReceivingFolder::for_stopped_node(dir, &options, Some(&missing_entries()))
        .unwrap()
        .unwrap();
    drop(folder.begin_copy().unwrap());
    drop(folder);
    assert!(options.open_database(dir).is_err());
    assert!(disk.open(&path, FileAccess::Read).is_err(), "a new database");
}

#[test]
fn a_node_keeps_its_vote_and_refuses_a_copy_without_its_entries() {
    let disk = new_sim_disk();
    let dir = Path::new("db");
    let options = options_on(&disk);
    let raft_options = RaftLogOptions::new(Arc::new(disk), dir.join("raft"), DATABASE_ID);
    let log = open_log(&raft_options);
    let mut store = log.store().unwrap();
    append(&mut store, vec![blank_entry(1, 1), blank_entry(1, 2)]).unwrap();
    save_vote(&mut store, Vote::new(4, 2)).unwrap();
    drop(store);
    log.close().unwrap();

    assert!(reset_log_after(&options, dir, CollectionId(DATABASE_ID), log_id(1, 1)).is_err());
    reset_log_after(&options, dir, CollectionId(DATABASE_ID), log_id(3, 50)).unwrap();

    let log = open_log(&raft_options);
    let store = log.store().unwrap();
    assert_eq!(store.last_log_id(), Some(log_id(3, 50)));
    let vote = poll_ready_now(RaftLogReader::<TypeConfig>::read_vote(&mut store.reader())).unwrap();
    assert_eq!(vote, Some(Vote::new(4, 2)));
}

#[test]
fn a_node_keeps_its_data_if_the_request_of_a_leader_is_outdated() {
    let disk = new_sim_disk();
    let dir = Path::new("db");
    let options = options_on(&disk);
    write_node_restart_point(&disk, dir);
    let log = open_log(&RaftLogOptions::new(Arc::new(disk.clone()), dir.join("raft"), DATABASE_ID));
    let mut store = log.store().unwrap();
    append(&mut store, vec![blank_entry(1, 1), blank_entry(1, 2), blank_entry(2, 3)]).unwrap();
    save_vote(&mut store, Vote::new(4, 2)).unwrap();
    drop(store);
    log.close().unwrap();
    let needs_copy = |leader_vote: Vote, last_purged: LogId| {
        let missing = MissingEntries { leader_vote, last_purged };
        ReceivingFolder::for_stopped_node(dir, &options, Some(&missing)).unwrap().is_some()
    };

    let earlier_leader = Vote::new_committed(3, 1);
    let current_leader = Vote::new_committed(4, 1);
    assert!(
        !needs_copy(earlier_leader, log_id(3, 50)),
        "the node has voted since this leader was elected"
    );
    assert!(
        !needs_copy(current_leader, log_id(1, 2)) && !needs_copy(current_leader, log_id(2, 3)),
        "the node has the entry"
    );
    assert!(needs_copy(current_leader, log_id(3, 3)), "the node has another entry in this place");
    assert!(needs_copy(current_leader, log_id(3, 50)));

    // After the copy, the node has all entries up to this one.
    reset_log_after(&options, dir, CollectionId(DATABASE_ID), log_id(3, 50)).unwrap();
    assert!(
        !needs_copy(current_leader, log_id(3, 50)) && !needs_copy(current_leader, log_id(2, 20))
    );
}

/// Raft keeps entries that are to be deleted while a slow node receives them, but does not send them to other nodes.
/// If the leader asked such a node for an earlier entry, it would repeat the request without a pause.
#[test]
fn entries_that_are_to_be_deleted_count_as_deleted() {
    let log = open_log(&log_options(Arc::new(new_sim_disk())));
    let mut store = log.store().unwrap();
    append(&mut store, (1..=9).map(|index| blank_entry(1, index)).collect()).unwrap();
    purge(&mut store, log_id(1, 2)).unwrap();
    let reader = store.reader();
    assert_eq!(reader.last_purged_or_scheduled(), Some(log_id(1, 2)));
    log.schedule_purge(5);
    assert_eq!(reader.last_purged_or_scheduled(), Some(log_id(1, 5)));
    for last in [5, 9] {
        purge(&mut store, log_id(1, last)).unwrap();
        assert_eq!(reader.last_purged_or_scheduled(), Some(log_id(1, last)));
    }
}

#[test]
fn a_cluster_does_not_continue_with_incomplete_data() {
    let disk = new_sim_disk();
    let dir = Path::new("db");
    let options = options_on(&disk);
    // The first folder is that of a new node, the second that of a node that replaces its data.
    for _ in 0..2 {
        let folder = match disk.open(&RestartPoint::path(dir, SHARD_NUMBER), FileAccess::Read) {
            Ok(_) => ReceivingFolder::for_stopped_node(dir, &options, Some(&missing_entries()))
                .unwrap()
                .unwrap(),
            Err(_) => ReceivingFolder::for_empty_node(dir, &options).unwrap(),
        };
        drop(folder.begin_copy().unwrap());
        drop(folder);
        for error in [
            quorum_loss::log_end(dir, &options).unwrap_err(),
            quorum_loss::force_new_cluster(dir, &options, None).unwrap_err(),
        ] {
            assert!(error.detail().contains("incomplete data"), "{error}");
        }
        write_node_restart_point(&disk, dir);
    }
    quorum_loss::log_end(dir, &options).unwrap();
}
