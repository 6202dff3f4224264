//! Operations on a collection that follows a table of PostgreSQL: which follower owns it, and which times its history
//! covers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Context, Operation, OperationResponse, OperationSpec, Registration, on_collection};
use crate::access::Permission;
use crate::document::Timestamp;
use crate::error::Result;
use crate::query::Warning;

/// The operations of this file.
pub const OPERATIONS: &[Registration] = &[
    Registration::generic::<Claim>(),
    Registration::generic::<GetJournal>(),
    Registration::generic::<CheckCoverage>(),
];

/// Lets only one follower write to a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Claim {
    /// The name of the collection.
    pub collection: String,
    /// The follower's journal, which must list the collection.
    pub journal: String,
}

impl Operation for Claim {
    type Answer = ();

    const FACTS: OperationSpec = on_collection("claim", "Lets only its follower write to it.")
        .needs(Permission::Write)
        .writes_once()
        .unlisted();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<()> {
        context.database.assign_to_follower(&self.collection, &self.journal, context.actor)
    }
}

/// Returns the journal of the follower that owns a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetJournal {
    /// The name of the collection.
    pub collection: String,
}

/// The owner of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Ownership {
    /// The journal of its follower, if it has one.
    pub journal: Option<String>,
}

impl OperationResponse for Ownership {}

impl Operation for GetJournal {
    type Answer = Ownership;

    const FACTS: OperationSpec =
        on_collection("journal", "Returns the journal of its follower.").unlisted();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<Ownership> {
        Ok(Ownership {
            journal: context.collection(&self.collection).view()?.descriptor.journal.clone(),
        })
    }
}

/// Returns what the history does not cover of a period.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckCoverage {
    /// The name of the collection.
    pub collection: String,
    /// The beginning of the period in microseconds since 1970. By default, that of the history.
    pub first_us: Option<i64>,
    /// Its end. By default, the present.
    pub last_us: Option<i64>,
}

impl OperationResponse for Vec<Warning> {}

impl Operation for CheckCoverage {
    type Answer = Vec<Warning>;

    const FACTS: OperationSpec =
        on_collection("check_coverage", "Returns what its history does not cover.")
            .needs_either(Permission::Read, Permission::Follow)
            .unlisted();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<Vec<Warning>> {
        context.database.coverage_warnings(
            &self.collection,
            self.first_us.map(Timestamp::from_micros),
            self.last_us.map(Timestamp::from_micros),
        )
    }
}
