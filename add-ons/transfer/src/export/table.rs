//! Writes records as CSV (RFC 4180) in UTF-8. `docs/guides/export.md` describes the file for users.

use std::io::Write;

use blockdb::{Find, Record, Result};

use super::WriteProgress;
use super::columns::{ExportColumns, FieldCollector};
use crate::failure::TransferResult;
use crate::presentation::RecordPresentation;
use crate::spreadsheet::escape_formula;

/// Without this mark, Excel reads the file in the encoding of the system.
const BYTE_ORDER_MARK: &str = "\u{FEFF}";

/// Writes the results of a query in their order, and returns their number. Without `fields`, the query runs twice, because
/// its results determine the columns.
pub fn write_table(
    find: &Find,
    fields: &[String],
    presentation: RecordPresentation,
    out: &mut dyn Write,
) -> TransferResult<u64> {
    let mut columns = if fields.is_empty() {
        let mut field_collector = FieldCollector::new(presentation);
        find.iter()?.try_for_each(|record| field_collector.add(&record?))?;
        let with_record_attributes = true;
        field_collector.into_columns(with_record_attributes)
    } else {
        ExportColumns::from_user_selection(fields)?.with_presentation(presentation)
    };
    Ok(write(&mut columns, &mut find.iter()?, out)?.count)
}

/// Writes a line with the names of the columns, and one for each record.
pub(super) fn write(
    columns: &mut ExportColumns,
    records: &mut impl Iterator<Item = Result<Record>>,
    out: &mut dyn Write,
) -> TransferResult<WriteProgress> {
    out.write_all(BYTE_ORDER_MARK.as_bytes())?;
    let mut table = csv::Writer::from_writer(out);
    let headings = columns.headings().iter().map(|heading| escape_formula(heading).into_owned());
    table.write_record(headings)?;
    let mut progress = WriteProgress::default();
    let mut cells = Vec::new();
    for record in records {
        let record = record?;
        columns.fill_row(&record, &mut cells)?;
        table.write_record(&cells)?;
        progress.add(&record);
    }
    table.flush()?;
    Ok(progress)
}

#[cfg(test)]
mod tests {
    use blockdb::internals::host::simulated::SeededRng;
    use blockdb::{Document, Object, Timestamp, Value, doc};

    use super::*;
    use crate::spreadsheet::restore;

    /// Parts of texts that spreadsheets, CSV or encodings treat specially.
    const SPECIAL_FRAGMENTS: [&str; 16] =
        ["=", "+", "-", "@", "'", "\"", ",", ";", "\t", "\r", "\n", " ", "a", "7", "é", "東"];

    fn record(seq: u64, document: Document) -> Record {
        Record {
            collection: "c".to_owned(),
            key: format!("={seq}"),
            seq,
            revision: 1,
            timestamp: Timestamp::from_micros(0),
            schema: None,
            transaction: None,
            actor: None,
            document,
        }
    }

    fn write_to_string(mut columns: ExportColumns, records: &[Record]) -> String {
        let mut out = Vec::new();
        write(&mut columns, &mut records.iter().cloned().map(Ok), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_table_begins_with_a_mark_and_the_names_of_its_columns() {
        let names = ["$key", "=x", "name"].map(str::to_owned);
        let columns = ExportColumns::from_user_selection(&names).unwrap();
        let text = write_to_string(
            columns,
            &[record(1, doc! { "=x": -5, "name": "Zürich, \"Altstadt\"" })],
        );
        assert_eq!(text, "\u{FEFF}$key,'=x,name\n'=1,-5,\"Zürich, \"\"Altstadt\"\"\"\n");
    }

    #[test]
    fn generated_texts_are_restored_from_a_table() {
        let mut rng = SeededRng::new(7);
        let text = |rng: &mut SeededRng| -> String {
            (0..rng.next_below(6))
                .map(|_| SPECIAL_FRAGMENTS[rng.next_below(SPECIAL_FRAGMENTS.len() as u64) as usize])
                .collect()
        };
        let mut records = Vec::new();
        for seq in 1..=2000 {
            let fields = ["a", "b", "c"].map(|name| (name, Value::String(text(&mut rng))));
            let document = Document::try_from(fields.into_iter().collect::<Object>()).unwrap();
            records.push(record(seq, document));
        }
        let mut fields = FieldCollector::default();
        records.iter().for_each(|record| fields.add(record).unwrap());
        let table = write_to_string(fields.into_columns(false), &records);
        let mut reader = csv::Reader::from_reader(table.as_bytes());
        assert_eq!(reader.headers().unwrap(), vec!["a", "b", "c"]);
        let mut rows = 0;
        for (row, record) in reader.records().zip(&records) {
            let row = row.unwrap();
            for (cell, name) in row.iter().zip(["a", "b", "c"]) {
                let text = restore(cell).unwrap_or(cell);
                assert_eq!(Some(text), record.document.text(name).unwrap(), "{cell:?}");
                let is_formula = cell.starts_with(['=', '+', '-', '@', '\t', '\r', '\n']);
                assert!(
                    !is_formula || cell.starts_with('-') && cell.parse::<f64>().is_ok(),
                    "{cell:?}"
                );
            }
            rows += 1;
        }
        assert_eq!(rows, records.len());
    }
}
