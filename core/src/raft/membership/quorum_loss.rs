//! Lets one node continue alone after more than half of the voters are permanently lost.
//!
//! Normally only a majority can change the members. So this module writes the change directly to the log of the
//! stopped node (`offline_replica.rs`): an entry that names this node as the only voter. After its next start the node
//! elects itself. Writes that only the lost nodes had stored are lost, so all logs get new origins
//! (`shard/log_generation/forced_recovery.rs`). The cluster gets a new id, so that lost nodes that return are rejected.
//!
//! This concerns group 0. The best replica of a further group can be on any remaining node. So these nodes rejoin with
//! their replicas, and the groups wait until an operator recovers them (`multi_raft/recovery`).
//!
//! The new id also shows which cluster it continues. So old nodes that start again with their old folders see that
//! their database has a newer cluster, and stop (`peer/rejoin_request.rs`). An id has 4 random bytes that stay the
//! same, the number of the recovery (u16, big-endian, from a random start), and 10 new random bytes. The nodes
//! recognise each other by the id, so a node that only knows the earlier one must not be able to guess it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::add_node::reserve_node_id;
use super::bootstrap::{is_cluster_folder, open_stopped_log};
use super::offline_replica::OfflineReplica;
use super::retirement::{KEEP_FOLDER_ADVICE, RetirementReason};
use crate::collection::CollectionId;
use crate::database::{Database, Options, group_dir, recovery};
use crate::erasure::erasure_file::{AppliedErasures, ErasureFile};
use crate::error::{Code, Error, Result};
use crate::proof::Positions;
use crate::raft::log::encoding::membership_from_bytes;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::state_transfer::copy_receiver::{read_copy_marker, reset_to_new_node};
use crate::raft::types::{LogId, MemberAddresses, Membership, NodeId};
use crate::shard::log_generation::forced_recovery::begin_new_generation;
use crate::shard::log_generation::next_generation;
use crate::shard::member::{self, ReplicaIdentity};
use crate::shard::placement::registration::mark_groups_awaiting_recovery;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::directory::ShardDirectory;

/// End of a stopped node's log. Among several nodes, the greatest value belongs to the node with the most complete
/// log: it has the highest term, and among equal terms the highest entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftLogEnd {
    /// Term of the last entry.
    pub term: u64,
    /// Index of the last entry.
    pub index: u64,
    /// Number of the node.
    pub node: NodeId,
}

/// Returns the id of a cluster that continues the cluster `earlier`.
pub(in crate::raft) fn next_cluster_id(earlier: [u8; 16], random: [u8; 10]) -> [u8; 16] {
    let mut next = earlier;
    next[4..6].copy_from_slice(&recovery_counter(earlier).wrapping_add(1).to_be_bytes());
    next[6..].copy_from_slice(&random);
    next
}

/// Whether the cluster `newer` continues the cluster `earlier`, possibly with others between them.
pub fn is_successor_cluster(newer: [u8; 16], earlier: [u8; 16]) -> bool {
    // The number can overflow, so only the distance counts (RFC 1982).
    let distance = recovery_counter(newer).wrapping_sub(recovery_counter(earlier));
    newer[..4] == earlier[..4] && (1..1 << 15).contains(&distance)
}

fn recovery_counter(cluster_id: [u8; 16]) -> u16 {
    u16::from_be_bytes([cluster_id[4], cluster_id[5]])
}

/// Returns the end of the log of the stopped node in `dir`.
pub fn log_end(dir: &Path, options: &Options) -> Result<RaftLogEnd> {
    let _lock = recovery::acquire_folder_lock(&*options.host.vfs, dir, false)?;
    let (database_id, restart_point) = load_restart_point(dir, options)?;
    let (log, last) = open_log(dir, options, database_id, &restart_point)?;
    log.close()?;
    Ok(to_log_end(&restart_point, last))
}

