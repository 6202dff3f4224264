//! Reads all schemas in a source, keyword by keyword, and reports every fault. Invalid keywords are
//! then treated as absent, so that later passes do not report the same fault again. The depth of the
//! source is checked before, which bounds the recursion.

use std::collections::HashMap;
use std::sync::Arc;

use super::bound::{Bound, Count};
use super::findings::{Findings, Found};
use super::keyword;
use super::kinds::Kinds;
use super::order::{self, Number};
use super::part::{Choices, Part, PartId, Place, Pointer, Step};
use super::pattern::{Pattern, Patterns};
use super::subject::MARK;
use crate::document::{Object, Value};
use crate::sorting::ColdSort;

/// The subschemas of a source, the root first.
pub(super) struct Parts<'s> {
    pub(super) list: Vec<Part<'s>>,
    /// The subschema at each location, for resolving JSON pointers.
    pub(super) children: HashMap<Place<'s>, PartId>,
}

/// Reads `source`; the faults are added to `faults`.
pub(super) fn parse<'s>(source: &'s Object, is_new: bool, faults: &mut Findings) -> Parts<'s> {
    let parts = Parts { list: vec![Part::default()], children: HashMap::new() };
    let mut reader =
        Reader { parts, faults, is_new, names: HashMap::new(), patterns: Patterns::new() };
    reader.read(0, source);
    reader.parts
}

struct Reader<'s, 'f> {
    parts: Parts<'s>,
    faults: &'f mut Findings,
    is_new: bool,
    names: HashMap<&'s str, Arc<str>>,
    patterns: Patterns<'s>,
}

