//! The groups of a database. Group 0 is the database itself. Each other group is a shard in the folder
//! `groups/<number>`, which has the layout of a database, a log and locks of its own, and a system collection with its
//! own id.
//!
//! All groups sign with the keys of group 0, and the origins of their logs begin with its name. So a receipt does not
//! depend on the group of its collection. Names of collections are unique over all groups. All groups share memory and
//! worker threads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use crate::archive::Archive;
use crate::collection::{CollectionDescriptor, SYSTEM_COLLECTION_NAME};
use crate::database::background::WorkerPool;
use crate::database::other_groups::OtherGroups;
use crate::database::proofs::keyring::SharedKeyring;
use crate::database::recovery::SHARD_NUMBER;
use crate::database::{BackupActivity, Database, Options};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::ledger::StoredLeaf;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::feature_level::FeatureLevels;
use crate::shard::restart_point::{ParentDatabase, RestartPoint};
use crate::shard::state::directory::DirectoryRecord;

/// The folder with the folders of the other groups.
pub(crate) const GROUPS_FOLDER: &str = "groups";

/// Returns the folder of a group of the database in `dir`.
pub(crate) fn group_dir(dir: &Path, number: u32) -> PathBuf {
    dir.join(GROUPS_FOLDER).join(number.to_string())
}

/// What the groups of a database have in common.
#[derive(Debug, Default)]
pub(crate) struct LocalGroups {
    /// The options for further groups; `None` if the database shares no resources.
    options: Option<Options>,
    /// The open groups except group 0.
    open_groups: Mutex<BTreeMap<u32, Arc<Database>>>,
    /// The shards of the other groups. On a node of a cluster, the server opens them, so `open_groups` does not have them.
    shards: Mutex<Vec<Weak<Shard>>>,
    /// Held while a collection gets its name, because names are unique over all groups.
    pub(super) naming_lock: Mutex<()>,
    /// On a node of a cluster: the connection to all groups.
    pub(super) cluster_connection: Mutex<Option<Arc<dyn OtherGroups>>>,
}

/// Group 0, as another group of the same database uses it.
#[derive(Clone, Debug)]
pub(crate) struct ParentGroup {
    pub(super) shard: Arc<Shard>,
    /// The signing keys.
    pub(super) keyring: SharedKeyring,
    pub(super) groups: Weak<LocalGroups>,
    pub(super) backup_activity: Arc<BackupActivity>,
}

impl ParentGroup {
    /// Records the shard of another group that was opened.
    pub fn register_shard(&self, shard: &Arc<Shard>) {
        if let Some(groups) = self.groups.upgrade() {
            let mut shards = groups.shards.lock();
            shards.retain(|shard| shard.strong_count() > 0);
            shards.push(Arc::downgrade(shard));
        }
    }

    /// The identity of group `number`, as its restart point stores it.
    pub fn group_identity(&self, number: u32) -> ParentDatabase {
        ParentDatabase { database_id: self.shard.env.system_collection_id, group: number }
    }

    /// The number of earlier logs that the system collection of group 0 had when group `number` was added. The other
    /// groups of a restored database must not use the origins of the original either.
    pub fn predecessor_count_for_group(&self, number: u32) -> Result<u64> {
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system_collection_id];
        // Only a recovery changes it while the other groups exist.
        if system.descriptor.recovery_leaf_seq.is_none() {
            return Ok(system.descriptor.predecessor_count);
        }
        let group_revisions =
            system.revision_entries(DirectoryRecord::group_key(number).as_bytes())?;
        let added_seq = group_revisions.iter().map(|entry| entry.seq).min().unwrap_or(u64::MAX);
        let revisions = system.history(system.descriptor.key().as_bytes())?;
        match revisions.iter().rfind(|leaf| leaf.seq < added_seq).and_then(StoredLeaf::body) {
            Some(body) => {
                Ok(CollectionDescriptor::from_document(&Document::from_canonical(body)?)?
                    .predecessor_count)
            }
            None => Ok(0),
        }
    }

    /// The archive of the database.
    pub fn archive(&self) -> &Arc<Archive> {
        &self.shard.env.archive
    }

    /// What the nodes of the cluster can read.
    pub fn feature_levels(&self) -> &Arc<FeatureLevels> {
        &self.shard.env.feature_levels
    }
}

/// Checks that a folder is opened as the group that it is. `expected` is from the options.
pub(super) fn check_group_identity(
    dir: &Path,
    stored: Option<ParentDatabase>,
    expected: Option<ParentDatabase>,
) -> Result<()> {
    if stored == expected {
        return Ok(());
    }
    let dir = dir.display();
    Err(Error::invalid(match stored {
        Some(ParentDatabase { group, .. }) => format!(
            "{dir} contains only group {group} of a database; open the folder of the database, two levels above"
        ),
        None => format!("{dir} contains a database of its own, and not a group of the one above"),
    }))
}

/// The name of a system collection. Its log needs another origin than those of the other groups.
pub(super) fn system_collection_name(identity: Option<ParentDatabase>) -> String {
    match identity {
        None => SYSTEM_COLLECTION_NAME.to_owned(),
        Some(ParentDatabase { group, .. }) => format!("{SYSTEM_COLLECTION_NAME}.{group}"),
    }
}