/// Returns the ends of the logs of all groups other than group 0 on the stopped node in `dir`. A group has none
/// if the node has no complete replica of it.
pub fn group_log_ends(dir: &Path, options: &Options) -> Result<BTreeMap<u32, Option<RaftLogEnd>>> {
    let _lock = recovery::acquire_folder_lock(&*options.host.vfs, dir, false)?;
    let group_and_log_end = |group: u32| {
        let dir = group_dir(dir, group);
        let options = options.clone().group_number(group);
        let (database_id, restart_point) = match load_restart_point(&dir, &options) {
            Err(error) if matches!(error.code(), Code::InvalidArgument | Code::NotFound) => {
                return Ok((group, None));
            }
            loaded => loaded?,
        };
        let (log, last) = open_log(&dir, &options, database_id, &restart_point)?;
        log.close()?;
        Ok((group, Some(to_log_end(&restart_point, last))))
    };
    load_restart_point(dir, options)?
        .1
        .other_groups
        .iter()
        .copied()
        .map(group_and_log_end)
        .collect()
}

/// Makes the stopped node in `dir` the only voter of group 0, in a new cluster. `erasures` is a file of erasures,
/// whose records it erases again.
pub fn force_new_cluster(
    dir: &Path,
    options: &Options,
    erasures: Option<&str>,
) -> Result<AppliedErasures> {
    // A wrong file must change nothing.
    let erasures = read_erasures(dir, options, erasures)?;
    let end = log_end(dir, options)?;
    let old_members = assign_new_cluster_id(dir, options)?;
    let addresses = old_members
        .get_node(&end.node)
        .cloned()
        .ok_or_else(|| removed_node_error(end.node, dir))?;
    OfflineReplica::open_and_modify(dir, options, |replica| {
        let database = &replica.database;
        let state = replica.database.shard.snapshot();
        // The directory records the further groups and which collections they have.
        let directory = state.group_directory.clone().unwrap_or_default();
        let used_generations =
            state.collections.values().map(|view| view.descriptor.log_generation());
        let now_us = options.host.clock.wall_us();
        let generation = next_generation(used_generations.chain(directory.generations()), now_us);
        let applied_erasures =
            begin_generation_with_erasures(database, generation, &directory, erasures.as_ref())?;
        mark_groups_awaiting_recovery(&database.shard, generation)?;
        // The ids of the old replicas contain these numbers.
        for (node_id, member) in old_members.nodes() {
            reserve_node_id(database, *node_id, member.clone())?;
        }
        RetirementReason::remove(&*options.host.vfs, dir)?;
        // The members come last. After a crash before them, the node cannot lead, and the command can be repeated.
        replica
            .set_members(single_voter_membership(end.node, addresses)?)
            .map(|()| applied_erasures)
    })
}

/// Parses a file of erasures for the stopped node in `dir`.
fn read_erasures(dir: &Path, options: &Options, text: Option<&str>) -> Result<Option<ErasureFile>> {
    text.map(|text| ErasureFile::for_recovery(text, load_restart_point(dir, options)?.0))
        .transpose()
}

/// Begins the log generation `generation`, and repeats the `erasures` that the replica has missed.
fn begin_generation_with_erasures(
    database: &Database,
    generation: u64,
    directory: &ShardDirectory,
    erasures: Option<&ErasureFile>,
) -> Result<AppliedErasures> {
    let mut applied_erasures = AppliedErasures::default();
    begin_new_generation(&database.shard, generation, directory, &mut |view| match erasures {
        Some(file) => file.missed_erasures(view, &mut applied_erasures),
        None => Ok(Positions::default()),
    })?;
    Ok(applied_erasures)
}

