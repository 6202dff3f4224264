//! Expiry on request.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    database_operation_spec,
};
use crate::access::Permission;
use crate::erasure::expire::ExpiryReport;
use crate::error::Result;

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] =
    &[OperationRegistration::dispatched_by_name::<ExpireRecords>()];

/// Counts what has expired by the clock, or confirms the clock and erases it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpireRecords {
    /// Confirm that the clock is right, and erase now. Otherwise nothing is changed.
    #[serde(default)]
    pub confirm: bool,
}

impl OperationResponse for ExpiryReport {}

impl Operation for ExpireRecords {
    type Answer = ExpiryReport;

    const FACTS: OperationSpec = database_operation_spec(
        "expire",
        "Counts the records and dropped collections that are due. With `confirm`, trusts the clock and erases them.",
    )
    .needs(Permission::Erase)
    .writes()
    .http("POST /expire")
    .cli_command("expire");

    fn facts(&self) -> OperationSpec {
        OperationSpec { writes: self.confirm, can_repeat: !self.confirm, ..Self::FACTS }
    }

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ExpiryReport> {
        context.database.eraser().expire(self.confirm, context.actor)
    }
}
