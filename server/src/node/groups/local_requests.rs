//! Answers HTTP requests with `local=true`. They concern the files of the node that receives them, so the leader cannot
//! answer in its place. The response names the node that has answered.

use axum::body::Body;
use axum::http::{HeaderName, Request, Response};

use super::GroupManager;
use super::request_target::{RequestTarget, target_of_path};
use crate::app::{App, RoutedApp};
use crate::requests::middleware::{Protocol, error_response};
use crate::requests::verification::OtherReplicas;

const NODE_HEADER: HeaderName = HeaderName::from_static("blockdb-node");
/// The last segments of the routes that have the parameter `local`.
const LOCAL_ROUTES: [&str; 3] = ["/verify", "/verify.ndjson", "/trust"];

impl GroupManager {
    /// Directs a request with `local=true` to the replicas of this node. Returns false for other requests, and if this node has no
    /// replica of the collection. Such a request goes to the leader.
    pub fn select_local_replicas(&self, request: &mut Request<Body>) -> bool {
        let uri = request.uri();
        let is_local = uri.query().is_some_and(|it| it.split('&').any(|it| it == "local=true"));
        if !is_local || !LOCAL_ROUTES.iter().any(|route| uri.path().ends_with(route)) {
            return false;
        }
        let others: Vec<App> = self.replicas.load().values().map(|it| it.app.clone()).collect();
        let RequestTarget::Collection(name) = target_of_path(request.method(), uri.path()) else {
            request.extensions_mut().insert(OtherReplicas(others));
            return true;
        };
        let owner = std::iter::once(&self.group_zero_app).chain(&others).find(|app| {
            let engine = &app.unrestricted_engine;
            !engine.status().is_catalog_only && engine.collection(&name).is_ok()
        });
        let Some(owner) = owner else { return false };
        request.extensions_mut().insert(RoutedApp(owner.clone()));
        true
    }

    /// Answers a request that [`GroupManager::select_local_replicas`] has accepted.
    pub async fn serve_locally<F: Future<Output = Response<Body>>>(
        &self,
        request: Request<Body>,
        handler: impl Fn(Request<Body>) -> F,
    ) -> Response<Body> {
        let node = &self.group_zero_node;
        // The token may have been revoked.
        if self.group_zero_app.authenticator.is_required()
            && let Err(error) = node.catch_up_with_leader().await
        {
            return error_response(Protocol::Http, &error);
        }
        let mut response = handler(request).await;
        response.headers_mut().insert(NODE_HEADER, node.identity().node_id.into());
        response
    }
}
