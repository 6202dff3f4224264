//! Runs one replica of a further group: prepares its folder, starts it, and stops it when the directory no longer
//! lists it.
//!
//! A failure concerns only this replica. It is reported as a problem of the cluster, and the replica starts again
//! after a pause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::groups::{ReplicaFolder, ReplicaId, StartPrerequisite};
use blockdb::hosting::node::members;
use blockdb::hosting::node::peers::RestartRequest;
use blockdb::hosting::node::recovering::{MissingEntries, ReceivingFolder};
use blockdb::{AppliedErasures, Code, Db, Error, RestoreReport, RestoredCollection, Result};
use blockdb_proto::cluster::Target;
use tokio::time::sleep;

use super::{GroupManager, ReplicasByGroup, RunningReplica, background};
use crate::jobs::attestation::AttestationJobs;
use crate::node::cluster::{self, ClusterNode};
use crate::tick;

/// Interval at which a replica checks whether it is still wanted and healthy.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a failure.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Runs the replica `id` of `group` until it is not wanted any more, or the node stops.
pub async fn run(groups: Arc<GroupManager>, group: u32, id: ReplicaId) {
    let runner = ReplicaRunner { groups, group, id };
    while runner.should_run() {
        let Err(error) = runner.run_once().await else { continue };
        if !runner.should_run() {
            break;
        }
        // The detail alone would lack the name of a damaged file or object.
        let failure = error.to_string();
        if runner.groups.failures.lock().insert(group, failure.clone()) != Some(failure) {
            tracing::error!(group, %error, "a replica has failed, and starts again");
        }
        runner.unless_stopped(sleep(RESTART_DELAY)).await;
    }
    runner.groups.failures.lock().remove(&group);
}

/// The task that runs the replica `id` of `group` on this node.
struct ReplicaRunner {
    groups: Arc<GroupManager>,
    group: u32,
    id: ReplicaId,
}

impl ReplicaRunner {
    fn should_run(&self) -> bool {
        let GroupManager { router, root, is_stopping, .. } = &*self.groups;
        let is_listed = router
            .directory()
            .groups
            .get(&self.group)
            .is_some_and(|group| group.all_replicas().any(|id| id == self.id));
        is_listed && root.contact().retirement().is_none() && !*is_stopping.borrow()
    }

    /// Waits for `work`. Returns `None` if the replica has to end before.
    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let unassigned = async {
            while self.should_run() {
                tick::next(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            output = work => Some(output),
            () = unassigned => None,
            () = self.groups.wait_for_stop() => None,
        }
    }

    /// Prepares the folder, and runs the replica until it ends or needs a copy.
    async fn run_once(&self) -> Result<()> {
        let groups = &self.groups;
        let group = self.group;
        let id = self.id;
        let prepare = groups.run_blocking(move |router| {
            let folder = router.replica_folder(group)?;
            folder.restore(router, id, &|report| log_restore(group, report))?;
            Ok((folder.prepare(router, id, &|applied| log_erasures(group, applied))?, folder))
        });
        let (prerequisite, folder) = prepare.await?;
        if let StartPrerequisite::Copy(copy_folder, target) = prerequisite {
            return self.copy(&copy_folder, &target).await;
        }
        let ReplicaFolder { dir, options, .. } = folder.clone();
        let db = groups.run_blocking(move |_| options.create(false).as_member().open(dir)).await?;
        let run_result = self.run_raft(&db).await;
        let with_copy_target = |missing: MissingEntries| {
            Ok((missing, members::copy_sources(db.database(), Some(&missing))?.0))
        };
        let missing = run_result.and_then(|missing| missing.map(with_copy_target).transpose());
        let closed = groups.run_blocking(move |_| db.close()).await;
        let Some((missing, target)) = missing? else { return closed };
        tracing::warn!(
            group,
            "the other replicas cannot send all log entries that this one lacks; copying their ledgers"
        );
        match groups
            .run_blocking(move |_| {
                ReceivingFolder::for_stopped_node(&folder.dir, &folder.options, Some(&missing))
            })
            .await?
        {
            Some(copy_folder) => self.copy(&copy_folder, &target).await,
            None => Ok(()),
        }
    }

    async fn copy(&self, folder: &ReceivingFolder, target: &Target) -> Result<()> {
        let GroupManager { router, root, .. } = &*self.groups;
        let copying = async {
            // The leader has to add this replica first, which takes a moment.
            let mut failure = Error::new(Code::Unavailable, "no other node has a replica to copy");
            for attempt in 0..100 {
                let others = router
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
        self.unless_stopped(copying).await.unwrap_or(Ok(()))
    }

    /// Takes part in the group. Returns the entries that the replica lacks, if it has to copy all data.
    async fn run_raft(&self, db: &Db) -> Result<Option<MissingEntries>> {
        let GroupManager { router, root, config, .. } = &*self.groups;
        let election_ms =
            router.directory().groups.get(&self.group).and_then(|group| group.election_ms);
        let cluster =
            Arc::new(root.start_replica(db.database().clone(), &config.load(), election_ms).await?);
        router.survivors.set_started(self.group, Some(cluster.as_started_replica(root)));
        let outcome = match self.unless_stopped(cluster.catch_up()).await {
            Some(Ok(None)) => self.serve_requests(db, &cluster).await,
            other => other.unwrap_or(Ok(None)),
        };
        router.survivors.set_started(self.group, None);
        cluster.stop().await;
        outcome
    }

    /// Answers clients and other nodes.
    async fn serve_requests(
        &self,
        db: &Db,
        cluster: &Arc<ClusterNode>,
    ) -> Result<Option<MissingEntries>> {
        let groups = &self.groups;
        let group = self.group;
        let app = groups.app.for_group(db.clone(), cluster.contact().clone());
        let attestation = AttestationJobs::new(db.clone(), groups.config.clone());
        app.set_attestation_jobs(&attestation);
        let replica = Arc::new(RunningReplica {
            cluster: cluster.clone(),
            app,
            attestation: attestation.clone(),
        });
        let change = |change: &dyn Fn(&mut ReplicasByGroup)| {
            groups.replicas.rcu(|replicas| {
                let mut replicas = BTreeMap::clone(replicas);
                change(&mut replicas);
                replicas
            });
        };
        groups.router.add_replica(
            group,
            self.id,
            db.database().clone(),
            cluster.raft_group(&groups.root),
        );
        change(&|replicas| drop(replicas.insert(group, replica.clone())));
        groups.failures.lock().remove(&group);
        tracing::info!(group, "a replica runs");

        let serving = async {
            tokio::select! {
                RestartRequest::CopyMissingData(missing) = cluster.restart_request() => Ok(Some(missing)),
                error = wait_for_failure(db.database(), cluster) => Err(error),
                _ = async { tokio::join!(attestation.run(), background::resolve_in_doubt(groups, group), background::reconcile_members(groups, group)) } => Ok(None),
            }
        };
        let outcome = self.unless_stopped(serving).await;
        if *groups.is_stopping.borrow() {
            cluster.sign_logs().await;
        }
        change(&|replicas| drop(replicas.remove(&group)));
        let removed = groups.run_blocking(move |router| {
            router.remove_replica(group);
            Ok(())
        });
        removed.await?;
        outcome.unwrap_or(Ok(None))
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
async fn wait_for_failure(database: &Database, cluster: &ClusterNode) -> Error {
    loop {
        if let Some(error) = database.check_healthy().err().or_else(|| cluster.failure()) {
            return error;
        }
        tick::next(CHECK_INTERVAL).await;
    }
}
