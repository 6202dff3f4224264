//! The text format of PostgreSQL's `COPY` (documentation of COPY, "Text Format"): tabs between fields, a backslash
//! before special characters, and `\N` for a missing value. In a dump, a statement with the names of table and columns
//! precedes the rows.

use blockdb::{Error, Result};
use memchr::{memchr, memchr_iter, memchr2, memmem};

use super::known_types::TypesByField;
use super::rows::{NULL_MARKER, RowFields};
use super::types::ColumnType;

/// The line after the last row.
const END_OF_DATA: &[u8] = b"\\.";
/// Number of bytes in which a dump names its program.
const DUMP_HEADER_BYTES: usize = 200;

/// Whether a line ends the rows. No row is equal to it, because a backslash in a value is doubled.
pub fn is_end_of_data(line: &[u8]) -> bool {
    line.trim_ascii_end() == END_OF_DATA
}

/// Splits a row into its fields.
pub fn split_row(row: &[u8], separator: u8, fields: &mut RowFields) -> Result<()> {
    fields.clear();
    let mut start = 0;
    for end in unescaped_offsets(separator, row).chain([row.len()]) {
        let value = &row[start..end];
        start = end + 1;
        let write_value =
            (value != NULL_MARKER).then_some(|out: &mut Vec<u8>| unescape(value, out));
        fields.push(write_value)?;
    }
    Ok(())
}

/// The offsets of a separator. MySQL writes a backslash before a tab or a line break that is part of a text.
pub fn unescaped_offsets(separator: u8, text: &[u8]) -> impl Iterator<Item = usize> {
    let backslashes =
        |end: usize| text[..end].iter().rev().take_while(|byte| **byte == b'\\').count();
    memchr_iter(separator, text).filter(move |offset| backslashes(*offset) % 2 == 0)
}

/// Appends `value` to `out`, with its special characters replaced.
fn unescape(value: &[u8], out: &mut Vec<u8>) -> Result<()> {
    let mut rest = value;
    while let Some(found) = memchr(b'\\', rest) {
        out.extend_from_slice(&rest[..found]);
        rest = &rest[found + 1..];
        let Some((first, after)) = rest.split_first() else {
            return Err(Error::invalid("a field ends with a single backslash"));
        };
        let numeric_escape = match first {
            b'0'..=b'7' => parse_escaped_byte(rest, 3, 8),
            b'x' => parse_escaped_byte(after, 2, 16).map(|(byte, length)| (byte, length + 1)),
            _ => None,
        };
        if let Some((byte, length)) = numeric_escape {
            out.push(byte);
            rest = &rest[length..];
            continue;
        }
        out.push(match first {
            b'b' => 0x08,
            b'f' => 0x0C,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0B,
            other => *other,
        });
        rest = after;
    }
    out.extend_from_slice(rest);
    Ok(())
}

/// The byte with the number at the beginning of `text`, and the length of the number.
fn parse_escaped_byte(text: &[u8], length_max: usize, radix: u32) -> Option<(u8, usize)> {
    let digits = text.iter().map_while(|byte| char::from(*byte).to_digit(radix)).take(length_max);
    let (value, length) =
        digits.fold((0, 0), |(value, length), digit| (value * radix + digit, length + 1));
    // PostgreSQL uses the low byte of a larger octal number.
    (length > 0).then_some(((value & 0xFF) as u8, length))
}

/// The statement before the rows of a table: `COPY public.users (id, name) FROM stdin;`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyStatement {
    /// The name of the table, usually with its schema.
    pub table: String,
    pub columns: Vec<String>,
    /// The types of the columns, if the dump also creates the table.
    pub types: TypesByField,
}

