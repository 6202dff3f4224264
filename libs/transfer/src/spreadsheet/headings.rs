//! The headings of a table, and the fields of a document that they name. `export` fills a cell from the field that
//! [`Headings::locate`] finds, and `import` compares the cell with the same field.

use std::borrow::Cow;
use std::collections::HashSet;

use blockdb::hosting::collections::{FieldPath, PathValues};
use blockdb::{Object, Value};

/// The column with the key.
pub const KEY: &str = "$key";
/// The column with the number of the revision.
pub const REVISION: &str = "$revision";
/// The columns for the record's own values. They are not part of the documents.
pub const ATTRIBUTES: [&str; 6] = [KEY, "$seq", REVISION, "$time", "$actor", "$transaction"];
/// The column that shows the event time as a time. It is computed from a field.
pub const EVENT_TIME: &str = "$event_time";

/// Whether a column of an export is not part of the documents.
pub fn is_attribute(heading: &str) -> bool {
    ATTRIBUTES.contains(&heading) || heading == EVENT_TIME
}

/// The names that lead to a field, outermost first.
pub type Names = Vec<String>;

/// The headings of the columns that contain fields.
#[derive(Debug, Default)]
pub struct Headings {
    texts: Vec<String>,
    /// The field that each heading spells.
    names: Vec<Names>,
    /// The same fields. No other column finds them.
    claimed: HashSet<Names>,
    /// The path of each heading that can lead through an array.
    paths: Vec<Option<FieldPath>>,
}

impl Headings {
    pub fn new(texts: Vec<String>) -> Self {
        let names: Vec<Names> = texts.iter().map(|text| names_of(text)).collect();
        let path = |text: &String| FieldPath::parse(text).ok().filter(FieldPath::is_nested);
        let paths = texts.iter().map(path).collect();
        Headings { claimed: names.iter().cloned().collect(), names, paths, texts }
    }

    /// The headings as they are written.
    pub fn texts(&self) -> &[String] {
        &self.texts
    }

    /// The field that the heading of a column spells.
    pub fn names(&self, column: usize) -> &[String] {
        &self.names[column]
    }

    /// Finds the field of a column in a document. If the document lacks the field that the heading spells, dots are tried
    /// as parts of names, as in a filter.
    pub fn locate<'d>(
        &self,
        column: usize,
        object: &'d Object,
    ) -> Option<(Cow<'_, [String]>, &'d Value)> {
        let text = &self.texts[column];
        let names = &self.names[column];
        if let Some(value) = at(object, names) {
            return Some((Cow::Borrowed(names.as_slice()), value));
        }
        let mut found = Names::new();
        let value = self.search(object, text, &mut found)?;
        Some((Cow::Owned(found), value))
    }

    /// The list of the values of a column, if its heading leads through an array of objects.
    pub fn in_arrays(&self, column: usize, object: &Object) -> Option<Value> {
        let reached = PathValues::in_object(object, self.paths[column].as_ref()?);
        matches!(reached, PathValues::Many(_)).then(|| reached.into_value().into_owned())
    }

    /// Finds a field whose names, joined by dots, are `text`. `names` lead to `object`, and afterwards to the field.
    fn search<'d>(&self, object: &'d Object, text: &str, names: &mut Names) -> Option<&'d Value> {
        for end in text.match_indices('.').map(|(end, _)| end).chain([text.len()]) {
            let Some(value) = object.get(&text[..end]) else { continue };
            names.push(text[..end].to_owned());
            let found = match (text.get(end + 1..), value) {
                (None, value) => Some(value).filter(|_| !self.claimed.contains(names.as_slice())),
                (Some(rest), Value::Object(inner)) => self.search(inner, rest, names),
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

fn at<'d>(object: &'d Object, names: &[String]) -> Option<&'d Value> {
    let (last, outer) = names.split_last()?;
    outer.iter().try_fold(object, |object, name| object.get(name)?.as_object())?.get(last)
}

/// The field that a heading spells: a path, a JSON list of names, or else one name.
fn names_of(heading: &str) -> Names {
    if heading.starts_with("[\"")
        && let Ok(names) = serde_json::from_str(heading)
    {
        return names;
    }
    match FieldPath::parse(heading) {
        Ok(path) => path.likely_names().into_iter().map(str::to_owned).collect(),
        Err(_) => vec![heading.to_owned()],
    }
}

/// Whether `import` reads this heading unchanged, and as a field.
fn is_kept(heading: &str) -> bool {
    !heading.is_empty() && heading.trim() == heading && !is_attribute(heading)
}

/// The simplest heading that spells exactly this field.
pub fn exact(names: &[String]) -> String {
    [names.join("."), FieldPath::from_names(names).to_string()]
        .into_iter()
        .find(|heading| is_kept(heading) && names_of(heading) == names)
        .unwrap_or_else(|| serde_json::json!(names).to_string())
}

/// The names joined by dots, if this heading finds the field in a document that has no other field with this heading.
pub fn plain(names: &[String]) -> Option<String> {
    Some(names.join(".")).filter(|text| is_kept(text) && names_of(text).join(".") == *text)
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
            let names: Names = names.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(exact(&names), heading);
            assert_eq!(names_of(heading), names);
        }
    }

    #[test]
    fn a_name_with_a_dot_is_found_unless_it_has_its_own_column() {
        let object = doc! { "a.b": 1 }.to_object();
        let alone = Headings::new(vec!["a.b".to_owned()]);
        assert_eq!(alone.locate(0, &object).unwrap().1, &Value::Int(1));
        let both = Headings::new(vec!["a.b".to_owned(), r"a\.b".to_owned()]);
        assert_eq!(
            (both.locate(0, &object).is_some(), both.locate(1, &object).is_some()),
            (false, true)
        );
    }
}
