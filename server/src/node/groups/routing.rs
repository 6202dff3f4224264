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
use blockdb::hosting::node::groups::{coordinator_of, is_elsewhere};
use blockdb::hosting::node::members;
use blockdb::{Code, Error, Result};
use tokio::time::{Instant, sleep};

use super::Groups;
use super::subject::{Held, Subject};
use crate::app::{App, Chosen};
use crate::node::cluster::{self, Cluster, Wish};
use crate::requests::forwarded::Forwarded;
use crate::requests::front::{Protocol, refuse};
use crate::requests::problem::Refusal;

/// How long a request follows its collection and waits for elections.
const WITHIN: Duration = Duration::from_secs(8);
/// Pause before a request is sent to another replica.
const PAUSE: Duration = Duration::from_millis(10);
/// How long a node accepts the tokens that it knows while group 0 has no leader.
const TOKENS_WITHIN: Duration = Duration::from_secs(300);

const AGAIN: HeaderName = HeaderName::from_static("blockdb-again");

/// Why a request had no effect, and can be sent somewhere else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Again {
    /// The node does not lead the group.
    Leader,
    /// The group does not have the collection.
    Group,
}

impl Again {
    /// Returns a response with `error` and this reason.
    pub fn refuse(self, protocol: Protocol, error: &Error) -> Response<Body> {
        self.mark(refuse(protocol, error))
    }

    fn mark(self, mut response: Response<Body>) -> Response<Body> {
        response.headers_mut().insert(AGAIN, HeaderValue::from_static(self.as_str()));
        response
    }

    fn of(response: &Response<Body>) -> Option<Again> {
        let found = response.headers().get(AGAIN)?;
        [Again::Leader, Again::Group].into_iter().find(|reason| found == reason.as_str())
    }

    fn as_str(self) -> &'static str {
        match self {
            Again::Leader => "leader",
            Again::Group => "group",
        }
    }
}

/// Answers `request` with `handler` on this node, or lets another node answer it. The cluster has further groups.
pub async fn serve<F: Future<Output = Response<Body>>>(
    groups: &Groups,
    protocol: Protocol,
    request: Request<Body>,
    answer: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let router = Router {
        groups,
        protocol,
        answer,
        was_forwarded: request.extensions().get::<Forwarded>().is_some(),
    };
    let mut response = router.route(request).await.unwrap_or_else(|error| refuse(protocol, &error));
    let headers = response.headers_mut();
    // No node leads everything, so clients must not send all requests to one.
    headers.remove(LEADER);
    // Positions in the logs of different groups cannot be compared.
    headers.insert(SEEN, groups.root.applied().into());
    if !router.was_forwarded {
        headers.remove(AGAIN);
    }
    response
}

struct Router<'a, A> {
    groups: &'a Groups,
    protocol: Protocol,
    answer: A,
    was_forwarded: bool,
}

