//! The operand of `$words`: words, prefixes and phrases, and whether a text has them.

use std::fmt;

use memchr::memmem;

use super::fold::fold;
use super::{Lookup, QUOTES, any_text};
use crate::collection::query::Reached;
use crate::document::Value;

/// One or more words that must follow each other in one text. The last one can be a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::collection::query) struct Phrase {
    /// The folded words. The space at the end is missing after a prefix.
    folded: String,
}

impl Phrase {
    /// Cuts a search at its spaces, except between quotes. Parts without words are left out.
    pub fn all_in(search: &str) -> Vec<Phrase> {
        let mut parts: Vec<&str> = Vec::new();
        let (mut start, mut is_quoted) = (0, false);
        for (at, character) in search.char_indices() {
            is_quoted ^= QUOTES.contains(&character);
            if character.is_whitespace() && !is_quoted {
                parts.push(&search[start..at]);
                start = at;
            }
        }
        parts.push(&search[start..]);
        parts.into_iter().filter_map(Phrase::of).collect()
    }

    fn of(part: &str) -> Option<Phrase> {
        let mut folded = Some(fold(part)).filter(|folded| folded != " ")?;
        let is_closing = |character: char| character.is_whitespace() || QUOTES.contains(&character);
        if part.trim_end_matches(is_closing).ends_with('*') {
            folded.pop();
        }
        Some(Phrase { folded })
    }

    fn is_prefix(&self) -> bool {
        !self.folded.ends_with(' ')
    }

    /// The number of words.
    pub fn word_count(&self) -> usize {
        self.folded.split_ascii_whitespace().count()
    }

    /// Whether `text` has the phrase.
    pub fn is_in_text(&self, text: &str) -> bool {
        // Folding does not make ASCII longer, except for the spaces at its ends.
        let is_too_short = text.len() + 2 < self.folded.len() && text.is_ascii();
        !is_too_short && memmem::find(fold(text).as_bytes(), self.folded.as_bytes()).is_some()
    }

    /// Whether a text in `value` has the phrase.
    pub fn is_in(&self, value: &Value) -> bool {
        any_text(value, &mut |text| self.is_in_text(text))
    }

    /// Whether a text in one of the values at a path has the phrase.
    pub fn is_in_any(&self, reached: &Reached<'_>) -> bool {
        reached.values().iter().any(|value| self.is_in(value))
    }

    /// The keys that every text with the phrase has. Also returns whether every text with these keys has the phrase.
    pub fn lookup(&self) -> (Lookup, bool) {
        Lookup::of_words(&self.folded, self.is_prefix())
    }
}

/// As an operand of `$words`. Different phrases give different texts.
impl fmt::Display for Phrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quote = if self.word_count() > 1 { "\"" } else { "" };
        let star = if self.is_prefix() { "*" } else { "" };
        write!(f, "{quote}{}{star}{quote}", self.folded.trim_ascii())
    }
}
