//! The violations found in a document or a schema: a limited list and their total number. Paths are
//! linked on the stack during the walk and converted to text only for a violation, so valid
//! documents need no allocation.

use std::fmt::{self, Display, Write};

use crate::document::{Object, Value};
use crate::error::{Code, Error, Violation};
use crate::limits::{VIOLATION_FOUND_CHARS_MAX, VIOLATION_PATH_CHARS_MAX, VIOLATIONS_MAX};

/// The position of a value in its document, linked to its parents.
#[derive(Clone, Copy)]
pub(super) enum ValuePath<'p> {
    /// The document itself.
    Root,
    /// A field of the object at the path.
    Field(&'p ValuePath<'p>, &'p str),
    /// An item of the array at the path.
    Item(&'p ValuePath<'p>, usize),
}

/// Dotted, with array indexes as numbers.
impl Display for ValuePath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parent = match self {
            ValuePath::Root => return Ok(()),
            ValuePath::Field(parent, _) | ValuePath::Item(parent, _) => parent,
        };
        if !matches!(parent, ValuePath::Root) {
            write!(f, "{parent}.")?;
        }
        match self {
            ValuePath::Item(_, index) => write!(f, "{index}"),
            ValuePath::Field(_, name) => f.write_str(name),
            ValuePath::Root => Ok(()),
        }
    }
}

/// The violations found so far.
#[derive(Debug, Default)]
pub(super) struct ViolationList {
    list: Vec<Violation>,
    total: u64,
    first_message: String,
    advice: Option<&'static str>,
    /// Whether violations are only counted, and the first one is sufficient.
    is_count_only: bool,
    /// Whether the check was aborted because it took too many steps.
    is_aborted: bool,
}

impl ViolationList {
    /// For callers that only need to know whether there is a violation.
    pub(super) fn count_only() -> ViolationList {
        ViolationList { is_count_only: true, ..ViolationList::default() }
    }

    /// Whether further violations would not change the result.
    pub(super) fn can_stop_early(&self) -> bool {
        self.is_aborted || (self.is_count_only && self.total > 0)
    }

    /// Aborts the check. The document counts as invalid.
    pub(super) fn abort(&mut self) {
        self.total += 1;
        self.is_aborted = true;
    }

    /// Whether the check was aborted.
    pub(super) fn is_aborted(&self) -> bool {
        self.is_aborted
    }

    /// Adds a violation: the value at `path` violates `rule`.
    pub(super) fn add(
        &mut self,
        path: impl Display,
        rule: &str,
        expected: impl Display,
        found: impl Display,
    ) {
        self.total += 1;
        if self.is_count_only || self.is_full() {
            return;
        }
        let violation = Violation {
            path: truncate_with_ellipsis(path, VIOLATION_PATH_CHARS_MAX),
            rule: rule.to_owned(),
            found: truncate_with_ellipsis(found, VIOLATION_FOUND_CHARS_MAX),
        };
        if self.list.is_empty() {
            let location = match violation.path.as_str() {
                "" => String::new(),
                path => format!("{}: ", truncate_with_ellipsis(path, VIOLATION_FOUND_CHARS_MAX)),
            };
            let expected = truncate_with_ellipsis(expected, 4 * VIOLATION_FOUND_CHARS_MAX);
            self.first_message =
                format!("{location}{rule}: expected {expected}, found {}", violation.found);
        }
        self.list.push(violation);
    }

    /// Ends the message of the error with `advice`.
    pub(super) fn advise(&mut self, advice: &'static str) {
        self.advice = Some(advice);
    }

    /// Whether the list has reached its limit.
    pub(super) fn is_full(&self) -> bool {
        self.list.len() == VIOLATIONS_MAX
    }

