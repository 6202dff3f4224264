//! Refuses to compare a column as text if its values are something else: values of several types, decimal numbers or JSON.
//! As texts, 1000 would be below 500, and `["a", "b"]` would differ from `["a","b"]`. A cast says what is meant.

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column as Named, Result};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::expr::Sort;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, Operator};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::tables::columns::{ColumnType, TableColumn};
use crate::tables::scan::CollectionTable;

/// What an expression does with texts.
#[derive(Clone, Copy, PartialEq)]
enum TextUsage {
    Equality,
    Order,
    Concatenation,
}

/// Checks a plan before it is optimised.
pub fn reject_misleading_text_comparisons(plan: &LogicalPlan) -> SqlResult<()> {
    check_plan(plan, &[])?;
    Ok(())
}

/// `outer` are the nodes that have `plan` as a subquery, the innermost first.
fn check_plan(plan: &LogicalPlan, outer: &[&LogicalPlan]) -> Result<TreeNodeRecursion> {
    plan.apply(|node| {
        let nodes = [&[node], outer].concat();
        let order = match node {
            LogicalPlan::Sort(it) => sort_exprs(&it.expr),
            LogicalPlan::Distinct(Distinct::On(it)) => {
                sort_exprs(it.sort_expr.as_deref().unwrap_or(&[]))
            }
            _ => Vec::new(),
        };
        check_operands(&nodes, order, TextUsage::Order)?;
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                let (operands, usage) = operands_and_usage(expr);
                check_operands(&nodes, operands, usage)?;
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
        node.apply_subqueries(|subquery| check_plan(subquery, &nodes))
    })
}

fn sort_exprs(order: &[Sort]) -> Vec<&Expr> {
    order.iter().map(|key| &key.expr).collect()
}

/// The operands that an expression compares or joins.
fn operands_and_usage(expr: &Expr) -> (Vec<&Expr>, TextUsage) {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    let is_min_or_max = |name: &str| matches!(name, "min" | "max" | "least" | "greatest");
    match expr {
        Expr::BinaryExpr(it) => match it.op {
            Eq | NotEq | IsDistinctFrom | IsNotDistinctFrom => {
                (vec![&it.left, &it.right], TextUsage::Equality)
            }
            Lt | LtEq | Gt | GtEq => (vec![&it.left, &it.right], TextUsage::Order),
            _ => (Vec::new(), TextUsage::Order),
        },
        Expr::InList(it) => (vec![&it.expr], TextUsage::Equality),
        Expr::InSubquery(it) => (vec![&it.expr, expr], TextUsage::Equality),
        Expr::ScalarFunction(it) => {
            let usage = match it.name() {
                "||" => TextUsage::Concatenation,
                "nullif" => TextUsage::Equality,
                // The last argument is the operator.
                "any" => match it.args.last().and_then(|it| it.as_literal()?.try_as_str()?) {
                    Some("=" | "!=") => TextUsage::Equality,
                    _ => TextUsage::Order,
                },
                name if is_min_or_max(name) => TextUsage::Order,
                _ => return (Vec::new(), TextUsage::Order),
            };
            (it.args.iter().collect(), usage)
        }
        Expr::AggregateFunction(it) => {
            let values = it.params.args.iter().filter(|_| is_min_or_max(it.func.name()));
            (values.chain(sort_exprs(&it.params.order_by)).collect(), TextUsage::Order)
        }
        Expr::WindowFunction(it) => {
            let values = it.params.args.iter().filter(|_| is_min_or_max(it.fun.name()));
            (values.chain(sort_exprs(&it.params.order_by)).collect(), TextUsage::Order)
        }
        _ => (Vec::new(), TextUsage::Order),
    }
}

