//! Looks at the first objects of a JSON file: whether they are pages of a web API with the records in a list, and in which
//! order they have their fields. The fields around the list are not stored, so an object is only taken for a page if each of
//! them is one that pages have. Where the list looks like records, the status and the time of a response are accepted too.

use std::fmt;
use std::path::Path;

use blockdb::{Document, Error, Object, Result, Value};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::ambiguity::{AmbiguityChoice, AmbiguityRecorder, ImportSetting};
use crate::event_time::TimeFieldCandidates;
use crate::input::{self, Encoding, RecordsLocation, number};
use crate::suggestions::quoted_list;

/// Number of objects that are compared.
const SAMPLE_OBJECTS: usize = 3;
/// A document rarely has more parts, such as the lines of an order.
const DOCUMENT_PARTS_MAX: usize = 20;
/// Lists are looked for in so many levels of objects.
const LEVELS_MAX: usize = 4;
/// Number of fields that a message names.
const NAMED_FIELDS_MAX: usize = 5;
/// Usual names of the list in a page.
const LIST_FIELD_NAMES: &str = "items data results records value values events entries logs logevents transactions hits rows content booked pending activities payments movements operations trades";
/// Parts of names that only pages have.
const PAGING_NAME_PARTS: &str = "nextpage nexttoken nextlink nextcursor nextforward nextbackward nextrecords hasmore odata totalcount totalpages totalresults totalsize pagination paging perpage pagesize maxresults";
/// Other fields of pages.
const ENVELOPE_FIELD_NAMES: &str = "kind apiversion metadata meta links next previous count page offset limit cursor etag object ok success";
/// Texts in an object such as `metadata` that only concern the request.
const REQUEST_FIELD_NAMES: &str = "requestid resourceversion continue";
/// The status of a successful HTTP request.
const HTTP_OK: usize = 200;

/// A field of an object.
struct Field {
    name: String,
    shape: Shape,
}

/// What matters about a value.
enum Shape {
    /// Null, or an empty list or object.
    Empty,
    Flag,
    /// An integer without a sign.
    Count(usize),
    Link,
    /// A text that only says that a request has succeeded.
    Success,
    Time,
    Object(Vec<Field>),
    /// A list of objects: its length, and its first items.
    List(usize, Vec<Object>),
    Other,
}

/// A list of objects, and the names that lead to it.
struct ListPlace<'o> {
    path: String,
    field: &'o Field,
    /// Whether an object around it has an id.
    is_in_document: bool,
}

/// The fields of the first objects of a file, in their order.
#[derive(Default)]
pub struct JsonOutline {
    objects: Vec<Vec<Field>>,
}

/// Reads the fields of an object, and those of the objects in so many further levels.
struct FieldsVisitor(usize);

impl<'t> Visitor<'t> for FieldsVisitor {
    type Value = Vec<Field>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(self, mut map: A) -> Result<Vec<Field>, A::Error> {
        let mut fields = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            fields.push(Field { name, shape: Shape::of(value.get(), self.0) });
        }
        Ok(fields)
    }
}

fn parse_fields(text: &str, levels: usize) -> serde_json::Result<Vec<Field>> {
    let mut json = serde_json::Deserializer::from_str(text);
    json.deserialize_map(FieldsVisitor(levels)).and_then(|it| json.end().map(|()| it))
}

impl Shape {
    fn of_text(text: &str) -> Shape {
        let is_time = || {
            text.parse::<jiff::Timestamp>().is_ok() || text.parse::<jiff::civil::DateTime>().is_ok()
        };
        if text.eq_ignore_ascii_case("ok") || text.eq_ignore_ascii_case("success") {
            Shape::Success
        } else if text.contains(':') && is_time() {
            Shape::Time
        } else {
            Shape::Other
        }
    }

    fn of(json: &str, levels: usize) -> Shape {
        let mut characters = json.chars().filter(|it| !it.is_whitespace());
        match (characters.next(), characters.next()) {
            (Some('n'), _) | (Some('['), Some(']')) | (Some('{'), Some('}')) => Shape::Empty,
            (Some('t' | 'f'), _) => Shape::Flag,
            (Some('"'), _) if json.starts_with("\"/") || json.starts_with("\"http") => Shape::Link,
            (Some('"'), _) => Shape::of_text(json.trim_matches('"')),
            (Some('{'), _) if levels > 0 => {
                parse_fields(json, levels - 1).map_or(Shape::Other, Shape::Object)
            }
            (Some('['), Some('{')) if levels > 0 => {
                let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
                let to_object = |it: &&RawValue| {
                    Some(Document::from_json_rounded(it.get().as_bytes()).ok()?.0.to_object())
                };
                Shape::List(
                    items.len(),
                    items.iter().take(DOCUMENT_PARTS_MAX).filter_map(to_object).collect(),
                )
            }
            _ => json.parse().map_or(Shape::Other, Shape::Count),
        }
    }
}

