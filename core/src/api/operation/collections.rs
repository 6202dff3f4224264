//! Collections: create, describe, configure, drop.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{Hexadecimal, Time};
use super::{
    Context, Operation, OperationResponse, OperationScope, OperationSpec, Registration,
    on_collection, on_database,
};
use crate::access::{AccessGuard, Needs, Permission};
use crate::api::info::CollectionInfo;
pub use crate::collection::declaration::IndexDeclaration;
use crate::collection::descriptor::Tombstone;
use crate::collection::name::validate_name;
use crate::collection::{CollectionOptions, CollectionSettings};
use crate::database::Database;
use crate::database::stats::{CollectionStats, collection_stats};
use crate::document::{Object, Value};
use crate::error::{Code, Result};

/// The operations of this file.
pub const OPERATIONS: &[Registration] = &[
    Registration::generic::<CreateCollection>(),
    // Its response is a stream, because a database can have many collections.
    Registration::typed(
        on_database("collections", "Lists collections.")
            .http("GET /collections")
            .grpc("ListCollections")
            .command("collections"),
    ),
    Registration::generic::<DropCollection>(),
    Registration::generic::<Describe>(),
    Registration::generic::<StatsOfCollection>(),
    Registration::generic::<Configure>(),
];

const RETENTION_ERASES_NOTE: &str = "a new or lower retain_max_days erases records";

/// Checks a second permission of an operation. The error gives the reason `why`.
pub(super) fn require_extra_permission(
    guard: &AccessGuard,
    operation: &str,
    permission: Permission,
    collection: &str,
    why: &str,
) -> Result<()> {
    guard
        .check(operation, Needs::One(permission), Some(collection))
        .map_err(|error| error.note(why))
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

impl Operation for CreateCollection {
    type Answer = CollectionInfo;

    const FACTS: OperationSpec = on_database("create_collection", "Creates a collection.")
        .needs(Permission::Create)
        .writes()
        .scope(OperationScope::Directory)
        .http("POST /collections")
        .grpc("CreateCollection")
        .command("create");

    fn facts(&self) -> OperationSpec {
        OperationSpec { can_repeat: self.if_not_exists, ..Self::FACTS }
    }

    fn collection(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn check_limits(&self, database: &Database, guard: &AccessGuard) -> Result<()> {
        if self.update {
            guard.check(Self::FACTS.name, Needs::One(Permission::Configure), Some(&self.name))?;
        }
        // The settings of an existing collection do not change.
        if database.shard.snapshot().by_name(&self.name).is_err() {
            let operation = Self::FACTS.name;
            let name = &self.name;
            if days_setting(&self.settings, "retain_min_days") > 0 {
                let why = "retain_min_days forbids erasures, and cannot be lowered";
                require_extra_permission(guard, operation, Permission::Configure, name, why)?;
            }
            if days_setting(&self.settings, "retain_max_days") > 0 {
                require_extra_permission(
                    guard,
                    operation,
                    Permission::Erase,
                    name,
                    RETENTION_ERASES_NOTE,
                )?;
            }
        }
        match &guard.principal.tenant {
            Some(tenant) if database.shard.snapshot().by_name(&self.name).is_err() => {
                tenant.check_collection_quota(database)
            }
            _ => Ok(()),
        }
    }

    fn run(&self, context: &Context<'_>) -> Result<CollectionInfo> {
        let name = &self.name;
        let options = self.options();
        let view = match self.update {
            true => {
                validate_name(name)?;
                context.database.apply_declaration(
                    name,
                    &options,
                    context.actor,
                    context.may_see_documents(name),
                )
            }
            false => context.database.create_collection(name, &options, context.actor),
        };
        view.map(|view| CollectionInfo::from_view(&view))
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
pub struct Dropped {
    /// When the collection was dropped.
    pub dropped_at: Time,
    /// Number of leaves in its log.
    pub size: u64,
    /// Merkle root of these leaves.
    pub root: Hexadecimal,
    /// Whether no file of the database contains the documents any more.
    pub erased: bool,
}

impl OperationResponse for Dropped {}

impl From<Tombstone> for Dropped {
    fn from(tombstone: Tombstone) -> Dropped {
        let Tombstone { dropped_us, size, root, erased } = tombstone;
        Dropped { dropped_at: Time(dropped_us), size, root: Hexadecimal(root), erased }
    }
}

impl From<Dropped> for Tombstone {
    fn from(dropped: Dropped) -> Tombstone {
        let Dropped { dropped_at, size, root, erased } = dropped;
        Tombstone { dropped_us: dropped_at.0, size, root: root.0, erased }
    }
}

impl Operation for DropCollection {
    type Answer = Dropped;

    const FACTS: OperationSpec =
        on_database("drop_collection", "Hides a collection and frees its name.")
            .needs(Permission::Drop)
            .writes()
            .urgent()
            .scope(OperationScope::Named)
            .http("DELETE /collections/{collection}")
            .fails(&[Code::Retained])
            .grpc("DropCollection")
            .command("drop");

    fn facts(&self) -> OperationSpec {
        match self.purge {
            true => OperationSpec {
                name: "purge_collection",
                needs: Needs::One(Permission::Purge),
                ..Self::FACTS
            },
            false => Self::FACTS,
        }
    }

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn check_limits(&self, _: &Database, guard: &AccessGuard) -> Result<()> {
        let why = "the documents of a dropped collection are deleted";
        require_extra_permission(guard, self.facts().name, Permission::Erase, &self.collection, why)
    }

    fn run(&self, context: &Context<'_>) -> Result<Dropped> {
        validate_name(&self.collection)?;
        context
            .database
            .drop_collection(&self.collection, self.purge, context.actor)
            .map(Dropped::from)
    }
}

/// Describes a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Describe {
    /// The name of the collection.
    pub collection: String,
}

impl Operation for Describe {
    type Answer = CollectionInfo;

    const FACTS: OperationSpec = on_collection("describe", "Returns identity, settings and size.")
        .http("GET /collections/{collection}")
        .route_id("describeCollection")
        .grpc("DescribeCollection")
        .command("describe");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<CollectionInfo> {
        Ok(CollectionInfo::from_view(&context.collection(&self.collection).view()?))
    }
}

/// Returns statistics of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StatsOfCollection {
    /// The name of the collection.
    pub collection: String,
}

impl OperationResponse for CollectionStats {}

impl Operation for StatsOfCollection {
    type Answer = CollectionStats;

    const FACTS: OperationSpec = on_collection("stats", "Returns statistics of a collection.")
        .http("GET /collections/{collection}/stats")
        .route_id("getCollectionStats")
        .grpc("CollectionStats")
        .command("stats");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &Context<'_>) -> Result<CollectionStats> {
        let now_us = context.database.shard.env.host.clock.wall_us();
        collection_stats(&context.collection(&self.collection).view()?, now_us)
    }
}

/// Changes settings of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Configure {
    /// The name of the collection.
    pub collection: String,
    /// New values of settings by name. Null restores a default.
    pub changes: Object,
}

