//! Blocks, checkpoints and proofs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{Base64, HexHash};
use super::{
    Operation, OperationContext, OperationControl, OperationRegistration, OperationResponse,
    OperationSpec, collection_operation_spec, perform,
};
use crate::access::Permission;
use crate::api::engine::Engine;
use crate::api::info::BlockInfo;
use crate::database::proofs::ProveOptions;
use crate::error::{Code, Result};
use crate::proof::Hash;

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<SealBlock>(),
    OperationRegistration::dispatched_by_name::<Block>(),
    OperationRegistration::dispatched_by_name::<Checkpoint>(),
    OperationRegistration::dispatched_by_name::<ProveRecord>(),
    OperationRegistration::dispatched_by_name::<ProveConsistency>(),
    // It needs the files of the database.
    OperationRegistration::implemented_by_engine(
        collection_operation_spec(
            "export_tlog",
            "Writes the log in a format that third-party tools read.",
        )
        .needs(Permission::Prove)
        .http("GET /collections/{collection}/tlog/checkpoint")
        .cli_command("export-tlog"),
    ),
    OperationRegistration::dispatched_by_name::<GetOrigin>(),
];

/// Seals pending records, and waits until their block is in the ledger.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SealBlock {
    /// The name of the collection.
    pub collection: String,
}

/// The newest block of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SealResponse {
    /// The newest block, or null if there is none.
    pub block: Option<BlockInfo>,
}

impl OperationResponse for SealResponse {}

impl Operation for SealBlock {
    type Answer = SealResponse;

    const FACTS: OperationSpec = collection_operation_spec("seal", "Seals the open block.")
        .needs(Permission::Write)
        .writes_idempotently()
        .http("POST /collections/{collection}/seal")
        .openapi_operation_id("sealCollection")
        .grpc("Seal")
        .cli_command("seal");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<SealResponse> {
        Ok(SealResponse { block: context.collection(&self.collection).seal()? })
    }
}

/// Returns the header of a block.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Block {
    /// The name of the collection.
    pub collection: String,
    /// The number of the block, from 0.
    pub block: u64,
}

impl OperationResponse for BlockInfo {}

impl Operation for Block {
    type Answer = BlockInfo;

    const FACTS: OperationSpec =
        collection_operation_spec("block", "Returns the header of a block.")
            .needs(Permission::Prove)
            .http("GET /collections/{collection}/blocks/{block}")
            .openapi_operation_id("getBlock")
            .error_codes(&[Code::NotFound])
            .grpc("Block");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<BlockInfo> {
        context.collection(&self.collection).block(self.block)
    }
}

/// Returns a signed checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    /// The name of the collection.
    pub collection: String,
    /// Return the last signed checkpoint instead of signing a new one.
    #[serde(default)]
    pub last: bool,
}

/// The signed checkpoint of a log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct CheckpointResponse {
    /// A C2SP signed note. Null if nothing was signed yet.
    pub note: Option<String>,
}

impl OperationResponse for CheckpointResponse {}

impl Operation for Checkpoint {
    type Answer = CheckpointResponse;

    const FACTS: OperationSpec =
        collection_operation_spec("checkpoint", "Returns a signed checkpoint of all records.")
            .needs(Permission::Prove)
            .writes_idempotently()
            .http("GET /collections/{collection}/checkpoint")
            .grpc("Checkpoint")
            .cli_command("checkpoint");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<CheckpointResponse> {
        let note = if self.last {
            context.database.prover().last_checkpoint(&self.collection)?
        } else {
            Some(context.database.prover().checkpoint(&self.collection)?)
        };
        Ok(CheckpointResponse { note: note.map(|note| note.text.clone()) })
    }
}

/// Returns the receipt of a record.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProveRecord {
    /// The name of the collection.
    pub collection: String,
    /// The key of the record.
    pub key: String,
    /// A revision of the key; the newest one by default.
    #[serde(default)]
    pub revision: Option<u64>,
    /// A checkpoint that the caller already has, as a signed note.
    #[serde(default)]
    pub since: Option<String>,
    /// Include the header of the record's block.
    #[serde(default)]
    pub block: bool,
    /// Include a COSE receipt.
    #[serde(default)]
    pub cose: bool,
}

