//! The state that the parts of a running server share: the database, the configuration in force, metrics, health, and
//! the phase between start and end.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use blockdb::Db;
use blockdb::hosting::Database;
use blockdb_proto::v1::block_db_server::BlockDbServer;
use tokio::sync::watch;
use tonic::server::NamedService;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::app::App;
use crate::config::Config;
use crate::grpc::Service;
use crate::health::metrics::Metrics;
use crate::health::monitor::Report;
use crate::jobs::attesting::Attesting;
use crate::jobs::following::Followed;
use crate::jobs::protections::Protections;
use crate::jobs::unusual::Unusual;
use crate::node::cluster::Cluster;
use crate::node::groups::{self, Replicas};
use crate::transport::tls::Tls;

/// The phases of a server, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// It accepts connections and requests.
    Serving,
    /// It accepts no more connections. Running calls continue, and feeds end.
    Ending,
    /// The time limit for running calls has passed. The remaining connections are closed.
    Over,
}

/// The shared state of a running server.
#[derive(Debug, blockdb_derive::ThreadSafe)]
pub struct Running {
    /// Access to the database for requests.
    pub app: App,
    /// The configuration in force. A reload replaces it as a whole, and readers take no lock.
    pub config: Arc<ArcSwap<Config>>,
    /// Why the configuration file was refused when it was last read.
    pub(crate) invalid_settings: ArcSwapOption<String>,
    /// What the configuration takes from the database, and the required protections that do not work.
    pub(crate) protections: Protections,
    /// Counters of the server itself.
    pub metrics: Metrics,
    /// The results of the last health checks. Only the monitor replaces them.
    pub health: ArcSwap<Report>,
    /// Certificates.
    pub tls: Arc<Tls>,
    /// The jobs that get the logs of group 0 cosigned, published and time-stamped.
    pub attesting: Arc<Attesting>,
    /// The state of the followed PostgreSQL database.
    pub followed: Arc<Followed>,
    /// The usual activity, and what differs from it.
    pub(crate) unusual: Unusual,
    /// The node of the cluster, if the server belongs to one.
    pub cluster: Option<Arc<Cluster>>,
    /// The replicas of further groups on this node.
    pub replicas: Replicas,
    /// Reports readiness to clients of the gRPC health protocol (`grpc.health.v1`).
    pub grpc_health: HealthReporter,
    /// The phase of the shutdown. Only `enter` changes it, and only to a later one.
    phase: watch::Sender<Phase>,
}

impl Running {
    /// A server in the phase [`Phase::Serving`].
    pub fn new(app: App, config: Config, tls: Arc<Tls>, cluster: Option<Arc<Cluster>>) -> Self {
        app.backups.configure(&config.backup, app.engine.wall_us());
        let config = Arc::new(ArcSwap::from_pointee(config));
        let attesting = Attesting::new(app.db.clone(), config.clone());
        app.set_attesting(&attesting);
        let replicas = Replicas::default();
        let followed = Arc::default();
        Running {
            metrics: Metrics::new(
                &app,
                &config,
                &attesting,
                cluster.as_ref(),
                &replicas,
                &followed,
            ),
            invalid_settings: ArcSwapOption::empty(),
            protections: Protections::new(config.load_full()),
            followed,
            unusual: Unusual::default(),
            attesting,
            app,
            config,
            tls,
            cluster,
            replicas,
            health: ArcSwap::default(),
            grpc_health: HealthReporter::new(),
            phase: watch::Sender::new(Phase::Serving),
        }
    }

    /// The engine without access checks, for work of the server itself.
    pub fn database(&self) -> &Arc<Database> {
        &self.app.engine
    }

    /// The databases of all groups on this node, beginning with group 0. They do not check access.
    pub fn databases(&self) -> Vec<Db> {
        groups::databases(&self.app.db, &self.replicas)
    }

    /// The witnesses that have cosigned another history of a log, in all groups that this node leads.
    pub fn other_histories(&self) -> Vec<String> {
        let replicas = self.replicas.load();
        let further = replicas.values().flat_map(|replica| replica.other_histories());
        self.attesting.other_histories().into_iter().chain(further).collect()
    }

    /// Stores the results of the health checks, and reports readiness over gRPC.
    pub async fn tell_health(&self, report: Report) {
        let status = match report.is_ready() && self.phase() == Phase::Serving {
            true => ServingStatus::Serving,
            false => ServingStatus::NotServing,
        };
        self.health.store(Arc::new(report));
        // The empty name stands for the whole server.
        for name in ["", BlockDbServer::<Service>::NAME] {
            self.grpc_health.set_service_status(name, status).await;
        }
    }

    /// The current phase.
    pub fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Enters `phase`, unless the server is in a later one.
    pub fn enter(&self, phase: Phase) {
        self.phase.send_if_modified(|now| {
            let later = *now < phase;
            *now = phase.max(*now);
            later
        });
    }

    /// Waits until the server reaches `phase` or a later one.
    pub fn reached(&self, phase: Phase) -> impl Future<Output = ()> + Send + use<> {
        let mut seen = self.phase.subscribe();
        async move {
            // This fails only if the sender was dropped. Then the server has ended, which is later than any phase.
            let _ = seen.wait_for(|now| *now >= phase).await;
        }
    }
}

/// Converts a setting in milliseconds.
pub fn ms(milliseconds: u32) -> Duration {
    Duration::from_millis(u64::from(milliseconds))
}
