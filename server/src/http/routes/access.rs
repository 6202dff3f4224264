//! Routes for administrators: tokens, roles and tenants. Lists are complete unless the client asks for pages.

use axum::http::Method;
use axum::http::header::CACHE_CONTROL;
use blockdb::hosting::access::{
    AccessRequest, AccessResponse as Answered, Grant, NewTenant, NewToken,
};
use blockdb::{Code, Error};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::pagination::PageLimits;
use crate::http::response::{created, json as json_text, serialize_response, with_header};
use crate::http::route::{HttpResult, Route};
use crate::http::schema::{
    count, flag, list, list_or_page, object, optional_count, optional_text, page_limit, reference,
    strict_object, text, time,
};
use crate::requests::cursors;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let paginated = |route: Route| {
        let route = route.query("limit", page_limit(), "Maximum number of items. Returns pages.");
        route.query("cursor", text(), "The `next_cursor` of the previous page.")
    };
    let tokens = || object(json!({ "tokens": list(reference("Token")) }));
    let roles = || object(json!({ "roles": list(reference("Role")) }));
    let tenants = || object(json!({ "tenants": list(reference("Tenant")) }));
    let routes = [
        paginated(
            Route::new(
                Method::GET,
                "/v1/access/tokens",
                "listTokens",
                "Lists tokens.",
                list_tokens,
            )
            .responds(
                200,
                "Tokens by name, without their secrets.",
                list_or_page("tokens", reference("Token")),
            ),
        ),
        Route::new(
            Method::POST,
            "/v1/access/tokens",
            "createToken",
            "Creates a token.",
            create_token,
        )
        .json_body(strict_object(json!({
            "name": text(),
            "roles": list(text()),
            "on?": list(text()),
            "tenant?": optional_text(),
            "expires_in_seconds?": optional_count(),
        })))
        .responds(
            201,
            "The token. It is stored nowhere and never returned again.",
            object(json!({ "token": text(), "info": reference("Token") })),
        ),
        Route::new(
            Method::DELETE,
            "/v1/access/tokens/{name}",
            "revokeToken",
            "Revokes a token.",
            revoke_token,
        )
        .responds(200, "All tokens.", tokens()),
        paginated(
            Route::new(Method::GET, "/v1/access/roles", "listRoles", "Lists roles.", list_roles)
                .responds(
                    200,
                    "The built-in roles, and then your own by name.",
                    list_or_page("roles", reference("Role")),
                ),
        ),
        Route::new(
            Method::PUT,
            "/v1/access/roles/{name}",
            "setRole",
            "Creates or replaces a role.",
            set_role,
        )
        .json_body(strict_object(json!({ "grants": list(reference("Grant")) })))
        .responds(200, "All roles.", roles()),
        Route::new(
            Method::DELETE,
            "/v1/access/roles/{name}",
            "removeRole",
            "Removes a role.",
            remove_role,
        )
        .responds(200, "All roles.", roles()),
        paginated(
            Route::new(
                Method::GET,
                "/v1/access/tenants",
                "listTenants",
                "Lists tenants with their usage.",
                list_tenants,
            )
            .responds(
                200,
                "Tenants by name.",
                list_or_page("tenants", reference("Tenant")),
            ),
        ),
        Route::new(
            Method::PUT,
            "/v1/access/tenants/{name}",
            "setTenant",
            "Creates a tenant, or changes its limits.",
            set_tenant,
        )
        .json_body(strict_object(json!({
            "prefix?": optional_text(),
            "records_max?": optional_count(),
            "bytes_max?": optional_count(),
            "requests_per_second?": optional_count(),
            "feeds_max?": optional_count(),
        })))
        .responds(200, "All tenants.", tenants()),
        Route::new(
            Method::DELETE,
            "/v1/access/tenants/{name}",
            "removeTenant",
            "Removes a tenant. Its collections stay.",
            remove_tenant,
        )
        .responds(200, "All tenants.", tenants()),
    ];
    routes
        .into_iter()
        .map(|route| route.with_write_errors().fails_with(&[Code::NotFound]))
        .collect()
}

/// The schemas of this module.
pub fn components() -> Value {
    let grant = json!({ "may": list(text()), "on?": text() });
    json!({
        "Grant": strict_object(grant),
        "Token": object(json!({
            "name": text(),
            "roles": list(text()),
            "on": list(text()),
            "tenant": optional_text(),
            "created_at": time(),
            "expires_at": { "type": ["string", "null"], "format": "date-time" },
            "state": { "enum": ["valid", "expired", "revoked"] },
        })),
        "Role": object(json!({ "name": text(), "grants": list(reference("Grant")), "built_in": flag() })),
        "Tenant": object(json!({
            "name": text(),
            "prefix": text(),
            "collections": count(),
            "records": count(),
            "records_max": optional_count(),
            "bytes": count(),
            "bytes_max": optional_count(),
            "requests_per_second": optional_count(),
            "feeds_max": optional_count(),
        })),
    })
}

/// Executes `request` and returns the list of the changed objects. Only requests for a list can ask for a page.
async fn manage_access(call: &HttpCall, request: AccessRequest) -> HttpResult {
    let limits = PageLimits::from_call(call)?;
    let cursor = call.query("cursor");
    let list = move |app: &App| {
        let last_name = cursor.as_deref().map(cursors::decode).transpose()?;
        let mut result = app.manage_access(&request)?;
        if let Some(last_name) = last_name {
            result = result.after(&last_name);
        }
        if !limits.has_cursor {
            return Ok(json!(result).to_string());
        }
        let last_name = result.shorten(limits.items_max, limits.bytes_max);
        let mut body = json!(result);
        body["next_cursor"] = json!(last_name.map(|name| cursors::encode(&name)));
        Ok(body.to_string())
    };
    // The lists contain names of users and their rights.
    Ok(with_header(json_text(call.app.call_as_admin(list).await?), CACHE_CONTROL, "no-store"))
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
            created(&location, serialize_response(&token)?),
            CACHE_CONTROL,
            "no-store",
        )),
        _ => Err(Error::new(Code::Internal, "no token was created").into()),
    }
}

async fn revoke_token(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::RevokeToken { name: call.path("name") }).await
}

async fn list_roles(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::Roles {}).await
}

/// The body of a request that sets a role.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Grants {
    grants: Vec<Grant>,
}

async fn set_role(mut call: HttpCall) -> HttpResult {
    let Grants { grants } = call.parse_body().await?;
    manage_access(&call, AccessRequest::SetRole { name: call.path("name"), grants }).await
}

async fn remove_role(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::RemoveRole { name: call.path("name") }).await
}

async fn list_tenants(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::Tenants {}).await
}

/// The body of a request that sets a tenant.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Limits {
    prefix: Option<String>,
    records_max: Option<u64>,
    bytes_max: Option<u64>,
    requests_per_second: Option<u32>,
    feeds_max: Option<u32>,
}

async fn set_tenant(mut call: HttpCall) -> HttpResult {
    let Limits { prefix, records_max, bytes_max, requests_per_second, feeds_max } =
        call.parse_body().await?;
    let name = call.path("name");
    let tenant = NewTenant { name, prefix, records_max, bytes_max, requests_per_second, feeds_max };
    manage_access(&call, AccessRequest::SetTenant(tenant)).await
}

async fn remove_tenant(call: HttpCall) -> HttpResult {
    manage_access(&call, AccessRequest::RemoveTenant { name: call.path("name") }).await
}
