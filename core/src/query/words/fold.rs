//! Folds a text into words, so that letter case, accents and punctuation make no difference.
//!
//! The result is stored in indexes, so it must be the same in every release. `unicode_letters.rs` and the ranges in this
//! file fix the class of each character. Normalisation and letter case come from libraries, but only for the
//! characters of `unicode_letters.rs`, and Unicode keeps both stable for assigned characters
//! (<https://www.unicode.org/policies/stability_policy.html>). A test compares the folding of all characters with a
//! checksum. Other rules would need another name than `$words`.

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};

use super::unicode_letters;

/// The words of `text`, with one space before and after each: `" zoe paid "`. A text without words gives one space.
pub(super) fn fold_text(text: &str) -> String {
    let mut folded = String::with_capacity(text.len() + 2);
    folded.push(' ');
    if text.is_ascii() {
        for byte in text.bytes() {
            match byte.is_ascii_alphanumeric() {
                true => folded.push(char::from(byte.to_ascii_lowercase())),
                false => end_word(&mut folded),
            }
        }
    } else {
        for character in normalized(text) {
            match character {
                ' ' => end_word(&mut folded),
                _ if is_unspaced_script(character) => {
                    end_word(&mut folded);
                    folded.extend([character, ' ']);
                }
                _ => folded.push(character),
            }
        }
    }
    end_word(&mut folded);
    folded
}

/// Whether a character is a space, punctuation or another symbol.
pub(super) fn is_separator(character: char) -> bool {
    letter_or_space(character) == Some(' ')
}

/// The characters between two words, with one form for the apostrophes, the dashes and the full-width symbols.
pub(super) fn normalize_punctuation(gap: &str) -> String {
    let to_plain_form = |character: char| match character {
        '‘' | '’' | '\u{2bc}' => '\'',
        '\u{2010}'..='\u{2015}' | '\u{2212}' => '-',
        '\u{ff01}'..='\u{ff5e}' => char::from((u32::from(character) - 0xfee0) as u8),
        other => other,
    };
    gap.chars().filter(|it| !is_ignored(*it)).map(to_plain_form).collect()
}

fn end_word(folded: &mut String) {
    if !folded.ends_with(' ') {
        folded.push(' ');
    }
}

/// The letters of `text` in their plain form, and a space for each character that separates words.
fn normalized(text: &str) -> impl Iterator<Item = char> {
    // Symbols are removed first, because `™` would become letters. A decomposition can add accents and separators.
    let letters_and_spaces = text.chars().filter_map(letter_or_space);
    let decomposed = DecomposingNormalizerBorrowed::new_nfkd().normalize_iter(letters_and_spaces);
    let plain = decomposed.filter_map(letter_or_space).flat_map(fold_case);
    // Composing keeps syllables of Korean whole, and keeps `か` from matching `が`.
    ComposingNormalizerBorrowed::new_nfc().normalize_iter(plain.flat_map(to_plain_latin))
}

fn letter_or_space(character: char) -> Option<char> {
    match character {
        _ if character.is_ascii_alphanumeric() => Some(character),
        _ if character.is_ascii() => Some(' '),
        _ if is_ignored(character) => None,
        // Many keyboards produce this letter for an apostrophe.
        '\u{2bc}' => Some(' '),
        _ => Some(if unicode_letters::is_word_character(character) { character } else { ' ' }),
    }
}

/// The lower case of the upper case, which makes `ẞ`, `ß` and `ss` equal, and also `ς` and `σ`.
fn fold_case(character: char) -> impl Iterator<Item = char> {
    let lower = character.to_lowercase();
    let cased = lower.flat_map(char::to_uppercase).flat_map(char::to_lowercase);
    // A later version of Unicode may give an old letter a new partner.
    let is_stable =
        move |mapped: char| mapped == character || unicode_letters::is_word_character(mapped);
    cased.map(move |mapped| if is_stable(mapped) { mapped } else { character })
}

/// Replaces the Latin letters that have no decomposition, but that users of other keyboards type as plain letters.
fn to_plain_latin(character: char) -> impl Iterator<Item = char> {
    let (first, second) = match character {
        'æ' => ('a', Some('e')),
        'œ' => ('o', Some('e')),
        'đ' => ('d', None),
        'ħ' => ('h', None),
        'ł' => ('l', None),
        'ø' => ('o', None),
        other => (other, None),
    };
    std::iter::once(first).chain(second)
}

/// Whether a character neither belongs to a word nor ends it.
fn is_ignored(character: char) -> bool {
    matches!(
        u32::from(character),
        // Accents
        0x300..=0x36f | 0x1ab0..=0x1aff | 0x1dc0..=0x1dff | 0x20d0..=0x20ff | 0xfe20..=0xfe2f
        // The optional vowels of Hebrew and Arabic, and the stroke that stretches Arabic words
        | 0x591..=0x5bd | 0x5bf | 0x5c1..=0x5c2 | 0x5c4..=0x5c5 | 0x5c7
        | 0x610..=0x61a | 0x640 | 0x64b..=0x65f | 0x670
        // Soft hyphen, joiners, marks of direction, and variation selectors
        | 0xad | 0x61c | 0x180b..=0x180f | 0x200c..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f
        | 0xfe00..=0xfe0f | 0xfeff | 0xe0100..=0xe01ef
    )
}

/// Whether a letter belongs to a script that does not put spaces around words. Korean has spaces, but joins
/// particles to the word.
pub(super) fn is_unspaced_script(letter: char) -> bool {
    matches!(
        u32::from(letter),
        // Thai, Lao, Tibetan and Myanmar; Khmer; Tai scripts; Balinese; Javanese and further Myanmar and Tai
        0xe00..=0x109f | 0x1780..=0x17ff | 0x1950..=0x19df | 0x1a20..=0x1aaf | 0x1b00..=0x1b7f
        | 0xa980..=0xa9ff | 0xaa60..=0xaadf
        // Hangul
        | 0x1100..=0x11ff | 0xa960..=0xa97f | 0xac00..=0xd7ff
        // Kana, Bopomofo, Han and Yi
        | 0x3000..=0xa4cf | 0xf900..=0xfaff | 0x1aff0..=0x1b16f | 0x20000..=0x3ffff
    )
}
