//! Runs the further groups of a node of a cluster. `core/src/sharding` has their logic. This module gives it a network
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
mod chores;
mod links;
mod recovering;
mod replica;
mod routing;
mod subject;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::hosting::node::groups::Hub;
use blockdb::hosting::system::Mutex;
use blockdb::{Code, Db, Result};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::app::App;
use crate::config::Config;
use crate::jobs::attesting::Attesting;
use crate::node::cluster::Cluster;
use crate::running::Running;
use crate::tasks::blocking;
use links::Network;

pub use links::Answering;
pub use routing::{Again, serve};

/// A running replica of a group other than 0.
#[derive(Debug)]
pub struct Replica {
    /// The Raft node of the replica, with its background tasks.
    cluster: Arc<Cluster>,
    /// Serves the requests of clients for the collections of this group.
    app: App,
    /// Has the logs of this group attested by outsiders, such as witnesses.
    attesting: Arc<Attesting>,
}

impl Replica {
    /// How outsiders attest the logs of its group.
    pub(crate) fn attesting(&self) -> &Attesting {
        &self.attesting
    }

    /// The witnesses that have cosigned another history of a log of this group.
    pub(crate) fn other_histories(&self) -> Vec<String> {
        self.attesting.other_histories()
    }
}

/// The running replicas of a node by group, without that of group 0. Clones share them.
pub type Replicas = Arc<ArcSwap<ByGroup>>;
type ByGroup = BTreeMap<u32, Arc<Replica>>;

impl Replica {
    /// The node in its group.
    pub fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }
}

/// Returns `root`, which is group 0, and the databases of the further `replicas`.
pub fn databases(root: &Db, replicas: &Replicas) -> Vec<Db> {
    let replicas = replicas.load();
    std::iter::once(root).chain(replicas.values().map(|replica| &replica.app.db)).cloned().collect()
}

/// The groups of a running node.
#[derive(Debug, blockdb_derive::ThreadSafe)]
pub struct Groups {
    /// The engine's side of the groups, which sends each call to the leader of its group.
    hub: Arc<Hub>,
    /// This node in group 0.
    root: Arc<Cluster>,
    /// Answers requests for group 0.
    app: App,
    /// Answers requests for the whole database.
    whole: App,
    /// The configuration in force. It is only read here.
    config: Arc<ArcSwap<Config>>,
    /// Shared with `Running`, whose metrics and health checks read it without a lock.
    replicas: Replicas,
    /// Why replicas do not run, by group.
    failures: Mutex<BTreeMap<u32, String>>,
    /// Why moves do not advance, by collection.
    obstacles: Mutex<BTreeMap<String, String>>,
    /// When this node last had all changes of tokens.
    tokens_at: Mutex<Option<Instant>>,
    /// Wakes the tasks that carry out what an operator has asked for.
    ordered: Notify,
    /// Set by `stop`, so that the background tasks end.
    is_stopping: watch::Sender<bool>,
    /// The background tasks. `stop` holds the lock until all of them have ended.
    tasks: tokio::sync::Mutex<JoinSet<()>>,
}

impl Groups {
    /// Starts the replicas that the directory lists for the node `root`, now and later. `running` serves its group 0.
    pub fn start(root: Arc<Cluster>, running: &Running) -> Result<Arc<Groups>> {
        let app = &running.app;
        let config = running.config.clone();
        let slot = Arc::<OnceLock<Weak<Groups>>>::default();
        let links = Arc::new(Network::new(root.clone(), slot.clone()));
        let hub = Hub::new(root.identity().node, app.engine.clone(), root.lead(&root), links);
        let groups = Arc::new(Groups {
            whole: app.of_whole(&hub, root.contact().clone())?,
            app: app.clone(),
            hub,
            root,
            config,
            replicas: running.replicas.clone(),
            failures: Mutex::default(),
            obstacles: Mutex::default(),
            tokens_at: Mutex::default(),
            ordered: Notify::new(),
            is_stopping: watch::Sender::new(false),
            tasks: tokio::sync::Mutex::default(),
        });
        slot.get_or_init(|| Arc::downgrade(&groups));
        groups.root.answering().connect(&groups.hub, app.shares.clone());
        groups
            .tasks
            .try_lock()
            .expect("no other task knows the groups yet")
            .spawn(chores::run(groups.clone()));
        Ok(groups)
    }

    /// Whether the cluster has further groups, as far as this node knows.
    pub fn exist(&self) -> bool {
        self.app.engine.status().has_groups
    }

    /// The collections of all groups, if the cluster has further groups.
    pub fn whole_database(&self) -> Option<Db> {
        self.exist().then(|| self.whole.db.clone())
    }

    /// Hands over the leadership of all further groups. The node must be drained already.
    pub async fn drain(&self) -> Result<()> {
        let replicas = self.replicas.load_full();
        let drained = futures_util::future::join_all(
            replicas.values().map(|replica| replica.cluster.hand_over()),
        )
        .await;
        let failed = replicas
            .keys()
            .zip(drained)
            .find_map(|(group, drained)| Some(drained.err()?.note(format!("in group {group}"))));
        failed.map_or(Ok(()), Err)
    }

    /// Tells the cluster not to replace this node while it is stopped.
    pub async fn announce_maintenance(&self) -> Result<()> {
        let announced = self.blocking(|hub| hub.announce_maintenance()).await;
        announced.map_err(|error| error.note("the node is drained, but the cluster may replace it"))
    }

    /// Creates a further administrator, and logs where its token is. Waits until the cluster has a leader.
    pub async fn create_administrator(self: Arc<Self>) {
        loop {
            match self.blocking(|hub| hub.create_administrator()).await {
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
    fn patience(&self) -> Option<Duration> {
        let seconds = self.config.load().cluster.replace_after_s;
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    /// Ends all calls that wait for locks or for other nodes.
    pub fn end_waits(&self) {
        self.hub.stop();
    }

    /// Stops and closes all replicas except that of group 0.
    pub async fn stop(&self) {
        self.hub.stop();
        self.is_stopping.send_replace(true);
        let mut tasks = self.tasks.lock().await;
        while tasks.join_next().await.is_some() {}
    }

    /// Waits until the node stops.
    async fn stopping(&self) {
        // The sender belongs to this value, so it cannot be dropped meanwhile.
        let _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// Runs `task` on a thread that may block.
    async fn blocking<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Arc<Hub>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let hub = self.hub.clone();
        blocking("a task of the groups", move || act(&hub)).await
    }

    /// What is wrong with the replicas of this node.
    fn own_problems(&self) -> Vec<String> {
        let failures = self.failures.lock().clone().into_iter();
        let mut problems: Vec<String> = failures
            .map(|(group, failure)| format!("its replica of group {group} does not run: {failure}"))
            .collect();
        problems.extend(self.hub.undecided());
        problems.extend(self.hub.times_ahead());
        for (group, replica) in self.replicas.load().iter() {
            let unpublished = replica.attesting.published.complaint(Instant::now());
            let own = replica
                .attesting
                .complaints()
                .into_iter()
                .chain(unpublished)
                .chain(replica.cluster.differences());
            problems.extend(own.map(|problem| format!("in group {group}, {problem}")));
        }
        problems
    }
}
