//! The descriptor of a collection and the system record that contains it. The record's key is
//! `collection/<uuid>`. Each administrative operation appends the whole descriptor as the next
//! revision.

use crate::collection::added_defaults::{self, AddedDefault};
use crate::collection::{CollectionId, CollectionSettings, IndexDescriptor};
use crate::disk::fields::BinaryField;
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::proof::answer::MapDefinition;
use crate::query::IndexFields;

/// The lifecycle state of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CollectionStatus {
    /// In use.
    Live,
    /// Hidden. The name can be used again. Documents, tables and indexes are still on disk.
    Dropped,
    /// Documents, tables and indexes have been deleted or are being deleted. Leaves and tiles are
    /// kept.
    Purged,
    /// It moves here from another group, which still has it. Only its blocks are added.
    MovingIn,
    /// It moves to another group, and accepts no more writes.
    MovingOut,
    /// Another group has it. Its files here have been deleted or are being deleted.
    Moved,
}

impl CollectionStatus {
    /// The value in the system record.
    pub fn as_str(self) -> &'static str {
        match self {
            CollectionStatus::Live => "live",
            CollectionStatus::Dropped => "dropped",
            CollectionStatus::Purged => "purged",
            CollectionStatus::MovingIn => "arriving",
            CollectionStatus::MovingOut => "leaving",
            CollectionStatus::Moved => "moved",
        }
    }

    /// Whether the collection belongs to this group, and to no other one.
    pub fn is_owned_by_this_group(self) -> bool {
        matches!(
            self,
            CollectionStatus::Live | CollectionStatus::Dropped | CollectionStatus::Purged
        )
    }

    /// Whether this group has all leaves of the collection.
    pub fn has_all_leaves(self) -> bool {
        self.is_owned_by_this_group() || self == CollectionStatus::MovingOut
    }

    /// Whether its documents and tables have been deleted or are being deleted.
    pub fn is_data_deleted(self) -> bool {
        matches!(self, CollectionStatus::Purged | CollectionStatus::Moved)
    }
}

/// The final state of a dropped collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The time of the drop, in microseconds since the epoch.
    pub dropped_us: i64,
    /// The number of leaves.
    pub size: u64,
    /// The Merkle root of these leaves.
    pub root: [u8; 32],
    /// Whether no file of the database contains the documents any more. Only the call that drops and
    /// purges the collection sets this. It is false in a cluster, because each node removes the
    /// documents from its log in the background, as soon as no other node needs the log entries.
    pub erased: bool,
}

/// The complete description of a collection in the system collection.
#[derive(Clone, Debug, PartialEq)]
pub struct CollectionDescriptor {
    /// The unique id.
    pub id: CollectionId,
    /// The name. It can be used again after the collection was dropped.
    pub name: String,
    /// The number of earlier logs with this name, from dropped collections. After a restore or a recovery it is
    /// taken from the clock in milliseconds, so that it exceeds the number of all logs that may
    /// have existed since the backup.
    pub predecessor_count: u64,
    /// The lifecycle state.
    pub status: CollectionStatus,
    /// The time of creation, in microseconds since the epoch.
    pub created_us: i64,
    /// The authenticated principal that created it.
    pub created_by: Option<String>,
    /// The settings.
    pub settings: CollectionSettings,
    /// The final state; present after a drop.
    pub tombstone: Option<Tombstone>,
    /// The schema for new documents. Earlier versions are in earlier revisions of the record.
    pub schema: Option<SchemaVersion>,
    /// The secondary indexes.
    pub indexes: Vec<IndexDescriptor>,
    /// The number of the next index.
    pub next_index_id: u32,
    /// The legal holds.
    pub holds: Vec<LegalHold>,
    /// The position of the newest leaf with a postponed erasure that is not complete (`shard/erasure/postponed.rs`).
    pub postponed_erasure_seq: Option<u64>,
    /// The position of the leaf that begins this log, if the recovery of a group has added it (`shard/log_generation/forced_recovery.rs`). It stays
    /// known when the collection moves.
    pub recovery_leaf_seq: Option<u64>,
    /// The log generation before the first recovery since the collection was created or restored.
    pub generation_before_recovery: Option<u64>,
    /// The options that earlier file imports have saved.
    pub import_profile: Option<ImportProfile>,
    /// The journal of the follower that owns the collection (`followed/ownership.rs`). A journal names itself.
    pub follower_journal: Option<String>,
}

