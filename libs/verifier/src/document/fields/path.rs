//! Names in filters, sorts, projections and indexes: a dotted path into the document, or one of the
//! record's own values, such as `$key` and `$time`. [`PathValues`](super::PathValues) has the values at a
//! path. A *reading* converts them to numbers or times. A *route* is the text of a path, with or without
//! its backslash escapes, as a search follows it through a document.

use std::fmt;

use super::Coercion;
use crate::document::{ESCAPABLE_CHARS, Route, Unescaped};
use crate::error::{Error, Result, check_limit};
use crate::limits::{DOCUMENT_DEPTH_MAX, FIELD_PATH_BYTES_MAX};

/// The spelling of the field with the empty name at the top of a document. An empty text is more often a mistake.
const EMPTY_NAME: &str = "$empty";

/// A dotted path to a field of a document, such as `size` or `address.city`, or a reading of it: `$number(size)`.
///
/// A dot separates two names. Where that finds no value, dots are tried as parts of names. A backslash makes the next
/// `.`, `$`, `\`, `,`, `-` or space a part of the name.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// use blockdb::document::fields::FieldPath;
///
/// let path = FieldPath::from_names(["$ref", "gen_ai.tool"]);
/// assert_eq!(path.as_str(), r"\$ref.gen_ai\.tool");
/// assert!(path.names().eq(["$ref", "gen_ai.tool"]));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FieldPath {
    text: String,
    /// The start and the end of the names in `text`.
    span: (usize, usize),
    reading: Option<Coercion>,
    /// The names without their backslash escapes. `None` if they have no escape.
    unescaped: Option<Box<Unescaped>>,
    /// False only for [`FieldPath::with_legacy_semantics`].
    has_dotted_names: bool,
}

