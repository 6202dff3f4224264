//! Routes that describe how a collection is protected, which of its records were removed, and where a record is in its
//! tree.

use axum::http::Method;
use blockdb::hosting::access::{Needs, Permission};
use blockdb::hosting::removals_of;
use blockdb::proof::{Assessment, Removals};
use blockdb::{Code, Error, Result};
use blockdb_console::inclusion;
use blockdb_console::trust::{self, Job, Jobs, Mark, Trust};
use schemars::schema_for;
use serde_json::json;
use tokio::time::Instant;

use crate::app::App;
use crate::config::places::is_next_to;
use crate::http::answer::typed;
use crate::http::call::Call;
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{
    count, flag, list, object, optional_count, optional_text, or_null, plain, text, time,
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
        "assessment": plain(schema_for!(Assessment).to_value()),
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
        include
    )
    .query("seq", count(), "The sequence number of the leaf.")
    .gives(200, "The path, from the leaf upwards.", path)
    .fails(&[Code::NotFound, Code::IntegrityViolation]);
    inclusion.params[0].required = true;
    vec![
        on!(
            Method::GET,
            "/trust",
            "getTrust",
            "Returns how far a collection is signed, witnessed, published, verified and backed up.",
            describe
        )
        .gives(200, "Five facts, each with advice if something is missing.", facts),
        inclusion,
        Route::new(
            Method::GET,
            "/v1/auditor-file",
            "getAuditorFile",
            "Returns the verifier keys, and a checkpoint of each collection that the caller sees.",
            make_auditor_file,
        )
        .gives_as(200, "The file for `--verifier-key`.", "text/plain", text()),
        on!(
            Method::GET,
            "/removals",
            "getRemovals",
            "Returns how many records were erased or have expired, when, and by whom.",
            list_removals
        )
        .query("key", text(), "Count only the revisions of this key.")
        .gives(
            200,
            "One entry for each kind and user.",
            object(json!({ "removals": plain(schema_for!(Removals).to_value()) })),
        ),
    ]
}

async fn make_auditor_file(call: Call) -> Answer {
    let file = call.run(|app: &App| app.db.auditor_file(&[])).await?;
    Ok(typed("text/plain; charset=utf-8", file.to_string()))
}

async fn list_removals(call: Call) -> Answer {
    let name = call.path("collection");
    let key = call.query("key");
    call.answer(move |app| {
        let removals = removals_of(app.reach("find", &name)?, &name, key.as_deref())?;
        Ok(json!({ "removals": removals }))
    })
    .await
}

async fn include(call: Call) -> Answer {
    let missing = || Error::invalid("the parameter seq is missing");
    let name = call.path("collection");
    let seq = call.number("seq")?.ok_or_else(missing)?;
    call.answer(move |app| inclusion::of(app.reach("prove", &name)?, &name, seq)).await
}

async fn describe(call: Call) -> Answer {
    let name = call.path("collection");
    call.answer(move |app| trust_of(app, &name)).await
}

fn trust_of(app: &App, name: &str) -> Result<Trust> {
    app.check("trust", Needs::Sight, name, None)?;
    let id = app.engine.collection(name)?.id;
    // A failure can name storage locations, and the collections of other users.
    let principal = app.caller.as_ref().map(|caller| &caller.guard.principal);
    let is_operator = principal.is_none_or(|it| it.may_everywhere(Permission::Operate));
    let shown = |failure: Option<String>| {
        failure.map(|why| if is_operator { why } else { "an operator can see the reason".into() })
    };
    let is_local = |place: &str| is_next_to(place, app.engine.dir());
    let backups = app.backups.state().map(|state| Job {
        last: state.last_us,
        failure: shown(state.problem()),
        is_local: is_local(state.place()),
    });
    let mut jobs = Jobs { backups, ..Jobs::default() };
    if let Some(attesting) = app.attesting() {
        let witnesses = attesting.witnesses.load();
        let published = &attesting.published;
        let now = Instant::now();
        jobs.witnessing = (!witnesses.is_empty()).then(|| Job {
            last: None,
            failure: shown(witnesses.iter().find_map(|witness| witness.complaint(now))),
            is_local: false,
        });
        jobs.publishing = published.place().map(|place| Job {
            is_local: is_local(&place),
            last: published.copy_of(id).map(|(size, at_us)| Mark { at_us, size }),
            failure: shown(published.complaint(now)),
        });
    }
    trust::of(&app.engine, name, jobs, &app.verifications)
}
