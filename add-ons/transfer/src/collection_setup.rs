//! The setup of a collection in an export: settings, schema and indexes. The first record of an export contains it in a
//! field of its own. `import` applies it to the collection that it creates.

use blockdb::unstable::collections::CollectionSettings;
use blockdb::{Collection, CollectionInfo, Document, IndexOptions, Result};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// Settings that are not copied. A minimum can never be lowered, so the user must decide.
const RETENTION_SETTINGS: [&str; 2] = ["retain_min_days", "retain_max_days"];

#[cfg(feature = "parquet")]
const TIME_SETTINGS: [&str; 3] = ["time_field", "time_format", "time_zone"];
/// The key under which the metadata of a Parquet file has the setup.
#[cfg(feature = "parquet")]
pub const PARQUET_SETUP_KEY: &str = "blockdb.setup";

/// The parts of a collection that are not records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CollectionSetup {
    /// Settings that differ from their defaults.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    settings: Map<String, Value>,
    /// The JSON Schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    schema: Option<Value>,
    /// The schema whose defaults the records get that lack a field. Later versions can have other defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_defaults: Option<Box<Value>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    indexes: Vec<IndexDefinition>,
}

/// A secondary index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct IndexDefinition {
    name: String,
    fields: Vec<String>,
    #[serde(default)]
    unique: bool,
    #[serde(default)]
    sparse: bool,
}

impl CollectionSetup {
    /// The setup of a collection. Returns `None` if the collection only has defaults.
    pub fn from_info(info: &CollectionInfo) -> Option<CollectionSetup> {
        let defaults = json!(CollectionSettings::default().to_object());
        // The object of the defaults leaves out some settings that are off.
        let disabled_values = [Value::Null, json!(false), json!(0)];
        let is_default = |name: &str, value: &Value| match defaults.get(name) {
            Some(default) => value == default,
            None => disabled_values.contains(value),
        };
        let mut settings = json!(info.settings);
        settings["description"] = json!(info.description);
        // It cannot be applied to an existing collection.
        settings["personal_keys"] = Value::Null;
        let settings = settings.as_object().into_iter().flatten();
        let settings = settings.filter(|(name, value)| !is_default(name, value));
        let indexes = info.indexes.iter().filter(|index| index.state != "failed");
        let setup = CollectionSetup {
            settings: settings.map(|(name, value)| (name.clone(), value.clone())).collect(),
            schema: info.schema.as_ref().map(|schema| schema.source.clone()),
            first_defaults: info
                .schema
                .as_ref()
                .and_then(|it| it.first_defaults.clone())
                .map(Box::new),
            indexes: indexes
                .map(|index| IndexDefinition {
                    name: index.name.clone(),
                    fields: index.fields.clone(),
                    unique: index.unique,
                    sparse: index.sparse,
                })
                .collect(),
        };
        (setup != CollectionSetup::default()).then_some(setup)
    }

    /// The setup with only the event time of a collection. Returns `None` if it has none.
    #[cfg(feature = "parquet")]
    pub fn with_event_time_of(info: &CollectionInfo) -> Option<CollectionSetup> {
        info.settings.time_field.as_ref()?;
        let mut settings = CollectionSetup::from_info(info)?.settings;
        settings.retain(|name, _| TIME_SETTINGS.contains(&name.as_str()));
        Some(CollectionSetup { settings, ..Default::default() })
    }

    /// Adds the setup to the JSON of a record.
    pub fn add_to_record_json(&self, record: &str) -> String {
        let fields = record.strip_suffix('}').expect("a record is a JSON object");
        format!("{fields},\"setup\":{}}}", json!(self))
    }

    /// Applies the setup to a collection. Its records must be complete, because earlier revisions can violate the schema
    /// or have other keys than the key field. A key field of the collection remains.
    pub fn apply(&self, collection: &Collection) -> Result<()> {
        let own_key_field = collection.describe()?.settings.key_field;
        let settings = Document::from_json(&json!(self.settings).to_string())?.try_to_object()?;
        let settings = settings.into_iter().filter(|(name, _)| match name.as_str() {
            "key_field" => own_key_field.is_none(),
            name => !RETENTION_SETTINGS.contains(&name),
        });
        let settings: Vec<(String, blockdb::Value)> = settings.collect();
        if !settings.is_empty() {
            collection.configure(&settings)?;
        }
        for schema in self.first_defaults.as_deref().into_iter().chain(&self.schema) {
            collection.set_schema(&Document::from_json(&schema.to_string())?)?;
        }
        for index in &self.indexes {
            let fields: Vec<&str> = index.fields.iter().map(String::as_str).collect();
            let options = IndexOptions {
                unique: index.unique,
                sparse: index.sparse,
                ..IndexOptions::default()
            };
            collection.create_index(&index.name, &fields, options)?;
        }
        Ok(())
    }

    /// The retention periods, which [`CollectionSetup::apply`] leaves out.
    pub fn retention(&self) -> Vec<(&'static str, Value)> {
        let period = |name| Some((name, self.settings.get(name)?.clone()));
        RETENTION_SETTINGS.into_iter().filter_map(period).collect()
    }
}

#[cfg(test)]
mod tests {
    use blockdb::{CollectionOptions, Db, doc};

    use super::*;

    #[test]
    fn a_record_with_a_setup_is_one_json_object() {
        let setup = CollectionSetup {
            schema: Some(json!({ "type": "object" })),
            ..CollectionSetup::default()
        };
        let record = setup.add_to_record_json(r#"{"key":"k","document":{}}"#);
        let expected = r#"{"key":"k","document":{},"setup":{"schema":{"type":"object"}}}"#;
        assert_eq!(record, expected);
    }

    #[test]
    fn a_collection_gets_the_setup_of_another_one() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let options = CollectionOptions::new()
            .key_field("id")
            .revisions(true)
            .set("description", "people")
            .set("retain_min_days", 30);
        let people = db.create_collection("people", options).unwrap();
        people.set_schema(&doc! { "type": "object", "required": ["id"] }).unwrap();
        let unique = IndexOptions { unique: true, ..IndexOptions::default() };
        people.create_index("by_mail", &["mail", "-age"], unique).unwrap();
        let setup = CollectionSetup::from_info(&people.describe().unwrap()).unwrap();
        assert_eq!(setup.retention(), [("retain_min_days", json!(30))]);

        let copy = db.create_collection("copy", CollectionOptions::new()).unwrap();
        assert_eq!(CollectionSetup::from_info(&copy.describe().unwrap()), None);
        let read: CollectionSetup = serde_json::from_str(&json!(setup).to_string()).unwrap();
        read.apply(&copy).unwrap();
        let copied = CollectionSetup::from_info(&copy.describe().unwrap()).unwrap();
        assert!(copied.retention().is_empty());
        let mut expected = setup;
        expected.settings.retain(|name, _| name != "retain_min_days");
        assert_eq!(copied, expected);
    }
}
