//! Turns the folder of a single database into a node of a cluster. No data is copied. The database is closed, an empty
//! Raft log that continues after its last entry is created, and then the restart point is replaced. If a crash happens
//! before the last step, the single database is unchanged.
//!
//! The Raft log has its own folder. The log of the single database stays closed, so no reader has to distinguish
//! entries of both kinds.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::retirement::RetirementReason;
use crate::collection::CollectionId;
use crate::database::folder_lock::{SERVER_LOCK_FILE, make_private_folder};
use crate::database::{Database, Options, recovery};
use crate::disk::encryption::folder_keys::ENCRYPTION_KEY_FILES;
use crate::disk::reserve::{RESERVE_DIR, SINGLE_RESERVE_FILE};
use crate::disk::{FileAccess, Vfs};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::raft::log::encoding::{membership_from_bytes, membership_to_bytes};
use crate::raft::log::raft_log::{RaftLog, RaftLogOptions};
use crate::raft::state_transfer::copy_receiver::{
    read_copy_marker, remove_contents, reset_log_after,
};
use crate::raft::types::{LogId, MemberAddresses, Membership, NodeId};
use crate::shard::environment::feature_level::FeatureLevels;
use crate::shard::epoch::WriteEpoch;
use crate::shard::member::{self, EncodedMembership, RaftPosition, ReplicaIdentity};
use crate::shard::restart_point::RestartPoint;
use crate::sorting::SizeOptimizedSort;

const COPY_BUFFER_BYTES: usize = 1 << 20;
/// The cache of the newest log entries uses at most the memory budget divided by this number.
const CACHE_BUDGET_DIVISOR: usize = 16;

/// Returns the folder of the Raft log. `dir` is the folder of the database.
pub fn log_folder(dir: &Path) -> PathBuf {
    dir.join("raft")
}

/// Returns the state of the node in `dir`, or `None` if there is no node. A node whose process ended during a copy has
/// the state from before the copy.
fn load_node_state(options: &Options, dir: &Path) -> Result<Option<member::MemberState>> {
    let vfs = &*options.host.vfs;
    let stored_restart_point = match RestartPoint::load(vfs, dir, recovery::SHARD_NUMBER)? {
        Some(stored_restart_point) => Some(stored_restart_point),
        None => read_copy_marker(vfs, dir)?,
    };
    Ok(stored_restart_point.and_then(|(_, restart_point)| restart_point.member_state))
}

/// Whether the folder contains a node of a cluster.
pub fn is_cluster_folder(options: &Options, dir: &Path) -> Result<bool> {
    load_node_state(options, dir).map(|node| node.is_some())
}

/// Returns the address at which clients reach the node in `dir`, as stored in its membership.
pub fn client_address(options: &Options, dir: &Path) -> Result<String> {
    let member = load_node_state(options, dir)?;
    let member = member.ok_or_else(|| Error::invalid("the database belongs to no cluster"))?;
    let members = membership_from_bytes(&member.membership.bytes)?;
    let local_member = members.get_node(&member.identity.node_id);
    Ok(local_member
        .map(|local_member| local_member.client_address().to_owned())
        .unwrap_or_default())
}

/// Returns the identity of the node in `dir`, and the addresses at which clients reach the other members.
pub fn identity_and_peer_client_addresses(
    options: &Options,
    dir: &Path,
) -> Result<(ReplicaIdentity, Vec<String>)> {
    let member = load_node_state(options, dir)?;
    let member = member.ok_or_else(|| Error::invalid("the database belongs to no cluster"))?;
    let members = membership_from_bytes(&member.membership.bytes)?;
    let others = members.nodes().filter(|(node_id, _)| **node_id != member.identity.node_id);
    let addresses = others.map(|(_, other)| other.client_address().to_owned());
    Ok((member.identity, addresses.filter(|address| !address.is_empty()).collect()))
}

/// Returns the members of the cluster that the node in `dir` knows, in the order of their numbers.
pub fn member_addresses(options: &Options, dir: &Path) -> Result<Vec<MemberAddresses>> {
    let member = load_node_state(options, dir)?;
    let member = member.ok_or_else(|| Error::invalid("the database belongs to no cluster"))?;
    let members = membership_from_bytes(&member.membership.bytes)?;
    Ok(members.nodes().map(|(_, member)| member.clone()).collect())
}

