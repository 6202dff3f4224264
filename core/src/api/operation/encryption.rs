//! Encryption of the files. Each node of a cluster has its own, so the node that receives a request executes it. No master
//! key is ever an argument. Each node reads its own from the source with which it was started.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Context, Operation, OperationResponse, OperationSpec, Registration, on_database};
use crate::access::Permission;
use crate::database::encrypt::EncryptionStatus;
use crate::error::{Code, Result};

/// The operations of this file.
pub const OPERATIONS: &[Registration] = &[
    Registration::generic::<Encryption>(),
    Registration::generic::<Encrypt>(),
    Registration::generic::<RotateMasterKey>(),
];

impl OperationResponse for EncryptionStatus {}

/// Returns whether the files are encrypted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Encryption {}

impl Operation for Encryption {
    type Answer = EncryptionStatus;

    const FACTS: OperationSpec =
        on_database("encryption", "Returns whether the files are encrypted.")
            .needs(Permission::Operate)
            .of_node()
            .http("GET /encryption")
            .route_id("getEncryption")
            .command("encrypt");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &Context<'_>) -> Result<EncryptionStatus> {
        context.database.encryptor().status()
    }
}

/// Encrypts the files while the database is in use.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Encrypt {}

impl Operation for Encrypt {
    type Answer = EncryptionStatus;

    const FACTS: OperationSpec =
        on_database("encrypt", "Begins to encrypt the files, which continues in the background.")
            .needs(Permission::Configure)
            .writes_once()
            .of_node()
            .http("POST /encrypt")
            .command("encrypt");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &Context<'_>) -> Result<EncryptionStatus> {
        context.database.encryptor().begin()
    }
}

/// Replaces the master key by the newest one in its source.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateMasterKey {}

impl Operation for RotateMasterKey {
    type Answer = EncryptionStatus;

    const FACTS: OperationSpec = on_database(
        "rotate_master_key",
        "Replaces the master key by the newest one in its file, variable or program.",
    )
    .needs(Permission::Configure)
    .writes()
    .of_node()
    .http("POST /rotate-master-key")
    .fails(&[Code::PreconditionFailed])
    .command("key");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &Context<'_>) -> Result<EncryptionStatus> {
        context.database.encryptor().renew_master_key()
    }
}
