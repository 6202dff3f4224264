//! Descriptions of collections, schemas, indexes and blocks, as the API returns them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::collection::descriptor::SchemaVersion;
use crate::collection::{IndexState, added_defaults};
use crate::database::archive::ArchiveInfo;
use crate::database::definitions::indexes::{IndexProgress, index_build_progress};
use crate::document::{Document, Object, Timestamp};
use crate::error::Violation;
use crate::proof::answer::MapDefinition;
use crate::proof::{BlockHeader, Hash};
use crate::query::{EventTime, Warning};
use crate::shard::derived_files::maps::schedule::MapProgress;
use crate::shard::state::CollectionView;
use crate::text::hex;

/// The description of a collection that `describe` and `collections` return.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, JsonSchema)]
#[schemars(rename = "Collection")]
pub struct CollectionInfo {
    /// Its name.
    pub name: String,
    /// Its id, a UUID.
    pub id: String,
    /// A description for users.
    pub description: Option<String>,
    /// When it was created, RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub created_at: String,
    /// The authenticated user who created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// When a record or a change of settings was last written, RFC 3339. Absent if nothing was written since the
    /// collection was created, or if damage hides the time.
    #[serde(default)]
    #[schemars(extend("format" = "date-time"))]
    pub last_changed_at: Option<String>,
    /// Number of keys.
    pub keys: u64,
    /// Number of records, all revisions included.
    pub records: u64,
    /// Number of leaves in its Merkle log.
    pub size: u64,
    /// Number of sealed blocks.
    pub blocks: u64,
    /// Hash of the newest block header, hexadecimal; absent before the first block.
    pub head: Option<String>,
    /// Number of legal holds.
    #[serde(default)]
    pub holds: u64,
    /// Its settings.
    pub settings: SettingsInfo,
    /// The current schema.
    pub schema: Option<SchemaInfo>,
    /// Its secondary indexes.
    pub indexes: Vec<IndexInfo>,
    /// Its oldest part, if that is in an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveInfo>,
    /// Its maps on this node, if it is provable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub maps: Vec<MapInfo>,
}

