//! Finds the ends of the documents in a body of plain JSON: arrays, or lines. It does not check the documents.

/// The position of the next byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// Before the first line, or after an array.
    #[default]
    Start,
    /// The body has lines. A later one that begins with a bracket is an ordinary line too.
    Lines,
    /// In an array, outside of strings.
    Array,
    /// In a string of an array.
    String,
    /// After a backslash in such a string.
    Escape,
}

/// Reads a body byte by byte.
#[derive(Debug, Default)]
pub struct ArrayScanner {
    position: Position,
    /// The open objects and arrays within the current element.
    depth: usize,
}

impl ArrayScanner {
    /// Reads the next byte. Returns whether it is between two documents: a newline, or a bracket or comma of the array.
    pub fn is_separator(&mut self, byte: u8) -> bool {
        let (position, is_separator) = match (self.position, byte) {
            (Position::Start, b'[') => (Position::Array, true),
            (Position::Start, b' ' | b'\t' | b'\r' | b'\n') => (Position::Start, byte == b'\n'),
            // These are the bytes of a byte-order mark.
            (Position::Start, 0xef | 0xbb | 0xbf) => (Position::Start, false),
            (Position::Start | Position::Lines, _) => (Position::Lines, byte == b'\n'),
            (Position::Array, b',') => (Position::Array, self.depth == 0),
            (Position::Array, b']') if self.depth == 0 => (Position::Start, true),
            (Position::Array, b'[' | b'{') => {
                self.depth += 1;
                (Position::Array, false)
            }
            (Position::Array, b']' | b'}') => {
                self.depth = self.depth.saturating_sub(1);
                (Position::Array, false)
            }
            (Position::Array, b'"') | (Position::Escape, _) => (Position::String, false),
            (Position::Array, _) | (Position::String, b'"') => (Position::Array, false),
            (Position::String, b'\\') => (Position::Escape, false),
            (Position::String, _) => (Position::String, false),
        };
        self.position = position;
        is_separator
    }

    /// Whether an array has begun and not ended.
    pub fn is_in_array(&self) -> bool {
        !matches!(self.position, Position::Start | Position::Lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(body: &str) -> Vec<&str> {
        let mut scanner = ArrayScanner::default();
        let parts = body.as_bytes().split(|byte| scanner.is_separator(*byte));
        let parts = parts.map(|part| str::from_utf8(part).unwrap().trim());
        parts.filter(|part| !part.is_empty()).collect()
    }

    #[test]
    fn lines_and_arrays_give_the_same_documents() {
        let documents = [r#"{"a":[1,2],"b":{"c":"],"}}"#, r#"{"quote":"\",\\"}"#, "{}"];
        let [first, second, third] = documents;
        for body in [
            format!("{first}\r\n{second}\n\n{third}"),
            format!("[{first},{second},{third}]"),
            format!(" [\n  {first},\n  {second},\n  {third}\n]\n"),
            format!("[{first}]\n[]\n[{second}]\n{third}\n"),
        ] {
            assert_eq!(split(&body), documents, "{body}");
        }
        assert_eq!(split("{}\n[INFO, started\n{}"), ["{}", "[INFO, started", "{}"]);
    }
}
