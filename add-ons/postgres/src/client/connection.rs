//! A session: queries with results as text, and the two-way copy that carries replication.

use std::io::ErrorKind;
use std::time::Duration;

use blockdb::{Code, Error, Result};
use bytes::Bytes;
use postgres_protocol::message::frontend;

use super::Address;
use super::charset::Charset;
use super::error_response::ErrorResponse;
use super::login::log_in;
use super::wire::{MessageStream, connection_lost_error, unexpected_message_error};

/// Settings of a session, with the first version of PostgreSQL that has them. They replace those
/// of the server, the database and the role.
const SESSION_SETTINGS: &[(&str, u32)] = &[
    ("statement_timeout = 0", 0),
    ("lock_timeout = 0", 0),
    ("idle_in_transaction_session_timeout = 0", 90_600),
    ("idle_session_timeout = 0", 140_000),
    ("transaction_timeout = 0", 170_000),
    // The text of values.
    ("DateStyle = 'ISO, YMD'", 0),
    ("TimeZone = 'UTC'", 0),
    ("IntervalStyle = 'iso_8601'", 0),
    ("extra_float_digits = 3", 0),
    ("bytea_output = 'hex'", 0),
    ("lc_monetary = 'C'", 0),
    ("quote_all_identifiers = off", 0),
    // The meaning of queries. A policy that would hide rows becomes an error.
    ("standard_conforming_strings = on", 0),
    ("search_path = ''", 0),
    ("row_security = off", 90_500),
];

/// The timeline of a primary in SQL, or 0 on a standby.
pub(crate) const TIMELINE_SQL: &str = "CASE WHEN pg_is_in_recovery() THEN 0 \
    ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int8 END";

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionMode {
    /// SQL only.
    Sql,
    /// SQL and the commands of logical replication. The role needs the right `REPLICATION`.
    Replication,
}

/// A session with PostgreSQL. Its `search_path` is empty, so queries name the schema of a table.
pub struct Connection {
    /// `None` after a failure that leaves the session in an unknown state.
    stream: Option<MessageStream>,
    server_version: u32,
    last_sqlstate: Option<String>,
    /// `None` if the session is in UTF-8.
    charset: Option<Charset>,
}

impl Connection {
    /// Connects and logs in. Of a list of servers, it takes the first one that is a primary.
    pub fn connect(address: &Address, mode: ConnectionMode) -> Result<Connection> {
        let mut failures = Vec::new();
        for server in address.servers() {
            match Connection::connect_to(&server, mode) {
                Err(error) if error.retryable() => failures.push(error.detail().to_owned()),
                outcome => return outcome,
            }
        }
        Err(Error::new(Code::Unavailable, failures.join("; ")))
    }

    fn connect_to(address: &Address, mode: ConnectionMode) -> Result<Connection> {
        let wire = Some(log_in(address, mode)?);
        let mut connection =
            Connection { stream: wire, server_version: 0, last_sqlstate: None, charset: None };
        connection.read_results(address.connect_timeout, |_| Ok(()))?;
        let supported_settings = SESSION_SETTINGS
            .iter()
            .filter(|(_, min_version)| *min_version <= connection.server_version);
        let settings: String =
            supported_settings.map(|(setting, _)| format!("SET {setting};")).collect();
        connection.send_query(&settings)?;
        connection.read_results(address.connect_timeout, |_| Ok(()))?;
        if address.requires_primary
            && !connection.query("SELECT WHERE pg_catalog.pg_is_in_recovery()")?.is_empty()
        {
            return Err(Error::new(Code::Unavailable, format!("{address} is a standby")));
        }
        let former_primary_query = |(system_identifier, timeline): (i64, u32)| {
            format!(
                "SELECT FROM pg_control_system() WHERE system_identifier = '{system_identifier}' AND {TIMELINE_SQL} BETWEEN 1 AND {timeline} - 1"
            )
        };
        if let Some(query) = address.system_id_and_min_timeline.map(former_primary_query)
            && !connection.query(&query)?.is_empty()
        {
            let detail = format!(
                "{address} has an earlier timeline than the history, like a former primary; if it is the right server, run \
                 follow once with --resync and only this server in the address"
            );
            return Err(Error::new(Code::Unavailable, detail));
        }
        Ok(connection)
    }

