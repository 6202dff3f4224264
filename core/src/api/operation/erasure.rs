//! Erasure of records, legal holds, and the records that expire.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::collections::require_extra_permission;
use super::subjects::ExportSubject;
use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    collection_operation_spec, database_operation_spec,
};
use crate::access::{AccessGuard, AccessRequirement, Permission};
use crate::backup::schedule::BackupDelivery;
use crate::collection::descriptor::LegalHold;
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::erasure::records::EraseOptions;
use crate::error::{Code, Result};
use crate::transaction::{ErasedRevisions, WriteCaller};

pub use super::subjects::EraseSubject;

/// The operations of this file and of `subjects.rs`.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<EraseRecords>(),
    OperationRegistration::dispatched_by_name::<EraseSubject>(),
    OperationRegistration::dispatched_by_name::<ExportSubject>(),
    OperationRegistration::dispatched_by_name::<Erasures>(),
    OperationRegistration::dispatched_by_name::<SetHold>(),
    OperationRegistration::dispatched_by_name::<ReleaseHold>(),
    OperationRegistration::dispatched_by_name::<ListHolds>(),
    OperationRegistration::dispatched_by_name::<CountDueRecords>(),
];

/// Erases records.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EraseRecords {
    /// The name of the collection.
    pub collection: String,
    /// The keys of the records.
    pub keys: Vec<String>,
    /// Why they are erased, for example the number of a request. It stays in the log for ever, so it must not contain
    /// personal data.
    pub reason: String,
    /// Erase only this revision of each key.
    #[serde(default)]
    pub revision: Option<u64>,
    /// Erase all revisions. Needed if a key has several and `revision` is missing.
    #[serde(default)]
    pub all_revisions: bool,
    /// Return immediately, and remove the documents from the files in the background.
    #[serde(default)]
    pub background: bool,
}

/// The number of erased records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Erased {
    /// The number of records that this call has erased. Records that were erased before are not counted.
    pub records: u64,
    /// The position of the leaf that names them. Missing if there was nothing to erase.
    pub seq: Option<u64>,
    /// Whether no file contains the documents any more, in a cluster on any node. Otherwise they are removed in the background.
    pub is_removed: bool,
    /// What the backup has of the erasure. Missing without scheduled backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupDelivery>,
}

impl OperationResponse for Erased {}

impl Operation for EraseRecords {
    type Answer = Erased;

    const FACTS: OperationSpec = collection_operation_spec(
        "erase",
        "Erases documents for ever. Their leaves and all proofs stay.",
    )
    .needs(Permission::Erase)
    // Not `writes_idempotently`: a second execution would count no erased records.
    .writes()
    .http("POST /collections/{collection}/erase")
    .openapi_operation_id("eraseRecords")
    .error_codes(&[Code::NotFound, Code::Retained])
    .cli_command("erase");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<Erased> {
        // A given revision wins over `all_revisions`. With neither, each key must have only one revision.
        let revisions = ErasedRevisions::of(self.revision, self.all_revisions);
        let reason = self.reason.clone();
        let in_background = self.background;
        let options = EraseOptions { revisions, reason, in_background };
        let keys: Vec<&str> = self.keys.iter().map(String::as_str).collect();
        let caller = WriteCaller { actor: context.actor.clone(), ..WriteCaller::default() };
        let erased = context.database.eraser().erase(&self.collection, &keys, &options, caller)?;
        let backup = context.database.backups().wait_for_delivery();
        Ok(Erased {
            records: erased.records,
            seq: erased.seq,
            is_removed: erased.is_removed,
            backup,
        })
    }
}

/// Sets a legal hold: nobody can erase the records until it is released.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetHold {
    /// The name of the collection.
    pub collection: String,
    /// The name of the hold.
    pub name: String,
    /// The keys of records that it protects.
    #[serde(default)]
    pub keys: Vec<String>,
    /// A filter for further records. Without keys and filter, it protects all records.
    #[serde(default)]
    pub filter: Option<Document>,
}

impl Operation for SetHold {
    type Answer = ();

    const FACTS: OperationSpec =
        collection_operation_spec("hold", "Sets a legal hold: nobody can erase the records.")
            .needs(Permission::Configure)
            .writes()
            .http("POST /collections/{collection}/holds")
            .openapi_operation_id("setHold")
            .error_codes(&[Code::PreconditionFailed])
            .cli_command("hold");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn hold(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<()> {
        let filter = self.filter.as_ref().map(Document::try_to_object).transpose()?;
        let name = self.name.clone();
        let keys = self.keys.clone();
        let hold = LegalHold { name, keys, filter, ..LegalHold::default() };
        context.database.eraser().set_hold(&self.collection, hold, context.actor)?;
        context.database.backups().wait_for_delivery();
        Ok(())
    }
}

/// Releases a legal hold.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseHold {
    /// The name of the collection.
    pub collection: String,
    /// The name of the hold.
    pub hold: String,
    /// Release it even if records then expire at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confirm: bool,
}

impl Operation for ReleaseHold {
    type Answer = ();

    const FACTS: OperationSpec = collection_operation_spec("release", "Releases a legal hold.")
        .needs(Permission::Configure)
        .writes()
        .http("DELETE /collections/{collection}/holds/{hold}")
        .openapi_operation_id("releaseHold")
        .error_codes(&[Code::NotFound, Code::PreconditionFailed])
        .cli_command("hold");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn hold(&self) -> Option<&str> {
        Some(&self.hold)
    }

