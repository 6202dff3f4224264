//! Runs the further groups of a node of a cluster. `core/src/multi_raft` has their logic. This module gives it a network
//! and threads, and sends each request of a client to the right group.
//!
//! ```text
//!   request ─▶ target.rs ──▶ routing.rs ─┬─ one collection ──▶ the leader of its group: here, or on another node
//!                                        ├─ a transaction ───▶ the node that has begun it
//!                                        ├─ keys and tokens ─▶ the leader of group 0
//!                                        └─ anything else ───▶ this node asks all groups
//! ```
//!
//! While a cluster has only group 0, requests do not pass through this module, and it only watches the directory and
//! the nodes.

mod admin;
mod group_tasks;
mod local_requests;
mod recovery;
mod replica_runner;
mod request_target;
mod routing;
mod transport;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::unstable::node::groups::GroupRouter;
use blockdb::unstable::system::Mutex;
use blockdb::{Code, Db, Result};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::app::App;
use crate::config::Config;
use crate::context::ServerContext;
use crate::jobs::attestation::AttestationJobs;
use crate::node::cluster::ClusterNode;
use crate::tasks::run_blocking;
use transport::GrpcGroupTransport;

pub use routing::{RerouteReason, serve_routed};
pub use transport::GroupCallService;

/// A running replica of a group other than 0.
#[derive(Debug)]
pub struct RunningReplica {
    /// The Raft node of the replica, with its background tasks.
    raft_node: Arc<ClusterNode>,
    /// Serves the requests of clients for the collections of this group.
    app: App,
    /// Has the logs of this group attested by outsiders, such as witnesses.
    attestation: Arc<AttestationJobs>,
}

impl RunningReplica {
    /// How outsiders attest the logs of its group.
    pub(crate) fn attestation(&self) -> &AttestationJobs {
        &self.attestation
    }

    /// The witnesses that have cosigned another history of a log of this group.
    pub(crate) fn fork_reports(&self) -> Vec<String> {
        self.attestation.fork_reports()
    }
}

/// The running replicas of a node by group, without that of group 0. Clones share them.
pub type RunningReplicas = Arc<ArcSwap<ReplicasByGroup>>;
type ReplicasByGroup = BTreeMap<u32, Arc<RunningReplica>>;

impl RunningReplica {
    /// The node in its group.
    pub fn raft_node(&self) -> &Arc<ClusterNode> {
        &self.raft_node
    }
}

/// Returns `group_zero_db`, which is group 0, and the databases of the further `replicas`.
pub fn all_databases(group_zero_db: &Db, replicas: &RunningReplicas) -> Vec<Db> {
    let replicas = replicas.load();
    std::iter::once(group_zero_db)
        .chain(replicas.values().map(|replica| &replica.app.db))
        .cloned()
        .collect()
}

/// The groups of a running node.
#[derive(Debug, blockdb_derive::ThreadSafe)]
pub struct GroupManager {
    /// The engine's side of the groups, which sends each call to the leader of its group.
    router: Arc<GroupRouter>,
    /// This node in group 0.
    group_zero_node: Arc<ClusterNode>,
    /// Answers requests for group 0.
    group_zero_app: App,
    /// Answers requests for the whole database.
    all_groups_app: App,
    /// The configuration in force. It is only read here.
    config: Arc<ArcSwap<Config>>,
    /// Shared with `ServerContext`, whose metrics and health checks read it without a lock.
    replicas: RunningReplicas,
    /// Why replicas do not run, by group.
    replica_failures: Mutex<BTreeMap<u32, String>>,
    /// Why moves do not advance, by collection.
    move_stall_reasons: Mutex<BTreeMap<String, String>>,
    /// When this node last had all changes of tokens.
    tokens_synced_at: Mutex<Option<Instant>>,
    /// Wakes the tasks that carry out what an operator has asked for.
    admin_request_signal: Notify,
    /// Set by `stop`, so that the background tasks end.
    is_stopping: watch::Sender<bool>,
    /// The background tasks. `stop` holds the lock until all of them have ended.
    tasks: tokio::sync::Mutex<JoinSet<()>>,
}

