//! Completeness proofs, which show that a query result omits no record. Such a proof is called an *answer*.
//! A *period file* has all leaves of a range of time with their documents, as a stream of range proofs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::collections::require_extra_permission;
use super::registry::GRPC_PERFORM_METHOD;
use super::text::Base64;
use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    collection_operation_spec,
};
use crate::access::{AccessGuard, Permission};
use crate::api::info::IndexInfo;
use crate::database::Database;
use crate::database::proofs::completeness::CompletenessProofRequest;
pub use crate::database::proofs::period_file::PeriodCursor;
use crate::database::proofs::time_query::provable_filter;
use crate::document::Document;
use crate::error::{Code, Result};
use crate::proof::answer::{ProvenQuery, ResultForm};
use crate::proof::period;

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<ProveFind>(),
    OperationRegistration::dispatched_by_name::<MakeProvable>(),
    OperationRegistration::dispatched_by_name::<ProvePeriod>(),
    // Over HTTP, a client gets the answer instead, and checks it itself.
    OperationRegistration::implemented_by_engine(
        collection_operation_spec(
            "find_verified",
            "Returns all records of a filter, after verifying that none is left out.",
        )
        .needs(Permission::Prove)
        .writes_idempotently()
        .grpc(GRPC_PERFORM_METHOD),
    ),
    OperationRegistration::implemented_by_engine(
        collection_operation_spec(
            "count_verified",
            "Returns the count and the sum of the records of a filter, verified.",
        )
        .needs(Permission::Prove)
        .writes_idempotently()
        .grpc(GRPC_PERFORM_METHOD),
    ),
];

/// Returns a piece of an answer.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProveFind {
    /// The name of the collection.
    pub collection: String,
    /// Equalities on the first fields of a provable index, and at most one range or `$prefix` on the next one; or such a condition
    /// on `$key`.
    pub filter: Document,
    /// Prove all revisions of one key.
    #[serde(default)]
    pub history: bool,
    /// Prove only the count and the sum.
    #[serde(default)]
    pub totals: bool,
    /// The field whose sum the totals must have.
    #[serde(default)]
    pub sum: Option<String>,
    /// Ignore the leaves after this one.
    #[serde(default)]
    pub as_of_seq: Option<u64>,
    /// A checkpoint that the caller already has, as a signed note.
    #[serde(default)]
    pub since: Option<String>,
    /// Use the last statement that witnesses have cosigned, or else the last one, instead of making one.
    #[serde(default)]
    pub last: bool,
    /// The `next_cursor` of the piece before. The other arguments must stay the same.
    #[serde(default)]
    pub cursor: Option<String>,
    /// Return the proof of a period for an evidence file, instead of an answer. The filter is a range of `$time`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub period: bool,
}

/// A piece of an answer.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct CompletenessProofChunk {
    /// The next bytes of the answer's file.
    pub answer: Base64,
    /// The cursor of the next piece. Null after the last one.
    pub next_cursor: Option<String>,
}

impl OperationResponse for CompletenessProofChunk {}

impl ProveFind {
    /// Returns the query to prove. A sum implies totals.
    pub fn proven_query(&self) -> Result<ProvenQuery> {
        // The form says whether the answer has records, the history of a key, or totals.
        let form = ResultForm::of(self.history, self.totals || self.sum.is_some())?;
        Ok(ProvenQuery { filter: self.filter.clone(), form, as_of_seq: self.as_of_seq })
    }

    /// Requests the chunk from the database of `collection`. If its index needs another spelling of the times in the
    /// filter, this request gets that filter, and is repeated.
    pub fn fetch_chunk(
        &mut self,
        collection: &crate::api::collection::Collection,
    ) -> Result<CompletenessProofChunk> {
        let error = match collection.perform(self) {
            Err(error) if self.cursor.is_none() => error,
            result => return result,
        };
        self.filter = provable_filter(&error)?.ok_or(error)?;
        collection.perform(self)
    }
}

impl Operation for ProveFind {
    type Answer = CompletenessProofChunk;