impl Field {
    fn normalized_name(&self) -> String {
        self.name.to_lowercase().replace(|it: char| !it.is_alphanumeric(), "")
    }

    fn is_one_of(&self, names: &str) -> bool {
        let normalized_name = self.normalized_name();
        names.split(' ').any(|it| it == normalized_name)
    }

    fn has_paging_name(&self) -> bool {
        let name = self.normalized_name();
        PAGING_NAME_PARTS.split(' ').any(|part| name.contains(part))
    }

    /// Whether only a page has this field, or one of its own.
    fn is_paging(&self) -> bool {
        self.has_paging_name()
            || matches!(&self.shape, Shape::Object(fields) if fields.iter().any(Field::is_paging) && !fields.iter().any(Field::is_list))
    }

    /// Whether a number in this field can be that of an order or an account.
    fn may_identify_owner(&self) -> bool {
        let name = self.normalized_name();
        name.ends_with("id") || (number::is_code_field_name(&self.name) && !name.contains("page"))
    }

    fn is_list(&self) -> bool {
        matches!(self.shape, Shape::List(..))
    }

    fn has_usual_list_name(&self) -> bool {
        LIST_FIELD_NAMES.split(' ').any(|it| self.name.to_lowercase().ends_with(it))
    }

    /// Whether this field only describes the page around `list`. `has_paging` is true if a field shows that there are pages.
    fn describes_page(&self, list: &Field, has_paging: bool) -> bool {
        let is_envelope = self.is_one_of(ENVELOPE_FIELD_NAMES);
        match self.shape {
            Shape::Empty => true,
            _ if self.has_paging_name() => true,
            Shape::Count(_) if self.may_identify_owner() => false,
            Shape::Count(count)
                if self.is_one_of("total")
                    && matches!(list.shape, Shape::List(length, _) if length == count) =>
            {
                true
            }
            Shape::Flag | Shape::Count(_) | Shape::Link => is_envelope || has_paging,
            Shape::Object(ref fields) => {
                let describes_request =
                    |it: &Field| it.is_one_of(REQUEST_FIELD_NAMES) || it.describes_page(list, true);
                let has_page_field =
                    fields.iter().any(|it| it.is_paging() || it.is_one_of(ENVELOPE_FIELD_NAMES));
                (is_envelope || has_page_field) && fields.iter().all(describes_request)
            }
            Shape::List(..) => is_envelope && (has_paging || list.has_usual_list_name()),
            Shape::Success | Shape::Time | Shape::Other => is_envelope,
        }
    }

    /// Whether this field only concerns the response with `list` and the `others`, and so cannot be the data of a record.
    fn describes_response(&self, list: &Field, others: &[&Field]) -> bool {
        let has_paging = others.iter().any(|it| it.is_paging());
        match (&self.shape, &list.shape) {
            _ if self.describes_page(list, has_paging) => true,
            (Shape::Success, _) | (Shape::Time, Shape::Empty) => true,
            (Shape::Time, Shape::List(_, items)) => has_times(items),
            (Shape::Count(HTTP_OK), _)
                if self.normalized_name().ends_with("code") || self.is_one_of("status") =>
            {
                true
            }
            // The number of a page is at most the number of pages.
            (Shape::Count(number), _) if self.is_one_of("number") => others.iter().any(|it| {
                it.is_one_of("totalpages")
                    && matches!(it.shape, Shape::Count(pages) if *number <= pages)
            }),
            (Shape::Object(fields), _) if self.is_one_of(ENVELOPE_FIELD_NAMES) => {
                fields.iter().all(|it| {
                    it.is_one_of(REQUEST_FIELD_NAMES)
                        || it.describes_page(list, true)
                        || it.describes_response(list, others)
                })
            }
            (Shape::Object(fields), _) => {
                has_paging && fields.iter().all(|it| matches!(it.shape, Shape::Flag))
            }
            _ => false,
        }
    }
}

