//! Tables: CSV, TSV and the text format of PostgreSQL's `COPY`. Each row becomes a document in JSON, so the reader passes
//! rows on like the documents of other inputs. Where no text in JSON is needed, `encoder.rs` makes the same documents directly.
//!
//! ```text
//!   sample ──▶ layout (separator, names) ──▶ survey, inference (a type per column) ──▶ structure
//!   row ──▶ rows (fields) ──▶ types (values in JSON) ──▶ document
//! ```
//!
//! All rows of a file determine the types. In a pipe, the beginning decides, and a later row that does not fit is
//! rejected alone.

mod cells;
pub mod copy;
mod decimal;
mod earlier;
mod encoder;
mod evidence;
mod header;
mod heading;
mod inference;
mod known;
mod layout;
pub mod number;
mod options;
mod preamble;
mod ragged;
mod rows;
mod sections;
mod structure;
mod summary;
mod survey;
mod types;
pub mod values;
mod whole;

use blockdb::hosting::text::strip_bom;
use blockdb::{Error, Result};

pub use cells::Cells;
pub use earlier::EarlierTables;
pub use encoder::RowEncoder;
pub use header::not_utf8;
pub use known::{StoredTypes, Types};
pub use number::Decimal;
pub use options::{Format, TableOptions, check_separator, parse_separator, parse_type, type_named};
pub use rows::{Dialect, Extent, Mistake, Sample};
pub use structure::Structure;
pub use types::{Column, Type, is_placeholder, type_option};
pub use whole::WholeFile;

use crate::input::{ESCAPED_NOTE, FENCE, escape_invalid};
use crate::spreadsheet::headings::{KEY, is_attribute};
use crate::spreadsheet::restore;

use copy::Statement;
use heading::{Heading, Likeness};
use rows::{Fields, NULL, Notation, Splitter};

use crate::advice::{AS_IS, FORMAT};

/// Maximum number of columns that the note about a table lists.
const COLUMNS_LISTED: usize = 12;

/// Maximum number of totals and remarks that notes name.
const SUMMARIES_NAMED: usize = 5;

/// A table whose columns are known.
pub struct Table {
    splitter: Splitter,
    pub structure: Structure,
    /// The beginning of each field in JSON: the name and a colon. Empty if the column is left out.
    names: Vec<Vec<u8>>,
    /// The column with the key, if `export` has written the table.
    key: Option<usize>,
    /// The header, unless rows are read as by an earlier build.
    heading: Option<Heading>,
    /// Whether the apostrophe before a formula is removed.
    restores: bool,
    /// Whether a cell that does not fit the type of its column is stored as text.
    keeps_all: bool,
    /// Whether the splitter has the cells of a row that fits the table.
    has_cells: bool,
    /// The columns, once cells were taken.
    shared_columns: Option<std::sync::Arc<[Column]>>,
    /// The number of totals and remarks that were left out.
    summaries: usize,
    /// The document of the current row.
    document: Vec<u8>,
    /// Sentences for the user about the table.
    pub notes: Vec<String>,
}

/// The result of reading a row.
pub enum Found<'a> {
    /// The document in JSON. If the table has keys, it is in an object with its key.
    Document(&'a [u8]),
    /// The row is empty.
    Nothing,
    /// The row is a total, or a remark below the table.
    Summary,
    /// The row repeats the header.
    Header,
    /// The row has the names of the header in another order.
    OtherHeader,
    /// The table ends before this row.
    End,
}

