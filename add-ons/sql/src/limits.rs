//! All limits, each with its reason.

use std::time::Duration;

/// The limits that the command line sets.
#[derive(Clone, Copy, Debug)]
pub struct StatementLimits {
    /// Of one statement, or of one fetch from a portal.
    pub timeout: Duration,
    /// For the operators of one statement.
    pub memory_bytes: usize,
    /// Records from which the columns of a collection are inferred.
    pub sample_records: u64,
}

/// Words and operators of one statement. `1+1+…` is a tree as deep as the statement is long, and DataFusion copies,
/// compares and drops trees recursively. Values and commas do not count, so long lists are possible.
pub const STATEMENT_TOKENS_MAX: usize = 4000;
/// Values of `format`. Each one adds two levels to the tree, and commas do not count as words.
pub const FORMAT_VALUES_MAX: usize = 32;
/// Stack of all threads, for trees of [`STATEMENT_TOKENS_MAX`] levels in an unoptimised build. Only the used part needs memory.
pub const STACK_BYTES: usize = 128 << 20;
/// Fields that become columns. PostgreSQL allows 1,600 columns, and `find` returns up to 1,000 named fields.
pub const COLUMNS_MAX: usize = 1000;
/// Records in a batch.
pub const BATCH_RECORDS_MAX: usize = 4096;
/// A batch ends after so many bytes of documents, so that large documents need little memory.
pub const BATCH_BYTES_MAX: usize = 4 << 20;
/// Memory that a function such as `repeat` or `replace` adds for one batch. DataFusion does not count the memory of functions.
pub const FUNCTION_OUTPUT_BYTES_MAX: usize = 64 << 20;
/// Decimals of a `numeric`, and digits before its point that always fit. The time of a product grows with their square.
pub const NUMERIC_DIGITS_MAX: u32 = 1000;
/// Levels of a JSON value. It is parsed recursively, and each level reads its text again.
pub const JSON_DEPTH_MAX: usize = 200;
/// Parts of an operand that `BETWEEN` or `CASE` repeats. Nested ones would double the expression with each level.
pub const REPEATED_EXPR_NODES_MAX: usize = 20_000;

/// A message of a client that has logged in: a statement, or its parameters.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// A message before the login. Tokens of identity providers have a few kilobytes.
pub const LOGIN_BYTES_MAX: usize = 32 << 10;
/// Time for the TLS handshake and the login.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections that have not logged in yet. They do not count for `--connections`, so a cancel request always fits.
pub const PENDING_LOGINS_MAX: usize = 256;
/// Prepared statements of a connection. Drivers keep up to 512.
pub const PREPARED_STATEMENTS_MAX: usize = 1024;
/// Total size of the texts of a connection's prepared statements.
pub const PREPARED_STATEMENTS_BYTES_MAX: usize = 16 << 20;
/// Open portals and cursors of a connection. Each one can hold the memory of a statement.
pub const PORTALS_MAX: usize = 8;
/// Savepoints of a transaction. Each one keeps a copy of the settings.
pub const SAVEPOINTS_MAX: usize = 10_000;
/// Size of the value of a setting.
pub const SETTING_BYTES_MAX: usize = 256;
