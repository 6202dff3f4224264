//! Starts a node in one group: Raft on the log of its folder, its service for the other nodes, and its background
//! tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::Result;
use blockdb::unstable::Database;
use blockdb::unstable::limits::PROPOSAL_WAIT_MS_MAX;
use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::node::members::{self, NO_QUORUM_ADVICE, RejoinTask};
use blockdb::unstable::node::peers::{
    PeerChannelCache, PeerDispatcher, PeerNetwork, PeerService, PeerServiceState, RestartRequest,
};
use blockdb::unstable::node::raft::{
    self, AnnouncedCommitIndex, ApplyBudget, PRIMARY_GROUP, RaftStartParams, RaftTiming, ReadIndex,
    ReadLeases, TypeConfig,
};
use blockdb::unstable::node::recovery::MissingEntries;
use futures_util::FutureExt;
use rustls::ClientConfig;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::divergence_check::{self, DivergedNodes};
use super::forward::ForwardingPool;
use super::joining_nodes::JoiningNodes;
use super::leader_client::{self, LeaderRpcClient};
use super::leader_contact::LeaderContact;
use super::light_nodes;
use super::membership_monitor::MembershipMonitor;
use super::node_health::PeerHealthMap;
use super::raft_thread::RaftThread;
use super::rolling_upgrade::FeatureLevelUpgrade;
use super::{
    ClusterNode, POLL_INTERVAL, follower_reads, new_forwarding_pool, peer_listener, status_log,
};
use crate::config::{ClusterSettings, Config};
use crate::node::groups::GroupCallService;
use crate::requests::access::Authenticator;
use crate::tasks::run_blocking;
use crate::transport::peer_user;
use crate::transport::tls::TlsConfigs;

/// Interval of the log message while a starting node waits for a quorum.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// What all groups of a node have in common. Clones share it.
#[derive(Clone)]
pub(super) struct NodeResources {
    /// The one thread that runs Raft for all groups.
    pub raft_thread: RaftThread,
    /// The `PeerService` of each running group. A group adds its own at its start, and removes it
    /// at its shutdown.
    pub peer_services: PeerDispatcher,
    /// Serves the requests that the `GroupRouter` of another node sends.
    pub group_call_service: GroupCallService,
    /// Set by `ClusterNode::drain`, and not cleared before a restart. While it is set, each group of
    /// this node hands over its leadership as soon as it can.
    pub is_drained: Arc<AtomicBool>,
    /// The memory in which the followers of all groups apply large entries.
    apply_budget: ApplyBudget,
    /// The connections of the thread of Raft, which further groups share.
    raft_channels: PeerChannelCache,
    /// The connections of the tasks outside of Raft, as opposed to `raft_channels`.
    task_channels: PeerChannelCache,
    /// Connections to the ports of other nodes for clients, and the certificates that they use.
    pub forwarding_pool: Arc<ArcSwap<(Arc<ClientConfig>, ForwardingPool)>>,
}

impl ClusterNode {
    /// Starts the node of `database`. Without certificates in `tls` it listens on loopback addresses only, unless the
    /// server is insecure. Returns when all entries that were applied before the restart are applied again. If the
    /// other nodes have deleted some of them, or if the node has lost some that it has acknowledged, it must copy all
    /// data, and the inner result is the missing entries. New nodes are admitted by `authenticator`.
    pub async fn start(
        database: Arc<Database>,
        tls: Arc<TlsConfigs>,
        authenticator: Arc<Authenticator>,
        config: &Config,
    ) -> Result<Result<ClusterNode, MissingEntries>> {
        let identity = database.identity()?;
        let (_, addresses) = members::local_member(&database)?;
        let allows_remote = config.insecure || tls.node_listener_config.load().is_some();
        if !allows_remote {
            peer_user::check_is_supported("give the nodes certificates with --certs")?;
        }
        let resources = NodeResources {
            raft_thread: RaftThread::start()?,
            peer_services: PeerDispatcher::default(),
            group_call_service: GroupCallService::new(identity),
            is_drained: Arc::default(),
            apply_budget: ApplyBudget::default(),
            raft_channels: PeerChannelCache::default(),
            task_channels: PeerChannelCache::default(),
            forwarding_pool: Arc::new(ArcSwap::from_pointee(new_forwarding_pool(
                tls.forwarding_client.load_full(),
            ))),
        };
        let listener = resources
            .raft_thread
            .run(async move || peer_listener::listen(&addresses, allows_remote).await)
            .await?;
        let mut cluster =
            ClusterNode::start_group(database, tls.clone(), resources.clone(), &config.cluster)
                .await?;

        // These tasks concern the node as a whole, so only group 0 has them.
        let ClusterNode {
            raft_node,
            database,
            leader_contact,
            membership_monitor,
            joining_nodes,
            leader_client,
            tasks,
            ..
        } = &mut cluster;
        let tasks = tasks.get_mut();
        let NodeResources {
            raft_thread,
            peer_services: services,
            group_call_service,
            is_drained,
            ..
        } = resources;
        let peers = PeerNetwork::new(identity, tls.node_certificate.clone())
            .with_versions(services.versions().clone());
        let mut level_upgrade =
            FeatureLevelUpgrade::new(identity.node_id, raft_node.clone(), database.clone(), peers);
        raft_thread.spawn(
            tasks,
            peer_listener::serve(
                listener,
                tls,
                (services, group_call_service),
                authenticator,
                config.insecure,
            ),
        );
        tasks.spawn(membership_monitor.clone().run().boxed());
        tasks.spawn(members::promote_learners_loop(raft_node.clone(), database.clone()).boxed());
        tasks.spawn(
            status_log::log_status_changes(
                raft_node.clone(),
                identity,
                database.clone(),
                leader_contact.clone(),
                joining_nodes.clone(),
            )
            .boxed(),
        );
        if config.cluster.prefers_lead {
            tasks.spawn(
                leader_client
                    .clone()
                    .request_leadership_loop(move || !is_drained.load(Ordering::Relaxed))
                    .boxed(),
            );
        }

        let catch_up_result = cluster.catch_up().await;
        if matches!(catch_up_result, Ok(None)) {
            // The first call of a client may need to know what the other nodes can read.
            level_upgrade.poll_members().await;
            cluster.tasks.get_mut().spawn(level_upgrade.run_until_complete().boxed());
        } else {
            cluster.stop().await;
        }
        Ok(catch_up_result?.map_or(Ok(cluster), Err))
    }

