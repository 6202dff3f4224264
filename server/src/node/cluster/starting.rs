//! Starts a node in one group: Raft on the log of its folder, its service for the other nodes, and its background
//! tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::Result;
use blockdb::hosting::Database;
use blockdb::hosting::limits::PROPOSAL_MS_MAX;
use blockdb::hosting::node::founding;
use blockdb::hosting::node::members::{self, Returning, WITHOUT_MAJORITY};
use blockdb::hosting::node::peers::{Channels, Notes, PeerService, Peers, Services, Wanted};
use blockdb::hosting::node::raft::{
    self, Announced, GROUP, Leases, Rounds, Start, Timing, TypeConfig,
};
use blockdb::hosting::node::recovering::MissingEntries;
use futures_util::FutureExt;
use rustls::ClientConfig;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::comparing::{self, Differing};
use super::conditions::Conditions;
use super::contact::Contact;
use super::forward::Forwarding;
use super::joiners::Joiners;
use super::leading::{self, Way};
use super::light;
use super::raft_thread::RaftThread;
use super::standing::Standing;
use super::upgrading::Upgrading;
use super::{Cluster, LOOK, changes, forwarding_with, listening, reading};
use crate::config::{ClusterSettings, Config};
use crate::node::groups::Answering;
use crate::requests::access::Access;
use crate::tasks::blocking;
use crate::transport::tls::Tls;

/// Interval of the log message while a starting node waits for a quorum.
const TELL: Duration = Duration::from_secs(5);

/// What all groups of a node have in common. Clones share it.
#[derive(Clone)]
pub(super) struct Common {
    /// The one thread that runs Raft for all groups.
    pub raft: RaftThread,
    /// The `PeerService` of each running group. A group adds its own at its start, and removes it
    /// at its shutdown.
    pub services: Services,
    /// Serves the requests that the `GroupRouter` of another node sends.
    pub answering: Answering,
    /// Set by `ClusterNode::drain`, and not cleared before a restart. While it is set, each group of
    /// this node hands over its leadership as soon as it can.
    pub is_drained: Arc<AtomicBool>,
    /// The connections of the thread of Raft, which further groups share.
    raft_channels: Channels,
    /// The connections of the tasks outside of Raft, as opposed to `raft_channels`.
    other_channels: Channels,
    /// Connections to the ports of other nodes for clients, and the certificates that they use.
    pub forwarding: Arc<ArcSwap<(Arc<ClientConfig>, Forwarding)>>,
}

impl Cluster {
    /// Starts the node of `database`. Without certificates in `tls` it listens on loopback addresses only, unless the
    /// server is insecure. Returns when all entries that were applied before the restart are applied again. If the
    /// other nodes have deleted some of them, or if the node has lost some that it has acknowledged, it must copy all
    /// data, and the inner result is the missing entries. New nodes are admitted by `access`.
    pub async fn start(
        database: Arc<Database>,
        tls: Arc<Tls>,
        access: Arc<Access>,
        config: &Config,
    ) -> Result<Result<Cluster, MissingEntries>> {
        let identity = database.identity()?;
        let (_, own) = members::own(&database)?;
        let is_safe = config.insecure || tls.nodes.load().is_some();
        let common = Common {
            raft: RaftThread::start()?,
            services: Services::default(),
            answering: Answering::new(identity),
            is_drained: Arc::default(),
            raft_channels: Channels::default(),
            other_channels: Channels::default(),
            forwarding: Arc::new(ArcSwap::from_pointee(forwarding_with(
                tls.forwarding.load_full(),
            ))),
        };
        let listener =
            common.raft.run(async move || listening::listen(&own, is_safe).await).await?;
        let mut cluster =
            Cluster::begin(database, tls.clone(), common.clone(), &config.cluster).await?;

        // These tasks concern the node as a whole, so only group 0 has them.
        let Cluster { node, database, contact, standing, joiners, way, tasks, .. } = &mut cluster;
        let tasks = tasks.get_mut();
        let Common { raft, services, answering, is_drained, .. } = common;
        let peers = Peers::new(identity, tls.node.clone());
        let mut upgrading = Upgrading::new(identity.node, node.clone(), database.clone(), peers);
        raft.spawn(tasks, listening::serve(listener, tls, (services, answering), access));
        tasks.spawn(standing.clone().keep().boxed());
        tasks.spawn(members::promote(node.clone(), database.clone()).boxed());
        tasks.spawn(
            changes::tell(
                node.clone(),
                identity,
                database.clone(),
                contact.clone(),
                joiners.clone(),
            )
            .boxed(),
        );
        if config.cluster.prefers_lead {
            tasks.spawn(
                way.clone().prefer_lead(move || !is_drained.load(Ordering::Relaxed)).boxed(),
            );
        }

        let missing = cluster.catch_up().await;
        if matches!(missing, Ok(None)) {
            // The first call of a client may need to know what the other nodes can read.
            upgrading.round().await;
            cluster.tasks.get_mut().spawn(upgrading.complete().boxed());
        } else {
            cluster.stop().await;
        }
        Ok(missing?.map_or(Ok(cluster), Err))
    }

