//! A client for the operator interface, used by the command line.

use std::time::Duration;

use blockdb::api::remote::identity::split_database;
use blockdb::api::remote::status::explain;
use blockdb::api::remote::{Credentials, Security, addresses};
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
pub enum Question {
    /// List nodes and problems.
    Status,
    /// Transfer the leadership to this node, or to any other.
    TransferLead(Option<u64>),
    /// Prepare the node that receives the request for maintenance.
    Drain,
    /// Remove a node.
    Remove(u64),
}

/// A request to the operator interface that concerns groups.
#[derive(Clone, Debug, PartialEq)]
pub enum Order {
    /// List the groups, with the placement of this collection.
    Show(Option<String>),
    /// Add groups.
    Add(AddGroupsRequest),
    /// Move a collection to this group, or cancel its move.
    Move(String, Option<u32>),
    /// Begin or end the balancing of replicas.
    Balance(bool),
    /// Set whether new collections are spread over the groups.
    Spread(bool),
}

type Client = ClusterClient<InterceptedService<Channel, Credentials>>;

const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// A node without a response for this long is not counted for a majority.
const SILENT_MS: u64 = 3_000;
/// Time limit for a status, which a node answers from memory.
const STATUS_WITHIN: Duration = Duration::from_secs(5);

/// Sends `request` to the first of `urls` that can be reached. They are separated by commas.
pub fn ask(urls: &str, question: Question) -> Result<StatusResponse> {
    ask_as(urls, question, &ConnectOptions::new())
}

/// [`send_node_request`] with the token and the authority of `options`.
pub fn ask_as(urls: &str, question: Question, options: &ConnectOptions) -> Result<StatusResponse> {
    let within = if question == Question::Status { STATUS_WITHIN } else { ANSWER_WITHIN };
    ask_first(urls, options, within, async |mut client| match question {
        Question::Status => client.status(Empty {}).await,
        Question::TransferLead(node) => {
            client.transfer_lead(NodeRequest { node: node.unwrap_or(0) }).await
        }
        Question::Drain => client.drain(Empty {}).await,
        Question::Remove(node) => client.remove(NodeRequest { node }).await,
    })
}

/// Sends `group_request` to the first of `urls` that can be reached. Returns the state of the groups after it.
pub fn order(urls: &str, order: &Order, options: &ConnectOptions) -> Result<GroupsResponse> {
    ask_first(urls, options, ANSWER_WITHIN, async |mut client| match order.clone() {
        Order::Show(collection) => client.groups(GroupsRequest { collection }).await,
        Order::Add(request) => client.add_groups(request).await,
        Order::Move(collection, group) => {
            client.move_collection(MoveRequest { collection, group }).await
        }
        Order::Balance(on) => client.balance(SwitchRequest { on }).await,
        Order::Spread(on) => client.spread(SwitchRequest { on }).await,
    })
}

/// Asks the first of `urls` that can be reached what a group has lost, and recovers it if the request is confirmed.
pub fn recover_group(
    urls: &str,
    request: &RecoverGroupRequest,
    options: &ConnectOptions,
) -> Result<RecoverGroupResponse> {
    ask_first(urls, options, ANSWER_WITHIN, async |mut client| {
        client.recover_group(request.clone()).await
    })
}

fn ask_first<T>(
    urls: &str,
    options: &ConnectOptions,
    within: Duration,
    call: impl AsyncFn(Client) -> Result<Response<T>, Status>,
) -> Result<T> {
    let security = options.security()?;
    let (urls, database) = split_database(urls)?;
    let credentials = security.credentials().meant_for(database);
    let mut refusal = Error::invalid("no address of a server was given");
    let mut has_answer = false;
    for url in addresses(urls) {
        let status = match ask_one(&url, (&security, &credentials), within, &call)? {
            Ok(answer) => return Ok(answer),
            Err(status) => status,
        };
        // The response of a node explains more than a failed connection to the next one.
        let is_answer = std::error::Error::source(&status).is_none();
        if is_answer || !has_answer {
            refusal = error_of(&url, &status);
        }
        has_answer |= is_answer;
        if refusal.code() != Code::Unavailable {
            break;
        }
    }
    Err(refusal)
}

