//! The fields that a schema declares, for checking the names in a declaration. A field counts if any member of a
//! union has it.

use std::collections::BTreeSet;

use super::findings::Findings;
use super::kinds::Kinds;
use super::part::{Part, PartId};
use super::{parse, reference};
use crate::document::Object;
use crate::schema::similar::is_near;

/// What a schema or a model says about a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// It is declared, or it is inside of a declared field that can contain anything.
    Known,
    /// It is not declared.
    Unknown {
        /// Whether no document may have it.
        is_forbidden: bool,
        /// The dotted path of a declared field with nearly the same name.
        similar: Option<String>,
    },
}

/// The fields of one schema.
pub struct DeclaredFields<'s> {
    parts: Vec<Part<'s>>,
}

impl<'s> DeclaredFields<'s> {
    /// Reads a schema. Its faults are reported when it is compiled.
    pub fn of(source: &'s Object) -> Self {
        let mut faults = Findings::default();
        let mut parts = parse::parse(source, false, &mut faults);
        reference::resolve(&mut parts, &mut faults);
        DeclaredFields { parts: parts.list }
    }

    /// Looks for the field with the names `path`, outermost first. As in queries, a path leads through arrays.
    pub fn look_up(&self, path: &[&str]) -> Lookup {
        let mut current = vec![0];
        for (depth, name) in path.iter().enumerate() {
            let parts = self.applying(current);
            let declared =
                || parts.iter().flat_map(|part| &part.properties).map(|(name, _)| &**name);
            // A declared name with a dot can match several names of the path.
            if declared().any(|it| it.split_once('.').is_some_and(|(first, _)| first == *name)) {
                break;
            }
            if depth > 0 && declared().next().is_none() {
                break;
            }

            let children = parts.iter().flat_map(|part| part.children(name));
            let (named, others): (Vec<_>, Vec<_>) =
                children.partition(|(_, keyword)| *keyword != "additionalProperties");
            current = named.into_iter().map(|(child, _)| child).collect();
            if current.is_empty() {
                let closed = others.iter().filter(|(child, _)| self.parts[*child].never).count();
                let objects = parts.iter().filter(|part| describes_fields(part)).count();
                let similar = declared().find(|other| is_near(other, name));
                return Lookup::Unknown {
                    is_forbidden: closed > 0 && closed == objects,
                    similar: similar.map(|other| [&path[..depth], &[other]].concat().join(".")),
                };
            }
        }
        Lookup::Known
    }

    /// The subschemas that can apply to a value of the subschemas `open`, or to its items.
    fn applying(&self, mut open: Vec<PartId>) -> Vec<&Part<'s>> {
        let mut found = BTreeSet::new();
        while let Some(at) = open.pop() {
            if found.insert(at) {
                let part = &self.parts[at];
                open.extend(part.together().chain(part.items));
                open.extend([&part.any_of, &part.one_of, &part.prefix].into_iter().flatten());
            }
        }
        found.into_iter().map(|at| &self.parts[at]).collect()
    }
}

/// Whether the subschema decides which fields an object has. `{"type": "object"}` does, because it allows all.
fn describes_fields(part: &Part<'_>) -> bool {
    let is_any_object = part.typed == Kinds::OBJECT && part.in_place().next().is_none();
    !part.properties.is_empty() || part.additional.is_some() || is_any_object
}
