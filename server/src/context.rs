//! The state that the parts of a running server share: the database, the configuration in force, metrics,
//! health, and the phase between start and end.
//!
//! A cluster consists of Raft groups. Group 0 describes the cluster; the others are called further groups.
//! A protection is a safeguard that a database can require of its servers, such as tokens or backups.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use blockdb::Db;
use blockdb::unstable::Database;
use blockdb_proto::v1::block_db_server::BlockDbServer;
use tokio::sync::watch;
use tonic::server::NamedService;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::app::App;
use crate::config::Config;
use crate::grpc::ClientService;
use crate::health::metrics::ServerMetrics;
use crate::health::monitor::HealthReport;
use crate::jobs::attestation::AttestationJobs;
use crate::jobs::cdc::CdcStatusCell;
use crate::jobs::protections::ProtectionState;
use crate::node::cluster::ClusterNode;
use crate::node::groups::{self, RunningReplicas};
use crate::transport::tls::TlsConfigs;

/// The phases of a server, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerPhase {
    /// It accepts connections and requests.
    Serving,
    /// It accepts no more connections. Running calls continue, and feeds end.
    Draining,
    /// The time limit for running calls has passed. The remaining connections are closed.
    Closing,
}

/// The shared state of a running server.
#[derive(Debug, blockdb_derive::ThreadSafe)]
pub struct ServerContext {
    /// Access to the database for requests.
    pub app: App,
    /// The configuration in force. A reload replaces it as a whole, and readers take no lock.
    pub config: Arc<ArcSwap<Config>>,
    /// Why the configuration file was refused when it was last read.
    pub(crate) config_reload_error: ArcSwapOption<String>,
    /// What the configuration takes from the database, and the required protections that do not work.
    pub(crate) protections: ProtectionState,
    /// Counters of the server itself.
    pub metrics: ServerMetrics,
    /// The results of the last health checks. Only the monitor replaces them.
    pub health: ArcSwap<HealthReport>,
    /// Certificates.
    pub tls: Arc<TlsConfigs>,
    /// The jobs that get the logs of group 0 cosigned, published and time-stamped.
    pub attestation_jobs: Arc<AttestationJobs>,
    /// The state of the followed PostgreSQL database.
    pub cdc_status: Arc<CdcStatusCell>,
    /// The node of the cluster, if the server belongs to one.
    pub cluster: Option<Arc<ClusterNode>>,
    /// The replicas of further groups on this node.
    pub replicas: RunningReplicas,
    /// Reports readiness to clients of the gRPC health protocol (`grpc.health.v1`).
    pub grpc_health: HealthReporter,
    /// The phase of the shutdown. Only `enter_phase` changes it, and only to a later one.
    phase: watch::Sender<ServerPhase>,
}

impl ServerContext {
    /// A server in the phase [`ServerPhase::Serving`].
    pub fn new(
        app: App,
        config: Config,
        tls: Arc<TlsConfigs>,
        cluster: Option<Arc<ClusterNode>>,
    ) -> Self {
        app.backups.configure(&config.backup, app.unrestricted_engine.wall_us());
        let config = Arc::new(ArcSwap::from_pointee(config));
        let attestation_jobs = AttestationJobs::new(app.db.clone(), config.clone());
        app.set_attestation_jobs(&attestation_jobs);
        let replicas = RunningReplicas::default();
        let cdc_status = Arc::default();
        ServerContext {
            metrics: ServerMetrics::new(
                &app,
                &config,
                &attestation_jobs,
                cluster.as_ref(),
                &replicas,
                &cdc_status,
            ),
            config_reload_error: ArcSwapOption::empty(),
            protections: ProtectionState::new(config.load_full()),
            cdc_status,
            attestation_jobs,
            app,
            config,
            tls,
            cluster,
            replicas,
            health: ArcSwap::default(),
            grpc_health: HealthReporter::new(),
            phase: watch::Sender::new(ServerPhase::Serving),
        }
    }

    /// The engine without access checks, for work of the server itself.
    pub fn database(&self) -> &Arc<Database> {
        &self.app.unrestricted_engine
    }

    /// The databases of all groups on this node, beginning with group 0. They do not check access.
    pub fn databases(&self) -> Vec<Db> {
        groups::all_databases(&self.app.db, &self.replicas)
    }

    /// The witnesses that have cosigned another history of a log, in all groups that this node leads.
    pub fn fork_reports(&self) -> Vec<String> {
        let replicas = self.replicas.load();
        let other_groups = replicas.values().flat_map(|replica| replica.fork_reports());
        self.attestation_jobs.fork_reports().into_iter().chain(other_groups).collect()
    }

    /// Stores the results of the health checks, and reports readiness over gRPC.
    pub async fn publish_health(&self, report: HealthReport) {
        let status = match report.is_ready() && self.phase() == ServerPhase::Serving {
            true => ServingStatus::Serving,
            false => ServingStatus::NotServing,
        };
        self.health.store(Arc::new(report));
        // The empty name stands for the whole server.
        for name in ["", BlockDbServer::<ClientService>::NAME] {
            self.grpc_health.set_service_status(name, status).await;
        }
    }

    /// The current phase.
    pub fn phase(&self) -> ServerPhase {
        *self.phase.borrow()
    }

    /// Enters `phase`, unless the server is in a later one.
    pub fn enter_phase(&self, phase: ServerPhase) {
        self.phase.send_if_modified(|current| {
            let is_later = *current < phase;
            *current = phase.max(*current);
            is_later
        });
    }

    /// Waits until the server reaches `phase` or a later one.
    pub fn wait_for_phase(&self, phase: ServerPhase) -> impl Future<Output = ()> + Send + use<> {
        let mut receiver = self.phase.subscribe();
        async move {
            // This fails only if the sender was dropped. Then the server has ended, which is later than any phase.
            let _ = receiver.wait_for(|current| *current >= phase).await;
        }
    }
}

/// Converts a setting in milliseconds.
pub fn duration_from_ms(milliseconds: u32) -> Duration {
    Duration::from_millis(u64::from(milliseconds))
}
