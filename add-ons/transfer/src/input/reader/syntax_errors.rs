//! Finds the end of text that is not JSON, so that only this text is rejected or left out.

use blockdb::Result;
use blockdb::document::mistake::{self, End};
use serde::de::IgnoredAny;

use super::{DocumentReader, foreign_formats, strip_trailing_comma};
use crate::input::MARKDOWN_FENCE;
use crate::input::table::not_utf8_error;

/// Describes why the parser refused `text`. In another encoding, a part of a character can look like a wrong escape.
pub(super) fn describe_syntax_error(text: &[u8], error: &serde_json::Error) -> String {
    let invalid = text.utf8_chunks().next().filter(|chunk| !chunk.invalid().is_empty());
    let Some(valid) = invalid.map(|chunk| chunk.valid().as_bytes()) else {
        return mistake::explain_json_error(text, error);
    };
    let line = 1 + memchr::memchr_iter(b'\n', valid).count();
    let column = 1 + valid.len() - memchr::memrchr(b'\n', valid).map_or(0, |end| end + 1);
    match (line, column) <= (error.line(), error.column()) {
        true => not_utf8_error().detail().to_owned(),
        false => mistake::explain_json_error(text, error),
    }
}

impl DocumentReader {
    /// Skips the line at `unread_offset` if it begins or ends a code block in Markdown.
    pub(super) fn skip_markdown_fence(&mut self) -> Result<bool> {
        let Some(length) = self.line_length()? else { return Ok(false) };
        let is_fence = self.buffer[self.unread_offset..].starts_with(MARKDOWN_FENCE);
        if is_fence {
            self.consume_line(length);
        }
        Ok(is_fence)
    }

    /// The length of the document at `unread_offset`, which is not JSON. Returns `None` if the reason is not a
    /// common mistake, so that the end is unknown.
    pub(super) fn malformed_document_len(&mut self) -> Result<Option<usize>> {
        if self.is_line_delimited.is_none() {
            // The whole input may have another format.
            let is_json = match self.buffer[self.unread_offset] {
                b'{' => {
                    foreign_formats::text_format_error(&self.buffer[self.unread_offset..]).is_none()
                }
                _ => self.has_document_in_next_line()?,
            };
            if !is_json {
                return Ok(None);
            }
        }
        loop {
            let text = &self.buffer[self.unread_offset..];
            // Documents with their own lines do not continue in the next one.
            let line_len = match self.is_line_delimited {
                Some(true) => memchr::memchr(b'\n', text).unwrap_or(text.len()),
                _ => text.len(),
            };
            match mistake::find_end(&text[..line_len]) {
                End::At(length) => {
                    return Ok(Some(length).filter(|length| self.is_complete_document(*length)));
                }
                End::Missing
                    if self.is_line_delimited != Some(true)
                        && text.len() <= self.text_bytes_max =>
                {
                    let target_len = text.len() * 2;
                    if !self.fill_buffer_to(target_len)? {
                        return Ok(None);
                    }
                }
                _ => return Ok(None),
            }
        }
    }

    /// Whether the next line with content is a complete document. Comments do not count as content.
    pub(super) fn has_document_in_next_line(&mut self) -> Result<bool> {
        let Some(length) = self.line_length()? else { return Ok(false) };
        let mut next_line_offset = length + 1;
        loop {
            let rest = self.buffer.get(self.unread_offset + next_line_offset..).unwrap_or_default();
            let end = memchr::memchr(b'\n', rest);
            let is_within_size_limit = rest.len() <= self.text_bytes_max;
            if end.is_none() && is_within_size_limit && self.fill_buffer()? {
                continue;
            }
            let rest = self.buffer.get(self.unread_offset + next_line_offset..).unwrap_or_default();
            let line = &rest[..end.unwrap_or(rest.len())];
            let is_empty = line.trim_ascii().is_empty();
            if (is_empty || line.starts_with(b"#") || line.starts_with(b"//")) && end.is_some() {
                next_line_offset += line.len() + 1;
                continue;
            }
            let line = strip_trailing_comma(line);
            return Ok(line.starts_with(b"{") && serde_json::from_slice::<IgnoredAny>(line).is_ok());
        }
    }
}