impl FieldPath {
    /// Parses a path. Returns `invalid_argument` if it is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        check_limit("the length of a field path in bytes", text.len(), FIELD_PATH_BYTES_MAX)?;
        let readings = [("$number", Coercion::Number), ("$time", Coercion::Time)];
        let parse_reading = |(name, reading): (&str, Coercion)| {
            Some((function_argument(name, text)?, Some(reading)))
        };
        let (names, reading) = readings.into_iter().find_map(parse_reading).unwrap_or((text, None));
        if names.is_empty() {
            return Err(Error::invalid(format!(
                "invalid field path {text:?}: use field names separated by dots, or {EMPTY_NAME} for the empty name"
            )));
        }
        if function_argument("$each", names).is_some() {
            return Err(Error::invalid(format!(
                "invalid field path {text:?}: $each(…) works only around a whole field in `by` of groups"
            )));
        }
        if names.starts_with('$') && names != EMPTY_NAME {
            return Err(Error::invalid(format!(
                "{names:?} is not a field of a document: names that begin with $ are operators, the record's own values \
                 such as $key, or the readings $number(…) and $time(…); for a field with this name, write \\{names} \
                 (in JSON \\\\{names})"
            )));
        }
        let end = text.len() - usize::from(reading.is_some());
        let start = if names == EMPTY_NAME { end } else { end - names.len() };
        let path = FieldPath::new(text.to_owned(), (start, end), reading);
        check_limit(
            "the length of a field path in names",
            path.names().count(),
            DOCUMENT_DEPTH_MAX,
        )?;
        Ok(path)
    }

    /// The exact spelling for these field names, outermost first. [`FieldPath::parse`] accepts it within its limits.
    pub fn from_names(names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut text = String::new();
        for (index, name) in names.into_iter().enumerate() {
            text.extend((index > 0).then_some('.'));
            let mut characters = name.as_ref().chars().peekable();
            while let Some(character) = characters.next() {
                let needs_backslash = match character {
                    '.' => true,
                    '$' => text.is_empty(),
                    '\\' => characters.peek().is_none_or(|next| ESCAPABLE_CHARS.contains(next)),
                    _ => false,
                };
                text.extend(needs_backslash.then_some('\\'));
                text.push(character);
            }
        }
        let span =
            if text.is_empty() { (EMPTY_NAME.len(), EMPTY_NAME.len()) } else { (0, text.len()) };
        FieldPath::new(if text.is_empty() { EMPTY_NAME.to_owned() } else { text }, span, None)
    }

    fn new(text: String, span: (usize, usize), reading: Option<Coercion>) -> Self {
        let unescaped = Unescaped::from_escaped_path(&text[span.0..span.1]).map(Box::new);
        FieldPath { text, span, reading, unescaped, has_dotted_names: true }
    }

    /// Cuts a list of paths at its commas, except at those after a backslash. Spaces around a path are removed, except
    /// for one after a backslash.
    pub fn split_list(list: &str) -> Vec<String> {
        let mut paths = Vec::new();
        let mut path = String::new();
        for segment in list.split(',') {
            path.push_str(segment);
            if ends_with_escape(&path) {
                path.push(',');
                continue;
            }
            let trimmed = path.trim();
            paths.push(
                if ends_with_escape(trimmed) { path.trim_start() } else { trimmed }.to_owned(),
            );
            path.clear();
        }
        // The list ends with a backslash, and not with the comma that was added.
        paths.extend(path.strip_suffix(',').map(|last| last.trim_start().to_owned()));
        paths
    }

    /// Whether the path can lead through an array, or to a name with a dot or a protected character. Earlier versions
    /// found fewer values at such a path.
    pub fn is_nested(&self) -> bool {
        self.text.contains(['.', '\\'])
    }

    /// Whether the path has a dot, and neither a reading nor a protected character.
    #[inline]
    pub(super) fn is_plain_dotted_path(&self) -> bool {
        self.reading.is_none() && self.unescaped.is_none() && self.text.bytes().any(|it| it == b'.')
    }

    /// The field names, outermost first, if every dot without a backslash separates two of them.
    pub fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.exact_route().names()
    }

    /// Like [`FieldPath::names`], but the dot of an abbreviation stays in its name: `No.`, `Amount excl. VAT`. That is
    /// a dot at an end of the path, before a space, or next to another dot.
    pub fn split_keeping_abbreviations(&self) -> Vec<&str> {
        let mut names = Vec::new();
        let mut route = Some(self.exact_route());
        let is_separator = |(name, rest): &(&str, Option<Route<'_>>)| {
            let begins_name = |next: char| next != '.' && !next.is_whitespace();
            let ends_name = !name.is_empty() && !name.ends_with('.');
            rest.is_none_or(|rest| ends_name && rest.text().starts_with(begins_name))
        };
        while let Some((name, rest)) =
            route.and_then(|route| route.next_name_splits().find(is_separator))
        {
            names.push(name);
            route = rest;
        }
        names
    }

    /// The path as written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The conversion of the stored values, if the path is `$number(…)` or `$time(…)`.
    pub fn conversion(&self) -> Option<Coercion> {
        self.reading
    }

    /// The path with the meaning that it had before names could contain dots. Stored indexes may still follow it.
    #[doc(hidden)]
    pub fn with_legacy_semantics(&self) -> Self {
        FieldPath { unescaped: None, has_dotted_names: false, ..self.clone() }
    }

    /// The routes to try, in order.
    #[inline]
    #[doc(hidden)]
    pub fn routes(&self) -> impl Iterator<Item = Route<'_>> {
        std::iter::once(self.written_route()).chain(self.unescaped.as_deref().map(Unescaped::route))
    }

    #[inline]
    fn written_route(&self) -> Route<'_> {
        let names = &self.text[self.span.0..self.span.1];
        if self.has_dotted_names {
            Route::from_literal_path(names)
        } else {
            Route::split_at_every_dot(names)
        }
    }

    fn exact_route(&self) -> Route<'_> {
        self.unescaped.as_deref().map_or_else(|| self.written_route(), Unescaped::route)
    }

    /// Whether the path can lead to the top-level field `name`, or into it.
    #[doc(hidden)]
    pub fn can_lead_to_top_level_field(&self, name: &[u8]) -> bool {
        self.routes().any(|route| route.ends_at(name) || route.descend_into(name).is_some())
    }

    /// Whether this path can name the same field as `other` or a field in it, in any spelling and with any reading.
    #[doc(hidden)]
    pub fn is_same_or_nested_in(&self, other: &FieldPath) -> bool {
        let passes_through =
            |route: Route<'_>, name: &str| route.next_name_splits().any(|(step, _)| step == name);
        self.routes().any(|route| other.routes().any(|other| passes_through(route, other.text())))
    }
}

