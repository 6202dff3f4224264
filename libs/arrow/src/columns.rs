//! The columns of a table: chosen by the caller, declared by the schema of a collection, or inferred from documents.

use blockdb::{Error, Record, Result};
use minicbor::Decoder;
use serde_json::Value;

use crate::column::Column;
use crate::kind::{DEPTH_MAX, FIELDS_MAX, Found, Kind, definite};
use crate::misfit::Misfit;
use crate::named::Named;

/// Columns for the attributes of a record. They come first.
pub(crate) const ATTRIBUTES: [&str; 6] =
    ["$key", "$seq", "$time", "$revision", "$actor", "$transaction"];
/// Maximum number of columns. Each one needs memory for every row, also if few records have the field.
const COLUMNS_MAX: usize = 10_000;
/// The types that a caller can choose.
const CHOICES: &str =
    "boolean, integer, float, string, binary, timestamp, json, or one of these with [] for arrays";

/// The columns of a table and their types.
///
/// ```
/// use blockdb_arrow::Columns;
///
/// assert!(Columns::chosen([("payload", "json"), ("tags", "string[]")]).is_ok());
/// assert!(Columns::chosen([("amount", "decimal")]).is_err());
/// ```
#[derive(Clone, Debug, Default)]
pub struct Columns {
    fields: Named<Typed>,
    /// Refuse irregular nested values instead of converting them to JSON text.
    is_strict: bool,
    /// Convert a field with values of different types to JSON text instead of refusing it.
    is_lenient: bool,
}

#[derive(Clone, Debug)]
struct Typed {
    kind: Kind,
    /// The caller has chosen the type, so documents do not change it.
    is_chosen: bool,
}

impl Columns {
    /// Columns with types that the caller has chosen. Other fields of the documents become columns, too.
    pub fn chosen<'a>(types: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Columns> {
        let mut fields = Named::default();
        for (name, word) in types {
            if ATTRIBUTES.contains(&name) {
                let detail = format!("the type of the column {name} cannot be chosen; remove it");
                return Err(Error::invalid(detail));
            }
            let kind = match word.strip_suffix("[]") {
                Some(items) => choice(items).map(|items| Kind::Array(Box::new(items))),
                None => choice(word),
            };
            let kind = kind.ok_or_else(|| {
                Error::invalid(format!("invalid type {word:?} of the field {name}: use {CHOICES}"))
            })?;
            let column = Typed { kind, is_chosen: true };
            match fields.place(name) {
                Some(place) => *fields.at(place) = column,
                None => {
                    fields.add(name, column);
                }
            }
        }
        Ok(Columns { fields, ..Columns::default() })
    }

    /// Adds the fields that a JSON Schema declares with a type. `selected` are the fields that the documents have, or
    /// nothing if they have all.
    pub fn declared(mut self, schema: &Value, selected: &[String]) -> Columns {
        for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
            let is_selected = selected.is_empty() || selected.contains(name);
            let is_new = self.fields.place(name).is_none() && !ATTRIBUTES.contains(&name.as_str());
            let kind = declared(schema, 1);
            if is_selected && is_new && !matches!(kind, Kind::Null) {
                self.fields.add(name, Typed { kind, is_chosen: false });
            }
        }
        self
    }

    /// Refuses nested values that do not fit into one column, instead of converting them to JSON text. This is for
    /// tables that are joined later.
    pub fn strict(self) -> Columns {
        Columns { is_strict: true, ..self }
    }

    /// Converts a field with values of different types to JSON text, instead of refusing it.
    pub fn lenient(self) -> Columns {
        Columns { is_lenient: true, ..self }
    }

    /// Adds a column for a field, also if no document has it. The documents determine its type.
    pub fn add(&mut self, name: &str) {
        if self.fields.place(name).is_none() && !ATTRIBUTES.contains(&name) {
            self.fields.add(name, Typed { kind: Kind::Null, is_chosen: false });
        }
    }

    /// Extends the columns so that the record fits.
    pub fn include(&mut self, record: &Record) -> Result<()> {
        let mut field = "";
        let included = self.include_fields(record.document.as_bytes(), &mut field);
        included.map_err(|misfit| misfit.into_error(&record.key, field))
    }

    /// `field` becomes the field that is being read.
    fn include_fields<'d>(
        &mut self,
        document: &'d [u8],
        field: &mut &'d str,
    ) -> std::result::Result<(), Misfit> {
        let mut decoder = Decoder::new(document);
        for _ in 0..definite(decoder.map()?)? {
            let name = decoder.str()?;
            *field = name;
            let place = match self.fields.place(name) {
                Some(place) => place,
                None if ATTRIBUTES.contains(&name) => {
                    return Err(Misfit::NoColumn(Found::next(&decoder)?.name()));
                }
                None if self.fields.len() >= COLUMNS_MAX => {
                    return Err(Misfit::TooMany(COLUMNS_MAX));
                }
                None => self.fields.add(name, Typed { kind: Kind::Null, is_chosen: false }),
            };
            let column = self.fields.at(place);
            if column.is_chosen {
                decoder.skip()?;
                continue;
            }
            let start = decoder.position();
            let included = column.kind.include(&mut decoder, 1);
            let becomes_json = match included {
                Err(Misfit::Irregular) => !self.is_strict,
                Err(Misfit::Type { .. } | Misfit::Inexact) => self.is_lenient,
                _ => false,
            };
            if becomes_json {
                column.kind = Kind::Json;
                decoder.set_position(start);
                decoder.skip()?;
            } else {
                included?;
            }
        }
        Ok(())
    }

    /// Ends the inference.
    pub(crate) fn settle(&mut self) {
        for column in self.fields.values_mut() {
            if !self.is_strict && !column.kind.has_fields() {
                column.kind = Kind::Json;
            }
            column.kind.sort();
        }
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = (&str, &Kind)> {
        self.fields.iter().map(|(name, column)| (name, &column.kind))
    }

    /// Empty columns for a batch.
    pub(crate) fn build(&self) -> Named<Column> {
        self.fields.map(|column| Column::new(&column.kind))
    }
}

