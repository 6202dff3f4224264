//! The keys of a folded (normalized) text in a word index, and the keys that a search looks up.

use super::fold::is_unspaced_script;
use crate::limits::WORD_KEY_BYTES_MAX;

/// A set of records, described by their keys in a word index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WordLookup {
    /// The records with this key.
    Key(Vec<u8>),
    /// The records with a key that begins with these bytes.
    Prefix(Vec<u8>),
    /// The records that are in all of these sets. There is at least one.
    All(Vec<WordLookup>),
    /// The records that are in any of these sets.
    Any(Vec<WordLookup>),
}

/// The key of one word of a folded text.
pub(super) struct WordKey {
    pub bytes: Vec<u8>,
    /// Whether the word is a character of a script without spaces.
    is_unspaced: bool,
    /// Whether the key also contains the next word.
    is_pair: bool,
}

/// The key of each word of a folded text, in the order of the text.
pub(super) fn word_keys(folded: &str) -> impl Iterator<Item = WordKey> {
    let mut words = folded.split_ascii_whitespace().peekable();
    std::iter::from_fn(move || {
        let word = words.next()?;
        let is_unspaced = word.starts_with(is_unspaced_script);
        let next = words.peek().filter(|next| is_unspaced && next.starts_with(is_unspaced_script));
        let mut bytes = word.as_bytes()[..word.len().min(WORD_KEY_BYTES_MAX)].to_vec();
        bytes.extend_from_slice(next.map_or(&[], |next| next.as_bytes()));
        Some(WordKey { bytes, is_unspaced, is_pair: next.is_some() })
    })
}

impl WordLookup {
    /// The lookup for successive words, of which there is at least one. Also returns whether it selects only records
    /// with these words in this order.
    pub(super) fn for_words(folded: &str, is_prefix: bool) -> (WordLookup, bool) {
        let mut keys: Vec<WordKey> = word_keys(folded).collect();
        let last = keys.pop().expect("a phrase has a word");
        let is_last_in_pair = keys.last().is_some_and(|key| key.is_pair);
        let is_untruncated = last.bytes.len() < WORD_KEY_BYTES_MAX;
        let mut parts: Vec<WordLookup> =
            keys.into_iter().map(|key| WordLookup::Key(key.bytes)).collect();
        match last {
            _ if is_last_in_pair => {}
            // In a text, another character may follow and be part of the key.
            _ if is_prefix || last.is_unspaced => parts.push(WordLookup::Prefix(last.bytes)),
            _ => parts.push(WordLookup::Key(last.bytes)),
        }
        let is_exact = parts.len() == 1 && is_untruncated;
        (WordLookup::all(parts), is_exact)
    }

    /// The records that are in all of `parts`, which must not be empty.
    pub(in crate::query) fn all(parts: Vec<WordLookup>) -> WordLookup {
        let flat = parts.into_iter().flat_map(|part| match part {
            WordLookup::All(inner) => inner,
            part => vec![part],
        });
        WordLookup::combine(flat, WordLookup::All)
    }

    /// The records that are in any of `parts`.
    pub(in crate::query) fn any(parts: Vec<WordLookup>) -> WordLookup {
        WordLookup::combine(parts.into_iter(), WordLookup::Any)
    }

    fn combine(
        parts: impl Iterator<Item = WordLookup>,
        join: fn(Vec<WordLookup>) -> WordLookup,
    ) -> WordLookup {
        let mut distinct = Vec::new();
        for part in parts {
            if !distinct.contains(&part) {
                distinct.push(part);
            }
        }
        <[WordLookup; 1]>::try_from(distinct).map_or_else(join, |[only]| only)
    }

    /// The number of keys and prefixes.
    pub fn range_count(&self) -> usize {
        match self {
            WordLookup::Key(_) | WordLookup::Prefix(_) => 1,
            WordLookup::All(parts) | WordLookup::Any(parts) => {
                parts.iter().map(WordLookup::range_count).sum()
            }
        }
    }
}
