//! A connection after the login: simple queries, and extended ones with prepared statements and portals (PostgreSQL manual,
//! "Message Flow").

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::hosting::system::Host;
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

use crate::failure::{Failure, Outcome, state};
use crate::limits::{PORTALS_MAX, STATEMENTS_BYTES_MAX, STATEMENTS_MAX};
use crate::port::cursor::{self, Cursor, description};
use crate::port::wire::{Socket, report};
use crate::port::{CopyOut, Key, Port, parameters};
use crate::query::{Answer, Command, Parameter, Session, Status, Watch};

/// A prepared statement.
struct Prepared {
    /// `None` for an empty text.
    command: Option<Command>,
    text_bytes: usize,
    parameters: Vec<Type>,
    /// `None` if it returns no rows.
    columns: Option<Vec<FieldInfo>>,
}

/// A statement with the values of its parameters. A cursor of `DECLARE` is a portal too.
struct Portal {
    command: Option<Command>,
    /// The rows of a query. Other statements run when they are executed.
    cursor: Option<Cursor>,
    /// For such a statement: its parameters, and the formats of its rows.
    values: Vec<Parameter>,
    formats: Vec<i16>,
}

impl Portal {
    fn is_held(&self) -> bool {
        self.cursor.is_some()
            && matches!(self.command, Some(Command::Declare { is_held: true, .. }))
    }
}

pub struct Connection<'a> {
    port: Arc<Port>,
    key: Key,
    socket: &'a mut Socket,
    session: Session,
    /// The unnamed statement and the unnamed portal have an empty name.
    statements: HashMap<String, Prepared>,
    portals: HashMap<String, Portal>,
    /// The values of settings that the client knows.
    reported: HashMap<&'static str, String>,
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.port.requests.lock().remove(&self.key);
    }
}

