//! One schema as written: an object or boolean in the source, with its keywords. A subschema stores its
//! position, from which a JSON pointer is built for errors. The pointer is built only when needed,
//! because long names would otherwise be copied for every schema below them.

use std::fmt;
use std::sync::Arc;

use super::numeric_bounds::{CountRange, NumberBound};
use super::pattern::RegexPattern;
use super::type_set::TypeSet;
use super::value_order::SchemaNumber;
use crate::document::Value;

/// The index of a subschema in reading order. The root is 0.
pub(super) type SubschemaId = usize;

/// The position of a schema below one keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PointerStep<'s> {
    /// The keyword has a single schema.
    SingleSchema,
    /// The keyword maps names to schemas.
    Name(&'s str),
    /// The keyword has an array of schemas.
    Index(usize),
}

/// The location of a subschema in its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SchemaLocation<'s> {
    pub(super) parent: SubschemaId,
    pub(super) keyword: &'static str,
    pub(super) step: PointerStep<'s>,
}

impl<'s> SchemaLocation<'s> {
    pub(super) fn new(parent: SubschemaId, keyword: &'static str, step: PointerStep<'s>) -> Self {
        SchemaLocation { parent, keyword, step }
    }
}

/// The values of `enum`, sorted by `value_order::compare`, or the value of `const`.
#[derive(Clone, Debug)]
pub(super) struct EnumValues {
    /// The keyword.
    pub(super) keyword: &'static str,
    pub(super) values: Arc<[Value]>,
}

/// The rules of one schema. Fields of absent keywords have the value that accepts everything, so the default is the
/// schema `true`.
#[derive(Debug, Default)]
pub(super) struct Subschema<'s> {
    /// `None` for the root.
    pub(super) location: Option<SchemaLocation<'s>>,
    /// Whether this is the schema `false`.
    pub(super) rejects_all: bool,
    /// The types that `type` accepts without considering `format`. String then includes binary and
    /// timestamp.
    pub(super) types_before_format: TypeSet,
    /// The types that `type` and `format` accept together.
    pub(super) types: TypeSet,
    /// Whether `format` affects `types`.
    pub(super) has_type_format: bool,
    /// The length of strings in code points, and of binary data in bytes.
    pub(super) length: CountRange,
    pub(super) minimum: Option<NumberBound>,
    pub(super) maximum: Option<NumberBound>,
    pub(super) multiple_of: Option<SchemaNumber>,
    pub(super) pattern: Option<Arc<RegexPattern>>,
    pub(super) enums: Vec<EnumValues>,
    /// The number of items in an array.
    pub(super) item_count: CountRange,
    pub(super) unique_items: bool,
    /// The number of fields in an object.
    pub(super) field_count: CountRange,
    /// In canonical order, like the required names.
    pub(super) properties: Vec<(Arc<str>, SubschemaId)>,
    pub(super) required: Vec<Arc<str>>,
    /// The schemas of `patternProperties`.
    pub(super) pattern_properties: Vec<(Arc<RegexPattern>, SubschemaId)>,
    pub(super) additional_properties: Option<SubschemaId>,
    /// The schema of `propertyNames`.
    pub(super) property_names: Option<SubschemaId>,
    /// The schemas of `prefixItems`. `items` applies to the items after them.
    pub(super) prefix_items: Vec<SubschemaId>,
    pub(super) items: Option<SubschemaId>,
    pub(super) all_of: Vec<SubschemaId>,
    pub(super) any_of: Vec<SubschemaId>,
    pub(super) one_of: Vec<SubschemaId>,
    pub(super) not: Option<SubschemaId>,
    /// The text of `$ref`.
    pub(super) reference_text: Option<&'s str>,
    /// The subschema to which `$ref` refers. It is set after all subschemas are read.
    pub(super) reference: Option<SubschemaId>,
    pub(super) default: Option<Arc<Value>>,
    /// Whether the value identifies a person (`data_subject.rs`).
    pub(super) is_data_subject: bool,
}

impl Subschema<'_> {
    /// Whether the subschema itself, without the subschemas that apply together with it, has no rules and no
    /// defaults.
    pub(super) fn has_no_rules(&self) -> bool {
        !self.rejects_all
            && self.types == TypeSet::ALL
            && self.length == CountRange::ANY
            && self.minimum.is_none()
            && self.maximum.is_none()
            && self.multiple_of.is_none()
            && self.pattern.is_none()
            && self.enums.is_empty()
            && self.item_count == CountRange::ANY
            && !self.unique_items
            && self.field_count == CountRange::ANY
            && self.properties.is_empty()
            && self.required.is_empty()
            && self.pattern_properties.is_empty()
            && self.additional_properties.is_none()
            && self.property_names.is_none()
            && self.prefix_items.is_empty()
            && self.items.is_none()
            && self.any_of.is_empty()
            && self.one_of.is_empty()
            && self.not.is_none()
    }

    /// The subschemas that always apply together with this one.
    pub(super) fn always_applied_subschemas(&self) -> impl DoubleEndedIterator<Item = SubschemaId> {
        self.reference.into_iter().chain(self.all_of.iter().copied())
    }

    /// All subschemas that may apply to the same value as this one.
    pub(super) fn in_place_subschemas(&self) -> impl Iterator<Item = SubschemaId> {
        let unions = self.any_of.iter().chain(&self.one_of).copied();
        self.always_applied_subschemas().chain(unions).chain(self.not)
    }

    /// The subschemas that apply to the field `name`, each with its keyword.
    pub(super) fn field_subschemas(&self, name: &str) -> Vec<(SubschemaId, &'static str)> {
        let by_name =
            |(other, _): &(Arc<str>, SubschemaId)| super::value_order::compare_names(other, name);
        let named = self.properties.binary_search_by(by_name).ok();
        let named = named.map(|index| (self.properties[index].1, "properties"));
        let matching =
            self.pattern_properties.iter().filter(|(pattern, _)| pattern.is_found_in(name));
        let matching = matching.map(|(_, subschema)| (*subschema, "patternProperties"));
        let mut children: Vec<_> = named.into_iter().chain(matching).collect();
        if children.is_empty() {
            children.extend(
                self.additional_properties.map(|subschema| (subschema, "additionalProperties")),
            );
        }
        children
    }
}

/// The position of a subschema as a JSON pointer (RFC 6901).
pub(super) struct JsonPointer<'p, 's>(pub(super) &'p [Subschema<'s>], pub(super) SubschemaId);

impl fmt::Display for JsonPointer<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(SchemaLocation { parent, keyword, step }) = self.0[self.1].location else {
            return Ok(());
        };
        write!(f, "{}/{keyword}", JsonPointer(self.0, parent))?;
        let name = match step {
            PointerStep::SingleSchema => return Ok(()),
            PointerStep::Index(index) => return write!(f, "/{index}"),
            PointerStep::Name(name) => name,
        };
        f.write_str("/")?;
        for segment in name.split_inclusive(['~', '/']) {
            match segment.as_bytes().last() {
                Some(b'~') => write!(f, "{}~0", &segment[..segment.len() - 1])?,
                Some(b'/') => write!(f, "{}~1", &segment[..segment.len() - 1])?,
                _ => f.write_str(segment)?,
            }
        }
        Ok(())
    }
}
