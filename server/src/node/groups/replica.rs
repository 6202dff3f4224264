//! Runs one replica of a further group: prepares its folder, starts it, and stops it when the directory no longer
//! lists it.
//!
//! A failure concerns only this replica. It is reported as a problem of the cluster, and the replica starts again
//! after a pause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::groups::{Needed, ReplicaFolder, ReplicaId};
use blockdb::hosting::node::members;
use blockdb::hosting::node::peers::Wanted;
use blockdb::hosting::node::recovering::{MissingEntries, ReceivingFolder};
use blockdb::{AppliedErasures, Code, Db, Error, RestoreReport, RestoredCollection, Result};
use blockdb_proto::cluster::Target;
use tokio::time::sleep;

use super::{ByGroup, Groups, Replica, chores};
use crate::beat;
use crate::jobs::attesting::Attesting;
use crate::node::cluster::{self, Cluster};

/// Interval at which a replica checks whether it is still wanted and healthy.
const LOOK: Duration = Duration::from_millis(500);
/// Pause after a failure.
const START_AGAIN: Duration = Duration::from_secs(2);

/// Runs the replica `id` of `group` until it is not wanted any more, or the node stops.
pub async fn run(groups: Arc<Groups>, group: u32, id: ReplicaId) {
    let life = Life { groups, group, id };
    while life.is_wanted() {
        let Err(error) = life.once().await else { continue };
        if !life.is_wanted() {
            break;
        }
        // The detail alone would lack the name of a damaged file or object.
        let failure = error.to_string();
        if life.groups.failures.lock().insert(group, failure.clone()) != Some(failure) {
            tracing::error!(group, %error, "a replica has failed, and starts again");
        }
        life.unless_ended(sleep(START_AGAIN)).await;
    }
    life.groups.failures.lock().remove(&group);
}

/// The task that runs the replica `id` of `group` on this node.
struct Life {
    groups: Arc<Groups>,
    group: u32,
    id: ReplicaId,
}

impl Life {
    fn is_wanted(&self) -> bool {
        let Groups { hub, root, is_stopping, .. } = &*self.groups;
        let is_listed = hub
            .directory()
            .groups
            .get(&self.group)
            .is_some_and(|group| group.all().any(|id| id == self.id));
        is_listed && root.contact().ended().is_none() && !*is_stopping.borrow()
    }

