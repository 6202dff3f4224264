//! The ownership of the archive, and its unused objects.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    database_operation_spec,
};
use crate::access::Permission;
use crate::database::archive::garbage_collection::{ArchiveOptions, ArchiveReport};
use crate::error::{Code, Result};

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] =
    &[OperationRegistration::dispatched_by_name::<Archive>()];

/// Takes the ownership of the archive, or finds and deletes its unused objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Archive(pub ArchiveOptions);

// A derived schema would only refer to that of the options, but HTTP routes need the fields.
impl JsonSchema for Archive {
    fn schema_name() -> Cow<'static, str> {
        "Archive".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        ArchiveOptions::json_schema(generator)
    }
}

impl OperationResponse for ArchiveReport {}

impl Operation for Archive {
    type Answer = ArchiveReport;

    const FACTS: OperationSpec = database_operation_spec(
        "archive",
        "Takes the ownership of the archive, or finds the objects that nothing uses. With `confirm`, deletes these.",
    )
    .needs(Permission::Erase)
    .writes_idempotently()
    .node_local()
    .http("POST /archive")
    .error_codes(&[Code::PreconditionFailed, Code::NotFound])
    .cli_command("archive");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ArchiveReport> {
        context.database.archive().take_over_or_clean(&self.0)
    }
}
