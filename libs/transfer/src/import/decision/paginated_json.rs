//! Looks at the first objects of a JSON file: whether they are pages of a web API with the records in a list,
//! and in which order they have their fields.

use std::fmt;
use std::path::Path;

use blockdb::{Document, Error, Object, Result, Value};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::ambiguity::{AmbiguityChoice, AmbiguityRecorder, ImportSetting};
use crate::event_time::TimeFieldCandidates;
use crate::input::{self, Encoding, RecordsLocation};

/// Number of objects that are compared.
const SAMPLE_OBJECTS: usize = 3;
/// A document rarely has more parts, such as the lines of an order.
const DOCUMENT_PARTS_MAX: usize = 20;
/// A longer object is not searched for nested lists.
const SEARCHED_BYTES_MAX: usize = 4 << 20;
/// Usual names of the list in a page.
const LIST_FIELD_NAMES: &str = "items data results records value values events entries logs logevents transactions hits rows content booked pending activities payments movements operations trades";
/// Parts of names that only pages have.
const PAGING_NAME_PARTS: &str = "nextpage nexttoken nextlink nextcursor nextforward nextrecords hasmore odata totalcount totalpages totalresults totalsize pagination paging perpage pagesize";
/// Other fields of pages.
const ENVELOPE_FIELD_NAMES: &str = "kind apiversion metadata meta links next previous count page offset limit cursor etag object ok success";

/// A top-level field of an object.
struct TopLevelField {
    name: String,
    /// Whether it is an array of objects, or an empty one.
    is_object_list: bool,
    is_nonempty_object_list: bool,
}

/// The fields of the first objects of a file, in their order.
#[derive(Default)]
pub struct JsonOutline {
    objects: Vec<Vec<TopLevelField>>,
    /// The object, if the file has only one.
    only_object: Option<Object>,
}

struct MembersVisitor;

impl<'t> Visitor<'t> for MembersVisitor {
    type Value = Vec<TopLevelField>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(self, mut map: A) -> Result<Vec<TopLevelField>, A::Error> {
        let mut members = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            let first = value.get().strip_prefix('[').and_then(|it| it.trim_start().chars().next());
            members.push(TopLevelField {
                name,
                is_object_list: matches!(first, Some('{' | ']')),
                is_nonempty_object_list: first == Some('{'),
            });
        }
        Ok(members)
    }
}

impl TopLevelField {
    fn normalized_name(&self) -> String {
        self.name.to_lowercase().replace(|it: char| !it.is_alphanumeric(), "")
    }

    fn is_one_of(&self, names: &str) -> bool {
        let normalized_name = self.normalized_name();
        names.split(' ').any(|it| it == normalized_name)
    }
}

impl JsonOutline {
    /// Reads the first objects. The outline is empty for a table, and ends at an error, which the import itself reports.
    pub fn read(
        path: &Path,
        encoding: Option<Encoding>,
        location: &RecordsLocation,
    ) -> JsonOutline {
        let Ok(mut input) = input::open(path, encoding, |_| {})
            .map(|it| it.with_records_location(location.clone()))
        else {
            return JsonOutline::default();
        };
        if !matches!(input.begins_with_json(), Ok(true)) {
            return JsonOutline::default();
        }
        let mut last_object_text = Vec::new();
        let mut parse_members = |text: &[u8]| {
            last_object_text =
                if text.len() <= SEARCHED_BYTES_MAX { text.to_vec() } else { Vec::new() };
            let text = String::from_utf8_lossy(text);
            let mut json = serde_json::Deserializer::from_str(&text);
            let members =
                json.deserialize_map(MembersVisitor).and_then(|it| json.end().map(|()| it));
            members.map_err(|error| Error::invalid(error.to_string()))
        };
        let mut objects = Vec::new();
        let mut has_array_items = false;
        while objects.len() < SAMPLE_OBJECTS
            && let Ok(Some((_, object))) = input.next(&mut parse_members)
        {
            let mut object = object.unwrap_or_default();
            // The items of a list are records already.
            object
                .iter_mut()
                .for_each(|member| member.is_nonempty_object_list &= !input.is_in_array());
            has_array_items |= input.is_in_array();
            objects.push(object);
        }
        let only = (objects.len() == 1 && !has_array_items)
            .then(|| Document::from_json_rounded(&last_object_text).ok())
            .flatten();
        JsonOutline { objects, only_object: only.map(|it| it.0.to_object()) }
    }

    /// The names of the first object's fields.
    pub fn first_object_field_names(&self) -> impl Iterator<Item = &str> {
        self.objects.iter().take(1).flatten().map(|member| member.name.as_str())
    }

