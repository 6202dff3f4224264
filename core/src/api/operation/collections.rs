//! Collections: create, describe, configure, drop.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{HexHash, Rfc3339Time};
use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationScope,
    OperationSpec, collection_operation_spec, database_operation_spec,
};
use crate::access::{AccessGuard, AccessRequirement, Permission};
use crate::api::info::{CollectionInfo, DeclaredCollection};
pub use crate::collection::declaration::IndexDeclaration;
use crate::collection::descriptor::Tombstone;
use crate::collection::name::validate_collection_name;
use crate::collection::{CollectionOptions, CollectionSettings};
use crate::database::Database;
use crate::database::stats::{CollectionStats, collection_stats};
use crate::document::{Object, Value};
use crate::error::{Code, Result};

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &[
    OperationRegistration::dispatched_by_name::<CreateCollection>(),
    // Its response is a stream, because a database can have many collections.
    OperationRegistration::implemented_by_engine(
        database_operation_spec("collections", "Lists collections.")
            .http("GET /collections")
            .grpc("ListCollections")
            .cli_command("collections"),
    ),
    OperationRegistration::dispatched_by_name::<DropCollection>(),
    OperationRegistration::dispatched_by_name::<DescribeCollection>(),
    OperationRegistration::dispatched_by_name::<GetCollectionStats>(),
    OperationRegistration::dispatched_by_name::<ConfigureCollection>(),
];

const ERASE_PERMISSION_REASON: &str = "a new or lower retain_max_days erases records";

/// Checks a second permission of an operation. The error explains why it is needed.
pub(super) fn require_extra_permission(
    guard: &AccessGuard,
    operation: &str,
    permission: Permission,
    collection: &str,
    reason: &str,
) -> Result<()> {
    guard
        .check(operation, AccessRequirement::Single(permission), Some(collection))
        .map_err(|error| error.note(reason))
}

/// The number of days in a setting. 0 if it is missing, or invalid, which the operation reports.
fn days_setting(settings: &Object, name: &str) -> u64 {
    match settings.get(name) {
        Some(Value::Int(days)) => u64::try_from(*days).unwrap_or(0),
        _ => 0,
    }
}

/// Creates a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateCollection {
    /// The name.
    pub name: String,
    /// Settings by name. Missing settings have their defaults.
    #[serde(default)]
    pub settings: Object,
    /// The JSON Schema for new documents.
    #[serde(default)]
    pub schema: Option<Object>,
    /// Accept an existing collection if it has the given settings and indexes, and has or had the given schema.
    #[serde(default)]
    pub if_not_exists: bool,
    /// The indexes that the collection must have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<IndexDeclaration>,
    /// The dotted paths of the fields that the program's model stores. Other names are checked against them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model_fields: Option<Vec<String>>,
    /// Give an existing collection the schema and the indexes that it lacks. This needs the permission `configure`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub update: bool,
}

impl CreateCollection {
    /// The arguments for the collection `name` with `options`.
    pub(crate) fn from_options(name: &str, options: CollectionOptions) -> Self {
        CreateCollection {
            name: name.to_owned(),
            settings: options.changes().iter().cloned().collect(),
            schema: options.schema,
            if_not_exists: options.if_not_exists,
            indexes: options.indexes,
            model_fields: options.model_fields,
            update: false,
        }
    }

    pub(crate) fn options(&self) -> CollectionOptions {
        let mut options = CollectionOptions::new().if_not_exists(self.if_not_exists);
        for (name, value) in self.settings.iter() {
            options = options.set(name, value.clone());
        }
        options.schema = self.schema.clone();
        options.indexes = self.indexes.clone();
        options.model_fields = self.model_fields.clone();
        options
    }
}

impl OperationResponse for CollectionInfo {
    fn hide(&mut self, guard: &AccessGuard, _: Option<&str>) {
        let name = &self.name;
        self.indexes.iter_mut().for_each(|index| index.hide(guard, Some(name)));
    }
}

