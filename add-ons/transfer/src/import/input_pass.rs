//! One pass through an input: its texts, parsed, and the position after each.

use blockdb::unstable::system::{Host, Workers};
use blockdb::{Error, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batches::OpenBatch;
use super::export_formats::SourceFormat;
use super::parse::{InputParser, ParseOptions, ParsedText};
use super::rejected::InputLine;
use super::state_file::position::{DocumentPosition, IDENTIFYING_DOCUMENT_COUNT};
use crate::input::{DocumentReader, ReadAhead};
use crate::option_names::{EXPORT_FORMAT_OPTION, ON_EXISTING_OPTION};

/// A text of the input: the line in which it begins, and its content or the reason why it is rejected.
pub type NumberedText = (u64, Result<ParsedText>);

/// An input that is read from its beginning.
pub struct InputReader {
    pub reader: DocumentReader,
    pub parser: InputParser,
    /// The position after the last text that was read. It has a hash only if the import has a state file.
    pub position: DocumentPosition,
    /// The hashes of the positions after the first few documents. A state file recognises the input by them.
    pub head_hashes: Vec<u64>,
    tracks_position: bool,
    read_ahead_buffer: ReadAhead<ParsedText>,
}

impl InputReader {
    pub fn new(mut reader: DocumentReader, options: &ParseOptions) -> Result<Self> {
        if reader.is_parquet_export && options.revises_existing {
            return Err(Error::invalid(format!(
                "an export in Parquet can lack fields and types, so it cannot revise records; use {}, or export the collection again without {EXPORT_FORMAT_OPTION}",
                ON_EXISTING_OPTION.with_value("skip")
            )));
        }
        let mut parser = InputParser::new(options);
        if reader.is_table()? {
            parser.begin_table(reader.has_key_column(), &reader.column_names())?;
        }
        Ok(InputReader {
            reader,
            parser,
            position: DocumentPosition::default(),
            head_hashes: Vec::new(),
            tracks_position: options.tracks_position,
            read_ahead_buffer: ReadAhead::new(Workers::for_host(&Host::real())),
        })
    }

    /// Reads the next text. Returns `None` at the end of the input.
    pub fn read(&mut self) -> Result<Option<NumberedText>> {
        let mut hash = self.position.hash;
        let next = match self.next_read_ahead_row()? {
            Some(row) => Some(row),
            None => self.reader.next(&mut |text| {
                if self.tracks_position {
                    hash = xxh3_64_with_seed(text, self.position.hash);
                }
                self.read_ahead_buffer.take(text).map_or_else(|| self.parser.parse_text(text), Ok)
            })?,
        };
        if next.is_some() {
            self.position =
                DocumentPosition { documents: self.position.documents + 1, hash, has_ended: false };
            self.parser.text_number = self.position.documents;
            if self.head_hashes.len() < IDENTIFYING_DOCUMENT_COUNT {
                self.head_hashes.push(hash);
            }
        }
        let cells = self.parser.needs_cells().then(|| self.reader.take_cells()).flatten();
        Ok(next.map(|(line_number, parsed)| match cells {
            Some(cells) => (line_number, self.parser.with_cells(parsed, cells)),
            None => (line_number, parsed),
        }))
    }

    /// Lets workers parse the next texts, if these do not depend on each other. Returns the next one if it is an ordinary row.
    fn next_read_ahead_row(&mut self) -> Result<Option<NumberedText>> {
        let InputReader { reader, parser, read_ahead_buffer, .. } = self;
        match parser.format {
            // The hashes in a state file are those of the rows in JSON.
            Some(SourceFormat::Table) if !self.tracks_position && !parser.needs_cells() => {
                let row = read_ahead_buffer.next_row(
                    reader,
                    parser.options.derived_event_time.get(),
                    |row| parser.read_row(row).ok(),
                )?;
                return Ok(row.map(|(line, parsed)| (line, Ok(parsed))));
            }
            // In a bulk request, the previous line decides whether a line is an action.
            None | Some(SourceFormat::Table | SourceFormat::ElasticsearchBulk) => {}
            Some(_) => {
                read_ahead_buffer.parse_lines(reader, |text| parser.parse_text(text).ok())?
            }
        }
        Ok(None)
    }

    /// Leaves out a text that is stored already. The meaning of later ones can depend on it.
    pub fn skip(&mut self, (line_number, parsed): NumberedText) -> Result<()> {
        let line = InputLine { number: line_number, ..InputLine::default() };
        self.parser.add(&mut OpenBatch::default(), line, parsed)
    }

    /// Leaves out texts up to the one with this number, or up to the end of the input.
    pub fn skip_to(&mut self, document_count: u64) -> Result<()> {
        while self.position.documents < document_count
            && let Some(text) = self.read()?
        {
            self.skip(text)?;
        }
        Ok(())
    }

    /// The hashes of the first positions up to `position`.
    pub fn head_hashes_up_to(&self, position: DocumentPosition) -> &[u64] {
        &self.head_hashes[..position.documents.min(self.head_hashes.len() as u64) as usize]
    }
}

#[cfg(test)]
mod tests;
