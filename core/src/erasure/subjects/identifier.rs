//! The value that identifies a person, and which values and texts contain it.

use std::borrow::Cow;

use icu_normalizer::ComposingNormalizerBorrowed;

use crate::document::Value;
use crate::error::{Error, Result};

/// Shorter identifiers occur in texts by chance.
const SEARCHABLE_CHARS_MIN: usize = 3;
/// The same for numbers: the reason "request 2026-17" does not name the customers 2026 and 17.
const SEARCHABLE_DIGITS_MIN: usize = 6;

/// The value that identifies a person.
#[derive(Debug)]
pub struct SubjectId<'a> {
    /// Its normalized form.
    normalized_text: Cow<'a, str>,
    lowercase: String,
    /// The integer that is written as `normalized_text`.
    number: Option<i64>,
}

/// How a value compares with a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SubjectMatch {
    /// It is another value.
    None,
    /// It contains the subject next to other text or values, so it can also be about other people.
    PartialMatch,
    /// It differs only in letter case, which can make it the identifier of another person.
    OtherCase,
    /// It identifies the person.
    Exact,
}

impl<'a> SubjectId<'a> {
    /// Fails with `invalid_argument` if `text` is empty or only white space.
    pub fn new(text: &'a str) -> Result<Self> {
        let text = normalize_subject(text);
        if text.is_empty() {
            return Err(Error::invalid("the subject is empty"));
        }
        // "007" and "+7" are not the number 7, which can identify another person.
        let number = text.parse::<i64>().ok().filter(|number| number.to_string() == *text);
        Ok(SubjectId { lowercase: text.to_lowercase(), normalized_text: text, number })
    }

    /// Compares a value of a marked field. Only e-mail addresses match in any letter case, because generated
    /// identifiers such as `cus_Ab1` and `cus_aB1` belong to different people.
    pub(crate) fn compare(&self, value: &Value) -> SubjectMatch {
        match value {
            Value::String(text) => match normalize_subject(text) {
                text if text == self.normalized_text => SubjectMatch::Exact,
                text if !self.equals_ignoring_case(&text) => self.match_in_text(&text),
                _ if self.normalized_text.contains('@') => SubjectMatch::Exact,
                _ => SubjectMatch::OtherCase,
            },
            Value::Object(fields) => self.match_in_values(fields.iter().map(|(_, field)| field)),
            Value::Array(items) => self.match_in_values(items.iter()),
            Value::Int(number) if self.number == Some(*number) => SubjectMatch::Exact,
            Value::Float(float) if self.number.is_some_and(|it| float_equals_int(*float, it)) => {
                SubjectMatch::Exact
            }
            _ => SubjectMatch::None,
        }
    }

    /// Looks for the subject in a text that does not identify the person by itself.
    pub(super) fn match_in_text(&self, text: &str) -> SubjectMatch {
        if self.occurs_in(text) { SubjectMatch::PartialMatch } else { SubjectMatch::None }
    }

    fn match_in_values<'v>(&self, values: impl Iterator<Item = &'v Value>) -> SubjectMatch {
        let best = values.map(|value| self.compare(value)).max();
        best.unwrap_or(SubjectMatch::None).min(SubjectMatch::PartialMatch)
    }

    fn equals_ignoring_case(&self, text: &str) -> bool {
        match text.is_ascii() && self.normalized_text.is_ascii() {
            true => text.eq_ignore_ascii_case(&self.normalized_text),
            // Both directions, because the lower case of the Kelvin sign is "k" too.
            false => {
                text.to_lowercase() == self.lowercase
                    && text.to_uppercase() == self.normalized_text.to_uppercase()
            }
        }
    }

    /// Whether `text` is the subject in any letter case, or contains it as a word.
    pub(super) fn occurs_in(&self, text: &str) -> bool {
        let text = normalize_subject(text).to_lowercase();
        let is_number = self.normalized_text.bytes().all(|byte| byte.is_ascii_digit());
        if self.normalized_text.chars().count()
            < if is_number { SEARCHABLE_DIGITS_MIN } else { SEARCHABLE_CHARS_MIN }
        {
            return text == self.lowercase;
        }
        text.match_indices(self.lowercase.as_str()).any(|(offset, matched)| {
            let (before, after) = (&text[..offset], &text[offset + matched.len()..]);
            !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
        })
    }

    /// Refuses the reason of an erasure if it names the person. The error does not, because the audit log stores it.
    pub fn reject_identifying_reason(&self, reason: &str) -> Result<()> {
        match self.occurs_in(reason.trim()) {
            false => Ok(()),
            true => Err(Error::invalid(
                "the reason names the person, and it would stay in the log for ever; nothing was erased. Use the \
                 number of the request as the reason",
            )),
        }
    }
}

/// `text` without white space and byte-order marks around it, and with composed letters (NFC).
pub(crate) fn normalize_subject(text: &str) -> Cow<'_, str> {
    let text = text.trim_matches(|it: char| it.is_whitespace() || it == '\u{FEFF}');
    // NFC turns these three into ASCII. An address with the Kelvin sign must not find that of another person with "K".
    match text.is_ascii() || text.contains(['\u{212A}', '\u{037E}', '\u{1FEF}']) {
        true => Cow::Borrowed(text),
        false => ComposingNormalizerBorrowed::new_nfc().normalize(text),
    }
}

fn float_equals_int(float: f64, number: i64) -> bool {
    float.fract() == 0.0 && float as i128 == i128::from(number)
}
