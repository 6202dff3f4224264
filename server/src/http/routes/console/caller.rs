//! The route that describes the caller, so that a client can offer only what the token may do.

use axum::http::Method;
use blockdb::hosting::access::Permission::{self, Audit, Follow, Grant, Prove, Read, Verify};
use blockdb::hosting::access::{AUDIT_NAME, Principal};
use blockdb::{Result, Timestamp};
use serde_json::{Value, json};

use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::route::{HttpResult, Route};
use crate::http::schema::{flag, list, object, optional_text, or_null, text, time};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let names: Vec<&str> = Permission::ALL.iter().map(|it| it.as_str()).collect();
    let permissions = list(json!({ "type": "string", "enum": names }));
    let caller = object(json!({
        "authenticates": flag(),
        "name": optional_text(),
        "tenant": optional_text(),
        "expires_at": or_null(time()),
        "read_only": flag(),
        "may": permissions,
        "collections": list(object(json!({ "name": text(), "may": permissions }))),
    }));
    let summary = "Returns the name and the permissions of the caller.";
    let route = Route::new(Method::GET, "/v1/access/self", "getCaller", summary, describe);
    vec![route.responds(
        200,
        "The permissions in the whole database, and in each collection.",
        caller,
    )]
}

async fn describe(call: HttpCall) -> HttpResult {
    call.run_to_json(describe_caller).await
}

fn describe_caller(app: &App) -> Result<Value> {
    let principal: Option<&Principal> = app.caller.as_ref().map(|it| &*it.guard.principal);
    let read_only = app.engine.status().is_read_only;
    let permissions = |collection: Option<&str>| -> Vec<&str> {
        let is_granted = |permission: &&Permission| match (principal, collection) {
            (Some(principal), Some(name)) => principal.may(**permission, name),
            (Some(principal), None) => principal.may_everywhere(**permission),
            (None, Some(AUDIT_NAME)) => [Read, Follow, Prove, Verify].contains(permission),
            (None, _) if read_only => [Read, Follow, Prove, Verify, Audit].contains(permission),
            // A server without authentication refuses to manage tokens.
            (None, _) => **permission != Grant,
        };
        Permission::ALL.iter().filter(is_granted).map(|permission| permission.as_str()).collect()
    };
    let audit = app.db.collections(AUDIT_NAME)?.into_iter().filter(|it| it.name == AUDIT_NAME);
    let collections: Vec<Value> = (app.db.collections("")?.into_iter().chain(audit))
        .map(|info| json!({ "may": permissions(Some(&info.name)), "name": info.name }))
        .collect();
    let expires_at = principal.and_then(|it| it.expires_at_us).map(Timestamp::from_micros);
    Ok(json!({
        "authenticates": principal.is_some(),
        "name": principal.map(|it| &*it.name),
        "tenant": principal.and_then(|it| it.tenant.as_ref()).map(|tenant| &tenant.name),
        "expires_at": expires_at.map(|time| time.to_string()),
        "read_only": read_only,
        "may": permissions(None),
        "collections": collections,
    }))
}
