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
use blockdb::unstable::access::{AccessRequirement, Permission};
use serde_json::json;
use tokio::sync::Mutex;

use crate::context::{ServerContext, ServerPhase, duration_from_ms};
use crate::health::metrics;
use crate::health::monitor::{CheckResult, HealthReport};
use crate::node::cluster::status_to_json;
use crate::requests::access::Caller;
use crate::requests::problem::HttpProblem;
use crate::tasks::spawn_blocking;

/// Upper limit for the duration of one round of checks, even if a check hangs.
const ROUND_DURATION_MAX: Duration = Duration::from_secs(30);

/// The routes for operators and their tools.
pub fn router(server: Arc<ServerContext>) -> Router {
    let scrape_lock = Arc::new(Mutex::new(()));
    Router::new()
        .route("/health/live", get(serve_liveness))
        .route("/health/ready", get(serve_readiness))
        .route("/health/cluster", get(serve_cluster_status))
        .route("/health/sources", get(serve_cdc_sources))
        .route("/metrics", get(move |server| scrape_metrics(server, scrape_lock)))
        .with_state(server)
}

/// Reports that the process responds.
async fn serve_liveness() -> Response {
    ([(CACHE_CONTROL, "no-store")], Json(json!({ "status": "live" }))).into_response()
}

/// Reports whether the database can read and write, whether its log passed verification, and whether the disk has
/// space. With `?exclude=disk_space`, low space does not decide the status.
async fn serve_readiness(
    State(server): State<Arc<ServerContext>>,
    uri: Uri,
    extensions: Extensions,
) -> Response {
    let mut report = HealthReport::clone(&server.health.load());
    // The equal disks of a cluster fill at the same time. A probe that counts this would leave no node to send
    // requests to.
    let mut parameters = uri.query().unwrap_or_default().split('&');
    if parameters.any(|parameter| parameter == "exclude=disk_space") {
        report.checks.remove("disk_space");
    }
    let age = report.checked_at.elapsed();
    if age > duration_from_ms(server.config.load().health.interval_ms) + ROUND_DURATION_MAX {
        report.add("monitor", failed_check(format!("the checks are {} s old", age.as_secs())));
    }
    if server.phase() > ServerPhase::Serving {
        report.add("serving", failed_check("the server is stopping".to_owned()));
    }
    let (status, status_text) = if report.is_ready() {
        (StatusCode::OK, "ready")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not_ready")
    };
    let principal = extensions.get::<Caller>().map(|caller| &caller.access_guard.principal);
    let is_operator =
        principal.is_some_and(|principal| principal.has_permission_everywhere(Permission::Operate));
    let body = if is_operator || !server.app.authenticator.is_required() {
        json!({
            "status": status_text,
            "version": env!("CARGO_PKG_VERSION"),
            "checks": report.checks,
            "alerts": report.alerts,
            "oldest_check": report.oldest_check,
            "backup": server.app.backups.summary(),
            "age_ms": age.as_millis() as u64,
        })
    } else {
        // The details name collections and files.
        json!({ "status": status_text })
    };
    (status, [(CACHE_CONTROL, "no-store")], Json(body)).into_response()
}

/// Reports the nodes and the problems of the cluster.
async fn serve_cluster_status(State(server): State<Arc<ServerContext>>) -> Response {
    match &server.cluster {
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
async fn serve_cdc_sources(
    State(server): State<Arc<ServerContext>>,
    extensions: Extensions,
) -> Result<Response, HttpProblem> {
    let app = server.app.for_request(&extensions)?;
    if let Some(caller) = app.caller.clone() {
        let requirement = AccessRequirement::Single(Permission::Operate);
        app.call_as_admin(move |_| caller.access_guard.check("sources", requirement, None)).await?;
    }
    let body = json!({ "sources": Vec::from_iter(server.cdc_status.load().as_deref()) });
    Ok(([(CACHE_CONTROL, "no-store")], Json(body)).into_response())
}

fn failed_check(detail: String) -> CheckResult {
    CheckResult { ok: false, detail, took_ms: 0.0 }
}

async fn scrape_metrics(
    State(server): State<Arc<ServerContext>>,
    scrape_lock: Arc<Mutex<()>>,
) -> Response {
    let guard = scrape_lock.lock_owned().await;
    let text = spawn_blocking(move || {
        let _guard = guard;
        server.metrics.to_text()
    });
    match text.await {
        Ok(Ok(text)) => ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
