//! Sends a request to the node and the group that can answer it.
//!
//! The node that a client has reached chooses by its own copy of the directory. If that was wrong, the other node
//! refuses the request without any effect, and says so in a header. The first node then asks the leader of group 0 and
//! tries again. Clients see none of this.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, Request, Response};
use blockdb::api::remote::reads::{GROUP, GROUP_LEADER, LEADER, SEEN};
use blockdb::api::remote::status::error_of;
use blockdb::hosting::node::groups::{coordinator_of, is_other_group};
use blockdb::hosting::node::members;
use blockdb::{Code, Error, Result};
use tokio::time::{Instant, sleep};

use super::GroupManager;
use super::target::{PeekedRequest, RequestTarget};
use crate::app::{App, RoutedApp};
use crate::node::cluster::{self, ClusterNode, ReadConsistency};
use crate::requests::forwarded::Forwarded;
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
    pub fn refuse(self, protocol: Protocol, error: &Error) -> Response<Body> {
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

/// Answers `request` with `handler` on this node, or lets another node answer it. The cluster has further groups.
pub async fn serve<F: Future<Output = Response<Body>>>(
    groups: &GroupManager,
    protocol: Protocol,
    request: Request<Body>,
    handler: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let router = RequestRouter {
        groups,
        protocol,
        handler,
        was_forwarded: request.extensions().get::<Forwarded>().is_some(),
    };
    let mut response =
        router.route(request).await.unwrap_or_else(|error| error_response(protocol, &error));
    let headers = response.headers_mut();
    // No node leads everything, so clients must not send all requests to one.
    headers.remove(LEADER);
    // Positions in the logs of different groups cannot be compared.
    headers.insert(SEEN, groups.root.applied().into());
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
        let GroupManager { root, app, cluster_app, .. } = self.groups;
        // The leader of group 0 refuses unknown tokens, and records this. Their requests are not read here.
        if !app.access.accepts_token(request.headers()) {
            return Ok(cluster::serve_on_leader(root, self.protocol, request, &self.handler).await);
        }
        self.check_tokens().await?;
        #[cfg(feature = "otlp")]
        if let Some(name) = crate::requests::otlp::destination(&app.access, &request) {
            let (_, peeked) = PeekedRequest::read(self.protocol, request).await?;
            return self.route_to_collection(&name, peeked).await;
        }
        let (target, mut peeked) = PeekedRequest::read(self.protocol, request).await?;
        Ok(match target {
            RequestTarget::RootGroup => {
                cluster::serve_on_root_leader(
                    root,
                    self.protocol,
                    peeked.take_request(),
                    &self.handler,
                )
                .await
            }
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
    async fn check_tokens(&self) -> Result<()> {
        let is_recent = self
            .groups
            .tokens_synced_at
            .lock()
            .is_some_and(|synced_at| synced_at.elapsed() < TOKEN_STALENESS_MAX);
        if is_recent || !self.groups.app.access.is_required() {
            return Ok(());
        }
        self.groups.root.leader().await?;
        let caught_up = self.groups.root.catch_up_with_leader().await;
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
        let GroupManager { root, cluster_app, .. } = self.groups;
        let node =
            coordinator_of(id).filter(|node| *node != root.identity().node && !self.was_forwarded);
        if let Some(member) = node.and_then(|node| members::member(root.node(), node)) {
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
        if !peeked.can_repeat() && !self.was_forwarded && groups.root.contact().is_connected() {
            group = self.locate(name).await?;
        }
        for attempt in 0.. {
            let mut response = self.serve_in_group(group, name, &mut peeked).await?;
            let reason = RerouteReason::from_response(&response).filter(|_| {
                peeked.can_repeat() && !self.was_forwarded && Instant::now() < deadline
            });
            match reason {
                None => {
                    response.headers_mut().entry(GROUP).or_insert(group.into());
                    return Ok(response);
                }
                Some(RerouteReason::WrongGroup) => group = self.locate(name).await?,
                Some(RerouteReason::NotLeader) => group = groups.router.directory().group_of(name),
            }
            // The first refusals usually show the right place.
            if attempt > 2 {
                sleep(RETRY_DELAY).await;
            }
        }
        unreachable!("the time ends the attempts")
    }

    async fn locate(&self, name: &str) -> Result<u32> {
        let name = name.to_owned();
        self.groups.run_blocking(move |group_router| group_router.locate(&name)).await
    }

    async fn serve_in_group(
        &self,
        group: u32,
        name: &str,
        peeked: &mut PeekedRequest,
    ) -> Result<Response<Body>> {
        let replica = self.groups.replicas.load().get(&group).cloned();
        let (cluster, app): (&ClusterNode, &App) = match &replica {
            Some(replica) => (&replica.cluster, &replica.app),
            None if group == 0 => (&self.groups.root, &self.groups.app),
            None => return self.forward_to_leader(group, peeked).await,
        };
        let protocol = self.protocol;
        let is_atomic = !peeked.writes_in_parts();
        let handler = |request| async move {
            // A stream would report this too late, after its response has begun.
            if let Some(error) = app.engine.collection(name).err().filter(is_other_group) {
                return RerouteReason::WrongGroup.refuse(protocol, &error);
            }
            let response = self.handle_with(app, request).await;
            match reroute_reason(protocol, &response).filter(|_| is_atomic) {
                Some(reason) => reason.add_header(response),
                None => response,
            }
        };
        let request = peeked.take_request();
        let has_data = !app.engine.status().is_catalog_only;
        let mut response = match ReadConsistency::from_request(&request, false)?
            .filter(|_| has_data)
        {
            Some(consistency) => {
                cluster::read(cluster, protocol, consistency.without_session(), request, handler)
                    .await
            }
            None => cluster::serve_on_leader(cluster, protocol, request, handler).await,
        };
        if let Some(leader) = response.headers_mut().remove(LEADER) {
            response.headers_mut().insert(GROUP_LEADER, leader);
        }
        Ok(response)
    }

    /// Sends a request to the leader of a group of which this node has no running replica.
    async fn forward_to_leader(
        &self,
        group: u32,
        peeked: &mut PeekedRequest,
    ) -> Result<Response<Body>> {
        let GroupManager { router: group_router, root, .. } = self.groups;
        group_router.check_restored(group)?;
        let refusal = |detail: &str| {
            let detail = format!(
                "group {group} of the cluster does not respond: more than half of its replicas must run ({detail})"
            );
            Ok(RerouteReason::NotLeader.refuse(self.protocol, &Error::new(Code::NotLeader, detail)))
        };
        let node = match peeked.can_repeat() {
            _ if self.was_forwarded => return refusal("another node leads now"),
            true => group_router.leader_of(group),
            false => Some(
                self.groups
                    .run_blocking(move |group_router| group_router.find_leader(group))
                    .await?,
            ),
        };
        let Some((node, member)) =
            node.and_then(|node| Some((node, members::member(root.node(), node)?)))
        else {
            group_router.advance_leader_hint(group, node.unwrap_or(0));
            return refusal("there is no leader");
        };
        let mut response =
            match cluster::forward_once(root, member.client_address(), peeked.take_request()).await
            {
                Err(error) if error.code() == Code::NotLeader => refusal(error.detail())?,
                result => result.inspect_err(|_| group_router.advance_leader_hint(group, node))?,
            };
        match RerouteReason::from_response(&response) {
            Some(RerouteReason::NotLeader) => group_router.advance_leader_hint(group, node),
            _ => response.headers_mut().extend(
                HeaderValue::try_from(member.client_address())
                    .ok()
                    .map(|it| (HeaderName::from_static(GROUP_LEADER), it)),
            ),
        }
        Ok(response)
    }
}

/// Why the engine has refused a request, if another group or another leader may accept it.
fn reroute_reason(protocol: Protocol, response: &Response<Body>) -> Option<RerouteReason> {
    let reason_for = |error: &Error| match is_other_group(error) {
        true => Some(RerouteReason::WrongGroup),
        false => (error.code() == Code::NotLeader).then_some(RerouteReason::NotLeader),
    };
    match protocol {
        Protocol::Http => reason_for(&response.extensions().get::<NotLeaderError>()?.0),
        Protocol::Grpc => {
            reason_for(&error_of(&tonic::Status::from_header_map(response.headers())?))
        }
    }
}