impl CopyStatement {
    /// Parses a line. Returns `None` if it is not such a statement.
    pub fn parse(line: &[u8]) -> Option<Self> {
        let line = std::str::from_utf8(line.strip_prefix(b"COPY ")?).ok()?.trim_end();
        let target = line.strip_suffix(" FROM stdin;")?.trim_end();
        let Some(open_paren_offset) = find_unquoted(target, '(') else {
            let table = split_names(target, '.').join(".");
            return Some(CopyStatement { table, columns: Vec::new(), types: TypesByField::new() });
        };
        let columns = target[open_paren_offset + 1..].strip_suffix(')')?;
        Some(CopyStatement {
            table: split_names(&target[..open_paren_offset], '.').join("."),
            columns: split_names(columns, ','),
            types: TypesByField::new(),
        })
    }
}

/// The table that a line of a dump creates: `CREATE TABLE public.users (`.
pub fn parse_create_table(line: &[u8]) -> Option<String> {
    let line = std::str::from_utf8(line.strip_prefix(b"CREATE TABLE ")?).ok()?;
    let end = find_unquoted(line, '(')?;
    Some(split_names(&line[..end], '.').join("."))
}

/// The column that a line within `CREATE TABLE` describes, such as `    id integer NOT NULL,`. The values decide the type
/// of numbers with decimals, so that none is rounded.
pub fn parse_column_definition(line: &[u8]) -> Option<(String, Option<ColumnType>)> {
    let line = std::str::from_utf8(line.strip_prefix(b"    ")?).ok()?;
    let (name, rest) = line.split_at(find_unquoted(line, ' ')?);
    let rest = rest.trim().trim_end_matches(',');
    // Constraints follow the type.
    let constraint_keywords = [" NOT NULL", " DEFAULT ", " COLLATE ", " GENERATED "];
    let end =
        constraint_keywords.iter().filter_map(|end| rest.find(end)).min().unwrap_or(rest.len());
    let kind = match &rest[..end] {
        "boolean" => Some(ColumnType::Bool),
        "smallint" | "integer" | "bigint" => Some(ColumnType::Int),
        "real" | "double precision" => None,
        kind if kind.starts_with("numeric") && !kind.ends_with("[]") => None,
        kind if kind.starts_with("timestamp") && kind.ends_with(" with time zone") => {
            Some(ColumnType::Timestamp)
        }
        _ => Some(ColumnType::Text),
    };
    Some((split_names(name, '.').swap_remove(0), kind))
}

/// Whether `name` means `table`, with or without its schema.
pub fn matches_table_name(table: &str, name: &str) -> bool {
    table == name || table.rsplit_once('.').is_some_and(|(_, table)| table == name)
}

/// Whether the input is a dump of PostgreSQL, or begins with the statement before the rows.
pub fn is_dump(beginning: &[u8]) -> bool {
    let line = &beginning[..memchr2(b'\n', b'\r', beginning).unwrap_or(beginning.len())];
    let header_bytes = &beginning[..beginning.len().min(DUMP_HEADER_BYTES)];
    CopyStatement::parse(line).is_some()
        || (line.starts_with(b"--")
            && memmem::find(header_bytes, b"-- PostgreSQL database").is_some())
}

/// Refuses a dump whose first line ends with a carriage return and no newline. No program writes such a dump.
pub fn check_line_ends(beginning: &[u8]) -> Result<()> {
    let rest = &beginning[memchr2(b'\n', b'\r', beginning).unwrap_or(beginning.len())..];
    match rest.iter().find(|byte| **byte != b'\r') {
        None | Some(b'\n') => Ok(()),
        Some(_) => Err(Error::invalid(
            "the lines of the dump end with carriage returns; convert them: tr '\\r' '\\n' < FILE | blockdb \
             import NAME -",
        )),
    }
}

/// The offset of `wanted` outside of quoted names.
fn find_unquoted(text: &str, wanted: char) -> Option<usize> {
    let mut is_quoted = false;
    let mut characters = text.char_indices();
    characters.find_map(|(offset, character)| {
        is_quoted ^= character == '"';
        (character == wanted && !is_quoted).then_some(offset)
    })
}

