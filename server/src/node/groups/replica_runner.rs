//! Runs one replica of a group other than group 0: prepares its folder, starts it, and stops it when the
//! directory (the list of groups and their replicas in group 0) no longer lists it.
//!
//! A failure concerns only this replica. It is reported as a problem of the cluster, and the replica starts again
//! after a pause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::node::groups::{ReplicaFolder, ReplicaId, StartPrerequisite};
use blockdb::unstable::node::members;
use blockdb::unstable::node::peers::RestartRequest;
use blockdb::unstable::node::recovery::{MissingEntries, ReceivingFolder};
use blockdb::{AppliedErasures, Code, Db, Error, RestoreReport, RestoredCollection, Result};
use blockdb_proto::cluster::Target;
use tokio::time::sleep;

use super::{GroupManager, ReplicasByGroup, RunningReplica, group_tasks};
use crate::jobs::attestation::AttestationJobs;
use crate::node::cluster::{self, ClusterNode};
use crate::timer_alignment;

/// Interval at which a replica checks whether it is still wanted and healthy.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a failure.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Runs the replica `id` of `group` until it is not wanted any more, or the node stops.
pub async fn run_replica(group_manager: Arc<GroupManager>, group: u32, id: ReplicaId) {
    let runner = ReplicaRunner { group_manager, group, id };
    while runner.should_run() {
        let Err(error) = runner.run_once().await else { continue };
        if !runner.should_run() {
            break;
        }
        // The detail alone would lack the name of a damaged file or object.
        let failure = error.to_string();
        if runner.group_manager.replica_failures.lock().insert(group, failure.clone())
            != Some(failure)
        {
            tracing::error!(group, %error, "a replica has failed, and starts again");
        }
        runner.unless_stopped(sleep(RESTART_DELAY)).await;
    }
    runner.group_manager.replica_failures.lock().remove(&group);
}

/// The task that runs the replica `id` of `group` on this node.
struct ReplicaRunner {
    group_manager: Arc<GroupManager>,
    group: u32,
    id: ReplicaId,
}

impl ReplicaRunner {
    fn should_run(&self) -> bool {
        let GroupManager { router, group_zero_node, is_stopping, .. } = &*self.group_manager;
        let is_listed = router
            .directory()
            .groups
            .get(&self.group)
            .is_some_and(|group| group.all_replicas().any(|id| id == self.id));
        is_listed
            && group_zero_node.leader_contact().retirement_error().is_none()
            && !*is_stopping.borrow()
    }

