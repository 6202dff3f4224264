//! Reads all schemas in a source, keyword by keyword, and reports every fault. Invalid keywords are
//! then treated as absent, so that later passes do not report the same fault again. The depth of the
//! source is checked before, which bounds the recursion.

use std::collections::HashMap;
use std::sync::Arc;

use super::bound::{CountRange, NumberBound};
use super::data_subject::SUBJECT_KEYWORD;
use super::keyword;
use super::order::{self, SchemaNumber};
use super::pattern::{PatternCompiler, RegexPattern};
use super::subschema::{
    EnumValues, JsonPointer, PointerStep, SchemaLocation, Subschema, SubschemaId,
};
use super::type_set::TypeSet;
use super::violations::{DisplayValue, ViolationList};
use crate::document::{Object, Value};
use crate::sorting::ColdSort;

/// The subschemas of a source, the root first.
pub(super) struct Subschemas<'s> {
    pub(super) list: Vec<Subschema<'s>>,
    /// The subschema at each location, for resolving JSON pointers.
    pub(super) children: HashMap<SchemaLocation<'s>, SubschemaId>,
}

/// Reads `source`; the faults are added to `violations`.
pub(super) fn parse<'s>(
    source: &'s Object,
    is_new_schema: bool,
    violations: &mut ViolationList,
) -> Subschemas<'s> {
    let subschemas = Subschemas { list: vec![Subschema::default()], children: HashMap::new() };
    let mut parser = SchemaParser {
        subschemas,
        violations,
        is_new_schema,
        interned_names: HashMap::new(),
        patterns: PatternCompiler::new(),
    };
    parser.read(0, source);
    parser.subschemas
}

struct SchemaParser<'s, 'f> {
    subschemas: Subschemas<'s>,
    violations: &'f mut ViolationList,
    is_new_schema: bool,
    interned_names: HashMap<&'s str, Arc<str>>,
    patterns: PatternCompiler<'s>,
}

