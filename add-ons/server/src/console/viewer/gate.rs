//! Decides which requests reach the folder: only those with the token, and only reads.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{Method, Request, Response};
use axum::response::IntoResponse;
use axum::{Json, Router};
use blockdb::{Code, Error, Reason, Result};
use blockdb_console::pages::BASE_PATH;
use blockdb_console::tickets::Tickets;
use blockdb_server::app::RoutedApp;
use blockdb_server::http;
use blockdb_server::requests::console;
use blockdb_server::requests::middleware::{Protocol, error_response};
use blockdb_server::requests::problem::EVENT_STREAM;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::json;
use tower::ServiceExt;

use super::snapshots::FolderSnapshots;

/// The path at which a ticket is exchanged for the token.
const SESSION_PATH: &str = "/console/session";
/// A ticket in JSON has less than a tenth of this.
const TICKET_BODY_BYTES_MAX: usize = 1024;
/// The last segments of the paths at which POST only reads.
const READ_ONLY_POSTS: [&str; 11] = [
    "find",
    "explain",
    "count",
    "aggregate",
    "unusual",
    "export",
    "evidence",
    "period",
    "verify",
    "filter",
    "times",
];
const TICKET_ADVICE: &str = "open the newest address that the terminal of `blockdb ui` shows";

/// The entry for all requests.
pub struct ViewerGate {
    /// The address on which the viewer listens.
    pub address: SocketAddr,
    /// The one-time ticket, and the token for which a browser exchanges it.
    pub tickets: Tickets,
    /// The newest state of the folder.
    pub snapshots: Arc<FolderSnapshots>,
    /// The HTTP routes behind the gate.
    pub routes: Router,
    /// Gets the next address after one was used.
    pub on_new_address: Box<dyn Fn(&str) + Send + Sync>,
}

#[derive(Deserialize)]
struct TicketExchangeBody {
    ticket: String,
}

impl ViewerGate {
    /// The address with the valid ticket. Browsers do not send a fragment to any server.
    pub fn address_for_browser(&self) -> String {
        format!("http://{}{BASE_PATH}#ticket={}", self.address, self.tickets.ticket())
    }

    pub async fn handle(self: Arc<Self>, request: Request<Body>) -> Response<Body> {
        self.route(request).await.unwrap_or_else(|error| error_response(Protocol::Http, &error))
    }

    async fn route(&self, mut request: Request<Body>) -> Result<Response<Body>> {
        http::trim_trailing_slash(request.uri_mut());
        if let Some(redirection) = console::redirect_browser(&request) {
            return Ok(redirection);
        }
        if (request.method(), request.uri().path()) == (&Method::POST, SESSION_PATH) {
            return self.exchange_ticket(request.into_body()).await;
        }
        let respond = async |request| {
            self.routes.clone().oneshot(request).await.unwrap_or_else(|never| match never {})
        };
        if console::is_console_path(request.uri().path()) {
            return Ok(respond(request).await);
        }
        self.check_token_and_read_only(&request)?;
        let (app, snapshot_replaced) = self.snapshots.clone().current().await?;
        request.extensions_mut().insert(RoutedApp(app));
        let response = respond(request).await;
        // A replaced snapshot gets no new records. Its feeds end, and their clients continue with the next one.
        Ok(if response.headers().get(CONTENT_TYPE).is_some_and(|media| media == EVENT_STREAM) {
            response
                .map(|it| Body::from_stream(it.into_data_stream().take_until(snapshot_replaced)))
        } else {
            response
        })
    }

    fn check_token_and_read_only(&self, request: &Request<Body>) -> Result<()> {
        let authorization =
            request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let token = authorization.and_then(|value| value.strip_prefix("Bearer "));
        if !token.is_some_and(|token| self.tickets.is_valid_token(token)) {
            let detail = format!("this tab has no access yet; {TICKET_ADVICE}");
            return Err(Error::because(Reason::TicketNeeded, detail));
        }
        let last_segment = request.uri().path().rsplit('/').next().unwrap_or_default();
        let last_segment =
            last_segment.split_once('.').map_or(last_segment, |(name, _extension)| name);
        let method = request.method();
        if method.is_safe() || (method == Method::POST && READ_ONLY_POSTS.contains(&last_segment)) {
            Ok(())
        } else {
            Err(Error::new(
                Code::ReadOnly,
                "`blockdb ui` changes nothing; start a server with `blockdb serve`",
            ))
        }
    }

    async fn exchange_ticket(&self, body: Body) -> Result<Response<Body>> {
        let invalid_body_error =
            |reason: String| Error::invalid(format!("send {{\"ticket\": \"…\"}}: {reason}"));
        let body = to_bytes(body, TICKET_BODY_BYTES_MAX)
            .await
            .map_err(|it| invalid_body_error(it.to_string()))?;
        let TicketExchangeBody { ticket } =
            serde_json::from_slice(&body).map_err(|it| invalid_body_error(it.to_string()))?;
        let token = self.tickets.exchange(&ticket).ok_or_else(|| {
            Error::because(
                Reason::TicketNeeded,
                format!("this address works only once; {TICKET_ADVICE}"),
            )
        })?;
        (self.on_new_address)(&self.address_for_browser());
        Ok(([(CACHE_CONTROL, "no-store")], Json(json!({ "token": token }))).into_response())
    }
}
