//! Exports records that do not come from a database, such as those of a checked proof.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use blockdb::{Record, Result};

use super::columns::Fields;
use super::layout::Layout;
use super::{FileFormat, packed};
use crate::failure::Outcome;

/// Writes records to `path`, in the format that its name promises, and returns their number. For a table, `read` is called twice,
/// because the records determine the columns. After an error the file is empty.
pub fn write_records<I: Iterator<Item = Result<Record>>>(
    path: &Path,
    read: impl Fn() -> Result<I>,
) -> Outcome<u64> {
    let mut layout = match FileFormat::of_file(path) {
        FileFormat::Jsonl => Layout::Lines { setup: None, line: Record::to_json },
        FileFormat::Csv => {
            let mut fields = Fields::default();
            read()?.try_for_each(|record| fields.add(&record?))?;
            Layout::Table(Box::new(fields.columns(true)))
        }
        #[cfg(feature = "parquet")]
        FileFormat::Parquet => {
            Layout::Parquet(Box::new(super::parquet::Parquet::of(&mut read()?, None, true)?))
        }
        #[cfg(not(feature = "parquet"))]
        FileFormat::Parquet => {
            let detail =
                "cannot write Parquet: this program was built without the feature `parquet`";
            return Err(blockdb::Error::new(blockdb::Code::Unsupported, detail).into());
        }
    };
    packed::write_file(path, &AtomicBool::new(false), |out| {
        Ok(layout.write(&mut read()?, out)?.count)
    })
}
