//! A client for the operator interface, used by the command line.

use std::time::Duration;

use blockdb::api::remote::identity::split_database_id;
use blockdb::api::remote::status::describe_connection_failure;
use blockdb::api::remote::{ClientSecurity, Credentials, split_addresses};
use blockdb::{Code, ConnectOptions, Error, Result};
use blockdb_proto::cluster::cluster_client::ClusterClient;
use blockdb_proto::cluster::{
    AddGroupsRequest, Empty, GroupsRequest, GroupsResponse, MoveRequest, NodeRequest, NodeStatus,
    RecoverGroupRequest, RecoverGroupResponse, StatusResponse, SwitchRequest,
};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// A request to the operator interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAdminRequest {
    /// List nodes and problems.
    Status,
    /// Transfer the leadership to this node, or to any other.
    TransferLead(Option<u64>),
    /// Prepare the node that receives the request for maintenance.
    Drain,
    /// Remove a node.
    RemoveNode(u64),
}

/// A request to the operator interface that concerns groups.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupAdminRequest {
    /// List the groups, with the placement of this collection.
    ListGroups(Option<String>),
    /// Add groups.
    AddGroups(AddGroupsRequest),
    /// Move a collection to this group, or cancel its move.
    MoveCollection(String, Option<u32>),
    /// Begin or end the balancing of replicas.
    SetBalancing(bool),
    /// Set whether new collections are spread over the groups.
    SetSpreadNewCollections(bool),
}

type AdminClient = ClusterClient<InterceptedService<Channel, Credentials>>;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A node without a response for this long is not counted for a majority.
const UNRESPONSIVE_AFTER_MS: u64 = 3_000;
/// Time limit for a status, which a node answers from memory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends `request` to the first of `urls` that can be reached. They are separated by commas.
pub fn send_node_request(urls: &str, request: NodeAdminRequest) -> Result<StatusResponse> {
    send_node_request_with_options(urls, request, &ConnectOptions::new())
}

/// [`send_node_request`] with the token and the authority of `options`.
pub fn send_node_request_with_options(
    urls: &str,
    request: NodeAdminRequest,
    options: &ConnectOptions,
) -> Result<StatusResponse> {
    let timeout =
        if request == NodeAdminRequest::Status { STATUS_TIMEOUT } else { RESPONSE_TIMEOUT };
    call_first_reachable(urls, options, timeout, async |mut client| match request {
        NodeAdminRequest::Status => client.status(Empty {}).await,
        NodeAdminRequest::TransferLead(node) => {
            client.transfer_lead(NodeRequest { node: node.unwrap_or(0) }).await
        }
        NodeAdminRequest::Drain => client.drain(Empty {}).await,
        NodeAdminRequest::RemoveNode(node) => client.remove(NodeRequest { node }).await,
    })
}

/// Sends `group_request` to the first of `urls` that can be reached. Returns the state of the groups after it.
pub fn send_group_request(
    urls: &str,
    group_request: &GroupAdminRequest,
    options: &ConnectOptions,
) -> Result<GroupsResponse> {
    call_first_reachable(urls, options, RESPONSE_TIMEOUT, async |mut client| {
        match group_request.clone() {
            GroupAdminRequest::ListGroups(collection) => {
                client.groups(GroupsRequest { collection }).await
            }
            GroupAdminRequest::AddGroups(request) => client.add_groups(request).await,
            GroupAdminRequest::MoveCollection(collection, group) => {
                client.move_collection(MoveRequest { collection, group }).await
            }
            GroupAdminRequest::SetBalancing(on) => client.balance(SwitchRequest { on }).await,
            GroupAdminRequest::SetSpreadNewCollections(on) => {
                client.spread(SwitchRequest { on }).await
            }
        }
    })
}

/// Asks the first of `urls` that can be reached what a group has lost, and recovers it if the request is confirmed.
pub fn recover_group(
    urls: &str,
    request: &RecoverGroupRequest,
    options: &ConnectOptions,
) -> Result<RecoverGroupResponse> {
    call_first_reachable(urls, options, RESPONSE_TIMEOUT, async |mut client| {
        client.recover_group(request.clone()).await
    })
}

fn call_first_reachable<T>(
    urls: &str,
    options: &ConnectOptions,
    timeout: Duration,
    call: impl AsyncFn(AdminClient) -> Result<Response<T>, Status>,
) -> Result<T> {
    let security = options.security()?;
    let (urls, database_id) = split_database_id(urls)?;
    let credentials = security.credentials().for_database(database_id);
    let mut last_error = Error::invalid("no address of a server was given");
    let mut has_response = false;
    for url in split_addresses(urls) {
        let status = match call_url(&url, &security, &credentials, timeout, &call)? {
            Ok(response) => return Ok(response),
            Err(status) => status,
        };
        // The response of a node explains more than a failed connection to the next one.
        let is_response = std::error::Error::source(&status).is_none();
        if is_response || !has_response {
            last_error = error_from_status(&url, &status);
        }
        has_response |= is_response;
        if last_error.code() != Code::Unavailable {
            break;
        }
    }
    Err(last_error)
}