impl Table {
    /// Determines how the table is read, see [`Structure::determine`].
    pub fn begin(
        sample: Sample<'_>,
        options: &TableOptions,
        statement: Option<&Statement>,
        is_certain: bool,
    ) -> Result<Option<Table>> {
        let mut notes = Vec::new();
        let of_export = cells::options_of_export(sample, options).filter(|_| statement.is_none());
        let known = of_export.as_ref().map(|options| options.known.types());
        let options = of_export.as_ref().unwrap_or(options);
        let determined = Structure::determine(sample, options, statement, is_certain, &mut notes)?;
        let Some(mut structure) = determined else { return Ok(None) };
        if let Some(known) = &known {
            cells::find_exported_types(&mut structure, sample, options, known);
        }
        let is_key = |column: &Column| column.name.as_deref() == Some(KEY);
        let is_export = !options.is_plain && statement.is_none();
        let key = structure.columns.iter().position(is_key).filter(|_| is_export);
        if let Some(key) = key {
            // A key such as 12.50 must keep its digits.
            structure.columns[key].kind = Type::Text;
            notes.push(format!(
                "the table is an export of BlockDB: its rows get the keys in $key, and $seq, $time and the like are \
                 left out; {AS_IS} stores them as fields"
            ));
        }
        notes.insert(0, description(&structure.columns));
        let mut names = Vec::new();
        for column in &structure.columns {
            let name = column.name.as_deref().unwrap_or_default();
            if key.is_some() && is_attribute(name) {
                names.push(Vec::new());
                continue;
            }
            let name = serde_json::to_vec(name).map_err(|error| Error::invalid(error.to_string()));
            names.push([name?.as_slice(), b":"].concat());
        }
        let splitter = Splitter::new(structure.dialect);
        let heading = structure.heading.as_deref().map(Heading::new);
        let restores = !options.is_plain && structure.dialect.notation != Notation::Escaped;
        let document = Vec::new();
        Ok(Some(Table {
            splitter,
            structure,
            names,
            key,
            heading,
            restores,
            keeps_all: options.keeps_all,
            has_cells: false,
            shared_columns: None,
            summaries: 0,
            document,
            notes,
        }))
    }

    /// Whether [`Table::document`] returns an object with `key` and `document`.
    pub fn has_keys(&self) -> bool {
        self.key.is_some()
    }

    /// The notation of the table.
    pub fn dialect(&self) -> Dialect {
        self.structure.dialect
    }

    /// Whether a line is a remark below the table.
    pub fn is_footer(&self, line: &[u8]) -> bool {
        self.structure.summaries.is_footer(line)
    }

    /// Reports that the row in `line` is left out.
    pub fn note_summary(&mut self, line: u64) {
        self.summaries += 1;
        if self.summaries <= SUMMARIES_NAMED {
            self.notes.push(format!(
                "line {line} is a total or a remark, and is left out; {AS_IS} keeps it"
            ));
        } else if self.summaries == SUMMARIES_NAMED + 1 {
            self.notes.push("more totals or remarks are left out".to_owned());
        }
    }

    /// Converts the row in `line` to a document.
    pub fn document(&mut self, line: u64, row: &[u8]) -> Result<Found<'_>> {
        let continued = self.structure.continuations.range(..line).next_back();
        if continued.and_then(|(_, rows)| rows.last()).is_some_and(|last| line <= last.line) {
            return Ok(Found::Nothing);
        }
        let notation = self.dialect().notation;
        if notation == Notation::Escaped && copy::is_end(row) {
            return Ok(Found::End);
        }
        let backslash = if notation == Notation::Escaped { r"\\" } else { r"\" };
        let escaped = escape_invalid(row, backslash).filter(|_| self.structure.escapes);
        self.notes.extend(escaped.as_ref().map(|_| ESCAPED_NOTE.to_owned()));
        let row = escaped.as_ref().map_or(row, String::as_bytes);
        // Each of several joined files can begin with a byte-order mark.
        let may_have_mark = self.heading.is_some() && notation != Notation::Escaped;
        self.splitter.split(if may_have_mark { strip_bom(row) } else { row })?;
        for continuation in self.structure.continuations.get(&line).into_iter().flatten() {
            self.splitter.fields.append(continuation.place, &continuation.text);
        }
        let fields = &self.splitter.fields;
        if let Some(found) = self.without_document(row, fields)? {
            return Ok(found);
        }
        self.has_cells = true;
        let mut document = std::mem::take(&mut self.document);
        let out = &mut document;
        out.clear();
        if let Some(place) = self.key {
            let key = fields.get(place).filter(|key| *key != NULL).map(std::str::from_utf8);
            let key = key.transpose().map_err(|_| not_utf8())?;
            let key = key.map(|key| restore(key).unwrap_or(key));
            out.extend_from_slice(b"{\"key\":");
            let written = serde_json::to_writer(&mut *out, &key);
            written.map_err(|error| Error::invalid(error.to_string()))?;
            out.extend_from_slice(b",\"document\":");
        }
        let begin = out.len();
        out.push(b'{');
        for (place, (column, name)) in self.structure.columns.iter().zip(&self.names).enumerate() {
            let Some(value) = self.cell(fields, place)? else { continue };
            let length = out.len();
            if length > begin + 1 {
                out.push(b',');
            }
            out.extend_from_slice(name);
            match column.write(value, out) {
                Ok(true) => {}
                Ok(false) => out.truncate(length),
                Err(_) if self.keeps_all => {
                    out.extend(serde_json::Value::from(value).to_string().bytes())
                }
                Err(error) => return Err(error),
            }
        }
        out.push(b'}');
        if self.key.is_some() {
            out.push(b'}');
        }
        self.document = document;
        Ok(Found::Document(&self.document))
    }