impl<A: Fn(Request<Body>) -> F, F: Future<Output = Response<Body>>> Router<'_, A> {
    async fn route(&self, request: Request<Body>) -> Result<Response<Body>> {
        let Groups { root, app, whole, .. } = self.groups;
        // The leader of group 0 refuses unknown tokens, and records this. Their requests are not read here.
        if !app.access.knows(request.headers()) {
            return Ok(cluster::by_leader(root, self.protocol, request, &self.answer).await);
        }
        self.check_tokens().await?;
        #[cfg(feature = "otlp")]
        if let Some(name) = crate::requests::otlp::destination(&app.access, &request) {
            let (_, held) = Held::read(self.protocol, request).await?;
            return self.of_collection(&name, held).await;
        }
        let (subject, mut held) = Held::read(self.protocol, request).await?;
        Ok(match subject {
            Subject::Root => {
                cluster::by_root(root, self.protocol, held.request(), &self.answer).await
            }
            Subject::Names => {
                cluster::by_leader(root, self.protocol, held.request(), |it| {
                    self.answer_with(whole, it)
                })
                .await
            }
            Subject::Whole => self.answer_with(whole, held.request()).await,
            Subject::Transaction(id) => self.of_transaction(&id, held).await?,
            Subject::Collection(name) => self.of_collection(&name, held).await?,
        })
    }

    /// Fails if tokens may have been revoked long ago without this node knowing it.
    async fn check_tokens(&self) -> Result<()> {
        let is_recent = self.groups.tokens_at.lock().is_some_and(|at| at.elapsed() < TOKENS_WITHIN);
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

    fn answer_with(&self, app: &App, mut request: Request<Body>) -> F {
        request.extensions_mut().insert(Chosen(app.clone()));
        (self.answer)(request)
    }

    async fn of_transaction(&self, id: &str, mut held: Held) -> Result<Response<Body>> {
        let Groups { root, whole, .. } = self.groups;
        let node =
            coordinator_of(id).filter(|node| *node != root.identity().node && !self.was_forwarded);
        if let Some(member) = node.and_then(|node| members::member(root.node(), node)) {
            match cluster::forward_once(root, member.client_address(), held.request()).await {
                // The transaction has ended with its node. The groups know whether it was committed.
                Err(error) if error.code() == Code::NotLeader && held.can_repeat() => {}
                answered => return answered,
            }
        }
        Ok(self.answer_with(whole, held.request()).await)
    }

    async fn of_collection(&self, name: &str, mut held: Held) -> Result<Response<Body>> {
        let groups = self.groups;
        let end = Instant::now() + WITHIN;
        let mut group = groups.hub.directory().group_of(name);
        // A stream has only one attempt.
        if !held.can_repeat() && !self.was_forwarded && groups.root.contact().is_present() {
            group = self.locate(name).await?;
        }
        for attempt in 0.. {
            let mut response = self.in_group(group, name, &mut held).await?;
            let again = Again::of(&response)
                .filter(|_| held.can_repeat() && !self.was_forwarded && Instant::now() < end);
            match again {
                None => {
                    response.headers_mut().entry(GROUP).or_insert(group.into());
                    return Ok(response);
                }
                Some(Again::Group) => group = self.locate(name).await?,
                Some(Again::Leader) => group = groups.hub.directory().group_of(name),
            }
            // The first refusals usually show the right place.
            if attempt > 2 {
                sleep(PAUSE).await;
            }
        }
        unreachable!("the time ends the attempts")
    }

    async fn locate(&self, name: &str) -> Result<u32> {
        let name = name.to_owned();
        self.groups.blocking(move |hub| hub.locate(&name)).await
    }

    async fn in_group(&self, group: u32, name: &str, held: &mut Held) -> Result<Response<Body>> {
        let replica = self.groups.replicas.load().get(&group).cloned();
        let (cluster, app): (&Cluster, &App) = match &replica {
            Some(replica) => (&replica.cluster, &replica.app),
            None if group == 0 => (&self.groups.root, &self.groups.app),
            None => return self.to_leader(group, held).await,
        };
        let protocol = self.protocol;
        let is_whole = !held.writes_in_parts();
        let answer = |request| async move {
            // A stream would report this too late, after its response has begun.
            if let Some(error) = app.engine.collection(name).err().filter(is_elsewhere) {
                return Again::Group.refuse(protocol, &error);
            }
            let response = self.answer_with(app, request).await;
            match reason_of(protocol, &response).filter(|_| is_whole) {
                Some(reason) => reason.mark(response),
                None => response,
            }
        };
        let request = held.request();
        let has_data = !app.engine.status().is_light;
        let mut response = match Wish::of(&request, false)?.filter(|_| has_data) {
            Some(wish) => {
                cluster::read(cluster, protocol, wish.without_session(), request, answer).await
            }
            None => cluster::by_leader(cluster, protocol, request, answer).await,
        };
        if let Some(leader) = response.headers_mut().remove(LEADER) {
            response.headers_mut().insert(GROUP_LEADER, leader);
        }
        Ok(response)
    }

    /// Sends a request to the leader of a group of which this node has no running replica.
    async fn to_leader(&self, group: u32, held: &mut Held) -> Result<Response<Body>> {
        let Groups { hub, root, .. } = self.groups;
        hub.check_restored(group)?;
        let refusal = |detail: &str| {
            let detail = format!(
                "group {group} of the cluster does not respond: more than half of its replicas must run ({detail})"
            );
            Ok(Again::Leader.refuse(self.protocol, &Error::new(Code::NotLeader, detail)))
        };
        let node = match held.can_repeat() {
            _ if self.was_forwarded => return refusal("another node leads now"),
            true => hub.leader_of(group),
            false => Some(self.groups.blocking(move |hub| hub.find_leader(group)).await?),
        };
        let Some((node, member)) =
            node.and_then(|node| Some((node, members::member(root.node(), node)?)))
        else {
            hub.note_refusal(group, node.unwrap_or(0));
            return refusal("there is no leader");
        };
        let mut response =
            match cluster::forward_once(root, member.client_address(), held.request()).await {
                Err(error) if error.code() == Code::NotLeader => refusal(error.detail())?,
                answered => answered.inspect_err(|_| hub.note_refusal(group, node))?,
            };
        match Again::of(&response) {
            Some(Again::Leader) => hub.note_refusal(group, node),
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
fn reason_of(protocol: Protocol, response: &Response<Body>) -> Option<Again> {
    let of_error = |error: &Error| match is_elsewhere(error) {
        true => Some(Again::Group),
        false => (error.code() == Code::NotLeader).then_some(Again::Leader),
    };
    match protocol {
        Protocol::Http => of_error(&response.extensions().get::<Refusal>()?.0),
        Protocol::Grpc => of_error(&error_of(&tonic::Status::from_header_map(response.headers())?)),
    }
}
