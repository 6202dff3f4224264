//! A connection after the login: simple queries, and extended ones with prepared statements and portals (PostgreSQL manual,
//! "Message Flow").

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::unstable::system::Host;
use futures::{SinkExt, StreamExt};
use pgwire::api::Type;
use pgwire::api::results::FieldInfo;
use pgwire::error::ErrorInfo;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, CloseComplete, Describe, Execute, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::{
    CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus,
};
use pgwire::messages::startup::{BackendKeyData, ParameterStatus, SecretKey};
use pgwire::messages::{PgWireBackendMessage as Backend, PgWireFrontendMessage as Frontend};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::{PORTALS_MAX, PREPARED_STATEMENTS_BYTES_MAX, PREPARED_STATEMENTS_MAX};
use crate::port::cursor::{self, Cursor, row_description};
use crate::port::wire::{PgSocket, send_error};
use crate::port::{CancelKey, CopyOut, PgServer, parameters};
use crate::query::{
    BoundParameter, RequestControl, Session, SqlCommand, StatementResult, TransactionState,
};

/// A prepared statement.
struct PreparedStatement {
    /// `None` for an empty text.
    command: Option<SqlCommand>,
    text_bytes: usize,
    parameter_types: Vec<Type>,
    /// `None` if it returns no rows.
    columns: Option<Vec<FieldInfo>>,
}

/// A statement with the values of its parameters. A cursor of `DECLARE` is a portal too.
struct Portal {
    command: Option<SqlCommand>,
    /// The rows of a query. Other statements run when they are executed.
    cursor: Option<Cursor>,
    /// For such a statement: its parameters, and the formats of its rows.
    parameter_values: Vec<BoundParameter>,
    result_formats: Vec<i16>,
}

impl Portal {
    fn is_with_hold(&self) -> bool {
        self.cursor.is_some()
            && matches!(self.command, Some(SqlCommand::Declare { is_with_hold: true, .. }))
    }
}

pub struct Connection<'a> {
    server: Arc<PgServer>,
    cancel_key: CancelKey,
    socket: &'a mut PgSocket,
    session: Session,
    /// The unnamed statement and the unnamed portal have an empty name.
    statements: HashMap<String, PreparedStatement>,
    portals: HashMap<String, Portal>,
    /// The values of settings that the client knows.
    reported_settings: HashMap<&'static str, String>,
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.server.cancel_tokens.lock().remove(&self.cancel_key);
    }
}

