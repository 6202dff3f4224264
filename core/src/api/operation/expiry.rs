//! Expiry on request.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Context, Operation, OperationResponse, OperationSpec, Registration, on_database};
use crate::access::Permission;
use crate::erasure::expire::ExpiryReport;
use crate::error::Result;

/// The operations of this file.
pub const OPERATIONS: &[Registration] = &[Registration::generic::<Expire>()];

/// Counts what has expired by the clock, or confirms the clock and erases it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Expire {
    /// Confirm that the clock is right, and erase now. Otherwise nothing is changed.
    #[serde(default)]
    pub confirm: bool,
}

impl OperationResponse for ExpiryReport {}

impl Operation for Expire {
    type Answer = ExpiryReport;

    const FACTS: OperationSpec = on_database(
        "expire",
        "Counts the records and dropped collections that are due. With `confirm`, trusts the clock and erases them.",
    )
    .needs(Permission::Erase)
    .writes()
    .http("POST /expire")
    .command("expire");

    fn facts(&self) -> OperationSpec {
        OperationSpec { writes: self.confirm, can_repeat: !self.confirm, ..Self::FACTS }
    }

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &Context<'_>) -> Result<ExpiryReport> {
        context.database.eraser().expire(self.confirm, context.actor)
    }
}