/// Splits names at `separator`, and removes their quotes.
fn split_names(text: &str, separator: char) -> Vec<String> {
    let mut names = Vec::new();
    let mut rest = text;
    loop {
        let end = find_unquoted(rest, separator);
        let name = rest[..end.unwrap_or(rest.len())].trim();
        names.push(match name.strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
            Some(name) => name.replace("\"\"", "\""),
            None => name.to_owned(),
        });
        match end {
            Some(end) => rest = &rest[end + separator.len_utf8()..],
            None => return names,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_replaced() {
        let mut fields = RowFields::default();
        split_row(b"a\\\tb\\\nc\td\\\\\te", b'\t', &mut fields).unwrap();
        assert_eq!((fields.len(), fields.get(0)), (3, Some(&b"a\tb\nc"[..])));
        split_row(br"a\tb	\N		\\N	\101\x42\x	\.", b'\t', &mut fields).unwrap();
        let values: Vec<_> = (0..fields.len()).map(|index| fields.get(index)).collect();
        let expected: [Option<&[u8]>; 6] =
            [Some(b"a\tb"), None, Some(b""), Some(b"\\N"), Some(b"ABx"), Some(b".")];
        assert_eq!(values, expected);
        assert!(split_row(b"a\\", b'\t', &mut fields).is_err());
    }

    #[test]
    fn a_dump_with_line_ends_of_old_macs_is_refused_with_this_cause() {
        for dump in ["COPY t (a) FROM stdin;\n1\n", "--\n-- PostgreSQL database dump\n--\n"] {
            let [windows, mac] = ["\r\n", "\r"].map(|end| dump.replace('\n', end));
            assert!(check_line_ends(dump.as_bytes()).is_ok());
            assert!(check_line_ends(windows.as_bytes()).is_ok());
            assert!(is_dump(mac.as_bytes()));
            let refused = check_line_ends(mac.as_bytes()).unwrap_err();
            assert!(refused.detail().contains("carriage returns"), "{refused}");
        }
    }

    #[test]
    fn the_statement_names_table_and_columns() {
        let parse = |line: &str| CopyStatement::parse(line.as_bytes());
        let statement =
            parse("COPY public.\"My (old) table\" (id, \"a, \"\"b\"\" (x)\", at) FROM stdin;\r")
                .unwrap();
        assert_eq!(statement.table, "public.My (old) table");
        assert_eq!(statement.columns, ["id", "a, \"b\" (x)", "at"]);
        let is_named = |name| matches_table_name(&statement.table, name);
        assert!(is_named("My (old) table") && is_named("public.My (old) table"));
        assert!(!is_named("table"));
        let line = b"CREATE TABLE public.\"My (old) table\" (";
        assert_eq!(parse_create_table(line).as_ref(), Some(&statement.table));
        assert_eq!(parse("COPY t FROM stdin;").unwrap().columns.len(), 0);
        let cases = [
            (
                "    id integer DEFAULT nextval('s'::regclass) NOT NULL,",
                "id",
                Some(ColumnType::Int),
            ),
            (
                "    \"a \"\"b\"\"\" character varying(20) DEFAULT 'x'",
                "a \"b\"",
                Some(ColumnType::Text),
            ),
            ("    at timestamp(3) with time zone,", "at", Some(ColumnType::Timestamp)),
            ("    at timestamp without time zone", "at", Some(ColumnType::Text)),
            ("    ids integer[],", "ids", Some(ColumnType::Text)),
            ("    price numeric(10,2) NOT NULL,", "price", None),
        ];
        for (line, name, kind) in cases {
            assert_eq!(
                parse_column_definition(line.as_bytes()),
                Some((name.to_owned(), kind)),
                "{line}"
            );
        }
        assert_eq!(parse_column_definition(b");"), None);
        for line in ["COPY t (a) TO stdout;", "SELECT 1;", "copying,b"] {
            assert_eq!(parse(line), None, "{line}");
        }
        assert!(is_dump(b"--\n-- PostgreSQL database dump\n--\n"));
        assert!(is_dump(b"COPY t (a) FROM stdin;\n1\n"));
        assert!(!is_dump(b"--,b\n1,2\n"));
    }
}
