//! Finds the end of a JSON value by its brackets, while the text arrives in pieces.

/// The open brackets and strings at one place in a JSON text.
#[derive(Debug, Default)]
pub struct Nesting {
    depth: usize,
    is_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// A place within this number of objects and arrays.
    pub fn within(depth: usize) -> Self {
        Nesting { depth, ..Nesting::default() }
    }

    /// Follows the next piece of the text. Returns the length up to the end of the outermost value if this piece
    /// contains it.
    pub fn end_in(&mut self, piece: &[u8]) -> Option<usize> {
        for (at, byte) in piece.iter().enumerate() {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_string => self.is_escaped = true,
                b'"' => self.is_string = !self.is_string,
                b'{' | b'[' if !self.is_string => self.depth += 1,
                b'}' | b']' if !self.is_string => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            if self.depth == 0 && !self.is_string {
                return Some(at + 1);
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
            let mut nesting = Nesting::default();
            let first = nesting.end_in(&text[..cut]);
            let end = first.or_else(|| nesting.end_in(&text[cut..]).map(|length| cut + length));
            assert_eq!(end, Some(24), "cut at {cut}");
        }
        assert_eq!(Nesting::within(2).end_in(b"], \"n\": 1} {"), Some(10));
        assert_eq!(Nesting::default().end_in(b"\"text"), None);
    }
}