/// A legal hold: records that nobody may erase until it is released. Without keys and filter, it covers all records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LegalHold {
    /// The name, unique within the collection.
    pub name: String,
    /// Keys whose records are covered. Empty if keys are personal, because the descriptor is never erased.
    pub keys: Vec<String>,
    /// Sequence numbers of records whose keys are covered, if keys are personal.
    pub seqs: Vec<u64>,
    /// A filter for further records.
    pub filter: Option<Object>,
    /// When it was set, in microseconds since the epoch.
    pub set_at_us: i64,
}

impl LegalHold {
    /// The object in a collection's descriptor. It is also part of the leaf that records the hold.
    pub fn to_object(&self) -> Object {
        let mut object = Object::new();
        object.insert("name", Value::String(self.name.clone()));
        object.insert("set_at", Value::Timestamp(Timestamp::from_micros(self.set_at_us)));
        if !self.keys.is_empty() {
            let keys = self.keys.iter().map(|key| Value::String(key.clone()));
            object.insert("keys", Value::Array(keys.collect()));
        }
        if !self.seqs.is_empty() {
            let seqs = self.seqs.iter().map(|seq| Value::Int(*seq as i64));
            object.insert("records", Value::Array(seqs.collect()));
        }
        if let Some(filter) = &self.filter {
            object.insert("filter", Value::Object(filter.clone()));
        }
        object
    }

    /// Whether the hold covers all records.
    pub fn covers_all(&self) -> bool {
        self.keys.is_empty() && self.seqs.is_empty() && self.filter.is_none()
    }

    /// Reads the form of [`LegalHold::to_object`].
    pub fn from_object(object: &Object) -> Result<Self> {
        let keys = match object.get("keys") {
            None => Vec::new(),
            Some(Value::Array(keys)) => {
                let texts = keys.iter().map(|key| key.as_str().map(str::to_owned));
                texts.collect::<Option<_>>().ok_or_else(|| malformed_field_error("keys"))?
            }
            Some(_) => return Err(malformed_field_error("keys")),
        };
        let seqs = match object.get("records") {
            None => Vec::new(),
            Some(Value::Array(seqs)) => {
                let seqs = seqs.iter().map(|seq| u64::try_from(seq.as_i64()?).ok());
                seqs.collect::<Option<_>>().ok_or_else(|| malformed_field_error("records"))?
            }
            Some(_) => return Err(malformed_field_error("records")),
        };
        let filter = match object.get("filter") {
            None => None,
            Some(Value::Object(filter)) => Some(filter.clone()),
            Some(_) => return Err(malformed_field_error("filter")),
        };
        let name = text_field(object, "name")?.to_owned();
        let set_at_us = time_field_us(object, "set_at")?;
        Ok(LegalHold { name, keys, seqs, filter, set_at_us })
    }
}

/// How files are imported into a collection. The engine stores it, and only the crate `blockdb-transfer` interprets it.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[schemars(inline)]
pub struct ImportProfile {
    /// The profile in JSON. It is empty before the first import.
    pub text: String,
    /// The key for hashes of files and rows. It never changes, and is empty for a caller who may not write.
    pub secret: String,
}

/// One version of a schema.
#[derive(Clone, Debug, PartialEq)]
pub struct SchemaVersion {
    /// Starts at 1 and increases by one.
    pub version: u32,
    /// The time at which it was set, in microseconds since the epoch.
    pub set_at_us: i64,
    /// The original JSON Schema.
    pub source: Object,
    /// The defaults of this version and of earlier ones that older records lack, oldest first.
    pub added_defaults: Vec<AddedDefault>,
}

const KEY_PREFIX: &str = "collection/";
/// The field of the settings that contains the legal holds.
pub const LEGAL_HOLDS_FIELD: &str = "legal_holds";

impl CollectionDescriptor {
    /// The key of the system record.
    pub fn key(&self) -> String {
        format!("{KEY_PREFIX}{}", self.id)
    }

    /// The defaults that the entries of older records must have in a new index on `fields`.
    pub fn defaults_for_index(&self, fields: &[String]) -> Result<Vec<AddedDefault>> {
        let fields = IndexFields::parse(fields)?;
        let defaults = self.schema.iter().flat_map(|schema| &schema.added_defaults);
        Ok(defaults.filter(|default| default.affects_index(&fields)).cloned().collect())
    }