impl OperationResponse for DeclaredCollection {
    fn hide(&mut self, guard: &AccessGuard, collection: Option<&str>) {
        self.info.hide(guard, collection);
    }
}

impl Operation for CreateCollection {
    type Answer = DeclaredCollection;

    const FACTS: OperationSpec =
        database_operation_spec("create_collection", "Creates a collection.")
            .needs(Permission::Create)
            .writes()
            .scope(OperationScope::Directory)
            .http("POST /collections")
            .grpc("CreateCollection")
            .cli_command("create");

    fn facts(&self) -> OperationSpec {
        OperationSpec { can_repeat: self.if_not_exists, ..Self::FACTS }
    }

    fn collection(&self) -> Option<&str> {
        Some(&self.name)
    }

    // This checks the limits of the collection's tenant, and the further permissions that the arguments need.
    fn check_limits(&self, database: &Database, guard: &AccessGuard) -> Result<()> {
        if self.update {
            guard.check(
                Self::FACTS.name,
                AccessRequirement::Single(Permission::Configure),
                Some(&self.name),
            )?;
        }
        // The settings of an existing collection do not change.
        if database.shard.snapshot().by_name(&self.name).is_err() {
            let operation = Self::FACTS.name;
            let name = &self.name;
            if days_setting(&self.settings, "retain_min_days") > 0 {
                let reason = "retain_min_days forbids erasures, and cannot be lowered";
                require_extra_permission(guard, operation, Permission::Configure, name, reason)?;
            }
            if days_setting(&self.settings, "retain_max_days") > 0 {
                require_extra_permission(
                    guard,
                    operation,
                    Permission::Erase,
                    name,
                    ERASE_PERMISSION_REASON,
                )?;
            }
            guard.check_room_for_collection(database, name)?;
        }
        Ok(())
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<DeclaredCollection> {
        let name = &self.name;
        let options = self.options();
        let (view, mut warnings) = if self.update {
            validate_collection_name(name)?;
            context.database.apply_declaration(
                name,
                &options,
                context.actor,
                context.may_see_documents(name),
            )?
        } else {
            (context.database.create_collection(name, &options, context.actor)?, Vec::new())
        };
        warnings.extend(context.database.warnings_of_omissions(&view.descriptor, &options)?);
        Ok(DeclaredCollection { info: CollectionInfo::from_view(&view), warnings })
    }
}

/// Drops a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DropCollection {
    /// The name of the collection.
    pub collection: String,
    /// Remove documents and indexes now, not after the retention time. This also works if it is already dropped.
    #[serde(default)]
    pub purge: bool,
}

/// The final state of a dropped collection. It stays in the system collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct DropCollectionResponse {
    /// When the collection was dropped.
    pub dropped_at: Rfc3339Time,
    /// Number of leaves in its log.
    pub size: u64,
    /// Merkle root of these leaves.
    pub root: HexHash,
    /// Whether no file of the database contains the documents any more.
    pub erased: bool,
}

impl OperationResponse for DropCollectionResponse {}

impl From<Tombstone> for DropCollectionResponse {
    fn from(tombstone: Tombstone) -> DropCollectionResponse {
        let Tombstone { dropped_us, size, root, erased } = tombstone;
        DropCollectionResponse {
            dropped_at: Rfc3339Time(dropped_us),
            size,
            root: HexHash(root),
            erased,
        }
    }
}

impl From<DropCollectionResponse> for Tombstone {
    fn from(dropped: DropCollectionResponse) -> Tombstone {
        let DropCollectionResponse { dropped_at, size, root, erased } = dropped;
        Tombstone { dropped_us: dropped_at.0, size, root: root.0, erased }
    }
}

impl Operation for DropCollection {
    type Answer = DropCollectionResponse;

