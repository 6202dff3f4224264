//! The headings of a table, and the fields of a document that they name. `export` fills a cell from the field that
//! [`Headings::find_field`] finds, and `import` compares the cell with the same field.

use std::borrow::Cow;
use std::collections::HashSet;

use blockdb::unstable::collections::{FieldPath, PathValues};
use blockdb::{Object, Value};

/// The column with the key.
pub const KEY_COLUMN: &str = "$key";
/// The column with the number of the revision.
pub const REVISION_COLUMN: &str = "$revision";
/// The columns for the record's own values. They are not part of the documents.
pub const ATTRIBUTE_COLUMNS: [&str; 6] =
    [KEY_COLUMN, "$seq", REVISION_COLUMN, "$time", "$actor", "$transaction"];
/// The column that shows the event time as a time. It is computed from a field.
pub const EVENT_TIME_COLUMN: &str = "$event_time";

/// Whether a column of an export is not part of the documents.
pub fn is_record_metadata_column(heading: &str) -> bool {
    ATTRIBUTE_COLUMNS.contains(&heading) || heading == EVENT_TIME_COLUMN
}

/// The names that lead to a field, outermost first.
pub type FieldNamePath = Vec<String>;

/// The headings of the columns that contain fields.
#[derive(Debug, Default)]
pub struct Headings {
    texts: Vec<String>,
    /// The field that each heading spells.
    field_paths: Vec<FieldNamePath>,
    /// The same fields. No other column finds them.
    claimed_paths: HashSet<FieldNamePath>,
    /// The path of each heading that can lead through an array.
    array_paths: Vec<Option<FieldPath>>,
}

impl Headings {
    pub fn new(texts: Vec<String>) -> Self {
        let field_paths: Vec<FieldNamePath> =
            texts.iter().map(|text| parse_heading(text)).collect();
        let path = |text: &String| FieldPath::parse(text).ok().filter(FieldPath::is_nested);
        let array_paths = texts.iter().map(path).collect();
        Headings {
            claimed_paths: field_paths.iter().cloned().collect(),
            field_paths,
            array_paths,
            texts,
        }
    }

    /// The headings as they are written.
    pub fn texts(&self) -> &[String] {
        &self.texts
    }

    /// The field that the heading of a column spells.
    pub fn field_path(&self, column: usize) -> &[String] {
        &self.field_paths[column]
    }

    /// Finds the field of a column in a document. If the document lacks the field that the heading spells, dots are tried
    /// as parts of names, as in a filter.
    pub fn find_field<'d>(
        &self,
        column: usize,
        object: &'d Object,
    ) -> Option<(Cow<'_, [String]>, &'d Value)> {
        let text = &self.texts[column];
        let names = &self.field_paths[column];
        if let Some(value) = value_at(object, names) {
            return Some((Cow::Borrowed(names.as_slice()), value));
        }
        let mut found = FieldNamePath::new();
        let value = self.find_by_joined_names(object, text, &mut found)?;
        Some((Cow::Owned(found), value))
    }

    /// The list of the values of a column, if its heading leads through an array of objects.
    pub fn values_in_arrays(&self, column: usize, object: &Object) -> Option<Value> {
        let path_values = PathValues::in_object(object, self.array_paths[column].as_ref()?);
        matches!(path_values, PathValues::Many(_)).then(|| path_values.into_value().into_owned())
    }

    /// Finds a field whose names, joined by dots, are `text`. `names` lead to `object`, and afterwards to the field.
    fn find_by_joined_names<'d>(
        &self,
        object: &'d Object,
        text: &str,
        names: &mut FieldNamePath,
    ) -> Option<&'d Value> {
        for end in text.match_indices('.').map(|(end, _)| end).chain([text.len()]) {
            let Some(value) = object.get(&text[..end]) else { continue };
            names.push(text[..end].to_owned());
            let found = match (text.get(end + 1..), value) {
                (None, value) => (!self.claimed_paths.contains(names.as_slice())).then_some(value),
                (Some(rest), Value::Object(inner)) => self.find_by_joined_names(inner, rest, names),
                (Some(_), _) => None,
            };
            if found.is_some() {
                return found;
            }
            names.pop();
        }
        None
    }
}

fn value_at<'d>(object: &'d Object, names: &[String]) -> Option<&'d Value> {
    let (last, outer) = names.split_last()?;
    outer.iter().try_fold(object, |object, name| object.get(name)?.as_object())?.get(last)
}

/// The field that a heading spells: a path, a JSON list of names, or else one name.
fn parse_heading(heading: &str) -> FieldNamePath {
    if heading.starts_with("[\"")
        && let Ok(names) = serde_json::from_str(heading)
    {
        return names;
    }
    match FieldPath::parse(heading) {
        Ok(path) => path.split_keeping_abbreviations().into_iter().map(str::to_owned).collect(),
        Err(_) => vec![heading.to_owned()],
    }
}

/// Whether `import` reads this heading unchanged, and as a field.
fn survives_import(heading: &str) -> bool {
    !heading.is_empty() && heading.trim() == heading && !is_record_metadata_column(heading)
}

/// The simplest heading that spells exactly this field.
pub fn exact_heading(names: &[String]) -> String {
    [names.join("."), FieldPath::from_names(names).to_string()]
        .into_iter()
        .find(|heading| survives_import(heading) && parse_heading(heading) == names)
        .unwrap_or_else(|| serde_json::json!(names).to_string())
}

/// The names joined by dots, if this heading finds the field in a document that has no other field with this heading.
pub fn plain_heading(names: &[String]) -> Option<String> {
    Some(names.join("."))
        .filter(|text| survives_import(text) && parse_heading(text).join(".") == *text)
}

#[cfg(test)]
mod tests {
    use blockdb::doc;

    use super::*;

    #[test]
    fn each_field_has_a_heading_that_spells_it() {
        let cases: [(&[&str], &str); 8] = [
            (&["home", "city"], "home.city"),
            (&["No."], "No."),
            (&["Amount excl. VAT"], "Amount excl. VAT"),
            (&["service.name"], r"service\.name"),
            (&["$id"], "$id"),
            (&["$key"], r"\$key"),
            (&["a "], r#"["a "]"#),
            (&["a", ""], r#"["a",""]"#),
        ];
        for (names, heading) in cases {
            let names: FieldNamePath = names.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(exact_heading(&names), heading);
            assert_eq!(parse_heading(heading), names);
        }
    }

    #[test]
    fn a_name_with_a_dot_is_found_unless_it_has_its_own_column() {
        let object = doc! { "a.b": 1 }.to_object();
        let single_heading = Headings::new(vec!["a.b".to_owned()]);
        assert_eq!(single_heading.find_field(0, &object).unwrap().1, &Value::Int(1));
        let both = Headings::new(vec!["a.b".to_owned(), r"a\.b".to_owned()]);
        assert_eq!(
            (both.find_field(0, &object).is_some(), both.find_field(1, &object).is_some()),
            (false, true)
        );
    }
}
