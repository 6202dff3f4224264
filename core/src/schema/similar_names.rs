//! Recognizes a misspelt name of a field, for the suggestions in errors and warnings.

/// Shorter names often differ in one letter, as `date` and `data` do.
const TYPO_CHARS_MIN: usize = 5;

/// Whether two names differ only in case and separators, and in one letter or the order of two. A digit makes
/// another name.
pub fn is_similar_name(a: &str, b: &str) -> bool {
    let is_significant = |it: &char| it.is_alphanumeric() || *it == '.';
    let [a, b] = [a, b].map(|it| Vec::from_iter(it.to_lowercase().chars().filter(is_significant)));
    let prefix_len = a.iter().zip(&b).take_while(|(a, b)| a == b).count();
    let reversed_pairs = a[prefix_len..].iter().rev().zip(b[prefix_len..].iter().rev());
    let suffix_len = reversed_pairs.take_while(|(a, b)| a == b).count();
    let is_long = a.len().max(b.len()) >= TYPO_CHARS_MIN;
    match (&a[prefix_len..a.len() - suffix_len], &b[prefix_len..b.len() - suffix_len]) {
        ([], []) => true,
        (a, b) if !is_long || a.iter().chain(b).any(|it| it.is_numeric()) => false,
        ([w, x], [y, z]) => (w, x) == (z, y),
        (a, b) => a.len().max(b.len()) == 1,
    }
}