/// Whether the stopped node in `dir` knows that a newer cluster continues its database.
pub fn is_superseded(options: &Options, dir: &Path) -> Result<bool> {
    Ok(RetirementReason::load(&*options.host.vfs, dir)? == Some(RetirementReason::Superseded))
}

/// Records in the database in `dir` that all nodes of the new cluster `cluster_id` have the feature level of
/// this program, so they can read all its formats. Without this step before the database is copied for them,
/// the cluster finds it out when all of them run.
pub fn record_initial_feature_level(
    dir: &Path,
    options: &Options,
    cluster_id: [u8; 16],
) -> Result<()> {
    let database = Database::open(dir, options)?;
    FeatureLevels::record_at_bootstrap(&database.shard, cluster_id)?;
    database.close_with_all_ledgers_synced()
}

/// Makes the database in `dir` node `node_id` of a new group with these members. If several nodes are created together,
/// each must have a copy of the same database, which must have been closed before it was copied.
pub fn bootstrap_node(
    dir: &Path,
    options: &Options,
    node_id: NodeId,
    cluster_id: [u8; 16],
    members: &Membership,
) -> Result<()> {
    let vfs = &*options.host.vfs;
    // Opening and closing completes pending replays, signatures and restores.
    Database::open(dir, options)?.close_with_all_ledgers_synced()?;
    let _lock = recovery::acquire_folder_lock(vfs, dir, false)?;
    let (database_id, mut restart_point) = RestartPoint::load(vfs, dir, recovery::SHARD_NUMBER)?
        .ok_or_else(|| Error::new(Code::NotFound, "the database was deleted meanwhile"))?;
    if !restart_point.clean_shutdown {
        return Err(Error::new(Code::Locked, "another process has opened the database meanwhile"));
    }
    if !restart_point.other_groups.is_empty() {
        let detail = "a database with several groups cannot become a node of a cluster";
        return Err(Error::new(Code::Unsupported, detail));
    }
    let bytes = membership_to_bytes(members)?.into();
    let position = RaftPosition { term: 0, index: restart_point.applied_index };
    // The log may be that of an earlier attempt, or of an earlier cluster.
    remove_contents(vfs, &log_folder(dir))?;
    reset_log_after(
        options,
        dir,
        database_id,
        LogId::new_term_index(position.term, position.index),
    )?;
    restart_point.member_state = Some(member::MemberState {
        identity: ReplicaIdentity { cluster_id, node_id },
        term: position.term,
        epoch: WriteEpoch::default(),
        membership: EncodedMembership { position, bytes },
        min_readable_index: restart_point.applied_index,
    });
    restart_point.store(vfs, dir, database_id, recovery::SHARD_NUMBER)
}

/// Opens the Raft log of a node whose database is open.
pub fn open_log(database: &Database) -> Result<RaftLog> {
    RaftLog::open(&log_options(database)).map(|(log, _)| log)
}

/// Returns the location and the sizes of the Raft log of `database`.
fn log_options(database: &Database) -> RaftLogOptions {
    let env = &database.shard.env;
    let dir = log_folder(&env.dir);
    let segment_bytes = env.tuning.log_segment_bytes;
    let options = RaftLogOptions::new(env.host.vfs.clone(), dir, env.system_collection_id.0);
    let cache_bytes =
        options.cache_bytes.min(env.tuning.memory_bytes as usize / CACHE_BUDGET_DIVISOR);
    // A node can have many groups.
    let cache_bytes =
        // The two ids are equal only in group 0.
        if env.root_database_id == env.system_collection_id { cache_bytes } else { cache_bytes / 4 };
    let group = env.group_id;
    let env = Some(env.clone());
    RaftLogOptions { group_number: group, segment_bytes, cache_bytes, env, ..options }
}

/// Opens the Raft log of a stopped node, or creates it. The caller must hold the lock of the folder `dir`.
pub(in crate::raft) fn open_stopped_log(
    options: &Options,
    dir: &Path,
    database_id: CollectionId,
) -> Result<RaftLog> {
    let log_options = RaftLogOptions::new(options.host.vfs.clone(), log_folder(dir), database_id.0);
    let segment_bytes = options.tuning.log_segment_bytes;
    let log_options =
        RaftLogOptions { group_number: options.group_id, segment_bytes, ..log_options };
    RaftLog::open(&log_options).map(|(log, _)| log)
}

