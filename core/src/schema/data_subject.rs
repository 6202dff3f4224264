//! The fields that name the person whom a document is about. A schema marks them with `"x-subject": true`.
//!
//! A document is walked together with the subschemas of the schema. So a mark can be behind `$ref` and in unions,
//! and a schema can be recursive. The document need not be valid, because it can be older or newer than the schema.
//!
//! As in queries, a dot in a name can also separate two names. So the marks of `{"a.b": …}` and of
//! `{"a": {"b": …}}` apply to documents of both forms.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::subschema::{JsonPointer, Subschema, SubschemaId};
use super::type_set::TypeSet;
use super::violations::ViolationList;
use super::{parse, reference, value_order};
use crate::document::{Object, Route, Unescaped, Value};
use crate::error::{Error, Result};

/// The annotation.
pub(super) const SUBJECT_KEYWORD: &str = "x-subject";

/// A declared field whose name has matched up to a dot: the rest of its name, and its subschema.
type PartialName<'m> = (&'m str, SubschemaId);

/// The marks of one schema.
pub struct DataSubjectMarks<'s> {
    subschemas: Vec<Subschema<'s>>,
    /// For each subschema, whether a mark can be reached from it. The walk skips the other subschemas.
    leads_to_mark: Vec<bool>,
    /// Whether a declared name has a dot.
    has_dotted_names: bool,
}

impl<'s> DataSubjectMarks<'s> {
    /// Reads the marks of a schema that was accepted before. Returns `None` if it marks no field.
    pub fn from_schema(source: &'s Object) -> Option<Self> {
        // The faults were reported when the schema was set.
        let mut violations = ViolationList::default();
        let mut subschemas = parse::parse(source, false, &mut violations);
        reference::resolve(&mut subschemas, &mut violations);
        let leads_to_mark = subschemas_leading_to_marks(&subschemas.list);
        let has_dotted_names = subschemas
            .list
            .iter()
            .flat_map(|subschema| &subschema.properties)
            .any(|(name, _)| name.contains('.'));
        leads_to_mark[0].then_some(DataSubjectMarks {
            subschemas: subschemas.list,
            leads_to_mark,
            has_dotted_names,
        })
    }

    /// Passes each value in a marked field of `document` to `visit`. The items of an array are passed one by one.
    pub fn for_each_value(&self, document: &Value, visit: &mut dyn FnMut(&Value)) {
        self.walk(vec![0], &[], document, visit);
    }

    /// Whether a field that this dotted path can mean is marked.
    pub fn marks_field(&self, path: &str) -> bool {
        // A path has two readings: literally, and with its escapes resolved. Each gives a route through the fields.
        let unescaped = Unescaped::from_escaped_path(path);
        let routes =
            [Some(Route::from_literal_path(path)), unescaped.as_ref().map(Unescaped::route)];
        routes.into_iter().flatten().any(|route| self.marks_route(route))
    }

    /// Names a mark of this schema that `newer` lacks: by the dotted path of its field, or else by its place in the
    /// schema.
    pub fn first_mark_missing_in(&self, newer: Option<&DataSubjectMarks<'_>>) -> Option<String> {
        let (fields, other_locations) = self.marked_paths();
        let is_kept = |path: &String| newer.is_some_and(|newer| newer.marks_field(path));
        let newer_locations = newer.map(|newer| newer.marked_paths().1).unwrap_or_default();
        let lost_field = fields.into_iter().find(|path| !is_kept(path));
        lost_field
            .or(other_locations.into_iter().find(|location| !newer_locations.contains(location)))
    }