/// The status of the cluster as its leader knows it. Other nodes do not know which nodes are missing or late.
pub fn full_status(urls: &str, options: &ConnectOptions) -> Result<StatusResponse> {
    let mut status = ask_as(urls, Question::Status, options)?;
    let scheme = if urls.starts_with("https:") { "https" } else { "http" };
    let is_other_leader =
        |node: &&NodeStatus| node.node == status.leader && node.node != status.node;
    let leader = status.nodes.iter().find(is_other_leader);
    let Some(url) = leader.map(|leader| format!("{scheme}://{}", leader.client_address)) else {
        return Ok(status);
    };
    // Without a response of the leader, the status is that of the first node.
    if let Ok(known) = ask_as(&url, Question::Status, options) {
        // A node that has just been removed does not know it yet.
        let lists_it = |nodes: &[NodeStatus]| nodes.iter().any(|node| node.node == status.node);
        if lists_it(&status.nodes) && !lists_it(&known.nodes) {
            status.problems.push(format!(
                "node {} responds, but it was removed from the cluster: stop it, and delete its folder",
                status.node
            ));
        }
        status.nodes = known.nodes;
        let is_new = |problem: &String| !status.problems.contains(problem);
        let new: Vec<String> = known.problems.into_iter().filter(is_new).collect();
        status.problems.extend(new);
    }
    Ok(status)
}

/// What the other members of a stopped node have answered.
pub enum Others {
    /// Their cluster still has a majority. This is its status according to its leader.
    Running(StatusResponse),
    /// None of them knows a majority. These did not answer: they are lost, or cannot be reached from here.
    Silent(Vec<String>),
}

/// Asks the other members of a stopped node, at `urls`, whether the cluster of this node still has a majority.
/// `is_related` recognises the cluster of the node, or a newer one that continues it, by the id in its status.
pub fn running_cluster(
    is_related: impl Fn(&[u8]) -> bool,
    urls: &[String],
    options: &ConnectOptions,
) -> Result<Others> {
    let mut silent = Vec::new();
    for url in urls {
        let status = match full_status(url, options) {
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
                silent.push(url.clone());
                continue;
            }
        };
        if is_related(&status.cluster) && has_majority(&status) {
            return Ok(Others::Running(status));
        }
    }
    Ok(Others::Silent(silent))
}

/// Whether the leader hears from a majority of the voters, according to its own status.
fn has_majority(status: &StatusResponse) -> bool {
    let voters = || status.nodes.iter().filter(|node| ["leader", "voter"].contains(&&*node.role));
    let is_heard = |node: &&NodeStatus| {
        node.node == status.leader || node.silent_ms.is_some_and(|ms| ms < SILENT_MS)
    };
    status.leader > 0 && voters().filter(is_heard).count() > voters().count() / 2
}

fn ask_one<T>(
    url: &str,
    (security, credentials): (&Security, &Credentials),
    within: Duration,
    call: &impl AsyncFn(Client) -> Result<Response<T>, Status>,
) -> Result<Result<T, Status>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Error::new(Code::Unavailable, error.to_string()))?;
    let endpoint = security.endpoint(url)?.connect_timeout(Duration::from_secs(5)).timeout(within);
    let answer = runtime.block_on(async {
        call(ClusterClient::with_interceptor(endpoint.connect_lazy(), credentials.clone())).await
    });
    Ok(answer.map(Response::into_inner))
}

fn error_of(url: &str, status: &Status) -> Error {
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
            Error::new(Code::Unavailable, explain(url, status).1)
        }
        _ => Error::new(Code::Unavailable, format!("{url}: {}", status.message())),
    }
}
