//! The side of PostgreSQL: its settings, tables, publication, slot and snapshots.

pub(crate) mod catalog;
mod likeness;
pub(crate) mod publication;
pub(crate) mod server;
pub(crate) mod slot;
pub(crate) mod snapshot;
pub(crate) mod statement_supervisor;
pub(crate) mod table;
pub(crate) mod timeline;

use blockdb::{Code, Error, Reason, Result, Violation};
use serde::de::DeserializeOwned;

use crate::client::{Address, Connection, ConnectionMode};

/// The first version whose `pgoutput` sends the messages of applications.
const VERSION_MIN: u32 = 140_000;

/// The keep-alive probes end the session of a follower whose machine has failed, so that another follower gets its lock.
/// A sender may be silent for half of its timeout. A database without an encoding would refuse to send invalid UTF-8.
const SESSION_SETUP_SQL: &str = "SET default_transaction_read_only = off; SET default_transaction_isolation = 'read committed'; \
    SET synchronous_commit = local; SET jit = off; SET wal_sender_timeout = '60s'; \
    SET tcp_keepalives_idle = 15; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 3; \
    SELECT set_config('client_encoding', 'SQL_ASCII', false) WHERE current_setting('server_encoding') = 'SQL_ASCII'";

/// The time in SQL, in microseconds since 1970.
pub(crate) const NOW_US_SQL: &str = "(extract(epoch FROM now()) * 1000000)::int8";

pub(crate) fn connect(address: &Address, mode: ConnectionMode) -> Result<Connection> {
    let mut connection = Connection::connect(address, mode)?;
    if connection.server_version() < VERSION_MIN {
        let found = connection.server_version() / 10_000;
        let detail = format!("PostgreSQL {found} is too old; use version 14 or later");
        return Err(Error::new(Code::Unsupported, detail));
    }
    connection.query(SESSION_SETUP_SQL)?;
    connection.enable_client_side_decoding()?;
    Ok(connection)
}

/// Runs a query, and returns each row as a structure with the names of its columns.
pub(crate) fn query_rows<T: DeserializeOwned>(
    conn: &mut Connection,
    query: &str,
) -> Result<Vec<T>> {
    let rows = conn.query(&format!("SELECT to_json(found) FROM ({query}) AS found"))?;
    let read = |json: String| {
        serde_json::from_str(&json).map_err(|error| unexpected_response_error(&error))
    };
    rows.into_iter().flatten().flatten().map(read).collect()
}

/// The value of an expression.
pub(crate) fn query_scalar<T: DeserializeOwned>(
    conn: &mut Connection,
    expression: &str,
) -> Result<T> {
    let rows = conn.query(&format!("SELECT to_json({expression})"))?;
    let json = rows.into_iter().flatten().flatten().next();
    serde_json::from_str(json.as_deref().unwrap_or("null"))
        .map_err(|error| unexpected_response_error(&error))
}

pub(crate) fn unexpected_response_error(cause: &dyn std::fmt::Display) -> Error {
    Error::new(Code::Unsupported, format!("unexpected response of PostgreSQL: {cause}"))
}

/// Fails with all `problems`, so that the operator can correct them together.
pub(crate) fn fail_on_problems(problems: &[impl ToString]) -> Result<()> {
    let problems = Vec::from_iter(problems.iter().map(ToString::to_string));
    match problems.as_slice() {
        [] => Ok(()),
        [problem] => Err(Error::new(Code::PreconditionFailed, problem)),
        _ => {
            let detail = format!("{} problems:\n- {}", problems.len(), problems.join("\n- "));
            let errors = problems.iter().map(|problem| Violation {
                path: String::new(),
                rule: "source".to_owned(),
                found: problem.clone(),
            });
            Err(Error::because(Reason::SourceProblems, detail).with_errors(errors.collect()))
        }
    }
}

/// Whether the last statement failed because another session has locked a table.
pub(crate) fn is_lock_not_available(conn: &Connection) -> bool {
    conn.last_sqlstate() == Some("55P03")
}

/// A retryable error for a temporary state, after which the caller begins again.
pub(crate) fn transient_error(detail: impl Into<String>) -> Error {
    Error::new(Code::Unavailable, detail)
}
