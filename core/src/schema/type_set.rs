//! A set of the nine value types, and their names in `type`. JSON Schema has fewer types: BlockDB
//! distinguishes integers from floats and adds binary and timestamp.

use std::fmt;

use crate::document::Value;

/// A set of value types. The default contains all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TypeSet(u16);

impl Default for TypeSet {
    fn default() -> Self {
        TypeSet::ALL
    }
}

impl TypeSet {
    pub(super) const NONE: TypeSet = TypeSet(0);
    pub(super) const NULL: TypeSet = TypeSet(1);
    pub(super) const BOOLEAN: TypeSet = TypeSet(1 << 1);
    pub(super) const INTEGER: TypeSet = TypeSet(1 << 2);
    pub(super) const FLOAT: TypeSet = TypeSet(1 << 3);
    pub(super) const NUMBER: TypeSet = TypeSet::INTEGER.union(TypeSet::FLOAT);
    pub(super) const STRING: TypeSet = TypeSet(1 << 4);
    pub(super) const BINARY: TypeSet = TypeSet(1 << 5);
    pub(super) const TIMESTAMP: TypeSet = TypeSet(1 << 6);
    pub(super) const ARRAY: TypeSet = TypeSet(1 << 7);
    pub(super) const OBJECT: TypeSet = TypeSet(1 << 8);
    pub(super) const ALL: TypeSet = TypeSet((1 << 9) - 1);

    /// The type of a value.
    pub(super) fn from_value(value: &Value) -> TypeSet {
        match value {
            Value::Null => TypeSet::NULL,
            Value::Bool(_) => TypeSet::BOOLEAN,
            Value::Int(_) => TypeSet::INTEGER,
            Value::Float(_) => TypeSet::FLOAT,
            Value::String(_) => TypeSet::STRING,
            Value::Binary(_) => TypeSet::BINARY,
            Value::Timestamp(_) => TypeSet::TIMESTAMP,
            Value::Array(_) => TypeSet::ARRAY,
            Value::Object(_) => TypeSet::OBJECT,
        }
    }

    /// The types that a keyword of `type` accepts without a `format`.
    pub(super) fn from_type_name(type_name: &str) -> Option<TypeSet> {
        Some(match type_name {
            "null" => TypeSet::NULL,
            "boolean" => TypeSet::BOOLEAN,
            "integer" => TypeSet::INTEGER,
            "number" => TypeSet::NUMBER,
            "string" => TypeSet::STRING,
            "array" => TypeSet::ARRAY,
            "object" => TypeSet::OBJECT,
            _ => return None,
        })
    }

    /// The type that a `format` denotes; `None` for formats that are annotations.
    pub(super) fn from_format(format_name: &str) -> Option<TypeSet> {
        match format_name {
            "binary" => Some(TypeSet::BINARY),
            "timestamp" => Some(TypeSet::TIMESTAMP),
            _ => None,
        }
    }

    pub(super) const fn union(self, other: TypeSet) -> TypeSet {
        TypeSet(self.0 | other.0)
    }

    pub(super) const fn intersection(self, other: TypeSet) -> TypeSet {
        TypeSet(self.0 & other.0)
    }

    pub(super) const fn without(self, other: TypeSet) -> TypeSet {
        TypeSet(self.0 & !other.0)
    }

    /// Whether the sets have a common type.
    pub(super) const fn intersects(self, other: TypeSet) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for TypeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_both_number_types = self.intersection(TypeSet::NUMBER) == TypeSet::NUMBER;
        let type_names = [
            ("null", self.intersects(TypeSet::NULL)),
            ("boolean", self.intersects(TypeSet::BOOLEAN)),
            ("number", has_both_number_types),
            ("integer", !has_both_number_types && self.intersects(TypeSet::INTEGER)),
            ("float", !has_both_number_types && self.intersects(TypeSet::FLOAT)),
            ("string", self.intersects(TypeSet::STRING)),
            ("binary", self.intersects(TypeSet::BINARY)),
            ("timestamp", self.intersects(TypeSet::TIMESTAMP)),
            ("array", self.intersects(TypeSet::ARRAY)),
            ("object", self.intersects(TypeSet::OBJECT)),
        ];
        let mut separator = "";
        for (type_name, _) in type_names.iter().filter(|(_, is_included)| *is_included) {
            write!(f, "{separator}{type_name}")?;
            separator = " or ";
        }
        if self.is_empty() { f.write_str("nothing") } else { Ok(()) }
    }
}
