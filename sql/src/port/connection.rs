//! A connection after the login: simple queries, and extended ones with prepared statements and portals (PostgreSQL manual,
//! "Message Flow").

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::host::Host;
use futures::{SinkExt, StreamExt};
use pgwire::api::Type;
use pgwire::api::results::FieldInfo;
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
use crate::port::wire::{CHANGED_RESULT, Socket, report};
use crate::port::{Key, Port, parameters};
use crate::query::{Answer, Command, Session, Status, Watch};

/// A prepared statement.
struct Prepared {
    /// `None` for an empty text.
    command: Option<Command>,
    text_bytes: usize,
    parameters: Vec<Type>,
    /// `None` if it returns no rows.
    columns: Option<Vec<FieldInfo>>,
}

/// A statement with the values of its parameters.
struct Portal {
    command: Option<Command>,
    /// `None` if it returns no rows. Such a statement runs when it is executed.
    cursor: Option<Cursor>,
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
                self.portals.clear();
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
            self.run(command).await?;
        }
        Ok(())
    }

    /// Runs a statement without parameters, and sends its whole result.
    async fn run(&mut self, command: &Command) -> Outcome<()> {
        let watch = self.watch();
        let tag = match self.session.run(command, Vec::new(), &watch).await? {
            Answer::Done(tag) => tag.to_owned(),
            Answer::Rows(rows) => {
                let mut cursor = Cursor::new(rows, &[])?;
                self.socket.feed(description(&cursor.columns)).await?;
                format!("SELECT {}", cursor.send(self.socket, usize::MAX, &watch).await?)
            }
        };
        match command {
            Command::Deallocate(Some(name)) => {
                self.statements.remove(name).ok_or_else(|| unknown_statement(name))?;
            }
            Command::Deallocate(None) | Command::DiscardAll => self.statements.clear(),
            Command::Commit | Command::Rollback => self.portals.clear(),
            _ => {}
        }
        self.socket.feed(Backend::CommandComplete(CommandComplete::new(tag))).await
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
        let count = if let Some(Command::Query(query)) = &command { query.parameters } else { 0 };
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
            // Some functions cannot be planned without types. The second plan reports all other errors.
            let found = self.session.infer(command, known.collect::<Outcome<_>>()?, &watch).await;
            inferred = found.unwrap_or_default();
        }
        let types = parameters::complete(declared, &inferred);
        let casts = types.iter().map(|it| parameters::sql_type(it).map(Some));
        let schema = self.session.describe(command, casts.collect::<Outcome<_>>()?, &watch).await?;
        Ok((types, schema.map(|schema| cursor::columns(&schema, &[])).transpose()?))
    }

    async fn bind(&mut self, bind: Bind) -> Outcome<()> {
        let name = bind.portal_name.clone().unwrap_or_default();
        self.portals.remove("");
        if self.portals.contains_key(&name) {
            let message = format!("the portal {name:?} already exists");
            return Err(Failure::new(state::DUPLICATE_PORTAL, message));
        }
        if self.portals.len() >= PORTALS_MAX && !name.is_empty() {
            let message =
                format!("a connection is limited to {PORTALS_MAX} open results; close one");
            return Err(Failure::new(state::LIMIT_EXCEEDED, message));
        }
        let statement = bind.statement_name.as_deref().unwrap_or_default();
        let prepared =
            self.statements.get(statement).ok_or_else(|| unknown_statement(statement))?;
        let values = parameters::values(&bind, &prepared.parameters)?;
        let (mut cursor, watch) = (None, self.watch());
        if let (Some(command), Some(described)) = (&prepared.command, &prepared.columns)
            && let Answer::Rows(rows) = self.session.run(command, values, &watch).await?
        {
            // New records can add columns or widen their types.
            let opened = Cursor::new(rows, &bind.result_column_format_codes)?;
            let shape = |it: &FieldInfo| (it.name().to_owned(), it.datatype().oid());
            if !opened.columns.iter().map(shape).eq(described.iter().map(shape)) {
                return Err(Failure::new(state::NOT_SUPPORTED, CHANGED_RESULT));
            }
            cursor = Some(opened);
        }
        self.portals.insert(name, Portal { command: prepared.command.clone(), cursor });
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
            portal.cursor.as_ref().map(|cursor| description(&cursor.columns))
        };
        self.socket.feed(columns.unwrap_or(Backend::NoData(NoData::new()))).await
    }

    async fn execute(&mut self, execute: Execute) -> Outcome<()> {
        let name = execute.name.unwrap_or_default();
        // A portal that fails is not put back, so its rest cannot pass for the end of the result.
        let mut portal = self.portals.remove(&name).ok_or_else(|| unknown_portal(&name))?;
        let end = match (&portal.command, &mut portal.cursor) {
            (None, _) => Backend::EmptyQueryResponse(EmptyQueryResponse::new()),
            (Some(command), None) => return self.run(command).await,
            (Some(command), Some(cursor)) => {
                self.session.admit(command)?;
                let rows_max = usize::try_from(execute.max_rows).ok().filter(|rows| *rows > 0);
                let watch = self.watch();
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
    Failure::new(state::UNKNOWN_PORTAL, format!("there is no portal {name:?}"))
}
