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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::{SAVEPOINTS_MAX, SETTING_BYTES_MAX};
use crate::query::engine::{QueryEngine, plan_query};
use crate::query::interrupt::make_interruptible;
use crate::query::parse::{SqlCommand, parse};
use crate::query::request::QueryRequest;
use crate::query::request_control::RequestControl;
use crate::query::rows::{RowStream, client_schema};
use crate::query::settings::SessionSettings;
use crate::query::system_functions::{SettingChange, SettingChanges, register_set_config};
use crate::source::OpenDatabase;
use crate::tables::{
    ConnectionCatalog, ConnectionCollections, StatementSnapshot, reject_misleading_text_comparisons,
};

/// The result of a statement.
pub enum StatementResult {
    Rows(RowStream),
    /// The word with which PostgreSQL confirms the statement.
    CommandTag(&'static str),
}

/// The value of a parameter, and the type to which it is cast.
pub struct BoundParameter {
    pub value: ScalarValue,
    pub sql_type: SqlType,
}

/// Whether a transaction is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    Idle,
    Open,
    /// A statement has failed, so only the end of the transaction is accepted.
    Failed,
}

/// The settings now, and those that remain after a commit. They differ after `SET LOCAL`.
#[derive(Clone, Default)]
struct SettingScopes {
    current: SessionSettings,
    after_commit: SessionSettings,
}

pub struct Session {
    engine: Arc<QueryEngine>,
    collections: Arc<ConnectionCollections>,
    catalog: Arc<ConnectionCatalog>,
    /// The settings of the login, to which `RESET` returns.
    login_settings: SessionSettings,
    settings: SettingScopes,
    transaction_state: TransactionState,
    /// The beginning of the transaction, which has no name, and its savepoints.
    savepoints: Vec<(Option<String>, SettingScopes)>,
}

impl Session {
    /// A session whose first statement follows at once.
    pub fn new(engine: Arc<QueryEngine>, database: OpenDatabase) -> Session {
        // The columns of a table are inferred from a sample of its records.
        let collections = ConnectionCollections::new(database, engine.limits.sample_records, true);
        Session::from_parts(engine, collections, SessionSettings::default())
    }

    /// A session for a client that connects over the PostgreSQL protocol, with the settings of its login.
    pub fn from_login<'a>(
        engine: Arc<QueryEngine>,
        database: OpenDatabase,
        user: &str,
        startup_settings: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> SqlResult<Session> {
        let mut settings = SessionSettings::default();
        settings.user = user.to_owned();
        startup_settings.into_iter().try_for_each(|(name, value)| settings.set(name, value))?;
        let collections = ConnectionCollections::new(database, engine.limits.sample_records, false);
        Ok(Session::from_parts(engine, collections, settings))
    }

    fn from_parts(
        engine: Arc<QueryEngine>,
        collections: ConnectionCollections,
        initial: SessionSettings,
    ) -> Session {
        Session {
            engine,
            collections: Arc::new(collections),
            catalog: Arc::default(),
            settings: SettingScopes { current: initial.clone(), after_commit: initial.clone() },
            login_settings: initial,
            transaction_state: TransactionState::Idle,
            savepoints: Vec::new(),
        }
    }

    pub fn transaction_state(&self) -> TransactionState {
        self.transaction_state
    }

    /// The settings that the client must know.
    pub fn reported_settings(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.settings.current.reported_to_client()
    }

    /// The warnings of the statement that has just run.
    pub fn take_warnings(&self) -> Vec<blockdb::Warning> {
        self.collections.take_warnings()
    }

    /// Notes that a request has failed.
    pub fn mark_failed(&mut self) {
        if self.transaction_state == TransactionState::Open {
            self.transaction_state = TransactionState::Failed;
        }
    }

    /// Begins the time of a request.
    pub fn begin_request(&self) -> RequestControl {
        let limit = self.settings.current.time_limit(self.engine.limits.timeout);
        RequestControl::new(limit, self.engine.query_runtime.clone())
    }

    pub async fn parse(&self, text: String) -> SqlResult<Vec<SqlCommand>> {
        // The client's own limit does not apply, so that it can always be reset.
        let control =
            RequestControl::new(self.engine.limits.timeout, self.engine.query_runtime.clone());
        control.run_on_query_runtime(async move { parse(&text) }).await
    }

    /// Refuses a statement in a failed transaction, unless it ends the failure.
    pub fn check_command_allowed(&self, command: &SqlCommand) -> SqlResult<()> {
        let ends_failure = matches!(
            command,
            SqlCommand::Commit | SqlCommand::Rollback | SqlCommand::RollbackTo(_)
        );
        if self.transaction_state == TransactionState::Failed && !ends_failure {
            let message = "a statement of this transaction has failed; end it with ROLLBACK";
            return Err(SqlError::new(sqlstate::FAILED_TRANSACTION, message));
        }
        Ok(())
    }

