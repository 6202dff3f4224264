//! Each node follows the directory: it creates and deletes the folders of its replicas, and changes the members of the
//! groups that it leads.
//!
//! A replica has the folder `groups/<number>`, with the layout of a node and a Raft log of its own. The first replica
//! of a group bootstraps it. The leader adds the others as learners, which copy its ledgers and get a vote when they
//! have caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use blockdb_proto::cluster::Target;

use crate::database::recovery::{SHARD, take_lock};
use crate::database::{Database, Options};
use crate::disk::found::{found, list_found};
use crate::erasure::file::AppliedErasures;
use crate::error::{Code, Error, Result, Storage};
use crate::raft::Membership;
use crate::raft::data::receiving::{self, ReceivingFolder, remove_within};
use crate::raft::membership::{founding, members, recovering};
use crate::raft::peer::{Recipient, identity_target};
use crate::shard::incarnation::renewal::begin_empty;
use crate::shard::member::Identity;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::directory::{Directory, Group, Recovery, ReplicaId};
use crate::sharding::messages::hub::Hub;
use crate::sharding::messages::links::{Change, Members};
use crate::sharding::recovery::erasures::RecoveryErasures;

/// The folder of a replica on this node.
#[derive(Clone, Debug)]
pub struct ReplicaFolder {
    /// The number of its group.
    pub group: u32,
    /// Its path.
    pub dir: PathBuf,
    /// The options for it. Open it with [`Options::as_member`].
    pub options: Options,
}

/// What a replica needs before it can start.
#[derive(Debug)]
pub enum Needed {
    /// Nothing.
    Nothing,
    /// A copy of the data of another replica.
    Copy(Box<ReceivingFolder>, Target),
}

impl ReplicaFolder {
    /// The id of the replica whose data is in the folder, or was before an interrupted copy.
    pub(in crate::sharding) fn replica(&self) -> Result<Option<ReplicaId>> {
        match founding::is_member(&self.options, &self.dir)? {
            true => Ok(Some(founding::others(&self.options, &self.dir)?.0.node)),
            false => Ok(None),
        }
    }

    /// Deletes the folder. Its replica must not run.
    pub fn delete(&self) -> Result<()> {
        let vfs = &*self.options.host.vfs;
        let dir = &self.dir;
        if list_found(vfs, dir)?.is_empty() {
            return Ok(());
        }
        let lock = take_lock(vfs, dir, true)?;
        // Without its restart point, what a crash leaves is not taken for a replica.
        let restart = RestartPoint::path(dir, SHARD);
        if found(vfs.unlink(&restart)).during("remove", &restart)?.is_some() {
            vfs.sync_dir(restart.parent().unwrap_or(dir)).during("remove", &restart)?;
        }
        drop(lock);
        remove_within(vfs, dir)?;
        vfs.remove_dir(dir).during("remove", dir)?;
        vfs.sync_dir(dir.parent().unwrap_or(dir)).during("remove", dir)
    }

    /// Prepares the folder for the replica `id`. Bootstraps the group if this is its first replica. If a recovery
    /// applies a file of erasures, `on_erasures` gets the result.
    pub fn prepare(
        &self,
        hub: &Arc<Hub>,
        id: ReplicaId,
        note: &dyn Fn(&AppliedErasures),
    ) -> Result<Needed> {
        let ReplicaFolder { group, dir, options } = self;
        let identity = Identity { node: id, ..members::own(&hub.root)?.0 };
        if self.replica()? != Some(id) {
            // Data is deleted or begun here, so an outdated directory is not enough.
            let directory = hub.newest_directory()?;
            let listed = directory
                .groups
                .get(group)
                .filter(|listed| listed.replica_on(hub.node) == Some(id));
            let listed = listed.ok_or_else(|| {
                Error::new(Code::Conflict, "the group does not want this replica any more")
            })?;
            let recovery = listed.recovery.as_ref();
            if let Some(recovery) = recovery.filter(|it| it.to == id && it.from.is_some()) {
                let applied = self.succeed(&hub.root, recovery, &directory)?;
                if recovery.has_erasures {
                    note(&applied);
                }
                return Ok(Needed::Nothing);
            }
            self.delete()?;
            if !listed.is_founded {
                let incarnation = recovery.map(|it| it.incarnation);
                return self.found(&hub.root, identity, incarnation).map(|()| Needed::Nothing);
            }
        } else if receiving::interrupted(options, dir)?.is_none() {
            return Ok(Needed::Nothing);
        }
        let target = identity_target(Recipient { node: identity, group: *group });
        Ok(Needed::Copy(Box::new(ReceivingFolder::without_data(dir, options)?), target))
    }

    /// Turns the replica from which a group is recovered into its successor, the only voter.
    fn succeed(
        &self,
        root: &Database,
        recovery: &Recovery,
        directory: &Directory,
    ) -> Result<AppliedErasures> {
        let ReplicaFolder { group, dir, options } = self;
        if self.replica()? != recovery.from {
            let detail =
                format!("{} lacks the data from which group {group} was recovered", dir.display());
            return Err(Error::new(Code::NotFound, detail));
        }
        let (identity, own) = members::own(root)?;
        let successor = (Identity { node: recovery.to, ..identity }, own);
        let erasures = recovery.has_erasures.then(|| RecoveryErasures(root).read()).transpose()?;
        let incarnation = recovery.incarnation;
        let erasures = erasures.as_deref();
        recovering::succeed(dir, options, successor, incarnation, directory, erasures)
    }

