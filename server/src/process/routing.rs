//! Passes each request of a server to its service: those with a gRPC content type to gRPC, and all others to HTTP.
//! Before that, it checks the database and the token of the request, and in a cluster lets the right node answer.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Method, Request, Response};
use blockdb::{Code, Error};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::sleep;
use tower::{Layer, ServiceExt, service_fn};
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, CorsLayer, ExposeHeaders};

use crate::add_ons::AddOnKind;
use crate::context::{ServerContext, ServerPhase};
use crate::node::cluster::{self, ClusterAdminService, ClusterNode};
use crate::node::groups::GroupManager;
use crate::requests::console;
use crate::requests::database_id::{self, AddressedDatabase, ServedDatabaseId};
use crate::requests::middleware::{self, Protocol, RequestEffect, RequestRouter, error_response};
use crate::requests::otlp::is_otlp_path;
use crate::{grpc, health, http};

/// How long a node that stops waits for the leader's response to a forwarded request.
const FORWARD_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// All services of a server.
#[derive(Debug)]
pub struct ServerRouter {
    server: Arc<ServerContext>,
    groups: Option<Arc<GroupManager>>,
    served_database_id: ServedDatabaseId,
    grpc: grpc::GrpcServices,
    http: Router,
    /// `None` unless web pages of other origins may read responses.
    cors: Option<CorsLayer>,
}

impl RequestRouter for ServerRouter {
    fn route(&self, request: Request<Body>, protocol: Protocol) -> BoxFuture<'_, Response<Body>> {
        match (protocol, &self.cors) {
            (Protocol::Grpc, _) => Box::pin(self.dispatch(request, protocol)),
            (Protocol::Http, None) => Box::pin(self.dispatch_http(request)),
            (Protocol::Http, Some(cors)) => Box::pin(async move {
                let dispatch = |request| self.dispatch_http(request).map(Ok::<_, Infallible>);
                let Ok(response) = cors.layer(service_fn(dispatch)).oneshot(request).await;
                response
            }),
        }
    }
}

impl ServerRouter {
    /// The routes of `server`. A node of a cluster has `groups`.
    pub fn new(server: &Arc<ServerContext>, groups: Option<Arc<GroupManager>>) -> Self {
        let app = &server.app;
        let cluster_and_groups = server.cluster.clone().zip(groups.clone());
        let admin = cluster_and_groups.map(|(node, groups)| ClusterAdminService { node, groups });
        let other_services = grpc::routes(app.clone(), &server.grpc_health, admin);
        let grpc = grpc::GrpcServices::new(app.clone(), other_services);
        let http = http::router(app.clone()).merge(health::routes::router(server.clone()));
        let http = http.merge(health::groups::router(app.clone(), groups.clone()));
        let served_database_id = ServedDatabaseId::new(server.database());
        let origins = &server.config.load_full().server.origins;
        let cors = (!origins.is_empty()).then(|| cors_layer(origins));
        ServerRouter { server: server.clone(), groups, served_database_id, grpc, http, cors }
    }

    /// Dispatches a request that is not for gRPC, and completes its response.
    async fn dispatch_http(&self, request: Request<Body>) -> Response<Body> {
        let is_head = request.method() == Method::HEAD;
        let has_tls = || self.server.tls.client_tls_config.load().is_some();
        let needs_length = http::needs_content_length(&request, has_tls);
        let response = self.dispatch(request, Protocol::Http).await;
        if is_head {
            // A route has removed the body already, but a refusal before the route has one.
            response.map(|_| Body::empty())
        } else if needs_length {
            http::with_content_length(&self.server.app, response).await
        } else {
            response
        }
    }

    async fn dispatch(&self, mut request: Request<Body>, protocol: Protocol) -> Response<Body> {
        http::trim_trailing_slash(request.uri_mut());
        let redirection = console::redirect_browser(&request);
        let app = &self.server.app;
        if let Some(response) = redirection
            .filter(|_| app.authenticator.is_required() && app.add_ons.has(AddOnKind::Console))
        {
            return response;
        }
        // A client can name the database that it expects, or ask for its id. A request for another one is refused.
        let addressed_database = match self.served_database_id.check(&request, protocol) {
            Ok(addressed_database) => addressed_database,
            Err(refusal) => return refusal,
        };
        let mut response = match self.server.cluster.as_ref().zip(self.groups.as_ref()) {
            None => self.dispatch_locally(request, protocol, addressed_database).await,
            // This future is large, and each request of a single server would copy it.
            Some((cluster, groups)) => {
                Box::pin(self.dispatch_in_cluster(
                    cluster,
                    groups,
                    request,
                    protocol,
                    addressed_database,
                ))
                .await
            }
        };
        let streams_max = self.server.config.load().limits.streams_max;
        database_id::add_server_headers(addressed_database, streams_max, &mut response);
        response
    }

    /// Answers on this node, or lets another one answer.
    async fn dispatch_in_cluster(
        &self,
        cluster: &ClusterNode,
        groups: &GroupManager,
        request: Request<Body>,
        protocol: Protocol,
        addressed_database: AddressedDatabase,
    ) -> Response<Body> {
        let requires_tokens = self.server.app.authenticator.is_required();
        let handle_locally =
            |request: Request<Body>| self.dispatch_locally(request, protocol, addressed_database);
        let effect = RequestEffect::of(&request);
        let response_future = cluster::serve_or_forward(
            cluster,
            groups,
            protocol,
            requires_tokens,
            request,
            handle_locally,
        );
        tokio::select! {
            // A request that is answered at once does not register for the end of the server.
            biased;
            response = response_future => response,
            error = wait_for_shutdown(&self.server, groups) => {
                error_response(protocol, &effect.in_doubt(error))
            }
        }
    }

    async fn dispatch_locally(
        &self,
        mut request: Request<Body>,
        protocol: Protocol,
        addressed_database: AddressedDatabase,
    ) -> Response<Body> {
        let app = &self.server.app;
        if let Err(error) = app.authenticator.authenticate_request(&mut request).await {
            return error_response(protocol, &error);
        }
        middleware::bind_caller(request.extensions());
        // Some paths need no token, but the id of the database does.
        let should_reveal_id = addressed_database == AddressedDatabase::IdRequested
            && app.authenticator.is_authenticated(&request);
        let service = self.service_of(&request, protocol);
        let mut response = service.route(request, protocol).await;
        if should_reveal_id {
            self.served_database_id.add_header(&mut response);
        }
        response
    }

    fn service_of(&self, request: &Request<Body>, protocol: Protocol) -> &dyn RequestRouter {
        if is_otlp_path(request.uri().path()) {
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
async fn wait_for_shutdown(server: &ServerContext, groups: &GroupManager) -> Error {
    server.wait_for_phase(ServerPhase::Draining).await;
    sleep(FORWARD_GRACE_PERIOD).await;
    if server.database().is_leader() || groups.has_secondary_groups() {
        // The request may run here, and ends with the others.
        std::future::pending::<()>().await;
    }
    let detail = "this node is stopping; the request may have been carried out";
    Error::new(Code::Unavailable, detail)
}

/// Lets web pages of `origins` read responses (CORS).
fn cors_layer(origins: &[String]) -> CorsLayer {
    CorsLayer::new()
        .allow_origin(AllowOrigin::list(origins.iter().filter_map(|origin| origin.parse().ok())))
        .allow_headers(AllowHeaders::mirror_request())
        .allow_methods(AllowMethods::mirror_request())
        .expose_headers(ExposeHeaders::any())
}
