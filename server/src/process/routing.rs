//! Passes each request of a server to its service: those with a gRPC content type to gRPC, and all others to HTTP.
//! Before that, it checks the database and the token of the request, and in a cluster lets the right node answer.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::header::{ETAG, LOCATION};
use axum::http::{Method, Request, Response};
use blockdb::{Code, Error};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::sleep;
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, CorsLayer};

use crate::node::cluster::{self, Admin, Cluster};
use crate::node::groups::Groups;
use crate::requests::console;
use crate::requests::front::{self, Protocol, Routes, refuse};
use crate::requests::identity::{self, Identity, Meant};
use crate::running::{Phase, Running};
use crate::{grpc, health, http};

/// How long a node that stops waits for the leader's response to a forwarded request.
const LEADER_WITHIN: Duration = Duration::from_secs(1);

/// The routes of a server.
#[derive(Debug)]
pub struct Routing {
    dispatcher: Arc<Dispatcher>,
    /// Passes requests to `dispatcher`, and completes the responses with their length and the headers for CORS. gRPC
    /// needs neither.
    http: Router,
}

/// All services of a server.
#[derive(Debug)]
struct Dispatcher {
    running: Arc<Running>,
    groups: Option<Arc<Groups>>,
    identity: Identity,
    grpc: grpc::Services,
    http: Router,
}

impl Routing {
    /// The routes of `running`. A node of a cluster has `groups`.
    pub fn new(running: &Arc<Running>, groups: Option<Arc<Groups>>) -> Self {
        let dispatcher = Arc::new(Dispatcher::new(running.clone(), groups));
        let shared = dispatcher.clone();
        let router = Router::new().fallback(move |request: Request<Body>| {
            let dispatcher = shared.clone();
            async move {
                let is_head = request.method() == Method::HEAD;
                let running = &dispatcher.running;
                let needs_length =
                    http::needs_length(&request, || running.tls.clients.load().is_some());
                let response = dispatcher.answer(request, Protocol::Http).await;
                match is_head {
                    true => with_unknown_length(response),
                    false if needs_length => http::with_length(&running.app, response).await,
                    false => response,
                }
            }
        });
        let origins = &running.config.load_full().server.origins;
        let http = if origins.is_empty() { router } else { router.layer(pages(origins)) };
        Routing { dispatcher, http }
    }
}

impl Routes for Routing {
    fn route(&self, request: Request<Body>, protocol: Protocol) -> BoxFuture<'_, Response<Body>> {
        match protocol {
            Protocol::Grpc => Box::pin(self.dispatcher.answer(request, protocol)),
            Protocol::Http => Routes::route(&self.http, request, protocol),
        }
    }
}

impl Dispatcher {
    fn new(running: Arc<Running>, groups: Option<Arc<Groups>>) -> Self {
        let app = &running.app;
        let node = running.cluster.clone().zip(groups.clone());
        let admin = node.map(|(cluster, groups)| Admin(cluster, groups));
        let others = grpc::routes(app.clone(), &running.grpc_health, admin);
        let grpc = grpc::Services::new(app.clone(), others);
        let http = http::router(app.clone()).merge(health::routes::router(running.clone()));
        let http = http.merge(health::groups::router(app.clone(), groups.clone()));
        let identity = Identity::of(running.database());
        Dispatcher { running, groups, identity, grpc, http }
    }

    async fn answer(&self, mut request: Request<Body>, protocol: Protocol) -> Response<Body> {
        http::trim_slash(request.uri_mut());
        let redirection = console::redirection(&request);
        if let Some(response) = redirection.filter(|_| self.running.app.access.is_required()) {
            return response;
        }
        let meant = match self.identity.check(&request, protocol) {
            Ok(meant) => meant,
            Err(refusal) => return refusal,
        };
        let mut response = match self.running.cluster.as_ref().zip(self.groups.as_ref()) {
            None => self.answer_here(request, protocol, meant).await,
            // This future is large, and each request of a single server would copy it.
            Some((cluster, groups)) => {
                Box::pin(self.answer_as_node(cluster, groups, request, protocol, meant)).await
            }
        };
        let streams_max = self.running.config.load().limits.streams_max;
        identity::tell_limit(meant, streams_max, &mut response);
        response
    }

    /// Answers on this node, or lets another one answer.
    async fn answer_as_node(
        &self,
        cluster: &Cluster,
        groups: &Groups,
        request: Request<Body>,
        protocol: Protocol,
        meant: Meant,
    ) -> Response<Body> {
        let has_tokens = self.running.app.access.is_required();
        let answer = |request: Request<Body>| self.answer_here(request, protocol, meant);
        let served = cluster::serve(cluster, groups, protocol, has_tokens, request, answer);
        tokio::select! {
            // A request that is answered at once does not register for the end of the server.
            biased;
            response = served => response,
            error = stopping(&self.running, groups) => refuse(protocol, &error),
        }
    }

    async fn answer_here(
        &self,
        mut request: Request<Body>,
        protocol: Protocol,
        meant: Meant,
    ) -> Response<Body> {
        let app = &self.running.app;
        if let Err(error) = app.access.admit(&mut request).await {
            return refuse(protocol, &error);
        }
        front::admit(app, request.extensions());
        // Some paths need no token, but the id of the database does.
        let gets_id = meant == Meant::Any && app.access.has_admitted(&request);
        let service = self.service_of(&request, protocol);
        let mut response = service.route(request, protocol).await;
        if gets_id {
            self.identity.tell(&mut response);
        }
        response
    }

    #[cfg_attr(not(feature = "otlp"), expect(unused_variables))]
    fn service_of(&self, request: &Request<Body>, protocol: Protocol) -> &dyn Routes {
        #[cfg(feature = "otlp")]
        if crate::requests::otlp::signal_at(request.uri().path()).is_some() {
            return &self.http;
        }
        match protocol {
            Protocol::Grpc => &self.grpc,
            Protocol::Http => &self.http,
        }
    }
}

/// Waits until the server is shutting down, and the grace period for a forwarded request has passed. The leader may
/// take much longer, because the request may wait for a lock.
async fn stopping(running: &Running, groups: &Groups) -> Error {
    running.reached(Phase::Ending).await;
    sleep(LEADER_WITHIN).await;
    if running.database().leads() || groups.exist() {
        // The request may run here, and ends with the others.
        std::future::pending::<()>().await;
    }
    let detail = "this node is stopping; the request may have been carried out";
    Error::new(Code::Unavailable, detail)
}

/// Replaces the empty body of a response to HEAD by one of unknown length. Otherwise the outer router would state the
/// length 0 if the inner one has stated none, because the response to GET is streamed.
fn with_unknown_length(response: Response<Body>) -> Response<Body> {
    response.map(|_| Body::from_stream(tokio_stream::empty::<Result<Bytes, Infallible>>()))
}

/// Lets web pages of `origins` read responses (CORS).
fn pages(origins: &[String]) -> CorsLayer {
    CorsLayer::new()
        .allow_origin(AllowOrigin::list(origins.iter().filter_map(|origin| origin.parse().ok())))
        .allow_headers(AllowHeaders::mirror_request())
        .allow_methods(AllowMethods::mirror_request())
        .expose_headers([ETAG, LOCATION, crate::http::WARNINGS])
}
