//! The state of one client: its database, its settings and its transaction.
//!
//! A transaction only groups settings and errors as in PostgreSQL. Each of its statements sees the newest state.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_plan::execute_stream;
use datafusion::sql::sqlparser::ast::DataType as SqlType;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::failure::{Failure, Outcome, state};
use crate::limits::{SAVEPOINTS_MAX, SETTING_BYTES_MAX};
use crate::query::engine::{Engine, plan};
use crate::query::interrupt::interruptible;
use crate::query::parse::{Command, parse};
use crate::query::request::Request;
use crate::query::rows::{Rows, shown};
use crate::query::settings::Settings;
use crate::query::system::{Change, Changes, register_changes};
use crate::query::watch::Watch;
use crate::source::Database;
use crate::tables::{Catalog, Collections, Snapshot, check_text_columns};

/// The result of a statement.
pub enum Answer {
    Rows(Rows),
    /// The word with which PostgreSQL confirms the statement.
    Done(&'static str),
}

/// The value of a parameter, and the type to which it is cast.
pub struct Parameter {
    pub value: ScalarValue,
    pub sql_type: SqlType,
}

/// Whether a transaction is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Idle,
    Open,
    /// A statement has failed, so only the end of the transaction is accepted.
    Failed,
}

/// The settings now, and those that remain after a commit. They differ after `SET LOCAL`.
#[derive(Clone, Default)]
struct Values {
    current: Settings,
    lasting: Settings,
}

pub struct Session {
    engine: Arc<Engine>,
    collections: Arc<Collections>,
    catalog: Arc<Catalog>,
    /// The settings of the login, to which `RESET` returns.
    initial: Settings,
    values: Values,
    status: Status,
    /// The beginning of the transaction, which has no name, and its savepoints.
    savepoints: Vec<(Option<String>, Values)>,
}

impl Session {
    /// A session whose first statement follows at once.
    pub fn new(engine: Arc<Engine>, database: Database) -> Session {
        let collections = Collections::new(database, engine.limits.sample_records, true);
        Session::with(engine, collections, Settings::default())
    }

    /// A session for a client of the port, with the settings of its login.
    pub fn of_login<'a>(
        engine: Arc<Engine>,
        database: Database,
        user: &str,
        given: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Outcome<Session> {
        let mut settings = Settings::default();
        settings.user = user.to_owned();
        given.into_iter().try_for_each(|(name, value)| settings.set(name, value))?;
        let collections = Collections::new(database, engine.limits.sample_records, false);
        Ok(Session::with(engine, collections, settings))
    }

    fn with(engine: Arc<Engine>, collections: Collections, initial: Settings) -> Session {
        Session {
            engine,
            collections: Arc::new(collections),
            catalog: Arc::default(),
            values: Values { current: initial.clone(), lasting: initial.clone() },
            initial,
            status: Status::Idle,
            savepoints: Vec::new(),
        }
    }

    pub fn status(&self) -> Status {
        self.status
    }

    /// The settings that the client must know.
    pub fn reported(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.values.current.reported()
    }

    /// The warnings of the statement that has just run.
    pub fn take_warnings(&self) -> Vec<blockdb::Warning> {
        self.collections.take_warnings()
    }

    /// Notes that a request has failed.
    pub fn fail(&mut self) {
        if self.status == Status::Open {
            self.status = Status::Failed;
        }
    }

    /// Begins the time of a request.
    pub fn watch(&self) -> Watch {
        let limit = self.values.current.time_limit(self.engine.limits.time);
        Watch::new(limit, self.engine.queries.clone())
    }

    pub async fn parse(&self, text: String) -> Outcome<Vec<Command>> {
        // The client's own limit does not apply, so that it can always be reset.
        let watch = Watch::new(self.engine.limits.time, self.engine.queries.clone());
        watch.run(async move { parse(&text) }).await
    }

    /// Refuses a statement in a failed transaction, unless it ends the failure.
    pub fn admit(&self, command: &Command) -> Outcome<()> {
        let ends = matches!(command, Command::Commit | Command::Rollback | Command::RollbackTo(_));
        if self.status == Status::Failed && !ends {
            let message = "a statement of this transaction has failed; end it with ROLLBACK";
            return Err(Failure::new(state::FAILED_TRANSACTION, message));
        }
        Ok(())
    }

    /// Fails if the server no longer accepts the token. The rows of an open result may be in memory already.
    pub async fn check_token(&self, watch: &Watch) -> Outcome<()> {
        let collections = self.collections.clone();
        let checked = tokio::task::spawn_blocking(move || collections.database.check_token());
        watch.wait(async { checked.await? }).await
    }