    /// Whether a key of the system collection belongs to a descriptor.
    pub fn is_key(key: &[u8]) -> bool {
        key.starts_with(KEY_PREFIX.as_bytes())
    }

    /// The body of the system record.
    pub fn to_document(&self) -> Result<Document> {
        let mut object = Object::new();
        object.insert("id", Value::String(self.id.to_string()));
        object.insert("name", Value::String(self.name.clone()));
        if self.predecessor_count > 0 {
            object.insert("predecessors", Value::Int(self.predecessor_count as i64));
        }
        object.insert("status", Value::String(self.status.as_str().to_owned()));
        object.insert("created_at", Value::Timestamp(Timestamp::from_micros(self.created_us)));
        if let Some(principal) = &self.created_by {
            object.insert("created_by", Value::String(principal.clone()));
        }
        object.insert("settings", Value::Object(self.settings_with_holds()));
        if self.settings.provable {
            object.insert("provable", true);
        }
        object.extend(
            self.settings.configured_time_settings().map(|(name, text)| (name, Value::from(text))),
        );
        if let Some(schema) = &self.schema {
            object.insert("schema", Value::Object(schema.to_object()));
        }
        if self.next_index_id > 0 {
            let indexes = self.indexes.iter().map(|index| Value::Object(index.to_object()));
            object.insert("indexes", Value::Array(indexes.collect()));
            object.insert("next_index_id", Value::Int(i64::from(self.next_index_id)));
        }
        if let Some(profile) = &self.import_profile {
            object.insert("import_profile", profile.text.as_str());
            object.insert("import_secret", profile.secret.as_str());
        }
        object.extend(self.follower_journal.as_deref().map(|name| ("journal", name)));
        if let Some(seq) = self.postponed_erasure_seq {
            object.insert("postponed_erasure", Value::Int(seq as i64));
        }
        if let Some(seq) = self.recovery_leaf_seq {
            object.insert("recovered", Value::Int(seq as i64));
        }
        if let Some(generation) = self.generation_before_recovery {
            object.insert("recovered_from", Value::Int(generation as i64));
        }
        if let Some(tombstone) = &self.tombstone {
            let dropped = Timestamp::from_micros(tombstone.dropped_us);
            object.insert("dropped_at", Value::Timestamp(dropped));
            object.insert("final_size", Value::Int(tombstone.size as i64));
            object.insert("final_root", Value::Binary(tombstone.root.to_vec()));
        }
        Document::from_value(&object)
    }

    /// Parses a document created by [`CollectionDescriptor::to_document`].
    pub fn from_document(document: &Document) -> Result<CollectionDescriptor> {
        let object = document.try_to_object()?;
        let (settings, holds) = match object.get("settings") {
            Some(Value::Object(settings)) => settings_and_holds(settings)?,
            _ => return Err(malformed_field_error("settings")),
        };
        let optional_text = |name| object.get(name).and_then(Value::as_str).map(str::to_owned);
        let [time_field, time_format, time_zone] =
            super::settings::TIME_SETTINGS.map(optional_text);
        let status = match text_field(&object, "status")? {
            "live" => CollectionStatus::Live,
            "dropped" => CollectionStatus::Dropped,
            "purged" => CollectionStatus::Purged,
            "arriving" => CollectionStatus::MovingIn,
            "leaving" => CollectionStatus::MovingOut,
            "moved" => CollectionStatus::Moved,
            _ => return Err(malformed_field_error("status")),
        };
        Ok(CollectionDescriptor {
            id: CollectionId::parse(text_field(&object, "id")?)
                .ok_or_else(|| malformed_field_error("id"))?,
            name: text_field(&object, "name")?.to_owned(),
            predecessor_count: number_field_or_zero(&object, "predecessors")?,
            status,
            created_us: time_field_us(&object, "created_at")?,
            created_by: match object.get("created_by") {
                None => None,
                Some(_) => Some(text_field(&object, "created_by")?.to_owned()),
            },
            settings: CollectionSettings {
                provable: object.get("provable") == Some(&Value::Bool(true)),
                time_field,
                time_format,
                time_zone,
                ..settings
            },
            tombstone: match status {
                CollectionStatus::Dropped | CollectionStatus::Purged => {
                    Some(parse_tombstone(&object)?)
                }
                _ => None,
            },
            schema: match object.get("schema") {
                None => None,
                Some(Value::Object(schema)) => Some(SchemaVersion::from_object(schema)?),
                Some(_) => return Err(malformed_field_error("schema")),
            },
            indexes: match object.get("indexes") {
                None => Vec::new(),
                Some(Value::Array(indexes)) => {
                    indexes.iter().map(parse_index).collect::<Result<_>>()?
                }
                Some(_) => return Err(malformed_field_error("indexes")),
            },
            next_index_id: u32::try_from(number_field_or_zero(&object, "next_index_id")?)
                .map_err(|_| malformed_field_error("next_index_id"))?,
            holds,
            postponed_erasure_seq: Some(number_field_or_zero(&object, "postponed_erasure")?)
                .filter(|seq| *seq > 0),
            recovery_leaf_seq: Some(number_field_or_zero(&object, "recovered")?)
                .filter(|seq| *seq > 0),
            generation_before_recovery: Some(number_field_or_zero(&object, "recovered_from")?)
                .filter(|it| *it > 0),
            follower_journal: optional_text("journal"),
            import_profile: (optional_text("import_profile").zip(optional_text("import_secret")))
                .map(|(text, secret)| ImportProfile { text, secret }),
        })
    }

