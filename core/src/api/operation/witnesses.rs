//! Cosignatures of witnesses. The client or the server requests them, and the database stores them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::registry::GRPC_PERFORM_METHOD;
use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    collection_operation_spec,
};
use crate::access::Permission;
use crate::error::{Code, Error, Result};
use crate::proof::{VerifierKey, VerifierKeys};
pub use crate::shard::signing::WitnessRefusal;

/// The HTTP route that stores cosignatures.
const ADD_COSIGNATURES_ROUTE: &str = "POST /collections/{collection}/cosignatures";

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<AddCosignatures>(),
    OperationRegistration::dispatched_by_name::<GetLastCosigned>(),
    // The process of the caller sends the requests, so that no client can make a server connect to other machines.
    OperationRegistration::implemented_by_engine(
        collection_operation_spec(
            "ask_witnesses",
            "Asks witnesses to cosign a checkpoint, and stores it.",
        )
        .needs(Permission::Configure)
        .writes_idempotently()
        .http(ADD_COSIGNATURES_ROUTE)
        .grpc(GRPC_PERFORM_METHOD)
        .cli_command("witness"),
    ),
];

/// Stores the cosignatures of a checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddCosignatures {
    /// The name of the collection.
    pub collection: String,
    /// The checkpoint with its cosignatures, as a signed note.
    pub note: String,
    /// The verifier keys of the witnesses, one per line. Empty if the note has only new time stamps.
    pub witnesses: String,
    /// A checkpoint with so many cosignatures is only replaced by one with as many.
    pub witnesses_min: usize,
}

/// The cosignatures of a checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct AddCosignaturesResponse {
    /// Number of witnesses that have signed it.
    pub witnesses: usize,
}

impl OperationResponse for AddCosignaturesResponse {}

impl Operation for AddCosignatures {
    type Answer = AddCosignaturesResponse;

    // A false cosignature under the name of a witness would make receipts invalid for clients that know the witness.
    const FACTS: OperationSpec = collection_operation_spec(
        "add_cosignatures",
        "Stores cosignatures of witnesses for a checkpoint.",
    )
    .needs(Permission::Configure)
    .writes_idempotently()
    .http(ADD_COSIGNATURES_ROUTE)
    .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<AddCosignaturesResponse> {
        let keys = match self.witnesses.is_empty() {
            true => VerifierKeys::new(),
            false => VerifierKeys::parse(&self.witnesses)?,
        };
        let keys: Vec<VerifierKey> = keys.witnesses().cloned().collect();
        let name = &self.collection;
        let note = &self.note;
        let result =
            context.database.prover().add_cosignatures(name, note, &keys, self.witnesses_min);
        // A wrong note is a mistake in the request. It says nothing about the log.
        let witness_count = result.map_err(|error| match error.code() {
            Code::IntegrityViolation => Error::invalid(error.detail()),
            _ => error,
        })?;
        Ok(AddCosignaturesResponse { witnesses: witness_count })
    }
}

/// Returns the last checkpoint that witnesses have cosigned.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetLastCosigned {
    /// The name of the collection.
    pub collection: String,
}

/// The last cosigned checkpoint of a log, and the witnesses that refuse its newest one.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct LastCosignedResponse {
    /// A C2SP signed note. Null if nothing was signed yet.
    pub note: Option<String>,
    /// The present refusals.
    pub refusals: Vec<WitnessRefusal>,
}

impl OperationResponse for LastCosignedResponse {}

impl Operation for GetLastCosigned {
    type Answer = LastCosignedResponse;

    // It counts as a write, because in a cluster only the leader has the newest cosignatures.
    const FACTS: OperationSpec = collection_operation_spec(
        "last_cosigned",
        "Returns the last checkpoint that witnesses have cosigned.",
    )
    .needs(Permission::Prove)
    .writes_idempotently()
    .http("GET /collections/{collection}/cosignatures")
    .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<LastCosignedResponse> {
        let prover = context.database.prover();
        let note = prover.last_cosigned_checkpoint(&self.collection)?;
        let refusals = prover.witness_refusals(&self.collection)?;
        Ok(LastCosignedResponse { note: note.map(|note| note.text.clone()), refusals })
    }
}
