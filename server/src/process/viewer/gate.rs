//! Decides which requests reach the folder: only those with the token, and only reads.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{Method, Request, Response};
use axum::response::IntoResponse;
use axum::{Json, Router};
use blockdb::{Code, Error, Reason, Result};
use blockdb_console::pages::HOME;
use blockdb_console::tickets::Tickets;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::json;
use tower::ServiceExt;

use super::snapshots::Snapshots;
use crate::app::Chosen;
use crate::http;
use crate::requests::console;
use crate::requests::front::{Protocol, refuse};
use crate::requests::problem::EVENTS;

/// The path at which a ticket is exchanged for the token.
const SESSION: &str = "/console/session";
/// A ticket in JSON has less than a tenth of this.
const SESSION_BYTES_MAX: usize = 1024;
/// The last segments of the paths at which POST only reads.
const QUESTIONS: [&str; 11] =
    ["find", "explain", "count", "aggregate", "unusual", "export", "evidence", "period", "verify", "filter", "times"];
const ADVICE: &str = "open the newest address that the terminal of `blockdb ui` shows";

/// The entry for all requests.
pub struct Gate {
    /// The address on which the viewer listens.
    pub address: SocketAddr,
    /// The one-time ticket, and the token for which a browser exchanges it.
    pub tickets: Tickets,
    /// The newest state of the folder.
    pub snapshots: Arc<Snapshots>,
    /// The HTTP routes behind the gate.
    pub routes: Router,
    /// Gets the next address after one was used.
    pub next: Box<dyn Fn(&str) + Send + Sync>,
}

#[derive(Deserialize)]
struct Session {
    ticket: String,
}

impl Gate {
    /// The address with the valid ticket. Browsers do not send a fragment to any server.
    pub fn address_for_browser(&self) -> String {
        format!("http://{}{HOME}#ticket={}", self.address, self.tickets.ticket())
    }

    pub async fn answer(self: Arc<Self>, request: Request<Body>) -> Response<Body> {
        self.route(request).await.unwrap_or_else(|error| refuse(Protocol::Http, &error))
    }

    async fn route(&self, mut request: Request<Body>) -> Result<Response<Body>> {
        http::trim_slash(request.uri_mut());
        if let Some(redirection) = console::redirection(&request) {
            return Ok(redirection);
        }
        if (request.method(), request.uri().path()) == (&Method::POST, SESSION) {
            return self.exchange(request.into_body()).await;
        }
        if !console::is_page(request.uri().path()) {
            self.admit(&request)?;
        }
        let (app, outdated) = self.snapshots.current();
        request.extensions_mut().insert(Chosen(app));
        let answered = self.routes.clone().oneshot(request).await;
        let response = answered.unwrap_or_else(|never| match never {});
        // A snapshot gets no new records. Its feeds end, and their clients continue with the next one.
        Ok(match response.headers().get(CONTENT_TYPE).is_some_and(|media| media == EVENTS) {
            true => {
                response.map(|it| Body::from_stream(it.into_data_stream().take_until(outdated)))
            }
            false => response,
        })
    }

    fn admit(&self, request: &Request<Body>) -> Result<()> {
        let given = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let token = given.and_then(|value| value.strip_prefix("Bearer "));
        if !token.is_some_and(|token| self.tickets.accepts(token)) {
            let detail = format!("this tab has no access yet; {ADVICE}");
            return Err(Error::because(Reason::TicketNeeded, detail));
        }
        let last = request.uri().path().rsplit('/').next().unwrap_or_default();
        let last = last.split_once('.').map_or(last, |(name, _extension)| name);
        let method = request.method();
        match method.is_safe() || (method == Method::POST && QUESTIONS.contains(&last)) {
            true => Ok(()),
            false => Err(Error::new(
                Code::ReadOnly,
                "`blockdb ui` changes nothing; start a server with `blockdb serve`",
            )),
        }
    }

    async fn exchange(&self, body: Body) -> Result<Response<Body>> {
        let invalid = |why: String| Error::invalid(format!("send {{\"ticket\": \"…\"}}: {why}"));
        let body = to_bytes(body, SESSION_BYTES_MAX).await.map_err(|it| invalid(it.to_string()))?;
        let Session { ticket } =
            serde_json::from_slice(&body).map_err(|it| invalid(it.to_string()))?;
        let token = self.tickets.exchange(&ticket).ok_or_else(|| {
            Error::because(Reason::TicketNeeded, format!("this address works only once; {ADVICE}"))
        })?;
        (self.next)(&self.address_for_browser());
        Ok(([(CACHE_CONTROL, "no-store")], Json(json!({ "token": token }))).into_response())
    }
}
