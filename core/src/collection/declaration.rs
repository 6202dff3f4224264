//! What a program declares about a collection besides its settings: the indexes, and the fields of its model.
//!
//! An index on a name that no document has is accepted by the engine and does nothing, so a unique index would let duplicates
//! in. A declaration has model, schema and indexes together, so their names can be checked against each other.

use schemars::JsonSchema;
use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use serde::{Deserialize, Serialize};

use crate::collection::index::{IndexDescriptor, IndexOptions};
use crate::collection::name::validate_object_name;
use crate::collection::{CollectionOptions, CollectionSettings};
use crate::error::{Error, Result, check_limit};
use crate::limits::INDEXES_MAX;
use crate::query::words::WordFields;
use crate::query::{FieldPath, IndexFields};
use crate::schema::similar_names::is_similar_name;
use crate::schema::{DeclaredFields, FieldLookup};

/// An index in the declaration of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IndexDeclaration {
    /// The name of the index.
    pub name: String,
    /// Dotted paths. A leading `-` means descending.
    pub fields: Vec<String>,
    /// No two records may have the same values.
    #[serde(default)]
    pub unique: bool,
    /// Leave out records that have none of the fields.
    #[serde(default)]
    pub sparse: bool,
    /// Do not wait until the index is built.
    #[serde(default)]
    pub background: bool,
}

impl IndexDeclaration {
    /// Whether `index` has this name, these fields and these options.
    pub(crate) fn matches_descriptor(&self, index: &IndexDescriptor) -> bool {
        self.name == index.name
            && self.fields == index.fields
            && self.unique == index.unique
            && self.sparse == index.sparse
    }

    /// The options that create this index unless it exists.
    pub(crate) fn options(&self) -> IndexOptions {
        let IndexDeclaration { unique, sparse, background, .. } = *self;
        IndexOptions { unique, sparse, background, if_not_exists: true }
    }

    /// Checks the name and the options. Returns the fields of documents that the index reads.
    pub(crate) fn validate(&self) -> Result<Vec<FieldPath>> {
        validate_object_name("index", &self.name)?;
        let fields = IndexFields::parse(&self.fields)?;
        match fields.word_fields() {
            Some(_) if self.unique => {
                Err(Error::invalid("a word index cannot be unique; leave out this option"))
            }
            Some(WordFields::Named(paths)) => Ok(paths.clone()),
            Some(WordFields::All) => Ok(Vec::new()),
            None => {
                Ok(fields.fields().iter().filter_map(|it| it.target.field().cloned()).collect())
            }
        }
    }
}

impl CollectionOptions {
    /// Declares an index, with the arguments of [`Collection::create_index`](crate::Collection::create_index).
    pub fn index(self, name: &str, fields: &[&str], options: IndexOptions) -> Self {
        self.with_index(IndexDeclaration {
            name: name.to_owned(),
            fields: fields.iter().map(|field| (*field).to_owned()).collect(),
            unique: options.unique,
            sparse: options.sparse,
            background: options.background,
        })
    }

    /// [`CollectionOptions::index`] for other interfaces.
    #[doc(hidden)]
    pub fn with_index(mut self, index: IndexDeclaration) -> Self {
        self.indexes.push(index);
        self
    }

    /// Names the struct that the program stores in the collection. An index or a `key_field` on a name that the struct
    /// lacks is then refused. The names are those that serde reads. A type with `flatten`, or an enum, has no fixed names,
    /// so nothing is checked for it.
    pub fn model<T: DeserializeOwned>(mut self) -> Self {
        let mut fields = None;
        // This always fails, because there is no value to read.
        let _ = T::deserialize(FieldNameCollector(&mut fields));
        self.model_fields = fields;
        self
    }

    /// [`CollectionOptions::model`] for other languages. `paths` are the dotted paths of the stored fields. A path that no
    /// other path continues can have any fields below it.
    #[doc(hidden)]
    pub fn model_fields(mut self, paths: Vec<String>) -> Self {
        self.model_fields = Some(paths);
        self
    }