impl<'s> Reader<'s, '_> {
    fn read(&mut self, at: PartId, source: &'s Object) {
        // Store each keyword in the subschema `at`. An invalid value is recorded as a fault, and the
        // loop continues.
        for (word, value) in source.iter() {
            match word {
                "type" => self.types(at, value),
                "properties" => self.properties(at, value),
                "$defs" => drop(self.schemas(at, "$defs", value)),
                "definitions" => drop(self.schemas(at, "definitions", value)),
                "additionalProperties" => {
                    let place = Place::new(at, "additionalProperties", Step::Only);
                    let additional = self.schema(place, value);
                    self.parts.list[at].additional = Some(additional);
                }
                "items" if matches!(value, Value::Array(_)) => {
                    let expected = "one schema for all items (an array is refused, as prefixItems)";
                    self.fault(at, word, expected, value);
                }
                "items" => {
                    self.parts.list[at].items =
                        Some(self.schema(Place::new(at, "items", Step::Only), value));
                }
                "prefixItems" => self.parts.list[at].prefix = self.array(at, "prefixItems", value),
                "allOf" => self.parts.list[at].all_of = self.array(at, "allOf", value),
                "anyOf" => self.parts.list[at].any_of = self.array(at, "anyOf", value),
                "oneOf" => self.parts.list[at].one_of = self.array(at, "oneOf", value),
                "not" => {
                    self.parts.list[at].not =
                        Some(self.schema(Place::new(at, "not", Step::Only), value));
                }
                "propertyNames" => {
                    let names = self.schema(Place::new(at, "propertyNames", Step::Only), value);
                    self.parts.list[at].names = Some(names);
                }
                "patternProperties" => self.patterned(at, value),
                "minItems" | "maxItems" => {
                    let count = self.parts.list[at].item_count;
                    self.parts.list[at].item_count = self.count(at, word, value, count);
                }
                "minProperties" | "maxProperties" => {
                    let count = self.parts.list[at].field_count;
                    self.parts.list[at].field_count = self.count(at, word, value, count);
                }
                "uniqueItems" => match value {
                    Value::Bool(unique) => self.parts.list[at].unique = *unique,
                    _ => self.fault(at, word, "true or false", value),
                },
                "required" => self.required(at, value),
                "minLength" | "maxLength" => {
                    let count = self.parts.list[at].length;
                    self.parts.list[at].length = self.count(at, word, value, count);
                }
                "minimum" | "exclusiveMinimum" => {
                    let bound = self.bound(at, word, value);
                    let part = &mut self.parts.list[at];
                    part.minimum = Bound::higher(part.minimum, bound);
                }
                "maximum" | "exclusiveMaximum" => {
                    let bound = self.bound(at, word, value);
                    let part = &mut self.parts.list[at];
                    part.maximum = Bound::lower(part.maximum, bound);
                }
                "multipleOf" => match Number::of(value) {
                    Some(unit) if unit.compare(Number::Integer(0)).is_gt() => {
                        self.parts.list[at].multiple_of = Some(unit);
                    }
                    _ => self.fault(at, word, "a number greater than 0", value),
                },
                "pattern" => self.parts.list[at].pattern = self.pattern(at, "pattern", value),
                "const" => {
                    let only = Choices { rule: "const", values: [value.clone()].into() };
                    self.parts.list[at].choices.push(only);
                }
                "enum" => self.choices(at, value),
                "$ref" => self.parts.list[at].reference_text = self.text(at, word, value),
                "default" => self.parts.list[at].default = Some(Arc::new(value.clone())),
                MARK if self.is_new && !matches!(value, Value::Bool(_)) => {
                    self.fault(at, MARK, "true or false, without quotes", value);
                }
                MARK => self.parts.list[at].is_subject = *value == Value::Bool(true),
                _ => self.other(at, word, value),
            }
        }
        // The loop has read `type`, which `format` can change.
        if let Some(value) = source.get("format") {
            self.format(at, source.get("type"), value);
        }
    }

    fn types(&mut self, at: PartId, value: &'s Value) {
        let Some(kinds) = kinds_of_type(value) else {
            let expected = "null, boolean, integer, number, string, array, object, or an array of \
                            these, each once; binary and timestamp are words of format";
            return self.fault(at, "type", expected, value);
        };
        let part = &mut self.parts.list[at];
        part.kinds = kinds;
        part.typed = kinds;
        if kinds.meets(Kinds::STRING) {
            part.typed = kinds.or(Kinds::BINARY).or(Kinds::TIMESTAMP);
        }
    }

    /// Binary and timestamp replace the type string, or all types if `type` is absent.
    fn format(&mut self, at: PartId, written_type: Option<&Value>, value: &'s Value) {
        let Some(word) = self.text(at, "format", value) else { return };
        let part = &mut self.parts.list[at];
        // Generators of schemas describe a time like this, because JSON has no other type for it.
        if word == "date-time" && part.kinds.meets(Kinds::STRING) {
            part.kinds = part.kinds.or(Kinds::TIMESTAMP);
        }
        let Some(kind) = Kinds::of_format(word) else { return };
        if !part.kinds.meets(Kinds::STRING) {
            let expected = "type string, or no type, with a format of binary or timestamp";
            let found = written_type.unwrap_or(value);
            return self.fault(at, "format", expected, found);
        }
        part.formatted = true;
        part.kinds = match written_type {
            Some(_) => part.kinds.without(Kinds::STRING).or(kind),
            None => kind,
        };
    }

    fn properties(&mut self, at: PartId, value: &'s Value) {
        let named = self.schemas(at, "properties", value);
        let named = named.into_iter().map(|(name, part)| (self.name(name), part)).collect();
        self.parts.list[at].properties = named;
    }

    fn required(&mut self, at: PartId, value: &'s Value) {
        let names = value.as_array().and_then(|names| names.iter().map(Value::as_str).collect());
        let names: Option<Vec<&'s str>> = names;
        let mut names = names.unwrap_or_else(|| {
            self.fault(at, "required", "an array of field names", value);
            Vec::new()
        });
        let written = names.len();
        names.cold_sort_by(|a, b| order::compare_names(a, b));
        names.dedup();
        if names.len() < written {
            self.fault(at, "required", "each field name once", value);
        }
        self.parts.list[at].required = names.into_iter().map(|name| self.name(name)).collect();
    }

    fn choices(&mut self, at: PartId, value: &Value) {
        let Some(values) = value.as_array().filter(|values| !values.is_empty()) else {
            return self.fault(at, "enum", "an array of at least one value", value);
        };
        let mut values = values.to_vec();
        values.cold_sort_by(order::compare);
        values.dedup_by(|a, b| order::compare(a, b).is_eq());
        self.parts.list[at].choices.push(Choices { rule: "enum", values: values.into() });
    }

    fn patterned(&mut self, at: PartId, value: &'s Value) {
        for (text, part) in self.schemas(at, "patternProperties", value) {
            let pattern = self.compiled(at, "patternProperties", text);
            self.parts.list[at].patterned.extend(pattern.map(|pattern| (pattern, part)));
        }
    }

    fn pattern(&mut self, at: PartId, word: &str, value: &'s Value) -> Option<Arc<Pattern>> {
        let text = self.text(at, word, value)?;
        self.compiled(at, word, text)
    }

    fn compiled(&mut self, at: PartId, word: &str, text: &'s str) -> Option<Arc<Pattern>> {
        match self.patterns.get(text) {
            Ok(pattern) => Some(pattern),
            Err(reason) => {
                let expected = "a regular expression without look-around and back-references";
                self.faults.add(Pointer(&self.parts.list, at), word, expected, reason);
                None
            }
        }
    }

    fn length(&mut self, at: PartId, word: &str, value: &Value, absent: u64) -> u64 {
        // `2.0` is an integer, too (JSON Schema Core, section 4.2.3).
        let whole = value.as_i64().or_else(|| {
            let float = value.as_f64().filter(|float| float.fract() == 0.0)?;
            (float.abs() < 2_f64.powi(53)).then_some(float as i64)
        });
        let length = whole.and_then(|length| u64::try_from(length).ok());
        length.unwrap_or_else(|| {
            self.fault(at, word, "an integer of at least 0", value);
            absent
        })
    }

    /// `count` with the bound that `word` gives.
    fn count(&mut self, at: PartId, word: &str, value: &Value, count: Count) -> Count {
        match word.starts_with("min") {
            true => Count { min: self.length(at, word, value, 0), ..count },
            false => Count { max: self.length(at, word, value, u64::MAX), ..count },
        }
    }

    fn bound(&mut self, at: PartId, word: &str, value: &Value) -> Option<Bound> {
        let number = Number::of(value);
        if number.is_none() {
            self.fault(at, word, "a number", value);
        }
        number.map(|number| Bound { number, exclusive: word.starts_with("exclusive") })
    }

    fn text(&mut self, at: PartId, word: &str, value: &'s Value) -> Option<&'s str> {
        let text = value.as_str();
        if text.is_none() {
            self.fault(at, word, "a string", value);
        }
        text
    }

    /// Reports unsupported keywords. Annotations are ignored.
    fn other(&mut self, at: PartId, word: &str, value: &Value) {
        if word == "$id" && at != 0 {
            let expected = "$id only at the root, because $ref begins there";
            self.fault(at, word, expected, value);
        } else if let Some(advice) = keyword::refused(word, self.is_new) {
            let advice = if advice.is_empty() { String::new() } else { format!(" ({advice})") };
            let expected = format!("one of the keywords {}", keyword::SUBSET);
            let found = format_args!("an unsupported keyword{advice}");
            self.faults.add(Pointer(&self.parts.list, at), word, expected, found);
        }
    }

    /// The schemas of a map from names to schemas; empty for any other value.
    fn schemas(
        &mut self,
        at: PartId,
        keyword: &'static str,
        value: &'s Value,
    ) -> Vec<(&'s str, PartId)> {
        let Value::Object(map) = value else {
            self.fault(at, keyword, "an object that maps names to schemas", value);
            return Vec::new();
        };
        map.iter()
            .map(|(name, value)| {
                (name, self.schema(Place::new(at, keyword, Step::Name(name)), value))
            })
            .collect()
    }

    /// The schemas of an array; empty for any other value.
    fn array(&mut self, at: PartId, keyword: &'static str, value: &'s Value) -> Vec<PartId> {
        let Some(schemas) = value.as_array().filter(|schemas| !schemas.is_empty()) else {
            self.fault(at, keyword, "an array of at least one schema", value);
            return Vec::new();
        };
        let places = schemas.iter().enumerate();
        places
            .map(|(index, each)| self.schema(Place::new(at, keyword, Step::Index(index)), each))
            .collect()
    }

    fn schema(&mut self, place: Place<'s>, value: &'s Value) -> PartId {
        let at = self.parts.list.len();
        self.parts.list.push(Part { place: Some(place), ..Part::default() });
        self.parts.children.insert(place, at);
        match value {
            Value::Object(source) => self.read(at, source),
            Value::Bool(accepts) => self.parts.list[at].never = !accepts,
            _ => self.fault(at, place.keyword, "a schema: an object, true or false", value),
        }
        at
    }

    fn name(&mut self, name: &'s str) -> Arc<str> {
        self.names.entry(name).or_insert_with(|| name.into()).clone()
    }

    fn fault(&mut self, at: PartId, rule: &str, expected: &str, found: &Value) {
        self.faults.add(Pointer(&self.parts.list, at), rule, expected, Found(found));
    }
}

/// The types that a valid `type` admits.
fn kinds_of_type(value: &Value) -> Option<Kinds> {
    match value {
        Value::String(word) => Kinds::of_type(word),
        Value::Array(words) if !words.is_empty() => {
            let mut seen: Vec<&str> = Vec::with_capacity(words.len().min(7));
            let mut kinds = Kinds::NONE;
            for word in words {
                let word = word.as_str()?;
                if seen.contains(&word) {
                    return None;
                }
                kinds = kinds.or(Kinds::of_type(word)?);
                seen.push(word);
            }
            Some(kinds)
        }
        _ => None,
    }
}
