//! Blocks, checkpoints and proofs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{Base64, Hexadecimal};
use super::{
    Context, Control, Operation, OperationResponse, OperationSpec, Registration, on_collection,
    perform,
};
use crate::access::Permission;
use crate::api::engine::Engine;
use crate::api::info::BlockInfo;
use crate::database::proofs::ProveOptions;
use crate::error::{Code, Result};
use crate::proof::Hash;

/// The operations of this file.
pub const OPERATIONS: &[Registration] = &[
    Registration::generic::<Seal>(),
    Registration::generic::<Block>(),
    Registration::generic::<Checkpoint>(),
    Registration::generic::<Prove>(),
    Registration::generic::<Consistency>(),
    // It needs the files of the database.
    Registration::typed(
        on_collection("export_tlog", "Writes the log in a format that third-party tools read.")
            .needs(Permission::Prove)
            .http("GET /collections/{collection}/tlog/checkpoint")
            .command("export-tlog"),
    ),
    Registration::generic::<Origin>(),
];

/// Seals pending records, and waits until their block is in the ledger.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    /// The name of the collection.
    pub collection: String,
}

/// The newest block of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Sealed {
    /// The newest block, or null if there is none.
    pub block: Option<BlockInfo>,
}

impl OperationResponse for Sealed {}

impl Operation for Seal {
    type Answer = Sealed;

    const FACTS: OperationSpec = on_collection("seal", "Seals the open block.")
        .needs(Permission::Write)
        .writes_once()
        .http("POST /collections/{collection}/seal")
        .route_id("sealCollection")
        .grpc("Seal")
        .command("seal");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<Sealed> {
        Ok(Sealed { block: context.collection(&self.collection).seal()? })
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

    const FACTS: OperationSpec = on_collection("block", "Returns the header of a block.")
        .needs(Permission::Prove)
        .http("GET /collections/{collection}/blocks/{block}")
        .route_id("getBlock")
        .fails(&[Code::NotFound])
        .grpc("Block");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<BlockInfo> {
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
pub struct Signed {
    /// A C2SP signed note. Null if nothing was signed yet.
    pub note: Option<String>,
}

impl OperationResponse for Signed {}

impl Operation for Checkpoint {
    type Answer = Signed;

    const FACTS: OperationSpec =
        on_collection("checkpoint", "Returns a signed checkpoint of all records.")
            .needs(Permission::Prove)
            .writes_once()
            .http("GET /collections/{collection}/checkpoint")
            .grpc("Checkpoint")
            .command("checkpoint");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<Signed> {
        let note = match self.last {
            true => context.database.prover().last_checkpoint(&self.collection)?,
            false => Some(context.database.prover().checkpoint(&self.collection)?),
        };
        Ok(Signed { note: note.map(|note| note.text.clone()) })
    }
}

/// Returns the receipt of a record.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Prove {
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
pub struct Proven {
    /// The receipt, which is CBOR.
    pub receipt: Base64,
}

impl OperationResponse for Proven {}

impl Operation for Prove {
    type Answer = Proven;

    const FACTS: OperationSpec =
        on_collection("prove", "Returns a receipt, which proves a record offline.")
            .needs(Permission::Prove)
            .writes_once()
            .http("GET /collections/{collection}/records/{key}/receipt")
            .grpc("Prove")
            .command("prove");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn object(&self) -> Option<&str> {
        Some(&self.key)
    }

    fn run(&self, context: &Context<'_>) -> Result<Proven> {
        let Prove { collection, key, revision, since, block, cose } = self.clone();
        let options = ProveOptions { revision, since, block, cose };
        let receipt = context.database.prover().prove(&collection, &key, &options)?.encode();
        Ok(Proven { receipt: Base64(receipt) })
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
    let operation = Prove { collection, key, revision, since, block, cose };
    perform(engine, &operation, &Control::default()).map(|proven| proven.receipt.0)
}

/// Returns the proof that a log extends an earlier, shorter state of itself.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Consistency {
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
    pub path: Vec<Hexadecimal>,
}

impl OperationResponse for ConsistencyPath {}

impl Operation for Consistency {
    type Answer = ConsistencyPath;

    const FACTS: OperationSpec =
        on_collection("consistency", "Proves that a log continues an earlier one.")
            .needs(Permission::Prove)
            .http("GET /collections/{collection}/consistency")
            .route_id("proveConsistency")
            .grpc("Consistency");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<ConsistencyPath> {
        let from_size = self.from_size;
        let to_size = self.to_size;
        let path = context.database.prover().consistency(&self.collection, from_size, to_size)?;
        Ok(ConsistencyPath {
            from_size,
            to_size,
            path: path.into_iter().map(Hexadecimal).collect(),
        })
    }
}

/// Returns the consistency proof between two sizes of a log.
pub fn path_between(
    engine: &dyn Engine,
    collection: &str,
    from_size: u64,
    to_size: u64,
) -> Result<Vec<Hash>> {
    let operation = Consistency { collection: collection.to_owned(), from_size, to_size };
    let proof = perform(engine, &operation, &Control::default())?;
    Ok(proof.path.into_iter().map(|hash| hash.0).collect())
}

/// Returns the origin of the collection's log, which identifies the log in checkpoints.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    /// The name of the collection.
    pub collection: String,
}

/// The origin of a log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct OriginName {
    /// The origin.
    pub origin: String,
}

impl OperationResponse for OriginName {}

impl Operation for Origin {
    type Answer = OriginName;

    const FACTS: OperationSpec = on_collection("origin", "Returns the origin of the log.")
        .needs(Permission::Prove)
        .unlisted()
        .grpc("Origin");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<OriginName> {
        Ok(OriginName {
            origin: context
                .database
                .keys()
                .origin(&context.collection(&self.collection).view()?)?,
        })
    }
}