/// The receipt of a record.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ReceiptResponse {
    /// The receipt, which is CBOR.
    pub receipt: Base64,
}

impl OperationResponse for ReceiptResponse {}

impl Operation for ProveRecord {
    type Answer = ReceiptResponse;

    const FACTS: OperationSpec =
        collection_operation_spec("prove", "Returns a receipt, which proves a record offline.")
            .needs(Permission::Prove)
            .writes_idempotently()
            .http("GET /collections/{collection}/records/{key}/receipt")
            .grpc("Prove")
            .cli_command("prove");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    // The audit log names this as the object of the operation.
    fn object(&self) -> Option<&str> {
        Some(&self.key)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ReceiptResponse> {
        let ProveRecord { collection, key, revision, since, block, cose } = self.clone();
        let options = ProveOptions { revision, since, block, cose };
        let receipt = context.database.prover().prove(&collection, &key, &options)?.encode();
        Ok(ReceiptResponse { receipt: Base64(receipt) })
    }
}

/// Returns the receipt of a key's record.
pub fn prove(
    engine: &dyn Engine,
    collection: &str,
    key: &str,
    options: &ProveOptions,
) -> Result<Vec<u8>> {
    let ProveOptions { revision, since, block, cose } = options.clone();
    let collection = collection.to_owned();
    let key = key.to_owned();
    let operation = ProveRecord { collection, key, revision, since, block, cose };
    perform(engine, &operation, &OperationControl::default()).map(|response| response.receipt.0)
}

/// Returns the proof that a log extends an earlier, shorter state of itself.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProveConsistency {
    /// The name of the collection.
    pub collection: String,
    /// Number of leaves of the earlier log.
    #[schemars(range(min = 1))]
    pub from_size: u64,
    /// Number of leaves of the later log.
    #[schemars(range(min = 1))]
    pub to_size: u64,
}

/// The consistency proof of RFC 9162 section 2.1.4.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ConsistencyPath {
    /// Number of leaves of the earlier log.
    pub from_size: u64,
    /// Number of leaves of the later log.
    pub to_size: u64,
    /// The hashes.
    pub path: Vec<HexHash>,
}

impl OperationResponse for ConsistencyPath {}

impl Operation for ProveConsistency {
    type Answer = ConsistencyPath;

    const FACTS: OperationSpec =
        collection_operation_spec("consistency", "Proves that a log continues an earlier one.")
            .needs(Permission::Prove)
            .http("GET /collections/{collection}/consistency")
            .openapi_operation_id("proveConsistency")
            .grpc("Consistency");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ConsistencyPath> {
        let from_size = self.from_size;
        let to_size = self.to_size;
        let path =
            context.database.prover().consistency_proof(&self.collection, from_size, to_size)?;
        Ok(ConsistencyPath { from_size, to_size, path: path.into_iter().map(HexHash).collect() })
    }
}

/// Returns the consistency proof between two sizes of a log.
pub fn fetch_consistency_path(
    engine: &dyn Engine,
    collection: &str,
    from_size: u64,
    to_size: u64,
) -> Result<Vec<Hash>> {
    let operation = ProveConsistency { collection: collection.to_owned(), from_size, to_size };
    let proof = perform(engine, &operation, &OperationControl::default())?;
    Ok(proof.path.into_iter().map(|hash| hash.0).collect())
}

/// Returns the origin of the collection's log, which identifies the log in checkpoints.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetOrigin {
    /// The name of the collection.
    pub collection: String,
}

/// The origin of a log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct OriginResponse {
    /// The origin.
    pub origin: String,
}

impl OperationResponse for OriginResponse {}

impl Operation for GetOrigin {
    type Answer = OriginResponse;

    const FACTS: OperationSpec =
        collection_operation_spec("origin", "Returns the origin of the log.")
            .needs(Permission::Prove)
            .hidden_from_api_docs()
            .grpc("Origin");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<OriginResponse> {
        Ok(OriginResponse {
            origin: context
                .database
                .keys()
                .origin(&context.collection(&self.collection).view()?)?,
        })
    }
}