fn choice(word: &str) -> Option<Kind> {
    Some(match word {
        "boolean" => Kind::Boolean,
        "integer" => Kind::Integer { fits_float: true },
        "float" => Kind::Float,
        "string" => Kind::String,
        "binary" => Kind::Binary,
        "timestamp" => Kind::Timestamp,
        "json" => Kind::Json,
        _ => return None,
    })
}

/// The type that a JSON Schema declares (docs/guides/schema.md), or `Null` if it allows several or depends on the
/// value.
fn declared(schema: &Value, depth: usize) -> Kind {
    if depth > DEPTH_MAX {
        return Kind::Null;
    }
    match schema["format"].as_str() {
        Some("binary") => return Kind::Binary,
        Some("timestamp") => return Kind::Timestamp,
        _ => {}
    }
    let types = match &schema["type"] {
        Value::Array(types) => types.as_slice(),
        one => std::slice::from_ref(one),
    };
    let mut types = types.iter().filter_map(Value::as_str).filter(|word| *word != "null");
    let (Some(word), None) = (types.next(), types.next()) else { return Kind::Null };
    match word {
        "boolean" => Kind::Boolean,
        "integer" => Kind::Integer { fits_float: true },
        "number" => Kind::Float,
        "string" => Kind::String,
        "array" => Kind::Array(Box::new(declared(&schema["items"], depth + 1))),
        "object" => {
            let mut fields = Named::default();
            let properties = schema["properties"].as_object().into_iter().flatten();
            for (name, schema) in properties.take(FIELDS_MAX) {
                fields.add(name, declared(schema, depth + 1));
            }
            Kind::Object(fields)
        }
        _ => Kind::Null,
    }
}
