//! The operand of `$words`: words, parts of words, phrases and networks, and whether a text has them.

use std::borrow::Cow;
use std::fmt;

use memchr::memmem;

use super::escapes::decode_escapes;
// Folding gives the words of a text in a normal form, separated and surrounded by single spaces.
use super::fold::{fold_text, is_separator};
use super::punctuation::{Punctuation, word_gaps};
use super::{QUOTES, WordLookup, any_text_matches};
use crate::document::Value;
use crate::query::PathValues;
use crate::query::cidr::IpNetwork;

/// One or more words that must follow each other in one text. The first and the last one can be parts of words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Phrase {
    /// The phrase as it was typed.
    original: String,
    /// The folded words. The space at an end is missing if the word can go on there.
    folded: String,
    /// Whether a star is at the start, and at the end.
    has_wildcard_at_start_and_end: [bool; 2],
    punctuation: Option<Punctuation>,
    /// If the phrase is a network, its addresses are searched instead of its words.
    network: Option<IpNetwork>,
    /// False only for [`Phrase::to_legacy`].
    matches_numbers_and_escapes: bool,
}

impl Phrase {
    /// Cuts a search at its spaces, except between quotes. Parts without words are left out.
    pub fn parse_all(search: &str) -> Vec<Phrase> {
        let mut parts: Vec<&str> = Vec::new();
        let mut start = 0;
        let mut is_quoted = false;
        for (offset, character) in search.char_indices() {
            is_quoted ^= QUOTES.contains(&character);
            if character.is_whitespace() && !is_quoted {
                parts.push(&search[start..offset]);
                start = offset;
            }
        }
        parts.push(&search[start..]);
        parts.into_iter().filter_map(|part| Phrase::parse(part.trim())).collect()
    }

    fn parse(original: &str) -> Option<Phrase> {
        let mut folded = Some(fold_text(original)).filter(|folded| folded != " ")?;
        let unquoted = original.trim_matches(is_space_or_quote);
        let has_wildcard = [unquoted.starts_with('*'), unquoted.ends_with('*')];
        let inner = unquoted.trim_matches('*').trim_matches(QUOTES);
        // In `10.1.*`, the star is not a part of the word `1`.
        if has_wildcard[1] && !inner.ends_with(is_separator) {
            folded.pop();
        }
        if has_wildcard[0] && !inner.starts_with(is_separator) {
            folded.remove(0);
        }
        // People search for `0.0.0.0/0` to find open firewall rules, and not every address.
        let network = IpNetwork::parse(original)
            .filter(|it| original.contains('/') && !it.matches_all_addresses());
        let original = original.to_owned();
        let punctuation = Punctuation::parse(inner);
        Some(Phrase {
            original,
            folded,
            has_wildcard_at_start_and_end: has_wildcard,
            punctuation,
            network,
            matches_numbers_and_escapes: true,
        })
    }

    /// The phrase as earlier versions matched it. They ignored punctuation, a star at the start, numbers and escapes.
    pub(in crate::query) fn to_legacy(&self) -> Phrase {
        let mut folded = fold_text(&self.original);
        if self.has_wildcard_at_start_and_end[1] {
            folded.pop();
        }
        Phrase {
            folded,
            punctuation: None,
            network: None,
            matches_numbers_and_escapes: false,
            ..self.clone()
        }
    }

    /// The number of words.
    pub fn word_count(&self) -> usize {
        self.folded.split_ascii_whitespace().count()
    }

    /// Whether the digits of a number can have the phrase.
    pub(in crate::query) fn can_match_number(&self) -> bool {
        self.matches_numbers_and_escapes
            && self.folded.bytes().all(|byte| byte == b' ' || byte.is_ascii_digit())
    }

    /// Whether `text` has the phrase.
    pub fn matches_text(&self, text: &str) -> bool {
        let has_phrase = |text: &str| match self.punctuation {
            None => self.is_long_enough(text) && self.find_words(&fold_text(text)).is_some(),
            Some(_) => self.position_in(text).is_some(),
        };
        has_phrase(text)
            || self.matches_numbers_and_escapes
                && decode_escapes(text).is_some_and(|text| has_phrase(&text))
    }

    /// The text that has the phrase, which is `text` or its decoded form, and the byte at which the first word begins.
    pub fn locate<'t>(&self, text: &'t str) -> Option<(Cow<'t, str>, usize)> {
        let mut forms =
            decode_escapes(text).map(Cow::Owned).into_iter().chain([Cow::Borrowed(text)]);
        forms.find_map(|text| self.position_in(&text).map(|offset| (text, offset)))
    }

    fn is_long_enough(&self, text: &str) -> bool {
        // Folding does not make ASCII longer, except for the spaces at its ends.
        text.len() + 2 >= self.folded.len() || !text.is_ascii()
    }

    fn find_words(&self, folded: &str) -> Option<usize> {
        memmem::find(folded.as_bytes(), self.folded.as_bytes())
    }

    fn position_in(&self, text: &str) -> Option<usize> {
        if let Some(network) = self.network {
            return network.position_in(text);
        }
        let folded = self.is_long_enough(text).then(|| fold_text(text))?;
        let mut offset = self.find_words(&folded)?;
        let gaps = word_gaps(text);
        let mut counted_until = 0;
        let mut space_count = 0;
        loop {
            // The gap before the first word is the last space up to here.
            let end = offset + folded[offset..].chars().next()?.len_utf8();
            space_count += folded[counted_until..end].matches(' ').count();
            counted_until = end;
            let punctuation_matches = |it: &Punctuation| {
                it.matches_at(text, &gaps, space_count - 1, self.has_wildcard_at_start_and_end)
            };
            if self.punctuation.as_ref().is_none_or(punctuation_matches) {
                return gaps.get(space_count - 1).map(|gap| gap.end);
            }
            offset = end + self.find_words(&folded[end..])?;
        }
    }

    /// Whether a text or a number in `value` has the phrase.
    pub fn matches_value(&self, value: &Value) -> bool {
        any_text_matches(value, self.can_match_number(), &mut |text| self.matches_text(text))
    }

    /// Whether one of the values at a path has the phrase.
    pub fn matches_any_value(&self, path_values: &PathValues<'_>) -> bool {
        path_values.values().iter().any(|value| self.matches_value(value))
    }

    /// The keys that every text with the phrase has, if there are any. Also returns whether every text with these keys
    /// has the phrase.
    pub(in crate::query) fn index_lookup(&self) -> Option<(WordLookup, bool)> {
        // The beginning of the first word can be unknown.
        let indexable = &self.folded[self.folded.find(' ')?..];
        if indexable == " " || self.network.is_some() {
            return None;
        }
        let (lookup, is_exact) = WordLookup::for_words(indexable, !indexable.ends_with(' '));
        let is_plain = indexable == self.folded
            && self.punctuation.is_none()
            && self.matches_numbers_and_escapes;
        Some((lookup, is_exact && is_plain))
    }
}

fn is_space_or_quote(character: char) -> bool {
    character.is_whitespace() || QUOTES.contains(&character)
}

/// As an operand of `$words`. Different phrases give different texts.
impl fmt::Display for Phrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.original)
    }
}
