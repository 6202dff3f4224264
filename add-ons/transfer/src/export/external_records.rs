//! Exports records that do not come from a database, such as those of a checked proof.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use blockdb::{Record, Result};

use super::columns::FieldCollector;
use super::layout::Layout;
use super::{FileFormat, output_file};
use crate::failure::TransferResult;

/// Writes records to `path`, in the format that its name promises, and returns their number. For a table, `read_records` is called twice,
/// because the records determine the columns. After an error, an earlier file is unchanged.
pub fn write_records<I: Iterator<Item = Result<Record>>>(
    path: &Path,
    read_records: impl Fn() -> Result<I>,
) -> TransferResult<u64> {
    let mut layout = match FileFormat::from_file_name(path) {
        FileFormat::Jsonl => Layout::JsonLines { setup: None, format_line: Record::to_json },
        FileFormat::Csv => {
            let mut fields = FieldCollector::default();
            read_records()?.try_for_each(|record| fields.add(&record?))?;
            let with_record_attributes = true;
            Layout::Csv(Box::new(fields.into_columns(with_record_attributes)))
        }
        #[cfg(feature = "parquet")]
        FileFormat::Parquet => Layout::Parquet(Box::new(
            super::parquet::ParquetLayout::infer_from_records(&mut read_records()?, None, true)?,
        )),
        #[cfg(not(feature = "parquet"))]
        FileFormat::Parquet => {
            let detail =
                "cannot write Parquet: this program was built without the feature `parquet`";
            return Err(blockdb::Error::new(blockdb::Code::Unsupported, detail).into());
        }
    };
    // The flag is the observer of the export. It never cancels it.
    output_file::write_file(path, &AtomicBool::new(false), |out| {
        Ok(layout.write(&mut read_records()?, out)?.count)
    })
}