    /// Waits for `work`. Returns `None` if the replica has to end before.
    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let unassigned = async {
            while self.should_run() {
                timer_alignment::wait_for_next_tick(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            output = work => Some(output),
            () = unassigned => None,
            () = self.group_manager.wait_for_stop() => None,
        }
    }

    /// Prepares the folder, and runs the replica until it ends or needs a copy.
    async fn run_once(&self) -> Result<()> {
        let group_manager = &self.group_manager;
        let group = self.group;
        let id = self.id;
        let prepare = group_manager.run_blocking(move |router| {
            let folder = router.replica_folder(group)?;
            folder.restore(router, id, &|report| log_restore(group, report))?;
            Ok((folder.prepare(router, id, &|applied| log_erasures(group, applied))?, folder))
        });
        let (prerequisite, folder) = prepare.await?;
        // A `Target` identifies this replica in its requests to the other nodes.
        if let StartPrerequisite::StateTransfer(copy_folder, target) = prerequisite {
            return self.copy_from_peers(&copy_folder, &target).await;
        }
        let ReplicaFolder { dir, options, .. } = folder.clone();
        let db = group_manager
            .run_blocking(move |_| options.create(false).as_member().open(dir))
            .await?;
        let run_result = self.run_raft(&db).await;
        let with_copy_target = |missing: MissingEntries| {
            Ok((missing, members::copy_sources(db.database(), Some(&missing))?.0))
        };
        let missing = run_result.and_then(|missing| missing.map(with_copy_target).transpose());
        let close_result = group_manager.run_blocking(move |_| db.close()).await;
        let Some((missing, target)) = missing? else { return close_result };
        tracing::warn!(
            group,
            "the other replicas cannot send all log entries that this one lacks; copying their ledgers"
        );
        match group_manager
            .run_blocking(move |_| {
                ReceivingFolder::for_stopped_node(&folder.dir, &folder.options, Some(&missing))
            })
            .await?
        {
            Some(copy_folder) => self.copy_from_peers(&copy_folder, &target).await,
            None => Ok(()),
        }
    }

    async fn copy_from_peers(&self, folder: &ReceivingFolder, target: &Target) -> Result<()> {
        let GroupManager { router, group_zero_node, .. } = &*self.group_manager;
        let copying = async {
            // The leader has to add this replica first, which takes a moment.
            let mut failure = Error::new(Code::Unavailable, "no other node has a replica to copy");
            for attempt in 0..100 {
                let others = router
                    .nodes_with_replica(self.group)
                    .into_iter()
                    .filter(|node| *node != group_zero_node.identity().node_id);
                for member in others
                    .filter_map(|node| {
                        members::find_member_addresses(group_zero_node.raft_node(), node)
                    })
                    .collect::<Vec<_>>()
                {
                    match cluster::try_copy_from_peer(
                        folder,
                        member.peer_address(),
                        target,
                        group_zero_node.certificate().as_deref(),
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
        let GroupManager { router, group_zero_node, config, .. } = &*self.group_manager;
        let election_ms =
            router.directory().groups.get(&self.group).and_then(|group| group.election_ms);
        let replica_node = Arc::new(
            group_zero_node
                .start_replica(db.database().clone(), &config.load(), election_ms)
                .await?,
        );
        router.recovery_candidates.set_started_replica(
            self.group,
            Some(replica_node.as_started_replica(group_zero_node)),
        );
        let outcome = match self.unless_stopped(replica_node.catch_up()).await {
            Some(Ok(None)) => self.serve_requests(db, &replica_node).await,
            other => other.unwrap_or(Ok(None)),
        };
        router.recovery_candidates.set_started_replica(self.group, None);
        replica_node.stop().await;
        outcome
    }

    /// Answers clients and other nodes.
    async fn serve_requests(
        &self,
        db: &Db,
        replica_node: &Arc<ClusterNode>,
    ) -> Result<Option<MissingEntries>> {
        let group_manager = &self.group_manager;
        let group = self.group;
        let app = group_manager
            .group_zero_app
            .for_group(db.clone(), replica_node.leader_contact().clone());
        let attestation = AttestationJobs::new(db.clone(), group_manager.config.clone());
        app.set_attestation_jobs(&attestation);
        let replica = Arc::new(RunningReplica {
            raft_node: replica_node.clone(),
            app,
            attestation: attestation.clone(),
        });
        let update_replicas = |change: &dyn Fn(&mut ReplicasByGroup)| {
            group_manager.replicas.rcu(|replicas| {
                let mut replicas = BTreeMap::clone(replicas);
                change(&mut replicas);
                replicas
            });
        };
        group_manager.router.add_replica(
            group,
            self.id,
            db.database().clone(),
            replica_node.raft_group(&group_manager.group_zero_node),
        );
        update_replicas(&|replicas| drop(replicas.insert(group, replica.clone())));
        group_manager.replica_failures.lock().remove(&group);
        tracing::info!(group, "a replica runs");

        let serving = async {
            tokio::select! {
                RestartRequest::CopyMissingData(missing) = replica_node.wait_for_restart_request() => Ok(Some(missing)),
                error = wait_for_failure(db.database(), replica_node) => Err(error),
                _ = async { tokio::join!(attestation.run(), group_tasks::resolve_in_doubt(group_manager, group), group_tasks::reconcile_members(group_manager, group)) } => Ok(None),
            }
        };
        let outcome = self.unless_stopped(serving).await;
        if *group_manager.is_stopping.borrow() {
            replica_node.sign_logs().await;
        }
        update_replicas(&|replicas| drop(replicas.remove(&group)));
        let removal = group_manager.run_blocking(move |router| {
            router.remove_replica(group);
            Ok(())
        });
        removal.await?;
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
    for message in &applied.not_applied {
        tracing::warn!(group, "{message}");
    }
}

/// Waits for a failure after which the replica cannot continue.
async fn wait_for_failure(database: &Database, replica_node: &ClusterNode) -> Error {
    loop {
        if let Some(error) = database.check_healthy().err().or_else(|| replica_node.failure()) {
            return error;
        }
        timer_alignment::wait_for_next_tick(CHECK_INTERVAL).await;
    }
}