impl Operation for Configure {
    type Answer = CollectionInfo;

    const FACTS: OperationSpec =
        on_collection("configure", "Changes settings; null restores a default.")
            .needs(Permission::Configure)
            .writes_once()
            .urgent()
            .http("PATCH /collections/{collection}")
            .body("changes")
            .route_id("configureCollection")
            .fails(&[Code::Unsupported, Code::PreconditionFailed])
            .grpc("ConfigureCollection")
            .command("configure");

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn check_limits(&self, database: &Database, guard: &AccessGuard) -> Result<()> {
        let state = database.shard.snapshot();
        let defaults = CollectionSettings::default();
        let view = state.by_name(&self.collection);
        let settings = view.map_or(&defaults, |view| &view.descriptor.settings);
        match settings.is_shortened_by(days_setting(&self.changes, "retain_max_days")) {
            true => require_extra_permission(
                guard,
                Self::FACTS.name,
                Permission::Erase,
                &self.collection,
                RETENTION_ERASES_NOTE,
            ),
            false => Ok(()),
        }
    }

    fn run(&self, context: &Context<'_>) -> Result<CollectionInfo> {
        let changes: Vec<_> = self.changes.clone().into_iter().collect();
        context.database.configure(&self.collection, &changes, context.actor)?;
        Ok(CollectionInfo::from_view(&context.collection(&self.collection).view()?))
    }
}
