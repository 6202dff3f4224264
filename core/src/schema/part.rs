//! One schema as written: an object or boolean in the source, with its keywords. A subschema stores its
//! position, from which a JSON pointer is built for errors. The pointer is built only when needed,
//! because long names would otherwise be copied for every schema below them.

use std::fmt;
use std::sync::Arc;

use super::bound::{Bound, Count};
use super::kinds::Kinds;
use super::order::Number;
use super::pattern::Pattern;
use crate::document::Value;

/// The index of a subschema in reading order. The root is 0.
pub(super) type PartId = usize;

/// The position of a schema below one keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step<'s> {
    /// The keyword has a single schema.
    Only,
    /// The keyword maps names to schemas.
    Name(&'s str),
    /// The keyword has an array of schemas.
    Index(usize),
}

/// The location of a subschema in its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Place<'s> {
    pub(super) parent: PartId,
    pub(super) keyword: &'static str,
    pub(super) step: Step<'s>,
}

impl<'s> Place<'s> {
    pub(super) fn new(parent: PartId, keyword: &'static str, step: Step<'s>) -> Self {
        Place { parent, keyword, step }
    }
}

/// The values of `enum`, sorted by `order::compare`, or the value of `const`.
#[derive(Clone, Debug)]
pub(super) struct Choices {
    /// The keyword.
    pub(super) rule: &'static str,
    pub(super) values: Arc<[Value]>,
}

/// The rules of one schema. Fields of absent keywords have the value that accepts everything, so the default is the
/// schema `true`.
#[derive(Debug, Default)]
pub(super) struct Part<'s> {
    /// `None` for the root.
    pub(super) place: Option<Place<'s>>,
    /// Whether this is the schema `false`.
    pub(super) never: bool,
    /// The types that `type` accepts without considering `format`. String then includes binary and
    /// timestamp.
    pub(super) typed: Kinds,
    /// The types that `type` and `format` accept together.
    pub(super) kinds: Kinds,
    /// Whether `format` affects `kinds`.
    pub(super) formatted: bool,
    pub(super) length: Count,
    pub(super) minimum: Option<Bound>,
    pub(super) maximum: Option<Bound>,
    pub(super) multiple_of: Option<Number>,
    pub(super) pattern: Option<Arc<Pattern>>,
    pub(super) choices: Vec<Choices>,
    /// The number of items in an array.
    pub(super) item_count: Count,
    pub(super) unique: bool,
    /// The number of fields in an object.
    pub(super) field_count: Count,
    /// In canonical order, like the required names.
    pub(super) properties: Vec<(Arc<str>, PartId)>,
    pub(super) required: Vec<Arc<str>>,
    /// The schemas of `patternProperties`.
    pub(super) patterned: Vec<(Arc<Pattern>, PartId)>,
    pub(super) additional: Option<PartId>,
    /// The schema of `propertyNames`.
    pub(super) names: Option<PartId>,
    /// The schemas of `prefixItems`. `items` applies to the items after them.
    pub(super) prefix: Vec<PartId>,
    pub(super) items: Option<PartId>,
    pub(super) all_of: Vec<PartId>,
    pub(super) any_of: Vec<PartId>,
    pub(super) one_of: Vec<PartId>,
    pub(super) not: Option<PartId>,
    /// The text of `$ref`.
    pub(super) reference_text: Option<&'s str>,
    /// The subschema to which `$ref` refers. It is set after all subschemas are read.
    pub(super) reference: Option<PartId>,
    pub(super) default: Option<Arc<Value>>,
    /// Whether the value identifies a person (`subject.rs`).
    pub(super) is_subject: bool,
}

impl Part<'_> {
    /// Whether the subschema itself, without the subschemas that apply together with it, has no rules and no
    /// defaults.
    pub(super) fn is_blank(&self) -> bool {
        !self.never
            && self.kinds == Kinds::ALL
            && self.length == Count::ANY
            && self.minimum.is_none()
            && self.maximum.is_none()
            && self.multiple_of.is_none()
            && self.pattern.is_none()
            && self.choices.is_empty()
            && self.item_count == Count::ANY
            && !self.unique
            && self.field_count == Count::ANY
            && self.properties.is_empty()
            && self.required.is_empty()
            && self.patterned.is_empty()
            && self.additional.is_none()
            && self.names.is_none()
            && self.prefix.is_empty()
            && self.items.is_none()
            && self.any_of.is_empty()
            && self.one_of.is_empty()
            && self.not.is_none()
    }

    /// The subschemas that always apply together with this one.
    pub(super) fn together(&self) -> impl DoubleEndedIterator<Item = PartId> {
        self.reference.into_iter().chain(self.all_of.iter().copied())
    }

    /// All subschemas that may apply to the same value as this one.
    pub(super) fn in_place(&self) -> impl Iterator<Item = PartId> {
        let unions = self.any_of.iter().chain(&self.one_of).copied();
        self.together().chain(unions).chain(self.not)
    }

    /// The subschemas that apply to the field `name`, each with its keyword.
    pub(super) fn children(&self, name: &str) -> Vec<(PartId, &'static str)> {
        let by_name = |(other, _): &(Arc<str>, PartId)| super::order::compare_names(other, name);
        let named = self.properties.binary_search_by(by_name).ok();
        let named = named.map(|at| (self.properties[at].1, "properties"));
        let matching = self.patterned.iter().filter(|(pattern, _)| pattern.is_found_in(name));
        let matching = matching.map(|(_, part)| (*part, "patternProperties"));
        let mut children: Vec<_> = named.into_iter().chain(matching).collect();
        if children.is_empty() {
            children.extend(self.additional.map(|part| (part, "additionalProperties")));
        }
        children
    }
}

/// The position of a subschema as a JSON pointer (RFC 6901).
pub(super) struct Pointer<'p, 's>(pub(super) &'p [Part<'s>], pub(super) PartId);

impl fmt::Display for Pointer<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Place { parent, keyword, step }) = self.0[self.1].place else { return Ok(()) };
        write!(f, "{}/{keyword}", Pointer(self.0, parent))?;
        let name = match step {
            Step::Only => return Ok(()),
            Step::Index(index) => return write!(f, "/{index}"),
            Step::Name(name) => name,
        };
        f.write_str("/")?;
        for piece in name.split_inclusive(['~', '/']) {
            match piece.as_bytes().last() {
                Some(b'~') => write!(f, "{}~0", &piece[..piece.len() - 1])?,
                Some(b'/') => write!(f, "{}~1", &piece[..piece.len() - 1])?,
                _ => f.write_str(piece)?,
            }
        }
        Ok(())
    }
}
