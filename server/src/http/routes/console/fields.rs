//! The routes that describe the fields of a collection and how they are shown, and translate a typed query to a
//! filter.

use axum::http::Method;
use blockdb::{Document, Result};
use blockdb_transfer::presentation::Presentation;
use blockdb_transfer::{fields, typed};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::app::App;
use crate::http::call::{Call, parse};
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{closed, count, flag, list, named, object, or_null, text};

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
        .gives(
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
        .gives(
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
            times
        )
        .takes(closed(json!({ "field": text(), "values": list(json!({})) })))
        .gives(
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
        .takes(closed(json!({ "query": text() })))
        .gives(
            200,
            "The filter, `hints` that may explain an empty result, and `warnings` for every result.",
            object(json!({ "filter": named("Filter"), "hints": list(text()), "warnings": list(text()) })),
        ),
    ]
}

async fn describe(call: Call) -> Answer {
    let name = call.path("collection");
    call.answer(move |app| fields::describe(&app.db.collection(&name))).await
}

async fn layout(call: Call) -> Answer {
    let name = call.path("collection");
    call.answer(move |app| {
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

async fn times(mut call: Call) -> Answer {
    let body = call.text().await?;
    let name = call.path("collection");
    call.answer(move |app| {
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
struct Translated {
    filter: Document,
    hints: Vec<String>,
    warnings: Vec<String>,
}

async fn translate(mut call: Call) -> Answer {
    let body = call.text().await?;
    let name = call.path("collection");
    call.answer(move |app| translated(app, &name, &body)).await
}

fn translated(app: &App, name: &str, body: &str) -> Result<Translated> {
    let Body { query } = parse(body)?;
    let typed::Typed { filter, hints, warnings } = typed::parse(&query, &app.db.collection(name))?;
    Ok(Translated { filter: Document::from_value(&filter)?, hints, warnings })
}
