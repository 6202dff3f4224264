//! The import profile of a collection, a JSON text that says how its files are imported. These operations are
//! parts of an import, so a writer needs no further permission.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    collection_operation_spec,
};
use crate::access::{AccessGuard, Permission};
use crate::collection::descriptor::ImportProfile;
use crate::error::Result;

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<GetImportProfile>(),
    OperationRegistration::dispatched_by_name::<SwapImportProfile>(),
];

impl OperationResponse for ImportProfile {
    /// With the secret, a reader could test guesses of an erased row against its key.
    fn hide(&mut self, guard: &AccessGuard, collection: Option<&str>) {
        if !collection.is_some_and(|name| guard.principal.has_permission(Permission::Write, name)) {
            self.secret.clear();
        }
    }
}

/// Returns the import profile.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetImportProfile {
    /// The name of the collection.
    pub collection: String,
}

impl Operation for GetImportProfile {
    type Answer = ImportProfile;

    const FACTS: OperationSpec =
        collection_operation_spec("import_profile", "Returns how files are imported.")
            .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ImportProfile> {
        Ok(context
            .collection(&self.collection)
            .view()?
            .descriptor
            .import_profile
            .clone()
            .unwrap_or_default())
    }
}

/// Replaces the import profile, unless another import has changed it. Returns the profile afterwards.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SwapImportProfile {
    /// The name of the collection.
    pub collection: String,
    /// The text that the caller has read.
    pub expected: String,
    /// The new profile.
    pub next: ImportProfile,
}

impl Operation for SwapImportProfile {
    type Answer = ImportProfile;

    const FACTS: OperationSpec =
        collection_operation_spec("swap_import_profile", "Remembers how files are imported.")
            .needs(Permission::Write)
            .writes_idempotently()
            .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ImportProfile> {
        context.database.compare_and_swap_import_profile(
            &self.collection,
            &self.expected,
            &self.next,
            context.actor,
        )
    }
}