    /// Returns the dotted paths of the marked fields. Marks without such a path, as in
    /// `patternProperties`, are in the second list as JSON pointers.
    fn marked_paths(&self) -> (Vec<String>, Vec<String>) {
        let mut fields = Vec::new();
        let mut reached = BTreeSet::new();
        // A subschema is visited once for each field of the document that leads to it, so recursive schemas end.
        let mut visited = BTreeSet::new();
        let mut pending = VecDeque::from([(0, 0, String::new())]);
        while let Some((id, top_level_field_id, path)) = pending.pop_front() {
            if !self.leads_to_mark[id] || !visited.insert((id, top_level_field_id)) {
                continue;
            }
            let subschema = &self.subschemas[id];
            if subschema.is_data_subject {
                fields.push(path.clone());
                reached.insert(id);
            }
            let unions = subschema.any_of.iter().chain(&subschema.one_of).copied();
            let items = subschema.items.filter(|_| subschema.prefix_items.is_empty());
            pending.extend(
                subschema
                    .always_applied_subschemas()
                    .chain(unions)
                    .chain(items)
                    .map(|it| (it, top_level_field_id, path.clone())),
            );
            for (name, child) in &subschema.properties {
                let dot = if path.is_empty() { "" } else { "." };
                let top_level_field =
                    if top_level_field_id == 0 { *child } else { top_level_field_id };
                pending.push_back((*child, top_level_field, format!("{path}{dot}{name}")));
            }
        }
        let others = (0..self.subschemas.len())
            .filter(|id| self.subschemas[*id].is_data_subject && !reached.contains(id));
        (fields, others.map(|id| format!("#{}", JsonPointer(&self.subschemas, id))).collect())
    }

    fn marks_route(&self, route: Route<'_>) -> bool {
        let object = Value::Object(Object::new());
        let text = Value::String(String::new());
        // The subschemas for each rest of the route, by its length. So each rest is visited once.
        let mut pending = BTreeMap::from([(route.text().len(), (route, vec![0]))]);
        let mut is_marked = false;
        while let Some((_, (route, assigned))) = pending.pop_last() {
            let applicable = self.applicable_subschemas(assigned, &object);
            for (name, rest) in route.next_name_splits() {
                let children =
                    applicable.iter().flat_map(|id| self.subschemas[*id].field_subschemas(name));
                let children = children.map(|(child, _)| child);
                match rest {
                    Some(rest) => {
                        let entry = pending.entry(rest.text().len()).or_insert((rest, Vec::new()));
                        entry.1.extend(children);
                    }
                    None => self.walk(children.collect(), &[], &text, &mut |_| is_marked = true),
                }
            }
        }
        is_marked
    }

