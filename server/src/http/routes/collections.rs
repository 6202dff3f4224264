//! Routes that list, create and configure collections.

use axum::http::Method;
use blockdb::api::operation::collections::IndexDeclaration;
use blockdb::{Code, CollectionOptions, Document, Error, Object, Result, Value};
use serde_json::json;

use crate::app::App;
use crate::http::answer::{NDJSON, created, told};
use crate::http::call::Call;
use crate::http::lists::{Item, Part};
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{self, closed, collection_name, flag, named, settings_to_give, text};
use crate::http::stream;
use crate::requests::cursors;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let mut of_new = settings_to_give();
    of_new["personal_keys?"] = json!({ "type": ["boolean", "null"] });
    of_new["name"] = collection_name();
    of_new["schema?"] = json!({ "type": "object" });
    of_new["indexes?"] = schema::list(closed(json!({
        "name": text(),
        "fields": schema::list(text()),
        "unique?": flag(),
        "sparse?": flag(),
        "background?": flag(),
    })));
    of_new["if_not_exists?"] = flag();
    vec![
        Route::new(Method::GET, "/v1/collections", "listCollections", "Lists collections.", all)
            .query("prefix", text(), "Only collections whose names start with this.")
            .query("limit", schema::page_limit(), "Maximum number of collections.")
            .query("cursor", text(), "The `next_cursor` of the previous page.")
            .gives(200, "Collections by name.", schema::page("collections", named("Collection")))
            .or_lines("listCollectionLines"),
        Route::new(
            Method::POST,
            "/v1/collections",
            "createCollection",
            "Creates a collection. With `if_not_exists`, an existing one gets a new schema and missing indexes.",
            create,
        )
        .takes(closed(of_new))
        .gives(200, "The collection existed already, with these settings.", named("Collection"))
        .gives(201, "The collection was created.", named("Collection"))
        .leads("name", "collection", &["describeCollection", "insertRecords", "scanRecords"])
        .writes().repeatable()
        .fails(&[Code::CollectionExists, Code::PreconditionFailed])
        .fails(&[Code::SchemaViolation, Code::DuplicateKey]),
        on!(
            Method::PATCH,
            "",
            "configureCollection",
            "Changes settings; null restores a default.",
            configure
        )
        .takes(closed(settings_to_give()))
        .gives(200, "The changed collection.", named("Collection"))
        .writes()
        .fails(&[Code::Unsupported, Code::PreconditionFailed]),
    ]
}

async fn all(call: Call) -> Answer {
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
    let part = Part { bytes_max: usize::MAX, ..Part::page(&call)? };
    let last = call.query("cursor").map(|cursor| cursors::read(&cursor)).transpose()?;
    let found = move |app: &App| {
        let infos = app.db.collections_after(&prefix, last.as_deref())?;
        Ok(infos.map(|info| {
            info.map(|info| Item { text: json!(info).to_string(), cursor: cursors::of(&info.name) })
        }))
    };
    part.send(&call, "collections", found).await
}

async fn create(mut call: Call) -> Answer {
    let asked = call.object().await?;
    let (name, options) = read_options(&asked)?;
    if !options.if_not_exists {
        call.refuse_key("set `if_not_exists`, with which you can repeat it")?;
    }
    let (info, was_there) = call
        .run(move |app| {
            let collection = app.db.collection(&name);
            let was_there = options.if_not_exists && collection.describe().is_ok();
            app.db.create_collection(&name, options)?;
            Ok((collection.describe()?, was_there))
        })
        .await?;
    let place = format!("/v1/collections/{}", info.name);
    let response = told(&info)?;
    Ok(if was_there { response } else { created(&place, response) })
}

/// Reads the name and the options of a new collection.
fn read_options(asked: &Object) -> Result<(String, CollectionOptions)> {
    let mut options = CollectionOptions::new();
    let mut name = None;
    for (field, value) in asked.iter() {
        match (field, value) {
            ("name", Value::String(given)) => name = Some(given.clone()),
            ("schema", Value::Object(schema)) => options = options.schema(schema.clone()),
            ("if_not_exists", Value::Bool(on)) => options = options.if_not_exists(*on),
            ("indexes", Value::Array(indexes)) => {
                for index in indexes {
                    options = options.with_index(read_index(index)?);
                }
            }
            ("name" | "schema" | "if_not_exists" | "indexes", other) => {
                let wanted = wanted(field);
                let found = other.type_name();
                return Err(Error::invalid(format!("{field} must be {wanted}, found {found}")));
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

fn wanted(field: &str) -> &'static str {
    match field {
        "name" => "a string",
        "schema" => "an object",
        "indexes" => "an array",
        _ => "true or false",
    }
}

async fn configure(mut call: Call) -> Answer {
    let asked = call.object().await?;
    let changes: Vec<(String, Value)> =
        asked.iter().map(|(field, value)| (field.to_owned(), value.clone())).collect();
    let name = call.path("collection");
    let configure = move |app: &App| app.db.collection(&name).configure(&changes);
    told(&call.app.administer(configure).await?)
}
