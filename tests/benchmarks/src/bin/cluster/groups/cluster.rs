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

use crate::command::free_local_addresses;
use crate::process::ServerProcess;
use crate::{NodeConfig, open_connections, start_cluster};

/// How long an operator call is retried, and how long new groups may take.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest time for a move. It is enough for some gigabytes.
const MOVE_TIMEOUT: Duration = Duration::from_secs(300);
/// Pause between two polls of the cluster. Each poll makes all nodes report their groups.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type OperatorClient = ClusterClient<InterceptedService<Channel, Credentials>>;

/// Dropping a cluster ends its nodes, and then deletes their folders.
pub struct Cluster {
    /// The node with the number 1 is the first. The same holds for `urls`.
    pub nodes: Vec<ServerProcess>,
    pub urls: Vec<String>,
    /// A client that knows all nodes.
    pub db: Db,
    operator: OperatorClient,
    runtime: Runtime,
    _folder: TempDir,
}

impl Cluster {
    /// Starts a cluster that has only group 0, and waits for its leader.
    pub fn start() -> Result<Cluster> {
        Cluster::start_with_nodes(3)
    }

    /// [`Cluster::start`] with `count` nodes.
    pub fn start_with_nodes(count: usize) -> Result<Cluster> {
        let (folder, runtime) = (tempfile::tempdir_in(".")?, Runtime::new()?);
        let (nodes, urls) =
            start_cluster(folder.path(), &free_local_addresses(2 * count)?, &NodeConfig::new()?)?;
        let db = open_connections(&urls.join(","), 1, Reads::Linearizable)?.remove(0);
        let client_security = ConnectOptions::new().security()?;
        let channel = {
            let _entered = runtime.enter();
            client_security.endpoint(&urls[0])?.timeout(OPERATOR_TIMEOUT).connect_lazy()
        };
        let operator = ClusterClient::with_interceptor(channel, client_security.credentials());
        let cluster = Cluster { nodes, urls, db, operator, runtime, _folder: folder };
        cluster.wait_for_groups(1)?;
        Ok(cluster)
    }

    /// Starts a cluster with group 0 and the groups 1 to `count`.
    pub fn start_with_groups(count: u32) -> Result<Cluster> {
        let cluster = Cluster::start()?;
        cluster.add_groups(count)?;
        Ok(cluster)
    }

    /// Opens the connections for `clients` clients that know all nodes.
    pub fn connections(&self, clients: usize) -> Result<Vec<Db>> {
        open_connections(&self.urls.join(","), clients, Reads::Linearizable)
    }

    /// Adds the groups 1 to `count`, and waits until their replicas and leaders are in place.
    pub fn add_groups(&self, count: u32) -> Result<()> {
        let request = || AddGroupsRequest { count, ..Default::default() };
        self.call_with_retries(async |mut operator| operator.add_groups(request()).await)
            .context("adding groups")?;
        self.wait_for_groups(count as usize + 1)
    }

    /// Creates a collection in `group`.
    pub fn create_collection_in_group(
        &self,
        name: &str,
        group: u32,
        options: CollectionOptions,
    ) -> Result<()> {
        self.db.create_collection(name, options)?;
        if group > 0 {
            self.begin_move(name, group)?;
            self.wait_for_move(name, group)?;
        }
        Ok(())
    }

    /// Orders a move. The cluster refuses it until it has cleaned up after the previous move, so this can take some seconds.
    pub fn begin_move(&self, name: &str, target_group: u32) -> Result<()> {
        let request = || MoveRequest { collection: name.to_owned(), group: Some(target_group) };
        let result =
            self.call_with_retries(async |mut operator| operator.move_collection(request()).await);
        result.map(drop).with_context(|| format!("moving {name:?} to group {target_group}"))
    }

    /// Waits until the group `target_group` has the collection and accepts its writes.
    pub fn wait_for_move(&self, name: &str, target_group: u32) -> Result<()> {
        let started = Instant::now();
        loop {
            let placements = self.list_groups(Some(name))?.places;
            let placement = placements.iter().find(|placement| placement.collection == name);
            let placement =
                placement.context("the cluster does not name the place of the collection")?;
            if placement.moves_to.is_none() {
                ensure!(
                    placement.group == target_group,
                    "the move to group {target_group} was given up: {placement:?}"
                );
                return Ok(());
            }
            ensure!(started.elapsed() < MOVE_TIMEOUT, "the move does not end: {placement:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the position of the node that leads `group`.
    pub fn leader_index(&self, group: u32) -> Result<usize> {
        let groups = self.list_groups(None)?.groups;
        let found = groups.iter().find(|status| status.group == group);
        let node_index = found.and_then(|status| (status.leader as usize).checked_sub(1));
        node_index.with_context(|| format!("group {group} has no leader"))
    }

    fn wait_for_groups(&self, count: usize) -> Result<()> {
        let started = Instant::now();
        loop {
            let GroupsResponse { groups, problems, .. } = self.list_groups(None)?;
            ensure!(groups.len() <= count, "the cluster has {} groups, not {count}", groups.len());
            // A group is complete when its replicas and its leader are in place.
            let complete = groups.iter().filter(|group| group.is_complete).count();
            if complete == count {
                return Ok(());
            }
            ensure!(
                started.elapsed() < OPERATOR_TIMEOUT,
                "only {complete} of {count} groups are complete; problems: {problems:?}"
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn list_groups(&self, collection: Option<&str>) -> Result<GroupsResponse> {
        let request = || GroupsRequest { collection: collection.map(str::to_owned) };
        self.call_with_retries(async |mut operator| operator.groups(request()).await)
            .context("listing groups")
    }

    /// Makes a call of the operator. Repeats it while nodes are starting or the cluster is busy.
    fn call_with_retries(
        &self,
        call: impl AsyncFn(OperatorClient) -> Result<Response<GroupsResponse>, Status>,
    ) -> Result<GroupsResponse> {
        let started = Instant::now();
        let transient_codes = [Code::Unavailable, Code::Aborted, Code::FailedPrecondition];
        loop {
            match self.runtime.block_on(call(self.operator.clone())) {
                Ok(response) => return Ok(response.into_inner()),
                Err(status)
                    if transient_codes.contains(&status.code())
                        && started.elapsed() < OPERATOR_TIMEOUT =>
                {
                    std::thread::sleep(POLL_INTERVAL);
                }
                Err(status) => bail!("{:?}: {}", status.code(), status.message()),
            }
        }
    }
}