/// The lists of objects in `fields`, at any level.
fn find_lists(fields: &[Field]) -> Vec<ListPlace<'_>> {
    let has_id = fields.iter().any(|it| it.is_one_of("id key uuid"));
    let mut lists = Vec::new();
    for field in fields.iter().filter(|it| !it.name.contains('.')) {
        match &field.shape {
            Shape::List(..) => {
                lists.push(ListPlace { path: field.name.clone(), field, is_in_document: has_id })
            }
            Shape::Object(inner) => {
                lists.extend(find_lists(inner).into_iter().map(|it| ListPlace {
                    path: format!("{}.{}", field.name, it.path),
                    is_in_document: it.is_in_document || has_id,
                    ..it
                }))
            }
            _ => {}
        }
    }
    lists
}

/// The fields around the list at `path`, and the list. Returns `None` if the object has no such list.
fn split_at_list<'o>(fields: &'o [Field], path: &str) -> Option<(Vec<&'o Field>, &'o Field)> {
    let (name, rest) = path.split_once('.').map_or((path, None), |(name, rest)| (name, Some(rest)));
    let field = fields.iter().find(|it| it.name == name)?;
    let (mut others, list) = match (&field.shape, rest) {
        (Shape::List(..) | Shape::Empty, None) => (Vec::new(), field),
        (Shape::Object(inner), Some(rest)) => split_at_list(inner, rest)?,
        _ => return None,
    };
    others.extend(fields.iter().filter(|it| it.name != name));
    Some((others, list))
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
        let mut parse = |text: &[u8]| {
            parse_fields(&String::from_utf8_lossy(text), LEVELS_MAX)
                .map_err(|error| Error::invalid(error.to_string()))
        };
        let mut objects = Vec::new();
        while objects.len() < SAMPLE_OBJECTS
            && let Ok(Some((_, object))) = input.next(&mut parse)
        {
            let mut fields = object.unwrap_or_default();
            // The items of a list are records already.
            if input.is_in_array() {
                fields.iter_mut().for_each(|it| it.shape = Shape::Other);
            }
            objects.push(fields);
        }
        JsonOutline { objects }
    }

    /// The names of the first object's fields.
    pub fn first_object_field_names(&self) -> impl Iterator<Item = &str> {
        self.objects.iter().take(1).flatten().map(|field| field.name.as_str())
    }

    /// Lists the fields that would be lost if the items at `path` were the records. Returns `None` if there are none.
    pub fn lost_fields(&self, path: &str) -> Option<String> {
        self.objects.iter().find_map(|object| {
            let (others, list) = split_at_list(object, path)?;
            let has_paging = others.iter().any(|it| it.is_paging());
            let lost: Vec<&Field> =
                others.into_iter().filter(|it| !it.describes_page(list, has_paging)).collect();
            (!lost.is_empty())
                .then(|| quoted_list(lost.iter().take(NAMED_FIELDS_MAX).map(|it| it.name.as_str())))
        })
    }

    /// Whether a field around the list at `path` could be the data of a record.
    pub fn may_lose_data(&self, path: &str) -> bool {
        let mut splits = self.objects.iter().filter_map(|it| split_at_list(it, path));
        splits.any(|(others, list)| !others.iter().all(|it| it.describes_response(list, &others)))
    }

    /// Whether the items at `path` have the key, and the objects around them have neither that nor an id. The items must also
    /// have their own times or come in pages, because the parts of a document can have keys too.
    pub fn has_key_only_in_items(&self, path: &str, key_field: Option<&str>) -> bool {
        let Some(key) = key_field.and_then(|it| it.split(['.', ',']).next()) else { return false };
        let mut splits = self.objects.iter().filter_map(|it| split_at_list(it, path));
        splits.all(|(others, list)| {
            let has_key = match &list.shape {
                Shape::List(_, items) => {
                    items.iter().all(|it| it.contains(key))
                        && (has_times(items) || others.iter().any(|it| it.is_paging()))
                }
                _ => true,
            };
            has_key && !others.iter().any(|it| it.name == key || it.is_one_of("id key uuid"))
        })
    }

    /// The path of the only list of objects, if the file is a single object.
    pub fn only_list_path(&self) -> Option<String> {
        let [object] = &self.objects[..] else { return None };
        <[ListPlace<'_>; 1]>::try_from(find_lists(object)).ok().map(|[it]| it.path)
    }

    /// The list with the records, if the objects are pages. Returns an ambiguity error if they could also be records.
    pub fn find_records_path(
        &self,
        key_field: Option<&str>,
        is_only_file: bool,
        ambiguities: &AmbiguityRecorder,
    ) -> Result<Option<String>> {
        let Some(first) = self.objects.first() else { return Ok(None) };
        let key = key_field.and_then(|field| field.split(['.', ',']).next());
        if first.iter().any(|it| Some(it.name.as_str()) == key || it.is_one_of("id key uuid")) {
            return Ok(None);
        }
        let is_single = self.objects.len() == 1;
        // A single line of a log has its own time.
        let may_be_export =
            is_single && !first.iter().any(|it| it.is_one_of("time timestamp ts eventtime"));
        // An order has the ids of itself or of its customer next to its lines.
        let refers_to_id =
            first.iter().any(|it| it.name.ends_with("_id") || it.name.ends_with("Id"));
        let mut doubtful_paths = Vec::new();
        for ListPlace { path, field, is_in_document } in find_lists(first) {
            let is_in_each_object =
                self.objects.iter().all(|it| split_at_list(it, &path).is_some());
            let (Some((others, _)), Shape::List(length, items), true) =
                (split_at_list(first, &path), &field.shape, is_in_each_object)
            else {
                continue;
            };
            let is_nested = path != field.name;
            let has_paging = others.iter().any(|it| it.is_paging());
            let is_usual = field.is_one_of(LIST_FIELD_NAMES);
            let has_events = may_be_export && field.has_usual_list_name() && has_times(items);
            let is_expected = has_paging || has_events || (!is_nested && (is_single || is_usual));
            if is_expected && self.lost_fields(&path).is_none() {
                return Ok(Some(path));
            }
            let may_be_page =
                is_single || others.iter().any(|it| it.is_one_of("next page cursor offset"));
            let may_have_records = may_be_export
                && !refers_to_id
                && is_only_file
                && (*length > DOCUMENT_PARTS_MAX || has_times(items));
            let counts_items = is_only_file
                && may_be_export
                && *length > 1
                && others.iter().any(|it| {
                    it.is_one_of("count total")
                        && matches!(it.shape, Shape::Count(count) if count == *length)
                });
            let has_sign = (!is_nested
                && (has_paging || counts_items || (may_be_page && is_usual)))
                || may_have_records;
            if has_events || (has_sign && !is_in_document) {
                doubtful_paths.push(path);
            }
        }
        let mut keyed_paths =
            doubtful_paths.iter().filter(|it| self.has_key_only_in_items(it, key_field));
        if let (Some(path), None) = (keyed_paths.next(), keyed_paths.next()) {
            return Ok(Some(path.clone()));
        }
        match &doubtful_paths[..] {
            [] => Ok(None),
            [path] if self.lost_fields(path).is_some() && !self.may_lose_data(path) => {
                Ok(Some(path.clone()))
            }
            [path] => Err(list_ambiguity_error(path, self.lost_fields(path), ambiguities)),
            several => {
                let lists = several.iter().map(|it| {
                    AmbiguityChoice::new(
                        format!("each item of {it:?} is a record"),
                        [ImportSetting::RecordsAt(it.clone())],
                    )
                });
                Err(ambiguities.record_and_make_error(
                    "the input has several lists of events".to_owned(),
                    Vec::from_iter(lists.chain([whole_object_choice()])),
                ))
            }
        }
    }
}