    /// The settings with the legal holds. It is also the body of the leaf that records a change of them.
    pub fn settings_with_holds(&self) -> Object {
        let mut settings = self.settings.to_object();
        if !self.holds.is_empty() {
            let holds = self.holds.iter().map(|hold| Value::Object(hold.to_object()));
            settings.insert(LEGAL_HOLDS_FIELD, Value::Array(holds.collect()));
        }
        settings
    }

    /// Whether the hourly round of expiry may have to erase records of this collection.
    pub fn needs_expiry(&self) -> bool {
        self.status == CollectionStatus::Live
            && (self.settings.retain_max_days > 0 || self.postponed_erasure_seq.is_some())
    }

    /// The number of this log among all logs with the same name, starting at 1.
    pub fn log_generation(&self) -> u64 {
        self.predecessor_count.saturating_add(1)
    }

    /// The log generation with which the collection was created or restored. A recovery does not change it.
    pub fn base_generation(&self) -> u64 {
        self.generation_before_recovery.unwrap_or(self.log_generation())
    }

    /// The last part of the log's origin: the name, followed by `~` and the log generation if earlier logs had the
    /// same name. Collection names never contain `~`.
    pub fn log_name(&self) -> String {
        match self.log_generation() {
            1 => self.name.clone(),
            number => format!("{}~{number}", self.name),
        }
    }

    /// Adjusts the indexes after a restore has truncated the ledger at `end_seq`. All later records
    /// are indexed when they are written.
    pub fn clamp_index_backfills_to(&mut self, end_seq: u64) {
        for index in &mut self.indexes {
            index.backfill_end_seq = index.backfill_end_seq.min(end_seq);
        }
    }

    /// The maps that the collection must have: that of its keys, and those of its provable indexes.
    pub fn map_definitions(&self) -> Result<Vec<MapDefinition>> {
        if !self.settings.provable || self.status != CollectionStatus::Live {
            return Ok(Vec::new());
        }
        // The default `MapDefinition` describes the map of the keys.
        let mut maps = vec![MapDefinition::default()];
        for index in self.indexes.iter().filter(|index| index.is_ready()) {
            let new_map = index.map_definition()?.filter(|map| !maps.contains(map));
            maps.extend(new_map);
        }
        Ok(maps)
    }

    /// The index with this name.
    pub fn index(&self, name: &str) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.name == name)
    }

    /// The body of the collection's genesis leaf. It makes the id, the database, the settings and
    /// the key policy part of the root.
    pub fn genesis_body(&self, database_id: CollectionId) -> Result<Document> {
        let mut object = Object::new();
        object.insert("collection", Value::String(self.id.to_string()));
        object.insert("database", Value::String(database_id.to_string()));
        object.insert("name", Value::String(self.name.clone()));
        object.insert("keys", Value::String("utf-8, bytewise, 1 to 1024 bytes".to_owned()));
        object.insert("settings", Value::Object(self.settings.to_object()));
        Document::from_value(&object)
    }
}

