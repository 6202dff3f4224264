//! Routes for administrators: tokens, roles and tenants. Lists are complete unless the client asks for pages.

use axum::http::Method;
use axum::http::header::CACHE_CONTROL;
use blockdb::hosting::access::{AccessRequest, Answer as Answered, Grant, NewTenant, NewToken};
use blockdb::{Code, Error};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::http::answer::{created, json as json_text, told, with};
use crate::http::call::Call;
use crate::http::lists::Part;
use crate::http::route::{Answer, Route};
use crate::http::schema::{
    closed, count, flag, list, list_or_page, named, object, optional_count, optional_text,
    page_limit, text, time,
};
use crate::requests::cursors;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let listed = |route: Route| {
        let route = route.query("limit", page_limit(), "Maximum number of items. Returns pages.");
        route.query("cursor", text(), "The `next_cursor` of the previous page.")
    };
    let tokens = || object(json!({ "tokens": list(named("Token")) }));
    let roles = || object(json!({ "roles": list(named("Role")) }));
    let tenants = || object(json!({ "tenants": list(named("Tenant")) }));
    let routes = [
        listed(
            Route::new(Method::GET, "/v1/access/tokens", "listTokens", "Lists tokens.", all_tokens)
                .gives(
                    200,
                    "Tokens by name, without their secrets.",
                    list_or_page("tokens", named("Token")),
                ),
        ),
        Route::new(
            Method::POST,
            "/v1/access/tokens",
            "createToken",
            "Creates a token.",
            create_token,
        )
        .takes(closed(json!({
            "name": text(),
            "roles": list(text()),
            "on?": list(text()),
            "tenant?": optional_text(),
            "expires_in_seconds?": optional_count(),
        })))
        .gives(
            201,
            "The token. It is stored nowhere and never returned again.",
            object(json!({ "token": text(), "info": named("Token") })),
        ),
        Route::new(
            Method::DELETE,
            "/v1/access/tokens/{name}",
            "revokeToken",
            "Revokes a token.",
            revoke_token,
        )
        .gives(200, "All tokens.", tokens()),
        listed(
            Route::new(Method::GET, "/v1/access/roles", "listRoles", "Lists roles.", all_roles)
                .gives(
                    200,
                    "The built-in roles, and then your own by name.",
                    list_or_page("roles", named("Role")),
                ),
        ),
        Route::new(
            Method::PUT,
            "/v1/access/roles/{name}",
            "setRole",
            "Creates or replaces a role.",
            set_role,
        )
        .takes(closed(json!({ "grants": list(named("Grant")) })))
        .gives(200, "All roles.", roles()),
        Route::new(
            Method::DELETE,
            "/v1/access/roles/{name}",
            "removeRole",
            "Removes a role.",
            remove_role,
        )
        .gives(200, "All roles.", roles()),
        listed(
            Route::new(
                Method::GET,
                "/v1/access/tenants",
                "listTenants",
                "Lists tenants with their usage.",
                all_tenants,
            )
            .gives(200, "Tenants by name.", list_or_page("tenants", named("Tenant"))),
        ),
        Route::new(
            Method::PUT,
            "/v1/access/tenants/{name}",
            "setTenant",
            "Creates a tenant, or changes its limits.",
            set_tenant,
        )
        .takes(closed(json!({
            "prefix?": optional_text(),
            "records_max?": optional_count(),
            "bytes_max?": optional_count(),
            "requests_per_second?": optional_count(),
            "feeds_max?": optional_count(),
        })))
        .gives(200, "All tenants.", tenants()),
        Route::new(
            Method::DELETE,
            "/v1/access/tenants/{name}",
            "removeTenant",
            "Removes a tenant. Its collections stay.",
            remove_tenant,
        )
        .gives(200, "All tenants.", tenants()),
    ];
    routes.into_iter().map(|route| route.writes().fails(&[Code::NotFound])).collect()
}

/// The schemas of this module.
pub fn components() -> Value {
    let grant = json!({ "may": list(text()), "on?": text() });
    json!({
        "Grant": closed(grant),
        "Token": object(json!({
            "name": text(),
            "roles": list(text()),
            "on": list(text()),
            "tenant": optional_text(),
            "created_at": time(),
            "expires_at": { "type": ["string", "null"], "format": "date-time" },
            "state": { "enum": ["valid", "expired", "revoked"] },
        })),
        "Role": object(json!({ "name": text(), "grants": list(named("Grant")), "built_in": flag() })),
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

/// Executes `act` and returns the list of the changed objects. Only requests for a list can ask for a page.
async fn manage(call: &Call, act: AccessRequest) -> Answer {
    let part = Part::of(call)?;
    let cursor = call.query("cursor");
    let list = move |app: &App| {
        let last = cursor.as_deref().map(cursors::read).transpose()?;
        let mut answer = app.manage_access(&act)?;
        if let Some(last) = last {
            answer = answer.after(&last);
        }
        if !part.has_cursor {
            return Ok(json!(answer).to_string());
        }
        let last = answer.shorten(part.items_max, part.bytes_max);
        let mut shown = json!(answer);
        shown["next_cursor"] = json!(last.map(|name| cursors::of(&name)));
        Ok(shown.to_string())
    };
    // The lists contain names of users and their rights.
    Ok(with(json_text(call.app.administer(list).await?), CACHE_CONTROL, "no-store"))
}

async fn all_tokens(call: Call) -> Answer {
    manage(&call, AccessRequest::Tokens {}).await
}

async fn create_token(mut call: Call) -> Answer {
    let new: NewToken = call.parsed().await?;
    let place = format!("/v1/access/tokens/{}", new.name);
    let act = AccessRequest::CreateToken(new);
    match call.app.administer(move |app| app.manage_access(&act)).await? {
        Answered::Issued(token) => {
            Ok(with(created(&place, told(&token)?), CACHE_CONTROL, "no-store"))
        }
        _ => Err(Error::new(Code::Internal, "no token was created").into()),
    }
}

async fn revoke_token(call: Call) -> Answer {
    manage(&call, AccessRequest::RevokeToken { name: call.path("name") }).await
}

async fn all_roles(call: Call) -> Answer {
    manage(&call, AccessRequest::Roles {}).await
}

/// The body of a request that sets a role.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Grants {
    grants: Vec<Grant>,
}

async fn set_role(mut call: Call) -> Answer {
    let Grants { grants } = call.parsed().await?;
    manage(&call, AccessRequest::SetRole { name: call.path("name"), grants }).await
}

async fn remove_role(call: Call) -> Answer {
    manage(&call, AccessRequest::RemoveRole { name: call.path("name") }).await
}

async fn all_tenants(call: Call) -> Answer {
    manage(&call, AccessRequest::Tenants {}).await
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

async fn set_tenant(mut call: Call) -> Answer {
    let Limits { prefix, records_max, bytes_max, requests_per_second, feeds_max } =
        call.parsed().await?;
    let name = call.path("name");
    let tenant = NewTenant { name, prefix, records_max, bytes_max, requests_per_second, feeds_max };
    manage(&call, AccessRequest::SetTenant(tenant)).await
}

async fn remove_tenant(call: Call) -> Answer {
    manage(&call, AccessRequest::RemoveTenant { name: call.path("name") }).await
}