    /// Starts a replica of another group on this node. `election_ms` replaces the setting of the node. The caller must
    /// call [`ClusterNode::catch_up`] before it uses the replica, and [`ClusterNode::stop`] at the end.
    pub(crate) async fn begin_replica(
        &self,
        database: Arc<Database>,
        config: &Config,
        election_ms: Option<u32>,
    ) -> Result<Cluster> {
        let election_ms = election_ms.unwrap_or(config.cluster.election_ms);
        // A node can have many groups. Their followers still miss at least seven heartbeats before they ask for votes.
        let heartbeat_ms = election_ms / 5 * 2;
        let settings = ClusterSettings {
            prefers_lead: false,
            election_ms,
            heartbeat_ms,
            ..config.cluster.clone()
        };
        Cluster::begin(database, self.tls.clone(), self.common.clone(), &settings).await
    }

    async fn begin(
        database: Arc<Database>,
        tls: Arc<Tls>,
        common: Common,
        settings: &ClusterSettings,
    ) -> Result<Cluster> {
        let identity = database.identity()?;
        let log = founding::open_log(&database)?;
        let timing = Timing {
            heartbeat_ms: settings.heartbeat_ms.into(),
            election_ms: settings.election_ms.into(),
        };

        // Start Raft on the log of the database.
        let announced = Announced::default();
        let own = database.clone();
        let network = |channels: &Channels| {
            let peers = Peers::new(identity, tls.node.clone()).of_group(log.group());
            if log.group() == GROUP { peers } else { peers.sharing(channels.clone()) }
        };
        let peers = network(&common.other_channels);
        database.set_erasure_wait_s(settings.erasure_wait_s);
        let leases = settings.read_leases.then(|| Arc::new(Leases::new(log.clone(), &timing)));
        let start = Start {
            number: identity.node,
            config: raft::config(&timing)?,
            network: network(&common.raft_channels),
            announced: announced.clone(),
            leases: leases.clone(),
            log: log.clone(),
            log_bytes_max: database.tuning().log_bytes_max,
            behind_bytes_max: u64::from(settings.log_mb) << 20,
            waiting: common.raft.clone(),
            patience: Duration::from_millis(PROPOSAL_MS_MAX),
        };
        let node = common
            .raft
            .run(async move || raft::start::<TypeConfig, _, _>(&own, start).await)
            .await?;
        // The node asks the others what it has promised to them, before it takes part in their decisions.
        let returning = Returning::begin(node.clone(), log.clone()).await?;
        // Serve the requests of the other nodes, and connect the database to the leader.
        let rounds = Arc::new(Rounds::new(
            node.clone(),
            log.clone(),
            &database,
            announced,
            leases,
            peers.clone(),
        ));
        let notes = Arc::<Notes>::default();
        let (give, wanted) = mpsc::channel(1);
        let service = PeerService::new(
            identity,
            node.clone(),
            rounds.clone(),
            database.clone(),
            (log.clone(), returning.probation().clone()),
            give.clone(),
            settings.prefers_lead,
        );
        common
            .services
            .add(service.with_drained(common.is_drained.clone()).with_notes(notes.clone()));
        let way = Way::new(
            identity,
            node.clone(),
            peers.clone(),
            (log.clone(), returning.probation().clone()),
        );
        database.leader.set(Arc::new(way.clone()));

        // Start the background tasks, which run until the node stops.
        let differing = Differing::default();
        let conditions = Conditions::default();
        let contact = Contact::begin();
        let standing =
            Standing::new(identity, node.clone(), database.clone(), peers.clone(), contact.clone());
        let mut tasks = JoinSet::new();
        if database.status().is_light {
            tasks.spawn(
                light::fill_when_chosen(database.clone(), identity.node, give.clone()).boxed(),
            );
        }
        tasks.spawn(way.clone().keep_lease(rounds.clone()).boxed());
        tasks.spawn(pass_probation(returning, standing.clone(), give).boxed());
        tasks.spawn(
            comparing::compare(
                database.clone(),
                identity,
                node.clone(),
                peers,
                differing.clone(),
                conditions.clone(),
            )
            .boxed(),
        );
        tasks.spawn(contact.clone().keep(way.clone(), node.clone(), database.clone()).boxed());
        tasks.spawn(
            leading::stay_drained(node.clone(), common.is_drained.clone(), contact.clone()).boxed(),
        );
        Ok(Cluster {
            identity,
            node,
            log,
            database,
            rounds,
            common,
            problems_of_groups: ArcSwap::default(),
            problems_of_healing: ArcSwap::default(),
            joiners: Joiners::new(notes.clone()),
            notes,
            latest: reading::Latest::default(),
            wanted: Mutex::new(wanted),
            tls,
            differing,
            conditions,
            contact,
            standing,
            way,
            tasks: Mutex::new(tasks),
        })
    }