    /// Visits the marked values in `value`. `assigned` are the subschemas that its parent assigns to it, and
    /// `partial_names` the dotted names that continue in it. The depth of documents limits the recursion.
    fn walk(
        &self,
        assigned: Vec<SubschemaId>,
        partial_names: &[PartialName<'_>],
        value: &Value,
        visit: &mut dyn FnMut(&Value),
    ) {
        let applicable = self.applicable_subschemas(assigned, value);
        if applicable.is_empty() && partial_names.is_empty() {
            return;
        }
        let subschemas = || applicable.iter().map(|id| &self.subschemas[*id]);
        match value {
            Value::Object(fields) => {
                if subschemas().any(|subschema| subschema.is_data_subject) {
                    visit(value);
                }
                for (name, field) in fields.iter() {
                    let children =
                        subschemas().flat_map(|subschema| subschema.field_subschemas(name));
                    let (mut next, continuing_names) =
                        self.match_dotted_name(&applicable, partial_names, name);
                    next.extend(children.map(|(child, _)| child));
                    self.walk(next, &continuing_names, field, visit);
                    let property_name_schemas: Vec<SubschemaId> =
                        subschemas().filter_map(|subschema| subschema.property_names).collect();
                    if !property_name_schemas.is_empty() {
                        self.walk(
                            property_name_schemas,
                            &[],
                            &Value::String(name.to_owned()),
                            visit,
                        );
                    }
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    let mut next = Vec::new();
                    for (id, subschema) in applicable.iter().zip(subschemas()) {
                        let item_schema =
                            subschema.prefix_items.get(index).copied().or(subschema.items);
                        next.extend(item_schema);
                        // As in queries, a field that is declared with one value can contain an array of them.
                        if subschema.is_data_subject || subschema.prefix_items.is_empty() {
                            next.push(*id);
                        }
                    }
                    self.walk(next, partial_names, item, visit);
                }
            }
            _ if subschemas().any(|subschema| subschema.is_data_subject) => visit(value),
            _ => {}
        }
    }

    /// Follows the declared names along the words between the dots of `name`, from an object with the subschemas
    /// `applicable`. Returns the subschemas of the names that end with it, and the names that continue in its value.
    fn match_dotted_name<'m>(
        &'m self,
        applicable: &[SubschemaId],
        partial_names: &[PartialName<'m>],
        name: &str,
    ) -> (Vec<SubschemaId>, Vec<PartialName<'m>>) {
        if !self.has_dotted_names && !name.contains('.') {
            return (Vec::new(), Vec::new());
        }
        let mut subschemas = applicable.to_vec();
        let mut partial_names = partial_names.to_vec();
        for (index, word) in name.split('.').enumerate() {
            if index > 0 {
                subschemas = self.applicable_subschemas(subschemas, &Value::Object(Object::new()));
            }
            let declared = subschemas.iter().flat_map(|id| &self.subschemas[*id].properties);
            let names =
                declared.map(|(name, subschema)| (&**name, *subschema)).chain(partial_names);
            let mut complete_matches = Vec::new();
            let mut partial_matches = Vec::new();
            for (name, subschema) in names.filter(|(_, subschema)| self.leads_to_mark[*subschema]) {
                match name.split_once('.') {
                    None if name == word => complete_matches.push(subschema),
                    Some((first, rest)) if first == word => partial_matches.push((rest, subschema)),
                    _ => {}
                }
            }
            subschemas = complete_matches;
            partial_names = partial_matches;
        }
        (subschemas, partial_names)
    }

    /// Returns `pending` with all subschemas that apply to the same value, as far as they lead to a mark.
    fn applicable_subschemas(
        &self,
        mut pending: Vec<SubschemaId>,
        value: &Value,
    ) -> Vec<SubschemaId> {
        let mut applicable = Vec::new();
        while let Some(id) = pending.pop() {
            if !self.leads_to_mark[id] || applicable.contains(&id) {
                continue;
            }
            applicable.push(id);
            let subschema = &self.subschemas[id];
            pending.extend(subschema.always_applied_subschemas());
            for union in [&subschema.any_of, &subschema.one_of] {
                // In a union with tags, the same field can be a person in one member and a company in another one.
                let is_tagged =
                    union.iter().any(|member| self.matches_tag(*member, value) == Some(true));
                let can_apply = |member: &&SubschemaId| {
                    !is_tagged || self.matches_tag(**member, value) != Some(false)
                };
                pending.extend(union.iter().filter(can_apply));
            }
            // A field that is declared as an array can contain a single value.
            if !matches!(value, Value::Array(_)) && subschema.prefix_items.is_empty() {
                pending.extend(subschema.items);
            }
        }
        applicable
    }

    /// Whether `value` has the tags of a member of a union: its fields with `const` or `enum`. `None` without tags.
    fn matches_tag(&self, member: SubschemaId, value: &Value) -> Option<bool> {
        let fields = value.as_object()?;
        let mut is_match = None;
        let reference_chain =
            |id: SubschemaId| std::iter::successors(Some(id), |id| self.subschemas[*id].reference);
        for (name, property) in
            reference_chain(member).flat_map(|id| &self.subschemas[id].properties)
        {
            let Some(found) = fields.get(name) else { continue };
            for choices in reference_chain(*property).flat_map(|id| &self.subschemas[id].enums) {
                if !choices.values.iter().any(|choice| value_order::compare(choice, found).is_eq())
                {
                    return Some(false);
                }
                is_match = Some(true);
            }
        }
        is_match
    }
}

/// For each subschema, whether it is marked or the walk can reach a marked subschema from it.
fn subschemas_leading_to_marks(subschemas: &[Subschema<'_>]) -> Vec<bool> {
    let mut parents = vec![Vec::new(); subschemas.len()];
    for (id, subschema) in subschemas.iter().enumerate() {
        let fields = subschema.properties.iter().map(|(_, field)| *field);
        let fields = fields.chain(subschema.pattern_properties.iter().map(|(_, field)| *field));
        let lists = subschema
            .prefix_items
            .iter()
            .chain(&subschema.any_of)
            .chain(&subschema.one_of)
            .copied();
        let others = subschema
            .always_applied_subschemas()
            .chain(subschema.additional_properties)
            .chain(subschema.items)
            .chain(subschema.property_names);
        fields.chain(lists).chain(others).for_each(|child| parents[child].push(id));
    }
    let mut leads_to_mark = vec![false; subschemas.len()];
    let mut pending: Vec<SubschemaId> =
        (0..subschemas.len()).filter(|id| subschemas[*id].is_data_subject).collect();
    while let Some(id) = pending.pop() {
        if !std::mem::replace(&mut leads_to_mark[id], true) {
            pending.extend(&parents[id]);
        }
    }
    leads_to_mark
}

/// Refuses marks that can never match, because documents would not be found then. `subschemas` are those of `source`, with
/// their references.
pub(super) fn check_subject_marks(source: &Object, subschemas: &[Subschema<'_>]) -> Result<()> {
    let marked: Vec<SubschemaId> =
        (0..subschemas.len()).filter(|id| subschemas[*id].is_data_subject).collect();
    if count_marks(source) != marked.len() {
        return Err(Error::invalid(format!(
            "{SUBJECT_KEYWORD:?} is in an object that is not a schema; put it next to the \"type\" of a field"
        )));
    }
    let mut cache = vec![None; subschemas.len()];
    for id in marked {
        let mut locations = std::iter::successors(subschemas[id].location, |location| {
            subschemas[location.parent].location
        });
        let is_inside_not = locations.any(|location| location.keyword == "not");
        if id == 0 || is_inside_not || !can_hold_identifier(subschemas, id, &mut cache) {
            return Err(Error::invalid(format!(
                "{SUBJECT_KEYWORD:?} at \"#{}\" can match no value; mark a field that contains a text, an integer or an array \
                 of them, outside of \"not\"",
                JsonPointer(subschemas, id)
            )));
        }
    }
    Ok(())
}

/// Whether the subschema accepts a type that can contain an identifier. The limit on references in a row limits the
/// recursion.
fn can_hold_identifier(
    subschemas: &[Subschema<'_>],
    id: SubschemaId,
    cache: &mut [Option<bool>],
) -> bool {
    if let Some(can_hold) = cache[id] {
        return can_hold;
    }
    let subschema = &subschemas[id];
    let mut can_hold =
        subschema.types.intersects(TypeSet::STRING.union(TypeSet::INTEGER).union(TypeSet::ARRAY))
            && subschema
                .always_applied_subschemas()
                .all(|other| can_hold_identifier(subschemas, other, cache));
    for union in [&subschema.any_of, &subschema.one_of] {
        can_hold &= union.is_empty()
            || union.iter().any(|other| can_hold_identifier(subschemas, *other, cache));
    }
    cache[id] = Some(can_hold);
    can_hold
}

/// The number of marks at any place.
fn count_marks(object: &Object) -> usize {
    fn count_in_value(value: &Value) -> usize {
        match value {
            Value::Array(values) => values.iter().map(count_in_value).sum(),
            Value::Object(object) => count_marks(object),
            _ => 0,
        }
    }
    let direct = usize::from(object.get(SUBJECT_KEYWORD) == Some(&Value::Bool(true)));
    direct + object.iter().map(|(_, value)| count_in_value(value)).sum::<usize>()
}
