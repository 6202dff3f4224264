//! The routes that describe the fields of a collection and how they are shown, and translate a typed query to a
//! filter.

use axum::http::Method;
use blockdb::{Document, Result};
use blockdb_server::app::App;
use blockdb_server::http::call::{HttpCall, parse_json_body};
use blockdb_server::http::route::{HttpResult, Route, collection_route};
use blockdb_server::http::schema::{
    array_of, bool_schema, count_schema, object_schema, or_null, schema_ref, strict_object_schema,
    text_schema,
};
use blockdb_transfer::presentation::RecordPresentation;
use blockdb_transfer::{fields, query_syntax};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let counts_by_name_schema = json!({ "type": "object", "additionalProperties": count_schema() });
    let field_schema = object_schema(
        json!({ "path": text_schema(), "count": count_schema(), "types": counts_by_name_schema }),
    );
    vec![
        collection_route!(
            Method::GET,
            "/fields",
            "describeFields",
            "Returns the fields of the newest 10,000 records, with their types.",
            describe_fields
        )
        .with_json_response(
            200,
            "The fields. `complete` is false if other records can have more.",
            object_schema(json!({ "records": count_schema(), "complete": bool_schema(), "fields": array_of(field_schema) })),
        ),
        collection_route!(
            Method::GET,
            "/layout",
            "describeLayout",
            "Returns how records are shown: their time, the order of fields, and decimals.",
            describe_layout
        )
        .with_json_response(
            200,
            "The layout. Without the setting, `time_field` is recognised in the newest records.",
            object_schema(json!({
                "time_field": or_null(text_schema()),
                "time_zone": text_schema(),
                "times": array_of(text_schema()),
                "order": array_of(text_schema()),
                "decimals": counts_by_name_schema,
            })),
        ),
        collection_route!(
            Method::POST,
            "/times",
            "readTimes",
            "Reads values of a field as times in the zone of the collection.",
            read_times
        )
        .json_body(strict_object_schema(json!({ "field": text_schema(), "values": array_of(json!({})) })))
        .with_json_response(
            200,
            "For each value a day, a time with its offset, or null.",
            object_schema(json!({ "times": array_of(or_null(text_schema())) })),
        ),
        collection_route!(
            Method::POST,
            "/filter",
            "translateQuery",
            "Translates a typed query, such as `user:ada -failed`, to a filter.",
            handle_translate_query
        )
        .json_body(strict_object_schema(json!({ "query": text_schema() })))
        .with_json_response(
            200,
            "The filter, `hints` that may explain an empty result, and `warnings` for every result.",
            object_schema(json!({ "filter": schema_ref("Filter"), "hints": array_of(text_schema()), "warnings": array_of(text_schema()) })),
        ),
    ]
}

async fn describe_fields(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    call.run_to_json(move |app| fields::sample_field_stats(&app.db.collection(&name))).await
}

async fn describe_layout(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    call.run_to_json(move |app| {
        let collection = app.db.collection(&name);
        RecordPresentation::load(&collection)?.console_layout(&collection)
    })
    .await
}

/// The body of a request that reads values as times.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReadTimesBody {
    field: String,
    values: Vec<serde_json::Value>,
}

async fn read_times(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path_param("collection");
    call.run_to_json(move |app| {
        let ReadTimesBody { field, values } = parse_json_body(&body)?;
        let collection = app.db.collection(&name);
        // Without this call, a caller who may not see the settings would get times in the default notation.
        collection.describe()?;
        let presentation = RecordPresentation::load(&collection)?;
        let format_time = |value| {
            let document = Document::from_json(&json!({ "value": value }).to_string()).ok()?;
            presentation.format_time(&field, &document.get("value").ok()??)
        };
        Ok(json!({ "times": values.iter().map(format_time).collect::<Vec<_>>() }))
    })
    .await
}

/// The body of a request that translates a typed query.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TranslateQueryBody {
    query: String,
}

#[derive(Serialize)]
struct Translation {
    filter: Document,
    hints: Vec<String>,
    warnings: Vec<String>,
}

async fn handle_translate_query(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path_param("collection");
    call.run_to_json(move |app| translate_query(app, &name, &body)).await
}

fn translate_query(app: &App, name: &str, body: &str) -> Result<Translation> {
    let TranslateQueryBody { query } = parse_json_body(body)?;
    let query_syntax::ParsedQuery { filter, hints, warnings } =
        query_syntax::parse(&query, &app.db.collection(name))?;
    Ok(Translation { filter: Document::from_value(&filter)?, hints, warnings })
}