    /// The total number of violations, including those that are not listed.
    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// A sentence with the first violation and the total number.
    pub(super) fn summary(&self) -> String {
        match self.total {
            0 | 1 => self.first_message.clone(),
            total if total as usize > self.list.len() => {
                format!(
                    "{} ({total} in all, the first {VIOLATIONS_MAX} listed)",
                    self.first_message
                )
            }
            total => format!("{} ({total} in all)", self.first_message),
        }
    }

    /// An error with this `message` and the list of violations.
    pub(super) fn into_error(self, code: Code, message: &str) -> Error {
        let error = Error::new(code, format!("{message}: {}", self.summary()));
        self.advice.into_iter().fold(error, Error::note).with_errors(self.list)
    }

    pub(super) fn into_violations(self) -> Vec<Violation> {
        self.list
    }
}

/// The text of `value`, truncated to `chars_max` characters. The rest is never generated.
pub(super) fn truncate_with_ellipsis(value: impl Display, chars_max: usize) -> String {
    let mut writer = TruncatingWriter { text: String::new(), remaining_chars: chars_max };
    if write!(writer, "{value}").is_err() {
        writer.text.pop();
        writer.text.push('…');
    }
    writer.text
}

struct TruncatingWriter {
    text: String,
    remaining_chars: usize,
}

impl Write for TruncatingWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for char in text.chars() {
            self.remaining_chars = self.remaining_chars.checked_sub(1).ok_or(fmt::Error)?;
            self.text.push(char);
        }
        Ok(())
    }
}

/// Displays a value as JSON. For binary data, only the length is shown.
pub(super) struct DisplayValue<'v>(pub(super) &'v Value);

impl Display for DisplayValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Value::Null => f.write_str("null"),
            Value::Bool(value) => write!(f, "{value}"),
            Value::Int(value) => write!(f, "{value}"),
            Value::Float(value) => write!(f, "{value:?}"),
            Value::String(text) => write_text(f, text),
            Value::Binary(bytes) => write!(f, "binary of {} bytes", bytes.len()),
            Value::Timestamp(time) => write!(f, "timestamp {time}"),
            Value::Array(items) => write_array(f, items),
            Value::Object(fields) => write_object(f, fields),
        }
    }
}

/// Writes single characters, so that truncation also stops the work.
fn write_text(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    for char in text.chars() {
        if char == '\'' { f.write_char(char)? } else { write!(f, "{}", char.escape_debug())? }
    }
    f.write_char('"')
}

fn write_array(f: &mut fmt::Formatter<'_>, items: &[Value]) -> fmt::Result {
    f.write_char('[')?;
    for (index, item) in items.iter().enumerate() {
        let comma = if index > 0 { "," } else { "" };
        write!(f, "{comma}{}", DisplayValue(item))?;
    }
    f.write_char(']')
}

fn write_object(f: &mut fmt::Formatter<'_>, fields: &Object) -> fmt::Result {
    f.write_char('{')?;
    for (index, (name, value)) in fields.iter().enumerate() {
        f.write_str(if index > 0 { "," } else { "" })?;
        write_text(f, name)?;
        write!(f, ":{}", DisplayValue(value))?;
    }
    f.write_char('}')
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_reported_value_is_shortened_at_a_character_boundary() {
        assert_eq!(truncate_with_ellipsis("ä".repeat(80), 80), "ä".repeat(80));
        assert_eq!(truncate_with_ellipsis("ä".repeat(81), 80), format!("{}…", "ä".repeat(79)));
        let text = Value::from("x".repeat(1 << 20));
        let short = truncate_with_ellipsis(DisplayValue(&text), 80);
        assert_eq!((short.chars().count(), &short[..3]), (80, "\"xx"));
    }

    #[test]
    fn a_path_is_dotted_and_an_index_is_a_number() {
        let tags = ValuePath::Field(&ValuePath::Root, "tags");
        let item = ValuePath::Item(&tags, 3);
        assert_eq!(ValuePath::Root.to_string(), "");
        assert_eq!(ValuePath::Field(&item, "name").to_string(), "tags.3.name");
    }
}