    /// Waits for `work`. Returns `None` if the replica has to end before.
    async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let unwanted = async {
            while self.is_wanted() {
                beat::next(LOOK).await;
            }
        };
        tokio::select! {
            done = work => Some(done),
            () = unwanted => None,
            () = self.groups.stopping() => None,
        }
    }

    /// Prepares the folder, and runs the replica until it ends or needs a copy.
    async fn once(&self) -> Result<()> {
        let groups = &self.groups;
        let group = self.group;
        let id = self.id;
        let prepare = groups.blocking(move |hub| {
            let folder = hub.folder(group)?;
            folder.restore(hub, id, &|report| log_restore(group, report))?;
            Ok((folder.prepare(hub, id, &|applied| log_erasures(group, applied))?, folder))
        });
        let (needed, folder) = prepare.await?;
        if let Needed::Copy(receiving, target) = needed {
            return self.copy(&receiving, &target).await;
        }
        let ReplicaFolder { dir, options, .. } = folder.clone();
        let db = groups.blocking(move |_| options.create(false).as_member().open(dir)).await?;
        let served = self.serve(&db).await;
        let sources = |missing: MissingEntries| {
            Ok((missing, members::sources(db.database(), Some(&missing))?.0))
        };
        let missing = served.and_then(|missing| missing.map(sources).transpose());
        let closed = groups.blocking(move |_| db.close()).await;
        let Some((missing, target)) = missing? else { return closed };
        tracing::warn!(
            group,
            "the other replicas cannot send all log entries that this one lacks; copying their ledgers"
        );
        match groups
            .blocking(move |_| {
                ReceivingFolder::of_node(&folder.dir, &folder.options, Some(&missing))
            })
            .await?
        {
            Some(receiving) => self.copy(&receiving, &target).await,
            None => Ok(()),
        }
    }

    async fn copy(&self, folder: &ReceivingFolder, target: &Target) -> Result<()> {
        let Groups { hub, root, .. } = &*self.groups;
        let copying = async {
            // The leader has to add this replica first, which takes a moment.
            let mut failure = Error::new(Code::Unavailable, "no other node has a replica to copy");
            for attempt in 0..100 {
                let others = hub
                    .nodes_of(self.group)
                    .into_iter()
                    .filter(|node| *node != root.identity().node);
                for member in
                    others.filter_map(|node| members::member(root.node(), node)).collect::<Vec<_>>()
                {
                    match cluster::try_copy(
                        folder,
                        member.peer_address(),
                        target,
                        root.certificate().as_deref(),
                    )
                    .await
                    {
                        Ok(()) => return Ok(()),
                        Err(error) => {
                            failure =
                                error.note(format!("copying from {} failed", member.peer_address()))
                        }
                    }
                }
                sleep(Duration::from_millis(50 + 5 * attempt)).await;
            }
            Err(failure)
        };
        self.unless_ended(copying).await.unwrap_or(Ok(()))
    }

    /// Takes part in the group. Returns the entries that the replica lacks, if it has to copy all data.
    async fn serve(&self, db: &Db) -> Result<Option<MissingEntries>> {
        let Groups { hub, root, config, .. } = &*self.groups;
        let election_ms =
            hub.directory().groups.get(&self.group).and_then(|group| group.election_ms);
        let cluster =
            Arc::new(root.begin_replica(db.database().clone(), &config.load(), election_ms).await?);
        hub.survivors.note_started(self.group, Some(cluster.started(root)));
        let ended = match self.unless_ended(cluster.catch_up()).await {
            Some(Ok(None)) => self.answer(db, &cluster).await,
            other => other.unwrap_or(Ok(None)),
        };
        hub.survivors.note_started(self.group, None);
        cluster.stop().await;
        ended
    }

    /// Answers clients and other nodes.
    async fn answer(&self, db: &Db, cluster: &Arc<Cluster>) -> Result<Option<MissingEntries>> {
        let groups = &self.groups;
        let group = self.group;
        let app = groups.app.of_group(db.clone(), cluster.contact().clone());
        let attesting = Attesting::new(db.clone(), groups.config.clone());
        app.set_attesting(&attesting);
        let replica =
            Arc::new(Replica { cluster: cluster.clone(), app, attesting: attesting.clone() });
        let change = |change: &dyn Fn(&mut ByGroup)| {
            groups.replicas.rcu(|replicas| {
                let mut replicas = BTreeMap::clone(replicas);
                change(&mut replicas);
                replicas
            });
        };
        groups.hub.add_replica(group, self.id, db.database().clone(), cluster.lead(&groups.root));
        change(&|replicas| drop(replicas.insert(group, replica.clone())));
        groups.failures.lock().remove(&group);
        tracing::info!(group, "a replica runs");

        let working = async {
            tokio::select! {
                Wanted::Copy(missing) = cluster.wanted() => Ok(Some(missing)),
                error = broken(db.database(), cluster) => Err(error),
                _ = async { tokio::join!(attesting.run(), chores::settle(groups, group), chores::keep_members(groups, group)) } => Ok(None),
            }
        };
        let ended = self.unless_ended(working).await;
        if *groups.is_stopping.borrow() {
            cluster.sign_logs().await;
        }
        change(&|replicas| drop(replicas.remove(&group)));
        let removed = groups.blocking(move |hub| {
            hub.remove_replica(group);
            Ok(())
        });
        removed.await?;
        ended.unwrap_or(Ok(None))
    }
}

/// Logs what the command prints for group 0.
fn log_restore(group: u32, report: &RestoreReport) {
    for RestoredCollection { name, records, root, .. } in &report.collections {
        tracing::info!(group, collection = %name, records, %root, "a collection was restored");
    }
    report.erasures.iter().for_each(|applied| log_erasures(group, applied));
}

fn log_erasures(group: u32, applied: &AppliedErasures) {
    tracing::info!(group, records = applied.records, "records were erased again");
    for sentence in &applied.not_applied {
        tracing::warn!(group, "{sentence}");
    }
}

/// Waits for a failure after which the replica cannot continue.
async fn broken(database: &Database, cluster: &Cluster) -> Error {
    loop {
        if let Some(error) = database.check_healthy().err().or_else(|| cluster.failure()) {
            return error;
        }
        beat::next(LOOK).await;
    }
}
