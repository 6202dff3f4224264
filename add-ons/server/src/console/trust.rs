//! Routes that describe how a collection is protected, which of its records were removed, and where a record is in its
//! tree.

use axum::http::Method;
use blockdb::proof::{Assessment, Removals};
use blockdb::unstable::access::{AccessRequirement, Permission};
use blockdb::unstable::summarize_erasures;
use blockdb::{Code, Error, Result};
use blockdb_console::inclusion;
use blockdb_console::trust::{self, CoveredPrefix, ProtectionJob, ProtectionJobs, TrustReport};
use blockdb_server::app::App;
use blockdb_server::config::paths::is_on_same_device;
use blockdb_server::http::call::HttpCall;
use blockdb_server::http::response::with_media_type;
use blockdb_server::http::route::{HttpResult, Route, collection_route};
use blockdb_server::http::schema::{
    array_of, bool_schema, count_schema, nullable_count_schema, nullable_text_schema,
    object_schema, or_null, simplified_schema, text_schema, time_schema,
};
use schemars::schema_for;
use serde_json::json;
use tokio::time::Instant;

use super::Console;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    // Describe the bodies of the responses.
    let one_of = |words: &[&str]| json!({ "type": "string", "enum": words });
    let protection_schema = object_schema(json!({
        "name": one_of(&["signed", "witnessed", "published", "verified", "backed_up"]),
        "state": one_of(&["complete", "partial", "missing", "failed", "unknown"]),
        "is_local": bool_schema(),
        "at": or_null(time_schema()),
        "size": nullable_count_schema(),
        "detail": text_schema(),
        "command": or_null(array_of(text_schema())),
        "setting": nullable_text_schema(),
    }));
    let trust_report_schema = object_schema(json!({
        "collection": text_schema(), "size": count_schema(), "folder": nullable_text_schema(), "facts": array_of(protection_schema),
        "assessment": simplified_schema(schema_for!(Assessment).to_value()),
    }));
    let path_step_schema = object_schema(json!({
        "side": one_of(&["left", "right"]),
        "hash": text_schema(), "first": count_schema(), "end": count_schema(), "parent": text_schema(),
    }));
    let inclusion_path_schema = object_schema(json!({
        "seq": count_schema(), "origin": text_schema(), "size": count_schema(), "signed": bool_schema(),
        "leaf_hash": text_schema(), "root": text_schema(), "path": array_of(path_step_schema),
    }));
    // Define the routes. Query parameters are optional by default, but `seq` is required.
    let mut inclusion = collection_route!(
        Method::GET,
        "/inclusion",
        "getInclusion",
        "Returns the hashes between a leaf and the root. Seals no block.",
        get_inclusion
    )
    .with_query_param("seq", count_schema(), "The sequence number of the leaf.")
    .with_json_response(200, "The path, from the leaf upwards.", inclusion_path_schema)
    .with_error_codes(&[Code::NotFound, Code::IntegrityViolation]);
    inclusion.params[0].required = true;
    vec![
        collection_route!(
            Method::GET,
            "/trust",
            "getTrust",
            "Returns how far a collection is signed, witnessed, published, verified and backed up.",
            get_trust
        )
        .with_local_param()
        .with_json_response(
            200,
            "Five facts, each with advice if something is missing.",
            trust_report_schema,
        ),
        inclusion,
        Route::new(
            Method::GET,
            "/v1/auditor-file",
            "getAuditorFile",
            "Returns the verifier keys, and a checkpoint of each collection that the caller sees.",
            make_auditor_file,
        )
        .responds_as(200, "The file for `--verifier-key`.", "text/plain", text_schema()),
        collection_route!(
            Method::GET,
            "/removals",
            "getRemovals",
            "Returns how many records were erased or have expired, when, and by whom.",
            list_removals
        )
        .with_query_param("key", text_schema(), "Count only the revisions of this key.")
        .with_json_response(
            200,
            "One entry for each kind and user.",
            object_schema(
                json!({ "removals": simplified_schema(schema_for!(Removals).to_value()) }),
            ),
        ),
    ]
}

async fn make_auditor_file(call: HttpCall) -> HttpResult {
    let file = call.run(|app: &App| app.db.auditor_file(&[])).await?;
    Ok(with_media_type("text/plain; charset=utf-8", file.to_string()))
}

async fn list_removals(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    let key = call.query_param("key");
    call.run_to_json(move |app| {
        let removals =
            summarize_erasures(app.authorized_engine("find", &name)?, &name, key.as_deref())?;
        Ok(json!({ "removals": removals }))
    })
    .await
}

async fn get_inclusion(call: HttpCall) -> HttpResult {
    let missing_seq_error = || Error::invalid("the parameter seq is missing");
    let name = call.path_param("collection");
    let seq = call.number_param("seq")?.ok_or_else(missing_seq_error)?;
    call.run_to_json(move |app| {
        inclusion::build_path(app.authorized_engine("prove", &name)?, &name, seq)
    })
    .await
}

async fn get_trust(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    call.bool_param("local")?;
    call.run_to_json(move |app| trust_report(app, &name)).await
}

fn trust_report(app: &App, name: &str) -> Result<TrustReport> {
    app.check_permission("trust", AccessRequirement::AnyPermission, name, None)?;
    let id = app.unrestricted_engine.collection(name)?.id;
    // A failure can name storage locations, and the collections of other users.
    let principal = app.caller.as_ref().map(|caller| &caller.access_guard.principal);
    let is_operator = principal.is_none_or(|it| it.has_permission_everywhere(Permission::Operate));
    let redact = |failure: Option<String>| {
        failure.map(
            |reason| if is_operator { reason } else { "an operator can see the reason".into() },
        )
    };
    let is_on_database_device =
        |destination: &str| is_on_same_device(destination, app.unrestricted_engine.dir());
    let backups = app.backups.state().map(|state| ProtectionJob {
        last_success: state.covered_us(app.unrestricted_engine.wall_us()),
        failure: redact(state.failure_or_partial_warning()),
        is_local: is_on_database_device(state.destination()),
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
            is_local: is_on_database_device(&destination),
            last_success: publishing
                .last_published_size_and_time(id)
                .map(|(size, at_us)| CoveredPrefix { at_us, leaf_count: size }),
            failure: redact(publishing.alert_message(now)),
        });
    }
    let console = app.add_ons.get::<Console>().expect("only the console has this route");
    trust::build_report(&app.unrestricted_engine, name, jobs, &console.verifications)
}
