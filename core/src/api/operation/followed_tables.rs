//! Operations on a collection that follows a table of another database: which follower owns it, and which times its
//! history covers. The *journal* of a follower is a separate collection in which it records its progress. The
//! field `journal` has the name of that collection.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    collection_operation_spec,
};
use crate::access::Permission;
use crate::document::Timestamp;
use crate::error::Result;
use crate::query::Warning;

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<ClaimForFollower>(),
    OperationRegistration::dispatched_by_name::<GetJournal>(),
    OperationRegistration::dispatched_by_name::<CheckCoverage>(),
];

/// Lets only one follower write to a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClaimForFollower {
    /// The name of the collection.
    pub collection: String,
    /// The follower's journal, which must list the collection.
    pub journal: String,
}

impl Operation for ClaimForFollower {
    type Answer = ();

    const FACTS: OperationSpec =
        collection_operation_spec("claim", "Lets only its follower write to it.")
            .needs(Permission::Write)
            .writes_idempotently()
            .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<()> {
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
pub struct FollowerOwnership {
    /// The journal of its follower, if it has one.
    pub journal: Option<String>,
}

impl OperationResponse for FollowerOwnership {}

impl Operation for GetJournal {
    type Answer = FollowerOwnership;

    const FACTS: OperationSpec =
        collection_operation_spec("journal", "Returns the journal of its follower.")
            .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<FollowerOwnership> {
        Ok(FollowerOwnership {
            journal: context
                .collection(&self.collection)
                .view()?
                .descriptor
                .follower_journal
                .clone(),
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
        collection_operation_spec("check_coverage", "Returns what its history does not cover.")
            .needs_either(Permission::Read, Permission::Follow)
            .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<Vec<Warning>> {
        context.database.coverage_warnings(
            &self.collection,
            self.first_us.map(Timestamp::from_micros),
            self.last_us.map(Timestamp::from_micros),
        )
    }
}
