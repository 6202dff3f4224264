//! Describes the fields of a collection from its newest records, and finds the text that a search has matched.

use std::collections::BTreeMap;

use blockdb::hosting::collections::{FieldPath, Phrase, Reading, WORDS_OPERATOR};
use blockdb::{Collection, Object, Result, Value};
use serde::Serialize;

use crate::spreadsheet::text;

/// The records and the bytes that are examined.
const RECORDS_MAX: u64 = 10_000;
const BYTES_MAX: usize = 16 << 20;
/// Documents that use values as names would otherwise give a list without an end.
const FIELDS_MAX: usize = 5000;
/// The characters before and after the beginning of a hit.
const CONTEXT_CHARS: (usize, usize) = (16, 200);

/// The fields of the newest records.
#[derive(Debug, Serialize)]
pub struct Fields {
    /// The number of records that were examined.
    pub records: u64,
    /// Whether these are all records, and all of their fields are listed.
    pub complete: bool,
    /// The fields, ordered by their paths.
    pub fields: Vec<Field>,
}

/// One field. An array is one value.
#[derive(Debug, Default, Serialize)]
pub struct Field {
    /// The path for filters.
    pub path: String,
    /// The number of records in which it is not null.
    pub count: u64,
    /// The number of values of each type: `text`, `decimal` (text), `time`, `number`, `boolean`, `array` and `other`.
    pub types: BTreeMap<&'static str, u64>,
}

/// Examines the newest records of `collection`.
pub fn describe(collection: &Collection) -> Result<Fields> {
    let newest = collection.find(Object::new())?.all_revisions(true).sort("-$seq")?;
    let mut found: BTreeMap<String, Field> = BTreeMap::new();
    let mut records = 0;
    let mut bytes = 0;
    let mut complete = true;
    for record in newest.limit(RECORDS_MAX + 1) {
        let document = record?.document;
        if records == RECORDS_MAX || bytes > BYTES_MAX {
            complete = false;
            break;
        }
        (records, bytes) = (records + 1, bytes + document.as_bytes().len());
        visit(&document.try_to_object()?, &mut Vec::new(), &mut |names, value| {
            let path = FieldPath::from_names(names).to_string();
            if found.len() == FIELDS_MAX && !found.contains_key(&path) {
                complete = false;
                return;
            }
            let field = found.entry(path).or_default();
            if !value.is_null() {
                field.count += 1;
                *field.types.entry(type_of(value)).or_default() += 1;
            }
        });
    }
    let field = |(path, field)| Field { path, ..field };
    Ok(Fields { records, complete, fields: found.into_iter().map(field).collect() })
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::String(_) if !Reading::Number.read(value).is_null() => "decimal",
        Value::String(_) if Reading::Time.read(value).is_null() => "text",
        Value::String(_) | Value::Timestamp(_) => "time",
        Value::Int(_) | Value::Float(_) => "number",
        Value::Bool(_) => "boolean",
        Value::Array(_) => "array",
        _ => "other",
    }
}

/// Passes each value that is not an object with fields to `take`, with the names that lead to it.
pub fn visit<'d>(
    object: &'d Object,
    names: &mut Vec<&'d str>,
    take: &mut impl FnMut(&[&str], &Value),
) {
    for (name, value) in object.iter() {
        names.push(name);
        match value {
            Value::Object(inner) if !inner.is_empty() => visit(inner, names, take),
            _ => take(names, value),
        }
        names.pop();
    }
}

/// The phrases that the matches of a filter can have, each with the field in which it is searched.
#[derive(Debug, Default)]
pub struct Hits(Vec<(Option<String>, Phrase)>);

impl Hits {
    /// The operands of `$words` in `filter` that are not negated.
    pub fn of(filter: &Object) -> Hits {
        let mut hits = Hits::default();
        hits.add(filter, None);
        // A word that can be anywhere is the more surprising hit.
        hits.0.sort_by_key(|(field, _)| field.is_some());
        hits
    }

    fn add(&mut self, filter: &Object, field: Option<&str>) {
        for (name, value) in filter.iter() {
            match (name, value) {
                (WORDS_OPERATOR, Value::String(search)) => {
                    let phrases = Phrase::parse_all(search).into_iter();
                    self.0.extend(phrases.map(|phrase| (field.map(str::to_owned), phrase)));
                }
                ("$and" | "$or", Value::Array(filters)) => {
                    filters.iter().filter_map(Value::as_object).for_each(|it| self.add(it, field));
                }
                (_, Value::Object(inner)) if !name.starts_with('$') => self.add(inner, Some(name)),
                _ => {}
            }
        }
    }

    /// The path of a value with a hit, and the text around the hit.
    pub fn first_in(&self, document: &Object) -> Option<(String, String)> {
        self.0.iter().find_map(|(field, phrase)| {
            let mut found = None;
            visit(document, &mut Vec::new(), &mut |names, value| {
                let path = names.join(".");
                // A path can end at an object, or lead into an array.
                let is_related = |field: &String| {
                    field.split('.').zip(path.split('.')).all(|(own, other)| own == other)
                };
                if found.is_none() && field.as_ref().is_none_or(is_related) && phrase.is_in(value) {
                    found = Some((path, around(phrase, &text(value))));
                }
            });
            found
        })
    }
}

fn around(phrase: &Phrase, text: &str) -> String {
    let (text, at) = phrase.locate(text).unwrap_or((text.into(), 0));
    let start = text[..at].char_indices().rev().nth(CONTEXT_CHARS.0).map_or(0, |(start, _)| start);
    let shown = text[start..].chars().take(CONTEXT_CHARS.0 + CONTEXT_CHARS.1);
    (start > 0).then_some('…').into_iter().chain(shown).collect()
}