impl GroupManager {
    /// Starts the replicas that the directory lists for the node `root`, now and later. `context` serves its group 0.
    pub fn start(root: Arc<ClusterNode>, context: &ServerContext) -> Result<Arc<GroupManager>> {
        let app = &context.app;
        let config = context.config.clone();
        let manager_cell = Arc::<OnceLock<Weak<GroupManager>>>::default();
        let transport = Arc::new(GrpcGroupTransport::new(root.clone(), manager_cell.clone()));
        let router = GroupRouter::new(
            root.identity().node_id,
            app.unrestricted_engine.clone(),
            root.raft_group(&root),
            transport,
        );
        let groups = Arc::new(GroupManager {
            all_groups_app: app.for_all_groups(&router, root.leader_contact().clone())?,
            group_zero_app: app.clone(),
            router,
            group_zero_node: root,
            config,
            replicas: context.replicas.clone(),
            replica_failures: Mutex::default(),
            move_stall_reasons: Mutex::default(),
            tokens_synced_at: Mutex::default(),
            admin_request_signal: Notify::new(),
            is_stopping: watch::Sender::new(false),
            tasks: tokio::sync::Mutex::default(),
        });
        manager_cell.get_or_init(|| Arc::downgrade(&groups));
        groups
            .group_zero_node
            .group_call_service()
            .connect(&groups.router, app.permit_pools.clone());
        groups
            .tasks
            .try_lock()
            .expect("no other task knows the groups yet")
            .spawn(group_tasks::run(groups.clone()));
        Ok(groups)
    }

    /// Whether the cluster has further groups, as far as this node knows.
    pub fn has_secondary_groups(&self) -> bool {
        self.group_zero_app.unrestricted_engine.status().has_groups
    }

    /// The collections of all groups, if the cluster has further groups.
    pub fn cluster_db(&self) -> Option<Db> {
        self.has_secondary_groups().then(|| self.all_groups_app.db.clone())
    }

    /// Hands over the leadership of all further groups. The node must be drained already.
    pub async fn drain(&self) -> Result<()> {
        let replicas = self.replicas.load_full();
        let step_down_results = futures_util::future::join_all(
            replicas.values().map(|replica| replica.raft_node.step_down()),
        )
        .await;
        let first_error = replicas
            .keys()
            .zip(step_down_results)
            .find_map(|(group, result)| Some(result.err()?.note(format!("in group {group}"))));
        first_error.map_or(Ok(()), Err)
    }

    /// Tells the cluster not to replace this node while it is stopped.
    pub async fn announce_maintenance(&self) -> Result<()> {
        let result = self.run_blocking(|router| router.announce_maintenance()).await;
        result.map_err(|error| error.note("the node is drained, but the cluster may replace it"))
    }

    /// Creates a further administrator, and logs where its token is. Waits until the cluster has a leader.
    pub async fn create_administrator(self: Arc<Self>) {
        loop {
            match self.run_blocking(|router| router.create_administrator()).await {
                Ok(path) => {
                    let path = path.display();
                    return tracing::warn!(%path, "created an administrator; this file contains its token");
                }
                Err(error) if error.code() == Code::Unavailable && !*self.is_stopping.borrow() => {
                    tracing::warn!(%error, "the new administrator has to wait for a leader");
                }
                Err(error) => return tracing::error!(%error, "no administrator could be created"),
            }
        }
    }

    /// For how long a node may be silent before it is replaced. `None` if only operators do this.
    fn silent_node_timeout(&self) -> Option<Duration> {
        let seconds = self.config.load().cluster.replace_after_s;
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    /// Ends all calls that wait for locks or for other nodes.
    pub fn cancel_waits(&self) {
        self.router.stop();
    }

    /// Stops and closes all replicas except that of group 0.
    pub async fn stop(&self) {
        self.router.stop();
        self.is_stopping.send_replace(true);
        let mut tasks = self.tasks.lock().await;
        while tasks.join_next().await.is_some() {}
    }

    /// Waits until the node stops.
    async fn wait_for_stop(&self) {
        // The sender belongs to this value, so it cannot be dropped meanwhile.
        let _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// Runs `task` on a thread that may block.
    async fn run_blocking<T: Send + 'static>(
        &self,
        task: impl FnOnce(&Arc<GroupRouter>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let router = self.router.clone();
        run_blocking("a task of the groups", move || task(&router)).await
    }

    /// What is wrong with the replicas of this node.
    fn local_problems(&self) -> Vec<String> {
        let failures = self.replica_failures.lock().clone().into_iter();
        let mut problems: Vec<String> = failures
            .map(|(group, failure)| format!("its replica of group {group} does not run: {failure}"))
            .collect();
        problems.extend(self.router.in_doubt_txn_problems());
        problems.extend(self.router.clock_ahead_problems());
        for (group, replica) in self.replicas.load().iter() {
            let publishing_alert = replica.attestation.publishing.alert_message(Instant::now());
            let replica_problems = replica
                .attestation
                .alert_messages()
                .into_iter()
                .chain(publishing_alert)
                .chain(replica.raft_node.divergence_problems());
            problems.extend(replica_problems.map(|problem| format!("in group {group}, {problem}")));
        }
        problems
    }
}
