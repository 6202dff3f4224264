//! DataFusion with the functions and options that all connections share, and the planning of one query.

use std::sync::Arc;

use datafusion::catalog::CatalogProviderList;
use datafusion::execution::context::SQLOptions;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::prelude::{SessionConfig, SessionContext};
use datafusion::sql::parser::Statement as FusionStatement;
use datafusion_pg_catalog::pg_catalog::context::EmptyContextProvider;
use datafusion_pg_catalog::setup_pg_catalog;
use tokio::runtime::Handle;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::{BATCH_RECORDS_MAX, StatementLimits};
use crate::query::dialect::QueryWithParameterTypes;
use crate::query::settings::SessionSettings;
use crate::query::{functions, typed};
use crate::tables::DATABASE_NAME;

/// What all connections share. It has no data.
pub struct QueryEngine {
    base_state: SessionState,
    pub(super) limits: StatementLimits,
    /// The threads for queries.
    pub(super) query_runtime: Handle,
}

impl QueryEngine {
    pub fn new(limits: StatementLimits, query_runtime: Handle) -> SqlResult<Arc<QueryEngine>> {
        // With one partition, a statement uses one thread, and only while a batch is requested.
        let config = SessionConfig::new()
            .with_default_catalog_and_schema(DATABASE_NAME, "public")
            .with_target_partitions(1)
            .with_batch_size(BATCH_RECORDS_MAX)
            .with_sort_spill_reservation_bytes(0)
            .set_bool("datafusion.sql_parser.map_string_types_to_utf8view", false)
            .set_bool("datafusion.sql_parser.enable_subquery_sort_elimination", false)
            .set_bool("datafusion.explain.physical_plan_only", true);
        let mut builder = SessionStateBuilder::new().with_config(config).with_default_features();
        *builder.file_formats() = None;
        *builder.table_factories() = None;
        let context = SessionContext::new_with_state(builder.build());
        // Only its functions and types are used. Each statement gets another catalogue.
        setup_pg_catalog(&context, DATABASE_NAME, EmptyContextProvider).map_err(|error| *error)?;
        let mut base = context.state();
        functions::register(&mut base)?;
        Ok(Arc::new(QueryEngine { base_state: base, limits, query_runtime }))
    }

    /// The state for one statement, with its own memory.
    pub(super) fn statement_state(
        &self,
        catalog: Arc<dyn CatalogProviderList>,
        settings: &SessionSettings,
    ) -> SqlResult<SessionState> {
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(GreedyMemoryPool::new(self.limits.memory_bytes)))
            .with_disk_manager_builder(
                DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled),
            );
        let mut config =
            self.base_state.config().clone().with_create_default_catalog_and_schema(false);
        config.options_mut().execution.time_zone = Some(settings.time_zone().to_string());
        let mut state = SessionStateBuilder::new_from_existing(self.base_state.clone())
            .with_config(config)
            .with_catalog_list(catalog)
            .with_runtime_env(runtime.build_arc()?)
            .build();
        functions::register_settings(&mut state, settings)?;
        state.mark_start_execution();
        Ok(state)
    }
}

/// Plans a query, and refuses it if it would change something, as `SELECT … INTO` does.
pub async fn plan_query(
    state: &SessionState,
    query: QueryWithParameterTypes,
) -> SqlResult<LogicalPlan> {
    let plan = match query.is_catalog_query {
        true => {
            state.statement_to_plan(FusionStatement::Statement(Box::new(query.statement))).await?
        }
        // All other queries get the operators, functions and casts of PostgreSQL, not those of DataFusion.
        false => typed::plan_with_pg_types(state, query.statement).await?,
    };
    let read_only_options = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false);
    read_only_options
        .with_allow_statements(false)
        .verify_plan(&plan)
        .map_err(|_| read_only_error())?;
    Ok(plan)
}

pub fn read_only_error() -> SqlError {
    let message = "SQL can only read BlockDB; use SELECT, or write with another interface";
    SqlError::new(sqlstate::READ_ONLY, message)
}