    /// Refuses invalid indexes, and names that the model, the schema, the indexes and the settings do not agree on.
    pub(crate) fn check_field_names(&self, settings: &CollectionSettings) -> Result<()> {
        if self.indexes.is_empty() && self.model_fields.is_none() {
            return Ok(());
        }
        let known_fields = KnownFields {
            model: self.model_fields.as_deref(),
            schema: self.schema.as_ref().map(DeclaredFields::from_schema),
        };
        known_fields.check_model()?;

        check_limit("the number of indexes of a collection", self.indexes.len(), INDEXES_MAX)?;
        for (position, index) in self.indexes.iter().enumerate() {
            let used_by = format!("index {:?}", index.name);
            if self.indexes[..position].iter().any(|earlier| earlier.name == index.name) {
                return Err(Error::invalid(format!("{used_by} is declared twice")));
            }
            for path in index.validate().map_err(|error| error.with_context(&used_by))? {
                known_fields.check_field(&used_by, &path, FieldRequirement::Declared)?;
            }
        }

        for (setting, field, requirement) in [
            ("key_field", &settings.key_field, FieldRequirement::Declared),
            ("ended_field", &settings.ended_field, FieldRequirement::Allowed),
            ("time_field", &settings.time_field, FieldRequirement::Allowed),
        ] {
            // Earlier versions accepted every text as the key field.
            if let Some(Ok(path)) = field.as_deref().map(FieldPath::parse) {
                known_fields.check_field(setting, &path, requirement)?;
            }
        }
        Ok(())
    }
}

/// How strictly the field of an index or a setting is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldRequirement {
    /// The model or the schema must have the field, if there is a model.
    Declared,
    /// Other programs may write the field, so only a forbidden or misspelt name is refused.
    Allowed,
}

/// The fields that a declaration knows.
struct KnownFields<'a> {
    model: Option<&'a [String]>,
    schema: Option<DeclaredFields<'a>>,
}

impl KnownFields<'_> {
    fn look_up_in_schema(&self, path: &[&str]) -> Option<FieldLookup> {
        self.schema.as_ref().map(|schema| schema.look_up(path))
    }

    fn look_up_in_own_model(&self, path: &[&str]) -> Option<FieldLookup> {
        self.model.map(|model| look_up_in_model(model, path))
    }

    /// Refuses a field of the model that the schema forbids, or has under another spelling.
    fn check_model(&self) -> Result<()> {
        for field in self.model.unwrap_or_default() {
            let path: Vec<&str> = field.split('.').collect();
            let Some(FieldLookup::Unknown { is_forbidden, similar: similar_name }) =
                self.look_up_in_schema(&path)
            else {
                continue;
            };
            // The model can have both spellings on purpose.
            let is_in_model = |name: &String| {
                self.look_up_in_own_model(&Vec::from_iter(name.split('.')))
                    == Some(FieldLookup::Known)
            };
            let similar = similar_name.filter(|name| !is_in_model(name));
            if is_forbidden || similar.is_some() {
                return Err(unknown_field_error("the model", field, "the schema", similar));
            }
        }
        Ok(())
    }

    /// Refuses a field of an index or a setting that no document of the program can have.
    fn check_field(
        &self,
        used_by: &str,
        path: &FieldPath,
        requirement: FieldRequirement,
    ) -> Result<()> {
        let names: Vec<&str> = path.names().collect();
        let refuse = |missing_in, similar| {
            Err(unknown_field_error(used_by, &names.join("."), missing_in, similar))
        };
        match (self.look_up_in_own_model(&names), self.look_up_in_schema(&names)) {
            (_, Some(FieldLookup::Unknown { is_forbidden: true, similar })) => {
                refuse("the schema", similar)
            }
            (Some(FieldLookup::Known), _) | (_, Some(FieldLookup::Known)) => Ok(()),
            (Some(FieldLookup::Unknown { similar, .. }), _)
                if similar.is_some() || requirement == FieldRequirement::Declared =>
            {
                refuse("the model", similar)
            }
            (_, Some(FieldLookup::Unknown { similar: Some(similar), .. })) => {
                refuse("the schema", Some(similar))
            }
            _ => Ok(()),
        }
    }
}

fn unknown_field_error(
    used_by: &str,
    field: &str,
    missing_in: &str,
    similar: Option<String>,
) -> Error {
    let advice = match similar {
        Some(similar) => format!("did you mean {similar:?}?"),
        None => format!("use the name under which the field is stored, or add it to {missing_in}"),
    };
    Error::invalid(format!(
        "{used_by} names the field {field:?}, which {missing_in} lacks; {advice}"
    ))
}

