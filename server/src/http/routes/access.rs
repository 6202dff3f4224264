//! Routes for administrators: tokens, roles and tenants. Lists are complete unless the client asks for pages.

use axum::http::Method;
use axum::http::header::CACHE_CONTROL;
use blockdb::unstable::access::{
    AccessRequest, AccessResult as Answered, Grant, NewTenant, NewToken,
};
use blockdb::{Code, Error};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::pagination::PageLimits;
use crate::http::response::{
    created_response, json_response as json_text, serialize_response, with_header,
};
use crate::http::route::{HttpResult, Route};
use crate::http::schema::{
    array_of, bool_schema, count_schema, list_or_page_schema, nullable_count_schema,
    nullable_text_schema, object_schema, page_limit_schema, schema_ref, strict_object_schema,
    text_schema, time_schema,
};
use crate::requests::cursors;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let paginated = |route: Route| {
        let route = route.with_query_param(
            "limit",
            page_limit_schema(),
            "Maximum number of items. Returns pages.",
        );
        route.with_query_param("cursor", text_schema(), "The `next_cursor` of the previous page.")
    };
    let tokens_schema = || object_schema(json!({ "tokens": array_of(schema_ref("Token")) }));
    let roles_schema = || object_schema(json!({ "roles": array_of(schema_ref("Role")) }));
    let tenants_schema = || object_schema(json!({ "tenants": array_of(schema_ref("Tenant")) }));
    let routes = [
        paginated(
            Route::new(
                Method::GET,
                "/v1/access/tokens",
                "listTokens",
                "Lists tokens.",
                list_tokens,
            )
            .with_json_response(
                200,
                "Tokens by name, without their secrets.",
                list_or_page_schema("tokens", schema_ref("Token")),
            ),
        ),
        Route::new(
            Method::POST,
            "/v1/access/tokens",
            "createToken",
            "Creates a token.",
            create_token,
        )
        .json_body(strict_object_schema(json!({
            "name": text_schema(),
            "roles": array_of(text_schema()),
            "on?": array_of(text_schema()),
            "tenant?": nullable_text_schema(),
            "expires_in_seconds?": nullable_count_schema(),
        })))
        .with_json_response(
            201,
            "The token. It is stored nowhere and never returned again.",
            object_schema(json!({ "token": text_schema(), "info": schema_ref("Token") })),
        ),
        Route::new(
            Method::DELETE,
            "/v1/access/tokens/{name}",
            "revokeToken",
            "Revokes a token.",
            revoke_token,
        )
        .with_json_response(200, "All tokens.", tokens_schema()),
        paginated(
            Route::new(Method::GET, "/v1/access/roles", "listRoles", "Lists roles.", list_roles)
                .with_json_response(
                    200,
                    "The built-in roles, and then your own by name.",
                    list_or_page_schema("roles", schema_ref("Role")),
                ),
        ),
        Route::new(
            Method::PUT,
            "/v1/access/roles/{name}",
            "setRole",
            "Creates or replaces a role.",
            set_role,
        )
        .json_body(strict_object_schema(json!({ "grants": array_of(schema_ref("Grant")) })))
        .with_json_response(200, "All roles.", roles_schema()),
        Route::new(
            Method::DELETE,
            "/v1/access/roles/{name}",
            "removeRole",
            "Removes a role.",
            remove_role,
        )
        .with_json_response(200, "All roles.", roles_schema()),
        paginated(
            Route::new(
                Method::GET,
                "/v1/access/tenants",
                "listTenants",
                "Lists tenants with their usage.",
                list_tenants,
            )
            .with_json_response(
                200,
                "Tenants by name.",
                list_or_page_schema("tenants", schema_ref("Tenant")),
            ),
        ),
        Route::new(
            Method::PUT,
            "/v1/access/tenants/{name}",
            "setTenant",
            "Creates a tenant, or changes its limits. A limit that is left out stays, and null removes it.",
            set_tenant,
        )
        .json_body(strict_object_schema(json!({
            "prefix?": nullable_text_schema(),
            "records_max?": nullable_count_schema(),
            "bytes_max?": nullable_count_schema(),
            "requests_per_second?": nullable_count_schema(),
            "feeds_max?": nullable_count_schema(),
            "take_over?": bool_schema(),
        })))
        .with_json_response(200, "All tenants.", tenants_schema()),
        Route::new(
            Method::DELETE,
            "/v1/access/tenants/{name}",
            "removeTenant",
            "Removes a tenant, and revokes its tokens. Its collections stay.",
            remove_tenant,
        )
        .with_json_response(200, "All tenants.", tenants_schema()),
    ];
    routes
        .into_iter()
        .map(|route| route.with_write_errors().with_error_codes(&[Code::NotFound]))
        .collect()
}

