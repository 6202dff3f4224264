//! Finds the end of text that is not JSON, so that only this text is rejected or left out.

use blockdb::Result;
use blockdb::document::mistake::{self, End};
use serde::de::IgnoredAny;

use super::{Documents, format, without_comma};
use crate::input::FENCE;
use crate::input::table::not_utf8;

/// Describes why the parser refused `text`. In another encoding, a part of a character can look like a wrong escape.
pub(super) fn describe(text: &[u8], error: &serde_json::Error) -> String {
    let invalid = text.utf8_chunks().next().filter(|chunk| !chunk.invalid().is_empty());
    let Some(valid) = invalid.map(|chunk| chunk.valid().as_bytes()) else {
        return mistake::explain(text, error);
    };
    let line = 1 + memchr::memchr_iter(b'\n', valid).count();
    let column = 1 + valid.len() - memchr::memrchr(b'\n', valid).map_or(0, |end| end + 1);
    match (line, column) <= (error.line(), error.column()) {
        true => not_utf8().detail().to_owned(),
        false => mistake::explain(text, error),
    }
}

impl Documents {
    /// Skips the line at `start` if it begins or ends a code block in Markdown.
    pub(super) fn take_fence(&mut self) -> Result<bool> {
        let Some(length) = self.line_length()? else { return Ok(false) };
        let is_fence = self.buffer[self.start..].starts_with(FENCE);
        if is_fence {
            self.take_line(length);
        }
        Ok(is_fence)
    }

    /// The length of the document at `start`, which is not JSON. Returns `None` if the reason is not a common mistake, so
    /// that the end is unknown.
    pub(super) fn length_despite_mistake(&mut self) -> Result<Option<usize>> {
        if self.has_lines.is_none() {
            // The whole input may have another format.
            let is_json = match self.buffer[self.start] {
                b'{' => format::text(&self.buffer[self.start..]).is_none(),
                _ => self.has_document_in_next_line()?,
            };
            if !is_json {
                return Ok(None);
            }
        }
        loop {
            let text = &self.buffer[self.start..];
            // Documents with their own lines do not continue in the next one.
            let line = match self.has_lines {
                Some(true) => memchr::memchr(b'\n', text).unwrap_or(text.len()),
                _ => text.len(),
            };
            match mistake::find_end(&text[..line]) {
                End::At(length) => {
                    return Ok(Some(length).filter(|length| self.is_whole(*length)));
                }
                End::Missing
                    if self.has_lines != Some(true) && text.len() <= self.text_bytes_max =>
                {
                    let wanted = text.len() * 2;
                    if !self.fill_to(wanted)? {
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
        let mut after = length + 1;
        loop {
            let rest = self.buffer.get(self.start + after..).unwrap_or_default();
            let end = memchr::memchr(b'\n', rest);
            let is_bounded = rest.len() <= self.text_bytes_max;
            if end.is_none() && is_bounded && self.fill()? {
                continue;
            }
            let rest = self.buffer.get(self.start + after..).unwrap_or_default();
            let line = &rest[..end.unwrap_or(rest.len())];
            let is_empty = line.trim_ascii().is_empty();
            if (is_empty || line.starts_with(b"#") || line.starts_with(b"//")) && end.is_some() {
                after += line.len() + 1;
                continue;
            }
            let line = without_comma(line);
            return Ok(line.starts_with(b"{") && serde_json::from_slice::<IgnoredAny>(line).is_ok());
        }
    }
}
