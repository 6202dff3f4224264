//! The operand of `$words`: words, parts of words, phrases and networks, and whether a text has them.

use std::borrow::Cow;
use std::fmt;

use memchr::memmem;

use super::escapes::decoded;
use super::fold::{fold, separates};
use super::punctuation::{Punctuation, gaps};
use super::{Lookup, QUOTES, any_text};
use crate::document::Value;
use crate::query::Reached;
use crate::query::network::Network;

/// One or more words that must follow each other in one text. The first and the last one can be parts of words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Phrase {
    /// The phrase as it was typed.
    typed: String,
    /// The folded words. The space at an end is missing if the word can go on there.
    folded: String,
    /// Whether a star is at the start, and at the end.
    is_open: [bool; 2],
    punctuation: Option<Punctuation>,
    /// If the phrase is a network, its addresses are searched instead of its words.
    network: Option<Network>,
    /// False only for [`Phrase::as_in_earlier_versions`].
    reads_all: bool,
}

impl Phrase {
    /// Cuts a search at its spaces, except between quotes. Parts without words are left out.
    pub fn all_in(search: &str) -> Vec<Phrase> {
        let mut parts: Vec<&str> = Vec::new();
        let mut start = 0;
        let mut is_quoted = false;
        for (at, character) in search.char_indices() {
            is_quoted ^= QUOTES.contains(&character);
            if character.is_whitespace() && !is_quoted {
                parts.push(&search[start..at]);
                start = at;
            }
        }
        parts.push(&search[start..]);
        parts.into_iter().filter_map(|part| Phrase::of(part.trim())).collect()
    }

    fn of(typed: &str) -> Option<Phrase> {
        let mut folded = Some(fold(typed)).filter(|folded| folded != " ")?;
        let unquoted = typed.trim_matches(is_blank);
        let is_open = [unquoted.starts_with('*'), unquoted.ends_with('*')];
        let inner = unquoted.trim_matches('*').trim_matches(QUOTES);
        // In `10.1.*`, the star is not a part of the word `1`.
        if is_open[1] && !inner.ends_with(separates) {
            folded.pop();
        }
        if is_open[0] && !inner.starts_with(separates) {
            folded.remove(0);
        }
        // People search for `0.0.0.0/0` to find open firewall rules, and not every address.
        let network = Network::parse(typed).filter(|it| typed.contains('/') && !it.is_everything());
        let typed = typed.to_owned();
        let punctuation = Punctuation::of(inner);
        Some(Phrase { typed, folded, is_open, punctuation, network, reads_all: true })
    }

    /// The phrase as earlier versions matched it. They ignored punctuation, a star at the start, numbers and escapes.
    pub(in crate::query) fn as_in_earlier_versions(&self) -> Phrase {
        let mut folded = fold(&self.typed);
        if self.is_open[1] {
            folded.pop();
        }
        Phrase { folded, punctuation: None, network: None, reads_all: false, ..self.clone() }
    }

    /// The number of words.
    pub fn word_count(&self) -> usize {
        self.folded.split_ascii_whitespace().count()
    }

    /// Whether the digits of a number can have the phrase.
    pub(in crate::query) fn can_be_number(&self) -> bool {
        self.reads_all && self.folded.bytes().all(|byte| byte == b' ' || byte.is_ascii_digit())
    }

    /// Whether `text` has the phrase.
    pub fn is_in_text(&self, text: &str) -> bool {
        let has = |text: &str| match self.punctuation {
            None => self.may_fit(text) && self.find_words(&fold(text)).is_some(),
            Some(_) => self.position_in(text).is_some(),
        };
        has(text) || self.reads_all && decoded(text).is_some_and(|text| has(&text))
    }

    /// The text that has the phrase, which is `text` or its decoded form, and the byte at which the first word begins.
    pub fn locate<'t>(&self, text: &'t str) -> Option<(Cow<'t, str>, usize)> {
        let mut forms = decoded(text).map(Cow::Owned).into_iter().chain([Cow::Borrowed(text)]);
        forms.find_map(|text| self.position_in(&text).map(|at| (text, at)))
    }

    fn may_fit(&self, text: &str) -> bool {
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
        let folded = self.may_fit(text).then(|| fold(text))?;
        let mut at = self.find_words(&folded)?;
        let gaps = gaps(text);
        let mut counted = 0;
        let mut spaces = 0;
        loop {
            // The gap before the first word is the last space up to here.
            let end = at + folded[at..].chars().next()?.len_utf8();
            spaces += folded[counted..end].matches(' ').count();
            counted = end;
            let fits = |it: &Punctuation| it.fits(text, &gaps, spaces - 1, self.is_open);
            if self.punctuation.as_ref().is_none_or(fits) {
                return gaps.get(spaces - 1).map(|gap| gap.end);
            }
            at = end + self.find_words(&folded[end..])?;
        }
    }

    /// Whether a text or a number in `value` has the phrase.
    pub fn is_in(&self, value: &Value) -> bool {
        any_text(value, self.can_be_number(), &mut |text| self.is_in_text(text))
    }

    /// Whether one of the values at a path has the phrase.
    pub fn is_in_any(&self, reached: &Reached<'_>) -> bool {
        reached.values().iter().any(|value| self.is_in(value))
    }

    /// The keys that every text with the phrase has, if there are any. Also returns whether every text with these keys
    /// has the phrase.
    pub(in crate::query) fn lookup(&self) -> Option<(Lookup, bool)> {
        // The beginning of the first word can be unknown.
        let known = &self.folded[self.folded.find(' ')?..];
        if known == " " || self.network.is_some() {
            return None;
        }
        let (lookup, is_exact) = Lookup::of_words(known, !known.ends_with(' '));
        let is_plain = known == self.folded && self.punctuation.is_none() && self.reads_all;
        Some((lookup, is_exact && is_plain))
    }
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() || QUOTES.contains(&character)
}

/// As an operand of `$words`. Different phrases give different texts.
impl fmt::Display for Phrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.typed)
    }
}
