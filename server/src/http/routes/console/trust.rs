//! Routes that describe how a collection is protected, which of its records were removed, and where a record is in its
//! tree.

use axum::http::Method;
use blockdb::hosting::access::{Needs, Permission};
use blockdb::hosting::summarize_removals;
use blockdb::proof::{Assessment, Removals};
use blockdb::{Code, Error, Result};
use blockdb_console::inclusion;
use blockdb_console::trust::{self, CoveredPrefix, ProtectionJob, ProtectionJobs, TrustReport};
use schemars::schema_for;
use serde_json::json;
use tokio::time::Instant;

use crate::app::App;
use crate::config::paths::is_on_same_device;
use crate::http::call::HttpCall;
use crate::http::response::with_media_type;
use crate::http::route::{HttpResult, Route, on};
use crate::http::schema::{
    count, flag, list, object, optional_count, optional_text, or_null, simplified, text, time,
};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    // Describe the bodies of the responses.
    let one_of = |words: &[&str]| json!({ "type": "string", "enum": words });
    let fact = object(json!({
        "name": one_of(&["signed", "witnessed", "published", "verified", "backed_up"]),
        "state": one_of(&["complete", "partial", "missing", "failed", "unknown"]),
        "is_local": flag(),
        "at": or_null(time()),
        "size": optional_count(),
        "detail": text(),
        "command": or_null(list(text())),
        "setting": optional_text(),
    }));
    let facts = object(json!({
        "collection": text(), "size": count(), "folder": optional_text(), "facts": list(fact),
        "assessment": simplified(schema_for!(Assessment).to_value()),
    }));
    let step = object(json!({
        "side": one_of(&["left", "right"]),
        "hash": text(), "first": count(), "end": count(), "parent": text(),
    }));
    let path = object(json!({
        "seq": count(), "origin": text(), "size": count(), "signed": flag(),
        "leaf_hash": text(), "root": text(), "path": list(step),
    }));
    // Define the routes. Query parameters are optional by default, but `seq` is required.
    let mut inclusion = on!(
        Method::GET,
        "/inclusion",
        "getInclusion",
        "Returns the hashes between a leaf and the root. Seals no block.",
        get_inclusion
    )
    .query("seq", count(), "The sequence number of the leaf.")
    .responds(200, "The path, from the leaf upwards.", path)
    .fails_with(&[Code::NotFound, Code::IntegrityViolation]);
    inclusion.params[0].required = true;
    vec![
        on!(
            Method::GET,
            "/trust",
            "getTrust",
            "Returns how far a collection is signed, witnessed, published, verified and backed up.",
            get_trust
        )
        .responds(200, "Five facts, each with advice if something is missing.", facts),
        inclusion,
        Route::new(
            Method::GET,
            "/v1/auditor-file",
            "getAuditorFile",
            "Returns the verifier keys, and a checkpoint of each collection that the caller sees.",
            make_auditor_file,
        )
        .responds_as(200, "The file for `--verifier-key`.", "text/plain", text()),
        on!(
            Method::GET,
            "/removals",
            "getRemovals",
            "Returns how many records were erased or have expired, when, and by whom.",
            list_removals
        )
        .query("key", text(), "Count only the revisions of this key.")
        .responds(
            200,
            "One entry for each kind and user.",
            object(json!({ "removals": simplified(schema_for!(Removals).to_value()) })),
        ),
    ]
}

async fn make_auditor_file(call: HttpCall) -> HttpResult {
    let file = call.run(|app: &App| app.db.auditor_file(&[])).await?;
    Ok(with_media_type("text/plain; charset=utf-8", file.to_string()))
}

async fn list_removals(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    let key = call.query("key");
    call.run_to_json(move |app| {
        let removals =
            summarize_removals(app.checked_engine("find", &name)?, &name, key.as_deref())?;
        Ok(json!({ "removals": removals }))
    })
    .await
}

async fn get_inclusion(call: HttpCall) -> HttpResult {
    let missing = || Error::invalid("the parameter seq is missing");
    let name = call.path("collection");
    let seq = call.number("seq")?.ok_or_else(missing)?;
    call.run_to_json(move |app| {
        inclusion::build_path(app.checked_engine("prove", &name)?, &name, seq)
    })
    .await
}

async fn get_trust(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    call.run_to_json(move |app| trust_report(app, &name)).await
}

fn trust_report(app: &App, name: &str) -> Result<TrustReport> {
    app.check_permission("trust", Needs::Sight, name, None)?;
    let id = app.engine.collection(name)?.id;
    // A failure can name storage locations, and the collections of other users.
    let principal = app.caller.as_ref().map(|caller| &caller.guard.principal);
    let is_operator = principal.is_none_or(|it| it.may_everywhere(Permission::Operate));
    let redact = |failure: Option<String>| {
        failure.map(
            |reason| if is_operator { reason } else { "an operator can see the reason".into() },
        )
    };
    let is_local = |destination: &str| is_on_same_device(destination, app.engine.dir());
    let backups = app.backups.state().map(|state| ProtectionJob {
        last_success: state.last_us,
        failure: redact(state.problem()),
        is_local: is_local(state.destination()),
    });
    let mut jobs = ProtectionJobs { backups, ..ProtectionJobs::default() };
    if let Some(attestation) = app.attestation_jobs() {
        let witnesses = attestation.witnesses.load();
        let publishing = &attestation.publishing;
        let now = Instant::now();
        jobs.witnessing = (!witnesses.is_empty()).then(|| ProtectionJob {
            last_success: None,
            failure: redact(witnesses.iter().find_map(|witness| witness.alert_message(now))),
            is_local: false,
        });
        jobs.publishing = publishing.destination().map(|destination| ProtectionJob {
            is_local: is_local(&destination),
            last_success: publishing
                .last_copy(id)
                .map(|(size, at_us)| CoveredPrefix { at_us, size }),
            failure: redact(publishing.alert_message(now)),
        });
    }
    trust::build_report(&app.engine, name, jobs, &app.verifications)
}
