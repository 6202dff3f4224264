//! Describes the fields of a collection from its newest records, and finds the text that a search has matched.

use std::collections::BTreeMap;

use blockdb::unstable::collections::{Coercion, FieldPath, Phrase, WORDS_OPERATOR};
use blockdb::unstable::supervision;
use blockdb::{Collection, Object, Result, Value};
use serde::Serialize;

use crate::spreadsheet::value_to_text;

/// The records and the bytes that are examined.
const SAMPLE_RECORDS_MAX: u64 = 10_000;
const SAMPLE_BYTES_MAX: usize = 16 << 20;
/// Documents that use values as names would otherwise give a list without an end.
const FIELDS_MAX: usize = 5000;
/// The characters before and after the beginning of a hit.
const CONTEXT_CHARS_BEFORE_AND_AFTER: (usize, usize) = (16, 200);

/// The fields of the newest records.
#[derive(Debug, Serialize)]
pub struct FieldStatsReport {
    /// The number of records that were examined.
    pub records: u64,
    /// Whether these are all records, and all of their fields are listed.
    pub complete: bool,
    /// The fields, ordered by their paths.
    pub fields: Vec<FieldStats>,
}

/// One field. An array is one value.
#[derive(Debug, Default, Serialize)]
pub struct FieldStats {
    /// The path for filters.
    pub path: String,
    /// The number of records in which it is not null.
    pub count: u64,
    /// The number of values of each type: `text`, `decimal` (text), `time`, `number`, `boolean`, `array` and `other`.
    pub types: BTreeMap<&'static str, u64>,
}

/// Examines the newest records of `collection`.
pub fn sample_field_stats(collection: &Collection) -> Result<FieldStatsReport> {
    let newest = collection.find(Object::new())?.all_revisions(true).sort("-$seq")?;
    let mut stats_by_path: BTreeMap<String, FieldStats> = BTreeMap::new();
    let mut record_count = 0;
    let mut bytes = 0;
    let mut is_complete = true;
    for record in newest.limit(SAMPLE_RECORDS_MAX + 1) {
        let document = record?.document;
        if record_count == SAMPLE_RECORDS_MAX || bytes > SAMPLE_BYTES_MAX {
            is_complete = false;
            break;
        }
        (record_count, bytes) = (record_count + 1, bytes + document.as_bytes().len());
        let _memory = supervision::charge_decoding(document.as_bytes())?;
        visit_flattened_fields(&document.try_to_object()?, &mut Vec::new(), &mut |names, value| {
            let path = FieldPath::from_names(names).to_string();
            if stats_by_path.len() == FIELDS_MAX && !stats_by_path.contains_key(&path) {
                is_complete = false;
                return;
            }
            let field = stats_by_path.entry(path).or_default();
            if !value.is_null() {
                field.count += 1;
                *field.types.entry(type_of(value)).or_default() += 1;
            }
        });
    }
    let field = |(path, field)| FieldStats { path, ..field };
    Ok(FieldStatsReport {
        records: record_count,
        complete: is_complete,
        fields: stats_by_path.into_iter().map(field).collect(),
    })
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::String(_) if !Coercion::Number.coerce(value).is_null() => "decimal",
        Value::String(_) if Coercion::Time.coerce(value).is_null() => "text",
        Value::String(_) | Value::Timestamp(_) => "time",
        Value::Int(_) | Value::Float(_) => "number",
        Value::Bool(_) => "boolean",
        Value::Array(_) => "array",
        _ => "other",
    }
}

/// Passes each value that is not an object with fields to `visitor`, with the names that lead to it.
pub fn visit_flattened_fields<'d>(
    object: &'d Object,
    names: &mut Vec<&'d str>,
    visitor: &mut impl FnMut(&[&str], &Value),
) {
    for (name, value) in object.iter() {
        names.push(name);
        match value {
            Value::Object(inner) if !inner.is_empty() => {
                visit_flattened_fields(inner, names, visitor)
            }
            _ => visitor(names, value),
        }
        names.pop();
    }
}

/// The phrases that the matches of a filter can have, each with the field in which it is searched.
#[derive(Debug, Default)]
pub struct SearchPhrases(Vec<(Option<String>, Phrase)>);

impl SearchPhrases {
    /// The operands of `$words` in `filter` that are not negated.
    pub fn from_filter(filter: &Object) -> SearchPhrases {
        let mut search_phrases = SearchPhrases::default();
        search_phrases.add(filter, None);
        // A word that can be anywhere is the more surprising hit.
        search_phrases.0.sort_by_key(|(field, _)| field.is_some());
        search_phrases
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
    pub fn first_match_in(&self, document: &Object) -> Option<(String, String)> {
        self.0.iter().find_map(|(field, phrase)| {
            let mut found = None;
            visit_flattened_fields(document, &mut Vec::new(), &mut |names, value| {
                let path = names.join(".");
                // A path can end at an object, or lead into an array.
                let is_related = |field: &String| {
                    field.split('.').zip(path.split('.')).all(|(own, other)| own == other)
                };
                if found.is_none()
                    && field.as_ref().is_none_or(is_related)
                    && phrase.matches_value(value)
                {
                    found = Some((path, snippet_around(phrase, &value_to_text(value))));
                }
            });
            found
        })
    }
}

fn snippet_around(phrase: &Phrase, text: &str) -> String {
    let (text, offset) = phrase.locate(text).unwrap_or((text.into(), 0));
    let start = text[..offset]
        .char_indices()
        .rev()
        .nth(CONTEXT_CHARS_BEFORE_AND_AFTER.0)
        .map_or(0, |(start, _)| start);
    let snippet = text[start..]
        .chars()
        .take(CONTEXT_CHARS_BEFORE_AND_AFTER.0 + CONTEXT_CHARS_BEFORE_AND_AFTER.1);
    (start > 0).then_some('…').into_iter().chain(snippet).collect()
}