/// Creates a cluster of several nodes at once. Each gets a copy of the database in the first folder, which is created
/// if it does not exist. The other folders must be empty or missing, so that no data is ever overwritten.
pub fn bootstrap_cluster(options: &Options, nodes: &[(PathBuf, MemberAddresses)]) -> Result<()> {
    let vfs = &*options.host.vfs;
    let Some(((first_dir, _), others)) = nodes.split_first() else {
        return Err(Error::invalid("a cluster needs at least one node"));
    };
    for (dir, _) in others {
        if vfs.list(dir).is_ok_and(|entries| !entries.is_empty()) {
            return Err(Error::invalid(format!(
                "{} is not empty, and a new cluster needs empty folders for its other nodes; if an earlier \
                 attempt was interrupted, delete it",
                dir.display()
            )));
        }
    }
    let cluster_id: [u8; 16] = options.host.random.random_bytes();
    record_initial_feature_level(first_dir, options, cluster_id)?;
    for (dir, _) in others {
        copy_folder(vfs, first_dir, dir)?;
    }
    let numbered_nodes = || (1..).zip(nodes);
    let members: BTreeMap<NodeId, MemberAddresses> =
        numbered_nodes().map(|(node_id, (_, member))| (node_id, member.clone())).collect();
    let voters = members.keys().copied().collect();
    let members = Membership::new(vec![voters], members)
        .map_err(|error| Error::invalid(format!("invalid cluster members: {error}")))?;
    let mut end_states = Vec::new();
    for (node_id, (dir, _)) in numbered_nodes().collect::<Vec<_>>().into_iter().rev() {
        bootstrap_node(dir, options, node_id, cluster_id, &members)?;
        let (_, restart_point) = RestartPoint::load(vfs, dir, recovery::SHARD_NUMBER)?
            .ok_or_else(|| Error::new(Code::NotFound, "the database was deleted meanwhile"))?;
        end_states.push((restart_point.applied_index, restart_point.ledger_positions));
    }
    if end_states.iter().all(|end| *end == end_states[0]) {
        Ok(())
    } else {
        Err(Error::new(Code::Internal, "the copies of the database differ"))
    }
}

fn copy_folder(vfs: &dyn Vfs, from: &Path, to: &Path) -> Result<()> {
    make_private_folder(vfs, to)?;
    let mut entries = vfs.list(from).during("copy", from)?;
    // With the keys of the folder, its other files are encrypted when they are written.
    entries.size_optimized_sort_by_key(|entry| !ENCRYPTION_KEY_FILES.contains(&&*entry.name));
    for entry in entries {
        if ["LOCK", SERVER_LOCK_FILE, "SOCKET", RESERVE_DIR, SINGLE_RESERVE_FILE]
            .contains(&&*entry.name)
        {
            continue;
        }
        let (from, to) = (from.join(&entry.name), to.join(&entry.name));
        if entry.is_dir {
            copy_folder(vfs, &from, &to)?;
        } else {
            copy_file(vfs, &from, &to).during("copy", &from)?;
        }
    }
    vfs.sync_dir(to).during("copy", from)
}

fn copy_file(vfs: &dyn Vfs, from: &Path, to: &Path) -> std::io::Result<()> {
    let source = vfs.open(from, FileAccess::Read)?;
    let is_private = vfs.is_private(from)?.unwrap_or(false);
    let target = vfs.create(to, is_private)?;
    let mut bytes = vec![0; COPY_BUFFER_BYTES];
    let mut offset = 0;
    loop {
        let count = source.read_at(&mut bytes, offset)?;
        if count == 0 {
            return target.sync_data();
        }
        target.write_all_at(&bytes[..count], offset)?;
        offset += count as u64;
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::Tuning;

    #[test]
    fn the_cache_of_the_raft_log_takes_at_most_a_sixteenth_of_the_memory_budget() {
        // A large budget does not raise the cache above its default size.
        for (memory_mb, cache_mb) in [(64, 4), (1024, 16)] {
            let folder = tempfile::tempdir().unwrap();
            let options = Options::new().tuning(Tuning::for_memory(memory_mb << 20));
            let db = options.open(folder.path()).unwrap();
            assert_eq!(log_options(db.database()).cache_bytes, cache_mb << 20, "{memory_mb} MiB");
            db.close().unwrap();
        }
    }
}