/// Looks for the field with the names `path` among the dotted paths of a model.
fn look_up_in_model(model: &[String], path: &[&str]) -> FieldLookup {
    let mut candidates: Vec<Vec<&str>> = model.iter().map(|it| it.split('.').collect()).collect();
    // A dot in a name also separates two names, as in queries.
    let path: Vec<&str> = path.iter().flat_map(|name| name.split('.')).collect();
    for (depth, name) in path.iter().enumerate() {
        let siblings: Vec<&str> =
            candidates.iter().filter_map(|it| it.get(depth).copied()).collect();
        if siblings.is_empty() && depth > 0 {
            break;
        }
        if !siblings.contains(name) {
            let similar = siblings.into_iter().find(|sibling| is_similar_name(sibling, name));
            let similar = similar.map(|sibling| [&path[..depth], &[sibling]].concat().join("."));
            return FieldLookup::Unknown { is_forbidden: false, similar };
        }
        candidates.retain(|it| it.get(depth) == Some(name));
    }
    FieldLookup::Known
}

/// A deserializer without data. It only records the field names of the struct that is deserialized.
struct FieldNameCollector<'a>(&'a mut Option<Vec<String>>);

impl<'de> Deserializer<'de> for FieldNameCollector<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("there is no value"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = Some(fields.iter().map(|field| (*field).to_owned()).collect());
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;
    use crate::doc;
    use crate::document::Document;

    /// The error of a declaration with an index on `field`, or "accepted".
    fn check_declaration(model: Option<&[&str]>, schema: Option<Document>, field: &str) -> String {
        let mut options = CollectionOptions::new().index("i", &[field], IndexOptions::default());
        options.model_fields = model.map(|it| it.iter().map(|name| name.to_string()).collect());
        options.schema = schema.map(|schema| schema.to_object());
        let checked = options.check_field_names(&CollectionSettings::default());
        checked.map_or_else(|error| error.detail().to_owned(), |()| "accepted".to_owned())
    }

    #[test]
    fn an_index_must_name_a_field_of_the_model() {
        let model = Some(&["requestId", "payer.name", "payer.city", "extra"][..]);
        for field in
            ["-requestId", "payer", "payer.city", "extra.a.b", "$number(requestId)", "$actor"]
        {
            assert_eq!(check_declaration(model, None, field), "accepted", "{field}");
        }
        for (field, advice) in [
            ("request_id", "did you mean \"requestId\"?"),
            ("$words(payer.Name)", "did you mean \"payer.name\"?"),
            ("payer.zip", "add it to the model"),
            ("requestId,-extra", "add it to the model"),
        ] {
            let verdict = check_declaration(model, None, field);
            assert!(verdict.ends_with(advice), "{field}: {verdict}");
        }
    }

    #[test]
    fn an_open_schema_refuses_only_misspelt_names() {
        let schema = |is_open: bool| {
            Some(doc! {
                "properties": { "status": {}, "lines": { "items": { "$ref": "#/$defs/line" } } },
                "additionalProperties": is_open,
                "$defs": { "line": { "properties": { "price": {} }, "additionalProperties": false } },
            })
        };
        assert_eq!(check_declaration(None, schema(true), "other"), "accepted");
        assert_eq!(check_declaration(None, schema(false), "lines.price"), "accepted");
        assert!(
            check_declaration(None, schema(true), "stauts").ends_with("did you mean \"status\"?")
        );
        assert!(check_declaration(None, schema(false), "other").ends_with("add it to the schema"));
        assert!(
            check_declaration(None, schema(true), "lines.count").ends_with("add it to the schema")
        );
    }

    #[test]
    fn the_model_and_the_schema_must_spell_a_field_alike() {
        let schema = || Some(doc! { "properties": { "user_id": {} } });
        let verdict = |model: &[&str]| check_declaration(Some(model), schema(), "$actor");
        assert!(verdict(&["userId"]).starts_with("the model names the field \"userId\""));
        assert_eq!(verdict(&["userId", "user_id", "note"]), "accepted");
    }

    #[test]
    fn a_struct_has_the_names_that_serde_reads() {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        #[expect(dead_code, reason = "only the name is used")]
        struct Payment {
            request_id: String,
        }
        let options = CollectionOptions::new().model::<Payment>();
        assert_eq!(options.model_fields, Some(vec!["requestId".to_owned()]));
        assert_eq!(options.model::<crate::Object>().model_fields, None);
    }
}