/// The resources for a database as of its restart point. Its groups share them.
pub(super) fn worker_pool_for(
    options: &Options,
    restart_point: &RestartPoint,
) -> Option<Arc<WorkerPool>> {
    let needs_new_pool = options.worker_pool.is_none() && !restart_point.other_groups.is_empty();
    match needs_new_pool {
        true => Some(Arc::new(WorkerPool::new(&options.tuning))),
        false => options.worker_pool.clone(),
    }
}

impl LocalGroups {
    /// Returns the groups of a database that is opened with these options. None of them is open.
    pub fn new(options: &Options) -> Arc<Self> {
        let options = options.worker_pool.is_some().then(|| options.clone());
        Arc::new(LocalGroups { options, ..LocalGroups::default() })
    }

    /// Returns the open groups except group 0, by number.
    pub fn open_groups(&self) -> Vec<Arc<Database>> {
        self.open_groups.lock().values().cloned().collect()
    }

    /// The shards of the other groups on this machine.
    pub fn shards(&self) -> Vec<Arc<Shard>> {
        self.shards.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Lets the other groups replace all segments of their logs, in the background.
    pub fn request_wal_rewrite(&self) {
        for shard in self.shards() {
            shard.log_cleaner.request_cleaning();
            shard.env.work_signal.notify();
        }
    }

    /// Closes all groups except group 0. Returns the first error.
    pub fn close(&self, should_close_completely: bool) -> Result<()> {
        let open_groups = std::mem::take(&mut *self.open_groups.lock());
        let close_results =
            open_groups.values().map(|group| group.close_handle(should_close_completely));
        close_results.fold(Ok(()), Result::and)
    }
}

impl Database {
    /// Opens the groups with these numbers, which the restart point names.
    pub(super) fn open_groups(&self, numbers: &[u32]) -> Result<()> {
        for &number in numbers {
            // A node of a cluster has replicas of only some groups.
            let restart_point = RestartPoint::load(
                &*self.shard.env.host.vfs,
                &self.group_dir(number),
                SHARD_NUMBER,
            );
            if self.shard.is_replica() && restart_point?.is_none() {
                continue;
            }
            let group = self.open_group(number, false)?;
            self.groups.open_groups.lock().insert(number, group);
        }
        Ok(())
    }

    fn open_group(&self, number: u32, should_create: bool) -> Result<Arc<Database>> {
        Database::open(&self.group_dir(number), &self.group_options(number)?.create(should_create))
    }

    /// The folder of another group.
    #[doc(hidden)]
    pub fn group_dir(&self, number: u32) -> PathBuf {
        group_dir(&self.shard.env.dir, number)
    }

    /// The options for the folder of another group. They do not open it as a node of a cluster.
    #[doc(hidden)]
    pub fn group_options(&self, number: u32) -> Result<Options> {
        let no_resources_error = || {
            let detail =
                "only a database that was opened with `share_resources` can have several groups";
            Error::new(Code::Unsupported, detail)
        };
        let mut options = self.groups.options.clone().ok_or_else(no_resources_error)?;
        options.is_cluster_member = false;
        options.should_encrypt = false;
        options.group_id = number;
        options.local_client_server = None;
        options.parent_group = Some(ParentGroup {
            shard: self.shard.clone(),
            keyring: self.keyring.clone(),
            groups: Arc::downgrade(&self.groups),
            backup_activity: self.backup_activity.clone(),
        });
        Ok(options)
    }

    /// Creates group `number`, which must not be 0, unless it exists.
    #[doc(hidden)]
    pub fn create_group(&self, number: u32) -> Result<Arc<Database>> {
        self.check_writable()?;
        if number == 0 || self.group_zero.is_some() {
            let detail = "only group 0 creates other groups, and their numbers begin with 1";
            return Err(Error::invalid(detail));
        }
        if self.shard.env.is_in_memory || self.shard.is_replica() {
            let detail = "a database in memory and a node of a cluster have only one group";
            return Err(Error::new(Code::Unsupported, detail));
        }
        // No other group is created meanwhile, and no collection.
        let admin_op = AdminOp::begin(&self.shard)?;
        let exists = self.groups.open_groups.lock().contains_key(&number);
        if !exists {
            // The group exists as soon as the restart point names it. After a crash before that, the next attempt uses
            // the folder, which has no collections yet.
            let group = self.open_group(number, true)?;
            self.shard.sealer.add_group(&self.shard.env, number)?;
            self.groups.open_groups.lock().insert(number, group);
        }
        drop(admin_op);
        self.group(number)
    }

    /// Returns a handle to another group. Close it before the database.
    #[doc(hidden)]
    pub fn group(&self, number: u32) -> Result<Arc<Database>> {
        let group =
            self.groups.open_groups.lock().get(&number).and_then(|group| group.try_clone_handle());
        group.ok_or_else(|| {
            Error::new(Code::NotFound, format!("the database has no group {number}"))
        })
    }

    /// Whether a collection of this group has a log with this name.
    pub(crate) fn has_log(&self, log_name: &str) -> bool {
        let state = self.shard.snapshot();
        let mut descriptors = state.collections.values().map(|view| &view.descriptor);
        descriptors.any(|it| it.status.is_owned_by_this_group() && it.log_name() == log_name)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