/// The description of a collection after its declaration.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, JsonSchema)]
#[non_exhaustive]
pub struct DeclaredCollection {
    /// The collection.
    #[serde(flatten)]
    pub info: CollectionInfo,
    /// The parts of the declaration that were not applied. Their codes are `earlier_schema`, `index_not_created` and
    /// `index_failed`. For an index, `field` is its name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

/// A map, with which a collection proves that an answer is complete.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, JsonSchema)]
#[schemars(inline)]
pub struct MapInfo {
    /// The fields of its index, or `$key`.
    pub fields: Vec<String>,
    /// The field that it sums up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sum: Option<String>,
    /// Progress of the build, 0 to 1. An answer waits for the rest.
    pub built: f64,
    /// Size of its files in bytes.
    pub bytes: u64,
    /// Why its build has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl MapInfo {
    fn list(view: &CollectionView) -> Vec<MapInfo> {
        let to_map_info = |map: &MapDefinition| {
            let MapProgress { built_fraction, bytes, last_error: problem } =
                view.collection.map_progress(map);
            // The key map has no fields, and is shown as `$key`.
            let fields =
                map.fields().chain(map.is_key_map().then_some("$key")).map(str::to_owned).collect();
            MapInfo {
                fields,
                sum: map.sum().map(str::to_owned),
                built: built_fraction,
                bytes,
                problem,
            }
        };
        // The collection could not have been loaded with an invalid definition.
        view.descriptor.map_definitions().iter().flatten().map(to_map_info).collect()
    }
}

/// A version of a collection's schema.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, JsonSchema)]
#[schemars(inline)]
pub struct SchemaInfo {
    /// The version, from 1. Each record stores the version it was checked against.
    pub version: u32,
    /// When it was set, RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub set_at: String,
    /// The JSON Schema as it was set.
    #[schemars(with = "Object")]
    pub source: serde_json::Value,
    /// A JSON Schema with only the defaults that older records are read with, if they lack any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Object>")]
    pub first_defaults: Option<serde_json::Value>,
}

/// A secondary index.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, JsonSchema)]
#[schemars(rename = "Index")]
pub struct IndexInfo {
    /// Its name.
    pub name: String,
    /// Dotted paths; a leading `-` means descending.
    pub fields: Vec<String>,
    /// True if no two keys may have the same values in their newest revisions.
    pub unique: bool,
    /// True if records that have none of the fields are left out.
    pub sparse: bool,
    /// `building`, `ready` or `failed`.
    #[schemars(extend("enum" = ["building", "ready", "failed"]))]
    pub state: String,
    /// Progress of the build, 0 to 1: the share of records older than the index that it contains.
    pub built: f64,
    /// Number of entries.
    pub entries: u64,
    /// Size of its table files in bytes.
    pub bytes: u64,
    /// Number of queries that used it since the database was opened.
    pub uses: u64,
    /// When its creation was requested, RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub created_at: String,
    /// Why the build failed, with the offending keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<Violation>,
    /// True if its answers can be proven.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub provable: bool,
    /// The field that its proven totals add up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sum: Option<String>,
}

impl SchemaInfo {
    fn from_version(schema: &SchemaVersion) -> Option<Self> {
        let source = Document::from_value(&schema.source).ok()?.to_json();
        Some(SchemaInfo {
            version: schema.version,
            set_at: Timestamp::from_micros(schema.set_at_us).to_string(),
            source: serde_json::from_str(&source).ok()?,
            first_defaults: added_defaults::to_schema(&schema.added_defaults),
        })
    }
}

impl IndexInfo {
    pub(crate) fn from_progress(progress: IndexProgress) -> Self {
        let index = progress.descriptor;
        let errors = match &index.state {
            IndexState::Failed(errors) => errors.clone(),
            _ => Vec::new(),
        };
        IndexInfo {
            name: index.name,
            fields: index.fields,
            unique: index.unique,
            sparse: index.sparse,
            state: index.state.as_str().to_owned(),
            built: progress.built_fraction,
            entries: progress.entry_count,
            bytes: progress.bytes,
            uses: progress.query_count,
            created_at: Timestamp::from_micros(index.created_us).to_string(),
            errors,
            provable: index.provable,
            sum: index.sum_field,
        }
    }
}

/// The settings of a collection.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, JsonSchema)]
#[schemars(inline)]
pub struct SettingsInfo {
    /// Number of leaves after which a block is sealed.
    pub block_records: u64,
    /// Time after which pending records are sealed, in milliseconds.
    pub seal_interval_ms: u64,
    /// True if a key can have more than one revision.
    pub revisions: bool,
    /// The field that holds the key.
    pub key_field: Option<String>,
    /// `lz4` or `none`.
    pub compression: String,
    /// Size at which a memtable is flushed, in bytes.
    pub flush_bytes: u64,
    /// Time after which a memtable is flushed, in milliseconds.
    pub flush_interval_ms: u64,
    /// Days for which nobody can erase a record.
    #[serde(default)]
    pub retain_min_days: u64,
    /// Days after which records are erased by themselves; 0 means never.
    #[serde(default)]
    pub retain_max_days: u64,
    /// The field that marks ended records, which scans, queries and counts leave out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_field: Option<String>,
    /// True if an erasure removes the key too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub personal_keys: bool,
    /// Fields that always have columns, separated by commas. A leading `-` forbids a field, and `-*` all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub columns: Option<String>,
    /// True if it can prove that an answer is complete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub provable: bool,
    /// The field that says when the event of a record happened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_field: Option<String>,
    /// The notation of these times, as for `strftime`, if it is not ISO 8601.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_format: Option<String>,
    /// The zone of those times that have no offset. The default is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

impl SettingsInfo {
    /// Whether its revisions have the form and the times of a table that `follow` copies.
    pub fn is_followed(&self) -> bool {
        self.ended_field.as_deref() == Some(crate::proof::answer::followed::SOFT_DELETE_FIELD)
    }