impl<'s> SchemaParser<'s, '_> {
    fn read(&mut self, id: SubschemaId, source: &'s Object) {
        // Store each keyword in the subschema `id`. An invalid value is recorded as a fault, and the
        // loop continues.
        for (word, value) in source.iter() {
            match word {
                "type" => self.types(id, value),
                "properties" => self.properties(id, value),
                "$defs" => drop(self.schema_map(id, "$defs", value)),
                "definitions" => drop(self.schema_map(id, "definitions", value)),
                "additionalProperties" => {
                    let location =
                        SchemaLocation::new(id, "additionalProperties", PointerStep::Single);
                    let additional = self.schema(location, value);
                    self.subschemas.list[id].additional = Some(additional);
                }
                "items" if matches!(value, Value::Array(_)) => {
                    let expected = "one schema for all items (an array is refused, as prefixItems)";
                    self.add_violation(id, word, expected, value);
                }
                "items" => {
                    self.subschemas.list[id].items = Some(
                        self.schema(SchemaLocation::new(id, "items", PointerStep::Single), value),
                    );
                }
                "prefixItems" => {
                    self.subschemas.list[id].prefix_items =
                        self.schema_array(id, "prefixItems", value)
                }
                "allOf" => self.subschemas.list[id].all_of = self.schema_array(id, "allOf", value),
                "anyOf" => self.subschemas.list[id].any_of = self.schema_array(id, "anyOf", value),
                "oneOf" => self.subschemas.list[id].one_of = self.schema_array(id, "oneOf", value),
                "not" => {
                    self.subschemas.list[id].not = Some(
                        self.schema(SchemaLocation::new(id, "not", PointerStep::Single), value),
                    );
                }
                "propertyNames" => {
                    let names = self.schema(
                        SchemaLocation::new(id, "propertyNames", PointerStep::Single),
                        value,
                    );
                    self.subschemas.list[id].property_names = Some(names);
                }
                "patternProperties" => self.pattern_properties(id, value),
                "minItems" | "maxItems" => {
                    let count = self.subschemas.list[id].item_count;
                    self.subschemas.list[id].item_count = self.count(id, word, value, count);
                }
                "minProperties" | "maxProperties" => {
                    let count = self.subschemas.list[id].field_count;
                    self.subschemas.list[id].field_count = self.count(id, word, value, count);
                }
                "uniqueItems" => match value {
                    Value::Bool(unique) => self.subschemas.list[id].unique_items = *unique,
                    _ => self.add_violation(id, word, "true or false", value),
                },
                "required" => self.required(id, value),
                "minLength" | "maxLength" => {
                    let count = self.subschemas.list[id].length;
                    self.subschemas.list[id].length = self.count(id, word, value, count);
                }
                "minimum" | "exclusiveMinimum" => {
                    let bound = self.bound(id, word, value);
                    let subschema = &mut self.subschemas.list[id];
                    subschema.minimum = NumberBound::stricter_minimum(subschema.minimum, bound);
                }
                "maximum" | "exclusiveMaximum" => {
                    let bound = self.bound(id, word, value);
                    let subschema = &mut self.subschemas.list[id];
                    subschema.maximum = NumberBound::stricter_maximum(subschema.maximum, bound);
                }
                "multipleOf" => match SchemaNumber::from_value(value) {
                    Some(unit) if unit.compare(SchemaNumber::Integer(0)).is_gt() => {
                        self.subschemas.list[id].multiple_of = Some(unit);
                    }
                    _ => self.add_violation(id, word, "a number greater than 0", value),
                },
                "pattern" => self.subschemas.list[id].pattern = self.pattern(id, "pattern", value),
                "const" => {
                    let only = EnumValues { rule: "const", values: [value.clone()].into() };
                    self.subschemas.list[id].enums.push(only);
                }
                "enum" => self.enum_values(id, value),
                "$ref" => self.subschemas.list[id].reference_text = self.text(id, word, value),
                "default" => self.subschemas.list[id].default = Some(Arc::new(value.clone())),
                SUBJECT_KEYWORD if self.is_new_schema && !matches!(value, Value::Bool(_)) => {
                    self.add_violation(id, SUBJECT_KEYWORD, "true or false, without quotes", value);
                }
                SUBJECT_KEYWORD => {
                    self.subschemas.list[id].is_subject = *value == Value::Bool(true)
                }
                _ => self.unknown_keyword(id, word, value),
            }
        }
        // The loop has read `type`, which `format` can change.
        if let Some(value) = source.get("format") {
            self.format(id, source.get("type"), value);
        }
    }

    fn types(&mut self, id: SubschemaId, value: &'s Value) {
        let Some(types) = parse_type(value) else {
            let expected = "null, boolean, integer, number, string, array, object, or an array of \
                            these, each once; binary and timestamp are words of format";
            return self.add_violation(id, "type", expected, value);
        };
        let subschema = &mut self.subschemas.list[id];
        subschema.types = types;
        subschema.declared_types = types;
        if types.intersects(TypeSet::STRING) {
            subschema.declared_types = types.or(TypeSet::BINARY).or(TypeSet::TIMESTAMP);
        }
    }

    /// Binary and timestamp replace the type string, or all types if `type` is absent.
    fn format(&mut self, id: SubschemaId, written_type: Option<&Value>, value: &'s Value) {
        let Some(word) = self.text(id, "format", value) else { return };
        let subschema = &mut self.subschemas.list[id];
        // Generators of schemas describe a time like this, because JSON has no other type for it.
        if word == "date-time" && subschema.types.intersects(TypeSet::STRING) {
            subschema.types = subschema.types.or(TypeSet::TIMESTAMP);
        }
        let Some(kind) = TypeSet::from_format(word) else { return };
        if !subschema.types.intersects(TypeSet::STRING) {
            let expected = "type string, or no type, with a format of binary or timestamp";
            let found = written_type.unwrap_or(value);
            return self.add_violation(id, "format", expected, found);
        }
        subschema.has_format = true;
        subschema.types = match written_type {
            Some(_) => subschema.types.without(TypeSet::STRING).or(kind),
            None => kind,
        };
    }

    fn properties(&mut self, id: SubschemaId, value: &'s Value) {
        let named = self.schema_map(id, "properties", value);
        let named = named
            .into_iter()
            .map(|(name, subschema)| (self.intern_name(name), subschema))
            .collect();
        self.subschemas.list[id].properties = named;
    }

    fn required(&mut self, id: SubschemaId, value: &'s Value) {
        let names = value.as_array().and_then(|names| names.iter().map(Value::as_str).collect());
        let names: Option<Vec<&'s str>> = names;
        let mut names = names.unwrap_or_else(|| {
            self.add_violation(id, "required", "an array of field names", value);
            Vec::new()
        });
        let count_before = names.len();
        names.cold_sort_by(|a, b| order::compare_names(a, b));
        names.dedup();
        if names.len() < count_before {
            self.add_violation(id, "required", "each field name once", value);
        }
        self.subschemas.list[id].required =
            names.into_iter().map(|name| self.intern_name(name)).collect();
    }

    fn enum_values(&mut self, id: SubschemaId, value: &Value) {
        let Some(values) = value.as_array().filter(|values| !values.is_empty()) else {
            return self.add_violation(id, "enum", "an array of at least one value", value);
        };
        let mut values = values.to_vec();
        values.cold_sort_by(order::compare);
        values.dedup_by(|a, b| order::compare(a, b).is_eq());
        self.subschemas.list[id].enums.push(EnumValues { rule: "enum", values: values.into() });
    }

    fn pattern_properties(&mut self, id: SubschemaId, value: &'s Value) {
        for (text, subschema) in self.schema_map(id, "patternProperties", value) {
            let pattern = self.compile_pattern(id, "patternProperties", text);
            self.subschemas.list[id]
                .pattern_properties
                .extend(pattern.map(|pattern| (pattern, subschema)));
        }
    }

    fn pattern(
        &mut self,
        id: SubschemaId,
        word: &str,
        value: &'s Value,
    ) -> Option<Arc<RegexPattern>> {
        let text = self.text(id, word, value)?;
        self.compile_pattern(id, word, text)
    }

    fn compile_pattern(
        &mut self,
        id: SubschemaId,
        word: &str,
        text: &'s str,
    ) -> Option<Arc<RegexPattern>> {
        match self.patterns.get_or_compile(text) {
            Ok(pattern) => Some(pattern),
            Err(reason) => {
                let expected = "a regular expression without look-around and back-references";
                self.violations.add(JsonPointer(&self.subschemas.list, id), word, expected, reason);
                None
            }
        }
    }

    fn length(&mut self, id: SubschemaId, word: &str, value: &Value, fallback: u64) -> u64 {
        // `2.0` is an integer, too (JSON Schema Core, section 4.2.3).
        let integer = value.as_i64().or_else(|| {
            let float = value.as_f64().filter(|float| float.fract() == 0.0)?;
            (float.abs() < 2_f64.powi(53)).then_some(float as i64)
        });
        let length = integer.and_then(|length| u64::try_from(length).ok());
        length.unwrap_or_else(|| {
            self.add_violation(id, word, "an integer of at least 0", value);
            fallback
        })
    }

    /// `count` with the bound that `word` gives.
    fn count(
        &mut self,
        id: SubschemaId,
        word: &str,
        value: &Value,
        count: CountRange,
    ) -> CountRange {
        match word.starts_with("min") {
            true => CountRange { min: self.length(id, word, value, 0), ..count },
            false => CountRange { max: self.length(id, word, value, u64::MAX), ..count },
        }
    }

    fn bound(&mut self, id: SubschemaId, word: &str, value: &Value) -> Option<NumberBound> {
        let number = SchemaNumber::from_value(value);
        if number.is_none() {
            self.add_violation(id, word, "a number", value);
        }
        number.map(|number| NumberBound { number, exclusive: word.starts_with("exclusive") })
    }

    fn text(&mut self, id: SubschemaId, word: &str, value: &'s Value) -> Option<&'s str> {
        let text = value.as_str();
        if text.is_none() {
            self.add_violation(id, word, "a string", value);
        }
        text
    }

    /// Reports unsupported keywords. Annotations are ignored.
    fn unknown_keyword(&mut self, id: SubschemaId, word: &str, value: &Value) {
        if word == "$id" && id != 0 {
            let expected = "$id only at the root, because $ref begins there";
            self.add_violation(id, word, expected, value);
        } else if let Some(advice) = keyword::refusal_advice(word, self.is_new_schema) {
            let advice = if advice.is_empty() { String::new() } else { format!(" ({advice})") };
            let expected = format!("one of the keywords {}", keyword::SUPPORTED_KEYWORDS);
            let found = format_args!("an unsupported keyword{advice}");
            self.violations.add(JsonPointer(&self.subschemas.list, id), word, expected, found);
        }
    }

    /// The schemas of a map from names to schemas; empty for any other value.
    fn schema_map(
        &mut self,
        id: SubschemaId,
        keyword: &'static str,
        value: &'s Value,
    ) -> Vec<(&'s str, SubschemaId)> {
        let Value::Object(map) = value else {
            self.add_violation(id, keyword, "an object that maps names to schemas", value);
            return Vec::new();
        };
        map.iter()
            .map(|(name, value)| {
                (
                    name,
                    self.schema(SchemaLocation::new(id, keyword, PointerStep::Name(name)), value),
                )
            })
            .collect()
    }

    /// The schemas of an array; empty for any other value.
    fn schema_array(
        &mut self,
        id: SubschemaId,
        keyword: &'static str,
        value: &'s Value,
    ) -> Vec<SubschemaId> {
        let Some(schemas) = value.as_array().filter(|schemas| !schemas.is_empty()) else {
            self.add_violation(id, keyword, "an array of at least one schema", value);
            return Vec::new();
        };
        let items = schemas.iter().enumerate();
        items
            .map(|(index, each)| {
                self.schema(SchemaLocation::new(id, keyword, PointerStep::Index(index)), each)
            })
            .collect()
    }

    fn schema(&mut self, location: SchemaLocation<'s>, value: &'s Value) -> SubschemaId {
        let id = self.subschemas.list.len();
        self.subschemas.list.push(Subschema { location: Some(location), ..Subschema::default() });
        self.subschemas.children.insert(location, id);
        match value {
            Value::Object(source) => self.read(id, source),
            Value::Bool(accepts) => self.subschemas.list[id].rejects_all = !accepts,
            _ => self.add_violation(
                id,
                location.keyword,
                "a schema: an object, true or false",
                value,
            ),
        }
        id
    }

    fn intern_name(&mut self, name: &'s str) -> Arc<str> {
        self.interned_names.entry(name).or_insert_with(|| name.into()).clone()
    }

    fn add_violation(&mut self, id: SubschemaId, rule: &str, expected: &str, found: &Value) {
        self.violations.add(
            JsonPointer(&self.subschemas.list, id),
            rule,
            expected,
            DisplayValue(found),
        );
    }
}

/// The types that a valid `type` admits.
fn parse_type(value: &Value) -> Option<TypeSet> {
    match value {
        Value::String(word) => TypeSet::from_type_name(word),
        Value::Array(words) if !words.is_empty() => {
            let mut seen: Vec<&str> = Vec::with_capacity(words.len().min(7));
            let mut types = TypeSet::NONE;
            for word in words {
                let word = word.as_str()?;
                if seen.contains(&word) {
                    return None;
                }
                types = types.or(TypeSet::from_type_name(word)?);
                seen.push(word);
            }
            Some(types)
        }
        _ => None,
    }
}
