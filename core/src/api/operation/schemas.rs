//! Schemas and indexes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    collection_operation_spec,
};
use crate::access::{AccessGuard, Permission};
use crate::api::info::IndexInfo;
use crate::database::definitions::indexes::IndexOptions;
use crate::document::Document;
use crate::error::{Code, Result};

/// Replaces keys and values that the caller may not see.
const REDACTED_TEXT: &str = "the permission `read` is needed to see the records";

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<SetSchema>(),
    OperationRegistration::dispatched_by_name::<CreateIndex>(),
    OperationRegistration::dispatched_by_name::<DropIndex>(),
    OperationRegistration::dispatched_by_name::<ListIndexes>(),
];

/// Sets the schema that new documents must match.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetSchema {
    /// The name of the collection.
    pub collection: String,
    /// A subset of JSON Schema 2020-12.
    pub schema: Document,
}

/// The version of the new schema.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SetSchemaResponse {
    /// The version of the schema, from 1.
    pub version: u32,
}

impl OperationResponse for SetSchemaResponse {}

impl Operation for SetSchema {
    type Answer = SetSchemaResponse;

    const FACTS: OperationSpec =
        collection_operation_spec("set_schema", "Sets the schema for new documents.")
            .needs(Permission::Configure)
            .writes()
            .http("PUT /collections/{collection}/schema")
            .http_body_argument("schema")
            .error_codes(&[Code::SchemaViolation])
            .grpc("SetSchema")
            .cli_command("schema");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<SetSchemaResponse> {
        let schema = self.schema.try_to_object()?;
        let may_see_documents = context.may_see_documents(&self.collection);
        let version = context.database.set_schema(
            &self.collection,
            &schema,
            context.actor,
            may_see_documents,
        )?;
        Ok(SetSchemaResponse { version })
    }
}

/// Creates an index.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateIndex {
    /// The name of the collection.
    pub collection: String,
    /// The name of the index.
    pub name: String,
    /// Dotted paths. A leading `-` means descending.
    #[schemars(inner(length(min = 1)))]
    pub fields: Vec<String>,
    /// No two records may have the same values.
    #[serde(default)]
    pub unique: bool,
    /// Leave out records that have none of the fields.
    #[serde(default)]
    pub sparse: bool,
    /// Return immediately, and build the index in the background.
    #[serde(default)]
    pub background: bool,
    /// Accept an existing index with the same name, fields and options.
    #[serde(default)]
    pub if_not_exists: bool,
}

impl OperationResponse for IndexInfo {
    fn hide(&mut self, guard: &AccessGuard, collection: Option<&str>) {
        if !collection.is_some_and(|name| guard.may_see_documents(name)) {
            self.errors.iter_mut().for_each(|error| error.found = REDACTED_TEXT.to_owned());
        }
    }
}

impl Operation for CreateIndex {
    type Answer = IndexInfo;

    const FACTS: OperationSpec = collection_operation_spec(
        "create_index",
        "Creates an index. Waits for it, unless `background` is set.",
    )
    .needs(Permission::Create)
    .writes()
    .http("POST /collections/{collection}/indexes")
    .http_created_path("/collections/{collection}/indexes/{name}")
    .error_codes(&[Code::DuplicateKey])
    .grpc("CreateIndex")
    .cli_command("index");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    // The audit log names this object of the collection.
    fn object(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn facts(&self) -> OperationSpec {
        OperationSpec { can_repeat: self.if_not_exists, ..Self::FACTS }
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<IndexInfo> {
        let CreateIndex { collection, name, unique, sparse, background, if_not_exists, .. } = self;
        let options = IndexOptions {
            unique: *unique,
            sparse: *sparse,
            background: *background,
            if_not_exists: *if_not_exists,
        };
        let fields: Vec<&str> = self.fields.iter().map(String::as_str).collect();
        let result =
            context.database.create_index(collection, name, &fields, &options, context.actor);
        result.map(IndexInfo::from_progress).map_err(|error| match error.errors() {
            // The list of errors names existing records.
            [_, ..] if !context.may_see_documents(collection) => {
                error.with_redacted_detail(&format!(
                    "index {name:?} cannot contain all records of {collection:?}: {REDACTED_TEXT}"
                ))
            }
            _ => error,
        })
    }
}

/// Drops an index.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DropIndex {
    /// The name of the collection.
    pub collection: String,
    /// The name of the index.
    pub index: String,
}

impl Operation for DropIndex {
    type Answer = ();

    const FACTS: OperationSpec = collection_operation_spec("drop_index", "Drops an index.")
        .needs(Permission::Configure)
        .writes()
        .http("DELETE /collections/{collection}/indexes/{index}")
        .error_codes(&[Code::NotFound])
        .grpc("DropIndex")
        .cli_command("index");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn object(&self) -> Option<&str> {
        Some(&self.index)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<()> {
        context.database.drop_index(&self.collection, &self.index, context.actor)
    }
}

/// Returns the indexes, and how far each is built.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListIndexes {
    /// The name of the collection.
    pub collection: String,
}

/// The indexes of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct IndexList {
    /// The indexes.
    pub indexes: Vec<IndexInfo>,
}

impl OperationResponse for IndexList {
    fn hide(&mut self, guard: &AccessGuard, collection: Option<&str>) {
        self.indexes.iter_mut().for_each(|index| index.hide(guard, collection));
    }
}

impl Operation for ListIndexes {
    type Answer = IndexList;

    const FACTS: OperationSpec = collection_operation_spec("indexes", "Lists secondary indexes.")
        .http("GET /collections/{collection}/indexes")
        .openapi_operation_id("listIndexes")
        .grpc("ListIndexes")
        .cli_command("index");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<IndexList> {
        let indexes = context.database.indexes(&self.collection)?;
        Ok(IndexList { indexes: indexes.into_iter().map(IndexInfo::from_progress).collect() })
    }
}