    /// The list with the records, if the objects are pages. Returns an ambiguity error if they could also be
    /// records.
    pub fn find_records_path(
        &self,
        key_field: Option<&str>,
        ambiguities: &AmbiguityRecorder,
    ) -> Result<Option<String>> {
        let Some(first) = self.objects.first() else { return Ok(None) };
        let key = key_field.and_then(|field| field.split(['.', ',']).next());
        if first.iter().any(|it| Some(it.name.as_str()) == key || it.is_one_of("id key uuid")) {
            return Ok(None);
        }
        // A single line of a log has its own time.
        let is_event = first.iter().any(|it| it.is_one_of("time timestamp ts eventtime"));
        match &self
            .only_object
            .as_ref()
            .filter(|_| !is_event)
            .map(event_list_paths)
            .unwrap_or_default()[..]
        {
            [] => {}
            [only] => return Ok(Some(only.clone())),
            several => {
                let lists = several.iter().map(|it| {
                    AmbiguityChoice::new(
                        format!("each item of {it:?} is a record"),
                        [ImportSetting::RecordsAt(it.clone())],
                    )
                });
                // `AsIs` stores the documents unchanged.
                let single_record_choice = AmbiguityChoice::new(
                    "the object around them is one record",
                    [ImportSetting::AsIs],
                );
                return Err(ambiguities.record_and_make_error(
                    "the input has several lists of events".to_owned(),
                    Vec::from_iter(lists.chain([single_record_choice])),
                ));
            }
        }
        let mut lists: Vec<&TopLevelField> = first
            .iter()
            .filter(|it| it.is_nonempty_object_list && !it.name.contains('.'))
            .collect();
        if lists.len() > 1 {
            lists.retain(|it| it.is_one_of(LIST_FIELD_NAMES));
        }
        let [list] = lists[..] else { return Ok(None) };
        let name = &list.name;
        if !self
            .objects
            .iter()
            .all(|object| object.iter().any(|it| it.is_object_list && it.name == *name))
        {
            return Ok(None);
        }
        let is_paging = |it: &TopLevelField| {
            PAGING_NAME_PARTS.split(' ').any(|part| it.normalized_name().contains(part))
        };
        let is_single = self.objects.len() == 1;
        let has_only_envelope_fields =
            first.iter().all(|it| it.name == *name || it.is_one_of(ENVELOPE_FIELD_NAMES));
        if first.iter().any(is_paging)
            || (has_only_envelope_fields && (is_single || list.is_one_of(LIST_FIELD_NAMES)))
        {
            return Ok(Some(name.clone()));
        }
        let may_be_page =
            is_single || first.iter().any(|it| it.is_one_of("next page cursor offset"));
        if may_be_page && list.is_one_of(LIST_FIELD_NAMES) {
            Err(list_ambiguity_error(name, ambiguities))
        } else {
            Ok(None)
        }
    }
}

/// The paths of the lists that have a usual name, and items with times.
fn event_list_paths(object: &Object) -> Vec<String> {
    let mut paths = Vec::new();
    for (name, value) in object.iter().filter(|(name, _)| !name.contains('.')) {
        if let Value::Object(inner) = value {
            paths.extend(event_list_paths(inner).iter().map(|path| format!("{name}.{path}")));
        } else if LIST_FIELD_NAMES.split(' ').any(|it| name.to_lowercase().ends_with(it))
            && has_times(&first_items(Some(value)))
        {
            paths.push(name.to_owned());
        }
    }
    paths
}

fn first_items(list: Option<&Value>) -> Vec<Object> {
    let items = list.and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_object).take(DOCUMENT_PARTS_MAX + 1).cloned().collect()
}

fn has_times(documents: &[Object]) -> bool {
    TimeFieldCandidates::from_documents(documents).likely_time_fields(&[], None).next().is_some()
}

/// The error that asks whether the items of the list `name` are the records.
pub fn list_ambiguity_error(name: &str, ambiguities: &AmbiguityRecorder) -> Error {
    let choices = [
        AmbiguityChoice::new("each item is a record", [ImportSetting::RecordsAt(name.to_owned())]),
        AmbiguityChoice::new("the object around them is one record", [ImportSetting::AsIs]),
    ];
    ambiguities
        .record_and_make_error(format!("the input has a list of objects in {name:?}"), choices)
}

/// Whether a list rather has records than the parts of one: it is long, or its items have their own times.
pub fn looks_like_record_list(list: Option<&Value>) -> bool {
    let items = first_items(list);
    items.len() > DOCUMENT_PARTS_MAX || has_times(&items)
}