/// The text between the parentheses, if `text` is `function(…)`.
#[doc(hidden)]
pub fn function_argument<'t>(function: &str, text: &'t str) -> Option<&'t str> {
    text.strip_prefix(function)?.strip_prefix('(')?.strip_suffix(')')
}

/// Whether `text` ends with a backslash that is not protected itself.
fn ends_with_escape(text: &str) -> bool {
    text.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The value that a condition or a sort uses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// `$key`: the record's key, a string.
    Key,
    /// `$seq`: the record's sequence number, an integer.
    Seq,
    /// `$time`: the record's commit time, a timestamp.
    Time,
    /// `$actor`: the principal that wrote the record, a string. Null without authentication.
    Actor,
    /// `$revision`: the record's revision, an integer from 1.
    Revision,
    /// `$transaction`: the id of the transaction that wrote the record, a string. Null for other writes.
    Transaction,
    /// A field of the document.
    Field(FieldPath),
}

impl Target {
    /// Parses a name. Returns `invalid_argument` if it is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        match text {
            "$key" => Ok(Target::Key),
            "$seq" => Ok(Target::Seq),
            "$time" => Ok(Target::Time),
            "$actor" => Ok(Target::Actor),
            "$revision" => Ok(Target::Revision),
            "$transaction" => Ok(Target::Transaction),
            _ => FieldPath::parse(text).map(Target::Field),
        }
    }

    /// The name as written.
    pub fn as_str(&self) -> &str {
        match self {
            Target::Key => "$key",
            Target::Seq => "$seq",
            Target::Time => "$time",
            Target::Actor => "$actor",
            Target::Revision => "$revision",
            Target::Transaction => "$transaction",
            Target::Field(path) => path.as_str(),
        }
    }

    /// Whether every record has a value other than null.
    pub fn is_present_in_every_record(&self) -> bool {
        matches!(self, Target::Key | Target::Seq | Target::Time | Target::Revision)
    }

    /// The path; `None` if it is not a field of the document.
    pub fn field(&self) -> Option<&FieldPath> {
        if let Target::Field(path) = self { Some(path) } else { None }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_path_is_refused_with_its_text() {
        for path in ["", "$number()", "$each(a)", "$number(a", "$", "$id", "$key.x", "$gt"] {
            let error = Target::parse(path).unwrap_err();
            assert!(error.detail().contains(&format!("{path:?}")), "{error}");
        }
        assert!(FieldPath::parse("$key").is_err(), "an index has no field $key");
        assert!(FieldPath::parse(&vec!["a"; 101].join(".")).is_err());
        assert!(FieldPath::parse(&"a".repeat(1025)).is_err());
        assert!(FieldPath::parse("a.$b").is_ok());
    }

    #[test]
    fn a_path_matches_itself_and_its_parent_paths() {
        let path = |text: &str| FieldPath::parse(text).unwrap();
        assert!(path("a.b").is_same_or_nested_in(&path("a")));
        assert!(path("a.b").is_same_or_nested_in(&path("a.b")));
        assert!(!path("ab").is_same_or_nested_in(&path("a")));
        assert!(!path("a").is_same_or_nested_in(&path("a.b")));
        assert!(path(r"$time(a\.b)").is_same_or_nested_in(&path("a.b")));
        assert!(!path(r"a\.b").is_same_or_nested_in(&path("a")));
    }
}
