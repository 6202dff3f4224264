//! Cosignatures of witnesses. The client or the server requests them, and the database stores them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::proofs::Signed;
use super::registry::PERFORM;
use super::{Context, Operation, OperationResponse, OperationSpec, Registration, on_collection};
use crate::access::Permission;
use crate::error::{Code, Error, Result};
use crate::proof::{VerifierKey, VerifierKeys};

/// The HTTP route that stores cosignatures.
const ROUTE: &str = "POST /collections/{collection}/cosignatures";

/// The operations of this file.
pub const OPERATIONS: &[Registration] = &[
    Registration::generic::<AddCosignatures>(),
    Registration::generic::<LastCosigned>(),
    // The process of the caller sends the requests, so that no client can make a server connect to other machines.
    Registration::typed(
        on_collection("ask_witnesses", "Asks witnesses to cosign a checkpoint, and stores it.")
            .needs(Permission::Configure)
            .writes_once()
            .http(ROUTE)
            .grpc(PERFORM)
            .command("witness"),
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
pub struct Added {
    /// Number of witnesses that have signed it.
    pub witnesses: usize,
}

impl OperationResponse for Added {}

impl Operation for AddCosignatures {
    type Answer = Added;

    // A false cosignature under the name of a witness would make receipts invalid for clients that know the witness.
    const FACTS: OperationSpec =
        on_collection("add_cosignatures", "Stores cosignatures of witnesses for a checkpoint.")
            .needs(Permission::Configure)
            .writes_once()
            .http(ROUTE)
            .unlisted();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<Added> {
        let keys = match self.witnesses.is_empty() {
            true => VerifierKeys::new(),
            false => VerifierKeys::parse(&self.witnesses)?,
        };
        let keys: Vec<VerifierKey> = keys.witnesses().cloned().collect();
        let name = &self.collection;
        let note = &self.note;
        let stored =
            context.database.prover().add_cosignatures(name, note, &keys, self.witnesses_min);
        // A wrong note is a mistake in the request. It says nothing about the log.
        let witnesses = stored.map_err(|error| match error.code() {
            Code::IntegrityViolation => Error::invalid(error.detail()),
            _ => error,
        })?;
        Ok(Added { witnesses })
    }
}

/// Returns the last checkpoint that witnesses have cosigned.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LastCosigned {
    /// The name of the collection.
    pub collection: String,
}

impl Operation for LastCosigned {
    type Answer = Signed;

    // It counts as a write, because in a cluster only the leader has the newest cosignatures.
    const FACTS: OperationSpec =
        on_collection("last_cosigned", "Returns the last checkpoint that witnesses have cosigned.")
            .needs(Permission::Prove)
            .writes_once()
            .http("GET /collections/{collection}/cosignatures")
            .unlisted();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<Signed> {
        let note = context.database.prover().last_witnessed(&self.collection)?;
        Ok(Signed { note: note.map(|note| note.text.clone()) })
    }
}
