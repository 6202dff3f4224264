//! Refuses the subqueries that DataFusion would answer wrongly, and keeps the order of those that have one.
//!
//! DataFusion turns a subquery that uses a column of the outer query into a join. For this, it moves the condition with that
//! column to the top of the subquery, also past steps whose results then change.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Distinct, Expr, JoinType, LogicalPlan, LogicalPlanBuilder};

use crate::failure::SqlError;

/// More rows than any table has.
const ALL_ROWS: usize = usize::MAX >> 2;

pub fn check(plan: &LogicalPlan) -> Result<()> {
    plan.apply_with_subqueries(|node| {
        let mut is_supported = match node {
            LogicalPlan::Subquery(it) => can_decorrelate(&it.subquery, true, true),
            _ => true,
        };
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                is_supported &= match expr {
                    Expr::Exists(it) => can_decorrelate(&it.subquery.subquery, false, true),
                    Expr::InSubquery(it) => can_decorrelate(&it.subquery.subquery, false, true),
                    _ => true,
                };
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
        if is_supported {
            Ok(TreeNodeRecursion::Continue)
        } else {
            Err(SqlError::unsupported_subquery_error().into())
        }
    })?;
    Ok(())
}

/// A `LATERAL` subquery refers to its neighbours, and is checked by itself.
fn is_correlated(node: &LogicalPlan) -> bool {
    !matches!(node, LogicalPlan::Subquery(_))
        && (node.contains_outer_reference() || node.inputs().into_iter().any(is_correlated))
}

/// `allows_ungrouped_aggregate` is about an aggregate without groups, which has a row even if no row matches.
fn can_decorrelate(
    node: &LogicalPlan,
    allows_ungrouped_aggregate: bool,
    allows_limit: bool,
) -> bool {
    let can_decorrelate_inputs =
        |total, limit| node.inputs().into_iter().all(|it| can_decorrelate(it, total, limit));
    match node {
        _ if !is_correlated(node) => true,
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) => {
            can_decorrelate_inputs(allows_ungrouped_aggregate, allows_limit)
        }
        LogicalPlan::Filter(_) => can_decorrelate_inputs(allows_ungrouped_aggregate, false),
        LogicalPlan::Limit(it) => {
            allows_limit && it.skip.is_none() && can_decorrelate_inputs(false, false)
        }
        LogicalPlan::Distinct(Distinct::All(_)) => can_decorrelate_inputs(false, false),
        LogicalPlan::Aggregate(it) => match it.group_expr[..] {
            [] => allows_ungrouped_aggregate && can_decorrelate_inputs(false, false),
            [Expr::GroupingSet(_)] => false,
            _ => can_decorrelate_inputs(false, false),
        },
        LogicalPlan::Join(it) => {
            let is_safe_left_join = it.join_type == JoinType::Left
                && !is_correlated(&it.right)
                && !node.contains_outer_reference();
            (it.join_type == JoinType::Inner || is_safe_left_join)
                && can_decorrelate_inputs(false, false)
        }
        _ => false,
    }
}

/// As in PostgreSQL, `array_agg`, windows and `DISTINCT ON` get the rows of a subquery in its order. DataFusion only keeps a
/// sort there if it has a limit.
pub fn preserve_subquery_order(node: LogicalPlan) -> Result<LogicalPlan> {
    let is_array_agg =
        |it: &Expr| matches!(it, Expr::AggregateFunction(it) if it.func.name() == "array_agg");
    match &node {
        LogicalPlan::Aggregate(it) if it.aggr_expr.iter().any(is_array_agg) => {}
        LogicalPlan::Window(_) | LogicalPlan::Distinct(Distinct::On(_)) => {}
        _ => return Ok(node),
    }
    Ok(node.map_children(add_limit_to_sort)?.data)
}

fn add_limit_to_sort(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match node {
        LogicalPlan::Sort(_) => {
            LogicalPlanBuilder::from(node).limit(0, Some(ALL_ROWS))?.build().map(Transformed::yes)
        }
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_) => {
            node.map_children(add_limit_to_sort)
        }
        _ => Ok(Transformed::no(node)),
    }
}
