//! The whole database: verification, statistics, backups, verifier keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::Base64;
use super::{
    Operation, OperationContext, OperationControl, OperationRegistration, OperationResponse,
    OperationScope, OperationSpec, database_operation_spec,
};
use crate::access::Permission;
use crate::database::stats::DatabaseStats;
use crate::error::Result;
use crate::proof::VerifierKeys;
use crate::verify::{VerifyOptions, VerifyReport};

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<VerifyDatabase>(),
    OperationRegistration::dispatched_by_name::<GetDatabaseStats>(),
    OperationRegistration::implemented_by_engine(
        database_operation_spec("backup", "Copies new data into a backup, a folder on the server.")
            .needs(Permission::Backup)
            .writes()
            // The folder is on the machine of the node that receives the request.
            .node_local()
            .http("POST /backup")
            .grpc("Backup")
            .cli_command("backup"),
    ),
    OperationRegistration::dispatched_by_name::<VerifierKey>(),
];

/// Hashes all data again, and compares it with the stored hashes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyDatabase {
    /// The name of the collection. By default all collections are verified, including dropped ones.
    #[serde(default)]
    pub collection: Option<String>,
    /// The trusted keys, one per line. By default the keys in the database are used.
    #[serde(default)]
    pub verifier_key: Option<String>,
    /// Earlier checkpoints (signed notes, one after the other) that the logs must continue.
    #[serde(default)]
    pub against: Option<String>,
    /// An earlier receipt that must still be valid.
    #[serde(default)]
    pub expect: Option<Base64>,
    /// The first block to verify. Needs `collection`.
    #[serde(default)]
    pub from_block: Option<u64>,
}

impl VerifyDatabase {
    /// The request for a run with these options.
    pub(crate) fn from_options(options: &VerifyOptions) -> VerifyDatabase {
        VerifyDatabase {
            collection: options.collection.clone(),
            verifier_key: options.verifier_keys.as_ref().map(format_key_lines),
            against: options.against.clone(),
            expect: options.expect.clone().map(Base64),
            from_block: options.from_block,
        }
    }

    /// The options of the run that it requests.
    pub(crate) fn options(&self, control: &OperationControl<'_>) -> Result<VerifyOptions> {
        let VerifyDatabase { collection, verifier_key, against, expect, from_block } = self.clone();
        Ok(VerifyOptions {
            collection,
            threads: control.threads,
            verifier_keys: verifier_key.as_deref().map(VerifierKeys::parse).transpose()?,
            against,
            expect: expect.map(|receipt| receipt.0),
            from_block,
            stop: Some(control.stop.clone()),
        })
    }
}

/// Returns keys as the lines of a key file.
pub fn format_key_lines(keys: &VerifierKeys) -> String {
    keys.to_string().trim_end().to_owned()
}

impl OperationResponse for VerifyReport {}

impl Operation for VerifyDatabase {
    type Answer = VerifyReport;

    const FACTS: OperationSpec = database_operation_spec(
        "verify",
        "Hashes all data again, and compares it with the stored hashes.",
    )
    .needs(Permission::Verify)
    .reports_progress()
    .http("POST /verify")
    .grpc("Verify")
    .cli_command("verify");

    fn collection(&self) -> Option<&str> {
        self.collection.as_deref()
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<VerifyReport> {
        context.database.check_open()?;
        context.database.verify(&self.options(context.control)?, context.control.progress)
    }
}

/// Returns statistics of the database.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetDatabaseStats {}

impl OperationResponse for DatabaseStats {}

impl Operation for GetDatabaseStats {
    type Answer = DatabaseStats;

    const FACTS: OperationSpec = database_operation_spec("stats", "Returns statistics.")
        .needs(Permission::Operate)
        .bypasses_admission_queue()
        .http("GET /stats")
        .openapi_operation_id("getStats")
        .grpc("DatabaseStats")
        .cli_command("stats");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<DatabaseStats> {
        context.database.stats()
    }
}

/// Returns the keys with which clients verify checkpoints and receipts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifierKey {}

/// The keys that verify checkpoints and receipts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct VerifierKeyResponse {
    /// One key per line, the newest first.
    pub lines: String,
}

impl OperationResponse for VerifierKeyResponse {}

impl Operation for VerifierKey {
    type Answer = VerifierKeyResponse;

    const FACTS: OperationSpec = database_operation_spec(
        "verifier_key",
        "Returns the keys that verify checkpoints and receipts.",
    )
    .scope(OperationScope::RootGroup)
    .http("GET /verifier-key")
    .grpc("VerifierKey")
    .cli_command("verifier-key");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<VerifierKeyResponse> {
        let lines = match context.guard {
            None => context.database.keys().verifier_key()?,
            Some(guard) => {
                let principal = guard.current_principal()?;
                context
                    .database
                    .keys()
                    .verifier_key_filtered(&|collection| principal.can_see(collection))?
            }
        };
        Ok(VerifierKeyResponse { lines: lines.join("\n") + "\n" })
    }
}
