//! The fields of a word index, and the keys of a document in it.

use std::collections::BTreeSet;

use super::escapes::decode_escapes;
use super::fold::fold_text;
use super::lookup::word_keys;
use super::{WORDS_OPERATOR, any_text_matches};
use crate::document::{Object, Value};
use crate::error::{Error, Result};
use crate::limits::WORD_KEYS_MAX;
use crate::query::index_key::OVERSIZED_VALUES_KEY;
use crate::query::path::function_argument;
use crate::query::{FieldPath, PathValues};

/// The texts that a word index covers. Its keys do not show in which of them a word is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum WordFields {
    /// `$words`: all texts of a document.
    All,
    /// `$words(a)`, `$words(b)`, …: the texts in these fields.
    Named(Vec<FieldPath>),
}

impl WordFields {
    /// Whether this field of an index asks for words. A field of a document cannot be named like this, because its `$`
    /// would need a backslash.
    pub fn is_word_field(field: &str) -> bool {
        let field = field.strip_prefix('-').unwrap_or(field);
        field == WORDS_OPERATOR || function_argument(WORDS_OPERATOR, field).is_some()
    }

    /// Parses the fields of an index, of which at least one asks for words.
    pub(in crate::query) fn parse(fields: &[&str]) -> Result<Self> {
        if fields == [WORDS_OPERATOR] {
            return Ok(WordFields::All);
        }
        let mut paths = Vec::with_capacity(fields.len());
        // Other fields are checked first, so that the error names a field that is not for words.
        let (word_fields, other_fields): (Vec<&str>, _) =
            fields.iter().partition(|it| Self::is_word_field(it));
        for field in other_fields.into_iter().chain(word_fields) {
            let path =
                function_argument(WORDS_OPERATOR, field).map(FieldPath::parse).transpose()?;
            // A path such as `$number(…)` or `$time(…)` has a conversion.
            let Some(path) = path.filter(|path| path.conversion().is_none()) else {
                return Err(Error::invalid(format!(
                    "a word index cannot have the field {field}; give only {WORDS_OPERATOR} for all texts, or \
                     {WORDS_OPERATOR}(FIELD) for each field"
                )));
            };
            if paths.contains(&path) {
                return Err(Error::invalid(format!("the index field {field} is given twice")));
            }
            paths.push(path);
        }
        Ok(WordFields::Named(paths))
    }

    /// The fields as users write them.
    pub(in crate::query) fn to_strings(&self) -> Vec<String> {
        match self {
            WordFields::All => vec![WORDS_OPERATOR.to_owned()],
            WordFields::Named(paths) => {
                paths.iter().map(|it| format!("{WORDS_OPERATOR}({it})")).collect()
            }
        }
    }

    /// Whether the index has all words at `path`, or without a path all words of the document.
    pub(in crate::query) fn includes(&self, path: Option<&FieldPath>) -> bool {
        match self {
            WordFields::All => true,
            WordFields::Named(paths) => path.is_some_and(|path| paths.contains(path)),
        }
    }

    /// Whether the index has the words at `path` and no others.
    pub(in crate::query) fn covers_exactly(&self, path: Option<&FieldPath>) -> bool {
        match self {
            WordFields::All => path.is_none(),
            WordFields::Named(paths) => paths.len() == 1 && paths.first() == path,
        }
    }

    /// Whether the keys of a document can depend on its top-level field `name`.
    pub(in crate::query) fn depends_on(&self, name: &[u8]) -> bool {
        match self {
            WordFields::All => true,
            WordFields::Named(paths) => {
                paths.iter().any(|path| path.can_lead_to_top_level_field(name))
            }
        }
    }

    /// The keys of a document, sorted and unique. A document with too many has only [`OVERSIZED_VALUES_KEY`].
    pub(in crate::query) fn keys(&self, document: &Object) -> Vec<Vec<u8>> {
        self.collect_keys(document, true)
    }

    /// The keys that earlier versions gave a document. They read neither numbers nor escapes.
    pub(in crate::query) fn legacy_keys(&self, document: &Object) -> Vec<Vec<u8>> {
        self.collect_keys(document, false)
    }

    fn collect_keys(&self, document: &Object, with_numbers_and_escapes: bool) -> Vec<Vec<u8>> {
        let mut keys = BTreeSet::new();
        let mut add_keys_until_full = |text: &str| {
            word_keys(&fold_text(text))
                .any(|key| keys.insert(key.bytes) && keys.len() > WORD_KEYS_MAX)
        };
        let mut add_both_forms = |text: &str| {
            add_keys_until_full(text)
                || with_numbers_and_escapes
                    && decode_escapes(text).is_some_and(|it| add_keys_until_full(&it))
        };
        let mut add_value_until_full =
            |value: &Value| any_text_matches(value, with_numbers_and_escapes, &mut add_both_forms);
        let is_full = match self {
            WordFields::All => document.iter().any(|(_, value)| add_value_until_full(value)),
            WordFields::Named(paths) => paths.iter().any(|path| {
                PathValues::in_object(document, path)
                    .values()
                    .iter()
                    .any(|value| add_value_until_full(value))
            }),
        };
        if is_full { vec![OVERSIZED_VALUES_KEY.to_vec()] } else { keys.into_iter().collect() }
    }
}