    const FACTS: OperationSpec = collection_operation_spec(
        "prove_find",
        "Returns a completeness proof, which shows offline that nothing was left out.",
    )
    .needs(Permission::Prove)
    .writes_idempotently()
    .http("POST /collections/{collection}/answer")
    .error_codes(&[Code::PreconditionFailed])
    .cli_command("prove");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    // These arguments can need further permissions.
    fn check_limits(&self, _: &Database, guard: &AccessGuard) -> Result<()> {
        match self.proven_query()?.key() {
            Some(_) => Ok(()),
            None => require_extra_permission(
                guard,
                Self::FACTS.name,
                Permission::Read,
                &self.collection,
                "a completeness proof of a filter is a query",
            ),
        }
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<CompletenessProofChunk> {
        let request = CompletenessProofRequest {
            query: self.proven_query()?,
            sum_field: self.sum.as_deref(),
            since_checkpoint: self.since.as_deref(),
            uses_last_commitment: self.last,
            cursor: self.cursor.as_deref(),
        };
        let (bytes, next_cursor) = if self.period {
            (context.database.prover().prove_period(&self.collection, &request)?, None)
        } else {
            context.database.prover().prove_find(&self.collection, &request)?
        };
        Ok(CompletenessProofChunk { answer: Base64(bytes), next_cursor })
    }
}

/// Returns a piece of a period file.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProvePeriod {
    /// The name of the collection.
    pub collection: String,
    /// A range of `$time`.
    pub filter: Document,
    /// Use the last checkpoint that witnesses have cosigned.
    #[serde(default)]
    pub last: bool,
    /// The cursor of the piece before.
    #[serde(default)]
    pub cursor: Option<PeriodCursor>,
    /// A piece of the period's range ends before this leaf at the latest, so that several can be requested at once.
    #[serde(default)]
    pub stop_seq: Option<u64>,
}

/// A piece of a period file.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PeriodProofChunk {
    /// The first piece has the head. The others have frames, except for the last one, which is empty.
    pub bytes: Base64,
    /// The cursor of the next piece.
    pub cursor: PeriodCursor,
}

impl OperationResponse for PeriodProofChunk {}

impl ProvePeriod {
    /// Requests the chunk from the database of `collection`.
    pub fn fetch_chunk(
        &self,
        collection: &crate::api::collection::Collection,
    ) -> Result<PeriodProofChunk> {
        collection.perform(self)
    }
}

impl Operation for ProvePeriod {
    type Answer = PeriodProofChunk;

    const FACTS: OperationSpec =
        collection_operation_spec("prove_period", "Returns a piece of the proof of a period.")
            .needs(Permission::Prove)
            .writes_idempotently()
            .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn check_limits(&self, _: &Database, guard: &AccessGuard) -> Result<()> {
        guard.check_may_see_documents(Self::FACTS.name, &self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<PeriodProofChunk> {
        let prover = context.database.prover();
        let Some(mut cursor) = self.cursor.clone() else {
            let (head, cursor) =
                prover.begin_period_file(&self.collection, &self.filter, self.last)?;
            return Ok(PeriodProofChunk { bytes: Base64(period::encode(&head)), cursor });
        };
        let frames = prover.continue_period_file(
            &self.collection,
            &self.filter,
            &mut cursor,
            self.stop_seq,
        )?;
        Ok(PeriodProofChunk { bytes: Base64(frames), cursor })
    }
}

/// Makes an index provable, and with it the collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MakeProvable {
    /// The name of the collection.
    pub collection: String,
    /// The name of the index.
    pub index: String,
    /// The field that totals add up.
    #[serde(default)]
    pub sum: Option<String>,
}

impl Operation for MakeProvable {
    type Answer = IndexInfo;

    const FACTS: OperationSpec = collection_operation_spec(
        "make_provable",
        "Gives an index a map, so that its results can be proven.",
    )
    .needs_either(Permission::Create, Permission::Configure)
    .writes_idempotently()
    .http("PUT /collections/{collection}/indexes/{index}/provable")
    .error_codes(&[Code::NotFound, Code::PreconditionFailed])
    .cli_command("index");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    // The object that the audit log names.
    fn object(&self) -> Option<&str> {
        Some(&self.index)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<IndexInfo> {
        let MakeProvable { collection, index, sum } = self;
        let result =
            context.database.make_provable(collection, index, sum.as_deref(), context.actor);
        result.map(IndexInfo::from_progress).map_err(|error| match error.errors() {
            // The list of errors names an existing record.
            [_, ..] if !context.may_see_documents(collection) => error.with_redacted_detail(&format!(
                "a record of {collection:?} does not fit into the map of index {index:?}; the permission `read` is needed to see it"
            )),
            _ => error,
        })
    }
}