    /// Waits until this node has applied all entries that it had seen before its restart. Returns the entries that it
    /// lacks if the other nodes have deleted them.
    pub(crate) async fn catch_up(&self) -> Result<Option<MissingEntries>> {
        // A node that was removed must not offer its old data.
        self.standing.ask_all().await;
        let database = &self.database;
        let seen = self.database.restart_member().map_or(0, |member| member.seen);
        let mut told = Instant::now();
        loop {
            if let Ok(Wanted::Copy(missing)) = timeout(LOOK, self.wanted()).await {
                return Ok(Some(missing));
            }
            if let Some(ended) = self.contact.ended() {
                return Err(ended);
            }
            // The folder may be an older copy, from before the other nodes have joined.
            database.check_healthy()?;
            if database.status().applied >= seen {
                break;
            }
            if told.elapsed() > TELL {
                told = Instant::now();
                let applied = database.status().applied;
                tracing::warn!(applied, seen, "waiting for the other nodes: {WITHOUT_MAJORITY}");
            }
        }
        let database = self.database.clone();
        let open = move || database.finish_opening();
        let report = blocking("the opening of the database", open).await?;
        report.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(None)
    }
}

/// Rejoins the replica to its group. If it has lost entries, requests a copy through `restart_sender`.
async fn pass_probation(
    returning: Returning<TypeConfig>,
    standing: Standing,
    wanted: mpsc::Sender<Wanted>,
) {
    let report = |lost: MissingEntries| {
        tracing::error!(
            entry = lost.last.index,
            "the folder of this node is an older copy: it lacks log entries that the node has acknowledged. The node \
             does not vote, and copies all data of another one"
        );
        // The channel is full if the node is about to copy the data.
        let _ = wanted.try_send(Wanted::Copy(lost));
    };
    returning.run(|member| standing.ask(member), report).await;
}
