//! The fields that name the person whom a document is about. A schema marks them with `"x-subject": true`.
//!
//! A document is walked together with the subschemas of the schema. So a mark can be behind `$ref` and in unions,
//! and a schema can be recursive. The document need not be valid, because it can be older or newer than the schema.
//!
//! As in queries, a dot in a name can also separate two names. So the marks of `{"a.b": …}` and of
//! `{"a": {"b": …}}` apply to documents of both forms.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::findings::Findings;
use super::kinds::Kinds;
use super::part::{Part, PartId, Pointer};
use super::{order, parse, reference};
use crate::document::{Object, Route, Unescaped, Value};
use crate::error::{Error, Result};

/// The annotation.
pub(super) const MARK: &str = "x-subject";

/// A declared field whose name has matched up to a dot: the rest of its name, and its subschema.
type Begun<'m> = (&'m str, PartId);

/// The marks of one schema.
pub struct SubjectMarks<'s> {
    parts: Vec<Part<'s>>,
    /// For each subschema, whether a mark can be reached from it. The walk skips the other subschemas.
    leads_to_mark: Vec<bool>,
    /// Whether a declared name has a dot.
    has_dotted_names: bool,
}

impl<'s> SubjectMarks<'s> {
    /// Reads the marks of a schema that was accepted before. Returns `None` if it marks no field.
    pub fn of(source: &'s Object) -> Option<Self> {
        // The faults were reported when the schema was set.
        let mut faults = Findings::default();
        let mut parts = parse::parse(source, false, &mut faults);
        reference::resolve(&mut parts, &mut faults);
        let leads_to_mark = leading_to_marks(&parts.list);
        let has_dotted_names =
            parts.list.iter().flat_map(|part| &part.properties).any(|(name, _)| name.contains('.'));
        leads_to_mark[0].then_some(SubjectMarks {
            parts: parts.list,
            leads_to_mark,
            has_dotted_names,
        })
    }

    /// Passes each value in a marked field of `document` to `visit`. The items of an array are passed one by one.
    pub fn for_each_value(&self, document: &Value, visit: &mut dyn FnMut(&Value)) {
        self.walk(vec![0], &[], document, visit);
    }

    /// Whether a field that this dotted path can mean is marked.
    pub fn covers(&self, path: &str) -> bool {
        let unescaped = Unescaped::of(path);
        let routes = [Some(Route::as_written(path)), unescaped.as_ref().map(Unescaped::route)];
        routes.into_iter().flatten().any(|route| self.covers_route(route))
    }

    /// Names a mark of this schema that `newer` lacks: by the dotted path of its field, or else by its place in the
    /// schema.
    pub fn missing_in(&self, newer: Option<&SubjectMarks<'_>>) -> Option<String> {
        let (fields, others) = self.marks();
        let is_kept = |path: &String| newer.is_some_and(|newer| newer.covers(path));
        let kept_others = newer.map(|newer| newer.marks().1).unwrap_or_default();
        let lost_field = fields.into_iter().find(|path| !is_kept(path));
        lost_field.or(others.into_iter().find(|place| !kept_others.contains(place)))
    }

    /// Returns the dotted paths of the marked fields. Marks without such a path, as in
    /// `patternProperties`, are in the second list as JSON pointers.
    fn marks(&self) -> (Vec<String>, Vec<String>) {
        let mut fields = Vec::new();
        let mut reached = BTreeSet::new();
        // A subschema is visited once for each field of the document that leads to it, so recursive schemas end.
        let mut visited = BTreeSet::new();
        let mut open = VecDeque::from([(0, 0, String::new())]);
        while let Some((at, field, path)) = open.pop_front() {
            if !self.leads_to_mark[at] || !visited.insert((at, field)) {
                continue;
            }
            let part = &self.parts[at];
            if part.is_subject {
                fields.push(path.clone());
                reached.insert(at);
            }
            let unions = part.any_of.iter().chain(&part.one_of).copied();
            let items = part.items.filter(|_| part.prefix.is_empty());
            open.extend(
                part.together().chain(unions).chain(items).map(|it| (it, field, path.clone())),
            );
            for (name, child) in &part.properties {
                let dot = if path.is_empty() { "" } else { "." };
                let first = if field == 0 { *child } else { field };
                open.push_back((*child, first, format!("{path}{dot}{name}")));
            }
        }
        let others =
            (0..self.parts.len()).filter(|at| self.parts[*at].is_subject && !reached.contains(at));
        (fields, others.map(|at| format!("#{}", Pointer(&self.parts, at))).collect())
    }

