//! Writes records as CSV (RFC 4180) in UTF-8. `docs/guides/export.md` describes the file for users.

use std::io::Write;

use blockdb::{Find, Record, Result};

use super::Written;
use super::columns::{Columns, Fields};
use crate::failure::Outcome;
use crate::presentation::Presentation;
use crate::spreadsheet::protect;

/// Without this mark, Excel reads the file in the encoding of the system.
const BYTE_ORDER_MARK: &str = "\u{FEFF}";

/// Writes the results of a query in their order, and returns their number. Without `fields`, the query runs twice, because
/// its results determine the columns.
pub fn write_table(
    find: &Find,
    fields: &[String],
    presentation: Presentation,
    out: &mut dyn Write,
) -> Outcome<u64> {
    let mut columns = if fields.is_empty() {
        let mut all = Fields::new(presentation);
        find.iter()?.try_for_each(|record| all.add(&record?))?;
        all.columns(true)
    } else {
        Columns::chosen(fields)?.shown_as(presentation)
    };
    Ok(write(&mut columns, &mut find.iter()?, out)?.count)
}

/// Writes a line with the names of the columns, and one for each record.
pub(super) fn write(
    columns: &mut Columns,
    records: &mut impl Iterator<Item = Result<Record>>,
    out: &mut dyn Write,
) -> Outcome<Written> {
    out.write_all(BYTE_ORDER_MARK.as_bytes())?;
    let mut table = csv::Writer::from_writer(out);
    let headings = columns.headings().iter().map(|heading| protect(heading).into_owned());
    table.write_record(headings)?;
    let mut written = Written::default();
    let mut cells = Vec::new();
    for record in records {
        let record = record?;
        columns.fill(&record, &mut cells)?;
        table.write_record(&cells)?;
        written.add(&record);
    }
    table.flush()?;
    Ok(written)
}

#[cfg(test)]
mod tests {
    use blockdb::internals::host::simulated::SeededRng;
    use blockdb::{Document, Object, Timestamp, Value, doc};

    use super::*;
    use crate::spreadsheet::restore;

    /// Parts of texts that spreadsheets, CSV or encodings treat specially.
    const PARTS: [&str; 16] =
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

    fn table(mut columns: Columns, records: &[Record]) -> String {
        let mut out = Vec::new();
        write(&mut columns, &mut records.iter().cloned().map(Ok), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_table_begins_with_a_mark_and_the_names_of_its_columns() {
        let names = ["$key", "=x", "name"].map(str::to_owned);
        let columns = Columns::chosen(&names).unwrap();
        let text = table(columns, &[record(1, doc! { "=x": -5, "name": "Zürich, \"Altstadt\"" })]);
        assert_eq!(text, "\u{FEFF}$key,'=x,name\n'=1,-5,\"Zürich, \"\"Altstadt\"\"\"\n");
    }

    #[test]
    fn generated_texts_are_restored_from_a_table() {
        let mut dice = SeededRng::new(7);
        let text = |dice: &mut SeededRng| -> String {
            (0..dice.below(6)).map(|_| PARTS[dice.below(PARTS.len() as u64) as usize]).collect()
        };
        let mut records = Vec::new();
        for seq in 1..=2000 {
            let fields = ["a", "b", "c"].map(|name| (name, Value::String(text(&mut dice))));
            let document = Document::try_from(fields.into_iter().collect::<Object>()).unwrap();
            records.push(record(seq, document));
        }
        let mut fields = Fields::default();
        records.iter().for_each(|record| fields.add(record).unwrap());
        let table = table(fields.columns(false), &records);
        let mut reader = csv::Reader::from_reader(table.as_bytes());
        assert_eq!(reader.headers().unwrap(), vec!["a", "b", "c"]);
        let mut rows = 0;
        for (row, record) in reader.records().zip(&records) {
            let row = row.unwrap();
            for (cell, name) in row.iter().zip(["a", "b", "c"]) {
                let text = restore(cell).unwrap_or(cell);
                assert_eq!(Some(text), record.document.text(name).unwrap(), "{cell:?}");
                assert!(!cell.starts_with(['=', '+', '-', '@', '\t', '\r', '\n']), "{cell:?}");
            }
            rows += 1;
        }
        assert_eq!(rows, records.len());
    }
}
