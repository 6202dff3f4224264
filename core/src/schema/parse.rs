//! Reads all schemas in a source, keyword by keyword, and reports every fault. Invalid keywords are
//! then treated as absent, so that later passes do not report the same fault again. The depth of the
//! source is checked before, which bounds the recursion.

use std::collections::HashMap;
use std::sync::Arc;

use super::data_subject::SUBJECT_KEYWORD;
use super::keyword;
use super::numeric_bounds::{CountRange, NumberBound};
use super::pattern::{PatternCompiler, RegexPattern, advice_on_generated_pattern};
use super::subschema::{
    EnumValues, JsonPointer, PointerStep, SchemaLocation, Subschema, SubschemaId,
};
use super::type_set::TypeSet;
use super::value_order::{self, SchemaNumber};
use super::violations::{DisplayValue, ViolationList};
use crate::document::{Object, Value};
use crate::sorting::SizeOptimizedSort;

/// The subschemas of a source, the root first.
pub(super) struct Subschemas<'s> {
    pub(super) list: Vec<Subschema<'s>>,
    /// The subschema at each location, for resolving JSON pointers.
    pub(super) ids_by_location: HashMap<SchemaLocation<'s>, SubschemaId>,
}

/// Reads `source`; the faults are added to `violations`.
pub(super) fn parse<'s>(
    source: &'s Object,
    // A new schema is checked more strictly than a stored one, which an earlier version may have accepted.
    is_new_schema: bool,
    violations: &mut ViolationList,
) -> Subschemas<'s> {
    let subschemas =
        Subschemas { list: vec![Subschema::default()], ids_by_location: HashMap::new() };
    let mut parser = SchemaParser {
        subschemas,
        violations,
        is_new_schema,
        interned_names: HashMap::new(),
        patterns: PatternCompiler::new(),
    };
    parser.parse_keywords(0, source);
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
    fn parse_keywords(&mut self, id: SubschemaId, source: &'s Object) {
        // Store each keyword in the subschema `id`. An invalid value is recorded as a fault, and the
        // loop continues.
        for (keyword, value) in source.iter() {
            match keyword {
                "type" => self.parse_type_keyword(id, value),
                "properties" => self.parse_properties(id, value),
                "$defs" => drop(self.parse_schema_map(id, "$defs", value)),
                "definitions" => drop(self.parse_schema_map(id, "definitions", value)),
                "additionalProperties" => {
                    let location =
                        SchemaLocation::new(id, "additionalProperties", PointerStep::SingleSchema);
                    let additional = self.parse_subschema(location, value);
                    self.subschemas.list[id].additional_properties = Some(additional);
                }
                "items" if matches!(value, Value::Array(_)) => {
                    let expected = "one schema for all items (an array is refused, as prefixItems)";
                    self.add_violation(id, keyword, expected, value);
                }
                "items" => {
                    self.subschemas.list[id].items = Some(self.parse_subschema(
                        SchemaLocation::new(id, "items", PointerStep::SingleSchema),
                        value,
                    ));
                }
                "prefixItems" => {
                    self.subschemas.list[id].prefix_items =
                        self.parse_schema_array(id, "prefixItems", value)
                }
                "allOf" => {
                    self.subschemas.list[id].all_of = self.parse_schema_array(id, "allOf", value)
                }
                "anyOf" => {
                    self.subschemas.list[id].any_of = self.parse_schema_array(id, "anyOf", value)
                }
                "oneOf" => {
                    self.subschemas.list[id].one_of = self.parse_schema_array(id, "oneOf", value)
                }
                "not" => {
                    self.subschemas.list[id].not = Some(self.parse_subschema(
                        SchemaLocation::new(id, "not", PointerStep::SingleSchema),
                        value,
                    ));
                }
                "propertyNames" => {
                    let names = self.parse_subschema(
                        SchemaLocation::new(id, "propertyNames", PointerStep::SingleSchema),
                        value,
                    );
                    self.subschemas.list[id].property_names = Some(names);
                }
                "patternProperties" => self.parse_pattern_properties(id, value),
                "minItems" | "maxItems" => {
                    let range = self.subschemas.list[id].item_count;
                    self.subschemas.list[id].item_count =
                        self.parse_count_bound(id, keyword, value, range);
                }
                "minProperties" | "maxProperties" => {
                    let range = self.subschemas.list[id].field_count;
                    self.subschemas.list[id].field_count =
                        self.parse_count_bound(id, keyword, value, range);
                }
                "uniqueItems" => match value {
                    Value::Bool(unique) => self.subschemas.list[id].unique_items = *unique,
                    _ => self.add_violation(id, keyword, "true or false", value),
                },
                "required" => self.parse_required(id, value),
                "minLength" | "maxLength" => {
                    let range = self.subschemas.list[id].length;
                    self.subschemas.list[id].length =
                        self.parse_count_bound(id, keyword, value, range);
                }
                "minimum" | "exclusiveMinimum" => {
                    let bound = self.parse_number_bound(id, keyword, value);
                    let subschema = &mut self.subschemas.list[id];
                    subschema.minimum = NumberBound::stricter_minimum(subschema.minimum, bound);
                }
                "maximum" | "exclusiveMaximum" => {
                    let bound = self.parse_number_bound(id, keyword, value);
                    let subschema = &mut self.subschemas.list[id];
                    subschema.maximum = NumberBound::stricter_maximum(subschema.maximum, bound);
                }
                "multipleOf" => match SchemaNumber::from_value(value) {
                    Some(divisor) if divisor.compare(SchemaNumber::Integer(0)).is_gt() => {
                        self.subschemas.list[id].multiple_of = Some(divisor);
                    }
                    _ => self.add_violation(id, keyword, "a number greater than 0", value),
                },
                "pattern" => {
                    self.subschemas.list[id].pattern = self.parse_pattern(id, "pattern", value)
                }
                "const" => {
                    let const_value =
                        EnumValues { keyword: "const", values: [value.clone()].into() };
                    self.subschemas.list[id].enums.push(const_value);
                }
                "enum" => self.parse_enum(id, value),
                "$ref" => {
                    self.subschemas.list[id].reference_text = self.parse_string(id, keyword, value)
                }
                "default" => self.subschemas.list[id].default = Some(Arc::new(value.clone())),
                SUBJECT_KEYWORD if self.is_new_schema && !matches!(value, Value::Bool(_)) => {
                    self.add_violation(id, SUBJECT_KEYWORD, "true or false, without quotes", value);
                }
                SUBJECT_KEYWORD => {
                    self.subschemas.list[id].is_data_subject = *value == Value::Bool(true)
                }
                _ => self.check_unknown_keyword(id, keyword, value),
            }
        }
        // The loop has read `type`, which `parse_format` can change.
        if let Some(value) = source.get("format") {
            self.parse_format(id, source.get("type"), value);
        }
    }

    fn parse_type_keyword(&mut self, id: SubschemaId, value: &'s Value) {
        let Some(types) = parse_type(value) else {
            let expected = "null, boolean, integer, number, string, array, object, or an array of \
                            these, each once; binary and timestamp are words of format";
            return self.add_violation(id, "type", expected, value);
        };
        let subschema = &mut self.subschemas.list[id];
        subschema.types = types;
        subschema.types_before_format = types;
        if types.intersects(TypeSet::STRING) {
            subschema.types_before_format = types.union(TypeSet::BINARY).union(TypeSet::TIMESTAMP);
        }
    }

    /// Binary and timestamp replace the type string, or all types if `type` is absent.
    fn parse_format(&mut self, id: SubschemaId, written_type: Option<&Value>, value: &'s Value) {
        let Some(format_name) = self.parse_string(id, "format", value) else { return };
        let subschema = &mut self.subschemas.list[id];
        // Generators of schemas describe a time like this, because JSON has no other type for it.
        if format_name == "date-time" && subschema.types.intersects(TypeSet::STRING) {
            subschema.types = subschema.types.union(TypeSet::TIMESTAMP);
        }
        let Some(format_type) = TypeSet::from_format(format_name) else { return };
        if !subschema.types.intersects(TypeSet::STRING) {
            let expected = "type string, or no type, with a format of binary or timestamp";
            let found = written_type.unwrap_or(value);
            return self.add_violation(id, "format", expected, found);
        }
        subschema.has_type_format = true;
        subschema.types = match written_type {
            Some(_) => subschema.types.without(TypeSet::STRING).union(format_type),
            None => format_type,
        };
    }

    fn parse_properties(&mut self, id: SubschemaId, value: &'s Value) {
        let named = self.parse_schema_map(id, "properties", value);
        let named = named
            .into_iter()
            .map(|(name, subschema)| (self.intern_name(name), subschema))
            .collect();
        self.subschemas.list[id].properties = named;
    }

    fn parse_required(&mut self, id: SubschemaId, value: &'s Value) {
        let names = value.as_array().and_then(|names| names.iter().map(Value::as_str).collect());
        let names: Option<Vec<&'s str>> = names;
        let mut names = names.unwrap_or_else(|| {
            self.add_violation(id, "required", "an array of field names", value);
            Vec::new()
        });
        let count_before = names.len();
        names.size_optimized_sort_by(|a, b| value_order::compare_names(a, b));
        names.dedup();
        if names.len() < count_before {
            self.add_violation(id, "required", "each field name once", value);
        }
        self.subschemas.list[id].required =
            names.into_iter().map(|name| self.intern_name(name)).collect();
    }

    fn parse_enum(&mut self, id: SubschemaId, value: &Value) {
        let Some(values) = value.as_array().filter(|values| !values.is_empty()) else {
            return self.add_violation(id, "enum", "an array of at least one value", value);
        };
        let mut values = values.to_vec();
        values.size_optimized_sort_by(value_order::compare);
        values.dedup_by(|a, b| value_order::compare(a, b).is_eq());
        self.subschemas.list[id].enums.push(EnumValues { keyword: "enum", values: values.into() });
    }

    fn parse_pattern_properties(&mut self, id: SubschemaId, value: &'s Value) {
        for (text, subschema) in self.parse_schema_map(id, "patternProperties", value) {
            let pattern = self.compile_pattern(id, "patternProperties", text);
            self.subschemas.list[id]
                .pattern_properties
                .extend(pattern.map(|pattern| (pattern, subschema)));
        }
    }

    fn parse_pattern(
        &mut self,
        id: SubschemaId,
        keyword: &str,
        value: &'s Value,
    ) -> Option<Arc<RegexPattern>> {
        let text = self.parse_string(id, keyword, value)?;
        self.compile_pattern(id, keyword, text)
    }

    fn compile_pattern(
        &mut self,
        id: SubschemaId,
        keyword: &str,
        text: &'s str,
    ) -> Option<Arc<RegexPattern>> {
        match self.patterns.get_or_compile(text) {
            Ok(pattern) => Some(pattern),
            Err(reason) => {
                let expected = "a regular expression without look-around and back-references";
                self.violations.add(
                    JsonPointer(&self.subschemas.list, id),
                    keyword,
                    expected,
                    reason,
                );
                if let Some(advice) = advice_on_generated_pattern(text) {
                    self.violations.advise(advice);
                }
                None
            }
        }
    }

    fn parse_count(&mut self, id: SubschemaId, keyword: &str, value: &Value, fallback: u64) -> u64 {
        // `2.0` is an integer, too (JSON Schema Core, section 4.2.3).
        let integer = value.as_i64().or_else(|| {
            let float = value.as_f64().filter(|float| float.fract() == 0.0)?;
            (float.abs() < 2_f64.powi(53)).then_some(float as i64)
        });
        let length = integer.and_then(|length| u64::try_from(length).ok());
        length.unwrap_or_else(|| {
            self.add_violation(id, keyword, "an integer of at least 0", value);
            fallback
        })
    }

    /// Returns `range` with the bound that the keyword `keyword` gives.
    fn parse_count_bound(
        &mut self,
        id: SubschemaId,
        keyword: &str,
        value: &Value,
        range: CountRange,
    ) -> CountRange {
        match keyword.starts_with("min") {
            true => CountRange { min: self.parse_count(id, keyword, value, 0), ..range },
            false => CountRange { max: self.parse_count(id, keyword, value, u64::MAX), ..range },
        }
    }

    fn parse_number_bound(
        &mut self,
        id: SubschemaId,
        keyword: &str,
        value: &Value,
    ) -> Option<NumberBound> {
        let number = SchemaNumber::from_value(value);
        if number.is_none() {
            self.add_violation(id, keyword, "a number", value);
        }
        number.map(|number| NumberBound { number, is_exclusive: keyword.starts_with("exclusive") })
    }

    fn parse_string(
        &mut self,
        id: SubschemaId,
        keyword: &str,
        value: &'s Value,
    ) -> Option<&'s str> {
        let text = value.as_str();
        if text.is_none() {
            self.add_violation(id, keyword, "a string", value);
        }
        text
    }

    /// Reports unsupported keywords. Annotations are ignored.
    fn check_unknown_keyword(&mut self, id: SubschemaId, keyword: &str, value: &Value) {
        if keyword == "$id" && id != 0 {
            let expected = "$id only at the root, because $ref begins there";
            self.add_violation(id, keyword, expected, value);
        } else if let Some(advice) = keyword::refusal_advice(keyword, self.is_new_schema) {
            let advice = if advice.is_empty() { String::new() } else { format!(" ({advice})") };
            let expected = format!("one of the keywords {}", keyword::SUPPORTED_KEYWORDS);
            let found = format_args!("an unsupported keyword{advice}");
            self.violations.add(JsonPointer(&self.subschemas.list, id), keyword, expected, found);
        }
    }

    /// The schemas of a map from names to schemas; empty for any other value.
    fn parse_schema_map(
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
                    self.parse_subschema(
                        SchemaLocation::new(id, keyword, PointerStep::Name(name)),
                        value,
                    ),
                )
            })
            .collect()
    }

    /// The schemas of an array; empty for any other value.
    fn parse_schema_array(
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
            .map(|(index, item)| {
                self.parse_subschema(
                    SchemaLocation::new(id, keyword, PointerStep::Index(index)),
                    item,
                )
            })
            .collect()
    }

    fn parse_subschema(&mut self, location: SchemaLocation<'s>, value: &'s Value) -> SubschemaId {
        let id = self.subschemas.list.len();
        self.subschemas.list.push(Subschema { location: Some(location), ..Subschema::default() });
        self.subschemas.ids_by_location.insert(location, id);
        match value {
            Value::Object(source) => self.parse_keywords(id, source),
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
        Value::String(type_name) => TypeSet::from_type_name(type_name),
        Value::Array(type_names) if !type_names.is_empty() => {
            let mut seen: Vec<&str> = Vec::with_capacity(type_names.len().min(7));
            let mut types = TypeSet::NONE;
            for type_name in type_names {
                let type_name = type_name.as_str()?;
                if seen.contains(&type_name) {
                    return None;
                }
                types = types.union(TypeSet::from_type_name(type_name)?);
                seen.push(type_name);
            }
            Some(types)
        }
        _ => None,
    }
}