impl<'a> Connection<'a> {
    pub fn new(
        server: Arc<PgServer>,
        socket: &'a mut PgSocket,
        session: Session,
    ) -> Connection<'a> {
        let random = || i32::from_be_bytes(Host::real().random.random_bytes());
        Connection {
            server,
            cancel_key: (random() & i32::MAX, random()),
            socket,
            session,
            statements: HashMap::new(),
            portals: HashMap::new(),
            reported_settings: HashMap::new(),
        }
    }

    /// Answers requests until the client leaves. An error is fatal.
    pub async fn serve(mut self) -> SqlResult<()> {
        let key = BackendKeyData::new(self.cancel_key.0, SecretKey::I32(self.cancel_key.1));
        self.socket.feed(Backend::BackendKeyData(key)).await?;
        self.send_ready_for_query().await?;
        // After an error in an extended query, all messages up to the next `Sync` are skipped.
        let mut is_skipping_until_sync = false;
        while let Some(message) = self.socket.next().await.transpose()? {
            let is_simple = matches!(message, Frontend::Query(_));
            let outcome = match message {
                Frontend::Terminate(_) => break,
                Frontend::Sync(_) => {
                    is_skipping_until_sync = false;
                    self.send_ready_for_query().await?;
                    continue;
                }
                _ if is_skipping_until_sync => continue,
                Frontend::Query(query) => self.run_simple_query(query.query).await,
                Frontend::Parse(parse) => self.prepare(parse).await,
                Frontend::Bind(bind) => self.bind(bind).await,
                Frontend::Describe(describe) => self.describe(describe).await,
                Frontend::Execute(execute) => self.execute(execute).await,
                Frontend::Flush(_) => self.socket.flush().await,
                Frontend::Close(close) => {
                    let name = close.name.unwrap_or_default();
                    match close.target_type {
                        TARGET_TYPE_BYTE_STATEMENT => drop(self.statements.remove(&name)),
                        _ => drop(self.portals.remove(&name)),
                    }
                    self.socket.feed(Backend::CloseComplete(CloseComplete::new())).await
                }
                _ => return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, "unexpected message")),
            };
            if let Err(failure) = outcome {
                self.session.mark_failed();
                send_error(self.socket, &failure, false).await?;
                is_skipping_until_sync = !is_simple;
            }
            if is_simple {
                self.send_ready_for_query().await?;
            }
        }
        Ok(())
    }

    /// Begins a request that the client can cancel.
    fn begin_request(&self) -> RequestControl {
        let mut control = self.session.begin_request();
        // The signal lasts until the answer is complete, so a request between two messages is not lost.
        let mut cancel_tokens = self.server.cancel_tokens.lock();
        control.cancel_token = cancel_tokens.entry(self.cancel_key).or_default().clone();
        control
    }

    /// Ends an answer.
    async fn send_ready_for_query(&mut self) -> SqlResult<()> {
        self.server.cancel_tokens.lock().remove(&self.cancel_key);
        for (name, value) in self.session.reported_settings() {
            if self.reported_settings.insert(name, value.to_owned()).as_deref() != Some(value) {
                let status = ParameterStatus::new(name.to_owned(), value.to_owned());
                self.socket.feed(Backend::ParameterStatus(status)).await?;
            }
        }
        let status = match self.session.transaction_state() {
            TransactionState::Idle => {
                self.portals.retain(|_, portal| portal.is_with_hold());
                TransactionStatus::Idle
            }
            TransactionState::Open => TransactionStatus::Transaction,
            TransactionState::Failed => TransactionStatus::Error,
        };
        self.socket.send(Backend::ReadyForQuery(ReadyForQuery::new(status))).await
    }

    async fn run_simple_query(&mut self, text: String) -> SqlResult<()> {
        let commands = self.session.parse(text).await?;
        if commands.is_empty() {
            return self.socket.feed(Backend::EmptyQueryResponse(EmptyQueryResponse::new())).await;
        }
        for command in &commands {
            self.run_command(command, Vec::new()).await?;
        }
        Ok(())
    }

    /// Sends the warnings of a statement as notices. Their detail is BlockDB's code.
    async fn send_warnings(&mut self) -> SqlResult<()> {
        for warning in self.session.take_warnings() {
            let mut info =
                ErrorInfo::new("WARNING".to_owned(), "01000".to_owned(), warning.message);
            info.severity_nonlocalized = Some("WARNING".to_owned());
            info.detail = Some(warning.code);
            self.socket.feed(Backend::NoticeResponse(info.into())).await?;
        }
        Ok(())
    }

    /// Runs a statement, and sends its whole result.
    async fn run_command(
        &mut self,
        command: &SqlCommand,
        values: Vec<BoundParameter>,
    ) -> SqlResult<()> {
        let control = self.begin_request();
        let result = self.session.run(command, values, &control).await?;
        self.send_warnings().await?;
        let tag = match (result, command) {
            (
                StatementResult::CommandTag(tag),
                SqlCommand::Fetch { name, row_count: rows, is_move },
            ) => {
                if !is_move {
                    let columns = self.cursor(name)?.columns_with_formats(&[])?;
                    self.socket.feed(row_description(&columns)).await?;
                }
                format!("{tag} {}", self.fetch(name, *rows, (!is_move).then_some(&[])).await?)
            }
            (StatementResult::CommandTag(tag), _) => tag.to_owned(),
            (StatementResult::Rows(rows), SqlCommand::Copy(_, options)) => {
                format!("COPY {}", CopyOut::new(rows, options)?.send(self.socket, &control).await?)
            }
            (StatementResult::Rows(rows), SqlCommand::Declare { name, .. }) => {
                self.check_can_open_portal(name)?;
                let (command, cursor) = (Some(command.clone()), Some(Cursor::new(rows, &[])?));
                let portal = Portal {
                    command,
                    cursor,
                    parameter_values: Vec::new(),
                    result_formats: Vec::new(),
                };
                self.portals.insert(name.clone(), portal);
                "DECLARE CURSOR".to_owned()
            }
            (StatementResult::Rows(rows), _) => {
                let mut cursor = Cursor::new(rows, &[])?;
                self.socket.feed(row_description(&cursor.columns)).await?;
                format!("SELECT {}", cursor.send(self.socket, usize::MAX, &control).await?)
            }
        };
        match command {
            SqlCommand::Deallocate(Some(name)) => {
                self.statements.remove(name).ok_or_else(|| unknown_statement_error(name))?;
            }
            SqlCommand::Deallocate(None) => self.statements.clear(),
            SqlCommand::Close(Some(name)) => {
                self.portals.remove(name).ok_or_else(|| unknown_portal_error(name))?;
            }
            SqlCommand::Close(None) => self.portals.clear(),
            SqlCommand::DiscardAll => {
                self.statements.clear();
                self.portals.clear();
            }
            SqlCommand::Commit | SqlCommand::Rollback => {
                self.portals.retain(|_, it| it.is_with_hold())
            }
            _ => {}
        }
        self.socket.feed(Backend::CommandComplete(CommandComplete::new(tag))).await
    }

    fn cursor(&self, name: &str) -> SqlResult<&Cursor> {
        let portal = self.portals.get(name);
        portal.and_then(|portal| portal.cursor.as_ref()).ok_or_else(|| unknown_portal_error(name))
    }

    /// Sends up to `rows_max` rows of a cursor in these formats, or skips them without formats. Returns their number.
    async fn fetch(
        &mut self,
        name: &str,
        rows_max: usize,
        formats: Option<&[i16]>,
    ) -> SqlResult<usize> {
        // A cursor that fails is not put back, so its rest cannot pass for the end of the result.
        let mut portal = self.portals.remove(name).ok_or_else(|| unknown_portal_error(name))?;
        let (Some(command), Some(cursor)) = (&portal.command, &mut portal.cursor) else {
            return Err(unknown_portal_error(name));
        };
        self.session.check_command_allowed(command)?;
        let control = self.begin_request();
        self.session.check_token(&control).await?;
        let count = match formats {
            Some(formats) => {
                cursor.columns = cursor.columns_with_formats(formats)?;
                cursor.send(self.socket, rows_max, &control).await?
            }
            None => cursor.skip(rows_max, &control).await?,
        };
        self.portals.insert(name.to_owned(), portal);
        Ok(count)
    }

    /// Checks that a portal with this name can be opened.
    fn check_can_open_portal(&self, name: &str) -> SqlResult<()> {
        if self.portals.contains_key(name) {
            let message = format!("the cursor or portal {name:?} already exists");
            return Err(SqlError::new(sqlstate::DUPLICATE_PORTAL, message));
        }
        if self.portals.len() >= PORTALS_MAX && !name.is_empty() {
            let message =
                format!("a connection is limited to {PORTALS_MAX} open results; close one");
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    async fn prepare(&mut self, parse: Parse) -> SqlResult<()> {
        let (name, text_bytes) = (parse.name.unwrap_or_default(), parse.query.len());
        self.statements.remove("");
        self.check_can_prepare(&name, text_bytes)?;
        let mut commands = self.session.parse(parse.query).await?;
        let command = commands.pop();
        if !commands.is_empty() {
            let message = "a prepared statement cannot contain several statements";
            return Err(SqlError::new(sqlstate::SYNTAX, message));
        }
        let parameter_count =
            command.as_ref().and_then(SqlCommand::query_request).map_or(0, |it| it.parameter_count);
        let declared_types = parameters::declared_types(&parse.type_oids, parameter_count)?;
        let (parameter_types, columns) = match &command {
            Some(command) => self.describe_statement(command, declared_types).await?,
            None => (parameters::fill_missing_types(declared_types, &HashMap::new()), None),
        };
        let text_bytes = text_bytes + name.len();
        self.statements
            .insert(name, PreparedStatement { command, text_bytes, parameter_types, columns });
        self.socket.feed(Backend::ParseComplete(ParseComplete::new())).await
    }

    fn check_can_prepare(&self, name: &str, text_bytes: usize) -> SqlResult<()> {
        if self.statements.contains_key(name) {
            let message = format!("the prepared statement {name:?} already exists");
            return Err(SqlError::new(sqlstate::DUPLICATE_STATEMENT, message));
        }
        let bytes = text_bytes + self.statements.values().map(|it| it.text_bytes).sum::<usize>();
        let is_full = self.statements.len() >= PREPARED_STATEMENTS_MAX
            || bytes > PREPARED_STATEMENTS_BYTES_MAX;
        if is_full && !name.is_empty() {
            let message = format!(
                "a connection is limited to {PREPARED_STATEMENTS_MAX} prepared statements with \
                 {PREPARED_STATEMENTS_BYTES_MAX} bytes; close some of them"
            );
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// The types of the parameters, and the columns of the result.
    async fn describe_statement(
        &mut self,
        command: &SqlCommand,
        declared: Vec<Option<Type>>,
    ) -> SqlResult<(Vec<Type>, Option<Vec<FieldInfo>>)> {
        self.session.check_command_allowed(command)?;
        let control = self.begin_request();
        let mut inferred = HashMap::new();
        if declared.contains(&None) {
            let known = declared.iter().map(|it| it.as_ref().map(parameters::sql_type).transpose());
            inferred = self
                .session
                .infer_parameter_types(command, known.collect::<SqlResult<_>>()?, &control)
                .await?;
        }
        let casts = command.query_request().map(|request| &request.parameter_casts);
        let types = parameters::fill_missing_types(
            parameters::fill_types_from_casts(declared, casts),
            &inferred,
        );
        if let SqlCommand::Fetch { name, is_move: false, .. } = command {
            return Ok((types, Some(self.cursor(name)?.columns_with_formats(&[])?.to_vec())));
        }
        let sql_types = types.iter().map(|it| parameters::sql_type(it).map(Some));
        let schema =
            self.session.describe(command, sql_types.collect::<SqlResult<_>>()?, &control).await?;
        Ok((types, schema.map(|schema| cursor::result_columns(&schema, &[])).transpose()?))
    }

    async fn bind(&mut self, bind: Bind) -> SqlResult<()> {
        let name = bind.portal_name.clone().unwrap_or_default();
        self.portals.remove("");
        self.check_can_open_portal(&name)?;
        let statement = bind.statement_name.as_deref().unwrap_or_default();
        let prepared =
            self.statements.get(statement).ok_or_else(|| unknown_statement_error(statement))?;
        let mut values = parameters::decode_values(&bind, &prepared.parameter_types)?;
        let (mut cursor, control) = (None, self.begin_request());
        if let (Some(command), Some(described_columns)) = (&prepared.command, &prepared.columns)
            && !matches!(command, SqlCommand::Fetch { .. })
            && let StatementResult::Rows(rows) =
                self.session.run(command, std::mem::take(&mut values), &control).await?
        {
            // New records can add columns or widen their types.
            let new_cursor = Cursor::new(rows, &bind.result_column_format_codes)?;
            let shape = |it: &FieldInfo| (it.name().to_owned(), it.datatype().oid());
            if !new_cursor.columns.iter().map(shape).eq(described_columns.iter().map(shape)) {
                return Err(SqlError::result_type_changed_error());
            }
            cursor = Some(new_cursor);
        }
        let (command, formats) = (prepared.command.clone(), bind.result_column_format_codes);
        if cursor.is_some() {
            self.send_warnings().await?;
        }
        self.portals.insert(
            name,
            Portal { command, cursor, parameter_values: values, result_formats: formats },
        );
        self.socket.feed(Backend::BindComplete(BindComplete::new())).await
    }

    async fn describe(&mut self, describe: Describe) -> SqlResult<()> {
        let name = describe.name.unwrap_or_default();
        let columns = if describe.target_type == TARGET_TYPE_BYTE_STATEMENT {
            let prepared =
                self.statements.get(&name).ok_or_else(|| unknown_statement_error(&name))?;
            let oids =
                ParameterDescription::new(prepared.parameter_types.iter().map(Type::oid).collect());
            self.socket.feed(Backend::ParameterDescription(oids)).await?;
            prepared.columns.as_deref().map(row_description)
        } else {
            let portal = self.portals.get(&name).ok_or_else(|| unknown_portal_error(&name))?;
            match &portal.command {
                Some(SqlCommand::Fetch { name, is_move: false, .. }) => Some(row_description(
                    &self.cursor(name)?.columns_with_formats(&portal.result_formats)?,
                )),
                _ => portal.cursor.as_ref().map(|cursor| row_description(&cursor.columns)),
            }
        };
        self.socket.feed(columns.unwrap_or(Backend::NoData(NoData::new()))).await
    }

    async fn execute(&mut self, execute: Execute) -> SqlResult<()> {
        let name = execute.name.unwrap_or_default();
        // A portal that fails is not put back, so its rest cannot pass for the end of the result.
        let mut portal = self.portals.remove(&name).ok_or_else(|| unknown_portal_error(&name))?;
        let rows_max = usize::try_from(execute.max_rows).ok().filter(|rows| *rows > 0);
        let final_message = match (&mut portal.command, &mut portal.cursor) {
            (None, _) => Backend::EmptyQueryResponse(EmptyQueryResponse::new()),
            (Some(SqlCommand::Fetch { name, row_count: remaining_rows, is_move: false }), None) => {
                let row_limit = rows_max.map_or(*remaining_rows, |max| max.min(*remaining_rows));
                let sent_count = self.fetch(name, row_limit, Some(&portal.result_formats)).await?;
                *remaining_rows -= sent_count;
                match Some(sent_count) == rows_max {
                    true => Backend::PortalSuspended(PortalSuspended::new()),
                    false => Backend::CommandComplete(CommandComplete::new(format!(
                        "FETCH {sent_count}"
                    ))),
                }
            }
            (Some(command), None) => {
                return self.run_command(command, portal.parameter_values).await;
            }
            (Some(command), Some(cursor)) => {
                self.session.check_command_allowed(command)?;
                let control = self.begin_request();
                if cursor.has_begun {
                    self.session.check_token(&control).await?;
                }
                let sent_count =
                    cursor.send(self.socket, rows_max.unwrap_or(usize::MAX), &control).await?;
                match Some(sent_count) == rows_max {
                    true => Backend::PortalSuspended(PortalSuspended::new()),
                    false => Backend::CommandComplete(CommandComplete::new(format!(
                        "SELECT {sent_count}"
                    ))),
                }
            }
        };
        self.portals.insert(name, portal);
        self.socket.feed(final_message).await
    }
}

fn unknown_statement_error(name: &str) -> SqlError {
    SqlError::new(sqlstate::UNKNOWN_STATEMENT, format!("there is no prepared statement {name:?}"))
}

fn unknown_portal_error(name: &str) -> SqlError {
    SqlError::new(sqlstate::UNKNOWN_PORTAL, format!("there is no cursor or portal {name:?}"))
}
