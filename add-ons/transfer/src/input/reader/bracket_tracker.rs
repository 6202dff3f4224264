//! Finds the end of a JSON value by its brackets, while the text arrives in pieces.

/// The open brackets and strings at one place in a JSON text.
#[derive(Debug, Default)]
pub struct BracketTracker {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl BracketTracker {
    /// A place within this number of objects and arrays.
    pub fn at_depth(depth: usize) -> Self {
        BracketTracker { depth, ..BracketTracker::default() }
    }

    /// Follows the next piece of the text. Returns the length up to the end of the outermost value if this piece
    /// contains it.
    pub fn find_end(&mut self, chunk: &[u8]) -> Option<usize> {
        for (offset, byte) in chunk.iter().enumerate() {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                b'{' | b'[' if !self.is_in_string => self.depth += 1,
                b'}' | b']' if !self.is_in_string => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            if self.depth == 0 && !self.is_in_string {
                return Some(offset + 1);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_the_same_however_the_text_is_cut() {
        let text = br#"{"a":["}","\"]"],"b":{}}, {"#;
        for cut in 0..text.len() {
            let mut brackets = BracketTracker::default();
            let first = brackets.find_end(&text[..cut]);
            let end = first.or_else(|| brackets.find_end(&text[cut..]).map(|length| cut + length));
            assert_eq!(end, Some(24), "cut at {cut}");
        }
        assert_eq!(BracketTracker::at_depth(2).find_end(b"], \"n\": 1} {"), Some(10));
        assert_eq!(BracketTracker::default().find_end(b"\"text"), None);
    }
}
