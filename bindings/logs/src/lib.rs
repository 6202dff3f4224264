//! Stores the lines of a logger, for the handler of Python's `logging` and the transport of pino. The packages convert
//! a line to a document. Everything after that is here.
//!
//! ```text
//!   logger ── add ──▶ Outbox (bounded, in memory) ── own thread ──▶ LineWriter ──▶ collection
//!          ◀─ wait ──┘   dropped lines are counted                   refused lines are kept as text
//! ```
//!
//! A line gets its key when it is added, so a repeated write stores it once. Failures are printed on the standard
//! error, because a logger cannot log them.
//!
//! The server stores the lines of log shippers in the same forms, with [`parse_line`] and [`substitute_fields`].

mod lenient_json;
mod notices;
mod outbox;
mod writer;

use std::sync::Arc;

use blockdb::{Db, Result};

pub use lenient_json::{parse_line, rewrite_json};
pub use notices::{LoggerKind, substitute_fields};
pub use outbox::{FlushTimeout, Outbox, PendingFlush};

/// The longest wait without progress, in milliseconds. At the end of a process, pino waits ten seconds for a
/// transport.
pub const STALL_TIMEOUT_MS: u64 = 5000;

/// Returns the database for the lines. It is called again after a failure.
pub type OpenDb = Arc<dyn Fn() -> Result<Db> + Send + Sync>;

/// The kind of database that [`OpenDb`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogDbKind {
    /// A database of the program, which the outbox never closes.
    Borrowed,
    /// A folder.
    Folder,
    /// A server.
    Server,
}

/// Where lines are stored.
#[derive(Clone)]
pub struct LogTarget {
    /// The logger whose lines these are.
    pub logger: LoggerKind,
    /// The name of this machine, for the outbox's own lines.
    pub host_name: String,
    /// The collection. It is created if it is missing.
    pub collection: String,
    /// The kind of the database.
    pub db_kind: LogDbKind,
    /// Opens the database.
    pub open_db: OpenDb,
    /// The size of the buffer. Further lines wait for free space, or are dropped while the database is unavailable.
    pub buffer_bytes_max: u64,
}
