//! Sends a request to the node and the group that can answer it.
//!
//! The node that a client has reached chooses by its own copy of the directory. If that was wrong, the other node
//! refuses the request without any effect, and says so in a header. The first node then asks the leader of group 0 and
//! tries again. Clients see none of this.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, Request, Response};
use blockdb::api::remote::reads::{
    GROUP_HEADER, GROUP_LEADER_HEADER, LEADER_ADDRESS_HEADER, SEEN_POSITION_HEADER,
};
use blockdb::api::remote::status::error_from_grpc_status;
use blockdb::unstable::node::groups::{is_other_group_error, transaction_coordinator};
use blockdb::unstable::node::members;
use blockdb::{Code, Error, Result};
use tokio::time::{Instant, sleep};

use super::GroupManager;
use super::request_target::{PeekedRequest, RequestTarget};
use crate::app::{App, RoutedApp};
use crate::node::cluster::{self, ClusterNode, ReadConsistency};
use crate::requests::forwarded::ForwardedFor;
use crate::requests::middleware::{Protocol, error_response};
use crate::requests::problem::NotLeaderError;

/// How long a request follows its collection and waits for elections.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause before a request is sent to another replica.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// How long a node accepts the tokens that it knows while group 0 has no leader.
const TOKEN_STALENESS_MAX: Duration = Duration::from_secs(300);

const REROUTE_HEADER: HeaderName = HeaderName::from_static("blockdb-again");

/// Why a request had no effect, and can be sent somewhere else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RerouteReason {
    /// The node does not lead the group.
    NotLeader,
    /// The group does not have the collection.
    WrongGroup,
}

impl RerouteReason {
    /// Returns a response with `error` and this reason.
    pub fn refusal_response(self, protocol: Protocol, error: &Error) -> Response<Body> {
        self.add_header(error_response(protocol, error))
    }

    fn add_header(self, mut response: Response<Body>) -> Response<Body> {
        response.headers_mut().insert(REROUTE_HEADER, HeaderValue::from_static(self.as_str()));
        response
    }

    fn from_response(response: &Response<Body>) -> Option<RerouteReason> {
        let header = response.headers().get(REROUTE_HEADER)?;
        [RerouteReason::NotLeader, RerouteReason::WrongGroup]
            .into_iter()
            .find(|reason| header == reason.as_str())
    }

    fn as_str(self) -> &'static str {
        match self {
            RerouteReason::NotLeader => "leader",
            RerouteReason::WrongGroup => "group",
        }
    }
}

/// Answers `request` with `handler` on this node, or lets another node answer it. For a cluster with several
/// Raft groups. Group 0, the root group, has the tokens and the directory of the group of each collection.
pub async fn serve_routed<F: Future<Output = Response<Body>>>(
    groups: &GroupManager,
    protocol: Protocol,
    request: Request<Body>,
    handler: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let router = RequestRouter {
        groups,
        protocol,
        handler,
        was_forwarded: request.extensions().get::<ForwardedFor>().is_some(),
    };
    let mut response =
        router.route(request).await.unwrap_or_else(|error| error_response(protocol, &error));
    let headers = response.headers_mut();
    // No node leads everything, so clients must not send all requests to one.
    headers.remove(LEADER_ADDRESS_HEADER);
    // Positions in the logs of different groups cannot be compared.
    headers.insert(SEEN_POSITION_HEADER, groups.group_zero_node.applied_index().into());
    if !router.was_forwarded {
        headers.remove(REROUTE_HEADER);
    }
    response
}

struct RequestRouter<'a, A> {
    groups: &'a GroupManager,
    protocol: Protocol,
    handler: A,
    was_forwarded: bool,
}

