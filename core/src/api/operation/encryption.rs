//! Encryption of the files. Each node of a cluster has its own, so the node that receives a request executes it. No master
//! key is ever an argument. Each node reads its own from the source with which it was started.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    database_operation_spec,
};
use crate::access::Permission;
use crate::database::encrypt::EncryptionStatus;
use crate::error::{Code, Result};

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<GetEncryptionStatus>(),
    OperationRegistration::dispatched_by_name::<EncryptDatabase>(),
    OperationRegistration::dispatched_by_name::<RotateMasterKey>(),
];

impl OperationResponse for EncryptionStatus {}

/// Returns whether the files are encrypted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetEncryptionStatus {}

impl Operation for GetEncryptionStatus {
    type Answer = EncryptionStatus;

    const FACTS: OperationSpec =
        database_operation_spec("encryption", "Returns whether the files are encrypted.")
            .needs(Permission::Operate)
            .node_local()
            .http("GET /encryption")
            .openapi_operation_id("getEncryption")
            .cli_command("encrypt");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<EncryptionStatus> {
        context.database.encryptor().status()
    }
}

/// Encrypts the files while the database is in use.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EncryptDatabase {}

impl Operation for EncryptDatabase {
    type Answer = EncryptionStatus;

    const FACTS: OperationSpec = database_operation_spec(
        "encrypt",
        "Begins to encrypt the files, which continues in the background.",
    )
    .needs(Permission::Configure)
    .writes_idempotently()
    .node_local()
    .http("POST /encrypt")
    .cli_command("encrypt");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<EncryptionStatus> {
        context.database.encryptor().begin_encryption()
    }
}

/// Replaces the master key by the newest one in its source.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateMasterKey {}

impl Operation for RotateMasterKey {
    type Answer = EncryptionStatus;

    const FACTS: OperationSpec = database_operation_spec(
        "rotate_master_key",
        "Replaces the master key by the newest one in its file, variable or program.",
    )
    .needs(Permission::Configure)
    .writes()
    .node_local()
    .http("POST /rotate-master-key")
    .error_codes(&[Code::PreconditionFailed])
    .cli_command("key");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<EncryptionStatus> {
        context.database.encryptor().rotate_to_newest_master_key()
    }
}
