//! Words in texts: the operator `$words`, and the keys of word indexes.
//!
//! ```text
//!   "Zoë paid INC-4711" ── fold ──▶ " zoe paid inc 4711 " ──▶ keys 4711, inc, paid, zoe     a text
//!   "inc-47*" ──────────── fold ──▶ " inc 47" ──────────────▶ lookup: inc and 47…           a Phrase
//! ```
//!
//! A text has a phrase if the folded text contains the folded phrase, with the typed punctuation
//! (`punctuation.rs`). Numbers count as texts, and so does the decoded form of a text with escapes (`escapes.rs`).
//! A scan checks exactly this. An index only selects the records that have the keys of the phrase. It stores
//! neither positions nor punctuation, so these records are checked too, unless the phrase is one key.
//!
//! Scripts without spaces have no words that could be found without a dictionary. Each of their characters counts
//! as a word, so a search finds any part of such a text. Single characters are too frequent to select records.
//! Therefore the key of such a character includes the next one.

mod escapes;
mod fields;
mod fold;
mod lookup;
mod phrase;
mod punctuation;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
mod unicode_letters;

pub use self::fields::WordFields;
pub use self::lookup::WordLookup;
pub use self::phrase::Phrase;
use crate::document::Value;

/// The name of the operator. It also marks the fields of a word index.
pub const WORDS_OPERATOR: &str = "$words";
/// The characters that begin and end a phrase. Keyboards of phones replace the first one by the others.
pub const QUOTES: [char; 4] = ['"', '“', '”', '„'];

/// Passes the texts in a value, and optionally the digits of its numbers, to `predicate` until it returns true. The
/// names of fields are not texts.
fn any_text_matches(
    value: &Value,
    includes_numbers: bool,
    predicate: &mut impl FnMut(&str) -> bool,
) -> bool {
    match value {
        Value::String(text) => predicate(text),
        Value::Int(number) if includes_numbers => predicate(&number.to_string()),
        Value::Float(number) if includes_numbers => predicate(&number.to_string()),
        Value::Array(items) => {
            items.iter().any(|item| any_text_matches(item, includes_numbers, predicate))
        }
        Value::Object(object) => {
            object.iter().any(|(_, it)| any_text_matches(it, includes_numbers, predicate))
        }
        _ => false,
    }
}
