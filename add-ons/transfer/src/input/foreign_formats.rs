//! Identifies inputs that are not JSON, and suggests how to convert them.

use blockdb::Error;

use super::server_logs::LINE_CONVERTER;
use crate::option_names::{INPUT_FORMAT, import_command_suffix};

/// Compressed and binary formats by their magic bytes (file(1), and the specification of each format). In the advice,
/// `PIPE` stands for words that depend on the caller.
const BINARY_FORMATS: [(&[u8], &str, &str); 13] = [
    (b"7z\xBC\xAF\x27\x1C", "packed with 7-Zip", "unpack it first: 7z e -so FILE PIPE"),
    (b"\x04\x22\x4D\x18", "packed with lz4", "unpack it first: lz4 -dc FILE PIPE"),
    (b"\xFF\x06\0\0sNaPpY", "packed with snappy", "unpack it first with snzip -dc"),
    (b"\x1F\x9D", "packed with compress", "unpack it first: uncompress -c FILE PIPE"),
    (b"LZIP", "packed with lzip", "unpack it first: lzip -dc FILE PIPE"),
    (
        b"PAR1",
        "a Parquet file",
        "this build lacks the feature parquet, so write it as JSON lines first",
    ),
    (b"ARROW1", "an Arrow file", "write it as JSON lines first"),
    (b"Obj\x01", "an Avro file", "write it as JSON lines first, with avro-tools tojson"),
    (b"ORC", "an ORC file", "write it as JSON lines first, with orc-contents"),
    (
        b"SQLite format 3\0",
        "an SQLite database",
        "write a table as JSON first: sqlite3 -json FILE 'SELECT * FROM t'",
    ),
    (
        b"\xE0\x01\0\xEA",
        "Amazon Ion in its binary form",
        "write it as JSON lines first, with ion-cli",
    ),
    (b"\x6D\xE2\x99\x81", "an archive of mongodump", "use mongoexport, which writes JSON"),
    (b"%PDF-", "a PDF file", "write its data as CSV first"),
];

/// Number of bytes needed to identify every format in `BINARY_FORMATS`.
pub const MAGIC_BYTES_MAX: usize = 16;
/// The magic bytes of a tar archive are in the middle of its first header (POSIX, pax).
const TAR_MAGIC: &[u8] = b"ustar";
const TAR_OFFSET: usize = 257;
/// Number of bytes needed to identify a tar archive.
pub const TAR_DETECTION_BYTES: usize = TAR_OFFSET + TAR_MAGIC.len();

/// The error for a file in a known binary format.
pub fn binary_format_error(first_bytes: &[u8]) -> Option<Error> {
    if first_bytes.get(TAR_OFFSET..).is_some_and(|rest| rest.starts_with(TAR_MAGIC)) {
        let advice = "unpack it first: tar -xOf ARCHIVE PIPE";
        return Some(unsupported_format_error("a tar archive", advice));
    }
    let (_, name, advice) = BINARY_FORMATS.iter().find(|(magic, _, _)| {
        // ORC begins a binary file, but ORCID is the name of a column.
        let byte_after_magic = first_bytes.strip_prefix(*magic).map(|rest| rest.first());
        let is_word = magic.iter().all(u8::is_ascii_alphanumeric);
        byte_after_magic
            .is_some_and(|next| !is_word || !next.is_some_and(|byte| (b' '..=b'~').contains(byte)))
    })?;
    Some(unsupported_format_error(name, advice))
}

/// The error for text that is not JSON, if its format can be detected from the beginning.
pub fn text_format_error(beginning: &[u8]) -> Option<Error> {
    let text = String::from_utf8_lossy(beginning);
    let text = text.trim_start();
    if text.starts_with('<') {
        return Some(unsupported_format_error("XML or HTML", "write it as JSON lines first"));
    }
    if text.starts_with("$ion_1_0") || text.contains("{{") && has_unquoted_field_name(text) {
        let advice = "write it as JSON lines first, with ion-cli, or export the journal as JSON";
        return Some(unsupported_format_error("Amazon Ion, as QLDB exports its journals", advice));
    }
    if has_unquoted_field_name(text) {
        let detail = "Amazon Ion, JavaScript or another notation with names without quotes";
        return Some(unsupported_format_error(detail, "write it as JSON first"));
    }
    if text.strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with('\'')) {
        return Some(unsupported_format_error(
            "in the notation of Python",
            "write it with json.dumps",
        ));
    }
    if is_sql(text) {
        return Some(unsupported_format_error("SQL", "write the table as CSV first"));
    }
    if text.starts_with("---\n") || text.starts_with("%YAML") {
        return Some(unsupported_format_error("YAML", "write it as JSON first: yq -o json FILE"));
    }
    None
}

