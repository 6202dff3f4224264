//! One pass through an input: its texts, parsed, and the position after each.

use blockdb::hosting::system::{Host, Workers};
use blockdb::{Error, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batches::Open;
use super::exports::Kind;
use super::parse::{Parse, Parsed, Reading};
use super::rejected::InputLine;
use super::state::position::{HEAD_DOCUMENTS, Position};
use crate::advice::{FILE_FORMAT, ON_EXISTING};
use crate::input::{Documents, ReadAhead};

/// A text of the input: the line in which it begins, and its content or the reason why it is rejected.
pub type Text = (u64, Result<Parsed>);

/// An input that is read from its beginning.
pub struct Pass {
    pub documents: Documents,
    pub reading: Reading,
    /// The position after the last text that was read. It has a hash only if the import has a state file.
    pub position: Position,
    /// The hashes of the first positions.
    pub head: Vec<u64>,
    is_tracked: bool,
    ahead: ReadAhead<Parsed>,
}

impl Pass {
    pub fn new(mut documents: Documents, parse: &Parse) -> Result<Self> {
        if documents.is_parquet_export && parse.revises {
            return Err(Error::invalid(format!(
                "an export in Parquet can lack fields and types, so it cannot revise records; use {}, or export the collection again without {FILE_FORMAT}",
                ON_EXISTING.with("skip")
            )));
        }
        let mut reading = Reading::new(parse);
        if documents.is_table()? {
            reading.begin_table(documents.has_keys(), &documents.column_names())?;
        }
        Ok(Pass {
            documents,
            reading,
            position: Position::default(),
            head: Vec::new(),
            is_tracked: parse.is_tracked,
            ahead: ReadAhead::new(Workers::for_host(&Host::real())),
        })
    }

    /// Reads the next text. Returns `None` at the end of the input.
    pub fn read(&mut self) -> Result<Option<Text>> {
        let mut hash = self.position.hash;
        let next = match self.read_ahead()? {
            Some(row) => Some(row),
            None => self.documents.next(&mut |text| {
                if self.is_tracked {
                    hash = xxh3_64_with_seed(text, self.position.hash);
                }
                self.ahead.take(text).map_or_else(|| self.reading.read(text), Ok)
            })?,
        };
        if next.is_some() {
            self.position =
                Position { documents: self.position.documents + 1, hash, has_ended: false };
            self.reading.number = self.position.documents;
            if self.head.len() < HEAD_DOCUMENTS {
                self.head.push(hash);
            }
        }
        let cells = self.reading.needs_cells().then(|| self.documents.take_cells()).flatten();
        Ok(next.map(|(number, parsed)| match cells {
            Some(cells) => (number, self.reading.with_cells(parsed, cells)),
            None => (number, parsed),
        }))
    }

    /// Lets workers parse the next texts, if these do not depend on each other. Returns the next one if it is an ordinary row.
    fn read_ahead(&mut self) -> Result<Option<Text>> {
        let Pass { documents, reading, ahead, .. } = self;
        match reading.kind {
            // The hashes in a state file are those of the rows in JSON.
            Some(Kind::Table) if !self.is_tracked && !reading.needs_cells() => {
                let row = ahead.next_row(documents, reading.parse.derived_time.get(), |row| {
                    reading.read_row(row).ok()
                })?;
                return Ok(row.map(|(line, parsed)| (line, Ok(parsed))));
            }
            // In a bulk request, the previous line decides whether a line is an action.
            None | Some(Kind::Table | Kind::Bulk) => {}
            Some(_) => ahead.parse_lines(documents, |text| reading.read(text).ok())?,
        }
        Ok(None)
    }

    /// Leaves out a text that is stored already. The meaning of later ones can depend on it.
    pub fn skip(&mut self, (number, parsed): Text) -> Result<()> {
        let line = InputLine { number, ..InputLine::default() };
        self.reading.add(&mut Open::default(), line, parsed)
    }

    /// Leaves out texts up to the one with this number, or up to the end of the input.
    pub fn skip_to(&mut self, documents: u64) -> Result<()> {
        while self.position.documents < documents
            && let Some(text) = self.read()?
        {
            self.skip(text)?;
        }
        Ok(())
    }

    /// The hashes of the first positions up to `position`.
    pub fn head_to(&self, position: Position) -> &[u64] {
        &self.head[..position.documents.min(self.head.len() as u64) as usize]
    }
}

#[cfg(test)]
mod tests;
