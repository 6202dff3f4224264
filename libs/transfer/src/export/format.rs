//! The file formats of an export, and the check whether the name of a file fits its format.

use std::path::Path;

use crate::advice::FILE_FORMAT;

/// Extensions of compressed files that an export writes.
pub const GZIP: [&str; 2] = ["gz", "gzip"];
pub const ZSTD: [&str; 2] = ["zst", "zstd"];
/// Extensions of compressed files and of tables that an export does not write.
const PACKED: [&str; 4] = ["xz", "bz2", "zip", "lz4"];
const TABLES: [&str; 4] = ["tsv", "xlsx", "xls", "ods"];

/// File format of an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileFormat {
    /// One JSON object per line.
    #[default]
    Jsonl,
    /// A table for spreadsheets.
    Csv,
    /// A table for data analysis. It needs the feature `parquet`.
    Parquet,
}

/// A note for a file with JSON lines whose name promises another content.
pub fn misleading(path: &Path) -> Option<String> {
    let mut ending = extension(path);
    if GZIP.contains(&&*ending) || ZSTD.contains(&&*ending) {
        ending = extension(&path.with_extension(""));
    }
    let advice = match &*ending {
        "csv" | "parquet" => format!("for a table, add {}", FILE_FORMAT.with(&ending)),
        other if TABLES.contains(&other) => {
            format!("for a table, name it .csv and add {}", FILE_FORMAT.with("csv"))
        }
        other if PACKED.contains(&other) => "for compression, name it .gz or .zst".to_owned(),
        _ => return None,
    };
    Some(format!("the file is named .{ending}, but gets JSON lines; {advice}"))
}

/// The extension of a file name in lower case. It is empty if there is none.
pub fn extension(path: &Path) -> String {
    path.extension().unwrap_or_default().to_string_lossy().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_promises_another_content_is_noted() {
        for name in ["a", "a.json.gz", "a.csv.old", "csv"] {
            assert_eq!(misleading(Path::new(name)), None, "{name}");
        }
        for (name, advice) in [
            ("a.CSV", "add --format csv"),
            ("a.csv.zst", "add --format csv"),
            ("a.parquet", "add --format parquet"),
            ("a.jsonl.xz", "name it .gz"),
            ("a.xlsx", "name it .csv"),
        ] {
            assert!(misleading(Path::new(name)).unwrap().contains(advice), "{name}");
        }
    }
}
