//! Converts a sheet of Excel or LibreOffice to CSV, so that it is read like any other table. The workbook is kept in memory.

use std::fmt::Display;
use std::io::{Cursor, Read};
use std::path::Path;
use std::sync::Arc;

use blockdb::{Code, Error, Result};
use calamine::{Data, Dimensions, ExcelDateTime, Reader, SheetType, SheetVisible, Sheets};

use super::{DecimalSeparator, RecordsLocation, TableOptions, begins_with_date, number};
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::option_names::RECORDS_AT_OPTION;
use crate::suggestions::quoted_list;

const FILE_BYTES_MAX: u64 = 64 << 20;
/// The cells up to the last row and column with a value.
const CELLS_MAX: usize = 10_000_000;
/// Excel shows so many digits. Further ones are errors of its calculations.
const DIGITS_SHOWN: usize = 15;
const DAY_SECONDS: f64 = 86_400.0;

/// A file in the format xlsx, xlsb, xls or ods.
pub struct Workbook(Sheets<Cursor<Arc<[u8]>>>);

/// The cells of a sheet. A row ends with its last value.
struct Grid {
    name: String,
    rows: Vec<Vec<Data>>,
    width: usize,
}

fn unreadable_error(cause: impl Display) -> Error {
    Error::invalid(format!(
        "the input is not a readable workbook: {cause}; save the sheet as CSV, and import that"
    ))
}

fn too_large_error(limit: &str) -> Error {
    Error::new(
        Code::TooLarge,
        format!("the workbook has more than {limit}; save the sheet as CSV, and import that"),
    )
}

impl Workbook {
    /// Whether an unpacked input begins like an Office document: a zip archive, or a compound file (MS-CFB, section 2.2).
    pub fn has_workbook_magic(first_bytes: &[u8]) -> bool {
        first_bytes.starts_with(b"PK\x03\x04") || first_bytes.starts_with(b"\xD0\xCF\x11\xE0")
    }

    pub fn read(source: impl Read, name: &Path) -> Result<Self> {
        let mut bytes = Vec::new();
        let read = source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
        if read.map_err(|error| Error::storage("read", name, error))? as u64 > FILE_BYTES_MAX {
            return Err(too_large_error(&format!("{} MiB", FILE_BYTES_MAX >> 20)));
        }
        let opened = calamine::open_workbook_auto_from_rs(Cursor::new(Arc::from(bytes)));
        opened.map(Workbook).map_err(|_| {
            unreadable_error("it is damaged, has a password, or is another kind of file")
        })
    }

    /// The sheet that `location` names, or else the only visible one with values. Several such sheets are an
    /// ambiguity error.
    pub fn into_csv(
        mut self,
        location: &RecordsLocation,
        options: &mut TableOptions,
        notes: &mut Vec<String>,
    ) -> Result<Arc<[u8]>> {
        let all_sheet_names = self.0.sheet_names();
        let names = match location {
            RecordsLocation::List(path) | RecordsLocation::ListOrAutoDetect(path)
                if all_sheet_names.contains(&path.join(".")) =>
            {
                vec![path.join(".")]
            }
            RecordsLocation::List(path) => {
                return Err(Error::invalid(format!(
                    "{RECORDS_AT_OPTION} names the sheet {:?}, but the workbook has {}",
                    path.join("."),
                    quoted_list(all_sheet_names.iter().map(String::as_str))
                )));
            }
            _ => {
                let sheets = self.0.sheets_metadata().iter();
                sheets
                    .filter(|it| {
                        it.typ == SheetType::WorkSheet && it.visible == SheetVisible::Visible
                    })
                    .map(|it| it.name.clone())
                    .collect()
            }
        };
        let mut choices = Vec::new();
        let mut last = None;
        for name in names {
            let grid = self.read_grid(&name)?;
            if !grid.rows.is_empty() {
                choices.push(AmbiguityChoice::new(
                    format!("read {name:?}, which ends in row {}", grid.rows.len()),
                    [ImportSetting::RecordsAt(name)],
                ));
                last = Some(grid);
            }
        }
        if choices.len() > 1 {
            return Err(options.doubts.record_and_make_error(
                format!("the workbook has {} sheets with values", choices.len()),
                choices,
            ));
        }
        let Some(mut grid) = last else { return Ok(Arc::default()) };
        notes.push(format!("the sheet {:?} of the workbook is read", grid.name));
        if let Some(row) = self.first_row_with_unevaluated_formula(&grid)? {
            notes.push(format!("formulas without a saved result are empty cells, first in row {row}; Excel or LibreOffice adds the results when it saves the file"));
        }
        for range in self.merged_ranges(&grid.name)? {
            grid.fill_merged_date(range)?;
        }
        grid.to_csv(options)
    }

    fn merged_ranges(&mut self, sheet: &str) -> Result<Vec<Dimensions>> {
        match &mut self.0 {
            Sheets::Xlsx(workbook) => {
                workbook.merge_cells_by_sheet_name(sheet).map_err(unreadable_error)
            }
            Sheets::Xls(workbook) => {
                workbook.merge_cells_by_sheet_name(sheet).map_err(unreadable_error)
            }
            _ => Ok(Vec::new()),
        }
    }

    /// The number of the first row with a formula that has no value. Libraries write such formulas.
    fn first_row_with_unevaluated_formula(&mut self, grid: &Grid) -> Result<Option<u32>> {
        let Sheets::Xlsx(workbook) = &mut self.0 else { return Ok(None) };
        let mut cells = workbook.worksheet_cells_reader(&grid.name).map_err(unreadable_error)?;
        while let Some(formula) = cells.next_formula().map_err(unreadable_error)? {
            let (row, column) = formula.get_position();
            let value = grid.rows.get(row as usize).and_then(|it| it.get(column as usize));
            if !formula.get_value().is_empty() && value.is_none_or(|it| *it == Data::Empty) {
                return Ok(Some(row + 1));
            }
        }
        Ok(None)
    }

