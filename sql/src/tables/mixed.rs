//! Refuses to order a column whose field has values of several types. The column is text, so 1000 would be below 500.
//! Otherwise one record with another type would change the results of reports without a message.

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column as Named, Result};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::expr::Sort;
use datafusion::logical_expr::{Expr, LogicalPlan, Operator};

use crate::failure::{Failure, Outcome, state};
use crate::tables::columns::{Column, Kind};
use crate::tables::scan::Table;

/// Checks a plan before it is optimised.
pub fn check_mixed_columns(plan: &LogicalPlan) -> Outcome<()> {
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::Sort(sort) = node {
            check(node, keys(&sort.expr), true)?;
        }
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                let (operands, is_ordered) = compared(expr);
                check(node, operands, is_ordered)?;
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(())
}

fn keys(order: &[Sort]) -> Vec<&Expr> {
    order.iter().map(|key| &key.expr).collect()
}

/// The operands that an expression compares, and whether it needs their order.
fn compared(expr: &Expr) -> (Vec<&Expr>, bool) {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    let extremes = |name: &str| matches!(name, "min" | "max" | "least" | "greatest");
    let operands = match expr {
        Expr::BinaryExpr(it) if matches!(it.op, Eq | NotEq) => {
            return (vec![&it.left, &it.right], false);
        }
        Expr::InList(it) => return (vec![&it.expr], false),
        Expr::BinaryExpr(it) if matches!(it.op, Lt | LtEq | Gt | GtEq) => {
            vec![&*it.left, &*it.right]
        }
        Expr::Between(it) => vec![&*it.expr, &*it.low, &*it.high],
        Expr::ScalarFunction(it) if extremes(it.name()) => it.args.iter().collect(),
        Expr::AggregateFunction(it) if extremes(it.func.name()) => it.params.args.iter().collect(),
        Expr::AggregateFunction(it) => keys(&it.params.order_by),
        Expr::WindowFunction(it) => {
            let values = it.params.args.iter().filter(|_| extremes(it.fun.name()));
            values.chain(keys(&it.params.order_by)).collect()
        }
        _ => Vec::new(),
    };
    (operands, true)
}

fn check(node: &LogicalPlan, operands: Vec<&Expr>, is_ordered: bool) -> Result<()> {
    for Column { name, kind, .. } in operands.into_iter().filter_map(|it| of_expr(node, it)) {
        // A time has many spellings, so even an equality of texts would miss rows.
        if matches!(kind, Kind::Mixed { has_times } if is_ordered || has_times) {
            let message = format!(
                "the field {name:?} has values of several types, so its column is text, and \
                 comparing it could give wrong rows; cast it to the type that you mean, such as \
                 numeric or timestamptz, or compare the texts as _document->>'{}'",
                name.replace('\'', "''"),
            );
            return Err(Failure::new(state::TYPE_MISMATCH, message).into());
        }
    }
    Ok(())
}

/// The mixed column of a table whose values an expression of `node` returns unchanged.
fn of_expr(node: &LogicalPlan, expr: &Expr) -> Option<Column> {
    match expr {
        Expr::Alias(alias) => of_expr(node, &alias.expr),
        Expr::Column(named) => of_input(node, named),
        Expr::ScalarFunction(it) if matches!(it.name(), "coalesce" | "nullif") => {
            it.args.iter().find_map(|argument| of_expr(node, argument))
        }
        _ => None,
    }
}

fn of_input(node: &LogicalPlan, named: &Named) -> Option<Column> {
    let of = |input: &LogicalPlan| of_output(input, input.schema().maybe_index_of_column(named)?);
    node.inputs().into_iter().find_map(of)
}

fn of_output(node: &LogicalPlan, place: usize) -> Option<Column> {
    match node {
        LogicalPlan::TableScan(scan) => {
            let provider = source_as_provider(&scan.source).ok()?;
            let name = scan.projected_schema.field(place).name();
            let columns = &provider.downcast_ref::<Table>()?.columns;
            let found = columns.iter().find(|column| column.name == *name);
            found.filter(|column| matches!(column.kind, Kind::Mixed { .. })).cloned()
        }
        LogicalPlan::Projection(projection) => of_expr(node, projection.expr.get(place)?),
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
            node.inputs().into_iter().find_map(|input| of_output(input, place))
        }
        _ => of_input(node, &Named::from(node.schema().qualified_field(place))),
    }
}