    const FACTS: OperationSpec =
        database_operation_spec("drop_collection", "Hides a collection and frees its name.")
            .needs(Permission::Drop)
            .writes()
            .bypasses_admission_queue()
            .scope(OperationScope::Named)
            .http("DELETE /collections/{collection}")
            .error_codes(&[Code::Retained])
            .grpc("DropCollection")
            .cli_command("drop");

    fn facts(&self) -> OperationSpec {
        if self.purge {
            OperationSpec {
                name: "purge_collection",
                needs: AccessRequirement::Single(Permission::Purge),
                ..Self::FACTS
            }
        } else {
            Self::FACTS
        }
    }

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn check_limits(&self, _: &Database, guard: &AccessGuard) -> Result<()> {
        let reason = "the documents of a dropped collection are deleted";
        require_extra_permission(
            guard,
            self.facts().name,
            Permission::Erase,
            &self.collection,
            reason,
        )
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<DropCollectionResponse> {
        validate_collection_name(&self.collection)?;
        let tombstone =
            context.database.drop_collection(&self.collection, self.purge, context.actor)?;
        context.database.backups().wait_for_delivery();
        Ok(tombstone.into())
    }
}

/// Describes a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DescribeCollection {
    /// The name of the collection.
    pub collection: String,
}

impl Operation for DescribeCollection {
    type Answer = CollectionInfo;

    const FACTS: OperationSpec =
        collection_operation_spec("describe", "Returns identity, settings and size.")
            .http("GET /collections/{collection}")
            .openapi_operation_id("describeCollection")
            .grpc("DescribeCollection")
            .cli_command("describe");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<CollectionInfo> {
        Ok(CollectionInfo::from_view(&context.collection(&self.collection).view()?))
    }
}

/// Returns statistics of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetCollectionStats {
    /// The name of the collection.
    pub collection: String,
}

impl OperationResponse for CollectionStats {}

impl Operation for GetCollectionStats {
    type Answer = CollectionStats;

    const FACTS: OperationSpec =
        collection_operation_spec("stats", "Returns statistics of a collection.")
            .http("GET /collections/{collection}/stats")
            .openapi_operation_id("getCollectionStats")
            .grpc("CollectionStats")
            .cli_command("stats");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<CollectionStats> {
        let now_us = context.database.shard.env.host.clock.wall_us();
        collection_stats(&context.collection(&self.collection).view()?, now_us)
    }
}

/// Changes settings of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigureCollection {
    /// The name of the collection.
    pub collection: String,
    /// New values of settings by name. Null restores a default.
    pub changes: Object,
}

impl Operation for ConfigureCollection {
    type Answer = CollectionInfo;

    const FACTS: OperationSpec =
        collection_operation_spec("configure", "Changes settings; null restores a default.")
            .needs(Permission::Configure)
            .writes_idempotently()
            .bypasses_admission_queue()
            .http("PATCH /collections/{collection}")
            .http_body_argument("changes")
            .openapi_operation_id("configureCollection")
            .error_codes(&[Code::Unsupported, Code::PreconditionFailed])
            .grpc("ConfigureCollection")
            .cli_command("configure");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn check_limits(&self, database: &Database, guard: &AccessGuard) -> Result<()> {
        let snapshot = database.shard.snapshot();
        let defaults = CollectionSettings::default();
        let view = snapshot.by_name(&self.collection);
        let settings = view.map_or(&defaults, |view| &view.descriptor.settings);
        if settings.is_retention_shortened_by(days_setting(&self.changes, "retain_max_days")) {
            require_extra_permission(
                guard,
                Self::FACTS.name,
                Permission::Erase,
                &self.collection,
                ERASE_PERMISSION_REASON,
            )
        } else {
            Ok(())
        }
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<CollectionInfo> {
        let changes: Vec<_> = self.changes.clone().into_iter().collect();
        context.database.configure(&self.collection, &changes, context.actor)?;
        Ok(CollectionInfo::from_view(&context.collection(&self.collection).view()?))
    }
}