impl<A: Fn(Request<Body>) -> F, F: Future<Output = Response<Body>>> RequestRouter<'_, A> {
    async fn route(&self, request: Request<Body>) -> Result<Response<Body>> {
        let GroupManager {
            group_zero_node: root,
            group_zero_app: app,
            all_groups_app: cluster_app,
            ..
        } = self.groups;
        // The leader of group 0 refuses unknown tokens, and records this. Their requests are not read here.
        if !app.authenticator.accepts_token(request.headers()) {
            return Ok(cluster::serve_on_leader(root, self.protocol, request, &self.handler).await);
        }
        self.check_tokens_fresh().await?;
        let destination =
            app.add_ons.iter().find_map(|it| it.destination_collection(app, &request));
        if let Some(name) = destination {
            let (_, peeked) = PeekedRequest::read(self.protocol, request).await?;
            return self.route_to_collection(&name, peeked).await;
        }
        let (target, mut peeked) = PeekedRequest::read(self.protocol, request).await?;
        Ok(match target {
            RequestTarget::RootGroup => {
                cluster::serve_on_group_zero_leader(
                    root,
                    self.protocol,
                    peeked.take_request(),
                    &self.handler,
                )
                .await
            }
            // Requests about the names of collections, or about tokens, roles and tenants.
            RequestTarget::Catalog => {
                cluster::serve_on_leader(root, self.protocol, peeked.take_request(), |it| {
                    self.handle_with(cluster_app, it)
                })
                .await
            }
            RequestTarget::AllGroups => self.handle_with(cluster_app, peeked.take_request()).await,
            RequestTarget::Transaction(id) => self.route_to_transaction(&id, peeked).await?,
            RequestTarget::Collection(name) => self.route_to_collection(&name, peeked).await?,
        })
    }

    /// Fails if tokens may have been revoked long ago without this node knowing it.
    async fn check_tokens_fresh(&self) -> Result<()> {
        let is_recent = self
            .groups
            .tokens_synced_at
            .lock()
            .is_some_and(|synced_at| synced_at.elapsed() < TOKEN_STALENESS_MAX);
        if is_recent || !self.groups.group_zero_app.authenticator.is_required() {
            return Ok(());
        }
        self.groups.group_zero_node.leader().await?;
        let caught_up = self.groups.group_zero_node.catch_up_with_leader().await;
        caught_up.map_err(|error| {
            Error::new(Code::Unavailable, error.detail())
                .note("tokens cannot be checked without group 0")
        })
    }

    fn handle_with(&self, app: &App, mut request: Request<Body>) -> F {
        request.extensions_mut().insert(RoutedApp(app.clone()));
        (self.handler)(request)
    }

    async fn route_to_transaction(
        &self,
        id: &str,
        mut peeked: PeekedRequest,
    ) -> Result<Response<Body>> {
        let GroupManager { group_zero_node: root, all_groups_app: cluster_app, .. } = self.groups;
        let node = transaction_coordinator(id)
            .filter(|node| *node != root.identity().node_id && !self.was_forwarded);
        if let Some(member) =
            node.and_then(|node| members::find_member_addresses(root.raft_node(), node))
        {
            match cluster::forward_once(root, member.client_address(), peeked.take_request()).await
            {
                // The transaction has ended with its node. The groups know whether it was committed.
                Err(error) if error.code() == Code::NotLeader && peeked.can_repeat() => {}
                result => return result,
            }
        }
        Ok(self.handle_with(cluster_app, peeked.take_request()).await)
    }

    async fn route_to_collection(
        &self,
        name: &str,
        mut peeked: PeekedRequest,
    ) -> Result<Response<Body>> {
        let groups = self.groups;
        let deadline = Instant::now() + ROUTING_TIMEOUT;
        let mut group = groups.router.directory().group_of(name);
        // A stream has only one attempt.
        if !peeked.can_repeat()
            && !self.was_forwarded
            && groups.group_zero_node.leader_contact().is_connected()
        {
            group = self.look_up_group(name).await?;
        }
        for attempt in 0.. {
            let mut response = self.serve_in_group(group, name, &mut peeked).await?;
            let reason = RerouteReason::from_response(&response).filter(|_| {
                peeked.can_repeat() && !self.was_forwarded && Instant::now() < deadline
            });
            match reason {
                None => {
                    response.headers_mut().entry(GROUP_HEADER).or_insert(group.into());
                    return Ok(response);
                }
                Some(RerouteReason::WrongGroup) => group = self.look_up_group(name).await?,
                Some(RerouteReason::NotLeader) => group = groups.router.directory().group_of(name),
            }
            // The first refusals usually show the right place.
            if attempt > 2 {
                sleep(RETRY_DELAY).await;
            }
        }
        unreachable!("the time ends the attempts")
    }

    async fn look_up_group(&self, name: &str) -> Result<u32> {
        let name = name.to_owned();
        self.groups
            .run_blocking(move |group_router| group_router.locate_collection_group(&name))
            .await
    }

    async fn serve_in_group(
        &self,
        group: u32,
        name: &str,
        peeked: &mut PeekedRequest,
    ) -> Result<Response<Body>> {
        let replica = self.groups.replicas.load().get(&group).cloned();
        let (cluster, app): (&ClusterNode, &App) = match &replica {
            Some(replica) => (&replica.raft_node, &replica.app),
            None if group == 0 => (&self.groups.group_zero_node, &self.groups.group_zero_app),
            None => return self.forward_to_leader(group, peeked).await,
        };
        let protocol = self.protocol;
        let is_atomic = !peeked.may_write_partially();
        let handler = |request| async move {
            // A stream would report this too late, after its response has begun.
            if let Some(error) =
                app.unrestricted_engine.collection(name).err().filter(is_other_group_error)
            {
                return RerouteReason::WrongGroup.refusal_response(protocol, &error);
            }
            let response = self.handle_with(app, request).await;
            match reroute_reason(protocol, &response).filter(|_| is_atomic) {
                Some(reason) => reason.add_header(response),
                None => response,
            }
        };
        let request = peeked.take_request();
        let has_data = !app.unrestricted_engine.status().is_catalog_only;
        // With `false`, the staleness of a read is not limited for the sake of tokens, which were checked above.
        let mut response =
            match ReadConsistency::from_request(&request, false)?.filter(|_| has_data) {
                Some(consistency) => {
                    cluster::read(
                        cluster,
                        protocol,
                        consistency.with_session_as_linearizable(),
                        request,
                        handler,
                    )
                    .await
                }
                None => cluster::serve_on_leader(cluster, protocol, request, handler).await,
            };
        if let Some(leader) = response.headers_mut().remove(LEADER_ADDRESS_HEADER) {
            response.headers_mut().insert(GROUP_LEADER_HEADER, leader);
        }
        Ok(response)
    }

    /// Sends a request to the leader of a group of which this node has no running replica.
    async fn forward_to_leader(
        &self,
        group: u32,
        peeked: &mut PeekedRequest,
    ) -> Result<Response<Body>> {
        let GroupManager { router: group_router, group_zero_node: root, .. } = self.groups;
        group_router.check_no_pending_restore(group)?;
        let not_leader_response = |detail: &str| {
            let detail = format!(
                "group {group} of the cluster does not respond: more than half of its replicas must run ({detail})"
            );
            Ok(RerouteReason::NotLeader
                .refusal_response(self.protocol, &Error::new(Code::NotLeader, detail)))
        };
        let node = match peeked.can_repeat() {
            _ if self.was_forwarded => return not_leader_response("another node leads now"),
            true => group_router.probable_leader_of(group),
            false => Some(
                self.groups
                    .run_blocking(move |group_router| group_router.find_leader(group))
                    .await?,
            ),
        };
        let Some((node, member)) = node
            .and_then(|node| Some((node, members::find_member_addresses(root.raft_node(), node)?)))
        else {
            group_router.advance_leader_hint(group, node.unwrap_or(0));
            return not_leader_response("there is no leader");
        };
        let mut response =
            match cluster::forward_once(root, member.client_address(), peeked.take_request()).await
            {
                Err(error) if error.code() == Code::NotLeader => {
                    not_leader_response(error.detail())?
                }
                result => result.inspect_err(|_| group_router.advance_leader_hint(group, node))?,
            };
        match RerouteReason::from_response(&response) {
            Some(RerouteReason::NotLeader) => group_router.advance_leader_hint(group, node),
            _ => response.headers_mut().extend(
                HeaderValue::try_from(member.client_address())
                    .ok()
                    .map(|it| (HeaderName::from_static(GROUP_LEADER_HEADER), it)),
            ),
        }
        Ok(response)
    }
}

/// Why the engine has refused a request, if another group or another leader may accept it.
fn reroute_reason(protocol: Protocol, response: &Response<Body>) -> Option<RerouteReason> {
    let reason_for = |error: &Error| match is_other_group_error(error) {
        true => Some(RerouteReason::WrongGroup),
        false => (error.code() == Code::NotLeader).then_some(RerouteReason::NotLeader),
    };
    match protocol {
        Protocol::Http => reason_for(&response.extensions().get::<NotLeaderError>()?.0),
        Protocol::Grpc => reason_for(&error_from_grpc_status(&tonic::Status::from_header_map(
            response.headers(),
        )?)),
    }
}
