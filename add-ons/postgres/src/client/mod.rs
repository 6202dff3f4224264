//! A blocking client for PostgreSQL: simple queries, and the stream of logical replication.
//!
//! An [`Address`] has the meaning that it has for `psql`. A [`Connection`] sets all options that
//! change how values are printed, so that a value has the same text in a query and in the stream.
//!
//! An outage has the code `unavailable`, and the caller can connect again. Errors that need a
//! person, such as a wrong password or certificate, have codes that are not retryable.
//!
//! The protocol: <https://www.postgresql.org/docs/current/protocol.html>.

mod address;
mod address_syntax;
mod certificate;
mod certificate_chain;
pub(crate) mod charset;
mod connection;
mod error_response;
mod login;
mod password;
mod tls;
mod wire;

pub use address::Address;
pub(crate) use connection::TIMELINE_SQL;
pub use connection::{Connection, ConnectionMode};

/// Quotes the name of a table, a column or another object.
///
/// ```
/// assert_eq!(blockdb_postgres::client::quote_identifier(r#"a"b"#), r#""a""b""#);
/// ```
pub fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a text for SQL and for replication commands. Backslashes have no special meaning, because
/// a [`Connection`] sets `standard_conforming_strings`.
///
/// ```
/// assert_eq!(blockdb_postgres::client::quote_literal("it's"), "'it''s'");
/// ```
pub fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