/// Like the bytes of its system record. Descriptors are much smaller than the largest document, so encoding cannot fail.
impl BinaryField for CollectionDescriptor {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.to_document().map(Document::into_bytes).unwrap_or_default().encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        CollectionDescriptor::from_document(
            &Document::from_canonical(BinaryField::decode_from(from)?).ok()?,
        )
        .ok()
    }
}

impl SchemaVersion {
    /// The object in a collection's descriptor. It is also the body of the leaf that records the
    /// schema.
    pub fn to_object(&self) -> Object {
        let mut object = Object::new();
        object.insert("version", Value::Int(i64::from(self.version)));
        object.insert("set_at", Value::Timestamp(Timestamp::from_micros(self.set_at_us)));
        object.insert("source", Value::Object(self.source.clone()));
        added_defaults::insert_list(&mut object, &self.added_defaults);
        object
    }

    fn from_object(object: &Object) -> Result<Self> {
        let version = match object.get("version") {
            Some(Value::Int(version)) => u32::try_from(*version).ok().filter(|number| *number > 0),
            _ => None,
        };
        let source = match object.get("source") {
            Some(Value::Object(source)) => source.clone(),
            _ => return Err(malformed_field_error("source")),
        };
        let version = version.ok_or_else(|| malformed_field_error("version"))?;
        let set_at_us = time_field_us(object, "set_at")?;
        Ok(SchemaVersion {
            version,
            set_at_us,
            source,
            added_defaults: added_defaults::parse_list(object)?,
        })
    }
}

fn settings_and_holds(object: &Object) -> Result<(CollectionSettings, Vec<LegalHold>)> {
    let Some(holds) = object.get(LEGAL_HOLDS_FIELD) else {
        return Ok((CollectionSettings::from_object(object)?, Vec::new()));
    };
    let Value::Array(holds) = holds else { return Err(malformed_field_error(LEGAL_HOLDS_FIELD)) };
    let parse_hold = |hold: &Value| {
        LegalHold::from_object(
            hold.as_object().ok_or_else(|| malformed_field_error(LEGAL_HOLDS_FIELD))?,
        )
    };
    let holds = holds.iter().map(parse_hold).collect::<Result<_>>()?;
    let mut settings = Object::new();
    for (key, value) in object.iter().filter(|(key, _)| *key != LEGAL_HOLDS_FIELD) {
        settings.insert(key, value.clone());
    }
    Ok((CollectionSettings::from_object(&settings)?, holds))
}

/// A number that is omitted from the object if it is zero.
fn number_field_or_zero(object: &Object, field: &str) -> Result<u64> {
    match object.get(field) {
        None => Ok(0),
        Some(Value::Int(number)) => {
            u64::try_from(*number).map_err(|_| malformed_field_error(field))
        }
        Some(_) => Err(malformed_field_error(field)),
    }
}

fn parse_index(value: &Value) -> Result<IndexDescriptor> {
    IndexDescriptor::from_object(value.as_object().ok_or_else(|| malformed_field_error("indexes"))?)
}

fn parse_tombstone(object: &Object) -> Result<Tombstone> {
    let size = match object.get("final_size") {
        Some(Value::Int(size)) if *size >= 0 => *size as u64,
        _ => return Err(malformed_field_error("final_size")),
    };
    let root = match object.get("final_root") {
        Some(Value::Binary(root)) => root.as_slice().try_into().ok(),
        _ => None,
    };
    Ok(Tombstone {
        dropped_us: time_field_us(object, "dropped_at")?,
        size,
        root: root.ok_or_else(|| malformed_field_error("final_root"))?,
        erased: false,
    })
}

fn text_field<'a>(object: &'a Object, field: &str) -> Result<&'a str> {
    if let Some(Value::String(text)) = object.get(field) {
        Ok(text)
    } else {
        Err(malformed_field_error(field))
    }
}

pub(super) fn time_field_us(object: &Object, field: &str) -> Result<i64> {
    match object.get(field) {
        Some(Value::Timestamp(time)) => Ok(time.micros()),
        _ => Err(malformed_field_error(field)),
    }
}

pub(super) fn malformed_field_error(field: &str) -> Error {
    Error::new(Code::Corrupt, format!("a record of _system lacks a valid field {field:?}"))
}
