//! The file formats of an export, and the check whether the name of a file fits its format.

use std::path::Path;

use crate::option_names::EXPORT_FORMAT_OPTION;

/// Extensions of compressed files that an export writes.
pub const GZIP_EXTENSIONS: [&str; 2] = ["gz", "gzip"];
pub const ZSTD_EXTENSIONS: [&str; 2] = ["zst", "zstd"];
/// Extensions of compressed files and of tables that an export does not write.
const UNSUPPORTED_COMPRESSED_EXTENSIONS: [&str; 4] = ["xz", "bz2", "zip", "lz4"];
const UNSUPPORTED_TABLE_EXTENSIONS: [&str; 4] = ["tsv", "xlsx", "xls", "ods"];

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

impl FileFormat {
    /// The format that the name of a file promises, also before `.gz` or `.zst`. Other names get JSON lines.
    pub fn from_file_name(path: impl AsRef<Path>) -> FileFormat {
        match &*content_extension(path.as_ref()) {
            "csv" => FileFormat::Csv,
            "parquet" => FileFormat::Parquet,
            _ => FileFormat::Jsonl,
        }
    }
}

/// The extension of a file name without that of its compression.
fn content_extension(path: &Path) -> String {
    let suffix = extension(path);
    let is_compressed = GZIP_EXTENSIONS.contains(&&*suffix) || ZSTD_EXTENSIONS.contains(&&*suffix);
    if is_compressed { extension(&path.with_extension("")) } else { suffix }
}

/// A note for a file with JSON lines whose name promises another content.
pub fn misleading_name_note(path: &Path) -> Option<String> {
    let suffix = content_extension(path);
    let advice = match &*suffix {
        "csv" | "parquet" => {
            format!("for a table, use {}", EXPORT_FORMAT_OPTION.with_value(&suffix))
        }
        other if UNSUPPORTED_TABLE_EXTENSIONS.contains(&other) => {
            "for a table, name it .csv".to_owned()
        }
        other if UNSUPPORTED_COMPRESSED_EXTENSIONS.contains(&other) => {
            "for compression, name it .gz or .zst".to_owned()
        }
        _ => return None,
    };
    Some(format!("the file is named .{suffix}, but gets JSON lines; {advice}"))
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
            assert_eq!(misleading_name_note(Path::new(name)), None, "{name}");
        }
        for (name, advice) in [
            ("a.CSV", "use --format csv"),
            ("a.csv.zst", "use --format csv"),
            ("a.parquet", "use --format parquet"),
            ("a.jsonl.xz", "name it .gz"),
            ("a.xlsx", "name it .csv"),
        ] {
            assert!(misleading_name_note(Path::new(name)).unwrap().contains(advice), "{name}");
        }
    }
}
