//! Serves `/health/live`, `/health/ready`, `/health/cluster`, `/health/sources` and `/metrics`. Health is answered
//! from memory. Metrics are read from the engine, so only one scrape runs at a time.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{Extensions, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use blockdb::hosting::access::{Needs, Permission};
use serde_json::json;
use tokio::sync::Mutex;

use crate::health::metrics;
use crate::health::monitor::{Check, Report};
use crate::node::cluster::status_to_json;
use crate::requests::access::Caller;
use crate::requests::problem::Problem;
use crate::running::{Phase, Running, ms};
use crate::tasks::spawn_blocking;

/// Upper limit for the duration of one round of checks, even if a check hangs.
const ROUND_MAX: Duration = Duration::from_secs(30);

/// The routes for operators and their tools.
pub fn router(running: Arc<Running>) -> Router {
    let scrapes = Arc::new(Mutex::new(()));
    Router::new()
        .route("/health/live", get(live))
        .route("/health/ready", get(ready))
        .route("/health/cluster", get(cluster))
        .route("/health/sources", get(sources))
        .route("/metrics", get(move |running| figures(running, scrapes)))
        .with_state(running)
}

/// Reports that the process responds.
async fn live() -> Response {
    ([(CACHE_CONTROL, "no-store")], Json(json!({ "status": "live" }))).into_response()
}

/// Reports whether the database can read and write, whether its log passed verification, and whether the disk has
/// space. With `?exclude=disk_space`, low space does not decide the status.
async fn ready(State(running): State<Arc<Running>>, uri: Uri, extensions: Extensions) -> Response {
    let mut report = Report::clone(&running.health.load());
    // The equal disks of a cluster fill at the same time. A probe that counts this would leave no node to send
    // requests to.
    let mut parameters = uri.query().unwrap_or_default().split('&');
    if parameters.any(|parameter| parameter == "exclude=disk_space") {
        report.checks.remove("disk_space");
    }
    let age = report.at.elapsed();
    if age > ms(running.config.load().health.interval_ms) + ROUND_MAX {
        report.add("monitor", failed(format!("the checks are {} s old", age.as_secs())));
    }
    if running.phase() > Phase::Serving {
        report.add("serving", failed("the server is stopping".to_owned()));
    }
    let (status, word) = match report.is_ready() {
        true => (StatusCode::OK, "ready"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "not_ready"),
    };
    let caller = extensions.get::<Caller>().map(|caller| &caller.guard.principal);
    let is_operator = caller.is_some_and(|caller| caller.may_everywhere(Permission::Operate));
    let body = match is_operator || !running.app.access.is_required() {
        true => json!({
            "status": word,
            "version": env!("CARGO_PKG_VERSION"),
            "checks": report.checks,
            "alerts": report.alerts,
            "oldest_check": report.oldest_check,
            "backup": running.app.backups.summary(),
            "age_ms": age.as_millis() as u64,
        }),
        // The details name collections and files.
        false => json!({ "status": word }),
    };
    (status, [(CACHE_CONTROL, "no-store")], Json(body)).into_response()
}

/// Reports the nodes and the problems of the cluster.
async fn cluster(State(running): State<Arc<Running>>) -> Response {
    match &running.cluster {
        Some(cluster) => {
            let status = status_to_json(&cluster.status());
            ([(CACHE_CONTROL, "no-store")], Json(status)).into_response()
        }
        None => {
            let detail = "this server is not a node of a cluster";
            (StatusCode::NOT_FOUND, Json(json!({ "detail": detail }))).into_response()
        }
    }
}

/// Reports the followed databases to operators.
async fn sources(
    State(running): State<Arc<Running>>,
    extensions: Extensions,
) -> Result<Response, Problem> {
    let app = running.app.of(&extensions)?;
    if let Some(caller) = app.caller.clone() {
        let needs = Needs::One(Permission::Operate);
        app.administer(move |_| caller.guard.check("sources", needs, None)).await?;
    }
    let body = json!({ "sources": Vec::from_iter(running.followed.load().as_deref()) });
    Ok(([(CACHE_CONTROL, "no-store")], Json(body)).into_response())
}

fn failed(detail: String) -> Check {
    Check { ok: false, detail, took_ms: 0.0 }
}

async fn figures(State(running): State<Arc<Running>>, scrapes: Arc<Mutex<()>>) -> Response {
    let turn = scrapes.lock_owned().await;
    let text = spawn_blocking(move || {
        let _turn = turn;
        running.metrics.to_text()
    });
    match text.await {
        Ok(Ok(text)) => ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
