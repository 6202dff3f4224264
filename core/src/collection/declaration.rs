//! What a program declares about a collection besides its settings: the indexes, and the fields of its model.
//!
//! An index on a name that no document has is accepted by the engine and does nothing, so a unique index would let duplicates
//! in. A declaration has model, schema and indexes together, so their names can be checked against each other.

use schemars::JsonSchema;
use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use serde::{Deserialize, Serialize};

use crate::collection::index::{IndexDescriptor, IndexOptions};
use crate::collection::name::validate_name_of;
use crate::collection::{CollectionOptions, Settings};
use crate::error::{Error, Result, check_limit};
use crate::limits::INDEXES_MAX;
use crate::query::words::WordFields;
use crate::query::{FieldPath, IndexFields};
use crate::schema::similar::is_near;
use crate::schema::{DeclaredFields, Lookup};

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
    pub(crate) fn describes(&self, index: &IndexDescriptor) -> bool {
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
    pub(crate) fn check(&self) -> Result<Vec<FieldPath>> {
        validate_name_of("index", &self.name)?;
        let fields = IndexFields::parse(&self.fields)?;
        match fields.words() {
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
        let _ = T::deserialize(FieldNames(&mut fields));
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
    pub(crate) fn check_names(&self, settings: &Settings) -> Result<()> {
        if self.indexes.is_empty() && self.model_fields.is_none() {
            return Ok(());
        }
        let names = Names {
            model: self.model_fields.as_deref(),
            schema: self.schema.as_ref().map(DeclaredFields::of),
        };
        names.check_model()?;

        check_limit("the number of indexes of a collection", self.indexes.len(), INDEXES_MAX)?;
        for (position, index) in self.indexes.iter().enumerate() {
            let user = format!("index {:?}", index.name);
            if self.indexes[..position].iter().any(|earlier| earlier.name == index.name) {
                return Err(Error::invalid(format!("{user} is declared twice")));
            }
            for path in index.check().map_err(|error| error.within(&user))? {
                names.check(&user, &path, Need::Stored)?;
            }
        }

        for (setting, field, need) in [
            ("key_field", &settings.key_field, Need::Stored),
            ("ended_field", &settings.ended_field, Need::Possible),
            ("time_field", &settings.time_field, Need::Possible),
        ] {
            // Earlier versions accepted every text as the key field.
            if let Some(Ok(path)) = field.as_deref().map(FieldPath::parse) {
                names.check(setting, &path, need)?;
            }
        }
        Ok(())
    }
}

/// How strictly the field of an index or a setting is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The model or the schema must have the field, if there is a model.
    Stored,
    /// Other programs may write the field, so only a forbidden or misspelt name is refused.
    Possible,
}

/// The fields that a declaration knows.
struct Names<'a> {
    model: Option<&'a [String]>,
    schema: Option<DeclaredFields<'a>>,
}

impl Names<'_> {
    fn in_schema(&self, path: &[&str]) -> Option<Lookup> {
        self.schema.as_ref().map(|schema| schema.look_up(path))
    }

    fn in_model(&self, path: &[&str]) -> Option<Lookup> {
        self.model.map(|model| look_up(model, path))
    }

    /// Refuses a field of the model that the schema forbids, or has under another spelling.
    fn check_model(&self) -> Result<()> {
        for field in self.model.unwrap_or_default() {
            let path: Vec<&str> = field.split('.').collect();
            let Some(Lookup::Unknown { is_forbidden, similar }) = self.in_schema(&path) else {
                continue;
            };
            // The model can have both spellings on purpose.
            let is_own = |name: &String| {
                self.in_model(&Vec::from_iter(name.split('.'))) == Some(Lookup::Known)
            };
            let similar = similar.filter(|name| !is_own(name));
            if is_forbidden || similar.is_some() {
                return Err(unknown_field("the model", field, "the schema", similar));
            }
        }
        Ok(())
    }

    /// Refuses a field of an index or a setting that no document of the program can have.
    fn check(&self, user: &str, path: &FieldPath, need: Need) -> Result<()> {
        let names: Vec<&str> = path.names().collect();
        let refuse = |owner, similar| Err(unknown_field(user, &names.join("."), owner, similar));
        match (self.in_model(&names), self.in_schema(&names)) {
            (_, Some(Lookup::Unknown { is_forbidden: true, similar })) => {
                refuse("the schema", similar)
            }
            (Some(Lookup::Known), _) | (_, Some(Lookup::Known)) => Ok(()),
            (Some(Lookup::Unknown { similar, .. }), _)
                if similar.is_some() || need == Need::Stored =>
            {
                refuse("the model", similar)
            }
            (_, Some(Lookup::Unknown { similar: Some(similar), .. })) => {
                refuse("the schema", Some(similar))
            }
            _ => Ok(()),
        }
    }
}