    // Besides limits, this hook checks the further permissions that an operation needs.
    fn check_limits(&self, _: &Database, guard: &AccessGuard) -> Result<()> {
        let reason = "records can expire or be erased after the release";
        require_extra_permission(
            guard,
            Self::FACTS.name,
            Permission::Erase,
            &self.collection,
            reason,
        )
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<()> {
        context.database.eraser().release_hold(
            &self.collection,
            &self.hold,
            self.confirm,
            context.actor,
        )
    }
}

/// Returns the legal holds of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListHolds {
    /// The name of the collection.
    pub collection: String,
}

/// The legal holds of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct HoldList {
    /// The holds, the oldest first.
    pub holds: Vec<HoldInfo>,
}

/// A legal hold.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct HoldInfo {
    /// Its name.
    pub name: String,
    /// When it was set.
    pub set_at: String,
    /// The keys of records that it protects.
    pub keys: Vec<String>,
    /// The filter for further records.
    pub filter: Option<Document>,
    /// Whether keys and filter are left out, because the caller may not read the records.
    #[serde(default)]
    pub is_hidden: bool,
    /// The number of records that it protects now, with all revisions. Null if it is hidden, or if records are damaged.
    #[serde(default)]
    pub records: Option<u64>,
}

impl OperationResponse for HoldList {
    fn hide(&mut self, guard: &AccessGuard, collection: Option<&str>) {
        if !collection.is_some_and(|name| guard.may_see_documents(name)) {
            for hold in &mut self.holds {
                hold.keys = Vec::new();
                hold.filter = None;
                hold.is_hidden = true;
                // With filters of its own, the caller could find out the values of records.
                hold.records = None;
            }
        }
    }
}

impl Operation for ListHolds {
    type Answer = HoldList;

    const FACTS: OperationSpec = collection_operation_spec("holds", "Lists the legal holds.")
        .http("GET /collections/{collection}/holds")
        .openapi_operation_id("listHolds")
        .cli_command("hold");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    /// An auditor must see the holds to judge erasures, and an operator to manage them.
    fn check_limits(&self, _: &Database, guard: &AccessGuard) -> Result<()> {
        let has_permission =
            |permission| guard.principal.has_permission(permission, &self.collection);
        let required_permission = if has_permission(Permission::Audit) {
            Permission::Audit
        } else {
            Permission::Configure
        };
        guard.check(
            Self::FACTS.name,
            AccessRequirement::Single(required_permission),
            Some(&self.collection),
        )
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<HoldList> {
        let protected_counts = context.database.eraser().held_record_counts(&self.collection)?;
        let to_hold_info = |hold: LegalHold| {
            Ok(HoldInfo {
                records: protected_counts.get(&hold.name).copied(),
                name: hold.name,
                set_at: Timestamp::from_micros(hold.set_at_us).to_string(),
                keys: hold.keys,
                filter: hold.filter.as_ref().map(Document::from_value).transpose()?,
                is_hidden: false,
            })
        };
        let holds = context.database.eraser().holds(&self.collection)?;
        Ok(HoldList { holds: holds.into_iter().map(to_hold_info).collect::<Result<_>>()? })
    }
}

/// Returns which records of a collection expire soon.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CountDueRecords {
    /// The name of the collection.
    pub collection: String,
    /// The period in days, from now on.
    #[serde(default)]
    pub days: u64,
}

/// The number of records that expire soon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct DueRecords {
    /// The number of records that will be erased, because they are older than the setting `retain_max_days`.
    pub records: u64,
    /// The number of others of the same age that a legal hold protects.
    pub held: u64,
    /// When the first of them expires or has expired.
    pub first_at: Option<String>,
}

impl OperationResponse for DueRecords {}

impl Operation for CountDueRecords {
    type Answer = DueRecords;

    const FACTS: OperationSpec =
        collection_operation_spec("due", "Returns how many records expire soon.")
            .http("GET /collections/{collection}/due")
            .openapi_operation_id("getDueRecords")
            .cli_command("hold");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<DueRecords> {
        let forecast = context.database.eraser().upcoming_expiry(&self.collection, self.days)?;
        let first_at =
            forecast.first_expiry_us.map(|time_us| Timestamp::from_micros(time_us).to_string());
        Ok(DueRecords { records: forecast.record_count, held: forecast.held_count, first_at })
    }
}

/// Returns the file of erasures.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Erasures {}

/// The file of erasures.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ErasureFileResponse {
    /// Its content, which a restore can apply.
    pub text: String,
}

impl OperationResponse for ErasureFileResponse {}

impl Operation for Erasures {
    type Answer = ErasureFileResponse;

    const FACTS: OperationSpec = database_operation_spec(
        "erasures",
        "Returns the positions of all erased records, as a file that a restore can apply.",
    )
    .needs_either(Permission::Erase, Permission::Backup)
    .http("GET /erasures")
    .openapi_operation_id("getErasures")
    .cli_command("erasures");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ErasureFileResponse> {
        Ok(ErasureFileResponse { text: context.database.eraser().erasure_file()? })
    }
}