    fn covers_route(&self, route: Route<'_>) -> bool {
        let object = Value::Object(Object::new());
        let text = Value::String(String::new());
        // The subschemas for each rest of the route, by its length. So each rest is visited once.
        let mut open = BTreeMap::from([(route.text().len(), (route, vec![0]))]);
        let mut is_marked = false;
        while let Some((_, (route, first))) = open.pop_last() {
            let applied = self.applied(first, &object);
            for (name, rest) in route.steps() {
                let children = applied.iter().flat_map(|at| self.parts[*at].children(name));
                let children = children.map(|(child, _)| child);
                match rest {
                    Some(rest) => {
                        let entry = open.entry(rest.text().len()).or_insert((rest, Vec::new()));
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
        first: Vec<PartId>,
        begun: &[Begun<'_>],
        value: &Value,
        visit: &mut dyn FnMut(&Value),
    ) {
        let applied = self.applied(first, value);
        if applied.is_empty() && begun.is_empty() {
            return;
        }
        let parts = || applied.iter().map(|at| &self.parts[*at]);
        match value {
            Value::Object(fields) => {
                if parts().any(|part| part.is_subject) {
                    visit(value);
                }
                for (name, field) in fields.iter() {
                    let children = parts().flat_map(|part| part.children(name));
                    let (mut next, inner) = self.across_dots(&applied, begun, name);
                    next.extend(children.map(|(child, _)| child));
                    self.walk(next, &inner, field, visit);
                    let names: Vec<PartId> = parts().filter_map(|part| part.names).collect();
                    if !names.is_empty() {
                        self.walk(names, &[], &Value::String(name.to_owned()), visit);
                    }
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    let mut next = Vec::new();
                    for (at, part) in applied.iter().zip(parts()) {
                        let own = part.prefix.get(index).copied().or(part.items);
                        next.extend(own);
                        // As in queries, a field that is declared with one value can contain an array of them.
                        if part.is_subject || part.prefix.is_empty() {
                            next.push(*at);
                        }
                    }
                    self.walk(next, begun, item, visit);
                }
            }
            _ if parts().any(|part| part.is_subject) => visit(value),
            _ => {}
        }
    }

    /// Follows the declared names along the words between the dots of `name`, from an object with the subschemas
    /// `applied`. Returns the subschemas of the names that end with it, and the names that continue in its value.
    fn across_dots<'m>(
        &'m self,
        applied: &[PartId],
        begun: &[Begun<'m>],
        name: &str,
    ) -> (Vec<PartId>, Vec<Begun<'m>>) {
        if !self.has_dotted_names && !name.contains('.') {
            return (Vec::new(), Vec::new());
        }
        let mut parts = applied.to_vec();
        let mut begun = begun.to_vec();
        for (index, word) in name.split('.').enumerate() {
            if index > 0 {
                parts = self.applied(parts, &Value::Object(Object::new()));
            }
            let declared = parts.iter().flat_map(|at| &self.parts[*at].properties);
            let names = declared.map(|(name, part)| (&**name, *part)).chain(begun);
            let mut ended = Vec::new();
            let mut continued = Vec::new();
            for (name, part) in names.filter(|(_, part)| self.leads_to_mark[*part]) {
                match name.split_once('.') {
                    None if name == word => ended.push(part),
                    Some((first, rest)) if first == word => continued.push((rest, part)),
                    _ => {}
                }
            }
            parts = ended;
            begun = continued;
        }
        (parts, begun)
    }

    /// Returns `open` with all subschemas that apply to the same value, as far as they lead to a mark.
    fn applied(&self, mut open: Vec<PartId>, value: &Value) -> Vec<PartId> {
        let mut applied = Vec::new();
        while let Some(at) = open.pop() {
            if !self.leads_to_mark[at] || applied.contains(&at) {
                continue;
            }
            applied.push(at);
            let part = &self.parts[at];
            open.extend(part.together());
            for union in [&part.any_of, &part.one_of] {
                // In a union with tags, the same field can be a person in one member and a company in another one.
                let is_tagged = union.iter().any(|member| self.tag(*member, value) == Some(true));
                let fits =
                    |member: &&PartId| !is_tagged || self.tag(**member, value) != Some(false);
                open.extend(union.iter().filter(fits));
            }
            // A field that is declared as an array can contain a single value.
            if !matches!(value, Value::Array(_)) && part.prefix.is_empty() {
                open.extend(part.items);
            }
        }
        applied
    }

    /// Whether `value` has the tags of a member of a union: its fields with `const` or `enum`. `None` without tags.
    fn tag(&self, member: PartId, value: &Value) -> Option<bool> {
        let fields = value.as_object()?;
        let mut fits = None;
        let referred = |at: PartId| std::iter::successors(Some(at), |at| self.parts[*at].reference);
        for (name, property) in referred(member).flat_map(|at| &self.parts[at].properties) {
            let Some(found) = fields.get(name) else { continue };
            for choices in referred(*property).flat_map(|at| &self.parts[at].choices) {
                if !choices.values.iter().any(|choice| order::compare(choice, found).is_eq()) {
                    return Some(false);
                }
                fits = Some(true);
            }
        }
        fits
    }
}

/// For each subschema, whether it is marked or the walk can reach a marked subschema from it.
fn leading_to_marks(parts: &[Part<'_>]) -> Vec<bool> {
    let mut users = vec![Vec::new(); parts.len()];
    for (at, part) in parts.iter().enumerate() {
        let fields = part.properties.iter().map(|(_, field)| *field);
        let fields = fields.chain(part.patterned.iter().map(|(_, field)| *field));
        let lists = part.prefix.iter().chain(&part.any_of).chain(&part.one_of).copied();
        let others = part.together().chain(part.additional).chain(part.items).chain(part.names);
        fields.chain(lists).chain(others).for_each(|used| users[used].push(at));
    }
    let mut leads = vec![false; parts.len()];
    let mut open: Vec<PartId> = (0..parts.len()).filter(|at| parts[*at].is_subject).collect();
    while let Some(at) = open.pop() {
        if !std::mem::replace(&mut leads[at], true) {
            open.extend(&users[at]);
        }
    }
    leads
}

/// Refuses marks that can never match, because documents would not be found then. `parts` are those of `source`, with
/// their references.
pub(super) fn check_marks(source: &Object, parts: &[Part<'_>]) -> Result<()> {
    let marked: Vec<PartId> = (0..parts.len()).filter(|at| parts[*at].is_subject).collect();
    if count_marks(source) != marked.len() {
        return Err(Error::invalid(format!(
            "{MARK:?} is in an object that is not a schema; put it next to the \"type\" of a field"
        )));
    }
    let mut known = vec![None; parts.len()];
    for at in marked {
        let mut places = std::iter::successors(parts[at].place, |place| parts[place.parent].place);
        let is_unused = places.any(|place| place.keyword == "not");
        if at == 0 || is_unused || !can_identify(parts, at, &mut known) {
            return Err(Error::invalid(format!(
                "{MARK:?} at \"#{}\" can match no value; mark a field that contains a text, an integer or an array \
                 of them, outside of \"not\"",
                Pointer(parts, at)
            )));
        }
    }
    Ok(())
}

/// Whether the subschema accepts a type that can contain an identifier. The limit on references in a row limits the
/// recursion.
fn can_identify(parts: &[Part<'_>], at: PartId, known: &mut [Option<bool>]) -> bool {
    if let Some(can) = known[at] {
        return can;
    }
    let part = &parts[at];
    let mut can = part.kinds.meets(Kinds::STRING.or(Kinds::INTEGER).or(Kinds::ARRAY))
        && part.together().all(|other| can_identify(parts, other, known));
    for union in [&part.any_of, &part.one_of] {
        can &= union.is_empty() || union.iter().any(|other| can_identify(parts, *other, known));
    }
    known[at] = Some(can);
    can
}

/// The number of marks at any place.
fn count_marks(object: &Object) -> usize {
    fn within(value: &Value) -> usize {
        match value {
            Value::Array(values) => values.iter().map(within).sum(),
            Value::Object(object) => count_marks(object),
            _ => 0,
        }
    }
    let own = usize::from(object.get(MARK) == Some(&Value::Bool(true)));
    own + object.iter().map(|(_, value)| within(value)).sum::<usize>()
}
