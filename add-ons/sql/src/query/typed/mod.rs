//! Plans a query with the types and the rules of PostgreSQL, or refuses it.
//!
//! DataFusion resolves names, and joins, groups and sorts rows. It never chooses an operator, a function or a cast:
//!
//! 1. `lowering` replaces each expression of the syntax tree by a call of a numbered *step*.
//! 2. DataFusion plans the tree. For each step it calls the `binder`, which now knows the types of the arguments.
//! 3. `keys` lets the plan sort, group and join by keys where DataFusion would compare the values wrongly.
//! 4. `subqueries` refuses those that DataFusion would turn into a wrong join.

mod aggregates;
mod binder;
mod call;
mod clauses;
mod conditions;
mod decimal_sum;
mod keys;
mod lowering;
mod step;
mod subqueries;
mod window_array_agg;

use std::sync::Arc;

use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::parser::Statement as FusionStatement;
use datafusion::sql::sqlparser::ast::Statement;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::typed::binder::Binder;
use crate::values::SqlTimeZone;

pub async fn plan_with_pg_types(
    state: &SessionState,
    mut statement: Statement,
) -> SqlResult<LogicalPlan> {
    let steps = lowering::lower(&mut statement)?;
    let zone =
        SqlTimeZone::new(state.config_options().execution.time_zone.as_deref().unwrap_or("UTC"))?;
    let now = state.execution_props().query_execution_start_time;
    let now =
        now.ok_or_else(|| SqlError::new(sqlstate::INTERNAL, "the statement has no start time"))?;
    let binder = Arc::new(Binder::new(steps, zone, now.naive_utc()));
    let mut state = state.clone();
    state.register_expr_planner(binder.clone())?;
    // A later branch of a union can widen the type of an earlier one. There are few types, so this ends.
    loop {
        let statement = FusionStatement::Statement(Box::new(statement.clone()));
        let plan = state.statement_to_plan(statement).await;
        if !binder.take_has_widened_union_type() {
            let plan = plan?;
            subqueries::check(&plan)?;
            return keys::apply_comparison_keys(plan, &binder);
        }
    }
}

/// The error for something that PostgreSQL has, and that would have another result here.
fn unsupported_error(feature: impl std::fmt::Display, advice: &str) -> SqlError {
    let feature: String = feature.to_string().chars().take(200).collect();
    SqlError::new(sqlstate::NOT_SUPPORTED, format!("{feature} is not supported; {advice}"))
}
