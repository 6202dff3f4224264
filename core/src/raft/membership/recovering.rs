//! Lets one node continue alone after more than half of the voters are permanently lost.
//!
//! Normally only a majority can change the members. So this module writes the change directly to the log of the
//! stopped node (`offline_replica.rs`): an entry that names this node as the only voter. After its next start the node
//! elects itself. Writes that only the lost nodes had stored are lost, so all logs get new origins
//! (`shard/incarnation/renewal.rs`). The cluster gets a new id, so that lost nodes that return are rejected.
//!
//! This concerns group 0. The best replica of a further group can be on any remaining node. So these nodes rejoin with
//! their replicas, and the groups wait until an operator recovers them (`sharding/recovery`).
//!
//! The new id also shows which cluster it continues. So old nodes that start again with their old folders see that
//! their database has a newer cluster, and stop (`peer/rejoin_request.rs`). An id has 4 random bytes that stay the
//! same, the number of the recovery (u16, big-endian, from a random start), and 10 new random bytes. The nodes
//! recognise each other by the id, so a node that only knows the earlier one must not be able to guess it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::alone::OfflineReplica;
use super::ended::{Ended, KEEP_GROUPS};
use super::founding::{is_member, open_stopped_log};
use super::joining::keep_number;
use crate::collection::CollectionId;
use crate::database::{Database, Options, group_dir, recovery};
use crate::erasure::file::{AppliedErasures, ErasureFile};
use crate::error::{Code, Error, Result};
use crate::proof::Positions;
use crate::raft::data::receiving::{forget_node, replaced};
use crate::raft::log::encoding::membership_of;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::types::{LogId, Member, Membership, NodeId};
use crate::shard::incarnation::incarnation_after;
use crate::shard::incarnation::renewal::renew_logs;
use crate::shard::member::{self, Identity};
use crate::shard::placement::registration::suspend_groups;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::directory::Directory;

