//! The fields that a schema declares, for checking the names in a declaration. A field counts if any member of a
//! union has it.

use std::collections::BTreeSet;

use super::subschema::{Subschema, SubschemaId};
use super::type_set::TypeSet;
use super::violations::ViolationList;
use super::{parse, reference};
use crate::document::Object;
use crate::schema::similar_names::is_similar_name;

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
        let mut current_subschema_ids = vec![0];
        for (depth, name) in path.iter().enumerate() {
            let subschemas = self.applicable_subschemas(current_subschema_ids);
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

            let children = subschemas.iter().flat_map(|subschema| subschema.field_subschemas(name));
            let (named_schemas, additional_property_schemas): (Vec<_>, Vec<_>) =
                children.partition(|(_, keyword)| *keyword != "additionalProperties");
            current_subschema_ids = named_schemas.into_iter().map(|(child, _)| child).collect();
            if current_subschema_ids.is_empty() {
                let forbidding_count = additional_property_schemas
                    .iter()
                    .filter(|(child, _)| self.subschemas[*child].rejects_all)
                    .count();
                let object_count =
                    subschemas.iter().filter(|subschema| describes_fields(subschema)).count();
                let similar = declared().find(|other| is_similar_name(other, name));
                return FieldLookup::Unknown {
                    is_forbidden: forbidding_count > 0 && forbidding_count == object_count,
                    similar: similar.map(|other| [&path[..depth], &[other]].concat().join(".")),
                };
            }
        }
        FieldLookup::Known
    }

    /// The subschemas that can apply to a value of the subschemas `stack`, or to its items.
    fn applicable_subschemas(&self, mut stack: Vec<SubschemaId>) -> Vec<&Subschema<'s>> {
        let mut visited = BTreeSet::new();
        while let Some(id) = stack.pop() {
            if visited.insert(id) {
                let subschema = &self.subschemas[id];
                stack.extend(subschema.always_applied_subschemas().chain(subschema.items));
                stack.extend(
                    [&subschema.any_of, &subschema.one_of, &subschema.prefix_items]
                        .into_iter()
                        .flatten(),
                );
            }
        }
        visited.into_iter().map(|id| &self.subschemas[id]).collect()
    }
}

/// Whether the subschema decides which fields an object has. `{"type": "object"}` does, because it allows all.
fn describes_fields(subschema: &Subschema<'_>) -> bool {
    let is_any_object = subschema.types_before_format == TypeSet::OBJECT
        && subschema.in_place_subschemas().next().is_none();
    !subschema.properties.is_empty() || subschema.additional_properties.is_some() || is_any_object
}
