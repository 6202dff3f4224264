//! Looks at the first objects of a JSON file: whether they are pages around the records, and in which order they have their fields.

use std::fmt;
use std::path::Path;

use blockdb::{Document, Error, Object, Result, Value};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::doubt::{Choice, Doubts, Setting};
use crate::event_time::Candidates;
use crate::input::{self, Encoding, Place};

/// Number of objects that are compared.
const OBJECTS: usize = 3;
/// A document rarely has more parts, such as the lines of an order.
const PARTS_MAX: usize = 20;
/// A longer object is not searched for nested lists.
const SEARCHED_BYTES_MAX: usize = 4 << 20;
/// Usual names of the list in a page.
const LISTS: &str = "items data results records value values events entries logs logevents transactions hits rows content booked pending activities payments movements operations trades";
/// Parts of names that only pages have.
const PAGING: &str = "nextpage nexttoken nextlink nextcursor nextforward nextrecords hasmore odata totalcount totalpages totalresults totalsize pagination paging perpage pagesize";
/// Other fields of pages.
const AROUND: &str = "kind apiversion metadata meta links next previous count page offset limit cursor etag object ok success";

/// A top-level field of an object.
struct Member {
    name: String,
    /// Whether it is an array of objects, or an empty one.
    is_list: bool,
    has_objects: bool,
}

/// The fields of the first objects of a file, in their order.
#[derive(Default)]
pub struct Outline {
    objects: Vec<Vec<Member>>,
    /// The object, if the file has only one.
    only: Option<Object>,
}

struct Members;

impl<'t> Visitor<'t> for Members {
    type Value = Vec<Member>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(self, mut map: A) -> Result<Vec<Member>, A::Error> {
        let mut members = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            let first = value.get().strip_prefix('[').and_then(|it| it.trim_start().chars().next());
            members.push(Member {
                name,
                is_list: matches!(first, Some('{' | ']')),
                has_objects: first == Some('{'),
            });
        }
        Ok(members)
    }
}

impl Member {
    fn letters(&self) -> String {
        self.name.to_lowercase().replace(|it: char| !it.is_alphanumeric(), "")
    }

    fn is_one_of(&self, names: &str) -> bool {
        let letters = self.letters();
        names.split(' ').any(|it| it == letters)
    }
}

impl Outline {
    /// Reads the first objects. The outline is empty for a table, and ends at an error, which the import itself reports.
    pub fn read(path: &Path, encoding: Option<Encoding>, place: &Place) -> Outline {
        let Ok(mut input) = input::open(path, encoding, |_| {}).map(|it| it.at(place.clone()))
        else {
            return Outline::default();
        };
        if !matches!(input.begins_with_json(), Ok(true)) {
            return Outline::default();
        }
        let mut last = Vec::new();
        let mut members = |text: &[u8]| {
            last = if text.len() <= SEARCHED_BYTES_MAX { text.to_vec() } else { Vec::new() };
            let text = String::from_utf8_lossy(text);
            let mut json = serde_json::Deserializer::from_str(&text);
            let members = json.deserialize_map(Members).and_then(|it| json.end().map(|()| it));
            members.map_err(|error| Error::invalid(error.to_string()))
        };
        let mut objects = Vec::new();
        let mut is_item = false;
        while objects.len() < OBJECTS
            && let Ok(Some((_, object))) = input.next(&mut members)
        {
            let mut object = object.unwrap_or_default();
            // The items of a list are records already.
            object.iter_mut().for_each(|member| member.has_objects &= !input.is_in_array());
            is_item |= input.is_in_array();
            objects.push(object);
        }
        let only = (objects.len() == 1 && !is_item)
            .then(|| Document::from_json_rounded(&last).ok())
            .flatten();
        Outline { objects, only: only.map(|it| it.0.to_object()) }
    }

    /// The names of the first object's fields.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.objects.iter().take(1).flatten().map(|member| member.name.as_str())
    }

    /// The list with the records, if the objects are pages. Returns a doubt if they could also be records.
    pub fn list(&self, key_field: Option<&str>, doubts: &Doubts) -> Result<Option<String>> {
        let Some(first) = self.objects.first() else { return Ok(None) };
        let key = key_field.and_then(|field| field.split(['.', ',']).next());
        if first.iter().any(|it| Some(it.name.as_str()) == key || it.is_one_of("id key uuid")) {
            return Ok(None);
        }
        // A single line of a log has its own time.
        let is_event = first.iter().any(|it| it.is_one_of("time timestamp ts eventtime"));
        match &self.only.as_ref().filter(|_| !is_event).map(event_lists).unwrap_or_default()[..] {
            [] => {}
            [only] => return Ok(Some(only.clone())),
            several => {
                let lists = several.iter().map(|it| {
                    Choice::new(
                        format!("each item of {it:?} is a record"),
                        [Setting::RecordsAt(it.clone())],
                    )
                });
                let whole = Choice::new("the object around them is one record", [Setting::AsIs]);
                return Err(doubts.raise(
                    "the input has several lists of events".to_owned(),
                    Vec::from_iter(lists.chain([whole])),
                ));
            }
        }
        let mut lists: Vec<&Member> =
            first.iter().filter(|it| it.has_objects && !it.name.contains('.')).collect();
        if lists.len() > 1 {
            lists.retain(|it| it.is_one_of(LISTS));
        }
        let [list] = lists[..] else { return Ok(None) };
        let name = &list.name;
        if !self.objects.iter().all(|object| object.iter().any(|it| it.is_list && it.name == *name))
        {
            return Ok(None);
        }
        let is_paging = |it: &Member| PAGING.split(' ').any(|part| it.letters().contains(part));
        let is_single = self.objects.len() == 1;
        let is_bare = first.iter().all(|it| it.name == *name || it.is_one_of(AROUND));
        if first.iter().any(is_paging) || (is_bare && (is_single || list.is_one_of(LISTS))) {
            return Ok(Some(name.clone()));
        }
        let may_be_page =
            is_single || first.iter().any(|it| it.is_one_of("next page cursor offset"));
        if may_be_page && list.is_one_of(LISTS) { Err(doubt(name, doubts)) } else { Ok(None) }
    }
}

/// The paths of the lists that have a usual name, and items with times.
fn event_lists(object: &Object) -> Vec<String> {
    let mut paths = Vec::new();
    for (name, value) in object.iter().filter(|(name, _)| !name.contains('.')) {
        if let Value::Object(inner) = value {
            paths.extend(event_lists(inner).iter().map(|path| format!("{name}.{path}")));
        } else if LISTS.split(' ').any(|it| name.to_lowercase().ends_with(it))
            && has_times(&first_items(Some(value)))
        {
            paths.push(name.to_owned());
        }
    }
    paths
}

fn first_items(list: Option<&Value>) -> Vec<Object> {
    let items = list.and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_object).take(PARTS_MAX + 1).cloned().collect()
}

fn has_times(documents: &[Object]) -> bool {
    Candidates::of(documents).guesses(&[], None).next().is_some()
}

/// The doubt whether the items of the list `name` are the records.
pub fn doubt(name: &str, doubts: &Doubts) -> Error {
    let choices = [
        Choice::new("each item is a record", [Setting::RecordsAt(name.to_owned())]),
        Choice::new("the object around them is one record", [Setting::AsIs]),
    ];
    doubts.raise(format!("the input has a list of objects in {name:?}"), choices)
}

/// Whether a list rather has records than the parts of one: it is long, or its items have their own times.
pub fn has_events(list: Option<&Value>) -> bool {
    let items = first_items(list);
    items.len() > PARTS_MAX || has_times(&items)
}
