//! Routes that list, create and configure collections.

use axum::http::Method;
use blockdb::api::operation::collections::IndexDeclaration;
use blockdb::{Code, CollectionOptions, Document, Error, Object, Result, Value};
use serde_json::json;

use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::pagination::{ListItem, PageLimits};
use crate::http::response::{NDJSON, created_response, serialize_response};
use crate::http::route::{HttpResult, Route, collection_route};
use crate::http::schema::{
    self, bool_schema, collection_name_schema, collection_settings_schemas, schema_ref,
    strict_object_schema, text_schema,
};
use crate::http::stream;
use crate::requests::cursors;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let mut create_fields = collection_settings_schemas();
    // A `?` at the end of a name marks an optional field.
    create_fields["personal_keys?"] = json!({ "type": ["boolean", "null"] });
    create_fields["name"] = collection_name_schema();
    create_fields["schema?"] = json!({ "type": ["object", "null"] });
    create_fields["indexes?"] = schema::array_of(strict_object_schema(json!({
        "name": text_schema(),
        "fields": schema::array_of(text_schema()),
        "unique?": bool_schema(),
        "sparse?": bool_schema(),
        "background?": bool_schema(),
    })));
    create_fields["if_not_exists?"] = bool_schema();
    vec![
        Route::new(Method::GET, "/v1/collections", "listCollections", "Lists collections.", list_collections)
            .with_query_param("prefix", text_schema(), "Only collections whose names start with this.")
            .with_query_param("limit", schema::page_limit_schema(), "Maximum number of collections.")
            .with_query_param("cursor", text_schema(), "The `next_cursor` of the previous page.")
            .with_json_response(200, "Collections by name.", schema::page_schema("collections", schema_ref("Collection")))
            .with_ndjson_variant("listCollectionLines"),
        Route::new(
            Method::POST,
            "/v1/collections",
            "createCollection",
            "Creates a collection. With `if_not_exists`, an existing one gets a new schema and missing indexes.",
            create_collection,
        )
        .json_body(strict_object_schema(create_fields))
        .with_json_response(200, "The collection existed already, with these settings.", schema_ref("DeclaredCollection"))
        .with_json_response(201, "The collection was created.", schema_ref("DeclaredCollection"))
        .links_to("name", "collection", &["describeCollection", "insertRecords", "scanRecords"])
        .with_write_errors().idempotent()
        .with_error_codes(&[Code::CollectionExists, Code::PreconditionFailed])
        .with_error_codes(&[Code::SchemaViolation, Code::DuplicateKey]),
        collection_route!(
            Method::PATCH,
            "",
            "configureCollection",
            "Changes settings; null restores a default.",
            configure_collection
        )
        .json_body(strict_object_schema(collection_settings_schemas()))
        .with_json_response(200, "The changed collection.", schema_ref("Collection"))
        .with_write_errors()
        .with_error_codes(&[Code::Unsupported, Code::PreconditionFailed]),
    ]
}

async fn list_collections(call: HttpCall) -> HttpResult {
    let prefix = call.query_param("prefix").unwrap_or_default();
    if call.accepts(NDJSON) {
        let limit = call.ndjson_line_limit()?;
        return stream::ndjson_response(&call, move |app| {
            let infos = app.db.collections_after(&prefix, None)?.take(limit);
            Ok(infos.map(|info| info.map(|info| json!(info).to_string())))
        })
        .await;
    }
    // Clients expect as many collections as `limit` allows, however long their schemas are.
    let limits = PageLimits { bytes_max: usize::MAX, ..PageLimits::single_page(&call)? };
    let last_name =
        call.query_param("cursor").map(|cursor| cursors::decode(&cursor)).transpose()?;
    let open_items = move |app: &App| {
        let infos = app.db.collections_after(&prefix, last_name.as_deref())?;
        Ok(infos.map(|info| {
            info.map(|info| ListItem {
                text: json!(info).to_string(),
                cursor: cursors::encode(&info.name),
            })
        }))
    };
    limits.send_list(&call, "collections", open_items).await
}

async fn create_collection(mut call: HttpCall) -> HttpResult {
    let body = call.body_object().await?;
    let (name, options) = read_options(&body)?;
    if !options.if_not_exists {
        call.refuse_idempotency_key("set `if_not_exists`, with which you can repeat it")?;
    }
    let (declared, existed) = call
        .run(move |app| {
            let collection = app.db.collection(&name);
            let existed = options.if_not_exists && collection.describe().is_ok();
            Ok((app.db.declare_collection(&name, options)?, existed))
        })
        .await?;
    let location = format!("/v1/collections/{}", declared.info.name);
    let response = serialize_response(&declared)?;
    Ok(if existed { response } else { created_response(&location, response) })
}

/// Reads the name and the options of a new collection.
fn read_options(body: &Object) -> Result<(String, CollectionOptions)> {
    let mut options = CollectionOptions::new();
    let mut name = None;
    for (field, value) in body.iter() {
        match (field, value) {
            ("name", Value::String(new_name)) => name = Some(new_name.clone()),
            ("schema", Value::Object(schema)) => options = options.schema(schema.clone()),
            ("schema", Value::Null) => {}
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
    let declaration = Document::from_serialize(index).and_then(|index| index.deserialize());
    declaration.map_err(|error| error.with_context("indexes"))
}

fn expected_type(field: &str) -> &'static str {
    match field {
        "name" => "a string",
        "schema" => "an object",
        "indexes" => "an array",
        _ => "true or false",
    }
}

async fn configure_collection(mut call: HttpCall) -> HttpResult {
    let body = call.body_object().await?;
    let changes: Vec<(String, Value)> =
        body.iter().map(|(field, value)| (field.to_owned(), value.clone())).collect();
    let name = call.path_param("collection");
    let configure = move |app: &App| app.db.collection(&name).configure(&changes);
    serialize_response(&call.app.call_as_admin(configure).await?)
}
