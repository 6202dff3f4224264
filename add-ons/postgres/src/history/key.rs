//! The key of a row's record. Rust and SQL compute the same key, so that PostgreSQL can sort rows in the order of records.

use blockdb::unstable::limits::KEY_BYTES_MAX;
use blockdb::{Error, Result};
use ring::digest::{SHA256, digest};

use crate::client::quote_identifier;

const HASHED_KEY_PREFIX: &str = "sha256:";

/// Joins the texts of the key's columns with commas. A text that cannot be a key is replaced by its hash.
pub(crate) fn record_key(parts: &[&[u8]]) -> Result<String> {
    let text = |part| std::str::from_utf8(part).map_err(|_| Error::invalid("a key is not UTF-8"));
    let key = match parts {
        [part] => text(part)?.to_owned(),
        _ => {
            let escaped =
                parts.iter().map(|part| Ok(text(part)?.replace('\\', r"\\").replace(',', r"\,")));
            escaped.collect::<Result<Vec<_>>>()?.join(",")
        }
    };
    if (1..=KEY_BYTES_MAX).contains(&key.len()) && !key.starts_with(HASHED_KEY_PREFIX) {
        return Ok(key);
    }
    Ok(format!(
        "{HASHED_KEY_PREFIX}{}",
        blockdb::unstable::text::hex(digest(&SHA256, key.as_bytes()).as_ref())
    ))
}

/// The bytes of [`record_key`] as an expression of SQL. `format` prints a value as the stream does, which a cast does not.
pub(crate) fn key_sql(columns: &[String]) -> String {
    let column_sql = |column: &String| {
        let text = format!("format('%s', {}) COLLATE \"C\"", quote_identifier(column));
        match columns.len() {
            1 => text,
            _ => format!(r"replace(replace({text}, E'\\', E'\\\\'), ',', E'\\,')"),
        }
    };
    let parts: Vec<String> = columns.iter().map(column_sql).collect();
    let key = format!("convert_to({}, 'UTF8')", parts.join(" || ',' || "));
    format!(
        "CASE WHEN length({key}) BETWEEN 1 AND {KEY_BYTES_MAX} AND substr({key}, 1, {}) <> '{HASHED_KEY_PREFIX}' THEN {key} \
         ELSE convert_to('{HASHED_KEY_PREFIX}' || encode(sha256({key}), 'hex'), 'UTF8') END",
        HASHED_KEY_PREFIX.len()
    )
}
