//! Lets one node continue alone after more than half of the voters are permanently lost.
//!
//! Normally only a majority can change the members. So this module writes the change directly to the log of the stopped
//! node: an entry that names this node as the only voter. After its next start the node elects itself and applies
//! everything in its log. Writes that only the lost nodes had stored are lost. The cluster gets a new id, so that lost
//! nodes that return are rejected.
//!
//! The new id also shows which cluster it continues. So old nodes that start again with their old folders see that their
//! database has a newer cluster, and stop (`peer/recalling.rs`). An id has 4 random bytes that stay the same, the number
//! of the recovery (u16, big-endian, from a random start), and 10 new random bytes. The nodes recognise each other by the
//! id, so a node that only knows the earlier one must not be able to guess it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::ended::Ended;
use super::founding::open_stopped_log;
use crate::cluster::data::receiving::replaced;
use crate::cluster::log::encoding::membership_of;
use crate::cluster::log::raft_log::RaftLog;
use crate::cluster::types::{Entry, LogId, Member, Membership, NodeId, Payload};
use crate::collection::CollectionId;
use crate::database::{Options, group_dir, recovery};
use crate::error::{Code, Error, Result};
use crate::shard::background::restart::RestartPoint;
use crate::shard::replica::member;

/// End of a stopped node's log. Among several nodes, the greatest value belongs to the node with the most complete log:
/// it has the highest term, and among equal terms the highest entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Newest {
    /// Term of the last entry.
    pub term: u64,
    /// Index of the last entry.
    pub entry: u64,
    /// Number of the node.
    pub node: NodeId,
}

/// Returns the id of a cluster that continues the cluster `earlier`.
pub(in crate::cluster) fn next_group(earlier: [u8; 16], random: [u8; 10]) -> [u8; 16] {
    let mut next = earlier;
    next[4..6].copy_from_slice(&recoveries(earlier).wrapping_add(1).to_be_bytes());
    next[6..].copy_from_slice(&random);
    next
}

/// Whether the cluster `newer` continues the cluster `earlier`, possibly with others between them.
pub fn continues(newer: [u8; 16], earlier: [u8; 16]) -> bool {
    // The number can overflow, so only the distance counts (RFC 1982).
    let distance = recoveries(newer).wrapping_sub(recoveries(earlier));
    newer[..4] == earlier[..4] && (1..1 << 15).contains(&distance)
}

fn recoveries(group: [u8; 16]) -> u16 {
    u16::from_be_bytes([group[4], group[5]])
}

/// Returns the end of the log of the stopped node in `dir`.
pub fn newest(dir: &Path, options: &Options) -> Result<Newest> {
    let _lock = recovery::take_lock(&*options.host.vfs, dir, false)?;
    let (id, restart) = load(dir, options)?;
    let (log, last) = open_log(dir, options, id, &restart)?;
    log.close()?;
    Ok(newest_of(&restart, last))
}

/// Returns the ends of the logs of all further groups on the stopped node in `dir`. A group has none if the node has no complete replica
/// of it.
pub fn newest_of_groups(dir: &Path, options: &Options) -> Result<BTreeMap<u32, Option<Newest>>> {
    let _lock = recovery::take_lock(&*options.host.vfs, dir, false)?;
    let end_of = |group: u32| {
        let (dir, options) = (group_dir(dir, group), options.clone().of_group(group));
        let (id, restart) = match load(&dir, &options) {
            Err(error) if matches!(error.code(), Code::InvalidArgument | Code::NotFound) => {
                return Ok((group, None));
            }
            loaded => loaded?,
        };
        let (log, last) = open_log(&dir, &options, id, &restart)?;
        log.close()?;
        Ok((group, Some(newest_of(&restart, last))))
    };
    load(dir, options)?.1.groups.iter().copied().map(end_of).collect()
}

/// Makes the stopped node in `dir` the only voter of its cluster, in all groups. Returns the end of its log of group 0. Fails if the
/// node lacks a replica of a group.
pub fn continue_alone(dir: &Path, options: &Options) -> Result<Newest> {
    let _lock = recovery::take_lock(&*options.host.vfs, dir, false)?;
    let (_, restart) = load(dir, options)?;
    let cluster = restart.member.as_ref().ok_or_else(no_node)?.identity.group;
    let cluster = next_group(cluster, options.host.random.array());
    let of_group = |group: &u32| (group_dir(dir, *group), options.clone().of_group(*group));
    for (group, (dir, options)) in restart.groups.iter().map(|group| (group, of_group(group))) {
        load(&dir, &options).map_err(|error| {
            Error::invalid(format!(
                "this node has no complete replica of group {group}, so it cannot continue the database alone: use a node with \
                 replicas of all groups, or restore a backup ({})",
                error.detail()
            ))
        })?;
    }
    // Group 0 comes last. After a crash before it, the command can be repeated.
    for (dir, options) in restart.groups.iter().map(of_group) {
        continue_group(&dir, &options, cluster)?;
    }
    continue_group(dir, options, cluster)
}