/// The status of the cluster as its leader knows it. Other nodes do not know which nodes are missing or late.
pub fn fetch_leader_status(urls: &str, options: &ConnectOptions) -> Result<StatusResponse> {
    let mut status = send_node_request_with_options(urls, NodeAdminRequest::Status, options)?;
    let scheme = if urls.starts_with("https:") { "https" } else { "http" };
    let is_other_leader =
        |node: &&NodeStatus| node.node == status.leader && node.node != status.node;
    let leader = status.nodes.iter().find(is_other_leader);
    let Some(url) = leader.map(|leader| format!("{scheme}://{}", leader.client_address)) else {
        return Ok(status);
    };
    // Without a response of the leader, the status is that of the first node.
    if let Ok(leader_status) =
        send_node_request_with_options(&url, NodeAdminRequest::Status, options)
    {
        // A node that has just been removed does not know it yet.
        let lists_node = |nodes: &[NodeStatus]| nodes.iter().any(|node| node.node == status.node);
        if lists_node(&status.nodes) && !lists_node(&leader_status.nodes) {
            status.problems.push(format!(
                "node {} responds, but it was removed from the cluster: stop it, and delete its folder",
                status.node
            ));
        }
        status.nodes = leader_status.nodes;
        let is_new = |problem: &String| !status.problems.contains(problem);
        let new_problems: Vec<String> = leader_status.problems.into_iter().filter(is_new).collect();
        status.problems.extend(new_problems);
    }
    Ok(status)
}

/// What the other members of a stopped node have answered.
pub enum QuorumProbe {
    /// Their cluster still has a majority. This is its status according to its leader.
    Running(StatusResponse),
    /// None of them knows a majority. These did not answer: they are lost, or cannot be reached from here.
    Unreachable(Vec<String>),
}

/// Asks the other members of a stopped node, at `urls`, whether the cluster of this node still has a majority.
/// `is_same_or_successor_cluster` recognises the cluster of the node, or a newer one that continues it, by the id in its status.
pub fn probe_quorum(
    is_same_or_successor_cluster: impl Fn(&[u8]) -> bool,
    urls: &[String],
    options: &ConnectOptions,
) -> Result<QuorumProbe> {
    let mut unreachable_urls = Vec::new();
    for url in urls {
        let status = match fetch_leader_status(url, options) {
            Ok(status) => status,
            Err(error)
                if matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied) =>
            {
                return Err(error.note(format!(
                    "{url} is the address of another member, which runs: stop it, or pass the token of an operator to find out \
                     whether the cluster still has a majority"
                )));
            }
            // Other nodes may know more.
            Err(_) => {
                unreachable_urls.push(url.clone());
                continue;
            }
        };
        if is_same_or_successor_cluster(&status.cluster) && has_majority(&status) {
            return Ok(QuorumProbe::Running(status));
        }
    }
    Ok(QuorumProbe::Unreachable(unreachable_urls))
}

/// Whether the leader hears from a majority of the voters, according to its own status.
fn has_majority(status: &StatusResponse) -> bool {
    let voters = || status.nodes.iter().filter(|node| ["leader", "voter"].contains(&&*node.role));
    let is_responsive = |node: &&NodeStatus| {
        node.node == status.leader || node.silent_ms.is_some_and(|ms| ms < UNRESPONSIVE_AFTER_MS)
    };
    status.leader > 0 && voters().filter(is_responsive).count() > voters().count() / 2
}

fn call_url<T>(
    url: &str,
    security: &ClientSecurity,
    credentials: &Credentials,
    timeout: Duration,
    call: &impl AsyncFn(AdminClient) -> Result<Response<T>, Status>,
) -> Result<Result<T, Status>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Error::new(Code::Unavailable, error.to_string()))?;
    let endpoint = security.endpoint(url)?.connect_timeout(Duration::from_secs(5)).timeout(timeout);
    let response = runtime.block_on(async {
        call(ClusterClient::with_interceptor(endpoint.connect_lazy(), credentials.clone())).await
    });
    Ok(response.map(Response::into_inner))
}

fn error_from_status(url: &str, status: &Status) -> Error {
    match status.code() {
        tonic::Code::Unimplemented => Error::new(
            Code::Unsupported,
            format!(
                "the server at {url} is not in a cluster; create one with `blockdb cluster init`"
            ),
        ),
        tonic::Code::InvalidArgument => Error::invalid(status.message()),
        tonic::Code::NotFound => Error::new(Code::NotFound, status.message()),
        tonic::Code::Aborted => Error::new(Code::Conflict, status.message()),
        tonic::Code::FailedPrecondition => Error::new(Code::PreconditionFailed, status.message()),
        tonic::Code::Unauthenticated => Error::new(Code::Unauthenticated, status.message()),
        tonic::Code::PermissionDenied => Error::new(Code::PermissionDenied, status.message()),
        _ if std::error::Error::source(status).is_some() => {
            // The second element is the message.
            Error::new(Code::Unavailable, describe_connection_failure(url, status).1)
        }
        _ => Error::new(Code::Unavailable, format!("{url}: {}", status.message())),
    }
}