/// Gives the stopped node in `dir` the id of a new cluster, so that the old nodes refuse its new entries. Returns the
/// old members.
fn assign_new_cluster_id(dir: &Path, options: &Options) -> Result<Membership> {
    let vfs = &*options.host.vfs;
    let _lock = recovery::acquire_folder_lock(vfs, dir, false)?;
    let (database_id, mut restart_point) = load_restart_point(dir, options)?;
    let member_state = restart_point.member_state.as_mut().ok_or_else(no_cluster_error)?;
    let members = membership_from_bytes(&member_state.membership.bytes)?;
    if members.get_node(&member_state.identity.node_id).is_none() {
        return Err(removed_node_error(member_state.identity.node_id, dir));
    }
    member_state.identity.cluster_id =
        next_cluster_id(member_state.identity.cluster_id, options.host.random.random_bytes());
    restart_point.store(vfs, dir, database_id, recovery::SHARD_NUMBER)?;
    Ok(members)
}

/// Prepares the folder of a stopped node for joining the cluster that continues its own. It gives up its replica of
/// group 0, and keeps those of further groups.
pub fn prepare_to_rejoin(dir: &Path, options: &Options) -> Result<()> {
    let vfs = &*options.host.vfs;
    let _lock = recovery::acquire_folder_lock(vfs, dir, false)?;
    if !is_cluster_folder(options, dir)? {
        return Err(no_cluster_error());
    }
    RetirementReason::remove(vfs, dir)?;
    reset_to_new_node(options, dir)
}

/// Runs `read` on the stopped replica in `dir`, with all entries of its log. The replica must have left its group.
pub fn read_replica<T>(
    dir: &Path,
    options: &Options,
    read: impl FnOnce(&Database) -> T,
) -> Result<T> {
    OfflineReplica::open_and_read(dir, options, |replica| Ok(read(&replica.database)))
}

/// Returns the end of the log of the stopped replica in `dir`, even if it has left its group. `None` if it has no
/// complete data.
pub fn replica_log_end(dir: &Path, options: &Options) -> Result<Option<RaftLogEnd>> {
    let vfs = &*options.host.vfs;
    let load = || RestartPoint::load(vfs, dir, recovery::SHARD_NUMBER);
    if load()?.is_none() {
        return Ok(None);
    }
    // A replica that has just stopped may still be closing, which also changes its restart point.
    let _lock = recovery::wait_for_lock(dir, &options.clone().create(false).wait_ms(10_000))?;
    let Some((database_id, restart_point)) = load()? else { return Ok(None) };
    let (log, last) = open_log(dir, options, database_id, &restart_point)?;
    log.close()?;
    Ok(Some(to_log_end(&restart_point, last)))
}

/// Makes the stopped replica of a further group in `dir` its only voter, with the identity `successor` and the
/// addresses `addresses`. Its logs get the number `generation`. `erasures` is a file of erasures, whose records it
/// erases again.
pub fn force_sole_voter(
    dir: &Path,
    options: &Options,
    (successor, addresses): (ReplicaIdentity, MemberAddresses),
    generation: u64,
    directory: &ShardDirectory,
    erasures: Option<&str>,
) -> Result<AppliedErasures> {
    let applied_erasures = OfflineReplica::open_and_modify(dir, options, |replica| {
        let root_id = replica.database.shard.env.root_database_id;
        let erasures = erasures.map(|text| ErasureFile::for_recovery(text, root_id)).transpose()?;
        replica.set_members(single_voter_membership(successor.node_id, addresses)?)?;
        begin_generation_with_erasures(&replica.database, generation, directory, erasures.as_ref())
    })?;
    let vfs = &*options.host.vfs;
    let _lock = recovery::acquire_folder_lock(vfs, dir, false)?;
    let (database_id, mut restart_point) =
        RestartPoint::load(vfs, dir, recovery::SHARD_NUMBER)?.ok_or_else(no_cluster_error)?;
    RetirementReason::remove(vfs, dir)?;
    // The identity comes last. After a crash before it, all of this is repeated.
    restart_point.member_state.as_mut().ok_or_else(no_cluster_error)?.identity = successor;
    restart_point.store(vfs, dir, database_id, recovery::SHARD_NUMBER).map(|()| applied_erasures)
}