    /// How the collection reads the times of its events, for [`Filter::for_collection`](crate::query::Filter).
    pub fn event_time(&self) -> crate::Result<Option<std::sync::Arc<EventTime>>> {
        EventTime::from_settings([&self.time_field, &self.time_format, &self.time_zone])
    }
}

impl CollectionInfo {
    pub(crate) fn from_view(view: &CollectionView) -> Self {
        let descriptor = &view.descriptor;
        let settings = &view.descriptor.settings;
        let ledger_end = view.collection.ledger.position();
        // A damaged collection must be described, too. The reader has noted the damage, and health checks report it.
        let last_changed_us = view.last_changed_us().unwrap_or_default();
        CollectionInfo {
            name: descriptor.name.clone(),
            id: descriptor.id.to_string(),
            description: settings.description.clone(),
            created_at: Timestamp::from_micros(descriptor.created_us).to_string(),
            created_by: descriptor.created_by.clone(),
            last_changed_at: last_changed_us.map(|us| Timestamp::from_micros(us).to_string()),
            keys: view.readable_key_count(),
            records: view.record_count,
            size: view.end_seq,
            blocks: ledger_end.block_count,
            head: (ledger_end.block_count > 0).then(|| hex(&ledger_end.head_hash)),
            holds: descriptor.holds.len() as u64,
            archive: ArchiveInfo::from_view_tolerating_damage(view),
            maps: MapInfo::list(view),
            settings: SettingsInfo {
                block_records: settings.block_records,
                seal_interval_ms: settings.seal_interval_ms,
                revisions: settings.revisions,
                key_field: settings.key_field.clone(),
                compression: settings.compression.as_str().to_owned(),
                flush_bytes: settings.flush_bytes,
                flush_interval_ms: settings.flush_interval_ms,
                retain_min_days: settings.retain_min_days,
                retain_max_days: settings.retain_max_days,
                ended_field: settings.ended_field.clone(),
                personal_keys: settings.personal_keys,
                columns: settings.columns.clone(),
                provable: settings.provable,
                time_field: settings.time_field.clone(),
                time_format: settings.time_format.clone(),
                time_zone: settings.time_zone.clone(),
            },
            schema: descriptor.schema.as_ref().and_then(SchemaInfo::from_version),
            indexes: descriptor
                .indexes
                .iter()
                .map(|index| IndexInfo::from_progress(index_build_progress(view, index)))
                .collect(),
        }
    }
}

/// A sealed block.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, JsonSchema)]
#[schemars(rename = "Block")]
pub struct BlockInfo {
    /// Its number, from 0.
    pub id: u64,
    /// Hash of the previous block, hexadecimal; zeros for the first block.
    #[schemars(regex(pattern = "^[0-9a-f]{64}$"))]
    pub previous_hash: String,
    /// Sequence number of its first leaf.
    pub first_seq: u64,
    /// Number of leaves in it, without the header leaf.
    pub count: u64,
    /// Merkle root over all leaves before the header leaf, hexadecimal.
    #[schemars(regex(pattern = "^[0-9a-f]{64}$"))]
    pub merkle_root: String,
    /// When it was sealed, RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub timestamp: String,
    /// The block's hash, hexadecimal. It is the leaf hash of the block's header.
    #[schemars(regex(pattern = "^[0-9a-f]{64}$"))]
    pub hash: String,
}

impl BlockInfo {
    pub(crate) fn from_header(header: &BlockHeader, hash: &Hash) -> Self {
        BlockInfo {
            id: header.id,
            previous_hash: hex(&header.previous_hash),
            first_seq: header.first_seq,
            count: header.count,
            merkle_root: hex(&header.merkle_root),
            timestamp: Timestamp::from_micros(header.timestamp).to_string(),
            hash: hex(hash),
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use crate::{Db, doc};

    #[test]
    fn a_collection_was_last_changed_by_its_newest_record_or_setting() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let last_changed = |db: &Db| db.collection("events").describe().unwrap().last_changed_at;
        assert_eq!(last_changed(&db), None);
        let written_at = events.insert(("e-1", doc! {})).unwrap().timestamp.to_string();
        assert_eq!(last_changed(&db), Some(written_at.clone()));
        // The header of a block is not a change.
        events.seal().unwrap();
        assert_eq!(last_changed(&db), Some(written_at.clone()));
        events.configure(&[("block_records".to_owned(), 64.into())]).unwrap();
        let configured_at = last_changed(&db);
        assert!(configured_at > Some(written_at), "{configured_at:?}");
        db.close().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        assert_eq!(last_changed(&db), configured_at);
    }
}