    /// The meaning of a row that has no document. Returns `None` if its `fields` are values of the columns.
    fn without_document(&self, row: &[u8], fields: &Fields) -> Result<Option<Found<'static>>> {
        let Structure { columns, width, dialect, .. } = &self.structure;
        match self.heading.as_ref().map(|heading| heading.likeness(fields)) {
            Some(Likeness::Same) => return Ok(Some(Found::Header)),
            Some(Likeness::OtherOrder) => return Ok(Some(Found::OtherHeader)),
            Some(Likeness::None) | None => {}
        }
        // In a dump, such a row has missing values and empty texts.
        let is_data = dialect.notation == Notation::Escaped && fields.len() == columns.len();
        if fields.filled() == 0 && !is_data {
            return Ok(Some(Found::Nothing));
        }
        if self.structure.summaries.has(row, fields) {
            return Ok(Some(Found::Summary));
        }
        if !fields.fit(columns.len(), self.structure.optional, *width) {
            if row.trim_ascii() == FENCE {
                return Ok(Some(Found::Nothing));
            }
            return Err(wrong_count(fields.len(), columns.len()));
        }
        Ok(None)
    }

    /// The text of the cell at `place`. Returns `None` if the document gets no field for it.
    #[inline]
    fn cell<'f>(&self, fields: &'f Fields, place: usize) -> Result<Option<&'f str>> {
        let dialect = self.dialect();
        let column = &self.structure.columns[place];
        let Some(value) = fields.get(place).filter(|_| !self.names[place].is_empty()) else {
            return Ok(None);
        };
        if value == NULL && dialect.notation != Notation::Escaped {
            if dialect.separator != b'\t' {
                return Ok(None);
            }
            return Err(Error::invalid(format!(
                "\\N is a missing value in files of PostgreSQL and MySQL; read the file with {advice}",
                advice = FORMAT.with("copy")
            )));
        }
        let value = std::str::from_utf8(value).map_err(|_| not_utf8())?;
        let value = match column.kind {
            Type::Text if self.restores => restore(value).unwrap_or(value),
            _ => value,
        };
        match column.name {
            Some(_) => Ok(Some(value)),
            None if value.trim().is_empty() => Ok(None),
            None => Err(Error::invalid(format!(
                "column {} has a value, but no name in the header",
                place + 1
            ))),
        }
    }
}

/// A sentence with the columns and their types.
fn description(columns: &[Column]) -> String {
    let named = columns.iter().filter_map(|column| Some((column.name.as_ref()?, column.kind)));
    let listed: Vec<String> = named
        .take(COLUMNS_LISTED)
        .map(|(name, kind)| format!("{name} ({})", kind.name()))
        .collect();
    let more = match columns.len().saturating_sub(COLUMNS_LISTED) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("the input is a table with the columns {}{more}", listed.join(", "))
}

/// The error for a row with another number of fields than the table.
fn wrong_count(found: usize, expected: usize) -> Error {
    Error::invalid(format!("the row has {found} fields, but the table has {expected} columns"))
}

#[cfg(test)]
mod tests;