/// Makes a replica the only voter of its group, in the cluster with the id `cluster`.
fn continue_group(dir: &Path, options: &Options, cluster: [u8; 16]) -> Result<Newest> {
    let vfs = &*options.host.vfs;
    let (id, mut restart) = load(dir, options)?;
    let (log, last) = open_log(dir, options, id, &restart)?;
    let found = newest_of(&restart, last);
    let member = restart.member.as_mut().ok_or_else(no_node)?;
    let own = membership_of(&member.members.bytes)?.get_node(&found.node).cloned();
    let own = own.ok_or_else(|| removed(found.node, dir))?;
    // Store the new id first. If a crash follows, the node belongs to a cluster without other nodes, and the command
    // can be repeated.
    member.identity.group = cluster;
    restart.store(vfs, dir, id, recovery::SHARD)?;
    let entry_id = LogId::new_term_index(last.leader_id.term, last.index + 1);
    let entry = Entry { log_id: entry_id, payload: Payload::Membership(only(found.node, own)?) };
    log.store()?.add(vec![entry])?;
    log.close()?;
    Ended::remove(vfs, dir)?;
    Ok(found)
}

/// Returns the end of the log of the stopped replica in `dir`, even if it has left its group. `None` if it has no complete data.
pub fn newest_of_replica(dir: &Path, options: &Options) -> Result<Option<Newest>> {
    let vfs = &*options.host.vfs;
    let load = || RestartPoint::load(vfs, dir, recovery::SHARD);
    if load()?.is_none() {
        return Ok(None);
    }
    // A replica that has just stopped may still be closing, which also changes its restart point.
    let _lock = recovery::wait_for_lock(dir, &options.clone().create(false).wait_ms(10_000))?;
    let Some((id, restart)) = load()? else { return Ok(None) };
    let (log, last) = open_log(dir, options, id, &restart)?;
    log.close()?;
    Ok(Some(newest_of(&restart, last)))
}

/// Makes the stopped replica of a further group in `dir` its only voter, with the new id `successor` and the addresses `own`.
pub fn succeed(dir: &Path, options: &Options, successor: NodeId, own: Member) -> Result<()> {
    let vfs = &*options.host.vfs;
    let _lock = recovery::take_lock(vfs, dir, false)?;
    let (id, mut restart) = RestartPoint::load(vfs, dir, recovery::SHARD)?.ok_or_else(no_node)?;
    let (log, last) = open_log(dir, options, id, &restart)?;
    let log_id = LogId::new_term_index(last.leader_id.term, last.index + 1);
    log.store()?
        .add(vec![Entry { log_id, payload: Payload::Membership(only(successor, own)?) }])?;
    log.close()?;
    Ended::remove(vfs, dir)?;
    // The id comes last. After a crash before it, all of this is repeated.
    restart.member.as_mut().ok_or_else(no_node)?.identity.node = successor;
    restart.store(vfs, dir, id, recovery::SHARD)
}

/// The error for the folder of a removed node. The cluster has gone on without this node, so it lacks later writes.
fn removed(node: NodeId, dir: &Path) -> Error {
    let removed = Ended::Removed.error(node, dir);
    Error::new(
        removed.code(),
        format!("{}. Use the folder of another node to recover the cluster", removed.detail()),
    )
}

fn only(node: NodeId, member: Member) -> Result<Membership> {
    let members = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, member)]));
    members.map_err(|error| Error::new(Code::Internal, error.to_string()))
}

fn no_node() -> Error {
    Error::invalid("the database belongs to no cluster")
}

fn load(dir: &Path, options: &Options) -> Result<(CollectionId, RestartPoint)> {
    let vfs = &*options.host.vfs;
    match RestartPoint::load(vfs, dir, recovery::SHARD)? {
        Some(found) => match &found.1.member {
            Some(member) if Ended::load(vfs, dir)? == Some(Ended::Removed) => {
                Err(removed(member.identity.node, dir))
            }
            Some(_) if found.1.is_light => Err(Error::invalid(format!(
                "{} belongs to a light node, which lacks the collections of group 0: use the folder of a voter, or restore \
                 a backup",
                dir.display()
            ))),
            Some(_) => Ok(found),
            None => Err(no_node()),
        },
        None => match replaced(vfs, dir)? {
            Some((_, before)) => Err(incomplete(dir, before.member.as_ref())?),
            None => Err(no_node()),
        },
    }
}

/// Returns the error for a folder whose copy was interrupted. `before` is the node whose data was to be replaced, if the
/// folder was not that of a new node.
fn incomplete(dir: &Path, before: Option<&member::Member>) -> Result<Error> {
    let mut others = Vec::new();
    if let Some(before) = before {
        let members = membership_of(&before.members.bytes)?;
        let own = before.identity.node;
        let others_of = members.nodes().filter(|(number, _)| **number != own);
        others.extend(
            others_of.map(|(number, it)| format!("node {number} ({})", it.client_address())),
        );
    }
    let others = match others.is_empty() {
        true => String::new(),
        false => format!(" The other members were {}.", others.join(", ")),
    };
    let dir = dir.display();
    Ok(Error::invalid(format!(
        "{dir} has incomplete data, because the process of its node ended while it copied the data of another one. Run \
         `blockdb cluster recover` with the folder of another node that is left.{others} When that node runs, delete \
         {dir} and join with `blockdb --db {dir} serve --join ADDRESS`. If no other node is left, restore a backup"
    )))
}

/// Opens the log of the node. Also returns its last entry.
fn open_log(
    dir: &Path,
    options: &Options,
    id: CollectionId,
    restart: &RestartPoint,
) -> Result<(RaftLog, LogId)> {
    let log = open_stopped_log(options, dir, id)?;
    let last = log.store()?.last();
    let term = restart.member.as_ref().map_or(0, |member| member.term);
    Ok((log, last.unwrap_or_else(|| LogId::new_term_index(term, restart.applied))))
}

fn newest_of(restart: &RestartPoint, last: LogId) -> Newest {
    let node = restart.member.as_ref().map_or(0, |member| member.identity.node);
    Newest { term: last.leader_id.term, entry: last.index, node }
}
