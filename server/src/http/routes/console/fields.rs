//! The routes that describe the fields of a collection and how they are shown, and translate a typed query to a
//! filter.

use axum::http::Method;
use blockdb::{Document, Result};
use blockdb_transfer::presentation::Presentation;
use blockdb_transfer::{fields, typed};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::app::App;
use crate::http::call::{HttpCall, parse};
use crate::http::route::{HttpResult, Route, on};
use crate::http::schema::{count, flag, list, object, or_null, reference, strict_object, text};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let types = json!({ "type": "object", "additionalProperties": count() });
    let field = object(json!({ "path": text(), "count": count(), "types": types }));
    vec![
        on!(
            Method::GET,
            "/fields",
            "describeFields",
            "Returns the fields of the newest 10,000 records, with their types.",
            describe
        )
        .responds(
            200,
            "The fields. `complete` is false if other records can have more.",
            object(json!({ "records": count(), "complete": flag(), "fields": list(field) })),
        ),
        on!(
            Method::GET,
            "/layout",
            "describeLayout",
            "Returns how records are shown: their time, the order of fields, and decimals.",
            layout
        )
        .responds(
            200,
            "The layout. Without the setting, `time_field` is recognised in the newest records.",
            object(json!({
                "time_field": or_null(text()),
                "time_zone": text(),
                "times": list(text()),
                "order": list(text()),
                "decimals": types,
            })),
        ),
        on!(
            Method::POST,
            "/times",
            "readTimes",
            "Reads values of a field as times in the zone of the collection.",
            read_times
        )
        .json_body(strict_object(json!({ "field": text(), "values": list(json!({})) })))
        .responds(
            200,
            "For each value a day, a time with its offset, or null.",
            object(json!({ "times": list(or_null(text())) })),
        ),
        on!(
            Method::POST,
            "/filter",
            "translateQuery",
            "Translates a typed query, such as `user:ada -failed`, to a filter.",
            translate
        )
        .json_body(strict_object(json!({ "query": text() })))
        .responds(
            200,
            "The filter, `hints` that may explain an empty result, and `warnings` for every result.",
            object(json!({ "filter": reference("Filter"), "hints": list(text()), "warnings": list(text()) })),
        ),
    ]
}

async fn describe(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    call.run_to_json(move |app| fields::describe(&app.db.collection(&name))).await
}

async fn layout(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    call.run_to_json(move |app| {
        let collection = app.db.collection(&name);
        Presentation::of(&collection)?.layout(&collection)
    })
    .await
}

/// The body of a request that reads values as times.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    field: String,
    values: Vec<serde_json::Value>,
}

async fn read_times(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path("collection");
    call.run_to_json(move |app| {
        let Written { field, values } = parse(&body)?;
        let collection = app.db.collection(&name);
        // Without this call, a caller who may not see the settings would get times in the default notation.
        collection.describe()?;
        let presentation = Presentation::of(&collection)?;
        let time = |value| {
            let document = Document::from_json(&json!({ "value": value }).to_string()).ok()?;
            presentation.time(&field, &document.get("value").ok()??)
        };
        Ok(json!({ "times": values.iter().map(time).collect::<Vec<_>>() }))
    })
    .await
}

/// The body of a request that translates a typed query.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    query: String,
}

#[derive(Serialize)]
struct Translation {
    filter: Document,
    hints: Vec<String>,
    warnings: Vec<String>,
}

async fn translate(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path("collection");
    call.run_to_json(move |app| translate_query(app, &name, &body)).await
}

fn translate_query(app: &App, name: &str, body: &str) -> Result<Translation> {
    let Body { query } = parse(body)?;
    let typed::Typed { filter, hints, warnings } = typed::parse(&query, &app.db.collection(name))?;
    Ok(Translation { filter: Document::from_value(&filter)?, hints, warnings })
}