    /// Starts a replica of another group on this node. `election_ms` replaces the setting of the node. The caller must
    /// call [`ClusterNode::catch_up`] before it uses the replica, and [`ClusterNode::stop`] at the end.
    pub(crate) async fn start_replica(
        &self,
        database: Arc<Database>,
        config: &Config,
        election_ms: Option<u32>,
    ) -> Result<ClusterNode> {
        let election_ms = election_ms.unwrap_or(config.cluster.election_ms);
        // A node can have many groups. Their followers still miss at least seven heartbeats before they ask for votes.
        let heartbeat_ms = election_ms / 5 * 2;
        let settings = ClusterSettings {
            prefers_lead: false,
            election_ms,
            heartbeat_ms,
            ..config.cluster.clone()
        };
        ClusterNode::start_group(database, self.tls.clone(), self.resources.clone(), &settings)
            .await
    }

    async fn start_group(
        database: Arc<Database>,
        tls: Arc<TlsConfigs>,
        resources: NodeResources,
        settings: &ClusterSettings,
    ) -> Result<ClusterNode> {
        let identity = database.identity()?;
        let log = cluster_bootstrap::open_log(&database)?;
        let timing = RaftTiming {
            heartbeat_interval_ms: settings.heartbeat_ms.into(),
            election_timeout_ms: settings.election_ms.into(),
        };

        // Start Raft on the log of the database.
        let announced_commit = AnnouncedCommitIndex::default();
        let raft_database = database.clone();
        let network = |channels: &PeerChannelCache| {
            let peers = PeerNetwork::new(identity, tls.node_certificate.clone())
                .with_versions(resources.peer_services.versions().clone())
                .for_group(log.group_number());
            if log.group_number() == PRIMARY_GROUP {
                peers
            } else {
                peers.with_shared_channels(channels.clone())
            }
        };
        let peers = network(&resources.task_channels);
        database.set_erasure_wait_s(settings.erasure_wait_s);
        let leases = settings.read_leases.then(|| Arc::new(ReadLeases::new(log.clone(), &timing)));
        let peer_state = Arc::<PeerServiceState>::default();
        let applied_positions = peer_state.applied_positions().clone();
        let params = RaftStartParams {
            node_id: identity.node_id,
            settings: raft::settings_from_timing(&timing)?,
            network: network(&resources.raft_channels)
                .with_applied_positions(applied_positions.clone()),
            announced_commit: announced_commit.clone(),
            leases: leases.clone(),
            log: log.clone(),
            retained_log_bytes: database.tuning().log_bytes_max,
            lag_bytes_max: u64::from(settings.log_mb) << 20,
            apply_budget: resources.apply_budget.clone(),
            runtime: resources.raft_thread.clone(),
            proposal_timeout: Duration::from_millis(PROPOSAL_WAIT_MS_MAX),
        };
        let node = resources
            .raft_thread
            .run(async move || raft::start_node::<TypeConfig, _, _>(&raft_database, params).await)
            .await?;
        // The node asks the others for its earlier votes and entries, before it takes part in their decisions.
        let rejoin = RejoinTask::begin(node.clone(), log.clone()).await?;
        // Serve the requests of the other nodes, and connect the database to the leader.
        let read_index = Arc::new(ReadIndex::new(
            node.clone(),
            log.clone(),
            &database,
            announced_commit,
            leases,
            peers.clone(),
        ));
        let (restart_sender, restart_receiver) = mpsc::channel(1);
        let service = PeerService::new(
            identity,
            node.clone(),
            read_index.clone(),
            database.clone(),
            (log.clone(), rejoin.gate().clone()),
            restart_sender.clone(),
            settings.prefers_lead,
        );
        resources
            .peer_services
            .add(service.with_drained(resources.is_drained.clone()).with_state(peer_state.clone()));
        let leader_client = LeaderRpcClient::new(
            identity,
            node.clone(),
            peers.clone(),
            (log.clone(), rejoin.gate().clone()),
        );
        database.leader_client.set(Arc::new(leader_client.clone()));

        // Start the background tasks, which run until the node stops.
        let diverged_nodes = DivergedNodes::default();
        let peer_health = PeerHealthMap::default();
        let leader_contact = LeaderContact::new();
        let membership_monitor = MembershipMonitor::new(
            identity,
            node.clone(),
            database.clone(),
            peers.clone(),
            leader_contact.clone(),
        );
        let mut tasks = JoinSet::new();
        // A light node has only the system collection of group 0, which is its catalog.
        if database.status().is_catalog_only {
            tasks.spawn(
                light_nodes::watch_for_promotion(
                    database.clone(),
                    identity.node_id,
                    restart_sender.clone(),
                )
                .boxed(),
            );
        }
        tasks.spawn(leader_client.clone().renew_lease_loop(read_index.clone()).boxed());
        tasks.spawn(run_rejoin(rejoin, membership_monitor.clone(), restart_sender).boxed());
        tasks.spawn(
            divergence_check::compare_ledgers_loop(
                database.clone(),
                identity,
                node.clone(),
                peers,
                diverged_nodes.clone(),
                peer_health.clone(),
            )
            .boxed(),
        );
        tasks.spawn(
            leader_contact
                .clone()
                .monitor(leader_client.clone(), node.clone(), database.clone())
                .boxed(),
        );
        tasks.spawn(
            leader_client::keep_drained_loop(
                node.clone(),
                applied_positions,
                resources.is_drained.clone(),
                leader_contact.clone(),
            )
            .boxed(),
        );
        Ok(ClusterNode {
            identity,
            raft_node: node,
            log,
            database,
            read_index,
            resources,
            group_problems: ArcSwap::default(),
            node_replacement_problems: ArcSwap::default(),
            joining_nodes: JoiningNodes::new(peer_state.clone()),
            peer_state,
            read_index_cache: follower_reads::ReadIndexCache::default(),
            restart_receiver: Mutex::new(restart_receiver),
            tls,
            diverged_nodes,
            peer_health,
            leader_contact,
            membership_monitor,
            leader_client,
            tasks: Mutex::new(tasks),
        })
    }

