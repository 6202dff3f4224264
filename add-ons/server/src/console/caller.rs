//! The route that describes the caller, so that a client can offer only what the token may do.

use axum::http::Method;
use blockdb::unstable::access::Permission::{self, Audit, Follow, Grant, Prove, Read, Verify};
use blockdb::unstable::access::{AUDIT_COLLECTION_NAME, Principal};
use blockdb::{Result, Timestamp};
use blockdb_server::app::App;
use blockdb_server::http::call::HttpCall;
use blockdb_server::http::route::{HttpResult, Route};
use blockdb_server::http::schema::{
    array_of, bool_schema, nullable_text_schema, object_schema, or_null, text_schema, time_schema,
};
use serde_json::{Value, json};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let names: Vec<&str> = Permission::ALL.iter().map(|it| it.as_str()).collect();
    let permissions = array_of(json!({ "type": "string", "enum": names }));
    let caller = object_schema(json!({
        "authenticates": bool_schema(),
        "name": nullable_text_schema(),
        "tenant": nullable_text_schema(),
        "expires_at": or_null(time_schema()),
        "read_only": bool_schema(),
        "may": permissions,
        "collections": array_of(object_schema(json!({ "name": text_schema(), "may": permissions }))),
    }));
    let summary = "Returns the name and the permissions of the caller.";
    let route = Route::new(Method::GET, "/v1/access/self", "getCaller", summary, get_caller);
    vec![route.with_json_response(
        200,
        "The permissions in the whole database, and in each collection.",
        caller,
    )]
}

async fn get_caller(call: HttpCall) -> HttpResult {
    call.run_to_json(describe_caller).await
}

fn describe_caller(app: &App) -> Result<Value> {
    let principal: Option<&Principal> = app.caller.as_ref().map(|it| &*it.access_guard.principal);
    let read_only = app.unrestricted_engine.status().is_read_only;
    let permissions = |collection: Option<&str>| -> Vec<&str> {
        let is_granted = |permission: &&Permission| match (principal, collection) {
            (Some(principal), Some(name)) => principal.has_permission(**permission, name),
            (Some(principal), None) => principal.has_permission_everywhere(**permission),
            (None, Some(AUDIT_COLLECTION_NAME)) => {
                [Read, Follow, Prove, Verify].contains(permission)
            }
            (None, _) if read_only => [Read, Follow, Prove, Verify, Audit].contains(permission),
            // A server without authentication refuses to manage tokens.
            (None, _) => **permission != Grant,
        };
        Permission::ALL.iter().filter(is_granted).map(|permission| permission.as_str()).collect()
    };
    let audit = app
        .db
        .collections(AUDIT_COLLECTION_NAME)?
        .into_iter()
        .filter(|it| it.name == AUDIT_COLLECTION_NAME);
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