impl<'a> Connection<'a> {
    pub fn new(port: Arc<Port>, socket: &'a mut Socket, session: Session) -> Connection<'a> {
        let random = || i32::from_be_bytes(Host::real().random.array());
        Connection {
            port,
            key: (random() & i32::MAX, random()),
            socket,
            session,
            statements: HashMap::new(),
            portals: HashMap::new(),
            reported: HashMap::new(),
        }
    }

    /// Answers requests until the client leaves. An error is fatal.
    pub async fn serve(mut self) -> Outcome<()> {
        let key = BackendKeyData::new(self.key.0, SecretKey::I32(self.key.1));
        self.socket.feed(Backend::BackendKeyData(key)).await?;
        self.ready().await?;
        // After an error in an extended query, all messages up to the next `Sync` are skipped.
        let mut skips = false;
        while let Some(message) = self.socket.next().await.transpose()? {
            let is_simple = matches!(message, Frontend::Query(_));
            let outcome = match message {
                Frontend::Terminate(_) => break,
                Frontend::Sync(_) => {
                    skips = false;
                    self.ready().await?;
                    continue;
                }
                _ if skips => continue,
                Frontend::Query(query) => self.simple(query.query).await,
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
                _ => return Err(Failure::new(state::PROTOCOL_VIOLATION, "unexpected message")),
            };
            if let Err(failure) = outcome {
                self.session.fail();
                report(self.socket, &failure, false).await?;
                skips = !is_simple;
            }
            if is_simple {
                self.ready().await?;
            }
        }
        Ok(())
    }

    /// Begins a request that the client can cancel.
    fn watch(&self) -> Watch {
        let mut watch = self.session.watch();
        // The signal lasts until the answer is complete, so a request between two messages is not lost.
        let mut requests = self.port.requests.lock();
        watch.cancel = requests.entry(self.key).or_default().clone();
        watch
    }

    /// Ends an answer.
    async fn ready(&mut self) -> Outcome<()> {
        self.port.requests.lock().remove(&self.key);
        for (name, value) in self.session.reported() {
            if self.reported.insert(name, value.to_owned()).as_deref() != Some(value) {
                let status = ParameterStatus::new(name.to_owned(), value.to_owned());
                self.socket.feed(Backend::ParameterStatus(status)).await?;
            }
        }
        let status = match self.session.status() {
            Status::Idle => {
                self.portals.retain(|_, portal| portal.is_held());
                TransactionStatus::Idle
            }
            Status::Open => TransactionStatus::Transaction,
            Status::Failed => TransactionStatus::Error,
        };
        self.socket.send(Backend::ReadyForQuery(ReadyForQuery::new(status))).await
    }

    async fn simple(&mut self, text: String) -> Outcome<()> {
        let commands = self.session.parse(text).await?;
        if commands.is_empty() {
            return self.socket.feed(Backend::EmptyQueryResponse(EmptyQueryResponse::new())).await;
        }
        for command in &commands {
            self.run(command, Vec::new()).await?;
        }
        Ok(())
    }

    /// Sends the warnings of a statement as notices. Their detail is BlockDB's code.
    async fn warn(&mut self) -> Outcome<()> {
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
    async fn run(&mut self, command: &Command, values: Vec<Parameter>) -> Outcome<()> {
        let watch = self.watch();
        let answer = self.session.run(command, values, &watch).await?;
        self.warn().await?;
        let tag = match (answer, command) {
            (Answer::Done(tag), Command::Fetch { name, rows, is_skipped }) => {
                if !is_skipped {
                    let columns = self.cursor(name)?.columns_as(&[])?;
                    self.socket.feed(description(&columns)).await?;
                }
                format!("{tag} {}", self.fetch(name, *rows, (!is_skipped).then_some(&[])).await?)
            }
            (Answer::Done(tag), _) => tag.to_owned(),
            (Answer::Rows(rows), Command::Copy(_, options)) => {
                format!("COPY {}", CopyOut::new(rows, options)?.send(self.socket, &watch).await?)
            }
            (Answer::Rows(rows), Command::Declare { name, .. }) => {
                self.check_portal(name)?;
                let (command, cursor) = (Some(command.clone()), Some(Cursor::new(rows, &[])?));
                let portal = Portal { command, cursor, values: Vec::new(), formats: Vec::new() };
                self.portals.insert(name.clone(), portal);
                "DECLARE CURSOR".to_owned()
            }
            (Answer::Rows(rows), _) => {
                let mut cursor = Cursor::new(rows, &[])?;
                self.socket.feed(description(&cursor.columns)).await?;
                format!("SELECT {}", cursor.send(self.socket, usize::MAX, &watch).await?)
            }
        };
        match command {
            Command::Deallocate(Some(name)) => {
                self.statements.remove(name).ok_or_else(|| unknown_statement(name))?;
            }
            Command::Deallocate(None) => self.statements.clear(),
            Command::Close(Some(name)) => {
                self.portals.remove(name).ok_or_else(|| unknown_portal(name))?;
            }
            Command::Close(None) => self.portals.clear(),
            Command::DiscardAll => {
                self.statements.clear();
                self.portals.clear();
            }
            Command::Commit | Command::Rollback => self.portals.retain(|_, it| it.is_held()),
            _ => {}
        }
        self.socket.feed(Backend::CommandComplete(CommandComplete::new(tag))).await
    }

    fn cursor(&self, name: &str) -> Outcome<&Cursor> {
        let portal = self.portals.get(name);
        portal.and_then(|portal| portal.cursor.as_ref()).ok_or_else(|| unknown_portal(name))
    }

    /// Sends up to `rows` rows of a cursor in these formats, or skips them without formats. Returns their number.
    async fn fetch(&mut self, name: &str, rows: usize, formats: Option<&[i16]>) -> Outcome<usize> {
        // A cursor that fails is not put back, so its rest cannot pass for the end of the result.
        let mut portal = self.portals.remove(name).ok_or_else(|| unknown_portal(name))?;
        let (Some(command), Some(cursor)) = (&portal.command, &mut portal.cursor) else {
            return Err(unknown_portal(name));
        };
        self.session.admit(command)?;
        let watch = self.watch();
        self.session.check_token(&watch).await?;
        let count = match formats {
            Some(formats) => {
                cursor.columns = cursor.columns_as(formats)?;
                cursor.send(self.socket, rows, &watch).await?
            }
            None => cursor.skip(rows, &watch).await?,
        };
        self.portals.insert(name.to_owned(), portal);
        Ok(count)
    }

    /// Checks that a portal with this name can be opened.
    fn check_portal(&self, name: &str) -> Outcome<()> {
        if self.portals.contains_key(name) {
            let message = format!("the cursor or portal {name:?} already exists");
            return Err(Failure::new(state::DUPLICATE_PORTAL, message));
        }
        if self.portals.len() >= PORTALS_MAX && !name.is_empty() {
            let message =
                format!("a connection is limited to {PORTALS_MAX} open results; close one");
            return Err(Failure::new(state::LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    async fn prepare(&mut self, parse: Parse) -> Outcome<()> {
        let (name, text_bytes) = (parse.name.unwrap_or_default(), parse.query.len());
        self.statements.remove("");
        self.check_room(&name, text_bytes)?;
        let mut commands = self.session.parse(parse.query).await?;
        let command = commands.pop();
        if !commands.is_empty() {
            let message = "a prepared statement cannot contain several statements";
            return Err(Failure::new(state::SYNTAX, message));
        }
        let count = command.as_ref().and_then(Command::request).map_or(0, |it| it.parameters);
        let declared = parameters::declared(&parse.type_oids, count)?;
        let (parameters, columns) = match &command {
            Some(command) => self.plan(command, declared).await?,
            None => (parameters::complete(declared, &HashMap::new()), None),
        };
        let text_bytes = text_bytes + name.len();
        self.statements.insert(name, Prepared { command, text_bytes, parameters, columns });
        self.socket.feed(Backend::ParseComplete(ParseComplete::new())).await
    }

    fn check_room(&self, name: &str, text_bytes: usize) -> Outcome<()> {
        if self.statements.contains_key(name) {
            let message = format!("the prepared statement {name:?} already exists");
            return Err(Failure::new(state::DUPLICATE_STATEMENT, message));
        }
        let bytes = text_bytes + self.statements.values().map(|it| it.text_bytes).sum::<usize>();
        let is_full = self.statements.len() >= STATEMENTS_MAX || bytes > STATEMENTS_BYTES_MAX;
        if is_full && !name.is_empty() {
            let message = format!(
                "a connection is limited to {STATEMENTS_MAX} prepared statements with \
                 {STATEMENTS_BYTES_MAX} bytes; close some of them"
            );
            return Err(Failure::new(state::LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// The types of the parameters, and the columns of the result.
    async fn plan(
        &mut self,
        command: &Command,
        declared: Vec<Option<Type>>,
    ) -> Outcome<(Vec<Type>, Option<Vec<FieldInfo>>)> {
        self.session.admit(command)?;
        let watch = self.watch();
        let mut inferred = HashMap::new();
        if declared.contains(&None) {
            let known = declared.iter().map(|it| it.as_ref().map(parameters::sql_type).transpose());
            inferred = self.session.infer(command, known.collect::<Outcome<_>>()?, &watch).await?;
        }
        let casts = command.request().map(|request| &request.casts);
        let types = parameters::complete(parameters::with_casts(declared, casts), &inferred);
        if let Command::Fetch { name, is_skipped: false, .. } = command {
            return Ok((types, Some(self.cursor(name)?.columns_as(&[])?.to_vec())));
        }
        let casts = types.iter().map(|it| parameters::sql_type(it).map(Some));
        let schema = self.session.describe(command, casts.collect::<Outcome<_>>()?, &watch).await?;
        Ok((types, schema.map(|schema| cursor::columns(&schema, &[])).transpose()?))
    }

    async fn bind(&mut self, bind: Bind) -> Outcome<()> {
        let name = bind.portal_name.clone().unwrap_or_default();
        self.portals.remove("");
        self.check_portal(&name)?;
        let statement = bind.statement_name.as_deref().unwrap_or_default();
        let prepared =
            self.statements.get(statement).ok_or_else(|| unknown_statement(statement))?;
        let mut values = parameters::values(&bind, &prepared.parameters)?;
        let (mut cursor, watch) = (None, self.watch());
        if let (Some(command), Some(described)) = (&prepared.command, &prepared.columns)
            && !matches!(command, Command::Fetch { .. })
            && let Answer::Rows(rows) =
                self.session.run(command, std::mem::take(&mut values), &watch).await?
        {
            // New records can add columns or widen their types.
            let opened = Cursor::new(rows, &bind.result_column_format_codes)?;
            let shape = |it: &FieldInfo| (it.name().to_owned(), it.datatype().oid());
            if !opened.columns.iter().map(shape).eq(described.iter().map(shape)) {
                return Err(Failure::of_changed_result());
            }
            cursor = Some(opened);
        }
        let (command, formats) = (prepared.command.clone(), bind.result_column_format_codes);
        if cursor.is_some() {
            self.warn().await?;
        }
        self.portals.insert(name, Portal { command, cursor, values, formats });
        self.socket.feed(Backend::BindComplete(BindComplete::new())).await
    }

    async fn describe(&mut self, describe: Describe) -> Outcome<()> {
        let name = describe.name.unwrap_or_default();
        let columns = if describe.target_type == TARGET_TYPE_BYTE_STATEMENT {
            let prepared = self.statements.get(&name).ok_or_else(|| unknown_statement(&name))?;
            let oids =
                ParameterDescription::new(prepared.parameters.iter().map(Type::oid).collect());
            self.socket.feed(Backend::ParameterDescription(oids)).await?;
            prepared.columns.as_deref().map(description)
        } else {
            let portal = self.portals.get(&name).ok_or_else(|| unknown_portal(&name))?;
            match &portal.command {
                Some(Command::Fetch { name, is_skipped: false, .. }) => {
                    Some(description(&self.cursor(name)?.columns_as(&portal.formats)?))
                }
                _ => portal.cursor.as_ref().map(|cursor| description(&cursor.columns)),
            }
        };
        self.socket.feed(columns.unwrap_or(Backend::NoData(NoData::new()))).await
    }

    async fn execute(&mut self, execute: Execute) -> Outcome<()> {
        let name = execute.name.unwrap_or_default();
        // A portal that fails is not put back, so its rest cannot pass for the end of the result.
        let mut portal = self.portals.remove(&name).ok_or_else(|| unknown_portal(&name))?;
        let rows_max = usize::try_from(execute.max_rows).ok().filter(|rows| *rows > 0);
        let end = match (&mut portal.command, &mut portal.cursor) {
            (None, _) => Backend::EmptyQueryResponse(EmptyQueryResponse::new()),
            (Some(Command::Fetch { name, rows, is_skipped: false }), None) => {
                let part = rows_max.map_or(*rows, |max| max.min(*rows));
                let sent = self.fetch(name, part, Some(&portal.formats)).await?;
                *rows -= sent;
                match Some(sent) == rows_max {
                    true => Backend::PortalSuspended(PortalSuspended::new()),
                    false => {
                        Backend::CommandComplete(CommandComplete::new(format!("FETCH {sent}")))
                    }
                }
            }
            (Some(command), None) => return self.run(command, portal.values).await,
            (Some(command), Some(cursor)) => {
                self.session.admit(command)?;
                let watch = self.watch();
                if cursor.has_begun {
                    self.session.check_token(&watch).await?;
                }
                let sent = cursor.send(self.socket, rows_max.unwrap_or(usize::MAX), &watch).await?;
                match Some(sent) == rows_max {
                    true => Backend::PortalSuspended(PortalSuspended::new()),
                    false => {
                        Backend::CommandComplete(CommandComplete::new(format!("SELECT {sent}")))
                    }
                }
            }
        };
        self.portals.insert(name, portal);
        self.socket.feed(end).await
    }
}

fn unknown_statement(name: &str) -> Failure {
    Failure::new(state::UNKNOWN_STATEMENT, format!("there is no prepared statement {name:?}"))
}

fn unknown_portal(name: &str) -> Failure {
    Failure::new(state::UNKNOWN_PORTAL, format!("there is no cursor or portal {name:?}"))
}