    /// Creates the first replica of a group. It has a `generation` if it replaces a group that was given up.
    pub(in crate::sharding) fn found(
        &self,
        root: &Database,
        identity: Identity,
        incarnation: Option<u64>,
    ) -> Result<()> {
        let ReplicaFolder { dir, options, .. } = self;
        let created = Database::open(dir, &options.clone().create(true))?;
        incarnation.map_or(Ok(()), |incarnation| begin_empty(&created.shard, incarnation))?;
        created.close_completely()?;
        let (_, own) = members::own(root)?;
        let members = Membership::new(
            vec![BTreeSet::from([identity.node])],
            BTreeMap::from([(identity.node, own)]),
        );
        let members = members.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
        founding::found(dir, options, identity.node, identity.group, &members)
    }
}

impl Hub {
    /// The replicas that this node should run, by group.
    pub fn wanted_replicas(&self) -> BTreeMap<u32, ReplicaId> {
        let directory = self.directory();
        directory
            .groups
            .iter()
            .filter_map(|(number, group)| Some((*number, group.replica_on(self.node)?)))
            .collect()
    }

    /// Returns the folder of this node for a group. From now on, earlier versions refuse the node's folder.
    pub fn folder(&self, group: u32) -> Result<ReplicaFolder> {
        let shard = &self.root.shard;
        shard.sealer.add_group(&shard.env, group)?;
        Ok(ReplicaFolder {
            group,
            dir: self.root.group_dir(group),
            options: self.root.group_options(group)?,
        })
    }

    /// Deletes the folder of a group in which this node has no replica, unless this node lacks the record that has
    /// added one. Returns whether the folder is gone.
    pub fn delete_replica(&self, group: u32) -> Result<bool> {
        let folder = self.folder(group)?;
        let directory = self.directory();
        // If the successor of a recovery fails, this folder may be all that is left.
        let is_needed = |it: &Group| it.replica_on(self.node).is_some() || it.is_recovering();
        let Some(listed) = directory.groups.get(&group).filter(|it| !is_needed(it)) else {
            return Ok(false);
        };
        let is_removed = folder.replica()?.is_none_or(|id| listed.has_removed(id));
        if is_removed { folder.delete().map(|()| true) } else { Ok(false) }
    }

    /// Whether this node leads a group whose members are not those that the directory wants.
    pub fn lacks_members(&self, group: u32) -> bool {
        let Some(replica) = self.replica(group).filter(|replica| replica.database.shard.leads())
        else {
            return false;
        };
        self.directory()
            .groups
            .get(&group)
            .is_some_and(|wanted| !replica.lead.members().are(&wanted.replicas))
    }

    /// Takes one step towards the members that the directory wants for a group, if this node leads it. Returns whether
    /// there was one.
    pub fn keep_members(self: &Arc<Self>, group: u32) -> Result<bool> {
        let Some(replica) = self.replica(group).filter(|replica| replica.database.shard.leads())
        else {
            return Ok(false);
        };
        let due =
            |wanted: Option<&Arc<Group>>| next_change(wanted?, replica.id, &replica.lead.members());
        if due(self.directory().groups.get(&group)).is_none() {
            return Ok(false);
        }
        // An earlier leader may have followed a newer record than this node has.
        let change = due(self.newest_directory()?.groups.get(&group));
        change.map_or(Ok(false), |change| replica.lead.change(change).map(|()| true))
    }
}

/// Returns the next change of the members of a group that `leader_id` leads. A voter is only removed when all wanted
/// replicas vote.
fn next_change(wanted: &Group, own: ReplicaId, members: &Members) -> Option<Change> {
    let Members { voters, learners, caught_up, is_changing } = members;
    if *is_changing {
        return Some(Change::Complete);
    }
    let is_unwanted = |id: &&ReplicaId| !wanted.replicas.contains(id);
    let waiting = || wanted.replicas.iter().copied().filter(|id| !voters.contains(id));
    let added = || waiting().find(|id| !learners.contains(id)).map(Change::Add);
    let promoted = || waiting().find(|id| caught_up.contains(id)).map(Change::Promote);
    let removed = || match voters.iter().filter(is_unwanted).min_by_key(|id| **id == own)? {
        id if *id == own => {
            wanted.replicas.iter().find(|id| caught_up.contains(id)).map(|id| Change::HandOver(*id))
        }
        id => Some(Change::Remove(*id)),
    };
    // A group that was bootstrapped twice by mistake must not get members.
    wanted.all().find(|id| *id == own && wanted.is_founded)?;
    let outdated = learners.iter().find(is_unwanted).map(|id| Change::Remove(*id));
    outdated
        .or_else(added)
        .or_else(promoted)
        .or_else(|| waiting().next().is_none().then(removed)?)
}