fn check_operands(nodes: &[&LogicalPlan], operands: Vec<&Expr>, usage: TextUsage) -> Result<()> {
    for column in operands.into_iter().filter_map(|it| source_column_of_expr(nodes, it)) {
        let name = &column.name;
        let message = match (column.column_type, usage) {
            // A time has many spellings, so even an equality of texts would miss rows.
            (ColumnType::Mixed { .. }, TextUsage::Order)
            | (ColumnType::Mixed { has_times: true }, TextUsage::Equality) => {
                format!(
                    "the field {name:?} has values of several types, so its column is text, and \
                     comparing it could give wrong rows; cast it to the type that you mean, such \
                     as ::numeric or ::timestamptz, or compare the texts with ::text"
                )
            }
            (ColumnType::Text, TextUsage::Order) => format!(
                "the field {name:?} has decimal numbers as text, and as text 100.00 is below \
                 9.50; cast it with ::numeric, or with ::text for the order of texts"
            ),
            (ColumnType::Json, TextUsage::Concatenation) => format!(
                "the column {name:?} has JSON, and || of JSON is not supported; to join it with \
                 another text, cast it with ::text"
            ),
            (ColumnType::Json, _) => format!(
                "the column {name:?} has JSON as text, and comparing it could give wrong rows; \
                 cast it with ::jsonb to compare the values, or with ::text to compare the texts"
            ),
            _ => continue,
        };
        return Err(SqlError::new(sqlstate::TYPE_MISMATCH, message).into());
    }
    Ok(())
}

/// The checked column of a table whose values an expression of the first node returns unchanged, also in an array.
fn source_column_of_expr(nodes: &[&LogicalPlan], expr: &Expr) -> Option<TableColumn> {
    let source_column = |expr: &Expr| source_column_of_expr(nodes, expr);
    match expr {
        Expr::Alias(alias) => source_column(&alias.expr),
        Expr::Column(column_ref) => source_column_of_input(nodes.first()?, column_ref),
        Expr::OuterReferenceColumn(_, column_ref) => {
            nodes.iter().skip(1).find_map(|node| source_column_of_input(node, column_ref))
        }
        Expr::ScalarSubquery(it) => source_column_of_output(&it.subquery, 0),
        Expr::InSubquery(it) => source_column_of_output(&it.subquery.subquery, 0),
        Expr::Case(it) => it
            .when_then_expr
            .iter()
            .map(|it| &it.1)
            .chain(&it.else_expr)
            .find_map(|it| source_column(it)),
        Expr::ScalarFunction(it) => match it.name() {
            "coalesce" | "nullif" | "array" | "element" | "rows" => {
                it.args.iter().find_map(source_column)
            }
            _ => None,
        },
        Expr::AggregateFunction(it) if matches!(it.func.name(), "array_agg" | "first_value") => {
            source_column(it.params.args.first()?)
        }
        Expr::WindowFunction(it) => match it.fun.name() {
            "lag" | "lead" | "first_value" | "last_value" | "nth_value" => {
                source_column(it.params.args.first()?)
            }
            _ => None,
        },
        _ => None,
    }
}

fn source_column_of_input(node: &LogicalPlan, column_ref: &Named) -> Option<TableColumn> {
    let source_column = |input: &LogicalPlan| {
        source_column_of_output(input, input.schema().maybe_index_of_column(column_ref)?)
    };
    node.inputs().into_iter().find_map(source_column)
}

fn source_column_of_output(node: &LogicalPlan, index: usize) -> Option<TableColumn> {
    match node {
        LogicalPlan::TableScan(scan) => {
            let provider = source_as_provider(&scan.source).ok()?;
            let name = scan.projected_schema.field(index).name();
            let columns = &provider.downcast_ref::<CollectionTable>()?.columns;
            let found = columns.iter().find(|column| column.name == *name);
            let is_checked = |it: &&TableColumn| {
                it.is_decimal_text
                    || matches!(it.column_type, ColumnType::Mixed { .. } | ColumnType::Json)
            };
            found.filter(is_checked).cloned()
        }
        LogicalPlan::Projection(it) => source_column_of_expr(&[node], it.expr.get(index)?),
        LogicalPlan::Distinct(Distinct::On(it)) => {
            source_column_of_expr(&[node], it.select_expr.get(index)?)
        }
        LogicalPlan::Aggregate(it) if !matches!(it.group_expr[..], [Expr::GroupingSet(_)]) => {
            source_column_of_expr(&[node], it.group_expr.iter().chain(&it.aggr_expr).nth(index)?)
        }
        LogicalPlan::Window(it) if index >= it.input.schema().fields().len() => {
            source_column_of_expr(
                &[node],
                it.window_expr.get(index - it.input.schema().fields().len())?,
            )
        }
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
            node.inputs().into_iter().find_map(|input| source_column_of_output(input, index))
        }
        _ => source_column_of_input(node, &Named::from(node.schema().qualified_field(index))),
    }
}