    /// Changes the session to the database's own encoding, if that is a [`Charset`]. Queries and their rows stay in UTF-8.
    pub(crate) fn enable_client_side_decoding(&mut self) -> Result<()> {
        let name = self.query("SHOW server_encoding")?.concat().pop().flatten().unwrap_or_default();
        if let Some(charset) = Charset::from_name(&name) {
            self.query(&format!("SET client_encoding = {}", super::quote_literal(&name)))?;
            self.charset = Some(charset);
        }
        Ok(())
    }

    /// The encoding of the texts in the stream, unless it is UTF-8.
    pub(crate) fn charset(&self) -> Option<Charset> {
        self.charset
    }

    /// The server's version as in `server_version_num`: 150004 for 15.4.
    pub fn server_version(&self) -> u32 {
        self.server_version
    }

    /// PostgreSQL's code for the error of the last query or stream, such as `42P01`.
    pub fn last_sqlstate(&self) -> Option<&str> {
        self.last_sqlstate.as_deref()
    }

    /// Runs one or more statements, and returns the rows of all. `None` is NULL.
    pub fn query(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>> {
        let text = |bytes: &[u8]| {
            String::from_utf8(bytes.to_vec()).map_err(|_| unexpected_message_error(b'D'))
        };
        let mut rows = Vec::new();
        self.query_each(sql, |row| {
            rows.push(row.iter().map(|it| it.map(text).transpose()).collect::<Result<_>>()?);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Calls `on_row` for every row as it arrives. If `on_row` fails, the connection is closed, because
    /// the remaining rows can take hours. After an error of a statement, it stays open.
    pub fn query_each(
        &mut self,
        sql: &str,
        mut on_row: impl FnMut(&[Option<&[u8]>]) -> Result<()>,
    ) -> Result<()> {
        self.send_query(sql)?;
        let Some(charset) = self.charset else { return self.read_results(None, on_row) };
        self.read_results(None, |row| {
            let cells =
                Vec::from_iter(row.iter().map(|cell| cell.map(|text| charset.decode(text))));
            on_row(&Vec::from_iter(cells.iter().map(Option::as_deref)))
        })
    }

    /// Runs `START_REPLICATION`. Afterwards only [`Self::receive`] and [`Self::send`] can be used.
    pub fn start_copy_both(&mut self, command: &str) -> Result<()> {
        self.send_query(command)?;
        match self.next_message(None)? {
            Some((b'W', _)) => Ok(()),
            Some((b'E', body)) => {
                let error = self.handle_error_response(&body);
                if self.stream.is_some() {
                    self.read_results(None, |_| Ok(()))?;
                }
                Err(error)
            }
            other => {
                Err(self
                    .close_with_error(unexpected_message_error(other.map_or(0, |(tag, _)| tag))))
            }
        }
    }

    /// The next message of the stream, or `None` if the server sends nothing for `timeout`. With a
    /// timeout of zero, the call does not wait. An error closes the connection.
    pub fn receive(&mut self, timeout: Duration) -> Result<Option<Bytes>> {
        let error = match self.next_message(Some(timeout))? {
            None => return Ok(None),
            Some((b'd', payload)) => return Ok(Some(payload)),
            Some((b'E', body)) => self.handle_error_response(&body),
            Some((b'c' | b'C', _)) => {
                Error::new(Code::Unavailable, "PostgreSQL has ended the stream to shut down")
            }
            Some((tag, _)) => unexpected_message_error(tag),
        };
        Err(self.close_with_error(error))
    }

    /// Sends a message into the stream.
    pub fn send(&mut self, payload: &[u8]) -> Result<()> {
        let send_result = self
            .open_stream()?
            .send(|out| frontend::CopyData::new(payload).map(|it| it.write(out)));
        send_result.map_err(|error| self.close_with_error(error))
    }

    fn send_query(&mut self, sql: &str) -> Result<()> {
        self.last_sqlstate = None;
        let encoded = self.charset.map(|it| it.encode(sql)).transpose()?;
        let send_result = self.open_stream()?.send(|out| {
            let Some(text) = &encoded else { return frontend::query(sql, out) };
            // The library takes only UTF-8. The length includes itself and the zero byte.
            out.extend_from_slice(
                &[&b"Q"[..], &(text.len() as u32 + 5).to_be_bytes(), text, &[0]].concat(),
            );
            Ok(())
        });
        send_result.map_err(|error| self.close_with_error(error))
    }

    /// Reads messages until the server is ready for the next query.
    fn read_results(
        &mut self,
        timeout: Option<Duration>,
        mut on_row: impl FnMut(&[Option<&[u8]>]) -> Result<()>,
    ) -> Result<()> {
        let mut outcome = Ok(());
        while self.stream.is_some() {
            let row_result = match self.next_message(timeout)? {
                Some((b'D', body)) => match parse_data_row(&body) {
                    Some(row) => on_row(&row),
                    None => Err(unexpected_message_error(b'D')),
                },
                Some((b'E', body)) => {
                    outcome = Err(self.handle_error_response(&body));
                    Ok(())
                }
                Some((b'Z', _)) => break,
                // Names of columns, the end of a statement, an empty one, and the key to cancel.
                Some((b'T' | b'C' | b'I' | b'K', _)) => Ok(()),
                Some((tag, _)) => Err(unexpected_message_error(tag)),
                None => Err(connection_lost_error(ErrorKind::TimedOut.into())),
            };
            row_result.map_err(|error| self.close_with_error(error))?;
        }
        outcome
    }

    /// The next message, other than those that the server can send at any time.
    fn next_message(&mut self, timeout: Option<Duration>) -> Result<Option<(u8, Bytes)>> {
        loop {
            match self
                .open_stream()?
                .receive(timeout)
                .map_err(|error| self.close_with_error(error))?
            {
                Some((b'S', body)) => {
                    if let Some(text) = body.strip_prefix(b"server_version\0") {
                        self.server_version = parse_server_version(&String::from_utf8_lossy(text));
                    }
                }
                Some((b'N' | b'A', _)) => {}
                message => return Ok(message),
            }
        }
    }

    fn handle_error_response(&mut self, body: &[u8]) -> Error {
        let response = ErrorResponse::parse(body);
        let error = response.to_error();
        self.last_sqlstate = Some(response.sqlstate);
        if response.is_fatal { self.close_with_error(error) } else { error }
    }

    fn close_with_error(&mut self, cause: Error) -> Error {
        self.stream = None;
        cause
    }

    fn open_stream(&mut self) -> Result<&mut MessageStream> {
        let closed_error =
            || Error::new(Code::Unavailable, "the connection to PostgreSQL is closed");
        self.stream.as_mut().ok_or_else(closed_error)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(wire) = &mut self.stream {
            // If this fails, the session still ends. The server only logs a line more.
            let _ = wire.send(|out| {
                frontend::terminate(out);
                Ok(())
            });
        }
    }
}

/// The values of a `DataRow`. Each has a length, which is -1 for NULL.
fn parse_data_row(body: &[u8]) -> Option<Vec<Option<&[u8]>>> {
    let (count, mut rest) = body.split_first_chunk()?;
    let count = usize::from(u16::from_be_bytes(*count));
    let mut row = Vec::with_capacity(count);
    for _ in 0..count {
        let length = i32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?);
        row.push(match usize::try_from(length) {
            Ok(length) => Some(rest.split_off(..length)?),
            Err(_) => None,
        });
    }
    rest.is_empty().then_some(row)
}

/// Reads `15.4 (Debian 15.4-1)`, `18beta1` or `9.6.24`.
fn parse_server_version(text: &str) -> u32 {
    let digits = text.split(|it: char| !it.is_ascii_digit() && it != '.').next().unwrap_or("");
    let mut parts = digits.split('.').map(|part| part.parse::<u8>().map_or(0, u32::from));
    let [major, minor, patch] = [(); 3].map(|()| parts.next().unwrap_or(0));
    major * 10_000 + if major < 10 { minor * 100 + patch } else { minor }
}
