//! Routes that list, create and configure collections.

use axum::http::Method;
use blockdb::api::operation::collections::IndexDeclaration;
use blockdb::{Code, CollectionOptions, Document, Error, Object, Result, Value};
use serde_json::json;

use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::pagination::{ListItem, PageLimits};
use crate::http::response::{NDJSON, created, serialize_response};
use crate::http::route::{HttpResult, Route, on};
use crate::http::schema::{
    self, collection_name, flag, reference, settings_input, strict_object, text,
};
use crate::http::stream;
use crate::requests::cursors;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let mut create_fields = settings_input();
    create_fields["personal_keys?"] = json!({ "type": ["boolean", "null"] });
    create_fields["name"] = collection_name();
    create_fields["schema?"] = json!({ "type": "object" });
    create_fields["indexes?"] = schema::list(strict_object(json!({
        "name": text(),
        "fields": schema::list(text()),
        "unique?": flag(),
        "sparse?": flag(),
        "background?": flag(),
    })));
    create_fields["if_not_exists?"] = flag();
    vec![
        Route::new(Method::GET, "/v1/collections", "listCollections", "Lists collections.", list_collections)
            .query("prefix", text(), "Only collections whose names start with this.")
            .query("limit", schema::page_limit(), "Maximum number of collections.")
            .query("cursor", text(), "The `next_cursor` of the previous page.")
            .responds(200, "Collections by name.", schema::page("collections", reference("Collection")))
            .ndjson_variant("listCollectionLines"),
        Route::new(
            Method::POST,
            "/v1/collections",
            "createCollection",
            "Creates a collection. With `if_not_exists`, an existing one gets a new schema and missing indexes.",
            create,
        )
        .json_body(strict_object(create_fields))
        .responds(200, "The collection existed already, with these settings.", reference("Collection"))
        .responds(201, "The collection was created.", reference("Collection"))
        .links_to("name", "collection", &["describeCollection", "insertRecords", "scanRecords"])
        .with_write_errors().idempotent()
        .fails_with(&[Code::CollectionExists, Code::PreconditionFailed])
        .fails_with(&[Code::SchemaViolation, Code::DuplicateKey]),
        on!(
            Method::PATCH,
            "",
            "configureCollection",
            "Changes settings; null restores a default.",
            configure
        )
        .json_body(strict_object(settings_input()))
        .responds(200, "The changed collection.", reference("Collection"))
        .with_write_errors()
        .fails_with(&[Code::Unsupported, Code::PreconditionFailed]),
    ]
}

async fn list_collections(call: HttpCall) -> HttpResult {
    let prefix = call.query("prefix").unwrap_or_default();
    if call.accepts(NDJSON) {
        let limit = call.line_limit()?;
        return stream::lines(&call, move |app| {
            let infos = app.db.collections_after(&prefix, None)?.take(limit);
            Ok(infos.map(|info| info.map(|info| json!(info).to_string())))
        })
        .await;
    }
    // Clients expect as many collections as `limit` allows, however long their schemas are.
    let limits = PageLimits { bytes_max: usize::MAX, ..PageLimits::page(&call)? };
    let last = call.query("cursor").map(|cursor| cursors::decode(&cursor)).transpose()?;
    let open_items = move |app: &App| {
        let infos = app.db.collections_after(&prefix, last.as_deref())?;
        Ok(infos.map(|info| {
            info.map(|info| ListItem {
                text: json!(info).to_string(),
                cursor: cursors::encode(&info.name),
            })
        }))
    };
    limits.send(&call, "collections", open_items).await
}

async fn create(mut call: HttpCall) -> HttpResult {
    let body = call.body_object().await?;
    let (name, options) = read_options(&body)?;
    if !options.if_not_exists {
        call.refuse_idempotency_key("set `if_not_exists`, with which you can repeat it")?;
    }
    let (info, existed) = call
        .run(move |app| {
            let collection = app.db.collection(&name);
            let existed = options.if_not_exists && collection.describe().is_ok();
            app.db.create_collection(&name, options)?;
            Ok((collection.describe()?, existed))
        })
        .await?;
    let location = format!("/v1/collections/{}", info.name);
    let response = serialize_response(&info)?;
    Ok(if existed { response } else { created(&location, response) })
}

/// Reads the name and the options of a new collection.
fn read_options(body: &Object) -> Result<(String, CollectionOptions)> {
    let mut options = CollectionOptions::new();
    let mut name = None;
    for (field, value) in body.iter() {
        match (field, value) {
            ("name", Value::String(new_name)) => name = Some(new_name.clone()),
            ("schema", Value::Object(schema)) => options = options.schema(schema.clone()),
            ("if_not_exists", Value::Bool(is_set)) => options = options.if_not_exists(*is_set),
            ("indexes", Value::Array(indexes)) => {
                for index in indexes {
                    options = options.with_index(read_index(index)?);
                }
            }
            ("name" | "schema" | "if_not_exists" | "indexes", other) => {
                let expected = expected_type(field);
                let found = other.type_name();
                return Err(Error::invalid(format!("{field} must be {expected}, found {found}")));
            }
            _ => options = options.set(field, value.clone()),
        }
    }
    let name = name.ok_or_else(|| Error::invalid("a collection needs the field \"name\""))?;
    Ok((name, options))
}

fn read_index(index: &Value) -> Result<IndexDeclaration> {
    let read = Document::from_serialize(index).and_then(|index| index.deserialize());
    read.map_err(|error| error.within("indexes"))
}

fn expected_type(field: &str) -> &'static str {
    match field {
        "name" => "a string",
        "schema" => "an object",
        "indexes" => "an array",
        _ => "true or false",
    }
}

async fn configure(mut call: HttpCall) -> HttpResult {
    let body = call.body_object().await?;
    let changes: Vec<(String, Value)> =
        body.iter().map(|(field, value)| (field.to_owned(), value.clone())).collect();
    let name = call.path("collection");
    let configure = move |app: &App| app.db.collection(&name).configure(&changes);
    serialize_response(&call.app.call_as_admin(configure).await?)
}