/// The error for the folder of a removed node. The cluster has gone on without this node, so it lacks later writes.
fn removed_node_error(node: NodeId, dir: &Path) -> Error {
    let removed = RetirementReason::Removed.to_error(node, dir);
    Error::new(
        removed.code(),
        format!("{}. Use the folder of another node to recover the cluster", removed.detail()),
    )
}

fn single_voter_membership(node: NodeId, addresses: MemberAddresses) -> Result<Membership> {
    let members =
        Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, addresses)]));
    members.map_err(|error| Error::new(Code::Internal, error.to_string()))
}

fn no_cluster_error() -> Error {
    Error::invalid("the database belongs to no cluster")
}

fn load_restart_point(dir: &Path, options: &Options) -> Result<(CollectionId, RestartPoint)> {
    let vfs = &*options.host.vfs;
    match RestartPoint::load(vfs, dir, recovery::SHARD_NUMBER)? {
        Some(stored) => match &stored.1.member_state {
            Some(member)
                if RetirementReason::load(vfs, dir)? == Some(RetirementReason::Removed) =>
            {
                Err(removed_node_error(member.identity.node_id, dir))
            }
            // A light node stores only the system collection of group 0, and never votes.
            Some(_) if stored.1.is_light_replica => Err(Error::invalid(format!(
                "{} belongs to a light node, which lacks the collections of group 0: use the folder of a voter, or restore \
                 a backup. {KEEP_FOLDER_ADVICE}",
                dir.display()
            ))),
            Some(_) => Ok(stored),
            None => Err(no_cluster_error()),
        },
        None => match read_copy_marker(vfs, dir)? {
            Some((_, old_restart_point)) => {
                Err(incomplete_copy_error(dir, old_restart_point.member_state.as_ref())?)
            }
            None => Err(no_cluster_error()),
        },
    }
}

/// Returns the error for a folder whose copy was interrupted. `old_node` is the node whose data was to be replaced, if
/// the folder was not that of a new node.
fn incomplete_copy_error(dir: &Path, old_node: Option<&member::MemberState>) -> Result<Error> {
    let mut other_members = Vec::new();
    if let Some(old_node) = old_node {
        let members = membership_from_bytes(&old_node.membership.bytes)?;
        let local_id = old_node.identity.node_id;
        let other_nodes = members.nodes().filter(|(node_id, _)| **node_id != local_id);
        other_members.extend(
            other_nodes.map(|(node_id, it)| format!("node {node_id} ({})", it.client_address())),
        );
    }
    let others = if other_members.is_empty() {
        String::new()
    } else {
        format!(" The other members were {}.", other_members.join(", "))
    };
    let dir = dir.display();
    Ok(Error::invalid(format!(
        "{dir} has incomplete data, because the process of its node ended while it copied the data of another one. Run \
         `blockdb cluster recover` with the folder of another node that is left.{others} {KEEP_FOLDER_ADVICE}. Otherwise delete \
         {dir} when that node runs, and join with `blockdb cluster invite` or `blockdb --db {dir} serve --join ADDRESS`. If no other node is left, restore \
         a backup"
    )))
}

/// Opens the log of the node. Also returns its last entry.
fn open_log(
    dir: &Path,
    options: &Options,
    database_id: CollectionId,
    restart_point: &RestartPoint,
) -> Result<(RaftLog, LogId)> {
    let log = open_stopped_log(options, dir, database_id)?;
    let last = log.store()?.last_log_id();
    let term = restart_point.member_state.as_ref().map_or(0, |member| member.term);
    Ok((log, last.unwrap_or_else(|| LogId::new_term_index(term, restart_point.applied_index))))
}

fn to_log_end(restart_point: &RestartPoint, last: LogId) -> RaftLogEnd {
    let node = restart_point.member_state.as_ref().map_or(0, |member| member.identity.node_id);
    RaftLogEnd { term: last.leader_id.term, index: last.index, node }
}
