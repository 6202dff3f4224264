//! Reads the fields of an encoded log entry. Sections of a restart point are read in the same way.

use crate::disk::fields::BinaryField;
use crate::error::{Code, Error, Result};

/// Reads an encoded entry from front to back.
pub(in crate::shard) struct EntryReader<'a> {
    pub bytes: &'a [u8],
    pub offset: usize,
}

impl<'a> EntryReader<'a> {
    pub fn read_bytes(&mut self, count: usize) -> Result<&'a [u8]> {
        let end = self.offset.checked_add(count).filter(|end| *end <= self.bytes.len());
        let end = end.ok_or_else(|| malformed_entry_error("unexpected end"))?;
        let taken = &self.bytes[self.offset..end];
        self.offset = end;
        Ok(taken)
    }

    pub fn read_field<T: BinaryField>(&mut self) -> Result<T> {
        let mut rest = self.bytes.get(self.offset..).unwrap_or_default();
        let value = T::decode_from(&mut rest)
            .ok_or_else(|| malformed_entry_error("a field is incomplete or invalid"));
        self.offset = self.bytes.len() - rest.len();
        value
    }

    pub fn expect_end(&self) -> Result<()> {
        match self.offset == self.bytes.len() {
            true => Ok(()),
            false => Err(malformed_entry_error("unexpected bytes after the end")),
        }
    }
}

pub(in crate::shard) fn malformed_entry_error(detail: &str) -> Error {
    Error::new(Code::Corrupt, format!("malformed log entry: {detail}"))
}