    fn read_grid(&mut self, name: &str) -> Result<Grid> {
        let mut grid = Grid { name: name.to_owned(), rows: Vec::new(), width: 0 };
        // A range would need memory for each empty cell, before its size can be checked.
        if let Sheets::Xlsx(workbook) = &mut self.0 {
            let mut cells = workbook.worksheet_cells_reader(name).map_err(unreadable_error)?;
            while let Some(cell) = cells.next_cell().map_err(unreadable_error)? {
                let (row, column) = cell.get_position();
                grid.set(row as usize, column as usize, cell.get_value().clone().into())?;
            }
            return Ok(grid);
        }
        let range = self.0.worksheet_range(name).map_err(unreadable_error)?;
        let (top, left) = range.start().unwrap_or_default();
        for (row, column, value) in range.used_cells() {
            grid.set(top as usize + row, left as usize + column, value.clone())?;
        }
        Ok(grid)
    }
}

impl Grid {
    fn set(&mut self, row: usize, column: usize, value: Data) -> Result<()> {
        if value == Data::Empty || value == "" {
            return Ok(());
        }
        let height = self.rows.len().max(row + 1);
        self.width = self.width.max(column + 1);
        if height.saturating_mul(self.width) > CELLS_MAX {
            return Err(too_large_error(&format!(
                "{CELLS_MAX} cells in the sheet {:?}",
                self.name
            )));
        }
        self.rows.resize_with(height, Vec::new);
        let cells = &mut self.rows[row];
        cells.resize(cells.len().max(column + 1), Data::Empty);
        cells[column] = value;
        Ok(())
    }

    /// Gives the date of merged cells to each of their rows that has values. An amount is not repeated, because sums would grow.
    fn fill_merged_date(
        &mut self,
        Dimensions { start: (top, column), end: (bottom, _) }: Dimensions,
    ) -> Result<()> {
        let value = self.rows.get(top as usize).and_then(|row| row.get(column as usize));
        let Some(date) =
            value.filter(|it| begins_with_date(&cell_text(it, DecimalSeparator::Point))).cloned()
        else {
            return Ok(());
        };
        for row in top as usize + 1..self.rows.len().min(bottom as usize + 1) {
            if !self.rows[row].is_empty() {
                self.set(row, column as usize, date.clone())?;
            }
        }
        Ok(())
    }

    /// Empty rows are kept, so that lines have the numbers of rows. Empty columns on the left are only a margin.
    fn to_csv(&self, options: &mut TableOptions) -> Result<Arc<[u8]>> {
        let has_comma = |cell: &Data| {
            let Data::String(text) = cell else { return false };
            let amount = number::strip_accounting_notation(text.trim());
            amount.parse(DecimalSeparator::Comma).is_some()
                && amount.parse(DecimalSeparator::Point).is_none()
        };
        let decimal =
            options.decimal.unwrap_or_else(|| match self.rows.iter().flatten().any(has_comma) {
                true => DecimalSeparator::Comma,
                false => options.remembered.decimal.unwrap_or(DecimalSeparator::Point),
            });
        // Texts keep their own marks, unless a number could be misread next to them.
        let may_be_misread = |cell: &Data| {
            matches!(cell, Data::Float(_))
                && number::parse_plain(
                    &cell_text(cell, DecimalSeparator::Point),
                    DecimalSeparator::Point,
                )
                .is_some_and(|it| it.could_be_thousands)
        };
        if decimal == DecimalSeparator::Comma && self.rows.iter().flatten().any(may_be_misread) {
            options.decimal = Some(decimal);
        }
        let decimal = options.decimal.unwrap_or(DecimalSeparator::Point);
        let margin = self
            .rows
            .iter()
            .filter_map(|row| row.iter().position(|it| *it != Data::Empty))
            .min()
            .unwrap_or(0);
        let mut writer = csv::Writer::from_writer(Vec::new());
        for row in &self.rows {
            let cells = (margin..self.width)
                .map(|column| cell_text(row.get(column).unwrap_or(&Data::Empty), decimal));
            writer.write_record(cells).map_err(unreadable_error)?;
        }
        Ok(writer.into_inner().map_err(unreadable_error)?.into())
    }
}

/// Numbers get the `decimal` mark with which the table will be read. Otherwise 1.234 could become 1234.
fn cell_text(cell: &Data, decimal: DecimalSeparator) -> String {
    match cell {
        Data::Float(exact) => {
            let rounded = format!("{exact:.*e}", DIGITS_SHOWN - 1).parse::<f64>().ok();
            let text = rounded.filter(|_| exact.fract() != 0.0).unwrap_or(*exact).to_string();
            if decimal == DecimalSeparator::Comma { text.replace('.', ",") } else { text }
        }
        Data::DateTime(time) => time_text(time),
        other => other.to_string(),
    }
}

/// A date, a time of day or both in ISO 8601. A duration is written like a time of day.
fn time_text(time: &ExcelDateTime) -> String {
    let days = time.as_f64();
    if time.is_duration() || days < 1.0 {
        let seconds = (days.abs() * DAY_SECONDS).round() as u64;
        let sign = if days < 0.0 { "-" } else { "" };
        return format!("{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    }
    let (year, month, day, hour, minute, second, milli) = time.to_ymd_hms_milli();
    let date = format!("{year:04}-{month:02}-{day:02}");
    match milli {
        _ if days.fract() == 0.0 => date,
        0 => format!("{date}T{hour:02}:{minute:02}:{second:02}"),
        _ => format!("{date}T{hour:02}:{minute:02}:{second:02}.{milli:03}"),
    }
}