/// End of a stopped node's log. Among several nodes, the greatest value belongs to the node with the most complete
/// log: it has the highest term, and among equal terms the highest entry.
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
pub(in crate::raft) fn next_group(earlier: [u8; 16], random: [u8; 10]) -> [u8; 16] {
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

/// Returns the ends of the logs of all further groups on the stopped node in `dir`. A group has none if the node has
/// no complete replica of it.
pub fn newest_of_groups(dir: &Path, options: &Options) -> Result<BTreeMap<u32, Option<Newest>>> {
    let _lock = recovery::take_lock(&*options.host.vfs, dir, false)?;
    let end_of = |group: u32| {
        let dir = group_dir(dir, group);
        let options = options.clone().of_group(group);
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

/// Makes the stopped node in `dir` the only voter of group 0, in a new cluster. `erasures` is a file of erasures,
/// whose records it erases again.
pub fn continue_alone(
    dir: &Path,
    options: &Options,
    erasures: Option<&str>,
) -> Result<AppliedErasures> {
    // A wrong file must change nothing.
    let erasures = read_erasures(dir, options, erasures)?;
    let found = newest(dir, options)?;
    let before = begin_cluster(dir, options)?;
    let own = before.get_node(&found.node).cloned().ok_or_else(|| removed(found.node, dir))?;
    OfflineReplica::change(dir, options, |alone| {
        let database = &alone.database;
        let state = alone.database.shard.snapshot();
        let directory = state.directory.clone().unwrap_or_default();
        let known = state.collections.values().map(|view| view.descriptor.incarnation());
        let now_us = options.host.clock.wall_us();
        let incarnation = incarnation_after(known.chain(directory.incarnations()), now_us);
        let applied = renew(database, incarnation, &directory, erasures.as_ref())?;
        suspend_groups(&database.shard, incarnation)?;
        // The ids of the old replicas contain these numbers.
        for (number, member) in before.nodes() {
            keep_number(database, *number, member.clone())?;
        }
        Ended::remove(&*options.host.vfs, dir)?;
        // The members come last. After a crash before them, the node cannot lead, and the command can be repeated.
        alone.set_members(only(found.node, own)?).map(|()| applied)
    })
}

/// Parses a file of erasures for the stopped node in `dir`.
fn read_erasures(dir: &Path, options: &Options, text: Option<&str>) -> Result<Option<ErasureFile>> {
    text.map(|text| ErasureFile::for_recovery(text, load(dir, options)?.0)).transpose()
}

/// Gives the logs new origins, and repeats the `erasures` that the replica has missed.
fn renew(
    database: &Database,
    incarnation: u64,
    directory: &Directory,
    erasures: Option<&ErasureFile>,
) -> Result<AppliedErasures> {
    let mut applied = AppliedErasures::default();
    renew_logs(&database.shard, incarnation, directory, &mut |view| match erasures {
        Some(file) => file.missed(view, &mut applied),
        None => Ok(Positions::default()),
    })?;
    Ok(applied)
}

/// Gives the stopped node in `dir` the id of a new cluster, so that the old nodes refuse its new entries. Returns the
/// old members.
fn begin_cluster(dir: &Path, options: &Options) -> Result<Membership> {
    let vfs = &*options.host.vfs;
    let _lock = recovery::take_lock(vfs, dir, false)?;
    let (id, mut restart) = load(dir, options)?;
    let member = restart.member.as_mut().ok_or_else(no_node)?;
    let members = membership_of(&member.members.bytes)?;
    if members.get_node(&member.identity.node).is_none() {
        return Err(removed(member.identity.node, dir));
    }
    member.identity.group = next_group(member.identity.group, options.host.random.array());
    restart.store(vfs, dir, id, recovery::SHARD)?;
    Ok(members)
}

/// Prepares the folder of a stopped node for joining the cluster that continues its own. It gives up its replica of
/// group 0, and keeps those of further groups.
pub fn prepare_to_rejoin(dir: &Path, options: &Options) -> Result<()> {
    let vfs = &*options.host.vfs;
    let _lock = recovery::take_lock(vfs, dir, false)?;
    if !is_member(options, dir)? {
        return Err(no_node());
    }
    Ended::remove(vfs, dir)?;
    forget_node(options, dir)
}

/// Runs `read` on the stopped replica in `dir`, with all entries of its log. The replica must have left its group.
pub fn read_replica<T>(
    dir: &Path,
    options: &Options,
    read: impl FnOnce(&Database) -> T,
) -> Result<T> {
    OfflineReplica::read(dir, options, |alone| Ok(read(&alone.database)))
}

/// Returns the end of the log of the stopped replica in `dir`, even if it has left its group. `None` if it has no
/// complete data.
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

/// Makes the stopped replica of a further group in `dir` its only voter, with the identity `successor` and the
/// addresses `addresses`. Its logs get the number `generation`. `erasures` is a file of erasures, whose records it
/// erases again.
pub fn succeed(
    dir: &Path,
    options: &Options,
    (successor, own): (Identity, Member),
    incarnation: u64,
    directory: &Directory,
    erasures: Option<&str>,
) -> Result<AppliedErasures> {
    let applied = OfflineReplica::change(dir, options, |alone| {
        let root_id = alone.database.shard.env.root_id;
        let erasures = erasures.map(|text| ErasureFile::for_recovery(text, root_id)).transpose()?;
        alone.set_members(only(successor.node, own)?)?;
        renew(&alone.database, incarnation, directory, erasures.as_ref())
    })?;
    let vfs = &*options.host.vfs;
    let _lock = recovery::take_lock(vfs, dir, false)?;
    let (id, mut restart) = RestartPoint::load(vfs, dir, recovery::SHARD)?.ok_or_else(no_node)?;
    Ended::remove(vfs, dir)?;
    // The identity comes last. After a crash before it, all of this is repeated.
    restart.member.as_mut().ok_or_else(no_node)?.identity = successor;
    restart.store(vfs, dir, id, recovery::SHARD).map(|()| applied)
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
                 a backup. {KEEP_GROUPS}",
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

/// Returns the error for a folder whose copy was interrupted. `old_node` is the node whose data was to be replaced, if
/// the folder was not that of a new node.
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
         `blockdb cluster recover` with the folder of another node that is left.{others} {KEEP_GROUPS}. Otherwise delete \
         {dir} when that node runs, and join with `blockdb --db {dir} serve --join ADDRESS`. If no other node is left, restore \
         a backup"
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
