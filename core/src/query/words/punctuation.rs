//! The punctuation of a phrase. The words select candidate positions in a text, and these rules check each
//! position.

use std::net::Ipv6Addr;
use std::ops::Range;

use super::QUOTES;
use super::fold::{fold_text, is_separator, normalize_punctuation};

/// The bytes of `text` before, between and after its words: one range for each space of `fold_text(text)`.
pub(super) fn word_gaps(text: &str) -> Vec<Range<usize>> {
    let mut gaps = Vec::new();
    let mut gap_start = 0;
    let mut offset = 0;
    for piece in text.split_inclusive(is_separator) {
        let letters = piece.trim_end_matches(is_separator);
        let words = match letters.is_ascii() {
            true => usize::from(!letters.is_empty()),
            false => fold_text(letters).split_ascii_whitespace().count(),
        };
        if words > 0 {
            gaps.push(gap_start..offset);
            // In a script without spaces, each word has about one character.
            let starts = letters.char_indices().skip(1).map(|(start, _)| start);
            let starts = starts.chain(std::iter::repeat(letters.len())).take(words - 1);
            gaps.extend(starts.map(|start| offset + start..offset + start));
            gap_start = offset + letters.len();
        }
        offset += piece.len();
    }
    gaps.push(gap_start..text.len());
    gaps
}

/// What must be before, between and after the words of a phrase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Punctuation {
    /// The expected text before, between and after the words.
    expected_gaps: Vec<Gap>,
    address_kind: Option<AddressKind>,
}

/// The characters before, between or after the words of a phrase.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Gap {
    symbols: String,
    /// Whether there are spaces or quotes next to the symbols.
    is_spaced: bool,
}

/// The kinds of phrases that must not be a part of a longer one of their kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AddressKind {
    Mail,
    /// Numbers with dots, such as an IPv4 address or a version.
    Dotted,
    Ipv6,
}

impl Punctuation {
    /// The punctuation of a phrase without its stars. `None` if it has only words and spaces.
    pub fn parse(phrase: &str) -> Option<Punctuation> {
        let gap = |range: Range<usize>| {
            let normalized = normalize_punctuation(&phrase[range]);
            let symbols = without_spaces(&normalized);
            let is_spaced = symbols.len() < normalized.len();
            Gap { symbols, is_spaced }
        };
        let expected_gaps: Vec<Gap> = word_gaps(phrase).into_iter().map(gap).collect();
        let address = match phrase {
            _ if phrase.contains(char::is_whitespace) => None,
            _ if phrase.parse::<Ipv6Addr>().is_ok() => Some(AddressKind::Ipv6),
            _ if phrase.contains('@') => Some(AddressKind::Mail),
            _ if phrase.chars().all(|it| it == '.' || it.is_ascii_digit()) => {
                Some(AddressKind::Dotted)
            }
            _ => None,
        };
        let has_symbols = expected_gaps.iter().any(|gap| !gap.symbols.is_empty());
        has_symbols.then_some(Punctuation { expected_gaps, address_kind: address })
    }

    /// Whether the words of `text` from its gap `first_gap_index` on have this punctuation. `has_wildcard` is true for each end of
    /// the phrase that has a star.
    pub fn matches_at(
        &self,
        text: &str,
        gaps: &[Range<usize>],
        first_gap_index: usize,
        has_wildcard: [bool; 2],
    ) -> bool {
        let last = self.expected_gaps.len() - 1;
        let Some(gaps) = gaps.get(first_gap_index..=first_gap_index + last) else { return false };
        let has_symbols = |(gap_index, Gap { symbols, is_spaced }): (usize, &Gap)| {
            let actual = normalize_punctuation(&text[gaps[gap_index].clone()]);
            match gap_index {
                _ if symbols.is_empty() => true,
                _ if *is_spaced => without_spaces(&actual).contains(symbols.as_str()),
                0 => actual.ends_with(symbols.as_str()),
                _ if gap_index == last => actual.starts_with(symbols.as_str()),
                _ => actual == *symbols,
            }
        };
        let (before, after) = (&text[..gaps[0].end], &text[gaps[last].start..]);
        self.expected_gaps.iter().enumerate().all(has_symbols)
            && (has_wildcard[0]
                || !self.address_continues(
                    before.chars().rev(),
                    &self.expected_gaps[0].symbols,
                    "._+-",
                ))
            && (has_wildcard[1]
                || !self.address_continues(after.chars(), &self.expected_gaps[last].symbols, ".-"))
    }

    /// Whether the address continues in the characters next to its outermost word. `end_symbols` are the symbols of
    /// the phrase at this end, and `mail_joiners` those that can join words of a mail address there.
    fn address_continues(
        &self,
        next: impl Iterator<Item = char>,
        end_symbols: &str,
        mail_joiners: &str,
    ) -> bool {
        let mut next = next.skip(end_symbols.chars().count());
        let first = next.next().unwrap_or(' ');
        let second = next.next().unwrap_or(' ');
        match self.address_kind {
            Some(AddressKind::Ipv6) => {
                first.is_ascii_hexdigit()
                    || first == ':' && (second == ':' || second.is_ascii_hexdigit())
            }
            _ if !end_symbols.is_empty() => false,
            Some(AddressKind::Mail) => mail_joiners.contains(first) && second.is_alphanumeric(),
            Some(AddressKind::Dotted) => first == '.' && second.is_ascii_digit(),
            None => false,
        }
    }
}

fn without_spaces(gap: &str) -> String {
    gap.replace(|it: char| it.is_whitespace() || QUOTES.contains(&it), "")
}