fn unknown_field(user: &str, field: &str, owner: &str, similar: Option<String>) -> Error {
    let advice = match similar {
        Some(similar) => format!("did you mean {similar:?}?"),
        None => format!("use the name under which the field is stored, or add it to {owner}"),
    };
    Error::invalid(format!("{user} names the field {field:?}, which {owner} lacks; {advice}"))
}

/// Looks for the field with the names `path` among the dotted paths of a model.
fn look_up(model: &[String], path: &[&str]) -> Lookup {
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
            let similar = siblings.into_iter().find(|sibling| is_near(sibling, name));
            let similar = similar.map(|sibling| [&path[..depth], &[sibling]].concat().join("."));
            return Lookup::Unknown { is_forbidden: false, similar };
        }
        candidates.retain(|it| it.get(depth) == Some(name));
    }
    Lookup::Known
}

/// A deserializer without data. It only records the field names of the struct that is deserialized.
struct FieldNames<'a>(&'a mut Option<Vec<String>>);

impl<'de> Deserializer<'de> for FieldNames<'_> {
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

#[cfg(all(test, not(explored)))]
mod tests {
    use super::*;
    use crate::doc;
    use crate::document::Document;

    /// The error of a declaration with an index on `field`, or "accepted".
    fn verdict(model: Option<&[&str]>, schema: Option<Document>, field: &str) -> String {
        let mut options = CollectionOptions::new().index("i", &[field], IndexOptions::default());
        options.model_fields = model.map(|it| it.iter().map(|name| name.to_string()).collect());
        options.schema = schema.map(|schema| schema.to_object());
        let checked = options.check_names(&Settings::default());
        checked.map_or_else(|error| error.detail().to_owned(), |()| "accepted".to_owned())
    }

    #[test]
    fn an_index_must_name_a_field_of_the_model() {
        let model = Some(&["requestId", "payer.name", "payer.city", "extra"][..]);
        for field in
            ["-requestId", "payer", "payer.city", "extra.a.b", "$number(requestId)", "$actor"]
        {
            assert_eq!(verdict(model, None, field), "accepted", "{field}");
        }
        for (field, advice) in [
            ("request_id", "did you mean \"requestId\"?"),
            ("$words(payer.Name)", "did you mean \"payer.name\"?"),
            ("payer.zip", "add it to the model"),
            ("requestId,-extra", "add it to the model"),
        ] {
            let verdict = verdict(model, None, field);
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
        assert_eq!(verdict(None, schema(true), "other"), "accepted");
        assert_eq!(verdict(None, schema(false), "lines.price"), "accepted");
        assert!(verdict(None, schema(true), "stauts").ends_with("did you mean \"status\"?"));
        assert!(verdict(None, schema(false), "other").ends_with("add it to the schema"));
        assert!(verdict(None, schema(true), "lines.count").ends_with("add it to the schema"));
    }

    #[test]
    fn the_model_and_the_schema_must_spell_a_field_alike() {
        let schema = || Some(doc! { "properties": { "user_id": {} } });
        let verdict = |model: &[&str]| verdict(Some(model), schema(), "$actor");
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
