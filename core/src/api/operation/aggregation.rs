//! Aggregation of records.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    collection_operation_spec,
};
use crate::access::Permission;
use crate::document::Document;
use crate::embedded::aggregate;
use crate::error::{Code, Result};
use crate::query::{Aggregate, Warning};

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] =
    &[OperationRegistration::dispatched_by_name::<AggregateRecords>()];

/// Groups records, and computes values of each group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AggregateRecords {
    /// The name of the collection.
    pub collection: String,
    /// The groups and their values.
    #[serde(default)]
    pub query: Aggregate,
}

/// The groups.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct GroupList {
    /// One document per group: `by` with the values of the group, `time` with its period, `count`, and `sum`, `min`, `max`,
    /// `avg` and `distinct` with the requested fields.
    pub groups: Vec<Document>,
    /// The fields with values that could not be compared or added. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<Warning>,
}

impl OperationResponse for GroupList {}

impl Operation for AggregateRecords {
    type Answer = GroupList;

    const FACTS: OperationSpec = collection_operation_spec(
        "aggregate",
        "Groups records, and returns counts, sums and other values.",
    )
    .needs(Permission::Read)
    .http("POST /collections/{collection}/aggregate")
    .http_body_argument("query")
    .openapi_operation_id("aggregateRecords")
    .error_codes(&[Code::PreconditionFailed])
    .cli_command("aggregate");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<GroupList> {
        let (groups, skipped) = aggregate(context.collection(&self.collection), &self.query)?;
        Ok(GroupList { groups, left_out: skipped })
    }
}
