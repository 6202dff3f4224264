//! The fields that a schema declares, for checking the names in a declaration. A field counts if any member of a
//! union has it.

use std::collections::BTreeSet;

use super::subschema::{Subschema, SubschemaId};
use super::type_set::TypeSet;
use super::violations::ViolationList;
use super::{parse, reference};
use crate::document::Object;
use crate::schema::similar::is_similar_name;

/// What a schema or a model says about a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldLookup {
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
    subschemas: Vec<Subschema<'s>>,
}

impl<'s> DeclaredFields<'s> {
    /// Reads a schema. Its faults are reported when it is compiled.
    pub fn from_schema(source: &'s Object) -> Self {
        let mut violations = ViolationList::default();
        let mut subschemas = parse::parse(source, false, &mut violations);
        reference::resolve(&mut subschemas, &mut violations);
        DeclaredFields { subschemas: subschemas.list }
    }

    /// Looks for the field with the names `path`, outermost first. As in queries, a path leads through arrays.
    pub fn look_up(&self, path: &[&str]) -> FieldLookup {
        let mut current = vec![0];
        for (depth, name) in path.iter().enumerate() {
            let subschemas = self.applicable_subschemas(current);
            let declared = || {
                subschemas
                    .iter()
                    .flat_map(|subschema| &subschema.properties)
                    .map(|(name, _)| &**name)
            };
            // A declared name with a dot can match several names of the path.
            if declared().any(|it| it.split_once('.').is_some_and(|(first, _)| first == *name)) {
                break;
            }
            if depth > 0 && declared().next().is_none() {
                break;
            }

            let children = subschemas.iter().flat_map(|subschema| subschema.children(name));
            let (named, others): (Vec<_>, Vec<_>) =
                children.partition(|(_, keyword)| *keyword != "additionalProperties");
            current = named.into_iter().map(|(child, _)| child).collect();
            if current.is_empty() {
                let closed_count =
                    others.iter().filter(|(child, _)| self.subschemas[*child].rejects_all).count();
                let object_count =
                    subschemas.iter().filter(|subschema| describes_fields(subschema)).count();
                let similar = declared().find(|other| is_similar_name(other, name));
                return FieldLookup::Unknown {
                    is_forbidden: closed_count > 0 && closed_count == object_count,
                    similar: similar.map(|other| [&path[..depth], &[other]].concat().join(".")),
                };
            }
        }
        FieldLookup::Known
    }

    /// The subschemas that can apply to a value of the subschemas `stack`, or to its items.
    fn applicable_subschemas(&self, mut stack: Vec<SubschemaId>) -> Vec<&Subschema<'s>> {
        let mut visited = BTreeSet::new();
        while let Some(at) = stack.pop() {
            if visited.insert(at) {
                let subschema = &self.subschemas[at];
                stack.extend(subschema.conjuncts().chain(subschema.items));
                stack.extend(
                    [&subschema.any_of, &subschema.one_of, &subschema.prefix_items]
                        .into_iter()
                        .flatten(),
                );
            }
        }
        visited.into_iter().map(|at| &self.subschemas[at]).collect()
    }
}

/// Whether the subschema decides which fields an object has. `{"type": "object"}` does, because it allows all.
fn describes_fields(subschema: &Subschema<'_>) -> bool {
    let is_any_object = subschema.declared_types == TypeSet::OBJECT
        && subschema.in_place_applicators().next().is_none();
    !subschema.properties.is_empty() || subschema.additional.is_some() || is_any_object
}