    /// Waits until this node has applied all entries that it had seen before its restart. Returns the entries that it
    /// lacks if the other nodes have deleted them.
    pub(crate) async fn catch_up(&self) -> Result<Option<MissingEntries>> {
        // A node that was removed must not offer its old data.
        self.membership_monitor.query_all_members().await;
        let database = &self.database;
        let min_readable_index = self
            .database
            .restart_point_member_state()
            .map_or(0, |member| member.min_readable_index);
        let mut logged_at = Instant::now();
        loop {
            if let Ok(RestartRequest::CopyMissingData(missing)) =
                timeout(POLL_INTERVAL, self.wait_for_restart_request()).await
            {
                return Ok(Some(missing));
            }
            if let Some(retired_error) = self.leader_contact.retirement_error() {
                return Err(retired_error);
            }
            // The folder may be an older copy, from before the other nodes have joined.
            database.check_healthy()?;
            if database.status().applied_index >= min_readable_index {
                break;
            }
            if logged_at.elapsed() > WAIT_LOG_INTERVAL {
                logged_at = Instant::now();
                let applied = database.status().applied_index;
                tracing::warn!(
                    applied,
                    seen = min_readable_index,
                    "waiting for the other nodes: {NO_QUORUM_ADVICE}"
                );
            }
        }
        let database = self.database.clone();
        let open = move || database.finish_opening();
        let report = run_blocking("the opening of the database", open).await?;
        report.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(None)
    }
}

/// Rejoins the replica to its group. If it has lost entries, requests a copy through `restart_sender`.
async fn run_rejoin(
    rejoin: RejoinTask<TypeConfig>,
    membership_monitor: MembershipMonitor,
    restart_sender: mpsc::Sender<RestartRequest>,
) {
    let on_lost_entries = |missing_entries: MissingEntries| {
        tracing::error!(
            entry = missing_entries.last_purged.index,
            "the folder of this node is an older copy: it lacks log entries that the node has acknowledged. The node \
             does not vote, and copies all data of another one"
        );
        // The channel is full if the node is about to copy the data.
        let _ = restart_sender.try_send(RestartRequest::CopyMissingData(missing_entries));
    };
    rejoin.run(|member| membership_monitor.query_member(member), on_lost_entries).await;
}