    /// Fails if the server no longer accepts the token. The rows of an open result may be in memory already.
    pub async fn check_token(&self, control: &RequestControl) -> SqlResult<()> {
        let collections = self.collections.clone();
        let check_task = tokio::task::spawn_blocking(move || collections.database.check_token());
        control.wait_unless_cancelled(async { check_task.await? }).await
    }

    /// The types of the parameters without a type, by their names such as `$1`, as far as their uses show them.
    pub async fn infer_parameter_types(
        &self,
        command: &SqlCommand,
        types: Vec<Option<SqlType>>,
        control: &RequestControl,
    ) -> SqlResult<HashMap<String, DataType>> {
        let Some(request) = command.query_request() else { return Ok(HashMap::new()) };
        let ((state, _cancel_guard, _), query) =
            (self.planning_state(request)?, request.query.clone());
        let types = request.expand_parameter_types(types);
        let inferred_types = async move {
            placeholder_types(&plan_query(&state, query.with_parameter_types(&types)).await?)
        };
        // Some functions cannot be planned without types. The next plan reports all other errors.
        let mut inferred_types =
            control.run_on_query_runtime(inferred_types).await.unwrap_or_default();
        request.add_array_parameter_types(&mut inferred_types);
        Ok(inferred_types)
    }

    /// The columns of the result, if the statement returns rows.
    pub async fn describe(
        &self,
        command: &SqlCommand,
        types: Vec<Option<SqlType>>,
        control: &RequestControl,
    ) -> SqlResult<Option<SchemaRef>> {
        let request = match command {
            SqlCommand::Query(request) => request,
            SqlCommand::Show(name) => return Ok(Some(self.show(name)?.schema())),
            _ => return Ok(None),
        };
        let (state, _cancel_guard, _) = self.planning_state(request)?;
        let (query, types) = (request.query.clone(), request.expand_parameter_types(types));
        let describe_task = async move {
            let plan = plan_query(&state, query.with_parameter_types(&types)).await?;
            // The analyzer chooses the types of unions.
            let plan =
                state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})?;
            Ok(Some(client_schema(plan.schema().as_arrow())))
        };
        control.run_on_query_runtime(describe_task).await
    }

    /// Runs a statement. For a query, this only plans it. Cursors are the task of the caller.
    pub async fn run(
        &mut self,
        command: &SqlCommand,
        parameters: Vec<BoundParameter>,
        control: &RequestControl,
    ) -> SqlResult<StatementResult> {
        // A statement that was only described has left its warnings.
        self.take_warnings();
        self.check_command_allowed(command)?;
        Ok(StatementResult::CommandTag(match command {
            SqlCommand::Declare { is_with_hold: false, .. }
                if self.transaction_state == TransactionState::Idle =>
            {
                let message = "DECLARE CURSOR needs a transaction; use BEGIN first, or WITH HOLD";
                return Err(SqlError::new(sqlstate::NO_TRANSACTION, message));
            }
            SqlCommand::Query(request)
            | SqlCommand::Copy(request, _)
            | SqlCommand::Declare { request, .. } => {
                return self
                    .query(request.clone(), parameters, control)
                    .await
                    .map(StatementResult::Rows);
            }
            SqlCommand::Fetch { is_move, .. } => {
                if *is_move {
                    "MOVE"
                } else {
                    "FETCH"
                }
            }
            SqlCommand::Close(Some(_)) => "CLOSE CURSOR",
            SqlCommand::Close(None) => "CLOSE CURSOR ALL",
            SqlCommand::Unlisten => "UNLISTEN",
            SqlCommand::Show(name) => {
                return Ok(StatementResult::Rows(RowStream::from_batch(self.show(name)?)));
            }
            SqlCommand::Set { name, value, is_local } => {
                self.set(name, value.as_deref(), *is_local)?;
                "SET"
            }
            SqlCommand::ResetAll | SqlCommand::DiscardAll => {
                self.settings = SettingScopes {
                    current: self.login_settings.clone(),
                    after_commit: self.login_settings.clone(),
                };
                if matches!(command, SqlCommand::ResetAll) { "RESET" } else { "DISCARD ALL" }
            }
            SqlCommand::Deallocate(Some(_)) => "DEALLOCATE",
            SqlCommand::Deallocate(None) => "DEALLOCATE ALL",
            SqlCommand::Begin => {
                if self.transaction_state == TransactionState::Idle {
                    self.savepoints.push((None, self.settings.clone()));
                    self.transaction_state = TransactionState::Open;
                }
                "BEGIN"
            }
            SqlCommand::Commit | SqlCommand::Rollback => {
                let should_commit = matches!(command, SqlCommand::Commit)
                    && self.transaction_state != TransactionState::Failed;
                match self.savepoints.drain(..).next() {
                    Some((_, settings_at_begin)) if !should_commit => {
                        self.settings = settings_at_begin
                    }
                    _ => self.settings.current = self.settings.after_commit.clone(),
                }
                self.transaction_state = TransactionState::Idle;
                if should_commit { "COMMIT" } else { "ROLLBACK" }
            }
            SqlCommand::Savepoint(name) => {
                self.add_savepoint(name)?;
                "SAVEPOINT"
            }
            SqlCommand::Release(name) => {
                self.savepoints.truncate(self.savepoint_index(name)?);
                "RELEASE"
            }
            SqlCommand::RollbackTo(name) => {
                let index = self.savepoint_index(name)?;
                self.savepoints.truncate(index + 1);
                (self.settings, self.transaction_state) =
                    (self.savepoints[index].1.clone(), TransactionState::Open);
                "ROLLBACK"
            }
        }))
    }

    async fn query(
        &mut self,
        request: Arc<QueryRequest>,
        parameters: Vec<BoundParameter>,
        control: &RequestControl,
    ) -> SqlResult<RowStream> {
        let (state, guard, changes) = self.planning_state(&request)?;
        let cancel_token = guard.token().clone();
        let plan_task = async move {
            let (query, parameters) = request.bind(parameters)?;
            let (types, values): (Vec<_>, Vec<_>) =
                parameters.into_iter().map(|it| (Some(it.sql_type), it.value)).unzip();
            let mut plan = plan_query(&state, query.with_parameter_types(&types)).await?;
            reject_misleading_text_comparisons(&plan)?;
            if !values.is_empty() {
                plan = plan.with_param_values(values)?;
            }
            let plan = make_interruptible(state.create_physical_plan(&plan).await?, &cancel_token)?;
            Ok(execute_stream(plan, state.task_ctx())?)
        };
        let mut rows = RowStream::new(control.run_on_query_runtime(plan_task).await?, Some(guard));
        let Some(changes) = changes else { return Ok(rows) };
        let row = rows
            .next_batch(control)
            .await?
            .unwrap_or_else(|| RecordBatch::new_empty(rows.schema()));
        for SettingChange { name, value, is_local } in changes.lock().drain(..) {
            self.set(&name, value.as_deref(), is_local)?;
        }
        Ok(RowStream::from_batch(row))
    }

    /// The state for planning a query. Its work ends when the guard is dropped.
    fn planning_state(
        &self,
        request: &QueryRequest,
    ) -> SqlResult<(SessionState, DropGuard, Option<SettingChanges>)> {
        let (settings, cancel_token) = (&self.settings.current, CancellationToken::new());
        let snapshot = StatementSnapshot::new(
            self.collections.clone(),
            settings.time_zone(),
            cancel_token.clone(),
        );
        let setting_values = settings.all().map(|(name, value)| (name, value.to_owned())).collect();
        let catalog =
            self.catalog.for_statement(snapshot, setting_values, request.query.needs_pg_attribute);
        let mut state = self.engine.statement_state(catalog, settings)?;
        let changes = request.changes_settings;
        let changes =
            changes.then(|| register_set_config(&mut state, settings, &self.login_settings));
        Ok((state, cancel_token.drop_guard(), changes.transpose()?))
    }

    fn show(&self, name: &str) -> SqlResult<RecordBatch> {
        let (name, value) = self.settings.current.get(name)?;
        let column: ArrayRef = Arc::new(StringArray::from(vec![value]));
        Ok(RecordBatch::try_from_iter([(name, column)])?)
    }

    fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> SqlResult<()> {
        let mut new_settings = self.settings.clone();
        for (settings, is_affected) in
            [(&mut new_settings.current, true), (&mut new_settings.after_commit, !is_local)]
        {
            match value {
                Some(value) if is_affected => settings.set(name, value)?,
                None if is_affected => settings.copy_setting_from(&self.login_settings, name)?,
                _ => {}
            }
        }
        // Outside a transaction, `SET LOCAL` ends with its own statement.
        if !is_local || self.transaction_state == TransactionState::Open {
            self.settings = new_settings;
        }
        Ok(())
    }

    fn add_savepoint(&mut self, name: &str) -> SqlResult<()> {
        if self.transaction_state == TransactionState::Idle {
            let message = "SAVEPOINT needs a transaction; use BEGIN first";
            return Err(SqlError::new(sqlstate::NO_TRANSACTION, message));
        }
        if self.savepoints.len() > SAVEPOINTS_MAX || name.len() > SETTING_BYTES_MAX {
            let message = format!(
                "a transaction is limited to {SAVEPOINTS_MAX} savepoints with names of up to \
                 {SETTING_BYTES_MAX} bytes"
            );
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, message));
        }
        self.savepoints.push((Some(name.to_owned()), self.settings.clone()));
        Ok(())
    }

    fn savepoint_index(&self, name: &str) -> SqlResult<usize> {
        let index = self.savepoints.iter().rposition(|(known, _)| known.as_deref() == Some(name));
        index.ok_or_else(|| {
            SqlError::new(sqlstate::UNKNOWN_SAVEPOINT, format!("there is no savepoint {name:?}"))
        })
    }
}

/// The types that DataFusion has inferred for parameters, and those to which the statement casts them.
fn placeholder_types(plan: &LogicalPlan) -> SqlResult<HashMap<String, DataType>> {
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
