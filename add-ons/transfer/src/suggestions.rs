//! Finds the name that the user may have meant, if a collection or a field does not exist. Also has the notes
//! about the types in a query.

use std::collections::BTreeSet;

use blockdb::unstable::collections::{FieldPath, is_similar_name};
use blockdb::{Collection, Db, Find, Object, Result, Value};

/// Maximum number of names in a message.
const NAMES_SHOWN: usize = 8;
/// Depth to which documents are searched for field names.
const SEARCH_DEPTH_MAX: usize = 4;
/// In larger collections, the search for a field could take much longer than the query.
const SEARCHED_KEYS_MAX: u64 = 1_000_000;
/// Number of the newest records whose field names are compared.
const COMPARED_RECORDS: u64 = 100;

/// Whether `name` resembles `field`: the same name in another notation or at another depth, or a typing error.
pub fn is_similar_field_name(field: &str, name: &str) -> bool {
    let last_segment = |text: &str| {
        normalize_name(text.trim_end_matches('.').rsplit('.').next().unwrap_or_default())
    };
    let edit_distance = strsim::damerau_levenshtein(&normalize_name(field), &normalize_name(name));
    last_segment(field) == last_segment(name) || edit_distance <= normalize_name(field).len() / 3
}

/// The name without its notation.
fn normalize_name(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// The first names in quotes.
pub fn quoted_list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<String> = names.take(NAMES_SHOWN).map(|name| format!("{name:?}")).collect();
    names.join(", ")
}

/// The paths of all values in `object` that `is_wanted` accepts. Objects are searched instead.
pub fn matching_paths(object: &Object, is_wanted: &impl Fn(&Value) -> bool) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    collect_paths("", object, SEARCH_DEPTH_MAX, is_wanted, &mut names);
    names
}

fn collect_paths(
    prefix: &str,
    object: &Object,
    remaining_depth: usize,
    is_wanted: &impl Fn(&Value) -> bool,
    names: &mut BTreeSet<String>,
) {
    for (name, value) in object.iter() {
        // The plain spelling reaches every other name.
        let path = match prefix.is_empty() && (name.is_empty() || name.starts_with('$')) {
            true => FieldPath::from_names([name]).to_string(),
            false => format!("{prefix}{name}"),
        };
        match value {
            Value::Object(inner) if remaining_depth > 1 => {
                let prefix =
                    if name.is_empty() { format!("{prefix}.") } else { format!("{path}.") };
                collect_paths(&prefix, inner, remaining_depth - 1, is_wanted, names);
            }
            value if is_wanted(value) => {
                names.insert(path);
            }
            _ => {}
        }
    }
}

/// Returns a collection whose name differs from `name` by a typing error or its notation.
pub fn find_similar_collection(db: &Db, name: &str) -> Result<Option<String>> {
    let names = db.collections("")?.into_iter().map(|info| info.name);
    Ok(names.into_iter().find(|other| is_similar_name(name, other)))
}

/// Names the other collections for a message about the new collection `name`: the one whose name differs by a typing error
/// or its notation, or else the first ones. Returns `None` if there are none.
pub fn describe_other_collections(db: &Db, name: &str) -> Result<Option<String>> {
    let names: Vec<String> = db.collections("")?.into_iter().map(|info| info.name).collect();
    if let Some(other) = names.iter().find(|other| is_similar_name(name, other)) {
        return Ok(Some(format!("{other:?}")));
    }
    let shown = quoted_list(names.iter().map(String::as_str));
    Ok(match names.len() {
        0 => None,
        1..=NAMES_SHOWN => Some(shown),
        count => Some(format!("{shown} and {} more", count - NAMES_SHOWN)),
    })
}

/// Returns a sentence for each field in `filter` that no record has, in the newest or in all revisions.
pub fn unknown_field_notes(
    collection: &Collection,
    filter: &Object,
    all_revisions: bool,
) -> Result<Vec<String>> {
    let mut fields = BTreeSet::new();
    collect_fields(filter, &mut fields);
    if fields.is_empty() || !(1..=SEARCHED_KEYS_MAX).contains(&collection.count()?) {
        return Ok(Vec::new());
    }
    let mut sentences = Vec::new();
    for field in fields {
        let mut exists = Object::new();
        let mut exists_filter = Object::new();
        exists.insert("$exists", true);
        exists_filter.insert(field, exists);
        if collection.find(exists_filter)?.all_revisions(all_revisions).first()?.is_some() {
            continue;
        }
        if field == "$actor" {
            sentences
                .push("no record has an actor; only a server with --auth records one".to_owned());
            continue;
        }
        let newest =
            collection.find(Object::new())?.sort("-$seq")?.limit(COMPARED_RECORDS).all()?;
        let names: BTreeSet<String> = newest
            .iter()
            .flat_map(|it| matching_paths(&it.document.to_object(), &|_| true))
            .collect();
        let similar: Vec<&str> = names
            .iter()
            .map(String::as_str)
            .filter(|name| is_similar_field_name(field, name))
            .collect();
        sentences.push(match similar.is_empty() {
            true => format!("no record has a field {field:?}"),
            false => {
                let names = quoted_list(similar.into_iter());
                format!("no record has a field {field:?}; did you mean {names}?")
            }
        });
    }
    Ok(sentences)
}

/// Returns the notes about the types in a query. The query itself has succeeded, so an error is a note, too.
pub fn type_mismatch_notes(find: &Find) -> Vec<String> {
    let failure_notes =
        |error| vec![format!("the types in the query could not be checked: {error}")];
    // The argument says whether the query has matches.
    find.notes(true).unwrap_or_else(failure_notes)
}

/// Collects the fields that a filter names.
fn collect_fields<'a>(filter: &'a Object, fields: &mut BTreeSet<&'a str>) {
    for (name, value) in filter.iter() {
        match value {
            Value::Array(filters) if name.starts_with('$') => {
                filters
                    .iter()
                    .filter_map(Value::as_object)
                    .for_each(|it| collect_fields(it, fields));
            }
            Value::Object(filter) if name == "$not" => collect_fields(filter, fields),
            _ => fields.extend(stored_field_path(name)),
        }
    }
}

/// The path in a name such as `size` or `$each($number(size))`; `None` for the record's own values except `$actor`.
fn stored_field_path(name: &str) -> Option<&str> {
    match name.starts_with('$') && !["$empty", "$actor"].contains(&name) {
        true => stored_field_path(name.split_once('(')?.1.strip_suffix(')')?),
        false => Some(name),
    }
}

#[cfg(test)]
mod tests {
    use blockdb::doc;

    use super::*;

    #[test]
    fn a_typing_error_in_the_name_of_a_collection_is_found() {
        for (name, other) in [("evnets", "events"), ("event", "events"), ("My-Events", "my_events")]
        {
            assert!(is_similar_name(name, other), "{name}");
        }
        for (name, other) in
            [("a", "b"), ("logs2025", "logs2026"), ("events_de", "events_fr"), ("users", "events")]
        {
            assert!(!is_similar_name(name, other), "{name}");
        }
    }

    #[test]
    fn the_fields_of_a_filter_are_found_at_every_level() {
        let filter = doc! {
            "a": { "$gte": 1 }, "$key": "x", "$number(f (net))": 1, "$each($time(g))": null,
            "$or": [{ "b.c": 1 }, { "$not": { "d": { "$in": [{ "e": 1 }] } } }],
        };
        let filter = filter.to_object();
        let mut fields = BTreeSet::new();
        collect_fields(&filter, &mut fields);
        assert_eq!(fields.into_iter().collect::<Vec<_>>(), ["a", "b.c", "d", "f (net)", "g"]);
    }
}
