//! A running cluster of three nodes, and the calls of its operator.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use blockdb::api::remote::Credentials;
use blockdb::{CollectionOptions, ConnectOptions, Db, Reads};
use blockdb_proto::cluster::cluster_client::ClusterClient;
use blockdb_proto::cluster::{AddGroupsRequest, GroupsRequest, GroupsResponse, MoveRequest};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::command::free_ports;
use crate::process::Process;
use crate::{Setup, connections, start_cluster};

/// How long an order is repeated, and how long new groups may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// The longest time for a move. It is enough for some gigabytes.
const MOVE_WITHIN: Duration = Duration::from_secs(300);
/// Pause between two questions to the cluster. Each question makes all nodes report their groups.
const PAUSE: Duration = Duration::from_millis(100);

type Operator = ClusterClient<InterceptedService<Channel, Credentials>>;

/// Dropping a cluster ends its nodes, and then deletes their folders.
pub struct Cluster {
    /// The node with the number 1 is the first. The same holds for `urls`.
    pub nodes: Vec<Process>,
    pub urls: Vec<String>,
    /// A client that knows all nodes.
    pub db: Db,
    operator: Operator,
    runtime: Runtime,
    _folder: TempDir,
}

impl Cluster {
    /// Starts a cluster that has only group 0, and waits for its leader.
    pub fn start() -> Result<Cluster> {
        Cluster::of_nodes(3)
    }

    /// [`Cluster::start`] with `count` nodes.
    pub fn of_nodes(count: usize) -> Result<Cluster> {
        let (folder, runtime) = (tempfile::tempdir_in(".")?, Runtime::new()?);
        let (nodes, urls) = start_cluster(folder.path(), &free_ports(2 * count)?, &Setup::new()?)?;
        let db = connections(&urls.join(","), 1, Reads::Linearizable)?.remove(0);
        let security = ConnectOptions::new().security()?;
        let channel = {
            let _entered = runtime.enter();
            security.endpoint(&urls[0])?.timeout(PATIENCE).connect_lazy()
        };
        let operator = ClusterClient::with_interceptor(channel, security.credentials());
        let cluster = Cluster { nodes, urls, db, operator, runtime, _folder: folder };
        cluster.wait_for_groups(1)?;
        Ok(cluster)
    }

    /// Starts a cluster with group 0 and the groups 1 to `count`.
    pub fn with_groups(count: u32) -> Result<Cluster> {
        let cluster = Cluster::start()?;
        cluster.add_groups(count)?;
        Ok(cluster)
    }

    /// Opens the connections for `clients` clients that know all nodes.
    pub fn connections(&self, clients: usize) -> Result<Vec<Db>> {
        connections(&self.urls.join(","), clients, Reads::Linearizable)
    }

    /// Adds the groups 1 to `count`, and waits until their replicas and leaders are in place.
    pub fn add_groups(&self, count: u32) -> Result<()> {
        let request = || AddGroupsRequest { count, ..Default::default() };
        self.ask(async |mut operator| operator.add_groups(request()).await)
            .context("adding groups")?;
        self.wait_for_groups(count as usize + 1)
    }

    /// Creates a collection in `group`.
    pub fn create(&self, name: &str, group: u32, options: CollectionOptions) -> Result<()> {
        self.db.create_collection(name, options)?;
        if group > 0 {
            self.begin_move(name, group)?;
            self.wait_for_move(name, group)?;
        }
        Ok(())
    }

    /// Orders a move. The cluster refuses it until it has cleaned up after the previous move, so this can take some seconds.
    pub fn begin_move(&self, name: &str, to: u32) -> Result<()> {
        let request = || MoveRequest { collection: name.to_owned(), group: Some(to) };
        let ordered = self.ask(async |mut operator| operator.move_collection(request()).await);
        ordered.map(drop).with_context(|| format!("moving {name:?} to group {to}"))
    }

    /// Waits until the group `to` has the collection and accepts its writes.
    pub fn wait_for_move(&self, name: &str, to: u32) -> Result<()> {
        let begun = Instant::now();
        loop {
            let places = self.groups(Some(name))?.places;
            let place = places.iter().find(|place| place.collection == name);
            let place = place.context("the cluster does not name the place of the collection")?;
            if place.moves_to.is_none() {
                ensure!(place.group == to, "the move to group {to} was given up: {place:?}");
                return Ok(());
            }
            ensure!(begun.elapsed() < MOVE_WITHIN, "the move does not end: {place:?}");
            std::thread::sleep(PAUSE);
        }
    }

    /// Returns the position of the node that leads `group`.
    pub fn leader(&self, group: u32) -> Result<usize> {
        let groups = self.groups(None)?.groups;
        let found = groups.iter().find(|status| status.group == group);
        let position = found.and_then(|status| (status.leader as usize).checked_sub(1));
        position.with_context(|| format!("group {group} has no leader"))
    }

    fn wait_for_groups(&self, count: usize) -> Result<()> {
        let begun = Instant::now();
        loop {
            let GroupsResponse { groups, problems, .. } = self.groups(None)?;
            ensure!(groups.len() <= count, "the cluster has {} groups, not {count}", groups.len());
            let complete = groups.iter().filter(|group| group.is_complete).count();
            if complete == count {
                return Ok(());
            }
            ensure!(
                begun.elapsed() < PATIENCE,
                "only {complete} of {count} groups are complete; problems: {problems:?}"
            );
            std::thread::sleep(PAUSE);
        }
    }

    fn groups(&self, collection: Option<&str>) -> Result<GroupsResponse> {
        let request = || GroupsRequest { collection: collection.map(str::to_owned) };
        self.ask(async |mut operator| operator.groups(request()).await).context("listing groups")
    }

    /// Makes a call of the operator. Repeats it while nodes are starting or the cluster is busy.
    fn ask(
        &self,
        call: impl AsyncFn(Operator) -> Result<Response<GroupsResponse>, Status>,
    ) -> Result<GroupsResponse> {
        let begun = Instant::now();
        let passing = [Code::Unavailable, Code::Aborted, Code::FailedPrecondition];
        loop {
            match self.runtime.block_on(call(self.operator.clone())) {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) if passing.contains(&status.code()) && begun.elapsed() < PATIENCE => {
                    std::thread::sleep(PAUSE);
                }
                Err(status) => bail!("{:?}: {}", status.code(), status.message()),
            }
        }
    }
}