/// The schemas of this module.
pub fn openapi_schemas() -> Value {
    let grant = json!({ "may": array_of(text_schema()), "on?": text_schema() });
    json!({
        "Grant": strict_object_schema(grant),
        "Token": object_schema(json!({
            "name": text_schema(),
            "roles": array_of(text_schema()),
            "on": array_of(text_schema()),
            "tenant": nullable_text_schema(),
            "created_at": time_schema(),
            "expires_at": { "type": ["string", "null"], "format": "date-time" },
            "state": { "enum": ["valid", "expired", "revoked"] },
        })),
        "Role": object_schema(json!({ "name": text_schema(), "grants": array_of(schema_ref("Grant")), "built_in": bool_schema() })),
        "Tenant": object_schema(json!({
            "name": text_schema(),
            "prefix": text_schema(),
            "collections": count_schema(),
            "records": count_schema(),
            "records_max": nullable_count_schema(),
            "bytes": count_schema(),
            "bytes_max": nullable_count_schema(),
            "requests_per_second": nullable_count_schema(),
            "feeds_max": nullable_count_schema(),
            "warnings?": array_of(text_schema()),
        })),
    })
}

/// Executes `request` and returns the list of the changed objects. Only requests for a list can ask for a page.
async fn manage_access(call: &HttpCall, request: AccessRequest) -> HttpResult {
    let limits = PageLimits::from_call(call)?;
    let cursor = call.query_param("cursor");
    let run_and_serialize = move |app: &App| {
        let last_name = cursor.as_deref().map(cursors::decode).transpose()?;
        let mut result = app.manage_access(&request)?;
        if let Some(last_name) = last_name {
            result = result.skip_past_name(&last_name);
        }
        if !limits.is_paginated {
            return Ok(json!(result).to_string());
        }
        let last_name = result.truncate_to_page(limits.items_max, limits.bytes_max);
        let mut body = json!(result);
        body["next_cursor"] = json!(last_name.map(|name| cursors::encode(&name)));
        Ok(body.to_string())
    };
    // The lists contain names of users and their rights.
    Ok(with_header(
        json_text(call.app.call_as_admin(run_and_serialize).await?),
        CACHE_CONTROL,
        "no-store",
    ))
}

async fn list_tokens(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::Tokens {}).await
}

async fn create_token(mut call: HttpCall) -> HttpResult {
    let new_token: NewToken = call.parse_body().await?;
    let location = format!("/v1/access/tokens/{}", new_token.name);
    let request = AccessRequest::CreateToken(new_token);
    match call.app.call_as_admin(move |app| app.manage_access(&request)).await? {
        Answered::Issued(token) => Ok(with_header(
            created_response(&location, serialize_response(&token)?),
            CACHE_CONTROL,
            "no-store",
        )),
        _ => Err(Error::new(Code::Internal, "no token was created").into()),
    }
}

async fn revoke_token(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::RevokeToken { name: call.path_param("name") }).await
}

async fn list_roles(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::Roles {}).await
}

/// The body of a request that sets a role.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetRoleBody {
    grants: Vec<Grant>,
}

async fn set_role(mut call: HttpCall) -> HttpResult {
    let SetRoleBody { grants } = call.parse_body().await?;
    manage_access(&call, AccessRequest::SetRole { name: call.path_param("name"), grants }).await
}

async fn remove_role(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::RemoveRole { name: call.path_param("name") }).await
}

async fn list_tenants(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::Tenants {}).await
}

async fn set_tenant(mut call: HttpCall) -> HttpResult {
    let tenant: NewTenant = call.parse_body().await?;
    if !tenant.name.is_empty() {
        return Err(Error::invalid("unknown field `name`; the path has the name").into());
    }
    let tenant = NewTenant { name: call.path_param("name"), ..tenant };
    manage_access(&call, AccessRequest::SetTenant(tenant)).await
}

async fn remove_tenant(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::RemoveTenant { name: call.path_param("name") }).await
}