    /// The types of the parameters without a type, by their names such as `$1`, as far as their uses show them.
    pub async fn infer(
        &self,
        command: &Command,
        types: Vec<Option<SqlType>>,
        watch: &Watch,
    ) -> Outcome<HashMap<String, DataType>> {
        let Some(request) = command.request() else { return Ok(HashMap::new()) };
        let ((state, _stop, _), query) = (self.state(request)?, request.query.clone());
        let types = request.types(types);
        let found = async move { inferred(&plan(&state, query.with_types(&types)).await?) };
        // Some functions cannot be planned without types. The next plan reports all other errors.
        let mut found = watch.run(found).await.unwrap_or_default();
        request.add_lists(&mut found);
        Ok(found)
    }

    /// The columns of the result, if the statement returns rows.
    pub async fn describe(
        &self,
        command: &Command,
        types: Vec<Option<SqlType>>,
        watch: &Watch,
    ) -> Outcome<Option<SchemaRef>> {
        let request = match command {
            Command::Query(request) => request,
            Command::Show(name) => return Ok(Some(self.show(name)?.schema())),
            _ => return Ok(None),
        };
        let (state, _stop, _) = self.state(request)?;
        let (query, types) = (request.query.clone(), request.types(types));
        let described = async move {
            let plan = plan(&state, query.with_types(&types)).await?;
            // The analyzer chooses the types of unions.
            let plan =
                state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})?;
            Ok(Some(shown(plan.schema().as_arrow())))
        };
        watch.run(described).await
    }

    /// Runs a statement. For a query, this only plans it. Cursors are the task of the caller.
    pub async fn run(
        &mut self,
        command: &Command,
        parameters: Vec<Parameter>,
        watch: &Watch,
    ) -> Outcome<Answer> {
        // A statement that was only described has left its warnings.
        self.take_warnings();
        self.admit(command)?;
        Ok(Answer::Done(match command {
            Command::Declare { is_held: false, .. } if self.status == Status::Idle => {
                let message = "DECLARE CURSOR needs a transaction; use BEGIN first, or WITH HOLD";
                return Err(Failure::new(state::NO_TRANSACTION, message));
            }
            Command::Query(request)
            | Command::Copy(request, _)
            | Command::Declare { request, .. } => {
                return self.query(request.clone(), parameters, watch).await.map(Answer::Rows);
            }
            Command::Fetch { is_skipped, .. } => {
                if *is_skipped {
                    "MOVE"
                } else {
                    "FETCH"
                }
            }
            Command::Close(Some(_)) => "CLOSE CURSOR",
            Command::Close(None) => "CLOSE CURSOR ALL",
            Command::Unlisten => "UNLISTEN",
            Command::Show(name) => return Ok(Answer::Rows(Rows::of_batch(self.show(name)?))),
            Command::Set { name, value, is_local } => {
                self.set(name, value.as_deref(), *is_local)?;
                "SET"
            }
            Command::ResetAll | Command::DiscardAll => {
                self.values =
                    Values { current: self.initial.clone(), lasting: self.initial.clone() };
                if matches!(command, Command::ResetAll) { "RESET" } else { "DISCARD ALL" }
            }
            Command::Deallocate(Some(_)) => "DEALLOCATE",
            Command::Deallocate(None) => "DEALLOCATE ALL",
            Command::Begin => {
                if self.status == Status::Idle {
                    self.savepoints.push((None, self.values.clone()));
                    self.status = Status::Open;
                }
                "BEGIN"
            }
            Command::Commit | Command::Rollback => {
                let commits = matches!(command, Command::Commit) && self.status != Status::Failed;
                match self.savepoints.drain(..).next() {
                    Some((_, first)) if !commits => self.values = first,
                    _ => self.values.current = self.values.lasting.clone(),
                }
                self.status = Status::Idle;
                if commits { "COMMIT" } else { "ROLLBACK" }
            }
            Command::Savepoint(name) => {
                self.add_savepoint(name)?;
                "SAVEPOINT"
            }
            Command::Release(name) => {
                self.savepoints.truncate(self.savepoint(name)?);
                "RELEASE"
            }
            Command::RollbackTo(name) => {
                let place = self.savepoint(name)?;
                self.savepoints.truncate(place + 1);
                (self.values, self.status) = (self.savepoints[place].1.clone(), Status::Open);
                "ROLLBACK"
            }
        }))
    }

    async fn query(
        &mut self,
        request: Arc<Request>,
        parameters: Vec<Parameter>,
        watch: &Watch,
    ) -> Outcome<Rows> {
        let (state, guard, changes) = self.state(&request)?;
        let stop = guard.token().clone();
        let planned = async move {
            let (query, parameters) = request.bind(parameters)?;
            let (types, values): (Vec<_>, Vec<_>) =
                parameters.into_iter().map(|it| (Some(it.sql_type), it.value)).unzip();
            let mut plan = plan(&state, query.with_types(&types)).await?;
            check_text_columns(&plan)?;
            if !values.is_empty() {
                plan = plan.with_param_values(values)?;
            }
            let plan = interruptible(state.create_physical_plan(&plan).await?, &stop)?;
            Ok(execute_stream(plan, state.task_ctx())?)
        };
        let mut rows = Rows::new(watch.run(planned).await?, Some(guard));
        let Some(changes) = changes else { return Ok(rows) };
        let row = rows.next(watch).await?.unwrap_or_else(|| RecordBatch::new_empty(rows.schema()));
        for Change { name, value, is_local } in changes.lock().drain(..) {
            self.set(&name, value.as_deref(), is_local)?;
        }
        Ok(Rows::of_batch(row))
    }

    /// The state for planning a query. Its work ends when the guard is dropped.
    fn state(&self, request: &Request) -> Outcome<(SessionState, DropGuard, Option<Changes>)> {
        let (settings, stop) = (&self.values.current, CancellationToken::new());
        let snapshot = Snapshot::new(self.collections.clone(), settings.time_zone(), stop.clone());
        let values = settings.all().map(|(name, value)| (name, value.to_owned())).collect();
        let catalog = self.catalog.for_statement(snapshot, values, request.query.needs_columns);
        let mut state = self.engine.state(catalog, settings)?;
        let changes = request.changes_settings;
        let changes = changes.then(|| register_changes(&mut state, settings, &self.initial));
        Ok((state, stop.drop_guard(), changes.transpose()?))
    }

    fn show(&self, name: &str) -> Outcome<RecordBatch> {
        let (name, value) = self.values.current.get(name)?;
        let column: ArrayRef = Arc::new(StringArray::from(vec![value]));
        Ok(RecordBatch::try_from_iter([(name, column)])?)
    }

    fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> Outcome<()> {
        let mut values = self.values.clone();
        for (settings, is_meant) in [(&mut values.current, true), (&mut values.lasting, !is_local)]
        {
            match value {
                Some(value) if is_meant => settings.set(name, value)?,
                None if is_meant => settings.take_from(&self.initial, name)?,
                _ => {}
            }
        }
        // Outside a transaction, `SET LOCAL` ends with its own statement.
        if !is_local || self.status == Status::Open {
            self.values = values;
        }
        Ok(())
    }

    fn add_savepoint(&mut self, name: &str) -> Outcome<()> {
        if self.status == Status::Idle {
            let message = "SAVEPOINT needs a transaction; use BEGIN first";
            return Err(Failure::new(state::NO_TRANSACTION, message));
        }
        if self.savepoints.len() > SAVEPOINTS_MAX || name.len() > SETTING_BYTES_MAX {
            let message = format!(
                "a transaction is limited to {SAVEPOINTS_MAX} savepoints with names of up to \
                 {SETTING_BYTES_MAX} bytes"
            );
            return Err(Failure::new(state::LIMIT_EXCEEDED, message));
        }
        self.savepoints.push((Some(name.to_owned()), self.values.clone()));
        Ok(())
    }

    fn savepoint(&self, name: &str) -> Outcome<usize> {
        let place = self.savepoints.iter().rposition(|(known, _)| known.as_deref() == Some(name));
        place.ok_or_else(|| {
            Failure::new(state::UNKNOWN_SAVEPOINT, format!("there is no savepoint {name:?}"))
        })
    }
}

/// The types that DataFusion has inferred for parameters, and those to which the statement casts them.
fn inferred(plan: &LogicalPlan) -> Outcome<HashMap<String, DataType>> {
    let mut types = HashMap::new();
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                let (inner, cast) = match expr {
                    Expr::Cast(cast) => (&*cast.expr, Some(&cast.field)),
                    other => (other, None),
                };
                if let Expr::Placeholder(parameter) = inner
                    && let Some(found) = cast
                        .or(parameter.field.as_ref())
                        .map(|field| field.data_type().clone())
                        .or(matches!(node, LogicalPlan::Limit(_)).then_some(DataType::Int64))
                {
                    types.entry(parameter.id.clone()).or_insert(found);
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(types)
}