/// The error for text that looks neither like JSON nor like a table, such as the log of a server.
pub fn plain_text_error(beginning: &[u8]) -> Option<Error> {
    let first_line = beginning.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_plain = beginning.first().is_some_and(u8::is_ascii_alphanumeric)
        && memchr::memmem::find(first_line, b"\":").is_none();
    is_plain.then(|| {
        Error::invalid(format!(
            "the input is neither JSON nor a table; to store each line of a text, convert it, and import the result: \
             {LINE_CONVERTER} > NEW_FILE"
        ))
    })
}

/// Whether the text begins like a dump with statements. Its lines could look like rows, because many end with a comma.
fn is_sql(text: &str) -> bool {
    let starts = ["--", "/*", "BEGIN", "CREATE", "DROP", "INSERT", "PRAGMA", "SET", "USE"];
    let has_statement =
        |line: &str| line.starts_with("CREATE TABLE ") || line.starts_with("INSERT INTO ");
    starts.iter().any(|start| text.starts_with(start)) && text.lines().any(has_statement)
}

/// Whether the text is an object whose first field name has no quotes.
fn has_unquoted_field_name(text: &str) -> bool {
    let Some(rest) = text.strip_prefix('{') else { return false };
    let rest = rest.trim_start();
    let name: String = rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    !name.is_empty() && rest[name.len()..].trim_start().starts_with(':')
}

/// The error for a whole input that could be the header of a table without rows. Other tables are detected.
pub fn lone_header_error(input: &[u8]) -> Option<Error> {
    let text = String::from_utf8_lossy(input);
    let line = text.trim();
    let is_header = !line.contains(['\n', '{', '}', '[', ']']) && line.contains([',', ';', '\t']);
    is_header.then(|| {
        Error::invalid(format!(
            "the input is not JSON, but a single line; if it is the header of a table without rows, read it \
             with {}",
            INPUT_FORMAT.with_value("csv")
        ))
    })
}

fn unsupported_format_error(name: &str, advice: &str) -> Error {
    let advice = advice.replace("PIPE", import_command_suffix());
    Error::invalid(format!("the input is {name}, not JSON; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_input_that_is_not_json_is_named() {
        let cases = [
            ("<?xml version=\"1.0\"?>", "XML"),
            ("{\n  blockAddress:{ hash:{{AA==}} }", "Ion"),
            ("{ name: 'a' }", "without quotes"),
            ("---\na: 1\n", "YAML"),
            ("-- MySQL dump 10.13\n\nCREATE TABLE `t` (\n  `a` int,\n", "SQL"),
        ];
        for (beginning, name) in cases {
            let error = text_format_error(beginning.as_bytes()).unwrap();
            assert!(error.detail().contains(name), "{beginning}: {error}");
        }
        assert_eq!(text_format_error(b"{\"a\": 1,\n").map(|error| error.to_string()), None);
        assert!(binary_format_error(b"SQLite format 3\0x").unwrap().detail().contains("SQLite"));
        assert!(
            binary_format_error(b"ORC\x0A\x03").is_some()
                && binary_format_error(b"ORCID,name\n").is_none()
        );
        assert!(binary_format_error(b"%PDF-1.4\n").is_some());
        assert!(plain_text_error(b"2026-01-01 12:00:00 INFO started\n").is_some());
        assert!(plain_text_error(b"torn\":1,\n").is_none() && plain_text_error(b"{a\n").is_none());
        assert!(lone_header_error(b"id,name\n").is_some());
        assert!(
            lone_header_error(b"torn\":1,\"b\":2}\n").is_none()
                && lone_header_error(b"text").is_none()
        );
    }
}