fn has_times(documents: &[Object]) -> bool {
    TimeFieldCandidates::from_documents(documents).likely_time_fields(&[], None).next().is_some()
}

fn whole_object_choice() -> AmbiguityChoice {
    AmbiguityChoice::new("the object around them is one record", [ImportSetting::AsIs])
}

/// The error that asks whether the items of the list at `path` are the records.
pub fn list_ambiguity_error(
    path: &str,
    lost_fields: Option<String>,
    ambiguities: &AmbiguityRecorder,
) -> Error {
    let loss = lost_fields.map(|it| format!(", without {it}")).unwrap_or_default();
    let choices = [
        AmbiguityChoice::new(
            format!("each item is a record{loss}"),
            [ImportSetting::RecordsAt(path.to_owned())],
        ),
        whole_object_choice(),
    ];
    ambiguities
        .record_and_make_error(format!("the input has a list of objects in {path:?}"), choices)
}

/// Whether a list rather has records than the parts of one: it is long, or its items have their own times.
pub fn looks_like_record_list(list: Option<&Value>) -> bool {
    let items = list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object);
    let items: Vec<Object> = items.take(DOCUMENT_PARTS_MAX + 1).cloned().collect();
    items.len() > DOCUMENT_PARTS_MAX || has_times(&items)
}
